//! Copies files between linked clusters. On the side that connects, the leader of shard 0 follows the feed of complete files of each
//! side, and offers them to the other. A file may so arrive before or after its document.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;

use futures::future::BoxFuture;
use skerry_api::attachments::{
    Answer, FileCall, FileCursor, FileEnd, FileId, FileReply, FileRequest, LinkedCall, Naming, copy, unavailable,
};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{ClusterId, CollectionName, Nonce, Scn, cbor};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::collect::shared_address;
use super::limits::{LINK_LAG_REPEATED_EVERY, LINK_LAG_TOLERATED, LINK_RETRY_PAUSE, POLL};
use super::transfer::FileUser;
use super::{AttachmentService, read_rows};
use crate::archive::limits::FILES_STEP;
use crate::links::limits::LINK_POLL;
use crate::links::wire::{Connection, Target};
use crate::shard::catalog::Catalog;
use crate::shard::compat::unproven::WriterHash;
use crate::shard::format::Format;
use crate::shard::keys::attachment;
use crate::shard::keys::attachment::StoredFile;
use crate::shard::keys::file_notes::{self, FileNote};
use crate::shard::log_effect::RepeatableEffect;

/// One side of a link with the cluster `other`.
#[derive(Clone, Copy)]
struct Side<'a> {
    service: &'a AttachmentService,
    other: ClusterId,
    /// `None` for this cluster.
    connection: Option<&'a Connection>,
}

impl Side<'_> {
    async fn call(self, call: LinkedCall) -> Answer<FileReply> {
        let Some(connection) = self.connection else { return self.service.serve_link(self.other, call).await };
        let call = FileCall::Linked { from: self.service.node.peers().founding().cluster, to: self.other, call };
        FileReply::decode(&connection.post_file(call.encode()).await?)
    }
}

/// Tells both sides of a link whether its files are behind in one direction.
#[derive(Default)]
struct LagReporter {
    /// Since when files wait.
    behind_since: Option<Instant>,
    /// The last report that both sides have got.
    told: Option<Option<String>>,
    told_at: Option<Instant>,
}

impl LagReporter {
    /// An unchanged report is repeated, because a late one may have replaced it: from an earlier leader, or from the other cluster
    /// while that was still the side that connects.
    fn is_due(&self, reason: &Option<String>) -> bool {
        let is_tolerated = self.behind_since.is_some_and(|since| since.elapsed() < LINK_LAG_TOLERATED);
        let is_recent = self.told_at.is_some_and(|at| at.elapsed() < LINK_LAG_REPEATED_EVERY);
        !(is_tolerated || (is_recent && self.told.as_ref() == Some(reason)))
    }

    /// `reason` is `None` once all files are copied.
    async fn report(&mut self, source: Side<'_>, target: Side<'_>, reason: Option<String>) {
        self.behind_since = reason.as_ref().and(self.behind_since.or_else(|| Some(Instant::now())));
        if !self.is_due(&reason) {
            return;
        }
        let mut is_told = true;
        for (side, is_incoming) in [(source, false), (target, true)] {
            // An older cluster refuses the call.
            let told = side.call(LinkedCall::Lag { is_incoming, reason: reason.clone() }).await;
            is_told &= !told.is_err_and(|problem| problem.kind == ProblemKind::Unavailable);
        }
        self.told = is_told.then_some(reason);
        self.told_at = Some(Instant::now());
    }
}

struct LinkedFile<'a>(Side<'a>, &'a FileId);

impl FileEnd for LinkedFile<'_> {
    fn ask(&self, request: FileRequest) -> BoxFuture<'_, Answer<FileReply>> {
        Box::pin(self.0.call(LinkedCall::File(self.1.clone(), request)))
    }
}

async fn copy_with_proofs(file: &FileId, source: Side<'_>, target: Side<'_>) -> Answer<()> {
    copy(&file.name, (&LinkedFile(source, file), &LinkedFile(target, file)), Naming::Later, &drop).await?;
    let passed = match source.call(LinkedCall::Proofs(file.clone())).await {
        Ok(FileReply::Proofs(writers)) if !writers.is_empty() => {
            target.call(LinkedCall::TakeProofs(file.clone(), writers)).await
        }
        other => other,
    };
    match passed {
        // A cluster of release 0.4.0 knows no proofs.
        Err(problem) if problem.kind == ProblemKind::Malformed => Ok(()),
        passed => passed.map(drop),
    }
}

