//! The open connections of a server, and which of them it closes to make room.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use skerry_pool::{PoolName, Tenant};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

use crate::limits::{ACCEPT_PAUSE, KEEP_ALIVE, SILENCE_MAX};
use crate::tcp::SharedTcp;

/// Finding the idle connections takes a look at all. So one of this many is closed at once.
const CLOSED_ONE_IN: usize = 32;
/// How long a new connection is spared for its first request. At a full server, it is often the only idle one.
const GRACE_PERIOD: Duration = Duration::from_millis(250);

#[derive(Clone, Default)]
pub(super) struct Connections(Arc<Registry>);

#[derive(Default)]
struct Registry {
    open: Mutex<BTreeMap<u64, Arc<Connection>>>,
    /// The length of `open`, which each request reads.
    count: AtomicUsize,
    /// The number of connections opened so far.
    opened: AtomicU64,
    closed: watch::Sender<()>,
}

#[derive(Default)]
pub(super) struct Connection {
    /// Whether a request is being answered.
    pub(super) is_busy: AtomicBool,
    /// Whether the client has sent something since the last answer. If no request is being answered, this is a part of the
    /// next one.
    pub(super) has_sent: AtomicBool,
    /// Whether a write or the shutdown has begun, and is not flushed yet.
    pub(super) is_writing: AtomicBool,
    /// Whether the last request to a guarded server had no valid credentials.
    pub(super) is_anonymous: Arc<AtomicBool>,
    /// The tenant to whom an endless stream is being sent.
    pub(super) streams_to: Mutex<Option<Tenant>>,
    /// [`Registry::opened`] at the last answer to a request with credentials.
    used: AtomicU64,
    /// The end of the [`GRACE_PERIOD`]. The first answer ends that period earlier.
    spared_until: Option<Instant>,
    has_answered: AtomicBool,
    /// Whether any answered request had credentials. A load balancer sends other requests on the same connection.
    had_credentials: AtomicBool,
    /// Closes the connection as soon as it is idle.
    pub(super) close: CancellationToken,
    /// `None` on the admin socket and the node port.
    pub(super) tcp: Option<SharedTcp>,
}

impl Connection {
    /// How long the server waits for the head of the next request.
    pub(super) fn head_timeout(&self) -> Duration {
        if self.had_credentials.load(Relaxed) { KEEP_ALIVE } else { SILENCE_MAX }
    }

    fn is_idle(&self) -> bool {
        !self.is_busy.load(Relaxed) || self.is_anonymous.load(Relaxed)
    }

    /// Whether the server closes the connection without waiting for the client. hyper would wait until the client has sent
    /// the rest of its request, and has read the answer.
    pub(super) fn is_cut_at_once(&self) -> bool {
        self.is_anonymous.load(Relaxed) || (self.is_idle() && self.has_sent.load(Relaxed))
    }
}

/// Removes the connection from the list when it is dropped.
pub(super) struct Opened {
    id: u64,
    pub(super) connection: Arc<Connection>,
    pub(super) connections: Connections,
}

impl Opened {
    pub(super) fn note_answer(&self) {
        let Connection { is_busy, has_sent, is_anonymous, used, has_answered, had_credentials, .. } = &*self.connection;
        *self.connection.streams_to.lock() = None;
        has_answered.store(true, Relaxed);
        if !is_anonymous.load(Relaxed) {
            had_credentials.store(true, Relaxed);
            used.store(self.connections.0.opened.load(Relaxed), Relaxed);
        }
        has_sent.store(false, Relaxed);
        is_busy.store(false, Relaxed);
    }
}

impl Connections {
    pub(super) fn open(&self, tcp: Option<SharedTcp>) -> Opened {
        let id = self.0.opened.fetch_add(1, Relaxed);
        let spared_until = Some(Instant::now() + GRACE_PERIOD);
        let connection = Arc::new(Connection { used: id.into(), spared_until, tcp, ..Connection::default() });
        self.0.open.lock().insert(id, Arc::clone(&connection));
        self.0.count.fetch_add(1, Relaxed);
        Opened { id, connection, connections: self.clone() }
    }

    pub(super) fn count(&self) -> usize {
        self.0.count.load(Relaxed)
    }

