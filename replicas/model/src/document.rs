//! Documents as JSON: parsing within the limits, the canonical form (RFC 8785) that is the same on every replica, and
//! splices that turn one version of a document into another.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::limits;

/// RFC 8785 writes numbers from this one on with an exponent, and smaller ones as plain digits.
const PLAIN_DIGITS_BELOW: f64 = 1e21;
/// How many characters of a rejected integer an error message shows.
const INTEGER_CHARS_SHOWN: usize = 40;
/// With some of its features, serde_json gives field names with this beginning a special meaning. A program that embeds an
/// edge or uses the client may have these features, and such a field could overflow its stack.
pub(crate) const RESERVED_PREFIX: &str = "$serde_json::private::";

/// Why a document was rejected.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The document is not JSON.
    #[error("the document is not valid JSON: {}", syntax(.0))]
    Syntax(#[source] serde_json::Error),
    /// The document is JSON, but not an object.
    #[error("a document must be a JSON object, this is {found}")]
    NotAnObject {
        /// The type of the value, such as `an array`.
        found: &'static str,
    },
    /// The document is too large.
    #[error("the document is {bytes} bytes, the limit is {max}")]
    TooLarge {
        /// Its length as canonical JSON, in bytes.
        bytes: usize,
        /// The limit, in bytes.
        max: usize,
    },
    /// The document has too many levels of nested arrays and objects.
    #[error("the document nests deeper than {max} levels at {path}")]
    TooDeep {
        /// The JSON Pointer of the first value beyond the limit.
        path: String,
        /// The largest number of levels.
        max: usize,
    },
    /// The document contains an integer that canonical JSON cannot represent exactly.
    #[error("the integer {number} at {path} is beyond 2^53 - 1 and would lose digits: send it as a string")]
    Integer {
        /// The JSON Pointer of the integer.
        path: String,
        /// The integer, shortened.
        number: String,
    },
    /// The name of a field is reserved.
    #[error("field names that begin with {RESERVED_PREFIX} are reserved: rename the field {path}")]
    ReservedName {
        /// The JSON Pointer of the field.
        path: String,
    },
}

/// A document as readers see it: canonical JSON (RFC 8785) of an object within the limits. Equal documents have equal
/// bytes.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct View(Bytes);

impl View {
    /// The view of an object that [`parse`] or [`check`] has accepted.
    ///
    /// # Errors
    /// [`Error::TooLarge`] when it is longer than [`limits::DOCUMENT_BYTES_MAX`].
    pub fn of(document: &Map<String, Value>) -> Result<Self, Error> {
        let bytes = match is_canonical(document) {
            true => serde_json::to_vec(document),
            false => serde_json_canonicalizer::to_vec(document),
        };
        let bytes = bytes.map_err(Error::Syntax)?;
        let (size, max) = (bytes.len(), limits::DOCUMENT_BYTES_MAX);
        if size > max {
            return Err(Error::TooLarge { bytes: size, max });
        }
        Ok(Self(Bytes::from(bytes)))
    }

    /// The view with these bytes, which [`View::of`] made earlier. They are not checked: use it only for bytes from
    /// storage or from a trusted replica.
    #[must_use]
    pub fn from_canonical(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The canonical JSON.
    #[must_use]
    pub fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Parses the view.
    ///
    /// # Errors
    /// [`Error::Syntax`] when the bytes are damaged.
    pub fn object(&self) -> Result<Map<String, Value>, Error> {
        serde_json::from_slice(&self.0).map_err(Error::Syntax)
    }
}

/// Whether serde_json writes an object as RFC 8785 demands. It is much faster than the canonicalizer, and differs only in
/// the order of names and in numbers that are not small integers.
fn is_canonical(fields: &Map<String, Value>) -> bool {
    fn value_is_canonical(value: &Value) -> bool {
        match value {
            Value::Null | Value::Bool(_) | Value::String(_) => true,
            Value::Number(number) => number.as_i64().is_some_and(|number| number.unsigned_abs() <= limits::INTEGER_MAX),
            Value::Array(items) => items.iter().all(value_is_canonical),
            Value::Object(fields) => is_canonical(fields),
        }
    }
    let is_sorted = fields.keys().is_sorted_by(|one, next| one.encode_utf16().lt(next.encode_utf16()));
    is_sorted && fields.values().all(value_is_canonical)
}

/// Writes the canonical JSON.
impl std::fmt::Display for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl std::fmt::Debug for View {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "View({self})")
    }
}

