//! The audit log: who has changed the cluster, and from where.
//!
//! An entry is a record of its own, because one request can cause many steps. Requests without the necessary rights
//! get no entry, so that strangers cannot fill the log.

use skerry_model::Scn;
use skerry_model::problem::Problem;
use skerry_store::Direction;

use super::{AccessService, rows};
use crate::access::limits::{AUDIT_ENTRIES_MAX, AUDIT_FORGET_STEP};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::node::limits::PROPOSAL_TIMEOUT;
use crate::node::refused::Refused;
use crate::node::shard::Shard;
use crate::shard::keys::audit::{self, AuditEntry};
use crate::shard::record::Effect;

impl AccessService {
    /// Logs a request that has changed the cluster.
    ///
    /// # Errors
    /// A problem if the entry may not have been logged.
    pub async fn record(&self, entry: AuditEntry) -> Result<(), Problem> {
        let shard = self.0.node.catalog_shard();
        let here = || self.record_here(shard, entry.clone());
        let request = || Request::Audit(Box::new(entry.clone()));
        let answer = |response| match response {
            Response::Audited(done) => Some(*done),
            _ => None,
        };
        self.0.node.at_leader(shard, (Lane::Bulk, PROPOSAL_TIMEOUT), here, request, answer).await
    }

    /// Logs an entry as the leader of shard 0, and deletes the oldest ones if there are too many.
    pub async fn record_here(&self, shard: &Shard, entry: AuditEntry) -> Result<(), Refused> {
        self.0.node.ensure_leads(shard).await?;
        let known = entries(shard, usize::MAX, Direction::Forward)?;
        let excess = (known.len() + 1).saturating_sub(AUDIT_ENTRIES_MAX).min(AUDIT_FORGET_STEP);
        let forget = known.into_iter().take(excess).map(|(scn, _)| scn).collect();
        self.0.node.propose(shard, Effect::Audit { entry: Box::new(entry), forget }).await.map(drop)
    }

    /// The newest entries, the newest first.
    ///
    /// # Errors
    /// A problem if this node cannot reach the cluster.
    pub async fn audit(&self, limit: usize) -> Result<Vec<AuditEntry>, Problem> {
        let shard = self.0.node.catalog_shard();
        self.0.node.read_index(shard).await?;
        Ok(entries(shard, limit, Direction::Backward)?.into_iter().map(|(_, entry)| entry).collect())
    }
}

fn entries(shard: &Shard, most: usize, direction: Direction) -> Result<Vec<(Scn, AuditEntry)>, Problem> {
    rows(shard, &audit::all(), (most, direction), audit::decode_key, audit::decode)
}
