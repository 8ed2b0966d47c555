//! Parses the body of a transaction. It refuses the forms in which serde would drop a write or a condition in silence.

use std::collections::BTreeSet;
use std::fmt;

use serde::de::{self, Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::Value;
use skerry_model::document;
use skerry_model::problem::{Problem, ProblemKind};

use super::TransactionBody;

impl TransactionBody {
    /// Parses a transaction as a core node does.
    ///
    /// # Errors
    /// A problem if the text is not a transaction, repeats a field outside a document, or has a condition that is `null`.
    pub fn from_json(text: &[u8]) -> Result<Self, Problem> {
        let value = document::parse_value(text)?;
        check_fields(text)?;
        Self::from_value(value)
    }

    pub(super) fn from_value(value: Value) -> Result<Self, Problem> {
        UniqueFields::deserialize(&value).map_err(malformed)?;
        for (at, write) in value["write"].as_array().into_iter().flatten().enumerate() {
            let is_null = |field: &&str| write.get(field).is_some_and(Value::is_null);
            if let Some(field) = ["if_match", "if_none_match", "base"].into_iter().find(is_null) {
                let detail = format!(
                    "write[{at}]: {field} is null: give an ETag, or leave the field out. If the document must not exist, \
                     use \"if_none_match\": \"*\""
                );
                return Err(Problem::new(ProblemKind::Malformed, detail));
            }
        }
        serde_json::from_value(value).map_err(malformed)
    }
}

/// Refuses repeated fields. That needs the text, because a [`Value`] keeps only the last of them.
pub(super) fn check_fields(text: &[u8]) -> Result<(), Problem> {
    serde_json::from_slice(text).map(|UniqueFields| ()).map_err(malformed)
}

fn malformed(error: serde_json::Error) -> Problem {
    let detail = format!("the body must be {{\"write\": […]}}, {{\"read\": […]}} or have both fields, but: {error}");
    Problem::new(ProblemKind::Malformed, detail)
}

/// A transaction or one of its writes: an object that has each field once. For a struct, serde would also take an array.
struct UniqueFields;

impl<'de> Deserialize<'de> for UniqueFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self)
    }
}

impl<'de> Visitor<'de> for UniqueFields {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self, A::Error> {
        let mut seen = BTreeSet::new();
        while let Some(name) = fields.next_key::<String>()? {
            if seen.contains(&name) {
                return Err(de::Error::custom(format!("the field \"{name:.64}\" is repeated")));
            }
            if name == "write" {
                fields.next_value::<Vec<Self>>()?;
            } else {
                fields.next_value::<IgnoredAny>()?;
            }
            seen.insert(name);
        }
        Ok(self)
    }
}
