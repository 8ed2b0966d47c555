//! Nodes that were away for longer than the logs reach back, and nodes that stop while they catch up.

use std::time::Duration;

use serde_json::json;
use skerry_api::documents::Documents;
use skerry_host::consensus::snapshot::Thresholds;
use skerry_host::documents::sweep::Retention;
use skerry_host::node::Node;
use skerry_model::request::{Address, Consistency};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

pub(super) const SOON: Duration = Duration::from_secs(3);
pub(super) const WRITES: u64 = 60;
/// Every row is a chunk of its own, so a transfer takes more than a second.
pub(super) const THRESHOLDS: Thresholds = Thresholds {
    entries_between: 10,
    entries_kept: 5,
    purge_entries_min: 1,
    log_bytes_max: u64::MAX,
    log_bytes_kept: u64::MAX,
    kept_for: Duration::from_secs(2),
    waiting_bytes_max: u64::MAX,
    chunk_bytes: 1,
};

fn address(number: u64) -> Address {
    Address { collection: "ledger".parse().unwrap(), key: format!("key-{}", number % 5).parse().unwrap() }
}

pub(super) fn write(world: &mut World, at: usize, value: u64) -> Result<(), String> {
    let done = world.put(at, SOON, address(value), &json!({ "value": value }))?;
    done.ok_or("a write was not answered")?.map(drop).map_err(|problem| problem.detail)
}

pub(super) fn world(seed: u64, thresholds: Thresholds, flaw: Flaw) -> Result<World, String> {
    let mut world = World::new(&Setup { thresholds, ..Setup::small(seed, 3, flaw) });
    world.start_all();
    world.found()?;
    Ok(world)
}

/// Returns a world in which one node has missed more entries than the others' logs still hold, and the machine of that
/// node.
fn with_one_behind(seed: u64, thresholds: Thresholds) -> Result<(World, usize), String> {
    let mut world = world(seed, thresholds, Flaw::None)?;
    let leader = world.await_leader()?;
    let away = (leader + 1) % 3;
    world.set_isolated(away, true);
    for value in 0..WRITES {
        write(&mut world, leader, value)?;
    }
    // The log is kept for a while for a node that was reachable a moment ago.
    world.pass(SOON)?;
    Ok((world, away))
}

fn applied(node: &Node) -> u64 {
    node.shards()[0].state.progress().index
}

/// Waits until a node has applied all that the leader has. Then reads the last write from the node's own rows.
pub(super) fn await_caught_up(world: &mut World, at: usize) -> Result<(), String> {
    let mut view = None;
    for _ in 0..600 {
        world.pass(Duration::from_millis(100))?;
        let leader = world.leader().and_then(|leader| world.machines[leader].node());
        let caught_up =
            leader.zip(world.machines[at].node()).is_some_and(|(leader, own)| applied(&own) >= applied(&leader));
        if caught_up {
            let last = address(WRITES - 1);
            let read = world
                .call(at, SOON, |services| async move { services.documents.get(last, Consistency::Local).await })?;
            view = read.and_then(Result::ok).map(|read| read.view.object().unwrap());
            if view.as_ref().and_then(|view| view.get("value")) == Some(&json!(WRITES - 1)) {
                return Ok(());
            }
        }
    }
    Err(format!("the node has not caught up within a minute, it reads {view:?}"))
}

pub(super) fn generation(world: &World, at: usize) -> u64 {
    world.machines[at].node().map_or(0, |node| node.shards()[0].state.generation())
}

#[test]
fn a_node_that_was_away_for_too_long_catches_up_by_snapshot() {
    let (mut world, away) = with_one_behind(1, THRESHOLDS).unwrap();
    world.set_isolated(away, false);
    await_caught_up(&mut world, away).unwrap();
    assert!(generation(&world, away) > 0);
}

#[test]
fn a_node_that_was_away_shortly_catches_up_from_the_log() {
    let kept = Thresholds { entries_kept: 2 * WRITES, ..THRESHOLDS };
    let (mut world, away) = with_one_behind(1, kept).unwrap();
    world.set_isolated(away, false);
    await_caught_up(&mut world, away).unwrap();
    assert_eq!(generation(&world, away), 0);
}

