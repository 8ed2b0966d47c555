//! Reading a first change directly must give what merging it gives, and writing it directly what a transaction gives.

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{Change, ExpandedChange, ObjType, ScalarValue};
use proptest::prelude::*;

use super::*;

fn with_text() -> JsonEngine {
    engine(JsonSettings { template: None, text: vec!["/body".to_owned()] })
}

fn created(engine: &JsonEngine, document: Value) -> Delta {
    Replica::new(engine, "shop").try_write(&Write::Put(object(document)), Chooser::Lww).unwrap().unwrap()
}

/// Whether a delta is read directly. If so, checks that a merge agrees, also after saving and loading.
#[track_caller]
fn is_read_directly(engine: &JsonEngine, delta: &Delta, now_ms: i64) -> bool {
    let Some(first) = engine.first_version(delta, &author("shop"), now_ms) else { return false };
    let linked = engine.first_linked_version(delta).unwrap();
    assert_eq!((&linked.view, &linked.seen, &linked.delta), (&first.view, &first.seen, &first.delta));
    let mut merged = engine.empty();
    assert_eq!(merged.merge_from(delta, &author("shop"), now_ms).unwrap(), first.delta);
    for document in [engine.load(&merged.save()).unwrap(), merged] {
        let viewed = document.view(Chooser::Lww).unwrap();
        assert_eq!((viewed.view.as_ref(), viewed.conflicts), (Some(&first.view), 0));
        assert_eq!(document.version(), first.seen);
    }
    true
}

fn edited(delta: &Delta, edit: impl FnOnce(&mut ExpandedChange)) -> Delta {
    let mut change = chunk::decode(&Changes::decode(delta).unwrap().chunks[0]).unwrap().decode();
    edit(&mut change);
    Changes { chunks: vec![Change::from(change).raw_bytes().to_vec()], ..Changes::default() }.encode()
}

const LATER_MS: i64 = START_MS + 10_000;

#[test]
fn the_documents_that_replicas_create_are_read_directly() {
    let engine = with_text();
    for document in [
        json!({"type": "note", "done": false, "created": 1_700_000_000_000_i64, "price": 0.5, "none": null}),
        json!({"body": "größer 🌊", "tags": ["a", ["b", {}], {"c": []}], "inner": {"more": {"deep": -1}}}),
    ] {
        assert!(is_read_directly(&engine, &created(&engine, document), LATER_MS));
    }
}

#[test]
fn what_a_merge_would_refuse_or_correct_is_left_to_it() {
    let engine = with_text();
    let delta = created(&engine, json!({"a": 1, "b": [2, 3]}));
    let is_left = |delta: &Delta| !is_read_directly(&engine, delta, LATER_MS);
    assert!(engine.first_version(&delta, &author("van"), LATER_MS).is_none(), "another edge has sent it");
    assert!(!is_read_directly(&engine, &delta, START_MS - 3_600_000), "it comes from the future");
    assert!(!is_read_directly(&templated(), &delta, LATER_MS), "it lacks the template");
    assert!(is_left(&edited(&delta, |change| change.seq = 2)));
    assert!(is_left(&edited(&delta, |change| change.deps.push(ChangeHash([1; 32])))));
    assert!(is_left(&edited(&delta, |change| change.operations.push(change.operations[0].clone()))));
    assert!(is_left(&edited(&delta, |change| change.operations[0].key = Key::Map("$serde_json::private::x".into()))));
}

#[test]
fn a_document_can_be_written_whatever_time_its_first_change_has() {
    let engine = with_text();
    let delta = created(&engine, json!({"a": 1}));
    for time in [i64::MIN, -(i64::MAX / 2), 0, i64::MAX / 2, i64::MAX] {
        let (delta, mut core) = (edited(&delta, |change| change.time = time), Replica::new(&engine, "core"));
        let is_taken = core.document.merge_from(&delta, &author("shop"), LATER_MS).is_ok();
        assert!(is_taken || !is_read_directly(&engine, &delta, LATER_MS));
        core.try_write(&Write::Put(object(json!({"a": 2}))), Chooser::Lww).unwrap();
        engine.load(&core.document.save()).unwrap();
    }
}

/// Automerge decodes some changes that it would encode differently, and so under another hash.
#[test]
fn a_change_with_any_byte_replaced_is_read_directly_only_if_a_merge_agrees() {
    use sha2::{Digest, Sha256};
    let engine = with_text();
    let delta = created(&engine, json!({"a": 1, "b": [2, {"c": "d"}], "body": "ef"}));
    let chunk = Changes::decode(&delta).unwrap().chunks.remove(0);
    let mut read = 0;
    for (at, byte) in (9..chunk.len()).flat_map(|at| [0, 1, 2, 3, 0x14, 0x7e, 0x7f].map(|byte| (at, byte))) {
        let mut other = chunk.clone();
        other[at] = byte;
        let hash = Sha256::digest(&other[8..]);
        other[4..8].copy_from_slice(&hash[..4]);
        let other = Changes { chunks: vec![other], ..Changes::default() }.encode();
        read += usize::from(is_read_directly(&engine, &other, LATER_MS));
    }
    assert!(read > 20, "{read}");
}

