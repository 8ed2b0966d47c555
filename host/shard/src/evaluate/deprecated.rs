//! Evaluations with the arguments that they had in a release.

use bytes::Bytes;
use skerry_model::Timeline;
use skerry_store::{Direction, Error, KeyRange, Limit, OrderedStore, Row};

use super::{Context, LinkEvaluation, WorkingDocument, evaluate_linked_with_rows};
use crate::messages::link::{LinkedDocument, MergeOutcome};
use crate::shard::catalog::Collection;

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
