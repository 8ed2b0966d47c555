//! Tests of joint pushes. A transaction is written as the shards of its members.

use skerry_model::{Incarnation, Nonce, Timeline};

use super::*;
use crate::push::sender::{Acknowledged, Effect, Message, Sender};

fn members(shards: &[u16], number: u32, bytes: usize) -> Vec<(ShardId, UnsentChange)> {
    let incarnation = Incarnation { number, nonce: Nonce::from_bytes([1; 16]) };
    let unsent = UnsentChange { incarnation, sequence: 1, change: vec![0; bytes].into(), original: None };
    shards.iter().map(|shard| (ShardId::new(*shard), unsent.clone())).collect()
}

fn finish(builder: JointBuilder) -> JointPush {
    let joint = builder.finish(|shard, outbox| {
        let sender = Sender::new("shop".parse().unwrap(), shard, Acknowledged::default());
        let (_, effect) = sender.step(Message::ReadyJoint { outbox, timeline: Timeline::from_bytes([9; 16]) });
        if let Some(Effect::Send(push)) = effect { Some(push) } else { None }
    });
    joint.inspect(|joint| joint.check().unwrap()).unwrap()
}

fn joint(transactions: &[&[u16]]) -> JointPush {
    let mut builder = JointBuilder::new(usize::MAX);
    assert!(transactions.iter().all(|shards| builder.add(members(shards, 1, 1), false)));
    finish(builder)
}

fn sizes(parts: &[Push]) -> Vec<(u16, usize)> {
    parts.iter().map(|part| (part.shard.get(), part.changes.len())).collect()
}

fn refused(shard: u16, changes: &[(usize, Option<usize>)]) -> (ShardId, Findings) {
    let change = |&(position, builds_on): &(usize, Option<usize>)| {
        let refusal = Refusal { kind: "own".to_owned(), detail: "no".to_owned() };
        RefusedChange { position, document: "stock/rope".to_owned(), builds_on, refusal }
    };
    (ShardId::new(shard), Findings { ended: None, refused: changes.iter().map(change).collect() })
}

#[test]
fn a_transaction_is_never_cut() {
    let mut builder = JointBuilder::new(10);
    assert!(builder.add(members(&[0, 0, 1], 1, PUSH_BYTES_TARGET), false));
    assert!(!builder.add(members(&[1], 1, 1), false));
    assert_eq!(sizes(&finish(builder).parts), [(0, 2), (1, 1)]);
    assert_eq!(sizes(&joint(&[&[2, 0], &[0], &[1, 2]]).prefix(2)), [(0, 2), (2, 1)]);
}

#[test]
fn each_part_has_one_incarnation() {
    let mut builder = JointBuilder::new(10);
    assert!(builder.add(members(&[0], 1, 1), false) && builder.add(members(&[1], 2, 1), false));
    assert!(!builder.add(members(&[1, 0], 2, 1), false));
}

#[test]
fn parts_must_fit_the_transactions() {
    let damages: [fn(&mut JointPush); 6] = [
        |joint| joint.parts.clear(),
        |joint| joint.parts.reverse(),
        |joint| joint.parts[0].changes.truncate(1),
        |joint| joint.parts[1].replica = "other".parse().unwrap(),
        |joint| joint.transactions.truncate(1),
        |joint| joint.transactions.push(EdgeTransaction { shards: Vec::new(), is_incomplete: false }),
    ];
    for damage in damages {
        let mut joint = joint(&[&[0, 1], &[0]]);
        damage(&mut joint);
        assert_eq!(joint.check().unwrap_err().kind, ProblemKind::Malformed);
    }
}

#[test]
fn an_incomplete_transaction_is_never_accepted() {
    let mut joint = joint(&[&[0, 1], &[0], &[1]]);
    joint.transactions[1].is_incomplete = true;
    assert_eq!(joint.first_plan(), Plan::Accept(1));
    joint.transactions[0].is_incomplete = true;
    assert!(matches!(joint.first_plan(), Plan::Refuse(causes) if causes.len() == 2));
}

#[test]
fn the_transactions_before_a_hindrance_are_accepted() {
    let joint = joint(&[&[0, 1, 1], &[0], &[0, 1]]);
    let ended = |position| [(ShardId::new(1), Findings { ended: Some(position), refused: Vec::new() })];
    assert_eq!(decide(&joint, 3, &[refused(0, &[(1, None)])]), NextStep::Commit(Plan::Accept(1)));
    assert_eq!(decide(&joint, 3, &ended(2)), NextStep::Commit(Plan::Accept(2)));
    assert_eq!(decide(&joint, 3, &ended(1)), NextStep::Rebase(vec![ShardId::new(1)]));
}

#[test]
fn refusals_stop_before_a_change_that_builds_on_a_refused_transaction() {
    let joint = joint(&[&[0, 1], &[0, 1], &[0, 1]]);
    let findings = [refused(0, &[(0, None), (2, Some(0))]), refused(1, &[(1, None)])];
    let NextStep::Commit(Plan::Refuse(causes)) = decide(&joint, 3, &findings) else { panic!("not refused") };
    let kinds = |shard| joint.refusals(ShardId::new(shard), &causes).into_iter().map(|it| it.kind).collect::<Vec<_>>();
    assert_eq!(kinds(0), ["own", TRANSACTION_REFUSED]);
    assert_eq!(kinds(1), [TRANSACTION_REFUSED, "own"]);
}
