//! V10: the data that detects repeated changes grows without bound. Redpanda keeps an entry for every producer id, by
//! default without a limit, and can run out of memory (<https://github.com/redpanda-data/docs/pull/1425>).
//!
//! Here this data must have one row for each replica, no matter how many changes the replicas have sent and how often
//! they were restarted.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::Serialize;
use skerry_channel::change::ChainMark;
use skerry_channel::message::{Push, Pushed, Verdict};
use skerry_channel::push::receiver::{Judgement, Watermark, judge};
use skerry_channel::push::sender::Confirmed;
use skerry_model::{Incarnation, Nonce, Origin, ShardId, Timeline};

const SHARD: ShardId = ShardId::new(0);
const BATCH: usize = 1_000;
/// The most that the data may grow while the number of changes grows tenfold.
const GROWTH_MAX: f64 = 1.05;
const HELD_BYTES_MAX: usize = 64 << 20;
/// Changes before the first measurement. SKERRY_OPERATIONS changes it; the requirement is 10,000,000.
const OPERATIONS: usize = 1_000_000;
/// Replicas that restart ten times a day. SKERRY_DAYS changes the number of days; the requirement is 365.
const REPLICAS: usize = 10_000;
const RESTARTS_A_DAY: u32 = 10;
const DAYS: u32 = 7;

fn setting<T: std::str::FromStr>(name: &str, default: T) -> T {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// A receiver of pushes that detects repeated changes.
trait Receiver {
    /// Takes a batch. Returns how many of its changes were new.
    fn take(&mut self, push: &Push) -> usize;
    /// The size of the data that detects repeated changes, as it is stored, in bytes.
    fn held_bytes(&self) -> usize;
    /// The number of rows of that data.
    fn rows(&self) -> usize;
}

fn stored(value: &impl Serialize) -> usize {
    let mut bytes = Vec::new();
    ciborium::into_writer(value, &mut bytes).unwrap();
    bytes.len()
}

/// Skerry's own receiver: one watermark for each replica.
#[derive(Default)]
struct Watermarks(BTreeMap<Origin, Watermark>);

impl Receiver for Watermarks {
    fn take(&mut self, push: &Push) -> usize {
        match judge(self.0.get(&push.replica), push) {
            Judgement::Take(mark) => {
                let verdicts = vec![Verdict::Accepted; push.changes.len()];
                let watermark = Watermark::after(self.0.get(&push.replica), push, mark, verdicts);
                self.0.insert(push.replica.clone(), watermark);
                push.changes.len()
            }
            Judgement::Answer(Pushed::Judged { .. }) => 0,
            Judgement::Answer(answer) => panic!("the batch does not continue the chain: {answer:?}"),
        }
    }

    fn held_bytes(&self) -> usize {
        self.0.iter().map(|(origin, watermark)| stored(origin) + stored(watermark)).sum()
    }

    fn rows(&self) -> usize {
        self.0.len()
    }
}

/// The flaw: it remembers every change.
#[derive(Default)]
struct Applied(BTreeSet<(Origin, Written, u64)>);

/// The number of an incarnation, and its nonce.
type Written = (u32, [u8; 16]);

impl Receiver for Applied {
    fn take(&mut self, push: &Push) -> usize {
        let incarnation = (push.incarnation.number, [0; 16]);
        let numbers = push.first..push.first + push.changes.len() as u64;
        numbers.filter(|number| self.0.insert((push.replica.clone(), incarnation, *number))).count()
    }

    fn held_bytes(&self) -> usize {
        self.0.iter().map(stored).sum()
    }

    fn rows(&self) -> usize {
        self.0.len()
    }
}

struct Sender {
    replica: Origin,
    incarnation: Incarnation,
    mark: ChainMark,
    /// Where the previous incarnation ended.
    after: Option<Confirmed>,
}

impl Sender {
    fn new(number: usize) -> Self {
        let replica: Origin = format!("edge-{number}").parse().unwrap();
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        let mark = ChainMark::start(&replica, &incarnation, SHARD);
        Self { replica, incarnation, mark, after: None }
    }

    /// Continues with the next incarnation, as after a restart.
    fn restart(&mut self) {
        let ended = Confirmed { incarnation: self.incarnation, mark: self.mark };
        self.after = Some(ended).filter(|ended| ended.mark.sequence > 0).or(self.after);
        self.incarnation.number += 1;
        self.mark = ChainMark::start(&self.replica, &self.incarnation, SHARD);
    }

    fn push(&mut self, changes: &[Bytes]) -> Push {
        let push = Push {
            replica: self.replica.clone(),
            incarnation: self.incarnation,
            timeline: Timeline::from_bytes([1; 16]),
            shard: SHARD,
            first: self.mark.sequence + 1,
            before: self.mark.chain,
            after: self.after.filter(|_| self.mark.sequence == 0),
            secret: None,
            is_ahead: false,
            changes: changes.to_vec(),
        };
        self.mark = changes.iter().fold(self.mark, |mark, change| mark.then(change));
        push
    }
}

/// Whether the data has about the same size after ten times as many changes, and keeps the bound.
fn is_flat(receiver: &mut impl Receiver, operations: usize) -> bool {
    let mut senders: Vec<_> = (0..10).map(Sender::new).collect();
    let changes: Vec<_> = (0..BATCH).map(|_| Bytes::from_static(b"change")).collect();
    let mut send = |count: usize| {
        for at in 0..count / BATCH {
            let among = senders.len();
            let push = senders[at % among].push(&changes);
            assert_eq!(receiver.take(&push), BATCH);
            // Each batch arrives twice.
            assert_eq!(receiver.take(&push), 0);
        }
        receiver.held_bytes()
    };
    let before = send(operations);
    let after = send(operations * 9);
    #[expect(clippy::cast_precision_loss, reason = "a ratio of sizes")]
    let growth = after as f64 / before as f64;
    growth <= GROWTH_MAX && after <= HELD_BYTES_MAX
}

#[test]
fn duplicate_detection_does_not_grow_with_the_number_of_changes() {
    assert!(is_flat(&mut Watermarks::default(), setting("SKERRY_OPERATIONS", OPERATIONS)));
    assert!(!is_flat(&mut Applied::default(), 10 * BATCH), "the check did not find the flaw");
}

/// The number of rows after each replica has sent a change and restarted, `restarts` times.
fn rows_after(receiver: &mut impl Receiver, replicas: usize, restarts: u32) -> usize {
    let mut senders: Vec<_> = (0..replicas).map(Sender::new).collect();
    let change = [Bytes::from_static(b"change")];
    for _ in 0..restarts {
        for sender in &mut senders {
            let push = sender.push(&change);
            assert_eq!(receiver.take(&push), 1);
            sender.restart();
        }
    }
    receiver.rows()
}

#[test]
fn ten_thousand_edges_that_restart_keep_ten_thousand_watermarks() {
    let restarts = setting("SKERRY_DAYS", DAYS) * RESTARTS_A_DAY;
    assert_eq!(rows_after(&mut Watermarks::default(), REPLICAS, restarts), REPLICAS);
    assert!(rows_after(&mut Applied::default(), 100, restarts) > 100, "the check did not find the flaw");
}
