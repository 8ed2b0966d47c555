//! Uploads own files, downloads those of eager collections, and deletes files with their documents.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::{join, join4};
use skerry_api::attachments::{Answer, FileId, Naming, copy, is_damaged};
use skerry_api::tasks::{Instant, sleep, sleep_until};
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Consistency, SCAN_LIMIT_MAX, Scan};
use tokio::sync::broadcast::error::RecvError;

use super::Files;
use super::index::{Direction, Entry, is_large, of_document};
use super::limits::{FAILURE_PAUSE, INQUIRY_EVERY, REVIEW_EVERY, REVIEW_PAUSE_MIN};
use super::local::failed;
use super::remote::CoreFile;
use crate::keys::attachment::FileState;
use crate::replica::attachments::Standing;
use crate::sync;

impl Files {
    pub(super) async fn run(self: Arc<Self>) {
        let all = async {
            drop(self.forget_vanished().await);
            // An edge without files pays nothing for them.
            drop(
                self.index
                    .subscribe()
                    .wait_for(|index| !index.files.is_empty() || !self.options.eager.is_empty())
                    .await,
            );
            let queues = |direction| join(self.work((direction, false)), self.work((direction, true)));
            join4(self.follow_documents(), self.follow_erasures(), queues(Direction::Up), queues(Direction::Down)).await
        };
        self.edge.owner.stopped().run_until_cancelled(Box::pin(all)).await;
    }

    async fn work(self: &Arc<Self>, queue: (Direction, bool)) {
        let (mut index, mut link) = (self.index.subscribe(), self.edge.link.clone());
        while link.wait_for(|link| link.connected).await.is_ok() {
            let next = index.borrow_and_update().next(queue);
            let due = next.as_ref().map_or_else(|| Instant::now() + REVIEW_EVERY, |(_, job)| job.due);
            let Some((file, job)) = next.filter(|_| due <= Instant::now()) else {
                tokio::select! {
                    biased;
                    _ = index.changed() => continue,
                    () = sleep_until(due) => continue,
                }
            };
            let outcome = if queue.0 == Direction::Up { self.upload(&file).await } else { self.download(&file).await };
            tracing::debug!(at = %file.at, name = %file.name, ?outcome, "an attempt to transfer a file has ended");
            let (has_failed, now) = (outcome.is_err(), self.now());
            self.index.send_modify(|index| {
                index.finish(&file, &job, outcome.map_err(|problem| problem.about(&file.at).detail), now)
            });
            if has_failed {
                sleep(FAILURE_PAUSE).await;
            }
        }
    }

    /// Uploads each unsent file that the core takes now. One that fails holds up no other, unless the core is unavailable.
    pub(crate) async fn upload_all(self: &Arc<Self>) -> Answer<()> {
        let mut result = self.serve_copy_requests(true).await;
        let now = self.now();
        let unsent = Vec::from_iter(
            self.index.borrow().files.values().filter(|entry| entry.is_unsent(now)).map(|entry| entry.row.file.clone()),
        );
        for file in unsent {
            match self.upload(&file).await.map_err(|problem| problem.about(&file.at)) {
                Err(problem) if problem.kind == ProblemKind::Unavailable => return Err(problem),
                uploaded => result = result.and(uploaded.map(drop)),
            }
        }
        result
    }

    /// Returns `false` while the core does not name the file.
    async fn upload(self: &Arc<Self>, file: &FileId) -> Answer<bool> {
        let _turn = self.uploads[usize::from(is_large(file))].acquire().await;
        let now = self.now();
        let Some(timeline) = now.timeline.filter(|_| self.entry(file).is_some_and(|entry| entry.is_unsent(now))) else {
            return Ok(true);
        };
        let update = |change: &dyn Fn(&mut Entry)| {
            self.index.send_modify(|index| index.files.get_mut(file).into_iter().for_each(change))
        };
        // Read before the offer, because a change that names the file may be accepted meanwhile.
        let before = self.standing(file).await?;
        let progress = |bytes| update(&|entry| (entry.sent_bytes, entry.is_abandoned) = (bytes, false));
        match Box::pin(copy(
            &file.name,
            (&self.file(file.clone()), &CoreFile(self, file)),
            Naming::Earlier(timeline),
            &progress,
        ))
        .await
        {
            Ok(()) => {
                let Some(held) = self.hold(file).await else { return Ok(true) };
                self.store(&held, FileState::Sent(timeline)).await?;
                Ok(self.now().timeline == Some(timeline))
            }
            Err(problem) if problem.is_erased() => self.remove_if(file, &|_| true).await.map(|()| true),
            // Only old versions name it, and nobody could mend it.
            Err(problem) if is_damaged(&problem) && before == Standing::Unnamed => self
                .remove_if(file, &|entry| entry.written < Some(now.instant))
                .await
                .map(|()| self.entry(file).is_none()),
            Err(problem) if matches!(problem.kind, ProblemKind::DocumentNotFound | ProblemKind::CollectionNotFound) => {
                self.give_up(file, before).await
            }
            // The writer has lost his right, and has discarded the change that named the file.
            Err(problem) if problem.kind == ProblemKind::NotAllowed && before == Standing::Unnamed => {
                self.give_up(file, before).await
            }
            Err(problem) => Err(problem),
        }
    }

