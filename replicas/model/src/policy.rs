//! Policies: how a collection treats concurrent writes to one document. A policy is built in, or a plugin implements it
//! through one of the traits [`Resolver`] and [`MergePolicy`].

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::{Map, Value};

use crate::ids::{self, PluginDigest, PluginName, Writer};
use crate::rule::WriteRule;

/// The policy of a collection. Written as text it is `strict`, `lww`, `json`, `counter`, `set`, `plugin:NAME` (always
/// uses the plugin's active version) or `plugin:NAME@DIGEST` (always uses this version).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(extend("pattern" = "^(strict|lww|json|counter|set|plugin:[a-z0-9][a-z0-9._-]*(@[0-9a-f]{64})?)$"))]
pub enum Policy {
    /// Documents are linearizable. Edges hold read-only copies.
    Strict,
    /// The json engine, with the latest value in each conflict: last writer wins.
    Lww,
    /// The json engine, with the value that Automerge itself chooses in each conflict.
    Json,
    /// The state engine, with a number to which all concurrent increments are added.
    Counter,
    /// The state engine, with a set in which an addition wins over a concurrent removal.
    Set,
    /// A plugin: a resolver for the json engine, or a merge policy for the state engine.
    Plugin {
        /// The plugin's name.
        name: PluginName,
        /// The version to use; `None` for the plugin's active version.
        pinned: Option<PluginDigest>,
    },
}

impl Policy {
    /// Whether concurrent writes merge, so that edges may write too.
    #[must_use]
    pub fn merges(&self) -> bool {
        !matches!(self, Self::Strict)
    }

    /// The engine for the collection's documents. `world` is the world that the policy's plugin exports.
    #[must_use]
    pub fn engine(&self, world: Option<World>) -> EngineKind {
        match (self, world) {
            (Self::Strict, _) => EngineKind::Strict,
            (Self::Counter | Self::Set, _) | (Self::Plugin { .. }, Some(World::MergePolicy)) => EngineKind::State,
            (Self::Lww | Self::Json | Self::Plugin { .. }, _) => EngineKind::Json,
        }
    }
}

impl fmt::Display for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Strict => f.write_str("strict"),
            Self::Lww => f.write_str("lww"),
            Self::Json => f.write_str("json"),
            Self::Counter => f.write_str("counter"),
            Self::Set => f.write_str("set"),
            Self::Plugin { name, pinned: None } => write!(f, "plugin:{name}"),
            Self::Plugin { name, pinned: Some(digest) } => write!(f, "plugin:{name}@{digest}"),
        }
    }
}

impl FromStr for Policy {
    type Err = ids::Error;

    fn from_str(text: &str) -> Result<Self, ids::Error> {
        let form = "strict, lww, json, counter, set, plugin:NAME or plugin:NAME@DIGEST";
        match text {
            "strict" => Ok(Self::Strict),
            "lww" => Ok(Self::Lww),
            "json" => Ok(Self::Json),
            "counter" => Ok(Self::Counter),
            "set" => Ok(Self::Set),
            _ => {
                let found = text.chars().take(120).collect();
                let plugin = text.strip_prefix("plugin:").ok_or(ids::Error::Form { field: "policy", found, form })?;
                let (name, pinned) = match plugin.split_once('@') {
                    Some((name, digest)) => (name, Some(digest.parse()?)),
                    None => (plugin, None),
                };
                Ok(Self::Plugin { name: name.parse()?, pinned })
            }
        }
    }
}

impl TryFrom<String> for Policy {
    type Error = ids::Error;

    fn try_from(text: String) -> Result<Self, ids::Error> {
        text.parse()
    }
}

impl From<Policy> for String {
    fn from(policy: Policy) -> Self {
        policy.to_string()
    }
}

#[doc(hidden)]
pub use crate::compat::conflict_count::ConflictCount;

