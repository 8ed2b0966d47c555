//! Connects the changes of a server with its live queries.
//!
//! All live queries share one [`Session`]: a task that reads each change once, and the registry that finds the queries
//! which the change concerns. Without a live query there is no session, and writes cost nothing extra.
//!
//! Matching a change can take long, so the registry has an async lock, whose guard moves to a reader thread.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use futures::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use skerry_model::document::View;
use skerry_model::memory::Share;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::{CollectionName, DocumentKey};
use skerry_pool::{Pool, PoolName, Size};
use skerry_query::limits::LIVE_QUERIES_MAX;
use skerry_query::{LiveId, Registry};
use tokio::sync::{Notify, OwnedMutexGuard};

use super::Queries;
use super::pace::Pace;
use crate::limits::{LIVE_CHANGES_PAUSE, LIVE_CONTACT_CHECKED_EVERY};
use crate::tasks::{AbortOnDropHandle, Instant, JoinError, sleep, sleep_until, spawn};

/// The open live queries of one server. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct LiveQueries {
    session: Arc<Mutex<Weak<Session>>>,
    pub(super) usage: Arc<Usage>,
}

#[derive(Debug)]
pub(super) struct Usage {
    pub(super) open: Pool,
    pub(super) result_bytes: Pool,
    pub(super) runs: AtomicU64,
}

impl Default for Usage {
    fn default() -> Self {
        let pool = |limit| Pool::new(PoolName::LiveQueries, Size::of(limit));
        Self { open: pool(LIVE_QUERIES_MAX), result_bytes: pool(Share::Answers.bytes()), runs: AtomicU64::new(0) }
    }
}

impl LiveQueries {
    /// The number of open live queries.
    #[must_use]
    pub fn open(&self) -> usize {
        self.usage.open.used()
    }

    /// How often live queries have run since the server started.
    #[must_use]
    pub fn runs(&self) -> u64 {
        self.usage.runs.load(Ordering::Relaxed)
    }

    /// The running session, or a new one.
    pub(super) fn session(&self, queries: &Arc<dyn Queries>) -> Arc<Session> {
        let mut current = self.session.lock();
        let running = current.upgrade().filter(|session| session.ended.clone().now_or_never().is_none());
        let session = running.unwrap_or_else(|| Arc::new(Session::start(Arc::clone(queries))));
        *current = Arc::downgrade(&session);
        session
    }
}

pub(super) struct Session {
    pub(super) registry: SharedRegistry,
    pub(super) pace: Pace,
    /// Groups can take seconds, for which lists must not wait.
    pub(super) group_pace: Pace,
    /// Completes if changes are no longer reported. Owns the task.
    pub(super) ended: Shared<BoxFuture<'static, Problem>>,
}

impl Session {
    fn start(queries: Arc<dyn Queries>) -> Self {
        let registry = SharedRegistry::default();
        let listening = queries.listen(ChangeListener { registry: registry.clone(), next: Mutex::new(Instant::now()) });
        let task = AbortOnDropHandle::new(spawn(async move {
            tokio::select! {
                biased;
                problem = lost_contact(&*queries) => problem,
                problem = listening => problem,
            }
        }));
        let ended = task.map(|ended| ended.unwrap_or_else(interrupted)).boxed().shared();
        Self { registry, pace: Pace::new(), group_pace: Pace::new(), ended }
    }
}

async fn lost_contact(queries: &dyn Queries) -> Problem {
    loop {
        sleep(LIVE_CONTACT_CHECKED_EVERY).await;
        if let Err(problem) = queries.be_in_touch().await {
            return problem;
        }
    }
}

pub(super) fn interrupted(_: JoinError) -> Problem {
    Problem::unavailable(Outcome::NotProposed, "the live query was interrupted: open it again")
}

#[derive(Clone, Default)]
pub(super) struct SharedRegistry {
    registry: Arc<tokio::sync::Mutex<Registry<Arc<Notify>>>>,
    /// A destructor cannot wait for the lock, so its next holder removes these queries.
    closed: Arc<Mutex<Vec<LiveId>>>,
}

impl SharedRegistry {
    pub(super) async fn lock(&self) -> OwnedMutexGuard<Registry<Arc<Notify>>> {
        let mut registry = Arc::clone(&self.registry).lock_owned().await;
        for id in self.closed.lock().drain(..) {
            registry.remove(id);
        }
        registry
    }

    pub(super) fn close(&self, id: LiveId) {
        self.closed.lock().push(id);
    }
}

/// Takes the changes of a server, see [`Queries::listen`].
pub struct ChangeListener {
    registry: SharedRegistry,
    next: Mutex<Instant>,
}

impl ChangeListener {
    /// Waits for the live queries, to report changes to them. Calls are at least [`LIVE_CHANGES_PAUSE`] apart, so a busy
    /// server reads its changes in batches.
    pub async fn lock(&self) -> Watchers {
        let next = *self.next.lock();
        if next > Instant::now() {
            sleep_until(next).await;
        }
        *self.next.lock() = Instant::now() + LIVE_CHANGES_PAUSE;
        Watchers(self.registry.lock().await)
    }
}

/// Exclusive access to the live queries. None of them begins or ends a run until this is dropped.
pub struct Watchers(OwnedMutexGuard<Registry<Arc<Notify>>>);

impl Watchers {
    /// Whether changes of this collection must be reported.
    #[must_use]
    pub fn watches(&self, collection: &CollectionName) -> bool {
        self.0.watches(collection)
    }

    /// Reports a change that queries can see already. `view` is `None` for a deleted document. This evaluates filters, so
    /// call it on a thread for slow work.
    pub fn changed(&mut self, collection: &CollectionName, key: &DocumentKey, view: Option<&View>) {
        self.0.changed(collection, key, view).into_iter().for_each(|outdated| outdated.notify_one());
    }

    /// Reports that any result may have changed, for example because changes were missed.
    pub fn rerun_all(&mut self) {
        self.0.all().for_each(|outdated| outdated.notify_one());
    }
}
