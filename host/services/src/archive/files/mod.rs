//! The objects of attached files. The store of attachments and every backup have them under the same names:
//!
//! ```text
//! documents/SHARD/BUCKET/DOCUMENT/UPLOAD/PART-SUFFIX    DOCUMENT is a hash of the address, and BUCKET its first byte
//! SHARD/BUCKET/UPLOAD/PART-SUFFIX                       an upload of format 16, only in a store
//! ```
//!
//! A store has them below `files-ID`, beside an object `about` that tells it from an empty mount point. Backups have them below
//! `CLUSTER/files`, for all timelines together. So one copier (`copier.rs`) serves the archive, single backups, restores and moves.
//!
//! # Invariants
//!
//! - A copy is verified against its hash before it is written.
//! - A backup names an upload in a list (`references.rs`) before it gets its objects. `prune` deletes only uploads that no list names.
//! - Only a [`Deleter`] deletes objects, and only those that its timeline has uploaded or taken over.

mod backup;
mod copier;
mod damage;
mod deleter;
mod erased;
mod folder;
pub(super) mod references;
pub(crate) mod uploaders;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use skerry_api::attachments::Answer;
use skerry_model::ShardId;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_pool::{Pool, PoolName, Size};
use skerry_store::{Direction, KeyRange};
use tokio::sync::Semaphore;
use tokio::time::{Instant, timeout};

pub(crate) use self::copier::{Copier, Inventory, Sources};
pub(crate) use self::deleter::Deleter;
pub(crate) use self::folder::{FileFolder, PartCheck, UploadAt};
use self::uploaders::Uploaders;
use super::limits::{COPIED_PARTS_MAX, FILES_STEP, OPEN_STORES_MAX, PLACE_TIMEOUT, PROBE_KEPT};
use super::store::{self, Probe, Store};
use super::{ArchiveService, Error};
use crate::consensus::state_machine::ShardState;
use crate::evaluate::storage_problem;
use crate::shard::catalog::attachments::{FileSource, FileStore};
use crate::shard::catalog::custody::Place;
use crate::shard::keys::attachment::{self, DocumentHash, StoredFile};
use crate::shard::keys::erasure;

pub(crate) struct OpenFiles {
    /// The store of attachments.
    store: Mutex<Option<(FileStore, FileFolder)>>,
    /// Other stores by their URLs, because a new client for S3 is costly.
    others: Mutex<BTreeMap<String, Store>>,
    /// The last probe of the store with this URL.
    probed: Mutex<Option<(String, Instant, Probe)>>,
    /// The parts of which only the beginning was read, with the names of their objects. A slow line asks for the rest soon.
    pub(crate) begun: Mutex<VecDeque<(String, Bytes)>>,
    /// One permit for each part that a copier has in memory.
    copied: Semaphore,
    /// One unit for each part that is being stored for an upload in one request, or for a requested copy.
    pub(crate) uploaded: Pool,
    pub(crate) uploaders: Uploaders,
}

impl Default for OpenFiles {
    fn default() -> Self {
        Self {
            store: Mutex::default(),
            others: Mutex::default(),
            probed: Mutex::default(),
            begun: Mutex::default(),
            copied: Semaphore::new(COPIED_PARTS_MAX),
            uploaded: Pool::new(PoolName::Files, Size::of(COPIED_PARTS_MAX)),
            uploaders: Uploaders::default(),
        }
    }
}

/// The row of a file, with all that names its objects.
#[derive(Debug, Clone)]
pub(crate) struct LocatedFile {
    pub(crate) shard: ShardId,
    pub(crate) at: Address,
    pub(crate) row: StoredFile,
}

impl LocatedFile {
    pub(crate) fn of(replica: &ShardState, row: StoredFile) -> Answer<Self> {
        let lives = replica.lives().map_err(|error| storage_problem(&error))?;
        let unknown = || Problem::new(ProblemKind::Internal, "a file belongs to a collection that was never created");
        let (collection, _) = lives.by_id(row.document.0).ok_or_else(unknown)?;
        Ok(Self { shard: replica.id, at: Address { collection: collection.clone(), key: row.document.1.clone() }, row })
    }

    fn document_hash(&self) -> DocumentHash {
        DocumentHash::of(&self.at.collection, &self.at.key)
    }

    /// `None` unless the file is complete, and its document is not erased.
    fn if_wanted(replica: &ShardState, row: StoredFile) -> Answer<Option<Self>> {
        let is_erased = erasure::is_erased(&replica.store(), row.document.0, &row.document.1);
        let is_wanted = row.is_complete() && !is_erased.map_err(|error| storage_problem(&error))?;
        is_wanted.then(|| Self::of(replica, row)).transpose()
    }
}

/// The complete files of a shard, page by page.
pub(crate) struct FilePages {
    replica: Arc<ShardState>,
    rest: KeyRange,
}

impl FilePages {
    pub(crate) fn of(replica: &Arc<ShardState>) -> Self {
        Self { replica: Arc::clone(replica), rest: attachment::all() }
    }

