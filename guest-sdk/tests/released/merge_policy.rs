//! Keeps the largest number that anybody has set, and the replica that set it.

use skerry_guest::serde::{Deserialize, Serialize};
use skerry_guest::{Context, MergePolicy, Value, json};

struct Plugin;

/// Records are ordered by number, then by replica. So merging always keeps the same one of two records.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(crate = "skerry_guest::serde")]
struct Record {
    number: u32,
    by: String,
}

/// The operation that clients send: `{"set": 5}`.
#[derive(Debug, Deserialize)]
#[serde(crate = "skerry_guest::serde")]
struct Set {
    set: u32,
}

impl MergePolicy for Plugin {
    type State = Option<Record>;
    type Operation = Set;

    fn apply(largest: &mut Option<Record>, Set { set: number }: Set, context: &Context) -> Result<(), String> {
        let record = Record { number, by: context.origin.clone() };
        Self::merge(largest, Some(record));
        Ok(())
    }

    fn merge(largest: &mut Option<Record>, other: Option<Record>) {
        if other > *largest {
            *largest = other;
        }
    }

    fn view(largest: &Option<Record>) -> Value {
        json!({ "largest": largest.as_ref().map(|record| record.number), "by": largest.as_ref().map(|record| &record.by) })
    }

    fn examples() -> Vec<Value> {
        vec![json!({ "set": 3 }), json!({ "set": 5 })]
    }
}

skerry_guest::merge_policy!(Plugin);
skerry_guest::laws!(merge_policy Plugin);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_largest_number_is_kept() {
        let mut largest = None;
        for (set, by) in [(3, "ann"), (5, "bo"), (4, "ann")] {
            Plugin::apply(&mut largest, Set { set }, &Context::of(by)).unwrap();
        }
        assert_eq!(Plugin::view(&largest), json!({ "largest": 5, "by": "bo" }));
    }
}
