//! Takes the answers of a linked cluster, and asks the next questions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_model::{ClusterId, CollectionName, ShardId, VersionId};

use tokio::time::timeout;

use super::follow::Followed;
use super::holds::{TakenDocument, Update, block_tied, held_parts, retry_wish};
use super::merge::Arrival;
use super::message::{Answer, LinkedKey, Question, Reach, Then, Urgency, Want, Wish};
use super::{LinkService, count, malformed, verify};
use crate::evaluate::storage_problem;
use crate::links::limits::{HELD_RETRIED_EVERY, HELD_WATCHED_MAX, LINK_POLL};
use crate::messages::link::{HeldPart, LinkRequest, MergeOutcome};
use crate::shard::catalog::links::{CatchUp, LinkStep};
use crate::shard::catalog::shared::{Birth, End};
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::keys::link::{self, LinkProgress, PullEffect, RemoteShard, Retry};
use crate::shard::mistake::Mistake;
use crate::shard::read;

/// What this cluster does with the documents of a collection in an answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Merge,
    /// The collection was deleted.
    Drop,
    /// This cluster has not taken the collection, or has another one with its name.
    Hold,
}

impl Admission {
    fn of(catalog: &Catalog, name: &CollectionName, birth: Option<&Birth>) -> Self {
        match birth {
            Some(birth) if catalog.links.ended.get(birth) == Some(&End::Deleted) => Self::Drop,
            Some(birth) if catalog.has_birth(name, birth) => Self::Merge,
            Some(_) => Self::Hold,
            None => Self::Drop,
        }
    }
}

impl LinkService {
    /// The question with which a reader begins, or continues after a failure.
    pub(super) async fn first_question(&self, remote: RemoteShard) -> Result<Question, Problem> {
        self.node.read_index(self.cursor_shard(remote)).await?;
        self.question(remote, false)
    }

    /// Takes an answer, and returns the next question.
    pub(super) async fn take(
        &self,
        cluster: ClusterId,
        question: Question,
        mut answer: Answer,
    ) -> Result<Question, Problem> {
        question.check()?;
        answer.check()?;
        let remote = RemoteShard { cluster, shard: question.shard };
        if self.progress(remote)?.step < question.step {
            self.node.read_index(self.cursor_shard(remote)).await?;
        }
        let before = self.progress(remote)?;
        let is_same_feed = question.is_merged == self.catalog().merges_feeds_with(cluster);
        if before.step != question.step || self.round(cluster)? != question.reader || !is_same_feed {
            return self.question(remote, false);
        }
        let mut update = Update {
            remote,
            progress: before.clone(),
            before,
            holds: BTreeMap::new(),
            catalog: self.catalog().version,
        };
        if let Some(catalog) = answer.catalog.take().filter(|_| remote.shard.get() == 0) {
            match self.follow(catalog).await? {
                Followed::Needs(digest, chunk) => return Ok(Question { wish: Wish::Chunk(digest, chunk), ..question }),
                Followed::Done { clashes } => update.progress.clashes = clashes,
            }
        }
        let is_at_end = matches!(answer.reach, Reach::Batch { more: false, .. });
        let (wanted, mut then) = match (&question.wish, answer.reach.clone()) {
            (Wish::Chunk(digest, _), Reach::Chunk(chunk)) => {
                let wish = self.store_chunk(*digest, chunk).await?.map(|next| Wish::Chunk(*digest, next));
                return wish.map_or_else(|| self.question(remote, false), |wish| Ok(Question { wish, ..question }));
            }
            (Wish::Batch(urgency), Reach::Batch { after, to, more }) if to.reader == question.reader => {
                let caught_up =
                    if let (Urgency::CatchUp(since), false) = (urgency, more) { Some(*since) } else { None };
                (
                    Vec::new(),
                    Then::Advance {
                        after,
                        to,
                        caught_up,
                        is_piece: answer.is_piece,
                        is_whole: *urgency == Urgency::Whole && !more,
                    },
                )
            }
            (Wish::Verify(range), Reach::Verified(verified, last)) => {
                count(&self.counts.verified, verified);
                (Vec::new(), Then::Verified { collection: range.collection.clone(), last })
            }
            (Wish::Documents { wanted, then }, Reach::Documents(covered))
                if (wanted.len().min(1)..=wanted.len()).contains(&covered) =>
            {
                (wanted.clone(), then.clone())
            }
            _ => return Err(malformed("the answer does not fit its question")),
        };
        if let (Then::Advance { caught_up, .. }, true) = (&mut then, answer.is_piece) {
            // The documents may be ahead of the cursor.
            *caught_up = None;
        }
        let version = answer.version;
        let Some(wanted) = self.take_documents(&mut update, &question, answer, (wanted, &then)).await? else {
            update.progress.cursor = None;
            self.log(update).await?;
            return self.question(remote, false);
        };
        if wanted.is_empty() {
            if let Then::Advance { is_whole: true, .. } = then {
                self.step(LinkStep::Whole(cluster)).await?;
            }
            let is_advance = matches!(then, Then::Advance { .. });
            self.finish(&mut update, then);
            self.log(update).await?;
            self.note_caught_up(cluster).await?;
            // Retries and batches take turns, so that neither waits for the other.
            let next = self.question(remote, is_advance)?;
            return if is_at_end { self.perhaps_verify(remote, next).await } else { Ok(next) };
        }
        let step = question.step + u64::from(self.log(update).await?);
        let next = self.question(remote, false)?;
        let wish = Wish::Documents { wanted, then };
        Ok(if next.step == step { Question { catalog: Some(version), wish, ..next } } else { next })
    }

