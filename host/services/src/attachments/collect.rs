//! Deletes the files that nothing needs, on the leader of their shard.
//!
//! An unnamed file stays while old versions can be read, while an offline edit or a linked cluster can bring its name back, and until
//! the archive has it. A backup of format 16 has no files, so it keeps them in the store. An erased file goes at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{TryStreamExt as _, stream};
use skerry_api::attachments::Answer;
use skerry_channel::authority::Scope;
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{DocumentKey, Scn, VersionId};
use skerry_store::{Direction, KeyRange};

use super::limits::{COLLECTION_PAUSE_MAX, COLLECTIONS_PER_LISTING, POLL, UPLOAD_TIME_MAX};
use super::naming::{last_naming, was_named};
use super::{AttachmentService, files_in, read_rows};
use crate::archive::files::{FileFolder, UploadAt};
use crate::archive::limits::FILES_STEP;
use crate::evaluate::attachments::NEWEST;
use crate::evaluate::storage_problem;
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::format::Format;
use crate::shard::keys::attachment::{self, FileChange, FileState, StoredFile, Upload};
use crate::shard::keys::erasure;
use crate::shard::keys::file_notes::{self, FileNote};
use crate::shard::log_effect::RepeatableEffect;
use crate::shard::transaction::earlier;
use crate::shard::{DocumentId, read};

/// What one pass over the files of a shard knows.
struct Pass {
    objects: FileFolder,
    /// How far the archive has the files. `None` if it may lack any.
    archived: Option<Scn>,
    /// Nothing needs a file that has been unnamed since before this SCN.
    needless_before: Scn,
    /// The same in a shared collection, where time counts only as far as the writes of all linked clusters have arrived.
    shared_needless_before: Scn,
    named_in_copies: BTreeSet<(DocumentKey, Attachment)>,
    began: Scn,
    /// The rows that are left to review.
    rest: KeyRange,
    /// The uploads of the reviewed rows.
    uploads: Vec<u64>,
    /// The first file that could not be reviewed. It does not stop the pass.
    failure: Option<Problem>,
}

struct UnusedFiles {
    service: AttachmentService,
    shard: Arc<Shard>,
    pass: Option<Pass>,
    ended_passes: u64,
}

impl Job for UnusedFiles {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let service = &self.service;
            let shard = &self.shard;
            if shard.state.catalog().file_store().is_none() {
                return Ok(Step::Done);
            }
            let mut pass = match self.pass.take() {
                Some(pass) => pass,
                None => service.begin_pass(shard).await?,
            };
            if service.review_next(shard, &mut pass).await? {
                self.pass = Some(pass);
                return Ok(Step::More);
            }
            let lists_store =
                self.ended_passes.is_multiple_of(COLLECTIONS_PER_LISTING) || lacks_note(shard, &pass.objects).await?;
            self.ended_passes += 1;
            if lists_store {
                pass.uploads.sort_unstable();
                service.delete_orphans(shard, &pass).await?;
            }
            pass.failure.map_or(Ok(Step::Done), |problem| Err(problem.into()))
        })
    }
}

/// Whether the store has uploads of format 16, and no listing since the upgrade has told whether they all have rows.
async fn lacks_note(shard: &Shard, objects: &FileFolder) -> Answer<bool> {
    Ok(shard.state.catalog().format >= Format::CUSTODY
        && read_rows(shard, file_notes::has_unattributed).await?.is_none()
        && objects.has_old_uploads(shard.id).await?)
}

struct ErasedFiles {
    service: AttachmentService,
    shard: Arc<Shard>,
    /// The store that has no files of the erasures up to `after`.
    store: Option<FileStore>,
    after: VersionId,
}

impl Job for ErasedFiles {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            let Some(store) = self.shard.state.catalog().file_store().cloned() else { return Ok(Step::Done) };
            if self.store.as_ref() != Some(&store) {
                self.store = Some(store);
                self.after = VersionId::ZERO;
            }
            let Some(erasure) = self.service.delete_erased(&self.shard, self.after).await? else {
                return Ok(Step::Done);
            };
            self.after = erasure;
            Ok(Step::More)
        })
    }
}

impl AttachmentService {
    pub(super) fn delete_unused_files(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let pause = self.documents.retention.history.clamp(POLL, COLLECTION_PAUSE_MAX);
        let service = self.clone();
        let new_job = move |shard| UnusedFiles { service: service.clone(), shard, pass: None, ended_passes: 0 };
        self.node.maintain_shard(Duty::DeleteUnusedFiles, shard, pause, new_job)
    }

