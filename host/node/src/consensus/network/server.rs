//! The server on the node port: accepts connections, answers the Hello, and passes each request to its shard. The
//! appends of one connection to one shard are handled in order. All other requests are handled concurrently.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use openraft::raft::AppendEntriesRequest;
use skerry_model::memory::Share;
use skerry_model::{NodeId, Nonce, ShardId};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::call::{PeerCall, PeerReply};
use super::compat::{CallFrame, ReplyFrame};
use super::hello::{Hello, HttpRoutes, Purpose, Welcome};
use super::message::{Lane, Request, Response};
use super::refusals::{Reason, Refusal, Refusals};
use super::wire::{self, Outbox};
use crate::consensus::divergence::{Histories, Tip};
use crate::consensus::limits::{
    NODE_APPENDS_MAX, NODE_CONNECT_TIMEOUT, NODE_CONNECTION_CHECK, NODE_CONNECTIONS_MAX, NODE_CONTROL_SILENCE_MAX,
    NODE_WORK_BYTES_MAX, NODE_WORK_BYTES_MIN,
};
use crate::consensus::promises::PeerRuns;
use crate::consensus::state_machine::StateMachine;
use crate::env::network::{Listener, Opening, Stream};
use crate::shard::raft::{Raft, TypeConfig};

/// The decisions and answers of the node behind the server.
pub trait Handler: Send + Sync + 'static {
    /// Accepts or refuses a caller.
    fn hello(&self, hello: &Hello) -> BoxFuture<'_, Result<Welcome, Refusal>>;

    /// A challenge for the caller and the correct answer. `None` if the caller need not prove that it knows the secret.
    fn challenge(&self, hello: &Hello) -> Option<(Nonce, Nonce)>;

    /// This node's histories, if the caller is a peer that must have the same ones.
    fn histories(&self, _hello: &Hello) -> Option<&Histories> {
        None
    }

    /// Whether a connected caller may stay connected. Asked again and again.
    fn may_stay(&self, caller: NodeId) -> bool;

    fn runs(&self) -> &Arc<PeerRuns>;

    /// Whether elections can have brought the shard to this term. If not, the connection is closed.
    fn may_be_in(&self, shard: ShardId, term: u64) -> bool;

    fn refusals(&self) -> &Refusals;

    /// The group that takes the log entries of a shard. `None` if this node takes none.
    fn raft(&self, shard: ShardId) -> Option<Raft<StateMachine>>;

    /// Answers a request other than an append.
    fn call(&self, shard: ShardId, request: Request) -> BoxFuture<'_, Response>;

    /// Answers a call other than an append.
    #[doc(hidden)]
    fn answer_call(&self, shard: ShardId, call: PeerCall) -> BoxFuture<'_, PeerReply> {
        Box::pin(async move {
            match call.into_released() {
                Some(request) => self.call(shard, request).await.into(),
                None => Response::Failed("this node does not know the additions of format 16".to_owned()).into(),
            }
        })
    }

    /// Answers the HTTP requests on a connection of a cache node until it ends.
    fn serve_http(&self, routes: HttpRoutes, connection: Box<dyn Stream>) -> BoxFuture<'_, ()>;
}

/// Accepts connections until the future is dropped. Open connections then refuse Raft messages, because the groups stop
/// next. They still answer other requests, so a peer learns that its forwarded write was not proposed.
pub async fn serve(mut listener: Box<dyn Listener>, handler: Arc<dyn Handler>) {
    let room = Arc::new(Semaphore::new(NODE_CONNECTIONS_MAX));
    let stopped = CancellationToken::new();
    let _stop_when_dropped = stopped.clone().drop_guard();
    loop {
        let permit = Arc::clone(&room).acquire_owned().await;
        match listener.accept().await {
            Ok(incoming) => {
                let (handler, stopped) = (Arc::clone(&handler), stopped.clone());
                tokio::spawn(async move {
                    let ended = converse(incoming, Arc::clone(&handler), stopped).await;
                    // Connections for HTTP have a limit of their own.
                    drop(permit);
                    match ended {
                        Ok(Ended::Closed) => {}
                        Ok(Ended::Http(routes, connection)) => handler.serve_http(routes, connection).await,
                        Err(error) => tracing::debug!(%error, "a connection from a peer ended"),
                    }
                });
            }
            // Usually the process has no file handles left, so other connections must end first.
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from a peer");
                sleep(NODE_CONNECT_TIMEOUT).await;
            }
        }
    }
}

