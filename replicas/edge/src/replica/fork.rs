//! Forks: the core has changes under this edge's name that this folder does not have. This happens if the folder was
//! restored from an older copy or cloned, or if the device was set up anew under its old name.
//!
//! 1. The core says which changes of this replica it has. The edge removes them from its outbox, and strands those that
//!    the core refused.
//! 2. The edge takes the next incarnation, waits until its feed has reached all that the core has published, and
//!    reapplies the other changes.
//! 3. A second fork within an hour means that two copies of the folder are in use. Then this one takes a new name, so
//!    that they no longer disturb each other.
//!
//! Each shard has its own chain. Unsent changes of other shards are sent under the incarnation that they were written
//! under. If the core does not take them, that shard forks too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use skerry_channel::change::{Change, Original};
use skerry_channel::message::{Collection, Refusal, SequenceRuns};
use skerry_channel::push::sender::{Acknowledged, ForkedChange, Sender};
use skerry_model::document::View;
use skerry_model::engine::state::Renumbering;
use skerry_model::engine::{MergeDocument, Repeated, Version, WriteContext};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Epoch, Incarnation, Nonce, Origin, ShardId, VersionId};
use skerry_store::Limit;

use super::outbox::PushOutcome;
use super::restate::{Overlap, Restated, apply_operation, may_have_seen};
use super::stranded::{COLLECTION_GONE, RESTORED};
use super::{Answer, Error, Replica};
use crate::keys::cursor::{CursorRole, FeedPosition};
use crate::keys::outbox::{Operation, OutboxEntry, Withdrawal};
use crate::keys::{self, DocumentId, OutboxSlot};
use crate::limits;

/// The version that a reapplied operation starts from.
pub(super) enum ReapplyOn<'a> {
    /// The present version. A person retries the operation, so it counts as a new write.
    Present,
    /// The version that the writer had seen. It may contain changes that were reapplied too.
    Seen(&'a mut EarlierChanges),
}

/// What became of the unsent changes to one document that were reapplied so far.
#[derive(Default)]
pub(super) struct EarlierChanges {
    /// In the json engine: see [`MergeDocument::built_on`].
    versions: BTreeMap<Version, Version>,
    /// In the state engine: see [`MergeDocument::repeat`].
    numbers: Renumbering,
    /// Set once a change belongs to an earlier document with this key. All later changes are then stranded too.
    replaced: Option<Problem>,
}

/// The result of reapplying an operation.
pub(super) enum ReapplyResult {
    Made(Box<dyn MergeDocument>, OutboxEntry),
    /// The operation would change nothing.
    Moot,
    Stranded(Refusal),
}

impl Replica {
    /// Handles a fork in a shard. `sent` is the incarnation of the batch that the core did not take, and `known` is the
    /// latest incarnation of this replica that the core has seen.
    pub(super) fn fork(
        &mut self,
        id: ShardId,
        sent: Option<Incarnation>,
        known: Option<Incarnation>,
        runs: &SequenceRuns,
    ) -> Result<PushOutcome, Error> {
        self.settle_taken(id, runs)?;
        self.store_core_marks(id);
        self.set_accepted_position(id, runs.published);
        self.release_accepted(id, false)?;
        // After a folder was copied, each shard may fork once for changes of the old incarnation. Only a fork under the
        // present incarnation can mean that two copies are in use.
        if sent == Some(self.identity.incarnation) && self.record_fork() && self.is_only_unsent_shard(id) {
            self.take_name(known)?;
        } else {
            self.take_incarnation(known);
            tracing::warn!(
                replica = %self.identity.replica, shard = id.get(), incarnation = self.identity.incarnation.number,
                "another copy of this edge's folder has written to the core: continuing under a new incarnation"
            );
        }
        self.reapply_after(id, runs.published)
    }

