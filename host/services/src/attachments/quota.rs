//! Keeps the files of a user within the quota, although any node may take an upload, and no shard knows the others.
//!
//! A file counts from the moment at which it has a row. So a new row is first logged without objects, and the file becomes complete
//! only if all shards together are within the quota afterwards. Of two uploads that do not fit together, at least one sees the other.

use skerry_api::attachments::Answer;

use super::transfer::Holder;
use crate::access::quota::Quota;
use crate::archive::files::FileFolder;
use crate::shard::keys::attachment::{FileChange, FileState, StoredFile};

impl Holder<'_> {
    /// Logs the row of a new upload, if the quota has room for it. Returns the row that the file has afterwards.
    pub(super) async fn begin_within(&self, quota: &Quota, new: StoredFile) -> Answer<Option<StoredFile>> {
        // Otherwise simultaneous uploads would all be refused, although some of them fit.
        let _latch = self.service.archive.files().uploaders.latch(quota.uploader()).await;
        quota.check(quota.used_now(&self.service.node).await?, new.name.size())?;
        self.service.change(self.shard, FileChange::Put(new)).await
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
pub(super) fn check_row(quota: &Quota, used: u64, row: &StoredFile) -> Answer<()> {
    let counted = if row.uploader == Some(quota.uploader()) { row.name.size() } else { 0 };
    quota.check(used.saturating_sub(counted), row.name.size())
}
