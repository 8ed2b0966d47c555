//! Merges the documents that transactions connect, each group as a whole or not at all.
//!
//! All groups of an answer share one attempt of the two-phase commit in `transactions/mod.rs`. A leader that cannot merge a document
//! logs nothing, and the next attempt leaves that group out. The commit marks the versions as a transaction of this cluster, so a
//! third cluster gets them together too. If the outcome is unknown, the batch is pulled again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Scn, ShardId};
use tokio::time::sleep;

use super::LinkService;
use super::merge::{Arrival, BornDocument, PartMerge, evaluate, ids_in};
use super::message::LinkedKey;
use crate::documents::write_path::Footprint;
use crate::evaluate::limits::{LINKED_VERSION_BYTES_MAX, PART_BYTES_MAX};
use crate::messages::link::{LinkReply, LinkRequest, LinkedPart, MergeOutcome};
use crate::messages::transaction::Role;
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::shard::catalog::links::LinkStep;
use crate::shard::mistake::Mistake;
use crate::shard::record::{Documents, LinkNote};
use crate::shard::transaction::Part;
use crate::sync::limits::JOINT_ROUNDS_MAX;
use crate::sync::link_requests::{changing, unexpected};
use crate::transactions::attempts::{self, AttemptFate, Logged, PartLog, PartVisit, VisitReply, Window, latching};
use crate::transactions::limits::ATTEMPT_PAUSE;

enum GroupOutcome {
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
        let (mut at_once, mut window, mut late) = (groups.len(), Window::FIRST, 0);
        loop {
            groups.retain(|_, members| keep_open(members, outcomes));
            if groups.is_empty() {
                return Ok(());
            }
            let chosen: Vec<_> = groups.values().take(at_once).flatten().copied().collect();
            let addresses: BTreeSet<_> = chosen.iter().map(|at| documents[*at].1.address()).collect();
            let belongs = |key: &LinkedKey| key.answer.written().any(|at| addresses.contains(at));
            let own: Vec<_> = keys.iter().filter(|key| belongs(key)).collect();
            window = window.behind(self.node.shards().iter().map(|shard| shard.state.progress().scn));
            let found = match self.attempt(*arrival, (documents, &chosen), &own, window).await {
                Ok(GroupOutcome::Committed(found)) => {
                    keys.retain(|key| !belongs(key));
                    found
                }
                Ok(GroupOutcome::Failed(found)) => found,
                Ok(GroupOutcome::Late(_)) if late == JOINT_ROUNDS_MAX => return Err(changing()),
                Ok(GroupOutcome::Late(reached)) => {
                    (at_once, window, late) = (at_once.div_ceil(2), window.longer(reached), late + 1);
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
        window: Window,
    ) -> Result<GroupOutcome, Problem> {
        let mut parts: BTreeMap<ShardId, Vec<usize>> = BTreeMap::new();
        for &at in chosen {
            parts.entry(self.node.shard_of(&documents[at].1.collection, &documents[at].1.key).id).or_default().push(at);
        }
        let (shards, coordinator) = (Vec::from_iter(parts.keys().copied()), parts.len() - 1);
        let mut visited = Vec::with_capacity(parts.len());
        for (at, (shard, positions)) in parts.iter().enumerate() {
            let keys = if at == coordinator { keys } else { &[] };
            let notes = keys.iter().map(|key| key.note()).chain(is_piece.then_some(LinkNote::Piece)).collect();
            let documents = positions.iter().map(|at| documents[*at].clone()).collect();
            visited
                .push((Arc::clone(self.own_shard(*shard)?), Arc::new(LinkedPart { cluster, from, documents, notes })));
        }
        let service = self.clone();
        let visit = move |PartVisit { part, role, window: Window { after, time }, .. }| {
            let (service, (shard, part)) = (service.clone(), visited[part].clone());
            async move { service.ask_leader(&shard, LinkRequest::MergePart { part, role, after, time }).await }
        };
        let attempts::Attempted { earlier, last, fate } =
            attempts::commit(&self.documents, shards, window, visit).await;
        let mut found = Vec::new();
        for (reply, positions) in earlier.into_iter().chain([last?]).zip(parts.into_values()) {
            match reply {
                LinkReply::Prepared(.., outcomes) | LinkReply::Merged(outcomes) => {
                    found.extend(positions.into_iter().zip(outcomes));
                }
                LinkReply::Late(reached) => return Ok(GroupOutcome::Late(reached)),
                _ => return Err(unexpected()),
            }
        }
        match fate {
            AttemptFate::Committed => Ok(GroupOutcome::Committed(found)),
            AttemptFate::Aborted => {
                Ok(GroupOutcome::Failed(found.into_iter().filter(|(_, it)| !it.is_merged()).collect()))
            }
            AttemptFate::InDoubt(_) => Err(unexpected()),
        }
    }

    /// Merges one part as the leader of its shard. It logs nothing unless all documents are merged.
    pub(super) async fn merge_part_here(
        &self,
        shard: &Shard,
        part: &LinkedPart,
        role: &Role,
        Window { after, time }: Window,
    ) -> Result<LinkReply, Refused> {
        self.node.ensure_leads(shard).await?;
        let catalog = shard.state.catalog();
        let ids = ids_in(&catalog, Some(part.cluster), &part.documents)?;
        let footprint = Footprint::writing(ids.iter().cloned());
        let write = self.documents.begin_write(shard, &footprint, latching(Some(role))).await?;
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
        let log = PartLog::of(role, self.node.next_scn(shard), time);
        let logged = match (log, writes.documents.is_empty() && writes.notes.is_empty()) {
            (PartLog::Prepare(_), true) => {
                return attempt.propose(writes, working).await.map(|_| LinkReply::Merged(outcomes));
            }
            // The intents of the participants need a decision.
            (PartLog::Commit(Some(_), _), true) => {
                log.logged(&self.node.propose_change(shard, log.change(Part { writes, reads: Vec::new() }, &[])).await?)
            }
            _ => log.propose(&attempt, writes, working).await?,
        };
        Ok(match logged {
            Logged::Prepared(attempt, scn, _) => LinkReply::Prepared(attempt, scn, outcomes),
            Logged::Committed => LinkReply::Merged(outcomes),
            _ => LinkReply::Late(self.node.next_scn(shard)),
        })
    }
}

impl VisitReply for LinkReply {
    fn logged(&mut self, is_coordinator: bool) -> Logged {
        match self {
            Self::Prepared(attempt, scn, _) => Logged::Prepared(*attempt, *scn, Vec::new()),
            Self::Merged(outcomes) if !outcomes.iter().all(MergeOutcome::is_merged) => Logged::Refused,
            Self::Merged(_) if is_coordinator => Logged::Committed,
            Self::Merged(_) => Logged::Empty,
            Self::Late(_) => Logged::Refused,
            _ => Logged::Unknown,
        }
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
