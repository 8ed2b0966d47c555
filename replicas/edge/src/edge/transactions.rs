//! Transactions, idempotency keys, and waiting for the verdict of the core.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use skerry_api::tasks::{self, Instant};
use skerry_model::transaction::{IdempotencyKey, Transaction};

use super::Edge;
use crate::owner::answer_of;
use crate::replica::{Answer, CoreVerdict, Receipt, Replica, Transacted, has_writes};

/// The owner of the idempotency keys that an embedding application uses.
const APPLICATION: &str = "application";

impl Edge {
    /// Reads and writes several documents with one fsync: all writes take effect, or none. The core later accepts all of
    /// them at one SCN, or the transaction is stranded whole.
    ///
    /// With a key, the same transaction gets the first response for a day, also after a restart, and has no second effect.
    ///
    /// # Errors
    /// As for [`Edge::write`]. The problem names its document.
    pub async fn transact(&self, transaction: Transaction, key: Option<IdempotencyKey>) -> Answer<Transacted> {
        self.transact_as(APPLICATION.into(), transaction, key).await.0
    }

    /// Also tells whether the response is a stored one, which a refusal cannot say itself.
    pub(crate) async fn transact_as(
        &self,
        sender: Arc<str>,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
    ) -> (Answer<Transacted>, bool) {
        let documents: Vec<_> = transaction.actions().keys().cloned().collect();
        let collections: BTreeSet<_> = documents.iter().map(|at| &at.collection).collect();
        let known = self.reader.known();
        let unknown = collections.into_iter().find(|name| known.collection(name).is_err());
        if let Some(unknown) = unknown {
            self.look_for(unknown).await;
        }
        let disk = if has_writes(&transaction) { self.check_disk() } else { Ok(()) };
        let step = move |replica: &mut Replica| {
            // A full disk must not make a stored write look refused.
            if let Some(key) = &key
                && let Some(stored) = replica.stored_response(&sender, key, &transaction)?
            {
                return Ok((stored, true));
            }
            disk.clone()?;
            let done = match &key {
                Some(key) => replica.transact_once(&sender, key, &transaction),
                None => replica.transact(&transaction),
            };
            Ok((answer_of(done)?, false))
        };
        self.exchange.scheduler.answer_for(documents, step).await.unwrap_or_else(|problem| (Err(problem), false))
    }

    /// Waits for the verdict on a transaction, which may have a single write. After `timeout` it returns
    /// [`CoreVerdict::Pending`]: the writes stay in the outbox, and are sent when the core is reachable.
    ///
    /// # Errors
    /// A [`Problem`](crate::Problem) if the edge has stopped.
    pub async fn wait_for_core(&self, receipt: &Receipt, timeout: Duration) -> Answer<CoreVerdict> {
        let (began, mut verdicts) = (Instant::now(), self.owner.verdicts());
        loop {
            let receipt = receipt.clone();
            let verdict = self.owner.run(move |replica| replica.verdict(&receipt)).await?;
            let left = timeout.saturating_sub(began.elapsed());
            if verdict != CoreVerdict::Pending || left.is_zero() {
                return Ok(verdict);
            }
            let _ = tasks::timeout(left, self.owner.stopped().run_until_cancelled(verdicts.changed())).await;
        }
    }
}
