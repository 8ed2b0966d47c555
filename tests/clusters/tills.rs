//! Online tills and transactions at the core sell one article at the same time.

use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, http};
use skerry_tests::tills::{Till, sync_all};

use super::requests::BINARIES;

const SALES: i64 = 20;

/// Sells one rope on the version that was read before, and writes a receipt.
fn sell_in_a_transaction(core: &str, collection: &str, receipt: i64) {
    let (url, rope) = (format!("{core}/v1/transactions"), format!("{collection}/rope"));
    let (_, read) = http(&url, "POST", Some(&json!({ "read": [rope] }))).unwrap();
    let seen = &read["documents"][&rope];
    let sale = json!({ "remaining": seen["value"]["remaining"].as_i64().unwrap() - 1 });
    let writes = json!({ "write": [
        { "patch": rope, "value": sale, "base": seen["etag"] },
        { "put": format!("{collection}/receipt-{receipt}"), "value": { "sold": 1 } },
    ] });
    let (status, answer) = http(&url, "POST", Some(&writes)).unwrap();
    assert_eq!(status, 200, "{answer}");
}

#[test]
fn each_sale_of_tills_and_transactions_counts_once() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    cluster.cli(&["plugin", "deploy", "stock"]).unwrap();
    let edges = ["till-1", "till-2", "till-3"].map(|name| Edge::start(&cluster, name));
    for (collection, options) in [("open", &[][..]), ("settled", &["--settle"])] {
        cluster.cli(&[&["collection", "create", collection, "--policy", "plugin:stock"], options].concat()).unwrap();
        let core = Till::new(&cluster.url(0), collection);
        core.stock_up("rope", 50);
        let tills = edges.each_ref().map(|edge| Till::new(&edge.url(), collection));
        sync_all(&tills);
        std::thread::scope(|scope| {
            for till in &tills {
                scope.spawn(move || (0..SALES).for_each(|_| till.sell("rope", 1)));
            }
            (0..SALES).for_each(|receipt| sell_in_a_transaction(&cluster.url(0), collection, receipt));
        });
        sync_all(&tills);
        for replica in tills.iter().chain([&core]) {
            assert_eq!(replica.stock("rope"), 50 - 4 * SALES, "{collection}");
        }
    }
}