    async fn begin_pass(&self, shard: &Shard) -> Answer<Pass> {
        let retention = self.documents.retention;
        let now = self.node.retention_now()?;
        let window = retention.history.saturating_add(retention.read).saturating_add(retention.rejoin_window);
        let mut needless_before = earlier(now, window);
        if self.archive.url().await?.is_some() {
            let is_upgraded = shard.state.catalog().format >= Format::CUSTODY;
            let held_since = self.archive.oldest_backup_without_files().await?.or((!is_upgraded).then_some(Scn::ZERO));
            needless_before = held_since.into_iter().fold(needless_before, Scn::min);
        }
        let archived = match self.archive.archives_files() {
            true => read_rows(shard, file_notes::archived).await?.and_then(|note| note.up_to),
            false => Some(NEWEST.scn),
        };
        let arrived = Scn::at_millis(self.links.read_up_to_ms()?.min(now.millis()));
        Ok(Pass {
            objects: self.store().await?,
            archived,
            needless_before,
            shared_needless_before: needless_before.min(earlier(arrived, window)),
            named_in_copies: self.names_in_copies().await?,
            began: now,
            rest: attachment::all(),
            uploads: Vec::new(),
            failure: None,
        })
    }

    /// Reviews the next files of a pass. Returns `false` if none were left.
    async fn review_next(&self, shard: &Shard, pass: &mut Pass) -> Answer<bool> {
        let range = pass.rest.clone();
        let files = read_rows(shard, move |rows| attachment::first(rows, &range, FILES_STEP)).await?;
        let Some(last) = files.last() else { return Ok(false) };
        pass.rest = pass.rest.clone().behind(last.key(), Direction::Forward);
        for file in files {
            pass.uploads.push(file.upload.random);
            let key = file.document.1.clone();
            match self.review(shard, pass, file).await {
                Err(problem) if problem.kind != ProblemKind::Unavailable => {
                    tracing::warn!(%key, %problem, "an attachment may be unused");
                    pass.failure.get_or_insert(problem);
                }
                reviewed => reviewed?,
            }
        }
        Ok(true)
    }

    async fn review(&self, shard: &Shard, pass: &Pass, file: StoredFile) -> Answer<()> {
        let Some(file) = self.unless_erased(shard, &pass.objects, file).await? else { return Ok(()) };
        // The archive finds only the files that are in use.
        if pass
            .archived
            .is_none_or(|up_to| file.is_complete() && file.state == FileState::InUse && file.revision > up_to)
        {
            return Ok(());
        }
        let StoredFile { document: ref id, name, .. } = file;
        let head = head_of(shard, &file).await?;
        let is_in_document = self.is_in_document(shard, &Scope::Core, id, name).await?;
        let is_named = is_in_document || pass.named_in_copies.contains(&(id.1.clone(), name));
        let shared = shared_address(shard, id);
        let needless_before = if shared.is_some() { pass.shared_needless_before } else { pass.needless_before };
        let from_now = FileState::Unnamed { since: self.node.next_scn(shard), head };
        let state = match file.state {
            _ if is_named => FileState::InUse,
            // The held version may name it.
            _ if let Some(at) = &shared
                && self.links.is_held(at.clone()).await? =>
            {
                FileState::InUse
            }
            FileState::Unnamed { since, head: checked } => {
                let unseen = (checked.unwrap_or(VersionId::ZERO), NEWEST);
                if head > checked && was_named(shard, Scope::Core, id, name, unseen).await? != Some(false) {
                    from_now
                } else if since >= needless_before {
                    FileState::Unnamed { since, head }
                } else if self.is_named(shard, &Scope::Core, id, name).await? {
                    // Work was listed during the pass.
                    FileState::InUse
                } else {
                    return self.delete(shard, &pass.objects, file, head).await;
                }
            }
            FileState::InUse | FileState::Deleting => from_now,
        };
        let mut reviewed = StoredFile { state, ..file.clone() };
        let mut is_unlisted = false;
        if shard.state.catalog().format >= Format::CUSTODY {
            reviewed.is_only_listed = shared.is_some() && state == FileState::InUse && !is_in_document;
            if state == from_now
                && let Some(last) = last_naming(shard, id, name).await?
            {
                reviewed.last_named = last.version.seen;
            }
            let file = file.clone();
            is_unlisted = read_rows(shard, move |rows| attachment::is_unlisted(rows, &file)).await?;
        }
        if reviewed != file || is_unlisted {
            self.change(shard, FileChange::Put(reviewed)).await?;
        }
        Ok(())
    }

    /// Deletes an erased file, and finishes an interrupted deletion. Returns the row of a file that stays.
    async fn unless_erased(&self, shard: &Shard, objects: &FileFolder, file: StoredFile) -> Answer<Option<StoredFile>> {
        let (collection, key) = file.document.clone();
        let (floor, head) =
            (read_rows(shard, move |rows| erasure::floor(rows, collection, &key)).await?, head_of(shard, &file).await?);
        if file.state == FileState::Deleting || self.is_erased(shard, &file).await? {
            return self.delete(shard, objects, file, head).await.map(|()| None);
        }
        let row = if floor > file.floor {
            self.change(shard, FileChange::Put(StoredFile { floor, ..file })).await?
        } else {
            Some(file)
        };
        Ok(row.filter(|row| row.state != FileState::Deleting))
    }

