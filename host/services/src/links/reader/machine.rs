//! What a reader does with one answer, as a pure machine. Golden scripts are in `scripts`.
//!
//! ```text
//! answer --> follow the catalog --> admit --> merge --> log the cursor and the holds --> ask
//!               |                                 |
//!               +--> ask for a plugin             +--> log the holds --> ask for the documents that it still lacks
//! ```
//!
//! Invariants:
//!
//! 1. `Pieces` is logged before a piece is merged.
//! 2. No cursor passes a document that is neither merged nor held.
//! 3. `CaughtUp` follows the cursor.
//! 4. A question for documents continues only the step that this answer has left.

use std::collections::BTreeMap;
use std::sync::Arc;

use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, CollectionName, Epoch, PluginDigest, VersionId};

use super::super::follow::Followed;
use super::super::holds::{TakenDocument, Update, block_tied};
use super::super::limits::{HELD_RETRIED_EVERY, LINK_POLL};
use super::super::merge::{Arrival, BornDocument};
use super::super::message::{AnnouncedKey, Answer, LinkedKey, Question, Reach, Then, Urgency, Want, Wish};
use super::super::{malformed, verify};
use crate::messages::link::{Chunk, HeldPart, MergeOutcome};
use crate::shard::catalog::Catalog;
use crate::shard::catalog::links::LinkStep;
use crate::shard::catalog::shared::{Birth, End, SharedCatalog};
use crate::shard::keys::link::{Hold, LinkProgress, PullEffect, RemoteShard, Retry, Round};
use crate::shard::mistake::Mistake;

/// What the shell has read when an answer arrives.
pub(super) struct Standing {
    pub(super) remote: RemoteShard,
    pub(super) round: Round,
    /// Whether the link has one merged feed.
    pub(super) is_merged: bool,
    pub(super) progress: LinkProgress,
    pub(super) catalog: CatalogVersion,
}

/// The result of the last effect.
pub(super) enum Event {
    Followed(Followed),
    /// The number of the next part of the plugin, if one is missing.
    ChunkStored(Option<u32>),
    /// The catalog, and the holds of the answer's documents.
    Admitted(Arc<Catalog>, BTreeMap<Address, Hold>),
    /// An outcome for each document, and the idempotency keys that were not stored with one.
    Merged(Vec<MergeOutcome>, Vec<LinkedKey>),
}

/// The shell carries these out in their order. The last one of a step gives the next [`Event`], or the next question.
pub(super) enum Effect {
    FollowCatalog(Box<SharedCatalog>),
    StoreChunk(PluginDigest, Option<Chunk>),
    /// Waits for the collections of the answer to arrive.
    Admit,
    /// Waits until this node has all committed versions, so that a missing change is really missing.
    BeComplete,
    LogStep(LinkStep),
    Merge {
        arrival: Arrival,
        documents: Vec<BornDocument>,
        announced: Vec<AnnouncedKey>,
        keys: Vec<LinkedKey>,
    },
    EndFork(Address, Epoch),
    CountVerified(usize),
    /// The background comparison has found this outcome.
    ReportDifference(Address, MergeOutcome),
    LogKeys(Vec<LinkedKey>),
    LogProgress(Box<PullEffect>),
    /// Ends the wait for the other cluster, if all its feeds have caught up.
    NoteCaughtUp,
    Ask(Next),
}

pub(super) enum Next {
    /// The question that follows from the rows.
    FromRows { may_retry: bool, may_verify: bool },
    /// The same question with another wish.
    Instead(Wish),
    /// This wish, under a version of the source's catalog. It is dropped unless the rows are at this step.
    Continue { step: u64, catalog: CatalogVersion, wish: Wish },
}

const AFRESH: Effect = Effect::Ask(Next::FromRows { may_retry: false, may_verify: false });

/// What this cluster does with the documents of a collection in an answer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Admission {
    Merge,
    /// The collection was deleted.
    Drop,
    /// This cluster has not taken the collection, or has another one with its name.
    Hold,
}

impl Admission {
    pub(super) fn of(catalog: &Catalog, name: &CollectionName, birth: Option<&Birth>) -> Self {
        match birth {
            Some(birth) if catalog.links.ended.get(birth) == Some(&End::Deleted) => Self::Drop,
            Some(birth) if catalog.has_birth(name, birth) => Self::Merge,
            Some(_) => Self::Hold,
            None => Self::Drop,
        }
    }
}

