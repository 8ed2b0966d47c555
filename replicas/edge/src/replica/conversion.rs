//! Converts the rows of folder format 1 (`keys/legacy.rs`) at the start.
//!
//! The first commit raises the format, so older programs refuse the folder from then on. Each further commit replaces a limited
//! number of old rows. After a crash, the next start continues with the remaining ones.

use std::sync::Arc;

use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_store::{Direction, Limit, LogDb};

use super::kept::{KeptSlot, mark_kept};
use super::stored::StoredDocument;
use super::{Error, PendingChange, PendingPhase, stored_value};
use crate::keys::document::HistoryPlace;
use crate::keys::{self, KeyPart, Rows, legacy};
use crate::limits;
use crate::table::Table;

pub(super) fn convert(database: &Arc<dyn LogDb>) -> Result<(), Error> {
    let table = &mut Table::new(Arc::clone(database));
    let identity = keys::identity::ROWS.key(());
    if let Some(raised) = table.get(&identity)?.and_then(|row| legacy::raised(&row)) {
        table.put(identity, raised);
        set_kept_bytes(table, |_| 0)?;
        table.commit()?;
    }
    replace(table, &legacy::HEADS, |table, place, head| {
        if head.view.is_none() {
            let key = keys::tombstone::ROWS.key((head.version.scn.millis(), place.clone()));
            table.put(key, keys::tombstone::ROWS.encode(&head.version));
        }
        let mut stored = StoredDocument::default();
        (stored.head, stored.history) = (Some(head), HistoryPlace::OwnRows);
        stored.stage(table, &place);
        Ok(())
    })?;
    replace(table, &legacy::PROVISIONAL, |table, place, provisional| {
        let mut stored = StoredDocument::read(table, &place)?;
        stored.provisional = Some(provisional);
        stored.stage(table, &place);
        Ok(())
    })?;
    for (rows, phase) in [(legacy::ACCEPTED, PendingPhase::Accepted), (legacy::WAITING, PendingPhase::Waiting)] {
        replace(table, &rows, |table, slot, entry| {
            let mut bits = stored_value(table, &keys::pending::ROWS, slot.page())?.unwrap_or_default();
            PendingChange { slot, phase }.mark(&mut bits, entry.covered);
            table.put(keys::pending::ROWS.key(slot.page()), keys::pending::ROWS.encode(&bits));
            table.put(keys::change::ROWS.key(slot), keys::change::encode(&entry));
            Ok(())
        })?;
    }
    replace(table, &legacy::KEPT, |table, (ran_ms, slot), entry| {
        let row = keys::change::encode(&entry);
        set_kept_bytes(table, |bytes| bytes + row.len() as u64)?;
        table.put(keys::change::ROWS.key(slot), row);
        mark_kept(table, KeptSlot { ran_ms, slot }, true)
    })
}

/// Deletes all rows of one kind. `stage` stages the replacement of each in the same commit.
fn replace<K: KeyPart, V: Serialize + DeserializeOwned>(
    table: &mut Table,
    rows: &Rows<K, V>,
    stage: impl Fn(&mut Table, K, V) -> Result<(), Error>,
) -> Result<(), Error> {
    let (mut left, mut converted) = (rows.all(), 0);
    loop {
        let step = table.scan(&left, Limit::bytes(limits::CONVERSION_STEP_BYTES))?;
        let Some((last, _)) = step.last() else { return Ok(()) };
        left = left.behind(last.clone(), Direction::Forward);
        converted += step.len();
        for (key, row) in step {
            stage(table, rows.decode_key(&key)?, rows.decode(&row)?)?;
            table.delete(key);
        }
        table.commit()?;
        tracing::info!(kind = rows.name, converted, "converting the rows of an earlier release");
    }
}

fn set_kept_bytes(table: &mut Table, change: impl FnOnce(u64) -> u64) -> Result<(), Error> {
    if let Some(mut tally) = stored_value(table, &keys::tally::ROWS, ())? {
        tally.kept_bytes = change(tally.kept_bytes);
        table.put(keys::tally::ROWS.key(()), keys::tally::ROWS.encode(&tally));
    }
    Ok(())
}
