//! Compares the state writer with a plain map, and tests what readers see during writes, and what is left after a crash
//! or an error.

use std::sync::atomic::Ordering;

use proptest::prelude::*;

use super::*;
use crate::Durability;
use crate::fjall::FjallState;
use crate::limits::SCAN_STEP_ROWS;
use crate::simulated::{Disk, SimulatedState};
use crate::testing::{Gate, GatedState, Passed};

type Model = BTreeMap<Bytes, Bytes>;

const ALL_ROWS: Limit = Limit::rows(usize::MAX);

fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Batch {
    let mut batch = Batch::new();
    batch.put(key, value);
    batch
}

fn apply(model: &mut Model, batch: &Batch) {
    for (key, value) in batch.clone().into_rows() {
        match value {
            Some(value) => model.insert(key, value),
            None => model.remove(&key),
        };
    }
}

fn model_scan(model: &Model, range: &KeyRange, limit: Limit, direction: Direction) -> Vec<Row> {
    let rows = model
        .iter()
        .filter(|(key, _)| !range.is_empty() && std::ops::RangeBounds::<[u8]>::contains(&range.bounds(), key.as_ref()));
    let mut rows: Vec<Row> = rows.map(|(key, value)| (key.clone(), value.clone())).collect();
    if direction == Direction::Backward {
        rows.reverse();
    }
    let mut left = limit;
    rows.into_iter()
        .take_while(|row| {
            let taken = !left.is_spent();
            left = left.less(row);
            taken
        })
        .collect()
}

#[derive(Debug, Clone)]
enum WriterStep {
    Install(Batch),
    /// A whole round of the writer's thread. `HandOver` is its first half: the rows are being written.
    Write,
    HandOver,
    Flush,
    Crash,
    Scan {
        range: KeyRange,
        limit: Limit,
        direction: Direction,
    },
}

fn key() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(0..4_u8, 1..3).prop_map(Bytes::from)
}

fn batch() -> impl Strategy<Value = Batch> {
    prop::collection::vec((key(), prop::option::of(0..99_u8)), 0..6).prop_map(|rows| {
        let mut batch = Batch::new();
        rows.into_iter().for_each(|(key, value)| batch.push(key, value.map(|value| Bytes::from(vec![value]))));
        batch
    })
}

fn range() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        Just(KeyRange::all()),
        key().prop_map(KeyRange::prefix),
        (key(), key()).prop_map(|(start, end)| KeyRange::new(start..end)),
        (key(), key()).prop_map(|(start, end)| KeyRange::new(start..=end)),
        key().prop_map(|end| KeyRange::all().behind(end, Direction::Backward)),
        key().prop_map(|start| KeyRange::all().behind(start, Direction::Forward)),
    ]
}

fn scan_step() -> impl Strategy<Value = WriterStep> {
    let limit = prop_oneof![
        Just(ALL_ROWS),
        (0..5_usize).prop_map(Limit::rows),
        (0..12_usize).prop_map(Limit::bytes),
        (0..5_usize, 0..12_usize).prop_map(|(rows, bytes)| Limit { rows, bytes }),
    ];
    let direction = prop_oneof![Just(Direction::Forward), Just(Direction::Backward)];
    (range(), limit, direction).prop_map(|(range, limit, direction)| WriterStep::Scan { range, limit, direction })
}

fn step() -> impl Strategy<Value = WriterStep> {
    prop_oneof![
        6 => batch().prop_map(WriterStep::Install),
        2 => Just(WriterStep::Write),
        2 => Just(WriterStep::HandOver),
        1 => Just(WriterStep::Flush),
        1 => Just(WriterStep::Crash),
        4 => scan_step(),
    ]
}

