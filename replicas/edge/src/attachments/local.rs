//! Stores the files of the application, and reads files through the cache.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::TryStreamExt as _;
use futures::future::BoxFuture;
use skerry_api::attachments::{
    self, Answer, FileEnd, FileId, FileReply, FileRequest, Parts, damaged, disk_problem, not_offered,
};
use skerry_model::Nonce;
use skerry_model::attachment::{Attachment, FileHasher, PART_BYTES, PartList};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};

use super::Files;
use super::blobs::Blobs;
use super::index::{Direction, Entry, weight};
use super::limits::RUNNING_STEP_MS;
use super::remote::CoreFile;
use crate::keys::attachment::{FileState, StoredFile};
use crate::limits::KEPT_MS;
use crate::replica::attachments::Standing;

/// A file at an edge, as one end of a transfer.
pub struct EdgeFile {
    files: Arc<Files>,
    file: FileId,
    list: OnceCell<PartList>,
}

impl FileEnd for EdgeFile {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        let Self { files, file, .. } = self;
        let list = move || {
            self.list.get_or_try_init(async || {
                files.copy_if_requested(file).await?;
                files.open(file, |_| true).await
            })
        };
        Box::pin(async move {
            match request {
                FileRequest::List => Ok(FileReply::Bytes(list().await?.0.clone())),
                FileRequest::Read { part, from, bytes } => {
                    Ok(FileReply::excerpt(&files.part(file, list().await?, part).await?, from, bytes))
                }
                FileRequest::Offer(list, _) => files.offer(file, list).await.map(FileReply::Missing),
                FileRequest::Write(part, bytes) => {
                    files.entry(file).ok_or_else(not_offered)?.row.list.verify_part(&file.name, part, &bytes)?;
                    let write = || async {
                        files
                            .write(files.hold(file).await.as_ref().ok_or_else(not_offered)?.entry.blob, part, &bytes)
                            .await
                    };
                    files.touch(file);
                    let written = files.making_room(write).await;
                    if written.as_ref().is_err_and(|problem| problem.kind == ProblemKind::DiskFull) {
                        files.remove_if(file, &|entry| entry.row.state == FileState::Arriving).await?;
                    }
                    written.map(|()| FileReply::Written)
                }
            }
        })
    }
}

/// An entry, and the turn to use it.
pub(super) struct Held {
    pub(super) entry: Entry,
    _turn: OwnedSemaphorePermit,
}

/// A blob that has no row yet. It is deleted if its request fails or is cancelled.
struct Loose<'a>(&'a Files, Option<Nonce>);

impl Drop for Loose<'_> {
    fn drop(&mut self) {
        if let Some(removing) = self.0.options.blobs.as_ref().zip(self.1).map(|(blobs, blob)| blobs.remove(blob)) {
            self.0.edge.owner.spawn(async { drop(removing.await) });
        }
    }
}

pub(super) fn failed(error: io::Error) -> Problem {
    disk_problem("the attachments of this edge", &error)
}

impl Files {
    pub(crate) fn file(self: &Arc<Self>, file: FileId) -> EdgeFile {
        EdgeFile { files: Arc::clone(self), file, list: OnceCell::new() }
    }

    pub(crate) async fn attach(&self, at: Address, mut parts: Parts<'_>) -> Answer<Attachment> {
        self.check_writable(&at)?;
        let (blob, mut hasher) = (Nonce::from_bytes(self.edge.random.id()), FileHasher::default());
        let mut loose = Loose(self, Some(blob));
        while let Some(bytes) = parts.try_next().await? {
            let part = hasher.add(&bytes)?;
            self.making_room(|| self.write(blob, part, &bytes)).await?;
        }
        let (name, list) = hasher.finish();
        let mut held = self.hold_or_add(&FileId { at, name }, &list, FileState::Arriving).await;
        self.blobs().await?.flush(blob).await.map_err(failed)?;
        loose.1 = None;
        let replaced = std::mem::replace(&mut held.entry.blob, blob);
        self.store(&held, FileState::Unsent).await?;
        loose.1 = Some(replaced);
        Ok(name)
    }

