//! Counts and logs the requests that were answered with 401 or 403. Anybody can send such requests, so each reason is
//! logged at most once in [`REFUSAL_LOGGED_EVERY`].

use std::collections::BTreeMap;

use parking_lot::Mutex;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::time::Instant;

use crate::limits::REFUSAL_LOGGED_EVERY;

const REASONS: [ProblemKind; 5] = [
    ProblemKind::Unauthenticated,
    ProblemKind::NotAllowed,
    ProblemKind::WrongReplica,
    ProblemKind::Forbidden,
    ProblemKind::Proxied,
];

static TALLIES: Mutex<BTreeMap<&str, Tally>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct Tally {
    count: u64,
    logged: Option<Instant>,
}

impl Tally {
    /// Counts a refusal. Returns whether to log it.
    fn add(&mut self, now: Instant) -> bool {
        self.count += 1;
        let is_due = self.logged.is_none_or(|logged| now - logged >= REFUSAL_LOGGED_EVERY);
        if is_due {
            self.logged = Some(now);
        }
        is_due
    }
}

/// Counts the answer to the client at the address `from`. Ignores problems that are not about access.
pub(crate) fn note(problem: &Problem, from: Option<&str>) {
    let reason = problem.kind.name();
    if REASONS.contains(&problem.kind) && TALLIES.lock().entry(reason).or_default().add(Instant::now()) {
        tracing::warn!(reason, from, detail = ?problem.detail, "a request was refused");
    }
}

/// For each reason, the number of requests that this process has refused. A reason is the name of a [`ProblemKind`].
pub(crate) fn counts() -> Vec<(&'static str, u64)> {
    let tallies = TALLIES.lock();
    REASONS.map(|kind| (kind.name(), tallies.get(kind.name()).map_or(0, |tally| tally.count))).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_refusals_are_counted_and_few_are_logged() {
        let (mut tally, start) = (Tally::default(), Instant::now());
        let logged = [0, 1, 2, 3].map(|halves| tally.add(start + REFUSAL_LOGGED_EVERY * halves / 2));
        assert_eq!((logged, tally.count), ([true, false, true, false], 4));
    }
}
