//! Merge policy for a counter that never goes below zero, such as seats or vouchers. Replicas can take from it offline.
//!
//! | operation | effect |
//! |---|---|
//! | `{"add": 10}` | adds ten, and the replica gets the rights to take them |
//! | `{"take": 3}` | takes three with the replica's own rights; refused if it has fewer |
//! | `{"give": {"to": "till-2", "n": 4}}` | moves four of the replica's rights to another replica |
//!
//! Readers see the value and the rights of each replica: `{"value": 7, "rights": {"till-1": 3, "till-2": 4}}`. The core is
//! `core`. A name in `to` means the replica of this name in the same cluster. If two linked clusters have a `till-1`,
//! readers see their ids, such as `till-1@2f6bd1c0`, and `to` takes an id too. The core refuses a gift to an unknown
//! replica, and takes over the rights of a removed edge. If concurrent additions exceed 2^53 - 1, readers see this limit.
//!
//! Why it cannot go below zero (the bounded counter of Balegas et al. 2015, "Extending Eventually Consistent Cloud
//! Databases for Enforcing Numeric Invariants"): adding creates rights, giving moves them, and taking uses them up.
//! Only their holder can do this, one operation after another. Each replica has an entry of numbers that only grow, and
//! merging takes the larger of each. A state with an entry includes all that its replica had seen when writing it. So
//! no state shows a replica using rights that it lacks.
//!
//! A replica that may have lost writes continues from its entry in the state, under a higher incarnation. The new entry
//! replaces the old one; numbers of two incarnations are never combined. This doubles no rights: others see the entry
//! only through the core, and the core accepts only operations that build on everything it has from this replica. So
//! the new entry includes all that others can have seen. Rights that lost writes took or gave away are available again.
//! Two running copies of an edge's folder, or one restored from a backup, can still use the same rights. The core then
//! refuses the changes of one copy, and they are stranded there.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skerry_guest::{Context, MergePolicy, Value, json, name_of};

/// The largest integer that a document can hold: 2^53 - 1.
const INTEGER_MAX: u64 = (1 << 53) - 1;
/// The largest length of a replica's name, in characters.
const REPLICA_CHARS_MAX: usize = 64;
/// How many hexadecimal digits of its cluster's id a replica's id contains.
const CLUSTER_DIGITS: usize = 8;

/// Divides the rights to take from the counter among the replicas.
pub struct BoundedCounter;

/// The totals of all operations of one replica.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
struct Entry {
    incarnation: u32,
    added: u64,
    taken: u64,
    given: BTreeMap<String, u64>,
}

/// The entries of all replicas, by their ids.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Counter {
    replicas: BTreeMap<String, Entry>,
}

/// The operations that clients send.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Operation {
    /// Adds this number.
    Add(u64),
    /// Takes this number.
    Take(u64),
    /// Moves rights to another replica.
    Give(Give),
}

/// Moves `n` rights to the replica `to`.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Give {
    to: String,
    n: u64,
}

impl Entry {
    fn join(&mut self, other: Self) {
        if self.incarnation < other.incarnation {
            *self = other;
        } else if self.incarnation == other.incarnation {
            self.added = self.added.max(other.added);
            self.taken = self.taken.max(other.taken);
            for (to, n) in other.given {
                let known = self.given.entry(to).or_default();
                *known = n.max(*known);
            }
        }
    }
}

impl Counter {
    /// The rights of each holder: what it has added and received, minus what it has taken and given away.
    fn rights(&self) -> BTreeMap<&str, i128> {
        let mut rights = BTreeMap::<&str, i128>::new();
        for (id, entry) in &self.replicas {
            *rights.entry(holder(id)).or_default() += i128::from(entry.added) - i128::from(entry.taken);
            for (to, n) in &entry.given {
                *rights.entry(holder(id)).or_default() -= i128::from(*n);
                *rights.entry(to).or_default() += i128::from(*n);
            }
        }
        rights
    }

    /// Checks whether a replica may make an operation.
    fn check(&self, operation: &Operation, id: &str) -> Result<(), String> {
        let (rights, name) = (self.rights(), name_of(id));
        let (total, own) = (rights.values().sum::<i128>(), rights.get(holder(id)).copied().unwrap_or_default());
        let (Operation::Add(n) | Operation::Take(n) | Operation::Give(Give { n, .. })) = *operation;
        let after = total + i128::from(n);
        match operation {
            _ if n == 0 || n > INTEGER_MAX => Err(format!("{n} is no number from 1 to 2^53 - 1")),
            Operation::Add(_) if after > i128::from(INTEGER_MAX) => {
                Err(format!("the counter would be {after}, beyond 2^53 - 1"))
            }
            Operation::Take(_) | Operation::Give(_) if own < i128::from(n) => Err(format!(
                "{name} holds the rights to {own} of {total}, too few for {n}: another replica may give it some"
            )),
            Operation::Give(Give { to, .. }) if to == holder(id) => Err(format!("{name} holds its rights already")),
            _ => Ok(()),
        }
    }
}

