//! Measures what waiting edges cost a node, and how it takes them all back after an outage.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skerry_channel::subscription::Subscription;
use skerry_tests::crowd::{Connection, Crowd, CrowdAccess, ORDERS_PER_SHIFT, check_orders, prices_and_orders_of};
use skerry_tests::processes::{Binaries, Cluster, Edge, http, memory, until};
use skerry_tls::Trust;
use tokio::runtime::{Builder, Runtime};

use super::couchdb::CouchDb;
use super::processor::{pause, used};

const LISTENERS: usize = 1_000;
const WRITES: usize = 20;
const FLEET: usize = 15_000;
const REAL_EDGES: usize = 20;
const SIMULATED: usize = FLEET - REAL_EDGES;
const PRICES: usize = 20;
const JSON: &str = "application/json";
/// The other client sends a request this often.
const PROBE_EVERY: Duration = Duration::from_millis(20);
const RUSH_TIME_MAX: Duration = Duration::from_mins(10);

fn put(documents: &str, number: usize) {
    let body = json!({ "v": blake3::hash(&number.to_le_bytes()).to_string().repeat(3) });
    assert!(http(&format!("{documents}/k{number}"), "PUT", Some(&body)).unwrap().0 < 300);
}

/// A server's microseconds for a delivery, and its KiB for a listener. `listen` returns the counter of deliveries.
fn fan_out<F: Fn() -> usize>(server: u32, documents: &str, listen: impl FnOnce() -> F) -> [f64; 2] {
    put(documents, 0);
    let (idle, delivered) = (memory(server, "RssAnon"), listen());
    let deliver = |writes| {
        until("all deliveries", || (delivered() == writes * LISTENERS).then_some(()));
        pause(Duration::from_millis(200));
    };
    deliver(1);
    pause(Duration::from_secs(2));
    let before = used(server);
    for number in 1..=WRITES {
        put(documents, number);
        deliver(number + 1);
    }
    let time = (used(server) - before).as_secs_f64() * 1e6 / WRITES as f64;
    [time, memory(server, "RssAnon").saturating_sub(idle) as f64 / 1_024.0].map(|all| all / LISTENERS as f64)
}

async fn follow_couchdb(mut connection: Connection, delivered: Arc<AtomicUsize>) {
    let mut since = "0".to_owned();
    loop {
        let line = format!("GET /prices/_changes?feed=longpoll&include_docs=true&since={since}");
        let changes: Value = serde_json::from_slice(&connection.send(&line, (JSON, &[])).await.unwrap().1).unwrap();
        since = changes["last_seq"].as_str().unwrap().to_owned();
        delivered.fetch_add(changes["results"].as_array().unwrap().len(), Relaxed);
    }
}

#[test]
#[ignore = "needs CouchDB, a release build and an idle machine: cargo xtask load fleet"]
fn measure_fan_out() {
    let cluster = Cluster::start(Binaries::release(), 1, 1);
    cluster.cli(&["collection", "create", "prices", "--policy", "lww"]).unwrap();
    let ours = fan_out(cluster.process_id(0), &(cluster.url(0) + "/v1/collections/prices/documents"), || {
        let crowd = Crowd::start(&cluster.urls(), LISTENERS, |_| Subscription::All);
        move || crowd.documents()
    });
    drop(cluster);
    println!("Skerry: {:.0} µs for a delivery, {:.1} KiB for a waiting edge", ours[0], ours[1]);

    let (couchdb, runtime, delivered) = (CouchDb::start(), Runtime::new().unwrap(), Arc::<AtomicUsize>::default());
    // One shard and no passwords, like the node.
    for path in ["prices?q=1", "prices/_security"] {
        assert!(http(&format!("{}/{path}", couchdb.url), "PUT", Some(&json!({}))).unwrap().0 < 300);
    }
    let theirs = fan_out(couchdb.process.id(), &format!("{}/prices", couchdb.url), || {
        for number in 1..=LISTENERS {
            runtime.spawn(follow_couchdb(Connection::to(&couchdb.url, Trust::Nobody), Arc::clone(&delivered)));
            until("the listeners", || (delivered.load(Relaxed) + 50 > number).then_some(()));
        }
        || delivered.load(Relaxed)
    });
    let [time, bytes] = [0, 1].map(|at| theirs[at] / ours[at]);
    println!("CouchDB: {:.0} µs ({time:.1} times), {:.0} KiB ({bytes:.1} times)", theirs[0], theirs[1]);
}

