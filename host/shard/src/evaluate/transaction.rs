//! Evaluates the documents of a transaction in one shard: all of them succeed, or the transaction is refused.

use skerry_channel::authority::{Authority, Scope};
use skerry_model::engine::MergeDocument;
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::{Address, DocumentChange};
use skerry_model::{Epoch, Ordinal, PluginDigest, VersionId};
use skerry_store::OrderedStore;

use super::renew::renew_if_overgrown;
use super::rights::{WriteRights, may_read};
use super::write::evaluate;
use super::{Context, WorkingDocument, etag, storage_problem};
use crate::evaluate::limits::PART_BYTES_MAX;
use crate::messages::transaction::{DocumentPlan, SeenVersion};
use crate::shard::DocumentId;
use crate::shard::catalog::Collection;
use crate::shard::keys::fold::Fold;
use crate::shard::live::Live;
use crate::shard::read;
use crate::shard::record::{Documents, VersionEffect};
use crate::shard::transaction::{DocumentOutcome, OutcomeId, OutcomeVersion, Part, ReadVersion};

pub use super::compat::{evaluate_part, read_outcome, try_writes};

/// A document of a transaction, with what its evaluation needs.
pub struct PlannedDocument<'a> {
    pub plan: &'a DocumentPlan,
    pub collection: &'a Collection,
    /// The merge document, if it was in memory.
    pub live: Option<Live>,
}

pub struct PartEvaluation {
    pub part: Part,
    pub outcomes: Vec<DocumentOutcome>,
    /// Merge documents to keep in memory, each with the position of its newest version in the part.
    pub live: Vec<(DocumentId, u32, Box<dyn MergeDocument>)>,
    pub folds: Vec<(DocumentId, Fold)>,
}

/// Why a transaction is refused. The answer is valid only if the document is still at this version.
pub struct PartRefusal {
    pub problem: Problem,
    pub evaluated: ReadVersion,
}

/// Evaluates a part. Its answer may have `read_bytes_left` bytes of documents.
///
/// # Errors
/// The first document that cannot be read or written, or that does not meet its conditions.
#[doc(hidden)]
pub fn evaluate_part_within(
    rows: &dyn OrderedStore,
    context: &Context,
    scope: &Scope,
    documents: Vec<PlannedDocument<'_>>,
    read_bytes_left: usize,
) -> Result<PartEvaluation, Box<PartRefusal>> {
    let writes = Documents { catalog: context.catalog.version, documents: Vec::new(), push: None, notes: Vec::new() };
    let part = Part { writes, reads: Vec::new() };
    let evaluation = PartEvaluation { part, outcomes: Vec::new(), live: Vec::new(), folds: Vec::new() };
    let mut builder =
        PartBuilder { rows, context, scope, evaluation, read_bytes_left, versions: 0, logged: 0, loaded: 0 };
    for planned in documents {
        let (at, document) = (&planned.plan.at, (planned.collection.id, planned.plan.at.key.clone()));
        let mut evaluated = ReadVersion { document, version: None };
        if let Err(problem) = builder.add(planned, &mut evaluated) {
            return Err(Box::new(PartRefusal { problem: problem.about(at), evaluated }));
        }
    }
    Ok(builder.evaluation)
}

struct PartBuilder<'a> {
    rows: &'a dyn OrderedStore,
    context: &'a Context,
    scope: &'a Scope,
    evaluation: PartEvaluation,
    read_bytes_left: usize,
    /// The number of new versions so far.
    versions: u32,
    /// About how many bytes they take in a record.
    logged: usize,
    /// The memory of the merge documents so far.
    loaded: usize,
}