/// What is left of a connection when its last frame was handled.
enum Ended {
    Closed,
    /// The caller sends HTTP requests from now on.
    Http(HttpRoutes, Box<dyn Stream>),
}

async fn converse(incoming: Opening, handler: Arc<dyn Handler>, stopped: CancellationToken) -> io::Result<Ended> {
    let refused = |reason, error: &io::Error, caller| {
        handler.refusals().note(&Refusal::new(reason, error.to_string()), caller);
    };
    let opening = async {
        let stream = incoming.await.inspect_err(|error| refused(Reason::Certificate, error, None))?;
        let (mut reader, mut writer) = wire::split(stream);
        let hello: Hello = wire::read(&mut reader).await.inspect_err(|error| {
            if let Some(reason) = wire::fault(error) {
                refused(reason, error, None);
            }
        })?;
        let arrived = Instant::now();
        let mut is_known = true;
        if let Some((challenge, expected)) = handler.challenge(&hello) {
            wire::write(&mut writer, &Welcome::Prove(challenge)).await?;
            is_known = wire::read::<Nonce>(&mut reader).await? == expected;
        }
        Ok::<_, io::Error>((reader, writer, hello, arrived, is_known))
    };
    let opened = timeout(NODE_CONNECT_TIMEOUT, opening).await;
    let (mut reader, mut writer, hello, arrived, is_known) =
        opened.map_err(|_elapsed| io::Error::from(io::ErrorKind::TimedOut))??;
    // Only the control lane is never silent, so only there does this node notice that the caller's process has ended.
    let is_control = matches!(hello.purpose, Purpose::Traffic { lane: Lane::Control, .. });
    let introduced = hello.introduction.as_ref().filter(|_| is_control);
    let visit = introduced.filter(|_| is_known).map(|introduction| handler.runs().visit(hello.node, introduction.run));
    let histories = handler.histories(&hello);
    let welcome = match visit {
        _ if !is_known => Err(Refusal::new(Reason::Member, NOT_KNOWN.to_owned())),
        Some(None) => Err(Refusal::new(Reason::Folder, second_process(hello.node))),
        _ => match compare(histories, &hello, &mut reader, &mut writer).await? {
            Some(shard) => Err(Refusal::new(
                Reason::Timeline,
                format!("the two nodes have committed different entries in shard {shard}"),
            )),
            None => {
                // The round trips since the Hello must not make the caller's clock seem late.
                let passed_ms = u64::try_from(arrived.elapsed().as_millis()).expect("each round trip has a timeout");
                handler.hello(&Hello { clock_ms: hello.clock_ms.saturating_add(passed_ms), ..hello.clone() }).await
            }
        },
    };
    let welcome = welcome.unwrap_or_else(|refusal| {
        handler.refusals().note(&refusal, Some(hello.node));
        Welcome::Refused(refusal.detail)
    });
    wire::write(&mut writer, &welcome).await?;
    if let (Purpose::Http(routes), Welcome::Cluster { .. }) = (&hello.purpose, &welcome) {
        return Ok(Ended::Http(*routes, wire::join(reader, writer)));
    }
    if !matches!(welcome, Welcome::Come | Welcome::Known(_)) {
        return Ok(Ended::Closed);
    }
    handler.refusals().forget(hello.node);
    wire::trust(&mut reader);
    let (replies, queue) = wire::outbox();
    let silence = introduced.map(|_| NODE_CONTROL_SILENCE_MAX);
    let admit =
        |shard, request: &Request| histories.is_none_or(|histories| histories.admit(hello.node, shard, request));
    let requests = take_requests(reader, Arc::clone(&handler), replies, silence, admit, stopped);
    let ended = tokio::select! {
        biased;
        ended = requests => ended,
        ended = wire::drain(writer, queue) => ended,
        () = until_unwelcome(&*handler, hello.node) => {
            let detail = format!("node {} is not part of this cluster any longer", hello.node);
            handler.refusals().note(&Refusal::new(Reason::Member, detail), Some(hello.node));
            Ok(())
        }
    };
    if let Err(error) = &ended
        && let Some(reason) = wire::fault(error)
    {
        refused(reason, error, Some(hello.node));
    }
    ended.map(|()| Ended::Closed)
}

