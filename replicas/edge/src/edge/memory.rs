//! Keeps the cache of a running edge within its budget, and empties it while the edge is quiet.

use skerry_model::memory::{MemoryBudget, Share};
use tokio::time::timeout;

use crate::limits::LIVE_DOCUMENTS_UNUSED_MAX;
use crate::owner::{Owner, Stopped};

/// Runs until the edge stops.
pub(super) async fn limit(owner: Owner, memory: MemoryBudget) -> Result<(), Stopped> {
    let bytes = memory.share(Share::LiveDocuments) as u64;
    loop {
        let limiting = owner.run(move |replica| {
            replica.limit_live_documents(bytes);
            replica.drop_unused_documents();
            Ok(())
        });
        limiting.await?;
        if timeout(LIVE_DOCUMENTS_UNUSED_MAX, owner.stopped().cancelled()).await.is_ok() {
            return Ok(());
        }
    }
}
