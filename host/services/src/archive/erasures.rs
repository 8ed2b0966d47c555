//! The markers of erased documents in an archive. A restore of any moment erases them again, before its node can start.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use openraft::storage::RaftStateMachine as _;
use serde::{Deserialize, Serialize};
use skerry_model::problem::Problem;
use skerry_model::{CollectionName, DocumentKey, Scn, VersionId};
use skerry_store::Direction;

use super::limits::{MARKERS_MAX, RESTORE_READS};
use super::names::Line;
use super::restore::Archive;
use super::store::{Listed, Store};
use super::{ArchiveService, Error, refused};
use crate::consensus::state_machine::{ShardState, StateMachine};
use crate::evaluate::{removal, storage_problem};
use crate::node::Shard;
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::keys::{catalog, header};
use crate::shard::raft::{Entry, LogId};
use crate::shard::record::{DocumentEffect, Documents, Effect, Record};
use crate::shard::{DocumentId, read};

#[derive(Serialize, Deserialize)]
struct Marker {
    collection: CollectionName,
    key: DocumentKey,
    /// A collection that was created under this name later is not meant.
    scn: Scn,
}

impl ArchiveService {
    /// Stores the markers that this node's replica has, if there is an archive. Any number of nodes may do this at once: an
    /// object is named by its span of versions, its upload and its length.
    pub(crate) async fn store_markers(&self, shard: &Shard) -> Result<(), Problem> {
        let (end, catalog) = (VersionId::last_of(shard.state.progress().resolved), shard.state.catalog());
        let Some(url) = &catalog.archive else { return Ok(()) };
        let (store, line, id) = (self.open(url).await?, self.line(), (url.clone(), shard.id));
        let folder = format!("{}/{}", folder(&line, &shard.state), line.timeline);
        let known = self.0.marked.lock().get(&id).copied();
        let mut after = match known {
            Some(known) => known,
            None => {
                let spans: BTreeSet<_> =
                    store.list(&folder).await.map_err(Error::from)?.iter().filter_map(span).collect();
                spans
                    .into_iter()
                    .fold(VersionId::ZERO, |end, (after, last)| if after <= end { end.max(last) } else { end })
            }
        };
        loop {
            self.0.marked.lock().insert(id.clone(), after);
            let next = shard
                .state
                .store()
                .read(move |rows| erasure::between(rows, (after, end), MARKERS_MAX, Direction::Forward))
                .await;
            let next = next.map_err(|error| storage_problem(&error))?;
            let Some(last) = next.last().map(|erasure| erasure.version) else { return Ok(()) };
            let marker = |Erasure { collection, key, scope, version, .. }| {
                let (name, _) = catalog.collection_by_id(collection).filter(|_| scope == ErasureScope::Document)?;
                Some(Marker { collection: name.clone(), key, scn: version.scn })
            };
            let object =
                serde_json::to_vec(&Vec::from_iter(next.into_iter().filter_map(marker))).expect("it has no maps");
            let (node, now_ms) = (self.0.node.id(), self.0.node.clock().now_ms());
            store
                .put(&format!("{folder}/{after}_{last}_{node}-{now_ms}_{}", object.len()), object.into())
                .await
                .map_err(Error::from)?;
            after = last;
        }
    }

    /// The documents that are erased only on other timelines, in batches. `skerry recover` leaves them, since it reads no archive.
    pub(crate) async fn lost_erasures(&self, shard: &Shard) -> Result<Vec<Vec<DocumentId>>, Problem> {
        let Some(url) = shard.state.catalog().archive.clone() else { return Ok(Vec::new()) };
        let (store, line, mut lost) = (self.open(&url).await?, self.line(), Vec::new());
        let own = format!("/{}/", line.timeline);
        for object in store.list(&folder(&line, &shard.state)).await.map_err(Error::from)? {
            if !object.name.contains(&own) {
                let (markers, replica) =
                    (read_markers(&store, object).await.map_err(refused)?, Arc::clone(&shard.state));
                let missing = shard
                    .state
                    .store()
                    .read(move |_| missing(&replica, markers))
                    .await
                    .map_err(|error| storage_problem(&error))?;
                lost.push(Vec::from_iter(missing.into_iter().map(|it| (it.collection, it.key))));
            }
        }
        lost.retain(|ids| !ids.is_empty());
        Ok(lost)
    }