/// Says where a text is not valid JSON, and why, to somebody who does not know the parser.
#[must_use]
pub fn syntax(error: &serde_json::Error) -> String {
    let text = error.to_string();
    let reason = match text.split(" at line ").next().unwrap_or_default() {
        _ if error.is_eof() => "the text ends too early",
        "key must be a string" => "field names need double quotes",
        "expected value" | "expected ident" => "expected a text in double quotes, a number, true, false, null, [ or {",
        reason => reason,
    };
    format!("line {}, column {}: {reason}", error.line(), error.column())
}

/// Parses a document that a client sent.
///
/// # Errors
/// [`Error`] when the text is not a JSON object or exceeds a limit. The length limit is checked by [`View::of`].
pub fn parse(text: &[u8]) -> Result<Map<String, Value>, Error> {
    check(parse_value(text)?)
}

/// Parses any JSON value that a client sent.
///
/// # Errors
/// [`Error::Syntax`] when the text is not JSON. [`Error::Integer`] when an integer has more than 64 bits, since
/// serde_json would round it.
pub fn parse_value(text: &[u8]) -> Result<Value, Error> {
    let value = serde_json::from_slice(text).map_err(Error::Syntax)?;
    let Some(integer) = rounded_integer(text) else { return Ok(value) };
    let path = path_of(&value, integer.parse().unwrap_or_default(), &mut Vec::new()).unwrap_or_default();
    Err(Error::Integer { path, number: integer.chars().take(INTEGER_CHARS_SHOWN).collect() })
}

/// The first integer of more than 64 bits in a valid JSON text. It must be found before parsing: the parsed value looks
/// like a floating-point number such as 1e30, and those may be large.
fn rounded_integer(text: &[u8]) -> Option<&str> {
    first_number(text, |token| is_integer(token) && token.parse::<u64>().is_err() && token.parse::<i64>().is_err())
}

/// The beginning of the first number in a JSON text that has a fraction or an exponent, and loses digits as a double.
#[doc(hidden)]
#[must_use]
pub fn rounded_fraction(text: &[u8]) -> Option<&str> {
    let is_rounded =
        |token: &str| !is_integer(token) && token.parse().is_ok_and(|number| !has_digits_of(number, token));
    first_number(text, is_rounded).map(|token| &token[..token.len().min(INTEGER_CHARS_SHOWN)])
}

/// Whether a number is written with all significant digits of the text that it was read from.
#[doc(hidden)]
#[must_use]
pub fn has_digits_of(number: f64, text: &str) -> bool {
    let digits = |text: &str| {
        text.split(['e', 'E']).next().unwrap_or_default().replace(['.', '-'], "").trim_matches('0').to_owned()
    };
    (text.len() <= f64::DIGITS as usize && number.is_normal()) || digits(text) == digits(&format!("{number:e}"))
}

#[doc(hidden)]
#[must_use]
pub fn rounding_notice(number: &str) -> String {
    format!("{number} is rounded, because a number keeps only about 15 digits: store it as text to keep all")
}

fn is_integer(token: &str) -> bool {
    token.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'-'))
}

