//! `If-Match` and `If-None-Match` on other things than documents.

use futures::future::join_all;
use serde_json::json;
use skerry_tests::processes::{Cluster, Edge, http};
use skerry_tls::Trust;

use super::guarded::{BINARIES, Guarded};

const ABSENT: (&str, &str) = ("if-none-match", "*");

/// Sends the settings of a collection under a condition. Returns the status and the ETag.
async fn ask(core: &Guarded, method: &str, url: &str, condition: (&str, &str), policy: &str) -> (u16, String) {
    let request = core.request(method, url, None).header(condition.0, condition.1);
    let answer = request.json(&json!({ "policy": policy })).send().await.unwrap();
    let etag = answer.headers().get("etag").map_or("", |etag| etag.to_str().unwrap());
    (answer.status().as_u16(), etag.to_owned())
}

#[test]
fn a_collection_changes_only_if_the_condition_holds() {
    let core = Guarded::of(Cluster::start(BINARIES, 1, 1), Trust::Nobody);
    let ask = |method: &str, condition: (&str, &str), policy: &str| {
        core.runtime.block_on(ask(&core, method, "/v1/collections/notes", condition, policy))
    };
    assert_eq!(ask("PUT", ("if-match", "*"), "json").0, 412);
    let (status, first) = ask("PUT", ABSENT, "json");
    assert_eq!(status, 201);
    assert_eq!(ask("PUT", ABSENT, "lww").0, 412);
    assert_eq!(ask("DELETE", ABSENT, "").0, 412);
    // Neither documents nor other collections change the tag.
    core.operator(&["put", "notes", "one", "{}"]).unwrap();
    core.operator(&["collection", "create", "other", "--policy", "lww"]).unwrap();
    assert_eq!(ask("GET", ("if-none-match", &first), ""), (304, first.clone()));
    let (status, second) = ask("PUT", ("if-match", &first), "lww");
    assert_eq!(status, 200);
    for method in ["GET", "PUT", "DELETE"] {
        assert_eq!(ask(method, ("if-match", &first), "json").0, 412, "{method}");
    }
    assert_eq!(ask("DELETE", ("if-match", &second), "").0, 204);
    // A new collection with the same name and settings has another tag.
    assert_eq!(ask("PUT", ABSENT, "lww").0, 201);
    assert_eq!(ask("DELETE", ("if-match", &second), "").0, 412);
}

#[test]
fn a_schema_changes_only_if_the_condition_on_its_collection_holds() {
    let core = Guarded::of(Cluster::start(BINARIES, 1, 1), Trust::Nobody);
    let (_, etag) = core.runtime.block_on(ask(&core, "PUT", "/v1/collections/notes", ABSENT, "json"));
    let change = |method| ask(&core, method, "/v1/collections/notes/schema", ("if-match", &etag), "json");
    assert_eq!(["PUT", "PUT", "DELETE"].map(|method| core.runtime.block_on(change(method)).0), [204, 412, 412]);
}

/// The requests go to the leader and to both followers.
#[test]
fn one_of_many_concurrent_changes_of_a_collection_meets_its_condition() {
    let core = Guarded::of(Cluster::start(BINARIES, 3, 2), Trust::Nobody);
    for round in 0..3 {
        let urls: Vec<_> = (0..9).map(|at| format!("{}/v1/collections/c{round}", core.cluster.url(at % 3))).collect();
        let race = |method: &str, condition: (&str, &str), policy: &str, success: u16| {
            let requests = urls.iter().map(|url| ask(&core, method, url, condition, policy));
            let mut answers = core.runtime.block_on(join_all(requests));
            answers.retain(|(status, _)| *status != 412);
            assert_eq!(answers.iter().map(|(status, _)| *status).collect::<Vec<_>>(), [success]);
            answers.remove(0).1
        };
        let created = race("PUT", ABSENT, "json", 201);
        let changed = race("PUT", ("if-match", &created), "lww", 200);
        race("DELETE", ("if-match", &changed), "", 204);
    }
}

/// Takes the routes from the OpenAPI documents of a node and an edge.
#[test]
fn every_change_checks_its_condition_or_refuses_it() {
    let core = Guarded::of(Cluster::start(BINARIES, 1, 1), Trust::Nobody);
    let edge = Edge::start(&core.cluster, "shop");
    edge.synced();
    for server in [core.cluster.url(0), edge.url()] {
        let (_, api) = http(&format!("{server}/openapi.json"), "GET", None).unwrap();
        for (path, operations) in api["paths"].as_object().unwrap() {
            let url = format!("{server}{}", path.replace(['{', '}'], ""));
            for (method, operation) in operations.as_object().unwrap().iter().filter(|(method, _)| *method != "get") {
                let is_checked = operation["parameters"].to_string().contains("If-Match");
                for name in ["if-match", "if-none-match"] {
                    let request = core.request(&method.to_uppercase(), &url, None).header(name, "\"other\"");
                    let answer = core.send(request).to_string();
                    let is_refused = answer.contains(&format!("cannot check the header {name}"));
                    assert_ne!(is_checked, is_refused, "{method} {url}: {answer}");
                }
            }
        }
    }
}
