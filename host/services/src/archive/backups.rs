//! Makes base backups: for the archive on the leader of shard 0, and others on request.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use skerry_model::Scn;
use skerry_model::problem::Problem;
use skerry_model::request::Conditions;
use tokio::time::Instant;

use super::base::{self, BackupJob, Contents, Manifest, ShardRows};
use super::files::references;
use super::names::Line;
use super::store::{self, Store};
use super::{ArchiveService, Error, Proof, refusal};
use crate::archive::limits::{
    ARCHIVE_PAUSE, ARCHIVE_RETRY_PAUSE, BASE_EVERY, BASE_LOG_BYTES_MIN, INVENTORY_EVERY, LOST_FILES_NAMED_MAX,
    PROOF_LOOK_EVERY,
};
use crate::shard::catalog::change::SettingStep;
use crate::shard::catalog::custody::CustodyStep;
use crate::shard::format::Format;
use crate::shard::keys::archived::{ArchivedLog, EntryChain};

/// The base backups in one store.
struct Bases {
    url: String,
    /// The newest complete one.
    newest: Option<Manifest>,
    /// One that has all rows, but no manifest yet.
    unfinished: Option<Manifest>,
    /// A job that failed before it had stored all rows.
    failed: Option<String>,
    proof: Option<Proof>,
    /// The note about a damaged or lost object.
    refusal: Option<Bytes>,
    /// When `proof` and `refusal` are read again.
    next_look: Instant,
    /// When the store is listed again, to find lost objects.
    next_inventory: Instant,
}

/// A backup apart from the archive.
#[doc(hidden)]
pub struct SingleBackup {
    pub manifest: Manifest,
    /// One sentence for each of the first files that the store of attachments has lost.
    pub lacking: Vec<String>,
    pub lacking_count: usize,
}

impl ArchiveService {
    /// How old the last base backup is. `None` if this node does not make any.
    #[must_use]
    pub fn age_of_last_base(&self) -> Option<Duration> {
        self.0.last_base.lock().map(|made| self.age(made))
    }

    /// How long ago the archive was proven. `None` if it never was, or if this node makes no base backups.
    #[must_use]
    pub fn age_of_last_proof(&self) -> Option<Duration> {
        self.0.last_proof.lock().map(|made| self.age(made))
    }

    fn age(&self, made_ms: u64) -> Duration {
        Duration::from_millis(self.0.node.clock().now_ms().saturating_sub(made_ms))
    }

    /// Makes a base backup when one is due, while this node leads shard 0. Runs until the node stops.
    pub async fn make_bases(self) {
        let mut known: Option<Bases> = None;
        loop {
            tokio::time::sleep(ARCHIVE_PAUSE).await;
            let url = self.url_if_leader();
            known = known.filter(|known| url.as_ref() == Some(&known.url));
            if let Some(url) = url
                && let Err(error) = self.make_base_if_due(url, &mut known).await
            {
                tracing::warn!(%error, "the base backup is not complete; trying again");
                tokio::time::sleep(ARCHIVE_RETRY_PAUSE).await;
            }
            let newest = known.as_ref().and_then(|known| known.newest.as_ref());
            *self.0.last_base.lock() = newest.map(|newest| newest.made_ms);
            *self.0.last_proof.lock() = known.as_ref().and_then(|known| known.proof).map(|proof| proof.made_ms);
            self.0.is_refused.store(known.as_ref().is_some_and(|known| known.refusal.is_some()), Ordering::Relaxed);
        }
    }

    /// The URL of the archive, if this node makes its base backups.
    fn url_if_leader(&self) -> Option<String> {
        let shard = self.0.node.catalog_shard();
        shard.state.catalog().archive.clone().filter(|_| shard.raft.is_leader())
    }

