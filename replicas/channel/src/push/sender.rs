//! The edge's side of the push protocol, for one shard. It sends the outbox in order, with a window of batches in flight.
//! Invariant: a change leaves the outbox only with a verdict of the core.

use std::collections::VecDeque;

use bytes::Bytes;
use skerry_model::{Incarnation, Origin, ShardId, Timeline};

use super::receiver::are_accepted;
use crate::change::{ChainMark, Original};
use crate::limits;
use crate::message::{Push, Pushed, SequenceRuns, Verdict};

/// A change in the outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsentChange {
    pub incarnation: Incarnation,
    pub sequence: u64,
    /// The change frame.
    pub change: Bytes,
    /// Where the change was first written, if the edge has reapplied it since.
    pub original: Option<Original>,
}

/// The core's mark for a replica in one shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Confirmed {
    pub incarnation: Incarnation,
    /// How far the core has come in this incarnation.
    pub mark: ChainMark,
}

/// What the core says after a fork about an unsent change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForkedChange {
    /// The core has the change under its present number.
    Taken,
    /// The core has the change under another number, because another copy of the folder has sent it.
    Renumbered,
    /// The core does not have it.
    Missing,
    /// The core does not have it, but has another change with the same incarnation and number. This happens if the
    /// edge's process was cloned while it was running.
    Apart,
}

/// What the edge knows of the core's marks in one shard. Stored in the same write that settles the changes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Acknowledged {
    /// The core's mark on this edge's own chain.
    pub confirmed: Option<Confirmed>,
    /// The core's latest mark for the replica id. It may be on the chain of another copy of the edge's folder.
    pub last: Option<Confirmed>,
}

impl From<Confirmed> for Acknowledged {
    fn from(confirmed: Confirmed) -> Self {
        Self { confirmed: Some(confirmed), last: Some(confirmed) }
    }
}

/// The state of one shard's sender.
#[derive(Debug, Clone)]
pub struct Sender {
    replica: Origin,
    shard: ShardId,
    heard: Acknowledged,
    /// Consecutive batches of one incarnation, the oldest first.
    in_flight: VecDeque<SentBatch>,
    /// Whether the core's last answer has allowed batches ahead.
    may_send_ahead: bool,
}

#[derive(Debug, Clone)]
struct SentBatch {
    incarnation: Incarnation,
    /// The mark after each change. Not empty.
    marks: Vec<ChainMark>,
    is_ahead: bool,
}

#[derive(Debug)]
pub enum Message<'a> {
    /// The connection is free, and the outbox begins with these changes.
    Ready {
        /// In the order of the outbox.
        outbox: &'a [UnsentChange],
        /// The core's timeline, from its welcome.
        timeline: Timeline,
    },
    /// The connection has room for a batch behind those in flight.
    ReadyAhead {
        /// The changes of the outbox behind the first [`Sender::ahead_after`].
        outbox: &'a [UnsentChange],
        timeline: Timeline,
    },
    /// The connection is free, and exactly these changes are a part of a [joint push](super::joint).
    ReadyJoint {
        /// The first changes of the outbox, all of one incarnation.
        outbox: &'a [UnsentChange],
        timeline: Timeline,
    },
    /// The core answered the oldest batch in flight.
    Answered {
        answer: Pushed,
        /// The first changes of the outbox, at least [`Sender::compared`] if it has so many.
        outbox: &'a [UnsentChange],
    },
    /// No answer came. The core may have taken the batches in flight or not.
    Lost,
}

/// What the edge must do next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Effect {
    /// Send the batch to the core.
    Send(Push),
    /// In one atomic write, remove the first changes from the outbox, one for each verdict, and store `confirmed`.
    Settle { verdicts: Vec<Verdict>, confirmed: Confirmed },
    /// Another copy of this folder has written to the core. Take a new incarnation and reapply the unsent changes.
    Fork,
    /// The next change belongs to an epoch of its document that has ended. Reapply the unsent changes.
    EpochEnded,
    /// The core was restored and is on this timeline now.
    OtherTimeline(Timeline),
    /// The core lacks changes that it had confirmed, but is on the same timeline: it runs on an older copy of its
    /// folder.
    WentBack,
}

impl Sender {
    /// A sender that continues from the stored state.
    #[must_use]
    pub fn new(replica: Origin, shard: ShardId, heard: Acknowledged) -> Self {
        Self { replica, shard, heard, in_flight: VecDeque::new(), may_send_ahead: false }
    }

