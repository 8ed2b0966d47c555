//! The store of an archive, in memory. It refuses requests, loses answers, keeps only a part of an upload, and is slow.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::stream::BoxStream;
use futures::{FutureExt as _, TryStreamExt as _};
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore, PutMultipartOptions,
    PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use skerry_host::archive::store::{Error, Store, Stores};

use super::faults::{Counts, FaultKind};

/// The longest time that a slow request takes.
const SLOW_MS_MAX: u64 = 3_000;

/// The URL of the archive. Any other URL is the name of a folder beside its objects.
pub const ARCHIVE_URL: &str = "a simulated store";
/// The store of attachments that the nodes of a world share.
pub(super) const FILES_URL: &str = "files";
/// The default store of attachments in a copy of the cluster.
pub(super) const COPY_URL: &str = "copy";

/// The same store for all nodes of a world. Clones share it.
#[derive(Clone)]
pub struct SimulatedStore(Arc<Faulty>);

/// The stores as a machine beside the cluster finds them.
pub(super) struct StoresOfCopy(pub(super) SimulatedStore);

impl SimulatedStore {
    #[must_use]
    pub fn new(seed: u64) -> Self {
        let random = Mutex::new(StdRng::seed_from_u64(seed));
        let (objects, is_fair, is_down) = (InMemory::new(), AtomicBool::new(false), AtomicBool::new(false));
        Self(Arc::new(Faulty { objects, random, is_fair, is_down, faults: Mutex::default() }))
    }

    /// Ends all faults, or lets them happen again. Returns the previous setting.
    pub fn set_fair(&self, is_fair: bool) -> bool {
        self.0.is_fair.swap(is_fair, Ordering::Relaxed)
    }

    /// Whether every request fails.
    pub fn set_down(&self, is_down: bool) {
        self.0.is_down.store(is_down, Ordering::Relaxed);
    }

    /// The store as an archive uses it.
    #[must_use]
    pub fn store(&self) -> Store {
        Store::new(Arc::clone(&self.0) as _, Path::default())
    }

    /// All objects with their names, without any faults.
    pub(super) fn objects(&self) -> Vec<(String, bytes::Bytes)> {
        let read = async |object: ObjectMeta| {
            let found = self.0.objects.get_opts(&object.location, GetOptions::default()).await?;
            Ok((object.location.to_string(), found.bytes().await?))
        };
        let all = self.0.objects.list(None).and_then(read).try_collect();
        all.now_or_never().and_then(Result::ok).expect("the objects are in memory")
    }

    pub(super) fn faults(&self) -> Counts {
        self.0.faults.lock().clone()
    }
}

impl Stores for SimulatedStore {
    fn open(&self, url: &str, _is_new: bool) -> std::result::Result<Store, Error> {
        let root = if url == ARCHIVE_URL { Path::default() } else { Path::from(url) };
        Ok(Store::new(Arc::clone(&self.0) as _, root))
    }

    fn own_folder(&self) -> Option<String> {
        Some(FILES_URL.to_owned())
    }
}

impl Stores for StoresOfCopy {
    fn open(&self, url: &str, is_new: bool) -> std::result::Result<Store, Error> {
        self.0.open(url, is_new)
    }

    fn own_folder(&self) -> Option<String> {
        Some(COPY_URL.to_owned())
    }
}

struct Faulty {
    objects: InMemory,
    random: Mutex<StdRng>,
    is_fair: AtomicBool,
    is_down: AtomicBool,
    faults: Mutex<Counts>,
}

impl fmt::Debug for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Faulty")
    }
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a simulated store")
    }
}

impl Faulty {
    fn failed(&self, kind: FaultKind) -> object_store::Error {
        self.faults.lock().add(kind);
        object_store::Error::Generic { store: "simulated", source: format!("{kind:?}").into() }
    }

    /// Whether a fault happens that happens to one request of `one_in`.
    fn happens(&self, one_in: u32) -> bool {
        !self.is_fair.load(Ordering::Relaxed) && self.random.lock().random_ratio(1, one_in)
    }

    async fn request(&self) -> Result<()> {
        if self.happens(10) {
            let slow = self.random.lock().random_range(0..SLOW_MS_MAX);
            tokio::time::sleep(Duration::from_millis(slow)).await;
        }
        if self.is_down.load(Ordering::Relaxed) || self.happens(20) {
            return Err(self.failed(FaultKind::StoreFailed));
        }
        Ok(())
    }
}

#[async_trait]
impl ObjectStore for Faulty {
    async fn put_opts(&self, location: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.request().await?;
        if self.happens(20) {
            let whole: bytes::Bytes = payload.into();
            self.faults.lock().add(FaultKind::StoreTruncated);
            return self.objects.put_opts(location, whole.slice(..whole.len() / 2).into(), options).await;
        }
        let stored = self.objects.put_opts(location, payload, options).await?;
        if self.happens(20) {
            return Err(self.failed(FaultKind::StoreAnswerLost));
        }
        Ok(stored)
    }

    async fn put_multipart_opts(&self, at: &Path, options: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        self.objects.put_multipart_opts(at, options).await
    }

    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        self.request().await?;
        self.objects.get_opts(location, options).await
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        self.objects.delete_stream(locations)
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.objects.list(prefix)
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        self.request().await?;
        self.objects.list_with_delimiter(prefix).await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, options: CopyOptions) -> Result<()> {
        self.objects.copy_opts(from, to, options).await
    }
}
