//! The JSON of a problem.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skerry_model::problem::{Outcome, Problem, ProblemKind};
use skerry_model::violation::Violation;

use super::{status, title};

const PROBLEM_TYPE_PREFIX: &str = "urn:skerry:problem:";

/// A problem document (RFC 9457).
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct ProblemBody {
    r#type: String,
    #[serde(default)]
    title: String,
    #[serde(default)]
    status: u16,
    #[serde(default)]
    detail: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    outcome: Option<Outcome>,
    /// If a schema has refused the write: the JSON Pointer of the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    path: Option<String>,
    /// If a schema has refused the write: the keyword that the value breaks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rule: Option<String>,
    /// A finer name beside the type: `erased` for a write to an erased document, or `attachment-pending`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
}

impl From<&Problem> for ProblemBody {
    fn from(problem: &Problem) -> Self {
        let violation = Violation::in_detail(&problem.detail).filter(|_| problem.kind == ProblemKind::Refused);
        let is_pending = problem.is_attachment_pending();
        let (path, rule) = violation.map(|violation| (violation.path, violation.rule)).unzip();
        Self {
            r#type: format!("{PROBLEM_TYPE_PREFIX}{}", problem.kind.name()),
            title: if is_pending { "The file has not arrived yet" } else { title(problem.kind) }.to_owned(),
            status: status(problem.kind),
            detail: problem.detail.clone(),
            outcome: problem.outcome,
            reason: problem
                .is_erased()
                .then_some(skerry_model::problem::ERASED)
                .or(is_pending.then_some("attachment-pending"))
                .map(str::to_owned),
            path,
            rule,
        }
    }
}

/// The problem document.
#[must_use]
pub fn to_json(problem: &Problem) -> String {
    serde_json::to_string(&ProblemBody::from(problem)).expect("plain data serializes")
}

/// The problem in the body of an answer. `None` if the body is no problem document of Skerry.
#[must_use]
pub fn from_json(body: &[u8]) -> Option<Problem> {
    serde_json::from_slice::<ProblemBody>(body).ok()?.into_problem()
}

impl ProblemBody {
    /// `None` when the type is not one of the problem types of Skerry.
    pub(crate) fn into_problem(self) -> Option<Problem> {
        let name = self.r#type.strip_prefix(PROBLEM_TYPE_PREFIX)?.to_owned();
        let kind: ProblemKind = serde_json::from_value(Value::String(name)).ok()?;
        Some(Problem { kind, detail: self.detail, outcome: self.outcome })
    }
}
