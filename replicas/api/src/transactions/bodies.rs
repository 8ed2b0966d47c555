//! The JSON bodies of transactions, for both server and client.

use std::collections::BTreeMap;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use skerry_model::document;
use skerry_model::engine::Write;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, Conditions, DocumentChange, ETag, Match, WriteRequest};
use skerry_model::transaction::{Action, Committed, CommittedDocument, Transaction};

use crate::bodies::push_json;
use crate::limits::{BASE_BYTES_MAX, LOCKED_AT_ONCE_MAX};

/// A transaction in one request. A document is named as `COLLECTION/KEY`, and only once.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransactionBody {
    /// The documents that the answer contains.
    #[serde(default)]
    pub read: Vec<String>,
    /// The writes and conditions.
    #[serde(default)]
    pub write: Vec<WriteBody>,
}

/// One write or condition. Exactly one of `put`, `patch`, `delete`, `operate` and `check` names its document.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WriteBody {
    /// The document is created or replaced with `value`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub put: Option<String>,
    /// `value` is a JSON merge patch (RFC 7396) for the document.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub patch: Option<String>,
    /// The document is deleted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delete: Option<String>,
    /// `value` is an operation that the policy of the collection defines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operate: Option<String>,
    /// The document stays as it is, but must meet the conditions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    /// The document, the patch or the operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Value>,
    /// The ETag that the document must have, or `*` if it only must exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub if_match: Option<String>,
    /// An ETag that the document must not have, or `*` if it must not exist.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub if_none_match: Option<String>,
    /// The ETag of the version that the writer saw. The write is merged with all changes since that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub base: Option<String>,
}

impl TryFrom<TransactionBody> for Transaction {
    type Error = Problem;

    fn try_from(TransactionBody { read, write }: TransactionBody) -> Result<Self, Problem> {
        let reads = addresses("read", read).map(|address| Ok((address?, Action::Read)));
        let writes = write.into_iter().enumerate();
        let writes = writes.map(|(at, write)| write.action().map_err(|problem| problem.about(format!("write[{at}]"))));
        Self::new(reads.chain(writes).collect::<Result<_, _>>()?)
    }
}

/// Parses the names in a field. A problem says which one is wrong.
pub(super) fn addresses(field: &str, names: Vec<String>) -> impl Iterator<Item = Result<Address, Problem>> {
    let parse = move |(at, name): (usize, String)| {
        name.parse::<Address>().map_err(|error| Problem::from(error).about(format!("{field}[{at}]")))
    };
    names.into_iter().enumerate().map(parse)
}

impl WriteBody {
    /// The name `N` is an address in a transaction, and a key in a bulk request.
    pub(crate) fn action<N: FromStr<Err: Into<Problem>>>(self) -> Result<(N, Action), Problem> {
        let parsed = |name: String| -> Result<N, Problem> { name.parse::<N>().map_err(Into::into) };
        let Self { put, patch, delete, operate, check, value, if_match, if_none_match, base } = self;
        let if_none_match = if_none_match.as_deref().map(excluded).transpose()?;
        let conditions = Conditions { if_match: if_match.map(versions), if_none_match };
        let (name, write) = match ((put, patch, delete, operate, check), value) {
            ((Some(name), None, None, None, None), Some(value)) => (name, Write::Put(document::check(value)?)),
            ((None, Some(name), None, None, None), Some(value)) => {
                (name, Write::Patch(Value::Object(document::check(value)?)))
            }
            ((None, None, Some(name), None, None), None) => (name, Write::Delete),
            ((None, None, None, Some(name), None), Some(value)) => {
                document::check_value(&value, &mut Vec::new())?;
                (name, Write::Operation(value))
            }
            ((None, None, None, None, Some(name)), None) if conditions != Conditions::default() && base.is_none() => {
                return Ok((parsed(name)?, Action::Check(conditions)));
            }
            (
                (Some(_), None, None, None, None)
                | (None, Some(_), None, None, None)
                | (None, None, None, Some(_), None),
                None,
            ) => {
                return Err(Problem::new(ProblemKind::Malformed, "put, patch and operate need a value"));
            }
            _ => {
                let detail = "name one document: under put, patch or operate with a value, under delete without one, \
                              or under check with only if_match or if_none_match";
                return Err(Problem::new(ProblemKind::Malformed, detail));
            }
        };
        let base = base.as_deref().map(base_version).transpose()?;
        Ok((parsed(name)?, Action::Write(WriteRequest { write, base, conditions })))
    }
}

