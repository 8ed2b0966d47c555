//! The erased documents whose content may still be in kept changes, or in the files.

use super::{DocumentId, RowKind, Rows};

pub(crate) const ROWS: Rows<DocumentId, ()> = Rows::compact(RowKind::Erased, "erased document");
