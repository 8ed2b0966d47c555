//! Merges a document of a linked cluster. What one cluster has accepted, no other one may refuse. If the merge is impossible
//! here at the moment, the document stays as it is, and the caller holds it back.

mod epochs;

use std::panic::{AssertUnwindSafe, catch_unwind};

use skerry_model::document::{self, View};
use skerry_model::engine::json::is_other_copy;
use skerry_model::engine::lineage::EpochId;
use skerry_model::engine::state::arbiter;
use skerry_model::engine::{self, Delta, MergeDocument, Version};
use skerry_model::policy::Chooser;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::Problem;
use skerry_model::{Epoch, Timeline};
use skerry_store::OrderedStore;

use super::reissue::Deduplication;
use super::renew::renew_if_overgrown;
use super::review::deltas_of_no_change;
use super::working_document::NewView;
use super::write::{new_view, note_failure, repair_and_list_twins, settled_view};
use super::{Context, WorkingDocument, storage_problem};
use crate::evaluate::limits::{BACKLOG_AGE_MS, LINKED_EPOCH_MAX, LINKED_VERSION_BYTES_MAX};
use crate::messages::link::{LinkedChanges, LinkedContent, LinkedDocument, MergeOutcome, ViewHash, strict_version};
use crate::shard::catalog::Collection;
use crate::shard::claims::Claims;
use crate::shard::format::Format;
use crate::shard::keys::feed::Received;
use crate::shard::keys::reissued::{self, Reissued};
use crate::shard::keys::stranded::{Cause, StrandedDocument};
use crate::shard::record::{DocumentEffect, LinkNote, VersionEffect};

/// The result of merging a document of a linked cluster.
pub struct LinkEvaluation {
    pub outcome: MergeOutcome,
    /// `None` if nothing was new, so that nothing circulates among the clusters.
    pub effect: Option<DocumentEffect>,
    /// The document after the merge. `None` if it must not be used again.
    pub working: Option<WorkingDocument>,
    /// The stranded documents, and the originals that are still awaited.
    pub notes: Vec<LinkNote>,
}

/// Merges a document that came from the cluster with the timeline `from`.
#[must_use]
pub fn evaluate_linked_with_rows(
    context: &Context,
    collection: &Collection,
    mut working: WorkingDocument,
    (from, document): (Timeline, &LinkedDocument),
    rows: &dyn OrderedStore,
) -> LinkEvaluation {
    let held =
        |reason| LinkEvaluation { outcome: MergeOutcome::Held(reason), effect: None, working: None, notes: Vec::new() };
    if working.epoch().max(document.epoch) == Epoch::ERASED {
        if context.catalog.format < Format::SELECTORS {
            return held("it is erased, and this cluster has not completed its upgrade".to_owned());
        }
        let effect = super::removal::erase(working.place(), working.head(), context.time_ms());
        return LinkEvaluation { outcome: MergeOutcome::Complete, effect, working: None, notes: Vec::new() };
    }
    let deduplication = Deduplication::new(context, collection, &working);
    let mut merge = LinkedMerge {
        context,
        collection,
        from,
        document,
        rows,
        to_list: Reissued::default(),
        deduplication,
        notes: Vec::new(),
    };
    let outcome = match catch_unwind(AssertUnwindSafe(|| merge.run(&mut working))) {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(problem)) => return held(problem.detail),
        Err(_panic) => return held("merging it failed because of a bug".to_owned()),
    };
    let bytes: usize = working.versions.iter().map(VersionEffect::approximate_bytes).sum();
    if bytes > LINKED_VERSION_BYTES_MAX {
        return held(format!("its new version would have {bytes} bytes, the limit is {LINKED_VERSION_BYTES_MAX}"));
    }
    merge.notes.extend(merge.deduplication.into_notes(&mut working));
    LinkEvaluation { outcome, effect: working.effect(), working: Some(working), notes: merge.notes }
}

struct LinkedMerge<'a> {
    context: &'a Context,
    collection: &'a Collection,
    from: Timeline,
    document: &'a LinkedDocument,
    rows: &'a dyn OrderedStore,
    /// The originals to list, as far as the document lacked them before the merge.
    to_list: Reissued,
    deduplication: Deduplication<'a>,
    notes: Vec<LinkNote>,
}