/// The id under which a replica holds rights. After a restore the core has another id, `core@CLUSTER.TIMELINE`, but the same
/// rights.
fn holder(id: &str) -> &str {
    let name = name_of(id).len();
    id[name..].find('.').map_or(id, |end| &id[..name + end])
}

/// The id that the replica `by` means. A name alone is that of a replica in the same cluster.
fn meant(to: &str, by: &str) -> Result<String, String> {
    let (name, to) = (name_of(to), holder(to));
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '_' | '-');
    if !(1..=REPLICA_CHARS_MAX).contains(&name.len()) || !name.chars().all(plain) {
        return Err(format!("{to:?} is no replica's id"));
    }
    let is_digit = |c: char| matches!(c, '0'..='9' | 'a'..='f');
    match to.split_once('@') {
        None => Ok(name.to_owned() + &holder(by)[name_of(by).len()..]),
        Some((_, cluster)) if cluster.len() == CLUSTER_DIGITS && cluster.chars().all(is_digit) => Ok(to.to_owned()),
        Some(_) => Err(format!(
            "{to:?} is no replica's id: after the @, write the first {CLUSTER_DIGITS} digits of the cluster's id"
        )),
    }
}

/// Returns the nearest integer that a document can hold.
fn shown(n: i128) -> i64 {
    let max = i128::from(INTEGER_MAX);
    i64::try_from(n.clamp(-max, max)).expect("2^53 - 1 fits in 64 bits")
}

impl MergePolicy for BoundedCounter {
    type State = Counter;
    type Operation = Operation;

    fn apply(counter: &mut Counter, operation: Operation, context: &Context) -> Result<(), String> {
        let Context { origin, incarnation, .. } = context;
        let operation = match operation {
            Operation::Give(Give { to, n }) => Operation::Give(Give { to: meant(&to, origin)?, n }),
            operation => operation,
        };
        counter.check(&operation, origin)?;
        let mut entry = counter.replicas.get(origin).cloned().unwrap_or_default();
        if entry.incarnation > *incarnation {
            return Err(format!("{} has written under a higher incarnation than {incarnation} here", name_of(origin)));
        }
        entry.incarnation = *incarnation;
        let (number, n) = match operation {
            Operation::Add(n) => (&mut entry.added, n),
            Operation::Take(n) => (&mut entry.taken, n),
            Operation::Give(Give { to, n }) => (entry.given.entry(to).or_default(), n),
        };
        let sum = number.checked_add(n).filter(|sum| *sum <= INTEGER_MAX);
        *number =
            sum.ok_or_else(|| format!("{} has counted to 2^53 - 1 in all, and counts no further", name_of(origin)))?;
        counter.replicas.insert(origin.clone(), entry);
        Ok(())
    }

    fn merge(counter: &mut Counter, other: Counter) {
        for (name, entry) in other.replicas {
            counter.replicas.entry(name).or_default().join(entry);
        }
    }

    fn view(counter: &Counter) -> Value {
        let rights = counter.rights();
        let value = shown(rights.values().sum());
        let mut named = BTreeMap::<&str, u32>::new();
        rights.keys().for_each(|id| *named.entry(name_of(id)).or_default() += 1);
        let label = |id| if named[name_of(id)] == 1 { name_of(id) } else { id };
        let held = rights.into_iter().filter(|(_, n)| *n != 0).map(|(id, n)| (label(id), shown(n)));
        let held: BTreeMap<_, _> = held.collect();
        json!({ "value": value, "rights": held })
    }

    fn delta(before: &Counter, after: &Counter) -> Option<Counter> {
        let is_new = |(id, entry): &(&String, &Entry)| before.replicas.get(*id) != Some(*entry);
        let replicas = after.replicas.iter().filter(is_new).map(|(id, entry)| (id.clone(), entry.clone()));
        Some(Counter { replicas: replicas.collect() })
    }

