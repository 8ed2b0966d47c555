//! Dry run of a deployment: shows which documents would change, and deploys nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use serde_json::Value;
use skerry_api::bodies::{DryRun, ViewChange};
use skerry_api::rules::DeploymentTrial;
use skerry_model::PluginName;
use skerry_model::document::View;
use skerry_model::engine::state::StateEngine;
use skerry_model::engine::{self, Engine as _, Viewed};
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_runtime::CompiledPlugin;

use super::samples::{SampledDocument, visit};
use super::{PluginService, follows, report};
use crate::env::executor::compute_apart;
use crate::evaluator::compiled::unfit;
use crate::plugins::limits::{DRY_RUN_DOCUMENTS_MAX, DRY_RUN_EXAMPLES, DRY_RUN_TIME_MAX};

impl PluginService {
    /// Checks a component, and finds the documents whose views it would change, among those that this node has applied.
    /// Stores nothing.
    ///
    /// # Errors
    /// A problem if the deployment would be refused.
    pub async fn try_deploy(&self, name: &PluginName, component: Bytes) -> Result<DryRun, Problem> {
        Ok(self.try_deploy_with_rule(name, component).await?.views)
    }

    /// Like [`Self::try_deploy`], and also finds the recent writes that the plugin's write rule would refuse.
    ///
    /// # Errors
    /// A problem if the deployment would be refused.
    #[doc(hidden)]
    pub async fn try_deploy_with_rule(&self, name: &PluginName, component: Bytes) -> Result<DeploymentTrial, Problem> {
        let _trial = self.trial()?;
        let (checked, live) = self.check_laws(name, &component).await?;
        let (service, name) = (self.clone(), name.clone());
        let compared = compute_apart(self.node.executor(), move || {
            let node = &service.node;
            let catalog = node.catalog_shard().state.catalog();
            let followers = catalog.collections().filter(|(_, collection)| follows(&collection.policy, &name));
            let mut run = DryRun {
                name: name.clone(),
                digest: checked.digest,
                world: checked.world,
                laws: report(&checked, live),
                collections: followers.map(|(name, _)| name.clone()).collect(),
                documents: 0,
                complete: true,
                changed: 0,
                undecided: 0,
                examples: Vec::new(),
            };
            if catalog.plugin(&name).is_some_and(|known| known.world != checked.world) {
                return Err(crate::shard::catalog::Error::OtherWorld(name).into());
            }
            let plugin =
                service.documents.evaluator().plugins().compile(&component).map_err(|error| unfit(&error.into()))?;
            let each = DRY_RUN_DOCUMENTS_MAX / node.shards().len();
            let (end, mut writes) = (Instant::now() + DRY_RUN_TIME_MAX, BTreeMap::new());
            for (judged, known) in catalog.collections().filter(|(judged, _)| catalog.rule(judged) == Some(&name)) {
                writes.insert(judged.clone(), service.judge_recent(&plugin, known.id, end - DRY_RUN_TIME_MAX / 2)?);
            }
            for shard in node.shards() {
                run.complete &= visit(&service, shard, &name, each, |visited| {
                    compare(&mut run, &plugin, visited)?;
                    Ok(Instant::now() < end)
                })?;
            }
            Ok(DeploymentTrial { views: run, exports: skerry_runtime::exports(&component), writes })
        });
        let failed = || Problem::new(ProblemKind::Internal, "this node failed to compare documents, which is a bug");
        compared.await.unwrap_or_else(|| Err(failed()))
    }
}

fn compare(run: &mut DryRun, plugin: &CompiledPlugin, visited: &SampledDocument<'_>) -> Result<(), Problem> {
    run.documents += 1;
    let loaded = visited.load();
    let Ok(Some(document)) = loaded else {
        // The active version cannot load the document either, or the document was deleted meanwhile.
        run.undecided += u64::from(loaded.is_err());
        return Ok(());
    };
    let after = match plugin {
        CompiledPlugin::Resolver(resolver) => {
            document.view(Chooser::Resolver(&**resolver).for_key(visited.key.as_str()))
        }
        CompiledPlugin::MergePolicy(policy) => {
            let engine = StateEngine::new(Arc::clone(policy) as _);
            engine.load(&document.save()).and_then(|document| document.view(Chooser::Lww))
        }
    };
    // A document that the new version cannot read is reported without a view, together with the error.
    let after = after.unwrap_or_else(|error| Viewed {
        view: None,
        conflicts: 0,
        fallback: Some(error.to_string()),
        failed: matches!(error, engine::Error::PluginFailed { .. }),
    });
    let before = visited.view()?;
    run.undecided += u64::from(after.fallback.is_some());
    if before == after.view {
        return Ok(());
    }
    run.changed += 1;
    if run.examples.len() < DRY_RUN_EXAMPLES {
        run.examples.push(ViewChange {
            collection: visited.collection.clone(),
            key: visited.key.clone(),
            before: shown(before.as_ref())?,
            after: shown(after.view.as_ref())?,
            fallback: after.fallback,
        });
    }
    Ok(())
}

fn shown(view: Option<&View>) -> Result<Value, Problem> {
    Ok(view.map(View::object).transpose()?.map_or(Value::Null, Value::Object))
}
