//! A write rule sees each change and each merge, whatever the change claims about itself.

use std::sync::Mutex;

use automerge::transaction::Transactable as _;
use proptest::prelude::*;

use super::super::provenance::{Ends, Provenance};
use super::super::replay::annotation::{Annotation, Difference, FieldBase, WriteKind};
use super::replay::{OfDocuments, add_up, with_both_kinds};
use super::*;
use crate::rule::{JudgedWrite, RuleCheck, WriteRule};

/// Nobody deletes, and nobody changes `n` or reopens. Records whether each call was for a merge.
#[derive(Default)]
struct Guard(Mutex<Vec<bool>>);

impl WriteRule for Guard {
    fn check(&self, write: &JudgedWrite) -> Result<(), PluginError> {
        self.0.lock().unwrap().push(write.is_merge);
        let [before, after] =
            [&write.before, &write.after].map(|view| json!(view.as_ref().map(|it| it.object().unwrap())));
        let reopens = before["status"] == "closed" && after["status"] != "closed";
        let is_refused = !before.is_null() && (before["n"] != after["n"] || reopens);
        if is_refused { Err(PluginError::Refused { reason: "No.".to_owned() }) } else { Ok(()) }
    }
}

/// The office and a technician, who have the same order.
fn pair(chooser: Chooser<'_>) -> (Replica, Replica) {
    let engine = engine(JsonSettings::default());
    let (mut office, mut technician) = (Replica::new(&engine, "office"), Replica::new(&engine, "technician"));
    office.write_seen(&Write::Put(object(json!({"n": 100, "status": "open", "parts": [1]}))), chooser);
    technician.pull(&office);
    (office, technician)
}

/// Merges what the core lacks. Returns the calls of the rule, or `None` if it refuses. The core takes the changes anyway.
fn judge(core: &mut Replica, writer: &Replica, since: &Version, chooser: Chooser<'_>) -> Option<Vec<bool>> {
    let present = core.view(chooser).view;
    let sent = writer.document.delta(since).unwrap();
    let taken = core.document.merge_from(&sent, &writer.author, START_MS + 1_000_000).unwrap();
    let (rule, merged) = (Guard::default(), core.view(chooser).view);
    let check = RuleCheck { rule: &rule, key: "key", writer: "app:ann", roles: Vec::new(), template: None };
    let verdict = check.check_merged(&core.document, &[taken], chooser, (present.as_ref(), merged.as_ref()));
    verdict.inspect_err(|problem| assert_eq!(problem.detail, "No.")).ok().map(|()| rule.0.into_inner().unwrap())
}

fn patch(value: Value) -> Write {
    Write::Patch(value)
}

