//! Real processes on free loopback ports, in temporary folders. A process is killed when its value is dropped.

use std::fmt::{self, Display};
use std::io::{BufRead, BufReader};
use std::net::SocketAddr;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde_json::Value;
use skerry_tls::Trust;
use tokio::net::TcpSocket;

/// How long a test waits for anything before it fails.
pub const PATIENCE: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(50);
/// The ports on which tests listen. They lie below the range that kernels use for outgoing connections by default.
const TEST_PORTS: Range<u16> = 12_000..32_000;
const PORTS_OF_A_PROCESS: u32 = 997;

/// The paths of the binaries under test. Cargo tells them only to test crates, which pass them on.
#[derive(Debug, Clone, Copy)]
pub struct Binaries {
    pub skerry: &'static str,
    pub edge: &'static str,
}

impl Binaries {
    /// The release build that SKERRY_BINARY names. `cargo xtask load` builds it and sets the variable.
    #[must_use]
    pub fn release() -> Self {
        Self::beside(&std::env::var("SKERRY_BINARY").expect("SKERRY_BINARY names a release build of skerry"))
    }

    /// The programs of an earlier release, whose `skerry` an environment variable names.
    #[must_use]
    pub fn named_by(variable: &str) -> Self {
        let skerry = std::env::var(variable).map_err(|error| format!("{variable}: {error}"));
        Self::beside(&skerry.expect("the variable names the program skerry"))
    }

    /// These programs, unless SKERRY_BINARY names others, such as a release build or one for another processor.
    #[must_use]
    pub fn or_from_environment(self) -> Self {
        std::env::var("SKERRY_BINARY").map_or(self, |skerry| Self::beside(&skerry))
    }

    /// This `skerry`, and the `skerry-edge` in its folder.
    #[must_use]
    pub fn beside(skerry: &str) -> Self {
        let edge = Path::new(skerry).with_file_name("skerry-edge").display().to_string();
        Self { skerry: skerry.to_owned().leak(), edge: edge.leak() }
    }
}

/// Waits until processes without requests have given their memory back.
#[expect(clippy::disallowed_methods, reason = "a process is idle only after some time without requests")]
pub fn settle_down() {
    std::thread::sleep(Duration::from_secs(5));
}

/// A process and its output on stderr.
pub struct Process {
    child: Child,
    said: Arc<Mutex<String>>,
    /// Collects the output until the process ends.
    listener: Option<JoinHandle<()>>,
}

impl Process {
    pub fn start(program: &str, arguments: &[String]) -> Self {
        Self::start_as(program, arguments, &Access::default())
    }

    /// Like [`Self::start`], with a token and an authority in the environment.
    fn start_as(program: &str, arguments: &[String], access: &Access) -> Self {
        let mut command = Command::new(program);
        // For the tests, SKERRY_DATA names a folder with test data.
        command.env_remove("SKERRY_DATA").env("NO_PROXY", "*").args(arguments);
        command.envs(access.variables()).env("SKERRY_LOG", "info,openraft=error");
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut child = command.spawn().expect("the binary under test was built");
        let said = Arc::<Mutex<String>>::default();
        let (heard, stderr) = (Arc::clone(&said), child.stderr.take().expect("it is piped"));
        let listener = std::thread::spawn(move || {
            for line in BufReader::new(stderr).lines().map_while(Result::ok) {
                let mut said = heard.lock().unwrap_or_else(PoisonError::into_inner);
                said.push_str(&line);
                said.push('\n');
            }
        });
        Self { child, said, listener: Some(listener) }
    }

