//! Replays the writes of others with their real times, so that an older late write loses as it would have without its detour.
//!
//! Only contested values need a time. So a first merge finds them, and a second one writes them one after another.

use std::cell::LazyCell;
use std::collections::BTreeMap;

use serde_json::Value;

use super::temporary::OtherWrite;
use super::{Fields, LateMerge, LateWrite, Present, decided};
use crate::document;
use crate::engine::json::{LastWrite, LastWrites, into_fields, lookup, new_indices, set};
use crate::engine::{Engine, Error, MergeDocument, Viewed, Write};
use crate::ids::Origin;
use crate::policy::{Chooser, Conflict};

/// A value of the present document that the late write contests.
struct Contested {
    path: Vec<String>,
    /// What both sides saw there.
    ancestor: Option<Value>,
}

pub(super) fn merge_in_time(late: &LateWrite<'_>, present: &Present<'_>) -> Result<(Viewed, LateMerge), Error> {
    let Present { engine, chooser, .. } = *present;
    let Some((content, history)) = present.content.zip(present.history) else {
        return late.merge(present.content, engine, chooser);
    };
    let times = LazyCell::new(|| history.last_writes(chooser));
    let content = &match history.has_listed_losers() {
        true => with_replaced_values(late, engine, content, &times)?,
        false => content.clone(),
    };
    let mut first = late.just_before(Some(content));
    if let Chooser::Document(..) = chooser {
        first = times.latest().map_or(first, |last| beside(late, Write::Put(content.clone()), last));
    }
    let both = late.concurrent_with(content, engine)?;
    // Under `json`, the ids of the operations decide, and these are lost.
    let contested = if let Chooser::Json = chooser { Vec::new() } else { contested(late, present, &*both, content)? };
    let others = if contested.is_empty() { vec![first] } else { in_order(late, first, content, contested, &times) };
    let (viewed, mut merged) = late.merge_after(&others, Some(content), engine, chooser)?;
    merged.losers.extend(twin_conflicts(&*both, chooser)?);
    Ok((viewed, merged))
}

/// The conflicts about the equal items that both sides of a temporary document have created.
pub(super) fn twin_conflicts(both: &dyn MergeDocument, chooser: Chooser<'_>) -> Result<Vec<Conflict>, Error> {
    both.json().map_or(Ok(Vec::new()), |both| both.twin_conflicts(&[], chooser))
}

/// An earlier late write of the same writer may have won over a value that this write removes. Its writer has not seen that value, so
/// it counts as a concurrent edit again.
fn with_replaced_values(
    late: &LateWrite<'_>,
    engine: &dyn Engine,
    content: &Fields,
    times: &LastWrites,
) -> Result<Fields, Error> {
    let writer = late.writer.name();
    let mut replaced = times.replaced_by(&writer).filter(|_| writer != Origin::core()).peekable();
    if replaced.peek().is_none() {
        return Ok(content.clone());
    }
    let seen = Value::Object(late.seen.clone());
    let written = Value::from(decided(&late.forced_on(late.seen, engine)?)?);
    let mut content = Value::Object(content.clone());
    for (path, value) in replaced {
        if follow(&content, &seen, path).is_some_and(|path| follow(&seen, &written, &path).is_none()) {
            set(&mut content, path, Some(value.clone()));
        }
    }
    Ok(into_fields(content).expect("only fields and items were set"))
}

fn contested(
    late: &LateWrite<'_>,
    present: &Present<'_>,
    both: &dyn MergeDocument,
    content: &Fields,
) -> Result<Vec<Contested>, Error> {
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
                let indices = new_indices(from, to);
                // An item that was replaced in its place has no partner.
                let is_replaced = from.len() == to.len() && indices.values().all(|taken| *taken != index);
                indices.get(&index).or(is_replaced.then_some(&index))?.to_string()
            }
            _ => step.clone(),
        };
        from = lookup(from, std::slice::from_ref(step))?;
        to = lookup(to, std::slice::from_ref(&next))?;
        found.push(next);
    }
    Some(found)
}

/// Splits the `whole` write of others. Its first part leaves the contested values alone, and the rest adds them in the order of their times.
fn in_order(
    late: &LateWrite<'_>,
    whole: OtherWrite,
    content: &Fields,
    contested: Vec<Contested>,
    times: &LastWrites,
) -> Vec<OtherWrite> {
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
    let mut writes = vec![OtherWrite { write: Write::Put(fields(&reached)), ..whole }];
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
