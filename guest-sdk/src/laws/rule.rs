//! The law check for write rules: each call ends with a verdict, and equal writes get equal verdicts.

use serde_json::{Value, json};

use super::cases;
use super::found::{BrokenLaw, Trouble};
use super::shrink::smallest;
use super::subject::{Failed, RuleSubject};
use super::{Effort, Finding, Report, Stopped};
use crate::Write;
use crate::document::object;

/// Checks the laws of a write rule: first with the examples, then with cases generated from them.
///
/// # Errors
/// [`Stopped`], for example with the smallest case that breaks a law.
pub fn check_write_rule(rule: &dyn RuleSubject, examples: &[Write], effort: Effort) -> Result<Report, Stopped> {
    let (mut report, mut given, end) = (Report::default(), examples.iter().cloned(), effort.end());
    for case in (0..effort.cases).take_while(|case| !effort.is_spent(*case, end)) {
        let write = given.next().unwrap_or_else(|| cases::write(&mut cases::rng(case), examples));
        match try_case(rule, &write) {
            Ok(()) => {
                report.cases += 1;
                report.count(None);
            }
            Err(Trouble::Unavailable(reason)) => return Err(Stopped::Unavailable(reason)),
            Err(Trouble::OutOfTime) => break,
            Err(Trouble::Found(found)) => return Err(Stopped::Broken(Box::new(shrunk(rule, &write, found, effort)))),
        }
    }
    report.complete(effort)
}

fn try_case(rule: &dyn RuleSubject, write: &Write) -> Result<(), Trouble> {
    match rule.check(write) {
        Ok(()) | Err(Failed::Refused(_)) => Ok(()),
        Err(failed) => Err(failed.into()),
    }
}

fn shrunk(rule: &dyn RuleSubject, write: &Write, found: BrokenLaw, effort: Effort) -> Finding {
    let law = found.law;
    let breaks = |documents: &Value| {
        let [before, after] = &documents.as_array()?[..] else { return None };
        let smaller = Write { before: object(before.clone()), after: object(after.clone()), ..write.clone() };
        match try_case(rule, &smaller) {
            Err(Trouble::Found(found)) if found.law == law && smaller.before != smaller.after => Some((smaller, found)),
            _ => None,
        }
    };
    let documents = json!([write.before, write.after]);
    let (_, (case, found)) = smallest(documents, (write.clone(), found), effort.end_of_shrinking(), breaks);
    found.with(json!(case))
}