/// A store, and a model of it after each install since the last flush. A crash may go back to any of these models.
struct World {
    disk: Disk,
    writer: StateWriter,
    store: ShardStore,
    since_flush: Vec<Model>,
    /// Handed over but not written yet, as in the middle of a round.
    in_flight: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let disk = Disk::new(seed);
        let (writer, store) = Self::open(&disk);
        Self { disk, writer, store, since_flush: vec![Model::new()], in_flight: false }
    }

    fn open(disk: &Disk) -> (StateWriter, ShardStore) {
        let writer = StateWriter::start(Arc::new(disk.state()), Mode::Inline).unwrap();
        let store = writer.shard("shard").unwrap();
        (writer, store)
    }

    fn model(&self) -> &Model {
        self.since_flush.last().expect("there is always the present")
    }

    /// Writes the handed over rows to the keyspace. The thread does this before it hands over the next ones.
    fn land(&mut self) {
        if std::mem::take(&mut self.in_flight) {
            let rows = self.store.shard.overlay.write().written().expect("rows were handed over");
            self.store.shard.keyspace.commit(to_batch(&rows)).unwrap();
        }
    }

    async fn carry_out(&mut self, step: WriterStep) {
        match step {
            WriterStep::Install(batch) => {
                let mut model = self.model().clone();
                apply(&mut model, &batch);
                self.since_flush.push(model);
                self.store.install(batch).await.unwrap();
            }
            WriterStep::Write => {
                self.land();
                self.writer.tick().unwrap();
            }
            WriterStep::HandOver => {
                self.land();
                self.in_flight = self.store.shard.overlay.write().hand_over().is_some();
            }
            WriterStep::Flush => {
                self.land();
                self.store.flush().await.unwrap();
                self.since_flush = vec![self.model().clone()];
            }
            WriterStep::Crash => {
                self.disk.crash();
                drop(self.store.shard.overlay.write().written());
                (self.writer, self.store) = Self::open(&self.disk);
                self.in_flight = false;
                let rows = self.store.scan(&KeyRange::all(), ALL_ROWS, Direction::Forward).unwrap();
                let left = Model::from_iter(rows);
                assert!(self.since_flush.contains(&left), "{left:?} is not a prefix of the installs");
                self.store.flush().await.unwrap();
                self.since_flush = vec![left];
            }
            WriterStep::Scan { range, limit, direction } => {
                let expected = model_scan(self.model(), &range, limit, direction);
                assert_eq!(self.store.scan(&range, limit, direction).unwrap(), expected);
            }
        }
    }

    fn check(&self) {
        let (model, all) = (self.model(), KeyRange::all());
        let rows = self.store.scan(&all, ALL_ROWS, Direction::Forward).unwrap();
        assert_eq!(rows, model_scan(model, &all, ALL_ROWS, Direction::Forward));
        assert_eq!(self.store.last(&all).unwrap(), rows.last().cloned());
        for key in (0..4_u8).map(|key| [key]) {
            let expected = model.get(&key[..]).cloned();
            assert_eq!(self.store.get(&key).unwrap(), expected);
            assert_eq!(self.store.get_all([&key[..], &[9]]).unwrap(), [expected, None]);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    /// Reads see every install at once, whether its rows are in memory or in the keyspace. A crash keeps a prefix of
    /// the installs, with everything that was flushed.
    #[test]
    fn the_store_is_a_map(seed: u64, steps in prop::collection::vec(step(), 1..40)) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(async {
            let mut world = World::new(seed);
            for step in steps {
                world.carry_out(step).await;
                world.check();
            }
            world.land();
        });
    }
}

/// A scan of several steps finds every row once, also where the overlay deletes rows of the keyspace.
#[tokio::test]
async fn a_long_scan_finds_every_row_once() {
    let folder = tempfile::tempdir().unwrap();
    let writer = StateWriter::start(Arc::new(FjallState::open(folder.path()).unwrap()), Mode::Inline).unwrap();
    let store = writer.shard("shard").unwrap();
    let count = 5 * u32::try_from(SCAN_STEP_ROWS).unwrap();
    let key = |number: u32| Bytes::copy_from_slice(&number.to_be_bytes());
    let mut model = Model::new();
    for layer in 0..3 {
        let mut batch = Batch::new();
        for number in (0..count).filter(|number| number % 7 >= layer) {
            // The last layer deletes runs of keys that are longer than a step.
            let value = (layer < 2 || number % 3_000 > 1_500).then(|| key(layer));
            batch.push(key(number), value);
        }
        apply(&mut model, &batch);
        store.install(batch).await.unwrap();
        match layer {
            0 => writer.flush().await.unwrap(),
            1 => drop(store.shard.overlay.write().hand_over()),
            _ => {}
        }
    }
    for direction in [Direction::Forward, Direction::Backward] {
        for limit in [ALL_ROWS, Limit::rows(1), Limit::rows(3_000), Limit::bytes(20_000)] {
            let expected = model_scan(&model, &KeyRange::all(), limit, direction);
            assert_eq!(store.scan(&KeyRange::all(), limit, direction).unwrap(), expected, "{limit:?} {direction:?}");
        }
    }
    drop(store.shard.overlay.write().written());
}

