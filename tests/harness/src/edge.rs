//! An edge without network and processes: the real replica over a simulated disk, which loses unsynced writes in a
//! crash.

use std::sync::Arc;

use skerry_channel::envelope::Wholeness;
use skerry_channel::message::{Document, Pull, Push, Pushed, Restored, Welcome};
use skerry_channel::refused::RefusedWork;
use skerry_channel::subscription::Subscription;
use skerry_edge::replica::{Installed, Options, Replica, Resolvers};
use skerry_edge::{Find, Query};
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::env::Clock as _;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, ConflictReport, ETag, WriteRequest};
use skerry_model::testing::{CountingRandom, ManualClock};
use skerry_model::transaction::{Action, Transaction};
use skerry_model::{CollectionName, ShardId};
use skerry_store::simulated::Disk;

use crate::core::Core;

/// More than any test needs to bring an edge up to date.
const EXCHANGES_MAX: usize = 20_000;

pub struct Edge {
    name: String,
    disk: Disk,
    clock: ManualClock,
    random: Arc<CountingRandom>,
    plugins: Arc<dyn Resolvers>,
    replica: Option<Replica>,
    /// The last batch that was sent, for a network that repeats it.
    sent: Option<Push>,
    /// The size of a batch, in bytes.
    pub push_bytes: usize,
    /// The size of an answer that it asks for, in bytes.
    pub pull_bytes: Option<u32>,
    /// How many documents pulls have brought.
    pub received: usize,
    /// The size of their content without the echoed parts, in bytes.
    pub received_bytes: usize,
}

impl Edge {
    /// A new edge whose clock shows `now_ms`.
    #[must_use]
    pub fn new(name: &str, seed: u64, now_ms: u64, plugins: Arc<dyn Resolvers>) -> Self {
        let mut edge = Self {
            name: name.to_owned(),
            disk: Disk::new(seed),
            clock: ManualClock::new(now_ms),
            random: Arc::new(CountingRandom::new(seed << 32 | 1)),
            plugins,
            replica: None,
            sent: None,
            push_bytes: skerry_channel::limits::PUSH_BYTES_TARGET,
            pull_bytes: None,
            received: 0,
            received_bytes: 0,
        };
        edge.start();
        edge
    }

    /// Another machine with a copy of this one's folder.
    #[must_use]
    pub fn copy(&self, seed: u64) -> Self {
        let mut copy = Self {
            name: self.name.clone(),
            disk: self.disk.copy(),
            clock: ManualClock::new(self.clock.now_ms()),
            random: Arc::new(CountingRandom::new(seed << 32 | 1)),
            plugins: Arc::clone(&self.plugins),
            replica: None,
            sent: None,
            push_bytes: self.push_bytes,
            pull_bytes: self.pull_bytes,
            received: 0,
            received_bytes: 0,
        };
        copy.start();
        copy
    }

    /// Restarts the edge under another name.
    pub fn enrol(&mut self, name: &str) {
        self.stop();
        name.clone_into(&mut self.name);
        self.replica = Some(Replica::enrol(self.options()).expect("simulated storage works"));
    }

    fn start(&mut self) {
        self.replica = Some(Replica::open(self.options()).expect("simulated storage works"));
    }

    fn stop(&mut self) {
        self.replica.take().expect("it was started").close().expect("simulated storage works");
        self.sent = None;
    }

    fn options(&self) -> Options {
        Options {
            replica: self.name.parse().expect("test names are valid"),
            core: "http://core".to_owned(),
            subscription: None,
            database: Arc::new(self.disk.log()),
            clock: Arc::new(self.clock.clone()),
            random: Arc::clone(&self.random) as _,
            resolvers: Arc::clone(&self.plugins),
        }
    }

    fn replica(&mut self) -> &mut Replica {
        self.replica.as_mut().expect("it was started")
    }

    fn commit(&mut self) {
        self.replica().commit().expect("simulated storage works");
    }

    /// Crashes the machine, which loses unsynced writes, and starts it again.
    pub fn crash(&mut self) {
        self.replica = None;
        self.sent = None;
        self.disk.crash();
        self.start();
    }

    /// Stops in order and starts again.
    pub fn restart(&mut self) {
        self.stop();
        self.start();
    }

    /// A local write. It is stored when this returns.
    ///
    /// # Errors
    /// The refusal that the client would get.
    pub fn write(&mut self, at: &Address, write: Write) -> Result<(), Problem> {
        self.write_on(at, write, None)
    }

