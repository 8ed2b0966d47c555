//! Stops a node that has committed entries which the cluster lacks ([`crate::consensus::divergence`]).

use std::collections::BTreeSet;

use crate::consensus::divergence::Diverged;
use crate::consensus::identity::Identities;
use crate::node::Node;

/// Waits until the node must stop. Marks its folder, so that it answers nobody after a restart either.
pub(super) async fn wait(node: &Node, identities: &Identities) -> Diverged {
    let mut watched = node.peers().histories().watch();
    let shard = loop {
        let findings = watched.borrow_and_update().clone();
        let peers: BTreeSet<_> = findings.peers.keys().copied().collect();
        let outvoted =
            findings.peers.into_values().find(|id| node.shard(*id).is_some_and(|shard| shard.is_quorum(&peers)));
        if let Some(shard) = findings.leader_lacks.or(outvoted) {
            break shard;
        }
        watched.changed().await.expect("the node holds the sender");
    };
    if let Err(error) = identities.set_diverged(node.timeline(), shard).await {
        tracing::error!(%error, "the data folder could not be marked as diverged: do not start this node again");
    }
    Diverged { shard }
}
