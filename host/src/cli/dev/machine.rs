//! Runs the nodes and edges of `skerry dev` in this process.

use std::fmt::Display;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use backon::{ConstantBuilder, Retryable as _};
use skerry_api::access::Access;
use skerry_api::cli::Output;
use skerry_api::client::{self, Client};
use skerry_api::guard::Allowed;
use skerry_api::listen::{HttpOptions, ListenError, Listener};
use skerry_edge::http::{TokenStore, serve_allowing};
use skerry_edge::{CoreTrust, Edge, EdgeOptions};
use skerry_model::NodeId;
use skerry_model::problem::Problem;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use crate::server::limits::NODE_PORT_OFFSET;
use crate::server::{self, ServeOptions};

/// How long the cluster may take to become ready, and each edge to receive the example data.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct DevOptions {
    /// Data folder of all nodes and edges; the next start continues with its data.
    pub data: PathBuf,
    /// Web origins whose pages may call all nodes and edges.
    pub origins: Vec<String>,
    pub output: Output,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Checked before the start: `skerry dev` would take an answer of another process for one of its own cluster.
    #[error("another process uses port {port}: stop it, since skerry dev needs the ports {needed:?}")]
    PortTaken { port: u16, needed: Vec<u16> },
    #[error("the data folder {} belongs to a node or an edge: choose another folder with --data", path.display())]
    OtherFolder { path: PathBuf },
    #[error("core node {node}: {source}")]
    Core { node: NodeId, source: Box<server::Error> },
    #[error("edge {edge}: {source}")]
    Edge { edge: String, source: Box<skerry_edge::OpenError> },
    #[error("edge {edge}: {source}")]
    EdgeHttp { edge: String, source: ListenError },
    #[error("edge {edge} cannot sync: {source}")]
    Sync { edge: String, source: skerry_edge::SyncError },
    #[error("cannot set up the example data: {0}")]
    Client(#[from] client::Error),
    #[error("cannot run the example: {0}")]
    Problem(#[from] Problem),
    #[error("the cluster was not ready after {} seconds: {last}", START_TIMEOUT.as_secs())]
    NotReady {
        /// Why the last request failed.
        last: String,
    },
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

pub(super) struct Machine {
    pub(super) options: DevOptions,
    /// Stops all nodes and edges.
    stop: CancellationToken,
    tasks: JoinSet<Result<(), Error>>,
}

impl Machine {
    /// Plays an example. Its nodes and edges then run until `stop` is cancelled or one of them fails.
    pub(super) async fn run(
        options: DevOptions,
        stop: CancellationToken,
        play: impl AsyncFnOnce(&mut Self) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut machine = Self { options, stop: stop.child_token(), tasks: JoinSet::new() };
        let playing = async {
            play(&mut machine).await?;
            machine.first_end().await
        };
        let mut outcome = stop.run_until_cancelled(playing).await.unwrap_or(Ok(()));
        machine.stop.cancel();
        while !machine.tasks.is_empty() {
            outcome = outcome.and(machine.first_end().await);
        }
        outcome
    }

    /// Waits until a node or an edge has ended.
    async fn first_end(&mut self) -> Result<(), Error> {
        self.tasks.join_next().await.and_then(Result::ok).unwrap_or(Ok(()))
    }

    /// Checks that the data folder and the ports can be used.
    pub(super) async fn check(&self, cores: &[u16], edges: &[u16]) -> Result<(), Error> {
        if ["log", "edge"].iter().any(|database| self.options.data.join(database).exists()) {
            return Err(Error::OtherFolder { path: self.options.data.clone() });
        }
        let node_ports: Vec<_> = cores.iter().map(|port| port + NODE_PORT_OFFSET).collect();
        let needed = [cores, &node_ports, edges].concat();
        for &port in &needed {
            TcpListener::bind(local(port)).await.map_err(|_taken| Error::PortTaken { port, needed: needed.clone() })?;
        }
        Ok(())
    }

    pub(super) fn start_core(&mut self, options: ServeOptions) {
        let options = ServeOptions { origins: self.options.origins.clone(), ..options };
        let (node, stop) = (options.node, self.stop.clone());
        self.tasks.spawn(async move {
            server::run(options, stop, || {}).await.map_err(|source| Error::Core { node, source: Box::new(source) })
        });
    }

    /// Waits until the cluster with these HTTP ports answers, or fails when a node has stopped.
    pub(super) async fn client(&mut self, ports: &[u16]) -> Result<Client, Error> {
        let client = Client::new(&ports.iter().copied().map(url).collect::<Vec<_>>(), None)?.with_retries();
        tokio::select! {
            biased;
            Err(error) = self.first_end() => Err(error),
            ready = until(|| client.collections()) => ready.map(drop),
        }?;
        Ok(client)
    }

    pub(super) async fn start_edge(&mut self, name: &str, port: u16, cores: &[u16]) -> Result<Edge, Error> {
        let opening = EdgeOptions {
            replica: name.parse().map_err(Problem::from)?,
            cores: cores.iter().copied().map(url).collect(),
            data: self.options.data.join(name),
            subscription: None,
            trust: CoreTrust::default(),
        };
        let failed = |source| Error::Edge { edge: name.to_owned(), source: Box::new(source) };
        let tokens = TokenStore::of(&opening.data).map_err(|error| failed(error.into()))?;
        let edge = Edge::open(opening).await.map_err(failed)?;
        let http = |source| Error::EdgeHttp { edge: name.to_owned(), source };
        let listener = Listener::open(&HttpOptions::local(local(port))).await.map_err(http)?;
        let allowed = Allowed::new([], self.options.origins.clone());
        let (serving, stopped) = (edge.clone(), self.stop.clone());
        self.tasks.spawn(async move {
            serve_allowing(serving.clone(), tokens, (listener, Access::Open), allowed, stopped.cancelled_owned()).await;
            // An error changes nothing here, since the edge stops anyway; its folder records whether it was closed in
            // order.
            let _ = serving.close().await;
            Ok(())
        });
        Ok(edge)
    }
}

/// Repeats an attempt until it succeeds, for at most [`START_TIMEOUT`].
pub(super) async fn until<T, E: Display, F: Future<Output = Result<T, E>>>(
    attempt: impl FnMut() -> F,
) -> Result<T, Error> {
    let deadline = Instant::now() + START_TIMEOUT;
    let attempts = attempt.retry(ConstantBuilder::new().with_delay(POLL).without_max_times());
    attempts.when(|_| Instant::now() < deadline).await.map_err(|last| Error::NotReady { last: last.to_string() })
}

/// The options of a node that is a cluster of its own.
pub(super) fn node_at(data: PathBuf, port: u16) -> ServeOptions {
    ServeOptions::of_one(data, local(port), local(port + NODE_PORT_OFFSET))
}

pub(super) fn line(who: &str, view: &skerry_model::document::View) -> String {
    format!("  {who:<8} {view}")
}

/// The path of this program relative to the current folder, so that the printed commands can be pasted.
pub(super) fn program() -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| "skerry".into());
    let relative = program.strip_prefix(&here).map_or_else(|_| program.clone(), |below| PathBuf::from(".").join(below));
    relative.display().to_string()
}

pub(super) fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

pub(super) fn url(port: u16) -> String {
    format!("http://{}", local(port))
}
