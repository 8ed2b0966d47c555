//! An edge's machine: a disk that outlives the process, a clock that may be wrong by decades, and the real edge on its
//! own tokio runtime.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use skerry_channel::selection::Selection;
use skerry_channel::subscription::{Entry, Subscription};
use skerry_edge::attachments::FileOptions;
use skerry_edge::replica::Options;
use skerry_edge::{Edge, Parts, RunsOn};
use skerry_host::api::Services;
use skerry_model::Origin;
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_store::disk::DiskMonitor;
use skerry_store::simulated::{Disk, SimulatedLog};
use skerry_store::{Batch, Direction, Durability, Error, KeyRange, Limit, LogDb, OrderedStore, Row};
use tokio::runtime::Runtime;

use super::super::machine::{Machine, SimulatedClock, SimulatedRandom};
use super::super::stock::EdgePlugins;
use super::super::transactions::lists;
use super::blobs::DiskBlobs;
use super::wire::EdgeWire;
use super::writers::documents;
use crate::checkers::jobs::JOBS;

pub(crate) struct EdgeMachine {
    pub(crate) replica: Origin,
    pub(crate) wire: EdgeWire,
    pub(crate) plugins: EdgePlugins,
    /// Whether two machines run on copies of the same folder.
    pub(crate) has_twin: bool,
    /// Takes the place of the subscription.
    pub(crate) selection: Option<Selection>,
    /// How far the clock is wrong, in milliseconds.
    pub(crate) skew_ms: Arc<AtomicI64>,
    now_us: Arc<AtomicU64>,
    disk: Disk,
    fuse: Fuse,
    has_committed: Arc<AtomicBool>,
    cores: Vec<String>,
    /// The URLs that it had before [`Self::point_at`].
    pub(super) former_cores: Vec<String>,
    subscription: Subscription,
    seed: u64,
    process: Option<(Runtime, Edge)>,
}

/// The commit at which the machine is to stop, if any. Clones share it.
#[derive(Clone, Default)]
struct Fuse(Arc<Mutex<Option<Stop>>>);

#[derive(Clone, Copy)]
struct Stop {
    /// How many commits succeed before it.
    left: u32,
    /// Whether that commit still reaches the disk.
    kept: bool,
}

/// Only the documents that the checkers compare. The core lets an edge with this subscription skip all others in the feed.
fn only_checked() -> Subscription {
    let entry = |at: Address| Entry { collection: at.collection, prefix: at.key.to_string() };
    let checked =
        documents().chain(lists()).chain(super::tills::DOCUMENTS.iter().cloned()).chain([super::tills::seats()]);
    Subscription::only(checked.map(entry).collect()).expect("there are few of them")
}

impl EdgeMachine {
    /// A machine with an empty disk, turned off.
    pub(crate) fn new(number: usize, seed: u64, cores: Vec<String>) -> Self {
        Self {
            replica: format!("edge-{number}").parse().expect("it is a valid name"),
            wire: EdgeWire::new(seed ^ 0xed6e),
            plugins: if seed.is_multiple_of(3) { EdgePlugins::None } else { EdgePlugins::Stock },
            has_twin: false,
            selection: None,
            skew_ms: Arc::default(),
            now_us: Arc::default(),
            disk: Disk::new(seed),
            fuse: Fuse::default(),
            has_committed: Arc::default(),
            cores,
            former_cores: Vec::new(),
            subscription: if number.is_multiple_of(2) { only_checked() } else { Subscription::All },
            seed,
            process: None,
        }
    }

    /// The same with a name, for all documents.
    pub(crate) fn named(name: &str, plugins: EdgePlugins, seed: u64, cores: Vec<String>) -> Self {
        Self { replica: name.parse().expect("it is a valid name"), plugins, ..Self::new(1, seed, cores) }
    }

    /// Passes the requests that have arrived to the nodes with these URLs.
    pub(crate) fn deliver<F>(
        &self,
        now_us: u64,
        (nodes, cores): (&[Machine], &[String]),
        answer: impl Fn(Services, Bytes) -> F,
    ) where
        F: Future<Output = Result<Bytes, Problem>> + Send + 'static,
    {
        for letter in self.wire.advance_to(now_us) {
            let at = cores.iter().position(|core| *core == letter.url);
            // No node listens at this URL. Dropping the request resets the connection.
            let Some((at, services)) = at.and_then(|at| Some((at, nodes[at].services()?))) else { continue };
            let (number, answer, wire) = (letter.number, answer(services, letter.request.clone()), self.wire.clone());
            wire.taken(letter);
            nodes[at].spawn(async move { wire.answered(number, answer.await) });
        }
    }

    /// The edge; `None` while it does not run.
    pub(crate) fn edge(&self) -> Option<&Edge> {
        self.process.as_ref().map(|(_, edge)| edge)
    }

    /// Whether the edge runs, and has written to its database since the last call.
    pub(crate) fn take_new_commits(&self) -> bool {
        self.has_committed.swap(false, Ordering::Relaxed) && !self.has_stopped()
    }

