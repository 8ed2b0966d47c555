//! Edits that the generated cases lack: equal values on both sides, and items that are replaced or moved.

use serde_json::{Value, json};
use skerry_model::engine::Write;

use super::STOCK;
use super::outcome::Outcome;
use super::play::{EDGE, Play, STEP_MS, Setup, at};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Route {
    Direct,
    Epoch,
    Retry,
    Apply,
}

const DETOURS: [Route; 3] = [Route::Epoch, Route::Retry, Route::Apply];

/// Patches of the order. Null stands for a delete, and a patch with `splice` for that operation.
struct Example {
    policy: &'static str,
    shared: Value,
    others: Vec<Value>,
    /// These are later than the others.
    own: Vec<Value>,
}

fn write_of(patch: &Value) -> Write {
    match patch {
        Value::Null => Write::Delete,
        _ if patch.get("splice").is_some() => Write::Operation(patch.clone()),
        _ => Write::Patch(patch.clone()),
    }
}

fn example<const O: usize, const E: usize>(shared: Value, others: [Value; O], own: [Value; E]) -> Example {
    Example { policy: "lww", shared, others: others.into(), own: own.into() }
}

impl Play {
    /// The outcome, and whether a write still waits for a person.
    fn take(mut self, route: Route) -> (Outcome, bool) {
        self.pass_time();
        match route {
            Route::Direct => {}
            Route::Epoch => self.begin_epoch(),
            Route::Retry => {
                self.refuse();
                self.edge.retry_all();
            }
            Route::Apply => {
                self.refuse();
                let waits = self.edge.offers().iter().any(|work| self.world.core.apply(EDGE, work).is_err());
                return (self.outcome(), waits);
            }
        }
        self.sync();
        let waits = !self.edge.stranded().is_empty();
        (self.outcome(), waits)
    }
}

impl Example {
    fn by(&self, route: Route) -> (Outcome, bool) {
        let mut play = Play::new(Setup::of(self.policy));
        play.world.core.write(&at(), write_of(&self.shared)).unwrap();
        play.sync();
        for patch in &self.others {
            play.world.core.now_ms += 1;
            play.world.core.write(&at(), write_of(patch)).unwrap();
        }
        for patch in &self.own {
            play.edge.pass(STEP_MS);
            play.edge.write(&at(), write_of(patch)).unwrap();
        }
        play.take(route)
    }

    #[track_caller]
    fn is_direct_by(&self, routes: &[Route]) {
        let (direct, _) = self.by(Route::Direct);
        for route in routes {
            let (detour, waits) = self.by(*route);
            assert_eq!((&detour.order, waits), (&direct.order, false), "{route:?}");
        }
    }

    #[track_caller]
    fn waits_by(&self, routes: &[Route]) {
        let (untouched, _) =
            Self { own: Vec::new(), shared: self.shared.clone(), others: self.others.clone(), ..*self }
                .by(Route::Direct);
        for route in routes {
            let (detour, waits) = self.by(*route);
            assert_eq!((&detour.order, waits), (&untouched.order, true), "{route:?}");
        }
    }
}

#[test]
fn a_delete_after_an_edit_of_the_same_edge_stands() {
    example(json!({}), [], [json!({ "note": 1 }), Value::Null]).is_direct_by(&DETOURS);
}

#[test]
fn an_edit_revives_a_document_with_the_edits_that_others_made_before_the_delete() {
    example(json!({}), [json!({ "price": 5 }), Value::Null], [json!({ "note": 1 })])
        .is_direct_by(&[Route::Retry, Route::Apply]);
}

