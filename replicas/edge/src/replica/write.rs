//! Local writes: evaluated on a copy of the document, stored in the outbox with their operation, and answered after the
//! commit.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_bytes::ByteArray;
use serde_json::{Map, Value};
use skerry_api::attachments::FileId;
use skerry_channel::change::{self, Change};
use skerry_channel::creation::{SelectedCreation, with_creation};
use skerry_channel::message::Collection;
use skerry_model::attachment::Attachment;
use skerry_model::document::View;
use skerry_model::engine::json::{JsonDocument, texts};
use skerry_model::engine::{
    AssessedConflicts, Basis, Delta, Engine, FirstVersion, MergeDocument, Settlement, Version, Viewed, Write,
    WriteContext,
};
use skerry_model::ids::shard_of;
use skerry_model::policy::EngineKind;
use skerry_model::problem::{NO_BASE, Problem, ProblemKind};
use skerry_model::request::{
    Address, ConflictReport, Conflicts, DocumentChange, ETag, Match, Stamp, VersionState, WriteRequest, Written,
};
use skerry_model::{Epoch, ShardId};

use super::attachments::added_files;
use super::base::PastVersion;
use super::departed::with_departure;
use super::document::{EvaluatedView, object};
use super::known::policy_text;
use super::read::document_not_found;
use super::rebase::content::{named_view, whole_seen};
use super::shown::Shown;
use super::stored::StoredDocument;
use super::{Answer, Error, PendingPhase, Replica, RequestError};
use crate::keys::head::Head;
use crate::keys::outbox::{Operation, OutboxEntry, Outdated, Ties};
use crate::keys::transaction::Positions;
use crate::keys::{DocumentId, OutboxSlot};
use crate::limits;
use crate::scheduler::evaluate_once;

/// The document that a write goes to.
pub(super) struct WriteTarget {
    collection: Arc<Collection>,
    pub(super) engine: Arc<dyn Engine>,
    place: DocumentId,
    pub(super) shard: ShardId,
}

/// A document after a write.
enum WrittenDocument {
    Merged(Box<dyn MergeDocument>),
    /// The engine has found the first version without building a merge document.
    First(View, Version),
}

impl WrittenDocument {
    fn version(&self) -> Version {
        match self {
            Self::Merged(document) => document.version(),
            Self::First(_, version) => version.clone(),
        }
    }
}

/// A write that has been evaluated, but not staged.
struct EvaluatedWrite {
    document: WrittenDocument,
    /// `None` when it changes nothing.
    delta: Option<Delta>,
    operation: Operation,
    /// See [`OutboxEntry::seen`].
    seen: Option<View>,
    time_ms: i64,
    /// For a write to a past version: the view that its writer saw, and the version that the write alone has left.
    branch: Option<(Option<View>, Version)>,
}

/// A write that has passed all checks, so staging it cannot fail.
pub(super) enum PreparedWrite {
    Unchanged(DocumentId, Option<Stamp>),
    Changed(Box<PreparedChange>),
}

pub(super) struct PreparedChange {
    pub(super) target: WriteTarget,
    pub(super) stored: StoredDocument,
    pub(super) entry: OutboxEntry,
    pub(super) outcome: EvaluatedView,
    /// The merge document, if it is worth caching.
    pub(super) cached: Option<Box<dyn MergeDocument>>,
    version: Version,
    was_visible: bool,
    added_files: Vec<Attachment>,
}

impl Replica {
    /// Writes a document. Answer the client only after [`Replica::commit`] has returned. From then on the write
    /// survives crashes, until the core has judged it.
    ///
    /// # Errors
    /// [`RequestError`].
    pub fn write(&mut self, at: &Address, request: &WriteRequest) -> Result<Written, RequestError> {
        Ok(match self.prepare_write(at, request)? {
            PreparedWrite::Unchanged(_, stamp) => Written::new(DocumentChange::Unchanged, stamp),
            PreparedWrite::Changed(change) => self.stage_change(*change, None)?,
        })
    }

