//! `/v1/enrol`, `/v1/replicas` and the routes below it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::map_request;
use axum::routing::{get, post};
use schemars::JsonSchema;
use serde::Deserialize;
use skerry_api::bodies::{Cluster, Enrol, Enrolled, Member, NewLink, Replica, ReplicaKind, ReplicaState};
use skerry_api::extract::{Named, Parameters};
use skerry_api::openapi::OpenApi;
use skerry_api::payload::JsonBody;
use skerry_api::problem::ProblemResponse;
use skerry_api::respond::Json;
use skerry_api::selectors::{AllReplicas, WithSelectors};
use skerry_channel::rights::Rights;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, NodeId, Origin};

use super::{Services, cluster, milliseconds};
use crate::api::limits::{BEHIND_ENTRIES, EDGE_SILENT_AFTER, ENROL_BYTES_MAX};
use crate::links::limits::BEHIND_AFTER;
use crate::messages::sync::Contact;
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::{CatalogStep, EdgeCommand, MemberStep};
use crate::shard::keys::block::Subject;
use crate::shard::keys::edge::StoredEdge;
use crate::shard::keys::edge_control::EdgeControl;
use crate::sync::SyncService;

/// The route for new edges. Anybody can ask, so requests are not logged.
pub(super) fn enrolment(services: Services) -> Router {
    Router::new().route("/v1/enrol", post(enrol).route_layer(map_request(with_whole_body))).with_state(services)
}

/// Waits for the whole body. Otherwise slow clients without credentials could occupy all memory for large requests.
pub(super) async fn with_whole_body(request: Request) -> Result<Request, ProblemResponse> {
    let (parts, body) = request.into_parts();
    let refused = |_| {
        Problem::new(ProblemKind::TooLarge, format!("the body is incomplete or longer than {ENROL_BYTES_MAX} bytes"))
    };
    let whole = to_bytes(body, ENROL_BYTES_MAX).await.map_err(refused)?;
    Ok(Request::from_parts(parts, Body::from(whole)))
}

pub(super) fn routes(services: Services) -> Router {
    let steering = |command| post(move |services, name| steer(services, name, command));
    let blocking = |blocked| post(move |services, name| set_blocked(services, name, blocked));
    Router::new()
        .route("/v1/replicas", get(list).post(link))
        .route("/v1/replicas/{name}", get(show).delete(remove))
        .route("/v1/replicas/{name}/pause", steering(Command::Pause))
        .route("/v1/replicas/{name}/resume", steering(Command::Resume))
        .route("/v1/replicas/{name}/recopy", steering(Command::Recopy))
        .route("/v1/replicas/{name}/retire", post(retire))
        .route("/v1/replicas/{name}/block", blocking(true))
        .route("/v1/replicas/{name}/unblock", blocking(false))
        .with_state(services)
}

pub(super) fn describe_routes(api: &mut OpenApi) {
    const NOT_FOUND: &[ProblemKind] = &[ProblemKind::ReplicaNotFound];
    api.post("/v1/enrol", "Enrols an edge").takes::<Enrol>().answers::<Enrolled>(200);
    api.get("/v1/replicas", "Lists all nodes, linked clusters and edges").answers::<AllReplicas>(200);
    api.post("/v1/replicas", "Links this cluster with another one").takes::<NewLink>().answers::<Replica>(201);
    api.get("/v1/replicas/{name}", "Describes a replica").answers::<WithSelectors<Replica>>(200).problems(NOT_FOUND);
    let mut remove = api.delete("/v1/replicas/{name}", "Removes a replica");
    remove.query::<RemoveParameters>().answers_empty(204).problems(NOT_FOUND);
    api.post("/v1/replicas/{name}/retire", "Gives up a removed cluster for good").answers_empty(204);
    for (path, summary) in [
        ("/v1/replicas/{name}/pause", "Pauses the replication with an edge or a cluster, or drains a node"),
        ("/v1/replicas/{name}/resume", "Ends a pause"),
        (
            "/v1/replicas/{name}/recopy",
            "Lets an edge or a cluster compare all its documents, or a node copy all its shards",
        ),
        ("/v1/replicas/{name}/block", "Refuses an edge"),
        ("/v1/replicas/{name}/unblock", "Admits a blocked edge again"),
    ] {
        api.post(path, summary).answers::<WithSelectors<Replica>>(200).problems(NOT_FOUND);
    }
}

