//! Computes what must be written to make a survivor the only member of its cluster. This code itself reads and writes
//! no files.

use std::collections::{BTreeMap, BTreeSet};

use openraft::EntryPayload;
use openraft::vote::RaftLeaderId;
use skerry_model::ids::shard_of;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, ClusterId, NodeId, Scn, Secret, ShardId, Timeline};

use super::partial::Torn;
use super::{AccessList, Choices, Error, Inheritance, Shard, Survivor};
use crate::consensus::identity::Identity;
use crate::consensus::network::hello::Founding;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::catalog::change::{CatalogChange, SettingStep};
use crate::shard::catalog::custody::{Ancestor, CustodyStep};
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::{Catalog, CatalogStep, MemberStep};
use crate::shard::format::Format;
use crate::shard::keys::clock::ClockEvent;
use crate::shard::keys::stranded::TornDocuments;
use crate::shard::log_effect::{LogEffect, LogRecord, RepeatableEffect};
use crate::shard::raft::{Entry, LogId, Membership, NodeAddress, Vote};
use crate::shard::record::Effect;

/// The cluster with its only member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SoleCluster {
    pub(super) node: NodeId,
    pub(super) address: NodeAddress,
    pub(super) cluster: ClusterId,
    pub(super) timeline: Timeline,
    /// Whether edges send again those of their changes that this folder lacks.
    pub(super) replay_edges: bool,
}

/// Everything that must be written.
#[derive(Debug, Clone)]
pub(super) struct Plan {
    pub(super) sole: SoleCluster,
    /// The former members. Their ids are never used again.
    pub(super) removed: BTreeSet<NodeId>,
    /// Who has access after the recovery.
    pub(super) access: AccessList,
    /// The new end of the log, for each shard that must change.
    pub(super) endings: BTreeMap<ShardId, Ending>,
}

/// The entries that are added to a shard's log, in a new term that is led by the remaining node.
#[derive(Debug, Clone)]
pub(super) struct Ending {
    pub(super) vote: Vote,
    pub(super) entries: Vec<Entry>,
}

/// Everything that a plan depends on, apart from the folder.
pub(super) struct Given<'a> {
    pub(super) choices: &'a Choices,
    pub(super) inheritance: &'a Inheritance,
    /// A new secret for receipts. With it, only administrators keep their access.
    pub(super) secret: Option<Secret>,
    pub(super) torn: &'a [Torn],
    /// The last SCN before the recovery.
    pub(super) last: Scn,
    /// In milliseconds since 1970.
    pub(super) now_ms: u64,
}

impl Given<'_> {
    /// The SCN that the new records propose.
    fn now(&self) -> Scn {
        Scn::at_millis(self.now_ms).max(self.choices.after)
    }
}

