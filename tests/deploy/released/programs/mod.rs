//! The example programs of the edge library, as they were released. They take their arguments as a parameter, and those
//! of 0.1.0 have the upgrade step of the manual. Never adapt them to a change of the library.

#![expect(deprecated, reason = "old programs use old names")]

mod blocking_0_1;
mod blocking_0_2;
mod embedded_0_1;
mod embedded_0_3;

use std::process::ExitCode;

use clap::Parser as _;
use serde_json::json;
use skerry_edge::cli::{Cli, run};
use skerry_tests::processes::{Cluster, http, until};

use crate::guarded::BINARIES;

/// Runs a program beside a writer, and checks that the core gets the field that the program writes.
fn check(program: fn(std::array::IntoIter<String, 2>), field: &str, value: &str) {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "items", "--policy", "lww"]).unwrap();
    let item = |key: &str| format!("{}/v1/collections/items/documents/{key}", cluster.url(0));
    let arguments = [cluster.url(0), cluster.folder().join("program").display().to_string()];
    let (running, mut count) = (std::thread::spawn(move || program(arguments.into_iter())), 0);
    until("the end of the program", || {
        count += 1;
        http(&item("rope"), "PUT", Some(&json!({ "count": count }))).unwrap();
        running.is_finished().then_some(())
    });
    running.join().unwrap();
    assert_eq!(http(&item("lantern"), "GET", None).unwrap().1, json!({ field: value }));
}

#[test]
fn released_examples_write_to_the_core() {
    check(|arguments| blocking_0_1::run(arguments).unwrap(), "loaded_by", "vehicle-1");
    check(|arguments| embedded_0_1::run(arguments).unwrap(), "sold_at", "till-1");
    check(|arguments| blocking_0_2::run(arguments).unwrap(), "loaded_by", "vehicle-1");
}

#[test]
fn the_released_till_sells_offline_and_sees_its_live_query() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    cluster.cli(&["collection", "create", "goods", "--policy", "lww"]).unwrap();
    cluster.cli(&["put", "goods", "lantern", r#"{"remaining": 5}"#]).unwrap();
    embedded_0_3::run([cluster.url(0), cluster.folder().join("till").display().to_string()].into_iter()).unwrap();
    let lantern = http(&format!("{}/v1/collections/goods/documents/lantern", cluster.url(0)), "GET", None).unwrap();
    assert_eq!(lantern.1, json!({ "remaining": 2 }));
}

#[test]
fn the_command_line_runs_through_its_earlier_names() {
    let put = |mut arguments: std::array::IntoIter<String, 2>| {
        let words = ["skerry-edge", "--url", &arguments.next().unwrap(), "put", "items", "lantern", r#"{"by": "cli"}"#];
        assert_eq!(run(&Cli::try_parse_from(words).unwrap()), ExitCode::SUCCESS);
    };
    check(put, "by", "cli");
    assert!(Cli::try_parse_from(["skerry-edge", "serve", "--data", "shop"]).is_ok());
    assert!(Cli::try_parse_from(["skerry-edge", "serve", "--data", "shop", "--check"]).is_err());
}

#[tokio::test]
async fn other_earlier_names_exist() {
    use skerry_edge::http::{Error, bind};

    let _: skerry_edge::RunsOn = skerry_edge::Runs::InThread;
    let _: skerry_edge::replica::PushOutcome = skerry_edge::replica::Settled::Nothing;
    let _: skerry_edge::VersionState = skerry_api::documents::State::Committed;
    let _: skerry_edge::ProblemKind = skerry_api::problem::Kind::Malformed;
    let listener = bind(([127, 0, 0, 1], 0).into()).await.unwrap();
    assert!(matches!(bind(listener.local_addr().unwrap()).await, Err(Error::Bind { .. })));
}
