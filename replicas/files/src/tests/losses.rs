//! Files that would be misread in silence.

use serde_json::json;

use super::{by, check, check_refused};
use crate::ColumnType;

#[test]
fn the_relaxed_form_of_mongodb_keeps_long_ids_and_the_order_of_dates() {
    let line = r#"{"_id": "a", "n": [7, -1413617112501850121], "at": [{"$date": "2026-03-29T14:03:00.1Z"}, {"$date": "2026-03-29T16:03:01+02:00"}]}"#;
    let at = ["2026-03-29T14:03:00.100Z", "2026-03-29T14:03:01.000Z"];
    check(line, &by("_id"), &json!([{ "_id": "a", "n": [7, "-1413617112501850121"], "at": at }]));
}

#[test]
fn a_tombstone_of_couchdb_is_skipped_and_a_missing_attachment_is_named() {
    let stub = json!({ "_id": "b", "_rev": "1-0", "_attachments": { "a.png": { "stub": true } } });
    let file = json!([{ "_id": "a", "_rev": "2-0", "_deleted": true }, stub]).to_string();
    let remarks = check(file, &by("_id"), &json!([stub])).remarks;
    assert!(remarks.contains("skipped the deleted document") && remarks.contains("lacks their files"), "{remarks}");
}

#[test]
fn a_code_that_a_spreadsheet_has_shortened_is_refused() {
    check_refused("k,ean\na,4.00638E+12\nb,4006381333931\n", &by("k"), "line 2", &["b"]);
    check_refused("k;n\n4,00638E+12;1\nb;2\n", &by("k"), "dropped its last digits", &["b"]);
    check("k,mass\na,4.5E+12\n", &by("k"), &json!([{ "k": "a", "mass": 4_500_000_000_000_u64 }]));
}

#[test]
fn a_rounded_number_and_a_dotted_column_get_a_warning() {
    let mut options = by("k");
    options.field_types.insert("n".to_owned(), ColumnType::Number);
    for file in ["k,n\na,0.12345678901234567891\n", "\n{\"k\": \"a\", \"n\": 0.12345678901234567891}"] {
        let remarks = check(file, &options, &json!([{ "k": "a", "n": 0.123_456_789_012_345_68 }])).remarks;
        assert!(remarks.contains("line 2: ") && remarks.contains("is rounded"), "{remarks}");
    }
    assert!(check("k,a.b\nx,y\n", &options, &json!([{ "k": "x", "a.b": "y" }])).remarks.contains("no nested field"));
}
