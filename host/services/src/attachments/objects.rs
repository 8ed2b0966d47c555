//! The objects of files: `SHARD/BUCKET/TIMELINE-TIME-RANDOM/PART-SUFFIX`. The buckets keep listings short.

use std::collections::BTreeMap;
use std::io::ErrorKind;

use bytes::Bytes;
use skerry_api::attachments::{Answer, damaged, unavailable};
use skerry_model::ShardId;
use skerry_model::causes::causes;
use skerry_model::problem::{Problem, ProblemKind};

use super::AttachmentService;
use crate::archive::store::{self, Store};
use crate::archive::{self, files};
use crate::shard::catalog::attachments::FileStore;
use crate::shard::keys::attachment::{StoredFile, Upload};

/// The first byte of each object. A file itself may begin like an encrypted object.
const FORMAT: u8 = 1;

/// The objects of one shard.
pub(super) struct Objects {
    pub(super) setting: FileStore,
    store: Store,
    shard: ShardId,
}

impl AttachmentService {
    /// Sets up the default store, if the cluster has none.
    pub(super) async fn objects(&self, shard: ShardId) -> Answer<Objects> {
        let setting = self.setting().await?;
        let store = self.archive.file_store(&setting).await.map_err(|error| failure(&setting, &error))?;
        Ok(Objects { setting, store, shard })
    }
}

pub(super) fn failure(setting: &FileStore, error: &archive::Error) -> Problem {
    let mut of_disk = causes(error).filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    if of_disk.any(|cause| matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)) {
        return Problem::new(ProblemKind::DiskFull, format!("the store of attachments at {} is full", setting.url));
    }
    unavailable(format!(
        "this node cannot use the store of attachments at {} (see `skerry attachments --help`): {error}",
        setting.url
    ))
}

impl Objects {
    fn folder(&self, Upload { timeline, began_ms, random }: &Upload) -> String {
        format!("{}/{:02x}/{timeline}-{began_ms}-{random}", self.shard, random & 0xff)
    }

    pub(super) fn name(&self, upload: &Upload, part: usize, suffix: u32) -> String {
        format!("{}/{part}-{suffix}", self.folder(upload))
    }

    fn checked<T>(&self, result: Result<T, store::Error>) -> Answer<T> {
        result.map_err(|error| failure(&self.setting, &error.into()))
    }

    pub(super) async fn check(&self) -> Answer<()> {
        files::check(&self.setting, &self.store).await.map_err(|error| failure(&self.setting, &error))
    }

    pub(super) async fn put(&self, upload: &Upload, part: usize, random: u64, bytes: &[u8]) -> Answer<()> {
        self.checked(
            self.store
                .put_fresh(
                    |attempt| self.name(upload, part, (random >> 32) as u32 ^ attempt),
                    [&[FORMAT], bytes].concat().into(),
                )
                .await,
        )
    }

    /// A verified part of a complete file.
    pub(super) async fn get(&self, file: &StoredFile, part: usize) -> Answer<Bytes> {
        let name = self.name(&file.upload, part, file.objects[part]);
        let fault = match self.store.get(&name).await {
            Ok(object)
                if object.first() == Some(&FORMAT) && file.list.verify_part(&file.name, part, &object[1..]).is_ok() =>
            {
                return Ok(object.slice(1..));
            }
            Ok(_) | Err(store::Error::Encryption(_)) => "damaged: put it back from a backup, or delete it and",
            Err(store::Error::Missing { .. }) => "missing: put it back from a backup, or",
            failed => return self.checked(failed),
        };
        self.check().await?;
        Err(damaged(&format!("the object {}/{name} in the store is {fault}", files::folder(&self.setting))))
    }

    /// For each part, an object of the right size. The one that the row names comes first.
    pub(super) async fn present(&self, file: &StoredFile) -> Answer<Vec<Option<u32>>> {
        let mut found = BTreeMap::new();
        for object in self.checked(self.store.list(&self.folder(&file.upload)).await)? {
            let numbers = object.name.rsplit('/').next().and_then(|name| name.split_once('-'));
            if let Some((Ok(part), Ok(suffix))) = numbers.map(|(part, suffix)| (part.parse(), suffix.parse()))
                && object.bytes == file.name.span(part).len() as u64 + 1
                && (!found.contains_key(&part) || file.objects.get(part) == Some(&suffix))
            {
                found.insert(part, suffix);
            }
        }
        self.check().await?;
        Ok(file.name.parts().map(|part| found.get(&part).copied()).collect())
    }

    pub(super) async fn delete(&self, upload: &Upload) -> Answer<()> {
        self.checked(self.store.delete_folder(&self.folder(upload)).await)?;
        self.check().await
    }

    pub(super) async fn buckets(&self) -> Answer<Vec<String>> {
        self.checked(self.store.folders(&self.shard.to_string()).await)
    }

    pub(super) async fn uploads_in(&self, bucket: &str) -> Answer<Vec<Upload>> {
        let parse = |name: String| {
            let [random, began_ms, timeline] = Vec::from_iter(name.rsplitn(3, '-'))[..] else { return None };
            Some(Upload {
                timeline: timeline.parse().ok()?,
                began_ms: began_ms.parse().ok()?,
                random: random.parse().ok()?,
            })
        };
        Ok(self
            .checked(self.store.folders(&format!("{}/{bucket}", self.shard)).await)?
            .into_iter()
            .filter_map(parse)
            .collect())
    }
}
