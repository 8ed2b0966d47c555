//! Judges each version of a job as a cluster makes it. So a finding names the version and the writer that have caused it.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::Value;

use super::super::excuse::Excuse;
use super::rights::{against_rights, against_rule};
use super::{ENDS, Erasure, JobLedger, Mark, NOTES, UNSURE, marks_in};

/// The plain fields that people set. The resolver sets others.
const FIELDS: [&str; 7] = ["to", "team", "status", "stage", "price", "customer", ENDS];
/// More than a clock within the fault model is ahead.
const AHEAD_MS_MAX: i64 = 600;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Writer {
    Technician(String),
    Office,
    /// Applies refused work, and writes nothing else.
    Dispatcher,
    /// Deletes by a filter, and undoes that.
    Bulk,
    /// Restores collections.
    Operator,
    /// An expiry, an erasure, an epoch, a settlement or a link.
    Core,
}

impl Writer {
    /// Whether this writer brings earlier content back, by a restore of the collection or by an undo.
    const fn restores(&self) -> bool {
        matches!(self, Self::Operator | Self::Bulk)
    }
}

/// What a collection checks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Checks {
    #[default]
    InForce,
    /// The operator has not set them yet.
    Missing,
}

#[derive(Debug, Clone)]
pub(crate) struct JobVersion {
    pub(crate) writer: Writer,
    /// Null if the job is deleted.
    pub(crate) content: Value,
    /// The marks in its content and in the changes that it merges.
    pub(crate) marks: BTreeSet<Mark>,
    pub(crate) conflicts: u32,
    /// Whether a conflict waits for a person.
    pub(crate) waits: bool,
    pub(crate) is_erased: bool,
    pub(crate) checks: Checks,
    /// Whether its cluster may still have had the format of the previous release.
    pub(crate) is_before_upgrade: bool,
    /// The true time, in milliseconds since 1970.
    pub(crate) now_ms: i64,
}

/// One job in one cluster, up to its newest version.
#[derive(Debug, Default)]
pub(crate) struct JobHistory {
    newest: Value,
    last_content: Value,
    /// The true time of its last delete, in milliseconds since 1970.
    deleted_ms: i64,
    waits: bool,
    /// Whether a conflict waited when a bulk change deleted the job, and nobody has written since.
    waited_at_bulk_delete: bool,
    /// The writes that have arrived here.
    arrived: BTreeSet<Mark>,
}

impl JobHistory {
    pub(crate) const fn content(&self) -> &Value {
        &self.newest
    }

    /// The writes that the delete of the job or of its collection has seen.
    pub(crate) fn arrived(&self) -> impl Iterator<Item = Mark> {
        self.arrived.iter().copied()
    }
}

impl JobLedger {
    /// Takes a version whose predecessors are unknown, as after a restore.
    pub(crate) fn adopt(&mut self, key: &str, history: &mut JobHistory, version: JobVersion) {
        // A cluster can crash between the commit of a version and its first apply. Then nobody has noted what it removes.
        if version.content.is_null() {
            let may_delete = version.writer != Writer::Core || !history.newest[ENDS].is_null();
            if may_delete && !version.is_erased && !history.newest.is_null() {
                self.allow_delete(key, history);
            }
        } else if version.writer.restores() {
            self.allow_restore(history, &version);
        }
        self.advance(key, history, version);
    }

    fn advance(&mut self, key: &str, history: &mut JobHistory, version: JobVersion) {
        version.marks.iter().for_each(|mark| self.write(*mark).has_arrived = true);
        self.follow_files(key, &history.newest, &version);
        self.job(key).was_erased |= version.is_erased;
        history.arrived.extend(version.marks);
        history.waits = version.waits;
        if !version.content.is_null() {
            history.last_content = version.content.clone();
        } else if !history.newest.is_null() {
            history.deleted_ms = version.now_ms;
        }
        history.newest = version.content;
    }

