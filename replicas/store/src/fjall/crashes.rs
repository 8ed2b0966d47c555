//! Tests what a power cut leaves of real database folders. The folder of a running database is copied, and the copy's
//! journal is cut at every byte of the last batch, or some of its pages are zeroed. When opened, the copy has all
//! earlier batches, and the last one completely or not at all. Damage to synced batches is reported.

use std::fs::{File, OpenOptions};
use std::io::Read;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use super::*;
use crate::{Batch, Direction, Durability, KeyRange, Limit, LogDb, LogWriter, Mode, OrderedStore, Row, StateDb};

const PAGE_BYTES: u64 = 4_096;
const BATCHES: u8 = 5;
/// More than the length of any journal in these tests.
const JOURNAL_BYTES_MAX: u64 = 1 << 18;

/// A copied folder. Its only journal ends where its last batch ends.
struct Copy {
    folder: tempfile::TempDir,
    /// Where the last batch begins and ends in the journal, in bytes.
    last: std::ops::Range<u64>,
}

/// The written length of a journal. fjall creates it as 64 MiB of zeros, and no batch ends with a zero.
fn written(journal: &Path) -> u64 {
    let mut bytes = Vec::new();
    File::open(journal).unwrap().take(JOURNAL_BYTES_MAX).read_to_end(&mut bytes).unwrap();
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last as u64 + 1)
}

/// Cuts the journal to its written length.
fn shorten(journal: &Path) -> u64 {
    let end = written(journal);
    OpenOptions::new().write(true).open(journal).unwrap().set_len(end).unwrap();
    end
}

