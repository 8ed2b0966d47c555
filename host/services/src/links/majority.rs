//! `?wait=clusters`: a write succeeds only once a majority of all linked clusters has committed it. Clusters that cannot be
//! reached count in the total, so two sides of a broken network never both succeed.

use std::collections::BTreeSet;

use async_trait::async_trait;
use skerry_api::wait::LinkedClusters;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, Consistency};
use skerry_model::{ClusterId, ShardId, VersionId};
use tokio::time::timeout;

use super::{LinkService, count};
use crate::evaluate::storage_problem;
use crate::links::limits::{LINK_CONTACT, MAJORITY_TIMEOUT};
use crate::shard::catalog::shared::Sharing;
use crate::shard::mistake::Mistake;
use crate::shard::read;

/// Whether more than half of the `configured` clusters are among those that have a write.
#[must_use]
pub fn is_majority(configured: &BTreeSet<ClusterId>, having: &BTreeSet<ClusterId>) -> bool {
    2 * configured.intersection(having).count() > configured.len()
}

impl LinkService {
    /// Whether a linked cluster has confirmed a version of a document.
    pub(crate) fn is_confirmed_by(&self, cluster: ClusterId, at: &Address, version: VersionId) -> bool {
        let shard = self.node.shard_of(&at.collection, &at.key).id;
        self.reports.latest(cluster).shards.get(&shard).is_some_and(|report| report.has(at, version))
    }

    /// This cluster and all that are linked with it, and those of them that satisfy `counts`. This one always does.
    fn clusters_where(&self, counts: impl Fn(ClusterId) -> bool) -> (BTreeSet<ClusterId>, BTreeSet<ClusterId>) {
        let own = self.own_id();
        let mut configured: BTreeSet<_> = self.catalog().links.others().map(|(id, ..)| id).chain([own]).collect();
        if Mistake::MajorityOfReachable.is_made() {
            configured.retain(|id| *id == own || self.is_in_contact(*id));
        }
        let counted = configured.iter().copied().filter(|id| *id == own || counts(*id)).collect();
        (configured, counted)
    }

    /// The newest versions of those documents that are shared.
    async fn newest_versions<'a>(
        &self,
        documents: &'a [Address],
    ) -> Result<Vec<(ShardId, &'a Address, VersionId)>, Problem> {
        let mut versions = Vec::with_capacity(documents.len());
        let mut current = BTreeSet::new();
        for at in documents {
            let shard = self.node.shard_of(&at.collection, &at.key);
            if current.insert(shard.id) {
                let only = if let [only] = documents { Some(only) } else { None };
                self.documents.be_as_fresh_as(shard, &Consistency::Linearizable, only).await?;
            }
            let catalog = shard.state.catalog();
            let Some(collection) = catalog.collection(&at.collection).filter(|known| known.shared().is_some()) else {
                continue;
            };
            let head =
                read::head(&shard.state.store(), collection.id, &at.key).map_err(|error| storage_problem(&error))?;
            versions.extend(head.map(|head| (shard.id, at, head.version)));
        }
        Ok(versions)
    }

    async fn until_majority_has(&self, documents: &[Address]) -> Result<(), Problem> {
        let versions = self.newest_versions(documents).await?;
        let has_all = |cluster| {
            let has = |(shard, at, version): &(ShardId, &Address, VersionId)| {
                self.reports.any(cluster, |id, report| id == *shard && report.has(at, *version))
            };
            versions.iter().all(has)
        };
        let mut reports = self.reports.watch();
        loop {
            let (configured, having) = self.clusters_where(has_all);
            // The last linked cluster may have been removed since the write began.
            if self.catalog().links.others().next().is_some() && is_majority(&configured, &having) {
                return Ok(());
            }
            reports.changed().await.expect("the service keeps the sender");
        }
    }
}

#[async_trait]
impl LinkedClusters for LinkService {
    async fn check_majority(&self, documents: &[Address]) -> Result<(), Problem> {
        // A node that has missed the latest link would take too few clusters for a majority.
        self.node.be_current(self.node.catalog_shard(), None).await?;
        let catalog = self.catalog();
        let is_local =
            |at: &&Address| catalog.collection(&at.collection).is_some_and(|it| it.sharing == Sharing::Local);
        if let Some(at) = documents.iter().find(is_local) {
            let detail =
                format!("collection {} is local, so no other cluster gets it: leave out wait=clusters", at.collection);
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        let (configured, in_contact) = self.clusters_where(|cluster| self.is_in_contact(cluster));
        if catalog.links.others().next().is_none() {
            let detail = "no cluster is linked with this one: leave out wait=clusters, or run `skerry replica link`";
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        if is_majority(&configured, &in_contact) {
            return Ok(());
        }
        count(&self.counts.refused, 1);
        let (reached, all, seconds) = (in_contact.len(), configured.len(), LINK_CONTACT.as_secs());
        let detail = format!(
            "nothing was written, because only {reached} of the {all} linked clusters were in contact within {seconds} s: try \
             again, or leave out wait=clusters"
        );
        Err(Problem::unavailable(Outcome::NotProposed, detail))
    }

    async fn await_majority(&self, documents: &[Address]) -> Result<(), Problem> {
        if let Ok(Ok(())) = timeout(MAJORITY_TIMEOUT, self.until_majority_has(documents)).await {
            count(&self.counts.confirmed, 1);
            return Ok(());
        }
        count(&self.counts.unconfirmed, 1);
        let detail = "the write is committed in this cluster and on its way, but no majority of the linked clusters has confirmed \
                      it yet: do not repeat it, unless it had an Idempotency-Key and you send the same one";
        Err(Problem::unavailable(Outcome::Here, detail))
    }
}
