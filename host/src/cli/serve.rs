//! `skerry serve`: runs a core node until SIGINT or SIGTERM.

use std::fmt;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use skerry_api::cli::config::Parsed;
use skerry_api::cli::memory::{self, MemoryArguments};
use skerry_api::cli::values;
use skerry_api::cli::{self, HttpArguments, OriginArguments, Output};
use skerry_api::listen::Exposure;
use skerry_model::NodeId;
use skerry_model::memory::{MemoryBudget, ServerKind, Share};
use skerry_tls::CertificateFiles;
use tokio_util::sync::CancellationToken;

use crate::archive::encryption::{self, Key};
use crate::cache::limits::{CACHE_BYTES, CACHE_BYTES_MIN};
use crate::cache::{self, CacheOptions};
use crate::documents::limits::{HISTORY, REJOIN_WINDOW};
use crate::documents::sweep::Retention;
use crate::env::tls::TlsFiles;
use crate::evaluate::RenewalRule;
use crate::node::Reads;
use crate::plugins::audit::AuditOptions;
use crate::server::limits::CLUSTER_SIZES;
use crate::server::limits::NODE_PORT_OFFSET;
use crate::server::{self, ServeOptions};
use crate::shard::limits::SHARDS_MAX;
use crate::shard::raft::NodeAddress;
use crate::telemetry::logs;

/// How a node gets a certificate, for an error message.
const NODE_CERTIFICATE: &str = "  --node-ca, --node-cert and --node-key      created by: skerry cluster cert ID=HOST";

/// Run a core node
#[derive(Debug, Clone, Args)]
pub(super) struct Serve {
    /// Id of this node. An id is never reused: a new node must not have the id of a removed one
    #[arg(long, default_value_t = 1, value_name = "N")]
    node_id: u64,
    #[command(flatten)]
    http: HttpArguments,
    /// Address on which other nodes connect [default: the HTTP address, with its port + 1000]
    #[arg(long, value_name = "HOST:PORT")]
    node_addr: Option<HostPort>,
    /// Data folder of this node
    #[arg(long, default_value = "./skerry-data", value_name = "FOLDER")]
    data: PathBuf,
    /// Create a new cluster. Start exactly one of its nodes with this option
    #[arg(long)]
    bootstrap: bool,
    /// A node of the cluster; repeat the option for each node. In a new cluster every node names all nodes, itself
    /// included; a cluster of one node does not need it. A node that is added later names itself and at least one
    /// running node. The addresses are those at which others reach the node
    #[arg(long = "member", value_name = "ID=HOST:PORT[,HOST:PORT]")]
    members: Vec<Member>,
    /// Run a cache node instead of a core node. It has no data folder and no vote, answers reads of documents from its
    /// memory, and passes everything else on to core nodes. `--member` names at least one of them
    #[arg(long, requires = "members", conflicts_with_all = CORE_OPTIONS)]
    cache: bool,
    #[command(flatten)]
    memory: MemoryArguments,
    /// Memory for documents on a cache node, in bytes [default: their share of --memory]
    #[arg(long, value_name = "BYTES", requires = "cache", value_parser = clap::value_parser!(u64).range(CACHE_BYTES_MIN..))]
    cache_bytes: Option<u64>,
    /// Number of shards of a new cluster [default: one per eight processor cores, 1 to 8]
    #[arg(long, value_name = "N", requires = "bootstrap", value_parser = clap::value_parser!(u16).range(1..=i64::from(SHARDS_MAX)))]
    shards: Option<u16>,
    /// How this node makes sure that it has the newest documents before it answers a linearizable read. `grants` asks
    /// their leader only if a document has just been written, but a read can be stale if the nodes' clocks do not run at
    /// the same rate. `quorum` asks the leader each time, which asks a quorum of the nodes
    #[arg(long, value_enum, default_value_t, value_name = "HOW")]
    reads: ReadsArgument,
    /// Followers recompute one of N versions that a plugin decided. If the result differs, they log an error and count
    /// it in the metric skerry_plugin_divergence_total
    #[arg(long, default_value_t = AuditOptions::default().one_in, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    audit_one_in: u32,
    /// How long an edge can be offline and still catch up from the change feed. After that it compares all its
    /// documents with the core
    #[arg(long, default_value_t = REJOIN_WINDOW.as_secs(), value_name = "SECONDS", value_parser = values::seconds::<u64>(1..=u64::MAX))]
    rejoin_window: u64,
    /// How long old versions of documents can be read, in seconds or as in 24h. With little free disk space it is at most an hour
    #[arg(long, default_value_t = HISTORY.as_secs(), value_name = "SECONDS", value_parser = values::seconds::<u64>(0..=u64::MAX))]
    history: u64,
    /// How long versions stay on the disk after their history has ended, so that running scans and exports can finish
    #[arg(long, default_value_t = Retention::default().read.as_secs(), value_name = "SECONDS", value_parser = values::seconds::<u64>(1..=u64::MAX))]
    read_grace: u64,
    #[command(flatten)]
    pages: OriginArguments,
    /// Key file that encrypts the archive: a secret text of at least 32 characters. Every node needs the same one
    #[arg(long, env = "SKERRY_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    #[command(flatten)]
    tls: TlsArguments,
    /// Write the log as JSON
    #[arg(long)]
    log_json: bool,
    /// After SIGTERM, this node is not ready any more, but serves for this time as before. So load balancers can leave it out
    #[arg(long, default_value_t = 0, value_name = "SECONDS", value_parser = values::seconds::<u64>(0..=3_600))]
    drain: u64,
    /// TOML file with options under their long names, such as `node-id = 2`. Environment variables such as SKERRY_NODE_ID
    /// override it, and the command line overrides both
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Start nothing: print all options and where they come from, and fail if the node would not start with them
    #[arg(long)]
    pub(super) check: bool,
}

