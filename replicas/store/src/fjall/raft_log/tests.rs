use std::collections::BTreeMap;
use std::fs;

use ::fjall::AbstractTree as _;

use super::*;
use crate::conformance;

const MEMORY_BYTES: usize = 1 << 20;
const ENTRY_BYTES: usize = 16 << 10;

fn open(path: &Path) -> FjallRaftLog {
    FjallRaftLog::open_within(path, MEMORY_BYTES).unwrap()
}

fn key(shard: u8, index: u16) -> Bytes {
    [&[shard][..], &index.to_be_bytes()].concat().into()
}

fn entry(shard: u8, index: u16) -> Row {
    (key(shard, index), index.to_be_bytes().repeat(ENTRY_BYTES / 2).into())
}

fn append(log: &FjallRaftLog, shard: u8, indexes: Range<u16>) {
    for (key, value) in indexes.map(|index| entry(shard, index)) {
        let mut batch = Batch::new();
        batch.put(key, value);
        log.commit(batch, Durability::Buffered).unwrap();
    }
}

/// The shard has exactly these entries from the first index on.
#[track_caller]
fn check(log: &FjallRaftLog, shard: u8, indexes: Range<u16>) {
    let range = KeyRange::new(key(shard, indexes.start)..key(shard + 1, 0));
    let rows = log.scan(&range, Limit::rows(usize::MAX), Direction::Forward).unwrap();
    assert!(rows.into_iter().eq(indexes.map(|index| entry(shard, index))));
}

/// The sizes of all files below a folder. fjall's worker may delete some meanwhile.
fn sizes(folder: &Path) -> BTreeMap<PathBuf, u64> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()) {
        match path.metadata() {
            Ok(found) if found.is_dir() => all.extend(sizes(&path)),
            found => all.extend(found.map(|found| (path, found.len()))),
        }
    }
    all
}

fn blob_files(log: &FjallRaftLog) -> BTreeMap<PathBuf, u64> {
    sizes(&log.shared.with_files(|files| Ok(files.keyspace.path().join("blobs"))).unwrap())
}

#[test]
fn it_conforms() {
    let folder = tempfile::tempdir().unwrap();
    conformance::check_log(&open(folder.path()));
}

/// A memtable takes 16 entries.
#[test]
fn discarding_deletes_whole_files_and_writes_no_entry_again() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    append(&log, 0, 0..160);
    log.shared.with_files(LogFiles::flush).unwrap();
    let before = blob_files(&log);
    log.discard(key(0, 0)..key(0, 128)).unwrap();
    log.shared.delete_discarded().unwrap();
    let after = blob_files(&log);
    assert_eq!((before.len(), after.len()), (10, 2));
    assert!(after.keys().all(|file| before.contains_key(file)));
    check(&log, 0, 128..160);
}

#[test]
fn at_most_one_memtable_waits_for_its_flush() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    for index in 0..200 {
        append(&log, 0, index..index + 1);
        let tree = log.shared.with_files(|files| Ok(files.keyspace.tree.clone())).unwrap();
        assert!(tree.sealed_memtable_count() <= 1 && tree.active_memtable().size() <= MEMORY_BYTES as u64 / 4);
    }
}

/// Shard 1 has an entry in each file, and discards none.
#[test]
fn a_quiet_log_keeps_only_the_space_of_its_entries() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    for round in 0..20 {
        append(&log, 0, round * 15..(round + 1) * 15);
        append(&log, 1, round..round + 1);
    }
    append(&log, 0, 300..303);
    log.discard(key(0, 0)..key(0, 301)).unwrap();
    log.shared.delete_discarded().unwrap();
    log.shared.replace_journal().unwrap();
    append(&log, 0, 303..305);
    drop(log);
    let bytes: u64 = sizes(folder.path()).values().sum();
    assert!(bytes < 30 * ENTRY_BYTES as u64, "{bytes}");
    let log = open(folder.path());
    check(&log, 0, 301..305);
    check(&log, 1, 0..20);
}

