//! The bodies of `POST /v1/collections/{collection}/documents/{key}/undelete`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::request::{DocumentChange, ETag};

/// Names the delete that is taken back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UndeleteRequest {
    /// The ETag of the last version before the delete.
    pub etag: ETag,
    /// Makes all checks, and writes nothing.
    #[serde(default)]
    pub dry_run: bool,
}

/// The result of an undelete.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Undeleted {
    /// `created`, or `unchanged` if the delete was taken back already.
    pub change: DocumentChange,
}
