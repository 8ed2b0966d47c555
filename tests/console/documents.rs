//! Settling, editing and restoring documents, also while others write.

use serde_json::json;
use skerry_tests::processes::Edge;

use crate::browser::{Browser, ENTER, LEFT};
use crate::servers::{cluster, create_concurrently, document, page, put, send, until_reads};

/// The button for conflicts in Fauxton, the console of CouchDB, has deleted whole documents.
pub(crate) fn each_choice_leaves_exactly_that_document_everywhere(browser: &Browser) {
    let (cluster, url) = cluster(3, 2);
    let cases = [false, true].map(|is_disturbed| {
        [
            ("[data-key^=shop-1] input", Some(1)),
            ("[data-key^=shop-2] input", Some(2)),
            ("[value=value]", Some(7)),
            ("[value=remove]", None),
        ]
        .map(|(choice, price)| (is_disturbed, choice, price))
    });
    let keys: Vec<_> = (0..8).map(|number| format!("case-{number}")).collect();
    keys.iter().for_each(|key| put(&url, key, &json!({ "name": "Rope", "price": 0 })));
    let edges = Edge::conflicting(&cluster, "items", &keys, &[json!({ "price": 1 }), json!({ "price": 2 })]);
    let servers: Vec<_> = cluster.urls().into_iter().chain(edges.iter().map(Edge::url)).collect();
    for ((key, (is_disturbed, choice, price)), server) in keys.iter().zip(cases.concat()).zip(servers.iter().cycle()) {
        let mut expected = price.map_or(json!({ "name": "Rope" }), |price| json!({ "name": "Rope", "price": price }));
        let choose = || {
            browser.type_in("[name=value-0]", "7");
            browser.click_on(choice);
        };
        browser.open(&page(server, key));
        choose();
        if is_disturbed {
            expected["name"] = json!("Long rope");
            send("PATCH", &document(&url, key), Some(&json!({ "name": "Long rope" })));
            browser.sees("The document has changed since you began.");
            browser.click("Settle");
            browser.sees("Somebody else wrote first");
            browser.loses("The document has changed");
            choose();
        }
        browser.click("Settle");
        browser.sees("Settled 1 conflict.");
        servers.iter().for_each(|server| until_reads(server, key, &expected));
    }
    browser.open(&format!("{url}/?page=waiting"));
    browser.sees("No conflict waits.");
    browser.assert_unharmed();
}

pub(crate) fn the_second_of_two_people_sees_what_the_first_did(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    create_concurrently(&url, "rope", [json!({ "price": 1 }), json!({ "price": 2 })]);
    browser.open(&page(&url, "rope"));
    browser.type_in("[name=value-0]", "77");
    cluster.cli(&["conflicts", "settle", "items", "rope", "--at", "/price", "--value", "5"]).unwrap();
    browser.sees("price: 5");
    browser.press(ENTER);
    browser.sees("Somebody else wrote first");
    browser.sees("You had typed: 77");
    browser.loses("Why it reads like this");
    until_reads(&url, "rope", &json!({ "price": 5 }));

    // Nobody else writes now, so the visitor can still take the other candidate.
    create_concurrently(&url, "tent", [json!({ "price": 1 }), json!({ "price": 2 })]);
    browser.open(&page(&url, "tent"));
    browser.click_on("[data-key^=tent-0] input");
    browser.click("Settle");
    until_reads(&url, "tent", &json!({ "price": 1 }));
    browser.click("Changed your mind");
    browser.click("Use this instead");
    until_reads(&url, "tent", &json!({ "price": 2 }));
    browser.assert_unharmed();
}

