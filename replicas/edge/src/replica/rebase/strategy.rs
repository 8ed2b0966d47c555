//! Reapplies one change: chooses a [`Strategy`] and carries it out on a copy of the document. Stores nothing.

use std::collections::BTreeMap;

use skerry_channel::change::Change;
use skerry_channel::creation::SelectedCreation;
use skerry_channel::message::{Collection, Refusal};
use skerry_channel::reissue::with_originals;
use skerry_model::Epoch;
use skerry_model::engine::rebase::{Mode, Run};
use skerry_model::engine::state::Renumbering;
use skerry_model::engine::{Author, Delta, MergeDocument, Repeated, Version, WriteContext};
use skerry_model::problem::{Problem, ProblemKind};

use super::classify::LocalChange;
use super::content::{Reapplied, apply_operation, is_as_seen};
use crate::keys::DocumentId;
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::replica::document::EvaluatedView;
use crate::replica::stranded::{COLLECTION_GONE, RESTORED, follows_lost_creation, in_doubt, refusal};
use crate::replica::write::{FrameMarks, frame};
use crate::replica::{Answer, Error, Replica, schema};

/// How a change is written again. If one of the first two turns out to be impossible, the third is used.
enum Strategy {
    /// Applies the operation to the version that its writer saw, so that it merges with what others have written since.
    AtBase(Version, EvaluatedView),
    /// Gives an operation of the state engine a new number, and keeps its effect.
    Renumber,
    /// Merges the operation with the present content, in a three-way merge (`content.rs`).
    ByContent,
}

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
    /// The document with these changes. `None` until one of them has an effect.
    pub(super) document: Option<Box<dyn MergeDocument>>,
    /// In the json engine: see [`MergeDocument::built_on`].
    versions: BTreeMap<Version, Version>,
    /// Whether one of them was merged with content that its writer has not seen. The new versions then stand for no old ones.
    has_diverged: bool,
    run: Run,
    /// Whether the remaining changes have got their whole bases.
    pub(super) has_bases: bool,
    /// In the state engine: see [`MergeDocument::repeat`].
    pub(super) numbers: Renumbering,
    /// Set once a change belongs to an earlier document with this key. All later changes are then stranded too.
    replaced: Option<Problem>,
    /// See [`OutboxEntry::lost_creation`].
    pub(super) lost_creation: Option<u64>,
    /// The position of the last unsent change to the document.
    pub(super) last_position: u64,
}

impl EarlierChanges {
    pub(super) fn add(&mut self, document: Box<dyn MergeDocument>, old: &Delta, new: &Delta) {
        self.versions.extend(document.left_by(old).zip(document.left_by(new)).filter(|_| !self.has_diverged));
        self.document = Some(document);
    }
}

/// The result of reapplying an operation.
pub(super) enum ReapplyResult {
    Made(Box<dyn MergeDocument>, Box<OutboxEntry>),
    /// The operation would change nothing.
    Moot,
    Stranded(Refusal),
}

/// The document to which a change is reapplied.
struct RebaseTarget<'a> {
    collection: &'a Collection,
    document: Box<dyn MergeDocument>,
    epoch: Epoch,
    exists: bool,
    /// Whether the core has sent a version, which may be a delete.
    has_head: bool,
    /// The delete that a creation over a stub has seen.
    stub: Option<Version>,
}

