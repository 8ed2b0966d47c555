//! The bodies for erasure, expiry and sizes, and the rule that says when a document has expired.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Moment;
use skerry_model::{CollectionName, DocumentKey, IndexName};
use skerry_query::{ExpiryTimes, WrittenTime, field_names};

/// RFC 3339 lets a local time be almost a day ahead of UTC.
const OFFSET_MAX: SignedDuration = SignedDuration::from_hours(24);
/// The times that [`ExpiryTimes::OnlyUtc`] reads, and all that have an offset.
const UTC_PATTERN: &str = r"^.{10}T..:..:.*(Z|\+00:00)$";
const OFFSET_PATTERN: &str = r"^\d{4}-\d\d-\d\d[Tt ]\d.*([Zz]|[+-]\d\d(:?\d\d)?)$";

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
    /// How many overdue documents stay because their time is not written in UTC. Only an expiry from release 0.4 skips those, until
    /// it is set again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub skipped: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExpiryRule {
    /// The path of a field with an RFC 3339 time, such as `closed.at`. Other values never expire.
    pub field: String,
    pub after_seconds: u64,
    /// Whether a document also expires while a resolver's question about it is open.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub even_with_questions: bool,
}

/// An [`ExpiryRule`] at one moment.
pub struct Deadline {
    field: String,
    names: Vec<String>,
    /// Documents with this time or an earlier one have expired.
    latest: Timestamp,
}

impl ExpiryRule {
    /// The rule at a time in milliseconds since 1970.
    pub fn at(&self, now_ms: u64) -> Result<Deadline, Problem> {
        let Self { field, after_seconds, even_with_questions: _ } = self;
        // An index and a sort order give these characters another meaning.
        let names = field_names(field).ok().filter(|_| !field.starts_with(['-', '+']) && !field.contains(['[', '\\']));
        let names = names.ok_or_else(|| {
            Problem::new(ProblemKind::Malformed, format!("{field:?} is not the path of one field, such as closed.at"))
        })?;
        let latest = i64::try_from(i128::from(now_ms) - i128::from(*after_seconds) * 1_000).unwrap_or(i64::MIN);
        Ok(Deadline {
            field: field.clone(),
            names,
            latest: Timestamp::from_millisecond(latest).unwrap_or(Timestamp::MIN),
        })
    }
}

impl Deadline {
    /// A filter that all expired times in UTC and west of it meet. Within a second, texts do not sort like times.
    #[must_use]
    pub fn filter(&self) -> Value {
        self.up_to(self.latest)
    }

    /// A filter that all expired times meet, and those of one more day.
    #[must_use]
    pub fn filter_ahead(&self) -> Value {
        self.up_to(self.latest.checked_add(OFFSET_MAX).unwrap_or(Timestamp::MAX))
    }

    /// A filter for the times that look expired, and that [`ExpiryTimes::OnlyUtc`] skips.
    #[must_use]
    pub fn filter_skipped(&self) -> Value {
        let matching = |pattern| json!({ &self.field: { "$regex": pattern } });
        json!({ "$and": [self.filter(), matching(OFFSET_PATTERN)], "$nor": [matching(UTC_PATTERN)] })
    }

    /// `None` if the document has no such time there.
    #[must_use]
    pub fn has_passed(&self, view: &View, times: ExpiryTimes) -> Option<bool> {
        let document = Value::Object(view.object().ok()?);
        let text = self.names.iter().try_fold(&document, |value, name| value.get(name))?.as_str()?;
        let time = WrittenTime::parse(text)?.instant().filter(|_| times == ExpiryTimes::AnyOffset || is_utc(text))?;
        Some(time <= self.latest)
    }

    fn up_to(&self, last: Timestamp) -> Value {
        json!({ &self.field: { "$gte": "0", "$lte": format!("{last:.0}") } })
    }
}

/// Whether a time matches [`UTC_PATTERN`].
fn is_utc(time: &str) -> bool {
    let has_seconds = matches!(time.as_bytes().get(10..), Some([b'T', _, _, b':', _, _, b':', ..]));
    has_seconds && (time.ends_with('Z') || time.ends_with("+00:00"))
}

#[cfg(test)]
mod tests {
    use skerry_query::{Find, Query};

    use super::*;

    #[test]
    fn each_time_of_rfc_3339_expires_and_none_early() {
        let now = "2027-01-01T10:00:30.5Z".parse::<Timestamp>().unwrap().as_millisecond().cast_unsigned();
        let deadline = ExpiryRule { field: "closed.at".to_owned(), after_seconds: 30, even_with_questions: false }
            .at(now)
            .unwrap();
        for (at, expected, is_utc) in [
            (json!("2027-01-01T10:00:00Z"), Some(true), true),
            (json!("2027-01-01T10:00:00.500Z"), Some(true), true),
            (json!("2027-01-01T10:00:00.499999+00:00"), Some(true), true),
            (json!("2027-01-01T10:00:00.501Z"), Some(false), true),
            (json!("2016-12-31T23:59:60Z"), Some(true), true),
            (json!("2020-01-01T10:00:00+01:00"), Some(true), false),
            (json!("2020-01-01 10:00:00-00:00"), Some(true), false),
            (json!("2027-01-01t10:00:00z"), Some(true), false),
            (json!("2027-01-02T00:00:00+14:00"), Some(true), false),
            (json!("2027-01-01T12:00:01+02:00"), Some(false), false),
            (json!("2027-01-01T05:00:01-05:00"), Some(false), false),
            (json!("2020-01-01T10:00:00"), None, false),
            (json!("2020-02-30T10:00:00Z"), None, false),
            (json!("2020-01-01"), None, false),
            (json!(["2020-01-01T10:00:00Z"]), None, false),
            (json!(1_600_000_000), None, false),
        ] {
            let view = View::of(json!({ "closed": { "at": at } }).as_object().unwrap()).unwrap();
            let meets = |filter| {
                Query::new(&"c".parse().unwrap(), &Find::matching(filter))
                    .unwrap()
                    .matches(&"k".parse().unwrap(), &view)
            };
            assert_eq!(deadline.has_passed(&view, ExpiryTimes::AnyOffset), expected, "{at}");
            assert_eq!(deadline.has_passed(&view, ExpiryTimes::OnlyUtc), expected.filter(|_| is_utc), "{at}");
            let filter = if is_utc { deadline.filter() } else { deadline.filter_ahead() };
            assert!(expected != Some(true) || meets(filter), "no query finds {at}");
            assert_eq!(
                meets(deadline.filter_skipped()),
                expected.is_some() && !is_utc && meets(deadline.filter()),
                "{at}"
            );
        }
    }
}
