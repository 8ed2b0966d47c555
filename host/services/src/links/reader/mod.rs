//! Takes the answers of a linked cluster, and asks the next questions. `machine.rs` decides, and this module reads the rows, merges
//! and logs for it.

mod machine;
mod questions;
#[cfg(test)]
mod script;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use skerry_model::problem::{Outcome, Problem};
use skerry_model::{ClusterId, CollectionName, ShardId};
use tokio::time::timeout;

use self::machine::{Admission, Effect, Event, Next, Reader, Standing};
use super::holds::held_parts;
use super::message::{Answer, LinkedKey, Question};
use super::{LinkService, count, malformed};
use crate::evaluate::storage_problem;
use crate::links::limits::LINK_POLL;
use crate::messages::link::{HeldPart, LinkRequest};
use crate::shard::catalog::links::{CatchUp, LinkStep};
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::keys::link::{self, LinkProgress, RemoteShard};

impl LinkService {
    /// Takes an answer, and returns the next question.
    pub(super) async fn take(
        &self,
        cluster: ClusterId,
        question: Question,
        answer: Answer,
    ) -> Result<Question, Problem> {
        question.check()?;
        answer.check()?;
        let remote = RemoteShard { cluster, shard: question.shard };
        if self.progress(remote)?.step < question.step {
            self.node.read_index(self.cursor_shard(remote)).await?;
        }
        let (progress, round, catalog) = (self.progress(remote)?, self.round(cluster)?, self.catalog());
        let is_merged = catalog.merges_feeds_with(cluster);
        let standing = Standing { remote, round, is_merged, progress, catalog: catalog.version };
        let (mut reader, mut effects) = Reader::begin(standing, question, answer)?;
        loop {
            let mut event = None;
            for effect in effects {
                match self.carry_out(remote, &reader, effect).await? {
                    ControlFlow::Continue(result) => event = result,
                    ControlFlow::Break(question) => return Ok(question),
                }
            }
            let event = event.expect("the last effect of a step has a result");
            (reader, effects) = reader.step(self.node.clock().now_ms(), event)?;
        }
    }

    async fn carry_out(
        &self,
        remote: RemoteShard,
        reader: &Reader,
        effect: Effect,
    ) -> Result<ControlFlow<Question, Option<Event>>, Problem> {
        let mut event = None;
        match effect {
            Effect::FollowCatalog(theirs) => event = Some(Event::Followed(self.follow(*theirs).await?)),
            Effect::StoreChunk(digest, chunk) => {
                event = Some(Event::ChunkStored(self.store_chunk(digest, chunk).await?))
            }
            Effect::Admit => event = Some(self.admit_answer(remote, &reader.question, &reader.answer).await?),
            Effect::BeComplete => self.be_complete(self.node.shards()).await?,
            Effect::LogStep(step) => self.step(step).await?,
            Effect::Merge { arrival, documents, announced, keys } => {
                self.take_announced(announced).await?;
                let mut keys = self.new_keys(keys).await?;
                event = Some(Event::Merged(self.merge_patiently(arrival, &documents, &mut keys).await?, keys));
            }
            Effect::EndFork(at, epoch) => self.end_fork(at, epoch).await,
            Effect::CountVerified(documents) => count(&self.counts.verified, documents),
            Effect::ReportDifference(at, outcome) => {
                tracing::warn!(document = %at, ?outcome, "a linked cluster has another digest of a document");
                count(&self.counts.differences, 1);
            }
            Effect::LogKeys(keys) => {
                let notes = LinkRequest::Note(keys.iter().map(LinkedKey::note).collect());
                self.log_at_leader(self.node.catalog_shard(), notes).await?;
            }
            Effect::LogProgress(pulled) => {
                self.log_at_leader(self.cursor_shard(remote), LinkRequest::Pulled(pulled)).await?
            }
            Effect::NoteCaughtUp => self.note_caught_up(remote.cluster).await?,
            Effect::Ask(next) => {
                return self.question_after(remote, &reader.question, next).await.map(ControlFlow::Break);
            }
        }
        Ok(ControlFlow::Continue(event))
    }

