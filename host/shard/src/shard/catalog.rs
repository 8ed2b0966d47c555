//! The catalog: collections with their policies, plugins with their versions, and the nodes that the cluster should
//! have. Shard 0 logs each step. Every other shard logs the same steps in the same order, and evaluates requests under
//! the version that it has reached.

#[doc(hidden)]
pub mod attachments;
#[doc(hidden)]
pub mod change;
#[doc(hidden)]
pub mod custody;
pub mod deletions;
#[doc(hidden)]
pub mod expiry;
pub mod indexes;
pub mod links;
#[doc(hidden)]
pub mod lives;
mod migrated;
mod problems;
pub mod restores;
mod reviewers;
mod rules;
pub mod schemas;
#[doc(hidden)]
pub mod settings;
pub mod shared;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::OnceLock;

use serde::{Deserialize, Serialize};
use skerry_channel::message;
use skerry_model::Scn;
use skerry_model::archive::WhenFull;
use skerry_model::automerge_id::Inbox;
use skerry_model::document::View;
use skerry_model::limits::{CATALOG_BYTES_MAX, COLLECTIONS_MAX};
use skerry_model::policy::{EngineKind, Policy, World};
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, ClusterId, CollectionId, CollectionName, NodeId, Origin, PluginDigest, PluginName};

use self::indexes::{IndexId, IndexStep, Indexes};
use self::links::{LinkStep, Links};
use self::restores::{RestoreStep, Restores};
use self::rules::RuleEntry;
use self::schemas::SchemaEntry;
use self::settings::{CollectionOptions, CollectionSettings};
use self::shared::Sharing;
use super::DocumentId;
use super::format::{Format, is_default};
use super::raft::NodeAddress;
use crate::shard::limits::ENDED_COLLECTIONS_MAX;

/// Latest versions of a plugin that are kept although no collection names them: the active one, and those to which it
/// can be rolled back.
pub const PLUGIN_VERSIONS_KEPT: usize = 3;
/// Plugins of one cluster.
pub const PLUGINS_MAX: usize = 1_000;

/// All collections, all plugins, and the nodes that the cluster should have.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Catalog {
    /// The number of steps that led to this catalog.
    pub version: CatalogVersion,
    /// The format that all nodes can read, and in which they write.
    #[serde(default)]
    pub format: Format,
    /// The nodes that the cluster should have.
    pub members: Members,
    /// The URL of the store that gets the logs of all shards. `None` if there is no archive.
    #[serde(default)]
    pub archive: Option<String>,
    /// What happens when too many writes wait for that store.
    #[serde(default)]
    pub when_full: WhenFull,
    /// The clusters that are linked with this one.
    #[serde(default, skip_serializing_if = "is_default")]
    pub links: Links,
    #[serde(default, skip_serializing_if = "is_default")]
    pub restores: Restores,
    collections: BTreeMap<CollectionName, Collection>,
    plugins: BTreeMap<PluginName, Plugin>,
    /// The version that created the last collection of release 0.1.0.
    #[serde(default, skip_serializing_if = "is_default")]
    migrated: CatalogVersion,
    #[serde(default, skip_serializing_if = "is_default")]
    last_index: IndexId,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    rules: BTreeMap<CollectionName, RuleEntry>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    expiries: BTreeMap<CollectionName, expiry::Expiry>,
    /// How often each expiry was set or removed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    expiry_revisions: BTreeMap<CollectionName, u64>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    reviewers: BTreeMap<CollectionName, reviewers::ReviewersEntry>,
    /// For each restored collection, the SCN at which its original was created.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    originals: BTreeMap<CollectionName, Scn>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    file_store: Option<attachments::FileStore>,
    #[serde(default, skip_serializing_if = "is_default")]
    custody: custody::Custody,
    #[serde(skip)]
    names: NameIndex,
}

/// The name of each collection by its id. It is built at the first lookup, and a clone starts without it. The collections must not
/// change after a lookup.
#[derive(Debug, Default)]
struct NameIndex(OnceLock<BTreeMap<CollectionId, CollectionName>>);

