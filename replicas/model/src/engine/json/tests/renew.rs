//! New epochs: the content and the open conflicts stay, and the history becomes short.

use automerge::transaction::Transactable;
use automerge::{AutoCommit, ObjType, ScalarValue};

use super::*;
use crate::limits::HISTORY_BYTES_MIN;

fn context(author: &Author) -> WriteContext<'_> {
    WriteContext { author, time_ms: START_MS, number: None, base: None, seen: None }
}

/// The open conflicts without the sequence numbers of their candidates, which begin again with each epoch. A list item
/// without an ancestor gets null, as in the next epoch. Only the paths of items end with a digit here.
pub(super) fn open(document: &JsonDocument) -> Vec<Conflict> {
    let mut conflicts = document.conflicts().unwrap().conflicts;
    for conflict in &mut conflicts {
        conflict.candidates.iter_mut().for_each(|candidate| candidate.sequence = 0);
        if conflict.path.ends_with(|last: char| last.is_ascii_digit()) {
            conflict.ancestor.get_or_insert(Value::Null);
        }
    }
    conflicts
}

pub(super) fn next_epoch(document: &JsonDocument, chooser: Chooser<'_>) -> JsonDocument {
    document.rewritten(&context(&author("core")), chooser).unwrap().expect("all conflicts can be carried over")
}

/// An Automerge client that has opened the document.
fn client_of(replica: &Replica) -> AutoCommit {
    AutoCommit::load(&replica.document.document.save()).unwrap()
}

fn take(replica: &mut Replica, mut client: AutoCommit) {
    let chunks = client.get_changes(&[]).iter().map(|change| change.raw_bytes().to_vec()).collect();
    replica.document.take_from_client(&Changes { chunks, ..Changes::default() }.encode(), START_MS).unwrap();
}

#[test]
fn a_very_deep_block_in_a_text_does_not_overflow_the_stack() {
    let mut one = Replica::new(&templated(), "one");
    one.put(json!({"title": "x"}));
    let mut client = client_of(&one);
    let text = client.put_object(ROOT, "rich", ObjType::Text).unwrap();
    client.splice_text(&text, 0, 0, "two blocks").unwrap();
    let block = client.split_block(&text, 3).unwrap();
    (0..5_000).fold(block, |outer, _| client.put_object(&outer, "inner", ObjType::Map).unwrap());
    take(&mut one, client);
    let next = next_epoch(&one.document, Chooser::Lww);
    assert_eq!(next.view(Chooser::Lww).unwrap(), one.view(Chooser::Lww));
}

#[test]
fn a_document_that_is_written_for_years_keeps_a_short_history() {
    let mut one = Replica::new(&templated(), "one");
    let (core, mut renewals) = (author("core"), 0);
    for number in 0..4_000 {
        one.patch(
            json!({"number": number, "title": format!("{number:04}").repeat(300), "body": "é".repeat(number % 7)}),
        );
        let length = one.view(Chooser::Lww).view.unwrap().bytes().len();
        if one.document.is_overgrown(length, HISTORY_BYTES_MIN) {
            let (before, read) = (one.document.save().len(), one.read());
            let (next, created) =
                one.document.renewed(&context(&core), Chooser::Lww).unwrap().expect("there are no conflicts");
            let mut copy = templated().empty;
            copy.merge(&created).unwrap();
            assert_eq!(copy.version(), next.version());
            one.document = next;
            assert_eq!(one.read(), read);
            assert!(one.document.save().len() * 10 < before, "{before}");
            renewals += 1;
        }
    }
    assert!((3..6).contains(&renewals), "{renewals}");
}

