//! The databases in memory, on a simulated machine that can crash. A crash keeps all synced batches, and tears the
//! pages of the others out of order. The reader of real journals then decides which of them are left.
//!
//! Invariants:
//! - Each keyspace keeps a prefix of its own, in whole batches. fjall does the same, because it flushes keyspaces
//!   separately.
//! - Handles that were opened before a crash fail.
//! - The same seed and the same calls lose the same batches.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::disk::{DiskProbe, DiskSpace};
use crate::journal::{self, BEHIND_UNSYNCED, Tail};
use crate::range::first_out_of_order;
use crate::{Batch, Direction, Durability, Error, KeyRange, Keyspace, Limit, LogDb, OrderedStore, Row, StateDb};

/// The free space, in bytes, until [`Disk::set_space`] is called.
const SPACE_BYTES: u64 = 1 << 40;
/// A crash loses whole pages. They are small, so that most batches have several.
const PAGE_BYTES: usize = 64;

/// The disk of one machine, with a log and a state database. Clones share the same disk.
#[derive(Debug, Clone)]
pub struct Disk(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    machine: Mutex<Machine>,
    /// Wakes the writes that wait for a stuck disk.
    moved: Condvar,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// The operating system takes a commit to the log.
    LogWrite,
    /// The log is synced, with the commit that requested it.
    LogSync,
    /// The operating system takes a commit to the state.
    StateWrite,
    /// The state is synced.
    StateSync,
}

impl Operation {
    fn verb(self) -> &'static str {
        match self {
            Self::LogWrite | Self::StateWrite => "write",
            Self::LogSync | Self::StateSync => "sync",
        }
    }
}

#[derive(Debug)]
struct Machine {
    random: u64,
    /// How often the machine has crashed. A handle from an earlier boot fails.
    boot: u64,
    full: bool,
    /// If `true`, writes and syncs wait.
    is_stuck: bool,
    /// The operation that fails, and how many more of them succeed before.
    breaks: Option<(Operation, u64)>,
    space: DiskSpace,
    log: Rows,
    state: BTreeMap<String, Rows>,
    /// The number of keyspaces created so far.
    made: u64,
    /// The rows of deleted keyspaces, for handles that are still open.
    deleted: BTreeMap<u64, Arc<BTreeMap<Bytes, Bytes>>>,
}

/// The rows of the log or of one keyspace.
#[derive(Debug, Clone, Default)]
struct Rows {
    /// Tells a keyspace from an earlier one with the same name.
    number: u64,
    /// The rows that readers see. Shared with snapshots, and copied at the first write after one.
    visible: Arc<BTreeMap<Bytes, Bytes>>,
    durable: BTreeMap<Bytes, Bytes>,
    /// Batches that are in `visible` and not in `durable`, in order.
    unsynced: Vec<Batch>,
}

