//! Deletes the files that nothing needs, on the leader of their shard.
//!
//! An unnamed file stays while old versions can be read, while an offline edit or a linked cluster can bring its name back, and while
//! the archive can restore a moment before it lost its name. An erased file goes at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::node::maintenance::{Duty, Job, RunsOn, Schedule, Step};
use crate::node::refused::Refused;
use crate::shard::catalog::attachments::FileStore;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use skerry_api::attachments::Answer;
use skerry_channel::authority::Scope;
use skerry_model::attachment::Attachment;
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_model::{DocumentKey, Scn, VersionId};
use skerry_store::Direction;

use super::limits::{COLLECTION_PAUSE_MAX, COLLECTIONS_PER_LISTING, FILES_STEP, POLL, UPLOAD_TIME_MAX};
use super::naming::{FileUser, NEWEST, was_named};
use super::objects::Objects;
use super::{AttachmentService, files_in, read_rows};
use crate::node::Shard;
use crate::node::steps::known;
use crate::shard::keys::attachment::{self, FileChange, FileState, StoredFile, Upload};
use crate::shard::keys::erasure;
use crate::shard::read;
use crate::shard::transaction::earlier;

/// What one pass over the files of a shard knows.
struct Pass {
    objects: Objects,
    /// Nothing needs a file that has been unnamed since before this SCN.
    needless_before: Scn,
    /// The same in a shared collection, where time counts only as far as the writes of all linked clusters have arrived.
    shared_needless_before: Scn,
    /// The names in the documents that linked clusters could not merge.
    stranded: BTreeSet<(DocumentKey, Attachment)>,
}

struct UnusedFiles {
    service: AttachmentService,
    shard: Arc<Shard>,
    passes: u64,
}

impl Job for UnusedFiles {
    fn step(&mut self) -> BoxFuture<'_, Result<Step, Refused>> {
        Box::pin(async move {
            if self.shard.state.catalog().file_store().is_some() {
                let lists_store = self.passes.is_multiple_of(COLLECTIONS_PER_LISTING);
                self.passes += 1;
                self.service.collect(&self.shard, lists_store).await?;
            }
            Ok(Step::Done)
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
        let schedule = Schedule { duty: Duty::DeleteUnusedFiles, runs_on: RunsOn::Leader(Arc::clone(shard)), pause };
        let service = self.clone();
        let shard = Arc::clone(shard);
        self.node.maintain(schedule, move || UnusedFiles {
            service: service.clone(),
            shard: Arc::clone(&shard),
            passes: 0,
        })
    }

    async fn collect(&self, shard: &Shard, lists_store: bool) -> Answer<()> {
        let (retention, now) = (self.documents.retention, Scn::at_millis(self.node.clock().now_ms()));
        let window = retention.history.saturating_add(retention.read).saturating_add(retention.rejoin_window);
        let mut needless_before = earlier(now, window);
        if self.archive.url().await?.is_some() {
            needless_before = needless_before.min(self.archive.oldest_backup().await?.unwrap_or(Scn::ZERO));
        }
        let arrived = Scn::at_millis(self.links.read_up_to_ms()?.min(now.millis()));
        let pass = Pass {
            objects: self.objects(shard.id).await?,
            needless_before,
            shared_needless_before: needless_before.min(earlier(arrived, window)),
            stranded: self.stranded_names().await?,
        };
        self.node.read_index(shard).await?;
        let mut files = files_in(shard, attachment::all());
        let mut uploads = Vec::new();
        let mut outcome = Ok(());
        while let Some(file) = files.try_next().await? {
            uploads.push(file.upload.random);
            let key = file.document.1.clone();
            match self.review(shard, &pass, file).await {
                Err(problem) if problem.kind != ProblemKind::Unavailable => {
                    tracing::warn!(%key, %problem, "an attachment may be unused");
                    outcome = outcome.and(Err(problem));
                }
                reviewed => reviewed?,
            }
        }
        uploads.sort_unstable();
        if lists_store {
            self.delete_orphans(&pass, &uploads, now).await?;
        }
        outcome
    }

    async fn stranded_names(&self) -> Answer<BTreeSet<(DocumentKey, Attachment)>> {
        let (mut names, mut after) = (BTreeSet::new(), None);
        loop {
            let page = self.links.stranded(after, FILES_STEP).await?;
            let Some((last, _)) = page.last() else { return Ok(names) };
            after = Some(*last);
            for (_, document) in &page {
                let named = document.content.iter().flat_map(|view| Attachment::named_in(view.bytes()));
                names.extend(named.map(|name| (document.at.key.clone(), name)));
            }
        }
    }

    async fn review(&self, shard: &Shard, pass: &Pass, file: StoredFile) -> Answer<()> {
        let Some(file) = self.unless_erased(shard, &pass.objects, file).await? else { return Ok(()) };
        let (id, name, head) = (&file.document, file.name, head_of(shard, &file).await?);
        let is_named =
            pass.stranded.contains(&(id.1.clone(), name)) || self.is_named(shard, FileUser::Core, id, name).await?;
        let shared = shared_address(shard, &file);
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
                } else if since < needless_before {
                    return self.delete(shard, &pass.objects, file, head).await;
                } else {
                    FileState::Unnamed { since, head }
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
    async fn delete_orphans(
        &self,
        Pass { objects, needless_before, .. }: &Pass,
        with_rows: &[u64],
        now: Scn,
    ) -> Answer<()> {
        let resumed_ms = objects.setting.owner.1;
        let is_needless = |upload: &Upload| match upload.timeline == self.node.timeline() {
            true => upload.began_ms < earlier(now, 2 * UPLOAD_TIME_MAX).min(*needless_before).millis(),
            // The archive may have moments of that timeline up to the restore.
            false => {
                self.may_delete(objects, upload)
                    && upload.began_ms < resumed_ms
                    && resumed_ms < needless_before.millis()
            }
        };
        for bucket in objects.buckets().await? {
            for upload in objects.uploads_in(&bucket).await? {
                if with_rows.binary_search(&upload.random).is_err() && is_needless(&upload) {
                    objects.delete(&upload).await?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn delete_erased_files(&self, shard: &Arc<Shard>) -> BoxFuture<'static, ()> {
        let schedule =
            Schedule { duty: Duty::DeleteErasedFiles, runs_on: RunsOn::Leader(Arc::clone(shard)), pause: POLL };
        let service = self.clone();
        let shard = Arc::clone(shard);
        self.node.maintain(schedule, move || ErasedFiles {
            service: service.clone(),
            shard: Arc::clone(&shard),
            store: None,
            after: VersionId::ZERO,
        })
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

/// The document of a file, if its collection is shared.
fn shared_address(shard: &Shard, StoredFile { document: (id, key), .. }: &StoredFile) -> Option<Address> {
    let catalog = shard.state.catalog();
    let (name, _) = catalog.collection_by_id(*id).filter(|(_, known)| known.shared().is_some())?;
    Some(Address { collection: name.clone(), key: key.clone() })
}

async fn head_of(shard: &Shard, file: &StoredFile) -> Answer<Option<VersionId>> {
    let (collection, key) = file.document.clone();
    read_rows(shard, move |rows| Ok(read::head(rows, collection, &key)?.map(|head| head.version))).await
}
