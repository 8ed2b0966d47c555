//! Transactions of edges over several shards.

use std::collections::BTreeSet;

use serde_json::json;
use skerry_host::limits::ATTEMPT_DEADLINE;
use skerry_host::shard::read;
use skerry_model::engine::Write;
use skerry_model::request::{Address, WriteRequest};
use skerry_model::transaction::{Action, Transaction};
use skerry_tests::simulation::{self, Setup, World};

use super::{LONG, setup, world};

fn counters() -> impl Iterator<Item = Address> {
    (0..40).map(|number| format!("sums/line-{number}").parse().unwrap())
}

/// Returns as soon as a node has intents of the transaction.
fn begin(world: &mut World) {
    let increment = Action::Write(WriteRequest::new(Write::Operation(json!({ "inc": 1 }))));
    world.transact_at_edge(Transaction::new(counters().map(|at| (at, increment.clone())).collect()).unwrap());
    while !(0..world.machines.len()).any(|at| world.has_intents(at)) {
        assert!(world.now() < 10 * LONG, "no shard has prepared");
        world.tick().unwrap();
    }
}

/// Checks that all counters have this value, since the same SCN.
fn check(world: &mut World, value: usize) {
    world.rest().unwrap();
    world.pass(ATTEMPT_DEADLINE).unwrap();
    let node = world.machines[0].node().unwrap();
    let scns = counters().map(|at| {
        let state = &node.shard_of(&at.collection, &at.key).state;
        let collection = state.catalog().collection(&at.collection).unwrap().id;
        let (_, newest) = read::newest(&state.store(), collection, &at.key).unwrap().unwrap();
        assert_eq!(newest.view.unwrap().object().unwrap()["value"], value, "{at}");
        newest.id.scn
    });
    assert_eq!(scns.collect::<BTreeSet<_>>().len(), 1);
}

#[test]
fn it_counts_once_although_all_nodes_are_killed_during_the_commit() {
    let mut world = world(&Setup { edges: 1, ..setup(3) });
    world.rest().unwrap();
    for round in 0..6 {
        begin(&mut world);
        (0..2 * round).for_each(|_| world.tick().unwrap());
        (0..3).for_each(|at| world.kill(at));
        world.start_all();
        check(&mut world, round + 1);
    }
}

/// Twelve shards wait for a slow disk, one after the other.
#[test]
fn it_commits_although_it_takes_longer_than_the_usual_deadline() {
    let mut world = World::new(&Setup { edges: 1, shards: 12, ..setup(1) });
    world.start_all();
    world.found().unwrap();
    world.rest().unwrap();
    world.machines[0].disk_us = 400_000;
    begin(&mut world);
    let began = world.now();
    world.rest().unwrap();
    assert!(world.now() - began > 2 * ATTEMPT_DEADLINE, "the first attempt was in time");
    check(&mut world, 1);
}

/// Few random worlds have both a restore and several shards.
#[test]
#[ignore = "slow: .ci/run runs it"]
fn orders_stay_whole_across_a_restore() {
    for setup in (1..).map(Setup::of).filter(|setup| setup.restored.is_some()).take(6) {
        let setup = Setup { nodes: 1, spares: 0, shards: 4, edges: 2, transactions: false, ..setup };
        assert!(simulation::run(&setup).unwrap().orders > 0);
    }
}
