//! Import and export at the core, at an edge, and at servers that need single writes.

use std::collections::BTreeMap;
use std::process::Command;
use std::sync::Arc;

use axum::Router;
use axum::extract::Path;
use axum::response::{IntoResponse, Response};
use axum::routing::{post, put};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skerry_api::problem::ProblemResponse;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_tests::processes::{Cluster, Edge, http, metrics, run};

use super::writing::BINARIES;

type Documents = BTreeMap<String, Value>;

/// Imports 400 lines. Keys repeat, and lines 7 and 250 are invalid. Returns the last document for each key.
fn import(url: &str, collection: &str) -> Documents {
    let (mut lines, mut expected) = (String::new(), Documents::new());
    for line in 1..=400 {
        let key = format!("k/{}", if line % 100 < 2 { 0 } else { line % 150 });
        let document = json!({ "id": key, "line": line });
        if [7, 250].contains(&line) {
            lines += "{}\n";
        } else {
            lines += &format!("{document}\n");
            expected.insert(key, document);
        }
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, lines).unwrap();
    let said = run(BINARIES.skerry, url, &["import", collection, file.path().to_str().unwrap(), "--key-field", "id"]);
    let said = said.unwrap_err();
    for part in ["line 7: the document has no field", "line 250: ", "2 of 400 lines were not imported"] {
        assert!(said.contains(part), "{said}");
    }
    assert!(said.contains("line 100: repeats the key \"k/0\" of line 1,"), "{said}");
    assert!(said.contains(&format!("; {} documents were imported", expected.len())), "{said}");
    expected
}

fn listed(url: &str, collection: &str) -> Documents {
    let (_, page) = http(&format!("{url}/v1/collections/{collection}/documents?limit=1000"), "GET", None).unwrap();
    let documents = page["documents"].as_array().unwrap().iter();
    documents.map(|listed| (listed["key"].as_str().unwrap().to_owned(), listed["value"].clone())).collect()
}

#[test]
fn the_last_line_of_a_key_wins_at_core_and_edge() {
    let cluster = Cluster::start(BINARIES, 1, 2);
    let core = cluster.url(0);
    for (name, policy) in [("items", "strict"), ("notes", "lww"), ("counts", "counter")] {
        cluster.cli(&["collection", "create", name, "--policy", policy]).unwrap();
    }
    assert_eq!(import(&core, "items"), listed(&core, "items"));
    assert!(metrics(&core, "skerry_http_requests_total{method=\"PUT\"") < 40.0, "most lines go in batches");

    let mut edge = Edge::start(&cluster, "shop");
    edge.synced();
    edge.restart_offline();
    let expected = import(&edge.url(), "notes");
    edge.process().kill();
    edge.restart();
    edge.synced();
    assert_eq!(listed(&core, "notes"), expected);

    // A counter refuses every put.
    let file = cluster.folder().join("counts");
    std::fs::write(&file, (0..100).map(|id| format!("\n{{\"id\":{id}}}\n")).collect::<String>()).unwrap();
    let said = cluster.cli(&["import", "counts", file.to_str().unwrap(), "--key-field", "id"]).unwrap_err();
    assert!(said.contains("stopped at line 40 after 20 invalid lines; 0 documents"), "{said}");
}

#[test]
fn a_table_goes_through_an_offline_edge_and_back() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    for name in ["sales", "copy"] {
        cluster.cli(&["collection", "create", name, "--policy", "lww"]).unwrap();
    }
    let mut edge = Edge::start(&cluster, "shop");
    edge.synced();
    edge.restart_offline();
    let at_edge = |arguments: &[&str]| run(BINARIES.edge, &edge.url(), arguments).unwrap();
    let [sheet, export] = ["sheet.csv", "export.csv"].map(|name| cluster.folder().join(name).display().to_string());
    std::fs::write(&sheet, "Sales;\r\n;\r\nitem;price\r\n=tea;2,50\r\n=tea;2,50\r\n007;10\r\nTotal;15\r\n").unwrap();

    assert!(at_edge(&["import", "sales", &sheet, "--generate-keys", "--dry-run"]).contains("would import 3 documents"));
    assert!(listed(&edge.url(), "sales").is_empty());
    for _ in 0..2 {
        assert!(at_edge(&["import", "sales", &sheet, "--generate-keys"]).contains("imported 3 documents"));
    }
    let (sales, tea) = (listed(&edge.url(), "sales"), json!({"item": "=tea", "price": 2.5}));
    assert_eq!(sales.values().collect::<Vec<_>>(), [&tea, &tea, &json!({"item": "007", "price": 10})]);

    at_edge(&["export", "sales", &export]);
    assert!(std::fs::read_to_string(&export).unwrap().contains(",'=tea,2.5\r\n"));
    cluster.cli(&["import", "copy", &export]).unwrap();
    assert_eq!(listed(&cluster.url(0), "copy"), sales);

    let schema = json!({"properties": {"price": {"maximum": 5}}});
    http(&format!("{}/v1/collections/copy/schema", cluster.url(0)), "PUT", Some(&schema)).unwrap();
    let said = cluster.cli(&["import", "copy", &export, "--dry-run"]).unwrap_err();
    assert!(said.contains("line 4: ") && said.contains("2 documents would be imported"), "{said}");
}

