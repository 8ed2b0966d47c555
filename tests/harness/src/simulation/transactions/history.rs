//! The transactions of clients, and the check that they are strictly serializable. That is linearizability of all lists
//! together, as one object (Herlihy and Wing 1990, section 3.3).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;

use porcupine_rs::{CheckResult, Model, Operation, check_operations_timeout};

use super::{Items, LISTS};

const SEARCH_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    Committed,
    /// It has not committed and never will. Its reads must still fit one moment.
    Aborted,
    Unknown,
}

/// One transaction, or one plain request. Its number is its position in the history.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The lists that it appends to.
    pub appends: BTreeSet<usize>,
    /// What it saw in lists, without its own number.
    pub reads: Vec<(usize, Items)>,
    pub ending: Ending,
    /// The SCN in each answer that said "committed".
    pub scns: Vec<String>,
    /// The position of its first request in the order of all requests and answers.
    called: i64,
    /// The position of its last answer.
    answered: i64,
}

#[derive(Debug, Default)]
pub struct ListHistory {
    events: i64,
    entries: Vec<Entry>,
    /// The first entry since the core has last lost data, and the lists as the loss has left them.
    first: usize,
    initial: Vec<Items>,
    /// The transactions of which a loss has left a part.
    torn: BTreeSet<usize>,
}

impl ListHistory {
    /// Records the beginning of a transaction. Returns its number.
    pub fn begin(&mut self, appends: BTreeSet<usize>) -> usize {
        self.events += 1;
        let (reads, scns, called) = (Vec::new(), Vec::new(), self.events);
        self.entries.push(Entry { appends, reads, ending: Ending::Unknown, scns, called, answered: called });
        self.entries.len() - 1
    }

    /// Begins a new history after a loss that has left these lists. Returns the transactions that it has torn, each with the lists
    /// that have it.
    pub fn begin_anew(&mut self, lists: Vec<Items>) -> Vec<(usize, BTreeSet<usize>)> {
        let torn = Vec::from_iter(self.torn_in(&lists));
        self.torn.extend(torn.iter().map(|(number, _)| number));
        self.first = self.entries.len();
        self.initial = lists;
        torn
    }

    /// Records that an answer has arrived. The caller adds what it says.
    pub fn hear(&mut self, number: usize) -> &mut Entry {
        self.events += 1;
        self.entries[number].answered = self.events;
        &mut self.entries[number]
    }

    #[must_use]
    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Checks that one order of all transactions explains every read, and agrees with real time.
    ///
    /// # Errors
    /// The history, if there is no such order.
    pub fn check(&self) -> Result<(), String> {
        // For each transaction, when its first reader had ended.
        let mut seen: BTreeMap<usize, i64> = BTreeMap::new();
        for reader in &self.entries[self.first..] {
            for number in reader.reads.iter().flat_map(|(_, items)| items) {
                let first = seen.entry(*number).or_insert(reader.answered);
                *first = reader.answered.min(*first);
            }
        }
        let operation = |(number, entry): (usize, &Entry)| {
            // A transaction with an unknown outcome that nobody has seen is left out. No read needs it.
            let (has_committed, return_time) = match (entry.ending, seen.get(&number)) {
                (Ending::Committed, _) => (true, entry.answered),
                (Ending::Unknown, Some(seen)) => (true, *seen),
                (Ending::Unknown | Ending::Aborted, _) => (false, entry.answered),
            };
            let appends: Vec<_> = entry.appends.iter().copied().filter(|_| has_committed).collect();
            let reads: Vec<_> = entry.reads.iter().map(|(list, items)| (*list, digest(items))).collect();
            let is_moot = appends.is_empty() && reads.is_empty();
            let op = Access { reads, appends, item: digest([&number]) };
            (!is_moot).then_some(Operation {
                client_id: None,
                call_time: entry.called,
                return_time,
                op,
                metadata: None,
            })
        };
        let initial = self.initial.iter().enumerate().map(|(list, items)| {
            let op = Access { reads: Vec::new(), appends: vec![list], item: digest(items) };
            Operation { client_id: None, call_time: -1, return_time: 0, op, metadata: None }
        });
        let entries = self.entries.iter().enumerate().skip(self.first);
        let operations: Vec<Operation<Lists>> = initial.chain(entries.filter_map(operation)).collect();
        match check_operations_timeout(&operations, SEARCH_MAX) {
            CheckResult::Ok => Ok(()),
            verdict => Err(format!("the transactions are not strictly serializable ({verdict:?}):\n{}", self.lines())),
        }
    }

    /// Checks that these lists have each transaction completely or not at all.
    ///
    /// # Errors
    /// The first transaction that is there in part.
    pub fn check_cut(&self, lists: &[Items]) -> Result<(), String> {
        self.torn_in(lists).next().map_or(Ok(()), |(number, found)| {
            let appends = &self.entries[number].appends;
            Err(format!("transaction {number} appends to the lists {appends:?}, but is only in {found:?}"))
        })
    }