/// Compares histories with a caller that has sent its tips. Returns the first shard in which they differ.
async fn compare(
    histories: Option<&Histories>,
    hello: &Hello,
    reader: &mut wire::Reader,
    writer: &mut wire::Writer,
) -> io::Result<Option<ShardId>> {
    let theirs: &[Tip] = hello.introduction.as_ref().map_or(&[], |introduction| &introduction.tips);
    let Some(histories) = histories.filter(|_| !theirs.is_empty()) else { return Ok(None) };
    let tips = histories.tips().map_err(io::Error::other)?;
    let difference = histories.first_difference(theirs).map_err(io::Error::other)?;
    wire::write(writer, &Welcome::Compare { tips, difference }).await?;
    let difference = difference.or(timeout(NODE_CONNECT_TIMEOUT, wire::read(reader)).await??);
    histories.note(hello.node, difference);
    Ok(difference)
}

const NOT_KNOWN: &str = "the caller does not know the secret that the nodes of this cluster share";

fn second_process(node: NodeId) -> String {
    format!("node {node} is running already, on the same data folder or on a copy of it: stop one of the two processes")
}

/// Returns when the caller has left the cluster, so that its open connections are closed too.
async fn until_unwelcome(handler: &dyn Handler, caller: NodeId) {
    while handler.may_stay(caller) {
        sleep(NODE_CONNECTION_CHECK).await;
    }
}

/// Passes requests on until the connection ends, or the peer has sent nothing for the duration `silence`.
async fn take_requests(
    mut reader: wire::Reader,
    handler: Arc<dyn Handler>,
    replies: Outbox,
    silence: Option<Duration>,
    admit: impl Fn(ShardId, &Request) -> bool,
    stopped: CancellationToken,
) -> io::Result<()> {
    let room_bytes = Share::Peers.bytes().min(NODE_WORK_BYTES_MAX);
    // A request may wait for a later one, which releases a lock. So every budget admits the same number of small
    // requests, and a large one leaves room for them.
    let (bytes_min, bytes_max) = (room_bytes / (NODE_WORK_BYTES_MAX / NODE_WORK_BYTES_MIN), room_bytes / 3);
    let room = Arc::new(Semaphore::new(room_bytes));
    let mut appends: BTreeMap<ShardId, mpsc::Sender<(u64, AppendEntriesRequest<TypeConfig>)>> = BTreeMap::new();
    loop {
        let reading = wire::read_frame(&mut reader);
        let frame = match silence {
            Some(silence) => {
                timeout(silence, reading).await.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??
            }
            None => reading.await?,
        };
        let decoded = CallFrame::decode(&frame)?;
        let CallFrame { id, shard, ref request, .. } = decoded;
        if let Some(term) = request.term()
            && !handler.may_be_in(shard, term)
        {
            let detail = format!("term {term} of shard {shard} is too high: no election can have reached it");
            return Err(io::Error::new(io::ErrorKind::InvalidData, detail));
        }
        if !admit(shard, request) {
            return Err(io::Error::other("the peer has committed other entries than this node"));
        }
        if request.term().is_some() && stopped.is_cancelled() {
            reply(&replies, id, Response::Failed("this node is stopping".to_owned())).await;
            continue;
        }
        let tenant = decoded.tenant();
        match decoded.into_call() {
            Err(reason) => reply(&replies, id, Response::Failed(reason)).await,
            Ok(PeerCall::Base(Request::Append(entries))) => {
                let Some(raft) = handler.raft(shard) else {
                    reply(&replies, id, Response::Failed(format!("this node takes no entries of shard {shard}"))).await;
                    continue;
                };
                let lane = appends.entry(shard).or_insert_with(|| {
                    let (sender, receiver) = mpsc::channel(NODE_APPENDS_MAX);
                    let appending = append_in_order(raft, receiver, replies.clone());
                    tokio::spawn(stopped.clone().run_until_cancelled_owned(appending));
                    sender
                });
                if lane.send((id, entries.into())).await.is_err() {
                    return Err(io::Error::other(format!("shard {shard} has stopped")));
                }
            }
            Ok(call) => {
                let bytes = frame.len().clamp(bytes_min, bytes_max);
                let bytes = u32::try_from(bytes).expect("limits.rs keeps it small");
                let room = Arc::clone(&room).acquire_many_owned(bytes).await.expect("it is never closed");
                let (handler, replies) = (Arc::clone(&handler), replies.clone());
                tokio::spawn(async move {
                    let _under_way = room;
                    let response = tenant.scope(handler.answer_call(shard, call)).await;
                    reply(&replies, id, response).await;
                });
            }
        }
    }
}

