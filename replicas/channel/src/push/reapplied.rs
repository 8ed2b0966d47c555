//! Changes that an edge has reapplied under another incarnation or replica id, because its folder was copied or
//! restored. Several copies of a folder may hold the same unsent change.
//! Invariant: the core takes each change once, no matter under which incarnation it arrives first.

use serde::{Deserialize, Serialize};
use skerry_model::{Incarnation, Origin};

use super::verdicts::{VerdictRange, append, forget_oldest};
use crate::bounded;
use crate::change::Original;
use crate::limits::{RUNS_MAX, VERDICT_RANGES_MAX};
use crate::message::Verdict;

/// The changes of one incarnation that a batch brings as reapplied ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Span {
    /// The replica that first wrote them.
    pub replica: Origin,
    pub incarnation: Incarnation,
    /// Sequence number of the first change.
    pub first: u64,
    /// Sequence number of the last change.
    pub last: u64,
    /// Their verdicts, by these numbers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<VerdictRange>,
}

/// How far the core has taken the changes of an incarnation that arrived as reapplied ones.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reapplied {
    pub incarnation: Incarnation,
    /// Sequence number of the last change.
    pub sequence: u64,
    /// The latest verdicts, by the original numbers.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<VERDICT_RANGES_MAX, _, _>"
    )]
    pub ranges: Vec<VerdictRange>,
}

impl Reapplied {
    /// Whether this covers a change, by the incarnation and the number under which it was first written.
    #[must_use]
    pub fn has(&self, incarnation: &Incarnation, sequence: u64) -> bool {
        self.incarnation == *incarnation && sequence <= self.sequence
    }
}

/// Groups the original numbers of a batch's reapplied changes by incarnation, in the order of the replica ids.
#[must_use]
pub fn spans<'a>(originals: impl Iterator<Item = &'a Original>) -> Vec<Span> {
    let mut spans: Vec<Span> = Vec::new();
    for Original { replica, incarnation, sequence } in originals {
        match spans.iter_mut().find(|span| span.incarnation == *incarnation && span.replica == *replica) {
            Some(span) => (span.first, span.last) = (span.first.min(*sequence), span.last.max(*sequence)),
            None => {
                let (replica, incarnation) = (replica.clone(), *incarnation);
                spans.push(Span { replica, incarnation, first: *sequence, last: *sequence, ranges: Vec::new() });
            }
        }
    }
    spans.sort_by(|one, next| one.replica.cmp(&next.replica));
    spans
}

/// Notes the verdict on a reapplied change in its span.
pub fn add_verdict(spans: &mut [Span], original: &Original, verdict: &Verdict) {
    let Original { replica, incarnation, sequence } = original;
    if let Some(span) = spans.iter_mut().find(|span| span.incarnation == *incarnation && span.replica == *replica) {
        append(&mut span.ranges, VerdictRange::single(*sequence, verdict));
    }
}

/// Updates how far the core has taken a replica's reapplied changes. Keeps the latest [`RUNS_MAX`] incarnations, the
/// newest last.
#[must_use]
pub fn after(mut known: Vec<Reapplied>, span: &Span) -> Vec<Reapplied> {
    let before = known.iter().position(|reapplied| reapplied.incarnation == span.incarnation);
    let (before, mut ranges) =
        before.map(|at| known.remove(at)).map(|run| (run.sequence, run.ranges)).unwrap_or_default();
    span.ranges.iter().for_each(|range| append(&mut ranges, range.clone()));
    forget_oldest(&mut ranges);
    known.push(Reapplied { incarnation: span.incarnation, sequence: before.max(span.last), ranges });
    known.drain(..known.len().saturating_sub(RUNS_MAX));
    known
}

#[cfg(test)]
mod tests {
    use skerry_model::Nonce;

    use super::*;
    use crate::message::SequenceRuns;

    fn shop() -> Origin {
        "shop".parse().unwrap()
    }

    fn run(number: u32) -> Incarnation {
        Incarnation { number, nonce: Nonce::from_bytes([9; 16]) }
    }

    fn span(number: u32, first: u64, last: u64) -> Span {
        Span { replica: shop(), incarnation: run(number), first, last, ranges: Vec::new() }
    }

    #[test]
    fn reapplied_changes_are_grouped_by_their_incarnation() {
        let original = |number, sequence| Original { replica: shop(), incarnation: run(number), sequence };
        let originals = [original(1, 4), original(1, 5), original(2, 1)];
        assert_eq!(spans(originals.iter()), [span(1, 4, 5), span(2, 1, 1)]);
    }

    #[test]
    fn a_change_that_a_rebase_has_skipped_has_no_verdict() {
        let originals = [2, 4].map(|sequence| Original { replica: shop(), incarnation: run(1), sequence });
        let mut spans = spans(originals.iter());
        originals.iter().for_each(|original| add_verdict(&mut spans, original, &Verdict::Accepted));
        let runs = SequenceRuns { reapplied: after(Vec::new(), &spans[0]), ..SequenceRuns::default() };
        assert_eq!([1, 2, 3, 4].map(|sequence| runs.verdict(&run(1), sequence).is_some()), [false, true, false, true]);
    }

    #[test]
    fn the_latest_incarnations_are_kept() {
        let runs = (1..=9).chain([3]).fold(Vec::new(), |known, number| after(known, &span(number, 1, number.into())));
        let numbers: Vec<_> = runs.iter().map(|run| run.incarnation.number).collect();
        assert_eq!(numbers, [2, 4, 5, 6, 7, 8, 9, 3]);
        assert_eq!(after(runs, &span(9, 1, 2)).last().unwrap().sequence, 9, "the sequence number never falls");
    }
}
