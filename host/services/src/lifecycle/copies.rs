//! Finds and removes the copies of erased content, as the [register](crate::shard::keys::copies) demands.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_store::KeyRange;

use super::LifecycleService;
use crate::documents::erased;
use crate::node::{Node, Shard};
use crate::shard::format::Format;
use crate::shard::keys::answer::ErasedViews;
use crate::shard::keys::copies::{self, Cause, CopyId, CopyKind, CopyPage, DetachedCopy, Removal};
use crate::shard::keys::{head, horizon};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::record::LinkNote;
use crate::shard::{indexes, read};

/// A detached copy, with those of its documents that were erased or deleted since.
pub(super) struct ErasedCopy {
    id: CopyId,
    pub(super) documents: Vec<ErasedPart>,
}

pub(super) struct ErasedPart {
    pub(super) at: Address,
    pub(super) cause: Cause,
}

impl LifecycleService {
    /// Removes the copies of one kind from a shard, unless they stay. Returns why some could not be removed yet.
    pub(super) async fn remove_copies(
        &self,
        shard: &Arc<Shard>,
        kind: CopyKind,
    ) -> Result<Option<&'static str>, Problem> {
        match kind {
            CopyKind::Version => self.versions_left(shard).await,
            CopyKind::IndexEntry => self.entries_left(shard).await,
            // Garbage collection passes no intent, and files have a job of their own.
            CopyKind::Intent | CopyKind::File => Ok(None),
            CopyKind::Decision
            | CopyKind::Response
            | CopyKind::RefusedWork
            | CopyKind::DiscardedWork
            | CopyKind::Stranded
            | CopyKind::Suspect => {
                let mut pages = self.erased_copies(shard, kind);
                let mut obstacle = None;
                while let Some(page) = pages.try_next().await? {
                    obstacle = obstacle.or(self.remove_page(shard, kind, page).await?);
                }
                Ok(obstacle)
            }
        }
    }

    /// The detached copies of one kind that have erased content, page by page.
    pub(super) fn erased_copies<'a>(
        &'a self,
        shard: &'a Shard,
        kind: CopyKind,
    ) -> BoxStream<'a, Result<Vec<ErasedCopy>, Problem>> {
        let next = move |mut ranges: Vec<KeyRange>| {
            let rows = shard.state.store();
            self.read_aside(move |service| {
                let Some(range) = ranges.pop() else { return Ok(None) };
                let CopyPage { copies, rest } = copies::page(&rows, range)?;
                ranges.extend(rest);
                let found = copies.into_iter().filter_map(|copy| erased_in(&service.node, copy).transpose());
                Ok(Some((found.collect::<Result<_, _>>()?, ranges)))
            })
        };
        stream::try_unfold(kind.detached_rows().collect(), next).boxed()
    }

    async fn remove_page(
        &self,
        shard: &Arc<Shard>,
        kind: CopyKind,
        page: Vec<ErasedCopy>,
    ) -> Result<Option<&'static str>, Problem> {
        let mut obstacle = None;
        let mut views = Vec::new();
        let mut work = Vec::new();
        let mut notes = Vec::new();
        for ErasedCopy { id, documents } in page {
            let must_go = |part: &ErasedPart| !matches!(kind.traits().on(part.cause), Removal::Stays(_));
            let documents: BTreeSet<_> = documents.into_iter().filter(must_go).map(|part| part.at).collect();
            match id {
                _ if documents.is_empty() => {}
                CopyId::Decision => obstacle = Some("a transaction that has read erased content is not settled yet"),
                CopyId::Response(_) if shard.state.catalog().format < Format::CUSTODY => {
                    obstacle = Some("a response under an idempotency key has erased content: upgrade all nodes");
                }
                CopyId::Response(answer) => views.push(ErasedViews { answer, documents }),
                // A transaction with an erased document can never be applied, so it goes as a whole.
                CopyId::RefusedWork(id) => work.push(id),
                CopyId::Stranded(id) => notes.push(LinkNote::Discard(id)),
                CopyId::Suspect { claimant, document } => notes.push(LinkNote::Suspect(claimant, document, None)),
            }
        }
        if !views.is_empty() {
            self.node.log(shard, RepeatableEffect::RemoveViews(views)).await?;
        }
        if !work.is_empty() {
            self.node.log(shard, RepeatableEffect::DiscardWork(work)).await?;
        }
        if !notes.is_empty() {
            self.links.log_notes(shard, notes).await?;
        }
        Ok(obstacle)
    }

    /// A document may have been erased after its collection was deleted and restored. The first collection has its old versions.
    async fn versions_left(&self, shard: &Shard) -> Result<Option<&'static str>, Problem> {
        let catalog = shard.state.catalog();
        let rows = shard.state.store();
        let first = self.read_aside(move |_| {
            let horizon = horizon::read::<read::Error>(&rows)?.deleted;
            read::first_of_deleted_collection(&rows, &catalog, horizon, head::all())
        });
        Ok(first.await?.map(|_| "garbage collection has not finished a deleted collection yet"))
    }

    /// An erasure does not reach the entries of an index that is being deleted.
    async fn entries_left(&self, shard: &Shard) -> Result<Option<&'static str>, Problem> {
        let catalog = shard.state.catalog();
        let rows = shard.state.store();
        let unfinished = self.read_aside(move |_| indexes::unfinished(&rows)).await?;
        let has_dropped = unfinished.into_iter().any(|(collection, id)| catalog.index(collection, id).is_none());
        Ok(has_dropped.then_some("the entries of a dropped index are not deleted yet"))
    }
}

fn erased_in(node: &Node, copy: DetachedCopy) -> Result<Option<ErasedCopy>, read::Error> {
    let mut documents = Vec::new();
    for content in copy.contents {
        let cause = erased::cause(node, &content.at, copy.as_of)?;
        documents.extend(cause.map(|cause| ErasedPart { at: content.at, cause }));
    }
    Ok((!documents.is_empty()).then_some(ErasedCopy { id: copy.id, documents }))
}
