//! Remembers the [members](crate::Batch::add_member) of key ranges that are slow to scan.
//!
//! A queue in an index leaves a tombstone for each finished item, and every scan would skip them all until a compaction. Such
//! a range has few members, so this cache keeps them, and follows every install.
//!
//! Invariant: within the covered ranges, the cache has exactly the present members. Pure: knows nothing of stores or clocks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use bytes::Bytes;

use crate::Direction;
use crate::limits::ROW_OVERHEAD_BYTES;

/// Keys in the order of their changes, each with whether it is present afterwards.
type Changes = Vec<(Bytes, bool)>;

#[derive(Debug, Default)]
pub(crate) struct MemberCache {
    /// The end of each range by its start. The ranges neither overlap nor touch.
    covered: BTreeMap<Bytes, Bytes>,
    members: BTreeSet<Bytes>,
    bytes: usize,
    /// The range that is being read for the cache, and its changes meanwhile.
    filling: Option<(Range<Bytes>, Changes)>,
}

/// The next part of a scan.
pub(crate) enum ScanPart {
    Cached(Vec<Bytes>),
    Stored(Range<Bytes>),
}

impl MemberCache {
    pub(crate) fn note(&mut self, key: &Bytes, is_present: bool) {
        if let Some((_, changes)) = self.filling.as_mut().filter(|(range, _)| range.contains(key)) {
            changes.push((key.clone(), is_present));
        }
        if self.last_range(Bound::Included(key)).is_none_or(|(_, end)| end <= key) {
            return;
        }
        // A copy, because a key from a scan keeps its whole block in memory.
        if is_present && self.members.insert(Bytes::copy_from_slice(key)) {
            self.bytes += weight(key);
        } else if !is_present && self.members.remove(key) {
            self.bytes -= weight(key);
        }
    }

    /// Takes the first part from a range that is not empty.
    pub(crate) fn take_part(&self, range: &mut Range<Bytes>, limit: usize, direction: Direction) -> ScanPart {
        let (part, is_cached) = match direction {
            Direction::Forward => {
                let end = self
                    .last_range(Bound::Included(&range.start))
                    .map(|(_, end)| end)
                    .filter(|end| **end > range.start);
                let next = || self.covered.range(range.clone()).next().map(|(start, _)| start);
                let border = end.or_else(next).unwrap_or(&range.end).min(&range.end).clone();
                (std::mem::replace(&mut range.start, border.clone())..border, end.is_some())
            }
            Direction::Backward => {
                let last = self.last_range(Bound::Excluded(&range.end));
                let is_cached = last.is_some_and(|(_, end)| *end >= range.end);
                let border = last
                    .map_or(&range.start, |(start, end)| if is_cached { start } else { end })
                    .max(&range.start)
                    .clone();
                (border.clone()..std::mem::replace(&mut range.end, border), is_cached)
            }
        };
        match direction {
            _ if !is_cached => ScanPart::Stored(part),
            Direction::Forward => ScanPart::Cached(self.members.range(part).take(limit).cloned().collect()),
            Direction::Backward => ScanPart::Cached(self.members.range(part).rev().take(limit).cloned().collect()),
        }
    }

    /// Returns `false` if another range is being read. Otherwise the caller scans this one, and calls [`Self::end_fill`].
    pub(crate) fn begin_fill(&mut self, range: &Range<Bytes>) -> bool {
        let is_free = self.filling.is_none();
        self.filling.get_or_insert_with(|| (range.clone(), Vec::new()));
        is_free
    }

    /// Takes the result of the scan, unless it is `None`.
    pub(crate) fn end_fill(&mut self, found: Option<&[Bytes]>, limit: usize, direction: Direction) {
        let Some(((mut range, changes), found)) = self.filling.take().zip(found) else { return };
        match (found.last().filter(|_| found.len() == limit), direction) {
            (Some(last), Direction::Forward) => range.end = [&last[..], &[0]].concat().into(),
            (Some(last), Direction::Backward) => range.start = Bytes::copy_from_slice(last),
            (None, _) => {}
        }
        self.cover(range);
        found.iter().for_each(|key| self.note(key, true));
        changes.iter().for_each(|(key, is_present)| self.note(key, *is_present));
    }