/// One node with TLS and `--memory 1GiB`. Each edge has a key of its own, and holds the prices and its own orders.
struct Fleet {
    crowd: Crowd,
    real: Vec<Edge>,
    cluster: Cluster,
    client: Connection,
    prices: usize,
    shifts: usize,
}

impl Fleet {
    fn start(certificates: &std::path::Path) -> Self {
        let mut create = Command::new(Binaries::release().skerry);
        assert!(
            create
                .args(["cluster", "cert", "1=127.0.0.1", "--out"])
                .arg(certificates)
                .output()
                .unwrap()
                .status
                .success()
        );
        let [certificate, key] =
            ["node-1.pem", "node-1-key.pem"].map(|name| certificates.join(name).display().to_string());
        let (options, authority) =
            (["--http-cert", &certificate, "--http-key", &key, "--memory", "1GiB"], certificates.join("ca.pem"));
        let cluster = Cluster::start_secured(Binaries::release(), 1, 1, &options, &authority);
        let socket = format!("unix:{}", cluster.data(0).join("admin.sock").display());
        let admin = cluster.cli_through(&socket, &["token", "create", "admin", "--may", "admin"]).unwrap();
        let cluster = cluster.with_token(admin.trim_end());
        for (name, policy) in [("prices", "lww"), ("orders", "lww"), ("visits", "counter"), ("office", "strict")] {
            cluster.cli(&["collection", "create", name, "--policy", policy]).unwrap();
        }
        (0..PRICES)
            .for_each(|number| drop(cluster.cli(&["put", "prices", &number.to_string(), r#"{"cents":1}"#]).unwrap()));
        let enrolment = |names, writes| {
            let uses = FLEET.to_string();
            let token = cluster.cli(&[
                "token",
                "create",
                "--enrol",
                names,
                "--uses",
                &uses,
                "--may",
                "read:prices",
                "--may",
                writes,
            ]);
            token.unwrap().trim_end().to_owned()
        };
        let (for_real, for_simulated) = (enrolment("van-*", "write:visits"), enrolment("simulated-*", "write:orders"));
        let real =
            (0..REAL_EDGES).map(|number| Edge::enrol(&cluster, &format!("van-{number}"), &for_real).unwrap()).collect();
        let mut client = Connection::to(&cluster.url(0), Trust::Only(&authority));
        client.token = Some(admin.trim_end().to_owned());
        let access = CrowdAccess { authority: Some(authority), enrolment: Some(for_simulated.parse().unwrap()) };
        let before = memory(cluster.process_id(0), "RssAnon");
        let crowd = Crowd::start_with(&access, &cluster.urls(), SIMULATED, prices_and_orders_of);
        let each = (memory(cluster.process_id(0), "RssAnon") - before) as f64 / SIMULATED as f64 / 1_024.0;
        println!("{FLEET} edges with TLS and tokens: {each:.1} KiB each, {} sent away", crowd.sent_away());
        Self { crowd, real, cluster, client, prices: PRICES, shifts: 0 }
    }

    /// Waits until every edge has sent and received everything. Meanwhile another client writes and reads.
    fn observe(&self, what: &str, at_least: Duration, begin: impl FnOnce()) {
        let (node, runtime) = (self.cluster.process_id(0), Builder::new_current_thread().enable_all().build().unwrap());
        let (mut client, mut times, mut failed) = (self.client.another(), Vec::new(), 0);
        let mut ask = |method, body: &[u8]| {
            let line = format!("{method} /v1/collections/office/documents/probe");
            runtime.block_on(client.send(&line, (JSON, body))).is_ok_and(|(status, _)| status < 300)
        };
        let (began, before, sent_away) = (Instant::now(), used(node), self.crowd.sent_away());
        until("the connection of the other client", || ask("PUT", b"{}").then_some(()));
        let connected = began.elapsed();
        begin();
        let (all, mut due) = (SIMULATED * (self.prices + self.shifts * ORDERS_PER_SHIFT), Instant::now());
        while self.crowd.unsent() > 0 || self.crowd.documents() != all || began.elapsed() < at_least {
            assert!(
                began.elapsed() < RUSH_TIME_MAX,
                "{} unsent, {} of {all} documents",
                self.crowd.unsent(),
                self.crowd.documents()
            );
            pause(due.saturating_duration_since(Instant::now()));
            let (sent, body) = (Instant::now(), json!({ "n": times.len() }).to_string());
            failed += usize::from(!(ask("PUT", body.as_bytes()) && ask("GET", &[])));
            // A stall also counts for the requests that were due meanwhile.
            due = sent;
            while due <= Instant::now() {
                times.push(due.elapsed());
                due += PROBE_EVERY;
            }
        }
        self.real.iter().for_each(Edge::synced);
        times.sort();
        println!(
            "{what}: {:.1?}, {:.1?} of processor time, at most {} MiB, {} sent away; another client connects in {connected:.0?}, and its \
             put and get have a p99 of {:.0?}, {failed} failed",
            began.elapsed(),
            used(node) - before,
            memory(node, "VmHWM") >> 20,
            self.crowd.sent_away() - sent_away,
            times[times.len() * 99 / 100],
        );
    }

    /// All edges work while the node is down.
    fn rush(&mut self, what: &str, meanwhile: impl FnOnce(&Cluster)) {
        self.cluster.kill(0);
        meanwhile(&self.cluster);
        self.crowd.work();
        let visits = |edge: &Edge| edge.url() + "/v1/collections/visits/documents/all";
        for edge in &self.real {
            assert!(http(&(visits(edge) + "/operations"), "POST", Some(&json!({ "inc": 1 }))).unwrap().0 < 300);
        }
        self.shifts += 1;
        self.cluster.start_node(0);
        self.cluster.ready();
        self.observe(what, Duration::ZERO, || ());
        check_orders(&self.cluster.cli(&["export", "orders"]).unwrap(), SIMULATED, self.shifts);
        for edge in &self.real {
            until("each visit, once", || {
                (http(&visits(edge), "GET", None).ok()?.1["value"] == self.shifts * REAL_EDGES).then_some(())
            });
        }
    }
}

fn begin_timeline(cluster: &Cluster) {
    let recover = |options: &[&str]| {
        let ran = Command::new(Binaries::release().skerry)
            .args(["recover", "--data"])
            .arg(cluster.data(0))
            .args(options)
            .output()
            .unwrap();
        assert!(ran.status.success(), "{}", String::from_utf8_lossy(&ran.stderr));
        ran.stdout
    };
    let folder: Value = serde_json::from_slice(&recover(&["--json"])).unwrap();
    recover(&["--make-sole-member", "--older-copy", "--confirm", folder["cluster"].as_str().unwrap()]);
}

#[test]
#[ignore = "needs 20,000 open files, a release build and an idle machine: cargo xtask load fleet"]
fn measure_rush() {
    let certificates = tempfile::tempdir().unwrap();
    let mut fleet = Fleet::start(certificates.path());
    fleet.observe("waiting", Duration::from_secs(25), || ());
    fleet.prices += 1;
    fleet.observe("a new price", Duration::ZERO, || drop(fleet.cluster.cli(&["put", "prices", "new", "{}"]).unwrap()));
    fleet.rush("rush after a restart", |_| ());
    fleet.rush("rush after a restore", begin_timeline);
}
