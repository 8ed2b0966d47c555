//! The nodes of the cluster. Shard 0 logs which nodes are wanted. The leader of each shard then changes its Raft group
//! step by step until the group has these nodes.

pub mod limits;
mod plan;
mod recopy;
mod upgrade;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::ChangeMembers;
use openraft::async_runtime::{Instant as _, WatchReceiver};
use plan::{Group, GroupStep};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{NodeId, ShardId, Term};
use tokio::time::{Instant, timeout};

use crate::consensus::network::adapter::Lease as _;
use crate::consensus::network::message::{Lane, Request, Response};
use crate::consensus::quorum;
use crate::membership::limits::{HAND_OVER_TIMEOUT, HEARD_WITHIN, STEER_PAUSE, STOP_GRACE};
use crate::node::Node;
use crate::node::leadership::Leadership;
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::members::WantedNode;
use crate::node::shard::Shard;
use crate::shard::catalog::{self, Catalog, MemberStep};

/// How long a node leads a shard before it hands it over to the preferred node. That node may have just come back and
/// may fail again.
const SPREAD_AFTER: Duration = Duration::from_secs(10);

/// Changes which nodes make up the cluster, and which node leads a shard. Cheap to clone.
#[derive(Clone)]
pub struct MembershipService(Node);

impl MembershipService {
    pub fn new(node: Node) -> Self {
        Self(node)
    }

    /// The nodes that are wanted in a shard's group. Shard 0 keeps a node until all other shards have removed it:
    /// without shard 0 the node would no longer get the catalog, and would change the groups that it leads by an old
    /// one.
    fn wanted_in(&self, shard: &Shard, catalog: &Catalog) -> BTreeMap<NodeId, WantedNode> {
        let mut wanted = self.0.wanted(catalog);
        if shard.id != self.0.catalog_shard().id {
            return wanted;
        }
        let others = &self.0.shards()[1..];
        for (node, address) in shard.addresses() {
            // A node stays if it was being replaced and its successor is now removed instead.
            let stays = wanted.get(&node).is_some_and(|it| it.until.is_none_or(|node| !wanted.contains_key(&node)));
            if !stays && catalog.members.is_leaving(node) && others.iter().any(|other| other.may_hold(node)) {
                wanted.insert(node, WantedNode { address, drained: false, until: None, leaves: true });
            }
        }
        wanted
    }