    /// Merges the documents of an answer. Returns the documents to ask for next. `None` if a held collection can be merged by
    /// now, so that a new comparison must find its documents.
    async fn take_documents(
        &self,
        update: &mut Update,
        question: &Question,
        answer: Answer,
        (mut wanted, then): (Vec<Want>, &Then),
    ) -> Result<Option<Vec<Want>>, Problem> {
        let catalog = self.catalog_for(update.remote, question, &answer).await?;
        let admission = |name: &CollectionName| Admission::of(&catalog, name, answer.births.get(name));
        let held = question
            .held
            .iter()
            .filter(|(name, part)| **part == HeldPart::Collection && admission(name) != Admission::Hold);
        let released: Vec<_> = held.map(|(name, _)| name).collect();
        update.holds.extend(released.iter().map(|name| (((*name).clone(), None), None)));
        if released.iter().any(|name| admission(name) != Admission::Drop) {
            return Ok(None);
        }
        let covered = if let Reach::Documents(covered) = answer.reach { covered } else { 0 };
        let mut asked: BTreeMap<_, _> = wanted.drain(..covered).map(|want| (want.address(), want)).collect();
        let (rows, mut taken) = (self.cursor_shard(update.remote).state.store(), Vec::new());
        for document in &answer.documents {
            match admission(&document.collection) {
                Admission::Merge if covered == 0 || asked.contains_key(&document.address()) => {
                    let held = (update.before.held > 0)
                        .then(|| link::hold(&rows, update.remote, &document.collection, Some(&document.key)));
                    let (held, want) = (
                        held.transpose().map_err(|error| storage_problem(&error))?.flatten(),
                        asked.remove(&document.address()),
                    );
                    taken.push(TakenDocument { document: document.clone(), want, held, outcome: None });
                }
                Admission::Hold if question.held.get(&document.collection) != Some(&HeldPart::Collection) => {
                    let reason = "the collection has not arrived, or two clusters have different ones with this name: then delete one";
                    update.hold((document.collection.clone(), None), reason, VersionId::ZERO, false);
                }
                Admission::Merge | Admission::Hold | Admission::Drop => {}
            }
        }
        let keys = self.merge_taken(update, &mut taken, answer, then).await?;
        wanted.extend(
            update.take_outcomes(taken, if let Then::Advance { after, .. } = then { *after } else { VersionId::ZERO }),
        );
        wanted.sort_by_key(|want| want.group);
        // The documents of these keys were here already, or are held.
        if wanted.is_empty() && !keys.is_empty() {
            self.log_at_leader(
                self.node.catalog_shard(),
                LinkRequest::Note(keys.iter().map(LinkedKey::note).collect()),
            )
            .await?;
        }
        // The source does not have these any more, or their whole collection is held.
        update.holds.extend(asked.into_keys().map(|Address { collection, key }| ((collection, Some(key)), None)));
        Ok(Some(wanted))
    }

