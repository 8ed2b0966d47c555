//! JSON bodies of all routes except the document routes.

mod stranded;
mod subscription;
mod trials;

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_channel::enrolment::EdgeNames;
use skerry_channel::limits::RIGHTS_MAX;
use skerry_channel::message::Report;
use skerry_channel::rights::{Right, Rights};
use skerry_channel::token;
use skerry_model::archive::WhenFull;
use skerry_model::automerge_id::Inbox;
use skerry_model::plugin::{Laws, PluginCalls};
use skerry_model::policy::{Choice, Policy, World};
use skerry_model::problem::Problem;
use skerry_model::request::ETag;
use skerry_model::{
    ClusterId, CollectionName, DocumentKey, NodeId, Origin, PluginDigest, PluginName, PublicKey, RestorePointName,
    ShardId, Term, Timeline, TokenName,
};

pub use self::stranded::{
    StrandedAction, StrandedDocument, StrandedDocuments, StrandedDone, StrandedEntries, StrandedEntry, StrandedOutcome,
    StrandedPage, StrandedWork,
};
pub use self::subscription::{All, Holds, SubscriptionBody};
pub use self::trials::{DocumentTrial, DocumentTrialResult, LastMerge, Trial, TrialResult};
use crate::selectors::TokenRequest;

/// Body of `PUT /v1/collections/{c}`: the settings of a collection. Template, text fields and inbox cannot change after
/// the collection is created.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CollectionSpec {
    /// The policy, which decides how concurrent writes merge.
    pub policy: Policy,
    /// The fields that every new document starts with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<Map<String, Value>>,
    /// JSON Pointers of the text fields, whose concurrent edits merge.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub text: Vec<String>,
    /// Whether the core writes its decision about each conflict back into the document, as an ordinary change.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settle: bool,
    /// The prefix of the keys under which Automerge clients create documents with ids of their own. Only one collection
    /// in a cluster can have an inbox.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inbox: Option<Inbox>,
    /// Whether the collection stays in this cluster. Otherwise it is shared with all linked clusters. It never changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

/// Body of `PUT /v1/collections/{collection}/indexes/{index}`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IndexSpec {
    /// Paths of fields. `-total` is in descending order, and `tags[]` means each element of an array.
    pub fields: Vec<String>,
}

/// Body of `PUT /v1/collections/{c}/home`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewHome {
    /// The name of the linked cluster that decides about the collection from now on.
    pub home: Origin,
}

/// Body of `PUT /v1/cluster/name`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ClusterName {
    /// The name under which linked clusters list this one.
    pub name: Origin,
}

/// Body of `POST /v1/collections/{c}/documents/{key}/conflicts`: how to settle open conflicts.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settle {
    /// The choice for each conflict, by its JSON Pointer: `{"candidate": 0}`, `{"value": …}` or `"remove"`.
    pub settle: BTreeMap<String, Choice>,
}

/// Answer of `GET /v1/conflicts`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConflictPage {
    /// Documents with open conflicts. The document that has waited longest comes first.
    pub documents: Vec<ConflictedDocument>,
    /// The cursor to request the next page with; `None` on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A document with open conflicts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConflictedDocument {
    /// The collection of the document.
    pub collection: CollectionName,
    /// The key of the document.
    pub key: DocumentKey,
    /// The number of open conflicts.
    pub conflicts: u32,
    /// Since when the document has had open conflicts without a break, in milliseconds since 1970.
    pub since: i64,
}

/// A collection, as `GET /v1/collections` and `GET /v1/collections/{c}` describe it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Collection {
    /// The name of the collection.
    pub name: CollectionName,
    /// The settings of the collection.
    #[serde(flatten)]
    pub spec: CollectionSpec,
    /// The active version of the plugin that the policy names, if it names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugin: Option<PluginDigest>,
    /// The kind of that plugin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub world: Option<World>,
    /// The cluster that decides about the collection. `None` unless it is shared with linked clusters, and at an edge.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub home: Option<Origin>,
}

/// Answer of `GET /v1/collections`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Collections {
    /// All collections, in the order of their names.
    pub collections: Vec<Collection>,
}

/// Answer of `GET /v1/restores`.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OpenRestores {
    /// The collections that are being restored, or whose restore was interrupted.
    pub restores: Vec<CollectionName>,
}

