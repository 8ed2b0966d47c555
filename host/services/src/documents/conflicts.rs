//! Reports the open conflicts of a document, and lists the documents that have some, of all shards and collections.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_api::bodies::{ConflictPage, ConflictedDocument};
use skerry_channel::authority::Scope;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, ConflictReport, Consistency};

use super::DocumentService;
use super::changes::Filter;
use super::requests::{collection_at, not_found};
use crate::documents::limits::SCAN_STEP;
use crate::env::executor::compute;
use crate::evaluate::{may_read, may_read_conflicts, report_conflicts, storage_problem};
use crate::membership::limits::STEER_PAUSE;
use crate::node::steps::known;
use crate::node::{Node, Shard};
use crate::shard::conflicts::{ConflictSource, unindexed};
use crate::shard::keys::conflict::{self, IndexPosition};
use crate::shard::keys::head;
use crate::shard::read;
use crate::shard::record::Effect;

impl DocumentService {
    /// The conflicts of a document that the scope must cover. A deleted document is found while it has a question.
    pub(crate) async fn conflicts_within(
        &self,
        scope: &Scope,
        at: Address,
        consistency: Consistency,
    ) -> Result<ConflictReport, Problem> {
        let shard = Arc::clone(self.node.shard_of(&at.collection, &at.key));
        let as_of = self.be_as_fresh_as(&shard, &consistency, Some(&at)).await?;
        let (context, rows) = (self.context(&shard), shard.state.store());
        let (catalog, key) = (&context.catalog, at.key.clone());
        let collection = match as_of {
            Some(version) => collection_at(&rows, catalog, &at.collection, version)?,
            None => known(catalog, &at.collection)?.clone(),
        };
        let find = || {
            let Some((head, newest)) = read::newest(&rows, collection.id, &key)? else { return Ok(None) };
            let past = as_of.map(|version| read::version_at(&rows, collection.id, &key, version)).transpose()?;
            let place = (collection.id, &key);
            let is_readable = may_read_conflicts(scope, catalog, place, &rows)?;
            let seen = past.unwrap_or(Some(newest)).filter(|seen| match &seen.view {
                Some(view) => is_readable && may_read(scope, catalog, place, Some(view)),
                None => is_readable && seen.version.conflicts > 0 && seen.id == head.version,
            });
            Ok::<_, read::Error>(seen.map(|seen| (head, seen)))
        };
        let (head, seen) = find().map_err(|error| storage_problem(&error))?.ok_or_else(|| not_found(&at))?;
        let plugin = catalog.digest(&collection.policy).into_iter().collect();
        let job = move || report_conflicts(&rows, &context, (&collection, &key), (&head, &seen));
        let failed =
            || Problem::new(ProblemKind::Internal, "the conflicts could not be listed; the log has the details");
        self.evaluator.run(plugin, head.stored.bytes as usize, job).await.ok_or_else(failed)?
    }

    /// Reads a page of up to `limit` documents within a scope. The document that has waited longest comes first. `waiting` selects by
    /// whether they wait for a person.
    #[doc(hidden)]
    pub async fn conflicted_within(
        &self,
        scope: &Scope,
        (filter, waiting): (&Filter, Option<bool>),
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<ConflictPage, Problem> {
        let after = cursor.map(position).transpose()?;
        let mut oldest = BTreeMap::new();
        for shard in self.node.shards() {
            // One more document tells whether there is another page.
            oldest.extend(self.conflicted_in(shard, (filter, scope, waiting), after.as_ref(), limit + 1).await?);
        }
        let last = oldest.keys().take(limit).next_back().filter(|_| oldest.len() > limit);
        let cursor = last.map(|last| hex::encode(conflict::key(last)));
        Ok(ConflictPage { documents: oldest.into_values().take(limit).collect(), cursor })
    }

    /// Reads in steps, so that other reads can run in between.
    async fn conflicted_in(
        &self,
        shard: &Shard,
        (filter, scope, waiting): (&Filter, &Scope, Option<bool>),
        after: Option<&IndexPosition>,
        limit: usize,
    ) -> Result<BTreeMap<IndexPosition, ConflictedDocument>, Problem> {
        self.node.read_index(shard).await?;
        shard.await_all_writers().await?;
        let (catalog, rows) = (shard.state.catalog(), shard.state.store());
        let only = filter.collection.as_ref().map(|name| known(&catalog, name)).transpose()?;
        let is_wanted = |position: &IndexPosition| {
            only.is_none_or(|only| only.id == position.collection)
                && position.key.as_str().starts_with(&filter.prefix)
                && after.is_none_or(|after| position > after)
        };
        let source = ConflictSource::of(catalog.format, &rows).map_err(|error| storage_problem(&error))?;
        let range = match (source, only) {
            (ConflictSource::Heads, Some(only)) => head::range(only.id, &filter.prefix),
            _ => source.range(after),
        };
        let (mut oldest, mut rest) = (BTreeMap::new(), Some(range));
        while let Some(range) = rest {
            let rows = rows.clone();
            let scope = scope.clone();
            let present = Arc::clone(&catalog);
            let search = move || {
                let mut step = source.search_counts(&rows, range, SCAN_STEP)?;
                for (at, conflicts) in std::mem::take(&mut step.documents) {
                    let conflicts = ConflictCount(conflicts);
                    if waiting.is_none_or(|wanted| wanted == conflicts.waits())
                        && may_read_conflicts(&scope, &present, (at.collection, &at.key), &rows)?
                    {
                        step.documents.push((at, conflicts.open()));
                    }
                }
                Ok::<_, read::Error>(step)
            };
            let step = compute(self.node.readers(), search).await;
            let failed = || Problem::new(ProblemKind::Internal, "the index could not be read; the log has the details");
            let step = step.ok_or_else(failed)?.map_err(|error| storage_problem(&error))?;
            for (position, conflicts) in step.documents.into_iter().filter(|(position, _)| is_wanted(position)) {
                // The rows of a deleted collection stay as long as its history.
                let Some((name, _)) = catalog.collection_by_id(position.collection) else { continue };
                let (key, since) = (position.key.clone(), position.since.millis().cast_signed());
                oldest.insert(position, ConflictedDocument { collection: name.clone(), key, conflicts, since });
                if oldest.len() > limit {
                    oldest.pop_last();
                }
            }
            rest = step.rest.filter(|_| source == ConflictSource::Heads || oldest.len() < limit);
        }
        Ok(oldest)
    }
}

fn position(cursor: &str) -> Result<IndexPosition, Problem> {
    let position = hex::decode(cursor).ok().and_then(|key| conflict::decode_key(&key).ok());
    position.ok_or_else(|| Problem::new(ProblemKind::Malformed, "the cursor is invalid: use the last page's cursor"))
}

/// After an upgrade, adds the older documents to the index while this node leads the shard. Runs until the index is
/// complete.
pub async fn build_index(node: Node, shard: Arc<Shard>) {
    loop {
        match ConflictSource::of(shard.state.catalog().format, &shard.state.store()) {
            Ok(ConflictSource::Index) => return,
            Ok(ConflictSource::Heads) => {}
            Err(error) => tracing::warn!(shard = %shard.id, %error, "the index of conflicts cannot be built"),
        }
        while shard.raft.is_leader() && matches!(unindexed(&shard.state.store()), Ok(Some(_))) {
            if let Err(refused) = node.propose(&shard, Effect::IndexConflicts).await {
                tracing::debug!(shard = %shard.id, ?refused, "the index of conflicts is not complete; trying again");
                break;
            }
        }
        tokio::time::sleep(STEER_PAUSE).await;
    }
}
