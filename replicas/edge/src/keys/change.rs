//! One row for each waiting, accepted or kept change. The state of the change is in `pending.rs` or `kept.rs`, so the row
//! need not be written again when the core accepts and publishes the change.

use bytes::Bytes;
use serde::{Deserialize, Deserializer, Serialize};
use serde_bytes::ByteArray;
use skerry_channel::change::Original;
use skerry_model::Incarnation;
use skerry_model::document::View;

use super::outbox::{Operation, OutboxEntry, Ties, Withdrawal};
use super::{Error, OutboxSlot, RowKind, Rows};

/// An entry without [`OutboxEntry::covered`].
#[derive(Serialize, Deserialize)]
pub(crate) struct ChangeRow(#[serde(with = "EntryForm")] pub(crate) OutboxEntry);

/// An encoding without field names cannot leave out empty fields, as that of [`OutboxEntry`] itself does.
#[derive(Serialize, Deserialize)]
#[serde(remote = "OutboxEntry")]
struct EntryForm {
    incarnation: Incarnation,
    change: Bytes,
    #[serde(with = "OperationForm")]
    operation: Operation,
    seen: Option<View>,
    #[serde(skip)]
    covered: bool,
    replayed: bool,
    recreates: bool,
    withdrawn: Option<Withdrawal>,
    create_only: bool,
    lost_creation: Option<u64>,
    replaced: bool,
    retry_of: Option<Original>,
    spliced: bool,
    #[serde(skip_serializing_if = "Ties::is_empty", deserialize_with = "unless_at_end")]
    ties: Ties,
}

/// The last field can be left out, because the row ends before it. So the rows of folder format 2 need no conversion.
pub(super) fn unless_at_end<'de, T: Default + Deserialize<'de>, D: Deserializer<'de>>(rest: D) -> Result<T, D::Error> {
    Ok(T::deserialize(rest).unwrap_or_default())
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Operation")]
enum OperationForm {
    Put { document: View, seen: Option<View> },
    Patch { patch: Bytes, seen: Option<View> },
    Delete,
    Nothing,
    Operate { operation: Bytes, texts: Option<ByteArray<32>> },
    Settle { settlement: Bytes, candidates: Option<ByteArray<32>> },
}

pub(crate) const ROWS: Rows<OutboxSlot, ChangeRow> = Rows::compact(RowKind::Change, "change");

pub(crate) fn encode(entry: &OutboxEntry) -> Bytes {
    ROWS.encode(&ChangeRow(entry.clone()))
}

/// The error for a change that has a state, but no row.
pub(crate) fn missing(slot: OutboxSlot) -> Error {
    ROWS.error(format!("change {}.{} is missing", slot.shard.get(), slot.position))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::outbox::Outdated;
    use crate::keys::testing::{check_golden, entry, incarnation, slot};
    use crate::keys::transaction::Positions;

    #[track_caller]
    fn check(entry: &OutboxEntry, behind_frame: &str) {
        check_golden(&encode(entry), &format!("020310{}056672616d65{behind_frame}", "09".repeat(16)));
        assert_eq!(ROWS.decode(&encode(entry)).unwrap().0, *entry);
    }

    #[test]
    fn golden() {
        check_golden(&ROWS.key(slot()), "4400020000000000000102");
        let (view, digest) = (|| View::from_canonical("{}".into()), Some(ByteArray::new([7; 32])));
        for (operation, expected) in [
            (Operation::Put { document: view(), seen: Some(view()) }, "00027b7d01027b7d"),
            (Operation::Patch { patch: "{}".into(), seen: None }, "01027b7d00"),
            (Operation::Delete, "02"),
            (Operation::Nothing, "03"),
            (
                Operation::Operate { operation: "{}".into(), texts: digest },
                &*format!("04027b7d0120{}", "07".repeat(32)),
            ),
            (Operation::Settle { settlement: "{}".into(), candidates: None }, "05027b7d00"),
        ] {
            check(&OutboxEntry { operation, ..entry() }, &format!("{expected}000000000000000000"));
        }
        let ties = Ties {
            transaction: Some(Positions { first: 5, last: 7 }),
            outdated: Some(Outdated::Dependent),
            is_misfit: false,
        };
        check(&OutboxEntry { ties, ..entry() }, "020000000000000000000105070101");
        check(&OutboxEntry { ties: Ties { is_misfit: true, ..ties }, ..entry() }, "02000000000000000000010507010101");
        let noted = OutboxEntry {
            seen: Some(view()),
            recreates: true,
            withdrawn: Some(Withdrawal::Forgotten),
            lost_creation: Some(5),
            replaced: true,
            spliced: true,
            retry_of: Some(Original { replica: "a".parse().unwrap(), incarnation: incarnation(), sequence: 6 }),
            ..entry()
        };
        check(&noted, &format!("0201027b7d00010101000105010101610310{}0601", "09".repeat(16)));
    }
}
