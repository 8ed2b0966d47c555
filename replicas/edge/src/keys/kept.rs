//! Names the changes that the core has acknowledged and published. They are kept for a while in case the core is restored
//! from older data. The value has one bit for each slot of a page.

use super::{RowKind, Rows, SlotPage};

/// Keys begin with how long the edge had run when the core acknowledged the changes, in milliseconds.
pub(crate) const ROWS: Rows<(u64, SlotPage), u64> = Rows::compact(RowKind::Kept, "kept");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, slot};

    #[test]
    fn golden() {
        let key = (1000, slot().page());
        check_golden(&ROWS.key(key), "4600000000000003e800020000000000000100");
        check_golden(&ROWS.encode(&slot().bit()), "0204");
        assert_eq!(ROWS.decode_key(&ROWS.key(key)).unwrap(), key);
    }
}
