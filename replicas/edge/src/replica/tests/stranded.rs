//! What a person can do with stranded changes.

use serde_json::json;
use skerry_channel::change::Change;
use skerry_channel::limits::PUSH_BYTES_TARGET;
use skerry_model::ShardId;
use skerry_model::engine::Write;
use skerry_model::env::Clock as _;
use skerry_model::problem::ProblemKind;
use skerry_model::request::VersionState;

use super::super::{Retried, StrandedId};
use super::core::Core;
use super::{Machine, enrolled, put};

/// An edge with three stranded changes: two of `rope` and one of `sail`.
fn stranded(core: &mut Core) -> (Machine, Vec<StrandedId>) {
    core.write("rope", &put(json!({"n": 1})));
    let mut edge = enrolled("shop", core);
    core.refuses = Some("");
    edge.patch("rope", json!({"n": 2}));
    edge.put("sail", json!({"m": 1}));
    edge.patch("rope", json!({"n": 3, "o": 1}));
    edge.sync(core);
    core.refuses = None;
    let listed = edge.replica().stranded(None, 10).unwrap();
    (edge, listed.into_iter().map(|change| change.id).collect())
}

fn retry(edge: &mut Machine, id: StrandedId) -> Retried {
    let retried = edge.replica().retry_stranded(id).unwrap();
    edge.replica().commit().unwrap();
    retried
}

#[test]
fn stranded_changes_are_listed_in_pages_and_one_by_one() {
    let mut core = Core::new(1);
    let (mut edge, ids) = stranded(&mut core);
    assert_eq!(ids.len(), 3);
    let first = edge.replica().stranded(None, 2).unwrap();
    assert_eq!(first.iter().map(|change| change.id).collect::<Vec<_>>(), ids[..2]);
    let rest = edge.replica().stranded(Some(ids[1]), 2).unwrap();
    assert_eq!(rest.iter().map(|change| change.id).collect::<Vec<_>>(), ids[2..]);
    let one = edge.replica().stranded_one(ids[1]).unwrap();
    assert_eq!((one.key.as_str(), &one), ("sail", &first[1]));
    assert_eq!(ids[1].to_string().parse::<StrandedId>().unwrap(), ids[1]);
    assert!("7".parse::<StrandedId>().is_err());
}

#[test]
fn a_retried_change_is_a_new_write_and_leaves_the_list() {
    let mut core = Core::new(1);
    let (mut edge, ids) = stranded(&mut core);
    core.write("rope", &put(json!({"n": 7, "p": 1})));
    edge.sync(&mut core);
    assert_eq!(retry(&mut edge, ids[2]), Retried::MadeAgain);
    edge.check("rope", json!({"n": 3, "o": 1, "p": 1}), VersionState::Provisional);
    let counts = edge.replica().counts();
    assert_eq!((counts.unsent, counts.stranded), (1, 2));
    edge.crash();
    edge.sync(&mut core);
    edge.check("rope", json!({"n": 3, "o": 1, "p": 1}), VersionState::Committed);
    let counts = edge.replica().counts();
    assert_eq!((counts.unsent, counts.stranded), (0, 2));
    let again = edge.replica().retry_stranded(ids[2]).unwrap_err().refusal().unwrap();
    assert_eq!(again.kind, ProblemKind::StrandedNotFound);
}

#[test]
fn a_retried_change_has_the_present_time() {
    let mut core = Core::new(1);
    let (mut edge, ids) = stranded(&mut core);
    let written = edge.replica().stranded_one(ids[0]).unwrap().time_ms;
    edge.clock.set(edge.clock.now_ms() + 60_000);
    retry(&mut edge, ids[0]);
    let shard = edge.replica().ready_shards()[0];
    let push = edge.replica().next_push(shard, PUSH_BYTES_TARGET).unwrap().unwrap();
    assert_eq!(Change::decode(&push.changes[0]).unwrap().time_ms, written + 60_000);
}

#[test]
fn retrying_a_change_without_effect_only_removes_it() {
    let mut core = Core::new(1);
    core.write("rope", &put(json!({"n": 1})));
    let mut edge = enrolled("shop", &mut core);
    core.refuses = Some("rope");
    edge.try_write("rope", Write::Delete).unwrap();
    edge.sync(&mut core);
    let id = edge.replica().stranded(None, 10).unwrap()[0].id;
    core.write("rope", &Write::Delete);
    edge.sync(&mut core);
    assert_eq!(retry(&mut edge, id), Retried::Moot);
    let counts = edge.replica().counts();
    assert_eq!((counts.unsent, counts.stranded), (0, 0));
}