pub(super) struct Reader {
    pub(super) question: Question,
    pub(super) answer: Answer,
    update: Update,
    phase: Phase,
}

enum Phase {
    Following,
    StoringChunk(PluginDigest),
    Admitting { wanted: Vec<Want>, then: Then },
    Merging(Merging),
    Asked,
}

struct Merging {
    catalog: Arc<Catalog>,
    taken: Vec<TakenDocument>,
    /// The wanted documents that the answer has not reached.
    wanted: Vec<Want>,
    /// Those that it has left out: the source no longer has them, or their whole collection is held.
    absent: Vec<Address>,
    then: Then,
}

impl Reader {
    /// # Errors
    /// The answer does not fit the question.
    pub(super) fn begin(
        standing: Standing,
        question: Question,
        answer: Answer,
    ) -> Result<(Self, Vec<Effect>), Problem> {
        let Standing { remote, round, is_merged, progress, catalog } = standing;
        let is_stale = (progress.step, round, is_merged) != (question.step, question.reader, question.is_merged);
        let update = Update { remote, progress: progress.clone(), before: progress, holds: BTreeMap::new(), catalog };
        let mut reader = Self { question, answer, update, phase: Phase::Asked };
        let effects = match reader.answer.catalog.take().filter(|_| remote.shard.get() == 0) {
            _ if is_stale => vec![AFRESH],
            Some(catalog) => {
                reader.phase = Phase::Following;
                vec![Effect::FollowCatalog(Box::new(catalog))]
            }
            None => reader.take_reach()?,
        };
        Ok((reader, effects))
    }

    /// # Errors
    /// The answer does not fit the question.
    pub(super) fn step(mut self, now_ms: u64, event: Event) -> Result<(Self, Vec<Effect>), Problem> {
        let instead = |digest, chunk| vec![Effect::Ask(Next::Instead(Wish::Chunk(digest, chunk)))];
        let effects = match (std::mem::replace(&mut self.phase, Phase::Asked), event) {
            (Phase::Following, Event::Followed(Followed::Needs(digest, chunk))) => instead(digest, chunk),
            (Phase::Following, Event::Followed(Followed::Done { clashes })) => {
                self.update.progress.clashes = clashes;
                self.take_reach()?
            }
            (Phase::StoringChunk(digest), Event::ChunkStored(Some(chunk))) => instead(digest, chunk),
            (Phase::StoringChunk(_), Event::ChunkStored(None)) => vec![AFRESH],
            (Phase::Admitting { wanted, then }, Event::Admitted(catalog, holds)) => {
                self.admit(now_ms, (catalog, holds), wanted, then)
            }
            (Phase::Merging(merging), Event::Merged(outcomes, keys)) => self.conclude(now_ms, merging, outcomes, keys),
            _ => unreachable!("each event is the result of the effect before it"),
        };
        Ok((self, effects))
    }

    /// Finds out what follows once the reader has all documents of the answer.
    fn take_reach(&mut self) -> Result<Vec<Effect>, Problem> {
        let (is_piece, mut effects) = (self.answer.is_piece, Vec::new());
        let (wanted, mut then) = match (&self.question.wish, self.answer.reach.clone()) {
            (Wish::Chunk(digest, _), Reach::Chunk(chunk)) => {
                self.phase = Phase::StoringChunk(*digest);
                return Ok(vec![Effect::StoreChunk(*digest, chunk)]);
            }
            (Wish::Batch(urgency), Reach::Batch { after, to, more }) if to.reader == self.question.reader => {
                let caught_up =
                    if let (Urgency::CatchUp(since), false) = (urgency, more) { Some(*since) } else { None };
                let is_whole = *urgency == Urgency::Whole && !more;
                (Vec::new(), Then::Advance { after, to, caught_up, is_piece, is_whole })
            }
            (Wish::Verify(range), Reach::Verified(verified, last)) => {
                effects.push(Effect::CountVerified(verified));
                (Vec::new(), Then::Verified { collection: range.collection.clone(), last })
            }
            (Wish::Documents { wanted, then }, Reach::Documents(covered))
                if (wanted.len().min(1)..=wanted.len()).contains(&covered) =>
            {
                (wanted.clone(), then.clone())
            }
            _ => return Err(malformed("the answer does not fit its question")),
        };
        if let (Then::Advance { caught_up, .. }, true) = (&mut then, is_piece) {
            // The documents may be ahead of the cursor.
            *caught_up = None;
        }
        self.phase = Phase::Admitting { wanted, then };
        effects.push(Effect::Admit);
        Ok(effects)
    }