impl Disk {
    /// An empty disk. The seed decides how many unsynced batches each crash keeps.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let (log, state) = (Rows::default(), BTreeMap::new());
        let (made, deleted) = (0, BTreeMap::new());
        let space = DiskSpace { free: SPACE_BYTES, total: SPACE_BYTES };
        let (full, is_stuck, breaks) = (false, false, None);
        let machine = Machine { random: seed, boot: 0, full, is_stuck, breaks, space, log, state, made, deleted };
        Self(Arc::new(Shared { machine: Mutex::new(machine), moved: Condvar::new() }))
    }

    #[must_use]
    pub fn log(&self) -> SimulatedLog {
        SimulatedLog(Handle { disk: self.clone(), boot: self.machine().boot, part: Part::Log })
    }

    #[must_use]
    pub fn state(&self) -> SimulatedState {
        SimulatedState { disk: self.clone(), boot: self.machine().boot }
    }

    fn machine(&self) -> MutexGuard<'_, Machine> {
        self.0.machine.lock()
    }

    /// Waits while the disk is stuck.
    fn moving(&self) -> MutexGuard<'_, Machine> {
        let mut machine = self.machine();
        while machine.is_stuck {
            self.0.moved.wait(&mut machine);
        }
        machine
    }

    /// Crashes the machine. Each keyspace keeps its synced batches and a prefix of the others. All open handles fail
    /// from now on.
    pub fn crash(&self) {
        let machine = &mut *self.machine();
        machine.boot += 1;
        machine.breaks = None;
        machine.deleted.clear();
        machine.log.crash(&mut machine.random);
        for rows in machine.state.values_mut() {
            rows.crash(&mut machine.random);
        }
    }

    /// Copies the disk as if its folder were copied now: with all synced batches and a prefix of the others.
    #[must_use]
    pub fn copy(&self) -> Self {
        let machine = self.machine();
        let copy = Self::new(machine.random);
        {
            let copied = &mut *copy.machine();
            copied.made = machine.made;
            copied.log = machine.log.clone();
            copied.state.clone_from(&machine.state);
        }
        copy.crash();
        copy
    }

    /// Empties the state database, as if it had been damaged and moved aside. Call this only after a crash.
    pub fn lose_state(&self) {
        self.machine().state.clear();
    }

    /// While `full` is `true`, all writes fail with [`Error::Full`].
    pub fn set_full(&self, full: bool) {
        self.machine().full = full;
    }

    /// While `is_stuck` is `true`, all writes and syncs block their thread.
    pub fn set_stuck(&self, is_stuck: bool) {
        self.machine().is_stuck = is_stuck;
        self.0.moved.notify_all();
    }

    /// Lets `done` more operations of a kind succeed. Later ones fail with [`Error::Broken`] until the machine crashes.
    /// A failed sync syncs nothing.
    pub fn break_after(&self, operation: Operation, done: u64) {
        self.machine().breaks = Some((operation, done));
    }

    /// Sets the space that the disk reports, no matter how much is written.
    pub fn set_space(&self, space: DiskSpace) {
        self.machine().space = space;
    }
}

impl DiskProbe for Disk {
    fn space(&self) -> io::Result<DiskSpace> {
        Ok(self.machine().space)
    }
}

impl Rows {
    fn commit(&mut self, batch: Batch) {
        apply(Arc::make_mut(&mut self.visible), batch.clone());
        self.unsynced.push(batch);
    }

    fn sync(&mut self) {
        for batch in self.unsynced.drain(..) {
            apply(&mut self.durable, batch);
        }
    }

    fn crash(&mut self, random: &mut u64) {
        let (mut written, mut bounds) = (Vec::new(), vec![0]);
        for mut batch in self.unsynced.iter().cloned() {
            if !written.is_empty() {
                batch.delete(BEHIND_UNSYNCED);
            }
            journal::append(&mut written, &batch);
            bounds.push(written.len());
        }
        if let [start, end, ..] = bounds[draw(random, self.unsynced.len())..] {
            tear(&mut written[start..], end - start, *random);
        }
        let (readable, tail) = journal::inspect(&written);
        assert_ne!(tail, Tail::Damaged, "a database opens after every power cut");
        self.unsynced.truncate(bounds.binary_search(&readable).expect("only whole batches are readable"));
        self.sync();
        self.visible = Arc::new(self.durable.clone());
    }
}

/// Zeroes one page within the first batch, and a quarter of the later pages.
fn tear(written: &mut [u8], first_batch_bytes: usize, mut random: u64) {
    let first = draw(&mut random, (first_batch_bytes - 1) / PAGE_BYTES);
    for (index, page) in written.chunks_mut(PAGE_BYTES).enumerate().skip(first) {
        if index == first || draw(&mut random, 3) == 0 {
            page.fill(0);
        }
    }
}

fn apply(rows: &mut BTreeMap<Bytes, Bytes>, batch: Batch) {
    for (key, value) in batch.into_rows() {
        match value {
            Some(value) => rows.insert(key, value),
            None => rows.remove(&key),
        };
    }
}

/// A random number from 0 to `max`, with SplitMix64 (Steele, Lea and Flood 2014).
fn draw(random: &mut u64, max: usize) -> usize {
    *random = random.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mut mixed = *random;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^= mixed >> 31;
    let choices = u64::try_from(max).expect("a length fits in 64 bits") + 1;
    usize::try_from(mixed % choices).expect("at most max")
}

fn scan(rows: &BTreeMap<Bytes, Bytes>, range: &KeyRange, limit: Limit, direction: Direction) -> Vec<Row> {
    if range.is_empty() {
        return Vec::new();
    }
    let found = rows.range::<[u8], _>(range.bounds());
    match direction {
        Direction::Forward => take(found, limit),
        Direction::Backward => take(found.rev(), limit),
    }
}

