//! Does the core have this change? [`classify`] is the only function that decides it.
//! Invariant: without proof, a change is never `InCore`. Knows nothing of storage.

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::change::{Change, Original};
use skerry_channel::message::{ChainProgress, Refusal, SequenceRuns, Verdict};
use skerry_channel::push::sender::ForkedChange;
use skerry_channel::reissue;
use skerry_model::engine::MergeDocument;
use skerry_model::engine::reissue::ChangeName;
use skerry_model::problem::ProblemKind;
use skerry_model::{Incarnation, Origin, ShardId};

use crate::keys::identity::Identity;
use crate::keys::outbox::{Operation, OutboxEntry, Withdrawal};
use crate::keys::stranded::Stranded;
use crate::keys::{DocumentId, OutboxSlot};
use crate::replica::stranded::{RESTORED, in_doubt};

/// Identifies a change of this edge by its position and its incarnation.
pub type ChangeId = (u64, Incarnation);

/// What the core has of a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Fate {
    InCore,
    /// The core has the change under another number, but later changes to the document name the present one.
    Renumbered,
    Refused(Refusal),
    /// The change deletes a document that the core no longer has.
    Moot,
    Missing,
    /// The core lacks the change, but has used up its number: for a change of a cloned process, or to refuse a change
    /// that built on a purged tombstone.
    NumberUsed,
    /// The core cannot tell.
    Unknown,
}

/// The change in question.
pub(crate) struct LocalChange<'a> {
    pub(super) identity: &'a Identity,
    pub(super) slot: OutboxSlot,
    pub(super) entry: &'a OutboxEntry,
    pub(crate) change: Change,
    /// Whether its document knows changes by their numbers alone. Another copy of the folder may use the same numbers.
    pub(super) is_by_number: bool,
}

/// What the edge has learned about a change.
#[derive(Clone, Copy)]
pub(crate) enum Evidence<'a> {
    Verdict(&'a Verdict),
    /// The core's response at a fork, and where the sender has found the change in it.
    Fork(&'a SequenceRuns, ForkedChange),
    Restore(&'a RestoredCore<'a>, BeforeRestore),
    /// Only the notes that the feed and an earlier fork have left in the row of a waiting change.
    Notes,
    /// The row of a stranded change, and its published document unless that may be of a lost core.
    Stranded(&'a Stranded, Option<&'a dyn MergeDocument>),
}

/// How far a change had come before the core was restored.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum BeforeRestore {
    /// It has no verdict, and the core's mark is not behind it on its chain.
    Unsent,
    /// The core's mark is behind it, but the verdict was lost or went to another copy of the folder.
    Unanswered,
    /// A core has accepted it.
    Judged,
    /// A core had accepted it, and a restore has stranded it.
    Stranded,
}

/// What a restored core, or a linked cluster, has responded to the questions after its welcome.
#[derive(Default)]
pub(crate) struct Findings {
    /// Changes that came back through linked clusters.
    pub(crate) contained: BTreeSet<ChangeId>,
    /// Waiting changes whose epoch has ended without a record of its changes.
    pub(crate) forgotten: BTreeSet<ChangeId>,
    /// Reissues of which an original has come that way, and the changes before such an original.
    pub(crate) original_contained: BTreeSet<ChangeId>,
    /// The responses to probes.
    pub(crate) runs: BTreeMap<(Origin, ShardId), SequenceRuns>,
}

pub(crate) struct RestoredCore<'a> {
    /// How far it has come with the chain of each shard, under the present name.
    pub(super) chains: BTreeMap<ShardId, &'a ChainProgress>,
    /// The shards whose chain ends in an incarnation of this folder, and not of a copy.
    pub(super) own_chains: BTreeSet<ShardId>,
    pub(super) findings: &'a Findings,
    /// Whether edges send lost changes again.
    pub(super) replay: bool,
    pub(super) cancels_originals: bool,
}