fn journal(folder: &Path) -> PathBuf {
    let entries = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    let journals: Vec<_> = entries.filter(|path| path.extension().is_some_and(|end| end == "jnl")).collect();
    assert_eq!(journals.len(), 1, "a short log has one journal");
    journals[0].clone()
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

impl Copy {
    /// Copies the folder of an open database whose last batch began at `start`.
    fn of(open: &Path, start: u64) -> Self {
        let folder = tempfile::tempdir().unwrap();
        copy(open, folder.path());
        let end = shorten(&journal(folder.path()));
        Self { folder, last: start..end }
    }

    /// Simulates power cuts: calls `check` with a fresh copy for each byte of the last batch. The journal ends there,
    /// or continues with the zeros that it was created with.
    fn cut(&self, check: impl Fn(&Path, &str)) {
        for cut in self.last.clone() {
            for zeros in [0, PAGE_BYTES] {
                self.damaged(
                    |journal| {
                        journal.set_len(cut).unwrap();
                        journal.set_len(cut + zeros).unwrap();
                    },
                    |path| check(path, &format!("cut at {cut} of {:?}, {zeros} zeros behind", self.last)),
                );
            }
        }
    }

    /// Simulates pages that never reached the disk: calls `check` for each page from `start` on, with this page zeroed
    /// alone or together with all pages after it.
    fn zero(&self, start: u64, check: impl Fn(&Path, &str)) {
        for page in start.div_ceil(PAGE_BYTES)..self.last.end.div_ceil(PAGE_BYTES) {
            for pages in [1, self.last.end / PAGE_BYTES + 1 - page] {
                let bytes = (pages * PAGE_BYTES).min(self.last.end - page * PAGE_BYTES);
                let zeros = vec![0; usize::try_from(bytes).unwrap()];
                self.damaged(
                    |journal| journal.write_all_at(&zeros, page * PAGE_BYTES).unwrap(),
                    |path| {
                        check(path, &format!("{pages} pages zeroed from {page} on, the last batch is {:?}", self.last))
                    },
                );
            }
        }
    }

    fn damaged(&self, damage: impl Fn(&File), check: impl Fn(&Path)) {
        let folder = tempfile::tempdir().unwrap();
        copy(self.folder.path(), folder.path());
        damage(&OpenOptions::new().write(true).open(journal(folder.path())).unwrap());
        check(folder.path());
    }
}

/// `bytes` is the size of each row's value.
fn batch(number: u8, bytes: usize) -> Batch {
    let mut batch = Batch::new();
    for row in 0..4_u8 {
        batch.put(vec![number, row], vec![number + 1; bytes]);
    }
    batch.put("header", vec![number]);
    batch
}

/// The number of batches in the store. Panics unless these are the first ones, complete, and as many as the header row
/// says.
#[track_caller]
fn prefix(store: &dyn OrderedStore, bytes: usize, how: &str) -> u8 {
    let header = store.get(b"header").unwrap();
    let count = header.map_or(0, |header| header[0] + 1);
    let rows = store.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap();
    let mut expected = Batch::new();
    (0..count).for_each(|number| expected.append(batch(number, bytes)));
    let expected: Vec<Row> =
        expected.into_sorted_rows().into_iter().map(|(key, value)| (key, value.unwrap())).collect();
    assert!(rows == expected, "{how}: not a prefix of whole batches");
    count
}

/// A log with [`BATCHES`] synced batches, whose rows have `bytes` bytes. Also returns where the second batch begins.
async fn log(bytes: usize) -> (Copy, u64) {
    let folder = tempfile::tempdir().unwrap();
    let log = Arc::new(FjallLog::open(folder.path()).unwrap());
    let writer = LogWriter::start(log, Mode::Thread).unwrap();
    let mut starts = Vec::new();
    for number in 0..BATCHES {
        starts.push(written(&journal(folder.path())));
        writer.write(batch(number, bytes)).await.unwrap();
    }
    (Copy::of(folder.path(), starts[usize::from(BATCHES) - 1]), starts[1])
}

/// The number of batches in a log. `None` if its journal is reported as damaged.
#[track_caller]
fn log_prefix(path: &Path, bytes: usize, how: &str) -> Option<u8> {
    match FjallLog::open(path) {
        Ok(log) => Some(prefix(&log, bytes, how)),
        Err(Error::Journal { .. }) => None,
        Err(error) => panic!("{how}: {error}"),
    }
}

#[tokio::test]
async fn a_log_cut_in_its_last_batch_holds_the_others() {
    let (copy, _) = log(10).await;
    copy.damaged(|_| {}, |path| assert_eq!(log_prefix(path, 10, "whole"), Some(BATCHES)));
    copy.cut(|path, how| assert_eq!(log_prefix(path, 10, how), Some(BATCHES - 1), "{how}"));
}

#[tokio::test]
async fn a_log_whose_last_batch_lacks_pages_holds_the_others() {
    let (copy, _) = log(3_000).await;
    copy.zero(copy.last.start, |path, how| {
        let torn = std::fs::read(journal(path)).unwrap();
        assert_eq!(log_prefix(path, 3_000, how), Some(BATCHES - 1), "{how}");
        assert!(std::fs::read(path.join(repair::TORN_COPY)).unwrap() == torn, "{how}");
        FjallLog::open(path).unwrap().commit(batch(BATCHES - 1, 3_000), Durability::Synced).unwrap();
        assert_eq!(log_prefix(path, 3_000, how), Some(BATCHES), "{how}");
    });
}

/// The power fails during the sync of the last batch. Every subset of the unsynced pages is lost in turn.
#[test]
fn unsynced_batches_may_be_torn_in_any_order() {
    use Durability::{Buffered, Synced};
    let folder = tempfile::tempdir().unwrap();
    let log = FjallLog::open(folder.path()).unwrap();
    let mut ends = Vec::new();
    for (number, durability) in (0..).zip([Buffered, Synced, Buffered, Buffered, Buffered, Synced]) {
        log.commit(batch(number, 900), durability).unwrap();
        ends.push(written(&journal(folder.path())));
    }
    let copy = Copy::of(folder.path(), ends[1]);
    let pages = ends[1] / PAGE_BYTES..copy.last.end.div_ceil(PAGE_BYTES);
    for subset in 1..1_u64 << (pages.end - pages.start) {
        let lost = pages.clone().filter(|page| (subset >> (page - pages.start)) & 1 == 1);
        let lost: Vec<_> = lost.map(|page| (page * PAGE_BYTES).max(ends[1])..(page + 1) * PAGE_BYTES).collect();
        let whole = ends.iter().filter(|end| **end <= lost[0].start).count();
        copy.damaged(
            |journal| {
                lost.iter().for_each(|page| journal.write_all_at(&vec![0; page.clone().count()], page.start).unwrap())
            },
            |path| assert_eq!(log_prefix(path, 900, "torn").map(usize::from), Some(whole), "{lost:?}"),
        );
    }
    // The sync of the second batch included the first.
    copy.damaged(
        |journal| journal.write_all_at(&[0; 512], 0).unwrap(),
        |path| assert_eq!(log_prefix(path, 900, ""), None),
    );
}

/// A sector is lost at the start of a batch, or within a value.
#[tokio::test]
async fn damage_before_later_batches_is_reported_and_cut_only_on_request() {
    let (copy, second) = log(3_000).await;
    for at in [second, second + 1_000] {
        let check = |path: &Path| {
            let damaged = std::fs::read(journal(path)).unwrap();
            let error = FjallLog::open(path).err().unwrap();
            assert!(matches!(error, Error::Journal { offset, .. } if offset == second), "{error}");
            assert!(std::fs::read(journal(path)).unwrap() == damaged);
            FjallLog::cut_damaged_journal(path).unwrap();
            assert_eq!(log_prefix(path, 3_000, "cut"), Some(1));
            assert!(std::fs::read(path.join("0.jnl.damaged-1")).unwrap() == damaged);
        };
        copy.damaged(|journal| journal.write_all_at(&[0; 512], at).unwrap(), check);
    }
}

#[tokio::test]
async fn damage_at_the_end_of_an_older_journal_leaves_no_gap() {
    let (copy, _) = log(10).await;
    let path = copy.folder.path();
    let whole = std::fs::read(journal(path)).unwrap();
    let (older, newer) = whole.split_at(usize::try_from(copy.last.start).unwrap());
    std::fs::write(path.join("0.jnl"), &older[..older.len() - 1]).unwrap();
    std::fs::write(path.join("1.jnl"), newer).unwrap();
    assert_eq!(log_prefix(path, 10, "damaged"), None);
    FjallLog::cut_damaged_journal(path).unwrap();
    assert_eq!(log_prefix(path, 10, "cut"), Some(BATCHES - 2));
    assert_eq!(std::fs::read(path.join("1.jnl.damaged-1")).unwrap(), newer);
}

#[test]
fn a_database_whose_creation_was_interrupted_is_new() {
    let steps: [(&str, &[u8]); 6] = [
        ("lock", b""),
        ("0.jnl", &[0; 100]),
        ("version", b""),
        ("version", b"FJL"),
        ("version", b"FJL\x03"),
        ("keyspaces/0/v0", b""),
    ];
    for done in 1..=steps.len() {
        let folder = tempfile::tempdir().unwrap();
        for (name, content) in &steps[..done] {
            let file = folder.path().join(name);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, content).unwrap();
        }
        FjallLog::open(folder.path()).unwrap().commit(batch(0, 10), Durability::Synced).unwrap();
        assert_eq!(log_prefix(folder.path(), 10, "new"), Some(1), "{done}");
    }
}

