//! Documents that begin new epochs while edges are offline. Nothing that was written may be missing or appear twice.

use std::collections::BTreeSet;

use proptest::prelude::*;
use serde_json::{Map, Value, json};
use skerry_channel::subscription::Subscription;
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::format::Format;
use skerry_model::Epoch;
use skerry_model::document::View;
use skerry_model::engine::{Settled, Settlement, Write};
use skerry_model::policy::Policy;
use skerry_model::request::Address;

use crate::world::{Sync, World, sync};

fn board() -> Address {
    Address { collection: "boards".parse().unwrap(), key: "one".parse().unwrap() }
}

#[derive(Debug, Clone)]
enum Event {
    /// An edge adds an item to the list. It reads the document and puts the longer one.
    Add(usize),
    /// The same, with a patch that has the longer list.
    AddByPatch(usize),
    /// An edge changes a field of its own.
    Patch(usize, u8),
    /// Clients of the core write so much that a new epoch begins.
    Churn,
    Sync(Sync),
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        2 => (0..2_usize).prop_map(Event::Add),
        2 => (0..2_usize).prop_map(Event::AddByPatch),
        1 => (0..2_usize, any::<u8>()).prop_map(|(who, value)| Event::Patch(who, value)),
        1 => Just(Event::Churn),
        5 => sync().prop_map(Event::Sync),
    ]
}

fn with_item(document: Option<Value>, item: &str) -> Map<String, Value> {
    let mut document = document.unwrap_or_else(|| json!({}));
    let items = document["items"].as_array().cloned().unwrap_or_default();
    document["items"] = items.into_iter().chain([json!(item)]).collect();
    document.as_object().unwrap().clone()
}

fn object(value: Value) -> Map<String, Value> {
    value.as_object().unwrap().clone()
}

fn insert(at: usize, text: &str) -> Write {
    Write::Operation(json!({"splice": [{"path": "/text", "at": at, "insert": text}]}))
}

/// All replicas have a board with this text. The core raises its format first, if one is given.
fn world_with_text(text: &str, format: Option<Format>) -> World {
    let mut world = World::with_text(&[("boards", "lww")], "/text");
    if let Some(format) = format {
        world.core.step(&CatalogStep::RaiseFormat(format));
    }
    world.core.write(&board(), Write::Put(object(json!({"text": text})))).unwrap();
    world.settle();
    world
}

fn churn(world: &mut World, rounds: u32) {
    for round in 0..rounds {
        world.core.now_ms += 1;
        world.core.write(&board(), Write::Patch(json!({"noise": format!("{round:03}").repeat(100)}))).unwrap();
    }
}

fn read(world: &mut World, who: usize) -> Option<Value> {
    world.edges[who].view(&board()).map(|(view, _)| Value::Object(view.object().unwrap()))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(60))]

    #[test]
    fn items_are_in_the_list_exactly_once(events in proptest::collection::vec(event(), 1..40)) {
        let mut world = World::new(1, &[("boards", "lww")]);
        world.core.write(&board(), Write::Put(with_item(None, "first"))).unwrap();
        world.settle();
        let (mut added, mut latest) = (BTreeSet::from(["first".to_owned()]), [None, None]);
        for (at, event) in events.iter().enumerate() {
            match event {
                Event::Add(who) | Event::AddByPatch(who) => {
                    let document = with_item(read(&mut world, *who), &format!("item-{at}"));
                    let write = match event {
                        Event::Add(_) => Write::Put(document),
                        _ => Write::Patch(json!({"items": document["items"]})),
                    };
                    world.edges[*who].write(&board(), write).unwrap();
                    added.insert(format!("item-{at}"));
                }
                Event::Patch(who, value) => {
                    world.edges[*who].write(&board(), Write::Patch(json!({format!("of-{who}"): value}))).unwrap();
                    latest[*who] = Some(*value);
                }
                Event::Churn => churn(&mut world, 40),
                Event::Sync(sync) => world.sync(sync),
            }
        }
        world.settle();
        let end = world.core.view(&board()).unwrap();
        for edge in &mut world.edges {
            prop_assert_eq!(edge.stranded(), Vec::<String>::new());
            prop_assert_eq!(edge.view(&board()).unwrap(), end.clone());
        }
        let document = end.0.object().unwrap();
        let items: Vec<_> = document["items"].as_array().unwrap().iter().map(|item| item.as_str().unwrap().to_owned()).collect();
        prop_assert_eq!(items.len(), added.len(), "{:?}", items);
        prop_assert_eq!(items.into_iter().collect::<BTreeSet<_>>(), added);
        for (who, value) in latest.iter().enumerate() {
            prop_assert_eq!(document.get(&format!("of-{who}")).cloned(), value.map(|value| json!(value)));
        }
    }
}

