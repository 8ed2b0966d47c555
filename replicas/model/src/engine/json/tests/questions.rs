//! Questions that meet earlier releases, deletes and fallbacks. `tests/convergence/questions.rs` has the ledger.

use std::collections::BTreeSet;

use super::replay::{OfDocuments, add_up, replicas};
use super::*;
use crate::Epoch;
use crate::engine::lineage::SharedDocument as _;
use crate::engine::reissue::ChangeName;
use crate::engine::{Settled, Settlement};
use crate::policy::{DocumentConflict, DocumentDecision, DocumentResolver, Question};

/// Adds up `n`, and asks about `status` if both sides have changed it. A delete stays, with a question.
struct Asking;

pub(super) const ASKING: Chooser<'static> = Chooser::Document(&Asking, "key");

impl DocumentResolver for Asking {
    fn version(&self) -> PluginDigest {
        PluginDigest::of(b"asking")
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        true
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        let (Some(base), Some(current), Some(incoming)) =
            (&conflict.base, &conflict.current.value, &conflict.incoming.value)
        else {
            return Ok(DocumentDecision::new(None, vec![Question::new("", "Deleted?")]));
        };
        let statuses = BTreeSet::from([base, current, incoming].map(|order| order["status"].to_string()));
        let question = (statuses.len() == 3).then(|| Question::new("/status", "Which one?"));
        Ok(DocumentDecision::new(add_up(conflict)?, question.into_iter().collect()))
    }
}

impl Replica {
    pub(super) fn asked(&self) -> Vec<String> {
        self.document.assess_conflicts(ASKING).unwrap().questions.into_keys().collect()
    }

    fn answer(&mut self, path: &str, value: Value, chooser: Chooser<'_>) {
        let conflicts = [(path.to_owned(), Settled::Value(value))].into();
        let viewed = self.view(chooser);
        let basis = Basis::new(chooser, viewed.fallback.is_none()).comparing_answers(true);
        self.write_on(&Write::Settle(Settlement { conflicts, notes: BTreeMap::new() }), &viewed, basis);
    }
}

/// A core with 1 + 2 + 1 valves, and an order that is both cancelled and completed.
pub(super) fn disputed(chooser: Chooser<'_>, settle: bool) -> [Replica; 3] {
    let [mut core, mut ann, mut bob] = replicas(json!({"n": 0, "status": "open"}));
    core.write_seen(&Write::Patch(json!({"n": 1, "status": "cancelled"})), chooser);
    ann.write_seen(&Write::Patch(json!({"n": 2, "status": "completed"})), chooser);
    bob.write_seen(&Write::Patch(json!({"n": 1})), chooser);
    [&ann, &bob].into_iter().for_each(|edge| core.accept(edge, chooser, settle));
    [core, ann, bob]
}

#[test]
fn a_write_of_an_earlier_release_answers_no_question() {
    for settle in [false, true] {
        let [mut core, mut old, _] = disputed(ASKING, settle);
        old.pull(&core);
        // Its annotation says what it saw, and has no questions.
        let (write, seen) = (Write::Patch(json!({"n": 5, "status": "started"})), old.view(ASKING));
        old.write_on(&write, &seen, Basis::without_resolver(true));
        core.accept(&old, ASKING, settle);
        core.write_seen(&Write::Patch(json!({"n": 6})), ASKING);
        assert_eq!(core.asked(), ["/status"], "settle: {settle}");
        let count = core.document.assess(ASKING).unwrap().count();
        assert_eq!((count.open(), count.waits(), count.without_questions()), (1, true, 0));
        core.answer("/status", json!("completed"), ASKING);
        assert_eq!((core.asked(), core.read_by(ASKING)), (Vec::new(), json!({"n": 6, "status": "completed"})));
    }
}

#[test]
fn a_deleted_document_keeps_its_question_until_it_is_answered() {
    for answer in [Value::Null, json!({"n": 2, "status": "open"})] {
        let [mut core, mut ann] = replicas(json!({"n": 0, "status": "open"}));
        core.write_seen(&Write::Delete, ASKING);
        ann.write_seen(&Write::Patch(json!({"n": 2})), ASKING);
        core.accept(&ann, ASKING, false);
        ann.pull(&core);
        assert_eq!((ann.view(ASKING).view, ann.asked()), (None, vec![String::new()]));
        ann.answer("", answer.clone(), ASKING);
        core.accept(&ann, ASKING, false);
        assert_eq!((core.read_by(ASKING), core.asked()), (answer, Vec::new()));
    }
}

#[test]
fn a_new_document_under_the_key_is_a_further_candidate() {
    let [mut core, mut ann] = replicas(json!({"n": 0, "status": "open"}));
    core.write_seen(&Write::Delete, ASKING);
    ann.write_seen(&Write::Patch(json!({"n": 2})), ASKING);
    core.accept(&ann, ASKING, false);
    core.write_seen(&Write::Put(object(json!({"n": 100, "status": "new"}))), ASKING);
    let open = core.document.open(ASKING).unwrap().conflicts.remove(0);
    let edits: Vec<_> = open.conflict.candidates.into_iter().map(|it| it.value).filter(Value::is_object).collect();
    let new = json!({"n": 100, "status": "new"});
    assert_eq!((edits, open.shown), (vec![json!({"n": 2, "status": "open"}), new.clone()], Some(new)));
}

