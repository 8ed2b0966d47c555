//! A cluster that takes a [reissue](skerry_model::engine::reissue) *claims* its original: it alone will cancel that, from its own
//! [rows](super::keys::reissued). The claim is part of each version of the document, and travels with it. So the other clusters
//! notice a duplicate if the claimant is lost, and the claimant notices if a restore has lost its rows.
//!
//! Invariant: only the claimant changes a claim, and each change makes it greater. A merge keeps the greater claim. After a
//! partial merge, a cluster stores a copy with revision 0 that awaits the originals of both, until the whole document arrives.
//!
//! Two clusters must not both cancel, because each could remove a different one of two equal list items.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::engine::reissue::ChangeName;
use skerry_model::{ClusterId, Nonce};

use super::limits::{CLAIMED_WRITERS_MAX, REISSUED_CHANGES_MAX};

/// Each start of a node has its own claim, because it may run on older data, and must not replace a claim that it has lost.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Claims(BTreeMap<(ClusterId, Nonce), Claim>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize_tuple, Deserialize_tuple)]
pub(crate) struct Claim {
    /// How often the claimant has listed the document. The others list it too, because a list is lost with its cluster.
    listings: u64,
    /// How many originals were ever claimed.
    count: usize,
    revision: u64,
    /// The first awaited original of each writer. No later one can arrive without it.
    first: Vec<ChangeName>,
    /// Whether some originals have no row, so that they can only be listed.
    lacks_rows: bool,
}

impl Claim {
    pub(crate) fn first(&self) -> &[ChangeName] {
        &self.first
    }

    pub(crate) const fn lacks_rows(&self) -> bool {
        self.lacks_rows
    }

    /// Whether it may leave out some writers.
    pub(crate) const fn is_full(&self) -> bool {
        self.first.len() >= CLAIMED_WRITERS_MAX
    }

    /// Leaves only these originals.
    pub(crate) fn reduce_to<'a>(&mut self, awaited: impl IntoIterator<Item = &'a ChangeName>) {
        let first = first_of(awaited);
        if first != self.first {
            self.lacks_rows &= !first.is_empty();
            (self.first, self.revision) = (first, self.revision + 1);
        }
    }
}

fn first_of<'a>(names: impl IntoIterator<Item = &'a ChangeName>) -> Vec<ChangeName> {
    let mut first: Vec<ChangeName> = Vec::new();
    for name in names {
        if !first.iter().any(|known| name.implies(known)) {
            first.retain(|known| !known.implies(name));
            first.push(name.clone());
            first.truncate(CLAIMED_WRITERS_MAX);
        }
    }
    first
}

