//! The first oracle: an acknowledged write is present once, listed for a person, or removed by a known request. The hour that its
//! transaction books counts exactly if the write has arrived.

use std::collections::{BTreeMap, BTreeSet};

use skerry_model::CollectionId;

use super::super::excuse::Excuse;
use super::super::ledger::Witness;
use super::super::loss::Loss;
use super::{HOURS, JOBS, JobLedger, Mark, mark_text};

/// What the author of a write wants.
#[derive(Debug, Clone, Default)]
pub(crate) struct Intent {
    pub(crate) job: String,
    /// The plain fields to which he gives a new value.
    pub(crate) changed: Vec<String>,
    /// The plain fields that his request names with the value that he saw.
    pub(crate) repeated: Vec<String>,
    /// The marks in the form that he saves as a whole.
    pub(crate) form: Option<BTreeSet<Mark>>,
    /// Whether the rule or the schema must refuse it.
    pub(crate) is_forbidden: bool,
    /// The counter to which its transaction adds one hour.
    pub(crate) hours: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct WriteEntry {
    pub(crate) intent: Intent,
    pub(crate) witness: Option<Witness>,
    /// Whether its device showed no job.
    pub(crate) is_blind: bool,
    /// Whether somebody has retried or applied it.
    pub(crate) has_detour: bool,
    /// The cluster in which the office has applied it. Its device then no longer keeps it.
    pub(crate) applied_in: Option<usize>,
    /// Whether its device has retried it after a loss of the core that may have had it.
    pub(crate) is_retried_after_loss: bool,
    /// How many losses came before it.
    losses: u32,
    /// Whether a version at a core has had it.
    pub(super) has_arrived: bool,
    /// Whether a request that has seen it may have removed it from its job: a delete, an answer or a restore.
    pub(super) may_be_removed: bool,
    /// Whether somebody has asked to discard it as refused work. That removes nothing from its job.
    may_be_discarded: bool,
    /// Whether it was meant for a collection of the jobs that is deleted by now.
    pub(crate) is_of_deleted_collection: bool,
    /// The collection of the jobs that its device had been told about.
    pub(crate) collection: Option<CollectionId>,
    /// Whether a core was restored to a time before that collection.
    is_of_lost_collection: bool,
    /// Whether it has arrived in a conflict of a deleted job, which no read shows. It must still be there at rest.
    pub(crate) has_met_delete: bool,
    /// Whether it has arrived only because the author of another write saw it.
    pub(super) has_come_with_base: bool,
    /// Whether no surviving node had it after a loss.
    is_lost: bool,
    /// Why its transaction may be torn: a surviving node had one part alone.
    torn: Option<Excuse>,
    /// Whether it was accepted although it is forbidden, and that is excused.
    pub(super) has_passed_unchecked: bool,
}

/// What the nodes that have survived a loss have of the jobs and the hours.
#[derive(Debug, Default)]
pub(crate) struct Survivors {
    pub(crate) marks: BTreeSet<Mark>,
    pub(crate) hours: BTreeSet<String>,
}

/// A world at rest.
#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// How often each mark is in its job.
    pub(crate) shown: BTreeMap<Mark, usize>,
    /// The marks in the candidates of open conflicts.
    pub(crate) candidates: BTreeSet<Mark>,
    /// The marks of stranded changes and stranded documents.
    pub(crate) listed: BTreeSet<Mark>,
    /// The jobs of which a cluster reports that a write has counted twice.
    pub(crate) reported_doubles: BTreeSet<String>,
    /// The counters of hours of which a cluster reports that a write has counted twice.
    pub(crate) reported_double_hours: BTreeSet<String>,
    pub(crate) hours: BTreeMap<String, u64>,
}

impl JobLedger {
    pub(crate) fn next_mark(&self) -> Mark {
        Mark::try_from(self.writes.len()).expect("a world has some thousand writes")
    }

    /// Enters a write before it is sent.
    pub(crate) fn begin(&mut self, intent: Intent) -> Mark {
        let mark = self.next_mark();
        self.writes.push(WriteEntry { intent, losses: self.losses, ..WriteEntry::default() });
        mark
    }

    pub(crate) fn write(&mut self, mark: Mark) -> &mut WriteEntry {
        &mut self.writes[mark as usize]
    }

    pub(crate) fn counters(&self) -> impl Iterator<Item = &String> {
        self.writes.iter().filter_map(|write| write.intent.hours.as_ref())
    }

