//! Stranded changes: the core refused them, or they could not be reapplied. They are kept until a person retries or
//! discards them.

use serde::{Deserialize, Serialize};
use skerry_channel::message::Refusal;
use skerry_model::CollectionName;

use super::outbox::OutboxEntry;
use super::{OutboxSlot, RowKind, Rows};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Stranded {
    pub(crate) entry: OutboxEntry,
    pub(crate) refusal: Refusal,
    /// The name of the collection, which may have been deleted since. `None` if the edge did not know it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) collection: Option<CollectionName>,
    /// If a restore has stranded the change: whether the core had it after the last restore. `None` if that is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) in_core: Option<bool>,
    /// Whether another member stands for the change's transaction in lists and counts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unlisted: bool,
    /// Whether this edge has deleted the document afterwards, so that a retry must not bring it back.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_deleted: bool,
}

pub(crate) const ROWS: Rows<OutboxSlot, Stranded> = Rows::new(RowKind::Stranded, "stranded");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, entry, slot};

    #[test]
    fn golden() {
        let entry = entry();
        let refusal = Refusal { kind: "collection-gone".to_owned(), detail: "It is gone.".to_owned() };
        let stranded =
            Stranded { entry, refusal, collection: None, in_core: None, is_unlisted: false, is_deleted: false };
        check_golden(&ROWS.key(slot()), "4200020000000000000102");
        check_golden(
            &ROWS.encode(&stranded),
            "01a265656e747279a46b696e6361726e6174696f6ea2666e756d62657203656e6f6e63655009090909090909090909090909090909666368616e6765456672616d65696f7065726174696f6e6644656c65746567636f7665726564f4677265667573616ca2646b696e646f636f6c6c656374696f6e2d676f6e656664657461696c6b497420697320676f6e652e",
        );
        assert_eq!(ROWS.decode_key(&ROWS.key(slot())).unwrap(), slot());
        assert_eq!(ROWS.decode(&ROWS.encode(&stranded)).unwrap(), stranded);
    }
}
