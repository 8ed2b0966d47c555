//! Gives a restored cluster its attached files.
//!
//! | the cluster | its store |
//! |---|---|
//! | takes the place of the old one, whose shared store still exists | that store. The node fills it from the backup, if it lacks files |
//! | is temporary, or its files do not fit on the disk | an empty folder. The node reads the files from the backup |
//! | otherwise | its data folder, which the restore fills |

use std::sync::Arc;

use skerry_api::attachments::Answer;
use skerry_model::Nonce;
use tokio::sync::Semaphore;

use super::{Archive, Progress};
use crate::archive::Error;
use crate::archive::base::Manifest;
use crate::archive::files::{Copier, FileFolder, FilePages, Inventory, LocatedFile, Sources};
use crate::archive::limits::{COPIED_PARTS_MAX, LOST_FILES_NAMED_MAX};
use crate::archive::store::Stores;
use crate::consensus::state_machine::ShardState;
use crate::shard::catalog::attachments::{FileSource, FileStore};
use crate::shard::keys::attachment::FileState;

#[derive(Clone)]
pub struct FileOptions {
    pub stores: Arc<dyn Stores>,
    /// The URL of the archive.
    pub archive: String,
    /// The URL of the folder that gets the files.
    pub folder: String,
    /// The URL that this folder has once the restore is complete.
    pub final_folder: String,
    /// The bytes that the files may take there.
    pub room: u64,
    /// Where the running cluster has its store now. A backup of format 16 needs it after a move.
    pub moved_store: Option<String>,
    pub wanted: FileUse,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FileUse {
    Keep,
    /// A temporary cluster reads the files from wherever they are.
    Borrow,
    /// It reads them only from the backup, if that is meant to have them.
    Verify,
}

#[derive(Debug, Clone, Default)]
pub struct RestoredFiles {
    /// Whether the cluster has a store of attachments.
    pub has_store: bool,
    /// The URL of the store from which a backup of format 16 takes its files.
    pub needed_store: Option<String>,
    /// The URL of the old cluster's shared store, if it is gone, so that the data folder takes its place.
    pub replaced_store: Option<String>,
    /// Whether the files did not fit, and stay in the backup.
    pub are_borrowed: bool,
    /// One sentence for each of the first files in use that could not be restored.
    pub lacking: Vec<String>,
    pub lacking_count: usize,
    /// The files that the backup lacks, and that a store of the old cluster has supplied.
    pub unarchived_count: usize,
}

impl RestoredFiles {
    fn lack(&mut self, file: &LocatedFile, sentence: impl FnOnce() -> String) {
        if file.row.state == FileState::InUse {
            self.lacking_count += 1;
            self.lacking.extend((self.lacking_count <= LOST_FILES_NAMED_MAX).then(sentence));
        }
    }
}

pub(super) struct FileRestore<'a> {
    pub(super) archive: &'a Archive,
    pub(super) base: &'a Manifest,
    pub(super) replicas: &'a [Arc<ShardState>],
    pub(super) options: &'a FileOptions,
    /// The id of the store, if the cluster is a copy.
    pub(super) new_id: Option<Nonce>,
}

