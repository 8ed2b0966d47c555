//! The change log (`replica/change_log.rs`): one record for each commit that has changed documents.

use serde::{Deserialize, Serialize};
use skerry_model::{CollectionName, DocumentKey};

use super::{RowKind, Rows};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LogRecord {
    /// Tells this record from the one at the same offset in another copy of the folder.
    pub(crate) nonce: [u8; 8],
    /// No reader can continue below this offset.
    pub(crate) floor: u64,
    /// Whether documents of deleted collections have yet to be logged.
    pub(crate) is_behind: bool,
    pub(crate) changed: Vec<(CollectionName, Vec<DocumentKey>)>,
}

/// The key is the record's offset: the size of all earlier records, in bytes.
pub(crate) const ROWS: Rows<u64, LogRecord> = Rows::compact(RowKind::ChangeLog, "change log");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, place};

    #[test]
    fn golden() {
        let changed = vec![("a".parse().unwrap(), vec![place().key])];
        let record = LogRecord { nonce: [9; 8], floor: 3, is_behind: false, changed };
        check_golden(&ROWS.key(258), "520000000000000102");
        check_golden(&ROWS.encode(&record), "02090909090909090903000101610102c3bc");
        assert_eq!(ROWS.decode(&ROWS.encode(&record)).unwrap(), record);
    }
}
