//! Secondary indexes as catalogs carry them. The crate `skerry-query` checks definitions and computes entries.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::IndexName;

/// The definition of a secondary index.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
pub struct IndexDefinition {
    /// Unique within the collection.
    pub name: IndexName,
    /// Paths with dots. `-total` is in descending order, and `tags[]` has an entry for each element of an array.
    pub fields: Vec<String>,
}
