//! The store of an archive: a folder that all nodes share, or a bucket of an S3 server.

mod http;
mod s3;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use backon::{ExponentialBuilder, Retryable};
use bytes::Bytes;
use futures::{StreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt};
use reqwest::Url;
use skerry_pool::{Pool, PoolName, Size};
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

use super::encryption::{self, Key};
use crate::archive::limits::{
    ARCHIVE_OBJECT_BYTES_MAX, STORE_BYTES_PER_TIMEOUT, STORE_DELETES_MAX, STORE_REQUESTS_MAX, STORE_RETRIES,
    STORE_TIMEOUT, STORE_TIMEOUT_RETRIES,
};

/// The path of a URL ends before these characters.
const PATH_ENDS: [char; 2] = ['#', '?'];

/// Why a store cannot be used. Nothing is lost: the cluster keeps what it has not archived yet.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{url:?} is not the URL of a store: use file:///FOLDER or s3://BUCKET/FOLDER{}", escaping_advice(url))]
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
    #[error("the store failed at {object}: {source}{}", s3::advice(source))]
    Failed { object: String, source: object_store::Error },
    /// The upload was confirmed, but a part of the object is missing.
    #[error("the store has only {found} of {expected} bytes of {object}")]
    Incomplete { object: String, expected: u64, found: u64 },
    #[error("{object} has more than {ARCHIVE_OBJECT_BYTES_MAX} bytes, so Skerry has not written it")]
    TooLarge { object: String },
    #[error(transparent)]
    Encryption(#[from] encryption::Error),
}

fn escaping_advice(url: &str) -> &'static str {
    if url.contains(PATH_ENDS) { ", and write # as %23 and ? as %3F" } else { "" }
}

/// Opens the store behind a URL. A simulation opens one in memory.
pub trait Stores: Send + Sync + 'static {
    /// Opens a store. If `is_new`, creates its folder. Otherwise a missing folder is an error, since it may just not be
    /// mounted.
    ///
    /// # Errors
    /// [`Error::Url`], [`Error::Folder`], [`Error::NoFolder`] and [`Error::Open`].
    fn open(&self, url: &str, is_new: bool) -> Result<Store, Error>;

    /// The URL of this node's folder for attachments.
    #[doc(hidden)]
    fn own_folder(&self) -> Option<String> {
        None
    }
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
            // Earlier releases have ignored what follows a `#` or `?`, so their stores must still open.
            _ if is_new && url.contains(PATH_ENDS) => Err(refused()),
            "file" => {
                let path = parsed.to_file_path().map_err(|()| refused())?;
                if is_new {
                    skerry_store::folder::create(&path)
                        .map_err(|source| Error::Folder { path: path.clone(), source })?;
                } else if !path.is_dir() {
                    return Err(Error::NoFolder { path });
                }
                let folder = LocalFileSystem::new_with_prefix(&path).map_err(open)?.with_fsync(true);
                Ok(Store {
                    key: self.key.clone(),
                    folder: Some(Arc::new(path)),
                    ..Store::new(Arc::new(folder), Path::default())
                })
            }
            "s3" if parsed.has_host() => {
                let bucket = s3::open(url).map_err(open)?;
                let root = Path::from_url_path(parsed.path()).map_err(|error| open(error.into()))?;
                let store = Store::new(Arc::new(bucket.objects.clone()), root);
                Ok(Store { key: self.key.clone(), medium: Medium::S3(Arc::new(bucket)), ..store })
            }
            _ => Err(refused()),
        }
    }
}

/// The stores of a node with this data folder.
#[doc(hidden)]
pub struct NodeStores {
    pub system: SystemStores,
    pub data: PathBuf,
}

impl NodeStores {
    /// The default store of attachments in a data folder.
    pub const FOLDER: &str = "attachments";
}

impl Stores for NodeStores {
    fn open(&self, url: &str, is_new: bool) -> Result<Store, Error> {
        self.system.open(url, is_new)
    }