#[test]
fn text_that_was_typed_offline_survives_several_epochs() {
    let mut world = world_with_text("one two", None);
    world.edges[0].write(&board(), insert(7, " three")).unwrap();
    world.edges[0].write(&board(), insert(0, "zero ")).unwrap();
    for _ in 0..3 {
        churn(&mut world, 40);
        world.core.write(&board(), insert(3, "!")).unwrap();
        world.edges[1].settle(&mut world.core);
        // The core answers that the epoch has ended, and the edge applies its edits again. Then the next epoch begins.
        world.edges[0].push(&mut world.core, false, false);
        while world.edges[0].pull(&world.core, false, false) {}
    }
    world.settle();
    let (view, _) = world.core.view(&board()).unwrap();
    assert_eq!(view.object().unwrap()["text"], "zero one!!! two three");
    assert_eq!(world.edges[0].stranded(), [] as [&str; 0]);
}

#[test]
fn letters_that_two_writers_type_into_one_word_survive_several_epochs() {
    let mut world = world_with_text("the ligtos", None);
    world.edges[0].write(&board(), insert(10, "e")).unwrap();
    for (at, letter) in [(9, "u"), (8, "h"), (7, "h")] {
        churn(&mut world, 40);
        world.core.write(&board(), insert(at, letter)).unwrap();
        world.edges[0].push(&mut world.core, false, false);
        while world.edges[0].pull(&world.core, false, false) {}
    }
    world.settle();
    let (view, conflicts) = world.core.view(&board()).unwrap();
    assert_eq!((&view.object().unwrap()["text"], conflicts), (&json!("the lighthouse"), 0));
}

#[test]
fn splices_that_two_edges_reapply_at_once_merge_by_character() {
    let mut world = world_with_text("the ligtous", Some(Format::newest()));
    world.edges[0].write(&board(), insert(7, "h")).unwrap();
    world.edges[1].write(&board(), insert(11, "e")).unwrap();
    churn(&mut world, 40);
    for edge in &mut world.edges {
        edge.push(&mut world.core, false, false);
        while edge.pull(&world.core, false, false) {}
    }
    world.core.write(&board(), insert(8, "h")).unwrap();
    world.settle();
    let (view, conflicts) = world.core.view(&board()).unwrap();
    assert_eq!((&view.object().unwrap()["text"], conflicts), (&json!("the lighthouse"), 0));
}

/// The copies of late changes can stand in another order than their originals.
#[test]
fn a_splice_into_words_that_have_moved_does_not_double_them() {
    let mut world = world_with_text("憺憹甾三", Some(Format::newest()));
    world.edges[0].write(&board(), insert(1, "畻")).unwrap();
    world.core.write(&board(), Write::Patch(json!({"text": "甾三憺憹"}))).unwrap();
    churn(&mut world, 40);
    world.settle();
    let text = world.core.view(&board()).unwrap().0.object().unwrap()["text"].to_string();
    assert!("憺畻憹甾三".chars().all(|letter| text.matches(letter).count() == 1), "{text}");
}

#[test]
fn text_that_two_copies_of_a_folder_reapply_appears_once() {
    let mut world = world_with_text("", Some(Format::newest()));
    world.edges[0].write(&board(), insert(0, "rope")).unwrap();
    world.edges[1] = world.edges[0].copy(9);
    world.edges[0].write(&board(), insert(4, " long")).unwrap();
    world.edges[1].write(&board(), insert(4, " net")).unwrap();
    world.core.write(&board(), insert(0, "tide")).unwrap();
    churn(&mut world, 40);
    world.edges[1].push(&mut world.core, false, false);
    for _ in 0..3 {
        world.edges[0].push(&mut world.core, false, false);
        while world.edges[0].pull(&world.core, false, false) {}
    }
    world.settle();
    let fields = world.core.view(&board()).unwrap().0.object().unwrap();
    let text = fields["text"].as_str().unwrap();
    assert_eq!(["tide", "rope", "long", "net"].map(|word| text.matches(word).count()), [1; 4], "{text:?}");
}

