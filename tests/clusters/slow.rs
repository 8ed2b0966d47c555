//! A node with a single tokio worker, whose reads of the disk or whose plugins block. Other requests must go on.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use skerry_api::documents::Documents;
use skerry_channel::change::{ChainMark, Change};
use skerry_channel::message::{Push, Pushed, Verdict};
use skerry_channel::rights::Rights;
use skerry_host::api::Services;
use skerry_host::env::executor::{Executor, Job, Threads};
use skerry_host::evaluator::limits::{HEAVY_EVALUATION_MIN, SPARE_PLUGIN_THREADS};
use skerry_host::server::start::{Options, start};
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::raft::NodeAddress;
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::{Author, Engine, Write, WriteContext};
use skerry_model::request::{Address, Consistency, Scan};
use skerry_model::{Epoch, Incarnation, NodeId, Nonce, Origin, Writer};
use skerry_runtime::standard::{MULTI_VALUE, STOCK};
use skerry_store::simulated::Disk;
use skerry_store::{Batch, Direction, Error, KeyRange, Keyspace, Limit, Mode, OrderedStore, Row, StateDb, StateWriter};
use skerry_tests::processes::free_port;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

const LONG: Duration = Duration::from_secs(20);

fn options(disk: &Disk) -> Options {
    let (node, address) = (NodeId::new(1), format!("127.0.0.1:{}", free_port()));
    crate::stuck::options(node, &[(node, NodeAddress { node: address, http: String::new() })], disk)
}

async fn create(services: &Services, name: &str, policy: &str) {
    let step = CatalogStep::CreateCollection {
        name: name.parse().unwrap(),
        policy: policy.parse().unwrap(),
        template: None,
        text: Vec::new(),
        settle: false,
        inbox: None,
        local: false,
    };
    let created = async {
        while services.node.change_catalog(step.clone()).await.is_err() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(LONG, created).await.unwrap();
}

fn text(length: usize) -> Write {
    Write::Put(json!({ "text": "x".repeat(length) }).as_object().cloned().unwrap())
}

async fn put(services: Services, at: String, length: usize) {
    services.documents.write(at.parse().unwrap(), text(length).into()).await.unwrap();
}

/// The first push of an edge. It creates the document `a` in each collection.
async fn push(services: Services, collections: &'static [&'static str]) {
    let (shard, replica) = (services.node.catalog_shard(), "shop".parse::<Origin>().unwrap());
    let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
    let author = Author::new(Writer::edge(&replica, services.node.peers().founding().cluster), &incarnation);
    let mut changes = Vec::new();
    for (sequence, name) in (1..).zip(collections) {
        let context = WriteContext { author: &author, time_ms: 0, number: Some(sequence), base: None, seen: None };
        let delta =
            JsonEngine::new(JsonSettings::default()).unwrap().empty().apply(&text(1), &context).unwrap().unwrap();
        let collection = shard.state.catalog().collection(&name.parse().unwrap()).unwrap().id;
        let (key, epoch) = ("a".parse().unwrap(), Epoch::default());
        changes.push(Change { sequence, collection, key, epoch, time_ms: 0, delta, original: None }.encode().unwrap());
    }
    let push = Push {
        before: ChainMark::start(&replica, &incarnation, shard.id).chain,
        replica,
        incarnation,
        timeline: services.node.timeline(),
        shard: shard.id,
        first: 1,
        after: None,
        secret: None,
        is_ahead: false,
        changes,
    };
    let answer = services.sync.push_here(shard, &push, &Rights::all(), None).await;
    let Ok(Pushed::Judged { verdicts, .. }) = answer else { panic!("the push was not judged") };
    assert_eq!(verdicts, vec![Verdict::Accepted; collections.len()]);
}

/// Each read blocks until the worker has run a new task.
struct Probed<T>(T, Arc<Probe>);

struct Probe {
    runtime: Handle,
    /// For each read, whether the worker was free.
    reads: Mutex<Vec<bool>>,
}

impl Probe {
    fn read(&self) {
        if self.reads.lock().contains(&false) {
            return;
        }
        let (ran, has_run) = mpsc::channel();
        self.runtime.spawn(async move { ran.send(()) });
        let was_free = has_run.recv_timeout(LONG).is_ok();
        self.reads.lock().push(was_free);
    }
}

impl<T: std::ops::Deref<Target: OrderedStore> + Send + Sync> OrderedStore for Probed<T> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.1.read();
        self.0.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.1.read();
        self.0.scan(range, limit, direction)
    }
}

impl Keyspace for Probed<Arc<dyn Keyspace>> {
    fn commit(&self, batch: Batch) -> Result<(), Error> {
        self.0.commit(batch)
    }

    fn ingest(&self, rows: Vec<Row>) -> Result<(), Error> {
        self.0.ingest(rows)
    }

    fn snapshot(&self) -> Box<dyn OrderedStore> {
        Box::new(Probed(self.0.snapshot(), Arc::clone(&self.1)))
    }

