//! A core that was restored from older data and is on a new timeline.

use serde_json::json;
use skerry_channel::limits::PUSH_BYTES_TARGET;
use skerry_model::Timeline;
use skerry_model::engine::Write;
use skerry_model::env::Random as _;
use skerry_model::policy::Policy;
use skerry_model::request::VersionState;

use super::super::Welcomed;
use super::core::Core;
use super::{Machine, enrolled};

impl Machine {
    /// Learns of the restore, copies the core's content, and sends the unsent changes.
    pub(super) fn come_back(&mut self, core: &mut Core) {
        assert_eq!(self.hello(core), Welcomed::Returning);
        assert!(self.replica().counts().returning);
        assert_eq!(self.replica().ready_shards(), [], "nothing is sent before the core's content is here");
        self.pull(core);
        assert!(!self.replica().counts().returning);
        self.sync(core);
    }
}

/// An edge with changes that the core acknowledged before its backup, changes that it acknowledged afterwards, and
/// unsent ones. Returns the backup too.
fn lived(core: &mut Core) -> (Machine, Core) {
    let mut edge = enrolled("shop", core);
    edge.put("before", json!({"n": 1}));
    edge.put("lamp", json!({"n": 1}));
    edge.sync(core);
    let backup = core.restored(7, false);
    edge.put("after", json!({"n": 2}));
    edge.patch("before", json!({"more": 2}));
    edge.sync(core);
    core.write("others", &super::put(json!({"n": 3})));
    core.write("lamp", &Write::Delete);
    edge.sync(core);
    edge.put("unsent", json!({"n": 4}));
    edge.patch("after", json!({"unsent": 4}));
    (edge, backup)
}

#[test]
fn changes_lost_by_the_core_are_stranded_and_unsent_ones_are_sent() {
    let (mut edge, mut restored) = lived(&mut Core::new(4));
    edge.come_back(&mut restored);
    edge.check("before", json!({"n": 1}), VersionState::Committed);
    edge.check("lamp", json!({"n": 1}), VersionState::Committed);
    edge.check("unsent", json!({"n": 4}), VersionState::Committed);
    edge.check_gone("after");
    edge.check_gone("others");
    assert_eq!(restored.view("unsent"), Some(json!({"n": 4})));
    let stranded = edge.replica().stranded(None, 10).unwrap();
    let mut keys: Vec<_> = stranded.iter().map(|work| (work.key.as_str(), work.refusal.kind.as_str())).collect();
    keys.sort_unstable();
    assert_eq!(keys, [("after", "document-not-found"), ("after", "restored"), ("before", "restored")]);
    for work in stranded {
        edge.replica().retry_stranded(work.id).unwrap();
    }
    edge.sync(&mut restored);
    assert_eq!(restored.view("before"), Some(json!({"n": 1, "more": 2})));
    assert_eq!(restored.view("after"), Some(json!({"n": 2, "unsent": 4})));
    assert_eq!(edge.replica().counts().stranded, 0);
}

/// The state of the unsent increment contains the lost one, whose number another copy of the folder uses after the restore.
#[test]
fn an_unsent_increment_does_not_replace_that_of_another_copy() {
    let mut core = Core::new(1);
    core.set_collection(1, "items", Policy::Counter, None);
    let add = |edge: &mut Machine, inc| drop(edge.try_write("sold", Write::Operation(json!({"inc": inc}))).unwrap());
    let (mut one, mut other) = (enrolled("shop", &mut core), enrolled("shop", &mut core));
    let mut restored = core.restored(7, false);
    // Otherwise both machines would draw the same nonce for their second incarnation.
    let _ = other.random.id();
    other.restart();
    add(&mut other, 1);
    other.sync(&mut core);
    add(&mut other, 1);
    one.come_back(&mut restored);
    assert_eq!(one.replica().counts().incarnation, other.replica().counts().incarnation);
    add(&mut one, 5);
    one.sync(&mut restored);
    other.come_back(&mut restored);
    assert_eq!((restored.view("sold"), other.replica().counts().stranded), (Some(json!({"value": 6})), 1));
}

