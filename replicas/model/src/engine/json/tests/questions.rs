//! Questions that meet earlier releases, deletes and fallbacks. `tests/convergence/questions.rs` has the ledger.

use std::collections::BTreeSet;

use super::replay::{OfDocuments, add_up, replicas};
use super::*;
use crate::engine::{Settled, Settlement};
use crate::policy::{DocumentConflict, DocumentDecision, DocumentResolver, Question};

/// Adds up `n`, and asks about `status` if both sides have changed it. A delete stays, with a question.
struct Asking;

const ASKING: Chooser<'static> = Chooser::Document(&Asking, "key");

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
    fn asked(&self) -> Vec<String> {
        self.document.assess_conflicts(ASKING).unwrap().questions.into_keys().collect()
    }

    fn answer(&mut self, path: &str, value: Value, chooser: Chooser<'_>) {
        let conflicts = [(path.to_owned(), Settled::Value(value))].into();
        self.write_seen(&Write::Settle(Settlement { conflicts, notes: BTreeMap::new() }), chooser);
    }
}

/// A core with 1 + 2 + 1 valves, and an order that is both cancelled and completed.
fn disputed(chooser: Chooser<'_>, settle: bool) -> [Replica; 3] {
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
fn a_new_document_under_the_key_replaces_no_candidate() {
    let [mut core, mut ann] = replicas(json!({"n": 0, "status": "open"}));
    core.write_seen(&Write::Delete, ASKING);
    ann.write_seen(&Write::Patch(json!({"n": 2})), ASKING);
    core.accept(&ann, ASKING, false);
    core.write_seen(&Write::Put(object(json!({"n": 100, "status": "new"}))), ASKING);
    let open = core.document.open(ASKING).unwrap().conflicts.remove(0);
    let edits: Vec<_> = open.conflict.candidates.into_iter().map(|it| it.value).filter(Value::is_object).collect();
    assert_eq!(
        (edits, open.shown),
        (vec![json!({"n": 2, "status": "open"})], Some(json!({"n": 100, "status": "new"})))
    );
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