impl Clone for NameIndex {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// The index follows from the collections, so it never makes two catalogs differ.
impl PartialEq for NameIndex {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

/// The nodes that the cluster should have, as differences from those with which it was founded.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Members {
    /// The addresses of nodes that were added or have moved.
    pub added: BTreeMap<NodeId, NodeAddress>,
    /// Nodes that were removed. Their ids are never used again.
    pub removed: BTreeSet<NodeId>,
    /// Nodes that must not lead any shard.
    pub drained: BTreeSet<NodeId>,
    /// Nodes that are being replaced, each with its successor. Such a node leaves a shard once its successor votes
    /// there. Its id is never used again either.
    pub replaced: BTreeMap<NodeId, NodeId>,
}

/// A change to the nodes that the cluster should have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberStep {
    Add(NodeId, NodeAddress),
    Remove(NodeId),
    /// Adds the node `new` at this address, and removes the node `old` once the new one votes in its place.
    Replace {
        old: NodeId,
        new: NodeId,
        address: NodeAddress,
    },
    /// If `true`, the node must not lead any shard. If `false`, it may lead again.
    Drain(NodeId, bool),
    /// The node has a new address.
    Move(NodeId, NodeAddress),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Collection {
    /// The catalog version that created the collection. So an id is never used again.
    pub id: CollectionId,
    pub policy: Policy,
    /// The content with which every document starts. It never changes.
    pub template: Option<View>,
    /// JSON Pointers of the fields that merge by character. They never change.
    pub text: Vec<String>,
    /// Whether the core writes the result of a decided conflict into the document, which ends the conflict.
    pub settle: bool,
    /// Set if Automerge clients can create documents in this collection. It never changes.
    pub inbox: Option<Inbox>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub sharing: Sharing,
    #[serde(default, skip_serializing_if = "is_default")]
    pub indexes: Indexes,
    #[serde(default, skip_serializing_if = "is_default")]
    pub schema: SchemaEntry,
}

/// About how many bytes a collection takes in the catalog that each edge stores.
fn settings_bytes(template: Option<&View>, text: &[String]) -> usize {
    const NAMES_BYTES: usize = 256;
    NAMES_BYTES + template.map_or(0, |template| template.bytes().len()) + text.iter().map(String::len).sum::<usize>()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plugin {
    /// Resolver or merge policy. All versions are of the same kind.
    #[serde(default)]
    pub world: World,
    /// The version that collections of policy `plugin:NAME` follow.
    pub active: PluginDigest,
    /// The versions that are kept, in the order of their deployment.
    pub versions: Vec<PluginVersion>,
    /// Set if the cluster itself has rolled back a version, until the next deployment.
    #[serde(default)]
    pub rolled_back: Option<RolledBack>,
    /// Counts the deployments and rollbacks since this cluster was linked. Linked clusters take the highest revision.
    #[serde(default, skip_serializing_if = "is_default")]
    pub revision: u64,
}

/// A deployed version of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PluginVersion {
    /// BLAKE3 of the component.
    pub digest: PluginDigest,
    /// Size of the component, in bytes.
    pub bytes: u64,
    /// For a merge policy, the version of its states; 0 for a resolver.
    pub state_version: u32,
    /// The runtime profile under which the version was checked and runs. It needs a new deployment to run under another
    /// one.
    pub profile: String,
    /// Whether the version was rolled back since it was deployed. Before format 16, only by the cluster itself.
    #[serde(default)]
    pub failed: bool,
}

/// A version that the cluster itself has rolled back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RolledBack {
    pub digest: PluginDigest,
    /// What the version did wrong, in one sentence.
    pub reason: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum CatalogStep {
    CreateCollection {
        name: CollectionName,
        policy: Policy,
        template: Option<View>,
        text: Vec<String>,
        settle: bool,
        inbox: Option<Inbox>,
        /// Whether linked clusters do not get the collection.
        #[serde(default, skip_serializing_if = "is_default")]
        local: bool,
    },
    /// Changes the policy of a collection, and whether its decided conflicts are written back.
    SetPolicy { name: CollectionName, policy: Policy, settle: bool },
    /// Deletes a collection. Its documents can no longer be reached.
    DeleteCollection { name: CollectionName },
    /// Makes a staged version of a plugin the active one.
    ActivatePlugin {
        name: PluginName,
        #[serde(default)]
        world: World,
        version: PluginVersion,
    },
    /// Makes an earlier version of a plugin the active one.
    RollBackPlugin {
        name: PluginName,
        /// The active version. If another one is active by now, the step changes nothing.
        from: PluginDigest,
        to: PluginDigest,
        /// Why the cluster itself rolls back. `None` if a person does.
        reason: Option<String>,
    },
    /// Changes the nodes that the cluster should have.
    Members(MemberStep),
    /// Archives the logs of all shards in the store with this URL from now on, or ends the archive.
    SetArchive(Option<String>),
    /// Says what happens when too many writes wait for the archive.
    SetWhenFull(WhenFull),
    /// All nodes can read this format, so the cluster writes it from now on.
    RaiseFormat(Format),
    /// Changes the links with other clusters, or takes an entry of their catalogs.
    Links(LinkStep),
    /// Steers an edge. The catalog stays the same, but every shard stores the decision.
    Edge { name: Origin, command: EdgeCommand },
    /// The creation of a collection by release 0.1.0.
    Migrated(Box<Self>),
    /// Begins or ends the restore of a collection. Needs [`Format::RESOLVERS`].
    Restore { name: CollectionName, step: RestoreStep },
    /// Sets or removes the JSON Schema of a collection. Needs [`Format::QUERIES`].
    SetSchema { name: CollectionName, schema: Option<View> },
    /// Creates or drops an index of a collection. Needs [`Format::QUERIES`].
    Index { name: CollectionName, step: IndexStep },
}

/// What an operator or a linked cluster can decide about the replication with an edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EdgeCommand {
    Pause,
    Resume,
    Recopy,
    Remove,
    /// The edge moves to a linked cluster.
    Close(links::ClosedChains),
}

