//! Archives the logs of the shards that this node leads.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use skerry_model::Scn;
use skerry_model::archive::WhenFull;
use skerry_model::memory::Share;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::delegated::DelegatedUpload;
use super::segment::{Finished, SegmentWriter};
use super::store::Store;
use super::{ArchiveService, Error, Lag};
use crate::archive::limits::{ARCHIVE_GAP_AFTER, ARCHIVE_PAUSE, ARCHIVE_RETRY_PAUSE, SEGMENT_BYTES_MIN, STORE_TIMEOUT};
use crate::consensus::network::message::{Lane, Request, Response};
use crate::env::executor::compute;
use crate::node::Shard;
use crate::node::propose::Proposed;
use crate::shard::keys::archived::{self, ArchivedLog, EntryChain};
use crate::shard::read;
use crate::shard::record::Effect;

/// The state of a shard's archive at this node.
#[derive(Default)]
pub(super) struct ShardArchive {
    /// Since when something waits for the archive.
    waits_since: Mutex<Option<Instant>>,
    /// Somebody waits until the shard is archived up to this SCN.
    urgent: AtomicU64,
    /// Wakes the leader when `urgent` rises.
    woken: Notify,
    /// Why the last attempt failed.
    failed: Mutex<Option<String>>,
    delegated: DelegatedUpload,
}

/// What the archive still lacks of a shard.
struct Wanted {
    /// The shard must be archived up to this SCN.
    scn: Scn,
    /// The size of the entries that the archive lacks. The highest number if the archive has not begun.
    bytes: u64,
    /// Whether somebody waits for it.
    is_urgent: bool,
}

impl ArchiveService {
    /// All shards may make a segment at the same time.
    fn segment_bytes(&self) -> usize {
        let share = Share::Archive.bytes() / self.0.node.shards().len();
        self.0.options.segment_bytes.min(share.max(SEGMENT_BYTES_MIN))
    }

    /// Archives a shard that this node leads at once, up to an SCN. Does not wait for it. Returns why the last attempt
    /// failed.
    pub fn hurry(&self, shard: &Shard, scn: Scn) -> Option<String> {
        let archive = self.of(shard);
        archive.urgent.fetch_max(scn.bits(), Ordering::Relaxed);
        archive.woken.notify_one();
        archive.failed.lock().clone()
    }

    /// How far the archive is behind in a shard that this node leads. `None` if another node leads it, or if there is no
    /// archive.
    #[must_use]
    pub fn lag(&self, shard: &Shard) -> Option<Lag> {
        let is_archived = shard.raft.is_leader() && shard.state.catalog().archive.is_some();
        let wanted = is_archived.then(|| self.wanted(shard).ok())??;
        let since = *self.of(shard).waits_since.lock();
        let lag = |wanted: Wanted| Lag {
            time: since.map_or(Duration::ZERO, |at| at.elapsed()),
            bytes: wanted.bytes.min(shard.log.bytes()),
        };
        Some(wanted.map(lag).unwrap_or_default())
    }

    fn of(&self, shard: &Shard) -> &ShardArchive {
        &self.0.shards[usize::from(shard.id.get())]
    }

    /// Archives the log of a shard while this node leads it. Runs until the node stops.
    pub async fn archive_log(self, shard: Arc<Shard>) {
        let archive = self.of(&shard);
        loop {
            tokio::select! {
                biased;
                () = archive.woken.notified() => {}
                () = tokio::time::sleep(ARCHIVE_PAUSE) => {}
            }
            let Some(wanted) = self.wanted(&shard).unwrap_or_default().filter(|_| shard.raft.is_leader()) else {
                *archive.waits_since.lock() = None;
                continue;
            };
            let since = *archive.waits_since.lock().get_or_insert_with(Instant::now);
            let is_due = wanted.is_urgent || wanted.bytes >= self.segment_bytes() as u64;
            if !is_due && since.elapsed() < self.0.options.every {
                continue;
            }
            let done = self.archive_to(&shard, wanted.scn).await;
            *archive.failed.lock() = done.as_ref().err().map(ToString::to_string);
            match done {
                Ok(()) => *archive.waits_since.lock() = None,
                Err(error) => {
                    tracing::warn!(shard = %shard.id, %error, "the log is not archived; trying again");
                    tokio::time::sleep(ARCHIVE_RETRY_PAUSE).await;
                }
            }
        }
    }

