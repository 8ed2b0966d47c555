//! Matching, order, projection, errors and stored bytes, case by case.

use serde_json::{Value, json};

use super::{collection, index, key, page, query, view};
use crate::{Answer, Find, GroupedFind, Index, LiveResult};

#[test]
fn filters_match_as_the_manual_says() {
    #[track_caller]
    fn check(filter: Value, document: Value, expected: bool) {
        assert_eq!(query(&Find::matching(filter)).unwrap().matches(&key("eu-\"1"), &view(&document)), expected);
    }
    check(json!({"a": -0.0}), json!({"a": 0}), true);
    check(json!({"a": {"$lt": 0}}), json!({"a": -0.0}), false);
    check(json!({"a": 1.0}), json!({"a": 1}), true);
    check(json!({"a": {"$gt": 9_007_199_254_740_990_u64}}), json!({"a": 9_007_199_254_740_991_u64}), true);
    check(json!({"a": {"$gt": 1}}), json!({"a": "2"}), false);
    check(json!({"a": {"$gt": 1, "$lt": 5}}), json!({"a": [0, 9]}), true);
    check(json!({"a": {"$elemMatch": {"$gt": 1, "$lt": 5}}}), json!({"a": [0, 9]}), false);
    check(json!({"a": null}), json!({}), true);
    check(json!({"a": {"$ne": 1}}), json!({"a": [1, 2]}), false);
    check(json!({"a": {"$all": []}}), json!({"a": []}), false);
    check(json!({"a.b": 2}), json!({"a": [{"b": 1}, {"b": [2]}]}), true);
    check(json!({"a.0": 1}), json!({"a": [1]}), false);
    check(json!({"a\\.b": 1, "\\$c": 2}), json!({"a.b": 1, "$c": 2}), true);
    check(json!({"b\n": "\0\u{7f}"}), json!({"a": ["\\", "\"}],:"], "b\n": "\0\u{7f}"}), true);
    check(json!({"a": {"😀": 1, "\u{ffff}": 2}}), json!({"a": {"\u{ffff}": 2.0, "😀": 1}}), true);
    check(json!({"$key": {"$regex": "^EU-\"", "$options": "i"}}), json!({}), true);
}

#[test]
fn values_sort_by_type_and_then_by_value() {
    let values = json!([
        null,
        -1e300,
        -1,
        0,
        5e-324,
        2,
        10,
        "",
        "\0",
        "B",
        "a",
        "a\0",
        "a\u{1}",
        "\u{ffff}",
        "😀",
        {},
        [],
        false,
        true
    ]);
    let ascending: Vec<_> = values.as_array().unwrap().iter().map(|value| json!({"a": value})).collect();
    let descending: Vec<_> = ascending.iter().rev().cloned().collect();
    for indexes in [&[][..], &["a"], &["-a"]] {
        for (sort, expected) in [("a", &ascending), ("-a", &descending)] {
            let pages = collection(indexes, descending.clone()).pages(&Find::all().sort([sort]).limit(2)).unwrap();
            let found: Vec<Value> =
                pages.iter().flat_map(|page| &page.documents).map(|found| found.parse().unwrap()).collect();
            assert_eq!(&found, expected);
        }
    }
}