    async fn question_after(&self, remote: RemoteShard, answered: &Question, next: Next) -> Result<Question, Problem> {
        match next {
            Next::FromRows { may_retry, may_verify: true } => {
                self.perhaps_verify(remote, self.question(remote, may_retry)?).await
            }
            Next::FromRows { may_retry, may_verify: false } => self.question(remote, may_retry),
            Next::Instead(wish) => Ok(Question { wish, ..answered.clone() }),
            Next::Continue { step, catalog, wish } => {
                let next = self.question(remote, false)?;
                Ok(if next.step == step { Question { catalog: Some(catalog), wish, ..next } } else { next })
            }
        }
    }

    async fn admit_answer(&self, remote: RemoteShard, question: &Question, answer: &Answer) -> Result<Event, Problem> {
        let catalog = self.catalog_for(remote, question, answer).await?;
        let (rows, mut holds) = (self.cursor_shard(remote).state.store(), BTreeMap::new());
        if self.progress(remote)?.held > 0 {
            for document in &answer.documents {
                let held = link::hold(&rows, remote, &document.collection, Some(&document.key));
                holds.extend(held.map_err(|error| storage_problem(&error))?.map(|held| (document.address(), held)));
            }
        }
        Ok(Event::Admitted(catalog, holds))
    }

    /// The catalog of this cluster, once it has had the chance to take the collections of an answer. They come with the answers
    /// of the source's shard 0.
    async fn catalog_for(
        &self,
        remote: RemoteShard,
        question: &Question,
        answer: &Answer,
    ) -> Result<Arc<Catalog>, Problem> {
        let first = RemoteShard { shard: ShardId::new(0), ..remote };
        let is_ready = || {
            let catalog = self.catalog();
            let is_new = |(name, birth)| {
                !question.held.contains_key(name) && Admission::of(&catalog, name, Some(birth)) == Admission::Hold
            };
            let has_followed = |progress: LinkProgress| {
                progress.cursor.is_some_and(|it| it.reader == question.reader && it.catalog >= answer.version)
            };
            remote == first || !answer.births.iter().any(is_new) || self.progress(first).is_ok_and(has_followed)
        };
        let mut progress = self.node.catalog_shard().state.watch();
        let waited = timeout(LINK_POLL, progress.wait_for(|_| is_ready())).await.is_ok();
        let late = || {
            Problem::unavailable(Outcome::NotProposed, "documents wait for their collection or its plugin to arrive")
        };
        waited.then(|| self.catalog()).ok_or_else(late)
    }

    pub(super) fn check_shard(&self, remote: RemoteShard) -> Result<(), Problem> {
        let catalog = self.catalog();
        let (other, _) = catalog.links.other(remote.cluster)?;
        let missing = || malformed(format!("{} has no shard {}", other.name, remote.shard));
        (remote.shard.get() < other.shards).then_some(()).ok_or_else(missing)?;
        let merged =
            || Problem::unavailable(Outcome::NotProposed, "the link changes to one feed for all shards: wait a moment");
        (remote.shard.get() < catalog.feeds_of(remote.cluster)).then_some(()).ok_or_else(merged)
    }

    pub(super) fn progress(&self, remote: RemoteShard) -> Result<LinkProgress, Problem> {
        link::progress(&self.cursor_shard(remote).state.store(), remote).map_err(|error| storage_problem(&error))
    }

    /// Lets the requests through that wait for a cluster, if this one has caught up with all its shards.
    async fn note_caught_up(&self, cluster: ClusterId) -> Result<(), Problem> {
        let catalog = self.catalog();
        let (_, link) = catalog.links.other(cluster)?;
        let Some(&CatchUp { since, is_restore, ref collections, .. }) = link.catch_up.as_ref() else { return Ok(()) };
        // A strict document can be held with its transaction. Its home must not write on the version before.
        let is_awaited = |(name, part): (&CollectionName, &HeldPart)| {
            let is_own_strict =
                catalog.collection(name).is_some_and(|it| !it.policy.merges() && it.is_home(self.own_id()));
            is_own_strict && *part != HeldPart::Collection && (is_restore || collections.contains(name))
        };
        for remote in RemoteShard::all(cluster, catalog.feeds_of(cluster)) {
            let held = || {
                held_parts(&self.cursor_shard(remote).state.store(), remote).map_err(|error| storage_problem(&error))
            };
            if self.progress(remote)?.caught_up < since || held()?.iter().any(is_awaited) {
                return Ok(());
            }
        }
        self.node.change_catalog(CatalogStep::Links(LinkStep::CaughtUp { cluster, since })).await
    }
}