/// Compares with a map. Truncations overwrite and delete keys that are in files already.
#[test]
fn truncations_survive_discards_and_restarts() {
    let folder = tempfile::tempdir().unwrap();
    let (mut log, mut model) = (open(folder.path()), BTreeMap::new());
    for round in 0..12_u8 {
        let (first, mut appended, mut truncated) = (u16::from(round) * 10, Batch::new(), Batch::new());
        for index in first + 10..first + 40 {
            let value = Bytes::from(vec![round; 4 * ENTRY_BYTES]);
            appended.put(key(0, index), value.clone());
            model.insert(key(0, index), value);
        }
        model.split_off(&key(0, first + 25)).into_keys().for_each(|key| truncated.delete(key));
        model = model.split_off(&key(0, first));
        log.commit(appended, Durability::Synced).unwrap();
        log.commit(truncated, Durability::Synced).unwrap();
        log.discard(key(0, 0)..key(0, first)).unwrap();
        log.shared.delete_discarded().unwrap();
        log.shared.replace_journal().unwrap();
        if round % 2 == 1 {
            drop(log);
            log = open(folder.path());
        }
        let rows = log.scan(&KeyRange::new(key(0, first)..), Limit::rows(usize::MAX), Direction::Forward).unwrap();
        assert!(rows.into_iter().eq(model.clone()), "round {round}");
    }
}

/// Entry 1 is unreadable in the journal, and entry 2 is whole.
#[test]
fn a_torn_journal_is_cut_and_a_damaged_one_is_refused() {
    for durability in [Durability::Buffered, Durability::Synced] {
        let folder = tempfile::tempdir().unwrap();
        let log = open(folder.path());
        log.shared.replace_journal().unwrap();
        append(&log, 0, 0..2);
        log.commit(Batch::new(), durability).unwrap();
        append(&log, 0, 2..3);
        drop(log);
        let journal = folder.path().join("0.jnl");
        let mut bytes = fs::read(&journal).unwrap();
        bytes[ENTRY_BYTES * 3 / 2] ^= 1;
        fs::write(journal, bytes).unwrap();
        match durability {
            Durability::Buffered => check(&open(folder.path()), 0, 0..1),
            Durability::Synced => assert!(matches!(FjallRaftLog::open(folder.path()), Err(Error::Journal { .. }))),
        }
    }
}

#[test]
fn deletions_do_not_outlive_earlier_commits_if_the_journal_is_lost() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    append(&log, 0, 0..35);
    log.discard(key(0, 0)..key(0, 32)).unwrap();
    log.shared.delete_discarded().unwrap();
    drop(log);
    fs::write(folder.path().join("0.jnl"), "").unwrap();
    check(&open(folder.path()), 0, 32..35);
}

#[test]
fn a_damaged_entry_in_a_blob_file_is_an_error() {
    let folder = tempfile::tempdir().unwrap();
    let log = open(folder.path());
    append(&log, 0, 0..1);
    log.shared.with_files(LogFiles::flush).unwrap();
    let (file, _) = blob_files(&log).pop_first().unwrap();
    drop(log);
    let mut bytes = fs::read(&file).unwrap();
    bytes[ENTRY_BYTES / 2] ^= 1;
    fs::write(file, bytes).unwrap();
    assert!(matches!(open(folder.path()).get(&key(0, 0)), Err(Error::Read { .. })));
}

/// Writes a log without blob files, as earlier releases did.
fn write_earlier_log(path: &Path) {
    let database = ::fjall::Database::builder(path).open().unwrap();
    let keyspace = database.keyspace("log", ::fjall::KeyspaceCreateOptions::default).unwrap();
    (0..100).map(|index| entry(0, index)).for_each(|(key, value)| keyspace.insert(key, value).unwrap());
    keyspace.rotate_memtable_and_wait().unwrap();
    keyspace.remove(key(0, 99)).unwrap();
}

#[cfg(target_os = "linux")]
#[test]
fn an_earlier_log_is_migrated_also_after_an_interruption() {
    let folder = tempfile::tempdir().unwrap();
    let (path, copy) = (folder.path().join("log"), folder.path().join("log.migrating"));
    write_earlier_log(&path);
    fs::write(path.join("0.jnl.damaged-1"), "kept").unwrap();
    // A crash has left the other folder: first before the exchange, then after it.
    for _ in 0..2 {
        append(&open(&copy), 0, 98..101);
        let log = open(&path);
        check(&log, 0, 0..99);
        assert!(!blob_files(&log).is_empty() && !copy.exists());
        assert_eq!(fs::read(path.join("0.jnl.damaged-1")).unwrap(), b"kept");
    }
}

#[test]
fn a_log_that_cannot_be_migrated_is_used_as_it_is() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("log");
    write_earlier_log(&path);
    fs::write(folder.path().join("log.migrating"), "in the way").unwrap();
    let log = open(&path);
    append(&log, 0, 99..120);
    log.discard(key(0, 0)..key(0, 90)).unwrap();
    log.shared.delete_discarded().unwrap();
    assert_eq!(log.get(&key(0, 89)).unwrap(), None);
    check(&log, 0, 90..120);
}
