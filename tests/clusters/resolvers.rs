//! What an operator sees of resolvers: fallbacks, trials, and conflicts of a whole document.

use serde_json::{Value, json};
use skerry_runtime::standard::{MULTI_VALUE, STOCK};
use skerry_tests::processes::{Cluster, Edge, Process, http, metric, page, run, until};

use super::guest::Guest;
use super::plugins::deploy;
use super::requests::{BINARIES, create, read, write};

pub(super) fn start(nodes: usize, component: &[u8]) -> (Cluster, String) {
    let cluster = Cluster::start_with(BINARIES, nodes, 1, &["--audit-one-in=1"]);
    deploy(&cluster, component, &[]).unwrap();
    let url = cluster.url(0);
    create(&url, "items", "plugin:shop");
    (cluster, url)
}

pub(super) fn about(url: &str, key: &str, route: &str) -> Value {
    let (status, answer) = http(&format!("{url}/v1/collections/items/documents/{key}/{route}"), "GET", None).unwrap();
    assert_eq!(status, 200, "{answer}");
    answer
}

/// Creates a document, and patches it concurrently: first at the core, then at the edge. Null deletes it.
pub(super) fn concurrently(core: &str, edge: &Edge, key: &str, first: &Value, patches: [Value; 2]) {
    let tell = |commands: [&str; 2]| commands.map(|command| run(BINARIES.edge, &edge.url(), &[command]).unwrap());
    assert_eq!(write(core, "PUT", "items", key, first), 201);
    tell(["sync", "offline"]);
    for (url, patch) in [core, &edge.url()].into_iter().zip(patches) {
        match patch {
            Value::Null => drop(run(BINARIES.skerry, url, &["delete", "items", key]).unwrap()),
            _ => assert_eq!(write(url, "PATCH", "items", key, &patch), 200),
        }
    }
    tell(["online", "sync"]);
}

fn total(cluster: &Cluster, name: &str) -> f64 {
    cluster.urls().iter().map(|url| metric(url, name)).sum()
}

