//! Base backups: the rows of all shards, each as of its own last log entry. A restore begins with one and applies the
//! archived log after it.
//!
//! The rows are cut into chunks, one object each. The manifest names all chunks with their hashes and is written last,
//! so a backup without a manifest is incomplete and is ignored.

use std::collections::BTreeMap;
use std::io::Read as _;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::memory::Share;
use skerry_model::{ClusterId, NodeId, Scn, ShardId, Timeline, VersionId};
use tokio::time::{Instant, sleep};

use super::names::Line;
use super::store::{self, Store};
use crate::archive::limits::{ARCHIVE_OBJECT_BYTES_MAX, ARCHIVE_RETRY_PAUSE, BASE_CHUNK_BYTES, BASE_CHUNK_PATIENCE};
use crate::consensus::snapshot::{self, Outgoing, SnapshotHandle};
use crate::env::executor::{Executor, compute};
use crate::node::Shard;
use crate::shard::keys::archived::ArchivedLog;
use crate::shard::keys::{self, header};
use crate::shard::raft::NodeAddress;

/// The format that this program writes.
const FORMAT: u32 = 1;
/// A higher level costs more processor time than it saves space.
const COMPRESSION_LEVEL: i32 = 1;

/// Why a base backup cannot be made or read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] store::Error),
    #[error(transparent)]
    Snapshot(#[from] snapshot::Error),
    #[error(transparent)]
    Database(#[from] skerry_store::Error),
    #[error(transparent)]
    Row(#[from] keys::Unreadable),
    #[error("shard {shard} has no rows yet")]
    Empty { shard: ShardId },
    #[error("the task that read a shard panicked; see the log")]
    Aborted,
    #[error("{object} has another content than the backup's manifest says")]
    Changed { object: String },
    #[error("the object {object} of the backup is damaged: {source}")]
    Compression { object: String, source: std::io::Error },
    #[error("the manifest {object} has the format {format}: use a newer version of skerry")]
    Format { object: String, format: u32 },
}

/// The description of a complete base backup.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    format: u32,
    pub cluster: ClusterId,
    pub timeline: Timeline,
    /// The folder of the backup.
    pub job: String,
    /// The first moment that can be restored with this backup.
    pub scn: Scn,
    /// When the backup was complete, in milliseconds since 1970.
    pub made_ms: u64,
    /// The nodes of the cluster.
    pub members: BTreeMap<NodeId, NodeAddress>,
    /// In the order of their ids.
    pub shards: Vec<ShardBase>,
    /// `None` before format 17.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    contents: Option<Contents>,
}

/// What belongs to a base backup beside its rows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Contents {
    /// The names of the objects that list its files.
    pub(super) file_lists: Vec<String>,
    /// For each shard, the version up to which its timeline had stored the markers of all erasures.
    pub(super) erased_up_to: Vec<VersionId>,
}

/// The rows of one shard.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ShardBase {
    pub shard: ShardId,
    /// The last log entry that the rows contain.
    pub index: u64,
    /// The SCN of the shard after that entry.
    pub scn: Scn,
    /// The value of the header row.
    #[serde(with = "hex")]
    pub header: Vec<u8>,
    pub chunks: Vec<Chunk>,
    /// [`ArchivedLog::bytes`] when the backup was made.
    pub log_bytes: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// BLAKE3 of the rows.
    #[serde(with = "hex")]
    pub digest: [u8; 32],
    /// Size of the object, in bytes.
    pub bytes: u64,
}

impl Manifest {
    /// The description of a backup in the folder `job`.
    #[must_use]
    pub fn new(
        (cluster, timeline): (ClusterId, Timeline),
        job: String,
        made_ms: u64,
        members: BTreeMap<NodeId, NodeAddress>,
        shards: Vec<ShardBase>,
    ) -> Self {
        let scn = shards.iter().map(|shard| shard.scn).max().unwrap_or(Scn::ZERO);
        Self { format: FORMAT, cluster, timeline, job, scn, made_ms, members, shards, contents: None }
    }

    pub(super) fn with(self, contents: Option<Contents>) -> Self {
        Self { contents, ..self }
    }

    /// `None` if the backup leaves its files in the store of attachments.
    pub(super) fn file_lists(&self) -> Option<&[String]> {
        self.contents.as_ref().map(|contents| &contents.file_lists[..])
    }

    pub(super) fn erased_up_to(&self, shard: ShardId) -> VersionId {
        let of_shard = self.contents.as_ref().and_then(|contents| contents.erased_up_to.get(usize::from(shard.get())));
        of_shard.copied().unwrap_or(VersionId::ZERO)
    }

