//! Merges the documents of a linked cluster on the leaders of their shards.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use skerry_model::memory::Share;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{ClusterId, ShardId, Timeline};
use tokio::time::{Instant, sleep};

use super::message::LinkedKey;
use super::stored::StoredDocument;
use super::{LinkService, count};
use crate::documents::latches::Latching;
use crate::documents::write_path::{Footprint, Loader, WriteAttempt};
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::evaluate::{WorkingDocument, evaluate_linked_with_rows, renew_shared};
use crate::links::limits::{
    LINK_MERGES_AT_ONCE, LINK_PART_DOCUMENTS_MAX, PART_MEMORY_BYTES_MAX, RELAY_PATIENCE, RELAY_POLL_FIRST,
};
use crate::messages::link::{LinkReply, LinkRequest, LinkedDocument, MergeOutcome, ViewHash};
use crate::node::Shard;
use crate::node::limits::EVALUATIONS_MAX;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::Catalog;
use crate::shard::catalog::shared::Birth;
use crate::shard::read;
use crate::shard::record::{DocumentEffect, Documents, Effect, LinkNote};
use crate::shard::transaction::ShardChange;
use crate::sync::link_requests::{ask_leader, changing, unexpected};
use crate::sync::reissue;
use crate::transactions::attempts::Window;

/// A document, and the collection to which it belongs in its cluster.
pub(super) type BornDocument = (Birth, LinkedDocument);

/// Where the documents of an answer come from.
#[derive(Clone, Copy)]
pub(super) struct Arrival {
    pub(super) cluster: ClusterId,
    pub(super) from: Timeline,
    pub(super) is_piece: bool,
}

/// The result of evaluating the first documents of a part.
#[derive(Default)]
pub(super) struct PartMerge {
    pub(super) outcomes: Vec<MergeOutcome>,
    pub(super) effects: Vec<DocumentEffect>,
    pub(super) notes: Vec<LinkNote>,
    pub(super) working: Vec<WorkingDocument>,
}

impl LinkService {
    /// Merges documents, and takes out the `keys` that are stored with them. If one lacks changes of a third cluster that is in
    /// contact, waits for a while, because these changes are on their way here.
    pub(super) async fn merge_patiently(
        &self,
        from: Arrival,
        documents: &[BornDocument],
        keys: &mut Vec<LinkedKey>,
    ) -> Result<Vec<MergeOutcome>, Problem> {
        let mut outcomes = self.merge(from, documents, keys).await?;
        let (deadline, mut pause) = (Instant::now() + RELAY_PATIENCE, RELAY_POLL_FIRST);
        loop {
            let is_on_its_way = |at: &usize| {
                let lacks = matches!(outcomes[*at], MergeOutcome::Incomplete | MergeOutcome::Unfounded(_));
                lacks && documents[*at].1.via.is_some_and(|via| self.hears_of(via))
            };
            let group = |at: usize| documents[at].1.group();
            let groups: BTreeSet<_> = (0..documents.len()).filter(is_on_its_way).filter_map(group).collect();
            let is_awaited = |at: &usize| is_on_its_way(at) || group(*at).is_some_and(|group| groups.contains(&group));
            let awaited: Vec<_> = (0..documents.len()).filter(is_awaited).collect();
            if awaited.is_empty() || Instant::now() >= deadline {
                return Ok(outcomes);
            }
            sleep(pause.min(deadline - Instant::now())).await;
            pause *= 2;
            let retried: Vec<_> = awaited.iter().map(|at| documents[*at].clone()).collect();
            let again = self.merge(from, &retried, keys).await?;
            awaited.into_iter().zip(again).for_each(|(at, outcome)| outcomes[at] = outcome);
        }
    }

