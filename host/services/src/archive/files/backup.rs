//! Copies the files into the archive, and into single backups.
//!
//! The leader of each shard first passes over all files, and then follows their feed. It repeats the pass daily, which replaces
//! lost copies, and after a report of damage (`damage.rs`), which also replaces damaged ones. Neither the log nor a base backup waits for it, but restore points and garbage collection do.

use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_api::attachments::{Answer, unavailable};
use skerry_model::Scn;
use tokio::time::{Instant, timeout};

use super::copier::LostFile;
use super::{Copier, FileFolder, FilePages, Inventory, LocatedFile, Sources, damage, references};
use crate::archive::ArchiveService;
use crate::archive::erasures::Marker;
use crate::archive::limits::{
    ARCHIVE_PATIENCE, ARCHIVE_PAUSE, FILE_PASS_EVERY, FILE_PROGRESS_EVERY, FILES_STEP, PROOF_LOOK_EVERY,
};
use crate::consensus::state_machine::ShardState;
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, FileState};
use crate::shard::keys::file_notes::{self, ArchivedFiles, FileNote};
use crate::shard::keys::{archived, erasure};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::read;

/// A pass over all files of a shard.
struct Pass {
    /// The note that its end leaves.
    result: ArchivedFiles,
    pages: FilePages,
    /// `None` if the pass reads each copy.
    present: Option<Inventory>,
    noted: Instant,
}

struct Archiving {
    service: ArchiveService,
    shard: Arc<Shard>,
    pass: Option<Pass>,
    last_pass: Instant,
    /// When the job has last looked for a report of damage.
    last_look: Instant,
}

impl Job for Archiving {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let catalog = self.shard.state.catalog();
            let Some(url) = catalog.archive.as_ref().filter(|_| self.service.archives_files()) else {
                return Ok(Step::Done);
            };
            let rows = self.shard.state.store();
            let log = archived::read::<read::Error>(&rows).map_err(|error| storage_problem(&error))?;
            let Some(since) = log.map(|log| log.since) else { return Ok(Step::Done) };
            let note = file_notes::archived(&rows).map_err(|error| storage_problem(&error))?;
            self.pass.take_if(|pass| pass.result.since != since);
            if let Some(note @ ArchivedFiles { up_to: Some(up_to), .. }) = note {
                if self.follow_feed(url, note, up_to).await? {
                    return Ok(Step::More);
                }
                if self.pass.is_none()
                    && self.last_pass.elapsed() < FILE_PASS_EVERY
                    && !self.has_new_damage(url, note).await?
                {
                    return Ok(describe_loss(note.lost).map_or(Step::Done, Step::Waits));
                }
            }
            self.continue_pass(url, since, note).await?;
            Ok(Step::More)
        })
    }
}

impl Archiving {
    async fn has_new_damage(&mut self, url: &str, note: ArchivedFiles) -> Answer<bool> {
        if self.last_look.elapsed() < PROOF_LOOK_EVERY {
            return Ok(false);
        }
        let target = self.service.open_source(&self.service.backups_at(url)).await?;
        let reported_ms = damage::reported_ms(&target, self.service.line().cluster).await?;
        let is_new = reported_ms.is_some() && reported_ms != note.repaired_ms;
        if !is_new {
            self.last_look = Instant::now();
        }
        Ok(is_new)
    }

    async fn begin_pass(&self, target: &FileFolder, since: u64, note: Option<ArchivedFiles>) -> Answer<Pass> {
        let repaired_ms = damage::reported_ms(target, self.service.line().cluster).await?;
        let is_repair = repaired_ms.is_some() && repaired_ms != note.and_then(|note| note.repaired_ms);
        Ok(Pass {
            result: ArchivedFiles {
                since,
                up_to: Some(self.shard.state.progress().scn),
                bytes: 0,
                lost: 0,
                repaired_ms,
            },
            pages: FilePages::of(&self.shard.state),
            present: if is_repair { None } else { Some(Inventory::of_shard(target, self.shard.id).await?) },
            noted: Instant::now(),
        })
    }

