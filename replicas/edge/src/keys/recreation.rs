//! The documents that were created over a stub, and wait to be reapplied. The value is the version of the delete.

use skerry_model::engine::Version;

use super::{DocumentId, RowKind, Rows};

pub(crate) const ROWS: Rows<DocumentId, Version> = Rows::compact(RowKind::Recreation, "recreation");
