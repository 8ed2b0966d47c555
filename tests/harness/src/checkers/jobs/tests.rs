//! Each oracle of the ledger accepts a right history, and finds a wrong one.

use serde_json::{Value, json};
use skerry_model::CollectionId;

use super::super::excuse::Excuse;
use super::super::ledger::Witness;
use super::super::loss::Loss;
use super::versions::{Checks, JobHistory, JobVersion, Writer};
use super::writes::{Intent, Outcome, Survivors};
use super::*;

const JOB: &str = "a";

#[derive(Default)]
struct Story {
    ledger: JobLedger,
    history: JobHistory,
}

impl Story {
    fn new() -> Self {
        let mut story = Self::default();
        story.next(Writer::Office, json!({ "to": "ann", "price": 0 })).unwrap();
        story
    }

    fn write(&mut self, witness: Witness, intent: Intent) -> (Mark, String) {
        let mark = self.ledger.begin(Intent { job: JOB.to_owned(), ..intent });
        self.ledger.write(mark).witness = Some(witness);
        (mark, mark_text(JOB, mark))
    }

    fn next(&mut self, writer: Writer, content: Value) -> Result<(), String> {
        self.ledger.judge(JOB, &mut self.history, version(writer, content));
        self.ledger.findings.check()
    }

    fn end(&self, outcome: &Outcome) -> Result<(), String> {
        self.ledger.check_outcome(outcome);
        self.ledger.findings.check()
    }
}

fn version(writer: Writer, content: Value) -> JobVersion {
    JobVersion {
        writer,
        marks: marks_in(content.to_string().as_bytes()).into_iter().collect(),
        content,
        conflicts: 0,
        waits: false,
        is_erased: false,
        checks: Checks::InForce,
        is_before_upgrade: false,
        now_ms: 0,
    }
}

fn ann() -> Writer {
    Writer::Technician("ann".to_owned())
}

#[track_caller]
fn finds(checked: Result<(), String>, words: &str) {
    let wrong = checked.unwrap_err();
    assert!(wrong.contains(words), "{wrong}");
}

#[test]
fn a_write_that_vanishes_or_doubles_is_found() {
    let mut story = Story::new();
    let (_, line) = story.write(Witness::Edge, Intent::default());
    story.next(ann(), json!({ "to": "ann", "price": 0, LINES: [line] })).unwrap();
    finds(story.next(Writer::Office, json!({ "to": "ann", LINES: [line, line] })), "counts twice");
    finds(story.next(Writer::Office, json!({ "to": "ann", LINES: [] })), "is missing");
}

#[test]
fn a_delete_removes_only_the_writes_that_it_has_seen() {
    let mut story = Story::new();
    let (_, seen) = story.write(Witness::Edge, Intent::default());
    story.next(ann(), json!({ "to": "ann", "price": 0, seen: 0 })).unwrap();
    story.next(Writer::Office, Value::Null).unwrap();
    story.end(&Outcome::default()).unwrap();
    let (unseen, _) = story.write(Witness::Edge, Intent::default());
    finds(story.end(&Outcome::default()), "is missing at rest");
    story.end(&Outcome { listed: [unseen].into(), ..Outcome::default() }).unwrap();
}

#[test]
fn an_edit_beside_a_delete_is_missed_if_its_question_vanishes() {
    for (content, conflicts) in [(Value::Null, 1), (Value::Null, 0), (json!({ "to": "ann" }), 1)] {
        let mut story = Story::new();
        story.next(Writer::Office, Value::Null).unwrap();
        let (edit, _) = story.write(Witness::Edge, Intent::default());
        let asked = JobVersion { marks: [edit].into(), conflicts: 1, waits: true, ..version(ann(), Value::Null) };
        story.ledger.judge(JOB, &mut story.history, asked);
        let next = JobVersion { conflicts, ..version(Writer::Office, content) };
        story.ledger.judge(JOB, &mut story.history, next);
        assert!(story.end(&Outcome::default()).is_err());
    }
}

#[test]
fn a_discard_removes_no_write_that_has_arrived() {
    let mut story = Story::new();
    let (discarded, _) = story.write(Witness::Edge, Intent::default());
    let (applied, field) = story.write(Witness::Edge, Intent::default());
    story.ledger.allow_discard([discarded, applied]);
    story.next(Writer::Dispatcher, json!({ "to": "ann", "price": 0, field: 0 })).unwrap();
    story.end(&Outcome { shown: [(applied, 1)].into(), ..Outcome::default() }).unwrap();
    finds(story.end(&Outcome::default()), "is missing at rest");
}