/// One of the concurrent values in a conflict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Candidate {
    /// The value.
    pub value: Value,
    /// The name of the replica that wrote the value. For an Automerge client, its actor id in hexadecimal.
    pub origin: String,
    /// The sequence number of the change that wrote the value, among its actor's changes to the document.
    pub sequence: u64,
    /// The effective time of the write, in milliseconds since 1970; see
    /// [`effective_time`](crate::engine::effective_time).
    pub time: i64,
}

/// A conflict: a field or list item that has several values, because writers changed it without knowing of each other.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Conflict {
    /// The JSON Pointer (RFC 6901) of the field or item.
    pub path: String,
    /// The value before the concurrent writes. `None` when the resolver did not ask for it, or when there is no single
    /// such value. A JSON null is a value too: in JSON, `None` is a missing field.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub ancestor: Option<Value>,
    /// The concurrent values, at least two, ordered by Automerge operation id, lowest first.
    pub candidates: Vec<Candidate>,
}

/// Reads a field that is present as `Some`, even if it is null.
pub(crate) fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

/// The open conflicts of one document.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct ConflictSet {
    /// The conflicts, ordered by path.
    pub conflicts: Vec<Conflict>,
}

/// A resolver's decision about one conflict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Choice {
    /// The view shows the candidate with this index in [`Conflict::candidates`].
    Candidate(u32),
    /// The view shows this value, which the resolver computed.
    Value(Value),
    /// The view leaves the field or item out.
    Remove,
}

/// A resolver's decisions about the conflicts of one document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Resolution {
    /// One choice for each conflict, in the order of the conflicts.
    pub choices: Vec<Choice>,
    /// Fields that are added to the top level of the view to tell readers about the result, such as `"oversold": 1`.
    /// A note never replaces a field of the document.
    pub notes: Vec<(String, Value)>,
}

/// Which conflicts a resolver decides, and what it needs to know about them.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Wants {
    /// Whether conflicts should carry their ancestor.
    pub ancestor: bool,
    /// JSON Pointers of the fields that the resolver decides, including everything inside them. An empty list means all
    /// fields. A step `*` stands for any field or item. The built-in order decides all other conflicts.
    pub paths: Vec<String>,
}

impl Wants {
    /// Whether the resolver decides a conflict at this path.
    #[must_use]
    pub fn covers(&self, path: &str) -> bool {
        let below = |wanted: &String| {
            let mut steps = path.split('/');
            wanted.split('/').all(|wanted| steps.next().is_some_and(|step| wanted == step || wanted == "*"))
        };
        self.paths.is_empty() || self.paths.iter().any(below)
    }
}

/// Why a call to a plugin returned no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum PluginError {
    /// The plugin refused its input. Every replica gets the same refusal.
    #[error("{reason}")]
    Refused {
        /// One sentence in the plugin's own words.
        reason: String,
    },
    /// The plugin failed through its own fault, and fails in the same way on every replica. Conflicts stay open, and
    /// documents do not change.
    #[error("plugin {digest}: {reason}")]
    Plugin {
        /// The plugin's version.
        digest: PluginDigest,
        /// What the plugin did wrong, and the limit that it exceeded.
        reason: String,
    },
    /// This replica cannot run the plugin at the moment, for example because it has too little memory. The caller must
    /// try again later, and must not treat this as the plugin's answer.
    #[error("plugin {digest} cannot run here now: {reason}")]
    Host {
        /// The plugin's version.
        digest: PluginDigest,
        /// Why the plugin cannot run.
        reason: String,
    },
}

/// A plugin that decides what readers see of the conflicts in a document of the json engine. It must be deterministic:
/// the same conflicts give the same resolution on every replica.
pub trait Resolver: Send + Sync {
    /// The plugin's version.
    fn digest(&self) -> PluginDigest;

    /// Which conflicts the resolver decides.
    fn wants(&self) -> &Wants;

    /// Decides the conflicts of one document.
    ///
    /// # Errors
    /// [`PluginError`] when the plugin refuses the conflicts, fails or cannot run.
    fn resolve(&self, conflicts: &ConflictSet) -> Result<Resolution, PluginError>;

    /// The same plugin as a resolver of whole documents, if it is one. Replicas then do not call [`Self::resolve`].
    fn documents(&self) -> Option<&dyn DocumentResolver> {
        None
    }

