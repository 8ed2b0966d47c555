//! Scans members through the cache, and fills it with the ranges that are slow.

use std::ops::Range;
use std::time::Instant;

use bytes::Bytes;

use super::ShardStore;
use crate::limits::{MEMBER_CACHES_IN_OVERLAY, SLOW_SCAN, SLOW_SCAN_PER_ROW};
use crate::member_cache::ScanPart;
use crate::{Direction, Error, KeyRange, Limit, Mode};

impl ShardStore {
    pub(super) fn cached_members(
        &self,
        mut range: Range<Bytes>,
        limit: usize,
        direction: Direction,
    ) -> Result<Vec<Bytes>, Error> {
        let mut found = Vec::new();
        while found.len() < limit && !range.is_empty() {
            let left = limit - found.len();
            let part = self.shard.overlay.read().members.take_part(&mut range, left, direction);
            found.extend(match part {
                ScanPart::Cached(members) => members,
                ScanPart::Stored(part) => self.stored_members(&part, left, direction)?,
            });
        }
        Ok(found)
    }

    pub(super) fn member_bytes_max(&self) -> usize {
        self.shared.overlay_bytes_max / MEMBER_CACHES_IN_OVERLAY
    }

    /// A range is cached only if a second scan is slow too. The first one may just have waited for the disk.
    fn stored_members(&self, range: &Range<Bytes>, limit: usize, direction: Direction) -> Result<Vec<Bytes>, Error> {
        let (found, is_slow) = self.timed_scan(range, limit, direction)?;
        if !is_slow || !self.shard.overlay.write().members.begin_fill(range) {
            return Ok(found);
        }
        let again = self.timed_scan(range, limit, direction);
        let kept = again.as_ref().ok().filter(|(_, is_slow)| *is_slow).map(|(found, _)| &found[..]);
        let cache = &mut self.shard.overlay.write().members;
        cache.end_fill(kept, limit, direction);
        cache.limit_to(self.member_bytes_max());
        again.map(|(found, _)| found)
    }

    /// Also returns whether the scan was slow. A simulation has no clock, so there every scan is.
    fn timed_scan(
        &self,
        range: &Range<Bytes>,
        limit: usize,
        direction: Direction,
    ) -> Result<(Vec<Bytes>, bool), Error> {
        let started = (self.shared.mode == Mode::Thread).then(Instant::now);
        let rows = self.scan(&KeyRange::new(range.clone()), Limit::rows(limit), direction)?;
        let allowed = SLOW_SCAN + SLOW_SCAN_PER_ROW * u32::try_from(rows.len()).unwrap_or(u32::MAX);
        Ok((rows.into_iter().map(|(key, _)| key).collect(), started.is_none_or(|started| started.elapsed() > allowed)))
    }
}
