//! An upload in one request. The name of its file is known only at the end, so its objects have no row until then.

use std::future::ready;

use bytes::Bytes;
use futures::{StreamExt as _, TryFutureExt as _, TryStreamExt as _};
use skerry_api::access::Principal;
use skerry_api::attachments::{Answer, Parts, unavailable};
use skerry_model::attachment::{Attachment, FileHasher, PartList};
use skerry_model::compat::reason::Reason;
use skerry_model::request::Address;
use tokio::sync::SetOnce;
use tokio::time::timeout;

use super::AttachmentService;
use super::limits::UPLOAD_TIME_MAX;
use super::transfer::{FileUser, Holder, Supply};
use crate::archive::files::{FileFolder, UploadAt};
use crate::archive::limits::COPIED_PARTS_MAX;
use crate::shard::keys::attachment::Upload;

impl AttachmentService {
    pub(super) async fn upload_whole(
        &self,
        sender: &Principal,
        at: Address,
        parts: Parts<'_>,
        bytes_min: u64,
    ) -> Answer<Attachment> {
        let holder = self.holder(FileUser::Client(sender), at, None).await?;
        holder.check_writer(true).await?;
        let objects = self.store().await?;
        let upload = holder.new_upload();
        let place = UploadAt { shard: holder.shard.id, upload };
        let stored = timeout(UPLOAD_TIME_MAX, holder.store_parts(&objects, upload, parts, bytes_min)).await;
        let stored = stored.unwrap_or_else(|_| Err(unavailable("the upload took more than a day")));
        if stored.is_err() {
            self.discard(&objects, place).await;
        }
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
        bytes_min: u64,
    ) -> Answer<(Attachment, PartList)> {
        let node = &self.service.node;
        let files = self.service.archive.files();
        let mut hasher = FileHasher::default();
        let mut unlisted = self.quota.as_ref().map(|quota| files.uploaders.begin(quota.uploader()));
        let mut check_growth = |own: u64| {
            let all = unlisted.as_mut().and_then(|unlisted| unlisted.grow_to(own));
            async move {
                let Some((quota, all)) = self.quota.as_ref().zip(all) else { return Ok(()) };
                self.check_unlisted(quota, own, all).await
            }
        };
        check_growth(bytes_min).await?;
        let mut received = 0;
        let admit = |bytes: Bytes| {
            received += bytes.len() as u64;
            let checked = check_growth(received);
            let part = hasher.add(&bytes);
            async move {
                checked.await?;
                Ok((part?, bytes, files.uploaded.take(1).await))
            }
        };
        let failure = SetOnce::new();
        let put = |(part, bytes, turn): (usize, Bytes, _)| async move {
            let _turn = turn;
            self.put(objects, upload, part, &bytes).await
        };
        let try_put = |admitted| ready(admitted).and_then(put).unwrap_or_else(|problem| drop(failure.set(problem)));
        // A failure breaks off no other write, because its object could still appear after the upload was discarded.
        parts.and_then(admit).take_until(failure.wait()).for_each_concurrent(COPIED_PARTS_MAX, try_put).await;
        failure.into_inner().map_or(Ok(()), Err)?;
        node.be_current(self.shard, Some(&self.at)).await?;
        self.check_writer(true).await.map(|()| hasher.finish())
    }
}