/// Makes a change that writes `n` again with its value, and then lets `claim` add hidden operations.
fn forge(writer: &mut Replica, claim: impl FnOnce(&mut automerge::transaction::Transaction<'_>, automerge::ObjId)) {
    let mut honest = Replica { document: writer.document.clone(), author: writer.author.clone(), now_ms: START_MS };
    let Changes { chunks, .. } = Changes::decode(&honest.patch(json!({"note": "done"})).unwrap()).unwrap();
    let honest = automerge::Change::from_bytes(chunks[0].clone()).unwrap();
    let mut document = writer.document.document.fork().with_actor(honest.actor_id().clone());
    let (_, replaced) = document.get(ROOT, "n").unwrap().unwrap();
    let mut transaction = document.transaction();
    transaction.put(ROOT, "n", 0).unwrap();
    transaction.put(ROOT, "n", 100).unwrap();
    claim(&mut transaction, replaced);
    let options =
        CommitOptions::default().with_message(honest.message().unwrap()).with_time(honest.timestamp() + 60_000);
    transaction.commit_with(options);
    let chunks = vec![document.get_last_local_change().unwrap().raw_bytes().to_vec()];
    writer.document.merge(&Changes { chunks, ..Changes::default() }.encode()).unwrap();
}

/// A forged change leaves `n` as it is, until the office sets it to 120 concurrently. Then it is not 120.
#[track_caller]
fn check_forgery(chooser: Chooser<'_>, annotation: impl FnOnce(automerge::ObjId) -> Annotation) {
    let (office, mut technician) = pair(chooser);
    let mut core = Replica { document: office.document.clone(), author: author("core"), now_ms: START_MS };
    let (since, mut office) = (technician.document.version(), office.at(500));
    forge(&mut technician, |transaction, replaced| _ = annotation(replaced).write(transaction).unwrap());
    let verdict = judge(&mut core, &technician, &since, chooser);
    assert_eq!(core.read_by(chooser)["n"], 100, "the views alone show nothing");
    office.write_seen(&patch(json!({"n": 120})), chooser);
    core.pull(&office);
    assert_ne!(core.read_by(chooser)["n"], 120, "the forgery has no effect");
    assert_eq!(verdict, None);
}

#[test]
fn a_forged_base_of_the_document_is_refused() {
    let base = Difference { path: vec!["n".to_owned()], before: Some(json!(0)), after: Some(json!(100)) };
    let annotation = Annotation { differences: vec![base], ..Annotation::default() };
    // The replay starts with the edit of the highest rank, so the forged one must be the earlier.
    let chooser = Chooser::Document(&OfDocuments(add_up), "key");
    let (office, mut technician) = pair(chooser);
    let mut core = Replica { document: office.document.clone(), author: author("core"), now_ms: START_MS };
    let (since, mut office) = (technician.document.version(), office.at(500));
    forge(&mut technician, |transaction, _| _ = annotation.write(transaction).unwrap());
    assert_eq!(judge(&mut core, &technician, &since, chooser), None);
    assert_eq!(core.read_by(chooser)["n"], 100);
    office.write_seen(&patch(json!({"status": "assigned"})), chooser);
    core.pull(&office);
    assert_eq!(core.read_by(chooser)["n"], 200, "the office has not touched `n`");
}

#[test]
fn a_forged_base_of_a_field_is_refused() {
    let resolve = |conflicts: &ConflictSet| Ok(Resolution { notes: Vec::new(), ..sum(conflicts)? });
    check_forgery(Chooser::Resolver(&Test { wants: wants(true, &["/n"]), resolve }), |replaced| Annotation {
        fields: Vec::from_iter(FieldBase::new(&replaced, Some(json!(0)))),
        ..Annotation::default()
    });
}

#[test]
fn claims_that_remove_a_field_or_the_document_are_refused() {
    let notes = Annotation { kind: WriteKind::Settlement, notes: vec!["n".to_owned()], ..Annotation::default() };
    let deletes = Annotation { deletes: true, ..Annotation::default() };
    let ends = Provenance { restated: vec![(0, 2)], ends: Some(Ends::All), ..Provenance::default() };
    for (annotation, provenance) in [(Some(notes), None), (Some(deletes), None), (None, Some(ends))] {
        let (mut core, mut technician) = pair(Chooser::Lww);
        let since = technician.document.version();
        forge(&mut technician, |transaction, _| {
            provenance.iter().for_each(|claim| _ = claim.write(transaction).unwrap());
            annotation.iter().for_each(|claim| _ = claim.write(transaction).unwrap());
        });
        assert_eq!(judge(&mut core, &technician, &since, Chooser::Lww), None, "{annotation:?} {provenance:?}");
    }
}

#[test]
fn changes_without_concurrency_need_one_call_each() {
    let test = |chooser: Chooser<'_>| {
        let (mut core, mut technician) = pair(chooser);
        let since = technician.document.version();
        (0..3).for_each(|at| technician.write_seen(&patch(json!({ "note": at })), chooser));
        assert_eq!(judge(&mut core, &technician, &since, chooser), Some(vec![false; 3]));
    };
    test(Chooser::Lww);
    with_both_kinds(test);
}

#[test]
fn a_change_is_judged_although_it_is_undone_or_loses() {
    let (mut core, mut technician) = pair(Chooser::Lww);
    let since = technician.document.version();
    technician.patch(json!({"n": 1}));
    technician.patch(json!({"n": 100}));
    assert_eq!(judge(&mut core, &technician, &since, Chooser::Lww), None);

    let (core, mut technician) = pair(Chooser::Lww);
    let (since, mut core) = (technician.document.version(), core.at(500));
    technician.patch(json!({"n": 1}));
    core.patch(json!({"n": 120}));
    assert_eq!(judge(&mut core, &technician, &since, Chooser::Lww), None);
    assert_eq!(core.read_by(Chooser::Lww)["n"], 120);
}

#[test]
fn a_second_creation_is_judged_against_the_document() {
    let engine = engine(JsonSettings::default());
    let (mut core, mut technician) = (Replica::new(&engine, "office").at(500), Replica::new(&engine, "technician"));
    core.put(json!({"n": 100}));
    technician.put(json!({"n": 1}));
    assert_eq!(judge(&mut core, &technician, &Version::default(), Chooser::Lww), None);
    assert_eq!(core.read_by(Chooser::Lww)["n"], 100);
}

#[test]
fn an_edit_that_overrules_a_delete_is_no_delete() {
    let (mut core, mut technician) = pair(Chooser::Lww);
    let since = technician.document.version();
    technician.patch(json!({"note": "done"}));
    core.patch(json!({"status": "late"}));
    core.write_seen(&Write::Delete, Chooser::Lww);
    assert_eq!(judge(&mut core, &technician, &since, Chooser::Lww), Some(vec![false, true]));
}