#[test]
fn a_writer_takes_back_only_its_own_values() {
    let item = json!({ "parts": [{ "id": "b" }] });
    let examples = [
        example(json!({}), [json!({ "status": 1 })], [json!({ "status": 2 }), json!({ "status": null })]),
        example(json!({ "parts": [] }), [item.clone()], [item, json!({ "parts": [] })]),
        example(json!({}), [json!({ "parts": ["tea", "x"] })], [json!({ "parts": ["tea"] }), json!({ "parts": [] })]),
        example(json!({}), [json!({ "parts": ["x"] })], [json!({ "parts": ["y"] }), json!({ "parts": null })]),
    ];
    examples.iter().for_each(|example| example.is_direct_by(&[Route::Epoch]));
}

#[test]
fn an_item_that_is_removed_and_added_again_stays_one_item() {
    let parts = |count: u8| json!({ "parts": [{ "id": "b", "count": count }] });
    let example = example(parts(1), [parts(4)], [json!({ "parts": [] }), parts(1)]);
    example.is_direct_by(&[Route::Epoch]);
    example.waits_by(&[Route::Retry, Route::Apply]);
}

#[test]
fn an_item_that_a_later_save_has_brought_is_not_added_again() {
    for item in [json!("valve"), json!({ "cash": 2000 })] {
        let tab = |items: Value| json!({ "tabs": [{ "id": 1, "items": items }, { "id": 2, "items": [] }] });
        let again = tab(json!(["pipe", item, "seal"]));
        let example = example(tab(json!(["pipe"])), [again], [tab(json!(["pipe", item]))]);
        example.is_direct_by(&[Route::Epoch]);
        example.waits_by(&[Route::Retry, Route::Apply]);
        Example { policy: STOCK, ..example }.waits_by(&[Route::Retry, Route::Apply]);
    }
}

#[test]
fn an_equal_item_in_the_base_or_in_another_list_holds_nothing_back() {
    let tabs = |one: Value, two: Value| json!({ "tabs": [{ "id": 1, "items": one }, { "id": 2, "items": two }] });
    let shared = tabs(json!(["beer"]), json!([]));
    let own = tabs(json!(["beer", "beer"]), json!([]));
    example(shared, [tabs(json!(["tea", "beer"]), json!(["beer"]))], [own]).is_direct_by(&DETOURS);
    let counted = json!({ "parts": [{ "id": 1, "count": 2 }] });
    example(json!({ "parts": [{ "id": 1, "count": 1 }] }), [counted.clone()], [counted]).is_direct_by(&DETOURS);
}

#[test]
fn words_that_a_later_save_has_brought_are_not_typed_again() {
    let shared = json!({ "report": "Fix the pump\n" });
    let typed = json!({ "splice": [{ "path": "/report", "at": 8, "insert": "old " }] });
    let saved = |report: &str| example(shared.clone(), [json!({ "report": report })], [typed.clone()]);
    saved("Fix the old pump today\n").waits_by(&[Route::Retry, Route::Apply]);
    saved("Fix the pump\nIt is old\n").is_direct_by(&DETOURS);
}

#[test]
fn the_removal_of_a_word_that_others_have_extended_does_not_wait() {
    let splice = |edit: Value| json!({ "splice": [edit] });
    let extended = splice(json!({ "path": "/report", "at": 12, "insert": "s" }));
    let removed = splice(json!({ "path": "/report", "at": 8, "remove": 4 }));
    let example = example(json!({ "report": "Fix the pump today\n" }), [extended], [removed]);
    example.is_direct_by(&[Route::Retry, Route::Apply]);
}