    fn own_folder(&self) -> Option<String> {
        Url::from_file_path(std::path::absolute(self.data.join(Self::FOLDER)).ok()?).ok().map(Into::into)
    }
}

/// A store. Objects are named by their path below the URL. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Store {
    objects: Arc<dyn ObjectStore>,
    root: Path,
    key: Option<Arc<Key>>,
    /// Requests that the store has not answered, also those for which nobody waits any more.
    requests: Pool,
    medium: Medium,
    /// Where the root is, if it is a folder of this machine.
    folder: Option<Arc<PathBuf>>,
}

#[derive(Debug, Clone)]
enum Medium {
    /// A request shows no progress, and cannot be aborted.
    Folder,
    /// The HTTP client aborts a request that makes no progress.
    S3(Arc<s3::Bucket>),
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    pub name: String,
    pub bytes: u64,
}

/// What a store allows.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    /// Whether it keeps deleted objects as old versions.
    pub(crate) is_versioned: bool,
    /// Why it does not list or delete objects.
    pub(crate) refusal: Option<String>,
}

impl Store {
    /// The store whose objects are below `root`, without encryption.
    #[must_use]
    pub fn new(objects: Arc<dyn ObjectStore>, root: Path) -> Self {
        Self {
            objects,
            root,
            key: None,
            requests: Pool::new(PoolName::Store, Size::of(STORE_REQUESTS_MAX)),
            medium: Medium::Folder,
            folder: None,
        }
    }

    /// The same store, with one of its folders as the root.
    pub(crate) fn below(self, name: &str) -> Self {
        Self { root: self.path(name), folder: self.folder.as_ref().map(|folder| Arc::new(folder.join(name))), ..self }
    }

