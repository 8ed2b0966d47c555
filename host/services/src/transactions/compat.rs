//! The released methods that later ones have replaced. They convert their arguments, and the product does not call them.

use futures::future::BoxFuture;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::user::User;
use skerry_model::problem::Problem;
use skerry_model::transaction::TransactionId;

use super::TransactionService;
use crate::consensus::network::call::TransactionSender;
use crate::messages::transaction::{OpenReply, OpenRequest, TransactionReply, TransactionRequest};
use crate::node::Shard;
use crate::node::refused::Refused;

impl TransactionService {
    /// Answers a request as the leader of a shard. The caller has checked the rights.
    pub fn answer_here<'a>(
        &'a self,
        shard: &'a Shard,
        request: TransactionRequest,
    ) -> BoxFuture<'a, Result<TransactionReply, Refused>> {
        self.answer_here_within(
            shard,
            TransactionSender { scope: Scope::KeyChecked, consumes: None, decider: None },
            request,
        )
    }

    /// Answers a request in a transaction that this node has begun. The caller has checked the rights.
    pub async fn answer_open(
        &self,
        sender: &str,
        id: TransactionId,
        request: OpenRequest,
    ) -> Result<OpenReply, Problem> {
        let authority = Authority::decode(User::of_owner(sender), Scope::KeyChecked);
        self.answer_open_within(sender, authority, id, request).await
    }
}
