//! Collections that release 0.1.0 has created. Their documents name writers without a cluster, such as `core`.

use skerry_model::policy::{EngineKind, World};

use super::shared::Sharing;
use super::{Catalog, CatalogStep, Collection};

impl Catalog {
    /// Whether release 0.1.0 has created the collection.
    #[must_use]
    pub fn is_migrated(&self, collection: &Collection) -> bool {
        u64::from(collection.id.get()) <= self.migrated.get()
    }

    /// Whether replicas still write under their plain names. The state of a plugin cannot be converted, and it may give
    /// rights to these names.
    #[must_use]
    pub fn has_plain_writers(&self, collection: &Collection) -> bool {
        self.is_migrated(collection) && self.world(&collection.policy) == Some(World::MergePolicy)
    }

    /// Whether a request with this setting means the existing collection. A request for release 0.1.0 has no such setting.
    #[must_use]
    pub fn fits_local(&self, known: &Collection, local: bool) -> bool {
        (known.sharing == Sharing::Local) == local || (self.is_migrated(known) && !local)
    }

    pub(super) fn after_migrated(&self, creation: &CatalogStep) -> Self {
        let mut creation = creation.clone();
        if let CatalogStep::CreateCollection { policy, local, .. } = &mut creation {
            // A merge with another migrated cluster would take the two cores for one writer, and lose operations.
            *local = self.engine(policy) == EngineKind::State;
        }
        Self { migrated: self.version.next(), ..self.after(&creation) }
    }
}