/// An operation as its container, its field or the item before it, its action, and whether it inserts.
fn operations() -> impl Strategy<Value = Vec<(u64, Result<&'static str, u64>, OpType, bool)>> {
    let action = prop_oneof![
        proptest::sample::select(vec![ObjType::Map, ObjType::List, ObjType::Text]).prop_map(OpType::Make),
        ".{0,2}".prop_map(|text| OpType::Put(ScalarValue::Str(text.into()))),
        any::<i64>().prop_map(|number| OpType::Put(ScalarValue::Int(number))),
        any::<u64>().prop_map(|bits| OpType::Put(ScalarValue::F64(f64::from_bits(bits)))),
    ];
    let field = (0..3_u64, proptest::sample::select(vec!["", "a", "b", "é"]).prop_map(Ok));
    let place =
        prop_oneof![(field, Just(false)), ((1..3_u64, (0..4_u64).prop_map(Err)), proptest::bool::weighted(0.9))];
    let operation = (place, action).prop_map(|(((container, key), insert), action)| (container, key, action, insert));
    proptest::collection::vec(operation, 1..30)
}

/// Whether a PUT is written directly. If so, checks that a transaction agrees.
#[track_caller]
fn is_written_directly(engine: &JsonEngine, document: Value, time_ms: i64, has_legacy_core: bool) -> bool {
    let (write, author) = (Write::Put(object(document)), author("shop"));
    let context = WriteContext { author: &author, time_ms, number: Some(300), base: None, seen: None };
    let basis = Basis::without_resolver(true).with_legacy_core(has_legacy_core);
    let Some(first) = engine.first_write(&write, &context, basis) else { return false };
    let mut written = engine.empty();
    let delta = written.apply_seen(&write, &context, basis).unwrap().unwrap();
    let view = written.view(Chooser::Lww).unwrap().view.unwrap();
    assert_eq!(first, FirstVersion { view, seen: written.version(), delta });
    true
}

#[test]
fn what_a_transaction_would_refuse_or_correct_is_left_to_it() {
    let is_left = |document| !is_written_directly(&with_text(), document, START_MS, false);
    assert!(is_left(json!({"a": u64::MAX})));
    assert!(is_left(json!({"$serde_json::private::x": 1})));
    assert!(is_left(json!({"a": "x".repeat(crate::limits::DOCUMENT_BYTES_MAX)})));
    assert!(is_left(json!({"body": "x".repeat(limits::PLAIN_OPERATIONS_MAX)})));
    assert!(!is_written_directly(&with_text(), json!({"a": 1}), 5_000, false), "the time would count as seconds");
    assert!(!is_written_directly(&templated(), json!({"a": 1}), START_MS, false));
    let mut deep = json!({"a": 1});
    for depth in 1..crate::limits::DOCUMENT_DEPTH_MAX + 2 {
        assert_eq!(is_left(deep.clone()), depth > crate::limits::DOCUMENT_DEPTH_MAX);
        deep = json!({"a": deep});
    }
}

fn objects(fields: impl Strategy<Value = Value>, fewest: usize) -> impl Strategy<Value = Value> {
    let names = proptest::sample::select(vec!["", "a", "b", "0", "a/b", "\u{ffff}", "🌊"]);
    proptest::collection::vec((names, fields), fewest..6).prop_map(Value::from_iter)
}

fn values() -> impl Strategy<Value = Value> {
    let special =
        vec![json!(null), json!(true), json!(false), json!(7.0), json!(-0.0), json!(1e300), json!("e\u{301}\0")];
    let scalars = prop_oneof![
        proptest::sample::select(special),
        any::<i32>().prop_map(Value::from),
        (-1e9..1e9_f64).prop_map(Value::from),
        ".{0,30}".prop_map(Value::from),
    ];
    scalars.prop_recursive(4, 40, 5, |inner| {
        prop_oneof![proptest::collection::vec(inner.clone(), 0..5).prop_map(Value::Array), objects(inner, 0)]
    })
}

proptest! {
    #[test]
    fn a_first_put_has_the_bytes_of_a_transaction(document in objects(values(), 1), has_legacy_core: bool) {
        let text = ["/a", "/a/b", "/b/0", "/b/a", "/"].map(str::to_owned).to_vec();
        let engine = engine(JsonSettings { template: None, text });
        prop_assert!(is_written_directly(&engine, document, START_MS, has_legacy_core));
    }

    /// Tries one operation after the other, and keeps those with which the change is still read directly.
    #[test]
    fn any_operations_are_read_directly_only_if_a_merge_agrees(operations in operations()) {
        let engine = with_text();
        let mut delta = edited(&created(&engine, json!({"a": 1})), |change| change.operations.clear());
        for (container, key, action, insert) in operations {
            let longer = edited(&delta, |change| {
                let id = |counter| OpId::new(counter, &change.actor_id);
                let obj = if container == 0 { ObjectId::Root } else { ObjectId::Id(id(container)) };
                let key = match key {
                    Ok(name) => Key::Map(name.into()),
                    Err(0) => Key::head(),
                    Err(after) => Key::Seq(ElementId::Id(id(after))),
                };
                change.operations.push(Op { action, obj, key, pred: Vec::new().into(), insert });
            });
            if is_read_directly(&engine, &longer, LATER_MS) {
                delta = longer;
            }
        }
    }
}
