//! Lets a resolver decide conflicts that a client has made up, or has taken from a document. Nothing is stored.

use std::sync::Arc;
use std::time::Instant;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use skerry_api::bodies::{DocumentTrial, DocumentTrialResult, LastMerge, Trial, TrialResult};
use skerry_api::resolvers::TrialWithQuestions;
use skerry_model::PluginName;
use skerry_model::policy::{Conflict, ConflictSet, DocumentConflict, Resolver as _};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_runtime::{CompiledPlugin, ResolverOutcome};

use super::PluginService;
use super::recorder::{Recorder, ResolverInput};
use crate::env::executor::compute_apart;
use crate::evaluate::{WorkingDocument, diverges, storage_problem};
use crate::node::steps::known;
use crate::shard::{catalog, read};

impl PluginService {
    pub async fn try_resolver(&self, name: PluginName, trial: Trial) -> Result<TrialResult, Problem> {
        self.run_trial(name, trial.component, move |plugin| decide(plugin, trial.conflicts)).await
    }

    pub async fn try_document_resolver(
        &self,
        name: PluginName,
        trial: DocumentTrial,
    ) -> Result<DocumentTrialResult, Problem> {
        Ok(self.try_asking_resolver(name, trial).await?.result)
    }

    /// The same, with the questions of the resolver.
    #[doc(hidden)]
    pub async fn try_asking_resolver(
        &self,
        name: PluginName,
        trial: DocumentTrial,
    ) -> Result<TrialWithQuestions, Problem> {
        self.run_trial(name, trial.component, move |plugin| merge(plugin, &trial.document)).await
    }

    /// Computes the view of a document again, to learn the last input of its document resolver.
    pub async fn last_merge(&self, at: Address) -> Result<LastMerge, Problem> {
        let shard = self.node.shard_of(&at.collection, &at.key);
        self.node.read_index(shard).await?;
        let (context, recorder) = Recorder::attach(self.documents.context(shard));
        let (collection, rows) = (known(&context.catalog, &at.collection)?.clone(), shard.state.store());
        let head = read::head(&rows, collection.id, &at.key).map_err(|error| storage_problem(&error))?;
        let weight = head.map_or(0, |head| head.stored.bytes as usize);
        let plugin = context.catalog.digest(&collection.policy).into_iter().collect();
        let job = move || {
            let (working, _) = WorkingDocument::load(&rows, &context, &collection, &at.key, None)?;
            diverges(&context, &collection, &working)
        };
        self.documents.evaluator().run(plugin, weight, job).await.ok_or_else(failed)??;
        let document = match recorder.take().pop() {
            Some(ResolverInput::Document(conflict)) => Some(*conflict),
            Some(ResolverInput::Fields(_)) | None => None,
        };
        Ok(LastMerge { document })
    }

    /// Calls the uploaded component, or else the plugin's active version.
    pub(super) async fn run_trial<T: Send + 'static>(
        &self,
        name: PluginName,
        uploaded: Option<String>,
        call: impl FnOnce(&CompiledPlugin) -> Result<T, Problem> + Send + 'static,
    ) -> Result<T, Problem> {
        let active = self.node.newest_catalog().await?.plugin(&name).map(|plugin| plugin.active);
        let (turn, rows) = (self.trial()?, self.node.catalog_shard().state.store());
        let plugins = Arc::clone(self.documents.evaluator().plugins());
        let decided = compute_apart(self.node.executor(), move || {
            let _turn = turn;
            let malformed = |error| Problem::new(ProblemKind::Malformed, format!("component is not Base64: {error}"));
            let component = match (uploaded, active) {
                (Some(text), _) => Some(BASE64_STANDARD.decode(text).map_err(malformed)?.into()),
                (None, Some(digest)) => read::plugin(&rows, digest).map_err(|error| storage_problem(&error))?,
                (None, None) => None,
            };
            let component = component.ok_or(catalog::Error::UnknownPlugin(name))?;
            call(&plugins.compile_apart(&component)?)
        });
        decided.await.ok_or_else(failed)?
    }
}

fn failed() -> Problem {
    Problem::new(ProblemKind::Internal, "the plugin could not be tried; the log has the details")
}

fn merge(plugin: &CompiledPlugin, conflict: &DocumentConflict) -> Result<TrialWithQuestions, Problem> {
    let resolver = match plugin {
        CompiledPlugin::Resolver(resolver) => resolver.documents(),
        CompiledPlugin::MergePolicy(_) => None,
    };
    let detail = "this plugin does not merge whole documents: try it with the conflicts of fields";
    let resolver = resolver.ok_or_else(|| Problem::new(ProblemKind::Refused, detail))?;
    let (fuel_before, began) = (plugin.calls().fuel(), Instant::now());
    let decided = resolver.decide(conflict).map_err(|error| Problem::new(ProblemKind::Refused, error.to_string()))?;
    let result = DocumentTrialResult {
        time_us: u64::try_from(began.elapsed().as_micros()).unwrap_or(u64::MAX),
        digest: resolver.version(),
        document: decided.document,
        fuel: plugin.calls().fuel() - fuel_before,
    };
    Ok(TrialWithQuestions { result, questions: decided.questions })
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
