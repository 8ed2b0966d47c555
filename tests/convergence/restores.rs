//! A form is open while its order is deleted and restored. The edge hears only of the deletion, and saves the form without a base.

use serde_json::{Value, json};
use skerry_host::shard::catalog::CatalogStep;
use skerry_host::shard::catalog::restores::RestoreStep;
use skerry_host::shard::format::Format;
use skerry_model::Nonce;
use skerry_model::document::View;
use skerry_model::engine::Write;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use crate::world::bundled;

#[derive(Debug, Clone, Copy)]
enum Deleted {
    Document,
    Collection,
}

fn at() -> Address {
    Address::new("orders", "1").unwrap()
}

fn order(lines: &[&str]) -> Write {
    Write::Put(json!({ "lines": lines }).as_object().unwrap().clone())
}

fn lines(core: &Core) -> Value {
    core.view(&at()).unwrap().0.object().unwrap()["lines"].take()
}

fn create_collection(core: &mut Core) {
    core.step(&CatalogStep::CreateCollection {
        name: at().collection,
        policy: "lww".parse().unwrap(),
        template: Some(View::of(json!({ "lines": [] }).as_object().unwrap()).unwrap()),
        text: Vec::new(),
        settle: false,
        inbox: None,
        local: false,
    });
}

/// A core and an edge that have both had the order with a pump, and have no order now.
fn after_deletion(deleted: Deleted) -> (Core, Edge) {
    let mut core = Core::new(1, bundled());
    core.step(&CatalogStep::RaiseFormat(Format::newest()));
    create_collection(&mut core);
    core.write(&at(), order(&["pump"])).unwrap();
    let mut edge = Edge::new("van", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    match deleted {
        Deleted::Document => core.write(&at(), Write::Delete).unwrap(),
        Deleted::Collection => {
            core.step(&CatalogStep::DeleteCollection { name: at().collection });
            create_collection(&mut core);
        }
    }
    edge.settle(&mut core);
    assert_eq!(edge.view(&at()), None);
    (core, edge)
}

#[test]
fn a_stale_save_doubles_no_item_of_a_restored_document() {
    for deleted in [Deleted::Document, Deleted::Collection] {
        for save in [order(&["pump", "seal"]), Write::Patch(json!({ "lines": ["pump", "seal"] }))] {
            let (mut core, mut edge) = after_deletion(deleted);
            edge.write(&at(), save).unwrap();
            core.restore_document(&at(), order(&["pump"])).unwrap();
            edge.settle(&mut core);
            assert_eq!(lines(&core), json!(["pump"]), "{deleted:?}");
            let [work] = &edge.offers()[..] else { panic!("{deleted:?}: {:?}", edge.stranded()) };
            assert!(core.apply("van", work).unwrap_err().detail.contains("choose its fields"));
            edge.retry_all();
            edge.settle(&mut core);
            assert_eq!((lines(&core), edge.stranded().len()), (json!(["pump"]), 1), "{deleted:?}");
        }
    }
}

#[test]
fn a_stale_save_doubles_no_item_after_further_epochs() {
    for deleted in [Deleted::Document, Deleted::Collection] {
        for epochs in 1..=2 {
            let (mut core, mut edge) = after_deletion(deleted);
            edge.write(&at(), order(&["pump", "seal"])).unwrap();
            core.restore_document(&at(), order(&["pump"])).unwrap();
            for _ in 0..epochs {
                core.begin_epoch(&at()).unwrap();
            }
            edge.settle(&mut core);
            assert_eq!((lines(&core), edge.stranded().len()), (json!(["pump"]), 1), "{deleted:?}, {epochs}");
        }
    }
}

/// Only the writes of an administrator name their restore.
#[test]
fn a_stale_save_doubles_no_item_that_another_writer_has_restored() {
    let id = Nonce::from_bytes([2; 16]);
    let fence = |step| CatalogStep::Restore { name: at().collection, step };
    let (mut core, mut edge) = after_deletion(Deleted::Document);
    edge.write(&at(), order(&["pump", "seal"])).unwrap();
    core.step(&fence(RestoreStep::Begin(id)));
    core.write(&at(), order(&["pump"])).unwrap();
    core.step(&fence(RestoreStep::Finish(id)));
    edge.settle(&mut core);
    assert_eq!((lines(&core), edge.stranded().len()), (json!(["pump"]), 1));
}

#[test]
fn a_person_can_only_add_the_new_fields_of_a_stale_save() {
    let form = |text: &str| Write::Put(serde_json::from_str(text).unwrap());
    let restored = r#"{"lines": ["pump"], "parts": [{"name": "rope", "count": 1}]}"#;
    let edited = r#"{"lines": ["pump"], "parts": [{"name": "rope", "count": 5}]}"#;
    let extended = r#"{"lines": ["pump"], "parts": [{"name": "rope", "count": 1}], "note": "paid"}"#;
    for (saved, expected) in [(edited, restored), (extended, extended)] {
        for is_retried in [false, true] {
            let (mut core, mut edge) = after_deletion(Deleted::Document);
            edge.write(&at(), form(saved)).unwrap();
            core.restore_document(&at(), form(restored)).unwrap();
            edge.settle(&mut core);
            if is_retried {
                edge.retry_all();
            } else {
                assert_eq!(core.apply("van", &edge.offers()[0]).is_ok(), saved == expected);
            }
            edge.settle(&mut core);
            assert_eq!(Write::Put(core.view(&at()).unwrap().0.object().unwrap()), form(expected), "{is_retried}");
        }
    }
}

#[test]
fn a_linked_cluster_knows_that_a_document_is_restored() {
    let mut home = Core::city(1, "berlin", bundled());
    let mut linked = Core::city(2, "munich", bundled());
    create_collection(&mut home);
    home.follow(&linked);
    linked.follow(&home);
    let mut edge = Edge::new("van", 1, linked.now_ms, bundled());
    edge.settle(&mut linked);
    edge.write(&at(), order(&["pump", "seal"])).unwrap();
    home.restore_document(&at(), order(&["pump"])).unwrap();
    linked.merge_from(&home, &at());
    edge.settle(&mut linked);
    assert_eq!((lines(&linked), edge.stranded().len()), (json!(["pump"]), 1));
}

#[test]
fn a_save_that_a_linked_cluster_accepts_before_the_restore_arrives_is_listed() {
    let saves = [(&["pump", "seal"][..], 1), (&[], 0)];
    for ((saved, listings), has_new_epoch) in saves.into_iter().flat_map(|save| [(save, false), (save, true)]) {
        let mut home = Core::city(1, "berlin", bundled());
        let mut linked = Core::city(2, "munich", bundled());
        create_collection(&mut home);
        home.follow(&linked);
        linked.follow(&home);
        linked.write(&at(), order(saved)).unwrap();
        home.restore_document(&at(), order(&["pump"])).unwrap();
        if has_new_epoch {
            home.begin_epoch(&at()).unwrap();
        }
        home.merge_from(&linked, &at());
        linked.merge_from(&home, &at());
        assert_eq!(lines(&home), lines(&linked));
        assert_eq!(home.listed().len(), listings, "{saved:?}, {has_new_epoch}: {}", lines(&home));
    }
}

#[test]
fn a_creation_that_is_no_restore_still_merges() {
    for deleted in [Deleted::Document, Deleted::Collection] {
        let (mut core, mut edge) = after_deletion(deleted);
        edge.write(&at(), order(&["seal"])).unwrap();
        core.write(&at(), order(&["valve"])).unwrap();
        edge.settle(&mut core);
        assert_eq!((lines(&core).as_array().unwrap().len(), edge.stranded()), (2, Vec::new()), "{deleted:?}");
    }
}

#[test]
fn an_edge_that_has_seen_the_restored_document_may_replace_it() {
    let (mut core, mut edge) = after_deletion(Deleted::Document);
    core.restore_document(&at(), order(&["pump"])).unwrap();
    edge.settle(&mut core);
    edge.write(&at(), Write::Delete).unwrap();
    edge.write(&at(), order(&["seal"])).unwrap();
    core.write(&at(), order(&["pump", "valve"])).unwrap();
    edge.settle(&mut core);
    assert_eq!((lines(&core), edge.stranded()), (json!(["seal"]), Vec::new()));
}
