//! The size of a log in bytes, and the index from which on its entries fit into a given size. Exact for short logs. In
//! a long log neighbouring entries are counted together, so the index is approximate. Does no I/O.

use std::collections::VecDeque;

/// Limit for the marks of a log. When it is exceeded, neighbouring marks are merged.
const MARKS_MAX: usize = 1_024;

/// Sizes of consecutive entries.
#[derive(Debug, Default)]
pub(super) struct Sizes {
    marks: VecDeque<SizeMark>,
    bytes: u64,
    /// Neighbouring entries are counted together up to this number of bytes.
    grain: u64,
}

/// Neighbouring entries that are counted together.
#[derive(Debug, Clone, Copy)]
struct SizeMark {
    /// Index of the first entry.
    first: u64,
    bytes: u64,
}

impl Sizes {
    /// Adds the next entry.
    pub(super) fn push(&mut self, index: u64, bytes: usize) {
        let bytes = bytes as u64;
        self.bytes += bytes;
        self.add(SizeMark { first: index, bytes });
        if self.marks.len() > MARKS_MAX {
            self.grain = 2 * self.bytes / MARKS_MAX as u64;
            std::mem::take(&mut self.marks).into_iter().for_each(|mark| self.add(mark));
        }
    }

    fn add(&mut self, mark: SizeMark) {
        match self.marks.back_mut().filter(|last| last.bytes + mark.bytes <= self.grain) {
            Some(last) => last.bytes += mark.bytes,
            None => self.marks.push_back(mark),
        }
    }

    /// Removes all entries from `start` on.
    pub(super) fn truncate(&mut self, start: u64) {
        while let Some(mark) = self.marks.pop_back_if(|mark| mark.first >= start) {
            self.bytes -= mark.bytes;
        }
    }

    /// Removes all entries below `end`. `behind` is the index after the last entry of the log.
    pub(super) fn purge(&mut self, end: u64, behind: u64) {
        while let Some(first) = self.marks.front()
            && self.marks.get(1).map_or(behind, |next| next.first) <= end
        {
            self.bytes -= first.bytes;
            self.marks.pop_front();
        }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// About how many bytes the entries after an index have.
    pub(super) fn bytes_after(&self, index: u64) -> u64 {
        self.marks.iter().rev().take_while(|mark| mark.first > index).map(|mark| mark.bytes).sum()
    }

    /// All entries below the returned index must be purged so that the others take at most `kept` bytes. The last mark
    /// always stays, however large it is. `None` if nothing must be purged.
    pub(super) fn excess(&self, kept: u64) -> Option<u64> {
        let mut bytes = 0;
        let mut marks = self.marks.iter().rev().peekable();
        let mut begin = None;
        while let Some(mark) = marks.next_if(|mark| bytes + mark.bytes <= kept || begin.is_none()) {
            bytes += mark.bytes;
            begin = Some(mark.first);
        }
        begin.filter(|_| marks.peek().is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(entries: std::ops::Range<u64>) -> Sizes {
        let mut sizes = Sizes::default();
        entries.for_each(|index| sizes.push(index, 10));
        sizes
    }

    #[test]
    fn the_first_entries_are_the_excess() {
        let sizes = filled(10..20);
        assert_eq!(sizes.bytes(), 100);
        assert_eq!(sizes.excess(100), None);
        assert_eq!(sizes.excess(99), Some(11));
        assert_eq!(sizes.excess(20), Some(18));
        assert_eq!(sizes.excess(0), Some(19));
        assert_eq!(filled(10..11).excess(0), None);
        assert_eq!(Sizes::default().excess(0), None);
    }

    #[test]
    fn removed_entries_are_not_counted() {
        let mut sizes = filled(10..20);
        sizes.purge(13, 20);
        assert_eq!(sizes.bytes(), 70);
        sizes.truncate(17);
        assert_eq!(sizes.bytes(), 40);
        sizes.push(17, 30);
        assert_eq!((sizes.bytes(), sizes.excess(30)), (70, Some(17)));
        sizes.purge(18, 18);
        assert_eq!((sizes.bytes(), sizes.excess(0)), (0, None));
    }

    #[test]
    fn a_long_log_is_counted_with_few_marks() {
        let entries = 100 * MARKS_MAX as u64;
        let mut sizes = filled(0..entries);
        assert!(sizes.marks.len() <= MARKS_MAX);
        assert_eq!(sizes.bytes(), 10 * entries);
        let end = sizes.excess(5 * entries).unwrap();
        assert!((entries / 2..entries / 2 + entries / 100).contains(&end), "{end}");
        sizes.purge(end, entries);
        assert_eq!(sizes.bytes(), 10 * (entries - end));
    }
}
