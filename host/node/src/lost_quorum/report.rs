//! The reports to an operator about a survivor and its recovery, for people and for programs.

use std::collections::BTreeSet;

use serde::Serialize;
use skerry_model::{ClusterId, NodeId, Scn, ShardId, Timeline};

use super::partial::{Torn, TornTransactions};
use super::plan::Plan;
use super::{AccessList, Shard, Survivor};
use crate::shard::raft::LogId;

/// The contents of a survivor's data folder.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    pub cluster: ClusterId,
    pub timeline: Timeline,
    pub node: NodeId,
    /// Whether a recovery of this folder was interrupted and must be finished.
    pub half_recovered: bool,
    /// All shards, in the order of their ids.
    pub shards: Vec<ShardReport>,
}

/// The contents of a data folder for one shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ShardReport {
    pub id: ShardId,
    /// The last vote of the node.
    pub vote: Option<LastVote>,
    /// The last entry of the log. Of two survivors, the one with the higher term has more data. If the terms are equal,
    /// it is the one with the higher index.
    pub last: Option<LogPosition>,
    /// The last entry that the node knew to be committed. After a crash this may be an earlier one.
    pub committed: Option<LogPosition>,
    /// The last entry applied.
    pub applied: Option<LogPosition>,
    /// The SCN after the whole log is applied.
    pub scn: u64,
    /// The time of this SCN, in milliseconds since 1970: when the last record was written.
    pub time_ms: u64,
    pub voters: BTreeSet<NodeId>,
}

/// A position in a log. A survivor with a higher last position has more data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct LogPosition {
    /// The term in which the entry was written.
    pub term: u64,
    pub index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct LastVote {
    pub term: u64,
    pub node: NodeId,
}

/// The result of a recovery.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Recovered {
    pub cluster: ClusterId,
    /// The timeline after the recovery.
    pub timeline: Timeline,
    /// Everything up to this SCN is there, in every shard. Text in JSON, since JavaScript would round the number.
    #[serde(serialize_with = "as_text")]
    pub scn: Scn,
    /// The only member of the cluster.
    pub node: NodeId,
    /// The former members. Their ids are never used again.
    pub removed: BTreeSet<NodeId>,
    /// `false` if the folder was already recovered.
    pub changed: bool,
    pub access: AccessList,
    /// The transactions of the last moments that may be there only in part, each with the documents that are known.
    pub partial_transactions: Vec<BTreeSet<String>>,
}

fn as_text<S: serde::Serializer>(scn: &Scn, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(scn)
}

impl Report {
    pub(super) fn of(survivor: &Survivor) -> Self {
        Self {
            cluster: survivor.cluster,
            timeline: survivor.timeline,
            node: survivor.node(),
            half_recovered: survivor.identity.recovering.is_some(),
            shards: survivor.shards.iter().map(ShardReport::of).collect(),
        }
    }
}

impl ShardReport {
    fn of(shard: &Shard) -> Self {
        let place = |id: LogId| LogPosition { term: id.leader_id.term, index: id.index };
        let promise = shard.vote.map(|vote| LastVote { term: vote.leader_id.term, node: vote.leader_id.voted_for });
        Self {
            id: shard.id,
            vote: promise,
            last: shard.reached.last.map(place),
            committed: shard.committed.map(place),
            applied: shard.applied.map(place),
            scn: shard.reached.scn.bits(),
            time_ms: shard.reached.scn.millis(),
            voters: shard.reached.membership.voter_ids().collect(),
        }
    }
}

/// The result of a recovery, with the facts that [`Recovered`] has no fields for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Recovery {
    #[serde(flatten)]
    pub recovered: Recovered,
    /// Whether further transactions may be there only in part, because the folder no longer shows them.
    pub may_lack_partial_transactions: bool,
}

impl Recovery {
    pub(super) fn of(survivor: &Survivor, plan: &Plan, changed: bool, torn: TornTransactions) -> Self {
        let names = |torn: &Torn| torn.documents.iter().map(ToString::to_string).collect();
        let recovered = Recovered {
            cluster: plan.sole.cluster,
            timeline: plan.sole.timeline,
            scn: survivor.shards.iter().map(|shard| shard.reached.scn).min().unwrap_or(Scn::ZERO),
            node: plan.sole.node,
            removed: plan.removed.clone(),
            changed,
            access: plan.access.clone(),
            partial_transactions: torn.found.iter().map(names).collect(),
        };
        Self { recovered, may_lack_partial_transactions: torn.may_lack_some }
    }
}
