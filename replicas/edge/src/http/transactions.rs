//! The edge behind `POST /v1/transactions`, `Idempotency-Key` and `wait=core`.

use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use skerry_api::access::Principal;
use skerry_api::transactions::{EdgeTransactions, Marked};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, DocumentChange, VersionState, WriteRequest, Written};
use skerry_model::transaction::{Action, Committed, IdempotencyKey, Transaction};
use tokio::time::Instant;

use crate::edge::Edge;
use crate::limits::{DRY_RUN_STEPS_MAX, VERDICT_TIMEOUT};
use crate::replica::{Answer, CoreVerdict, Transacted};

impl EdgeTransactions for Edge {
    fn run<'a>(
        &'a self,
        sender: &'a Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
        waits_for_core: bool,
    ) -> BoxFuture<'a, Marked<Answer<Committed>>> {
        let running = self.run_with_completeness(sender, transaction, key, waits_for_core);
        Box::pin(async move { running.await.map(|result| result.map(|(committed, _)| committed)) })
    }

    fn run_with_completeness<'a>(
        &'a self,
        sender: &'a Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
        waits_for_core: bool,
    ) -> BoxFuture<'a, Marked<Answer<(Committed, bool)>>> {
        Box::pin(async move {
            let (mut result, is_repeated) = self.transact_as(sender.owner_name(), transaction, key).await;
            if waits_for_core {
                result = accepted(self, result, Instant::now()).await;
            }
            Marked {
                result: result.map(|done| (Committed { scn: String::new(), documents: done.documents }, done.complete)),
                is_repeated,
            }
        })
    }

    fn write_through(&self, writes: Vec<(Address, WriteRequest)>) -> BoxFuture<'_, Vec<Answer<Written>>> {
        let write = move |(at, request)| async move {
            self.transact(Transaction::new(vec![(at, Action::Write(request))])?, None).await
        };
        Box::pin(async move {
            let stored: Vec<_> = stream::iter(writes).map(write).buffered(DRY_RUN_STEPS_MAX).collect().await;
            let (since, mut results) = (Instant::now(), Vec::new());
            for result in stored {
                results.push(accepted(self, result, since).await.map(only_write));
            }
            results
        })
    }
}

/// Waits for the verdict. Any other one than an acceptance is a problem.
async fn accepted(edge: &Edge, stored: Answer<Transacted>, since: Instant) -> Answer<Transacted> {
    let mut stored = stored?;
    let detail = match edge.wait_for_core(&stored.receipt, VERDICT_TIMEOUT.saturating_sub(since.elapsed())).await {
        Ok(CoreVerdict::Accepted) => {
            let written = stored.documents.values_mut().filter(|document| document.change.is_some());
            for stamp in written.filter_map(|it| it.stamp.as_mut()).filter(|it| it.state == VersionState::Provisional) {
                // The SCN is that of the version before the write.
                (stamp.state, stamp.scn) = (VersionState::Committed, None);
            }
            return Ok(stored);
        }
        Ok(CoreVerdict::Stranded { id, refusal }) => format!("stranded as {id} ({}): {}", refusal.kind, refusal.detail),
        Ok(CoreVerdict::Discarded) => "the write was stranded, and somebody has discarded it".to_owned(),
        Ok(CoreVerdict::Pending) | Err(_) => {
            let cause = edge.status().error.map(|error| format!(" ({error})")).unwrap_or_default();
            let detail = format!(
                "the write is stored at this edge and will be sent, but the core has not decided yet{cause}: do not \
                 repeat it, except with the same Idempotency-Key"
            );
            return Err(Problem::unavailable(Outcome::Here, detail));
        }
    };
    Err(Problem::new(ProblemKind::Stranded, detail))
}

fn only_write(mut done: Transacted) -> Written {
    let (_, document) = done.documents.pop_first().expect("a transaction has a document");
    Written::new(document.change.unwrap_or(DocumentChange::Unchanged), document.stamp)
}
