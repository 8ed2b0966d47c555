//! The index of open conflicts lists the same documents as a scan of all heads. Checked whenever a world is at rest.

use skerry_host::shard::conflicts::ConflictSource;
use skerry_store::OrderedStore;

/// Checks the rows of one shard, whose index must be complete.
pub(crate) fn check(rows: &dyn OrderedStore) -> Result<(), String> {
    let list = |source: ConflictSource| {
        let found = source.search(rows, source.range(None), usize::MAX).map_err(|error| error.to_string())?;
        let mut all: Vec<_> = found.documents.into_iter().map(|(at, open)| (at.collection, at.key, open)).collect();
        all.sort();
        Ok::<_, String>(all)
    };
    let (indexed, scanned) = (list(ConflictSource::Index)?, list(ConflictSource::Heads)?);
    if indexed == scanned {
        Ok(())
    } else {
        Err(format!("the index of conflicts has {indexed:?}, a scan finds {scanned:?}"))
    }
}

#[cfg(test)]
mod tests {
    use skerry_host::shard::keys::head::{self, Head, StoredSize};
    use skerry_model::{CollectionId, Epoch, VersionId};
    use skerry_store::simulated::Disk;
    use skerry_store::{Batch, StateDb};

    #[test]
    fn a_conflict_that_the_index_lacks_is_found() {
        let rows = Disk::new(0).state().keyspace("0").unwrap();
        super::check(&*rows).unwrap();
        let (version, epoch, stored) = (VersionId::ZERO, Epoch::new(0), StoredSize::default());
        let head = Head { revision: 0, version, epoch, live: true, conflicts: 1, stored, state: stored };
        let mut batch = Batch::new();
        batch.put(head::key(CollectionId::new(1), &"a".parse().unwrap()), head::encode(&head));
        rows.commit(batch).unwrap();
        super::check(&*rows).unwrap_err();
    }
}