impl LinkedMerge<'_> {
    fn run(&mut self, working: &mut WorkingDocument) -> Result<MergeOutcome, Problem> {
        let (stored, due) = (working.claims().clone(), self.deduplication.due_claimants(working));
        let outcome = self.take_content(working)?;
        if working.versions.is_empty() && (working.head().is_none() || !outcome.is_merged()) {
            return Ok(outcome);
        }
        let mut claims = working.claims().clone();
        if let Some(theirs) = self.document.claims() {
            claims.merge(theirs, self.context.cluster, outcome.is_merged());
        }
        self.deduplication.take_claims(working, claims, &due, self.rows).map_err(|error| storage_problem(&error))?;
        if *working.claims() != stored {
            self.publish_claims(working)?;
        }
        Ok(outcome)
    }

    /// Makes sure that a new version takes the claims to all clusters, also back to the sender.
    fn publish_claims(&self, working: &mut WorkingDocument) -> Result<(), Problem> {
        let Self { context, collection, document, .. } = *self;
        let is_copy = document.claims() == Some(working.claims());
        if let Some(newest) = working.versions.last_mut() {
            newest.shared.received.iter_mut().for_each(|received| received.is_copy &= is_copy);
            return Ok(());
        }
        let new = new_view(context, collection, working, context.resolver(&collection.policy)?.as_ref())?;
        let deltas = deltas_of_no_change(working)?;
        working.push(&context.core, context.time_ms(), new, Some(deltas));
        Ok(())
    }

    fn take_content(&mut self, working: &mut WorkingDocument) -> Result<MergeOutcome, Problem> {
        if self.document.epoch.get() > LINKED_EPOCH_MAX {
            return Err(malformed(&format!("its epoch is above the limit of {LINKED_EPOCH_MAX}")));
        }
        self.to_list = reissued::read(self.rows, &working.place()).map_err(|error| storage_problem(&error))?;
        let mut known = working.knows(&self.to_list.changes).into_iter();
        self.to_list.changes.retain(|_| known.next() == Some(false));
        let id = self.document.facts.as_ref().map(|facts| facts.epoch).unwrap_or_default();
        if working.head().is_none() && id == EpochId::default() {
            working.create_in_epoch(self.context, self.collection, self.document.epoch);
        }
        if working.epoch() != self.document.epoch {
            return self.merge_epochs(working);
        }
        if !working.lineage.id().may_be(id) {
            return Ok(MergeOutcome::Forked(working.epoch()));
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
        &mut self,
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
            let ancestry =
                self.document.facts.as_ref().filter(|_| revision > 0).map(|it| it.ancestry.clone()).unwrap_or_default();
            if ancestry.may_have_missed(&working.ancestry) && working.view != view {
                let reason = "another cluster has written it as the home, without knowing this version";
                self.strand(Cause::Overwritten, reason.to_owned(), working.view.clone());
            }
            (working.revision, working.ancestry) = (revision, ancestry);
            let new = NewView { view, plugin: None, conflicts: ConflictCount::default(), fallback: None };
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
        let Self { context, collection, from, document, .. } = *self;
        let awaits_nothing = self.to_list.changes.is_empty() && document.claims().is_none_or(Claims::is_empty);
        let (None, [delta], true) = (working.head(), deltas, awaits_nothing) else { return Ok(None) };
        let first = context.engine(collection)?.and_then(|engine| engine.first_linked_version(delta));
        let Some(first) = first.filter(|first| first.seen == document.version) else { return Ok(None) };
        let plugin = context.catalog.digest(&collection.policy);
        let differs = ViewHash::differ(ViewHash::of(Some(&first.view), plugin, 0), document.view);
        working.create(&context.core, changes.time_ms, plugin, first);
        note_source(working, changes, Some(Received { from, is_copy: true }));
        Ok(Some(if differs { MergeOutcome::OtherView } else { MergeOutcome::Complete }))
    }

    fn merge(
        &mut self,
        working: &mut WorkingDocument,
        changes: &LinkedChanges,
        deltas: &[Delta],
    ) -> Result<MergeOutcome, Problem> {
        let Self { context, collection, from, document, .. } = *self;
        let before = merge_document(working).version();
        // While a copy of a json document exists, a merge must clone its whole history. Only a cancellation needs that copy.
        let needs_copy = working.claims().open().any(|(claimant, _)| claimant == context.cluster)
            || merge_document(working).as_json().is_none();
        let unmerged = needs_copy.then(|| merge_document(working).scratch());
        let mut taken = match merge_document(working).merge_linked(deltas) {
            Ok(Some(taken)) => vec![taken],
            Err(error) if is_other_copy(&error) => return Ok(MergeOutcome::Forked(working.epoch())),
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
        taken.extend(self.deduplication.after_link((unmerged.as_deref(), working), self.rows, &self.to_list)?);
        let new = self.concluded(working, &before, &mut taken)?;
        let joins_restore = merge_document(working).json().map(|json| json.joins_restore_since(&before)).transpose()?;
        if joins_restore == Some(true) && working.view.is_some() && working.view != new.view {
            self.report_creation_beside_restore(working.view.clone());
        }
        if is_arbitrated
            && let Some((mut unmerged, state)) = unmerged.zip(deltas.last())
            && matches!(unmerged.merge(state), Err(engine::Error::CreatedAgain))
        {
            let theirs = self.load(deltas)?.view(Chooser::Lww)?.view;
            for lost in [working.view.clone(), theirs].into_iter().filter(|view| view.is_some() && *view != new.view) {
                let reason = "one cluster has changed it while another one deleted it and created it again";
                self.strand(Cause::NotMerged, reason.to_owned(), lost);
            }
        }
        // A version to which this cluster has added changes is sent to all others, like one of its own.
        let received = (taken.len() == 1 && !is_arbitrated).then_some(Received { from, is_copy });
        self.push(working, changes, new, Some(taken), received);
        let outcome = self.outcome(working);
        if outcome.is_merged() {
            // A new epoch would make the rest of a backlog late.
            let has_current_links =
                context.has_current_links && context.time_ms().saturating_sub(changes.time_ms) < BACKLOG_AGE_MS;
            renew_if_overgrown(&Context { has_current_links, ..context.clone() }, collection, working);
            note_source(working, changes, received.filter(|_| working.epoch() == document.epoch));
        }
        Ok(outcome)
    }

    /// The view after a merge. Adds the changes that this cluster makes for it to `deltas`.
    fn concluded(
        &self,
        working: &mut WorkingDocument,
        before: &Version,
        deltas: &mut Vec<Delta>,
    ) -> Result<NewView, Problem> {
        let Self { context, collection, .. } = *self;
        let resolver = context.resolver(&collection.policy)?;
        // Only the home repairs, so that clusters do not repair each other's repairs.
        if collection.is_home(context.cluster) {
            repair_and_list_twins(context, collection, working, resolver.as_ref(), before, deltas);
        } else {
            deltas.extend(merge_document(working).clear_deleted(before, &context.core)?);
        }
        settled_view(context, collection, working, resolver.as_ref(), deltas)
    }

    /// The document of the other cluster, from its whole history.
    fn load(&self, deltas: &[Delta]) -> Result<Box<dyn MergeDocument>, Problem> {
        let engine =
            self.context.engine(self.collection)?.ok_or_else(|| malformed("a strict document has no history"))?;
        let mut document = engine.empty();
        document.merge_linked(deltas)?;
        Ok(document)
    }

    /// The creation may be the save of an old form. Its cluster has accepted it, so this one can only warn of doubled items.
    fn report_creation_beside_restore(&mut self, unmerged: Option<View>) {
        let reason = "a restore has created it while another cluster created it too: its lists and texts may have the same items twice";
        self.strand(Cause::Repeated, reason.to_owned(), unmerged);
    }

    fn strand(&mut self, cause: Cause, reason: String, content: Option<View>) {
        if self.context.catalog.links_transactions() {
            let (at, time_ms) = (self.document.address(), self.context.time_ms());
            self.notes.push(LinkNote::Strand(StrandedDocument { at, cause, reason, time_ms, content }));
        }
    }

    /// Whether the changes are the sender's whole history of the epoch.
    fn has_all_changes(&self) -> bool {
        self.document.lineage().is_some()
            && self.document.changes.as_ref().is_some_and(|changes| changes.rest.is_none())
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
        // With all changes, the versions can still differ in their corrected times.
        if !merged.includes(&self.document.version) && !self.has_all_changes() {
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
