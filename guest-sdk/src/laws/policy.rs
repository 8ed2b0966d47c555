//! The law check for merge policies.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cases;
use super::found::{BrokenLaw, Trouble};
use super::shrink::smallest;
use super::subject::{Failed, PolicySubject};
use super::{Effort, Law, Report, Stopped};
use crate::Context;

/// The largest number of operations that each replica makes on its own.
const OPERATIONS_MAX: usize = 3;
/// The names of the replicas in a case, chosen so that real replicas are unlikely to have them.
const REPLICAS: [&str; 4] = ["law-a", "law-b", "law-c", "law-common"];

/// Data for generating cases, in addition to the policy's own examples.
#[derive(Default)]
pub struct PolicyExamples<'a> {
    /// States of live documents. They are in the encoding of `before`, if that is an older one.
    pub states: Vec<Vec<u8>>,
    /// The previous version of the policy, if its states must be migrated.
    pub before: Option<&'a dyn PolicySubject>,
}

/// A case: three replicas start from the same state and then write independently.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct PolicyCase {
    /// The index of the live document that the case starts from. `None` for an empty document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub document: Option<usize>,
    /// The operations that all three replicas have already seen.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub common: Vec<Operation>,
    /// The operations of the first replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub a: Vec<Operation>,
    /// The operations of the second replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub b: Vec<Operation>,
    /// The operations of the third replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub c: Vec<Operation>,
    /// Whether the third replica merges the states of the other two before it writes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub c_heard: bool,
}

/// An operation and its time.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Operation {
    /// The operation as a client sends it.
    #[serde(rename = "do")]
    operation: Value,
    /// The time in milliseconds since 1970.
    #[serde(default)]
    time: i64,
}

/// Checks the laws of a merge policy.
///
/// # Errors
/// [`Stopped`], for example with the smallest case that breaks a law.
pub fn check_policy(
    policy: &dyn PolicySubject,
    examples: &PolicyExamples<'_>,
    effort: Effort,
) -> Result<Report, Stopped> {
    let end = effort.end();
    let operations = own_examples(policy).map_err(|trouble| trouble.stop("examples()"))?;
    let migrates = examples.before.filter(|before| before.state_version() < policy.state_version());
    let states = present_states(policy, migrates, &examples.states)
        .map_err(|trouble| trouble.stop("migrate() of a real document"))?;
    let mut report = Report::default();
    for case in 0..effort.cases {
        if effort.is_spent(case, end) {
            break;
        }
        let case = made(case, &operations, states.len());
        report.cases += 1;
        let tried = |case: &PolicyCase| {
            let answered = Trial { policy, states: &states }.broken(case)?;
            migrates.map_or(Ok(()), |before| migration(policy, before, case))?;
            Ok(answered)
        };
        match tried(&case) {
            Ok(answered) => report.answered += u32::from(answered),
            Err(Trouble::Unavailable(reason)) => return Err(Stopped::Unavailable(reason)),
            Err(Trouble::OutOfTime) => {
                report.cases -= 1;
                break;
            }
            Err(Trouble::Found(found)) => {
                let law = found.law;
                let breaks = |case: &Value| match tried(&serde_json::from_value(case.clone()).ok()?) {
                    Err(Trouble::Found(found)) if found.law == law => Some(found),
                    _ => None,
                };
                let case = serde_json::to_value(&case).expect("a case has a JSON form");
                let (case, found) = smallest(case, found, effort.end_of_shrinking(), breaks);
                return Err(Stopped::Broken(Box::new(found.with(case))));
            }
        }
    }
    report.complete(effort)
}

/// The state for a finding: as JSON if possible, otherwise in hexadecimal.
fn shown(state: &[u8]) -> Value {
    serde_json::from_slice(state).unwrap_or_else(|_| {
        let hexadecimal: String = state.iter().map(|byte| format!("{byte:02x}")).collect();
        json!(hexadecimal)
    })
}