    /// What the edge must store: the marks that the core has confirmed.
    #[must_use]
    pub fn heard(&self) -> Acknowledged {
        self.heard
    }

    /// The sender for a core that was restored, whose latest mark for this replica is `last`.
    #[must_use]
    pub fn to_restored(self, last: Option<Confirmed>) -> Self {
        Self { heard: Acknowledged { last, ..self.heard }, ..self }
    }

    /// Whether a batch is in flight.
    #[must_use]
    pub fn is_waiting(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// The incarnation of the batches in flight.
    #[must_use]
    pub fn sent(&self) -> Option<Incarnation> {
        self.in_flight.front().map(|batch| batch.incarnation)
    }

    /// The number of changes in flight, if a batch may follow them now.
    #[must_use]
    pub fn ahead_after(&self) -> Option<usize> {
        let has_room = self.may_send_ahead && (1..limits::PUSH_WINDOW).contains(&self.in_flight.len());
        has_room.then(|| self.in_flight.iter().map(|batch| batch.marks.len()).sum())
    }

    /// How many changes of the outbox the sender needs to understand an answer.
    #[must_use]
    pub fn compared(&self, answer: &Pushed) -> usize {
        match answer {
            Pushed::Elsewhere { incarnation: Some(incarnation), mark: Some(mark), .. }
                if self.sent() == Some(*incarnation) =>
            {
                usize::try_from(mark.sequence.saturating_sub(self.before(incarnation).sequence)).unwrap_or(usize::MAX)
            }
            _ => 0,
        }
    }

    #[must_use]
    pub fn step(self, message: Message<'_>) -> (Self, Option<Effect>) {
        match message {
            Message::Ready { outbox, timeline } => self.ready(first_batch(outbox), timeline),
            Message::ReadyJoint { outbox, timeline } => Self { may_send_ahead: false, ..self }.ready(outbox, timeline),
            Message::ReadyAhead { outbox, timeline } => self.ready_ahead(first_batch(outbox), timeline),
            Message::Answered { answer, outbox } => self.answered(answer, outbox),
            Message::Lost => (Self { in_flight: VecDeque::new(), may_send_ahead: false, ..self }, None),
        }
    }

    fn ready(self, outbox: &[UnsentChange], timeline: Timeline) -> (Self, Option<Effect>) {
        let Some(first) = outbox.first().filter(|_| self.in_flight.is_empty()) else { return (self, None) };
        let before = self.before(&first.incarnation);
        self.send(before, outbox, timeline)
    }

    fn ready_ahead(self, outbox: &[UnsentChange], timeline: Timeline) -> (Self, Option<Effect>) {
        let (Some(_), Some(last), Some(first)) = (self.ahead_after(), self.in_flight.back(), outbox.first()) else {
            return (self, None);
        };
        let before = last.marks[last.marks.len() - 1];
        if (first.incarnation, first.sequence) != (last.incarnation, before.sequence + 1) {
            return (self, None);
        }
        self.send(before, outbox, timeline)
    }

    /// Sends these changes, of which there is at least one.
    fn send(mut self, before: ChainMark, outbox: &[UnsentChange], timeline: Timeline) -> (Self, Option<Effect>) {
        let (first, is_ahead) = (&outbox[0], self.is_waiting());
        let changes = outbox.iter().map(|waiting| waiting.change.clone()).collect();
        let push = Push {
            replica: self.replica.clone(),
            incarnation: first.incarnation,
            timeline,
            shard: self.shard,
            first: first.sequence,
            before: before.chain,
            after: self.heard.last.filter(|_| before.sequence == 0),
            secret: None,
            is_ahead,
            changes,
        };
        let marks = push.changes.iter().scan(before, |at, change| {
            *at = at.then(change);
            Some(*at)
        });
        self.in_flight.push_back(SentBatch { incarnation: first.incarnation, marks: marks.collect(), is_ahead });
        (self, Some(Effect::Send(push)))
    }

    fn answered(mut self, answer: Pushed, outbox: &[UnsentChange]) -> (Self, Option<Effect>) {
        // The later batches count as lost, unless all changes of this one were accepted.
        let mut later = std::mem::take(&mut self.in_flight);
        let Some(push) = later.pop_front() else { return (self, None) };
        self.may_send_ahead = false;
        // The batch may have overtaken the previous one. Then its answer is older than the confirmed mark.
        if push.is_ahead && !matches!(answer, Pushed::Judged { .. }) {
            return (self, None);
        }
        // The next incarnation must not continue from such a mark: the core would take it, and so hide the loss.
        if matches!(answer, Pushed::Elsewhere { incarnation, mark, .. } if self.is_behind(incarnation, mark)) {
            return (self, Some(Effect::WentBack));
        }
        self.heard.last = answer.last().or(self.heard.last);
        match answer {
            Pushed::Judged { mark, verdicts, takes_ahead, .. } => {
                // If the batch is a longer repeat, the verdicts are only for its beginning.
                if verdicts.len().checked_sub(1).and_then(|last| push.marks.get(last)) != Some(&mark) {
                    return (self, Some(Effect::Fork));
                }
                if verdicts.len() == push.marks.len() && are_accepted(&verdicts) {
                    (self.in_flight, self.may_send_ahead) = (later, takes_ahead);
                }
                self.settle(Confirmed { incarnation: push.incarnation, mark }, verdicts)
            }
            Pushed::Elsewhere { incarnation, mark, runs } => {
                let place = incarnation.zip(mark).map(|(incarnation, mark)| Confirmed { incarnation, mark });
                self.compare(&push.incarnation, place, &runs, outbox)
            }
            Pushed::Fork { .. } => (self, Some(Effect::Fork)),
            Pushed::EpochEnded { .. } => (self, Some(Effect::EpochEnded)),
            Pushed::OtherTimeline { timeline } => (self, Some(Effect::OtherTimeline(timeline))),
        }
    }

    /// Whether a mark lies before the one that the core had confirmed. On one timeline the core's mark never goes back.
    fn is_behind(&self, incarnation: Option<Incarnation>, mark: Option<ChainMark>) -> bool {
        let Some(confirmed) = self.heard.confirmed else { return false };
        let (Some(incarnation), Some(mark)) = (incarnation, mark) else { return true };
        incarnation.number < confirmed.incarnation.number
            || (incarnation == confirmed.incarnation && mark.sequence < confirmed.mark.sequence)
    }

    /// Looks for the core's mark on this edge's own chain. If it is there, the core has the changes up to it. If not,
    /// another copy of the folder has written.
    fn compare(
        self,
        sent: &Incarnation,
        place: Option<Confirmed>,
        runs: &SequenceRuns,
        outbox: &[UnsentChange],
    ) -> (Self, Option<Effect>) {
        let Some(confirmed) = place.filter(|place| place.incarnation == *sent) else {
            return (self, Some(Effect::Fork));
        };
        // An older core keeps no ranges. If only its answers were lost, it has accepted all batches before the last one.
        let has_forgotten = runs.taken.last().is_some_and(|run| run.ranges.len() >= limits::VERDICT_RANGES_MAX);
        let verdict = |waiting: &UnsentChange| {
            runs.verdict(&waiting.incarnation, waiting.sequence)
                .or_else(|| (!has_forgotten).then_some(Verdict::Accepted))
        };
        let verdicts: Option<Vec<_>> = outbox[..self.reached(outbox, &confirmed)].iter().map(verdict).collect();
        match verdicts.filter(|verdicts| !verdicts.is_empty()) {
            Some(verdicts) => self.settle(confirmed, verdicts),
            None => (self, Some(Effect::Fork)),
        }
    }

    /// How many changes at the beginning of the outbox the mark `place` covers. 0 if the mark is not on their chain.
    #[must_use]
    pub fn reached(&self, outbox: &[UnsentChange], place: &Confirmed) -> usize {
        let before = outbox.iter().take_while(|waiting| waiting.incarnation.number < place.incarnation.number).count();
        let own = outbox[before..].iter().take_while(|waiting| waiting.incarnation == place.incarnation);
        let marks = own.scan(self.before(&place.incarnation), |at, waiting| {
            *at = at.then(&waiting.change);
            Some(*at)
        });
        marks.enumerate().find(|(_, at)| *at == place.mark).map_or(0, |(at, _)| before + at + 1)
    }

    /// Which unsent changes the core has, after a fork. Usually the incarnation and the number tell this, because each
    /// start of an edge takes a new incarnation. Only two processes that were cloned while running share an
    /// incarnation, the `present` one of both. If their chains differ, the core has none of these changes.
    #[must_use]
    pub fn find(&self, outbox: &[UnsentChange], runs: &SequenceRuns, present: &Incarnation) -> Vec<ForkedChange> {
        let mut found = Vec::with_capacity(outbox.len());
        for waiting in outbox.chunk_by(|one, next| one.incarnation == next.incarnation) {
            let run = runs.taken.iter().find(|run| run.incarnation == waiting[0].incarnation);
            let before = self.before(&waiting[0].incarnation);
            let marks = waiting.iter().scan(before, |at, change| {
                *at = at.then(&change.change);
                Some(*at)
            });
            let last = waiting[waiting.len() - 1].sequence;
            let differs = run.is_some_and(|run| {
                if run.incarnation == *present && run.mark.sequence > last {
                    return true;
                }
                let mut marks = marks.filter(|mark| mark.sequence == run.mark.sequence);
                before.sequence + 1 == waiting[0].sequence && marks.any(|mark| mark != run.mark)
            });
            found.extend(waiting.iter().map(|change| match &change.original {
                _ if !differs && run.is_some_and(|run| change.sequence <= run.mark.sequence) => ForkedChange::Taken,
                Some(original) if runs.has(&original.incarnation, original.sequence) => ForkedChange::Renumbered,
                _ if differs => ForkedChange::Apart,
                // The core has the verdict under the former name, and tells it when the change is sent again.
                Some(original) if original.replica != self.replica => ForkedChange::Missing,
                _ if runs.has(&change.incarnation, change.sequence) => ForkedChange::Renumbered,
                _ => ForkedChange::Missing,
            }));
        }
        found
    }

    fn settle(mut self, confirmed: Confirmed, verdicts: Vec<Verdict>) -> (Self, Option<Effect>) {
        self.heard = Acknowledged::from(confirmed);
        (self, Some(Effect::Settle { verdicts, confirmed }))
    }

    /// The mark of an incarnation before the first change in the outbox.
    fn before(&self, incarnation: &Incarnation) -> ChainMark {
        match self.heard.confirmed {
            Some(confirmed) if confirmed.incarnation == *incarnation => confirmed.mark,
            _ => ChainMark::start(&self.replica, incarnation, self.shard),
        }
    }
}

/// The changes at the beginning of an outbox that fit into one batch.
fn first_batch(outbox: &[UnsentChange]) -> &[UnsentChange] {
    let mut bytes = 0;
    let fitting = outbox.iter().take(limits::PUSH_CHANGES_MAX).take_while(|waiting| {
        let fits = bytes == 0 || bytes + waiting.change.len() <= limits::PUSH_BYTES_TARGET;
        bytes += waiting.change.len();
        fits && waiting.incarnation == outbox[0].incarnation
    });
    &outbox[..fitting.count()]
}

#[cfg(test)]
mod tests {
    use skerry_model::Nonce;