/// The options that only core nodes have.
const CORE_OPTIONS: [&str; 11] = [
    "node_id",
    "node_addr",
    "data",
    "bootstrap",
    "shards",
    "reads",
    "audit_one_in",
    "rejoin_window",
    "history",
    "key_file",
    "drain",
];

#[derive(Debug, Clone, Args)]
#[group(requires_all = ["node_ca", "node_cert", "node_key"], multiple = true)]
struct TlsArguments {
    /// PEM file of the authority that signs the certificates of all nodes. With it the node port accepts only mutual
    /// TLS. Required if the node port is not on loopback
    #[arg(long, value_name = "FILE")]
    node_ca: Option<PathBuf>,
    /// PEM file of this node's certificate; it must name the host or IP address that other nodes connect to
    #[arg(long, value_name = "FILE")]
    node_cert: Option<PathBuf>,
    /// PEM file of the private key of this node's certificate
    #[arg(long, value_name = "FILE")]
    node_key: Option<PathBuf>,
}

impl TlsArguments {
    fn files(&self) -> Option<TlsFiles> {
        let (authority, certificate, key) = (self.node_ca.clone()?, self.node_cert.clone()?, self.node_key.clone()?);
        Some(TlsFiles { authority, own: CertificateFiles { certificate, key } })
    }
}

#[derive(Debug, Clone, Copy, Default, clap::ValueEnum)]
enum ReadsArgument {
    #[default]
    Grants,
    Quorum,
}

impl From<ReadsArgument> for Reads {
    fn from(reads: ReadsArgument) -> Self {
        match reads {
            ReadsArgument::Quorum => Self::Quorum,
            ReadsArgument::Grants => Self::Grants,
        }
    }
}

/// A host name or IP address, and a port.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct HostPort {
    host: String,
    port: u16,
}

impl FromStr for HostPort {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let refused = || Error::Address { found: text.to_owned() };
        let (host, port) = text.rsplit_once(':').ok_or_else(refused)?;
        let port = port.parse().map_err(|_| refused())?;
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let is_name = |host: &str| {
            !host.is_empty() && host.chars().all(|char| char.is_ascii_alphanumeric() || matches!(char, '-' | '.' | '_'))
        };
        match bare {
            Some(bare) if bare.parse::<Ipv6Addr>().is_ok() => {}
            None if is_name(host) => {}
            Some(_) | None => return Err(refused()),
        }
        Ok(Self { host: host.to_ascii_lowercase(), port })
    }
}

impl fmt::Display for HostPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl From<SocketAddr> for HostPort {
    fn from(address: SocketAddr) -> Self {
        let host = match address.ip() {
            IpAddr::V4(ip) => ip.to_string(),
            IpAddr::V6(ip) => format!("[{ip}]"),
        };
        Self { host, port: address.port() }
    }
}

