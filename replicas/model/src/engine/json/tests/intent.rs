//! Everyday situations in which a merge must do more than keep the promises that tests/promises checks.

use automerge::{AutoCommit, AutoSerde};

use super::*;
use crate::engine::{Settled, Settlement};
use crate::ids::Epoch;

/// Two replicas with the same document. The clock of the second one is later.
fn two(document: Value) -> (Replica, Replica) {
    let engine = engine(JsonSettings { template: None, text: vec!["/text".to_owned()] });
    let (mut one, mut two) = (Replica::new(&engine, "one"), Replica::new(&engine, "two").at(100));
    one.put(document);
    two.pull(&one);
    (one, two)
}

/// Both replicas make their patches offline. The first one is the core.
fn merged(document: Value, patches: [&[Value]; 2]) -> Replica {
    let (mut core, mut edge) = two(document);
    patches[0].iter().for_each(|patch| drop(core.patch(patch.clone())));
    patches[1].iter().for_each(|patch| drop(edge.patch(patch.clone())));
    let before = core.document.version();
    core.pull(&edge);
    core.document.reconcile(&before, &core.author).unwrap();
    core
}

/// The field `f` gets these values at two replicas. In both orders it merges without a conflict.
#[track_caller]
fn check(base: Value, one: &[Value], other: &[Value], expected: Value) {
    let [one, other] = [one, other].map(|values| values.iter().map(|value| json!({ "f": value })).collect::<Vec<_>>());
    for patches in [[&one[..], &other], [&other, &one]] {
        let core = merged(json!({ "f": base }), patches);
        assert_eq!((&core.read()["f"], core.view(Chooser::Lww).conflicts), (&expected, 0));
        assert_eq!(json!(AutoSerde::from(&*core.document.document))["f"], expected, "what Automerge clients see");
    }
}

pub(super) fn settle(replica: &mut Replica, path: &str, value: Value) {
    let settlement =
        Settlement { conflicts: [(path.to_owned(), Settled::Value(value))].into(), ..Settlement::default() };
    replica.try_write(&Write::Settle(settlement), Chooser::Lww).unwrap().unwrap();
}

fn card(id: u32, title: &str, done: bool) -> Value {
    json!({"id": id, "title": title, "done": done})
}

#[test]
fn a_moved_item_keeps_its_identity() {
    let [a, b, c] = [1, 2, 3].map(|id| card(id, "old", false));
    let (ticked, renamed, both) = (card(1, "old", true), card(1, "new", false), card(1, "new", true));
    let base = || json!([a, b, c]);
    check(base(), &[json!([c, a, b])], &[json!([c, a, b])], json!([c, a, b]));
    check(base(), &[json!([b, c, ticked])], &[json!([renamed, b, c])], json!([b, c, both]));
    check(base(), &[json!([b, c, a])], &[json!([b, c])], json!([b, c]));
    check(
        base(),
        &[json!([b, c]), json!([b, c, a]), json!([b, c, ticked])],
        &[json!([renamed, b, c])],
        json!([b, c, both]),
    );
    let (done, edited) = (json!({"todo": [], "done": ["tea"]}), json!({"todo": [renamed, b]}));
    check(json!({"todo": ["tea"], "done": []}), std::slice::from_ref(&done), &[done.clone(), json!({})], done.clone());
    check(
        json!({"todo": [a, b]}),
        &[json!({"todo": [b]}), json!({"done": [a]})],
        &[edited],
        json!({"todo": [b], "done": [renamed]}),
    );
    let indented = |item: &Value| json!([{"id": 2, "title": "old", "done": false, "below": [item]}, c]);
    check(base(), &[indented(&a)], &[json!([renamed, b, c])], indented(&renamed));
    let moved = json!({"todo": [b], "done": [ticked]});
    check(json!({"todo": [a, b]}), &[moved], &[json!({"todo": [renamed, b]})], json!({"todo": [b], "done": [both]}));
}

#[test]
fn values_without_an_identity_keep_their_positions() {
    check(json!([0, 1, 0, 0]), &[json!([1, 0, 0, 0])], &[json!([0, 1, 0, 2])], json!([1, 0, 0, 2]));
    check(json!([0, 0, 0]), &[json!([5, 0, 0, 0])], &[json!([0, 7, 0])], json!([5, 7, 0, 0]));
    check(json!([[0, 0], [0, 0]]), &[json!([[1, 0], [0, 0]])], &[json!([[0, 2], [0, 3]])], json!([[1, 2], [0, 3]]));
}

