//! Answers the questions of a linked cluster. Any node can, from its own rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_channel::limits::PULL_BYTES_MIN;
use skerry_channel::pull::Position;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CatalogVersion, ClusterId, PluginDigest, VersionId};
use tokio::time::{Instant, timeout_at};

use super::feed::{Budget, LinkBatch, LinkFeed};
use super::message::{Answer, Question, Reach, Urgency, Wish};
use super::{LinkService, count};
use crate::evaluate::storage_problem;
use crate::links::limits::{LINK_BATCH_BYTES_MAX, LINK_POLL};
use crate::messages::link::{Chunk, LinkedDocument, ShardReport};
use crate::node::Shard;
use crate::shard::catalog::links::MovingEdge;
use crate::shard::catalog::{Catalog, CatalogStep, EdgeCommand};
use crate::shard::keys::link::{LinkCursor, Round};
use crate::shard::keys::{edge_control, plugin};
use crate::shard::mistake::Mistake;
use crate::shard::read;
use crate::sync::read_ahead::ReadAhead;

impl LinkService {
    /// Answers a question of a cluster, with about `bytes` of documents.
    pub(super) async fn answer(
        &self,
        cluster: ClusterId,
        question: &Question,
        bytes: usize,
    ) -> Result<Answer, Problem> {
        question.check()?;
        let (round, shard) = (self.round(cluster)?, self.own_shard(question.shard)?);
        let is_of_this_round = |cursor: &LinkCursor| cursor.source == round && cursor.reader == question.reader;
        let cursor = question.cursor.as_ref().filter(|it| is_of_this_round(it) || Mistake::CursorsKept.is_made());
        if let Some(cursor) = cursor {
            self.reach_cursor(shard, cursor).await?;
        }
        let read = cursor.and_then(|cursor| match cursor.position {
            Position::Feed { after } => Some(after),
            Position::Start | Position::Copy { .. } => None,
        });
        let (heard_ms, timeline) = (self.node.clock().now_ms(), question.reader.timeline);
        let report = ShardReport { heard_ms, timeline, read, held: question.held.clone() };
        self.report(cluster, |known| drop(known.shards.insert(shard.id, report)));
        let bytes = bytes.clamp(PULL_BYTES_MIN, LINK_BATCH_BYTES_MAX);
        match &question.wish {
            Wish::Batch(urgency) => {
                let ahead = question.ahead.as_ref().filter(|ahead| is_of_this_round(ahead));
                if let Some(ahead) = ahead {
                    self.reach_cursor(shard, ahead).await?;
                }
                let answer = self.next_batch(shard, question, (round, ahead.or(cursor)), *urgency, bytes).await?;
                Ok(Answer { is_ahead: ahead.is_some(), ..answer })
            }
            Wish::Documents { wanted, .. } => {
                // Another node may have named these documents, which was ahead of this one.
                self.be_complete(shard).await?;
                let wanted = wanted.clone();
                let (catalog, (documents, covered)) =
                    self.read(shard, question, bytes, move |feed| feed.wanted(&wanted)).await?;
                count(&self.counts.asked, documents.len());
                Ok(answer(question, question.catalog, &catalog, documents, Reach::Documents(covered)))
            }
            Wish::Chunk(digest, number) => {
                let reach = Reach::Chunk(self.chunk(*digest, *number).map_err(|error| storage_problem(&error))?);
                Ok(Answer {
                    version: self.catalog().version,
                    catalog: None,
                    births: BTreeMap::new(),
                    documents: Vec::new(),
                    reach,
                    is_ahead: false,
                })
            }
        }
    }

    /// Waits until this node has everything up to a cursor. Another node may have given it out.
    async fn reach_cursor(&self, shard: &Shard, cursor: &LinkCursor) -> Result<(), Problem> {
        let after = match cursor.position {
            Position::Feed { after } | Position::Copy { feed_after: after, .. } => after,
            Position::Start => VersionId::ZERO,
        };
        let is_behind = || {
            let progress = shard.state.progress();
            progress.index < after.ordinal.index || progress.scn < after.scn || progress.catalog < cursor.catalog
        };
        if is_behind() {
            self.node.read_index(shard).await?;
        }
        if !is_behind() {
            return Ok(());
        }
        let name = self.catalog().links.name_of(self.own_id());
        let detail = format!(
            "the cursor is ahead of shard {} of {name}: if that cluster runs on an older copy of its folders, stop it and \
             run `skerry recover` there",
            shard.id
        );
        Err(Problem::new(ProblemKind::CursorGone, detail))
    }

    /// Waits until this node's feed of a shard has every version that the cluster had committed before the call. The shard has
    /// the newest catalog then, so it takes no more writes that the catalog forbids.
    async fn be_complete(&self, shard: &Shard) -> Result<(), Problem> {
        let catalog = self.node.newest_catalog().await?;
        self.node.await_catalog(catalog.version).await?;
        if shard.id != self.node.catalog_shard().id {
            self.node.read_index(shard).await?;
        }
        shard.await_resolved(shard.state.progress().scn).await?;
        // Those intents were installed under the SCNs of their commits, which may lie behind later intents.
        shard.await_resolved(shard.state.progress().scn).await
    }

