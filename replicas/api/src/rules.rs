//! The bodies of the routes for write rules.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::rule::Exports;
use skerry_model::{CollectionName, DocumentKey, PluginDigest, PluginName};

use crate::bodies::{DryRun, Plugin};

/// The route of a collection's rule.
pub const RULE: &str = "/v1/collections/{collection}/rule";

/// The write rule of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CollectionRule {
    /// Null if the collection has no rule.
    pub plugin: Option<PluginName>,
}

/// Body of `PUT /v1/collections/{c}/rule`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewRule {
    /// A deployed plugin. Its active version judges the writes.
    pub plugin: PluginName,
}

/// Body of `POST /v1/collections/{c}/rule/dry-run`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleCandidate {
    /// The name of the plugin.
    pub plugin: PluginName,
    /// A component in Base64, which judges instead of the active version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub component: Option<String>,
}

/// What a rule says about the recent writes to a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleTrial {
    /// The number of writes that it has judged.
    pub checked: u64,
    /// How many of them it would have refused.
    pub refused: u64,
    /// Whether these are all writes in the history. Otherwise they are the newest ones.
    pub complete: bool,
    /// The newest refused writes.
    pub examples: Vec<RefusedWrite>,
}

/// A write that a rule would have refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedWrite {
    /// The key of the document.
    pub key: DocumentKey,
    /// When it was written, in milliseconds since 1970.
    pub time: i64,
    /// Who wrote it.
    pub writer: String,
    /// The roles of the writer at that time.
    pub roles: Vec<String>,
    /// The sentence of the rule.
    pub reason: String,
}

/// Answer of `PUT /v1/plugins/{name}?dry_run=true`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DryRun")]
pub struct DeploymentTrial {
    #[serde(flatten)]
    pub views: DryRun,
    /// What the component can be used for.
    #[serde(default)]
    pub exports: Exports,
    /// For each collection that has the plugin as its write rule.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub writes: BTreeMap<CollectionName, RuleTrial>,
}

/// A write for a rule to judge.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WriteTrial {
    /// The key of the document.
    pub key: String,
    /// Null if the write creates the document.
    pub before: Option<Map<String, Value>>,
    /// Null if the write deletes it.
    pub after: Option<Map<String, Value>>,
    /// Such as `app:ann` or `token backend`.
    pub writer: String,
    /// The roles of the writer.
    #[serde(default)]
    pub roles: Vec<String>,
    /// Whether `after` is the result of a merge with writes that the writer has not seen.
    #[serde(default)]
    pub is_merge: bool,
}

/// Answer of `POST /v1/plugins/{name}/try` for a write.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Verdict {
    /// The version that has judged.
    pub digest: PluginDigest,
    /// The sentence of the rule. Null if it allows the write.
    pub refusal: Option<String>,
    /// The fuel of the call.
    pub fuel: u64,
    /// The duration of the call, in microseconds.
    pub time_us: u64,
}

/// A plugin.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Plugin")]
pub struct PluginWithExports {
    #[serde(flatten)]
    pub plugin: Plugin,
    /// What the active version can be used for.
    #[serde(default)]
    pub exports: Exports,
}

/// Answer of `GET /v1/plugins`.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Plugins")]
pub struct AllPlugins {
    /// In the order of their names.
    pub plugins: Vec<PluginWithExports>,
}