fn first_number(text: &[u8], is_wanted: impl Fn(&str) -> bool) -> Option<&str> {
    let mut rest = text;
    loop {
        let start = rest.iter().position(|byte| matches!(byte, b'"' | b'-' | b'0'..=b'9'))?;
        rest = &rest[start..];
        let end = if rest[0] == b'"' {
            let mut escaped = false;
            let closes = |byte: &u8| {
                let closes = *byte == b'"' && !escaped;
                escaped = *byte == b'\\' && !escaped;
                closes
            };
            rest[1..].iter().position(closes)? + 2
        } else {
            let is_number = |byte: &u8| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E');
            rest.iter().position(|byte| !is_number(byte)).unwrap_or(rest.len())
        };
        let (token, behind) = rest.split_at(end);
        if token[0] != b'"'
            && let Ok(token) = str::from_utf8(token)
            && is_wanted(token)
        {
            return Some(token);
        }
        rest = behind;
    }
}

/// The path of the first number with this value.
fn path_of<'v>(value: &'v Value, number: f64, path: &mut Vec<std::borrow::Cow<'v, str>>) -> Option<String> {
    let mut inside = |step: std::borrow::Cow<'v, str>, value| {
        path.push(step);
        let found = path_of(value, number, path);
        path.pop();
        found
    };
    match value {
        Value::Number(found) => (found.as_f64() == Some(number)).then(|| place(path)),
        Value::Array(items) => items.iter().enumerate().find_map(|(at, item)| inside(at.to_string().into(), item)),
        Value::Object(fields) => fields.iter().find_map(|(name, field)| inside(name.as_str().into(), field)),
        Value::Null | Value::Bool(_) | Value::String(_) => None,
    }
}

/// The JSON Pointer for an error message. The empty pointer would tell users nothing, so it becomes "the top".
fn place<S: AsRef<str>>(path: &[S]) -> String {
    if path.is_empty() { "the top".to_owned() } else { pointer(path) }
}

/// Checks a document that was not parsed from JSON text, for example one that arrived as CBOR.
///
/// # Errors
/// The same as [`parse`].
pub fn check(value: Value) -> Result<Map<String, Value>, Error> {
    check_value(&value, &mut Vec::new())?;
    match value {
        Value::Object(object) => Ok(object),
        Value::Null => Err(Error::NotAnObject { found: "null" }),
        Value::Bool(_) => Err(Error::NotAnObject { found: "a boolean" }),
        Value::Number(_) => Err(Error::NotAnObject { found: "a number" }),
        Value::String(_) => Err(Error::NotAnObject { found: "a string" }),
        Value::Array(_) => Err(Error::NotAnObject { found: "an array" }),
    }
}

/// Checks the depth, the numbers and the field names of any JSON value, such as a merge patch. `path` is the path of the
/// value within its document.
///
/// # Errors
/// [`Error::TooDeep`], [`Error::Integer`] or [`Error::ReservedName`].
pub fn check_value<'v>(value: &'v Value, path: &mut Vec<std::borrow::Cow<'v, str>>) -> Result<(), Error> {
    if path.len() > limits::DOCUMENT_DEPTH_MAX {
        return Err(Error::TooDeep { path: pointer(path), max: limits::DOCUMENT_DEPTH_MAX });
    }
    if path.last().is_some_and(|name| is_reserved(name)) {
        return Err(Error::ReservedName { path: pointer(path) });
    }
    match value {
        Value::Number(number) => {
            // RFC 8785 writes a float without a fraction as plain digits, so the limit for integers applies to it too.
            let digits = number.as_f64().filter(|float| float.fract() == 0.0 && float.abs() < PLAIN_DIGITS_BELOW);
            let magnitude = number.as_u64().or_else(|| number.as_i64().map(i64::unsigned_abs));
            let too_large = magnitude.is_some_and(|magnitude| magnitude > limits::INTEGER_MAX)
                || magnitude.is_none() && digits.is_some_and(|float| float.abs() > limits::INTEGER_MAX as f64);
            match too_large {
                true => Err(Error::Integer { path: place(path), number: number.to_string() }),
                false => Ok(()),
            }
        }
        Value::Array(items) => items.iter().enumerate().try_for_each(|(at, item)| {
            path.push(at.to_string().into());
            let checked = check_value(item, path);
            path.pop();
            checked
        }),
        Value::Object(fields) => fields.iter().try_for_each(|(name, field)| {
            path.push(name.as_str().into());
            let checked = check_value(field, path);
            path.pop();
            checked
        }),
        Value::Null | Value::Bool(_) | Value::String(_) => Ok(()),
    }
}