    fn disk_bytes(&self) -> u64 {
        self.0.disk_bytes()
    }
}

impl<T: StateDb> StateDb for Probed<T> {
    fn keyspace(&self, name: &str) -> Result<Arc<dyn Keyspace>, Error> {
        Ok(Arc::new(Probed(self.0.keyspace(name)?, Arc::clone(&self.1))))
    }

    fn keyspaces(&self) -> Vec<String> {
        self.0.keyspaces()
    }

    fn delete_keyspace(&self, name: &str) -> Result<(), Error> {
        self.0.delete_keyspace(name)
    }

    fn sync(&self) -> Result<(), Error> {
        self.0.sync()
    }
}

/// Covers the reads of background tasks too.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_read_of_the_disk_holds_up_the_worker() {
    let (disk, probe) = (Disk::new(1), Arc::new(Probe { runtime: Handle::current(), reads: Mutex::default() }));
    let state = Arc::new(StateWriter::start(Arc::new(Probed(disk.state(), Arc::clone(&probe))), Mode::Thread).unwrap());
    let stop = CancellationToken::new();
    let running = start(Options { state: Arc::clone(&state), ..options(&disk) }, &stop).await.unwrap();
    let services = running.services.clone();
    let requests = tokio::spawn(async move {
        for policy in ["strict", "lww"] {
            create(&services, policy, policy).await;
            let at: Address = format!("{policy}/a").parse().unwrap();
            for length in [1, 2, 10_000, 10_001] {
                put(services.clone(), at.to_string(), length).await;
                // Empties the overlay.
                state.flush().await.unwrap();
                services.documents.get(at.clone(), Consistency::Linearizable).await.unwrap();
            }
            services.documents.conflicts(at.clone(), Consistency::Local).await.unwrap();
            let scan = Scan { prefix: String::new(), limit: 9, cursor: None, consistency: Consistency::Local };
            assert_eq!(services.documents.scan(at.collection, scan).await.unwrap().documents.len(), 1);
        }
        assert!(services.access.all().await.unwrap().is_empty());
        push(services, &["lww"]).await;
    });
    requests.await.unwrap();
    let reads = probe.reads.lock().clone();
    assert!(reads.len() > 20 && !reads.contains(&false), "{reads:?}");
    stop.cancel();
    running.stop().await;
}

/// Holds back the evaluations with plugins, after they have taken their latches and permits.
struct Gate {
    threads: Threads,
    /// The number of waiting evaluations. `None` while the gate is open.
    waiting: watch::Sender<Option<usize>>,
}

impl Gate {
    async fn holds(&self, count: usize) {
        timeout(LONG, self.waiting.subscribe().wait_for(|waiting| *waiting >= Some(count))).await.unwrap().unwrap();
    }
}

impl Executor for Gate {
    fn run(&self, job: Job) -> BoxFuture<'_, ()> {
        self.threads.run(job)
    }

    fn run_apart(&self, job: Job) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.waiting.send_modify(|waiting| *waiting = waiting.map(|count| count + 1));
            self.waiting.subscribe().wait_for(Option::is_none).await.unwrap();
            self.threads.run_apart(job).await;
        })
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn no_write_waits_for_the_plugin_of_another_collection() {
    let gate = Arc::new(Gate { threads: Threads::new(1), waiting: watch::Sender::new(None) });
    let stop = CancellationToken::new();
    let running = start(Options { executor: gate.clone(), ..options(&Disk::new(1)) }, &stop).await.unwrap();
    let services = running.services.clone();
    create(&services, "notes", "lww").await;
    for plugin in [STOCK, MULTI_VALUE] {
        services.plugins.deploy(&plugin.name.parse().unwrap(), Bytes::from_static(plugin.component)).await.unwrap();
        create(&services, plugin.name, &format!("plugin:{}", plugin.name)).await;
        put(services.clone(), format!("{}/first", plugin.name), 1).await;
    }
    gate.waiting.send_replace(Some(0));
    let mut slow = vec![tokio::spawn(push(services.clone(), &["notes", "stock"]))];
    gate.holds(1).await;
    // The first plugin takes all spare threads, and the second one still gets its own.
    for (collection, threads) in [("stock", SPARE_PLUGIN_THREADS + 1), ("multi-value", SPARE_PLUGIN_THREADS + 2)] {
        let heavy = |key| tokio::spawn(put(services.clone(), format!("{collection}/{key}"), HEAVY_EVALUATION_MIN));
        slow.extend((0..3).map(heavy));
        gate.holds(threads).await;
    }
    // The push changes this document too.
    for length in [1, HEAVY_EVALUATION_MIN] {
        timeout(LONG, put(services.clone(), "notes/a".to_owned(), length)).await.unwrap();
    }
    assert!(slow.iter().all(|request| !request.is_finished()));
    gate.waiting.send_replace(None);
    futures::future::try_join_all(slow).await.unwrap();
    stop.cancel();
    running.stop().await;
}