/// An offline edge makes `writes` to a document. Meanwhile the core gets the patch `others` and begins a new epoch. Returns
/// the document after the sync, and the reasons for stranded changes.
fn across_an_epoch(policy: &str, first: Value, writes: Vec<Write>, others: Value) -> (Value, Vec<String>) {
    let mut world = World::with_text(&[("boards", policy)], "/text");
    world.core.write(&board(), Write::Patch(first)).unwrap();
    world.settle();
    writes.into_iter().for_each(|write| world.edges[0].write(&board(), write).unwrap());
    world.core.write(&board(), Write::Patch(others)).unwrap();
    let epoch = world.core.epoch(&board());
    while world.core.epoch(&board()) == epoch {
        churn(&mut world, 40);
    }
    world.settle();
    let mut document = world.core.view(&board()).unwrap().0.object().unwrap();
    document.remove("noise");
    (Value::Object(document), world.edges[0].stranded())
}

#[test]
fn a_late_patch_keeps_what_others_have_added_to_its_lists_and_texts() {
    let writes = [json!({"list": ["a", "b"], "text": "one two"}), json!({"list": ["a", "b", "c"], "same": [1]})];
    let first = json!({"list": ["a"], "text": "one", "same": [1]});
    let others = json!({"list": ["z", "a"], "text": "zero one", "same": [1, 2]});
    let merged = json!({"list": ["z", "a", "b", "c"], "text": "zero one two", "same": [1, 2]});
    assert_eq!(across_an_epoch("lww", first, writes.map(Write::Patch).into(), others), (merged, vec![]));
}

#[test]
fn the_resolver_counts_late_sales() {
    let sales = || vec![Write::Patch(json!({"remaining": 37})), Write::Put(object(json!({"remaining": 36})))];
    let after = |remaining| {
        across_an_epoch("plugin:stock", json!({"remaining": 40}), sales(), json!({ "remaining": remaining }))
    };
    assert_eq!(after(35), (json!({"remaining": 31}), vec![]));
    assert_eq!(after(3), (json!({"remaining": 0, "oversold": 1}), vec![]));
    assert_eq!(after(1), (json!({"remaining": 0, "oversold": 3}), vec![]));
}

#[test]
fn a_late_sale_waits_for_a_person_if_the_resolver_cannot_decide() {
    let sale = vec![Write::Patch(json!({"remaining": 37}))];
    let (document, stranded) =
        across_an_epoch("plugin:stock", json!({"remaining": 40}), sale, json!({"remaining": "?"}));
    assert_eq!(document, json!({"remaining": "?"}));
    assert!(stranded.len() == 1 && stranded[0].contains("the resolver cannot decide"), "{stranded:?}");
}

#[test]
fn a_late_first_count_waits_for_a_person_if_others_have_counted_too() {
    let count = vec![Write::Patch(json!({"remaining": 37}))];
    let (document, stranded) = across_an_epoch("plugin:stock", json!({"price": 1}), count, json!({"remaining": 5}));
    assert_eq!(document, json!({"price": 1, "remaining": 5}));
    assert!(stranded.len() == 1 && stranded[0].contains("several writers created it"), "{stranded:?}");
}

#[test]
fn a_late_patch_also_writes_a_field_that_it_leaves_as_it_was() {
    let open = json!({"state": "open"});
    let found = across_an_epoch("lww", open.clone(), vec![Write::Patch(open.clone())], json!({"state": "closed"}));
    assert_eq!(found, (open, vec![]));
}

#[test]
fn late_edits_find_their_places_after_others_have_written_much() {
    let words = |name: &str| (0..100).map(|number| format!("{name}{number} ")).collect::<String>();
    let (old, top, bottom) = (words("old"), words("top"), words("bottom"));
    let edited = old.replace("old50 ", "").replace("old70 ", "old70 new ");
    let items = |numbers: &[std::ops::Range<u32>]| numbers.iter().cloned().flatten().collect::<Vec<_>>();
    let first = json!({"text": old, "list": items(&[0..500, 500..1_000])});
    let own = json!({"text": edited, "list": items(&[0..700, 701..1_000])});
    let others = json!({"text": format!("{top}{old}{bottom}"), "list": items(&[400..1_000, 2_000..2_400])});
    let merged =
        json!({"text": format!("{top}{edited}{bottom}"), "list": items(&[400..700, 701..1_000, 2_000..2_400])});
    assert_eq!(across_an_epoch("lww", first, vec![Write::Put(object(own))], others), (merged, vec![]));
}

