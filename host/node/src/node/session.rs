//! The session of a reader with a shard's leader ([`crate::fusion`]). Core nodes and cache nodes keep it in the same way,
//! but what they know about their grant differs.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::RwLock;
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::env::uptime::Uptime;
use crate::fusion::{Grantee, ReaderRequest, Reply, TIMING};

/// The grant of this process for one shard.
pub struct GrantHolder<G> {
    uptime: Arc<dyn Uptime>,
    grantee: RwLock<G>,
    /// A read found no grant.
    wanted: Notify,
    /// A read was served under the grant since the last request for an update.
    is_used: AtomicBool,
}

/// Sends requests to the shard's leader.
pub trait AskLeader: Sync {
    /// `None` if the leader did not answer.
    fn ask(&self, request: ReaderRequest) -> impl Future<Output = Option<Reply>> + Send;
}

impl<G: Grantee> GrantHolder<G> {
    pub fn new(uptime: Arc<dyn Uptime>, grantee: G) -> Self {
        Self { uptime, grantee: RwLock::new(grantee), wanted: Notify::new(), is_used: AtomicBool::new(false) }
    }

    /// Looks for something that the grant allows now. If it allows nothing, begins a session.
    pub fn look<T>(&self, look: impl FnOnce(&G, Duration) -> Option<T>) -> Option<T> {
        let found = look(&self.grantee.read(), self.uptime.now());
        match found {
            Some(_) => self.is_used.store(true, Ordering::Relaxed),
            None => self.wanted.notify_one(),
        }
        found
    }

    pub fn change(&self, change: impl FnOnce(&mut G)) {
        change(&mut self.grantee.write());
    }

    /// Keeps a session with the leader while this process serves reads. Gives the grant up after it was unused for the
    /// time `unused_max`. Never returns.
    pub async fn keep(&self, leader: &impl AskLeader, unused_max: Duration) {
        loop {
            self.wanted.notified().await;
            self.read_under_grant(leader, unused_max).await;
            self.leave(leader).await;
            tokio::time::sleep(TIMING.update_every).await;
        }
    }

    /// Gives up the grant and tells the leader. Otherwise the next write would wait until the grant ends.
    pub async fn leave(&self, leader: &impl AskLeader) {
        let session = self.grantee.write().release();
        if let Some(session) = session {
            leader.ask(ReaderRequest::Leave(session)).await;
        }
    }

    /// Begins a session and reads under its grant until that is no longer needed or fails.
    async fn read_under_grant(&self, leader: &impl AskLeader, unused_max: Duration) {
        let Some(Reply::Session(session)) = leader.ask(ReaderRequest::Session).await else { return };
        let mut asked = self.grantee.write().begin(session, self.uptime.now());
        let mut used = Instant::now();
        while used.elapsed() < unused_max {
            let Some(Reply::Update(update)) = leader.ask(ReaderRequest::Next(asked)).await else { break };
            let Some(next) = self.grantee.write().update(&update, self.uptime.now()) else { break };
            asked = next;
            if self.is_used.swap(false, Ordering::Relaxed) {
                used = Instant::now();
            }
        }
    }
}
