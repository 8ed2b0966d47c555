//! Estimates how much of a keyspace is garbage: tombstones, and the rows that newer rows hide. Reads only the tables, so
//! a restart forgets no garbage.

use std::collections::BTreeMap;

use lsm_tree::table::filter::standard_bloom::Builder as Bloom;
use lsm_tree::{InternalValue, SeqNo, Table, TableId, UserKey, ValueType};

use crate::{KeyRange, limits};

/// The bytes that each table hides. A merge of other tables does not change them.
#[derive(Default)]
pub(super) struct Garbage(BTreeMap<TableId, u64>);

impl Garbage {
    /// `tables` are newest first. A call reads at most one of them, and then returns `None`.
    pub(super) fn estimate(&mut self, tables: &[Table], block_bytes: u64) -> lsm_tree::Result<Option<u64>> {
        self.0 = tables.iter().filter_map(|table| Some((table.id(), *self.0.get(&table.id())?))).collect();
        for (index, table) in tables.iter().enumerate() {
            if self.0.contains_key(&table.id()) {
                continue;
            }
            let overlaps = |older: &&Table| older.metadata.key_range.overlaps_with_key_range(&table.metadata.key_range);
            let older: Vec<_> = tables[index + 1..].iter().filter(overlaps).collect();
            if !older.is_empty() || table.tombstone_count() > 0 {
                self.0.insert(table.id(), hidden_by(table, &older, block_bytes)?);
                return Ok(None);
            }
            self.0.insert(table.id(), 0);
        }
        Ok(Some(self.0.values().sum()))
    }
}

/// How many tombstones a scan of `range` must skip.
pub(super) fn tombstones_in(tables: &[Table], range: &KeyRange) -> lsm_tree::Result<u64> {
    let (bounds, mut count) = (range.bounds(), 0);
    for table in tables {
        if table.tombstone_count() > 0 && table.metadata.key_range.overlaps_with_bounds(&bounds) {
            for row in table.range((bounds.0.map(UserKey::from), bounds.1.map(UserKey::from))) {
                count += u64::from(row?.is_tombstone());
            }
        }
    }
    Ok(count)
}

/// Tombstones have a sample of their own, because a few of them can hide most bytes.
fn hidden_by(table: &Table, older: &[&Table], block_bytes: u64) -> lsm_tree::Result<u64> {
    let mut bytes = 0;
    for row in table.scan()? {
        let row = row?;
        let population = if row.is_tombstone() { table.tombstone_count() } else { table.metadata.item_count };
        let (key, weight) = (&row.key.user_key, population.div_ceil(limits::GARBAGE_SAMPLE_ROWS));
        let hash = Bloom::get_hash(key);
        if !hash.is_multiple_of(weight) {
            continue;
        }
        if row.is_tombstone() {
            bytes += weight * stored_bytes(table, &row, block_bytes);
        }
        for older in older.iter().filter(|older| older.metadata.key_range.contains_key(key)) {
            if let Some(hidden) = older.get(key, SeqNo::MAX, hash)? {
                bytes += weight * stored_bytes(older, &hidden, block_bytes);
                break;
            }
        }
    }
    Ok(bytes)
}

/// Assumes that a row is compressed as much as the blocks of its table.
fn stored_bytes(table: &Table, row: &InternalValue, block_bytes: u64) -> u64 {
    let bytes = (row.key.user_key.len() + row.value.len()) as u64;
    let blob = if row.key.value_type == ValueType::Indirection { blob_bytes(&row.value) } else { 0 };
    let stored_block_bytes = table.metadata.file_size / table.metadata.data_block_count.max(1);
    blob + bytes * stored_block_bytes.min(block_bytes) / block_bytes
}

/// fjall's pointer to a blob has four numbers in LEB128. The third is the size on the disk.
fn blob_bytes(pointer: &[u8]) -> u64 {
    let digits = pointer.split_inclusive(|byte| byte & 0x80 == 0).nth(2).unwrap_or_default();
    digits.iter().rev().fold(0, |number, digit| (number << 7) | u64::from(digit & 0x7f))
}
