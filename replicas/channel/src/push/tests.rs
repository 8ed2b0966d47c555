//! Sender and receiver on a network that loses, repeats and reorders. A ledger at each end lists the verdicts.

use std::collections::{BTreeSet, VecDeque};

use proptest::prelude::*;
use skerry_model::{Incarnation, Nonce, ShardId, Timeline};

use super::receiver::{Judgement, Watermark, judge};
use super::sender::{Acknowledged, Effect, Message, Sender, UnsentChange};
use crate::limits::PUSH_WINDOW;
use crate::message::{Push, Pushed, Refusal, Verdict};

const TIMELINE: Timeline = Timeline::from_bytes([9; 16]);
/// In each of two incarnations.
const CHANGES: u8 = 30;

#[derive(Debug, Clone, Copy)]
enum Event {
    /// The edge sends so many changes, if it may.
    Send(usize),
    /// A request arrives, perhaps again. `age` counts from the last one sent. The core takes up to `most` changes.
    Arrive {
        age: usize,
        most: usize,
    },
    Hear,
    Lose,
}

struct World {
    sender: Sender,
    outbox: Vec<UnsentChange>,
    requests: Vec<(Push, Option<Pushed>)>,
    awaited: VecDeque<usize>,
    watermark: Option<Watermark>,
    takes_ahead: bool,
    refused: BTreeSet<u8>,
    judged: Vec<(u8, Verdict)>,
    heard: Vec<(u8, Verdict)>,
}

impl World {
    fn new(refused: BTreeSet<u8>) -> Self {
        let change = |number: u8| UnsentChange {
            incarnation: Incarnation { number: u32::from(number / CHANGES) + 1, nonce: Nonce::from_bytes([1; 16]) },
            sequence: u64::from(number % CHANGES) + 1,
            change: vec![number].into(),
            original: None,
        };
        Self {
            sender: Sender::new("shop".parse().unwrap(), ShardId::new(0), Acknowledged::default()),
            outbox: (0..2 * CHANGES).map(change).collect(),
            requests: Vec::new(),
            awaited: VecDeque::new(),
            watermark: None,
            takes_ahead: true,
            refused,
            judged: Vec::new(),
            heard: Vec::new(),
        }
    }

    fn run(&mut self, events: &[Event]) {
        for event in events {
            let outbox = self.outbox.clone();
            let part = |skip: usize, count: usize| &outbox[skip..outbox.len().min(skip + count)];
            match *event {
                Event::Send(count) => self.step(match self.sender.ahead_after() {
                    Some(skip) => Message::ReadyAhead { outbox: part(skip, count), timeline: TIMELINE },
                    None => Message::Ready { outbox: part(0, count), timeline: TIMELINE },
                }),
                Event::Arrive { age, most } => self.arrive(age, most),
                Event::Hear => {
                    let Some(answer) = self.awaited.front().and_then(|at| self.requests[*at].1.clone()) else {
                        continue;
                    };
                    self.awaited.pop_front();
                    self.step(Message::Answered { outbox: part(0, self.sender.compared(&answer)), answer });
                }
                Event::Lose => self.step(Message::Lost),
            }
        }
    }

    fn step(&mut self, message: Message<'_>) {
        let (sender, effect) = self.sender.clone().step(message);
        self.sender = sender;
        match effect {
            Some(Effect::Send(push)) => {
                self.awaited.push_back(self.requests.len());
                self.requests.push((push, None));
            }
            Some(Effect::Settle { verdicts, .. }) => {
                self.heard.extend(self.outbox.drain(..verdicts.len()).map(|unsent| unsent.change[0]).zip(verdicts));
            }
            other => assert_eq!(other, None),
        }
        if !self.sender.is_waiting() {
            self.awaited.clear();
        }
    }

    fn arrive(&mut self, age: usize, most: usize) {
        let Some((push, answer)) = self.requests.iter_mut().nth_back(age) else { return };
        let push = Push { changes: push.changes.iter().take(most).cloned().collect(), ..push.clone() };
        *answer = Some(match judge(self.watermark.as_ref(), &push) {
            Judgement::Answer(answer) => answer,
            Judgement::Take(mark) => {
                let numbers = push.changes.iter().map(|change| change[0]);
                let verdict = |number| match self.refused.contains(&number) {
                    true => Verdict::Refused(Refusal::already_exists()),
                    false => Verdict::Accepted,
                };
                let verdicts: Vec<_> = numbers.clone().map(verdict).collect();
                self.judged.extend(numbers.zip(verdicts.clone()));
                self.watermark = Some(Watermark::after(self.watermark.as_ref(), &push, mark, verdicts.clone()));
                Pushed::Judged { mark, verdicts, published: None, takes_ahead: self.takes_ahead }
            }
        });
    }

    /// Sends the rest without faults. Returns whether the edge has heard the core's verdict on each change.
    fn ends_in_agreement(mut self) -> bool {
        self.run(&[Event::Lose]);
        self.run(&ROUND_TRIP.repeat(2 * usize::from(CHANGES)));
        assert!(self.judged.iter().map(|(number, _)| *number).eq(0..2 * CHANGES), "{:?}", self.judged);
        self.heard == self.judged
    }
}

const fn arrive(age: usize) -> Event {
    Event::Arrive { age, most: usize::MAX }
}

const ROUND_TRIP: [Event; 3] = [Event::Send(2), arrive(0), Event::Hear];

#[test]
fn the_window_opens_only_if_the_core_allows_it() {
    for (takes_ahead, window) in [(true, PUSH_WINDOW), (false, 1)] {
        let mut world = World { takes_ahead, ..World::new(BTreeSet::new()) };
        world.run(&ROUND_TRIP);
        world.run(&[Event::Send(2); 9]);
        assert_eq!(world.awaited.len(), window);
    }
}

/// A receiver that does not know that the batch was sent ahead loses the refusal.
#[test]
fn a_batch_ahead_does_not_replace_an_unheard_refusal() {
    for is_known in [true, false] {
        let mut world = World::new([3].into());
        world.run(&ROUND_TRIP);
        world.run(&[Event::Send(2); 2]);
        world.requests[2].0.is_ahead &= is_known;
        world.run(&[arrive(1), arrive(0)]);
        assert_eq!(world.ends_in_agreement(), is_known);
    }
}

fn events() -> impl Strategy<Value = Event> {
    prop_oneof![
        8 => (1..4_usize).prop_map(Event::Send),
        12 => (0..PUSH_WINDOW).prop_map(arrive),
        2 => (0..9_usize, 1..4_usize).prop_map(|(age, most)| Event::Arrive { age, most }),
        6 => Just(Event::Hear),
        1 => Just(Event::Lose),
    ]
}

proptest! {
    #[test]
    fn each_change_is_judged_once_and_its_verdict_is_heard(
        refused in prop::collection::btree_set(0..2 * CHANGES, 0..12),
        events in prop::collection::vec(events(), 0..500),
    ) {
        let mut world = World::new(refused);
        world.run(&events);
        prop_assert!(world.ends_in_agreement());
    }
}
