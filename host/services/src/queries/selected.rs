//! Reads and writes for senders whose rights have selectors. A list is a query, so that it uses the indexes of their fields.

use std::sync::Arc;

use async_trait::async_trait;
use skerry_api::documents::Documents as _;
use skerry_api::routes::SelectedDocuments;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::rights::Rights;
use skerry_model::CollectionName;
use skerry_model::policy::EngineKind;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, ConflictReport, Consistency, Listed, Page, Read, Scan, WriteRequest, Written};
use skerry_query::{Find, Found, Query};

use super::QueryService;
use crate::documents::requests::not_found;
use crate::node::Shard;

#[async_trait]
impl SelectedDocuments for QueryService {
    async fn get(&self, rights: &Rights, at: Address, consistency: Consistency) -> Result<Read, Problem> {
        let is_past = matches!(consistency, Consistency::AsOf(_));
        let read = self.documents.get(at.clone(), consistency).await?;
        let engine = engine(self.node.shard_of(&at.collection, &at.key), &at.collection);
        let rights = rights.to(&at.collection, &at.key, engine);
        if !rights.allow_read(Some(&read.view)) {
            return Err(not_found(&at));
        }
        // Whoever has lost a document cannot read its past.
        if is_past && !rights.allow_read(None) {
            let newest = self.documents.get(at.clone(), Consistency::Linearizable).await?;
            return if rights.allow_read(Some(&newest.view)) { Ok(read) } else { Err(not_found(&at)) };
        }
        Ok(read)
    }

    async fn conflicts(
        &self,
        rights: &Arc<Rights>,
        at: Address,
        consistency: Consistency,
    ) -> Result<ConflictReport, Problem> {
        self.documents.conflicts_within(&Scope::ByContent(Arc::clone(rights)), at, consistency).await
    }

    async fn scan(&self, rights: &Rights, collection: CollectionName, scan: Scan) -> Result<Page, Problem> {
        let Scan { prefix, limit, cursor, consistency } = scan;
        let mut find = Find::all().prefix(prefix).limit(limit);
        find.cursor = cursor;
        let query = self.restrict(rights, &Query::new(&collection, &find)?);
        let page = self.answer(query, Some(consistency)).await?.into_page()?;
        let listed = |Found { key, etag, conflicts, view, .. }| Listed { key, etag, conflicts, view };
        Ok(Page { documents: page.documents.into_iter().map(listed).collect(), cursor: page.cursor })
    }

    async fn write(&self, authority: Authority, at: Address, request: WriteRequest) -> Result<Written, Problem> {
        self.documents.write_within(authority, at, request).await
    }

    fn restrict(&self, rights: &Rights, query: &Query) -> Query {
        rights.restrict(query, engine(self.node.catalog_shard(), query.collection()))
    }
}

fn engine(shard: &Shard, name: &CollectionName) -> EngineKind {
    let catalog = shard.state.catalog();
    catalog.collection(name).map_or(EngineKind::Json, |collection| catalog.engine(&collection.policy))
}
