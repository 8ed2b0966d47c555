//! Lets a busy document in memory take the changes of the feed. Otherwise each pull would load its whole history, index it and
//! save it again. Anything unusual takes the ordinary way through `install.rs`.

use skerry_channel::message::{Collection, Document, MergeState};
use skerry_model::engine::json::JsonDocument;
use skerry_model::engine::{self, Engine, MergeDocument, Version};

use super::echo::PendingDeltas;
use super::stored::StoredDocument;
use super::{Error, PendingChange, Replica};
use crate::keys::DocumentId;
use crate::keys::head::Head;
use crate::keys::history::History;
use crate::keys::provisional::Provisional;
use crate::limits::{DELTAS_APART_MAX, LIVE_DELTAS_APART_MAX};
use crate::scheduler::evaluate_once;

pub(super) struct AdvancedDocument {
    /// The published state with the pending changes.
    document: JsonDocument,
    /// The history of the published state.
    pub(super) history: History,
    /// Whether `history` is the stored one with more deltas.
    only_adds: bool,
    /// Pending changes that the published state now contains.
    covered: Vec<PendingChange>,
    /// Whether other pending changes still add to it.
    is_provisional: bool,
}

impl Replica {
    /// `None` unless the document in memory is exactly the stored one with all its pending changes, and the feed continues that.
    pub(super) fn try_advance(
        &self,
        place: &DocumentId,
        arrived: &Document,
        (stored, pending): (&StoredDocument, &mut PendingDeltas),
        engine: &dyn Engine,
    ) -> Result<Option<AdvancedDocument>, Error> {
        let Some(MergeState { saved: None, deltas, seen: Some(published), .. }) = &arrived.merge else {
            return Ok(None);
        };
        let Some(live) = self.live_continuing(place, stored, arrived) else { return Ok(None) };
        let input = ("merge", place.collection, &place.key, live.version(), deltas);
        let merged = evaluate_once(&input, JsonDocument::memory_bytes, || {
            let mut next = live.clone();
            next.merge_all(deltas).map(|_| next)
        });
        let Some(document) = merged.ok().filter(|it| it.includes(published) && !it.has_overruled_delete()) else {
            return Ok(None);
        };
        let (history, is_provisional) =
            (self.history(place, stored)?.with_deltas(deltas), document.version() != *published);
        let (mut covered, mut stays) = (Vec::new(), false);
        for at in 0.. {
            let Some(change) = pending.get(self, at)? else { break };
            let is_merged = live.left_by(&change.delta).is_some_and(|left| live.includes(&left));
            if change.awaits_rebase || !is_merged || self.is_returning(change.pending.slot.shard) {
                return Ok(None);
            }
            if !is_provisional || change.is_covered || history.has_unmerged(&change.delta) {
                covered.push(change.pending);
            } else {
                stays = true;
            }
        }
        let only_adds = !history.is_longer_than(arrived.plugin.map_or(DELTAS_APART_MAX, |_| LIVE_DELTAS_APART_MAX));
        let history = match (only_adds, is_provisional) {
            _ if stays != is_provisional => None,
            (true, _) => Some(history),
            (false, false) => Some(History::of(&document)),
            (false, true) => saved(place, &history, published, engine),
        };
        Ok(history.map(|history| AdvancedDocument { document, history, only_adds, covered, is_provisional }))
    }

    fn live_continuing(&self, place: &DocumentId, stored: &StoredDocument, arrived: &Document) -> Option<JsonDocument> {
        let head = stored.head.as_ref().filter(|head| head.epoch == arrived.epoch && head.view.is_some())?;
        let shown = stored.provisional.as_ref().map_or(head.seen.as_ref(), |provisional| Some(&provisional.seen))?;
        let is_ordinary = arrived.view.is_some()
            && arrived.withheld.is_none()
            && !self.stale.contains(place)
            && !self.withheld.contains_key(place);
        let live = self
            .live
            .scratch(place)
            .filter(|live| is_ordinary && live.version() == *shown && !live.has_overruled_delete())?;
        live.json().cloned()
    }

    pub(super) fn install_advanced(
        &mut self,
        collection: &Collection,
        place: &DocumentId,
        (mut stored, head): (StoredDocument, Head),
        AdvancedDocument { document, history, only_adds, covered, is_provisional }: AdvancedDocument,
    ) -> Result<(), Error> {
        covered.into_iter().try_for_each(|pending| self.mark_covered(place, pending))?;
        let (base, version) = (Some(head.version), document.version());
        let is_current = |shown: &Provisional| is_provisional && shown.seen == version && shown.fallback.is_none();
        stored.provisional = stored.provisional.take().filter(is_current).map(|shown| Provisional { base, ..shown });
        self.set_published(place, &mut stored, head, history, only_adds);
        self.unsettled.remove(place);
        if is_provisional && stored.provisional.is_none() {
            let outcome = self.outcome_or_fallback(collection, &place.key, &document, stored.head.as_ref());
            self.put_provisional(place, stored, version, outcome);
        } else {
            self.put_document(place, stored);
            self.changed.insert(place.clone());
        }
        self.live.refresh(place, Box::new(document));
        Ok(())
    }
}

/// A history without unmerged deltas. `None` if it does not lead to the `published` version.
fn saved(place: &DocumentId, history: &History, published: &Version, engine: &dyn Engine) -> Option<History> {
    let bytes =
        |history: &Option<History>| history.iter().flat_map(|it| &it.saved).map(|saved| saved.document.len()).sum();
    let save = || {
        let document = history.load(engine)?;
        Ok::<_, engine::Error>((document.version() == *published).then(|| History::of(document.as_ref())))
    };
    evaluate_once(&("save", place.collection, &place.key, published), bytes, save).ok()?
}
