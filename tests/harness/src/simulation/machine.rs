//! A machine with a core node: a disk that outlives the process, a clock, and a tokio runtime for the node alone.
//! Dropping the runtime stops the node at any point, as if its process were killed.

use std::cell::OnceCell;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use axum::Router;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use skerry_api::access::{Access, Principals};
use skerry_api::bodies::Replica;
use skerry_api::guard::Allowed;
use skerry_api::memory::Memory;
use skerry_host::api::{self, Services};
use skerry_host::archive;
use skerry_host::consensus::snapshot::Thresholds;
use skerry_host::documents::sweep::Retention;
use skerry_host::env::executor::Inline;
use skerry_host::env::runtime::{seed_of_this_thread, seed_this_thread};
use skerry_host::env::uptime::Uptime;
use skerry_host::links::LinkOptions;
use skerry_host::node::{Node, Reads};
use skerry_host::plugins::audit::AuditOptions;
use skerry_host::server::start::{Options, Running, start_with};
use skerry_host::shard::raft::NodeAddress;
use skerry_host::telemetry::metrics::Metrics;
use skerry_model::NodeId;
use skerry_model::env::{Clock, Random};
use skerry_store::simulated::Disk;
use skerry_store::{LogDb, LogWriter, Mode, StateDb, StateWriter};
use tokio::runtime::Runtime;
use tokio_util::sync::CancellationToken;

use super::faults::Flaw;
use super::flawed::{ForgetfulVotes, NeverSynced};
use super::network::Wires;
use super::stock::PLUGINS;

/// Where simulated time starts: November 2023, in milliseconds since 1970.
pub(super) const EPOCH_MS: u64 = 1_700_000_000_000;

pub struct Machine {
    pub id: NodeId,
    pub disk: Disk,
    /// How far its clock is wrong, in milliseconds.
    pub skew_ms: Arc<AtomicI64>,
    /// How much faster its monotonic clock runs than those of others, in millionths.
    pub fast_ppm: i64,
    /// How long its disk takes for each batch of writes, in microseconds.
    pub disk_us: u64,
    now_us: Arc<AtomicU64>,
    seed: u64,
    process: Option<Process>,
    /// When the process was paused, in microseconds of simulated time.
    paused_at: Option<u64>,
    disk_due_us: u64,
}

struct Process {
    runtime: Runtime,
    log: Arc<LogWriter>,
    state: Arc<StateWriter>,
    started: Arc<Mutex<Started>>,
    /// The nodes and addresses with which the operator started the process.
    members: Vec<(NodeId, NodeAddress)>,
    /// Whether the process still has to skip the wait after a restart ([`Flaw::NoWaitAfterRestart`]).
    jumps: bool,
    /// Built for the first request, because most processes get none.
    router: OnceCell<Router>,
}

/// Longer than the wait of a restarted node, so advancing its timers by this skips the wait.
const JUMP: Duration = Duration::from_millis(1_100);

#[derive(Default)]
struct Started {
    services: Option<Services>,
    ended: Option<String>,
}

/// The shape of a cluster, which every node needs to start.
#[derive(Clone)]
pub struct Plan {
    /// The nodes that form the cluster at first.
    pub founders: Vec<(NodeId, NodeAddress)>,
    /// Nodes that may join later.
    pub spares: Vec<(NodeId, NodeAddress)>,
    pub shards: u16,
    pub thresholds: Thresholds,
    pub reads: Reads,
    pub retention: Retention,
    pub archive: archive::Options,
    pub links: LinkOptions,
    /// Each world has its own, so that worlds do not wait for each other.
    pub answers: &'static Memory,
    pub flaw: Flaw,
}

impl Plan {
    /// The address of a node.
    ///
    /// # Panics
    /// If there is no machine for it.
    #[must_use]
    pub fn address(&self, id: NodeId) -> NodeAddress {
        let mut all = self.founders.iter().chain(&self.spares);
        all.find(|(known, _)| *known == id).expect("each machine is in the plan").1.clone()
    }

    /// The nodes that an operator names when node `id` starts.
    fn members_for(&self, id: NodeId) -> Vec<(NodeId, NodeAddress)> {
        let mut members = self.founders.clone();
        if !members.iter().any(|(founder, _)| *founder == id) {
            // All founders may have left by now, so a new node gets the addresses of all spare nodes too.
            members.extend(self.spares.iter().cloned());
        }
        members
    }
}

/// A machine's wall clock: simulated time plus the machine's error.
pub(super) struct SimulatedClock {
    now_us: Arc<AtomicU64>,
    skew_ms: Arc<AtomicI64>,
}

