//! The sizes of a collection and its indexes, from the rows of this node.

use skerry_api::lifecycle::{CollectionSize, IndexSize};
use skerry_model::CollectionName;
use skerry_model::problem::{Outcome, Problem};
use tokio::sync::Semaphore;

use super::LifecycleService;
use crate::documents::write_path::panicked;
use crate::env::executor::compute_apart;
use crate::evaluate::storage_problem;
use crate::node::steps::known;
use crate::shard::sizes::{self, Sizes};

/// One count at a time, because it reads a whole collection.
static COUNTING: Semaphore = Semaphore::const_new(1);

impl LifecycleService {
    pub async fn size(&self, name: CollectionName) -> Result<CollectionSize, Problem> {
        let _turn = COUNTING.acquire().await;
        let (catalog, mut all) = (self.node.newest_catalog().await?, Sizes::new());
        let (id, abandoned) = (known(&catalog, &name)?.id, self.node.ending().child_token());
        let _on_drop = abandoned.clone().drop_guard();
        for shard in self.node.shards() {
            self.node.read_index(shard).await?;
            let (rows, catalog, abandoned) = (shard.state.store(), catalog.clone(), abandoned.clone());
            let count = move || sizes::add(&mut all, (&rows, &catalog), id, &|| abandoned.is_cancelled()).map(|()| all);
            all = compute_apart(self.node.readers(), count)
                .await
                .ok_or_else(panicked)?
                .map_err(|error| storage_problem(&error))?;
        }
        if abandoned.is_cancelled() {
            return Err(Problem::unavailable(Outcome::NotProposed, "this node is stopping: ask another one"));
        }
        let indexes = catalog.indexes(id).iter().map(|declared| {
            let size = all[&(id, Some(declared.id))];
            IndexSize { name: declared.index.definition().name.clone(), entries: size.count, bytes: size.bytes }
        });
        let size = all[&(id, None)];
        Ok(CollectionSize { name, documents: size.count, bytes: size.bytes, indexes: indexes.collect() })
    }
}