    /// Checks the next version of a job.
    pub(crate) fn judge(&mut self, key: &str, history: &mut JobHistory, version: JobVersion) {
        let change =
            format!("{:?} has changed job {key} from {} to {}", version.writer, history.newest, version.content);
        let shown = marks_in(version.content.to_string().as_bytes());
        let new = &version.marks - &history.arrived;
        self.check_writer(history, &version, &change);
        if history.newest.is_null() {
            self.note_creation(&new, &version.writer);
        }
        self.check_forbidden(&shown, version.checks, &change);
        self.check_undo(key, history, &version);
        if version.content.is_null() && version.conflicts > 0 {
            // Over a link, a delete can arrive after the writes that it has not seen.
            let is_linked = self.is_linked;
            history
                .arrived()
                .filter(|_| is_linked)
                .chain(new.iter().copied())
                .for_each(|mark| self.write(mark).has_met_delete = true);
        }
        if version.is_erased {
            self.check_erasure(key);
        } else if version.content.is_null() && !history.newest.is_null() {
            self.note_delete(key, history, &version, &change);
        } else if version.writer.restores() {
            self.allow_restore(history, &version);
        } else if !version.content.is_null() {
            self.check_detour(&new, &history.newest, &version, &change);
            self.check_notes(key, &version.content);
            self.check_marks(&shown, history.arrived().chain(new), version.conflicts, &change);
        }
        self.advance(key, history, version);
    }

    fn check_writer(&self, history: &JobHistory, version: &JobVersion, change: &str) {
        let Writer::Technician(name) = &version.writer else { return };
        if history.newest == version.content {
            return;
        }
        let deleted_for = Duration::from_millis(version.now_ms.abs_diff(history.deleted_ms));
        let is_forgotten = history.newest.is_null() && self.rejoin_window.is_some_and(|window| deleted_for >= window);
        let last_content = if is_forgotten { &Value::Null } else { &history.last_content };
        if let Some(wrong) = against_rights(name, last_content, &version.content) {
            self.findings.fail(format!("{name} has {wrong}: {change}"));
        } else if let Some(wrong) = against_rule(&history.newest, &version.content) {
            self.judge_unchecked(version.checks, &format!("{name} has {wrong}: {change}"));
        }
    }

    /// If a detour creates a job, the other `new` writes are those that its author saw.
    fn note_creation(&mut self, new: &BTreeSet<Mark>, writer: &Writer) {
        let Some(&own) = new.last().filter(|own| self.write(**own).has_detour) else { return };
        for &mark in new.range(..own) {
            let is_in_form = self.write(own).intent.form.as_ref().is_some_and(|form| form.contains(&mark));
            self.write(mark).has_come_with_base |= is_in_form || *writer == Writer::Dispatcher;
        }
    }

    fn check_forbidden(&mut self, shown: &[Mark], checks: Checks, change: &str) {
        for &mark in shown {
            let write = self.write(mark);
            if !write.intent.is_forbidden || std::mem::replace(&mut write.has_passed_unchecked, true) {
                continue;
            }
            if write.has_come_with_base {
                self.findings.excuse(Excuse::PutCreatesWholeDocument, self.name(mark), change);
            } else {
                self.judge_unchecked(checks, &format!("the core has accepted {}: {change}", self.name(mark)));
            }
        }
    }

    fn judge_unchecked(&self, checks: Checks, wrong: &str) {
        match checks {
            Checks::InForce => self.findings.fail(wrong),
            Checks::Missing => {}
        }
    }

    fn check_erasure(&mut self, key: &str) {
        match self.job(key) {
            job if job.erasure != Erasure::None => {}
            job if job.is_erased_in_drill => {
                self.findings.excuse(Excuse::UnnoticedDrill, format!("job {key}"), "nobody has erased it here");
            }
            _ => self.findings.fail(format!("job {key} was erased without a request")),
        }
    }

