//! The attached files at this edge, by the names of their blobs.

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
