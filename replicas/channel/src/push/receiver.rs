//! The core's side of the push protocol. One watermark for each replica and shard is enough to recognise repeated
//! batches, gaps and forks, in constant memory.
//! Invariant: a chain grows only by changes of one folder, and each of them is judged once.

use serde::{Deserialize, Serialize};
use skerry_model::{Incarnation, Nonce};

use super::verdicts::{VerdictRange, append, forget_oldest};
use crate::change::{Chain, ChainMark};
use crate::limits::RUNS_MAX;
use crate::message::{Push, Pushed, SequenceRun, SequenceRuns, Verdict, owner};
use crate::user::User;

/// What the core stores about a replica in one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    /// The latest incarnation whose changes the core has taken.
    pub incarnation: Incarnation,
    /// How far the core has come in this incarnation.
    pub mark: ChainMark,
    /// Sequence number of the first change in the last batch.
    pub batch_first: u64,
    /// The chain before that change.
    pub batch_before: Chain,
    /// The verdicts on the last batch. Unless all are `Accepted`, they are kept until the edge has received them.
    pub verdicts: Vec<Verdict>,
    /// How far earlier incarnations were taken, the newest last.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<SequenceRun>,
    /// The core's time when it judged the last batch, in milliseconds since 1970. Early rows lack it.
    #[serde(default, skip_serializing_if = "is_unknown")]
    pub judged_ms: u64,
    /// The proof of the secret of the edge that owns the replica id: see [`owner`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<Nonce>,
    /// The user who has pushed under the replica id. No other user may.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<User>,
    /// The latest verdicts of this incarnation before the last batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ranges: Vec<VerdictRange>,
}

impl Watermark {
    /// The watermark after a judged batch that ends at `mark`, without the time.
    #[must_use]
    pub fn after(known: Option<&Self>, push: &Push, mark: ChainMark, verdicts: Vec<Verdict>) -> Self {
        let mut earlier = known.map(|known| known.earlier.clone()).unwrap_or_default();
        let ended = known.filter(|known| known.incarnation != push.incarnation).map(Self::run);
        earlier.extend(ended.map(|mut run| {
            // Up to 1000 sentences for each incarnation would take much space.
            run.refused
                .iter_mut()
                .for_each(|(_, refusal)| "the core refused the change".clone_into(&mut refusal.detail));
            forget_oldest(&mut run.ranges);
            run
        }));
        let continued = known.filter(|known| known.incarnation == push.incarnation);
        let mut ranges = continued.map(Self::all_ranges).unwrap_or_default();
        forget_oldest(&mut ranges);
        earlier.drain(..earlier.len().saturating_sub(RUNS_MAX - 1));
        let (batch_first, batch_before) = (push.first, push.before);
        let owner = known.and_then(|known| known.owner).or_else(|| push.secret.as_ref().map(owner));
        let (judged_ms, user) = (0, known.and_then(|known| known.user.clone()));
        Self {
            incarnation: push.incarnation,
            mark,
            batch_first,
            batch_before,
            verdicts,
            earlier,
            judged_ms,
            owner,
            user,
            ranges,
        }
    }

    /// Leaves out what the formats of earlier releases lack.
    pub fn clear_ranges(&mut self) {
        self.ranges.clear();
        self.earlier.iter_mut().for_each(|run| run.ranges.clear());
    }

    fn all_ranges(&self) -> Vec<VerdictRange> {
        let mut ranges = self.ranges.clone();
        for (sequence, verdict) in (self.batch_first..).zip(&self.verdicts) {
            append(&mut ranges, VerdictRange::single(sequence, verdict));
        }
        ranges
    }

    /// The answer to the last batch, without `published`.
    #[must_use]
    pub fn judged(&self) -> Pushed {
        Pushed::Judged { mark: self.mark, verdicts: self.verdicts.clone(), published: None, takes_ahead: false }
    }

    fn run(&self) -> SequenceRun {
        let refused = (self.batch_first..).zip(&self.verdicts).filter_map(|(sequence, verdict)| match verdict {
            Verdict::Refused(refusal) => Some((sequence, refusal.clone())),
            Verdict::Accepted | Verdict::Repeated => None,
        });
        SequenceRun {
            incarnation: self.incarnation,
            mark: self.mark,
            refused: refused.collect(),
            ranges: self.all_ranges(),
        }
    }

