//! The connection of one Automerge client. Messages are handled in order, and each is answered only after its changes
//! are committed. The client also gets new changes of its open documents.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::OptionFuture;
use serde_json::json;
use skerry_api::access::{Principal, Tenure};
use skerry_api::cbor;
use skerry_api::websocket::{Ended, WebSocket};
use skerry_channel::authority::Authority;
use skerry_channel::automerge::{DocumentMessage, Ephemeral, FromClient, FromCore, Metadata, PROTOCOL};
use skerry_channel::rights::Right;
use skerry_model::VersionId;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::engine;
use skerry_model::engine::json::sync::{ClientMessage, Peer, continues_at};
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, watch};
use tokio::time::{Instant, sleep_until, timeout};

use super::Hub;
use crate::api::limits::{
    CLIENT_AWAITED_MAX, CLIENT_DOCUMENTS_MAX, CLIENT_JOIN_TIMEOUT, CLIENT_NEWS_INTERVAL, CLIENT_PING_EVERY,
    EPHEMERAL_BYTES_MAX,
};
use crate::consensus::state_machine::Progress;
use crate::env::executor::compute;
use crate::node::Node;
use crate::sync::SyncService;
use crate::sync::automerge::{AutomergeDocument, may_pass};

/// The kind of a refusal in the metrics: the client's copy belongs to an ended epoch.
const ENDED_EPOCH: &str = "ended-epoch";

/// The `type` of the ephemeral message that tells an application of a refusal.
const REFUSED: &str = "skerry:refused";

/// A document that the client has open.
struct OpenDocument {
    shared: AutomergeDocument,
    /// What this node knows about the client's copy. `None` after a refusal, and after the end of the epoch.
    peer: Option<Peer>,
    /// Why a change was refused. All later changes of this copy build on it, so they are refused too.
    refusal: Option<Problem>,
    /// The last version that was sent to the client.
    told: Option<VersionId>,
    /// Whether the client was told where the document continues.
    is_pointed: bool,
}

impl OpenDocument {
    fn new(shared: AutomergeDocument) -> Self {
        Self { shared, peer: Some(Peer::default()), refusal: None, told: None, is_pointed: false }
    }
}

pub(super) struct Connection {
    hub: Hub,
    socket: WebSocket,
    number: u64,
    /// The peer id of this node on this connection.
    name: String,
    /// The peer id of the client.
    client: String,
    open: BTreeMap<AutomergeId, OpenDocument>,
    /// Documents that the client has requested and that do not exist yet.
    awaited: BTreeSet<AutomergeId>,
    progress: Vec<watch::Receiver<Progress>>,
    ephemeral: broadcast::Receiver<(u64, Arc<Ephemeral>)>,
    /// Counts the ephemeral messages of this node. The client drops one whose number it has seen.
    notices: u64,
    /// Who the client is, and what it may do.
    sender: Principal,
}

impl Connection {
    pub(super) fn new(hub: Hub, socket: WebSocket, nonce: &str, sender: Principal) -> Self {
        let progress = hub.node.shards().iter().map(|shard| shard.state.watch()).collect();
        let ephemeral = hub.ephemeral.subscribe();
        let number = hub.next_connection();
        let name = format!("skerry-{}-{nonce}", hub.node.id());
        Self {
            hub,
            socket,
            number,
            name,
            client: String::new(),
            open: BTreeMap::new(),
            awaited: BTreeSet::new(),
            progress,
            ephemeral,
            notices: 0,
            sender,
        }
    }

    /// Serves the client until the connection ends. `tenure` is `None` at a node that asks for no tokens.
    pub(super) async fn run(mut self, tenure: Option<Tenure>) {
        let revoked = OptionFuture::from(tenure.map(Tenure::revoked));
        let served = tokio::select! {
            biased;
            Some(problem) = revoked => Err(problem.into()),
            served = self.serve() => served,
        };
        match served {
            Ok(()) | Err(Ended::Gone) => {}
            Err(Ended::Silent) => tracing::info!(client = %self.client, "closing the connection of a silent client"),
            Err(Ended::Refused(problem)) => {
                tracing::info!(client = %self.client, detail = %problem.detail, "closing the connection of a client");
                self.hub.metrics.refused(problem.kind.name());
                let error = self.error(&problem.detail);
                self.socket.close_with(error).await;
            }
        }
    }

