//! Checkers for everything that must hold in a cluster at every moment. Each file has one checker and names the source
//! of its rule. Checkers see a cluster from outside: what running nodes report, and what their disks hold.

use std::collections::BTreeMap;
use std::fmt;

use bytes::Bytes;
use skerry_channel::message::Push;
use skerry_channel::push::receiver::Watermark;
use skerry_host::shard::effects::EffectHash;
use skerry_model::{NodeId, Origin, Scn, ShardId};

use crate::simulation::network::Grant;

mod committed_immutable;
mod committed_on_quorum;
pub(crate) mod conflict_index;
mod edge_chain;
mod edge_convergence;
pub(crate) mod edge_writes_kept;
mod election_safety;
pub mod excuse;
pub(crate) mod index_rows;
pub(crate) mod jobs;
mod leader_completeness;
pub mod ledger;
mod log_matching;
pub(crate) mod loss;
mod monotonic;
pub(crate) mod orders;
mod scn_order;
mod state_machine_safety;
mod state_order;
mod vote_safety;

/// One shard on one node.
#[derive(Debug, Clone, Default)]
pub struct ShardView {
    /// What the running node reports; `None` if it does not run.
    pub running: Option<RunningView>,
    /// The vote on the disk. Read only when the logs are.
    pub vote: Option<VoteView>,
    /// The last index that was purged from the log. The node's state holds the effects of all entries up to there.
    pub purged: Option<u64>,
    /// The log on the disk. Empty in most views, since logs are read only every 500 ms.
    pub log: Vec<LogLine>,
    /// How far the shard has judged the changes of each edge. Read only when the logs are.
    pub watermarks: Vec<(Origin, Watermark)>,
}

impl ShardView {
    /// The entries on the disk that the running node has applied. If only entry 0 is applied there are none: it holds
    /// the first membership and is committed together with entry 1. Entries that a snapshot has replaced do not count.
    pub fn applied_log(&self) -> impl Iterator<Item = &LogLine> {
        let running = self.running.filter(|running| running.applied > 0);
        let is_applied = move |line: &&LogLine| {
            running.is_some_and(|running| running.gone < line.index && line.index <= running.applied)
        };
        self.log.iter().filter(is_applied)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct VoteView {
    pub term: u64,
    /// The candidate that got the vote, or the leader.
    pub to: NodeId,
    /// Whether `to` was elected. A node also stores this for a leader that it did not vote for.
    pub elected: bool,
}

/// One log entry on a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogLine {
    pub index: u64,
    pub term: u64,
    pub digest: [u8; 32],
}

/// What a running node reports of a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RunningView {
    /// How often the process was started.
    pub run: u64,
    pub term: u64,
    /// Whether the node leads the shard.
    pub leads: bool,
    /// The index of the last log entry.
    pub last: u64,
    /// The last index that the node knows to be committed.
    pub committed: u64,
    /// The last index that openraft's metrics show as applied. It was read together with `committed`, and may be lower
    /// than `applied`.
    pub reported: u64,
    /// The last index that the state machine has applied.
    pub applied: u64,
    /// The SCN of the last applied record.
    pub scn: Scn,
    /// A hash over all rows that applied records have put and deleted.
    pub effects: EffectHash,
    /// How many nodes hold other rows, as far as this one knows.
    pub differing: usize,
    /// The last index that a snapshot has replaced or a purge has removed. The disk may still hold entries up to there.
    pub gone: u64,
    /// The smallest majority of the present and the last committed voters that this node knows.
    pub majority: usize,
}

/// A cluster at one moment.
#[derive(Debug, Clone, Default)]
pub struct View {
    /// How often the whole core was restored. A restored core may lack writes and decide again on changes of edges.
    pub restores: usize,
    /// How often a node restarted on an older copy of its folder.
    pub older_folders: usize,
    /// All shards of all nodes.
    pub nodes: Vec<(NodeId, Vec<ShardView>)>,
    /// Votes that were granted since the last view.
    pub grants: Vec<Grant>,
    /// Batches of changes that edges sent since the last view.
    pub pushes: Vec<Push>,
    /// All running edges. Read only when the logs are.
    pub edges: Vec<EdgeView>,
    /// The documents of all replicas at the end of a world; `None` before the end.
    pub rest: Option<RestView>,
}

/// How much of a document an error message quotes.
const EXCERPT_CHARS: usize = 2_000;

/// The documents that edges write to, as one replica shows them: for each its JSON and the number of open conflicts, or
/// `None` if the document does not exist.
pub type Shown = BTreeMap<String, Option<(Bytes, u32)>>;

/// The beginning of a document, for error messages.
fn excerpt(shown: &Shown, document: &str) -> String {
    let view = shown.get(document).and_then(Option::as_ref);
    view.map_or_else(
        || "no document".to_owned(),
        |(view, conflicts)| {
            let text = String::from_utf8_lossy(view);
            format!("{} with {conflicts} conflicts", text.chars().take(EXCERPT_CHARS).collect::<String>())
        },
    )
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Added {
    /// A field or an item that no other write adds.
    Part(String),
    /// A letter that no other write inserts.
    Letter(char),
    /// An increment of a counter by a power of [`COUNTER_BASE`] that no other write adds to it. So each digit of the counter
    /// shows how often one increment has counted.
    Increment(u64),
}

pub const COUNTER_BASE: u64 = 3;
/// The stock of an article before its first sale. The sales are the increments of a counter that runs downwards.
pub const FIRST_STOCK: u64 = COUNTER_BASE.pow(33) - 1;

/// A write that was answered and that no later write undoes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoredWrite {
    /// The edge that stored the write; `None` if the core acknowledged it, or if only the end of the world can tell
    /// whether the edge has kept it.
    pub by: Option<Origin>,
    pub document: String,
    pub added: Added,
}