/// With fjall, while the thread writes as fast as it can: no reader sees a part of an install, or an older install
/// after a newer one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn readers_see_whole_installs() {
    let folder = tempfile::tempdir().unwrap();
    let state = Arc::new(FjallState::open(folder.path()).unwrap());
    let writer = Arc::new(StateWriter::start(state, Mode::Thread).unwrap());
    let store = writer.shard("shard").unwrap();
    let installs = 2_000_u64;
    let done = Arc::new(AtomicBool::new(false));
    let spawn_reader = |read: fn(&ShardStore) -> Vec<Bytes>| {
        let (store, done) = (store.clone(), done.clone());
        std::thread::spawn(move || {
            let mut last = Bytes::new();
            let mut seen = 0;
            while seen == 0 || !done.load(Ordering::Acquire) {
                let values = read(&store);
                assert!(values.iter().all(|value| *value == values[0]), "{values:?} are from several installs");
                if let Some(value) = values.first() {
                    assert!(*value >= last, "{value:?} after {last:?}");
                    last = value.clone();
                    seen += 1;
                }
            }
            seen
        })
    };
    let scans = spawn_reader(|store| {
        let rows = store.scan(&KeyRange::prefix("pair/"), ALL_ROWS, Direction::Forward).unwrap();
        assert!(rows.is_empty() || rows.len() == 3, "{rows:?}");
        rows.into_iter().map(|(_, value)| value).collect()
    });
    let gets = spawn_reader(|store| {
        let values = store.get_all([b"pair/a", b"pair/b", b"pair/c"]).unwrap();
        values.into_iter().flatten().collect()
    });
    let rounds = std::thread::spawn({
        let (writer, done) = (writer.clone(), done.clone());
        move || {
            while !done.load(Ordering::Acquire) {
                writer.tick().unwrap();
            }
        }
    });
    for number in 1..=installs {
        let value = Bytes::copy_from_slice(&number.to_be_bytes());
        let mut batch = Batch::new();
        ["pair/a", "pair/b", "pair/c"].iter().for_each(|key| batch.put(*key, value.clone()));
        store.install(batch).await.unwrap();
        assert_eq!(store.get(b"pair/b").unwrap(), Some(value), "an install is visible when it returns");
        tokio::task::yield_now().await;
    }
    done.store(true, Ordering::Release);
    rounds.join().unwrap();
    assert!(scans.join().unwrap() > 0 && gets.join().unwrap() > 0);
    store.flush().await.unwrap();
    let counters = writer.counters();
    assert_eq!(counters.installs.load(Ordering::Relaxed), installs);
    assert!(counters.rows_written.load(Ordering::Relaxed) <= counters.rows_installed.load(Ordering::Relaxed));
}

/// A database that calls a function when a reader is about to take a snapshot without a lock, or has just taken one.
struct Meddled {
    state: SimulatedState,
    meddle: Arc<Meddle>,
}

type Meddle = Mutex<Option<Box<dyn Fn() + Send>>>;

struct MeddledKeyspace {
    keyspace: Arc<dyn Keyspace>,
    meddle: Arc<Meddle>,
}

struct MeddledSnapshot {
    snapshot: Box<dyn OrderedStore>,
    meddle: Arc<Meddle>,
}

/// Calls the function at most once, so that it does not trigger itself.
fn meddle(meddle: &Meddle) {
    let happens = meddle.lock().take();
    if let Some(happens) = happens {
        happens();
    }
}

impl StateDb for Meddled {
    fn keyspace(&self, name: &str) -> Result<Arc<dyn Keyspace>, Error> {
        Ok(Arc::new(MeddledKeyspace { keyspace: self.state.keyspace(name)?, meddle: self.meddle.clone() }))
    }

    fn keyspaces(&self) -> Vec<String> {
        self.state.keyspaces()
    }

    fn delete_keyspace(&self, name: &str) -> Result<(), Error> {
        self.state.delete_keyspace(name)
    }

    fn sync(&self) -> Result<(), Error> {
        self.state.sync()
    }
}

impl OrderedStore for MeddledKeyspace {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.keyspace.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.keyspace.scan(range, limit, direction)
    }
}

impl Keyspace for MeddledKeyspace {
    fn commit(&self, batch: Batch) -> Result<(), Error> {
        self.keyspace.commit(batch)
    }

    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
        self.keyspace.ingest(rows)
    }

    fn snapshot(&self) -> Box<dyn OrderedStore> {
        meddle(&self.meddle);
        Box::new(MeddledSnapshot { snapshot: self.keyspace.snapshot(), meddle: self.meddle.clone() })
    }

    fn disk_bytes(&self) -> u64 {
        self.keyspace.disk_bytes()
    }
}

