//! Live documents of the collections that use a plugin, as this node has applied them.

use std::sync::{Arc, OnceLock};

use serde::Serialize;
use serde_json::{Map, Value};
use skerry_model::engine::MergeDocument;
use skerry_model::policy::{Chooser, DocumentConflict, DocumentResolver, PluginError, Resolver as _};
use skerry_model::problem::Problem;
use skerry_model::{CollectionName, DocumentKey, PluginDigest, PluginName};
use skerry_runtime::{CompiledPlugin, Samples};
use skerry_store::Direction;

use super::{PluginService, follows, is_state};
use crate::documents::limits::SCAN_STEP;
use crate::evaluate::{Context, WorkingDocument, storage_problem};
use crate::node::Shard;
use crate::plugins::limits::{LAW_SAMPLE_BYTES_MAX, LAW_SAMPLED_MAX, LAW_SAMPLES_MAX};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::keys::head;
use crate::shard::read;

/// Collects conflicts or states for the law check, about equally many from each shard. Leaves out large documents and
/// those that the active version cannot read.
pub(crate) fn gather(service: &PluginService, name: &PluginName, plugin: &CompiledPlugin) -> Result<Samples, Problem> {
    let node = &service.node;
    let mut samples = Samples::default();
    let catalog = node.catalog_shard().state.catalog();
    let Some(known) = catalog.plugin(name).filter(|known| known.world == plugin.world()) else { return Ok(samples) };
    let active = known.version(known.active).map_or(0, |active| active.state_version);
    if plugin.state_version().is_some_and(|version| version > active) {
        let rows = node.catalog_shard().state.store();
        samples.before = read::plugin(&rows, known.active).map_err(|error| storage_problem(&error))?;
    }
    let shards = node.shards().len();
    for shard in node.shards() {
        let mut taken = 0;
        visit(service, shard, name, LAW_SAMPLED_MAX / shards, |visited| {
            if visited.has_conflicts || is_state(known.world) {
                let document = visited.load().ok().flatten();
                taken +=
                    usize::from(document.is_some_and(|document| take(&mut samples, plugin, &visited.key, &*document)));
            }
            Ok(taken < LAW_SAMPLES_MAX.div_ceil(shards))
        })?;
    }
    Ok(samples)
}

fn take(samples: &mut Samples, plugin: &CompiledPlugin, key: &DocumentKey, document: &dyn MergeDocument) -> bool {
    match plugin {
        CompiledPlugin::Resolver(resolver) => {
            let conflicts = resolver.resolves_fields().then(|| document.conflicts().ok()).flatten();
            let conflicts = conflicts.filter(|set| !set.conflicts.is_empty() && fits(set));
            let step = resolver.documents().and_then(|_| FirstStep::of(key, document)).filter(fits);
            let taken = conflicts.is_some() || step.is_some();
            samples.conflicts.extend(conflicts);
            samples.documents.extend(step);
            taken
        }
        CompiledPlugin::MergePolicy(_) => {
            let state = document.state().ok().flatten().filter(|state| state.len() <= LAW_SAMPLE_BYTES_MAX);
            samples.states.extend(state.clone());
            state.is_some()
        }
    }
}

fn fits(sample: &impl Serialize) -> bool {
    serde_json::to_vec(sample).is_ok_and(|text| text.len() <= LAW_SAMPLE_BYTES_MAX)
}

/// Records the first step of a replay. It stands in for the new plugin, which runs only within the law check's limits.
#[derive(Default)]
struct FirstStep(OnceLock<DocumentConflict>);

impl FirstStep {
    fn of(key: &DocumentKey, document: &dyn MergeDocument) -> Option<DocumentConflict> {
        let first = Self::default();
        document.view(Chooser::Document(&first, key.as_str())).ok()?;
        first.0.into_inner()
    }
}

impl DocumentResolver for FirstStep {
    /// No component has this digest, so no cache takes these results for those of a plugin.
    fn version(&self) -> PluginDigest {
        PluginDigest::of(&[])
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        self.0.get_or_init(|| conflict.clone());
        Ok(conflict.merged.clone())
    }
}

/// A document passed to the callback of [`visit`].
pub(super) struct SampledDocument<'a> {
    pub(super) collection: &'a CollectionName,
    pub(super) key: DocumentKey,
    pub(super) has_conflicts: bool,
    settings: &'a Collection,
    context: &'a Context,
    shard: &'a Shard,
}

impl SampledDocument<'_> {
    /// Loads the document with the active version of the plugin; `None` if it was deleted meanwhile.
    pub(crate) fn load(&self) -> Result<Option<Box<dyn MergeDocument>>, Problem> {
        let rows = self.shard.state.store();
        let (working, _) = WorkingDocument::load(&rows, self.context, self.settings, &self.key, None)?;
        Ok(working.into_merge())
    }

    /// The document's present view; `None` if it was deleted.
    pub(crate) fn view(&self) -> Result<Option<skerry_model::document::View>, Problem> {
        let rows = self.shard.state.store();
        let newest = read::newest(&rows, self.settings.id, &self.key).map_err(|error| storage_problem(&error))?;
        Ok(newest.and_then(|(_, seen)| seen.view))
    }
}

/// Calls `visit` for the live documents of one shard in collections that use a plugin, until it returns `false`. Reads
/// at most `max` documents of each collection. Returns whether all documents were visited.
pub(crate) fn visit(
    service: &PluginService,
    shard: &Arc<Shard>,
    name: &PluginName,
    max: usize,
    mut visit: impl FnMut(&SampledDocument<'_>) -> Result<bool, Problem>,
) -> Result<bool, Problem> {
    let context = service.documents.context(shard);
    let catalog: Arc<Catalog> = Arc::clone(&context.catalog);
    let followers = catalog.collections().filter(|(_, collection)| follows(&collection.policy, name));
    let mut complete = true;
    for (collection, settings) in followers {
        let mut range = head::range(settings.id, "");
        let mut seen = 0;
        'collection: loop {
            let rows = shard.state.store();
            let heads = read::documents(&rows, &range, read::Deleted::None, SCAN_STEP)
                .map_err(|error| storage_problem(&error))?;
            let more = heads.len() == SCAN_STEP;
            for read::StoredHead { collection: id, key, head, .. } in heads {
                range = range.behind(head::key(id, &key), Direction::Forward);
                seen += 1;
                if seen > max {
                    complete = false;
                    break 'collection;
                }
                let has_conflicts = head.conflicts > 0;
                let visited = SampledDocument { collection, key, has_conflicts, settings, context: &context, shard };
                if !visit(&visited)? {
                    return Ok(false);
                }
            }
            if !more {
                break;
            }
        }
    }
    Ok(complete)
}
