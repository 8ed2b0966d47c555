//! The same orders, indexes and queries in MongoDB, CouchDB and Skerry, each a single server.

use std::fs::File;
use std::io::{BufWriter, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use skerry_tests::load::{NUMBER, Protocol, RequestTemplate};
use skerry_tests::mongodb::{self, MongoDb};
use skerry_tests::processes::{Binaries, Cluster};

use crate::couchdb::CouchDb;
use crate::disk::await_compactions;
use crate::documents::{DOCUMENT_BYTES, ask, random_text};
use crate::processor::pause;

const INDEXES: [&[&str]; 2] = [&["invoice"], &["shop", "total"]];
pub(super) const NOTE_BYTES: usize = 130;
const PAGE: usize = 50;
const BATCH: usize = 5_000;

#[derive(Clone, Copy)]
pub(super) enum Search {
    /// The order with an invoice number.
    Lookup,
    /// The first orders of a shop by their total.
    Page { descending: bool },
}

pub(super) struct Systems {
    mongo: MongoDb,
    couch: CouchDb,
    pub(super) skerry: Cluster,
    pub(super) documents: u32,
    shops: u32,
}

/// Distinct for all orders, and not in their sequence.
fn total(order: u32) -> u64 {
    u64::from(order) * 1_583_458_089 % 2_147_483_647
}

fn key(order: u32) -> String {
    format!("order-{:010}", total(order + 1))
}

pub(crate) fn address(url: &str) -> SocketAddr {
    url.rsplit(['/', '@']).next().unwrap().parse().unwrap()
}

/// An HTTP request as it is sent. `target` is its method and path.
pub(crate) fn http_request(url: &str, target: &str, accept: &str, body: &Value) -> Vec<u8> {
    let (host, body) = (address(url), body.to_string());
    let headers = format!("Host: {host}\r\nAccept: {accept}\r\nContent-Type: application/json");
    format!("{target} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).into_bytes()
}

pub(super) fn create_indexes(collection_url: &str) {
    for fields in INDEXES {
        ask(&format!("{collection_url}/indexes/{}", fields[0]), "PUT", Some(&json!({ "fields": fields })));
    }
    while ask(&format!("{collection_url}/indexes"), "GET", None).to_string().contains("building") {
        pause(Duration::from_millis(100));
    }
}

impl Systems {
    pub(super) fn filled(documents: u32, shops: u32) -> Self {
        let skerry = Cluster::start(Binaries::release(), 1, 1);
        let systems = Self { mongo: MongoDb::start(), couch: CouchDb::start(), skerry, documents, shops };
        let Self { mongo, couch, skerry, .. } = &systems;
        let timed = |what: &str, work: &dyn Fn()| {
            let began = Instant::now();
            work();
            eprintln!("  {documents} documents: {what} in {:.1?}", began.elapsed());
        };
        timed("all three have loaded them", &|| systems.load());
        timed("Skerry has built two indexes", &|| create_indexes(&format!("{}/v1/collections/load", skerry.url(0))));
        timed("MongoDB has built two indexes", &|| {
            let indexes =
                INDEXES.map(|fields| json!({ "name": fields[0], "key": mongodb::order(fields.iter().copied()) }));
            mongo.run("createIndexes", &json!({ "indexes": indexes }));
        });
        timed("CouchDB has built two indexes", &|| {
            // Both in one design document, which CouchDB builds in one pass. A view request waits for that.
            for fields in INDEXES {
                couch.post(
                    "/load/_index",
                    json!({ "ddoc": "all", "name": fields[0], "index": { "fields": fields } }).to_string(),
                );
            }
            couch.post("/load/_design/all/_view/shop", json!({ "limit": 1, "reduce": false }).to_string());
        });
        // The others check no password either.
        ask(&format!("{}/load/_security", couch.url), "PUT", Some(&json!({})));
        await_compactions(&couch.data());
        await_compactions(&skerry.data(0));
        systems
    }

    /// The fields of an order as JSON, without braces.
    fn fields(&self, order: u32) -> String {
        let (note, shop) = (random_text(order, NOTE_BYTES), order % self.shops);
        format!(r#""invoice":"i{order:08}","shop":"s{shop:08}","text":"{note}","total":{}"#, total(order))
    }

    fn load(&self) {
        let path = self.skerry.folder().join("orders.jsonl");
        let mut file = BufWriter::new(File::create(&path).unwrap());
        let mut orders = Vec::from_iter(0..self.documents);
        // CouchDB loads much faster in the order of keys.
        orders.sort_by_cached_key(|order| total(order + 1));
        for (number, batch) in orders.chunks(BATCH).enumerate() {
            let documents = batch.iter().map(|order| {
                let (key, fields) = (key(*order), self.fields(*order));
                writeln!(file, r#"{{"key":"{key}","value":{{{fields}}}}}"#).unwrap();
                format!(r#"{{"_id":"{key}",{fields}}}"#)
            });
            let documents = documents.collect::<Vec<_>>().join(",");
            let (couch, mongo) = (&self.couch, &self.mongo);
            std::thread::scope(|scope| {
                scope.spawn(|| couch.post("/load/_bulk_docs", format!(r#"{{"docs":[{documents}]}}"#)));
                mongo.run("insert", &format!(r#"{{"documents":[{documents}]}}"#).parse().unwrap());
            });
            if (number + 1).is_multiple_of(40) {
                eprintln!("  {} of {} documents are loaded", (number + 1) * BATCH, self.documents);
            }
        }
        file.flush().unwrap();
        self.skerry.cli(&["collection", "create", "load", "--policy", "strict"]).unwrap();
        self.skerry.cli(&["import", "load", path.to_str().unwrap()]).unwrap();
        std::fs::remove_file(path).unwrap();
    }

    /// The requests for MongoDB, CouchDB and Skerry. Their answers are first compared in full for some numbers.
    pub(super) fn requests(&self, search: Search) -> [RequestTemplate; 3] {
        let (numbers, found) = if let Search::Lookup = search { (self.documents, 1) } else { (self.shops, PAGE) };
        for number in (0..numbers).step_by(numbers.div_ceil(20) as usize) {
            self.verify(search, number);
        }
        let response_bytes_min = Some(found * DOCUMENT_BYTES);
        let template =
            |address, protocol, bytes| RequestTemplate { address, protocol, bytes, numbers, response_bytes_min };
        let http = |url: &str, target, body| {
            template(address(url), Protocol::Http, http_request(url, target, "application/json", &body))
        };
        let [mongo, couch, skerry] = bodies(search, NUMBER);
        [
            template(self.mongo.address, Protocol::MongoDb, mongodb::message("find", &mongo)),
            http(&self.couch.url, "POST /load/_find", couch),
            http(&self.skerry.url(0), "POST /v1/collections/load/query", skerry),
        ]
    }

    fn verify(&self, search: Search, number: u32) {
        let mut orders = vec![number];
        if let Search::Page { descending } = search {
            orders = (number..self.documents).step_by(self.shops as usize).collect();
            orders.sort_by_key(|order| if descending { !total(*order) } else { total(*order) });
        }
        let document = |order: &u32| (key(*order), format!("{{{}}}", self.fields(*order)).parse::<Value>().unwrap());
        let expected: Vec<_> = orders.iter().take(PAGE).map(document).collect();
        let [mongo, couch, skerry] = bodies(search, &format!("{number:08}"));
        assert_eq!(self.mongo.find(&mongo), expected);

        let mut answer: Value = self.couch.post("/load/_find", couch.to_string()).parse().unwrap();
        assert!(answer["warning"].is_null(), "CouchDB uses its index: {answer}");
        let found = answer["docs"].as_array_mut().unwrap().iter_mut().map(|found| {
            let key = found["_id"].take();
            found.as_object_mut().unwrap().retain(|name, _| !name.starts_with('_'));
            json!([key, found])
        });
        assert_eq!(found.collect::<Value>(), json!(expected));

        let answer = ask(&format!("{}/v1/collections/load/query", self.skerry.url(0)), "POST", Some(&skerry));
        let found = answer["documents"].as_array().unwrap().iter().map(|found| json!([found["key"], found["value"]]));
        assert_eq!(found.collect::<Value>(), json!(expected));
    }
}

fn bodies(search: Search, number: &str) -> [Value; 3] {
    let Search::Page { descending } = search else {
        return ["filter", "selector", "where"].map(|name| json!({ name: { "invoice": format!("i{number}") } }));
    };
    let filter = json!({ "shop": format!("s{number}") });
    let (field, direction) = if descending { ("-total", "desc") } else { ("total", "asc") };
    [
        json!({ "filter": filter, "sort": mongodb::order([field]), "limit": PAGE }),
        json!({ "selector": filter, "sort": [{ "shop": direction }, { "total": direction }], "limit": PAGE }),
        json!({ "where": filter, "sort": [field], "limit": PAGE }),
    ]
}
