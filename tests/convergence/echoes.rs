//! The feed does not send an edge the content of its own changes.

use serde_json::json;
use skerry_host::shard::catalog::CatalogStep;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::request::Address;
use skerry_tests::core::Core;
use skerry_tests::edge::Edge;

use crate::world::bundled;

fn at() -> Address {
    Address::new("items", "rope").unwrap()
}

fn world() -> (Core, Edge) {
    let mut core = Core::new(1, bundled());
    let (name, policy, text) = (at().collection, Policy::Lww, Vec::new());
    core.step(&CatalogStep::CreateCollection {
        name,
        policy,
        template: None,
        text,
        settle: false,
        inbox: None,
        local: false,
    });
    let mut edge = Edge::new("shop", 1, core.now_ms, bundled());
    edge.settle(&mut core);
    (core, edge)
}

fn set(edge: &mut Edge, field: &str) {
    edge.write(&at(), Write::Patch(json!({ field: 1 }))).unwrap();
}

#[track_caller]
fn check_settled(core: &mut Core, edge: &mut Edge, expected: &str) {
    edge.settle(core);
    assert_eq!(edge.view(&at()).unwrap().0.bytes(), expected);
    assert_eq!(edge.view(&at()), core.view(&at()));
}

#[test]
fn a_creation_returns_without_content_and_an_edit_with_only_its_view() {
    let (mut core, mut edge) = world();
    set(&mut edge, "a");
    check_settled(&mut core, &mut edge, r#"{"a":1}"#);
    assert_eq!((edge.received, edge.received_bytes), (1, 0));
    edge.crash();
    set(&mut edge, "b");
    set(&mut edge, "c");
    let view = r#"{"a":1,"b":1,"c":1}"#;
    check_settled(&mut core, &mut edge, view);
    assert_eq!((edge.received, edge.received_bytes), (2, view.len()));
}

#[test]
fn an_echo_is_understood_without_its_verdict_and_below_a_later_edit() {
    let (mut core, mut edge) = world();
    set(&mut edge, "a");
    edge.push(&mut core, true, false);
    set(&mut edge, "b");
    edge.pull(&core, false, false);
    assert!(!edge.pull(&core, false, false));
    assert_eq!(edge.received_bytes, 0);
    check_settled(&mut core, &mut edge, r#"{"a":1,"b":1}"#);
}

#[test]
fn a_copy_of_the_folder_gets_the_content() {
    let (mut core, mut edge) = world();
    let mut twin = edge.copy(2);
    set(&mut edge, "a");
    edge.settle(&mut core);
    check_settled(&mut core, &mut twin, r#"{"a":1}"#);
}