    fn note_delete(&mut self, key: &str, history: &JobHistory, version: &JobVersion, change: &str) {
        if version.writer == Writer::Core {
            let ends = history.newest[ENDS].as_str().and_then(|text| text.parse::<jiff::Timestamp>().ok());
            let is_due = |now_ms| ends.is_some_and(|ends| ends.as_millisecond() <= now_ms);
            let subject = format!("job {key} at {}", version.now_ms);
            if !is_due(version.now_ms + AHEAD_MS_MAX) {
                if self.is_linked && self.job(key).was_deleted {
                    // The delete has got its permission in the cluster that it comes from.
                    return;
                }
                self.findings.fail(format!("a job was deleted before its time, and without a request: {change}"));
            }
            if history.waits && !history.newest[UNSURE].is_null() && !self.job(key).was_deleted {
                self.findings.fail(format!("an expiry has ended the question about {subject}: {change}"));
            }
        }
        self.allow_delete(key, history);
    }

    fn allow_delete(&mut self, key: &str, history: &JobHistory) {
        self.job(key).was_deleted = true;
        self.allow_removal(history.arrived());
    }

    fn allow_restore(&mut self, history: &JobHistory, version: &JobVersion) {
        let shown = marks_in(version.content.to_string().as_bytes());
        self.allow_removal(history.arrived().filter(|mark| !shown.contains(mark)));
    }

    fn check_undo(&self, key: &str, history: &mut JobHistory, version: &JobVersion) {
        let is_bulk = version.writer == Writer::Bulk;
        if is_bulk && history.waited_at_bulk_delete && !version.content.is_null() && !version.waits {
            self.findings.fail(format!("an undo has dropped the conflict of job {key} at {}", version.now_ms));
        }
        history.waited_at_bulk_delete = is_bulk && history.waits && version.content.is_null();
    }

    /// The fifth oracle. `new` are the writes that arrive with this version.
    fn check_detour(&mut self, new: &BTreeSet<Mark>, before: &Value, version: &JobVersion, change: &str) {
        let writes = Vec::from_iter(new.iter().map(|mark| (*mark, &self.writes[*mark as usize])));
        let is_by_person = matches!(version.writer, Writer::Technician(_) | Writer::Dispatcher);
        if !is_by_person || before.is_null() || writes.iter().all(|(_, write)| !write.has_detour) {
            return;
        }
        for field in FIELDS.into_iter().filter(|field| before[*field] != version.content[*field]) {
            let has = |fields: &[String]| fields.iter().any(|it| it == field);
            // On the direct route, a repeated value is a confirmation.
            if writes.iter().any(|(_, it)| has(&it.intent.changed) || (!it.has_detour && has(&it.intent.repeated))) {
                continue;
            }
            self.findings.fail(format!("a retry or an apply of {new:?} has changed {field}: {change}"));
        }
    }

    /// People type only marks and spaces.
    fn check_notes(&self, key: &str, content: &Value) {
        let Some(notes) = content[NOTES].as_str() else { return };
        let marker = super::marker(key);
        let is_marks = |word: &str| {
            let mut marks = word.split_inclusive('x');
            marks.all(|mark| mark.starts_with(&marker) && marks_in(mark.as_bytes()).len() == 1)
        };
        if !notes.split(' ').all(is_marks) {
            self.findings.fail(format!("the notes of job {key} have a word that nobody has typed: {notes:?}"));
        }
    }

    /// The first oracle, while the world runs. A link may still cancel a duplicate or list a write, so it has time until the end.
    fn check_marks(&self, shown: &[Mark], arrived: impl Iterator<Item = Mark>, conflicts: u32, change: &str) {
        if self.is_linked {
            return;
        }
        let when = format!("since {change}");
        let mut distinct = BTreeSet::new();
        shown.iter().filter(|mark| !distinct.insert(**mark)).for_each(|mark| self.judge_double(*mark, &when));
        if conflicts == 0 {
            arrived.filter(|mark| !distinct.contains(mark)).for_each(|mark| self.judge_absence(mark, &when));
        }
    }
}