/// Answer of `GET /v1/collections/{c}/restore`.
#[doc(hidden)]
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct OpenRestore {
    /// The id with which the restore was begun. Null if none is open.
    pub id: Option<String>,
}

/// The longest lifetime of a token, in days: a century.
pub const TOKEN_DAYS_MAX: u32 = 36_500;

/// Body of `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewToken {
    /// The name of the token.
    pub name: TokenName,
    /// What its owner may do.
    #[schemars(length(min = 1, max = RIGHTS_MAX))]
    pub may: Vec<Right>,
    /// The number of days after which the token expires. Without it, the token does not expire.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = TOKEN_DAYS_MAX))]
    pub days: Option<u32>,
    /// The token itself, for automated set-ups. Without it, the core makes one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// For a token that only enrols edges: their names, such as `shop-1` or `shop-*`. They get the rights in `may`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrol: Option<EdgeNames>,
    /// How many edges the token can enrol. Without it, one.
    #[schemars(range(min = 1))]
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
    /// Whether an edge may take a name that belongs to the key of another device.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub replace_key: bool,
}

impl NewToken {
    /// Checks the request. Returns the rights, and the token itself if the request contains it.
    ///
    /// # Errors
    /// A problem that names the field and its limit.
    pub fn check(&self) -> Result<(Rights, Option<token::Token>), Problem> {
        TokenRequest::from(self.clone()).check()
    }
}

/// Answer of `POST /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenCreated {
    /// The token itself. It is not stored and cannot be shown again.
    pub secret: String,
    /// What is stored of it.
    #[serde(flatten)]
    pub token: Token,
}

/// A token, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Token {
    /// The name of the token.
    pub name: TokenName,
    /// What its owner may do.
    pub may: Vec<Right>,
    /// When it was created, in milliseconds since 1970.
    pub created: i64,
    /// When it expires, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<i64>,
    /// Which edges the token enrols, if it is for that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrol: Option<EdgeNames>,
    /// How many more edges the token can enrol.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uses: Option<u32>,
}

/// Answer of `POST /v1/console/ticket`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConsoleTicket {
    /// The ticket, for `POST /v1/console/session`.
    pub ticket: String,
    /// How long the ticket is valid, in milliseconds.
    pub expires_in_ms: u64,
    /// The base URL of the node that answers. `None` if it is no longer a member of the cluster.
    pub url: Option<String>,
}

/// Answer of `GET /v1/audit`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Audit {
    /// Requests that have changed the cluster, its collections, plugins, tokens or edges, the newest first.
    pub entries: Vec<AuditEntry>,
}

/// A request that has changed the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// When the request was answered, in milliseconds since 1970.
    pub time: i64,
    /// Who sent the request.
    pub principal: String,
    /// The address of the client, or of the proxy in front of the node.
    pub from: String,
    /// The HTTP method.
    pub method: String,
    /// The path of the request. ` (outcome unknown)` follows if the request may or may not have had an effect.
    pub path: String,
}

/// Body of `POST /v1/enrol`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Enrol {
    /// The name that the edge wants.
    pub replica: Origin,
    /// The public key of the edge.
    pub key: PublicKey,
    /// The secret of an enrolment token, or the receipt of an earlier enrolment.
    pub proof: String,
}

/// Answer of `POST /v1/enrol`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Enrolled {
    /// The name of the edge.
    pub replica: Origin,
    /// The cluster, which the edge names in its JWTs.
    pub cluster: ClusterId,
    /// What the edge may do.
    pub may: Vec<Right>,
    /// Proves the enrolment to a cluster that was restored to an earlier moment.
    pub receipt: String,
    /// The clusters that are linked with this one, or were. Their edges can move here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub linked: Vec<ClusterId>,
}

/// Answer of `GET /v1/replicas`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Replicas {
    /// The nodes, the linked clusters, and the edges that were enrolled or that a node has heard of since its start.
    pub replicas: Vec<Replica>,
}