impl OrderedStore for MeddledSnapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        meddle(&self.meddle);
        self.snapshot.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        meddle(&self.meddle);
        self.snapshot.scan(range, limit, direction)
    }
}

/// Installs and writes may happen while a reader has read the overlay but not yet the keyspace. The reader sees all or
/// nothing of them.
#[tokio::test]
async fn all_rows_of_a_read_are_from_one_moment() {
    let reads: [fn(&ShardStore) -> Vec<Bytes>; 2] = [
        |store| {
            let rows = store.scan(&KeyRange::all(), ALL_ROWS, Direction::Forward).unwrap();
            rows.into_iter().map(|(_, value)| value).collect()
        },
        |store| store.get_all([b"a", b"b", b"c"]).unwrap().into_iter().flatten().collect(),
    ];
    for read in reads {
        let meddle: Arc<Meddle> = Arc::default();
        let database = Arc::new(Meddled { state: Disk::new(0).state(), meddle: meddle.clone() });
        let writer = Arc::new(StateWriter::start(database, Mode::Inline).unwrap());
        let store = writer.shard("shard").unwrap();
        let batch = |keys: &[&'static str], value: &'static str| {
            let mut batch = Batch::new();
            keys.iter().for_each(|key| batch.put(*key, value));
            batch
        };
        store.install(batch(&["a", "b"], "1")).await.unwrap();
        writer.tick().unwrap();
        store.install(batch(&["a", "c"], "2")).await.unwrap();
        let (at, of_writer, third) = (store.clone(), writer.clone(), batch(&["a", "b", "c"], "3"));
        let slot = meddle.clone();
        let happens = move || {
            // While the reader holds the lock, nobody can install. So install after the snapshot.
            if at.shard.overlay.try_write().is_none() {
                let (at, of_writer, third) = (at.clone(), of_writer.clone(), third.clone());
                *slot.lock() = Some(Box::new(move || install_and_write(&at, &of_writer, &third)));
            } else {
                install_and_write(&at, &of_writer, &third);
            }
        };
        *meddle.lock() = Some(Box::new(happens));
        assert_eq!(read(&store), ["2", "1", "2"]);
        assert!(meddle.lock().is_none(), "the function was called");
        assert_eq!(read(&store), ["3", "3", "3"]);
    }
}

fn install_and_write(store: &ShardStore, writer: &StateWriter, batch: &Batch) {
    store.shard.overlay.write().install(batch.clone(), 0);
    writer.tick().unwrap();
}

fn gated(disk: &Disk) -> (Arc<Gate>, StateWriter, ShardStore) {
    let state = GatedState::new(disk);
    let gate = state.gate.clone();
    let writer =
        StateWriter::start_with(Arc::new(state), Mode::Thread, OVERLAY_BYTES_MAX, Duration::from_millis(500)).unwrap();
    let store = writer.shard("shard").unwrap();
    (gate, writer, store)
}

/// The installs during a round become one batch of the next round, with each key once.
#[tokio::test]
async fn installs_of_one_key_are_written_once() {
    let (gate, writer, store) = gated(&Disk::new(0));
    gate.set_shut(true);
    store.install(put("key", "0")).await.unwrap();
    gate.await_waiting();
    for number in 1..100 {
        store.install(put("key", format!("{number}"))).await.unwrap();
        assert_eq!(store.get(b"key").unwrap(), Some(Bytes::from(format!("{number}"))));
    }
    gate.set_shut(false);
    store.flush().await.unwrap();
    let buffered = Passed { rows: 1, durability: Some(Durability::Buffered) };
    let sync = Passed { rows: 0, durability: None };
    assert_eq!(gate.passed()[..4], [buffered.clone(), sync.clone(), buffered, sync]);
    assert_eq!(writer.overlay_bytes(), 0);
    assert_eq!(store.shard.keyspace.get(b"key").unwrap().as_deref(), Some(&b"99"[..]));
}

#[tokio::test]
async fn installs_are_written_and_synced_without_a_flush() {
    let disk = Disk::new(0);
    let (gate, _writer, store) = gated(&disk);
    store.install(put("key", "value")).await.unwrap();
    let deadline = Instant::now() + Duration::from_secs(20);
    while gate.passed().last().is_none_or(|last| last.durability.is_some()) {
        assert!(Instant::now() < deadline, "no sync came");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    disk.crash();
    assert_eq!(disk.state().keyspace("shard").unwrap().get(b"key").unwrap().as_deref(), Some(&b"value"[..]));
}

/// Installs wait while the overlay is full, and continue once it is written. Reads do not wait.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_full_overlay_makes_installs_wait() {
    let (gate, writer, store) = gated(&Disk::new(0));
    gate.set_shut(true);
    store.install(put("large", vec![0; OVERLAY_BYTES_MAX / 2])).await.unwrap();
    let waits = tokio::spawn({
        let store = store.clone();
        async move { store.install(put("larger", vec![0; OVERLAY_BYTES_MAX + 1])).await }
    });
    gate.await_waiting();
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert!(!waits.is_finished());
    assert_eq!(store.get(b"large").unwrap().map(|value| value.len()), Some(OVERLAY_BYTES_MAX / 2));
    assert_eq!(store.get(b"larger").unwrap(), None);
    gate.set_shut(false);
    waits.await.unwrap().unwrap();
    store.flush().await.unwrap();
    assert_eq!(store.get(b"larger").unwrap().map(|value| value.len()), Some(OVERLAY_BYTES_MAX + 1));
    assert_eq!(writer.overlay_bytes(), 0);
}

/// The first batch fills less than half of the overlay, and the second does not fit beside it.
#[tokio::test]
async fn an_install_without_room_does_not_wait_for_the_interval() {
    let state = Arc::new(Disk::new(0).state());
    let writer = StateWriter::start_with(state, Mode::Thread, 10_000, Duration::from_hours(1)).unwrap();
    for (shard, bytes) in [2_000, 9_000, 10, 50_000].repeat(16).into_iter().enumerate() {
        let store = writer.shard(&shard.to_string()).unwrap();
        let install = store.install(put("key", vec![0; bytes]));
        tokio::time::timeout(Duration::from_secs(60), install).await.unwrap().unwrap();
    }
}

/// After the first error, installs and flushes fail, but reads still answer.
#[tokio::test]
async fn after_the_first_error_nothing_is_written() {
    let disk = Disk::new(0);
    let (gate, writer, store) = gated(&disk);
    store.install(put("key", "1")).await.unwrap();
    store.flush().await.unwrap();
    disk.set_full(true);
    store.install(put("key", "2")).await.unwrap();
    let expected = "the simulated disk is full: cannot write 1 rows of 4 bytes to shard";
    assert_eq!(writer.failed().await.to_string(), expected);
    disk.set_full(false);
    assert_eq!(store.install(put("key", "3")).await.unwrap_err().to_string(), expected);
    assert_eq!(store.flush().await.unwrap_err().to_string(), expected);
    assert_eq!(writer.tick().unwrap_err().to_string(), expected);
    assert_eq!(store.get(b"key").unwrap().as_deref(), Some(&b"2"[..]), "installed rows are still visible");
    let passed = gate.passed().len();
    drop(writer);
    assert_eq!(gate.passed().len(), passed, "nothing is written after the error");
    assert_eq!(disk.state().keyspace("shard").unwrap().get(b"key").unwrap().as_deref(), Some(&b"1"[..]));
}

/// Installs that wait for free space in the overlay get the writer's error, and do not wait for ever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_installs_get_the_error() {
    let disk = Disk::new(0);
    let (gate, _writer, store) = gated(&disk);
    gate.set_shut(true);
    store.install(put("a", vec![0; OVERLAY_BYTES_MAX])).await.unwrap();
    let waits = tokio::spawn({
        let store = store.clone();
        async move { store.install(put("b", "")).await }
    });
    let flushes = tokio::spawn({
        let store = store.clone();
        async move { store.flush().await }
    });
    gate.await_waiting();
    disk.set_full(true);
    gate.set_shut(false);
    assert!(matches!(waits.await.unwrap(), Err(Error::Full { .. })));
    assert!(matches!(flushes.await.unwrap(), Err(Error::Full { .. })));
}

