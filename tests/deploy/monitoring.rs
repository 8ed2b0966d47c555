//! Metrics, and the alert rules and the dashboard that use them.

use std::fs;

use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Process, free_port, http, until};

use super::certificates::Certificates;
use super::guarded::{BINARIES, Guarded, GuardedEdge};

const ALERTS: &str = include_str!("../../deploy/alerts.yml");
const DASHBOARD: &str = include_str!("../../deploy/dashboard.json");

/// A cluster and an edge with TLS. Some metrics exist only once they count something. So there are a conflict, a stranded
/// change, a resolver, a refused request and a linked cluster.
pub(super) fn in_use(certificates: &Certificates, nodes: usize) -> (Guarded, GuardedEdge, Cluster) {
    let core = Guarded::secured(certificates, nodes, 1);
    core.operator(&["collection", "create", "notes", "--policy", "json"]).unwrap();
    let stock = concat!(env!("CARGO_MANIFEST_DIR"), "/../plugins/prebuilt/stock.wasm");
    core.operator(&["plugin", "deploy", "stock", stock]).unwrap();
    core.operator(&["collection", "create", "stock", "--policy", "plugin:stock"]).unwrap();
    let [certificate, key] = ["node-3.pem", "node-3-key.pem"].map(|name| certificates.file(name));
    let edge = GuardedEdge::start(&core, &["--http-cert", &certificate, "--http-key", &key]);
    edge.operator(&["offline"]).unwrap();
    edge.operator(&["put", "notes", "a", "{\"n\": 1}"]).unwrap();
    core.operator(&["put", "notes", "a", "{\"n\": 2}"]).unwrap();
    edge.operator(&["put", "orders", "a", "{}"]).unwrap();
    let admin = core.token("me", "admin");
    assert!(core.ask("DELETE", "/v1/collections/orders", Some(&admin)).0 < 300);
    edge.operator(&["online"]).unwrap();
    edge.operator(&["sync"]).unwrap();
    assert_eq!(core.ask("POST", "/v1/sync", Some(&admin)).0, 400);
    let linked = Cluster::start(BINARIES, 1, 1);
    core.operator(&["replica", "link", &linked.url(0)]).unwrap();
    (core, edge, linked)
}

fn metric_names(text: &str) -> impl Iterator<Item = &str> {
    text.split(|char: char| !char.is_ascii_alphanumeric() && char != '_').filter(|name| name.starts_with("skerry_"))
}

/// Alert rules and panels are worthless if a metric has another name.
#[test]
fn alerts_and_dashboard_name_metrics_that_exist() {
    let certificates = Certificates::new();
    let (core, _edge, _linked) = in_use(&certificates, 1);
    let token = core.token("prometheus", "monitor");
    let shows = |line: &str| until(line, || Some(core.text("/metrics", &token)).filter(|page| page.contains(line)));
    shows("\nskerry_link_in_contact");
    let page = shows("skerry_conflicts_open{collection=\"notes\",policy=\"json\"} 1\n");
    assert!(metric_names(ALERTS).count() > 10 && metric_names(DASHBOARD).count() > 15);
    for name in metric_names(ALERTS).chain(metric_names(DASHBOARD)) {
        assert!(page.contains(&format!("\n{name}")), "{name}");
    }
    let size = page.lines().find_map(|line| line.strip_prefix("skerry_duplicate_detection_bytes ")).unwrap();
    assert!(size.parse::<u64>().unwrap() > 0);
    core.operator(&["delete", "notes", "a"]).unwrap();
    shows("skerry_conflicts_open{collection=\"notes\",policy=\"json\"} 0\n");
}

#[test]
fn strangers_are_counted_and_cannot_add_series() {
    let core = Guarded::start();
    let token = core.token("prometheus", "monitor");
    for (method, path, token, status) in [
        ("GET", "/v1/tokens", None, 401),
        ("GET", "/v1/tokens", Some("guessed"), 401),
        ("GET", "/v1/tokens", Some(&*token), 403),
        ("INVENTED", "/v1/enrol", None, 405),
    ] {
        assert_eq!(core.ask(method, path, token).0, status);
    }
    let page = core.text("/metrics", &token);
    assert!(!page.contains("INVENTED"), "{page}");
    assert!(page.contains("skerry_auth_refusals_total{reason=\"unauthenticated\"} 2\n"), "{page}");
    assert!(page.contains("skerry_auth_refusals_total{reason=\"not-allowed\"} 1\n"), "{page}");
}

#[test]
#[ignore = "needs Prometheus"]
fn panels_have_data_and_alerts_fire_with_prometheus() {
    let certificates = Certificates::for_days("3");
    let (mut core, edge, _linked) = in_use(&certificates, 3);
    let job = |name: &str, targets: Vec<String>, token: String| {
        json!({
            "job_name": name,
            "scheme": "https",
            "tls_config": { "ca_file": certificates.file("ca.pem") },
            "authorization": { "credentials": token },
            "static_configs": [{ "targets": targets }],
        })
    };
    let nodes = core.cluster.urls().iter().map(|url| url.replace("https://", "")).collect();
    let configuration = json!({
        "global": { "scrape_interval": "3s", "evaluation_interval": "1s" },
        "rule_files": ["alerts.yml"],
        "scrape_configs": [
            job("skerry", nodes, core.token("prometheus", "monitor")),
            job("skerry-edge", vec![edge.address.clone()], edge.token("prometheus", "monitor")),
        ],
    });
    let (folder, address) = (core.cluster.folder().to_owned(), format!("127.0.0.1:{}", free_port()));
    let at_once: Vec<_> = ALERTS.lines().filter(|line| !line.trim_start().starts_with("for:")).collect();
    fs::write(folder.join("alerts.yml"), at_once.join("\n")).unwrap();
    fs::write(folder.join("prometheus.yml"), configuration.to_string()).unwrap();
    let options = [
        format!("--config.file={}/prometheus.yml", folder.display()),
        format!("--storage.tsdb.path={}/series", folder.display()),
        format!("--web.listen-address={address}"),
    ];
    let _prometheus = Process::start("prometheus", &options);
    let finds = |query: &str| {
        let url =
            reqwest::Url::parse_with_params(&format!("http://{address}/api/v1/query"), [("query", query)]).unwrap();
        until(query, || http(url.as_str(), "GET", None).ok()?.1.pointer("/data/result/0").map(drop));
    };
    let fires = |alert: &str| finds(&format!("ALERTS{{alertname=\"{alert}\",alertstate=\"firing\"}}"));

    finds("sum(up) == 4");
    finds("skerry_edge_stranded == 1");
    metric_names(ALERTS).for_each(finds);
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    for panel in dashboard["panels"].as_array().unwrap() {
        finds(panel["targets"][0]["expr"].as_str().unwrap());
    }
    fires("SkerryChangesStranded");
    finds("count(ALERTS{alertname=\"SkerryCertificateExpires\"}) == 4");
    finds("count(count by (alertname) (ALERTS)) == 2");
    let status: Value = serde_json::from_str(&core.operator(&["cluster", "status", "--json"]).unwrap()).unwrap();
    let leader = usize::try_from(status["shards"][0]["leader"].as_u64().unwrap()).unwrap() - 1;
    core.cluster.kill((leader + 1) % 3);
    fires("SkerryNodeDown");
    core.cluster.kill((leader + 2) % 3);
    fires("SkerryShardWithoutLeader");
}