#[test]
fn open_conflicts_keep_their_candidates_and_their_ancestors() {
    let engine = templated();
    let (mut one, mut two, mut three) =
        (Replica::new(&engine, "one"), Replica::new(&engine, "two").at(9), Replica::new(&engine, "three").at(5));
    one.put(json!({"body": "a", "items": {"x": 1}, "tags": ["p", "q"], "number": 7}));
    two.pull(&one);
    three.pull(&one);
    one.patch(json!({"items": {"x": 2}, "tags": ["p", "1"], "new": 1}));
    two.patch(json!({"items": {"x": {"deep": [3]}}, "tags": ["p", "2"], "number": 8}));
    two.patch(json!({"new": 2}));
    three.patch(json!({"number": 9, "items": {"x": null}, "new": {"text": 3}}));
    exchange(&mut one, &mut two);
    exchange(&mut one, &mut three);
    let next = next_epoch(&one.document, Chooser::Lww);
    let before = open(&one.document);
    assert_eq!(before.len(), 4, "{before:?}");
    assert_eq!(open(&next), before);
    let resolver = Test { wants: wants(true, &[]), resolve: sum };
    for chooser in [Chooser::Lww, Chooser::Json, Chooser::Resolver(&resolver)] {
        assert_eq!(next.view(chooser).unwrap(), one.view(chooser));
    }
}

#[test]
fn a_candidate_that_equals_its_ancestor_stays() {
    for value in [json!(null), json!(false), json!("same")] {
        let engine = templated();
        let (mut one, mut two) = (Replica::new(&engine, "one"), Replica::new(&engine, "two").at(9));
        one.put(json!({"field": value, "tags": [value]}));
        two.pull(&one);
        one.put(json!({"field": 1, "tags": [1]}));
        two.put(json!({"field": 2, "tags": [2]}));
        two.put(json!({"field": value, "tags": [value]}));
        exchange(&mut one, &mut two);
        let next = next_epoch(&one.document, Chooser::Lww);
        assert_eq!(open(&next).len(), 2, "{value}");
        assert_eq!(open(&next), open(&one.document));
        assert_eq!(next.view(Chooser::Lww).unwrap(), one.view(Chooser::Lww));
    }
}

/// A client can write more than JSON has: a counter, a time, formatted text.
#[test]
fn what_automerge_clients_have_written_keeps_its_types() {
    use automerge::marks::{ExpandMark, Mark};

    let mut one = Replica::new(&templated(), "one");
    one.put(json!({"body": "from the core", "title": "x"}));
    let mut client = client_of(&one);
    client.put(ROOT, "count", ScalarValue::counter(5)).unwrap();
    let list = client.put_object(ROOT, "list", ObjType::List).unwrap();
    client.insert(&list, 0, ScalarValue::Timestamp(START_MS)).unwrap();
    let text = client.insert_object(&list, 1, ObjType::Text).unwrap();
    client.splice_text(&text, 0, 0, "a bold word").unwrap();
    client.mark(&text, Mark::new("bold".to_owned(), true, 2, 6), ExpandMark::After).unwrap();
    client.split_block(&text, 7).unwrap();
    take(&mut one, client);
    let next = next_epoch(&one.document, Chooser::Lww);
    assert_eq!(next.view(Chooser::Lww).unwrap(), one.view(Chooser::Lww));
    let hydrated = |document: &JsonDocument| document.document.hydrate(None);
    assert_eq!(hydrated(&next), hydrated(&one.document));
    let spans = |document: &JsonDocument| {
        let list = document.document.get(ROOT, "list").unwrap().unwrap().1;
        let text = document.document.get(list, 1).unwrap().unwrap().1;
        document.document.spans(text).unwrap().collect::<Vec<_>>()
    };
    assert_eq!(spans(&next), spans(&one.document));
    assert!(spans(&next).len() > 3);
}

/// A replica that does not know the document writes into the objects of the template.
#[test]
fn a_new_epoch_keeps_the_objects_of_the_template() {
    let (mut one, mut late) = (Replica::new(&templated(), "one"), Replica::new(&templated(), "late"));
    one.put(json!({"body": "known", "items": {"x": 1}, "tags": ["p"], "title": "t"}));
    one.document = next_epoch(&one.document, Chooser::Lww);
    late.patch(json!({"body": "late", "items": {"y": 2}}));
    exchange(&mut one, &mut late);
    let read = one.read();
    assert_eq!(read["items"], json!({"x": 1, "y": 2}));
    let body = read["body"].as_str().unwrap();
    assert!(body.contains("known") && body.contains("late"), "{body}");
}

