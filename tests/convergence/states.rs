//! Documents with a merge policy (counters, sets and plugins) on three replicas. After any order of operations, syncs,
//! lost and repeated messages, crashes and restarts, all replicas end with equal documents, and every acknowledged
//! increment counts once.

use std::sync::Arc;

use proptest::prelude::*;
use serde_json::{Value, json};
use skerry_channel::patch::Patch;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::format::Format;
use skerry_model::engine::state::{Counter, StateEngine};
use skerry_model::engine::{Author, Engine as _, MergeDocument, Write, WriteContext};
use skerry_model::request::Address;
use skerry_model::{Epoch, Incarnation, Nonce};
use skerry_tests::edge::Edge;

use super::world::{Sync, World, bundled, sync};

const KEYS: [&str; 2] = ["lantern", "rope"];

#[derive(Debug, Clone)]
enum Event {
    /// `who` is 0 or 1 for an edge and 2 for the core.
    Write {
        who: usize,
        key: usize,
        write: Write,
    },
    Sync(Sync),
}

fn at(collection: &str, key: usize) -> Address {
    Address { collection: collection.parse().unwrap(), key: KEYS[key].parse().unwrap() }
}

fn increment() -> impl Strategy<Value = Write> {
    (-9_i64..=9).prop_map(|inc| Write::Operation(json!({ "inc": inc })))
}

fn level() -> impl Strategy<Value = Write> {
    (-9_i64..=9).prop_map(|level| Write::Operation(json!({ "set": level })))
}

fn change_of_set() -> impl Strategy<Value = Write> {
    let item = || prop_oneof![Just(json!("a")), Just(json!({ "b": 1 })), Just(json!(3))];
    prop_oneof![
        4 => item().prop_map(|item| Write::Operation(json!({ "add": item }))),
        3 => item().prop_map(|item| Write::Operation(json!({ "remove": item }))),
        1 => Just(Write::Delete),
    ]
}

fn events(write: impl Strategy<Value = Write>) -> impl Strategy<Value = Vec<Event>> {
    let writing = (0..3_usize, 0..KEYS.len(), write).prop_map(|(who, key, write)| Event::Write { who, key, write });
    proptest::collection::vec(prop_oneof![8 => writing, 10 => sync().prop_map(Event::Sync)], 1..60)
}

/// Plays all events and syncs. Returns the accepted writes with their documents.
fn play(world: &mut World, collection: &str, events: Vec<Event>) -> Vec<(usize, Write)> {
    let mut taken = Vec::new();
    for event in events {
        world.core.now_ms += 7;
        match event {
            Event::Sync(sync) => world.sync(&sync),
            Event::Write { who, key, write } => {
                let at = at(collection, key);
                let done = match who {
                    2 => world.core.write(&at, write.clone()),
                    edge => world.edges[edge].write(&at, write.clone()),
                };
                if done.is_ok() {
                    taken.push((key, write));
                }
            }
        }
    }
    world.settle();
    taken
}

fn check_equal(world: &mut World, collection: &str) -> Result<(), TestCaseError> {
    for key in 0..KEYS.len() {
        let expected = world.core.view(&at(collection, key));
        for edge in &mut world.edges {
            prop_assert_eq!(edge.view(&at(collection, key)), expected.clone());
        }
    }
    Ok(())
}

