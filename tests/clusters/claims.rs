//! A search for names and numbers that do harm if a stranger claims them. Each case sends correct messages in which some
//! numbers are replaced with extreme ones. Afterwards the node must work, and an honest edge must lose nothing.

use std::cell::Cell;

use ciborium::Value;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::json;
use skerry_channel::change::{ChainMark, Change, Original};
use skerry_channel::frame;
use skerry_channel::message::{Answer, Hello, OLDEST_PROTOCOL, Pull, Push, Report, Request};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_model::engine::Write;
use skerry_model::{CatalogVersion, Origin};
use skerry_tests::liar::{Draft, Liar, post};
use skerry_tests::processes::{Cluster, Edge, http, metrics};

use super::requests::{BINARIES, create, read, sync_status, write};

/// Which number of a message is replaced, and with what.
type Lie = (Index, i128);

fn lies() -> impl Strategy<Value = Vec<Lie>> {
    let powers = select(&[0, 16, 31, 32, 48, 53, 63, 64]);
    let extreme = (powers, -2i128..=1, select(&[1, 1, 1, -1])).prop_map(|(power, off, sign)| sign * (1 << power) + off);
    vec((any::<Index>(), extreme), 0..6)
}

fn numbers(value: &mut Value) -> Vec<&mut Value> {
    match value {
        Value::Integer(_) => vec![value],
        Value::Array(items) => items.iter_mut().flat_map(numbers).collect(),
        Value::Map(entries) => entries.iter_mut().flat_map(|(_, value)| numbers(value)).collect(),
        _ => Vec::new(),
    }
}

/// The message with the lies in it. A number that does not fit the type of its field is left out.
fn falsified<T: Serialize + DeserializeOwned>(message: T, lies: &[Lie]) -> T {
    lies.iter().fold(message, |message, (place, number)| {
        let mut value = Value::serialized(&message).unwrap();
        **place.get_mut(&mut numbers(&mut value)) = Value::from(*number);
        value.deserialized().unwrap_or(message)
    })
}

/// `None` if the core refuses the request. It must not fail itself. It answers 503 to a change that names a collection
/// of the future, because its catalog may be behind.
fn ask(core: &str, request: &Request) -> Option<Answer> {
    let answer = post(core, frame::encode(request).unwrap());
    answer.inspect_err(|status| assert!(*status < 500 || *status == 503, "{status} for {request:?}")).ok()
}

/// Pulls from the start, and then with a falsified copy of the cursor that the core has returned.
fn pull(core: &str, like: &Push, lies: &[Lie]) {
    let subscription = Subscription::All.digest();
    let mut pull = Pull {
        replica: like.replica.clone(),
        subscription: Subscription::All,
        catalog: CatalogVersion::new(0),
        cursors: vec![Cursor { timeline: like.timeline, shard: like.shard, subscription, position: Position::Start }],
        manifests: Vec::new(),
        wait_ms: 0,
        bytes: Some(1),
        takes_saved: true,
        takes_patches: true,
        takes_echoes: false,
        takes_compact: false,
        report: Some(Report { unsent: 0, stranded: 0, documents: 0, version: String::new() }),
    };
    let Some(Answer::Pulled(first)) = ask(core, &Request::Pull(pull.clone())) else { panic!("{pull:?} is refused") };
    pull.cursors = vec![first.batches[0].to.clone()];
    ask(core, &Request::Pull(Pull { wait_ms: 0, ..falsified(pull, lies) }));
}

#[test]
fn false_names_and_extreme_numbers_do_no_harm() {
    let cluster = Cluster::start(BINARIES, 1, 1);
    let core = cluster.url(0);
    create(&core, "items", "lww");
    let (shop, victim) = (Edge::start(&cluster, "shop"), Origin::new("shop").unwrap());
    let arrives = |key: &str| {
        assert!(write(&shop.url(), "PUT", "items", key, &json!({ "shop": true })) < 300);
        shop.synced();
        assert_eq!(read(&core, "items", key).unwrap()["shop"], true);
    };
    shop.synced();
    arrives("first");
    let cases = Cell::new(0);
    // PROPTEST_RNG_SEED and PROPTEST_CASES make a longer search.
    let config = ProptestConfig { cases: 24, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() };
    let config = ProptestConfig { max_shrink_iters: 0, failure_persistence: None, ..config };
    proptest!(config, |(lies in [lies(), lies(), lies(), lies()], steals_name in any::<bool>())| {
        let [in_hello, in_change, in_push, in_pull] = lies;
        let name = format!("liar-{}", cases.replace(cases.get() + 1));
        let mut liar = Liar::new(&core, &name);
        if steals_name {
            liar.replica = victim.clone();
        }
        let (replica, incarnation, empty) = (liar.replica.clone(), liar.incarnation, liar.push(Vec::new()));
        let hello = Hello { protocol: OLDEST_PROTOCOL, replica, incarnation, timeline: Some(empty.timeline), secret: None, cluster: None };
        ask(&core, &Request::Hello(falsified(hello, &in_hello)));

        let delta = Draft::of(&liar.writer()).write(&Write::Put(json!({ "liar": true }).as_object().unwrap().clone()));
        let original = Some(Original { replica: liar.replica.clone(), incarnation, sequence: 1 });
        let change = falsified(Change { original, ..liar.change(0, &name, delta) }, &in_change);
        let mut push = falsified(liar.push(vec![change.encode().unwrap()]), &in_push);
        push.before = ChainMark::start(&push.replica, &push.incarnation, push.shard).chain;
        ask(&core, &Request::Push(push));
        prop_assert!(!steals_name || read(&core, "items", &name).is_none());
        pull(&core, &empty, &in_pull);

        arrives(&name);
        prop_assert_eq!(sync_status(&shop, "replica"), "shop");
        // These routes calculate with the numbers that edges have sent.
        for path in [format!("replicas/{}", liar.replica), format!("collections/items/documents/{name}/history")] {
            prop_assert_eq!(http(&format!("{core}/v1/{path}"), "GET", None).unwrap().0, 200, "{}", path);
        }
        prop_assert!(metrics(&core, "skerry_raft_term") > 0.0);
    });
}