impl CatalogStep {
    /// The collection that the step creates, changes or deletes.
    #[must_use]
    pub const fn collection(&self) -> Option<&CollectionName> {
        match self {
            Self::CreateCollection { name, .. }
            | Self::SetPolicy { name, .. }
            | Self::SetSchema { name, .. }
            | Self::Links(LinkStep::Schema { name, .. })
            | Self::DeleteCollection { name }
            | Self::Index { name, .. }
            | Self::Links(LinkStep::Indexes(name, _))
            | Self::Links(LinkStep::Collection { name, .. } | LinkStep::Delete { name, .. }) => Some(name),
            Self::ActivatePlugin { .. }
            | Self::Links(_)
            | Self::Edge { .. }
            | Self::Restore { .. }
            | Self::RollBackPlugin { .. }
            | Self::Members(_)
            | Self::SetArchive(_)
            | Self::SetWhenFull(_)
            | Self::RaiseFormat(_) => None,
            Self::Migrated(creation) => Self::collection(creation),
        }
    }

    /// Whether only a cluster with the format [`Format::LINKS`] may log the step.
    #[must_use]
    pub const fn needs_links_format(&self) -> bool {
        matches!(self.traits().since, Format::LINKS)
    }
}

/// Why a step is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "collection {name} already exists with policy {policy}; its template, text fields, inbox and --local cannot change"
    )]
    CollectionExists { name: CollectionName, policy: Policy },
    #[error("there is no collection {0}")]
    NoCollection(CollectionName),
    #[error("the cluster has {COLLECTIONS_MAX} collections, which is the limit: delete one first")]
    TooManyCollections,
    #[error(
        "the settings and templates of all collections would be {bytes} bytes, the limit is {CATALOG_BYTES_MAX}, since each \
         edge stores them all: use shorter templates and schemas"
    )]
    CatalogTooLarge { bytes: usize },
    #[error("the cluster has {PLUGINS_MAX} plugins, which is the limit")]
    TooManyPlugins,
    #[error("policy {0} names a plugin that is not deployed: run skerry plugin deploy first")]
    NoPlugin(Policy),
    #[error("plugin {0} exists already as the other kind of plugin, resolver or merge policy: use another name")]
    OtherWorld(PluginName),
    #[error("the schema of {0} applies here once all nodes of this cluster run this release")]
    SchemaNeedsUpgrade(CollectionName),
    #[error("there is no plugin {0}")]
    UnknownPlugin(PluginName),
    #[error("plugin {name} has no version {digest}: skerry plugin show lists the versions that are kept")]
    NoVersion { name: PluginName, digest: PluginDigest },
    #[error(
        "documents of plugin {name} have states of version {active}, but this component writes version {found}: deploy \
         a component that reads both"
    )]
    OlderStates { name: PluginName, active: u32, found: u32 },
    #[error("collection {name} cannot change from policy {from} to {to}, since these store documents differently")]
    EngineChange { name: CollectionName, from: String, to: String },
    #[error("node {0} was part of this cluster before: take an id that no node ever had")]
    IdUsed(NodeId),
    #[error("node {node} is part of this cluster already, at {}", .address.node)]
    OtherAddress { node: NodeId, address: NodeAddress },
    #[error("node {0} is not part of this cluster")]
    NoNode(NodeId),
    /// Only collections of the json engine keep conflicts.
    #[error("collection {name} has policy {policy}, but settle works only with lww, json and resolvers")]
    NoSettling { name: CollectionName, policy: Policy },
    /// Only documents of the json engine are Automerge documents.
    #[error("collection {name} has policy {policy}, but an inbox works only with lww, json and resolvers")]
    NoInbox { name: CollectionName, policy: Policy },
    #[error("collection {other} already has the cluster's inbox: create {name} without one")]
    InboxTaken { name: CollectionName, other: CollectionName },
    /// Only collections of the json engine have a template and text fields.
    #[error("collection {name} has policy {policy}, but template and text work only with lww, json and resolvers")]
    NoTemplate { name: CollectionName, policy: Policy },
    #[error("this restore of {0} has been abandoned, or another one has begun meanwhile")]
    RestoreSuperseded(CollectionName),
    #[error(transparent)]
    Link(#[from] links::Error),
    #[error(transparent)]
    Index(#[from] indexes::Error),
}

impl Catalog {
    #[must_use]
    pub fn collection(&self, name: &CollectionName) -> Option<&Collection> {
        self.collections.get(name)
    }

    #[must_use]
    pub fn collection_by_id(&self, id: CollectionId) -> Option<(&CollectionName, &Collection)> {
        let index = || self.collections.iter().map(|(name, collection)| (collection.id, name.clone())).collect();
        self.collections.get_key_value(self.names.0.get_or_init(index).get(&id)?)
    }

    /// Whether this catalog has had a collection and has deleted it. A collection that a later version creates does not count.
    pub(crate) fn has_deleted(&self, id: CollectionId) -> bool {
        u64::from(id.get()) <= self.version.get() && self.collection_by_id(id).is_none()
    }

    /// `None` if the document's collection is deleted.
    #[doc(hidden)]
    #[must_use]
    pub fn address_of(&self, (collection, key): &DocumentId) -> Option<Address> {
        self.collection_by_id(*collection).map(|(name, _)| Address { collection: name.clone(), key: key.clone() })
    }

    /// The collection in which Automerge clients create documents.
    #[must_use]
    pub fn inbox(&self) -> Option<(&CollectionName, &Collection, &Inbox)> {
        let mut inboxes = self.collections.iter();
        inboxes.find_map(|(name, collection)| collection.inbox.as_ref().map(|inbox| (name, collection, inbox)))
    }

    pub fn collections(&self) -> impl Iterator<Item = (&CollectionName, &Collection)> {
        self.collections.iter()
    }

    #[must_use]
    pub fn plugin(&self, name: &PluginName) -> Option<&Plugin> {
        self.plugins.get(name)
    }

    pub fn plugins(&self) -> impl Iterator<Item = (&PluginName, &Plugin)> {
        self.plugins.iter()
    }

    /// The runtime profile under which a plugin version was deployed.
    #[must_use]
    pub fn profile(&self, digest: PluginDigest) -> Option<&str> {
        let versions = self.plugins.values().flat_map(|plugin| &plugin.versions);
        versions.into_iter().find(|version| version.digest == digest).map(|version| version.profile.as_str())
    }

    /// The plugin version that a policy uses now. `None` if it uses none.
    #[must_use]
    pub fn digest(&self, policy: &Policy) -> Option<PluginDigest> {
        match policy {
            Policy::Plugin { pinned: Some(digest), .. } => Some(*digest),
            Policy::Plugin { name, pinned: None } => self.plugins.get(name).map(|plugin| plugin.active),
            Policy::Strict | Policy::Lww | Policy::Json | Policy::Counter | Policy::Set => None,
        }
    }

    /// The engine that stores the documents of a policy.
    #[must_use]
    pub fn engine(&self, policy: &Policy) -> EngineKind {
        policy.engine(self.world(policy))
    }

    /// Whether the plugin of a policy is a resolver or a merge policy. `None` without a plugin.
    #[must_use]
    pub fn world(&self, policy: &Policy) -> Option<World> {
        match policy {
            Policy::Plugin { name, .. } => self.plugins.get(name).map(|plugin| plugin.world),
            Policy::Strict | Policy::Lww | Policy::Json | Policy::Counter | Policy::Set => None,
        }
    }

    /// Whether documents that were stored under one policy can be read under the other.
    fn stores_alike(&self, one: &Policy, other: &Policy) -> bool {
        let same_plugin = match (one, other) {
            (Policy::Plugin { name: one, .. }, Policy::Plugin { name: other, .. }) => one == other,
            (one, other) => one == other,
        };
        let kind = self.engine(one);
        kind == self.engine(other) && (kind != EngineKind::State || same_plugin)
    }

    /// The policy as the header of an answer names it, with the plugin version that it uses now.
    #[must_use]
    pub fn describe(&self, policy: &Policy) -> String {
        match (policy, self.digest(policy)) {
            (Policy::Plugin { name, .. }, Some(digest)) => format!("plugin:{name}@{digest}"),
            _ => policy.to_string(),
        }
    }

    /// Collections whose policy or write rule names a plugin.
    pub fn users<'a>(&'a self, plugin: &'a PluginName) -> impl Iterator<Item = &'a CollectionName> {
        let names = move |policy: &Policy| matches!(policy, Policy::Plugin { name, .. } if name == plugin);
        let uses = move |(name, known): &(&CollectionName, &Collection)| {
            names(&known.policy) || self.rule(name) == Some(plugin)
        };
        self.collections.iter().filter(uses).map(|(name, _)| name)
    }

    /// Whether a step has to be proposed. `false` if it would change nothing.
    ///
    /// # Errors
    /// [`Error`] says why the step is refused.
    pub fn check(&self, step: &CatalogStep) -> Result<bool, Error> {
        match step {
            CatalogStep::CreateCollection { name, policy, template, text, settle, inbox, local } => {
                if let Some(known) = self.collections.get(name) {
                    let same_form = known.template == *template && known.text == *text && known.inbox == *inbox;
                    let same_place = self.fits_local(known, *local);
                    let same = known.policy == *policy && same_form && same_place && known.settle == *settle;
                    let (name, policy) = (name.clone(), known.policy.clone());
                    return if same { Ok(false) } else { Err(Error::CollectionExists { name, policy }) };
                }
                if !local && self.links.ended.len() + self.collections.len() >= ENDED_COLLECTIONS_MAX {
                    return Err(links::Error::TooManyEnded.into());
                }
                self.check_policy(policy)?;
                self.check_new(name, policy, (template.as_ref(), text), inbox.as_ref())?;
                self.check_settle(name, policy, *settle)?;
                Ok(true)
            }
            CatalogStep::SetPolicy { name, policy, settle } => {
                let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
                self.check_policy(policy)?;
                if !self.stores_alike(&known.policy, policy) {
                    let (from, to) = (known.policy.to_string(), policy.to_string());
                    return Err(Error::EngineChange { name: name.clone(), from, to });
                }
                self.check_settle(name, policy, *settle)?;
                self.check_states(&known.policy, policy)?;
                let changes = known.policy != *policy || known.settle != *settle;
                Ok(changes && self.links.check_home(name, known).map(|()| true)?)
            }
            CatalogStep::DeleteCollection { name } => {
                let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
                Ok(self.links.check_home(name, known).map(|()| true)?)
            }
            CatalogStep::ActivatePlugin { name, world, version } => match self.plugins.get(name) {
                Some(known) if known.world != *world => Err(Error::OtherWorld(name.clone())),
                Some(known) => {
                    known.can_become(name, version)?;
                    let same = known.version(version.digest).is_some_and(|known| known.profile == version.profile);
                    let changes = known.active != version.digest || !same;
                    Ok(changes && self.check_plugin_home(name).map(|()| true)?)
                }
                None if self.plugins.len() >= PLUGINS_MAX => Err(Error::TooManyPlugins),
                None => Ok(true),
            },
            CatalogStep::RollBackPlugin { name, from, to, .. } => {
                let known = self.plugins.get(name).ok_or_else(|| Error::UnknownPlugin(name.clone()))?;
                let missing = || Error::NoVersion { name: name.clone(), digest: *to };
                known.can_become(name, known.version(*to).ok_or_else(missing)?)?;
                self.check_plugin_home(name)?;
                Ok(known.active == *from && from != to)
            }
            CatalogStep::Members(step) => self.members.check(step),
            CatalogStep::SetSchema { name, schema } => self.check_schema(name, schema.as_ref()),
            CatalogStep::SetArchive(url) => Ok(self.archive != *url),
            CatalogStep::SetWhenFull(when_full) => Ok(self.when_full != *when_full),
            CatalogStep::RaiseFormat(format) => Ok(self.format < *format),
            CatalogStep::Links(step) => self.check_link_step(step),
            CatalogStep::Index { name, step } => self.check_index_step(name, step),
            CatalogStep::Edge { .. } => Ok(true),
            CatalogStep::Migrated(creation) => self.check(creation),
            CatalogStep::Restore { name, step } if self.collections.contains_key(name) => {
                self.restores.check(name, *step)
            }
            CatalogStep::Restore { name, .. } => Err(Error::NoCollection(name.clone())),
        }
    }

    /// About how many bytes the catalog takes at an edge.
    fn bytes(&self) -> usize {
        let bytes = |known: &Collection| {
            settings_bytes(known.template.as_ref(), &known.text) + known.indexes.bytes() + known.schema.bytes()
        };
        self.collections.values().map(bytes).sum()
    }

    /// Checks that there is room for one more collection, and that its form fits its policy.
    fn check_new(
        &self,
        name: &CollectionName,
        policy: &Policy,
        (template, text): (Option<&View>, &[String]),
        inbox: Option<&Inbox>,
    ) -> Result<(), Error> {
        if self.collections.len() >= COLLECTIONS_MAX {
            return Err(Error::TooManyCollections);
        }
        let bytes = self.bytes() + settings_bytes(template, text);
        if bytes > CATALOG_BYTES_MAX {
            return Err(Error::CatalogTooLarge { bytes });
        }
        if self.engine(policy) != EngineKind::Json && (template.is_some() || !text.is_empty()) {
            return Err(Error::NoTemplate { name: name.clone(), policy: policy.clone() });
        }
        self.check_inbox(name, policy, inbox)
    }

    /// Checks that the policy `to` can read the states that the policy `from` has written.
    fn check_states(&self, from: &Policy, to: &Policy) -> Result<(), Error> {
        let state_version = |policy: &Policy| match policy {
            Policy::Plugin { name, .. } => {
                let version = self.plugins.get(name)?.version(self.digest(policy)?)?;
                Some((name.clone(), version.state_version))
            }
            _ => None,
        };
        match (state_version(from), state_version(to)) {
            (Some((_, active)), Some((name, found))) if found < active => {
                Err(Error::OlderStates { name, active, found })
            }
            _ => Ok(()),
        }
    }

    fn check_settle(&self, name: &CollectionName, policy: &Policy, settle: bool) -> Result<(), Error> {
        if settle && self.engine(policy) != EngineKind::Json {
            return Err(Error::NoSettling { name: name.clone(), policy: policy.clone() });
        }
        Ok(())
    }

    /// Checks that the cluster gets only one inbox: Automerge clients do not name a collection for a new document.
    fn check_inbox(&self, name: &CollectionName, policy: &Policy, inbox: Option<&Inbox>) -> Result<(), Error> {
        if inbox.is_none() {
            return Ok(());
        }
        if self.engine(policy) != EngineKind::Json {
            return Err(Error::NoInbox { name: name.clone(), policy: policy.clone() });
        }
        match self.inbox() {
            Some((other, _, _)) => Err(Error::InboxTaken { name: name.clone(), other: other.clone() }),
            None => Ok(()),
        }
    }

    fn check_policy(&self, policy: &Policy) -> Result<(), Error> {
        let known = match policy {
            Policy::Strict | Policy::Lww | Policy::Json | Policy::Counter | Policy::Set => true,
            Policy::Plugin { name, pinned } => {
                let plugin = self.plugins.get(name);
                plugin.is_some_and(|plugin| pinned.is_none_or(|digest| plugin.version(digest).is_some()))
            }
        };
        if known { Ok(()) } else { Err(Error::NoPlugin(policy.clone())) }
    }

    /// The catalog after a step that [`Catalog::check`] has allowed. A step that no longer fits changes only the
    /// version number, on every replica alike.
    #[must_use]
    pub fn after(&self, step: &CatalogStep) -> Self {
        let mut next = self.clone();
        next.version = self.version.next();
        match step {
            CatalogStep::CreateCollection { name, policy, template, text, settle, inbox, local } => {
                let (policy, template, text, inbox) = (policy.clone(), template.clone(), text.clone(), inbox.clone());
                let sharing = if *local { Sharing::Local } else { Sharing::Unlinked };
                let (id, indexes, schema) = (next.new_id(), Indexes::default(), SchemaEntry::default());
                let mut new =
                    Collection { id, policy, template, text, settle: *settle, inbox, sharing, indexes, schema };
                new.sharing = next.links.sharing_of_new(&new);
                next.collections.entry(name.clone()).or_insert(new);
            }
            CatalogStep::SetPolicy { name, policy, settle } => {
                if let Some(collection) = next.collections.get_mut(name) {
                    collection.policy = policy.clone();
                    collection.settle = *settle;
                    if let Sharing::Shared(shared) = &mut collection.sharing {
                        shared.revision = shared.revision.saturating_add(1);
                    }
                }
            }
            CatalogStep::DeleteCollection { name } => next.delete_collection(name),
            CatalogStep::ActivatePlugin { name, world, version } => next.activate(name, *world, version.clone()),
            CatalogStep::RollBackPlugin { name, from, to, reason } => next.roll_back(name, *from, *to, reason.as_ref()),
            CatalogStep::Members(step) => next.members.take(step),
            CatalogStep::SetSchema { name, schema } => next.set_schema(name, schema.as_ref()),
            CatalogStep::SetArchive(url) => next.set_archive(url.as_ref()),
            CatalogStep::SetWhenFull(when_full) => next.when_full = *when_full,
            CatalogStep::RaiseFormat(format) => next.raise_format(*format),
            CatalogStep::Links(step) => next.take_link_step(step),
            CatalogStep::Index { name, step } => next.take_index_step(name, step),
            CatalogStep::Edge { .. } => {}
            CatalogStep::Migrated(creation) => next = self.after_migrated(creation),
            CatalogStep::Restore { name, step } => next.take_restore_step(name, *step),
        }
        next.forget_versions();
        next
    }

    /// The id of a collection that is created by the step which leads to this version.
    fn new_id(&self) -> CollectionId {
        CollectionId::new(u32::try_from(self.version.get()).unwrap_or(u32::MAX))
    }

    fn activate(&mut self, name: &PluginName, world: World, version: PluginVersion) {
        let digest = version.digest;
        let new = Plugin { world, active: digest, versions: Vec::new(), rolled_back: None, revision: 0 };
        let plugin = self.plugins.entry(name.clone()).or_insert(new);
        if plugin.world != world {
            return;
        }
        plugin.active = digest;
        plugin.revision = plugin.revision.saturating_add(self.links.own.is_some().into());
        plugin.rolled_back = None;
        plugin.versions.retain(|known| known.digest != digest);
        plugin.versions.push(version);
    }

    fn roll_back(&mut self, name: &PluginName, from: PluginDigest, to: PluginDigest, reason: Option<&String>) {
        let Some(plugin) = self.plugins.get_mut(name).filter(|plugin| plugin.active == from) else { return };
        if plugin.version(to).is_none() {
            return;
        }
        plugin.active = to;
        plugin.revision = plugin.revision.saturating_add(self.links.own.is_some().into());
        plugin.rolled_back = reason.map(|reason| RolledBack { digest: from, reason: reason.clone() });
        let at = |digest| plugin.versions.iter().position(|version| version.digest == digest);
        let (revokes, goes_back) = (self.format >= Format::SELECTORS, at(to) < at(from));
        for version in &mut plugin.versions {
            version.failed |= version.digest == from && (reason.is_some() || (revokes && goes_back));
            version.failed &= version.digest != to || !revokes;
        }
    }

    /// The rolled-back versions whose settlements this cluster decides again in a collection.
    #[doc(hidden)]
    #[must_use]
    pub fn revoked(&self, collection: &Collection, cluster: ClusterId) -> Vec<PluginDigest> {
        let Policy::Plugin { name, .. } = &collection.policy else { return Vec::new() };
        let plugin = self.plugin(name).filter(|_| self.format >= Format::SELECTORS && collection.is_home(cluster));
        let failed = plugin.into_iter().flat_map(|plugin| &plugin.versions).filter(|version| version.failed);
        failed.map(|version| version.digest).filter(|digest| Some(*digest) != self.digest(&collection.policy)).collect()
    }

    /// Removes old versions that no collection names.
    fn forget_versions(&mut self) {
        for (name, plugin) in &mut self.plugins {
            let pins = |policy: &Policy, digest| matches!(policy, Policy::Plugin { name: pinned, pinned: Some(at) } if pinned == name && *at == digest);
            let is_pinned = |digest| self.collections.values().any(|collection| pins(&collection.policy, digest));
            let mut recent = PLUGIN_VERSIONS_KEPT;
            let mut kept: Vec<PluginVersion> = Vec::new();
            for version in plugin.versions.iter().rev() {
                let is_recent = recent > 0;
                recent = recent.saturating_sub(1);
                if is_recent || version.digest == plugin.active || is_pinned(version.digest) {
                    kept.push(version.clone());
                }
            }
            kept.reverse();
            plugin.versions = kept;
        }
    }

    /// Components that belonged to a plugin in the catalog `before` and no longer do.
    #[must_use]
    pub fn gone_since(&self, before: &Self) -> BTreeSet<PluginDigest> {
        let all = |catalog: &Self| -> BTreeSet<PluginDigest> {
            catalog.plugins.values().flat_map(|plugin| &plugin.versions).map(|version| version.digest).collect()
        };
        &all(before) - &all(self)
    }

    /// The catalog as edges get it.
    #[must_use]
    pub fn for_edges(&self) -> message::Catalog {
        let profile = |policy| self.profile(self.digest(policy)?).filter(|name| *name != message::FIRST_PROFILE);
        let collections = self.collections.iter().map(|(name, collection)| {
            // Rules travel beside the catalog, with the roles of the edge. Only the core deletes expired documents.
            let CollectionSettings { options, schema, indexes, rule: _, expiry: _, reviewers: _ } =
                self.settings_of(name, collection);
            let CollectionOptions { policy, template, text, settle, inbox, is_local } = options;
            message::Collection {
                id: collection.id,
                name: name.clone(),
                plugin: self.digest(&policy),
                world: self.world(&policy),
                profile: profile(&collection.policy).map(str::to_owned),
                policy,
                template,
                text,
                schema,
                settle,
                inbox,
                birth: collection.shared().map(|shared| shared.birth.digest()),
                is_local,
                plain_writers: self.has_plain_writers(collection),
                indexes,
            }
        });
        message::Catalog { version: self.version, collections: collections.collect() }
    }
}

impl Plugin {
    /// The version with this digest, if it is kept.
    #[must_use]
    pub fn version(&self, digest: PluginDigest) -> Option<&PluginVersion> {
        self.versions.iter().find(|version| version.digest == digest)
    }

    /// The last version that was deployed before the active one, without those that the cluster itself has rolled back.
    #[must_use]
    pub fn before(&self) -> Option<PluginDigest> {
        let active = self.versions.iter().position(|version| version.digest == self.active)?;
        self.versions[..active].iter().rev().find(|version| !version.failed).map(|version| version.digest)
    }

    /// Checks that another version can read the documents that the active version has written.
    fn can_become(&self, name: &PluginName, version: &PluginVersion) -> Result<(), Error> {
        let active = self.version(self.active).map_or(0, |active| active.state_version);
        let found = version.state_version;
        if found < active { Err(Error::OlderStates { name: name.clone(), active, found }) } else { Ok(()) }
    }
}

impl Members {
    /// Whether the node was removed.
    #[must_use]
    pub fn is_gone(&self, node: NodeId) -> bool {
        self.removed.contains(&node)
    }

    /// Whether the node was removed or is being replaced.
    #[must_use]
    pub fn is_leaving(&self, node: NodeId) -> bool {
        self.is_gone(node) || self.replaced.contains_key(&node)
    }

    fn check(&self, step: &MemberStep) -> Result<bool, Error> {
        let comes = |node: &NodeId, address: &NodeAddress| match self.added.get(node) {
            _ if self.is_leaving(*node) => Err(Error::IdUsed(*node)),
            Some(known) if known != address => Err(Error::OtherAddress { node: *node, address: known.clone() }),
            Some(_) => Ok(false),
            None => Ok(true),
        };
        match step {
            MemberStep::Add(node, address) => comes(node, address),
            MemberStep::Remove(node) => Ok(!self.is_gone(*node)),
            MemberStep::Replace { old, new, address } => {
                if self.replaced.get(old) == Some(new) {
                    return Ok(false);
                }
                if self.is_leaving(*old) {
                    return Err(Error::NoNode(*old));
                }
                comes(new, address).map(|_| true)
            }
            MemberStep::Drain(node, _) if self.is_leaving(*node) => Err(Error::NoNode(*node)),
            MemberStep::Drain(node, drained) => Ok(self.drained.contains(node) != *drained),
            MemberStep::Move(node, _) if self.is_leaving(*node) => Err(Error::NoNode(*node)),
            MemberStep::Move(node, address) => Ok(self.added.get(node) != Some(address)),
        }
    }

    fn take(&mut self, step: &MemberStep) {
        match step.clone() {
            // Only a recovery adds a node that is leaving.
            MemberStep::Add(node, address) => {
                self.removed.remove(&node);
                self.replaced.remove(&node);
                self.added.insert(node, address);
            }
            MemberStep::Move(node, address) => drop(self.added.insert(node, address)),
            MemberStep::Remove(node) => drop(self.removed.insert(node)),
            MemberStep::Replace { old, new, address } => {
                self.added.insert(new, address);
                self.replaced.insert(old, new);
            }
            MemberStep::Drain(node, true) => drop(self.drained.insert(node)),
            MemberStep::Drain(node, false) => drop(self.drained.remove(&node)),
        }
    }
}

#[cfg(test)]
mod tests;