    /// Finds the outcomes of the documents. Returns the keys of the answer that are not stored yet.
    async fn merge_taken(
        &self,
        update: &mut Update,
        taken: &mut Vec<TakenDocument>,
        answer: Answer,
        then: &Then,
    ) -> Result<Vec<LinkedKey>, Problem> {
        let (cluster, is_verification) = (update.remote.cluster, matches!(answer.reach, Reach::Verified(..)));
        if is_verification && !taken.is_empty() {
            taken.retain(|taken| taken.held.is_none());
            self.be_complete(self.node.shards()).await?;
        }
        if !matches!(then, Then::Retried { .. }) && block_tied(taken) {
            let waited_ms = u64::try_from((HELD_RETRIED_EVERY - LINK_POLL).as_millis()).unwrap_or(u64::MAX);
            update.progress.retry.at_ms =
                update.progress.retry.at_ms.min(self.node.clock().now_ms().saturating_sub(waited_ms));
        }
        let (cursor, is_piece) = match then {
            Then::Advance { to, is_piece, .. } => (Some(to), *is_piece),
            Then::Retried { last } => (
                update.before.cursor.as_ref(),
                (last.is_some() || update.before.retry.after.is_some())
                    && taken.iter().any(|it| it.document.group().is_some()),
            ),
            Then::Verified { .. } => (update.before.cursor.as_ref(), false),
        };
        let is_piece =
            (is_piece || answer.is_piece) && matches!(answer.reach, Reach::Documents(_)) && !taken.is_empty();
        if is_piece && !Mistake::TransactionsTorn.is_made() {
            self.step(LinkStep::Pieces(cluster)).await?;
        }
        let arrival = Arrival { cluster, from: cursor.map_or(self.node.timeline(), |it| it.source.timeline), is_piece };
        let mut open: Vec<_> = taken.iter_mut().filter(|taken| taken.outcome.is_none()).collect();
        let born: Vec<_> =
            open.iter().map(|it| (answer.births[&it.document.collection], it.document.clone())).collect();
        self.take_announced(answer.announced).await?;
        let mut keys = self.new_keys(answer.keys).await?;
        for (taken, outcome) in open.iter_mut().zip(self.merge_patiently(arrival, &born, &mut keys).await?) {
            let at = taken.document.address();
            match outcome {
                MergeOutcome::Forked(epoch) => self.end_fork(at, epoch).await,
                MergeOutcome::Incomplete | MergeOutcome::OtherView if is_verification => {
                    tracing::warn!(document = %at, ?outcome, "a linked cluster has another digest of a document");
                    count(&self.counts.differences, 1);
                    if outcome == MergeOutcome::OtherView {
                        update.progress.verification.differing = Some(at);
                    }
                }
                _ => {}
            }
            taken.outcome = Some(outcome);
        }
        Ok(keys)
    }

