//! Lets a change count once, although a cluster gets both its *original* and its [*reissue*](skerry_model::engine::reissue).
//!
//! An edge that has lost its cluster writes its recent changes again in another one, and each names its original. If the lost cluster
//! returns, a link brings the originals too. `table.rs` decides about each original:
//!
//! | the original is | a reissue is pushed | a link merges; the original has a row | it has no row |
//! |---|---|---|---|
//! | absent | await it | await it | await it |
//! | present | cancel the reissue; list if it may revive content | cancel the original; list if it is of another epoch | list |
//! | hidden | list | list, unless it was never sent | list, unless it was never sent |
//!
//! To *cancel* is to take a change back in the version that brings it. To *list* is to add the document to the stranded ones, for
//! a person. These are stored for it:
//!
//! | form | where | purpose |
//! |---|---|---|
//! | [`Originals`] | rows of the cluster that took the reissues | all that a cancellation needs; only this cluster cancels |
//! | [`Claims`](crate::shard::claims) | each version of the document, in all clusters | name the awaited originals, also if the rows are lost |
//! | [`Reissued`] | a row of the same cluster | the originals of older edges, which can only be listed |
//! | [suspects](crate::shard::keys::suspect) | rows of the other clusters | a listing in case the claimant is removed, and a mark after that |
//!
//! Invariant: the first of the two changes stays. So nothing depends on the edge finishing its sync, and no transaction loses a
//! part. Each awaited original is claimed, up to the limit of writers in a claim.
//!
//! Always cancelling the original would lose the write if the edge never finished its move. Holding the original would let an offline
//! edge stop a link.

mod suspects;
mod table;

use skerry_channel::change::Change;
use skerry_channel::message::{Push, Verdict};
use skerry_channel::reissue::originals;
use skerry_model::document::View;
use skerry_model::engine::lineage::Copies;
use skerry_model::engine::reissue::{ChangeName, Duplicate, Presence};
use skerry_model::engine::{self, Author, Delta, MergeDocument, WriteContext};
use skerry_model::policy::{Chooser, Policy};
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{ClusterId, Nonce, VersionId, Writer};
use skerry_store::OrderedStore;

use self::table::{Arrival, Doubt, ReissueEffect, Ruling, judge};
use super::working_document::shared;
use super::{Context, WorkingDocument, chooser, storage_problem};
use crate::shard::catalog::Collection;
use crate::shard::catalog::links::Link;
use crate::shard::claims::Claim;
use crate::shard::keys::reissued::{self, Originals, Reissued};
use crate::shard::keys::stranded::{Cause, StrandedDocument};
use crate::shard::mistake::Mistake;
use crate::shard::record::LinkNote;

/// Finds and cancels the duplicates in one document.
#[derive(Clone)]
pub(super) struct Deduplication<'a> {
    context: &'a Context,
    collection: &'a Collection,
    /// The view before the evaluation.
    shown: Option<View>,
    /// The originals of the pushed reissues that have come first.
    awaited: Vec<Duplicate>,
    /// The earlier originals of changes that were reissued more than once. Another cluster may cancel these too, so this one
    /// only lists them.
    earlier: Vec<ChangeName>,
    doubt: Option<Doubt>,
    notes: Vec<LinkNote>,
}

impl<'a> Deduplication<'a> {
    pub(super) fn new(context: &'a Context, collection: &'a Collection, working: &WorkingDocument) -> Self {
        Self {
            context,
            collection,
            shown: working.view.clone(),
            awaited: Vec::new(),
            earlier: Vec::new(),
            doubt: None,
            notes: Vec::new(),
        }
    }

    /// The originals of the change at a position in a push, oldest first.
    pub(super) fn originals(&self, push: &Push, at: usize) -> Vec<ChangeName> {
        let matters = self.context.catalog.links_transactions() && self.collection.shared().is_some();
        if matters { originals(&push.changes[at]) } else { Vec::new() }
    }