    /// A local write that may name its base.
    ///
    /// # Errors
    /// The refusal that the client would get.
    pub fn write_on(&mut self, at: &Address, write: Write, base: Option<ETag>) -> Result<(), Problem> {
        self.clock.pass(1);
        let request = WriteRequest { base, ..WriteRequest::new(write) };
        let written = self.replica().write(at, &request);
        self.commit();
        written.map(drop).map_err(|error| error.refusal().expect("simulated storage works"))
    }

    /// Local writes that count together.
    ///
    /// # Errors
    /// The refusal that the client would get.
    pub fn transact(&mut self, writes: Vec<(Address, Write)>) -> Result<(), Problem> {
        self.clock.pass(1);
        let actions = writes.into_iter().map(|(at, write)| (at, Action::Write(write.into()))).collect::<Vec<_>>();
        let transacted = self.replica().transact(&Transaction::new(actions).expect("the documents differ"));
        self.commit();
        transacted.map(drop).map_err(|error| error.refusal().expect("simulated storage works"))
    }

    /// Makes the edge's clock jump to a time, in milliseconds since 1970.
    pub fn set_clock(&self, now_ms: u64) {
        self.clock.set(now_ms);
    }

    /// Lets time pass at the edge, in milliseconds.
    pub fn pass(&self, ms: u64) {
        self.clock.pass(ms);
    }

    /// Changes which documents the edge holds.
    pub fn subscribe(&mut self, wanted: Subscription) {
        self.replica().subscribe(wanted).expect("simulated storage works");
        self.commit();
    }

    pub fn hello(&mut self, core: &Core) {
        let sent_ms = self.clock.counted_ms();
        self.replica().welcomed(core.welcome(), sent_ms).expect("simulated storage works");
        self.commit();
    }

    /// Follows a [restored](Core::restored) core that has none of this edge's changes. The edge will send them again.
    pub fn follow_restore(&mut self, core: &Core) {
        self.hear_of_restore(core, true);
        while self.pull(core, false, false) {}
    }

    /// Learns of such a restore, and has none of that core's documents yet. Without `replay`, the lost changes are stranded.
    pub fn hear_of_restore(&mut self, core: &Core, replay: bool) {
        let restored = Some(Restored { replay, confirmed: vec![None], linked: None });
        let sent_ms = self.clock.counted_ms();
        self.replica().welcomed(Welcome { restored, ..core.welcome() }, sent_ms).expect("simulated storage works");
    }

    /// Moves to a linked cluster, and copies its documents. All doubtful changes must belong to one document.
    pub fn move_to(&mut self, core: &Core) {
        self.restart();
        let (welcome, sent_ms) = (core.welcome_moving(), self.clock.counted_ms());
        let replica = self.replica();
        let [changes, originals] =
            [replica.doubtful_changes(&welcome), replica.doubtful_originals(&welcome)].map(|it| {
                let doubtful = it.expect("simulated storage works");
                let versions: Vec<_> = doubtful.iter().map(|(.., version)| version.clone()).collect();
                let found = doubtful.first().map(|(_, at, _)| core.contains(at, &versions)).unwrap_or_default();
                doubtful.iter().zip(found).filter_map(|((id, ..), is_found)| is_found.then_some(*id)).collect()
            });
        replica.welcomed_after_lookups(welcome, sent_ms, changes, originals).expect("simulated storage works");
        while self.pull(core, false, false) {}
    }

    /// Sends the next batch of each shard. With `lose` the core's answers are lost. With `repeat` the last batch
    /// arrives once more afterwards.
    pub fn push(&mut self, core: &mut Core, lose: bool, repeat: bool) {
        for shard in self.replica().ready_shards() {
            self.push_shard(core, shard, lose);
        }
        self.push_jointly(core);
        if let (true, Some(sent)) = (repeat, self.sent.clone()) {
            let _late_and_unheard = core.push(&sent);
        }
    }

    /// Returns whether a transaction was ready.
    fn push_jointly(&mut self, core: &mut Core) -> bool {
        let bytes = self.push_bytes;
        let Some(joint) = self.replica().next_joint_push(bytes).expect("the core takes transactions") else {
            return false;
        };
        let answers = vec![(joint.parts[0].shard, Some(core.push_jointly(&joint)))];
        self.replica().joint_pushed(answers).expect("simulated storage works");
        self.upkeep();
        true
    }

    fn push_shard(&mut self, core: &mut Core, shard: ShardId, lose: bool) {
        let bytes = self.push_bytes;
        let Some(push) = self.replica().next_push(shard, bytes).expect("simulated storage works") else { return };
        let answer: Pushed = core.push(&push);
        self.sent = Some(push);
        if lose {
            self.replica().push_lost(shard);
            return;
        }
        self.replica().pushed(shard, answer).expect("simulated storage works");
        self.upkeep();
    }