/// A node, an edge or a linked cluster, as `GET /v1/replicas` lists it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Replica {
    /// Its name. That of a node is `node-` and its id.
    pub name: Origin,
    /// What kind of replica it is.
    #[serde(default)]
    pub kind: ReplicaKind,
    /// How it is doing.
    #[serde(default)]
    pub state: ReplicaState,
    /// When an edge was enrolled, in milliseconds since 1970. `None` if it has no key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enrolled: Option<i64>,
    /// What an edge may do, if it was enrolled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub may: Option<Vec<Right>>,
    /// Whether the core refuses an edge.
    pub blocked: bool,
    /// When a node last heard of it, in milliseconds since 1970. `None` if no node remembers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_contact: Option<i64>,
    /// The age of the oldest change that it has not got yet, in milliseconds. `None` while it copies documents, and for a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_ms: Option<u64>,
    /// How many log entries a node lacks, or how many changes a linked cluster lacks, counted up to 10,000 for each shard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag_changes: Option<u64>,
    /// The version of Skerry that a node or a linked cluster runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub release: Option<String>,
    /// What is wrong and what a person can do, one sentence for each matter.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub advice: Vec<String>,
    /// Only for a linked cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub link: Option<Link>,
    /// What an edge said about itself.
    #[serde(flatten)]
    pub report: Option<Report>,
}

impl Replica {
    /// A replica of which nothing else is known.
    #[must_use]
    pub const fn new(name: Origin, kind: ReplicaKind, state: ReplicaState) -> Self {
        Self {
            name,
            kind,
            state,
            enrolled: None,
            may: None,
            blocked: false,
            last_contact: None,
            lag_ms: None,
            lag_changes: None,
            release: None,
            advice: Vec::new(),
            link: None,
            report: None,
        }
    }
}

/// The kind of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaKind {
    /// A core node that votes in all shards.
    Voter,
    /// A core node that does not vote in all shards yet.
    Learner,
    /// A linked cluster.
    Cluster,
    /// An edge.
    #[default]
    Edge,
}

/// How a replica is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaState {
    /// It has all changes except the very latest ones.
    Current,
    /// It is in contact, but lacks older changes.
    Behind,
    /// It copies or compares all documents.
    Copying,
    /// No node has heard of it lately.
    #[default]
    Silent,
    /// It is in contact, but some documents cannot be merged, here or there.
    Holding,
    /// An operator has paused the replication. A paused node only gives up leadership.
    Paused,
    /// The core refuses the edge.
    Blocked,
}

impl std::fmt::Display for ReplicaKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

impl std::fmt::Display for ReplicaState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.serialize(f)
    }
}

/// The link with another cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Link {
    /// The id of the other cluster.
    pub id: ClusterId,
    /// The URLs at which this cluster connects to it. Empty if the other cluster connects.
    pub connects_to: Vec<String>,
    /// How far its clock is ahead of this cluster's, in milliseconds. `None` before the first contact.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// The collections whose home it is.
    pub home_of: Vec<CollectionName>,
    /// For each shard of this cluster, how many changes it lacks. `None` while it compares the shard.
    pub lag_by_shard: Vec<Option<u64>>,
    /// How many of its documents and collections cannot be merged here.
    pub held: u64,
    /// The first of them.
    pub first_held: Vec<HeldDocument>,
}

/// A document of a linked cluster that cannot be merged here at the moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HeldDocument {
    /// The collection.
    pub collection: CollectionName,
    /// The key. `None` if the whole collection is held.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<DocumentKey>,
    /// Why it cannot be merged, in one sentence.
    pub reason: String,
}

/// Body of `POST /v1/replicas`: the cluster to link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewLink {
    /// The base URLs of its nodes, or of a proxy before them.
    pub urls: Vec<String>,
    /// One of its tokens with the right `peer`, if it asks for tokens. It is used once, and not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<String>,
    /// The authority that signs its certificates, as PEM text. `None` for the public authorities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authority: Option<String>,
    /// Whether a cluster that was removed may be linked again.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub again: bool,
}

/// Answer of `GET /v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Tokens {
    /// All tokens, in the order of their names.
    pub tokens: Vec<Token>,
}

/// Answer of `PUT /v1/plugins/{name}`: the result of a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Deployed {
    /// The plugin.
    pub name: PluginName,
    /// The version that is active now.
    pub digest: PluginDigest,
    /// The version that was active before.
    pub replaced: Option<PluginDigest>,
    /// Nodes that have stored and compiled this version.
    pub staged_on: Vec<NodeId>,
    /// Collections whose policy names the plugin.
    pub collections: Vec<CollectionName>,
    /// What the law check tried.
    pub laws: Laws,
}