/// The leader keeps the entries behind the snapshot while it sends it, even if clients write a lot meanwhile.
#[test]
fn one_snapshot_is_enough_while_clients_write() {
    let (mut world, away) = with_one_behind(1, THRESHOLDS).unwrap();
    world.set_isolated(away, false);
    let leader = world.await_leader().unwrap();
    let mut written = WRITES;
    while generation(&world, away) == 0 {
        write(&mut world, leader, written).unwrap();
        written += 1;
    }
    assert!(written > WRITES + 3 * THRESHOLDS.entries_between, "the snapshot was too short for this test: {written}");
    for value in written..written + WRITES {
        write(&mut world, leader, value).unwrap();
    }
    let behind = applied(&world.machines[leader].node().unwrap());
    world.pass(SOON).unwrap();
    assert!(applied(&world.machines[away].node().unwrap()) >= behind);
    assert_eq!(generation(&world, away), 1);
}

/// Entries can be few and large, so the log's size in bytes is bounded too.
#[test]
fn a_large_log_is_purged_even_if_it_has_few_entries() {
    let (entries_between, entries_kept) = (1_000_000, 1_000_000);
    let few = Thresholds { entries_between, entries_kept, log_bytes_max: 4_000, log_bytes_kept: 1_000, ..THRESHOLDS };
    let (mut world, away) = with_one_behind(1, few).unwrap();
    world.set_isolated(away, false);
    await_caught_up(&mut world, away).unwrap();
    assert!(generation(&world, away) > 0);
}

/// One document is overwritten with 9 MiB. Its old versions expire, and nobody writes any more.
#[test]
fn the_log_of_a_quiet_node_shrinks_with_its_state() {
    let retention = Retention { history: SOON, read: SOON, ..Retention::default() };
    let mut world =
        World::new(&Setup { thresholds: Thresholds::default(), retention, ..Setup::small(1, 1, Flaw::None) });
    world.start_all();
    world.found().unwrap();
    let log_bytes = |world: &World| world.machines[0].node().unwrap().shards()[0].log.bytes();
    for letter in 'a'..='r' {
        let value = json!({ "text": letter.to_string().repeat(512 << 10) });
        world.put(0, SOON, address(0), &value).unwrap().unwrap().unwrap();
    }
    assert!(log_bytes(&world) > 9 << 20);
    world.pass(Duration::from_secs(45)).unwrap();
    assert!((3 << 20..5 << 20).contains(&log_bytes(&world)), "{}", log_bytes(&world));
}

/// The node loses its power several times while it catches up. It must start each time and continue.
#[test]
fn a_node_that_stops_while_it_catches_up_starts_and_catches_up() {
    let mut snapshots = 0;
    for step in 1..=8 {
        let (mut world, away) = with_one_behind(step, THRESHOLDS).unwrap();
        world.set_isolated(away, false);
        for _ in 0..3 {
            world.pass(Duration::from_millis(211 * step)).unwrap();
            world.power_off(away);
            world.pass(Duration::from_millis(50)).unwrap();
            world.start(away);
        }
        await_caught_up(&mut world, away).unwrap_or_else(|wrong| panic!("step {step}: {wrong}"));
        snapshots += generation(&world, away);
    }
    assert!(snapshots >= 8, "{snapshots}");
}

/// The leader stops in the middle of a transfer. Its successor must begin another one.
#[test]
fn another_leader_sends_a_snapshot_if_the_first_one_stops() {
    for step in 1..=5 {
        let (mut world, away) = with_one_behind(step, THRESHOLDS).unwrap();
        world.set_isolated(away, false);
        world.pass(Duration::from_millis(127 * step)).unwrap();
        let leader = world.await_leader().unwrap();
        world.power_off(leader);
        world.pass(SOON).unwrap();
        world.start(leader);
        await_caught_up(&mut world, away).unwrap_or_else(|wrong| panic!("step {step}: {wrong}"));
    }
}

/// A log is purged only up to the entry that the synced state holds. Otherwise nodes that all lose their power at once
/// would wait for each other's state forever.
fn every_node_opens_after_a_power_loss(flaw: Flaw) -> Result<(), String> {
    for seed in 0..4 {
        let mut world = world(seed, THRESHOLDS, flaw)?;
        let leader = world.await_leader()?;
        for value in 0..WRITES {
            write(&mut world, leader, value)?;
        }
        world.pass(SOON)?;
        (0..3).for_each(|at| world.power_off(at));
        world.start_all();
        for at in 0..3 {
            await_caught_up(&mut world, at)?;
        }
    }
    Ok(())
}

#[test]
fn a_log_is_purged_only_up_to_the_synced_state() {
    every_node_opens_after_a_power_loss(Flaw::None).unwrap();
    let found = every_node_opens_after_a_power_loss(Flaw::StateNotSynced).unwrap_err();
    assert!(found.contains("has not caught up"), "{found}");
}
