//! `/v1/cluster`, all routes below it, and `/readyz`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use openraft::async_runtime::WatchReceiver;
use skerry_api::bodies::{
    Cluster, ClusterName, Drain, HotDocument, Member, NewMember, NodeHealth, Replacement, Shard, Transfer,
};
use skerry_api::custody::{CLOCK, CLOCK_CONFIRMATION, RetentionTime};
use skerry_api::maintenance::{MAINTENANCE, Maintenance, StalledJob};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::{NodeId, Origin};

use crate::api::limits::READY_STALENESS;
use crate::consensus::network::message::HealthReport;
use crate::evaluate::storage_problem;
use crate::fusion::ReaderId;
use crate::membership::MembershipService;
use crate::node::members::answer_of_removed;
use crate::node::{self, Node};
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::{CatalogStep, MemberStep};
use crate::shard::keys::feed;
use crate::shard::raft::NodeAddress;
use crate::shard::read;

pub(super) fn routes(node: Node, membership: MembershipService) -> Router {
    Router::new()
        .route("/v1/cluster/members/{id}", post(add).delete(remove))
        .route("/v1/cluster/members/{id}/drain", post(drain))
        .route("/v1/cluster/members/{id}/replace", post(replace))
        .route("/v1/cluster/transfer-leader", post(transfer))
        .with_state(membership)
        .merge(
            Router::new()
                .route("/v1/cluster", get(show))
                .route("/v1/cluster/name", put(set_name))
                .route("/v1/cluster/hot", get(hot))
                .route(MAINTENANCE, get(maintenance))
                .route(CLOCK, get(clock))
                .route(CLOCK_CONFIRMATION, post(confirm_clock))
                .route("/readyz", get(ready))
                .with_state(node),
        )
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    api.get("/v1/cluster", "Describes the nodes and shards").answers::<Cluster>(200);
    api.put("/v1/cluster/name", "Names this cluster for the linked ones").takes::<ClusterName>().answers_empty(204);
    let mut hot = api.get("/v1/cluster/hot", "Lists documents for which requests have waited within the last minute");
    hot.answers::<Vec<HotDocument>>(200);
    api.get(MAINTENANCE, "Lists the maintenance jobs that wait or fail").answers::<Maintenance>(200);
    api.get(CLOCK, "Shows the time by which data is deleted").answers::<RetentionTime>(200);
    api.post(CLOCK_CONFIRMATION, "Lets the time count that has passed without the cluster").answers_empty(204);
    api.post("/v1/cluster/members/{id}", "Adds a node").takes::<NewMember>().answers_empty(202);
    api.delete("/v1/cluster/members/{id}", "Removes a node").answers_empty(202);
    let mut drain = api.post("/v1/cluster/members/{id}/drain", "Drains a node, or lets it lead shards again");
    drain.takes::<Drain>().answers_empty(202);
    let mut replace = api.post("/v1/cluster/members/{id}/replace", "Replaces a node with a new one");
    replace.takes::<Replacement>().answers_empty(202);
    let mut transfer = api.post("/v1/cluster/transfer-leader", "Transfers a shard to another leader");
    transfer.takes::<Transfer>().answers_empty(204);
    api.get("/readyz", "Succeeds once this node has caught up with all shards").answers_empty(204);
}

async fn clock(State(node): State<Node>) -> Result<Json<RetentionTime>, ProblemResponse> {
    node.newest_catalog().await?;
    Ok(Json(RetentionTime { retention_time: super::milliseconds(node.retention_now()?.millis()) }))
}

