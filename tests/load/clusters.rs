//! Two linked clusters of one node each, beside two PostgreSQL servers that replicate to each other with pglogical.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde_json::json;
use skerry_channel::subscription::Subscription;
use skerry_tests::cities::{Line, Mesh, city, replica};
use skerry_tests::crowd::Crowd;
use skerry_tests::processes::{Binaries, Cluster, http, memory, metrics, until};

use super::clients::{Load, run};
use super::documents::send;
use super::postgres::Postgres;

const DOCUMENTS: usize = 100_000;
const INCREMENTS: usize = 10_000;
pub(super) const NAMES: [&str; 2] = ["berlin", "munich"];

/// Waits until each of two linked clusters, whose names are [`NAMES`], has all changes of the other.
pub(super) fn until_equal(clusters: [&Cluster; 2]) {
    for (cluster, other) in clusters.into_iter().zip(NAMES.iter().rev()) {
        until("no lag", || (replica(&cluster.url(0), other)["lag_changes"] == 0).then_some(()));
    }
}

/// About 200 bytes that cannot be compressed much.
fn text(number: usize) -> String {
    (0..3).map(|part| blake3::hash(format!("{number}/{part}").as_bytes()).to_string()).collect()
}

struct Pair {
    clusters: [Cluster; 2],
    line: Line,
}

impl Pair {
    fn start(delay: Duration) -> Self {
        let clusters = NAMES.map(|name| city(Binaries::release(), name, 1, 1));
        for (name, policy) in [("load", "lww"), ("visitors", "counter")] {
            clusters[0].cli(&["collection", "create", name, "--policy", policy]).unwrap();
        }
        let line = Line::delayed(&clusters[0].url(0), delay);
        clusters[1].cli(&["replica", "link", &line.url()]).unwrap();
        let pair = Self { clusters, line };
        until_equal(pair.clusters.each_ref());
        pair
    }

    fn at(&self, side: usize, collection: &str, key: &str) -> String {
        format!("{}/v1/collections/{collection}/documents/{key}", self.clusters[side].url(0))
    }

    /// Writes documents while the link is paused. Returns the time from the end of the pause until both have all.
    fn catch_up(&self, sides: &[usize], meanwhile: impl FnOnce() + Send) -> Duration {
        self.clusters[1].cli(&["replica", "pause", NAMES[0]]).unwrap();
        for &side in sides {
            let key = |number: usize| format!("{}-{number}", if number.is_multiple_of(100) { 0 } else { side });
            let put = |number| {
                (
                    Method::PUT,
                    self.at(side, "load", &key(number)),
                    Some(json!({ "text": text(number + side * DOCUMENTS) })),
                )
            };
            send((0..DOCUMENTS).map(put));
        }
        let began = Instant::now();
        self.clusters[1].cli(&["replica", "resume", NAMES[0]]).unwrap();
        std::thread::scope(|scope| {
            scope.spawn(meanwhile);
            // To count the lag takes processor time, so first wait for the last document.
            for &side in sides {
                let last = self.at(1 - side, "load", &format!("{side}-{}", DOCUMENTS - 1));
                until("the last document", || (http(&last, "GET", None).ok()?.0 == 200).then_some(()));
            }
            until_equal(self.clusters.each_ref());
            began.elapsed()
        })
    }
}

/// Two masters. The later update wins.
fn pglogical() -> ([Postgres; 2], [Line; 2]) {
    let mut settings = vec![
        "--wal-level=logical",
        "--track-commit-timestamp=on",
        "--shared-preload-libraries=pglogical",
        "--pglogical.conflict-resolution=last_update_wins",
    ];
    settings.extend(Postgres::knows("output_plugin_libraries").then_some("--output-plugin-libraries=pglogical_output"));
    let servers = [(); 2].map(|()| Postgres::start_with(&settings));
    let lines = servers.each_ref().map(|server| Line::to(&format!("127.0.0.1:{}", server.port)));
    let dsn = |line: &Line| format!("{}/postgres", line.url().replace("http://", "postgresql://load@"));
    for ((server, line), name) in servers.iter().zip(&lines).zip(NAMES) {
        server.sql(&format!(
            "CREATE EXTENSION pglogical; CREATE TABLE load (key int PRIMARY KEY, text text); \
             CREATE TABLE visitors (key int PRIMARY KEY, count int); INSERT INTO visitors VALUES (0, 0); \
             SELECT pglogical.create_node('{name}', '{}'); \
             SELECT pglogical.replication_set_add_all_tables('default', ARRAY['public'])",
            dsn(line)
        ));
    }
    for ((server, line), name) in servers.iter().zip(lines.iter().rev()).zip(NAMES) {
        let options = "synchronize_data := false, forward_origins := '{}'";
        server.sql(&format!("SELECT pglogical.create_subscription('{name}', '{}', {options})", dsn(line)));
        let status = || server.sql("SELECT status FROM pglogical.show_subscription_status()");
        until("the subscription", || (status() == "replicating").then_some(()));
    }
    (servers, lines)
}

