//! Reads canonical JSON (RFC 8785) in place, without building a tree.
//!
//! Canonical JSON has no white space, and equal values have equal bytes. Damaged bytes give some result but no panic.

use std::borrow::Cow;

use memchr::memchr2;
use serde::Serialize;
use serde_json::Value;

/// One value in canonical JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Json<'a>(pub(crate) &'a [u8]);

/// The types of values in their sort order. The numbers are stored in index entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum JsonType {
    Null = 1,
    Number = 2,
    String = 3,
    Object = 4,
    Array = 5,
    Boolean = 6,
}

impl<'a> Json<'a> {
    pub(crate) const NULL: Self = Self(b"null");

    pub(crate) fn kind(self) -> JsonType {
        match self.0.first() {
            None | Some(b'n') => JsonType::Null,
            Some(b'"') => JsonType::String,
            Some(b'{') => JsonType::Object,
            Some(b'[') => JsonType::Array,
            Some(b't' | b'f') => JsonType::Boolean,
            Some(_) => JsonType::Number,
        }
    }

    /// Whether this is a number, a string or a boolean.
    pub(crate) fn is_scalar(self) -> bool {
        matches!(self.kind(), JsonType::Number | JsonType::String | JsonType::Boolean)
    }

    pub(crate) fn is_container(self) -> bool {
        matches!(self.kind(), JsonType::Object | JsonType::Array)
    }

    pub(crate) fn number(self) -> f64 {
        str::from_utf8(self.0).ok().and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    /// The content of a string.
    pub(crate) fn text(self) -> Cow<'a, str> {
        match self.0.contains(&b'\\') {
            true => Cow::Owned(serde_json::from_slice(self.0).unwrap_or_default()),
            false => Cow::Borrowed(str::from_utf8(self.inside(JsonType::String)).unwrap_or_default()),
        }
    }

    /// The elements of an array. Other values have none.
    pub(crate) fn elements(self) -> impl Iterator<Item = Self> {
        let mut rest = self.inside(JsonType::Array);
        std::iter::from_fn(move || take_value(&mut rest))
    }

    /// The names and values of an object. Other values have none.
    pub(crate) fn fields(self) -> impl Iterator<Item = (Self, Self)> {
        let mut rest = self.inside(JsonType::Object);
        std::iter::from_fn(move || Some((take_value(&mut rest)?, take_value(&mut rest)?)))
    }

    /// The field whose name is this JSON string.
    pub(crate) fn field(self, name: &[u8]) -> Option<Self> {
        self.fields().find(|(found, _)| found.0 == name).map(|(_, value)| value)
    }

    fn inside(self, kind: JsonType) -> &'a [u8] {
        match self.0 {
            [_, inside @ .., _] if self.kind() == kind => inside,
            _ => &[],
        }
    }
}

/// Takes the first value and the separator behind it.
fn take_value<'a>(rest: &mut &'a [u8]) -> Option<Json<'a>> {
    let bytes = *rest;
    let (mut at, mut depth) = (0, 0_i32);
    while at < bytes.len() {
        match bytes[at] {
            b',' | b':' if depth == 0 => break,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            b'"' => at = closing_quote(bytes, at + 1),
            _ => {}
        }
        at += 1;
    }
    *rest = bytes.get(at + 1..).unwrap_or_default();
    bytes.get(..at).filter(|value| !value.is_empty()).map(Json)
}

/// Where the string ends whose content begins at `at`. The length of `bytes` if it never ends.
fn closing_quote(bytes: &[u8], mut at: usize) -> usize {
    while let Some(found) = bytes.get(at..).and_then(|rest| memchr2(b'"', b'\\', rest)) {
        at += found;
        if bytes[at] == b'"' {
            return at;
        }
        at += 2;
    }
    bytes.len()
}

/// The bytes that a view has for this value.
pub(crate) fn canonical(value: &Value) -> Vec<u8> {
    serde_json_canonicalizer::to_vec(value).expect("a JSON value has only finite numbers")
}

/// The bytes that a view has for this string.
pub(crate) fn string(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len() + 2);
    push(&mut bytes, "", text);
    bytes
}

/// Appends `before` as it is, then the value as JSON.
pub(crate) fn push<T: Serialize + ?Sized>(out: &mut Vec<u8>, before: &str, value: &T) {
    out.extend_from_slice(before.as_bytes());
    serde_json::to_writer(out, value).expect("plain data can be written to memory");
}

/// Appends a comma, unless an object or array has just begun.
pub(crate) fn separate(out: &mut Vec<u8>) {
    if !matches!(out.last(), Some(b'{' | b'[')) {
        out.push(b',');
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The strings are longer than a step of the vectorized search, and full of the bytes that end a value.
        #[test]
        fn elements_are_those_that_serde_has_written(strings in prop::collection::vec(r#"[a"\\,:\]}ü]{0,70}"#, 0..4)) {
            let array = canonical(&strings.clone().into());
            let found: Vec<_> = Json(&array).elements().map(|element| element.text().into_owned()).collect();
            prop_assert_eq!(found, strings);
            for end in 0..array.len() {
                prop_assert!(Json(&array[..end]).elements().all(|element| element.0.len() < end));
            }
        }
    }
}