impl Claims {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether merging the `other` claims would change nothing.
    #[must_use]
    pub fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|(claimant, claim)| self.0.get(claimant) >= Some(claim))
    }

    pub(crate) fn bytes(&self) -> usize {
        if self.is_empty() { 0 } else { super::keys::encode(self).len() }
    }

    /// The claims that still await an original, with their claimants.
    pub(crate) fn open(&self) -> impl Iterator<Item = (ClusterId, &Claim)> {
        self.0.iter().filter(|(_, claim)| !claim.first.is_empty()).map(|((cluster, _), claim)| (*cluster, claim))
    }

    pub(crate) fn of(&mut self, cluster: ClusterId) -> impl Iterator<Item = &mut Claim> {
        self.0.iter_mut().filter(move |((claimant, _), _)| *claimant == cluster).map(|(_, claim)| claim)
    }

    pub(crate) fn claimants(&self) -> impl ExactSizeIterator<Item = (ClusterId, Nonce)> {
        self.0.keys().copied()
    }

    pub(super) fn add_empty(&mut self, claimant: (ClusterId, Nonce)) {
        self.0.entry(claimant).or_default();
    }

    pub(crate) fn listings(&self) -> u64 {
        self.0.values().map(|claim| claim.listings).sum()
    }

    pub(crate) fn add_listing(&mut self, claimant: (ClusterId, Nonce)) {
        let claim = self.0.entry(claimant).or_default();
        (claim.listings, claim.revision) = (claim.listings + 1, claim.revision + 1);
    }

    /// Claims originals `to_cancel`, and others that it can only list. Returns whether the former get a row.
    pub(crate) fn add(
        &mut self,
        claimant: (ClusterId, Nonce),
        to_cancel: &[&ChangeName],
        to_list: &[ChangeName],
    ) -> bool {
        let claimed: usize = self.of(claimant.0).map(|claim| claim.count).sum();
        let has_room = claimed + to_cancel.len() <= REISSUED_CHANGES_MAX;
        let claim = self.0.entry(claimant).or_default();
        claim.first = first_of(claim.first.iter().chain(to_list).chain(to_cancel.iter().copied()));
        let is_claimed = |name: &ChangeName| claim.first.iter().any(|first| name.implies(first));
        assert!(claim.is_full() || to_cancel.iter().copied().all(is_claimed), "each awaited original is claimed");
        (claim.count, claim.revision) = (claim.count + to_cancel.len() + to_list.len(), claim.revision + 1);
        claim.lacks_rows |= !has_room || !to_list.is_empty();
        has_room
    }

    /// Takes the claims of another cluster's document into the cluster `own`. Unless that document `is_merged` as a whole, its
    /// cancellations may be missing here, so no original stops being awaited.
    pub(crate) fn merge(&mut self, theirs: &Self, own: ClusterId, is_merged: bool) {
        for (claimant, theirs) in &theirs.0 {
            let (known, mut theirs) = (self.0.entry(*claimant).or_default(), theirs.clone());
            if claimant.0 == own && theirs.count > known.count && !theirs.first.is_empty() {
                (theirs.lacks_rows, theirs.revision) = (true, theirs.revision + 1);
            } else if !is_merged {
                (theirs.first, theirs.revision) = (first_of(known.first.iter().chain(&theirs.first)), 0);
            }
            if theirs > *known {
                *known = theirs;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use skerry_model::Writer;

    use super::*;

    const BERLIN: (ClusterId, Nonce) = (ClusterId::from_bytes([1; 16]), Nonce::from_bytes([1; 16]));
    const HAMBURG: ClusterId = ClusterId::from_bytes([2; 16]);

    fn sale(shop: usize, number: u64) -> ChangeName {
        ChangeName::of_operation(Writer::new(format!("shop-{shop}")).unwrap(), (1, number), 1)
    }

    fn claiming(originals: &[ChangeName]) -> Claims {
        let mut claims = Claims::default();
        claims.add(BERLIN, &Vec::from_iter(originals), &[]);
        claims
    }

    #[test]
    fn a_claim_names_only_the_first_original_of_each_writer() {
        let claims = claiming(&[sale(1, 300), sale(2, 5), sale(1, 7), sale(2, 6), sale(1, 7)]);
        assert_eq!(claims.0[&BERLIN].first(), [sale(2, 5), sale(1, 7)]);
        let crowd = claiming(&Vec::from_iter((0..=CLAIMED_WRITERS_MAX).map(|shop| sale(shop, 1))));
        assert_eq!(crowd.0[&BERLIN].first().len(), CLAIMED_WRITERS_MAX);
    }

    #[test]
    fn a_claim_ends_only_with_the_whole_document_and_never_comes_back() {
        let open = claiming(&[sale(1, 1)]);
        let (mut ended, mut hamburg) = (open.clone(), Claims::default());
        ended.of(BERLIN.0).for_each(|claim| claim.reduce_to([]));
        for (theirs, is_merged, left) in [(&open, false, 1), (&ended, false, 1), (&ended, true, 0), (&open, true, 0)] {
            hamburg.merge(theirs, HAMBURG, is_merged);
            assert_eq!(hamburg.open().count(), left);
        }
    }

    #[test]
    fn a_restored_claimant_notices_the_rows_that_it_has_lost() {
        let backup = claiming(&[sale(1, 1)]);
        let (mut later, mut restored) = (backup.clone(), backup.clone());
        later.add(BERLIN, &[&sale(1, 2)], &[]);
        restored.merge(&backup, BERLIN.0, true);
        assert!(!restored.0[&BERLIN].lacks_rows());
        restored.merge(&later, BERLIN.0, true);
        assert!(restored.0[&BERLIN].lacks_rows() && restored.includes(&later));
    }

    #[test]
    fn originals_above_the_limit_are_claimed_without_rows() {
        let mut claims = Claims::default();
        assert!(claims.add(BERLIN, &vec![&sale(1, 1); REISSUED_CHANGES_MAX], &[]));
        assert!(!claims.add(BERLIN, &[&sale(2, 1)], &[]));
        assert!(claims.0[&BERLIN].lacks_rows());
        assert_eq!(claims.0[&BERLIN].first(), [sale(1, 1), sale(2, 1)]);
    }
}
