//! Orders the batches that an edge has in flight for a shard. The leader evaluates a batch while it commits the previous one.
//! This only saves time: the watermark alone decides whether a batch is taken.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use skerry_channel::change::ChainMark;
use skerry_channel::message::Push;
use skerry_model::{Origin, ShardId};
use tokio::sync::watch;
use tokio::time::timeout;

use super::limits::{PIPELINED_CHAINS_MAX, PUSH_AHEAD_TIMEOUT};

/// The chains of which this node has a batch in progress.
#[derive(Default)]
pub(super) struct Pipelines(Mutex<BTreeMap<(ShardId, Origin), watch::Sender<Pipeline>>>);

#[derive(Default)]
struct Pipeline {
    batches: usize,
    /// The last sequence number in the batches that were proposed or have ended.
    passed: u64,
    /// The end of the batch that was proposed last.
    proposed: Option<ChainMark>,
}

/// A batch in progress. When it is dropped, the next batch stops waiting.
pub(super) struct PipelinedBatch<'a> {
    all: &'a Pipelines,
    push: &'a Push,
    pipeline: watch::Sender<Pipeline>,
}

impl Pipelines {
    pub(super) fn enter<'a>(&'a self, push: &'a Push) -> PipelinedBatch<'a> {
        let mut all = self.0.lock();
        let pipeline = all.entry((push.shard, push.replica.clone())).or_default().clone();
        pipeline.send_modify(|pipeline| {
            pipeline.batches += 1;
            if !push.is_ahead {
                pipeline.passed = push.start().sequence;
            }
        });
        PipelinedBatch { all: self, push, pipeline }
    }

    pub(super) fn has_room(&self) -> bool {
        self.0.lock().len() <= PIPELINED_CHAINS_MAX
    }
}

impl PipelinedBatch<'_> {
    /// Waits until the previous batch is proposed or has ended, for at most [`PUSH_AHEAD_TIMEOUT`].
    pub(super) async fn await_previous(&self) {
        let (mut pipeline, previous) = (self.pipeline.subscribe(), self.push.start().sequence);
        drop(timeout(PUSH_AHEAD_TIMEOUT, pipeline.wait_for(|pipeline| pipeline.passed >= previous)).await);
    }

    /// Whether this batch continues the one that was proposed last.
    pub(super) fn is_next(&self) -> bool {
        self.pipeline.borrow().proposed == Some(self.push.start())
    }

    /// Lets the next batch begin, because this one is being proposed.
    pub(super) fn announce(&self, end: ChainMark) {
        self.pipeline.send_modify(|pipeline| (pipeline.passed, pipeline.proposed) = (end.sequence, Some(end)));
    }
}

impl Drop for PipelinedBatch<'_> {
    fn drop(&mut self) {
        let (mut all, last) =
            (self.all.0.lock(), self.push.start().sequence.saturating_add(self.push.changes.len() as u64));
        self.pipeline.send_modify(|pipeline| {
            pipeline.batches -= 1;
            pipeline.passed = pipeline.passed.max(last);
        });
        if self.pipeline.borrow().batches == 0 {
            all.remove(&(self.push.shard, self.push.replica.clone()));
        }
    }
}
