//! The stranded documents of a core node, with the work that edges have offered. The released bodies cannot hold its claim.

use skerry_model::document;
use skerry_model::engine::Write;
use skerry_model::engine::json::spliced;
use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::{CollectionName, DocumentKey, Origin};

use crate::bodies::{StrandedDocument, Wanted};

/// The [`StrandedDocument::kind`] of work that an edge has offered.
pub const REFUSED_AT_EDGE: &str = "refused-at-edge";

/// An entry that waits at the core for a person.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StrandedDocument")]
pub struct StrandedWithClaim {
    #[serde(flatten)]
    pub document: StrandedDocument,
    /// Only for the kind `refused-at-edge`. Then `detail` and `value` are claims too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub claim: Option<Claim>,
}

/// Work that the core has refused, as its edge describes it. Only `writer` and `replica` are verified.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Claim {
    /// Who has sent it, such as `app:ann` or `edge shop-1`.
    pub writer: String,
    /// The name of the edge.
    pub replica: Origin,
    /// When it was written, in milliseconds since 1970.
    pub time: i64,
    /// The kind of the refusal, such as `not-allowed`.
    pub refusal: String,
    /// One write, or all writes of a transaction. The first one has caused the refusal.
    pub writes: Vec<ClaimedWrite>,
}

/// One write of refused work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClaimedWrite {
    /// The collection, which may be deleted by now.
    pub collection: CollectionName,
    /// The key of the document.
    pub key: DocumentKey,
    /// What the writer saw. For a patch, that may be only the fields that it names. Null if there was no document, or if the edge
    /// has not kept it.
    pub base: Option<Map<String, Value>>,
    /// `base` with the write. Null for a delete and for an operation.
    pub value: Option<Map<String, Value>>,
    /// The write itself.
    pub wanted: Wanted,
}

/// Answer of `GET /v1/stranded-documents?limit=&after=`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StrandedDocuments")]
pub struct AllStranded {
    /// Ordered by id. A page can have fewer than `limit`, or none, although it is not the last one.
    pub stranded: Vec<StrandedWithClaim>,
    /// The id to pass as `after` for the next page; `None` at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// Answer of `GET /v1/stranded-documents/{entry}/preview`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkPreview {
    /// In the order of the claim's writes.
    pub writes: Vec<PreviewedWrite>,
}

/// What applying would do to one document now. The schema and the write rule may still refuse it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PreviewedWrite {
    pub collection: CollectionName,
    pub key: DocumentKey,
    /// Null if the document does not exist.
    pub present: Option<Map<String, Value>>,
    pub effect: WorkEffect,
}

/// What becomes of a document.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum WorkEffect {
    Unchanged,
    Written {
        /// The whole document afterwards.
        value: Map<String, Value>,
    },
    Deleted,
    /// The operation is applied to the present state of a counter, a set or a merge policy.
    Operated {
        operation: Value,
    },
    /// The work cannot be applied as a whole.
    Refused {
        detail: String,
    },
}

/// Body of `POST /v1/stranded-documents/{entry}/apply-fields`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FieldChoice {
    /// The JSON Pointers of the fields that count, by `COLLECTION/KEY`. The writes to other documents count as a whole.
    pub fields: BTreeMap<String, Vec<String>>,
}

/// Answer of `GET /v1/decided-work?limit=&after=`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Decisions {
    /// Ordered by id. Pass the last one as `after` for the next page, which is empty at the end.
    pub decided: Vec<WorkDecision>,
}

/// Who has decided about refused work.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkDecision {
    pub id: String,
    /// `applied`, `applied-in-part`, `retried` or `discarded`.
    pub outcome: String,
    /// Who has decided, such as `app:dee`.
    pub by: String,
    /// When, in milliseconds since 1970.
    pub time: i64,
    /// Who had sent the work.
    pub writer: String,
    pub replica: Origin,
    /// Each as `COLLECTION/KEY`.
    pub documents: Vec<String>,
    /// Work that was discarded, wholly or in part, while the history window lasts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub entry: Option<StrandedWithClaim>,
}

/// Body of `PUT /v1/collections/{collection}/reviewers`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Reviewers {
    /// Only this role, administrators and its writer may discard refused work.
    pub role: String,
}

impl WorkEffect {
    /// The effect of a write to the `present` document. `text` has the JSON Pointers of the text fields.
    #[must_use]
    pub fn of(write: Write, present: Option<&Map<String, Value>>, text: &[String]) -> Self {
        let mut document = Value::Object(present.cloned().unwrap_or_default());
        match write {
            Write::Put(fields) => document = fields.into(),
            Write::Patch(patch) => json_patch::merge(&mut document, &patch),
            Write::Delete => return Self::Deleted,
            Write::Operation(operation) => match present.and_then(|present| spliced(&operation, text, present).ok()) {
                Some(typed) => document = typed.into(),
                None => return Self::Operated { operation },
            },
            Write::Settle(_) | Write::Merge { .. } => return Self::Unchanged,
        }
        match document {
            Value::Object(value) if Some(&value) != present => Self::Written { value },
            _ => Self::Unchanged,
        }
    }
}

impl ClaimedWrite {
    /// The JSON Pointers of the fields at the top that the write changes, and that the `present` document has otherwise. A person can
    /// choose among them.
    #[must_use]
    pub fn choices(&self, present: Option<&Map<String, Value>>) -> Vec<String> {
        let Some(value) = &self.value else { return Vec::new() };
        let names: BTreeSet<_> = value.keys().chain(self.base.iter().flat_map(Map::keys)).collect();
        let differs = |name: &&String| {
            [self.base.as_ref(), present].iter().all(|other| other.and_then(|it| it.get(*name)) != value.get(*name))
        };
        names.into_iter().filter(differs).map(|name| document::pointer(std::slice::from_ref(name))).collect()
    }
}