    /// Removes the changes that the core has from a shard's outbox.
    fn settle_taken(&mut self, id: ShardId, runs: &SequenceRuns) -> Result<(), Error> {
        let everything = Limit { rows: usize::MAX, bytes: usize::MAX };
        let waiting = self.waiting(id, everything)?;
        let present = &self.identity.incarnation;
        let found = self.shards.get(&id).map(|shard| shard.sender.find(&waiting, runs, present)).unwrap_or_default();
        let entries = self.entries(&keys::outbox::ROWS.within(&id), everything)?;
        let mut refused = BTreeSet::new();
        for ((slot, mut entry, bytes), found) in entries.into_iter().zip(found) {
            let place = entry.place()?;
            let is_by_number = self.is_identified_by_number(&place);
            if found == ForkedChange::Taken || (found == ForkedChange::Renumbered && !is_by_number) {
                self.take_waiting(slot, bytes);
                match runs.refusal(&entry.incarnation, entry.change()?.sequence) {
                    Some(refusal) => {
                        self.forget_pending(&place, slot);
                        self.strand(slot, entry, refusal.clone());
                        refused.insert(place);
                    }
                    None => self.keep_until_published(&place, slot, &entry),
                }
                continue;
            }
            let before = entry.clone();
            // `covered` is known from the change's number alone, and another copy may have used that number.
            entry.covered &= !is_by_number;
            match found {
                ForkedChange::Renumbered => entry.withdrawn = Some(Withdrawal::Renumbered),
                ForkedChange::Missing if is_by_number && !runs.remembers(&entry.incarnation) => {
                    entry.withdrawn = Some(Withdrawal::Forgotten);
                }
                ForkedChange::Apart => entry.change = self.with_unique_original(&entry)?,
                ForkedChange::Missing | ForkedChange::Taken => {}
            }
            if entry != before {
                self.replace_waiting(slot, bytes, &entry);
            }
        }
        refused.iter().try_for_each(|place| self.rebuild(place))
    }

    /// Reapplies the unsent changes of a shard once its feed has reached `published`.
    pub(super) fn reapply_after(&mut self, id: ShardId, published: Option<VersionId>) -> Result<PushOutcome, Error> {
        let standing = self.shards.get(&id).map(|shard| shard.standing.clone());
        let Some(standing) = standing.filter(|standing| !standing.has_come_to(published)) else {
            return self.reapply_unsent(id);
        };
        self.set_position(CursorRole::Main, id, FeedPosition { reapply_after: published, ..standing });
        Ok(PushOutcome::Reapplied { again: 0, stranded: 0 })
    }

    /// Notes the time of a fork. Returns `true` if the last one was less than an hour ago.
    fn record_fork(&mut self) -> bool {
        let now = self.clock.now_ms();
        let last = self.identity.forked_ms.replace(now);
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
        last.is_some_and(|last| now.abs_diff(last) < limits::FORKS_WITHIN_MS)
    }

    /// Whether no other shard has unsent changes. The core may have taken some of those under the present name already,
    /// and would take them a second time under a new one.
    fn is_only_unsent_shard(&self, id: ShardId) -> bool {
        self.shards.iter().all(|(other, shard)| *other == id || shard.waiting == 0)
    }

    /// Continues under a new name. The caller must then reapply all unsent changes.
    fn take_name(&mut self, known: Option<Incarnation>) -> Result<(), Error> {
        let before = self.identity.replica.clone();
        self.take_incarnation(known);
        self.identity = self.identity.clone().into_copy(self.identity.incarnation);
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
        let replica = self.identity.replica.clone();
        tracing::warn!(%before, now = %replica, "another edge uses the name of this edge: continuing under a new name");
        self.known = Arc::new((*self.known).clone().with_replica(replica.clone()));
        self.delete_core_marks()?;
        for (id, shard) in &mut self.shards {
            shard.sender = Sender::new(replica.clone(), *id, Acknowledged::default());
        }
        Ok(())
    }

    /// Continues under a new name and reapplies all unsent changes, because the name `taken` belongs to another edge.
    /// Either this device was set up anew, or somebody else has used its name. Does nothing if the replica has another
    /// name by now.
    ///
    /// # Errors
    /// [`Error`].
    pub fn leave_name(&mut self, taken: &Origin) -> Result<(), Error> {
        if self.identity.replica != *taken {
            return Ok(());
        }
        self.take_name(None)?;
        self.reapply_all_unsent()
    }

    /// Reapplies the unsent changes of all shards. A shard that waits for content of the core does so when that arrives.
    pub(super) fn reapply_all_unsent(&mut self) -> Result<(), Error> {
        let ready = self.shards.iter().filter(|(_, shard)| shard.may_send());
        ready.map(|(id, _)| *id).collect::<Vec<_>>().into_iter().try_for_each(|id| self.reapply_unsent(id).map(drop))
    }