#[tokio::test]
async fn a_database_that_lost_its_version_is_not_new() {
    let (copy, _) = log(10).await;
    let path = copy.folder.path();
    std::fs::remove_file(path.join("version")).unwrap();
    std::fs::rename(journal(path), path.join("1.jnl")).unwrap();
    let before = files(path);
    assert!(FjallLog::open(path).err().unwrap().is_damage());
    assert_eq!(files(path), before);
}

#[tokio::test]
async fn a_lost_file_is_reported_and_nothing_is_deleted() {
    for lost in ["0.jnl", "keyspaces/0/current", "keyspaces/2/current"] {
        let (copy, _) = log(10).await;
        let path = copy.folder.path();
        std::fs::remove_file(path.join(lost)).unwrap();
        let before = files(path);
        let error = FjallLog::open(path).err().unwrap();
        assert!(matches!(error, Error::Missing { .. }), "{lost}");
        assert_eq!(error.damaged_journal().is_some(), lost == "0.jnl");
        assert_eq!(files(path), before);
        assert_eq!(FjallLog::cut_damaged_journal(path).and_then(|()| FjallLog::open(path)).is_ok(), lost == "0.jnl");
    }
}

/// The power fails after the table is written, and before or after the journal is emptied.
#[test]
fn an_interrupted_checkpoint_loses_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let log = FjallLog::open(folder.path()).unwrap();
    (0..BATCHES).for_each(|number| log.commit(batch(number, 10), Durability::Synced).unwrap());
    log.keyspace.flush().unwrap();
    drop(log);
    let copy = Copy::of(folder.path(), 0);
    for length in [copy.last.end, 0] {
        let check = |path: &Path| {
            FjallLog::open(path).unwrap().commit(batch(BATCHES, 10), Durability::Synced).unwrap();
            assert_eq!(log_prefix(path, 10, "checkpoint"), Some(BATCHES + 1));
        };
        copy.damaged(|journal| journal.set_len(length).unwrap(), check);
    }
}

