//! The types for authors of merge policies. A state is a Rust value that operations change in place.

use std::collections::BTreeMap;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// The replica that received an operation, and the time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Context {
    /// The replica's id: its name, and behind `@` the cluster that it belongs to. No other replica has the same id, also
    /// after clusters were linked.
    pub origin: String,
    /// The run of sequence numbers, from 1. A replica's entry in a state replaces its entry of a lower incarnation.
    pub incarnation: u32,
    /// The number of the operation. It starts at 1 in each incarnation and increases, but may skip numbers.
    pub sequence: u64,
    /// The time in milliseconds since 1970, by the replica's clock as corrected by the core's.
    pub time: i64,
}

impl Context {
    /// The context of a replica's first operation, for tests.
    pub fn of(origin: impl Into<String>) -> Self {
        Self { origin: origin.into(), incarnation: 1, sequence: 1, time: 0 }
    }
}

/// The name of a replica, for people: the part of its id before `@`.
#[must_use]
pub fn name_of(id: &str) -> &str {
    id.split('@').next().unwrap_or(id)
}

/// Defines a kind of document whose states merge automatically (a join-semilattice).
///
/// States are stored as JSON, and two states with the same meaning must be the same JSON. So build them from numbers,
/// strings, `Vec`, `BTreeMap` and `BTreeSet`, never from `HashMap`. Merging must be commutative, associative and
/// idempotent. This is true for numbers and sets that only grow, for maps of them, and for structs of all these.
pub trait MergePolicy {
    /// The state. Its default value is the state of a document that nobody has written to yet.
    type State: Serialize + DeserializeOwned + Default;
    /// The type of the operations that clients send.
    type Operation: DeserializeOwned;

    /// The version of the state's encoding, from 1.
    const STATE_VERSION: u32 = 1;

    /// Applies an operation. Only the replica that received the operation calls this; all others merge the new state.
    /// Merging the old state into the new one must not change the new one.
    ///
    /// # Errors
    /// One sentence for the client, if the operation is refused.
    fn apply(state: &mut Self::State, operation: Self::Operation, context: &Context) -> Result<(), String>;

    /// Merges another state into this one, which then includes everything from both.
    fn merge(state: &mut Self::State, other: Self::State);

    /// What readers see: a JSON object.
    fn view(state: &Self::State) -> Value;

    /// Converts a state of an older encoding. Merging before and after the conversion must give the same result.
    ///
    /// # Errors
    /// One sentence, if there is no such version.
    fn migrate(from: u32, state: &[u8]) -> Result<Self::State, String> {
        let _ = state;
        Err(format!("there is no version {from} of this state"))
    }

    /// Returns a small state that gives `after` when it is merged with `before`. `after` is the result of one operation on
    /// `before`. Edges then send only this to the core. Without it they send the whole state, which costs more the more
    /// replicas have written to the document.
    fn delta(before: &Self::State, after: &Self::State) -> Option<Self::State> {
        let _ = (before, after);
        None
    }

    /// The amounts that only one replica may use, by the ids of these replicas. The core refuses an operation that
    /// increases the share of a replica that is unknown or was removed. A policy with shares returns `Some` for every
    /// state.
    fn shares(state: &Self::State) -> Option<BTreeMap<String, u64>> {
        let _ = state;
        None
    }

    /// Moves the share of an edge that will never write again to the core. Both are named by their ids. Merging the old
    /// state into the new one must not change the new one.
    fn reclaim(state: &mut Self::State, removed: &str, core: &str) {
        let _ = (state, removed, core);
    }

    /// 1 to 256 operations that `apply` accepts, on the empty state and one after another. The law check uses them.
    fn examples() -> Vec<Value>;
}
