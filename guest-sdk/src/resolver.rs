//! The types for authors of resolvers. JSON values are parsed, and there are functions for common decisions.

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// Decides what readers see of fields that several writers have changed concurrently.
pub trait Resolver {
    /// Which conflicts the resolver decides, and whether it needs ancestors. Called once per version of the plugin.
    fn wants() -> Wants;

    /// Decides all conflicts of one document at once. They come in the order of their paths.
    ///
    /// A resolver that wants ancestors may be called several times for one conflict, if the writers saw different values.
    /// Each call then has two candidates, the result so far and one more write, and the ancestor of that write.
    ///
    /// # Errors
    /// One sentence for readers, if it cannot decide. The conflicts stay open, and readers see the built-in order.
    fn resolve(conflicts: &[Conflict]) -> Result<Resolution, String>;
}

/// What a resolver asks for.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Wants {
    /// Whether each conflict should have its ancestor.
    pub ancestor: bool,
    /// JSON Pointers (RFC 6901) of the fields that the resolver decides, each with everything below it. An empty list
    /// means every field. The built-in order decides conflicts in other fields. The step `*` matches any one field name
    /// or list index, as in `/lines/*/qty`.
    pub paths: Vec<String>,
}

impl Wants {
    /// Asks for the conflicts in every field.
    #[must_use]
    pub fn everything() -> Self {
        Self::default()
    }

    /// Asks for the conflicts in these top-level fields and everything below them.
    pub fn fields<S: AsRef<str>>(names: impl IntoIterator<Item = S>) -> Self {
        let pointer = |name: S| format!("/{}", name.as_ref().replace('~', "~0").replace('/', "~1"));
        Self { ancestor: false, paths: names.into_iter().map(pointer).collect() }
    }

    /// Also asks for the ancestor of each conflict.
    #[must_use]
    pub fn with_ancestor(self) -> Self {
        Self { ancestor: true, ..self }
    }
}

/// The value of one writer in a conflict.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Candidate {
    /// The JSON value.
    pub value: Value,
    /// The id of the replica that wrote the value. For an Automerge client, its actor in hexadecimal.
    pub origin: String,
    /// The number of the change among the changes of its Automerge actor to this document, from 1.
    pub sequence: u64,
    /// The time of the write, in milliseconds since 1970. Two candidates may have the same time.
    pub time: i64,
}

/// A field of a document that several writers have changed concurrently. `skerry plugin try` reads it as JSON.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Conflict {
    /// The field, as a JSON Pointer (RFC 6901).
    pub path: String,
    /// The value that all candidates replaced. `None` if the resolver did not ask for it, or if several writers created
    /// the field. In JSON, `null` is an ancestor with the value null; without an ancestor the field is missing.
    #[serde(default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub ancestor: Option<Value>,
    /// The written values, at least two, in the same order on every replica.
    pub candidates: Vec<Candidate>,
}

impl Conflict {
    /// Creates a conflict without candidates, for tests.
    pub fn at(path: impl Into<String>) -> Self {
        Self { path: path.into(), ancestor: None, candidates: Vec::new() }
    }

    /// Sets the ancestor, for tests.
    #[must_use]
    pub fn ancestor(mut self, value: impl Into<Value>) -> Self {
        self.ancestor = Some(value.into());
        self
    }

    /// Adds a candidate, for tests. Its sequence number is 1, and its time is 1 ms after that of the last candidate.
    #[must_use]
    pub fn candidate(mut self, origin: impl Into<String>, value: impl Into<Value>) -> Self {
        let time = self.candidates.last().map_or(0, |last| last.time.saturating_add(1));
        self.candidates.push(Candidate { value: value.into(), origin: origin.into(), sequence: 1, time });
        self
    }

    /// The values of all candidates, or `None` if one of them is not an integer.
    #[must_use]
    pub fn integers(&self) -> Option<Vec<i64>> {
        self.candidates.iter().map(|candidate| candidate.value.as_i64()).collect()
    }