    fn check_writable(&self, at: &Address) -> Answer<()> {
        let known = self.edge.reader.known();
        known.collection(&at.collection).and_then(|_| known.check_right_to_write(at))
    }

    async fn offer(&self, file: &FileId, list: PartList) -> Answer<Vec<usize>> {
        self.check_writable(&file.at)?;
        list.verify(&file.name)?;
        let held = self.hold_or_add(file, &list, FileState::Arriving).await;
        let missing = self.missing_parts(&held).await?;
        if missing.is_empty() {
            self.complete(&held, FileState::Unsent).await
        } else {
            self.store(&held, FileState::Arriving).await
        }?;
        Ok(missing)
    }

    pub(super) async fn missing_parts(&self, held: &Held) -> Answer<Vec<usize>> {
        let mut missing = Vec::new();
        for part in held.entry.row.file.name.parts() {
            missing.extend(self.stored_part(held, part).await?.is_none().then_some(part));
        }
        Ok(missing)
    }

    /// The list of a file's parts. Gives the file a place in the cache, if it may evict enough others.
    pub(super) async fn open(&self, file: &FileId, may_evict: impl Fn(&FileId) -> bool) -> Answer<PartList> {
        if let Some(entry) = self.entry(file) {
            return Ok(entry.row.list);
        }
        let (list, now) = (attachments::list(&file.name, &CoreFile(self, file)).await?, self.now());
        let Some(rest) = self.options.cache_bytes.checked_sub(weight(file)).filter(|_| self.options.blobs.is_some())
        else {
            return Ok(list);
        };
        let evicted = self.index.borrow().beyond(rest, &self.options.eager, now);
        // The file of a document that this edge lacks could not leave with it.
        if evicted.iter().all(may_evict)
            && self.edge.disk.check().is_ok()
            && matches!(self.standing(file).await?, Standing::Named | Standing::Changing)
        {
            let held = self.hold_or_add(file, &list, FileState::Partial).await;
            self.store(&held, held.entry.row.state).await?;
            drop(held);
            self.evict(evicted).await?;
            self.trim().await?;
        }
        Ok(list)
    }

    async fn part(&self, file: &FileId, list: &PartList, part: usize) -> Answer<Bytes> {
        // A full disk does not stop a reader.
        self.fetch(file, list, part).await.map(|(bytes, _stored)| bytes)
    }

    /// A verified part, and whether the cache has it now.
    pub(super) async fn fetch(&self, file: &FileId, list: &PartList, part: usize) -> Answer<(Bytes, Answer<()>)> {
        let held = self.hold(file).await;
        self.touch(file);
        if let Some(held) = &held
            && let Some(bytes) = self.stored_part(held, part).await?
        {
            return Ok((bytes, Ok(())));
        }
        let bytes = CoreFile(self, file).part(part).await.map_err(|problem| match &held {
            Some(held) if held.entry.is_unsent(self.now()) => damaged(&format!(
                "part {part} of the file is damaged at this edge: remove its name from the document, or"
            )),
            Some(_) | None => problem,
        })?;
        list.verify_part(&file.name, part, &bytes)?;
        let stored = if let Some(held) = &held {
            self.write(held.entry.blob, part, &bytes).await
        } else {
            Err(self.cache_full())
        };
        Ok((bytes, stored))
    }

    fn touch(&self, file: &FileId) {
        let now_ms = self.edge.clock.now_ms();
        self.index.send_if_modified(|index| {
            index.files.get_mut(file).into_iter().for_each(|entry| entry.used_ms = now_ms);
            false
        });
    }

    pub(super) fn cache_full(&self) -> Problem {
        Problem::new(
            ProblemKind::DiskFull,
            format!("the file does not fit into the cache of {} bytes, or on the disk", self.options.cache_bytes),
        )
    }