fn agree(law: Law, compared: &'static str, one: &[u8], other: &[u8]) -> Result<(), Trouble> {
    if one == other {
        return Ok(());
    }
    Err(Trouble::Found(BrokenLaw { law, compared, one: shown(one), other: shown(other) }))
}

/// Returns the policy's examples, after checking that `apply` accepts them one after another.
fn own_examples(policy: &dyn PolicySubject) -> Result<Vec<Value>, Trouble> {
    let examples = policy.examples()?;
    let refused = |operation: &Value, reason: String| {
        let (compared, one, other) = ("the example and what apply says to it", operation.clone(), json!(reason));
        Trouble::Found(BrokenLaw { law: Law::Examples, compared, one, other })
    };
    if examples.is_empty() {
        return Err(refused(&json!([]), "examples() gives none".to_owned()));
    }
    let mut state = policy.empty()?;
    for (at, operation) in examples.iter().enumerate() {
        let context = Context { sequence: at as u64 + 1, ..Context::of(REPLICAS[0]) };
        state = match policy.apply(&state, operation, &context) {
            Err(Failed::Refused(reason)) => return Err(refused(operation, reason)),
            applied => applied?,
        };
    }
    Ok(examples)
}

/// Returns the states of live documents. If they are in an older encoding, they are migrated first.
fn present_states(
    policy: &dyn PolicySubject,
    before: Option<&dyn PolicySubject>,
    states: &[Vec<u8>],
) -> Result<Vec<Vec<u8>>, Trouble> {
    let Some(before) = before else { return Ok(states.to_vec()) };
    states.iter().map(|state| Ok(policy.migrate(before.state_version(), state)?)).collect()
}

fn made(case: u32, examples: &[Value], documents: usize) -> PolicyCase {
    let mut rng = cases::rng(case);
    let mut some = |max: usize| -> Vec<Operation> {
        let mut operations = Vec::new();
        for _ in 0..rng.usize(..=max) {
            let example = rng.choice(examples).expect("there is at least one");
            let operation = if rng.bool() { example.clone() } else { cases::mutated(&mut rng, example) };
            operations.push(Operation { operation, time: cases::time(&mut rng) });
        }
        operations
    };
    let (common, a, b, c) = (some(2), some(OPERATIONS_MAX), some(OPERATIONS_MAX), some(OPERATIONS_MAX));
    let document = (documents > 0 && rng.bool()).then(|| rng.usize(..documents));
    PolicyCase { document, common, a, b, c, c_heard: rng.u8(..4) == 0 }
}

/// A policy under test, and the states of live documents that cases may start from.
struct Trial<'a> {
    policy: &'a dyn PolicySubject,
    states: &'a [Vec<u8>],
}