    /// The process id.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self) {
        self.child.kill().expect("it runs");
        self.child.wait().expect("it ran");
    }

    /// Sends SIGTERM and waits for the end. Returns whether the process ended successfully.
    pub fn stop(&mut self) -> bool {
        self.signal("TERM");
        self.ended()
    }

    /// Sends a signal by its name, such as `STOP` or `CONT`.
    pub fn signal(&self, name: &str) {
        // Every shell has `kill`, but not every machine has the program.
        let kill = format!("kill -s {name} {}", self.child.id());
        let sent = Command::new("sh").args(["-c", &kill]).status().expect("there is a shell");
        assert!(sent.success(), "it runs");
    }

    pub fn has_ended(&mut self) -> bool {
        self.outcome().is_some()
    }

    /// Waits for the end. Returns whether the process ended successfully.
    pub fn ended(&mut self) -> bool {
        until("a process to end", || self.outcome())
    }

    /// Whether the process ended successfully, or `None` while it runs.
    fn outcome(&mut self) -> Option<bool> {
        let status = self.child.try_wait().expect("it ran")?;
        // Its last output may still be in the pipe.
        if let Some(listener) = self.listener.take() {
            listener.join().expect("the listener does not panic");
        }
        Some(status.success())
    }

    /// The output on stderr so far.
    #[must_use]
    pub fn said(&self) -> String {
        self.said.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Calls `look` until it returns a value. Panics after [`PATIENCE`]; `what` then says what was missing.
pub fn until<T>(what: impl Display, look: impl FnMut() -> Option<T>) -> T {
    until_periodic(Duration::ZERO, what, look)
}

/// Like [`until`], for the result of a task that runs once in each `period`. Waits that much longer, and looks less often.
#[expect(clippy::disallowed_methods, reason = "an external process can only be polled until it is ready")]
pub fn until_periodic<T>(period: Duration, what: impl Display, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + period + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "waited in vain for {what}");
        std::thread::sleep(POLL.max(period / 20));
    }
}

/// A free port that no other test of this process gets. Outgoing connections do not take it either: the kernel gives
/// them ports from a higher range (`ip_local_port_range`).
#[must_use]
pub fn free_port() -> u16 {
    static GIVEN: AtomicU32 = AtomicU32::new(0);
    let ports = u32::from(TEST_PORTS.end - TEST_PORTS.start);
    // Two test processes begin at different ports.
    let first = std::process::id().wrapping_mul(PORTS_OF_A_PROCESS);
    let next = || first.wrapping_add(GIVEN.fetch_add(1, Ordering::Relaxed)) % ports;
    let candidates = (0..ports).map(|_| TEST_PORTS.start + u16::try_from(next()).expect("it is below a port"));
    // The probe does not listen. A process that another thread starts just now inherits it for a moment, and would block the port.
    let probe = |port: u16| {
        let socket = TcpSocket::new_v4()?;
        socket.set_reuseaddr(true)?;
        socket.bind(([127, 0, 0, 1], port).into())
    };
    let mut free = candidates.filter(|port| probe(*port).is_ok());
    free.next().expect("the loopback has ports")
}

/// How clients use a cluster that other machines can reach.
#[derive(Debug, Clone, Default)]
struct Access {
    token: Option<String>,
    /// The authority that signs the nodes' certificates. With it, clients use HTTPS.
    authority: Option<PathBuf>,
    /// Whether programs behave like the next release.
    is_next_release: bool,
}

impl Access {
    fn variables(&self) -> impl Iterator<Item = (&'static str, String)> {
        let authority = self.authority.as_ref().map(|path| ("SKERRY_CA", path.display().to_string()));
        let next = self.is_next_release.then(|| ("SKERRY_NEXT_RELEASE", "1".to_owned()));
        self.token.iter().map(|token| ("SKERRY_TOKEN", token.clone())).chain(authority).chain(next)
    }
}

pub struct Cluster {
    binaries: Binaries,
    access: Access,
    folder: tempfile::TempDir,
    ports: Vec<(u16, u16)>,
    shards: u16,
    founders: usize,
    options: Vec<String>,
    nodes: Vec<Option<Process>>,
}