    pub(super) fn prepare_write(
        &mut self,
        at: &Address,
        request: &WriteRequest,
    ) -> Result<PreparedWrite, RequestError> {
        let target = self.target(at)?;
        let stored = self.stored(&target.place)?;
        if stored.is_erased() {
            return Err(Problem::erased().into());
        }
        let shown = stored.shown();
        let etag = shown.as_ref().and_then(|shown| shown.etag(&self.known));
        let to_settle = shown.as_ref().filter(|_| matches!(request.write, Write::Settle(_)));
        let may_have_left = shown.is_none() && self.is_selected_by_content(&target.place);
        let with_reason = |problem| if may_have_left { with_departure(problem) } else { problem };
        let tag_to_settle = to_settle.and_then(|shown| shown.etag_to_settle(&self.known));
        request.conditions.check(tag_to_settle.as_ref().or(etag.as_ref())).map_err(with_reason)?;
        if request.write == Write::Delete && etag.is_none() {
            return Err(document_not_found(at).into());
        }
        let is_new = shown.is_none() && self.outbox.last_of(&target.place).is_none();
        let scratch = if is_new { target.engine.empty() } else { self.scratch(&target.place, target.engine.as_ref())? };
        let past = request.base.as_ref().filter(|base| Some(*base) != etag.as_ref());
        let base =
            past.map(|past| self.past_version(&target, scratch.as_ref(), past)).transpose().map_err(with_reason)?;
        let (seen, is_decided) = match (&base, &shown) {
            (Some(base), _) => (base.view.as_ref(), base.is_decided),
            (None, Some(shown)) => (shown.view.as_ref(), shown.plugin.is_some() && shown.fallback.is_none()),
            (None, None) => (None, true),
        };
        let decider = self.decider(&target.collection);
        let decided_by = shown.as_ref().filter(|_| base.is_none()).and_then(|shown| shown.plugin);
        let basis = decider.basis(&at.key, is_decided, self.identity.protocol).decided_by(decided_by);
        self.skip_used_numbers(target.shard, &target.place, scratch.as_ref());
        let version = base.as_ref().map(|base| &base.version);
        let evaluated = self.evaluate(&target, (scratch, is_new), &request.write, version, seen, basis);
        let evaluated = evaluated.map_err(|problem| self.with_advice_to_sync(&target.place, problem))?;
        let create_only = request.conditions.if_none_match == Some(Match::Any);
        // A deleted document may have come back outside the selectors.
        let lacks_published = stored.head.as_ref().is_none_or(|head| head.view.is_none());
        let is_blind = lacks_published && seen.is_none() && self.is_selected_by_content(&target.place);
        let creation = match is_blind && !create_only {
            true => self.selected_creation(&target.collection, (target.shard, &target.place), &request.write)?,
            false if lacks_published => self.continued_creation(&target.place, &request.write, seen)?,
            false => None,
        };
        self.prepare_change(target, stored, shown.as_ref(), evaluated, FrameMarks { create_only, creation })
    }

    /// Only the core can replace a long history. So a history that unsent changes have filled needs a sync.
    fn with_advice_to_sync(&self, place: &DocumentId, problem: Problem) -> Problem {
        if problem.kind != ProblemKind::HistoryFull || self.outbox.of(place).is_empty() {
            return problem;
        }
        Problem { detail: format!("{}; the document has unsent changes: sync first", problem.detail), ..problem }
    }

    /// The past version that a write names as its base.
    fn past_version(&self, target: &WriteTarget, document: &dyn MergeDocument, named: &ETag) -> Answer<PastVersion> {
        if target.collection.policy.engine(target.collection.world) != EngineKind::Json {
            return Err(Problem::new(ProblemKind::Refused, NO_BASE));
        }
        self.named_base(&target.collection, &target.place.key, document, named)
    }