#[test]
fn conflicts_of_automerge_clients_stay_open_and_keep_their_types() {
    let mut one = Replica::new(&templated(), "one");
    one.put(json!({"title": "x"}));
    for (mut client, title) in [(client_of(&one), "left"), (client_of(&one), "right")] {
        let text = client.put_object(ROOT, "title", ObjType::Text).unwrap();
        client.splice_text(&text, 0, 0, title).unwrap();
        client.put(ROOT, "done", true).unwrap();
        client.put(ROOT, title, ScalarValue::counter(5)).unwrap();
        take(&mut one, client);
    }
    let second = next_epoch(&next_epoch(&one.document, Chooser::Json), Chooser::Json);
    assert_eq!(open(&second).len(), 2);
    assert_eq!(open(&second), open(&one.document));
    assert_eq!(second.document.hydrate(None), one.document.document.hydrate(None));
}

#[test]
fn a_conflict_in_a_list_needs_no_ancestor() {
    let engine = templated();
    let (mut one, mut two) = (Replica::new(&engine, "one"), Replica::new(&engine, "two").at(9));
    one.put(json!({"tags": ["a"]}));
    for (left, right) in [("b", "c"), ("d", "e")] {
        exchange(&mut one, &mut two);
        one.put(json!({ "tags": [left] }));
        two.put(json!({ "tags": [right] }));
    }
    exchange(&mut one, &mut two);
    assert_eq!(one.document.conflicts().unwrap().conflicts[0].ancestor, None);
    assert_eq!(open(&next_epoch(&one.document, Chooser::Lww)), open(&one.document));
}

#[test]
fn a_conflict_inside_a_candidate_is_decided_as_readers_see_it() {
    let engine = engine(JsonSettings::default());
    let [mut one, mut two, mut three] =
        [("one", 20), ("two", 10), ("three", 0)].map(|(name, seconds)| Replica::new(&engine, name).at(seconds));
    three.put(json!({"m": 0}));
    one.put(json!({"a": 0, "m": {"x": 0}}));
    two.pull(&one);
    one.patch(json!({"m": {"x": 1}}));
    two.patch(json!({"a": 2, "m": {"x": 2}}));
    exchange(&mut one, &mut two);
    exchange(&mut one, &mut three);
    assert_ne!(one.read_by(Chooser::Lww), one.read_by(Chooser::Json));
    for chooser in [Chooser::Lww, Chooser::Json] {
        assert_eq!(next_epoch(&one.document, chooser).view(chooser).unwrap(), one.view(chooser));
    }
}

/// Each character is an operation, so a text reaches the limit of operations long before that of bytes.
#[test]
#[ignore = "takes half a minute"]
fn a_long_text_is_overgrown_before_its_history_is_full() {
    const LENGTH: usize = 750_000;
    let mut one = Replica::new(&templated(), "one");
    for (letter, is_overgrown) in [("a", false), ("b", false), ("c", true)] {
        one.put(json!({ "body": letter.repeat(LENGTH) }));
        assert_eq!(one.document.is_overgrown(LENGTH, HISTORY_BYTES_MIN), is_overgrown);
    }
}

#[test]
fn epochs_remember_that_a_document_was_created_again() {
    let mut core = Replica::new(&templated(), "core");
    let mut earlier = Vec::new();
    for life in 0..3 {
        core = core.at(100 * life);
        core.put(json!({ "life": life }));
        let (created, content) = (core.document.clone(), core.read());
        for _ in 0..2 {
            core.document = next_epoch(&core.document, Chooser::Lww);
            assert_eq!(core.read(), content);
            assert!(!core.document.replaces(&created));
            assert!(earlier.iter().all(|earlier| core.document.replaces(earlier)));
        }
        earlier.extend([created, core.document.clone()]);
        core.delete();
    }
}