async fn enrol(
    State(Services { access, node, .. }): State<Services>,
    JsonBody(Enrol { replica, key, proof }): JsonBody<Enrol>,
) -> Result<Json<Enrolled>, ProblemResponse> {
    let (edge, receipt) = access.enrol(replica.clone(), key, &proof).await?;
    let cluster = node.peers().founding().cluster;
    let members = node.catalog_shard().state.catalog().links.members.keys().copied().collect::<Vec<_>>();
    let linked = members.into_iter().filter(|member| *member != cluster).collect();
    Ok(Json(Enrolled { replica, cluster, may: edge.rights.into(), receipt, linked }))
}

async fn list(State(services): State<Services>) -> Result<Json<AllReplicas>, ProblemResponse> {
    Ok(Json(AllReplicas { replicas: all(&services).await?.into_iter().map(|(_, replica)| replica).collect() }))
}

async fn show(
    State(services): State<Services>,
    Named(name): Named<Origin>,
) -> Result<Json<WithSelectors<Replica>>, ProblemResponse> {
    Ok(Json(find(&services, &name).await?.1))
}

async fn link(
    State(services): State<Services>,
    JsonBody(link): JsonBody<NewLink>,
) -> Result<(StatusCode, Json<Replica>), ProblemResponse> {
    let cluster = services.links.link(link).await?;
    let name = services.node.catalog_shard().state.catalog().links.name_of(cluster);
    Ok((StatusCode::CREATED, Json(find(&services, &name).await?.1.plain)))
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Command {
    Pause,
    Resume,
    Recopy,
}

async fn steer(
    State(services): State<Services>,
    Named(name): Named<Origin>,
    command: Command,
) -> Result<Json<WithSelectors<Replica>>, ProblemResponse> {
    let Services { node, links, membership, .. } = &services;
    let pauses = command == Command::Pause;
    let of_edge = |command| node.change_catalog(CatalogStep::Edge { name: name.clone(), command });
    match (find(&services, &name).await?.0, command) {
        (ReplicaId::Node(id), Command::Recopy) => membership.ask_to_recopy(id).await,
        (ReplicaId::Node(id), _) => membership.change_members(MemberStep::Drain(id, pauses)).await,
        (ReplicaId::Cluster(id), Command::Recopy) => links.step(LinkStep::Recopy(id)).await,
        (ReplicaId::Cluster(id), _) => links.step(LinkStep::Pause(id, pauses)).await,
        (ReplicaId::Edge, Command::Pause) => of_edge(EdgeCommand::Pause).await,
        (ReplicaId::Edge, Command::Resume) => of_edge(EdgeCommand::Resume).await,
        (ReplicaId::Edge, Command::Recopy) => of_edge(EdgeCommand::Recopy).await,
    }?;
    Ok(Json(find(&services, &name).await?.1))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct RemoveParameters {
    /// The new home for the collections of a linked cluster.
    home: Option<Origin>,
    /// Removes the name of an edge even if no node has heard of it since its start.
    #[serde(default)]
    unlisted: bool,
}

async fn remove(
    State(services): State<Services>,
    Named(name): Named<Origin>,
    Parameters(RemoveParameters { home, unlisted }): Parameters<RemoveParameters>,
) -> Result<StatusCode, ProblemResponse> {
    let Services { node, links, membership, access, .. } = &services;
    let found = match find(&services, &name).await {
        Err(problem) if unlisted && problem.kind == ProblemKind::ReplicaNotFound && name != Origin::core() => {
            (ReplicaId::Edge, Replica::new(name.clone(), ReplicaKind::Edge, ReplicaState::Silent))
        }
        found => found.map(|(id, replica)| (id, replica.plain))?,
    };
    match (found, home) {
        ((ReplicaId::Cluster(cluster), _), None) => links.step(LinkStep::Remove { cluster, home: None }).await,
        ((ReplicaId::Cluster(cluster), _), Some(home)) => {
            links.step(LinkStep::Remove { cluster, home: Some(links.named(&home).await?) }).await
        }
        (_, Some(_)) => Err(Problem::new(ProblemKind::Refused, format!("{name} is no cluster: leave out the home"))),
        ((ReplicaId::Node(id), _), None) => membership.change_members(MemberStep::Remove(id)).await,
        ((ReplicaId::Edge, edge), None) => {
            if edge.enrolled.is_some() {
                access.block(name.clone(), true).await?;
            }
            node.change_catalog(CatalogStep::Edge { name, command: EdgeCommand::Remove }).await
        }
    }?;
    Ok(StatusCode::NO_CONTENT)
}

async fn retire(State(services): State<Services>, Named(name): Named<Origin>) -> Result<StatusCode, ProblemResponse> {
    services.links.retire(&name).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Blocks the key of an enrolled edge, and the name of any other known edge.
async fn set_blocked(
    State(services): State<Services>,
    Named(name): Named<Origin>,
    blocked: bool,
) -> Result<Json<WithSelectors<Replica>>, ProblemResponse> {
    let Services { access, sync, .. } = &services;
    let mut known = known_edges(&services).await?;
    let is_enrolled_as = |enrolled: &Origin| *enrolled == name || name.is_copy_of(enrolled);
    let has_key = known.iter().any(|(enrolled, edge)| edge.stored.is_some() && is_enrolled_as(enrolled));
    if !has_key && !known.contains_key(&name) && sync.any_watermark(&name)?.is_none() {
        let detail = format!("no node has heard of an edge {name}: `skerry replica list` shows all");
        return Err(Problem::new(ProblemKind::Refused, detail).into());
    }
    let mut edge = known.remove(&name).unwrap_or_default();
    // An edge can be enrolled under a name that was blocked before.
    if !has_key || (edge.is_name_blocked && !blocked) {
        access.set_block(Subject::Edge(name.clone()), blocked).await?;
        edge.is_name_blocked = blocked;
    }
    if has_key {
        edge.stored = Some(access.block(name.clone(), blocked).await?);
    }
    Ok(Json(edge.describe(name, &services)?))
}

/// Identifies a replica in the steps that steer it.
enum ReplicaId {
    Node(NodeId),
    Cluster(ClusterId),
    /// An edge is identified by its name.
    Edge,
}

/// If an edge has the name of a node or a cluster, this finds the node or the cluster.
async fn find(services: &Services, name: &Origin) -> Result<(ReplicaId, WithSelectors<Replica>), Problem> {
    let found = all(services).await?.into_iter().find(|(_, replica)| replica.name == *name);
    let detail = || format!("no node has heard of a replica {name}: `skerry replica list` shows all");
    found.ok_or_else(|| Problem::new(ProblemKind::ReplicaNotFound, detail()))
}

/// The nodes, then the linked clusters, then the edges.
async fn all(services: &Services) -> Result<Vec<(ReplicaId, WithSelectors<Replica>)>, Problem> {
    let (cluster, edges) = tokio::try_join!(cluster::describe(&services.node), edges(services))?;
    let nodes = cluster.members.iter().map(|member| (ReplicaId::Node(member.id), describe_node(&cluster, member)));
    let linked = services.links.replicas().await?.into_iter();
    let linked = linked.filter_map(|other| Some((ReplicaId::Cluster(other.link.as_ref()?.id), other)));
    let others = nodes.chain(linked).map(|(id, replica)| (id, WithSelectors::new(replica, &Rights::none())));
    Ok(others.chain(edges.into_iter().map(|edge| (ReplicaId::Edge, edge))).collect())
}

fn describe_node(cluster: &Cluster, member: &Member) -> Replica {
    let Member { id, reachable, drained, .. } = *member;
    let votes = cluster.shards.iter().all(|shard| shard.voters.contains(&id));
    let lag_changes = member.health.as_ref().map(|health| health.lag);
    let (state, advice) = match (reachable, drained, votes) {
        (false, ..) => {
            (ReplicaState::Silent, Some(format!("start it, or run `skerry cluster replace {id}` if it is lost")))
        }
        (_, true, _) => (
            ReplicaState::Paused,
            Some(format!("it hands its shards to other leaders: `skerry replica resume node-{id}` ends that")),
        ),
        (.., false) => (ReplicaState::Copying, None),
        _ if member.health.as_ref().is_some_and(|health| health.recopies) => (ReplicaState::Copying, None),
        _ if lag_changes > Some(BEHIND_ENTRIES) => {
            (ReplicaState::Behind, Some("check its disk and its network".to_owned()))
        }
        _ => (ReplicaState::Current, None),
    };
    let name = Origin::new(format!("node-{id}")).expect("digits are allowed");
    let replica = Replica::new(name, if votes { ReplicaKind::Voter } else { ReplicaKind::Learner }, state);
    Replica { lag_changes, release: member.version.clone(), advice: Vec::from_iter(advice), ..replica }
}

async fn edges(services: &Services) -> Result<Vec<WithSelectors<Replica>>, Problem> {
    let present = known_edges(services).await?.into_iter().filter(|(_, edge)| !edge.control.is_removed);
    present.map(|(name, edge)| edge.describe(name, services)).collect()
}

/// All edges that were enrolled, steered or blocked, or that a node has heard of since its start.
async fn known_edges(Services { access, sync, .. }: &Services) -> Result<BTreeMap<Origin, KnownEdge>, Problem> {
    let mut known: BTreeMap<Origin, KnownEdge> = BTreeMap::new();
    for (name, edge) in access.edges().await? {
        known.entry(name).or_default().stored = Some(edge);
    }
    for (name, contact) in sync.contacts_of_all().await {
        known.entry(name).or_default().contact = Some(contact);
    }
    for (name, control) in sync.controls()? {
        known.entry(name).or_default().control = control;
    }
    for block in access.blocks().await? {
        if let Subject::Edge(name) = block.subject {
            known.entry(name).or_default().is_name_blocked = true;
        }
    }
    Ok(known)
}

#[derive(Default)]
struct KnownEdge {
    stored: Option<StoredEdge>,
    contact: Option<Contact>,
    control: EdgeControl,
    is_name_blocked: bool,
}

impl KnownEdge {
    fn describe(
        self,
        name: Origin,
        Services { node, access, sync, .. }: &Services,
    ) -> Result<WithSelectors<Replica>, Problem> {
        let now_ms = node.clock().now_ms();
        let Self { stored, mut contact, control, is_name_blocked } = self;
        let user = match contact.as_mut().and_then(SyncService::take_user) {
            None if stored.is_none() => {
                sync.any_watermark(&name)?.and_then(|known| known.user?.signed_in()).map(|user| user.to_string())
            }
            user => user,
        };
        let app = contact.as_mut().and_then(SyncService::take_app).filter(|app| !app.is_empty());
        let lag = contact.as_ref().map(|contact| sync.lag(contact)).transpose()?.flatten();
        let blocked = is_name_blocked || stored.as_ref().is_some_and(|edge| edge.blocked);
        let silence = contact.as_ref().map(|contact| Duration::from_millis(now_ms.saturating_sub(contact.at_ms)));
        let (state, advice) = match lag {
            _ if blocked => (ReplicaState::Blocked, Some(format!("`skerry replica unblock {name}` admits it again"))),
            _ if let Some(user) = &user
                && access.is_user_blocked(user)? =>
            {
                (
                    ReplicaState::Blocked,
                    Some(format!("its user {user} is blocked: `skerry user unblock` admits it again")),
                )
            }
            _ if control.is_paused => {
                (ReplicaState::Paused, Some(format!("`skerry replica resume {name}` lets it sync again")))
            }
            _ if silence.is_none_or(|silence| silence > EDGE_SILENT_AFTER) => (
                ReplicaState::Silent,
                control.closed.first().map(|_| "it has asked to move to a linked cluster".to_owned()),
            ),
            None => (ReplicaState::Copying, None),
            Some(lag) if lag > BEHIND_AFTER => (ReplicaState::Behind, None),
            Some(_) => (ReplicaState::Current, None),
        };
        let last_contact = contact.as_ref().map(|contact| milliseconds(contact.at_ms));
        let report = contact.and_then(|contact| contact.report);
        let has_stranded = report.as_ref().is_some_and(|report| report.stranded > 0);
        let stranded = has_stranded.then(|| "it has stranded changes: run `skerry-edge stranded` there".to_owned());
        let replica = Replica {
            enrolled: stored.as_ref().map(|edge| milliseconds(edge.enrolled_ms)),
            blocked,
            may: stored.as_ref().map(|edge| edge.rights.clone().into()),
            last_contact,
            lag_ms: lag.map(|lag| u64::try_from(lag.as_millis()).unwrap_or(u64::MAX)),
            advice: advice.into_iter().chain(stranded).collect(),
            report,
            ..Replica::new(name, ReplicaKind::Edge, state)
        };
        Ok(WithSelectors {
            app,
            user,
            ..WithSelectors::new(replica, &stored.map_or_else(Rights::none, |edge| edge.rights))
        })
    }
}