async fn confirm_clock(State(node): State<Node>) -> Result<StatusCode, ProblemResponse> {
    node.confirm_clock().await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn set_name(
    State(node): State<Node>,
    JsonBody(ClusterName { name }): JsonBody<ClusterName>,
) -> Result<StatusCode, ProblemResponse> {
    if name == Origin::core() {
        return Err(Problem::new(ProblemKind::Refused, "the name core is reserved: choose another one").into());
    }
    node.change_catalog(CatalogStep::Links(LinkStep::Name(name))).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn show(State(node): State<Node>) -> Result<Json<Cluster>, ProblemResponse> {
    Ok(Json(describe(&node).await?))
}

pub(super) async fn describe(node: &Node) -> Result<Cluster, Problem> {
    let founding = node.peers().founding();
    let (reachable, reports) = tokio::join!(node.reachable(), node.health_of_all());
    // All peers refuse a removed node, so it would report them as down.
    if node.is_removed() {
        return Err(Problem::unavailable(Outcome::NotProposed, answer_of_removed(node.id())));
    }
    let drained = node.shards()[0].state.catalog().members.drained.clone();
    let members = node.members_now();
    let silent: BTreeSet<NodeId> = members.keys().copied().filter(|id| !reachable.contains(id)).collect();
    // Without a quorum, a node still names the last leader that it knew.
    let leads = |shard: &node::Shard, leader: &NodeId| {
        !silent.contains(leader) && shard.is_quorum(&shard.voters().difference(&silent).copied().collect())
    };
    let mut releases = node.releases();
    let members = members.into_iter().map(|(id, address)| Member {
        id,
        version: releases.remove(&id).map(|release| release.version),
        http: address.http,
        node: address.node,
        reachable: reachable.contains(&id),
        drained: drained.contains(&id),
        health: reports.get(&id).map(|report| health(report, &reports)),
    });
    let readers = futures::future::join_all(node.shards().iter().map(|shard| node.readers_of(shard))).await;
    let shards = node.shards().iter().zip(readers).map(|(shard, readers)| {
        let caches = readers.iter().filter_map(|reader| match reader {
            ReaderId::Cache(cache) => Some(cache.http.to_string()),
            ReaderId::Node(_) => None,
        });
        let nodes = readers.iter().filter_map(|reader| match reader {
            ReaderId::Node(node) => Some(*node),
            ReaderId::Cache(_) => None,
        });
        let metrics = shard.raft.metrics().borrow_watched().clone();
        let progress = shard.state.progress();
        let voters: BTreeSet<NodeId> = shard.voters();
        let feed_from = feed::floor::<read::Error>(&shard.state.store()).map_err(|error| storage_problem(&error))?;
        Ok(Shard {
            id: shard.id,
            term: shard.term(),
            leader: metrics.current_leader.filter(|leader| leads(shard, leader)),
            learners: shard.nodes().difference(&voters).copied().collect(),
            voters,
            readers: nodes.collect(),
            caches: caches.collect(),
            last_index: metrics.last_log_index.unwrap_or_default(),
            applied_index: progress.index,
            scn: progress.scn.bits(),
            feed_from: feed_from.bits(),
        })
    });
    Ok(Cluster {
        name: node.catalog_shard().state.catalog().links.name.clone(),
        cluster: founding.cluster,
        timeline: founding.timeline,
        node: node.id(),
        format: node.catalog_shard().state.catalog().format.to_string(),
        members: members.collect(),
        shards: shards.collect::<Result<_, Problem>>()?,
    })
}

fn health(report: &HealthReport, all: &BTreeMap<NodeId, HealthReport>) -> NodeHealth {
    let behind = |(shard, own): (usize, &u64)| {
        all.values().filter_map(|other| other.applied.get(shard)?.checked_sub(*own)).max().unwrap_or_default()
    };
    let lag = report.applied.iter().enumerate().map(behind).fold(0, u64::saturating_add);
    let HealthReport { disk_free, disk_low, disk_hangs, clock_ahead_ms, is_recopying, .. } = *report;
    NodeHealth { lag, disk_free, disk_low, disk_hangs, clock_ahead_ms, recopies: is_recopying }
}

async fn maintenance(State(node): State<Node>) -> Json<Maintenance> {
    let stalled = node.stalled_jobs_of_all().await.into_iter().flat_map(|(node, jobs)| {
        jobs.into_iter().map(move |job| StalledJob {
            name: job.name,
            node,
            shard: job.shard,
            reason: job.reason,
            stalled_ms: job.stalled_ms,
        })
    });
    Json(Maintenance { stalled: stalled.collect() })
}

/// The documents for which reads and writes have waited within the last minute.
async fn hot(State(node): State<Node>) -> Json<Vec<HotDocument>> {
    let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
    let listed = node.hot_documents_of_all().await.into_iter().map(|(node, at, waits)| HotDocument {
        collection: at.collection,
        key: at.key,
        node,
        writes: waits.writes,
        writes_waited_ms: millis(waits.written_after),
        waited_for: waits.reader.map(|reader| reader.to_string()),
        reads: waits.reads,
        reads_waited_ms: millis(waits.read_after),
    });
    Json(listed.collect())
}

async fn add(
    State(membership): State<MembershipService>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<NewMember>,
) -> Result<StatusCode, ProblemResponse> {
    let address = address(body.node, body.http)?;
    membership.change_members(MemberStep::Add(node_id(&id)?, address)).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn remove(
    State(membership): State<MembershipService>,
    Path(id): Path<String>,
) -> Result<StatusCode, ProblemResponse> {
    membership.change_members(MemberStep::Remove(node_id(&id)?)).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn drain(
    State(membership): State<MembershipService>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<Drain>,
) -> Result<StatusCode, ProblemResponse> {
    membership.change_members(MemberStep::Drain(node_id(&id)?, body.drained)).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn replace(
    State(membership): State<MembershipService>,
    Path(id): Path<String>,
    JsonBody(body): JsonBody<Replacement>,
) -> Result<StatusCode, ProblemResponse> {
    let address = address(body.node, body.http)?;
    membership.change_members(MemberStep::Replace { old: node_id(&id)?, new: body.id, address }).await?;
    Ok(StatusCode::ACCEPTED)
}

async fn transfer(
    State(membership): State<MembershipService>,
    JsonBody(body): JsonBody<Transfer>,
) -> Result<StatusCode, ProblemResponse> {
    membership.transfer_leader(body.shard, body.to).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Succeeds once this node has caught up with the leader of every shard.
async fn ready(State(node): State<Node>) -> Result<StatusCode, ProblemResponse> {
    if node.is_leaving() {
        return Err(Problem::unavailable(Outcome::NotProposed, "this node is stopping: ask another one").into());
    }
    if node.is_removed() {
        return Err(Problem::unavailable(Outcome::NotProposed, answer_of_removed(node.id())).into());
    }
    for shard in node.shards() {
        if shard.leader().is_none() {
            let detail = format!("shard {} has no leader", shard.id);
            return Err(Problem::unavailable(Outcome::NotProposed, detail).into());
        }
        // Anybody may ask, so requests share their question to the leader.
        node.be_recent(shard, READY_STALENESS).await?;
    }
    Ok(StatusCode::NO_CONTENT)
}

fn node_id(id: &str) -> Result<NodeId, Problem> {
    let number = id.parse().ok().filter(|number| *number > 0);
    let malformed =
        || Problem::new(ProblemKind::Malformed, format!("the node id is {id:?}, but must be a number from 1"));
    number.map(NodeId::new).ok_or_else(malformed)
}

/// Checks the addresses of a new node: `host:port` of its node port, and the base URL of its HTTP API.
fn address(node: String, http: String) -> Result<NodeAddress, Problem> {
    let malformed = |detail: String| Problem::new(ProblemKind::Malformed, detail);
    let port = node.rsplit_once(':').and_then(|(host, port)| (!host.is_empty()).then(|| port.parse::<u16>()));
    if !matches!(port, Some(Ok(1..))) {
        return Err(malformed(format!("node is {node:?}, but must be host:port")));
    }
    if !http.starts_with("http://") && !http.starts_with("https://") {
        return Err(malformed(format!("http is {http:?}, but must be a URL, for example http://127.0.0.1:7404")));
    }
    Ok(NodeAddress { node, http })
}
