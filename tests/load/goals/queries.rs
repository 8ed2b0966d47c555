//! Indexed queries beside MongoDB and CouchDB at two sizes, and the cost of indexes and live queries for puts.

pub(crate) mod systems;

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::json;
use skerry_query::limits::{EXAMINED_ROWS_MAX, LIVE_QUERIES_MAX};
use skerry_tests::load::{NUMBER, Protocol, RequestTemplate};
use skerry_tests::processes::{Binaries, Cluster, http};

use self::systems::{NOTE_BYTES, Search, Systems, address, create_indexes, http_request};
use super::Goal::{RatioAtLeast, RatioAtMost};
use super::{ROUNDS, Rounds, Table};
use crate::documents::{ask, random_text};

const READERS: usize = 16;
const WRITERS: usize = 64;
/// In the smaller collection. The larger one has the same shops.
const ORDERS_OF_A_SHOP: u32 = 100;

pub(super) fn measure_reads(table: &mut Table, few: u32) {
    assert!(few >= ORDERS_OF_A_SHOP, "pages need at least {ORDERS_OF_A_SHOP} documents");
    let sizes = [few, 10 * few].map(|documents| Systems::filled(documents, few / ORDERS_OF_A_SHOP));
    for (name, search) in [
        ("lookups", Search::Lookup),
        ("ascending pages", Search::Page { descending: false }),
        ("descending pages", Search::Page { descending: true }),
    ] {
        let requests = sizes.each_ref().map(|systems| systems.requests(search));
        // Round 0 warms the caches up.
        let [_, rates @ ..]: [_; ROUNDS + 1] = std::array::from_fn(|round| {
            let rates =
                requests.each_ref().map(|size| size.each_ref().map(|request| request.rate(READERS, time(few), round)));
            eprintln!("  round {round} of {ROUNDS}, {name}/s of MongoDB, CouchDB and Skerry: {rates:.0?}");
            rates
        });
        for (size, systems) in sizes.iter().enumerate() {
            for (side, peer, ratio) in [(0, "MongoDB", 1.0), (1, "CouchDB", 5.0)] {
                let rounds = Rounds { peer, results: rates.map(|round| [round[size][side], round[size][2]]) };
                table.add(
                    &format!("{name}/s, {} documents", systems.documents),
                    &rounds,
                    |rate| *rate,
                    RatioAtLeast(ratio),
                );
            }
        }
        let rounds = Rounds { peer: "1/10 of them", results: rates.map(|round| round.map(|[.., ours]| ours)) };
        table.add(&format!("ms for 1000 {name}, {} documents", 10 * few), &rounds, |rate| 1e6 / rate, RatioAtMost(1.5));
    }
    if sizes[1].documents as usize > EXAMINED_ROWS_MAX {
        let (url, began) = (format!("{}/v1/collections/load/query", sizes[1].skerry.url(0)), Instant::now());
        let (status, problem) = http(&url, "POST", Some(&json!({ "where": { "text": "" } }))).unwrap();
        assert!(status == 422 && problem.to_string().contains("--fields text"), "{problem}");
        table.print([
            "ms to refuse a query and name its index",
            "",
            "",
            &began.elapsed().as_millis().to_string(),
            "",
            "",
        ]);
    }
}

/// Each round puts new documents with random keys into a new node, so no round pays for the compactions of another.
pub(super) fn measure_writes(table: &mut Table, documents: u32) {
    let puts = |has_indexes: bool, live_queries: usize, round| {
        let cluster = Cluster::start(Binaries::release(), 1, 1);
        let url = cluster.url(0);
        let collection = format!("{url}/v1/collections/load");
        ask(&collection, "PUT", Some(&json!({ "policy": "strict" })));
        if has_indexes {
            create_indexes(&collection);
        }
        let mut readers: Vec<_> = (0..live_queries).map(|shop| watch(&url, shop)).collect();
        let order = json!({ "invoice": NUMBER, "shop": NUMBER, "text": random_text(0, NOTE_BYTES), "total": 1 });
        let bytes = http_request(&url, &format!("PUT /v1/collections/load/documents/{NUMBER}"), "*/*", &order);
        let request = RequestTemplate {
            address: address(&url),
            protocol: Protocol::Http,
            bytes,
            numbers: 100_000_000,
            response_bytes_min: None,
        };
        let rate = request.rate(WRITERS, 2 * time(documents), round);
        if let Some(reader) = readers.first_mut() {
            ask(&format!("{collection}/documents/last"), "PUT", Some(&json!({ "shop": 0 })));
            assert!(next_result(reader).contains(r#""keys":["last"]"#), "the live queries still work");
        }
        rate
    };
    let rounds = Rounds::measure("no index", |round| puts(false, 0, round), |round| puts(true, 0, round));
    table.add("puts/s with two indexes", &rounds, |rate| *rate, RatioAtLeast(0.7));
    let rounds =
        Rounds::measure("no live query", |round| puts(true, 0, round), |round| puts(true, LIVE_QUERIES_MAX, round));
    table.add(&format!("puts/s beside {LIVE_QUERIES_MAX} live queries"), &rounds, |rate| *rate, RatioAtLeast(0.9));
}

/// The time of one round of reads. A trial with few documents takes less.
fn time(documents: u32) -> Duration {
    (Duration::from_micros(20) * documents).clamp(Duration::from_millis(100), Duration::from_secs(2))
}

fn watch(url: &str, shop: usize) -> BufReader<TcpStream> {
    let query = json!({ "where": { "shop": shop }, "sort": ["-total"], "limit": 50 });
    let mut stream = TcpStream::connect(address(url)).expect("`ulimit -n` allows 2,000 open files");
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(&http_request(url, "POST /v1/collections/load/query", "text/event-stream", &query)).unwrap();
    let mut reader = BufReader::new(stream);
    assert!(next_result(&mut reader).contains(r#""keys":[]"#));
    reader
}

fn next_result(reader: &mut BufReader<TcpStream>) -> String {
    reader.lines().map(Result::unwrap).find(|line| line.starts_with("data:")).expect("the live query has a result")
}
