//! What an edge knows about its files, and what follows from it: which to transfer next, to evict and to delete. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_api::attachments::FileId;
use skerry_api::attachments::bodies::AttachmentStatus;
use skerry_api::tasks::Instant;
use skerry_model::attachment::Attachment;
use skerry_model::request::Address;
use skerry_model::{CollectionName, Nonce, Timeline};
use tokio::sync::Semaphore;

use super::limits::{
    ARRIVAL_PAUSE_MS_MAX, FILE_WEIGHT_MIN, NEW_FOR_MS, RETRY_PAUSES, SMALL_FILE_BYTES_MAX, WANTED_MAX,
};
use crate::keys::attachment::{FileState, StoredFile};
use crate::limits::KEPT_MS;
use crate::replica::attachments::Standing;

#[derive(Clone, Copy)]
pub(super) struct Now {
    pub(super) instant: Instant,
    pub(super) ms: u64,
    /// The monotonic clock.
    pub(super) counted_ms: u64,
    pub(super) timeline: Option<Timeline>,
}

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) blob: Nonce,
    pub(super) row: StoredFile,
    /// Held while the blob is used or the row is changed.
    pub(super) turn: Arc<Semaphore>,
    /// When the row was written, if that was in this run.
    pub(super) written: Option<Instant>,
    /// The monotonic clock when the row was written or loaded.
    pub(super) counted_ms: u64,
    pub(super) used_ms: u64,
    pub(super) sent_bytes: u64,
    /// Whether neither the core nor this edge has named it at the last offer.
    pub(super) is_abandoned: bool,
}

impl Entry {
    pub(super) fn new(blob: Nonce, row: StoredFile, counted_ms: u64) -> Self {
        Self {
            blob,
            counted_ms,
            used_ms: row.since_ms,
            row,
            turn: Arc::new(Semaphore::new(1)),
            written: None,
            sent_bytes: 0,
            is_abandoned: false,
        }
    }

    pub(super) fn is_unsent(&self, now: Now) -> bool {
        match self.row.state {
            FileState::Unsent => true,
            FileState::Sent(timeline) => Some(timeline) != now.timeline,
            FileState::Arriving | FileState::Partial | FileState::Cached => false,
        }
    }

    pub(super) const fn is_complete(&self) -> bool {
        !matches!(self.row.state, FileState::Arriving | FileState::Partial)
    }

    /// How long the edge has run since the file has entered its state, in milliseconds.
    pub(super) const fn ran_ms(&self, now: Now) -> u64 {
        self.row.ran_ms.saturating_add(now.counted_ms.saturating_sub(self.counted_ms))
    }

    /// An own file is kept until the edge has run for a day, like its changes: the application may still name the file, and a restored
    /// core may need it. No wrong clock ends that day early.
    pub(super) fn is_kept(&self, now: Now) -> bool {
        self.is_own() && self.ran_ms(now) < KEPT_MS
    }

    /// Whether a kept file may exceed the limit of the cache. The day counts by the wall clock, because a device may run rarely.
    fn is_new(&self, now: Now) -> bool {
        self.is_kept(now) && (now.ms < self.row.since_ms.saturating_add(KEPT_MS) || self.ran_ms(now) < NEW_FOR_MS)
    }

    const fn is_own(&self) -> bool {
        !matches!(self.row.state, FileState::Partial | FileState::Cached)
    }

    /// Whether the core has it, or the application has given up attaching it.
    pub(super) fn is_replaceable(&self, now: Now) -> bool {
        !self.is_unsent(now)
            && (self.row.state != FileState::Arriving || now.ms > self.used_ms.saturating_add(ARRIVAL_PAUSE_MS_MAX))
    }

