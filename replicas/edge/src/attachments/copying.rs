//! Gives a document the files whose names a local write has copied from other documents.
//!
//! Each write *requests a copy* for the names that it adds, in its own commit. If this edge has the bytes, it attaches them to the document.
//! Otherwise it passes the request on to the core, which copies the file if the writer may read it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use skerry_api::attachments::{Answer, FileCall, FileId, Naming, copy};
use skerry_api::tasks::sleep;
use skerry_model::Timeline;
use skerry_model::problem::ProblemKind;

use super::Files;
use super::limits::{FAILURE_PAUSE, RETRY_PAUSES, REVIEW_EVERY, RUNNING_STEP_MS};
use crate::keys::attachment::{CopyRequest, FileState};
use crate::limits::KEPT_MS;
use crate::replica::attachments::Standing;

impl Files {
    pub(super) async fn follow_copy_requests(self: Arc<Self>) {
        let mut requests = self.edge.owner.copy_requests();
        let mut link = self.edge.link.clone();
        let mut verdicts = self.edge.owner.verdicts();
        let follow = async {
            loop {
                let is_connected = link.borrow_and_update().connected;
                if let Err(problem) = self.serve_copy_requests(is_connected).await {
                    tracing::warn!(%problem, "a copied attachment has not reached its document; trying again later");
                }
                let is_waiting = self.index.borrow().unsent_copy_requests > 0;
                if is_waiting {
                    sleep(FAILURE_PAUSE).await;
                }
                tokio::select! {
                    biased;
                    Ok(()) = requests.changed() => {}
                    Ok(()) = link.changed() => {}
                    Ok(()) = verdicts.changed(), if is_waiting => {}
                    () = sleep(if is_waiting { RETRY_PAUSES[1] } else { REVIEW_EVERY }) => {}
                }
            }
        };
        self.edge.owner.stopped().run_until_cancelled(Box::pin(follow)).await;
    }

    /// Serves each request from this edge's files, or sends it to the core. A request that fails holds up no other.
    pub(super) async fn serve_copy_requests(self: &Arc<Self>, is_connected: bool) -> Answer<()> {
        let _turn = self.copying.acquire().await;
        let now = self.now();
        let requests = self.edge.owner.run(|replica| replica.copy_requests()).await?;
        let is_sent = |request: &CopyRequest| request.sent_on.is_some() && request.sent_on == now.timeline;
        let (sent, unsent): (Vec<_>, Vec<_>) = requests.into_iter().partition(is_sent);
        let ran_ms = now.counted_ms.saturating_sub(self.aged_until_ms.load(Ordering::Relaxed));
        if ran_ms >= RUNNING_STEP_MS {
            self.aged_until_ms.store(now.counted_ms, Ordering::Relaxed);
            self.age(sent, ran_ms).await?;
        }
        let mut for_core = Vec::new();
        for CopyRequest { file, .. } in unsent {
            match self.keep_as_own(&file).await || self.copy_here(&file).await {
                true => self.store_copy_request(file, None).await?,
                false => for_core.push(file),
            }
        }
        let result = match now.timeline.filter(|_| is_connected) {
            Some(timeline) => self.send_all(&mut for_core, timeline).await,
            None => Ok(()),
        };
        let left = for_core.len() as u64;
        let error = result.as_ref().err().map(|problem| problem.detail.clone());
        self.index.send_if_modified(|index| {
            let has_changed = index.unsent_copy_requests != left || index.copy_error != error;
            index.unsent_copy_requests = left;
            index.copy_error = error;
            has_changed
        });
        result
    }

    /// A sent request stays until the edge has run for a day, because a restored core may need it again.
    async fn age(&self, sent: Vec<CopyRequest>, by_ms: u64) -> Answer<()> {
        for request in sent {
            let file = request.file.clone();
            let older = CopyRequest { ran_ms: request.ran_ms.saturating_add(by_ms), ..request };
            self.store_copy_request(file, (older.ran_ms < KEPT_MS + RUNNING_STEP_MS).then_some(older)).await?;
        }
        Ok(())
    }