#[test]
fn equal_additions_count_twice_unless_they_have_an_id() {
    let (tea, card) = (json!({"sku": "tea"}), card(1, "a", false));
    check(json!([]), &[json!([tea])], &[json!([tea])], json!([tea, tea]));
    check(json!([]), &[json!([card])], &[json!([card])], json!([card]));
    check(json!([]), &[json!([card]), json!([])], &[json!([card])], json!([card]));
}

#[test]
fn concurrent_creations_merge_unless_they_are_different_records() {
    check(
        Value::Null,
        &[json!({"a": 1, "m": {"x": 1}})],
        &[json!({"b": 2, "m": {"y": 2}})],
        json!({"a": 1, "b": 2, "m": {"x": 1, "y": 2}}),
    );
    let defaults = json!({"mail": false, "push": false, "folders": ["in", "out", "spam"]});
    let (one, other) = (json!({"mail": true}), json!({"push": true, "folders": ["in", "work", "out", "spam"]}));
    let expected = json!({"mail": true, "push": true, "folders": ["in", "work", "out", "spam"]});
    check(Value::Null, &[defaults.clone(), one], &[defaults, other], expected);
    for [one, other] in [
        [json!({"name": "Ash", "phone": 1}), json!({"name": "Birch", "town": "Wick"})],
        [json!({"guest": {"name": "Ash"}, "paid": true}), json!({"guest": {"name": "Birch"}, "seats": 2})],
        [json!([1, 2]), json!([3, 4])],
    ] {
        let core = merged(json!({}), [&[json!({ "f": one })], &[json!({ "f": other })]]);
        assert_eq!((&core.read()["f"], core.candidates("/f").as_array().unwrap().contains(&one)), (&other, true));
    }
}

#[test]
fn a_write_that_is_sent_again_with_its_base_counts_once() {
    let (mut core, _) = two(json!({"tags": ["sea"], "text": "one\n"}));
    let (base, wanted) = (core.document.version(), json!({"tags": ["sea", "boat"], "text": "one\ntwo\n", "new": [1]}));
    for _ in 0..3 {
        core.put_at(&base, wanted.clone());
        assert_eq!((&core.read(), core.view(Chooser::Lww).conflicts), (&wanted, 0));
    }
}

#[test]
fn a_conflict_about_a_word_stays_open_until_that_word_is_written() {
    let text = |text: &str| json!({ "text": text });
    let contested = || {
        let mut core = merged(text("pay 100 now\nAnn"), [&[text("pay 200 now\nAnn")], &[text("pay 150 now\nAnn")]]);
        core.patch(text("please pay 150 now\nBo"));
        assert_eq!(core.candidates("/text"), json!(["please pay 150 now\nBo", "please pay 200 now\nBo"]));
        core
    };
    for wanted in ["please pay 175 now\nBo", "please pay 200 now\nBo", "Bo"] {
        let mut core = contested();
        core.patch(text(wanted));
        assert_eq!((core.read(), core.view(Chooser::Lww).conflicts), (text(wanted), 0));
    }
    for chosen in contested().candidates("/text").as_array().unwrap() {
        let mut core = contested();
        settle(&mut core, "/text", chosen.clone());
        assert_eq!((&core.read()["text"], core.view(Chooser::Lww).conflicts), (chosen, 0));
    }
}

#[test]
fn a_repeated_patch_and_an_autosave_leave_a_conflict_open() {
    let (mut one, mut two) = two(json!({"n": 1, "l": [1]}));
    one.patch(json!({"n": 2}));
    two.patch(json!({"n": 3}));
    exchange(&mut one, &mut two);
    assert_eq!([two.patch(json!({"n": 3})), one.patch(json!({"n": 3, "l": [1]}))], [None, None]);
}

#[test]
fn a_line_that_was_added_and_removed_revives_no_text() {
    let edits = [json!({"text": "- tea\n- jam\n"}), json!({"text": "- tea\n"})];
    assert_eq!(merged(json!({"text": "- tea\n"}), [&[json!({"text": null})], &edits]).read(), json!({}));
}

#[test]
fn a_splice_follows_a_line_that_is_moved() {
    let (mut one, mut two) = two(json!({"text": "- [ ] milk\n- [ ] tea\n- [ ] jam\n"}));
    one.patch(json!({"text": "- [ ] tea\n- [ ] jam\n- [ ] milk\n"}));
    let tick = json!({"splice": [{"path": "/text", "at": 3, "remove": 1, "insert": "x"}]});
    two.try_write(&Write::Operation(tick), Chooser::Lww).unwrap();
    one.pull(&two);
    assert_eq!(one.read()["text"], "- [ ] tea\n- [ ] jam\n- [x] milk\n");
}

