//! Reads an overlay together with the keyspace below it.

use std::ops::Deref;

use bytes::Bytes;

use crate::limits::SCAN_STEP_ROWS;
use crate::overlay::{Captured, Overlay};
use crate::readers::blocking;
use crate::{Direction, Error, KeyRange, Limit, OrderedStore, Row};

/// Both layers at one moment.
pub(super) struct Frozen {
    pub(super) overlay: Overlay,
    pub(super) stored: Box<dyn OrderedStore>,
}

impl OrderedStore for Frozen {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.overlay.get(key).cloned().map_or_else(|| blocking(|| self.stored.get(key)), Ok)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        scan_layers(range, limit, direction, |range, count| {
            (self.overlay.capture(range, count, direction), &*self.stored)
        })
    }
}

/// `layers` returns up to a number of the overlay's rows in a range, and the keyspace of the same moment.
pub(super) fn scan_layers<S: Deref<Target = dyn OrderedStore>>(
    range: &KeyRange,
    limit: Limit,
    direction: Direction,
    layers: impl Fn(&KeyRange, usize) -> (Captured, S),
) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    let mut range = range.clone();
    let mut left = limit;
    // A short scan reads few rows of the overlay, and more only if it finds nothing but deletes.
    let mut captured_max = limit.rows.min(SCAN_STEP_ROWS);
    while !left.is_spent() {
        let step = Limit { rows: left.rows.min(SCAN_STEP_ROWS), bytes: left.bytes };
        let (captured, stored) = layers(&range, captured_max);
        let stored = blocking(|| stored.scan(&captured.window(&range, direction), step, direction))?;
        let merged = captured.over(stored, step, direction);
        for row in merged.rows {
            if left.is_spent() {
                break;
            }
            left = left.less(&row);
            rows.push(row);
        }
        captured_max = (2 * captured_max).min(SCAN_STEP_ROWS);
        match merged.end {
            Some(end) => range = range.behind(end, direction),
            None => break,
        }
    }
    Ok(rows)
}
