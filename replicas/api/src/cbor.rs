//! Converts JSON values to CBOR (RFC 8949) and back. CBOR that JSON cannot express is rejected, so that no value
//! changes its meaning: byte strings, tags, NaN, infinities, and keys that are not text.

use ciborium::Value as Cbor;
use serde::Serialize;
use serde_json::{Map, Number, Value};
use skerry_model::{cbor, document};

use crate::limits::{CBOR_DEPTH_MAX, CBOR_VALUES_MAX};

/// Tags of integers of any length (RFC 8949, section 3.4.3).
const POSITIVE_BIGNUM: u64 = 2;
const NEGATIVE_BIGNUM: u64 = 3;
const LONG_INTEGER: &str = "an integer of more than 64 bits";

/// Why bytes cannot be decoded as a JSON value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The bytes are not CBOR, or the value is nested too deeply.
    #[error("the body is not valid CBOR, or nests deeper than {CBOR_DEPTH_MAX} levels: {reason}")]
    Syntax {
        /// What the decoder found.
        reason: String,
    },
    /// The value has more parts than any document may have.
    #[error("the CBOR value has more than {CBOR_VALUES_MAX} parts, the limit")]
    TooMany,
    /// More bytes follow the value.
    #[error("{bytes} bytes follow the CBOR value")]
    Trailing {
        /// The number of bytes behind the value.
        bytes: usize,
    },
    /// The value has a part that JSON cannot express.
    #[error("the CBOR value has {found} at {path:?}, which JSON cannot express")]
    NotJson {
        /// The kind of the part.
        found: &'static str,
        /// The JSON Pointer to the part.
        path: String,
    },
    /// A map has the same key twice.
    #[error("the CBOR value has the key {key:?} twice in one map")]
    RepeatedKey {
        /// The repeated key.
        key: String,
    },
}

/// Encodes a value as CBOR.
///
/// # Panics
/// When the `Serialize` implementation of the value fails. No type of this crate does that.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    cbor::encode(value)
}

/// Decodes a JSON value from CBOR.
///
/// # Errors
/// [`Error`].
pub fn decode(mut bytes: &[u8]) -> Result<Value, Error> {
    if !cbor::has_at_most(CBOR_VALUES_MAX, bytes) {
        return Err(Error::TooMany);
    }
    let value: Cbor = ciborium::de::from_reader_with_recursion_limit(&mut bytes, CBOR_DEPTH_MAX)
        .map_err(|error| Error::Syntax { reason: error.to_string() })?;
    if !bytes.is_empty() {
        return Err(Error::Trailing { bytes: bytes.len() });
    }
    to_json(value, &mut Vec::new())
}

fn to_json(value: Cbor, path: &mut Vec<String>) -> Result<Value, Error> {
    let refused = |found| Err(Error::NotJson { found, path: document::pointer(path) });
    match value {
        Cbor::Null => Ok(Value::Null),
        Cbor::Bool(bool) => Ok(Value::Bool(bool)),
        Cbor::Text(text) => Ok(Value::String(text)),
        Cbor::Integer(integer) => {
            let number = i64::try_from(integer).map(Number::from).or_else(|_| u64::try_from(integer).map(Number::from));
            number.map_or_else(|_| refused(LONG_INTEGER), |number| Ok(Value::Number(number)))
        }
        Cbor::Float(float) => match Number::from_f64(float) {
            Some(number) => Ok(Value::Number(number)),
            None => refused("a number that is not finite"),
        },
        Cbor::Array(items) => {
            let items = items.into_iter().enumerate().map(|(at, item)| within(path, at.to_string(), item));
            items.collect::<Result<_, _>>().map(Value::Array)
        }
        Cbor::Map(entries) => to_object(entries, path).map(Value::Object),
        Cbor::Bytes(_) => refused("a byte string"),
        Cbor::Tag(POSITIVE_BIGNUM | NEGATIVE_BIGNUM, _) => refused(LONG_INTEGER),
        Cbor::Tag(..) => refused("a tag"),
        _ => refused("a value of an unknown type"),
    }
}

/// Converts a value inside an array or a map; `step` is its index or key.
fn within(path: &mut Vec<String>, step: String, value: Cbor) -> Result<Value, Error> {
    path.push(step);
    let value = to_json(value, path)?;
    path.pop();
    Ok(value)
}

fn to_object(entries: Vec<(Cbor, Cbor)>, path: &mut Vec<String>) -> Result<Map<String, Value>, Error> {
    let mut object = Map::new();
    for (key, value) in entries {
        let Cbor::Text(key) = key else {
            return Err(Error::NotJson { found: "a key that is not text", path: document::pointer(path) });
        };
        if object.contains_key(&key) {
            return Err(Error::RepeatedKey { key });
        }
        let value = within(path, key.clone(), value)?;
        object.insert(key, value);
    }
    Ok(object)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_round_trips() {
        let text = r#"{"a":[null,true,-1,18446744073709551615,0.1,1e300,"é"],"b":{}}"#;
        let value: Value = serde_json::from_str(text).unwrap();
        assert_eq!(decode(&encode(&value)).unwrap(), value);
    }

    #[track_caller]
    fn check_refused(hexadecimal: &[u8], expected: &str) {
        let sentence = decode(hexadecimal).unwrap_err().to_string();
        assert!(sentence.contains(expected), "{sentence}");
    }

    #[test]
    fn values_that_json_cannot_express_are_rejected() {
        check_refused(&[0x41, 0x00], "a byte string");
        check_refused(&[0xc0, 0x60], "a tag");
        check_refused(&[0xf9, 0x7e, 0x00], "not finite");
        check_refused(&[0xf9, 0x7c, 0x00], "not finite");
        check_refused(&[0xa1, 0x01, 0x02], "a key that is not text");
        check_refused(&[0xa2, 0x61, b'a', 0x01, 0x61, b'a', 0x02], r#"the key "a" twice"#);
        check_refused(&[0x3b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff], "an integer of more than 64 bits");
        // {"a": [1, 2^72]}
        let bignum = [&[0xa1, 0x61, b'a', 0x82, 0x01, 0xc2, 0x4a, 0x01][..], &[0; 9]].concat();
        check_refused(&bignum, r#"an integer of more than 64 bits at "/a/1""#);
    }

    #[test]
    fn malformed_cbor_is_rejected() {
        check_refused(&[], "not valid CBOR");
        check_refused(&[0x01, 0x02, 0x03], "2 bytes follow");
        check_refused(&[0xf6; 2 << 20], "more than");
        // A text and an array that claim a length of 2^63 - 1, and a million nested arrays: none may use much memory.
        check_refused(&[0x7b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, b'a'], "not valid CBOR");
        check_refused(&[0x9b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01], "not valid CBOR");
        check_refused(&[0x81; 1 << 20], "not valid CBOR");
    }
}