/// The time that a machine is off does not count for [`KEPT_MS`](crate::limits::KEPT_MS).
#[test]
fn an_edge_that_was_off_for_days_still_strands_what_the_core_has_lost() {
    let (mut edge, mut restored) = lived(&mut Core::new(4));
    let days = 3 * crate::limits::KEPT_MS;
    edge.replica.take().unwrap().close().unwrap();
    edge.clock.pass(days);
    restored.now_ms += days;
    edge.start();
    while edge.replica().upkeep().unwrap() {}
    edge.come_back(&mut restored);
    let mut stranded: Vec<_> = edge.replica().stranded(None, 10).unwrap().into_iter().map(|work| work.key).collect();
    stranded.sort_unstable();
    assert_eq!(stranded.iter().map(|key| key.as_str()).collect::<Vec<_>>(), ["after", "after", "before"]);
    assert_eq!(restored.view("unsent"), Some(json!({"n": 4})));
}

#[test]
fn changes_lost_by_the_core_are_sent_again_if_the_operator_chose_so() {
    let (mut edge, backup) = lived(&mut Core::new(4));
    let mut restored = backup.restored(8, true);
    edge.come_back(&mut restored);
    assert_eq!(edge.replica().counts().stranded, 0);
    for (key, expected) in
        [("before", json!({"n": 1, "more": 2})), ("after", json!({"n": 2, "unsent": 4})), ("unsent", json!({"n": 4}))]
    {
        assert_eq!(restored.view(key), Some(expected.clone()), "{key}");
        edge.check(key, expected, VersionState::Committed);
    }
    edge.restart();
    assert_eq!(edge.hello(&mut restored), Welcomed::Home);
    assert_eq!(edge.replica().counts().documents, 4);
}

/// The core took the change before the backup, so the edge does not send it again, although it never got an answer.
#[test]
fn a_change_whose_answer_was_lost_is_found_in_the_restored_core() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1}));
    let shard = edge.replica().ready_shards()[0];
    let push = edge.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    core.push(&push);
    edge.replica().connection_lost();
    let mut restored = core.restored(7, false);
    edge.put("lamp", json!({"n": 2}));
    edge.come_back(&mut restored);
    assert_eq!(restored.judged, 2, "only the change of the lamp was judged again");
    edge.check("rope", json!({"n": 1}), VersionState::Committed);
    edge.check("lamp", json!({"n": 2}), VersionState::Committed);
    assert_eq!(edge.replica().counts().stranded, 0);
}

/// The core took the change after the backup, and the feed brought it, but the edge never got an answer.
#[test]
fn a_covered_change_without_a_verdict_is_sent_to_the_restored_core() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let mut restored = core.restored(7, false);
    edge.put("rope", json!({"n": 1}));
    let shard = edge.replica().ready_shards()[0];
    let push = edge.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    core.push(&push);
    edge.pull(&mut core);
    edge.replica().connection_lost();
    edge.come_back(&mut restored);
    assert_eq!(restored.view("rope"), Some(json!({"n": 1})));
    edge.check("rope", json!({"n": 1}), VersionState::Committed);
}

/// The lost core had accepted the change, but not published it to this edge.
#[test]
fn acknowledged_changes_stay_visible_until_they_are_reapplied() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let mut restored = core.restored(7, true);
    edge.put("rope", json!({"n": 1}));
    edge.push(&mut core);
    assert_eq!(edge.hello(&mut restored), Welcomed::Returning);
    edge.check("rope", json!({"n": 1}), VersionState::Provisional);
    edge.crash();
    edge.check("rope", json!({"n": 1}), VersionState::Provisional);
    edge.pull(&mut restored);
    edge.check("rope", json!({"n": 1}), VersionState::Provisional);
    edge.sync(&mut restored);
    edge.check("rope", json!({"n": 1}), VersionState::Committed);
    assert_eq!(restored.view("rope"), Some(json!({"n": 1})));
}

/// The lost core had accepted a change of the document that the edge had not pulled yet.
#[test]
fn a_write_during_the_copy_keeps_acknowledged_changes_visible() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let mut restored = core.restored(7, true);
    edge.put("rope", json!({"n": 1}));
    edge.push(&mut core);
    edge.patch("rope", json!({"unsent": 2}));
    assert_eq!(edge.hello(&mut restored), Welcomed::Returning);
    edge.patch("rope", json!({"between": 3}));
    edge.check("rope", json!({"n": 1, "unsent": 2, "between": 3}), VersionState::Provisional);
    edge.pull(&mut restored);
    edge.sync(&mut restored);
    edge.check("rope", json!({"n": 1, "unsent": 2, "between": 3}), VersionState::Committed);
}

