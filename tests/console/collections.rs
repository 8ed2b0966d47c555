//! Daily work with a collection: its table, documents, indexes and schema.

use serde_json::json;
use skerry_tests::processes::Edge;

use crate::browser::{Browser, ENTER};
use crate::servers::{cluster, document, page, put, send, until_reads};

fn rewrite(browser: &Browser, field: &str, text: &str) {
    let selector = format!("main [name={field}]:not([type=hidden])");
    browser.clear(&selector);
    browser.type_in(&selector, text);
}

fn until_first_row(browser: &Browser, key: &str) {
    browser.wait(format!("{key} in the first row"), || browser.text("tbody tr:first-child th") == key);
}

pub(crate) fn a_table_is_counted_filtered_sorted_and_paged(browser: &Browser) {
    let (cluster, url) = cluster(1, 2);
    for number in 0..120 {
        let name = ["Rope (10 m)", "Storm lantern"][number % 2];
        let content = json!({ "name": name, "no.": number.to_string(), "price": 200 - number, "tags": ["sea"] });
        put(&url, &format!("k{number:03}"), &content);
    }
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    for server in [edge.url(), url] {
        browser.open(&format!("{server}/?page=collection&collection=items"));
        browser.sees("120 documents");
        browser.click("no.");
        browser.click_on("[aria-sort=ascending]:not(:first-child) a");
        until_first_row(browser, "k099");
        browser.type_in("[name=field]", r"no\.");
        browser.type_in("[name=value]", &format!("17{ENTER}"));
        browser.sees("1 document Key");
        until_first_row(browser, "k017");
        rewrite(browser, "filter", &format!("{{half{ENTER}"));
        browser.sees("The filter is not JSON");
        assert_eq!(browser.evaluate("document.querySelector('[name=filter]').value"), "{half");
        browser.click("Reset");
        browser.click("price");
        until_first_row(browser, "k119");
        browser.type_in("[name=field]", "name");
        browser.click_on("[value=contains]");
        browser.type_in("[name=value]", &format!("rope (1{ENTER}"));
        browser.sees("60 documents");
        browser.click("Next page");
        until_first_row(browser, "k018");
        assert_eq!((browser.count("tbody tr"), browser.text("h2").as_str()), (10, "60 documents"));
    }
    browser.inspect("table");
    browser.click("Reset");
    browser.sees("120 documents");
    browser.type_in("[name=search]", &format!("LÄNTERN sto{ENTER}"));
    browser.sees("60 documents");
    browser.type_in("[name=group]", "name");
    browser.type_in("[name=sum]", &format!("price{ENTER}"));
    browser.sees("Storm lantern 60 8400 140 81 199");
    rewrite(browser, "search", &format!(" {ENTER}"));
    browser.sees("2 groups");
    assert_eq!([browser.count("rect[width='100.0%']"), browser.count("rect[width='99.3%']")], [1, 1]);
    browser.inspect("groups");
    rewrite(browser, "sum", &format!("prise{ENTER}"));
    browser.sees("did you mean price?");
    browser.type_in("[name=zone]", &format!("Europe/Berlim{ENTER}"));
    browser.sees("is no time zone");
    browser.assert_unharmed();
}

