//! A merge policy and a resolver of each release, as its SDK built them, can be deployed and give their results.

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, http};

use crate::folders::unpacked;
use crate::guarded::BINARIES;

#[test]
fn released_components_pass_the_law_check_and_merge() {
    for release in unpacked(&["components-"]) {
        let cluster = Cluster::start(BINARIES, 1, 1);
        let deploy = |name: &str| {
            let component = release.path().join(format!("{name}.wasm"));
            cluster.cli(&["plugin", "deploy", name, component.to_str().unwrap()]).unwrap();
            cluster.cli(&["collection", "create", name, "--policy", &format!("plugin:{name}")]).unwrap();
            format!("{}/v1/collections/{name}/documents/a", cluster.url(0))
        };
        let send = |method, url: &str, body: Option<Value>| {
            let (status, answer) = http(url, method, body.as_ref()).unwrap();
            assert!(status < 300, "{url}: {answer}");
            answer
        };
        let counter = deploy("bounded-counter");
        for operation in [json!({ "add": 10 }), json!({ "take": 3 })] {
            send("POST", &format!("{counter}/operations"), Some(operation));
        }
        assert_eq!(send("GET", &counter, None)["value"], 7);

        let stock = deploy("stock");
        let base = send("PUT", &stock, Some(json!({ "remaining": 10 })))["etag"].as_str().unwrap().to_owned();
        for remaining in [7, 9] {
            send("PUT", &format!("{stock}?base={base}"), Some(json!({ "remaining": remaining })));
        }
        assert_eq!(send("GET", &stock, None)["remaining"], 6);
    }
}
