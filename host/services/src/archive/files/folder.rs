//! Reads and writes the objects of files in one store, or in the backups at one URL.

use std::io::ErrorKind;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skerry_api::attachments::{Answer, damaged, is_damaged, unavailable};
use skerry_model::causes::causes;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, NodeId, ShardId};

use super::LocatedFile;
use crate::archive::limits::COPIED_PARTS_MAX;
use crate::archive::roll_call::Notes;
use crate::archive::store::{self, Listed, Probe, Store};
use crate::archive::{Error, names};
use crate::shard::catalog::attachments::FileStore;
use crate::shard::keys::attachment::{DocumentHash, Upload};

/// The first byte of each object. A file itself may begin like an encrypted object.
const FORMAT: u8 = 1;
const ABOUT: &str = "about";
const BY_DOCUMENT: &str = "documents";

/// Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct FileFolder {
    /// The store at the URL.
    pub(in crate::archive) root: Store,
    /// The folder with the objects.
    pub(super) objects: Store,
    url: String,
    pub(in crate::archive) kind: FolderKind,
}

#[derive(Debug, Clone)]
pub(in crate::archive) enum FolderKind {
    Store(Box<FileStore>),
    Backups(ClusterId),
}

/// Names the folder with the objects of one upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UploadAt {
    pub(crate) shard: ShardId,
    pub(crate) upload: Upload,
}

/// What shows that an object is sound.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum PartCheck {
    Size,
    Hash,
}

impl UploadAt {
    pub(super) fn path(&self) -> String {
        let Upload { timeline, began_ms, random, document } = self.upload;
        let parent = match document {
            Some(document) => document_path(self.shard, document),
            None => format!("{}/{:02x}", self.shard, random & 0xff),
        };
        format!("{parent}/{timeline}-{began_ms}-{random}")
    }

    pub(crate) fn object(&self, part: usize, suffix: u32) -> String {
        format!("{}/{part}-{suffix}", self.path())
    }

    /// Parses the name of an upload's folder.
    pub(super) fn named(shard: ShardId, document: Option<DocumentHash>, name: &str) -> Option<Self> {
        let [random, began_ms, timeline] = Vec::from_iter(name.rsplitn(3, '-'))[..] else { return None };
        let upload = Upload {
            timeline: timeline.parse().ok()?,
            began_ms: began_ms.parse().ok()?,
            random: random.parse().ok()?,
            document,
        };
        Some(Self { shard, upload })
    }

    /// The upload that an object belongs to.
    fn of_object(shard: ShardId, name: &str) -> Option<Self> {
        match Vec::from_iter(name.split('/'))[..] {
            [BY_DOCUMENT, _, _, document, upload, _] => {
                Self::named(shard, Some(DocumentHash(document.parse().ok()?)), upload)
            }
            [_, _, upload, _] => Self::named(shard, None, upload),
            _ => None,
        }
    }
}

pub(super) fn bucket_path(shard: ShardId, document: DocumentHash) -> String {
    format!("{BY_DOCUMENT}/{shard}/{:02x}", document.0.as_bytes()[0])
}

pub(super) fn document_path(shard: ShardId, document: DocumentHash) -> String {
    format!("{}/{}", bucket_path(shard, document), document.0)
}

/// The size of the object with a part.
pub(super) fn object_bytes(file: &LocatedFile, part: usize) -> u64 {
    file.row.name.span(part).len() as u64 + 1
}

