//! Takes the newer entries of a linked cluster's catalog. A plugin is stored and staged first, as for a deployment here.

use skerry_channel::limits::REFUSAL_CHARS_MAX;
use skerry_model::limits::PLUGIN_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Conditions;
use skerry_model::{CollectionName, PluginDigest};
use skerry_store::{Direction, Limit};

use super::{LinkService, malformed};
use crate::evaluate::storage_problem;
use crate::links::limits::CLASHES_MAX;
use crate::messages::link::{Chunk, LinkRequest};
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::shard::catalog::change::{CatalogChange, SettingStep};
use crate::shard::catalog::links::{Error, LinkStep};
use crate::shard::catalog::shared::{End, SharedCatalog};
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::format::Format;
use crate::shard::keys::{head, plugin};
use crate::shard::limits::PLUGIN_CHUNK_BYTES;
use crate::shard::read;
use crate::shard::record::Effect;

pub(super) enum Followed {
    /// This cluster must first get this part of a component, and those after it.
    Needs(PluginDigest, u32),
    /// It has taken all entries, except those that `clashes` names with the reason.
    Done { clashes: Vec<String> },
}

impl LinkService {
    pub(super) async fn follow(&self, mut theirs: SharedCatalog) -> Result<Followed, Problem> {
        let originals = theirs.take_originals();
        let mut clashes = Vec::new();
        let steps = self.node.newest_catalog().await?.steps_to_follow(theirs);
        for step in &steps {
            let checked = self.catalog().check_link_step(step);
            let taken = match checked {
                Ok(false) => continue,
                Ok(true) if let Some((digest, chunk)) = self.missing_chunk(step)? => {
                    return Ok(Followed::Needs(digest, chunk));
                }
                Ok(true) => self.take_step(step, &steps).await?,
                Err(error) => Err(error.to_string()),
            };
            if let (Err(reason), true) = (taken, clashes.len() < CLASHES_MAX) {
                clashes.push(reason.chars().take(REFUSAL_CHARS_MAX).collect());
            }
        }
        for original in originals {
            if let Some(change) = self.catalog().inheritance(original) {
                self.node.take_step(change, &Conditions::default()).await?;
            }
        }
        Ok(Followed::Done { clashes })
    }

    /// Logs a step. The inner error is a clash: the other entries and the documents must not wait until it ends.
    async fn take_step(&self, step: &LinkStep, all: &[LinkStep]) -> Result<Result<(), String>, Problem> {
        let catalog = self.catalog();
        let staged = match step {
            LinkStep::Plugin { plugin, .. } => Some(plugin.active),
            LinkStep::Collection { name, settings }
                if self.would_mix_strict(&catalog, name, &settings.shared.birth)? =>
            {
                return Ok(Err(Error::TwoStrict(name.clone()).to_string()));
            }
            LinkStep::Collection { settings, .. } => settings.pinned.as_ref().map(|version| version.digest),
            _ => None,
        };
        if let Some(digest) = staged
            && let Err(problem) = self.plugins.stage_on_quorum(digest).await
        {
            return Ok(Err(problem.detail));
        }
        let change = with_settings(&catalog, step, all).unwrap_or_else(|| CatalogStep::Links(step.clone()).into());
        match self.node.take_step(change, &Conditions::default()).await {
            Err(problem) if is_passing(&problem) => Err(problem),
            taken => Ok(taken.map_err(|problem| problem.detail)),
        }
    }

    /// Whether a strict collection with documents would become part of another one, without an operator's decision. Of two
    /// documents with the same key, one would be lost.
    fn would_mix_strict(
        &self,
        catalog: &Catalog,
        name: &CollectionName,
        birth: &crate::shard::catalog::shared::Birth,
    ) -> Result<bool, Problem> {
        let own = catalog.collection(name).and_then(|known| known.shared());
        let is_other =
            own.is_some_and(|own| own.birth != *birth && catalog.links.ended.get(&own.birth) != Some(&End::Replaced));
        Ok(is_other && self.is_filled_strict(catalog, name)?)
    }

