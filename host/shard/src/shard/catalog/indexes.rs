//! The definitions of secondary indexes. Only the home of a collection changes them. Linked clusters take the definitions
//! with the highest revision, and build their own rows.
//!
//! This revision is separate from that of the collection, because older clusters pass a collection on without its indexes.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize, Serializer, de};
use skerry_model::index::IndexDefinition;
use skerry_model::limits::CATALOG_BYTES_MAX;
use skerry_model::{CollectionId, CollectionName, IndexName, Scn};
use skerry_query::Index;
use skerry_query::limits::INDEXES_MAX;

use super::change::{CatalogChange, SettingStep};
use super::expiry::ExpiryEntry;
use super::reviewers::ReviewersEntry;
use super::rules::RuleEntry;
use super::shared::{Birth, SharedCatalog};
use super::{Catalog, Collection, links};
use crate::shard::format::{Format, is_default};

/// Identifies an index within one cluster. It is never used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub struct IndexId(pub(crate) u32);

/// The indexes of one collection.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Indexes {
    revision: u64,
    /// In the order of their names.
    declared: Vec<DeclaredIndex>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct DeclaredIndex {
    pub id: IndexId,
    pub index: Index,
}

/// The indexes, the write rule, the expiry, the reviewers and the origin of a collection, as one cluster tells them to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedIndexes {
    birth: Birth,
    revision: u64,
    definitions: Vec<IndexDefinition>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) rule: RuleEntry,
    #[serde(default, skip_serializing_if = "is_default")]
    expiry: ExpiryEntry,
    #[serde(default, skip_serializing_if = "is_default")]
    reviewers: ReviewersEntry,
    /// When the original of a restored collection was created. It is logged as a step of its own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    original: Option<Scn>,
}

/// A linked cluster has restored a collection.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedOriginal {
    name: CollectionName,
    birth: Birth,
    since: Scn,
}

impl SharedCatalog {
    #[doc(hidden)]
    pub fn take_originals(&mut self) -> Vec<SharedOriginal> {
        let of_collection = |(name, entry): (&CollectionName, &mut SharedIndexes)| {
            Some(SharedOriginal { name: name.clone(), birth: entry.birth, since: entry.original.take()? })
        };
        self.indexes.iter_mut().filter_map(of_collection).collect()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexStep {
    Create(IndexDefinition),
    Drop(IndexName),
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("index {} already exists with the fields {}: drop it first, or use another name", .0.name, .0.fields.join(","))]
    Exists(IndexDefinition),
    #[error("collection {0} has no index {1}")]
    NotFound(CollectionName, IndexName),
    #[error("collection {0} can have at most {INDEXES_MAX} indexes: drop one first")]
    TooMany(CollectionName),
    #[error("{0}")]
    Invalid(String),
    #[error("collection {0} gets its indexes once all nodes of this cluster are upgraded")]
    NeedsUpgrade(CollectionName),
}

impl Indexes {
    /// In the order of their names.
    #[must_use]
    pub fn all(&self) -> &[DeclaredIndex] {
        &self.declared
    }

    pub fn definitions(&self) -> impl Iterator<Item = &IndexDefinition> {
        self.declared.iter().map(|declared| declared.index.definition())
    }

    /// About how many bytes the definitions take in the catalog of an edge.
    pub(super) fn bytes(&self) -> usize {
        self.definitions().map(definition_bytes).sum()
    }

    fn yield_to(&self, theirs: &SharedIndexes) -> bool {
        self.revision.cmp(&theirs.revision).then_with(|| self.definitions().cmp(&theirs.definitions)).is_lt()
    }

    fn definitions_after(&self, step: &IndexStep) -> Vec<IndexDefinition> {
        let (name, new) = match step {
            IndexStep::Create(new) => (&new.name, Some(new)),
            IndexStep::Drop(name) => (name, None),
        };
        let mut all: Vec<_> = self.definitions().filter(|known| known.name != *name).chain(new).cloned().collect();
        all.sort();
        all
    }
}

impl Collection {
    /// The indexes once the collection has this birth. If it becomes part of another cluster's collection, they yield to
    /// any definitions of that cluster.
    pub(super) fn indexes_under(&self, birth: Birth) -> Indexes {
        let is_same = self.shared().is_some_and(|shared| shared.birth == birth);
        Indexes { revision: if is_same { self.indexes.revision } else { 0 }, ..self.indexes.clone() }
    }
}

impl Catalog {
    /// The indexes of a collection. A deleted collection has none.
    #[must_use]
    pub fn indexes(&self, collection: CollectionId) -> &[DeclaredIndex] {
        self.collection_by_id(collection).map(|(_, known)| known.indexes.all()).unwrap_or_default()
    }

