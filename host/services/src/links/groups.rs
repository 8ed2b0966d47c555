//! Merges the documents that transactions connect, each group as a whole or not at all.
//!
//! All groups of an answer share one attempt of the two-phase commit in `transactions/mod.rs`. A leader that cannot merge a document
//! logs nothing, and the next attempt leaves that group out. The commit marks the versions as a transaction of this cluster, so a
//! third cluster gets them together too. If the outcome is unknown, the batch is pulled again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{Scn, ShardId};
use tokio::time::sleep;

use super::LinkService;
use super::merge::{Arrival, BornDocument, PartMerge, evaluate, ids_in};
use super::message::LinkedKey;
use crate::documents::latches::Latching;
use crate::documents::write_path::Footprint;
use crate::evaluate::limits::{LINKED_VERSION_BYTES_MAX, PART_BYTES_MAX};
use crate::messages::link::{LinkReply, LinkRequest, LinkedPart, MergeOutcome};
use crate::messages::transaction::Role;
use crate::node::Shard;
use crate::node::propose::Proposed;
use crate::node::refused::Refused;
use crate::shard::catalog::links::LinkStep;
use crate::shard::mistake::Mistake;
use crate::shard::record::{Documents, LinkNote};
use crate::shard::transaction::{Attempt, Commit, Part, Participants, ShardChange, later};
use crate::sync::limits::{JOINT_DEADLINE_MAX, JOINT_ROUNDS_MAX};
use crate::sync::link_requests::{changing, unexpected};
use crate::transactions::attempts::{attempt_id, drop_intents};
use crate::transactions::limits::{ATTEMPT_DEADLINE, ATTEMPT_PAUSE};

/// The records of an attempt come after this SCN, and within this time.
type Window = (Scn, Duration);

enum Attempted {
    /// The outcomes of all documents, by their positions.
    Committed(Vec<(usize, MergeOutcome)>),
    /// The same for some documents that cannot be merged.
    Failed(Vec<(usize, MergeOutcome)>),
    Late(Scn),
}

impl LinkService {
    /// Fills in the `outcomes` of the documents in groups, and takes out the `keys` that are stored with them. A group that is too
    /// large for one commit gets no outcomes, and makes the arrival a piece.
    pub(super) async fn merge_groups(
        &self,
        arrival: &mut Arrival,
        documents: &[BornDocument],
        outcomes: &mut [Option<MergeOutcome>],
        keys: &mut Vec<LinkedKey>,
    ) -> Result<(), Problem> {
        let mut groups: BTreeMap<u32, Vec<usize>> = BTreeMap::new();
        for (at, (_, document)) in documents.iter().enumerate().filter(|_| !Mistake::TransactionsTorn.is_made()) {
            document.group().into_iter().for_each(|group| groups.entry(group).or_default().push(at));
        }
        let (mut at_once, mut window, mut late) = (groups.len(), (Scn::ZERO, ATTEMPT_DEADLINE), 0);
        loop {
            groups.retain(|_, members| keep_open(members, outcomes));
            if groups.is_empty() {
                return Ok(());
            }
            let chosen: Vec<_> = groups.values().take(at_once).flatten().copied().collect();
            let addresses: BTreeSet<_> = chosen.iter().map(|at| documents[*at].1.address()).collect();
            let belongs = |key: &LinkedKey| key.written().any(|at| addresses.contains(at));
            let own: Vec<_> = keys.iter().filter(|key| belongs(key)).collect();
            window.0 = self.node.shards().iter().map(|shard| shard.state.progress().scn).fold(window.0, Scn::max);
            let found = match self.attempt(*arrival, (documents, &chosen), &own, window).await {
                Ok(Attempted::Committed(found)) => {
                    keys.retain(|key| !belongs(key));
                    found
                }
                Ok(Attempted::Failed(found)) => found,
                Ok(Attempted::Late(_)) if late == JOINT_ROUNDS_MAX => return Err(changing()),
                Ok(Attempted::Late(reached)) => {
                    (at_once, window, late) =
                        (at_once.div_ceil(2), (reached, JOINT_DEADLINE_MAX.min(window.1 * 3)), late + 1);
                    continue;
                }
                Err(problem) if problem.kind == ProblemKind::Locked && late < JOINT_ROUNDS_MAX => {
                    late += 1;
                    sleep(ATTEMPT_PAUSE).await;
                    continue;
                }
                Err(problem) if problem.kind != ProblemKind::TooLarge => return Err(problem),
                Err(_) if at_once.min(groups.len()) > 1 => {
                    at_once = at_once.min(groups.len()) / 2;
                    continue;
                }
                Err(_) => {
                    self.step(LinkStep::Pieces(arrival.cluster)).await?;
                    arrival.is_piece = true;
                    groups.pop_first();
                    continue;
                }
            };
            found.into_iter().for_each(|(at, outcome)| outcomes[at] = Some(outcome));
        }
    }

