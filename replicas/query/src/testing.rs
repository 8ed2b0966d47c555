//! A collection in memory, for tests and fuzzing.

use std::collections::BTreeMap;

use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::request::{ETag, VersionState};

use crate::{Answer, Execution, Find, Found, FoundPage, Index, KeyRange, Query, Scanned, Source};

/// The collection `orders`, with its indexes, in several shards.
#[derive(Debug, Clone)]
pub struct MemoryCollection {
    indexes: Vec<Index>,
    shards: Vec<MemoryShard>,
}

#[derive(Debug, Clone)]
struct MemoryShard {
    /// A deleted document keeps its row, as in a real store.
    documents: BTreeMap<Vec<u8>, (DocumentKey, Option<View>)>,
    entries: Vec<BTreeMap<Vec<u8>, ()>>,
}

impl MemoryCollection {
    /// An empty collection.
    #[must_use]
    pub fn new(indexes: Vec<Index>, shards: usize) -> Self {
        let shard = MemoryShard { documents: BTreeMap::new(), entries: vec![BTreeMap::new(); indexes.len()] };
        Self { indexes, shards: vec![shard; shards] }
    }

    /// Writes or deletes a document.
    pub fn set(&mut self, key: &DocumentKey, view: Option<&View>) {
        let at = key.as_str().bytes().map(usize::from).sum::<usize>() % self.shards.len();
        let shard = &mut self.shards[at];
        let old = shard.documents.insert(key.as_str().into(), (key.clone(), view.cloned())).and_then(|(_, old)| old);
        for (index, entries) in self.indexes.iter().zip(&mut shard.entries) {
            for entry in old.iter().flat_map(|old| index.entries(key, old)) {
                entries.remove(&entry);
            }
            entries.extend(view.iter().flat_map(|view| index.entries(key, view)).map(|entry| (entry, ())));
        }
    }

    /// The answer, and the number of examined rows.
    ///
    /// # Errors
    /// When the query is invalid or too costly.
    pub fn find(&mut self, find: &Find) -> Result<(Answer, usize), Problem> {
        self.run(&Query::new(&"orders".parse()?, find)?)
    }

    /// The same for a checked query.
    ///
    /// # Errors
    /// When it is too costly.
    pub fn run(&mut self, query: &Query) -> Result<(Answer, usize), Problem> {
        let mut execution = Execution::on_snapshot(query, &self.indexes, self.shards.len());
        while !execution.step(self)? {}
        let examined = execution.examined();
        Ok((execution.finish(true, None), examined))
    }

    /// All pages of a query.
    ///
    /// # Errors
    /// When the query is invalid or too costly, or asks for no page.
    pub fn pages(&mut self, find: &Find) -> Result<Vec<FoundPage>, Problem> {
        let mut pages = vec![self.find(find)?.0.into_page()?];
        while let Some(cursor) = pages.last().and_then(|page| page.cursor.clone()) {
            pages.push(self.find(&find.clone().after(cursor))?.0.into_page()?);
        }
        Ok(pages)
    }
}

impl Source for MemoryCollection {
    fn entries(&mut self, shard: usize, index: usize, range: &KeyRange, limit: usize) -> Result<Vec<Vec<u8>>, Problem> {
        Ok(read(&self.shards[shard].entries[index], range, limit)
            .into_iter()
            .map(|(entry, ())| entry.clone())
            .collect())
    }

    fn document(&mut self, shard: usize, key: &DocumentKey) -> Result<Option<Found>, Problem> {
        Ok(self.shards[shard].documents.get(key.as_str().as_bytes()).and_then(found))
    }

    fn scan(&mut self, shard: usize, range: &KeyRange, limit: usize) -> Result<Scanned, Problem> {
        let rows = read(&self.shards[shard].documents, range, limit);
        let last = rows.get(limit - 1).map(|(_, (key, _))| key.clone());
        Ok(Scanned { documents: rows.into_iter().filter_map(|(_, row)| found(row)).collect(), last })
    }
}

fn read<'r, V>(rows: &'r BTreeMap<Vec<u8>, V>, range: &KeyRange, limit: usize) -> Vec<(&'r Vec<u8>, &'r V)> {
    assert!(!range.is_empty(), "a source never gets an empty range");
    let rows = rows.range(range.start.clone()..range.end.clone());
    if range.reverse { rows.rev().take(limit).collect() } else { rows.take(limit).collect() }
}

fn found((key, view): &(DocumentKey, Option<View>)) -> Option<Found> {
    let etag = ETag(String::new());
    Some(Found { key: key.clone(), etag, conflicts: 0, state: VersionState::Committed, view: view.clone()? })
}
