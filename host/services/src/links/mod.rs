//! Linked clusters: several clusters hold the same collections, each one accepts writes alone, and all arrive at the same
//! documents.
//!
//! # Pulling
//!
//! Each cluster pulls the *merged feed* of each other cluster: the versions of all its shards, in the order of their SCNs
//! (`sync/cut.rs`). Before format 15, each shard has a feed of its own. The *reader* asks a
//! [`Question`](message::Question), the *source*
//! answers it from its rows (`source.rs`, `feed.rs`), and the reader merges the answer and asks the next question
//! (`reader/`). A question contains all that the reader must remember, so any node can take the answer to it.
//!
//! Only one of two clusters connects to the other (`connect.rs`). It sends `Pull` with its own questions, and `Bring` with its
//! answers to the other side's questions. The reply to a `Bring` is the next question.
//!
//! ```text
//! no valid cursor --> comparison: names all documents in the order of their keys --> feed: what has changed since
//! ```
//!
//! In the feed, a source sends the changes that it has accepted itself. Those that it has received from a third cluster it
//! only *names*, by the document's version. The reader asks for the documents that it still lacks after that: first for their
//! changes since its cursor, then for their whole history. So a change reaches each cluster once, and a third cluster bridges
//! a broken link.
//!
//! The documents of an answer are merged on the leaders of their shards (`merge.rs`). Only then does a record move the cursor.
//! After a crash the batch is pulled again, and brings nothing new. While the reader merges an answer, the connecting side
//! already gets the next one (`prefetch.rs`).
//!
//! A document that cannot be merged is *held*: a row notes the reason, the cursor moves on, and the reader asks for the
//! document again every minute.
//!
//! The answers of the first feed also carry the shared catalog (`follow.rs`), so a collection arrives before its documents.
//!
//! # Transactions
//!
//! The versions of a transaction have one SCN, so a batch has all of them or none. The source reads each document as of the end of
//! the batch. Documents that transactions connect form a *group*. The reader merges a group in a two-phase commit (`groups.rs`),
//! with its idempotency keys (`keys.rs`), or holds all of it (`holds.rs`).
//!
//! A comparison, or a backlog that is older than the history of versions, has no such order. It arrives in *pieces*. Transactions
//! that read several documents then wait until the reader has caught up.
//!
//! # Checks
//!
//! The source checks that a cursor belongs to its own past (`reverts.rs`). The reader compares digests in the background
//! (`verify.rs`).
//!
//! # Invariants
//!
//! - A reader has everything that its source had at the cursor, except the documents that it holds.
//! - A merge that brings nothing new makes no version, and only the home of a collection writes decisions back. So the
//!   clusters come to rest.
//! - Shared documents keep their tombstones, and each epoch has a lineage (`replicas/model/src/engine/lineage.rs`).
//! - A write that cannot be merged is listed with its document, in the record that replaces it (`stranded.rs`, `salvage.rs`).
//!
//! Every question states the reader's cursor. All nodes of the source hear of it (`reports.rs`), so that each one can list the
//! lag and wait for a majority (`majority.rs`). `host/services/src/sync/moves.rs` explains how an edge moves to another cluster.
//!
//! # Decisions
//!
//! - A link has one feed for all shards, because feeds that move apart divide transactions. The price is an empty record in each idle shard
//!   for a batch, and that a shard without a leader stops the link.
//! - Merged documents become ordinary versions, so edges and further clusters get them from the feed. If the epochs of a document differ,
//!   the higher one gets copies of the late changes (`host/shard/src/evaluate/link/epochs.rs`).
//! - A linked node is another writer after each start, because it cannot know whether its folder is an older copy. The price is one more
//!   entry in each state that it writes.
//! - Links use the transport of edges (`replicas/api/src/transport.rs`).

mod connect;
mod epochs;
mod feed;
mod follow;
mod groups;
mod holds;
mod join;
mod keys;
pub mod limits;
mod majority;
mod merge;
pub mod message;
mod prefetch;
mod reader;
mod reports;
mod reverts;
mod salvage;
mod serve;
mod source;
mod status;
mod stored;
mod stranded;
mod upkeep;
mod verify;
pub mod wire;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use skerry_model::env::Random;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, ShardId};

#[doc(hidden)]
pub use self::feed::whole_document;
pub use self::majority::is_majority;
use self::reports::Reports;
pub use self::status::TORN_ADVICE;
use self::wire::{Dialer, OverHttp};
use crate::documents::DocumentService;
use crate::env::executor::compute;
use crate::env::slots::Slots;
use crate::evaluate::storage_problem;
use crate::node::{Node, Shard};
use crate::plugins::PluginService;
use crate::shard::catalog::Catalog;
use crate::shard::keys::link::{RemoteShard, Round};
use crate::shard::read;

/// How a node connects to linked clusters.
#[derive(Clone)]
pub struct LinkOptions {
    /// The file with the authority that signs the HTTP certificates of this cluster. `None` for a public authority.
    pub authority: Option<PathBuf>,
    pub dialer: Arc<dyn Dialer>,
}

