//! Deletes: which changes they cover, and which changes bring a document back.

use super::*;

fn two() -> (Replica, Replica) {
    let engine = engine(JsonSettings::default());
    let (mut one, mut two) = (Replica::new(&engine, "one"), Replica::new(&engine, "two"));
    one.put(json!({"a": 1, "old": {"x": 1}}));
    two.pull(&one);
    (one, two)
}

#[test]
fn a_repeated_delete_changes_nothing() {
    let (mut one, mut two) = two();
    assert!(one.delete().is_some());
    assert!(one.delete().is_none());
    assert_eq!(one.read(), Value::Null);
    assert!(two.pull(&one));
    assert!(!two.pull(&one));
    assert_eq!((two.read(), two.document.version()), (Value::Null, one.document.version()));
    assert!(two.delete().is_none());
    assert_eq!(two.document.conflicts().unwrap(), ConflictSet::default());
}

#[test]
fn a_delete_before_the_first_write_changes_nothing() {
    for engine in [engine(JsonSettings::default()), templated()] {
        assert!(Replica::new(&engine, "one").delete().is_none());
    }
}

#[test]
fn a_concurrent_write_brings_the_document_back() {
    let (mut one, mut two) = two();
    one.delete();
    two.patch(json!({"a": 2}));
    exchange(&mut one, &mut two);
    assert_eq!(one.read(), json!({"a": 2, "old": {"x": 1}}));
    let (mut three, mut four) = self::two();
    three.delete();
    four.patch(json!({"a": 2}));
    three.pull(&four);
    assert_eq!(three.read(), json!({"a": 2, "old": {"x": 1}}), "the same in the other order");
    four.delete();
    three.pull(&four);
    assert_eq!(three.read(), Value::Null, "a delete that saw both writes");
}

#[test]
fn a_document_that_is_created_again_has_only_the_new_fields() {
    let (mut one, _) = two();
    one.delete();
    assert!(one.put(json!({"a": 1})).is_some());
    assert_eq!(one.read(), json!({"a": 1}));
    one.delete();
    assert!(one.put(json!({"a": 1})).is_some(), "also with the old content");
    assert_eq!(one.read(), json!({"a": 1}));
    one.delete();
    one.patch(json!({"b": {"c": 2}}));
    assert_eq!(one.read(), json!({"b": {"c": 2}}));
    one.delete();
    one.put(json!({}));
    assert_eq!(one.read(), json!({}));
    one.delete();
    one.put(json!({}));
    assert_eq!(one.read(), json!({}), "an empty document over an empty one");
}

#[test]
fn a_delete_of_a_past_version_has_no_effect() {
    let (mut one, _) = two();
    let base = one.document.version();
    one.patch(json!({"a": 2}));
    assert!(one.try_write_at(&base, &Write::Delete).unwrap().is_none());
    let now = one.document.version();
    assert!(one.try_write_at(&now, &Write::Delete).unwrap().is_some());
    assert_eq!(one.read(), Value::Null);
    assert_eq!(json_of(&one.document.view_at(&now, Chooser::Lww).unwrap()), json!({"a": 2, "old": {"x": 1}}));
    assert_eq!(json_of(&one.document.view_at(&one.document.version(), Chooser::Lww).unwrap()), Value::Null);
}

#[test]
fn a_write_to_a_version_before_the_delete_brings_the_document_back() {
    let (mut one, _) = two();
    let base = one.document.version();
    one.delete();
    one.put_at(&base, json!({"a": 5, "old": {"x": 1}}));
    assert_eq!(one.read(), json!({"a": 5, "old": {"x": 1}}));
}

#[test]
fn the_delta_of_a_delete_deletes_the_document_elsewhere() {
    let (mut one, mut two) = two();
    let before = one.document.version();
    let delta = one.delete().unwrap();
    assert_eq!(one.document.delta(&before).unwrap(), delta);
    assert!(two.document.merge(&delta).unwrap());
    assert!(!two.document.merge(&delta).unwrap());
    assert_eq!(two.document.version(), one.document.version());
    let nothing = one.document.delta(&one.document.version()).unwrap();
    assert!(Changes::decode(&nothing).unwrap().is_empty());
}

/// A new edge does not get documents that were deleted earlier.
#[test]
fn a_new_document_by_a_writer_who_did_not_know_the_deleted_one_has_only_the_new_fields() {
    let engine = engine(JsonSettings { template: None, text: vec!["/text".to_owned()] });
    let (mut core, mut edge) = (Replica::new(&engine, "core"), Replica::new(&engine, "edge"));
    core.put(json!({"a": 1, "old": {"x": 1}, "text": "old"}));
    core.delete();
    for delta in
        [edge.put(json!({"a": 2, "text": "new"})).unwrap(), edge.patch(json!({"a": 3, "text": "newer"})).unwrap()]
    {
        let before = core.document.version();
        core.document.merge_from(&delta, &edge.author, START_MS).unwrap();
        core.document.reconcile(&before, &core.author).unwrap();
    }
    assert_eq!(core.read(), json!({"a": 3, "text": "newer"}));
    assert_eq!(core.document.conflicts().unwrap(), ConflictSet::default());
}

#[test]
fn an_edit_of_the_deleted_document_is_a_conflict_with_the_new_one_until_it_is_settled() {
    let (new, old) = (json!({"a": "new", "b": 1}), json!({"a": 1, "old": {"x": 2}}));
    for chosen in [&new, &old] {
        let (mut one, mut two) = two();
        one.delete();
        one.put(json!({"a": "new"}));
        two.patch(json!({"old": {"x": 2}}));
        exchange(&mut one, &mut two);
        two.patch(json!({"b": 1}));
        let renewed = renew::next_epoch(&two.document, Chooser::Lww);
        for document in [two.document.clone(), renewed] {
            two.document = document;
            assert_eq!((two.read(), two.candidates("")), (new.clone(), json!([new, old])));
            intent::settle(&mut two, "", chosen.clone());
            assert_eq!((&two.read(), two.view(Chooser::Lww).conflicts), (chosen, 0));
        }
    }
}

#[test]
fn a_key_that_is_created_again_has_its_template_and_merges_like_a_fresh_one() {
    let engine = templated();
    let [mut one, mut two, mut new] = ["one", "two", "new"].map(|name| Replica::new(&engine, name));
    one.put(json!({"body": "old", "tags": ["old"], "title": "old", "guest": "Ann"}));
    one.delete();
    two.pull(&one);
    one.put(json!({"tags": ["tea"]}));
    assert_eq!(one.read(), json!({"body": "", "items": {}, "tags": ["tea"], "title": "untitled"}));
    two.put(json!({"items": {"jam": 1}}));
    new.put(json!({"body": "new"}));
    exchange(&mut one, &mut two);
    exchange(&mut one, &mut new);
    let merged = json!({"body": "new", "items": {"jam": 1}, "tags": ["tea"], "title": "untitled"});
    assert_eq!((new.read(), new.view(Chooser::Lww).conflicts), (merged, 0));
}
