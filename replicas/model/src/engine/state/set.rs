//! The policy `set`: a set of JSON values in which an addition wins over a concurrent removal (observed-remove set
//! without tombstones; Bieniusa et al. 2012). The operations are `{"add": VALUE}` and `{"remove": VALUE}`. Readers see
//! `{"items": [...]}`, ordered by the items' canonical JSON.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::delta::{decode, encode};
use super::seen::{Dot, VersionVector};
use crate::document;
use crate::ids::{PluginDigest, Writer};
use crate::policy::{MergePolicy, OperationContext, PluginError, Subtraction, refused};

/// The merge policy of `set`.
#[derive(Debug, Clone, Copy)]
pub struct Set;

/// The state of a set. `seen` has all additions that the state knows. `standing` has those that were not removed, by
/// the canonical JSON of the added value. So an addition that the state knows and that is not in `standing` was removed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Items {
    seen: VersionVector,
    standing: BTreeMap<String, BTreeSet<(Writer, Dot)>>,
    /// Further additions that the state knows. Only the state of a single operation has any, since it does not know what
    /// was added before.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    single: BTreeSet<(Writer, Dot)>,
}

impl Items {
    fn knows(&self, addition: &(Writer, Dot)) -> bool {
        self.seen.has(&addition.0, addition.1) || self.single.contains(addition)
    }

    /// The additions that either state knows.
    fn known_to_both(&self, other: &Self) -> (VersionVector, BTreeSet<(Writer, Dot)>) {
        let (mut seen, mut single) = (self.seen.join(&other.seen), BTreeSet::new());
        for (writer, dot) in self.single.union(&other.single) {
            if seen.has(writer, *dot) {
                continue;
            }
            if *dot == Dot::after(seen.of(writer), dot.incarnation) {
                seen.add(writer, *dot);
            } else {
                single.insert((writer.clone(), *dot));
            }
        }
        (seen, single)
    }

    /// The additions of a value that remain after merging two states: those in both, and those that the other state has
    /// not seen.
    fn join(&self, other: &Self, text: &str) -> BTreeSet<(Writer, Dot)> {
        let none = BTreeSet::new();
        let (mine, theirs) = (self.standing.get(text).unwrap_or(&none), other.standing.get(text).unwrap_or(&none));
        fn unseen(by: &Items) -> impl Fn(&&(Writer, Dot)) -> bool + '_ {
            move |addition| !by.knows(addition)
        }
        let both = mine.intersection(theirs);
        let new = mine.iter().filter(unseen(other)).chain(theirs.iter().filter(unseen(self)));
        both.chain(new).cloned().collect()
    }
}

fn items(state: &Bytes) -> Result<Items, PluginError> {
    decode("the set", state).map_err(|error| refused(error.to_string()))
}

/// An operation, with the canonical JSON of its value.
enum Operation {
    Add(String),
    Remove(String),
}

fn operation(operation: &Value) -> Result<Operation, PluginError> {
    let field = operation.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.iter().next());
    let text = |value| serde_json_canonicalizer::to_string(value).map_err(|error| refused(error.to_string()));
    match field {
        Some((name, value)) if name == "add" => Ok(Operation::Add(text(value)?)),
        Some((name, value)) if name == "remove" => Ok(Operation::Remove(text(value)?)),
        _ => Err(refused(r#"a set takes {"add": VALUE} or {"remove": VALUE}"#.to_owned())),
    }
}

/// One addition of an item to a set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Addition {
    /// As canonical JSON.
    pub(super) item: String,
    pub(super) by: (Writer, Dot),
}

/// The additions that were not removed, by their items.
pub(super) fn standing(state: &Bytes) -> Result<BTreeMap<String, BTreeSet<(Writer, Dot)>>, PluginError> {
    Ok(items(state)?.standing)
}

impl MergePolicy for Set {
    fn digest(&self) -> Option<PluginDigest> {
        None
    }

    fn state_version(&self) -> u32 {
        1
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        Ok(encode(&Items::default()))
    }

    fn apply(&self, state: &Bytes, wanted: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let mut items = items(state)?;
        match operation(wanted)? {
            Operation::Add(text) => {
                let dot = Dot::after(items.seen.of(context.origin), context.incarnation);
                items.seen.add(context.origin, dot);
                items.standing.insert(text, BTreeSet::from([(context.origin.clone(), dot)]));
            }
            Operation::Remove(text) => drop(items.standing.remove(&text)),
        }
        Ok(encode(&items))
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        let (a, b) = (items(a)?, items(b)?);
        let texts: BTreeSet<&String> = a.standing.keys().chain(b.standing.keys()).collect();
        let standing = texts.into_iter().map(|text| (text.clone(), a.join(&b, text)));
        let standing = standing.filter(|(_, additions)| !additions.is_empty()).collect();
        let (seen, single) = a.known_to_both(&b);
        Ok(encode(&Items { seen, standing, single }))
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        let items = items(state)?;
        let values = items.standing.keys().map(|text| serde_json::from_str(text));
        let values: Result<Vec<Value>, _> = values.collect();
        let values = values.map_err(|error| refused(format!("an item of the set is not JSON: {error}")))?;
        Ok(Map::from_iter([("items".to_owned(), values.into())]))
    }

