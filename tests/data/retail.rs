//! A real day of invoices is rung up at three tills that go offline and online at random. Each replica must then have
//! each article's first stock, less the quantities of the day.
//!
//! The data is one day of "Online Retail" by Daqing Chen, UCI Machine Learning Repository (CC BY 4.0).

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_tests::processes::{Binaries, Cluster, Edge};
use skerry_tests::tills::{Till, sync_all};

const BINARIES: Binaries =
    Binaries { skerry: env!("CARGO_BIN_EXE_skerry-under-test"), edge: env!("CARGO_BIN_EXE_skerry-edge-under-test") };
/// So low that popular articles are oversold.
const FIRST: i64 = 50;

/// The articles and quantities of each invoice.
fn invoices() -> BTreeMap<String, Vec<(String, i64)>> {
    let data = std::env::var("SKERRY_DATA").expect("SKERRY_DATA names the folder of the invoices");
    let file = Path::new(&data).join("retail-2010-12-01.csv.gz");
    let text = String::from_utf8(Command::new("gzip").arg("-dc").arg(file).output().unwrap().stdout).unwrap();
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
