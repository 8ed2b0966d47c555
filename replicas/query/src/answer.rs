//! The answers about queries and indexes.

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Map, Value};
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::request::{ETag, VersionState};
use skerry_model::{DocumentKey, IndexName};

use crate::{json, malformed};

/// Room for the fields around a view, or around an array of documents.
const FRAME_BYTES: usize = 256;

/// The answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
#[schemars(rename = "QueryAnswer")]
pub enum Answer {
    /// Without `count` and `explain`.
    Page(FoundPage),
    /// With `count`.
    Count(Count),
    /// With `explain`.
    Explanation(Explanation),
}

/// A page of matching documents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FoundPage {
    /// In the order of the query. A page of large documents can have fewer than `limit`.
    pub documents: Vec<Found>,
    /// The cursor to request the next page with; `None` on the last page.
    pub cursor: Option<String>,
    /// False if the answer may lack matching documents or have a part of a transaction, for example while an edge copies.
    pub complete: bool,
}

/// A document in the answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Found {
    /// The key of the document.
    pub key: DocumentKey,
    /// Its version.
    pub etag: ETag,
    /// The number of its open conflicts.
    pub conflicts: u32,
    /// `provisional` if it has changes of an edge that the core has not confirmed.
    #[schemars(with = "String", extend("enum" = ["committed", "provisional"]))]
    pub state: VersionState,
    /// The document as readers see it, or the requested fields of it.
    #[serde(rename = "value", serialize_with = "serialize_view", deserialize_with = "deserialize_view")]
    #[schemars(with = "Map<String, Value>")]
    pub view: View,
}

/// The answer to a query with `count`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Count {
    /// The number of all matching documents.
    pub count: u64,
    /// False if an edge may lack matching documents.
    pub complete: bool,
}

/// How a query would run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Explanation {
    /// The index that it tries first; `None` if it reads documents by their keys.
    pub index: Option<IndexName>,
    /// Whether it reads documents in another order than that of the answer.
    pub sorts_in_memory: bool,
    /// The fields of an index that would fit better.
    pub suggested_index: Option<Vec<String>>,
}

/// The indexes of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexList {
    /// Each index with its state at this node or edge.
    pub indexes: Vec<IndexStatus>,
}

/// An index at one node or edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IndexStatus {
    /// Unique within the collection.
    pub name: IndexName,
    /// The fields of its definition.
    pub fields: Vec<String>,
    /// Whether queries use it.
    pub state: IndexState,
    /// Documents whose values do not fit into the index. Every query that uses the index examines them.
    pub overflow: u64,
    /// While it is building: the documents that are indexed so far.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub indexed: Option<u64>,
}

/// Whether queries use an index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum IndexState {
    /// Older documents are being indexed. Queries do not use the index yet.
    Building,
    /// All documents are indexed.
    Ready,
}

impl Answer {
    /// The same JSON that serde writes, but without parsing the views.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if let Self::Page(page) = self {
            push_documents(&mut out, "{\"documents\":", &page.documents);
            json::push(&mut out, ",\"cursor\":", &page.cursor);
            json::push(&mut out, ",\"complete\":", &page.complete);
            out.push(b'}');
        } else {
            json::push(&mut out, "", self);
        }
        out
    }

    /// The page.
    ///
    /// # Errors
    /// When the query asked for something else.
    pub fn into_page(self) -> Result<FoundPage, Problem> {
        let Self::Page(page) = self else { return Err(malformed("a query with count or explain returns no page")) };
        Ok(page)
    }

    /// The count.
    ///
    /// # Errors
    /// When the query asked for something else.
    pub fn into_count(self) -> Result<Count, Problem> {
        let Self::Count(count) = self else { return Err(malformed("the query did not ask for a count")) };
        Ok(count)
    }

    /// The explanation.
    ///
    /// # Errors
    /// When the query asked for something else.
    pub fn into_explanation(self) -> Result<Explanation, Problem> {
        let Self::Explanation(plan) = self else { return Err(malformed("the query did not ask for an explanation")) };
        Ok(plan)
    }
}

impl Found {
    /// The document as a type of the application.
    ///
    /// # Errors
    /// When the document does not fit the type.
    pub fn parse<T: DeserializeOwned>(&self) -> Result<T, Problem> {
        serde_json::from_slice(self.view.bytes()).map_err(|error| malformed(error.to_string()).about(&self.key))
    }

    /// The document as JSON. Unlike serde, this copies the view without parsing it.
    #[doc(hidden)]
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(FRAME_BYTES + self.view.bytes().len());
        self.push_json(&mut out);
        out
    }

    fn push_json(&self, out: &mut Vec<u8>) {
        json::push(out, "{\"key\":", self.key.as_str());
        json::push(out, ",\"etag\":", &self.etag);
        json::push(out, ",\"conflicts\":", &self.conflicts);
        json::push(out, ",\"state\":", &self.state);
        out.extend_from_slice(b",\"value\":");
        out.extend_from_slice(self.view.bytes());
        out.push(b'}');
    }
}

/// Appends `before` as it is, then the documents as a JSON array.
pub(crate) fn push_documents(out: &mut Vec<u8>, before: &str, documents: &[Found]) {
    out.reserve(documents.iter().fold(FRAME_BYTES, |bytes, found| bytes + FRAME_BYTES + found.view.bytes().len()));
    out.extend_from_slice(before.as_bytes());
    out.push(b'[');
    for found in documents {
        json::separate(out);
        found.push_json(out);
    }
    out.push(b']');
}

fn serialize_view<S: Serializer>(view: &View, serializer: S) -> Result<S::Ok, S::Error> {
    view.object().map_err(serde::ser::Error::custom)?.serialize(serializer)
}

fn deserialize_view<'de, D: Deserializer<'de>>(deserializer: D) -> Result<View, D::Error> {
    View::of(&Map::deserialize(deserializer)?).map_err(serde::de::Error::custom)
}