    #[must_use]
    pub fn index(&self, collection: CollectionId, id: IndexId) -> Option<&Index> {
        self.indexes(collection).iter().find(|declared| declared.id == id).map(|declared| &declared.index)
    }

    pub(super) fn check_index_step(&self, name: &CollectionName, step: &IndexStep) -> Result<bool, super::Error> {
        let known = self.collections.get(name).ok_or_else(|| super::Error::NoCollection(name.clone()))?;
        let (IndexStep::Create(IndexDefinition { name: index, .. }) | IndexStep::Drop(index)) = step;
        match (step, known.indexes.definitions().find(|old| old.name == *index)) {
            (IndexStep::Create(new), Some(old)) if new == old => return Ok(false),
            (IndexStep::Create(_), Some(old)) => return Err(Error::Exists(old.clone()).into()),
            (IndexStep::Create(_), None) => self.check_indexes(name, known, &known.indexes.definitions_after(step))?,
            (IndexStep::Drop(_), None) => return Err(Error::NotFound(name.clone(), index.clone()).into()),
            (IndexStep::Drop(_), Some(_)) => {}
        }
        self.links.check_home(name, known)?;
        Ok(true)
    }

    pub(super) fn take_index_step(&mut self, name: &CollectionName, step: &IndexStep) {
        let Some(Collection { indexes, .. }) = self.collections.get(name) else { return };
        let (revision, definitions) = (indexes.revision.saturating_add(1), indexes.definitions_after(step));
        self.set_indexes(name, revision, &definitions);
    }

    pub(super) fn shared_indexes(&self) -> BTreeMap<CollectionName, SharedIndexes> {
        let shared = self.collections.iter().filter_map(|(name, known)| {
            let birth = known.shared()?.birth;
            let definitions = known.indexes.definitions().cloned().collect();
            let rule = self.rules.get(name).cloned().unwrap_or_default();
            let expiry = self.expiry_entry(name);
            let original = self.originals.get(name).copied();
            let reviewers = self.reviewers.get(name).cloned().unwrap_or_default();
            let has_any = !is_default(&known.indexes)
                || !is_default(&rule)
                || !is_default(&expiry)
                || !is_default(&reviewers)
                || original.is_some();
            has_any.then(|| {
                (
                    name.clone(),
                    SharedIndexes {
                        birth,
                        revision: known.indexes.revision,
                        definitions,
                        rule,
                        expiry,
                        reviewers,
                        original,
                    },
                )
            })
        });
        shared.collect()
    }

    /// The change by which this cluster's own erasures apply to a collection that a linked cluster has restored. That cluster may
    /// never have got them. `None` if they apply already, or if this cluster has another collection of that name.
    #[doc(hidden)]
    #[must_use]
    pub fn inheritance(&self, SharedOriginal { name, birth, since }: SharedOriginal) -> Option<CatalogChange> {
        let is_new =
            self.format >= Format::CUSTODY && self.has_birth(&name, &birth) && self.is_older_original(&name, since);
        is_new.then(|| SettingStep::InheritErasures { name, since }.into())
    }

    pub(super) fn check_shared_indexes(
        &self,
        name: &CollectionName,
        theirs: &SharedIndexes,
    ) -> Result<bool, super::Error> {
        let Some(known) = self.collections.get(name).filter(|_| self.has_birth(name, &theirs.birth)) else {
            return Ok(false);
        };
        if !known.indexes.yield_to(theirs) {
            return Ok(self.is_newer_rule(name, &theirs.rule)
                || self.is_newer_expiry(name, &theirs.expiry)
                || self.are_newer_reviewers(name, &theirs.reviewers));
        }
        if !theirs.definitions.is_sorted_by(|one, next| one.name < next.name) {
            return Err(links::Error::Malformed("a list of indexes").into());
        }
        self.check_indexes(name, known, &theirs.definitions).map(|()| true)
    }

    pub(super) fn take_shared_indexes(&mut self, name: &CollectionName, theirs: &SharedIndexes) {
        let Some(known) = self.collections.get(name) else { return };
        if known.indexes.yield_to(theirs) {
            self.set_indexes(name, theirs.revision, &theirs.definitions);
        }
        if self.is_newer_rule(name, &theirs.rule) {
            self.rules.insert(name.clone(), theirs.rule.clone());
        }
        if self.is_newer_expiry(name, &theirs.expiry) {
            self.put_expiry(name, theirs.expiry.clone());
        }
        if self.are_newer_reviewers(name, &theirs.reviewers) {
            self.reviewers.insert(name.clone(), theirs.reviewers.clone());
        }
    }

