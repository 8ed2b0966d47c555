//! Deterministic simulation of whole clusters. One run is called a *world*: core nodes, clients and edges on one
//! thread. They run Skerry's real code for consensus, networking, evaluation and syncing. Only disks, network, clocks
//! and randomness are simulated.
//!
//! **What the seed decides.** [`run_seed`] draws the world from the seed: 1 to 7 nodes, up to 2 spare machines, 1 to 4
//! shards, up to 3 edges, when logs are purged, how long faults happen, and its [`features`]. In half of the worlds clients run
//! transactions ([`transactions`]). [`cities`] links several clusters in one world. Edges write transactions too (`edges/tills.rs`).
//! In each world a company uses all drawn features on the same documents, under its users' own rights (`edges/crews`).
//! Every random choice of the run follows from the seed too: those of network, disks, faults, clients and edges, and of
//! the nodes themselves. So one seed gives the same run each time, as long as the code is the same.
//!
//! **Faults** ([`FaultKind`] lists them all, `storm.rs` and `edges/storm.rs` cause them):
//! - network: frames are delayed, lost, repeated and reordered; nodes are cut off, in one or both directions;
//! - machines: processes are killed or paused, machines lose power, a node moves to another address or starts on an
//!   older copy of its folder;
//! - disks: they are slow or full, and a crash loses writes that were not synced;
//! - clocks: they differ by up to 500 ms and 0.1 % in speed, jump, and are sometimes wrong by up to a year for a second;
//! - cluster: leadership is transferred, and nodes are added, removed and replaced;
//! - edges: they crash, also during a commit, lose requests and answers, and run on empty, older or cloned folders;
//! - archive: its store fails, is slow, loses answers, or keeps only a part of an object (`store.rs`);
//! - whole core: it is lost and recovered from an older copy of one node's folder, or from the archive (`restore.rs`).
//!   A second cluster is restored from the archive while the original runs (`copies.rs`).
//!
//! **How time passes.** [`World::tick`] moves simulated time on by 2 ms. It delivers the frames that are due, then lets
//! each node and each edge run for 2 ms on its own tokio runtime, whose timers follow simulated time. Real time plays
//! no part.
//!
//! **What is checked when:**
//! - after every tick: what running nodes report of themselves, such as terms, leaders and applied records
//!   ([`checkers`]); a node may stop only because of its disk or because it was removed; an edge that calls its
//!   documents complete shows whole transactions (`edges/moments.rs`);
//! - every 500 ms, in addition: the logs and votes on all disks, and the documents that edges show;
//! - at each version of the company's jobs, at each acknowledgement, and at the end: the five oracles of `checkers/jobs`;
//! - at random moments: queries, live results and the rows of indexes (`queries/mod.rs`);
//! - after the last fault, with everything repaired: every shard serves requests, membership changes finish, all voters
//!   hold the same rows, the answers to clients are linearizable, transactions are strictly serializable and leave no
//!   intents, and nodes and edges show the same documents, with every stored write in them or listed by its edge as
//!   stranded. Each of these steps may take 60 s of simulated time.
//!
//! **Exceptions.** No check is switched off. After a loss, the histories of the clients begin anew. Each exception is an [`Excuse`]
//! for one write or object, and a run counts their uses.
//!
//! **Replay.** A failure prints its seed. `cargo xtask sim --seed N` runs that seed again, with the nodes' logs.

pub mod cities;
mod clients;
mod copies;
mod edges;
pub mod faults;
pub mod features;
mod flawed;
pub mod history;
mod lines;
pub mod machine;
pub mod network;
mod queries;
mod restore;
mod seeded;
mod setup;
mod stock;
pub mod store;
mod storm;
mod terminal;
pub mod transactions;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_api::attachments::bodies::StoreChange;
use skerry_api::documents::Documents;
use skerry_api::memory::Memory;
use skerry_host::api::Services;
use skerry_host::archive;
use skerry_host::consensus::log_store::inspect;
use skerry_host::links::LinkOptions;
use skerry_host::node::Node;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::format::Format;
use skerry_host::shard::keys;
use skerry_host::shard::raft::NodeAddress;
use skerry_model::document;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, WriteRequest, Written};
use skerry_model::{CollectionName, NodeId, ShardId, Timeline};
use skerry_store::simulated::Disk;
use skerry_store::{Direction, KeyRange, Limit};

use self::cities::City;
use self::clients::Clients;
use self::copies::Copies;
pub use self::edges::crews::Company;
use self::edges::{CHANGING, COLLECTING, COUNTING, Edges, GROWING, LOADING, STRICT, TEXT, shown_by_node};
use self::faults::{Counts, FaultKind};
use self::features::Meetings;
use self::machine::{Machine, Plan};
use self::network::{Weather, Wires};
use self::queries::QueryClients;
pub use self::seeded::{Overrides, run_seed};
pub use self::setup::{Archived, Setup};
use self::store::{ARCHIVE_URL, FILES_URL, SimulatedStore};
use self::storm::Storm;
use self::transactions::history::Ending;
use self::transactions::{ListClients, Versions};
use crate::checkers::excuse::{Excuse, Findings};
use crate::checkers::{self, Checker, LogLine, RestView, RunningView, ShardView, View, VoteView};