#[derive(Debug, Clone)]
pub struct EdgeView {
    pub replica: Origin,
    /// The writes that the edge has answered and must show, because it does not list them as stranded.
    pub stored: Vec<StoredWrite>,
    pub shown: Shown,
}

/// The replicas at the end of a world, after they have exchanged all changes.
#[derive(Debug, Clone)]
pub struct RestView {
    /// The documents that each node and each edge shows, by its name.
    pub replicas: Vec<(String, Shown)>,
    pub stored: Vec<StoredWrite>,
    /// The changes that the core refused and edges keep: the document, and what the change would have added.
    pub stranded: Vec<(String, Added)>,
    /// The stranded documents of linked clusters.
    pub listed: Vec<ledger::Listing>,
}

impl View {
    pub fn shards(&self) -> impl Iterator<Item = (NodeId, ShardId, &ShardView)> {
        self.nodes
            .iter()
            .flat_map(|(node, shards)| (0..).zip(shards).map(|(number, shard)| (*node, ShardId::new(number), shard)))
    }

    pub fn of(&self, shard: ShardId) -> impl Iterator<Item = (NodeId, &ShardView)> {
        self.shards().filter(move |(_, at, _)| *at == shard).map(|(node, _, view)| (node, view))
    }
}

/// A rule that a checker found broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    pub checker: &'static str,
    /// What the checker saw.
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.what)
    }
}

/// Checks one rule on one view of the cluster after the other.
pub trait Checker {
    /// The rule's name, for error messages.
    fn name(&self) -> &'static str;

    /// Looks at the next view.
    ///
    /// # Errors
    /// How the rule is broken.
    fn look(&mut self, view: &View) -> Result<(), String>;
}

/// Checkers of the core's promises. A restore begins a new history, so they start again after it.
#[must_use]
pub fn of_core() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(election_safety::ElectionSafety::default()),
        Box::new(vote_safety::VoteSafety::default()),
        Box::new(monotonic::Monotonic::default()),
        Box::new(log_matching::LogMatching::default()),
        Box::new(leader_completeness::LeaderCompleteness::default()),
        Box::new(committed_on_quorum::CommittedOnQuorum::default()),
        Box::new(committed_immutable::CommittedImmutable::default()),
        Box::new(state_machine_safety::StateMachineSafety::default()),
        Box::new(state_order::StateOrder),
        Box::new(scn_order::ScnOrder::default()),
    ]
}

/// Checkers of the promises to edges. They hold across a restore.
#[must_use]
pub fn of_edges() -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(edge_chain::EdgeChain::default()),
        Box::new(edge_writes_kept::EdgeWritesKept),
        Box::new(edge_convergence::EdgeConvergence),
    ]
}

/// Shows a view to all checkers.
///
/// # Errors
/// The first broken rule.
pub fn look<'a>(checkers: impl IntoIterator<Item = &'a mut Box<dyn Checker>>, view: &View) -> Result<(), Violation> {
    for checker in checkers {
        checker.look(view).map_err(|what| Violation { checker: checker.name(), what })?;
    }
    Ok(())
}

#[cfg(test)]
mod testing {
    use super::*;

    /// A shard on a running node, with everything committed and applied up to `applied`.
    pub(super) fn running(term: u64, leads: bool, applied: u64) -> ShardView {
        let running = RunningView {
            run: 1,
            term,
            leads,
            last: applied,
            committed: applied,
            reported: applied,
            applied,
            scn: Scn::from_bits(applied),
            effects: EffectHash::default(),
            differing: 0,
            gone: 0,
            majority: 2,
        };
        ShardView { running: Some(running), ..ShardView::default() }
    }

    /// Adds a log with entries from index 1, one for each term.
    pub(super) fn with_log(mut view: ShardView, terms: &[u64]) -> ShardView {
        view.log = (1..).zip(terms).map(|(index, &term)| line(index, term, 0)).collect();
        view
    }

    pub(super) fn line(index: u64, term: u64, contents: u8) -> LogLine {
        LogLine { index, term, digest: [contents; 32] }
    }

    /// One shard on nodes 1, 2, …
    pub(super) fn view(shards: Vec<ShardView>) -> View {
        let nodes = (1..).map(NodeId::new).zip(shards.into_iter().map(|shard| vec![shard])).collect();
        View { nodes, ..View::default() }
    }

    /// Asserts that the checker accepts all views but the last one, and refuses that.
    #[track_caller]
    pub(super) fn refuses(mut checker: impl Checker, moments: Vec<View>) {
        let (last, before) = moments.split_last().unwrap();
        for moment in before {
            checker.look(moment).unwrap();
        }
        checker.look(last).unwrap_err();
    }
}
