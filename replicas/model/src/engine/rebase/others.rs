//! Replays the writes of others with their real times, so that an older late write loses as it would have without its detour.
//!
//! Only contested values need a time. So a first merge finds them, and a second one writes them one after another.

use std::collections::BTreeMap;

use serde_json::Value;

use super::temporary::OtherWrite;
use super::{Fields, LateMerge, LateWrite, Present};
use crate::document;
use crate::engine::json::{LastWrite, LastWrites, into_fields, lookup, new_indices, set};
use crate::engine::{Error, Viewed, Write};
use crate::policy::{Chooser, Conflict};

/// A value of the present document that the late write contests.
struct Contested {
    path: Vec<String>,
    /// What both sides saw there.
    ancestor: Option<Value>,
}

pub(super) fn merge_in_time(late: &LateWrite<'_>, present: &Present<'_>) -> Result<(Viewed, LateMerge), Error> {
    let Present { engine, chooser, .. } = *present;
    let others = match present.content.zip(present.history) {
        Some((content, history)) if matches!(chooser, Chooser::Document(..)) => {
            let whole = Write::Put(content.clone());
            history.last_writes(chooser).latest().map(|last| vec![beside(late, whole, last)])
        }
        // Under `json`, the ids of the operations decide, and these are lost.
        Some((content, history)) if !matches!(chooser, Chooser::Json) => {
            let contested = contested(late, present, content)?;
            (!contested.is_empty()).then(|| in_order(late, content, contested, &history.last_writes(chooser)))
        }
        Some(_) | None => None,
    };
    match others {
        Some(others) => late.merge_after(&others, present.content, engine, chooser),
        None => late.merge(present.content, engine, chooser),
    }
}

fn contested(late: &LateWrite<'_>, present: &Present<'_>, content: &Fields) -> Result<Vec<Contested>, Error> {
    let both = late.concurrent_with(content, present.engine)?;
    let conflicts = both.conflicts()?.conflicts;
    if conflicts.is_empty() {
        return Ok(Vec::new());
    }
    let merged = Value::from(both.view(Chooser::Lww)?.view.map(|view| view.object()).transpose()?);
    let content = Value::Object(content.clone());
    let seen = Value::Object(late.seen.clone());
    let locate = |Conflict { path, ancestor, candidates, .. }| {
        let steps = document::steps(&path);
        // The conflict of a text is about some of its lines.
        if present.text.contains(&path) {
            return Some(Contested { ancestor: lookup(&seen, &steps).cloned(), path: steps });
        }
        let path = follow(&merged, &content, &steps)?;
        let value = lookup(&content, &path)?;
        candidates.iter().any(|candidate| candidate.value == *value).then_some(Contested { path, ancestor })
    };
    Ok(conflicts.into_iter().filter_map(locate).collect())
}

/// The path in `to` of a field or item of `from`, whose lists may have other items.
fn follow(mut from: &Value, mut to: &Value, path: &[String]) -> Option<Vec<String>> {
    let mut found = Vec::with_capacity(path.len());
    for step in path {
        let next = match (from, to) {
            (Value::Array(from), Value::Array(to)) => {
                let index = step.parse().ok()?;
                new_indices(from, to).get(&index).unwrap_or(&index).to_string()
            }
            _ => step.clone(),
        };
        from = lookup(from, std::slice::from_ref(step))?;
        to = lookup(to, std::slice::from_ref(&next))?;
        found.push(next);
    }
    Some(found)
}

/// The first write leaves the contested values alone. The others add them, in the order of their times.
fn in_order(late: &LateWrite<'_>, content: &Fields, contested: Vec<Contested>, times: &LastWrites) -> Vec<OtherWrite> {
    let content = Value::Object(content.clone());
    let mut reached = content.clone();
    let mut by_time = BTreeMap::<&LastWrite, Vec<Vec<String>>>::new();
    for Contested { path, ancestor } in contested {
        // Without its item, a list would have other indices.
        let is_field = path.split_last().and_then(|(_, outer)| lookup(&content, outer)).is_some_and(Value::is_object);
        if let Some(last) = times.at(&path).filter(|_| is_field || ancestor.is_some()) {
            set(&mut reached, &path, ancestor);
            by_time.entry(last).or_default().push(path);
        }
    }
    let fields = |document: &Value| into_fields(document.clone()).expect("only fields and items were set");
    let mut writes = vec![late.just_before(Some(&fields(&reached)))];
    for (last, paths) in by_time {
        for path in paths {
            set(&mut reached, &path, lookup(&content, &path).cloned());
        }
        writes.push(beside(late, Write::Put(fields(&reached)), last));
    }
    writes
}

/// Of two writes with the same time, the late one wins.
fn beside(late: &LateWrite<'_>, write: Write, last: &LastWrite) -> OtherWrite {
    let time_ms = if last.time_ms == late.time_ms { last.time_ms.saturating_sub(1) } else { last.time_ms };
    OtherWrite { write, writer: last.writer.clone(), time_ms }
}
