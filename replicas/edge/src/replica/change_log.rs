//! Logs the keys of changed documents, so that a reader of the change feed (`feed.rs`) can continue later, also after a
//! restart. The log begins with the feed's first reader, so other edges pay nothing for it.
//!
//! Invariant: from its floor on, the log names every change that readers can see. The floor rises as the log grows. It
//! also passes each commit whose changes cannot be named, such as a move to another cluster.

use skerry_model::{CollectionName, DocumentKey};
use skerry_store::{KeyRange, Limit};

use super::{Error, Replica};
use crate::keys::DocumentId;
use crate::keys::change_log::{LogRecord, ROWS};
use crate::limits::{CHANGE_LOG_BYTES_MAX, CHANGE_LOG_STEP_BYTES};
use crate::table::Table;

/// The numbers are offsets.
#[derive(Clone, Copy, Default)]
pub(super) struct ChangeLog {
    /// No record is stored below.
    first: u64,
    floor: u64,
    next: u64,
    is_behind: bool,
}

impl ChangeLog {
    /// `None` if the log has not begun.
    pub(super) fn load(table: &Table) -> Result<Option<Self>, Error> {
        let Some((key, row)) = table.database().last(&ROWS.all())? else { return Ok(None) };
        let LogRecord { floor, is_behind, .. } = ROWS.decode(&row)?;
        Ok(Some(Self { first: 0, floor, next: end_of(ROWS.decode_key(&key)?, &row), is_behind }))
    }

    /// Deletes records below the floor, and more bytes of them than were just `added`.
    fn trim(&mut self, table: &mut Table, added: usize) -> Result<(), Error> {
        if self.floor >= self.first + CHANGE_LOG_STEP_BYTES as u64 {
            let old = KeyRange::new(ROWS.key(self.first)..ROWS.key(self.floor));
            self.first = self.floor;
            for (key, row) in table.scan(&old, Limit::bytes(CHANGE_LOG_STEP_BYTES + added))? {
                self.first = end_of(ROWS.decode_key(&key)?, &row);
                table.delete(key);
            }
        }
        Ok(())
    }
}

/// The offset of the record that follows this one.
fn end_of(offset: u64, row: &[u8]) -> u64 {
    offset + (size_of::<u64>() + row.len()) as u64
}

impl Replica {
    /// Begins the change log, unless this folder has one. [`super::Reader::feed`] needs it.
    pub fn begin_change_log(&mut self) {
        self.change_log.get_or_insert_default();
    }

    /// Stages the record of a commit. `changed` is sorted.
    pub(super) fn log_changes(&mut self, changed: &[DocumentId], has_other_ids: bool) -> Result<(), Error> {
        let Some(mut log) = self.change_log else { return Ok(()) };
        let (offset, is_behind) = (log.next, !self.vanished.is_empty());
        if offset > 0 && changed.is_empty() && !has_other_ids && is_behind == log.is_behind {
            return Ok(());
        }
        let named = self.by_collection(changed).filter(|_| !has_other_ids);
        let floor = if named.is_some() { log.floor.max(offset.saturating_sub(CHANGE_LOG_BYTES_MAX)) } else { offset };
        let mut nonce = [0; 8];
        self.random.fill(&mut nonce);
        let row = ROWS.encode(&LogRecord { nonce, floor, is_behind, changed: named.unwrap_or_default() });
        log = ChangeLog { floor, next: end_of(offset, &row), is_behind, ..log };
        log.trim(&mut self.table, row.len())?;
        self.table.put(ROWS.key(offset), row);
        self.change_log = Some(log);
        Ok(())
    }

    /// `None` if the name of a deleted collection is forgotten.
    fn by_collection(&self, changed: &[DocumentId]) -> Option<Vec<(CollectionName, Vec<DocumentKey>)>> {
        let named = |places: &[DocumentId]| {
            let id = places[0].collection;
            let name = self.known.by_id(id).map(|known| &known.name).or_else(|| self.identity.deleted.get(&id))?;
            Some((name.clone(), places.iter().map(|place| place.key.clone()).collect()))
        };
        changed.chunk_by(|one, next| one.collection == next.collection).map(named).collect()
    }
}
