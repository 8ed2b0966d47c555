//! Deployment of a plugin: checks the laws, stages the component on the nodes and activates it. Also the rollback.

mod dry_run;
mod samples;

use std::sync::Arc;

use bytes::Bytes;
use skerry_model::limits::PLUGIN_BYTES_MAX;
use skerry_model::plugin::{Laws, PluginCalls};
use skerry_model::policy::World;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{NodeId, PluginDigest, PluginName};
use skerry_runtime::{CheckedPlugin, CompiledPlugin};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::PluginService;
use super::rules::check_exports;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::env::executor::compute_apart;
use crate::evaluate::storage_problem;
use crate::messages::plugin::Deployment;
use crate::node::refused::Refused;
use crate::node::shard::Shard;
use crate::plugins::limits::STAGE_TIMEOUT;
use crate::shard::catalog::{CatalogStep, Error, PluginVersion};
use crate::shard::format::Format;
use crate::shard::limits::PLUGIN_CHUNK_BYTES;
use crate::shard::read;
use crate::shard::record::Effect;

pub struct RolledBack {
    /// The version that is active now.
    pub digest: PluginDigest,
    pub replaced: PluginDigest,
}

impl PluginService {
    /// Checks a plugin, stages it and activates it. Runs on the leader of shard 0.
    ///
    /// # Errors
    /// A problem if the plugin is refused or cannot be staged.
    pub async fn deploy(&self, name: &PluginName, component: Bytes) -> Result<Deployment, Problem> {
        let shard = self.node.catalog_shard();
        let here = || self.deploy_here(shard, name.clone(), component.clone());
        let request = || Request::Deploy(name.clone(), component.clone());
        let answer = |response| match response {
            Response::Deployed(deployed) => Some(*deployed),
            _ => None,
        };
        let deployment = self.node.at_leader(shard, (Lane::Bulk, 2 * STAGE_TIMEOUT), here, request, answer).await?;
        self.node.await_catalog(deployment.catalog).await?;
        Ok(deployment)
    }

