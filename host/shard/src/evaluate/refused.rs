//! Evaluates [refused work](skerry_channel::refused): who may decide about it, what applying it writes, and whether an edge
//! may still retry it.

use serde_json::Value;
use skerry_channel::change::Change;
use skerry_channel::message::{Push, Refusal, Verdict};
use skerry_channel::refused::{ALREADY_DECIDED, Base, Edit, LISTED_ELSEWHERE, RefusedWrite, Ticket};
use skerry_channel::rights::Rights;
use skerry_model::document::{self, View};
use skerry_model::engine::Write;
use skerry_model::engine::json::texts;
use skerry_model::engine::rebase::{
    LateWrite, Mode, Present, as_edit_of_template, cannot_apply, created_by, rebase, with_added_fields,
    with_chosen_fields, with_named_fields,
};
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::{CollectionId, CollectionName, DocumentKey, Origin, Timeline};
use skerry_store::OrderedStore;

use super::departed::{is_restored, may_predate};
use super::rights::to_document;
use super::working_document::last_content;
use super::{ByDocument, Context, Judged, chooser, storage_problem};
use crate::shard::catalog::{Catalog, Collection};
use crate::shard::format::Format;
use crate::shard::keys::decided::Decider;
use crate::shard::keys::refused::{self, ListedWork};
use crate::shard::mistake::SharedMistake;
use crate::shard::read;
use crate::shard::record::LinkNote;

/// Why work from before a restore is refused.
pub const IN_DOUBT: &str = "it may have been applied before a restore, and come back from a linked cluster";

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

/// One write of an entry that a person applies.
#[derive(Clone, Copy)]
pub struct Applied<'a> {
    pub refused: &'a RefusedWrite,
    pub replica: &'a Origin,
    /// The JSON Pointers of the fields that the person has chosen. `None` for the whole write.
    pub fields: Option<&'a [String]>,
}

/// The write that merges a refused one with the `present` document. `None` if it has no effect. An edit brings a document back with its
/// `deleted` content.
///
/// # Errors
/// A problem of the kind `refused` if the result would lose the work of one side.
pub fn restate(
    (rows, context): (&dyn OrderedStore, &Context),
    collection: &Collection,
    Applied { refused, replica, fields }: Applied<'_>,
    (present, deleted): (Option<&View>, Option<&View>),
) -> Result<Option<Write>, Problem> {
    let object = |view: Option<&View>| view.map(View::object).transpose();
    let content = object(present)?;
    let mut write = match &refused.edit {
        _ if refused.is_create_only && present.is_some() => {
            return Err(cannot_apply("its document exists already").into());
        }
        Edit::Delete if present.is_none() => return Ok(None),
        Edit::Delete => Write::Delete,
        Edit::Put(document) => Write::Put(document.object()?),
        Edit::Patch(patch) => Write::Patch(document::parse(patch)?.into()),
        Edit::Operation(operation, _) => Write::Operation(document::parse(operation)?.into()),
    };
    let engine = context.engine(collection)?.filter(|_| context.catalog.engine(&collection.policy) == EngineKind::Json);
    let Some(engine) = engine else {
        let whole = || Problem::new(ProblemKind::Refused, "an operation has no fields to choose: apply it as a whole");
        return if fields.is_some() { Err(whole()) } else { Ok(Some(write)) };
    };
    let deleted = object(deleted.filter(|_| present.is_none()))?;
    // The base of a further save has only the earlier saves, unless these have created the document.
    let is_blind = match refused.cursor.filter(|_| present.is_some() && present != refused.base.view()) {
        Some(cursor) => {
            may_predate(rows, collection, &refused.at.key, cursor).map_err(|error| storage_problem(&error))?
        }
        None => false,
    };
    let is_creation =
        present.is_some() && matches!((&refused.base, &write), (Base::None, Write::Put(_) | Write::Patch(_)));
    let is_blind = is_blind || (is_creation && is_restored((rows, context), collection, &refused.at.key)?);
    let seen = match (if is_blind { &Base::None } else { &refused.base }, &refused.edit, &write) {
        (Base::Named(named), _, Write::Patch(Value::Object(patch))) => {
            with_named_fields(patch, &named.object()?, content.clone().or_else(|| deleted.clone()).unwrap_or_default())
        }
        (Base::Named(_), ..) => return Err(cannot_apply("it has only a part of its base").into()),
        (Base::Whole(whole), ..) => whole.object()?,
        (Base::None, ..) if fields.is_some() => content.clone().or_else(|| deleted.clone()).unwrap_or_default(),
        (Base::None, Edit::Put(_) | Edit::Patch(_), _) if let Some(present) = content.as_ref().filter(|_| is_blind) => {
            let added = with_added_fields(&write, present).map_err(|others| needs_choice(&others))?;
            return Ok((added != *present).then_some(Write::Put(added)));
        }
        // The edge no longer had the text, or is of an earlier release.
        (Base::None, Edit::Operation(_, digest), Write::Operation(operation)) => {
            let fits = digest.is_none_or(|digest| Some(*digest) == texts(operation, content.as_ref()));
            return if fits {
                Ok(Some(write))
            } else {
                Err(cannot_apply("it edits a text that has changed since").into())
            };
        }
        (Base::None, Edit::Delete, _) => return Ok(Some(write)),
        (Base::None, ..) if present.is_none() => return Ok(Some(Write::Put(created_by(&write, &*engine)?))),
        (Base::None, ..) => {
            let (template, edit) = as_edit_of_template(&write, &*engine)?;
            write = edit;
            template
        }
    };
    let write = match fields {
        Some(chosen) => Write::Put(with_chosen_fields(&write, &seen, chosen)?),
        None => write,
    };
    let resolver = context.resolver(&collection.policy)?;
    let present = Present {
        content: content.as_ref(),
        deleted: deleted.as_ref(),
        history: None,
        engine: &*engine,
        chooser: chooser(&collection.policy, resolver.as_ref()).for_key(refused.at.key.as_str()),
        text: &collection.text,
        has_had_base: false,
    };
    let late = LateWrite { write: &write, seen: &seen, writer: &replica.clone().into(), time_ms: context.time_ms() };
    match rebase(&late, &present, Mode::Apply)?.map(|rebased| rebased.write) {
        // A preview must also show the fields of the template.
        Some(write @ Write::Put(_)) if content.is_none() => Ok(Some(Write::Put(created_by(&write, &*engine)?))),
        write => Ok(write),
    }
}