    /// Copies the next complete files. Returns whether there were any.
    async fn follow_feed(&self, url: &str, note: ArchivedFiles, after: Scn) -> Result<bool, Refused> {
        let replica = Arc::clone(&self.shard.state);
        let Some((files, last)) = self.shard.state.store().read(move |_| next_in_feed(&replica, after)).await? else {
            return Ok(false);
        };
        let target = self.service.open_source(&self.service.backups_at(url)).await?;
        let present = Inventory::of_files(&target, &files).await?;
        let lost = self.copy(&target, &present, &files).await?;
        self.note(ArchivedFiles { up_to: Some(last), lost: note.lost + lost, ..note }).await.map(|()| true)
    }

    async fn continue_pass(&mut self, url: &str, since: u64, note: Option<ArchivedFiles>) -> Result<(), Refused> {
        let target = self.service.open_source(&self.service.backups_at(url)).await?;
        let mut pass = match self.pass.take() {
            Some(pass) => pass,
            None => self.begin_pass(&target, since, note).await?,
        };
        let up_to = note.and_then(|note| note.up_to);
        let Some(files) = pass.pages.next().await? else {
            self.last_pass = Instant::now();
            let result = ArchivedFiles { up_to: pass.result.up_to.max(up_to), ..pass.result };
            return self.note(result).await;
        };
        pass.result.lost += match &pass.present {
            Some(present) => self.copy(&target, present, &files).await?,
            None => self.copy(&target, &Inventory::of_sound_parts(&target, &files).await?, &files).await?,
        };
        pass.result.bytes += files.iter().map(|file| file.row.name.size()).sum::<u64>();
        if up_to.is_none() && pass.noted.elapsed() >= FILE_PROGRESS_EVERY {
            pass.noted = Instant::now();
            self.note(ArchivedFiles { up_to: None, repaired_ms: None, ..pass.result }).await?;
        }
        self.pass = Some(pass);
        Ok(())
    }

    /// Returns how many files in use are lost.
    async fn copy(&self, target: &FileFolder, present: &Inventory, files: &[LocatedFile]) -> Answer<u64> {
        let Self { service, shard, .. } = self;
        // Another timeline may have copied a file, and may prune it.
        let uploads = Vec::from_iter(files.iter().map(|file| file.row.upload.random));
        if !uploads.is_empty() {
            let scn = shard.state.progress().scn;
            target.checked(
                references::put_between_bases(&target.root, (service.line(), shard.id), scn, &uploads).await,
            )?;
        }
        let lost = service.copy_files(&shard.state, &service.live_sources().await, (target, present), files).await?;
        lost.iter().for_each(|file| tracing::error!(reason = file.describe(), "an attachment cannot be archived"));
        Ok(lost.len() as u64)
    }

    async fn note(&self, files: ArchivedFiles) -> Result<(), Refused> {
        let note = RepeatableEffect::NoteFiles(FileNote::Archived(files));
        self.service.0.node.log_here(&self.shard, note).await.map(drop)
    }
}

fn describe_loss(lost: u64) -> Option<String> {
    (lost > 0).then(|| {
        format!("the archive lacks {lost} attachments that the store has lost: run `skerry attachments verify`")
    })
}

/// The next files after a position in the feed, and the position after them.
fn next_in_feed(replica: &ShardState, after: Scn) -> Answer<Option<(Vec<LocatedFile>, Scn)>> {
    let rows = replica.store();
    let entries = attachment::feed(&rows, after, FILES_STEP).map_err(|error| storage_problem(&error))?;
    let mut files = Vec::new();
    for (_, document, name) in &entries {
        if let Some(row) = attachment::read(&rows, document, name).map_err(|error| storage_problem(&error))? {
            files.extend(LocatedFile::if_wanted(replica, row)?);
        }
    }
    Ok(entries.last().map(|(last, ..)| (files, *last)))
}

impl ArchiveService {
    pub(in crate::archive) fn archive_files(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |shard| Archiving {
            service: service.clone(),
            shard,
            pass: None,
            last_pass: Instant::now(),
            last_look: Instant::now(),
        };
        self.0.node.maintain_shard(Duty::ArchiveFiles, shard, ARCHIVE_PAUSE, new_job)
    }