fn take<'a>(mut rows: impl Iterator<Item = (&'a Bytes, &'a Bytes)>, limit: Limit) -> Vec<Row> {
    let mut taken = Vec::new();
    let mut left = limit;
    while !left.is_spent() {
        let Some((key, value)) = rows.next() else { break };
        let row = (key.clone(), value.clone());
        left = left.less(&row);
        taken.push(row);
    }
    taken
}

#[derive(Debug, Clone)]
enum Part {
    Log,
    Keyspace { name: Arc<str>, number: u64 },
}

impl Machine {
    /// Fails if [`Disk::break_after`] says so.
    fn operate(&mut self, operation: Operation, keyspace: impl FnOnce() -> String) -> Result<(), Error> {
        match &mut self.breaks {
            Some((breaks, 0)) if *breaks == operation => {
                Err(Error::Broken { verb: operation.verb(), keyspace: keyspace() })
            }
            Some((breaks, left)) if *breaks == operation => {
                *left -= 1;
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// `None` if the keyspace was deleted.
    fn rows(&mut self, part: &Part) -> Option<&mut Rows> {
        match part {
            Part::Log => Some(&mut self.log),
            Part::Keyspace { name, number } => self.state.get_mut(&**name).filter(|rows| rows.number == *number),
        }
    }
}

/// An open database or keyspace. It fails after the machine has crashed.
#[derive(Debug, Clone)]
struct Handle {
    disk: Disk,
    boot: u64,
    part: Part,
}

impl Handle {
    fn name(&self) -> String {
        match &self.part {
            Part::Log => "log".to_owned(),
            Part::Keyspace { name, .. } => name.to_string(),
        }
    }

    fn visible(&self) -> Result<Arc<BTreeMap<Bytes, Bytes>>, Error> {
        let machine = &mut *self.disk.machine();
        if machine.boot != self.boot {
            return Err(Error::Crashed { keyspace: self.name() });
        }
        if let Some(rows) = machine.rows(&self.part) {
            return Ok(rows.visible.clone());
        }
        let left = match &self.part {
            Part::Log => None,
            Part::Keyspace { number, .. } => machine.deleted.get(number).cloned(),
        };
        Ok(left.unwrap_or_default())
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), Error> {
        let machine = &mut *self.disk.moving();
        if machine.boot != self.boot {
            return Err(Error::Crashed { keyspace: self.name() });
        }
        if machine.full {
            return Err(Error::Full { keyspace: self.name(), rows: batch.len(), bytes: batch.bytes() });
        }
        let write = if matches!(self.part, Part::Log) { Operation::LogWrite } else { Operation::StateWrite };
        machine.operate(write, || self.name())?;
        // Writes to a deleted keyspace are lost.
        if let Some(rows) = machine.rows(&self.part) {
            rows.commit(batch);
        }
        if durability == Durability::Synced {
            machine.operate(Operation::LogSync, || self.name())?;
            machine.log.sync();
        }
        Ok(())
    }
}

impl OrderedStore for Handle {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.visible()?.get(key).cloned())
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        Ok(scan(&*self.visible()?, range, limit, direction))
    }
}

#[derive(Debug, Clone)]
pub struct SimulatedLog(Handle);

impl OrderedStore for SimulatedLog {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.0.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.0.scan(range, limit, direction)
    }
}

impl LogDb for SimulatedLog {
    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), Error> {
        self.0.commit(batch, durability)
    }

    fn snapshot(&self) -> Option<Box<dyn OrderedStore>> {
        Some(self.0.snapshot())
    }
}

#[derive(Debug, Clone)]
pub struct SimulatedState {
    disk: Disk,
    boot: u64,
}

impl StateDb for SimulatedState {
    fn keyspace(&self, name: &str) -> Result<Arc<dyn Keyspace>, Error> {
        if name.is_empty() || name.len() > usize::from(u8::MAX) {
            return Err(Error::KeyspaceName { name: name.to_owned() });
        }
        let machine = &mut *self.disk.machine();
        if machine.boot != self.boot {
            return Err(Error::Crashed { keyspace: name.to_owned() });
        }
        let number = match machine.state.get(name) {
            Some(rows) => rows.number,
            None => {
                machine.made += 1;
                machine.state.insert(name.to_owned(), Rows { number: machine.made, ..Rows::default() });
                machine.made
            }
        };
        let part = Part::Keyspace { name: name.into(), number };
        Ok(Arc::new(Handle { disk: self.disk.clone(), boot: self.boot, part }))
    }

