//! Replays the writes of others with their real times, so that an older late write loses as it would have without its detour.
//!
//! Only contested values need a time. So a first merge finds them, and a second one writes them one after another.

use std::collections::BTreeMap;

use serde_json::Value;

use super::temporary::{Branch, OtherWrite};
use super::{Fields, LateMerge, LateWrite, Present, decided};
use crate::document::{self, View};
use crate::engine::json::{LastWrite, LastWrites, into_fields, lookup, new_indices, set};
use crate::engine::{Engine, Error, MergeDocument, Viewed, Write};
use crate::ids::Origin;
use crate::policy::{Candidate, Chooser, Conflict};

/// A value of the present document that the late write contests.
struct Contested {
    path: Vec<String>,
    /// What both sides saw there.
    ancestor: Option<Value>,
}

/// Merges a branch, whose last write is `late`, with the `content` that others have left. Without `times`, the branch counts as later.
/// `content` gets the [values that the write uncovers](uncovered_values), which further writes of the branch must meet too.
pub(super) fn merge_in_time(
    (late, branch): (&LateWrite<'_>, &Branch),
    (content, times): (&mut Fields, Option<&LastWrites>),
    present: &Present<'_>,
) -> Result<(Viewed, LateMerge), Error> {
    let Present { engine, chooser, .. } = *present;
    let Some(times) = times else {
        return branch.merge_after(&[branch.just_before(Some(content))], Some(content), chooser);
    };
    let mut restored = Value::Object(content.clone());
    let Replaced { removed, changed } = Replaced::by(late, engine, &restored, times)?;
    if !removed.is_empty() {
        removed.into_iter().for_each(|(path, candidate)| set(&mut restored, path, Some(candidate.value.clone())));
        *content = into_fields(restored.clone()).expect("only fields and items were set");
    }
    let content = &*content;
    let mut first = branch.just_before(Some(content));
    if let Chooser::Document(..) = chooser {
        first = times.latest().map_or(first, |last| beside(late, Write::Put(content.clone()), last));
    }
    let both = branch.concurrent_with(content)?;
    // Under `json`, the ids of the operations decide, and these are lost.
    let contested =
        if let Chooser::Json = chooser { Vec::new() } else { contested(&branch.seen, present, &*both, content)? };
    let others = if contested.is_empty() { vec![first] } else { in_order(late, first, content, contested, times) };
    let (viewed, mut merged) = branch.merge_after(&others, Some(content), chooser)?;
    merged.losers.extend(twin_conflicts(&*both, chooser)?);
    for (path, candidate) in changed {
        let result = Value::from(viewed.view.as_ref().map(View::object).transpose()?);
        let lost = |path: Vec<String>| Conflict {
            path: document::pointer(&path),
            ancestor: None,
            candidates: vec![candidate.clone()],
        };
        merged.losers.extend(follow(&restored, &result, path).map(lost));
    }
    Ok((viewed, merged))
}

/// The paths and the values of others that a write uncovers in the present document: an earlier late write of its writer has won over them,
/// and this one removes the winner.
///
/// # Errors
/// The errors of a write and of a view.
pub fn uncovered_values(late: &LateWrite<'_>, present: &Present<'_>) -> Result<Vec<(Vec<String>, Value)>, Error> {
    let history = present.history.filter(|history| history.has_listed_losers());
    let Some((history, content)) = history.zip(present.content) else { return Ok(Vec::new()) };
    let times = history.last_writes(present.chooser);
    let Replaced { removed, .. } = Replaced::by(late, present.engine, &content.clone().into(), &times)?;
    Ok(removed.into_iter().map(|(path, candidate)| (path.to_vec(), candidate.value.clone())).collect())
}

/// The paths of the [uncovered values](uncovered_values) that the `merged` document shows.
pub(super) fn returned(
    late: &LateWrite<'_>,
    present: &Present<'_>,
    merged: &Fields,
) -> Result<Vec<Vec<String>>, Error> {
    let uncovered = uncovered_values(late, present)?;
    if uncovered.is_empty() {
        return Ok(Vec::new());
    }
    let content = Value::from(present.content.cloned());
    let merged = Value::Object(merged.clone());
    let shown = |(path, value): (Vec<String>, Value)| {
        follow(&content, &merged, &path).filter(|path| lookup(&merged, path) == Some(&value))
    };
    Ok(uncovered.into_iter().filter_map(shown).collect())
}

/// The conflicts about the equal items that both sides of a temporary document have created.
pub(super) fn twin_conflicts(both: &dyn MergeDocument, chooser: Chooser<'_>) -> Result<Vec<Conflict>, Error> {
    both.json().map_or(Ok(Vec::new()), |both| both.twin_conflicts(&[], chooser))
}

/// The values of others over which earlier late writes of the same writer have won. That writer has not seen them.
#[derive(Default)]
struct Replaced<'a> {
    /// This write removes the winner, so the value counts as a concurrent edit again.
    removed: Vec<(&'a [String], &'a Candidate)>,
    /// This write changes the winner, and the value must stay a candidate.
    changed: Vec<(&'a [String], &'a Candidate)>,
}

impl<'a> Replaced<'a> {
    fn by(late: &LateWrite<'_>, engine: &dyn Engine, content: &Value, times: &'a LastWrites) -> Result<Self, Error> {
        let writer = late.writer.name();
        let mut all = times.replaced_by(writer.clone()).filter(|_| writer != Origin::core()).peekable();
        let mut replaced = Self::default();
        // A delete takes back no earlier write if it loses.
        if all.peek().is_none() || *late.write == Write::Delete {
            return Ok(replaced);
        }
        let seen = Value::Object(late.seen.clone());
        let written = Value::from(decided(&late.forced_on(late.seen, engine)?)?);
        for (path, candidate) in all {
            let Some(before) = follow(content, &seen, path) else { continue };
            match follow(&seen, &written, &before) {
                None => replaced.removed.push((path, candidate)),
                Some(after) if lookup(&seen, &before) != lookup(&written, &after) => {
                    replaced.changed.push((path, candidate))
                }
                Some(_) => {}
            }
        }
        Ok(replaced)
    }
}

fn contested(
    seen: &Fields,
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
    let seen = Value::Object(seen.clone());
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
