//! Three nodes in one process, each with a single tokio worker, and disks that get stuck. A worker must never wait for
//! a write, because heartbeats would stop.

use std::sync::Arc;
use std::sync::mpsc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use serde_json::json;
use skerry_api::documents::Documents;
use skerry_host::api::Services;
use skerry_host::consensus::snapshot::Thresholds;
use skerry_host::env::executor::Threads;
use skerry_host::env::network::Tcp;
use skerry_host::env::uptime::SystemUptime;
use skerry_host::links::LinkOptions;
use skerry_host::node::Reads;
use skerry_host::plugins::audit::AuditOptions;
use skerry_host::server::start::{Options, start};
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::raft::NodeAddress;
use skerry_model::engine::Write;
use skerry_model::env::{SystemClock, SystemRandom};
use skerry_model::policy::Policy;
use skerry_model::request::{Address, Consistency, WriteRequest};
use skerry_model::{NodeId, ShardId};
use skerry_store::simulated::Disk;
use skerry_store::{LogDb, LogWriter, Mode, StateWriter};
use skerry_tests::processes::{free_port, until};
use tokio::runtime::{Builder, Handle};
use tokio_util::sync::CancellationToken;

/// Three times the longest time that a follower waits for its leader.
const STUCK: Duration = Duration::from_secs(3);

/// A node that runs on one thread.
struct OneWorker {
    services: Services,
    disk: Disk,
    worker: Handle,
    stop: CancellationToken,
}

impl OneWorker {
    /// Runs `call` on the node's only worker.
    fn call<T: Send + 'static, F>(&self, call: impl FnOnce(Services) -> F) -> mpsc::Receiver<T>
    where
        F: Future<Output = T> + Send + 'static,
    {
        let (answer, answered) = mpsc::channel();
        let work = call(self.services.clone());
        self.worker.spawn(async move {
            let done = work.await;
            // The test does not listen any more if it has failed.
            let _ = answer.send(done);
        });
        answered
    }

    fn term_and_leader(&self) -> (u64, Option<NodeId>) {
        let metrics = self.services.node.shards()[0].raft.metrics().borrow_watched().clone();
        (metrics.current_term, metrics.current_leader)
    }
}

impl Drop for OneWorker {
    fn drop(&mut self) {
        self.disk.set_stuck(false);
        self.stop.cancel();
    }
}

pub(crate) fn options(node: NodeId, members: &[(NodeId, NodeAddress)], disk: &Disk) -> Options {
    let log: Arc<dyn LogDb> = Arc::new(disk.log());
    let listen = members.iter().find(|(id, _)| *id == node).unwrap().1.node.clone();
    Options {
        node,
        members: members.to_vec(),
        listen,
        bootstrap: node == members[0].0,
        serves_caches: true,
        links: LinkOptions::default(),
        shards: 1,
        thresholds: Thresholds::default(),
        audit: AuditOptions::default(),
        retention: skerry_host::documents::sweep::Retention::default(),
        reads: Reads::Quorum,
        log_writer: Arc::new(LogWriter::start(Arc::clone(&log), Mode::Thread).unwrap()),
        log,
        state: Arc::new(StateWriter::start(Arc::new(disk.state()), Mode::Thread).unwrap()),
        archive: skerry_host::archive::Options::default(),
        answers: &skerry_api::memory::ANSWERS,
        space: Arc::new(disk.clone()),
        network: Arc::new(Tcp),
        clock: Arc::new(SystemClock),
        uptime: Arc::new(SystemUptime),
        random: Arc::new(SystemRandom),
        executor: Arc::new(Threads::new(2)),
        readers: Arc::new(Threads::new(1)),
    }
}

fn cluster() -> Vec<OneWorker> {
    let address = |_| NodeAddress { node: format!("127.0.0.1:{}", free_port()), http: String::new() };
    let members: Vec<_> = (1..=3).map(|id| (NodeId::new(id), address(id))).collect();
    let starting = members.iter().map(|(id, _)| {
        let disk = Disk::new(id.get());
        let (options, stop) = (options(*id, &members, &disk), CancellationToken::new());
        let (started, ready) = mpsc::channel();
        let stopped = stop.clone();
        std::thread::spawn(move || {
            let worker = Builder::new_current_thread().enable_all().build().unwrap();
            worker.block_on(async move {
                let running = start(options, &stopped).await.unwrap();
                started.send((running.services.clone(), Handle::current())).unwrap();
                stopped.cancelled().await;
                running.stop().await;
            });
        });
        (disk, stop, ready)
    });
    let starting: Vec<_> = starting.collect();
    let nodes = starting.into_iter().map(|(disk, stop, ready)| {
        let (services, worker) = ready.recv().unwrap();
        OneWorker { services, disk, worker, stop }
    });
    nodes.collect()
}

fn address() -> Address {
    Address { collection: "ledger".parse().unwrap(), key: "rope".parse().unwrap() }
}

fn write(node: &OneWorker, number: u64) -> mpsc::Receiver<bool> {
    let fields = json!({ "n": number }).as_object().cloned().unwrap();
    let request = WriteRequest::new(Write::Put(fields));
    node.call(move |services| async move { services.documents.write(address(), request).await.is_ok() })
}

/// The leader's disk accepts no writes for three seconds. The leader must still answer local reads and keep its
/// leadership in the same term. The waiting write is answered when the disk works again.
#[test]
fn a_leader_with_a_stuck_disk_stays_the_leader() {
    let nodes = cluster();
    let step = CatalogStep::CreateCollection {
        name: "ledger".parse().unwrap(),
        policy: Policy::Strict,
        template: None,
        text: Vec::new(),
        settle: false,
        inbox: None,
        local: false,
    };
    until("the collection", || {
        let step = step.clone();
        let made = nodes[0].call(move |services| async move { services.node.change_catalog(step).await.is_ok() });
        made.recv().unwrap().then_some(())
    });
    let leads = |node: &&OneWorker| node.services.node.shard(ShardId::new(0)).unwrap().raft.is_leader();
    let leader = until("a leader", || nodes.iter().find(leads));
    assert!(write(leader, 1).recv().unwrap());
    let seen = || nodes.iter().map(OneWorker::term_and_leader).collect::<Vec<_>>();
    // A quorum is enough for the write, so the third node may learn of the leader later.
    let before = until("everybody to follow", || Some(seen()).filter(|seen| seen.iter().all(|of| of.1.is_some())));
    leader.disk.set_stuck(true);
    let waiting = write(leader, 2);
    let began = std::time::Instant::now();
    let mut reads = 0;
    while began.elapsed() < STUCK {
        let read =
            leader.call(|services| async move { services.documents.get(address(), Consistency::Local).await.is_ok() });
        assert!(read.recv_timeout(STUCK).unwrap());
        reads += 1;
    }
    assert_eq!(seen(), before);
    assert!(reads > 30, "{reads} reads");
    assert!(waiting.try_recv().is_err(), "the write was answered before it was on the leader's disk");
    leader.disk.set_stuck(false);
    assert!(waiting.recv_timeout(STUCK).unwrap());
}
