//! Bodies of the routes that try a resolver and store nothing.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::PluginDigest;
use skerry_model::policy::{Choice, Conflict, DocumentConflict};

/// Body of `POST /v1/plugins/{name}/try`: conflicts for a resolver to decide.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Trial {
    /// The conflicts of one document.
    pub conflicts: Vec<Conflict>,
    /// A component in Base64, which decides instead of the active version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
}

/// Answer of `POST /v1/plugins/{name}/try`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct TrialResult {
    /// The version that has decided.
    pub digest: PluginDigest,
    /// The decisions, by JSON Pointer. Conflicts that the resolver leaves to the built-in order are missing.
    pub choices: BTreeMap<String, Choice>,
    /// The fields that the resolver adds to the view.
    pub notes: BTreeMap<String, Value>,
    /// The fuel of the call.
    pub fuel: u64,
    /// The duration of the call, in microseconds.
    pub time_us: u64,
}

/// Body of `POST /v1/plugins/{name}/try` for a document resolver.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DocumentTrial {
    /// The concurrent writes to merge.
    pub document: DocumentConflict,
    /// A component in Base64, which decides instead of the active version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
}

/// Answer of `POST /v1/plugins/{name}/try` for a document resolver.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentTrialResult {
    /// The version that has decided.
    pub digest: PluginDigest,
    /// The merged document; null if the resolver deletes it.
    pub document: Option<Map<String, Value>>,
    /// The fuel of the call.
    pub fuel: u64,
    /// The duration of the call, in microseconds.
    pub time_us: u64,
}

/// Answer of `GET /v1/collections/{c}/documents/{key}/last-merge`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LastMerge {
    /// The input of the last call that a document resolver gets for the present view; null if the view needs no call.
    pub document: Option<DocumentConflict>,
}
