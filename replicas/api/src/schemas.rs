//! The bodies of the routes for the JSON Schema of a collection.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::violation::Violation;

/// The route of a collection's schema.
pub const SCHEMA: &str = "/v1/collections/{collection}/schema";

/// The schema of a collection.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CollectionSchema {
    /// `None` if the collection has no schema.
    pub schema: Option<Map<String, Value>>,
}

impl CollectionSchema {
    /// The body for a schema in the catalog.
    ///
    /// # Errors
    /// A problem if the text is damaged.
    pub fn of(text: Option<&View>) -> Result<Self, Problem> {
        Ok(Self { schema: text.map(View::object).transpose()? })
    }
}

/// One page of a dry run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SchemaTrial {
    /// The number of documents that were checked for this page.
    pub checked: u64,
    /// The invalid ones among them, in the order of their keys.
    pub invalid: Vec<InvalidDocument>,
    /// The cursor to request the next page with; `None` on the last page.
    pub cursor: Option<String>,
}

/// A document that breaks a schema.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct InvalidDocument {
    /// The key of the document.
    pub key: DocumentKey,
    /// Its first violations.
    pub violations: Vec<Violation>,
}