fn fallbacks(cluster: &Cluster) -> f64 {
    total(cluster, r#"skerry_plugin_fallbacks_total{collection="items"}"#)
}

fn two_fields(text: &str) -> Value {
    json!({ "a": { "one": text, "two": text } })
}

#[test]
fn a_fallback_is_counted_once_and_marked_in_the_history() {
    let (cluster, url) = start(3, &Guest::on_two_conflicts("(loop $ever br $ever)").bytes());
    let edge = Edge::start(&cluster, "shop");
    cluster.ready();
    assert_eq!(fallbacks(&cluster), 0.0);
    concurrently(&url, &edge, "rope", &two_fields(""), ["x", "y"].map(two_fields));
    // Readers of conflicts and the audit call the resolver too.
    assert!(about(&url, "rope", "conflicts")["fallback"].is_string());
    for node in cluster.urls() {
        until("a failed call", || {
            (metric(&node, r#"skerry_plugin_calls_total{outcome="failed"}"#) > 0.0).then_some(())
        });
    }
    assert_eq!(fallbacks(&cluster), 1.0);

    cluster.cli(&["conflicts", "settle", "items", "rope"]).unwrap();
    let history = about(&url, "rope", "history");
    let marks = history["versions"].as_array().unwrap().iter().map(|version| version["fallback"].is_string());
    assert_eq!(marks.collect::<Vec<_>>(), [false, true, false, false]);
    let listed = cluster.cli(&["history", "items", "rope"]).unwrap();
    let marked: Vec<_> = listed.lines().filter(|line| line.contains("the plugin did not decide")).collect();
    assert!(matches!(marked[..], [line] if line.contains("ran out of fuel")), "{listed}");
    let console = page(&format!("{url}/console/page?page=document&collection=items&key=rope")).unwrap();
    assert_eq!(console.matches("the plugin did not decide").count(), 1, "{console}");
    assert_eq!((fallbacks(&cluster), total(&cluster, "skerry_plugin_divergence_total")), (1.0, 0.0));
}

#[test]
fn a_fallback_stays_open_until_a_person_or_a_working_resolver_decides() {
    let (cluster, url) = start(1, &Guest::on_two_conflicts("unreachable").bytes());
    let edge = Edge::start(&cluster, "shop");
    for key in ["rope", "tent"] {
        concurrently(&url, &edge, key, &two_fields(""), ["x", "y"].map(two_fields));
        assert_eq!(write(&url, "PATCH", "items", key, &two_fields("z")), 200);
        assert_eq!(read(&url, "items", key), Some(two_fields("z")));
        let open = about(&url, key, "conflicts");
        assert!(open["fallback"].is_string() && open["conflicts"] != json!([]), "{open}");
        assert!(cluster.cli(&["conflicts", "list"]).unwrap().contains(key));
    }
    assert_eq!(fallbacks(&cluster), 4.0);

    let mut settle =
        Process::start(BINARIES.skerry, &["conflicts", "settle", "items", "rope", "--url", &url].map(str::to_owned));
    assert!(settle.ended() && settle.said().contains("the plugin did not decide"), "{}", settle.said());
    let open = about(&url, "rope", "conflicts");
    assert_eq!((&open["fallback"], &open["conflicts"]), (&Value::Null, &json!([])));
    assert_eq!(read(&url, "items", "rope"), Some(two_fields("z")));

    deploy(&cluster, MULTI_VALUE.component, &[]).unwrap();
    until("a decision", || about(&url, "tent", "conflicts")["fallback"].is_null().then_some(()));
    assert_eq!(fallbacks(&cluster), 4.0);
}

#[test]
fn a_refusal_is_a_fallback_too() {
    let (cluster, url) = start(1, STOCK.component);
    let edge = Edge::start(&cluster, "shop");
    concurrently(
        &url,
        &edge,
        "rope",
        &json!({ "remaining": 3 }),
        ["few", "many"].map(|word| json!({ "remaining": word })),
    );
    assert_eq!(read(&url, "items", "rope"), Some(json!({ "remaining": "many" })));
    assert_eq!(fallbacks(&cluster), 1.0);

    // No field is in conflict here. The console must offer the shown document, which is none of the candidates.
    concurrently(
        &url,
        &edge,
        "tent",
        &json!({ "remaining": 3 }),
        [json!({ "remaining": 2 }), json!({ "oversold": "no" })],
    );
    assert_eq!(read(&url, "items", "tent"), Some(json!({ "remaining": 2, "oversold": "no" })));
    let console = page(&format!("{url}/console/page?page=document&collection=items&key=tent")).unwrap();
    assert!(console.contains("The whole document") && console.contains(r#"value="shown" checked"#), "{console}");
}

#[test]
fn the_last_merge_of_a_document_can_be_tried_again() {
    let (cluster, url) = start(1, STOCK.component);
    let edge = Edge::start(&cluster, "shop");
    concurrently(&url, &edge, "rope", &json!({ "remaining": 50 }), [49, 48].map(|left| json!({ "remaining": left })));
    let last = about(&url, "rope", "last-merge");
    assert_eq!((&last["document"]["key"], &last["document"]["base"]), (&json!("rope"), &json!({ "remaining": 50 })));
    let trial = |body: &Value| http(&format!("{url}/v1/plugins/shop/try"), "POST", Some(body)).unwrap();
    let (_, tried) = trial(&last);
    assert_eq!(tried["document"], json!({ "remaining": 47 }));
    assert!(tried["fuel"].as_u64().unwrap() > 0);
    assert_eq!(trial(&json!({})).0, 400);

    // The audit saves such files.
    let [input, component] = ["input.json", "stock.wasm"].map(|name| cluster.folder().join(name).display().to_string());
    std::fs::write(&input, last["document"].to_string()).unwrap();
    std::fs::write(&component, STOCK.component).unwrap();
    let tried = cluster.cli(&["plugin", "try", &input, "--plugin", &component]).unwrap();
    assert!(tried.replace(' ', "").contains(r#""remaining":47"#), "{tried}");

    deploy(&cluster, MULTI_VALUE.component, &[]).unwrap();
    assert_eq!(about(&url, "rope", "last-merge"), json!({ "document": null }));
    assert!(trial(&last).1["detail"].as_str().unwrap().contains("does not merge whole documents"));
}

#[test]
fn a_delete_against_an_edit_is_a_conflict_of_the_whole_document() {
    let (cluster, url) = start(1, STOCK.component);
    let (edge, sold) = (Edge::start(&cluster, "shop"), json!({ "remaining": 2 }));
    let check = |key: &str, options: &[&str], expected: Option<Value>| {
        concurrently(&url, &edge, key, &json!({ "remaining": 3 }), [Value::Null, sold.clone()]);
        let shown = cluster.cli(&["conflicts", "show", "items", key]).unwrap();
        assert!(shown.contains("\nthe whole document\n"), "{shown}");
        let deleted = shown.lines().find(|line| line.contains("(deleted)") && line.contains("by core")).expect(&shown);
        let number = deleted.split_whitespace().nth(1).filter(|_| options.ends_with(&["--candidate"]));
        let said = cluster.cli(&[&["conflicts", "settle", "items", key], options, number.as_slice()].concat());
        assert_eq!(said.unwrap(), "settled the whole document\n");
        assert_eq!(read(&url, "items", key), expected, "{key}");
        assert_eq!(cluster.cli(&["conflicts", "list"]).unwrap(), "");
    };
    check("kept", &[], Some(sold.clone()));
    check("replaced", &["--at", "", "--value", r#"{"price": 7}"#], Some(json!({ "price": 7 })));
    check("removed", &["--at", "", "--remove"], None);
    check("chosen", &["--at", "", "--candidate"], None);
}

#[test]
fn a_document_resolver_also_changes_views_without_listed_conflicts() {
    let (cluster, url) = start(1, MULTI_VALUE.component);
    let edge = Edge::start(&cluster, "shop");
    concurrently(
        &url,
        &edge,
        "rope",
        &json!({ "remaining": 0 }),
        [json!({ "remaining": 5 }), json!({ "oversold": 2 })],
    );
    assert_eq!(about(&url, "rope", "conflicts")["conflicts"], json!([]));
    let until_reads = |expected: Value| {
        for place in [&url, &edge.url()] {
            until(&expected, || read(place, "items", "rope").filter(|shown| *shown == expected));
        }
    };
    deploy(&cluster, STOCK.component, &[]).unwrap();
    until_reads(json!({ "remaining": 3 }));
    cluster.cli(&["plugin", "rollback", "shop"]).unwrap();
    until_reads(json!({ "remaining": 5, "oversold": 2 }));
}