impl Cluster {
    /// Starts a cluster and waits until every node serves requests.
    #[must_use]
    pub fn start(binaries: Binaries, nodes: usize, shards: u16) -> Self {
        Self::start_with(binaries, nodes, shards, &[])
    }

    /// Like [`Self::start`], with more options for each node. `{id}` in an option is replaced by the node's id.
    #[must_use]
    pub fn start_with(binaries: Binaries, nodes: usize, shards: u16, options: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("there is room for a folder");
        Self::start_in(folder, binaries, nodes, shards, options)
    }

    /// Like [`Self::start_with`], in a given folder, which may already contain data folders of nodes.
    #[must_use]
    pub fn start_in(
        folder: tempfile::TempDir,
        binaries: Binaries,
        nodes: usize,
        shards: u16,
        options: &[&str],
    ) -> Self {
        Self::start_as(Access::default(), folder, binaries, (nodes, shards), options)
    }

    /// A cluster that clients reach over HTTPS. `authority` signs the nodes' certificates.
    #[must_use]
    pub fn start_secured(binaries: Binaries, nodes: usize, shards: u16, options: &[&str], authority: &Path) -> Self {
        let folder = tempfile::tempdir().expect("there is room for a folder");
        let access = Access { authority: Some(authority.to_owned()), ..Access::default() };
        Self::start_as(access, folder, binaries, (nodes, shards), options)
    }

    fn start_as(
        access: Access,
        folder: tempfile::TempDir,
        binaries: Binaries,
        (nodes, shards): (usize, u16),
        options: &[&str],
    ) -> Self {
        let ports = (0..nodes).map(|_| (free_port(), free_port())).collect();
        let options = options.iter().map(|&option| option.to_owned()).collect();
        let processes = (0..nodes).map(|_| None).collect();
        let mut cluster = Self { binaries, access, folder, ports, shards, founders: nodes, options, nodes: processes };
        for node in 0..nodes {
            cluster.start_node(node);
        }
        cluster.ready();
        cluster
    }

    /// Gives all later commands and edges this token.
    #[must_use]
    pub fn with_token(mut self, token: &str) -> Self {
        self.access.token = Some(token.to_owned());
        self
    }

    /// Lets all later commands and edges trust this authority.
    #[must_use]
    pub fn trusting(mut self, authority: &Path) -> Self {
        self.access.authority = Some(authority.to_owned());
        self
    }

    /// Lets all programs that are started from now on behave like the next release, or like this one again.
    pub fn set_next_release(&mut self, is_next: bool) {
        self.access.is_next_release = is_next;
    }

    /// Lets all later commands, nodes and edges use other programs.
    pub fn set_binaries(&mut self, binaries: Binaries) {
        self.binaries = binaries;
    }

    /// Starts one more node. It waits until it is added to the cluster.
    pub fn add_node(&mut self) -> usize {
        self.ports.push((free_port(), free_port()));
        self.nodes.push(None);
        let node = self.nodes.len() - 1;
        self.start_node(node);
        node
    }

    /// A node's addresses, as options of `skerry cluster`.
    #[must_use]
    pub fn address(&self, node: usize) -> [String; 4] {
        let (http, port) = self.ports[node];
        let (http, port) = (format!("http://127.0.0.1:{http}"), format!("127.0.0.1:{port}"));
        ["--http".to_owned(), http, "--node".to_owned(), port]
    }

