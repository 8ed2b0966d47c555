//! The attached files at this edge, by the names of their blobs, and the requests for copies of other documents' files.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_api::attachments::FileId;
use skerry_model::attachment::PartList;
use skerry_model::{Nonce, Timeline};

use super::{RowKind, Rows};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredFile {
    pub(crate) file: FileId,
    pub(crate) list: PartList,
    pub(crate) state: FileState,
    /// When it entered its state, in milliseconds since 1970.
    pub(crate) since_ms: u64,
    /// How long the edge had run since then when the row was written, in milliseconds.
    #[serde(default)]
    pub(crate) ran_ms: u64,
}

/// A local write has added the name of a file to a document.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CopyRequest {
    pub(crate) file: FileId,
    /// The core has taken the request on this timeline. On any other one it is unsent again.
    pub(crate) sent_on: Option<Timeline>,
    /// How long the edge has run since then, in milliseconds.
    #[serde(default)]
    pub(crate) ran_ms: u64,
}

pub(crate) fn request_key(file: &FileId) -> Bytes {
    let hash = blake3::hash(format!("{} {}", file.name, file.at).as_bytes());
    COPY_REQUESTS.key(Nonce::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes")))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum FileState {
    /// The application still writes its parts.
    Arriving,
    Unsent,
    /// The core has confirmed it on this timeline. On any other one it is unsent again.
    Sent(Timeline),
    /// It comes from the core, and may lack parts.
    Partial,
    Cached,
}

pub(crate) const ROWS: Rows<Nonce, StoredFile> = Rows::new(RowKind::Attachment, "attachment");
pub(crate) const COPY_REQUESTS: Rows<Nonce, CopyRequest> = Rows::new(RowKind::CopyRequest, "request for a copy");