    async fn make_base_if_due(&self, url: String, known: &mut Option<Bases>) -> Result<(), Error> {
        let store = self.open(&url).await?;
        if known.is_none() {
            let (newest, now) = (base::all(&store, self.line()).await?.pop(), Instant::now());
            let (unfinished, failed, proof, refusal) = (None, None, None, None);
            *known =
                Some(Bases { url, newest, unfinished, failed, proof, refusal, next_look: now, next_inventory: now });
        }
        let Some(known) = known else { return Ok(()) };
        self.look_for_damage(&store, known).await?;
        // A base backup needs the log after it.
        let Some(archived) = self.archived()? else { return Ok(()) };
        known.unfinished = known.unfinished.take().filter(|made| made.is_continued(&archived));
        let made = match known.unfinished.take() {
            Some(made) => made,
            None if known.newest.as_ref().is_some_and(|newest| !self.is_due(newest, &archived)) => return Ok(()),
            None => {
                // Shows that every leader can use the store, before anything large is uploaded.
                self.archive_all(self.0.node.present_scn().await?).await?;
                if let Some(failed) = known.failed.take() {
                    base::discard(&store, self.line(), &failed).await;
                }
                let log_bytes = archived.iter().map(|archived| archived.bytes);
                let may_wait = || self.url_if_leader().as_ref() == Some(&known.url) && !self.0.node.disk().is_low();
                let rows = self.rows().await?;
                let url = known.url.clone();
                let job = self.job(&store, &url, &may_wait);
                self.store_rows(&job, rows, log_bytes).await.inspect_err(|_| known.failed = Some(job.name.clone()))?
            }
        };
        let made = known.unfinished.insert(made);
        self.archive_all(made.scn).await?;
        if self.0.node.catalog_shard().state.catalog().archive.as_ref() == Some(&known.url) {
            base::store_manifest(&store, made).await?;
            tracing::info!(job = made.job, bytes = made.bytes(), "the base backup is complete");
            known.newest = known.unfinished.take();
        }
        Ok(())
    }

    /// Reads the notes in the store when that is due. After a new note about damage, the newest backup no longer counts.
    /// A new leader takes every note for new, because the last one may have stopped before it made the backup.
    async fn look_for_damage(&self, store: &Store, known: &mut Bases) -> Result<(), Error> {
        if known.next_inventory <= Instant::now() {
            // A store that cannot be listed may need a new backup all the more.
            if let Err(error) = self.note_loss(store).await {
                tracing::warn!(%error, "cannot look for lost objects in the archive");
            }
            if let Err(problem) = self.repair_markers(&known.url, false).await {
                tracing::warn!(%problem, "cannot look for lost markers of erasures in the archive");
            }
            known.next_inventory = Instant::now() + INVENTORY_EVERY;
        }
        if known.next_look <= Instant::now() {
            known.proof = Proof::read(store, self.line()).await?;
            if let Some(newest) = &known.newest
                && let Err(store::Error::Lost { object }) = store.check(&newest.object()).await
            {
                // `skerry backup prune` deletes this backup if `skerry backup create` has stored a newer one here.
                // If the store cannot be listed, the backup counts as lost.
                let newer = base::all(store, self.line()).await.unwrap_or_default().pop();
                let newer = newer.filter(|other| other.job > newest.job);
                if newer.is_none() {
                    tracing::error!(object, "the archive has lost a manifest: making a new base backup");
                }
                known.newest = newer;
            }
            let note = refusal(store, self.line()).await?;
            if let Some(new) = note.as_ref().filter(|note| known.refusal.as_ref() != Some(note)) {
                tracing::error!(why = ?new, "the archive is damaged: making a new base backup");
                known.newest = None;
                self.repair_markers(&known.url, true).await?;
            }
            (known.refusal, known.next_look) = (note, Instant::now() + PROOF_LOOK_EVERY);
        }
        Ok(())
    }

    /// Stores a backup of the present moment, apart from the archive.
    ///
    /// # Errors
    /// A problem that says why the store cannot be used, or the backup not be made.
    pub async fn create_backup(&self, url: &str) -> Result<Manifest, Problem> {
        Ok(self.back_up(url).await?.manifest)
    }