/// How far simulated time moves in one step.
const TICK: Duration = Duration::from_millis(2);
const TICK_US: u64 = 2_000;
/// How often the logs on all disks are read and checked, in microseconds.
const LOGS_EVERY_US: u64 = 500_000;
/// How often the rows of all nodes are compared at the end.
const COMPARE_EVERY: Duration = Duration::from_millis(100);
/// How long each step after the last fault may take: serving, settling, agreeing. In microseconds.
const HEAL_US_MAX: u64 = 60_000_000;
/// How much faster or slower than simulated time a monotonic clock may run, in millionths. So two clocks differ by up to
/// 0.1 %.
const CLOCK_PPM_MAX: i64 = 500;
/// How many times rarer than usual the clients of a linked cluster use its local collections. That leaves the time to the links.
const LOCAL_CLIENTS_RARITY: u64 = 12;
/// Collections whose histories must be linearizable, and how each merges. Only clients of the core write to them.
const REGISTERS: [(&str, Policy); 2] = [("ledger", Policy::Strict), ("notes", Policy::Lww)];
/// Collections that edges write to, as well as clients of the core.
const SHARED: [(&str, Policy); 5] = [
    (GROWING, Policy::Json),
    (LOADING, Policy::Json),
    (CHANGING, Policy::Lww),
    (COUNTING, Policy::Counter),
    (COLLECTING, Policy::Set),
];

/// What happened in a world.
#[derive(Debug, Clone)]
pub struct Report {
    pub faults: Counts,
    /// How many writes or objects each excuse has covered.
    pub excuses: BTreeMap<Excuse, usize>,
    pub meetings: Meetings,
    /// Operations of clients that were answered with a result.
    pub answered: usize,
    /// Writes that edges stored or the core acknowledged, in the collections that edges write to.
    pub stored: usize,
    /// Transactions that have committed writes to several documents.
    pub transactions: usize,
    /// Orders that edges have stored. Most of them are transactions.
    pub orders: usize,
    /// Terms in which a shard had a leader.
    pub elections: u64,
    /// Snapshots that nodes installed.
    pub snapshots: u64,
    /// The numbers of voters that the first shard had.
    pub sizes: BTreeSet<usize>,
    /// The largest difference between the clocks of two nodes, in milliseconds.
    pub apart_ms: u64,
    /// A digest of all frames that were delivered. The same seed gives the same digest.
    pub trace: String,
    /// Time in microseconds, sender, receiver and size of each frame between nodes.
    pub deliveries: Vec<[u64; 4]>,
}

/// A check that failed.
#[derive(Debug)]
pub struct Failure {
    pub seed: u64,
    /// When it failed, in milliseconds of simulated time.
    pub at_ms: u64,
    pub what: String,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { seed, at_ms, what } = self;
        write!(f, "seed {seed}, after {at_ms} ms: {what}\nreplay it with: cargo xtask sim --seed {seed}")
    }
}

/// Runs a world from its beginning to its end.
///
/// # Errors
/// The first check that failed.
pub fn run(setup: &Setup) -> Result<Report, Box<Failure>> {
    let mut world = World::new(setup);
    let result = world.live(setup);
    result
        .map(|()| world.report())
        .map_err(|what| Box::new(Failure { seed: setup.seed, at_ms: world.now_us / 1_000, what }))
}

/// One simulated cluster with its clients and edges.
pub struct World {
    now_us: u64,
    plan: Plan,
    /// The store of the archive, which outlives the cluster.
    pub store: SimulatedStore,
    /// Whether the cluster has an archive.
    is_archived: bool,
    /// Whether the cluster runs on older copies of its folders, and has not been recovered since.
    is_reverted: bool,
    pub wires: Wires,
    /// The machine at index 0 has node 1.
    pub machines: Vec<Machine>,
    /// How often each machine was started.
    runs: Vec<u64>,
    clients: Clients,
    list_clients: ListClients,
    query_clients: QueryClients,
    copies: Copies,
    /// The timelines of practice restores.
    drills: BTreeMap<Timeline, String>,
    findings: Findings,
    /// `None` while no transactions run.
    versions: Option<Versions>,
    edges: Edges,
    checkers_of_core: Vec<Box<dyn Checker>>,
    checkers_of_edges: Vec<Box<dyn Checker>>,
    logs_due_us: u64,
    /// The shards and terms that had a leader.
    leaders: BTreeSet<(ShardId, u64)>,
    /// The snapshot generation of each shard on each node. Each installed snapshot raises it by one.
    generations: BTreeMap<(NodeId, ShardId), u64>,
    faults: Counts,
    /// Machines of nodes that are not part of the restored cluster. They never start again.
    retired: BTreeSet<usize>,
    /// Nodes that were asked to leave the cluster.
    leaving: BTreeSet<NodeId>,
    /// Membership changes that were requested: the machine that was asked, and a token that the request holds until it
    /// is answered. The cluster has not settled while a request is open.
    changing: Vec<(usize, Arc<()>)>,
    sizes: BTreeSet<usize>,
    apart_ms: u64,
    /// Votes that nodes granted to other nodes.
    granted: usize,
    city: Option<City>,
    /// The other clusters. They live as this one ticks, each with its faults unless these have ended.
    linked: Vec<(World, Option<Storm>)>,
}

