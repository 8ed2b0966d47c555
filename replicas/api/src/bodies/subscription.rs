//! The JSON of an edge's subscription.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_channel::selection::Selection;
use skerry_channel::subscription::{BadEntry, Subscription};
use skerry_model::problem::{Problem, ProblemKind};

/// Body of `GET` and `PUT /v1/sync/subscription` at an edge: `{"subscription": "all"}`, or a list of `COLLECTION` and
/// `COLLECTION/PREFIX`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[serde(expecting = "expected {\"subscription\": \"all\"}, or a list of \"COLLECTION\" and \"COLLECTION/PREFIX\"")]
pub struct SubscriptionBody {
    /// The documents that the edge holds.
    pub subscription: Holds,
}

/// The documents that an edge holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected \"all\", or a list of \"COLLECTION\" and \"COLLECTION/PREFIX\"")]
pub enum Holds {
    /// All documents, also those of collections created later.
    All(All),
    /// Only these collections, and parts of them: `orders/eu-` by the beginning of keys, `orders:status=open` by fields.
    Only(Vec<String>),
}

/// The word `all`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum All {
    /// `all`.
    #[serde(rename = "all")]
    All,
}

impl TryFrom<Holds> for Subscription {
    type Error = Problem;

    fn try_from(holds: Holds) -> Result<Self, Problem> {
        let malformed = |detail: String| Problem::new(ProblemKind::Malformed, detail);
        let Holds::Only(entries) = holds else { return Ok(Self::All) };
        let entries = entries.iter().map(|entry| entry.parse()).collect::<Result<_, BadEntry>>();
        Self::only(entries.map_err(|error| malformed(error.to_string()))?).map_err(|error| malformed(error.to_string()))
    }
}

impl From<Subscription> for SubscriptionBody {
    fn from(subscription: Subscription) -> Self {
        let subscription = match subscription {
            Subscription::All => Holds::All(All::All),
            Subscription::Only(entries) => Holds::Only(entries.iter().map(ToString::to_string).collect()),
        };
        Self { subscription }
    }
}

impl Holds {
    /// Unlike a [`Subscription`], this can have selectors.
    ///
    /// # Errors
    /// A problem if an entry is malformed, or there are too many.
    #[doc(hidden)]
    pub fn selection(self) -> Result<Selection, Problem> {
        let Self::Only(entries) = self else { return Ok(Subscription::All.into()) };
        Selection::parse(entries).map_err(|error| Problem::new(ProblemKind::Malformed, error.to_string()))
    }
}

impl SubscriptionBody {
    #[doc(hidden)]
    #[must_use]
    pub fn of(selection: &Selection) -> Self {
        Self { subscription: selection.entries().map_or(Holds::All(All::All), Holds::Only) }
    }
}
