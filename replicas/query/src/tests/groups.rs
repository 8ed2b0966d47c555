//! Groups and sums. `tests/peers/sqlite` compares them with SQLite.

use proptest::collection::vec;
use proptest::prelude::*;
use serde_json::{Value, json};
use skerry_model::problem::Problem;

use super::{collection, key};
use crate::limits::{EXAMINED_ROWS_MAX, GROUP_VALUE_BYTES_MAX};
use crate::testing::MemoryCollection;
use crate::{Find, GroupedFind, Groups, Query, Registry, Selector};

fn grouped(request: &Value) -> Result<Query, Problem> {
    Query::grouped(&"orders".parse().unwrap(), &GroupedFind::parse(request.to_string().as_bytes())?)
}

fn run(collection: &mut MemoryCollection, query: &Query) -> Result<Value, Problem> {
    Ok(json!(Groups::of(&collection.run(query)?.0.into_page()?)?))
}

/// Of documents with these values in the field `a`.
fn answer(values: &Value, request: &Value) -> Result<Value, Problem> {
    let documents = || values.as_array().unwrap().iter().map(|a| json!({"a": a}));
    let [plain, indexed] =
        [&[][..], &["-a"]].map(|indexes| run(&mut collection(indexes, documents()), &grouped(request)?));
    assert_eq!(plain, indexed);
    plain
}

fn value(function: &str, values: &Value) -> Result<Value, Problem> {
    Ok(answer(values, &json!({"group": {"values": {"v": {function: "a"}}}}))?["groups"][0]["v"].take())
}

#[test]
fn a_sum_is_rounded_once() {
    let largest = (1_i64 << 53) - 1;
    for (function, values, expected) in [
        ("$sum", json!([0.1, 0.2]), json!(0.3)),
        ("$sum", json!([1e300, -0.00007, -1e300]), json!(-0.00007)),
        ("$sum", json!([largest, largest, -largest]), json!(largest)),
        ("$sum", json!([5e-324, 5e-324]), json!(1e-323)),
        ("$sum", json!([]), json!(0)),
        ("$avg", json!([f64::MAX, f64::MAX]), json!(f64::MAX)),
        ("$avg", json!([-1, 0, 0, null, "7"]), json!(-1.0 / 3.0)),
        ("$avg", json!([]), json!(null)),
        ("$min", json!([null, "a", 10, 9]), json!(9)),
        ("$max", json!(["a", "é\"", [1], 9]), json!("é\"")),
    ] {
        assert_eq!(value(function, &values).unwrap(), expected, "{function} of {values}");
    }
    for values in [json!([largest, 1]), json!([f64::MAX, f64::MAX])] {
        assert!(value("$sum", &values).unwrap_err().detail.contains("exceeds the limit"));
    }
}

proptest! {
    #[test]
    fn a_sum_is_that_of_integers(terms in vec((-99_999_999..99_999_999_i128, 0..16_u32), 0..30)) {
        let float = |units: i128| format!("{units}e-10").parse::<f64>().unwrap();
        let units = Vec::from_iter(terms.iter().map(|(digits, shift)| digits * 10_i128.pow(*shift)));
        let sum = value("$sum", &units.iter().copied().map(float).collect()).unwrap();
        prop_assert_eq!(sum.as_f64(), Some(float(units.iter().sum())));
    }
}

#[test]
fn days_begin_at_the_offset() {
    let times = json!([
        "2024-03-01T04:59:59Z",
        "2024-02-29T20:00:00.5-09:00",
        "2024-03-01",
        "2024-02-30",
        "20240301",
        7,
        "0000-01-01T00:00:00Z"
    ]);
    let groups = answer(&times, &json!({"group": {"by": ["$day(a)"], "offset": "-05:00", "values": {"n": "$count"}}}));
    let expected = [(None, 3), (Some("0000-01-01"), 1), (Some("2024-02-29"), 1), (Some("2024-03-01"), 2)]
        .map(|(day, n)| json!({"$day(a)": day, "n": n}));
    assert_eq!(groups.unwrap()["groups"], json!(expected));
}

#[test]
fn elements_are_grouped_sorted_and_limited() {
    let lists =
        json!([[{"s": "tea", "n": 2}, {"s": "jam", "n": 1}, {"s": "tea", "n": "9"}], [], null, {"s": "tea", "n": 3}]);
    let request = json!({"group": {"by": ["a[].s"], "values": {"n": {"$sum": "a[].n"}}}, "sort": ["-n"], "limit": 1});
    let expected = json!({"groups": [{"a[].s": "tea", "n": 5}], "more": true, "skipped": {"n": 1}, "complete": true});
    assert_eq!(answer(&lists, &request).unwrap(), expected);
}

#[test]
fn a_refusal_names_its_cause() {
    for (request, cause) in [
        (json!({"group": ["a"]}), "write group like"),
        (json!({"group": {"by": ["a"]}}), "4096 bytes"),
        (json!({"group": {"by": ["a[]", "b[]"]}}), "one list"),
        (json!({"group": {"by": ["$week(a)"]}}), "$day(PATH)"),
        (json!({"group": {"by": ["b"], "offset": "Europe/Berlin"}}), "+01:00"),
        (json!({"group": {"by": ["b"], "offset": "+25:00"}}), "+01:00"),
        (json!({"group": {"by": ["b"], "values": {"b": "$count"}}}), "twice"),
        (json!({"group": {"values": {"n": {"$sum": 1}}}}), "$count"),
        (json!({"group": {"by": ["b"]}, "sort": ["a"]}), "the groups have \"b\""),
    ] {
        let problem = answer(&json!(["x".repeat(GROUP_VALUE_BYTES_MAX + 1)]), &request).unwrap_err();
        assert!(problem.detail.contains(cause), "{problem}");
    }
}

#[test]
fn a_document_under_two_selectors_counts_once() {
    let documents = [("x", "x", 1), ("x", "y", 10), ("y", "x", 100), ("y", "y", 1_000)]
        .map(|(a, b, n)| json!({"a": a, "b": b, "n": n}));
    let [one, other] = ["a", "b"].map(|field| Selector::new(&[(field.to_owned(), "x".to_owned())]).unwrap());
    let query =
        grouped(&json!({"group": {"values": {"n": {"$sum": "n"}}}})).unwrap().within(&[("", &one), ("", &other)]);
    for indexes in [&[][..], &["n"], &["a,n", "b,n"]] {
        assert_eq!(run(&mut collection(indexes, documents.clone()), &query).unwrap()["groups"], json!([{"n": 111}]));
    }
}

#[test]
fn the_number_of_groups_is_limited_but_not_that_of_documents() {
    let count = EXAMINED_ROWS_MAX + 9;
    let mut large = collection(&["n", "tags[]"], (0..count).map(|n| json!({"n": n, "tags": [1, 2]})));
    for filter in [json!({"n": {"$gte": 0}}), json!({"tags": {"$in": [1, 2]}})] {
        assert_eq!(large.find(&Find::matching(filter).count()).unwrap().0.into_count().unwrap().count, count as u64);
    }
    let mut by = |field| run(&mut large, &grouped(&json!({"group": {"by": [field], "values": {"all": "$count"}}}))?);
    assert_eq!(by("other").unwrap()["groups"][0]["all"], count);
    assert!(by("n").unwrap_err().detail.contains("100000 groups"));
}

#[test]
fn a_delete_wakes_live_groups() {
    let (mut registry, query) = (Registry::default(), grouped(&json!({"group": {"by": ["a"]}})).unwrap());
    registry.add(&query, 7).unwrap();
    assert_eq!(registry.changed(query.collection(), &key("k"), None), [&7]);
}