/// Whether no document may have a field with this name.
pub(crate) fn is_reserved(name: &str) -> bool {
    name.starts_with(RESERVED_PREFIX)
}

/// The JSON Pointer (RFC 6901) for a list of field names and item indices.
#[must_use]
pub fn pointer<S: AsRef<str>>(steps: &[S]) -> String {
    steps.iter().fold(String::new(), |mut text, step| {
        text.push('/');
        text.push_str(&step.as_ref().replace('~', "~0").replace('/', "~1"));
        text
    })
}

/// The field names and item indices in a JSON Pointer (RFC 6901).
#[must_use]
pub fn steps(pointer: &str) -> Vec<String> {
    pointer.split('/').skip(1).map(|step| step.replace("~1", "/").replace("~0", "~")).collect()
}

/// One replacement that turns one byte string into another. Versions of a view are stored and sent as splices, so that
/// a small edit of a large document stays small.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Splice {
    /// Where the replaced bytes start.
    pub offset: u32,
    /// How many bytes are removed.
    pub removed: u32,
    /// The bytes that are inserted at the same place.
    pub inserted: Bytes,
}

/// A splice reaches past the end of the bytes that it should change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a splice of {removed} bytes at {offset} does not fit into {length} bytes")]
pub struct SpliceMismatch {
    offset: u32,
    removed: u32,
    length: usize,
}

impl Splice {
    /// The splice that turns `old` into `new`. It replaces everything between their common start and their common end.
    ///
    /// # Panics
    /// When `old` or `new` is longer than 4 GiB. Documents are at most 1 MiB long.
    #[must_use]
    pub fn between(old: &[u8], new: &Bytes) -> Self {
        let prefix = old.iter().zip(new.iter()).take_while(|(a, b)| a == b).count();
        let (old_rest, new_rest) = (&old[prefix..], &new[prefix..]);
        let suffix = old_rest.iter().rev().zip(new_rest.iter().rev()).take_while(|(a, b)| a == b).count();
        let fits = |length: usize| u32::try_from(length).expect("a document is at most 1 MiB");
        Self {
            offset: fits(prefix),
            removed: fits(old_rest.len() - suffix),
            inserted: new.slice(prefix..new.len() - suffix),
        }
    }