pub(crate) fn classify(local: &LocalChange<'_>, evidence: Evidence<'_>) -> Fate {
    let LocalChange { entry, is_by_number, .. } = *local;
    match evidence {
        Evidence::Verdict(Verdict::Accepted | Verdict::Repeated) => Fate::InCore,
        Evidence::Verdict(Verdict::Refused(refusal)) if entry.ties.transaction.is_some() => {
            Fate::Refused(refusal.clone())
        }
        Evidence::Verdict(Verdict::Refused(refusal)) => match refusal.kind == ProblemKind::DocumentNotFound.name() {
            true if entry.recreates => Fate::NumberUsed,
            true if entry.operation == Operation::Delete => Fate::Moot,
            _ => Fate::Refused(refusal.clone()),
        },
        Evidence::Fork(runs, found) if local.is_ambiguous(runs, found) => {
            if is_by_number {
                Fate::Unknown
            } else {
                Fate::NumberUsed
            }
        }
        Evidence::Fork(runs, ForkedChange::Taken) => judged(runs, &local.number()),
        Evidence::Fork(runs, ForkedChange::Renumbered) => match judged(runs, &local.original()) {
            Fate::InCore if is_by_number => Fate::Renumbered,
            fate => fate,
        },
        Evidence::Fork(_, ForkedChange::Apart) => Fate::NumberUsed,
        Evidence::Fork(runs, ForkedChange::Missing) if is_by_number && !runs.remembers(&entry.incarnation) => {
            Fate::Unknown
        }
        Evidence::Fork(_, ForkedChange::Missing) => Fate::Missing,
        Evidence::Restore(core, before) => core.fate(local, before),
        Evidence::Notes => match entry.withdrawn {
            Some(Withdrawal::Renumbered) => Fate::Renumbered,
            // A number proves nothing. Such a change is reapplied, and the core recognizes its original.
            _ if entry.covered && !is_by_number => Fate::InCore,
            Some(Withdrawal::Forgotten) => Fate::Unknown,
            Some(Withdrawal::Reissued) | None => Fate::Missing,
        },
        Evidence::Stranded(row, published) => {
            let is_in_core =
                row.in_core == Some(true) || published.is_some_and(|published| local.is_in(published, row));
            if is_in_core { Fate::InCore } else { Fate::Missing }
        }
    }
}

/// The fate of a change whose number the core has passed.
fn judged(runs: &SequenceRuns, number: &Original) -> Fate {
    match runs.verdict(&number.incarnation, number.sequence) {
        Some(Verdict::Accepted | Verdict::Repeated) => Fate::InCore,
        Some(Verdict::Refused(refusal)) => Fate::Refused(refusal),
        None => Fate::Unknown,
    }
}

impl LocalChange<'_> {
    pub(crate) fn place(&self) -> DocumentId {
        DocumentId { collection: self.change.collection, key: self.change.key.clone() }
    }

    /// The present name, incarnation and sequence number of the change.
    pub(super) fn number(&self) -> Original {
        let incarnation = self.entry.incarnation;
        Original { replica: self.identity.writer(&incarnation).clone(), incarnation, sequence: self.change.sequence }
    }

    /// The number under which the change was first written.
    pub(in crate::replica) fn original(&self) -> Original {
        self.change.original.clone().unwrap_or_else(|| self.number())
    }

    /// Whether the core's numbers prove nothing. In release 0.1.0, copies of a folder shared an incarnation, and the core
    /// remembered only the last one.
    fn is_ambiguous(&self, runs: &SequenceRuns, found: ForkedChange) -> bool {
        let incarnation = &self.entry.incarnation;
        let is_forgotten = runs.taken.first().is_some_and(|oldest| oldest.incarnation.number > incarnation.number);
        self.identity.is_migrated(incarnation)
            && (found == ForkedChange::Taken || (found == ForkedChange::Missing && is_forgotten && self.is_by_number))
    }

    /// The name for a reissue. `None` if the change cannot count twice: a delete, or an operation that the next one of its writer replaces.
    fn name(&self) -> Option<ChangeName> {
        let (Change { delta, epoch, sequence, .. }, incarnation) = (&self.change, &self.entry.incarnation);
        if !self.is_by_number {
            return ChangeName::of_write(delta, *epoch);
        }
        let until = self.identity.last_of_author(incarnation).filter(|_| self.entry.operation != Operation::Delete)?;
        Some(ChangeName::of_operation(self.identity.author_of(incarnation), (incarnation.number, *sequence), until))
    }

    /// Whether the next operation of the edge on the document would hide this one from a linked cluster that has both.
    pub(super) fn has_present_writer(&self) -> bool {
        self.is_by_number && self.identity.last_of_author(&self.entry.incarnation).is_none()
    }

    /// The originals that the change names when it is written again.
    pub(super) fn originals(&self) -> Vec<ChangeName> {
        let mut originals = reissue::originals(&self.entry.change);
        if self.entry.withdrawn == Some(Withdrawal::Reissued) {
            originals.extend(self.name());
        }
        // The edge may have moved back.
        originals.retain(|name| name.writer() != Some(&self.identity.author()));
        originals
    }

    /// Whether a document proves that it contains this stranded change.
    fn is_in(&self, document: &dyn MergeDocument, row: &Stranded) -> bool {
        if !self.is_by_number {
            return document.left_by(&self.change.delta).is_some_and(|version| document.includes(&version));
        }
        // Under the present name, a higher number may be that of a change which was written after this one was lost.
        let writer = self.identity.author_of(&self.entry.incarnation);
        let is_open = row.refusal.kind == RESTORED && writer != self.identity.author();
        let own = self.entry.incarnation;
        // A link can bring the change back, together with the later ones of its former writer.
        let until = match self.entry.withdrawn {
            Some(Withdrawal::Reissued) => self.identity.last_of_author(&own),
            _ => row.in_core.is_none().then_some(own.number),
        };
        let last = document.last_operation(&writer).filter(|_| is_open);
        last.is_some_and(|last| last >= (own.number, self.change.sequence) && Some(last.0) <= until)
    }
}

