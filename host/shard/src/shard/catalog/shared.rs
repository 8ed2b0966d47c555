//! The part of the catalog that linked clusters share: the list of clusters, their collections and their plugins.
//!
//! Each cluster sends its whole [`SharedCatalog`] to the others whenever it changes. Every entry has a revision, and a
//! cluster takes the entries that are newer than its own. So all arrive at the same catalog, in any order and over any path.
//! Only one cluster raises the revision of an entry: the home of a collection, or the cluster that the entry describes.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::automerge_id::Inbox;
use skerry_model::document::View;
use skerry_model::limits::COLLECTIONS_MAX;
use skerry_model::policy::Policy;
use skerry_model::{ClusterId, CollectionId, CollectionName, Nonce, Origin, PluginName, PublicKey, Timeline};

use super::deletions::DeletionReceipt;
use super::indexes::SharedIndexes;
use super::links::{Error, LinkStep};
use super::schemas::SharedSchema;
use super::settings::{CollectionOptions, CollectionSettings};
use super::{Catalog, Collection, PLUGINS_MAX, Plugin, PluginVersion};
use crate::shard::limits::LINKED_CLUSTERS_MAX;
use crate::shard::mistake::Mistake;

/// Identifies a shared collection among all clusters, by the cluster that created it and its id there. A collection that is
/// deleted and created again has another birth.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize_tuple, Deserialize_tuple)]
pub struct Birth {
    pub cluster: ClusterId,
    /// A restored cluster may give the same id to another collection.
    pub timeline: Timeline,
    pub id: CollectionId,
}

impl Birth {
    /// A hash of it, by which an edge recognizes the collection in another cluster.
    #[must_use]
    pub fn digest(&self) -> Nonce {
        let parts = [&self.cluster.as_bytes()[..], self.timeline.as_bytes(), &self.id.get().to_be_bytes()];
        Nonce::from_bytes(*blake3::hash(&parts.concat()).as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }
}

/// Why a [`Birth`] is no longer in use. The later variant wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum End {
    /// Two clusters were linked, and the collection became part of the other cluster's collection with the same name.
    Replaced,
    Deleted,
}

/// Whether linked clusters have a collection too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Sharing {
    /// It is shared as soon as this cluster is linked.
    #[default]
    Unlinked,
    /// It is never shared.
    Local,
    Shared(Shared),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shared {
    pub birth: Birth,
    /// Counts the changes of the policy and the home.
    pub revision: u64,
    pub home: ClusterId,
    /// The new home of a strict collection must first get all writes of this cluster.
    pub previous_home: Option<ClusterId>,
}

pub type Members = BTreeMap<ClusterId, Member>;

/// A cluster that is linked or was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// How often it was linked or removed. Odd while it is linked.
    pub generation: u32,
    pub description: Description,
}

impl Member {
    /// The highest generation of a removed cluster. It replaces all others, so each cluster hears of it.
    const RETIRED: u32 = u32::MAX - 1;

    /// Whether it will never be linked again, so that others may use its shares.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_retired(&self) -> bool {
        self.generation == Self::RETIRED
    }

    #[doc(hidden)]
    #[must_use]
    pub fn retired(&self) -> Self {
        Self { generation: Self::RETIRED, ..self.clone() }
    }

    #[must_use]
    pub const fn is_linked(&self) -> bool {
        self.generation % 2 == 1
    }

    /// The newer generation and the newer description of the two.
    #[must_use]
    pub fn merged(&self, other: &Self) -> Self {
        let description = (&self.description).max(&other.description).clone();
        Self { generation: self.generation.max(other.generation), description }
    }
}

/// What a cluster says about itself. Descriptions are ordered by their revisions.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Description {
    pub revision: u64,
    pub name: Origin,
    /// The version of Skerry that it runs.
    pub release: String,
    pub shards: u16,
    /// Checks its requests.
    pub key: PublicKey,
    /// The base URLs of its nodes.
    pub urls: Vec<String>,
    /// The authority that signs their certificates, as PEM text. `None` for the public authorities.
    pub authority: Option<String>,
    /// When it was first linked, in milliseconds since 1970.
    pub linked_ms: u64,
    /// The clusters whose URLs its operator has given it, and when.
    pub routes: BTreeMap<ClusterId, u64>,
}

/// A shared collection, as one cluster tells it to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SharedCollection {
    pub shared: Shared,
    pub policy: Policy,
    pub template: Option<View>,
    pub text: Vec<String>,
    pub settle: bool,
    pub inbox: Option<Inbox>,
    /// The plugin version that the policy names by its digest. Other clusters may not have kept it.
    pub pinned: Option<PluginVersion>,
}

