//! Ends an upgrade: once every node can read a newer format, the cluster begins to write it.

use std::cell::Cell;
use std::collections::BTreeSet;

use skerry_model::NodeId;
use tokio::time::sleep;

use super::MembershipService;
use crate::membership::limits::UPGRADE_PAUSE;
use crate::shard::catalog::CatalogStep;
use crate::shard::format::Format;

thread_local! {
    static HELD_AT: Cell<Option<Format>> = const { Cell::new(None) };
}

impl MembershipService {
    /// Keeps the clusters on this thread at a format, so that a simulation can raise it during faults. `None` lets it rise. Has no
    /// effect in a release build.
    #[doc(hidden)]
    pub fn hold_format_on_this_thread(format: Option<Format>) {
        HELD_AT.set(format.filter(|_| cfg!(debug_assertions)));
    }

    /// While this node leads shard 0, raises the cluster's format as soon as all nodes can read the next one. Runs until the
    /// cluster has the newest format of this release.
    pub async fn raise_format(self) {
        while self.0.catalog_shard().state.catalog().format < Format::newest() {
            sleep(UPGRADE_PAUSE).await;
            let shard = self.0.catalog_shard();
            if !shard.raft.is_leader() {
                continue;
            }
            let format = shard.state.catalog().format;
            let releases = self.0.releases();
            // A node that is being removed still gets log entries until it has left all groups.
            let groups = self.0.shards().iter().flat_map(|shard| shard.nodes());
            let nodes: BTreeSet<NodeId> = self.0.members_now().into_keys().chain(groups).collect();
            // A node that was not heard of may run any release.
            let reads = nodes.iter().map(|node| releases.get(node).map(|release| release.reads));
            let Some(common) = reads.chain(HELD_AT.get().map(Some)).min().flatten().filter(|common| *common > format)
            else {
                continue;
            };
            // A node that is down may come back with the old release.
            if !nodes.is_subset(&self.0.reachable().await) {
                continue;
            }
            match self.0.change_catalog(CatalogStep::RaiseFormat(common)).await {
                Ok(()) => {
                    tracing::info!(format = %common, "all nodes are upgraded, and the cluster writes the new format")
                }
                Err(problem) => tracing::debug!(%problem, "the new format was not logged; trying again"),
            }
        }
    }
}
