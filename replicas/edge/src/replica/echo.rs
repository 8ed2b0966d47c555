//! Completes a document that the feed has brought as an [echo](skerry_channel::echo) of this edge's own changes.

use skerry_channel::echo::{Echo, digest};
use skerry_channel::message::Document;
use skerry_model::document::View;

use super::{Error, Replica};
use crate::keys::DocumentId;

impl Replica {
    /// The document with the content that its echo leaves out. `None` if the pending changes lack some of it: another copy
    /// of this folder has written it, or the core has corrected it. `shown` is the provisional view.
    pub(super) fn complete_echo(
        &self,
        place: &DocumentId,
        document: &Document,
        echo: &Echo,
        shown: Option<&View>,
    ) -> Result<Option<Document>, Error> {
        let mut whole = Document { echo: None, ..document.clone() };
        let Some(merge) = &mut whole.merge else { return Ok(None) };
        let mut missing = echo.deltas.as_slice();
        for pending in self.outbox.of(place) {
            let [next, rest @ ..] = missing else { break };
            let delta = self.outbox.entry(&self.table, pending.slot)?.change()?.delta;
            if digest(&delta.0) == *next {
                merge.deltas.push(delta);
                missing = rest;
            }
        }
        if let Some(wanted) = echo.view {
            let is_wanted = |view: &View| digest(view.bytes()) == wanted;
            let created =
                || Some(self.engines.get(&place.collection)?.first_linked_version(merge.deltas.last()?)?.view);
            let Some(view) = shown.cloned().filter(is_wanted).or_else(|| created().filter(is_wanted)) else {
                return Ok(None);
            };
            whole.view = Some(view);
        }
        Ok(missing.is_empty().then_some(whole))
    }
}
