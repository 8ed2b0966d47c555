//! Reads one document of a shared collection in the form in which linked clusters get it.

use skerry_model::engine::lineage::Lineage;
use skerry_model::engine::{Delta, Version, state};
use skerry_model::policy::EngineKind;
use skerry_model::{CollectionId, CollectionName, DocumentKey, VersionId};
use skerry_store::{Direction, Limit, OrderedStore};

use crate::messages::link::{LinkedContent, LinkedDocument, LinkedFacts, ViewHash, strict_version};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::claims::Claims;
use crate::shard::keys::head::Head;
use crate::shard::keys::{change, erasure, lineage, version};
use crate::shard::mistake::Mistake;
use crate::shard::read::{self, Error, VersionedView};

/// A document of a shared collection, as this cluster stores it.
pub(super) struct StoredDocument<'a> {
    pub(super) rows: &'a dyn OrderedStore,
    name: &'a CollectionName,
    pub(super) collection: CollectionId,
    pub(super) engine: EngineKind,
    pub(super) key: DocumentKey,
    pub(super) head: Head,
}

/// One version of a [`StoredDocument`].
pub(super) struct StoredVersion {
    pub(super) named: LinkedDocument,
    pub(super) stored: VersionedView,
    /// The content of a strict document, or a state.
    pub(super) whole: Option<LinkedContent>,
    pub(super) lineage: Lineage,
}

impl<'a> StoredDocument<'a> {
    /// `None` if the document never existed here.
    pub(super) fn read(
        rows: &'a dyn OrderedStore,
        catalog: &Catalog,
        (name, collection): (&'a CollectionName, &Collection),
        key: DocumentKey,
    ) -> Result<Option<Self>, Error> {
        let head = read::head(rows, collection.id, &key)?;
        Ok(head.map(|head| Self::new(rows, catalog, (name, collection), key, head)))
    }

    pub(super) fn new(
        rows: &'a dyn OrderedStore,
        catalog: &Catalog,
        (name, collection): (&'a CollectionName, &Collection),
        key: DocumentKey,
        head: Head,
    ) -> Self {
        Self { rows, name, collection: collection.id, engine: catalog.engine(&collection.policy), key, head }
    }

    /// Names the document at its newest version.
    pub(super) fn named(&self) -> Result<LinkedDocument, Error> {
        Ok(self.at(self.head.version)?.named)
    }

    /// The version that was the newest at a position of the feed. `None` if the document did not exist yet.
    pub(super) fn as_of(&self, position: VersionId) -> Result<Option<StoredVersion>, Error> {
        let version = match self.head.version <= position {
            true => Some(self.head.version),
            false => read::newest_up_to(self.rows, self.collection, &self.key, position)?,
        };
        version.map(|version| self.at(version)).transpose()
    }

    pub(super) fn at(&self, id: VersionId) -> Result<StoredVersion, Error> {
        let Self { rows, collection, key, head, .. } = self;
        if id != head.version && id < erasure::floor(*rows, *collection, key)? {
            return self.at(head.version);
        }
        let stored = read::version(*rows, *collection, key, id)?;
        let (version, whole) = match (self.engine, stored.version.ancestry.revision()) {
            _ if head.is_erased() => (Version::default(), Some(LinkedContent::Deltas(Vec::new()))),
            (EngineKind::Json, _) => (stored.version.seen.clone().unwrap_or_default(), None),
            // Without an ancestry, only the head has the revision.
            (EngineKind::Strict, None) if id != head.version => return self.at(head.version),
            (EngineKind::Strict, revision) => {
                let revision = revision.unwrap_or(head.linked_revision());
                let content = LinkedContent::Strict { revision, view: stored.view.clone() };
                (strict_version(revision, stored.view.as_ref()), Some(content))
            }
            (EngineKind::State, _) => {
                let whole = read::state_at(*rows, *collection, key, head, &stored)?;
                let version = whole.as_ref().and_then(|whole| state::version_in(whole).ok()).unwrap_or_default();
                (version, Some(LinkedContent::Deltas(whole.into_iter().collect())))
            }
        };
        // The version of a strict document contains the hash of its view.
        let view = (self.engine != EngineKind::Strict)
            .then(|| ViewHash::of(stored.view.as_ref(), stored.version.plugin, stored.version.conflicts));
        let epoch = if id == head.version { head.epoch } else { stored.version.epoch };
        let lineage = lineage::read(*rows, *collection, key, epoch)?;
        let claims = if Mistake::ClaimsStay.is_made() { Claims::default() } else { stored.version.claims.clone() };
        let facts = Some(Box::new(LinkedFacts { epoch: lineage.id(), claims, ..LinkedFacts::default() }));
        let (collection, key, view) = (self.name.clone(), key.clone(), view.flatten());
        let named = LinkedDocument { collection, key, epoch, version, view, via: None, changes: None, facts };
        Ok(StoredVersion { named, stored, whole, lineage })
    }

    /// The length of the content of a strict document or a state.
    pub(super) fn whole_bytes(&self) -> usize {
        let size = if self.engine == EngineKind::State { self.head.state } else { self.head.stored };
        size.bytes as usize
    }

    /// About how many bytes must be read to name the document.
    pub(super) fn read_bytes(&self) -> usize {
        self.head.stored.bytes as usize + self.head.state.bytes as usize
    }

    /// The deltas of a json document between two versions, up to about `bytes`. If there are more, also the version of the last one.
    pub(super) fn deltas(
        &self,
        after: VersionId,
        up_to: &StoredVersion,
        bytes: usize,
    ) -> Result<(Vec<Delta>, Option<VersionId>), Error> {
        if after >= up_to.stored.id {
            return Ok((Vec::new(), None));
        }
        let range = change::between(self.collection, &self.key, up_to.named.epoch, after, up_to.stored.id);
        let limit = Limit::bytes(bytes.max(1));
        // Newer versions have lower keys.
        let mut found = self.rows.scan(&range, limit, Direction::Backward)?;
        // The reader stores all of them as one version. That must not be larger than a row here, or it would grow with each
        // cluster that passes it on.
        if limit.is_reached_by(&found) && found.len() > 1 {
            found.pop();
        }
        let (last, _) =
            found.last().ok_or_else(|| Error::Missing { key: self.key.clone(), version: up_to.stored.id })?;
        Ok((read::decoded(&found)?, Some(version::decode_key(last)?).filter(|last| *last < up_to.stored.id)))
    }
}
