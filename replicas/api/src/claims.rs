//! The stranded documents of a core node, with the work that edges have offered. The released bodies cannot hold its claim.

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

impl ClaimedWrite {
    /// The `present` values of the fields that the write changes, as far as others have changed them too. Applying may replace them.
    #[must_use]
    pub fn overlaps(&self, present: &Map<String, Value>) -> Map<String, Value> {
        let of = |document: &Option<Map<String, Value>>, name: &str| document.as_ref()?.get(name).cloned();
        let overlaps = |(name, now): &(&String, &Value)| {
            let (base, wanted) = (of(&self.base, name), of(&self.value, name));
            (base != wanted || self.wanted == Wanted::Delete)
                && ![base, wanted].iter().any(|it| it.as_ref() == Some(now))
        };
        present.iter().filter(overlaps).map(|(name, now)| (name.clone(), now.clone())).collect()
    }
}
