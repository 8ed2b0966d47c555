//! Merges the documents of a linked cluster on the leaders of their shards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, TryStreamExt, stream};
use skerry_model::memory::Share;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{ClusterId, ShardId, Timeline};
use tokio::time::{Instant, sleep};

use super::feed::StoredDocument;
use super::{LinkService, count};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::documents::latches::Latching;
use crate::documents::write_path::{Footprint, Loader};
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::evaluate::{WorkingDocument, evaluate_linked};
use crate::links::limits::{
    LINK_MERGES_AT_ONCE, LINK_PART_DOCUMENTS_MAX, PART_MEMORY_BYTES_MAX, RELAY_PATIENCE, RELAY_POLL_FIRST,
};
use crate::messages::link::{LinkReply, LinkRequest, LinkedDocument, MergeOutcome, ViewHash};
use crate::node::Shard;
use crate::node::limits::{EVALUATIONS_MAX, PROPOSAL_TIMEOUT};
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::DocumentId;
use crate::shard::catalog::shared::Birth;
use crate::shard::read;
use crate::shard::record::{DocumentEffect, Effect};

/// A document, and the collection to which it belongs in its cluster.
type BornDocument = (Birth, LinkedDocument);

/// The result of evaluating the first documents of a part.
#[derive(Default)]
struct PartMerge {
    outcomes: Vec<MergeOutcome>,
    effects: Vec<DocumentEffect>,
    working: Vec<WorkingDocument>,
}

impl LinkService {
    /// Merges documents that came from a cluster on a timeline. If one lacks changes of a third cluster that is in
    /// contact, waits for a while, because these changes are on their way here.
    pub(super) async fn merge_patiently(
        &self,
        from: (ClusterId, Timeline),
        documents: &[BornDocument],
    ) -> Result<Vec<MergeOutcome>, Problem> {
        let mut outcomes = self.merge(from, documents.to_vec()).await?;
        let (deadline, mut pause) = (Instant::now() + RELAY_PATIENCE, RELAY_POLL_FIRST);
        loop {
            let is_on_its_way = |at: &usize| {
                let lacks = matches!(outcomes[*at], MergeOutcome::Incomplete | MergeOutcome::Unfounded(_));
                lacks && documents[*at].1.via.is_some_and(|via| self.hears_of(via))
            };
            let awaited: Vec<_> = (0..documents.len()).filter(is_on_its_way).collect();
            if awaited.is_empty() || Instant::now() >= deadline {
                return Ok(outcomes);
            }
            sleep(pause.min(deadline - Instant::now())).await;
            pause *= 2;
            let again = self.merge(from, awaited.iter().map(|at| documents[*at].clone()).collect()).await?;
            awaited.into_iter().zip(again).for_each(|(at, outcome)| outcomes[at] = outcome);
        }
    }

    async fn merge(
        &self,
        from: (ClusterId, Timeline),
        documents: Vec<BornDocument>,
    ) -> Result<Vec<MergeOutcome>, Problem> {
        let (documents, mut outcomes) = match documents.iter().any(|(_, document)| document.changes.is_none()) {
            true => self.compare_here(documents).await?,
            false => (documents.clone(), vec![None; documents.len()]),
        };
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
        for ((_, document), _) in
            documents.iter().zip(&outcomes).filter(|(_, outcome)| **outcome == MergeOutcome::OtherView)
        {
            count(&self.counts.other_views, 1);
            self.plugins.report_other_view(&document.address()).await;
        }
        Ok(outcomes)
    }

