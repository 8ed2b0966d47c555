//! Proposes records to a shard's log, and provides the read index, which makes reads linearizable.
//!
//! # The read index
//!
//! **What a linearizable read needs.** It must see every write that was answered before the read began. No node can
//! promise that from its own rows alone. A follower may not have applied the latest records yet. A leader may have been
//! replaced without noticing it, while the new leader already answers writes.
//!
//! **ReadIndex** (Ongaro 2014, section 6.4) gives this promise without a log entry for the read:
//! 1. The leader notes how far its log is committed: this is the read index. A new leader may not know yet what earlier
//!    leaders committed, so the read index is at least the first entry of its own term.
//! 2. The leader sends a heartbeat to the other nodes. If a quorum acknowledges it, no newer leader had been elected
//!    when the read arrived. So the read index covers every write that was answered before.
//! 3. The node that answers the read waits until it has applied the log up to the read index. Then it reads its own
//!    rows.
//!
//! **Shared rounds.** Any number of reads share one round of heartbeats: openraft confirms with it all reads that
//! arrived before the round began. A read that arrives later needs the next round. A group of one node needs no round
//! at all.
//!
//! **Grants.** Unless a node runs with `--reads=quorum` ([`Reads::Quorum`]), it reads most documents without these steps
//! ([`crate::fusion`]).
//!
//! **Followers** answer reads too. [`Node::read_index`] asks the leader for the read index over the node port (steps 1
//! and 2), waits for its own replica (step 3), and the caller then reads locally. If the leader has changed, it asks
//! the new one.
//!
//! An answer to a write that changes nothing, such as 404 or 412, is a read as well and waits for the read index. Two
//! functions need fewer rounds: [`Node::ensure_leads`] takes one read index in each term, and [`Node::be_in_touch`] reuses the
//! last one for [`IN_TOUCH`].

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ReadPolicy;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{ClientWriteError, LinearizableReadError, RaftError};
use openraft::impls::ProgressResponder;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Ordinal, Scn, ShardId, Term, VersionId};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::Node;
use super::grants::{Closed, Gate};
use super::leader::HOW_TO_A_QUORUM;
use super::refused::Refused;
use super::shard::Shard;
use crate::consensus::network::adapter::Lease as _;
use crate::consensus::network::call::PeerCall;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::state_machine::StateMachine;
use crate::evaluate::limits::RECORD_BYTES_MAX;
use crate::fusion::slots::Touched;
use crate::node::limits::{ACCESS_STALENESS_MAX, IN_FLIGHT_PATIENCE, IN_TOUCH, PROPOSAL_TIMEOUT, READ_TIMEOUT};
use crate::shard::log_effect::{Admission, CredentialChange, Invalidation, LogEffect, LogRecord, RepeatableEffect};
use crate::shard::raft::{Command, LeaderTerm, Raft};
use crate::shard::record::{Applied, Effect};

/// How a node makes sure that its rows are current before it answers a linearizable read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Reads {
    /// It relies on a grant of the leader. This needs no message for each read, but the clocks of all nodes must run at
    /// about the same speed.
    #[default]
    Grants,
    /// It asks the leader, which asks a quorum. This is correct whatever the clocks do.
    Quorum,
}

/// The result of a proposal whose record was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Proposed {
    /// The record was installed. The id is that of the first version that it made, if it made any.
    Installed(VersionId),
    /// A precondition no longer held, so nothing changed.
    Stale,
}

/// Outcomes of the changes that this node has proposed since its start. Refused changes are not counted.
#[derive(Debug, Default)]
pub struct ProposalCounts {
    pub committed: AtomicU64,
    /// No quorum answered in time, or the node lost its leadership. The change may be committed or not.
    pub unknown: AtomicU64,
}

impl ProposalCounts {
    pub(super) fn count(&self, outcome: &Result<Proposed, Refused>) {
        let count = match outcome {
            Ok(_) => &self.committed,
            Err(Refused::Problem(problem)) if problem.outcome == Some(Outcome::Unknown) => &self.unknown,
            Err(_refused) => return,
        };
        count.fetch_add(1, Ordering::Relaxed);
    }
}