    async fn delete(
        &self,
        shard: &Shard,
        objects: &FileFolder,
        file: StoredFile,
        head: Option<VersionId>,
    ) -> Answer<()> {
        let deleter = self.archive.deleter(objects).await?;
        if deleter.may_delete(&file.upload)
            && let Some(row) =
                self.change(shard, FileChange::PutAt(StoredFile { state: FileState::Deleting, ..file }, head)).await?
            && row.state == FileState::Deleting
        {
            deleter.delete(UploadAt { shard: shard.id, upload: row.upload }).await?;
            self.change(shard, FileChange::Remove(row)).await?;
        }
        Ok(())
    }

    /// Deletes the uploads without a row: those of killed requests, and those that a restore has left behind.
    async fn delete_orphans(
        &self,
        shard: &Shard,
        Pass { objects, needless_before, began, uploads, .. }: &Pass,
    ) -> Answer<()> {
        let catalog = shard.state.catalog();
        let resumed_ms = catalog.file_store().map_or(0, |setting| setting.owner.1);
        let is_needless = |upload: &Upload| match upload.timeline == self.node.timeline() {
            true => upload.began_ms < earlier(*began, 2 * UPLOAD_TIME_MAX).min(*needless_before).millis(),
            // The archive may have moments of that timeline up to the restore.
            false => upload.began_ms < resumed_ms && resumed_ms < needless_before.millis(),
        };
        let deleter = self.archive.deleter(objects).await?;
        let mut has_unattributed = false;
        for bucket in objects.buckets(shard.id).await? {
            for at in objects.uploads_in(shard.id, &bucket).await? {
                if uploads.binary_search(&at.upload.random).is_err() {
                    let is_deleted = is_needless(&at.upload) && deleter.delete(at).await?;
                    has_unattributed |= !is_deleted && at.upload.document.is_none();
                }
            }
        }
        let is_outdated = read_rows(shard, file_notes::has_unattributed).await? == Some(!has_unattributed);
        if is_outdated || lacks_note(shard, objects).await? {
            self.node.log(shard, RepeatableEffect::NoteFiles(FileNote::Unattributed(has_unattributed))).await?;
        }
        Ok(())
    }

    pub(super) fn delete_erased_files(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let service = self.clone();
        let new_job = move |shard| ErasedFiles { service: service.clone(), shard, store: None, after: VersionId::ZERO };
        self.node.maintain_shard(Duty::DeleteErasedFiles, shard, POLL, new_job)
    }

    /// Deletes the files of the first erasure after a version. Returns the version of that erasure, if there is one.
    async fn delete_erased(&self, shard: &Shard, after: VersionId) -> Answer<Option<VersionId>> {
        let span = (after, VersionId::last_of(shard.state.progress().resolved));
        let Some(next) = read_rows(shard, move |rows| erasure::between(rows, span, 1, Direction::Forward)).await?.pop()
        else {
            return Ok(None);
        };
        let mut files = files_in(shard, attachment::of_document(&(next.collection, next.key)));
        while let Some(file) = files.try_next().await? {
            let objects = self.store().await?;
            objects.check().await?;
            self.unless_erased(shard, &objects, file).await?;
        }
        Ok(Some(next.version))
    }

    /// Whether the store still has erased files of one document, or of any.
    pub(crate) async fn has_erased(&self, at: Option<&Address>) -> Answer<bool> {
        for shard in self.node.shards() {
            let lives = shard.state.lives().map_err(|error| storage_problem(&error))?;
            let of_document = |at: &Address| {
                Vec::from_iter(
                    lives.of(&at.collection).iter().map(|life| attachment::of_document(&(life.id, at.key.clone()))),
                )
            };
            let ranges = at.map_or_else(|| vec![attachment::all()], of_document);
            let mut files = stream::select_all(ranges.into_iter().map(|range| files_in(shard, range)));
            while let Some(file) = files.try_next().await? {
                if self.is_erased(shard, &file).await? {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

/// The address of a document, if its collection is shared.
pub(super) fn shared_address(shard: &Shard, id: &DocumentId) -> Option<Address> {
    let catalog = shard.state.catalog();
    catalog.address_of(id).filter(|at| catalog.collection(&at.collection).is_some_and(|known| known.shared().is_some()))
}

async fn head_of(shard: &Shard, file: &StoredFile) -> Answer<Option<VersionId>> {
    let (collection, key) = file.document.clone();
    read_rows(shard, move |rows| Ok(read::head(rows, collection, &key)?.map(|head| head.version))).await
}