    /// Activates an older version of a plugin: `to`, or the one that was deployed before the active version.
    ///
    /// # Errors
    /// A problem if that version is not stored, or the plugin was changed meanwhile.
    pub async fn roll_back(&self, name: &PluginName, to: Option<PluginDigest>) -> Result<RolledBack, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let known = catalog.plugin(name).ok_or_else(|| Problem::from(Error::UnknownPlugin(name.clone())))?;
        let none = || {
            let detail = format!("no version of plugin {name} before {} is stored: deploy one", known.active);
            Problem::new(ProblemKind::Refused, detail)
        };
        let to = to.or_else(|| known.before()).ok_or_else(none)?;
        if known.version(to).is_some() {
            check_exports(&catalog, name, self.exports(to).await?)?;
        }
        let from = known.active;
        self.node.change_catalog(CatalogStep::RollBackPlugin { name: name.clone(), from, to, reason: None }).await?;
        let active = self.node.catalog_shard().state.catalog().plugin(name).map(|plugin| plugin.active);
        if active == Some(to) {
            return Ok(RolledBack { digest: to, replaced: from });
        }
        let detail = format!("plugin {name} was changed meanwhile: check its active version");
        Err(Problem::unavailable(Outcome::Unknown, detail))
    }

    /// Counts of all calls to plugins on this node.
    #[must_use]
    pub fn calls_here(&self) -> PluginCalls {
        self.documents.evaluator().plugins().all_calls()
    }

    /// Counts of the calls to each of these versions, summed over all nodes that answer.
    pub async fn plugin_calls(&self, digests: &[PluginDigest]) -> Vec<PluginCalls> {
        let ask = |node: NodeId| async move {
            if node == self.node.id() {
                return self.documents.evaluator().plugins().calls(digests);
            }
            let asked = Request::PluginCalls(digests.to_vec());
            match self
                .node
                .peers()
                .call(node, Lane::Bulk, self.node.catalog_shard().id, asked, STAGE_TIMEOUT / 10)
                .await
            {
                Ok(Response::PluginCalls(calls)) => calls,
                _ => Vec::new(),
            }
        };
        let members = self.node.members_now().into_keys();
        let mut sum = vec![PluginCalls::default(); digests.len()];
        for calls in futures::future::join_all(members.map(ask)).await {
            for (sum, calls) in sum.iter_mut().zip(calls) {
                sum.answered += calls.answered;
                sum.failed += calls.failed;
                sum.not_run += calls.not_run;
                sum.fuel += calls.fuel;
            }
        }
        sum
    }

    /// Reserves this node for the check of one plugin. A check takes a processor core for several seconds.
    pub(super) fn trial(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let busy = |_| Problem::new(ProblemKind::Overloaded, "this node is checking another plugin: try again");
        Arc::clone(&self.trials).try_acquire_owned().map_err(busy)
    }

    /// Runs the law check on a component, with cases made from the collections that would use it. Also returns how many
    /// live documents the cases were made from. Refuses a component that some nodes are too old to run.
    async fn check_laws(&self, name: &PluginName, component: &Bytes) -> Result<(CheckedPlugin, u64), Problem> {
        let size = component.len();
        if size > PLUGIN_BYTES_MAX {
            let detail = format!("the component has {size} bytes, the limit is {PLUGIN_BYTES_MAX}");
            return Err(Problem::new(ProblemKind::TooLarge, detail));
        }
        // The format also decides the runtime profile, and a new cluster raises it in a moment.
        let upgraded = self.node.await_format(Format::RESOLVERS, "document resolvers").await;
        let (catalog, uploaded) = (self.node.catalog_shard().state.catalog(), (name, component));
        let (service, name, component) = (self.clone(), name.clone(), component.clone());
        let checked = compute_apart(self.node.executor(), move || {
            let plugins = service.documents.evaluator().plugins();
            let (mut documents_only, mut live_documents) = (false, 0);
            let (checked, live) = plugins.check(&component, |plugin| {
                documents_only = matches!(plugin, CompiledPlugin::Resolver(resolver) if !resolver.resolves_fields());
                samples::gather(&service, &name, plugin).inspect(|samples| live_documents = samples.documents.len())
            })?;
            // A component with both worlds gets two samples of the same document.
            Ok((checked, live.max(live_documents as u64), documents_only))
        });
        let failed = || Problem::new(ProblemKind::Refused, "the component cannot be checked: see this node's log");
        let (checked, live, documents_only) = checked.await.unwrap_or_else(|| Err(failed()))?;
        let exports = skerry_runtime::exports(uploaded.1);
        if !exports.policy {
            self.node.await_format(Format::SELECTORS, "write rules").await?;
        } else if documents_only {
            upgraded?;
        }
        check_exports(&catalog, uploaded.0, exports)?;
        Ok((checked, live))
    }

    /// Checks a component, stages it on all nodes that answer, and activates it if they are a quorum.
    pub async fn deploy_here(&self, shard: &Shard, name: PluginName, component: Bytes) -> Result<Deployment, Refused> {
        self.node.check_disk(shard)?;
        let trial = self.trial()?;
        let (checked, live) = self.check_laws(&name, &component).await?;
        drop(trial);
        let digest = checked.digest;
        self.node.ensure_leads(shard).await?;
        let (bytes, state_version) = (component.len() as u64, checked.state_version.unwrap_or(0));
        let version = PluginVersion { digest, bytes, state_version, profile: checked.profile.clone(), failed: false };
        let step = CatalogStep::ActivatePlugin { name: name.clone(), world: checked.world, version };
        // Checked first, so that nothing is stored if the activation would be refused.
        shard.state.catalog().check(&step).map_err(Problem::from)?;
        let stored = read::has_plugin(&shard.state.store(), digest).map_err(|error| storage_problem(&error))?;
        if !stored {
            self.store_component(shard, digest, &component).await?;
        }
        let staged_on = self.stage_on_quorum(digest).await?;
        let replaced = shard.state.catalog().plugin(&name).map(|plugin| plugin.active).filter(|old| *old != digest);
        let catalog = self.node.step_here(shard, step).await?;
        Ok(Deployment { digest, replaced, staged_on, laws: report(&checked, live), catalog })
    }

    /// Has all nodes compile a stored component. Returns those that did, and fails unless they are a quorum.
    pub(crate) async fn stage_on_quorum(&self, digest: PluginDigest) -> Result<Vec<NodeId>, Problem> {
        let shard = self.node.catalog_shard();
        let (staged_on, failed) = self.stage(shard, digest).await;
        if !shard.is_quorum(&staged_on.iter().copied().collect()) {
            let failed: Vec<_> = failed.iter().map(|(node, reason)| format!("node {node}: {reason}")).collect();
            let detail = format!("most nodes must compile the plugin first, try again; {}", failed.join("; "));
            return Err(Problem::unavailable(Outcome::NotProposed, detail));
        }
        Ok(staged_on)
    }

    async fn store_component(&self, shard: &Shard, digest: PluginDigest, component: &Bytes) -> Result<(), Refused> {
        let count = component.len().div_ceil(PLUGIN_CHUNK_BYTES).max(1);
        let chunks = u32::try_from(count).expect("a component has at most 64 chunks");
        for chunk in 0..chunks {
            let from = chunk as usize * PLUGIN_CHUNK_BYTES;
            let bytes = component.slice(from..component.len().min(from + PLUGIN_CHUNK_BYTES));
            self.node.propose(shard, Effect::PluginChunk { digest, chunk, chunks, bytes }).await?;
        }
        Ok(())
    }

    /// Asks all nodes at once whether they have stored and compiled a plugin. Returns those that have, and the others
    /// with the reason.
    async fn stage(&self, shard: &Shard, digest: PluginDigest) -> (Vec<NodeId>, Vec<(NodeId, String)>) {
        let ask = |node: NodeId| async move {
            let ready = if node == self.node.id() {
                self.has_plugin(shard, digest).await
            } else {
                let asked = Request::HasPlugin(digest);
                match self.node.peers().call(node, Lane::Bulk, shard.id, asked, STAGE_TIMEOUT).await {
                    Ok(Response::HasPlugin(ready)) => ready,
                    Ok(_) => Err("the node sent an unexpected answer".to_owned()),
                    Err(error) => Err(error.to_string()),
                }
            };
            ready.map(|()| node).map_err(|reason| {
                tracing::warn!(%node, %digest, reason, "a node has not compiled a plugin");
                (node, reason)
            })
        };
        let members = self.node.members_now().into_keys();
        let (mut staged_on, mut failed) = (Vec::new(), Vec::new());
        for asked in futures::future::join_all(members.map(ask)).await {
            match asked {
                Ok(node) => staged_on.push(node),
                Err(failure) => failed.push(failure),
            }
        }
        (staged_on, failed)
    }

    /// Waits until this node has stored a plugin, then compiles it.
    pub async fn has_plugin(&self, shard: &Shard, digest: PluginDigest) -> Result<(), String> {
        let mut progress = shard.state.watch();
        let stored = async {
            loop {
                progress.borrow_and_update();
                match read::has_plugin(&shard.state.store(), digest) {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(error) => return Err(error.to_string()),
                }
                if progress.changed().await.is_err() {
                    return Err("the node is stopping".to_owned());
                }
            }
        };
        let late = |_elapsed| format!("plugin {digest} did not arrive in time");
        timeout(STAGE_TIMEOUT / 2, stored).await.map_err(late)??;
        let plugins = Arc::clone(self.documents.evaluator().plugins());
        let compiled =
            self.documents.evaluator().run([digest].into(), 0, move || plugins.compiled(digest).map(|_| ())).await;
        compiled.unwrap_or_else(|| Err("compiling failed".to_owned()))
    }
}

fn report(checked: &CheckedPlugin, live: u64) -> Laws {
    Laws {
        profile: checked.profile.clone(),
        cases: checked.report.cases,
        answered: checked.report.answered,
        live,
        fuel_most: checked.fuel_most,
        fuel_limit: checked.fuel_limit,
        advice: checked.report.advice(),
    }
}

/// Whether a collection with this policy uses the active version of a plugin.
pub(super) fn follows(policy: &skerry_model::policy::Policy, name: &PluginName) -> bool {
    matches!(policy, skerry_model::policy::Policy::Plugin { name: named, pinned: None } if named == name)
}

/// Whether documents of a plugin of this world use the state engine.
fn is_state(world: World) -> bool {
    world == World::MergePolicy
}