    /// Finds the outcomes that need no merge: those of named documents that this node has at the same version, or not at all.
    async fn compare_here(
        &self,
        documents: Vec<BornDocument>,
    ) -> Result<(Vec<BornDocument>, Vec<Option<MergeOutcome>>), Problem> {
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
                    Some(own) if ViewHash::differ(own.view, theirs.view) => Some(MergeOutcome::OtherView),
                    Some(_) => Some(MergeOutcome::Complete),
                })
            };
            let outcomes = documents.iter().map(compare).collect::<Result<_, read::Error>>()?;
            Ok((documents, outcomes))
        })
        .await
    }

    /// Has the leader of their shard merge some documents.
    async fn merge_part(
        &self,
        (cluster, from): (ClusterId, Timeline),
        part: Vec<BornDocument>,
    ) -> Result<Vec<MergeOutcome>, Problem> {
        let mut outcomes = Vec::with_capacity(part.len());
        while let rest @ [(_, first), ..] = &part[outcomes.len()..] {
            let shard = self.node.shard_of(&first.collection, &first.key);
            match self
                .ask_leader(shard, LinkRequest::Merge { from, cluster: Some(cluster), documents: rest.to_vec() })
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
            LinkReply::Merged(_) | LinkReply::Noted => Err(unexpected()),
        }
    }

    async fn ask_leader(&self, shard: &Arc<Shard>, request: LinkRequest) -> Result<LinkReply, Problem> {
        const PATIENCE: Duration = PROPOSAL_TIMEOUT.saturating_mul(3);
        let here = || self.answer_here(shard, request.clone());
        let answer = |response| if let Response::Link(reply) = response { Some(*reply) } else { None };
        self.node.at_leader(shard, (Lane::Bulk, PATIENCE), here, || Request::Link(request.clone()), answer).await
    }

    /// Answers a request of a node of this cluster.
    pub async fn answer_here(&self, shard: &Arc<Shard>, request: LinkRequest) -> Result<LinkReply, Refused> {
        let effect = match request {
            LinkRequest::Merge { from, cluster, documents } => {
                return self.merge_here(shard, (cluster, from), documents).await.map(LinkReply::Merged);
            }
            LinkRequest::Reports(node, reports) => {
                self.reports.replace(node, reports);
                return Ok(LinkReply::Noted);
            }
            LinkRequest::Pulled(effect) => Some(Effect::Pulled(effect)),
            LinkRequest::Chunk(digest, chunk) => self.chunk_effect(shard, digest, chunk).await?,
        };
        self.node.check_disk(shard)?;
        if let Some(effect) = effect
            && let Proposed::Installed(logged) = self.node.propose(shard, effect).await?
        {
            return Ok(LinkReply::Logged(logged.ordinal.index));
        }
        self.node.local_read_index(shard).await.map(LinkReply::Logged)
    }

    /// Merges as many of the documents as fit into one record, at least one.
    async fn merge_here(
        &self,
        shard: &Arc<Shard>,
        (cluster, from): (Option<ClusterId>, Timeline),
        documents: Vec<BornDocument>,
    ) -> Result<Vec<MergeOutcome>, Refused> {
        let documents = Arc::new(documents);
        for _ in 0..EVALUATIONS_MAX {
            self.node.ensure_leads(shard).await?;
            let catalog = shard.state.catalog();
            // The edges of a removed cluster may have brought the same changes to another one.
            if cluster.is_some_and(|cluster| catalog.links.other(cluster).is_err()) {
                return Err(
                    Problem::unavailable(Outcome::NotProposed, "this shard is not linked with that cluster").into()
                );
            }
            let id = |(birth, document): &BornDocument| {
                let known =
                    catalog.collection(&document.collection).filter(|_| catalog.has_birth(&document.collection, birth));
                Some((known?.id, document.key.clone()))
            };
            let Some(ids) = documents.iter().map(id).collect::<Option<Vec<DocumentId>>>() else { break };
            let footprint = Footprint::writing(ids.iter().cloned());
            let write = self.documents.begin_write(shard, &footprint, Latching::Plain).await?;
            let attempt = write.attempt().await?;
            if attempt.context.catalog.version != catalog.version {
                continue;
            }
            let received: usize = documents.iter().map(|(_, document)| document.approximate_bytes()).sum();
            let permit = attempt.permit(&ids, attempt.stored_bytes(&ids)? + received).await;
            let documents = Arc::clone(&documents);
            let merged =
                attempt.evaluate(permit, move |loader| evaluate_part(loader, from, &ids, &documents)).await??;
            if let Proposed::Installed(_) = attempt.propose(attempt.record(merged.effects), merged.working).await? {
                return Ok(merged.outcomes);
            }
        }
        Err(Problem::unavailable(Outcome::NotProposed, "the collections or documents are changing: try again").into())
    }
}

/// Evaluates documents until their versions fill a record, or their merge documents take too much memory.
fn evaluate_part(
    loader: &mut Loader,
    from: Timeline,
    ids: &[DocumentId],
    documents: &[BornDocument],
) -> Result<PartMerge, Problem> {
    let mut part = PartMerge::default();
    let (mut logged, mut memory) = (0, 0);
    for (id, (_, document)) in ids.iter().zip(documents) {
        let working = match loader.load(id) {
            Ok(loaded) => loaded,
            Err(problem) if problem.kind == ProblemKind::Internal => return Err(problem),
            Err(problem) => {
                part.outcomes.push(MergeOutcome::Held(problem.detail));
                continue;
            }
        };
        let context = &loader.context;
        let (_, collection) = context.catalog.collection_by_id(id.0).expect("the document was loaded from it");
        let evaluated = evaluate_linked(context, collection, working, (from, document));
        logged += evaluated.effect.as_ref().map_or(0, |effect| effect.approximate_bytes());
        part.outcomes.push(evaluated.outcome);
        part.effects.extend(evaluated.effect);
        // A cluster that copies many documents rarely gets one of them again soon.
        let kept = evaluated.working.filter(|working| working.head().is_some());
        memory += kept.as_ref().and_then(WorkingDocument::document).map_or(0, |merged| merged.memory_bytes());
        part.working.extend(kept);
        if logged >= GROUP_BYTES_MAX || memory >= PART_MEMORY_BYTES_MAX.min(Share::Links.bytes() / LINK_MERGES_AT_ONCE)
        {
            break;
        }
    }
    Ok(part)
}

fn unexpected() -> Problem {
    Problem::new(ProblemKind::Internal, "the leader has sent an unexpected answer")
}