    async fn serve(&mut self) -> Result<(), Ended> {
        self.hub.node.be_in_touch().await?;
        let first = timeout(CLIENT_JOIN_TIMEOUT, self.socket.receive()).await;
        let late = |_| Problem::new(ProblemKind::Malformed, "the client did not send join in time");
        match decode(&first.map_err(late)??)? {
            FromClient::Join { sender, versions } if versions.iter().any(|version| version == PROTOCOL) => {
                self.client = sender;
            }
            FromClient::Join { versions, .. } => {
                let detail = format!("this node speaks version {PROTOCOL} of the protocol, the client {versions:?}");
                return Err(Problem::new(ProblemKind::Refused, detail).into());
            }
            _ => return Err(Problem::new(ProblemKind::Malformed, "the first message must be join").into()),
        }
        let line = self.hub.node.timeline().to_string();
        let joined = FromCore::Peer {
            sender_id: &self.name,
            target_id: &self.client,
            selected_protocol_version: PROTOCOL,
            peer_metadata: Metadata { storage_id: &line, is_ephemeral: false },
        };
        let joined = joined.encode();
        self.socket.send(joined).await?;
        self.converse().await
    }

    async fn converse(&mut self) -> Result<(), Ended> {
        let mut next_news = Instant::now();
        let mut next_ping = Instant::now() + CLIENT_PING_EVERY;
        loop {
            let news = news(&mut self.progress, next_news);
            tokio::select! {
                heard = self.socket.receive() => self.take(decode(&heard?)?).await?,
                shards = news => {
                    next_news = Instant::now() + CLIENT_NEWS_INTERVAL;
                    self.tell_news(&shards).await?;
                }
                said = self.ephemeral.recv() => match said {
                    Ok((from, said)) if from != self.number => self.pass_on(&said).await?,
                    // A slow client misses some ephemeral messages, which matter only for a moment.
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return Err(Ended::Gone),
                },
                () = sleep_until(next_ping) => {
                    // Fails if this node has lost contact with the cluster: the client then connects to another node.
                    self.hub.node.be_in_touch().await?;
                    next_ping = Instant::now() + CLIENT_PING_EVERY;
                    self.socket.ping().await?;
                }
            }
        }
    }

    async fn take(&mut self, message: FromClient) -> Result<(), Ended> {
        match message {
            FromClient::Request(said) => self.sync(said, false).await,
            FromClient::Sync(said) => self.sync(said, true).await,
            FromClient::Ephemeral(said) => self.spread(said),
            FromClient::Leave => Err(Ended::Gone),
            FromClient::Join { .. } => {
                Err(Problem::new(ProblemKind::Malformed, "the client has already joined").into())
            }
            FromClient::Other => Ok(()),
        }
    }

    /// Handles a sync message about a document. `has` says whether the client has the document or only requests it.
    async fn sync(&mut self, said: DocumentMessage, has: bool) -> Result<(), Ended> {
        let malformed =
            |error: skerry_model::automerge_id::BadId| Problem::new(ProblemKind::Malformed, error.to_string());
        let id: AutomergeId = said.document.parse().map_err(malformed)?;
        if !has && self.open.get(&id).is_some_and(|open| open.refusal.is_some()) {
            // The client has dropped its copy with the refused changes.
            self.open.remove(&id);
        }
        if !self.open.contains_key(&id) && !self.begin(id, has).await? {
            return Ok(());
        }
        if self.close_if_lost(id).await? {
            return Ok(());
        }
        let open = self.open.get_mut(&id).expect("the document is open");
        if let Some(next) = self.hub.sync.next_id(&open.shared)? {
            return self.point_to(&id, &next).await;
        }
        if let Some(problem) = open.refusal.clone() {
            return self.notify(&id, problem.kind.name(), &problem.detail).await;
        }
        let Some(peer) = open.peer.take() else { return Ok(()) };
        let shared = open.shared.clone();
        let needed = Right::to_write(shared.at.collection.clone(), &shared.at.key);
        let may_write = match self.sender.rights.may_include(&needed) {
            true => Ok(self.sender.authority()),
            false => Err(self.sender.lacks(&needed)),
        };
        match exchange((&self.hub.node, &self.hub.sync), (&shared, may_write), peer, said.data).await {
            Ok((version, peer, answer)) => {
                self.told(id, version, peer);
                match answer {
                    Some(data) => self.say(id, &data).await,
                    None => Ok(()),
                }
            }
            // Refuses only this document, whose later changes build on the refused one. Other documents continue.
            Err(problem) if !may_pass(&problem) => self.refuse(&id, &problem).await,
            Err(problem) => Err(problem.into()),
        }
    }

