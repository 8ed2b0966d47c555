//! The rows of folder format 1 that format 2 has replaced. Only `replica/conversion.rs` reads them.

use bytes::Bytes;

use super::head::Head;
use super::outbox::OutboxEntry;
use super::provisional::Provisional;
use super::{DocumentId, FOLDER_FORMAT, FORMAT, OutboxSlot, RowKind, Rows};

pub(crate) const HEADS: Rows<DocumentId, Head> = Rows::new(RowKind::LegacyHead, "head");
pub(crate) const PROVISIONAL: Rows<DocumentId, Provisional> = Rows::new(RowKind::LegacyProvisional, "provisional");
pub(crate) const WAITING: Rows<OutboxSlot, OutboxEntry> = Rows::new(RowKind::LegacyWaiting, "outbox");
pub(crate) const ACCEPTED: Rows<OutboxSlot, OutboxEntry> = Rows::new(RowKind::LegacyAccepted, "accepted");
/// Keys begin with the same time as in `kept.rs`.
pub(crate) const KEPT: Rows<(u64, OutboxSlot), OutboxEntry> = Rows::new(RowKind::LegacyKept, "kept");

/// The row of the identity with the present folder format; `None` unless it has format 1.
pub(crate) fn raised(identity: &[u8]) -> Option<Bytes> {
    identity.strip_prefix(&[FORMAT]).map(|rest| [&[FOLDER_FORMAT], rest].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, head, place, provisional, slot};

    #[test]
    fn golden() {
        check_golden(&HEADS.key(place()), "3000000007c3bc");
        check_golden(&PROVISIONAL.key(place()), "3200000007c3bc");
        check_golden(&ACCEPTED.key(slot()), "4100020000000000000102");
        check_golden(&KEPT.key((1000, slot())), "4300000000000003e800020000000000000102");
        check_golden(
            &HEADS.encode(&head()),
            "01a76565706f6368006776657273696f6ea26373636e184d676f7264696e616ca265696e6465780368706f736974696f6e016476696577477b2261223a317d66706c7567696e5820abababababababababababababababababababababababababababababababab69636f6e666c69637473016866616c6c6261636bf6647365656e447365656e",
        );
        check_golden(
            &PROVISIONAL.encode(&provisional()),
            "01a76462617365a26373636e00676f7264696e616ca265696e6465780068706f736974696f6e006476696577477b2261223a317d66706c7567696ef669636f6e666c69637473006866616c6c6261636bf6647365656e447365656e69756e736574746c6564f4",
        );
    }
}