    /// Cancels the merged reissues whose originals the document has, and notes the other originals.
    pub(super) fn after_push(
        &mut self,
        (before, working): (&dyn MergeDocument, &mut WorkingDocument),
        (push, author): (&Push, &Author),
        changes: &[(usize, Change)],
        verdicts: &[(usize, Verdict)],
    ) -> Result<Vec<Delta>, Problem> {
        let accepted = changes.iter().zip(verdicts).filter(|(_, (_, verdict))| *verdict == Verdict::Accepted);
        let mut earlier = Vec::new();
        let mut last_original = |at: usize| {
            let mut all = self.originals(push, at);
            all.pop().inspect(|_| earlier.extend(all))
        };
        let accepted: Vec<_> = accepted.map(|((at, change), _)| (change, last_original(*at))).collect();
        let earlier = self.list_arrived(working, &earlier);
        self.earlier.extend(earlier);
        let names: Vec<_> = accepted.iter().filter_map(|(_, original)| original.as_ref()).collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let (mut found, mut duplicates) = (find(working, &names).into_iter(), Vec::new());
        let has_effects = matches!(self.collection.policy, Policy::Counter | Policy::Set);
        let mut replayed = has_effects.then(|| before.scratch());
        for (change, original) in accepted {
            let original = original.map(|name| (name, found.next().expect("each name has a result")));
            let mut step = replayed.as_mut().map(|document| (document.scratch(), document));
            // A push may contain late edits without any effect, if it also deletes them.
            if step
                .as_mut()
                .is_some_and(|(_, it)| it.merge_from(&change.delta, author, self.context.time_ms()).is_err())
            {
                continue;
            }
            let Some((name, presence)) = original else { continue };
            let duplicate = match &mut step {
                Some((earlier, document)) => shared(document.as_mut()).duplicate(&**earlier, name)?,
                None => name.into(),
            };
            let effect = match step {
                _ if self.collection.policy != Policy::Set && working.exists => ReissueEffect::Cancellable,
                Some((earlier, document))
                    if presence == Presence::Present
                        && document.view(Chooser::Lww)?.view == earlier.view(Chooser::Lww)?.view =>
                {
                    ReissueEffect::None
                }
                _ => ReissueEffect::MayRevive,
            };
            match self.rule(presence, Arrival::Reissue(effect)) {
                Ruling::Await => self.awaited.push(duplicate),
                Ruling::Ignore | Ruling::List(_) => {}
                Ruling::Cancel => {
                    let number = push.incarnation.number;
                    let own = match duplicate.name.writer() {
                        Some(_) => {
                            Some(ChangeName::of_operation(author.origin.clone(), (number, change.sequence), number))
                        }
                        None => ChangeName::of_write(&change.delta, change.epoch),
                    };
                    duplicates.extend(own.map(|name| Duplicate { name, ..duplicate }));
                }
            }
        }
        self.cancel(working, before, &duplicates)
    }

    /// Cancels the originals that a link has brought. `before` is the document without them, if that is of the same epoch.
    pub(super) fn after_link(
        &mut self,
        (before, working): (Option<&dyn MergeDocument>, &mut WorkingDocument),
        rows: &dyn OrderedStore,
        to_list: &Reissued,
    ) -> Result<Vec<Delta>, Problem> {
        let mut claims = working.claims().clone();
        let due: Vec<_> = claims.of(self.context.cluster).filter(|it| it.is_full() || is_due(working, it)).collect();
        if working.knows(&to_list.changes).contains(&true) {
            self.rule(Presence::Present, Arrival::Unnamed);
        }
        if due.is_empty() {
            return Ok(Vec::new());
        }
        let to_cancel = reissued::originals(rows, &working.place()).map_err(|error| storage_problem(&error))?;
        let names: Vec<_> = to_cancel.iter().flat_map(|push| &push.duplicates).map(|it| &it.name).collect();
        let (mut found, mut arrived, mut awaited) = (find(working, &names).into_iter(), Vec::new(), Vec::new());
        for Originals { after, duplicates } in to_cancel {
            let (count, mut left) = (duplicates.len(), Vec::new());
            for (duplicate, presence) in duplicates.into_iter().zip(&mut found) {
                let is_in_epoch = presence == Presence::Present
                    && before.and(working.document()).is_some_and(|it| it.includes(&duplicate.name.version));
                let was_never_sent = presence == Presence::Hidden && self.was_never_sent(&duplicate.name);
                match self.rule(presence, Arrival::WithRow { is_in_epoch, was_never_sent }) {
                    Ruling::Await => left.push(duplicate),
                    Ruling::Cancel => arrived.push(duplicate),
                    Ruling::Ignore | Ruling::List(_) => {}
                }
            }
            awaited.extend(left.iter().map(|it| it.name.clone()));
            if left.len() < count {
                self.notes.push(LinkNote::Originals(working.place(), Originals { after, duplicates: left }));
            }
        }
        due.into_iter().for_each(|claim| self.release(working, claim, &awaited));
        working.set_claims(claims);
        before.map_or(Ok(Vec::new()), |before| self.cancel(working, before, &arrived))
    }

    /// Takes the originals that have arrived out of a claim of this cluster. The `awaited` ones follow them.
    fn release(&mut self, working: &mut WorkingDocument, claim: &mut Claim, awaited: &[ChangeName]) {
        let absent =
            if claim.lacks_rows() { self.list_arrived(working, claim.first()) } else { absent(working, claim) };
        claim.reduce_to(absent.iter().chain(awaited));
    }

    /// Lists the document if it has one of these originals, which cannot be cancelled. Returns those that may still arrive.
    fn list_arrived(&mut self, working: &mut WorkingDocument, originals: &[ChangeName]) -> Vec<ChangeName> {
        let mut absent = Vec::new();
        for (name, presence) in originals.iter().zip(find(working, &Vec::from_iter(originals))) {
            let arrival = Arrival::WithoutRow { was_never_sent: self.was_never_sent(name) };
            if self.rule(presence, arrival) == Ruling::Await {
                absent.push(name.clone());
            }
        }
        absent
    }

