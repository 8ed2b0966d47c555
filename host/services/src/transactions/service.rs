//! The transactions of this node's clients: passes each request to the code that answers it, or to the node that keeps
//! its transaction.

use async_trait::async_trait;
use futures::future::OptionFuture;
use skerry_api::access::{Principal, Proof};
use skerry_api::transactions::{Locking, Marked, Transactions};
use skerry_channel::rights::Right;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Address, Moment, Read, Stamp, VersionState, WriteRequest, Written};
use skerry_model::transaction::{Committed, CommittedDocument, IdempotencyKey, Transaction, TransactionId};
use skerry_model::{ShardId, VersionId};

use super::keys::{MarkedAnswer, Repeatable, repeat};
use super::open::not_found;
use super::plan::Plan;
use super::{TransactionService, unexpected_reply};
use crate::consensus::network::call::{PeerCall, PeerReply};
use crate::consensus::network::message::{Lane, Response};
use crate::consensus::network::peers;
use crate::evaluate::etag;
use crate::messages::transaction::{OpenReply, OpenRequest};
use crate::shard::transaction::{Answer, DocumentOutcome, OutcomeId, OutcomeVersion};
use crate::transactions::limits::{OPEN_FORWARD_TIMEOUT, OPEN_TRANSACTIONS_MAX};

#[async_trait]
impl Transactions for TransactionService {
    async fn run(
        &self,
        sender: &Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
    ) -> Result<Committed, Problem> {
        self.run_marked(sender, transaction, key).await.result
    }

    async fn run_marked(
        &self,
        sender: &Principal,
        transaction: Transaction,
        key: Option<IdempotencyKey>,
    ) -> Marked<Result<Committed, Problem>> {
        if let Err(problem) = self.await_format().await {
            return Marked::first(Err(problem));
        }
        let repeatable = match OptionFuture::from(key.as_ref().map(|key| self.repeatable(sender, key, &transaction)))
            .await
            .transpose()
        {
            Ok(repeatable) => repeatable,
            Err(problem) => return Marked::first(Err(problem)),
        };
        let plan = Plan::of_request(&self.0.documents, transaction, sender);
        let mut answer = self.run_plan(&plan, repeatable).await;
        if let Marked { result: Ok(stored), is_repeated: true } = &answer {
            match self.check_arrived(stored).await {
                Err(problem) => answer = Marked::first(Err(problem)),
                Ok(()) if stored.has_views() => answer.result = self.without_erased(stored.clone()).await,
                Ok(()) => {}
            }
        }
        self.count_result(&answer.result, plan.parts().len());
        answer.map(|result| result.map(|answer| self.committed(answer)))
    }

    async fn begin(&self, sender: &Principal, mut locking: Option<Locking>) -> Result<TransactionId, Problem> {
        self.await_format().await?;
        if let Some(Locking { documents, .. }) = &mut locking {
            let catalog = self.0.node.catalog_shard().state.catalog();
            documents.retain(|at| may_lock(sender, at) && catalog.collection(&at.collection).is_some());
        }
        // Senders that can only read must not take all places.
        let places = if sender.rights.allow_some_writes() { OPEN_TRANSACTIONS_MAX } else { OPEN_TRANSACTIONS_MAX / 2 };
        self.begin_here(sender.clone(), locking, places)
    }

    async fn read(&self, sender: &Principal, id: TransactionId, at: Address) -> Result<Read, Problem> {
        let may_lock = may_lock(sender, &at);
        match self.ask_keeper(sender, id, OpenRequest::Read { at, may_lock }).await? {
            OpenReply::Read(read) => Ok(read),
            _ => Err(not_open(id)),
        }
    }