    async fn merge(
        &self,
        mut from: Arrival,
        documents: &[BornDocument],
        keys: &mut Vec<LinkedKey>,
    ) -> Result<Vec<MergeOutcome>, Problem> {
        let mut outcomes = match documents.iter().any(|(_, document)| document.changes.is_none()) {
            true => self.compare_here(documents.to_vec()).await?,
            false => vec![None; documents.len()],
        };
        self.merge_groups(&mut from, documents, &mut outcomes, keys).await?;
        // A part has only one plugin, because its documents stay latched while that runs.
        let catalog = self.node.catalog_shard().state.catalog();
        let mut by_shard: BTreeMap<(ShardId, _), Vec<usize>> = BTreeMap::new();
        for (at, (_, document)) in documents.iter().enumerate().filter(|(at, _)| outcomes[*at].is_none()) {
            let plugin = catalog.collection(&document.collection).and_then(|known| catalog.digest(&known.policy));
            by_shard.entry((self.node.shard_of(&document.collection, &document.key).id, plugin)).or_default().push(at);
        }
        let parts = by_shard.values().flat_map(|positions| positions.chunks(LINK_PART_DOCUMENTS_MAX));
        let merge = |positions: &[usize]| {
            let (positions, part) = (positions.to_vec(), positions.iter().map(|at| documents[*at].clone()).collect());
            async move { Ok::<_, Problem>(positions.into_iter().zip(self.merge_part(from, part).await?)) }
        };
        let merges: Vec<_> = parts.map(merge).collect();
        let merged: Vec<_> = stream::iter(merges).buffer_unordered(LINK_MERGES_AT_ONCE).try_collect().await?;
        merged.into_iter().flatten().for_each(|(at, outcome)| outcomes[at] = Some(outcome));
        let outcomes: Vec<_> = outcomes.into_iter().map(|outcome| outcome.expect("each part was merged")).collect();
        for ((_, document), outcome) in documents.iter().zip(&outcomes) {
            tracing::trace!(
                cluster = %from.cluster,
                at = %document.address(),
                group = document.group(),
                via = ?document.via,
                from.is_piece,
                ?outcome,
                "a document has arrived over a link"
            );
            if *outcome == MergeOutcome::OtherView {
                count(&self.counts.other_views, 1);
                self.plugins.report_other_view(&document.address()).await;
            }
        }
        Ok(outcomes)
    }

    /// Finds the outcomes that need no merge: those of named documents that this node has at the same version, or not at all.
    async fn compare_here(&self, documents: Vec<BornDocument>) -> Result<Vec<Option<MergeOutcome>>, Problem> {
        let node = self.node.clone();
        self.read_aside(move || {
            let compare = |(birth, theirs): &BornDocument| {
                let shard = node.shard_of(&theirs.collection, &theirs.key);
                let (catalog, rows) = (shard.state.catalog(), shard.state.store());
                let is_named = theirs.changes.is_none() && catalog.has_birth(&theirs.collection, birth);
                let Some(collection) = catalog.collection(&theirs.collection).filter(|_| is_named) else {
                    return Ok(None);
                };
                let stored =
                    StoredDocument::read(&rows, &catalog, (&theirs.collection, collection), theirs.key.clone())?;
                Ok(match stored.map(|stored| stored.named()).transpose()? {
                    None => Some(MergeOutcome::Incomplete),
                    Some(own) if (own.epoch, &own.version) != (theirs.epoch, &theirs.version) => None,
                    Some(own) if own.claims().zip(theirs.claims()).is_some_and(|(own, it)| !own.includes(it)) => None,
                    Some(own) if ViewHash::differ(own.view, theirs.view) => Some(MergeOutcome::OtherView),
                    Some(_) => Some(MergeOutcome::Complete),
                })
            };
            documents.iter().map(compare).collect::<Result<_, read::Error>>()
        })
        .await
    }

    /// Has the leader of their shard merge some documents.
    async fn merge_part(
        &self,
        Arrival { cluster, from, is_piece }: Arrival,
        part: Vec<BornDocument>,
    ) -> Result<Vec<MergeOutcome>, Problem> {
        let mut outcomes = Vec::with_capacity(part.len());
        while let rest @ [(_, first), ..] = &part[outcomes.len()..] {
            let shard = self.node.shard_of(&first.collection, &first.key);
            match self
                .ask_leader(
                    shard,
                    LinkRequest::Merge { from, cluster: Some(cluster), documents: rest.to_vec(), is_piece },
                )
                .await?
            {
                LinkReply::Merged(merged) if (1..=rest.len()).contains(&merged.len()) => outcomes.extend(merged),
                _ => return Err(unexpected()),
            }
        }
        Ok(outcomes)
    }

