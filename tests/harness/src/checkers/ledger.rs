//! The ledger of linked clusters. An acknowledged write is in every cluster exactly once, or it is listed for a person with its
//! content. No read-only transaction sees a part of a transaction. No document is listed without a cause.
//!
//! The ledger knows only requests, answers and the JSON of documents. Each write leaves a mark of its own in each of its
//! documents, so the JSON tells how often it has taken effect. A write may be missing if the delete of its document or
//! collection has seen it. All other exceptions are an [`Excuse`] for one write or one listing:
//!
//! - A write is missing. Only clusters that lost data have acknowledged it, and no remaining node had it.
//! - A part of a transaction is missing, which no remaining node had at a loss. If its idempotency key was in that part, a repeat
//!   counts beside the rest, which `skerry recover` has reported.
//! - A reader has seen a part of a transaction, of which a remaining node had only a part at a loss.
//! - A document is listed after a command that can cause this.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::edge_writes_kept::{times, view_of};
use super::excuse::{Excuse, Findings};
use super::loss::Loss;
use super::{Added, Shown, excerpt};

/// A document, and what a write adds to it.
pub(crate) type Mark = (String, Added);

/// Why a cluster lists a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ListingCause {
    NotMerged,
    Overwritten,
    CollectionDeleted,
    Repeated,
}

/// A stranded document of a cluster.
#[derive(Debug, Clone)]
pub struct Listing {
    pub document: String,
    pub cause: ListingCause,
    pub reason: String,
    /// Empty if the document was deleted.
    pub content: Bytes,
}

impl Listing {
    /// Whether a person finds a missing write here.
    pub(crate) fn keeps(&self, document: &str, added: &Added) -> bool {
        self.cause != ListingCause::Repeated && self.document == document && times(&self.content, added) > 0
    }

    /// Whether a person learns here that a write to the document has counted twice.
    pub(super) fn warns_of(&self, document: &str) -> bool {
        self.cause == ListingCause::Repeated && self.document == document
    }
}

/// Who has acknowledged a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Witness {
    Edge,
    Cluster(usize),
}

#[derive(Debug, Default)]
struct Entry {
    marks: Vec<Mark>,
    witnesses: BTreeSet<Witness>,
    is_deleted: bool,
    /// Whether only clusters that lost data have acknowledged it, and no remaining node had all of it.
    is_lost: bool,
    /// The parts that no remaining node had at a loss, although one had another part.
    lost_parts: BTreeMap<Mark, Excuse>,
    /// Whether a remaining node had only a part of it at a loss.
    was_partial: bool,
    /// The documents that `skerry recover` has named as the part of a transaction, since this write began.
    recovered_parts: BTreeSet<String>,
    /// The marks that a read has lacked although it saw others, each with the JSON that lacked it, and its first reader.
    missed: BTreeMap<(Mark, Bytes), String>,
    /// Whether its idempotency key was sent to a second cluster, which has not answered that it knows the key.
    may_be_repeated: bool,
    /// Whether that cluster has executed the write although it showed it already.
    was_key_missed: bool,
}

impl Entry {
    fn lacking(&self, shown: &Shown) -> Vec<Mark> {
        self.marks.iter().filter(|(at, added)| times(view_of(shown, at), added) == 0).cloned().collect()
    }
}

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    entries: BTreeMap<String, Entry>,
    /// The documents that have begun an epoch.
    renewed: BTreeSet<String>,
    /// The documents to which an edge has sent a change again, under a new number.
    reissued: BTreeSet<String>,
    /// Whether a removed cluster was linked again. It may have the originals of reissued changes.
    has_linked_again: bool,
    /// The collections that an operator restores.
    restored: BTreeSet<&'static str>,
    /// The causes that the operator has given, each with the beginning of the names of its documents.
    causes: BTreeSet<(ListingCause, &'static str)>,
}

impl Ledger {
    /// Notes a write before it is sent.
    pub(crate) fn begin(&mut self, write: &str, marks: Vec<Mark>) {
        self.entries.insert(write.to_owned(), Entry { marks, ..Entry::default() });
    }

    pub(crate) fn acknowledge(&mut self, write: &str, witness: Witness) {
        let entry = self.entry(write);
        entry.witnesses.insert(witness);
        entry.is_lost = false;
    }

    /// Notes that a write is about to be sent to a second cluster, under the same idempotency key.
    pub(crate) fn repeat(&mut self, write: &str) {
        self.entry(write).may_be_repeated = true;
    }

    /// Notes whether the second cluster knew the key, if its response tells. `before` is what it showed before the request.
    pub(crate) fn answer_repeat(&mut self, write: &str, knew_key: Option<bool>, before: &Shown) {
        let entry = self.entry(write);
        entry.may_be_repeated = knew_key != Some(true);
        entry.was_key_missed = knew_key == Some(false) && entry.lacking(before).is_empty();
    }