    pub(super) fn target(&self, at: &Address) -> Answer<WriteTarget> {
        let collection = self.known.collection(&at.collection)?.clone();
        let home = self.known.home()?;
        let not_here = |detail| Problem::new(ProblemKind::NotWritableHere, detail);
        let engine = self.engines.get(&collection.id).cloned().ok_or_else(|| {
            not_here(format!(
                "the collection {} is {}: edges hold read-only copies, write to it at {}",
                collection.name, collection.policy, self.known.core
            ))
        })?;
        // A writer of the state engine must keep its state, so no selector brings such a document.
        let is_unselectable =
            engine.delta_is_everything() && self.known.is_selected_by_content(&at.collection, &at.key);
        if !self.known.subscription.covers(&at.collection, &at.key) || is_unselectable {
            return Err(not_here(format!(
                "the subscription or the rights of this edge do not include {} in {}: write it at {}",
                at.key, at.collection, self.known.core
            )));
        }
        self.known.check_right_to_write(at)?;
        let (found, max) = (self.outbox.waiting_bytes(), limits::OUTBOX_BYTES_MAX);
        if found >= max {
            let detail = format!("the outbox has {found} bytes of unsent changes, the limit is {max}: sync first");
            return Err(Problem::new(ProblemKind::Overloaded, detail));
        }
        let place = DocumentId { collection: collection.id, key: at.key.clone() };
        if let Some(reason) = self.withheld.get(&place) {
            let detail = format!("{} cannot be written here, since {reason}: write it at {}", at.key, self.known.core);
            return Err(not_here(detail));
        }
        Ok(WriteTarget { collection, engine, place, shard: shard_of(&at.collection, &at.key, home.shards) })
    }

    fn evaluate(
        &self,
        target: &WriteTarget,
        (mut document, is_new): (Box<dyn MergeDocument>, bool),
        write: &Write,
        base: Option<&Version>,
        seen: Option<&View>,
        basis: Basis<'_>,
    ) -> Answer<EvaluatedWrite> {
        let fields = object(seen)?;
        let operation = operation(write, document.as_ref(), seen, fields.as_ref())?;
        let (author, time_ms) = (self.author(target.place.collection), self.now_ms());
        let context = WriteContext {
            author: &author,
            time_ms,
            number: Some(self.next_sequence(target.shard)),
            base,
            seen: fields.as_ref(),
        };
        let (delta, document) = match is_new.then(|| target.engine.first_write(write, &context, basis)).flatten() {
            Some(FirstVersion { view, seen, delta }) => (Some(delta), WrittenDocument::First(view, seen)),
            None => {
                match document.json().filter(|_| target.collection.plugin.is_some() && !document.has_overruled_delete())
                {
                    Some(before) => {
                        let stamp = (author.actor, time_ms, context.number);
                        let input = (
                            "write",
                            (target.place.collection, &target.place.key),
                            document.version(),
                            write,
                            base,
                            seen,
                            stamp,
                            basis.identity(),
                        );
                        let (delta, after) = evaluate_once(
                            &input,
                            |(_, after): &(_, JsonDocument)| after.memory_bytes(),
                            || {
                                let mut after = before.clone();
                                after.apply_seen(write, &context, basis).map(|delta| (delta, after))
                            },
                        )?;
                        (delta, WrittenDocument::Merged(Box::new(after)))
                    }
                    None => (document.apply_seen(write, &context, basis)?, WrittenDocument::Merged(document)),
                }
            }
        };
        let branch = match (&document, &delta, base) {
            (WrittenDocument::Merged(document), Some(delta), Some(_)) => {
                document.left_by(delta).map(|left| (seen.cloned(), left))
            }
            _ => None,
        };
        let seen = whole_seen(&operation, seen, basis);
        Ok(EvaluatedWrite { document, delta, operation, seen, time_ms, branch })
    }