#[test]
fn a_retried_change_that_is_refused_again_is_listed_again() {
    let mut core = Core::new(1);
    let (mut edge, ids) = stranded(&mut core);
    core.refuses = Some("sail");
    retry(&mut edge, ids[1]);
    edge.check("sail", json!({"m": 1}), VersionState::Provisional);
    edge.sync(&mut core);
    edge.check_gone("sail");
    let listed = edge.replica().stranded(None, 10).unwrap();
    assert_eq!(listed.len(), 3);
    assert!(listed.iter().any(|change| change.key.as_str() == "sail" && change.id > ids[2]), "{listed:?}");
}

#[test]
fn discarded_changes_do_not_return_after_a_crash() {
    let mut core = Core::new(1);
    let (mut edge, ids) = stranded(&mut core);
    for id in ids {
        edge.replica().discard_stranded(id).unwrap();
        assert_eq!(
            edge.replica().discard_stranded(id).unwrap_err().refusal().unwrap().kind,
            ProblemKind::StrandedNotFound
        );
    }
    edge.replica().commit().unwrap();
    edge.crash();
    assert_eq!(edge.replica().counts().stranded, 0);
    edge.check("rope", json!({"n": 1}), VersionState::Committed);
}

#[test]
fn changes_to_a_deleted_collection_can_only_be_read_or_discarded() {
    let mut core = Core::new(1);
    let (mut edge, ids) = stranded(&mut core);
    core.delete_collection("items");
    edge.sync(&mut core);
    let refused = edge.replica().retry_stranded(ids[0]).unwrap_err().refusal().unwrap();
    assert_eq!(refused.kind, ProblemKind::CollectionNotFound);
    assert_eq!(edge.replica().stranded_one(ids[0]).unwrap().collection, Some("items".parse().unwrap()));
    edge.replica().discard_stranded(ids[0]).unwrap();
}

#[test]
fn the_changes_of_all_shards_are_listed_in_the_order_of_writing() {
    let mut core = Core::new(4);
    let mut edge = enrolled("shop", &mut core);
    core.refuses = Some("");
    let written: Vec<_> = (0..12).map(|number| format!("order-{number}")).collect();
    written.iter().for_each(|key| edge.put(key, json!({})));
    edge.sync(&mut core);
    let first = edge.replica().stranded(None, 5).unwrap();
    let rest = edge.replica().stranded(Some(first[4].id), 100).unwrap();
    assert_eq!(first.iter().chain(&rest).map(|change| change.key.as_str()).collect::<Vec<_>>(), written);
}

#[test]
fn a_follow_up_names_the_stranded_change_that_it_builds_on() {
    let mut core = Core::new(1);
    let (mut edge, _) = stranded(&mut core);
    core.refuses = Some("");
    edge.patch("rope", json!({"n": 4}));
    let push = edge.replica().next_push(ShardId::new(0), PUSH_BYTES_TARGET).unwrap().unwrap();
    edge.patch("rope", json!({"n": 5}));
    edge.replica().pushed(push.shard, core.push(&push)).unwrap();
    core.refuses = None;
    edge.sync(&mut core);
    let listed = edge.replica().stranded(None, 10).unwrap();
    let [.., first, second] = &listed[..] else { panic!("{listed:?}") };
    let reason = format!("the change builds on the stranded change {}; the first refusal was: Not this one.", first.id);
    assert_eq!(second.refusal.detail, reason);
}

#[test]
fn a_retry_revives_nothing_that_its_writer_has_deleted() {
    let mut core = Core::new(1);
    let (mut edge, _) = stranded(&mut core);
    edge.try_write("rope", Write::Delete).unwrap();
    edge.sync(&mut core);
    core.refuses = Some("");
    edge.put("draft", json!({"n": 1}));
    edge.try_write("draft", Write::Delete).unwrap();
    edge.sync(&mut core);
    core.refuses = None;
    edge.restart();
    for change in edge.replica().stranded(None, 10).unwrap().into_iter().rev() {
        retry(&mut edge, change.id);
    }
    edge.sync(&mut core);
    assert_eq!(["rope", "draft", "sail"].map(|key| core.view(key)), [None, None, Some(json!({"m": 1}))]);
}