#[test]
fn a_deleted_collection_has_no_later_write() {
    let mut story = Story::new();
    let (earlier, _) = story.write(Witness::Edge, Intent::default());
    assert!(!story.ledger.is_of_deleted_collection(JOB, &[earlier]));
    story.ledger.note_deleted_collection();
    let (later, _) = story.write(Witness::Edge, Intent::default());
    assert!(story.ledger.is_of_deleted_collection(JOB, &[earlier]));
    assert!(!story.ledger.is_of_deleted_collection(JOB, &[earlier, later]));
    assert!(!story.ledger.is_of_deleted_collection("other", &[]));
}

#[test]
fn a_lost_collection_has_no_write_of_a_device_that_had_not_heard_of_it() {
    let mut story = Story::new();
    let [informed, uninformed] = [2, 1].map(|id| {
        let (mark, _) = story.write(Witness::Edge, Intent::default());
        story.ledger.write(mark).collection = Some(CollectionId::new(id));
        mark
    });
    story.ledger.lose_collections_after(Some(CollectionId::new(2)));
    assert!(!story.ledger.is_of_lost_collection(&[informed]));
    story.ledger.lose_collections_after(Some(CollectionId::new(1)));
    assert!(story.ledger.is_of_lost_collection(&[informed]));
    assert!(!story.ledger.is_of_lost_collection(&[uninformed]));
    assert!(!story.ledger.is_of_lost_collection(&[informed, uninformed]));
    assert!(!story.ledger.is_of_lost_collection(&[]));
}

#[test]
fn only_an_applied_erasure_excuses_a_missing_file() {
    let mut story = Story::new();
    let name = story.ledger.begin_file(JOB, files::content(JOB, 0), 0);
    story.ledger.job(JOB).erasure = Erasure::Requested;
    assert_eq!(story.ledger.excuse_for_file(JOB, &name), None);
    let erased = JobVersion { is_erased: true, ..version(Writer::Core, Value::Null) };
    story.ledger.judge(JOB, &mut story.history, erased);
    assert_eq!(story.ledger.excuse_for_file(JOB, &name), Some(Excuse::FileOfErasedJob));
}

#[test]
fn a_loss_excuses_only_the_writes_of_the_core_that_no_node_has() {
    for (witness, is_kept, is_excused) in
        [(Witness::Cluster(0), false, true), (Witness::Cluster(0), true, false), (Witness::Edge, false, false)]
    {
        let mut story = Story::new();
        let (mark, _) = story.write(witness, Intent::default());
        let marks = is_kept.then_some(mark).into_iter().collect();
        story.ledger.lose(&Loss::Restore, &[Witness::Cluster(0)], &Survivors { marks, ..Survivors::default() });
        assert_eq!(story.end(&Outcome::default()).is_ok(), is_excused);
    }
}

#[test]
fn an_hour_without_its_write_is_found() {
    let mut story = Story::new();
    let (mark, _) = story.write(Witness::Edge, Intent { hours: Some("ann/1".to_owned()), ..Intent::default() });
    let outcome = Outcome { listed: [mark].into(), hours: [("ann/1".to_owned(), 1)].into(), ..Outcome::default() };
    finds(story.end(&outcome), "torn");
}

#[test]
fn an_apply_that_changes_another_field_is_found() {
    for repeated in [vec![], vec!["price".to_owned()]] {
        let mut story = Story::new();
        let (mark, field) = story.write(Witness::Edge, Intent { repeated, ..Intent::default() });
        story.ledger.write(mark).has_detour = true;
        let checked = story.next(Writer::Dispatcher, json!({ "to": "ann", "price": 7, field: 0 }));
        finds(checked, "has changed price");
    }
}

#[test]
fn writes_against_rights_and_rule_are_found() {
    finds(Story::new().next(ann(), json!({ "to": "bob", "price": 0 })), "handed a job to a colleague");
    finds(Story::new().next(ann(), json!({ "to": "ann", "price": 1 })), "changed a price");
    finds(Story::new().next(Writer::Technician("cy".to_owned()), json!({ "to": "cy" })), "the job of another");
}

#[test]
fn the_key_of_a_deleted_job_is_free_only_after_the_rejoin_window() {
    let created_at = |now_ms| {
        let mut story = Story::new();
        story.ledger.add_cluster(false, Duration::ZERO, Duration::from_secs(8));
        story.next(Writer::Office, Value::Null).unwrap();
        let created = version(Writer::Technician("cy".to_owned()), json!({ "to": "cy" }));
        story.ledger.judge(JOB, &mut story.history, JobVersion { now_ms, ..created });
        story.ledger.findings.check()
    };
    finds(created_at(7_999), "the job of another");
    created_at(8_000).unwrap();
}

#[test]
fn an_early_expiry_is_found() {
    let mut story = Story::new();
    story.next(Writer::Office, json!({ ENDS: "1970-01-01T00:00:05Z" })).unwrap();
    finds(story.next(Writer::Core, Value::Null), "before its time");
}
