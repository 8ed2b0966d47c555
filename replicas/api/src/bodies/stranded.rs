//! JSON bodies of the routes for stranded changes at an edge, and for stranded documents at the core.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::{CollectionName, DocumentKey};

use super::Wanted;

/// A stranded change: the core refused it, and it waits at the edge for a person.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedWork {
    /// The id of the change, which stays the same at this edge.
    pub id: String,
    /// The collection; `None` if its name is no longer known.
    pub collection: Option<CollectionName>,
    /// The key of the document.
    pub key: DocumentKey,
    /// When the change was written, in milliseconds since 1970.
    pub time: i64,
    /// The write.
    pub wanted: Wanted,
    /// The kind of the reason for the refusal, for programs.
    pub kind: String,
    /// The reason for the refusal, in one sentence.
    pub detail: String,
}

/// Answer of `GET /v1/stranded?limit=&after=` at an edge.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedPage {
    /// Stranded changes, ordered by shard and then by the order in which they were written.
    pub stranded: Vec<StrandedWork>,
    /// The id to pass as `after` for the next page; `None` at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A page of stranded changes, with all changes of each transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedEntries {
    /// Ordered by shard and then by the order in which they were written.
    pub stranded: Vec<StrandedEntry>,
    /// The id to pass as `after` for the next page; `None` at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A stranded write or transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedEntry {
    /// The write, or the change that has caused the refusal of the transaction.
    #[serde(flatten)]
    pub change: StrandedWork,
    /// All changes of the transaction. They are retried or discarded together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub transaction: Vec<StrandedWork>,
}

/// Body of `POST /v1/stranded` at an edge: the decision about one stranded change, by its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StrandedAction {
    /// Reapply the change to the document as it is now.
    Retry(String),
    /// Delete the change for good.
    Discard(String),
}

/// Answer of `POST /v1/stranded` at an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedDone {
    /// The id of the change.
    pub id: String,
    /// The result.
    pub outcome: StrandedOutcome,
}

/// The result of a decision about a stranded change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum StrandedOutcome {
    /// The change was reapplied as a new write and waits for the core.
    MadeAgain,
    /// Nothing was written: the document already reads as the change wanted.
    Moot,
    /// The change was deleted.
    Discarded,
}

/// A document with writes that linked clusters could not merge exactly once. It waits at the core for a person.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedDocument {
    /// The id of the entry in this cluster's list.
    pub id: String,
    /// The collection, which may be deleted by now.
    pub collection: CollectionName,
    /// The key of the document.
    pub key: DocumentKey,
    /// When the document was stranded, in milliseconds since 1970.
    pub time: i64,
    /// The cause, for programs: `not-merged`, `overwritten`, `collection-deleted`, `repeated` or `refused-at-edge`.
    pub kind: String,
    /// The cause, in one sentence.
    pub detail: String,
    /// The whole document with the stranded writes; `None` if it was deleted.
    pub value: Option<Map<String, Value>>,
}

/// Answer of `GET /v1/stranded-documents?limit=&after=` at a core node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StrandedDocuments {
    /// Ordered by id. If the documents are large, there are fewer than `limit`.
    pub stranded: Vec<StrandedDocument>,
    /// The id to pass as `after` for the next page; `None` at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}