    /// Judges an original, and notes the reason for a listing. A document is listed with the last one.
    fn rule(&mut self, original: Presence, arrival: Arrival) -> Ruling {
        let ruling = judge(original, arrival);
        if let Ruling::List(doubt) = &ruling {
            self.doubt = Some(doubt.clone());
        }
        ruling
    }

    /// Claims the awaited originals. Returns what must be stored with the new versions.
    pub(super) fn into_notes(mut self, working: &mut WorkingDocument) -> Vec<LinkNote> {
        self.list_doubt(working);
        let claimant = self.claimant();
        let Self { awaited, earlier, mut notes, .. } = self;
        let names = Vec::from_iter(awaited.iter().map(|it| &it.name));
        if names.len() + earlier.len() > 0 && working.change_claims(|claims| claims.add(claimant, &names, &earlier)) {
            let after = working.head().map_or(VersionId::ZERO, |head| head.version);
            notes.push(LinkNote::Originals(working.place(), Originals { after, duplicates: awaited }));
        }
        notes
    }

    fn claimant(&self) -> (ClusterId, Nonce) {
        (self.context.cluster, Nonce::from_bytes(self.context.core.actor))
    }

    fn list_doubt(&mut self, working: &mut WorkingDocument) {
        let Some(why) = self.doubt.take() else { return };
        self.notes.push(LinkNote::Strand(self.entry(working, &why)));
        working.change_claims(|claims| claims.add_listing(self.claimant()));
    }

    fn entry(&self, working: &WorkingDocument, why: &Doubt) -> StrandedDocument {
        let Self { context, collection, shown, .. } = self;
        let (name, _) = context.catalog.collection_by_id(collection.id).expect("the document was loaded from it");
        let at = Address { collection: name.clone(), key: working.key.clone() };
        let reason = format!(
            "changes of an edge may have arrived a second time, and cannot be taken back exactly ({why}): compare the \
             document with this content from before their arrival"
        );
        StrandedDocument { at, cause: Cause::Repeated, reason, time_ms: context.time_ms(), content: shown.clone() }
    }

    /// For a [hidden](Presence::Hidden) original: a complete copy of its cluster would have brought it.
    fn was_never_sent(&self, original: &ChangeName) -> bool {
        let links = &self.context.catalog.links;
        let is_returning = |cluster, link: &Link| links.has_returned(cluster) && link.catch_up.is_some();
        let mut copied = links.others().filter(|(cluster, _, link)| !link.is_torn && !is_returning(*cluster, link));
        original
            .writer()
            .is_some_and(|writer| copied.any(|(cluster, ..)| Writer::edge(&writer.name(), cluster) == *writer))
    }

    fn cancel(
        &mut self,
        working: &mut WorkingDocument,
        before: &dyn MergeDocument,
        duplicates: &[Duplicate],
    ) -> Result<Vec<Delta>, Problem> {
        if duplicates.is_empty() || Mistake::RepeatsKept.is_made() {
            return Ok(Vec::new());
        }
        let resolver = self.context.resolver(&self.collection.policy)?;
        let chooser = chooser(&self.collection.policy, resolver.as_ref()).for_key(working.key.as_str());
        let mut cancelled = working.document().expect("it has the duplicates").scratch();
        let (author, time_ms) = (&*self.context.core_in(self.collection), self.context.time_ms());
        let circumstances = WriteContext { author, time_ms, number: None, base: None, seen: None };
        match shared(&mut *cancelled).cancel(before, duplicates, &circumstances, chooser) {
            Ok(Copies { deltas, refusal }) => {
                (working.merge, self.doubt) = (Some(cancelled), refusal.map(Doubt::NotCancelled).or(self.doubt.take()));
                Ok(deltas)
            }
            Err(error @ engine::Error::Unavailable { .. }) => Err(error.into()),
            Err(error) => {
                self.doubt = Some(Doubt::NotCancelled(error.to_string()));
                Ok(Vec::new())
            }
        }
    }
}

fn find(working: &mut WorkingDocument, names: &[&ChangeName]) -> Vec<Presence> {
    let shared = working.merge.as_deref_mut().and_then(MergeDocument::as_shared).filter(|_| !names.is_empty());
    shared.map_or_else(|| vec![Presence::Absent; names.len()], |shared| shared.find(&working.lineage, names))
}

/// The first originals of a claim that have not arrived.
fn absent(working: &mut WorkingDocument, claim: &Claim) -> Vec<ChangeName> {
    let found = claim.first().iter().zip(find(working, &Vec::from_iter(claim.first())));
    found.filter(|(_, presence)| *presence == Presence::Absent).map(|(name, _)| name.clone()).collect()
}

fn is_due(working: &mut WorkingDocument, claim: &Claim) -> bool {
    absent(working, claim).len() < claim.first().len()
}
