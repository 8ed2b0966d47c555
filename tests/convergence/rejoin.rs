//! Edges that were offline for longer than the change feed reaches back. They compare their documents with the core and
//! get only those that differ.

use std::collections::BTreeMap;

use proptest::prelude::*;
use serde_json::{Map, Value, json};
use skerry_channel::limits::PULL_DOCUMENTS_MAX;
use skerry_channel::message::{Manifest, Pull};
use skerry_channel::pull::{Cursor, Position};
use skerry_channel::subscription::Subscription;
use skerry_host::shard::catalog::CatalogStep;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, CollectionId, DocumentKey, ShardId, VersionId};
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use crate::world::bundled;

type Place = (CollectionId, DocumentKey);

fn at(key: &str) -> Address {
    Address { collection: "items".parse().unwrap(), key: key.parse().unwrap() }
}

fn count(key: &str) -> Address {
    Address { collection: "counts".parse().unwrap(), key: key.parse().unwrap() }
}

fn tags(key: &str) -> Address {
    Address { collection: "tags".parse().unwrap(), key: key.parse().unwrap() }
}

fn fields(value: &Value) -> Map<String, Value> {
    value.as_object().unwrap().clone()
}

fn put(core: &mut Core, key: &str, value: &Value) {
    core.now_ms += 1;
    core.write(&at(key), Write::Put(fields(value))).unwrap();
}

fn core(shards: u16, documents: usize) -> Core {
    let mut core = Core::new(shards, bundled());
    for (name, policy) in [("items", Policy::Lww), ("counts", Policy::Counter), ("tags", Policy::Set)] {
        core.step(&CatalogStep::CreateCollection {
            name: name.parse().unwrap(),
            policy,
            template: None,
            text: Vec::new(),
            settle: false,
            inbox: None,
            local: false,
        });
    }
    (0..documents).for_each(|number| put(&mut core, &format!("k{number:02}"), &json!({"n": number})));
    core
}

#[test]
fn an_edge_gets_only_different_documents_and_keeps_its_own_changes() {
    let mut core = core(2, 60);
    let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    assert_eq!(edge.received, 60);
    edge.write(&at("k05"), Write::Put(fields(&json!({"n": "own"})))).unwrap();
    edge.write(&at("own"), Write::Put(fields(&json!({"n": "own"})))).unwrap();
    for key in ["k10", "k20", "new"] {
        put(&mut core, key, &json!({"n": "later"}));
    }
    for key in ["k30", "k31"] {
        core.write(&at(key), Write::Delete).unwrap();
    }
    core.forget(core.scn());
    edge.settle(&mut core);
    assert_eq!(edge.received, 60 + 5, "three changed documents, and two that the edge had written itself");
    for key in ["k05", "k10", "k20", "k30", "k31", "k59", "new", "own"] {
        assert_eq!(edge.view(&at(key)), core.view(&at(key)), "{key}");
    }
    assert_eq!(edge.stranded(), [] as [&str; 0]);
    core.forget(core.scn());
    edge.settle(&mut core);
    assert_eq!(edge.received, 65);
}

/// The first batch ends between two versions of a document. The feed has lost the entry of the first one, but its row stays,
/// because the second one is stored as a difference to it.
#[test]
fn an_edge_that_returns_after_the_history_window_gets_each_document_once() {
    let long = "a long text ".repeat(50);
    for (document, writes) in [
        (at("long"), [json!({"text": long}), json!({"n": 1}), json!({"n": 2})].map(Write::Patch)),
        (tags("long"), [json!({"add": long}), json!({"add": "b"}), json!({"add": "c"})].map(Write::Operation)),
    ] {
        let [known, missed, last] = writes;
        let mut core = core(1, 0);
        core.write(&document, known).unwrap();
        let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
        edge.settle(&mut core);
        core.write(&document, missed).unwrap();
        (0..PULL_DOCUMENTS_MAX).for_each(|key| put(&mut core, &key.to_string(), &json!({})));
        core.write(&document, last).unwrap();
        core.forget_versions();
        edge.settle(&mut core);
        assert_eq!(edge.view(&document), core.view(&document));
        assert_eq!(edge.received, 1 + PULL_DOCUMENTS_MAX + 1);
        edge.write(&document, Write::Delete).unwrap();
        edge.settle(&mut core);
        assert_eq!(core.view(&document), None, "the edge has seen all changes");
    }
}

