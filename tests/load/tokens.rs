//! Measures what a token and TLS cost, beside an open node.

use std::process::Command;
use std::time::Duration;

use skerry_tests::processes::{Binaries, Cluster};

use super::clients::{Load, run_with};

const TOKEN_OPTIONS: [&str; 5] = ["token", "create", "load", "--may", "write:load"];
const TIME: Duration = Duration::from_secs(2);
/// How often each load runs. The nodes take turns, and the median counts.
const ROUNDS: usize = 9;

#[test]
#[ignore = "needs wrk and a release build: cargo xtask load tokens"]
fn measure_tokens() {
    let folder = tempfile::tempdir().unwrap();
    let mut create = Command::new(Binaries::release().skerry);
    assert!(
        create.args(["cluster", "cert", "1=127.0.0.1", "--out"]).arg(folder.path()).output().unwrap().status.success()
    );
    let [certificate, key] =
        ["node-1.pem", "node-1-key.pem"].map(|name| folder.path().join(name).display().to_string());
    let tls = ["--http-cert", &certificate, "--http-key", &key];
    let clusters = [
        Cluster::start(Binaries::release(), 1, 1),
        Cluster::start_with(Binaries::release(), 1, 1, &["--http-plain"]),
        Cluster::start_secured(Binaries::release(), 1, 1, &tls, &folder.path().join("ca.pem")),
    ];
    let headers = clusters.each_ref().map(|cluster| {
        let socket = format!("unix:{}", cluster.data(0).join("admin.sock").display());
        cluster.cli_through(&socket, &["collection", "create", "load", "--policy", "strict"]).unwrap();
        format!("Authorization: Bearer {}", cluster.cli_through(&socket, &TOKEN_OPTIONS).unwrap().trim_end())
    });
    let options: [&[&str]; 3] = [&[], &["-H", &headers[1]], &["-H", &headers[2]]];
    for operation in ["put", "get"] {
        let mut rates = [const { Vec::new() }; 3];
        for turn in (0..ROUNDS).flat_map(|_| 0..clusters.len()) {
            let url = &clusters[turn].url(0);
            let load = Load { system: "skerry", url, operation, keys: 1_000, connections: 64, time: TIME };
            rates[turn].push(run_with(load, options[turn]).per_second());
        }
        rates.iter_mut().for_each(|rates| rates.sort_by(f64::total_cmp));
        for (name, own) in ["open", "token", "token and TLS"].into_iter().zip(&rates) {
            let (least, median, most) = (own[0], own[ROUNDS / 2], own[ROUNDS - 1]);
            println!(
                "{operation}, {name}: {median:.0}/s ({:.2}), from {least:.0} to {most:.0}",
                median / rates[0][ROUNDS / 2]
            );
        }
    }
}
