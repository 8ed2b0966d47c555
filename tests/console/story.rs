//! Whole tasks, from the first look to the result.

use serde_json::json;
use skerry_runtime::standard;
use skerry_tests::processes::{Edge, Process, http, run, until};

use crate::browser::{Browser, DOWN, ENTER, TAB};
use crate::guest::{Choice, Guest};
use crate::servers::{BINARIES, cluster, component, create_concurrently, document, page, put, send, until_reads};

pub(crate) fn a_newcomer_understands_and_settles_the_lantern(browser: &Browser) {
    let (folder, url) = (tempfile::tempdir().unwrap(), "http://127.0.0.1:7401");
    let dev = Process::start(BINARIES.skerry, &["dev".into(), format!("--data={}", folder.path().display())]);
    until("the resolver", || dev.said().contains("Deployed").then_some(()));
    until("both sales", || http(&document(url, "lantern"), "GET", None).ok()?.1.get("oversold").cloned());

    browser.open(url);
    browser.sees("Decision of the plugin stock");
    browser.sees("/remaining was 1, then got 2 values");
    browser.sees("oversold: 1 added by the plugin");
    assert_eq!(browser.count(".hint"), 3);
    browser.inspect("document");
    browser.resize(3840, 2160);
    browser.screenshot("document-3840-light");
    browser.assert_fits();
    browser.resize(1280, 1000);

    browser.click("Try it in the playground");
    browser.click_on(".playground button");
    browser.sees(r#"Added fields {"oversold":1}"#);
    browser.inspect("playground-documents");
    let pages = [
        ("Overview", "All is well."),
        // The resolver has decided.
        ("Waiting", "No conflict waits."),
        ("Edges", "shop-2"),
        ("Collections", "The plugin stock"),
        ("items", "lantern 2 conflicts"),
    ];
    for (link, text) in pages {
        browser.click(link);
        browser.sees(text);
        browser.inspect(&link.to_lowercase());
    }

    // The rest needs only the keyboard.
    let tab_to = |selector: &str| {
        browser.wait(selector, || {
            browser.press(TAB);
            browser.count(&format!("{selector}:focus")) == 1
        });
    };
    tab_to("tbody a[href*=lantern]");
    browser.press(ENTER);
    tab_to("[name=choice-1]");
    browser.press(DOWN);
    let seller = browser.text(".choice:has(:focus) strong");
    tab_to(".primary");
    browser.press(ENTER);
    browser.sees("Settled 2 conflicts.");
    browser.loses("Two shops were offline");
    browser.inspect("settled");
    let lantern = json!({ "name": "Storm lantern", "oversold": 1, "price": 39.5, "remaining": 0, "sold_by": seller });
    for port in [7401, 7402, 7403, 7501, 7502] {
        until_reads(&format!("http://127.0.0.1:{port}"), "lantern", &lantern);
    }
    browser.open(url);
    browser.sees("All is well.");
    browser.assert_unharmed();
}

pub(crate) fn another_candidate_removes_the_notes_of_the_plugin(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    cluster.cli(&["plugin", "deploy", "stock", &component(&cluster, "stock", standard::STOCK.component)]).unwrap();
    send("PUT", &format!("{url}/v1/collections/items"), Some(&json!({ "policy": "plugin:stock" })));
    put(&url, "rope", &json!({ "remaining": 3 }));
    let sales = [1, 1].map(|remaining| json!({ "remaining": remaining }));
    let _edges = Edge::conflicting(&cluster, "items", &["rope".to_owned()], &sales);
    browser.open(&page(&url, "rope"));
    browser.click("Settle");
    browser.click("Changed your mind");
    until_reads(&url, "rope", &json!({ "remaining": 0, "oversold": 1 }));
    browser.click("Use this instead");
    until_reads(&url, "rope", &json!({ "remaining": 1 }));
    browser.assert_unharmed();
}

pub(crate) fn a_delete_against_an_edit_is_explained_tried_and_settled(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    cluster.cli(&["plugin", "deploy", "stock", &component(&cluster, "stock", standard::STOCK.component)]).unwrap();
    send("PUT", &format!("{url}/v1/collections/items"), Some(&json!({ "policy": "plugin:stock" })));
    put(&url, "rope", &json!({ "name": "Rope", "remaining": 3 }));
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    send("POST", &format!("{}/v1/sync/offline", edge.url()), None);
    send("DELETE", &document(&url, "rope"), None);
    send("PATCH", &document(&edge.url(), "rope"), Some(&json!({ "remaining": 2 })));
    send("POST", &format!("{}/v1/sync/online", edge.url()), None);
    edge.synced();

    browser.open(&page(&url, "rope"));
    browser.sees("The whole document was");
    browser.sees("deleted core");
    browser.sees("Changed remaining.");
    browser.inspect("whole-document");
    browser.click("Try it in the playground");
    browser.click_on(".playground button");
    browser.sees("The whole document kept kept");
    browser.click("Switch to single fields");
    browser.sees("so this is an example");
    browser.click_on(".playground button");
    browser.sees("/remaining 2 3");

    browser.open(&page(&url, "rope"));
    browser.click("Settle");
    browser.click("Changed your mind");
    until_reads(&url, "rope", &json!({ "name": "Rope", "remaining": 2 }));
    browser.click("Use this instead");
    browser.sees("There is no such document.");
    browser.assert_unharmed();
}

pub(crate) fn a_plugin_is_tried_deployed_and_rolled_back(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    let always =
        |value| component(&cluster, value, &Guest::answering(&[Choice::Value(value)], &[]).asking_for_a().bytes());
    cluster.cli(&["plugin", "deploy", "judge", &always("70")]).unwrap();
    send("PUT", &format!("{url}/v1/collections/items"), Some(&json!({ "policy": "plugin:judge" })));
    create_concurrently(&url, "rope", [json!({ "a": 1 }), json!({ "a": 2 })]);

    browser.open(&page(&url, "rope"));
    browser.click("Try it in the playground");
    browser.type_in("[name=component]", &always("80"));
    browser.click("Try");
    browser.sees("/a 70 80");
    browser.sees("1 of 1 document would read differently.");
    browser.inspect("playground");
    until_reads(&url, "rope", &json!({ "a": 70 }));
    browser.click("Deploy as judge");
    until_reads(&url, "rope", &json!({ "a": 80 }));
    browser.click_on("#close-notice");
    browser.click("Roll back");
    until_reads(&url, "rope", &json!({ "a": 70 }));
    browser.assert_unharmed();
}

pub(crate) fn stranded_work_is_found_at_the_core_and_decided_at_the_edge(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    let keys = ["rope", "tent"];
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    send("POST", &format!("{}/v1/sync/offline", edge.url()), None);
    for key in keys {
        run(BINARIES.edge, &edge.url(), &["put", "items", key, r#"{"sold": 1}"#, "--if-none-match", "*"]).unwrap();
        put(&url, key, &json!({ "new": true }));
    }
    browser.open(&page(&edge.url(), "rope"));
    browser.sees("provisional");
    browser.click("Overview");
    browser.sees("This edge is offline.");
    send("POST", &format!("{}/v1/sync/online", edge.url()), None);
    browser.sees("This edge has 2 stranded changes.");
    browser.inspect("edge");
    browser.click("Sync now");
    browser.sees("in sync");

    browser.open(&url);
    browser.sees("Edge shop has 2 stranded changes.");
    browser.click("Waiting");
    browser.sees("shop 2");

    send("DELETE", &document(&url, "rope"), None);
    run(BINARIES.edge, &edge.url(), &["sync"]).unwrap();
    browser.open(&format!("{}/?page=waiting", edge.url()));
    browser.click("Retry");
    browser.inspect("stranded");
    browser.click("Apply it");
    browser.loses("items/rope");
    until_reads(&url, "rope", &json!({ "sold": 1 }));
    browser.click("Discard");
    browser.click("Delete this change for good");
    browser.sees("No change is stranded");
    until_reads(&url, "tent", &json!({ "new": true }));
    browser.assert_unharmed();
}

pub(crate) fn the_office_applies_one_field_of_refused_work(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    put(&url, "rope", &json!({ "price": 1 }));
    let edge = Edge::start(&cluster, "shop");
    until_reads(&edge.url(), "rope", &json!({ "price": 1 }));
    send("POST", &format!("{}/v1/sync/offline", edge.url()), None);
    put(&edge.url(), "rope", &json!({ "price": -1, "note": "frayed" }));
    let schema = json!({ "properties": { "price": { "minimum": 0 } } });
    send("PUT", &format!("{url}/v1/collections/items/schema"), Some(&schema));
    send("POST", &format!("{}/v1/sync/online", edge.url()), None);
    run(BINARIES.edge, &edge.url(), &["sync"]).unwrap();

    browser.open(&format!("{url}/?page=waiting"));
    browser.click("Choose fields");
    browser.click_on("input[type=checkbox][name*='/note']");
    browser.click("Apply these fields, and discard the others");
    browser.loses("Choose fields");
    until_reads(&url, "rope", &json!({ "price": 1, "note": "frayed" }));
    browser.assert_unharmed();
}