/// An edge must not bring back what others deleted while it was away for longer than the rejoin window.
#[test]
fn late_changes_to_documents_deleted_long_ago_are_stranded() {
    let mut core = core(1, 3);
    let increment = || Write::Operation(json!({"inc": 1}));
    core.write(&count("visits"), increment()).unwrap();
    let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    for deleted in [at("k01"), at("k02"), count("visits")] {
        core.write(&deleted, Write::Delete).unwrap();
    }
    core.forget(core.scn());
    edge.write(&at("k01"), Write::Patch(json!({"n": "late"}))).unwrap();
    edge.write(&count("visits"), increment()).unwrap();
    edge.write(&at("k02"), Write::Delete).unwrap();
    edge.settle(&mut core);
    let stranded = edge.stranded();
    assert_eq!(stranded.len(), 2, "{stranded:?}");
    assert!(stranded.iter().all(|why| why.contains("does not have the document any more")), "{stranded:?}");
    for gone in [at("k01"), at("k02"), count("visits")] {
        assert_eq!((core.view(&gone), edge.view(&gone)), (None, None), "{gone:?}");
    }
}

/// A new set under the key of a deleted one must not lose items to a late change that was made to the old one.
#[test]
fn a_late_change_to_a_deleted_set_leaves_the_new_one_alone() {
    let mut core = core(1, 0);
    let add = |item: &str| Write::Operation(json!({ "add": item }));
    ["x", "y"].into_iter().for_each(|item| core.write(&tags("sale"), add(item)).unwrap());
    let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    edge.write(&tags("sale"), add("late")).unwrap();
    core.write(&tags("sale"), Write::Delete).unwrap();
    core.forget(core.scn());
    ["a", "b", "c"].into_iter().for_each(|item| core.write(&tags("sale"), add(item)).unwrap());
    edge.settle(&mut core);
    let items = View::of(&fields(&json!({ "items": ["a", "b", "c"] }))).unwrap();
    assert_eq!([core.view(&tags("sale")), edge.view(&tags("sale"))], [Some((items.clone(), 0)), Some((items, 0))]);
    assert_eq!(edge.stranded().len(), 1);
}

#[test]
fn an_offline_edge_replaces_a_document_that_the_core_forgets_meanwhile() {
    let mut core = core(1, 1);
    let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    edge.write(&at("k00"), Write::Delete).unwrap();
    edge.write(&at("k00"), Write::Put(fields(&json!({"n": "new"})))).unwrap();
    edge.write(&at("k00"), Write::Patch(json!({"m": 1}))).unwrap();
    core.write(&at("k00"), Write::Delete).unwrap();
    core.forget(core.scn());
    edge.settle(&mut core);
    let new = View::of(&fields(&json!({"n": "new", "m": 1}))).unwrap();
    assert_eq!(core.view(&at("k00")), Some((new, 0)), "{:?}", edge.stranded());
}

/// One step of a history in which documents are deleted, forgotten and created anew.
#[derive(Debug, Clone, Copy)]
enum Step {
    Write,
    Change,
    Delete,
    Sync,
    Forget,
}

fn step() -> impl Strategy<Value = (Step, usize, usize, bool)> {
    let kind = prop_oneof![
        3 => Just(Step::Write),
        3 => Just(Step::Change),
        3 => Just(Step::Delete),
        4 => Just(Step::Sync),
        2 => Just(Step::Forget),
    ];
    (kind, 0..3_usize, 0..3_usize, any::<bool>())
}

proptest! {
    /// Two edges and clients of the core write, delete and create the same documents, while the core forgets old ones.
    /// Whatever edges have left of a forgotten document, all show the same in the end, and can still write.
    #[test]
    fn edges_converge_while_the_core_forgets_deleted_documents(steps in prop::collection::vec(step(), 1..50)) {
        let mut core = core(1, 0);
        let mut edges = [1, 2].map(|seed| Edge::new(&format!("shop-{seed}"), seed, core.now_ms, bundled()));
        let (mut moments, mut forgotten) = (Vec::new(), core.scn());
        for (number, (step, writer, key, counts)) in steps.into_iter().enumerate() {
            core.now_ms += 1;
            let place = if counts { count(&key.to_string()) } else { at(&key.to_string()) };
            let write = match step {
                Step::Sync => {
                    edges[writer % 2].settle(&mut core);
                    moments.push(core.scn());
                    continue;
                }
                Step::Forget => {
                    // Mostly, some edges have passed this moment and others have not.
                    if let Some(moment) = moments.get(moments.len() / 2).filter(|moment| **moment > forgotten) {
                        forgotten = *moment;
                        core.forget(forgotten);
                    }
                    continue;
                }
                Step::Delete => Write::Delete,
                Step::Write | Step::Change if counts => Write::Operation(json!({"inc": 1})),
                Step::Write => Write::Put(fields(&json!({ "by": number }))),
                Step::Change => Write::Patch(json!({ format!("f{}", number % 3): number })),
            };
            // A document that does not exist cannot be deleted.
            let _ = match edges.get_mut(writer) {
                Some(edge) => edge.write(&place, write),
                None => core.write(&place, write),
            };
        }
        for _ in 0..2 {
            edges.iter_mut().for_each(|edge| edge.settle(&mut core));
        }
        for place in (0..3).flat_map(|key| [at(&key.to_string()), count(&key.to_string())]) {
            for edge in &mut edges {
                prop_assert_eq!(edge.view(&place), core.view(&place), "{:?}", place);
            }
        }
        let before: Vec<_> = edges.iter_mut().map(|edge| edge.stranded().len()).collect();
        for key in 0..3 {
            edges[0].write(&at(&key.to_string()), Write::Put(fields(&json!({ "last": key })))).unwrap();
            edges[0].settle(&mut core);
            edges[1].settle(&mut core);
            let expected = View::of(&fields(&json!({ "last": key }))).unwrap();
            let shown = [core.view(&at(&key.to_string())), edges[1].view(&at(&key.to_string()))];
            let shown = shown.map(|shown| shown.map(|(view, _)| view));
            prop_assert_eq!(shown, [Some(expected.clone()), Some(expected)], "{:?}", edges[0].stranded());
        }
        prop_assert_eq!(edges.iter_mut().map(|edge| edge.stranded().len()).collect::<Vec<_>>(), before);
    }
}

