//! Bounds the memory for records that wait to be applied.
//!
//! openraft collects all newly committed entries before it applies the first one, however large they are. So it gets blank
//! entries in the place of records, and the state machine reads each record when its turn comes. The record is still in the
//! log then, because only applied entries are purged.

use std::sync::Arc;

use openraft::entry::RaftEntry;
use openraft::{EntryPayload, RaftTypeConfig};

use super::{Error, Log, LogStore};
use crate::shard::raft::{Entry, TypeConfig};

/// Reads the records that a log leaves out of its `entries_stream`.
pub(crate) struct DeferredRecords(Arc<Log<TypeConfig>>);

impl LogStore {
    /// From now on, each entry of `entries_stream` must pass through [`DeferredRecords::complete`].
    pub(crate) fn defer_records(&self) -> DeferredRecords {
        self.log.state.lock().defers_records = true;
        DeferredRecords(Arc::clone(&self.log))
    }
}

impl DeferredRecords {
    /// The entry as the log has it.
    pub(crate) fn complete(&self, entry: Entry) -> Result<Entry, Error> {
        let EntryPayload::Blank = entry.payload else { return Ok(entry) };
        let index = entry.log_id.index;
        let logged = self.0.read_some(index, index + 1, usize::MAX)?.pop();
        logged.filter(|logged| logged.log_id == entry.log_id).ok_or_else(|| {
            let state = self.0.state.lock();
            let last = state.last.map_or(0, |last| last.index);
            Error::Missing { shard: self.0.shard, first: state.first, last, missing: index }
        })
    }
}

/// A membership stays, because openraft reads it from the entry.
pub(super) fn without_record<C: RaftTypeConfig>(entry: C::Entry) -> C::Entry {
    if entry.get_membership().is_some() { entry } else { C::Entry::new_blank(entry.log_id()) }
}