    /// Like [`Self::create_backup`], with the files that the backup lacks.
    #[doc(hidden)]
    pub async fn back_up(&self, url: &str) -> Result<SingleBackup, Problem> {
        let store = self.claim(url).await?;
        let node = &self.0.node;
        // A new or just upgraded cluster is about to raise its format. One with older nodes makes a backup without files.
        if node.releases().values().all(|release| release.reads >= Format::CUSTODY) {
            drop(node.await_format(Format::CUSTODY, "backups with files").await);
        }
        // Logged first, so that no erasure misses the backup, and so that a cluster which is restored from it knows it.
        let has_files = node.newest_catalog().await?.format >= Format::CUSTODY;
        if has_files {
            let step = SettingStep::Custody(CustodyStep::AddBackups(url.to_owned()));
            node.take_step(step.into(), &Conditions::default()).await?;
            self.introduce(&self.open_source(&self.backups_at(url)).await?).await?;
            // The folder may have been emptied since the last backup.
            self.0.marked.lock().retain(|(marked, _), _| marked != url);
        }
        // This node then has every write that was answered before.
        node.present_scn().await?;
        let rows = self.rows().await?;
        // The rows of some shards are a few log entries older. These entries are read first, because the node may purge
        // them while it stores the rows. They are stored last: without the rows they look like a gap after an older backup.
        let mut segments = Vec::new();
        let moment = rows.iter().map(|rows| rows.scn).fold(Scn::ZERO, Scn::max);
        for (shard, ShardRows { index, scn, .. }) in node.shards().iter().zip(&rows) {
            node.await_scn(shard, moment).await?;
            let (since, index) = (*index, *index);
            let mut read = ArchivedLog { since, index, scn: *scn, chain: EntryChain::default(), bytes: 0 };
            while read.scn < moment {
                let purged = || Error::Cluster("the log was purged during the backup: try again".to_owned());
                let segment = self.make_segment(shard, read).await?.ok_or_else(purged)?;
                read = segment.to;
                segments.push((shard, segment));
            }
        }
        // The client waits, and should learn of a failure soon.
        let job = self.job(&store, url, &|| false);
        let made = async {
            let manifest = self.store_rows(&job, rows, std::iter::repeat(0)).await?;
            let mut lacking = if has_files { self.back_up_files(url).await? } else { Vec::new() };
            let lacking_count = lacking.len();
            lacking.truncate(LOST_FILES_NAMED_MAX);
            Ok::<_, Problem>(SingleBackup { manifest, lacking, lacking_count })
        };
        let made = made.await;
        if made.is_err() {
            base::discard(&store, job.line, &job.name).await;
        }
        let made = made?;
        for (shard, segment) in segments {
            self.store_segment(&store, shard, segment).await?;
        }
        base::store_manifest(&store, &made.manifest).await.map_err(Error::from)?;
        Ok(made)
    }

    /// The rows of all shards, about as of one moment.
    async fn rows(&self) -> Result<Vec<ShardRows>, Error> {
        let rows = self.0.node.shards().iter().map(|shard| ShardRows::of(shard));
        Ok(futures::future::try_join_all(rows).await?)
    }

    fn job<'a>(&self, store: &'a Store, url: &'a str, may_wait: &'a (dyn Fn() -> bool + Sync)) -> BackupJob<'a> {
        let node = &self.0.node;
        let name = format!("{:020}-{}", Scn::at_millis(node.clock().now_ms()).bits(), node.id());
        BackupJob { store, url, line: self.line(), name, may_wait }
    }

    /// Stores the rows of all shards. `log_bytes` are the sizes of their archived logs.
    async fn store_rows(
        &self,
        job: &BackupJob<'_>,
        rows: Vec<ShardRows>,
        log_bytes: impl Iterator<Item = u64>,
    ) -> Result<Manifest, Error> {
        let node = &self.0.node;
        tracing::info!(job = job.name, "making a base backup");
        let mut shards = Vec::new();
        for (rows, log_bytes) in rows.into_iter().zip(log_bytes) {
            shards.push(rows.store(job, node.readers(), log_bytes).await?);
        }
        let Line { cluster, timeline } = job.line;
        let contents = self.store_contents(job).await?;
        Ok(Manifest::new((cluster, timeline), job.name.clone(), node.clock().now_ms(), node.members_now(), shards)
            .with(contents))
    }

    /// Stores the lists of files and the markers of erasures. `None` while some nodes could not copy their files.
    async fn store_contents(&self, job: &BackupJob<'_>) -> Result<Option<Contents>, Error> {
        if self.0.node.catalog_shard().state.catalog().format < Format::CUSTODY {
            return Ok(None);
        }
        let folder = format!("{}/{}", job.line.bases(), job.name);
        let mut contents = Contents::default();
        for shard in self.0.node.shards() {
            contents.file_lists.extend(references::put_for_base(job.store, &folder, &shard.state).await?);
            contents.erased_up_to.push(self.store_markers_at(job.url, shard).await?);
        }
        Ok(Some(contents))
    }

    /// Whether another base backup must be made: after a gap, when the log since the last one is larger than it, or a day
    /// after it if anything was written. After an upgrade, one is due that has the files.
    fn is_due(&self, newest: &Manifest, archived: &[ArchivedLog]) -> bool {
        let since = newest.shards.iter().zip(archived);
        let log_bytes: u64 = since.map(|(base, archived)| archived.bytes.saturating_sub(base.log_bytes)).sum();
        let age = Duration::from_millis(self.0.node.clock().now_ms().saturating_sub(newest.made_ms));
        let was_written = self.0.node.shards().iter().any(|shard| shard.state.progress().content > newest.scn);
        !newest.is_continued(archived)
            || (self.archives_files() && newest.file_lists().is_none())
            || log_bytes > newest.bytes().max(BASE_LOG_BYTES_MIN)
            || (age >= BASE_EVERY && was_written)
    }
}
