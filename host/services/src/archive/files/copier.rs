//! Gives a folder the parts of files that it lacks.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use skerry_api::attachments::{Answer, damaged, is_damaged};
use skerry_model::ShardId;
use skerry_model::problem::Problem;
use tokio::sync::Semaphore;

use super::folder::object_bytes;
use super::{FileFolder, LocatedFile, PartCheck};
use crate::archive::limits::COPIED_PARTS_MAX;
use crate::archive::store::Listed;

/// The folders from which parts are read, in this order. One that could not be opened matters only for parts that no other has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sources(Vec<Answer<FileFolder>>);

impl Sources {
    pub(crate) fn push(&mut self, folder: Answer<FileFolder>) {
        self.0.push(folder);
    }

    /// A verified part. It counts as damaged only if every source has answered.
    pub(crate) async fn get(&self, file: &LocatedFile, part: usize) -> Answer<Bytes> {
        let mut failure: Option<Problem> = None;
        for source in &self.0 {
            let read = async { source.as_ref().map_err(Problem::clone)?.get(file, part).await };
            match read.await {
                Ok(bytes) => return Ok(bytes),
                Err(problem) if failure.as_ref().is_none_or(|first| is_damaged(first) && !is_damaged(&problem)) => {
                    failure = Some(problem);
                }
                Err(_) => {}
            }
        }
        Err(failure.unwrap_or_else(|| damaged("no store has the file: put it back from a copy, or")))
    }
}

/// The objects that a folder had when it was listed. Each takes eight bytes.
#[derive(Debug, Default)]
pub(crate) struct Inventory(Vec<u64>);

impl Inventory {
    pub(crate) async fn of_shard(folder: &FileFolder, shard: ShardId) -> Answer<Self> {
        let list = async |bucket: String| folder.checked(folder.objects.list(&bucket).await);
        Self::of_listings(folder, Vec::from_iter(folder.buckets(shard).await?.into_iter().map(list))).await
    }

    pub(crate) async fn of_files(folder: &FileFolder, files: &[LocatedFile]) -> Answer<Self> {
        Self::of_listings(folder, Vec::from_iter(files.iter().map(|file| folder.list_upload(folder.locate(file)))))
            .await
    }

    /// Reads the files, and leaves out their damaged objects.
    pub(crate) async fn of_sound_parts(folder: &FileFolder, files: &[LocatedFile]) -> Answer<Self> {
        let mut fingerprints = Vec::new();
        for file in files {
            let sound = folder.present(file, PartCheck::Hash).await?.into_iter().enumerate();
            let at = folder.locate(file);
            fingerprints.extend(
                sound.filter_map(|(part, suffix)| {
                    Some(fingerprint(&at.object(part, suffix?), object_bytes(file, part)))
                }),
            );
        }
        fingerprints.sort_unstable();
        Ok(Self(fingerprints))
    }

    async fn of_listings(folder: &FileFolder, all: Vec<impl Future<Output = Answer<Vec<Listed>>>>) -> Answer<Self> {
        let mut listings = stream::iter(all).buffered(COPIED_PARTS_MAX);
        let mut fingerprints = Vec::new();
        while let Some(objects) = listings.try_next().await? {
            fingerprints.extend(objects.iter().map(|object| fingerprint(&object.name, object.bytes)));
        }
        // An empty mount point must not get the files.
        folder.check().await?;
        fingerprints.sort_unstable();
        Ok(Self(fingerprints))
    }

    /// The parts of a complete file that the folder lacked.
    pub(crate) fn lacking(&self, folder: &FileFolder, file: &LocatedFile) -> Vec<usize> {
        let at = folder.locate(file);
        let is_lacking = |part: &usize| {
            let object = fingerprint(&at.object(*part, file.row.objects[*part]), object_bytes(file, *part));
            self.0.binary_search(&object).is_err()
        };
        file.row.name.parts().filter(is_lacking).collect()
    }
}

fn fingerprint(name: &str, bytes: u64) -> u64 {
    let hash = blake3::Hasher::new().update(name.as_bytes()).update(&bytes.to_le_bytes()).finalize();
    u64::from_le_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

pub(crate) struct Copier<'a> {
    pub(crate) sources: &'a Sources,
    pub(crate) target: &'a FileFolder,
    pub(crate) present: &'a Inventory,
    /// Bounds the parts in memory, together with other copiers.
    pub(crate) permits: &'a Semaphore,
}

/// A file of which no source has a sound part.
#[derive(Debug)]
pub(crate) struct LostFile {
    pub(crate) file: LocatedFile,
    pub(crate) problem: Problem,
}

impl LostFile {
    pub(crate) fn describe(&self) -> String {
        self.problem.clone().about(&self.file.at).detail
    }
}

impl Copier<'_> {
    /// A lost file stops no other one. Any other failure ends the copy, which can be repeated.
    pub(crate) async fn copy(&self, files: &[LocatedFile]) -> Answer<Vec<LostFile>> {
        let parts = files.iter().enumerate().flat_map(|(number, file)| {
            self.present.lacking(self.target, file).into_iter().map(move |part| (number, part))
        });
        let copy = async |(number, part): (usize, usize)| match self.copy_part(&files[number], part).await {
            Err(problem) if is_damaged(&problem) => Ok(Some((number, problem))),
            copied => copied.map(|()| None),
        };
        let mut copies = stream::iter(Vec::from_iter(parts)).map(copy).buffer_unordered(COPIED_PARTS_MAX).boxed();
        let mut lost = BTreeMap::new();
        while let Some(failed) = copies.try_next().await? {
            lost.extend(failed);
        }
        Ok(lost.into_iter().map(|(number, problem)| LostFile { file: files[number].clone(), problem }).collect())
    }

    async fn copy_part(&self, file: &LocatedFile, part: usize) -> Answer<()> {
        let _permit = self.permits.acquire().await.expect("the semaphore is never closed");
        self.target.put_copy(file, part, &self.sources.get(file, part).await?).await
    }
}
