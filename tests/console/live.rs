//! Pages follow changes, and survive the end of nodes.

use std::time::Instant;

use serde_json::json;

use crate::browser::Browser;
use crate::servers::{cluster, page, put, until_reads};

pub(crate) fn changes_move_nothing_and_cost_one_refresh_a_second(browser: &Browser) {
    let (_cluster, url) = cluster(1, 1);
    (10..45).for_each(|number| put(&url, &format!("k{number}"), &json!({})));
    let began = Instant::now();
    browser.resize(1280, 400);
    browser.open(&format!("{url}/?page=collection&collection=items"));
    browser.type_in("[name=prefix]", "half a thou");
    let row = "document.querySelector('[data-key=k30]')";
    browser.evaluate(&format!("{row}.scrollIntoView()"));
    for number in 1..=300 {
        put(&url, &format!("a{}", number % 5), &json!({ "n": number }));
    }
    browser.sees("a0 300");
    assert_eq!(browser.evaluate(&format!("Math.abs({row}.getBoundingClientRect().top) < 3")), true);
    assert_eq!(browser.evaluate("document.activeElement.value"), "half a thou");
    let loads = browser.evaluate("performance.getEntries().filter(sent => sent.name.includes('console/page')).length");
    // A slow machine only makes this bound wider.
    assert!(loads.as_u64().unwrap() <= began.elapsed().as_secs() + 2, "{loads}");
    browser.assert_unharmed();
}

pub(crate) fn the_page_outlives_its_node(browser: &Browser) {
    let (mut cluster, url) = cluster(3, 1);
    put(&url, "rope", &json!({ "price": 1 }));
    browser.open(&url);
    browser.click("Transfer to node");
    browser.sees("now leads shard 0.");
    browser.click("Drain");
    browser.sees("Node 1 is drained.");
    browser.click("Let it lead");
    browser.sees("All is well.");

    browser.open(&page(&url, "rope"));
    browser.click("Edit");
    browser.type_in("[name=patch]", r#"{"price": 2}"#);
    browser.click("Preview");
    browser.sees("/price 1 2");
    cluster.kill(0);
    browser.sees("This page is out of date");
    browser.sees("price: 1");
    browser.click("Save");
    browser.sees("may or may not have happened");
    browser.inspect("out-of-date");
    cluster.start_node(0);
    browser.loses("This page is out of date");

    // A frozen node closes no connection.
    cluster.node(0).signal("STOP");
    browser.sees("This page is out of date");
    cluster.node(0).signal("CONT");
    browser.loses("This page is out of date");

    (1..3).for_each(|node| cluster.kill(node));
    browser.sees("This page is out of date");
    browser.click("Save");
    browser.sees("Nothing was changed.");
    browser.click("Overview");
    browser.sees("Node 3 does not answer.");
    assert_eq!(browser.text("h1"), "Reads and writes fail in 1 shard without a leader.");
    browser.inspect("no-quorum");
}

pub(crate) fn a_failed_undo_can_be_repeated(browser: &Browser) {
    let (mut cluster, url) = cluster(1, 1);
    put(&url, "rope", &json!({ "price": 1 }));
    browser.open(&page(&url, "rope"));
    browser.click("Edit");
    browser.type_in("[name=patch]", r#"{"price": 2}"#);
    browser.click("Preview");
    browser.click("Save");
    browser.sees("price: 2");
    cluster.kill(0);
    browser.click("Undo");
    browser.sees("may or may not have happened");
    browser.sees("This page is out of date");
    cluster.start_node(0);
    browser.loses("This page is out of date");
    browser.click("Undo");
    until_reads(&url, "rope", &json!({ "price": 1 }));
}