/// Parses `if_none_match`, which compares weakly as in HTTP. Refuses one that would always hold, such as a list.
fn excluded(text: &str) -> Result<Match, Problem> {
    let tag = text.strip_prefix("W/").unwrap_or(text).trim_matches('"');
    if text == "*" || !(tag.is_empty() || tag.contains(['"', ',', '*']) || tag.contains(char::is_whitespace)) {
        return Ok(versions(tag.to_owned()));
    }
    Err(Problem::new(ProblemKind::Malformed, "if_none_match must be one ETag, or * alone"))
}

fn versions(text: String) -> Match {
    if text == "*" { Match::Any } else { Match::Tags(vec![ETag(strong(&text).trim_matches('"').to_owned())]) }
}

/// A tag that a compressing proxy has made weak still names its version. Only the header `If-Match` may not accept it.
fn strong(tag: &str) -> &str {
    tag.strip_prefix("W/").unwrap_or(tag)
}

/// Parses the ETag that a write names as its base, with or without quotes.
pub(crate) fn base_version(base: &str) -> Result<ETag, Problem> {
    let tag = strong(base).strip_prefix('"').and_then(|base| base.strip_suffix('"')).unwrap_or(base);
    if tag.is_empty() || tag.len() > BASE_BYTES_MAX {
        let detail = format!("base is {} bytes long, but an ETag has 1 to {BASE_BYTES_MAX} bytes", tag.len());
        return Err(Problem::new(ProblemKind::Malformed, detail));
    }
    Ok(ETag(tag.to_owned()))
}

/// The answer to a transaction that has committed.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CommittedBody {
    /// `TIMELINE.SCN`. All new versions have this SCN. A read that names it as `min_scn` sees the transaction. Empty at
    /// an edge.
    pub scn: String,
    /// All documents of the transaction, by `COLLECTION/KEY`.
    pub documents: BTreeMap<String, DocumentBody>,
}

/// The result of a transaction in one request.
#[cfg(feature = "http")]
#[derive(JsonSchema)]
#[expect(dead_code, reason = "it describes the JSON that `CommittedBody::json_with` writes")]
pub(crate) struct TransactionResult {
    #[serde(flatten)]
    committed: CommittedBody,
    /// Only at an edge, and only if it is `false`: the documents that were read may be of several moments of the core.
    complete: Option<bool>,
}

impl CommittedBody {
    /// The JSON of this body. The stored bytes of each document are copied without parsing them.
    #[must_use]
    pub fn json_of(committed: &Committed) -> Vec<u8> {
        Self::json_with(committed, true)
    }

    /// The same, with `"complete": false` if an edge says so.
    #[doc(hidden)]
    #[must_use]
    pub fn json_with(Committed { scn, documents }: &Committed, is_complete: bool) -> Vec<u8> {
        let mut body = b"{\"scn\":".to_vec();
        push_json(&mut body, scn);
        body.extend_from_slice(b",\"documents\":{");
        for (position, (at, CommittedDocument { stamp, change, view })) in documents.iter().enumerate() {
            if position > 0 {
                body.push(b',');
            }
            push_json(&mut body, &at.to_string());
            body.extend_from_slice(b":{\"etag\":");
            push_json(&mut body, &stamp.as_ref().map(|stamp| &stamp.etag));
            if let Some(change) = change {
                body.extend_from_slice(b",\"change\":");
                push_json(&mut body, change);
            }
            if let Some(view) = view {
                body.extend_from_slice(b",\"value\":");
                body.extend_from_slice(view.bytes());
            }
            body.push(b'}');
        }
        body.extend_from_slice(if is_complete { b"}}" } else { b"},\"complete\":false}" });
        body
    }
}

/// A document after its transaction.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DocumentBody {
    /// `null` if the document does not exist.
    pub etag: Option<ETag>,
    /// Only for a document that was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub change: Option<DocumentChange>,
    /// Only for a document that is named under `read` and exists.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value: Option<Map<String, Value>>,
}

/// The options of a transaction in several requests.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BeginBody {
    /// Whether others wait to write the documents that the transaction has used, until it ends.
    #[serde(default)]
    pub lock: bool,
    /// Documents that the transaction will use, each as `COLLECTION/KEY`. It locks them all with its first lock, in an
    /// order that causes no deadlock.
    #[serde(default)]
    #[schemars(length(max = LOCKED_AT_ONCE_MAX))]
    pub documents: Vec<String>,
    /// For a transaction that begins again: the milliseconds since its first run began. An older transaction gets a lock
    /// first, and wins a deadlock.
    #[serde(default)]
    pub age_ms: u32,
}

/// A transaction that has begun.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BegunBody {
    /// Its id, for `?transaction=` and for its commit.
    pub transaction: String,
}