fn is_full(error: &Error) -> bool {
    let mut of_disk = causes(error).filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    of_disk.any(|cause| matches!(cause.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
}

pub(super) fn store_failure(url: &str, error: &Error) -> Problem {
    if is_full(error) {
        return Problem::new(ProblemKind::DiskFull, format!("the store of attachments at {url} is full"));
    }
    unavailable(format!(
        "this node cannot use the store of attachments at {url} (see `skerry attachments --help`): {error}"
    ))
}

pub(super) fn backups_failure(url: &str, error: &Error) -> Problem {
    unavailable(format!("cannot use the backups at {url}: {error}"))
}

impl FileFolder {
    pub(in crate::archive) fn of_store(root: Store, setting: &FileStore) -> Self {
        let objects = root.clone().below(&format!("files-{}", setting.id));
        Self { root, objects, url: setting.url.clone(), kind: FolderKind::Store(Box::new(setting.without_sources())) }
    }

    pub(in crate::archive) fn of_backups(root: Store, url: &str, cluster: ClusterId) -> Self {
        let objects = root.clone().below(&format!("{cluster}/files"));
        Self { root, objects, url: url.to_owned(), kind: FolderKind::Backups(cluster) }
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) const fn is_store(&self) -> bool {
        matches!(self.kind, FolderKind::Store(_))
    }

    /// The notes of the timelines that use this place.
    pub(in crate::archive) fn notes(&self) -> Notes {
        match &self.kind {
            FolderKind::Store(_) => Notes::in_store(&self.objects),
            FolderKind::Backups(cluster) => Notes::in_backups(&self.root, *cluster),
        }
    }

    pub(in crate::archive) fn checked<T>(&self, result: Result<T, store::Error>) -> Answer<T> {
        result.map_err(|error| self.failure(&error.into()))
    }

    fn failure(&self, error: &Error) -> Problem {
        match self.kind {
            FolderKind::Store(_) => store_failure(&self.url, error),
            FolderKind::Backups(_) => backups_failure(&self.url, error),
        }
    }

    /// The name of an object below the URL, for people.
    fn shown(&self, object: &str) -> String {
        match &self.kind {
            FolderKind::Store(setting) => format!("files-{}/{object}", setting.id),
            FolderKind::Backups(cluster) => format!("{cluster}/files/{object}"),
        }
    }

    pub(crate) async fn exists(&self) -> Answer<bool> {
        let found = match &self.kind {
            FolderKind::Store(_) => self.objects.get(ABOUT).await,
            FolderKind::Backups(cluster) => self.root.get(&names::about(*cluster, self.root.is_encrypted())).await,
        };
        match found {
            Err(store::Error::Missing { .. }) => Ok(false),
            found => self.checked(found).map(|_| true),
        }
    }

    /// Fails unless the folder is still the one that was created.
    pub(crate) async fn check(&self) -> Answer<()> {
        let about = match &self.kind {
            FolderKind::Store(_) => self.shown(ABOUT),
            FolderKind::Backups(cluster) => names::about(*cluster, self.root.is_encrypted()),
        };
        let advice = if self.is_store() { ". If it is lost, run `skerry attachments store --empty URL`" } else { "" };
        self.exists()
            .await?
            .then_some(())
            .ok_or_else(|| self.failure(&Error::Cluster(format!("it has no {about}{advice}"))))
    }

    /// This folder, if it is still the one that was created.
    pub(crate) async fn existing(self) -> Answer<Self> {
        self.check().await?;
        Ok(self)
    }

    /// Creates the folder of a store.
    pub(crate) async fn create(&self) -> Answer<()> {
        let about = "Attachments of a Skerry cluster. See skerry attachments --help.\n";
        self.checked(self.objects.put(ABOUT, about.into()).await)
    }

    /// Undoes [`Self::create`], before the store has any files.
    pub(crate) async fn abandon(&self) -> Answer<()> {
        let FolderKind::Store(setting) = &self.kind else { return Ok(()) };
        self.checked(self.root.delete_folder(&format!("files-{}", setting.id)).await)
    }

    /// Whether two URLs lead to one folder, for example through a symbolic link. `random` must be new.
    pub(crate) async fn is_alias_of(&self, other: &Self, random: u64) -> Answer<bool> {
        let name = format!("probes/alias-{random}");
        self.checked(self.objects.put(&name, Bytes::new()).await)?;
        let is_alias = other.objects.get(&name).await.is_ok();
        // The bucket may forbid deletions.
        drop(self.objects.delete(&name).await);
        Ok(is_alias)
    }

    pub(super) async fn probe(&self, node: NodeId) -> Answer<Probe> {
        self.checked(self.objects.probe(&format!("probes/{node}")).await)
    }

    /// Whether the bucket keeps deleted objects. This writes nothing.
    pub(crate) async fn is_versioned(&self) -> Answer<bool> {
        self.checked(match &self.kind {
            FolderKind::Store(_) => self.objects.keeps_versions(ABOUT).await,
            FolderKind::Backups(cluster) => {
                self.root.keeps_versions(&names::about(*cluster, self.root.is_encrypted())).await
            }
        })
    }

    /// Backups have every upload in the folder of its document.
    pub(crate) fn locate(&self, file: &LocatedFile) -> UploadAt {
        let document = match self.kind {
            FolderKind::Store(_) => file.row.upload.document,
            FolderKind::Backups(_) => Some(file.document_hash()),
        };
        UploadAt { shard: file.shard, upload: Upload { document, ..file.row.upload } }
    }

    /// Stores a part of an upload under a new suffix.
    pub(crate) async fn put_fresh(&self, at: UploadAt, part: usize, random: u64, bytes: &[u8]) -> Answer<()> {
        let name = |attempt| at.object(part, (random >> 32) as u32 ^ attempt);
        self.checked(self.objects.put_fresh(name, [&[FORMAT], bytes].concat().into()).await)
    }

    /// Stores a verified part of a complete file under the name that its row has.
    pub(crate) async fn put_copy(&self, file: &LocatedFile, part: usize, bytes: &[u8]) -> Answer<()> {
        let name = self.locate(file).object(part, file.row.objects[part]);
        self.checked(self.objects.put(&name, [&[FORMAT], bytes].concat().into()).await)
    }

    /// A verified part of a complete file.
    pub(crate) async fn get(&self, file: &LocatedFile, part: usize) -> Answer<Bytes> {
        self.get_object(file, part, file.row.objects[part]).await
    }

    async fn get_object(&self, file: &LocatedFile, part: usize, suffix: u32) -> Answer<Bytes> {
        let name = self.locate(file).object(part, suffix);
        let row = &file.row;
        let fault = match self.objects.get(&name).await {
            Ok(object)
                if object.first() == Some(&FORMAT) && row.list.verify_part(&row.name, part, &object[1..]).is_ok() =>
            {
                return Ok(object.slice(1..));
            }
            Ok(_) | Err(store::Error::Encryption(_) | store::Error::TooLarge { .. }) => "damaged",
            Err(store::Error::Missing { .. }) => "missing",
            failed => return self.checked(failed),
        };
        self.check().await?;
        let place = if self.is_store() { "store" } else { "backup" };
        Err(damaged(&format!(
            "the object {} in the {place} is {fault}: put it back from a copy, or",
            self.shown(&name)
        )))
    }

    pub(super) async fn list_upload(&self, at: UploadAt) -> Answer<Vec<Listed>> {
        self.checked(self.objects.list(&at.path()).await)
    }

    /// For each part, the suffix of a sound object. The one that the row names comes first.
    pub(crate) async fn present(&self, file: &LocatedFile, check: PartCheck) -> Answer<Vec<Option<u32>>> {
        let candidates = self.candidates(file).await?;
        let sound =
            candidates.into_iter().enumerate().map(|(part, suffixes)| self.first_sound(file, part, suffixes, check));
        stream::iter(Vec::from_iter(sound)).buffered(COPIED_PARTS_MAX).try_collect().await
    }

    /// Whether an object has the bytes of this part.
    pub(crate) async fn has_part(&self, file: &LocatedFile, part: usize) -> Answer<bool> {
        let suffixes = self.candidates(file).await?.into_iter().nth(part).unwrap_or_default();
        Ok(self.first_sound(file, part, suffixes, PartCheck::Hash).await?.is_some())
    }

    /// For each part, the suffixes of the objects that have its size.
    async fn candidates(&self, file: &LocatedFile) -> Answer<Vec<Vec<u32>>> {
        let mut candidates = vec![Vec::new(); file.row.name.parts().len()];
        for object in self.list_upload(self.locate(file)).await? {
            let numbers = object.name.rsplit('/').next().and_then(|name| name.split_once('-'));
            if let Some((Ok(part), Ok(suffix))) = numbers.map(|(part, suffix)| (part.parse::<usize>(), suffix.parse()))
                && let Some(suffixes) = candidates.get_mut(part)
                && object.bytes == object_bytes(file, part)
            {
                suffixes.insert(if file.row.objects.get(part) == Some(&suffix) { 0 } else { suffixes.len() }, suffix);
            }
        }
        self.check().await.map(|()| candidates)
    }

    async fn first_sound(
        &self,
        file: &LocatedFile,
        part: usize,
        suffixes: Vec<u32>,
        check: PartCheck,
    ) -> Answer<Option<u32>> {
        for suffix in suffixes {
            if check == PartCheck::Size {
                return Ok(Some(suffix));
            }
            match self.get_object(file, part, suffix).await {
                Err(problem) if is_damaged(&problem) => {}
                read => return read.map(|_| Some(suffix)),
            }
        }
        Ok(None)
    }

    /// The folders among which the objects of a shard are divided, so that listings stay short.
    pub(crate) async fn buckets(&self, shard: ShardId) -> Answer<Vec<String>> {
        let mut buckets = Vec::new();
        for parent in [shard.to_string(), format!("{BY_DOCUMENT}/{shard}")] {
            let names = self.checked(self.objects.folders(&parent).await)?;
            buckets.extend(names.into_iter().map(|name| format!("{parent}/{name}")));
        }
        Ok(buckets)
    }

    /// Whether there may be uploads of format 16.
    pub(crate) async fn has_old_uploads(&self, shard: ShardId) -> Answer<bool> {
        Ok(!self.checked(self.objects.folders(&shard.to_string()).await)?.is_empty())
    }

    pub(crate) async fn uploads_in(&self, shard: ShardId, bucket: &str) -> Answer<Vec<UploadAt>> {
        if !bucket.starts_with(BY_DOCUMENT) {
            let names = self.checked(self.objects.folders(bucket).await)?;
            return Ok(names.iter().filter_map(|name| UploadAt::named(shard, None, name)).collect());
        }
        let objects = self.checked(self.objects.list(bucket).await)?;
        let mut uploads = Vec::from_iter(objects.iter().filter_map(|object| UploadAt::of_object(shard, &object.name)));
        uploads.dedup();
        Ok(uploads)
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::{Nonce, Timeline};

    use super::*;

    #[test]
    fn names_are_golden_and_round_trip() {
        let timeline = Timeline::from_bytes([2; 16]);
        let old = UploadAt {
            shard: ShardId::new(3),
            upload: Upload { timeline, began_ms: 9, random: 0x1ab, document: None },
        };
        let document = Some(DocumentHash(Nonce::from_bytes([0xcd; 16])));
        let new = UploadAt { upload: Upload { document, ..old.upload }, ..old };
        assert_eq!(old.object(0, 7), format!("3/ab/{timeline}-9-427/0-7"));
        assert_eq!(new.object(0, 7), format!("documents/3/cd/{}/{timeline}-9-427/0-7", "cd".repeat(16)));
        for at in [old, new] {
            assert_eq!(UploadAt::of_object(at.shard, &at.object(0, 7)), Some(at));
        }
        assert_eq!(UploadAt::of_object(old.shard, "documents/3/cd/.DS_Store"), None);
    }
}
