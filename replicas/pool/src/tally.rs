//! The names of the pools, and how often each has refused a tenant or made one wait.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use parking_lot::Mutex;
use skerry_model::env::{Clock as _, SystemClock};

use crate::Tenant;

/// The shortest time between two log lines about one pool.
const LOG_PAUSE_MS: u64 = 10_000;

/// What a pool holds. Several pools can have the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PoolName {
    /// Memory for large requests, and turns to parse them.
    Requests,
    /// Memory for large responses, which each query takes while it runs.
    Responses,
    /// Memory for uploads and downloads.
    Files,
    /// Disk space for the bytes of slow clients.
    Spool,
    /// Open live queries, the memory of their results, and their turns to run again.
    LiveQueries,
    /// Open change feeds, event streams and WebSockets.
    Feeds,
    /// Open transactions, and the memory of transactions.
    Transactions,
    /// Seats of waiting edges, and turns to push and pull.
    Sync,
    /// Threads that scan or merge documents.
    Threads,
    /// Threads that run plugins.
    Plugins,
    /// Requests to an object store.
    Store,
    /// Threads and streams of the console.
    Console,
    /// Connections of a full server that carry endless streams.
    Connections,
}

/// The events of all pools with one name, since the process has started.
pub struct Tally {
    refusals: AtomicU64,
    waits: AtomicU64,
    logged_ms: Mutex<Option<u64>>,
}

static TALLIES: [Tally; PoolName::ALL.len()] = [const { Tally::new() }; PoolName::ALL.len()];

impl PoolName {
    pub const ALL: [Self; 13] = [
        Self::Requests,
        Self::Responses,
        Self::Files,
        Self::Spool,
        Self::LiveQueries,
        Self::Feeds,
        Self::Transactions,
        Self::Sync,
        Self::Threads,
        Self::Plugins,
        Self::Store,
        Self::Console,
        Self::Connections,
    ];

    /// The name in metrics and logs.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Responses => "responses",
            Self::Files => "files",
            Self::Spool => "spool",
            Self::LiveQueries => "live-queries",
            Self::Feeds => "feeds",
            Self::Transactions => "transactions",
            Self::Sync => "sync",
            Self::Threads => "threads",
            Self::Plugins => "plugins",
            Self::Store => "store",
            Self::Console => "console",
            Self::Connections => "connections",
        }
    }

    #[must_use]
    pub fn tally(self) -> &'static Tally {
        &TALLIES[self as usize]
    }

    pub fn note_refusal(self, tenant: &Tenant) {
        self.tally().refusals.fetch_add(1, Relaxed);
        if self.tally().is_due_for_log() {
            tracing::warn!(pool = self.label(), tenant = &**tenant.name(), "a pool has no room for a tenant");
        }
    }

    pub(crate) fn note_wait(self) {
        self.tally().waits.fetch_add(1, Relaxed);
    }

    pub(crate) fn note_long_wait(self, tenant: &Tenant) {
        if self.tally().is_due_for_log() {
            tracing::warn!(pool = self.label(), tenant = &**tenant.name(), "a tenant has waited long for a pool");
        }
    }
}

/// Only logs depend on this time. JavaScript has no system clock.
pub(crate) fn counted_ms() -> u64 {
    if cfg!(target_family = "wasm") { 0 } else { SystemClock.counted_ms() }
}

impl Tally {
    const fn new() -> Self {
        Self { refusals: AtomicU64::new(0), waits: AtomicU64::new(0), logged_ms: Mutex::new(None) }
    }

    #[must_use]
    pub fn refusals(&self) -> u64 {
        self.refusals.load(Relaxed)
    }

    #[must_use]
    pub fn waits(&self) -> u64 {
        self.waits.load(Relaxed)
    }

    fn is_due_for_log(&self) -> bool {
        let now_ms = counted_ms();
        let mut logged_ms = self.logged_ms.lock();
        let is_due = logged_ms.is_none_or(|logged_ms| now_ms.saturating_sub(logged_ms) >= LOG_PAUSE_MS);
        if is_due {
            *logged_ms = Some(now_ms);
        }
        is_due
    }
}