#[test]
fn settling_a_part_of_a_fallback_hides_nothing() {
    let refuses = OfDocuments(|_: &DocumentConflict| Err(PluginError::Refused { reason: "ask a person".to_owned() }));
    let chooser = Chooser::Document(&refuses, "key");
    let [mut core, ..] = disputed(chooser, false);
    core.answer("/status", json!("completed"), chooser);
    let assessed = core.document.assess(chooser).unwrap();
    assert!(assessed.waits && assessed.viewed.fallback.is_some(), "{assessed:?}");
    assert_eq!(
        core.read_by(ASKING),
        json!({"n": 4, "status": "completed"}),
        "a working resolver still finds all parts"
    );
}

#[test]
fn cancelling_a_duplicate_closes_only_the_questions_that_it_has_raised() {
    for (status, asked) in [("completed", vec!["/status".to_owned()]), ("open", Vec::new())] {
        let [mut core, mut ann, mut twin] = replicas(json!({"n": 0, "status": "open"}));
        core.write_seen(&Write::Patch(json!({"n": 1, "status": "cancelled"})), ASKING);
        ann.write_seen(&Write::Patch(json!({"n": 2, "status": status})), ASKING);
        core.accept(&ann, ASKING, false);
        core.write_seen(&Write::Patch(json!({"n": 4})), ASKING);
        let before = core.document.clone();
        let shown = core.read_by(ASKING);
        let duplicate = twin.patch(json!({"n": 4, "status": "paused"})).unwrap();
        core.pull(&twin);
        assert_eq!(core.asked(), ["/status"]);

        let name = ChangeName::of_write(&duplicate, Epoch::default()).unwrap();
        let context = WriteContext { author: &core.author, time_ms: core.now_ms, number: None, base: None, seen: None };
        core.document.cancel(&before, &[name.into()], &context, ASKING).unwrap();
        assert_eq!((core.asked(), core.read_by(ASKING)), (asked, shown));
    }
}

/// Ann and Bob answer concurrently, and Bob later. Returns the core after both orders of arrival.
fn answered_twice([mut core, mut ann, mut bob]: [Replica; 3], path: &str, answers: [&Value; 2]) -> Replica {
    for (person, answer) in [&mut ann, &mut bob].into_iter().zip(answers) {
        person.pull(&core);
        person.answer(path, answer.clone(), ASKING);
    }
    let mut other = Replica { document: core.document.clone(), author: author("other"), now_ms: core.now_ms };
    [&ann, &bob].into_iter().for_each(|person| core.accept(person, ASKING, false));
    [&bob, &ann].into_iter().for_each(|person| other.accept(person, ASKING, false));
    assert_eq!((core.view(ASKING), core.asked()), (other.view(ASKING), other.asked()));
    assert_eq!(core.view(ASKING).fallback, None);
    core
}

#[test]
fn different_answers_raise_a_new_question() {
    for settle in [false, true] {
        let mut core = answered_twice(disputed(ASKING, settle), "/status", [&json!("completed"), &json!("cancelled")]);
        assert_eq!(core.read_by(ASKING), json!({"n": 4, "status": "cancelled"}));
        core.write_seen(&Write::Patch(json!({"n": 5})), ASKING);
        let questions = core.document.assess_conflicts(ASKING).unwrap().questions;
        assert!(format!("{:?}", questions["/status"]).contains("in different ways"), "{questions:?}");
        core.answer("/status", json!("completed"), ASKING);
        assert_eq!((core.asked(), core.read_by(ASKING)), (Vec::new(), json!({"n": 5, "status": "completed"})));
    }
}

fn deleted_and_edited() -> [Replica; 3] {
    let [mut core, mut ann, bob] = replicas(json!({"n": 0, "status": "open"}));
    core.write_seen(&Write::Delete, ASKING);
    ann.write_seen(&Write::Patch(json!({"n": 2})), ASKING);
    core.accept(&ann, ASKING, false);
    [core, ann, bob]
}

#[test]
fn equal_answers_count_once() {
    let core = answered_twice(disputed(ASKING, false), "/status", [&json!("cancelled"); 2]);
    assert_eq!((core.asked(), core.read_by(ASKING)), (Vec::new(), json!({"n": 4, "status": "cancelled"})));
    let revived = json!({"n": 2, "status": "open"});
    let core = answered_twice(deleted_and_edited(), "", [&revived; 2]);
    assert_eq!((core.asked(), core.read_by(ASKING)), (Vec::new(), revived));
}

#[test]
fn a_document_beats_a_later_answer_that_deletes_it_and_a_person_is_asked() {
    let revived = json!({"n": 2, "status": "open"});
    let core = answered_twice(deleted_and_edited(), "", [&revived, &Value::Null]);
    assert_eq!((core.asked(), core.read_by(ASKING)), (vec![String::new()], revived));
}