    pub fn start_node(&mut self, node: usize) {
        let is_known = |at: &usize| *at < self.founders || *at == node;
        let members = self.ports.iter().enumerate().filter(|(at, _)| is_known(at)).flat_map(|(at, (http, port))| {
            ["--member".to_owned(), format!("{}=127.0.0.1:{http},127.0.0.1:{port}", at + 1)]
        });
        let (http, port) = self.ports[node];
        let mut arguments = vec![
            "serve".to_owned(),
            "--node-id".to_owned(),
            (node + 1).to_string(),
            "--http".to_owned(),
            format!("127.0.0.1:{http}"),
            "--node-addr".to_owned(),
            format!("127.0.0.1:{port}"),
            "--data".to_owned(),
            self.data(node).display().to_string(),
        ];
        arguments.extend(members);
        let id = (node + 1).to_string();
        arguments.extend(self.options.iter().map(|option| option.replace("{id}", &id)));
        if node == 0 {
            arguments.extend(["--bootstrap".to_owned(), "--shards".to_owned(), self.shards.to_string()]);
        }
        let access = Access { is_next_release: self.access.is_next_release, ..Access::default() };
        self.nodes[node] = Some(Process::start_as(self.binaries.skerry, &arguments, &access));
    }

    /// Gives every node new ports for its next start.
    pub fn change_ports(&mut self) {
        self.ports.iter_mut().for_each(|ports| *ports = (free_port(), free_port()));
    }

    #[must_use]
    pub fn process_id(&self, node: usize) -> u32 {
        self.nodes[node].as_ref().expect("it was started").id()
    }

    pub fn node(&mut self, node: usize) -> &mut Process {
        self.nodes[node].as_mut().expect("it was started")
    }

    /// Waits until every running node serves linearizable reads.
    pub fn ready(&self) {
        let running = self.nodes.iter().enumerate().filter_map(|(node, process)| Some((node, process.as_ref()?)));
        for (node, process) in running {
            until(
                fmt::from_fn(|f| write!(f, "node {} to be ready, which says:\n{}", node + 1, process.said())),
                || {
                    let url = format!("{}/readyz", self.url(node));
                    let answer = text_of(self.access.authority.as_deref(), &url, "GET", None);
                    answer.ok().filter(|(status, _)| *status == 204)
                },
            );
        }
    }

    /// Sends SIGKILL and waits for the end.
    pub fn kill(&mut self, node: usize) {
        self.node(node).kill();
        self.nodes[node] = None;
    }

    #[must_use]
    pub fn data(&self, node: usize) -> PathBuf {
        self.folder.path().join(format!("core-{}", node + 1))
    }

    /// The address at which other nodes reach this one.
    #[must_use]
    pub fn node_port(&self, node: usize) -> SocketAddr {
        SocketAddr::from(([127, 0, 0, 1], self.ports[node].1))
    }

    /// The temporary folder with all data folders.
    #[must_use]
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    #[must_use]
    pub fn url(&self, node: usize) -> String {
        let scheme = if self.access.authority.is_some() { "https" } else { "http" };
        format!("{scheme}://127.0.0.1:{}", self.ports[node].0)
    }

    #[must_use]
    pub fn urls(&self) -> Vec<String> {
        (0..self.ports.len()).map(|node| self.url(node)).collect()
    }

    /// The node that leads shard 0, according to a running node.
    #[must_use]
    pub fn leader(&self) -> usize {
        let asked = (0..self.nodes.len()).find(|node| self.nodes[*node].is_some()).expect("a node runs");
        until("a leader", || {
            let (_, body) = http(&format!("{}/v1/cluster", self.url(asked)), "GET", None).ok()?;
            let leader = body.pointer("/shards/0/leader")?.as_u64()?;
            Some(usize::try_from(leader).expect("ids are small") - 1)
        })
    }

    /// Runs a command of the command line against the first node. Returns its standard output.
    ///
    /// # Errors
    /// Its output on stderr.
    pub fn cli(&self, arguments: &[&str]) -> Result<String, String> {
        self.cli_at(0, arguments)
    }

    /// Like [`Self::cli`], against any node.
    ///
    /// # Errors
    /// Its output on stderr.
    pub fn cli_at(&self, node: usize, arguments: &[&str]) -> Result<String, String> {
        self.cli_through(&self.url(node), arguments)
    }