impl World {
    /// All machines have empty disks and are off.
    #[must_use]
    pub fn new(setup: &Setup) -> Self {
        let mut random = StdRng::seed_from_u64(setup.seed);
        let domain = setup.city.as_ref().map_or_else(String::new, |city| format!(".{}", city.name()));
        let address = |id: u64| NodeAddress { node: format!("node-{id}:1"), http: format!("http://node-{id}{domain}") };
        let members = (1..=setup.nodes).map(|id| (NodeId::new(id), address(id)));
        let spares = setup.nodes + 1..=setup.nodes + setup.spares;
        let store = SimulatedStore::new(setup.seed);
        let defaults = archive::Options::default();
        let (every, segment_bytes) =
            setup.archived.map_or((defaults.every, defaults.segment_bytes), |it| (it.every, it.segment_bytes));
        let plan = Plan {
            answers: Box::leak(Box::new(Memory::for_answers())),
            archive: archive::Options { stores: Arc::new(store.clone()), every, segment_bytes },
            links: setup.city.as_ref().map_or_else(LinkOptions::default, City::options),
            founders: members.collect(),
            spares: spares.map(|id| (NodeId::new(id), address(id))).collect(),
            shards: setup.shards,
            thresholds: setup.thresholds,
            reads: setup.reads,
            retention: setup.retention,
            flaw: setup.flaw,
        };
        let all = plan.founders.iter().chain(&plan.spares);
        let cores = all.clone().map(|(_, address)| address.http.clone()).collect();
        let mut machines: Vec<_> = all.map(|(id, _)| Machine::new(*id, random.random())).collect();
        let mut clocks = StdRng::seed_from_u64(setup.seed);
        machines.iter_mut().for_each(|machine| machine.fast_ppm = clocks.random_range(-CLOCK_PPM_MAX..=CLOCK_PPM_MAX));
        Self {
            now_us: 0,
            store,
            is_archived: setup.archived.is_some(),
            is_reverted: false,
            wires: Wires::new(random.random(), setup.flaw),
            runs: vec![0; machines.len()],
            machines,
            plan,
            clients: Clients::new(random.random(), REGISTERS.map(|(name, _)| name).as_slice()),
            list_clients: ListClients::new(!setup.seed),
            query_clients: QueryClients::new(setup.seed),
            copies: Copies::new(setup.seed),
            drills: BTreeMap::new(),
            findings: setup.findings.clone(),
            versions: setup.transactions.then(Versions::default),
            edges: Edges::new(random.random(), setup, cores),
            checkers_of_core: checkers::of_core(),
            checkers_of_edges: checkers::of_edges(),
            logs_due_us: 0,
            leaders: BTreeSet::new(),
            generations: BTreeMap::new(),
            faults: Counts::default(),
            retired: BTreeSet::new(),
            leaving: BTreeSet::new(),
            changing: Vec::new(),
            sizes: BTreeSet::new(),
            apart_ms: 0,
            granted: 0,
            city: setup.city.clone(),
            linked: Vec::new(),
        }
    }

    fn live(&mut self, setup: &Setup) -> Result<(), String> {
        self.start_all();
        self.found()?;
        let mut storm = Storm::begin(setup.seed, self);
        if let Some(restored) = &setup.restored {
            return self.live_with_restore(storm, restored);
        }
        self.endure(&mut storm, setup.storm_us)?;
        self.come_to_rest(&mut storm)
    }

    /// Ends all faults, and makes the last checks.
    fn come_to_rest(&mut self, storm: &mut Storm) -> Result<(), String> {
        storm.end(self);
        self.edges.calm();
        self.heal()?;
        self.hear_all()?;
        self.rest()?;
        self.check_company()?;
        self.check_histories()?;
        self.findings.check()
    }

    fn check_histories(&self) -> Result<(), String> {
        self.clients.history.check().map_err(|wrong| wrong.to_string())?;
        self.list_clients.history.check()?;
        self.versions.iter().try_for_each(|versions| versions.check(&self.list_clients.history))
    }

    /// How much simulated time has passed.
    #[must_use]
    pub const fn now(&self) -> Duration {
        Duration::from_micros(self.now_us)
    }

    /// Lets faults happen for a while, with clients and edges at work.
    fn endure(&mut self, storm: &mut Storm, for_us: u64) -> Result<(), String> {
        let end = self.now_us + for_us;
        while self.now_us < end {
            self.stir(storm);
            self.tick()?;
        }
        Ok(())
    }