    /// The SCN of the oldest base backup of any timeline.
    pub(crate) async fn oldest_backup(&self) -> Result<Option<Scn>, Problem> {
        let all = Archive::all(&self.store().await?, Some(self.line().cluster)).await.map_err(refused)?;
        Ok(all.iter().filter_map(|archive| Some(archive.bases().first()?.scn)).min())
    }
}

/// Erases all marked documents of a restored shard, as if its log went on.
pub(super) async fn erase_again(
    store: &Store,
    line: Line,
    machine: &mut StateMachine,
    replica: &ShardState,
) -> std::io::Result<()> {
    let objects = store.list(&folder(&line, replica)).await.map_err(std::io::Error::other)?;
    let mut all =
        std::pin::pin!(stream::iter(objects).map(|object| read_markers(store, object)).buffered(RESTORE_READS));
    while let Some(markers) = all.try_next().await? {
        if let Some(entry) = erasing_entry(replica, markers).map_err(std::io::Error::other)? {
            machine.apply(stream::iter([Ok((entry, None))])).await?;
        }
    }
    Ok(())
}

fn folder(line: &Line, replica: &ShardState) -> String {
    format!("{}/{:05}", line.markers(), replica.id.get())
}

/// The versions after which an object begins, and with which it ends. `None` if it lacks bytes.
fn span(object: &Listed) -> Option<(VersionId, VersionId)> {
    let [after, last, _, bytes] = Vec::from_iter(object.name.rsplit('/').next()?.split('_'))[..] else { return None };
    after.parse().ok().zip(last.parse().ok()).filter(|_| bytes.parse() == Ok(object.bytes))
}

async fn read_markers(store: &Store, listed: Listed) -> std::io::Result<Vec<Marker>> {
    let name = &listed.name;
    // An erasure is acknowledged only after a complete upload, so a torn upload is never its only marker.
    if span(&listed).is_none() {
        tracing::warn!(object = %name, "ignoring an incomplete upload of erasure markers");
        return Ok(Vec::new());
    }
    let object = store.get(name).await.map_err(std::io::Error::other)?;
    serde_json::from_slice(&object).map_err(|error| std::io::Error::other(format!("{name} is damaged: {error}")))
}

/// The erasures that a replica lacks.
fn missing(replica: &ShardState, markers: Vec<Marker>) -> Result<Vec<DocumentEffect>, read::Error> {
    let (rows, known) = (replica.store(), replica.catalog());
    let (mut ids, mut documents) = (BTreeSet::new(), Vec::new());
    for Marker { collection, key, scn } in markers {
        let meant = catalog::collection_at::<read::Error>(&rows, &known, &collection, scn)?;
        if let Some(id) =
            meant.map(|it| it.id).filter(|id| known.collection_by_id(*id).is_some() && ids.insert((*id, key.clone())))
        {
            let head = read::head(&rows, id, &key)?;
            documents.extend(removal::erase((id, key), head.as_ref(), i64::try_from(scn.millis()).unwrap_or(i64::MAX)));
        }
    }
    Ok(documents)
}

fn erasing_entry(replica: &ShardState, markers: Vec<Marker>) -> Result<Option<Entry>, read::Error> {
    let (rows, known, scn) = (replica.store(), replica.catalog(), replica.progress().scn);
    let documents = missing(replica, markers)?;
    let applied =
        rows.get(&header::key())?.map(|row| header::decode(&row)).transpose()?.and_then(|header| header.applied);
    let Some(applied) = applied.filter(|_| !documents.is_empty()) else { return Ok(None) };
    let effect =
        Effect::Documents(vec![Documents { catalog: known.version, documents, push: None, notes: Vec::new() }]);
    let payload = openraft::EntryPayload::Normal(Record::new(known.format, scn, effect).encode());
    Ok(Some(Entry { log_id: LogId::new(*applied.committed_leader_id(), applied.index + 1), payload }))
}
