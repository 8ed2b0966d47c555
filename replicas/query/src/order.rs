//! The order of values, as an encoding whose bytes sort like the values. Index entries and cursors consist of it.
//!
//! | type | bytes after the type's number |
//! |---|---|
//! | number | the 8 bytes of the float, with the sign bit flipped, or all bits if it is negative |
//! | string | each byte of UTF-8 plus one, then 0 |
//! | object, array, boolean | the canonical JSON, like a string |
//! | null | none |
//!
//! A descending value has all bits inverted. No encoded value is a prefix of another, so values can be concatenated.
//! Strings with a common prefix form one range, which encodings in padded groups do not offer.

use std::fmt;

use skerry_model::DocumentKey;
use skerry_model::problem::Problem;

use crate::json::{self, Json, JsonType};
use crate::path::{self, Path};

/// A field of a sort order or of an index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SortField {
    pub(crate) path: Path,
    pub(crate) descending: bool,
}

impl SortField {
    pub(crate) fn parse(text: &str) -> Result<Self, Problem> {
        let field = text.strip_prefix('-').unwrap_or(text);
        let path = match path::argument(field, "$folded") {
            Some(inner) => Path::Folded(Box::new(Path::parse(inner)?)),
            None => Path::parse(field)?,
        };
        Ok(Self { path, descending: text.starts_with('-') })
    }

    /// The key, which breaks ties in the direction of the last field.
    pub(crate) fn key_after(fields: &[Self]) -> Self {
        Self { path: Path::Key, descending: fields.last().is_some_and(|last| last.descending) }
    }
}

impl fmt::Display for SortField {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}", if self.descending { "-" } else { "" }, self.path)
    }
}

/// The position of a document in an order: its encoded sort values.
pub(crate) fn position(order: &[SortField], key: &str, root: Json<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(16 * order.len() + key.len());
    write_position(&mut out, order, key, root);
    out
}

/// Like [`position`], into a buffer whose content it replaces.
pub(crate) fn write_position(out: &mut Vec<u8>, order: &[SortField], key: &str, root: Json<'_>) {
    out.clear();
    for field in order {
        match &field.path {
            Path::Key => push_text(out, key, field.descending),
            path => push(out, Json(&path.value(key, root)), field.descending),
        }
    }
}

pub(crate) fn encode(value: Json<'_>, descending: bool) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.0.len() + 8);
    push(&mut out, value, descending);
    out
}

pub(crate) fn push(out: &mut Vec<u8>, value: Json<'_>, descending: bool) {
    let (kind, mask) = (value.kind(), mask(descending));
    out.push(kind as u8 ^ mask);
    match kind {
        JsonType::Null => {}
        JsonType::Number => {
            let number = value.number();
            let bits = if number < 0.0 { !number.to_bits() } else { number.to_bits() | (1 << 63) };
            out.extend(bits.to_be_bytes().map(|byte| byte ^ mask));
        }
        JsonType::String => push_terminated(out, value.text().as_bytes(), mask),
        JsonType::Object | JsonType::Array | JsonType::Boolean => push_terminated(out, value.0, mask),
    }
}

pub(crate) fn push_text(out: &mut Vec<u8>, text: &str, descending: bool) {
    out.push(JsonType::String as u8 ^ mask(descending));
    push_terminated(out, text.as_bytes(), mask(descending));
}

fn push_terminated(out: &mut Vec<u8>, utf8: &[u8], mask: u8) {
    // UTF-8 has no byte 255.
    out.extend(utf8.iter().map(|byte| byte.saturating_add(1) ^ mask));
    out.push(mask);
}

/// Appends an encoded value of either direction in the given direction.
pub(crate) fn push_encoded(out: &mut Vec<u8>, encoded: &[u8], descending: bool) {
    let mask = mask_of(encoded) ^ mask(descending);
    out.extend(encoded.iter().map(|byte| byte ^ mask));
}

/// The encoded values in a concatenation.
pub(crate) fn split(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let mask = mask_of(rest);
        let length = match rest.first()? ^ mask {
            kind if kind == JsonType::Null as u8 => 1,
            kind if kind == JsonType::Number as u8 => 9,
            _ => rest.iter().position(|byte| *byte == mask)? + 1,
        };
        rest.split_off(..length)
    })
}

/// The key with which a position or the values of an entry end.
pub(crate) fn last_key(values: &[u8]) -> Option<DocumentKey> {
    DocumentKey::new(text(split(values).last()?)?).ok()
}

pub(crate) fn kind(encoded: &[u8]) -> JsonType {
    let number = encoded.first().map(|first| first ^ mask_of(encoded));
    let kinds = [JsonType::Number, JsonType::String, JsonType::Object, JsonType::Array, JsonType::Boolean];
    kinds.into_iter().find(|kind| Some(*kind as u8) == number).unwrap_or(JsonType::Null)
}

/// The canonical JSON of an encoded value.
pub(crate) fn decode(encoded: &[u8]) -> Vec<u8> {
    match kind(encoded) {
        JsonType::Null => Json::NULL.0.to_vec(),
        JsonType::Number => json::canonical(&number(encoded).into()),
        JsonType::String => json::string(&text(encoded).unwrap_or_default()),
        JsonType::Object | JsonType::Array | JsonType::Boolean => content(encoded),
    }
}

pub(crate) fn number(encoded: &[u8]) -> f64 {
    let bits = u64::from_be_bytes(encoded.last_chunk().copied().unwrap_or([0; 8]).map(|byte| byte ^ mask_of(encoded)));
    f64::from_bits(if bits >> 63 == 1 { bits ^ (1 << 63) } else { !bits })
}

/// `None` if the value is no string.
pub(crate) fn text(encoded: &[u8]) -> Option<String> {
    (kind(encoded) == JsonType::String).then(|| String::from_utf8(content(encoded)).ok())?
}

fn content(encoded: &[u8]) -> Vec<u8> {
    let ([_, inside @ .., _], mask) = (encoded, mask_of(encoded)) else { return Vec::new() };
    inside.iter().map(|byte| (byte ^ mask).wrapping_sub(1)).collect()
}

fn mask(descending: bool) -> u8 {
    if descending { u8::MAX } else { 0 }
}

fn mask_of(encoded: &[u8]) -> u8 {
    mask(encoded.first().is_some_and(|kind| *kind >= 0x80))
}