    pub(super) fn is_needless(&self, standing: Standing, now: Now) -> bool {
        match standing {
            Standing::Erased => true,
            Standing::Unnamed => !self.is_kept(now) && (self.is_abandoned || !self.is_unsent(now)),
            Standing::Named | Standing::Changing => self.row.state == FileState::Arriving && !self.is_kept(now),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    Up,
    Down,
}

pub(super) const fn is_large(file: &FileId) -> bool {
    file.name.size() > SMALL_FILE_BYTES_MAX
}

pub(super) fn weight(file: &FileId) -> u64 {
    file.name.size().max(FILE_WEIGHT_MIN)
}

/// A transfer that waits.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) direction: Direction,
    pub(super) since: Instant,
    pub(super) due: Instant,
    pub(super) error: Option<String>,
}

#[derive(Default)]
pub(super) struct Index {
    pub(super) files: BTreeMap<FileId, Entry>,
    pub(super) jobs: BTreeMap<FileId, Job>,
    pub(super) unsent_copy_requests: u64,
    /// Why the core has not taken one of them.
    pub(super) copy_error: Option<String>,
}

impl Index {
    pub(super) fn of(stored: Vec<(Nonce, StoredFile)>, counted_ms: u64) -> Self {
        let mut index = Self::default();
        stored
            .into_iter()
            .for_each(|(blob, row)| drop(index.files.insert(row.file.clone(), Entry::new(blob, row, counted_ms))));
        index
    }

    pub(super) fn status(&self, now: Now) -> AttachmentStatus {
        let mut status = AttachmentStatus::default();
        for (file, entry) in &self.files {
            status.stored_bytes += file.name.size();
            if entry.is_unsent(now) && !entry.is_abandoned {
                status.unsent += 1;
                status.unsent_bytes += file.name.size() - entry.sent_bytes;
            }
        }
        status.unsent += self.unsent_copy_requests;
        status.missing = self.jobs.values().filter(|job| job.direction == Direction::Down).count() as u64;
        status.error = self.jobs.values().find_map(|job| job.error.clone()).or_else(|| self.copy_error.clone());
        status
    }

    /// Lets a transfer begin at once.
    pub(super) fn schedule(&mut self, file: FileId, direction: Direction, now: Now) {
        self.jobs.insert(file, Job { direction, since: now.instant, due: now.instant, error: None });
    }

    /// Replaces the downloads of a document.
    pub(super) fn want(&mut self, at: &Address, json: &[u8], now: Now) {
        for file in of_document(&self.jobs, at) {
            if self.jobs[&file].direction == Direction::Down {
                self.jobs.remove(&file);
            }
        }
        for file in Attachment::named_in(json).map(|name| FileId { at: at.clone(), name }) {
            if self.jobs.len() < WANTED_MAX && !self.files.get(&file).is_some_and(Entry::is_complete) {
                self.schedule(file, Direction::Down, now);
            }
        }
    }

    pub(super) fn next(&self, queue: (Direction, bool)) -> Option<(FileId, Job)> {
        let waiting = self.jobs.iter().filter(|(file, job)| (job.direction, is_large(file)) == queue);
        waiting.min_by_key(|(_, job)| job.due).map(|(file, job)| (file.clone(), job.clone()))
    }

    /// Notes the end of an attempt: whether the transfer is done, or why it has failed. A job that was scheduled meanwhile stays.
    pub(super) fn finish(&mut self, file: &FileId, attempted: &Job, outcome: Result<bool, String>, now: Now) {
        let Some(job) =
            self.jobs.get_mut(file).filter(|job| (job.direction, job.since) == (attempted.direction, attempted.since))
        else {
            return;
        };
        if outcome == Ok(true) {
            self.jobs.remove(file);
        } else {
            (job.due, job.error) =
                (now.instant + ((now.instant - job.since) / 4).clamp(RETRY_PAUSES[0], RETRY_PAUSES[1]), outcome.err());
        }
    }