    /// Closes idle connections until there is a free place for a new one.
    pub(super) async fn make_room(&self, max: usize) {
        let mut closed = self.0.closed.subscribe();
        while self.count() >= max {
            self.close_idle();
            // Nothing signals that a busy connection has become idle, so look again after a pause.
            let _ = timeout(ACCEPT_PAUSE, closed.changed()).await;
        }
    }

    /// Closes the connections that have been idle for the longest time.
    pub(super) fn close_idle(&self) {
        let (open, now) = (self.0.open.lock(), Instant::now());
        let mut idle: Vec<_> = open.values().filter(|it| it.is_idle() && !it.close.is_cancelled()).collect();
        let share = open.len() / CLOSED_ONE_IN;
        if idle.len() < share {
            close_streams(open.values(), share);
        }
        idle.sort_by_cached_key(|it| it.used.load(Relaxed));
        idle.truncate(idle.len().div_ceil(CLOSED_ONE_IN));
        // Filtering first would let a flood of new connections drive out recently used connections.
        idle.retain(|it| it.has_answered.load(Relaxed) || it.spared_until.is_none_or(|end| end <= now));
        idle.iter().for_each(|it| it.close.cancel());
    }

    pub(super) async fn close_all(&self) {
        let mut closed = self.0.closed.subscribe();
        self.0.open.lock().values().for_each(|connection| connection.close.cancel());
        while self.count() > 0 && closed.changed().await.is_ok() {}
    }
}

/// Closes the newest streams of the tenant that has most, unless all streams together are within the `share`. Their clients reconnect.
fn close_streams<'a>(oldest_first: impl Iterator<Item = &'a Arc<Connection>>, share: usize) {
    let mut by_tenant = BTreeMap::<Tenant, Vec<_>>::new();
    for connection in oldest_first {
        if let Some(tenant) = connection.streams_to.lock().clone() {
            by_tenant.entry(tenant).or_default().push(connection);
        }
    }
    if by_tenant.values().map(Vec::len).sum::<usize>() > share
        && let Some((tenant, streams)) = by_tenant.iter().max_by_key(|(_, streams)| streams.len())
    {
        PoolName::Connections.note_refusal(tenant);
        streams.iter().rev().take(streams.len().div_ceil(CLOSED_ONE_IN)).for_each(|stream| stream.close.cancel());
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        let Registry { open, count, closed, .. } = &*self.connections.0;
        open.lock().remove(&self.id);
        count.fetch_sub(1, Relaxed);
        closed.send_replace(());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_connection_that_was_idle_longest_is_closed_for_a_new_one() {
        let connections = Connections::default();
        let [busy, used, idle, new] = [(); 4].map(|()| connections.open(None));
        busy.connection.is_busy.store(true, Relaxed);
        used.note_answer();
        let closed = async {
            idle.connection.close.cancelled().await;
            drop(idle);
        };
        tokio::join!(connections.make_room(4), closed);
        assert!([busy, used, new].iter().all(|it| !it.connection.close.is_cancelled()));
    }

    #[tokio::test]
    async fn without_idle_connections_the_tenant_with_most_streams_loses_its_newest() {
        let connections = Connections::default();
        let open = |tenant: Option<&str>| {
            let opened = connections.open(None);
            opened.connection.is_busy.store(true, Relaxed);
            *opened.connection.streams_to.lock() = tenant.map(|name| Tenant::named(name.into()));
            opened
        };
        let closed = |all: &[Opened]| {
            connections.close_idle();
            Vec::from_iter((0..all.len()).filter(|at| all[*at].connection.close.is_cancelled()))
        };
        let mut all = Vec::from_iter([None; 64].into_iter().chain([Some("modest"); 2]).map(open));
        assert!(closed(&all).is_empty());
        all.extend([Some("greedy"); 40].into_iter().chain([Some("modest")]).map(open));
        assert_eq!(closed(&all), [104, 105]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_connection_is_spared_until_its_first_answer_or_the_end_of_its_grace_period() {
        let connections = Connections::default();
        let is_closed = |opened: &Opened| {
            connections.close_idle();
            opened.connection.close.is_cancelled()
        };
        let answered = connections.open(None);
        assert!(!is_closed(&answered));
        answered.note_answer();
        assert!(is_closed(&answered));
        let silent = connections.open(None);
        assert!(!is_closed(&silent));
        tokio::time::advance(GRACE_PERIOD).await;
        assert!(is_closed(&silent));
    }
}