pub(crate) fn the_editor_loses_neither_text_nor_the_writes_of_others(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    cluster.cli(&["schema", "set", "items", r#"{"properties": {"price": {"minimum": 0}}}"#]).unwrap();
    let odd = json!({ "</textarea><img src=x>": "\u{202e}&amp;\r\n\u{0}", "n": 9_007_199_254_740_991_u64 });
    put(&url, "odd", &odd);
    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    send("POST", &format!("{}/v1/sync/offline", edge.url()), None);
    for server in [edge.url(), url.clone()] {
        browser.open(&format!("{server}/?page=collection&collection=items"));
        browser.click("New document");
        browser.type_in("[name=key]", "odd");
        browser.type_in("[name=document]", r#"{"price": -1}"#);
        browser.click("Save");
        browser.sees("exists already");
        rewrite(browser, "key", "rope");
        browser.click("Save");
        browser.sees(r#"rule minimum fails at "/price""#);
        rewrite(browser, "document", r#"{"price": 1}"#);
        browser.click("Save");
        browser.sees("price: 1");

        browser.click("Open in the editor");
        rewrite(browser, "document", r#"{"price": 2}"#);
        put(&server, "rope", &json!({ "price": 8 }));
        browser.click("Save");
        browser.sees("/price 8 2");
        until_reads(&server, "rope", &json!({ "price": 8 }));
        if server == url {
            browser.inspect("editor");
        }
        browser.click("Overwrite");
        browser.sees("price: 2");
        browser.click("Delete");
        browser.sees("There is no such document.");
        browser.click("Undo");
        until_reads(&server, "rope", &json!({ "price": 2 }));
    }
    browser.open(&page(&url, "odd"));
    browser.click("Open in the editor");
    browser.click("Save");
    browser.sees("Saved.");
    assert_eq!(send("GET", &document(&url, "odd"), None), odd);
    browser.assert_unharmed();
}

pub(crate) fn a_collection_gets_an_index_and_a_schema_and_is_deleted(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    browser.open(&format!("{url}/?page=collections"));
    browser.click_on("[value=counter]");
    browser.type_in("[name=name]", &format!("items{ENTER}"));
    browser.sees("exists already");
    rewrite(browser, "name", &format!("visitors{ENTER}"));
    browser.click("New document");
    browser.type_in("[name=key]", "door");
    browser.type_in("[name=document]", r#"{"inc": -3}"#);
    browser.click("Save");
    browser.sees("value: -3");

    browser.click("visitors");
    browser.click("Indexes");
    browser.type_in("[name=name]", "busiest");
    browser.type_in("[name=fields]", &format!("hall, -value{ENTER}"));
    browser.sees("busiest hall, -value ready");
    browser.inspect("indexes");
    browser.click("Drop");
    browser.sees("There are no indexes.");
    browser.click("Undo");
    browser.sees("busiest hall, -value ready");

    browser.click("Schema");
    browser.type_in("[name=schema]", r#"{"properties": {"value": {"minimum": 0}}}"#);
    browser.click("Check the documents");
    browser.sees("door /value minimum");
    browser.inspect("schema");
    cluster.cli(&["schema", "set", "visitors", r#"{"title": "theirs"}"#]).unwrap();
    browser.click("Save");
    browser.click("Overwrite their version");
    browser.sees("Saved the schema.");
    let schema = || cluster.cli(&["schema", "show", "visitors"]).unwrap();
    assert!(schema().contains("minimum"));
    browser.click("Undo");
    browser.wait("the earlier schema", || schema().contains("theirs"));

    browser.click("Settings");
    browser.type_in("[name=name]", &format!("visitor{ENTER}"));
    browser.sees("Nothing was changed.");
    browser.inspect("settings");
    browser.type_in("[name=name]", &format!("s{ENTER}"));
    browser.sees("New collection");
    assert_eq!(browser.text("tbody th"), "items");
    browser.assert_unharmed();
}

/// The pattern is too costly for the long text, which only an index keeps away from it.
pub(crate) fn a_costly_query_offers_its_index(browser: &Browser) {
    let (cluster, url) = cluster(1, 1);
    put(&url, "first", &json!({ "body": "a".repeat(300) + "b", "tags": ["sea"] }));
    let others: Vec<_> =
        (0..400).map(|number| json!({ "put": format!("k{number}"), "value": { "tags": [] } })).collect();
    send("POST", &format!("{url}/v1/collections/items/documents"), Some(&json!({ "write": others })));
    put(&url, "long", &json!({ "body": "a".repeat(1_000_000), "tags": ["land"] }));
    browser.open(&format!("{url}/?page=collection&collection=items"));
    let filter = json!({ "body": { "$regex": "a{300}b" }, "tags": "sea" });
    browser.type_in("[name=filter]", &format!("{filter}{ENTER}"));
    browser.sees("This query would read too much.");
    browser.inspect("costly");
    browser.click("Create this index");
    browser.sees("1 document Key");
    assert!(cluster.cli(&["index", "list", "items"]).unwrap().contains("tags[]"));
    browser.assert_unharmed();
}
