//! Creates, lists and drops indexes, and drives their backfill and removal.

use std::sync::Arc;

use skerry_model::index::IndexDefinition;
use skerry_model::problem::Problem;
use skerry_model::request::Moment;
use skerry_model::{CollectionName, IndexName};
use skerry_query::{IndexList, IndexState, IndexStatus};

use super::QueryService;
use crate::evaluate::storage_problem;
use crate::membership::limits::STEER_PAUSE;
use crate::node::Shard;
use crate::node::refused::Refused;
use crate::node::steps::known;
use crate::shard::catalog::CatalogStep;
use crate::shard::catalog::indexes::{DeclaredIndex, IndexStep};
use crate::shard::indexes::unfinished;
use crate::shard::keys::index::{self, IndexPhase, IndexStates};
use crate::shard::record::Effect;

impl QueryService {
    /// Returns once all shards have begun the backfill. Changes nothing if the same index exists.
    pub async fn create_index(&self, collection: &CollectionName, definition: IndexDefinition) -> Result<(), Problem> {
        self.node
            .change_catalog(CatalogStep::Index { name: collection.clone(), step: IndexStep::Create(definition) })
            .await
    }

    /// The rows of the index are deleted afterwards.
    pub async fn drop_index(&self, collection: &CollectionName, name: &IndexName) -> Result<(), Problem> {
        self.node
            .change_catalog(CatalogStep::Index { name: collection.clone(), step: IndexStep::Drop(name.clone()) })
            .await
    }

    pub(super) async fn list_indexes(&self, name: CollectionName) -> Result<IndexList, Problem> {
        let catalog = self.node.newest_catalog().await?;
        let (id, mut shards) = (known(&catalog, &name)?.id, Vec::new());
        for shard in self.node.shards() {
            let states = shard.state.store().read(move |rows| index::states(rows, id)).await;
            shards.push(states.map_err(|error| storage_problem(&error))?);
        }
        Ok(IndexList { indexes: catalog.indexes(id).iter().map(|declared| status(declared, &shards)).collect() })
    }

    pub(super) async fn list_past_indexes(&self, name: CollectionName, moment: Moment) -> Result<IndexList, Problem> {
        let past = self.documents.collection_as_of(&name, &moment).await?;
        Ok(IndexList { indexes: past.indexes.all().iter().map(|declared| status(declared, &[])).collect() })
    }

    /// Builds and removes the indexes of a shard while this node leads it. Runs until the node stops.
    pub async fn advance_indexes(self, shard: Arc<Shard>) {
        let mut progress = shard.state.watch();
        loop {
            let catalog = shard.state.progress().catalog;
            if let Err(refused) = self.finish_indexes(&shard).await {
                tracing::debug!(shard = %shard.id, ?refused, "some indexes are unfinished; looking again later");
                tokio::time::sleep(STEER_PAUSE).await;
            } else if progress.wait_for(|now| now.catalog > catalog).await.is_err() {
                return;
            }
        }
    }

    /// Logs one step at a time, so that writes pass in between. The indexes take turns.
    async fn finish_indexes(&self, shard: &Shard) -> Result<(), Refused> {
        loop {
            let found = shard.state.store().read(|rows| unfinished(rows)).await;
            let mut indexes = found.map_err(|error| storage_problem(&error))?;
            if indexes.is_empty() {
                return Ok(());
            }
            if !shard.raft.is_leader() {
                return Err(Refused::NotLeader(None));
            }
            // Removals come first and need no free space, because they make room.
            let catalog = shard.state.catalog();
            indexes.sort_by_key(|(collection, id)| catalog.index(*collection, *id).is_some());
            for (collection, id) in indexes {
                if catalog.index(collection, id).is_some() {
                    self.node.check_disk(shard)?;
                }
                self.node.propose(shard, Effect::AdvanceIndex(collection, id)).await?;
            }
        }
    }
}

fn status(declared: &DeclaredIndex, shards: &[IndexStates]) -> IndexStatus {
    let IndexDefinition { name, fields } = declared.index.definition().clone();
    let stored = || shards.iter().filter_map(|states| states.get(&declared.id));
    let is_ready = stored().filter(|stored| stored.phase == IndexPhase::Ready).count() == shards.len();
    IndexStatus {
        name,
        fields,
        state: if is_ready { IndexState::Ready } else { IndexState::Building },
        overflow: stored().map(|stored| stored.overflow).sum(),
        indexed: (!is_ready).then(|| stored().map(|stored| stored.backfilled).sum()),
    }
}
