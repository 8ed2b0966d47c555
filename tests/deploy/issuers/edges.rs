//! The edges of users.

use serde_json::json;
use skerry_channel::frame;
use skerry_channel::message::{Push, Request};
use skerry_edge::{Action, Address, CoreTrust, EdgeOptions, Transaction, Write, blocking};
use skerry_model::{ShardId, Timeline};
use skerry_tests::processes::{Edge, run, until};

use super::provider::in_seconds;
use super::{BINARIES, Guarded, contains, start, users};

fn open(core: &Guarded, folder: &str, token: &str) -> Result<blocking::Edge, blocking::Error> {
    blocking::Edge::open(options(core, ("laptop", folder), token))
}

pub(super) fn options(core: &Guarded, (replica, folder): (&str, &str), token: &str) -> EdgeOptions {
    EdgeOptions {
        replica: replica.parse().unwrap(),
        cores: core.cluster.urls(),
        data: core.cluster.folder().join(folder),
        subscription: None,
        trust: CoreTrust { token: Some(token.to_owned()), authority: None },
    }
}

fn item(key: &str) -> Address {
    Address::new("items", key).unwrap()
}

fn write() -> Write {
    Write::Patch(json!({ "n": 1 }))
}

fn await_sync(edge: &blocking::Edge) {
    let status = until("the sync", || Some(edge.inner().status()).filter(|status| status.copied && status.unsent == 0));
    assert_eq!(status.stranded, 0);
}

pub(super) fn await_error(edge: &blocking::Edge, cause: &str) {
    until(cause, || edge.inner().status().error.filter(|error| error.contains(cause)));
}

#[test]
fn an_expired_token_pauses_the_sync_until_its_file_has_a_new_one() {
    let (core, provider) = start(1, &[]);
    let file = core.cluster.folder().join("token");
    let renew = |claims| std::fs::write(&file, provider.token(claims) + "\n").unwrap();
    renew(json!({ "exp": in_seconds(10) }));
    let mut edge = Edge::start_with(&core.cluster, "laptop", &["--token", &format!("@{}", file.display())]);
    edge.synced();
    let shows =
        |cause: &str| until(cause, || edge.status().filter(|status| status["error"].to_string().contains(cause)));
    shows("expired");
    run(BINARIES.edge, &edge.url(), &["put", "items", "ann/1", "{}"]).unwrap();
    renew(json!({ "sub": "bob" }));
    assert_eq!(shows("one folder for each user")["unsent"], 1);
    renew(json!({}));
    edge.synced();
    assert_eq!(edge.status().unwrap()["stranded"], 0);
    contains(core.operator(&["history", "items", "ann/1"]).unwrap(), "app:ann at laptop");

    assert!(edge.process().stop());
    let bob = provider.token(json!({ "sub": "bob" }));
    contains(open(&core, edge.data().to_str().unwrap(), &bob).err().unwrap(), "one folder for each user");
    // The core does not rely on the edge's check.
    std::fs::remove_file(edge.data().join("user.json")).unwrap();
    await_error(&open(&core, edge.data().to_str().unwrap(), &bob).unwrap(), "belongs to somebody else");
}

#[test]
fn a_program_renews_its_token_and_keeps_its_replica() {
    let (core, provider) = start(3, &["--may", "write:items/team-{teams}/"]);
    let bob = provider.token(json!({ "sub": "bob" }));
    let edge = open(&core, "ann", &provider.token(json!({}))).unwrap();
    await_sync(&edge);
    edge.set_token(&provider.token(json!({ "exp": 1 }))).unwrap();
    await_error(&edge, "expired");
    let keys = ["ann/0", "ann/1", "ann/2", "ann/3", "ann/4", "ann/5"];
    edge.write(item(keys[0]), write()).unwrap();
    let actions = keys[1..].iter().map(|key| (item(key), Action::Write(write().into())));
    edge.transact(Transaction::new(actions.collect::<Vec<_>>()).unwrap(), None).unwrap();
    contains(edge.set_token(&bob).unwrap_err(), "one folder for each user");
    edge.set_token(&provider.token(json!({}))).unwrap();
    await_sync(&edge);
    for key in keys {
        assert_eq!(users(&core, "items", key), json!(["app:ann"]), "{key}");
    }

    core.operator(&["put", "items", "team-red/1", "{}"]).unwrap();
    edge.set_token(&provider.token(json!({ "teams": ["red"] }))).unwrap();
    until("the team's document", || edge.get(item("team-red/1")).ok());

    let push = Push::probe("laptop".parse().unwrap(), Timeline::from_bytes([0; 16]), ShardId::new(0));
    let request = core.request("POST", "/v1/sync", Some(&bob)).header("content-type", frame::MEDIA_TYPE);
    contains(core.send(request.body(frame::encode(&Request::Push(push)).unwrap())), "wrong-replica");
    let namesake = open(&core, "bob", &bob).unwrap();
    await_sync(&namesake);
    namesake.write(item("bob/1"), write()).unwrap();
    contains(until("the push", || core.operator(&["history", "items", "bob/1"]).ok()), "app:bob at laptop.");
}
