//! Merges a document of a linked cluster. What one cluster has accepted, no other one may refuse. If the merge is impossible
//! here at the moment, the document stays as it is, and the caller holds it back.

use std::panic::{AssertUnwindSafe, catch_unwind};

use skerry_model::Timeline;
use skerry_model::document::{self, View};
use skerry_model::engine::state::arbiter;
use skerry_model::engine::{self, Delta, MergeDocument};
use skerry_model::problem::Problem;

use super::working_document::NewView;
use super::write::{note_failure, repair, settled_view};
use super::{Context, WorkingDocument};
use crate::evaluate::limits::{LINKED_EPOCH_MAX, LINKED_VERSION_BYTES_MAX};
use crate::messages::link::{LinkedChanges, LinkedContent, LinkedDocument, MergeOutcome, ViewHash, strict_version};
use crate::shard::catalog::Collection;
use crate::shard::keys::feed::Received;
use crate::shard::record::{DocumentEffect, VersionEffect};

/// The result of merging a document of a linked cluster.
pub struct LinkEvaluation {
    pub outcome: MergeOutcome,
    /// `None` if nothing was new, so that nothing circulates among the clusters.
    pub effect: Option<DocumentEffect>,
    /// The document after the merge. `None` if it must not be used again.
    pub working: Option<WorkingDocument>,
}

/// Merges a document that came from the cluster with the timeline `from`.
#[must_use]
pub fn evaluate_linked(
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
    (from, document): (Timeline, &LinkedDocument),
) -> LinkEvaluation {
    let held = |reason| LinkEvaluation { outcome: MergeOutcome::Held(reason), effect: None, working: None };
    let merge = LinkedMerge { context, collection, from, document };
    let outcome = match catch_unwind(AssertUnwindSafe(|| merge.run(&mut working))) {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(problem)) => return held(problem.detail),
        Err(_panic) => return held("merging it failed because of a bug".to_owned()),
    };
    let bytes: usize = working.versions.iter().map(VersionEffect::approximate_bytes).sum();
    if bytes > LINKED_VERSION_BYTES_MAX {
        return held(format!("its new version would have {bytes} bytes, the limit is {LINKED_VERSION_BYTES_MAX}"));
    }
    LinkEvaluation { outcome, effect: working.effect(), working: Some(working) }
}

struct LinkedMerge<'a> {
    context: &'a Context,
    collection: &'a Collection,
    from: Timeline,
    document: &'a LinkedDocument,
}

