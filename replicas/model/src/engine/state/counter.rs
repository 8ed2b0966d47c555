//! The policy `counter`: a number to which all concurrent increments and decrements are added (PN-counter; Shapiro et
//! al. 2011). `{"inc": 5}` adds 5 and `{"inc": -2}` subtracts 2. Readers then see `{"value": 3}`.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::delta::{decode, encode};
use crate::ids::{PluginDigest, Writer};
use crate::limits::INTEGER_MAX;
use crate::policy::{MergePolicy, OperationContext, PluginError, Subtraction, refused};

/// The merge policy of `counter`.
#[derive(Debug, Clone, Copy)]
pub struct Counter;

/// The sums of all increments and all decrements of one replica. The entry of a higher incarnation replaces that of a
/// lower one. It starts with the sums that had reached the core.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct CounterEntry {
    incarnation: u32,
    added: u64,
    taken: u64,
}

type CounterEntries = BTreeMap<Writer, CounterEntry>;

impl CounterEntry {
    fn join(self, other: Self) -> Self {
        match self.incarnation.cmp(&other.incarnation) {
            std::cmp::Ordering::Less => other,
            std::cmp::Ordering::Greater => self,
            std::cmp::Ordering::Equal => Self {
                incarnation: self.incarnation,
                added: self.added.max(other.added),
                taken: self.taken.max(other.taken),
            },
        }
    }

    fn plus(self, other: Self) -> Option<Self> {
        Some(Self { added: self.added.checked_add(other.added)?, taken: self.taken.checked_add(other.taken)?, ..self })
    }

    fn minus(self, other: Self) -> Option<Self> {
        Some(Self { added: self.added.checked_sub(other.added)?, taken: self.taken.checked_sub(other.taken)?, ..self })
    }

    /// Whether `other` already includes this entry.
    fn is_in(self, other: Option<&Self>) -> bool {
        other.is_some_and(|other| self.join(*other) == *other)
    }
}

fn entries(state: &Bytes) -> Result<CounterEntries, PluginError> {
    decode("the counter", state).map_err(|error| refused(error.to_string()))
}

/// The sums of each writer's increments and decrements.
pub(super) fn sums(state: &Bytes) -> Result<BTreeMap<Writer, [u64; 2]>, PluginError> {
    Ok(entries(state)?.into_iter().map(|(writer, entry)| (writer, [entry.added, entry.taken])).collect())
}

/// The state with these [`sums`], each under an incarnation of its writer.
pub(super) fn with_sums(sums: impl Iterator<Item = (Writer, u32, [u64; 2])>) -> Bytes {
    let entries =
        sums.map(|(writer, incarnation, [added, taken])| (writer, CounterEntry { incarnation, added, taken }));
    encode(&entries.collect::<CounterEntries>())
}

fn value(entries: &CounterEntries) -> Result<i64, PluginError> {
    let sum: i128 = entries.values().map(|entry| i128::from(entry.added) - i128::from(entry.taken)).sum();
    let beyond = || refused(format!("the counter would be {sum}, beyond 2^53 - 1"));
    i64::try_from(sum).ok().filter(|value| value.unsigned_abs() <= INTEGER_MAX).ok_or_else(beyond)
}

/// The number that an operation adds.
fn increment(operation: &Value) -> Result<i64, PluginError> {
    let only = operation.as_object().filter(|fields| fields.len() == 1).and_then(|fields| fields.get("inc"));
    let inc = only.and_then(Value::as_i64).filter(|inc| inc.unsigned_abs() <= INTEGER_MAX);
    inc.ok_or_else(|| {
        refused(r#"a counter takes {"inc": N}, where N is a whole number from -(2^53 - 1) to 2^53 - 1"#.to_owned())
    })
}

impl MergePolicy for Counter {
    fn digest(&self) -> Option<PluginDigest> {
        None
    }

    fn state_version(&self) -> u32 {
        1
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        Ok(encode(&CounterEntries::new()))
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let (mut entries, inc) = (entries(state)?, increment(operation)?);
        if inc == 0 {
            return Ok(state.clone());
        }
        let entry = entries.entry(context.origin.clone()).or_default();
        let side = if inc > 0 { &mut entry.added } else { &mut entry.taken };
        let sum = side.checked_add(inc.unsigned_abs());
        *side = sum.ok_or_else(|| refused("the counter is full: one replica has counted to 2^64".to_owned()))?;
        entry.incarnation = context.incarnation;
        value(&entries)?;
        Ok(encode(&entries))
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        let mut joined = entries(a)?;
        for (origin, entry) in entries(b)? {
            let known = joined.entry(origin).or_insert(entry);
            *known = known.join(entry);
        }
        Ok(encode(&joined))
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        let value = value(&entries(state)?)?;
        Ok(Map::from_iter([("value".to_owned(), value.into())]))
    }

    fn migrate(&self, from: u32, _state: &Bytes) -> Result<Bytes, PluginError> {
        Err(refused(format!("a counter's state has no version {from}")))
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        let (before, mut after) = (entries(before)?, entries(after)?);
        after.retain(|origin, entry| before.get(origin) != Some(entry));
        Ok(Some(encode(&after)))
    }

    fn renewed(&self, state: &Bytes, core: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let value = value(&entries(state)?)?;
        let (added, taken) = if value < 0 { (0, value.unsigned_abs()) } else { (value.unsigned_abs(), 0) };
        let entry = CounterEntry { incarnation: core.incarnation, added, taken };
        Ok(encode(&CounterEntries::from([(core.origin.clone(), entry)])))
    }

    fn subtraction(&self) -> Option<&dyn Subtraction> {
        Some(self)
    }

    fn check_pushed(&self, known: &Bytes, pushed: &Bytes, origin: &Writer) -> Result<(), String> {
        let entries = |state| entries(state).map_err(|error| error.to_string());
        let known = entries(known)?;
        let other = entries(pushed)?.into_iter().find(|(of, entry)| of != origin && !entry.is_in(known.get(of)));
        other.map_or(Ok(()), |(of, _)| Err(format!("{} counts in the name of {}", origin.name(), of.name())))
    }
}

impl Subtraction for Counter {
    fn advance(&self, offset: &Bytes, state: &Bytes) -> Option<Bytes> {
        let mut offset = entries(offset).ok()?;
        for (writer, entry) in entries(state).ok()? {
            let total = offset.entry(writer).or_default();
            *total = entry.plus(*total)?;
        }
        Some(encode(&offset))
    }

    fn subtract(&self, state: &Bytes, from: &Bytes, to: &Bytes) -> Option<Bytes> {
        let (from, to, mut rest) = (entries(from).ok()?, entries(to).ok()?, CounterEntries::new());
        for (writer, entry) in entries(state).ok()? {
            let [from, to] = [&from, &to].map(|offset| offset.get(&writer).copied().unwrap_or_default());
            let total = entry.plus(from)?;
            if !total.is_in(Some(&to)) {
                rest.insert(writer, total.minus(to)?);
            }
        }
        Some(encode(&rest))
    }
}