#[test]
fn an_import_follows_the_schema_and_the_policy() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    for (name, policy) in [("beers", "strict"), ("counts", "counter"), ("tags", "set")] {
        cluster.cli(&["collection", "create", name, "--policy", policy]).unwrap();
    }
    let schema = json!({"requried": ["name"], "x-owner": "Ann", "$defs": {"text": {"type": ["string", "null"]}},
        "allOf": [{"properties": {"size": {"enum": ["33", "50"]}}}],
        "properties": {"name": {"$ref": "#/$defs/text"}, "tags": {"type": "array", "maxitems": 3},
            "sku": {"anyOf": [{"type": "integer"}, {"type": "null"}]}, "price": {"type": ["string", "number"]}}});
    let set = ["schema", "set", "beers", &schema.to_string(), "--url", &cluster.url(0)];
    let said = String::from_utf8(Command::new(BINARIES.skerry).args(set).output().unwrap().stderr).unwrap();
    let unknown: Vec<_> = said.lines().filter_map(|line| line.split('"').nth(1)).collect();
    assert_eq!(unknown, ["#/requried", "#/properties/tags/maxitems"], "{said}");

    let file = cluster.folder().join("beers.csv").display().to_string();
    std::fs::write(&file, "sku,name,size,tags,price\n7,1664,33,[1],2\n").unwrap();
    let said = cluster.cli(&["import", "beers", &file, "--key-field", "sku", "--type", "name=number"]).unwrap_err();
    assert!(said.contains("/name"), "{said}");
    cluster.cli(&["import", "beers", &file, "--key-field", "sku"]).unwrap();
    let beer = json!({"sku": 7, "name": "1664", "size": "33", "tags": [1], "price": 2});
    assert_eq!(listed(&cluster.url(0), "beers")["7"], beer);

    let edge = Edge::start(&cluster, "shop");
    edge.synced();
    let dry_run =
        |url: &str, name: &str| run(BINARIES.skerry, url, &["import", name, &file, "--generate-keys", "--dry-run"]);
    assert!(dry_run(&cluster.url(0), "beers").unwrap().contains("would import 1 document"));
    for (url, name) in [(edge.url(), "beers"), (edge.url(), "tags"), (cluster.url(0), "counts")] {
        let said = dry_run(&url, name).unwrap_err();
        assert!(said.contains("takes no import"), "{said}");
    }
}

#[test]
fn a_misleading_file_name_gets_a_hint() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "sales"]).unwrap();
    for (name, is_misleading) in [("sales.XLSX", true), ("sales.csv.gz", true), ("sales.csv", false)] {
        let file = cluster.folder().join(name).display().to_string();
        let ran =
            Command::new(BINARIES.skerry).args(["export", "sales", &file, "--url", &cluster.url(0)]).output().unwrap();
        let said = String::from_utf8(ran.stderr).unwrap();
        assert_eq!((ran.status.success(), said.contains("plain JSON lines")), (true, is_misleading), "{said}");

        let said = cluster.cli(&["schema", "set", "sales", &file]).unwrap_err();
        assert!(said.contains(&format!("write @{file}")), "{said}");
    }
}

#[test]
fn single_writes_take_over_at_an_older_or_a_busy_server() {
    let responses: [fn(String) -> Response; 3] = [
        |_| ProblemResponse(Problem::new(ProblemKind::MethodNotAllowed, "no POST")).into_response(),
        |_| ProblemResponse(Problem::new(ProblemKind::NotAllowed, "this needs the right admin")).into_response(),
        |body| {
            let busy = json!({ "problem": { "type": "urn:skerry:problem:overloaded" } });
            json!({ "results": vec![busy; body.matches("\"put\"").count()] }).to_string().into_response()
        },
    ];
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for respond in responses {
        let stored = Arc::<Mutex<Documents>>::default();
        let documents = Arc::clone(&stored);
        let store = move |Path(key): Path<String>, body: String| {
            documents.lock().insert(key, serde_json::from_str(&body).unwrap());
            async { r#"{"change": "updated"}"# }
        };
        let router = Router::new()
            .route("/v1/collections/items/documents", post(move |body: String| async move { respond(body) }))
            .route("/v1/collections/items/documents/{key}", put(store));
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        runtime.spawn(async { axum::serve(listener, router).await.unwrap() });
        let expected = import(&url, "items");
        assert_eq!(*stored.lock(), expected);
    }
}
