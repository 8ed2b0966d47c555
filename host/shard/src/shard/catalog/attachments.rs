//! Where a cluster stores the bytes of attached files. Each linked cluster has a store of its own.

use serde::{Deserialize, Serialize};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, NodeId, Nonce, Timeline};

use super::custody::Place;
use super::{Catalog, MemberStep};
use crate::shard::format::{Format, is_default};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileStore {
    pub url: String,
    /// Names the folder below the URL. It stays when the files move. A copy of the cluster gets another one.
    pub id: Nonce,
    /// Whether each node first looks in its data folder, which may have moved.
    pub is_default: bool,
    /// This timeline may delete all uploads from before this time, in milliseconds since 1970. Apart from that, a timeline deletes
    /// only its own, because the original of a restored cluster may still use the store.
    pub owner: (Timeline, u64),
    /// The node whose data folder has a default store.
    #[serde(default, skip_serializing_if = "is_default")]
    pub holder: Option<NodeId>,
    /// Whether this is the store of the cluster from which this one was copied. It is only read.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_foreign: bool,
    /// The places with files that the store may still lack.
    #[serde(default, skip_serializing_if = "is_default")]
    pub sources: Vec<FileSource>,
    /// Whether those files stay in the sources: the cluster is temporary, or has no room for them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_borrowing: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FileSource {
    Store(FileStore),
    Backups { url: String, cluster: ClusterId },
}

impl FileSource {
    #[must_use]
    pub fn url(&self) -> &str {
        let (Self::Backups { url, .. } | Self::Store(FileStore { url, .. })) = self;
        url
    }
}

impl FileStore {
    /// A store that has all its files.
    #[must_use]
    pub const fn new(url: String, id: Nonce, is_default: bool, owner: (Timeline, u64)) -> Self {
        Self { url, id, is_default, owner, holder: None, is_foreign: false, sources: Vec::new(), is_borrowing: false }
    }

    #[must_use]
    pub fn without_sources(&self) -> Self {
        Self { sources: Vec::new(), is_borrowing: false, ..self.clone() }
    }

    /// This store and its sources, as the sources of the next store.
    #[must_use]
    pub fn as_sources(&self) -> Vec<FileSource> {
        [FileSource::Store(self.without_sources())].into_iter().chain(self.sources.clone()).collect()
    }

    #[must_use]
    pub fn is_same_folder(&self, other: &Self) -> bool {
        self.id == other.id && self.url == other.url
    }

    /// The nodes whose data folders have files that no other place of this store has.
    fn holders(&self) -> impl Iterator<Item = NodeId> {
        let of_sources = self.sources.iter().filter_map(|source| match source {
            FileSource::Store(store) if !store.is_foreign => store.holder,
            FileSource::Store(_) | FileSource::Backups { .. } => None,
        });
        self.holder.into_iter().chain(of_sources)
    }
}

#[doc(hidden)]
impl Catalog {
    #[must_use]
    pub const fn file_store(&self) -> Option<&FileStore> {
        self.file_store.as_ref()
    }

    /// Returns whether the step changes anything.
    pub(super) fn check_file_store(&self, next: &FileStore) -> Result<bool, Problem> {
        match self.file_store() {
            Some(present) if present.id != next.id && !present.is_foreign => Err(store_has_changed()),
            present => Ok(present != Some(next)),
        }
    }

    pub(super) fn set_file_store(&mut self, next: &FileStore) {
        let Some(former) = self.file_store.replace(next.clone()).filter(|_| self.format >= Format::CUSTODY) else {
            return;
        };
        self.custody.places.retain(|place| !matches!(place, Place::FormerStore(store) if store.is_same_folder(next)));
        if !former.is_foreign && !former.is_same_folder(next) {
            self.custody.add(Place::FormerStore(former.without_sources()));
        }
    }

    /// Checks that no files leave the cluster with a node.
    pub(super) fn check_holder_stays(&self, step: &MemberStep) -> Result<(), Problem> {
        let (MemberStep::Remove(node) | MemberStep::Replace { old: node, .. }) = *step else { return Ok(()) };
        if self.members.is_leaving(node) || self.file_store.iter().flat_map(FileStore::holders).all(|it| it != node) {
            return Ok(());
        }
        let detail = format!(
            "the attachments are in the data folder of node {node}: move them first with `skerry attachments store URL`, and add \
             --empty if that folder is lost"
        );
        Err(Problem::new(ProblemKind::Refused, detail))
    }
}

pub(super) fn store_has_changed() -> Problem {
    Problem::new(ProblemKind::Refused, "the cluster has just got another store")
}