    /// Reapplies the unsent changes of a shard under the present incarnation, on top of what the core has published and
    /// accepted.
    pub(super) fn reapply_unsent(&mut self, id: ShardId) -> Result<PushOutcome, Error> {
        let everything = Limit { rows: usize::MAX, bytes: usize::MAX };
        let entries = self.entries(&keys::outbox::ROWS.within(&id), everything)?;
        let present = self.identity.incarnation;
        if entries.iter().any(|(_, entry, _)| entry.incarnation == present) {
            // Some changes were written while the core's content was arriving. A reapplied change names the number
            // under which it was first written, so no number may be used twice.
            self.take_incarnation(None);
        } else if let Some(shard) = self.shards.get_mut(&id) {
            shard.next_sequence = 1;
        }
        let mut places = BTreeSet::new();
        for (_, entry, _) in &entries {
            let place = entry.place()?;
            if let Some(engine) = self.engines.get(&place.collection).cloned().filter(|it| it.delta_is_everything()) {
                let (_, published) = self.published(&place, engine.as_ref())?;
                self.skip_used_numbers(id, published.as_ref());
            }
        }
        for (slot, entry, bytes) in &entries {
            let place = entry.place()?;
            self.take_waiting(*slot, *bytes);
            self.forget_pending(&place, *slot);
            self.live.forget(&place);
            places.insert(place);
        }
        // The core has taken a covered change, even if its answer was lost. If changes are known by their numbers
        // alone, this is not certain. Then the change is reapplied, and the core says whether it has it.
        let (mut covered, mut rest) = (Vec::new(), Vec::new());
        for waiting in entries {
            let entry = &waiting.1;
            let may_be_anothers = entry.withdrawn.is_some() || self.is_identified_by_number(&entry.place()?);
            if entry.covered && !may_be_anothers { covered.push(waiting) } else { rest.push(waiting) }
        }
        for (slot, entry, _) in &covered {
            self.keep(entry.place()?.collection, *slot, entry);
        }
        let (mut again, mut stranded) = (0, 0);
        let mut documents: BTreeMap<DocumentId, Box<dyn MergeDocument>> = BTreeMap::new();
        let mut reapplied = BTreeMap::<DocumentId, EarlierChanges>::new();
        // The state in an unsent change may contain an operation that a restore has lost. Another copy of the folder may
        // have used the number of the lost operation since.
        for place in self.stranded_by_restore(id)? {
            reapplied.entry(place).or_default().numbers.end();
        }
        for (slot, entry, _) in rest {
            let place = entry.place()?;
            let Change { time_ms, delta, .. } = entry.change()?;
            let earlier = reapplied.entry(place.clone()).or_default();
            if let Some(reason) = entry.withdrawn {
                // Later changes to the document contain the effect of the withdrawn change, so they cannot be renumbered.
                earlier.numbers.end();
                stranded += usize::from(reason == Withdrawal::Forgotten);
                self.withdraw(&place, slot, entry, reason);
                continue;
            }
            let base = ReapplyOn::Seen(&mut *earlier);
            match self.reapply(id, &place, (documents.get(&place).map(AsRef::as_ref), base), &entry, time_ms)? {
                ReapplyResult::Made(document, made) => {
                    again += 1;
                    earlier.versions.extend(document.left_by(&delta).zip(document.left_by(&made.change()?.delta)));
                    documents.insert(place.clone(), document);
                    self.put_waiting(&place, slot, &made);
                    if let Some(shard) = self.shards.get_mut(&id) {
                        shard.next_sequence += 1;
                    }
                }
                // Another edge may still send the creation of the document again.
                ReapplyResult::Moot
                    if entry.replayed
                        && entry.operation == Operation::Delete
                        && !documents.contains_key(&place)
                        && self.head(&place)?.is_none() =>
                {
                    stranded += 1;
                    let detail = "the restored core does not have the document: retry if another edge brings it back";
                    self.strand(slot, entry, Refusal { kind: RESTORED.to_owned(), detail: detail.to_owned() });
                }
                ReapplyResult::Moot => {
                    tracing::info!(shard = id.get(), key = %place.key, "a reapplied change has no effect");
                }
                ReapplyResult::Stranded(refusal) => {
                    stranded += 1;
                    self.strand(slot, entry, refusal);
                }
            }
        }
        for place in places {
            self.rebuild(&place)?;
        }
        Ok(PushOutcome::Reapplied { again, stranded })
    }

    fn withdraw(&mut self, place: &DocumentId, slot: OutboxSlot, entry: OutboxEntry, reason: Withdrawal) {
        match reason {
            Withdrawal::Renumbered => self.keep(place.collection, slot, &entry),
            Withdrawal::Forgotten => {
                let detail =
                    "The core no longer knows whether it has this change: repeat it if it is missing.".to_owned();
                self.strand(slot, entry, Refusal { kind: ProblemKind::Refused.name().to_owned(), detail });
            }
        }
    }