pub(crate) fn a_patch_is_previewed_saved_and_undone(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    let (edge, before) = (Edge::start(&cluster, "shop"), json!({ "name": "Rope", "price": 1 }));
    for (server, key) in [(url.clone(), "at-core"), (edge.url(), "at-edge")] {
        put(&url, key, &before);
        browser.open(&page(&server, key));
        browser.click("Edit");
        browser.type_in("[name=patch]", r#"{"price": 2, "name": null"#);
        browser.click("Preview");
        browser.sees("The patch is not JSON");
        // The text is still there after a look at another page.
        browser.click("Overview");
        browser.loses("What readers see");
        browser.command("back", &json!({}));
        browser.type_in("[name=patch]", "}");
        browser.click("Preview");
        browser.sees(r#"/name "Rope" no value /price 1 2"#);
        browser.click("Save");
        until_reads(&url, key, &json!({ "price": 2 }));
        browser.sees("price: 2");
        browser.loses("provisional");
        browser.click("Undo");
        until_reads(&url, key, &before);

        // Somebody writes between preview and save, and again before the undo.
        browser.sees("Undone.");
        browser.type_in("[name=patch]", r#"{"price": 3}"#);
        browser.click("Preview");
        browser.sees("/price 1 3");
        put(&server, key, &json!({ "price": 8 }));
        browser.click("Save");
        browser.sees("Somebody else wrote first");
        browser.click("Preview");
        browser.sees("/price 8 3");
        browser.click("Save");
        browser.sees("Saved. Undo");
        put(&server, key, &json!({ "price": 9 }));
        browser.loses("Undo");
        browser.assert_unharmed();
    }
}

pub(crate) fn versions_are_compared_and_restored(browser: &Browser) {
    let (_cluster, url) = cluster(1, 1);
    (1..=23).for_each(|price| put(&url, "rope", &json!({ "price": price })));
    browser.open(&page(&url, "rope"));
    browser.sees("/price 22 23");
    browser.type_in("[type=range]", LEFT);
    browser.sees("/price 21 22");
    browser.click_on(".versions li:nth-child(5) > a");
    browser.sees("/price 19 22");
    // The URL alone leads to the same view.
    browser.command("refresh", &json!({}));
    browser.sees("/price 19 22");
    browser.click("Older versions");
    browser.click("Created");
    browser.sees("/price no value 1");
    browser.inspect("versions");

    browser.click("Edit");
    browser.type_in("[name=patch]", "{half");
    send("DELETE", &document(&url, "rope"), None);
    browser.sees("There is no such document.");
    assert_eq!(browser.evaluate("document.activeElement.value"), "{half");
    browser.click("Restore this version");
    until_reads(&url, "rope", &json!({ "price": 1 }));
    browser.loses("Back to the newest");
    browser.click("Undo");
    browser.sees("There is no such document.");
    browser.assert_unharmed();
}

pub(crate) fn a_restore_warns_before_it_closes_conflicts(browser: &Browser) {
    let (_cluster, url) = cluster(1, 1);
    create_concurrently(&url, "rope", [1, 2, 3].map(|price| json!({ "price": price })));
    send("PATCH", &document(&url, "rope"), Some(&json!({ "name": "Rope" })));
    browser.open(&page(&url, "rope"));
    browser.click("Created");
    browser.click("Restore this version");
    browser.sees("This closes the conflicts");
    browser.sees("Why it reads like this");
    browser.inspect("restore");
    browser.click("Restore it anyway");
    until_reads(&url, "rope", &json!({ "price": 1 }));
    browser.assert_unharmed();
}

pub(crate) fn a_new_conflict_leaves_the_other_choices_alone(browser: &Browser) {
    let (_cluster, url) = cluster(1, 1);
    let at = document(&url, "rope");
    let first = send("PUT", &at, Some(&json!({})));
    let based = format!("{at}?base={}", first["etag"].as_str().unwrap());
    browser.open(&page(&url, "rope"));
    for field in ["z", "a"] {
        (1..=2).for_each(|value| drop(send("PATCH", &based, Some(&json!({ field: value })))));
        browser.sees(&format!("/{field} got 2 values"));
    }
    assert_eq!(browser.count("[type=radio]:checked"), 2);
    browser.assert_unharmed();
}

pub(crate) fn lists_come_in_pages(browser: &Browser) {
    let (cluster, url) = cluster(1, 2);
    // The conflicts begin in the opposite order of the keys.
    for number in (0..60).rev() {
        let at = document(&url, &format!("k{number:02}"));
        let first = send("PUT", &at, Some(&json!({ "n": 0 })));
        send("PATCH", &at, Some(&json!({ "n": 1 })));
        send("PATCH", &format!("{at}?base={}", first["etag"].as_str().unwrap()), Some(&json!({ "n": 2 })));
    }
    browser.open(&format!("{url}/?page=collection&collection=items"));
    browser.click("Next page");
    browser.sees("k59");
    assert_eq!(browser.count("tbody tr"), 10);
    browser.type_in("[name=prefix]", &format!("k07{ENTER}"));
    browser.sees("k07");
    assert_eq!(browser.count("tbody tr"), 1);

    browser.click("Waiting");
    browser.sees("Since items/k59");
    browser.click("Newer conflicts");
    browser.sees("Since items/k09");
    assert_eq!(browser.count("tbody tr"), 10);
    browser.command("back", &json!({}));
    browser.sees("Since items/k59");
    send("DELETE", &document(&url, "k59"), None);
    browser.sees("Since items/k58");
    send("DELETE", &format!("{}/v1/collections/items", cluster.url(0)), None);
    browser.sees("No conflict waits.");
    browser.assert_unharmed();
}

pub(crate) fn pictures_are_drawn_and_other_files_only_offered(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    let (drawing, downloads) = (cluster.folder().join("drawing.svg"), cluster.folder().join("downloads"));
    let script = r#"<svg xmlns="http://www.w3.org/2000/svg" onload="alert(1)"/>"#;
    std::fs::write(&drawing, script).unwrap();
    for file in [drawing.to_str().unwrap(), concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/images/till.png")] {
        cluster.cli(&["attach", "items", "rope", "/files/-", file]).unwrap();
    }
    browser.open(&page(&url, "rope"));
    browser.wait("the picture", || browser.count(".attachment + .attachment canvas") == 1);
    send("PATCH", &document(&url, "rope"), Some(&json!({ "name": "Long rope" })));
    browser.sees("Long rope");
    browser.devtools("Browser.setDownloadBehavior", &json!({ "behavior": "allow", "downloadPath": downloads }));
    browser.click_on("[data-download]");
    let saved = downloads.join(&blake3::hash(script.as_bytes()).to_hex()[..12]);
    browser.wait("the download", || std::fs::read_to_string(&saved).is_ok_and(|text| text == script));
    assert_eq!(browser.count(".attachment canvas"), 1);
    browser.assert_unharmed();
}
