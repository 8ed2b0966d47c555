//! Bodies about the questions of resolvers, and about the repair of their decisions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::policy::Question;
use skerry_model::{CollectionName, DocumentKey, PluginDigest};

use crate::bodies::DocumentTrialResult;

/// Answer of `POST /v1/plugins/{name}/try` for a document resolver.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DocumentTrialResult")]
pub struct TrialWithQuestions {
    /// The decision.
    #[serde(flatten)]
    pub result: DocumentTrialResult,
    /// What the resolver leaves to a person.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub questions: Vec<Question>,
}

/// Answer of `GET /v1/plugins/{name}/affected`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AffectedPage {
    /// The version whose decisions are meant.
    pub version: PluginDigest,
    /// A page can be empty although others follow.
    pub documents: Vec<AffectedDocument>,
    /// The number of documents that were examined for this page.
    pub examined: u64,
    /// The cursor to request the next page with; `None` on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<String>,
}

/// A document in which a write, a delete or an epoch has built on a decision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AffectedDocument {
    /// The collection of the document.
    pub collection: CollectionName,
    /// The key of the document.
    pub key: DocumentKey,
    /// False if the history does not say which version has decided.
    pub certain: bool,
    /// Whether the document is deleted now.
    pub deleted: bool,
}