/// Answer of `GET /v1/plugins/{name}`. With `Accept: application/wasm` the answer is the component instead, and
/// `?digest=` selects an older version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Plugin {
    /// The plugin.
    pub name: PluginName,
    /// The kind of plugin.
    pub world: World,
    /// The version that is active.
    pub active: PluginDigest,
    /// All stored versions, in the order of their deployment.
    pub versions: Vec<PluginVersion>,
    /// Collections whose policy names the plugin.
    pub collections: Vec<CollectionName>,
    /// The version that the cluster has rolled back by itself. Removed with the next deployment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<PluginDigest>,
    /// Why the cluster has rolled it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// One version of a plugin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PluginVersion {
    /// The BLAKE3 digest of the component.
    pub digest: PluginDigest,
    /// The size of the component, in bytes.
    pub bytes: u64,
    /// The version of the state format, for a merge policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state_version: Option<u32>,
    /// The runtime profile under which the version was deployed.
    pub profile: String,
    /// Calls to the plugin, summed over all nodes that answered.
    pub calls: PluginCalls,
}

/// Answer of `PUT /v1/plugins/{name}?dry_run=true`: what a deployment would change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DryRun {
    /// The plugin.
    pub name: PluginName,
    /// The digest of the component.
    pub digest: PluginDigest,
    /// The kind of plugin.
    pub world: World,
    /// What the law check tried.
    pub laws: Laws,
    /// Collections that would use the new version.
    pub collections: Vec<CollectionName>,
    /// The number of documents that were tried.
    pub documents: u64,
    /// Whether these are all documents of the collections.
    pub complete: bool,
    /// How many of them would read differently.
    pub changed: u64,
    /// How many of them the plugin would refuse, or fail on.
    pub undecided: u64,
    /// Some of the documents that would read differently.
    pub examples: Vec<ViewChange>,
}

/// A document that would read differently after a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ViewChange {
    /// The collection of the document.
    pub collection: CollectionName,
    /// The key of the document.
    pub key: DocumentKey,
    /// The view now.
    pub before: Value,
    /// The view after the deployment.
    pub after: Value,
    /// Why the plugin would decide nothing, if it would not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

/// Body of `POST /v1/plugins/{name}/rollback`.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// The version to return to. Without it, the one that was deployed before the active version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<PluginDigest>,
}

/// Answer of `POST /v1/plugins/{name}/rollback`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RolledBack {
    /// The plugin.
    pub name: PluginName,
    /// The version that is active now.
    pub digest: PluginDigest,
    /// The version that was active before.
    pub replaced: PluginDigest,
    /// Collections whose policy names the plugin.
    pub collections: Vec<CollectionName>,
}

/// Answer of `GET /v1/plugins`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Plugins {
    /// All plugins, in the order of their names.
    pub plugins: Vec<Plugin>,
}

/// Answer of `GET /v1/cluster`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster {
    /// The name under which linked clusters list this one. `None` until it is named.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub name: Option<Origin>,
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The timeline of the cluster: its line of history, which is a new one after a recovery.
    pub timeline: Timeline,
    /// The node that answers.
    pub node: NodeId,
    /// The format that the nodes write. It rises when the last node is upgraded.
    pub format: String,
    /// Every node of the cluster.
    pub members: Vec<Member>,
    /// All shards, as the node that answers sees them.
    pub shards: Vec<Shard>,
}

/// A node of the cluster.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Member {
    /// The id of the node.
    pub id: NodeId,
    /// The release that the node runs. `None` if the node that was asked has not heard of it since its start.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The base URL of the node's HTTP API.
    pub http: String,
    /// The address at which other nodes reach the node, as `host:port`.
    pub node: String,
    /// Whether the node that was asked can reach this one.
    pub reachable: bool,
    /// Whether the node is drained: it should lead no shard.
    pub drained: bool,
    /// What the node says about itself. `None` if it does not answer, and until all nodes run a release that tells it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<NodeHealth>,
}