    /// `None` if the archive has everything that clients have written to the cluster, or if there is no archive.
    fn wanted(&self, shard: &Shard) -> Result<Option<Wanted>, read::Error> {
        if shard.state.catalog().archive.is_none() {
            return Ok(None);
        }
        let archived = archived::read::<read::Error>(&shard.state.store())?;
        let lacks = |scn: Scn| archived.is_none_or(|archived| archived.scn < scn);
        let urgent = Scn::from_bits(self.of(shard).urgent.load(Ordering::Relaxed));
        let written = self.0.node.shards().iter().map(|shard| shard.state.progress().content);
        let wanted = Wanted {
            scn: written.fold(urgent, Scn::max),
            bytes: archived.map_or(u64::MAX, |archived| shard.log.bytes_after(archived.index)),
            is_urgent: urgent > Scn::ZERO && lacks(urgent),
        };
        Ok(Some(wanted).filter(|wanted| lacks(wanted.scn)))
    }

    /// Archives a shard that this node leads, at least up to an SCN.
    async fn archive_to(&self, shard: &Shard, scn: Scn) -> Result<(), Error> {
        self.0.node.follow_scn(shard, scn).await?;
        loop {
            let Some(url) = shard.state.catalog().archive.clone() else { return Ok(()) };
            let store = self.open(&url).await?;
            if let Some(fork) = self.fork_in_archive(&store, &url).await? {
                return Err(Error::Cluster(fork));
            }
            let archived = archived::read::<read::Error>(&shard.state.store())?;
            let to = match archived {
                Some(archived) if archived.scn >= scn => return Ok(()),
                Some(archived) => self.store_next(&store, shard, archived).await?,
                None => None,
            };
            let to = to.unwrap_or_else(|| {
                let progress = shard.state.progress();
                if let Some(archived) = archived {
                    let (from, to) = (archived.index + 1, progress.index);
                    self.0.gaps.fetch_add(1, Ordering::Relaxed);
                    tracing::error!(
                        shard = %shard.id, from, to, "no node has these log entries any more: the archive has a gap"
                    );
                }
                let (index, scn) = (progress.index, progress.scn);
                ArchivedLog { since: index, index, scn, chain: EntryChain::default(), bytes: 0 }
            });
            let effect = Effect::Archived { from: archived.map(|archived| archived.index), to };
            if let Proposed::Stale = self.0.node.propose(shard, effect).await? {
                tracing::debug!(shard = %shard.id, "another leader has archived the log meanwhile");
            }
        }
    }

    /// Stores the segment after `from`. If this node's log begins later, asks the other nodes. `None` if no node has the
    /// entries.
    async fn store_next(&self, store: &Store, shard: &Shard, from: ArchivedLog) -> Result<Option<ArchivedLog>, Error> {
        if let Some(to) = self.store_own(store, shard, from).await? {
            return Ok(Some(to));
        }
        let mut failed = None;
        for peer in self.0.node.members_now().into_keys().filter(|peer| *peer != self.0.node.id()) {
            let request = Request::StoreSegment(from);
            match self.0.node.peers().call(peer, Lane::Bulk, shard.id, request, STORE_TIMEOUT).await {
                Ok(Response::SegmentStored(Ok(Some(to)))) => return Ok(Some(to)),
                Ok(Response::SegmentStored(Ok(None))) => {}
                // This node has the entries, so there is no gap, however long it takes.
                Ok(Response::SegmentUploading) => {
                    return Err(Error::Cluster(format!("node {peer}: {}", Error::Uploading)));
                }
                Ok(Response::SegmentStored(Err(error))) => failed = Some(format!("node {peer}: {error}")),
                Ok(_) => failed = Some(format!("node {peer} did not understand the request")),
                Err(error) => failed = Some(error.to_string()),
            }
        }
        // Such a node may have the entries. But if it never comes back, the archive must go on without them, unless the
        // operator wants no gap.
        let since = *self.of(shard).waits_since.lock();
        let may_wait = shard.state.catalog().when_full == WhenFull::Refuse
            || since.is_none_or(|since| since.elapsed() < ARCHIVE_GAP_AFTER);
        match failed.filter(|_| may_wait) {
            Some(error) => Err(Error::Cluster(error)),
            None => Ok(None),
        }
    }

