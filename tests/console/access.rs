//! Who sees and does what, and what other sites can do.

use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, until};

use crate::browser::{Browser, ENTER};
use crate::servers::{BINARIES, cluster, page};

/// Runs a command as the operator of the machine. Its arguments are separated by spaces.
fn operator(cluster: &Cluster, command: &str) -> String {
    let socket = format!("unix:{}", cluster.data(0).join("admin.sock").display());
    cluster.cli_through(&socket, &command.split(' ').collect::<Vec<_>>()).unwrap().trim_end().to_owned()
}

pub(crate) fn a_reader_sees_only_its_range_and_no_buttons(browser: &Browser) {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &["--http-plain"]);
    let url = cluster.url(0);
    operator(&cluster, "collection create orders --policy lww");
    let writer = operator(&cluster, "token create writer --may write");
    let keys = ["eu-1".to_owned(), "us-1".to_owned()];
    for key in &keys {
        operator(&cluster, &format!("put orders {key} {{}}"));
    }
    let cluster = cluster.with_token(&writer);
    let _edges = Edge::conflicting(&cluster, "orders", &keys, &[json!({ "n": 1 }), json!({ "n": 2 })]);
    let reader = operator(&cluster, "token create reader --may read:orders/eu-");
    let cluster = cluster.with_token(&reader);

    browser.open(cluster.cli(&["console"]).unwrap().trim_end());
    browser.click("orders/eu-");
    browser.sees("eu-1");
    assert_eq!(browser.evaluate("location.hash + document.cookie + localStorage.length"), "0");
    assert_eq!(browser.text("nav a"), "Waiting Collections");
    browser.click("Waiting");
    browser.sees("orders/eu-1");
    assert_eq!(browser.count("tbody tr"), 1);
    browser.click("orders/eu-1");
    browser.click("Created");
    browser.sees("Back to the newest");
    assert_eq!(browser.count("main button:not([type=reset]), [type=radio], textarea, [href*=playground]"), 0);

    // The server checks too, whatever the page offers.
    let forged = "fetch('console/action?do=undo&collection=orders&key=eu-2', { method: 'POST', body: '{}', \
                  headers: { authorization: `Bearer ${sessionStorage['token of /']}` } }).then(answer => answer.text())";
    assert!(browser.evaluate(forged).to_string().contains("needs the right write:orders/eu-2"));
    browser.open(&format!("{url}/?page=document&collection=orders&key=us-1"));
    browser.sees("needs the right read:orders/us-1");
    browser.assert_unharmed();

    operator(&cluster, "token revoke reader");
    browser.sees("Sign in to Skerry");
    browser.inspect("sign-in");
    browser.type_in("[name=token]", &format!("{writer}{ENTER}"));
    browser.click("Settle");
    browser.sees("Settled 1 conflict.");
    browser.click("Sign out");
    assert_eq!(browser.evaluate("sessionStorage.length"), 0);
}

pub(crate) fn an_edge_that_only_reads_shows_no_buttons(browser: &Browser) {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &["--http-plain"]);
    operator(&cluster, "collection create items --policy lww");
    operator(&cluster, r#"put items rope {"price":1}"#);
    let token = operator(&cluster, "token create sign --may read:items");
    let edge = Edge::start_guarded(&cluster, "sign", &[], Some(&token));
    edge.synced();
    browser.open(&page(&edge.url(), "rope"));
    browser.sees("price: 1");
    assert_eq!(browser.count("main button, textarea"), 0);
}

pub(crate) fn an_edge_is_enrolled_and_blocked(browser: &Browser) {
    let cluster = Cluster::start_with(BINARIES, 1, 1, &["--http-plain"]);
    browser.open(&operator(&cluster, "console"));
    browser.click("Edges");
    browser.type_in("[name=name]", "shop-3");
    browser.type_in("[name=rights]", &format!("write{ENTER}"));
    browser.sees("skerry_enrol_");
    let edge = Edge::enrol(&cluster, "shop-3", &browser.text(".secret")).unwrap();
    browser.sees("shop-3 under a minute ago");
    assert_eq!(browser.count(".enrolment svg"), 1);
    browser.inspect("enrolment");
    browser.click("Block");
    browser.sees("shop-3 blocked");
    until("the refusal", || edge.status()?["error"].as_str().map(drop));
    assert!(operator(&cluster, "audit --limit 1").contains("the local operator in the console"));
    browser.click("Undo");
    browser.loses("blocked");
    browser.assert_unharmed();
}

pub(crate) fn the_page_reaches_no_other_origin(browser: &Browser) {
    let (_cluster, url) = cluster(1, 1);
    // Another site may link to the console.
    let other = url.replace("127.0.0.1", "localhost");
    browser.open(&format!("{other}/healthz"));
    browser.evaluate(&format!("location = '{url}/?page=waiting'"));
    browser.sees("No conflict waits.");
    let sent = format!("fetch('{other}/', {{ mode: 'no-cors' }}).then(() => 'sent', () => 'refused')");
    assert_eq!(browser.evaluate(&sent), "refused");
    let injected = "(async () => document.body.innerHTML = '<b>')().catch(error => error.name)";
    assert_eq!(browser.evaluate(injected), "TypeError");
}