    /// Notes the result of a read-only transaction.
    pub(crate) fn read(&mut self, reader: &str, shown: &Shown) {
        for entry in self.entries.values_mut().filter(|it| it.marks.iter().all(|(at, _)| shown.contains_key(at))) {
            let lacking = entry.lacking(shown);
            if lacking.len() < entry.marks.len() {
                for mark in lacking {
                    let view = Bytes::copy_from_slice(view_of(shown, &mark.0));
                    entry.missed.entry((mark, view)).or_insert_with(|| reader.to_owned());
                }
            }
        }
    }

    /// Notes the documents as their delete has seen them.
    pub(crate) fn delete(&mut self, seen: &Shown) {
        self.entries.values_mut().for_each(|entry| entry.is_deleted |= entry.lacking(seen).is_empty());
    }

    /// Notes a loss. `losers` are all clusters that have lost data so far, and `left` is what the remaining nodes show.
    pub(crate) fn lose(&mut self, loss: &Loss, losers: &[Witness], left: &[Shown]) {
        for (write, entry) in &mut self.entries {
            let lacking: Vec<_> = left.iter().map(|shown| entry.lacking(shown)).collect();
            if lacking.iter().any(|marks| !marks.is_empty()) {
                tracing::debug!(write, ?loss, ?lacking, "remaining nodes lack parts of a write");
            }
            entry.was_partial |= lacking.iter().any(|marks| (1..entry.marks.len()).contains(&marks.len()));
            let (lost, kept): (Vec<_>, Vec<_>) =
                entry.marks.iter().partition(|mark| lacking.iter().all(|it| it.contains(mark)));
            if let Some(excuse) = loss.excuse_for_tear(kept.iter().map(|(at, _)| at)).filter(|_| !kept.is_empty()) {
                entry.lost_parts.extend(lost.into_iter().map(|mark| (mark.clone(), excuse)));
            }
            entry.recovered_parts.extend(loss.named_parts().into_iter().flatten().cloned());
            if !lacking.iter().any(Vec::is_empty) && !entry.witnesses.is_empty() {
                entry.witnesses.retain(|witness| !losers.contains(witness));
                entry.is_lost = entry.witnesses.is_empty();
            }
        }
    }

    /// Notes the documents that are in a later epoch than the first.
    pub(crate) fn note_epochs(&mut self, documents: impl Iterator<Item = String>) {
        self.renewed.extend(documents);
    }

    pub(crate) fn note_reissue(&mut self, document: String) {
        self.reissued.insert(document);
    }

    pub(crate) fn note_restores(&mut self, collection: &'static str) {
        self.restored.insert(collection);
    }

    pub(crate) const fn link_again(&mut self) {
        self.has_linked_again = true;
    }

    /// From now on, documents whose names begin with `prefix` may be listed for this cause.
    pub(crate) fn allow(&mut self, cause: ListingCause, prefix: &'static str) {
        self.causes.insert((cause, prefix));
    }

    /// How many writes to several documents the clusters have acknowledged.
    pub(crate) fn transactions(&self) -> usize {
        let is_of_cluster = |entry: &Entry| entry.witnesses.iter().any(|witness| *witness != Witness::Edge);
        self.entries.values().filter(|entry| entry.marks.len() > 1 && is_of_cluster(entry)).count()
    }

    /// Checks the documents on which all clusters agree at the end. `stranded` is what the edges list.
    pub(crate) fn check(
        &self,
        shown: &Shown,
        listed: &[Listing],
        stranded: &[Mark],
        findings: &Findings,
    ) -> Result<(), String> {
        for (write, entry) in &self.entries {
            let excuse = |excuse, evidence: &str| findings.excuse(excuse, write, evidence);
            check_entry(entry, shown, listed, stranded, excuse)
                .map_err(|wrong| format!("ledger: {write} {wrong}; {entry:?}"))?;
        }
        if let Some(at) = shown.keys().find(|at| !self.explains_counter(at, view_of(shown, at))) {
            return Err(format!("ledger: {at} is not a sum of its increments: {}", excerpt(shown, at)));
        }
        for listing in listed {
            let excuse =
                self.cause_of(listing).ok_or_else(|| format!("ledger: listed without a cause: {listing:?}"))?;
            findings.excuse(excuse, format!("the listing of {}", listing.document), &listing.reason);
        }
        Ok(())
    }

