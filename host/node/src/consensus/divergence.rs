//! Finds nodes that have committed different entries, before they work together.
//!
//! Raft rules that out only if nodes keep what they have acknowledged. If a node runs on an older copy of its folder, and no
//! running peer remembers its [promises](super::promises), a majority can lack committed entries and commit others in their
//! place. It can even use a term for the second time, so equal log ids do not prove equal entries. openraft notices none of
//! this, because it never compares entries below its commit index.
//!
//! # The comparison
//!
//! Each connection between nodes begins with it. The caller's Hello has a [`Tip`] for each shard. The called node answers
//! with its own tips, and the caller with its verdict. The node that has applied more checks that the other's
//! [landmark] is in its own history. Tips name only applied entries, so a node that is merely
//! behind, a stale leader and a late message never differ.
//!
//! If a shard differs, the connection is refused. So the two nodes exchange no votes, entries, snapshots or promises, and the
//! minority can neither overwrite nor block the majority. A node that differs from a quorum stops.
//!
//! # The leader's log ids
//!
//! An older release sends no tips, and nodes can diverge while they are connected. So a follower also checks the log ids in
//! each request of its leader, and stops if they contradict its committed entries.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use skerry_model::{NodeId, ShardId};
use skerry_store::OrderedStore;
use tokio::sync::watch;

use super::log_store::LogReader;
use super::network::message::Request;
use super::snapshot::Part;
use super::state_machine::{Error, ShardState};
use crate::shard::keys::header;
use crate::shard::keys::landmark::{self, Landmark};
use crate::shard::raft::{LogId, Vote};

/// Why a node has stopped, and does not start again.
#[derive(Debug, Clone, Copy, thiserror::Error)]
#[error(
    "this node has committed entries of shard {shard} that the cluster lacks, probably because another node was started on \
     an older copy of its data folder. Keep this folder: it may hold acknowledged writes that no other node has. To save \
     them, run skerry recover --make-sole-member --copy on it, serve it at another address, and use skerry export and \
     skerry import. Then replace this node, see skerry cluster replace"
)]
pub struct Diverged {
    pub shard: ShardId,
}

/// The end of the history that a node has applied in a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tip {
    shard: ShardId,
    applied: LogId,
    /// `None` if no term has begun since the cluster writes landmarks.
    landmark: Option<Landmark>,
}

impl Tip {
    fn read(shard: ShardId, rows: &impl OrderedStore) -> Result<Option<Self>, Error> {
        let Some(applied) = applied(rows)? else { return Ok(None) };
        Ok(Some(Self { shard, applied, landmark: landmark::up_to::<Error>(rows, applied.index)? }))
    }

    /// Whether these rows prove to come from another history.
    fn differs_from(&self, rows: &impl OrderedStore) -> Result<bool, Error> {
        let Some(own) = applied(rows)? else { return Ok(false) };
        let index = self.applied.index;
        Ok(contradict(own, self.applied)
            || (index <= own.index && landmark::up_to::<Error>(rows, index)? != self.landmark))
    }
}

/// What this node has found out about other histories.
#[derive(Debug, Clone, Default)]
pub struct Findings {
    /// The peers that differed at the last comparison, each with the first such shard.
    pub peers: BTreeMap<NodeId, ShardId>,
    /// A shard whose leader lacks an entry that this node has committed.
    pub leader_lacks: Option<ShardId>,
}

/// Compares this node's histories with those of its peers.
#[derive(Default)]
pub struct Histories {
    replicas: Mutex<BTreeMap<ShardId, (Arc<ShardState>, LogReader)>>,
    findings: watch::Sender<Findings>,
}

impl Histories {
    /// Call this when this node has started its replica of a shard.
    pub fn add(&self, state: Arc<ShardState>, log: LogReader) {
        self.replicas.lock().insert(state.id, (state, log));
    }

    pub(super) fn tips(&self) -> Result<Vec<Tip>, Error> {
        let states: Vec<_> = self.replicas.lock().values().map(|(state, _)| Arc::clone(state)).collect();
        states.iter().filter_map(|state| Tip::read(state.id, &state.store()).transpose()).collect()
    }

    /// The first shard in which a peer's tip is of another history. Call it after [`Self::tips`]: then one of the two nodes
    /// has reached the tip of the other, although both continue to apply entries.
    pub(super) fn first_difference(&self, tips: &[Tip]) -> Result<Option<ShardId>, Error> {
        for tip in tips {
            let Some(rows) = self.replicas.lock().get(&tip.shard).map(|(state, _)| state.store()) else { continue };
            if tip.differs_from(&rows)? {
                return Ok(Some(tip.shard));
            }
        }
        Ok(None)
    }

    /// Remembers the result of a comparison.
    pub(super) fn note(&self, peer: NodeId, difference: Option<ShardId>) {
        let is_news = self.findings.send_if_modified(|findings| match difference {
            Some(shard) => findings.peers.insert(peer, shard).is_none(),
            None => findings.peers.remove(&peer).is_some(),
        });
        if let Some(shard) = difference.filter(|_| is_news) {
            tracing::error!(
                %shard, %peer,
                "the peer has committed other entries than this node, so the two do not work together. Keep all data \
                 folders and start all nodes: those that differ from the majority stop, and say how to save their writes"
            );
        }
    }

