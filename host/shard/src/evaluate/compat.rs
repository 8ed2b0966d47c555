//! The released functions that later ones have replaced. They convert their arguments, and the product does not call them.

use bytes::Bytes;
use skerry_channel::authority::{Authority, Scope};
use skerry_channel::change::Change;
use skerry_channel::message::Push;
use skerry_model::problem::Problem;
use skerry_model::request::WriteRequest;
use skerry_model::{Timeline, VersionId};
use skerry_store::{Direction, Error, KeyRange, Limit, OrderedStore, Row};

use super::push::{Judged, judge_documents_within};
use super::transaction::{
    PartEvaluation, PartRefusal, PlannedDocument, Trial, evaluate_part_within, read_outcome_within, try_writes_within,
};
use super::write::{WriteEvaluation, evaluate_writes_within};
use super::{Context, LinkEvaluation, WorkingDocument, evaluate_linked_with_rows};
use crate::messages::link::{LinkedDocument, MergeOutcome};
use crate::messages::transaction::DocumentPlan;
use crate::shard::catalog::Collection;
use crate::shard::transaction::DocumentOutcome;

struct NoRows;

impl OrderedStore for NoRows {
    fn get(&self, _: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(None)
    }

    fn scan(&self, _: &KeyRange, _: Limit, _: Direction) -> Result<Vec<Row>, Error> {
        Ok(Vec::new())
    }
}

/// Merges a document of a linked cluster. It finds no duplicates of reissued changes, so it holds a document with an open claim.
#[deprecated(note = "use `evaluate_linked_with_rows`")]
#[must_use]
pub fn evaluate_linked(
    context: &Context,
    collection: &Collection,
    working: WorkingDocument,
    received: (Timeline, &LinkedDocument),
) -> LinkEvaluation {
    if working.claims().open().next().is_some() {
        let outcome = MergeOutcome::Held("it has reissued changes: use `evaluate_linked_with_rows`".to_owned());
        return LinkEvaluation { outcome, effect: None, working: None, notes: Vec::new() };
    }
    evaluate_linked_with_rows(context, collection, working, received, &NoRows)
}

/// The released functions leave the rights to their caller, and know no writer.
const UNSIGNED: Authority = Authority::UnsignedClient { user: None, scope: Scope::KeyChecked };

/// Evaluates writes to one document in their order.
#[must_use]
pub fn evaluate_writes(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    working: WorkingDocument,
    requests: &[&WriteRequest],
) -> WriteEvaluation {
    let authority = UNSIGNED;
    let requests: Vec<_> = requests.iter().map(|request| (*request, &authority)).collect();
    evaluate_writes_within(rows, context, collection, working, &requests)
}

/// Judges the changes to some documents of a push.
///
/// # Errors
/// A problem of kind `unavailable` if a plugin cannot run here now. Then no change is judged.
pub fn judge_documents(
    context: &Context,
    push: &Push,
    documents: Vec<(WorkingDocument, Vec<(usize, Change)>)>,
) -> Result<Judged, Problem> {
    judge_documents_within(&NoRows, context, push, &UNSIGNED, documents)
}

/// Evaluates a part of a transaction. Its answer may have `read_bytes_left` bytes of documents.
///
/// # Errors
/// The first document that cannot be read or written, or that does not meet its conditions.
pub fn evaluate_part(
    rows: &dyn OrderedStore,
    context: &Context,
    documents: Vec<PlannedDocument<'_>>,
    read_bytes_left: usize,
) -> Result<PartEvaluation, Box<PartRefusal>> {
    evaluate_part_within(rows, context, &Scope::KeyChecked, documents, read_bytes_left)
}

/// The outcome of a document that a transaction does not write. `version` is the version to read; `None` if there is none.
///
/// # Errors
/// A problem when rows cannot be read, or a strict collection still waits for the writes of a linked cluster.
pub fn read_outcome(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    plan: &DocumentPlan,
    version: Option<VersionId>,
) -> Result<DocumentOutcome, Problem> {
    read_outcome_within(rows, context, &Scope::KeyChecked, collection, plan, version)
}

/// Evaluates the writes of a transaction to one document, only to show their result to the transaction itself.
///
/// # Errors
/// A problem if the document cannot be loaded.
pub fn try_writes(
    rows: &dyn OrderedStore,
    context: &Context,
    collection: &Collection,
    plan: &DocumentPlan,
) -> Result<Trial, Problem> {
    try_writes_within(rows, context, &Scope::KeyChecked, collection, plan)
}
