//! Explores every run of a small cluster, breadth first. The directory and the readers are the real ones.
//!
//! The invariant: a node that may answer a read has the newest committed version of the document, and no record that
//! changes the document is in flight. The same exploration must fail once one rule is broken on purpose.

mod copies;
mod replicas;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{Hash, Hasher as _};
use std::time::Duration;

use siphasher::sip::SipHasher13;

use super::Timing;

/// The present, in ticks. Time passes by moving everything else into the past.
const NOW: Duration = Duration::from_nanos(8);

/// Hot slots, slow readers and pauses between updates change no answer, so they are left out.
const TIMING: Timing = Timing {
    update_every: Duration::ZERO,
    reopen_within: Duration::ZERO,
    hot_within: Duration::ZERO,
    hot_rest: Duration::ZERO,
    slow_after: Duration::MAX,
    slow_rest: Duration::ZERO,
    drift_per_mille: 0,
};

fn ticks(count: u8) -> Duration {
    Duration::from_nanos(u64::from(count))
}

type Step = (&'static str, usize, usize);

/// The state of a small cluster.
trait Model: Clone + Hash {
    /// What can happen, and which rule is broken.
    type Limits: Debug;

    fn start(limits: &Self::Limits) -> Self;

    /// Adds every step that can come next, and the state after it.
    fn steps(&self, limits: &Self::Limits, next: &mut Vec<(Step, Self)>);

    /// Leaves out differences that cannot matter, so that the number of states is finite.
    fn simplify(&mut self, limits: &Self::Limits);

    /// What is wrong in this state.
    fn wrong(&self, limits: &Self::Limits) -> Option<String>;
}

fn fingerprint(state: &impl Hash) -> u64 {
    let mut hasher = SipHasher13::new();
    state.hash(&mut hasher);
    hasher.finish()
}

/// What an exploration came to.
enum Explored {
    /// Nothing is wrong in these states. They are all states, unless the limit was reached.
    Holds {
        states: usize,
        is_complete: bool,
    },
    Fails {
        wrong: String,
        way: Vec<Step>,
    },
}

/// Explores states, those after the fewest steps first, up to about `states_max`.
fn explore<M: Model>(limits: &M::Limits, states_max: usize) -> Explored {
    let start = M::start(limits);
    let mut seen = BTreeMap::from([(fingerprint(&start), None)]);
    let mut level = vec![start];
    while !level.is_empty() && seen.len() < states_max {
        let mut reached = Vec::new();
        for state in &level {
            let from = fingerprint(state);
            let mut next = Vec::new();
            state.steps(limits, &mut next);
            for (step, mut state) in next {
                state.simplify(limits);
                let here = fingerprint(&state);
                if seen.contains_key(&here) {
                    continue;
                }
                seen.insert(here, Some((from, step)));
                if let Some(wrong) = state.wrong(limits) {
                    let steps = std::iter::successors(seen[&here], |(before, _)| seen[before]);
                    let mut way: Vec<_> = steps.map(|(_, step)| step).collect();
                    way.reverse();
                    return Explored::Fails { wrong, way };
                }
                reached.push(state);
            }
        }
        level = reached;
    }
    Explored::Holds { states: seen.len(), is_complete: level.is_empty() }
}

/// Explores the first states of a cluster, or as many as the variable `SKERRY_STATES` says.
#[track_caller]
fn check<M: Model>(limits: &M::Limits) {
    const STATES: usize = 200_000;
    let states_max = std::env::var("SKERRY_STATES").map_or(STATES, |states| states.parse().expect("a number"));
    match explore::<M>(limits, states_max) {
        Explored::Holds { states, is_complete: true } => println!("holds in all {states} states"),
        Explored::Holds { states, is_complete: false } => println!("holds in the first {states} states"),
        Explored::Fails { wrong, way } => panic!("{wrong}, after {way:#?}"),
    }
}

/// Explores a cluster in which a rule is broken.
#[track_caller]
fn check_fails<M: Model>(limits: &M::Limits) {
    assert!(matches!(explore::<M>(limits, usize::MAX), Explored::Fails { .. }), "nothing is wrong with {limits:?}");
}