    /// Whether this manifest belongs into the folder `job` of a timeline, and has each shard once, in their order.
    fn fits(&self, line: Line, job: &str) -> bool {
        let is_in_order = |(at, base): (usize, &ShardBase)| usize::from(base.shard.get()) == at;
        (self.cluster, self.timeline, self.job.as_str()) == (line.cluster, line.timeline, job)
            && (1..=usize::from(crate::shard::limits::SHARDS_MAX)).contains(&self.shards.len())
            && self.shards.iter().enumerate().all(is_in_order)
    }

    /// Whether the archive has the log after this backup without a gap.
    #[must_use]
    pub fn is_continued(&self, archived: &[ArchivedLog]) -> bool {
        self.shards.iter().zip(archived).all(|(base, archived)| base.index >= archived.since)
    }

    /// The size of the backup, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.shards.iter().flat_map(|shard| &shard.chunks).map(|chunk| chunk.bytes).sum()
    }

    /// The name of this manifest in the store.
    pub(super) fn object(&self) -> String {
        manifest_name(Line { cluster: self.cluster, timeline: self.timeline }, &self.job)
    }

    /// The name of a chunk.
    #[must_use]
    pub fn chunk(&self, shard: &ShardBase, number: usize) -> String {
        let line = Line { cluster: self.cluster, timeline: self.timeline };
        chunk_name(line, &self.job, shard.shard, number, &shard.chunks[number].digest)
    }
}

fn chunk_name(line: Line, job: &str, shard: ShardId, number: usize, digest: &[u8; 32]) -> String {
    format!("{}/{job}/{:05}/{number:08}-{}", line.bases(), shard.get(), hex::encode(&digest[..8]))
}

/// A base backup whose chunks are being stored.
pub(super) struct BackupJob<'a> {
    pub(super) store: &'a Store,
    pub(super) url: &'a str,
    pub(super) line: Line,
    /// The folder of the backup.
    pub(super) name: String,
    /// Whether the job should still wait for a store that fails.
    pub(super) may_wait: &'a (dyn Fn() -> bool + Sync),
}

impl BackupJob<'_> {
    /// Stores a chunk. Waits out a failure of the store, because a new job would upload all earlier chunks again.
    async fn put(&self, name: &str, chunk: Bytes) -> Result<(), store::Error> {
        let mut stored = self.store.put(name, chunk.clone()).await;
        let deadline = Instant::now() + BASE_CHUNK_PATIENCE;
        while let Err(error) = &stored
            && !matches!(error, store::Error::Lost { .. })
            && Instant::now() < deadline
            && (self.may_wait)()
        {
            tracing::warn!(job = self.name, %error, "a chunk of the base backup is not stored; trying again");
            sleep(ARCHIVE_RETRY_PAUSE).await;
            // The folder may have been unmounted meanwhile.
            stored = self.store.check(&self.line.about(self.store.is_encrypted())).await;
            if stored.is_ok() {
                stored = self.store.put(name, chunk.clone()).await;
            }
        }
        stored
    }
}

/// Deletes the chunks of a job that will never get a manifest. A node need not have the right to delete.
pub(super) async fn discard(store: &Store, line: Line, job: &str) {
    let deleted = async {
        let chunks = store.list(&format!("{}/{job}", line.bases())).await?;
        let names: Vec<String> = chunks.into_iter().map(|chunk| chunk.name).collect();
        store.delete_all(&names).await
    };
    if let Err(error) = deleted.await {
        tracing::warn!(job, %error, "the chunks of a failed backup stay until skerry backup prune deletes them");
    }
}

/// The rows of one shard at one moment.
pub(super) struct ShardRows {
    shard: ShardId,
    rows: Outgoing,
    /// The last log entry that the rows contain.
    pub(super) index: u64,
    /// The SCN of the shard after that entry.
    pub(super) scn: Scn,
}

impl ShardRows {
    /// The present rows of a shard.
    ///
    /// # Errors
    /// [`Error`].
    pub(super) async fn of(shard: &Shard) -> Result<Self, Error> {
        let rows = shard.state.store();
        // A snapshot has only the rows that have reached the keyspace.
        rows.flush().await?;
        let empty = || Error::Empty { shard: shard.id };
        let SnapshotHandle::Outgoing(rows) =
            snapshot::stored(rows.snapshot(), BASE_CHUNK_BYTES.min(Share::Archive.bytes() / 2))?
                .ok_or_else(empty)?
                .snapshot
        else {
            return Err(empty());
        };
        let known = header::decode(rows.header())?;
        Ok(Self { shard: shard.id, rows, index: known.applied.ok_or_else(empty)?.index, scn: known.scn })
    }