impl LinkedMerge<'_> {
    fn run(&self, working: &mut WorkingDocument) -> Result<MergeOutcome, Problem> {
        if self.document.epoch.get() > LINKED_EPOCH_MAX {
            return Err(malformed(&format!("its epoch is above the limit of {LINKED_EPOCH_MAX}")));
        }
        if working.head().is_none() {
            working.create_in_epoch(self.context, self.collection, self.document.epoch);
        }
        if working.epoch() != self.document.epoch {
            let reason = "both clusters had it before they were linked, in histories that cannot be merged: copy its \
                          content to another key";
            return Ok(MergeOutcome::Held(reason.to_owned()));
        }
        let changes = self.document.changes.as_ref();
        match (self.collection.policy.merges(), changes.map(|changes| (changes, &changes.content))) {
            (true, Some((changes, LinkedContent::Deltas(deltas)))) => match self.create(working, changes, deltas)? {
                Some(outcome) => Ok(outcome),
                None => self.merge(working, changes, deltas),
            },
            (false, Some((changes, LinkedContent::Strict { revision, view }))) => {
                self.replace(working, changes, *revision, view.as_ref())
            }
            (true, None) => Ok(self.outcome(working)),
            (false, None) if self.has_strict(working) => Ok(MergeOutcome::Complete),
            (false, None) => Ok(MergeOutcome::Incomplete),
            (_, Some(_)) => Err(malformed("its content does not fit the policy of its collection")),
        }
    }

    fn has_strict(&self, working: &WorkingDocument) -> bool {
        working
            .head()
            .is_some_and(|head| strict_version(head.linked_revision(), working.view.as_ref()) >= self.document.version)
    }

    fn replace(
        &self,
        working: &mut WorkingDocument,
        changes: &LinkedChanges,
        revision: u64,
        view: Option<&View>,
    ) -> Result<MergeOutcome, Problem> {
        let view = view.map(|view| View::of(&document::parse(view.bytes())?)).transpose()?;
        if strict_version(revision, view.as_ref()) != self.document.version {
            return Err(malformed("its content does not fit its version"));
        }
        if !self.has_strict(working) {
            working.revision = revision;
            let new = NewView { view, plugin: None, conflicts: 0, fallback: None };
            self.push(working, changes, new, None, Some(Received { from: self.from, is_copy: true }));
        }
        Ok(MergeOutcome::Complete)
    }

    /// Creates a document from its only change without a merge. `None` if the engine cannot.
    fn create(
        &self,
        working: &mut WorkingDocument,
        changes: &LinkedChanges,
        deltas: &[Delta],
    ) -> Result<Option<MergeOutcome>, Problem> {
        let Self { context, collection, from, document } = *self;
        let (None, [delta]) = (working.head(), deltas) else { return Ok(None) };
        let first = context.engine(collection)?.and_then(|engine| engine.first_linked_version(delta));
        let Some(first) = first.filter(|first| first.seen == document.version) else { return Ok(None) };
        let plugin = context.catalog.digest(&collection.policy);
        let differs = ViewHash::differ(ViewHash::of(Some(&first.view), plugin, 0), document.view);
        working.create(&context.core, changes.time_ms, plugin, first);
        note_source(working, changes, Some(Received { from, is_copy: true }));
        Ok(Some(if differs { MergeOutcome::OtherView } else { MergeOutcome::Complete }))
    }

    fn merge(
        &self,
        working: &mut WorkingDocument,
        changes: &LinkedChanges,
        deltas: &[Delta],
    ) -> Result<MergeOutcome, Problem> {
        let Self { context, collection, from, document } = *self;
        let before = merge_document(working).version();
        let mut deltas = match merge_document(working).merge_linked(deltas) {
            Ok(Some(taken)) => vec![taken],
            Ok(None) => return Ok(self.outcome(working)),
            // A change can also look malformed because an earlier change of its actor is missing.
            Err(error @ (engine::Error::MissingDependency { .. } | engine::Error::Malformed { .. })) => {
                return Ok(MergeOutcome::Unfounded(error.to_string()));
            }
            Err(error) => {
                note_failure(context, collection, working, Some(&error));
                return Err(error.into());
            }
        };
        let is_copy = merge_document(working).version() == document.version;
        let is_arbitrated = !is_copy && merge_document(working).last_operation(&arbiter()).is_some();
        let resolver = context.resolver(&collection.policy)?;
        // Only the home repairs, so that clusters do not repair each other's repairs.
        if collection.is_home(context.cluster) {
            repair(context, collection, working, resolver.as_ref(), &before, &mut deltas);
        } else {
            deltas.extend(merge_document(working).clear_deleted(&before, &context.core)?);
        }
        let new = settled_view(context, collection, working, resolver.as_ref(), &mut deltas)?;
        // A version to which this cluster has added changes is sent to all others, like one of its own.
        let received = (deltas.len() == 1 && !is_arbitrated).then_some(Received { from, is_copy });
        self.push(working, changes, new, Some(deltas), received);
        Ok(self.outcome(working))
    }

    fn push(
        &self,
        working: &mut WorkingDocument,
        changes: &LinkedChanges,
        new: NewView,
        deltas: Option<Vec<Delta>>,
        received: Option<Received>,
    ) {
        working.push(&self.context.core, changes.time_ms, new, deltas);
        note_source(working, changes, received);
    }

    /// Compares a merge document with the version that its sender has named.
    fn outcome(&self, working: &mut WorkingDocument) -> MergeOutcome {
        let stored = working.head().map(|head| (working.plugin(), head.conflicts));
        let newest = working.versions.last().map(|new| (new.plugin, new.conflicts)).or(stored);
        let view = newest.and_then(|(plugin, conflicts)| ViewHash::of(working.view.as_ref(), plugin, conflicts));
        let merged = merge_document(working);
        if !merged.includes(&self.document.version) {
            MergeOutcome::Incomplete
        } else if ViewHash::differ(view, self.document.view) && merged.version() == self.document.version {
            MergeOutcome::OtherView
        } else {
            MergeOutcome::Complete
        }
    }
}

/// Notes in the newest version who has written it, and from which cluster it came.
fn note_source(working: &mut WorkingDocument, changes: &LinkedChanges, received: Option<Received>) {
    let version = working.versions.last_mut().expect("it was just added");
    (version.origin, version.shared.received) = (changes.origin.clone(), received);
}

fn merge_document(working: &mut WorkingDocument) -> &mut dyn MergeDocument {
    working.merge.as_deref_mut().expect("a collection that merges has a merge document")
}

fn malformed(reason: &str) -> Problem {
    engine::Error::Malformed { what: "the document", reason: reason.to_owned() }.into()
}
