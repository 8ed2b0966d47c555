//! Answers the connections and requests of other nodes.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::future::BoxFuture;
use openraft::errors::{Fatal, RaftError};
use parking_lot::Mutex;
use skerry_api::serve::Server;
use skerry_model::env::Random;
use skerry_model::{NodeId, Nonce, ShardId};
use tokio::sync::Semaphore;

use crate::api::Services;
use crate::archive;
use crate::consensus::divergence::Histories;
use crate::consensus::identity::{self, Identities};
use crate::consensus::network::call::{PeerCall, PeerReply};
use crate::consensus::network::hello::{
    Founding, Hello, HttpRoutes, PROTOCOL, Purpose, Welcome, prove, refusal_of_removed,
};
use crate::consensus::network::message::{Request, Response};
use crate::consensus::network::raft::VoteRequest;
use crate::consensus::network::refusals::{Reason, Refusal, Refusals};
use crate::consensus::network::server::Handler;
use crate::consensus::promises::PeerRuns;
use crate::consensus::snapshot;
use crate::consensus::state_machine::StateMachine;
use crate::env::network::Stream;
use crate::fusion::{ReaderId, Reply};
use crate::node::Node;
use crate::node::refused::Refused;
use crate::node::shard::Shard;
use crate::server::limits::TERMS_AHEAD_MAX;
use crate::shard::format::Format;
use crate::shard::raft::{Raft, TypeConfig};

pub(super) struct PeerServer {
    services: Services,
    random: Arc<dyn Random>,
    /// The processes of other nodes that are connected.
    runs: Arc<PeerRuns>,
    identities: Identities,
    /// Serve the HTTP requests of cache nodes.
    http: HttpServers,
    /// The id of each peer's data folder.
    folders: Mutex<BTreeMap<NodeId, Nonce>>,
    /// Held while the folder of a new peer is stored. Of two processes that call with the same node id, the second one
    /// is then recognised.
    remembering: Semaphore,
}

impl PeerServer {
    pub(super) fn new(
        services: Services,
        random: Arc<dyn Random>,
        identities: Identities,
        http: HttpServers,
    ) -> Result<Self, identity::Error> {
        let folders = Mutex::new(identities.peers()?);
        Ok(Self { services, random, runs: Arc::default(), identities, http, folders, remembering: Semaphore::new(1) })
    }

    fn node(&self) -> &Node {
        &self.services.node
    }
}

impl Handler for PeerServer {
    fn hello(&self, hello: &Hello) -> BoxFuture<'_, Result<Welcome, Refusal>> {
        let hello = hello.clone();
        Box::pin(async move { self.welcome(&hello).await })
    }

    fn challenge(&self, hello: &Hello) -> Option<(Nonce, Nonce)> {
        let founding = self.node().peers().founding();
        // A node of another cluster gets no challenge, so that it reaches `welcome`, which tells it why it is refused.
        let is_peer = matches!(&hello.purpose, Purpose::Traffic { cluster, .. } if *cluster == founding.cluster);
        let secret = founding.secret.filter(|_| is_peer)?;
        let challenge = Nonce::from_bytes(self.random.id());
        Some((challenge, prove(&secret, challenge, hello.node, hello.to)))
    }

    fn histories(&self, hello: &Hello) -> Option<&Histories> {
        let Purpose::Traffic { cluster, timeline, .. } = hello.purpose else { return None };
        let (node, founding) = (self.node(), self.node().peers().founding());
        let is_meant = (cluster, timeline, hello.to) == (founding.cluster, founding.timeline, node.id());
        let has_its_folder = self.folders.lock().get(&hello.node).is_none_or(|folder| *folder == hello.folder);
        (is_meant && has_its_folder && !node.has_left(hello.node)).then(|| node.peers().histories())
    }

    fn may_stay(&self, caller: NodeId) -> bool {
        !self.node().has_left(caller)
    }

    fn runs(&self) -> &Arc<PeerRuns> {
        &self.runs
    }

    fn may_be_in(&self, shard: ShardId, term: u64) -> bool {
        self.node().shard(shard).is_none_or(|shard| term <= shard.term().get().saturating_add(TERMS_AHEAD_MAX))
    }

    fn refusals(&self) -> &Refusals {
        self.node().refusals()
    }

    fn raft(&self, shard: ShardId) -> Option<Raft<StateMachine>> {
        let taking = self.node().shard(shard).filter(|shard| !shard.refuses_entries.load(Ordering::Relaxed));
        taking.map(|shard| shard.raft.clone())
    }

    fn call(&self, shard: ShardId, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move { self.answer_call(shard, request.into()).await.into_released() })
    }

    fn answer_call(&self, shard: ShardId, call: PeerCall) -> BoxFuture<'_, PeerReply> {
        Box::pin(self.answer(shard, call))
    }

    fn serve_http(&self, routes: HttpRoutes, connection: Box<dyn Stream>) -> BoxFuture<'_, ()> {
        Box::pin(self.http.of(routes).converse(connection))
    }
}