    /// Logs a change of the wanted nodes. The Raft groups follow later; [`Shard::nodes`] shows their state.
    ///
    /// # Errors
    /// A problem if the change is not allowed, for example because the remaining nodes that answer are no majority.
    pub async fn change_members(&self, step: MemberStep) -> Result<(), Problem> {
        self.0.newest_catalog().await?;
        let catalog = self.0.catalog_shard().state.catalog();
        let wanted = self.0.wanted(&catalog);
        let refused = |detail: String| Err(Problem::new(ProblemKind::Refused, detail));
        let leaves = match &step {
            MemberStep::Remove(node) => Some(*node),
            _ => None,
        };
        let known = match &step {
            // Repeated requests for a replacement or removal succeed.
            MemberStep::Replace { old, new, .. } if catalog.members.replaced.get(old) == Some(new) => None,
            MemberStep::Remove(node) if catalog.members.is_leaving(*node) => None,
            MemberStep::Drain(node, _)
            | MemberStep::Move(node, _)
            | MemberStep::Replace { old: node, .. }
            | MemberStep::Remove(node) => Some(*node),
            MemberStep::Add(..) => None,
        };
        if let Some(node) = known.filter(|node| !wanted.contains_key(node)) {
            return Err(catalog::Error::NoNode(node).into());
        }
        if let MemberStep::Drain(node, true) = &step
            && wanted.iter().all(|(other, wanted)| other == node || wanted.drained)
        {
            return refused(format!("node {node} is the last node that may lead: allow another node to lead first"));
        }
        let comes = match &step {
            MemberStep::Add(node, address) => wanted.get(node).filter(|known| known.address != *address).map(|_| node),
            MemberStep::Replace { old, new, .. } => {
                let is_said_again = catalog.members.replaced.get(old) == Some(new);
                (!is_said_again && wanted.contains_key(new)).then_some(new)
            }
            MemberStep::Remove(_) | MemberStep::Drain(..) | MemberStep::Move(..) => None,
        };
        if let Some(node) = comes {
            return refused(format!("node {node} is already part of this cluster: choose an id that no node ever had"));
        }
        // A replaced node may leave its address to its successor.
        let taken = match &step {
            MemberStep::Add(node, address) => Some((node, address, node)),
            MemberStep::Replace { old, new, address } => Some((new, address, old)),
            MemberStep::Remove(_) | MemberStep::Drain(..) | MemberStep::Move(..) => None,
        };
        if let Some((node, address, except)) = taken
            && let Some(other) = wanted.iter().find_map(|(other, wanted)| {
                (other != node && other != except && wanted.address.node == address.node).then_some(other)
            })
        {
            return refused(format!(
                "{} is the address of node {other}: start node {node} at another one",
                address.node
            ));
        }
        if let Some(leaves) = leaves.filter(|leaves| wanted.contains_key(leaves)) {
            let stay = self.0.members_now().into_keys();
            let rest: BTreeSet<NodeId> = stay.filter(|node| *node != leaves).collect();
            let up = self.0.reachable().await;
            if !quorum::is_quorum(std::slice::from_ref(&rest), &up) {
                let up = rest.intersection(&up).count();
                return refused(format!(
                    "without node {leaves}, {up} of {} nodes answer, which is no majority: start the other nodes first",
                    rest.len()
                ));
            }
        }
        if let MemberStep::Remove(leaves) | MemberStep::Replace { old: leaves, .. } = step
            && wanted.contains_key(&leaves)
        {
            // Also removes the nodes that this one has replaced. Otherwise they would be wanted again once it is gone.
            let replaced = catalog.members.replaced.iter().filter(|(_, successor)| **successor == leaves);
            for (old, _) in replaced.filter(|(old, _)| self.0.shards().iter().all(|shard| !shard.nodes().contains(old)))
            {
                self.0.change_catalog(catalog::CatalogStep::Members(MemberStep::Remove(*old))).await?;
            }
        }
        self.0.change_catalog(catalog::CatalogStep::Members(step)).await
    }

