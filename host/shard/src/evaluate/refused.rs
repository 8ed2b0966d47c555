//! Evaluates [refused work](skerry_channel::refused): who may decide about it, what applying it writes, and whether an edge
//! may still retry it.

use serde_json::{Map, Value};
use skerry_channel::change::Change;
use skerry_channel::message::{Push, Refusal, Verdict};
use skerry_channel::refused::{ALREADY_DECIDED, Base, Edit, LISTED_ELSEWHERE, RefusedWrite, Ticket};
use skerry_channel::rights::Rights;
use skerry_model::document::{self, View};
use skerry_model::engine::json::texts;
use skerry_model::engine::rebase::{self, LateWrite};
use skerry_model::engine::{Engine, Write};
use skerry_model::policy::{Chooser, EngineKind};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionId, CollectionName, DocumentKey, Origin, Timeline};
use skerry_store::OrderedStore;

use super::rights::to_document;
use super::working_document::last_content;
use super::{ByDocument, Context, Judged, chooser};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::format::Format;
use crate::shard::keys::refused::{self, ListedWork};
use crate::shard::mistake::SharedMistake;
use crate::shard::read;
use crate::shard::record::LinkNote;

/// Why work from before a restore is refused.
pub const IN_DOUBT: &str = "it may have been applied before a restore, and come back from a linked cluster";

type Fields = Map<String, Value>;

impl ListedWork {
    /// `None` if the collection of the work was deleted.
    #[must_use]
    pub fn collection<'a>(&self, catalog: &'a Catalog, name: &CollectionName) -> Option<&'a Collection> {
        catalog.collection(name).filter(|known| u64::from(known.id.get()) <= self.catalog.get())
    }
}

/// Whether rights allow writing the document of a refused write as it is now. If there never was one, they must cover the result.
///
/// # Errors
/// If rows cannot be read.
pub fn may_decide(
    rights: &Rights,
    (catalog, rows): (&Catalog, &dyn OrderedStore),
    (listed, write): (&ListedWork, &RefusedWrite),
) -> Result<bool, read::Error> {
    let (key, id) = (&write.at.key, listed.collection(catalog, &write.at.collection).map(|known| known.id));
    let Some((id, rights)) = id.and_then(|id| Some((id, to_document(rights, catalog, id, key)?))) else {
        return Ok(false);
    };
    let covers = |view: View| rights.check_present(Some(&view)).is_ok();
    if covers(View::from_canonical("{}".into())) {
        return Ok(true);
    }
    let view = match read::newest(rows, id, key)? {
        Some((_, newest)) => newest.view.clone().or_else(|| last_content(rows, id, key, &newest)),
        None => write.result().ok().flatten(),
    };
    Ok(view.is_some_and(covers))
}

/// What a deleted document contained last.
///
/// # Errors
/// If rows cannot be read.
pub fn deleted_content(
    rows: &dyn OrderedStore,
    id: CollectionId,
    key: &DocumentKey,
) -> Result<Option<View>, read::Error> {
    let deletion = read::newest(rows, id, key)?.filter(|(_, newest)| newest.view.is_none());
    Ok(deletion.and_then(|(_, deletion)| last_content(rows, id, key, &deletion)))
}