#[test]
fn a_projection_keeps_the_shape_of_the_document() {
    let mut orders = collection(&[], [json!({"a": [{"x": 1, "y": 2}, 3, {}], "b": {"x": 4, "y": 5}, "c": 6, "d": 7})]);
    let found = page(&mut orders, &Find::all().fields(["b.x", "b", "a.x", "c.x", "e"]));
    assert_eq!(found.documents[0].view.to_string(), r#"{"a":[{"x":1},{}],"b":{"x":4,"y":5}}"#);
}

#[test]
fn errors_name_the_cause() {
    #[track_caller]
    fn check(body: Value, expected: &str) {
        let problem = Find::parse(body.to_string().as_bytes()).and_then(|find| query(&find)).unwrap_err();
        assert!(problem.detail.contains(expected), "{problem}");
    }
    check(json!({"filter": {}}), "unknown field `filter`, expected one of `where`");
    check(json!({"where": {"a": {"$like": 1}}}), r#"where: "a": "$like" is not an operator"#);
    check(json!({"where": {"a": {"$gt": null}}}), "$gt needs a number, a string or a boolean");
    check(json!({"where": {"a": {"$in": [{"$regex": "a"}]}}}), "without operators");
    check(json!({"where": {"$or": []}}), "one or more filters");
    check(json!({"where": {"a..b": 1}}), "empty field name");
    check(json!({"where": {"a": 9_007_199_254_740_993_u64}}), "would lose digits");
    check(json!({"where": {"a": {"$regex": "(a{99}){99}"}}}), "size limit");
    check(json!({"where": {"a": {"$in": vec![0; 1_001]}}}), "1000 values");
    check(json!({"where": (0..17).fold(json!({}), |inner, _| json!({"$and": [inner]}))}), "16 levels");
    check(json!({"where": {"a": "x".repeat(1 << 16)}}), "65536 bytes");
    check(json!({"sort": [{"a": "desc"}]}), r#"sort must be a list of paths, like ["shop", "-total"]"#);
    check(json!({"fields": {"a": 1}}), "fields must be a list of paths");
    check(json!({"limit": 0}), "1 to 1000");
    check(json!({"cursor": "x"}), "not valid");
    let cursor = page(&mut collection(&[], [json!({}), json!({})]), &Find::all().limit(1)).cursor;
    check(json!({"cursor": cursor, "sort": ["a"]}), "another query");
    for (fields, expected) in
        [("", "at least one"), ("a,-a", "twice"), ("a[],b[]", "only one"), ("a[].b", "at the end")]
    {
        assert!(index(fields).unwrap_err().detail.contains(expected));
    }
}

#[test]
fn entries_keep_their_stored_bytes() {
    let entries = |fields, document| index(fields).unwrap().entries(&key("k"), &view(&document));
    assert_eq!(entries("a,b,c", json!({"a": "a\0", "c": true})), [b"\x01\x03b\x01\0\x01\x06usvf\0\x03l\0"]);
    assert_eq!(entries("-a", json!({"a": 1})), [b"\x01\xfd\x40\x0f\xff\xff\xff\xff\xff\xff\xfc\x93\xff"]);
    assert_eq!(entries("a[]", json!({"a": ["b", null, "a", "b", {}]})), [b"\x01\x03b\0\x03l\0", b"\x01\x03c\0\x03l\0"]);
    assert_eq!(entries("a", json!({"a": []})), [b"\0\x03l\0"]);
    for (extra, overflows) in [(0, false), (1, true)] {
        assert_eq!(Index::is_overflow(&entries("a[]", json!({"a": Vec::from_iter(0..256 + extra)}))[0]), overflows);
        assert_eq!(Index::is_overflow(&entries("a", json!({"a": "x".repeat(8_186 + extra)}))[0]), overflows);
    }
}

#[test]
fn answers_are_written_as_serde_writes_them() {
    let mut orders = collection(&[], (0..3).map(|number| json!({"a": [number, "\n"]})));
    for find in [Find::all(), Find::all().limit(2), Find::all().count(), Find::all().explain()] {
        let (answer, _) = orders.find(&find).unwrap();
        assert_eq!(answer.to_json(), serde_json::to_vec(&answer).unwrap());
        assert_eq!(serde_json::from_slice::<Answer>(&answer.to_json()).unwrap(), answer);
    }
    let update = LiveResult::default().update(&page(&mut orders, &Find::all())).unwrap();
    assert_eq!(update.to_json(), serde_json::to_vec(&update).unwrap());
}

#[test]
fn a_query_that_repeats_a_field_is_refused() {
    #[track_caller]
    fn check(query: &str, field: &str) {
        let refusals = [
            Find::parse(query.as_bytes()).unwrap_err().detail,
            GroupedFind::parse(query.as_bytes()).unwrap_err().detail,
            serde_json::from_str::<Find>(query).unwrap_err().to_string(),
        ];
        assert!(refusals.iter().all(|refusal| refusal.contains(field)), "{refusals:?}");
    }
    check(r#"{"where": {"year": {"$gt": 1}, "year": {"$lt": 3}}}"#, r#""year" is repeated"#);
    check(r#"{"where": {"year": 1, "\u0079ear": 2}}"#, r#""year" is repeated"#);
    check(r#"{"where": {"year": {"$ne": 1, "$ne": 2}}}"#, r#""$ne" is repeated"#);
    check(r#"{"where": {"$or": [{"a": 1}], "$or": [{"b": 1}]}}"#, r#""$or" is repeated"#);
    check(r#"{"where": {"$nor": [{"a": {"$elemMatch": {"b": 1, "b": 2}}}]}}"#, r#""b" is repeated"#);
    check(r#"{"where": {"a": 1}, "where": {}}"#, "where");
    let filter = json!({"a": {"a": [{"a": -1}, {"a": 0.5}, null, true, "a"]}});
    assert_eq!(Find::parse(json!({"where": filter}).to_string().as_bytes()).unwrap().filter, filter);
}
