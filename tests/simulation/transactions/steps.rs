//! One transaction over three shards, with a fault after each of its steps. A step is a tick: in it, each node takes
//! the messages that have arrived and sends the next ones. Every case runs in a new world with the same seed.

use std::io::Write as _;
use std::sync::atomic::Ordering;

use skerry_model::problem::Outcome;
use skerry_tests::simulation::World;
use skerry_tests::simulation::transactions::{INTENTS_STAND_MAX, Items};

use super::{MOMENT, ask, list, one_in_each_shard, read, run, send, setup, wait, world};

/// What the first four machines do. The fifth one only follows, and no fault hits it.
const ROLES: [&str; 4] = ["the first participant", "the second participant", "the coordinator", "the runner"];
const RUNNER: usize = 3;
const WITNESS: usize = 4;
/// A debug build runs only one case in this many.
const ONE_IN: usize = if cfg!(debug_assertions) { 23 } else { 1 };

#[derive(Debug, Clone, Copy)]
enum Fault {
    Killed,
    Paused,
    CutOff,
}

impl Fault {
    fn set(self, world: &mut World, at: usize, is_on: bool) {
        match self {
            Self::Killed if is_on => world.kill(at),
            Self::Killed => world.start(at),
            Self::Paused => world.machines[at].set_paused(is_on),
            Self::CutOff => world.set_isolated(at, is_on),
        }
    }
}

/// The number of steps until every node has the whole transaction.
fn steps() -> usize {
    let mut world = world(&setup(5));
    let answer = send(&world, RUNNER, |services| run(services, one_in_each_shard(), 1, None));
    let mut steps = 0;
    while answer.is_empty() || (0..5).any(|at| world.has_intents(at)) {
        world.tick().unwrap();
        steps += 1;
    }
    steps
}

/// Whether the witness sees the transaction. It must see all of it or nothing.
fn is_there(world: &mut World, case: &str) -> bool {
    // The first list is read again at the end, because the transaction may commit between two reads.
    let lists = [one_in_each_shard(), one_in_each_shard()].concat();
    let seen: Vec<_> = ask(world, WITNESS, |services| read(services, lists)).expect(case);
    let seen: Vec<_> = seen.iter().map(|items| items.contains(&1)).collect();
    assert!(seen.is_sorted(), "{case}: a reader saw a part of the transaction: {seen:?}");
    seen[0]
}

/// Returns whether the transaction has committed in the end.
fn try_case(fault: Fault, victims: &[usize], step: usize) -> bool {
    let case = format!("{:?} {fault:?} after step {step}", Vec::from_iter(victims.iter().map(|at| ROLES[*at])));
    let mut world = world(&setup(5));
    let answer = send(&world, RUNNER, |services| run(services, one_in_each_shard(), 1, None));
    (0..step).for_each(|_| world.tick().expect(&case));
    victims.iter().for_each(|at| fault.set(&mut world, *at, true));

    // While the fault lasts, others can write the same documents after the deadline and an election.
    let began = world.now();
    while let Err(problem) = ask(&mut world, WITNESS, |services| run(services, one_in_each_shard(), 2, Some("next"))) {
        assert!(world.now() - began < INTENTS_STAND_MAX, "{case}: {problem}");
    }
    assert!(world.now() - began < INTENTS_STAND_MAX, "{case}: the next writer waited {:?}", world.now() - began);
    let was_there = is_there(&mut world, &case);

    victims.iter().for_each(|at| fault.set(&mut world, *at, false));
    let answer = wait(&mut world, answer);
    world.pass(10 * MOMENT).expect(&case);
    world.await_no_intents(&[0, 1, 2, 3, 4]).expect(&case);
    let is_there = is_there(&mut world, &case);
    assert!(is_there || !was_there, "{case}: the transaction has disappeared");
    match answer {
        Some(Ok(_)) => assert!(is_there, "{case}: committed, but not there"),
        Some(Err(problem)) if problem.outcome != Some(Outcome::Unknown) => assert!(!is_there, "{case}: {problem}"),
        Some(Err(_)) | None => {}
    }
    is_there
}

fn try_each_step(fault: Fault) {
    let steps = steps();
    let pairs = (0..ROLES.len())
        .flat_map(|one| (0..=one).map(move |other| if one == other { vec![one] } else { vec![other, one] }));
    let cases = pairs.flat_map(|victims| (1..=steps).map(move |step| (victims.clone(), step)));
    let ends: Vec<_> = cases.step_by(ONE_IN).map(|(victims, step)| try_case(fault, &victims, step)).collect();
    let (cases, committed) = (ends.len(), ends.iter().filter(|is_there| **is_there).count());
    writeln!(std::io::stderr(), "{fault:?}: {cases} cases over {steps} steps, {committed} committed").unwrap();
    assert!(committed > 0);
}

#[test]
fn each_node_and_each_pair_is_killed_after_each_step() {
    try_each_step(Fault::Killed);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_node_and_each_pair_is_paused_after_each_step() {
    try_each_step(Fault::Paused);
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn each_node_and_each_pair_is_cut_off_after_each_step() {
    try_each_step(Fault::CutOff);
}

/// The SCNs of a transaction must rise from shard to shard, whatever the clocks of their leaders say.
#[test]
fn transactions_commit_at_once_with_clocks_500_ms_apart() {
    for skews in [[250, 0, -250], [-250, 0, 250]] {
        let mut world = world(&setup(3));
        for (machine, skew) in world.machines.iter().zip(skews) {
            machine.skew_ms.store(skew, Ordering::Relaxed);
        }
        let began = world.now();
        for number in 1..=20 {
            ask(&mut world, number % 3, |services| run(services, one_in_each_shard(), number, None)).unwrap();
        }
        assert!(world.now() - began < 20 * MOMENT, "it took {:?}", world.now() - began);
        let lists = ask(&mut world, 0, |services| read(services, one_in_each_shard())).unwrap();
        assert_eq!(lists, vec![(1..=20).collect::<Items>(); 3]);
    }
}

/// A leader that has used a wrong clock may leave its shard with SCNs far ahead of the others.
#[test]
fn transactions_commit_after_a_clock_was_wrong_for_a_second() {
    for (leader, wrong_ms) in [(0, 31_536_000_000), (2, 31_536_000_000), (0, -31_536_000_000), (2, 4_000)] {
        let mut world = world(&setup(3));
        world.machines[leader].skew_ms.store(wrong_ms, Ordering::Relaxed);
        let during = send(&world, leader, |services| run(services, vec![list(0, 1), list(2, 1)], 1, None));
        world.pass(10 * MOMENT).unwrap();
        world.machines[leader].skew_ms.store(0, Ordering::Relaxed);
        wait(&mut world, during).unwrap().unwrap();
        ask(&mut world, 1, |services| run(services, one_in_each_shard(), 2, None)).unwrap();
        world.await_no_intents(&[0, 1, 2]).unwrap();
    }
}