impl PartBuilder<'_> {
    /// Sets the version in `evaluated` before it can fail for a reason that depends on it.
    fn add(&mut self, planned: PlannedDocument<'_>, evaluated: &mut ReadVersion) -> Result<(), Problem> {
        let PlannedDocument { plan, collection, live } = planned;
        let head = read::head(self.rows, collection.id, &plan.at.key).map_err(|error| storage_problem(&error))?;
        evaluated.version = head.map(|head| head.version);
        if plan.seen.is_some_and(|seen| seen != SeenVersion::from(evaluated.version)) {
            return Err(changed());
        }
        if plan.writes.is_empty() {
            let outcome =
                read_outcome_within(self.rows, self.context, self.scope, collection, plan, evaluated.version)?;
            check_conditions(self.context, plan, &outcome)?;
            self.read_bytes_left = self.read_bytes_left.checked_sub(outcome.read_bytes()).ok_or_else(too_much_read)?;
            self.evaluation.part.reads.push(evaluated.clone());
            self.evaluation.outcomes.push(outcome);
            return Ok(());
        }
        let (mut working, fold) = load(self.rows, self.context, collection, plan, live)?;
        if working.head().map(|head| head.version) != evaluated.version {
            return Err(changed());
        }
        self.evaluation.folds.extend(fold.map(|fold| (working.place(), fold)));
        let authority = Authority::decode(plan.user.clone(), self.scope.clone());
        let rights = WriteRights::new(&authority, self.context, collection);
        let change = write_all(self.rows, rights, &mut working, plan)?;
        renew_if_overgrown(self.context, collection, &mut working);
        self.add_written(plan, collection, working, change, evaluated)
    }

    fn add_written(
        &mut self,
        plan: &DocumentPlan,
        collection: &Collection,
        mut working: WorkingDocument,
        change: DocumentChange,
        evaluated: &ReadVersion,
    ) -> Result<(), Problem> {
        let (id, plugin) = match working.effect() {
            Some(effect) => {
                self.logged += effect.versions.iter().map(VersionEffect::approximate_bytes).sum::<usize>();
                self.versions += u32::try_from(effect.versions.len()).expect("a transaction has few writes");
                let plugin = effect.versions.last().and_then(|newest| newest.plugin);
                self.evaluation.part.writes.documents.push(effect.by(plan.user.as_ref()));
                (Some(OutcomeId::New(Ordinal { index: 0, position: self.versions - 1 })), plugin)
            }
            None => {
                self.evaluation.part.reads.push(evaluated.clone());
                (evaluated.version.map(OutcomeId::Old), working.plugin())
            }
        };
        if self.logged > PART_BYTES_MAX {
            return Err(too_much_written());
        }
        let version = id.filter(|_| working.exists);
        let version =
            version.map(|id| outcome_version(self.context, collection, &plan.at, (id, plugin, working.epoch())));
        self.evaluation.outcomes.push(DocumentOutcome {
            at: plan.at.clone(),
            version,
            change: Some(change),
            view: None,
        });
        if let (Some(OutcomeId::New(Ordinal { position, .. })), Some(document)) = (id, working.into_merge()) {
            // Beyond the limit, documents are loaded again when they are needed. The first one is kept in any case.
            if self.loaded <= PART_BYTES_MAX {
                self.loaded += document.memory_bytes();
                self.evaluation.live.push((evaluated.document.clone(), position, document));
            }
        }
        Ok(())
    }
}

/// The outcome of a document that is not written. `version` is the version to read; `None` if there is none. A document that the
/// scope does not cover counts as missing.
///
/// # Errors
/// A problem when rows cannot be read, or a strict collection still waits for the writes of a linked cluster.
#[doc(hidden)]
pub fn read_outcome_within(
    rows: &dyn OrderedStore,
    context: &Context,
    scope: &Scope,
    collection: &Collection,
    plan: &DocumentPlan,
    version: Option<VersionId>,
) -> Result<DocumentOutcome, Problem> {
    context.catalog.links.check_read(&plan.at.collection, collection, context.timeline)?;
    let found = version.map(|version| read::version(rows, collection.id, &plan.at.key, version)).transpose();
    let found = found.map_err(|error| storage_problem(&error))?.filter(|found| {
        found.view.is_some() && may_read(scope, &context.catalog, (collection.id, &plan.at.key), found.view.as_ref())
    });
    let version = found.as_ref().map(|found| {
        let version = (OutcomeId::Old(found.id), found.version.plugin, found.version.epoch);
        outcome_version(context, collection, &plan.at, version)
    });
    let view = found.and_then(|found| found.view).filter(|_| plan.is_asked);
    Ok(DocumentOutcome { at: plan.at.clone(), version, change: None, view })
}