impl RestoredCore<'_> {
    fn fate(&self, local: &LocalChange<'_>, before: BeforeRestore) -> Fate {
        let fates = self.by_each_number(local, before);
        let id = (local.slot.position, local.entry.incarnation);
        let is_contained = self.findings.contained.contains(&id);
        // Another copy of the folder has used this number, for this change or for another one.
        let is_of_copy = is_contained && local.is_by_number && !local.identity.may_have_sent(local.slot.position);
        if before == BeforeRestore::Unsent && (is_of_copy || self.findings.forgotten.contains(&id)) {
            return Fate::Refused(in_doubt());
        }
        if is_contained || fates.iter().any(|(_, fate)| *fate == Fate::InCore) {
            return Fate::InCore;
        }
        if self.findings.original_contained.contains(&id) {
            return Fate::Renumbered;
        }
        let present = fates.into_iter().next().filter(|_| before != BeforeRestore::Unsent);
        present.map_or(Fate::Missing, |(_, fate)| fate)
    }

    /// The names about which a probe could tell more than the welcome.
    pub(super) fn names_in_doubt(&self, local: &LocalChange<'_>, before: BeforeRestore) -> Vec<Origin> {
        if self.fate(local, before) == Fate::InCore {
            return Vec::new();
        }
        let fates = self.by_each_number(local, before).into_iter();
        fates.filter(|(_, fate)| *fate == Fate::Unknown).map(|(number, _)| number.replica).collect()
    }

    /// The fate of a change under each of its numbers, the present one first. The core itself checks the numbers in the
    /// frame of an unsent change.
    fn by_each_number(&self, local: &LocalChange<'_>, before: BeforeRestore) -> Vec<(Original, Fate)> {
        let mut numbers = Vec::new();
        if matches!(before, BeforeRestore::Judged | BeforeRestore::Stranded) {
            numbers.push((local.number(), before == BeforeRestore::Judged));
            numbers.extend(local.change.original.clone().map(|original| (original, false)));
        }
        numbers.extend(local.entry.retry_of.clone().map(|retried| (retried, false)));
        let unanswered = (before == BeforeRestore::Unanswered).then(|| (local.number(), self.by_verdict(local)));
        let others = numbers
            .into_iter()
            .map(|(number, was_in_core)| (number.clone(), self.by_number(local, &number, was_in_core)));
        unanswered.into_iter().chain(others).collect()
    }

    /// The fate of a change that the core's mark has passed, which it also does after a refusal.
    fn by_verdict(&self, local: &LocalChange<'_>) -> Fate {
        let (number, shard) = (local.number(), local.slot.shard);
        let fate = self.by_number(local, &number, true);
        let verdict = self.chains.get(&shard).and_then(|chain| chain.verdict(&number.incarnation, number.sequence));
        if fate != Fate::InCore || verdict.is_some() {
            return fate;
        }
        match self.findings.runs.get(&(number.replica.clone(), shard)).map(|runs| judged(runs, &number)) {
            Some(Fate::Unknown) => Fate::Refused(in_doubt()),
            probed => probed.unwrap_or(Fate::Unknown),
        }
    }

    /// `was_in_core` says that the core had the change under this number whenever this folder sent a later one.
    fn by_number(&self, local: &LocalChange<'_>, number: &Original, was_in_core: bool) -> Fate {
        let (Original { replica, incarnation, sequence }, shard) = (number, local.slot.shard);
        // The watermarks of this cluster say nothing about the changes that another one has taken.
        if local.identity.former_cluster(incarnation).is_some() {
            return Fate::Missing;
        }
        if *replica == local.identity.replica {
            let Some(chain) = self.chains.get(&shard) else { return Fate::Missing };
            let last = chain.confirmed;
            if *incarnation == last.incarnation && *sequence <= last.mark.sequence {
                return match chain.verdict(incarnation, *sequence) {
                    Some(Verdict::Refused(refusal)) => Fate::Refused(refusal.clone()),
                    Some(Verdict::Accepted | Verdict::Repeated) | None => Fate::InCore,
                };
            }
            if incarnation.number >= last.incarnation.number {
                return Fate::Missing;
            }
            // A later incarnation of a copy proves nothing: the copy may have sent it after the restore.
            if was_in_core && self.own_chains.contains(&shard) {
                return Fate::InCore;
            }
        }
        let Some(runs) = self.findings.runs.get(&(replica.clone(), shard)) else { return Fate::Unknown };
        if let Some(Verdict::Refused(refusal)) = runs.verdict(incarnation, *sequence) {
            return Fate::Refused(refusal);
        }
        if runs.taken.iter().any(|run| run.incarnation == *incarnation && *sequence <= run.mark.sequence) {
            return Fate::InCore;
        }
        match runs.has(incarnation, *sequence) {
            true if was_in_core && self.replay => Fate::InCore,
            false if runs.remembers(incarnation) => Fate::Missing,
            // The core notes only the last reapplied change of an incarnation. Earlier ones may have been stranded.
            true | false => Fate::Unknown,
        }
    }
}
