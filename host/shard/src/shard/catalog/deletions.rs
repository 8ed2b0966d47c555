//! The deletion of a shared collection must not take writes with it that its home has never seen. So the home states how far it
//! had read each other cluster, and each cluster *salvages* its later writes: it lists their documents as stranded.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use skerry_model::{ClusterId, CollectionId, CollectionName, Timeline, VersionId};

use super::shared::{Birth, Shared};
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
    /// Only documents that were written since this time are listed, see [`DeletionReceipt::started_ms`].
    #[serde(default)]
    pub since_ms: u64,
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
    /// When the deleting node has started. It may lack earlier writes of its own cluster, because its folder may be an older copy.
    #[serde(default)]
    pub started_ms: u64,
    /// The home, and the revision of the collection there.
    #[serde(default)]
    pub by: Option<(ClusterId, u64)>,
}

impl DeletionReceipt {
    /// The latest receipt for a collection, among receipts in the order of their times.
    #[doc(hidden)]
    pub fn latest<'a>(mut all: impl DoubleEndedIterator<Item = &'a Self>, of: &Shared) -> Option<&'a Self> {
        all.rfind(|receipt| receipt.birth == of.birth)
    }

    /// Whether the collection has got another home, of which the deleting cluster did not know.
    #[must_use]
    pub fn is_of_former_home(&self, shared: &Shared) -> bool {
        self.birth == shared.birth
            && self.by.is_some_and(|(home, revision)| home != shared.home && revision <= shared.revision)
    }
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
    pub(super) fn follow(&mut self, own: ClusterId, (id, name): (CollectionId, &CollectionName), shared: &Shared) {
        let receipt = DeletionReceipt::latest(self.receipts.iter(), shared);
        // A home of an older release gives no receipt. If there is no room, the receipt may have been dropped.
        if receipt.is_some() || self.receipts.len() == DELETION_RECEIPTS_MAX {
            let receipt = receipt.filter(|receipt| !receipt.is_of_former_home(shared));
            let seen = receipt.and_then(|receipt| receipt.read.get(&own).copied()).unwrap_or(VersionId::ZERO);
            let (home, since_ms) = receipt.map_or((None, 0), |receipt| (Some(receipt.home), receipt.started_ms));
            self.unsalvaged.insert(id, Unsalvaged { name: name.clone(), seen, home, since_ms });
        }
    }
}
