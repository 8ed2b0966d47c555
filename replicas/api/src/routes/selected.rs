//! Documents for senders whose rights have selectors. The guard lets them pass, so each document is checked behind it. A core
//! also takes all writes here, because a write rule must know their sender.

use std::sync::Arc;

use async_trait::async_trait;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::rights::Rights;
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, ConflictReport, Consistency, Page, Read, Scan, WriteRequest, Written};
use skerry_query::Query;

use super::{Sender, Served};
use crate::access::{Principal, Proof};
use crate::documents::{DocumentReader, Documents};

/// Like [`Documents`], within rights. A document that they do not cover counts as missing.
#[async_trait]
pub trait SelectedDocuments: Send + Sync + 'static {
    /// See [`Documents::get`].
    async fn get(&self, rights: &Rights, at: Address, consistency: Consistency) -> Result<Read, Problem>;

    /// See [`Documents::conflict_report`].
    async fn conflicts(
        &self,
        rights: &Arc<Rights>,
        at: Address,
        consistency: Consistency,
    ) -> Result<ConflictReport, Problem>;

    /// See [`Documents::scan`].
    async fn scan(&self, rights: &Rights, collection: CollectionName, scan: Scan) -> Result<Page, Problem>;

    /// See [`Documents::write_as`].
    async fn write(&self, authority: Authority, at: Address, request: WriteRequest) -> Result<Written, Problem>;

    /// The same query, among the documents that the rights cover.
    fn restrict(&self, rights: &Rights, query: &Query) -> Query;
}

/// `None` at a server that cannot check selectors.
#[derive(Clone)]
pub(super) struct MaybeSelected(pub(super) Option<Arc<dyn SelectedDocuments>>);

impl MaybeSelected {
    pub(super) fn documents(&self) -> Result<&dyn SelectedDocuments, Problem> {
        let detail = "this server cannot check rights with selectors: ask a core node";
        self.0.as_deref().ok_or_else(|| Problem::new(ProblemKind::NotAllowed, detail))
    }
}

impl<R: DocumentReader> Served<R> {
    pub(super) async fn get(&self, sender: &Sender, at: Address, consistency: Consistency) -> Result<Read, Problem> {
        match sender.as_deref().map(Principal::scope) {
            Some(Scope::ByContent(rights)) => self.selected.documents()?.get(&rights, at, consistency).await,
            Some(Scope::KeyChecked | Scope::Core) | None => self.documents.read(at, consistency).await,
        }
    }
}

impl<D: Documents> Served<D> {
    pub(super) async fn conflicts(
        &self,
        sender: &Sender,
        at: Address,
        consistency: Consistency,
    ) -> Result<ConflictReport, Problem> {
        match sender.as_deref().map(Principal::scope) {
            Some(Scope::ByContent(rights)) => self.selected.documents()?.conflicts(&rights, at, consistency).await,
            Some(Scope::KeyChecked | Scope::Core) | None => self.documents.conflict_report(at, consistency).await,
        }
    }

    pub(super) async fn scan(&self, sender: &Sender, collection: CollectionName, scan: Scan) -> Result<Page, Problem> {
        match sender.as_ref().map(|sender| sender.scope_in(Some(&collection), &scan.prefix)) {
            Some(Scope::ByContent(rights)) => self.selected.documents()?.scan(&rights, collection, scan).await,
            Some(Scope::KeyChecked | Scope::Core) | None => self.documents.scan(collection, scan).await,
        }
    }

    pub(super) async fn write(
        &self,
        sender: Option<&Principal>,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Problem> {
        match sender.filter(|sender| self.must_know(sender)) {
            Some(sender) => self.selected.documents()?.write(sender.authority(), at, request).await,
            None => self.documents.write_as(sender.and_then(Principal::user).cloned(), at, request).await,
        }
    }

    pub(super) async fn write_in_restore(
        &self,
        authority: Authority,
        at: Address,
        request: WriteRequest,
    ) -> Result<Written, Problem> {
        let only_core = || Problem::new(ProblemKind::Malformed, "only a core node takes the header Skerry-Restore");
        self.selected.0.as_deref().ok_or_else(only_core)?.write(authority, at, request).await
    }

    /// Whether a write must come with its sender. Without one, it is a write of the operator.
    pub(super) fn must_know(&self, sender: &Principal) -> bool {
        sender.rights.have_selectors() || (self.selected.0.is_some() && sender.proof != Proof::Operator)
    }
}
