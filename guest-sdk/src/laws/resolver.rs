//! The law check for resolvers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::cases;
use super::found::{BrokenLaw, Trouble};
use super::shrink::smallest;
use super::subject::{Failed, ResolverSubject};
use super::{Effort, Finding, Law, Report, Stopped};
use crate::{Candidate, Choice, Conflict, Resolution};

/// Cases that the resolver has decided are added to the examples, until there are this many.
const EXAMPLES_MAX: usize = 64;

/// The result that readers see for the conflicts of one document. Fields that the resolver removed are missing.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Decision {
    /// The value of each field, by its path.
    pub decided: BTreeMap<String, Value>,
    /// The value of each note, by its name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub notes: BTreeMap<String, Value>,
}

/// Replaces the candidates' indices in a resolution by their values.
///
/// # Errors
/// One sentence, if the resolution does not fit the conflicts.
pub fn decision(conflicts: &[Conflict], resolution: &Resolution) -> Result<Decision, String> {
    let (made, asked) = (resolution.choices.len(), conflicts.len());
    if made != asked {
        return Err(format!("it made {made} choices, and {asked} conflicts were handed to it"));
    }
    let mut decided = BTreeMap::new();
    for (conflict, choice) in conflicts.iter().zip(&resolution.choices) {
        let value = match choice {
            Choice::Remove => continue,
            Choice::Value(value) => value,
            Choice::Candidate(at) => {
                let candidate = usize::try_from(*at).ok().and_then(|at| conflict.candidates.get(at));
                let path = &conflict.path;
                &candidate.ok_or_else(|| format!("it chose candidate {at} for {path}, which is not there"))?.value
            }
        };
        decided.insert(conflict.path.clone(), value.clone());
    }
    let notes = resolution.notes.iter().map(|note| (note.name.clone(), note.value.clone()));
    Ok(Decision { decided, notes: notes.collect() })
}

/// Checks the laws of a resolver: first with the examples, then with cases generated from them.
///
/// # Errors
/// [`Stopped`], for example with the smallest case that breaks a law.
pub fn check_resolver(
    resolver: &dyn ResolverSubject,
    examples: &[Vec<Conflict>],
    effort: Effort,
) -> Result<Report, Stopped> {
    let wants = resolver.wants();
    let mut examples: Vec<_> = examples.iter().filter(|example| is_valid(example)).cloned().collect();
    let given = examples.len();
    let mut report = Report::default();
    let mut advised = None;
    let end = effort.end();
    for case in 0..effort.cases {
        if effort.is_spent(case, end) {
            break;
        }
        let as_it_is = usize::try_from(case).ok().and_then(|at| examples[..given].get(at)).cloned();
        let conflicts = as_it_is.unwrap_or_else(|| cases::conflicts(&mut cases::rng(case), &wants, &examples));
        report.cases += 1;
        match broken(resolver, &conflicts) {
            Ok(refused) => {
                let decided = refused.is_none();
                report.count(refused);
                // Decided cases become examples, so that more cases are similar to them.
                if decided && examples.len() < EXAMPLES_MAX {
                    examples.push(conflicts.clone());
                }
            }
            Err(Trouble::Unavailable(reason)) => return Err(Stopped::Unavailable(reason)),
            Err(Trouble::OutOfTime) => {
                report.cases -= 1;
                break;
            }
            Err(Trouble::Found(found)) => {
                let law = found.law;
                let still = |conflicts: &[Conflict]| match broken(resolver, conflicts) {
                    Err(Trouble::Found(found)) if found.law == law => Some(found),
                    _ => None,
                };
                return Err(Stopped::Broken(Box::new(shrunk(&conflicts, found, effort, still))));
            }
        }
        // Only a resolver that wants ancestors gets its own results back in a replay.
        if wants.ancestor && advised.is_none() {
            advised = unstable(resolver, &conflicts).map(|found| (conflicts, found));
        }
    }
    // Last, because the clock ends the shrinking: it must not decide how much fuel is left for cases.
    let still = |conflicts: &[Conflict]| unstable(resolver, conflicts);
    report.advice.extend(advised.map(|(conflicts, found)| shrunk(&conflicts, found, effort, still)));
    report.complete(effort)
}