    /// The write rule that the same plugin exports.
    #[doc(hidden)]
    fn rule(&self) -> Option<&dyn WriteRule> {
        None
    }
}

/// The write that gave a field its value on one side of a [`DocumentConflict`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FieldWrite {
    /// The JSON Pointer of the field.
    pub path: String,
    /// The writer, as in [`Candidate::origin`].
    pub origin: String,
    /// The effective time of the write, in milliseconds since 1970.
    pub time: i64,
}

/// One side of a [`DocumentConflict`]. It can be the result of several writes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Side {
    /// The whole document; `None` if it is deleted.
    pub value: Option<Map<String, Value>>,
    /// The writer of this side's latest write, as in [`Candidate::origin`].
    pub origin: String,
    /// The effective time of that write, in milliseconds since 1970.
    pub time: i64,
    /// The fields in which this side differs from the base, ordered by path, at most
    /// 1,000. A list counts as one field. An object is listed by its fields.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub fields: Vec<FieldWrite>,
}

/// Concurrent writes to one document: one step of a replay.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentConflict {
    /// The document's key.
    pub key: String,
    /// The document that the writer of `incoming` saw; `None` if it saw none.
    pub base: Option<Map<String, Value>>,
    /// The result of the writes that were merged so far. It differs from `base`.
    pub current: Side,
    /// The write to merge. It differs from `base`.
    pub incoming: Side,
    /// What the policy `lww` would make of the three.
    pub merged: Option<Map<String, Value>>,
}

/// A decision that a document resolver leaves to a person.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Question {
    /// The JSON Pointer of the field; empty for the whole document.
    pub path: String,
    /// One sentence for the person.
    pub reason: String,
}

impl Question {
    /// A question about the field at `path`.
    pub fn new(path: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { path: path.into(), reason: reason.into() }
    }
}

/// The result of one step of a replay.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DocumentDecision {
    /// What readers see, also while questions are open. `None` deletes the document.
    pub document: Option<Map<String, Value>>,
    /// They stay open until a person answers them.
    pub questions: Vec<Question>,
}

impl DocumentDecision {
    /// A document with its questions.
    #[must_use]
    pub const fn new(document: Option<Map<String, Value>>, questions: Vec<Question>) -> Self {
        Self { document, questions }
    }
}

/// A plugin that merges concurrent writes as whole documents. It must be deterministic.
pub trait DocumentResolver: Send + Sync {
    /// The plugin's version.
    fn version(&self) -> PluginDigest;

    /// The document with both sides; `None` deletes it.
    ///
    /// # Errors
    /// [`PluginError`] when the plugin refuses the conflict, fails or cannot run.
    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError>;

    /// Whether [`Self::decide`] can return questions.
    fn asks(&self) -> bool {
        false
    }

    /// The result of [`Self::merge`], with the decisions that the resolver leaves to a person.
    ///
    /// # Errors
    /// The same as [`Self::merge`].
    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        Ok(DocumentDecision::new(self.merge(conflict)?, Vec::new()))
    }
}

/// The engine that stores and merges the documents of a collection. It is fixed when the collection is created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EngineKind {
    /// Plain JSON. Writes replace the document and do not merge.
    Strict,
    /// Automerge documents; see [`crate::engine::json`].
    Json,
    /// States that a merge policy merges; see [`crate::engine::state`].
    State,
}

impl EngineKind {
    /// Whether selectors match documents of this engine. A writer of the state engine must keep its state, so it must never lose a
    /// document because of the content.
    #[doc(hidden)]
    #[must_use]
    pub const fn takes_selectors(self) -> bool {
        match self {
            Self::Strict | Self::Json => true,
            Self::State => false,
        }
    }
}

/// The kind of a plugin: which world of the plugin contract (WIT) it exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum World {
    /// The plugin is a [`Resolver`]: it decides what readers see of conflicts.
    // Includes document resolvers and write rules, so that a plugin can become one, and older edges can still read the catalog.
    #[default]
    Resolver,
    /// The plugin is a [`MergePolicy`]: it defines a kind of document and how its states merge.
    MergePolicy,
}

