//! The writes with which data leaves: erasure, the fading of removed values, and expiry.

use skerry_channel::authority::Authority;
use skerry_model::engine::Write;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, WriteRequest};
use skerry_model::{DocumentKey, Epoch, Origin, Scn, VersionId};
use skerry_store::{Direction, Limit, OrderedStore};

use super::rights::WriteRights;
use super::working_document::NewView;
use super::{Context, WorkingDocument, load_merge, renew_shared, storage_problem, write};
use crate::shard::DocumentId;
use crate::shard::ancestry::Ancestry;
use crate::shard::catalog::Collection;
use crate::shard::keys::head::{Head, StoredSize};
use crate::shard::keys::version::StoredView;
use crate::shard::keys::{change, version};
use crate::shard::read;
use crate::shard::record::{DocumentEffect, SharedVersion, VersionEffect};

/// Needs only the head, so that neither a damaged history nor a broken plugin prevents an erasure. `None` if it is done.
#[must_use]
pub fn erase((collection, key): DocumentId, head: Option<&Head>, time_ms: i64) -> Option<DocumentEffect> {
    let version = VersionEffect {
        origin: Origin::core(),
        time_ms,
        body: StoredView::Deleted,
        stored: StoredSize::default(),
        plugin: None,
        conflicts: 0,
        fallback: None,
        merge: None,
        shared: SharedVersion::default(),
        ancestry: Ancestry::default(),
    };
    (!head.is_some_and(Head::is_erased)).then(|| DocumentEffect {
        collection,
        key,
        epoch: Epoch::ERASED,
        expected: head.map(|head| head.version),
        automerge: None,
        versions: vec![version],
        users: Vec::new(),
    })
}

/// A version with the present content that needs nothing of the past: a whole view, and a new epoch if the document merges.
pub fn cut_off_past(
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
) -> Result<Option<DocumentEffect>, Problem> {
    // Without the view before, the new one is not stored as a difference.
    let Some(view) = working.view.take() else {
        let detail = format!("there is no document {}: a deleted one can only be erased whole", working.key());
        return Err(Problem::new(ProblemKind::DocumentNotFound, detail));
    };
    if !collection.policy.merges() {
        if collection.shared().is_some() {
            working.revision = working.head().map_or(0, Head::linked_revision);
        }
        let new = NewView { view: Some(view), plugin: None, conflicts: ConflictCount::default(), fallback: None };
        working.push(&context.core, context.time_ms(), new, None);
        return Ok(working.effect());
    }
    if collection.shared().is_some() && !context.catalog.may_renew(collection) {
        let detail =
            "only the home of the collection can begin a new history, and only once all linked clusters are upgraded";
        return Err(Problem::new(ProblemKind::NotWritableHere, detail));
    }
    renew_shared(context, collection, working)
}

/// The first and the last version of a document's epoch up to an SCN. `None` if the epoch is younger.
pub fn epoch_up_to(
    rows: &dyn OrderedStore,
    (collection, key, head): (&Collection, &DocumentKey, &Head),
    scn: Scn,
) -> Result<Option<(VersionId, VersionId)>, read::Error> {
    let changes = change::between(collection.id, key, head.epoch, VersionId::ZERO, VersionId::last_of(scn));
    let end = |direction| -> Result<_, read::Error> {
        Ok(rows
            .scan(&changes, Limit::rows(1), direction)?
            .pop()
            .map(|(key, _)| version::decode_key(&key))
            .transpose()?)
    };
    // Newer versions have lower keys.
    Ok(end(Direction::Backward)?.zip(end(Direction::Forward)?))
}

/// Whether a json document still has values that were removed or replaced in this span of [`epoch_up_to`].
pub fn has_removed_values(
    (rows, context): (&dyn OrderedStore, &Context),
    (collection, key, head): (&Collection, &DocumentKey, &Head),
    (first, last): (VersionId, VersionId),
) -> Result<bool, Problem> {
    let Some(engine) = context.engine(collection)? else { return Ok(false) };
    // A later epoch begins by replacing values, to carry the open conflicts.
    let start = (head.epoch != Epoch::default()).then_some(first);
    if start == Some(last) {
        return Ok(false);
    }
    let at = |version: Option<VersionId>| {
        let head = version.map(|version| Head { version, ..*head });
        load_merge(rows, &*engine, collection, key, head.as_ref(), None).map(|(document, _)| document)
    };
    let (earlier, later) = (at(start)?, at(Some(last))?);
    Ok(later.json().zip(earlier.json()).is_some_and(|(later, earlier)| later.has_removals_since(earlier)))
}

/// Like [`cut_off_past`], for a live document whose epoch began by an SCN. A new epoch would cut off its Automerge clients, so
/// their documents are exempt.
pub fn fade(
    (rows, context): (&dyn OrderedStore, &Context),
    collection: &Collection,
    working: WorkingDocument,
    begun_by: Scn,
) -> Result<Option<DocumentEffect>, Problem> {
    let Some(head) = working.head().filter(|head| head.live) else { return Ok(None) };
    let span =
        epoch_up_to(rows, (collection, working.key(), head), begun_by).map_err(|error| storage_problem(&error))?;
    let is_exempt = working.document().and_then(|merge| merge.json()).is_none_or(|json| json.has_client_changes());
    if span.is_none() || is_exempt { Ok(None) } else { cut_off_past(context, collection, working) }
}

/// An ordinary delete, which no write rule judges. `None` if the conditions no longer hold.
pub fn expire(
    (rows, context): (&dyn OrderedStore, &Context),
    collection: &Collection,
    mut working: WorkingDocument,
    conditions: &Conditions,
) -> Result<Option<DocumentEffect>, Problem> {
    if !conditions.hold(working.etag(context).as_ref()) {
        return Ok(None);
    }
    let rights = WriteRights::new(&Authority::Expiry, context, collection);
    let request = WriteRequest { write: Write::Delete, conditions: Conditions::default(), base: None };
    write::evaluate(rows, rights, &mut working, &request)?;
    Ok(working.effect())
}
