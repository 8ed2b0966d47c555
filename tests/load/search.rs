//! Sums, text search and sorted pages beside MongoDB, and the cost of a word index for puts.

use std::io::{BufWriter, Write as _};
use std::process::Command;
use std::time::{Duration, Instant};

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use skerry_tests::load::{NUMBER, Protocol, RequestTemplate};
use skerry_tests::mongodb::{self, MongoDb};
use skerry_tests::processes::{Binaries, Cluster};

use crate::disk::await_compactions;
use crate::documents::ask;
use crate::goals::queries::systems::{address, http_request};

const COUNTS: [u32; 2] = [100_000, 1_000_000];
const SHOPS: u32 = 1_000;
/// Searches ask for the most frequent words, each of which is in 1 to 6 % of the texts.
const SEARCHED_WORDS: u32 = 100;
/// The default engine of MongoDB 8.3 needs eight times as long for these sums.
const CLASSIC_ENGINE: &str = "--setParameter=internalQueryFrameworkControl=forceClassicEngine";
const ROUND: Duration = Duration::from_secs(2);

/// The text has a word of its own, and 19 of 50,000 others by Zipf's law, without the stop words.
fn order(number: u32) -> Value {
    let (mut random, mut text) = (StdRng::seed_from_u64(number.into()), format!("r{number:08}"));
    for letter in ['x', 'z'].into_iter().cycle().take(19) {
        text += &format!(" {letter}{:08}", (20.0 * 1_250_f64.powf(random.random())).floor() - 20.0);
    }
    json!({ "shop": format!("s{:08}", number % SHOPS), "text": text, "total": random.random_range(0..100_000) })
}

fn request(cluster: &Cluster, target: &str, body: &Value, numbers: u32) -> RequestTemplate {
    let url = cluster.url(0);
    let bytes = http_request(&url, target, "application/json", body);
    RequestTemplate { address: address(&url), protocol: Protocol::Http, bytes, numbers, response_bytes_min: None }
}

/// Prints the medians of three rounds, in which the sides take turns.
fn compare(what: &str, sides: [&dyn Fn(usize) -> f64; 2]) {
    let rounds = [0, 1, 2].map(|round| sides.map(|side| side(round)));
    let [peer, ours] = [0, 1].map(|side| {
        let mut rates = rounds.map(|round| round[side]);
        rates.sort_by(f64::total_cmp);
        rates[1]
    });
    println!("{what}: the peer {peer:.2}/s, Skerry {ours:.2}/s, ratio {:.2}", ours / peer);
}

struct Servers {
    mongo: MongoDb,
    skerry: Cluster,
}

