//! Repeatable requests. The record that commits a request also stores its answer under its key, in the coordinator. A
//! refusal is stored too, because otherwise a late first attempt could still commit.
//!
//! Different requests under one key may have different coordinators. So with several shards, a request first *claims* its
//! key, in a shard that depends on the key alone. The claim is a stored refusal for all other requests.
//!
//! Linked clusters get the answer together with the write (`links/keys.rs`).
//!
//! The id of a transaction in several requests is the key of its commit.

use serde::Serialize;
use skerry_api::transactions::Marked;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::transaction::{IdempotencyKey, Transaction, TransactionId};
use skerry_model::{Nonce, ShardId, cbor};
use skerry_store::{Direction, Limit, OrderedStore};

use super::open::not_found;
use super::{TransactionService, unexpected_reply};
use crate::documents::write_path::panicked;
use crate::documents::{erased, held};
use crate::env::executor::compute;
use crate::evaluate::storage_problem;
use crate::messages::transaction::{TransactionReply, TransactionRequest};
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::shard::keys::answer::{self, StoredAnswer};
use crate::shard::limits::{ANSWERS_FORGOTTEN, KEYS_MAX};
use crate::shard::read;
use crate::shard::record::Effect;
use crate::shard::transaction::{Answer, RequestKey, ShardChange, earlier};
use crate::transactions::limits::ANSWER_KEPT;

pub(super) type MarkedAnswer = Marked<Result<Answer, Problem>>;

#[derive(Debug, Clone, Copy)]
pub(super) struct Repeatable {
    pub(super) key: RequestKey,
    /// Whether other nodes may run the same request. Only one node ever runs the commit of an open transaction.
    is_shared: bool,
}

impl Repeatable {
    /// A request with an `Idempotency-Key`.
    pub(super) fn of_request(sender: &str, key: &IdempotencyKey, transaction: &Transaction) -> Self {
        let name = hash(&("key", sender, key.as_str()));
        Self { key: RequestKey { name, request: hash(transaction), is_counted: true }, is_shared: true }
    }

    /// The commit of an open transaction. Its answer is not counted: the limit on keys would allow only twelve commits a
    /// second.
    pub(super) fn of_commit(sender: &str, id: TransactionId) -> Self {
        let name = hash(&("commit", sender, id));
        Self { key: RequestKey { name, request: name, is_counted: false }, is_shared: false }
    }
}

pub(crate) fn hash(value: &impl Serialize) -> Nonce {
    let mut hasher = blake3::Hasher::new();
    hasher.update(&cbor::encode(value));
    let mut bytes = [0; 16];
    hasher.finalize_xof().fill(&mut bytes);
    Nonce::from_bytes(bytes)
}

/// The answer to a request whose key has an answer already. After a failover, this very request may have stored it. It is marked all the
/// same, so that a response without the mark is certainly the first one.
pub(super) fn repeat(key: &RequestKey, stored: StoredAnswer) -> MarkedAnswer {
    match stored.request == key.request {
        true => Marked { is_repeated: !stored.is_announcement(), result: stored.result },
        false => Marked::first(Err(reused())),
    }
}

fn reused() -> Problem {
    let detail = "this Idempotency-Key was used for another request within the last 24 hours: use a new key";
    Problem::new(ProblemKind::KeyReused, detail)
}

/// Whether the same request may succeed later. Such a problem is never stored.
pub(super) fn is_temporary(problem: &Problem) -> bool {
    use ProblemKind::{DiskFull, Internal, Locked, Overloaded, Unauthenticated, Unavailable};
    matches!(problem.kind, DiskFull | Internal | Locked | Overloaded | Unauthenticated | Unavailable)
}

impl TransactionService {
    /// The answers under a key in all shards. Another request with the same key may have had another coordinator.
    pub(super) async fn stored_anywhere(&self, key: &RequestKey) -> Result<Vec<StoredAnswer>, Problem> {
        let node = &self.0.node;
        let in_shard = |shard| async move {
            node.read_index(shard).await?;
            stored(shard, key).await
        };
        let found = futures::future::try_join_all(node.shards().iter().map(|shard| in_shard(shard))).await?;
        Ok(found.into_iter().flatten().collect())
    }