    fn check_indexes(
        &self,
        name: &CollectionName,
        known: &Collection,
        new: &[IndexDefinition],
    ) -> Result<(), super::Error> {
        if self.format < Format::QUERIES {
            return Err(Error::NeedsUpgrade(name.clone()).into());
        }
        if new.len() > INDEXES_MAX {
            return Err(Error::TooMany(name.clone()).into());
        }
        for definition in new {
            let index = Index::new(definition).map_err(|problem| Error::Invalid(problem.detail))?;
            if index.folds_text() && self.format < Format::SELECTORS {
                return Err(Error::NeedsUpgrade(name.clone()).into());
            }
        }
        let bytes = self.bytes() - known.indexes.bytes() + new.iter().map(definition_bytes).sum::<usize>();
        if bytes > CATALOG_BYTES_MAX { Err(super::Error::CatalogTooLarge { bytes }) } else { Ok(()) }
    }

    /// An unchanged definition keeps its id, and so its rows.
    fn set_indexes(&mut self, name: &CollectionName, revision: u64, definitions: &[IndexDefinition]) {
        let Some(Collection { indexes, .. }) = self.collections.get_mut(name) else { return };
        let declare = |definition: &IndexDefinition| {
            indexes
                .declared
                .iter()
                .find(|known| known.index.definition() == definition)
                .cloned()
                .or_else(|| DeclaredIndex::next(&mut self.last_index, definition, self.format))
        };
        let declared = definitions.iter().filter_map(declare).collect();
        *indexes = Indexes { revision, declared };
    }

