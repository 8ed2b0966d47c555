//! The layouts of JSON, damaged JSON, and the exports of databases.

use super::*;
use crate::limits::RECORD_BYTES_MAX;

#[test]
fn each_layout_gives_the_same_documents() {
    let (all, x, y) = (two(), &two()[0], &two()[1]);
    for file in [
        format!("{x}\n\n{y}"),
        format!("{x}\r{y}\r"),
        format!("{x}{y}"),
        format!("{x},\n{y},\n"),
        format!("\u{feff}{x}\r\n\u{feff}{y}\r\n"),
        format!("{x:#}\n{y:#}\n"),
        format!("{x}\n{y:#}\n"),
        format!("{all}"),
        format!("{all:#}"),
        format!("[\n{x},\n{y},\n]"),
        format!("[{x}]\n[]\n[{y}]"),
        format!("{:#}", json!({"data": {"items": all}, "errors": [], "tags": ["a"]})),
        format!("{}\n{}", json!({"key": "k", "value": x}), json!({"key": "l", "value": y})),
    ] {
        assert_eq!(check(file, &by("id"), &all).keys(), ["x", "y"]);
    }
}

#[test]
fn only_a_single_object_without_a_key_is_a_wrapper() {
    let order = json!({"a": [{"id": "inner"}], "id": "order"});
    check(format!("{order:#}"), &by("id"), &json!([order]));
    check(json!({"key": "k", "value": order}).to_string(), &by("id"), &json!([order]));
    check_refused(order.to_string(), &generated(), "--list (\"a\")", &[]);
    check(order.to_string(), &Options { format: Some(Format::Ndjson), ..generated() }, &json!([order]));
    check(json!({"count": 2, "items": two()}).to_string(), &generated(), &two());
    check(r#"{"count":0,"items":[]}"#, &by("id"), &json!([]));
    check_refused(r#"{"name":"n","tags":[]}"#, &by("id"), "no field \"id\"", &[]);
    check_refused(r#"{"a":[{"id":1}],"b":[{"id":2}]}"#, &by("id"), "--list (\"a\", \"b\")", &[]);
    let pages = "{\"a\":[{\"id\":1}]}\n{\"a\":[{\"id\":2}]}";
    check_refused(pages, &by("id"), "line 2: the document has no field", &[]);
    check(pages, &Options { list: Some("a".into()), ..by("id") }, &json!([{"id": 1}, {"id": 2}]));
    check_refused(pages, &Options { list: Some("b".into()), ..by("id") }, "no list \"b\"", &[]);
}

#[test]
fn an_invalid_line_costs_no_other_line() {
    let long = json!({"id": "x".repeat(RECORD_BYTES_MAX)}).to_string();
    for (line, message) in [
        (&br#"{"id":0,"n":NaN}"#[..], "not valid JSON at column 13: JSON has no NaN"),
        (br#"{"id":0,"n":-Infinity}"#, "not valid JSON at column 14: JSON has no Infinity"),
        (br#"{"id":0,"n":"#, "not valid JSON at column 12: the text ends too early"),
        (br#"{"l":[{"id":0,"n":"a"#, "not valid JSON"),
        (br#"{"id":0},"n":{"id":9}}"#, "not valid JSON"),
        (b"{", "not valid JSON"),
        (b"[INFO] connected", "not valid JSON"),
        (b"exported 2 records", "not valid JSON"),
        (b"// a, b", "not valid JSON at column 1: JSON has no comments"),
        (b"{\"id\":\"\xfc\"}", "not valid UTF-8"),
        (br#"{"id":0,"n":1234567890123456789012345}"#, "the integer"),
        (br#"{"id":7.5}"#, "the field \"id\", which --key-field names as the key, must be a string or a whole number"),
        (b"7", "a document must be a JSON object"),
        (long.as_bytes(), "longer than"),
    ] {
        for at in 0..3 {
            let mut lines: Vec<&[u8]> = vec![br#"{"id":1}"#, br#"{"id":2}"#];
            lines.insert(at, line);
            check_refused(lines.join(&b'\n'), &by("id"), &format!("line {}: {message}", at + 1), &["1", "2"]);
        }
    }
}

#[test]
fn a_cut_file_yields_no_inner_object() {
    let order = "{\"lines\":[\n{\"id\":1},\n{\"id\":2}\n],\n\"id\":\"order\"}";
    for file in [order.to_owned(), format!("{:#}", two()), format!("{:#}", json!({"items": two()}))] {
        for end in 1..file.len() {
            check_refused(&file.as_bytes()[..end], &by("id"), "line ", &[]);
        }
    }
    let damaged = "{\n \"id\": \"a,\n \"inner\":\n {\"id\": 1}\n}\n{\n \"id\": \"b\"\n}";
    check_refused(damaged, &by("id"), "lines 1 to 5 are left out", &["b"]);
}

#[test]
fn a_list_in_one_line_may_be_longer_than_a_record() {
    let list: Value = (0..5).map(|id| json!({"id": id, "text": "x".repeat(RECORD_BYTES_MAX / 4)})).collect();
    check(list.to_string(), &by("id"), &list);
    check(json!({"items": list}).to_string(), &by("id"), &list);
}

#[test]
fn exports_of_skerry_are_read_unchanged() {
    let (own, value) = (Options::default(), json!({"_id": {"$oid": "1"}, "l": [{"a": 1}]}));
    let line = json!({"key": "a/b", "etag": "e", "conflicts": 0, "value": value});
    assert_eq!(check(line.to_string(), &own, &json!([value])).keys(), ["a/b"]);
    check(line.to_string(), &by("key"), &json!([line]));
    check_refused(r#"{"key":"a","value":{},"extra":1}"#, &own, "--key-field", &[]);
    check_refused(r#"{"key":"","value":{}}"#, &own, "key is 0 bytes long", &[]);
    check_refused(r#"{"key":"a","value":[]}"#, &own, "this is an array", &[]);
}

#[test]
fn values_of_mongodb_become_plain() {
    let exported = json!({
        "_id": {"$oid": "0123"}, "at": {"$date": {"$numberLong": "-86400000"}},
        "n": [{"$numberInt": "7"}, {"$numberDecimal": "1.50"}, {"$numberLong": "9007199254740993"}, {"$minKey": 1}],
        "u": {"$binary": {"base64": "AAECAwQFBgcICQoLDA0ODw==", "subType": "04"}},
    });
    let plain = json!([{
        "_id": "0123", "at": "1969-12-31T00:00:00.000Z", "n": [7, 1.5, "9007199254740993", {"$minKey": 1}],
        "u": "00010203-0405-0607-0809-0a0b0c0d0e0f",
    }]);
    assert_eq!(check(format!("[{exported}]"), &by("_id"), &plain).keys(), ["0123"]);
}

#[test]
fn rows_of_couchdb_give_their_documents() {
    let row = |id: &str| json!({"id": id, "key": id, "value": {"rev": "1-0"}, "doc": {"_id": id, "n": 1}});
    let deleted = json!({"id": "d", "key": "d", "value": {"rev": "2-0", "deleted": true}, "doc": null});
    let dump = json!({"total_rows": 3, "rows": [row("_design/v"), deleted, row("x")]}).to_string();
    for options in [by("_id"), by("id"), Options::default()] {
        let outcome = check(&dump, &options, &json!([{"_id": "x", "n": 1}]));
        assert!(outcome.keys() == ["x"] && outcome.remarks.contains("design document"), "{outcome:?}");
        check_refused(r#"{"rows":[{"id":"x","key":"x","value":{"rev":"1-0"}}]}"#, &options, "include_docs", &[]);
    }
}