/// Files travel under the name of their collection. If one side still has a deleted collection of that name, it would delete them with it.
async fn check_same_collection(name: &CollectionName, source: Side<'_>, target: Side<'_>) -> Answer<()> {
    let of_source = source.call(LinkedCall::Birth(name.clone())).await;
    let of_target = target.call(LinkedCall::Birth(name.clone())).await;
    match (of_source, of_target) {
        (Ok(one), Ok(other)) if one == other => Ok(()),
        (Ok(_), Ok(_)) => Err(Problem::new(
            ProblemKind::CollectionNotFound,
            format!("one of the two clusters does not know the present collection {name} yet"),
        )),
        // A cluster of release 0.4.0 cannot tell.
        (Err(problem), _) | (_, Err(problem)) if problem.kind == ProblemKind::Malformed => Ok(()),
        (Err(problem), _) | (_, Err(problem)) => Err(problem),
    }
}

impl AttachmentService {
    pub(super) async fn serve_link(&self, other: ClusterId, call: LinkedCall) -> Answer<FileReply> {
        let round = self.links.round(other).map(|round| Some((round.timeline, round.number)))?;
        let start = FileCursor { round, after: vec![Scn::ZERO; self.node.shards().len()] };
        match call {
            LinkedCall::File(file, request) => self.serve(FileUser::Core, file, None, request).await,
            LinkedCall::Lag { is_incoming, reason } => {
                self.note_lag(other, is_incoming, reason).await.map(|()| FileReply::Written)
            }
            LinkedCall::Proofs(FileId { at, name }) => {
                let row = self.holder(FileUser::Core, at, None).await?.row(name).await?;
                Ok(FileReply::Proofs(row.iter().flat_map(StoredFile::proven_writers).map(|writer| writer.0).collect()))
            }
            LinkedCall::TakeProofs(FileId { at, name }, writers) => {
                let writers = Vec::from_iter(writers.into_iter().map(WriterHash));
                self.holder(FileUser::Core, at, None).await?.take_proofs(name, &writers).await?;
                Ok(FileReply::Written)
            }
            LinkedCall::Birth(name) => self.birth(&name).await.map(FileReply::Birth),
            LinkedCall::Feed(None) => Ok(FileReply::Feed(Vec::new(), start)),
            LinkedCall::Feed(Some(cursor)) => self.feed(if cursor.round == round { cursor } else { start }).await,
        }
    }

    /// A file is stored by the catalog of its own shard, so all shards must agree.
    async fn birth(&self, name: &CollectionName) -> Answer<Option<Nonce>> {
        let birth_in = |catalog: Arc<Catalog>| Some(catalog.collection(name)?.shared()?.birth.digest());
        let newest = birth_in(self.node.newest_catalog().await?);
        let is_settled = self.node.shards().iter().all(|shard| birth_in(shard.state.catalog()) == newest);
        is_settled.then_some(newest).ok_or_else(|| unavailable(format!("the collection {name} is changing")))
    }

    /// Notes why the files of a link are behind in one direction, so that every node can report it.
    async fn note_lag(&self, cluster: ClusterId, is_incoming: bool, reason: Option<String>) -> Answer<()> {
        const REASON_CHARS_MAX: usize = 1_000;
        let reason = reason.map(|reason| reason.chars().take(REASON_CHARS_MAX).collect());
        let shard = self.node.catalog_shard();
        let known = read_rows(shard, move |rows| file_notes::link_lag(rows, cluster, is_incoming)).await?;
        if known == reason || shard.state.catalog().format < Format::CUSTODY {
            return Ok(());
        }
        self.node.log(shard, RepeatableEffect::NoteFiles(FileNote::LinkLag { cluster, is_incoming, reason })).await
    }

    async fn feed(&self, from: FileCursor) -> Answer<FileReply> {
        let (deadline, mut cursor, mut files) = (Instant::now() + LINK_POLL, from.clone(), Vec::new());
        loop {
            self.node.be_in_touch().await?;
            for (shard, after) in self.node.shards().iter().zip(&mut cursor.after) {
                let (position, most) = (*after, FILES_STEP - files.len());
                for (scn, document, name) in
                    read_rows(shard, move |rows| attachment::feed(rows, position, most)).await?
                {
                    files.extend(shared_address(shard, &document).map(|at| FileId { at, name }));
                    *after = scn;
                }
            }
            if cursor != from
                || Instant::now() >= deadline
                || self.node.ending().run_until_cancelled(sleep(POLL)).await.is_none()
            {
                return Ok(FileReply::Feed(files, cursor));
            }
        }
    }