/// The write that merges a refused one with the `present` document. `None` if there is nothing left to delete. An edit brings a
/// document back with its `deleted` content.
///
/// A resolver decides where both have written. Without one the refused write wins, because a person has chosen it.
///
/// # Errors
/// A problem of the kind `refused` if the result would lose the work of one side.
pub fn restate(
    context: &Context,
    collection: &Collection,
    (refused, replica): (&RefusedWrite, &Origin),
    (present, deleted): (Option<&View>, Option<&View>),
) -> Result<Option<Write>, Problem> {
    let (base, present) = (refused.base.view().map(View::object).transpose()?, present.map(View::object).transpose()?);
    let write = match &refused.edit {
        _ if refused.is_create_only && present.is_some() => return Err(cannot_apply("its document exists already")),
        Edit::Delete if present.is_none() => return Ok(None),
        Edit::Delete => Write::Delete,
        Edit::Put(document) => Write::Put(document.object()?),
        Edit::Patch(patch) => Write::Patch(
            rebase::without_equal_lists(&document::parse(patch)?, &base.clone().unwrap_or_default()).into(),
        ),
        Edit::Operation(operation, seen) => {
            let operation = document::parse(operation)?.into();
            return match seen.is_none_or(|seen| Some(*seen) == texts(&operation, present.as_ref())) {
                true => Ok(Some(Write::Operation(operation))),
                false => Err(cannot_apply("it edits a text that has changed since")),
            };
        }
    };
    let engine = context.engine(collection)?.filter(|_| context.catalog.engine(&collection.policy) == EngineKind::Json);
    let Some(engine) = engine.filter(|_| base != present) else { return Ok(Some(write)) };
    let deleted = deleted.filter(|_| base.is_some() && present.is_none()).map(View::object).transpose()?;
    let seen = match (&refused.base, &write, base, present.as_ref().or(deleted.as_ref())) {
        (Base::Named(_), Write::Patch(Value::Object(patch)), Some(named), Some(present)) => {
            rebase::with_named_fields(patch, &named, present.clone())
        }
        (Base::Named(_), ..) => return Err(cannot_apply("it changes a document that does not exist")),
        (Base::None, Write::Delete, ..) => return Ok(Some(write)),
        (.., base, _) => base.unwrap_or_default(),
    };
    let resolver = context.resolver(&collection.policy)?;
    let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(refused.at.key.as_str());
    let late = LateWrite { write: &write, seen: &seen, writer: &replica.clone().into(), time_ms: context.time_ms() };
    let put = |mut document: Fields| {
        if let (Write::Patch(Value::Object(patch)), Some(known)) = (&write, present.as_ref().or(deleted.as_ref())) {
            remove_unwritten(&mut document, patch, &seen, Some(known));
        }
        Write::Put(document)
    };
    Ok(match (merged(late, present.as_ref(), &*engine, chooser)?, &deleted) {
        (Some(_), Some(deleted)) => merged(late, Some(deleted), &*engine, chooser)?.map(put),
        (Some(document), None) => Some(put(document)),
        (None, _) => present.as_ref().map(|_| Write::Delete),
    })
}

/// A patch within an object that the document lacks brings that object back from the base. But the base may be forged or have discarded
/// work, and the applier has approved only the patch.
fn remove_unwritten(merged: &mut Fields, patch: &Fields, base: &Fields, present: Option<&Fields>) {
    merged.retain(|name, value| {
        if let (Value::Object(inner), Some(Value::Object(patch)), Some(Value::Object(base))) =
            (&mut *value, patch.get(name), base.get(name))
        {
            remove_unwritten(inner, patch, base, present.and_then(|present| present.get(name)?.as_object()));
        }
        present.is_some() || patch.contains_key(name) || base.get(name) != Some(value)
    });
}

fn merged(
    late: LateWrite<'_>,
    present: Option<&Fields>,
    engine: &dyn Engine,
    chooser: Chooser<'_>,
) -> Result<Option<Fields>, Problem> {
    let viewed = match (chooser, present) {
        (Chooser::Document(..), _) => return answered(late, present, engine, chooser),
        _ if *late.write == Write::Delete => return Ok(None),
        (Chooser::Resolver(_), Some(present)) => late.merged_with(present, engine, chooser)?,
        (_, present) => late.forced_on(present.unwrap_or(late.seen), engine)?,
    };
    Ok(rebase::decided(&viewed)?)
}

/// The result of a document resolver. Where it would ask a person, the applier has chosen the refused write.
fn answered(
    late: LateWrite<'_>,
    present: Option<&Fields>,
    engine: &dyn Engine,
    chooser: Chooser<'_>,
) -> Result<Option<Fields>, Problem> {
    let (viewed, outcome) = late.merge(present, engine, chooser)?;
    let mut merged = Value::from(rebase::decided(&viewed)?);
    for path in outcome.asked() {
        let own = Value::from(rebase::decided(&late.forced_on(late.seen, engine)?)?);
        let undecided = || cannot_apply("the resolver leaves a decision about it to a person");
        let mut steps = document::steps(path);
        match (steps.pop(), merged.pointer_mut(&document::pointer(&steps)), own.pointer(path).cloned()) {
            _ if *late.write == Write::Delete => return Ok(None),
            (None, Some(deleted @ Value::Null), Some(own)) => *deleted = own,
            (Some(name), Some(Value::Object(fields)), Some(own)) => drop(fields.insert(name, own)),
            (Some(name), Some(Value::Object(fields)), None) => drop(fields.remove(&name)),
            (Some(_), _, Some(own)) => *merged.pointer_mut(path).ok_or_else(undecided)? = own,
            _ => return Err(undecided()),
        }
    }
    Ok(if let Value::Object(merged) = merged { Some(merged) } else { None })
}

