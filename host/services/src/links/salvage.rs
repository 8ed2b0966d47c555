//! Deletes shared collections without losing writes. `host/shard/src/shard/catalog/deletions.rs` has the rule.

use std::collections::BTreeMap;

use skerry_model::problem::Problem;
use skerry_model::request::{Address, Conditions};
use skerry_model::{ClusterId, CollectionId, CollectionName, VersionId};
use skerry_store::{Direction, KeyRange, OrderedStore};
use tokio::time::sleep;

use super::LinkService;
use super::holds::held_parts;
use crate::documents::limits::SCAN_STEP;
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::evaluate::storage_problem;
use crate::membership::limits::STEER_PAUSE;
use crate::messages::link::LinkRequest;
use crate::shard::catalog::CatalogStep;
use crate::shard::catalog::deletions::{DeletionReceipt, Unsalvaged};
use crate::shard::catalog::links::LinkStep;
use crate::shard::keys::link::{self, RemoteShard};
use crate::shard::keys::stranded::{Cause, StrandedDocument};
use crate::shard::keys::{feed, head};
use crate::shard::read::{self, Deleted};
use crate::shard::record::LinkNote;

impl LinkService {
    /// # Errors
    /// A problem that says why the collection cannot be deleted here.
    pub async fn delete_collection(&self, name: CollectionName) -> Result<(), Problem> {
        self.delete_collection_if(name, &Conditions::default()).await
    }

    /// # Errors
    /// Also a problem of the kind `precondition-failed`.
    pub async fn delete_collection_if(&self, name: CollectionName, conditions: &Conditions) -> Result<(), Problem> {
        let catalog = self.node.newest_catalog().await?;
        let shared = catalog.collection(&name).and_then(|known| known.shared());
        if let Some(shared) = shared.filter(|shared| shared.home == self.own_id() && catalog.links_transactions()) {
            let mut read = BTreeMap::new();
            for &cluster in catalog.links.members.keys().filter(|cluster| **cluster != self.own_id()) {
                read.insert(cluster, self.read_of(cluster, &name).map_err(|error| storage_problem(&error))?);
            }
            let time_ms = self.node.clock().now_ms();
            self.step(LinkStep::Receipt(DeletionReceipt {
                time_ms,
                birth: shared.birth,
                home: self.node.timeline(),
                read,
                started_ms: self.started_ms,
                by: Some((shared.home, shared.revision)),
            }))
            .await?;
        }
        self.node.change_catalog_if(CatalogStep::DeleteCollection { name }, conditions).await
    }

    /// A version of another cluster up to which this one has all its writes to a collection.
    fn read_of(&self, cluster: ClusterId, name: &CollectionName) -> Result<VersionId, read::Error> {
        let mut lowest = None;
        for remote in RemoteShard::all(cluster, self.catalog().feeds_of(cluster)) {
            let rows = self.cursor_shard(remote).state.store();
            let read = match link::progress(&rows, remote)?.cursor.and_then(|cursor| cursor.in_feed()) {
                Some(after) if !held_parts(&rows, remote)?.contains_key(name) => after,
                _ => VersionId::ZERO,
            };
            lowest = Some(lowest.map_or(read, |lowest: VersionId| lowest.min(read)));
        }
        Ok(lowest.unwrap_or(VersionId::ZERO))
    }

    /// Lists the unseen writes to deleted collections, while this node leads shard 0. Runs until the node stops.
    pub async fn salvage_deleted(self) {
        self.until_linked().await;
        loop {
            sleep(STEER_PAUSE).await;
            for (id, deleted) in &self.catalog().links.deletions.unsalvaged {
                if self.node.catalog_shard().raft.is_leader()
                    && let Err(problem) = self.salvage(*id, deleted).await
                {
                    tracing::debug!(collection = %deleted.name, %problem, "the writes to a deleted collection are not listed yet");
                }
            }
        }
    }

    async fn salvage(&self, id: CollectionId, deleted: &Unsalvaged) -> Result<(), Problem> {
        self.be_complete(self.node.shards()).await?;
        let time_ms = i64::try_from(self.node.clock().now_ms()).unwrap_or(i64::MAX);
        for shard in self.node.shards() {
            let mut rest = Some(head::range(id, ""));
            while let Some(range) = rest {
                let (rows, deleted) = (shard.state.store(), deleted.clone());
                let (notes, next) = self.read_aside(move || unseen(&rows, range, &deleted, time_ms)).await?;
                rest = next;
                if !notes.is_empty() {
                    self.log_at_leader(shard, LinkRequest::Note(notes)).await?;
                }
            }
        }
        self.step(LinkStep::Salvaged(id)).await
    }
}

/// The first documents of a range with writes that the home has not seen, and the rest of the range.
fn unseen(
    rows: &dyn OrderedStore,
    range: KeyRange,
    Unsalvaged { name, seen, home, since_ms }: &Unsalvaged,
    time_ms: i64,
) -> Result<(Vec<LinkNote>, Option<KeyRange>), read::Error> {
    let (mut notes, mut bytes, mut last) = (Vec::new(), 0, None);
    for stored in read::documents(rows, &range, Deleted::None, SCAN_STEP)? {
        last = Some(head::key(stored.collection, &stored.key));
        if stored.head.version <= *seen {
            continue;
        }
        let entry = rows.get(&feed::key(stored.head.version))?.map(|row| feed::decode(&row)).transpose()?;
        let (received, newest) = (entry.and_then(|entry| entry.received), stored.newest(rows)?);
        let is_from_home = received.is_some_and(|received| received.is_copy && Some(received.from) == *home);
        if is_from_home && newest.version.time_ms >= since_ms.cast_signed() {
            continue;
        }
        let reason = "the home has deleted the collection before it had the latest writes to this document".to_owned();
        let (content, at) = (newest.view, Address { collection: name.clone(), key: stored.key });
        let note = LinkNote::Strand(StrandedDocument { at, cause: Cause::CollectionDeleted, reason, time_ms, content });
        bytes += note.approximate_bytes();
        notes.push(note);
        if bytes >= GROUP_BYTES_MAX {
            break;
        }
    }
    Ok((notes, last.map(|last| range.behind(last, Direction::Forward))))
}