impl Node {
    /// Proposes an effect to a shard that this node leads, and waits until it is applied here.
    pub async fn propose(&self, shard: &Shard, effect: Effect) -> Result<Proposed, Refused> {
        self.propose_effect(shard, effect.into()).await
    }

    /// Checks that the format and the disk allow an effect, proposes it, and waits until it is applied here.
    pub(super) async fn propose_effect(&self, shard: &Shard, effect: LogEffect) -> Result<Proposed, Refused> {
        let traits = effect.traits();
        if shard.state.catalog().format < traits.since {
            self.await_format(traits.since, &format!("the features of format {}", traits.since)).await?;
        }
        if traits.on_low_disk == Admission::Refuse {
            self.check_disk(shard)?;
        }
        self.append(shard, effect).await
    }

    /// Invalidates the read leases that an effect concerns, proposes it, and waits until it is applied here.
    pub(super) async fn append(&self, shard: &Shard, effect: LogEffect) -> Result<Proposed, Refused> {
        let catalog = shard.state.catalog();
        let touched = match effect.traits().invalidates {
            Invalidation::Nothing => None,
            // No lease covers a deleted collection.
            Invalidation::Document((id, key)) => {
                catalog.collection_by_id(*id).map(|(name, _)| Touched::document(name, key))
            }
            Invalidation::All => Some(Touched::All),
        };
        let command = LogRecord { format: catalog.format, proposed: self.next_scn(shard), effect }.encode();
        let in_flight = shard.reserve_in_flight(command.bytes().len()).await?;
        let gate = match touched {
            Some(touched) => Gate::Closed(vec![self.close(shard, touched).await?]),
            None => Gate::Unneeded,
        };
        // In a task of its own: if the caller stops waiting, the record is still in flight, and its bytes still count.
        let (raft, id) = (shard.raft.clone(), shard.id);
        let proposal = tokio::spawn(async move {
            let _in_flight = in_flight;
            write(&raft, id, command, gate).await
        });
        let outcome = match timeout(PROPOSAL_TIMEOUT, proposal).await {
            Ok(Ok(written)) => written.map(|written| match written {
                (Applied::Installed { scn }, index) => {
                    Proposed::Installed(VersionId { scn, ordinal: Ordinal { index, position: 0 } })
                }
                (Applied::Documents { .. } | Applied::Stale | Applied::Nothing, _) => Proposed::Stale,
            }),
            Ok(Err(_stopped)) => Err(stopping().into()),
            Err(_elapsed) => Err(late().into()),
        };
        shard.proposals.count(&outcome);
        outcome
    }

