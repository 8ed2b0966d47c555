//! Applies erasures. They only hide the content. Garbage collection deletes it like any old version and any ended epoch, because
//! until then the versions tell which edges have the document.

use skerry_model::{Epoch, VersionId};
use skerry_store::{Batch, OrderedStore};

use super::ShardView;
use crate::shard::finished::FinishedDocument;
use crate::shard::format::Format;
use crate::shard::keys::answer::{self, ErasedViews};
use crate::shard::keys::ended::{self, Ended};
use crate::shard::keys::erasure::{self, Erasure, ErasureScope};
use crate::shard::keys::{fold, reissued, suspect, version};
use crate::shard::read::{self, Error, StoredHead};

/// Adds the rows that go with the one version of [`Epoch::ERASED`].
pub(super) fn erase(
    batch: &mut Batch,
    ShardView { catalog, rows, .. }: ShardView<'_>,
    document: &FinishedDocument,
    before: Option<&StoredHead>,
    version: VersionId,
) -> Result<(), Error> {
    let id = (document.collection, document.key.clone());
    let (collection, key, epoch) = (id.0, &id.1, before.map_or(Epoch::default(), |stored| stored.head.epoch));
    let erased = document.versions.last().filter(|_| catalog.format >= Format::CUSTODY);
    let requested_ms = erased.map(|erased| version::decode(&erased.row)).transpose()?.map(|erased| erased.time_ms);
    let scope = ErasureScope::Document;
    erasure::write(batch, &Erasure { collection, key: key.clone(), scope, version, epoch, requested_ms });
    batch.put(ended::key(version), ended::encode(&Ended { collection, key: key.clone(), epoch }));
    batch.delete(fold::key(collection, key));
    catalog.links.members.keys().for_each(|claimant| batch.delete(suspect::key(*claimant, &id)));
    for originals in reissued::originals(rows, &id)? {
        batch.delete(reissued::originals_key(collection, key, originals.after));
    }
    Ok(())
}

pub(super) fn hide_history(batch: &mut Batch, rows: &dyn OrderedStore, all: &[Erasure]) -> Result<(), Error> {
    for one @ Erasure { collection, key, version, .. } in all {
        if erasure::floor(rows, *collection, key)? < *version && read::head(rows, *collection, key)?.is_some() {
            erasure::write(batch, one);
        }
    }
    Ok(())
}

/// An answer keeps its key and its outcomes, so a repeated request still has no second effect.
pub(super) fn remove_views(batch: &mut Batch, rows: &dyn OrderedStore, all: &[ErasedViews]) -> Result<(), Error> {
    for ErasedViews { answer: name, documents } in all {
        let Some(mut stored) = answer::read::<Error>(rows, *name)? else { continue };
        let outcomes = stored.result.iter_mut().flat_map(|answer| &mut answer.documents);
        outcomes.filter(|outcome| documents.contains(&outcome.at)).for_each(|outcome| outcome.view = None);
        batch.put(answer::key(*name), answer::encode(&stored));
    }
    Ok(())
}