impl HostPort {
    fn ip(&self) -> Option<IpAddr> {
        self.host.trim_start_matches('[').trim_end_matches(']').parse().ok()
    }

    fn is_local(&self) -> bool {
        self.host == "localhost" || self.ip().is_some_and(|ip| ip.is_loopback())
    }

    /// Whether this stands for all addresses of a machine, so that nobody can connect to it.
    fn is_any(&self) -> bool {
        self.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// The default node port of a node with this HTTP address.
    pub(super) fn node_port(&self) -> Result<Self, Error> {
        let port = self.port.checked_add(NODE_PORT_OFFSET).ok_or_else(|| Error::NodePort { http: self.to_string() })?;
        Ok(Self { host: self.host.clone(), port })
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Member {
    id: u64,
    http: HostPort,
    node: HostPort,
}

impl FromStr for Member {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let malformed = || Error::Member { found: text.to_owned() };
        let (id, addresses) = text.split_once('=').ok_or_else(malformed)?;
        let (http, node) = addresses.split_once(',').map_or((addresses, None), |(http, node)| (http, Some(node)));
        let http: HostPort = http.parse()?;
        let node = match node {
            Some(node) => node.parse()?,
            None => http.node_port()?,
        };
        if let Some(any) = [&http, &node].into_iter().find(|address| address.is_any()) {
            return Err(Error::AnyAddress { found: any.to_string() });
        }
        Ok(Self { id: id.parse().map_err(|_| malformed())?, http, node })
    }
}

/// Why a node did not start, or had to stop.
#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("{found:?} does not have the form ID=HOST:PORT[,HOST:PORT], for example 2=core-2.example:7400")]
    Member { found: String },
    #[error("{found:?} does not have the form HOST:PORT, for example core-2.example:7400 or [::1]:7400")]
    Address { found: String },
    #[error("others cannot connect to {found}: name the host at which they reach this node")]
    AnyAddress { found: String },
    #[error(
        "others cannot connect to {found}: name the host at which they reach this node with --member {id}=HOST:{port}"
    )]
    Nameless { found: String, id: u64, port: u16 },
    #[error(
        "the default node port for {http} (its port + 1000) would be past 65535: set the node port with --node-addr or \
         in --member"
    )]
    NodePort { http: String },
    #[error("--member names {count} nodes, but a new cluster must have 1, 3, 5 or 7")]
    ClusterSize { count: usize },
    #[error("--member names node {id} twice")]
    MemberTwice { id: u64 },
    #[error("--member gives the node port {node} to the nodes {one} and {other}: each needs its own")]
    SharedAddress { node: String, one: u64, other: u64 },
    #[error("{address} is both the HTTP address and the node port: set another port with --http or --node-addr")]
    OnePort { address: String },
    #[error(
        "--member does not name this node, {id} at {http} with node port {node}: add or correct --member \
         {id}={http},{node}"
    )]
    NotAMember { id: u64, http: String, node: String },
    #[error(transparent)]
    Http(#[from] cli::Error),
    #[error("a cache node has no tokens, so it listens only on loopback, not on {http}")]
    CacheNotLocal { http: SocketAddr },
    #[error(transparent)]
    Memory(#[from] memory::Error),
    #[error(transparent)]
    Key(#[from] encryption::Error),
    #[error("cannot wait for signals: {0}")]
    Signals(#[source] std::io::Error),
    #[error(transparent)]
    Server(#[from] server::Error),
}

impl Serve {
    pub(super) async fn run(&self, output: Output) -> Result<(), Error> {
        let budget = self.budget()?;
        let options =
            if self.cache { Options::Cache(self.cache_options()?) } else { Options::Core(Box::new(self.options()?)) };
        logs::begin("info,openraft=error,fjall=warn,lsm_tree=warn", self.log_json);
        memory::adopt(budget);
        let stop = stop_at_signal().map_err(Error::Signals)?;
        skerry_tls::survive_hangup().map_err(Error::Signals)?;
        match options {
            Options::Core(options) => {
                let served = format!("node {} serves {}", self.node_id, url(&options));
                let ready = || output.note(&served);
                skerry_api::spool::use_folder(&options.data, ServerKind::Core);
                Ok(Box::pin(server::run(*options, stop, ready)).await?)
            }
            Options::Cache(options) => {
                let ready = || output.note(&format!("the cache node serves http://{}", self.http.http));
                Ok(Box::pin(cache::run(options, stop, ready)).await?)
            }
        }
    }

    /// Checks the options, and prints them.
    pub(super) fn check(&self, settings: &Parsed, output: Output) -> Result<(), Error> {
        self.budget()?;
        if self.cache {
            self.cache_options()?;
        } else {
            server::check(&self.options()?)?;
        }
        Ok(output.line(&settings.settings()).map_err(cli::Error::from)?)
    }

    /// Only for options that come from the arguments of this process.
    pub(super) fn restart_if_small(&self) {
        if let Ok(budget) = self.budget() {
            memory::restart_if_small(budget, self.config.as_deref());
        }
    }

    pub(super) fn budget(&self) -> Result<MemoryBudget, memory::Error> {
        self.memory.budget(if self.cache { ServerKind::Cache } else { ServerKind::Core })
    }

    fn cache_options(&self) -> Result<CacheOptions, Error> {
        let http = self.http.options(None, "")?;
        if http.exposure != Exposure::Local {
            return Err(Error::CacheNotLocal { http: http.address });
        }
        let share = self.budget()?.share(Share::Database) as u64;
        let share = if self.memory.memory.is_some() { share } else { share.min(CACHE_BYTES) };
        Ok(CacheOptions {
            http: http.address,
            members: self.members.iter().map(|member| address(member, http.scheme())).collect(),
            bytes: self.cache_bytes.unwrap_or(share),
            origins: self.pages.origins.clone(),
            tls: self.tls.files(),
        })
    }

    fn options(&self) -> Result<ServeOptions, Error> {
        let tls = self.tls.files();
        let http = self.http.options(tls.as_ref().map(|files| files.own.clone()), NODE_CERTIFICATE)?;
        let listens = HostPort::from(http.address);
        let node_addr = self.node_addr.clone().map_or_else(|| listens.node_port(), Ok)?;
        let mut members = self.members.clone();
        if members.is_empty() {
            if let Some(any) = [&listens, &node_addr].into_iter().find(|address| address.is_any()) {
                return Err(Error::Nameless { found: any.to_string(), id: self.node_id, port: listens.port });
            }
            members.push(Member { id: self.node_id, http: listens.clone(), node: node_addr.clone() });
        }
        members.sort_unstable_by_key(|member| member.id);
        if let Some(pair) = members.windows(2).find(|pair| pair[0].id == pair[1].id) {
            return Err(Error::MemberTwice { id: pair[0].id });
        }
        if listens == node_addr {
            return Err(Error::OnePort { address: listens.to_string() });
        }
        let shared = members.iter().enumerate().find_map(|(at, one)| {
            members[at + 1..].iter().find(|other| other.node == one.node).map(|other| (one, other))
        });
        if let Some((one, other)) = shared {
            return Err(Error::SharedAddress { node: one.node.to_string(), one: one.id, other: other.id });
        }
        if self.bootstrap && !CLUSTER_SIZES.contains(&members.len()) {
            return Err(Error::ClusterSize { count: members.len() });
        }
        // A node can listen at another address than the one that others use, but then it is not on loopback.
        let is_named = |member: &Member| {
            let is_same = |named: &HostPort, own: &HostPort| named == own || !named.is_local() || !own.is_local();
            member.id == self.node_id && is_same(&member.http, &listens) && is_same(&member.node, &node_addr)
        };
        if !members.iter().any(is_named) {
            // Others cannot connect to an address that stands for all interfaces.
            let named = |own: &HostPort| match own.to_string().parse::<SocketAddr>() {
                Ok(address) if address.ip().is_unspecified() => format!("HOST:{}", address.port()),
                _ => own.to_string(),
            };
            let (http, node) = (named(&listens), named(&node_addr));
            return Err(Error::NotAMember { id: self.node_id, http, node });
        }
        let scheme = http.scheme();
        Ok(ServeOptions {
            node: NodeId::new(self.node_id),
            http,
            node_is_local: node_addr.is_local(),
            node_address: node_addr.to_string(),
            data: self.data.clone(),
            bootstrap: self.bootstrap,
            members: members.iter().map(|member| address(member, scheme)).collect(),
            example: None,
            shards: self.shards,
            reads: self.reads.into(),
            audit_one_in: self.audit_one_in,
            retention: Retention {
                history: Duration::from_secs(self.history),
                rejoin_window: Duration::from_secs(self.rejoin_window),
                renewal: RenewalRule::after(Duration::from_secs(self.rejoin_window)),
                read: Duration::from_secs(self.read_grace),
            },
            origins: self.pages.origins.clone(),
            tls,
            drain: Duration::from_secs(self.drain),
            archive_key: self.key_file.as_deref().map(Key::read).transpose()?.map(Arc::new),
        })
    }
}

/// What the command runs.
enum Options {
    Core(Box<ServeOptions>),
    Cache(CacheOptions),
}

fn address(Member { id, http, node }: &Member, scheme: &str) -> (NodeId, NodeAddress) {
    (NodeId::new(*id), NodeAddress { node: node.to_string(), http: format!("{scheme}://{http}") })
}

/// The URL at which others reach the node.
fn url(options: &ServeOptions) -> String {
    options.own_address().map_or_else(|| options.http.address.to_string(), |address| address.http.clone())
}

/// Returns a token that the first SIGINT or SIGTERM cancels.
pub(super) fn stop_at_signal() -> std::io::Result<CancellationToken> {
    use tokio::signal::unix::{SignalKind, signal};

    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let stop = CancellationToken::new();
    let told = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            biased;
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
        told.cancel();
    });
    Ok(stop)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Only {
        #[command(flatten)]
        serve: Serve,
    }

    fn options(line: &str) -> Result<ServeOptions, Error> {
        Only::try_parse_from(format!("serve {line}").split_whitespace()).unwrap().serve.options()
    }

    #[test]
    fn a_cluster_of_one_needs_no_members() {
        let options = options("").unwrap();
        assert_eq!((options.node.get(), &*options.node_address, options.shards), (1, "127.0.0.1:8400", None));
        assert_eq!(options.members.len(), 1);
        assert_eq!(options.members[0].1.http, "http://127.0.0.1:7400");
    }

    const THREE: &str = "--member 1=127.0.0.1:7401 --member 3=127.0.0.1:7403 --member 2=127.0.0.1:7402,127.0.0.1:9000";

    #[test]
    fn members_name_their_addresses() {
        let line =
            format!("--node-id 2 --http 127.0.0.1:7402 --node-addr 127.0.0.1:9000 --bootstrap --shards 4 {THREE}");
        let options = options(&line).unwrap();
        let ports: Vec<_> = options.members.iter().map(|(id, at)| (id.get(), at.node.as_str())).collect();
        assert_eq!(ports, [(1, "127.0.0.1:8401"), (2, "127.0.0.1:9000"), (3, "127.0.0.1:8403")]);
        assert_eq!(options.shards, Some(4));
    }

    #[track_caller]
    fn check_refused(line: &str, expected: &str) {
        let error = options(line).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn the_node_port_takes_all_three_files_or_none() {
        let tls = options("--node-ca ca.pem --node-cert c.pem --node-key k.pem").unwrap().tls.unwrap();
        assert_eq!(tls.own.key.to_str(), Some("k.pem"));
        let half = Only::try_parse_from(["serve", "--node-ca", "ca.pem"]).unwrap_err().to_string();
        assert!(half.contains("--node-cert") && half.contains("--node-key"), "{half}");
    }

    #[test]
    fn wrong_members_are_refused() {
        check_refused("--http 127.0.0.1:65000", "past 65535");
        check_refused("--bootstrap --member 1=127.0.0.1:7400 --member 2=127.0.0.1:7401", "names 2 nodes");
        check_refused(THREE, "does not name this node, 1 at 127.0.0.1:7400");
        check_refused(&format!("{THREE} --member 2=127.0.0.1:7405"), "names node 2 twice");
        check_refused(&format!("{THREE} --member 4=127.0.0.1:7404,127.0.0.1:8401"), "to the nodes 1 and 4");
        check_refused("--node-addr 127.0.0.1:7400", "is both the HTTP address and the node port");
    }
}