    /// Deletes all objects below a path, also those that a killed process has left unfinished.
    pub(crate) async fn delete_folder(&self, name: &str) -> Result<(), Error> {
        let Some(folder) = self.folder.as_ref().map(|root| root.join(name)) else {
            return self
                .delete_all(&Vec::from_iter(self.list(name).await?.into_iter().map(|object| object.name)))
                .await;
        };
        let remove = move || match std::fs::remove_dir_all(folder) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(object_store::Error::Generic { store: "folder", source: error.into() })
            }
            Ok(()) | Err(_) => Ok(()),
        };
        self.ask(name, 0, async |_| tokio::task::spawn_blocking(remove).await?).await
    }

    /// Removes a folder of this machine if nothing is left in it.
    pub(super) async fn remove_if_empty(&self, name: &str) {
        let Some(folder) = self.folder.as_ref().map(|root| root.join(name)) else { return };
        let remove = move || Ok(std::fs::remove_dir(folder).is_ok());
        drop(self.ask(name, 0, async |_| tokio::task::spawn_blocking(remove).await?).await);
    }

    /// Writes, lists and deletes an object, to learn what the store allows.
    pub(super) async fn probe(&self, name: &str) -> Result<Probe, Error> {
        self.put(name, Bytes::from_static(b"A probe, which may be deleted.\n")).await?;
        let is_versioned = self.keeps_versions(name).await?;
        let deleted = async {
            self.list(name.rsplit_once('/').map_or("", |(folder, _)| folder)).await?;
            self.delete(name).await
        };
        Ok(Probe { is_versioned, refusal: deleted.await.err().map(|error| error.to_string()) })
    }

    /// Whether the bucket may have old versions. If its settings cannot be read, the version of the object `name` decides.
    pub(super) async fn keeps_versions(&self, name: &str) -> Result<bool, Error> {
        if let Medium::S3(bucket) = &self.medium
            && bucket.was_ever_versioned().await
        {
            return Ok(true);
        }
        let head = || {
            let path = self.path(name);
            self.ask(name, 0, async move |objects| objects.head(&path).await)
        };
        Ok(retried(head).await?.version.is_some_and(|version| version != "null"))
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

    /// Like [`Self::put`], but each attempt has a name of its own. So a torn one cannot replace an object that others have seen.
    pub(crate) async fn put_fresh(&self, name: impl Fn(u32) -> String, content: Bytes) -> Result<(), Error> {
        let mut attempts = 0;
        retried(|| {
            attempts += 1;
            let name = name(attempts);
            let content = self.key.as_ref().map_or(content.clone(), |key| key.encrypt(&name, &content));
            async move { self.put_once(&name, content).await }
        })
        .await
    }

    async fn put_once(&self, name: &str, content: Bytes) -> Result<(), Error> {
        let (path, expected) = (self.path(name), content.len() as u64);
        self.ask(name, expected, async move |objects| objects.put(&path, content.into()).await).await?;
        let found = self.size(name).await?;
        if found != expected {
            return Err(Error::Incomplete { object: name.to_owned(), expected, found });
        }
        Ok(())
    }

    async fn size(&self, name: &str) -> Result<u64, Error> {
        let path = self.path(name);
        Ok(self.ask(name, 0, async move |objects| objects.head(&path).await).await?.size)
    }

    /// Checks that the store still has an object.
    ///
    /// # Errors
    /// [`Error::Lost`] and others.
    pub async fn check(&self, name: &str) -> Result<(), Error> {
        match retried(|| self.size(name)).await {
            Err(Error::Missing { object }) => Err(Error::Lost { object }),
            found => found.map(|_| ()),
        }
    }

    /// Reads an object.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn get(&self, name: &str) -> Result<Bytes, Error> {
        let content = retried(|| self.get_once(name)).await?;
        Ok(encryption::decrypt(self.key.as_deref(), name, content)?)
    }

    async fn get_once(&self, name: &str) -> Result<Bytes, Error> {
        let path = self.path(name);
        let found = self.ask(name, 0, async move |objects| objects.get(&path).await).await?;
        if found.meta.size > ARCHIVE_OBJECT_BYTES_MAX as u64 {
            return Err(Error::TooLarge { object: name.to_owned() });
        }
        self.ask(name, found.meta.size, |_| found.bytes()).await
    }

    /// Deletes an object. Succeeds also if there is none.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn delete(&self, name: &str) -> Result<(), Error> {
        self.delete_all(&[name.to_owned()]).await
    }

    /// Deletes objects, in any order. Succeeds also if some do not exist.
    ///
    /// # Errors
    /// [`Error`]. Any of the objects may be deleted nevertheless.
    pub async fn delete_all(&self, names: &[String]) -> Result<(), Error> {
        for batch in names.chunks(STORE_DELETES_MAX) {
            let delete = || {
                let paths = batch.iter().map(|name| self.path(name)).collect();
                self.ask(&batch[0], 0, |objects| delete_batch(objects, paths))
            };
            retried(delete).await?;
        }
        Ok(())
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
        while let Some(meta) = self.within(below, 0, async { listing.next().await.transpose() }).await? {
            let name = relative(meta.location.as_ref());
            // Some tools that copy a bucket add an empty object for each folder.
            if meta.location != folder && !name.split('/').any(is_of_the_system) {
                listed.push(Listed { name, bytes: meta.size.saturating_sub(added) });
            }
        }
        listed.sort_unstable_by(|one, other| one.name.cmp(&other.name));
        Ok(listed)
    }

    /// Lists the names of the folders directly below a path, in their order.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn folders(&self, below: &str) -> Result<Vec<String>, Error> {
        let list = || {
            let path = self.path(below);
            self.ask(below, 0, async move |objects| objects.list_with_delimiter(Some(&path)).await)
        };
        let listed = retried(list).await?;
        let mut names: Vec<String> =
            listed.common_prefixes.iter().filter_map(|path| path.filename().map(ToOwned::to_owned)).collect();
        names.retain(|name| !is_of_the_system(name));
        names.sort_unstable();
        Ok(names)
    }

    /// Sends a request that transfers `bytes`, and waits for the answer, but not for ever.
    async fn ask<T, F>(
        &self,
        object: &str,
        bytes: u64,
        request: impl FnOnce(Arc<dyn ObjectStore>) -> F,
    ) -> Result<T, Error>
    where
        T: Send + 'static,
        F: Future<Output = object_store::Result<T>> + Send + 'static,
    {
        let turn = self.within(object, bytes, async { Ok(self.requests.take(1).await) }).await?;
        let work = request(Arc::clone(&self.objects));
        let answer = tokio::spawn(async move {
            let _turn = turn;
            work.await
        });
        let answer = async {
            match self.medium {
                // The task keeps its turn, so a folder whose server is gone blocks only a few threads.
                Medium::Folder => answer.await?,
                Medium::S3(_) => AbortOnDropHandle::new(answer).await?,
            }
        };
        self.within(object, bytes, answer).await
    }

    /// Waits for the answer of the store, but not for ever.
    async fn within<T>(
        &self,
        object: &str,
        bytes: u64,
        work: impl Future<Output = object_store::Result<T>>,
    ) -> Result<T, Error> {
        let object = || if object.is_empty() { "its top folder" } else { object }.to_owned();
        let answer = match self.medium {
            Medium::Folder => timeout(time_for(bytes, STORE_TIMEOUT), work).await,
            Medium::S3(_) => Ok(work.await),
        };
        match answer {
            Ok(Ok(done)) => Ok(done),
            Ok(Err(object_store::Error::NotFound { .. })) => Err(Error::Missing { object: object() }),
            Ok(Err(source)) => Err(Error::Failed { object: object(), source }),
            Err(_elapsed) => Err(Error::Silent { object: object() }),
        }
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
    let mut timeouts = 0;
    let may_help = move |error: &Error| match error {
        // A silent folder still works on the request.
        Error::Missing { .. } | Error::TooLarge { .. } | Error::Silent { .. } => false,
        Error::Failed { source, .. } if http::is_timeout(source) => {
            timeouts += 1;
            timeouts <= STORE_TIMEOUT_RETRIES
        }
        _ => true,
    };
    request.retry(pauses).when(may_help).await
}

