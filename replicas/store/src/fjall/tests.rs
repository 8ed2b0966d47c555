use std::time::Instant;

use ::fjall::{KeyspaceCreateOptions, PersistMode};
use bytes::Bytes;

use super::keyspace::FjallKeyspace;
use super::*;
use crate::{Batch, Direction, Durability, KeyRange, Limit, LogDb, OrderedStore, StateDb, conformance, limits};

#[test]
fn the_log_conforms() {
    let folder = tempfile::tempdir().unwrap();
    conformance::check_log(&FjallLog::open(folder.path()).unwrap());
}

#[test]
fn the_state_conforms() {
    let folder = tempfile::tempdir().unwrap();
    conformance::check_state(&FjallState::open(folder.path()).unwrap());
}

/// Like a log from which entries are purged: the last mebibyte is always needed.
#[test]
fn deleted_rows_free_their_space() {
    const KEPT: u64 = 64;
    let folder = tempfile::tempdir().unwrap();
    let log = FjallLog::open_with(folder.path(), (1 << 20, 1 << 18), 2).unwrap();
    let log = log.with_compaction(folder.path(), 1 << 20);
    let mut most = 0;
    for row in 0..40 * KEPT {
        let mut batch = Batch::new();
        batch.put(row.to_be_bytes().to_vec(), vec![7; 1 << 14]);
        if let Some(old) = row.checked_sub(KEPT) {
            batch.delete(old.to_be_bytes().to_vec());
        }
        log.commit(batch, Durability::Buffered).unwrap();
        // Waits for each merge, so that the result does not depend on the speed of the machine.
        let mut compaction = log.compaction.as_ref().unwrap().lock();
        if let Some(running) = compaction.running.take() {
            running.join().unwrap();
            compaction.next(log.log.keyspace.disk_space());
        }
        most = most.max(log.log.keyspace.disk_space());
    }
    assert!(most < 8 << 20, "{most}");
}

#[test]
fn an_old_memtable_is_flushed_unless_it_is_small() {
    let folder = tempfile::tempdir().unwrap();
    let log = FjallLog::open(folder.path()).unwrap();
    let write = |bytes| {
        let mut batch = Batch::new();
        batch.put("key", vec![7; bytes]);
        log.commit(batch, Durability::Buffered).unwrap();
    };
    // Rotating tells whether the memtable still had rows.
    let is_flushed_at = |now| {
        log.log.flush_if_due(0, now).unwrap();
        !log.log.keyspace.rotate_memtable().unwrap()
    };
    let later = Instant::now() + limits::MEMTABLE_AGE_MAX;
    write(1);
    assert!(!is_flushed_at(later));
    write(limits::MEMTABLE_FLUSHED_BYTES_MIN);
    assert!(!is_flushed_at(Instant::now()));
    write(1);
    assert!(is_flushed_at(later));
}

/// A database without workers stands for one whose worker is in a long compaction.
#[test]
fn a_full_memtable_is_replaced_although_no_worker_is_free() {
    let folder = tempfile::tempdir().unwrap();
    let database = open_database(folder.path(), |builder| builder.worker_threads_unchecked(0)).unwrap();
    let rows = FjallKeyspace::open(&database, "rows", 1 << 10, KeyspaceCreateOptions::default).unwrap();
    for _ in 0..limits::OVERFULL_COMMITS_MAX {
        assert_eq!(rows.keyspace.sealed_memtable_count(), 0);
        let mut batch = Batch::new();
        batch.put("key", vec![7; 2 << 10]);
        rows.commit_with(&database, batch, PersistMode::Buffer).unwrap();
    }
    assert_eq!(rows.keyspace.sealed_memtable_count(), 1);
}

/// The process stopped but not the machine, so both databases still have unsynced commits.
#[test]
fn a_restart_keeps_everything() {
    let folder = tempfile::tempdir().unwrap();
    let mut batch = Batch::new();
    batch.put("key", "value");
    let log = FjallLog::open(&folder.path().join("log")).unwrap();
    log.commit(batch.clone(), Durability::Buffered).unwrap();
    let state = FjallState::open(&folder.path().join("state")).unwrap();
    state.keyspace("shard").unwrap().commit(batch).unwrap();
    drop((log, state));
    let log = FjallLog::open(&folder.path().join("log")).unwrap();
    assert_eq!(log.get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
    let state = FjallState::open(&folder.path().join("state")).unwrap();
    assert_eq!(state.keyspaces(), ["shard"]);
    assert_eq!(state.keyspace("shard").unwrap().get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
}

/// Ingested rows are still there after a restart, in tables and in blob files, with later commits on top of them.
#[test]
fn a_restart_keeps_ingested_rows() {
    let folder = tempfile::tempdir().unwrap();
    let row = |key: u8, length: usize| (Bytes::from(vec![key; 3]), Bytes::from(vec![key; length]));
    let state = FjallState::open(folder.path()).unwrap();
    let keyspace = state.keyspace("shard").unwrap();
    keyspace.ingest(vec![row(1, 10), row(2, 100_000)]).unwrap();
    keyspace.ingest((3..=200).map(|key| row(key, 2_000)).collect()).unwrap();
    let mut batch = Batch::new();
    batch.put(vec![0], "header");
    batch.put(vec![3; 3], "newer");
    keyspace.commit(batch).unwrap();
    drop((keyspace, state));
    let state = FjallState::open(folder.path()).unwrap();
    let keyspace = state.keyspace("shard").unwrap();
    let rows = keyspace.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap();
    assert_eq!(rows.len(), 201);
    assert_eq!(rows[0], (Bytes::from(vec![0]), Bytes::from("header")));
    assert_eq!(rows[3].1, "newer");
    assert!(rows[4..].iter().all(|(key, value)| *value == vec![key[0]; 2_000]));
    assert_eq!(rows[2], row(2, 100_000));
}

#[test]
fn a_second_open_names_the_folder_and_says_what_to_do() {
    let folder = tempfile::tempdir().unwrap();
    let first = FjallLog::open(folder.path()).unwrap();
    let error = FjallLog::open(folder.path()).err().unwrap();
    assert!(matches!(error, Error::Locked { .. }), "{error}");
    let expected = format!(
        "the database in {} is in use by another process: stop that process or name another data folder",
        folder.path().display()
    );
    assert_eq!(error.to_string(), expected);
    drop(first);
    FjallLog::open(folder.path()).unwrap();
}

#[test]
fn a_folder_with_other_files_does_not_open() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("version"), b"not a database").unwrap();
    let error = FjallState::open(folder.path()).err().unwrap();
    assert!(matches!(error, Error::Open { .. }), "{error}");
}

#[test]
fn large_values_are_stored_in_blob_files() {
    let folder = tempfile::tempdir().unwrap();
    let state = FjallState::open(folder.path()).unwrap();
    let keyspace = state.keyspace("shard").unwrap();
    let mut batch = Batch::new();
    batch.put("large", vec![7; 1 << 20]);
    batch.put("small", vec![7; 100]);
    keyspace.commit(batch).unwrap();
    let inner = state.database.keyspace("shard", FjallState::keyspace_options).unwrap();
    inner.rotate_memtable_and_wait().unwrap();
    assert_eq!(inner.blob_file_count(), 1);
    assert_eq!(keyspace.get(b"large").unwrap().unwrap().len(), 1 << 20);
}