    /// Whether a collection is strict and has documents, also deleted ones.
    pub(super) fn is_filled_strict(&self, catalog: &Catalog, name: &CollectionName) -> Result<bool, Problem> {
        let Some(strict) = catalog.collection(name).filter(|known| !known.policy.merges()) else { return Ok(false) };
        for shard in self.node.shards() {
            let first = read::heads(&shard.state.store(), &head::range(strict.id, ""), 1);
            if !first.map_err(|error| storage_problem(&error))?.is_empty() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The first part of a component that a step needs and that this cluster lacks.
    fn missing_chunk(&self, step: &LinkStep) -> Result<Option<(PluginDigest, u32)>, Problem> {
        let rows = self.node.catalog_shard().state.store();
        let find = || {
            for digest in step.components() {
                if !read::has_plugin(&rows, digest)? {
                    let mut number = 0;
                    while rows.get(&plugin::chunk_key(digest, number))?.is_some() {
                        number += 1;
                    }
                    return Ok(Some((digest, number)));
                }
            }
            Ok(None)
        };
        find().map_err(|error: read::Error| storage_problem(&error))
    }

    /// Stores a part of a component. Returns the number of the next one, or `None` after the last.
    pub(super) async fn store_chunk(&self, digest: PluginDigest, chunk: Option<Chunk>) -> Result<Option<u32>, Problem> {
        let missing = || malformed(format!("the other cluster no longer has the plugin version {digest}"));
        let chunk = chunk.ok_or_else(missing)?;
        let next = chunk.number.checked_add(1).filter(|next| *next < chunk.count);
        self.log_at_leader(self.node.catalog_shard(), LinkRequest::Chunk(digest, chunk)).await?;
        Ok(next)
    }

    /// Checks a part of a component on the leader of shard 0. `None` if the component is complete already. The last part makes
    /// it usable, so it is logged only if all parts together have the digest.
    pub(super) async fn chunk_effect(
        &self,
        shard: &Shard,
        digest: PluginDigest,
        chunk: Chunk,
    ) -> Result<Option<Effect>, Refused> {
        self.node.ensure_leads(shard).await?;
        let (Chunk { number, count, bytes }, rows) = (chunk, shard.state.store());
        if read::has_plugin(&rows, digest).map_err(|error| storage_problem(&error))? {
            return Ok(None);
        }
        let is_last = number.checked_add(1) == Some(count);
        let mut is_valid = number < count
            && count as usize <= PLUGIN_BYTES_MAX.div_ceil(PLUGIN_CHUNK_BYTES)
            && (bytes.len() == PLUGIN_CHUNK_BYTES || (is_last && bytes.len() < PLUGIN_CHUNK_BYTES));
        if is_valid && is_last {
            let earlier = rows.scan(&plugin::chunks(digest), Limit::rows(number as usize), Direction::Forward);
            let earlier = earlier.map_err(|error| storage_problem(&error.into()))?;
            let whole: Vec<&[u8]> = earlier.iter().map(|(_, chunk)| &**chunk).chain([&*bytes]).collect();
            is_valid = PluginDigest::of(&whole.concat()) == digest;
        }
        if !is_valid {
            let detail =
                format!("the plugin version {digest} has arrived damaged: deploy it, or another version, again");
            return Err(malformed(detail).into());
        }
        Ok(Some(Effect::PluginChunk { digest, chunk: number, chunks: count, bytes }))
    }
}

/// Whether the same request may succeed in a moment.
const fn is_passing(problem: &Problem) -> bool {
    matches!(
        problem.kind,
        ProblemKind::Unavailable | ProblemKind::Overloaded | ProblemKind::DiskFull | ProblemKind::Internal
    )
}

/// One change that creates a collection with its schema, indexes and rule. `None` if the step creates no collection, or if one of
/// these clashes: the documents must not wait for that.
fn with_settings(catalog: &Catalog, step: &LinkStep, all: &[LinkStep]) -> Option<CatalogChange> {
    let LinkStep::Collection { name, .. } = step else { return None };
    if catalog.format < Format::CUSTODY || catalog.collection(name).is_some() {
        return None;
    }
    let is_setting =
        |other: &&LinkStep| matches!(other, LinkStep::Schema { name: of, .. } | LinkStep::Indexes(of, _) if of == name);
    let steps = std::iter::once(step).chain(all.iter().filter(is_setting));
    let parts = steps.map(|step| CatalogStep::Links(step.clone()).into()).collect();
    catalog.necessary(SettingStep::Together { name: name.clone(), parts }.into()).ok()?
}