    /// Whether the cluster has files, and an archive that gets them.
    pub(crate) fn archives_files(&self) -> bool {
        let catalog = self.0.node.catalog_shard().state.catalog();
        catalog.format >= Format::CUSTODY && catalog.archive.is_some() && catalog.file_store().is_some()
    }

    /// The store of attachments, and the places from which it is being filled.
    async fn live_sources(&self) -> Sources {
        let sources = self.0.node.catalog_shard().state.catalog().file_store().map(|store| store.as_sources());
        self.open_sources(&sources.unwrap_or_default()).await
    }

    /// Copies files of a running cluster, which may delete or erase them meanwhile. Returns the files in use that are lost.
    pub(crate) async fn copy_files(
        &self,
        replica: &Arc<ShardState>,
        sources: &Sources,
        (target, present): (&FileFolder, &Inventory),
        files: &[LocatedFile],
    ) -> Answer<Vec<LostFile>> {
        let mut lost = Copier { sources, target, present, permits: &self.files().copied }.copy(files).await?;
        let rows = replica.store();
        let mut erased = Vec::new();
        for LocatedFile { at, row, .. } in files {
            let is_erased =
                erasure::is_erased(&rows, row.document.0, &at.key).map_err(|error| storage_problem(&error))?;
            let present = attachment::read(&rows, &row.document, &row.name).map_err(|error| storage_problem(&error))?;
            if is_erased || present.is_none_or(|now| now.state != FileState::InUse || now.objects != row.objects) {
                lost.retain(|it| it.file.row.upload != row.upload);
            }
            let scn = replica.progress().scn;
            erased.extend(is_erased.then(|| Marker {
                collection: at.collection.clone(),
                key: at.key.clone(),
                scn,
                requested_ms: None,
            }));
        }
        self.delete_erased_in(target, replica, &erased).await?;
        Ok(lost)
    }

    /// Copies all files into single backups. Returns one sentence for each file that is lost.
    pub(in crate::archive) async fn back_up_files(&self, url: &str) -> Answer<Vec<String>> {
        if self.0.node.catalog_shard().state.catalog().file_store().is_none() {
            return Ok(Vec::new());
        }
        let target = self.open_source(&self.backups_at(url)).await?;
        let sources = self.live_sources().await;
        let is_damaged = damage::reported_ms(&target, self.line().cluster).await?.is_some();
        let mut lost = Vec::new();
        for shard in self.0.node.shards() {
            let mut present = Inventory::of_shard(&target, shard.id).await?;
            let mut pages = FilePages::of(&shard.state);
            while let Some(files) = pages.next().await? {
                if is_damaged {
                    present = Inventory::of_sound_parts(&target, &files).await?;
                }
                let failed = self.copy_files(&shard.state, &sources, (&target, &present), &files).await?;
                lost.extend(failed.iter().map(LostFile::describe));
            }
        }
        Ok(lost)
    }

    /// Waits until the archive has all files that were complete at an SCN.
    pub(in crate::archive) async fn await_files(&self, scn: Scn) -> Answer<()> {
        for shard in self.0.node.shards().iter().filter(|_| self.archives_files()) {
            let mut progress = shard.state.watch();
            let is_archived = |_: &_| has_archived_files(&shard.state, scn).unwrap_or(false);
            if !matches!(timeout(ARCHIVE_PATIENCE, progress.wait_for(is_archived)).await, Ok(Ok(_))) {
                return Err(unavailable(
                    "the archive does not have all attachments yet: see `skerry attachments status`",
                ));
            }
        }
        Ok(())
    }
}

fn has_archived_files(replica: &ShardState, scn: Scn) -> Result<bool, read::Error> {
    let rows = replica.store();
    let Some(up_to) = file_notes::archived(&rows)?.and_then(|note| note.up_to) else { return Ok(false) };
    Ok(attachment::feed(&rows, up_to, 1)?.first().is_none_or(|(next, ..)| *next > scn))
}