#[test]
fn late_edits_do_not_take_other_words_for_their_own() {
    let after = |own: &str, others: &str| {
        let own = vec![Write::Patch(json!({ "text": own }))];
        across_an_epoch("lww", json!({"text": "Ann: tea. Bo: milk. End"}), own, json!({ "text": others })).0["text"]
            .clone()
    };
    let with_rice = "Ann: tea. Bo: milk and rice. End";
    let with_bob = "Ann: tea. Bob: milk and bread. Bo: milk. End!";
    assert_eq!(after(with_rice, with_bob), "Ann: tea. Bob: milk and bread. Bo: milk and rice. End!");
    let with_rolls = "1 Ann: three dark rolls. Bo: milk. End";
    assert_eq!(
        after("Ann: tea and rice. Bo: milk. End", with_rolls),
        "1 Ann: three dark rolls and rice. Bo: milk. End"
    );
}

#[test]
fn a_late_change_inside_a_removed_object_brings_it_back() {
    let own = json!({"a": {"x": 2, "y": 1}});
    for write in [Write::Put(object(own.clone())), Write::Patch(json!({"a": {"x": 2}}))] {
        let found = across_an_epoch("lww", json!({"a": {"x": 1, "y": 1}}), vec![write], json!({"a": null}));
        assert_eq!(found, (own.clone(), vec![]));
    }
}

#[test]
fn a_late_patch_brings_back_the_whole_deleted_document() {
    for is_at_edge in [true, false] {
        let mut world = World::new(1, &[("boards", "lww")]);
        world.core.write(&board(), Write::Patch(json!({"name": "rope", "stock": 3}))).unwrap();
        world.settle();
        let (base, sale) = (world.core.etag(&board()), Write::Patch(json!({"stock": 2})));
        churn(&mut world, 40);
        let noise = world.core.view(&board()).unwrap().0.object().unwrap()["noise"].clone();
        world.core.write(&board(), Write::Delete).unwrap();
        match is_at_edge {
            true => world.edges[0].write(&board(), sale).unwrap(),
            false => world.core.write_on(&board(), sale, base).unwrap(),
        }
        world.settle();
        assert_eq!(read(&mut world, 1), Some(json!({"name": "rope", "stock": 2, "noise": noise})));
    }
}

/// The edge also sends its changes to other documents anew.
#[test]
fn a_document_that_was_created_twice_has_its_conflict_after_an_epoch() {
    let mut world = World::new(1, &[("boards", "lww")]);
    let twice = Address { key: "twice".parse().unwrap(), ..board() };
    world.edges[0].write(&board(), Write::Patch(json!({"mark": 1}))).unwrap();
    world.edges[0].write(&twice, Write::Put(object(json!({"who": "edge"})))).unwrap();
    world.core.now_ms += 60_000;
    world.core.write(&twice, Write::Put(object(json!({"who": "core"})))).unwrap();
    churn(&mut world, 40);
    world.settle();
    assert_eq!(world.core.view(&twice), Some((View::of(&object(json!({"who": "core"}))).unwrap(), 1)));
}

#[test]
fn a_late_change_inside_a_replaced_object_waits_for_a_person() {
    let own = Write::Put(object(json!({"a": {"x": 2}})));
    let (document, stranded) = across_an_epoch("lww", json!({"a": {"x": 1}}), vec![own], json!({"a": 7}));
    assert_eq!(document, json!({"a": 7}));
    assert!(stranded.len() == 1 && stranded[0].contains("others have changed /a too"), "{stranded:?}");
}

/// Two edges that have never seen each other's document write into the same text, because the collection has a template.
#[test]
fn text_that_was_typed_before_the_document_arrived_is_kept() {
    let mut world = World::new(1, &[]);
    let text = json!({"text": ""}).as_object().unwrap().clone();
    world.core.step(&CatalogStep::CreateCollection {
        name: "boards".parse().unwrap(),
        policy: Policy::Lww,
        template: Some(View::of(&text).unwrap()),
        text: vec!["/text".to_owned()],
        settle: false,
        inbox: None,
        local: false,
    });
    world.settle();
    world.edges[0].write(&board(), Write::Patch(json!({"by": "edge"}))).unwrap();
    world.edges[0].write(&board(), insert(0, "edge")).unwrap();
    world.core.write(&board(), Write::Patch(json!({"text": "core"}))).unwrap();
    churn(&mut world, 40);
    assert!(world.core.epoch(&board()) > Epoch::default());
    // The document arrives before the core has answered.
    world.edges[0].hello(&world.core);
    while world.edges[0].pull(&world.core, false, false) {}
    let shown = world.edges[0].view(&board()).unwrap().0.object().unwrap();
    for document in [shown, {
        world.settle();
        world.core.view(&board()).unwrap().0.object().unwrap()
    }] {
        let text = document["text"].as_str().unwrap();
        assert!(text.contains("core") && text.contains("edge"), "{document:?}");
        assert_eq!(document["by"], "edge");
    }
    assert_eq!(world.edges[0].stranded(), [] as [&str; 0]);
}

