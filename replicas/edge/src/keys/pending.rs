//! The states of pending changes, as bitmaps. A row covers one page of slots, so a verdict on a batch changes few rows.

use serde::{Deserialize, Serialize};

use super::{RowKind, Rows, SlotPage};

/// Each field has one bit for each slot of the page. A change is either waiting or accepted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingBits {
    pub(crate) waiting: u64,
    pub(crate) accepted: u64,
    /// The changes that the published state contains already.
    pub(crate) covered: u64,
}

pub(crate) const ROWS: Rows<SlotPage, PendingBits> = Rows::compact(RowKind::Pending, "pending");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::{check_golden, slot};

    #[test]
    fn golden() {
        check_golden(&ROWS.key(slot().page()), "4500020000000000000100");
        check_golden(&ROWS.encode(&PendingBits { waiting: slot().bit(), accepted: 2, covered: 1 }), "02040201");
        assert_eq!(slot().page().slots(slot().bit()).collect::<Vec<_>>(), [slot()]);
    }
}
