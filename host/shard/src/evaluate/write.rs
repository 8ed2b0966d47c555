//! Evaluates clients' writes to one document, one after another. Each write makes its own version, and all versions go
//! into one record.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use serde_json::{Map, Value};
use skerry_channel::authority::Authority;
use skerry_model::document::{self, View};
use skerry_model::engine::json::OwnChanges;
use skerry_model::engine::{self, AssessedView, Basis, Delta, Settling, Version, Write, WriteContext};
use skerry_model::policy::{Chooser, ConflictCount, Resolver};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Conditions, DocumentChange, WriteRequest};
use skerry_model::{Epoch, Scn};
use skerry_store::OrderedStore;

use super::attachments::NamingWrite;
use super::base::{self, Based, PastVersion};
use super::renew::renew_if_overgrown;
use super::rights::WriteRights;
use super::schema::NextVersion;
use super::working_document::NewView;
use super::{Context, WorkingDocument, chooser, storage_problem};
use crate::evaluate::limits::GROUP_BYTES_MAX;
use crate::shard::catalog::Collection;
use crate::shard::format::Format;
use crate::shard::read;
use crate::shard::record::DocumentEffect;

/// What a write does once its record is applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EvaluatedWrite {
    /// What happens to the document.
    pub change: DocumentChange,
    /// The position in the record of the newest version after this write. `None` if that is the version from before the
    /// record.
    pub position: Option<usize>,
}

/// The result of evaluating several writes to one document.
pub struct WriteEvaluation {
    /// The document after the writes. `None` if an evaluation may have damaged it.
    pub working: Option<WorkingDocument>,
    /// The change for the log. `None` if no write changed anything.
    pub effect: Option<DocumentEffect>,
    /// One answer for each write that was evaluated. If a write panicked or the record is full, the writes after it
    /// have none and must be evaluated again.
    pub answers: Vec<Result<EvaluatedWrite, Problem>>,
}

/// Evaluates writes to one document in their order.
#[must_use]
pub fn evaluate_writes_within(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
    requests: &[(&WriteRequest, &Authority)],
) -> WriteEvaluation {
    // After a panic or a refusal on this short way, the full evaluation gives the answer.
    if let [(request, authority)] = requests
        && let Ok(Some(first)) = catch_unwind(AssertUnwindSafe(|| {
            first_version(WriteRights::new(authority, context, collection), &working, request)
        }))
    {
        working.create(&context.core, context.time_ms(), context.catalog.digest(&collection.policy), first);
        let answers = vec![Ok(EvaluatedWrite { change: DocumentChange::Created, position: Some(0) })];
        return WriteEvaluation { effect: working.effect(), working: Some(working), answers };
    }
    let mut answers = Vec::with_capacity(requests.len());
    for &(request, authority) in requests {
        let rights = WriteRights::new(authority, context, collection);
        // A panic may damage the document in memory. It is dropped below and never used again.
        let evaluated = catch_unwind(AssertUnwindSafe(|| evaluate(rows, rights, &mut working, request)));
        let Ok(answer) = evaluated else {
            tracing::error!(key = %working.key(), "an evaluation panicked");
            let detail = "evaluating this write failed because of a bug; the document has not changed";
            answers.push(Err(Problem::new(ProblemKind::Internal, detail)));
            let effect = working.effect();
            return WriteEvaluation { working: None, effect, answers };
        };
        answers.push(answer);
        // If the view of a merged document cannot be computed or breaks the schema, the write is refused, but the document
        // in memory contains its change. So this document is not used again, and later writes are evaluated on
        // the logged version.
        if collection.policy.merges() && working.merge.is_none() {
            let effect = working.effect();
            return WriteEvaluation { working: None, effect, answers };
        }
        if working.bytes >= GROUP_BYTES_MAX {
            break;
        }
    }
    renew_if_overgrown(context, collection, &mut working);
    let effect = working.effect();
    WriteEvaluation { working: Some(working), effect, answers }
}

/// The result of a write that creates a merge document, if the engine finds it without building the document.
fn first_version(
    rights: WriteRights<'_>,
    working: &WorkingDocument,
    request: &WriteRequest,
) -> Option<engine::FirstVersion> {
    let WriteRights { context, collection, .. } = rights;
    if working.head().is_some() || request.base.is_some() || request.conditions.check(None).is_err() {
        return None;
    }
    let engine = context.engine(collection).ok()??;
    let author = &rights.author();
    let circumstances = WriteContext { author, time_ms: context.time_ms(), number: None, base: None, seen: None };
    let first = engine.first_write(&request.write, &circumstances, Basis::without_resolver(true));
    first.filter(|first| {
        !rights.may_add_unproven(&first.view) && rights.check_creation(working.key(), &first.view).is_ok()
    })
}

