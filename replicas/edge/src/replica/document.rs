//! Documents as the replica works with them: published state, pending changes, and the view that results from both.

use std::sync::Arc;

use skerry_channel::change::Change;
use skerry_channel::message::Collection;
use skerry_channel::pull::Position;
use skerry_model::document::View;
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::state::{StateEngine, Unavailable, built_in};
use skerry_model::engine::{self, AssessedView, Engine, MergeDocument, Version, Viewed};
use skerry_model::policy::{Chooser, ConflictCount, EngineKind, MergePolicy};
use skerry_model::{DocumentKey, Epoch, PluginDigest, ShardId};

use super::decider::Decider;
use super::stored::StoredDocument;
use super::{Error, PendingChange, PendingPhase, Replica};
use crate::keys::DocumentId;
use crate::keys::head::Head;
use crate::keys::outbox::OutboxEntry;
use crate::keys::provisional::Provisional;
use crate::scheduler::evaluate_once;

/// A view, and how it was computed.
pub(super) struct EvaluatedView {
    pub(super) viewed: Viewed,
    /// Whether one of its conflicts waits for a person.
    pub(super) waits: bool,
    pub(super) plugin: Option<PluginDigest>,
    /// Whether the plugin was missing or could not run, so that the view must be computed again.
    pub(super) unsettled: bool,
}

impl EvaluatedView {
    /// Whether a plugin has decided the view.
    pub(super) fn is_decided(&self) -> bool {
        self.plugin.is_some() && self.viewed.fallback.is_none()
    }
}

impl Replica {
    /// Creates the engines of all collections that merge. If this edge cannot read the settings of a collection, its
    /// documents get no engine and are read-only here.
    pub(super) fn make_engines(&mut self) {
        let engines = self.known.collections().filter_map(|collection| Some((collection.id, self.engine(collection)?)));
        self.engines = engines.collect();
    }

    fn engine(&self, collection: &Collection) -> Option<Arc<dyn Engine>> {
        match collection.policy.engine(collection.world) {
            EngineKind::Strict => None,
            EngineKind::State => Some(Arc::new(StateEngine::new(self.merge_policy(collection)?))),
            EngineKind::Json => json_engine(collection),
        }
    }

    /// The merge policy of a collection of the state engine. If its plugin is missing here, this is a placeholder.
    fn merge_policy(&self, collection: &Collection) -> Option<Arc<dyn MergePolicy>> {
        let of_plugin = |digest| -> Arc<dyn MergePolicy> {
            let component = || self.stored_component(&digest).ok().flatten();
            let found = self.resolvers.under(collection.profile()).merge_policy(digest, &component);
            found.unwrap_or_else(|reason| Arc::new(Unavailable { digest, reason: format!("it {reason}") }))
        };
        built_in(&collection.policy).or_else(|| collection.plugin.map(of_plugin))
    }

    /// The head and the merge state of a document as the core has published them.
    pub(super) fn published(
        &self,
        place: &DocumentId,
        engine: &dyn Engine,
    ) -> Result<(Option<Head>, Box<dyn MergeDocument>), Error> {
        let stored = self.stored(place)?;
        let document = self.load_published(place, &stored, engine)?;
        Ok((stored.head, document))
    }

    pub(super) fn load_published(
        &self,
        place: &DocumentId,
        stored: &StoredDocument,
        engine: &dyn Engine,
    ) -> Result<Box<dyn MergeDocument>, Error> {
        let damaged = |source| Error::History { collection: place.collection, key: place.key.clone(), source };
        self.history(place, stored)?.load(engine).map_err(damaged)
    }

    /// A copy of the document as readers see it, to evaluate a write on.
    pub(super) fn scratch(&self, place: &DocumentId, engine: &dyn Engine) -> Result<Box<dyn MergeDocument>, Error> {
        // A document that was loaded with another version of its plugin would go on using that version.
        if let Some(scratch) = self.live.scratch(place).filter(|scratch| scratch.plugin() == engine.plugin()) {
            return Ok(scratch);
        }
        let (head, mut document) = self.published(place, engine)?;
        let epoch = head.map(|head| head.epoch);
        let waiting = self.pending_of(place)?;
        let (checked, rest) = waiting.split_at(up_to_last_creation(&waiting));
        let mut is_key_taken = false;
        for (pending, entry) in checked {
            self.merge_pending((&mut document, epoch), place, *pending, entry, &mut is_key_taken)?;
        }
        if self.is_held(place) || !merge_together(&mut document, epoch, rest)? {
            for (pending, entry) in rest {
                self.merge_pending((&mut document, epoch), place, *pending, entry, &mut is_key_taken)?;
            }
        }
        Ok(document)
    }

