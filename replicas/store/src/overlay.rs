//! The rows that a shard has installed and that are not in its keyspace yet. There are two maps: one takes new
//! installs, and the other is being written.
//! Invariants: a row leaves the overlay only after the keyspace has it, or when it is undone. Each write takes everything
//! installed so far, so the keyspace always holds a prefix of the installs.
//! Pure: knows nothing of threads or stores.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;

use crate::member_cache::MemberCache;
use crate::{Batch, Direction, KeyRange, Limit, Row};

/// `None` is a delete.
pub(crate) type Rows = BTreeMap<Bytes, Option<Bytes>>;

#[derive(Debug, Default)]
pub(crate) struct Overlay {
    /// Installed since the last call of [`Self::hand_over`].
    active: Rows,
    /// How many bytes of the writer's limit the installs in `active` use.
    active_room: usize,
    /// Being written. Rows in `active` are newer.
    writing: Option<Arc<Rows>>,
    pub(crate) members: MemberCache,
}

/// Rows to write.
pub(crate) struct Handover {
    pub(crate) rows: Arc<Rows>,
    /// How many bytes of the writer's limit the rows use.
    pub(crate) room: usize,
}

impl Overlay {
    /// Makes a batch visible to readers. It uses `room` bytes of the writer's limit.
    pub(crate) fn install(&mut self, mut batch: Batch, room: usize) {
        let mut members = std::mem::take(&mut batch.members).into_iter().peekable();
        for (at, (key, value)) in batch.into_rows().into_iter().enumerate() {
            let is_member = members.next_if_eq(&at).is_some();
            if is_member {
                self.members.note(&key, value.is_some());
            }
            match self.active.entry(key) {
                Entry::Occupied(undone) if is_member && undone.get().is_some() != value.is_some() => {
                    drop(undone.remove())
                }
                Entry::Occupied(mut older) => *older.get_mut() = value,
                Entry::Vacant(new) => _ = new.insert(value),
            }
        }
        self.active_room += room;
    }

    /// The newest value of a key, or `Some(None)` if it was deleted. `None` if the overlay does not have the key, so
    /// that the keyspace must be read.
    pub(crate) fn get(&self, key: &[u8]) -> Option<&Option<Bytes>> {
        self.active.get(key).or_else(|| self.writing.as_ref()?.get(key))
    }

    /// Returns all installed rows to be written. Must not be called again before [`Self::written`].
    pub(crate) fn hand_over(&mut self) -> Option<Handover> {
        assert!(self.writing.is_none(), "the rows of the last call are still being written");
        if self.active.is_empty() && self.active_room == 0 {
            return None;
        }
        let rows = Arc::new(std::mem::take(&mut self.active));
        self.writing = Some(rows.clone());
        Some(Handover { rows, room: std::mem::take(&mut self.active_room) })
    }

    /// Called when the keyspace has the rows. The caller must drop the returned rows without holding a lock, because
    /// that takes long.
    pub(crate) fn written(&mut self) -> Option<Arc<Rows>> {
        self.writing.take()
    }

    /// Returns how many bytes of the limit the installed rows use, because they will never be written. They stay
    /// readable: a reader that has seen an install must not see it vanish.
    pub(crate) fn abandon(&mut self) -> usize {
        std::mem::take(&mut self.active_room)
    }

    /// An overlay with only the rows and deletes of these ranges.
    pub(crate) fn copy(&self, ranges: &[KeyRange]) -> Self {
        let rows = ranges.iter().flat_map(|range| self.capture(range, usize::MAX, Direction::Forward).rows);
        Self { active: rows.collect(), ..Self::default() }
    }

    /// The first `count` rows and deletes of a range, in order of `direction`.
    pub(crate) fn capture(&self, range: &KeyRange, count: usize, direction: Direction) -> Captured {
        if range.is_empty() {
            return Captured { rows: Vec::new(), is_whole: true };
        }
        let active = self.active.range::<[u8], _>(range.bounds());
        let writing = self.writing.iter().flat_map(|rows| rows.range::<[u8], _>(range.bounds()));
        match direction {
            Direction::Forward => Captured::take(layer(active, writing, direction), count),
            Direction::Backward => Captured::take(layer(active.rev(), writing.rev(), direction), count),
        }
    }
}

/// Rows and deletes of the overlay, in order.
#[derive(Debug)]
pub(crate) struct Captured {
    rows: Vec<(Bytes, Option<Bytes>)>,
    /// Whether these are all the rows that the overlay has in the range.
    is_whole: bool,
}

impl Captured {
    fn take<'a>(mut rows: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>, count: usize) -> Self {
        let taken: Vec<_> = rows.by_ref().take(count).map(|(key, value)| (key.clone(), value.clone())).collect();
        Self { is_whole: taken.len() < count, rows: taken }
    }

    /// The part of `range` in which the captured rows are all the rows that the overlay has.
    pub(crate) fn window(&self, range: &KeyRange, direction: Direction) -> KeyRange {
        match self.rows.last() {
            Some((last, _)) if !self.is_whole => range.clone().up_to(last.clone(), direction),
            _ => range.clone(),
        }
    }

    /// Merges the captured rows with the rows `stored`, which the keyspace returned for the window under `limit`.
    /// Captured rows are newer.
    pub(crate) fn over(self, stored: Vec<Row>, limit: Limit, direction: Direction) -> Merged {
        let stored_is_whole = !limit.is_reached_by(&stored);
        // Up to this key, the rows of both sides are known.
        let end = match (stored.last(), self.rows.last()) {
            (Some((last, _)), _) if !stored_is_whole => Some(last.clone()),
            (_, Some((last, _))) if !self.is_whole => Some(last.clone()),
            _ => None,
        };
        if self.rows.is_empty() {
            return Merged { rows: stored, end };
        }
        let known = |key: &Bytes| end.as_ref().is_none_or(|end| key == end || comes_before(key, end, direction));
        let captured = self.rows.iter().map(|(key, value)| (key, value)).filter(|(key, _)| known(key));
        let stored: Vec<_> = stored.into_iter().map(|(key, value)| (key, Some(value))).collect();
        let stored = stored.iter().map(|(key, value)| (key, value));
        let rows =
            layer(captured, stored, direction).filter_map(|(key, value)| Some((key.clone(), value.clone()?))).collect();
        Merged { rows, end }
    }
}

#[derive(Debug)]
pub(crate) struct Merged {
    pub(crate) rows: Vec<Row>,
    /// The last key up to which the rows are complete. `None` is the end of the range.
    pub(crate) end: Option<Bytes>,
}

fn comes_before(left: &Bytes, right: &Bytes, direction: Direction) -> bool {
    match direction {
        Direction::Forward => left < right,
        Direction::Backward => left > right,
    }
}

/// Merges two sorted sequences. If both have a key, the value of `upper` counts.
fn layer<'a>(
    upper: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    lower: impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)>,
    direction: Direction,
) -> impl Iterator<Item = (&'a Bytes, &'a Option<Bytes>)> {
    let (mut upper, mut lower) = (upper.peekable(), lower.peekable());
    std::iter::from_fn(move || match (upper.peek(), lower.peek()) {
        (Some((above, _)), Some((below, _))) => {
            if comes_before(below, above, direction) {
                return lower.next();
            }
            if above == below {
                lower.next();
            }
            upper.next()
        }
        (Some(_), None) => upper.next(),
        (None, _) => lower.next(),
    })
}
