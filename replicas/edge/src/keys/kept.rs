//! Changes that the core has acknowledged and published. They are kept for a while in case the core is restored from
//! older data. Keys begin with the time of the acknowledgement, so the oldest changes come first. The value is the same
//! as in the outbox, but without the delta if the document is of the state engine.

use super::outbox::OutboxEntry;
use super::{OutboxSlot, RowKind, Rows};

/// Keys begin with how long the edge had run when the core acknowledged the change, in milliseconds.
pub(crate) const ROWS: Rows<(u64, OutboxSlot), OutboxEntry> = Rows::new(RowKind::Kept, "kept");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, entry, slot};

    #[test]
    fn golden() {
        let entry = entry();
        check_golden(&ROWS.key((1000, slot())), "4300000000000003e800020000000000000102");
        assert_eq!(ROWS.decode_key(&ROWS.key((1000, slot()))).unwrap(), (1000, slot()));
        assert_eq!(ROWS.decode(&ROWS.encode(&entry)).unwrap(), entry);
    }
}