    fn finish(&self, Update { progress, catalog, .. }: &mut Update, then: Then) {
        let now_ms = self.node.clock().now_ms();
        match then {
            Then::Advance { to, caught_up, .. } => {
                progress.cursor = Some(to);
                progress.caught_up = caught_up.unwrap_or(progress.caught_up).min(*catalog);
            }
            Then::Retried { last } => progress.retry = Retry { at_ms: now_ms, catalog: *catalog, after: last },
            Then::Verified { collection, last } => {
                verify::advance(&mut progress.verification, &self.catalog(), (collection, last), now_ms)
            }
        }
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

    /// The question that follows from the rows of this node. If it is time, and with `may_retry`, it asks for held documents.
    fn question(&self, remote: RemoteShard, may_retry: bool) -> Result<Question, Problem> {
        let (catalog, reader) = (self.catalog(), self.round(remote.cluster)?);
        self.check_shard(remote)?;
        let (_, link) = catalog.links.other(remote.cluster)?;
        let LinkProgress { step, cursor, caught_up, held, clashes, retry, .. } = self.progress(remote)?;
        let rows = self.cursor_shard(remote).state.store();
        let is_due = (held > 0 || !clashes.is_empty())
            && self.is_retry_due(remote, &retry, &catalog).map_err(|error| storage_problem(&error))?;
        let mut followed = cursor.as_ref().map(|cursor| cursor.catalog);
        let wish = match link.catch_up.as_ref().filter(|catch_up| catch_up.since > caught_up) {
            _ if is_due && may_retry => {
                followed.take_if(|_| !clashes.is_empty());
                retry_wish(&rows, remote, retry.after.as_ref()).map_err(|error| storage_problem(&error))?
            }
            Some(_) => Wish::Batch(Urgency::CatchUp(catalog.version)),
            None if link.is_torn && !link.is_in_pieces() && catalog.merges_feeds_with(remote.cluster) => {
                Wish::Batch(Urgency::Whole)
            }
            None if is_due => Wish::Batch(Urgency::AtOnce),
            None => Wish::Batch(Urgency::Patient),
        };
        let held = if held > 0 {
            held_parts(&rows, remote).map_err(|error| storage_problem(&error))?
        } else {
            BTreeMap::new()
        };
        // The source takes the cursor as a confirmation, except for the holds. So both must be from the same step.
        if self.progress(remote)?.step != step {
            return self.question(remote, may_retry);
        }
        let arriving = link.catch_up.as_ref().map(|catch_up| catch_up.arriving.clone()).unwrap_or_default();
        let removed = link.catch_up.iter().flat_map(|catch_up| &catch_up.removed).copied();
        // Some may have been linked again.
        let removed = removed.filter(|cluster| catalog.links.other(*cluster).is_err()).collect();
        Ok(Question {
            shard: remote.shard,
            reader,
            step,
            cursor,
            held,
            catalog: followed,
            arriving,
            removed,
            wish,
            ahead: None,
            is_merged: catalog.merges_feeds_with(remote.cluster),
        })
    }

    /// Whether it is time to try the holds again, or the catalog or one of the first held documents has changed here.
    fn is_retry_due(&self, remote: RemoteShard, retry: &Retry, catalog: &Catalog) -> Result<bool, read::Error> {
        let waited = Duration::from_millis(self.node.clock().now_ms().abs_diff(retry.at_ms));
        if retry.after.is_some() || retry.catalog != catalog.version || waited >= HELD_RETRIED_EVERY {
            return Ok(true);
        }
        if waited < LINK_POLL {
            return Ok(false);
        }
        let rows = self.cursor_shard(remote).state.store();
        for ((name, key), _) in link::holds(&rows, &link::all_holds(remote), HELD_WATCHED_MAX)? {
            let Some((collection, key)) = catalog.collection(&name).zip(key) else { continue };
            let head = read::head(&self.node.shard_of(&name, &key).state.store(), collection.id, &key)?;
            if head.is_some_and(|head| head.version.scn.millis() >= retry.at_ms) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Logs an update and waits until this node has applied it. Returns `false` if there was nothing to log.
    async fn log(&self, Update { remote, before, mut progress, holds, catalog }: Update) -> Result<bool, Problem> {
        if progress == before && holds.is_empty() {
            return Ok(false);
        }
        if before.held == 0 && before.clashes.is_empty() {
            progress.retry = Retry { at_ms: self.node.clock().now_ms(), catalog, after: None };
        }
        progress.step += 1;
        let request = LinkRequest::Pulled(Box::new(PullEffect { remote, progress, holds }));
        self.log_at_leader(self.cursor_shard(remote), request).await.map(|()| true)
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
