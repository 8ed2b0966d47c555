//! The deletion of a shared collection must not take writes with it that its home has never seen. So the home states how far it
//! had read each other cluster, and each cluster *salvages* its later writes: it lists their documents as stranded.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skerry_model::{ClusterId, CollectionId, CollectionName, VersionId};

use super::shared::Birth;
use crate::shard::limits::{DELETION_RECEIPTS_MAX, LISTED_CLUSTERS_MAX};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Deletions {
    /// The latest ones.
    pub receipts: BTreeSet<DeletionReceipt>,
    /// Deleted collections whose versions after this one must still be salvaged. Their rows stay until then.
    pub unsalvaged: BTreeMap<CollectionId, (CollectionName, VersionId)>,
}

/// The writes that the home had when it was about to delete a collection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeletionReceipt {
    /// In milliseconds since 1970.
    pub time_ms: u64,
    pub birth: Birth,
    /// For each cluster, the version up to which the home had its writes.
    pub read: BTreeMap<ClusterId, VersionId>,
}

impl Deletions {
    pub(super) fn is_new(&self, receipt: &DeletionReceipt) -> bool {
        let has_room = self.receipts.len() < DELETION_RECEIPTS_MAX || self.receipts.first() < Some(receipt);
        has_room && !self.receipts.contains(receipt) && receipt.read.len() <= LISTED_CLUSTERS_MAX
    }

    pub(super) fn take(&mut self, receipt: DeletionReceipt) {
        self.receipts.insert(receipt);
        if self.receipts.len() > DELETION_RECEIPTS_MAX {
            self.receipts.pop_first();
        }
    }

    /// Notes that the cluster `own` follows the deletion of a collection.
    pub(super) fn follow(&mut self, own: ClusterId, (id, name): (CollectionId, &CollectionName), birth: Birth) {
        let read = match self.receipts.iter().rfind(|receipt| receipt.birth == birth) {
            Some(receipt) => receipt.read.get(&own).copied(),
            // Its receipt may have been dropped.
            None if self.receipts.len() == DELETION_RECEIPTS_MAX => None,
            None => return,
        };
        self.unsalvaged.insert(id, (name.clone(), read.unwrap_or(VersionId::ZERO)));
    }
}
