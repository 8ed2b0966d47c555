//! An edge for programs without a tokio runtime. Its calls block, and reads run on the calling thread. So does a write without a plugin,
//! if the edge is idle and the thread has 2 MiB of stack left. The sync has threads of its own. Do not use it within a tokio runtime.

use std::io;
use std::io::Read as _;
use std::time::Duration;

use futures::StreamExt as _;
use skerry_api::bodies::SyncStatus;
use skerry_model::attachment::{Attachment, PART_BYTES};
use skerry_model::request::{Address, Page, Read, Scan, WriteRequest, Written};
use skerry_model::transaction::{IdempotencyKey, Transaction};
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::{Count, Explanation, Find, FoundPage, GroupedFind, Groups, IndexList};
use tokio::runtime::{Builder, Runtime};

use crate::builder::EdgeBuilder;
use crate::changes::{ChangeEvent, Changes};
use crate::edge::folder::EdgeOptions;
use crate::edge::{self, OpenError};
use crate::limits::BLOCKING_THREADS;
use crate::owner::Stopped;
#[doc(hidden)]
pub use crate::owner::caller::block_on;
use crate::replica::{Answer, CoreVerdict, FeedPage, FeedRequest, Progress, Receipt, Transacted};
use crate::sync;

/// A running edge with blocking calls.
pub struct Edge {
    runtime: Runtime,
    edge: edge::Edge,
}

/// Iterates over events about changed documents. Each step waits for the next event; the iterator ends when the edge
/// has stopped.
pub struct ChangesIter<'e> {
    edge: &'e Edge,
    changes: Changes,
}

/// Why an edge does not open.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The threads of the edge cannot start.
    #[error("cannot start the edge's threads: {0}")]
    Threads(#[from] io::Error),
    /// The edge cannot be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
}

impl Edge {
    /// Opens the data folder and starts to sync, like [`edge::Edge::open`].
    ///
    /// # Errors
    /// [`Error`].
    pub fn open(options: EdgeOptions) -> Result<Self, Error> {
        Self::open_with(edge::Edge::builder(options))
    }

    pub(crate) fn open_with(builder: EdgeBuilder) -> Result<Self, Error> {
        let runtime = Builder::new_multi_thread().worker_threads(BLOCKING_THREADS).enable_all().build()?;
        let edge = runtime.block_on(builder.open())?;
        Ok(Self { runtime, edge })
    }

    /// The asynchronous edge, for calls that have no blocking form here.
    #[must_use]
    pub fn inner(&self) -> &edge::Edge {
        &self.edge
    }

    /// Like [`edge::Edge::set_token`].
    ///
    /// # Errors
    /// [`crate::CoreError`].
    pub fn set_token(&self, token: &str) -> Result<(), crate::CoreError> {
        self.edge.set_token(token)
    }

