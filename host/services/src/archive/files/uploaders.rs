//! What a node knows about the uploads of users with a quota, before rows count them.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::env::slots::{HeldSlot, Slots};
use crate::shard::compat::unproven::WriterHash;
use crate::shard::keys::attachment::Upload;

type BytesByUploader = Arc<Mutex<BTreeMap<WriterHash, u64>>>;

pub(crate) struct Uploaders {
    latches: Slots<WriterHash>,
    /// By the random number of an upload, and a part of it.
    part_latches: Slots<(u64, usize)>,
    unlisted: BytesByUploader,
}

/// The bytes that an upload in one request has announced or stored so far. They count until this is dropped.
pub(crate) struct UnlistedBytes {
    all: BytesByUploader,
    uploader: WriterHash,
    bytes: u64,
}

impl Default for Uploaders {
    fn default() -> Self {
        Self { latches: Slots::new(1), part_latches: Slots::new(1), unlisted: Arc::default() }
    }
}

impl Uploaders {
    /// Only its holder adds a row for this uploader at this node.
    pub(crate) async fn latch(&self, uploader: WriterHash) -> HeldSlot<WriterHash> {
        self.latches.hold(uploader).await
    }

    /// Only its holder stores this part at this node.
    pub(crate) async fn latch_part(&self, upload: Upload, part: usize) -> HeldSlot<(u64, usize)> {
        self.part_latches.hold((upload.random, part)).await
    }

    pub(crate) fn begin(&self, uploader: WriterHash) -> UnlistedBytes {
        UnlistedBytes { all: Arc::clone(&self.unlisted), uploader, bytes: 0 }
    }
}

impl UnlistedBytes {
    /// Notes that the upload has at least this many bytes. If that is news, returns the bytes of all uploads of the uploader.
    pub(crate) fn grow_to(&mut self, bytes: u64) -> Option<u64> {
        let more = bytes.checked_sub(self.bytes).filter(|more| *more > 0)?;
        self.bytes = bytes;
        Some(*self.all.lock().entry(self.uploader).and_modify(|all| *all += more).or_insert(more))
    }
}

impl Drop for UnlistedBytes {
    fn drop(&mut self) {
        let mut all = self.all.lock();
        let left = all.remove(&self.uploader).unwrap_or(0) - self.bytes;
        all.extend((left > 0).then_some((self.uploader, left)));
    }
}