    /// Whether the documents of a collection know changes by their numbers alone. Another copy of this folder may have
    /// used the same numbers.
    fn is_identified_by_number(&self, place: &DocumentId) -> bool {
        self.engines.get(&place.collection).is_some_and(|engine| engine.delta_is_everything())
    }

    /// Takes a later incarnation if a document contains operations of this replica that this folder has not made. The
    /// numbers of operations must only rise.
    pub(super) fn skip_used_numbers(&mut self, shard: ShardId, document: &dyn MergeDocument) {
        let Incarnation { number, nonce } = self.identity.incarnation;
        let last = document.last_operation(&self.identity.author());
        if let Some((last, _)) = last.filter(|last| *last >= (number, self.next_sequence(shard))) {
            self.take_incarnation(Some(Incarnation { number: last, nonce }));
        }
    }

    /// Takes the incarnation after all those that this edge or the core has seen.
    pub(super) fn take_incarnation(&mut self, known: Option<Incarnation>) {
        let own = self.identity.incarnation;
        let last = known.map_or(own.number, |known| known.number.max(own.number));
        let number = last.saturating_add(1);
        self.identity.incarnation = Incarnation { number, nonce: Nonce::from_bytes(self.random.id()) };
        self.table.put(keys::identity::ROWS.key(()), keys::identity::ROWS.encode(&self.identity));
        self.shards.values_mut().for_each(|shard| shard.next_sequence = 1);
    }

    /// Reapplies an operation for the view alone. Returns `false` if that fails or changes nothing.
    pub(super) fn reapply_for_view(
        &self,
        place: &DocumentId,
        document: &mut Box<dyn MergeDocument>,
        entry: &OutboxEntry,
    ) -> Result<bool, Error> {
        let Some(collection) = self.known.by_id(place.collection) else { return Ok(false) };
        let Some(engine) = self.engines.get(&place.collection) else { return Ok(false) };
        let mut scratch = document.scratch();
        let (author, time_ms) = (self.author(), entry.change()?.time_ms);
        let context = WriteContext { author: &author, time_ms, number: None, base: None, seen: None };
        let present = self.present(collection, &place.key, engine.as_ref(), scratch.as_ref());
        let made = present.apply(scratch.as_mut(), entry, Overlap::Decided, &context);
        let is_made = made.is_ok_and(|made| made.delta.is_some());
        if is_made {
            *document = scratch;
        }
        Ok(is_made)
    }

    /// The frame of a change whose number another copy has used too. It names an original incarnation that nobody else
    /// has.
    pub(super) fn with_unique_original(&self, entry: &OutboxEntry) -> Result<Bytes, Error> {
        let change = entry.change()?;
        let Original { replica, incarnation, sequence } = self.original(entry, &change);
        let incarnation = Incarnation { nonce: Nonce::from_bytes(self.random.id()), ..incarnation };
        let renamed = Change { original: Some(Original { replica, incarnation, sequence }), ..change }.encode();
        Ok(renamed.unwrap_or_else(|_| entry.change.clone()))
    }

    /// Where a change that was never reapplied was written.
    pub(super) fn original(&self, entry: &OutboxEntry, change: &Change) -> Original {
        let (replica, incarnation) = (self.identity.writer(&entry.incarnation).clone(), entry.incarnation);
        Original { replica, incarnation, sequence: change.sequence }
    }

