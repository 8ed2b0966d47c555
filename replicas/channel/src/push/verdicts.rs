//! The verdicts on an incarnation's changes, as ranges of sequence numbers. They are for a copy of the edge's folder, which
//! holds the same changes but has never received the answers.
//! Invariant: nothing is known of a number outside the ranges. It was skipped in a rebase, or its verdict is forgotten.

use serde::{Deserialize, Serialize};

use crate::limits::VERDICT_RANGES_MAX;
use crate::message::{Refusal, Verdict};

/// Ends the reason of a stranded change that the core may have all the same.
pub const CHECK_BEFORE_RETRY: &str = skerry_model::compat::reason::CHECK_BEFORE_RETRY;

/// Consecutive changes with the same verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictRange {
    first: u64,
    last: u64,
    /// The kind of their refusals. `None` if they are in the core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
}

impl VerdictRange {
    pub(super) fn single(sequence: u64, verdict: &Verdict) -> Self {
        let refused = match verdict {
            Verdict::Refused(refusal) => Some(refusal.kind.clone()),
            Verdict::Accepted | Verdict::Repeated => None,
        };
        Self { first: sequence, last: sequence, refused }
    }

    pub(crate) fn verdict(&self, sequence: u64) -> Option<Verdict> {
        let is_inside = (self.first..=self.last).contains(&sequence);
        is_inside.then(|| self.refused.as_deref().map_or(Verdict::Accepted, refused_earlier))
    }
}

/// A refusal after which the replica has sent further batches.
pub(crate) fn refused_earlier(kind: &str) -> Verdict {
    let detail = format!(
        "the core refused the change, but another copy of this folder may have retried it: {CHECK_BEFORE_RETRY}"
    );
    Verdict::Refused(Refusal { kind: kind.to_owned(), detail })
}

pub(super) fn append(ranges: &mut Vec<VerdictRange>, next: VerdictRange) {
    match ranges.last_mut() {
        Some(range) if range.last.checked_add(1) == Some(next.first) && range.refused == next.refused => {
            range.last = next.last;
        }
        _ => ranges.push(next),
    }
}

pub(super) fn forget_oldest(ranges: &mut Vec<VerdictRange>) {
    ranges.drain(..ranges.len().saturating_sub(VERDICT_RANGES_MAX));
}
