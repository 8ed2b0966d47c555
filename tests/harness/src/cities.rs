//! Linked clusters of real processes, and lines between them that a test can cut.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use serde_json::Value;

use crate::processes::{Binaries, Cluster, free_port, http, until};

/// The names of the clusters, in their order.
pub const CITIES: [&str; 5] = ["berlin", "munich", "hamburg", "cologne", "leipzig"];

/// A TCP proxy in front of a node.
pub struct Line {
    port: u16,
    state: Arc<LineState>,
}

#[derive(Default)]
struct LineState {
    /// The open connections. `None` while the line is cut.
    connections: Mutex<Option<Vec<TcpStream>>>,
    delay: Duration,
    bytes: AtomicU64,
    is_dropped: AtomicBool,
}

impl Line {
    /// A line to the node with this URL.
    #[must_use]
    pub fn to(url: &str) -> Self {
        Self::delayed(url, Duration::ZERO)
    }

    /// Like [`Self::to`], with this delay in each direction.
    #[must_use]
    pub fn delayed(url: &str, delay: Duration) -> Self {
        let state = Arc::new(LineState { delay, ..LineState::default() });
        let (line, node) = (Self { port: free_port(), state }, url.replace("http://", ""));
        line.heal();
        let (listener, state) =
            (TcpListener::bind(("127.0.0.1", line.port)).expect("it is free"), Arc::clone(&line.state));
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !state.is_dropped.load(Ordering::Relaxed)) {
                // If the node is down, the client sees its connection end.
                let _ = state.carry(client, &node);
            }
        });
        line
    }

    #[must_use]
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Ends all connections, and each new one at once.
    pub fn cut(&self) {
        let open = self.state.connections.lock().take();
        open.iter().flatten().for_each(|connection| drop(connection.shutdown(Shutdown::Both)));
    }

    pub fn heal(&self) {
        self.state.connections.lock().get_or_insert_default();
    }

    /// The bytes that it has carried, in both directions.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.state.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Line {
    fn drop(&mut self) {
        self.cut();
        self.state.is_dropped.store(true, Ordering::Relaxed);
        // Wakes the thread that accepts connections.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl LineState {
    fn carry(self: &Arc<Self>, client: TcpStream, node: &str) -> io::Result<()> {
        let mut connections = self.connections.lock();
        let Some(open) = connections.as_mut() else { return Ok(()) };
        let server = TcpStream::connect(node)?;
        for (from, to) in [(client.try_clone()?, server.try_clone()?), (server, client.try_clone()?)] {
            to.set_nodelay(true)?;
            let state = Arc::clone(self);
            thread::spawn(move || state.pass(from, to));
        }
        open.push(client);
        Ok(())
    }

    #[expect(clippy::disallowed_methods, reason = "the delay simulates a long line")]
    fn pass(&self, mut from: TcpStream, mut to: TcpStream) {
        const CHUNKS_ON_THE_WAY_MAX: usize = 1_024;
        let (sender, chunks) = mpsc::sync_channel(CHUNKS_ON_THE_WAY_MAX);
        thread::spawn(move || {
            let mut buffer = [0; 16 << 10];
            while let Ok(length @ 1..) = from.read(&mut buffer)
                && sender.send((Instant::now(), buffer[..length].to_vec())).is_ok()
            {}
        });
        for (arrived, chunk) in chunks {
            thread::sleep(self.delay.saturating_sub(arrived.elapsed()));
            if to.write_all(&chunk).is_err() {
                break;
            }
            self.bytes.fetch_add(chunk.len() as u64, Ordering::Relaxed);
        }
        let _ = to.shutdown(Shutdown::Both);
    }
}

/// Starts a cluster and gives it a name.
#[must_use]
pub fn city(binaries: Binaries, name: &str, nodes: usize, shards: u16) -> Cluster {
    let cluster = Cluster::start(binaries, nodes, shards);
    cluster.cli(&["cluster", "name", name]).expect("the name is free");
    cluster
}

/// What the node at `url` says about a replica. Null if it does not answer.
#[must_use]
pub fn replica(url: &str, name: &str) -> Value {
    http(&format!("{url}/v1/replicas/{name}"), "GET", None).map(|(_, replica)| replica).unwrap_or_default()
}

/// Waits until the node at `url` lists a replica in this state.
pub fn until_listed(url: &str, name: &str, state: &str) -> Value {
    let what = std::fmt::from_fn(|f| write!(f, "{name} to be {state} at {url}: {}", replica(url, name)));
    until(what, || Some(replica(url, name)).filter(|replica| replica["state"] == state))
}

/// Clusters of one node each. Each pair has a line of its own.
pub struct Mesh {
    pub cities: Vec<Cluster>,
    /// By the positions of the two clusters, the lower one first.
    pub lines: BTreeMap<(usize, usize), Line>,
}

impl Mesh {
    /// Starts and links up to five clusters.
    #[must_use]
    pub fn start(binaries: Binaries, count: usize, shards: u16) -> Self {
        let cities: Vec<_> = CITIES[..count].iter().map(|name| city(binaries, name, 1, shards)).collect();
        let mut lines = BTreeMap::new();
        for (later, earlier) in (0..count).flat_map(|later| (0..later).map(move |earlier| (later, earlier))) {
            let line = Line::to(&cities[earlier].url(0));
            cities[later].cli(&["replica", "link", &line.url()]).expect("the clusters fit together");
            lines.insert((earlier, later), line);
        }
        let mesh = Self { cities, lines };
        mesh.until_current();
        mesh
    }

    #[must_use]
    pub fn url(&self, city: usize) -> String {
        self.cities[city].url(0)
    }

    /// Waits until each cluster has all changes of each other one, and only the lines connect them.
    pub fn until_current(&self) {
        for (earlier, later) in self.lines.keys() {
            until(format!("{} to use its line", CITIES[*earlier]), || {
                let listed = replica(&self.url(*earlier), CITIES[*later]);
                listed["link"]["connects_to"].as_array().is_some_and(Vec::is_empty).then_some(())
            });
            for (at, other) in [(earlier, later), (later, earlier)] {
                let url = self.url(*at);
                let what = std::fmt::from_fn(|f| write!(f, "no lag at {url}: {}", replica(&url, CITIES[*other])));
                until(what, || {
                    let listed = replica(&url, CITIES[*other]);
                    (listed["state"] == "current" && listed["lag_changes"] == 0).then_some(())
                });
            }
        }
    }

    /// Cuts the lines between these clusters and all others.
    pub fn cut_off(&self, side: &[usize]) {
        let crossing = self.lines.iter().filter(|((one, other), _)| side.contains(one) != side.contains(other));
        crossing.for_each(|(_, line)| line.cut());
    }

    pub fn heal(&self) {
        self.lines.values().for_each(Line::heal);
    }
}
