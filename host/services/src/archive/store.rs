//! The store of an archive: a folder that all nodes share, or a bucket of an S3 server.

mod http;

use std::path::PathBuf;
use std::sync::Arc;

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use futures::StreamExt;
use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, RetryConfig};
use reqwest::Url;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::encryption::{self, Key};
use crate::archive::limits::{ARCHIVE_OBJECT_BYTES_MAX, STORE_REQUESTS_MAX, STORE_RETRIES, STORE_TIMEOUT};

/// Why a store cannot be used. Nothing is lost: the cluster keeps what it has not archived yet.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{url:?} is not the URL of a store: use file:///FOLDER or s3://BUCKET/FOLDER")]
    Url { url: String },
    #[error("cannot create the folder {} for the archive: {source}", path.display())]
    Folder { path: PathBuf, source: std::io::Error },
    #[error("there is no folder {}: check the URL, and whether the folder is mounted", path.display())]
    NoFolder { path: PathBuf },
    #[error(
        "the archive has lost {object}: is its folder mounted? To begin anew, run skerry backup archive --off first"
    )]
    Lost { object: String },
    #[error("cannot open the store {url}: {source}")]
    Open { url: String, source: object_store::Error },
    #[error("the store did not answer within {} s when asked for {object}", STORE_TIMEOUT.as_secs())]
    Silent { object: String },
    #[error("the store has no object {object}")]
    Missing { object: String },
    #[error("the store failed at {object}: {source}")]
    Failed { object: String, source: object_store::Error },
    /// The upload was confirmed, but a part of the object is missing.
    #[error("the store has only {found} of {expected} bytes of {object}")]
    Incomplete { object: String, expected: u64, found: u64 },
    #[error("{object} has more than {ARCHIVE_OBJECT_BYTES_MAX} bytes, so Skerry has not written it")]
    TooLarge { object: String },
    #[error(transparent)]
    Encryption(#[from] encryption::Error),
}

/// Opens the store behind a URL. A simulation opens one in memory.
pub trait Stores: Send + Sync + 'static {
    /// Opens a store. If `is_new`, creates its folder. Otherwise a missing folder is an error, since it may just not be
    /// mounted.
    ///
    /// # Errors
    /// [`Error::Url`], [`Error::Folder`], [`Error::NoFolder`] and [`Error::Open`].
    fn open(&self, url: &str, is_new: bool) -> Result<Store, Error>;
}

/// Folders of this machine, and S3 servers with the credentials from the environment (`AWS_ACCESS_KEY_ID` and others).
#[derive(Debug, Clone, Default)]
pub struct SystemStores {
    /// Encrypts all objects. `None` for archives that are not encrypted.
    pub key: Option<Arc<Key>>,
}

impl Stores for SystemStores {
    fn open(&self, url: &str, is_new: bool) -> Result<Store, Error> {
        let refused = || Error::Url { url: url.to_owned() };
        let open = |source| Error::Open { url: url.to_owned(), source };
        let parsed = Url::parse(url).map_err(|_| refused())?;
        match parsed.scheme() {
            "file" => {
                let path = parsed.to_file_path().map_err(|()| refused())?;
                if is_new {
                    skerry_store::folder::create(&path)
                        .map_err(|source| Error::Folder { path: path.clone(), source })?;
                } else if !path.is_dir() {
                    return Err(Error::NoFolder { path });
                }
                let folder = LocalFileSystem::new_with_prefix(path).map_err(open)?.with_fsync(true);
                Ok(Store { key: self.key.clone(), ..Store::new(Arc::new(folder), Path::default()) })
            }
            "s3" if parsed.has_host() => {
                // `retried` repeats requests.
                let retries = RetryConfig { max_retries: 0, ..RetryConfig::default() };
                let bucket = AmazonS3Builder::from_env().with_url(url).with_retry(retries);
                let bucket = bucket.with_http_connector(http::Connector).build().map_err(open)?;
                let root = Path::from_url_path(parsed.path()).map_err(|error| open(error.into()))?;
                Ok(Store { key: self.key.clone(), ..Store::new(Arc::new(bucket), root) })
            }
            _ => Err(refused()),
        }
    }
}

/// A store. Objects are named by their path below the URL. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    root: Path,
    key: Option<Arc<Key>>,
    /// Requests that the store has not answered, also those for which nobody waits any more.
    requests: Arc<Semaphore>,
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub bytes: u64,
}

impl Store {
    /// The store whose objects are below `root`, without encryption.
    #[must_use]
    pub fn new(objects: Arc<dyn ObjectStore>, root: Path) -> Self {
        Self { objects, root, key: None, requests: Arc::new(Semaphore::new(STORE_REQUESTS_MAX)) }
    }

    /// Whether the objects are encrypted.
    #[must_use]
    pub fn is_encrypted(&self) -> bool {
        self.key.is_some()
    }

    /// Stores an object, and checks that the store has all of it.
    ///
    /// # Errors
    /// [`Error`]. The object may be stored nevertheless.
    pub async fn put(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let content = self.key.as_ref().map_or(content.clone(), |key| key.encrypt(name, &content));
        retried(|| self.put_once(name, content.clone())).await
    }

