//! Queries and live queries at a running edge.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, StreamExt as _};
use skerry_api::queries::{Allowance, ChangeListener, LiveQueries, LiveQuery, Queries, Watchers};
use skerry_model::CollectionName;
use skerry_model::problem::Problem;
use skerry_model::request::{Address, Consistency};
use skerry_query::{Count, Explanation, Find, FoundPage, GroupedFind, Groups, IndexList, Query};
use tokio::sync::broadcast::error::TryRecvError;
use tokio::sync::{broadcast, watch};

use super::{Edge, check_is_newest};
use crate::replica::known::ClusterView;
use crate::replica::{Answer, QueryStep, Reader, RequestError};

impl Edge {
    /// Finds one page of the matching documents, as this edge shows them at one moment.
    ///
    /// # Errors
    /// A [`Problem`]; its kind is `query-too-costly` when the query needs an index.
    pub async fn find(&self, collection: CollectionName, find: Find) -> Answer<FoundPage> {
        self.run_query(Query::new(&collection, &find)?).await?.into_page()
    }

    /// Counts the matching documents.
    ///
    /// # Errors
    /// The same as [`Edge::find`].
    pub async fn count(&self, collection: CollectionName, find: Find) -> Answer<Count> {
        self.run_query(Query::new(&collection, &find.count())?).await?.into_count()
    }

    /// Computes groups of the matching documents.
    ///
    /// # Errors
    /// The same as [`Edge::find`].
    pub async fn group(&self, collection: CollectionName, request: GroupedFind) -> Answer<Groups> {
        Groups::of(&self.run_query(Query::grouped(&collection, &request)?).await?.into_page()?)
    }

    /// Tells which index a query would use, without running it.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn explain(&self, collection: CollectionName, find: Find) -> Answer<Explanation> {
        self.run_query(Query::new(&collection, &find.explain())?).await?.into_explanation()
    }

    /// Lists the indexes of a collection, and how far this edge has built them. They are created at the core.
    ///
    /// # Errors
    /// A [`Problem`].
    pub async fn indexes(&self, collection: CollectionName) -> Answer<IndexList> {
        self.look_for(&collection).await;
        self.read(move |reader| reader.indexes(&collection)).await
    }

    /// A live query: yields the first page at once, and again whenever it has changed. A slow reader gets only the newest
    /// page. The stream ends after a problem, for example when the collection is deleted or the edge stops.
    ///
    /// # Errors
    /// The same as [`Edge::find`].
    pub async fn watch(&self, collection: CollectionName, find: Find) -> Answer<BoxStream<'static, Answer<FoundPage>>> {
        self.watch_query(Query::new(&collection, &find)?).await
    }

    /// Like [`Edge::watch`], for groups.
    ///
    /// # Errors
    /// The same as [`Edge::find`].
    pub async fn watch_groups(
        &self,
        collection: CollectionName,
        request: GroupedFind,
    ) -> Answer<BoxStream<'static, Answer<Groups>>> {
        Ok(self.watch_query(Query::grouped(&collection, &request)?).await?.map(|page| Groups::of(&page?)).boxed())
    }

    /// Like [`Edge::watch`], for a checked query.
    #[doc(hidden)]
    pub async fn watch_query(&self, query: Query) -> Answer<BoxStream<'static, Answer<FoundPage>>> {
        let live = LiveQuery::open(Arc::new(self.clone()), query, Consistency::Local).await?;
        let pages = stream::try_unfold(live, |mut live| async move {
            live.next().await?;
            Ok(Some((live.page().clone(), live)))
        });
        Ok(pages.boxed())
    }

    /// Each step is a read of its own, so that other reads get their turn, and a query ends when nobody waits for it.
    async fn run_query(&self, query: Query) -> Answer<skerry_query::Answer> {
        self.look_for(query.collection()).await;
        let mut allowance = Allowance::new(&query);
        let mut step = self.read(move |reader| reader.begin_query(&query)).await?;
        loop {
            match step {
                QueryStep::Running(running) => {
                    allowance.check(running.group_bytes()).await?;
                    step = self.read(move |_| Ok(running.step()?)).await?;
                }
                QueryStep::Done(answer) => return Ok(answer),
            }
        }
    }
}

impl Queries for Edge {
    fn query(&self, query: Query, consistency: Consistency) -> BoxFuture<'_, Answer<skerry_query::Answer>> {
        Box::pin(async move {
            check_is_newest(&consistency)?;
            self.run_query(query).await
        })
    }

    fn indexes(&self, collection: CollectionName) -> BoxFuture<'_, Answer<IndexList>> {
        Box::pin(Self::indexes(self, collection))
    }

    fn live_queries(&self) -> &LiveQueries {
        &self.live_queries
    }

    fn listen(&self, listener: ChangeListener) -> BoxFuture<'static, Problem> {
        let (commits, changed, known) = (self.owner.commits(), self.owner.changes(), self.reader.known());
        let mut reporter = ChangeReporter { edge: self.clone(), listener, commits, changed, known };
        Box::pin(async move {
            loop {
                if let Err(problem) = reporter.report_next().await {
                    return problem;
                }
            }
        })
    }
}

/// Tells the live queries of changed documents.
struct ChangeReporter {
    edge: Edge,
    listener: ChangeListener,
    commits: watch::Receiver<u64>,
    changed: broadcast::Receiver<Address>,
    known: Arc<ClusterView>,
}

impl ChangeReporter {
    async fn report_next(&mut self) -> Answer<()> {
        let owner = &self.edge.owner;
        if owner.stopped().run_until_cancelled(self.commits.changed()).await.is_none() {
            return Err(owner.not_queued());
        }
        let mut watchers = self.listener.lock().await;
        let before = std::mem::replace(&mut self.known, self.edge.reader.known());
        let (mut changed, mut has_missed) = (BTreeSet::new(), !Arc::ptr_eq(&before, &self.known));
        loop {
            match self.changed.try_recv() {
                Ok(at) => changed.extend(watchers.watches(&at.collection).then_some(at)),
                Err(TryRecvError::Lagged(_)) => has_missed = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        if has_missed {
            watchers.rerun_all();
        } else if !changed.is_empty() {
            self.edge.read(move |reader| report(reader, &changed, watchers)).await?;
        }
        Ok(())
    }
}

fn report(reader: &Reader, changed: &BTreeSet<Address>, mut watchers: Watchers) -> Result<(), RequestError> {
    for at in changed {
        watchers.changed(&at.collection, &at.key, reader.view(at)?.as_ref());
    }
    Ok(())
}
