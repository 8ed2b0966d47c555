//! The comparisons with peers in docs/reference/performance.md. Skerry and its peer take turns, and each figure is the median
//! of three rounds.
//!
//! SKERRY_PART names the only part to run: `edge`, `requests`, `size`, `queries` or `indexes`.
//! SKERRY_DOCUMENTS replaces 100,000.

mod edge;
pub(crate) mod queries;
mod requests;
mod size;

use std::fmt::{self, Debug, Display};
use std::time::Instant;

const DOCUMENTS: u32 = 100_000;
const ROUNDS: usize = 3;

/// The results of the peer and of Skerry in each round.
struct Rounds<T> {
    peer: &'static str,
    results: [[T; 2]; ROUNDS],
}

impl<T: Debug> Rounds<T> {
    /// Rounds are counted from 1.
    fn measure(peer: &'static str, theirs: impl Fn(usize) -> T, ours: impl Fn(usize) -> T) -> Self {
        let shown = |system: &str, round: usize, result: T| {
            eprintln!("  round {round} of {ROUNDS}, {system}: {result:.0?}");
            result
        };
        let round = |round| [shown(peer, round, theirs(round)), shown("Skerry", round, ours(round))];
        Self { peer, results: std::array::from_fn(|at| round(at + 1)) }
    }

    fn medians(&self, figure: fn(&T) -> f64) -> [f64; 2] {
        [0, 1].map(|side| {
            let mut figures = self.results.each_ref().map(|round| figure(&round[side]));
            figures.sort_by(f64::total_cmp);
            figures[ROUNDS / 2]
        })
    }
}

/// A ratio is Skerry's figure divided by that of the peer.
#[derive(Clone, Copy)]
enum Goal {
    RatioAtLeast(f64),
    RatioAtMost(f64),
    MebibytesAtMost(u32),
}

impl Goal {
    fn is_met(self, theirs: f64, ours: f64) -> bool {
        match self {
            Self::RatioAtLeast(ratio) => ours >= ratio * theirs,
            Self::RatioAtMost(ratio) => ours <= ratio * theirs,
            Self::MebibytesAtMost(limit) => ours <= f64::from(limit),
        }
    }
}

impl Display for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RatioAtLeast(ratio) => write!(f, "at least {ratio}"),
            Self::RatioAtMost(ratio) => write!(f, "at most {ratio}"),
            Self::MebibytesAtMost(limit) => write!(f, "at most {limit} MiB"),
        }
    }
}

/// Prints each row at once, and keeps it for the end.
#[derive(Default)]
struct Table(String);

impl Table {
    fn add<T: Debug>(&mut self, what: &str, rounds: &Rounds<T>, figure: fn(&T) -> f64, goal: Goal) {
        let [theirs, ours] = rounds.medians(figure);
        let verdict = format!("{goal}: {}", if goal.is_met(theirs, ours) { "met" } else { "MISSED" });
        self.print([
            what,
            rounds.peer,
            &format!("{theirs:.0}"),
            &format!("{ours:.0}"),
            &format!("{:.2}", ours / theirs),
            &verdict,
        ]);
    }

    fn print(&mut self, [what, peer, theirs, ours, ratio, goal]: [&str; 6]) {
        let row = format!("{what:<48}{peer:<15}{theirs:>8}{ours:>8}{ratio:>7}  {goal}\n");
        print!("{row}");
        self.0 += &row;
    }
}

#[test]
#[ignore = "needs CouchDB, MongoDB, etcd, wrk, h2load, 10 GB of disk and an idle machine: cargo xtask load"]
fn measure_goals() {
    let documents = std::env::var("SKERRY_DOCUMENTS").map_or(DOCUMENTS, |count| count.parse().expect("it is a number"));
    let (mut table, began) = (Table::default(), Instant::now());
    println!("\n{documents} documents of 200 bytes");
    table.print(["", "peer", "peer's", "Skerry", "ratio", "goal"]);
    let only = std::env::var("SKERRY_PART").ok();
    for part in only.as_deref().map_or(vec!["edge", "requests", "size", "queries", "indexes"], |part| vec![part]) {
        match part {
            "edge" => edge::measure(&mut table, documents),
            "requests" => requests::measure(&mut table),
            "size" => size::measure(&mut table, documents),
            "queries" => queries::measure_reads(&mut table, documents),
            "indexes" => queries::measure_writes(&mut table, documents),
            _ => panic!("there is no part {part}: choose edge, requests, size, queries or indexes"),
        }
    }
    println!("\n{}\nmeasured in {:.0?}", table.0, began.elapsed());
}