/// The time limit for an answer, if `bytes` must first be transferred without visible progress.
fn time_for(bytes: u64, silence: Duration) -> Duration {
    let timeouts = 1.0 + bytes as f64 / STORE_BYTES_PER_TIMEOUT as f64;
    Duration::try_from_secs_f64(silence.as_secs_f64() * timeouts).unwrap_or(Duration::MAX)
}

async fn delete_batch(objects: Arc<dyn ObjectStore>, paths: Vec<Path>) -> object_store::Result<()> {
    use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
    let mut results = objects.delete_stream(stream::iter(paths).map(Ok).boxed());
    while let Some(result) = results.next().await {
        match result {
            Ok(_) => {}
            Err(error @ NotFound { .. }) if !s3::is_of_bulk_delete(&error) => {}
            // The messages of these errors would name every object of the batch.
            Err(NotFound { source, .. } | PermissionDenied { source, .. } | Unauthenticated { source, .. }) => {
                return Err(s3::generic(source));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether an operating system or a file manager leaves this name in any folder.
pub(super) fn is_of_the_system(name: &str) -> bool {
    name.starts_with("._") || ["lost+found", ".DS_Store", "desktop.ini", "Thumbs.db", "@eaDir"].contains(&name)
}

#[cfg(test)]
mod tests {
    use object_store::memory::InMemory;
    use object_store::throttle::{ThrottleConfig, ThrottledStore};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_slow_folder_gets_more_time_for_larger_objects() {
        let slow = ThrottleConfig {
            wait_put_per_call: 2 * STORE_TIMEOUT,
            wait_get_per_byte: Duration::from_micros(30),
            ..ThrottleConfig::default()
        };
        let store = Store::new(Arc::new(ThrottledStore::new(InMemory::new(), slow)), Path::default());
        let large = Bytes::from(vec![7; 4 << 20]);
        store.put("large", large.clone()).await.unwrap();
        assert!(store.get("large").await.unwrap() == large);
        assert!(matches!(store.put("small", "a".into()).await, Err(Error::Silent { .. })));
    }
}