    /// Chooses the candidate with the latest time. If several have this time, it chooses the one whose origin sorts
    /// last, so the order of the candidates does not matter.
    ///
    /// # Panics
    /// If there are no candidates. Skerry always passes at least two.
    #[must_use]
    pub fn latest(&self) -> Choice {
        let order = |candidate: &Candidate| (candidate.time, candidate.origin.clone(), candidate.sequence);
        let latest = self.candidates.iter().enumerate().max_by_key(|(_, candidate)| order(candidate));
        let (at, _) = latest.expect("a conflict has at least two candidates");
        Choice::Candidate(u32::try_from(at).expect("the host hands in fewer than 2^32 candidates"))
    }
}

/// Reads a field that is present as `Some`, even if its value is null.
fn present<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(deserializer).map(Some)
}

/// The decision about one conflict.
#[derive(Debug, Clone, PartialEq)]
pub enum Choice {
    /// The candidate with this index, counted from 0.
    Candidate(u32),
    /// A new value.
    Value(Value),
    /// No value: the field is left out of the view.
    Remove,
}

impl Choice {
    /// Chooses a new value.
    pub fn value(value: impl Into<Value>) -> Self {
        Self::Value(value.into())
    }
}

impl From<Value> for Choice {
    fn from(value: Value) -> Self {
        Self::Value(value)
    }
}

/// An extra field at the top level of the view, which tells readers about the decision.
#[derive(Debug, Clone, PartialEq)]
pub struct Note {
    /// The name of the field: 1 to 64 bytes, without `/`. A note never replaces a field of the document.
    pub name: String,
    /// The value of the field.
    pub value: Value,
}

/// The decision about all conflicts of one document. An iterator of choices can be collected into a resolution.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Resolution {
    /// One choice for each conflict, in the same order.
    pub choices: Vec<Choice>,
    /// At most 32 notes, each with a different name.
    pub notes: Vec<Note>,
}

impl Resolution {
    /// Adds a note.
    #[must_use]
    pub fn note(mut self, name: impl Into<String>, value: impl Into<Value>) -> Self {
        self.notes.push(Note { name: name.into(), value: value.into() });
        self
    }
}

impl FromIterator<Choice> for Resolution {
    fn from_iter<I: IntoIterator<Item = Choice>>(choices: I) -> Self {
        Self { choices: choices.into_iter().collect(), notes: Vec::new() }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn wants_name_fields_as_pointers() {
        assert_eq!(Wants::fields(["remaining", "a/b~c"]).paths, ["/remaining", "/a~1b~0c"]);
        assert!(Wants::everything().paths.is_empty());
        assert!(Wants::everything().with_ancestor().ancestor);
    }

    #[test]
    fn of_equal_times_the_last_origin_is_the_latest() {
        let mut conflict = Conflict::at("/a").candidate("b", 1).candidate("c", 2).candidate("a", 3);
        assert_eq!(conflict.latest(), Choice::Candidate(2));
        conflict.candidates[0].time = 9;
        assert_eq!(conflict.latest(), Choice::Candidate(0));
        conflict.candidates[1].time = 9;
        assert_eq!(conflict.latest(), Choice::Candidate(1));
        conflict.candidates.reverse();
        assert_eq!(conflict.latest(), Choice::Candidate(1));
    }

    #[test]
    fn integers_needs_every_candidate_to_be_an_integer() {
        let conflict = Conflict::at("/a").candidate("one", 1).candidate("two", -2);
        assert_eq!(conflict.integers(), Some(vec![1, -2]));
        assert_eq!(conflict.candidate("three", 1.5).integers(), None);
    }

    #[track_caller]
    fn check_json(text: Value, expected: &Conflict) {
        assert_eq!(&serde_json::from_value::<Conflict>(text.clone()).unwrap(), expected);
        assert_eq!(serde_json::to_value(expected).unwrap(), text);
    }

    #[test]
    fn conflicts_are_read_from_json() {
        let written = json!([{"value": 4, "origin": "till-1", "sequence": 1, "time": 0}]);
        let conflict = Conflict::at("/a").candidate("till-1", 4);
        check_json(json!({"path": "/a", "candidates": written}), &conflict);
        check_json(json!({"path": "/a", "ancestor": null, "candidates": written}), &conflict.ancestor(json!(null)));
    }
}