    fn shares(counter: &Counter) -> Option<BTreeMap<String, u64>> {
        let held = counter.rights().into_iter().filter(|(_, n)| *n > 0);
        Some(held.map(|(id, n)| (id.to_owned(), u64::try_from(n).unwrap_or(u64::MAX))).collect())
    }

    fn reclaim(counter: &mut Counter, removed: &str, core: &str) {
        let Some(n) = Self::shares(counter).and_then(|mut shares| shares.remove(removed)) else { return };
        // A gift in a second entry of the same holder, which only the core writes. Older versions of this plugin read it too.
        let entry = counter.replicas.entry(format!("{removed}.removed")).or_default();
        let given = entry.given.entry(holder(core).to_owned()).or_default();
        *given = given.saturating_add(n);
    }

    fn examples() -> Vec<Value> {
        let give = json!({ "give": { "to": "till-2", "n": 4 } });
        vec![json!({ "add": 10 }), json!({ "take": 3 }), give, json!({ "add": 1 }), json!({ "take": 1 })]
    }
}

skerry_guest::merge_policy!(BoundedCounter);
skerry_guest::laws!(merge_policy BoundedCounter);

#[cfg(test)]
mod tests {
    use skerry_guest::serde_json;

    use super::*;

    fn operate(counter: &mut Counter, by: (&str, u32), operation: Value) -> Result<(), String> {
        let operation = serde_json::from_value(operation).map_err(|error| error.to_string())?;
        BoundedCounter::apply(counter, operation, &Context { incarnation: by.1, ..Context::of(by.0) })
    }

    fn give(to: &str, n: u64) -> Value {
        json!({ "give": { "to": to, "n": n } })
    }

    fn merged(a: &Counter, b: &Counter) -> Counter {
        let mut merged = a.clone();
        BoundedCounter::merge(&mut merged, b.clone());
        merged
    }

    #[test]
    fn what_was_added_can_be_taken_only_once() {
        let (one, two) = (("till-1", 1), ("till-2", 1));
        let mut a = Counter::default();
        assert_eq!(BoundedCounter::view(&a), json!({ "value": 0, "rights": {} }));
        operate(&mut a, one, json!({ "add": 10 })).unwrap();
        operate(&mut a, one, give("till-2", 4)).unwrap();
        assert_eq!(BoundedCounter::view(&a), json!({ "value": 10, "rights": { "till-1": 6, "till-2": 4 } }));
        let mut b = a.clone();
        operate(&mut a, one, json!({ "take": 6 })).unwrap();
        operate(&mut b, two, json!({ "take": 1 })).unwrap();
        let refused = operate(&mut b, two, json!({ "take": 5 })).unwrap_err();
        assert_eq!(refused, "till-2 holds the rights to 3 of 9, too few for 5: another replica may give it some");
        operate(&mut b, two, json!({ "take": 3 })).unwrap();
        let mut both = merged(&a, &b);
        assert_eq!((&both, BoundedCounter::view(&both)), (&merged(&b, &a), json!({ "value": 0, "rights": {} })));
        for till in [one, two, ("till-3", 1)] {
            operate(&mut both, till, json!({ "take": 1 })).unwrap_err();
            operate(&mut both, till, give("till-4", 1)).unwrap_err();
        }
    }

    #[test]
    fn people_read_names_and_not_ids() {
        let mut counter = Counter::default();
        let (till, core, restored) = (("till-1@ab", 1), ("core@ab.01", 1), ("core@ab.02", 1));
        operate(&mut counter, till, json!({ "add": 10 })).unwrap();
        operate(&mut counter, till, give("core", 6)).unwrap();
        operate(&mut counter, core, json!({ "take": 1 })).unwrap();
        // The core has the same rights after a restore.
        operate(&mut counter, restored, give("till-2", 3)).unwrap();
        let rights = json!({ "core": 2, "till-1": 4, "till-2": 3 });
        assert_eq!(BoundedCounter::view(&counter), json!({ "value": 9, "rights": rights }));
        operate(&mut counter, ("till-1@cd", 1), json!({ "add": 1 })).unwrap();
        let rights = json!({ "core": 2, "till-1@ab": 4, "till-1@cd": 1, "till-2": 3 });
        assert_eq!(BoundedCounter::view(&counter), json!({ "value": 10, "rights": rights }));
    }

    #[test]
    fn rights_reach_the_core_of_another_cluster_on_any_timeline() {
        let (mut counter, till) = (Counter::default(), ("till-1@2f6bd1c0", 1));
        operate(&mut counter, till, json!({ "add": 3 })).unwrap();
        operate(&mut counter, till, give("core@ed1e2de1", 1)).unwrap();
        operate(&mut counter, till, give("core@ed1e2de1.00000001", 2)).unwrap();
        operate(&mut counter, ("core@ed1e2de1.00000002", 1), json!({ "take": 3 })).unwrap();
    }