#[test]
fn an_edit_of_an_open_order_cannot_reopen_it() {
    let (mut core, technician) = pair(Chooser::Lww);
    let (since, mut technician) = (technician.document.version(), technician.at(500));
    core.patch(json!({"status": "closed"}));
    technician.patch(json!({"status": "started"}));
    assert_eq!(judge(&mut core, &technician, &since, Chooser::Lww), None);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    /// The office changes `n` and the technicians never do, so the rule must allow all their changes.
    #[test]
    fn honest_claims_are_never_refused(steps in prop::collection::vec((0..3_usize, 0..5_u8), 1..25)) {
        let test = |chooser: Chooser<'_>| {
            let (mut core, first) = pair(chooser);
            let second = Replica { document: first.document.clone(), author: author("second"), now_ms: START_MS };
            let mut edges = [(core.document.version(), first), (core.document.version(), second)];
            for (at, (who, action)) in steps.iter().enumerate() {
                let Some((since, edge)) = edges.get_mut(*who) else {
                    core.write_seen(&patch(json!({"n": 100 + at, "note": "office"})), chooser);
                    continue;
                };
                let mut parts = edge.read_by(chooser)["parts"].as_array().unwrap().clone();
                match action {
                    0 => edge.write_seen(&patch(json!({ "note": at })), chooser),
                    1 | 2 => {
                        if *action == 1 { parts.push(at.into()) } else { parts.rotate_left(1) }
                        let mut order = object(edge.read_by(chooser));
                        order.insert("parts".to_owned(), parts.into());
                        edge.write_seen(&Write::Put(order), chooser);
                    }
                    _ => {
                        let before = core.document.version();
                        if edge.document.version() != *since {
                            assert!(judge(&mut core, edge, since, chooser).is_some(), "step {at}");
                        }
                        core.document.repair(&before, &author("core"), chooser).unwrap();
                        edge.pull(&core);
                        *since = edge.document.version();
                    }
                }
            }
        };
        test(Chooser::Lww);
        with_both_kinds(test);
    }
}

fn transitions(writer: &Replica, since: &Version) -> Vec<Value> {
    let mut seen = Vec::new();
    let mut visit = |Transition { after, is_claimed, .. }| {
        seen.extend(after.filter(|_| !is_claimed).map(|after| json!(after.object().unwrap())));
        Ok::<_, Error>(())
    };
    writer.document.for_each_transition(&[writer.document.delta(since).unwrap()], Chooser::Lww, &mut visit).unwrap();
    seen
}

#[test]
fn a_rule_sees_each_document_of_a_chain() {
    let (_, mut technician) = pair(Chooser::Lww);
    let since = technician.document.version();
    let written = [
        json!({"n": 1, "a/b": {"x": 1}, "parts": [{"id": 1, "n": 1}, {"id": 2, "n": 1}]}),
        json!({"n": 2, "a/b": {"x": 2}, "parts": [{"id": 1, "n": 1}, {"id": 2, "n": 2}]}),
        json!({"a/b": {"x": 3, "y": null}, "parts": [{"id": 1, "n": 1}, {"id": 2, "n": 3}]}),
        json!({"n": 0.5, "a/b": {"y": "z"}, "parts": [{"id": 1, "n": 1}, {"id": 2, "n": 3}]}),
        json!({"n": 0.5, "a/b": {"y": "z"}, "parts": [{"id": 2, "n": 3}]}),
        json!({"n": 0.5, "a/b": {"y": "z"}, "parts": [{"id": 2, "n": 4}]}),
        json!({"n": 0.5, "a/b": 7, "parts": [{"id": 2, "n": 4}]}),
    ];
    written.iter().for_each(|document| drop(technician.put(document.clone())));
    assert_eq!(transitions(&technician, &since), written);
}

/// The rule would see the new value alone, while the old one stays a candidate.
#[test]
fn a_chain_ends_at_a_write_that_names_no_replaced_value() {
    let (_, mut technician) = pair(Chooser::Lww);
    let head = technician.document.document.get_heads()[0];
    let Changes { chunks, .. } = Changes::decode(&technician.patch(json!({"n": 1})).unwrap()).unwrap();
    let honest = automerge::Change::from_bytes(chunks[0].clone()).unwrap();
    let mut forged = honest.decode();
    forged.operations[0].pred = Vec::new().into();
    let is_followed = |change| chain::Chain::at(&technician.document, head).unwrap().follow(&change).is_some();
    assert_eq!([honest, forged.into()].map(is_followed), [true, false]);
}