    /// Notes the writes that a request may remove, before it is sent.
    pub(crate) fn allow_removal(&mut self, marks: impl IntoIterator<Item = Mark>) {
        marks.into_iter().for_each(|mark| self.write(mark).may_be_removed = true);
    }

    /// Notes the refused work that a request may discard, before it is sent.
    pub(crate) fn allow_discard(&mut self, marks: impl IntoIterator<Item = Mark>) {
        marks.into_iter().for_each(|mark| self.write(mark).may_be_discarded = true);
    }

    /// Notes that the office applies a write in a cluster, before the request is sent.
    pub(crate) fn note_apply(&mut self, mark: Mark, city: usize) {
        let write = &mut self.writes[mark as usize];
        write.has_detour = true;
        write.applied_in = Some(city);
    }

    /// Notes that a shard has deleted the collection of the jobs.
    pub(crate) fn note_deleted_collection(&mut self) {
        self.writes.iter_mut().for_each(|write| write.is_of_deleted_collection = true);
    }

    /// Whether content of a job with these marks can be from a deleted collection.
    pub(crate) fn is_of_deleted_collection(&self, job: &str, marks: &[Mark]) -> bool {
        self.writes.iter().any(|write| write.is_of_deleted_collection && write.intent.job == job)
            && marks.iter().all(|mark| self.writes[*mark as usize].is_of_deleted_collection)
    }

    /// Notes the newest collection of the jobs that a restored core has. Only without links has a later collection a higher id.
    pub(crate) fn lose_collections_after(&mut self, remaining: Option<CollectionId>) {
        for write in &mut self.writes {
            write.is_of_lost_collection |= !self.is_linked && write.collection > remaining;
        }
    }

    /// Whether there are marks, and all of them were meant for a collection that a restored core lacks.
    pub(crate) fn is_of_lost_collection(&self, marks: &[Mark]) -> bool {
        !marks.is_empty() && marks.iter().all(|mark| self.writes[*mark as usize].is_of_lost_collection)
    }

    /// Whether a device that showed no job has made one of these writes.
    pub(crate) fn has_blind_write(&self, marks: &[Mark]) -> bool {
        marks.iter().any(|mark| self.writes[*mark as usize].is_blind)
    }

    /// Whether one of these writes is blind, and no core has accepted it.
    pub(crate) fn has_unsent_creation(&self, marks: &[Mark]) -> bool {
        marks.iter().map(|mark| &self.writes[*mark as usize]).any(|write| write.is_blind && !write.has_arrived)
    }

    /// Whether a version at a core has had one of these writes.
    pub(crate) fn has_any_arrived(&self, marks: &[Mark]) -> bool {
        marks.iter().any(|mark| self.writes[*mark as usize].has_arrived)
    }

    /// Notes that a form with the writes `seen` is saved after its job has left the device. If the device has created that job, and no core
    /// has accepted it, the save is a further creation. It competes with all values of the job at the core.
    pub(crate) fn note_stale_save(&mut self, mark: Mark, seen: &[Mark]) {
        if self.has_unsent_creation(seen) {
            let intent = &mut self.write(mark).intent;
            intent.changed.append(&mut intent.repeated);
        }
    }

    /// Whether a core has lost data since the write began.
    pub(crate) fn has_met_loss(&self, mark: Mark) -> bool {
        self.writes[mark as usize].losses < self.losses
    }

    /// Notes a loss. `losers` are the clusters that have lost data so far.
    pub(crate) fn lose(&mut self, loss: &Loss, losers: &[Witness], survivors: &Survivors) {
        self.losses += 1;
        for (mark, write) in (0..).zip(&mut self.writes) {
            let keepers = [write.witness, write.applied_in.map(Witness::Cluster)];
            let is_kept = survivors.marks.contains(&mark);
            write.is_lost |= !is_kept && keepers.iter().flatten().any(|keeper| losers.contains(keeper));
            write.has_arrived = is_kept;
            let Some(counter) = &write.intent.hours else { continue };
            let has_hour = survivors.hours.contains(counter);
            // The mark of a deleted job may have left no trace.
            write.has_arrived |= has_hour && write.may_be_removed;
            if write.has_arrived != has_hour {
                let part = if has_hour { format!("{HOURS}/{counter}") } else { format!("{JOBS}/{}", write.intent.job) };
                write.torn = write.torn.or(loss.excuse_for_tear([part]));
            }
        }
    }