/// The author and the time of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OperationContext<'a> {
    /// The replica that makes the operation.
    pub origin: &'a Writer,
    /// The number of the replica's incarnation, from 1.
    pub incarnation: u32,
    /// The operation's number among the replica's operations on the document in this incarnation, from 1.
    pub sequence: u64,
    /// The replica's time, corrected by the core's clock, in milliseconds since 1970.
    pub time_ms: i64,
}

/// A refusal with this reason.
pub(crate) fn refused(reason: String) -> PluginError {
    PluginError::Refused { reason }
}

/// A built-in policy or plugin that defines a kind of document for the state engine. Its states form a
/// join-semilattice: `merge` is commutative, associative and idempotent. States are canonical: equal states are equal
/// bytes.
pub trait MergePolicy: Send + Sync {
    /// The plugin's version; `None` for a built-in policy.
    fn digest(&self) -> Option<PluginDigest>;

    /// The version of the encoding of states, from 1.
    fn state_version(&self) -> u32;

    /// The state of a document that nobody has written to.
    ///
    /// # Errors
    /// [`PluginError`] when the plugin fails or cannot run.
    fn empty(&self) -> Result<Bytes, PluginError>;

    /// Applies an operation and returns the new state. Merging the old state into the new one must change nothing.
    ///
    /// # Errors
    /// [`PluginError`] when the policy refuses the operation, or the plugin fails or cannot run.
    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError>;

    /// Merges two states into the smallest state that contains both.
    ///
    /// # Errors
    /// [`PluginError`] when the policy refuses a state, or the plugin fails or cannot run.
    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError>;

    /// The document that readers see.
    ///
    /// # Errors
    /// [`PluginError`] when the policy refuses the state, or the plugin fails or cannot run.
    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError>;

    /// Converts a state from the older version `from` of the encoding to the current one.
    ///
    /// # Errors
    /// [`PluginError`] when the policy does not know that version, or the plugin fails or cannot run.
    fn migrate(&self, from: u32, state: &Bytes) -> Result<Bytes, PluginError>;

    /// What an operation has added to a state: a small state that turns `before` into `after` when it is merged (the
    /// delta mutation of Almeida et al. 2018, "Delta state replicated data types"). Replicas then send this instead of
    /// the whole state. `None` if the policy cannot tell.
    ///
    /// # Errors
    /// [`PluginError`] when the plugin fails or cannot run.
    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        let _ = (before, after);
        Ok(None)
    }

    /// A state with the same view, in which the core has made all operations. A document gets it when most of the
    /// replicas that have written to it are gone. The default keeps the state as it is.
    ///
    /// # Errors
    /// [`PluginError`] when the policy refuses the state.
    fn renewed(&self, state: &Bytes, core: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let _ = core;
        Ok(state.clone())
    }

    /// The amounts that only one replica may use, by the ids of these replicas. `None` if the policy has no shares.
    ///
    /// # Errors
    /// [`PluginError`] when the plugin fails or cannot run.
    fn shares(&self, state: &Bytes) -> Result<Option<BTreeMap<String, u64>>, PluginError> {
        let _ = state;
        Ok(None)
    }

    /// The state after the core has taken over the share of a removed replica.
    ///
    /// # Errors
    /// [`PluginError`] when the plugin fails or cannot run.
    fn reclaim(&self, state: &Bytes, removed: &Writer, core: &Writer) -> Result<Bytes, PluginError> {
        let _ = (removed, core);
        Ok(state.clone())
    }

    /// Checks that the state `pushed`, which the replica `origin` sent, differs from `known` only in the part that
    /// `origin` may write. The default accepts every state: only a plugin can read its states, so the core cannot check
    /// them.
    ///
    /// # Errors
    /// One sentence that says what else the state would change.
    fn check_pushed(&self, known: &Bytes, pushed: &Bytes, origin: &Writer) -> Result<(), String> {
        let _ = (known, pushed, origin);
        Ok(())
    }

    /// The same policy as one that can take operations out of a state, if it is one.
    fn subtraction(&self) -> Option<&dyn Subtraction> {
        None
    }
}