/// The state of one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeHealth {
    /// How many log entries another node has applied and this one has not, summed over all shards.
    pub lag: u64,
    /// The free space on its disk, in bytes. `None` if the system does not tell it.
    pub disk_free: Option<u64>,
    /// Whether its disk is nearly full, so that it takes no writes as a leader.
    pub disk_low: bool,
    /// Whether its disk has stopped finishing writes.
    pub disk_hangs: bool,
    /// How far its clock is ahead of the other nodes, in milliseconds. `None` if the difference does no harm.
    pub clock_ahead_ms: Option<i64>,
    /// Whether it copies its shards anew, after `skerry replica recopy`.
    #[serde(default)]
    pub recopies: bool,
}

/// Body of `POST /v1/cluster/members/{id}`: the addresses of a new node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewMember {
    /// The base URL of the node's HTTP API.
    pub http: String,
    /// The address at which other nodes reach the node, as `host:port`.
    pub node: String,
}

/// Body of `POST /v1/cluster/members/{id}/replace`: the new node that replaces this one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Replacement {
    /// The id of the new node, which no node may have had before.
    pub id: NodeId,
    /// The base URL of the new node's HTTP API.
    pub http: String,
    /// The address at which other nodes reach the new node, as `host:port`.
    pub node: String,
}

/// Body of `POST /v1/cluster/members/{id}/drain`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Drain {
    /// `true` if the node should lead no shard, `false` if it may lead again.
    pub drained: bool,
}

/// Body of `POST /v1/cluster/transfer-leader`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Transfer {
    /// The shard.
    pub shard: ShardId,
    /// The node that should lead it.
    pub to: NodeId,
}

/// A shard, as the node that answers sees it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Shard {
    /// The id of the shard.
    pub id: ShardId,
    /// The Raft term that the node is in.
    pub term: Term,
    /// The leader, if the node knows one.
    pub leader: Option<NodeId>,
    /// Nodes that vote.
    pub voters: BTreeSet<NodeId>,
    /// Nodes that replicate the shard but do not vote.
    pub learners: BTreeSet<NodeId>,
    /// Nodes that read the shard's documents without asking the leader for each read.
    #[serde(default)]
    pub readers: BTreeSet<NodeId>,
    /// The HTTP addresses of the cache nodes that have copies of the shard's documents.
    #[serde(default)]
    pub caches: BTreeSet<String>,
    /// The index of the last record in the node's log.
    pub last_index: u64,
    /// The index of the last record that the node has applied.
    pub applied_index: u64,
    /// The SCN of the last record that the node has applied.
    pub scn: u64,
    /// The SCN back to which the change feed reaches; 0 while the feed is complete.
    #[serde(default)]
    pub feed_from: u64,
}

/// A document for which reads or writes have waited within the last minute. `GET /v1/cluster/hot` lists them, the
/// longest waits first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HotDocument {
    /// The collection of the document.
    pub collection: CollectionName,
    /// The key of the document.
    pub key: DocumentKey,
    /// The node on which they have waited.
    pub node: NodeId,
    /// The number of writes that waited until another node no longer read the document from its memory.
    pub writes: u64,
    /// How long these writes have waited together, in milliseconds.
    pub writes_waited_ms: u64,
    /// The node that the last of them waited for: its id, or the address of a cache node.
    pub waited_for: Option<String>,
    /// The number of reads that waited for the document's leader, because the document had just been written.
    pub reads: u64,
    /// How long these reads have waited together, in milliseconds.
    pub reads_waited_ms: u64,
}

/// Answer of `GET /v1/sync/status` at an edge: the state of its sync with the core.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SyncStatus {
    /// The name of the edge.
    pub replica: String,
    /// The number of the incarnation under which the edge writes.
    pub incarnation: u32,
    /// The URL of the core node that the edge syncs with.
    pub core: String,
    /// Whether the last exchange with the core worked.
    pub connected: bool,
    /// Why the last exchange failed. While the edge is connected: why the core delays new data.
    pub error: Option<String>,
    /// The number of documents at the edge.
    pub documents: u64,
    /// The number of unsent changes: written at this edge and not judged by the core yet.
    pub unsent: u64,
    /// The number of stranded changes: the core refused them, and they wait for a person.
    pub stranded: u64,
    /// Whether the first copy of the core's documents is complete.
    pub copied: bool,
    /// About how many documents are still missing in that copy. The core counts up to 100,000 for each shard. After a
    /// restart in the middle of the copy the edge does not know the number and reports 0.
    #[serde(default)]
    pub to_copy: u64,
    /// How many views of the core this edge's plugins have computed differently since the edge started. More than 0 is
    /// an alarm.
    #[serde(default)]
    pub divergences: u64,
    /// The number of documents that the edge shows but cannot write, because their history cannot be sent or does not
    /// merge at the edge. The log of the edge names them.
    #[serde(default)]
    pub withheld: u64,
}

