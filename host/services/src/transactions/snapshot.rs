//! Transactions that only read. They log nothing, and any node answers them from its own rows.
//!
//! The node reads all documents, and then checks that each one is still at the same version. Then all were at these
//! versions when the reading ended. If writers spoil that several times, the node locks the documents while it reads.

use std::sync::Arc;

use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, Scn, VersionId};
use skerry_store::OrderedStore;
use tokio::time::{Instant, timeout};

use super::TransactionService;
use super::plan::{PartPlan, Plan};
use crate::documents::limits::TRANSACTION_PATIENCE;
use crate::documents::write_path::panicked;
use crate::env::executor::compute;
use crate::evaluate::transaction::{check_conditions, read_outcome_within, too_much_read};
use crate::evaluate::{Context, storage_problem};
use crate::messages::transaction::SeenVersion;
use crate::node::Shard;
use crate::node::steps::known;
use crate::shard::catalog::Catalog;
use crate::shard::read;
use crate::shard::transaction::{Answer, DocumentOutcome};
use crate::transactions::limits::{DOCUMENTS_READ_INLINE_MAX, PIECES_PATIENCE, UNQUEUED_READS_MAX};

/// The documents of one shard, as they were after one of its records.
struct PartSnapshot {
    /// In the order of the plans.
    documents: Vec<(SeenVersion, DocumentOutcome)>,
    /// The first condition that does not hold.
    unmet: Option<Problem>,
}