    /// Pulls once and returns whether anything arrived. With `lose` the answer is lost. With `repeat` the same batches
    /// are installed twice.
    pub fn pull(&mut self, core: &Core, lose: bool, repeat: bool) -> bool {
        let Some(request) = self.replica().pull_request(0).expect("simulated storage works") else { return false };
        let (shown, request) = (self.replica().shows(&request.cursors), Pull { bytes: self.pull_bytes, ..request });
        let (pulled, shows) = core.pull_cut(&request, shown);
        if lose {
            return true;
        }
        self.received += pulled.batches.iter().map(|batch| batch.documents.len()).sum::<usize>();
        for document in pulled.batches.iter().flat_map(|batch| &batch.documents) {
            self.received_bytes += Document { echo: None, ..document.clone() }.content_bytes();
        }
        let came = !pulled.batches.is_empty() || !pulled.too_old.is_empty() || pulled.catalog.is_some();
        self.replica().pulled(pulled.timeline, pulled.catalog, &pulled.too_old).expect("simulated storage works");
        let rounds = if repeat { 2 } else { 1 };
        for _ in 0..rounds {
            let (replica, batches) = (self.replica(), pulled.batches.clone());
            let installed: Result<Vec<_>, _> = match shows {
                Wholeness::Whole => {
                    replica.install_cut(&request.cursors, batches).map(|it| it.into_iter().map(|it| it.1).collect())
                }
                Wholeness::Pieces => batches.into_iter().map(|batch| replica.install_piece(batch)).collect(),
            };
            let has_diverged = installed.expect("simulated storage works").contains(&Installed::Diverged);
            assert!(!has_diverged, "an edge's version differs from the core's");
            self.commit();
        }
        self.upkeep();
        came
    }

    /// Pushes and pulls until edge and core have exchanged all changes.
    pub fn settle(&mut self, core: &mut Core) {
        self.hello(core);
        let is_settled = |_| {
            self.push(core, false, false);
            !self.pull(core, false, false) && !self.has_unsent() && !self.push_jointly(core)
        };
        assert!((0..EXCHANGES_MAX).any(is_settled), "the edge and its core still exchange changes");
    }

    /// Whether a change waits for its push.
    pub fn has_unsent(&mut self) -> bool {
        !self.replica().ready_shards().is_empty()
    }

    /// The document as readers see it, and its number of open conflicts.
    pub fn view(&mut self, at: &Address) -> Option<(View, u32)> {
        let read = self.replica().reader().get(at);
        let read = read.map_err(|error| error.refusal().expect("simulated storage works"));
        read.ok().map(|read| (read.view, read.conflicts))
    }

    pub fn etag(&mut self, at: &Address) -> Option<ETag> {
        self.replica().reader().get(at).ok().map(|read| read.stamp.etag)
    }

    /// Whether a query of the collection calls its result complete.
    pub fn is_complete(&mut self, collection: &CollectionName) -> bool {
        let query = Query::new(collection, &Find::default().count()).expect("it is valid");
        self.replica().reader().query(&query).is_ok_and(|answer| answer.into_count().is_ok_and(|count| count.complete))
    }

    /// The open conflicts of a document.
    pub fn conflicts(&mut self, at: &Address) -> skerry_model::request::Conflicts {
        self.replica().conflicts(at).expect("the document exists")
    }

    /// The same with the questions. `None` if the document is deleted and has none.
    pub fn conflict_report(&mut self, at: &Address) -> Option<ConflictReport> {
        self.replica().conflict_report(at).ok()
    }

    /// Why the core refused changes, one text for each stranded change.
    pub fn stranded(&mut self) -> Vec<String> {
        let stranded = self.replica().stranded(None, usize::MAX).expect("simulated storage works");
        stranded.into_iter().map(|work| work.refusal.detail).collect()
    }

    /// Retries the stranded changes in their order. Those that cannot be retried stay.
    pub fn retry_all(&mut self) {
        for work in self.replica().stranded(None, usize::MAX).expect("simulated storage works") {
            self.clock.pass(1);
            if let Err(error) = self.replica().retry_stranded(work.id) {
                error.refusal().expect("simulated storage works");
            }
            self.commit();
        }
    }

    /// The stranded work that this edge has not offered to the core yet, in its order.
    pub fn offers(&mut self) -> Vec<RefusedWork> {
        let mut all = Vec::new();
        while let Some(report) = self.replica().next_offers(usize::MAX).expect("simulated storage works") {
            self.commit();
            all.extend(report.offers.into_iter().map(|(_, work)| work));
        }
        all
    }

    fn upkeep(&mut self) {
        while self.replica().upkeep().expect("simulated storage works") {
            self.commit();
        }
        self.commit();
    }
}