/// The HTTP servers for cache nodes. Each has its own connections, so that streams of clients never stand in the way of
/// grants.
pub(super) struct HttpServers {
    /// `false` if the node asks for tokens, and its node port does not ask for certificates.
    pub(super) are_open: bool,
    pub(super) clients: Server,
    pub(super) copies: Server,
}

impl HttpServers {
    const fn of(&self, routes: HttpRoutes) -> &Server {
        match routes {
            HttpRoutes::Clients => &self.clients,
            HttpRoutes::Copies => &self.copies,
        }
    }
}

fn unable(error: impl Display) -> Refusal {
    Refusal::new(Reason::Unable, format!("this node cannot store the caller: {error}"))
}

impl PeerServer {
    /// Decides whether to accept a connection.
    async fn welcome(&self, hello: &Hello) -> Result<Welcome, Refusal> {
        let founding = self.node().peers().founding();
        let refused = |reason, detail| Err(Refusal::new(reason, detail));
        if hello.protocol != PROTOCOL {
            let detail = format!("this node speaks protocol {PROTOCOL}, the caller {}", hello.protocol);
            return refused(Reason::Protocol, detail);
        }
        let format = self.node().catalog_shard().state.catalog().format;
        if hello.release.reads < format {
            let detail = format!(
                "this cluster writes format {format}, but release {} of the caller reads only up to format {}: start a \
                 newer release there",
                hello.release.version, hello.release.reads
            );
            return refused(Reason::Protocol, detail);
        }
        if hello.to != self.node().id() {
            let detail = format!("this is node {}, not node {}: check the addresses", self.node().id(), hello.to);
            return refused(Reason::Address, detail);
        }
        if self.node().has_left(hello.node) {
            return refused(Reason::Member, refusal_of_removed(hello.node));
        }
        match &hello.purpose {
            // This node is a member, and has stored no folder for itself. So the caller would get the secret.
            Purpose::Join if hello.node == self.node().id() => {
                refused(Reason::Member, format!("this is node {} itself: start the caller with another id", hello.node))
            }
            Purpose::Join if !self.node().is_member(hello.node) => Ok(Welcome::NotYet),
            Purpose::Join => {
                // A node that has sent promises has the secret. Its folder id proves nothing, since each Hello names it.
                let has_joined = self.node().peers().promises().knows(hello.node);
                let known_by_another_folder = has_joined || !self.remember(hello).await?;
                let secret = founding.secret.filter(|_| !known_by_another_folder);
                let (founding, members) = (Founding { secret, ..founding.clone() }, self.node().members_heard_of());
                Ok(Welcome::Cluster { founding, members, known_by_another_folder })
            }
            Purpose::Http(_) if !self.http.are_open => {
                let detail = "this node asks for tokens, so it serves only cache nodes with a certificate: start both \
                              with --node-ca, --node-cert and --node-key";
                refused(Reason::Certificate, detail.to_owned())
            }
            Purpose::Http(routes) => {
                if !self.http.of(*routes).has_room() {
                    let detail = "this node has too many connections of cache nodes: ask another node".to_owned();
                    return refused(Reason::Unable, detail);
                }
                let founding = Founding { secret: None, ..founding.clone() };
                let members = self.node().members_heard_of();
                Ok(Welcome::Cluster { founding, members, known_by_another_folder: false })
            }
            Purpose::Traffic { cluster, timeline, .. } => {
                if *cluster != founding.cluster {
                    let detail = format!("this node belongs to cluster {}, the caller to {cluster}", founding.cluster);
                    return refused(Reason::Cluster, detail);
                }
                if *timeline != founding.timeline {
                    let detail = format!("this node is on timeline {}, the caller on {timeline}", founding.timeline);
                    return refused(Reason::Timeline, detail);
                }
                // Also stores the folder of a node that is not known as a member yet: it may lose that folder before
                // this node hears that it was added.
                if !self.remember(hello).await? {
                    let detail = format!(
                        "node {} has another data folder than before: a node that lost its folder cannot use its old \
                         id again, so replace it by a node with a new id",
                        hello.node
                    );
                    return refused(Reason::Folder, detail);
                }
                self.node().checked_clock().heard(hello.node, hello.clock_ms);
                self.node().heard_release(hello.node, &hello.release);
                let Some(introduction) = &hello.introduction else { return Ok(Welcome::Come) };
                if let Some(address) = &introduction.address {
                    self.node().peers().moved(hello.node, address);
                }
                self.node().peers().promises().hear(hello.node, &introduction.remembered);
                let remembered = self.node().peers().promises().remember(hello.node, &introduction.own).await;
                Ok(Welcome::Known(remembered.map_err(unable)?))
            }
        }
    }

