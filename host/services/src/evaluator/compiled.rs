//! The plugins of a node. Their components are read from the rows of shard 0, compiled once and kept in memory.

use std::sync::Arc;

use bytes::Bytes;
use skerry_channel::message::FIRST_PROFILE;
use skerry_model::PluginDigest;
use skerry_model::plugin::PluginCalls;
use skerry_model::policy::{MergePolicy, Resolver};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_runtime::{Calls, CheckedPlugin, CompiledPlugin, LawChecker, Plugins, Refused, Runtime, Samples};

use crate::consensus::state_machine::ShardState;
use crate::evaluate::Resolvers;
use crate::evaluator::limits::LAW_EFFORT;
use crate::shard::catalog::Catalog;
use crate::shard::format::{Format, Release};
use crate::shard::read;

pub struct NodePlugins {
    plugins: Arc<Plugins>,
    catalog: Arc<ShardState>,
}

impl NodePlugins {
    /// `catalog` is this node's replica of shard 0, where the components are stored.
    #[must_use]
    pub fn new(plugins: impl Into<Arc<Plugins>>, catalog: Arc<ShardState>) -> Self {
        Self { plugins: plugins.into(), catalog }
    }

    /// The compiled plugin with this digest. Compiling may take seconds, so do not call this on a tokio worker.
    ///
    /// # Errors
    /// A sentence that says why it cannot run here.
    pub fn compiled(&self, digest: PluginDigest) -> Result<CompiledPlugin, String> {
        let mut failure = None;
        let load = || {
            read::plugin(&self.catalog.store(), digest).unwrap_or_else(|error| {
                failure = Some(error.to_string());
                None
            })
        };
        let compiled = self.plugins.get_under(&self.profile(digest), digest, load);
        compiled.map_err(|error| failure.unwrap_or_else(|| error.to_string()))
    }

    /// The runtime profile under which a version runs.
    pub(crate) fn profile(&self, digest: PluginDigest) -> String {
        let catalog = self.catalog.catalog();
        catalog.profile(digest).unwrap_or_else(|| self.profile_of_new(&catalog)).to_owned()
    }

    pub(crate) fn compile_bytecode(&self, profile: &str, component: &[u8]) -> Result<Bytes, Problem> {
        let compiled = self.plugins.runtime_under(profile).and_then(|runtime| runtime.compile_bytecode(component));
        compiled.map(Bytes::from).map_err(|error| unfit(&error.into()))
    }

    /// The runtime profile for a deployment: the newest one that all nodes know, also those of linked clusters.
    fn profile_of_new(&self, catalog: &Catalog) -> &str {
        let linked = catalog.links.others().map(|(_, other, _)| Release::read_announced(&other.release).reads);
        match linked.fold(catalog.format, Format::min) >= Format::RESOLVERS {
            true => &self.plugins.runtime().profile().name,
            false => FIRST_PROFILE,
        }
    }

    fn runtime_of_new(&self) -> Result<Runtime, skerry_runtime::Error> {
        self.plugins.runtime_under(self.profile_of_new(&self.catalog.catalog()))
    }

    /// Checks the laws with a component that is not stored yet, also on cases made from live documents. The component
    /// runs on engines of its own, so that its calls do not count among the node's calls. Also returns the number of
    /// live documents. This takes a second or more, so do not call it on a tokio worker.
    ///
    /// # Errors
    /// A problem that says what is wrong with the component or with the live documents.
    pub fn check(
        &self,
        component: &[u8],
        samples: impl FnOnce(&CompiledPlugin) -> Result<Samples, Problem>,
    ) -> Result<(CheckedPlugin, u64), Problem> {
        let unfit = |error: skerry_runtime::Error| unfit(&error.into());
        let checker = LawChecker::new(self.runtime_of_new().map_err(unfit)?.profile()).map_err(unfit)?;
        let candidate = checker.compile(component).map_err(unfit)?;
        let samples = samples(candidate.plugin())?;
        let live = (samples.conflicts.len() + samples.states.len()) as u64;
        let checked = checker.try_on(candidate, &samples, LAW_EFFORT).map_err(|refused| self::unfit(&refused))?;
        Ok((checked, live))
    }

    /// Compiles a component that is not stored yet, and does not keep it.
    ///
    /// # Errors
    /// Why it cannot run here.
    pub fn compile(&self, component: &[u8]) -> Result<CompiledPlugin, skerry_runtime::Error> {
        self.runtime_of_new()?.compile(component)
    }

    /// Compiles a component on an engine of its own, so that its failures do not count in the node's metrics.
    pub(crate) fn compile_apart(&self, component: &[u8]) -> Result<CompiledPlugin, Problem> {
        let runtime = self.runtime_of_new().and_then(|shared| Runtime::new(shared.profile().clone()));
        runtime.and_then(|runtime| runtime.compile(component)).map_err(|error| unfit(&error.into()))
    }

    /// The results of all calls to plugins on this node, counted.
    #[must_use]
    pub fn all_calls(&self) -> PluginCalls {
        counted(self.plugins.runtime().calls())
    }

    /// The results of this node's calls to each of these plugin versions, counted.
    #[must_use]
    pub fn calls(&self, digests: &[PluginDigest]) -> Vec<PluginCalls> {
        let catalog = self.catalog.catalog();
        let counted = |digest: &PluginDigest| {
            let plugin = catalog.profile(*digest).and_then(|profile| self.plugins.compiled_under(profile, *digest));
            plugin.map_or_else(PluginCalls::default, |plugin| counted(plugin.calls()))
        };
        digests.iter().map(counted).collect()
    }
}

/// Why a component is refused, as an answer to the client that wants to deploy it.
pub(crate) fn unfit(refused: &Refused) -> Problem {
    match refused {
        Refused::Component(_) | Refused::TooSlow { .. } => Problem::new(ProblemKind::Refused, refused.to_string()),
        Refused::Law(finding) => Problem::new(ProblemKind::Refused, format!("the plugin breaks a law: {finding}")),
        Refused::Host(_) => Problem::unavailable(Outcome::NotProposed, refused.to_string()),
    }
}

fn counted(calls: &Calls) -> PluginCalls {
    let (answered, failed, not_run) = (calls.answered(), calls.failed(), calls.not_run());
    PluginCalls { answered, failed, not_run, fuel: calls.fuel() }
}

impl Resolvers for NodePlugins {
    fn resolver(&self, digest: PluginDigest) -> Result<Arc<dyn Resolver>, String> {
        self.compiled(digest)?.resolver().map_err(|why| format!("plugin {digest} {why}"))
    }

    fn merge_policy(&self, digest: PluginDigest) -> Result<Arc<dyn MergePolicy>, String> {
        self.compiled(digest)?.merge_policy().map_err(|why| format!("plugin {digest} {why}"))
    }
}