    async fn stored_part(
        &self,
        Held { entry: Entry { blob, row, .. }, .. }: &Held,
        part: usize,
    ) -> Answer<Option<Bytes>> {
        let span = row.file.name.span(part);
        let bytes = self.blobs().await?.read(*blob, span.start, span.len()).await.map_err(failed)?;
        Ok(row.list.verify_part(&row.file.name, part, &bytes).is_ok().then_some(bytes))
    }

    async fn write(&self, blob: Nonce, part: usize, bytes: &Bytes) -> Answer<()> {
        // The database needs the last free space, and files fill a disk faster than the edge measures it.
        let disk = Arc::clone(&self.edge.disk);
        self.edge.owner.blocking(move || disk.look()).await.ok_or_else(|| self.edge.owner.not_queued())?;
        self.edge.disk.check().map_err(|shortage| {
            Problem::new(ProblemKind::DiskFull, format!("files are refused, because {shortage}"))
        })?;
        self.blobs().await?.write(blob, part * PART_BYTES, bytes.clone()).await.map_err(failed)
    }

    /// On a full disk, a new file takes the place of those that the core has, the least recently used first.
    async fn making_room<F: Future<Output = Answer<()>>>(&self, write: impl Fn() -> F) -> Answer<()> {
        loop {
            match write().await {
                Err(problem) if problem.kind == ProblemKind::DiskFull && self.evict_oldest().await? => {}
                written => return written,
            }
        }
    }

    /// Returns whether there was a file to evict.
    pub(super) async fn evict_oldest(&self) -> Answer<bool> {
        let now = self.now();
        let oldest = self
            .index
            .borrow()
            .files
            .values()
            .filter(|it| it.is_replaceable(now))
            .min_by_key(|it| it.used_ms)
            .map(|it| it.row.file.clone());
        let Some(oldest) = oldest else { return Ok(false) };
        self.evict(vec![oldest]).await.map(|()| true)
    }

    pub(super) async fn trim(&self) -> Answer<()> {
        let now = self.now();
        let evicted = self.index.borrow().beyond(self.options.cache_bytes, &self.options.eager, now);
        self.evict(evicted).await
    }

    async fn evict(&self, files: Vec<FileId>) -> Answer<()> {
        for file in files {
            self.remove_if(&file, &|entry| entry.is_replaceable(self.now())).await?;
        }
        Ok(())
    }

    pub(super) async fn remove_if(&self, file: &FileId, condition: &(dyn Fn(&Entry) -> bool + Sync)) -> Answer<()> {
        if self.entry(file).is_some_and(|entry| condition(&entry))
            && let Some(held) = self.hold(file).await.filter(|held| condition(&held.entry))
        {
            let (blob, file, index) = (held.entry.blob, file.clone(), self.index.clone());
            self.blobs().await?.remove(blob).await.map_err(failed)?;
            self.edge
                .owner
                .run(move |replica| {
                    replica.store_file(blob, None);
                    index.send_modify(|index| drop((index.files.remove(&file), index.jobs.remove(&file))));
                    Ok(())
                })
                .await?;
        }
        Ok(())
    }

    pub(super) async fn complete(&self, held: &Held, state: FileState) -> Answer<()> {
        self.blobs().await?.flush(held.entry.blob).await.map_err(failed)?;
        self.store(held, state).await
    }