    /// Begins the faults and requests of one tick.
    fn stir(&mut self, storm: &mut Storm) {
        storm.blow(self);
        let is_due = self.city.is_none() || (self.now_us / TICK_US).is_multiple_of(LOCAL_CLIENTS_RARITY);
        if is_due {
            self.clients.ask(&self.machines, self.now_us);
        }
        if is_due && self.versions.is_some() {
            self.list_clients.begin_some();
        }
        if let Some(city) = &self.city {
            city.customers.ask(self);
        }
        self.query_clients.ask(&self.machines, &self.edges);
        self.perhaps_copy();
        self.edges.live(self.now_us, &self.machines, &mut self.faults);
    }

    /// Starts every node and edge that does not run. Spare machines start only if a node was added there before.
    pub fn start_all(&mut self) {
        for at in 0..self.machines.len() {
            let is_wanted = at < self.plan.founders.len() || self.runs[at] > 0;
            if is_wanted && !self.retired.contains(&at) && !self.machines[at].is_up() {
                self.start(at);
            }
        }
        self.edges.start_all();
    }

    /// The machines whose nodes vote on the first shard, according to its leader.
    fn voters(&self) -> Vec<usize> {
        let shard = |at: usize| self.machines[at].node()?.shard(ShardId::new(0)).cloned();
        let voters = self.leader().and_then(shard).map(|shard| shard.voters()).unwrap_or_default();
        (0..self.machines.len()).filter(|at| voters.contains(&self.machines[*at].id)).collect()
    }

    /// Creates all collections.
    ///
    /// # Errors
    /// A check that failed, or a timeout.
    pub fn found(&mut self) -> Result<(), String> {
        let mut collections: Vec<_> = REGISTERS.into_iter().chain(SHARED).collect();
        collections.extend(self.city.iter().flat_map(|_| cities::COLLECTIONS));
        // So each linked cluster gives them other ids.
        collections.rotate_left(self.city.as_ref().map_or(0, |city| city.number));
        // Of two clusters that are being linked, only one may have written to a strict collection.
        collections.extend(self.city.as_ref().filter(|city| city.number == 0).map(|_| (STRICT, Policy::Strict)));
        let is_linked = self.city.is_some();
        let steps = collections.into_iter().map(|(name, policy)| {
            // Reads are linearizable only within one cluster.
            let local = is_linked && REGISTERS.iter().any(|(register, _)| *register == name);
            let settle = is_linked && name == CHANGING;
            let name = CollectionName::new(name).expect("it is a valid name");
            // The text field comes from the template, so all replicas edit the same text object from the start.
            let has_text = name.as_str() == GROWING;
            let template = serde_json::Map::from_iter([(TEXT.to_owned(), "".into())]);
            let template = has_text.then(|| document::View::of(&template).expect("it is a small document"));
            let text = if has_text { vec![format!("/{TEXT}")] } else { Vec::new() };
            CatalogStep::CreateCollection { name, policy, template, text, settle, inbox: None, local }
        });
        for step in steps {
            self.ask_until_done("creating the collections", move |services| {
                let step = step.clone();
                async move { services.node.change_catalog(step).await.is_ok() }
            })?;
        }
        if !self.edges.is_empty() || self.city.is_some() {
            self.ask_until_done("setting the store of attachments", |services| async move {
                services.attachments().change_store(StoreChange::Url(FILES_URL.to_owned())).await.is_ok()
            })?;
        }
        // Linked clusters get the articles from the first one.
        if !self.edges.is_empty() && self.city.as_ref().is_none_or(|city| city.number == 0) {
            self.stock_up()?;
        }
        if self.edges.crew.is_some() && self.city.as_ref().is_none_or(|city| city.number == 0) {
            self.found_company()?;
        }
        if self.is_archived {
            self.ask_until_done("beginning the archive", |services| async move {
                services.archive.begin(ARCHIVE_URL.to_owned(), None).await.is_ok()
            })?;
        }
        Ok(())
    }

    /// Asks one node after the other until `ask` returns `true`.
    fn ask_until_done<F>(&mut self, what: &str, ask: impl Fn(Services) -> F) -> Result<(), String>
    where
        F: Future<Output = bool> + Send + 'static,
    {
        let end = self.now_us + HEAL_US_MAX;
        let mut at = 0;
        while self.now_us < end {
            at = (at + 1) % self.machines.len();
            let most = Duration::from_micros(end - self.now_us);
            if self.call(at, most, &ask)? == Some(true) {
                return Ok(());
            }
            self.tick()?;
        }
        let seconds = HEAL_US_MAX / 1_000_000;
        Err(format!("{what} took more than {seconds} s without any faults; {}", self.states()))
    }

    /// Runs the world for this much simulated time.
    ///
    /// # Errors
    /// A check that failed.
    pub fn pass(&mut self, time: Duration) -> Result<(), String> {
        let end = self.now_us + u64::try_from(time.as_micros()).expect("a world does not live that long");
        while self.now_us < end {
            self.tick()?;
        }
        Ok(())
    }

