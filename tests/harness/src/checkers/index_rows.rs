//! Each complete index has exactly the entries of the present views, and a removed one has none.

use std::collections::BTreeSet;

use bytes::Bytes;
use skerry_host::shard::catalog::Catalog;
use skerry_host::shard::indexes::unfinished;
use skerry_host::shard::keys::{head, index};
use skerry_host::shard::read::{self, Deleted};
use skerry_store::{Direction, Limit, OrderedStore};

/// Checks the rows of one shard. `tests/simulation/queries.rs` shows that it can fail.
pub(crate) fn check(rows: &dyn OrderedStore, catalog: &Catalog) -> Result<(), String> {
    let wrong = wrong_entries(rows, catalog).map_err(|error| error.to_string())?;
    if wrong.is_empty() { Ok(()) } else { Err(format!("index entries are missing or left over: {wrong:?}")) }
}

fn wrong_entries(rows: &dyn OrderedStore, catalog: &Catalog) -> Result<BTreeSet<Bytes>, read::Error> {
    let mut expected = BTreeSet::new();
    for (_, collection) in catalog.collections() {
        for declared in collection.indexes.all() {
            for stored in read::documents(rows, &head::range(collection.id, ""), Deleted::None, usize::MAX)? {
                let entries = stored.newest(rows)?.view.map(|view| declared.index.entries(&stored.key, &view));
                expected.extend(entries.iter().flatten().map(|entry| index::entry_key(declared.id, entry)));
            }
        }
    }
    let found = rows.scan(&index::all_entries(), Limit::rows(usize::MAX), Direction::Forward)?;
    let mut wrong = &expected ^ &found.into_iter().map(|(key, _)| key).collect::<BTreeSet<_>>();
    for (_, id) in unfinished(rows)? {
        wrong.retain(|key| !key.starts_with(&index::entry_key(id, &[])));
    }
    Ok(wrong)
}
