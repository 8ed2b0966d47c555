//! The bodies of the routes for issuers, and the history with their users.

use std::ops::Deref;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_channel::rights::Right;

use crate::bodies::PastVersion;

/// An identity provider whose tokens the cluster accepts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IssuerSpec {
    /// The claim `iss` of its tokens.
    pub issuer: String,
    /// The URL of its keys. Without it, OpenID discovery finds them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub jwks: Option<String>,
    /// The claim `aud` must contain this.
    pub audience: String,
    /// The rights of each user. A prefix can contain claims: `write:notes/{sub}/`.
    pub may: Vec<Right>,
}

/// An issuer and the state of its keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Issuer {
    /// Its name in this cluster.
    pub name: String,
    /// Its settings.
    pub spec: IssuerSpec,
    /// The ids of the accepted keys. A key without an id has an empty one.
    pub keys: Vec<String>,
    /// Why the last attempt to fetch the keys failed.
    pub error: Option<String>,
}

/// Answer to `GET /v1/issuers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IssuerList {
    /// In the order of their names.
    pub issuers: Vec<Issuer>,
}

/// A page of a document's versions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "History")]
pub struct HistoryWithUsers {
    /// The newest first.
    pub versions: Vec<VersionWithUser>,
    /// The cursor to request the next page with; `None` on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A version of a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PastVersion")]
pub struct VersionWithUser {
    /// The version.
    #[serde(flatten)]
    pub version: PastVersion,
    /// The user who wrote it, as `ISSUER:SUB`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
}

impl VersionWithUser {
    /// The user and the replica, for people.
    #[must_use]
    pub fn author(&self) -> String {
        self.user.as_ref().map_or_else(|| self.origin.clone(), |user| format!("{user} at {}", self.origin))
    }
}

impl Deref for VersionWithUser {
    type Target = PastVersion;

    fn deref(&self) -> &PastVersion {
        &self.version
    }
}