/// Answer of `PUT /v1/sync/frames/{digest}` while parts of the frame are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FrameReceived {
    /// The number of bytes that have arrived. The next part begins there.
    pub received: usize,
}

/// The write that a stranded change was made from.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Wanted {
    /// Replace the content of the document.
    Put(Value),
    /// Apply a JSON merge patch (RFC 7396).
    Patch(Value),
    /// Delete the document.
    Delete,
    /// Apply an operation that the policy defines.
    Operation(Value),
    /// Settle open conflicts.
    Settle(Value),
}

/// Answer of `GET /v1/collections/{c}/documents/{key}/history`: the versions of a document, newest first.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct History {
    /// The versions on this page.
    pub versions: Vec<PastVersion>,
    /// The cursor to request older versions with; `None` on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A version of a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PastVersion {
    /// The version's entity tag. `?as_of=` accepts it.
    pub etag: ETag,
    /// Its timeline and SCN, as `TIMELINE.SCN`.
    pub scn: String,
    /// When it was written, in milliseconds since 1970.
    pub time: i64,
    /// The replica that wrote it: an edge, or `core`.
    pub origin: String,
    /// The plugin version that decided its conflicts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugin: Option<PluginDigest>,
    /// The number of open conflicts.
    pub conflicts: u32,
    /// Why the built-in order decided the conflicts instead of the resolver.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
    /// Whether this version deleted the document.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub deleted: bool,
    /// The document. Only present with `?values=true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<Map<String, Value>>,
}

/// Body of `PUT /v1/backups/archive`: the store that gets the logs of all shards.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchiveSpec {
    /// The URL of the store: `file:///FOLDER` or `s3://BUCKET/FOLDER`.
    pub url: String,
    /// What happens when too many writes wait for the store. `None` leaves it as it is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when_full: Option<WhenFull>,
}

/// Body of `POST /v1/backups`: a store that gets a backup of the present moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewBackup {
    /// The URL of the store: `file:///FOLDER` or `s3://BUCKET/FOLDER`.
    pub url: String,
}

/// Answer of `GET /v1/backups`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backups {
    /// The URL of the archive's store; `None` if there is no archive.
    pub archive: Option<String>,
    /// Every moment since this one can be restored, in milliseconds since 1970; `None` while the archive waits for a
    /// backup: the first one, or a new one after a gap or a lost object.
    pub since: Option<i64>,
    /// Everything up to this moment is archived, as `TIMELINE.SCN`.
    pub archived_to: Option<String>,
    /// When `skerry backup verify` last restored the archive, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proven: Option<i64>,
    /// The complete base backups of the archive, oldest first. Those from before `since` lead only to a gap.
    pub backups: Vec<Backup>,
}

/// A base backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    /// The first moment that can be restored with it, as `TIMELINE.SCN`.
    pub scn: String,
    /// The same moment, in milliseconds since 1970.
    pub time: i64,
    /// The size of the backup in the store.
    pub bytes: u64,
}

/// Body of `POST /v1/restore-points`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRestorePoint {
    /// The name for the present moment.
    pub name: RestorePointName,
}

/// A name for a moment that can be restored from the archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePoint {
    /// The name.
    pub name: RestorePointName,
    /// The moment, as `TIMELINE.SCN`.
    pub scn: String,
    /// When the restore point was created, in milliseconds since 1970.
    pub time: i64,
}

/// Answer of `GET /v1/restore-points`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RestorePoints {
    /// All restore points of this timeline, oldest first.
    pub restore_points: Vec<RestorePoint>,
}

pub(crate) fn push_json(body: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(body, value).expect("a vector takes every byte, and plain data serializes");
}