impl Servers {
    fn filled(count: u32) -> Self {
        let (mongo, skerry) = (MongoDb::start_with(&[CLASSIC_ENGINE]), Cluster::start(Binaries::release(), 1, 1));
        let path = skerry.folder().join("orders.jsonl");
        let mut file = BufWriter::new(std::fs::File::create(&path).unwrap());
        for batch in Vec::from_iter(0..count).chunks(5_000) {
            let documents = batch.iter().map(|number| {
                let mut order = order(*number);
                writeln!(file, r#"{{"key":"{number:08}","value":{order}}}"#).unwrap();
                order["_id"] = format!("{number:08}").into();
                order
            });
            mongo.run("insert", &Value::from_iter([("documents", documents.collect::<Value>())]));
        }
        file.flush().unwrap();
        skerry.cli(&["collection", "create", "load", "--policy", "strict"]).unwrap();
        skerry.cli(&["import", "load", path.to_str().unwrap()]).unwrap();
        await_compactions(&skerry.data(0));
        let mut sqlite = Command::new("python3");
        assert!(
            sqlite
                .args(["-c", include_str!("fts5.py")])
                .arg(path)
                .arg(SEARCHED_WORDS.to_string())
                .status()
                .unwrap()
                .success()
        );
        Self { mongo, skerry }
    }

    fn index(&self, name: &str, theirs: &Value, ours: &str) {
        std::thread::scope(|scope| {
            let (mongo, index) = (&self.mongo, json!({ "name": name, "key": theirs, "default_language": "none" }));
            scope.spawn(move || mongo.run("createIndexes", &json!({ "indexes": [index] })));
            self.skerry.cli(&["index", "create", "load", name, "--fields", ours]).unwrap();
        });
        await_compactions(&self.skerry.data(0));
    }

    fn query(&self, body: &Value) -> Value {
        ask(&format!("{}/v1/collections/load/query", self.skerry.url(0)), "POST", Some(body))
    }

    fn sums(&self, what: &str, hint: &Value) {
        let pipeline =
            json!([{ "$group": { "_id": "$shop", "sum": { "$sum": "$total" } } }, { "$sort": { "_id": 1 } }]);
        let command = json!({ "pipeline": pipeline, "cursor": { "batchSize": SHOPS + 1 }, "hint": hint });
        let theirs = || self.mongo.run("aggregate", &command)["cursor"]["firstBatch"].take();
        let ours = || {
            self.query(&json!({ "group": { "by": ["shop"], "values": { "sum": { "$sum": "total" } } } }))["groups"]
                .take()
        };
        let sums =
            |groups: Value| Vec::from_iter(groups.as_array().unwrap().iter().map(|it| it["sum"].as_f64().unwrap()));
        assert_eq!(sums(theirs()), sums(ours()));
        let rate = |work: &dyn Fn() -> Value| {
            let began = Instant::now();
            work();
            began.elapsed().as_secs_f64().recip()
        };
        compare(what, [&|_| rate(&theirs), &|_| rate(&ours)]);
    }

    fn pages(&self, what: &str, [theirs, ours]: [Value; 2], numbers: u32, connections: usize) {
        let last = |body: &Value| body.to_string().replace(NUMBER, &format!("{:08}", numbers - 1)).parse().unwrap();
        let found = self.query(&last(&ours))["documents"].as_array().unwrap().len();
        assert!(found > 0 && found == self.mongo.find(&last(&theirs)).len());
        let ours = request(&self.skerry, "POST /v1/collections/load/query", &ours, numbers);
        let theirs = RequestTemplate {
            address: self.mongo.address,
            protocol: Protocol::MongoDb,
            bytes: mongodb::message("find", &theirs),
            ..ours
        };
        compare(what, [&|round| theirs.rate(connections, ROUND, round), &|round| ours.rate(connections, ROUND, round)]);
    }
}

/// MongoDB demands all words only if they are in quotes.
fn search(text: &str) -> [Value; 2] {
    [
        json!({ "filter": { "$text": { "$search": text } }, "sort": { "score": { "$meta": "textScore" } }, "limit": 20 }),
        json!({ "where": { "$search": { "text": text, "fields": ["text"] } }, "limit": 20 }),
    ]
}

#[test]
#[ignore = "a measurement; needs MongoDB and Python"]
fn measure_sums_and_searches() {
    for count in std::env::var("SKERRY_DOCUMENTS").map_or(COUNTS.to_vec(), |count| vec![count.parse().unwrap()]) {
        println!("{count} documents");
        let servers = Servers::filled(count);
        servers.sums("sum by shop", &json!({ "$natural": 1 }));
        servers.index("totals", &mongodb::order(["shop", "total"]), "shop,total");
        servers.sums("the same from an index", &json!("totals"));
        let shop = json!({ "shop": format!("s{NUMBER}") });
        let page = [
            json!({ "filter": shop, "sort": { "total": 1 }, "limit": 50 }),
            json!({ "where": shop, "sort": ["total"], "limit": 50 }),
        ];
        servers.pages("sorted page of 50", page, SHOPS, 16);
        servers.index("words", &json!({ "text": "text" }), "$words(text)");
        servers.pages("search for two words", search(&format!(r#""x{NUMBER}" "z{NUMBER}""#)), SEARCHED_WORDS, 1);
        servers.pages("search for a rare word", search(&format!("r{NUMBER}")), count, 1);
    }
}

#[test]
#[ignore = "a measurement"]
fn measure_puts_with_a_word_index() {
    let puts = |has_index: bool, round| {
        let cluster = Cluster::start(Binaries::release(), 1, 1);
        cluster.cli(&["collection", "create", "load", "--policy", "strict"]).unwrap();
        if has_index {
            cluster.cli(&["index", "create", "load", "words", "--words", "text"]).unwrap();
        }
        let text = Vec::from_iter(('a'..='t').map(|letter| format!("{letter}{NUMBER}"))).join(" ");
        let target = format!("PUT /v1/collections/load/documents/{NUMBER}");
        request(&cluster, &target, &json!({ "text": text }), 100_000_000).rate(64, 2 * ROUND, round)
    };
    compare("puts with a word index, beside those without", [&|round| puts(false, round), &|round| puts(true, round)]);
}
