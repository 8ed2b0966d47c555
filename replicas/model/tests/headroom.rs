//! Large changes in a small container. The memory limit belongs to the whole process, so this test has one of its own.
#![cfg(test)]

use serde_json::{Value, json};
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::{Author, Delta, Engine, Error, MergeDocument, Write, WriteContext};
use skerry_model::memory::{MemoryBudget, ServerKind};
use skerry_model::policy::Chooser;
use skerry_model::{Incarnation, Nonce};

fn author() -> Author {
    Author::new("till".parse().unwrap(), &Incarnation { number: 1, nonce: Nonce::from_bytes([7; 16]) })
}

fn put(document: &mut dyn MergeDocument, body: Value) -> Result<Option<Delta>, Error> {
    let seen = document.view(Chooser::Lww)?.view.map(|view| view.object().unwrap());
    let context = WriteContext { author: &author(), time_ms: 1, number: None, base: None, seen: seen.as_ref() };
    document.apply(&Write::Put(body.as_object().unwrap().clone()), &context)
}

#[track_caller]
fn check_refused<T: std::fmt::Debug>(outcome: Result<T, Error>) {
    assert!(outcome.unwrap_err().to_string().contains("raise its memory limit"));
}

#[test]
fn a_change_beyond_the_memory_limit_is_refused_and_smaller_steps_are_not() {
    let engine = JsonEngine::new(JsonSettings { template: None, text: vec!["/text".to_owned()] }).unwrap();
    let numbers = |from: u32| json!({ "list": Vec::from_iter(from..3_000) });
    let large = put(&mut *engine.empty(), numbers(0)).unwrap().unwrap();
    MemoryBudget::standard(ServerKind::Edge).set_process_limit(2 << 20);

    let mut document = engine.empty();
    check_refused(put(&mut *document, numbers(0)));
    check_refused(put(&mut *document, json!({ "text": "a".repeat(3_000) })));
    check_refused(document.merge_from(&large, &author(), 1));
    assert_eq!(document.view(Chooser::Lww).unwrap().view, None);

    put(&mut *document, json!({ "string": "a".repeat(3_000) })).unwrap();
    for from in [2_000, 1_000, 0] {
        put(&mut *document, numbers(from)).unwrap();
    }
    check_refused(put(&mut *document, json!({ "list": vec![true; 3_000] })));
    assert!(engine.empty().merge(&large).unwrap(), "accepted changes always merge");
}