    /// A linked cluster's answer arrives even if its write is held back here. The write is lost then if that cluster is.
    pub(super) async fn check_arrived(&self, stored: &Answer) -> Result<(), Problem> {
        if stored.timeline.is_none() {
            return Ok(());
        }
        let node = self.0.node.clone();
        futures::future::try_join_all(node.shards().iter().map(|shard| node.read_index(shard))).await?;
        let written = Vec::from_iter(stored.written().cloned());
        let check = move || {
            let Some((at, name)) = held::first_among(&node, &written)? else { return Ok(()) };
            let detail = format!(
                "cluster {name} has executed the request, but this cluster holds back {at}: repeat the request there, or later"
            );
            Err(Problem::unavailable(Outcome::Unknown, detail))
        };
        compute(self.0.node.readers(), check).await.ok_or_else(panicked)?
    }

    /// A stored answer keeps erased content in its row until a node is about to scrub its files.
    pub(super) async fn without_erased(&self, mut stored: Answer) -> Result<Answer, Problem> {
        let node = self.0.node.clone();
        futures::future::try_join_all(node.shards().iter().map(|shard| node.read_index(shard))).await?;
        let hide = move || erased::hide_in(&node, &mut stored).map(|()| stored);
        let hidden = compute(self.0.node.readers(), hide).await.ok_or_else(panicked)?;
        hidden.map_err(|error| storage_problem(&error))
    }

    /// The earlier answer under a key. If there is none, claims the key for this request. With one shard this does nothing,
    /// because the commit does both.
    pub(super) async fn answer_or_claim(
        &self,
        coordinator: &Shard,
        key: &RequestKey,
    ) -> Result<Option<StoredAnswer>, Problem> {
        let shards = self.0.node.shards();
        if shards.len() == 1 {
            return Ok(None);
        }
        // An answer can outlive its claim, and those of earlier releases have none.
        let stored = self
            .stored_anywhere(key)
            .await?
            .into_iter()
            .max_by_key(|stored| (stored.request == key.request, !stored.is_announcement()));
        if stored.is_some() {
            return Ok(stored);
        }
        // Claims are not counted, so none is made if its answer would exceed the limit.
        self.stored_or_room(coordinator, key).await?;
        let claim = RequestKey { name: hash(&("claim", key.name)), request: key.request, is_counted: false };
        let home = &shards[usize::from(claim.name.as_bytes()[0]) % shards.len()];
        match self.store_refusal(home, claim, reused()).await {
            Ok(claimed) => Ok((claimed.request != key.request).then_some(claimed)),
            Err(Problem { outcome: Some(Outcome::Unknown), .. }) => {
                let detail = "the Idempotency-Key was not stored in time: send the same request again";
                Err(Problem::unavailable(Outcome::NotProposed, detail))
            }
            Err(problem) => Err(problem),
        }
    }

    /// Ends a repeatable request that has failed with `problem`. `doubt` is set if an earlier attempt may commit.
    pub(super) async fn refuse(
        &self,
        coordinator: &Shard,
        Repeatable { key, is_shared }: Repeatable,
        problem: Problem,
        doubt: Option<Problem>,
    ) -> MarkedAnswer {
        // The client may repeat the request at the home, or here once this cluster is the home.
        if is_temporary(&problem) || problem.kind == ProblemKind::NotWritableHere || (!is_shared && doubt.is_none()) {
            return Marked::first(Err(doubt.unwrap_or(problem)));
        }
        match self.store_refusal(coordinator, key, problem.clone()).await {
            Ok(stored) if stored.request == key.request && stored.result == Err(problem) => {
                Marked::first(stored.result)
            }
            Ok(stored) => repeat(&key, stored),
            Err(problem) => Marked::first(Err(doubt.unwrap_or(problem))),
        }
    }