/// A restore forgets that work was applied, but a linked cluster brings its writes back.
///
/// # Errors
/// If the work could so count twice.
pub fn check_timeline(context: &Context, collection: &Collection, offered_on: Option<Timeline>) -> Result<(), Problem> {
    let is_in_doubt = collection.shared().is_some() && offered_on.is_some_and(|timeline| timeline != context.timeline);
    if is_in_doubt { Err(cannot_apply(IN_DOUBT)) } else { Ok(()) }
}

fn cannot_apply(reason: &str) -> Problem {
    Problem::new(
        ProblemKind::Refused,
        format!("the work cannot be applied, because {reason}: edit the document, and discard the entry"),
    )
}

/// Refuses the changes that retry work whose id this shard cannot consume.
///
/// # Errors
/// If rows cannot be read.
pub fn refuse_retries(
    (context, rows): (&Context, &dyn OrderedStore),
    push: &Push,
    documents: &mut ByDocument,
    judged: &mut Judged,
) -> Result<(), read::Error> {
    let refusal = |kind: &str, detail: String| Some(Refusal { kind: kind.to_owned(), detail });
    let check = |collection, (at, _): &(usize, Change)| -> Result<_, read::Error> {
        let Some(ticket) = ticket(context, push, *at) else { return Ok(None) };
        if refused::consumed(rows, ticket.id())?.is_some() && !SharedMistake::WorkCountsTwice.is_made() {
            return Ok(refusal(ALREADY_DECIDED, "somebody has applied or discarded this work meanwhile".to_owned()));
        }
        if ticket.home.is_some_and(|(home, _)| home == context.cluster)
            && let Some((_, collection)) = context.catalog.collection_by_id(collection)
            && let Err(problem) = check_timeline(context, collection, ticket.timeline)
        {
            return Ok(refusal(problem.kind.name(), problem.detail));
        }
        let other = ticket.home.and_then(|(cluster, _)| context.catalog.links.other(cluster).ok());
        Ok(other.and_then(|(other, _)| {
            refusal(
                LISTED_ELSEWHERE,
                format!("cluster {} lists this work: apply it there, or sync with it and retry", other.name),
            )
        }))
    };
    for ((collection, _), changes) in &mut *documents {
        for at in (0..changes.len()).rev() {
            if let Some(refusal) = check(*collection, &changes[at])? {
                judged.refuse(changes.remove(at).0, refusal);
            }
        }
    }
    documents.retain(|_, changes| !changes.is_empty());
    Ok(())
}

/// The notes by which the accepted retries of a push consume their ids.
pub(super) fn consumptions(context: &Context, push: &Push, verdicts: &[Verdict]) -> Vec<LinkNote> {
    let accepted = verdicts.iter().enumerate().filter(|(_, verdict)| !matches!(verdict, Verdict::Refused(_)));
    let mut ids: Vec<_> = accepted.filter_map(|(at, _)| Some(ticket(context, push, at)?.id())).collect();
    ids.dedup();
    ids.into_iter().map(LinkNote::consuming).collect()
}

fn ticket(context: &Context, push: &Push, at: usize) -> Option<Ticket> {
    Ticket::in_frame(&push.changes[at]).filter(|_| context.catalog.format >= Format::SELECTORS)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_revived_object_has_nothing_from_the_base_alone() {
        let [mut merged, patch, base, present] = [
            json!({ "n": 1, "kept": { "a": 1, "b": 2 }, "revived": { "a": 1, "b": 2, "note": 3 } }),
            json!({ "kept": { "b": 2 }, "revived": { "b": 2 } }),
            json!({ "n": 1, "kept": { "a": 1 }, "revived": { "a": 1 } }),
            json!({ "n": 1, "kept": { "a": 1 } }),
        ]
        .map(|value| value.as_object().unwrap().clone());
        remove_unwritten(&mut merged, &patch, &base, Some(&present));
        assert_eq!(
            Value::from(merged),
            json!({ "n": 1, "kept": { "a": 1, "b": 2 }, "revived": { "b": 2, "note": 3 } })
        );
    }
}