impl Trial<'_> {
    /// Checks the laws on one case. Returns whether the merged state differs from the empty state.
    fn broken(&self, case: &PolicyCase) -> Result<bool, Trouble> {
        let policy = self.policy;
        let empty = policy.empty()?;
        let [start, a, b, c] = self.reached(case, &empty)?;
        for state in [&a, &b, &c] {
            agree(Law::Idempotent, "merge(a, a) and a", &policy.merge(state, state)?, state)?;
            agree(Law::Neutral, "merge(empty, a) and a", &policy.merge(&empty, state)?, state)?;
        }
        let ab = policy.merge(&a, &b)?;
        agree(Law::Commutative, "merge(a, b) and merge(b, a)", &ab, &policy.merge(&b, &a)?)?;
        let bc = policy.merge(&b, &c)?;
        let (one, other) = (policy.merge(&ab, &c)?, policy.merge(&a, &bc)?);
        agree(Law::Associative, "merge(merge(a, b), c) and merge(a, merge(b, c))", &one, &other)?;
        policy.view(&one)?;
        if let ([.., first], [.., second]) = (&case.a[..], &case.b[..]) {
            self.concurrent(&start, first, second)?;
        }
        Ok(one != empty)
    }

    /// Returns the common start state and the final states of the three replicas.
    fn reached(&self, case: &PolicyCase, empty: &[u8]) -> Result<[Vec<u8>; 4], Trouble> {
        let policy = self.policy;
        let document = case.document.and_then(|at| self.states.get(at));
        let start = self.written(document.map_or(empty, Vec::as_slice), &case.common, REPLICAS[3])?;
        let a = self.written(&start, &case.a, REPLICAS[0])?;
        let b = self.written(&start, &case.b, REPLICAS[1])?;
        let heard = if case.c_heard { policy.merge(&a, &b)? } else { start.clone() };
        let c = self.written(&heard, &case.c, REPLICAS[2])?;
        Ok([start, a, b, c])
    }

    /// Returns the state after the operations of one replica. Operations that the policy refuses change nothing.
    fn written(&self, state: &[u8], operations: &[Operation], origin: &str) -> Result<Vec<u8>, Trouble> {
        let mut state = state.to_vec();
        for (at, operation) in operations.iter().enumerate() {
            if let Some(after) = self.applied(&state, operation, origin, at as u64 + 1)? {
                let compared = "merge(before, after) and after";
                agree(Law::Grows, compared, &self.policy.merge(&state, &after)?, &after)?;
                if let Some(delta) = self.policy.delta(&state, &after)? {
                    let compared = "merge(before, delta(before, after)) and after";
                    agree(Law::Delta, compared, &self.policy.merge(&state, &delta)?, &after)?;
                }
                state = after;
            }
        }
        Ok(state)
    }

    fn applied(&self, state: &[u8], made: &Operation, origin: &str, sequence: u64) -> Result<Option<Vec<u8>>, Trouble> {
        let context = Context { origin: origin.to_owned(), incarnation: 1, sequence, time: made.time };
        match self.policy.apply(state, &made.operation, &context) {
            Err(Failed::Refused(_)) => Ok(None),
            applied => Ok(Some(applied?)),
        }
    }

    /// Merging two concurrent operations may hide one of them only if making them one after the other hides it too.
    fn concurrent(&self, start: &[u8], first: &Operation, second: &Operation) -> Result<(), Trouble> {
        let policy = self.policy;
        let by = |state: &[u8], operation, replica: usize| self.applied(state, operation, REPLICAS[replica], 1);
        let (Some(one), Some(other)) = (by(start, first, 0)?, by(start, second, 1)?) else { return Ok(()) };
        let met = policy.view(&policy.merge(&one, &other)?)?;
        if met != policy.view(&one)? && met != policy.view(&other)? {
            return Ok(());
        }
        let one_then_other = by(&one, second, 1)?.unwrap_or_else(|| one.clone());
        let other_then_one = by(&other, first, 0)?.unwrap_or_else(|| other.clone());
        let in_turn = policy.view(&one_then_other)?;
        if met == in_turn || met == policy.view(&other_then_one)? {
            return Ok(());
        }
        let compared = "where they met, and one after the other";
        Err(Trouble::Found(BrokenLaw { law: Law::Concurrent, compared, one: met, other: in_turn }))
    }
}

/// Checks that it makes no difference whether old states are merged before or after their migration.
fn migration(policy: &dyn PolicySubject, before: &dyn PolicySubject, case: &PolicyCase) -> Result<(), Trouble> {
    // An error of the previous version is not a fault of the new one.
    let Some((a, b, ab)) = merged_before(before, case) else { return Ok(()) };
    let from = before.state_version();
    let migrated = |state: &[u8]| policy.migrate(from, state);
    let merged_before = migrated(&ab)?;
    let merged_after = policy.merge(&migrated(&a)?, &migrated(&b)?)?;
    agree(Law::Migrates, "migrate(merge(a, b)) and merge(migrate(a), migrate(b))", &merged_before, &merged_after)
}

/// Two states of the previous version, and the result of merging them.
fn merged_before(before: &dyn PolicySubject, case: &PolicyCase) -> Option<(Vec<u8>, Vec<u8>, Vec<u8>)> {
    let old = Trial { policy: before, states: &[] };
    let [_, a, b, _] = old.reached(case, &before.empty().ok()?).ok()?;
    let merged = before.merge(&a, &b).ok()?;
    Some((a, b, merged))
}
