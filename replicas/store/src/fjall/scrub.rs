//! Removes every trace of deleted rows from the files of a tree. A full compaction does that for the tables. But fjall rewrites a
//! blob file only once much of it is deleted, so a compaction filter moves all blobs to new files.

use std::cell::Cell;

use lsm_tree::compaction::filter::{ItemAccessor, Verdict};
use lsm_tree::{AbstractTree as _, AnyTree};

thread_local! {
    /// A compaction runs its filter on the thread that has asked for it.
    static MOVES_BLOBS: Cell<bool> = const { Cell::new(false) };
}

pub(super) fn scrub(tree: &AnyTree, compact_fully: impl Fn() -> lsm_tree::Result<()>) -> lsm_tree::Result<()> {
    compact_fully()?;
    if tree.stale_blob_bytes() == 0 {
        return Ok(());
    }
    MOVES_BLOBS.set(true);
    let moved = compact_fully();
    MOVES_BLOBS.set(false);
    // fjall deletes a blob file in the compaction after the one that dropped its last key.
    moved.and_then(|()| compact_fully())
}

/// The verdict of a compaction filter on a row that stays.
pub(super) fn keep(row: &ItemAccessor<'_>) -> lsm_tree::Result<Verdict> {
    Ok(if row.is_indirection() && MOVES_BLOBS.get() { Verdict::ReplaceValue(row.value()?) } else { Verdict::Keep })
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::time::Duration;

    use bytes::Bytes;

    use crate::fjall::{FjallLog, FjallRaftLog, FjallState};
    use crate::{Batch, Durability, LogDb, OrderedStore, StateDb};

    const ROWS: u8 = 100;

    /// Random bytes, which no compression changes. Every other row is a blob.
    fn value(row: u8) -> Bytes {
        let mut state = u64::from(row) + 1;
        let byte = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        };
        (0..if row.is_multiple_of(2) { 40 } else { 64 << 10 }).map(byte).collect()
    }

    fn key(row: u8) -> Bytes {
        vec![1, row].into()
    }

    fn batch(rows: std::ops::Range<u8>, value: fn(u8) -> Option<Bytes>) -> Batch {
        let mut batch = Batch::new();
        rows.for_each(|row| batch.push(key(row), value(row)));
        batch
    }

    fn files_have(path: &Path, row: u8) -> bool {
        let wanted = value(row).slice(8..24);
        match std::fs::read_dir(path) {
            Ok(folder) => folder.flatten().any(|entry| files_have(&entry.path(), row)),
            Err(_) => std::fs::read(path).unwrap_or_default().windows(wanted.len()).any(|bytes| bytes == wanted),
        }
    }

    fn assert_scrubbed(path: &Path, rows: &dyn OrderedStore) {
        assert_eq!([0, 1, 2, 3].map(|row| files_have(path, row)), [false, false, true, true]);
        for row in 0..ROWS {
            assert_eq!(rows.get(&key(row)).unwrap(), (row >= 2).then(|| value(row)), "row {row}");
        }
    }

    #[test]
    fn the_state_keeps_nothing_of_deleted_rows_once_no_snapshot_needs_them() {
        let folder = tempfile::tempdir().unwrap();
        let state = FjallState::open(folder.path()).unwrap();
        let rows = state.keyspace("shard").unwrap();
        rows.commit(batch(0..ROWS, |row| Some(value(row)))).unwrap();
        let snapshot = rows.snapshot();
        rows.commit(batch(0..2, |_| None)).unwrap();
        assert!(!rows.scrub().unwrap());
        assert_eq!(snapshot.get(&key(1)).unwrap(), Some(value(1)));
        drop(snapshot);
        assert!(rows.scrub().unwrap());
        assert_scrubbed(folder.path(), &*rows);
        drop((rows, state));
        assert_scrubbed(folder.path(), &*FjallState::open(folder.path()).unwrap().keyspace("shard").unwrap());
    }

    #[test]
    fn a_blob_file_that_fjall_rewrites_by_itself_keeps_its_other_rows() {
        let folder = tempfile::tempdir().unwrap();
        let state = FjallState::open(folder.path()).unwrap();
        let rows = state.keyspace("shard").unwrap();
        rows.commit(batch(0..2 * ROWS, |row| Some(value(row)))).unwrap();
        [0..2, ROWS..2 * ROWS].into_iter().for_each(|deleted| rows.commit(batch(deleted, |_| None)).unwrap());
        assert!(rows.scrub().unwrap());
        assert_scrubbed(folder.path(), &*rows);
    }

    #[test]
    fn the_raft_log_keeps_nothing_of_discarded_rows() {
        let folder = tempfile::tempdir().unwrap();
        let log = FjallRaftLog::open(folder.path()).unwrap();
        log.commit(batch(0..ROWS, |row| Some(value(row))), Durability::Synced).unwrap();
        log.discard(key(0)..key(2)).unwrap();
        assert!(log.scrub().unwrap());
        assert_scrubbed(folder.path(), &log);
    }

    #[test]
    fn an_edge_finishes_its_scrub_after_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let await_scrub = || {
            for _ in (0..600).take_while(|_| folder.path().join("scrub").exists()) {
                std::thread::park_timeout(Duration::from_millis(100));
            }
        };
        let log = FjallLog::open(folder.path()).unwrap();
        log.commit(batch(0..ROWS, |row| Some(value(row))), Durability::Synced).unwrap();
        assert!(log.scrub().unwrap());
        await_scrub();
        let snapshot = log.snapshot();
        log.commit(batch(0..2, |_| None), Durability::Synced).unwrap();
        assert!(log.scrub().unwrap());
        drop((log, snapshot));
        assert!(files_have(folder.path(), 1));
        let log = FjallLog::open(folder.path()).unwrap();
        await_scrub();
        assert_scrubbed(folder.path(), &log);
    }
}
