//! Decides what a reader does about each document after a merge: it is done, is asked for again, or is held.
//!
//! If one document of a group is held, the others are held too, as *tied* holds. So is each later version of such a document, with
//! its own group, because it contains a part of the held transaction. All tied holds are tried again as one group.

use std::collections::{BTreeMap, BTreeSet};

use skerry_channel::limits::REFUSAL_CHARS_MAX;
use skerry_model::ids::document_hash;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, CollectionName, VersionId};
use skerry_store::{Direction, OrderedStore};

use super::limits::{HELD_LISTED_MAX, HELD_LISTED_OF_A_COLLECTION, HELD_RETRY_STEP};
use super::message::{Then, Want, Wish};
use crate::messages::link::{HeldPart, LinkedDocument, MergeOutcome};
use crate::shard::keys::link::{self, Hold, HoldKey, LinkProgress, RemoteShard};
use crate::shard::read;

/// What an answer changes in the rows of a remote shard.
pub(super) struct Update {
    pub(super) remote: RemoteShard,
    pub(super) before: LinkProgress,
    pub(super) progress: LinkProgress,
    pub(super) holds: BTreeMap<HoldKey, Option<Hold>>,
    /// The version of this cluster's catalog before the answer was taken.
    pub(super) catalog: CatalogVersion,
}

/// A document of an answer, with all that the reader knows about it.
pub(super) struct TakenDocument {
    pub(super) document: LinkedDocument,
    /// What the reader had asked for.
    pub(super) want: Option<Want>,
    pub(super) held: Option<Hold>,
    /// `None` until it is known.
    pub(super) outcome: Option<MergeOutcome>,
}

enum NextStep {
    Done,
    Ask(Want),
    Hold(String),
}

impl TakenDocument {
    fn has_all_changes(&self) -> bool {
        let has_history = self.want.as_ref().is_some_and(|want| want.is_whole);
        self.outcome.as_ref().is_some_and(|it| it.is_merged() || (*it == MergeOutcome::Incomplete && has_history))
    }

    /// The reader has the changes of the document up to `after`.
    fn next_step(&self, after: VersionId) -> NextStep {
        let (at, rest) = (self.document.address(), self.document.changes.as_ref().and_then(|changes| changes.rest));
        let is_all = |want: &Want| want.after == VersionId::ZERO && want.is_at_once;
        match (self.outcome.clone().unwrap_or(MergeOutcome::Deferred), self.want.clone()) {
            (MergeOutcome::Held(_), Some(want)) if rest.is_some() && !want.is_at_once => {
                NextStep::Ask(Want { is_at_once: true, ..want })
            }
            (MergeOutcome::Held(reason), _) => NextStep::Hold(reason),
            (MergeOutcome::Forked(_), _) => NextStep::Hold(
                "the clusters have different histories of it until its home begins a new epoch".to_owned(),
            ),
            (MergeOutcome::Complete | MergeOutcome::OtherView, _) => NextStep::Done,
            (MergeOutcome::OtherEpoch, Some(want)) if is_all(&want) => {
                NextStep::Hold("the other cluster does not send its epoch".to_owned())
            }
            (MergeOutcome::OtherEpoch, _) => NextStep::Ask(Want { is_at_once: true, ..Want::new(at, VersionId::ZERO) }),
            (MergeOutcome::Deferred, Some(want)) => NextStep::Ask(want),
            (_, None) => NextStep::Ask(Want::new(at, after)),
            (MergeOutcome::Incomplete, Some(want)) if let Some(after) = rest.filter(|rest| *rest > want.after) => {
                NextStep::Ask(Want { after, is_at_once: false, ..want })
            }
            (_, Some(want)) if !want.is_whole => NextStep::Ask(Want::new(at, VersionId::ZERO)),
            (MergeOutcome::Unfounded(reason), Some(_)) => NextStep::Hold(reason),
            // It has all changes of the source. Its version may still differ, if it has more corrected times.
            (MergeOutcome::Incomplete, Some(_)) => NextStep::Done,
        }
    }
}

/// Keeps the documents with tied holds from being merged, and their groups. Returns whether there are any.
pub(super) fn block_tied(documents: &mut [TakenDocument]) -> bool {
    let mut groups = BTreeSet::new();
    for taken in &mut *documents {
        if let Some(held) = taken.held.as_ref().filter(|held| held.is_tied) {
            taken.outcome = Some(MergeOutcome::Held(held.reason.clone()));
            groups.insert(taken.document.group());
        }
    }
    for taken in
        documents.iter_mut().filter(|it| it.document.group().is_some() && groups.contains(&it.document.group()))
    {
        taken.outcome.get_or_insert(MergeOutcome::Deferred);
    }
    !groups.is_empty()
}