    /// Computes the change for the outbox, and the new view.
    fn prepare_change(
        &self,
        target: WriteTarget,
        stored: StoredDocument,
        shown: Option<&Shown>,
        evaluated: EvaluatedWrite,
        marks: FrameMarks,
    ) -> Result<PreparedWrite, RequestError> {
        let was_visible = shown.is_some_and(|shown| shown.view.is_some());
        let EvaluatedWrite { document, delta, operation, seen, time_ms, branch } = evaluated;
        let unchanged = |target: WriteTarget| {
            let stamp = shown.and_then(|shown| shown.stamp(&self.known, &target.collection));
            Ok(PreparedWrite::Unchanged(target.place, stamp))
        };
        let Some(delta) = delta else { return unchanged(target) };
        let present = stored.head.as_ref().map_or(Epoch::default(), |head| head.epoch);
        let epoch = self.epoch_of_write(&target.place, shown, present)?;
        let (DocumentId { collection, key }, sequence) = (target.place.clone(), self.next_sequence(target.shard));
        let change = frame(&Change { sequence, collection, key, epoch, time_ms, delta, original: None }, marks)?;
        let outcome = match &document {
            WrittenDocument::Merged(document) => {
                self.outcome(&target.collection, &target.place.key, document.as_ref())?
            }
            WrittenDocument::First(view, _) => self.outcome_of(&target.collection, &target.place.key, &|_| {
                Ok(Viewed { view: Some(view.clone()), conflicts: 0, fallback: None, failed: false }.into())
            })?,
        };
        let before = shown.and_then(|shown| shown.view.as_ref());
        // A detour could not tell a save that was sent twice from two edits.
        if branch.is_some() && outcome.viewed.view.as_ref() == before && self.is_last_save(&target.place, &operation)? {
            return unchanged(target);
        }
        self.known.check_selectors(&target.collection, &target.place.key, before, outcome.viewed.view.as_ref())?;
        let change = self.checked((&target.collection, &target.place.key), change, &|| match (&document, &branch) {
            (WrittenDocument::Merged(document), Some((before, left))) => {
                let alone = self.outcome_of(&target.collection, &target.place.key, &|chooser| {
                    document.view_at(left, chooser).map(Into::into)
                })?;
                Ok((before.clone(), alone.viewed.view))
            }
            _ => Ok((shown.and_then(|shown| shown.view.clone()), outcome.viewed.view.clone())),
        })?;
        // The change will be reapplied, and the version that its writer saw is in no history.
        let is_detoured =
            || epoch != present || self.outbox.outdates_next(&target.place) || self.is_held(&target.place);
        let base = branch.as_ref().map_or(before, |(seen, _)| seen.as_ref());
        let needs_base = match &operation {
            Operation::Operate { .. } => !target.engine.delta_is_everything(),
            Operation::Patch { .. } => base.is_some_and(|base| base.bytes().len() <= limits::WHOLE_BASE_BYTES_MAX),
            _ => false,
        };
        let seen = if needs_base && is_detoured() { base.cloned() } else { seen };
        let recreates = self.recreates(&target.place, stored.head.as_ref(), shown)?;
        let entry = OutboxEntry {
            seen,
            recreates,
            create_only: marks.create_only,
            ..OutboxEntry::new(self.identity.incarnation, change, operation)
        };
        let version = document.version();
        let cached = match document {
            // Most new documents get no second write soon, and neither do deleted ones.
            WrittenDocument::Merged(document) if shown.is_some() && outcome.viewed.view.is_some() => Some(document),
            WrittenDocument::Merged(_) | WrittenDocument::First(..) => None,
        };
        let added_files = added_files(before, outcome.viewed.view.as_ref());
        let prepared = PreparedChange { target, stored, entry, outcome, cached, version, was_visible, added_files };
        Ok(PreparedWrite::Changed(Box::new(prepared)))
    }