    /// Has the leader of a shard log an effect, and waits until this node has applied it.
    pub(super) async fn log_at_leader(&self, shard: &Arc<Shard>, request: LinkRequest) -> Result<(), Problem> {
        match self.ask_leader(shard, request).await? {
            LinkReply::Logged(index) => self.node.await_applied(shard, index).await,
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn ask_leader(&self, shard: &Arc<Shard>, request: LinkRequest) -> Result<LinkReply, Problem> {
        ask_leader(&self.node, shard, &request, || self.answer_here(shard, request.clone())).await
    }

    /// Answers a request of a node of this cluster.
    pub fn answer_here<'a>(
        &'a self,
        shard: &'a Arc<Shard>,
        request: LinkRequest,
    ) -> BoxFuture<'a, Result<LinkReply, Refused>> {
        Box::pin(self.answer_node(shard, request))
    }

    async fn answer_node(&self, shard: &Arc<Shard>, request: LinkRequest) -> Result<LinkReply, Refused> {
        let effect = match request {
            LinkRequest::Merge { from, cluster, documents, is_piece } => {
                return self.merge_here(shard, (cluster, from), documents, is_piece).await.map(LinkReply::Merged);
            }
            LinkRequest::MergePart { part, role, after, time } => {
                return self.merge_part_here(shard, &part, &role, Window { after, time }).await;
            }
            LinkRequest::Reissue(at, asked) => return reissue::answer_here(&self.documents, shard, &at, asked).await,
            LinkRequest::Renew(at, epoch) => {
                self.renew_here(shard, &at, renew_shared, move |head| head.epoch == epoch).await.map(|()| None)?
            }
            LinkRequest::Note(notes) => return self.note_here(shard, notes).await,
            LinkRequest::Reports(node, reports) => {
                self.reports.replace(node, reports);
                return Ok(LinkReply::Noted);
            }
            LinkRequest::Pulled(effect) => Some(Effect::Pulled(effect)),
            LinkRequest::Chunk(digest, chunk) => self.chunk_effect(shard, digest, chunk).await?,
        };
        if let Some(effect) = effect
            && let Proposed::Installed(logged) = self.node.propose(shard, effect).await?
        {
            return Ok(LinkReply::Logged(logged.ordinal.index));
        }
        self.node.local_read_index(shard).await.map(LinkReply::Logged)
    }

    async fn note_here(&self, shard: &Shard, notes: Vec<LinkNote>) -> Result<LinkReply, Refused> {
        self.node.check_disk(shard)?;
        for _ in 0..EVALUATIONS_MAX {
            self.node.ensure_leads(shard).await?;
            let change = Documents {
                catalog: shard.state.catalog().version,
                documents: Vec::new(),
                push: None,
                notes: notes.clone(),
            };
            if let Proposed::Installed(logged) = self.node.propose_change(shard, ShardChange::Documents(change)).await?
            {
                return Ok(LinkReply::Logged(logged.ordinal.index));
            }
        }
        Err(changing().into())
    }

    /// Merges as many of the documents as fit into one record, at least one.
    async fn merge_here(
        &self,
        shard: &Arc<Shard>,
        (cluster, from): (Option<ClusterId>, Timeline),
        documents: Vec<BornDocument>,
        is_piece: bool,
    ) -> Result<Vec<MergeOutcome>, Refused> {
        for _ in 0..EVALUATIONS_MAX {
            self.node.ensure_leads(shard).await?;
            let catalog = shard.state.catalog();
            let ids = ids_in(&catalog, cluster, &documents)?;
            let footprint = Footprint::writing(ids.iter().cloned());
            let write = self.documents.begin_write(shard, &footprint, Latching::Plain).await?;
            let attempt = write.attempt().await?;
            if attempt.context.catalog.version != catalog.version {
                continue;
            }
            let PartMerge { outcomes, effects, mut notes, working } =
                evaluate(&attempt, from, (ids, &documents), GROUP_BYTES_MAX).await?;
            notes.extend((is_piece && !effects.is_empty()).then_some(LinkNote::Piece));
            if let Proposed::Installed(_) =
                attempt.propose(Documents { notes, ..attempt.record(effects) }, working).await?
            {
                return Ok(outcomes);
            }
        }
        Err(changing().into())
    }
}

