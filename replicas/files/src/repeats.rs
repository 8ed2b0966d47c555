//! Finds repeated keys in constant memory, by hybrid hashing. The first keys stay in memory. The others are partitioned
//! by their hash into temporary files, and each file is searched in the same way at the end.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use siphasher::sip::SipHasher13;

use crate::error::of_temporary_file;
use crate::limits::{KEY_PARTITIONS, KEYS_MEMORY_BYTES_MAX, SHOWN_MAX};

/// Memory for a key in the map, beside its text.
const ENTRY_BYTES: usize = 64;

/// A line with the key of an earlier line.
#[derive(Debug, PartialEq, Eq)]
pub struct Repeat {
    /// The later line.
    pub line: u64,
    /// The last line before it with this key.
    pub earlier_line: u64,
    /// The key of both.
    pub key: String,
}

/// All repeats of a file.
#[derive(Debug, Default)]
pub struct Repeats {
    /// Their number.
    pub count: u64,
    /// The first few, in the order of their lines.
    pub first: Vec<Repeat>,
}

/// Collects the keys of a file.
pub struct RepeatFinder {
    /// Sorted by hash first, which is faster to compare.
    lines: BTreeMap<(u64, Box<str>), u64>,
    bytes: usize,
    bytes_max: usize,
    /// Each level of partitions has another hash function.
    level: u64,
    partitions: BTreeMap<u64, BufWriter<File>>,
    repeats: Repeats,
}

impl Default for RepeatFinder {
    fn default() -> Self {
        Self::new(KEYS_MEMORY_BYTES_MAX, 0, Repeats::default())
    }
}

impl RepeatFinder {
    fn new(bytes_max: usize, level: u64, repeats: Repeats) -> Self {
        Self { lines: BTreeMap::new(), bytes: 0, bytes_max, level, partitions: BTreeMap::new(), repeats }
    }

    /// Adds the key of the next line.
    ///
    /// # Errors
    /// If a temporary file cannot be written.
    pub fn add(&mut self, key: &str, line: u64) -> io::Result<()> {
        let hash = SipHasher13::new_with_keys(self.level, 0).hash(key.as_bytes());
        match self.lines.entry((hash, key.into())) {
            Entry::Occupied(mut earlier) => {
                let Repeats { count, first } = &mut self.repeats;
                *count += 1;
                let repeat = Repeat { line, earlier_line: earlier.insert(line), key: key.to_owned() };
                first.insert(first.partition_point(|repeat| repeat.line <= line), repeat);
                first.truncate(SHOWN_MAX);
            }
            Entry::Vacant(entry) if self.bytes < self.bytes_max => {
                entry.insert(line);
                self.bytes += key.len() + ENTRY_BYTES;
            }
            Entry::Vacant(_) => self.spill(hash, key, line).map_err(of_temporary_file)?,
        }
        Ok(())
    }

    fn spill(&mut self, hash: u64, key: &str, line: u64) -> io::Result<()> {
        let file = match self.partitions.entry(hash % u64::from(KEY_PARTITIONS)) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(BufWriter::new(tempfile::tempfile()?)),
        };
        file.write_all(&line.to_le_bytes())?;
        file.write_all(&key.len().to_le_bytes())?;
        file.write_all(key.as_bytes())
    }

    /// Searches the keys that are not in memory.
    ///
    /// # Errors
    /// If a temporary file cannot be written or read.
    pub fn finish(self) -> io::Result<Repeats> {
        let Self { lines, bytes_max, level, partitions, mut repeats, .. } = self;
        drop(lines);
        for mut partition in partitions.into_values() {
            partition.rewind().map_err(of_temporary_file)?;
            let (mut file, mut finder) =
                (BufReader::new(partition.get_ref()), Self::new(bytes_max, level + 1, repeats));
            let (mut line, mut length, mut key) = ([0; 8], [0; size_of::<usize>()], Vec::new());
            while !file.fill_buf()?.is_empty() {
                file.read_exact(&mut line)?;
                file.read_exact(&mut length)?;
                key.resize(usize::from_le_bytes(length), 0);
                file.read_exact(&mut key)?;
                finder.add(&String::from_utf8_lossy(&key), u64::from_le_bytes(line))?;
            }
            repeats = finder.finish()?;
        }
        Ok(repeats)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Memory for 20 of 1,000 keys needs two levels of partitions.
    #[test]
    fn repeats_are_found_among_more_keys_than_fit_in_memory() {
        let mut finder = RepeatFinder::new(20 * ENTRY_BYTES, 0, Repeats::default());
        for line in 0..2_500 {
            finder.add(&(if line < 1_000 { line } else { 999 - line % 1_000 }).to_string(), line).unwrap();
        }
        assert_eq!(finder.lines.len(), 20);
        let Repeats { count, first } = finder.finish().unwrap();
        let repeat = |n: u64| Repeat { line: 1_000 + n, earlier_line: 999 - n, key: (999 - n).to_string() };
        assert_eq!((count, first), (1_500, (0..20).map(repeat).collect()));
    }
}