#[test]
fn following_a_restored_core_continues_after_a_crash_at_every_step() {
    for crash_after in 0..6 {
        let (mut edge, backup) = lived(&mut Core::new(2));
        let mut restored = backup.restored(8, true);
        restored.copy_step = 1;
        edge.hello(&mut restored);
        for step in 0..6 {
            if step == crash_after {
                edge.crash();
                assert_eq!(edge.hello(&mut restored), Welcomed::Home);
            }
            edge.pull_once(&mut restored);
        }
        edge.put("later", json!({"n": 5}));
        edge.pull(&mut restored);
        edge.sync(&mut restored);
        assert_eq!(restored.view("before"), Some(json!({"n": 1, "more": 2})), "a crash after {crash_after}");
        assert_eq!(restored.view("after"), Some(json!({"n": 2, "unsent": 4})));
        assert_eq!(restored.view("later"), Some(json!({"n": 5})));
        edge.check("after", json!({"n": 2, "unsent": 4}), VersionState::Committed);
        assert_eq!((edge.replica().counts().unsent, edge.replica().counts().stranded), (0, 0));
    }
}

/// Changes that are written during the copy are reapplied with the others.
#[test]
fn writes_continue_while_a_restored_core_is_copied() {
    let (mut edge, backup) = lived(&mut Core::new(1));
    let mut restored = backup.restored(8, true);
    restored.copy_step = 1;
    edge.hello(&mut restored);
    edge.patch("after", json!({"between": 1}));
    edge.pull_once(&mut restored);
    edge.patch("before", json!({"between": 2}));
    edge.pull(&mut restored);
    edge.sync(&mut restored);
    assert_eq!(restored.view("after"), Some(json!({"n": 2, "unsent": 4, "between": 1})));
    assert_eq!(restored.view("before"), Some(json!({"n": 1, "more": 2, "between": 2})));
    assert_eq!(edge.replica().counts().stranded, 0);
}

#[test]
fn a_timeline_that_was_left_is_not_followed_again() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let left = core.timeline;
    let mut restored = core.restored(7, false);
    edge.come_back(&mut restored);
    assert_eq!(edge.hello(&mut core), Welcomed::Left(left));
    edge.put("rope", json!({"n": 1}));
    edge.sync(&mut restored);
    let mut again = core.restored(9, true);
    edge.come_back(&mut again);
    assert_eq!(again.view("rope"), Some(json!({"n": 1})));
    assert_eq!(again.timeline, Timeline::from_bytes([9; 16]));
}

/// One collection was created after the backup. In its place the restored core has created another one with the same
/// id.
#[test]
fn changes_to_a_lost_collection_are_stranded() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let mut restored = core.restored(7, true);
    core.set_collection(3, "orders", Policy::Lww, None);
    edge.sync(&mut core);
    edge.write_in("orders", "one", json!({"n": 1}));
    edge.sync(&mut core);
    edge.write_in("orders", "two", json!({"n": 2}));
    restored.set_collection(3, "returns", Policy::Lww, None);
    edge.come_back(&mut restored);
    let stranded = edge.replica().stranded(None, 10).unwrap();
    let found: Vec<_> = stranded.iter().map(|work| (work.key.as_str(), work.refusal.kind.as_str())).collect();
    assert_eq!(found, [("one", "collection-gone"), ("two", "collection-gone")]);
    assert_eq!(edge.replica().counts().documents, 0);
    assert_eq!(stranded[0].collection.as_ref().unwrap().as_str(), "orders");
    edge.replica().retry_stranded(stranded[0].id).expect_err("it would write to returns");
}

