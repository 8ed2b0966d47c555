//! Takes the answers of a linked cluster, and asks the next questions.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use skerry_channel::limits::REFUSAL_CHARS_MAX;
use skerry_model::ids::document_hash;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, ClusterId, CollectionName, ShardId, VersionId};
use skerry_store::{Direction, OrderedStore};
use tokio::time::timeout;

use super::follow::Followed;
use super::message::{Answer, Question, Reach, Then, Urgency, Want, Wish};
use super::{LinkService, malformed};
use crate::evaluate::storage_problem;
use crate::links::limits::{
    HELD_LISTED_MAX, HELD_LISTED_OF_A_COLLECTION, HELD_RETRIED_EVERY, HELD_RETRY_STEP, HELD_WATCHED_MAX, LINK_POLL,
};
use crate::messages::link::{HeldPart, LinkRequest, LinkedDocument, MergeOutcome};
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::shared::{Birth, End};
use crate::shard::catalog::{Catalog, CatalogStep};
use crate::shard::keys::link::{self, Hold, HoldKey, LinkProgress, PullEffect, RemoteShard, Retry};
use crate::shard::read;

/// What an answer changes in the rows of a remote shard.
struct Update {
    remote: RemoteShard,
    before: LinkProgress,
    progress: LinkProgress,
    holds: BTreeMap<HoldKey, Option<Hold>>,
    /// The version of this cluster's catalog before the answer was taken.
    catalog: CatalogVersion,
}

/// What this cluster does with the documents of a collection in an answer.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Merge(Birth),
    /// The collection was deleted.
    Drop,
    /// This cluster has not taken the collection, or has another one with its name.
    Hold,
}