fn check_nothing_stranded(world: &mut World) -> Result<(), TestCaseError> {
    for edge in &mut world.edges {
        prop_assert_eq!(edge.stranded(), [] as [&str; 0]);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn every_increment_counts_once(events in events(increment()), shards in prop_oneof![Just(1_u16), Just(4)]) {
        let mut world = World::new(shards, &[("tally", "counter")]);
        let taken = play(&mut world, "tally", events);
        check_equal(&mut world, "tally")?;
        check_nothing_stranded(&mut world)?;
        for key in 0..KEYS.len() {
            let increments = taken.iter().filter(|(of, _)| *of == key).map(|(_, write)| match write {
                Write::Operation(operation) => operation["inc"].as_i64().unwrap(),
                other => panic!("{other:?}"),
            });
            let expected: i64 = increments.sum();
            let view = world.core.view(&at("tally", key)).map(|(view, _)| view.object().unwrap());
            let value = view.as_ref().and_then(|view| view["value"].as_i64());
            prop_assert_eq!(value.unwrap_or_default(), expected);
        }
    }

    #[test]
    fn documents_of_a_merge_policy_converge(events in events(level()), shards in prop_oneof![Just(1_u16), Just(4)]) {
        let mut world = World::new(shards, &[("levels", "plugin:max-register")]);
        let taken = play(&mut world, "levels", events);
        check_equal(&mut world, "levels")?;
        check_nothing_stranded(&mut world)?;
        for key in 0..KEYS.len() {
            let levels = taken.iter().filter(|(of, _)| *of == key).map(|(_, write)| match write {
                Write::Operation(operation) => operation["set"].as_i64().unwrap(),
                other => panic!("{other:?}"),
            });
            let view = world.core.view(&at("levels", key)).map(|(view, _)| view.object().unwrap());
            let value = view.as_ref().and_then(|view| view["value"].as_i64());
            prop_assert_eq!(value, levels.max());
        }
    }

    /// An operation on a set that was deleted and created again meanwhile may be stranded, as may operations that build
    /// on it. Nothing else is.
    #[test]
    fn sets_converge(events in events(change_of_set()), shards in prop_oneof![Just(1_u16), Just(4)], is_upgraded: bool) {
        let mut world = World::new(shards, &[("tags", "set")]);
        if is_upgraded {
            world.core.step(&CatalogStep::RaiseFormat(Format::newest()));
        }
        play(&mut world, "tags", events);
        check_equal(&mut world, "tags")?;
        for edge in &mut world.edges {
            let expected = ["deleted and created again", "was refused", "the stranded change", "which this replica does not have"];
            let is_expected = |detail: &&String| expected.iter().any(|expected| detail.contains(expected));
            let stranded = edge.stranded();
            prop_assert_eq!(stranded.iter().find(|detail| !is_expected(detail)), None);
        }
    }
}

#[test]
fn a_new_edge_creates_a_deleted_counter_afresh() {
    let (tally, inc) = (at("tally", 0), |n: i64| Write::Operation(json!({ "inc": n })));
    for is_renewed in [false, true] {
        let mut world = World::new(1, &[("tally", "counter")]);
        world.core.step(&CatalogStep::RaiseFormat(Format::newest()));
        world.edges.iter_mut().for_each(|edge| edge.write(&tally, inc(5)).unwrap());
        world.settle();
        while is_renewed && world.core.epoch(&tally) == Epoch::default() {
            world.core.now_ms += 7;
            world.core.write(&tally, inc(5)).unwrap();
        }
        world.core.write(&tally, Write::Delete).unwrap();
        let mut edge = Edge::new("new", 9, world.core.now_ms, bundled());
        edge.settle(&mut world.core);
        [1, 2].into_iter().for_each(|n| edge.write(&tally, inc(n)).unwrap());
        for _ in 0..4 {
            edge.push(&mut world.core, false, false);
            edge.pull(&world.core, false, false);
        }
        let (view, _) = world.core.view(&tally).unwrap();
        assert_eq!((&view.object().unwrap()["value"], edge.stranded()), (&json!(3), Vec::new()));
    }
}

#[test]
fn an_increment_is_short_in_the_log_however_many_replicas_have_counted() {
    let mut world = World::new(1, &[("tally", "counter")]);
    let add = Write::Operation(json!({ "inc": 1 }));
    for number in 2..202 {
        let mut edge = Edge::new(&format!("shop-{number}"), number, world.core.now_ms, bundled());
        edge.settle(&mut world.core);
        edge.write(&at("tally", 0), add.clone()).unwrap();
        edge.settle(&mut world.core);
    }
    let before = world.core.logged_bytes();
    for _ in 0..100 {
        world.core.write(&at("tally", 0), add.clone()).unwrap();
    }
    let each = (world.core.logged_bytes() - before) / 100;
    assert!(each < 400, "{each} bytes");
    let (view, _) = world.core.view(&at("tally", 0)).unwrap();
    assert_eq!(Value::Object(view.object().unwrap()), json!({ "value": 300 }));
}

#[test]
fn an_item_added_by_one_edge_survives_its_removal_by_another() {
    let mut world = World::new(1, &[("tags", "set")]);
    let add = |item: &str| Write::Operation(json!({ "add": item }));
    world.core.write(&at("tags", 0), add("sale")).unwrap();
    world.settle();
    world.edges[0].write(&at("tags", 0), Write::Operation(json!({ "remove": "sale" }))).unwrap();
    world.edges[1].write(&at("tags", 0), add("sale")).unwrap();
    world.settle();
    let (view, _) = world.core.view(&at("tags", 0)).unwrap();
    assert_eq!(Value::Object(view.object().unwrap()), json!({ "items": ["sale"] }));
    check_equal(&mut world, "tags").unwrap();
}

#[test]
fn collections_refuse_the_wrong_kind_of_write() {
    let mut world = World::new(1, &[("tally", "counter"), ("notes", "lww"), ("ledger", "strict")]);
    let put = world.core.write(&at("tally", 0), Write::Put(serde_json::Map::new())).unwrap_err();
    assert!(put.detail.contains("take operations"), "{}", put.detail);
    for (collection, said) in [("notes", "take operations like {\"splice\""), ("ledger", "no operations")] {
        let operation = Write::Operation(json!({ "inc": 1 }));
        let refused = world.core.write(&at(collection, 0), operation).unwrap_err();
        assert!(refused.detail.contains(said), "{}", refused.detail);
    }
}

/// The bytes of the difference that one increment makes to a counter of so many replicas, and those of its whole state.
fn increment_bytes(replicas: u32) -> (usize, usize) {
    let mut document = StateEngine::new(Arc::new(Counter)).empty();
    let increment = |document: &mut dyn MergeDocument, replica: u32, number: u64| {
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([7; 16]) };
        let author = Author::new(format!("shop-{replica}").parse().unwrap(), &incarnation);
        let context = WriteContext { author: &author, time_ms: 0, number: Some(number), base: None, seen: None };
        document.apply(&Write::Operation(json!({ "inc": 1 })), &context).unwrap();
    };
    (0..replicas).for_each(|replica| increment(&mut *document, replica, 1));
    let before = document.save();
    increment(&mut *document, replicas / 2, 2);
    let after = document.save();
    (Patch::between(&before, &after).bytes(), after.len())
}

/// The log has the difference between two states, and its size does not depend on how many replicas have written.
fn check_increment(replicas: u32) {
    let ((few, _), (many, state)) = (increment_bytes(10), increment_bytes(replicas));
    println!("one increment: {few} bytes with 10 replicas, {many} with {replicas}, whose whole state has {state}");
    assert!(many < few + 128);
}

#[test]
fn an_increment_stays_small_with_many_replicas() {
    check_increment(1_000);
}

#[test]
#[ignore = "takes minutes"]
fn measure_an_increment_with_10_000_replicas() {
    check_increment(10_000);
}
