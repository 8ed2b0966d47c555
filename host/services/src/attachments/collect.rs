//! Deletes the files that nothing needs, on the leader of their shard.
//!
//! An unnamed file stays while old versions can be read, while an offline edit or a linked cluster can bring its name back, and while
//! the archive can restore a moment before it lost its name. An erased file goes at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use skerry_api::attachments::Answer;
use skerry_channel::authority::Scope;
use skerry_model::attachment::Attachment;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{DocumentKey, Scn, VersionId};
use skerry_store::{Direction, KeyRange};

use super::limits::{COLLECTION_PAUSE_MAX, COLLECTIONS_PER_LISTING, FILES_STEP, POLL, UPLOAD_TIME_MAX};
use super::naming::{FileUser, NEWEST, was_named};
use super::objects::Objects;
use super::{AttachmentService, files_in, read_rows};
use crate::node::Shard;
use crate::node::maintenance::{Duty, Job, Step};
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::catalog::attachments::FileStore;
use crate::shard::keys::attachment::{self, FileChange, FileState, StoredFile, Upload};
use crate::shard::keys::erasure;
use crate::shard::transaction::earlier;
use crate::shard::{DocumentId, read};

/// What one pass over the files of a shard knows.
struct Pass {
    objects: Objects,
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
            let lists_store = self.ended_passes.is_multiple_of(COLLECTIONS_PER_LISTING);
            self.ended_passes += 1;
            if lists_store {
                pass.uploads.sort_unstable();
                service.delete_orphans(&pass).await?;
            }
            pass.failure.map_or(Ok(Step::Done), |problem| Err(problem.into()))
        })
    }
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
    fn may_delete(&self, objects: &Objects, upload: &Upload) -> bool {
        [upload.timeline, objects.setting.owner.0].contains(&self.node.timeline())
    }

    pub(super) fn delete_unused_files(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let pause = self.documents.retention.history.clamp(POLL, COLLECTION_PAUSE_MAX);
        let service = self.clone();
        let new_job = move |shard| UnusedFiles { service: service.clone(), shard, pass: None, ended_passes: 0 };
        self.node.maintain_shard(Duty::DeleteUnusedFiles, shard, pause, new_job)
    }

    async fn begin_pass(&self, shard: &Shard) -> Answer<Pass> {
        let retention = self.documents.retention;
        let now = Scn::at_millis(self.node.clock().now_ms());
        let window = retention.history.saturating_add(retention.read).saturating_add(retention.rejoin_window);
        let mut needless_before = earlier(now, window);
        if self.archive.url().await?.is_some() {
            needless_before = needless_before.min(self.archive.oldest_backup().await?.unwrap_or(Scn::ZERO));
        }
        let arrived = Scn::at_millis(self.links.read_up_to_ms()?.min(now.millis()));
        Ok(Pass {
            objects: self.objects(shard.id).await?,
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
        let StoredFile { document: ref id, name, .. } = file;
        let head = head_of(shard, &file).await?;
        let is_named = pass.named_in_copies.contains(&(id.1.clone(), name))
            || self.is_in_document(shard, FileUser::Core, id, name).await?;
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
                } else if self.is_named(shard, FileUser::Core, id, name).await? {
                    // Work was listed during the pass.
                    FileState::InUse
                } else {
                    return self.delete(shard, &pass.objects, file, head).await;
                }
            }
            FileState::InUse | FileState::Deleting => from_now,
        };
        if state != file.state {
            self.change(shard, FileChange::Put(StoredFile { state, ..file })).await?;
        }
        Ok(())
    }

    /// Deletes an erased file, and finishes an interrupted deletion. Returns the row of a file that stays.
    async fn unless_erased(&self, shard: &Shard, objects: &Objects, file: StoredFile) -> Answer<Option<StoredFile>> {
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

    async fn delete(&self, shard: &Shard, objects: &Objects, file: StoredFile, head: Option<VersionId>) -> Answer<()> {
        if self.may_delete(objects, &file.upload)
            && let Some(row) =
                self.change(shard, FileChange::PutAt(StoredFile { state: FileState::Deleting, ..file }, head)).await?
            && row.state == FileState::Deleting
        {
            self.finish_deletion(shard, objects, row).await?;
        }
        Ok(())
    }

    pub(super) async fn finish_deletion(
        &self,
        shard: &Shard,
        objects: &Objects,
        row: StoredFile,
    ) -> Answer<Option<StoredFile>> {
        assert_eq!(row.state, FileState::Deleting);
        objects.delete(&row.upload).await?;
        self.change(shard, FileChange::Remove(row)).await
    }

    /// Deletes the uploads without a row: those of killed requests, and those that a restore has left behind.
    async fn delete_orphans(&self, Pass { objects, needless_before, began, uploads, .. }: &Pass) -> Answer<()> {
        let resumed_ms = objects.setting.owner.1;
        let is_needless = |upload: &Upload| match upload.timeline == self.node.timeline() {
            true => upload.began_ms < earlier(*began, 2 * UPLOAD_TIME_MAX).min(*needless_before).millis(),
            // The archive may have moments of that timeline up to the restore.
            false => {
                self.may_delete(objects, upload)
                    && upload.began_ms < resumed_ms
                    && resumed_ms < needless_before.millis()
            }
        };
        for bucket in objects.buckets().await? {
            for upload in objects.uploads_in(&bucket).await? {
                if uploads.binary_search(&upload.random).is_err() && is_needless(&upload) {
                    objects.delete(&upload).await?;
                }
            }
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
            let objects = self.objects(shard.id).await?;
            objects.check().await?;
            self.unless_erased(shard, &objects, file).await?;
        }
        Ok(Some(next.version))
    }

    /// Whether the store still has erased files of one document, or of any.
    pub(crate) async fn has_erased(&self, at: Option<&Address>) -> Answer<bool> {
        for shard in self.node.shards() {
            let only = at
                .map(|at| known(&shard.state.catalog(), &at.collection).map(|known| (known.id, at.key.clone())))
                .transpose()?;
            let mut files = files_in(shard, only.as_ref().map_or_else(attachment::all, attachment::of_document));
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
pub(super) fn shared_address(shard: &Shard, (id, key): &DocumentId) -> Option<Address> {
    let catalog = shard.state.catalog();
    let (name, _) = catalog.collection_by_id(*id).filter(|(_, known)| known.shared().is_some())?;
    Some(Address { collection: name.clone(), key: key.clone() })
}

async fn head_of(shard: &Shard, file: &StoredFile) -> Answer<Option<VersionId>> {
    let (collection, key) = file.document.clone();
    read_rows(shard, move |rows| Ok(read::head(rows, collection, &key)?.map(|head| head.version))).await
}
