//! The cluster of `skerry dev`, with example data and an example conflict: two shops sell the same last item while both
//! are offline.

use std::fmt::Write as _;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use skerry_api::access::Access;
use skerry_api::bodies::CollectionSpec;
use skerry_api::cli::{Output, short};
use skerry_api::client::{self, Client};
use skerry_api::listen::{HttpOptions, ListenError, Listener};
use skerry_edge::http::TokenStore;
use skerry_edge::{CoreTrust, Edge, EdgeOptions};
use skerry_model::NodeId;
use skerry_model::engine::Write;
use skerry_model::policy::Policy;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conditions, Consistency, WriteRequest};
use skerry_runtime::standard;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::limits::NODE_PORT_OFFSET;
use crate::server::folder::core_folder;
use crate::server::{self, ServeOptions};
use crate::shard::raft::NodeAddress;

/// HTTP ports of the core nodes. Their node ports are 8401 to 8403.
const CORE_PORTS: [u16; 3] = [7401, 7402, 7403];
const EDGE_PORTS: [u16; 2] = [7501, 7502];
/// How long the cluster may take to become ready, and each edge to receive the example data.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone)]
pub(super) struct DevOptions {
    /// Data folder of all nodes and edges; the next start continues with its data.
    pub data: PathBuf,
    pub output: Output,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    /// Checked before the start: `skerry dev` would take an answer of another process for one of its own cluster.
    #[error(
        "another process uses port {port}: stop it, since skerry dev needs 7401 to 7403, 8401 to 8403, 7501 and 7502"
    )]
    PortTaken { port: u16 },
    #[error("the data folder {} belongs to a node or an edge: choose another folder with --data", path.display())]
    OtherFolder { path: PathBuf },
    #[error("core node {node}: {source}")]
    Core { node: NodeId, source: server::Error },
    #[error("edge {edge}: {source}")]
    Edge { edge: String, source: skerry_edge::OpenError },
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

/// Runs nodes and edges until `stop` is cancelled or one of them fails.
pub(super) async fn run(options: DevOptions, stop: CancellationToken) -> Result<(), Error> {
    let mut tasks = JoinSet::new();
    // Cancelled on every way out, so that all nodes and edges stop in order.
    let nodes = stop.child_token();
    let played = tokio::select! {
        biased;
        () = stop.cancelled() => Ok(()),
        failed = start_and_play(&options, &nodes, &mut tasks) => failed,
    };
    nodes.cancel();
    let mut outcome = played;
    while let Some(ended) = tasks.join_next().await {
        if let (Ok(Err(error)), true) = (ended, outcome.is_ok()) {
            outcome = Err(error);
        }
    }
    outcome
}

/// Starts nodes and edges, runs the example, and then waits until one of them fails.
async fn start_and_play(
    options: &DevOptions,
    nodes: &CancellationToken,
    tasks: &mut JoinSet<Result<(), Error>>,
) -> Result<(), Error> {
    if ["log", "edge"].iter().any(|database| options.data.join(database).exists()) {
        return Err(Error::OtherFolder { path: options.data.clone() });
    }
    let node_ports = CORE_PORTS.map(|port| port + NODE_PORT_OFFSET);
    for port in CORE_PORTS.into_iter().chain(node_ports).chain(EDGE_PORTS) {
        TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(|_taken| Error::PortTaken { port })?;
    }
    let output = options.output;
    output.note("Starting three core nodes and two edges …");
    for at in 0..CORE_PORTS.len() {
        tasks.spawn(core(options.clone(), at, nodes.clone()));
    }
    let client = Client::new(&CORE_PORTS.map(url), None)?.with_retries();
    ready(&client, tasks).await?;
    let mut edges = Vec::new();
    for (at, port) in EDGE_PORTS.into_iter().enumerate() {
        edges.push(edge(options, at, port, nodes, tasks).await?);
    }
    let story = Story { client, edges, output };
    story.tell().await?;
    match tasks.join_next().await {
        Some(Ok(Err(error))) => Err(error),
        _ => Ok(()),
    }
}

