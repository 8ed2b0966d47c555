//! Starts all background tasks of a node. Some run once per node, others once per shard. Tasks for the leader of a
//! shard run on every node and wait while another node leads.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::WatchReceiver as _;
use skerry_api::access::Principals as _;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::access::AccessService;
use crate::api::Services;
use crate::consensus::identity::{Identities, Identity};
use crate::documents::sweep::{self, Retention};
use crate::documents::{DocumentService, conflicts};
use crate::membership::MembershipService;
use crate::node::group::Submission;
use crate::node::limits::CLOCK_TOLD_EVERY;
use crate::node::refused::Refused;
use crate::node::{Node, Shard};
use crate::server::limits::{JOIN_PAUSE, PROMISE_PAUSE};
use crate::shard::catalog::MemberStep;
use crate::shard::raft::NodeAddress;
use crate::shard::record::Effect;
use crate::sync::{SyncService, retention};
use crate::transactions::TransactionService;

pub(super) struct Duties {
    pub(super) identities: Identities,
    pub(super) identity: Identity,
    /// The address that peers and clients use for this node; `None` if the operator has not set one.
    pub(super) own_address: Option<NodeAddress>,
    /// For each shard, the queue of evaluated changes that wait for a log record.
    pub(super) submitted: Vec<mpsc::Receiver<Submission>>,
    /// How long the node neither votes nor campaigns after a restart.
    pub(super) wait: Duration,
    pub(super) retention: Retention,
}

pub(super) fn begin(tasks: &mut JoinSet<()>, services: &Services, duties: Duties) {
    let Services { node, transactions, membership, plugins, archive, sync, links, .. } = services;
    let Duties { identities, identity, own_address, submitted, wait, retention } = duties;
    tasks.spawn(introduce(node.clone(), identities, identity));
    tasks.spawn(promise(node.clone()));
    tasks.spawn(compare_histories(node.clone()));
    tasks.spawn(announce(node.clone(), membership.clone(), own_address));
    tasks.spawn(node.clone().watch_fitness());
    tasks.spawn(node.keep_time());
    tasks.spawn(membership.clone().recopy_when_asked());
    tasks.spawn(membership.clone().raise_format());
    if node.peers().founding().secret.is_none() {
        tasks.spawn(services.access.clone().provide_ticket_secret());
    }
    tasks.spawn(services.access.clone().refresh_issuers());
    tasks.spawn(abort_when_locked_out(services.access.clone(), transactions.clone()));
    tasks.spawn(plugins.clone().watch_plugins());
    tasks.spawn(archive.clone().make_bases());
    tasks.spawn(links.clone().connect());
    tasks.spawn(links.clone().share_reports());
    tasks.spawn(links.clone().keep_described());
    tasks.spawn(links.clone().salvage_deleted());
    services
        .lifecycle()
        .duties()
        .into_iter()
        .chain(services.attachments().duties())
        .chain(archive.duties())
        .for_each(|duty| drop(tasks.spawn(duty)));
    tasks.spawn(collect_contacts(services.documents.clone(), sync.clone()));
    for (shard, submitted) in node.shards().iter().zip(submitted) {
        tasks.spawn(node.clone().gather(Arc::clone(shard), submitted));
        tasks.spawn(node.clone().keep_grant(Arc::clone(shard)));
        tasks.spawn(tend(node.clone(), Arc::clone(shard), wait));
        tasks.spawn(membership.clone().steer(Arc::clone(shard)));
        tasks.spawn(archive.clone().archive_log(Arc::clone(shard)));
        tasks.spawn(sweep::delete_old_versions(node.clone(), Arc::clone(shard), retention));
        tasks.spawn(conflicts::build_index(node.clone(), Arc::clone(shard)));
        tasks.spawn(services.queries.clone().advance_indexes(Arc::clone(shard)));
        tasks.spawn(retention::delete_old_entries(node.clone(), Arc::clone(shard), retention.rejoin_window));
        tasks.spawn(sync.clone().wake_polls(Arc::clone(shard)));
        tasks.spawn(plugins.clone().review_views(Arc::clone(shard)));
        tasks.spawn(plugins.clone().audit(Arc::clone(shard)));
        tasks.spawn(transactions.clone().end_intents(Arc::clone(shard)));
        tasks.spawn(transactions.clone().forget_old(Arc::clone(shard)));
        tasks.spawn(transactions.clone().watch_locks(Arc::clone(shard)));
        tasks.spawn(links.clone().index_automerge_ids(Arc::clone(shard)));
        tasks.spawn(links.clone().list_suspects(Arc::clone(shard)));
        tasks.spawn(links.clone().purge_deleted(Arc::clone(shard), retention.rejoin_window));
        if shard.id.get() > 0 {
            tasks.spawn(node.clone().carry_catalog(Arc::clone(shard)));
        }
    }
}

