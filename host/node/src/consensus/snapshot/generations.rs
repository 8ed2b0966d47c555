//! The keyspaces of a shard on this node, one per generation: which one is current, and how the next one is filled and
//! replaces it.
//!
//! The current generation is the highest one with a header row, or 0 if none has one. The header row is committed after
//! all other rows of its generation. After a crash a keyspace holds a prefix of its commits, so if it has the header
//! row, it has all other rows too. The previous generation is deleted only when the new header row is on the disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use skerry_model::ShardId;
use skerry_store::{Batch, Keyspace, Row, ShardStore, StateDb, StateWriter};

use super::Error;
use crate::env::executor::{Executor, compute};
use crate::shard::keys::header;

/// The generations of one shard on this node. Clones share them.
#[derive(Clone)]
pub struct Generations {
    shard: ShardId,
    writer: Arc<StateWriter>,
    executor: Arc<dyn Executor>,
}

impl Generations {
    /// The generations in the database that `writer` writes to. Work that blocks on the disk runs on `executor`.
    #[must_use]
    pub fn new(shard: ShardId, writer: Arc<StateWriter>, executor: Arc<dyn Executor>) -> Self {
        Self { shard, writer, executor }
    }

    #[must_use]
    pub fn shard(&self) -> ShardId {
        self.shard
    }

    /// Opens the current generation and deletes all others, which only a crash can leave. Blocks on the disk.
    ///
    /// # Errors
    /// The database failed.
    pub fn open(&self) -> Result<(u64, ShardStore), Error> {
        let database = self.writer.database();
        let found = find(database, self.shard)?;
        let current = current(&found);
        for generation in found.into_keys().filter(|generation| *generation != current) {
            tracing::info!(shard = %self.shard, generation, current, "deleting a generation that a crash has left");
            database.delete_keyspace(&name(self.shard, generation))?;
        }
        Ok((current, self.writer.shard(&name(self.shard, current))?))
    }

    /// Creates the empty keyspace of a new generation. Deletes one of the same number that was never completed.
    pub async fn make(&self, generation: u64) -> Result<Arc<dyn Keyspace>, Error> {
        self.aside(generation, |writer, name| {
            writer.database().delete_keyspace(name)?;
            writer.database().keyspace(name)
        })
        .await
    }

    /// Adds rows whose keys come after all keys in the keyspace.
    pub async fn fill(&self, keyspace: Arc<dyn Keyspace>, rows: Vec<Row>) -> Result<(), Error> {
        let filled = compute(&*self.executor, move || keyspace.ingest(rows)).await;
        Ok(filled.ok_or(Error::Aborted)??)
    }

    /// Completes a generation with its header row. Once this returns, it is the current generation, also after a crash.
    pub async fn complete(&self, generation: u64, header: Bytes) -> Result<ShardStore, Error> {
        let store = self.writer.shard(&name(self.shard, generation))?;
        let mut batch = Batch::new();
        batch.put(header::received_key(), header.clone());
        batch.put(header::key(), header);
        store.install(batch).await?;
        store.flush().await?;
        Ok(store)
    }

    /// Deletes a generation. The current one may be deleted only once a higher one is complete.
    pub(crate) async fn delete(&self, generation: u64) -> Result<(), Error> {
        self.aside(generation, |writer, name| {
            writer.retire(name);
            writer.database().delete_keyspace(name)
        })
        .await
    }

    /// Runs `work` on the executor, with the name of a generation's keyspace.
    async fn aside<T: Send + 'static>(
        &self,
        generation: u64,
        work: impl FnOnce(&StateWriter, &str) -> Result<T, skerry_store::Error> + Send + 'static,
    ) -> Result<T, Error> {
        let (writer, name) = (Arc::clone(&self.writer), name(self.shard, generation));
        let done = compute(&*self.executor, move || work(&writer, &name)).await;
        Ok(done.ok_or(Error::Aborted)??)
    }
}

/// The rows of a shard's current generation, or `None` if the shard has no keyspace yet. Only reads.
///
/// # Errors
/// The database failed.
pub fn current_rows(database: &dyn StateDb, shard: ShardId) -> Result<Option<Arc<dyn Keyspace>>, Error> {
    let found = find(database, shard)?;
    let current = current(&found);
    Ok(found.contains_key(&current).then(|| database.keyspace(&name(shard, current))).transpose()?)
}

/// The names of the keyspaces for a shard's current generation and for the next one.
pub(crate) fn current_and_next(database: &dyn StateDb, shard: ShardId) -> Result<[String; 2], Error> {
    let current = current(&find(database, shard)?);
    Ok([name(shard, current), name(shard, current + 1)])
}

/// The generations of a shard, and whether each has its header row.
fn find(database: &dyn StateDb, shard: ShardId) -> Result<BTreeMap<u64, bool>, Error> {
    let mut found = BTreeMap::new();
    for name in database.keyspaces() {
        if let Some(generation) = parse(shard, &name) {
            found.insert(generation, database.keyspace(&name)?.get(&header::key())?.is_some());
        }
    }
    Ok(found)
}

/// The name of a generation's keyspace.
fn name(shard: ShardId, generation: u64) -> String {
    format!("shard-{:05}-{generation}", shard.get())
}

/// The generation that a keyspace name stands for, or `None` if the keyspace is not one of the shard's.
fn parse(shard: ShardId, name: &str) -> Option<u64> {
    let generation = name.strip_prefix(&format!("shard-{:05}-", shard.get()))?.parse().ok()?;
    (self::name(shard, generation) == name).then_some(generation)
}

/// The highest generation that has its header row, or 0.
fn current(found: &BTreeMap<u64, bool>) -> u64 {
    found.iter().rev().find(|(_, has_header)| **has_header).map_or(0, |(generation, _)| *generation)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyspace_names_are_parsed() {
        let shard = ShardId::new(7);
        assert_eq!(name(shard, 12), "shard-00007-12");
        assert_eq!(parse(shard, "shard-00007-12"), Some(12));
        for other in ["shard-00007-", "shard-00007-012", "shard-00007-+1", "shard-00070-1", "shard-7-1", "other"] {
            assert_eq!(parse(shard, other), None, "{other}");
        }
    }

    #[test]
    fn the_highest_complete_generation_is_current() {
        let check = |found: &[(u64, bool)], expected: u64| {
            assert_eq!(current(&found.iter().copied().collect()), expected, "{found:?}");
        };
        check(&[], 0);
        check(&[(0, false)], 0);
        check(&[(0, true)], 0);
        check(&[(0, false), (1, false)], 0);
        check(&[(0, true), (1, false)], 0);
        check(&[(0, true), (1, true)], 1);
        check(&[(1, true)], 1);
        check(&[(3, true), (4, false)], 3);
    }
}