/// The plan for a recovery on this timeline.
///
/// # Errors
/// [`Error::Empty`], [`Error::NoMember`], [`Error::Disagree`] and [`Error::LastTerm`]: another survivor must be
/// recovered.
pub(super) fn plan(survivor: &Survivor, timeline: Timeline, given: &Given<'_>) -> Result<Plan, Error> {
    let Given { choices, inheritance, secret, .. } = *given;
    let now = given.now();
    let sole = sole(survivor, timeline, choices)?;
    let catalog = survivor.shards.first().ok_or(Error::Empty { shard: ShardId::new(0) })?;
    let (ahead, mut steps) = (steps_ahead(catalog, &survivor.shards)?, Vec::new());
    let reached = ahead.iter().fold(catalog.reached.catalog.clone(), |catalog, step| catalog.after_change(step));
    let members = &reached.members;
    if members.is_gone(sole.node) {
        // A node that still votes may be the only one with data. Nodes of older formats would not take back its removal.
        let votes = survivor.shards.iter().any(|shard| shard.reached.membership.voter_ids().any(|id| id == sole.node));
        if !votes || reached.format < Format::LINKED_TRANSACTIONS {
            return Err(Error::NoMember { node: sole.node });
        }
        steps.push(CatalogStep::Members(MemberStep::Add(sole.node, sole.address.clone())));
    }
    let removed = survivor.others();
    let still_wanted = removed.iter().filter(|node| !members.is_gone(**node));
    steps.extend(still_wanted.map(|node| CatalogStep::Members(MemberStep::Remove(*node))));
    if choices.new_cluster.is_some() && reached.archive.is_some() {
        steps.push(CatalogStep::SetArchive(None));
    }
    if reached.links.own.is_some_and(|own| (own.cluster, own.timeline) != (sole.cluster, timeline)) {
        let (cluster, pauses) = (sole.cluster, secret.is_some());
        steps.push(CatalogStep::Links(LinkStep::Restored { cluster, timeline, pauses }));
    }
    let credentials = &catalog.reached.credentials;
    let chosen =
        secret.map_or_else(|| credentials.revoke_enrolment_tokens(), |secret| credentials.revoke_non_admins(secret));
    let mut revocations = Vec::from_iter(chosen.into_iter().map(LogEffect::from));
    let mut remaining = credentials.clone();
    revocations.iter().for_each(|effect| remaining.apply(effect));
    for timeline in &inheritance.later_access {
        let ended = remaining.revoke_ended(timeline, credentials);
        ended.iter().for_each(|effect| remaining.apply(effect));
        revocations.extend(ended);
    }
    let versions = std::iter::successors(Some(catalog.reached.catalog.version.next()), |last| Some(last.next()));
    let is_new = |shard: &Shard| timeline != survivor.timeline && shard.reached.line != Some((sole.cluster, timeline));
    let descent = if is_new(catalog) { descent(survivor, &reached, &sole, given) } else { Vec::new() };
    let steps = ahead.into_iter().chain(steps.into_iter().map(CatalogChange::from)).chain(descent);
    let steps = versions.zip(steps).map(|(version, step)| step.into_effect(version));
    let mut catalog_effects: Vec<_> = steps.chain(revocations).collect();
    let restored = ClockEvent::Restored { now_ms: given.now_ms, last_ms: given.last.millis() };
    catalog_effects.extend(is_new(catalog).then(|| RepeatableEffect::Clock(restored).into()));
    let mut endings = BTreeMap::new();
    for shard in &survivor.shards {
        let last = shard.reached.last.ok_or(Error::Empty { shard: shard.id })?;
        let mut effects = if shard.id == catalog.id { catalog_effects.clone() } else { Vec::new() };
        let torn = given.torn.iter().filter(|_| is_new(shard));
        effects.extend(torn.filter_map(|torn| listing(survivor, shard.id, torn, given.now_ms)));
        if !is_done(shard, &sole) || !effects.is_empty() {
            endings.insert(shard.id, ending(shard, last, &sole, &effects, now)?);
        }
    }
    Ok(Plan { sole, removed, access: remaining.access(now.millis()), endings })
}

/// The steps that say where the new timeline comes from. The only member runs this release, so they may need its format.
fn descent(survivor: &Survivor, reached: &Catalog, sole: &SoleCluster, given: &Given<'_>) -> Vec<CatalogChange> {
    let parent = Ancestor { cluster: survivor.cluster, timeline: survivor.timeline, left: given.now() };
    let step = if sole.cluster == parent.cluster { CustodyStep::Restored(parent) } else { CustodyStep::Copied(parent) };
    let raise = (reached.format < Format::CUSTODY).then(|| CatalogStep::RaiseFormat(Format::CUSTODY).into());
    let store = given.inheritance.file_store.clone().map(|store| match store.is_default {
        true => FileStore { owner: (sole.timeline, given.now_ms), holder: Some(sole.node), ..store },
        false => store,
    });
    let store = store.map(|store| SettingStep::SetFileStore(store).into());
    raise.into_iter().chain([SettingStep::Custody(step).into()]).chain(store).collect()
}