    /// Stops counting a file that the core does not take as unsent, unless a change names it. `before` is its standing at the offer.
    async fn give_up(&self, file: &FileId, before: Standing) -> Answer<bool> {
        let after = self.standing(file).await?;
        let is_abandoned = before != Standing::Changing && after != Standing::Changing;
        self.index.send_modify(|index| {
            index.files.get_mut(file).into_iter().for_each(|entry| entry.is_abandoned = is_abandoned)
        });
        self.remove_if(file, &|entry| entry.is_needless(after, self.now())).await.map(|()| false)
    }

    /// Forgets the files whose blobs have vanished while the edge was stopped, so that they are fetched again. An unsent file stays,
    /// and its upload reports the damage.
    async fn forget_vanished(&self) -> Answer<()> {
        let mut present = BTreeSet::new();
        present.extend(self.blobs().await?.names().await.map_err(failed)?);
        let now = self.now();
        let has_vanished = |entry: &Entry| {
            entry.written.is_none() && entry.is_complete() && !entry.is_unsent(now) && !present.contains(&entry.blob)
        };
        let files = Vec::from_iter(
            self.index.borrow().files.values().filter(|it| has_vanished(it)).map(|it| it.row.file.clone()),
        );
        for file in files {
            self.remove_if(&file, &has_vanished).await?;
        }
        Ok(())
    }

    /// Returns `false` while the core lacks the file.
    async fn download(&self, file: &FileId) -> Answer<bool> {
        if self.entry(file).is_some_and(|entry| entry.is_complete())
            || matches!(self.standing(file).await?, Standing::Unnamed | Standing::Erased)
        {
            return Ok(true);
        }
        // Eager files that evicted each other would be downloaded for ever.
        let list = match self.open(file, |other| !self.options.eager.contains(&other.at.collection)).await {
            Err(problem) if problem.is_attachment_pending() || problem.kind == ProblemKind::DocumentNotFound => {
                return Ok(false);
            }
            list => list?,
        };
        let blob = self.entry(file).ok_or_else(|| self.cache_full())?.blob;
        for part in file.name.parts() {
            self.fetch(file, &list, part).await?.1?;
        }
        match self.hold(file).await.filter(|held| held.entry.blob == blob && !held.entry.is_complete()) {
            Some(held) => self.complete(&held, FileState::Cached).await.map(|()| true),
            None => Ok(false),
        }
    }

    /// A sent file is kept after its document has left this edge, and no feed would tell of that document's erasure.
    pub(crate) async fn delete_erased(&self) -> Result<(), sync::Error> {
        let now = self.now();
        let is_kept = |entry: &&Entry| entry.is_kept(now) && Some(entry.row.state) == now.timeline.map(FileState::Sent);
        let (kept, mut unnamed) = (
            Vec::from_iter(self.index.borrow().files.values().filter(is_kept).map(|entry| entry.row.file.clone())),
            Vec::new(),
        );
        for file in &kept {
            if unnamed.last() != Some(&file.at) && self.standing(file).await == Ok(Standing::Unnamed) {
                unnamed.push(file.at.clone());
            }
        }
        let erased = self.edge.exchange.erased_among(&unnamed).await?;
        for file in kept.iter().filter(|file| erased.contains(&file.at)) {
            if let Err(problem) = self.remove_if(file, &|_| true).await {
                tracing::warn!(%problem, "an erased attachment remains; trying again later");
            }
        }
        Ok(())
    }