    /// Like [`Self::cli`], with any URL.
    ///
    /// # Errors
    /// Its output on stderr.
    pub fn cli_through(&self, url: &str, arguments: &[&str]) -> Result<String, String> {
        run_as(self.binaries.skerry, url, arguments, &self.access)
    }
}

pub struct Edge {
    binaries: Binaries,
    name: String,
    port: u16,
    data: PathBuf,
    cores: Vec<String>,
    process: Option<Process>,
    access: Access,
    /// More options for `skerry-edge serve`.
    options: Vec<String>,
    /// Whether the folder says which edge this is.
    is_enrolled: bool,
}

impl Edge {
    /// An edge that is not started yet, on a folder that may already exist.
    fn new(cluster: &Cluster, name: &str, folder: &str) -> Self {
        Self {
            binaries: cluster.binaries,
            name: name.to_owned(),
            port: free_port(),
            data: cluster.folder().join(folder),
            cores: cluster.urls(),
            process: None,
            access: cluster.access.clone(),
            options: Vec::new(),
            is_enrolled: false,
        }
    }

    #[must_use]
    pub fn start(cluster: &Cluster, name: &str) -> Self {
        Self::start_as(cluster, name, name)
    }

    /// Like [`Self::start`], on a folder that may already exist.
    #[must_use]
    pub fn start_as(cluster: &Cluster, name: &str, folder: &str) -> Self {
        let mut edge = Self::new(cluster, name, folder);
        edge.restart();
        edge
    }

    /// Like [`Self::start`], with more options for `skerry-edge serve`.
    #[must_use]
    pub fn start_with(cluster: &Cluster, name: &str, options: &[&str]) -> Self {
        let options = options.iter().map(ToString::to_string).collect();
        let mut edge = Self { options, ..Self::new(cluster, name, name) };
        edge.restart();
        edge
    }

    /// Like [`Self::start`], but the edge knows only one URL of the core.
    #[must_use]
    pub fn start_to(cluster: &Cluster, name: &str, core: &str) -> Self {
        Self::start_through(cluster, name, core, &[])
    }

    /// The same with further options.
    #[must_use]
    pub fn start_through(cluster: &Cluster, name: &str, core: &str, options: &[&str]) -> Self {
        let options = options.iter().map(ToString::to_string).collect();
        let mut edge = Self { cores: vec![core.to_owned()], options, ..Self::new(cluster, name, name) };
        edge.restart();
        edge
    }

    /// Like [`Self::start`] on an existing folder, without a core that it can reach until it is restarted.
    #[must_use]
    pub fn start_offline(cluster: &Cluster, name: &str) -> Self {
        let mut edge = Self::new(cluster, name, name);
        edge.restart_offline();
        edge
    }

    /// Starts an edge that holds some collections and uses this token, if any. Does not wait until it has reached the
    /// core.
    #[must_use]
    pub fn start_guarded(cluster: &Cluster, name: &str, holds: &[&str], token: Option<&str>) -> Self {
        let mut edge = Self::new(cluster, name, name);
        edge.access.token = token.map(str::to_owned);
        edge.options = holds.iter().map(|collection| format!("--subscribe={collection}")).collect();
        edge.launch(&edge.cores.clone());
        edge
    }

    /// Enrols an edge with a token, and starts it on its folder, without any other options.
    ///
    /// # Errors
    /// What `skerry-edge enrol` says.
    pub fn enrol(cluster: &Cluster, name: &str, token: &str) -> Result<Self, String> {
        Self::enrol_in(cluster, name, name, token)
    }

    /// Like [`Self::enrol`], in a folder with another name.
    ///
    /// # Errors
    /// What `skerry-edge enrol` says.
    pub fn enrol_in(cluster: &Cluster, name: &str, folder: &str, token: &str) -> Result<Self, String> {
        let mut edge = Self { cores: Vec::new(), is_enrolled: true, ..Self::new(cluster, name, folder) };
        // A token would take the place of the key.
        edge.access.token = None;
        let mut command = Command::new(edge.binaries.edge);
        let ran = command.args(["enrol", "--replica", name, "--data"]).arg(&edge.data).arg(token).output();
        let ran = ran.expect("it was built");
        if !ran.status.success() {
            return Err(String::from_utf8_lossy(&ran.stderr).into_owned());
        }
        edge.restart();
        Ok(edge)
    }

