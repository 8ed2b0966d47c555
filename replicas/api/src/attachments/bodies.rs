//! The JSON bodies about attachments.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET` shows a [`StoreStatus`], and `PUT` takes a [`StoreChange`].
pub const STORE: &str = "/v1/attachments/store";
/// `GET` verifies the next files, and responds with [`Verified`].
pub const VERIFICATION: &str = "/v1/attachments/verification";
/// `GET` at an edge shows its [`AttachmentStatus`].
pub const EDGE_STATUS: &str = "/v1/sync/attachments";

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Attached {
    /// The name of the file, to be written into the document.
    pub attachment: String,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum StoreChange {
    Url(String),
    /// A URL that begins without files, because the present store is lost.
    Empty(String),
    /// Whether a restored cluster takes over the stores and backups of the original, which must no longer run.
    Resume(bool),
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct StoreStatus {
    /// Missing before the first file.
    pub url: Option<String>,
    /// Why the node that answers cannot use it.
    pub error: Option<String>,
    /// Whether it is the folder of a node.
    pub is_default: bool,
    /// Whether deletion pauses after a restore.
    pub is_paused: bool,
    pub files: u64,
    pub bytes: u64,
    /// The files among these whose upload is not complete.
    pub incomplete: u64,
    /// The files among these that wait for their deletion.
    pub unnamed: u64,
    /// What the store does wrong, although it works.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Missing once the store has all files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moving: Option<MoveProgress>,
    /// Missing without an archive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unarchived: Option<ArchiveLag>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MoveProgress {
    /// The URLs from which the store is filled.
    pub from: Vec<String>,
    /// The bytes that it has so far.
    pub bytes: u64,
    /// Whether nothing is copied until the cluster gets another store.
    pub is_waiting: bool,
}

/// The complete files that the archive does not have yet.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ArchiveLag {
    pub files: u64,
    pub bytes: u64,
    /// How long the oldest one has been waiting.
    pub oldest_ms: u64,
    /// Whether the archive is new. Then all files count, and only `bytes` falls.
    pub is_first_pass: bool,
    /// Further files that the store had lost before they were archived.
    pub lost: u64,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Verified {
    pub files: u64,
    pub bytes: u64,
    /// One sentence for each file that cannot be read.
    pub damaged: Vec<String>,
    /// One sentence for each file that a document names, but that has not arrived.
    #[serde(default)]
    pub pending: Vec<String>,
    /// The files that the store had lost, and has got back from the archive or from a former store.
    #[serde(default)]
    pub repaired: u64,
    /// For the next request. Missing at the end.
    pub after: Option<String>,
}

/// The attachments of an edge.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AttachmentStatus {
    /// The files of this edge that the core has not confirmed.
    pub unsent: u64,
    /// The bytes of these files that are still to be sent.
    pub unsent_bytes: u64,
    /// The files of eager collections that this edge lacks.
    pub missing: u64,
    /// The size of all files at this edge.
    pub stored_bytes: u64,
    /// Why a transfer in the background has failed.
    pub error: Option<String>,
}
