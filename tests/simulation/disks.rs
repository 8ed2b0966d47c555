//! Disks that are nearly full, broken or slow: which node leads, which requests are refused, what is never
//! acknowledged, and that the other nodes keep working.

use std::time::Duration;

use serde_json::json;
use skerry_api::documents::Documents;
use skerry_host::consensus::snapshot::Thresholds;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Consistency};
use skerry_store::disk::DiskSpace;
use skerry_store::simulated::Operation;
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{Setup, World};

const SOON: Duration = Duration::from_secs(12);
const SECOND: Duration = Duration::from_secs(1);
const LOW: DiskSpace = DiskSpace { free: 1 << 20, total: 1 << 40 };
const WIDE: DiskSpace = DiskSpace { free: 1 << 39, total: 1 << 40 };

fn address(number: u64) -> Address {
    Address { collection: "ledger".parse().unwrap(), key: format!("key-{number}").parse().unwrap() }
}

fn world(seed: u64, nodes: u64) -> World {
    let mut world = World::new(&Setup::small(seed, nodes, Flaw::None));
    world.start_all();
    world.found().unwrap();
    world
}

/// The answer of node `at` to a write; `None` if it does not answer.
fn write(world: &mut World, at: usize, number: u64) -> Option<Result<(), Problem>> {
    world.put(at, SOON, address(number), &json!({ "value": number })).unwrap().map(|written| written.map(drop))
}

#[track_caller]
fn check_read(world: &mut World, at: usize, number: u64) {
    let read = world.call(at, SOON, move |services| async move {
        services.documents.get(address(number), Consistency::Linearizable).await
    });
    let view = read.unwrap().unwrap().unwrap().view.object().unwrap();
    assert_eq!(view.get("value"), Some(&json!(number)));
}

#[test]
fn a_leader_with_a_full_disk_hands_over_until_it_has_space_again() {
    let mut world = world(1, 3);
    let full = world.await_leader().unwrap();
    world.machines[full].disk.set_space(LOW);
    world.pass(4 * SECOND).unwrap();
    let leader = world.await_leader().unwrap();
    assert_ne!(leader, full);
    // The node with the full disk still takes requests and follows the log.
    write(&mut world, full, 1).unwrap().unwrap();
    check_read(&mut world, full, 1);
    // When the new leader fails, the node with the full disk still does not lead, because the third node can.
    world.power_off(leader);
    world.pass(8 * SECOND).unwrap();
    assert_ne!(world.await_leader().unwrap(), full);
    write(&mut world, full, 2).unwrap().unwrap();
    // Two nodes are left. One of them now has disk space, the other one does not.
    let other = world.await_leader().unwrap();
    world.machines[other].disk.set_space(LOW);
    world.machines[full].disk.set_space(WIDE);
    world.pass(4 * SECOND).unwrap();
    assert_eq!(world.await_leader().unwrap(), full);
    write(&mut world, full, 3).unwrap().unwrap();
}

#[test]
fn if_every_disk_is_full_writes_are_refused_and_reads_work() {
    for nodes in [1, 3] {
        let mut world = world(2, nodes);
        let leader = world.await_leader().unwrap();
        write(&mut world, leader, 1).unwrap().unwrap();
        for machine in &world.machines {
            machine.disk.set_space(LOW);
        }
        world.pass(4 * SECOND).unwrap();
        for at in 0..world.machines.len() {
            let refused = write(&mut world, at, 2).unwrap().unwrap_err();
            assert_eq!(refused.kind, ProblemKind::DiskFull);
            assert!(refused.detail.contains("has 1 MiB free and must keep 4096 MiB: free some"), "{}", refused.detail);
            check_read(&mut world, at, 1);
        }
        // Reads work again after another node has become the leader.
        let leader = world.await_leader().unwrap();
        world.power_off(leader);
        world.pass(SECOND).unwrap();
        world.start(leader);
        world.pass(8 * SECOND).unwrap();
        for at in 0..world.machines.len() {
            check_read(&mut world, at, 1);
        }
        for machine in &world.machines {
            machine.disk.set_space(WIDE);
        }
        world.pass(2 * SECOND).unwrap();
        write(&mut world, 0, 2).unwrap().unwrap();
    }
}