    async fn write(
        &self,
        sender: &Principal,
        id: TransactionId,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Problem> {
        match self.ask_keeper(sender, id, OpenRequest::Write(at, request)).await? {
            OpenReply::Written(written) => Ok(written),
            _ => Err(not_open(id)),
        }
    }

    async fn commit(&self, sender: &Principal, id: TransactionId) -> Result<Committed, Problem> {
        Ok(self.commit_marked(sender, id).await?.result)
    }

    async fn commit_marked(&self, sender: &Principal, id: TransactionId) -> Result<Marked<Committed>, Problem> {
        let reply = self.ask_keeper(sender, id, OpenRequest::Commit).await;
        // In these cases this request has committed nothing, so an answer in the logs is that of an earlier one.
        let is_repeated =
            matches!(reply, Ok(OpenReply::NotOpen) | Err(Problem { outcome: Some(Outcome::NotProposed), .. }));
        let answer = match reply {
            Ok(OpenReply::Committed(answer)) => answer,
            // The node is lost, or does not know the outcome itself.
            Ok(_) | Err(Problem { kind: ProblemKind::Unavailable, .. }) if sender.rights.allow_some_writes() => {
                self.commit_from_logs(&sender.owner_name(), id).await?
            }
            Ok(_) => return Err(not_found(id)),
            Err(problem) => return Err(problem),
        };
        Ok(Marked { result: self.committed(answer), is_repeated })
    }

    async fn abort(&self, sender: &Principal, id: TransactionId) -> Result<(), Problem> {
        match self.ask_keeper(sender, id, OpenRequest::Abort).await? {
            OpenReply::Aborted => Ok(()),
            _ => Err(not_open(id)),
        }
    }

    fn check_scn(&self, scn: &Moment) -> Result<(), Problem> {
        self.0.node.session_scn(scn, "Skerry-Scn").map(drop)
    }
}

/// A lock delays writers, so a sender that may only read a document cannot lock it. Nor can one whose right has a
/// selector, because the lock comes before the check.
fn may_lock(sender: &Principal, at: &Address) -> bool {
    sender.rights.include(&Right::to_write(at.collection.clone(), &at.key))
}

/// The answer to another request than a commit. Unlike [`not_found`], it does not say that nothing was written.
fn not_open(id: TransactionId) -> Problem {
    let detail = format!(
        "transaction {id} has ended, belongs to somebody else, or was lost by its node: if you have sent its commit, send \
         that again to learn the outcome, otherwise begin a new one"
    );
    Problem::new(ProblemKind::TransactionNotFound, detail)
}

impl TransactionService {
    /// Each cluster has its own tokens. So among linked clusters, a key belongs to the name of its token.
    async fn repeatable(
        &self,
        sender: &Principal,
        key: &IdempotencyKey,
        transaction: &Transaction,
    ) -> Result<Repeatable, Problem> {
        let (node, by_owner) = (&self.0.node, Repeatable::of_request(&sender.owner_name(), key, transaction));
        if !matches!(sender.proof, Proof::Token(_)) {
            return Ok(by_owner);
        }
        // The request may have been made before the first link.
        let by_name = node.catalog_shard().state.catalog().links_transactions()
            && self.stored_anywhere(&by_owner.key).await?.is_empty();
        Ok(if by_name { Repeatable::of_request(&sender.name, key, transaction) } else { by_owner })
    }

    async fn run_plan(&self, plan: &Plan, repeatable: Option<Repeatable>) -> MarkedAnswer {
        if !plan.has_writes() {
            return Marked::first(self.read_only(plan).await);
        }
        if let Some(Repeatable { key, .. }) = &repeatable {
            match self.answer_or_claim(plan.coordinator(), key).await {
                Ok(None) => {}
                Ok(Some(stored)) => return repeat(key, stored),
                Err(problem) => return Marked::first(Err(problem)),
            }
        }
        self.commit_plan(plan, repeatable, None).await
    }

    /// Has the node that keeps a transaction answer a request in it.
    async fn ask_keeper(
        &self,
        sender: &Principal,
        id: TransactionId,
        request: OpenRequest,
    ) -> Result<OpenReply, Problem> {
        self.await_format().await?;
        let node = &self.0.node;
        let owner = sender.owner_name();
        let authority = self.0.documents.forwarded(sender.authority());
        if id.node == node.id() {
            return self.answer_open_within(&owner, authority, id, request).await;
        }
        if node.peers().address(id.node).is_none() || node.has_left(id.node) {
            return Ok(OpenReply::NotOpen);
        }
        let request = PeerCall::Open { owner, authority, id, request };
        let silent = |outcome| {
            let detail = format!("node {} keeps this transaction, but does not answer: begin a new one", id.node);
            Problem::unavailable(outcome, detail)
        };
        match node
            .peers()
            .ask(id.node, Lane::Bulk, ShardId::new(0), request, OPEN_FORWARD_TIMEOUT)
            .await
            .map(PeerReply::into_released)
        {
            Ok(Response::Open(reply)) => *reply,
            Ok(_) => Err(unexpected_reply()),
            Err(peers::Error::Unreachable { .. }) => Err(silent(Outcome::NotProposed)),
            Err(peers::Error::NoAnswer { .. }) => Err(silent(Outcome::Unknown)),
        }
    }

    fn committed(&self, Answer { scn, documents, timeline }: Answer) -> Committed {
        let timeline = timeline.unwrap_or_else(|| self.0.node.timeline());
        let stamp = |OutcomeVersion { id, plugin, policy, automerge }| {
            let version = match id {
                OutcomeId::Old(version) => version,
                OutcomeId::New(ordinal) => VersionId { scn, ordinal },
            };
            let (etag, scn) = (etag(timeline, version, plugin), Some(format!("{timeline}.{}", version.scn)));
            Stamp { etag, scn, policy, state: VersionState::Committed, automerge }
        };
        let document = |DocumentOutcome { at, version, change, view }| {
            (at, CommittedDocument { stamp: version.map(stamp), change, view })
        };
        Committed { scn: format!("{timeline}.{scn}"), documents: documents.into_iter().map(document).collect() }
    }

    pub(super) fn count_result(&self, result: &Result<Answer, Problem>, shards: usize) {
        let outcome = match result {
            Ok(_) => "committed",
            Err(Problem { outcome: Some(Outcome::Unknown), .. }) => "unknown",
            Err(Problem { kind: kind @ (ProblemKind::Changed | ProblemKind::Deadlock), .. }) => kind.name(),
            Err(problem) if super::keys::is_temporary(problem) => "failed",
            Err(_) => "refused",
        };
        self.count(outcome, shards);
    }

    pub(super) fn count(&self, outcome: &'static str, shards: usize) {
        *self.0.counts.outcomes.lock().entry((outcome, shards)).or_default() += 1;
    }
}