#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct SharedCatalog {
    pub members: Members,
    pub ended: BTreeMap<Birth, End>,
    pub plugins: BTreeMap<PluginName, Plugin>,
    pub collections: BTreeMap<CollectionName, SharedCollection>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub schemas: BTreeMap<CollectionName, SharedSchema>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub indexes: BTreeMap<CollectionName, SharedIndexes>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub receipts: BTreeSet<DeletionReceipt>,
}

/// What a cluster tells another one before they are linked.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Introduction {
    pub cluster: ClusterId,
    /// The catalog that it would share. It is among the members itself.
    pub catalog: SharedCatalog,
    /// The collections that it does not share.
    pub local: BTreeSet<CollectionName>,
    /// The strict collections in which it has documents, or has had some.
    pub filled: BTreeSet<CollectionName>,
}

impl Collection {
    /// `None` unless linked clusters have the collection too.
    #[must_use]
    pub const fn shared(&self) -> Option<&Shared> {
        match &self.sharing {
            Sharing::Shared(shared) => Some(shared),
            Sharing::Unlinked | Sharing::Local => None,
        }
    }

    /// The cluster that created the collection, and its id there. `own` is this cluster.
    #[must_use]
    pub fn birthplace(&self, own: ClusterId) -> (ClusterId, CollectionId) {
        self.shared().map_or((own, self.id), |shared| (shared.birth.cluster, shared.birth.id))
    }

    /// Whether this cluster decides about the collection.
    #[must_use]
    pub fn is_home(&self, own: ClusterId) -> bool {
        self.shared().is_none_or(|shared| shared.home == own)
    }

    /// Whether this cluster writes decided conflicts back. If all clusters did, they would answer each other for ever.
    #[must_use]
    pub fn settles_at(&self, own: ClusterId) -> bool {
        self.settle && (self.is_home(own) || Mistake::AllSettle.is_made())
    }
}

impl Catalog {
    /// The catalog as linked clusters get it.
    #[must_use]
    pub fn for_clusters(&self) -> SharedCatalog {
        let collections = self.collections.iter().filter_map(|(name, collection)| {
            // The schema, the indexes and the rule travel under revisions of their own. Only the home deletes expired documents.
            let CollectionSettings { options, schema: _, indexes: _, rule: _, expiry: _, reviewers: _ } =
                self.settings_of(name, collection);
            let CollectionOptions { policy, template, text, settle, inbox, is_local: _ } = options;
            let pinned = match &policy {
                Policy::Plugin { name, pinned: Some(digest) } => self.plugins.get(name)?.version(*digest).cloned(),
                _ => None,
            };
            let shared = *collection.shared()?;
            Some((name.clone(), SharedCollection { shared, policy, template, text, settle, inbox, pinned }))
        });
        SharedCatalog {
            members: self.links.members.clone(),
            ended: self.links.ended.clone(),
            schemas: self.shared_schemas(),
            plugins: self.plugins.clone(),
            collections: collections.collect(),
            indexes: self.shared_indexes(),
            receipts: self.links.deletions.receipts.clone(),
        }
    }

    /// The steps that take the entries of another cluster's catalog, in their order. [`Catalog::check`] then says for each one
    /// whether it is newer than the entry here, or clashes with it.
    #[must_use]
    pub fn steps_to_follow(&self, theirs: SharedCatalog) -> Vec<LinkStep> {
        let SharedCatalog { members, mut ended, plugins, collections, schemas, indexes, receipts } = theirs;
        ended.retain(|birth, end| self.links.ended.get(birth) < Some(&*end));
        let is_deleted = |birth| ended.get(birth).max(self.links.ended.get(birth)) == Some(&End::Deleted);
        let deleted = self.collections.iter().filter_map(|(name, collection)| {
            let birth = &collection.shared()?.birth;
            is_deleted(birth).then(|| LinkStep::Delete { name: name.clone(), birth: *birth })
        });
        let deleted: Vec<_> = deleted.collect();
        // Removed clusters come first, because they make room for others.
        let (linked, removed): (Vec<_>, Vec<_>) = members.into_iter().partition(|(_, member)| member.is_linked());
        let members = removed.into_iter().chain(linked);
        let mut steps: Vec<_> = members.map(|(id, member)| LinkStep::Member(id, Box::new(member))).collect();
        steps.extend(receipts.into_iter().map(LinkStep::Receipt));
        steps.push(LinkStep::Ended(ended));
        steps.extend(deleted);
        steps.extend(plugins.into_iter().map(|(name, plugin)| LinkStep::Plugin { name, plugin }));
        let collection = |(name, settings)| LinkStep::Collection { name, settings: Box::new(settings) };
        steps.extend(collections.into_iter().map(collection));
        steps.extend(schemas.into_iter().map(|(name, schema)| LinkStep::Schema { name, schema }));
        steps.extend(indexes.into_iter().map(|(name, indexes)| LinkStep::Indexes(name, indexes)));
        steps
    }