/// Without a base, nobody knows which of two values is the newer one.
fn needs_choice(others: &[String]) -> Problem {
    let detail = format!(
        "the work cannot be applied as a whole, because it was saved while its document was deleted or outside the selectors of its edge, \
         and has other values at {}: choose its fields, as in `skerry stranded apply ID --field /NAME`",
        others.join(", ")
    );
    Problem::new(ProblemKind::Refused, detail)
}

/// A restore forgets that work was applied, but a linked cluster brings its writes back.
///
/// # Errors
/// If the work could so count twice.
pub fn check_timeline(context: &Context, collection: &Collection, offered_on: Option<Timeline>) -> Result<(), Problem> {
    let is_in_doubt = collection.shared().is_some() && offered_on.is_some_and(|timeline| timeline != context.timeline);
    if is_in_doubt { Err(cannot_apply(IN_DOUBT).into()) } else { Ok(()) }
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
        let other = ticket.home.filter(|(home, _)| *home != context.cluster);
        let other = other.and_then(|(home, _)| context.catalog.links.members.get(&home)).filter(|it| !it.is_retired());
        Ok(other.and_then(|other| {
            let name = &other.description.name;
            let detail = if other.is_linked() {
                format!("cluster {name} lists this work: apply it there, or sync with it and retry")
            } else {
                format!(
                    "the removed cluster {name} lists this work, and may have applied it: link it again, or run `skerry replica retire \
                     {name}` and retry"
                )
            };
            refusal(LISTED_ELSEWHERE, detail)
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
    let retry = (context.catalog.format >= Format::CUSTODY).then(Decider::by_retry);
    ids.into_iter().map(|id| LinkNote::deciding(id, retry.as_ref())).collect()
}

fn ticket(context: &Context, push: &Push, at: usize) -> Option<Ticket> {
    Ticket::in_frame(&push.changes[at]).filter(|_| context.catalog.format >= Format::SELECTORS)
}