    /// Visits the leaders of the `chosen` documents, in the order of their shards.
    async fn attempt(
        &self,
        Arrival { cluster, from, is_piece }: Arrival,
        (documents, chosen): (&[BornDocument], &[usize]),
        keys: &[&LinkedKey],
        (mut after, time): Window,
    ) -> Result<Attempted, Problem> {
        let mut parts: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        for &at in chosen {
            parts.entry(self.node.shard_of(&documents[at].1.collection, &documents[at].1.key).id).or_default().push(at);
        }
        let coordinator = *parts.keys().next_back().expect("a group has a document");
        let (mut prepared, mut merged) = (None::<Participants>, Vec::new());
        for (shard, positions) in parts {
            let (role, keys) = match &prepared {
                _ if shard == coordinator => (Role::Coordinator { participants: prepared.clone(), key: None }, keys),
                None => (Role::First { attempt: attempt_id(&self.documents), coordinator }, &[][..]),
                Some(participants) => (Role::Middle(participants.attempt), &[][..]),
            };
            let (documents, notes) = (
                positions.iter().map(|at| documents[*at].clone()).collect(),
                keys.iter().map(|key| key.note()).chain(is_piece.then_some(LinkNote::Piece)).collect(),
            );
            let request = LinkRequest::MergePart {
                part: Arc::new(LinkedPart { cluster, from, documents, notes }),
                role,
                after,
                time,
            };
            let aborted = match self.ask_leader(self.own_shard(shard)?, request).await {
                Ok(LinkReply::Prepared(attempt, scn, outcomes)) => {
                    let first = || Participants { attempt, intents: Vec::new(), outcomes: Vec::new() };
                    prepared.get_or_insert_with(first).intents.push((shard, scn));
                    after = scn;
                    merged.extend(positions.into_iter().zip(outcomes));
                    continue;
                }
                Ok(LinkReply::Merged(outcomes)) if outcomes.iter().all(MergeOutcome::is_merged) => {
                    merged.extend(positions.into_iter().zip(outcomes));
                    continue;
                }
                Ok(LinkReply::Merged(outcomes)) => Ok(Attempted::Failed(
                    positions.into_iter().zip(outcomes).filter(|(_, it)| !it.is_merged()).collect(),
                )),
                Ok(LinkReply::Late(reached)) => Ok(Attempted::Late(reached)),
                Ok(_) => return Err(unexpected()),
                // The coordinator may have committed, so the intents must stay.
                Err(problem) if problem.outcome == Some(Outcome::Unknown) && shard == coordinator => {
                    return Err(problem);
                }
                Err(problem) => Err(problem),
            };
            drop_intents(&self.node, prepared);
            return aborted;
        }
        Ok(Attempted::Committed(merged))
    }

    /// Merges one part as the leader of its shard. It logs nothing unless all documents are merged.
    pub(super) async fn merge_part_here(
        &self,
        shard: &Shard,
        part: &LinkedPart,
        role: &Role,
        (after, time): Window,
    ) -> Result<LinkReply, Refused> {
        self.node.ensure_leads(shard).await?;
        let (catalog, late) = (shard.state.catalog(), || LinkReply::Late(self.node.next_scn(shard)));
        let ids = ids_in(&catalog, Some(part.cluster), &part.documents)?;
        let has_intents = matches!(role, Role::Middle(_) | Role::Coordinator { participants: Some(_), .. });
        let latching =
            if has_intents { Latching::Transaction { owner: None, latches_reads: false } } else { Latching::Plain };
        let footprint = Footprint::writing(ids.iter().cloned());
        let write = self.documents.begin_write(shard, &footprint, latching).await?;
        let attempt = write.attempt().await?;
        if attempt.context.catalog.version != catalog.version {
            return Err(changing().into());
        }
        let PartMerge { outcomes, effects, notes, working } =
            evaluate(&attempt, part.from, (ids, &part.documents), PART_BYTES_MAX).await?;
        let writes = Documents { notes: [notes, part.notes.clone()].concat(), ..attempt.record(effects) };
        if outcomes.len() < part.documents.len() || writes.approximate_bytes() > LINKED_VERSION_BYTES_MAX {
            return Err(Problem::new(ProblemKind::TooLarge, "the documents do not fit into one record").into());
        }
        if !outcomes.iter().all(MergeOutcome::is_merged) {
            return Ok(LinkReply::Merged(outcomes));
        }
        shard.propose_after(after);
        let (is_empty, part) =
            (writes.documents.is_empty() && writes.notes.is_empty(), |writes| Part { writes, reads: Vec::new() });
        let prepared = match role {
            Role::Coordinator { participants, .. } => {
                let (participants, key) = (participants.clone(), None);
                let commit = |writes| {
                    ShardChange::Commit(Box::new(Commit {
                        part: part(writes),
                        participants,
                        key,
                        outcomes: Vec::new(),
                    }))
                };
                let proposed = match is_empty && has_intents {
                    true => self.node.propose_change(shard, commit(writes)).await?,
                    false => attempt.propose_as(writes, working, commit).await?,
                };
                return Ok(if let Proposed::Installed(_) = proposed { LinkReply::Merged(outcomes) } else { late() });
            }
            _ if is_empty => return attempt.propose(writes, working).await.map(|_| LinkReply::Merged(outcomes)),
            Role::First { attempt, coordinator } => {
                Attempt { id: *attempt, coordinator: *coordinator, deadline: later(self.node.next_scn(shard), time) }
            }
            Role::Middle(attempt) => *attempt,
        };
        // The merge documents are not kept in memory, because the attempt may still be aborted.
        Ok(match attempt.propose_as(writes, [], |writes| ShardChange::Prepare(prepared, part(writes))).await? {
            Proposed::Installed(first) => LinkReply::Prepared(prepared, first.scn, outcomes),
            Proposed::Stale => late(),
        })
    }
}

/// Leaves only the members of a group that must still be merged, and says whether there are any. If one has failed, defers all.
fn keep_open(members: &mut Vec<usize>, outcomes: &mut [Option<MergeOutcome>]) -> bool {
    if members.iter().any(|at| outcomes[*at].as_ref().is_some_and(|outcome| !outcome.is_merged())) {
        members.iter().for_each(|at| _ = outcomes[*at].get_or_insert(MergeOutcome::Deferred));
    }
    members.retain(|at| outcomes[*at].is_none());
    !members.is_empty()
}