impl SimulatedClock {
    pub(super) fn new(now_us: &Arc<AtomicU64>, skew_ms: &Arc<AtomicI64>) -> Self {
        Self { now_us: Arc::clone(now_us), skew_ms: Arc::clone(skew_ms) }
    }
}

impl Clock for SimulatedClock {
    fn now_ms(&self) -> u64 {
        let now = EPOCH_MS + self.now_us.load(Ordering::Relaxed) / 1_000;
        now.saturating_add_signed(self.skew_ms.load(Ordering::Relaxed))
    }

    fn counted_ms(&self) -> u64 {
        self.now_us.load(Ordering::Relaxed) / 1_000
    }
}

/// A machine's monotonic clock.
struct SimulatedUptime {
    now_us: Arc<AtomicU64>,
    fast_ppm: i64,
}

impl Uptime for SimulatedUptime {
    fn now(&self) -> Duration {
        let now = self.now_us.load(Ordering::Relaxed);
        let fast = i64::try_from(now).expect("a simulation is short") * self.fast_ppm / 1_000_000;
        Duration::from_micros(now.saturating_add_signed(fast))
    }
}

/// Random bytes from a seed.
pub(super) struct SimulatedRandom(Mutex<StdRng>);

impl SimulatedRandom {
    pub(super) fn new(random: StdRng) -> Self {
        Self(Mutex::new(random))
    }
}

impl Random for SimulatedRandom {
    fn fill(&self, bytes: &mut [u8]) {
        self.0.lock().fill_bytes(bytes);
    }
}

impl Machine {
    /// A machine with an empty disk, turned off.
    #[must_use]
    pub fn new(id: NodeId, seed: u64) -> Self {
        Self {
            id,
            disk: Disk::new(seed),
            skew_ms: Arc::default(),
            fast_ppm: 0,
            disk_us: 200,
            now_us: Arc::default(),
            seed,
            process: None,
            paused_at: None,
            disk_due_us: 0,
        }
    }

    pub(super) fn clock(&self) -> SimulatedClock {
        SimulatedClock::new(&self.now_us, &self.skew_ms)
    }

    /// The time on the node's checked clock, in milliseconds since 1970; `None` until the node has started.
    pub(super) fn believed_ms(&self) -> Option<u64> {
        // Outside of the node's runtime, its monotonic clock would show real time.
        let _inside = self.process.as_ref()?.runtime.enter();
        Some(self.node()?.clock().now_ms())
    }

    #[must_use]
    pub fn is_up(&self) -> bool {
        self.process.is_some()
    }

    #[must_use]
    pub fn is_paused(&self) -> bool {
        self.paused_at.is_some()
    }

    /// The node; `None` until it has started.
    #[must_use]
    pub fn node(&self) -> Option<Node> {
        Some(self.process.as_ref()?.started.lock().services.as_ref()?.node.clone())
    }

    /// The services that answer clients; `None` until the node has started.
    #[must_use]
    pub fn services(&self) -> Option<Services> {
        self.process.as_ref().and_then(|process| process.started.lock().services.clone())
    }

    /// The HTTP routes of the node, which trust these principals; `None` until the node has started.
    pub(super) fn router(&self, principals: Arc<dyn Principals>) -> Option<Router> {
        let process = self.process.as_ref()?;
        let services = self.services()?;
        let _entered = process.runtime.enter();
        let build = || {
            let metrics = Metrics::new(process.log.counters());
            api::router(&services, &metrics, Default::default(), Allowed::default(), Access::Guarded(principals))
        };
        Some(process.router.get_or_init(build).clone())
    }

    /// What the node says about the linked clusters. That depends on the time of its runtime.
    #[must_use]
    pub fn links(&self) -> Option<Vec<Replica>> {
        let _entered = self.process.as_ref()?.runtime.enter();
        self.services()?.links.describe_all().ok()
    }

    /// Whether the node still asks for the cluster at addresses that nodes have left. Only its operator can help it.
    #[must_use]
    pub fn asks_at_old_addresses(&self, plan: &Plan) -> bool {
        self.services().is_none()
            && self.process.as_ref().is_some_and(|process| process.members != plan.members_for(self.id))
    }

    /// Why the process stopped by itself; `None` if it did not.
    #[must_use]
    pub fn ended(&self) -> Option<String> {
        self.process.as_ref().and_then(|process| process.started.lock().ended.clone())
    }

