//! Ranges of keys, and the limits and directions of scans.

use std::ops::{Bound, RangeBounds};

use bytes::Bytes;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From the lowest key to the highest.
    Forward,
    /// From the highest key to the lowest.
    Backward,
}

/// A scan stops after the row that reaches one of the two limits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit {
    pub rows: usize,
    /// The size of all keys and values, in bytes. The last row may exceed the limit.
    pub bytes: usize,
}

impl Limit {
    #[must_use]
    pub const fn rows(rows: usize) -> Self {
        Self { rows, bytes: usize::MAX }
    }

    #[must_use]
    pub const fn bytes(bytes: usize) -> Self {
        Self { rows: usize::MAX, bytes }
    }

    /// Whether a scan that returned these rows stopped because of the limit. If so, the range may have more rows.
    #[must_use]
    pub fn is_reached_by(&self, rows: &[(Bytes, Bytes)]) -> bool {
        rows.len() >= self.rows || rows.iter().map(row_bytes).sum::<usize>() >= self.bytes
    }

    /// The limit that remains after one more row.
    pub(crate) fn less(self, row: &(Bytes, Bytes)) -> Self {
        Self { rows: self.rows.saturating_sub(1), bytes: self.bytes.saturating_sub(row_bytes(row)) }
    }

    pub(crate) fn is_spent(self) -> bool {
        self.rows == 0 || self.bytes == 0
    }
}

/// The first row whose key is not higher than the key before it. For the first row, that is `last`.
pub(crate) fn first_out_of_order(last: Option<&Bytes>, rows: &[(Bytes, Bytes)]) -> Option<usize> {
    let mut before = last;
    rows.iter().position(|(key, _)| before.replace(key).is_some_and(|before| before >= key))
}

fn row_bytes(row: &(Bytes, Bytes)) -> usize {
    row.0.len() + row.1.len()
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    start: Bound<Bytes>,
    end: Bound<Bytes>,
}

impl KeyRange {
    #[must_use]
    pub const fn all() -> Self {
        Self { start: Bound::Unbounded, end: Bound::Unbounded }
    }

    /// The keys between two bounds, as in `KeyRange::new(from..to)`. Empty if the bounds cross.
    #[must_use]
    pub fn new(range: impl RangeBounds<Bytes>) -> Self {
        Self { start: range.start_bound().cloned(), end: range.end_bound().cloned() }
    }

    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let prefix = prefix.into();
        let end = match prefix.iter().rposition(|&byte| byte != u8::MAX) {
            Some(at) => {
                let mut end = prefix[..=at].to_vec();
                end[at] += 1;
                Bound::Excluded(end.into())
            }
            None => Bound::Unbounded,
        };
        Self { start: Bound::Included(prefix), end }
    }

    /// The part of the range after `key` in `direction`, without `key`. The whole range if `key` comes before it.
    #[must_use]
    pub fn behind(mut self, key: Bytes, direction: Direction) -> Self {
        let is_before = match (direction, &self.start, &self.end) {
            (Direction::Forward, Bound::Included(start) | Bound::Excluded(start), _) => key < *start,
            (Direction::Backward, _, Bound::Included(end) | Bound::Excluded(end)) => key > *end,
            (Direction::Forward, Bound::Unbounded, _) | (Direction::Backward, _, Bound::Unbounded) => false,
        };
        match direction {
            _ if is_before => {}
            Direction::Forward => self.start = Bound::Excluded(key),
            Direction::Backward => self.end = Bound::Excluded(key),
        }
        self
    }

    /// The part of the range from `key` on. `key` must not come before the range.
    #[must_use]
    pub fn starting_at(self, key: Bytes) -> Self {
        Self { start: Bound::Included(key), ..self }
    }

    /// The part of the range up to `key` in `direction`, with `key`.
    pub(crate) fn up_to(mut self, key: Bytes, direction: Direction) -> Self {
        match direction {
            Direction::Forward => self.end = Bound::Included(key),
            Direction::Backward => self.start = Bound::Included(key),
        }
        self
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        match (&self.start, &self.end) {
            (Bound::Included(start), Bound::Included(end)) => start > end,
            (Bound::Included(start) | Bound::Excluded(start), Bound::Excluded(end) | Bound::Included(end)) => {
                start >= end
            }
            (Bound::Unbounded, _) | (_, Bound::Unbounded) => false,
        }
    }

    /// The bounds for an ordered map. A map panics on an empty range, so check [`Self::is_empty`] first.
    #[must_use]
    pub fn bounds(&self) -> (Bound<&[u8]>, Bound<&[u8]>) {
        (self.start.as_ref().map(Bytes::as_ref), self.end.as_ref().map(Bytes::as_ref))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check_prefix(prefix: &[u8], end: Bound<&[u8]>) {
        let range = KeyRange::prefix(Bytes::copy_from_slice(prefix));
        assert_eq!(range.bounds(), (Bound::Included(prefix), end));
    }

    #[test]
    fn prefixes_end_before_the_next_prefix() {
        check_prefix(b"ab", Bound::Excluded(b"ac"));
        check_prefix(&[7, 0xff, 0xff], Bound::Excluded(&[8]));
        check_prefix(&[0xff, 0xff], Bound::Unbounded);
        check_prefix(b"", Bound::Unbounded);
    }

    #[test]
    fn a_range_never_grows() {
        let range = || KeyRange::prefix("b");
        assert_eq!(range().behind("a".into(), Direction::Forward), range());
        assert_eq!(range().behind("c1".into(), Direction::Backward), range());
        assert_eq!(range().behind("b1".into(), Direction::Forward).bounds().0, Bound::Excluded(&b"b1"[..]));
        assert!(range().behind("c".into(), Direction::Forward).is_empty());
    }

    #[test]
    fn crossed_bounds_are_empty() {
        let (a, b) = (Bytes::from("a"), Bytes::from("b"));
        assert!(KeyRange::new(b.clone()..a.clone()).is_empty());
        assert!(KeyRange::new(a.clone()..a.clone()).is_empty());
        assert!(!KeyRange::new(a.clone()..=a.clone()).is_empty());
        assert!(KeyRange::new(a.clone()..=b.clone()).behind(b, Direction::Forward).is_empty());
        assert!(!KeyRange::all().behind(a, Direction::Backward).is_empty());
    }
}