    /// Stores the id of a new caller's folder before its connection is accepted, so that an emptied folder is
    /// recognised later. Returns whether the caller uses the stored folder.
    async fn remember(&self, hello: &Hello) -> Result<bool, Refusal> {
        let known = || self.folders.lock().get(&hello.node).copied();
        if known().is_none() {
            let _turn = self.remembering.acquire().await.expect("the semaphore is never closed");
            if known().is_none() {
                let stored = self.identities.set_peer(hello.node, hello.folder).await;
                stored.map_err(unable)?;
                self.folders.lock().insert(hello.node, hello.folder);
            }
        }
        Ok(known() == Some(hello.folder))
    }

    async fn answer(&self, id: ShardId, call: PeerCall) -> PeerReply {
        let Some(shard) = self.node().shard(id) else {
            return Response::Failed(format!("there is no shard {id}")).into();
        };
        let Services { node, documents, transactions, .. } = &self.services;
        let response = match call {
            PeerCall::Base(request) => self.answer_base(shard, request).await,
            PeerCall::Write { authority, at, request } => {
                let written = documents.write_here_within(shard, authority, at, request).await;
                answer(written, |done| Response::Written(Box::new(done)))
            }
            PeerCall::Undelete { authority, request } => {
                answer(documents.undelete_here(shard, authority, *request).await, |done| {
                    Response::Written(Box::new(done))
                })
            }
            PeerCall::Transaction { sender, request } => {
                let reply = transactions.answer_here_within(shard, sender, request).await;
                answer(reply, |done| Response::Transaction(Box::new(done)))
            }
            PeerCall::Open { owner, authority, id, request } => {
                Response::Open(Box::new(transactions.answer_open_within(&owner, authority, id, request).await))
            }
            PeerCall::ChangeCatalog { change, conditions } => {
                let logged = node.take_step_here(shard, change, &conditions.unwrap_or_default()).await;
                answer(logged, |done| Response::Catalog(Box::new(done)))
            }
            PeerCall::Log(effect) => answer(node.log_here(shard, effect).await, Response::logged),
            PeerCall::Erase { scope, documents } => {
                answer(self.services.lifecycle().erase_here(shard, scope, &documents).await, Response::logged)
            }
            PeerCall::ProbeStore(store) => Response::probed(self.services.attachments().probe(&store).await),
            PeerCall::StalledJobs => return PeerReply::StalledJobs(node.stalled_jobs()),
            PeerCall::Frame(call) => return PeerReply::Frame(self.services.sync.answer_frame_call(&call)),
        };
        response.into()
    }

