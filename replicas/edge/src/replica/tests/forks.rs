//! Two running copies of one folder.

use serde_json::json;
use skerry_channel::limits::{PUSH_BYTES_TARGET, VERDICT_RANGES_MAX};
use skerry_channel::push::verdicts::CHECK_BEFORE_RETRY;
use skerry_model::request::VersionState;

use super::super::PushOutcome;
use super::core::Core;
use super::script::connect;
use super::{Machine, enrolled};

/// Two machines with the same folder, which write under the same incarnation.
fn copies(core: &mut Core) -> (Machine, Machine) {
    // The same steps create the same folder on both disks, because randomness and time are arguments.
    let make = |core: &mut Core| {
        let mut machine = Machine::new("shop");
        machine.hello(core);
        machine.pull(core);
        machine
    };
    (make(core), make(core))
}

#[test]
fn a_fork_reapplies_unsent_changes_under_the_next_incarnation() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    assert_eq!(one.replica().hello(), other.replica().hello(), "the copies write under the same incarnation");
    one.put("rope", json!({"one": 1}));
    one.sync(&mut core);
    other.put("rope", json!({"other": 2}));
    other.patch("rope", json!({"more": 3}));
    other.put("lamp", json!({"n": 4}));
    let settled = other.push(&mut core);
    assert_eq!(settled[0], PushOutcome::Reapplied { again: 3, stranded: 0 });
    assert_eq!(settled[1], PushOutcome::Judged { accepted: 3, refused: 0 });
    assert_eq!(other.replica().counts().incarnation, 2);
    other.pull(&mut core);
    assert_eq!(core.view("lamp"), Some(json!({"n": 4})));
    assert_eq!(core.view("rope"), Some(json!({"one": 1, "other": 2, "more": 3})));
    other.check("rope", json!({"one": 1, "other": 2, "more": 3}), VersionState::Committed);
    one.sync(&mut core);
    one.check("rope", json!({"one": 1, "other": 2, "more": 3}), VersionState::Committed);
    one.put("rope", json!({"all": 5}));
    assert!(matches!(one.push(&mut core)[0], PushOutcome::Reapplied { again: 1, stranded: 0 }));
    assert_eq!(one.replica().counts().incarnation, 3);
}

#[test]
fn changes_of_another_copy_with_the_same_numbers_do_not_stop_the_pull() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    one.put("rope", json!({"one": 1}));
    one.sync(&mut core);
    other.put("rope", json!({"other": 2}));
    other.pull(&mut core);
    other.check("rope", json!({"one": 1}), VersionState::Committed);
    assert_eq!(other.replica().counts().unsent, 1);
    other.sync(&mut core);
    assert_eq!(core.view("rope"), Some(json!({"one": 1, "other": 2})));
    other.check("rope", json!({"one": 1, "other": 2}), VersionState::Committed);
}

#[test]
fn a_folder_restored_from_an_older_copy_is_a_fork() {
    let mut core = Core::new(1);
    let (mut one, mut restored) = copies(&mut core);
    for number in 0..5 {
        one.put(&format!("n{number}"), json!({"n": number}));
        one.sync(&mut core);
    }
    restored.clock.set(2_000_000);
    core.now_ms = 2_000_000;
    restored.put("n0", json!({"n": "again"}));
    restored.sync(&mut core);
    restored.sync(&mut core);
    assert_eq!(restored.replica().counts().incarnation, 2);
    assert_eq!(core.view("n0"), Some(json!({"n": "again"})));
    assert_eq!(restored.keys(100).len(), 5);
}

#[test]
fn a_change_that_cannot_be_reapplied_is_stranded() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    one.put("rope", json!({"one": 1}));
    one.sync(&mut core);
    other.put("lamp", json!({"n": 4}));
    core.delete_collection("items");
    core.set_collection(9, "items", skerry_model::policy::Policy::Lww, None);
    other.hello(&mut core);
    assert_eq!(other.push(&mut core), [PushOutcome::Reapplied { again: 0, stranded: 1 }]);
    assert_eq!(other.replica().stranded(None, 10).unwrap()[0].refusal.kind, "collection-gone");
    let mut third = enrolled("depot", &mut core);
    third.check_gone("lamp");
}