    /// Whether the last pending change to a document is this PUT or patch, with the same base.
    fn is_last_save(&self, place: &DocumentId, operation: &Operation) -> Result<bool, Error> {
        let is_save = matches!(operation, Operation::Put { .. } | Operation::Patch { .. });
        let last = self.outbox.last_of(place).filter(|_| is_save);
        let last = last.map(|last| self.outbox.entry(&self.table, last.slot)).transpose()?;
        Ok(last.is_some_and(|last| last.operation == *operation))
    }

    pub(super) fn stage_change(
        &mut self,
        prepared: PreparedChange,
        transaction: Option<Positions>,
    ) -> Result<Written, Error> {
        let PreparedChange { target, stored, entry, outcome, cached, version, was_visible, added_files } = prepared;
        for name in added_files {
            let at = Address { collection: target.collection.name.clone(), key: target.place.key.clone() };
            self.request_copy(FileId { at, name });
        }
        if entry.operation == Operation::Delete {
            self.mark_deleted(&target.place, target.shard)?;
        }
        self.enqueue(target.shard, &target.place, entry, transaction)?;
        let provisional = self.put_provisional(&target.place, stored, version, outcome);
        match cached {
            Some(document) => self.live.keep(target.place, document),
            None => self.live.forget(&target.place),
        }
        let change = match (was_visible, provisional.view.is_some()) {
            (false, true) => DocumentChange::Created,
            (true, false) => DocumentChange::Deleted,
            (true, true) | (false, false) => DocumentChange::Updated,
        };
        Ok(Written::new(change, Shown::from(provisional).stamp(&self.known, &target.collection)))
    }

    /// The epoch of a write to the view `shown`. The write builds on the last unsent change to the document, and belongs to the same
    /// epoch, even if the document has come in the later epoch `present`. Then the core refuses both, and both are reapplied.
    pub(super) fn epoch_of_write(
        &self,
        place: &DocumentId,
        shown: Option<&Shown>,
        present: Epoch,
    ) -> Result<Epoch, Error> {
        // A write to a committed view builds on no unsent change.
        let is_committed = shown.is_some_and(|shown| shown.state == VersionState::Committed);
        let last = self.outbox.last_of(place).filter(|_| !is_committed);
        let last = last.filter(|pending| pending.phase == PendingPhase::Waiting);
        let entry = last
            .map(|pending| self.outbox.entry(&self.table, pending.slot))
            .transpose()?
            .filter(|entry| !entry.covered);
        Ok(entry.map(|entry| entry.change()).transpose()?.map_or(present, |change| change.epoch))
    }

    /// Whether a write belongs to a new document in place of a deleted one. `shown` is what the writer saw.
    fn recreates(&self, place: &DocumentId, head: Option<&Head>, shown: Option<&Shown>) -> Result<bool, Error> {
        let Some(head) = head else { return Ok(false) };
        if head.view.is_none() || shown.is_none_or(|shown| shown.view.is_none()) {
            return Ok(true);
        }
        let before = self.outbox.last_of(place);
        Ok(before
            .map(|before| self.outbox.entry(&self.table, before.slot))
            .transpose()?
            .is_some_and(|before| before.recreates))
    }

    pub(super) fn next_sequence(&self, shard: ShardId) -> u64 {
        self.shards.get(&shard).map_or(1, |shard| shard.next_sequence)
    }

    pub(super) fn use_sequence(&mut self, shard: ShardId) {
        self.shards.entry(shard).and_modify(|shard| shard.next_sequence += 1);
    }

    /// Adds a change at the end of the outbox. A transaction of one change is a single write.
    pub(super) fn enqueue(
        &mut self,
        shard: ShardId,
        place: &DocumentId,
        mut entry: OutboxEntry,
        transaction: Option<Positions>,
    ) -> Result<(), Error> {
        let slot = OutboxSlot { shard, position: self.tally.next_position };
        self.tally.next_position += 1;
        self.use_sequence(shard);
        let transaction = transaction.filter(|positions| positions.first != positions.last);
        let outdated = self.outbox.outdates_next(place).then_some(Outdated::Dependent);
        entry.ties = Ties { transaction, outdated, is_misfit: false };
        self.outdate_over_stub(place, &mut entry)?;
        self.put_waiting(place, slot, &entry);
        Ok(())
    }