    async fn put_once(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let (path, expected) = (self.path(name), content.len() as u64);
        let at = path.clone();
        self.ask(name, async move |objects| objects.put(&at, content.into()).await).await?;
        let found = self.ask(name, async move |objects| objects.head(&path).await).await?.size;
        if found != expected {
            return Err(Error::Incomplete { object: name.to_owned(), expected, found });
        }
        Ok(())
    }

    /// Checks that the store still has an object.
    ///
    /// # Errors
    /// [`Error::Lost`] and others.
    pub async fn check(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        match self.ask(name, async move |objects| objects.head(&path).await).await {
            Err(Error::Missing { object }) => Err(Error::Lost { object }),
            found => found.map(|_| ()),
        }
    }

    /// Reads an object.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn get(&self, name: &str) -> Result<Bytes, Error> {
        let get = || {
            let path = self.path(name);
            self.ask(name, async move |objects| {
                let found = objects.get(&path).await?;
                if found.meta.size > ARCHIVE_OBJECT_BYTES_MAX as u64 {
                    return Ok(None);
                }
                found.bytes().await.map(Some)
            })
        };
        let content = retried(get).await?.ok_or_else(|| Error::TooLarge { object: name.to_owned() })?;
        Ok(encryption::decrypt(self.key.as_deref(), name, content)?)
    }

    /// Deletes an object. Succeeds also if there is none.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        let path = self.path(name);
        match self.ask(name, async move |objects| objects.delete(&path).await).await {
            Err(Error::Missing { .. }) => Ok(()),
            deleted => deleted,
        }
    }

    /// Lists all objects below a path, in the order of their names. The sizes are those of their contents.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn list(&self, below: &str) -> Result<Vec<Listed>, Error> {
        retried(|| self.list_once(below)).await
    }

    async fn list_once(&self, below: &str) -> Result<Vec<Listed>, Error> {
        let root = self.root.as_ref();
        let relative = |path: &str| path.strip_prefix(root).unwrap_or(path).trim_start_matches('/').to_owned();
        let added = self.key.as_ref().map_or(0, |_| encryption::ADDED_BYTES);
        let folder = self.path(below);
        let (mut listing, mut listed) = (self.objects.list(Some(&folder)), Vec::new());
        // A long list comes in pages, each of which may take a while.
        while let Some(meta) = within(below, async { listing.next().await.transpose() }).await? {
            // Some tools that copy a bucket add an empty object for each folder.
            if meta.location == folder {
                continue;
            }
            listed.push(Listed { name: relative(meta.location.as_ref()), bytes: meta.size.saturating_sub(added) });
        }
        listed.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(listed)
    }

    /// Lists the names of the folders directly below a path, in their order.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn folders(&self, below: &str) -> Result<Vec<String>, Error> {
        let path = self.path(below);
        let listed = self.ask(below, async move |objects| objects.list_with_delimiter(Some(&path)).await).await?;
        let mut names: Vec<String> =
            listed.common_prefixes.iter().filter_map(|path| path.filename().map(ToOwned::to_owned)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Sends a request to the store and waits for the answer, but not for ever. A store that hangs, such as a folder of a
    /// server that is gone, holds at most [`STORE_REQUESTS_MAX`] threads.
    async fn ask<T, F>(&self, object: &str, request: impl FnOnce(Arc<dyn ObjectStore>) -> F) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let silent = || Error::Silent { object: object.to_owned() };
        let turn = timeout(STORE_TIMEOUT, Arc::clone(&self.requests).acquire_owned()).await.map_err(|_| silent())?;
        let work = request(Arc::clone(&self.objects));
        let answer = tokio::spawn(async move {
            let _turn = turn;
            work.await
        });
        within(object, async { answer.await? }).await
    }

    fn path(&self, name: &str) -> Path {
        // The root is not converted again: that would percent-encode characters such as `~` and `ü` in it.
        let mut path = self.root.clone();
        path.extend(name.split('/'));
        path
    }
}

/// Tries a request again if another attempt may help.
async fn retried<T, F: Future<Output = Result<T, Error>>>(request: impl FnMut() -> F) -> Result<T, Error> {
    let pauses = ExponentialBuilder::default().with_max_times(STORE_RETRIES);
    request.retry(pauses).when(|error| !matches!(error, Error::Missing { .. } | Error::Silent { .. })).await
}

/// Waits for the answer of the store, but not for ever.
async fn within<T>(object: &str, work: impl Future<Output = object_store::Result<T>>) -> Result<T, Error> {
    let object = || object.to_owned();
    match timeout(STORE_TIMEOUT, work).await {
        Ok(Ok(done)) => Ok(done),
        Ok(Err(object_store::Error::NotFound { .. })) => Err(Error::Missing { object: object() }),
        Ok(Err(source)) => Err(Error::Failed { object: object(), source }),
        Err(_elapsed) => Err(Error::Silent { object: object() }),
    }
}
