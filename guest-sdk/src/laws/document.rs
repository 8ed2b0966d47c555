//! The law check for document resolvers.

use serde_json::{Value, json};

use super::cases;
use super::found::{BrokenLaw, Trouble};
use super::shrink::smallest;
use super::subject::{DocumentSubject, Failed};
use super::{Effort, Finding, Law, Report, Stopped};
use crate::{DocumentConflict, Side};

/// The result of a case in which every call answered.
struct Answered {
    /// The resolver's error, if it refused the case.
    refusal: Option<String>,
    asymmetry: Option<BrokenLaw>,
}

/// Checks the laws of a document resolver: first with the examples, then with cases generated from them.
///
/// # Errors
/// [`Stopped`], for example with the smallest case that breaks a law.
pub fn check_document_resolver(
    resolver: &dyn DocumentSubject,
    examples: &[DocumentConflict],
    effort: Effort,
) -> Result<Report, Stopped> {
    let (mut report, mut advised) = (Report::default(), None);
    let mut given = examples.iter().cloned();
    let end = effort.end();
    for case in (0..effort.cases).take_while(|case| !effort.is_spent(*case, end)) {
        let conflict = given.next().unwrap_or_else(|| cases::document_conflict(&mut cases::rng(case), examples));
        match try_case(resolver, &conflict) {
            Ok(Answered { refusal, asymmetry }) => {
                report.cases += 1;
                report.count(refusal);
                advised = advised.or(asymmetry.map(|found| (conflict, found)));
            }
            Err(Trouble::Unavailable(reason)) => return Err(Stopped::Unavailable(reason)),
            Err(Trouble::OutOfTime) => break,
            Err(Trouble::Found(found)) => {
                return Err(Stopped::Broken(Box::new(shrunk(resolver, conflict, found, effort))));
            }
        }
    }
    report.advice.extend(advised.map(|(conflict, found)| shrunk(resolver, conflict, found, effort)));
    report.complete(effort)
}

fn swapped(conflict: &DocumentConflict) -> DocumentConflict {
    let mut swapped = conflict.clone();
    std::mem::swap(&mut swapped.current, &mut swapped.incoming);
    swapped
}

fn try_case(resolver: &dyn DocumentSubject, conflict: &DocumentConflict) -> Result<Answered, Trouble> {
    let decide = |conflict: &DocumentConflict| match resolver.merge(conflict) {
        Ok(document) => Ok((json!(document), None)),
        Err(Failed::Refused(words)) => Ok((json!("refused"), Some(words))),
        Err(failed) => Err(failed),
    };
    let ((one, refusal), (other, _)) = (decide(conflict)?, decide(&swapped(conflict))?);
    let compared = "as given, and with the sides swapped";
    Ok(Answered {
        refusal,
        asymmetry: (one != other).then_some(BrokenLaw { law: Law::Symmetric, compared, one, other }),
    })
}

/// Makes the three documents smaller. `merged` and the `fields` follow from them, so that the case stays possible.
fn shrunk(resolver: &dyn DocumentSubject, conflict: DocumentConflict, found: BrokenLaw, effort: Effort) -> Finding {
    let law = found.law;
    let breaks = |documents: &Value| {
        let [base, current, incoming] = &documents.as_array()?[..] else { return None };
        let side = |old: &Side, value: &Value| (value != base).then(|| Side::new(&old.origin, old.time, value.clone()));
        let (current, incoming) = (side(&conflict.current, current)?, side(&conflict.incoming, incoming)?);
        let smaller = DocumentConflict::new(&conflict.key, base.clone(), current, incoming);
        match try_case(resolver, &smaller) {
            Err(Trouble::Found(found)) | Ok(Answered { asymmetry: Some(found), .. }) if found.law == law => {
                Some((smaller, found))
            }
            _ => None,
        }
    };
    let documents = json!([conflict.base, conflict.current.value, conflict.incoming.value]);
    let (_, (case, found)) = smallest(documents, (conflict.clone(), found), effort.end_of_shrinking(), breaks);
    // The author gets the call that fails, which may be the one with the sides swapped.
    let fails_swapped = law != Law::Symmetric && matches!(resolver.merge(&case), Ok(_) | Err(Failed::Refused(_)));
    found.with(json!(if fails_swapped { swapped(&case) } else { case }))
}