/// An Automerge client edits the list `f`.
fn edit_as_client(core: &mut Replica, edit: impl FnOnce(&mut AutoCommit, &automerge::ObjId)) {
    let mut client = AutoCommit::load(&core.document.document.save()).unwrap();
    let (_, list) = client.get(ROOT, "f").unwrap().unwrap();
    edit(&mut client, &list);
    let chunks = vec![client.get_last_local_change().unwrap().raw_bytes().to_vec()];
    let delta = Changes { chunks, ..Changes::default() }.encode();
    core.try_write(&Write::Merge { delta, epoch: Epoch::default() }, Chooser::Lww).unwrap();
}

#[test]
fn an_item_stays_if_a_client_sees_it_twice_and_removes_one() {
    for (removed, expected) in [(&[0][..], "a e b c d"), (&[2], "e a b c d"), (&[2, 0], "a b c d")] {
        let list = |items: &str| json!({ "f": items.split(' ').collect::<Vec<_>>() });
        let (mut core, mut edge) = two(list("a b c d e"));
        core.put(list("e a b c d"));
        edge.put(list("a e b c d"));
        core.pull(&edge);
        edit_as_client(&mut core, |client, list| removed.iter().for_each(|at| client.delete(list, *at).unwrap()));
        assert_eq!(core.read(), list(expected));
        core.put(list("e d c b a"));
        assert_eq!(core.read(), list("e d c b a"));
    }
}

#[test]
fn what_a_legacy_core_has_merged_stays_as_it_is() {
    let engine = engine(JsonSettings { template: None, text: vec!["/text".to_owned()] });
    let [mut one, mut two] = ["one", "two"].map(|name| Replica::new(&engine, name));
    let put = |replica: &mut Replica, document: Value| {
        let (seen, basis) = (replica.read(), Basis::new(Chooser::Json, true).with_legacy_core(true));
        let context = WriteContext {
            author: &replica.author,
            time_ms: START_MS,
            number: None,
            base: None,
            seen: seen.as_object(),
        };
        replica.document.apply_seen(&Write::Put(object(document)), &context, basis).unwrap();
    };
    put(&mut one, json!({"f": ["a", "b", "c"], "o": {}, "text": "10"}));
    two.pull(&one);
    put(&mut one, json!({"f": ["c", "a", "b"], "new": [1], "text": "20"}));
    put(&mut two, json!({"f": ["c", "a", "b"], "new": [2], "o": {"x": 1}, "text": "15"}));
    one.pull(&two);
    let mut stored = json!(AutoSerde::from(&*one.document.document));
    assert_eq!((&one.read(), &stored["text"]), (&stored, &json!("25")));
    one.patch(json!({"other": 1}));
    stored["other"] = json!(1);
    assert_eq!((one.read(), one.view(Chooser::Lww).conflicts), (stored, 1));
}

#[test]
fn edits_inside_a_settled_object_still_merge() {
    let (mut core, mut edge) = two(json!({}));
    core.patch(json!({"slot": {"by": "ann"}}));
    edge.patch(json!({"slot": {"by": "bo"}}));
    core.pull(&edge);
    MergeDocument::conclude(&mut core.document, &core.author, Chooser::Lww, true).unwrap();
    core.patch(json!({"slot": {"paid": true}}));
    edge.patch(json!({"slot": {"guests": 2}}));
    core.pull(&edge);
    let expected = json!({"slot": {"by": "bo", "paid": true, "guests": 2}});
    assert_eq!((core.read(), core.view(Chooser::Lww).conflicts), (expected, 0));
}

#[test]
fn an_item_that_an_automerge_client_moves_gets_each_later_edit() {
    let [a, b] = [1, 2].map(|id| card(id, "old", false));
    let (mut core, mut edge) = two(json!({"f": [a, b]}));
    edit_as_client(&mut core, |client, list| {
        client.delete(list, 0).unwrap();
        client.splice(list, 1, 0, [table::to_automerge(&card(1, "old", true), &mut Vec::new(), &|_| false)]).unwrap();
    });
    for title in ["new", "newer"] {
        edge.put(json!({"f": [card(1, title, false), b]}));
        let before = core.document.version();
        core.pull(&edge);
        core.document.reconcile(&before, &core.author).unwrap();
        assert_eq!((core.read(), core.view(Chooser::Lww).conflicts), (json!({"f": [b, card(1, title, true)]}), 0));
    }
}
