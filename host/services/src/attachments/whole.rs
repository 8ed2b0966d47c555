//! An upload in one request. The name of its file is known only at the end, so its objects have no row until then.

use bytes::Bytes;
use futures::TryStreamExt as _;
use skerry_api::access::Principal;
use skerry_api::attachments::{Answer, Parts, unavailable};
use skerry_model::attachment::{Attachment, FileHasher, PartList};
use skerry_model::compat::reason::Reason;
use skerry_model::request::Address;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::AttachmentService;
use super::limits::UPLOAD_TIME_MAX;
use super::transfer::{FileUser, Holder, Supply};
use crate::archive::files::{FileFolder, UploadAt};
use crate::archive::limits::COPIED_PARTS_MAX;
use crate::shard::keys::attachment::Upload;

/// Deletes the objects of an upload whose client has gone away. Otherwise they would pass by each quota for days.
struct Abandoned(Option<(AttachmentService, FileFolder, UploadAt)>);

impl Drop for Abandoned {
    fn drop(&mut self) {
        if let Some((service, objects, at)) = self.0.take()
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { service.discard(&objects, at).await });
        }
    }
}

impl AttachmentService {
    pub(super) async fn upload_whole(&self, sender: &Principal, at: Address, parts: Parts<'_>) -> Answer<Attachment> {
        let holder = self.holder(FileUser::Client(sender), at, None).await?;
        holder.check_writer(true).await?;
        let objects = self.store().await?;
        let upload = holder.new_upload();
        let place = UploadAt { shard: holder.shard.id, upload };
        let mut abandoned = Abandoned(Some((self.clone(), objects.clone(), place)));
        let stored = timeout(UPLOAD_TIME_MAX, holder.store_parts(&objects, upload, parts)).await;
        let stored = stored.unwrap_or_else(|_| Err(unavailable("the upload took more than a day")));
        if stored.is_err() {
            self.discard(&objects, place).await;
        }
        // From here on, a row may name the objects.
        abandoned.0 = None;
        let (name, list) = stored?;
        let new = holder.new_row(name, list, upload).await?;
        let adopted = holder.adopt(&objects, new, Supply::Bytes(sender.signature().name())).await;
        if adopted.as_ref().is_err_and(|problem| Reason::of(problem) == Some(Reason::OverQuota))
            && holder.row(name).await?.is_none_or(|row| row.upload != upload)
        {
            self.discard(&objects, place).await;
        }
        adopted.map(|()| name)
    }

    /// Deletes an upload that no row names. If that fails, garbage collection does.
    pub(super) async fn discard(&self, objects: &FileFolder, at: UploadAt) {
        let deleted = async { self.archive.deleter(objects).await?.delete(at).await };
        if let Err(problem) = deleted.await {
            tracing::warn!(%problem, "the objects of an unused upload stay in the store");
        }
    }
}

impl Holder<'_> {
    async fn store_parts(
        &self,
        objects: &FileFolder,
        upload: Upload,
        parts: Parts<'_>,
    ) -> Answer<(Attachment, PartList)> {
        let node = &self.service.node;
        let files = self.service.archive.files();
        let mut hasher = FileHasher::default();
        let mut unlisted = self.quota.as_ref().map(|quota| files.uploaders.begin(quota.uploader()));
        let number = |bytes: Bytes| {
            let unlisted_bytes = unlisted.as_mut().map_or(0, |unlisted| unlisted.add(bytes.len() as u64));
            std::future::ready(hasher.add(&bytes).map(|part| (part, bytes, unlisted_bytes)))
        };
        let admit = |(part, bytes, unlisted_bytes)| async move {
            if let Some(quota) = &self.quota {
                quota.check(quota.used(node).await?, unlisted_bytes)?;
            }
            Ok((part, bytes, files.uploaded.take(1).await))
        };
        let put = |(part, bytes, turn): (usize, Bytes, _)| async move {
            let _turn = turn;
            self.put(objects, upload, part, &bytes).await
        };
        parts.and_then(number).and_then(admit).try_for_each_concurrent(COPIED_PARTS_MAX, put).await?;
        node.be_current(self.shard, Some(&self.at)).await?;
        self.check_writer(true).await.map(|()| hasher.finish())
    }
}