/// The checks that come before all others, because they do not depend on the write.
pub(super) fn check_writable(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &WorkingDocument,
) -> Result<(), Problem> {
    let WriteRights { context, collection, .. } = rights;
    if working.epoch() == Epoch::ERASED {
        return Err(Problem::erased());
    }
    rights.check_restore()?;
    if collection.policy.merges() {
        rights.check_present(working)?;
    } else if rights.checks.scope.is_by_content() {
        rights.check_view(working.key(), present_view(rows, collection, working)?.as_ref())?;
    }
    let is_shared_strict = !collection.policy.merges() && collection.shared().is_some();
    if is_shared_strict && let Some((name, _)) = context.catalog.collection_by_id(collection.id) {
        context.catalog.links.check_write(name, collection, context.timeline)?;
    }
    Ok(())
}

/// Evaluates one write. If the view of a merge document cannot be computed, `working` loses that document.
pub(super) fn evaluate(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &mut WorkingDocument,
    request: &WriteRequest,
) -> Result<EvaluatedWrite, Problem> {
    let WriteRights { context, collection, .. } = rights;
    check_writable(rows, rights, working)?;
    if request.conditions != Conditions::default() {
        let settles = matches!(request.write, Write::Settle(_));
        request
            .conditions
            .check(if settles { working.etag_to_settle(context) } else { working.etag(context) }.as_ref())?;
    }
    if request.write == Write::Delete && !working.exists {
        return Err(Problem::new(
            ProblemKind::DocumentNotFound,
            format!("there is no document {} to delete", working.key()),
        ));
    }
    if let Write::Merge { epoch, .. } = &request.write
        && *epoch != working.epoch()
    {
        return Err(Problem::new(ProblemKind::Refused, "the document has begun a new epoch"));
    }
    let based = match &request.base {
        Some(named) => base::find(rows, rights, working, (&request.write, named))?,
        None => Based::Present,
    };
    let existed = working.exists;
    let changed = match collection.policy.merges() {
        true => merge(rows, rights, working, &request.write, &based)?,
        false => strict(rows, rights, working, &request.write)?,
    };
    let change = match (existed, working.exists) {
        _ if !changed => DocumentChange::Unchanged,
        (false, true) => DocumentChange::Created,
        (true, true) => DocumentChange::Updated,
        (_, false) => DocumentChange::Deleted,
    };
    Ok(EvaluatedWrite { change, position: working.versions.len().checked_sub(1) })
}

