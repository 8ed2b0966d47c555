//! Merges a document that is in another epoch in the linked cluster. The higher epoch stays, and gets copies of the other one's
//! late changes. Both clusters do the same, so neither waits for the other. `replicas/model/src/engine/lineage.rs` has the rules.

use std::mem::swap;

use skerry_model::Epoch;
use skerry_model::document::View;
use skerry_model::engine::lineage::{Copies, Lineage, OldEpoch};
use skerry_model::engine::{Error, MergeDocument};
use skerry_model::limits::LATE_CHANGES_MAX;
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};

use super::{LinkedMerge, merge_document, note_source};
use crate::evaluate::limits::{LINKED_HISTORY_BYTES_MAX, UNAIDED_LATE_CHANGES_MAX};
use crate::evaluate::working_document::shared;
use crate::evaluate::{WorkingDocument, chooser};
use crate::messages::link::{LinkedChanges, LinkedContent, MergeOutcome};
use crate::shard::keys::feed::Received;
use crate::shard::keys::stranded::Cause;
use crate::shard::mistake::Mistake;

/// Why some writes were not merged, and the document that has them.
type Unmerged = (String, Option<View>);

/// The side with the lower epoch.
struct OldSide {
    document: Box<dyn MergeDocument>,
    number: Epoch,
    lineage: Lineage,
    /// Whether it is the document that this cluster has stored.
    is_own: bool,
}

impl OldSide {
    fn is_too_long_to_send(&mut self) -> bool {
        // Rows take more bytes than the history in memory.
        self.is_own && self.document.as_json().is_some_and(|json| json.history_bytes() > LINKED_HISTORY_BYTES_MAX / 2)
    }

    fn epoch(&mut self) -> OldEpoch<'_> {
        OldEpoch { document: &mut *self.document, number: self.number, lineage: &self.lineage }
    }

    /// What `working` lacks of this side, after a merge that has ended with this `refusal`.
    fn unmerged(
        &mut self,
        working: &WorkingDocument,
        refusal: Option<String>,
        chooser: Chooser<'_>,
    ) -> Result<Vec<Unmerged>, Error> {
        let mut unmerged = Vec::new();
        if let Some(reason) = refusal {
            unmerged.push((reason, self.document.view(chooser)?.view));
        }
        if let Some(json) = working.merge.as_deref().and_then(MergeDocument::json) {
            let formers = json.unmerged_candidates(&working.lineage, self.epoch(), chooser)?;
            let reason = "they belong to a deleted document, which was a candidate of a conflict";
            unmerged.extend(formers.into_iter().map(|former| (reason.to_owned(), Some(former))));
        }
        Ok(unmerged)
    }
}

impl LinkedMerge<'_> {
    pub(super) fn merge_epochs(&mut self, working: &mut WorkingDocument) -> Result<MergeOutcome, Problem> {
        let Self { context, collection, document, .. } = *self;
        let (Some(own), Some(_)) = (working.merge.as_deref_mut(), &document.facts) else {
            return Ok(MergeOutcome::Held("the two clusters have it in different epochs: upgrade both".to_owned()));
        };
        let is_own = working.epoch < document.epoch;
        if !is_own && shared(own).inherits(&working.lineage, std::slice::from_ref(&document.version))[0] {
            return Ok(MergeOutcome::Complete);
        }
        let (Some(changes @ LinkedChanges { content: LinkedContent::Deltas(deltas), .. }), Some(lineage)) =
            (&document.changes, document.lineage())
        else {
            return Ok(MergeOutcome::OtherEpoch);
        };
        if !is_own && changes.rest.is_some() {
            return Ok(MergeOutcome::Held(
                "the other cluster must first move its late writes to the new epoch".to_owned(),
            ));
        }
        let mut old =
            OldSide { document: self.load(deltas)?, number: document.epoch, lineage: lineage.clone(), is_own };
        if is_own {
            swap(&mut old.document, working.merge.as_mut().expect("it was checked above"));
            swap(&mut old.number, &mut working.epoch);
            swap(&mut old.lineage, &mut working.lineage);
        }
        let resolver = context.resolver(&collection.policy)?;
        let chooser = chooser(&collection.policy, resolver.as_ref()).for_key(document.key.as_str());
        for (reason, content) in self.rebase(working, &mut old, changes, chooser)? {
            if content != working.view {
                self.strand(
                    Cause::NotMerged,
                    format!("writes to an earlier epoch cannot be merged: {reason}"),
                    content,
                );
            }
        }
        self.deduplication.after_link((None, working), self.rows, &self.to_list)?;
        Ok(if working.epoch == document.epoch { self.outcome(working) } else { MergeOutcome::Complete })
    }

    /// Gives `working`, which has the higher epoch, the late changes.
    fn rebase(
        &mut self,
        working: &mut WorkingDocument,
        old: &mut OldSide,
        changes: &LinkedChanges,
        chooser: Chooser<'_>,
    ) -> Result<Vec<Unmerged>, Problem> {
        let mut copied = merge_document(working).scratch();
        let before = copied.version();
        // If two clusters merged their late changes at once, only one of their epochs could stay.
        let most = if old.is_too_long_to_send() { UNAIDED_LATE_CHANGES_MAX } else { LATE_CHANGES_MAX };
        let copies = match working.head().is_none() || Mistake::LateWritesDropped.is_made() {
            true => Ok(Copies::default()),
            false => shared(&mut *copied).copy_late(&working.lineage, old.epoch(), most, chooser),
        };
        let Copies { mut deltas, refusal } = match copies {
            Err(Error::Limit { .. }) if copied.as_json().is_some() => return self.absorb(working, old, chooser),
            copies => copies?,
        };
        if copied.is_restored() && !old.document.is_restored() {
            let unmerged = merge_document(working).view(chooser)?.view;
            if copied.view(chooser)?.view.is_some_and(|merged| Some(merged) != unmerged) {
                self.report_creation_beside_restore(unmerged);
            }
        }
        working.merge = Some(copied);
        if old.is_own {
            let new = self.concluded(working, &before, &mut deltas)?;
            working.push_epoch(self.context, self.collection, changes.time_ms, new)?;
            let received = Received { from: self.from, is_copy: before == self.document.version };
            note_source(working, changes, deltas.is_empty().then_some(received));
        } else if !deltas.is_empty() {
            let new = self.concluded(working, &before, &mut deltas)?;
            self.push(working, changes, new, Some(deltas), None);
        }
        Ok(old.unmerged(working, refusal, chooser)?)
    }

    /// Merges many late changes at once, and begins a further epoch. Only the home does that, if it can get the history.
    fn absorb(
        &self,
        working: &mut WorkingDocument,
        old: &mut OldSide,
        chooser: Chooser<'_>,
    ) -> Result<Vec<Unmerged>, Problem> {
        if !(self.collection.is_home(self.context.cluster) || old.is_too_long_to_send()) {
            return Err(Problem::new(
                ProblemKind::Refused,
                "its home must first merge the late writes to an earlier epoch",
            ));
        }
        let json = working.merge.as_deref_mut().and_then(MergeDocument::as_json).expect("the caller has checked it");
        let (content, refusal) = json.absorb_late(&working.lineage, old.epoch(), chooser)?;
        let unmerged = old.unmerged(working, refusal, chooser)?;
        working.end_epoch(self.context, self.collection, content)?;
        Ok(unmerged)
    }
}
