//! Runs queries on a snapshot of the database. So a query sees whole commits, and holds up no write.

use std::sync::Arc;

use bytes::Bytes;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionId, CollectionName, DocumentKey, Origin};
use skerry_query::{
    Candidate, Candidates, Execution, Found, Index, IndexList, IndexState, IndexStatus, Query, RowDecoder, Scanned,
    Source, StoredDocument,
};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row};

use super::known::ClusterView;
use super::shown::Shown;
use super::{Answer, Error, Reader, RequestError};
use crate::keys::document::{self, Presence, ShownContent, ShownRow};
use crate::keys::index::{self, IndexPhase, StoredIndex};
use crate::limits;

/// A query between two steps of limited work.
pub(crate) struct RunningQuery {
    execution: Execution,
    source: CollectionSnapshot,
    is_complete: bool,
}

pub(crate) enum QueryStep {
    Running(Box<RunningQuery>),
    Done(skerry_query::Answer),
}

struct CollectionSnapshot {
    rows: Box<dyn OrderedStore>,
    known: Arc<ClusterView>,
    id: CollectionId,
    indexes: Vec<StoredIndex>,
    decoder: Arc<DocumentDecoder>,
}

impl Reader {
    /// Runs a query on the documents as they are now.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` when there is no such collection, or the query is too costly.
    pub fn query(&self, query: &Query) -> Result<skerry_query::Answer, RequestError> {
        let mut step = self.begin_query(query)?;
        loop {
            match step {
                QueryStep::Running(running) => step = running.step()?,
                QueryStep::Done(answer) => return Ok(answer),
            }
        }
    }

    /// Plans a query, and runs its first step.
    pub(crate) fn begin_query(&self, query: &Query) -> Result<QueryStep, RequestError> {
        if query.moment().is_some() {
            let detail = "the cursor belongs to a query at a core node: begin again without a cursor";
            return Err(Problem::new(ProblemKind::Malformed, detail).into());
        }
        let mut source = self.collection_snapshot(query.collection())?;
        let building = source.indexes.iter().filter(|index| matches!(index.phase, IndexPhase::Building { .. }));
        let awaited = building.map(StoredIndex::compile).collect::<Result<_, _>>()?;
        source.indexes.retain(|index| index.phase == IndexPhase::Ready);
        let ready = source.indexes.iter().map(StoredIndex::compile).collect::<Result<Vec<_>, _>>()?;
        let is_complete = source.known.has_all(query);
        let execution = Execution::on_snapshot(query, &ready, 1).awaiting(awaited);
        Ok(RunningQuery { execution, source, is_complete }.step()?)
    }

    /// Lists the indexes of a collection with their state at this edge, in the order of their names.
    ///
    /// # Errors
    /// [`RequestError`]; `Refused` when there is no such collection.
    pub fn indexes(&self, collection: &CollectionName) -> Result<IndexList, RequestError> {
        let source = self.collection_snapshot(collection)?;
        let mut indexes = Vec::new();
        for index in &source.indexes {
            let (state, indexed) = match index.phase {
                IndexPhase::Building { indexed, .. } => (IndexState::Building, Some(indexed)),
                IndexPhase::Ready => (IndexState::Ready, None),
                IndexPhase::Dropping { .. } => continue,
            };
            let (name, fields) = (index.definition.name.clone(), index.definition.fields.clone());
            indexes.push(IndexStatus { name, fields, state, overflow: source.count_overflow(index)?, indexed });
        }
        Ok(IndexList { indexes })
    }

    fn collection_snapshot(&self, name: &CollectionName) -> Result<CollectionSnapshot, RequestError> {
        let (known, rows) = self.snapshot()?;
        let id = known.collection(name)?.id;
        let stored = rows.get(&index::ROWS.key(id))?;
        let mut indexes = stored.map(|row| index::ROWS.decode(&row)).transpose()?.unwrap_or_default();
        indexes.sort_by(|one, other| one.definition.name.cmp(&other.definition.name));
        let decoder = Arc::new(DocumentDecoder(known.replica.clone()));
        Ok(CollectionSnapshot { rows, known, id, indexes, decoder })
    }
}

impl RunningQuery {
    pub(crate) fn group_bytes(&self) -> usize {
        self.execution.group_bytes()
    }