/// Two copies of one folder do not disturb each other for long.
#[test]
fn the_second_fork_within_an_hour_gives_a_copy_a_new_name() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    for round in 0..3 {
        for (name, machine) in [("one", &mut one), ("other", &mut other)] {
            machine.put(&format!("{name}{round}"), json!({"n": round}));
            machine.sync(&mut core);
        }
    }
    let names = [&mut one, &mut other].map(|machine| machine.replica().hello().replica.to_string());
    assert_eq!(names[0], "shop");
    assert!(names[1].starts_with("shop."), "{names:?}");
    // The folder can still be opened under its original name.
    other.restart();
    assert_eq!(other.replica().hello().replica.as_str(), names[1]);
    other.sync(&mut core);
    one.sync(&mut core);
    other.sync(&mut core);
    for round in 0..3 {
        for name in ["one", "other"] {
            let key = format!("{name}{round}");
            assert_eq!(core.view(&key), Some(json!({"n": round})), "{key}");
            one.check(&key, json!({"n": round}), VersionState::Committed);
            other.check(&key, json!({"n": round}), VersionState::Committed);
        }
    }
}

#[test]
fn forks_far_apart_do_not_change_the_name() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    for round in 0..4_u64 {
        for (name, machine) in [("one", &mut one), ("other", &mut other)] {
            machine.clock.set(1_000_000 + round * crate::limits::FORKS_WITHIN_MS);
            machine.put(&format!("{name}{round}"), json!({"n": round}));
            machine.sync(&mut core);
            assert_eq!(machine.replica().hello().replica.as_str(), "shop");
        }
    }
    assert_eq!(core.view("other3"), Some(json!({"n": 3})));
}

/// The core has taken the change and the feed has brought it, but the answer was lost.
#[test]
fn published_changes_are_not_reapplied_after_a_fork() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    one.put("rope", json!({"n": 1}));
    let shard = one.replica().ready_shards()[0];
    let push = one.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    core.push(&push);
    one.replica().connection_lost();
    one.pull(&mut core);
    one.put("lamp", json!({"n": 2}));
    other.put("other", json!({"n": 3}));
    other.push(&mut core);
    assert_eq!(one.push(&mut core)[0], PushOutcome::Reapplied { again: 1, stranded: 0 });
    one.pull(&mut core);
    one.check("rope", json!({"n": 1}), VersionState::Committed);
    one.check("lamp", json!({"n": 2}), VersionState::Committed);
    assert_eq!(one.replica().counts().unsent, 0);
}

/// The answer with the refusal was lost, and then another copy wrote to the core.
#[test]
fn a_change_refused_before_a_fork_is_stranded_and_not_visible() {
    let mut core = Core::new(1);
    let (mut one, mut other) = copies(&mut core);
    core.refuses = Some("refused");
    one.put("refused-rope", json!({"n": 1}));
    let shard = one.replica().ready_shards()[0];
    let push = one.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    core.push(&push);
    one.replica().connection_lost();
    one.put("lamp", json!({"n": 2}));
    other.put("other", json!({"n": 3}));
    other.push(&mut core);
    one.push(&mut core);
    one.pull(&mut core);
    one.check_gone("refused-rope");
    one.check("lamp", json!({"n": 2}), VersionState::Committed);
    assert_eq!(one.replica().stranded(None, 10).unwrap()[0].key.as_str(), "refused-rope");
}

/// The core's mark is on the chain of the copy, which has seen none of the answers.
#[test]
fn a_copy_strands_the_refused_changes_of_earlier_batches_also_if_the_core_has_forgotten_them() {
    for (refused, forgotten, is_restored) in [(2, 0, false), (2, 0, true), (VERDICT_RANGES_MAX / 2 + 2, 2, false)] {
        let mut core = Core::new(1);
        let (mut one, mut other) = copies(&mut core);
        core.refuses = Some("bad");
        for number in 0..refused {
            for key in [format!("bad-{number}"), format!("good-{number}")] {
                one.put(&key, json!({}));
                other.put(&key, json!({}));
                one.push(&mut core);
            }
        }
        if is_restored {
            core = core.restored(3, false);
            connect(&mut other, &mut core).unwrap();
        }
        other.pull(&mut core);
        other.sync(&mut core);
        let stranded = other.replica().stranded(None, usize::MAX).unwrap();
        assert_eq!(stranded.len(), refused, "{stranded:?}");
        for (at, change) in stranded.iter().enumerate() {
            assert_eq!(change.key.as_str(), format!("bad-{at}"));
            assert!(change.refusal.detail.contains(CHECK_BEFORE_RETRY), "{change:?}");
            assert_eq!(change.refusal.detail.contains("no longer knows"), at < forgotten, "{change:?}");
        }
    }
}