    /// Applies the splice to `old`.
    ///
    /// # Errors
    /// [`SpliceMismatch`] when the splice reaches past the end of `old`.
    pub fn apply(&self, old: &[u8]) -> Result<Bytes, SpliceMismatch> {
        let (offset, removed) = (self.offset as usize, self.removed as usize);
        let mismatch = SpliceMismatch { offset: self.offset, removed: self.removed, length: old.len() };
        let head = old.get(..offset).ok_or_else(|| mismatch.clone())?;
        let tail = old.get(offset + removed..).ok_or(mismatch)?;
        Ok([head, &self.inserted, tail].concat().into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn canonical(text: &str) -> String {
        String::from_utf8(View::of(&parse(text.as_bytes()).unwrap()).unwrap().bytes().to_vec()).unwrap()
    }

    #[test]
    fn views_are_canonical() {
        assert_eq!(canonical(r#"{ "b": 1.0, "a": [1e2, "\u00e9"] }"#), r#"{"a":[100,"é"],"b":1}"#);
        assert_eq!(canonical(r#"{"z":0.1,"€":-0.0}"#), r#"{"z":0.1,"€":0}"#);
    }

    #[track_caller]
    fn check_refused(text: &str, expected: &str) {
        assert_eq!(parse(text.as_bytes()).unwrap_err().to_string(), expected);
    }

    /// The first case also fails if a dependency switches on the feature `raw_value` of serde_json.
    #[test]
    fn the_special_field_names_of_serde_json_are_refused() {
        let expected = "field names that begin with $serde_json::private:: are reserved: \
                        rename the field /a/$serde_json::private::RawValue";
        check_refused(r#"{"a":{"$serde_json::private::RawValue":"[1]"}}"#, expected);
        check_refused(r#"{"a":{"b":1,"\u0024serde_json::private::RawValue":"[1]"}}"#, expected);
    }

    #[test]
    fn errors_name_the_path_and_the_limit() {
        check_refused("[1]", "a document must be a JSON object, this is an array");
        let quotes = "the document is not valid JSON: line 1, column 2: field names need double quotes";
        check_refused("{name: 1}", quotes);
        check_refused("{", "the document is not valid JSON: line 1, column 1: the text ends too early");
        check_refused(
            r#"{"a/b":[9007199254740992]}"#,
            "the integer 9007199254740992 at /a~1b/0 is beyond 2^53 - 1 and would lose digits: send it as a string",
        );
        check_refused(
            r#"{"a":1e16}"#,
            "the integer 1e+16 at /a is beyond 2^53 - 1 and would lose digits: send it as a string",
        );
        check_refused(
            r#"{"a":"\\\"1e","b":[1e30,-1234567890123456789012345]}"#,
            "the integer -1234567890123456789012345 at /b/1 is beyond 2^53 - 1 and would lose digits: send it as a string",
        );
        check_refused(
            &format!(r#"{{"a":1{}}}"#, "0".repeat(60)),
            &format!(
                "the integer 1{} at /a is beyond 2^53 - 1 and would lose digits: send it as a string",
                "0".repeat(39)
            ),
        );
        assert!(parse(br#"{"a":1e21,"b":9007199254740991.0,"c":"123456789012345678901234567890"}"#).is_ok());
        let deep = format!("{}1{}", r#"{"a":"#.repeat(65), "}".repeat(65));
        assert!(
            parse(deep.as_bytes()).unwrap_err().to_string().starts_with("the document nests deeper than 64 levels")
        );
        let large = format!(r#"{{"a":"{}"}}"#, "x".repeat(limits::DOCUMENT_BYTES_MAX));
        let refused = View::of(&parse(large.as_bytes()).unwrap()).unwrap_err();
        assert_eq!(refused.to_string(), "the document is 1048584 bytes, the limit is 1048576");
    }

    /// Two fields, with names that UTF-8 and UTF-16 order differently, among others.
    fn fields() -> impl Strategy<Value = Value> {
        let name = || prop_oneof!["[a-c]{0,2}", "[\u{e000}\u{1f30a}]", "(?s).{0,3}"];
        let number =
            prop_oneof![any::<i64>().prop_map(Value::from), (-99..99).prop_map(|n| Value::from(f64::from(n) / 2.0))];
        let scalar =
            prop_oneof![number, (-99..99).prop_map(Value::from), "(?s)[\0-\x7f\u{2028}]*.?".prop_map(Value::from)];
        (name(), name(), scalar)
            .prop_map(|(one, other, value)| serde_json::json!({ one: [{ other.clone(): value }], other: true }))
    }

    proptest! {
        #[test]
        fn a_view_has_the_bytes_that_the_canonicalizer_writes(fields in fields()) {
            let view = View::of(fields.as_object().unwrap()).unwrap();
            prop_assert_eq!(view.to_string(), serde_json_canonicalizer::to_string(&fields).unwrap());
        }

        #[test]
        fn a_splice_turns_the_old_bytes_into_the_new_ones(old: Vec<u8>, new: Vec<u8>) {
            let new = Bytes::from(new);
            prop_assert_eq!(Splice::between(&old, &new).apply(&old).unwrap(), new);
        }

        #[test]
        fn a_splice_that_does_not_fit_is_refused(offset: u32, removed: u32, old in proptest::collection::vec(any::<u8>(), 0..50)) {
            let fits = (u64::from(offset) + u64::from(removed)) <= old.len() as u64;
            prop_assert_eq!(Splice { offset, removed, inserted: Bytes::new() }.apply(&old).is_ok(), fits);
        }
    }
}
