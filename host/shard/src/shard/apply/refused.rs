//! Applies the effects that list and discard refused work. Each may be repeated.

use std::collections::BTreeSet;

use skerry_channel::refused::WorkFate;
use skerry_model::Nonce;
use skerry_store::{Batch, OrderedStore};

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
    }
    Ok(())
}