    /// The state of the sync; `None` while the edge does not answer.
    #[must_use]
    pub fn status(&self) -> Option<Value> {
        http(&format!("{}/v1/sync/status", self.url()), "GET", None).ok().map(|(_, status)| status)
    }

    /// Two edges that have patched the same documents while offline and then synced. Each of these documents has a
    /// conflict now.
    #[must_use]
    pub fn conflicting(cluster: &Cluster, collection: &str, keys: &[String], bodies: &[Value; 2]) -> Vec<Self> {
        let mut edges: Vec<_> = ["shop-1", "shop-2"].map(|name| Self::start(cluster, name)).into();
        for (edge, body) in edges.iter_mut().zip(bodies) {
            edge.synced();
            assert!(edge.process().stop(), "{}", edge.process().said());
            edge.restart_offline();
            for key in keys {
                let at = format!("{}/v1/collections/{collection}/documents/{key}", edge.url());
                let (status, answer) = http(&at, "PATCH", Some(body)).expect("the edge answers");
                assert!(status < 300, "{status}: {answer}");
            }
        }
        for edge in &mut edges {
            assert!(edge.process().stop(), "{}", edge.process().said());
            edge.restart();
            edge.synced();
        }
        edges
    }

    /// Restarts the edge. It can reach the core.
    pub fn restart(&mut self) {
        let cores = self.cores.clone();
        self.run(&cores);
    }

    /// Restarts the edge with the URLs of another cluster.
    pub fn point_at(&mut self, cluster: &Cluster) {
        self.cores = cluster.urls();
        self.restart();
    }

    /// Restarts the edge without a core that it can reach.
    pub fn restart_offline(&mut self) {
        self.run(&[format!("http://127.0.0.1:{}", free_port())]);
    }

    fn run(&mut self, cores: &[String]) {
        self.launch(cores);
        // At its first start an edge needs the core.
        until(format!("edge {} to be ready", self.name), || {
            http(&format!("{}/readyz", self.url()), "GET", None).ok().filter(|(status, _)| *status < 300)
        });
    }

    fn launch(&mut self, cores: &[String]) {
        self.process = None;
        let mut arguments = vec!["serve".to_owned()];
        if !self.is_enrolled {
            arguments.extend(["--replica".to_owned(), self.name.clone()]);
        }
        arguments.extend(["--data".to_owned(), self.data.display().to_string()]);
        arguments.extend(["--http".to_owned(), format!("127.0.0.1:{}", self.port)]);
        arguments.extend(cores.iter().flat_map(|core| ["--core".to_owned(), core.clone()]));
        arguments.extend(self.options.iter().cloned());
        self.process = Some(Process::start_as(self.binaries.edge, &arguments, &self.access));
    }

    pub fn process(&mut self) -> &mut Process {
        self.process.as_mut().expect("it was started")
    }

    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// Waits until the edge has copied all documents and sent all changes.
    pub fn synced(&self) {
        until(format!("edge {} to be in sync", self.name), || {
            let (_, status) = http(&format!("{}/v1/sync/status", self.url()), "GET", None).ok()?;
            let done = status.get("copied") == Some(&Value::Bool(true)) && status.get("unsent") == Some(&0.into());
            done.then_some(())
        });
    }
}

/// Runs a command of a command-line program against a node. Returns its standard output.
///
/// # Errors
/// Its output on stderr.
pub fn run(program: &str, url: &str, arguments: &[&str]) -> Result<String, String> {
    run_as(program, url, arguments, &Access::default())
}