impl TransactionService {
    pub(super) async fn read_only(&self, plan: &Plan) -> Result<Answer, Problem> {
        let give_up = Instant::now() + TRANSACTION_PATIENCE;
        let mut locks = None;
        for attempts in 1.. {
            let catalog = self.await_whole(plan).await?;
            // Pieces arrive only after a step of the catalog.
            if let Some(answer) = self.read_once(plan).await?
                && catalog.is_none_or(|version| version == self.last_catalog().version)
            {
                return Ok(answer);
            }
            if Instant::now() >= give_up {
                break;
            }
            if attempts % UNQUEUED_READS_MAX == 0 {
                drop(locks.take());
                locks = Some(self.lock_all(plan, |_| true, give_up).await?);
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the documents change too fast: try again"))
    }

    /// The newest catalog that any shard has on this node.
    fn last_catalog(&self) -> Arc<Catalog> {
        let all = self.0.node.shards().iter().map(|shard| shard.state.catalog());
        all.max_by_key(|catalog| catalog.version).expect("a cluster has a shard")
    }

    /// Waits while the documents may show a part of a linked cluster's transaction. Returns the version of the catalog under which
    /// they do not, or `None` if they never could.
    async fn await_whole(&self, plan: &Plan) -> Result<Option<CatalogVersion>, Problem> {
        let addresses = || plan.parts().iter().flat_map(PartPlan::addresses);
        if addresses().nth(1).is_none() || !self.last_catalog().links_transactions() {
            return Ok(None);
        }
        let check = || {
            let catalog = self.last_catalog();
            let mut collections = addresses().filter_map(|at| catalog.collection(&at.collection));
            collections.try_for_each(|collection| catalog.links.check_whole(collection)).map(|()| Some(catalog.version))
        };
        let mut progress = self.0.node.catalog_shard().state.watch();
        drop(timeout(PIECES_PATIENCE, progress.wait_for(|_| check().is_ok())).await);
        Ok(check()?)
    }

    /// `None` if a document has changed meanwhile.
    async fn read_once(&self, plan: &Plan) -> Result<Option<Answer>, Problem> {
        let parts = plan.parts();
        let current = parts.iter().map(|part| self.0.node.be_current_for(&part.shard, part.addresses().collect()));
        futures::future::try_join_all(current).await?;
        let (mut snapshots, mut bytes_left, mut is_one_moment) = (Vec::new(), TRANSACTION_BYTES_MAX, parts.len() == 1);
        for part in parts {
            let progress = part.shard.state.progress();
            // With intents, the rows may lack a transaction that has committed, although they have a later write.
            is_one_moment &= progress.resolved == progress.scn;
            let snapshot = self.read_part(part, progress.scn, bytes_left).await?;
            bytes_left -= snapshot.documents.iter().map(|(_, outcome)| outcome.read_bytes()).sum::<usize>();
            snapshots.push(snapshot);
        }
        if !is_one_moment {
            let checks = parts.iter().zip(&snapshots).map(|(part, snapshot)| {
                self.first_changed(
                    &part.shard,
                    snapshot.documents.iter().map(|(seen, outcome)| (&outcome.at, *seen)).collect(),
                )
            });
            if futures::future::try_join_all(checks).await?.iter().any(Option::is_some) {
                return Ok(None);
            }
        }
        let mut answer = Answer { scn: Scn::ZERO, documents: Vec::new(), timeline: None };
        for PartSnapshot { documents, unmet } in snapshots {
            unmet.map_or(Ok(()), Err)?;
            for (seen, outcome) in documents {
                answer.scn = answer.scn.max(scn_of(seen));
                answer.documents.push(outcome);
            }
        }
        Ok(Some(answer))
    }

    async fn read_part(&self, part: &PartPlan, scn: Scn, bytes_left: usize) -> Result<PartSnapshot, Problem> {
        let (context, rows) = (self.0.documents.context(&part.shard), part.shard.state.store());
        let plans = part.clone();
        let job = move || snapshot(&rows, &context, &plans, VersionId::last_of(scn), bytes_left);
        if part.documents.len() <= DOCUMENTS_READ_INLINE_MAX {
            return part.shard.state.store().read(move |_| job()).await;
        }
        compute(self.0.node.readers(), job).await.ok_or_else(panicked)?
    }

    /// The first of these documents that is no longer at its version, by linearizable reads.
    pub(super) async fn first_changed<'a>(
        &self,
        shard: &Shard,
        documents: Vec<(&'a Address, SeenVersion)>,
    ) -> Result<Option<&'a Address>, Problem> {
        self.0.node.be_current_for(shard, documents.iter().map(|(at, _)| *at).collect()).await?;
        let (catalog, rows) = (shard.state.catalog(), shard.state.store());
        for (at, seen) in documents {
            let head = catalog.collection(&at.collection).map(|collection| read::head(&rows, collection.id, &at.key));
            let head = head.transpose().map_err(|error| storage_problem(&error))?.flatten();
            if SeenVersion::from(head.map(|head| head.version)) != seen {
                return Ok(Some(at));
            }
        }
        Ok(None)
    }
}

fn snapshot(
    rows: &dyn OrderedStore,
    context: &Context,
    PartPlan { documents: plans, sender, .. }: &PartPlan,
    newest: VersionId,
    mut bytes_left: usize,
) -> Result<PartSnapshot, Problem> {
    let mut snapshot = PartSnapshot { documents: Vec::with_capacity(plans.len()), unmet: None };
    for plan in plans.iter() {
        let collection = known(&context.catalog, &plan.at.collection)?;
        let version = read::newest_up_to(rows, collection.id, &plan.at.key, newest);
        let version = version.map_err(|error| storage_problem(&error))?;
        let outcome = read_outcome_within(rows, context, &sender.scope, collection, plan, version)?;
        bytes_left = bytes_left.checked_sub(outcome.read_bytes()).ok_or_else(too_much_read)?;
        let unmet = || check_conditions(context, plan, &outcome).err().map(|problem| problem.about(&plan.at));
        snapshot.unmet = snapshot.unmet.or_else(unmet);
        snapshot.documents.push((version.into(), outcome));
    }
    Ok(snapshot)
}

/// An SCN from which on readers see this version.
pub(super) const fn scn_of(seen: SeenVersion) -> Scn {
    match seen {
        SeenVersion::NeverWritten => Scn::ZERO,
        SeenVersion::Version(version) => version.scn,
    }
}