    fn explains_counter(&self, document: &str, view: &[u8]) -> bool {
        let marks = self.entries.values().flat_map(|entry| &entry.marks).filter(|(at, _)| at == document);
        let share = |(_, added): &Mark| if let Added::Increment(by) = added { by * times(view, added) } else { 0 };
        !view.starts_with(b"{\"value\":")
            || view == format!("{{\"value\":{}}}", marks.map(share).sum::<u64>()).as_bytes()
    }

    fn cause_of(&self, listing: &Listing) -> Option<Excuse> {
        if listing.cause == ListingCause::Repeated && listing.reason.starts_with("a restore has created it") {
            let is_restored = self.restored.iter().any(|collection| listing.document.starts_with(collection));
            return is_restored.then_some(Excuse::CreatedBesideRestore);
        }
        let mut repeated = self.entries.values().filter(|entry| entry.may_be_repeated).flat_map(|entry| &entry.marks);
        let is_caused =
            self.causes.iter().any(|(cause, prefix)| *cause == listing.cause && listing.document.starts_with(prefix))
                || repeated.any(|(at, _)| listing.warns_of(at))
                || (self.has_linked_again && self.reissued.iter().any(|at| listing.warns_of(at)));
        let excuse = match listing.cause {
            ListingCause::NotMerged => {
                self.renewed.contains(&listing.document).then_some(Excuse::NotMergedAcrossEpochs)?
            }
            ListingCause::Overwritten => Excuse::OverwrittenByOtherHome,
            ListingCause::CollectionDeleted => Excuse::UnseenByDeletedCollection,
            ListingCause::Repeated => Excuse::DoubleIsListed,
        };
        is_caused.then_some(excuse)
    }

    fn entry(&mut self, write: &str) -> &mut Entry {
        self.entries.get_mut(write).expect("the write has begun")
    }
}

