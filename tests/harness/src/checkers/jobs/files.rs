//! The files of jobs. An acknowledged file can be read while its job names it, and only by those whose rights have covered it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde_json::Value;
use skerry_model::ClusterId;
use skerry_model::attachment::PART_BYTES;

use super::super::excuse::Excuse;
use super::super::ledger::Witness;
use super::rights::is_only_for_office;
use super::versions::JobVersion;
use super::{Erasure, JobLedger, Mark, Requests, mark_text, marks_in};

const NAME_PREFIX: &str = "skerry-file:";
/// The field in which the office keeps a file for itself.
pub(crate) const INTERNAL: &str = "internal";

#[derive(Debug, Default)]
pub(crate) struct FileEntry {
    pub(crate) content: Bytes,
    /// Who has acknowledged the bytes.
    pub(crate) witness: Option<Witness>,
    /// Since when a node of each cluster has it, in milliseconds since 1970.
    pub(crate) stored_ms: BTreeMap<ClusterId, i64>,
    /// Whether the delete of its collection may have removed it for good.
    may_be_removed: bool,
    /// How many erasures of its job's history had ended when it was entered.
    erasures_before: u32,
    /// Whether such an erasure may have come between its upload and its first name.
    was_erased_unnamed: bool,
    /// How many erasures of its job's history had ended when its job named it last.
    erasures_while_named: u32,
    /// Whether such an erasure may have come between its removal and the write of a technician who has borrowed its name.
    was_erased_before_borrowed: bool,
    /// Whether its witness has lost it, and no surviving node had it afterwards.
    pub(crate) is_lost: bool,
    /// Whether it was made for the field [`INTERNAL`], and no technician could read a version that has it there.
    pub(crate) is_internal: bool,
    /// Whether a version of its job has named it. Only then can a device know its name.
    pub(crate) was_named: bool,
    /// The writes in which technicians have named it while it was internal.
    pub(crate) borrowed_in: Vec<Mark>,
    /// Since when its job does not name it, in milliseconds since 1970. `None` while it does.
    pub(crate) unnamed_since_ms: Option<i64>,
    /// The longest time after which it got its name, or got it back.
    longest_unnamed: Duration,
}

/// One file in 32 has two parts.
pub(crate) fn content(job: &str, mark: Mark) -> Bytes {
    let times = if mark % 32 == 31 { 60_000 } else { 1 + mark as usize % 90 };
    format!("file {};", mark_text(job, mark)).repeat(times).into()
}

pub(crate) fn name_of(content: &[u8]) -> String {
    format!("{NAME_PREFIX}{}:{}", blake3::hash(content), content.len())
}

/// The names of the files in a job.
pub(crate) fn names_in(job: &Value) -> impl Iterator<Item = &str> {
    let values = job.as_object().into_iter().flat_map(serde_json::Map::values);
    values.filter_map(Value::as_str).filter(|text| text.starts_with(NAME_PREFIX))
}

impl JobLedger {
    /// Enters a file before it is sent. Returns its name.
    pub(crate) fn begin_file(&mut self, job: &str, content: Bytes, now_ms: i64) -> String {
        let name = name_of(&content);
        let erasures_before = self.job(job).history_erasures.ended;
        let entry = FileEntry { content, erasures_before, unnamed_since_ms: Some(now_ms), ..FileEntry::default() };
        self.files.entry((job.to_owned(), name.clone())).or_insert(entry);
        name
    }

    pub(crate) fn file(&mut self, job: &str, name: &str) -> &mut FileEntry {
        self.files.get_mut(&(job.to_owned(), name.to_owned())).expect("each name in a job was entered")
    }

    /// Notes the delete of the collection. Its restore must bring back only the named files that its `home` had by `restored_ms`.
    pub(crate) fn allow_removal_of_files(&mut self, home: ClusterId, restored_ms: i64) {
        for file in self.files.values_mut() {
            file.may_be_removed |= !file.was_named || file.stored_ms.get(&home).is_none_or(|ms| *ms > restored_ms);
        }
    }

    /// Whether these bytes are a part of a file of `job` that a writer has copied to another job, which is not erased. Notes the excuse.
    pub(crate) fn excuse_copy(&mut self, job: &str, bytes: &[u8]) -> bool {
        // An object in a store has one more byte at its beginning, and a faulty store may have kept only its first half.
        let has_part =
            |content: &Bytes| content.chunks(PART_BYTES).any(|part| bytes == part || part.starts_with(&bytes[1..]));
        let copies = self.files.iter().filter(|((other, _), file)| other != job && has_part(&file.content));
        let copies = Vec::from_iter(copies.map(|(copy, _)| copy.clone()));
        let kept =
            copies.into_iter().find(|(other, _)| !matches!(self.job(other).erasure, Erasure::Acknowledged { .. }));
        if let Some((other, name)) = &kept {
            self.findings.excuse(
                Excuse::FileWasCopied,
                format!("{name} of job {job}"),
                format!("job {other} has it too"),
            );
        }
        kept.is_some()
    }

