//! Describes the store, and counts the files.

use futures::TryStreamExt as _;
use skerry_api::attachments::bodies::{ArchiveLag, MoveProgress, StoreStatus};
use skerry_api::attachments::{Answer, unavailable};
use skerry_model::Scn;
use tokio::time::timeout;

use super::limits::PROBE_TIMEOUT;
use super::{AttachmentService, files_in, read_rows};
use crate::shard::catalog::attachments::FileStore;
use crate::shard::keys::attachment::{self, FileState};
use crate::shard::keys::file_notes;

impl AttachmentService {
    pub async fn status(&self) -> Answer<StoreStatus> {
        let catalog = self.node.newest_catalog().await?;
        let Some(setting) = catalog.file_store() else { return Ok(StoreStatus::default()) };
        let checked = timeout(PROBE_TIMEOUT, self.warnings(setting)).await;
        let checked = checked.unwrap_or_else(|_| Err(unavailable("the store does not answer")));
        let mut status = StoreStatus {
            url: Some(setting.url.clone()),
            error: checked.as_ref().err().map(|problem| problem.detail.clone()),
            warnings: checked.unwrap_or_default(),
            is_default: setting.is_default,
            is_paused: setting.owner.0 != self.node.timeline(),
            moving: self.move_progress(setting).await?,
            ..StoreStatus::default()
        };
        let mut lag = ArchiveLag::default();
        let mut oldest = None::<Scn>;
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            let archived = read_rows(shard, file_notes::archived).await?;
            let up_to = archived.and_then(|archived| archived.up_to);
            lag.lost += archived.map_or(0, |archived| archived.lost);
            lag.is_first_pass |= up_to.is_none();
            let mut unarchived_bytes = 0_u64;
            let mut files = files_in(shard, attachment::all());
            while let Some(file) = files.try_next().await? {
                status.files += 1;
                status.bytes += file.name.size();
                status.incomplete += u64::from(file.objects.is_empty());
                status.unnamed += u64::from(file.state != FileState::InUse);
                if file.is_complete()
                    && up_to.is_none_or(|up_to| file.state == FileState::InUse && file.revision > up_to)
                {
                    lag.files += 1;
                    unarchived_bytes += file.name.size();
                    oldest = Some(oldest.map_or(file.revision, |oldest| oldest.min(file.revision)));
                }
            }
            let passed = archived.filter(|_| up_to.is_none()).map_or(0, |archived| archived.bytes);
            lag.bytes += unarchived_bytes.saturating_sub(passed);
        }
        lag.oldest_ms = oldest.map_or(0, |oldest| self.node.clock().now_ms().saturating_sub(oldest.millis()));
        status.unarchived = self.archive.archives_files().then_some(lag);
        Ok(status)
    }

    async fn warnings(&self, setting: &FileStore) -> Answer<Vec<String>> {
        self.archive.file_store(setting).await?.check().await?;
        if setting.is_foreign {
            return Ok(Vec::new());
        }
        let probe = self.archive.probe_file_store(setting).await?;
        let versioned = probe.is_versioned.then(|| {
            "the bucket keeps old versions, so deleted and erased files stay in it: add a lifecycle rule that removes them".to_owned()
        });
        let refusal = probe
            .refusal
            .map(|refusal| format!("the store does not list or delete, so erased files stay in it: {refusal}"));
        Ok(versioned.into_iter().chain(refusal).collect())
    }

    async fn move_progress(&self, setting: &FileStore) -> Answer<Option<MoveProgress>> {
        let moved =
            read_rows(self.node.catalog_shard(), file_notes::moved).await?.filter(|moved| moved.url == setting.url);
        Ok((!setting.sources.is_empty()).then(|| MoveProgress {
            from: setting.sources.iter().map(|source| source.url().to_owned()).collect(),
            bytes: moved.map_or(0, |moved| moved.bytes),
            is_waiting: setting.is_borrowing,
        }))
    }
}
