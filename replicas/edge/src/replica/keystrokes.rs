//! An editor writes each keystroke by itself. If the core refuses the first one, it refuses them all. So a run of stranded changes that
//! only type in the texts of one document becomes one entry, which a person decides once.
//!
//! The entry takes the place of the last change. Two copies of a folder that have typed on differently thus offer different work.

use serde_bytes::ByteArray;
use serde_json::{Map, Value};
use skerry_model::document::{self, View};
use skerry_model::engine::json::{as_splices, spliced, texts};

use super::stranded::StrandedRow;
use super::write::json;
use super::{Error, Replica};
use crate::keys::outbox::{Operation, OutboxEntry};
use crate::keys::response::Remembered;
use crate::keys::stranded::Stranded;
use crate::keys::{DocumentId, OutboxSlot};

type Fields = Map<String, Value>;

impl Replica {
    /// Joins a change that is about to be stranded with the run before it, whose entry it removes. The run keeps its first reason.
    pub(super) fn join_keystrokes(&mut self, place: &DocumentId, last: StrandedRow) -> Result<Stranded, Error> {
        let text = self.known.by_id(place.collection).map(|known| known.text.clone()).unwrap_or_default();
        let earlier = self.stranded_before(place, last.0).next().filter(|_| !text.is_empty());
        let Some(run) = earlier.map(|slot| self.run_at(slot)).transpose()?.flatten() else { return Ok(last.1) };
        let operation = joined(&run.1.entry, &last.1.entry, &text);
        let Some(operation) = operation.filter(|_| last.1.entry.ties.transaction.is_none()) else { return Ok(last.1) };
        if !self.is_unoffered(&run)? || !self.is_unoffered(&last)? {
            return Ok(last.1);
        }
        self.unstrand(std::slice::from_ref(&run));
        let (slot, row) = last;
        self.remember_decision(run.1.entry.positions(run.0), &Remembered::Retried(row.entry.positions(slot)));
        let Stranded { entry: first, refusal, .. } = run.1;
        Ok(Stranded { entry: OutboxEntry { operation, seen: first.seen, ..row.entry }, refusal, ..row })
    }

    fn run_at(&self, slot: OutboxSlot) -> Result<Option<StrandedRow>, Error> {
        let row = self.stranded_row(slot.into())?.filter(|row| row.entry.ties.transaction.is_none());
        Ok(row.map(|row| (slot, row)))
    }
}

/// The operation with the effect of both changes. `None` unless the second one continues the typing of the first.
fn joined(first: &OutboxEntry, second: &OutboxEntry, text: &[String]) -> Option<Operation> {
    let [before, between] = typed(first, text)?;
    let [seen, after] = typed(second, text)?;
    if seen != between {
        return None;
    }
    match (&first.operation, &second.operation) {
        (Operation::Put { seen, .. }, Operation::Put { document, .. }) => {
            Some(Operation::Put { document: document.clone(), seen: seen.clone() })
        }
        (Operation::Patch { seen, .. }, Operation::Patch { .. }) => {
            Some(Operation::Patch { patch: json(&after), seen: seen.clone() })
        }
        (Operation::Operate { .. }, Operation::Operate { .. }) => {
            let splices = as_splices(&before, &after, text)?;
            Some(Operation::Operate {
                texts: texts(&splices, Some(&before)).map(ByteArray::new),
                operation: json(&splices),
            })
        }
        _ => None,
    }
}

/// What a writer saw and has left, if only texts differ. For a patch, these are the fields that it names.
fn typed(entry: &OutboxEntry, text: &[String]) -> Option<[Fields; 2]> {
    let object = |view: Option<&View>| view?.object().ok();
    let [before, after] = match &entry.operation {
        Operation::Put { document, seen } if !entry.spliced => [object(seen.as_ref())?, document.object().ok()?],
        Operation::Patch { patch, seen } => [object(seen.as_ref())?, document::parse(patch).ok()?],
        Operation::Operate { operation, .. } => {
            let before = object(entry.seen.as_ref())?;
            let after = spliced(&serde_json::from_slice(operation).ok()?, text, &before).ok()?;
            [before, after]
        }
        _ => return None,
    };
    as_splices(&before, &after, text).map(|_| [before, after])
}