    /// Puts a document through the node of machine `asked`, without conditions. Returns the node's answer, or `None` if
    /// it takes longer than `most`.
    ///
    /// # Errors
    /// A check that failed.
    ///
    /// # Panics
    /// If `document` is not a JSON object.
    pub fn put(
        &mut self,
        asked: usize,
        most: Duration,
        at: Address,
        document: &serde_json::Value,
    ) -> Result<Option<Result<Written, Problem>>, String> {
        let fields = document.as_object().cloned().expect("a document is an object");
        let request = WriteRequest::new(Write::Put(fields));
        self.call(asked, most, move |services| async move { services.documents.write(at, request).await })
    }

    /// Restarts a machine on an older copy of its disk.
    pub fn put_back(&mut self, at: usize, older: Disk) {
        self.kill(at);
        self.machines[at].disk = older;
        self.start(at);
        self.faults.add(FaultKind::OlderFolder);
    }

    /// Ends the checks of Raft's guarantees, for a scenario that breaks their assumptions.
    pub fn stop_checking_core(&mut self) {
        self.checkers_of_core.clear();
    }

    /// Runs `call` on a node. Returns its result, or `None` if it takes longer than `most` or the node does not run.
    ///
    /// # Errors
    /// A check that failed.
    pub fn call<T: Send + 'static, F>(
        &mut self,
        at: usize,
        most: Duration,
        call: impl FnOnce(Services) -> F,
    ) -> Result<Option<T>, String>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let Some(services) = self.machines[at].services() else { return Ok(None) };
        let answer = Arc::new(Mutex::new(None));
        let (told, work) = (Arc::clone(&answer), call(services));
        self.machines[at].spawn(async move {
            let done = work.await;
            *told.lock() = Some(done);
        });
        let end = self.now_us + u64::try_from(most.as_micros()).expect("a world does not live that long");
        while self.now_us < end {
            self.tick()?;
            if let Some(done) = answer.lock().take() {
                return Ok(Some(done));
            }
        }
        Ok(None)
    }

    /// The machine whose node leads the first shard. If several nodes claim to lead it, the one with the highest term.
    #[must_use]
    pub fn leader(&self) -> Option<usize> {
        let running = |at: usize| running(&self.machines[at].node()?, ShardId::new(0), 0);
        let leads = |at: &usize| running(*at).is_some_and(|running| running.leads);
        (0..self.machines.len()).filter(leads).max_by_key(|at| running(*at).map(|running| running.term))
    }

    /// Waits until a node leads the first shard and is not paused. Returns its machine.
    ///
    /// # Errors
    /// A check that failed, or a timeout.
    pub fn await_leader(&mut self) -> Result<usize, String> {
        let end = self.now_us + HEAL_US_MAX;
        while self.now_us < end {
            if let Some(leader) = self.leader().filter(|at| !self.machines[*at].is_paused()) {
                return Ok(leader);
            }
            self.tick()?;
        }
        Err("nobody leads".to_owned())
    }

    /// Waits until a node votes for another one.
    ///
    /// # Errors
    /// A check that failed, or a timeout.
    pub fn await_vote(&mut self) -> Result<(), String> {
        let (before, end) = (self.granted, self.now_us + HEAL_US_MAX);
        while self.granted == before {
            if self.now_us >= end {
                return Err("nobody votes".to_owned());
            }
            self.tick()?;
        }
        Ok(())
    }

    /// The term of a node on the first shard; 0 if the node does not run.
    #[must_use]
    pub fn term(&self, at: usize) -> u64 {
        let running = self.machines[at].node().and_then(|node| running(&node, ShardId::new(0), 0));
        running.map_or(0, |running| running.term)
    }

    /// Cuts a node off from all others in both directions, or connects it again.
    pub fn set_isolated(&self, at: usize, isolated: bool) {
        let id = self.machines[at].id;
        for other in self.machines.iter().map(|machine| machine.id).filter(|other| *other != id) {
            if isolated {
                self.wires.cut(id, other);
                self.wires.cut(other, id);
            } else {
                self.wires.mend(id, other);
                self.wires.mend(other, id);
            }
        }
    }

    /// Turns a machine off. Its peers get no message that the connections are closed.
    pub fn power_off(&mut self, at: usize) {
        self.note_listings();
        self.wires.set_dark(self.machines[at].id, true);
        self.machines[at].kill();
    }

    /// Turns a machine on. Its node starts with the data on its disk.
    ///
    /// # Panics
    /// If the machine runs already.
    pub fn start(&mut self, at: usize) {
        self.runs[at] += 1;
        self.wires.set_dark(self.machines[at].id, false);
        self.machines[at].start(&self.plan, &self.wires);
    }

    /// Kills a node's process. Its peers see their connections closed.
    pub fn kill(&mut self, at: usize) {
        self.note_listings();
        let machine = &mut self.machines[at];
        self.wires.kill(machine.id, || machine.kill());
    }

    /// Moves simulated time on by one tick, then runs the checkers.
    ///
    /// # Errors
    /// The first check that failed.
    pub fn tick(&mut self) -> Result<(), String> {
        self.now_us += TICK_US;
        self.wires.advance_to(self.now_us);
        self.tick_linked()?;
        for machine in &mut self.machines {
            let (city, now_ms) = (self.city.as_ref().map(City::name), self.now_us / 1_000);
            let _span = tracing::info_span!("node", city, id = %machine.id, now_ms).entered();
            machine.tick(self.now_us, TICK);
        }
        self.edges.tick(self.now_us, TICK, &self.machines, &self.runs);
        self.clients.hear();
        self.query_clients.check()?;
        self.copies.tick(self.now_us);
        self.findings.check()?;
        if let Some(versions) = &mut self.versions {
            self.list_clients.go_on(&self.machines, self.now_us)?;
            self.machines.iter().filter_map(Machine::node).try_for_each(|node| versions.look(&node))?;
        }
        if !self.edges.is_empty() {
            self.machines.iter().filter_map(Machine::node).try_for_each(|node| self.edges.tills.look(&node))?;
            self.check_edge_moments()?;
        }
        self.count_snapshots();
        // A node may stop because its disk is full or broken, or because it was removed and then restarted. Anything
        // else is a bug.
        for machine in &self.machines {
            let was_removed = self.leaving.contains(&machine.id);
            let may_stop = |reason: &String| {
                reason.contains("the simulated disk") || (was_removed && reason.contains("is not part of this cluster"))
            };
            if let Some(reason) = machine.ended().filter(|reason| !may_stop(reason)) {
                return Err(format!("node {} stopped by itself: {reason}", machine.id));
            }
        }
        let with_logs = self.now_us >= self.logs_due_us;
        if with_logs {
            self.logs_due_us = self.now_us + LOGS_EVERY_US;
            self.note_listings();
            self.measure();
        }
        let mut view = self.view(with_logs)?;
        view.grants = self.wires.take_grants();
        view.pushes = self.edges.take_pushes();
        self.note_reissues(view.pushes.iter().chain(&self.edges.take_pushes_of_crew()));
        self.granted += view.grants.iter().filter(|grant| grant.voter != grant.candidate).count();
        for (_, shard, on_node) in view.shards() {
            if let Some(leader) = on_node.running.filter(|running| running.leads) {
                self.leaders.insert((shard, leader.term));
            }
        }
        self.look(&view)
    }

    fn look(&mut self, view: &View) -> Result<(), String> {
        let every = self.checkers_of_core.iter_mut().chain(&mut self.checkers_of_edges);
        checkers::look(every, view).map_err(|violation| violation.to_string())
    }

    /// Notes the number of voters, and how far apart the clocks are.
    fn measure(&mut self) {
        let voters = self.voters().len();
        if voters > 0 {
            self.sizes.insert(voters);
        }
        // Clocks that are wrong on purpose do not count.
        let is_meant = |skew: &i64| skew.abs() < 10_000;
        let clocks = || self.machines.iter().map(|machine| machine.skew_ms.load(Ordering::Relaxed)).filter(is_meant);
        let apart = clocks().max().zip(clocks().min()).map_or(0, |(last, first)| last.abs_diff(first));
        self.apart_ms = self.apart_ms.max(apart);
    }

    fn count_snapshots(&mut self) {
        for machine in &self.machines {
            let Some(node) = machine.node() else { continue };
            for shard in node.shards() {
                self.generations.insert((machine.id, shard.id), shard.state.generation());
            }
        }
    }

    fn view(&self, with_logs: bool) -> Result<View, String> {
        let mut nodes = Vec::with_capacity(self.machines.len());
        for (at, (machine, run)) in self.machines.iter().zip(&self.runs).enumerate() {
            if self.retired.contains(&at) {
                continue;
            }
            let node = machine.node();
            let mut shards = Vec::with_capacity(usize::from(self.plan.shards));
            for number in 0..self.plan.shards {
                let shard = ShardId::new(number);
                let mut view = ShardView {
                    running: node.as_ref().and_then(|node| running(node, shard, *run)),
                    ..ShardView::default()
                };
                if with_logs {
                    let held = inspect(&machine.disk.log(), shard, 0).map_err(|error| error.to_string())?;
                    view.purged = held.purged.map(|purged| purged.index);
                    let vote = held.vote.map(|vote| (vote.leader_id, vote.committed));
                    view.vote = vote.map(|(to, elected)| VoteView { term: to.term, to: to.voted_for, elected });
                    let lines = held.entries.into_iter().map(|line| LogLine {
                        index: line.id.index,
                        term: line.id.leader_id.term,
                        digest: line.digest,
                    });
                    view.log = lines.collect();
                    let watermarks = node.as_ref().map(|node| self.edges.watermarks(node, shard));
                    view.watermarks = watermarks.unwrap_or_default();
                }
                shards.push(view);
            }
            nodes.push((machine.id, shards));
        }
        let edges = if with_logs { self.edges.views() } else { Vec::new() };
        let restores = usize::try_from(self.setbacks()).unwrap_or(usize::MAX);
        let older_folders = usize::try_from(self.faults.of(FaultKind::OlderFolder)).unwrap_or(usize::MAX);
        Ok(View { restores, older_folders, nodes, edges, ..View::default() })
    }

    /// Ends all network faults and starts every node. Then all shards must serve, settle and hold the same rows on all
    /// voters.
    fn heal(&mut self) -> Result<(), String> {
        self.store.set_fair(true);
        self.wires.set_weather(Weather::fair());
        for at in 0..self.machines.len() {
            self.machines[at].set_paused(false);
            if self.machines[at].ended().is_some() || self.machines[at].asks_at_old_addresses(&self.plan) {
                self.kill(at);
            }
        }
        self.start_all();
        self.serve()?;
        self.settle()?;
        let end = self.now_us + HEAL_US_MAX;
        let mut suspended = Vec::new();
        while !self.agrees() {
            if self.now_us > end {
                return Err(format!("the nodes do not agree: {}", self.states()));
            }
            // The clients of linked clusters can overrun a tiny log during each slow snapshot.
            if suspended.is_empty() && self.now_us > end - HEAL_US_MAX * 3 / 4 {
                suspended = self.suspend_linked_storms();
            }
            self.pass(COMPARE_EVERY)?;
        }
        self.linked.iter_mut().zip(suspended).for_each(|((_, storm), suspended)| *storm = suspended);
        Ok(())
    }

    /// Waits until every shard serves requests.
    fn serve(&mut self) -> Result<(), String> {
        for number in 0..self.plan.shards {
            let shard = ShardId::new(number);
            let what = format!("getting an answer from shard {number}");
            self.ask_until_done(&what, move |services| async move { services.node.is_served(shard).await })?;
        }
        Ok(())
    }

    /// Reads every document once more through every voter, and lets the transactions end.
    fn hear_all(&mut self) -> Result<(), String> {
        let end = self.now_us + HEAL_US_MAX;
        let voters = self.voters();
        while !self.clients.read_all(&self.machines, &voters, self.now_us) {
            if self.now_us > end {
                let unheard = self.clients.unheard();
                return Err(format!("reads after the last fault were not answered: {unheard:?}; {}", self.states()));
            }
            self.tick()?;
        }
        self.end_transactions()
    }

    /// Waits until all requested membership changes are complete.
    ///
    /// # Errors
    /// A check that failed, or a timeout.
    pub fn settle(&mut self) -> Result<(), String> {
        let end = self.now_us + HEAL_US_MAX;
        while !self.has_settled() {
            if self.now_us > end {
                let changing: Vec<_> = self.changes_under_way().collect();
                return Err(format!("membership has not settled; requests open at {changing:?}; {}", self.states()));
            }
            self.tick()?;
        }
        Ok(())
    }

    /// Waits until edges and core have exchanged all changes and all replicas show the same. If the replicas still
    /// differ after the timeout, the checkers report how.
    ///
    /// # Errors
    /// A check that failed, or a timeout.
    pub fn rest(&mut self) -> Result<(), String> {
        let end = self.now_us + HEAL_US_MAX;
        loop {
            self.await_edges(end)?;
            // Without a leader the voters are unknown. Documents are compared last, because that takes longest.
            let knows_voters = self.cities().all(|city| city.is_lost() || !city.voters().is_empty());
            if (knows_voters && self.show_the_same()) || self.now_us > end {
                break;
            }
            self.pass(COMPARE_EVERY)?;
        }
        self.cities().for_each(|city| city.edges.ask_for_stranded());
        self.pass(COMPARE_EVERY)?;
        let listed = self.listed()?;
        let mut rest = RestView { replicas: self.shown(), stored: Vec::new(), stranded: Vec::new(), listed };
        for Self { edges, .. } in self.cities() {
            rest.stranded.extend(edges.stranded().ok_or("an edge does not say what is stranded")?);
            rest.stored.extend(edges.stored());
        }
        let view = View { rest: Some(rest), ..self.view(true)? };
        self.look(&view)?;
        self.check_orders()?;
        for node in self.voters().into_iter().filter_map(|at| self.machines[at].node()) {
            for shard in node.shards().iter().filter(|shard| shard.state.catalog().format >= Format::CONSOLE) {
                checkers::conflict_index::check(&shard.state.store())?;
            }
        }
        self.check_queries()
    }

    /// Waits until all edges are connected and have sent their changes. That must happen by the time `end`.
    fn await_edges(&mut self, end: u64) -> Result<(), String> {
        while !self.cities().all(|city| city.edges.are_in_step()) {
            if self.now_us > end {
                let states: Vec<_> = self.cities().map(|city| city.edges.states()).collect();
                return Err(format!("edges and core have not exchanged all changes: {}", states.join("; ")));
            }
            self.pass(COMPARE_EVERY)?;
        }
        Ok(())
    }

    fn show_the_same(&self) -> bool {
        self.shown().windows(2).all(|pair| pair[0].1 == pair[1].1)
    }

    /// The documents that edges write to, as each voter and each edge shows them.
    fn shown(&self) -> Vec<(String, checkers::Shown)> {
        let mut all: Vec<_> =
            self.cities().flat_map(|city| city.shown_by_voters().into_iter().chain(city.edges.shown())).collect();
        // Each linked cluster has its own lists. The queries compare them within the cluster.
        for list in self.city.iter().flat_map(|_| transactions::lists()) {
            all.iter_mut().for_each(|(_, shown)| drop(shown.remove(&list.to_string())));
        }
        all
    }

    fn shown_by_voters(&self) -> Vec<(String, checkers::Shown)> {
        let shown = |at: usize| {
            let machine = &self.machines[at];
            Some((self.plan.address(machine.id).http, shown_by_node(&machine.node()?)?))
        };
        self.voters().into_iter().filter_map(shown).collect()
    }

    /// The nodes that still have to answer a membership request. A node that has stopped, for example after its
    /// removal, never answers.
    fn changes_under_way(&self) -> impl Iterator<Item = NodeId> {
        let held = self.changing.iter().filter(|(_, held)| Arc::strong_count(held) > 1);
        held.map(|(at, _)| &self.machines[*at]).filter(|machine| machine.ended().is_none()).map(|machine| machine.id)
    }

    /// Whether each shard's nodes are exactly the members that the catalog names, and all of them vote.
    fn has_settled(&self) -> bool {
        if self.changes_under_way().next().is_some() {
            return false;
        }
        let Some(node) = self.leader().and_then(|at| self.machines[at].node()) else { return false };
        let wanted: BTreeSet<NodeId> = node.members_now().into_keys().collect();
        node.shards().iter().all(|shard| shard.voters() == wanted && shard.nodes() == wanted)
    }

    /// Whether all voters hold the same rows in every shard.
    fn agrees(&self) -> bool {
        let voters = self.voters();
        !voters.is_empty()
            && (0..self.plan.shards).all(|number| {
                let mut digests = voters.iter().map(|at| digest(&self.machines[*at], ShardId::new(number)));
                let first = digests.next().flatten();
                first.is_some() && digests.all(|other| other == first)
            })
    }

    fn states(&self) -> String {
        let view = self.view(false).unwrap_or_default();
        let states =
            view.shards().map(|(node, shard, on_node)| format!("node {node} shard {shard} {:?}", on_node.running));
        states.collect::<Vec<_>>().join("; ")
    }

    fn report(&self) -> Report {
        let mut faults = self.faults.clone();
        faults.merge(&self.wires.counts());
        faults.merge(&self.edges.counts());
        faults.merge(&self.store.faults());
        let mut trace = blake3::Hasher::new();
        self.edges.trace(trace.update(self.wires.trace().as_bytes()));
        let entries = self.list_clients.history.entries().iter();
        Report {
            faults,
            excuses: self.findings.counts(),
            meetings: self.company().map(Company::meetings).unwrap_or_default(),
            transactions: entries.filter(|entry| entry.ending == Ending::Committed && entry.appends.len() > 1).count(),
            answered: self.clients.history.answered(),
            elections: self.leaders.len() as u64,
            snapshots: self.generations.values().sum(),
            sizes: self.sizes.clone(),
            apart_ms: self.apart_ms,
            stored: self.edges.stored().len(),
            orders: self.edges.tills.stored().len(),
            trace: trace.finalize().to_hex()[..16].to_owned(),
            deliveries: self.wires.take_deliveries(),
        }
    }
}