    /// # Panics
    /// If the machine runs already, or if the simulated disk fails.
    pub fn start(&mut self, plan: &Plan, wires: &Wires) {
        assert!(self.process.is_none(), "node {} runs already", self.id);
        let log: Arc<dyn LogDb> = match plan.flaw {
            Flaw::VoteNotDurable => Arc::new(ForgetfulVotes::new(self.disk.log())),
            _ => Arc::new(self.disk.log()),
        };
        let log_writer = Arc::new(LogWriter::start(Arc::clone(&log), Mode::Stepped).expect("it takes no thread"));
        let state: Arc<dyn StateDb> = match plan.flaw {
            Flaw::StateNotSynced => Arc::new(NeverSynced(self.disk.state())),
            _ => Arc::new(self.disk.state()),
        };
        let state = StateWriter::start(state, Mode::Stepped).expect("it takes no thread");
        let state = Arc::new(state);
        let members = plan.members_for(self.id);
        let own = members.iter().find(|(id, _)| *id == self.id).expect("it is in the plan").1.clone();
        let mut random = StdRng::seed_from_u64(self.seed);
        self.seed = random.next_u64();
        let options = Options {
            node: self.id,
            members: members.clone(),
            listen: own.node,
            bootstrap: self.id == plan.founders[0].0,
            serves_caches: true,
            links: plan.links.clone(),
            shards: plan.shards,
            thresholds: plan.thresholds,
            reads: plan.reads,
            audit: AuditOptions { one_in: 1, inputs: None },
            retention: plan.retention,
            log,
            log_writer: Arc::clone(&log_writer),
            state: Arc::clone(&state),
            archive: plan.archive.clone(),
            answers: plan.answers,
            space: Arc::new(self.disk.clone()),
            network: wires.plug(self.id),
            clock: Arc::new(self.clock()),
            uptime: Arc::new(SimulatedUptime { now_us: Arc::clone(&self.now_us), fast_ppm: self.fast_ppm }),
            random: Arc::new(SimulatedRandom::new(random)),
            executor: Arc::new(Inline),
            readers: Arc::new(Inline),
        };
        let runtime = runtime(self.seed);
        let started = Arc::<Mutex<Started>>::default();
        runtime.spawn(run(options, Arc::clone(&started)));
        self.process = Some(Process {
            runtime,
            log: log_writer,
            state,
            started,
            members,
            jumps: plan.flaw == Flaw::NoWaitAfterRestart,
            router: OnceCell::new(),
        });
        self.paused_at = None;
    }

    /// Kills the process. Writes that had not reached the disk are lost. Of those that had reached it but were not
    /// synced, a random number of the latest is lost.
    pub fn kill(&mut self) {
        self.disk.crash();
        self.process = None;
        self.paused_at = None;
    }

    /// Pauses the process, or lets it go on.
    pub fn set_paused(&mut self, paused: bool) {
        let now = self.now_us.load(Ordering::Relaxed);
        match (paused, self.paused_at) {
            (true, None) => self.paused_at = Some(now),
            (false, Some(since)) => {
                self.paused_at = None;
                // The process's timers notice at once how much time has passed.
                if let Some(process) = &self.process {
                    let stood_still = Duration::from_micros(now - since);
                    process.runtime.block_on(async move { tokio::time::advance(stood_still).await });
                }
            }
            _ => {}
        }
    }

    /// Runs `work` on the node's runtime.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(process) = &self.process {
            process.runtime.spawn(work);
        }
    }

    /// Runs the process for one tick, up to `now_us`.
    pub fn tick(&mut self, now_us: u64, tick: Duration) {
        self.now_us.store(now_us, Ordering::Relaxed);
        let Some(process) = self.process.as_mut().filter(|_| self.paused_at.is_none()) else { return };
        seed_this_thread(self.seed);
        if process.jumps && process.started.lock().services.is_some() {
            process.jumps = false;
            process.runtime.block_on(async { tokio::time::advance(JUMP).await });
        }
        if now_us >= self.disk_due_us {
            process.log.step();
            // The node notices a failed disk itself and stops.
            let _ = process.state.tick();
            self.disk_due_us = now_us + self.disk_us;
        }
        process.runtime.block_on(async move { tokio::time::sleep(tick).await });
        self.seed = seed_of_this_thread().expect("it was set above");
    }
}

async fn run(options: Options, started: Arc<Mutex<Started>>) {
    let mut running: Running = match start_with(options, Arc::clone(&PLUGINS), &CancellationToken::new()).await {
        Ok(running) => running,
        Err(error) => {
            started.lock().ended = Some(error.to_string());
            return;
        }
    };
    started.lock().services = Some(running.services.clone());
    let reason = running.failed().await;
    started.lock().ended = Some(reason);
}

/// A runtime with virtual time. A panic in any of its tasks ends the world, so that no failed assertion goes unnoticed.
pub(super) fn runtime(seed: u64) -> Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(&seed.to_le_bytes()));
    builder.unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
    builder.enable_time().start_paused(true).build().expect("a runtime without I/O needs nothing")
}