    use super::*;
    use crate::message::Refusal;
    use crate::push::reapplied::Reapplied;
    use crate::push::receiver::{Judgement, Watermark, judge};

    const TIMELINE: Timeline = Timeline::from_bytes([9; 16]);

    fn outbox(number: u32, changes: std::ops::Range<u64>) -> Vec<UnsentChange> {
        let incarnation = Incarnation { number, nonce: Nonce::from_bytes([1; 16]) };
        changes
            .map(|sequence| {
                let change = Bytes::from(format!("{number}/{sequence}"));
                UnsentChange { incarnation, sequence, change, original: None }
            })
            .collect()
    }

    fn sender() -> Sender {
        Sender::new(Origin::new("shop").unwrap(), ShardId::new(0), Acknowledged::default())
    }

    /// A core that accepts every change.
    fn answer(watermark: &mut Option<Watermark>, push: &Push) -> Pushed {
        match judge(watermark.as_ref(), push) {
            Judgement::Answer(answer) => answer,
            Judgement::Take(mark) => {
                let verdicts = vec![Verdict::Accepted; push.changes.len()];
                *watermark = Some(Watermark::after(watermark.as_ref(), push, mark, verdicts.clone()));
                Pushed::Judged { mark, verdicts, published: None, takes_ahead: false }
            }
        }
    }