    /// Leaves the files whose requests are still unsent. Stops if the core is unavailable.
    async fn send_all(&self, files: &mut Vec<FileId>, timeline: Timeline) -> Answer<()> {
        let mut result = Ok(());
        let mut rest = std::mem::take(files).into_iter();
        for file in rest.by_ref() {
            let sent = self.send_request(&file, timeline).await.map_err(|problem| problem.about(&file.at));
            let is_unavailable = sent.as_ref().is_err_and(|problem| problem.kind == ProblemKind::Unavailable);
            files.extend((sent != Ok(true)).then_some(file));
            result = result.and(sent.map(drop));
            if is_unavailable {
                break;
            }
        }
        files.extend(rest);
        result
    }

    /// Serves a request before its file is read, so that a writer finds a copied file at once.
    pub(super) async fn copy_if_requested(self: &Arc<Self>, file: &FileId) -> Answer<()> {
        let requested = file.clone();
        if self.lacks(file) && self.edge.owner.run(move |replica| replica.has_copy_request(&requested)).await? {
            self.copy_here(file).await;
        }
        Ok(())
    }

    /// A file that is arriving may be a copy that is under way, or that a crash has interrupted.
    fn lacks(&self, file: &FileId) -> bool {
        self.entry(file).is_none_or(|entry| entry.row.state == FileState::Arriving)
    }

    /// Makes sure that the edge uploads the document's file, if it has all parts. After a restore, the core may lack even a file
    /// that the edge has downloaded from it.
    async fn keep_as_own(&self, file: &FileId) -> bool {
        let Some(held) = self.hold(file).await else { return false };
        match held.entry.row.state {
            FileState::Unsent | FileState::Sent(_) => true,
            FileState::Arriving => false,
            FileState::Partial | FileState::Cached => {
                self.missing_parts(&held).await.is_ok_and(|missing| missing.is_empty())
                    && self.complete(&held, FileState::Unsent).await.is_ok()
            }
        }
    }

    /// Attaches the bytes that another document has at this edge. Returns whether it did.
    async fn copy_here(self: &Arc<Self>, file: &FileId) -> bool {
        let Ok(Some(source)) = self.find_source(file).await else { return false };
        let copied = copy(&file.name, (&self.file(source), &self.file(file.clone())), Naming::Later, &drop).await;
        if let Err(problem) = &copied {
            tracing::info!(%problem, "an attachment cannot be copied at this edge, so the core is asked to copy it");
            drop(self.remove_if(file, &|entry| !entry.is_complete()).await);
        }
        copied.is_ok()
    }

    /// Another document's file with the same name, of which this edge has all parts.
    async fn find_source(&self, file: &FileId) -> Answer<Option<FileId>> {
        let is_alike = |other: &&FileId| other.name == file.name && *other != file;
        let others = Vec::from_iter(self.index.borrow().files.keys().filter(is_alike).cloned());
        for other in others {
            // A file that a reader has fetched stays partial, even if it has all parts.
            if let Some(held) = self.hold(&other).await
                && (held.entry.is_complete() || self.missing_parts(&held).await?.is_empty())
            {
                return Ok(Some(other));
            }
        }
        Ok(None)
    }

    /// Returns `false` while the core lacks the change that names the file.
    async fn send_request(&self, file: &FileId, timeline: Timeline) -> Answer<bool> {
        // Read before the call, because the change may be accepted meanwhile.
        let standing = self.standing(file).await?;
        let call = FileCall::Copy { at: file.at.clone(), names: vec![file.name], naming: Naming::Earlier(timeline) };
        let request = match self.call_core(call).await {
            Ok(_) => Some(CopyRequest { file: file.clone(), sent_on: Some(timeline), ran_ms: 0 }),
            Err(problem) if problem.is_erased() => None,
            Err(problem) => match problem.kind {
                // A core of release 0.4.0 copies no files.
                ProblemKind::Malformed => None,
                ProblemKind::DocumentNotFound | ProblemKind::CollectionNotFound | ProblemKind::NotAllowed => {
                    match standing {
                        Standing::Changing => return Ok(false),
                        Standing::Named | Standing::Unnamed | Standing::Erased => None,
                    }
                }
                _ => return Err(problem),
            },
        };
        self.store_copy_request(file.clone(), request).await.map(|()| true)
    }

    async fn store_copy_request(&self, file: FileId, request: Option<CopyRequest>) -> Answer<()> {
        let stored = self.edge.owner.run(move |replica| {
            replica.store_copy_request(&file, request.as_ref());
            Ok(())
        });
        Ok(stored.await?)
    }
}
