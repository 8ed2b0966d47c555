//! Keeps the files of a user within the quota, although any node may take an upload, and no shard knows the others.
//!
//! A file counts from the moment at which it has a row. So a new row is first logged without objects, and the file becomes complete
//! only if all shards together are within the quota afterwards. Of two uploads that do not fit together, at least one sees the other.

use futures::TryStreamExt as _;
use skerry_api::attachments::{Answer, FileId, Naming, not_named};
use skerry_channel::authority::Scope;
use skerry_model::attachment::Attachment;
use skerry_model::compat::reason::Reason;

use super::files_in;
use super::transfer::Holder;
use crate::access::quota::Quota;
use crate::archive::files::FileFolder;
use crate::shard::keys::attachment::{self, FileChange, FileState, StoredFile};
use crate::shard::keys::uploaded::weight;

impl Holder<'_> {
    /// Logs the row of a new upload, if the quota has room for it. Returns the row that the file has afterwards.
    pub(super) async fn begin_within(&self, quota: &Quota, new: StoredFile) -> Answer<Option<StoredFile>> {
        // Otherwise simultaneous uploads would all be refused, although some of them fit.
        let _latch = self.service.archive.files().uploaders.latch(quota.uploader()).await;
        quota.check(quota.used_now(&self.service.node).await?, weight(new.name.size()))?;
        self.service.change(self.shard, FileChange::Put(new)).await
    }

    /// Checks an upload in one request that has at least `own` bytes. With the user's other such uploads, it has `unlisted` bytes.
    pub(super) async fn check_unlisted(&self, quota: &Quota, own: u64, unlisted: u64) -> Answer<()> {
        let used = quota.used_now(&self.service.node).await?;
        let Err(refusal) = quota.check(used, unlisted) else { return Ok(()) };
        // It may repeat a file of the document, which takes no more room. Only the last byte will tell.
        let files = files_in(self.shard, attachment::of_document(&self.id));
        let may_repeat =
            files.try_any(|file| std::future::ready(file.is_complete() && file.name.size() >= own)).await?;
        if may_repeat && (own == unlisted || quota.check(used, unlisted - own).is_ok()) { Ok(()) } else { Err(refusal) }
    }

    /// Tells an edge that the document no longer names a file for which the quota has no room. The edge then gives the file up.
    pub(super) async fn unless_removed<T>(&self, result: Answer<T>, naming: Naming, name: Attachment) -> Answer<T> {
        let is_refused = result.as_ref().is_err_and(|problem| Reason::of(problem) == Some(Reason::OverQuota));
        if is_refused
            && naming != Naming::Later
            && !self.service.is_named(self.shard, &Scope::Core, &self.id, name).await?
        {
            return Err(not_named(&FileId { at: self.at.clone(), name }));
        }
        result
    }

    /// Stores a part that a client has sent. Each write makes a new object, so repeats could fill the store without counting.
    pub(super) async fn put_unless_stored(
        &self,
        objects: &FileFolder,
        row: &StoredFile,
        part: usize,
        bytes: &[u8],
    ) -> Answer<()> {
        let Some(quota) = &self.quota else { return self.put(objects, row.upload, part, bytes).await };
        let _latch = self.service.archive.files().uploaders.latch_part(row.upload, part).await;
        if objects.has_part(&self.located(row.clone()), part).await? {
            return Ok(());
        }
        if !row.is_complete() {
            check_row(quota, quota.used(&self.service.node).await?, row)?;
        }
        self.put(objects, row.upload, part, bytes).await
    }

    /// Checks an upload that is not complete yet. If it is the user's own and does not fit, it is deleted.
    pub(super) async fn confirm_within(&self, quota: &Quota, objects: &FileFolder, row: &StoredFile) -> Answer<()> {
        if row.is_complete() {
            return Ok(());
        }
        let Err(refusal) = check_row(quota, quota.used_now(&self.service.node).await?, row) else { return Ok(()) };
        let deleting = FileChange::Put(StoredFile { state: FileState::Deleting, ..row.clone() });
        if row.uploader == Some(quota.uploader())
            && let Some(row) = self.service.change(self.shard, deleting).await?
            && row.state == FileState::Deleting
        {
            self.discard(objects, row.upload).await;
            self.service.change(self.shard, FileChange::Remove(row)).await?;
        }
        Err(refusal)
    }
}

/// Whether the user may store the parts of this file. `used` includes the file if the user has begun its upload.
fn check_row(quota: &Quota, used: u64, row: &StoredFile) -> Answer<()> {
    let bytes = weight(row.name.size());
    let counted = if row.uploader == Some(quota.uploader()) { bytes } else { 0 };
    quota.check(used.saturating_sub(counted), bytes)
}