impl Admission {
    fn of(catalog: &Catalog, name: &CollectionName, birth: Option<&Birth>) -> Self {
        match birth {
            Some(birth) if catalog.links.ended.get(birth) == Some(&End::Deleted) => Self::Drop,
            Some(birth) if catalog.has_birth(name, birth) => Self::Merge(*birth),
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
        if before.step != question.step || self.round(cluster)? != question.reader {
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
        let was_batch = matches!(question.wish, Wish::Batch(_));
        let (wanted, then) = match (&question.wish, answer.reach.clone()) {
            (Wish::Chunk(digest, _), Reach::Chunk(chunk)) => {
                let wish = self.store_chunk(*digest, chunk).await?.map(|next| Wish::Chunk(*digest, next));
                return wish.map_or_else(|| self.question(remote, false), |wish| Ok(Question { wish, ..question }));
            }
            (Wish::Batch(urgency), Reach::Batch { after, to, more }) if to.reader == question.reader => {
                let caught_up =
                    if let (Urgency::CatchUp(since), false) = (urgency, more) { Some(*since) } else { None };
                (Vec::new(), Then::Advance { after, to, caught_up })
            }
            (Wish::Documents { wanted, then }, Reach::Documents(covered))
                if (wanted.len().min(1)..=wanted.len()).contains(&covered) =>
            {
                (wanted.clone(), then.clone())
            }
            _ => return Err(malformed("the answer does not fit its question")),
        };
        let version = answer.version;
        let Some(wanted) = self.take_documents(&mut update, &question, answer, (wanted, &then)).await? else {
            update.progress.cursor = None;
            self.log(update).await?;
            return self.question(remote, false);
        };
        if wanted.is_empty() {
            let is_advance = matches!(then, Then::Advance { .. });
            update.finish(then, self.node.clock().now_ms());
            self.log(update).await?;
            self.note_caught_up(cluster).await?;
            // Retries and batches take turns, so that neither waits for the other.
            return self.question(remote, was_batch || is_advance);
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
        let mut merged = Vec::new();
        for document in &answer.documents {
            match admission(&document.collection) {
                Admission::Merge(birth) if covered == 0 || asked.contains_key(&document.address()) => {
                    merged.push((birth, document.clone()))
                }
                Admission::Hold if question.held.get(&document.collection) != Some(&HeldPart::Collection) => {
                    let reason = "the collection has not arrived, or two clusters have different ones with this name: then delete one";
                    update.hold((document.collection.clone(), None), reason, VersionId::ZERO);
                }
                Admission::Merge(_) | Admission::Hold | Admission::Drop => {}
            }
        }
        let (from, after) = match then {
            Then::Advance { after, to, .. } => (to.source.timeline, *after),
            Then::Retried { .. } => {
                (update.before.cursor.as_ref().map_or(self.node.timeline(), |it| it.source.timeline), VersionId::ZERO)
            }
        };
        let outcomes = self.merge_patiently((update.remote.cluster, from), &merged).await?;
        let rows = self.cursor_shard(update.remote).state.store();
        for ((_, document), outcome) in merged.iter().zip(outcomes) {
            let want = asked.remove(&document.address());
            let next = update.take_outcome(&rows, document, want, outcome, after);
            wanted.extend(next.map_err(|error| storage_problem(&error))?);
        }
        // The source does not have these any more, or their whole collection is held.
        update.holds.extend(asked.into_keys().map(|Address { collection, key }| ((collection, Some(key)), None)));
        Ok(Some(wanted))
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
        (remote.shard.get() < other.shards).then_some(()).ok_or_else(missing)
    }

    fn progress(&self, remote: RemoteShard) -> Result<LinkProgress, Problem> {
        link::progress(&self.cursor_shard(remote).state.store(), remote).map_err(|error| storage_problem(&error))
    }

    /// The question that follows from the rows of this node. If it is time, and with `may_retry`, it asks for held documents.
    fn question(&self, remote: RemoteShard, may_retry: bool) -> Result<Question, Problem> {
        let (catalog, reader) = (self.catalog(), self.round(remote.cluster)?);
        self.check_shard(remote)?;
        let (_, link) = catalog.links.other(remote.cluster)?;
        let LinkProgress { step, cursor, caught_up, held, clashes, retry } = self.progress(remote)?;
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
        let (other, link) = catalog.links.other(cluster)?;
        let Some(since) = link.catch_up.as_ref().map(|catch_up| catch_up.since) else { return Ok(()) };
        for shard in (0..other.shards).map(ShardId::new) {
            if self.progress(RemoteShard { cluster, shard })?.caught_up < since {
                return Ok(());
            }
        }
        self.node.change_catalog(CatalogStep::Links(LinkStep::CaughtUp { cluster, since })).await
    }
}

impl Update {
    fn hold(&mut self, key: HoldKey, reason: &str, after: VersionId) {
        self.holds.insert(key, Some(Hold { reason: reason.chars().take(REFUSAL_CHARS_MAX).collect(), after }));
    }

    /// Holds a document or releases it, or else returns what to ask for. `want` is what the reader had asked for, and `after`
    /// where the batch began.
    fn take_outcome(
        &mut self,
        rows: &dyn OrderedStore,
        document: &LinkedDocument,
        want: Option<Want>,
        outcome: MergeOutcome,
        after: VersionId,
    ) -> Result<Option<Want>, read::Error> {
        let (at, key) = (document.address(), (document.collection.clone(), Some(document.key.clone())));
        let held =
            if self.before.held > 0 { link::hold(rows, self.remote, &at.collection, Some(&at.key))? } else { None };
        let after = held.as_ref().map_or(after, |held| held.after);
        let rest = document.changes.as_ref().and_then(|changes| changes.rest);
        let reason = match (outcome, want) {
            (MergeOutcome::Held(_), Some(want)) if rest.is_some() && !want.is_at_once => {
                return Ok(Some(Want { is_at_once: true, ..want }));
            }
            (MergeOutcome::Held(reason), _) => Some(reason),
            (MergeOutcome::Complete | MergeOutcome::OtherView, _) => None,
            (MergeOutcome::Incomplete | MergeOutcome::Unfounded(_), None) => return Ok(Some(Want::new(at, after))),
            (MergeOutcome::Incomplete, Some(want)) if let Some(after) = rest.filter(|rest| *rest > want.after) => {
                return Ok(Some(Want { after, is_at_once: false, ..want }));
            }
            (_, Some(want)) if !want.is_whole => return Ok(Some(Want::new(at, VersionId::ZERO))),
            (MergeOutcome::Unfounded(reason), Some(_)) => Some(reason),
            // It has all changes of the source. Its version may still differ, if it has more corrected times.
            (MergeOutcome::Incomplete, Some(_)) => None,
        };
        match reason {
            Some(reason) if held.as_ref().is_some_and(|held| held.reason == reason) => {}
            Some(reason) => {
                if held.is_none() {
                    tracing::warn!(document = %at, reason, "a document of a linked cluster is held back");
                }
                self.hold(key, &reason, after);
            }
            None => self.holds.extend(held.map(|_| (key, None))),
        }
        Ok(None)
    }

    fn finish(&mut self, then: Then, now_ms: u64) {
        match then {
            Then::Advance { to, caught_up, .. } => {
                self.progress.cursor = Some(to);
                self.progress.caught_up = caught_up.unwrap_or(self.progress.caught_up).min(self.catalog);
            }
            Then::Retried { last } => self.progress.retry = Retry { at_ms: now_ms, catalog: self.catalog, after: last },
        }
    }
}

/// Asks for the next held documents.
fn retry_wish(rows: &dyn OrderedStore, remote: RemoteShard, after: Option<&Address>) -> Result<Wish, read::Error> {
    let behind = |at: &Address| {
        link::all_holds(remote).behind(link::hold_key(remote, &at.collection, Some(&at.key)), Direction::Forward)
    };
    let holds = link::holds(rows, &after.map_or_else(|| link::all_holds(remote), behind), HELD_RETRY_STEP)?;
    let has_more = holds.len() == HELD_RETRY_STEP;
    let want =
        |((collection, key), hold): (HoldKey, Hold)| Some(Want::new(Address { collection, key: key? }, hold.after));
    let wanted: Vec<_> = holds.into_iter().filter_map(want).collect();
    let last = wanted.last().filter(|_| has_more).map(Want::address);
    Ok(Wish::Documents { wanted, then: Then::Retried { last } })
}

/// What this cluster holds back of each collection.
fn held_parts(rows: &dyn OrderedStore, remote: RemoteShard) -> Result<BTreeMap<CollectionName, HeldPart>, read::Error> {
    let (mut parts, mut range, mut left) = (BTreeMap::new(), link::all_holds(remote), HELD_LISTED_MAX);
    loop {
        let most = left.min(HELD_LISTED_OF_A_COLLECTION);
        let holds = link::holds(rows, &range, most + 1)?;
        let Some(((name, first), _)) = holds.first() else { return Ok(parts) };
        let keys =
            holds.iter().filter(|((collection, _), _)| collection == name).filter_map(|((_, key), _)| key.as_ref());
        let hashes: Vec<_> = keys.map(|key| document_hash(name, key)).collect();
        let part = match first {
            None => HeldPart::Collection,
            Some(_) if hashes.len() > most => HeldPart::Many,
            Some(_) => {
                left -= hashes.len();
                HeldPart::Documents(hashes)
            }
        };
        range = link::holds_after(remote, name);
        parts.insert(name.clone(), part);
    }
}