/// Low thresholds, so that the state is synced often.
const THRESHOLDS: Thresholds = Thresholds {
    entries_between: 4,
    entries_kept: 4,
    purge_entries_min: 1,
    log_bytes_max: u64::MAX,
    log_bytes_kept: u64::MAX,
    kept_for: Duration::from_secs(2),
    waiting_bytes_max: u64::MAX,
    chunk_bytes: 1_000,
};

/// Writes until one node's disk fails. The node must stop with this message, and after its restart it must have all
/// acknowledged writes. In a cluster of three the other nodes keep working meanwhile.
#[track_caller]
fn check_broken(nodes: u64, operation: Operation, expected: &str) {
    for done in 0..8 {
        let mut world = World::new(&Setup { thresholds: THRESHOLDS, ..Setup::small(done, nodes, Flaw::None) });
        world.start_all();
        world.found().unwrap();
        let leader = world.await_leader().unwrap();
        // In a cluster of three, the disk of the leader and that of a follower fail in turn.
        let broken = (leader + usize::try_from(done).unwrap() % 2) % world.machines.len();
        world.machines[broken].disk.break_after(operation, done);
        let (mut acknowledged, mut ended) = (Vec::new(), None);
        for number in 0..40 {
            if nodes == 1 && ended.is_some() {
                break;
            }
            let asked = (broken + 1) % world.machines.len();
            if let Some(Ok(())) = write(&mut world, asked, number) {
                acknowledged.push(number);
            }
            // The process stops when its disk fails.
            if let Some(reason) = world.machines[broken].ended() {
                ended = Some(reason);
                world.kill(broken);
            }
        }
        assert_eq!(ended.as_deref(), Some(expected));
        assert!(nodes == 1 || acknowledged.len() >= 38, "{acknowledged:?}");
        world.start(broken);
        world.pass(SECOND).unwrap();
        for number in acknowledged {
            check_read(&mut world, broken, number);
        }
    }
}

#[test]
fn a_log_that_cannot_be_synced_is_never_acknowledged_and_stops_the_node() {
    let expected = "the log database failed: the simulated disk cannot sync log";
    check_broken(1, Operation::LogSync, expected);
    check_broken(3, Operation::LogSync, expected);
}

#[test]
fn a_log_that_cannot_be_written_stops_the_node() {
    let expected = "the log database failed: the simulated disk cannot write log";
    check_broken(1, Operation::LogWrite, expected);
    check_broken(3, Operation::LogWrite, expected);
}

#[test]
fn a_state_that_cannot_be_written_stops_the_node() {
    let expected = "the state database failed: the simulated disk cannot write shard-00000-0";
    check_broken(1, Operation::StateWrite, expected);
    check_broken(3, Operation::StateWrite, expected);
}

#[test]
fn a_state_that_cannot_be_synced_stops_the_node() {
    let expected = "the state database failed: the simulated disk cannot sync the state database";
    check_broken(1, Operation::StateSync, expected);
    check_broken(3, Operation::StateSync, expected);
}

/// Each sync of one follower's disk takes two seconds. Every write must still be answered within 20 ms.
#[test]
fn a_slow_disk_on_a_follower_does_not_slow_the_others() {
    let mut world = world(3, 3);
    let leader = world.await_leader().unwrap();
    world.machines[(leader + 1) % 3].disk_us = 2_000_000;
    for number in 0..100 {
        let soon = Duration::from_millis(20);
        world
            .put(leader, soon, address(number), &json!({ "value": number }))
            .unwrap()
            .expect("it is answered in time")
            .unwrap();
    }
}

#[test]
fn each_node_names_the_jobs_that_wait_on_the_leader() {
    let mut world = world(2, 3);
    for machine in &world.machines {
        machine.disk.set_space(LOW);
    }
    world.pass(8 * SECOND).unwrap();
    let leader = world.await_leader().unwrap();
    let stalled =
        world.call((leader + 1) % 3, SOON, |services| async move { services.node.stalled_jobs_of_all().await });
    let stalled = stalled.unwrap().unwrap();
    let of_leader = &stalled[&world.machines[leader].id];
    assert!(of_leader.iter().any(|job| job.name == "repeat-erasures" && job.reason.contains("disk")), "{stalled:?}");
    assert!(stalled.values().flatten().all(|job| !job.name.starts_with("delete-")), "{stalled:?}");
}