    /// Has the leader of a shard log an effect, and waits until this node has applied it.
    #[doc(hidden)]
    pub async fn log(&self, shard: &Shard, effect: RepeatableEffect) -> Result<(), Problem> {
        let here = || self.log_here(shard, effect.clone());
        let call = || PeerCall::Log(effect.clone());
        let index =
            self.call_at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, call, Response::into_logged).await?;
        self.await_applied(shard, index).await
    }

    /// Logs an effect as the leader. Returns the index of its record.
    #[doc(hidden)]
    pub async fn log_here(&self, shard: &Shard, effect: RepeatableEffect) -> Result<u64, Refused> {
        self.ensure_leads(shard).await?;
        let effect = LogEffect::from(effect);
        // A thief must not keep access because the archive is behind.
        if effect.traits().credentials == CredentialChange::Unchanged {
            self.check_archive(shard)?;
        }
        match self.propose_effect(shard, effect).await? {
            Proposed::Installed(version) => Ok(version.ordinal.index),
            Proposed::Stale => unreachable!("such an effect has no precondition"),
        }
    }

    /// The SCN to propose: that of the current time, or the one after the last SCN if that is later.
    pub fn next_scn(&self, shard: &Shard) -> Scn {
        let last = shard.state.progress().scn;
        let now = Scn::at_millis(self.clock().now_ms()).bits().max(last.bits().saturating_add(1));
        let proposed = shard.last_proposed.fetch_max(now, Ordering::Relaxed);
        Scn::from_bits(now.max(proposed))
    }

    /// Makes sure that this node leads the shard and has applied everything that earlier leaders committed. It must not
    /// evaluate a request before that.
    pub async fn ensure_leads(&self, shard: &Shard) -> Result<(), Refused> {
        if shard.raft.is_leader() && shard.grants.leads_in(shard.term()) {
            return Ok(());
        }
        self.local_read_index(shard).await.map(|_| ())
    }

    /// Closes documents of a shard that this node leads, and waits until no other node reads them under a grant.
    pub(super) async fn close(&self, shard: &Shard, touched: Touched) -> Result<Closed, Refused> {
        shard.grants.close(shard.term(), touched).await.ok_or_else(|| Refused::NotLeader(shard.leader()))
    }

    /// Returns the read index of a shard that this node leads, once this node has applied the log up to there.
    pub async fn local_read_index(&self, shard: &Shard) -> Result<u64, Refused> {
        let late =
            || Problem::unavailable(Outcome::NotProposed, "this node has not applied the whole log yet: try again");
        let no_quorum = || {
            let detail = format!("shard {} has no quorum: {HOW_TO_A_QUORUM}", shard.id);
            Problem::unavailable(Outcome::NotProposed, detail)
        };
        let since = shard.grants.now();
        let asked = timeout(READ_TIMEOUT, shard.raft.get_read_linearizer(ReadPolicy::ReadIndex)).await;
        let linearizer = match asked {
            Ok(Ok(linearizer)) => linearizer,
            Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                return Err(Refused::NotLeader(to.leader_id));
            }
            // This node lost the leadership while it asked the quorum.
            Ok(Err(_)) if !shard.raft.is_leader() => return Err(Refused::NotLeader(shard.leader())),
            Ok(Err(_)) | Err(_) => return Err(no_quorum().into()),
        };
        // This is the first entry of the leader's term, or a later one.
        let (term, index) = (linearizer.read_log_id().committed_leader_id().term, linearizer.read_log_id().index());
        // openraft has confirmed this already, but only infers which requests were answered (see `Lease`).
        if !shard.confirm(Term::new(term), since).await {
            let is_leader = shard.raft.is_leader();
            return Err(if is_leader { no_quorum().into() } else { Refused::NotLeader(shard.leader()) });
        }
        match linearizer.try_await_ready(&shard.raft, Some(READ_TIMEOUT)).await {
            Ok(Ok(_)) => {
                shard.grants.lead(Term::new(term), index);
                Ok(index)
            }
            Ok(Err(_)) | Err(_) => Err(late().into()),
        }
    }

    /// Waits until this node has applied everything that was committed in a shard before the call. After that, a read
    /// of its own rows is linearizable.
    pub async fn read_index(&self, shard: &Shard) -> Result<(), Problem> {
        let way = (Lane::Control, READ_TIMEOUT);
        let here = || self.local_read_index(shard);
        let answer = |response| match response {
            Response::ReadIndex(index) => Some(Ok(index)),
            _ => None,
        };
        let asked = shard.grants.now();
        let index = self.at_leader(shard, way, here, || Request::ReadIndex, answer).await?;
        self.await_applied(shard, index).await?;
        shard.grants.was_current(asked);
        Ok(())
    }

    /// Makes sure that this node is not cut off from the cluster: within the last [`IN_TOUCH`] it has taken the read
    /// index of every shard and applied the logs up to there. Later callers share the result. Its tokens and blocks
    /// are even more recent, so that no stream sends new changes to somebody who has lost access.
    ///
    /// # Errors
    /// A problem of kind `unavailable` when the node is cut off from the cluster, or no longer part of it.
    pub async fn be_in_touch(&self) -> Result<(), Problem> {
        for shard in self.shards() {
            self.be_recent(shard, IN_TOUCH).await?;
        }
        self.be_recent(self.catalog_shard(), ACCESS_STALENESS_MAX).await
    }

    /// Makes sure that this node's rows have every write that was answered longer than `staleness` ago. Callers within
    /// that time share one read index.
    pub async fn be_recent(&self, shard: &Shard, staleness: Duration) -> Result<(), Problem> {
        if shard.grants.was_current_within(staleness) {
            return Ok(());
        }
        // Boxed, so that it takes no room in the futures of long polls.
        Box::pin(self.read_index(shard)).await
    }

    /// Whether this node can answer a linearizable read of a shard.
    pub async fn is_served(&self, shard: ShardId) -> bool {
        match self.shard(shard) {
            Some(shard) => self.read_index(shard).await.is_ok(),
            None => false,
        }
    }

    pub async fn await_applied(&self, shard: &Shard, index: u64) -> Result<(), Problem> {
        if shard.state.progress().index >= index {
            return Ok(());
        }
        let mut progress = shard.state.watch();
        let caught_up = timeout(READ_TIMEOUT, progress.wait_for(|progress| progress.index >= index)).await;
        match caught_up {
            Ok(Ok(_)) => Ok(()),
            _ => Err(Problem::unavailable(Outcome::NotProposed, "this node is behind the leader: try again")),
        }
    }
}

