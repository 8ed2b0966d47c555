//! The ledger of erasures. Each shard has a row for each erasure, for good, and every backup gets a [`Marker`] of it. A marker
//! applies to each collection of its name that was born before it ([`Lives`]).
//!
//! - A restore of any moment repeats the erasures of all timelines except forks (`roll_call.rs`), before its node can start.
//! - A running cluster repeats only those of its own timeline and of its ancestors. So a practice restore erases nothing in the original.
//!
//! `objects.rs` has the stored form, and `places.rs` brings erasures to all backups and stores.

pub(super) mod objects;
mod places;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream;
use openraft::storage::RaftStateMachine as _;
use serde::{Deserialize, Serialize};
use skerry_model::problem::Problem;
use skerry_model::{CollectionName, DocumentKey, Scn, VersionId};
use skerry_store::Direction;

use self::objects::MarkerFolder;
use super::limits::MARKERS_MAX;
use super::restore::Archive;
use super::{ArchiveService, Error, refused};
use crate::consensus::state_machine::{ShardState, StateMachine};
use crate::evaluate::{removal, storage_problem};
use crate::node::Shard;
use crate::shard::catalog::custody::Standing;
use crate::shard::catalog::lives::Lives;
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::keys::{attachment, header};
use crate::shard::raft::{Entry, LogId};
use crate::shard::record::{Documents, Effect, Record};
use crate::shard::{DocumentId, read};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) collection: CollectionName,
    pub(crate) key: DocumentKey,
    /// A collection that was born under this name later is not meant.
    pub(crate) scn: Scn,
    /// See [`Erasure::requested_ms`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) requested_ms: Option<i64>,
}

impl Marker {
    /// `None` if only the history was erased.
    pub(crate) fn of(erasure: Erasure, lives: &Lives) -> Option<Self> {
        let (name, life) = lives.by_id(erasure.collection).filter(|_| erasure.scope == ErasureScope::Document)?;
        // An erasure in a deleted collection does not concern the next one.
        let scn = life.deleted.map_or(erasure.version.scn, |deleted| deleted.min(erasure.version.scn));
        Some(Self { collection: name.clone(), key: erasure.key, scn, requested_ms: erasure.requested_ms })
    }
}

/// Consecutive rows of the ledger.
pub(crate) struct LedgerPage {
    pub(crate) markers: Vec<Marker>,
    pub(crate) last: VersionId,
}

/// The next erasures after a version, as far as no intent can precede them. `None` at the end.
pub(crate) async fn ledger_after(replica: &Arc<ShardState>, after: VersionId) -> Result<Option<LedgerPage>, Problem> {
    let end = VersionId::last_of(replica.progress().resolved);
    let state = Arc::clone(replica);
    let store = replica.store();
    let page = store.read(move |rows| {
        let erasures = erasure::between(rows, (after, end.max(after)), MARKERS_MAX, Direction::Forward)?;
        let Some(last) = erasures.last().map(|erasure| erasure.version) else { return Ok(None) };
        let lives = state.lives()?;
        let markers = erasures.into_iter().filter_map(|erasure| Marker::of(erasure, &lives)).collect();
        Ok(Some(LedgerPage { markers, last }))
    });
    page.await.map_err(|error: read::Error| storage_problem(&error))
}

/// The documents to which markers apply, and which a replica has not erased. They may be in deleted collections.
pub(crate) fn unerased(replica: &ShardState, markers: &[Marker]) -> Result<BTreeSet<DocumentId>, read::Error> {
    Ok(unerased_with_times(replica, markers)?.into_keys().collect())
}

/// Like [`unerased`], with the time of each document's first marker, in milliseconds since 1970.
fn unerased_with_times(replica: &ShardState, markers: &[Marker]) -> Result<BTreeMap<DocumentId, i64>, read::Error> {
    let lives = replica.lives()?;
    let rows = replica.store();
    let mut documents = BTreeMap::new();
    for Marker { collection, key, scn, requested_ms } in markers {
        let time_ms = requested_ms.unwrap_or(scn.time_ms());
        for (age, life) in lives.of(collection).iter().rev().filter(|life| life.born <= *scn).enumerate() {
            // The last collection keeps the erasure in the ledger, even if it never had the key.
            let id = (life.id, key.clone());
            let has_files =
                || attachment::first(&rows, &attachment::of_document(&id), 1).map(|files| !files.is_empty());
            if !erasure::is_erased(&rows, life.id, key)?
                && (age == 0 || read::head(&rows, life.id, key)?.is_some() || has_files()?)
            {
                documents.entry(id).or_insert(time_ms);
            }
        }
    }
    Ok(documents)
}

/// The effect that erases documents without their latches, each with the time of its erasure in milliseconds since 1970. It holds unless one
/// of them or the catalog changes first. `None` if all are erased.
pub(crate) fn erasing(
    replica: &ShardState,
    ids: impl IntoIterator<Item = (DocumentId, i64)>,
) -> Result<Option<Effect>, read::Error> {
    let catalog = replica.catalog().version;
    let rows = replica.store();
    let mut documents = Vec::new();
    for (id, time_ms) in ids {
        let head = read::head(&rows, id.0, &id.1)?;
        documents.extend(removal::erase(id, head.as_ref(), time_ms));
    }
    let has_some = !documents.is_empty();
    Ok(has_some.then(|| Effect::Documents(vec![Documents { catalog, documents, push: None, notes: Vec::new() }])))
}