    /// Finds out from the logs whether an open transaction has committed. If it has not, it never will: its
    /// coordinator is unknown here, so every shard stores a refusal.
    pub(super) async fn commit_from_logs(&self, sender: &str, id: TransactionId) -> Result<Answer, Problem> {
        let key = RequestKey { is_counted: true, ..Repeatable::of_commit(sender, id).key };
        let committed = |all: Vec<StoredAnswer>| all.into_iter().find_map(|stored| stored.result.ok());
        let uncertain = |problem: Problem| {
            let detail = format!("it is not known yet whether the transaction has committed: commit again ({problem})");
            Problem::unavailable(Outcome::Unknown, detail)
        };
        if let Some(answer) = committed(self.stored_anywhere(&key).await.map_err(uncertain)?) {
            return Ok(answer);
        }
        let refusals = self.0.node.shards().iter().map(|shard| self.store_refusal(shard, key, not_found(id)));
        committed(futures::future::try_join_all(refusals).await.map_err(uncertain)?).ok_or_else(|| not_found(id))
    }

    async fn store_refusal(&self, shard: &Shard, key: RequestKey, problem: Problem) -> Result<StoredAnswer, Problem> {
        match self.ask(shard, TransactionRequest::Refuse(key, problem)).await? {
            TransactionReply::Stored(stored) => Ok(stored),
            _ => Err(unexpected_reply()),
        }
    }

    pub(super) async fn refuse_here(
        &self,
        shard: &Shard,
        key: RequestKey,
        problem: Problem,
    ) -> Result<StoredAnswer, Refused> {
        if let Some(stored) = self.stored_or_room(shard, &key).await? {
            return Ok(stored);
        }
        self.0.node.check_disk(shard)?;
        self.0.node.propose_change(shard, ShardChange::Refuse(key, problem)).await?;
        Ok(stored(shard, &key).await?.ok_or_else(unexpected_reply)?)
    }

    /// The answer under a key. If there is none, checks that the shard can store one more.
    pub(super) async fn stored_or_room(
        &self,
        shard: &Shard,
        key: &RequestKey,
    ) -> Result<Option<StoredAnswer>, Problem> {
        let key = *key;
        let id = shard.id;
        shard.state.store().read(move |rows| read_or_check_room(rows, id, &key)).await
    }

    /// Deletes the oldest answers if they are old enough. Returns whether there may be more.
    pub(super) async fn forget_answers(&self, shard: &Shard) -> Result<bool, Refused> {
        let node = &self.0.node;
        let before = earlier(node.retention_now()?, ANSWER_KEPT);
        let rows = shard.state.store();
        let old = rows.read(move |rows| {
            let old = answer::stored_between(answer::tally::<read::Error>(rows)?.oldest, before);
            Ok(rows.scan(&old, Limit::rows(ANSWERS_FORGOTTEN), Direction::Forward)?.len())
        });
        let count = old.await.map_err(|error: read::Error| storage_problem(&error))?;
        if count == 0 {
            return Ok(false);
        }
        node.propose(shard, Effect::ForgetAnswers { before }).await?;
        Ok(count == ANSWERS_FORGOTTEN)
    }
}

async fn stored(shard: &Shard, key: &RequestKey) -> Result<Option<StoredAnswer>, Problem> {
    let (rows, name) = (shard.state.store(), key.name);
    rows.read(move |rows| answer::read::<read::Error>(rows, name)).await.map_err(|error| storage_problem(&error))
}

fn read_or_check_room(
    rows: &impl OrderedStore,
    shard: ShardId,
    key: &RequestKey,
) -> Result<Option<StoredAnswer>, Problem> {
    let stored = answer::read::<read::Error>(rows, key.name).map_err(|error| storage_problem(&error))?;
    if stored.is_none() && key.is_counted && counted_keys(rows)? >= KEYS_MAX {
        let detail = format!(
            "shard {shard} keeps {KEYS_MAX} idempotency keys of the last 24 hours, the limit: try again later, or without a key"
        );
        return Err(Problem::new(ProblemKind::Overloaded, detail));
    }
    Ok(stored)
}

/// The stored keys of a shard, as they count towards [`KEYS_MAX`].
pub fn stored_keys(shard: &Shard) -> Result<u64, Problem> {
    counted_keys(&shard.state.store())
}

fn counted_keys(rows: &impl OrderedStore) -> Result<u64, Problem> {
    let tally = answer::tally::<read::Error>(rows);
    Ok(tally.map_err(|error| storage_problem(&error))?.counted)
}