    /// Starts the process. It does not run if the disk fails at once.
    pub(crate) fn start(&mut self) {
        let mut random = StdRng::seed_from_u64(self.seed);
        self.seed = random.next_u64();
        let runtime = crate::simulation::machine::runtime(self.seed);
        let parts = Parts {
            replica: Options {
                replica: self.replica.clone(),
                core: self.cores[0].clone(),
                subscription: Some(self.subscription.clone()),
                database: Arc::new(Fused {
                    log: self.disk.log(),
                    disk: self.disk.clone(),
                    fuse: self.fuse.clone(),
                    has_committed: Arc::clone(&self.has_committed),
                }),
                clock: Arc::new(SimulatedClock::new(&self.now_us, &self.skew_ms)),
                random: Arc::new(SimulatedRandom::new(random)),
                resolvers: Arc::new(self.plugins),
            },
            cores: self.cores.clone(),
            wire: Arc::new(self.wire.clone()),
            runs: RunsOn::InTask,
            disk: Arc::new(DiskMonitor::new(Arc::new(self.disk.clone()))),
        };
        let within = runtime.enter();
        let eager = JOBS.parse().into_iter().filter(|_| self.seed.is_multiple_of(2)).collect();
        let files =
            FileOptions { blobs: Some(Arc::new(DiskBlobs::new(self.disk.log()))), eager, cache_bytes: 512 << 10 };
        let edge = Edge::assemble_selecting(parts, self.selection.clone(), None, files);
        drop(within);
        self.process = edge.ok().map(|edge| (runtime, edge));
    }

    /// Kills the process.
    pub(crate) fn kill(&mut self) {
        self.disk.crash();
        self.process = None;
        self.spare();
    }

    pub(crate) const fn disk(&self) -> &Disk {
        &self.disk
    }

    pub(crate) fn copy_disk(&self) -> Disk {
        self.disk.copy()
    }

    /// Restarts the edge on `disk`, or on an empty disk.
    pub(crate) fn put_back(&mut self, disk: Option<Disk>) {
        self.kill();
        self.disk = disk.unwrap_or_else(|| Disk::new(self.seed));
        self.start();
    }

    /// Restarts the edge with the URLs of other nodes.
    pub(crate) fn point_at(&mut self, cores: Vec<String>) {
        self.kill();
        self.former_cores.extend(std::mem::replace(&mut self.cores, cores));
        self.start();
    }

    /// Another machine with a copy of this one's disk. It is turned off.
    pub(crate) fn twin(&mut self, seed: u64) -> Self {
        self.has_twin = true;
        let (replica, disk) = (self.replica.clone(), self.copy_disk());
        Self {
            replica,
            disk,
            has_twin: true,
            former_cores: self.former_cores.clone(),
            ..Self::new(0, seed, self.cores.clone())
        }
    }

    /// Stops the machine after `left` more commits. `kept` says whether the commit that stops it still reaches the
    /// disk.
    pub(crate) fn kill_at_commit(&self, left: u32, kept: bool) {
        *self.fuse.0.lock() = Some(Stop { left, kept });
    }

    /// Undoes [`Self::kill_at_commit`].
    pub(crate) fn spare(&self) {
        *self.fuse.0.lock() = None;
    }

    /// Whether the edge does not run, or has stopped by itself because its disk failed.
    pub(crate) fn has_stopped(&self) -> bool {
        let Some(edge) = self.edge() else { return true };
        edge.has_stopped()
    }

    /// Runs `work` on the edge's runtime.
    pub(crate) fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some((runtime, _)) = &self.process {
            runtime.spawn(work);
        }
    }

    /// Runs the process for one tick, up to `now_us`.
    pub(crate) fn tick(&mut self, now_us: u64, tick: Duration) {
        self.now_us.store(now_us, Ordering::Relaxed);
        let _span = tracing::info_span!("edge", name = %self.replica, now_ms = now_us / 1_000).entered();
        if let Some((runtime, _)) = &self.process {
            runtime.block_on(async move { tokio::time::sleep(tick).await });
        }
    }
}

/// A log database that crashes its machine at a chosen commit.
struct Fused {
    log: SimulatedLog,
    disk: Disk,
    fuse: Fuse,
    has_committed: Arc<AtomicBool>,
}

impl OrderedStore for Fused {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.log.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.log.scan(range, limit, direction)
    }
}

impl LogDb for Fused {
    fn snapshot(&self) -> Option<Box<dyn OrderedStore>> {
        self.log.snapshot()
    }

    fn commit(&self, batch: Batch, durability: Durability) -> Result<(), Error> {
        self.has_committed.store(true, Ordering::Relaxed);
        let stop = {
            let fuse = &mut *self.fuse.0.lock();
            match fuse {
                Some(stop) if stop.left > 0 => {
                    stop.left -= 1;
                    None
                }
                _ => fuse.take(),
            }
        };
        let Some(stop) = stop else { return self.log.commit(batch, durability) };
        if stop.kept {
            self.log.commit(batch, durability)?;
        }
        self.disk.crash();
        Err(Error::Crashed { keyspace: "log".to_owned() })
    }
}