    /// Hands a shard's leadership to a node, and waits until it leads.
    ///
    /// # Errors
    /// A problem if the node cannot lead the shard, or does not lead it in time.
    pub async fn transfer_leader(&self, shard: ShardId, to: NodeId) -> Result<(), Problem> {
        let Some(shard) = self.0.shard(shard).cloned() else {
            return Err(Problem::new(ProblemKind::Refused, format!("there is no shard {shard}")));
        };
        if !shard.voters().contains(&to) {
            return Err(Problem::new(ProblemKind::Refused, format!("node {to} has no vote in shard {}", shard.id)));
        }
        // Checked first, because a leader gives up leadership even if its successor is down.
        if !self.0.reachable().await.contains(&to) {
            return Err(Problem::new(ProblemKind::Refused, format!("node {to} does not answer")));
        }
        if !self.0.unfit_to_lead(&shard, BTreeSet::from([to])).await.is_empty() {
            let detail = format!(
                "node {to} must not lead: its disk is nearly full, its clock is wrong, or other nodes cannot reach it"
            );
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        let deadline = Instant::now() + PROPOSAL_TIMEOUT;
        while shard.leader() != Some(to) {
            if Instant::now() >= deadline {
                let detail = format!("shard {} is still led by another node: try again", shard.id);
                return Err(Problem::unavailable(Outcome::Unknown, detail));
            }
            let here = || async {
                shard.hand_over(to).await;
                Ok(())
            };
            let answer = |response| matches!(response, Response::HandedOver).then_some(Ok(()));
            self.0.at_leader(&shard, (Lane::Control, PROPOSAL_TIMEOUT), here, || Request::HandOver(to), answer).await?;
            tokio::time::sleep(STEER_PAUSE).await;
        }
        Ok(())
    }

    /// Manages the Raft group of one shard until the node stops. While this node leads the shard, it changes the group
    /// one step at a time. The task also stops a node from campaigning if it must not lead or is no longer in the
    /// group.
    pub async fn steer(self, shard: Arc<Shard>) {
        // The term and when this node began to lead in it. A node that leads again in a new term starts from 0, because
        // an operator may have made it the leader.
        let mut leads_since: Option<(Term, Instant)> = None;
        let (mut led_at, mut flushed_at) = (Instant::now(), Instant::now());
        let mut leadership = Leadership::default();
        loop {
            tokio::time::sleep(STEER_PAUSE).await;
            shard.fetches.forget_idle();
            leadership.look(&shard);
            if !self.0.disk_hangs() {
                self.0.cut_log(&shard, &mut flushed_at).await;
            }
            let catalog = self.0.catalog_shard().state.catalog();
            // Each of them may become the leader, and this node must be able to forward requests to it. The Raft group has
            // the addresses at which nodes were added, the catalog has the present ones.
            for (node, address) in shard.addresses().into_iter().chain(self.0.members_now()) {
                self.0.peers().learn(node, &address);
            }
            let is_gone = catalog.members.is_gone(self.0.id()) && !shard.nodes().contains(&self.0.id());
            let is_held_back = is_gone || self.0.holds_back(&shard, &mut led_at).await;
            shard.raft.runtime_config().elect(!is_held_back && self.0.may_campaign(&shard));
            if !shard.raft.is_leader() {
                leads_since = None;
                continue;
            }
            let term = shard.term();
            let (_, since) =
                *leads_since.take_if(|(led, _)| *led == term).get_or_insert_with(|| (term, Instant::now()));
            leads_since = Some((term, since));
            if !self.may_steer(&shard, &catalog) {
                continue;
            }
            let wanted = self.wanted_in(&shard, &catalog);
            let mut group = shard.group();
            group.preferred = (since.elapsed() >= SPREAD_AFTER).then(|| self.preferred(&shard, &wanted)).flatten();
            let mut step = plan::next(&wanted, &group);
            if self.0.is_unfit_for(&shard) || matches!(step, Some(GroupStep::HandOver(_))) {
                group.unfit = self.0.unfit_to_lead(&shard, shard.voters()).await;
                step = plan::next(&wanted, &group);
            }
            // A node whose disk hangs cannot store a vote, so the others must be able to elect a leader without it.
            let others = || group.matched.keys().copied().filter(|node| *node != self.0.id()).collect();
            if let Some(step) = step.filter(|_| !self.0.disk_hangs() || shard.is_quorum(&others())) {
                tracing::info!(shard = %shard.id, ?step, "changing the Raft group");
                shard.carry_out(step).await;
            }
        }
    }

    /// Whether this node's catalog is new enough to change a group that it leads. A new node can lead a shard before it
    /// has the catalog. It would then take the first nodes of the cluster for the wanted ones.
    fn may_steer(&self, shard: &Shard, catalog: &Catalog) -> bool {
        let is_of_it = || self.0.wanted(catalog).contains_key(&self.0.id()) || catalog.members.is_leaving(self.0.id());
        catalog.version >= shard.state.progress().catalog && is_of_it()
    }

    /// Prepares this node for a stop: hands over all shards that it leads, and waits for the writes in progress. So
    /// clients get their answers, and no shard needs an election.
    pub async fn hand_over_all(&self) {
        let catalog = self.0.catalog_shard().state.catalog();
        let handing = self.0.shards().iter().map(|shard| async {
            let mut wanted = self.wanted_in(shard, &catalog);
            wanted.entry(self.0.id()).and_modify(|own| own.drained = true);
            let is_leader = shard.raft.is_leader();
            if let Some(GroupStep::HandOver(to)) = is_leader.then(|| plan::next(&wanted, &shard.group())).flatten() {
                shard.hand_over(to).await;
            }
            let everything = u32::try_from(shard.room_bytes).expect("limits.rs keeps it small");
            // Writes that take longer are answered with an unknown outcome.
            let _ = timeout(HAND_OVER_TIMEOUT, shard.room.acquire_many(everything)).await;
        });
        futures::future::join_all(handing).await;
        tokio::time::sleep(STOP_GRACE).await;
    }

    /// The node that should lead a shard, if this node leads more shards than its share. Shards are assigned to the
    /// nodes in turn.
    fn preferred(&self, shard: &Shard, wanted: &BTreeMap<NodeId, WantedNode>) -> Option<NodeId> {
        let may: Vec<NodeId> = wanted.iter().filter(|(_, wanted)| !wanted.drained).map(|(node, _)| *node).collect();
        let led = self.0.shards().iter().filter(|shard| shard.raft.is_leader()).count();
        let leads_too_much = !may.is_empty() && led > self.0.shards().len().div_ceil(may.len());
        leads_too_much.then(|| may[usize::from(shard.id.get()) % may.len()])
    }
}

impl Shard {
    fn group(&self) -> Group {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let membership = metrics.membership_config.membership();
        let last = metrics.last_log_index.unwrap_or_default();
        let replicated = metrics.replication.unwrap_or_default();
        let heard = metrics.heartbeat.unwrap_or_default();
        // Leaves out nodes that do not answer now, so that leadership never goes to a node that is down.
        let answers = |node: &NodeId| {
            let last = heard.get(node).copied().flatten();
            last.is_some_and(|last| last.into_inner().elapsed() < HEARD_WITHIN)
        };
        let matched = replicated.into_iter().filter_map(|(node, at)| Some((node, at?.index)));
        let matched = matched.filter(|(node, _)| answers(node));
        Group {
            leader: metrics.id,
            configurations: membership.get_joint_config().clone(),
            nodes: membership.nodes().map(|(node, _)| *node).collect(),
            matched: matched.chain([(metrics.id, last)]).collect(),
            last,
            preferred: None,
            unfit: BTreeSet::new(),
        }
    }