impl Shard {
    /// Waits for room, and counts the bytes of a record as in flight until the permit is dropped.
    pub(crate) async fn reserve_in_flight(&self, bytes: usize) -> Result<OwnedSemaphorePermit, Refused> {
        let permits = u32::try_from(bytes.min(self.room_bytes)).expect("limits.rs keeps it small");
        let room = match Arc::clone(&self.room).try_acquire_many_owned(permits) {
            Ok(room) => return Ok(room),
            Err(_full) => timeout(IN_FLIGHT_PATIENCE, Arc::clone(&self.room).acquire_many_owned(permits)).await,
        };
        room.ok().and_then(Result::ok).ok_or_else(|| {
            let detail = format!("shard {} has too many unfinished writes: try again", self.id);
            Problem::new(ProblemKind::Overloaded, detail).into()
        })
    }
}

/// Appends a record to a shard's log and waits until it is applied here. Returns the result and the record's index.
/// `gate` proves that no other node reads the documents that the record changes.
pub(crate) async fn write(
    raft: &Raft<StateMachine>,
    shard: ShardId,
    command: Command,
    mut gate: Gate,
) -> Result<(Applied, u64), Refused> {
    let bytes = command.bytes().len();
    if bytes > RECORD_BYTES_MAX {
        let detail = format!("the change is {bytes} bytes in the log, the limit is {RECORD_BYTES_MAX}");
        return Err(Problem::new(ProblemKind::TooLarge, detail).into());
    }
    if !raft.is_leader() {
        return Err(Refused::NotLeader(raft.metrics().borrow_watched().current_leader));
    }
    gate.proposed();
    let (responder, written) = ProgressResponder::complete_only();
    let mut request = raft.write(command).responder(responder);
    if let Some(term) = gate.term() {
        // In a later term the documents may be open again.
        request = request.with_leader(LeaderTerm::new(term.get()));
    }
    let failed = |error: &dyn std::fmt::Display| {
        tracing::error!(%shard, %error, "a proposal failed");
        unknown("the write failed, but may have been applied: check before you repeat it").into()
    };
    request.await.map_err(|error| failed(&error))?;
    match written.await.map_err(|error| failed(&error))? {
        Ok(response) => {
            let index = response.log_id.index;
            gate.applied(index);
            Ok((response.data, index))
        }
        // The record was never appended.
        Err(ClientWriteError::ForwardToLeader(to)) => {
            gate.not_proposed();
            Err(Refused::NotLeader(to.leader_id))
        }
        // The record was removed from this log, but other nodes may still have it and commit it.
        Err(ClientWriteError::LogEntryDiscarded(_)) => {
            Err(unknown("the leader changed: check whether the write was applied before you repeat it").into())
        }
        Err(error) => Err(failed(&error)),
    }
}

fn unknown(detail: &str) -> Problem {
    Problem::unavailable(Outcome::Unknown, detail)
}

/// The node stops before it knows whether a record is committed.
pub(crate) fn stopping() -> Problem {
    unknown("this node is stopping: check whether the write was applied before you repeat it")
}

/// A record was not applied in time.
pub(crate) fn late() -> Problem {
    unknown("no quorum answered in time: check whether the write was applied before you repeat it")
}