/// When one document begins an epoch, the edge sends its unsent changes to all documents anew. They must still merge with
/// what others have written since.
#[test]
fn a_new_epoch_does_not_harm_changes_to_other_documents() {
    let mut world = World::with_text(&[("boards", "lww")], "/text");
    let at = |key: &str| Address { key: key.parse().unwrap(), ..board() };
    let body = || Write::Put(json!({"text": "one two", "who": "core"}).as_object().unwrap().clone());
    for key in ["one", "typed", "deleted", "patched"] {
        world.core.write(&at(key), body()).unwrap();
    }
    world.settle();
    let edge = &mut world.edges[0];
    edge.write(&at("one"), Write::Patch(json!({"mark": 1}))).unwrap();
    edge.write(&at("typed"), insert(7, " three")).unwrap();
    edge.write(&at("typed"), insert(13, " four")).unwrap();
    edge.write(&at("deleted"), Write::Delete).unwrap();
    edge.write(&at("patched"), Write::Patch(json!({"who": "edge", "mark": 1}))).unwrap();
    world.core.now_ms += 60_000;
    world.core.write(&at("typed"), insert(0, "zero ")).unwrap();
    world.core.write(&at("deleted"), Write::Patch(json!({"who": "somebody"}))).unwrap();
    world.core.write(&at("patched"), Write::Patch(json!({"who": "somebody"}))).unwrap();
    churn(&mut world, 40);
    world.settle();
    let read = |world: &World, key: &str| Value::Object(world.core.view(&at(key)).unwrap().0.object().unwrap());
    assert_eq!(read(&world, "one")["mark"], 1);
    assert_eq!(read(&world, "typed")["text"], "zero one two three four");
    assert_eq!(read(&world, "deleted"), json!({"text": "one two", "who": "somebody"}));
    assert_eq!(read(&world, "patched"), json!({"text": "one two", "who": "somebody", "mark": 1}));
    assert_eq!(world.edges[0].stranded(), [] as [&str; 0]);
}

/// An offline edge makes the writes `own` to a document, and the core the writes `others`. Returns the document after the
/// sync, and the number of stranded changes. If `renews`, the edge must send its changes anew, because another document
/// has begun an epoch.
fn beside_an_epoch(policy: &str, [first, own, others]: [&[Write]; 3], renews: bool) -> (Option<Value>, usize) {
    let mut world = World::new(1, &[("boards", "lww"), ("others", policy)]);
    let other = Address { collection: "others".parse().unwrap(), ..board() };
    world.core.write(&board(), Write::Patch(json!({"mark": 0}))).unwrap();
    first.iter().for_each(|write| world.core.write(&other, write.clone()).unwrap());
    world.settle();
    world.edges[0].write(&board(), Write::Patch(json!({"mark": 1}))).unwrap();
    // The writer may have nothing to delete.
    own.iter().for_each(|write| drop(world.edges[0].write(&other, write.clone())));
    others.iter().for_each(|write| drop(world.core.write(&other, write.clone())));
    while renews && world.core.epoch(&board()) == Epoch::default() {
        churn(&mut world, 40);
    }
    world.settle();
    let view = world.core.view(&other).map(|(view, _)| view);
    assert_eq!(world.edges[0].view(&other).map(|(view, _)| view), view);
    (view.map(|view| Value::Object(view.object().unwrap())), world.edges[0].stranded().len())
}

/// Policies of the state engine, with the names of their operations.
static STATE_POLICIES: [(&str, &[&str]); 3] =
    [("counter", &["inc"]), ("set", &["add", "remove"]), ("plugin:max-register", &["set"])];

/// Lists of deletes and of operations with these names.
fn operations(names: &'static [&'static str]) -> impl Strategy<Value = Vec<Write>> {
    let operation = (proptest::sample::select(names), 1..3).prop_map(|(name, n)| Write::Operation(json!({ name: n })));
    proptest::collection::vec(prop_oneof![3 => operation, 1 => Just(Write::Delete)], 0..5)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn states_merge_the_same_beside_an_epoch_of_another_document(
        (policy, first, own, others) in proptest::sample::select(&STATE_POLICIES[..])
            .prop_flat_map(|(policy, names)| (Just(policy), Just(names[0]), operations(names), operations(names)))
    ) {
        let writes = [&[Write::Operation(json!({ first: 1 }))][..], &own, &others];
        prop_assert_eq!(beside_an_epoch(policy, writes, true).0, beside_an_epoch(policy, writes, false).0);
    }
}

