//! Changes of the subscription of a running edge.

use serde_json::json;
use skerry_channel::selection::Selection;
use skerry_channel::subscription::Subscription;
use skerry_model::engine::Write;
use skerry_model::problem::ProblemKind;
use skerry_model::request::VersionState;

use super::core::Core;
use super::{Machine, enrolled, put};

impl Machine {
    pub(super) fn subscribe(&mut self, entries: &[&str]) {
        let entries = entries.iter().map(|entry| entry.parse().unwrap()).collect();
        self.replica().subscribe(Subscription::only(entries).unwrap()).unwrap();
        self.replica().commit().unwrap();
    }

    pub(super) fn settle_down(&mut self) {
        while self.replica().upkeep().unwrap() {}
        self.replica().commit().unwrap();
    }
}

/// A core with ten documents under each of the prefixes `a`, `b` and `c`, and an edge that subscribes to `a`.
fn with_a() -> (Core, Machine) {
    let mut core = Core::new(2);
    core.copy_step = 2;
    for number in 0..10 {
        ["a", "b", "c"].iter().for_each(|letter| core.write(&format!("{letter}{number}"), &put(json!({"n": number}))));
    }
    let mut edge = Machine::new("shop");
    edge.subscribe(&["items/a"]);
    edge.sync(&mut core);
    (core, edge)
}

#[test]
fn a_new_prefix_is_copied_and_then_joins_the_feed() {
    let (mut core, mut edge) = with_a();
    assert_eq!(edge.replica().counts().documents, 10);
    edge.subscribe(&["items/a", "items/b"]);
    assert!(edge.replica().counts().joining && !edge.replica().counts().copied);
    edge.try_write("b3", put(json!({"n": "early"}))).unwrap();
    for number in 0..6 {
        core.write(&format!("a{number}"), &put(json!({"n": "later"})));
        core.write(&format!("b{number}"), &put(json!({"n": "later"})));
        edge.pull_once(&mut core);
    }
    core.write("b9", &Write::Delete);
    edge.pull(&mut core);
    let counts = edge.replica().counts();
    assert!(counts.copied && !counts.joining);
    assert_eq!(counts.documents, 19);
    edge.check("a1", json!({"n": "later"}), VersionState::Committed);
    edge.check("b1", json!({"n": "later"}), VersionState::Committed);
    edge.sync(&mut core);
    core.write("b7", &put(json!({"n": "joined"})));
    edge.sync(&mut core);
    edge.check("b7", json!({"n": "joined"}), VersionState::Committed);
    edge.check_gone("c1");
}

#[test]
fn joining_continues_after_a_crash() {
    let (mut core, mut edge) = with_a();
    edge.subscribe(&["items/a", "items/b", "items/c"]);
    (0..3).for_each(|_| drop(edge.pull_once(&mut core)));
    let so_far = edge.replica().counts().documents;
    assert!(so_far > 10 && so_far < 30, "{so_far}");
    edge.crash();
    assert_eq!(edge.replica().counts().documents, so_far);
    edge.sync(&mut core);
    assert_eq!(edge.replica().counts().documents, 30);
}

#[test]
fn unwanted_documents_are_deleted_once_their_changes_are_sent() {
    let (mut core, mut edge) = with_a();
    edge.put("a3", json!({"n": "unsent"}));
    edge.put("anew", json!({"n": "unsent"}));
    edge.subscribe(&["items/b"]);
    edge.settle_down();
    assert_eq!(edge.replica().counts().documents, 2, "what waits is still here");
    let problem = edge.try_write("a1", put(json!({}))).unwrap_err();
    assert_eq!(problem.kind, ProblemKind::NotWritableHere);
    edge.crash();
    edge.push(&mut core);
    edge.settle_down();
    assert_eq!(edge.replica().counts().documents, 0);
    assert_eq!(core.view("a3"), Some(json!({"n": "unsent"})));
    assert_eq!(core.view("anew"), Some(json!({"n": "unsent"})));
    edge.sync(&mut core);
    assert_eq!(edge.replica().counts().documents, 10);
    edge.restart();
    assert_eq!(edge.keys(100).len(), 10);
    edge.subscribe(&["items/a", "items/b"]);
    edge.sync(&mut core);
    assert_eq!(edge.replica().counts().documents, 21);
    edge.check("anew", json!({"n": "unsent"}), VersionState::Committed);
}