    /// Sends batches until the outbox is empty. If `lossy`, the first answer is lost.
    fn drain(
        mut sender: Sender,
        core: &mut Option<Watermark>,
        outbox: &mut Vec<UnsentChange>,
        mut lossy: bool,
    ) -> Sender {
        while !outbox.is_empty() {
            let (next, effect) = sender.step(Message::Ready { outbox, timeline: TIMELINE });
            let Some(Effect::Send(push)) = effect else { panic!("nothing sent: {effect:?}") };
            let answer = answer(core, &push);
            if std::mem::take(&mut lossy) {
                sender = next.step(Message::Lost).0;
                continue;
            }
            let (next, effect) = next.step(Message::Answered { answer, outbox });
            let Some(Effect::Settle { verdicts, .. }) = effect else { panic!("not settled: {effect:?}") };
            outbox.drain(..verdicts.len());
            sender = next;
        }
        sender
    }

    #[test]
    fn an_older_incarnation_is_sent_before_the_newer() {
        let mut core = None;
        let mut waiting = [outbox(1, 1..4), outbox(2, 1..3)].concat();
        drain(sender(), &mut core, &mut waiting, false);
        let known = core.unwrap();
        assert_eq!((known.incarnation.number, known.mark.sequence), (2, 2));
    }

    #[test]
    fn a_batch_is_sent_again_after_a_lost_answer() {
        let mut core = None;
        drain(sender(), &mut core, &mut outbox(1, 1..4), true);
        assert_eq!(core.unwrap().mark.sequence, 3);
    }

