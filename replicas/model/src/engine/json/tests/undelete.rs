//! An undelete continues the life of its document.

use super::questions::{ASKING, disputed};
use super::replay::{replicas, with_both_kinds};
use super::*;

impl Replica {
    fn delete_and_undelete(&mut self, chooser: Chooser<'_>) {
        self.write_seen(&Write::Delete, chooser);
        assert_eq!(self.read_by(chooser), Value::Null);
        let before = self.document.version();
        let context = WriteContext { author: &self.author, time_ms: self.now_ms, number: None, base: None, seen: None };
        self.document.undelete(&context, chooser).unwrap();
        MergeDocument::repair(&mut self.document, &before, &self.author, chooser).unwrap();
    }
}

#[test]
fn a_conflict_survives() {
    let [mut core, mut ann] = replicas(json!({"price": 1, "lines": [1]}));
    core.patch(json!({"price": 2}));
    ann.patch(json!({"price": 3}));
    core.pull(&ann);
    core.delete_and_undelete(Chooser::Lww);
    ann.pull(&core);
    for replica in [core, ann] {
        assert_eq!(replica.read(), json!({"price": 3, "lines": [1]}));
        assert_eq!(replica.candidates("/price").as_array().unwrap().len(), 2);
    }
}

#[test]
fn a_question_survives() {
    for settle in [false, true] {
        let [mut core, ..] = disputed(ASKING, settle);
        let shown = core.read_by(ASKING);
        core.delete_and_undelete(ASKING);
        assert_eq!((core.read_by(ASKING), core.asked()), (shown, vec!["/status".to_owned()]));
    }
}

#[test]
fn sales_before_during_and_after_the_delete_count_once() {
    with_both_kinds(|chooser| {
        let [mut core, mut ann] = replicas(json!({"n": 100}));
        core.write_seen(&Write::Patch(json!({"n": 99})), chooser);
        ann.write_seen(&Write::Patch(json!({"n": 90})), chooser);
        core.delete_and_undelete(chooser);
        core.write_seen(&Write::Patch(json!({"n": 97})), chooser);
        core.accept(&ann, chooser, false);
        assert_eq!((core.read_by(chooser), core.view(chooser).fallback), (json!({"n": 87}), None));
    });
}

#[test]
fn the_content_of_an_earlier_life_stays_deleted() {
    let [mut core] = replicas(json!({"secret": 1}));
    core.delete();
    core.put(json!({"new": 1}));
    core.delete_and_undelete(Chooser::Lww);
    assert_eq!(core.read(), json!({"new": 1}));
}

#[test]
fn only_a_deleted_document_can_be_undeleted() {
    let [mut core] = replicas(json!({}));
    let context = WriteContext { author: &core.author, time_ms: 0, number: None, base: None, seen: None };
    assert!(matches!(core.document.undelete(&context, Chooser::Lww), Err(Error::Refused { .. })));
}
