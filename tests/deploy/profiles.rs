//! A new plugin gets the newest runtime profile, and runs on hosts with little address space or without machine code.

use serde_json::{Value, json};
use skerry_edge::{Address, CoreTrust, EdgeOptions, PluginBackend, Write};
use skerry_runtime::standard::MAX_REGISTER;
use skerry_tests::processes::{Cluster, Process, free_port, http, until};

use super::guarded::BINARIES;

/// A core with a collection `scores`, whose merge policy is a plugin.
fn start() -> Cluster {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let file = cluster.folder().join("max.wasm");
    std::fs::write(&file, MAX_REGISTER.component).unwrap();
    let deployed = cluster.cli(&["plugin", "deploy", "max", file.to_str().unwrap(), "--json"]).unwrap();
    assert_eq!(deployed.parse::<Value>().unwrap()["laws"]["profile"], "2");
    cluster.cli(&["collection", "create", "scores", "--policy", "plugin:max"]).unwrap();
    cluster
}

#[cfg(target_os = "linux")]
#[test]
fn plugins_run_in_less_than_4_gib_of_address_space() {
    let cluster = start();
    let (address, data) = (format!("127.0.0.1:{}", free_port()), cluster.folder().join("till"));
    // Each thread takes address space too.
    let limited =
        r#"ulimit -v 4000000 && MALLOC_ARENA_MAX=2 TOKIO_WORKER_THREADS=2 RAYON_NUM_THREADS=2 exec "$0" "$@""#;
    let (core, data) = (cluster.url(0), data.to_str().unwrap());
    let arguments = [
        "-c",
        limited,
        BINARIES.edge,
        "serve",
        "--replica",
        "till",
        "--http",
        &address,
        "--core",
        &core,
        "--data",
        data,
    ];
    let _edge = Process::start("sh", &arguments.map(str::to_owned));
    let operations = format!("http://{address}/v1/collections/scores/documents/best/operations");
    until("a write", || http(&operations, "POST", Some(&json!({ "set": 5 }))).ok().filter(|(status, _)| *status < 300));
}

#[test]
fn an_embedded_edge_can_interpret_plugins() {
    let cluster = start();
    let options = EdgeOptions {
        replica: "phone".parse().unwrap(),
        cores: cluster.urls(),
        data: cluster.folder().join("phone"),
        subscription: None,
        trust: CoreTrust::default(),
    };
    let edge = skerry_edge::Edge::builder(options).plugin_backend(PluginBackend::Pulley).open_blocking().unwrap();
    edge.sync_now().unwrap();
    for score in [5, 3] {
        edge.write(Address::new("scores", "best").unwrap(), Write::Operation(json!({ "set": score }))).unwrap();
    }
    edge.sync_now().unwrap();
    let best = http(&format!("{}/v1/collections/scores/documents/best", cluster.url(0)), "GET", None).unwrap();
    assert_eq!(best, (200, json!({ "value": 5, "by": "phone" })));
}
