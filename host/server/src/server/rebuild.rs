//! Checks before a shard starts that its log and its state fit together.
//!
//! If the log lacks entries that the state has applied, the log was rolled back or damaged. The node may have
//! acknowledged the lost entries, so it must not start. If the state lacks entries that the log has already purged, the
//! state is copied from a peer.
//!
//! A damaged log can open without an error, because damage at the end of its journal looks like a power cut.
//!
//! The state is copied before the Raft group starts: openraft refuses a log that is purged beyond the applied entry,
//! and sends no snapshot to a follower that has all entries. Emptying the log would take back acknowledged entries.
//! The copy needs no leader, or two nodes of three could wait for each other.

use openraft::RaftLogReader as _;
use openraft::raft::SnapshotResponse;
use openraft::storage::{LogState, RaftStateMachine as _};
use skerry_model::{NodeId, ShardId};

use super::start::StartError;
use crate::consensus::log_store::LogStore;
use crate::consensus::network::peers::Peers;
use crate::consensus::snapshot::{self, Receiver};
use crate::consensus::state_machine::StateMachine;
use crate::server::limits::JOIN_PAUSE;
use crate::shard::raft::{LogId, TypeConfig};

pub(super) struct Recovery<'a> {
    pub(super) node: NodeId,
    pub(super) shard: ShardId,
    pub(super) log: &'a mut LogStore,
    pub(super) machine: &'a mut StateMachine,
    pub(super) receiver: &'a Receiver,
    pub(super) peers: &'a Peers,
}

impl Recovery<'_> {
    /// Makes log and state fit together. Waits without a limit for a peer that has the missing state.
    ///
    /// # Errors
    /// [`StartError::LogShort`] and [`StartError::StateLost`] if that is impossible.
    pub(super) async fn run(&mut self) -> Result<(), StartError> {
        let shard = self.shard;
        let log = self.log.reader().log_state();
        let applied = self.machine.applied();
        if let Some(missing) = missing(&log, applied, self.machine.received()?) {
            let last = log.last_log_id.map_or(0, |last| last.index);
            return Err(StartError::LogShort { shard, last, applied: missing });
        }
        if let Some(purged) = log.last_purged_log_id.filter(|purged| applied.is_none_or(|id| id.index < purged.index)) {
            self.rebuild(purged).await?;
        }
        let Some(applied) = self.machine.applied() else { return Ok(()) };
        let raft = |error: std::io::Error| StartError::Raft { shard, reason: error.to_string() };
        self.cut_conflict(applied).await.map_err(raft)?;
        self.log.reach(applied).await.map_err(raft)
    }

    /// Installs a snapshot that includes `purged`, from the first peer that has one.
    async fn rebuild(&mut self, purged: LogId) -> Result<(), StartError> {
        let (shard, peers) = (self.shard, self.peers.others());
        if peers.is_empty() {
            return Err(StartError::StateLost { shard, purged: purged.index });
        }
        tracing::warn!(%shard, purged = purged.index, "the state lacks purged log entries: copying it from a peer");
        loop {
            for peer in &peers {
                match self.fetch(*peer, purged).await {
                    Ok(true) => {
                        tracing::info!(%shard, %peer, "the state was copied from a peer");
                        return Ok(());
                    }
                    Ok(false) => {}
                    Err(error) => tracing::warn!(%shard, %peer, %error, "the state could not be copied from this peer"),
                }
            }
            tokio::time::sleep(JOIN_PAUSE).await;
        }
    }

    /// Copies the whole state of a peer. Returns `false` if the peer has none that includes `purged`, or stops
    /// answering.
    async fn fetch(&mut self, peer: NodeId, purged: LogId) -> Result<bool, snapshot::Error> {
        let machine = &mut *self.machine;
        let install = |vote, whole: snapshot::Snapshot| async move {
            let installed = machine.install_snapshot(&whole.meta, whole.snapshot).await;
            installed.map_err(|error| snapshot::Error::Stopped(error.to_string()))?;
            Ok(SnapshotResponse::<TypeConfig>::new(vote))
        };
        self.receiver.fetch(self.peers, (self.node, peer), |_, id| id.index >= purged.index, install).await
    }

    /// Removes all entries of the log if it has another entry at the index of `applied`. That entry was never
    /// committed, and neither was any entry after it.
    async fn cut_conflict(&mut self, applied: LogId) -> Result<(), std::io::Error> {
        let found = self.log.reader().try_get_log_entries(applied.index..=applied.index).await?;
        if found.iter().any(|entry| entry.log_id != applied) {
            self.log.cut_after(self.log.reader().log_state().last_purged_log_id).await?;
        }
        Ok(())
    }
}

/// Index of the last applied entry, if the entry came from this node's own log and the log now ends before it. Entries
/// up to `received` came with a snapshot, so the log does not need them.
fn missing(log: &LogState<TypeConfig>, applied: Option<LogId>, received: Option<LogId>) -> Option<u64> {
    let end = log.last_log_id.map_or(0, |last| last.index + 1);
    let own = applied.filter(|applied| received.is_none_or(|received| received.index < applied.index))?;
    (end <= own.index).then_some(own.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_must_hold_entries_applied_from_it() {
        let id = |index: u64| openraft::testing::log_id::<TypeConfig>(1, NodeId::new(1), index);
        let check = |last: Option<u64>, applied: Option<u64>, received: Option<u64>, expected: Option<u64>| {
            let log = LogState { last_purged_log_id: None, last_log_id: last.map(id) };
            let found = missing(&log, applied.map(id), received.map(id));
            assert_eq!(found, expected, "{last:?} {applied:?} {received:?}");
        };
        check(None, None, None, None);
        check(Some(9), None, None, None);
        check(Some(9), Some(9), None, None);
        check(Some(8), Some(9), None, Some(9));
        check(None, Some(0), None, Some(0));
        // Entries that came with a snapshot need no log.
        check(None, Some(9), Some(9), None);
        check(Some(5), Some(9), Some(9), None);
        check(Some(5), Some(9), Some(7), Some(9));
        check(Some(9), Some(9), Some(7), None);
    }
}