#[test]
fn a_subscription_can_grow_and_shrink() {
    let (mut core, mut edge) = with_a();
    edge.replica().subscribe(Subscription::All).unwrap();
    edge.sync(&mut core);
    assert_eq!(edge.replica().counts().documents, 30);
    edge.subscribe(&["items/a1", "items/c"]);
    edge.settle_down();
    edge.sync(&mut core);
    assert_eq!(edge.replica().counts().documents, 11);
    edge.subscribe(&["items/a1", "items/b"]);
    edge.subscribe(&["items/a1"]);
    edge.settle_down();
    edge.sync(&mut core);
    assert_eq!(edge.keys(100), ["a1"]);
    core.write("a1", &put(json!({"n": "still"})));
    edge.sync(&mut core);
    edge.check("a1", json!({"n": "still"}), VersionState::Committed);
}

#[test]
fn a_restored_core_ends_joining_and_brings_everything() {
    let (mut core, mut edge) = with_a();
    let mut restored = core.restored(7, false);
    core.write("b1", &put(json!({"n": "lost"})));
    edge.subscribe(&["items/a", "items/b"]);
    (0..3).for_each(|_| drop(edge.pull_once(&mut core)));
    edge.hello(&mut restored);
    edge.pull(&mut restored);
    assert_eq!(edge.replica().counts().documents, 20);
    edge.check("b1", json!({"n": 1}), VersionState::Committed);
}

/// Nothing is copied again after the restart.
#[test]
fn a_restart_keeps_the_subscription() {
    let (mut core, mut edge) = with_a();
    edge.restart();
    assert_eq!(edge.replica().subscription(), &Subscription::only(vec!["items/a".parse().unwrap()]).unwrap());
    assert_eq!(edge.pull(&mut core), []);
    let everything = enrolled("depot", &mut core).replica().subscription().clone();
    assert_eq!(everything, Subscription::All);
}

/// The main feed is at an earlier position than the copy of the joining documents. In between, documents were deleted
/// and created again.
#[test]
fn documents_deleted_before_the_copy_do_not_stop_the_feed() {
    let (mut core, mut edge) = with_a();
    core.write("b3", &Write::Delete);
    core.write("b4", &Write::Delete);
    edge.subscribe(&["items/a", "items/b"]);
    edge.pull(&mut core);
    assert_eq!(edge.replica().counts().documents, 18);
    core.write("b4", &put(json!({"n": "again"})));
    let installed = edge.pull(&mut core);
    assert!(!installed.contains(&super::Installed::Diverged), "{installed:?}");
    edge.check("b4", json!({"n": "again"}), VersionState::Committed);
    edge.check_gone("b3");
}

/// The core accepted the change during the copy, and somebody deleted the document before the copy reached it.
#[test]
fn an_accepted_change_to_a_document_deleted_since_disappears() {
    let mut core = Core::new(1);
    (0..4).for_each(|number| core.write(&format!("k{number}"), &put(json!({"n": number}))));
    core.copy_step = 1;
    let mut edge = Machine::new("shop");
    edge.hello(&mut core);
    edge.pull_once(&mut core);
    edge.put("z", json!({"n": "ghost"}));
    edge.push(&mut core);
    core.write("z", &Write::Delete);
    core.forget("z");
    edge.pull(&mut core);
    edge.check_gone("z");
    assert_eq!(edge.replica().counts().documents, 4);
}

#[test]
fn an_edge_asks_for_whole_documents_only_until_it_has_them() {
    let (mut core, mut edge) = with_a();
    core.write("a1", &put(json!({"n": "later"})));
    let mut batch = core.pull(&edge.replica().pull_request(0).unwrap().unwrap()).batches.remove(0);
    batch.documents[0].leave_out(1, false);
    assert_eq!(edge.replica().install(batch).unwrap(), super::Installed::Ignored);
    assert!(!edge.replica().pull_request(0).unwrap().unwrap().takes_patches);
    edge.pull(&mut core);
    assert!(edge.replica().pull_request(0).unwrap().unwrap().takes_patches);
}