    /// Like [`edge::Edge::get`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn get(&self, at: Address) -> Answer<Read> {
        block_on(&self.runtime, self.edge.get(at))
    }

    /// Like [`edge::Edge::write`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn write(&self, at: Address, request: impl Into<WriteRequest>) -> Answer<Written> {
        block_on(&self.runtime, self.edge.write(at, request.into()))
    }

    /// Like [`edge::Edge::transact`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn transact(&self, transaction: Transaction, key: Option<IdempotencyKey>) -> Answer<Transacted> {
        block_on(&self.runtime, self.edge.transact(transaction, key))
    }

    /// Like [`edge::Edge::wait_for_core`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn wait_for_core(&self, receipt: &Receipt, timeout: Duration) -> Answer<CoreVerdict> {
        block_on(&self.runtime, self.edge.wait_for_core(receipt, timeout))
    }

    /// Like [`edge::Edge::write_bulk`].
    #[must_use]
    pub fn write_bulk(
        &self,
        collection: CollectionName,
        writes: Vec<(DocumentKey, WriteRequest)>,
    ) -> Vec<Answer<Written>> {
        block_on(&self.runtime, self.edge.write_bulk(collection, writes))
    }

    /// Like [`edge::Edge::scan`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn scan(&self, collection: CollectionName, scan: Scan) -> Answer<Page> {
        block_on(&self.runtime, self.edge.scan(collection, scan))
    }

    /// Like [`edge::Edge::find`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn find(&self, collection: CollectionName, find: Find) -> Answer<FoundPage> {
        block_on(&self.runtime, self.edge.find(collection, find))
    }

    /// Like [`edge::Edge::count`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn count(&self, collection: CollectionName, find: Find) -> Answer<Count> {
        block_on(&self.runtime, self.edge.count(collection, find))
    }

    /// Like [`edge::Edge::group`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn group(&self, collection: CollectionName, request: GroupedFind) -> Answer<Groups> {
        block_on(&self.runtime, self.edge.group(collection, request))
    }

    /// Like [`edge::Edge::watch_groups`]. Each step waits for the next result.
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn watch_groups(
        &self,
        collection: CollectionName,
        request: GroupedFind,
    ) -> Answer<impl Iterator<Item = Answer<Groups>>> {
        let mut results = block_on(&self.runtime, self.edge.watch_groups(collection, request))?;
        Ok(std::iter::from_fn(move || block_on(&self.runtime, results.next())))
    }

    /// Like [`edge::Edge::attach`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn attach(&self, at: Address, mut content: impl io::Read + Send) -> Answer<Attachment> {
        let parts = std::iter::from_fn(|| {
            let mut part = Vec::new();
            (&mut content)
                .take(PART_BYTES as u64)
                .read_to_end(&mut part)
                .map(|bytes| (bytes > 0).then_some(part))
                .transpose()
        });
        block_on(&self.runtime, self.edge.attach(at, futures::stream::iter(parts)))
    }

    /// Like [`edge::Edge::attachment`]. Each step waits for the next part.
    pub fn attachment(&self, at: Address, name: Attachment) -> impl Iterator<Item = Answer<bytes::Bytes>> {
        let mut parts = self.edge.attachment(at, name);
        std::iter::from_fn(move || block_on(&self.runtime, parts.next()))
    }

    /// Like [`edge::Edge::attachment_status`].
    #[must_use]
    pub fn attachment_status(&self) -> crate::AttachmentStatus {
        self.edge.attachment_status()
    }

    /// Like [`edge::Edge::explain`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn explain(&self, collection: CollectionName, find: Find) -> Answer<Explanation> {
        block_on(&self.runtime, self.edge.explain(collection, find))
    }

    /// Like [`edge::Edge::indexes`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn indexes(&self, collection: CollectionName) -> Answer<IndexList> {
        block_on(&self.runtime, self.edge.indexes(collection))
    }

    /// Like [`edge::Edge::watch`]. Each step waits for the next page.
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn watch(&self, collection: CollectionName, find: Find) -> Answer<impl Iterator<Item = Answer<FoundPage>>> {
        let mut pages = block_on(&self.runtime, self.edge.watch(collection, find))?;
        Ok(std::iter::from_fn(move || block_on(&self.runtime, pages.next())))
    }

    /// Like [`edge::Edge::feed`]. Each step waits for the next page, and the iterator ends after a problem.
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn feed(&self, request: FeedRequest) -> Answer<impl Iterator<Item = Answer<FeedPage>>> {
        let mut feed = Some(block_on(&self.runtime, self.edge.feed(request))?);
        Ok(std::iter::from_fn(move || {
            let page = block_on(&self.runtime, feed.as_mut()?.next());
            Some(page.inspect_err(|_| feed = None))
        }))
    }

    /// Like [`edge::Edge::progress`].
    ///
    /// # Errors
    /// A [`skerry_model::problem::Problem`].
    pub fn progress(&self, at: Address) -> Answer<Progress> {
        block_on(&self.runtime, self.edge.progress(at))
    }

    /// Like [`edge::Edge::sync_now`].
    ///
    /// # Errors
    /// [`sync::Error`].
    pub fn sync_now(&self) -> Result<SyncStatus, sync::Error> {
        block_on(&self.runtime, self.edge.sync_now())
    }

    /// Events about documents that change from now on.
    #[must_use]
    pub fn changes(&self) -> ChangesIter<'_> {
        ChangesIter { edge: self, changes: self.edge.changes() }
    }

    /// Like [`edge::Edge::close`].
    ///
    /// # Errors
    /// [`Stopped`].
    pub fn close(self) -> Result<(), Stopped> {
        block_on(&self.runtime, self.edge.close())
    }
}

impl Iterator for ChangesIter<'_> {
    type Item = ChangeEvent;

    fn next(&mut self) -> Option<ChangeEvent> {
        block_on(&self.edge.runtime, self.changes.next())
    }
}
