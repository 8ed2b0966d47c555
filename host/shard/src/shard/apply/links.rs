//! Applies the effects of links with other clusters, and of an operator's decisions about edges.

use skerry_model::automerge_id::AutomergeId;
use skerry_model::policy::EngineKind;
use skerry_model::{Epoch, Origin, Scn};
use skerry_store::{Batch, Direction, OrderedStore};

use crate::shard::catalog::change::CatalogChange;
use crate::shard::catalog::{Catalog, EdgeCommand};
use crate::shard::keys::link::{self, LinkProgress, PullEffect};
use crate::shard::keys::{self, automerge, edge_control, head, reapplied, watermark};
use crate::shard::limits::INDEXED_HEADS_STEP;
use crate::shard::read::{self, Error};

/// Stores a cursor and holds. Returns `false` if another record has changed them meanwhile.
pub(super) fn install_pull(batch: &mut Batch, rows: &dyn OrderedStore, effect: &PullEffect) -> Result<bool, Error> {
    let PullEffect { remote, progress, holds } = effect;
    let LinkProgress { step, mut held, .. } = link::progress(rows, *remote)?;
    if step + 1 != progress.step {
        return Ok(false);
    }
    for ((collection, document), hold) in holds {
        let key = link::hold_key(*remote, collection, document.as_ref());
        held = held + u64::from(hold.is_some()) - u64::from(rows.get(&key)?.is_some());
        match hold {
            Some(hold) => batch.put(key, keys::encode(hold)),
            None => batch.delete(key),
        }
    }
    batch.put(link::progress_key(*remote), keys::encode(&LinkProgress { held, ..progress.clone() }));
    Ok(true)
}

/// If a step has made a collection part of another cluster's collection, notes that its documents need rows for their new
/// Automerge ids. The old ids stay valid in this cluster.
pub(super) fn note_new_ids(batch: &mut Batch, before: &Catalog, next: &Catalog, change: &CatalogChange) {
    let collection = |catalog: &Catalog| {
        let json =
            catalog.collection(change.collection()?).filter(|it| catalog.engine(&it.policy) == EngineKind::Json)?;
        Some((json.id, json.shared()?.birth))
    };
    if let (Some((id, old)), Some((_, new))) = (collection(before), collection(next))
        && old != new
    {
        batch.put(automerge::progress_key(id), automerge::encode_progress(id, None));
    }
}

/// Adds the rows for the new Automerge ids of the next documents. Returns `false` if all have theirs.
pub(super) fn index_ids(batch: &mut Batch, rows: &dyn OrderedStore, catalog: &Catalog) -> Result<bool, Error> {
    let Some((id, last)) = automerge::first_unindexed::<Error>(rows)? else { return Ok(false) };
    let shared =
        catalog.collection_by_id(id).and_then(|(_, known)| Some((known.shared()?.birth, known.inbox.as_ref())));
    let Some((birth, inbox)) = shared else {
        batch.delete(automerge::progress_key(id));
        return Ok(true);
    };
    let range =
        last.into_iter().fold(head::range(id, ""), |all, last| all.behind(head::key(id, &last), Direction::Forward));
    let heads = read::heads(rows, &range, INDEXED_HEADS_STEP)?;
    for (_, key, head) in &heads {
        // The key of a document that a client has created contains its first id.
        if head.epoch != Epoch::default() || inbox.and_then(|inbox| inbox.id_of(key)).is_none() {
            let new = AutomergeId::of(birth.cluster, birth.id, None, key, head.epoch);
            batch.put(automerge::key(&new), automerge::encode(id, key));
        }
    }
    match heads.get(INDEXED_HEADS_STEP - 1) {
        Some((_, last, _)) => batch.put(automerge::progress_key(id), automerge::encode_progress(id, Some(last))),
        None => batch.delete(automerge::progress_key(id)),
    }
    Ok(true)
}

/// Stores a decision about an edge. `scn` is that of its record.
pub(super) fn steer_edge(
    batch: &mut Batch,
    rows: &dyn OrderedStore,
    (edge, command): (&Origin, EdgeCommand),
    scn: Scn,
) -> Result<(), Error> {
    batch.put(edge_control::key(edge), keys::encode(&edge_control::read(rows, edge)?.after(command, scn)));
    if command == EdgeCommand::Remove {
        batch.delete(watermark::key(edge));
        batch.delete(reapplied::key(edge));
    }
    Ok(())
}
