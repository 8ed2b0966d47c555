//! Stranded changes at a running edge, as Rust types and as the bodies of the HTTP API.

use serde_json::Value;
use skerry_api::bodies::{
    StrandedAction, StrandedDone, StrandedEntries, StrandedEntry, StrandedOutcome, StrandedWork, Wanted,
};
use skerry_model::problem::{ERASED, Problem, ProblemKind};
use skerry_model::request::Address;

use super::Edge;
use crate::keys::outbox::Operation;
use crate::limits::STRANDED_PAGE_BYTES;
use crate::owner::Stopped;
use crate::replica::{Answer, BadId, Retried, StrandedChange, StrandedId};

impl Edge {
    /// Lists stranded changes: changes that the core refused and that wait for a person. They are ordered by shard and
    /// position, and begin behind `after`. The list has at most `limit` changes and a few MiB. It is empty only at the
    /// end. A transaction is listed once: see [`Edge::stranded_transaction`].
    ///
    /// # Errors
    /// [`Stopped`].
    pub async fn stranded(&self, after: Option<StrandedId>, limit: usize) -> Result<Vec<StrandedChange>, Stopped> {
        self.owner.run(move |replica| replica.stranded(after, limit)).await
    }

    /// Reads one stranded change.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `stranded-not-found` when no stranded change has this id.
    pub async fn stranded_one(&self, id: StrandedId) -> Answer<StrandedChange> {
        self.owner.answer(move |replica| replica.stranded_one(id)).await
    }

    /// Reads all changes of the transaction to which a stranded change belongs. The list is empty for a single write.
    ///
    /// # Errors
    /// As for [`Edge::stranded_one`].
    pub async fn stranded_transaction(&self, id: StrandedId) -> Answer<Vec<StrandedChange>> {
        self.owner.answer(move |replica| replica.stranded_transaction(id)).await
    }

    /// Reapplies a stranded change, or its whole transaction, to the documents as this edge shows them now.
    ///
    /// # Errors
    /// A [`Problem`] that says why not. The change then stays stranded.
    pub async fn retry_stranded(&self, id: StrandedId) -> Answer<Retried> {
        self.check_disk()?;
        let (one, members) = (self.stranded_one(id).await?, self.stranded_transaction(id).await?);
        let address = |change: StrandedChange| Some(Address { collection: change.collection?, key: change.key });
        let documents = members.into_iter().chain([one]).filter_map(address).collect();
        self.exchange.scheduler.answer_for(documents, move |replica| replica.retry_stranded(id)).await
    }

    /// Deletes a stranded change, or its whole transaction, for good.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `stranded-not-found` when no stranded change has this id.
    pub async fn discard_stranded(&self, id: StrandedId) -> Answer<()> {
        self.owner.answer(move |replica| replica.discard_stranded(id)).await
    }

    /// Like [`Edge::stranded`], with all changes of each transaction.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn stranded_entries(&self, after: Option<&str>, limit: usize) -> Answer<StrandedEntries> {
        let found = self.stranded(after.map(id).transpose()?, limit).await?;
        let (mut stranded, mut after, mut bytes) = (Vec::new(), None, 0);
        for change in found {
            after = Some(change.id.to_string());
            let entry = match entry(self, change).await {
                // Somebody has just decided about it.
                Err(problem) if problem.kind == ProblemKind::StrandedNotFound => continue,
                entry => entry?,
            };
            bytes += serde_json::to_vec(&entry.transaction).map_or(0, |json| json.len());
            stranded.push(entry);
            if bytes >= STRANDED_PAGE_BYTES {
                break;
            }
        }
        Ok(StrandedEntries { stranded, after })
    }

    /// Like [`Edge::stranded_one`], with all changes of its transaction.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn stranded_entry(&self, named: &str) -> Answer<StrandedEntry> {
        entry(self, self.stranded_one(id(named)?).await?).await
    }

    /// Retries or discards a stranded change.
    ///
    /// # Errors
    /// As for [`Edge::retry_stranded`].
    pub async fn decide_stranded(&self, action: StrandedAction) -> Answer<StrandedDone> {
        let (id, outcome) = match action {
            StrandedAction::Retry(named) => {
                let outcome = match self.retry_stranded(id(&named)?).await? {
                    Retried::MadeAgain => StrandedOutcome::MadeAgain,
                    Retried::Moot => StrandedOutcome::Moot,
                };
                (named, outcome)
            }
            StrandedAction::Discard(named) => {
                self.discard_stranded(id(&named)?).await?;
                (named, StrandedOutcome::Discarded)
            }
        };
        Ok(StrandedDone { id, outcome })
    }
}

fn id(named: &str) -> Result<StrandedId, Problem> {
    named.parse().map_err(|error: BadId| Problem::new(ProblemKind::Malformed, error.to_string()))
}

async fn entry(edge: &Edge, change: StrandedChange) -> Result<StrandedEntry, Problem> {
    let transaction =
        edge.stranded_transaction(change.id).await?.into_iter().map(described).collect::<Result<_, _>>()?;
    Ok(StrandedEntry { change: described(change)?, transaction })
}

fn described(change: StrandedChange) -> Result<StrandedWork, Problem> {
    let StrandedChange { id, collection, key, time_ms: time, operation, refusal } = change;
    let json = |bytes: &[u8]| serde_json::from_slice::<Value>(bytes).map_err(skerry_model::document::Error::Syntax);
    let wanted = match operation {
        Operation::Put { document, .. } => Wanted::Put(json(document.bytes())?),
        Operation::Patch { patch, .. } => Wanted::Patch(json(&patch)?),
        Operation::Nothing if refusal.kind == ERASED => Wanted::Patch(serde_json::json!({})),
        Operation::Delete | Operation::Nothing => Wanted::Delete,
        Operation::Operate { operation, .. } => Wanted::Operation(json(&operation)?),
        Operation::Settle { settlement, .. } => Wanted::Settle(json(&settlement)?),
    };
    Ok(StrandedWork { id: id.to_string(), collection, key, time, wanted, kind: refusal.kind, detail: refusal.detail })
}