    /// Closes the chains of edges that move to the reader. Returns `false` if this cluster was restored, and may still get changes
    /// of these edges back.
    async fn close_chains(&self, edges: &BTreeSet<MovingEdge>) -> Result<bool, Problem> {
        if !edges.is_empty() && self.catalog().links.check_restored(self.node.timeline()).is_err() {
            return Ok(false);
        }
        for MovingEdge { name, chains } in edges {
            let control = edge_control::read(&self.node.catalog_shard().state.store(), name);
            if !control.map_err(|error| storage_problem(&error))?.has_closed(*chains) {
                let command = EdgeCommand::Close(*chains);
                self.node.change_catalog(CatalogStep::Edge { name: name.clone(), command }).await?;
            }
        }
        Ok(true)
    }

    /// Reads the batch after a cursor. If it has no news and the reader is patient, waits for some.
    async fn next_batch(
        &self,
        shard: &Arc<Shard>,
        question: &Question,
        (source, cursor): (Round, Option<&LinkCursor>),
        urgency: Urgency,
        bytes: usize,
    ) -> Result<Answer, Problem> {
        let knows_removals =
            |catalog: &Catalog| question.removed.iter().all(|cluster| catalog.links.other(*cluster).is_err());
        let awaits_removals = !knows_removals(&self.catalog());
        let lets_edges_go = self.close_chains(&question.arriving).await? && !awaits_removals;
        let urgency = if lets_edges_go { urgency } else { Urgency::Patient };
        if cursor.is_none() || matches!(urgency, Urgency::CatchUp(_)) {
            self.be_complete(shard).await?;
        }
        let (known, mut position) =
            (cursor.and(question.catalog), cursor.map_or(Position::Start, |it| it.position.clone()));
        let after = if let Position::Feed { after } = position { after } else { VersionId::ZERO };
        let deadline = Instant::now() + LINK_POLL;
        let mut progress = shard.state.watch();
        loop {
            progress.borrow_and_update();
            let from = position.clone();
            let (catalog, batch) = self.read(shard, question, bytes, move |feed| feed.batch(&from)).await?;
            let LinkBatch { documents, to, more, is_comparison } = batch;
            let has_news = is_comparison
                || !documents.is_empty()
                || sends_catalog(question, known, &catalog)
                || (awaits_removals && knows_removals(&catalog));
            if has_news || urgency != Urgency::Patient || Instant::now() >= deadline {
                let sent = documents.iter().filter(|document| document.changes.is_some()).count();
                count(&self.counts.sent, sent);
                count(&self.counts.named, documents.len() - sent);
                let to = LinkCursor { source, reader: question.reader, catalog: catalog.version, position: to };
                let after = if is_comparison { VersionId::ZERO } else { after };
                let reach = Reach::Batch { after, to, more: more || !lets_edges_go };
                return Ok(answer(question, known, &catalog, documents, reach));
            }
            // The entries up to here came from the reader itself, or belong to local collections.
            position = to;
            if !more {
                // Only a node in contact with its cluster may answer that nothing has changed.
                self.node.be_in_touch().await?;
                let waited = self.node.ending().run_until_cancelled(timeout_at(deadline, progress.changed())).await;
                if waited.is_none() {
                    return Err(Problem::unavailable(Outcome::NotProposed, "this node is stopping: ask another one"));
                }
            }
        }
    }

    /// Reads from a shard outside of the tokio workers. Also returns the catalog under which it has read.
    async fn read<T: Send + 'static>(
        &self,
        shard: &Shard,
        question: &Question,
        bytes: usize,
        read: impl FnOnce(LinkFeed<'_>) -> Result<T, read::Error> + Send + 'static,
    ) -> Result<(Arc<Catalog>, T), Problem> {
        // In this order, the catalog knows every collection in the feed, and the rows have every entry.
        let (progress, catalog, rows) = (shard.state.progress(), shard.state.catalog(), shard.state.store());
        let (own_name, reader, budget) =
            (catalog.links.name_of(self.own_id()), question.reader.timeline, Budget::new(bytes));
        self.read_aside(move || {
            let rows = ReadAhead::new(&rows);
            let found = read(LinkFeed { rows: &rows, catalog: &catalog, progress, own_name, reader, budget })?;
            Ok((catalog, found))
        })
        .await
    }

    fn chunk(&self, digest: PluginDigest, number: u32) -> Result<Option<Chunk>, read::Error> {
        let rows = self.node.catalog_shard().state.store();
        let count =
            rows.get(&plugin::key(digest))?.map(|row| plugin::decode(&row)).transpose()?.map(|whole| whole.chunks);
        let bytes = rows.get(&plugin::chunk_key(digest, number))?;
        Ok(count.zip(bytes).map(|(count, bytes)| Chunk { number, count, bytes }))
    }
}

/// Whether an answer must contain the catalog. The reader has followed the version `known`.
fn sends_catalog(question: &Question, known: Option<CatalogVersion>, catalog: &Catalog) -> bool {
    question.shard.get() == 0 && known < Some(catalog.version)
}

fn answer(
    question: &Question,
    known: Option<CatalogVersion>,
    catalog: &Catalog,
    documents: Vec<LinkedDocument>,
    reach: Reach,
) -> Answer {
    let names = documents.iter().map(|document| &document.collection).chain(question.held.keys());
    let births = names.filter_map(|name| Some((name, catalog.collection(name)?.shared()?.birth)));
    let births: BTreeMap<_, _> = births.collect();
    let births = births.into_iter().map(|(name, birth)| (name.clone(), birth)).collect();
    let shared = sends_catalog(question, known, catalog).then(|| catalog.for_clusters());
    Answer { version: catalog.version, catalog: shared, births, documents, reach, is_ahead: false }
}