    /// Checks that a collection here and one of another cluster can be the same one.
    pub(super) fn check_alike(
        &self,
        name: &CollectionName,
        own: &Collection,
        theirs: &SharedCollection,
    ) -> Result<(), Error> {
        let differing = match own {
            _ if own.sharing == Sharing::Local => return Err(Error::LocalCollection(name.clone())),
            _ if !self.stores_alike(&own.policy, &theirs.policy) => "policies that store documents differently",
            _ if own.template != theirs.template => "different templates",
            _ if own.text != theirs.text => "different text fields",
            _ if own.inbox != theirs.inbox => "different inboxes",
            _ => return Ok(()),
        };
        Err(Error::OtherCollection { name: name.clone(), differing })
    }

    /// Checks that this cluster can be linked with another one. `own` is its introduction. Returns the collections of this
    /// cluster that become part of the other cluster's.
    ///
    /// # Errors
    /// [`Error`] says what stands in the way.
    pub fn check_link(&self, own: &Introduction, theirs: &Introduction) -> Result<BTreeMap<Birth, End>, Error> {
        check_members(own, theirs)?;
        let mut joined = self.clone();
        for (name, plugin) in &theirs.catalog.plugins {
            let known = joined.plugins.entry(name.clone()).or_insert_with(|| plugin.clone());
            // The revisions of clusters that have never been linked say nothing about which version is the newer one.
            if known.active != plugin.active && !self.links.members.contains_key(&theirs.cluster) {
                return Err(Error::OtherPlugin(name.clone()));
            }
        }
        if let Some(name) = theirs.local.iter().find(|name| own.catalog.collections.contains_key(name)) {
            return Err(Error::LocalCollection(name.clone()));
        }
        let is_deleted = |birth| [own, theirs].iter().any(|it| it.catalog.ended.get(birth) == Some(&End::Deleted));
        let (mut replaced, mut added) = (BTreeMap::new(), 0);
        for (name, settings) in &theirs.catalog.collections {
            let Some(known) = self.collections.get(name) else {
                if let (Some(_), Some((other, ..))) = (&settings.inbox, self.inbox()) {
                    return Err(Error::TwoInboxes { own: other.clone(), theirs: name.clone() });
                }
                added += 1;
                continue;
            };
            let births = (own.catalog.collections.get(name).map(|it| &it.shared.birth), &settings.shared.birth);
            if births.0.is_some_and(|birth| birth == births.1 || is_deleted(birth) || is_deleted(births.1)) {
                continue;
            }
            joined.check_alike(name, known, settings)?;
            if theirs.catalog.schemas.get(name).is_some_and(|theirs| known.schema.clashes_with(&theirs.entry)) {
                return Err(Error::OtherCollection { name: name.clone(), differing: "different schemas" });
            }
            if own.rule(name).clashes_with(&theirs.rule(name)) {
                return Err(Error::OtherCollection { name: name.clone(), differing: "different write rules" });
            }
            let Some(birth) = births.0 else { continue };
            // A cluster that was restored to a moment before its link has its own collections under another birth.
            let is_own = (birth.cluster, birth.id) == (births.1.cluster, births.1.id);
            match (own.filled.contains(name) && !is_own, theirs.filled.contains(name)) {
                (true, true) => return Err(Error::TwoStrict(name.clone())),
                // The other cluster would take writes as the home before it has these documents.
                (true, false) => return Err(Error::EmptyStrict(name.clone())),
                (false, _) => {}
            }
            replaced.insert(*birth, End::Replaced);
        }
        if self.collections.len() + added > COLLECTIONS_MAX || joined.plugins.len() > PLUGINS_MAX {
            return Err(Error::TooMuchTogether);
        }
        Ok(replaced)
    }
}

/// Checks that all clusters together are not too many, and that people can tell them apart.
fn check_members(own: &Introduction, theirs: &Introduction) -> Result<(), Error> {
    let mut linked = BTreeMap::new();
    for (id, member) in own.catalog.members.iter().chain(&theirs.catalog.members) {
        if member.is_linked() || [own.cluster, theirs.cluster].contains(id) {
            linked.entry(id).or_insert(&member.description.name);
        }
    }
    if linked.len() > LINKED_CLUSTERS_MAX {
        return Err(Error::TooManyClusters);
    }
    let mut names = BTreeSet::new();
    linked.into_values().find(|name| !names.insert(*name)).map_or(Ok(()), |name| Err(Error::NameTaken(name.clone())))
}
