//! V03 with leases: a follower acknowledges the leader's lease, restarts, forgets the lease, and votes for another
//! leader. The old leader, now cut off, still answers reads from its lease while the new leader writes. TiKV had this
//! flaw (<https://github.com/tikv/tikv/issues/15035>).
//!
//! Skerry avoids it, because a restarted node does not vote for one election timeout. The copy of the flaw skips that
//! wait: its clock jumps.
//!
//! The second test shows the limit of leases: a node whose clock is too slow reads longer than it may.

use std::time::Duration;

use serde_json::{Value, json};
use skerry_api::documents::Documents;
use skerry_host::node::Reads;
use skerry_model::request::{Address, Consistency};
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

/// Longer than a node needs to notice that it has lost its leader.
const LONELY: Duration = Duration::from_millis(1_500);
/// The longest time that the old leader's lease can last.
const LEASE: Duration = Duration::from_secs(1);
const SEEDS: u64 = 12;
/// The flaw shows only if the election is fast.
const SEEDS_FLAWED: u64 = 400;

fn address() -> Address {
    Address { collection: "ledger".parse().unwrap(), key: "key".parse().unwrap() }
}

fn write(world: &mut World, at: usize, value: u64, most: Duration) -> Result<bool, String> {
    let done = world.put(at, most, address(), &json!({ "value": value }))?;
    Ok(done.is_some_and(|written| written.is_ok()))
}

fn read(world: &mut World, at: usize) -> Result<Option<u64>, String> {
    let soon = Duration::from_millis(100);
    let read = world
        .call(at, soon, |services| async move { services.documents.get(address(), Consistency::Linearizable).await })?;
    Ok(read.and_then(Result::ok).and_then(|read| read.view.object().unwrap().get("value").and_then(Value::as_u64)))
}

/// Runs this sequence of events once.
fn once(seed: u64, flaw: Flaw) -> Result<(), String> {
    let mut world = World::new(&Setup { reads: Reads::Grants, ..Setup::small(seed, 3, flaw) });
    world.start_all();
    world.found()?;
    let old = world.await_leader()?;
    let (promised, other) = ((old + 1) % 3, (old + 2) % 3);
    assert!(write(&mut world, old, 1, LONELY)?);
    cut(&world, old, other);
    world.pass(LONELY)?;
    world.power_off(promised);
    world.start(promised);
    cut(&world, old, promised);
    let mut wrote = false;
    let mut passed = Duration::ZERO;
    while passed < LEASE {
        let step = Duration::from_millis(10);
        world.pass(step)?;
        passed += step;
        let successor = world.leader().filter(|leader| *leader != old);
        if let Some(successor) = successor.filter(|_| !wrote) {
            wrote = write(&mut world, successor, 2, Duration::from_millis(100))?;
        }
        if wrote && read(&mut world, old)? == Some(1) {
            return Err(format!("seed {seed}: the old leader served a value that the new one had overwritten"));
        }
    }
    Ok(())
}

/// Cuts off a follower that reads under a grant, and changes the document that it has read. Fails if the follower still
/// serves the old value.
fn read_alone(seed: u64, fast_ppm: i64) -> Result<(), String> {
    let mut world = World::new(&Setup { reads: Reads::Grants, ..Setup::small(seed, 3, Flaw::None) });
    // The node that creates the cluster usually leads first.
    world.machines[1..].iter_mut().for_each(|machine| machine.fast_ppm = fast_ppm);
    world.start_all();
    world.found()?;
    let leader = world.await_leader()?;
    let (reader, other) = ((leader + 1) % 3, (leader + 2) % 3);
    assert!(write(&mut world, leader, 1, LONELY)?);
    for _ in 0..30 {
        read(&mut world, reader)?;
        world.pass(Duration::from_millis(50))?;
    }
    cut(&world, reader, leader);
    cut(&world, reader, other);
    assert_eq!(read(&mut world, reader)?, Some(1), "the follower has a grant");
    assert!(write(&mut world, leader, 2, LONELY)?);
    match read(&mut world, reader)? {
        Some(1) => Err(format!("seed {seed}: the follower served a value that had been overwritten")),
        _ => Ok(()),
    }
}

fn cut(world: &World, one: usize, other: usize) {
    let (one, other) = (world.machines[one].id, world.machines[other].id);
    world.wires.cut(one, other);
    world.wires.cut(other, one);
}

fn leases_hold_over_restarts(flaw: Flaw, seeds: u64) -> Result<(), String> {
    (0..seeds).try_for_each(|seed| once(seed, flaw))
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_lease_holds_although_the_follower_that_granted_it_restarts() {
    leases_hold_over_restarts(Flaw::None, SEEDS).unwrap();
    let found = leases_hold_over_restarts(Flaw::NoWaitAfterRestart, SEEDS_FLAWED).unwrap_err();
    assert!(found.contains("overwritten"), "{found}");
}

#[test]
fn a_grant_ends_in_time_unless_a_clock_is_much_too_slow() {
    for fast_ppm in [-500, 0, 500] {
        (0..SEEDS).try_for_each(|seed| read_alone(seed, fast_ppm)).unwrap();
    }
    let found = (0..SEEDS).try_for_each(|seed| read_alone(seed, -400_000)).unwrap_err();
    assert!(found.contains("overwritten"), "{found}");
}