fn strict(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &mut WorkingDocument,
    write: &Write,
) -> Result<bool, Problem> {
    let view = match write {
        Write::Put(object) => Some(View::of(object)?),
        Write::Patch(patch) => Some(View::of(&patched(seen(working)?, patch)?)?),
        Write::Delete => None,
        Write::Operation(_) => {
            let detail = "documents of policy strict accept whole documents and merge patches, but no operations";
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        Write::Settle(_) => {
            return Err(Problem::new(ProblemKind::Refused, "documents of policy strict have no conflicts to settle"));
        }
        Write::Merge { .. } => {
            return Err(Problem::new(ProblemKind::Refused, "documents of policy strict are not Automerge documents"));
        }
    };
    rights.check_result(working.key(), view.as_ref())?;
    rights.check_files(NamingWrite { rows, working, own: None }, view.as_ref(), 0)?.refuse()?;
    push_strict(rows, rights, working, view).map(|()| true)
}

/// Adds a version to a strict document, if the schema and the rule allow it.
pub(super) fn push_strict(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &mut WorkingDocument,
    view: Option<View>,
) -> Result<(), Problem> {
    let WriteRights { context, collection, .. } = rights;
    if let Some(schema) = rights.schema()? {
        schema.check_write_with(&|| present_view(rows, collection, working), view.as_ref())?;
    }
    if rights.has_rule() {
        rights.judge(working.key(), present_view(rows, collection, working)?.as_ref(), view.as_ref())?;
    }
    if collection.shared().is_some() {
        let last = working.revision.max(working.head().map_or(0, |head| head.linked_revision()));
        // With the time in it, a revision is also higher than those that a lost or restored home has given out.
        working.revision = last.saturating_add(1).max(Scn::at_millis(context.now_ms).bits());
        if context.catalog.links_transactions() {
            working.ancestry.add(&context.core, working.revision);
        }
    }
    let new = NewView { view, plugin: None, conflicts: ConflictCount::default(), fallback: None };
    working.push(&context.core, context.time_ms(), new, None);
    Ok(())
}

/// Reads the view if it was not loaded, because the writes replace it.
fn present_view(
    rows: &dyn OrderedStore,
    collection: &Collection,
    working: &WorkingDocument,
) -> Result<Option<View>, Problem> {
    let Some(head) = working.head().filter(|_| working.exists && working.view.is_none()) else {
        return Ok(working.view.clone());
    };
    Ok(read::version(rows, collection.id, working.key(), head.version).map_err(|error| storage_problem(&error))?.view)
}

/// The document after an RFC 7396 merge patch. If there was no document, the patch creates one.
fn patched(seen: Option<Map<String, Value>>, patch: &Value) -> Result<Map<String, Value>, Problem> {
    let mut value = Value::Object(seen.unwrap_or_default());
    json_patch::merge(&mut value, patch);
    Ok(document::check(value)?)
}

fn merge(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &mut WorkingDocument,
    write: &Write,
    based: &Based,
) -> Result<bool, Problem> {
    let WriteRights { context, collection, .. } = rights;
    let (base, rebased) = match based {
        Based::Present => (None, None),
        Based::Past(base) => (Some(base), None),
        Based::Rebased(Some(rebased)) => (None, Some(rebased)),
        Based::Rebased(None) => return Ok(false),
    };
    let resolver = context.resolver(&collection.policy)?;
    let seen = match base {
        Some(PastVersion { view, .. }) => view.as_ref().map(View::object).transpose()?,
        None => seen(working)?,
    };
    let has_fallback = base.map_or_else(|| working.has_fallback(), |base| base.has_fallback);
    let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(working.key.as_str());
    let decided_by = base.map_or_else(|| working.decided_by(), |base| base.plugin);
    let basis = Basis::new(chooser, !has_fallback).decided_by(decided_by);
    let basis = basis.comparing_answers(matches!(write, Write::Settle(_)) && context.catalog.compares_answers());
    let merge = working.merge.as_mut().expect("a collection that merges has a merge document");
    merge.set_cluster(context.facts_for_own_operation(collection));
    let circumstances = WriteContext {
        author: &rights.author(),
        time_ms: context.time_ms(),
        number: None,
        base: base.map(|base| &base.seen),
        seen: seen.as_ref(),
    };
    let is_of_client = matches!(write, Write::Merge { .. });
    let may_answer = matches!((write, chooser), (Write::Settle(_), Chooser::Document(..)));
    let is_concurrent = base.is_some() || is_of_client;
    let before = (is_concurrent || rights.checks.scope.is_by_content()).then(|| merge.version());
    // If this fails, the write is refused. That does not count as a failure of the plugin on this document.
    let written = match rebased.zip(merge.as_json()) {
        Some((rebased, json)) => {
            json.apply_rebased(rebased, &circumstances, basis, 0).inspect_err(|_| working.merge = None)
        }
        None => merge.apply_seen(write, &circumstances, basis),
    };
    let Some(delta) = written? else { return Ok(false) };
    let mut deltas = vec![delta];
    let merged_into = before.as_ref().filter(|_| is_concurrent);
    if let Some(before) = merged_into {
        repair_and_list_twins(context, collection, working, resolver.as_ref(), before, &mut deltas);
    }
    let new = settled_view(context, collection, working, resolver.as_ref(), &mut deltas).and_then(|mut new| {
        if let Some(before) = merged_into {
            new = rights.without_refused_confirmations(working, resolver.as_ref(), (before, &mut deltas), new)?;
        }
        rights.check_result(working.key(), new.view.as_ref())?;
        let naming = NamingWrite { rows, working, own: before.as_ref().map(OwnChanges::After) };
        let unproven = rights.check_files(naming, new.view.as_ref(), new.conflicts.open())?;
        let next = NextVersion { rights, working, new: &new };
        let view = new.view.as_ref();
        if rebased.is_some() {
            rights.judge_result(working, view)?;
        } else if is_concurrent {
            next.check_merged(&[&deltas[0]], if is_of_client { Chooser::Json } else { Chooser::Lww })?;
            rights.judge_merged(working, &deltas[..1], view)?;
        } else {
            next.check()?;
            rights.judge(working.key(), working.view.as_ref(), view)?;
            // Its answers overrule candidates that the view does not show.
            if may_answer {
                rights.judge_merged(working, &deltas[..1], view)?;
            }
        }
        Ok((new, unproven))
    });
    let (new, unproven) = new.inspect_err(|_| working.merge = None)?;
    unproven.note_in(working);
    working.push(&context.core, context.time_ms(), new, Some(deltas));
    Ok(true)
}

/// Makes the [repair](skerry_model::engine::MergeDocument::repair) that a merge needs, and adds it to `deltas`. `before` is
/// the document's version before the merge. Views are right without it, and the next write tries again.
pub(super) fn repair(
    context: &Context,
    collection: &Collection,
    working: &mut WorkingDocument,
    resolver: Option<&Arc<dyn Resolver>>,
    before: &Version,
    deltas: &mut Vec<Delta>,
) {
    let merge = working.merge.as_mut().expect("a collection that merges has a merge document");
    let chooser = chooser(&collection.policy, resolver).for_key(working.key.as_str());
    match merge.repair(before, &context.core, chooser) {
        Ok(repaired) => deltas.extend(repaired),
        Err(error) => {
            deltas.extend(merge.clear_deleted(before, &context.core).ok().flatten());
            tracing::warn!(key = %working.key(), %error, "Automerge clients do not get the result of a merge");
        }
    }
}

/// Makes the [`repair`], and lists a conflict where the merge has taken equal items of two writers for one.
pub(super) fn repair_and_list_twins(
    context: &Context,
    collection: &Collection,
    working: &mut WorkingDocument,
    resolver: Option<&Arc<dyn Resolver>>,
    before: &Version,
    deltas: &mut Vec<Delta>,
) {
    repair(context, collection, working, resolver, before, deltas);
    let Some(document) = working.merge.as_mut().and_then(|merge| merge.as_json()) else { return };
    let chooser = chooser(&collection.policy, resolver).for_key(working.key.as_str());
    match document.list_twins(before, &context.core, chooser) {
        Ok(listed) => deltas.extend(listed),
        Err(error) => tracing::warn!(key = %working.key, %error, "a conflict about equal items cannot be listed"),
    }
}

/// The view of the merge document. If the collection has `settle` set, the core first writes the results of decided
/// conflicts into the document and adds this change to `deltas`.
pub(super) fn settled_view(
    context: &Context,
    collection: &Collection,
    working: &mut WorkingDocument,
    resolver: Option<&Arc<dyn Resolver>>,
    deltas: &mut Vec<Delta>,
) -> Result<NewView, Problem> {
    let merge = working.merge.as_mut().expect("a collection that merges has a merge document");
    deltas.extend(merge.join(&context.core, context.time_ms()));
    let chooser = chooser(&collection.policy, resolver).for_key(working.key.as_str());
    let revoked = context.catalog.revoked(collection, context.cluster);
    let settling = Settling { is_on: collection.settles_at(context.cluster), revoked: &revoked };
    let concluded = merge.conclude_and_assess(&context.core, chooser, settling);
    let was_settled = concluded.as_ref().is_ok_and(|(_, written)| !written.is_empty());
    let viewed = concluded.map(|(viewed, written)| {
        deltas.extend(written);
        viewed
    });
    counted_view(context, collection, working, viewed, was_settled)
}

/// The view of the merge document under the collection's policy.
pub(super) fn new_view(
    context: &Context,
    collection: &Collection,
    working: &WorkingDocument,
    resolver: Option<&Arc<dyn Resolver>>,
) -> Result<NewView, Problem> {
    let merge = working.merge.as_ref().expect("a collection that merges has a merge document");
    let viewed = merge.assess(chooser(&collection.policy, resolver).for_key(working.key.as_str()));
    counted_view(context, collection, working, viewed, false)
}

/// Counts whether a plugin failed on a view.
fn counted_view(
    context: &Context,
    collection: &Collection,
    working: &WorkingDocument,
    viewed: Result<AssessedView, engine::Error>,
    was_settled: bool,
) -> Result<NewView, Problem> {
    let merge = working.merge.as_ref().expect("a collection that merges has a merge document");
    note_failure(context, collection, working, viewed.as_ref().err());
    let (conflicts, viewed) = viewed.map(|assessed| (stored_count(context, &assessed), assessed.viewed))?;
    let plugin = context.catalog.digest(&collection.policy);
    // Without a conflict, a resolver has decided nothing.
    if let Some(digest) = plugin.filter(|_| was_settled || viewed.conflicts > 0 || merge.plugin().is_some()) {
        context.health.note(digest, collection.id, working.key(), viewed.failed);
    }
    Ok(NewView { view: viewed.view, plugin, conflicts, fallback: viewed.fallback })
}

/// In older formats, every conflict waits.
pub(super) fn stored_count(context: &Context, assessed: &AssessedView) -> ConflictCount {
    if context.catalog.format < Format::SELECTORS {
        ConflictCount::new(assessed.viewed.conflicts, true)
    } else {
        assessed.count()
    }
}

/// Counts a failure on a document if it was the fault of the merge policy.
pub(super) fn note_failure(
    context: &Context,
    collection: &Collection,
    working: &WorkingDocument,
    error: Option<&engine::Error>,
) {
    if let Some(engine::Error::PluginFailed { .. }) = error
        && let Some(digest) = context.catalog.digest(&collection.policy)
    {
        context.health.note(digest, collection.id, working.key(), true);
    }
}

fn seen(working: &WorkingDocument) -> Result<Option<Map<String, Value>>, Problem> {
    Ok(working.view.as_ref().map(View::object).transpose()?)
}