    /// Forgets everything if it takes too much memory. The ranges that are still slow come back with their next scan.
    pub(crate) fn limit_to(&mut self, bytes_max: usize) {
        if self.bytes > bytes_max {
            *self = Self { filling: self.filling.take(), ..Self::default() };
        }
    }

    fn cover(&mut self, mut new: Range<Bytes>) {
        while let Some((start, end)) = self.last_range(Bound::Included(&new.end)).filter(|(_, end)| **end >= new.start)
        {
            let (start, end) = (start.clone(), end.clone());
            self.covered.remove(&start);
            self.bytes -= weight(&start) + weight(&end);
            new = new.start.min(start)..new.end.max(end);
        }
        self.bytes += weight(&new.start) + weight(&new.end);
        self.covered.insert(new.start, new.end);
    }

    /// The last covered range that starts within this bound.
    fn last_range(&self, bound: Bound<&Bytes>) -> Option<(&Bytes, &Bytes)> {
        self.covered.range::<Bytes, _>((Bound::Unbounded, bound)).next_back()
    }
}

fn weight(key: &Bytes) -> usize {
    ROW_OVERHEAD_BYTES + key.len()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(number: u8) -> Bytes {
        vec![number].into()
    }

    fn scan(stored: &BTreeSet<Bytes>, range: Range<Bytes>, limit: usize, direction: Direction) -> Vec<Bytes> {
        let mut found: Vec<_> = stored.range(range).cloned().collect();
        if direction == Direction::Backward {
            found.reverse();
        }
        found.truncate(limit);
        found
    }

    #[test]
    fn a_drained_queue_is_never_scanned_again_and_takes_constant_memory() {
        let mut cache = MemberCache::default();
        for head in 1..100 {
            let mut range = key(0)..key(200);
            if head > 1 {
                assert!(
                    matches!(cache.take_part(&mut range, 1, Direction::Forward), ScanPart::Cached(found) if found.is_empty())
                );
                assert!(range.start > key(head - 1));
            }
            assert!(cache.begin_fill(&range) && !cache.begin_fill(&range));
            cache.end_fill(Some(&[key(head)]), 1, Direction::Forward);
            cache.note(&key(head), false);
            assert_eq!(cache.bytes, 2 * ROW_OVERHEAD_BYTES + 3);
        }
    }

    proptest! {
        /// Each round fills the cache while keys change, and then scans another range.
        #[test]
        fn scans_find_the_members_of_a_plain_set(
            rounds in prop::collection::vec((any::<[u8; 4]>(), any::<[u8; 3]>(), 1..5_usize, any::<bool>()), 1..40),
        ) {
            let (mut cache, mut stored) = (MemberCache::default(), BTreeSet::new());
            let range = |start: u8, length: u8| key(start % 24)..key(start % 24 + 1 + length % 8);
            for (bounds, changed, limit, is_forward) in rounds {
                let direction = if is_forward { Direction::Forward } else { Direction::Backward };
                cache.begin_fill(&range(bounds[0], bounds[1]));
                let mut read = Vec::new();
                for changed in changed.map(|number| key(number % 32)) {
                    read = scan(&stored, range(bounds[0], bounds[1]), limit, direction);
                    cache.note(&changed, !stored.remove(&changed) && stored.insert(changed.clone()));
                    cache.limit_to(16 * ROW_OVERHEAD_BYTES);
                }
                cache.end_fill(Some(&read), limit, direction);
                let (mut rest, mut found) = (range(bounds[2], bounds[3]), Vec::new());
                while !rest.is_empty() {
                    found.extend(match cache.take_part(&mut rest, limit - found.len(), direction) {
                        ScanPart::Cached(members) => members,
                        ScanPart::Stored(part) => scan(&stored, part, limit - found.len(), direction),
                    });
                }
                prop_assert_eq!(found, scan(&stored, range(bounds[2], bounds[3]), limit, direction));
            }
        }
    }
}