    async fn follow_erasures(&self) {
        let mut link = self.edge.link.clone();
        while link.wait_for(|link| link.connected).await.is_ok() {
            // The sync reports a core that does not answer.
            drop(self.delete_erased().await);
            tokio::select! {
                biased;
                _ = link.wait_for(|link| !link.connected) => {}
                () = sleep(INQUIRY_EVERY) => {}
            }
        }
    }

    async fn follow_documents(&self) {
        let (mut changes, mut counts, mut link) =
            (self.edge.owner.changes(), self.edge.owner.counts(), self.edge.link.clone());
        let (mut due, mut earliest, mut reviewed) = (Instant::now(), Instant::now(), None);
        let mut index = self.index.subscribe();
        loop {
            // Until there is a file to look after, writes need not wake this task.
            if self.options.eager.is_empty() {
                drop(index.wait_for(|index| !index.files.is_empty() || !index.jobs.is_empty()).await);
            }
            // No event names the documents that these concern.
            let state =
                Some((self.now().timeline, self.edge.reader.known().catalog, counts.borrow_and_update().stranded));
            let done = tokio::select! {
                biased;
                () = sleep_until(if state == reviewed { due } else { earliest }) => {
                    let done = self.review_all().await;
                    (due, earliest, reviewed) = (Instant::now() + REVIEW_EVERY, Instant::now() + REVIEW_PAUSE_MIN, state);
                    done
                }
                changed = changes.recv() => match changed {
                    Ok(at) => self.review_document(at).await,
                    Err(RecvError::Lagged(_)) => {
                        reviewed = None;
                        continue;
                    }
                    Err(RecvError::Closed) => return,
                },
                Ok(()) = counts.changed() => continue,
                Ok(()) = link.changed() => {
                    self.index.send_modify(|index| index.jobs.values_mut().for_each(|job| job.due = job.since));
                    continue;
                }
            };
            if let Err(problem) = done {
                tracing::warn!(%problem, "attachments were not compared with their documents");
                reviewed = None;
            }
        }
    }

    async fn review_document(&self, at: Address) -> Answer<()> {
        let files = of_document(&self.index.borrow().files, &at);
        self.review(files).await?;
        if self.options.eager.contains(&at.collection) {
            let (reader, document) = (self.edge.reader.clone(), at.clone());
            let (view, now) =
                (self.edge.owner.read(move || reader.view(&document)).await.transpose()?.flatten(), self.now());
            self.index.send_modify(|index| index.want(&at, view.as_ref().map_or(&[], |view| view.bytes()), now));
        }
        Ok(())
    }

    async fn review(&self, files: Vec<FileId>) -> Answer<()> {
        for file in files {
            let (standing, now) = (self.standing(&file).await?, self.now());
            if self.entry(&file).is_some_and(|entry| entry.is_unsent(now)) {
                self.index.send_modify(|index| {
                    // Only the next offer can tell.
                    index.files.get_mut(&file).into_iter().for_each(|entry| entry.is_abandoned = false);
                    index.schedule(file.clone(), Direction::Up, now);
                });
            }
            self.remove_if(&file, &|entry| entry.is_needless(standing, now)).await?;
            self.store_running_time(&file).await?;
        }
        Ok(())
    }

    async fn review_all(&self) -> Answer<()> {
        let files = self.index.borrow().files.keys().cloned().collect();
        self.review(files).await?;
        self.trim().await?;
        if self.edge.disk.check().is_err() {
            self.evict_oldest().await?;
        }
        for collection in &self.options.eager {
            let mut cursor = Some(None);
            while let Some(after) = cursor {
                let scan = Scan {
                    prefix: String::new(),
                    limit: SCAN_LIMIT_MAX,
                    cursor: after,
                    consistency: Consistency::Local,
                };
                let (reader, name, now) = (self.edge.reader.clone(), collection.clone(), self.now());
                // The collection may not exist yet.
                let Some(Ok(page)) = self.edge.owner.read(move || reader.scan(&name, &scan)).await else { break };
                for listed in page.documents {
                    self.index.send_modify(|index| {
                        index.want(
                            &Address { collection: collection.clone(), key: listed.key },
                            listed.view.bytes(),
                            now,
                        )
                    });
                }
                cursor = page.cursor.map(Some);
            }
        }
        Ok(())
    }
}