    fn keyspaces(&self) -> Vec<String> {
        self.disk.machine().state.keys().cloned().collect()
    }

    fn delete_keyspace(&self, name: &str) -> Result<(), Error> {
        let machine = &mut *self.disk.machine();
        if machine.boot != self.boot {
            return Err(Error::Crashed { keyspace: name.to_owned() });
        }
        if let Some(rows) = machine.state.remove(name) {
            machine.deleted.insert(rows.number, rows.visible);
        }
        Ok(())
    }

    fn sync(&self) -> Result<(), Error> {
        let machine = &mut *self.disk.moving();
        let name = || "the state database".to_owned();
        if machine.boot != self.boot {
            return Err(Error::Crashed { keyspace: name() });
        }
        machine.operate(Operation::StateSync, name)?;
        machine.state.values_mut().for_each(Rows::sync);
        Ok(())
    }
}

impl Keyspace for Handle {
    fn commit(&self, batch: Batch) -> Result<(), Error> {
        Handle::commit(self, batch, Durability::Buffered)
    }

    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
        let visible = self.visible()?;
        let last = visible.last_key_value().map(|(key, _)| key);
        if let Some(row) = first_out_of_order(last, &rows) {
            return Err(Error::Order { keyspace: self.name(), row, rows: rows.len() });
        }
        let mut batch = Batch::with_capacity(rows.len());
        rows.into_iter().for_each(|(key, value)| batch.put(key, value));
        drop(visible);
        Handle::commit(self, batch, Durability::Buffered)
    }

    fn snapshot(&self) -> Box<dyn OrderedStore> {
        Box::new(Snapshot { handle: self.clone(), rows: self.visible().unwrap_or_default() })
    }

    fn disk_bytes(&self) -> u64 {
        let rows = self.visible().unwrap_or_default();
        rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}

#[derive(Debug)]
struct Snapshot {
    handle: Handle,
    rows: Arc<BTreeMap<Bytes, Bytes>>,
}

