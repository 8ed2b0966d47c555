//! Groups: the request and its answer.
//!
//! The [`Answer`](crate::Answer) to a query with groups is a page whose only document is the [`Groups`]. So servers run it, and keep
//! it live, like any other query.

mod aggregation;
mod sum;
mod table;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use skerry_model::document::View;
use skerry_model::problem::Problem;
use skerry_model::request::{ETag, VersionState};

pub(crate) use self::aggregation::Aggregation;
pub(crate) use self::table::GroupTable;
use crate::{Find, Found, FoundPage, malformed};

/// A query that may ask for groups, from [`Find::group`]. Then `sort` and `limit` apply to the groups.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct GroupedFind {
    /// Chooses the documents.
    #[serde(flatten)]
    pub find: Find,
    /// Asks for groups instead of documents.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<Grouping>,
}

/// The fields to group by, and the values to compute for each group. The default is one group without values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, expecting = "an object")]
pub struct Grouping {
    /// Such as `shop`, `lines[].sku` or `$day(at)`.
    by: Vec<String>,
    /// For each name `"$count"`, or a path under `$sum`, `$avg`, `$min` or `$max`, such as `{"$sum": "price"}`.
    values: Map<String, Value>,
    /// The offset from UTC at which days begin, such as `+01:00`.
    #[serde(skip_serializing_if = "Option::is_none")]
    offset: Option<String>,
    /// The zone in which days and hours are counted, such as `Europe/Berlin`. It takes the place of `offset`.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_zone: Option<String>,
}

/// The answer to a query with `group`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Groups {
    /// Each has the fields of `by` and the values.
    pub groups: Vec<Map<String, Value>>,
    /// Whether there are more groups than `limit`.
    pub more: bool,
    /// By the name of a value, the number of inputs that were left out for their type.
    pub skipped: BTreeMap<String, u64>,
    /// False if an edge may lack matching documents.
    pub complete: bool,
}

impl Grouping {
    /// One group for each combination of values in these fields.
    #[must_use]
    pub fn by(fields: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { by: fields.into_iter().map(Into::into).collect(), ..Self::default() }
    }

    /// Lets days begin at this offset from UTC, such as `+01:00`.
    #[must_use]
    pub fn offset(self, offset: &str) -> Self {
        Self { offset: Some(offset.to_owned()), ..self }
    }

    /// Counts days and hours in a zone of the IANA database, such as `Europe/Berlin`, with its summer time.
    #[must_use]
    pub fn time_zone(self, name: &str) -> Self {
        Self { time_zone: Some(name.to_owned()), ..self }
    }

    /// Adds the number of documents, or of list elements, under a name.
    #[must_use]
    pub fn count(self, name: &str) -> Self {
        self.with(name, json!("$count"))
    }

    /// Adds the exact sum of the numbers at a path.
    #[must_use]
    pub fn sum(self, name: &str, path: &str) -> Self {
        self.with(name, json!({ "$sum": path }))
    }

    /// Adds the mean of the numbers at a path.
    #[must_use]
    pub fn avg(self, name: &str, path: &str) -> Self {
        self.with(name, json!({ "$avg": path }))
    }

    /// Adds the lowest value at a path.
    #[must_use]
    pub fn min(self, name: &str, path: &str) -> Self {
        self.with(name, json!({ "$min": path }))
    }

    /// Adds the highest value at a path.
    #[must_use]
    pub fn max(self, name: &str, path: &str) -> Self {
        self.with(name, json!({ "$max": path }))
    }

    fn with(mut self, name: &str, value: Value) -> Self {
        self.values.insert(name.to_owned(), value);
        self
    }
}

impl Groups {
    /// Reads the page that answers a query with groups.
    ///
    /// # Errors
    /// When the query asked for something else.
    pub fn of(page: &FoundPage) -> Result<Self, Problem> {
        serde_json::from_slice(Self::json_of(page)).map_err(|_| malformed("the query did not ask for groups"))
    }

    /// The same as JSON, in one line.
    #[must_use]
    pub fn json_of(page: &FoundPage) -> &[u8] {
        page.documents.first().map_or(&[], |found| found.view.bytes())
    }

    fn page(json: Vec<u8>, complete: bool) -> FoundPage {
        let (key, view) = ("groups".parse().expect("it is a key"), View::from_canonical(json.into()));
        let found = Found { key, etag: ETag(String::new()), conflicts: 0, state: VersionState::Committed, view };
        FoundPage { documents: vec![found], cursor: None, complete }
    }
}
