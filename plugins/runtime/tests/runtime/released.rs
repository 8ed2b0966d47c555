//! Components that were built for version 1.1 of the contract, and that users have deployed, run unchanged.

use serde_json::{Value, json};
use skerry_guest::laws::decision;
use skerry_model::policy::{ConflictSet, Resolver as _};
use skerry_runtime::{Runtime, RuntimeProfile, guest_conflicts, guest_resolution};

#[track_caller]
fn check(component: &[u8], example: &str) {
    let resolver = Runtime::new(RuntimeProfile::newest()).unwrap().compile_resolver(component).unwrap();
    assert!(resolver.resolves_fields() && resolver.documents().is_none());
    let set: ConflictSet = serde_json::from_str(example).unwrap();
    let decided = decision(&guest_conflicts(&set), &guest_resolution(resolver.resolve(&set).unwrap())).unwrap();
    assert_eq!(json!(decided), serde_json::from_str::<Value>(example).unwrap()["expect"]);
}

#[test]
fn released_resolvers_decide_their_examples() {
    check(include_bytes!("../released/stock.wasm"), include_str!("../../../standard/stock/conflicts/oversold.json"));
    check(
        include_bytes!("../released/calendar-booking.wasm"),
        include_str!("../../../standard/calendar-booking/conflicts/one-slot.json"),
    );
}
