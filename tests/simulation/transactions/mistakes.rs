//! The mistakes that the model of the protocol has found. The simulation must find each of them too.

use std::io::Write as _;
use std::sync::atomic::Ordering;

use skerry_host::shard::mistake::Mistake;
use skerry_tests::simulation::faults::Flaw;
use skerry_tests::simulation::{self, Setup};

use super::{one_in_each_shard, run, send, setup, wait, world};

const SEEDS: u64 = 200;

/// Runs seeds until one of them fails in one of these ways.
fn find(mistake: Mistake, expected: &[&str]) {
    Mistake::make_on_this_thread(Some(mistake));
    let setup =
        |seed| Setup { transactions: true, shards: 4, edges: 0, restored: None, archived: None, ..Setup::of(seed) };
    let failure = (1..=SEEDS).find_map(|seed| simulation::run(&setup(seed)).err());
    let failure = failure.unwrap_or_else(|| panic!("{SEEDS} seeds do not find {mistake:?}"));
    assert!(expected.iter().any(|words| failure.what.contains(words)), "{failure}");
    let first_line = failure.what.lines().next().unwrap();
    writeln!(std::io::stderr(), "{mistake:?} is found by seed {}: {first_line}", failure.seed).unwrap();
}

#[test]
#[cfg_attr(debug_assertions, ignore = "it runs up to 200 seeds")]
fn apply_must_check_intents() {
    find(Mistake::IntentsUnchecked, &["not strictly serializable", "has lost transaction"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "it runs up to 200 seeds")]
fn the_coordinator_must_keep_the_deadline() {
    find(Mistake::NoDeadline, &["not strictly serializable"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "it runs up to 200 seeds")]
fn documents_that_are_only_read_need_intents() {
    find(Mistake::ReadsUnprotected, &["not strictly serializable"]);
}

#[test]
fn the_parts_of_an_edges_transaction_must_commit_together() {
    let live = |mistake| {
        Mistake::make_on_this_thread(mistake);
        simulation::run(&Setup { shards: 4, edges: 2, storm_us: 5_000_000, ..Setup::small(1, 1, Flaw::None) })
    };
    assert!(live(None).unwrap().orders > 0);
    let failure = live(Some(Mistake::PartsCommitAlone)).map(drop).unwrap_err();
    // The edge strands a torn order, and its retry repeats the first part.
    assert!(failure.what.contains("is torn") || failure.what.contains("has counted twice"), "{failure}");
}

/// Without the order, transactions wait for each other until their deadline. No fault is needed for that.
#[test]
fn shards_must_be_visited_in_one_order() {
    let restarts = |mistake| {
        Mistake::make_on_this_thread(mistake);
        let mut world = world(&setup(3));
        let send = |number| send(&world, number % 3, move |services| run(services, one_in_each_shard(), number, None));
        for answer in (0..6).map(send).collect::<Vec<_>>() {
            let answer = wait(&mut world, answer).unwrap();
            assert!(answer.is_ok() || mistake.is_some(), "{answer:?}");
        }
        let services = world.machines.iter().map(|machine| machine.services().unwrap());
        services.map(|services| services.transactions.counts().restarts.load(Ordering::Relaxed)).sum::<u64>()
    };
    assert_eq!(restarts(None), 0);
    assert!(restarts(Some(Mistake::Unordered)) > 0);
}
