//! Lets a change count once, although a cluster gets both its original and its [reissue](skerry_model::engine::reissue).
//!
//! Invariant: the first of the two stays, and the second is cancelled in the version that brings it. So nothing depends on
//! the edge finishing its sync, and no transaction loses a part. If a cancellation is impossible, the document is listed.

use std::collections::BTreeSet;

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
use skerry_model::{VersionId, Writer};

use super::working_document::shared;
use super::{Context, WorkingDocument, chooser};
use crate::shard::catalog::Collection;
use crate::shard::keys::reissued::{AwaitedOriginals, Originals};
use crate::shard::keys::stranded::{Cause, StrandedDocument};
use crate::shard::mistake::Mistake;
use crate::shard::record::LinkNote;

const OTHER_EPOCH: &str = "they come from another epoch";
const CHANGED_SINCE: &str = "their first effect had been undone meanwhile";
const MOVED_BACK: &str = "the edge has moved back";
const NOT_NAMED: &str = "an older edge has repeated them, or another cluster has taken the repeats";

/// Finds and cancels the duplicates in one document.
#[derive(Clone)]
pub(super) struct Deduplication<'a> {
    context: &'a Context,
    collection: &'a Collection,
    /// The view before the evaluation.
    shown: Option<View>,
    /// The originals of the pushed reissues that have come first.
    awaited: Vec<Duplicate>,
    /// Why a change may count twice.
    doubt: Option<String>,
    notes: Vec<LinkNote>,
}

impl<'a> Deduplication<'a> {
    pub(super) fn new(context: &'a Context, collection: &'a Collection, working: &WorkingDocument) -> Self {
        Self { context, collection, shown: working.view.clone(), awaited: Vec::new(), doubt: None, notes: Vec::new() }
    }

    /// The original of the change at a position in a push. The edge has asked for earlier ones in its lookup.
    pub(super) fn original(&self, push: &Push, at: usize) -> Option<ChangeName> {
        let matters = self.context.catalog.links_transactions() && self.collection.shared().is_some();
        matters.then(|| originals(&push.changes[at]).pop())?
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
        let accepted: Vec<_> = accepted.map(|((at, change), _)| (change, self.original(push, *at))).collect();
        let names: Vec<_> = accepted.iter().filter_map(|(_, original)| original.as_ref()).collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let (mut found, mut duplicates) = (find(working, &names).into_iter(), Vec::new());
        let has_effects = matches!(self.collection.policy, Policy::Counter | Policy::Set);
        let mut replayed = has_effects.then(|| before.scratch());
        for (change, original) in accepted {
            let mut changes_view = true;
            let duplicate = match &mut replayed {
                Some(document) => {
                    let earlier = document.scratch();
                    document.merge_from(&change.delta, author, self.context.time_ms())?;
                    changes_view = document.view(Chooser::Lww)?.view != earlier.view(Chooser::Lww)?.view;
                    original.map(|name| shared(&mut **document).duplicate(&*earlier, name)).transpose()?
                }
                None => original.map(Duplicate::from),
            };
            let Some(duplicate) = duplicate else { continue };
            match found.next().expect("each name has a result") {
                Presence::Absent => self.awaited.push(duplicate),
                Presence::Hidden => self.doubt = Some(MOVED_BACK.to_owned()),
                // The reissue may bring back what an earlier reissue has removed, and then it must stay.
                Presence::Present if self.collection.policy == Policy::Set || !working.exists => {
                    self.doubt = changes_view.then(|| CHANGED_SINCE.to_owned()).or(self.doubt.take());
                }
                Presence::Present => {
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
        AwaitedOriginals { mut to_list, to_cancel }: AwaitedOriginals,
    ) -> Result<Vec<Delta>, Problem> {
        let names: Vec<_> = to_cancel.iter().flat_map(|push| &push.duplicates).map(|it| &it.name).collect();
        let named: BTreeSet<_> = names.iter().map(|name| &name.version).collect();
        to_list.changes.retain(|change| !named.contains(change));
        if working.knows(&to_list.changes).contains(&true) {
            self.doubt = Some(NOT_NAMED.to_owned());
        }
        let (mut found, mut arrived) = (find(working, &names).into_iter(), Vec::new());
        for Originals { after, duplicates } in to_cancel {
            let (count, mut left) = (duplicates.len(), Vec::new());
            for (duplicate, presence) in duplicates.into_iter().zip(&mut found) {
                let is_in_epoch = || working.document().is_some_and(|it| it.includes(&duplicate.name.version));
                match presence {
                    Presence::Absent => left.push(duplicate),
                    Presence::Present if before.is_some() && is_in_epoch() => arrived.push(duplicate),
                    Presence::Present => self.doubt = Some(OTHER_EPOCH.to_owned()),
                    // The copy would have brought it, so the edge had never sent it.
                    Presence::Hidden if duplicate.name.writer().is_some_and(|it| self.has_copied_cluster_of(it)) => {}
                    Presence::Hidden => self.doubt = Some(MOVED_BACK.to_owned()),
                }
            }
            if left.len() < count {
                self.notes.push(LinkNote::Originals(working.place(), Originals { after, duplicates: left }));
            }
        }
        before.map_or(Ok(Vec::new()), |before| self.cancel(working, before, &arrived))
    }

    /// What must be stored with the new versions.
    pub(super) fn into_notes(self, working: &WorkingDocument) -> Vec<LinkNote> {
        let Self { context, collection, shown, awaited, doubt, mut notes } = self;
        if !awaited.is_empty() {
            let after = working.head().map_or(VersionId::ZERO, |head| head.version);
            notes.push(LinkNote::Originals(working.place(), Originals { after, duplicates: awaited }));
        }
        if let Some(why) = doubt {
            let (name, _) = context.catalog.collection_by_id(collection.id).expect("the document was loaded from it");
            let at = Address { collection: name.clone(), key: working.key.clone() };
            let reason = format!(
                "changes of an edge may have arrived a second time, and cannot be taken back exactly ({why}): compare the \
                 document with this content from before their arrival"
            );
            let (cause, time_ms) = (Cause::Repeated, context.time_ms());
            notes.push(LinkNote::Strand(StrandedDocument { at, cause, reason, time_ms, content: shown }));
        }
        notes
    }

    fn has_copied_cluster_of(&self, writer: &Writer) -> bool {
        let mut links = self.context.catalog.links.others();
        links.any(|(cluster, _, link)| !link.is_torn && Writer::edge(&writer.name(), cluster) == *writer)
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
                (working.merge, self.doubt) = (Some(cancelled), refusal.or(self.doubt.take()));
                Ok(deltas)
            }
            Err(error @ engine::Error::Unavailable { .. }) => Err(error.into()),
            Err(error) => {
                self.doubt = Some(error.to_string());
                Ok(Vec::new())
            }
        }
    }
}

fn find(working: &mut WorkingDocument, names: &[&ChangeName]) -> Vec<Presence> {
    let shared = working.merge.as_deref_mut().and_then(MergeDocument::as_shared).filter(|_| !names.is_empty());
    shared.map_or_else(|| vec![Presence::Absent; names.len()], |shared| shared.find(&working.lineage, names))
}
