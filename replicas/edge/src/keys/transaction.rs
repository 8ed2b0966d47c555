//! One row for each transaction of which the edge has all changes: waiting, accepted, kept or stranded.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_model::ShardId;
use skerry_store::KeyRange;

use super::{OutboxSlot, RowKind, Rows};

/// The consecutive positions of a transaction's changes, or the position of a single write. No rebase changes them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Positions {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

impl Positions {
    pub(crate) fn contains(self, slot: OutboxSlot) -> bool {
        (self.first..=self.last).contains(&slot.position)
    }

    pub(crate) fn keys<V: Serialize + DeserializeOwned>(self, rows: &Rows<OutboxSlot, V>, shard: ShardId) -> KeyRange {
        let key = |position| rows.key(OutboxSlot { shard, position });
        KeyRange::new(key(self.first)..=key(self.last))
    }
}

/// By the first position: the number of changes that the core must take together.
pub(crate) const ROWS: Rows<u64, usize> = Rows::compact(RowKind::Transaction, "transaction");

#[cfg(test)]
mod tests {
    use super::*;
    use crate::keys::testing::check_golden;

    #[test]
    fn golden() {
        check_golden(&ROWS.key(258), "470000000000000102");
        check_golden(&ROWS.encode(&3), "0203");
    }
}