    fn migrate(&self, from: u32, _state: &Bytes) -> Result<Bytes, PluginError> {
        Err(refused(format!("a set's state has no version {from}")))
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        let (before, after, none) = (items(before)?, items(after)?, BTreeSet::new());
        let mut delta = Items::default();
        for text in before.standing.keys().chain(after.standing.keys()) {
            let [old, new] = [&before, &after].map(|items| items.standing.get(text).unwrap_or(&none));
            if old != new {
                delta.single.extend(old.symmetric_difference(new).cloned());
                delta.standing.insert(text.clone(), new.difference(old).cloned().collect());
            }
        }
        delta.standing.retain(|_, additions| !additions.is_empty());
        Ok(Some(encode(&delta)))
    }

    fn renewed(&self, state: &Bytes, core: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let mut renewed = Items::default();
        for text in items(state)?.standing.into_keys() {
            let dot = Dot::after(renewed.seen.of(core.origin), core.incarnation);
            renewed.seen.add(core.origin, dot);
            renewed.standing.insert(text, BTreeSet::from([(core.origin.clone(), dot)]));
        }
        Ok(encode(&renewed))
    }

    fn subtraction(&self) -> Option<&dyn Subtraction> {
        Some(self)
    }

    fn check_pushed(&self, known: &Bytes, pushed: &Bytes, origin: &Writer) -> Result<(), String> {
        let items = |state| items(state).map_err(|error| error.to_string());
        let (known, pushed) = (items(known)?, items(pushed)?);
        let unknown = |(of, dot): &&(Writer, Dot)| of != origin && !known.seen.has(of, *dot);
        let single = || pushed.single.iter().find(unknown).map(|(other, _)| other);
        if let Some(other) = pushed.seen.unknown_to(&known.seen, origin).or_else(single) {
            return Err(format!("{} adds in the name of {}", origin.name(), other.name()));
        }
        for (text, additions) in &pushed.standing {
            check_item(text)?;
            if additions.is_empty() {
                return Err("an item of the set was never added".to_owned());
            }
            if let Some((other, _)) = additions.iter().find(|addition| !pushed.knows(addition)) {
                return Err(format!("an addition of {} is not among those that the set has seen", other.name()));
            }
        }
        Ok(())
    }
}

/// The offset of a set has only the numbers of additions, and no items.
impl Subtraction for Set {
    fn advance(&self, offset: &Bytes, state: &Bytes) -> Option<Bytes> {
        let (offset, state) = (items(offset).ok()?.seen, items(state).ok()?);
        let added = state.seen.filter_map(|writer, dot| shifted(dot, offset.of(writer), None));
        Some(encode(&Items { seen: offset.join(&added), ..Items::default() }))
    }

    fn subtract(&self, state: &Bytes, from: &Bytes, to: &Bytes) -> Option<Bytes> {
        let (mut rest, from, to) = (items(state).ok()?, items(from).ok()?.seen, items(to).ok()?.seen);
        let shift = |writer: &Writer, dot| shifted(dot, from.of(writer), to.of(writer));
        rest.seen = rest.seen.filter_map(shift);
        for additions in rest.standing.values_mut().chain([&mut rest.single]) {
            *additions =
                additions.iter().filter_map(|(writer, dot)| Some((writer.clone(), shift(writer, *dot)?))).collect();
        }
        rest.standing.retain(|_, additions| !additions.is_empty());
        Some(encode(&rest))
    }
}

/// The number of an addition if its writer counts from `to` instead of `from`. `None` if `to` includes the addition.
fn shifted(dot: Dot, from: Option<Dot>, to: Option<Dot>) -> Option<Dot> {
    let start =
        |offset: Option<Dot>| offset.filter(|last| last.incarnation == dot.incarnation).map_or(0, |last| last.sequence);
    let total = Dot { sequence: dot.sequence.saturating_add(start(from)), ..dot };
    total.follows(to).then(|| Dot { sequence: total.sequence - start(to), ..dot })
}

/// Checks that an item is the canonical JSON of a value that a document can contain.
fn check_item(text: &str) -> Result<(), String> {
    let value: Value = serde_json::from_str(text).map_err(|error| format!("an item is not JSON: {error}"))?;
    document::check_value(&value, &mut Vec::new()).map_err(|error| format!("an item cannot be in a set: {error}"))?;
    let canonical = serde_json_canonicalizer::to_string(&value).map_err(|error| error.to_string())?;
    if canonical == text { Ok(()) } else { Err("an item of the set is not canonical JSON".to_owned()) }
}
