//! After any order of writes, syncs, lost and repeated messages and restarts, three replicas end with equal versions
//! and equal views. The tests use only pure functions and simulated storage, so every case can be repeated from its
//! values.

use proptest::prelude::*;
use serde_json::{Map, Value, json};
use skerry_host::shard::catalog::CatalogStep;
use skerry_model::Epoch;
use skerry_model::engine::Write;
use skerry_model::request::Address;
use skerry_tests::edge::Edge;

use super::world::{Sync, World, bundled, sync};

const KEYS: [&str; 3] = ["lantern", "rope", "sail"];
const FIELDS: [&str; 4] = ["remaining", "price", "tags", "note"];
const POLICIES: [&str; 3] = ["lww", "json", "plugin:stock"];
/// Why `stock` can refuse these writes.
const REFUSALS: [&str; 2] = ["/remaining counts whole things", "/remaining has no one count to subtract sales from"];

#[derive(Debug, Clone)]
enum Event {
    Write {
        who: usize,
        key: usize,
        write: Write,
    },
    Sync(Sync),
    /// The collection's policy changes while edges have unsent changes.
    SetPolicy {
        policy: usize,
    },
}

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        (-3_i64..20).prop_map(Value::from),
        "[a-c]{0,3}".prop_map(Value::from),
        proptest::collection::vec((0_i64..9).prop_map(Value::from), 0..4).prop_map(Value::from),
        (0_i64..5).prop_map(|number| json!({ "deep": number })),
    ]
}

fn object() -> impl Strategy<Value = Map<String, Value>> {
    proptest::collection::btree_map(0..FIELDS.len(), value(), 1..3)
        .prop_map(|fields| fields.into_iter().map(|(at, value)| (FIELDS[at].to_owned(), value)).collect())
}

fn write() -> impl Strategy<Value = Write> {
    prop_oneof![
        3 => object().prop_map(Write::Put),
        5 => object().prop_map(|object| Write::Patch(Value::Object(object))),
        1 => (0..FIELDS.len()).prop_map(|at| Write::Patch(json!({ FIELDS[at]: null }))),
        1 => Just(Write::Delete),
    ]
}

/// `who` is 0 or 1 for an edge and 2 for the core.
fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (0..3_usize, 0..KEYS.len(), write()).prop_map(|(who, key, write)| Event::Write { who, key, write }),
        10 => sync().prop_map(Event::Sync),
        1 => (0..POLICIES.len()).prop_map(|policy| Event::SetPolicy { policy }),
    ]
}

fn at(key: usize) -> Address {
    Address { collection: "items".parse().unwrap(), key: KEYS[key].parse().unwrap() }
}

fn world(shards: u16) -> World {
    World::new(shards, &[("items", "plugin:stock")])
}

fn happen(world: &mut World, event: Event) {
    world.core.now_ms += 7;
    match event {
        // The client was told that a refused write failed. Only accepted writes must converge.
        Event::Write { who: 2, key, write } => drop(world.core.write(&at(key), write)),
        Event::Write { who, key, write } => drop(world.edges[who].write(&at(key), write)),
        Event::Sync(sync) => world.sync(&sync),
        Event::SetPolicy { policy } => {
            let (name, policy) = ("items".parse().unwrap(), POLICIES[policy].parse().unwrap());
            world.core.step(&CatalogStep::SetPolicy { name, policy, settle: false });
        }
    }
}

