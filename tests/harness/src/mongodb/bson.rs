//! The part of BSON (bsonspec.org, version 1.1) that JSON values need.
//!
//! The crate `bson` would switch on `preserve_order` in serde_json, also for the binaries under test.

use serde_json::{Map, Value};

const ORDERED: &str = "$ordered";

/// An object whose fields keep their order in BSON, as commands, sort orders and indexes need it.
pub(super) fn ordered<'n>(fields: impl IntoIterator<Item = (&'n str, Value)>) -> Value {
    let pairs: Value = fields.into_iter().map(|(name, value)| Value::Array(vec![name.into(), value])).collect();
    Value::from_iter([(ORDERED, pairs)])
}

/// Appends an object or an array.
pub(super) fn encode(container: &Value, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend([0; 4]);
    if let Some(pairs) = container[ORDERED].as_array() {
        pairs.iter().for_each(|pair| encode_field(pair[0].as_str().expect("it is a name"), &pair[1], out));
    } else if let Some(fields) = container.as_object() {
        fields.iter().for_each(|(name, value)| encode_field(name, value, out));
    } else if let Some(items) = container.as_array() {
        items.iter().enumerate().for_each(|(at, value)| encode_field(&at.to_string(), value, out));
    }
    out.push(0);
    let length = length(out.len() - start);
    out[start..start + 4].copy_from_slice(&length);
}

pub(super) fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("a message has less than 4 GiB").to_le_bytes()
}

fn encode_field(name: &str, value: &Value, out: &mut Vec<u8>) {
    let mut field = |kind: u8, content: &[u8]| out.extend([&[kind], name.as_bytes(), &[0], content].concat());
    match value {
        Value::Null => field(0x0a, &[]),
        Value::Bool(truth) => field(0x08, &[u8::from(*truth)]),
        Value::Number(number) => match number.as_i64() {
            Some(integer) => field(0x12, &integer.to_le_bytes()),
            None => field(0x01, &number.as_f64().expect("it is a number").to_le_bytes()),
        },
        Value::String(text) => field(0x02, &[&length(text.len() + 1), text.as_bytes(), &[0]].concat()),
        Value::Object(_) | Value::Array(_) => {
            field(if value.is_object() { 0x03 } else { 0x04 }, &[]);
            encode(value, out);
        }
    }
}

/// Takes a document.
pub(super) fn decode(rest: &mut &[u8]) -> Value {
    Map::from_iter(decode_fields(rest)).into()
}

fn decode_fields(rest: &mut &[u8]) -> Vec<(String, Value)> {
    let mut fields = Vec::new();
    take::<4>(rest);
    while let [kind @ 1..=u8::MAX] = take::<1>(rest) {
        let name_bytes = rest.iter().position(|byte| *byte == 0).expect("a name ends");
        let name = take_text(rest, name_bytes);
        let value = match kind {
            0x01 => f64::from_le_bytes(take(rest)).into(),
            0x02 => {
                let bytes = u32::from_le_bytes(take(rest)) as usize;
                take_text(rest, bytes - 1).into()
            }
            0x03 => decode(rest),
            0x04 => decode_fields(rest).into_iter().map(|(_, item)| item).collect(),
            0x08 => (take::<1>(rest) == [1]).into(),
            0x0a => Value::Null,
            0x10 => i32::from_le_bytes(take(rest)).into(),
            0x12 => i64::from_le_bytes(take(rest)).into(),
            _ => unreachable!("{name} has the type {kind}, which JSON lacks"),
        };
        fields.push((name, value));
    }
    fields
}

fn take<const N: usize>(rest: &mut &[u8]) -> [u8; N] {
    rest.split_off(..N).and_then(|bytes| bytes.try_into().ok()).expect("the document is whole")
}

fn take_text(rest: &mut &[u8], bytes: usize) -> String {
    String::from_utf8_lossy(&rest.split_off(..=bytes).expect("the document is whole")[..bytes]).into_owned()
}