/// Aborts the open transactions of a user who gets blocked, and of a token that gets revoked.
async fn abort_when_locked_out(access: AccessService, transactions: TransactionService) {
    let mut changes = access.changes();
    while changes.changed().await.is_ok() {
        transactions.abort_open(|sender| access.is_locked_out(sender));
    }
}

/// Asks all nodes for the edges that they have heard of, whenever a write needs to know.
async fn collect_contacts(documents: DocumentService, sync: SyncService) {
    loop {
        let names = async { sync.contacts_of_all().await.into_iter().map(|(name, _)| name).collect() };
        documents.provide_contacts(names).await;
    }
}

/// Allows a shard to campaign once the wait after a restart is over, and writes the first record of a new shard.
async fn tend(node: Node, shard: Arc<Shard>, wait: Duration) {
    tokio::time::sleep(wait).await;
    shard.raft.runtime_config().elect(!node.must_not_lead() && node.may_campaign(&shard));
    let mut metrics = shard.raft.server_metrics();
    while shard.state.progress().scn == skerry_model::Scn::ZERO {
        metrics.borrow_and_update();
        if shard.raft.is_leader() {
            match found(&node, &shard).await {
                Ok(()) => return,
                Err(refused) => tracing::debug!(shard = %shard.id, ?refused, "trying again to write the first record"),
            }
            tokio::time::sleep(JOIN_PAUSE).await;
        } else if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Connects to every peer once, even to peers that this node would never need to call. Then every peer knows the id of
/// this node's data folder, and refuses the node if it ever comes back with an empty one. Also stores the list of peers
/// for the next start, and regularly tells each peer this node's time.
async fn introduce(node: Node, identities: Identities, mut identity: Identity) {
    let mut met = BTreeSet::from([node.id()]);
    let mut clock_told = Instant::now();
    loop {
        let members = node.members_heard_of();
        if members != identity.members {
            identity.members = members;
            if let Err(error) = identities.set_own(&identity).await {
                tracing::warn!(%error, "the list of the cluster's nodes could not be stored");
            }
        }
        for (peer, address) in &identity.members {
            if clock_told.elapsed() >= CLOCK_TOLD_EVERY && *peer != node.id() {
                node.peers().tell_clock(*peer).await;
            }
            if !met.contains(peer) {
                node.peers().learn(*peer, address);
                if node.peers().meet(*peer).await.is_ok() {
                    met.insert(*peer);
                }
            }
        }
        if clock_told.elapsed() >= CLOCK_TOLD_EVERY {
            clock_told = Instant::now();
            node.checked_clock().retain(|peer| identity.members.contains_key(&peer));
        }
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

/// Every [`PROMISE_PAUSE`], tells each peer how far this node has come: its applied entries and its last vote in each
/// shard.
async fn promise(node: Node) {
    loop {
        tokio::time::sleep(PROMISE_PAUSE).await;
        let others = node.peers().others().into_iter().filter(|peer| !node.has_left(*peer));
        futures::future::join_all(others.map(|peer| node.peers().promise(peer))).await;
    }
}

/// While a peer has another history, compares with all peers again and again. One that was only behind when it connected may
/// have taken a side since.
async fn compare_histories(node: Node) {
    loop {
        tokio::time::sleep(PROMISE_PAUSE).await;
        if node.peers().histories().diverged_peers().iter().any(|peer| !node.has_left(*peer)) {
            let others = node.peers().others().into_iter().filter(|peer| !node.has_left(*peer));
            futures::future::join_all(others.map(|peer| node.peers().compare_histories(peer))).await;
        }
    }
}

/// If this node has a new address, repeats the request to log it until the catalog has it.
async fn announce(node: Node, membership: MembershipService, own: Option<NodeAddress>) {
    let Some(own) = own else { return };
    while node.members_now().get(&node.id()).is_none_or(|known| *known != own) {
        tokio::time::sleep(PROMISE_PAUSE).await;
        let is_known = node.members_now().contains_key(&node.id());
        if is_known && let Err(problem) = membership.change_members(MemberStep::Move(node.id(), own.clone())).await {
            tracing::debug!(%problem, "the cluster has not logged the new address of this node yet; trying again");
        }
    }
}

async fn found(node: &Node, shard: &Shard) -> Result<(), Refused> {
    node.ensure_leads(shard).await?;
    let founding = node.peers().founding();
    let effect = Effect::Found { cluster: founding.cluster, timeline: founding.timeline };
    node.propose(shard, effect).await.map(|_| ())
}
