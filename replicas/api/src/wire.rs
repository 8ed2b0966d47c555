//! Bodies, headers and media types of the document routes, for both server and client.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::DocumentKey;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::problem::Problem;
use skerry_model::request::{DocumentChange, ETag, Written};

use crate::limits::BULK_WRITES_MAX;
use crate::problem::ProblemBody;
pub use crate::problem::from_json as problem_in;
use crate::transactions::WriteBody;

/// The headers that describe the version of a document, in addition to `ETag`, and the header of repeatable requests.
pub mod headers {
    use axum::http::HeaderName;

    /// A client's name for its request.
    pub(crate) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");
    /// `true` if the response is the stored one of an earlier request.
    pub(crate) const REPLAYED: HeaderName = HeaderName::from_static("idempotent-replayed");
    /// The version as `TIMELINE.SCN`. In a request: the oldest state that the answer may show.
    pub const SCN: HeaderName = HeaderName::from_static("skerry-scn");
    /// A copy of `ETag`, which a compressing proxy makes weak.
    pub(crate) const ETAG: HeaderName = HeaderName::from_static("skerry-etag");
    /// The policy, with the digest of its plugin.
    pub(crate) const POLICY: HeaderName = HeaderName::from_static("skerry-policy");
    /// `committed` or `provisional`.
    pub const STATE: HeaderName = HeaderName::from_static("skerry-state");
    /// The URL under which Automerge clients open the document.
    pub(crate) const AUTOMERGE_URL: HeaderName = HeaderName::from_static("skerry-automerge-url");
    /// The number of open conflicts; the header is absent when there are none.
    pub const CONFLICTS: HeaderName = HeaderName::from_static("skerry-conflicts");
    /// Why the policy's plugin did not choose the view, percent-encoded where the reason is not plain ASCII.
    pub(crate) const FALLBACK: HeaderName = HeaderName::from_static("skerry-fallback");
}

pub(crate) mod media {
    pub(crate) const JSON: &str = "application/json";
    pub(crate) const CBOR: &str = "application/cbor";
    /// One JSON value per line.
    pub(crate) const LINES: &str = "application/x-ndjson";
    /// A JSON merge patch (RFC 7396).
    pub(crate) const MERGE_PATCH: &str = "application/merge-patch+json";
    /// A problem document (RFC 9457).
    pub(crate) const PROBLEM: &str = "application/problem+json";
    /// The WebAssembly component of a plugin.
    pub(crate) const WASM: &str = "application/wasm";
}

/// Response to a write. The headers say more about the new version.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct WrittenBody {
    pub(crate) change: DocumentChange,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etag: Option<ETag>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) automerge_url: Option<String>,
}

impl From<&Written> for WrittenBody {
    fn from(written: &Written) -> Self {
        let stamp = written.stamp.as_ref();
        Self {
            change: written.change,
            etag: stamp.map(|stamp| stamp.etag.clone()),
            automerge_url: stamp.and_then(|stamp| stamp.automerge.as_ref()).map(AutomergeId::url),
        }
    }
}

/// Independent writes to one collection.
#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct BulkBody {
    /// A write names its document by the key, and each key appears only once. `check` is not allowed.
    #[schemars(length(max = BULK_WRITES_MAX))]
    pub(crate) write: Vec<WriteBody>,
}

/// The response to a bulk request.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct BulkResultsBody {
    /// One for each write, in the same order.
    pub(crate) results: Vec<BulkResultBody>,
}

/// The result of one write. It has either `change` or `problem`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct BulkResultBody {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) change: Option<DocumentChange>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) etag: Option<ETag>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) problem: Option<ProblemBody>,
}

impl From<Result<Written, Problem>> for BulkResultBody {
    fn from(result: Result<Written, Problem>) -> Self {
        match result {
            Ok(Written { change, stamp, .. }) => {
                Self { change: Some(change), etag: stamp.map(|stamp| stamp.etag), problem: None }
            }
            Err(problem) => Self { change: None, etag: None, problem: Some(ProblemBody::from(&problem)) },
        }
    }
}

/// A page of documents.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct PageBody {
    /// The documents, in the order of their keys.
    pub documents: Vec<ListedBody>,
    /// The cursor to request the next page with; `None` on the last page.
    pub cursor: Option<String>,
}

/// A document on a page.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ListedBody {
    /// The key of the document.
    pub key: DocumentKey,
    /// Its version.
    pub etag: ETag,
    /// The number of its open conflicts.
    pub conflicts: u32,
    /// The document as readers see it.
    pub value: Map<String, Value>,
}
