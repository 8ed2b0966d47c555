//! The commands, flags, routes and metrics of each release still exist. A line of a list in `interfaces` names one of
//! them, and after a colon its flags, parameters or labels. Additions do not fail the test.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use regex::Regex;
use serde_json::{Value, json};
use skerry_tests::processes::{Cluster, Edge, Process, free_port, http, metric, page, until};

use crate::certificates::Certificates;
use crate::guarded::BINARIES;
use crate::monitoring::in_use;

#[derive(Default)]
struct Interface(BTreeMap<String, BTreeSet<String>>);

impl Interface {
    fn add<'a>(&mut self, name: String, parts: impl IntoIterator<Item = &'a str>) {
        self.0.entry(name).or_default().extend(parts.into_iter().map(str::to_owned));
    }

    /// Adds a command and all below it. `words` begin with the name of the program.
    fn add_command(&mut self, program: &str, words: &[&str]) {
        let help = Command::new(program).args(&words[1..]).arg("--help").output().unwrap();
        let help = String::from_utf8(help.stdout).unwrap();
        let options = help.lines().filter(|line| line.starts_with("  -") || line.starts_with("      --"));
        let flags = options.flat_map(|line| line.split_whitespace().take_while(|word| word.starts_with('-')));
        self.add(words.join(" "), flags.map(|flag| flag.trim_end_matches([',', '.'])));
        let listed = help.split("\n\n").filter(|section| section.starts_with("Commands")).flat_map(str::lines);
        let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
        for name in names.filter(|name| !["", "help"].contains(name)) {
            self.add_command(program, &[words, &[name]].concat());
        }
    }

    fn add_routes(&mut self, server: &str, url: &str) {
        let (_, described) = http(&format!("{url}/openapi.json"), "GET", None).unwrap();
        for (path, methods) in described["paths"].as_object().unwrap() {
            for (method, operation) in methods.as_object().unwrap() {
                let parameters = operation["parameters"].as_array().into_iter().flatten();
                let names = parameters.filter(|it| it["in"] != "path").map(|it: &Value| it["name"].as_str().unwrap());
                self.add(format!("{server} {} {path}", method.to_uppercase()), names);
            }
        }
    }

    fn add_metrics(&mut self, server: &str, page: &str) {
        let label = Regex::new(r#"[{,](\w+)=""#).unwrap();
        for family in page.split("# TYPE ").skip(1) {
            let (name, kind) = family.lines().next().unwrap().split_once(' ').unwrap();
            let labels = label.captures_iter(family).map(|found| found.get(1).unwrap().as_str());
            self.add(format!("{server} {kind} {name}"), labels);
        }
    }

    fn has(&self, line: &str) -> bool {
        let (name, parts) = line.split_once(':').unwrap();
        self.0.get(name).is_some_and(|known| {
            parts.split_whitespace().all(|part| known.contains(part) || is_hidden_flag(name, part))
        })
    }

    fn text(&self) -> String {
        let line = |(name, parts): (&String, &BTreeSet<String>)| {
            parts.iter().fold(format!("{name}:"), |line, part| line + " " + part) + "\n"
        };
        self.0.iter().map(line).collect()
    }
}

/// Whether a command takes a flag that its help does not show.
fn is_hidden_flag(command: &str, flag: &str) -> bool {
    let mut words = command.split(' ');
    let program = match words.next() {
        Some("skerry") => BINARIES.skerry,
        Some("skerry-edge") => BINARIES.edge,
        _ => return false,
    };
    let ran = Command::new(program).args(words).args([flag, "--help"]).output().unwrap();
    ran.status.success() || String::from_utf8_lossy(&ran.stderr).contains("a value is required")
}

fn present() -> Interface {
    let mut interface = Interface::default();
    interface.add_command(BINARIES.skerry, &["skerry"]);
    interface.add_command(BINARIES.edge, &["skerry-edge"]);

    // A metric with labels appears only once it has counted something.
    let certificates = Certificates::new();
    let (guarded, _edge, core) = in_use(&certificates, 1);
    assert_eq!(guarded.ask("GET", "/v1/tokens", None).0, 401);
    let token = guarded.token("prometheus", "monitor");
    guarded.operator(&["index", "create", "notes", "by-n", "--fields", "n"]).unwrap();
    for line in [
        "\nskerry_link_clock_ahead_millis",
        "\nskerry_conflicts_open",
        "\nskerry_collection_bytes",
        "\nskerry_index_bytes",
    ] {
        let page = until(line, || Some(guarded.text("/metrics", &token)).filter(|page| page.contains(line)));
        interface.add_metrics("core", &page);
    }
    http(&format!("{}/v1/transactions", core.url(0)), "POST", Some(&json!({ "read": ["notes/a"] }))).unwrap();
    let edge = Edge::start(&core, "shop");
    edge.synced();
    let address = format!("127.0.0.1:{}", free_port());
    let member = format!("1={},{}", core.url(0).replace("http://", ""), core.node_port(0));
    let cache = ["serve", "--cache", "--http", &address, "--member", &member].map(str::to_owned);
    let _cache = Process::start(BINARIES.skerry, &cache);
    for (server, url) in [("core", core.url(0)), ("edge", edge.url()), ("cache", format!("http://{address}"))] {
        let shown = until(server, || page(&format!("{url}/metrics")).ok().filter(|page| page.contains("# TYPE")));
        interface.add_metrics(server, &shown);
    }
    interface.add_routes("core", &core.url(0));
    interface.add_routes("edge", &edge.url());
    interface
}

#[test]
fn released_commands_routes_and_metrics_exist() {
    let present = present();
    // The list for the next release.
    fs::write(Path::new(env!("CARGO_TARGET_TMPDIR")).join("interface.txt"), present.text()).unwrap();
    let lists = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/released/interfaces").read_dir().unwrap();
    let released: String = lists.map(|list| fs::read_to_string(list.unwrap().path()).unwrap()).collect();
    let broken: Vec<_> = released.lines().filter(|line| !present.has(line)).collect();
    assert!(!released.is_empty() && broken.is_empty(), "missing, or lacking a part: {broken:#?}");

    // Prometheus's names ask for seconds. Only a released name has another unit, and it has a successor.
    for name in present.0.keys() {
        let Some(stem) = name.strip_suffix("_micros").or_else(|| name.strip_suffix("_millis")) else { continue };
        let successor = format!(" {}_seconds", stem.rsplit(' ').next().unwrap());
        assert!(released.contains(name) && present.0.keys().any(|name| name.ends_with(&successor)), "{name}");
    }
}

#[test]
fn deprecated_metrics_count_the_syncs_of_the_log() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let read = |name: &str| metric(&cluster.url(0), &format!("skerry_log_{name}"));
    until("equal counts", || (read("syncs") == read("sync_seconds_count")).then_some(()));
    until("equal times", || ((read("sync_micros") - read("sync_seconds_sum") * 1e6).abs() < 2.0).then_some(()));
}
