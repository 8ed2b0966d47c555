//! The trait behind the query routes, and live queries on top of it. Core nodes and edges implement [`Queries`].

mod allowance;
mod live;
mod pace;
#[cfg(test)]
mod tests;
mod watchers;

use futures::future::{self, BoxFuture};
use skerry_model::CollectionName;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Consistency, Moment};
use skerry_query::{Answer, IndexList, Query};

#[doc(hidden)]
pub use self::allowance::Allowance;
pub use self::live::LiveQuery;
pub use self::watchers::{ChangeListener, LiveQueries, Watchers};

/// Runs queries, and reports the changes that live queries wait for.
pub trait Queries: Send + Sync + 'static {
    /// Runs a query. With [`Consistency::Local`] it must see every change that was reported to a listener, and every
    /// change that an earlier query has seen.
    fn query(&self, query: Query, consistency: Consistency) -> BoxFuture<'_, Result<Answer, Problem>>;

    /// Waits until [`Self::query_last_cut`] sees every change that was reported so far. `None` if a local query shows whole
    /// transactions too, as it does with one shard.
    #[doc(hidden)]
    fn await_cut(&self) -> Option<BoxFuture<'_, ()>> {
        None
    }

    /// Like a local [query](Self::query), but it shows whole transactions. So it may lack changes that a local query has seen.
    #[doc(hidden)]
    fn query_last_cut(&self, query: Query) -> BoxFuture<'_, Result<Answer, Problem>> {
        self.query(query, Consistency::Local)
    }

    /// Lists the indexes of a collection, with their state at this server.
    fn indexes(&self, collection: CollectionName) -> BoxFuture<'_, Result<IndexList, Problem>>;

    /// Lists the indexes that a collection had at a moment, also a deleted one. They all count as ready.
    fn indexes_as_of(&self, _: CollectionName, _: Moment) -> BoxFuture<'_, Result<IndexList, Problem>> {
        Box::pin(future::err(Problem::new(ProblemKind::Malformed, "only a core node knows the past: leave out as_of")))
    }

    /// The open live queries of this server.
    fn live_queries(&self) -> &LiveQueries;

    /// The future reports every change after this call, also those before its first poll. It runs as a task while there
    /// are live queries. If it ends, they all end with its problem.
    fn listen(&self, listener: ChangeListener) -> BoxFuture<'static, Problem>;

    /// Fails if this server is cut off from its cluster, so that it may not hear of changes. An edge never fails.
    fn be_in_touch(&self) -> BoxFuture<'_, Result<(), Problem>> {
        Box::pin(future::ready(Ok(())))
    }
}