    /// Opens a document for this client. If that is not possible, tells the client and returns `false`.
    async fn begin(&mut self, id: AutomergeId, has: bool) -> Result<bool, Ended> {
        let found = self.hub.sync.shared(&id).await?;
        let shared = match found {
            Some((shared, is_there)) if is_there || has => Some(shared),
            Some(_) => None,
            None if has => self.hub.sync.inbox(&id),
            None => None,
        };
        let shared =
            shared.map(|shared| self.may_open(&shared).map(|may| may.then_some(shared))).transpose()?.flatten();
        self.awaited.remove(&id);
        let is_full = self.open.len() >= CLIENT_DOCUMENTS_MAX;
        match shared.filter(|_| !is_full) {
            Some(shared) => {
                self.open.insert(id, OpenDocument::new(shared));
                Ok(true)
            }
            None => {
                if has || is_full {
                    let (why, detail) = match is_full {
                        true => ("too-many-documents", format!("{CLIENT_DOCUMENTS_MAX} documents are open, the limit")),
                        false => ("no-inbox", "this client can read neither such a document nor an inbox".to_owned()),
                    };
                    tracing::info!(client = %self.client, %id, why, "refusing a document of an Automerge client");
                    self.hub.metrics.refused(why);
                    self.notify(&id, why, &detail).await?;
                } else if self.awaited.len() < CLIENT_AWAITED_MAX {
                    self.awaited.insert(id);
                }
                self.say_unavailable(id).await?;
                Ok(false)
            }
        }
    }

    fn may_open(&self, shared: &AutomergeDocument) -> Result<bool, Problem> {
        self.hub.sync.may_open(shared, &self.sender.rights)
    }

    /// Whether an open document has left the client's rights.
    fn has_lost(&self, id: &AutomergeId) -> Result<bool, Problem> {
        let open = self.open.get(id).filter(|_| self.sender.rights.have_selectors());
        open.map_or(Ok(false), |open| self.may_open(&open.shared).map(|may| !may))
    }

    /// Closes a document that has left the client's rights, until it returns. The client keeps its copy.
    async fn close_if_lost(&mut self, id: AutomergeId) -> Result<bool, Ended> {
        if !self.has_lost(&id)? {
            return Ok(false);
        }
        self.open.remove(&id);
        if self.awaited.len() < CLIENT_AWAITED_MAX {
            self.awaited.insert(id);
        }
        self.notify(&id, ProblemKind::NotAllowed.name(), "the rights of this client no longer cover the document")
            .await?;
        self.say_unavailable(id).await.map(|()| true)
    }

    async fn say_unavailable(&mut self, id: AutomergeId) -> Result<(), Ended> {
        let (sender_id, target_id) = (&*self.name, &*self.client);
        let answer = FromCore::DocUnavailable { sender_id, target_id, document_id: &id.to_string() }.encode();
        self.socket.send(answer).await
    }

    /// Logs that changes to a document are refused, and tells the client.
    async fn refuse(&mut self, id: &AutomergeId, problem: &Problem) -> Result<(), Ended> {
        let next = self.open.get(id).map(|open| self.hub.sync.next_id(&open.shared)).transpose()?.flatten();
        if let Some(next) = next {
            return self.point_to(id, &next).await;
        }
        self.hub.metrics.refused(problem.kind.name());
        let Some(open) = self.open.get_mut(id) else { return Ok(()) };
        open.refusal = Some(problem.clone());
        let at = format!("{}/{}", open.shared.at.collection, open.shared.at.key);
        tracing::warn!(client = %self.client, %id, %at, detail = %problem.detail, "refusing changes of a client");
        let message = format!("changes to {} ({at}) are refused: {}", id.url(), problem.detail);
        self.say_error(&message).await?;
        self.notify(id, problem.kind.name(), &problem.detail).await
    }