    /// Merges a pending change into a document, which is `None` or of an epoch. `is_key_taken` says whether the last
    /// create-only write has found another document. Then readers see one of the two, and no blend.
    fn merge_pending(
        &self,
        (document, present): (&mut Box<dyn MergeDocument>, Option<Epoch>),
        place: &DocumentId,
        pending: PendingChange,
        entry: &OutboxEntry,
        is_key_taken: &mut bool,
    ) -> Result<PendingMerge, Error> {
        if entry.is_placeholder() {
            return Ok(PendingMerge::Refused);
        }
        let merged = self.merge_change((&mut *document, present), place, pending, entry, is_key_taken)?;
        if merged != PendingMerge::Refused || pending.phase != PendingPhase::Waiting || entry.ties.transaction.is_none()
        {
            return Ok(merged);
        }
        if let Some(creation) = entry.lost_creation {
            // In another epoch, the document may contain the change.
            let is_certain = present.is_none() || present == Some(entry.change()?.epoch);
            return Ok(if is_certain { PendingMerge::Orphan(creation) } else { merged });
        }
        // Readers see the rest of its transaction until the verdict, so they must see this member too.
        if let Some(engine) = self.engines.get(&place.collection).filter(|_| entry.create_only && *is_key_taken) {
            (*document, *is_key_taken) = (engine.empty(), false);
            if document.merge(&entry.change()?.delta).is_ok() {
                return Ok(PendingMerge::Added);
            }
        }
        Ok(if self.reapply_for_view(place, document, entry)? { PendingMerge::Misfit } else { merged })
    }

    fn merge_change(
        &self,
        (document, present): (&mut Box<dyn MergeDocument>, Option<Epoch>),
        place: &DocumentId,
        pending: PendingChange,
        entry: &OutboxEntry,
        is_key_taken: &mut bool,
    ) -> Result<PendingMerge, Error> {
        let Change { delta, epoch, .. } = entry.change()?;
        if entry.create_only {
            let is_other_epoch = present.is_some_and(|present| present != epoch);
            let is_own = || match is_other_epoch {
                true => entry.covered || pending.phase == PendingPhase::Accepted,
                false => matches!(document.scratch().merge(&delta), Ok(false)),
            };
            *is_key_taken = document.view(Chooser::Lww).is_ok_and(|viewed| viewed.view.is_some()) && !is_own();
        }
        let may_reapply = !*is_key_taken && entry.lost_creation.is_none() && !entry.replaced;
        if self.waits_for_core(pending) {
            match self.has_restored(pending.slot.shard, place) {
                // The change will be reapplied once all of the restored core's content has arrived. Until then its
                // operation is evaluated for the view alone.
                true if may_reapply && self.reapply_for_view(place, document, entry)? => {
                    return Ok(PendingMerge::Added);
                }
                true => return Ok(PendingMerge::Refused),
                // The published document is still the lost core's. It contains each change whose delta is no longer
                // stored (see `Replica::keep`).
                false if delta.0.is_empty() => return Ok(PendingMerge::Had),
                false => {}
            }
        }
        if present.is_some_and(|present| present != epoch) || entry.ties.outdated.is_some() {
            return Ok(match pending.phase {
                // The core accepts only changes of the present epoch, so the document began the next one with this change.
                PendingPhase::Accepted => PendingMerge::Had,
                PendingPhase::Waiting if entry.covered => PendingMerge::Had,
                // The change will be reapplied when it is its turn. Until then this is done for the view alone.
                PendingPhase::Waiting if may_reapply && self.reapply_for_view(place, document, entry)? => {
                    PendingMerge::Added
                }
                PendingPhase::Waiting => PendingMerge::Refused,
            });
        }
        if entry.create_only && *is_key_taken {
            return Ok(PendingMerge::Refused);
        }
        match document.merge(&delta) {
            Ok(true) => Ok(PendingMerge::Added),
            Ok(false) => Ok(PendingMerge::Had),
            Err(engine::Error::Unavailable { .. }) => Ok(PendingMerge::NotNow),
            // The lost core had acknowledged the change. Its operation will be reapplied.
            Err(_) if entry.replayed => Ok(PendingMerge::Refused),
            // The change builds on the creation that has lost.
            Err(_) if !may_reapply => Ok(PendingMerge::Refused),
            Err(_) if entry.ties.transaction.is_some() => Ok(PendingMerge::Refused),
            // The document has left the selectors, with the history that the change builds on.
            Err(_) if present.is_none() && self.is_selected_by_content(place) => Ok(PendingMerge::Refused),
            Err(error) => {
                tracing::warn!(
                    collection = place.collection.get(), key = %place.key, position = pending.slot.position, %error,
                    "a pending change cannot be merged: readers do not see it"
                );
                Ok(PendingMerge::Refused)
            }
        }
    }

