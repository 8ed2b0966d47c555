//! Applies the effects that list refused work and decide about it. Each may be repeated.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::refused::WorkFate;
use skerry_model::{Nonce, Scn};
use skerry_store::{Batch, OrderedStore};

use crate::shard::keys::decided::{self, Decider};
use crate::shard::keys::refused::{self, ListedWork, Room};
use crate::shard::read::Error;

pub(super) fn list(batch: &mut Batch, rows: &dyn OrderedStore, offered: &[ListedWork]) -> Result<(), Error> {
    let Some(first) = offered.first() else { return Ok(()) };
    let (mut room, mut ids) = (Room::of(rows, &first.writer)?, BTreeSet::new());
    for listed @ ListedWork { id, work, .. } in offered {
        if ids.insert(id)
            && !refused::is_listed(rows, *id)?
            && refused::consumed(rows, *id)?.is_none()
            && room.take(work)
        {
            refused::list(batch, listed);
        }
    }
    Ok(())
}

pub(super) fn discard(batch: &mut Batch, rows: &dyn OrderedStore, ids: &[Nonce]) -> Result<(), Error> {
    for id in ids {
        if refused::is_listed(rows, *id)? {
            refused::consume(batch, rows, *id, WorkFate::Discarded)?;
        }
        decided::delete_content(batch, rows, *id)?;
    }
    Ok(())
}

pub(super) fn decide(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    decisions: &[(Nonce, Decider)],
    scn: Scn,
) -> Result<(), Error> {
    let mut rooms = BTreeMap::new();
    let mut ids = BTreeSet::new();
    for (id, decider) in decisions.iter().filter(|(id, _)| ids.insert(*id)) {
        let Some(listed) = refused::read(rows, *id)? else { continue };
        refused::consume(batch, rows, *id, decider.fate())?;
        let room = match rooms.entry(listed.writer.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(decided::room(rows, &listed.writer)?),
        };
        decided::record(batch, &listed, decider, scn, room);
    }
    Ok(())
}

/// Consumes the id of work that a change applies or retries, also in the shards that do not list it.
pub(super) fn consume(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    id: Nonce,
    decider: Option<&Decider>,
    scn: Scn,
) -> Result<(), Error> {
    if let Some((listed, decider)) = refused::consume(batch, rows, id, WorkFate::Applied)?.zip(decider) {
        decided::record(batch, &listed, decider, scn, &mut decided::room(rows, &listed.writer)?);
    }
    Ok(())
}
