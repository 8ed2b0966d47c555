//! Many independent writes with one call of the owner and one fsync.

use std::sync::Arc;

use skerry_api::limits::BULK_WRITES_MAX;
use skerry_model::request::{Address, WriteRequest, Written};
use skerry_model::{CollectionName, DocumentKey};

use super::Edge;
use crate::limits::GROUP_BYTES_TARGET;
use crate::replica::{Answer, Replica, RequestError};

impl Edge {
    /// Writes many documents of one collection, in the given order, and returns a result for each. Each write succeeds
    /// or fails by itself, like [`Edge::write`]. But up to a thousand of them share one fsync.
    pub async fn write_bulk(
        &self,
        collection: CollectionName,
        writes: Vec<(DocumentKey, WriteRequest)>,
    ) -> Vec<Answer<Written>> {
        self.look_for(&collection).await;
        // Shared, so that the owner's thread does not have to free them.
        let writes: Arc<[_]> = writes
            .into_iter()
            .map(|(key, request)| (Address { collection: collection.clone(), key }, request))
            .collect();
        let mut results = Vec::with_capacity(writes.len());
        let scheduler = &self.exchange.scheduler;
        while results.len() < writes.len() {
            let (shared, done) = (Arc::clone(&writes), results.len());
            let group = match self.check_disk() {
                Ok(()) if scheduler.needs_dry_run(&collection) => {
                    scheduler.write_some(&collection, &writes[done..]).await
                }
                Ok(()) => self.owner.answer(move |replica| write_group(replica, &shared[done..])).await,
                Err(problem) => Err(problem),
            };
            match group {
                Ok(group) => results.extend(group),
                Err(problem) => results.resize(writes.len(), Err(problem)),
            }
        }
        results
    }
}

/// Stages as many of the writes as fit into one commit, and at least one. A short patch can stage a large document.
fn write_group(
    replica: &mut Replica,
    writes: &[(Address, WriteRequest)],
) -> Result<Vec<Answer<Written>>, RequestError> {
    let mut results = Vec::new();
    for (at, request) in writes.iter().take(BULK_WRITES_MAX) {
        results.push(match replica.write(at, request) {
            Ok(written) => Ok(written),
            Err(error) => Err(error.refusal()?),
        });
        if replica.staged_bytes() >= GROUP_BYTES_TARGET {
            break;
        }
    }
    Ok(results)
}
