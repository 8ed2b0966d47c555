//! A transaction stays whole, whatever happens to its members.

mod ledger;

use serde_json::{Value, json};
use skerry_channel::limits::PUSH_BYTES_TARGET;
use skerry_channel::message::Welcome;
use skerry_channel::subscription::Subscription;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Conditions, Match, VersionState};
use skerry_model::transaction::{Action, Transaction};

use super::core::Core;
use super::script::connect;
use super::{Machine, answer, at, enrolled, put};
use crate::replica::{CoreVerdict, Receipt, Retried, StrandedId};

const STOCK: [&str; 6] = ["rope", "sail", "lamp", "oar", "net", "hook"];

/// Writes the document of an order, and sets a field with its name in all articles.
fn order(name: &str) -> Vec<(Address, Action)> {
    let write = Action::Write(Write::Patch(json!({ name: 1 })).into());
    STOCK.into_iter().chain([name]).map(|key| (at(key), write.clone())).collect()
}

fn shop() -> (Core, Machine) {
    let mut core = Core::new(4);
    STOCK.into_iter().for_each(|key| core.write(key, &put(json!({}))));
    core.set_collection(3, "notes", Policy::Lww, None);
    let edge = enrolled("shop", &mut core);
    (core, edge)
}

impl Machine {
    fn transact(&mut self, actions: Vec<(Address, Action)>) -> Receipt {
        self.clock.pass(1);
        let done = self.replica().transact(&Transaction::new(actions).unwrap()).unwrap();
        self.replica().commit().unwrap();
        done.receipt
    }

    fn push_joint(&mut self, core: &mut Core, bytes: usize) {
        let Some(joint) = self.replica().next_joint_push(bytes).unwrap() else { return };
        let answers: Vec<_> = joint.parts.iter().map(|part| part.shard).zip(core.joint_push(&joint)).collect();
        println!("{} gets {answers:?}", self.name);
        self.replica().joint_pushed(answers).unwrap();
    }

    fn sync_transactions(&mut self, core: &mut Core) {
        connect(self, core).unwrap();
        for _ in 0..200 {
            self.push(core);
            self.push_joint(core, PUSH_BYTES_TARGET);
            self.pull(core);
            if self.replica().counts().unsent == 0 {
                return;
            }
        }
        panic!("the outbox does not empty");
    }

    #[track_caller]
    fn check_stock(&mut self, core: &Core, expected: &Value) {
        for key in STOCK {
            assert_eq!(core.view(key).as_ref(), Some(expected), "{key}");
            self.check(key, expected.clone(), VersionState::Committed);
        }
    }

    #[track_caller]
    fn check_stranded(&mut self, receipt: &Receipt, kind: &str, size: usize) -> StrandedId {
        let CoreVerdict::Stranded { id, refusal } = self.replica().verdict(receipt).unwrap() else {
            panic!("not stranded")
        };
        assert_eq!((refusal.kind.as_str(), self.replica().stranded_transaction(id).unwrap().len()), (kind, size));
        let listed = self.replica().stranded(None, 100).unwrap();
        assert!(listed.iter().any(|change| change.id == id));
        assert_eq!(listed.len() as u64, self.replica().counts().stranded);
        id
    }
}

#[test]
fn a_refusal_at_the_edge_stages_nothing() {
    let (mut core, mut edge) = shop();
    let exists = Conditions { if_match: Some(Match::Any), if_none_match: None };
    for (name, action, kind) in [
        ("items/zinc", Action::Write(Write::Delete.into()), ProblemKind::DocumentNotFound),
        ("items/zinc", Action::Check(exists), ProblemKind::PreconditionFailed),
        ("ledger/a", Action::Write(put(json!({})).into()), ProblemKind::NotWritableHere),
        ("unknown/a", Action::Read, ProblemKind::CollectionNotFound),
    ] {
        let transaction = Transaction::new([order("a"), vec![(name.parse().unwrap(), action)]].concat()).unwrap();
        let problem = answer(edge.replica().transact(&transaction)).unwrap_err();
        assert!(problem.kind == kind && problem.detail.starts_with(name), "{problem:?}");
        assert_eq!(edge.replica().staged_bytes(), 0);
    }
    let receipt = edge.transact(order("b"));
    assert_eq!(edge.replica().verdict(&receipt).unwrap(), CoreVerdict::Pending);
    edge.push_joint(&mut core, PUSH_BYTES_TARGET);
    assert_eq!(edge.replica().verdict(&receipt).unwrap(), CoreVerdict::Accepted);
    edge.pull(&mut core);
    edge.check_stock(&core, &json!({"b": 1}));
}