    /// Asks openraft to hand the leadership over, and waits up to [`HAND_OVER_TIMEOUT`] until this node no longer
    /// leads. The caller must check who leads afterwards. Requests in progress are still answered, and later ones go to
    /// the new leader.
    pub async fn hand_over(&self, to: NodeId) {
        self.grants.end(self.term()).await;
        if let Err(error) = self.raft.trigger().transfer_leader(to).await {
            return tracing::warn!(shard = %self.id, %to, %error, "the leadership was not handed over");
        }
        let mut metrics = self.raft.metrics();
        let leads_no_longer = async { while self.raft.is_leader() && metrics.changed().await.is_ok() {} };
        if timeout(HAND_OVER_TIMEOUT, leads_no_longer).await.is_err() {
            tracing::warn!(shard = %self.id, %to, "the other node did not take over the leadership in time");
        }
    }

    /// Carries out one step. After an error, the next round finds the same step again.
    async fn carry_out(&self, step: GroupStep) {
        let done = match step {
            GroupStep::HandOver(to) => return self.hand_over(to).await,
            GroupStep::AddLearner(node, address) => {
                timeout(PROPOSAL_TIMEOUT, self.raft.add_learner(node, address, false)).await
            }
            GroupStep::SetVoters(voters) => {
                if !voters.contains(&self.raft.metrics().borrow_watched().id) {
                    // A node that becomes the only voter elects itself without waiting for the end of this leader's lease.
                    self.grants.end(self.term()).await;
                }
                let change = ChangeMembers::ReplaceAllVoters(voters);
                timeout(PROPOSAL_TIMEOUT, self.raft.change_membership(change, true)).await
            }
            GroupStep::Remove(node) => {
                let change = ChangeMembers::RemoveNodes(BTreeSet::from([node]));
                timeout(PROPOSAL_TIMEOUT, self.raft.change_membership(change, true)).await
            }
        };
        match done {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => tracing::warn!(shard = %self.id, %error, "the Raft group did not change; trying again"),
            Err(_elapsed) => tracing::warn!(shard = %self.id, "the Raft group did not change in time; trying again"),
        }
    }
}