fn running(node: &Node, shard: ShardId, run: u64) -> Option<RunningView> {
    use openraft::async_runtime::WatchReceiver;
    let shard = node.shard(shard)?;
    let (progress, differing) = (shard.state.progress(), node.differing(shard).len());
    let (watched, majority) = (shard.raft.metrics(), shard.majority().min(committed_majority(shard)));
    let metrics = watched.borrow_watched();
    Some(RunningView {
        run,
        term: metrics.current_term,
        leads: metrics.state.is_leader(),
        last: metrics.last_log_index.unwrap_or_default(),
        committed: metrics.local_committed.map_or(0, |id| id.index),
        reported: metrics.last_applied.map_or(0, |id| id.index),
        applied: progress.index,
        scn: progress.scn,
        effects: progress.effects,
        differing,
        gone: metrics.purged.map_or(0, |id| id.index),
        majority,
    })
}

/// A digest of a shard's rows on a node. Rows that belong to the node alone are left out.
fn digest(machine: &Machine, shard: ShardId) -> Option<blake3::Hash> {
    let node = machine.node()?;
    let store = node.shard(shard)?.state.store();
    let rows = store.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).ok()?;
    let mut hasher = blake3::Hasher::new();
    for (key, value) in rows.iter().filter(|(key, _)| !keys::is_local(key)) {
        hasher.update(&(key.len() as u64).to_le_bytes()).update(key);
        hasher.update(&(value.len() as u64).to_le_bytes()).update(value);
    }
    Some(hasher.finalize())
}

/// While a change of the voters is not committed, the applied entries may be those of the former voters.
fn committed_majority(shard: &skerry_host::node::Shard) -> usize {
    use openraft::async_runtime::WatchReceiver as _;
    match shard.raft.server_metrics().borrow_watched().committed_membership_config.voter_ids().count() {
        0 => usize::MAX,
        voters => voters / 2 + 1,
    }
}
