//! The rows of one atomic write.

use bytes::Bytes;

use crate::limits::{KEY_BYTES_MAX, ROW_OVERHEAD_BYTES};

/// Puts and deletes that become visible and durable together. If a key occurs more than once, its last value counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch {
    rows: Vec<(Bytes, Option<Bytes>)>,
    bytes: usize,
    /// The positions of the rows that add or remove a member, in order.
    pub(crate) members: Vec<usize>,
}

impl Batch {
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    #[must_use]
    pub fn with_capacity(rows: usize) -> Self {
        Self { rows: Vec::with_capacity(rows), ..Self::default() }
    }

    /// # Panics
    /// If the key is empty or longer than [`KEY_BYTES_MAX`].
    pub fn put(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.push(key.into(), Some(value.into()));
    }

    /// # Panics
    /// If the key is empty or longer than [`KEY_BYTES_MAX`].
    pub fn delete(&mut self, key: impl Into<Bytes>) {
        self.push(key.into(), None);
    }

    /// Puts the value, or deletes the key if `value` is `None`.
    ///
    /// # Panics
    /// If the key is empty or longer than [`KEY_BYTES_MAX`].
    pub fn push(&mut self, key: Bytes, value: Option<Bytes>) {
        assert!(!key.is_empty() && key.len() <= KEY_BYTES_MAX, "a key has 1 to {KEY_BYTES_MAX} bytes");
        self.bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
        self.rows.push((key, value));
    }

    /// Puts an absent key with an empty value. The key must have been written only by this method and by
    /// [`Self::remove_member`]. Then the two cancel out in memory, so a short-lived key leaves no tombstone for scans to skip.
    ///
    /// # Panics
    /// As [`Self::push`].
    pub fn add_member(&mut self, key: Bytes) {
        self.members.push(self.rows.len());
        self.push(key, Some(Bytes::new()));
    }

    /// Deletes a key that [`Self::add_member`] has put, and that is still present.
    ///
    /// # Panics
    /// As [`Self::push`].
    pub fn remove_member(&mut self, key: Bytes) {
        self.members.push(self.rows.len());
        self.push(key, None);
    }

    /// Adds all rows of `later` after the present ones.
    pub fn append(&mut self, mut later: Self) {
        self.bytes += later.bytes;
        self.members.extend(later.members.iter().map(|at| self.rows.len() + at));
        self.rows.append(&mut later.rows);
    }

    /// The number of puts and deletes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rows.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// The size of all keys and values, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// About how much memory the batch takes, in bytes.
    #[must_use]
    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.rows.len() * ROW_OVERHEAD_BYTES
    }

    /// In the order in which they were added. `None` is a delete.
    pub fn rows(&self) -> impl Iterator<Item = (&Bytes, Option<&Bytes>)> {
        self.rows.iter().map(|(key, value)| (key, value.as_ref()))
    }

    /// In the order in which they were added. `None` is a delete.
    #[must_use]
    pub fn into_rows(self) -> Vec<(Bytes, Option<Bytes>)> {
        self.rows
    }

    /// In the order of their keys, each key once with its last value. Takes one pass if the rows are already sorted.
    #[must_use]
    pub fn into_sorted_rows(self) -> Vec<(Bytes, Option<Bytes>)> {
        let mut rows = self.rows;
        if rows.is_sorted_by(|left, right| left.0 < right.0) {
            return rows;
        }
        rows.sort_by(|left, right| left.0.cmp(&right.0));
        // The sort is stable, so the last of several equal keys is the newest. Its value replaces the older ones.
        rows.dedup_by(|later, kept| {
            let same = later.0 == kept.0;
            if same {
                kept.1 = later.1.take();
            }
            same
        });
        rows
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_of_a_key_wins() {
        let mut batch = Batch::new();
        batch.put("b", "1");
        batch.put("a", "2");
        batch.delete("b");
        batch.put("c", "3");
        batch.put("b", "4");
        batch.delete("c");
        assert_eq!((batch.len(), batch.bytes()), (6, 10));
        let expected: Vec<(Bytes, Option<Bytes>)> =
            vec![("a".into(), Some("2".into())), ("b".into(), Some("4".into())), ("c".into(), None)];
        assert_eq!(batch.into_sorted_rows(), expected);
    }

    #[test]
    fn appended_rows_come_after() {
        let mut first = Batch::new();
        first.put("a", "1");
        let mut second = Batch::new();
        second.delete("a");
        first.append(second);
        assert_eq!(first.bytes(), 3);
        assert_eq!(first.into_sorted_rows(), vec![(Bytes::from("a"), None)]);
    }
}
