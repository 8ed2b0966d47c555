//! All settings of a collection in one body, and the header with which a write names its restore.

use axum::http::{HeaderMap, HeaderName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::index::IndexDefinition;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{Nonce, PluginName};

use crate::bodies::CollectionSpec;
use crate::lifecycle::ExpiryRule;

pub const SETTINGS: &str = "/v1/collections/{collection}/settings";
pub static RESTORE_HEADER: HeaderName = HeaderName::from_static("skerry-restore");

/// All settings of a collection.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub options: CollectionSpec,
    /// A JSON Schema.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<Map<String, Value>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<IndexDefinition>,
    /// The plugin that has the write rule.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<PluginName>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<ExpiryRule>,
    /// The role that may discard refused work.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reviewers: Option<String>,
}

impl Settings {
    /// The settings of a collection that was just created.
    #[must_use]
    pub const fn bare(options: CollectionSpec) -> Self {
        Self { options, schema: None, indexes: Vec::new(), rule: None, expiry: None, reviewers: None }
    }
}

pub(crate) fn restore_id(headers: &HeaderMap) -> Result<Option<Nonce>, Problem> {
    let Some(value) = headers.get(&RESTORE_HEADER) else { return Ok(None) };
    let malformed = || Problem::new(ProblemKind::Malformed, "Skerry-Restore must be 32 hexadecimal digits");
    value.to_str().ok().and_then(|text| text.parse().ok()).map(Some).ok_or_else(malformed)
}
