//! Counts refused connections by reason. For each caller and reason only the first refusal is logged, because a refused
//! node tries again and again.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use skerry_model::NodeId;

use super::hello::NO_NODE;
use crate::consensus::limits::REFUSALS_LOGGED_MAX;

/// Why a connection was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// The caller has no certificate signed by this node's authority, or does not use TLS although it must.
    Certificate,
    /// A frame was larger than the limit.
    Frame,
    /// A frame was not a Hello or not a request, or its term was too high.
    Malformed,
    /// The caller uses another version of the protocol.
    Protocol,
    /// The caller wanted to reach another node.
    Address,
    /// The caller has left the cluster, or does not know its secret.
    Member,
    /// The caller belongs to another cluster.
    Cluster,
    /// The caller is on another timeline, or has committed other entries on the same one.
    Timeline,
    /// The caller uses another data folder than the known one, or another process of the same node is connected.
    Folder,
    /// This node failed to handle the Hello.
    Unable,
}

impl Reason {
    pub const ALL: [Self; 10] = [
        Self::Certificate,
        Self::Frame,
        Self::Malformed,
        Self::Protocol,
        Self::Address,
        Self::Member,
        Self::Cluster,
        Self::Timeline,
        Self::Folder,
        Self::Unable,
    ];

    /// The name in metrics and logs.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Certificate => "certificate",
            Self::Frame => "frame",
            Self::Malformed => "malformed",
            Self::Protocol => "protocol",
            Self::Address => "address",
            Self::Member => "member",
            Self::Cluster => "cluster",
            Self::Timeline => "timeline",
            Self::Folder => "folder",
            Self::Unable => "unable",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    pub reason: Reason,
    /// The text that the caller gets.
    pub detail: String,
}

impl Refusal {
    #[must_use]
    pub const fn new(reason: Reason, detail: String) -> Self {
        Self { reason, detail }
    }
}

/// The refusals of a node since its start.
#[derive(Debug, Default)]
pub struct Refusals {
    counts: [AtomicU64; Reason::ALL.len()],
    logged: Mutex<BTreeSet<(Reason, Option<NodeId>)>>,
}

impl Refusals {
    /// Counts a refusal. `caller` is the node that the caller claims to be, or `None` if it was refused before its
    /// Hello.
    pub fn note(&self, refusal: &Refusal, caller: Option<NodeId>) {
        let Refusal { reason, detail } = refusal;
        self.counts[*reason as usize].fetch_add(1, Ordering::Relaxed);
        if self.is_new(*reason, caller) {
            let caller = match caller {
                None => "unknown".to_owned(),
                Some(NO_NODE) => "a cache node".to_owned(),
                Some(caller) => caller.to_string(),
            };
            tracing::warn!(
                caller,
                reason = reason.name(),
                detail,
                "a connection was refused; repeats are only counted"
            );
        }
    }

    fn is_new(&self, reason: Reason, caller: Option<NodeId>) -> bool {
        let mut logged = self.logged.lock();
        let has_room = logged.len() < REFUSALS_LOGGED_MAX;
        has_room && logged.insert((reason, caller))
    }

    /// Call this when a caller was accepted: its next refusal is logged again.
    pub fn forget(&self, caller: NodeId) {
        self.logged.lock().retain(|(_, known)| *known != Some(caller));
    }

    /// The number of refusals for each reason.
    pub fn counts(&self) -> impl Iterator<Item = (Reason, u64)> {
        Reason::ALL.into_iter().map(|reason| (reason, self.counts[reason as usize].load(Ordering::Relaxed)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_are_counted_and_the_first_is_logged() {
        let refusals = Refusals::default();
        let (node, refusal) = (NodeId::new(4), Refusal::new(Reason::Cluster, "another".to_owned()));
        (0..3).for_each(|_| refusals.note(&refusal, Some(node)));
        let counted: Vec<_> = refusals.counts().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [(Reason::Cluster, 3)]);
        assert!(!refusals.is_new(Reason::Cluster, Some(node)));
        assert!(refusals.is_new(Reason::Timeline, Some(node)));
        refusals.forget(node);
        assert!(refusals.is_new(Reason::Cluster, Some(node)));
    }

    #[test]
    fn the_number_of_remembered_callers_is_bounded() {
        let refusals = Refusals::default();
        let new = (0..10_000).filter(|id| refusals.is_new(Reason::Member, Some(NodeId::new(*id)))).count();
        assert_eq!(new, REFUSALS_LOGGED_MAX);
    }

    #[test]
    fn reasons_are_listed_in_order() {
        assert!(Reason::ALL.iter().enumerate().all(|(at, reason)| *reason as usize == at));
    }
}
