//! The violations of one document, in a form that can be compared with those of its previous version.

use std::collections::{BTreeMap, BTreeSet};

use jsonschema::ValidationError;
use jsonschema::error::ValidationErrorKind as Kind;
use serde_json::Value;
use skerry_model::document::{pointer, steps};
use skerry_model::violation::Violation;

use crate::limits::UNEXPECTED_BYTES_MAX;
use crate::shortened;

#[derive(Default)]
pub(crate) struct Findings {
    /// Violations by their path and by the place of their rule in the schema. The path has no positions of items, because
    /// an insertion changes these.
    groups: BTreeMap<(String, String), Vec<Finding>>,
    /// Whether the document may have further violations.
    is_partial: bool,
}

struct Finding {
    violation: Violation,
    /// The distance between the value and its bound. 0 for a rule that is no bound.
    excess: f64,
}

impl Findings {
    pub(crate) fn of<'a>(errors: impl IntoIterator<Item = ValidationError<'a>>, document: &Value) -> Self {
        let mut findings = Self::default();
        for error in errors {
            let (rule, excess) = (error.kind().keyword(), excess(&error).unwrap_or(0.0));
            for (path, message) in places(&error) {
                let group = (without_positions(&path, document), error.schema_path().to_string());
                let violation = Violation { path, rule: rule.to_owned(), message };
                findings.groups.entry(group).or_default().push(Finding { violation, excess });
            }
        }
        findings
    }

    pub(crate) fn first(error: Option<ValidationError<'_>>, document: &Value) -> Self {
        Self { is_partial: true, ..Self::of(error, document) }
    }

    /// One violation by the whole document.
    pub(crate) fn whole(rule: &str, message: &str) -> Self {
        let violation = Violation { path: String::new(), rule: rule.to_owned(), message: message.to_owned() };
        Self {
            groups: BTreeMap::from([((String::new(), rule.to_owned()), vec![Finding { violation, excess: 0.0 }])]),
            is_partial: true,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }

    pub(crate) fn into_violations(self) -> Vec<Violation> {
        self.groups.into_values().flatten().map(|finding| finding.violation).collect()
    }

    /// A violation that `before` does not have, or that has become worse. If either list is partial, any violation may be new.
    pub(crate) fn added_to(&self, before: &Self) -> Option<Violation> {
        if self.is_partial || before.is_partial {
            return self.groups.values().flatten().next().map(|finding| finding.violation.clone());
        }
        self.groups.iter().find_map(|(group, now)| {
            let then = before.groups.get(group).map_or(&[][..], Vec::as_slice);
            let added = if now.len() > then.len() {
                let known: BTreeSet<_> = then.iter().map(|finding| &finding.violation.path).collect();
                now.iter().find(|finding| !known.contains(&finding.violation.path)).or(now.last())
            } else {
                let mut pairs = worst_first(now).into_iter().zip(worst_first(then));
                pairs.find(|(now, then)| now.excess > then.excess).map(|(now, _)| now)
            };
            added.map(|finding| finding.violation.clone())
        })
    }
}

fn worst_first(findings: &[Finding]) -> Vec<&Finding> {
    let mut sorted: Vec<_> = findings.iter().collect();
    sorted.sort_by(|one, other| other.excess.total_cmp(&one.excess));
    sorted
}

/// The paths that an error concerns, each with its message. The validator names the object where a user expects the field.
fn places(error: &ValidationError<'_>) -> Vec<(String, String)> {
    let path = error.instance_path().to_string();
    let field = |name: &str, message: &str| (format!("{path}{}", pointer(&[name])), message.to_owned());
    match error.kind() {
        Kind::Required { property: Value::String(name) } => vec![field(name, "the field is missing")],
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected }
            if are_listed(unexpected, &path) =>
        {
            unexpected.iter().map(|name| field(name, "the field is not allowed")).collect()
        }
        Kind::PropertyNames { error } => {
            vec![field(
                error.instance().as_str().unwrap_or_default(),
                &shortened(&error.masked_with("the name").to_string()),
            )]
        }
        _ => vec![(path, shortened(&error.masked_with("the value").to_string()))],
    }
}

/// Whether each of these fields of an object counts as a violation of its own.
fn are_listed(unexpected: &[String], path: &str) -> bool {
    (1..=UNEXPECTED_BYTES_MAX / (path.len() + size_of::<Finding>())).contains(&unexpected.len())
}

fn excess(error: &ValidationError<'_>) -> Option<f64> {
    let bound = match error.kind() {
        Kind::AdditionalProperties { unexpected } | Kind::UnevaluatedProperties { unexpected } => {
            // Too many fields count as one violation, which is worse the more they are.
            return (!are_listed(unexpected, &error.instance_path().to_string())).then_some(unexpected.len() as f64);
        }
        Kind::Minimum { limit }
        | Kind::Maximum { limit }
        | Kind::ExclusiveMinimum { limit }
        | Kind::ExclusiveMaximum { limit } => limit.as_f64()?,
        Kind::MinItems { limit }
        | Kind::MaxItems { limit }
        | Kind::MinLength { limit }
        | Kind::MaxLength { limit }
        | Kind::MinProperties { limit }
        | Kind::MaxProperties { limit } => *limit as f64,
        _ => return None,
    };
    let measure = match &**error.instance() {
        Value::String(text) => text.chars().count() as f64,
        Value::Array(items) => items.len() as f64,
        Value::Object(fields) => fields.len() as f64,
        other => other.as_f64()?,
    };
    Some((measure - bound).abs())
}

fn without_positions(path: &str, mut value: &Value) -> String {
    let mut steps = steps(path);
    for step in &mut steps {
        value = match value {
            Value::Array(_) => &value[std::mem::take(step).parse().unwrap_or(usize::MAX)],
            _ => &value[step.as_str()],
        };
    }
    pointer(&steps)
}
