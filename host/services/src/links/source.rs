//! Answers the questions of a linked cluster. Any node can, from its own rows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::{select_all, try_join_all};
use skerry_channel::limits::PULL_BYTES_MIN;
use skerry_channel::pull::Position;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{CatalogVersion, ClusterId, PluginDigest, Scn, VersionId};
use skerry_store::OrderedStore;
use tokio::time::{Instant, timeout_at};

use super::feed::{Budget, Delivery, LinkBatch, LinkFeed};
use super::message::{Answer, Question, Reach, Then, Urgency, Want, Wish};
use super::{LinkService, count, reverts, verify};
use crate::evaluate::storage_problem;
use crate::links::limits::{LINK_BATCH_BYTES_MAX, LINK_POLL};
use crate::messages::link::{Chunk, ShardReport};
use crate::node::Shard;
use crate::shard::catalog::links::MovingEdge;
use crate::shard::catalog::{Catalog, CatalogStep, EdgeCommand};
use crate::shard::keys::link::{LinkCursor, MergedCursor, Round};
use crate::shard::keys::{edge_control, plugin};
use crate::shard::mistake::Mistake;
use crate::shard::read;
use crate::sync::cut::Cut;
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
        self.round(cluster)?;
        let shards = self.shards_for(question)?;
        for cursor in question.cursor.iter().chain(&question.ahead) {
            self.check_past(cluster, cursor).await?;
        }
        let round = self.round(cluster)?;
        // With one shard, the merged feed is that of the shard.
        let is_of_this_feed =
            |cursor: &LinkCursor| cursor.merged.is_some() == question.is_merged || self.node.shards().len() == 1;
        let is_of_this_round = |cursor: &&LinkCursor| {
            cursor.source == round && cursor.reader == question.reader && is_of_this_feed(cursor)
        };
        let cursor = question.cursor.as_ref().filter(|it| is_of_this_round(it) || Mistake::CursorsKept.is_made());
        let ahead = question.ahead.as_ref().filter(is_of_this_round);
        for cursor in cursor.into_iter().chain(ahead).filter(|cursor| cursor.merged.is_none()) {
            self.reach_cursor(&shards[0], cursor).await?;
        }
        let (heard_ms, timeline, read) =
            (self.node.clock().now_ms(), question.reader.timeline, cursor.and_then(LinkCursor::in_feed));
        let report = ShardReport { heard_ms, timeline, read, held: question.held.clone() };
        self.report(cluster, |known| known.shards.extend(shards.iter().map(|shard| (shard.id, report.clone()))));
        let bytes = bytes.clamp(PULL_BYTES_MIN, LINK_BATCH_BYTES_MAX);
        match &question.wish {
            Wish::Batch(urgency) => {
                let answer =
                    self.next_batch(shards, (cluster, question), (round, ahead.or(cursor)), *urgency, bytes).await?;
                Ok(Answer { is_ahead: ahead.is_some(), ..answer })
            }
            Wish::Documents { wanted, then } => {
                let to = if let Then::Advance { to, .. } = then { Some(to).filter(is_of_this_round) } else { cursor };
                self.wanted(shards, question, (cursor, to), wanted.clone(), bytes).await
            }
            Wish::Verify(range) => {
                let range = range.clone();
                let (catalog, (documents, reach)) =
                    self.read_cut(shards, move |cut, catalog| verify::compare(cut, catalog, &range, read)).await?;
                Ok(answer(question, question.catalog, &catalog, Delivery { documents, ..Delivery::default() }, reach))
            }
            Wish::Chunk(digest, number) => {
                let (catalog, chunk) =
                    (self.catalog(), self.chunk(*digest, *number).map_err(|error| storage_problem(&error))?);
                Ok(answer(question, Some(catalog.version), &catalog, Delivery::default(), Reach::Chunk(chunk)))
            }
        }
    }

    /// The shards whose feed a question is about.
    fn shards_for(&self, question: &Question) -> Result<&[Arc<Shard>], Problem> {
        match question.is_merged {
            false => self.own_shard(question.shard).map(std::slice::from_ref),
            true if self.catalog().links_transactions() => Ok(self.node.shards()),
            true => Err(Problem::unavailable(Outcome::NotProposed, "this cluster has not completed its upgrade yet")),
        }
    }

    /// Reads the documents that a reader needs to get from one cursor to another.
    async fn wanted(
        &self,
        shards: &[Arc<Shard>],
        question: &Question,
        (from, to): (Option<&LinkCursor>, Option<&LinkCursor>),
        wanted: Vec<Want>,
        bytes: usize,
    ) -> Result<Answer, Problem> {
        // Another node may have named these documents, which was ahead of this one.
        self.be_complete(shards).await?;
        let (position, keys) = (to.and_then(LinkCursor::in_feed), (keys_of(from), keys_of(to)));
        let announced = question.is_merged.then(|| announced_of(to));
        let read = move |mut feed: LinkFeed<'_>| {
            let (mut delivery, covered) = feed.wanted(&wanted, position)?;
            if let Some(after) = announced.filter(|_| delivery.is_piece) {
                (delivery.announced, _) = feed.announce(after)?;
            }
            Ok((Delivery { keys: feed.keys(keys, false)?.up_to(keys.1).0, ..delivery }, covered))
        };
        let (catalog, (delivery, covered)) = self.read(shards, question, bytes, read).await?;
        count(&self.counts.asked, delivery.documents.len());
        Ok(answer(question, question.catalog, &catalog, delivery, Reach::Documents(covered)))
    }

    /// Waits until this node has everything up to a cursor in the feed of one shard. Another node may have given it out.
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

    /// Waits until this node has every version of some shards that the cluster had committed before the call. The shards have
    /// the newest catalog then, so they take no more writes that the catalog forbids.
    pub(super) async fn be_complete(&self, shards: &[Arc<Shard>]) -> Result<(), Problem> {
        let catalog = self.node.newest_catalog().await?;
        self.node.await_catalog(catalog.version).await?;
        let all: Vec<_> = shards.iter().map(|shard| self.be_resolved(shard)).collect();
        try_join_all(all).await.map(drop)
    }

    async fn be_resolved(&self, shard: &Shard) -> Result<(), Problem> {
        if shard.id != self.node.catalog_shard().id {
            self.node.read_index(shard).await?;
        }
        shard.await_resolved(shard.state.progress().scn).await?;
        // Those intents were installed under the SCNs of their commits, which may lie behind later intents.
        shard.await_resolved(shard.state.progress().scn).await
    }

    /// Takes idle shards to the SCN of the newest version, so that the merged feed reaches it.
    async fn align(&self, shards: &[Arc<Shard>]) -> Result<(), Problem> {
        let newest = |cut: Cut<'_>, _: &Catalog| {
            let past_floor = Scn::from_bits(cut.floor()?.bits().saturating_add(1));
            cut.rows().try_fold(past_floor, |newest, rows| {
                Ok(read::newest_change(rows)?.map_or(newest, |it| newest.max(it.scn)))
            })
        };
        let (_, scn) = self.read_cut(shards, newest).await?;
        let all: Vec<_> = shards.iter().map(|shard| self.node.await_scn(shard, scn)).collect();
        try_join_all(all).await.map(drop)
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

    /// Whether a backlog arrives in pieces from another cluster than the `reader`.
    async fn gets_pieces(&self, reader: ClusterId) -> Result<bool, Problem> {
        let catalog = self.node.newest_catalog().await?;
        Ok(catalog.links.others().any(|(id, _, link)| id != reader && link.is_in_pieces() && !link.is_paused))
    }

    /// Reads the batch after a cursor. If it has no news and the reader is patient, waits for some.
    async fn next_batch(
        &self,
        shards: &[Arc<Shard>],
        (cluster, question): (ClusterId, &Question),
        (source, cursor): (Round, Option<&LinkCursor>),
        urgency: Urgency,
        bytes: usize,
    ) -> Result<Answer, Problem> {
        let knows_removals =
            |catalog: &Catalog| question.removed.iter().all(|cluster| catalog.links.other(*cluster).is_err());
        let awaits_removals = !knows_removals(&self.catalog());
        let is_torn = urgency == Urgency::Whole && self.gets_pieces(cluster).await?;
        let can_confirm = self.close_chains(&question.arriving).await? && !awaits_removals && !is_torn;
        let urgency = if can_confirm { urgency } else { Urgency::Patient };
        if cursor.is_none() || matches!(urgency, Urgency::CatchUp(_) | Urgency::Whole) {
            self.be_complete(shards).await?;
        }
        let (known, mut position) =
            (cursor.and(question.catalog), cursor.map_or(Position::Start, |it| it.position.clone()));
        let after = if let Position::Feed { after } = position { after } else { VersionId::ZERO };
        let deadline = Instant::now() + LINK_POLL;
        let mut watches: Vec<_> = shards.iter().map(|shard| shard.state.watch()).collect();
        let (mut keys, mut must_align) = (question.is_merged.then(|| keys_of(cursor)), shards.len() > 1);
        loop {
            if must_align {
                self.align(shards).await?;
            }
            watches.iter_mut().for_each(|watch| watch.mark_unchanged());
            let (from, announced) = (position.clone(), announced_of(cursor));
            let (catalog, (batch, merged)) =
                self.read(shards, question, bytes, move |feed| read_batch(feed, &from, keys, announced)).await?;
            let LinkBatch { delivery, to, more, is_comparison, .. } = batch;
            let Delivery { documents, .. } = &delivery;
            let has_news = is_comparison
                || !documents.is_empty()
                || !delivery.keys.is_empty()
                || !delivery.announced.is_empty()
                || delivery.is_piece
                || sends_catalog(question, known, &catalog)
                || (awaits_removals && knows_removals(&catalog));
            if has_news || urgency != Urgency::Patient || Instant::now() >= deadline {
                let sent = documents.iter().filter(|document| document.changes.is_some()).count();
                count(&self.counts.sent, sent);
                count(&self.counts.named, documents.len() - sent);
                let to = LinkCursor { source, reader: question.reader, catalog: catalog.version, position: to, merged };
                let to = cursor.filter(|cursor| is_same_place(cursor, &to)).cloned().unwrap_or(to);
                let after = if is_comparison { VersionId::ZERO } else { after };
                let reach = Reach::Batch { after, to, more: more || !can_confirm };
                return Ok(answer(question, known, &catalog, delivery, reach));
            }
            // The entries up to here came from the reader itself, or belong to local collections.
            (position, keys, must_align) = (to, batch.keys, batch.awaits_shards && shards.len() > 1);
            if !more && !must_align {
                // Only a node in contact with its cluster may answer that nothing has changed.
                self.node.be_in_touch().await?;
                let changed = select_all(watches.iter_mut().map(|watch| Box::pin(watch.changed())).collect::<Vec<_>>());
                let waited = self.node.ending().run_until_cancelled(timeout_at(deadline, changed)).await;
                if waited.is_none() {
                    return Err(Problem::unavailable(Outcome::NotProposed, "this node is stopping: ask another one"));
                }
            }
        }
    }

    /// Like [`Self::read_cut`], for an answer with about `bytes` of documents.
    async fn read<T: Send + 'static>(
        &self,
        shards: &[Arc<Shard>],
        question: &Question,
        bytes: usize,
        read: impl FnOnce(LinkFeed<'_>) -> Result<T, read::Error> + Send + 'static,
    ) -> Result<(Arc<Catalog>, T), Problem> {
        let (own_name, reader, budget) =
            (self.catalog().links.name_of(self.own_id()), question.reader.timeline, Budget::new(bytes));
        let compared = announced_of(question.ahead.as_ref().or(question.cursor.as_ref()));
        let (timeline, now_ms) = (self.node.timeline(), self.node.clock().now_ms());
        self.read_cut(shards, move |cut, catalog| {
            read(LinkFeed { cut, catalog, own_name, timeline, reader, now_ms, compared, budget })
        })
        .await
    }

    /// Reads from shards outside of the tokio workers. Also returns the catalog under which it has read.
    pub(super) async fn read_cut<T: Send + 'static>(
        &self,
        shards: &[Arc<Shard>],
        read: impl FnOnce(Cut<'_>, &Catalog) -> Result<T, read::Error> + Send + 'static,
    ) -> Result<(Arc<Catalog>, T), Problem> {
        // In this order, the catalog knows every collection in the feed, and the rows have every entry.
        let progress: Vec<_> = shards.iter().map(|shard| shard.state.progress()).collect();
        let catalog = shards.iter().map(|shard| shard.state.catalog()).max_by_key(|catalog| catalog.version);
        let (catalog, stores) =
            (catalog.expect("a feed has a shard"), Vec::from_iter(shards.iter().map(|it| it.state.store())));
        self.read_aside(move || {
            let rows: Vec<_> = stores.iter().map(|rows| ReadAhead::new(rows)).collect();
            let shards: Vec<_> = progress.into_iter().zip(rows.iter().map(|rows| rows as &dyn OrderedStore)).collect();
            let found = read(Cut(&shards), &catalog)?;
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

fn read_batch(
    mut feed: LinkFeed<'_>,
    from: &Position,
    keys: Option<Scn>,
    mut announced: Scn,
) -> Result<(LinkBatch, Option<MergedCursor>), read::Error> {
    let (mut batch, indexes) =
        (feed.batch(from, keys)?, Vec::from_iter(feed.cut.0.iter().map(|(progress, _)| progress.index)));
    if batch.delivery.is_piece && keys.is_some() {
        (batch.delivery.announced, announced) = feed.announce(announced)?;
        // The pieces wait until all keys are announced.
        if announced < feed.cut.end().scn {
            (batch.delivery.documents, batch.delivery.keys, batch.to, batch.keys) =
                (Vec::new(), Vec::new(), from.clone(), keys);
        }
    }
    let merged = batch.keys.map(|keys| {
        reverts::landmarks(feed.cut, &indexes).map(|landmarks| MergedCursor { keys, announced, indexes, landmarks })
    });
    Ok((batch, merged.transpose()?))
}

fn keys_of(cursor: Option<&LinkCursor>) -> Scn {
    cursor.and_then(|cursor| cursor.merged.as_ref()).map_or(Scn::ZERO, |merged| merged.keys)
}

fn announced_of(cursor: Option<&LinkCursor>) -> Scn {
    cursor.and_then(|cursor| cursor.merged.as_ref()).map_or(Scn::ZERO, |merged| merged.announced.max(merged.keys))
}

/// Whether two cursors differ only in the indexes of the logs. Storing a cursor raises these, so idle clusters would never rest.
fn is_same_place(one: &LinkCursor, other: &LinkCursor) -> bool {
    let place = |it: &LinkCursor| {
        (it.source, it.reader, it.catalog, it.merged.as_ref().map(|merged| (merged.keys, merged.announced)))
    };
    one.position == other.position && place(one) == place(other)
}

/// Whether an answer must contain the catalog. The reader has followed the version `known`.
fn sends_catalog(question: &Question, known: Option<CatalogVersion>, catalog: &Catalog) -> bool {
    question.shard.get() == 0 && known < Some(catalog.version)
}

fn answer(
    question: &Question,
    known: Option<CatalogVersion>,
    catalog: &Catalog,
    Delivery { mut documents, keys, announced, is_piece }: Delivery,
    reach: Reach,
) -> Answer {
    if !question.is_merged {
        documents.iter_mut().for_each(|document| document.facts = None);
    }
    let names = documents.iter().map(|document| &document.collection).chain(question.held.keys());
    let births = names.filter_map(|name| Some((name, catalog.collection(name)?.shared()?.birth)));
    let births: BTreeMap<_, _> = births.collect();
    let births = births.into_iter().map(|(name, birth)| (name.clone(), birth)).collect();
    let shared = sends_catalog(question, known, catalog).then(|| catalog.for_clusters());
    Answer {
        version: catalog.version,
        catalog: shared,
        births,
        documents,
        reach,
        is_ahead: false,
        is_piece: is_piece && question.is_merged,
        keys,
        announced,
    }
}
