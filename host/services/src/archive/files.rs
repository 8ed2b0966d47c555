//! Opens the store of attachments, with the credentials and the key of the archive. The object `about` tells it from an empty mount
//! point, and from another node's folder with the same path.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;

use super::store::{self, Store};
use super::{ArchiveService, Error};
use crate::shard::catalog::attachments::FileStore;

const ABOUT: &str = "about";

#[derive(Default)]
pub(crate) struct OpenFiles {
    store: Mutex<Option<(FileStore, Store)>>,
    /// The parts of which only the beginning was read, with the names of their objects. A slow line asks for the rest soon.
    pub(crate) begun: Mutex<VecDeque<(String, Bytes)>>,
}

pub(crate) fn folder(setting: &FileStore) -> String {
    format!("files-{}", setting.id)
}

/// Fails unless the store is still the one that was created.
pub(crate) async fn check(setting: &FileStore, store: &Store) -> Result<(), Error> {
    match store.get(ABOUT).await {
        Err(store::Error::Missing { .. }) => Err(Error::Cluster(format!("it has no {}/{ABOUT}", folder(setting)))),
        found => Ok(found.map(drop)?),
    }
}

impl ArchiveService {
    pub(crate) fn files(&self) -> &OpenFiles {
        &self.0.files
    }

    pub(crate) fn own_file_folder(&self) -> Option<String> {
        self.0.options.stores.own_folder()
    }

    /// Creates the folder of a new store, or removes that of an unused one.
    pub(crate) async fn prepare_file_store(&self, setting: &FileStore, is_wanted: bool) -> Result<(), Error> {
        let (store, about) = (
            self.connect(&setting.url, true).await?,
            "Attachments of a Skerry cluster. See skerry attachments --help.\n",
        );
        Ok(if is_wanted {
            store.below(&folder(setting)).put(ABOUT, about.into()).await
        } else {
            store.delete_folder(&folder(setting)).await
        }?)
    }

    pub(crate) async fn file_store(&self, setting: &FileStore) -> Result<Store, Error> {
        if let Some((_, store)) = self.files().store.lock().as_ref().filter(|(known, _)| known == setting) {
            return Ok(store.clone());
        }
        let store = match self.find_file_store(setting).await {
            // A node that was restored on the same machine finds the files in the old data folder.
            Err(_) if setting.is_default => {
                let old = self.find_file_store(&FileStore { is_default: false, ..setting.clone() }).await?;
                tracing::warn!(
                    url = setting.url,
                    "the attachments are in another data folder: keep it, or see `skerry attachments store --help`"
                );
                old
            }
            found => found?,
        };
        *self.files().store.lock() = Some((setting.clone(), store.clone()));
        Ok(store)
    }

    pub(crate) async fn find_file_store(&self, setting: &FileStore) -> Result<Store, Error> {
        let own = self.own_file_folder().filter(|_| setting.is_default);
        let store = self.connect(own.as_ref().unwrap_or(&setting.url), false).await?.below(&folder(setting));
        check(setting, &store).await.map(|()| store)
    }
}
