//! The bodies for erasure, expiry and sizes, and the rule that says when a document has expired.

use std::collections::BTreeSet;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Moment;
use skerry_model::{CollectionName, DocumentKey, IndexName};

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ErasedKeys {
    pub keys: Vec<DocumentKey>,
}

/// One of the collections that have had a name.
#[derive(Debug, Clone, Copy)]
pub enum Incarnation<'a> {
    /// The present one, or else the last.
    Present,
    AsOf(&'a Moment),
    /// One that was born at this SCN, perhaps in another cluster.
    Born(&'a str),
}

/// All [`ErasedPage`]s of a collection.
#[derive(Debug, Clone)]
pub struct ErasedKeySet {
    pub born: String,
    pub keys: BTreeSet<DocumentKey>,
}

/// Keys whose erasures apply to one collection.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErasedPage {
    /// The SCN at which that collection, or its original, was created.
    pub born: String,
    pub keys: Vec<DocumentKey>,
    /// For the next request. Missing at the end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ErasureStatus {
    /// The last erasures, the newest first.
    pub erased: Vec<ErasedDocument>,
    /// Where the content of these or of earlier ones may remain.
    pub copies: Vec<RemainingCopy>,
    /// The edges that `copies` leaves out, because they are too many.
    pub further_edges: usize,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct ErasedDocument {
    pub collection: CollectionName,
    pub key: DocumentKey,
    pub history_only: bool,
    /// In milliseconds since 1970.
    pub time: i64,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct RemainingCopy {
    pub kind: Holder,
    pub name: String,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Holder {
    Node,
    Archive,
    /// The store of attachments.
    Store,
    Cluster,
    Edge,
}

impl RemainingCopy {
    #[must_use]
    pub fn new(kind: Holder, name: String, reason: &str) -> Self {
        Self { kind, name, reason: reason.to_owned() }
    }
}

/// All bytes are counted before compression, without histories.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct CollectionSize {
    pub name: CollectionName,
    pub documents: u64,
    pub bytes: u64,
    pub indexes: Vec<IndexSize>,
}

#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct IndexSize {
    pub name: IndexName,
    pub entries: u64,
    pub bytes: u64,
}

#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct ExpiryStatus {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expiry: Option<ExpiryRule>,
    /// Why nothing is deleted at the moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<String>,
    /// How many documents have passed their time, and wait for a person. Those with a resolver's question stay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpiryRule {
    /// The path of a field with an RFC 3339 time in UTC, such as `closed.at`. Other values never expire.
    pub field: String,
    pub after_seconds: u64,
    /// Whether a document also expires while a resolver's question about it is open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub even_with_questions: bool,
}

/// An [`ExpiryRule`] at one moment.
pub struct Deadline {
    field: String,
    /// Documents with this time or an earlier one have expired.
    latest: Timestamp,
}

impl ExpiryRule {
    /// The rule at a time in milliseconds since 1970.
    pub fn at(&self, now_ms: u64) -> Result<Deadline, Problem> {
        let Self { field, after_seconds, even_with_questions: _ } = self;
        if field.starts_with(['$', '-', '+']) || field.contains(['[', '\\']) || field.split('.').any(str::is_empty) {
            return Err(Problem::new(
                ProblemKind::Malformed,
                format!("{field:?} is not the path of one field, such as closed.at"),
            ));
        }
        let latest = i64::try_from(i128::from(now_ms) - i128::from(*after_seconds) * 1_000).unwrap_or(i64::MIN);
        Ok(Deadline { field: field.clone(), latest: Timestamp::from_millisecond(latest).unwrap_or(Timestamp::MIN) })
    }
}

impl Deadline {
    /// A condition of a query that all expired times meet. Within a second, texts do not sort like times.
    #[must_use]
    pub fn range(&self) -> Value {
        json!({ "$gte": "0", "$lte": format!("{:.0}", self.latest) })
    }

    /// `None` if the document has no time in UTC there.
    #[must_use]
    pub fn has_passed(&self, view: &View) -> Option<bool> {
        let document = Value::Object(view.object().ok()?);
        let text = self.field.split('.').try_fold(&document, |value, name| value.get(name))?.as_str()?;
        let has_seconds =
            matches!(text.as_bytes(), [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', ..]);
        let time: Timestamp =
            text.parse().ok().filter(|_| has_seconds && (text.ends_with('Z') || text.ends_with("+00:00")))?;
        Some(time <= self.latest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_time_in_utc_expires_and_none_early() {
        let now = "2027-01-01T10:00:30.5Z".parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        let deadline = ExpiryRule { field: "closed.at".to_owned(), after_seconds: 30, even_with_questions: false }
            .at(now)
            .unwrap();
        for (at, expected) in [
            (json!("2027-01-01T10:00:00Z"), Some(true)),
            (json!("2027-01-01T10:00:00.500Z"), Some(true)),
            (json!("2027-01-01T10:00:00.499999+00:00"), Some(true)),
            (json!("2027-01-01T10:00:00.501Z"), Some(false)),
            (json!("2020-01-01T10:00:00+01:00"), None),
            (json!("2020-01-01T10:00:00"), None),
            (json!("2020-02-30T10:00:00Z"), None),
            (json!("2020-01-01"), None),
            (json!(["2020-01-01T10:00:00Z"]), None),
            (json!(1_600_000_000), None),
        ] {
            let view = View::of(json!({ "closed": { "at": at } }).as_object().unwrap()).unwrap();
            assert_eq!(deadline.has_passed(&view), expected, "{at}");
            assert!(expected != Some(true) || at.as_str() <= deadline.range()["$lte"].as_str(), "no query finds {at}");
        }
    }
}