impl OrderedStore for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.handle.visible()?;
        Ok(self.rows.get(key).cloned())
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.handle.visible()?;
        Ok(scan(&self.rows, range, limit, direction))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::conformance;

    #[test]
    fn the_log_conforms() {
        conformance::check_log(&Disk::new(1).log());
    }

    #[test]
    fn the_state_conforms() {
        conformance::check_state(&Disk::new(1).state());
    }

    fn one(key: u8) -> Batch {
        let mut batch = Batch::new();
        batch.put(vec![key], vec![key]);
        batch.put(vec![key, key], vec![key]);
        batch
    }

    /// The number of batches `one(0)`, `one(1)` … in the store. Panics unless these are the first ones, and complete.
    fn prefix(store: &dyn OrderedStore) -> u8 {
        let rows = store.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap();
        let count = u8::try_from(rows.len() / 2).unwrap();
        let expected: Vec<Row> =
            (0..count).flat_map(|key| one(key).into_sorted_rows()).map(|(key, value)| (key, value.unwrap())).collect();
        assert_eq!(rows, expected);
        count
    }

    proptest! {
        /// Each keyspace keeps its own prefix.
        #[test]
        fn a_crash_keeps_a_prefix_with_all_synced_batches(seed: u64, synced in 0_u8..20, unsynced in 0_u8..20) {
            let disk = Disk::new(seed);
            let (log, state) = (disk.log(), disk.state());
            let keyspaces = [state.keyspace("a").unwrap(), state.keyspace("b").unwrap()];
            for key in 0..synced + unsynced {
                let durability = if key + 1 == synced { Durability::Synced } else { Durability::Buffered };
                log.commit(one(key), durability).unwrap();
                keyspaces.iter().for_each(|keyspace| keyspace.commit(one(key)).unwrap());
                if key + 1 == synced {
                    state.sync().unwrap();
                }
            }
            disk.crash();
            let left = synced..=synced + unsynced;
            prop_assert!(left.contains(&prefix(&disk.log())));
            for name in ["a", "b"] {
                prop_assert!(left.contains(&prefix(&*disk.state().keyspace(name).unwrap())));
            }
            // Another crash loses nothing more.
            let log_before = prefix(&disk.log());
            disk.crash();
            prop_assert_eq!(prefix(&disk.log()), log_before);
        }
    }

    /// A crash loses ingestions like commits: only whole ones, and only the last ones.
    #[test]
    fn a_crash_keeps_a_prefix_of_ingestions() {
        let rows = |key: u8| {
            let rows = one(key).into_sorted_rows().into_iter();
            rows.map(|(key, value)| (key, value.unwrap())).collect::<Vec<Row>>()
        };
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let disk = Disk::new(seed);
            let (state, name) = (disk.state(), "a");
            state.keyspace(name).unwrap().ingest(rows(0)).unwrap();
            state.sync().unwrap();
            (1..4).for_each(|key| state.keyspace(name).unwrap().ingest(rows(key)).unwrap());
            disk.crash();
            seen.insert(prefix(&*disk.state().keyspace(name).unwrap()));
        }
        assert_eq!(Vec::from_iter(seen), [1, 2, 3, 4]);
    }

    /// With many seeds, a crash keeps none of the unsynced batches, some of them, or all.
    #[test]
    fn a_crash_keeps_any_prefix() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..100 {
            let disk = Disk::new(seed);
            (0..3).for_each(|key| disk.log().commit(one(key), Durability::Buffered).unwrap());
            disk.crash();
            seen.insert(prefix(&disk.log()));
        }
        assert_eq!(Vec::from_iter(seen), [0, 1, 2, 3]);
    }

    #[test]
    fn handles_from_before_a_crash_fail() {
        let disk = Disk::new(1);
        let (log, state) = (disk.log(), disk.state());
        let keyspace = state.keyspace("a").unwrap();
        disk.crash();
        let is_crashed = |result: Result<(), Error>| matches!(result, Err(Error::Crashed { .. }));
        assert!(is_crashed(log.commit(one(1), Durability::Synced)));
        assert!(is_crashed(keyspace.commit(one(1))));
        assert!(is_crashed(state.sync()));
        assert!(is_crashed(state.delete_keyspace("a")));
        assert!(is_crashed(log.get(b"key").map(drop)));
        assert!(is_crashed(keyspace.snapshot().get(b"key").map(drop)));
        assert_eq!(prefix(&disk.log()), 0);
    }

    /// The disk breaks after two operations. A crash must keep the commits that succeeded.
    #[test]
    fn a_broken_disk_fails_from_one_operation_on() {
        for operation in [Operation::LogWrite, Operation::LogSync, Operation::StateWrite, Operation::StateSync] {
            let disk = Disk::new(1);
            let (log, state) = (disk.log(), disk.state());
            let keyspace = state.keyspace("a").unwrap();
            disk.break_after(operation, 2);
            let committed = (0..5).map(|key| log.commit(one(key), Durability::Synced));
            let log_done = committed.take_while(Result::is_ok).count();
            let written = (0..5).map(|key| keyspace.commit(one(key)).and_then(|()| state.sync()));
            let state_done = written.take_while(Result::is_ok).count();
            let is_log = matches!(operation, Operation::LogWrite | Operation::LogSync);
            assert_eq!((log_done, state_done), if is_log { (2, 5) } else { (5, 2) }, "{operation:?}");
            disk.crash();
            assert!((log_done..6).contains(&usize::from(prefix(&disk.log()))));
            assert!((state_done..6).contains(&usize::from(prefix(&*disk.state().keyspace("a").unwrap()))));
            disk.log().commit(one(9), Durability::Synced).unwrap();
        }
    }

    #[test]
    fn a_full_disk_refuses_writes_and_keeps_its_rows() {
        let disk = Disk::new(1);
        let log = disk.log();
        log.commit(one(0), Durability::Synced).unwrap();
        disk.set_full(true);
        let error = log.commit(one(1), Durability::Synced).unwrap_err();
        assert_eq!(error.to_string(), "the simulated disk is full: cannot write 2 rows of 5 bytes to log");
        assert_eq!(prefix(&log), 1);
        disk.set_full(false);
        log.commit(one(1), Durability::Synced).unwrap();
        assert_eq!(prefix(&log), 2);
    }
}
