use serde_json::json;

use super::*;
use crate::{Document, DocumentConflict, DocumentResolver, Side};

macro_rules! check {
    ($examples:expr, |$conflict:ident| $merged:expr) => {{
        struct Tried;
        impl DocumentResolver for Tried {
            fn merge($conflict: &DocumentConflict) -> Result<Option<Document>, String> {
                Ok($merged)
            }
        }
        check_document_resolver(&NativeResolver::<Tried>::new(), $examples, Effort::TEST)
    }};
}

#[test]
fn a_correct_resolver_passes_and_no_side_equals_the_base() {
    let report = kept(check!(&[], |conflict| {
        assert!(conflict.base != conflict.current.value && conflict.base != conflict.incoming.value);
        conflict.merged.clone()
    }));
    assert_eq!((report.answered, report.advice.len()), (Effort::TEST.cases, 0));
}

#[test]
fn a_resolver_that_forgets_deletes_gets_the_failing_call() {
    let finding = broken(check!(&[], |conflict| Some(conflict.current.value.clone().unwrap())));
    assert_eq!((finding.law, finding.case.pointer("/current/value")), (Law::Total, Some(&Value::Null)));
    let finding = broken(check!(&[], |conflict| Some(conflict.incoming.value.clone().unwrap())));
    assert_eq!((finding.law, finding.case.pointer("/incoming/value")), (Law::Total, Some(&Value::Null)));
}

#[test]
fn a_resolver_that_prefers_a_side_passes_with_advice() {
    let report = kept(check!(&[], |conflict| conflict.incoming.value.clone()));
    assert_eq!(report.advice.iter().map(|finding| finding.law).collect::<Vec<_>>(), [Law::Symmetric]);
}

#[test]
fn a_sum_without_a_bound_is_caught_from_an_example() {
    let side = |origin, total: i64| Side::new(origin, 0, json!({ "total": total }));
    let example = DocumentConflict::new("a", json!({ "total": 0 }), side("ann", 1), side("bo", 2));
    let finding = broken(check!(&[example], |conflict| {
        let total = |side: &Side| side.get("total").and_then(Value::as_i64).unwrap_or(0);
        json!({ "total": total(&conflict.current) + total(&conflict.incoming) }).as_object().cloned()
    }));
    assert!(finding.one.as_str().unwrap().contains("cannot be in a document"), "{finding}");
}