    /// Stores the rows.
    ///
    /// # Errors
    /// [`Error`].
    pub(super) async fn store(
        self,
        job: &BackupJob<'_>,
        readers: &dyn Executor,
        log_bytes: u64,
    ) -> Result<ShardBase, Error> {
        let Self { shard, mut rows, index, scn } = self;
        let header = rows.header().to_vec();
        let mut chunks = Vec::new();
        loop {
            let read = compute(readers, move || {
                let chunk = next_object(&mut rows);
                (rows, chunk)
            });
            let (rest, chunk) = read.await.ok_or(Error::Aborted)?;
            let Some((digest, object)) = chunk? else { break };
            let bytes = object.len() as u64;
            job.put(&chunk_name(job.line, &job.name, shard, chunks.len(), &digest), object).await?;
            tracing::info!(job = job.name, %shard, chunk = chunks.len(), bytes, "stored a chunk of the base backup");
            chunks.push(Chunk { digest, bytes });
            rows = rest;
        }
        Ok(ShardBase { shard, index, scn, header, chunks, log_bytes })
    }
}

/// Reads and compresses the next chunk. Also returns the digest of its rows.
fn next_object(rows: &mut Outgoing) -> Result<Option<([u8; 32], Bytes)>, Error> {
    let Some(chunk) = rows.next_chunk()? else { return Ok(None) };
    let failed = |source| Error::Compression { object: "a chunk".to_owned(), source };
    let object = zstd::bulk::compress(&chunk, COMPRESSION_LEVEL).map_err(failed)?;
    Ok(Some((*blake3::hash(&chunk).as_bytes(), object.into())))
}

/// Completes a backup. Every shard must be archived up to [`Manifest::scn`].
///
/// # Errors
/// [`Error::Store`].
pub(super) async fn store_manifest(store: &Store, manifest: &Manifest) -> Result<(), Error> {
    let object = serde_json::to_vec(manifest).expect("the keys of its maps are numbers");
    Ok(store.put(&manifest.object(), object.into()).await?)
}

fn manifest_name(line: Line, job: &str) -> String {
    format!("{}/{job}/manifest", line.bases())
}

/// Reads the manifests of all complete backups of a timeline, oldest first.
///
/// # Errors
/// [`Error`].
pub async fn all(store: &Store, line: Line) -> Result<Vec<Manifest>, Error> {
    let (mut found, mut unreadable) = (Vec::new(), None);
    for job in store.folders(&line.bases()).await? {
        let object = manifest_name(line, &job);
        let content = match store.get(&object).await {
            Err(store::Error::Missing { .. }) => continue,
            Err(error @ (store::Error::Encryption(_) | store::Error::TooLarge { .. })) => {
                unreadable = Some(error);
                continue;
            }
            content => content?,
        };
        let manifest: Manifest = match serde_json::from_slice(&content) {
            Ok(manifest) => manifest,
            Err(error) => {
                tracing::warn!(object, %error, "this base backup is incomplete, since its manifest is");
                continue;
            }
        };
        if manifest.format != FORMAT {
            return Err(Error::Format { object, format: manifest.format });
        }
        if !manifest.fits(line, &job) {
            tracing::warn!(object, "a base backup is left out, since its manifest describes another one");
            continue;
        }
        found.push(manifest);
    }
    match unreadable {
        // If no manifest can be decrypted, the key is probably wrong.
        Some(error) if found.is_empty() => return Err(error.into()),
        Some(error) => tracing::warn!(%error, "a base backup is left out, since its manifest is damaged"),
        None => {}
    }
    found.sort_by_key(|manifest| manifest.scn);
    Ok(found)
}

/// Reads the rows of a chunk, as [`snapshot::rows_of`] decodes them.
///
/// # Errors
/// [`Error`].
pub(super) async fn read_chunk(
    store: &Store,
    base: &Manifest,
    shard: &ShardBase,
    number: usize,
) -> Result<Bytes, Error> {
    let object = base.chunk(shard, number);
    let compressed = store.get(&object).await?;
    let mut rows = Vec::new();
    // A longer chunk is cut, and then has another digest.
    zstd::Decoder::with_buffer(&compressed[..])
        .and_then(|decoder| decoder.take(ARCHIVE_OBJECT_BYTES_MAX as u64).read_to_end(&mut rows))
        .map_err(|source| Error::Compression { object: object.clone(), source })?;
    if *blake3::hash(&rows).as_bytes() != shard.chunks[number].digest {
        return Err(Error::Changed { object });
    }
    Ok(rows.into())
}