/// Compares a receiver's documents, `held`, with the core's, `step` documents at a time. Returns what the receiver
/// holds afterwards.
fn compare(core: &Core, mut held: BTreeMap<Place, VersionId>, step: usize) -> BTreeMap<Place, VersionId> {
    let subscription = Subscription::All;
    let shard = ShardId::new(0);
    let timeline = core.welcome().timeline;
    let mut cursor = Cursor { timeline, shard, subscription: subscription.digest(), position: Position::Start };
    for _ in 0..1_000 {
        let after = match &cursor.position {
            Position::Start => None,
            Position::Copy { after, .. } => Some(after.clone()),
            Position::Feed { .. } => return held,
        };
        let rest = held.iter().filter(|(place, _)| after.as_ref().is_none_or(|after| *place > after));
        let rest: Vec<_> = rest.map(|((collection, key), version)| (*collection, key.clone(), *version)).collect();
        let manifest = Manifest { shard, more: rest.len() > step, held: rest.into_iter().take(step).collect() };
        assert!(manifest.fits(std::slice::from_ref(&cursor)));
        let pull = Pull {
            replica: "shop".parse().unwrap(),
            subscription: subscription.clone(),
            catalog: CatalogVersion::new(9),
            cursors: vec![cursor],
            manifests: vec![manifest],
            wait_ms: 0,
            bytes: None,
            takes_saved: true,
            takes_patches: true,
            takes_echoes: false,
            takes_compact: false,
            report: None,
        };
        let batch = core.pull(&pull).batches.remove(0);
        for place in batch.gone.unwrap() {
            assert!(held.remove(&place).is_some(), "the receiver does not hold {place:?}");
        }
        for document in batch.documents {
            let before = held.insert((document.collection, document.key), document.version);
            assert_ne!(before, Some(document.version), "the receiver holds this version already");
        }
        cursor = batch.to;
    }
    panic!("the comparison does not end");
}

proptest! {
    #[test]
    fn a_comparison_ends_with_the_documents_of_the_core(
        step in 1..9_usize,
        fates in prop::collection::vec((0..3_u8, 0..3_u8), 30),
        phantoms in prop::collection::btree_set("[a-z][0-9]", 0..6),
    ) {
        let mut core = core(1, 30);
        let before = compare(&core, BTreeMap::new(), 1);
        for (number, (change, _)) in fates.iter().enumerate() {
            let key = format!("k{number:02}");
            match change {
                0 => {}
                1 => put(&mut core, &key, &json!({"n": "changed"})),
                _ => core.write(&at(&key), Write::Delete).unwrap(),
            }
        }
        put(&mut core, "j", &json!({}));
        put(&mut core, "z", &json!({}));
        let truth = compare(&core, BTreeMap::new(), 1);
        let mut held = BTreeMap::new();
        for ((place, version), (_, fate)) in before.iter().zip(&fates) {
            let version = match fate {
                0 => continue,
                1 => version,
                _ => truth.get(place).unwrap_or(version),
            };
            held.insert(place.clone(), *version);
        }
        let collection = before.keys().next().unwrap().0;
        held.extend(phantoms.iter().map(|key| ((collection, key.parse().unwrap()), VersionId::ZERO)));
        prop_assert_eq!(compare(&core, held, step), truth);
    }
}