impl FileRestore<'_> {
    /// Returns the setting of the new cluster's store. `None` if it stays as it is.
    pub(super) async fn run(&self, tell: impl Fn(Progress)) -> Answer<(Option<FileStore>, RestoredFiles)> {
        let Some(old) = self.replicas[0].catalog().file_store().cloned() else { return Ok(Default::default()) };
        let has_files = self.base.file_lists().is_some();
        let mut report = RestoredFiles {
            has_store: true,
            needed_store: (!has_files).then(|| old.url.clone()),
            ..RestoredFiles::default()
        };
        let backup = FileSource::Backups { url: self.options.archive.clone(), cluster: self.archive.cluster() };
        let mut candidates = vec![backup.clone()];
        if !has_files || self.options.wanted != FileUse::Verify {
            let moved = self.options.moved_store.clone().filter(|url| *url != old.url);
            let moved = moved.map(|url| FileSource::Store(FileStore { url, ..old.without_sources() }));
            candidates.extend(old.as_sources().into_iter().chain(moved).map(elsewhere));
        }
        let mut reachable = Vec::new();
        for source in candidates {
            reachable.extend(self.open(&source).await.ok().map(|folder| (source, folder)));
        }
        // An old backup has no files to take the place of a store that is away. The operator can name its new place later.
        if !has_files && reachable.iter().all(|(_, folder)| !folder.is_store()) {
            return Ok((None, report));
        }
        let is_old = |source: &FileSource| matches!(source, FileSource::Store(store) if store.is_same_folder(&old));
        if self.new_id.is_none() && !old.is_default && !old.is_foreign {
            let Some((_, store)) = reachable.iter().find(|(source, _)| is_old(source)) else {
                report.replaced_store = Some(old.url.clone());
                return self.fill(&old, reachable, report, tell).await;
            };
            let others =
                Vec::from_iter(reachable.iter().filter(|(source, _)| !is_old(source)).map(|(_, folder)| folder));
            let needs_backup = self.compare(store, &others, &mut report).await? && !old.sources.contains(&backup);
            let sources = old.sources.iter().cloned().chain([backup]).collect();
            return Ok((needs_backup.then_some(FileStore { sources, ..old }), report));
        }
        self.fill(&old, reachable, report, tell).await
    }

    async fn open(&self, source: &FileSource) -> Answer<FileFolder> {
        let root = self.options.stores.open(source.url(), false).map_err(Error::from)?;
        match source {
            // The backup has supplied the rows, so it is the right folder even if it has lost its description.
            FileSource::Backups { url, cluster } if *url == self.options.archive => {
                Ok(FileFolder::of_backups(root, url, *cluster))
            }
            FileSource::Backups { url, cluster } => FileFolder::of_backups(root, url, *cluster).existing().await,
            FileSource::Store(store) => FileFolder::of_store(root, store).existing().await,
        }
    }

    /// Notes the files that no folder has. Returns whether the store lacks some that the others have.
    async fn compare(&self, store: &FileFolder, others: &[&FileFolder], report: &mut RestoredFiles) -> Answer<bool> {
        let mut needs_others = false;
        for replica in self.replicas {
            let present = Inventory::of_shard(store, replica.id).await?;
            let mut pages = FilePages::of(replica);
            while let Some(mut files) = pages.next().await? {
                files.retain(|file| !present.lacking(store, file).is_empty());
                let lacking = files.len();
                for other in others {
                    let present = Inventory::of_files(other, &files).await?;
                    files.retain(|file| !present.lacking(other, file).is_empty());
                }
                needs_others |= files.len() < lacking;
                for file in &files {
                    report
                        .lack(file, || format!("{}: neither the store nor the backup has {}", file.at, file.row.name));
                }
            }
        }
        Ok(needs_others)
    }

    /// Makes the data folder the store.
    async fn fill(
        &self,
        old: &FileStore,
        reachable: Vec<(FileSource, FileFolder)>,
        mut report: RestoredFiles,
        tell: impl Fn(Progress),
    ) -> Answer<(Option<FileStore>, RestoredFiles)> {
        let FileOptions { stores, folder, final_folder, room, wanted, .. } = self.options;
        let setting = FileStore::new(final_folder.clone(), self.new_id.unwrap_or(old.id), true, old.owner);
        let target = FileFolder::of_store(stores.open(folder, true).map_err(Error::from)?, &setting);
        target.create().await?;
        let mut progress = Progress { done: 0, total: self.bytes().await? };
        report.are_borrowed = *wanted == FileUse::Keep && progress.total > *room;
        if *wanted != FileUse::Keep || report.are_borrowed {
            let sources = reachable.into_iter().map(|(source, _)| source).collect();
            return Ok((Some(FileStore { sources, is_borrowing: true, ..setting }), report));
        }
        let mut backup = Sources::default();
        let mut sources = Sources::default();
        for (_, folder) in reachable {
            if !folder.is_store() {
                backup.push(Ok(folder.clone()));
            }
            sources.push(Ok(folder));
        }
        let copier = Copier {
            sources: &sources,
            target: &target,
            present: &Inventory::default(),
            permits: &Semaphore::new(COPIED_PARTS_MAX),
        };
        for replica in self.replicas {
            let mut pages = FilePages::of(replica);
            while let Some(files) = pages.next().await? {
                let unarchived = Vec::from_iter(
                    Copier { sources: &backup, ..copier }.copy(&files).await?.into_iter().map(|lost| lost.file),
                );
                let lost = copier.copy(&unarchived).await?;
                if report.needed_store.is_none() {
                    report.unarchived_count += unarchived.len() - lost.len();
                }
                lost.iter().for_each(|lost| report.lack(&lost.file, || lost.describe()));
                progress.done += files.iter().map(|file| file.row.name.size()).sum::<u64>();
                tell(progress);
            }
        }
        Ok((Some(setting), report))
    }

    async fn bytes(&self) -> Answer<u64> {
        let mut bytes = 0;
        for replica in self.replicas {
            let mut pages = FilePages::of(replica);
            while let Some(files) = pages.next().await? {
                bytes += files.iter().map(|file| file.row.name.size()).sum::<u64>();
            }
        }
        Ok(bytes)
    }
}

/// A default store of the old cluster is not in the data folder of the new one.
fn elsewhere(source: FileSource) -> FileSource {
    match source {
        FileSource::Store(store) => FileSource::Store(FileStore { is_default: false, holder: None, ..store }),
        FileSource::Backups { .. } => source,
    }
}