impl Replica {
    pub(super) fn reapply(
        &self,
        place: &DocumentId,
        local: &LocalChange<'_>,
        on: ReapplyOn<'_>,
    ) -> Result<ReapplyResult, Error> {
        let (Some(collection), Some(engine)) =
            (self.known.by_id(place.collection), self.engines.get(&place.collection))
        else {
            let detail = "The collection was deleted, or no longer accepts writes of edges.";
            return Ok(ReapplyResult::Stranded(refusal(COLLECTION_GONE, detail)));
        };
        if let Some(reason) = self.withheld.get(place) {
            let detail = format!("It cannot be written here, since {reason}.");
            return Ok(ReapplyResult::Stranded(refusal(ProblemKind::NotWritableHere.name(), &detail)));
        }
        let (mut earlier, mode, time_ms, original) = match on {
            ReapplyOn::Present => (None, Mode::Retry, self.now_ms(), None),
            ReapplyOn::Seen(earlier) => (Some(earlier), Mode::Automatic, local.change.time_ms, Some(local.original())),
        };
        let departed = if mode == Mode::Automatic { self.departed_document(place, engine.as_ref())? } else { None };
        let (departed_epoch, departed) = departed.unzip();
        let document = match (earlier.as_ref().and_then(|earlier| earlier.document.as_ref()), departed) {
            (Some(document), _) => document.scratch(),
            (None, Some(departed)) => departed,
            (None, None) => self.scratch(place, engine.as_ref())?,
        };
        let (entry, head) = (local.entry, self.head(place)?);
        let mut present = self.present(collection, &place.key, engine.as_ref(), document.as_ref());
        let epoch = head.as_ref().map(|head| head.epoch).or(departed_epoch).unwrap_or_default();
        if epoch == Epoch::ERASED {
            return Ok(ReapplyResult::Stranded(Refusal::erased()));
        }
        present.stranded = self.stranded_before(place, local.slot).next().map(Into::into);
        // Within one epoch, only such changes are missing from the history.
        present.lacks_base = epoch == local.change.epoch || present.stranded.is_some();
        present.has_existed = head.is_some() && !entry.recreates;
        let stub = if entry.recreates { self.recreated_after(place)? } else { None };
        let mut target = RebaseTarget {
            collection,
            document,
            epoch,
            exists: present.view.is_some(),
            has_head: head.is_some(),
            stub,
        };
        if let Some(refusal) = self.obstacle(place, local, &target, mode) {
            return Ok(ReapplyResult::Stranded(refusal));
        }
        let (author, sequence) = (self.author(place.collection), self.next_sequence(local.slot.shard));
        let context = WriteContext { author: &author, time_ms, number: Some(sequence), base: None, seen: None };
        let repeated = earlier
            .as_deref_mut()
            .map_or(Ok(Repeated::Impossible), |earlier| self.repeat(&mut target, local, &context, earlier));
        // A change that is repeated on the version that its writer saw does not know of a later delete.
        let is_by_content = matches!(repeated, Ok(Repeated::Impossible));
        if let Some(refusal) = obstacle_by_content(local, &target, mode).filter(|_| is_by_content) {
            return Ok(ReapplyResult::Stranded(refusal));
        }
        let mut alone = EarlierChanges::default();
        let earlier = earlier.unwrap_or(&mut alone);
        let is_as_seen = is_as_seen(entry, present.view.as_ref());
        // Others have written, although the earlier changes have left no trace of that. A delete must have seen all edits.
        if is_delete_of_other_epoch(local, &target) && is_as_seen && earlier.has_diverged {
            return Ok(ReapplyResult::Moot);
        }
        earlier.has_diverged |= is_by_content && !is_as_seen;
        // A further save no longer builds on a creation once it is merged with the core's document.
        let marks = self.marks_of(entry, entry.saw_no_document() || !is_by_content || head.is_none());
        let recreates = entry.recreates || (is_by_content && head.is_some_and(|head| head.view.is_none()));
        // A retry is a write to the view, so it builds on the document's unsent changes.
        let epoch = if mode == Mode::Retry {
            self.epoch_of_write(place, self.stored(place)?.shown().as_ref(), epoch)?
        } else {
            epoch
        };
        let result = repeated.and_then(|repeated| {
            let Reapplied { operation, seen, delta } = match repeated {
                Repeated::Made(delta) => Reapplied::unchanged(entry, Some(delta)),
                Repeated::Moot => Reapplied::unchanged(entry, None),
                Repeated::Impossible => {
                    present.apply(target.document.as_mut(), entry, (mode, &mut earlier.run), &context)?
                }
            };
            let Some(delta) = delta else { return Ok(ReapplyResult::Moot) };
            let (create_only, retry_of) = (entry.create_only, entry.retry_of.clone());
            let change = Change { sequence, epoch, time_ms, delta, original, ..local.change.clone() };
            let frame = with_originals(frame(&change, marks)?, &local.originals()).map_err(schema::too_large)?;
            // A retry is a new write. Any other reapplied change is a merge, which only the core judges.
            let frame = match change.original {
                Some(_) => schema::marked_like(frame, &entry.change)?,
                None => self.checked((collection, &place.key), frame, &|| {
                    let after = self.outcome(collection, &place.key, target.document.as_ref())?;
                    Ok((present.view.clone(), after.viewed.view))
                })?,
            };
            let new = OutboxEntry::new(self.identity.incarnation, frame, operation);
            let ties = entry.ties.membership();
            Ok(ReapplyResult::Made(
                target.document,
                Box::new(OutboxEntry { seen, recreates, create_only, retry_of, spliced: entry.spliced, ties, ..new }),
            ))
        });
        Ok(result.unwrap_or_else(|problem| ReapplyResult::Stranded(refusal(problem.kind.name(), &problem.detail))))
    }