    /// The pending changes of a document with their rows, in order.
    pub(super) fn pending_of(&self, place: &DocumentId) -> Result<Vec<(PendingChange, OutboxEntry)>, Error> {
        self.outbox
            .of(place)
            .iter()
            .map(|pending| Ok((*pending, self.outbox.entry(&self.table, pending.slot)?)))
            .collect()
    }

    /// The view of a merged document under the collection's policy.
    pub(super) fn outcome(
        &self,
        collection: &Collection,
        key: &DocumentKey,
        document: &dyn MergeDocument,
    ) -> Result<EvaluatedView, engine::Error> {
        let input = (collection.id, key, self.known.catalog, collection.plugin, document.version());
        self.outcome_of(collection, key, &|chooser| match (chooser, document.json()) {
            // Until a delete is recorded, the version does not identify the view.
            (Chooser::Resolver(_) | Chooser::Document(..), Some(_)) if !document.has_overruled_delete() => {
                let bytes =
                    |assessed: &AssessedView| assessed.viewed.view.as_ref().map_or(0, |view| view.bytes().len());
                evaluate_once(&("view", &input), bytes, || document.assess(chooser))
            }
            _ => document.assess(chooser),
        })
    }

    /// The same for any version of a document. `view` computes the view of that version.
    pub(super) fn outcome_of(
        &self,
        collection: &Collection,
        key: &DocumentKey,
        view: &dyn Fn(Chooser<'_>) -> Result<AssessedView, engine::Error>,
    ) -> Result<EvaluatedView, engine::Error> {
        match self.decider(collection) {
            Decider::Missing(reason) => fall_back(view, reason),
            decider => {
                let AssessedView { viewed, waits, .. } = view(decider.chooser(key))?;
                Ok(EvaluatedView { viewed, waits, plugin: collection.plugin, unsettled: false })
            }
        }
    }

    /// Like [`Replica::outcome`], but always returns a view: in the built-in order if the plugin cannot run, or else
    /// the published one.
    pub(super) fn outcome_or_fallback(
        &self,
        collection: &Collection,
        key: &DocumentKey,
        document: &dyn MergeDocument,
        head: Option<&Head>,
    ) -> EvaluatedView {
        let refused = match self.outcome(collection, key, document) {
            Ok(outcome) => return outcome,
            Err(refused) => refused,
        };
        let unsettled = matches!(refused, engine::Error::Unavailable { .. });
        let built_in = if unsettled { document.view(Chooser::Lww) } else { Err(refused) };
        let viewed = built_in.unwrap_or_else(|error| Viewed {
            view: head.and_then(|head| head.view.clone()),
            conflicts: head.map_or(0, |head| head.conflicts.open()),
            fallback: Some(error.to_string()),
            failed: matches!(error, engine::Error::PluginFailed { .. }),
        });
        let reason = viewed.fallback.clone().or_else(|| unsettled.then(|| "the plugin cannot run here now".to_owned()));
        EvaluatedView { viewed: Viewed { fallback: reason, ..viewed }, waits: true, plugin: None, unsettled }
    }

    /// Computes the view of a document from its published state and its pending changes, and stages its row. Pending changes
    /// that the published state contains become covered.
    pub(super) fn update_view(
        &mut self,
        collection: &Collection,
        place: &DocumentId,
        mut stored: StoredDocument,
        mut document: Box<dyn MergeDocument>,
    ) -> Result<(), Error> {
        if stored.is_erased() {
            return Ok(());
        }
        // A document with unsent changes keeps its view until all of a restored core's content has arrived. Then the
        // changes are reapplied, and the view is computed again.
        let is_held = self.is_held(place);
        if is_held && stored.provisional.is_some() {
            self.put_document(place, stored);
            return Ok(());
        }
        self.changed.insert(place.clone());
        let epoch = stored.head.as_ref().map(|head| head.epoch);
        let (mut adds, mut tried, mut is_key_taken) = (false, false, false);
        let mut waiting = self.pending_of(place)?.into_iter();
        let unconditional = waiting.len() - up_to_last_creation(waiting.as_slice());
        while let Some((pending, entry)) = waiting.next() {
            let merged = self.merge_pending((&mut document, epoch), place, pending, &entry, &mut is_key_taken)?;
            let is_guess = match merged {
                PendingMerge::Added => false,
                PendingMerge::Had => self.may_be_of_copy(document.as_ref(), place, pending, &entry),
                _ => entry.ties.transaction.is_some() && !entry.is_placeholder(),
            };
            if is_guess {
                self.note_guessed_view(place);
            }
            match merged {
                PendingMerge::Added => {
                    adds = true;
                    // The core publishes pending changes in their order, so it seldom has one behind the first that is
                    // missing. The others are therefore merged in one step. A change that the core does have is found
                    // when its document comes again.
                    if !is_held
                        && waiting.len() <= unconditional
                        && !std::mem::replace(&mut tried, true)
                        && merge_together(&mut document, epoch, waiting.as_slice())?
                    {
                        break;
                    }
                }
                PendingMerge::Had => self.mark_covered(place, pending)?,
                // The plugin cannot run. The view lacks this change until it is computed again.
                PendingMerge::NotNow => adds = true,
                PendingMerge::Misfit => {
                    adds = true;
                    self.mark_misfit(place, pending.slot, entry);
                }
                PendingMerge::Orphan(creation) => self.strand_orphan(pending.slot, entry, creation)?,
                PendingMerge::Refused => {}
            }
        }
        self.stale.remove(place);
        self.unsettled.remove(place);
        if adds || is_held {
            let outcome = self.outcome_or_fallback(collection, &place.key, document.as_ref(), stored.head.as_ref());
            self.put_provisional(place, stored, document.version(), outcome);
        } else {
            stored.provisional = None;
            self.put_document(place, stored);
        }
        self.live.refresh(place, document);
        Ok(())
    }

    /// Stages a document with a new provisional view. `seen` is the version of the merge document.
    pub(super) fn put_provisional(
        &mut self,
        place: &DocumentId,
        mut stored: StoredDocument,
        seen: Version,
        outcome: EvaluatedView,
    ) -> Provisional {
        let EvaluatedView { viewed: Viewed { view, conflicts, fallback, .. }, waits, plugin, unsettled } = outcome;
        let conflicts = ConflictCount::new(conflicts, waits);
        self.changed.insert(place.clone());
        let base = stored.head.as_ref().map(|head| head.version);
        let provisional = Provisional { base, view, plugin, conflicts, fallback, seen, unsettled };
        stored.provisional = Some(provisional.clone());
        self.put_document(place, stored);
        if unsettled {
            self.unsettled.insert(place.clone());
        }
        provisional
    }

    /// The published state contains this change. An accepted change is then no longer pending; a waiting one stays in
    /// the outbox until its verdict.
    pub(super) fn mark_covered(&mut self, place: &DocumentId, pending: PendingChange) -> Result<(), Error> {
        match pending.phase {
            PendingPhase::Accepted => self.keep(place, pending.slot)?,
            // While a restored core is copied, the published state may still be the lost core's.
            PendingPhase::Waiting if !self.is_returning(pending.slot.shard) => {
                self.outbox.set_state(&mut self.table, place, pending, true);
            }
            PendingPhase::Waiting => {}
        }
        Ok(())
    }

    pub(super) fn is_returning(&self, shard: ShardId) -> bool {
        self.shards.get(&shard).is_some_and(|shard| shard.standing.returning)
    }

    /// Whether a pending change will be reapplied once all of a restored core's content has arrived.
    fn waits_for_core(&self, pending: PendingChange) -> bool {
        pending.phase == PendingPhase::Waiting && self.is_returning(pending.slot.shard)
    }

    /// Whether a document has such a change.
    pub(super) fn is_held(&self, place: &DocumentId) -> bool {
        self.outbox.of(place).iter().any(|pending| self.waits_for_core(*pending))
    }

    /// Whether the published state of a document is already the restored core's. The copy follows the order of
    /// collections and keys.
    fn has_restored(&self, shard: ShardId, place: &DocumentId) -> bool {
        let standing = self.shards.get(&shard).map(|shard| &shard.standing);
        match standing.map(|standing| &standing.cursor.position) {
            Some(Position::Copy { after: (collection, key), .. }) => {
                (place.collection, &place.key) <= (*collection, key)
            }
            Some(Position::Start) | None => false,
            Some(Position::Feed { .. }) => true,
        }
    }

    /// Computes the view of a document again from its rows, after its pending changes or its policy changed.
    pub(super) fn rebuild(&mut self, place: &DocumentId) -> Result<(), Error> {
        self.live.forget(place);
        // Readers see a withheld document as the core has it, whatever is pending.
        if self.withheld.contains_key(place) {
            return Ok(());
        }
        let known = self.known.clone();
        let Some(collection) = known.by_id(place.collection) else { return Ok(()) };
        let Some(engine) = self.engines.get(&place.collection).cloned() else { return Ok(()) };
        let stored = self.stored(place)?;
        let document = self.load_published(place, &stored, engine.as_ref())?;
        self.update_view(collection, place, stored, document)
    }
}

/// The view in the built-in order. The reason is reported only if the plugin had a conflict to decide.
fn fall_back(
    view: &dyn Fn(Chooser<'_>) -> Result<AssessedView, engine::Error>,
    reason: String,
) -> Result<EvaluatedView, engine::Error> {
    let viewed = view(Chooser::Lww)?.viewed;
    let open = viewed.conflicts > 0;
    Ok(EvaluatedView {
        viewed: Viewed { fallback: open.then_some(reason), ..viewed },
        waits: open,
        plugin: None,
        unsettled: open,
    })
}

/// The result of merging a pending change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PendingMerge {
    Added,
    Had,
    /// The plugin cannot run here now.
    NotNow,
    /// A member of a transaction cannot be merged. Its operation was applied for the view alone.
    Misfit,
    /// A member of a transaction edits the document of the stranded creation at this position.
    Orphan(u64),
    /// The change cannot be merged: it builds on a refused one, or another copy of this folder has used its number. The
    /// core's verdict will follow.
    Refused,
}

/// The number of changes up to the last create-only write. They are merged one by one, to check each condition.
fn up_to_last_creation(pending: &[(PendingChange, OutboxEntry)]) -> usize {
    pending.iter().rposition(|(_, entry)| entry.create_only).map_or(0, |last| last + 1)
}

/// Merges pending changes in one step, since each merge costs as much as the document is large. If that fails, or if a
/// change is outdated or not of the document's epoch, returns `false` and leaves the document unchanged.
fn merge_together(
    document: &mut Box<dyn MergeDocument>,
    present: Option<Epoch>,
    waiting: &[(PendingChange, OutboxEntry)],
) -> Result<bool, Error> {
    let changes = waiting.iter().map(|(_, entry)| Ok(entry.change()?)).collect::<Result<Vec<_>, Error>>()?;
    if changes.is_empty() {
        return Ok(true);
    }
    if waiting.iter().any(|(_, entry)| entry.ties.outdated.is_some())
        || changes.iter().any(|change| present.is_some_and(|present| present != change.epoch))
    {
        return Ok(false);
    }
    let deltas: Vec<_> = changes.into_iter().map(|change| change.delta).collect();
    let mut together = document.scratch();
    let merged = together.merge_all(&deltas).is_ok();
    if merged {
        *document = together;
    }
    Ok(merged)
}

pub(super) fn object(
    view: Option<&View>,
) -> Result<Option<serde_json::Map<String, serde_json::Value>>, skerry_model::document::Error> {
    view.map(View::object).transpose()
}

fn json_engine(collection: &Collection) -> Option<Arc<dyn Engine>> {
    let template = collection.template.as_ref().map(View::object).transpose();
    let engine = template.map_err(engine::Error::from).and_then(|template| {
        let text = collection.text.clone();
        JsonEngine::new(JsonSettings { template, text })
    });
    let log = |error: &engine::Error| {
        tracing::error!(
            collection = %collection.name, %error,
            "the settings of a collection cannot be read: its documents are read-only here"
        );
    };
    engine.inspect_err(log).ok().map(|engine| Arc::new(engine) as Arc<dyn Engine>)
}