#[test]
fn a_refused_transaction_is_stranded_and_retried_as_one_and_later_ones_pass() {
    let (mut core, mut edge) = shop();
    core.refuses = Some("b");
    let [_, refused, later] = ["a", "b", "c"].map(|name| edge.transact(order(name)));
    edge.sync_transactions(&mut core);
    edge.crash();
    edge.check_stock(&core, &json!({"a": 1, "c": 1}));
    assert_eq!((edge.replica().verdict(&later).unwrap(), edge.replica().counts().stranded), (CoreVerdict::Accepted, 1));
    let id = edge.check_stranded(&refused, "refused", 7);
    assert_eq!(edge.replica().stranded_one(id).unwrap().key.as_str(), "b");
    core.refuses = None;
    assert_eq!(edge.replica().retry_stranded(id).unwrap(), Retried::MadeAgain);
    assert_eq!(edge.replica().verdict(&refused).unwrap(), CoreVerdict::Pending);
    assert_eq!(edge.replica().ready_shards(), []);
    edge.sync_transactions(&mut core);
    edge.check_stock(&core, &json!({"a": 1, "b": 1, "c": 1}));
    assert_eq!(
        (edge.replica().verdict(&refused).unwrap(), edge.replica().counts().stranded),
        (CoreVerdict::Accepted, 0)
    );
}

#[test]
fn a_later_edit_does_not_create_the_order_of_a_stranded_transaction() {
    let (mut core, mut edge) = shop();
    core.refuses = Some("rope");
    edge.transact(order("a"));
    edge.put("a", json!({"a": 1, "paid": true}));
    edge.sync_transactions(&mut core);
    assert_eq!((core.view("a"), edge.replica().counts().stranded), (None, 2));
    edge.check_gone("a");
}

#[test]
fn readers_see_a_whole_transaction_whose_key_is_taken_until_its_verdict() {
    let (mut core, mut edge) = shop();
    let conditions = Conditions { if_match: None, if_none_match: Some(Match::Any) };
    let create = super::WriteRequest { conditions, ..put(json!({"own": 1})).into() };
    edge.transact([order("a"), vec![(at("bill"), Action::Write(create))]].concat());
    core.write("bill", &put(json!({"other": 1})));
    edge.pull(&mut core);
    edge.check("bill", json!({"own": 1}), VersionState::Provisional);
    edge.crash();
    edge.patch("bill", json!({"paid": true}));
    edge.check("bill", json!({"own": 1, "paid": true}), VersionState::Provisional);
    edge.sync_transactions(&mut core);
    edge.check_stock(&core, &json!({}));
    edge.check("bill", json!({"other": 1}), VersionState::Committed);
    assert_eq!(edge.replica().counts().stranded, 2);
}

#[test]
fn a_member_that_builds_on_a_stranded_write_strands_its_transaction() {
    let (mut core, mut edge) = shop();
    edge.patch("rope", json!({"n": 1}));
    let receipt = edge.transact(order("a"));
    core.refuses = Some("rope");
    edge.push(&mut core);
    core.refuses = None;
    STOCK.into_iter().for_each(|key| edge.check(key, json!({"a": 1}), VersionState::Provisional));
    edge.crash();
    edge.transact(order("b"));
    STOCK.into_iter().for_each(|key| edge.check(key, json!({"a": 1, "b": 1}), VersionState::Provisional));
    edge.sync_transactions(&mut core);
    edge.check_stranded(&receipt, "refused", 7);
    edge.check_stock(&core, &json!({"b": 1}));
}

#[test]
fn a_transaction_that_edits_a_stranded_order_is_stranded_with_it() {
    let (mut core, mut edge) = shop();
    core.refuses = Some("rope");
    edge.transact(order("a"));
    let pay = |key| (at(key), Action::Write(Write::Patch(json!({"paid": 1})).into()));
    edge.patch("cash", json!({"paid": 0}));
    let payment = edge.transact(["a", "cash"].map(pay).into());
    edge.push_joint(&mut core, 1);
    edge.replica().commit().unwrap();
    edge.check_stranded(&payment, "precondition-failed", 2);
    edge.check("cash", json!({"paid": 0}), VersionState::Provisional);
    edge.sync_transactions(&mut core);
    assert_eq!((core.view("a"), core.view("cash")), (None, Some(json!({"paid": 0}))));
}

#[test]
fn a_transaction_follows_a_new_epoch() {
    let (mut core, mut edge) = shop();
    let receipt = edge.transact(order("a"));
    core.begin_epoch("sail");
    edge.sync_transactions(&mut core);
    edge.check_stock(&core, &json!({"a": 1}));
    assert_eq!(edge.replica().verdict(&receipt).unwrap(), CoreVerdict::Accepted);
}