    /// Why no strategy may write the change.
    fn obstacle(
        &self,
        place: &DocumentId,
        local: &LocalChange<'_>,
        target: &RebaseTarget<'_>,
        mode: Mode,
    ) -> Option<Refusal> {
        let entry = local.entry;
        // The core may have the document, and then this would be a second creation.
        if !target.exists && !target.has_head && !entry.saw_no_document() && self.is_selected_by_content(place) {
            return Some(left_selection());
        }
        // The document of a covered change may be its own. Then the core decides.
        if entry.create_only && target.exists && !(entry.covered && mode == Mode::Automatic) {
            return Some(Refusal::already_exists());
        }
        // The edge does not know any more what the writer of an acknowledged delete saw.
        let is_blind_delete = is_delete_of_other_epoch(local, target) && entry.replayed && entry.seen.is_none();
        if is_blind_delete && target.exists && mode == Mode::Automatic {
            let detail =
                "the restored core has begun a new history of the document: retry if it is still to be deleted";
            return Some(refusal(RESTORED, detail));
        }
        (mode == Mode::Automatic && self.copy_may_have_delivered(local, target.document.as_ref())).then(in_doubt)
    }

    /// A copy of this folder may have stayed at the former cluster, and have rebased the change there. The new cluster does not know it
    /// by its hash then, and has no watermarks of the former one.
    fn copy_may_have_delivered(&self, local: &LocalChange<'_>, document: &dyn MergeDocument) -> bool {
        let incarnation = &local.entry.incarnation;
        let author = || Author::new(self.identity.author_of(incarnation), incarnation);
        self.identity.former_cluster(incarnation).is_some()
            && !local.entry.replayed
            && document.json().is_some_and(|json| json.may_have_rebased(&author(), local.change.time_ms))
    }

    /// The cursor of a cluster that the edge has left says nothing about the order in this one.
    fn marks_of(&self, entry: &OutboxEntry, may_be_blind: bool) -> FrameMarks {
        let mut creation = SelectedCreation::in_frame(&entry.change).filter(|_| may_be_blind);
        for creation in creation.iter_mut().filter(|_| self.identity.former_cluster(&entry.incarnation).is_some()) {
            creation.cursor = SelectedCreation::UNKNOWN_CURSOR;
        }
        FrameMarks { create_only: entry.create_only, creation }
    }

    /// Carries out the strategy for a change. `Impossible` leaves the merge by content to the caller.
    fn repeat(
        &self,
        target: &mut RebaseTarget<'_>,
        local: &LocalChange<'_>,
        context: &WriteContext<'_>,
        earlier: &mut EarlierChanges,
    ) -> Answer<Repeated> {
        let LocalChange { entry, change, .. } = local;
        let repeated = self.strategy(target, local, earlier).and_then(|strategy| match strategy {
            Strategy::AtBase(base, seen) => {
                let (decider, context) =
                    (self.decider(target.collection), WriteContext { base: Some(&base), ..*context });
                let basis = decider.basis(&change.key, seen.is_decided(), self.identity.protocol);
                let view = seen.viewed.view.as_ref();
                let spliced = entry.spliced.then_some(&target.collection.text[..]);
                // This fails if the document has too many branches. A write to the present version joins them.
                let made = apply_operation(target.document.as_mut(), &entry.operation, spliced, view, &context, basis);
                Ok(made.map_or(Repeated::Impossible, |made| made.map_or(Repeated::Moot, Repeated::Made)))
            }
            Strategy::Renumber => Ok(target.document.repeat(&change.delta, context, &mut earlier.numbers)?),
            Strategy::ByContent => {
                earlier.numbers.end();
                Ok(Repeated::Impossible)
            }
        });
        earlier.replaced = repeated.as_ref().err().cloned();
        match (repeated, entry.lost_creation) {
            (Ok(Repeated::Impossible), Some(position)) => Err(follows_lost_creation(local.slot.shard, position)),
            (Ok(Repeated::Impossible), None) if entry.replaced => {
                let detail = "others have deleted the document, and have created another one with this key";
                Err(Problem::new(ProblemKind::Refused, detail))
            }
            (repeated, _) => repeated,
        }
    }

