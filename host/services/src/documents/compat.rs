//! The released methods that later ones have replaced. They convert their arguments, and the product does not call them.

use std::sync::Arc;

use skerry_api::bodies::ConflictPage;
use skerry_api::issuers::HistoryWithUsers;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::user::User;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, WriteRequest, Written};

use super::DocumentService;
use super::changes::Filter;
use super::history::HistoryRequest;
use crate::node::Shard;
use crate::node::refused::Refused;

impl DocumentService {
    /// Answers a write on the leader. The caller has checked the rights.
    pub async fn write_here(
        &self,
        shard: &Arc<Shard>,
        user: Option<User>,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Refused> {
        self.write_here_within(shard, Authority::decode(user, Scope::KeyChecked), at, request).await
    }

    /// Reads a page of a document's versions, newest first. The caller has checked the rights.
    pub async fn history(&self, at: Address, wanted: HistoryRequest) -> Result<HistoryWithUsers, Problem> {
        self.history_within(Scope::KeyChecked, at, wanted).await
    }

    /// Reads a page of up to `limit` documents. The document that has waited longest comes first. The caller has checked the rights.
    pub async fn conflicted(
        &self,
        filter: &Filter,
        cursor: Option<&str>,
        limit: usize,
    ) -> Result<ConflictPage, Problem> {
        self.conflicted_within(&Scope::KeyChecked, (filter, None), cursor, limit).await
    }
}
