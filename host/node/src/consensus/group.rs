//! Configures and starts the Raft group of a shard.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};
use skerry_model::NodeId;

use super::limits::{ELECTION_TIMEOUT_MAX, HEARTBEAT, SNAPSHOT_STALL_TIMEOUT};
use super::log_store::LogStore;
use super::network::adapter::Factory;
use super::snapshot::Thresholds;
use super::state_machine::StateMachine;
use crate::shard::raft::Raft;

/// Starts this node's member of a group. The future is boxed so that openraft is compiled in this crate: the body of an
/// `async fn` is compiled in the crate that awaits it.
pub fn start(
    node: NodeId,
    factory: Factory,
    log: LogStore,
    mut machine: StateMachine,
    thresholds: Thresholds,
    may_campaign: bool,
) -> BoxFuture<'static, Result<Raft<StateMachine>, String>> {
    machine.complete_entries_with(log.defer_records());
    let config = Config {
        cluster_name: factory.peers.founding().cluster.to_string(),
        heartbeat_interval: millis(HEARTBEAT),
        election_timeout_min: millis(ELECTION_TIMEOUT_MAX) / 2,
        election_timeout_max: millis(ELECTION_TIMEOUT_MAX),
        enable_pre_vote: Some(true),
        // A restarted leader would campaign at once, and its followers would vote for it although the grants that it gave
        // before are still valid.
        enable_leader_restore: Some(false),
        // Lets a follower on an older copy of its folder catch up. Its peers remember the votes and entries that it
        // forgot: consensus/promises.rs.
        allow_log_reversion: Some(true),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(thresholds.entries_between),
        replication_lag_threshold: u64::MAX,
        // openraft keeps all entries; Node::cut_log purges those that no node needs.
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: millis(SNAPSHOT_STALL_TIMEOUT),
        ..Config::default()
    };
    Box::pin(async move {
        let config = Arc::new(config.validate().map_err(|error| error.to_string())?);
        let group = Raft::build(node, config, factory, log, machine).await.map_err(|error| error.to_string())?;
        group.runtime_config().elect(may_campaign);
        group.run();
        Ok(group)
    })
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).expect("limits are short durations")
}