    /// Fails if the key belongs to another document now.
    fn strategy(
        &self,
        target: &RebaseTarget<'_>,
        local: &LocalChange<'_>,
        earlier: &EarlierChanges,
    ) -> Answer<Strategy> {
        let LocalChange { entry, change, .. } = local;
        earlier.replaced.clone().map_or(Ok(()), Err)?;

        // After a restore, the document may consist of changes that other edges have made to this very creation.
        let is_recreation = entry.recreates && entry.saw_no_document() && !entry.replayed;
        let seen_at = |base: &Version| {
            self.outcome_of(target.collection, &change.key, &|chooser| {
                target.document.view_at(base, chooser).map(Into::into)
            })
        };
        if is_recreation && target.exists {
            // A late edit has brought the deleted document back.
            if let Some(delete) = target.stub.as_ref().filter(|_| earlier.document.is_none() && !entry.create_only)
                && let Ok(seen) = seen_at(delete)
            {
                return Ok(Strategy::AtBase(delete.clone(), seen));
            }
            let detail = "the document was created anew here, but the core has another one with this key";
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        if is_recreation || entry.create_only {
            return Ok(Strategy::ByContent);
        }
        if local.is_by_number {
            // The creation that has won may have the same number as the lost one.
            let fits = change.epoch == target.epoch && entry.lost_creation.is_none();
            // Under a plain name, a restored core uses the numbers of lost operations again, and the state may have these.
            let may_be_lost = target.collection.plain_writers && !self.identity.left.is_empty();
            return Ok(if fits && (!may_be_lost || entry.operation == Operation::Delete) {
                Strategy::Renumber
            } else {
                Strategy::ByContent
            });
        }
        // As a change of its own, the start of the epoch would win with the time at which the epoch began.
        if entry.saw_no_document() && change.epoch != target.epoch {
            return Ok(Strategy::ByContent);
        }
        let Some(base) = target.document.built_on(&change.delta, &earlier.versions) else {
            return Ok(Strategy::ByContent);
        };
        let seen = seen_at(&base);
        // Earlier changes may have been reapplied to other content than their writer saw.
        Ok(match seen {
            Ok(seen) if is_as_seen(entry, seen.viewed.view.as_ref()) => Strategy::AtBase(base, seen),
            _ => Strategy::ByContent,
        })
    }

    /// Reapplies an operation for the view alone. Returns `false` if that fails or changes nothing.
    pub(in crate::replica) fn reapply_for_view(
        &self,
        place: &DocumentId,
        document: &mut Box<dyn MergeDocument>,
        entry: &OutboxEntry,
    ) -> Result<bool, Error> {
        let Some(collection) = self.known.by_id(place.collection) else { return Ok(false) };
        let Some(engine) = self.engines.get(&place.collection) else { return Ok(false) };
        let mut scratch = document.scratch();
        let incarnation = self.view_incarnation.unwrap_or(self.identity.incarnation);
        let (author, time_ms) = (self.author_in(place.collection, incarnation), entry.change()?.time_ms);
        let context = WriteContext { author: &author, time_ms, number: None, base: None, seen: None };
        let mut present = self.present(collection, &place.key, engine.as_ref(), scratch.as_ref());
        present.has_existed = self.head(place)?.is_some() && !entry.recreates;
        let made = present.apply(scratch.as_mut(), entry, (Mode::Automatic, &mut Run::default()), &context);
        let is_made = made.is_ok_and(|made| made.delta.is_some());
        if is_made {
            *document = scratch;
        }
        Ok(is_made)
    }
}

/// Why the change cannot be merged by content.
fn obstacle_by_content(local: &LocalChange<'_>, target: &RebaseTarget<'_>, mode: Mode) -> Option<Refusal> {
    let entry = local.entry;
    // Its base would create the document. That content is there twice once a link or another edge brings the document back.
    let needs_document = match entry.operation {
        Operation::Patch { seen: Some(_), .. } => mode == Mode::Automatic,
        Operation::Operate { texts: Some(_), .. } => true,
        _ => false,
    };
    let detail = "the core does not have the document, and the edit alone would create only a part of it: retry when \
                  the document is back";
    (needs_document && !target.has_head && !target.exists)
        .then(|| refusal(ProblemKind::DocumentNotFound.name(), detail))
}

fn is_delete_of_other_epoch(local: &LocalChange<'_>, target: &RebaseTarget<'_>) -> bool {
    local.entry.operation == Operation::Delete && local.change.epoch != target.epoch
}

pub(super) fn left_selection() -> Refusal {
    let detail = "the document is outside the selectors of this edge, or was deleted: retry if it returns";
    refusal(ProblemKind::DocumentNotFound.name(), detail)
}
