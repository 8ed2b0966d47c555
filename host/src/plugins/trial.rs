//! Lets a resolver decide conflicts that a client has made up. Nothing is stored.

use std::sync::Arc;
use std::time::Instant;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use skerry_api::bodies::{Trial, TrialResult};
use skerry_model::PluginName;
use skerry_model::policy::{Conflict, ConflictSet, Resolver as _};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_runtime::{CompiledPlugin, ResolverOutcome};

use super::PluginService;
use crate::env::executor::compute_apart;
use crate::evaluate::storage_problem;
use crate::shard::{catalog, read};

impl PluginService {
    /// Runs the component of the trial, or else the plugin's active version.
    pub(crate) async fn try_resolver(&self, name: PluginName, trial: Trial) -> Result<TrialResult, Problem> {
        let active = self.node.newest_catalog().await?.plugin(&name).map(|plugin| plugin.active);
        let (turn, rows) = (self.trial()?, self.node.catalog_shard().state.store());
        let plugins = Arc::clone(self.documents.evaluator().plugins());
        let decided = compute_apart(self.node.executor(), move || {
            let _turn = turn;
            let malformed = |error| Problem::new(ProblemKind::Malformed, format!("component is not Base64: {error}"));
            let component = match (trial.component, active) {
                (Some(text), _) => Some(BASE64_STANDARD.decode(text).map_err(malformed)?.into()),
                (None, Some(digest)) => read::plugin(&rows, digest).map_err(|error| storage_problem(&error))?,
                (None, None) => None,
            };
            let component = component.ok_or(catalog::Error::UnknownPlugin(name))?;
            decide(&plugins.compile_apart(&component)?, trial.conflicts)
        });
        let failed = || Problem::new(ProblemKind::Internal, "the plugin could not be tried; the log has the details");
        decided.await.ok_or_else(failed)?
    }
}

/// Hands the resolver only the conflicts that it wants, as the merge engine does.
fn decide(plugin: &CompiledPlugin, mut conflicts: Vec<Conflict>) -> Result<TrialResult, Problem> {
    let CompiledPlugin::Resolver(resolver) = plugin else {
        return Err(Problem::new(ProblemKind::Refused, "this is a merge policy, whose documents have no conflicts"));
    };
    conflicts.retain(|conflict| resolver.wants().covers(&conflict.path));
    conflicts.sort_by(|one, other| one.path.cmp(&other.path));
    if !resolver.wants().ancestor {
        conflicts.iter_mut().for_each(|conflict| conflict.ancestor = None);
    }
    let (set, began) = (ConflictSet { conflicts }, Instant::now());
    let outcome = resolver.call(&set).map_err(|error| Problem::new(ProblemKind::Refused, error.to_string()));
    let ResolverOutcome { resolution, fuel } = outcome?;
    Ok(TrialResult {
        time_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        digest: resolver.digest(),
        choices: set.conflicts.into_iter().map(|conflict| conflict.path).zip(resolution.choices).collect(),
        notes: resolution.notes.into_iter().collect(),
        fuel,
    })
}
