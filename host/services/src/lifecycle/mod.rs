//! How data leaves: by erasure, by expiry, and by the fading of removed values. Also counts how much there is.
//!
//! An erasure has four stages:
//!
//! 1. One version moves the document to [`Epoch::ERASED`](skerry_model::Epoch::ERASED). No read shows its earlier versions, and its
//!    key takes no write again. The same happens in the deleted collections of its name, and in one that restores them (`ledger.rs`). Edges and linked clusters get that epoch like any other, and the highest epoch always wins.
//! 2. All backups get a marker (`archive/erasures/mod.rs`), and the lists of stranded work lose their entries.
//! 3. Garbage collection deletes the old versions after the history window. Then all other copies lose the content.
//! 4. Each node purges its logs and rewrites its files, and logs that it has (`scrub.rs`).
//!
//! The register in `host/shard/src/shard/keys/copies.rs` says in which stage each kind of copy goes, and `copies.rs` removes it.
//!
//! Erasure, expiry, fading and purges all write through `DocumentService::rewrite`. `apply` stores the floor of an erased document, and
//! `unless_erased` (`host/shard/src/shard/read.rs`) hides the versions below it. They stay until garbage collection, because they tell which
//! edges with selectors have the document. An edge asks about documents of which it has only stranded changes (`sync/inquiry.rs`).

mod copies;
mod erase;
mod expiry;
mod fade;
mod ledger;
mod limits;
mod places;
mod scrub;
mod sizes;
mod status;

use futures::future::BoxFuture;
use skerry_model::problem::Problem;

pub use self::expiry::rule_of;
use crate::access::AccessService;
use crate::archive::ArchiveService;
use crate::documents::DocumentService;
use crate::documents::sweep::Retention;
use crate::documents::write_path::panicked;
use crate::env::executor::compute;
use crate::evaluate::storage_problem;
use crate::links::LinkService;
use crate::node::Node;
use crate::queries::QueryService;
use crate::shard::read;
use crate::sync::SyncService;

/// Erases documents, deletes expired ones, and lets removed values fade.
#[derive(Clone)]
pub struct LifecycleService {
    pub node: Node,
    pub documents: DocumentService,
    pub queries: QueryService,
    pub archive: ArchiveService,
    pub access: AccessService,
    pub sync: SyncService,
    pub links: LinkService,
}

impl LifecycleService {
    /// The maintenance jobs of a node. They run until it stops.
    #[must_use]
    pub fn duties(&self) -> Vec<BoxFuture<'static, ()>> {
        let mut all = vec![self.finish_erasures_later(), self.scrub_files()];
        for shard in self.node.shards() {
            all.extend([
                self.repeat_erasures_later(shard),
                self.delete_expired(shard),
                self.fade_removed_values(shard),
            ]);
        }
        all
    }

    fn retention(&self) -> Retention {
        self.documents.retention
    }

    async fn read_aside<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Self) -> Result<T, read::Error> + Send + 'static,
    ) -> Result<T, Problem> {
        let service = self.clone();
        compute(self.node.readers(), move || read(&service))
            .await
            .ok_or_else(panicked)?
            .map_err(|error| storage_problem(&error))
    }
}
