//! Waits for the intents of transactions. A request waits only for the intents that stand when it looks, not for later
//! ones. The leader ends each intent soon after its deadline (`host/services/src/transactions/settle.rs`).

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::Address;
use skerry_model::{Origin, Scn};
use tokio::time::{Instant, timeout};

use super::shard::Shard;
use crate::node::limits::INTENT_WAIT_MAX;
use crate::shard::DocumentId;
use crate::shard::intents::{Access, Intents};
use crate::shard::transaction::IntentId;

/// How often and how long requests have waited since the node started.
#[derive(Debug, Default)]
pub struct WaitCounts {
    pub waits: AtomicU64,
    pub micros: AtomicU64,
}

impl WaitCounts {
    pub fn count(&self, waited: Duration) {
        self.waits.fetch_add(1, Ordering::Relaxed);
        self.micros.fetch_add(u64::try_from(waited.as_micros()).unwrap_or(u64::MAX), Ordering::Relaxed);
    }
}

impl Shard {
    /// Waits for the intents that write the document `at`. With `None`, waits for those that write any document.
    pub async fn await_writers(&self, at: Option<&Address>) -> Result<(), Problem> {
        match at {
            Some(at) => self.await_writers_of([at]).await,
            None => self.await_all_writers().await,
        }
    }

    /// Waits for the intents that exclude these accesses.
    pub async fn await_intents<'a>(
        &self,
        accesses: impl IntoIterator<Item = (&'a DocumentId, Access)>,
    ) -> Result<(), Problem> {
        let awaited = self.find_intents(|intents| {
            let in_the_way =
                |((collection, key), access): (&'a DocumentId, _)| intents.in_the_way(*collection, key, access);
            accesses.into_iter().flat_map(in_the_way).collect()
        });
        self.await_end(awaited).await
    }

    /// Waits for the intents that write these documents. Their transactions may have committed already.
    pub async fn await_writers_of<'a>(&self, documents: impl IntoIterator<Item = &'a Address>) -> Result<(), Problem> {
        let awaited = self.find_intents(|intents| {
            let catalog = self.state.catalog();
            let known = documents.into_iter().filter_map(|at| Some((catalog.collection(&at.collection)?.id, &at.key)));
            known.flat_map(|(collection, key)| intents.in_the_way(collection, key, Access::Read)).collect()
        });
        self.await_end(awaited).await
    }

    /// Waits for the intents that write any document.
    pub async fn await_all_writers(&self) -> Result<(), Problem> {
        self.await_end(self.find_intents(Intents::writing)).await
    }

    /// Waits for the intents that write the watermark of an edge.
    pub async fn await_chain(&self, replica: &Origin) -> Result<(), Problem> {
        self.await_end(self.find_intents(|intents| intents.on_chain(replica).collect())).await
    }

    /// Waits until this replica has all versions up to an SCN that its log has reached.
    pub async fn await_resolved(&self, scn: Scn) -> Result<(), Problem> {
        let mut progress = self.state.watch();
        let resolved = timeout(INTENT_WAIT_MAX, progress.wait_for(|progress| progress.resolved >= scn)).await;
        resolved.ok().and_then(Result::ok).map(drop).ok_or_else(undecided)
    }

    fn find_intents(&self, find: impl FnOnce(&Intents) -> BTreeSet<IntentId>) -> BTreeSet<IntentId> {
        let intents = self.state.intents();
        if intents.standing().is_empty() { BTreeSet::new() } else { find(&intents) }
    }

    async fn await_end(&self, awaited: BTreeSet<IntentId>) -> Result<(), Problem> {
        if awaited.is_empty() {
            return Ok(());
        }
        let (began, mut intents) = (Instant::now(), self.state.watch_intents());
        let have_ended = |intents: &Intents| !awaited.iter().any(|id| intents.standing().contains_key(id));
        let ended = timeout(INTENT_WAIT_MAX, intents.wait_for(have_ended)).await.ok().and_then(Result::ok).map(drop);
        self.intent_waits.count(began.elapsed());
        ended.ok_or_else(undecided)
    }
}

fn undecided() -> Problem {
    let detail =
        "a transaction on these documents is not decided yet, because one of its shards has no leader: try again";
    Problem::unavailable(Outcome::NotProposed, detail)
}