async fn core(options: DevOptions, at: usize, stop: CancellationToken) -> Result<(), Error> {
    let id = |at: usize| NodeId::new(at as u64 + 1);
    let members = CORE_PORTS.iter().enumerate().map(|(at, &port)| {
        let node = local(port + NODE_PORT_OFFSET).to_string();
        (id(at), NodeAddress { node, http: url(port) })
    });
    let node = id(at);
    let (http, node_address) = (local(CORE_PORTS[at]), local(CORE_PORTS[at] + NODE_PORT_OFFSET));
    let alone = ServeOptions::of_one(options.data.join(core_folder(node)), http, node_address);
    let serve =
        ServeOptions { node, bootstrap: at == 0, members: members.collect(), example: Some(lantern()?), ..alone };
    server::run(serve, stop, || {}).await.map_err(|source| Error::Core { node, source })
}

async fn edge(
    options: &DevOptions,
    at: usize,
    port: u16,
    stop: &CancellationToken,
    tasks: &mut JoinSet<Result<(), Error>>,
) -> Result<Edge, Error> {
    let name = edge_name(at);
    let opening = EdgeOptions {
        replica: name.parse().map_err(Problem::from)?,
        cores: CORE_PORTS.map(url).to_vec(),
        data: options.data.join(&name),
        subscription: None,
        trust: CoreTrust::default(),
    };
    let failed = |source| Error::Edge { edge: name.clone(), source };
    let tokens = TokenStore::of(&opening.data).map_err(|error| failed(error.into()))?;
    let edge = Edge::open(opening).await.map_err(failed)?;
    let http = |source| Error::EdgeHttp { edge: name.clone(), source };
    let listener = Listener::open(&HttpOptions::local(local(port))).await.map_err(http)?;
    let (serving, stopped) = (edge.clone(), stop.clone());
    tasks.spawn(async move {
        skerry_edge::http::serve(serving.clone(), tokens, (listener, Access::Open), stopped.cancelled_owned()).await;
        // An error changes nothing here, since the edge stops anyway; its folder records whether it was closed in
        // order.
        let _ = serving.close().await;
        Ok(())
    });
    Ok(edge)
}

/// Waits until the cluster answers, or fails when one of its nodes has stopped.
async fn ready(client: &Client, tasks: &mut JoinSet<Result<(), Error>>) -> Result<(), Error> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let last = match client.collections().await {
            Ok(_) => return Ok(()),
            Err(error) => error.to_string(),
        };
        if let Some(Ok(Err(error))) = tasks.try_join_next() {
            return Err(error);
        }
        if Instant::now() >= deadline {
            return Err(Error::NotReady { last });
        }
        sleep(POLL).await;
    }
}

struct Story {
    client: Client,
    edges: Vec<Edge>,
    output: Output,
}

impl Story {
    async fn tell(&self) -> Result<(), Error> {
        let lantern = lantern()?;
        let known = self.client.collections().await?;
        let is_new = known.collections.iter().all(|collection| collection.name != lantern.collection);
        if is_new {
            self.load(&lantern).await?;
            self.sell_twice(&lantern).await?;
        } else {
            self.output.note("Continuing with the data of the last run.");
            self.sync_all().await?;
        }
        self.show(&lantern).await?;
        self.output.line(&what_next())?;
        Ok(())
    }

    async fn load(&self, lantern: &Address) -> Result<(), Error> {
        let name = standard::STOCK.name.parse().map_err(Problem::from)?;
        let deployed = self.client.deploy(&name, Bytes::from_static(standard::STOCK.component)).await?;
        self.output.note(&format!("Deployed the resolver {name}, digest {}.", short(&deployed.digest)));
        let policy = Policy::Plugin { name, pinned: None };
        // The conflict stays open, so that a person can settle it in the console.
        let spec = CollectionSpec { policy, template: None, text: Vec::new(), settle: false, inbox: None };
        self.client.put_collection(&lantern.collection, &spec).await?;
        for (key, document) in examples() {
            let at = Address { collection: lantern.collection.clone(), key: key.parse().map_err(Problem::from)? };
            self.client.put(&at, &document, &Conditions::default()).await?;
        }
        Ok(())
    }