    pub(super) async fn copy_over_links(self) {
        self.links.until_linked().await;
        let mut running = BTreeMap::new();
        loop {
            let wanted = self.links.file_targets();
            running.retain(|link, _| wanted.contains(link));
            for link in wanted {
                let start =
                    |is_pull| AbortOnDropHandle::new(tokio::spawn(self.clone().keep_copying(link.clone(), is_pull)));
                running.entry(link.clone()).or_insert_with(|| [true, false].map(start));
            }
            sleep(POLL).await;
        }
    }

    async fn keep_copying(self, (other, target): (ClusterId, Target), is_pull: bool) {
        // The link itself reports a target that cannot be used.
        let Ok(mut connection) = self.links.dial(target) else { return };
        let mut reported = None;
        let mut lag = LagReporter::default();
        loop {
            let [source, target] = [is_pull, !is_pull].map(|is_remote| Side {
                service: &self,
                other,
                connection: is_remote.then_some(&connection),
            });
            let Err(problem) = self.follow(source, target, &mut lag).await;
            // The link itself reports that the other cluster cannot be reached.
            if lag.behind_since.is_some() {
                lag.report(source, target, Some(problem.detail.clone())).await;
            }
            if reported.replace(problem.clone()).as_ref() != Some(&problem) {
                tracing::warn!(cluster = %other, %problem, "attachments are not copied over a link; trying again");
            }
            connection.turn_away();
            sleep(if problem.kind == ProblemKind::Unavailable { POLL } else { LINK_RETRY_PAUSE }).await;
        }
    }

    /// A file that fails holds up no others. But the stored cursor stays before it, and the next call begins there.
    async fn follow(&self, source: Side<'_>, target: Side<'_>, lag: &mut LagReporter) -> Answer<Infallible> {
        let (shard, other, is_pull) = (self.node.catalog_shard(), source.other, source.connection.is_some());
        let stored = read_rows(shard, move |rows| Ok(rows.get(&attachment::cursor_key(other, is_pull))?)).await?;
        let (mut target_round, mut cursor): (_, FileCursor) =
            stored.and_then(|row| cbor::decode(&row).ok()).unwrap_or_default();
        let mut failed = None;
        loop {
            let (_, FileCursor { round, .. }) = target.call(LinkedCall::Feed(None)).await?.feed()?;
            if round != target_round {
                (target_round, cursor) = (round, FileCursor::default());
            }
            let (files, next) = source.call(LinkedCall::Feed(Some(cursor))).await?.feed()?;
            // The files are copied in any case, because a restored collection may name those of the deleted one.
            for name in BTreeSet::from_iter(files.iter().map(|file| &file.at.collection)) {
                match check_same_collection(name, source, target).await {
                    Err(problem) if problem.kind == ProblemKind::Unavailable => return Err(problem),
                    checked => failed = failed.or(checked.err()),
                }
            }
            for file in &files {
                if lag.told.as_ref().is_none_or(Option::is_none) {
                    lag.report(source, target, Some("they are being copied".to_owned())).await;
                }
                match copy_with_proofs(file, source, target).await {
                    Err(problem) if problem.kind == ProblemKind::Unavailable => return Err(problem),
                    Err(problem) if !problem.is_erased() => failed = failed.or(Some(problem.about(&file.at))),
                    Ok(()) | Err(_) => {}
                }
            }
            cursor = next;
            if failed.is_none() && files.len() < FILES_STEP {
                lag.report(source, target, None).await;
            }
            match failed {
                Some(problem) if files.len() < FILES_STEP => return Err(problem),
                None if !files.is_empty() => {
                    let position = cbor::encode(&(target_round, &cursor)).into();
                    self.node.log(shard, RepeatableEffect::FileCursor { cluster: other, is_pull, position }).await?;
                }
                Some(_) | None => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unchanged_report_is_repeated() {
        let lag = LagReporter { behind_since: None, told: Some(None), told_at: Some(Instant::now()) };
        assert!(!lag.is_due(&None));
        sleep(LINK_LAG_REPEATED_EVERY).await;
        assert!(lag.is_due(&None));
    }
}