/// In both modes, closing writes and syncs everything. After that, stores refuse installs but still answer reads.
#[tokio::test]
async fn closing_writes_and_syncs_everything() {
    for mode in [Mode::Thread, Mode::Inline] {
        let disk = Disk::new(0);
        let writer = StateWriter::start(Arc::new(disk.state()), mode).unwrap();
        let stores = ["a", "b"].map(|name| writer.shard(name).unwrap());
        for number in 0..100 {
            stores[number % 2].install(put(format!("{number}"), "")).await.unwrap();
        }
        drop(writer);
        let error = stores[0].install(put("late", "")).await.unwrap_err().to_string();
        assert_eq!(error, "the state writer is closed");
        assert_eq!(stores[0].get(b"98").unwrap().as_deref(), Some(&b""[..]));
        disk.crash();
        for name in ["a", "b"] {
            let keyspace = disk.state().keyspace(name).unwrap();
            assert_eq!(keyspace.scan(&KeyRange::all(), ALL_ROWS, Direction::Forward).unwrap().len(), 50);
        }
    }
}

/// Nothing more of a retired shard is written. Its keyspace can be deleted, and created again under the same name.
#[tokio::test]
async fn the_keyspace_of_a_retired_shard_can_be_deleted() {
    let disk = Disk::new(0);
    let writer = StateWriter::start(Arc::new(disk.state()), Mode::Inline).unwrap();
    let (old, other) = (writer.shard("generation-1").unwrap(), writer.shard("generation-2").unwrap());
    old.install(put("key", "old")).await.unwrap();
    other.install(put("key", "other")).await.unwrap();
    writer.retire("generation-1");
    assert_eq!(old.install(put("key", "late")).await.unwrap_err().to_string(), "generation-1 is closed");
    assert_eq!(old.get(b"key").unwrap().as_deref(), Some(&b"old"[..]), "an open store still reads installed rows");
    writer.flush().await.unwrap();
    assert_eq!(writer.overlay_bytes(), 0);
    let keyspace = |name: &str| disk.state().keyspace(name).unwrap();
    assert_eq!(keyspace("generation-1").get(b"key").unwrap(), None);
    assert_eq!(keyspace("generation-2").get(b"key").unwrap().as_deref(), Some(&b"other"[..]));
    disk.state().delete_keyspace("generation-1").unwrap();
    let again = writer.shard("generation-1").unwrap();
    again.install(put("key", "again")).await.unwrap();
    writer.flush().await.unwrap();
    assert_eq!(keyspace("generation-1").get(b"key").unwrap().as_deref(), Some(&b"again"[..]));
}