    /// The owner changes row and index together, so a cancelled request cannot part them.
    pub(super) async fn store(&self, Held { entry, .. }: &Held, state: FileState) -> Answer<()> {
        let (now, index) = (self.now(), self.index.clone());
        let row = StoredFile { state, since_ms: now.ms, ran_ms: 0, ..entry.row.clone() };
        let entry = Entry {
            turn: Arc::clone(&entry.turn),
            written: Some(now.instant),
            ..Entry::new(entry.blob, row, now.counted_ms)
        };
        let stored = self.edge.owner.run(move |replica| {
            index.send_modify(|index| {
                if let Some(replaced) = index.files.insert(entry.row.file.clone(), entry.clone()) {
                    replica.store_file(replaced.blob, None);
                }
                replica.store_file(entry.blob, Some(&entry.row));
                if state == FileState::Unsent {
                    index.schedule(entry.row.file, Direction::Up, now);
                } else if entry.is_complete() && !entry.is_unsent(now) {
                    index.jobs.remove(&entry.row.file);
                }
            });
            Ok(())
        });
        Ok(stored.await?)
    }

    /// Stores how long a kept file has lasted, so that the count goes on after a restart.
    pub(super) async fn store_running_time(&self, file: &FileId) -> Answer<()> {
        let now = self.now();
        let is_due = |entry: &Entry| {
            entry.is_complete() && entry.row.ran_ms < KEPT_MS && entry.ran_ms(now) - entry.row.ran_ms >= RUNNING_STEP_MS
        };
        if self.entry(file).is_some_and(|entry| is_due(&entry))
            && let Some(held) = self.hold(file).await
        {
            let index = self.index.clone();
            let file = file.clone();
            let stored = self.edge.owner.run(move |replica| {
                index.send_modify(|index| {
                    if let Some(entry) = index.files.get_mut(&file) {
                        entry.row.ran_ms = entry.ran_ms(now);
                        entry.counted_ms = now.counted_ms;
                        replica.store_file(entry.blob, Some(&entry.row));
                    }
                });
                Ok(())
            });
            stored.await?;
            drop(held);
        }
        Ok(())
    }

    pub(super) fn entry(&self, file: &FileId) -> Option<Entry> {
        self.index.borrow().files.get(file).cloned()
    }

    pub(super) async fn hold(&self, file: &FileId) -> Option<Held> {
        let turn = self.entry(file)?.turn.acquire_owned().await.ok()?;
        self.entry(file)
            .filter(|entry| Arc::ptr_eq(&entry.turn, turn.semaphore()))
            .map(|entry| Held { entry, _turn: turn })
    }

    /// The row of a new entry is not stored yet.
    async fn hold_or_add(&self, file: &FileId, list: &PartList, state: FileState) -> Held {
        loop {
            let now = self.now();
            let row = StoredFile { file: file.clone(), list: list.clone(), state, since_ms: now.ms, ran_ms: 0 };
            self.index.send_modify(|index| {
                _ = index
                    .files
                    .entry(file.clone())
                    .or_insert_with(|| Entry::new(Nonce::from_bytes(self.edge.random.id()), row, now.counted_ms))
            });
            if let Some(held) = self.hold(file).await {
                return held;
            }
        }
    }

    pub(super) async fn standing(&self, file: &FileId) -> Answer<Standing> {
        let file = file.clone();
        Ok(self.edge.owner.run(move |replica| replica.standing(&file)).await?)
    }

    /// The first call deletes the blobs that a crash has left without a row.
    pub(super) async fn blobs(&self) -> Answer<&dyn Blobs> {
        let blobs = self
            .options
            .blobs
            .as_deref()
            .ok_or_else(|| Problem::new(ProblemKind::Refused, "this edge has no place for attachments"))?;
        if self.edge.owner.stopped().is_cancelled() {
            return Err(self.edge.owner.not_queued());
        }
        let tidy = || -> BoxFuture<'_, io::Result<()>> {
            // `collect` would add a sort to the module for browsers.
            let mut known = BTreeSet::new();
            known.extend(self.index.borrow().files.values().map(|entry| entry.blob));
            Box::pin(async move {
                for blob in blobs.names().await? {
                    if !known.contains(&blob) {
                        blobs.remove(blob).await?;
                    }
                }
                Ok(())
            })
        };
        self.is_tidy.get_or_try_init(tidy).await.map(|()| blobs).map_err(failed)
    }
}
