//! Refuses a change that would get the process killed. Automerge expands all operations of a change at once, so one document
//! of many small values can need more memory than a container has.

use serde_json::{Map, Value};

use super::Settings;
use super::limits::{MERGED_OPERATION_BYTES, WRITTEN_OPERATION_BYTES};
use crate::engine::Error;
use crate::memory;

/// Checks a local write of about `length` bytes of JSON.
pub(super) fn check_write(
    settings: &Settings,
    seen: &Map<String, Value>,
    wanted: &Map<String, Value>,
    length: usize,
) -> Result<(), Error> {
    if length.saturating_mul(WRITTEN_OPERATION_BYTES) <= memory::headroom() {
        return Ok(());
    }
    let [seen, wanted] = [seen, wanted].map(|fields| Value::Object(fields.clone()));
    let characters = |of: &Value, field| of.pointer(field).and_then(Value::as_str).map_or(0, |it| it.chars().count());
    let typed = settings.text.iter().map(|field| characters(&wanted, field).saturating_sub(characters(&seen, field)));
    check(new_values(Some(&seen), &wanted) + typed.sum::<usize>(), WRITTEN_OPERATION_BYTES)
}

/// Checks a change of an edge or a client.
pub(super) fn check_merge(operations: usize) -> Result<(), Error> {
    check(operations, MERGED_OPERATION_BYTES)
}

fn check(operations: usize, bytes_each: usize) -> Result<(), Error> {
    let max = memory::headroom() / bytes_each;
    if operations <= max {
        return Ok(());
    }
    let reason = format!(
        "the write changes {operations} values or characters, but this machine or container has memory for {max} at once: \
         write them in several steps, or raise its memory limit"
    );
    Err(Error::Refused { reason })
}

/// An estimate. Items count as kept if they have kept their distance to either end of their list.
fn new_values(seen: Option<&Value>, wanted: &Value) -> usize {
    let inner: usize = match wanted {
        _ if seen == Some(wanted) => return 0,
        Value::Object(fields) => {
            fields.iter().map(|(name, field)| new_values(seen.and_then(|seen| seen.get(name)), field)).sum()
        }
        Value::Array(items) => {
            let old = seen.and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
            let from_end = |at: usize| old.get((at + old.len()).checked_sub(items.len())?);
            let changed = items.iter().enumerate().filter(|(at, item)| from_end(*at) != Some(item));
            changed.map(|(at, item)| new_values(old.get(at), item)).sum()
        }
        _ => 0,
    };
    inner + 1
}