fn run_as(program: &str, url: &str, arguments: &[&str], access: &Access) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(arguments).args(["--url", url]).envs(access.variables());
    // For the journals of imports.
    command.env("XDG_STATE_HOME", std::env::temp_dir().join("skerry-tests"));
    let ran = command.output().expect("it was built");
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("it prints text");
    if ran.status.success() { Ok(text(ran.stdout)) } else { Err(text(ran.stderr)) }
}

/// Sends one request. Returns the status and the JSON body, or null if the body is not JSON.
///
/// # Errors
/// No answer arrived.
pub fn http(url: &str, method: &str, body: Option<&Value>) -> Result<(u16, Value), reqwest::Error> {
    let (status, text) = text(url, method, body)?;
    Ok((status, serde_json::from_str(&text).unwrap_or(Value::Null)))
}

/// An HTTP client that knows nothing of Skerry. It trusts no certificate.
///
/// # Panics
/// Never: the options are valid.
pub fn http_client() -> reqwest::ClientBuilder {
    let tls = skerry_tls::client(Trust::Nobody).expect("there are no files to read");
    reqwest::Client::builder().no_proxy().tls_backend_preconfigured(tls)
}

/// Downloads a plugin's component; `None` if there is no such component.
#[must_use]
pub fn component(url: &str) -> Option<Vec<u8>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be had");
    runtime.block_on(async {
        let client = http_client().timeout(PATIENCE).build().ok()?;
        let answer = client.get(url).header("accept", "application/wasm").send().await.ok()?;
        let bytes = answer.status().is_success().then(|| answer.bytes())?;
        bytes.await.ok().map(|bytes| bytes.to_vec())
    })
}

/// Downloads a page that is not JSON.
///
/// # Errors
/// No answer arrived.
pub fn page(url: &str) -> Result<String, reqwest::Error> {
    text(url, "GET", None).map(|(_, text)| text)
}

/// A number of bytes that the kernel tells about a process: `VmRSS`, its memory now, or `VmHWM`, the most that it ever
/// used.
#[must_use]
pub fn memory(process: u32, field: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("the process runs");
    let line = status.lines().find(|line| line.starts_with(field)).expect("Linux tells it");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).expect("it is in KiB") << 10
}

/// The value of a metric. `name` includes its labels, as on the page at `/metrics`.
#[must_use]
pub fn metric(url: &str, name: &str) -> f64 {
    let page = page(&format!("{url}/metrics")).expect("a node answers");
    let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
    value.expect("the page has the metric")
}

/// The sum of all metrics whose line starts with `beginning`; 0 if there are none.
#[must_use]
pub fn metrics(url: &str, beginning: &str) -> f64 {
    let page = page(&format!("{url}/metrics")).expect("a node answers");
    let lines = page.lines().filter(|line| line.starts_with(beginning));
    lines.filter_map(|line| line.rsplit_once(' ')?.1.parse::<f64>().ok()).sum()
}

fn text(url: &str, method: &str, body: Option<&Value>) -> Result<(u16, String), reqwest::Error> {
    text_of(None, url, method, body)
}

/// Like [`text`], and trusts the certificates of this authority.
fn text_of(
    authority: Option<&Path>,
    url: &str,
    method: &str,
    body: Option<&Value>,
) -> Result<(u16, String), reqwest::Error> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime can be had");
    runtime.block_on(async {
        let tls = skerry_tls::client(authority.map_or(Trust::Nobody, Trust::Only)).expect("the authority is a file");
        let client = http_client().tls_backend_preconfigured(tls).timeout(PATIENCE).build()?;
        let method = method.parse().expect("a method");
        let mut request = client.request(method, url);
        if let Some(body) = body {
            request = request.json(body);
        }
        let answer = request.send().await?;
        let status = answer.status().as_u16();
        Ok((status, answer.text().await?))
    })
}
