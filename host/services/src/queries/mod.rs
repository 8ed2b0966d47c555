//! Queries and secondary indexes. Any node answers a query from its own replicas, once they are as fresh as it demands.
//!
//! `shard/indexes.rs` maintains the rows of indexes, and `evaluate/query` reads them.
//!
//! 1. Core and edge implement `Queries` (`replicas/api/src/queries/mod.rs`), and drive the same `Execution`.
//! 2. `apply` derives index entries from the old and the new view. So every kind of write maintains them, and a backfill cannot race with
//!    one. The price is that the encoding of entries belongs to the format.
//! 3. Indexes hold only the present. `QueryReader` adds the documents that have changed since its moment from the feed.
//! 4. Lists, queries and the change feed read all shards at one cut (`Node::await_cut`), so they split no transaction.
//! 5. A live query registers before it runs. One task reads each change once, and marks the queries that must run again.
//! 6. Groups and counts must see each document exactly once, in constant memory. So the core freezes the index ranges, and takes the
//!    changed documents first.

mod changes;
mod indexes;
pub mod limits;
mod selected;

use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_api::queries::{Allowance, ChangeListener, LiveQueries, Queries};
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::request::{Consistency, Moment};
use skerry_model::{CollectionId, CollectionName, Scn, VersionId};
use skerry_query::{Answer, IndexList, Query};

use self::limits::QUERY_ATTEMPTS_MAX;
use crate::documents::DocumentService;
use crate::documents::moment::ReadMoment;
use crate::documents::requests::{NOW, collection_at};
use crate::env::executor::compute;
use crate::evaluate::query::{QueryReader, ShardMoment};
use crate::node::limits::CUT_PAUSE;
use crate::node::steps::known;
use crate::node::{Node, Shard};

/// Cheap to clone.
#[derive(Clone)]
pub struct QueryService {
    node: Node,
    documents: DocumentService,
    live: LiveQueries,
}

impl Queries for QueryService {
    fn query(&self, query: Query, consistency: Consistency) -> BoxFuture<'_, Result<Answer, Problem>> {
        Box::pin(self.answer(query, Some(consistency)))
    }

    fn await_cut(&self) -> Option<BoxFuture<'_, ()>> {
        // A node that has lost contact ends its live queries, and with them this wait.
        let wait = async {
            while self.node.await_cut(Scn::ZERO).await.is_err() {
                tokio::time::sleep(CUT_PAUSE).await;
            }
        };
        (self.node.shards().len() > 1).then(|| Box::pin(wait) as _)
    }

    fn query_last_cut(&self, query: Query) -> BoxFuture<'_, Result<Answer, Problem>> {
        Box::pin(self.answer(query, None))
    }

    fn indexes(&self, collection: CollectionName) -> BoxFuture<'_, Result<IndexList, Problem>> {
        Box::pin(self.list_indexes(collection))
    }

    fn indexes_as_of(&self, collection: CollectionName, moment: Moment) -> BoxFuture<'_, Result<IndexList, Problem>> {
        if moment.0 == NOW { self.indexes(collection) } else { Box::pin(self.list_past_indexes(collection, moment)) }
    }

    fn live_queries(&self) -> &LiveQueries {
        &self.live
    }

    fn listen(&self, listener: ChangeListener) -> BoxFuture<'static, Problem> {
        changes::report(&self.node, listener)
    }

    fn be_in_touch(&self) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(self.node.be_in_touch())
    }
}

impl QueryService {
    #[must_use]
    pub fn new(documents: DocumentService) -> Self {
        Self { node: documents.node().clone(), documents, live: LiveQueries::default() }
    }

    /// Without a `consistency`, it reads the last cut.
    async fn answer(&self, query: Query, consistency: Option<Consistency>) -> Result<Answer, Problem> {
        for _ in 0..QUERY_ATTEMPTS_MAX {
            let was_whole = self.is_whole(query.collection());
            let moment = self.moment(&query, consistency.as_ref()).await?;
            let collection = self.collection(query.collection(), moment.fixed())?;
            let reader = match self.read(query.clone(), collection, moment.scn()).await {
                Err(problem) if problem.kind == ProblemKind::PastHorizon && moment.fixed().is_none() => continue,
                read => read?,
            };
            let exists =
                |id| self.node.shards().iter().all(|shard| shard.state.catalog().index(collection, id).is_some());
            if reader.used_indexes().all(exists) {
                let moment = moment.scn().map(|scn| format!("{}.{scn}", self.node.timeline()));
                return Ok(reader.finish_as(was_whole && self.is_whole(query.collection()), moment.as_deref()));
            }
        }
        Err(Problem::unavailable(
            Outcome::NotProposed,
            "indexes or versions were deleted while the query ran: try again",
        ))
    }

    /// Waits until all shards are fresh enough for a query.
    async fn moment(&self, query: &Query, consistency: Option<&Consistency>) -> Result<ReadMoment, Problem> {
        match (query.moment(), consistency) {
            (Some(moment), _) => {
                let scn = self.node.session_scn(&Moment(moment.to_owned()), "the moment of the cursor")?;
                self.documents.await_moment(scn).await
            }
            (None, None) => Ok(ReadMoment::Present(self.node.last_cut())),
            (None, Some(consistency)) => self.documents.first_moment(consistency).await,
        }
    }

    /// `false` while a linked cluster's transactions arrive in pieces.
    fn is_whole(&self, name: &CollectionName) -> bool {
        let catalog = self.node.catalog_shard().state.catalog();
        catalog.collection(name).is_none_or(|collection| catalog.links.check_whole(collection).is_ok())
    }

    fn collection(&self, name: &CollectionName, as_of: Option<Scn>) -> Result<CollectionId, Problem> {
        let state = &self.node.catalog_shard().state;
        let catalog = state.catalog();
        if let Some(present) = catalog.collection(name) {
            catalog.links.check_read(name, present, self.node.timeline())?;
        }
        Ok(match as_of {
            None => known(&catalog, name)?.id,
            Some(scn) => collection_at(&state.store(), &catalog, name, VersionId::last_of(scn))?.id,
        })
    }

    /// Most queries need one step, which shares a thread with point reads. Further steps take turns with other scans.
    async fn read(&self, query: Query, collection: CollectionId, as_of: Option<Scn>) -> Result<QueryReader, Problem> {
        let mut allowance = Allowance::new(&query);
        let step = |mut reader: QueryReader| reader.step().map(|is_done| (reader, is_done));
        let (node, rows) = (self.node.clone(), self.node.catalog_shard().state.store());
        let first = rows.read(move |_| {
            let moment = |shard: &Arc<Shard>| {
                let scn = as_of.unwrap_or_else(|| shard.state.progress().scn);
                ShardMoment::new(
                    node.timeline(),
                    collection,
                    scn,
                    &shard.state.intents(),
                    Arc::new(shard.state.store()),
                )
            };
            let (catalog, moments) = (node.catalog_shard().state.catalog(), node.shards().iter().map(moment).collect());
            step(QueryReader::new(query, catalog.indexes(collection), moments)?)
        });
        let (mut reader, mut is_done) = first.await?;
        while !is_done {
            allowance.check(reader.group_bytes()).await?;
            (reader, is_done) = compute(self.node.readers(), move || step(reader)).await.ok_or_else(panicked)??;
        }
        Ok(reader)
    }
}

fn panicked() -> Problem {
    Problem::new(ProblemKind::Internal, "the query failed because of a bug; the log has the details")
}