#[test]
fn a_counter_that_was_deleted_long_ago_stays_deleted_beside_an_epoch() {
    let mut world = World::new(1, &[("boards", "lww"), ("tally", "counter")]);
    let tally = Address { collection: "tally".parse().unwrap(), ..board() };
    let add = || Write::Operation(json!({"inc": 1}));
    world.core.write(&tally, add()).unwrap();
    world.settle();
    world.edges[0].write(&board(), Write::Patch(json!({"mark": 1}))).unwrap();
    world.edges[0].write(&tally, add()).unwrap();
    world.core.write(&tally, Write::Delete).unwrap();
    let deleted = world.core.scn();
    churn(&mut world, 40);
    while world.edges[0].pull(&world.core, false, false) {}
    world.core.forget(deleted);
    // A few rounds, because an edge that takes the increment for a new counter would repeat it for ever.
    for _ in 0..5 {
        world.edges[0].push(&mut world.core, false, false);
        while world.edges[0].pull(&world.core, false, false) {}
    }
    assert_eq!((world.core.view(&tally), world.edges[0].stranded().len()), (None, 1));
}

#[test]
fn a_document_that_was_created_anew_does_not_mix_with_another() {
    let put = |value| Write::Put(object(value));
    let (ann, bo) = (put(json!({"name": "Ann", "card": 1})), put(json!({"name": "Bo"})));
    let writes = [&[ann.clone()][..], &[Write::Delete, bo.clone()], &[Write::Patch(json!({"card": 2}))]];
    assert_eq!(beside_an_epoch("lww", writes, true), (Some(json!({"name": "Ann", "card": 2})), 1));
    let writes = [&[ann, Write::Delete][..], &[bo, Write::Delete], &[put(json!({"name": "Cy"}))]];
    assert_eq!(beside_an_epoch("lww", writes, true), (Some(json!({"name": "Cy"})), 2));
}

#[test]
fn a_late_settlement_ends_only_the_candidates_that_its_writer_saw() {
    let conflict = |world: &mut World, prices: [u32; 2]| {
        world.edges[1].settle(&mut world.core);
        world.edges[1].write(&board(), Write::Patch(json!({"price": prices[0]}))).unwrap();
        world.core.write(&board(), Write::Patch(json!({"price": prices[1]}))).unwrap();
        world.edges[1].settle(&mut world.core);
    };
    for has_other_candidates in [false, true] {
        let mut world = World::new(1, &[("boards", "lww")]);
        world.core.write(&board(), Write::Patch(json!({"price": 10}))).unwrap();
        conflict(&mut world, [11, 12]);
        world.settle();
        let conflicts = [("/price".to_owned(), Settled::Value(json!(11)))].into();
        world.edges[0].write(&board(), Write::Settle(Settlement { conflicts, ..Settlement::default() })).unwrap();
        if has_other_candidates {
            conflict(&mut world, [70, 80]);
        }
        let epoch = world.core.epoch(&board());
        while world.core.epoch(&board()) == epoch {
            churn(&mut world, 40);
        }
        world.settle();
        assert_eq!(world.core.view(&board()).unwrap().1, u32::from(has_other_candidates));
        assert_eq!(world.edges[0].stranded().len(), usize::from(has_other_candidates));
    }
}

/// The writer of the delete has seen its own unsent change and one of somebody else.
#[test]
fn a_delete_after_unsent_changes_is_sent_anew() {
    let mut world = World::new(1, &[("boards", "lww")]);
    let other = Address { key: "other".parse().unwrap(), ..board() };
    for at in [&board(), &other] {
        world.core.write(at, Write::Put(with_item(None, "first"))).unwrap();
    }
    world.settle();
    world.edges[0].write(&board(), Write::Patch(json!({"mark": 1}))).unwrap();
    world.edges[0].write(&other, Write::Patch(json!({"mark": 1}))).unwrap();
    world.core.write(&other, Write::Patch(json!({"who": "somebody"}))).unwrap();
    while world.edges[0].pull(&world.core, false, false) {}
    world.edges[0].write(&other, Write::Delete).unwrap();
    churn(&mut world, 40);
    world.settle();
    assert_eq!(world.core.view(&other), None);
    assert_eq!(world.edges[0].view(&other), None);
    assert_eq!(world.edges[0].stranded(), [] as [&str; 0]);
}

