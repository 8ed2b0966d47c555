//! Changes to the catalog. The leader of shard 0 logs each step first, then the leaders of the other shards log it. The
//! command is answered when all shards have the step.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::Conditions;
use skerry_model::{CatalogVersion, CollectionName};
use skerry_store::{Direction, Limit};
use tokio::time::timeout;

use super::Node;
use super::conditions::check_conditions;
use super::propose::Proposed;
use super::refused::Refused;
use super::shard::Shard;
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::{Lane, Response};
use crate::evaluate::{json_engine, storage_problem};
use crate::node::limits::{EVALUATIONS_MAX, PROPOSAL_TIMEOUT, READ_TIMEOUT};
use crate::shard::catalog::change::{CatalogChange, ChangeTraits};
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::{Catalog, CatalogStep, Collection};
use crate::shard::format::Format;
use crate::shard::keys::Unreadable;
use crate::shard::keys::catalog as rows;
use crate::shard::read;

/// How long to wait after an error before the steps are carried to the shard again.
const CARRY_PAUSE: Duration = Duration::from_millis(200);
/// Catalog steps that are read and carried to a shard at once.
const CARRY_STEPS: usize = 64;

impl Node {
    /// Changes the catalog by one step and waits until all shards have it.
    ///
    /// # Errors
    /// A problem that says why the step was refused, or that its outcome is unknown.
    pub async fn change_catalog(&self, step: CatalogStep) -> Result<(), Problem> {
        self.change_catalog_if(step, &Conditions::default()).await
    }

    /// Like [`Self::change_catalog`], if [the collection of the step](CatalogStep::collection) meets the conditions.
    /// Other steps take no conditions.
    ///
    /// # Errors
    /// Also a problem of the kind `precondition-failed`.
    pub async fn change_catalog_if(&self, step: CatalogStep, conditions: &Conditions) -> Result<(), Problem> {
        self.take_step(step.into(), conditions).await
    }

