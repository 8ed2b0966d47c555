//! Attached files at the core. Their bytes are in an object store, and a row in the shard of the document describes each.
//! [`skerry_api::attachments`] explains the transfer, and `archive/files/mod.rs` the objects.
//!
//! ```text
//!          offer          offer, all parts stored       nothing names it        long enough, or erased
//! no row --------> in use -----------------------> in use <-------------> unnamed ---------------------> deleting --> no row
//! ```
//!
//! # Invariants
//!
//! - A complete row names a verified object for each part. An upload writes no object twice, so a failed repeat damages nothing.
//! - A file is acknowledged only after the commit of its complete row.
//! - Objects are deleted only after the commit of the state `Deleting`, from which no row returns.
//! - Each change of a row holds only for the revision that was read. So any node may propose one.

mod collect;
mod copying;
mod limits;
mod links;
mod moving;
mod naming;
mod quota;
mod reading;
mod setting;
mod status;
mod transfer;
mod verify;
mod whole;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skerry_api::attachments::Answer;
use skerry_store::{Direction, KeyRange, OrderedStore};

use crate::archive::ArchiveService;
use crate::archive::limits::FILES_STEP;
use crate::documents::DocumentService;
use crate::evaluate::storage_problem;
use crate::links::LinkService;
use crate::node::{Node, Shard};
use crate::shard::keys::attachment::{self, FileChange, StoredFile};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read;

/// Stores and serves attached files, and deletes those that nothing needs.
#[derive(Clone)]
pub struct AttachmentService {
    pub node: Node,
    pub documents: DocumentService,
    pub archive: ArchiveService,
    pub links: LinkService,
}

impl AttachmentService {
    /// The background tasks of a node. They run until it stops.
    #[must_use]
    pub fn duties(&self) -> Vec<BoxFuture<'static, ()>> {
        let mut all: Vec<BoxFuture<'static, ()>> = vec![Box::pin(self.clone().copy_over_links()), self.move_files()];
        for shard in self.node.shards() {
            all.extend([
                self.delete_unused_files(shard),
                self.delete_erased_files(shard),
                self.copy_requested_files(shard),
            ]);
        }
        all
    }

    /// Returns the row as it is afterwards, whether or not the change has had an effect.
    async fn change(&self, shard: &Shard, change: FileChange) -> Answer<Option<StoredFile>> {
        let document = change.file().document.clone();
        let name = change.file().name;
        self.node.log(shard, RepeatableEffect::File(Box::new(change))).await?;
        read_rows(shard, move |rows| attachment::read(rows, &document, &name)).await
    }

    fn random(&self) -> u64 {
        u64::from_le_bytes(*self.links.random.id().first_chunk().expect("an id has 16 bytes"))
    }
}

async fn read_rows<T: Send + 'static>(
    shard: &Shard,
    read: impl FnOnce(&dyn OrderedStore) -> Result<T, read::Error> + Send + 'static,
) -> Answer<T> {
    shard.state.store().read(move |rows| read(rows)).await.map_err(|error| storage_problem(&error))
}

fn files_in(shard: &Shard, range: KeyRange) -> BoxStream<'_, Answer<StoredFile>> {
    let step = move |range: KeyRange| {
        read_rows(shard, move |rows| {
            let files = attachment::first(rows, &range, FILES_STEP)?;
            let rest = files.last().map(|last| range.behind(last.key(), Direction::Forward));
            Ok(rest.map(|rest| (stream::iter(files).map(Ok), rest)))
        })
    };
    stream::try_unfold(range, step).try_flatten().boxed()
}
