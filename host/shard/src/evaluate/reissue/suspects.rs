//! Watches the duplicates that other clusters have [claimed](crate::shard::claims).

use std::collections::BTreeSet;

use skerry_model::ClusterId;
use skerry_model::document::View;
use skerry_store::OrderedStore;

use super::{Deduplication, Doubt, is_due};
use crate::evaluate::WorkingDocument;
use crate::shard::DocumentId;
use crate::shard::claims::Claims;
use crate::shard::keys::stranded::StrandedDocument;
use crate::shard::keys::suspect;
use crate::shard::read::Error;
use crate::shard::record::LinkNote;

const CANCELLED_LATE: &str = "a removed cluster has returned, and has cancelled the repeated changes for which this document \
                              was listed: if you have corrected it already, undo that";

impl Deduplication<'_> {
    /// The other clusters that have claimed an original which the document has.
    pub(in crate::evaluate) fn due_claimants(&self, working: &mut WorkingDocument) -> BTreeSet<ClusterId> {
        let claims = working.claims().clone();
        let due = claims.open().filter(|(cluster, claim)| *cluster != self.context.cluster && is_due(working, claim));
        due.map(|(cluster, _)| cluster).collect()
    }

    /// Gives the document the `claims` after a linked merge. `before` are its [due claimants](Self::due_claimants) before that.
    pub(in crate::evaluate) fn take_claims(
        &mut self,
        working: &mut WorkingDocument,
        mut claims: Claims,
        before: &BTreeSet<ClusterId>,
        rows: &dyn OrderedStore,
    ) -> Result<(), Error> {
        // A lost claim can come back together with its originals, or after them.
        claims
            .of(self.context.cluster)
            .filter(|it| it.lacks_rows())
            .for_each(|claim| self.release(working, claim, &[]));
        // A first copy would bring up listings that a person has dealt with long ago.
        let is_listed = claims.listings() > working.claims().listings() && working.head().is_some();
        let listing = is_listed.then(|| self.entry(working, &Doubt::ListedByClaimant));
        working.set_claims(claims);
        self.list_doubt(working);
        let (id, after) = (working.place(), self.due_claimants(working));
        let mut claimants = Vec::new();
        for &claimant in after.union(before) {
            let row = before.contains(&claimant).then(|| SuspectRow::read(rows, claimant, &id)).transpose()?;
            claimants.push(DueClaimant { claimant, row, is_due: after.contains(&claimant) });
        }
        let notes = watch(&id, claimants, listing, || self.entry(working, &Doubt::ClaimantRemoved));
        self.notes.extend(notes);
        Ok(())
    }
}

/// A cluster whose claimed original the document has had before a merge, or has after it.
struct DueClaimant {
    claimant: ClusterId,
    /// `None` if it was not due before.
    row: Option<SuspectRow>,
    is_due: bool,
}

enum SuspectRow {
    /// With the content from before the original arrived.
    Open(Option<View>),
    /// The claimant was removed, and the document has gone to the list.
    Listed,
    Missing,
}

impl SuspectRow {
    fn read(rows: &dyn OrderedStore, claimant: ClusterId, id: &DocumentId) -> Result<Self, Error> {
        Ok(match suspect::read(rows, claimant, id)? {
            Some(suspect) => Self::Open(suspect.content),
            None if suspect::was_listed(rows, claimant, id)? => Self::Listed,
            None => Self::Missing,
        })
    }
}

/// The notes for a merge. `listing` is set if a claimant has listed the document, and `suspect` makes the entry in case one is removed.
fn watch(
    id: &DocumentId,
    claimants: Vec<DueClaimant>,
    mut listing: Option<StrandedDocument>,
    suspect: impl Fn() -> StrandedDocument,
) -> Vec<LinkNote> {
    let mut notes = Vec::new();
    for DueClaimant { claimant, row, is_due } in claimants {
        match (row, &mut listing) {
            (None, _) => notes.push(LinkNote::Suspect(claimant, id.clone(), Some(suspect()))),
            // The document shows the duplicates by now. The claim may stay due, because a partial merge ends none.
            (Some(SuspectRow::Open(content)), Some(listing)) => listing.content = content,
            (Some(SuspectRow::Listed), None) if !is_due => {
                notes.push(LinkNote::Discard(suspect().id()));
                notes.push(LinkNote::Strand(StrandedDocument { reason: CANCELLED_LATE.to_owned(), ..suspect() }));
            }
            (Some(_), _) => {}
        }
        notes.extend((!is_due).then(|| LinkNote::Suspect(claimant, id.clone(), None)));
    }
    notes.extend(listing.map(LinkNote::Strand));
    notes
}

#[cfg(test)]
mod tests {
    use skerry_model::CollectionId;

    use super::*;
    use crate::shard::keys::stranded::Cause;

    fn entry(reason: &str) -> StrandedDocument {
        let (at, content) = ("visitors/door".parse().unwrap(), Some(View::from_canonical("doubled".into())));
        StrandedDocument { at, cause: Cause::Repeated, reason: reason.to_owned(), time_ms: 0, content }
    }

    #[track_caller]
    fn check(row: Option<SuspectRow>, is_due: bool, is_listed: bool, expected: &[&str]) {
        let due = DueClaimant { claimant: ClusterId::from_bytes([1; 16]), row, is_due };
        let id = (CollectionId::new(1), "door".parse().unwrap());
        let described = |note| match note {
            LinkNote::Suspect(.., Some(_)) => "suspect".to_owned(),
            LinkNote::Suspect(.., None) => "clear".to_owned(),
            LinkNote::Discard(_) => "discard".to_owned(),
            LinkNote::Strand(it) if it.reason == CANCELLED_LATE => "list as cancelled".to_owned(),
            LinkNote::Strand(it) => format!("list {}", String::from_utf8_lossy(it.content.unwrap().bytes())),
            _ => unreachable!(),
        };
        let notes = watch(&id, vec![due], is_listed.then(|| entry("listed")), || entry("removed"));
        assert_eq!(Vec::from_iter(notes.into_iter().map(described)), expected);
    }

    #[test]
    fn each_change_of_a_claim() {
        let open = || Some(SuspectRow::Open(Some(View::from_canonical("single".into()))));
        check(None, true, false, &["suspect"]);
        check(open(), true, false, &[]);
        check(open(), false, false, &["clear"]);
        check(open(), false, true, &["clear", "list single"]);
        check(open(), true, true, &["list single"]);
        check(Some(SuspectRow::Listed), true, false, &[]);
        check(Some(SuspectRow::Listed), false, false, &["discard", "list as cancelled", "clear"]);
        check(Some(SuspectRow::Listed), false, true, &["clear", "list doubled"]);
        check(Some(SuspectRow::Missing), false, false, &["clear"]);
    }
}