/// The effect that lists a shard's documents of a torn transaction. `None` if the shard has none.
fn listing(survivor: &Survivor, shard: ShardId, torn: &Torn, now_ms: u64) -> Option<LogEffect> {
    const NAMED_MAX: usize = 10;
    let shards = u16::try_from(survivor.shards.len()).expect("a cluster has at most a few shards");
    let is_here = |at: &&Address| shard_of(&at.collection, &at.key, shards) == shard;
    let documents = BTreeSet::from_iter(torn.documents.iter().filter(is_here).cloned());
    let named = Vec::from_iter(torn.documents.iter().take(NAMED_MAX).map(ToString::to_string)).join(", ");
    let more = if torn.documents.len() > NAMED_MAX { " and others" } else { "" };
    let description = format!("check {named}{more}, whose earlier values `skerry get --as-of {}` shows", torn.before);
    let time_ms = i64::try_from(now_ms).unwrap_or(i64::MAX);
    (!documents.is_empty())
        .then(|| RepeatableEffect::ListTorn(TornDocuments { documents, description, time_ms }).into())
}

fn sole(survivor: &Survivor, timeline: Timeline, choices: &Choices) -> Result<SoleCluster, Error> {
    let node = survivor.node();
    let added = survivor.shards.iter().find_map(|shard| shard.reached.catalog.members.added.get(&node));
    let in_groups = || survivor.shards.iter().find_map(|shard| shard.reached.membership.get_node(&node));
    let address = choices.address.as_ref().or(added).or_else(in_groups);
    let address = address.ok_or(Error::NoMember { node })?.clone();
    let cluster = choices.new_cluster.unwrap_or(survivor.cluster);
    Ok(SoleCluster { node, address, cluster, timeline, replay_edges: choices.replay_edges })
}

/// Whether nothing has to be written to a shard.
fn is_done(shard: &Shard, sole: &SoleCluster) -> bool {
    let is_alone = shard.reached.membership == sole.membership();
    is_alone && shard.reached.line == Some((sole.cluster, sole.timeline))
}

/// The catalog steps that another shard has in this folder, but not shard 0. They were committed, since other shards
/// get each step from shard 0.
fn steps_ahead(catalog: &Shard, shards: &[Shard]) -> Result<Vec<CatalogChange>, Error> {
    let mut ahead: BTreeMap<CatalogVersion, CatalogChange> = BTreeMap::new();
    for shard in shards {
        for (version, step) in &shard.reached.steps {
            let known = catalog.reached.steps.get(version).or_else(|| ahead.get(version));
            if known.is_some_and(|known| known != step) {
                return Err(Error::Disagree { shard: shard.id, version: *version });
            }
            if *version > catalog.reached.catalog.version {
                ahead.insert(*version, step.clone());
            }
        }
    }
    Ok(ahead.into_values().collect())
}

fn ending(shard: &Shard, last: LogId, sole: &SoleCluster, effects: &[LogEffect], now: Scn) -> Result<Ending, Error> {
    let voted = shard.vote.map_or(0, |vote| vote.leader_id.term);
    let term = voted.max(last.leader_id.term).checked_add(1).ok_or(Error::LastTerm { shard: shard.id })?;
    let vote = Vote::new_committed(term, sole.node);
    let found = Effect::Found { cluster: sole.cluster, timeline: sole.timeline };
    let format = shard.reached.catalog.format;
    let records = std::iter::once(found.into()).chain(effects.iter().cloned()).map(|effect: LogEffect| {
        LogRecord { format: format.max(effect.traits().since), proposed: now, effect }.encode()
    });
    let group = EntryPayload::Membership(sole.membership());
    let payloads = std::iter::once(group).chain(records.map(EntryPayload::Normal));
    let entry = |(index, payload)| Entry { log_id: LogId::new(vote.leader_id.to_committed(), index), payload };
    Ok(Ending { vote, entries: (last.index + 1..).zip(payloads).map(entry).collect() })
}

impl SoleCluster {
    fn membership(&self) -> Membership {
        let nodes = BTreeMap::from([(self.node, self.address.clone())]);
        Membership::new(vec![BTreeSet::from([self.node])], nodes).expect("the only voter is among the nodes")
    }

    /// The identity of the recovered folder.
    pub(super) fn identity(&self, before: Identity) -> Identity {
        let members = BTreeMap::from([(self.node, self.address.clone())]);
        let founding = before.founding.map(|founding| Founding {
            cluster: self.cluster,
            timeline: self.timeline,
            replay_edges: self.replay_edges,
            members: members.clone().into_iter().collect(),
            ..founding
        });
        Identity { founding, members, recovering: None, ..before }
    }
}