    async fn answer_base(&self, shard: &Arc<Shard>, request: Request) -> Response {
        let Services { node, documents, plugins, sync, archive, access, links, .. } = &self.services;
        match request {
            // This node may have acknowledged a leader's lease before its restart, and the lease may not be over yet.
            Request::Vote(_) | Request::PreVote(_) if !node.may_vote() => {
                Response::Failed("this node has just started and does not vote yet".to_owned())
            }
            // A leader is part of the quorum behind its grants, but openraft lets it vote as soon as it sees a higher term.
            Request::Vote(_) if shard.grants.are_in_force() => {
                Response::Failed("this node does not vote until its grants have ended".to_owned())
            }
            Request::Vote(VoteRequest { vote, last_log_id, .. })
            | Request::PreVote(VoteRequest { vote, last_log_id, .. })
                if !self.node().peers().promises().may_vote(shard.id, &vote, last_log_id) =>
            {
                let reason = "the candidate lacks committed entries, or this node may already have voted in that term";
                Response::Failed(reason.to_owned())
            }
            Request::Vote(vote) => raft_answer(shard.raft.vote(vote.for_voter(shard.vote())).await, Response::Vote),
            Request::PreVote(vote) => {
                raft_answer(shard.raft.pre_vote(vote.for_voter(shard.vote())).await, Response::Vote)
            }
            Request::Heartbeat(entries) | Request::Append(entries) => {
                raft_answer(shard.raft.append_entries(entries.into()).await, Response::Heartbeat)
            }
            Request::TransferLeader(transfer) => match shard.raft.handle_transfer_leader(transfer.into()).await {
                Ok(answer) => Response::TransferLeader(answer.map_err(Into::into)),
                Err(fatal) => Response::Failed(fatal.to_string()),
            },
            Request::Snapshot(part) => self.take_snapshot(shard, part).await,
            Request::ReadIndex => reached(self.node().local_read_index(shard).await),
            Request::Reader(from, request) => match node.answer_reader(shard, ReaderId::Node(from), request).await {
                Ok(reply) => Response::Reader(reply),
                Err(_) => Response::Reader(Reply::Over),
            },
            Request::HotDocuments => Response::HotDocuments(node.hot_documents()),
            Request::Contacts => Response::Contacts(sync.contacts()),
            Request::Health => Response::Health(node.health()),
            Request::Recopy => {
                self.services.membership.begin_recopy();
                Response::Health(node.health())
            }
            Request::PassScn(scn) => reached(self.node().pass_scn(shard, scn).await),
            Request::Archive(scn) if shard.raft.is_leader() => Response::Archived(archive.hurry(shard, scn)),
            Request::Archive(_) => Response::NotLeader(shard.leader()),
            Request::StoreSegment(from) => match archive.store_for_leader(shard, from).await {
                // An older leader does not know this response, and asks again after an error.
                Err(archive::Error::Uploading) if shard.state.catalog().format >= Format::LIGHT => {
                    Response::SegmentUploading
                }
                stored => Response::SegmentStored(stored.map_err(|error| error.to_string())),
            },
            Request::Write(..)
            | Request::WriteAs(..)
            | Request::Transaction(_)
            | Request::Open(..)
            | Request::Catalog(_)
            | Request::CatalogIf(..) => unreachable!("the codec decodes these requests into calls of their own"),
            Request::Push(push, rights) => {
                answer(sync.push_here_within(shard, &push, &Arc::new(rights), None).await, |done| {
                    Response::Pushed(Box::new(done))
                })
            }
            Request::PushAs(user, push, rights) => {
                answer(sync.push_here_within(shard, &push, &Arc::new(rights), Some(&user)).await, |done| {
                    Response::Pushed(Box::new(done))
                })
            }
            Request::JointPart(part, step) => {
                answer(sync.visit_here(shard, &part, &step).await, |done| Response::JointPart(Box::new(done)))
            }
            Request::Link(request) => {
                answer(links.answer_here(shard, request).await, |done| Response::Link(Box::new(done)))
            }
            Request::Token(id, token) => {
                let changed = access.change_here(shard, id, token.map(|token| *token)).await;
                answer(changed, |done| Response::Token(Box::new(done)))
            }
            Request::Audit(entry) => {
                answer(access.record_here(shard, *entry).await, |done| Response::Audited(Box::new(done)))
            }
            Request::Issuer(name, change) => {
                answer(access.change_issuer_here(name, change).await, |done| Response::Token(Box::new(done)))
            }
            Request::Edge(change) => {
                answer(access.change_edge_here(shard, *change).await, |done| Response::Edge(Box::new(done)))
            }
            Request::Deploy(name, component) => {
                answer(plugins.deploy_here(shard, name, component).await, |done| Response::Deployed(Box::new(done)))
            }
            Request::HandOver(to) if shard.raft.is_leader() => {
                shard.hand_over(to).await;
                Response::HandedOver
            }
            Request::HandOver(_) => Response::NotLeader(shard.leader()),
            Request::Fetch { node, at } => match shard.fetches.next(node, at, shard.vote()).await {
                Ok(part) => Response::Fetched(part),
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::Promise(node, promises) => match self.node().peers().promises().remember(node, &promises).await {
                Ok(remembered) => Response::Promised(remembered, self.node().peers().addresses()),
                Err(error) => Response::Failed(error.to_string()),
            },
            Request::MustNotLead => Response::MustNotLead(self.node().is_unfit_for(shard)),
            Request::PluginCalls(digests) => Response::PluginCalls(documents.evaluator().plugins().calls(&digests)),
            Request::HasPlugin(digest) => Response::HasPlugin(plugins.has_plugin(shard, digest).await),
        }
    }
}

impl PeerServer {
    async fn take_snapshot(&self, shard: &Shard, part: snapshot::Part) -> Response {
        match shard.snapshots.take(part, shard.vote(), |vote, whole| shard.install_snapshot(vote, whole)).await {
            Ok(reply) => Response::Snapshot(reply),
            Err(error) => {
                tracing::error!(shard = %shard.id, %error, "a part of a snapshot could not be stored");
                Response::Failed(error.to_string())
            }
        }
    }
}

fn raft_answer<T>(
    answer: Result<impl Into<T>, RaftError<TypeConfig>>,
    respond: impl FnOnce(T) -> Response,
) -> Response {
    match answer {
        Ok(answer) => respond(answer.into()),
        Err(error) => {
            let fatal: Option<&Fatal<TypeConfig>> = error.fatal();
            Response::Failed(fatal.map_or_else(|| error.to_string(), ToString::to_string))
        }
    }
}

fn reached(index: Result<u64, Refused>) -> Response {
    match index {
        Ok(index) => Response::ReadIndex(index),
        Err(Refused::NotLeader(leader)) => Response::NotLeader(leader),
        Err(Refused::Problem(problem)) => Response::Failed(problem.detail),
    }
}

fn answer<T>(
    done: Result<T, Refused>,
    respond: impl FnOnce(Result<T, skerry_model::problem::Problem>) -> Response,
) -> Response {
    match done {
        Ok(done) => respond(Ok(done)),
        Err(Refused::Problem(problem)) => respond(Err(*problem)),
        Err(Refused::NotLeader(leader)) => Response::NotLeader(leader),
    }
}