#[test]
fn an_edit_of_a_record_that_has_lost_does_not_reach_the_winner() {
    let mut play = Play::new(Setup::of("lww"));
    play.edge.write(&at(), Write::Patch(json!({ "booking": { "by": "bob" } }))).unwrap();
    play.edge.write(&at(), Write::Patch(json!({ "booking": { "paid": true } }))).unwrap();
    play.world.core.now_ms += STEP_MS;
    play.world.core.write(&at(), Write::Patch(json!({ "booking": { "by": "ann" } }))).unwrap();
    let (outcome, _) = play.take(Route::Epoch);
    assert_eq!(outcome.order["booking"], json!({ "by": "ann" }));
    assert!(outcome.candidates()["/booking"].contains(r#"{"by":"bob","paid":true}"#), "{:?}", outcome.candidates());
}

#[test]
fn a_patch_follows_an_item_to_another_list() {
    let shared = json!({ "todo": [{ "id": "a", "hours": 1 }], "done": [] });
    let edit = json!({ "todo": [{ "id": "a", "hours": 2 }] });
    let moved = json!({ "todo": [], "done": [{ "id": "a", "hours": 1 }] });
    example(shared.clone(), [moved.clone()], [edit.clone()]).is_direct_by(&DETOURS);
    example(shared, [moved, json!({ "done": [{ "id": "a", "by": "office" }] })], [edit]).waits_by(&DETOURS);
}

#[test]
fn a_patch_brings_back_no_part_of_an_object() {
    let example = example(json!({}), [json!({ "slot": null })], [json!({ "slot": { "hour": 9 } })]);
    example.is_direct_by(&[Route::Epoch]);
    example.waits_by(&[Route::Retry, Route::Apply]);
}

#[test]
fn a_patch_that_only_adds_to_a_missing_object_brings_back_nothing_else() {
    let shared = json!({ "photos": { "first": 1 } });
    let example = example(shared, [json!({ "photos": null })], [json!({ "photos": { "second": 2 } })]);
    example.is_direct_by(&[Route::Epoch]);
    for route in [Route::Retry, Route::Apply] {
        assert_eq!(example.by(route).0.order["photos"], json!({ "second": 2 }), "{route:?}");
    }
}

#[test]
fn an_edit_of_a_removed_item_drops_no_item_in_its_place() {
    let parts = |name: &str, count: u8| json!({ "parts": [{ "name": name, "count": count }] });
    let example = example(parts("rope", 1), [json!({ "parts": [] }), parts("lamp", 1)], [parts("rope", 5)]);
    example.waits_by(&[Route::Epoch, Route::Apply]);
    let (retried, _) = example.by(Route::Retry);
    assert!(retried.candidates()["/parts/0"].iter().any(|item| item.contains("lamp")), "{:?}", retried.candidates());
}

#[test]
fn two_writers_who_remove_a_repeated_word_remove_it_once() {
    for at in [4, 8] {
        let removal = json!({ "splice": [{ "path": "/report", "at": at, "remove": 4 }] });
        let example = example(json!({ "report": "Fix the the pump" }), [removal.clone()], [removal]);
        example.is_direct_by(&DETOURS);
        Example { policy: STOCK, ..example }.is_direct_by(&DETOURS);
    }
}

#[test]
fn a_splice_follows_its_line() {
    let splice = |at: usize, remove: usize, insert: &str| json!({ "splice": [{ "path": "/report", "at": at, "remove": remove, "insert": insert }] });
    let case =
        |shared: &str, others: &str, own| example(json!({ "report": shared }), [json!({ "report": others })], [own]);
    let list = "The pump leaks.\nCall Bob.\nOrder parts.\n";
    case(list, "Call Bob.\nOrder parts.\nThe pump leaks.\n", splice(9, 5, "works")).is_direct_by(&DETOURS);
    case(list, "Call Bob.\n", splice(9, 5, "works")).is_direct_by(&[Route::Epoch]);
    case("Room 1: todo\nRoom 2: todo\n", "Room 2: todo\nRoom 1: todo\n", splice(8, 4, "done")).is_direct_by(&DETOURS);
    case("milk\neggs\n", "milk 2 litres\neggs\n", splice(0, 5, "")).is_direct_by(&[Route::Epoch]);
}

/// The edge has heard of the second order before the epoch, so the epoch itself replaces nothing.
#[test]
fn the_edits_of_a_replaced_document_wait_after_a_later_epoch() {
    let mut play = Play::new(Setup::of("lww"));
    let splice = json!({ "splice": [{ "path": "/report", "at": 0, "insert": "zero " }] });
    for edit in [json!({ "paid": true }), splice] {
        play.edge.write(&at(), write_of(&edit)).unwrap();
    }
    play.world.core.now_ms += STEP_MS;
    play.world.core.write(&at(), Write::Delete).unwrap();
    play.world.core.write(&at(), write_of(&json!({ "report": "new\n" }))).unwrap();
    play.pull();
    play.edge.write(&at(), write_of(&json!({ "seen": true }))).unwrap();
    play.begin_epoch();
    play.sync();
    let order = play.world.core.view(&at()).unwrap().0.object().unwrap();
    assert_eq!(Value::Object(order), json!({ "report": "new\n", "seen": true }));
    let offers = play.edge.offers();
    assert_eq!(offers.len(), 2);
    offers.iter().for_each(|work| play.world.core.apply(EDGE, work).unwrap());
}

#[test]
fn a_save_that_is_sent_twice_counts_once() {
    let mut form = super::order::first();
    form["lines"].as_array_mut().unwrap().push("valve".into());
    let save = || Write::Put(form.as_object().unwrap().clone());
    for route in DETOURS {
        let mut play = Play::new(Setup::of("lww"));
        let base = play.edge.etag(&at());
        (0..2).for_each(|_| play.edge.write_on(&at(), save(), base.clone()).unwrap());
        assert_eq!(play.take(route).0.order, form, "{route:?}");
    }
    let mut play = Play::new(Setup::of("lww"));
    let base = play.world.core.etag(&at());
    play.begin_epoch();
    (0..2).for_each(|_| play.world.core.write_on(&at(), save(), base.clone()).unwrap());
    assert_eq!(play.outcome().order, form);
}

#[test]
fn a_retry_is_not_judged_by_the_document_of_a_lost_core() {
    let mut play = Play::new(Setup::of("lww"));
    play.edge.write(&at(), Write::Patch(json!({ "paid": true }))).unwrap();
    play.restore();
    play.edge.hear_of_restore(&play.world.core, false);
    play.edge.retry_all();
    play.pull();
    play.edge.retry_all();
    assert_eq!(play.outcome().order["paid"], true);
}

#[test]
fn splices_that_two_edges_rebase_at_once_add_no_line() {
    let mut play = Play::new(Setup::of(STOCK));
    play.world.core.write(&at(), Write::Patch(json!({ "report": "" }))).unwrap();
    play.sync();
    let other = &mut play.world.edges[0];
    other.settle(&mut play.world.core);
    let typed = |word: &str| write_of(&json!({ "splice": [{ "path": "/report", "at": 0, "insert": word }] }));
    play.edge.write(&at(), typed("pump ")).unwrap();
    other.write(&at(), typed("pipe ")).unwrap();
    play.world.core.write(&at(), Write::Patch(json!({ "price": 5 }))).unwrap();
    play.begin_epoch();
    play.rebase();
    let other = &mut play.world.edges[0];
    other.push(&mut play.world.core, false, false);
    while other.pull(&play.world.core, false, false) {}
    other.settle(&mut play.world.core);
    let report = play.outcome().order["report"].take();
    assert!(report == "pump pipe " || report == "pipe pump ", "{report}");
}

#[test]
fn a_refused_splice_can_be_applied_after_its_document_was_created_again() {
    let mut play = Play::new(Setup::of("lww"));
    let splice = json!({ "splice": [{ "path": "/report", "at": 0, "insert": "zero " }] });
    play.edge.write(&at(), write_of(&splice)).unwrap();
    play.world.core.write(&at(), Write::Delete).unwrap();
    play.world.core.write(&at(), write_of(&json!({ "report": "one\ntwo\n" }))).unwrap();
    play.pull();
    let (outcome, waits) = play.take(Route::Apply);
    assert_eq!((&outcome.order["report"], waits), (&json!("zero one\ntwo\n"), false));
}