    /// Whether a request of a peer may be carried out.
    pub(super) fn admit(&self, peer: NodeId, shard: ShardId, request: &Request) -> bool {
        if self.findings.borrow().peers.contains_key(&peer) {
            return false;
        }
        let Some(log) = self.replicas.lock().get(&shard).map(|(_, log)| log.clone()) else { return true };
        // An unreadable entry proves nothing.
        let logged = |index: u64| log.read(index, index + 1, usize::MAX).ok()?.pop().map(|entry| entry.log_id);
        if log.vote_and_committed().is_some_and(|(vote, committed)| leader_lacks(request, vote, committed, logged)) {
            self.findings.send_modify(|findings| findings.leader_lacks = Some(shard));
        }
        self.findings.borrow().leader_lacks.is_none()
    }

    /// The peers that differed in any shard at the last comparison.
    #[must_use]
    pub fn diverged_peers(&self) -> BTreeSet<NodeId> {
        self.findings.borrow().peers.keys().copied().collect()
    }

    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Findings> {
        self.findings.subscribe()
    }
}

fn applied(rows: &impl OrderedStore) -> Result<Option<LogId>, Error> {
    Ok(rows.get(&header::key())?.map(|row| header::decode(&row)).transpose()?.and_then(|header| header.applied))
}

/// Whether no log can have both entries. Terms never fall within a log.
fn contradict(one: LogId, other: LogId) -> bool {
    let terms = one.leader_id.term.cmp(&other.leader_id.term);
    terms != Ordering::Equal && terms != one.index.cmp(&other.index)
}

/// Whether a request proves that a leader lacks `committed`. A leader from before the vote `own` may lack it, even if its
/// term is higher than that of the entry (Ongaro 2014, figure 3.7).
/// `logged` reads the id at an index of this node's log.
fn leader_lacks(request: &Request, own: Vote, committed: LogId, logged: impl Fn(u64) -> Option<LogId>) -> bool {
    let is_current = request.term().is_some_and(|term| term >= own.leader_id.term);
    let differs = |id: LogId| {
        contradict(id, committed) || (id.index < committed.index && logged(id.index).is_some_and(|own| own != id))
    };
    match request {
        Request::Heartbeat(append) | Request::Append(append) if is_current => {
            let entries = append.entries.iter().map(|entry| entry.log_id);
            entries.chain(append.prev_log_id).chain(append.leader_commit).any(differs)
        }
        Request::Snapshot(Part::Begin { id, .. }) if is_current => differs(*id),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::network::raft::AppendRequest;
    use crate::shard::keys;

    /// The follower is in term 5, and has committed entry 20. Its log begins at 10 in term 2, and term 3 at 15.
    #[track_caller]
    fn check(leader_term: u64, (term, index): (u64, u64), expected: bool) {
        let vote = Vote::new_committed(leader_term, NodeId::new(2));
        let id = LogId::new_term_index(term, index);
        let empty = AppendRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
        let entries = vec![openraft::entry::RaftEntry::new_blank(id)];
        for request in [
            Request::Heartbeat(AppendRequest { leader_commit: Some(id), ..empty.clone() }),
            Request::Append(AppendRequest { prev_log_id: Some(id), ..empty.clone() }),
            Request::Append(AppendRequest { entries, ..empty }),
            Request::Snapshot(Part::Begin { vote, id }),
        ] {
            let own = Vote::new_committed(5, NodeId::new(2));
            let logged =
                |index: u64| (index >= 10).then(|| LogId::new_term_index(if index < 15 { 2 } else { 3 }, index));
            assert_eq!(leader_lacks(&request, own, LogId::new_term_index(3, 20), logged), expected, "{request:?}");
        }
    }

    #[test]
    fn log_ids_show_that_a_leader_lacks_a_committed_entry() {
        check(5, (5, 7), true);
        check(5, (3, 12), true);
        check(6, (4, 20), true);
        check(6, (2, 20), true);
        check(6, (2, 25), true);
    }

    #[test]
    fn late_messages_and_stale_leaders_raise_no_alarm() {
        for id in [(2, 7), (2, 12), (3, 19), (3, 20), (3, 21), (5, 21)] {
            check(5, id, false);
        }
        check(4, (4, 20), false);
        check(2, (2, 25), false);
    }

    /// Nodes of different releases compare them.
    #[test]
    fn landmarks_keep_their_bytes() {
        let id = LogId::new_term_index;
        let blank = Landmark::of(id(2, 8), None, Some(id(1, 7)), None);
        assert_eq!(Landmark::of(id(2, 9), None, Some(id(2, 8)), blank), None);
        let record = Landmark::of(id(2, 9), Some(b"first"), Some(id(2, 8)), blank);
        assert_eq!(Landmark::of(id(2, 10), Some(b"second"), Some(id(2, 9)), record), None);
        assert_eq!(hex::encode(landmark::key(9)), "0f0000000000000009");
        assert_eq!(
            hex::encode(keys::encode(&record.unwrap())),
            "04a265636861696e5820a55c15c937dbc373e28cad6c281831e738239aa131c96a8db5c87dc2cae5ab256969735f7265636f7264f5"
        );
    }
}