    pub(crate) fn step(mut self) -> Answer<QueryStep> {
        Ok(match self.execution.step(&mut self.source)? {
            true => QueryStep::Done(self.execution.finish(self.is_complete, None)),
            false => QueryStep::Running(Box::new(self)),
        })
    }
}

impl CollectionSnapshot {
    fn rows_in(&self, prefix: &[u8], range: &skerry_query::KeyRange, limit: Limit) -> Result<Vec<Row>, Error> {
        let direction = if range.reverse { Direction::Backward } else { Direction::Forward };
        Ok(self.rows.scan(&with_prefix(prefix, range), limit, direction)?)
    }

    fn stored(&self, prefix: &[u8], (key, row): Row) -> Result<Option<StoredDocument>, Error> {
        let content = ShownRow::decode(&row)?.map(|shown| shown.content);
        let Some(ShownContent { view: Some(view), conflicts, .. }) = content else { return Ok(None) };
        let view = View::from_canonical(row.slice_ref(view));
        let key = document::key_behind(prefix, key)?;
        Ok(Some(StoredDocument { key, view, conflicts, row, decoder: self.decoder.clone() }))
    }

    fn count_overflow(&self, index: &StoredIndex) -> Result<u64, Error> {
        let (mut left, mut count) = (with_prefix(&index.prefix(self.id), &Index::overflow_range()), 0);
        loop {
            let mut rows = self.rows.scan(&left, Limit::rows(limits::SCAN_STEP_ROWS), Direction::Forward)?;
            count += rows.len() as u64;
            let Some((last, _)) = rows.pop() else { return Ok(count) };
            left = left.behind(last, Direction::Forward);
        }
    }
}

/// Makes the ETags of the edge with this name.
#[derive(Debug)]
struct DocumentDecoder(Origin);

impl DocumentDecoder {
    fn found(&self, key: DocumentKey, row: &Bytes) -> Result<Option<Found>, Error> {
        Ok(Shown::decode(row)?.and_then(|shown| {
            let etag = shown.etag_at(&self.0)?;
            Some(Found { key, etag, conflicts: shown.conflicts.0, state: shown.state, view: shown.view? })
        }))
    }
}

impl RowDecoder for DocumentDecoder {
    fn decode(&self, key: DocumentKey, row: &Bytes) -> Result<Found, Problem> {
        Ok(self.found(key, row)?.expect("only a row with a view becomes a candidate"))
    }
}

impl Source for CollectionSnapshot {
    fn entries(
        &mut self,
        _: usize,
        index: usize,
        range: &skerry_query::KeyRange,
        limit: usize,
    ) -> Result<Vec<Vec<u8>>, Problem> {
        let prefix = self.indexes[index].prefix(self.id);
        let rows = self.rows_in(&prefix, range, Limit::rows(limit))?;
        Ok(rows.iter().map(|(key, _)| key[prefix.len()..].to_vec()).collect())
    }

    fn document(&mut self, _: usize, key: &DocumentKey) -> Result<Option<Found>, Problem> {
        let row = self.rows.get(&document::ROWS.key(((self.id, Presence::Visible), key.clone())));
        Ok(row.map_err(Error::from)?.map_or(Ok(None), |row| self.decoder.found(key.clone(), &row))?)
    }

    fn scan(&mut self, shard: usize, range: &skerry_query::KeyRange, limit: usize) -> Result<Scanned, Problem> {
        self.candidates(shard, range, limit)?.decode()
    }

    fn candidates(&mut self, _: usize, range: &skerry_query::KeyRange, limit: usize) -> Result<Candidates, Problem> {
        let limit = Limit { rows: limit, bytes: limits::QUERY_SCAN_BYTES };
        let prefix = document::ROWS.prefix(&(self.id, Presence::Visible));
        let rows = self.rows_in(&prefix, range, limit)?;
        let last = rows.last().filter(|_| limit.is_reached_by(&rows));
        let last = last.map(|(key, _)| document::decode_key(key)).transpose().map_err(Error::from)?;
        let mut documents = Vec::with_capacity(rows.len());
        for row in rows {
            documents.extend(self.stored(&prefix, row)?.map(Candidate::Stored));
        }
        Ok(Candidates { documents, last: last.map(|last| last.key) })
    }
}

fn with_prefix(prefix: &[u8], range: &skerry_query::KeyRange) -> KeyRange {
    let key = |rest: &[u8]| Bytes::from([prefix, rest].concat());
    KeyRange::new(key(&range.start)..key(&range.end))
}
