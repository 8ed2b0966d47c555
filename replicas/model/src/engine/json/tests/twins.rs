//! Two writers create the same list with an equal item.

use super::replay::replicas;
use super::*;

/// The document and the candidates of its list, after both writers have added that list.
fn created_twice(list: &Value) -> (Value, Value) {
    let [mut core, mut ann, mut bob] = replicas(json!({"total": 4_000}));
    for till in [&mut ann, &mut bob] {
        till.patch(json!({"payments": list}));
        let before = core.document.version();
        core.pull(till);
        MergeDocument::repair(&mut core.document, &before, &core.author, Chooser::Lww).unwrap();
        core.document.list_twins(&before, &core.author, Chooser::Lww).unwrap();
    }
    ann.pull(&core);
    assert_eq!((ann.read(), ann.candidates("/payments")), (core.read(), core.candidates("/payments")));
    (core.read()["payments"].take(), core.candidates("/payments"))
}

#[test]
fn equal_objects_without_ids_are_a_conflict() {
    let payment = json!({"cash": 2_000});
    let (shown, candidates) = created_twice(&json!([payment]));
    assert_eq!(shown, json!([payment]));
    assert!(candidates.as_array().unwrap().contains(&json!([payment, payment])), "{candidates}");
}

#[test]
fn a_repeated_migration_of_tags_or_of_objects_with_ids_is_none() {
    for list in [json!(["new"]), json!([{"id": 7, "cash": 2_000}])] {
        assert_eq!(created_twice(&list), (list, json!([])));
    }
}