/// Sends a reply. If the connection has ended, the caller knows that already, so the error is ignored.
async fn reply(replies: &Outbox, id: u64, reply: impl Into<PeerReply>) {
    let frame = ReplyFrame::new(id, reply.into()).encode();
    let _ = replies.send(frame).await;
}

/// Passes the appends of one shard to openraft in order, several at a time. After a conflict or a higher vote openraft
/// ends the stream. The appends that followed then get an error, and the next append opens a new stream.
async fn append_in_order(
    raft: Raft<StateMachine>,
    mut requests: mpsc::Receiver<(u64, AppendEntriesRequest<TypeConfig>)>,
    replies: Outbox,
) {
    while let Some(first) = requests.recv().await {
        if !append_stream(&raft, first, &mut requests, &replies).await {
            return;
        }
    }
}

/// Runs one append stream to its end. Returns `false` if the Raft group or the connection has ended.
async fn append_stream(
    raft: &Raft<StateMachine>,
    first: (u64, AppendEntriesRequest<TypeConfig>),
    requests: &mut mpsc::Receiver<(u64, AppendEntriesRequest<TypeConfig>)>,
    replies: &Outbox,
) -> bool {
    let (entries, input) = mpsc::channel(NODE_APPENDS_MAX);
    let mut waiting = VecDeque::from([first.0]);
    entries.try_send(first.1).expect("the channel is new and empty");
    let input = stream::unfold(input, |mut input| async move { input.recv().await.map(|entry| (entry, input)) });
    let mut results = Box::pin(raft.stream_append(input));
    loop {
        tokio::select! {
            biased;
            result = results.next() => {
                let Some(id) = waiting.pop_front() else { return result.is_some() };
                match result {
                    Some(Ok(result)) => {
                        let goes_on = result.is_ok();
                        reply(replies, id, Response::Append(result.map_err(Into::into))).await;
                        if !goes_on {
                            break;
                        }
                    }
                    Some(Err(fatal)) => {
                        tracing::error!(error = %fatal, "a shard has stopped");
                        return false;
                    }
                    None => {
                        waiting.push_front(id);
                        break;
                    }
                }
            }
            next = requests.recv(), if waiting.len() < NODE_APPENDS_MAX => {
                let Some((id, next)) = next else {
                    // openraft discards the waiting appends of a dropped stream. The last one may be the only notice of
                    // a commit that outlives its leader.
                    drop(entries);
                    while results.next().await.is_some() {}
                    return false;
                };
                waiting.push_back(id);
                if entries.send(next).await.is_err() {
                    break;
                }
            }
        }
    }
    for id in waiting {
        reply(replies, id, Response::Failed("an earlier append of this stream was rejected".to_owned())).await;
    }
    true
}