    /// Changes the catalog if the collection of the change meets the conditions, and waits until all shards have the change.
    #[doc(hidden)]
    pub async fn take_step(&self, change: CatalogChange, conditions: &Conditions) -> Result<(), Problem> {
        let ChangeTraits { since, feature, .. } = change.traits();
        self.await_format(since, feature).await?;
        let is_conditional = *conditions != Conditions::default();
        if is_conditional {
            self.await_format(Format::RESOLVERS, "conditions on collections").await?;
        }
        let shard = self.catalog_shard();
        let here = || self.take_step_here(shard, change.clone(), conditions);
        let request = || PeerCall::ChangeCatalog {
            change: change.clone(),
            conditions: is_conditional.then(|| Box::new(conditions.clone())),
        };
        let answer = |response| match response {
            Response::Catalog(version) => Some(*version),
            _ => None,
        };
        let version = self.call_at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, request, answer).await?;
        self.await_catalog(version).await
    }

    /// Gives a new cluster the time to leave the oldest format. A cluster in the middle of an upgrade does not wait.
    #[doc(hidden)]
    pub async fn await_first_format(&self) {
        if self.shards().iter().any(|shard| shard.state.catalog().format == Format::OLDEST) {
            drop(self.await_format(Format::CUSTODY, "the newer features").await);
        }
    }

    /// Waits until the cluster writes a format. A new cluster does so once all its nodes have met. `what` names the features
    /// that need it, in the plural.
    pub async fn await_format(&self, format: Format, what: &str) -> Result<(), Problem> {
        let has_format = |shard: &Shard| shard.state.catalog().format >= format;
        for shard in self.shards().iter().filter(|shard| !has_format(shard)) {
            let mut progress = shard.state.watch();
            if !matches!(timeout(READ_TIMEOUT, progress.wait_for(|_| has_format(shard))).await, Ok(Ok(_))) {
                let detail = format!(
                    "{what} work once all nodes have run this release at the same time: upgrade, start or remove the \
                     other nodes"
                );
                return Err(Problem::unavailable(Outcome::NotProposed, detail));
            }
        }
        Ok(())
    }

    /// The catalog with every step that was answered before the call.
    pub async fn newest_catalog(&self) -> Result<Arc<Catalog>, Problem> {
        let shard = self.catalog_shard();
        self.read_index(shard).await?;
        Ok(shard.state.catalog())
    }

    /// Logs a step as the leader of shard 0, one step at a time.
    pub async fn step_here(&self, shard: &Shard, step: CatalogStep) -> Result<CatalogVersion, Refused> {
        self.step_here_if(shard, step, &Conditions::default()).await
    }

    /// Like [`Self::step_here`], if the collection of the step meets the conditions.
    pub async fn step_here_if(
        &self,
        shard: &Shard,
        step: CatalogStep,
        conditions: &Conditions,
    ) -> Result<CatalogVersion, Refused> {
        self.take_step_here(shard, step.into(), conditions).await
    }

    /// Logs a change as the leader of shard 0, if its collection meets the conditions.
    #[doc(hidden)]
    pub async fn take_step_here(
        &self,
        shard: &Shard,
        change: CatalogChange,
        conditions: &Conditions,
    ) -> Result<CatalogVersion, Refused> {
        let _turn = self.0.catalog_turn.acquire().await.expect("the semaphore is never closed");
        for _ in 0..EVALUATIONS_MAX {
            self.ensure_leads(shard).await?;
            let catalog = shard.state.catalog();
            if let Some(name) = change.collection()
                && let Err(problem) = check_conditions(self.timeline(), &catalog, name, conditions)
            {
                // The refusal is a read, so this node must still be the leader.
                self.local_read_index(shard).await?;
                return Err(problem.into());
            }
            for step in change.steps() {
                check_template(step)?;
                check_component(shard, step)?;
            }
            let Some(change) = catalog.necessary(change.clone())? else {
                self.local_read_index(shard).await?;
                return Ok(catalog.version);
            };
            let version = catalog.version.next();
            if let Proposed::Installed(..) = self.propose_effect(shard, change.clone().into_effect(version)).await? {
                tracing::info!(%version, ?change, "the catalog changed");
                return Ok(version);
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the catalog changes too fast: try again").into())
    }

    /// Waits until this node's replicas of all shards have reached a catalog version. Then a quorum of each shard has
    /// it.
    pub async fn await_catalog(&self, version: CatalogVersion) -> Result<(), Problem> {
        let all = self.shards().iter().map(|shard| async move {
            let mut progress = shard.state.watch();
            let reached = progress.wait_for(|progress| progress.catalog >= version).await.is_ok();
            reached.then_some(())
        });
        let reached = timeout(PROPOSAL_TIMEOUT, futures::future::join_all(all)).await;
        let detail = "the catalog has the change, but not every shard has it yet: check before you repeat it";
        match reached {
            Ok(shards) if shards.iter().all(Option::is_some) => Ok(()),
            _ => Err(Problem::unavailable(Outcome::Unknown, detail)),
        }
    }

    /// Carries the catalog's steps from shard 0 to another shard while this node leads the other shard. Runs until the
    /// node stops.
    pub async fn carry_catalog(self, shard: Arc<Shard>) {
        let catalog = Arc::clone(self.catalog_shard());
        let mut leads = shard.raft.server_metrics();
        let mut steps = catalog.state.watch();
        loop {
            let behind = shard.state.progress().catalog < steps.borrow_and_update().catalog;
            leads.borrow_and_update();
            if behind && shard.raft.is_leader() {
                if let Err(reason) = self.carry_steps(&shard, &catalog).await {
                    tracing::debug!(shard = %shard.id, reason, "the catalog steps were not carried to the shard");
                    tokio::time::sleep(CARRY_PAUSE).await;
                }
                continue;
            }
            let changed = tokio::select! {
                biased;
                changed = leads.changed() => changed.is_ok(),
                changed = wait_for_catalog(&mut steps) => changed,
            };
            if !changed {
                return;
            }
        }
    }

    async fn carry_steps(&self, shard: &Shard, catalog: &Shard) -> Result<(), String> {
        let text = |refused: Refused| match refused {
            Refused::NotLeader(_) => "this node does not lead the shard".to_owned(),
            Refused::Problem(problem) => problem.detail,
        };
        self.ensure_leads(shard).await.map_err(text)?;
        let from = shard.state.progress().catalog;
        let found = catalog.state.store().scan(&rows::steps_after(from), Limit::rows(CARRY_STEPS), Direction::Forward);
        let mut version = from;
        for (_, row) in found.map_err(|error| error.to_string())? {
            version = version.next();
            let (_, change) = rows::decode_change(&row).map_err(|error: Unreadable| error.to_string())?;
            // Shard 0 has committed the change, so a low disk must not hold it back.
            self.append(shard, change.into_effect(version)).await.map_err(text)?;
        }
        Ok(())
    }
}

/// Waits until the catalog changes. Other records of shard 0 do not end the wait.
async fn wait_for_catalog(steps: &mut tokio::sync::watch::Receiver<crate::consensus::state_machine::Progress>) -> bool {
    let known = steps.borrow().catalog;
    steps.wait_for(|progress| progress.catalog > known).await.is_ok()
}

/// Checks that the template and the text fields of a new collection fit each other.
fn check_template(step: &CatalogStep) -> Result<(), Problem> {
    match step {
        CatalogStep::CreateCollection { policy, template, text, .. } if policy.merges() => {
            json_engine(template.as_ref(), text)?;
            Ok(())
        }
        CatalogStep::Links(LinkStep::Collection { settings, .. }) if settings.policy.merges() => {
            json_engine(settings.template.as_ref(), &settings.text)?;
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Checks that a version that becomes active is still stored. Old versions are deleted once no collection names them.
fn check_component(shard: &Shard, step: &CatalogStep) -> Result<(), Problem> {
    let digests = match step {
        CatalogStep::ActivatePlugin { version, .. } => vec![version.digest],
        CatalogStep::RollBackPlugin { to, .. } => vec![*to],
        CatalogStep::Links(step) => step.components(),
        _ => return Ok(()),
    };
    for digest in digests {
        if !read::has_plugin(&shard.state.store(), digest).map_err(|error| storage_problem(&error))? {
            let detail = format!("version {digest} is no longer stored: deploy it again");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
    }
    Ok(())
}

/// Finds a collection by name. If it does not exist, the client gets a problem.
pub fn known<'a>(catalog: &'a Catalog, name: &CollectionName) -> Result<&'a Collection, Problem> {
    let missing = || {
        let detail = format!("there is no collection {name}: create it with skerry collection create {name}");
        Problem::new(ProblemKind::CollectionNotFound, detail)
    };
    catalog.collection(name).ok_or_else(missing)
}