impl Default for LinkOptions {
    fn default() -> Self {
        Self { authority: None, dialer: Arc::new(OverHttp) }
    }
}

/// Replicates between this cluster and the linked ones. Cheap to clone.
#[derive(Clone)]
pub struct LinkService {
    node: Node,
    documents: DocumentService,
    plugins: PluginService,
    pub(crate) random: Arc<dyn Random>,
    options: LinkOptions,
    reports: Arc<Reports>,
    counts: Arc<LinkCounts>,
    /// A node takes one answer of each remote shard at a time.
    taking: Slots<RemoteShard>,
    started_ms: u64,
}

/// What a node has done for the links since its start.
#[derive(Debug, Default)]
pub struct LinkCounts {
    /// Documents that it has sent with their changes, without being asked for them.
    pub sent: AtomicU64,
    /// Documents that it has only named.
    pub named: AtomicU64,
    /// Documents that it has sent because a cluster asked for them.
    pub asked: AtomicU64,
    /// Answers that it had fetched or read before the reader asked for them.
    pub prefetched: AtomicU64,
    /// Documents whose view here differs from that of the same version in another cluster.
    pub other_views: AtomicU64,
    /// Documents that the background comparison has covered.
    pub verified: AtomicU64,
    /// Documents of which it has found a change missing here, or another view.
    pub differences: AtomicU64,
    /// How often a cursor has shown that this cluster runs on an older copy of its folders.
    pub reverts: AtomicU64,
    /// Writes that a majority of the clusters has got in time.
    pub confirmed: AtomicU64,
    /// Writes that were committed here, but not confirmed in time.
    pub unconfirmed: AtomicU64,
    /// Writes that were not made, because no majority was in contact.
    pub refused: AtomicU64,
}

fn count(counter: &AtomicU64, more: usize) {
    counter.fetch_add(more as u64, Ordering::Relaxed);
}

impl LinkService {
    pub fn new(
        documents: DocumentService,
        plugins: PluginService,
        random: Arc<dyn Random>,
        options: LinkOptions,
    ) -> Self {
        let started_ms = documents.node().clock().now_ms();
        let (node, reports, counts) = (documents.node().clone(), Arc::default(), Arc::default());
        Self { node, documents, plugins, random, options, reports, counts, taking: Slots::new(1), started_ms }
    }

    pub fn counts(&self) -> &LinkCounts {
        &self.counts
    }

    fn own_id(&self) -> ClusterId {
        self.node.peers().founding().cluster
    }

    /// The catalog that this node has applied in shard 0.
    fn catalog(&self) -> Arc<Catalog> {
        self.node.catalog_shard().state.catalog()
    }

    /// This cluster's round on the link with another one. Fails unless the two may exchange documents now.
    pub(crate) fn round(&self, cluster: ClusterId) -> Result<Round, Problem> {
        let catalog = self.catalog();
        let (_, link) = catalog.links.other(cluster)?;
        if link.is_paused {
            let (name, own) = (catalog.links.name_of(cluster), catalog.links.name_of(self.own_id()));
            let detail = format!("{own} has paused the link: run `skerry replica resume {name}` at {own}");
            return Err(Problem::new(ProblemKind::Paused, detail));
        }
        // After a restore, a node starts on the old catalog and then applies the steps of the restore.
        let timeline = self.node.timeline();
        match catalog.links.own {
            Some(own) if own.timeline == timeline => Ok(Round { timeline, number: link.round }),
            _ => Err(crate::shard::catalog::links::Error::Restoring.into()),
        }
    }

    fn own_shard(&self, id: ShardId) -> Result<&Arc<Shard>, Problem> {
        let shards = self.node.shards().len();
        self.node.shard(id).ok_or_else(|| malformed(format!("there is no shard {id}, the cluster has {shards} shards")))
    }

    /// The feeds of all linked clusters.
    fn remote_shards(&self) -> Vec<RemoteShard> {
        let catalog = self.catalog();
        catalog.links.others().flat_map(|(id, ..)| RemoteShard::all(id, catalog.feeds_of(id))).collect()
    }

    /// The shard here that stores the cursor and the holds of a remote shard.
    fn cursor_shard(&self, remote: RemoteShard) -> &Arc<Shard> {
        &self.node.shards()[remote.local(self.node.shards().len())]
    }

    /// Reads rows outside of the tokio workers.
    async fn read_aside<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> Result<T, read::Error> + Send + 'static,
    ) -> Result<T, Problem> {
        let failed = || Problem::new(ProblemKind::Internal, "reading documents failed: see this node's log");
        compute(self.node.readers(), read).await.ok_or_else(failed)?.map_err(|error| storage_problem(&error))
    }

    /// Waits until this cluster has been linked for the first time.
    pub(crate) async fn until_linked(&self) {
        let mut progress = self.node.catalog_shard().state.watch();
        // The sender lives as long as the node.
        let _ = progress.wait_for(|_| self.catalog().links.own.is_some()).await;
    }
}

fn malformed(detail: impl Into<String>) -> Problem {
    Problem::new(ProblemKind::Malformed, detail)
}
