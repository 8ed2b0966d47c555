//! Takes back the last delete of a document. Rights check its last content, and the schema and the write rule see a creation.

use skerry_channel::authority::Authority;
use skerry_model::document::View;
use skerry_model::engine::WriteContext;
use skerry_model::policy::EngineKind;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::ETag;
use skerry_store::OrderedStore;

use super::base::version_in;
use super::rights::WriteRights;
use super::write::{check_writable, push_strict, repair, settled_view};
use super::{Context, WorkingDocument, chooser, storage_problem};
use crate::shard::catalog::Collection;
use crate::shard::keys::erasure;
use crate::shard::read::{self, VersionedView};
use crate::shard::record::DocumentEffect;

/// `deleted` names the version that the delete has ended, on any timeline. `None` if that delete is taken back already.
///
/// # Errors
/// A problem of the kind `precondition-failed` after any other write, or the refusal of the write.
pub fn undelete(
    (rows, context): (&dyn OrderedStore, &Context),
    collection: &Collection,
    mut working: WorkingDocument,
    (authority, deleted): (&Authority, &ETag),
) -> Result<Option<DocumentEffect>, Problem> {
    let rights = WriteRights::new(authority, context, collection);
    check_writable(rows, rights, &working)?;
    let engine = context.catalog.engine(&collection.policy);
    if engine == EngineKind::State {
        let detail = "the policy changes documents only by operations, so it cannot undelete one";
        return Err(Problem::new(ProblemKind::Refused, detail));
    }
    let content =
        content_before_delete(rows, collection, &working, deleted).map_err(|error| storage_problem(&error))?;
    let is_undeleted = |content: &View| working.view.as_ref().is_none_or(|present| present == content);
    let Some(content) = content.filter(is_undeleted) else {
        let detail =
            format!("the last write has not deleted the version {}, or the history no longer has it", deleted.0);
        return Err(Problem::new(ProblemKind::PreconditionFailed, detail));
    };
    rights.check_view(working.key(), Some(&content))?;
    if working.exists {
        return Ok(None);
    }
    if engine == EngineKind::Strict {
        push_strict(rows, rights, &mut working, Some(content))?;
        return Ok(working.effect());
    }
    let resolver = context.resolver(&collection.policy)?;
    let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(working.key.as_str());
    let merge = working.merge.as_mut().expect("a collection that merges has a merge document");
    let before = merge.version();
    let author = &context.core_in(collection);
    let circumstances = WriteContext { author, time_ms: context.time_ms(), number: None, base: None, seen: None };
    let mut deltas = vec![merge.as_json().expect("the engine is json").undelete(&circumstances, chooser)?];
    repair(context, collection, &mut working, resolver.as_ref(), &before, &mut deltas);
    let new = settled_view(context, collection, &mut working, resolver.as_ref(), &mut deltas)?;
    rights.check_result(working.key(), new.view.as_ref())?;
    rights.check_schema(None, new.view.as_ref())?;
    rights.judge(working.key(), None, new.view.as_ref())?;
    working.push(&context.core, context.time_ms(), new, Some(deltas));
    Ok(working.effect())
}

/// The content of the named version, if the document's last delete has ended it, and at most one write has followed.
fn content_before_delete(
    rows: &dyn OrderedStore,
    collection: &Collection,
    working: &WorkingDocument,
    named: &ETag,
) -> Result<Option<View>, read::Error> {
    let floor = erasure::floor(rows, collection.id, working.key())?;
    let before = |later: VersionedView| match later.version.previous.filter(|id| *id >= floor) {
        Some(id) => match read::version(rows, collection.id, working.key(), id) {
            Err(read::Error::Missing { .. }) => Ok(None),
            found => found.map(Some),
        },
        None => Ok(None),
    };
    let Some((_, newest)) = read::newest(rows, collection.id, working.key())? else { return Ok(None) };
    let deletion = if newest.view.is_some() { before(newest)? } else { Some(newest) };
    let Some(deletion) = deletion.filter(|deletion| deletion.view.is_none()) else { return Ok(None) };
    let is_named = |last: &VersionedView| version_in(named).is_some_and(|(_, id)| id == last.id);
    Ok(before(deletion)?.filter(is_named).and_then(|last| last.view))
}
