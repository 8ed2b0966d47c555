//! All collections that a name has had. An erasure names its collection, so it outlasts a deletion: it applies to every collection
//! of that name that was born before it. A restored collection has the birth of its original.

use std::collections::BTreeMap;

use skerry_model::{CatalogVersion, CollectionId, CollectionName, Scn};

use super::change::{CatalogChange, SettingStep};
use super::links::LinkStep;
use super::{Catalog, CatalogStep};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Life {
    pub id: CollectionId,
    pub created: Scn,
    /// Earlier than `created` for a restored collection.
    pub born: Scn,
    pub deleted: Option<Scn>,
}

/// Follows from the steps of the catalog up to a version.
#[derive(Debug, Clone, Default)]
pub struct Lives {
    version: CatalogVersion,
    /// The oldest first. Only the last one can lack a deletion.
    by_name: BTreeMap<CollectionName, Vec<Life>>,
    names: BTreeMap<CollectionId, CollectionName>,
}

impl Lives {
    #[must_use]
    pub const fn version(&self) -> CatalogVersion {
        self.version
    }

    /// The oldest first.
    #[must_use]
    pub fn of(&self, name: &CollectionName) -> &[Life] {
        self.by_name.get(name).map_or(&[], Vec::as_slice)
    }

    #[must_use]
    pub fn by_id(&self, id: CollectionId) -> Option<(&CollectionName, &Life)> {
        let name = self.names.get(&id)?;
        Some((name, self.of(name).iter().rfind(|life| life.id == id)?))
    }

    /// The last collection that was created under a name up to an SCN.
    #[must_use]
    pub fn at(&self, name: &CollectionName, scn: Scn) -> Option<&Life> {
        self.of(name).iter().rfind(|life| life.created <= scn)
    }

    /// Whether any name has had several collections.
    #[must_use]
    pub fn has_namesakes(&self) -> bool {
        self.names.len() > self.by_name.len()
    }

    /// Whether both have the same collections, whatever their versions are.
    #[must_use]
    pub fn is_like(&self, other: &Self) -> bool {
        self.by_name == other.by_name
    }

    /// Takes the next step, which has this SCN.
    pub(crate) fn take(&mut self, scn: Scn, change: &CatalogChange) {
        self.version = self.version.next();
        let id = CollectionId::new(u32::try_from(self.version.get()).unwrap_or(u32::MAX));
        let Some(name) = change.collection() else { return };
        for part in change.parts() {
            let lives = self.by_name.get_mut(name);
            let present = lives.and_then(|lives| lives.last_mut()).filter(|life| life.deleted.is_none());
            match (part, present) {
                (CatalogChange::Base(step), None) if creates(step) => {
                    self.by_name.entry(name.clone()).or_default().push(Life {
                        id,
                        created: scn,
                        born: scn,
                        deleted: None,
                    });
                    self.names.insert(id, name.clone());
                }
                (CatalogChange::Base(step), Some(life)) if step.deletes() => life.deleted = Some(scn),
                (CatalogChange::Setting(SettingStep::InheritErasures { since, .. }), Some(life)) => {
                    life.born = life.born.min(*since);
                }
                (CatalogChange::Base(_) | CatalogChange::Setting(_), _) => {}
            }
        }
    }
}

impl Catalog {
    pub(super) fn is_older_original(&self, name: &CollectionName, since: Scn) -> bool {
        self.collections.contains_key(name) && self.originals.get(name).is_none_or(|known| since < *known)
    }

    pub(super) fn set_original(&mut self, name: &CollectionName, since: Scn) {
        if self.is_older_original(name, since) {
            self.originals.insert(name.clone(), since);
        }
    }
}

const fn creates(step: &CatalogStep) -> bool {
    matches!(
        step,
        CatalogStep::CreateCollection { .. }
            | CatalogStep::Migrated(_)
            | CatalogStep::Links(LinkStep::Collection { .. })
    )
}

impl CatalogStep {
    pub(in crate::shard) const fn deletes(&self) -> bool {
        matches!(self, Self::DeleteCollection { .. } | Self::Links(LinkStep::Delete { .. }))
    }
}