/// Whether one writer puts an object into this field of a document, and another one sets or removes the same field.
fn has_contested_object(events: &[Event], field: &str) -> bool {
    let values = events.iter().filter_map(|event| match event {
        Event::Write { who, key, write: Write::Put(fields) } => Some((key, who, fields.get(field))),
        Event::Write { who, key, write: Write::Patch(patch) } => Some((key, who, Some(patch.get(field)?))),
        Event::Write { .. } | Event::Sync(_) | Event::SetPolicy { .. } => None,
    });
    let values = Vec::from_iter(values);
    let mut objects = values.iter().filter(|(.., value)| value.is_some_and(Value::is_object));
    objects.any(|(key, who, _)| values.iter().any(|(same, other, _)| key == same && who != other))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 192, ..ProptestConfig::default() })]

    #[test]
    fn replicas_converge(events in proptest::collection::vec(event(), 1..60), shards in prop_oneof![Just(1_u16), Just(4)]) {
        let mut world = world(shards);
        let contested = Vec::from_iter(FIELDS.into_iter().filter(|field| has_contested_object(&events, field)));
        let deletes_of = |key| events.iter().filter(|it| matches!(it, Event::Write { key: own, write: Write::Delete, .. } if *own == key)).count();
        let has_second_delete = (0..KEYS.len()).any(|key| deletes_of(key) > 1);
        for event in events {
            happen(&mut world, event);
        }
        world.settle();
        for key in 0..KEYS.len() {
            let expected = world.core.view(&at(key));
            for edge in &mut world.edges {
                prop_assert_eq!(edge.view(&at(key)), expected.clone());
            }
        }
        // Only changes to a document that was deleted and created again may be stranded, late ones on which the
        // resolver fails (`a_late_sale_waits_for_a_person_if_the_resolver_cannot_decide`), and late ones that meet a replaced
        // object (`a_late_change_inside_a_replaced_object_waits_for_a_person`).
        let has_epochs = (0..KEYS.len()).any(|key| world.core.epoch(&at(key)) > Epoch::default());
        let has_reason = |detail: &String| {
            detail.starts_with("the document was ")
                || detail.contains("builds on")
                || (has_epochs && detail.starts_with("others have deleted the document, and have created another"))
                || (has_epochs && has_second_delete && detail.starts_with("the delete would also drop the edits of an earlier document"))
                || (has_epochs && REFUSALS.iter().any(|refusal| detail.contains(refusal)))
                || (has_epochs && contested.iter().any(|field| detail.starts_with(&format!("others have changed /{field} too"))))
        };
        for edge in &mut world.edges {
            let stranded = edge.stranded();
            prop_assert!(stranded.iter().all(has_reason), "{:?}", stranded);
        }
    }
}

/// The example of `skerry dev`: both shops sell the last item while they are offline.
#[test]
fn the_last_item_sold_twice_is_oversold() {
    let mut world = world(1);
    world.core.write(&at(0), Write::Put(json!({ "remaining": 1 }).as_object().unwrap().clone())).unwrap();
    world.settle();
    for edge in &mut world.edges {
        edge.write(&at(0), Write::Patch(json!({ "remaining": 0 }))).unwrap();
    }
    world.settle();
    let (view, conflicts) = world.core.view(&at(0)).unwrap();
    assert_eq!(view.object().unwrap(), *json!({ "remaining": 0, "oversold": 1 }).as_object().unwrap());
    assert_eq!(conflicts, 1);
    for edge in &mut world.edges {
        assert_eq!(edge.view(&at(0)), Some((view.clone(), 1)));
    }
}

/// An edge joins after a document was deleted, so it never had it. When the document is written again, the edge must
/// get all of it.
#[test]
fn a_document_created_again_reaches_an_edge_that_never_had_it() {
    let mut world = world(1);
    let put = |value: Value| Write::Put(value.as_object().unwrap().clone());
    world.core.write(&at(0), put(json!({ "remaining": 1 }))).unwrap();
    world.core.write(&at(0), Write::Delete).unwrap();
    let mut late = Edge::new("late", 9, world.core.now_ms, bundled());
    late.settle(&mut world.core);
    assert_eq!(late.view(&at(0)), None);
    world.core.write(&at(0), put(json!({ "remaining": 7 }))).unwrap();
    late.settle(&mut world.core);
    assert_eq!(late.view(&at(0)), world.core.view(&at(0)));
    assert!(late.view(&at(0)).is_some());
}