    /// Tells the application of a refusal. automerge-repo passes on an ephemeral message, but only logs an `error`.
    async fn notify(&mut self, id: &AutomergeId, reason: &str, detail: &str) -> Result<(), Ended> {
        self.notices += 1;
        let notice = Ephemeral {
            sender_id: self.name.clone(),
            target_id: self.client.clone(),
            count: self.notices,
            session_id: self.name.clone(),
            document_id: id.to_string(),
            data: cbor::encode(&json!({ "type": REFUSED, "reason": reason, "detail": detail })).into(),
        };
        self.socket.send(FromCore::Ephemeral(notice).encode()).await
    }

    /// Tells the client that a document has begun a new epoch, and where it continues. Changes to the old copy are not
    /// taken, because they cannot be merged.
    async fn point_to(&mut self, id: &AutomergeId, next: &AutomergeId) -> Result<(), Ended> {
        let Some(open) = self.open.get_mut(id) else { return Ok(()) };
        open.peer = None;
        if !std::mem::replace(&mut open.is_pointed, true) {
            self.say(*id, &continues_at(next)).await?;
        }
        self.hub.metrics.refused(ENDED_EPOCH);
        self.say_error(&format!("{} continues at {}: open that document", id.url(), next.url())).await
    }

    /// Sends the client the new changes of its open documents in these shards.
    async fn tell_news(&mut self, shards: &[usize]) -> Result<(), Ended> {
        for id in self.awaited.clone() {
            if let Some((shared, true)) = self.hub.sync.shared_here(&id)?
                && self.may_open(&shared)?
            {
                self.awaited.remove(&id);
                self.open.insert(id, OpenDocument::new(shared));
            }
        }
        let mut changed = Vec::new();
        for (id, open) in &self.open {
            let shard = self.hub.node.shard_of(&open.shared.at.collection, &open.shared.at.key);
            let is_one = shards.contains(&usize::from(shard.id.get()));
            if is_one && open.peer.is_some() && self.hub.sync.version_here(&open.shared)? != open.told {
                changed.push(*id);
            }
        }
        for id in changed {
            if self.close_if_lost(id).await? {
                continue;
            }
            let Some(open) = self.open.get_mut(&id) else { continue };
            let shared = open.shared.clone();
            if let Some(next) = self.hub.sync.next_id(&shared)? {
                self.point_to(&id, &next).await?;
                continue;
            }
            let Some(mut peer) = open.peer.take() else { continue };
            let said = self.hub.sync.with_shared(&shared, move |document| {
                let said = document.say(&mut peer);
                (peer, said)
            });
            match said.await {
                Ok((version, (peer, Ok(said)))) => {
                    self.told(id, version, peer);
                    if let Some(data) = said {
                        self.say(id, &data).await?;
                    }
                }
                Ok((_, (_, Err(error)))) => self.refuse(&id, &error.into()).await?,
                Err(problem) if problem.kind == ProblemKind::CollectionNotFound => drop(self.open.remove(&id)),
                Err(problem) if !may_pass(&problem) => self.refuse(&id, &problem).await?,
                Err(problem) => return Err(problem.into()),
            }
        }
        Ok(())
    }

    /// Records the version that was sent to the client, and what this node knows about the client's copy.
    fn told(&mut self, id: AutomergeId, version: Option<VersionId>, peer: Peer) {
        if let Some(open) = self.open.get_mut(&id) {
            open.told = version;
            open.peer = Some(peer);
        }
    }

    /// Passes an ephemeral message to all other connections of this node.
    fn spread(&mut self, said: Ephemeral) -> Result<(), Ended> {
        let found = said.data.len();
        if found > EPHEMERAL_BYTES_MAX {
            let detail = format!("the ephemeral message has {found} bytes, the limit is {EPHEMERAL_BYTES_MAX}");
            return Err(Problem::new(ProblemKind::TooLarge, detail).into());
        }
        if !self.sender.rights.include(&Right::Read(None)) && !self.has_open(&said) {
            return Ok(());
        }
        // Fails if there is no other connection.
        let _ = self.hub.ephemeral.send((self.number, Arc::new(said)));
        Ok(())
    }