    async fn sell_twice(&self, lantern: &Address) -> Result<(), Error> {
        self.wait_for(lantern).await?;
        self.output.line("Both edges have the data. Now they go offline, and each sells the last lantern:")?;
        for edge in &self.edges {
            edge.set_online(false);
        }
        for (at, edge) in self.edges.iter().enumerate() {
            let request = WriteRequest::new(Write::Patch(json!({ "remaining": 0, "sold_by": edge_name(at) })));
            edge.write(lantern.clone(), request).await?;
            let read = edge.get(lantern.clone()).await?;
            self.output.line(&line(&edge_name(at), &read.view))?;
        }
        self.output.line("They come back online and sync. One resolver decides, the same everywhere:")?;
        for edge in &self.edges {
            edge.set_online(true);
        }
        self.sync_all().await
    }

    /// Waits until every edge has a document.
    async fn wait_for(&self, at: &Address) -> Result<(), Error> {
        let deadline = Instant::now() + START_TIMEOUT;
        for edge in &self.edges {
            while let Err(problem) = edge.get(at.clone()).await {
                if Instant::now() >= deadline {
                    return Err(Error::NotReady { last: problem.detail });
                }
                sleep(POLL).await;
            }
        }
        Ok(())
    }

    /// Each edge pushes and pulls twice, so that the first edge also gets the changes that the last one pushed.
    async fn sync_all(&self) -> Result<(), Error> {
        for _ in 0..2 {
            for (at, edge) in self.edges.iter().enumerate() {
                edge.sync_now().await.map_err(|source| Error::Sync { edge: edge_name(at), source })?;
            }
        }
        Ok(())
    }

    /// Prints the document as each node and edge shows it.
    async fn show(&self, at: &Address) -> Result<(), Error> {
        for (node, port) in (1..).zip(CORE_PORTS) {
            let read = Client::new(&[url(port)], None)?.with_retries().get(at, Consistency::Linearizable).await?;
            self.output.line(&line(&format!("core {node}"), &read.view))?;
        }
        for (number, edge) in self.edges.iter().enumerate() {
            let read = edge.get(at.clone()).await?;
            self.output.line(&line(&edge_name(number), &read.view))?;
        }
        Ok(())
    }
}

fn lantern() -> Result<Address, Problem> {
    Ok(Address::new("items", "lantern")?)
}

fn examples() -> Vec<(&'static str, Map<String, Value>)> {
    let item = |name: &str, price: f64, remaining: u32| {
        let mut item = Map::new();
        item.insert("name".to_owned(), name.into());
        item.insert("price".to_owned(), price.into());
        item.insert("remaining".to_owned(), remaining.into());
        item
    };
    vec![
        ("lantern", item("Storm lantern", 39.5, 1)),
        ("rope", item("Mooring rope, 10 m", 24.0, 40)),
        ("tide-table", item("Tide table", 6.9, 120)),
    ]
}

fn line(who: &str, view: &skerry_model::document::View) -> String {
    format!("  {who:<8} {view}")
}

fn what_next() -> String {
    let core = url(CORE_PORTS[0]);
    let mut text =
        format!("\nAll nodes and edges are running. The console explains conflicts and settles them:\n\n  {core}/\n");
    text.push_str("\nOr try in another terminal:\n\n");
    let edge = url(EDGE_PORTS[0]);
    let skerry = program();
    let commands = [
        ("list all items at the core", format!("{skerry} scan items")),
        (
            "change the stock of ropes at an edge",
            format!(r#"{skerry} put items rope '{{"remaining": 39}}' --patch --url {edge}"#),
        ),
        ("read the rope at the core", format!("curl {core}/v1/collections/items/documents/rope")),
        ("show how the edge syncs", format!("curl {edge}/v1/sync/status")),
        ("show the cluster", format!("{skerry} cluster status")),
    ];
    for (what, command) in commands {
        writeln!(text, "  # {what}\n  {command}").expect("memory takes every write");
    }
    text.push_str("\nCtrl-C stops them; the next start continues with the same data.");
    text
}

/// The path of this program relative to the current folder, so that the printed commands can be pasted.
fn program() -> String {
    let here = std::env::current_dir().unwrap_or_default();
    let program = std::env::current_exe().unwrap_or_else(|_| "skerry".into());
    let relative = program.strip_prefix(&here).map_or_else(|_| program.clone(), |below| PathBuf::from(".").join(below));
    relative.display().to_string()
}

fn edge_name(at: usize) -> String {
    format!("shop-{}", at + 1)
}

fn local(port: u16) -> SocketAddr {
    SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), port)
}

fn url(port: u16) -> String {
    format!("http://{}", local(port))
}
