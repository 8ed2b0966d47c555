//! A real day of invoices is rung up at three tills that go offline and online at random. Each replica must then have
//! each article's first stock, less the quantities of the day. The same file is also imported and queried.
//!
//! The data is one day of "Online Retail" by Daqing Chen, UCI Machine Learning Repository (CC BY 4.0).

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};
use skerry_tests::processes::{Binaries, Cluster, Edge, http, run, until};
use skerry_tests::tills::{Till, sync_all};

const BINARIES: Binaries =
    Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: env!("CARGO_BIN_EXE_skerry-edge-under-test") };
/// So low that popular articles are oversold.
const FIRST: i64 = 50;

fn file() -> PathBuf {
    let data = std::env::var("SKERRY_DATA").expect("SKERRY_DATA names the folder of the invoices");
    Path::new(&data).join("retail-2010-12-01.csv.gz")
}

/// The articles and quantities of each invoice.
fn invoices() -> BTreeMap<String, Vec<(String, i64)>> {
    let text = String::from_utf8(Command::new("gzip").arg("-dc").arg(file()).output().unwrap().stdout).unwrap();
    let mut invoices = BTreeMap::<_, Vec<_>>::new();
    for line in text.lines().skip(1) {
        // Only the description, in the middle, contains commas.
        let [invoice, article, .., quantity, _, _] = line.split(',').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let article = utf8_percent_encode(article, NON_ALPHANUMERIC).to_string();
        invoices.entry(invoice.to_owned()).or_default().push((article, quantity.parse().unwrap()));
    }
    invoices
}

#[test]
#[ignore = "needs SKERRY_DATA"]
fn every_article_is_exact_after_a_real_day() {
    let (invoices, mut ledger) = (&invoices(), BTreeMap::new());
    invoices.values().flatten().for_each(|(article, count)| *ledger.entry(article).or_insert(FIRST) -= count);
    assert_eq!(ledger.len(), 1_351);
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    let edges = ["till-1", "till-2", "till-3"].map(|name| Edge::start(&cluster, name));
    for (collection, options) in [("open", &[][..]), ("settled", &["--settle"])] {
        cluster.cli(&[&["collection", "create", collection, "--policy", "plugin:stock"], options].concat()).unwrap();
        let core = Till::new(&cluster.url(0), collection);
        ledger.keys().for_each(|article| core.stock_up(article, FIRST));
        let tills = edges.each_ref().map(|edge| Till::new(&edge.url(), collection));
        sync_all(&tills);
        std::thread::scope(|scope| {
            for (number, till) in tills.iter().enumerate() {
                scope.spawn(move || {
                    let mut random = StdRng::seed_from_u64(number as u64);
                    for invoice in invoices.values().skip(number).step_by(3) {
                        till.set_online(random.random_ratio(1, 3));
                        invoice.iter().for_each(|(article, count)| till.sell(article, *count));
                    }
                });
            }
        });
        sync_all(&tills);
        for replica in tills.iter().chain([&core]) {
            let wrong: Vec<_> = ledger.iter().filter(|(article, right)| replica.stock(article) != **right).collect();
            assert_eq!(wrong, [], "{collection}");
        }
    }
}

#[test]
#[ignore = "needs SKERRY_DATA"]
fn an_imported_invoice_has_the_same_lines_at_the_core_and_at_an_offline_edge() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    cluster.cli(&["collection", "create", "sales", "--policy", "lww"]).unwrap();
    cluster.cli(&["import", "sales", file().to_str().unwrap(), "--generate-keys"]).unwrap();
    let (mut edge, invoices) = (Edge::start(&cluster, "till"), invoices());
    let ask = |url: &str, query: Value| {
        let (status, answer) = http(&format!("{url}/v1/collections/sales/query"), "POST", Some(&query)).unwrap();
        assert_eq!(status, 200, "{answer}");
        answer
    };
    // Without the index, each query reads all documents.
    for (index, step) in [(None, 20), (Some("by-invoice"), 1)] {
        if let Some(index) = index {
            cluster.cli(&["index", "create", "sales", index, "--fields", "InvoiceNo"]).unwrap();
            edge.restart();
        }
        run(BINARIES.edge, &edge.url(), &["sync"]).unwrap();
        edge.restart_offline();
        let urls = [cluster.url(0), edge.url()];
        for url in &urls {
            assert_eq!(ask(url, json!({"count": true})), json!({"count": 3_108, "complete": true}));
            let plan = || ask(url, json!({"where": {"InvoiceNo": "536365"}, "explain": true}));
            until("the index", || (plan()["index"].as_str() == index).then_some(()));
        }
        for (invoice, expected) in invoices.iter().step_by(step) {
            let [at_core, at_edge] = urls.each_ref().map(|url| {
                let page = ask(url, json!({"where": {"InvoiceNo": invoice}, "limit": 1_000}));
                let found = page["documents"].as_array().unwrap().iter();
                found.map(|found| (found["key"].clone(), found["value"].clone())).collect::<Vec<_>>()
            });
            assert_eq!(at_core, at_edge);
            let lines = at_edge.iter().map(|(_, line)| {
                let article = utf8_percent_encode(line["StockCode"].as_str().unwrap(), NON_ALPHANUMERIC);
                (article.to_string(), line["Quantity"].as_i64().unwrap())
            });
            assert_eq!(&lines.collect::<Vec<_>>(), expected, "{invoice}");
        }
    }
}