/// A delete must not remove what its writer has not seen, also if the document has begun a new epoch.
#[test]
fn a_late_delete_keeps_a_document_that_others_have_changed() {
    let mut world = World::new(1, &[("boards", "lww")]);
    world.core.write(&board(), Write::Put(with_item(None, "first"))).unwrap();
    world.settle();
    world.edges[0].write(&board(), Write::Delete).unwrap();
    churn(&mut world, 40);
    world.settle();
    let (view, _) = world.core.view(&board()).unwrap();
    assert_eq!(view.object().unwrap()["items"], json!(["first"]));
    assert_eq!(world.edges[0].view(&board()).unwrap().0, view);
    assert_eq!(world.edges[0].stranded(), [] as [&str; 0]);
}

/// An edge whose unsent change belongs to an epoch that has ended, and which no longer subscribes to the document.
fn unsubscribed() -> World {
    let mut world = World::new(1, &[("boards", "lww"), ("others", "lww")]);
    world.core.write(&board(), Write::Put(with_item(None, "first"))).unwrap();
    world.settle();
    world.edges[0].write(&board(), Write::Patch(json!({"late": true}))).unwrap();
    churn(&mut world, 40);
    world.edges[0].subscribe(Subscription::only(vec!["others/".parse().unwrap()]).unwrap());
    world
}

#[test]
fn a_change_to_an_ended_epoch_that_the_edge_has_left_waits_for_a_person() {
    let mut world = unsubscribed();
    world.settle();
    let stranded = world.edges[0].stranded();
    assert!(stranded.len() == 1 && stranded[0].contains("does not subscribe"), "{stranded:?}");
}

#[test]
fn a_change_to_an_ended_epoch_is_applied_when_the_edge_subscribes_again() {
    let mut world = unsubscribed();
    world.edges[0].subscribe(Subscription::All);
    world.settle();
    assert_eq!(world.edges[0].stranded(), [] as [&str; 0]);
    let (view, _) = world.core.view(&board()).unwrap();
    assert_eq!(view.object().unwrap()["late"], true);
    assert_eq!(world.edges[0].view(&board()).unwrap().0, view);
}

#[test]
fn a_write_that_is_based_on_an_earlier_epoch_merges() {
    let mut world = World::with_text(&[("boards", "lww")], "/text");
    let body = json!({"text": "one two", "list": [1, 2], "noise": ""});
    world.core.write(&board(), Write::Put(body.as_object().unwrap().clone())).unwrap();
    let base = world.core.etag(&board());
    for _ in 0..3 {
        churn(&mut world, 40);
        world.core.write(&board(), Write::Patch(json!({"text": "one! two", "list": [0, 1, 2]}))).unwrap();
    }
    let typed = insert(7, " three");
    world.core.write_on(&board(), typed, base.clone()).unwrap();
    let put = json!({"text": "one two", "list": [1, 2, 3], "noise": ""});
    world.core.write_on(&board(), Write::Put(put.as_object().unwrap().clone()), base).unwrap();
    let (view, _) = world.core.view(&board()).unwrap();
    let document = view.object().unwrap();
    assert_eq!(document["text"], "one! two three");
    assert_eq!(document["list"], json!([0, 1, 2, 3]));
}

#[test]
fn the_rows_of_a_document_stay_few_however_often_it_is_written() {
    let mut world = World::new(1, &[("boards", "lww")]);
    let mut most = 0;
    for _ in 0..10 {
        churn(&mut world, 200);
        let up_to = world.core.scn();
        world.core.forget(up_to);
        world.core.forget_epochs();
        most = most.max(world.core.rows());
    }
    assert!(most < 200, "{most}");
}

#[test]
fn a_deleted_document_of_a_later_epoch_is_created_again() {
    let mut world = World::new(1, &[("boards", "lww")]);
    churn(&mut world, 60);
    world.core.write(&board(), Write::Delete).unwrap();
    // This edge has never had the document, and does not know its epoch.
    let mut edge = skerry_tests::edge::Edge::new("late", 9, world.core.now_ms, crate::world::bundled());
    edge.settle(&mut world.core);
    edge.write(&board(), Write::Put(with_item(None, "new"))).unwrap();
    edge.settle(&mut world.core);
    assert_eq!(edge.stranded(), [] as [&str; 0]);
    let (view, _) = world.core.view(&board()).unwrap();
    assert_eq!(Value::Object(view.object().unwrap()), json!({"items": ["new"]}));
}

