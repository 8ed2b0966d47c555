//! How a document breaks the JSON Schema of its collection.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Deserializer, Value};

use crate::compat::reason::VIOLATION;
use crate::problem::{Problem, ProblemKind};

const BEFORE_PATH: &str = " fails at ";

/// One rule of a schema that one value breaks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Violation {
    /// The JSON Pointer of the value, or of the missing field. Empty for the whole document.
    pub path: String,
    /// The keyword of JSON Schema, such as `minimum`.
    pub rule: String,
    /// What is wrong. It never quotes the value, because a writer may lack the right to read.
    pub message: String,
}

impl Violation {
    /// The violation that a problem or a stranded change names in its `detail`. It travels as this sentence, so that
    /// nodes, edges and clients of every release pass it on.
    #[must_use]
    pub fn in_detail(detail: &str) -> Option<Self> {
        let (rule, rest) = detail.split_once(VIOLATION)?.1.split_once(BEFORE_PATH)?;
        let mut strings = Deserializer::from_str(rest).into_iter::<String>();
        let path = strings.next()?.ok()?;
        let message = rest.get(strings.byte_offset()..)?.strip_prefix(": ")?;
        Some(Self { path, rule: rule.to_owned(), message: message.to_owned() })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{VIOLATION}{}{BEFORE_PATH}{}: {}", self.rule, Value::from(self.path.as_str()), self.message)
    }
}

impl From<Violation> for Problem {
    fn from(violation: Violation) -> Self {
        Self::new(ProblemKind::Refused, violation.to_string())
    }
}