/// Erases the marked documents of a restored shard, as if its log went on.
pub(super) async fn erase_again(
    machine: &mut StateMachine,
    replica: &ShardState,
    markers: &[Marker],
) -> std::io::Result<()> {
    let Some(entry) = erasing_entry(replica, markers).map_err(std::io::Error::other)? else { return Ok(()) };
    machine.apply(stream::iter([Ok((entry, None))])).await
}

fn erasing_entry(replica: &ShardState, markers: &[Marker]) -> Result<Option<Entry>, read::Error> {
    let effect = erasing(replica, unerased_with_times(replica, markers)?)?;
    let header = replica.store().get(&header::key())?.map(|row| header::decode(&row)).transpose()?;
    let Some((effect, applied)) = effect.zip(header.and_then(|header| header.applied)) else { return Ok(None) };
    let record = Record::new(replica.catalog().format, replica.progress().scn, effect);
    let log_id = LogId::new(*applied.committed_leader_id(), applied.index + 1);
    Ok(Some(Entry { log_id, payload: openraft::EntryPayload::Normal(record.encode()) }))
}

impl ArchiveService {
    /// Stores the markers that this node's replica has, if there is an archive.
    pub(crate) async fn store_markers(&self, shard: &Shard) -> Result<(), Problem> {
        let Some(url) = shard.state.catalog().archive.clone() else { return Ok(()) };
        self.open(&url).await?;
        self.store_markers_at(&url, shard).await.map(drop)
    }

    /// Any number of nodes may do this at once. Returns the version up to which the backups at this URL have all markers.
    pub(super) async fn store_markers_at(&self, url: &str, shard: &Shard) -> Result<VersionId, Problem> {
        if ledger_after(&shard.state, VersionId::ZERO).await?.is_none() {
            return Ok(VersionId::ZERO);
        }
        let backups = self.open_source(&self.backups_at(url)).await?;
        let folder = MarkerFolder { store: &backups.root, line: self.line(), shard: shard.id };
        let id = (url.to_owned(), shard.id);
        let known = self.0.marked.lock().get(&id).copied();
        let mut after = match known {
            Some(known) => known,
            None => folder.stored_up_to().await.map_err(Error::from)?,
        };
        if known.is_none() && self.standing() == Standing::Restored {
            self.introduce(&backups).await?;
        }
        loop {
            self.0.marked.lock().insert(id.clone(), after);
            let Some(page) = ledger_after(&shard.state, after).await? else { return Ok(after) };
            let upload = format!("{}-{}", self.0.node.id(), self.0.node.clock().now_ms());
            folder.put(after, &page, &upload).await.map_err(Error::from)?;
            after = page.last;
        }
    }

    /// Stores the markers again that the archive has lost. After damage it stores all, because a listing shows only sizes.
    pub(super) async fn repair_markers(&self, url: &str, is_damaged: bool) -> Result<(), Problem> {
        for shard in self.0.node.shards() {
            let id = (url.to_owned(), shard.id);
            match is_damaged {
                true => self.0.marked.lock().insert(id, VersionId::ZERO),
                false => self.0.marked.lock().remove(&id),
            };
            self.store_markers_at(url, shard).await?;
        }
        Ok(())
    }

    /// The erasures that the archive has from this timeline and its ancestors, but that a shard lacks, in batches. `skerry recover` and
    /// a start on older folders read no archive.
    pub(crate) async fn lost_erasures(&self, shard: &Shard) -> Result<Vec<BTreeSet<DocumentId>>, Problem> {
        let catalog = self.0.node.catalog_shard().state.catalog();
        let Some(url) = &catalog.archive else { return Ok(Vec::new()) };
        let store = self.open(url).await?;
        let mut lost = Vec::new();
        for folder in MarkerFolder::all(&store, self.line().cluster, shard.id).await.map_err(Error::from)? {
            let timeline = folder.line.timeline;
            if timeline != self.line().timeline && !catalog.custody().descends_from(timeline) {
                continue;
            }
            let mut reader = folder.reader().await.map_err(Error::from)?;
            while let Some(markers) = reader.next().await.map_err(Error::from)? {
                let replica = Arc::clone(&shard.state);
                let missing = shard.state.store().read(move |_| unerased(&replica, &markers)).await;
                lost.push(missing.map_err(|error| storage_problem(&error))?);
            }
        }
        lost.retain(|ids| !ids.is_empty());
        Ok(lost)
    }

    /// The SCN of the oldest base backup of any timeline that does not have its files.
    pub(crate) async fn oldest_backup_without_files(&self) -> Result<Option<Scn>, Problem> {
        let all = Archive::all(&self.store().await?, Some(self.line().cluster)).await.map_err(refused)?;
        let bases = all.iter().flat_map(Archive::bases);
        Ok(bases.filter(|base| base.file_lists().is_none()).map(|base| base.scn).min())
    }
}