    #[test]
    fn a_longer_repeat_gets_the_verdicts_of_the_first_batch() {
        let mut core = None;
        let (first, effect) = sender().step(Message::Ready { outbox: &outbox(1, 1..3), timeline: TIMELINE });
        let Some(Effect::Send(push)) = effect else { panic!("nothing sent") };
        let _lost = answer(&mut core, &push);
        let refused = Verdict::Refused(Refusal { kind: "refused".to_owned(), detail: String::new() });
        core.as_mut().unwrap().verdicts[1] = refused.clone();
        let grown = outbox(1, 1..5);
        let again = first.step(Message::Lost).0;
        let (again, effect) = again.step(Message::Ready { outbox: &grown, timeline: TIMELINE });
        let Some(Effect::Send(push)) = effect else { panic!("nothing sent") };
        let answer = answer(&mut core, &push);
        let (_, effect) = again.step(Message::Answered { answer, outbox: &grown });
        let Some(Effect::Settle { verdicts, .. }) = effect else { panic!("not settled: {effect:?}") };
        assert_eq!(verdicts, [Verdict::Accepted, refused]);
    }

    #[test]
    fn one_batch_is_in_flight() {
        let (waiting, _) = sender().step(Message::Ready { outbox: &outbox(1, 1..4), timeline: TIMELINE });
        assert!(waiting.is_waiting());
        assert!(waiting.step(Message::Ready { outbox: &outbox(1, 1..4), timeline: TIMELINE }).1.is_none());
    }

    #[test]
    fn a_core_that_is_ahead_on_the_same_chain_confirms() {
        let mut core = None;
        drain(sender(), &mut core, &mut outbox(1, 1..3), false);
        drain(Sender { heard: confirmed(&core).into(), ..sender() }, &mut core, &mut outbox(1, 3..5), false);
        let mut behind = outbox(1, 1..7);
        drain(sender(), &mut core, &mut behind, false);
        assert_eq!(core.unwrap().mark.sequence, 6);
    }

    fn confirmed(core: &Option<Watermark>) -> Confirmed {
        let known = core.as_ref().unwrap();
        Confirmed { incarnation: known.incarnation, mark: known.mark }
    }

    /// A copied folder adds changes, but never removes any.
    #[test]
    fn a_core_that_lost_changes_is_not_a_fork() {
        let mut core = None;
        let sender = drain(sender(), &mut core, &mut outbox(1, 1..3), false);
        let older = core.clone();
        let sender = drain(sender, &mut core, &mut outbox(1, 3..5), false);
        for waiting in [outbox(1, 5..6), outbox(2, 1..2)] {
            for mut older in [older.clone(), None] {
                let mut sender = sender.clone();
                for _attempt in 0..2 {
                    let (next, effect) = sender.step(Message::Ready { outbox: &waiting, timeline: TIMELINE });
                    let Some(Effect::Send(push)) = effect else { panic!("nothing sent") };
                    let answer = answer(&mut older, &push);
                    let (next, effect) = next.step(Message::Answered { answer, outbox: &waiting });
                    assert_eq!(effect, Some(Effect::WentBack));
                    sender = next;
                }
            }
        }
    }