impl Update {
    pub(super) fn hold(&mut self, key: HoldKey, reason: &str, after: VersionId, is_tied: bool) {
        self.holds.insert(key, Some(Hold { reason: reason.chars().take(REFUSAL_CHARS_MAX).collect(), after, is_tied }));
    }

    /// Holds the documents or releases them, or else returns what to ask for. `after` is where the batch began.
    pub(super) fn take_outcomes(&mut self, documents: Vec<TakenDocument>, after: VersionId) -> Vec<Want> {
        let after = |taken: &TakenDocument| taken.held.as_ref().map_or(after, |held| held.after);
        let steps: Vec<_> = documents.iter().map(|taken| taken.next_step(after(taken))).collect();
        // For each group, the number of its open documents and one that is held.
        let mut groups: BTreeMap<u32, (usize, Option<Address>)> = BTreeMap::new();
        for (taken, step) in documents.iter().zip(&steps).filter(|(_, step)| !matches!(step, NextStep::Done)) {
            let Some((open, held)) = taken.document.group().map(|group| groups.entry(group).or_default()) else {
                continue;
            };
            *open += 1;
            *held = held.take().or_else(|| matches!(step, NextStep::Hold(_)).then(|| taken.document.address()));
        }
        let mut wanted = Vec::new();
        for (taken, step) in documents.into_iter().zip(steps) {
            let (at, group) = (taken.document.address(), taken.document.group());
            let (open, cause) = group.and_then(|group| groups.get(&group)).cloned().unwrap_or_default();
            let key = (at.collection.clone(), Some(at.key.clone()));
            let reason = match (step, cause) {
                (NextStep::Done, _) => {
                    assert!(taken.has_all_changes(), "no cursor passes a document that is neither merged nor held");
                    self.holds.extend(taken.held.map(|_| (key, None)));
                    continue;
                }
                (NextStep::Ask(want), None) => {
                    wanted.push(Want { group, ..want });
                    continue;
                }
                (NextStep::Ask(_), Some(cause)) => format!("it must appear together with {cause}, which is held"),
                (NextStep::Hold(reason), _) => reason,
            };
            let is_tied = open > 1 || taken.held.as_ref().is_some_and(|held| held.is_tied);
            match &taken.held {
                Some(held) if (&held.reason, held.is_tied) == (&reason, is_tied) => continue,
                Some(_) => {}
                None => tracing::warn!(document = %at, reason, "a document of a linked cluster is held back"),
            }
            self.hold(key, &reason, after(&taken), is_tied);
        }
        wanted
    }
}

/// Asks for the next held documents.
pub(super) fn retry_wish(
    rows: &dyn OrderedStore,
    remote: RemoteShard,
    after: Option<&Address>,
) -> Result<Wish, read::Error> {
    let behind = |at: &Address| {
        link::all_holds(remote).behind(link::hold_key(remote, &at.collection, Some(&at.key)), Direction::Forward)
    };
    let holds = link::holds(rows, &after.map_or_else(|| link::all_holds(remote), behind), HELD_RETRY_STEP)?;
    let has_more = holds.len() == HELD_RETRY_STEP;
    let want = |((collection, key), hold): (HoldKey, Hold)| {
        Some(Want { group: hold.is_tied.then_some(0), ..Want::new(Address { collection, key: key? }, hold.after) })
    };
    let mut wanted: Vec<_> = holds.into_iter().filter_map(want).collect();
    let last = wanted.last().filter(|_| has_more).map(Want::address);
    wanted.sort_by_key(|want| want.group);
    Ok(Wish::Documents { wanted, then: Then::Retried { last } })
}

/// What this cluster holds back of each collection.
pub(super) fn held_parts(
    rows: &dyn OrderedStore,
    remote: RemoteShard,
) -> Result<BTreeMap<CollectionName, HeldPart>, read::Error> {
    let (mut parts, mut range, mut left) = (BTreeMap::new(), link::all_holds(remote), HELD_LISTED_MAX);
    loop {
        let most = left.min(HELD_LISTED_OF_A_COLLECTION);
        let holds = link::holds(rows, &range, most + 1)?;
        let Some(((name, first), _)) = holds.first() else { return Ok(parts) };
        let keys =
            holds.iter().filter(|((collection, _), _)| collection == name).filter_map(|((_, key), _)| key.as_ref());
        let hashes: Vec<_> = keys.map(|key| document_hash(name, key)).collect();
        let part = match first {
            None => HeldPart::Collection,
            Some(_) if hashes.len() > most => HeldPart::Many,
            Some(_) => {
                left -= hashes.len();
                HeldPart::Documents(hashes)
            }
        };
        range = link::holds_after(remote, name);
        parts.insert(name.clone(), part);
    }
}
