//! The codec of calls between nodes is private. So a call passes through a node's real client or server here, over loopback, and
//! the test plays the other node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, pending};
use futures::{SinkExt as _, StreamExt as _};
use skerry_host::consensus::identity::Identities;
use skerry_host::consensus::network::call::{PeerCall, PeerReply};
use skerry_host::consensus::network::hello::{Founding, Hello, HttpRoutes, PROTOCOL, Purpose, Welcome};
use skerry_host::consensus::network::message::{Lane, Request, Response};
use skerry_host::consensus::network::peers::{Caller, Peers};
use skerry_host::consensus::network::refusals::{Refusal, Refusals};
use skerry_host::consensus::network::server::{Handler, serve};
use skerry_host::consensus::network::wire;
use skerry_host::consensus::promises::{PeerRuns, Promises};
use skerry_host::consensus::state_machine::StateMachine;
use skerry_host::env::network::{Stream, Tcp};
use skerry_host::shard::format::Release;
use skerry_host::shard::raft::{NodeAddress, Raft};
use skerry_model::env::SystemClock;
use skerry_model::{NodeId, Nonce, ShardId};
use skerry_store::simulated::Disk;
use skerry_store::{LogDb, LogWriter, Mode};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_util::codec::{Framed, LengthDelimitedCodec};

use super::values::{CLUSTER, TIMELINE};

const CALLER: Caller = Caller { node: NodeId::new(1), folder: Nonce::from_bytes([13; 16]) };
const CALLED: NodeId = NodeId::new(2);
const SHARD: ShardId = ShardId::new(1);
const PATIENCE: Duration = Duration::from_secs(60);

/// The frame that a node sends for the first call on a connection.
pub(super) fn sent(request: PeerCall) -> Vec<u8> {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let peers = peers();
        peers.learn(CALLED, &NodeAddress { node: listener.local_addr().unwrap().to_string(), http: String::new() });
        let read = async {
            let mut frames = Framed::new(listener.accept().await.unwrap().0, LengthDelimitedCodec::new());
            let _hello: Hello = wire::decode(&frames.next().await.unwrap().unwrap()).unwrap();
            frames.send(wire::encode(&Welcome::Come)).await.unwrap();
            frames.next().await.unwrap().unwrap().to_vec()
        };
        tokio::select! {
            biased;
            frame = read => frame,
            ended = peers.ask(CALLED, Lane::Bulk, SHARD, request, PATIENCE) => panic!("{ended:?}"),
        }
    })
}

/// The request that a node's server reads from a frame.
pub(super) fn received(frame: &[u8]) -> PeerCall {
    run(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (calls, mut arrived) = mpsc::unbounded_channel();
        let recorder = Recorder { calls, runs: Arc::default(), refusals: Refusals::default() };
        tokio::spawn(serve(Box::new(listener), Arc::new(recorder)));
        let mut frames = Framed::new(TcpStream::connect(address).await.unwrap(), LengthDelimitedCodec::new());
        frames.send(wire::encode(&hello())).await.unwrap();
        assert_eq!(wire::decode::<Welcome>(&frames.next().await.unwrap().unwrap()).unwrap(), Welcome::Come);
        frames.send(Bytes::copy_from_slice(frame)).await.unwrap();
        let (shard, request) = tokio::select! {
            call = arrived.recv() => call.unwrap(),
            ended = frames.next() => panic!("the server has refused {}: {ended:?}", hex::encode(frame)),
        };
        assert_eq!(shard, SHARD);
        request
    })
}

/// The tasks and sockets of `exchange` end with it.
fn run<T>(exchange: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async { tokio::time::timeout(PATIENCE, exchange).await.unwrap() })
}

fn peers() -> Peers {
    let log: Arc<dyn LogDb> = Arc::new(Disk::new(0).log());
    let writer = LogWriter::start(Arc::clone(&log), Mode::Thread).unwrap();
    let promises = Promises::open(Nonce::from_bytes([14; 16]), None, Identities::new(log, Arc::new(writer))).unwrap();
    let founding = Founding {
        cluster: CLUSTER,
        timeline: TIMELINE,
        shards: 2,
        members: Vec::new(),
        replay_edges: false,
        secret: None,
    };
    Peers::new(CALLER, founding, Arc::new(promises), Arc::new(Tcp), Arc::new(SystemClock))
}

fn hello() -> Hello {
    Hello {
        protocol: PROTOCOL,
        node: CALLER.node,
        to: CALLED,
        folder: CALLER.folder,
        clock_ms: 0,
        release: Release::own(),
        purpose: Purpose::Traffic { cluster: CLUSTER, timeline: TIMELINE, lane: Lane::Bulk },
        introduction: None,
    }
}

/// A node that welcomes every caller, and passes each call on without a response.
struct Recorder {
    calls: mpsc::UnboundedSender<(ShardId, PeerCall)>,
    runs: Arc<PeerRuns>,
    refusals: Refusals,
}

impl Handler for Recorder {
    fn hello(&self, _: &Hello) -> BoxFuture<'_, Result<Welcome, Refusal>> {
        Box::pin(async { Ok(Welcome::Come) })
    }

    fn challenge(&self, _: &Hello) -> Option<(Nonce, Nonce)> {
        None
    }

    fn may_stay(&self, _: NodeId) -> bool {
        true
    }

    fn runs(&self) -> &Arc<PeerRuns> {
        &self.runs
    }

    fn may_be_in(&self, _: ShardId, _: u64) -> bool {
        true
    }

    fn refusals(&self) -> &Refusals {
        &self.refusals
    }

    fn raft(&self, _: ShardId) -> Option<Raft<StateMachine>> {
        None
    }

    fn call(&self, shard: ShardId, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(async move { self.answer_call(shard, request.into()).await.into_released() })
    }

    fn answer_call(&self, shard: ShardId, request: PeerCall) -> BoxFuture<'_, PeerReply> {
        self.calls.send((shard, request)).unwrap();
        Box::pin(pending())
    }

    fn serve_http(&self, _: HttpRoutes, _: Box<dyn Stream>) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }
}