fn check_entry(
    entry: &Entry,
    shown: &Shown,
    listed: &[Listing],
    stranded: &[Mark],
    excuse: impl Fn(Excuse, &str),
) -> Result<(), String> {
    let is_listed = |(at, added): &Mark| listed.iter().any(|listing| listing.keeps(at, added));
    // The listing of another write does not excuse a request that a cluster has executed only once.
    let may_be_double = entry.may_be_repeated || entry.witnesses.iter().all(|witness| *witness == Witness::Edge);
    let is_there = entry.lacking(shown).len() < entry.marks.len();
    let is_owed = !entry.witnesses.is_empty() && !entry.is_deleted;
    for mark @ (at, added) in &entry.marks {
        let is_reported = listed.iter().any(|listing| listing.warns_of(at));
        let judged = match times(view_of(shown, at), added) {
            0 if is_listed(mark) => continue,
            0 if is_there && !entry.lost_parts.contains_key(mark) => Err("is torn: it is not"),
            0 if is_owed && !stranded.contains(mark) => Err("is neither listed nor"),
            0 if is_there => Ok((entry.lost_parts[mark], "no remaining node had this part")),
            0 if entry.is_lost && !entry.is_deleted => Ok((Excuse::LostWithCore, "no remaining node had it")),
            2 if entry.may_be_repeated && entry.was_partial && entry.recovered_parts.contains(at) => {
                Ok((Excuse::RepeatedAfterRecovery, "`skerry recover` has named the document"))
            }
            2.. if may_be_double && is_reported => Ok((Excuse::DoubleIsListed, "a cluster lists the document")),
            2.. => Err("counts twice"),
            _ => continue,
        };
        let (found, evidence) = judged.map_err(|wrong| format!("{wrong} in {at}: {}", excerpt(shown, at)))?;
        excuse(found, &format!("{at}: {evidence}"));
    }
    // Of the versions of two homes, each lacks the writes of the other. A reader may have seen the one that is listed in the end.
    let is_overwritten = |at: &str, view: &Bytes| {
        listed.iter().any(|it| it.cause == ListingCause::Overwritten && it.document == at && it.content == *view)
    };
    match entry.missed.iter().find(|((mark, view), _)| !is_listed(mark) && !is_overwritten(&mark.0, view)) {
        Some((_, reader)) if entry.was_partial => {
            excuse(Excuse::TornByComparison, &format!("{reader} has seen a part, as a remaining node had at a loss"));
            Ok(())
        }
        Some((((at, _), _), reader)) => Err(format!("was torn for {reader}, without {at}")),
        None if entry.was_key_missed && entry.was_partial => {
            excuse(Excuse::RepeatedAfterRecovery, "its key was not in the part that a remaining node had");
            Ok(())
        }
        None if entry.was_key_missed => Err("has reached a cluster without its idempotency key".to_owned()),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAYMENT: &str = "payment";

    fn counter(value: i64) -> Bytes {
        format!("{{\"value\":{value}}}").into()
    }

    fn shown(a: i64, b: i64) -> Shown {
        [("a", a), ("b", b)].map(|(at, value)| (at.to_owned(), Some((counter(value), 0)))).into()
    }

    fn listing(cause: ListingCause, value: i64) -> [Listing; 1] {
        [Listing { document: "b".to_owned(), cause, reason: String::new(), content: counter(value) }]
    }

    /// The first cluster has acknowledged a transaction that adds 3 to both counters.
    fn ledger() -> Ledger {
        let mut ledger = Ledger::default();
        ledger.begin(PAYMENT, ["a", "b"].map(|at| (at.to_owned(), Added::Increment(3))).into());
        ledger.acknowledge(PAYMENT, Witness::Cluster(0));
        ledger
    }

    #[track_caller]
    fn refuses(ledger: &Ledger, shown: &Shown, listed: &[Listing], why: &str) {
        let wrong = ledger.check(shown, listed, &[], &Findings::default()).unwrap_err();
        assert!(wrong.contains(why), "{wrong}");
    }

    #[test]
    fn lost_torn_doubled_and_invented_writes_are_found() {
        ledger().check(&shown(3, 3), &[], &[], &Findings::default()).unwrap();
        refuses(&ledger(), &shown(0, 0), &[], "neither listed");
        refuses(&ledger(), &shown(3, 0), &[], "is torn");
        refuses(&ledger(), &shown(3, 6), &[], "twice");
        refuses(&ledger(), &shown(3, 4), &[], "not a sum");
    }

    #[test]
    fn a_recovered_part_beside_its_repeat_must_be_reported() {
        let mut ledger = ledger();
        ledger.repeat(PAYMENT);
        ledger.lose(&Loss::Other, &[Witness::Cluster(1)], &[shown(0, 3)]);
        refuses(&ledger, &shown(3, 6), &[], "twice");
        ledger.lose(&Loss::Recovery(["b".to_owned()].into()), &[Witness::Cluster(1)], &[shown(0, 3)]);
        ledger.check(&shown(3, 6), &[], &[], &Findings::default()).unwrap();
        refuses(&ledger, &shown(6, 6), &[], "twice");
    }

    #[test]
    fn a_part_that_a_remaining_node_had_must_not_be_missing() {
        let mut ledger = ledger();
        ledger.lose(&Loss::Other, &[Witness::Cluster(0)], &[shown(0, 3), shown(3, 0)]);
        refuses(&ledger, &shown(0, 3), &[], "is torn");
        ledger.lose(&Loss::Other, &[Witness::Cluster(0)], &[shown(0, 3)]);
        ledger.check(&shown(0, 3), &[], &[], &Findings::default()).unwrap();
    }

    #[test]
    fn a_torn_read_is_found() {
        let mut ledger = ledger();
        ledger.read("munich", &shown(0, 3));
        refuses(&ledger, &shown(3, 3), &[], "torn for munich");
    }

    #[test]
    fn a_listing_needs_a_cause_and_the_content() {
        let (mut ledger, cause) = (ledger(), ListingCause::NotMerged);
        refuses(&ledger, &shown(3, 0), &listing(cause, 3), "without a cause");
        ledger.allow(cause, "b");
        refuses(&ledger, &shown(3, 0), &listing(cause, 3), "without a cause");
        ledger.note_epochs(["b".to_owned()].into_iter());
        ledger.check(&shown(3, 0), &listing(cause, 3), &[], &Findings::default()).unwrap();
        refuses(&ledger, &shown(3, 0), &listing(cause, 0), "is torn");
    }

    #[test]
    fn only_a_key_that_had_not_arrived_may_count_twice() {
        let (mut ledger, listed) = (ledger(), listing(ListingCause::Repeated, 6));
        refuses(&ledger, &shown(3, 6), &listed, "twice");
        ledger.answer_repeat(PAYMENT, Some(false), &shown(0, 0));
        ledger.check(&shown(3, 6), &listed, &[], &Findings::default()).unwrap();
        ledger.answer_repeat(PAYMENT, Some(false), &shown(3, 3));
        refuses(&ledger, &shown(3, 6), &listed, "without its idempotency key");
    }

    #[test]
    fn a_loss_excuses_only_writes_that_no_other_cluster_had() {
        let mut ledger = ledger();
        ledger.lose(&Loss::Other, &[Witness::Cluster(1)], &[shown(0, 0)]);
        ledger.lose(&Loss::Other, &[Witness::Cluster(0)], &[shown(3, 3)]);
        refuses(&ledger, &shown(0, 0), &[], "neither listed");
        ledger.lose(&Loss::Other, &[Witness::Cluster(0)], &[shown(0, 0)]);
        ledger.check(&shown(0, 0), &[], &[], &Findings::default()).unwrap();
    }
}