    #[test]
    fn a_shorter_repeat_still_brings_the_refusal() {
        let outbox = outbox(1, 1..5);
        let (sender, effect) = sender().step(Message::Ready { outbox: &outbox, timeline: TIMELINE });
        let Some(Effect::Send(push)) = effect else { panic!("nothing sent") };
        let Judgement::Take(mark) = judge(None, &push) else { panic!("not taken") };
        let refused = Verdict::Refused(Refusal { kind: "refused".to_owned(), detail: String::new() });
        let verdicts = vec![Verdict::Accepted, Verdict::Accepted, refused, Verdict::Accepted];
        let known = Watermark::after(None, &push, mark, verdicts.clone());
        let (sender, _) = sender.step(Message::Lost);
        let (sender, effect) = sender.step(Message::Ready { outbox: &outbox[..2], timeline: TIMELINE });
        let Some(Effect::Send(push)) = effect else { panic!("nothing sent") };
        let Judgement::Answer(answer) = judge(Some(&known), &push) else { panic!("taken again") };
        let (_, effect) = sender.step(Message::Answered { answer, outbox: &outbox });
        let Some(Effect::Settle { verdicts: heard, .. }) = effect else { panic!("not settled: {effect:?}") };
        assert_eq!(heard, verdicts);
    }

    /// The restored folder still holds changes that were sent after its backup, and new ones after them.
    #[test]
    fn the_core_says_which_changes_it_has() {
        let mut core = None;
        let one = drain(sender(), &mut core, &mut outbox(1, 1..5), false);
        drain(one, &mut core, &mut outbox(2, 1..3), false);
        let Judgement::Answer(Pushed::Fork { runs, .. }) = judge(core.as_ref(), &push(&outbox(1, 3..4))) else {
            panic!("an older incarnation is a fork")
        };
        let waiting = [outbox(1, 3..7), outbox(2, 1..2), outbox(3, 1..2)].concat();
        let third = waiting[5].incarnation;
        let (taken, missing) = (ForkedChange::Taken, ForkedChange::Missing);
        assert_eq!(sender().find(&waiting, &runs, &third), [taken, taken, missing, missing, taken, missing]);
        // A cloned process has written other changes under the same numbers.
        let mut twin = outbox(2, 1..4);
        twin[0].change = Bytes::from_static(b"another");
        assert_eq!(sender().find(&twin, &runs, &third), [ForkedChange::Apart; 3]);
        assert_eq!(sender().find(&twin[..1], &runs, &twin[0].incarnation), [ForkedChange::Apart]);
        // Reapplied under the third incarnation, while another copy sent the same changes.
        let written = |sequence| Original { replica: sender().replica, incarnation: waiting[0].incarnation, sequence };
        let again = |sequence| UnsentChange { original: Some(written(sequence)), ..waiting[5].clone() };
        assert_eq!(sender().find(&[again(4), again(5)], &runs, &third), [ForkedChange::Renumbered, missing]);
    }

    /// A copy under a third name has reapplied both changes. The core has noted only the second one under the present name.
    #[test]
    fn the_numbers_of_the_present_name_say_nothing_about_a_change_of_a_former_one() {
        let mut waiting = outbox(2, 1..3);
        let (present, first) = (waiting[0].incarnation, outbox(1, 1..2)[0].incarnation);
        waiting[0].original =
            Some(Original { replica: Origin::new("former").unwrap(), incarnation: first, sequence: 1 });
        let reapplied = vec![Reapplied { incarnation: present, sequence: 2, ranges: Vec::new() }];
        let runs = SequenceRuns { reapplied, ..SequenceRuns::default() };
        assert_eq!(sender().find(&waiting, &runs, &present), [ForkedChange::Missing, ForkedChange::Renumbered]);
    }

    fn push(outbox: &[UnsentChange]) -> Push {
        let Some(Effect::Send(push)) = sender().step(Message::Ready { outbox, timeline: TIMELINE }).1 else {
            panic!("nothing sent")
        };
        push
    }

    #[test]
    fn a_shorter_own_chain_is_a_fork() {
        let mut core = None;
        drain(sender(), &mut core, &mut outbox(1, 1..5), false);
        let waiting = outbox(1, 1..3);
        let (next, effect) = sender().step(Message::Ready { outbox: &waiting, timeline: TIMELINE });
        let Some(Effect::Send(push)) = effect else { panic!("nothing sent") };
        let answer = answer(&mut core, &push);
        assert_eq!(next.step(Message::Answered { answer, outbox: &waiting }).1, Some(Effect::Fork));
    }
}