    /// Whether the client has the document of an ephemeral message open.
    fn has_open(&self, said: &Ephemeral) -> bool {
        said.document_id
            .parse()
            .is_ok_and(|id: AutomergeId| self.open.contains_key(&id) && matches!(self.has_lost(&id), Ok(false)))
    }

    /// Sends another client's ephemeral message to this client if it has the document open.
    async fn pass_on(&mut self, said: &Ephemeral) -> Result<(), Ended> {
        // No other client may speak in the name of this node.
        if !self.has_open(said) || said.sender_id == self.name {
            return Ok(());
        }
        let said = Ephemeral { target_id: self.client.clone(), ..said.clone() };
        self.socket.send(FromCore::Ephemeral(said).encode()).await
    }

    async fn say(&mut self, id: AutomergeId, data: &[u8]) -> Result<(), Ended> {
        // Checked after the message was made, which may have been from a later version than that of the last check.
        if self.close_if_lost(id).await? {
            return Ok(());
        }
        let (sender_id, target_id) = (&*self.name, &*self.client);
        let message = FromCore::Sync { sender_id, target_id, document_id: &id.to_string(), data }.encode();
        self.socket.send(message).await
    }

    async fn say_error(&mut self, message: &str) -> Result<(), Ended> {
        let error = self.error(message);
        self.socket.send(error).await
    }

    fn error(&self, message: &str) -> Vec<u8> {
        FromCore::Error { sender_id: &self.name, target_id: &self.client, message }.encode()
    }
}

/// Commits the changes in a message, if the client may write, then lets the document process the message, and returns the
/// answer.
async fn exchange(
    (node, sync): (&Node, &SyncService),
    (shared, may_write): (&AutomergeDocument, Result<Authority, Problem>),
    mut peer: Peer,
    message: Vec<u8>,
) -> Result<(Option<VersionId>, Peer, Option<Vec<u8>>), Problem> {
    let decoded = compute(node.executor(), move || ClientMessage::decode(&message)).await;
    let mut incoming = decoded.unwrap_or_else(|| Err(unreadable()))?;
    let changes = incoming.take_changes();
    if !changes.is_empty() || peer.awaits() {
        let sorted = sync.with_shared(shared, move |document| {
            let sorted = document.admit_from(&mut peer, changes);
            (peer, sorted)
        });
        let (_, (awaiting, sorted)) = sorted.await?;
        peer = awaiting;
        let sorted = sorted?;
        if !sorted.is_empty() {
            sync.merge_shared_within(shared, sorted, &may_write?).await?;
        }
    }
    let answered = sync.with_shared(shared, move |document| {
        let answer = document.hear(&mut peer, incoming).and_then(|()| document.say(&mut peer));
        (peer, answer)
    });
    let (version, (peer, answer)) = answered.await?;
    Ok((version, peer, answer?))
}

fn decode(bytes: &[u8]) -> Result<FromClient, Problem> {
    FromClient::decode(bytes).map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()))
}

/// Waits until `from`, and then until a shard has applied something. Returns the indexes of all such shards.
async fn news(progress: &mut [watch::Receiver<Progress>], from: Instant) -> Vec<usize> {
    sleep_until(from).await;
    let first = {
        let changed = progress.iter_mut().map(|progress| progress.changed().boxed());
        let (first, at, _) = futures::future::select_all(changed).await;
        if first.is_err() {
            // The node is stopping, and its connections end with it.
            std::future::pending::<()>().await;
        }
        at
    };
    let mut shards = vec![first];
    for (at, progress) in progress.iter_mut().enumerate() {
        if at != first && progress.has_changed().unwrap_or_default() {
            progress.mark_unchanged();
            shards.push(at);
        }
    }
    shards
}

fn unreadable() -> engine::Error {
    engine::Error::Malformed { what: "a sync message", reason: "this node panicked while reading it".to_owned() }
}