    fn torn_in(&self, lists: &[Items]) -> impl Iterator<Item = (usize, BTreeSet<usize>)> {
        self.entries.iter().enumerate().filter(|(number, _)| !self.torn.contains(number)).filter_map(
            |(number, entry)| {
                let found: BTreeSet<_> = (0..lists.len()).filter(|list| lists[*list].contains(&number)).collect();
                (!found.is_empty() && found != entry.appends).then_some((number, found))
            },
        )
    }

    /// One line for each transaction. A read is shown as its list, its length and its three highest numbers.
    fn lines(&self) -> String {
        let mut lines = String::new();
        for (number, Entry { appends, reads, ending, called, answered, .. }) in self.entries.iter().enumerate() {
            let reads =
                reads.iter().map(|(list, items)| (list, items.len(), Vec::from_iter(items.iter().rev().take(3))));
            let reads = Vec::from_iter(reads);
            writeln!(lines, "  {number}: {called}..{answered} {ending:?}, appends to {appends:?}, reads {reads:?}")
                .expect("a string takes every write");
        }
        lines
    }
}

/// A hash of some numbers. The hash of a longer list is the sum of the hashes of its parts.
fn digest<'a>(items: impl IntoIterator<Item = &'a usize>) -> u64 {
    let hash = |item: &usize| {
        let [a, b, c, d, e, f, g, h, ..] = *blake3::hash(&item.to_le_bytes()).as_bytes();
        u64::from_le_bytes([a, b, c, d, e, f, g, h])
    };
    items.into_iter().map(hash).fold(0, u64::wrapping_add)
}

#[derive(Debug, Clone)]
struct Access {
    reads: Vec<(usize, u64)>,
    appends: Vec<usize>,
    item: u64,
}

/// The model: the digest of each list.
#[derive(Debug, Clone)]
struct Lists;

impl Model for Lists {
    type State = [u64; LISTS];
    type Op = Access;
    type Metadata = ();

    fn init() -> Self::State {
        [0; LISTS]
    }

    fn step(state: &Self::State, Access { reads, appends, item }: &Access) -> (bool, Self::State) {
        let mut after = *state;
        appends.iter().for_each(|list| after[*list] = after[*list].wrapping_add(*item));
        (reads.iter().all(|(list, seen)| state[*list] == *seen), after)
    }
}

#[cfg(test)]
mod tests {
    use super::Ending::{Aborted, Committed, Unknown};
    use super::*;

    /// The lists that a transaction appends to, its reads, and its ending.
    type Line<'a> = (&'a [usize], &'a [(usize, &'a [usize])], Ending);

    /// Whether these transactions pass the check if they all overlap, and if they run one after the other.
    fn passes(lines: &[Line<'_>]) -> [bool; 2] {
        [true, false].map(|overlap| {
            let entry = |(at, (appends, reads, ending)): (i64, &Line<'_>)| Entry {
                appends: appends.iter().copied().collect(),
                reads: reads.iter().map(|(list, items)| (*list, items.iter().copied().collect())).collect(),
                ending: *ending,
                scns: Vec::new(),
                called: 2 * at,
                answered: 2 * at + if overlap { 101 } else { 1 },
            };
            ListHistory { entries: (0..).zip(lines).map(entry).collect(), ..ListHistory::default() }.check().is_ok()
        })
    }

    #[test]
    fn each_anomaly_is_found() {
        let anomalies: [(&str, &[Line<'_>]); 5] = [
            ("aborted read", &[(&[0], &[], Aborted), (&[], &[(0, &[0])], Committed)]),
            ("half a transaction", &[(&[0, 1], &[], Unknown), (&[], &[(0, &[0]), (1, &[])], Aborted)]),
            ("lost update", &[(&[0], &[(0, &[])], Committed), (&[0], &[(0, &[])], Committed)]),
            ("write skew", &[(&[0], &[(1, &[])], Committed), (&[1], &[(0, &[])], Committed)]),
            (
                "long fork",
                &[
                    (&[0], &[], Committed),
                    (&[1], &[], Committed),
                    (&[], &[(0, &[0]), (1, &[])], Committed),
                    (&[], &[(0, &[]), (1, &[1])], Committed),
                ],
            ),
        ];
        for (name, lines) in anomalies {
            assert_eq!(passes(lines), [false, false], "{name}");
        }
    }

    #[test]
    fn a_read_may_only_miss_a_transaction_that_it_overlaps() {
        assert_eq!(passes(&[(&[0], &[], Committed), (&[], &[(0, &[])], Committed)]), [true, false]);
    }

    #[test]
    fn an_unknown_transaction_may_have_committed_or_not() {
        for seen in [&[][..], &[0]] {
            assert_eq!(passes(&[(&[0, 1], &[], Unknown), (&[], &[(0, seen), (1, seen)], Committed)]), [true, true]);
        }
    }
}