/// A snapshot is a prefix of the installs, with everything that was flushed, and does not change.
#[tokio::test]
async fn a_snapshot_has_everything_that_was_flushed() {
    let disk = Disk::new(0);
    let writer = StateWriter::start(Arc::new(disk.state()), Mode::Inline).unwrap();
    let store = writer.shard("shard").unwrap();
    store.install(put("a", "1")).await.unwrap();
    store.flush().await.unwrap();
    store.install(put("b", "2")).await.unwrap();
    let snapshot = store.snapshot();
    writer.flush().await.unwrap();
    let rows = snapshot.scan(&KeyRange::all(), ALL_ROWS, Direction::Forward).unwrap();
    assert_eq!(rows, [(Bytes::from("a"), Bytes::from("1"))]);
    assert_eq!(store.name(), "shard");
}

/// The panic of a database ends the thread. Waiting and later callers get an error.
#[tokio::test]
async fn callers_get_an_error_after_a_panic() {
    let (gate, writer, store) = gated(&Disk::new(0));
    gate.panic_at_next();
    store.install(put("key", "1")).await.unwrap();
    assert_eq!(store.flush().await.unwrap_err().to_string(), "the state writer has panicked");
    assert!(matches!(writer.failed().await, Error::Panicked { .. }));
    store.install(put("key", "2")).await.unwrap_err();
    store.flush().await.unwrap_err();
    assert_eq!(store.get(b"key").unwrap().as_deref(), Some(&b"1"[..]));
}

/// Tries every way to write between five changes of one key.
#[tokio::test]
async fn a_member_is_written_only_if_it_differs_from_the_keyspace() {
    for writes in 0..32 {
        let writer = StateWriter::start(Arc::new(Disk::new(0).state()), Mode::Stepped).unwrap();
        let (store, mut is_stored, mut rows) = (writer.shard("0").unwrap(), false, 0);
        for change in 0..5 {
            let (mut batch, key, is_present) = (Batch::new(), Bytes::from_static(b"key"), change % 2 == 0);
            if is_present {
                batch.add_member(key)
            } else {
                batch.remove_member(key)
            }
            store.install(batch).await.unwrap();
            if writes & (1 << change) != 0 {
                writer.tick().unwrap();
                rows += u64::from(std::mem::replace(&mut is_stored, is_present) != is_present);
                assert_eq!((writer.counters().rows_written.load(Ordering::Relaxed), writer.overlay_bytes()), (rows, 0));
            }
            assert_eq!(store.get(b"key").unwrap().is_some(), is_present);
        }
    }
}
