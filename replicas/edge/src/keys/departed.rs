//! The histories of documents that have left the selectors while they had unsent changes.

use serde::{Deserialize, Serialize};
use skerry_model::Epoch;

use super::history::History;
use super::{DocumentId, RowKind, Rows};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Departed {
    pub(crate) epoch: Epoch,
    /// Also has the changes of this edge that the core has accepted since.
    pub(crate) history: History,
}

pub(crate) const ROWS: Rows<DocumentId, Departed> = Rows::new(RowKind::Departed, "departed document");