    /// The files that must go for the cache to have at most `bytes`: lazy ones first, and among equals the least recently used.
    pub(super) fn beyond(&self, bytes: u64, eager: &BTreeSet<CollectionName>, now: Now) -> Vec<FileId> {
        let cached = || self.files.iter().filter(|(_, entry)| entry.is_replaceable(now) && !entry.is_new(now));
        let (mut excess, mut evicted) =
            (cached().map(|(file, _)| weight(file)).sum::<u64>().saturating_sub(bytes), Vec::new());
        let order = cached()
            .take_while(|_| excess > 0)
            .map(|(file, entry)| (eager.contains(&file.at.collection), entry.used_ms, file));
        let mut order = std::collections::BinaryHeap::from_iter(order.map(std::cmp::Reverse));
        while excess > 0
            && let Some(std::cmp::Reverse((.., file))) = order.pop()
        {
            excess = excess.saturating_sub(weight(file));
            evicted.push(file.clone());
        }
        evicted
    }
}

pub(super) fn of_document<T>(all: &BTreeMap<FileId, T>, at: &Address) -> Vec<FileId> {
    let from = all.range(FileId { at: at.clone(), name: Attachment::LOWEST }..).map(|(file, _)| file);
    from.take_while(|file| file.at == *at).cloned().collect()
}

#[cfg(test)]
mod tests {
    use skerry_model::attachment::PartList;

    use super::*;

    const OLD: Timeline = Timeline::from_bytes([1; 16]);
    const NEW: Timeline = Timeline::from_bytes([2; 16]);

    #[test]
    fn only_what_the_core_has_is_evicted() {
        let row = |(key, state, since_ms)| {
            let file = FileId { at: Address::new("orders", key).unwrap(), name: Attachment::LOWEST };
            (
                Nonce::from_bytes([0; 16]),
                StoredFile { file, list: PartList::default(), state, since_ms, ran_ms: 2 * KEPT_MS - since_ms },
            )
        };
        let rows = [
            ("unsent", FileState::Unsent, 0),
            ("sent before a restore", FileState::Sent(OLD), 0),
            ("sent today", FileState::Sent(NEW), 2 * KEPT_MS),
            ("sent", FileState::Sent(NEW), 1),
            ("cached", FileState::Cached, 2),
        ];
        let index = Index::of(rows.map(row).into(), 0);
        let now = Now { instant: Instant::now(), ms: 2 * KEPT_MS, counted_ms: 0, timeline: Some(NEW) };
        let evicted = |bytes| {
            Vec::from_iter(index.beyond(bytes, &BTreeSet::new(), now).iter().map(|file| file.at.key.to_string()))
        };
        assert_eq!(evicted(0), ["sent", "cached"]);
        assert_eq!(evicted(FILE_WEIGHT_MIN), ["sent"]);
        let needless = |standing| index.files.values().filter(|entry| entry.is_needless(standing, now)).count();
        assert_eq!(
            [Standing::Named, Standing::Changing, Standing::Unnamed, Standing::Erased].map(needless),
            [0, 0, 2, 5]
        );
        assert_eq!(index.status(now).unsent, 2);
    }

    #[test]
    fn a_restart_with_a_wrong_clock_evicts_no_file_that_was_just_sent() {
        let file = FileId { at: Address::new("orders", "1").unwrap(), name: Attachment::LOWEST };
        let row = StoredFile { file, list: PartList::default(), state: FileState::Sent(NEW), since_ms: 0, ran_ms: 0 };
        let index = Index::of(vec![(Nonce::from_bytes([0; 16]), row)], 0);
        let evicted = |counted_ms| {
            let now = Now { instant: Instant::now(), ms: 400 * KEPT_MS, counted_ms, timeline: Some(NEW) };
            index.beyond(0, &BTreeSet::new(), now).len()
        };
        assert_eq!([NEW_FOR_MS - 1, NEW_FOR_MS].map(evicted), [0, 1]);
    }

    #[test]
    fn only_running_time_ends_the_day_of_a_sent_file() {
        let file = FileId { at: Address::new("orders", "1").unwrap(), name: Attachment::LOWEST };
        let state = FileState::Sent(NEW);
        let row = StoredFile { file, list: PartList::default(), state, since_ms: 0, ran_ms: KEPT_MS / 2 };
        let entry = Entry::new(Nonce::from_bytes([0; 16]), row, 0);
        let is_needless = |ms, counted_ms| {
            entry.is_needless(Standing::Unnamed, Now { instant: Instant::now(), ms, counted_ms, timeline: Some(NEW) })
        };
        assert!(!is_needless(400 * KEPT_MS, KEPT_MS / 2 - 1));
        assert!(is_needless(0, KEPT_MS / 2));
    }
}