    pub(crate) fn check_outcome(&self, outcome: &Outcome) {
        for (mark, write) in (0..).zip(&self.writes) {
            let times = outcome.shown.get(&mark).copied().unwrap_or(0);
            let is_present = times > 0 || outcome.candidates.contains(&mark);
            if times > 1 && outcome.reported_doubles.contains(&write.intent.job) {
                self.findings.excuse(Excuse::DoubleIsListed, self.name(mark), "a cluster lists its job as repeated");
            } else if times > 1 {
                self.judge_double(mark, "at rest");
            } else if write.witness.is_some() && !is_present && !outcome.listed.contains(&mark) {
                self.judge_absence(mark, "at rest, and it is not listed");
            }
            self.check_hours(mark, outcome);
        }
    }

    fn check_hours(&self, mark: Mark, outcome: &Outcome) {
        let write = &self.writes[mark as usize];
        let Some(counter) = &write.intent.hours else { return };
        let found = outcome.hours.get(counter).copied().unwrap_or(0);
        // A link lists the job's part of a transaction that it cannot merge, and an erasure drops that part.
        let may_be_alone = (self.is_linked && outcome.listed.contains(&mark)) || self.may_be_erased(&write.intent.job);
        if found == u64::from(write.has_arrived) || (found == 1 && may_be_alone) {
            return;
        }
        let evidence = format!("its transaction has added {found} hours; {write:?}");
        match write.torn {
            Some(excuse) if found <= 1 => self.findings.excuse(excuse, self.name(mark), evidence),
            _ if found == 1 && self.is_erased_in_drill(&write.intent.job) => {
                self.findings.excuse(Excuse::UnnoticedDrill, self.name(mark), evidence);
            }
            _ if found > 1 && outcome.reported_double_hours.contains(counter) => {
                self.findings.excuse(
                    Excuse::DoubleIsListed,
                    self.name(mark),
                    "a cluster lists its counter as repeated",
                );
            }
            _ if found == 0 && write.has_come_with_base => {
                self.findings.excuse(Excuse::PutCreatesWholeDocument, self.name(mark), evidence);
            }
            _ if found > 1 && write.is_retried_after_loss => {
                self.findings.excuse(Excuse::RetriedAfterLoss, self.name(mark), evidence);
            }
            _ => self.findings.fail(format!("{} is torn or doubled: {evidence}", self.name(mark))),
        }
    }

    /// Judges that a write is missing from its job. `when` completes the message.
    pub(crate) fn judge_absence(&self, mark: Mark, when: &str) {
        let write = &self.writes[mark as usize];
        let is_discarded = write.may_be_discarded && !write.has_arrived;
        // A shard can delete the collection before it has made the versions of a committed transaction.
        let is_overtaken =
            write.is_of_deleted_collection && !write.has_arrived && matches!(write.witness, Some(Witness::Cluster(_)));
        if write.may_be_removed || is_discarded || self.may_be_erased(&write.intent.job) {
            return;
        }
        let (excuse, evidence) = if self.is_erased_in_drill(&write.intent.job) {
            (Excuse::UnnoticedDrill, "a practice restore has erased its job".to_owned())
        } else if is_overtaken {
            (Excuse::DeletedWithCollection, "its collection was deleted before it had a version".to_owned())
        } else if write.is_lost {
            (Excuse::LostWithCore, "no surviving node had it".to_owned())
        } else {
            return self.findings.fail(format!("{} is missing {when}; {write:?}", self.name(mark)));
        };
        self.findings.excuse(excuse, self.name(mark), format!("it is missing {when}: {evidence}"));
    }

    /// Judges that a write is in its job more than once.
    pub(super) fn judge_double(&self, mark: Mark, when: &str) {
        let write = &self.writes[mark as usize];
        match write.is_retried_after_loss {
            true => {
                let evidence = format!("it counts twice {when}: its device has retried it");
                self.findings.excuse(Excuse::RetriedAfterLoss, self.name(mark), evidence);
            }
            false => self.findings.fail(format!("{} counts twice {when}; {write:?}", self.name(mark))),
        }
    }

    pub(crate) fn name(&self, mark: Mark) -> String {
        format!("the write {}", mark_text(&self.writes[mark as usize].intent.job, mark))
    }
}