#[test]
fn a_counter_forgets_edges_that_are_gone() {
    let mut world = World::new(1, &[("tally", "counter")]);
    let tally = Address { collection: "tally".parse().unwrap(), key: "one".parse().unwrap() };
    let add = || Write::Operation(json!({"inc": 1}));
    let mut edges: Vec<_> = (2..52)
        .map(|number| {
            let name = format!("shop-{number}");
            let mut edge = skerry_tests::edge::Edge::new(&name, number, world.core.now_ms, crate::world::bundled());
            edge.settle(&mut world.core);
            edge.write(&tally, add()).unwrap();
            edge.settle(&mut world.core);
            edge
        })
        .collect();
    edges[0].write(&tally, add()).unwrap();
    let mut written = 0;
    while world.core.epoch(&tally).get() == 0 {
        world.core.now_ms += 1;
        world.core.write(&tally, add()).unwrap();
        written += 1;
        assert!(written < 1_000, "it never begins a new epoch");
    }
    // One of them comes back with an increment of the epoch before.
    edges[0].settle(&mut world.core);
    assert_eq!(edges[0].stranded(), [] as [&str; 0]);
    let (view, _) = world.core.view(&tally).unwrap();
    assert_eq!(Value::Object(view.object().unwrap()), json!({"value": 51 + written}));
    assert_eq!(edges[0].view(&tally).unwrap().0, view);
}

/// The core's clock stands still, so no writer falls silent.
#[test]
fn a_counter_forgets_a_crowd_of_browsers() {
    let mut world = World::new(1, &[("tally", "counter")]);
    let tally = Address { collection: "tally".parse().unwrap(), key: "one".parse().unwrap() };
    let browsers = skerry_host::evaluate::limits::TRANSIENT_WRITERS_MAX as u64 + 10;
    let mut late = Vec::new();
    for number in 2..browsers + 2 {
        let name = format!("web-{number:024x}");
        let mut edge = skerry_tests::edge::Edge::new(&name, number, world.core.now_ms, crate::world::bundled());
        edge.hello(&world.core);
        edge.write(&tally, Write::Operation(json!({"inc": 1}))).unwrap();
        if number % 500 == 0 {
            late.push(edge);
        } else if world.core.epoch(&tally).get() == 0 {
            edge.push(&mut world.core, false, false);
        } else {
            edge.settle(&mut world.core);
        }
    }
    assert_eq!(world.core.epoch(&tally).get(), 1);
    late.iter_mut().for_each(|edge| edge.settle(&mut world.core));
    assert_eq!(Value::Object(world.core.view(&tally).unwrap().0.object().unwrap()), json!({"value": browsers}));
}

#[test]
fn a_late_patch_follows_a_card_to_another_list_and_blends_no_records() {
    let card = |title: &str| json!([{"id": 1, "title": title}]);
    let slot = json!({"who": "ann", "vegan": true});
    let writes = [json!({"todo": card("new")}), json!({"todo": card("newer")}), json!({ "slot": slot })];
    let others = json!({"todo": [], "done": card("old"), "slot": {"who": "bo", "paid": true}});
    let found =
        across_an_epoch("lww", json!({"todo": card("old"), "done": []}), writes.map(Write::Patch).into(), others);
    assert_eq!(found, (json!({"todo": [], "done": card("newer"), "slot": slot}), vec![]));
}

#[test]
fn the_values_that_late_writes_replace_stay_candidates() {
    let mut world = World::new(1, &[("boards", "lww")]);
    let price = |price: u32| Write::Patch(json!({ "price": price }));
    world.core.write(&board(), price(0)).unwrap();
    world.settle();
    for (edge, value) in [(0, 1), (0, 2), (1, 50)] {
        world.edges[edge].write(&board(), price(value)).unwrap();
    }
    world.core.write(&board(), price(9)).unwrap();
    while world.core.epoch(&board()) == Epoch::default() {
        churn(&mut world, 40);
    }
    world.edges.iter().for_each(|edge| edge.pass(1_000));
    world.settle();
    let open = json!(world.edges[0].conflicts(&board()));
    let candidates = open["conflicts"][0]["candidates"].as_array().unwrap().iter();
    assert_eq!(candidates.filter_map(|one| one["value"].as_u64()).collect::<BTreeSet<_>>(), [2, 9, 50].into());
}