    /// What the core has of the replica, without `reapplied` and `published`.
    #[must_use]
    pub fn runs(&self) -> SequenceRuns {
        SequenceRuns { taken: self.earlier.iter().cloned().chain([self.run()]).collect(), ..SequenceRuns::default() }
    }
}

/// Whether these verdicts may be forgotten: an edge assumes them for all changes before the core's last batch.
#[must_use]
pub fn are_accepted(verdicts: &[Verdict]) -> bool {
    verdicts.iter().all(|verdict| *verdict == Verdict::Accepted)
}

fn is_unknown(judged_ms: &u64) -> bool {
    *judged_ms == 0
}

/// What the core must do with a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Judgement {
    /// Judge each change. Then log the effects, the verdicts and a watermark that ends at this mark, in one record.
    Take(ChainMark),
    /// Send this answer and log nothing.
    Answer(Pushed),
}

/// Compares a batch with the watermark. The rules are in the header of [`push`](crate::push).
#[must_use]
pub fn judge(watermark: Option<&Watermark>, push: &Push) -> Judgement {
    let start = ChainMark::start(&push.replica, &push.incarnation, push.shard);
    let before = push.start();
    let mut end = before;
    // A repeat of the last batch may have more changes at the end.
    let mut begins_with_last = false;
    for change in &push.changes {
        end = end.then(change);
        begins_with_last |= watermark.is_some_and(|known| known.mark == end);
    }
    let elsewhere = || {
        Judgement::Answer(Pushed::Elsewhere {
            incarnation: watermark.map(|known| known.incarnation),
            mark: watermark.map(|known| known.mark),
            runs: watermark.map(Watermark::runs).unwrap_or_default(),
        })
    };
    let newest = watermark.is_none_or(|known| known.incarnation.number < push.incarnation.number);
    let has_all =
        watermark.map(|known| (known.incarnation, known.mark)) == push.after.map(|at| (at.incarnation, at.mark));
    match watermark {
        _ if newest && has_all && before == start => Judgement::Take(end),
        Some(known) if known.incarnation == push.incarnation => {
            if before == known.mark {
                if push.is_ahead && !are_accepted(&known.verdicts) { elsewhere() } else { Judgement::Take(end) }
            } else if begins_with_last && push.first == known.batch_first && push.before == known.batch_before {
                Judgement::Answer(known.judged())
            } else if before.sequence == known.mark.sequence {
                Judgement::Answer(Pushed::Fork { incarnation: known.incarnation, runs: known.runs() })
            } else {
                elsewhere()
            }
        }
        Some(known) if !newest => {
            Judgement::Answer(Pushed::Fork { incarnation: known.incarnation, runs: known.runs() })
        }
        _ => elsewhere(),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use skerry_model::{Origin, ShardId, Timeline};

    use super::*;
    use crate::message::Refusal;
    use crate::push::sender::Confirmed;

    const SHARD: ShardId = ShardId::new(0);

    fn shop() -> Origin {
        Origin::new("shop").unwrap()
    }

    fn incarnation(number: u32, nonce: u8) -> Incarnation {
        Incarnation { number, nonce: Nonce::from_bytes([nonce; 16]) }
    }

    fn push(incarnation: Incarnation, before: ChainMark, changes: &[&'static str]) -> Push {
        Push {
            replica: shop(),
            incarnation,
            timeline: Timeline::from_bytes([9; 16]),
            shard: SHARD,
            first: before.sequence + 1,
            before: before.chain,
            after: None,
            secret: None,
            is_ahead: false,
            changes: changes.iter().map(|change| Bytes::from_static(change.as_bytes())).collect(),
        }
    }

    fn start(incarnation: Incarnation) -> ChainMark {
        ChainMark::start(&shop(), &incarnation, SHARD)
    }

    fn take(push: &Push, watermark: Option<&Watermark>) -> Watermark {
        let last = watermark.map(|known| Confirmed { incarnation: known.incarnation, mark: known.mark });
        let push = &Push { after: last.filter(|_| push.first == 1), ..push.clone() };
        let Judgement::Take(mark) = judge(watermark, push) else { panic!("not taken: {:?}", judge(watermark, push)) };
        Watermark::after(watermark, push, mark, vec![Verdict::Accepted; push.changes.len()])
    }

    #[test]
    fn a_chain_grows_batch_by_batch() {
        let first = incarnation(1, 0);
        let one = take(&push(first, start(first), &["a", "b"]), None);
        assert_eq!(one.mark.sequence, 2);
        let two = take(&push(first, one.mark, &["c"]), Some(&one));
        assert_eq!(two.mark, start(first).then(b"a").then(b"b").then(b"c"));
    }

    #[test]
    fn a_repeat_gets_the_same_verdicts() {
        let first = incarnation(1, 0);
        let batch = push(first, start(first), &["a", "b"]);
        let known = take(&batch, None);
        let expected = known.judged();
        assert_eq!(judge(Some(&known), &batch), Judgement::Answer(expected));
    }

    #[test]
    fn gaps_and_old_batches_are_answered_with_the_mark_of_the_core() {
        let first = incarnation(1, 0);
        let batch = push(first, start(first), &["a", "b"]);
        let known = take(&push(first, take(&batch, None).mark, &["c"]), Some(&take(&batch, None)));
        let (mark, runs) = (Some(known.mark), known.runs());
        let elsewhere = Judgement::Answer(Pushed::Elsewhere { incarnation: Some(first), mark, runs });
        assert_eq!(judge(Some(&known), &batch), elsewhere);
        let ahead = known.mark.then(b"d");
        assert_eq!(judge(Some(&known), &push(first, ahead, &["e"])), elsewhere);
        let nothing =
            Judgement::Answer(Pushed::Elsewhere { incarnation: None, mark: None, runs: SequenceRuns::default() });
        assert_eq!(judge(None, &push(first, ahead, &["e"])), nothing);
    }

    #[test]
    fn a_copied_folder_is_a_fork() {
        let first = incarnation(1, 0);
        let known = take(&push(first, start(first), &["a"]), None);
        let fork = Judgement::Answer(Pushed::Fork { incarnation: first, runs: known.runs() });
        let other_tail = push(first, start(first).then(b"x"), &["y"]);
        assert_eq!(judge(Some(&known), &other_tail), fork);
        let same_number = incarnation(1, 7);
        assert_eq!(judge(Some(&known), &push(same_number, start(same_number), &["x"])), fork);
        let second = incarnation(2, 3);
        let later = take(&push(second, start(second), &["a"]), Some(&known));
        let fork = Judgement::Answer(Pushed::Fork { incarnation: second, runs: later.runs() });
        assert_eq!(later.runs().taken, [known.run(), later.run()]);
        assert_eq!(judge(Some(&later), &push(first, known.mark, &["b"])), fork);
    }

    /// The edge does not know what another copy of its folder has written, so its changes would build on outdated
    /// documents.
    #[test]
    fn a_new_incarnation_must_know_where_the_last_one_ended() {
        let (first, second) = (incarnation(1, 0), incarnation(2, 3));
        let known = take(&push(first, start(first), &["a", "b"]), None);
        let older = Some(Confirmed { incarnation: first, mark: start(first).then(b"a") });
        for after in [None, older] {
            let late = Push { after, ..push(second, start(second), &["c"]) };
            assert!(matches!(judge(Some(&known), &late), Judgement::Answer(Pushed::Elsewhere { .. })));
        }
        take(&push(second, start(second), &["c"]), Some(&known));
    }

    /// The answer was lost, and another copy wrote before the edge asked again.
    #[test]
    fn a_refusal_is_repeated_after_other_copies_have_written() {
        let (first, second) = (incarnation(1, 0), incarnation(2, 3));
        let mut known = take(&push(first, start(first), &["a", "b"]), None);
        known.verdicts[1] = Verdict::Refused(Refusal { kind: "refused".to_owned(), detail: "no room".to_owned() });
        let later = take(&push(second, start(second), &["c"]), Some(&known)).runs();
        assert!(later.refusal(&first, 1).is_none() && later.refusal(&second, 2).is_none());
        assert_eq!(later.refusal(&first, 2).map(|refusal| refusal.kind.as_str()), Some("refused"));
    }
}
