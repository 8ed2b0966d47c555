//! Tables that the export writes.

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

fn written(documents: &[(String, Value)]) -> String {
    let (mut writer, mut table) = (CsvWriter::default(), Vec::new());
    for (key, document) in documents {
        writer.add(key, document.as_object().unwrap()).unwrap();
    }
    writer.finish(&mut |part| std::io::Write::write_all(&mut table, part)).unwrap();
    String::from_utf8(table).unwrap()
}

#[test]
fn no_key_name_or_value_becomes_a_formula() {
    let documents = [
        ("=1".to_owned(), json!({"@a": "+1", "floor": "2", "n": -3, "tags": ["a"]})),
        ("b".to_owned(), json!({"@a": " -x;=y\n@z", "tags": "null"})),
    ];
    let rows =
        ["\u{feff}_key,'@a,floor:text,n,tags:json", r#"'=1,'+1,2,-3,"[""a""]""#, "b,\"' -x;'=y\n'@z\",,,'null", ""];
    assert_eq!(written(&documents), rows.join("\r\n"));
}

const TEXT: &str = "([-=+@'\",;:|\t\r\n\0 \u{feff}\u{a0}{\\[a01.ü]|true|null|_key|:text|Total|1,000){0,4}";

fn value() -> impl Strategy<Value = Value> {
    prop_oneof![
        4 => TEXT.prop_map(Value::from),
        1 => vec(TEXT, 0..2).prop_map(Value::from),
        1 => any::<Option<bool>>().prop_map(Value::from),
        1 => (-(1_i64 << 52)..1 << 52).prop_map(Value::from),
        1 => prop::sample::select(vec![1.234, -0.5, 1e300, 1e-300, 0.1 + 0.2]).prop_map(Value::from),
    ]
}

proptest! {
    #[test]
    fn the_import_reads_an_export_back(
        rows in vec(("([-=' ,;\"a0\u{feff}]|_key|Total){1,3}", btree_map(prop_oneof![TEXT, "a|zip"], value(), 0..4)), 0..5),
    ) {
        let documents: Vec<_> = rows.into_iter().map(|(key, fields)| (key, json!(fields))).collect();
        let outcome = imported(written(&documents), &Options::default());
        prop_assert_eq!((outcome.documents, &*outcome.errors), (documents, ""));
    }

    #[test]
    fn no_text_causes_a_panic(file in "([\\[\\]{}\",;:\\\\\t\r\n 1ü\u{feff}]|\"id\"|\\{\"a\":|Total|sep=){0,30}") {
        for options in [by("id"), generated(), Options { format: Some(Format::Csv), ..generated() }] {
            prop_assert!(imported(&file, &options).documents.len() <= file.len());
        }
    }
}
