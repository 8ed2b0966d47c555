//! Gives a document the files whose names a local write has copied from other documents.
//!
//! Each write *claims* the names that it adds, in its own commit. If this edge has the bytes, it attaches them to the document.
//! Otherwise it passes the claim on to the core, which copies the file if the writer may read it.

use std::sync::Arc;

use skerry_api::attachments::{Answer, FileCall, FileId, Naming, copy};
use skerry_api::tasks::sleep;
use skerry_model::Timeline;
use skerry_model::problem::ProblemKind;

use super::Files;
use super::limits::{FAILURE_PAUSE, RETRY_PAUSES, REVIEW_EVERY};
use crate::keys::attachment::{Claim, FileState};
use crate::limits::KEPT_MS;
use crate::replica::attachments::Standing;

impl Files {
    pub(super) async fn follow_claims(self: Arc<Self>) {
        let mut claims = self.edge.owner.claims();
        let mut link = self.edge.link.clone();
        let mut verdicts = self.edge.owner.verdicts();
        let follow = async {
            loop {
                let is_connected = link.borrow_and_update().connected;
                if let Err(problem) = self.settle_claims(is_connected).await {
                    tracing::warn!(%problem, "a copied attachment has not reached its document; trying again later");
                }
                let is_waiting = self.index.borrow().unsent_claims > 0;
                if is_waiting {
                    sleep(FAILURE_PAUSE).await;
                }
                tokio::select! {
                    biased;
                    Ok(()) = claims.changed() => {}
                    Ok(()) = link.changed() => {}
                    Ok(()) = verdicts.changed(), if is_waiting => {}
                    () = sleep(if is_waiting { RETRY_PAUSES[1] } else { REVIEW_EVERY }) => {}
                }
            }
        };
        self.edge.owner.stopped().run_until_cancelled(Box::pin(follow)).await;
    }

    /// Serves each claim from this edge's files, or sends it to the core. A claim that fails holds up no other.
    pub(super) async fn settle_claims(self: &Arc<Self>, is_connected: bool) -> Answer<()> {
        let _turn = self.claiming.acquire().await;
        let now = self.now();
        let mut unsent = 0;
        let mut result = Ok(());
        let mut timeline = now.timeline.filter(|_| is_connected);
        for claim in self.edge.owner.run(|replica| replica.claims()).await? {
            let is_sent = claim.sent_on.is_some() && claim.sent_on == now.timeline;
            if is_sent && now.ms < claim.sent_ms.saturating_add(KEPT_MS) {
                continue;
            }
            if is_sent || !self.lacks(&claim.file) || self.copy_here(&claim.file).await {
                self.store_claim(claim.file, None).await?;
                continue;
            }
            let Some(on) = timeline else {
                unsent += 1;
                continue;
            };
            let sent = self.send_claim(&claim.file, on).await.map_err(|problem| problem.about(&claim.file.at));
            unsent += u64::from(sent != Ok(true));
            timeline =
                timeline.filter(|_| !sent.as_ref().is_err_and(|problem| problem.kind == ProblemKind::Unavailable));
            result = result.and(sent.map(drop));
        }
        self.index.send_if_modified(|index| std::mem::replace(&mut index.unsent_claims, unsent) != unsent);
        result
    }

    /// Serves a claim before its file is read, so that a writer finds a copied file at once.
    pub(super) async fn copy_if_claimed(self: &Arc<Self>, file: &FileId) -> Answer<()> {
        let claimed = file.clone();
        if self.lacks(file) && self.edge.owner.run(move |replica| replica.has_claim(&claimed)).await? {
            self.copy_here(file).await;
        }
        Ok(())
    }

    /// A file that is arriving may be a copy that is under way, or that a crash has interrupted.
    fn lacks(&self, file: &FileId) -> bool {
        self.entry(file).is_none_or(|entry| entry.row.state == FileState::Arriving)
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
    async fn send_claim(&self, file: &FileId, timeline: Timeline) -> Answer<bool> {
        // Read before the call, because the change may be accepted meanwhile.
        let standing = self.standing(file).await?;
        let call = FileCall::Claim { at: file.at.clone(), names: vec![file.name], naming: Naming::Earlier(timeline) };
        let claim = match self.call_core(call).await {
            Ok(_) => Some(Claim { file: file.clone(), sent_on: Some(timeline), sent_ms: self.now().ms }),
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
        self.store_claim(file.clone(), claim).await.map(|()| true)
    }

    async fn store_claim(&self, file: FileId, claim: Option<Claim>) -> Answer<()> {
        let stored = self.edge.owner.run(move |replica| {
            replica.store_claim(&file, claim.as_ref());
            Ok(())
        });
        Ok(stored.await?)
    }
}
