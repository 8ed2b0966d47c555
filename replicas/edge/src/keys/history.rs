//! The merge state of a published document, as the engine last saved it. A short history is in the row of its document
//! instead.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::engine::{Delta, Version};

use super::{DocumentEpoch, RowKind, Rows};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Saved {
    pub(crate) document: Bytes,
    /// The version of the saved document.
    pub(crate) seen: Version,
}

/// The stored merge state of a published document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct History {
    pub(crate) saved: Option<Saved>,
    /// Deltas that came after the document was saved, oldest first.
    pub(crate) deltas: Vec<Delta>,
}

pub(crate) const ROWS: Rows<DocumentEpoch, Saved> = Rows::new(RowKind::History, "history");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, place};
    use skerry_model::Epoch;

    #[test]
    fn golden() {
        check_golden(&ROWS.key(place().at_epoch(Epoch::new(1))), "310000000700000001c3bc");
        let saved = Saved { document: "saved".into(), seen: Version("seen".into()) };
        check_golden(&ROWS.encode(&saved), "01a268646f63756d656e74457361766564647365656e447365656e");
        assert_eq!(ROWS.decode(&ROWS.encode(&saved)).unwrap(), saved);
    }
}