    /// Once all nodes have the current words, each older word index gets a new id. So the shards drop its rows and build it again.
    pub(super) fn raise_format(&mut self, format: Format) {
        self.format = self.format.max(format);
        let all = self.collections.values_mut().flat_map(|known| &mut known.indexes.declared);
        for declared in all.filter(|declared| self.format >= Format::CUSTODY && declared.index.has_outdated_words()) {
            if let Some(next) = DeclaredIndex::next(&mut self.last_index, declared.index.definition(), self.format) {
                *declared = next;
            }
        }
    }
}

impl DeclaredIndex {
    /// Takes the id after `last`.
    fn next(last: &mut IndexId, definition: &IndexDefinition, format: Format) -> Option<Self> {
        *last = IndexId(last.0.checked_add(1)?);
        let index = Index::new(definition).ok()?;
        Some(Self { id: *last, index: if format >= Format::CUSTODY { index } else { index.with_outdated_words() } })
    }
}

fn definition_bytes(definition: &IndexDefinition) -> usize {
    const NAMES_BYTES: usize = 128;
    NAMES_BYTES + definition.fields.iter().map(String::len).sum::<usize>()
}

impl Serialize for DeclaredIndex {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.index.has_current_words() {
            true => (self.id, self.index.definition(), true).serialize(serializer),
            false => (self.id, self.index.definition()).serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for DeclaredIndex {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        struct Stored(IndexId, IndexDefinition, #[serde(default)] bool);

        let Stored(id, definition, has_current_words) = Stored::deserialize(deserializer)?;
        let index = Index::new(&definition).map_err(de::Error::custom)?;
        Ok(Self { id, index: if has_current_words { index } else { index.with_outdated_words() } })
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::policy::Policy;
    use skerry_model::{ClusterId, Nonce, Secret, Timeline};

    use super::*;
    use crate::shard::catalog::CatalogStep;
    use crate::shard::catalog::links::{LinkStep, OwnCluster};
    use crate::shard::keys;

    fn orders() -> CollectionName {
        "orders".parse().unwrap()
    }

    /// Its collection yields to that of a cluster with a lower number.
    fn cluster(number: u8, format: Format) -> Catalog {
        let (cluster, timeline) = (ClusterId::from_bytes([number; 16]), Timeline::from_bytes([number; 16]));
        let own = OwnCluster { cluster, timeline, secret: Secret::new(Nonce::from_bytes([0; 16])) };
        let (name, policy, text) = (orders(), Policy::Json, Vec::new());
        Catalog::default()
            .after(&CatalogStep::RaiseFormat(format))
            .after(&CatalogStep::CreateCollection {
                name,
                policy,
                template: None,
                text,
                settle: false,
                inbox: None,
                local: false,
            })
            .after(&CatalogStep::Links(LinkStep::Begin(own)))
    }

    fn create(name: &str, field: &str) -> CatalogStep {
        let definition = IndexDefinition { name: name.parse().unwrap(), fields: vec![field.to_owned()] };
        CatalogStep::Index { name: orders(), step: IndexStep::Create(definition) }
    }

    fn remove(name: &str) -> CatalogStep {
        CatalogStep::Index { name: orders(), step: IndexStep::Drop(name.parse().unwrap()) }
    }

    fn follow(own: Catalog, theirs: SharedCatalog) -> Catalog {
        let steps = own.steps_to_follow(theirs).into_iter().map(CatalogStep::Links);
        steps.fold(own, |own, step| if own.check(&step) == Ok(true) { own.after(&step) } else { own })
    }

    fn listed(catalog: &Catalog) -> Vec<(&str, u32)> {
        let all = catalog.collection(&orders()).unwrap().indexes.all();
        all.iter().map(|declared| (declared.index.definition().name.as_str(), declared.id.0)).collect()
    }

    #[test]
    fn an_index_that_is_created_again_has_a_new_id() {
        let steps = [create("a", "x"), create("b", "y"), remove("a"), create("a", "x")];
        let catalog = steps.iter().fold(cluster(1, Format::QUERIES), |catalog, step| catalog.after(step));
        assert_eq!(listed(&catalog), [("a", 3), ("b", 2)]);
        assert_eq!(keys::catalog::decode(&keys::catalog::encode(&catalog)).unwrap(), catalog);
    }

    #[test]
    fn an_upgrade_builds_only_the_word_indexes_again() {
        let outdated = |catalog: &Catalog| {
            let stored = keys::catalog::decode(&keys::catalog::encode(catalog)).unwrap();
            Vec::from_iter(
                stored.collection(&orders()).unwrap().indexes.all().iter().map(|it| it.index.has_outdated_words()),
            )
        };
        let steps = [create("a", "$words(x)"), create("b", "$folded(x)")];
        let before = steps.iter().fold(cluster(1, Format::SELECTORS), |catalog, step| catalog.after(step));
        assert_eq!(outdated(&before), [true, false]);
        let after = before.after(&CatalogStep::RaiseFormat(Format::CUSTODY)).after(&create("c", "$words(y)"));
        assert_eq!(listed(&after), [("a", 3), ("b", 2), ("c", 4)]);
        assert_eq!(outdated(&after), [false; 3]);
    }

    #[test]
    fn a_refused_step_names_its_cause() {
        let one = cluster(1, Format::QUERIES).after(&create("a", "x"));
        let full = (1..INDEXES_MAX).fold(one.clone(), |catalog, at| catalog.after(&create(&format!("a{at}"), "x")));
        assert_eq!(full.check(&create("a", "x")), Ok(false));
        assert_eq!(full.check(&create("b", "x")), Err(Error::TooMany(orders()).into()));
        assert_eq!(one.check(&remove("b")), Err(Error::NotFound(orders(), "b".parse().unwrap()).into()));
        assert!(one.check(&create("a", "y")).unwrap_err().to_string().contains("exists with the fields x"));
    }

    #[test]
    fn linked_clusters_take_the_definitions_of_the_home() {
        let other = cluster(2, Format::QUERIES).after(&create("a", "x")).after(&create("b", "y"));
        let home = cluster(1, Format::QUERIES).after(&create("b", "y"));
        let other = follow(other, home.for_clusters());
        assert_eq!(listed(&other), [("b", 2)]);
        assert!(other.check(&remove("b")).unwrap_err().to_string().contains("is the home"));
        let home = follow(home.after(&remove("b")), other.for_clusters());
        assert_eq!(listed(&follow(other, home.for_clusters())), []);
    }

    #[test]
    fn an_older_cluster_neither_logs_nor_removes_definitions() {
        let home = cluster(1, Format::QUERIES).after(&create("a", "x"));
        let third = follow(cluster(3, Format::QUERIES), home.for_clusters());
        let home = home.after(&CatalogStep::SetPolicy { name: orders(), policy: Policy::Lww, settle: false });
        let older = follow(cluster(2, Format::LINKS), home.for_clusters());
        assert_eq!(listed(&older), []);
        assert_eq!(listed(&follow(third, older.for_clusters())), [("a", 1)]);
        let upgraded = older.after(&CatalogStep::RaiseFormat(Format::QUERIES));
        assert_eq!(listed(&follow(upgraded, home.for_clusters())), [("a", 1)]);
    }
}
