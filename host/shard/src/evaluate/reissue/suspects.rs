//! Watches the duplicates that other clusters have [claimed](crate::shard::claims).

use std::collections::BTreeSet;

use skerry_model::ClusterId;
use skerry_store::OrderedStore;

use super::{Deduplication, Doubt, is_due};
use crate::evaluate::WorkingDocument;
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
        let mut listing = is_listed.then(|| self.entry(working, &Doubt::ListedByClaimant));
        working.set_claims(claims);
        self.list_doubt(working);
        for &claimant in self.due_claimants(working).symmetric_difference(before) {
            let (id, entry) = (working.place(), self.entry(working, &Doubt::ClaimantRemoved));
            if !before.contains(&claimant) {
                self.notes.push(LinkNote::Suspect(claimant, id, Some(entry)));
                continue;
            }
            if let Some((listing, suspect)) = listing.as_mut().zip(suspect::read(rows, claimant, &id)?) {
                listing.content = suspect.content;
            } else if !is_listed && suspect::was_listed(rows, claimant, &id)? {
                self.notes.push(LinkNote::Discard(entry.id()));
                self.notes.push(LinkNote::Strand(StrandedDocument { reason: CANCELLED_LATE.to_owned(), ..entry }));
            }
            self.notes.push(LinkNote::Suspect(claimant, id, None));
        }
        self.notes.extend(listing.map(LinkNote::Strand));
        Ok(())
    }
}