    /// Chooses the documents to merge.
    fn admit(
        &mut self,
        now_ms: u64,
        (catalog, mut holds): (Arc<Catalog>, BTreeMap<Address, Hold>),
        mut wanted: Vec<Want>,
        then: Then,
    ) -> Vec<Effect> {
        let Self { question, answer, update, .. } = self;
        let admission = |name: &CollectionName| Admission::of(&catalog, name, answer.births.get(name));
        let is_held = |name: &CollectionName| question.held.get(name) == Some(&HeldPart::Collection);
        let released = question.held.keys().filter(|name| is_held(name) && admission(name) != Admission::Hold);
        update.holds.extend(released.clone().map(|name| ((name.clone(), None), None)));
        // Only a new comparison finds the documents of a collection that was held.
        if released.clone().any(|name| admission(name) == Admission::Merge) {
            update.progress.cursor = None;
            return self.log(now_ms).into_iter().chain([AFRESH]).collect();
        }
        let covered = if let Reach::Documents(covered) = answer.reach { covered } else { 0 };
        let mut asked: BTreeMap<_, _> = wanted.drain(..covered).map(|want| (want.address(), want)).collect();
        let mut taken = Vec::new();
        for document in std::mem::take(&mut answer.documents) {
            let at = document.address();
            match admission(&at.collection) {
                Admission::Merge if covered == 0 || asked.contains_key(&at) => {
                    taken.push(TakenDocument {
                        document,
                        want: asked.remove(&at),
                        held: holds.remove(&at),
                        outcome: None,
                    });
                }
                Admission::Hold if !is_held(&at.collection) => {
                    let reason = "the collection has not arrived, or two clusters have different ones with this name: then delete one";
                    update.hold((at.collection, None), reason, VersionId::ZERO, false);
                }
                Admission::Merge | Admission::Hold | Admission::Drop => {}
            }
        }
        self.merge(now_ms, Merging { catalog, taken, wanted, absent: asked.into_keys().collect(), then })
    }

    fn merge(&mut self, now_ms: u64, mut merging: Merging) -> Vec<Effect> {
        let (Self { question, answer, update, .. }, Merging { taken, then, .. }) = (&mut *self, &mut merging);
        let (cluster, mut effects) = (update.remote.cluster, Vec::new());
        if matches!(answer.reach, Reach::Verified(..)) && !taken.is_empty() {
            taken.retain(|taken| taken.held.is_none());
            effects.push(Effect::BeComplete);
        }
        if !matches!(then, Then::Retried { .. }) && block_tied(taken) {
            let waited_ms = u64::try_from((HELD_RETRIED_EVERY - LINK_POLL).as_millis()).unwrap_or(u64::MAX);
            update.progress.retry.at_ms = update.progress.retry.at_ms.min(now_ms.saturating_sub(waited_ms));
        }
        let (cursor, is_piece) = match &*then {
            Then::Advance { to, is_piece, .. } => (Some(to), *is_piece),
            Then::Retried { last } => {
                let has_several_steps = last.is_some() || update.before.retry.after.is_some();
                (
                    update.before.cursor.as_ref(),
                    has_several_steps && taken.iter().any(|it| it.document.group().is_some()),
                )
            }
            Then::Verified { .. } => (update.before.cursor.as_ref(), false),
        };
        let is_piece =
            (is_piece || answer.is_piece) && matches!(answer.reach, Reach::Documents(_)) && !taken.is_empty();
        if is_piece && !Mistake::TransactionsTorn.is_made() {
            effects.push(Effect::LogStep(LinkStep::Pieces(cluster)));
        }
        let from = cursor.map_or(question.reader.timeline, |cursor| cursor.source.timeline);
        let open = taken.iter().filter(|taken| taken.outcome.is_none());
        effects.push(Effect::Merge {
            arrival: Arrival { cluster, from, is_piece },
            documents: open.map(|it| (answer.births[&it.document.collection], it.document.clone())).collect(),
            announced: std::mem::take(&mut answer.announced),
            keys: std::mem::take(&mut answer.keys),
        });
        self.phase = Phase::Merging(merging);
        effects
    }