/// The state of an earlier release, which has used the journal: two keyspaces with [`BATCHES`] batches each.
fn state(bytes: usize) -> Copy {
    let folder = tempfile::tempdir().unwrap();
    let state = tests::Earlier::open(folder.path());
    let mut start = 0;
    for number in 0..BATCHES {
        for name in ["a", "b"] {
            start = written(&journal(folder.path()));
            state.commit(name, batch(number, bytes));
        }
    }
    Copy::of(folder.path(), start)
}

/// The number of batches in each keyspace. `None` if the database does not open.
#[track_caller]
fn state_prefixes(path: &Path, bytes: usize, how: &str) -> Option<[u8; 2]> {
    match FjallState::open(path) {
        Ok(state) => Some(["a", "b"].map(|name| prefix(&*state.keyspace(name).unwrap(), bytes, how))),
        Err(Error::Open { .. }) => None,
        Err(error) => panic!("{how}: {error}"),
    }
}

#[test]
fn a_state_cut_in_its_last_batch_holds_the_others() {
    let copy = state(10);
    copy.damaged(|_| {}, |path| assert_eq!(state_prefixes(path, 10, "whole"), Some([BATCHES, BATCHES])));
    copy.cut(|path, how| assert_eq!(state_prefixes(path, 10, how), Some([BATCHES, BATCHES - 1]), "{how}"));
}

#[test]
fn a_state_whose_last_batch_lacks_pages_holds_the_others() {
    let copy = state(3_000);
    let start = copy.last.start;
    copy.zero(start, |path, how| {
        assert_eq!(state_prefixes(path, 3_000, how), Some([BATCHES, 4]), "{how}");
    });
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()) {
        if entry.is_dir() { found.extend(files(&entry)) } else { found.push(entry) }
    }
    found.sort();
    found
}

type Damage = fn(&Path) -> std::io::Result<()>;

const DAMAGES: [(&str, Damage); 4] = [
    ("lost", |file| std::fs::remove_file(file)),
    ("empty", |file| std::fs::write(file, [])),
    ("half", |file| {
        let file = File::options().write(true).open(file)?;
        file.set_len(file.metadata()?.len() / 2)
    }),
    ("other", |file| std::fs::write(file, vec![0xa5; std::fs::read(file)?.len()])),
];

/// Each file of a state database in turn is deleted, emptied, cut in half or overwritten. The database then opens, or
/// reports that it is damaged, so that the node can rebuild it. Nothing panics, and reads return the written rows or an
/// error.
#[test]
fn a_damaged_state_opens_or_reports_the_damage() {
    let whole = tempfile::tempdir().unwrap();
    let state = FjallState::open(whole.path()).unwrap();
    let keyspace = state.keyspace("a").unwrap();
    for number in 0..BATCHES {
        keyspace.commit(batch(number, 2_000)).unwrap();
    }
    state.sync().unwrap();
    drop((keyspace, state));
    shorten(&journal(whole.path()));
    let mut refused = 0;
    for file in files(whole.path()) {
        let name = file.strip_prefix(whole.path()).unwrap();
        for (how, damage) in DAMAGES {
            let copied = tempfile::tempdir().unwrap();
            copy(whole.path(), copied.path());
            damage(&copied.path().join(name)).unwrap();
            match FjallState::open(copied.path()) {
                Ok(state) => match state.keyspace("a") {
                    Ok(keyspace) => drop(prefix(&*keyspace, 2_000, how)),
                    Err(error) => assert!(matches!(error, Error::Keyspace { .. }), "{name:?} {how}: {error}"),
                },
                Err(error) => {
                    assert!(error.is_damage(), "{name:?} {how}: {error:?}");
                    refused += 1;
                }
            }
        }
    }
    assert!(refused > 10, "{refused}");
}
