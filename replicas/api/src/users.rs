//! The bodies of the routes about blocked users.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const BLOCKED_USERS: &str = "/v1/blocked-users";

/// Answer of `GET /v1/blocked-users`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockedUsers {
    /// In the order of their names.
    pub users: Vec<BlockedUser>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BlockedUser {
    /// The name of the issuer and the claim `sub`, such as `app:ann`.
    pub name: String,
    /// When the user was blocked, in milliseconds since 1970.
    pub since: i64,
}