/// The ids that the documents of a cluster have in a shard with this catalog.
pub(super) fn ids_in(
    catalog: &Catalog,
    cluster: Option<ClusterId>,
    documents: &[BornDocument],
) -> Result<Vec<DocumentId>, Problem> {
    // The edges of a removed cluster may have brought the same changes to another one.
    if cluster.is_some_and(|cluster| catalog.links.other(cluster).is_err()) {
        return Err(Problem::unavailable(Outcome::NotProposed, "this shard is not linked with that cluster"));
    }
    let id = |(birth, document): &BornDocument| {
        let is_ready = catalog.has_birth(&document.collection, birth)
            && (document.facts.is_none() || catalog.links_transactions());
        Some((catalog.collection(&document.collection).filter(|_| is_ready)?.id, document.key.clone()))
    };
    documents.iter().map(id).collect::<Option<_>>().ok_or_else(changing)
}

/// Evaluates documents until their versions take `bytes` in a record.
pub(super) async fn evaluate(
    attempt: &WriteAttempt<'_>,
    from: Timeline,
    (ids, documents): (Vec<DocumentId>, &[BornDocument]),
    bytes: usize,
) -> Result<PartMerge, Problem> {
    let received: usize = documents.iter().map(|(_, document)| document.approximate_bytes()).sum();
    let (sizes, documents) = (attempt.stored_sizes(&ids).await?, documents.to_vec());
    let permit = attempt.permit(&ids, sizes.values().max().unwrap_or(&0) + received).await?;
    attempt.evaluate(permit, move |loader| evaluate_part(loader, from, &ids, &documents, &sizes, bytes)).await?
}

fn evaluate_part(
    loader: &mut Loader,
    from: Timeline,
    ids: &[DocumentId],
    documents: &[BornDocument],
    stored_sizes: &BTreeMap<DocumentId, usize>,
    bytes: usize,
) -> Result<PartMerge, Problem> {
    let mut part = PartMerge::default();
    let (mut logged, mut memory) = (0, 0);
    for (id, (_, document)) in ids.iter().zip(documents) {
        let loaded = if stored_sizes.contains_key(id) { loader.load(id) } else { loader.load_new(id) };
        let working = match loaded {
            Ok(loaded) => loaded,
            Err(problem) if problem.kind == ProblemKind::Internal => return Err(problem),
            Err(problem) => {
                part.outcomes.push(MergeOutcome::Held(problem.detail));
                continue;
            }
        };
        let context = &loader.context;
        let (_, collection) = context.catalog.collection_by_id(id.0).expect("the document was loaded from it");
        let evaluated = evaluate_linked_with_rows(context, collection, working, (from, document), &loader.rows);
        logged += evaluated.notes.iter().map(LinkNote::approximate_bytes).sum::<usize>();
        part.notes.extend(evaluated.notes);
        logged += evaluated.effect.as_ref().map_or(0, |effect| effect.approximate_bytes());
        part.outcomes.push(evaluated.outcome);
        part.effects.extend(evaluated.effect);
        // A cluster that copies many documents rarely gets one of them again soon.
        let has_room = memory < PART_MEMORY_BYTES_MAX.min(Share::Links.bytes() / LINK_MERGES_AT_ONCE);
        let kept = evaluated.working.filter(|working| working.head().is_some() && has_room);
        memory += kept.as_ref().and_then(WorkingDocument::document).map_or(0, |merged| merged.memory_bytes());
        part.working.extend(kept);
        if logged >= bytes {
            break;
        }
    }
    Ok(part)
}