    /// A page before the last one may be empty.
    pub(crate) async fn next(&mut self) -> Answer<Option<Vec<LocatedFile>>> {
        let replica = Arc::clone(&self.replica);
        let range = self.rest.clone();
        let store = self.replica.store();
        let page = store.read(move |rows| {
            let found = attachment::first(rows, &range, FILES_STEP).map_err(|error| storage_problem(&error))?;
            let Some(last) = found.last().map(StoredFile::key) else { return Ok(None) };
            let wanted = found.into_iter().filter_map(|row| LocatedFile::if_wanted(&replica, row).transpose());
            Ok::<_, Problem>(Some((wanted.collect::<Answer<_>>()?, last)))
        });
        let Some((files, last)) = page.await? else { return Ok(None) };
        self.rest = self.rest.clone().behind(last, Direction::Forward);
        Ok(Some(files))
    }
}

impl ArchiveService {
    pub(crate) fn files(&self) -> &OpenFiles {
        &self.0.files
    }

    pub(crate) fn own_file_folder(&self) -> Option<String> {
        self.0.options.stores.own_folder()
    }

    /// The folder of a store, which may not exist yet.
    pub(crate) async fn unchecked_file_store(&self, setting: &FileStore) -> Answer<FileFolder> {
        let root =
            self.connect(&setting.url, true).await.map_err(|error| folder::store_failure(&setting.url, &error))?;
        Ok(FileFolder::of_store(root, setting))
    }

    /// The present store of attachments.
    pub(crate) async fn file_store(&self, setting: &FileStore) -> Answer<FileFolder> {
        if let Some((_, folder)) = self.files().store.lock().as_ref().filter(|(known, _)| known == setting) {
            return Ok(folder.clone());
        }
        let folder = self.find_anywhere(setting).await?;
        *self.files().store.lock() = Some((setting.clone(), folder.clone()));
        Ok(folder)
    }

    /// A node that was recovered from a part of a data folder finds the files in that folder.
    async fn find_anywhere(&self, setting: &FileStore) -> Answer<FileFolder> {
        match self.find_file_store(setting).await {
            Err(_) if setting.is_default => {
                self.find_file_store(&FileStore { is_default: false, ..setting.clone() }).await
            }
            found => found,
        }
    }

    /// A default store is only searched in this node's data folder.
    pub(crate) async fn find_file_store(&self, setting: &FileStore) -> Answer<FileFolder> {
        let own = self.own_file_folder().filter(|_| setting.is_default);
        let root = self.reconnect(own.as_ref().unwrap_or(&setting.url)).await;
        let root = root.map_err(|error| folder::store_failure(&setting.url, &error))?;
        FileFolder::of_store(root, setting).existing().await
    }

    pub(crate) async fn open_source(&self, source: &FileSource) -> Answer<FileFolder> {
        match source {
            FileSource::Store(setting) => self.find_anywhere(setting).await,
            FileSource::Backups { url, cluster } => {
                let root = self.reconnect(url).await.map_err(|error| folder::backups_failure(url, &error))?;
                FileFolder::of_backups(root, url, *cluster).existing().await
            }
        }
    }

    /// Nothing waits long for such a place.
    pub(crate) async fn open_place(&self, place: &Place) -> Answer<FileFolder> {
        let source = match place {
            Place::Backups(url) => self.backups_at(url),
            Place::FormerStore(setting) => FileSource::Store(setting.clone()),
        };
        let silent = |_| Problem::from(Error::from(store::Error::Silent { object: place.url().to_owned() }));
        timeout(PLACE_TIMEOUT, self.open_source(&source)).await.map_err(silent)?
    }

    pub(crate) fn backups_at(&self, url: &str) -> FileSource {
        FileSource::Backups { url: url.to_owned(), cluster: self.line().cluster }
    }

    pub(crate) async fn open_sources(&self, sources: &[FileSource]) -> Sources {
        let mut opened = Sources::default();
        for source in sources {
            opened.push(self.open_source(source).await);
        }
        opened
    }

    /// Tries what the store of attachments allows. The result is kept for a while, because a probe writes an object.
    pub(crate) async fn probe_file_store(&self, setting: &FileStore) -> Answer<Probe> {
        if let Some((url, at, probe)) = &*self.files().probed.lock()
            && *url == setting.url
            && at.elapsed() < PROBE_KEPT
        {
            return Ok(probe.clone());
        }
        let probe = self.file_store(setting).await?.probe(self.0.node.id()).await?;
        *self.files().probed.lock() = Some((setting.url.clone(), Instant::now(), probe.clone()));
        Ok(probe)
    }

    async fn reconnect(&self, url: &str) -> Result<Store, Error> {
        if let Some(store) = self.files().others.lock().get(url) {
            return Ok(store.clone());
        }
        let store = self.connect(url, false).await?;
        let mut others = self.files().others.lock();
        if others.len() >= OPEN_STORES_MAX {
            others.clear();
        }
        others.insert(url.to_owned(), store.clone());
        Ok(store)
    }
}
