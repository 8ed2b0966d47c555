//! What a node knows about the uploads of users with a quota, before rows count them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::env::slots::{HeldSlot, Slots};
use crate::shard::compat::unproven::WriterHash;

type BytesByUploader = Arc<Mutex<BTreeMap<WriterHash, u64>>>;

pub(crate) struct Uploaders {
    latches: Slots<WriterHash>,
    unlisted: BytesByUploader,
}

/// The bytes that an upload in one request has stored so far. They count until this is dropped.
pub(crate) struct UnlistedBytes {
    all: BytesByUploader,
    uploader: WriterHash,
    bytes: u64,
}

impl Default for Uploaders {
    fn default() -> Self {
        Self { latches: Slots::new(1), unlisted: Arc::default() }
    }
}

impl Uploaders {
    /// Only its holder adds a row for this uploader at this node.
    pub(crate) async fn latch(&self, uploader: WriterHash) -> HeldSlot<WriterHash> {
        self.latches.hold(uploader).await
    }

    pub(crate) fn begin(&self, uploader: WriterHash) -> UnlistedBytes {
        UnlistedBytes { all: Arc::clone(&self.unlisted), uploader, bytes: 0 }
    }
}

impl UnlistedBytes {
    /// Counts more bytes, and returns those of all uploads of the uploader.
    pub(crate) fn add(&mut self, bytes: u64) -> u64 {
        self.bytes += bytes;
        *self.all.lock().entry(self.uploader).and_modify(|all| *all += bytes).or_insert(bytes)
    }
}

impl Drop for UnlistedBytes {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        let left = all.remove(&self.uploader).unwrap_or(0) - self.bytes;
        all.extend((left > 0).then_some((self.uploader, left)));
    }
}