/// The document had left and has returned. The edge heard of the first by the head, which was ahead of its cursor.
#[test]
fn the_continuation_of_a_dropped_document_is_asked_for_again() {
    let (mut core, mut edge) = with_a();
    edge.replica().select(Selection::parse(["items:to=ann/a"]).unwrap()).unwrap();
    edge.sync(&mut core);
    let next_batch = |edge: &mut Machine, core: &mut Core, n: u8| {
        core.write("a1", &put(json!({"to": "ann", "n": n})));
        core.pull(&edge.replica().pull_request(0).unwrap().unwrap()).batches.remove(0)
    };
    let mut batch = next_batch(&mut edge, &mut core, 2);
    batch.gone = Some(batch.documents.drain(..).map(|document| (document.collection, document.key)).collect());
    edge.replica().install(batch).unwrap();
    edge.replica().commit().unwrap();
    edge.check_gone("a1");
    let continuation = next_batch(&mut edge, &mut core, 3);
    assert_eq!(edge.replica().install(continuation).unwrap(), super::Installed::Ignored);
    assert!(!edge.replica().pull_request(0).unwrap().unwrap().takes_patches);
}

/// A copy brings heads, so the feed behind it can report a departure from which the document has returned already.
#[test]
fn an_earlier_departure_does_not_drop_a_later_version() {
    let (mut core, mut edge) = with_a();
    edge.replica().select(Selection::parse(["items:to=ann/a"]).unwrap()).unwrap();
    edge.sync(&mut core);
    let [first, mut departure, mut head] = [("ann", 1), ("bob", 2), ("ann", 3)].map(|(to, n)| {
        core.write("a1", &put(json!({"to": to, "n": n})));
        core.pull(&edge.replica().pull_request(0).unwrap().unwrap()).batches.remove(0)
    });
    (head.to, departure.from) = (first.to.clone(), first.to);
    departure.gone = Some(departure.documents.drain(..).map(|document| (document.collection, document.key)).collect());
    for batch in [head, departure] {
        assert!(matches!(edge.replica().install(batch).unwrap(), super::Installed::Taken { .. }));
    }
    edge.replica().commit().unwrap();
    edge.check("a1", json!({"to": "ann", "n": 3}), VersionState::Committed);
}

/// The edge would wait for their next epoch in vain.
#[test]
fn changes_to_ended_epochs_of_documents_outside_the_selection_are_stranded() {
    let (mut core, mut edge) = with_a();
    edge.replica().select(Selection::parse(["items:to=ann/a"]).unwrap()).unwrap();
    edge.sync(&mut core);
    for key in ["a1", "anew"] {
        edge.put(key, json!({"to": "ann"}));
        core.write(key, &put(json!({"to": "bob"})));
        core.begin_epoch(key);
    }
    for mut batch in core.pull(&edge.replica().pull_request(0).unwrap().unwrap()).batches {
        batch.gone = Some(batch.documents.drain(..).map(|document| (document.collection, document.key)).collect());
        edge.replica().install(batch).unwrap();
    }
    edge.push(&mut core);
    let counts = edge.replica().counts();
    assert_eq!((counts.unsent, counts.stranded), (0, 2));
    assert_eq!([core.view("a1"), core.view("anew")], [Some(json!({"to": "bob"})), Some(json!({"to": "bob"}))]);
    edge.check_gone("a1");
}

/// No further batch may come, if nobody writes to the shard.
#[test]
fn a_creation_that_has_left_the_selection_before_its_verdict_is_gone_with_the_verdict() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.replica().select(Selection::parse(["items:to=ann/a"]).unwrap()).unwrap();
    edge.sync(&mut core);
    edge.put("a1", json!({"to": "ann"}));
    let shard = edge.replica().ready_shards()[0];
    let answer = core.push(&edge.replica().next_push(shard, usize::MAX).unwrap().unwrap());
    core.write("a1", &put(json!({"to": "bob"})));
    let mut batch = core.pull(&edge.replica().pull_request(0).unwrap().unwrap()).batches.remove(0);
    batch.gone = Some(batch.documents.drain(..).map(|document| (document.collection, document.key)).collect());
    edge.replica().install(batch).unwrap();
    edge.replica().commit().unwrap();
    edge.check("a1", json!({"to": "ann"}), VersionState::Provisional);

    edge.replica().pushed(shard, answer).unwrap();
    edge.replica().commit().unwrap();
    edge.check_gone("a1");
}