#[test]
#[ignore = "needs PostgreSQL 15 with pglogical, a release build and an idle machine: cargo xtask load clusters"]
fn measure_increments_and_a_backlog_beside_pglogical() {
    let pair = Pair::start(Duration::ZERO);
    send(
        (0..2 * INCREMENTS).map(|number| {
            (Method::POST, pair.at(number % 2, "visitors", "door/operations"), Some(json!({ "inc": 1 })))
        }),
    );
    until_equal(pair.clusters.each_ref());
    let counts =
        [0, 1].map(|side| http(&pair.at(side, "visitors", "door"), "GET", None).unwrap().1["value"].to_string());
    let before = pair.line.bytes();
    let (time, bytes) = (pair.catch_up(&[0], || {}), pair.line.bytes() - before);
    drop(pair);

    let (servers, lines) = pglogical();
    let each = |count: usize, statement: &str| {
        format!("DO $$ BEGIN FOR n IN 1..{count} LOOP {statement}; COMMIT; END LOOP; END $$")
    };
    std::thread::scope(|scope| {
        for server in &servers {
            scope.spawn(|| server.sql(&each(INCREMENTS, "UPDATE visitors SET count = count + 1")));
        }
    });
    let until_rows = |server: &Postgres, rows: usize| {
        until("the rows", || (server.sql("SELECT count(*) FROM load") == rows.to_string()).then_some(()));
    };
    // These rows arrive after all increments.
    (0..).zip(&servers).for_each(|(key, server)| drop(server.sql(&format!("INSERT INTO load VALUES (-{key}, '')"))));
    servers.iter().for_each(|server| until_rows(server, 2));
    let theirs = servers.each_ref().map(|server| server.sql("SELECT count FROM visitors"));
    println!("{INCREMENTS} increments on each side: Skerry counts {counts:?}, pglogical {theirs:?}");
    servers[1].sql("SELECT pglogical.alter_subscription_disable('munich', true)");
    let text = "md5(n || 'a') || md5(n || 'b') || md5(n || 'c') || md5(n || 'd') || md5(n || 'e') || md5(n || 'f')";
    servers[0].sql(&each(DOCUMENTS, &format!("INSERT INTO load VALUES (n, {text})")));
    let (before, began) = (lines[0].bytes(), Instant::now());
    servers[1].sql("SELECT pglogical.alter_subscription_enable('munich', true)");
    until_rows(&servers[1], DOCUMENTS + 2);
    let (their_time, their_bytes) = (began.elapsed(), lines[0].bytes() - before);
    println!(
        "{DOCUMENTS} documents: Skerry {time:.1?} and {bytes} bytes, pglogical {their_time:.1?} and {their_bytes} bytes; \
         ratios {:.2} and {:.2}",
        time.div_duration_f64(their_time),
        bytes as f64 / their_bytes as f64
    );
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load clusters"]
#[expect(clippy::disallowed_methods, reason = "the writes are apart, and the other cluster can only be polled")]
fn measure_the_time_until_the_other_cluster_has_a_write() {
    const WRITES: usize = 200;
    for delay in [0, 40].map(Duration::from_millis) {
        let pair = Pair::start(delay);
        for (side, wait) in [(0, ""), (1, ""), (0, "?wait=clusters"), (1, "?wait=clusters")] {
            let measure = |number| {
                std::thread::sleep(2 * delay);
                let (key, mut began) = (format!("{side}-{}-{number}", wait.len()), Instant::now());
                assert_eq!(http(&(pair.at(side, "load", &key) + wait), "PUT", Some(&json!({}))).unwrap().0, 201);
                if wait.is_empty() {
                    began = Instant::now();
                    while http(&pair.at(1 - side, "load", &key), "GET", None).unwrap().0 != 200 {
                        std::thread::sleep(Duration::from_micros(500));
                    }
                }
                began.elapsed()
            };
            let mut times: Vec<_> = (0..WRITES).map(measure).collect();
            times.sort();
            let (p50, p99, name) = (times[WRITES / 2], times[WRITES * 99 / 100], NAMES[side]);
            println!("{delay:?} each way, a write at {name}{wait}: p50 {p50:.1?}, p99 {p99:.1?}");
        }
    }
}

#[test]
#[ignore = "needs wrk, a release build and an idle machine: cargo xtask load clusters"]
fn measure_two_clusters_that_were_apart_and_the_cost_of_a_link() {
    let puts = |cluster: &Cluster, connections| {
        let (url, time) = (cluster.url(0), Duration::from_secs(8));
        run(Load { system: "skerry", url: &url, operation: "put", keys: 1_000, connections, time })
    };
    let pair = Pair::start(Duration::ZERO);
    let time =
        pair.catch_up(&[0, 1], || println!("p99 of a client meanwhile: {} us", puts(&pair.clusters[0], 1).p99_micros));
    let peaks = pair.clusters.each_ref().map(|cluster| memory(cluster.process_id(0), "VmHWM") >> 20);
    println!("{DOCUMENTS} changes on each side: equal after {time:.1?}, with at most {peaks:?} MiB");
    drop(pair);
    let alone = city(Binaries::release(), NAMES[0], 1, 1);
    alone.cli(&["collection", "create", "load", "--policy", "lww"]).unwrap();
    let alone = puts(&alone, 64).per_second();
    let linked = puts(&Pair::start(Duration::ZERO).clusters[0], 64).per_second();
    println!("puts/s: {alone:.0} alone, {linked:.0} linked, ratio {:.2}", linked / alone);
}

#[test]
#[ignore = "needs a release build and an idle machine: cargo xtask load clusters"]
fn measure_how_often_a_change_reaches_each_of_five_clusters() {
    const CHANGES: u32 = 2_000;
    let mesh = Mesh::start(Binaries::release(), 5, 1);
    mesh.cities[0].cli(&["collection", "create", "load", "--policy", "lww"]).unwrap();
    for city in &mesh.cities {
        until("the collection", || city.cli(&["collection", "show", "load"]).ok());
    }
    let carried = || mesh.lines.values().map(Line::bytes).sum::<u64>();
    let before = carried();
    send((0..CHANGES as usize).map(|number| {
        let kilobyte: String = (0..5).map(|part| text(5 * number + part)).collect();
        let at = format!("{}/v1/collections/load/documents/{number}", mesh.url(number % 5));
        (Method::PUT, at, Some(json!({ "text": kilobyte })))
    }));
    mesh.until_current();
    let count = |how: &str| -> f64 {
        let name = format!("skerry_link_documents_total{{how=\"{how}\"}}");
        (0..5).map(|city| metrics(&mesh.url(city), &name)).sum()
    };
    let (times, bytes) =
        ((count("sent") + count("asked")) / f64::from(4 * CHANGES), (carried() - before) / u64::from(4 * CHANGES));
    println!("a change of 1 KB reaches each other cluster {times:.3} times, with {bytes} bytes on the lines");
}

#[test]
#[ignore = "needs 11,000 open files, a release build and an idle machine: cargo xtask load clusters"]
fn measure_a_comparison_and_the_list_of_many_edges() {
    const EDGES: usize = 10_000;
    let pair = Pair::start(Duration::ZERO);
    pair.catch_up(&[0], || {});
    let steer = |command| pair.clusters[1].cli(&["replica", command, NAMES[0]]).unwrap();
    steer("pause");
    send((0..10).map(|number| (Method::PUT, pair.at(0, "load", &format!("0-{number}")), Some(json!({})))));
    steer("recopy");
    let (began, before) = (Instant::now(), pair.line.bytes());
    steer("resume");
    until("the last document", || (http(&pair.at(1, "load", "0-9"), "GET", None).ok()?.1 == json!({})).then_some(()));
    until_equal(pair.clusters.each_ref());
    let (time, bytes) = (began.elapsed(), pair.line.bytes() - before);
    println!("{DOCUMENTS} documents of which 10 differ are compared in {time:.1?}, with {bytes} bytes");
    drop(pair);

    // One node takes at most 4,096 connections.
    let cluster = Cluster::start(Binaries::release(), 3, 1);
    cluster.cli(&["collection", "create", "load", "--policy", "lww"]).unwrap();
    let own = |number| Subscription::only(vec![format!("load/shop-{number}/").parse().unwrap()]).unwrap();
    let _crowd = Crowd::start(&cluster.urls(), EDGES, own);
    let began = Instant::now();
    let listed = cluster.cli(&["replica", "list"]).unwrap().lines().count() - 1;
    println!("`skerry replica list` shows {listed} replicas in {:.1?}", began.elapsed());
}
