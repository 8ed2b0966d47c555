//! Retention of the change feed: the leader of a shard deletes entries that are older than the rejoin window.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;

use crate::evaluate::storage_problem;
use crate::membership::limits::STEER_PAUSE;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::node::{Node, Shard};
use crate::shard::keys::feed;
use crate::shard::limits::FEED_STEP;
use crate::shard::read::{self, NextEntries};
use crate::shard::record::Effect;
use crate::shard::transaction::earlier;

/// Deletes entries of a shard's feed that are older than `window`, at most [`FEED_STEP`] at a time. Runs
/// until the node stops.
pub async fn delete_old_entries(node: Node, shard: Arc<Shard>, window: Duration) {
    let runner = node.clone();
    let new_job = move |shard| FeedRetention { node: node.clone(), shard, window };
    runner.maintain_shard(Duty::DeleteFeed, &shard, STEER_PAUSE, new_job).await;
}

struct FeedRetention {
    node: Node,
    shard: Arc<Shard>,
    window: Duration,
}

impl Job for FeedRetention {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let Self { node, shard, window } = &*self;
            let before = shard.state.progress().complete_before(earlier(node.retention_now()?, *window));
            let rows = shard.state.store();
            let old =
                rows.read(move |rows| read::next_entries(rows, feed::floor::<read::Error>(rows)?, before, FEED_STEP));
            let Some(NextEntries { up_to, more }) = old.await.map_err(|error| storage_problem(&error))? else {
                return Ok(Step::Done);
            };
            node.propose(shard, Effect::ForgetFeed { up_to }).await?;
            Ok(Step::more_if(more))
        })
    }
}