    pub(super) fn follow_files(&mut self, job: &str, before: &Value, version: &JobVersion) {
        let Requests { begun: erasures, ended } = self.job(job).history_erasures;
        for name in names_in(before) {
            let file = self.file(job, name);
            file.unnamed_since_ms = Some(version.now_ms);
            file.erasures_while_named = ended;
        }
        for name in names_in(&version.content) {
            let file = self.file(job, name);
            file.was_erased_unnamed |= !file.was_named && file.witness.is_some() && erasures > file.erasures_before;
            let is_borrowed = !file.borrowed_in.is_empty() && !names_in(before).any(|named| named == name);
            file.was_erased_before_borrowed |= is_borrowed && erasures > file.erasures_while_named;
            let unnamed_ms = file.unnamed_since_ms.take().map_or(0, |since_ms| version.now_ms - since_ms);
            file.longest_unnamed = file.longest_unnamed.max(Duration::from_millis(unnamed_ms.unsigned_abs()));
            file.was_named = true;
            file.is_internal &= version.content[INTERNAL] != name || is_only_for_office(&version.content);
            if version.is_before_upgrade && version.content[INTERNAL] != name && std::mem::take(&mut file.is_internal) {
                self.findings.excuse(
                    Excuse::NamedBeforeUpgrade,
                    format!("{name} of job {job}"),
                    "a technician has named it",
                );
            }
        }
    }

    /// Whether these writes may name a file that no retained version shows to their writer. Either a technician has borrowed a name before
    /// them, or the job has lost a file for longer than the windows keep its versions.
    pub(crate) fn has_hidden_name(&self, job: &str, marks: &[Mark], now_ms: i64) -> bool {
        let is_borrowed =
            |file: &FileEntry| file.borrowed_in.first().is_some_and(|first| marks.iter().any(|mark| mark >= first));
        let is_forgotten = |file: &FileEntry| file.was_named && self.has_outlasted_history(file, now_ms);
        self.files.iter().any(|((of, _), file)| of == job && (is_borrowed(file) || is_forgotten(file)))
    }

    /// Whether one of these writes has made a file that has been without a name for longer than the history reaches.
    pub(crate) fn has_old_file(&self, job: &str, marks: &[Mark], now_ms: i64) -> bool {
        let is_own = |file: &FileEntry| marks_in(&file.content).first().is_some_and(|mark| marks.contains(mark));
        self.files.iter().any(|((of, _), file)| of == job && is_own(file) && self.has_outlasted_history(file, now_ms))
    }

    fn has_outlasted_history(&self, file: &FileEntry, now_ms: i64) -> bool {
        let unnamed = file.unnamed_since_ms.map(|since_ms| Duration::from_millis(now_ms.abs_diff(since_ms)));
        unnamed.zip(self.history).is_some_and(|(unnamed, history)| unnamed > history)
    }

    /// Whether one of these writes has, or builds on, a file that a technician has made or borrowed. After a loss, any name may be new to a cluster.
    pub(crate) fn has_file_in(&self, job: &str, marks: &[Mark]) -> bool {
        let is_earlier = |mark: &Mark| marks.iter().any(|own| own >= mark);
        let is_of_device = |file: &FileEntry| {
            !matches!(file.witness, Some(Witness::Cluster(_)))
                && marks_in(&file.content).first().is_some_and(is_earlier)
        };
        let is_borrowed = |file: &FileEntry| file.borrowed_in.iter().any(is_earlier);
        self.files
            .iter()
            .any(|((of, _), file)| of == job && (is_of_device(file) || is_borrowed(file) || self.losses > 0))
    }

    /// Judges that a technician has got the bytes of a file.
    pub(crate) fn judge_download(&mut self, job: &str, name: &str, reader: &str) {
        if self.file(job, name).is_internal {
            self.findings.fail(format!("{reader} has got the internal {name} of job {job}"));
        }
    }

    /// Why a named file may be unreadable, although its bytes were acknowledged.
    pub(crate) fn excuse_for_file(&mut self, job: &str, name: &str) -> Option<Excuse> {
        let was_erased = self.job(job).was_erased;
        let kept = self.unnamed_files_kept;
        match self.file(job, name) {
            file if file.was_erased_before_borrowed => Some(Excuse::FileOfErasedJob),
            // A job can outlast its erasure in a loss, but its files may be deleted by then.
            _ if was_erased => Some(Excuse::FileOfErasedJob),
            file if file.may_be_removed => Some(Excuse::DeletedWithCollection),
            file if file.was_erased_unnamed => Some(Excuse::FileErasedBeforeItsName),
            file if file.is_lost => Some(Excuse::LostWithCore),
            file if kept.is_some_and(|kept| file.longest_unnamed > kept) => Some(Excuse::FileOutlivedWindows),
            _ => None,
        }
    }

    pub(crate) fn judge_unreadable(&mut self, job: &str, name: &str, evidence: &str) {
        let FileEntry { witness, content, .. } = self.file(job, name);
        let subject = format!("the {:.24}… of job {job}, from {witness:?}", String::from_utf8_lossy(content));
        match self.excuse_for_file(job, name) {
            Some(excuse) => self.findings.excuse(excuse, subject, evidence),
            None => self.findings.fail(format!("{subject} cannot be read: {evidence}")),
        }
    }
}
