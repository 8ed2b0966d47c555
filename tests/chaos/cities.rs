//! Three linked clusters of three nodes, behind proxies. Nodes and whole clusters are killed and paused, and lines are cut, while
//! each cluster takes increments and appends to a list. Afterwards all nodes must show the same, with each acknowledged write
//! exactly once.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_tests::cities::{CITIES, Line, city};
use skerry_tests::processes::{Binaries, Cluster, http, http_client, until};

const BINARIES: Binaries = Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: "" };
const NODES: usize = 3;
/// How many more writes must be acknowledged during each fault, and again after it.
const WRITES: usize = 20;

#[derive(Debug, Clone, Copy)]
enum Fault {
    KillNode,
    KillCluster,
    PauseNode,
    PauseCluster,
    CutOff,
}

/// The writes of all clients.
#[derive(Default)]
struct Ledger {
    increments_asked: AtomicUsize,
    increments: AtomicUsize,
    lines: Mutex<BTreeSet<String>>,
    is_closed: AtomicBool,
}

/// Stops the clients, also when the test fails.
struct Open<'a>(&'a Ledger);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::Relaxed);
    }
}

fn document(url: &str, collection: &str) -> String {
    format!("{url}/v1/collections/{collection}/documents/all")
}

impl Ledger {
    /// Writes at the nodes of one cluster, in turn.
    async fn write(&self, name: &str, urls: &[String]) {
        let client = http_client().timeout(std::time::Duration::from_secs(2)).build().unwrap();
        let is_open = |_: &_| !self.is_closed.load(Ordering::Relaxed);
        for (number, url) in urls.iter().cycle().enumerate().take_while(is_open) {
            self.increments_asked.fetch_add(1, Ordering::Relaxed);
            let increment = client.post(format!("{}/operations", document(url, "visitors"))).json(&json!({ "inc": 1 }));
            if increment.send().await.is_ok_and(|answer| answer.status().is_success()) {
                self.increments.fetch_add(1, Ordering::Relaxed);
            }
            let line = format!("{name}-{number}");
            let append = async {
                let read = client.get(document(url, "log")).send().await.ok()?;
                let base = read.headers().get("etag")?.to_str().ok()?.trim_matches('"').to_owned();
                let mut log: Value = read.json().await.ok()?;
                log["lines"].as_array_mut()?.push(line.clone().into());
                let put = client.put(format!("{}?base={base}", document(url, "log"))).json(&log);
                put.send().await.ok()?.status().is_success().then_some(())
            };
            if append.await.is_some() {
                self.lines.lock().insert(line);
            }
        }
    }

    fn until_more(&self, what: &str) {
        let before = self.lines.lock().len();
        until(what, || (self.lines.lock().len() >= before + WRITES).then_some(()));
    }
}

#[test]
fn three_linked_clusters_keep_each_write_once() {
    let seed = std::env::var("SKERRY_CHAOS_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("SKERRY_CHAOS_SEED={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut cities: Vec<Cluster> = (0..3).map(|at| city(BINARIES, CITIES[usize::from(at)], NODES, at + 1)).collect();
    cities[0].cli(&["collection", "create", "visitors", "--policy", "counter"]).unwrap();
    cities[0].cli(&["collection", "create", "log", "--policy", "json"]).unwrap();
    cities[0].cli(&["put", "log", "all", r#"{"lines": []}"#]).unwrap();
    let lines = [(0, 1), (0, 2), (1, 2)].map(|(earlier, later): (usize, usize)| {
        let lines: Vec<_> = cities[earlier].urls().iter().map(|url| Line::to(url)).collect();
        let link = json!({ "urls": lines.iter().map(Line::url).collect::<Vec<_>>() });
        let linked = http(&format!("{}/v1/replicas", cities[later].url(0)), "POST", Some(&link)).unwrap();
        assert_eq!(linked.0, 201, "{linked:?}");
        ([earlier, later], lines)
    });
    let mut faults = [Fault::KillNode, Fault::KillCluster, Fault::PauseNode, Fault::PauseCluster, Fault::CutOff];
    faults.shuffle(&mut random);
    let (ledger, urls) = (Ledger::default(), cities.iter().map(Cluster::urls).collect::<Vec<_>>());
    std::thread::scope(|scope| {
        let _open = Open(&ledger);
        for (name, urls) in CITIES.iter().zip(&urls) {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let ledger = &ledger;
            scope.spawn(move || runtime.block_on(ledger.write(name, urls)));
        }
        for fault in faults {
            ledger.until_more("writes without a fault");
            let (at, node) = (random.random_range(0..cities.len()), random.random_range(0..NODES));
            let cluster = &mut cities[at];
            let nodes = if matches!(fault, Fault::KillNode | Fault::PauseNode) { node..node + 1 } else { 0..NODES };
            let its_lines = || lines.iter().filter(|(ends, _)| ends.contains(&at)).flat_map(|(_, lines)| lines);
            match fault {
                Fault::KillNode | Fault::KillCluster => nodes.clone().for_each(|node| cluster.kill(node)),
                Fault::PauseNode | Fault::PauseCluster => {
                    nodes.clone().for_each(|node| cluster.node(node).signal("STOP"))
                }
                Fault::CutOff => its_lines().for_each(Line::cut),
            }
            ledger.until_more(&format!("writes during {fault:?}"));
            match fault {
                Fault::KillNode | Fault::KillCluster => nodes.for_each(|node| cluster.start_node(node)),
                Fault::PauseNode | Fault::PauseCluster => nodes.for_each(|node| cluster.node(node).signal("CONT")),
                Fault::CutOff => its_lines().for_each(Line::heal),
            }
            cluster.ready();
        }
    });

    let shown = |url: &String| {
        let get =
            |collection| http(&document(url, collection), "GET", None).ok().filter(|it| it.0 == 200).map(|it| it.1);
        get("visitors").zip(get("log"))
    };
    let (count, log) = until("all nodes to show the same", || {
        let all: Vec<_> = urls.iter().flatten().map(shown).collect::<Option<_>>()?;
        all.iter().all(|one| *one == all[0]).then(|| all[0].clone())
    });
    let count = usize::try_from(count["value"].as_u64().unwrap()).unwrap();
    let possible = ledger.increments.into_inner()..=ledger.increments_asked.into_inner();
    assert!(possible.contains(&count), "{count} visitors, but {possible:?} were counted");
    let log: Vec<String> = serde_json::from_value(log["lines"].clone()).unwrap();
    let once: BTreeSet<_> = log.iter().cloned().collect();
    assert_eq!(once.len(), log.len(), "a line is there twice: {log:?}");
    assert_eq!(ledger.lines.into_inner().difference(&once).next(), None, "a line is lost");
}