#[test]
fn acknowledged_changes_are_kept_for_a_day() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let backup = core.restored(7, false);
    edge.put("old", json!({"n": 1}));
    edge.sync(&mut core);
    edge.clock.pass(crate::limits::KEPT_MS / 2);
    edge.put("young", json!({"n": 1}));
    edge.sync(&mut core);
    edge.restart();
    edge.clock.pass(crate::limits::KEPT_MS / 2);
    // A clock that jumps does not end the day, neither the core's nor the edge's own.
    core.now_ms += 1_000 * crate::limits::KEPT_MS;
    edge.hello(&mut core);
    edge.sync(&mut core);
    edge.clock.set(1_000_000 + 1_000 * crate::limits::KEPT_MS);
    while edge.replica().upkeep().unwrap() {}
    edge.replica().commit().unwrap();
    let mut restored = backup.restored(8, false);
    edge.come_back(&mut restored);
    let stranded = edge.replica().stranded(None, 10).unwrap();
    assert_eq!(stranded.iter().map(|work| work.key.as_str()).collect::<Vec<_>>(), ["young"]);
    edge.check_gone("old");
}

/// Changes written before and after a restart never have the same position.
#[test]
fn changes_from_several_starts_are_not_confused() {
    for replay in [false, true] {
        let mut core = Core::new(1);
        let mut edge = enrolled("shop", &mut core);
        let mut restored = core.restored(7, replay);
        for run in 0..3 {
            edge.put(&format!("run{run}"), json!({"n": run}));
            edge.sync(&mut core);
            edge.restart();
        }
        edge.put("unsent", json!({"n": 9}));
        edge.come_back(&mut restored);
        let counts = edge.replica().counts();
        assert_eq!((counts.unsent, counts.stranded), (0, if replay { 0 } else { 3 }));
        assert_eq!(edge.replica().stranded(None, 10).unwrap().len() as u64, counts.stranded);
        assert_eq!(restored.view("unsent"), Some(json!({"n": 9})));
        for run in 0..3 {
            let expected = replay.then(|| json!({"n": run}));
            assert_eq!(restored.view(&format!("run{run}")), expected, "{replay}");
        }
    }
}

#[test]
fn a_refused_change_whose_answer_was_lost_is_stranded() {
    let mut core = Core::new(1);
    core.refuses = Some("bad");
    let mut edge = enrolled("shop", &mut core);
    edge.put("good", json!({"n": 1}));
    edge.put("bad", json!({"n": 2}));
    let shard = edge.replica().ready_shards()[0];
    let push = edge.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    core.push(&push);
    edge.replica().connection_lost();
    let mut restored = core.restored(7, true);
    edge.come_back(&mut restored);
    let stranded = edge.replica().stranded(None, 10).unwrap();
    assert_eq!(stranded.iter().map(|work| work.key.as_str()).collect::<Vec<_>>(), ["bad"]);
    assert_eq!(restored.judged, 1, "nothing was judged again");
    edge.check("good", json!({"n": 1}), VersionState::Committed);
}

/// The operator first restores a backup that is too old, and then a newer one, before the edge has copied anything.
#[test]
fn a_second_restore_does_not_duplicate_changes() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    let mut early = core.restored(7, true);
    edge.put("one", json!({"n": 1}));
    edge.sync(&mut core);
    edge.put("two", json!({"n": 2}));
    let shard = edge.replica().ready_shards()[0];
    let push = edge.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    core.push(&push);
    edge.replica().connection_lost();
    let mut late = core.restored(8, true);
    let judged = late.judged;
    assert_eq!(edge.hello(&mut early), Welcomed::Returning);
    edge.crash();
    edge.come_back(&mut late);
    assert_eq!(late.judged, judged, "the core has both already");
    assert_eq!((edge.replica().counts().unsent, edge.replica().counts().stranded), (0, 0));
    edge.check("two", json!({"n": 2}), VersionState::Committed);
}

#[test]
fn changes_acknowledged_under_an_earlier_name_are_stranded() {
    let mut core = Core::new(1);
    let mut edge = enrolled("shop", &mut core);
    edge.put("rope", json!({"n": 1}));
    edge.sync(&mut core);
    edge.enrol_as("depot");
    edge.put("lamp", json!({"n": 2}));
    edge.sync(&mut core);
    let mut restored = core.restored(7, true);
    edge.come_back(&mut restored);
    let stranded = edge.replica().stranded(None, 10).unwrap();
    assert_eq!(stranded.len(), 1);
    assert!(stranded[0].refusal.detail.contains("under an earlier name"), "{:?}", stranded[0].refusal);
    edge.check("lamp", json!({"n": 2}), VersionState::Committed);
}
