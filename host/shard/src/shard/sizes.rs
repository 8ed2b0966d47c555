//! Counts the documents of a collection and the entries of its indexes, with their bytes before compression.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use skerry_model::CollectionId;
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::catalog::Catalog;
use super::catalog::indexes::IndexId;
use super::keys::{head, index};
use super::limits::SIZES_STEP_ROWS;
use super::read::Error;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Size {
    pub count: u64,
    pub bytes: u64,
}

/// By collection and index. Without an index, it is the size of the live documents.
pub type Sizes = BTreeMap<(CollectionId, Option<IndexId>), Size>;

impl AddAssign for Size {
    fn add_assign(&mut self, other: Self) {
        *self = Self { count: self.count + other.count, bytes: self.bytes + other.bytes };
    }
}

/// Adds one shard's part of a collection to `sizes`. Reads each of its heads and index entries, unless it is told to stop.
pub fn add(
    sizes: &mut Sizes,
    (rows, catalog): (&dyn OrderedStore, &Catalog),
    collection: CollectionId,
    must_stop: &dyn Fn() -> bool,
) -> Result<(), Error> {
    for index in catalog.indexes(collection).iter().map(|declared| Some(declared.id)).chain([None]) {
        let size = sizes.entry((collection, index)).or_default();
        let mut range =
            index.map_or_else(|| head::range(collection, ""), |id| KeyRange::prefix(index::entry_key(id, &[])));
        while !must_stop() {
            let page = rows.scan(&range, Limit::rows(SIZES_STEP_ROWS), Direction::Forward)?;
            for (key, row) in &page {
                *size += match index {
                    Some(_) => Size { count: 1, bytes: key.len() as u64 },
                    None => head::decode_with(row)
                        .map(|(it, _)| Size { count: it.live.into(), bytes: it.stored.bytes.into() })?,
                };
            }
            let Some((last, _)) = page.last() else { break };
            range = range.behind(last.clone(), Direction::Forward);
        }
    }
    Ok(())
}