    /// Holds or releases each document, and asks for those that are still missing. If none is, does what was to follow.
    fn conclude(
        &mut self,
        now_ms: u64,
        merging: Merging,
        outcomes: Vec<MergeOutcome>,
        keys: Vec<LinkedKey>,
    ) -> Vec<Effect> {
        let Merging { catalog, mut taken, mut wanted, absent, then } = merging;
        let mut effects = self.note_outcomes(&mut taken, outcomes);
        let after = if let Then::Advance { after, .. } = then { after } else { VersionId::ZERO };
        wanted.extend(self.update.take_outcomes(taken, after));
        wanted.sort_by_key(|want| want.group);
        self.update.holds.extend(absent.into_iter().map(|Address { collection, key }| ((collection, Some(key)), None)));
        if !wanted.is_empty() {
            assert_eq!(self.update.progress.cursor, self.update.before.cursor, "the cursor waits for all documents");
            let logged = self.log(now_ms);
            let (step, wish) = (self.question.step + u64::from(logged.is_some()), Wish::Documents { wanted, then });
            effects.extend(logged.into_iter().chain([Effect::Ask(Next::Continue {
                step,
                catalog: self.answer.version,
                wish,
            })]));
            return effects;
        }
        // The documents of these keys were here already, or are held.
        effects.extend((!keys.is_empty()).then_some(Effect::LogKeys(keys)));
        // Retries and batches take turns, so that neither waits for the other.
        let may_retry = matches!(then, Then::Advance { .. });
        let Update { remote, progress, catalog: version, .. } = &mut self.update;
        match then {
            Then::Advance { to, caught_up, is_whole, .. } => {
                effects.extend(is_whole.then_some(Effect::LogStep(LinkStep::Whole(remote.cluster))));
                progress.cursor = Some(to);
                progress.caught_up = caught_up.unwrap_or(progress.caught_up).min(*version);
            }
            Then::Retried { last } => progress.retry = Retry { at_ms: now_ms, catalog: *version, after: last },
            Then::Verified { collection, last } => {
                verify::advance(&mut progress.verification, &catalog, (collection, last), now_ms);
            }
        }
        let may_verify = matches!(self.answer.reach, Reach::Batch { more: false, .. });
        effects.extend(self.log(now_ms));
        effects.extend([Effect::NoteCaughtUp, Effect::Ask(Next::FromRows { may_retry, may_verify })]);
        effects
    }

    fn note_outcomes(&mut self, taken: &mut [TakenDocument], outcomes: Vec<MergeOutcome>) -> Vec<Effect> {
        let open: Vec<_> = taken.iter_mut().filter(|taken| taken.outcome.is_none()).collect();
        assert_eq!(open.len(), outcomes.len(), "each merged document has an outcome");
        let (is_verification, mut effects) = (matches!(self.answer.reach, Reach::Verified(..)), Vec::new());
        for (taken, outcome) in open.into_iter().zip(outcomes) {
            let at = taken.document.address();
            match outcome {
                MergeOutcome::Forked(epoch) => effects.push(Effect::EndFork(at, epoch)),
                MergeOutcome::Incomplete | MergeOutcome::OtherView if is_verification => {
                    if outcome == MergeOutcome::OtherView {
                        self.update.progress.verification.differing = Some(at.clone());
                    }
                    effects.push(Effect::ReportDifference(at, outcome.clone()));
                }
                _ => {}
            }
            taken.outcome = Some(outcome);
        }
        effects
    }

    /// `None` if there is nothing to log.
    fn log(&mut self, now_ms: u64) -> Option<Effect> {
        let Update { remote, before, progress, holds, catalog } = &mut self.update;
        if progress == before && holds.is_empty() {
            return None;
        }
        let mut progress = LinkProgress { step: before.step + 1, ..progress.clone() };
        if before.held == 0 && before.clashes.is_empty() {
            progress.retry = Retry { at_ms: now_ms, catalog: *catalog, after: None };
        }
        Some(Effect::LogProgress(Box::new(PullEffect { remote: *remote, progress, holds: std::mem::take(holds) })))
    }
}
