//! The lists of the uploads that a timeline needs. A base backup lists all uploads that have a row. Between two base backups, the
//! leader of a shard lists the uploads that it is about to copy. So every moment finds its files in the lists since its base backup.
//!
//! ```text
//! CLUSTER/TIMELINE/base/JOB/files/HASH
//! CLUSTER/TIMELINE/files/SHARD/SCN-HASH    pruned like the log up to that SCN
//! ```
//!
//! A list has the random number of each upload, in eight bytes.

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_api::attachments::Answer;
use skerry_model::{ClusterId, Scn, ShardId, Timeline};
use skerry_store::Direction;

use super::deleter::Reach;
use super::{Deleter, FileFolder};
use crate::archive::Error;
use crate::archive::base::{self, Manifest};
use crate::archive::limits::{FILES_STEP, LISTED_UPLOADS_MAX};
use crate::archive::names::Line;
use crate::archive::store::{self, Store};
use crate::consensus::state_machine::ShardState;
use crate::shard::keys::attachment;

/// Stores a list, and returns its name.
async fn put(store: &Store, prefix: &str, uploads: &[u64]) -> Result<String, store::Error> {
    let content = Vec::from_iter(uploads.iter().flat_map(|upload| upload.to_be_bytes()));
    let name = format!("{prefix}{}", checksum(&content));
    store.put(&name, content.into()).await.map(|()| name)
}

fn checksum(content: &[u8]) -> String {
    hex::encode(&blake3::hash(content).as_bytes()[..8])
}

/// `scn` must not be below that of any upload's row.
pub(super) async fn put_between_bases(
    store: &Store,
    (line, shard): (Line, ShardId),
    scn: Scn,
    uploads: &[u64],
) -> Result<(), store::Error> {
    put(store, &format!("{line}/files/{:05}/{:020}-", shard.get(), scn.bits()), uploads).await.map(drop)
}

/// Whether a list from between two base backups has only uploads that `base` lists or no longer needs.
pub(in crate::archive) fn is_before(shard: &str, name: &str, base: &Manifest) -> bool {
    let of_shard = base.shards.iter().find(|known| format!("{:05}", known.shard.get()) == shard);
    let scn = name.split_once('-').and_then(|(scn, _)| scn.parse().ok()).map(Scn::from_bits);
    base.file_lists().is_some() && of_shard.zip(scn).is_some_and(|(shard, scn)| scn <= shard.scn)
}

/// Lists all uploads of a shard, after its rows were taken for a base backup. Returns the names of the lists.
pub(in crate::archive) async fn put_for_base(
    store: &Store,
    job_folder: &str,
    replica: &Arc<ShardState>,
) -> Result<Vec<String>, Error> {
    let mut names = Vec::new();
    let mut uploads = Vec::new();
    let mut rest = Some(attachment::all());
    while let Some(range) = rest.take() {
        let scanned = range.clone();
        let files = replica.store().read(move |rows| attachment::first(rows, &scanned, FILES_STEP)).await?;
        rest = files.last().map(|last| range.behind(last.key(), Direction::Forward));
        uploads.extend(files.iter().map(|file| file.upload.random));
        if uploads.len() >= LISTED_UPLOADS_MAX || (rest.is_none() && !uploads.is_empty()) {
            names.push(put(store, &format!("{job_folder}/files/"), &std::mem::take(&mut uploads)).await?);
        }
    }
    Ok(names)
}

/// The outcome of [`prune`].
#[derive(Debug, Default)]
pub(in crate::archive) struct PrunedFiles {
    pub(in crate::archive) uploads: u64,
    /// If a list is damaged or lost, nothing is deleted.
    pub(in crate::archive) damaged_list: Option<String>,
}

/// Deletes the uploads that no timeline lists. With `only`, just those that this timeline has made.
pub(in crate::archive) async fn prune(
    folder: &FileFolder,
    cluster: ClusterId,
    shards: u16,
    only: Option<Timeline>,
) -> Answer<PrunedFiles> {
    // Listed before the lists are read, because a new upload has its list before its objects.
    let mut present = Vec::new();
    for shard in (0..shards).map(ShardId::new) {
        for bucket in folder.buckets(shard).await? {
            present.extend(folder.uploads_in(shard, &bucket).await?);
        }
    }
    if present.is_empty() {
        return Ok(PrunedFiles::default());
    }
    let needed = match needed(&folder.root, cluster).await? {
        Ok(needed) => needed,
        Err(name) => return Ok(PrunedFiles { uploads: 0, damaged_list: Some(name) }),
    };
    let deleter = Deleter { folder, reach: only.map_or(Reach::Everything, Reach::UploadsOf) };
    let mut pruned = PrunedFiles::default();
    for at in present.into_iter().filter(|at| !needed.contains(&at.upload.random)) {
        pruned.uploads += u64::from(deleter.delete(at).await?);
    }
    Ok(pruned)
}

/// The inner error names a list that is damaged or lost.
async fn needed(store: &Store, cluster: ClusterId) -> Result<Result<BTreeSet<u64>, String>, Error> {
    let mut lists = BTreeSet::new();
    for timeline in store.folders(&cluster.to_string()).await?.iter().filter_map(|name| name.parse().ok()) {
        let line = Line { cluster, timeline };
        lists.extend(base::all(store, line).await?.iter().filter_map(Manifest::file_lists).flatten().cloned());
        // A base backup that is being made has no manifest yet.
        let of_bases = store.list(&line.bases()).await?.into_iter().filter(|object| object.name.contains("/files/"));
        let between = store.list(&format!("{line}/files")).await?;
        // Other programs leave files such as .DS_Store.
        lists.extend(of_bases.chain(between).map(|object| object.name).filter(|name| !name.contains("/.")));
    }
    let mut needed = BTreeSet::new();
    for name in lists {
        match store.get(&name).await {
            Ok(content) if name.ends_with(&checksum(&content)) => {
                needed.extend(content.as_chunks().0.iter().copied().map(u64::from_be_bytes));
            }
            Ok(_) | Err(store::Error::Missing { .. } | store::Error::Encryption(_)) => return Ok(Err(name)),
            Err(error) => return Err(error.into()),
        }
    }
    Ok(Ok(needed))
}