    /// Three replicas make operations and merge in a random order. The tally counts the operations of all replicas.
    #[test]
    fn no_order_of_events_brings_the_counter_below_zero() {
        const NAMES: [&str; 3] = ["a", "b", "c"];
        let (mut replicas, mut tally, mut refused) = (NAMES.map(|_| Counter::default()), 0_i64, 0);
        let mut random = 1_u64;
        let mut below = |n: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            usize::try_from(random >> 33).unwrap() % n
        };
        for _ in 0..3_000 {
            let (at, other, n) = (below(3), below(3), below(5) as i64 + 1);
            let before = replicas[at].clone();
            let (operation, change) = match below(6) {
                0 => (json!({ "add": n }), n),
                1 | 2 => (json!({ "take": n }), -n),
                3 => (json!({ "give": { "to": NAMES[other], "n": n } }), 0),
                _ => {
                    replicas[at] = merged(&before, &replicas[other]);
                    continue;
                }
            };
            let made = operate(&mut replicas[at], (NAMES[at], 1), operation).is_ok();
            tally += if made { change } else { 0 };
            refused += u32::from(!made);
            assert_eq!(merged(&before, &replicas[at]), replicas[at]);
            assert!(replicas[at].rights().values().all(|n| *n >= 0));
        }
        let [a, b, c] = &replicas;
        let whole = merged(&merged(a, b), c);
        assert_eq!((&whole, &whole), (&merged(c, &merged(b, a)), &merged(&whole, a)));
        assert_eq!(whole.rights().values().sum::<i128>(), i128::from(tally));
        assert!(refused > 100, "{refused}");
    }

    #[test]
    fn a_higher_incarnation_continues_from_the_state_of_the_core() {
        let mut core = Counter::default();
        operate(&mut core, ("till-1", 1), json!({ "add": 9 })).unwrap();
        operate(&mut core, ("till-1", 1), give("till-2", 2)).unwrap();
        let mut lost = core.clone();
        operate(&mut lost, ("till-1", 1), json!({ "take": 5 })).unwrap();
        let mut again = core.clone();
        operate(&mut again, ("till-1", 2), json!({ "take": 3 })).unwrap();
        assert_eq!(BoundedCounter::view(&again), json!({ "value": 6, "rights": { "till-1": 4, "till-2": 2 } }));
        assert_eq!((merged(&again, &lost), merged(&lost, &again)), (again.clone(), again.clone()));
        let refused = operate(&mut again, ("till-1", 1), json!({ "take": 1 })).unwrap_err();
        assert_eq!(refused, "till-1 has written under a higher incarnation than 1 here");
    }

    #[test]
    fn a_refused_operation_gets_a_reason() {
        let mut counter = Counter::default();
        operate(&mut counter, ("a", 1), json!({ "add": INTEGER_MAX })).unwrap();
        let before = counter.clone();
        let cases = [
            (json!({ "add": 1 }), "the counter would be 9007199254740992, beyond 2^53 - 1"),
            (json!({ "take": 0 }), "0 is no number from 1 to 2^53 - 1"),
            (json!({ "add": u64::MAX }), "18446744073709551615 is no number from 1 to 2^53 - 1"),
            (json!({ "add": -1 }), "-1"),
            (give("a", 1), "a holds its rights already"),
            (give("Till 2", 1), r#""Till 2" is no replica's id"#),
            (give("core@munich", 1), "the first 8 digits of the cluster's id"),
            (give("core@2f6bd1c0ed1e2de1", 1), "the first 8 digits of the cluster's id"),
        ];
        for (operation, expected) in cases {
            let refused = operate(&mut counter, ("a", 1), operation).unwrap_err();
            assert!(refused.contains(expected), "{refused}");
        }
        assert_eq!(counter, before);
        operate(&mut counter, ("a", 1), json!({ "take": INTEGER_MAX })).unwrap();
        let refused = operate(&mut counter, ("a", 1), json!({ "add": 1 })).unwrap_err();
        assert_eq!(refused, "a has counted to 2^53 - 1 in all, and counts no further");
        let mut other = Counter::default();
        operate(&mut other, ("b", 1), json!({ "add": INTEGER_MAX })).unwrap();
        assert_eq!(BoundedCounter::view(&merged(&before, &other))["value"], INTEGER_MAX);
    }
}