    /// Reapplies one operation: to `document` if given, or else to the document as readers see it.
    pub(super) fn reapply(
        &self,
        shard: ShardId,
        place: &DocumentId,
        (document, base): (Option<&dyn MergeDocument>, ReapplyOn<'_>),
        entry: &OutboxEntry,
        time_ms: i64,
    ) -> Result<ReapplyResult, Error> {
        let known = self.known.clone();
        let engine = self.engines.get(&place.collection);
        let (Some(collection), Some(engine)) = (known.by_id(place.collection), engine) else {
            let detail = "The collection was deleted, or no longer accepts writes of edges.".to_owned();
            return Ok(ReapplyResult::Stranded(Refusal { kind: COLLECTION_GONE.to_owned(), detail }));
        };
        if let Some(reason) = self.withheld.get(place) {
            let (kind, detail) =
                (ProblemKind::NotWritableHere.name().to_owned(), format!("It cannot be written here, since {reason}."));
            return Ok(ReapplyResult::Stranded(Refusal { kind, detail }));
        }
        let mut scratch = match document {
            Some(document) => document.scratch(),
            None => self.scratch(place, engine.as_ref())?,
        };
        let present = self.present(collection, &place.key, engine.as_ref(), scratch.as_ref());
        let change = entry.change()?;
        let head = self.head(place)?;
        let epoch = head.as_ref().map_or(Epoch::default(), |head| head.epoch);
        let (author, number) = (self.author(), Some(self.next_sequence(shard)));
        let context = WriteContext { author: &author, time_ms, number, base: None, seen: None };
        let (original, overlap, repeated) = match base {
            ReapplyOn::Present => (None, Overlap::Overwritten, Ok(Repeated::Impossible)),
            ReapplyOn::Seen(earlier) => {
                let original = change.original.clone().unwrap_or_else(|| self.original(entry, &change));
                let present = (&**collection, epoch, present.view.is_some());
                let repeated = self.repeat(scratch.as_mut(), present, (entry, &change), &context, earlier);
                earlier.replaced = repeated.as_ref().err().cloned();
                (Some(original), Overlap::Decided, repeated)
            }
        };
        // A change that is repeated on the version that its writer saw does not know of a later delete.
        let is_anew = matches!(repeated, Ok(Repeated::Impossible));
        let recreates = entry.recreates || (is_anew && head.is_some_and(|head| head.view.is_none()));
        let made = repeated.and_then(|repeated| match repeated {
            Repeated::Made(delta) => Ok(Restated::unchanged(entry, Some(delta))),
            Repeated::Moot => Ok(Restated::unchanged(entry, None)),
            Repeated::Impossible => present.apply(scratch.as_mut(), entry, overlap, &context),
        });
        let framed = made.and_then(|Restated { operation, seen, delta }| {
            let change = delta.map(|delta| self.frame(shard, place, epoch, time_ms, delta, original)).transpose()?;
            Ok(change.map(|change| (change, operation, seen)))
        });
        Ok(match framed {
            Ok(Some((change, operation, seen))) => {
                let incarnation = self.identity.incarnation;
                let entry = OutboxEntry {
                    incarnation,
                    change,
                    operation,
                    seen,
                    covered: false,
                    replayed: false,
                    recreates,
                    withdrawn: None,
                };
                ReapplyResult::Made(scratch, entry)
            }
            Ok(None) => ReapplyResult::Moot,
            Err(problem) => {
                ReapplyResult::Stranded(Refusal { kind: problem.kind.name().to_owned(), detail: problem.detail })
            }
        })
    }

    /// Makes a change again on the version that its writer saw, so that it merges with what others have written since.
    /// Fails if the key belongs to another document now. `exists` says whether readers see `document`.
    fn repeat(
        &self,
        document: &mut dyn MergeDocument,
        (collection, epoch, exists): (&Collection, Epoch, bool),
        (entry, change): (&OutboxEntry, &Change),
        context: &WriteContext<'_>,
        earlier: &mut EarlierChanges,
    ) -> Answer<Repeated> {
        earlier.replaced.clone().map_or(Ok(()), Err)?;
        let saw_none =
            matches!(entry.operation, Operation::Put { seen: None, .. } | Operation::Patch { seen: None, .. });
        // After a restore, the document may consist of changes that other edges have made to this very creation.
        if entry.recreates && saw_none && !entry.replayed {
            let detail = "the document was created anew here, but the core has another one with this key";
            return if exists { Err(Problem::new(ProblemKind::Refused, detail)) } else { Ok(Repeated::Impossible) };
        }
        let Some(base) = document.built_on(&change.delta, &earlier.versions) else {
            let is_present = change.epoch == epoch;
            return Ok(if is_present {
                document.repeat(&change.delta, context, &mut earlier.numbers)?
            } else {
                Repeated::Impossible
            });
        };
        let outcome = self.outcome_of(collection, &change.key, &|chooser| document.view_at(&base, chooser)).ok();
        // Earlier changes may have been reapplied to other content than their writer saw.
        let is_as_seen = |view: &Option<View>| {
            may_have_seen(&entry.operation, view.as_ref()) && (entry.seen.is_none() || entry.seen == *view)
        };
        let Some(outcome) = outcome.filter(|outcome| is_as_seen(&outcome.viewed.view)) else {
            return Ok(Repeated::Impossible);
        };
        let (decider, context) = (self.decider(collection), WriteContext { base: Some(&base), ..*context });
        let basis = decider.basis(&change.key, outcome.is_decided());
        // Applying fails if the document has too many branches. The caller then writes to the present version, which joins
        // them.
        let made = apply_operation(document, &entry.operation, outcome.viewed.view.as_ref(), &context, basis);
        Ok(made.map_or(Repeated::Impossible, |made| made.map_or(Repeated::Moot, Repeated::Made)))
    }
}