    /// The open conflicts of a document, with what its view shows for each.
    ///
    /// # Errors
    /// The same as [`Replica::write`].
    pub fn conflicts(&self, at: &Address) -> Result<Conflicts, RequestError> {
        self.conflict_report(at).map(Into::into)
    }

    /// The same, with the resolver's questions. A deleted document is found while it has one.
    ///
    /// # Errors
    /// The same as [`Replica::write`].
    pub fn conflict_report(&self, at: &Address) -> Result<ConflictReport, RequestError> {
        let collection = self.known.collection(&at.collection)?;
        let place = DocumentId { collection: collection.id, key: at.key.clone() };
        let found = self.stored(&place)?.shown().and_then(|shown| Some((shown.etag_to_settle(&self.known)?, shown)));
        let (etag, shown) = found.ok_or_else(|| document_not_found(at))?;
        let assessed = match self.engines.get(&collection.id) {
            Some(engine) => {
                self.scratch(&place, engine.as_ref())?.assess_conflicts(self.decider(collection).chooser(&at.key))?
            }
            None => AssessedConflicts::default(),
        };
        Ok(ConflictReport::new(policy_text(&collection.policy, shown.plugin), shown.fallback, etag, assessed))
    }
}

/// What a frame says about a write that saw no document.
#[derive(Clone, Copy)]
pub(super) struct FrameMarks {
    pub(super) create_only: bool,
    pub(super) creation: Option<SelectedCreation>,
}

pub(super) fn frame(change: &Change, FrameMarks { create_only, creation }: FrameMarks) -> Answer<bytes::Bytes> {
    let frame = if create_only { change.encode_create_only() } else { change.encode() };
    frame.and_then(|frame| with_creation(frame, creation)).map_err(|error| match error {
        change::Error::TooLarge { .. } => Problem::new(ProblemKind::TooLarge, error.to_string()),
        change::Error::Decode(_) => Problem::new(ProblemKind::Internal, error.to_string()),
    })
}

pub(super) fn json(value: &impl serde::Serialize) -> bytes::Bytes {
    serde_json::to_vec(value).expect("JSON values serialize").into()
}

/// A digest of the values between which a settlement decides in a document.
pub(super) fn candidates(settlement: &Settlement, document: &dyn MergeDocument) -> Answer<ByteArray<32>> {
    let open = document.conflicts()?.conflicts;
    let settled = open.iter().filter(|conflict| settlement.conflicts.contains_key(&conflict.path));
    // The order of candidates depends on their actors, which a new epoch changes.
    let values: BTreeSet<_> = settled
        .flat_map(|conflict| conflict.candidates.iter().map(|candidate| (&conflict.path, candidate.value.to_string())))
        .collect();
    Ok(ByteArray::new(blake3::hash(&json(&values)).into()))
}

/// The operation of a write, in the form that the outbox stores.
fn operation(
    write: &Write,
    document: &dyn MergeDocument,
    seen: Option<&View>,
    fields: Option<&Map<String, Value>>,
) -> Answer<Operation> {
    Ok(match write {
        Write::Put(document) => Operation::Put { document: View::of(document)?, seen: seen.cloned() },
        Write::Patch(patch) => Operation::Patch { patch: json(patch), seen: named_view(patch, fields)? },
        Write::Delete => Operation::Delete,
        Write::Operation(operation) => {
            let texts = texts(operation, fields).map(ByteArray::new);
            Operation::Operate { operation: json(operation), texts }
        }
        Write::Settle(settlement) => {
            Operation::Settle { settlement: json(settlement), candidates: Some(candidates(settlement, document)?) }
        }
        Write::Merge { .. } => {
            let detail = "edges do not serve Automerge clients: connect to a core node";
            return Err(Problem::new(ProblemKind::NotWritableHere, detail));
        }
    })
}
