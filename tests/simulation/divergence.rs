//! Two nodes return to older folders while the third is down, and continue without writes that only the third has.

use std::time::Duration;

use serde_json::json;
use skerry_api::documents::Documents;
use skerry_host::consensus::snapshot::Thresholds;
use skerry_host::shard::raft::LogState;
use skerry_model::ids::shard_of;
use skerry_model::request::{Address, Consistency};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::network::Weather;
use skerry_tests::simulation::{Setup, World};

use super::snapshots::{SOON, THRESHOLDS};

/// The machine that keeps its folder.
const KEEPER: usize = 0;
const OTHERS: [usize; 2] = [1, 2];
const ALL: [usize; 3] = [0, 1, 2];

/// What happens on one side of the fork.
struct Side {
    elections: usize,
    writes: usize,
}

/// Documents in the last shard.
fn addresses(world: &World, name: &'static str) -> impl Iterator<Item = Address> + use<> {
    let shards = u16::try_from(world.machines[1].node().unwrap().shards().len()).unwrap();
    let address = move |number: u32| Address {
        collection: "ledger".parse().unwrap(),
        key: format!("{name}-{number}").parse().unwrap(),
    };
    (0..).map(address).filter(move |at| shard_of(&at.collection, &at.key, shards).get() == shards - 1)
}

fn log(world: &World, at: usize) -> LogState {
    world.machines[at].node().unwrap().shards().last().unwrap().log.log_state()
}

fn live(world: &mut World, machines: &[usize], side: &Side, name: &'static str) {
    for _ in 0..side.elections {
        machines.iter().for_each(|at| world.kill(*at));
        machines.iter().for_each(|at| world.start(*at));
        world.await_leader().unwrap();
        world.pass(SOON).unwrap();
    }
    for address in addresses(world, name).take(side.writes) {
        world.put(1, SOON, address, &json!({})).unwrap().unwrap().unwrap();
    }
    world.pass(SOON).unwrap();
}

/// Returns a world in which the keeper is down, the keeper's log, and the log of the others.
fn fork(shards: u16, thresholds: Thresholds, lost: &Side, later: &Side) -> (World, LogState, LogState) {
    let mut world = World::new(&Setup { shards, thresholds, ..Setup::small(1, 3, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    world.pass(SOON).unwrap();
    let older = OTHERS.map(|at| (at, world.machines[at].disk.copy()));
    live(&mut world, &ALL, lost, "lost");
    let kept = log(&world, KEEPER);
    ALL.into_iter().for_each(|at| world.kill(at));
    world.stop_checking_core();
    older.into_iter().for_each(|(at, disk)| world.put_back(at, disk));
    live(&mut world, &OTHERS, later, "later");
    let others = log(&world, 1);
    (world, kept, others)
}

/// The keeper stops within half a second, also after a restart without contact. The others can still elect and write.
#[track_caller]
fn check_keeper_stops(mut world: World) {
    for is_isolated in [false, true] {
        world.set_isolated(KEEPER, is_isolated);
        world.start(KEEPER);
        let ended = world.pass(Duration::from_millis(500)).unwrap_err();
        assert!(ended.starts_with("node 1 stopped by itself: this node has committed entries"), "{ended}");
        world.kill(KEEPER);
    }
    live(&mut world, &OTHERS, &Side { elections: 1, writes: 1 }, "last");
}

#[test]
fn a_node_that_is_ahead_of_an_idle_majority_stops() {
    let (world, kept, others) =
        fork(1, Thresholds::default(), &Side { elections: 0, writes: 10 }, &Side { elections: 1, writes: 0 });
    assert!(kept.last_log_id.unwrap().index > others.last_log_id.unwrap().index);
    check_keeper_stops(world);
}

#[test]
fn a_term_that_was_used_twice_is_noticed() {
    for (shards, writes) in [(1, 1), (1, 5), (1, 9), (2, 1)] {
        let (world, kept, others) =
            fork(shards, Thresholds::default(), &Side { elections: 1, writes: 5 }, &Side { elections: 1, writes });
        assert_eq!(kept.last_log_id.unwrap().leader_id, others.last_log_id.unwrap().leader_id);
        check_keeper_stops(world);
    }
}

#[test]
fn no_snapshot_replaces_the_lost_writes() {
    let (world, kept, others) =
        fork(1, THRESHOLDS, &Side { elections: 0, writes: 20 }, &Side { elections: 2, writes: 60 });
    assert!(kept.last_log_id.unwrap().index < others.last_purged_log_id.unwrap().index);
    check_keeper_stops(world);
}

/// The keeper has the higher term and the longer log, and at first only one other node runs.
#[test]
fn a_diverged_node_wins_no_election() {
    let (mut world, kept, others) =
        fork(1, Thresholds::default(), &Side { elections: 3, writes: 10 }, &Side { elections: 1, writes: 1 });
    assert!(kept.last_log_id > others.last_log_id);
    OTHERS.into_iter().for_each(|at| world.kill(at));
    [KEEPER, 1].into_iter().for_each(|at| world.start(at));
    world.pass(SOON * 3).unwrap();
    assert_eq!(world.leader(), None);
    let lost = addresses(&world, "lost").next().unwrap();
    let read = world.call(KEEPER, SOON, |services| async move {
        services.documents.get(lost, Consistency::Linearizable).await.is_ok()
    });
    assert_ne!(read.unwrap(), Some(true));
    let node = world.machines[1].node().unwrap();
    assert_eq!(node.differing(&node.shards()[0]), [world.machines[KEEPER].id].into());
    world.kill(KEEPER);
    world.start(2);
    world.await_leader().unwrap();
    check_keeper_stops(world);
}

/// The Hello has the caller's time, and two more round trips follow it.
#[test]
fn a_comparison_over_a_long_distance_lets_no_clock_seem_wrong() {
    let mut world = super::snapshots::world(1, Thresholds::default(), Flaw::None).unwrap();
    world.pass(SOON).unwrap();
    world.wires.set_weather(Weather { delay_us: 120_000..121_000, ..Weather::fair() });
    let called = world.machines[0].id;
    for at in OTHERS {
        let compared =
            world.call(at, SOON, |services| async move { services.node.peers().compare_histories(called).await });
        assert_eq!(compared, Ok(Some(())));
    }
    let ahead = world.call(0, SOON, |services| async move { services.node.health().clock_ahead_ms });
    assert_eq!(ahead, Ok(Some(None)));
}
