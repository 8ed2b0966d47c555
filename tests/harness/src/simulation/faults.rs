//! The kinds of faults in a simulation, and how often each happened.

use std::collections::BTreeMap;
use std::fmt;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultKind {
    /// A frame was dropped because nodes were cut off from each other, or because the receiver had no power.
    CutOff,
    Lost,
    Repeated,
    /// A frame was allowed to arrive before frames that were sent earlier.
    Overtaken,
    /// The nodes were split into two groups that could not reach each other.
    Partition,
    /// A node could send but not receive, or receive but not send.
    OneWay,
    /// Frames were delayed, lost, repeated and reordered for a while.
    SlowNetwork,
    /// A process was killed. Its peers saw their connections closed.
    Kill,
    /// A machine lost its power: its peers got no message, and its disk lost writes that were not synced.
    PowerLoss,
    /// A process was stopped for a while and then went on.
    Pause,
    /// A clock was wrong by up to 250 ms from the start.
    Skew,
    /// A clock jumped forwards or backwards, within the same 250 ms.
    ClockJump,
    /// A clock was wrong by up to a year for a second.
    WrongClock,
    OlderFolder,
    /// A node started under another address.
    Move,
    SlowDisk,
    FullDisk,
    /// Leadership of a shard was transferred to another node.
    Transfer,
    /// A spare machine's node took another node's place.
    Replace,
    /// A spare machine's node joined the cluster.
    Add,
    /// A node was asked to leave the cluster.
    Remove,
    /// The whole core was lost, and restored from an older copy of one node's folder, or from its archive.
    Restore,
    /// The core was restored from its archive.
    RestoreFromArchive,
    /// The archive's store refused a request.
    StoreFailed,
    /// The archive's store stored an object, but its answer was lost.
    StoreAnswerLost,
    /// The archive's store confirmed an object, but stored only a part of it.
    StoreTruncated,
    EdgeCrash,
    /// An edge's machine stopped during a commit.
    EdgeCommitCut,
    EdgeCutOff,
    /// An edge's clock was set wrong by up to 40 years.
    EdgeClock,
    /// An edge started with an empty folder, or with an older copy of its own.
    EdgePutBack,
    /// A second machine started on a copy of an edge's folder.
    EdgeClone,
    /// An edge's network connection carried few bytes per second.
    SlowLine,
    /// A request of an edge did not reach the core.
    RequestLost,
    /// A node did what an edge had asked, but its answer was lost.
    AnswerLost,
    /// A request of an edge arrived a second time, later.
    RequestRepeated,
    /// Two linked clusters could not reach each other.
    LinkCut,
    /// Requests and replies between two linked clusters were delayed and lost for a while.
    LinkLossy,
    /// Requests of a linked cluster arrived, but no reply came back.
    LinkOneWay,
    /// A linked cluster was lost and removed.
    ClusterRemoved,
    /// An edge was pointed at a linked cluster.
    EdgeMoved,
    /// Before that, a document of edges had begun an epoch in its cluster.
    MovedAfterEpoch,
    /// All nodes of a linked cluster started on older copies of their folders.
    ClusterReverted,
    /// A removed cluster was linked again.
    LinkedAgain,
    /// A linked cluster handed its collections to another home.
    HomeMoved,
    /// A shared collection was deleted.
    CollectionDeleted,
    /// A shared document was in a later epoch at the end of its world.
    SharedEpoch,
    /// A technician joined another team.
    ClaimChanged,
    /// The office applied refused work.
    WorkApplied,
    /// The clusters had the format of the previous release, and were allowed to raise it.
    Upgrade,
}

impl FaultKind {
    pub const ALL: [Self; 50] = [
        Self::CutOff,
        Self::Lost,
        Self::Repeated,
        Self::Overtaken,
        Self::Partition,
        Self::OneWay,
        Self::SlowNetwork,
        Self::Kill,
        Self::PowerLoss,
        Self::Pause,
        Self::Skew,
        Self::ClockJump,
        Self::WrongClock,
        Self::OlderFolder,
        Self::Move,
        Self::SlowDisk,
        Self::FullDisk,
        Self::Transfer,
        Self::Replace,
        Self::Add,
        Self::Remove,
        Self::Restore,
        Self::RestoreFromArchive,
        Self::StoreFailed,
        Self::StoreAnswerLost,
        Self::StoreTruncated,
        Self::EdgeCrash,
        Self::EdgeCommitCut,
        Self::EdgeCutOff,
        Self::EdgeClock,
        Self::EdgePutBack,
        Self::EdgeClone,
        Self::SlowLine,
        Self::RequestLost,
        Self::AnswerLost,
        Self::RequestRepeated,
        Self::LinkCut,
        Self::LinkLossy,
        Self::LinkOneWay,
        Self::ClusterRemoved,
        Self::EdgeMoved,
        Self::MovedAfterEpoch,
        Self::ClusterReverted,
        Self::LinkedAgain,
        Self::HomeMoved,
        Self::CollectionDeleted,
        Self::SharedEpoch,
        Self::ClaimChanged,
        Self::WorkApplied,
        Self::Upgrade,
    ];
}

/// A flaw that nodes have on purpose, to show that a checker finds it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Flaw {
    #[default]
    None,
    /// A vote is answered before it is on the disk, so a crash can erase it.
    VoteNotDurable,
    /// The network adapter grants pre-votes itself instead of asking the peer.
    NoPreVote,
    /// A node votes right after its restart, although it may have acknowledged a lease before.
    NoWaitAfterRestart,
    /// The log is purged although the state is not synced to the disk.
    StateNotSynced,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<FaultKind, u64>);

impl Counts {
    pub fn add(&mut self, kind: FaultKind) {
        *self.0.entry(kind).or_default() += 1;
    }

    /// Adds the counts of `other`.
    pub fn merge(&mut self, other: &Self) {
        for (kind, count) in &other.0 {
            *self.0.entry(*kind).or_default() += count;
        }
    }

    #[must_use]
    pub fn of(&self, kind: FaultKind) -> u64 {
        self.0.get(&kind).copied().unwrap_or_default()
    }

    /// The kinds that happen only in a world with an archive.
    const OF_ARCHIVES: [FaultKind; 4] =
        [FaultKind::RestoreFromArchive, FaultKind::StoreFailed, FaultKind::StoreAnswerLost, FaultKind::StoreTruncated];

    /// The kinds that never happened, without those of archives.
    #[must_use]
    pub fn missing(&self) -> Vec<FaultKind> {
        FaultKind::ALL
            .into_iter()
            .filter(|kind| !self.0.contains_key(kind) && !Self::OF_ARCHIVES.contains(kind))
            .collect()
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, kind) in FaultKind::ALL.into_iter().enumerate() {
            let separator = if at == 0 { "" } else { ", " };
            write!(f, "{separator}{kind:?} {}", self.of(kind))?;
        }
        Ok(())
    }
}