    /// Stores the segment after `from`, if this node's log has it.
    async fn store_own(&self, store: &Store, shard: &Shard, from: ArchivedLog) -> Result<Option<ArchivedLog>, Error> {
        let Some(segment) = self.make_segment(shard, from).await? else { return Ok(None) };
        self.store_segment(store, shard, segment).await.map(Some)
    }

    /// The segment after `from`, if this node's log has it.
    pub(super) async fn make_segment(&self, shard: &Shard, from: ArchivedLog) -> Result<Option<Finished>, Error> {
        self.make_segment_up_to(shard, from, shard.state.progress().index).await
    }

    /// `last` is an applied entry. A full segment ends earlier.
    pub(super) async fn make_segment_up_to(
        &self,
        shard: &Shard,
        from: ArchivedLog,
        last: u64,
    ) -> Result<Option<Finished>, Error> {
        let end = last + 1;
        if end <= from.index + 1 {
            return Err(Error::Cluster("this node has not applied the entries to archive yet".to_owned()));
        }
        let (line, state, log) = (self.line(), Arc::clone(&shard.state), shard.log.clone());
        let bytes_max = self.segment_bytes();
        let made = compute(self.0.node.readers(), move || {
            let mut writer = SegmentWriter::new(line, state.id, from);
            while writer.last() == from.index || (writer.last() + 1 < end && writer.bytes() < bytes_max) {
                let entries = log.read(writer.last() + 1, end, bytes_max.saturating_sub(writer.bytes()).max(1))?;
                if entries.first().is_none_or(|entry| entry.log_id.index != writer.last() + 1) {
                    return Ok(None);
                }
                entries.iter().try_for_each(|entry| writer.push(entry))?;
            }
            let effects = state.effects_at(writer.last());
            Ok::<_, Error>(Some(writer.finish(effects)?))
        });
        made.await.ok_or(Error::Aborted)?
    }

    pub(super) async fn store_segment(
        &self,
        store: &Store,
        shard: &Shard,
        segment: Finished,
    ) -> Result<ArchivedLog, Error> {
        let (line, Finished { name, to, object }) = (self.line(), segment);
        store.check(&line.about(store.is_encrypted())).await?;
        store.put(&format!("{}/{name}", line.log(shard.id)), object).await?;
        Ok(to)
    }

    /// Answers [`Request::StoreSegment`].
    pub async fn store_for_leader(&self, shard: &Shard, from: ArchivedLog) -> Result<Option<ArchivedLog>, Error> {
        let Some(url) = shard.state.catalog().archive.clone() else { return Ok(None) };
        let (service, store, id) = (self.clone(), self.open(&url).await?, shard.id);
        let upload = async move {
            let shard = &service.0.node.shards()[usize::from(id.get())];
            service.store_own(&store, shard, from).await.map_err(|error| error.to_string())
        };
        let stored = self.of(shard).delegated.join(url, from, Box::pin(upload)).await;
        stored.ok_or(Error::Uploading)?.map_err(Error::Cluster)
    }
}