/// Checks the conditions of a document that is not written.
///
/// # Errors
/// A problem of the kind `precondition-failed`.
pub fn check_conditions(context: &Context, plan: &DocumentPlan, outcome: &DocumentOutcome) -> Result<(), Problem> {
    let current = outcome.version.as_ref().and_then(|version| match version.id {
        OutcomeId::Old(id) => Some(etag(context.timeline, id, version.plugin)),
        OutcomeId::New(_) => None,
    });
    plan.conditions.check(current.as_ref())
}

/// A document as a transaction would leave it.
pub struct Trial {
    /// The newest version before the transaction's writes.
    pub seen: SeenVersion,
    /// The document after all writes, and the change by the last one.
    pub result: Result<(WorkingDocument, DocumentChange), Problem>,
}

/// Evaluates the writes of a transaction to one document, only to show their result to the transaction itself.
///
/// # Errors
/// A problem if the document cannot be loaded.
#[doc(hidden)]
pub fn try_writes_within(
    rows: &dyn OrderedStore,
    context: &Context,
    scope: &Scope,
    collection: &Collection,
    plan: &DocumentPlan,
) -> Result<Trial, Problem> {
    let (mut working, _) = load(rows, context, collection, plan, None)?;
    let seen = working.head().map(|head| head.version).into();
    let authority = Authority::decode(plan.user.clone(), scope.clone());
    let last = write_each(rows, WriteRights::new(&authority, context, collection), &mut working, plan);
    Ok(Trial { seen, result: last.map(|change| (working, change)) })
}

fn load(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    plan: &DocumentPlan,
    live: Option<Live>,
) -> Result<(WorkingDocument, Option<Fold>), Problem> {
    if collection.policy.merges() {
        return WorkingDocument::load(rows, context, collection, &plan.at.key, live);
    }
    let writes: Vec<_> = plan.writes.iter().collect();
    Ok((WorkingDocument::load_strict(rows, collection, &plan.at.key, &writes)?, None))
}

/// Evaluates the writes to a document, into at most one version. Returns the change by the last write.
fn write_each(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &mut WorkingDocument,
    plan: &DocumentPlan,
) -> Result<DocumentChange, Problem> {
    plan.writes.iter().try_fold(DocumentChange::Unchanged, |_, request| {
        let change = evaluate(rows, rights, working, request)?.change;
        working.squash();
        if working.bytes > PART_BYTES_MAX { Err(too_much_written()) } else { Ok(change) }
    })
}

/// Evaluates all writes to a document. Returns their change together.
fn write_all(
    rows: &dyn OrderedStore,
    rights: WriteRights<'_>,
    working: &mut WorkingDocument,
    plan: &DocumentPlan,
) -> Result<DocumentChange, Problem> {
    let existed = working.exists;
    write_each(rows, rights, working, plan)?;
    Ok(match (existed, working.exists) {
        _ if working.versions.is_empty() => DocumentChange::Unchanged,
        (false, true) => DocumentChange::Created,
        (true, true) => DocumentChange::Updated,
        (_, false) => DocumentChange::Deleted,
    })
}

fn outcome_version(
    context: &Context,
    collection: &Collection,
    at: &Address,
    (id, plugin, epoch): (OutcomeId, Option<PluginDigest>, Epoch),
) -> OutcomeVersion {
    let (policy, automerge) =
        (context.catalog.describe(&collection.policy), context.automerge_id(collection, &at.key, epoch));
    OutcomeVersion { id, plugin, policy, automerge }
}

/// The problem for a document that has changed since the transaction read it.
#[must_use]
pub fn changed() -> Problem {
    let detail = "the document has changed since the transaction read it, and nothing was written: begin again";
    Problem::new(ProblemKind::Changed, detail)
}

fn too_much_written() -> Problem {
    let detail = format!("the new versions take more than {PART_BYTES_MAX} bytes, the limit: split the transaction");
    Problem::new(ProblemKind::TooLarge, detail)
}

/// The problem for a transaction whose answer would be too long.
#[must_use]
pub fn too_much_read() -> Problem {
    let detail =
        format!("the transaction reads more than {TRANSACTION_BYTES_MAX} bytes, the limit: read fewer documents");
    Problem::new(ProblemKind::TooLarge, detail)
}
