//! The deletion of a shared collection must not take writes with it that its home has never seen. So the home states how far it
//! had read each other cluster, and each cluster *salvages* its later writes: it lists their documents as stranded.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skerry_model::{ClusterId, CollectionId, CollectionName, Timeline, VersionId};

use super::shared::Birth;
use crate::shard::limits::{DELETION_RECEIPTS_MAX, LISTED_CLUSTERS_MAX};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Deletions {
    /// The latest ones.
    pub receipts: BTreeSet<DeletionReceipt>,
    /// The rows of these deleted collections stay until they are salvaged.
    pub unsalvaged: BTreeMap<CollectionId, Unsalvaged>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsalvaged {
    pub name: CollectionName,
    /// The home has seen the versions up to this one.
    pub seen: VersionId,
    /// It has also seen the documents that came from this timeline.
    pub home: Option<Timeline>,
}

/// The writes that the home had when it was about to delete a collection.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DeletionReceipt {
    /// In milliseconds since 1970.
    pub time_ms: u64,
    pub birth: Birth,
    /// The timeline of the home.
    pub home: Timeline,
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
        let receipt = self.receipts.iter().rfind(|receipt| receipt.birth == birth);
        // A home of an older release gives no receipt. If there is no room, the receipt may have been dropped.
        if receipt.is_some() || self.receipts.len() == DELETION_RECEIPTS_MAX {
            let seen = receipt.and_then(|receipt| receipt.read.get(&own).copied()).unwrap_or(VersionId::ZERO);
            self.unsalvaged
                .insert(id, Unsalvaged { name: name.clone(), seen, home: receipt.map(|receipt| receipt.home) });
        }
    }
}
