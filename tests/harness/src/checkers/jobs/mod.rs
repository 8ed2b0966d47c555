//! What must hold for the jobs of a company, on which all features act. The ledger knows only requests, answers and the JSON of
//! documents, and shares no code with the product.
//!
//! Each write leaves a *mark* in its job: as a field, as an item of a list, or as a word of a text. A mark begins with the job's
//! *marker*, which is also in its field `customer` and in its files. There are five oracles:
//!
//! 1. An acknowledged write is present once, listed for a person, or removed by a known request (`writes.rs`).
//! 2. The marker of an erased job is in no row or object, unless `erase status` names the holder.
//! 3. Nobody receives or writes what his rights and the write rule do not cover (`rights.rs`).
//! 4. After an acknowledgement, a read at another node sees the write, the file or the decision.
//! 5. A retry or an apply changes no field that its author left alone (`versions.rs`).
//!
//! `simulation/edges/crews` makes the requests, and checks the oracles that need a replica.

pub(crate) mod files;
pub(crate) mod rights;
#[cfg(test)]
mod tests;
pub(crate) mod versions;
pub(crate) mod writes;

use std::collections::BTreeMap;
use std::time::Duration;

use memchr::memmem;

use self::files::FileEntry;
use self::writes::WriteEntry;
use super::excuse::Findings;

pub(crate) const JOBS: &str = "jobs";
/// The collection of counters, one for each booked hour.
pub(crate) const HOURS: &str = "hours";
/// In the keys and the content of the jobs that no technician may ever read.
pub(crate) const SECRET: &str = "secret";
/// The list and the text field of a job.
pub(crate) const LINES: &str = "lines";
pub(crate) const NOTES: &str = "notes";
/// The field with the time at which a job expires.
pub(crate) const ENDS: &str = "ends";
/// The field that the resolver of `tests/resolver` sets with its question.
pub(crate) const UNSURE: &str = "unsure";

/// The number of a write, in the order in which the writes began.
pub(crate) type Mark = u32;

/// One word for a text search.
pub(crate) fn marker(job: &str) -> String {
    format!("of{job}job")
}

pub(crate) fn mark_text(job: &str, mark: Mark) -> String {
    format!("{}-{mark}x", marker(job))
}

/// The marks in JSON or in the bytes of a change, each as often as it occurs.
pub(crate) fn marks_in(bytes: &[u8]) -> Vec<Mark> {
    const BEFORE: &[u8] = b"job-";
    let mark_at = |at: usize| {
        let rest = &bytes[at + BEFORE.len()..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        str::from_utf8(&rest[..digits]).ok().filter(|_| rest.get(digits) == Some(&b'x'))?.parse().ok()
    };
    memmem::find_iter(bytes, BEFORE).filter_map(mark_at).collect()
}

#[derive(Debug, Default)]
pub(crate) struct JobLedger {
    pub(crate) findings: Findings,
    /// Whether versions also arrive from other clusters.
    pub(crate) is_linked: bool,
    /// How often a core has lost data.
    pub(crate) losses: u32,
    /// The shortest time for which a cluster keeps a file that has lost its name.
    pub(crate) unnamed_files_kept: Option<Duration>,
    /// The shortest time for which a cluster remembers a deleted job.
    rejoin_window: Option<Duration>,
    /// The shortest time for which a cluster keeps old versions.
    history: Option<Duration>,
    /// Indexed by their marks.
    writes: Vec<WriteEntry>,
    jobs: BTreeMap<String, JobEntry>,
    /// By job and name.
    pub(crate) files: BTreeMap<(String, String), FileEntry>,
}

#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct Requests {
    pub(crate) begun: u32,
    pub(crate) ended: u32,
}

/// The requests about a whole job.
#[derive(Debug, Default)]
pub(crate) struct JobEntry {
    pub(crate) history_erasures: Requests,
    pub(crate) erasure: Erasure,
    /// Whether a practice restore has erased the job, and the original was lost before it had noticed that restore.
    pub(crate) is_erased_in_drill: bool,
    /// Whether some cluster has applied its erasure.
    pub(crate) was_erased: bool,
    /// Whether a request or an expiry has deleted it in some cluster.
    was_deleted: bool,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Erasure {
    #[default]
    None,
    /// It may have happened.
    Requested,
    Acknowledged {
        city: usize,
        /// With a marker in an archive, it outlasts a loss.
        is_marked: bool,
    },
}

impl JobLedger {
    pub(crate) fn add_cluster(&mut self, is_linked: bool, history: Duration, rejoin_window: Duration) {
        self.rejoin_window = self.rejoin_window.into_iter().chain([rejoin_window]).min();
        self.history = self.history.into_iter().chain([history]).min();
        self.is_linked = is_linked;
        self.unnamed_files_kept = self.unnamed_files_kept.into_iter().chain([history + rejoin_window]).min();
    }

    pub(crate) fn job(&mut self, key: &str) -> &mut JobEntry {
        self.jobs.entry(key.to_owned()).or_default()
    }

    pub(crate) fn jobs(&self) -> impl Iterator<Item = (&String, &JobEntry)> {
        self.jobs.iter()
    }

    /// Whether an erasure may have dropped the job with all its writes and files.
    pub(crate) fn may_be_erased(&self, key: &str) -> bool {
        self.jobs.get(key).is_some_and(|job| job.erasure != Erasure::None)
    }

    fn is_erased_in_drill(&self, key: &str) -> bool {
        self.jobs.get(key).is_some_and(|job| job.is_erased_in_drill)
    }
}