#[test]
fn a_deleted_collection_strands_all_members() {
    for is_rebased in [false, true] {
        let (mut core, mut edge) = shop();
        STOCK.into_iter().for_each(|key| edge.patch(key, json!({"before": 1})));
        let note = ("notes/a".parse().unwrap(), Action::Write(put(json!({})).into()));
        let receipt = edge.transact([order("a"), vec![note]].concat());
        edge.transact(order("b"));
        core.delete_collection("notes");
        edge.pull(&mut core);
        if is_rebased {
            edge.enrol_as("depot");
            edge.crash();
            edge.check_gone("a");
            STOCK.into_iter().for_each(|key| edge.check(key, json!({"before": 1, "b": 1}), VersionState::Provisional));
        }
        edge.transact(order("c"));
        edge.sync_transactions(&mut core);
        edge.check_stock(&core, &json!({"before": 1, "b": 1, "c": 1}));
        let id = edge.check_stranded(&receipt, "collection-gone", 8);
        assert_eq!(answer(edge.replica().retry_stranded(id)).unwrap_err().kind, ProblemKind::CollectionNotFound);
        assert_eq!(edge.replica().staged_bytes(), 0);
        edge.replica().discard_stranded(id).unwrap();
        assert_eq!(edge.replica().verdict(&receipt).unwrap(), CoreVerdict::Discarded);
        assert_eq!(edge.replica().progress(&at("rope")).unwrap().stranded, 0);
    }
}

#[test]
fn members_outside_the_subscription_are_sent_unless_they_need_a_rebase() {
    for has_new_epoch in [false, true] {
        let (mut core, mut edge) = shop();
        let receipt = edge.transact(order("a"));
        let others = STOCK.into_iter().chain(["a"]).filter(|key| *key != "sail");
        let others = others.map(|key| format!("items/{key}").parse().unwrap()).collect();
        edge.replica().subscribe(Subscription::only(others).unwrap()).unwrap();
        while edge.replica().upkeep().unwrap() {}
        if has_new_epoch {
            core.begin_epoch("sail");
            // This core moves a cursor only with a document.
            (0..20).for_each(|number| core.write(&format!("a{number}"), &put(json!({}))));
        }
        edge.sync_transactions(&mut core);
        assert!(STOCK.into_iter().all(|key| core.view(key).unwrap()["a"].is_null() == has_new_epoch));
        if has_new_epoch {
            edge.check_stranded(&receipt, "refused", 7);
        }
    }
}

#[test]
fn a_linked_cluster_with_a_part_of_a_transaction_gets_the_rest() {
    let (mut core, mut edge) = shop();
    let mut half = core.restored(2, false);
    edge.transact(order("a"));
    half.push(&edge.replica().next_joint_push(PUSH_BYTES_TARGET).unwrap().unwrap().parts[0]);
    edge.replica().connection_lost();
    edge.sync_transactions(&mut core);
    let mut linked = half.linked();
    edge.sync_transactions(&mut linked);
    edge.check_stock(&linked, &json!({"a": 1}));
    assert_eq!(edge.replica().counts().stranded, 0);
}

#[test]
fn a_partly_forgotten_transaction_is_not_replayed() {
    let (mut core, mut edge) = shop();
    let mut restored = core.restored(3, true);
    let receipt = edge.transact(order("a"));
    edge.sync_transactions(&mut core);
    let kept = edge.replica().tally.kept_bytes;
    edge.replica().limit_kept(kept - 1);
    while edge.replica().upkeep().unwrap() {}
    edge.sync_transactions(&mut restored);
    edge.check_stock(&restored, &json!({}));
    let id = edge.check_stranded(&receipt, "transaction-incomplete", 6);
    assert!(answer(edge.replica().retry_stranded(id)).unwrap_err().detail.contains("no longer has all changes"));
}

#[test]
fn an_older_core_gets_no_member() {
    let (mut core, mut edge) = shop();
    edge.transact(order("a"));
    let welcome = Welcome { protocol: 1, ..core.welcome(&edge.replica().hello()) };
    edge.replica().welcomed(welcome, 0).unwrap();
    assert_eq!(edge.replica().ready_shards(), []);
    assert!(answer(edge.replica().next_joint_push(PUSH_BYTES_TARGET)).unwrap_err().detail.contains("upgrade the core"));
    let (key, second) = ("b".parse().unwrap(), Transaction::new(order("b")).unwrap());
    let refused = answer(edge.replica().transact_once("ann", &key, &second)).unwrap_err();
    assert_eq!(refused.kind, ProblemKind::NotWritableHere);
    edge.sync_transactions(&mut core);
    edge.check_stock(&core, &json!({"a": 1}));
    assert!(!edge.replica().transact_once("ann", &key, &second).unwrap().is_repeated);
}

#[test]
fn a_transaction_can_follow_operations_that_wait_for_a_rebase() {
    let mut core = Core::new(1);
    core.set_collection(1, "items", Policy::Counter, None);
    core.refuses = Some("b");
    let mut edge = enrolled("shop", &mut core);
    let sale = |keys: [&str; 2]| keys.map(|key| (at(key), Action::Write(Write::Operation(json!({"inc": 1})).into())));
    for keys in [["b", "rope"], ["c", "sail"], ["d", "rope"]] {
        edge.transact(sale(keys).into());
    }
    edge.push_joint(&mut core, PUSH_BYTES_TARGET);
    edge.restart();
    edge.transact(sale(["rope", "sail"]).into());
    edge.check("rope", json!({"value": 2}), VersionState::Provisional);
    edge.sync_transactions(&mut core);
    edge.check("rope", json!({"value": 2}), VersionState::Committed);
}
