//! Migrates the folder of an edge of release 0.1.0. The migration only stages rows, and the first commit stores all of
//! them or none. `conversion.rs` has given the rows their present layout before.
//!
//! Change frames keep their bytes and their numbers. So the chain continues, and the core recognizes the changes that it
//! has taken before, even if the edge never got the response.

use std::collections::BTreeMap;

use serde::Deserialize;
use skerry_channel::message::Refusal;
use skerry_channel::push::sender::{Acknowledged, Confirmed, Sender};
use skerry_model::policy::{EngineKind, World};
use skerry_model::problem::ProblemKind;
use skerry_store::{Limit, value};

use super::document::object;
use super::rebase::content::named_view;
use super::stranded::refusal;
use super::{Error, Replica, stored_value};
use crate::keys::identity::Identity;
use crate::keys::outbox::Operation;
use crate::keys::{self, DocumentId};
use crate::table::Table;

/// The first byte of a value in release 0.1.0. Alone, it marked a clean stop, under the key that now has the time.
const FORMAT: u8 = 1;

/// The field of the old identity that the present one lacks.
#[derive(Deserialize)]
pub(super) struct OldIdentity {
    /// The first incarnation under the present name.
    #[serde(default)]
    named_from: u32,
}

/// Stages the rows that a replica needs to load. `None` if the folder is new, or of a later release.
pub(super) fn begin(table: &mut Table) -> Result<Option<OldIdentity>, Error> {
    let (identity_key, time_key) = (keys::identity::ROWS.key(()), keys::time::ROWS.key(()));
    let Some(row) = table.get(&identity_key)? else { return Ok(None) };
    let identity = keys::identity::ROWS.decode(&row)?;
    if identity.secret.is_some() || table.get(&time_key)?.is_some_and(|time| *time != [FORMAT]) {
        return Ok(None);
    }
    table.delete(time_key);
    let migrated = identity.home.map(|_| identity.incarnation.number);
    table.put(identity_key, keys::identity::ROWS.encode(&Identity { migrated, ..identity }));
    if let Some(mut catalog) = stored_value(table, &keys::catalog::ROWS, ())? {
        // The core marks the same collections, but the edge may write before it hears of that.
        for collection in &mut catalog.collections {
            collection.is_local = collection.policy.engine(collection.world) == EngineKind::State;
            collection.plain_writers = collection.world == Some(World::MergePolicy);
        }
        table.put(keys::catalog::ROWS.key(()), keys::catalog::ROWS.encode(&catalog));
    }
    // An interrupted start may have raised the format of the row.
    Ok(value::decode(row[0], &row).ok())
}

impl Replica {
    /// Stages the remaining rows, once the replica is loaded.
    pub(super) fn finish_migration(&mut self, old: &OldIdentity) -> Result<(), Error> {
        tracing::info!(unsent = self.counts().unsent, stranded = self.stranded, "migrating from release 0.1.0");
        self.convert_marks()?;
        self.forget_kept_before(old.named_from)?;
        let documents = self.outbox.documents(&self.table, |_| true)?;
        documents.iter().try_for_each(|place| self.complete_patches(place))
    }

    /// Refuses a core of an earlier release, which would strand the changes of release 0.1.0.
    pub(crate) fn check_older_core(&self) -> Result<(), Refusal> {
        if self.identity.migrated.is_none() || self.identity.protocol.is_some() {
            return Ok(());
        }
        let detail =
            "this edge was migrated from release 0.1.0: upgrade the core too; the edge keeps its unsent changes";
        Err(refusal(ProblemKind::Refused.name(), detail))
    }

    fn convert_marks(&mut self) -> Result<(), Error> {
        for (id, shard) in &mut self.shards {
            let key = keys::heard::ROWS.key(*id);
            let last: Option<Confirmed> = self.table.get(&key)?.and_then(|row| value::decode(FORMAT, &row).ok());
            let next = self.outbox.waiting(&self.table, *id, Limit::rows(1))?.pop().filter(|_| shard.may_send());
            let is_continued = |last: &Confirmed| next.is_some_and(|(_, next)| next.incarnation == last.incarnation);
            // After a restore, the mark may still be the lost core's. The restored one would seem to have gone back.
            let confirmed = if self.identity.left.is_empty() { last } else { last.filter(is_continued) };
            let heard = Acknowledged { confirmed, last };
            shard.sender = Sender::new(self.identity.replica.clone(), *id, heard);
            self.table.put(key, keys::heard::ROWS.encode(&heard));
        }
        Ok(())
    }

    /// A copied folder did not store its former name, so it could not ask a restored core about the changes that were
    /// acknowledged under that name. The original folder keeps them.
    fn forget_kept_before(&mut self, incarnation: u32) -> Result<(), Error> {
        for kept in self.kept_slots(usize::MAX)? {
            if self.kept_entry(kept)?.incarnation.number < incarnation {
                self.forget_kept(kept)?;
            }
        }
        Ok(())
    }

    /// Adds the fields that the writer saw to each pending patch. Without them, the patch would overwrite the writes of
    /// others if the document begins a new epoch.
    fn complete_patches(&mut self, place: &DocumentId) -> Result<(), Error> {
        let mut patches = self.pending_of(place)?;
        patches.retain(|(_, entry)| matches!(entry.operation, Operation::Patch { .. }));
        let found = self.known.by_id(place.collection).cloned().zip(self.engines.get(&place.collection));
        let Some((collection, engine)) = found.filter(|_| !patches.is_empty()) else { return Ok(()) };
        let document = self.scratch(place, engine.as_ref())?;
        for (pending, mut entry) in patches {
            let Some(base) = document.built_on(&entry.change()?.delta, &BTreeMap::new()) else { continue };
            let before =
                self.outcome_of(&collection, &place.key, &|chooser| document.view_at(&base, chooser).map(Into::into));
            if let Operation::Patch { patch, seen } = &mut entry.operation
                && let (Ok(before), Ok(patch)) = (before, serde_json::from_slice(patch))
                && let Ok(named) = object(before.viewed.view.as_ref()).and_then(|all| named_view(&patch, all.as_ref()))
            {
                *seen = named;
                self.outbox.put(&mut self.table, place, pending, &entry);
            }
        }
        Ok(())
    }
}
