//! The queue of deleted documents that wait to be forgotten. The value is the version that has deleted the document.

use skerry_model::VersionId;

use super::{DocumentId, RowKind, Rows};

/// Keys begin with the time at which the wait began, in milliseconds since 1970.
pub(crate) const ROWS: Rows<(u64, DocumentId), VersionId> = Rows::compact(RowKind::Tombstone, "tombstone");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, head, place};

    #[test]
    fn golden() {
        check_golden(&ROWS.key((1000, place())), "3700000000000003e800000007c3bc");
        check_golden(&ROWS.encode(&head().version), "024d0301");
    }
}