/// A merge policy that can take deleted operations out of a state, so that an edit survives a concurrent reset.
///
/// After a reset, each writer counts from zero again. An *offset* says how far each writer had counted before, over all
/// resets. It is encoded and merged like a state, so two resets that saw the same operation subtract it once.
pub trait Subtraction {
    /// The offset after a reset of `state`, which counts from `offset`. `None` if either is damaged, or a sum overflows.
    fn advance(&self, offset: &Bytes, state: &Bytes) -> Option<Bytes>;

    /// Makes a state that counts from the offset `from` count from the later offset `to`, without the operations between
    /// the two. `None` if the three do not fit together.
    fn subtract(&self, state: &Bytes, from: &Bytes, to: &Bytes) -> Option<Bytes>;
}

/// Who decides what readers see of a conflict in a document of the json engine.
#[derive(Clone, Copy)]
pub enum Chooser<'a> {
    /// The built-in order: the value with the latest effective time wins, and of two with the same time the one with
    /// the higher Automerge operation id. The policy `lww` uses it, and resolvers fall back to it.
    Lww,
    /// Automerge's own order: the value with the highest operation id wins.
    Json,
    /// The resolver decides. [`Chooser::Lww`] decides the conflicts that the resolver does not cover or fails on.
    Resolver(&'a dyn Resolver),
    /// The resolver merges the document with this key as a whole. If it fails, [`Chooser::Lww`] decides.
    Document(&'a dyn DocumentResolver, &'a str),
}

impl<'a> Chooser<'a> {
    /// The version of the resolver.
    pub(crate) fn version(self) -> Option<PluginDigest> {
        match self {
            Self::Lww | Self::Json => None,
            Self::Resolver(resolver) => Some(resolver.digest()),
            Self::Document(resolver, _) => Some(resolver.version()),
        }
    }

    /// The chooser for the document with this key: a resolver that can merge whole documents does so.
    #[must_use]
    pub fn for_key(self, key: &'a str) -> Self {
        match self {
            Self::Resolver(resolver) => resolver.documents().map_or(self, |whole| Self::Document(whole, key)),
            Self::Lww | Self::Json | Self::Document(..) => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn policies_round_trip() {
        let pinned = format!("plugin:stock@{}", "ab".repeat(32));
        for text in ["strict", "lww", "json", "counter", "set", "plugin:stock", &pinned] {
            assert_eq!(text.parse::<Policy>().unwrap().to_string(), text);
        }
        for text in ["", "crdt", "plugin:", "plugin:Stock", "plugin:stock@12"] {
            assert!(text.parse::<Policy>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_null_ancestor_is_not_a_missing_one() {
        for ancestor in [None, Some(Value::Null), Some(Value::from(3))] {
            let conflict = Conflict { path: "/stock".to_owned(), ancestor, candidates: Vec::new() };
            let text = serde_json::to_string(&conflict).unwrap();
            assert_eq!(serde_json::from_str::<Conflict>(&text).unwrap(), conflict, "{text}");
        }
    }

    #[test]
    fn wants_cover_a_field_and_what_is_below_it() {
        let wants = Wants { ancestor: false, paths: vec!["/stock".to_owned()] };
        assert!(wants.covers("/stock") && wants.covers("/stock/remaining"));
        assert!(!wants.covers("/stocked") && !wants.covers("/"));
        assert!(Wants::default().covers("/anything"));
    }

    #[test]
    fn a_star_covers_any_one_step() {
        let wants = Wants { ancestor: false, paths: vec!["/lines/*/qty".to_owned()] };
        assert!(wants.covers("/lines/0/qty") && wants.covers("/lines/tea/qty/boxes"));
        assert!(!wants.covers("/lines/0") && !wants.covers("/lines/0/price") && !wants.covers("/lines/0/1/qty"));
    }
}