fn shrunk(
    conflicts: &[Conflict],
    found: BrokenLaw,
    effort: Effort,
    still: impl Fn(&[Conflict]) -> Option<BrokenLaw>,
) -> Finding {
    let case = serde_json::to_value(conflicts).expect("conflicts have a JSON form");
    let paths: Vec<_> = conflicts.iter().map(|conflict| &conflict.path).collect();
    let breaks = |case: &Value| {
        let conflicts: Vec<Conflict> = serde_json::from_value(case.clone()).ok()?;
        let asked_for = conflicts.iter().all(|conflict| paths.contains(&&conflict.path));
        if asked_for && is_valid(&conflicts) { still(&conflicts) } else { None }
    };
    let (conflicts, found) = smallest(case, found, effort.end_of_shrinking(), breaks);
    found.with(json!({ "conflicts": conflicts }))
}

/// Whether Skerry could pass these conflicts to a resolver.
fn is_valid(conflicts: &[Conflict]) -> bool {
    let has_writers = |conflict: &Conflict| {
        let mut origins: Vec<_> =
            conflict.candidates.iter().map(|candidate| (&candidate.origin, candidate.sequence)).collect();
        origins.sort();
        origins.dedup();
        origins.len() == conflict.candidates.len() && origins.iter().all(|(origin, at)| !origin.is_empty() && *at > 0)
    };
    let one =
        |conflict: &Conflict| conflict.path.starts_with('/') && conflict.candidates.len() >= 2 && has_writers(conflict);
    !conflicts.is_empty() && conflicts.iter().all(one) && conflicts.is_sorted_by(|a, b| a.path < b.path)
}

/// Returns the resolver's decision, or its own error if it refuses the case.
fn decide(resolver: &dyn ResolverSubject, conflicts: &[Conflict]) -> Result<Result<Decision, String>, Trouble> {
    match resolver.resolve(conflicts) {
        Ok(resolution) => {
            let no_answer = |reason| Trouble::Found(BrokenLaw::no_answer(Law::Total, reason));
            decision(conflicts, &resolution).map(Ok).map_err(no_answer)
        }
        Err(Failed::Refused(words)) => Ok(Err(words)),
        Err(failed) => Err(failed.into()),
    }
}

/// Checks that the order of the candidates does not matter. Returns the resolver's error if it refuses the case.
fn broken(resolver: &dyn ResolverSubject, conflicts: &[Conflict]) -> Result<Option<String>, Trouble> {
    let decided = decide(resolver, conflicts)?;
    for order in [backwards, rotated] {
        let mut reordered = conflicts.to_vec();
        reordered.iter_mut().for_each(|conflict| order(&mut conflict.candidates));
        let otherwise = decide(resolver, &reordered)?;
        // Only decisions must be equal. Errors may differ, for example by naming the first candidate.
        if otherwise.as_ref().ok() != decided.as_ref().ok() {
            let compared = "decided in canonical order and in another";
            let (one, other) = (shown(decided.ok()), shown(otherwise.ok()));
            return Err(Trouble::Found(BrokenLaw { law: Law::Order, compared, one, other }));
        }
    }
    Ok(decided.err())
}

fn backwards(candidates: &mut [Candidate]) {
    candidates.reverse();
}

fn rotated(candidates: &mut [Candidate]) {
    candidates.rotate_left(1);
}

fn shown(decided: Option<Decision>) -> Value {
    decided.map_or_else(|| json!("refused"), |decided| json!(decided))
}

/// Compares two ways to decide three candidates: one by one as in a replay, or all at once.
fn unstable(resolver: &dyn ResolverSubject, conflicts: &[Conflict]) -> Option<BrokenLaw> {
    let [conflict] = conflicts else { return None };
    let [first, second, third] = &conflict.candidates[..] else { return None };
    let met = |candidates: Vec<Candidate>| {
        let conflict = Conflict { candidates, ..conflict.clone() };
        decide(resolver, &[conflict]).ok()?.ok()
    };
    let so_far = met(vec![first.clone(), second.clone()])?.decided.remove(&conflict.path)?;
    let later = if first.time > second.time { first } else { second };
    let resolution = Candidate { value: so_far, ..later.clone() };
    let (in_turn, at_once) = (met(vec![resolution, third.clone()])?, met(conflict.candidates.clone())?);
    let compared = "replayed one by one, and all at once";
    (in_turn != at_once).then(|| BrokenLaw { law: Law::Stable, compared, one: json!(in_turn), other: json!(at_once) })
}
