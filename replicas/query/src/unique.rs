//! Refuses JSON in which an object repeats a field. A [`Value`] keeps only the last one, and a filter that has lost a condition
//! matches too many documents.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};
use skerry_model::problem::Problem;

use crate::{malformed, quoted};

const ADVICE: &str = r#"name it once, as in {"year": {"$gt": 2017, "$lt": 2019}}, or join conditions with $and or $or"#;

/// Checks the text of a query or a filter. Errors of syntax are left to its parser.
///
/// # Errors
/// `malformed`, with the name of the first repeated field.
pub fn check_unique_fields(text: &[u8]) -> Result<(), Problem> {
    repeated_field(text).map_or(Ok(()), |found| Err(malformed(format!("{found}: {ADVICE}"))))
}

/// Says which field of a JSON text is the first to be repeated, and where.
#[must_use]
pub fn repeated_field(text: &[u8]) -> Option<String> {
    let error = serde_json::from_slice::<UniqueValue>(text).err()?;
    error.is_data().then(|| error.to_string())
}

/// For `deserialize_with`.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Value, D::Error> {
    deserializer.deserialize_any(UniqueVisitor)
}

struct UniqueValue(Value);

impl<'de> Deserialize<'de> for UniqueValue {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserialize(deserializer).map(Self)
    }
}

struct UniqueVisitor;

impl<'de> Visitor<'de> for UniqueVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_none<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        deserialize(deserializer)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut items = Vec::new();
        while let Some(UniqueValue(item)) = access.next_element()? {
            items.push(item);
        }
        Ok(items.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut fields = Map::new();
        while let Some(name) = access.next_key::<String>()? {
            if fields.contains_key(&name) {
                return Err(de::Error::custom(format_args!("the field {} is repeated", quoted(&name))));
            }
            let UniqueValue(value) = access.next_value()?;
            fields.insert(name, value);
        }
        Ok(fields.into())
    }
}
