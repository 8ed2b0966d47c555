//! Completes a document that the feed has brought as an [echo](skerry_channel::echo) of this edge's own changes.

use skerry_channel::echo::{Echo, digest};
use skerry_channel::message::Document;
use skerry_model::document::View;
use skerry_model::engine::Delta;

use super::{Error, PendingChange, Replica};

/// The pending changes of a document. Each is read when it is first needed, and only once.
pub(super) struct PendingDeltas {
    all: Vec<PendingChange>,
    read: Vec<PendingDelta>,
}

pub(super) struct PendingDelta {
    pub(super) pending: PendingChange,
    pub(super) delta: Delta,
    pub(super) awaits_rebase: bool,
    pub(super) is_covered: bool,
}

impl PendingDeltas {
    pub(super) fn new(all: Vec<PendingChange>) -> Self {
        Self { all, read: Vec::new() }
    }

    pub(super) fn get(&mut self, replica: &Replica, at: usize) -> Result<Option<&PendingDelta>, Error> {
        for &pending in self.all.iter().take(at + 1).skip(self.read.len()) {
            let entry = replica.outbox.entry(&replica.table, pending.slot)?;
            let delta = entry.change()?.delta;
            let awaits_rebase = entry.replayed || entry.ties.outdated.is_some();
            self.read.push(PendingDelta { pending, delta, awaits_rebase, is_covered: entry.covered });
        }
        Ok(self.read.get(at))
    }
}

impl Replica {
    /// The document with the content that its echo leaves out. `None` if the pending changes lack some of it: another copy
    /// of this folder has written it, or the core has corrected it. `shown` is the provisional view.
    pub(super) fn complete_echo(
        &self,
        pending: &mut PendingDeltas,
        document: &Document,
        echo: &Echo,
        shown: Option<&View>,
    ) -> Result<Option<Document>, Error> {
        let mut whole = Document { echo: None, ..document.clone() };
        let Some(merge) = &mut whole.merge else { return Ok(None) };
        let mut missing = echo.deltas.as_slice();
        for at in 0.. {
            let [next, rest @ ..] = missing else { break };
            let Some(PendingDelta { delta, .. }) = pending.get(self, at)? else { break };
            if digest(&delta.0) == *next {
                merge.deltas.push(delta.clone());
                missing = rest;
            }
        }
        if let Some(wanted) = echo.view {
            let is_wanted = |view: &View| digest(view.bytes()) == wanted;
            let created =
                || Some(self.engines.get(&document.collection)?.first_linked_version(merge.deltas.last()?)?.view);
            let Some(view) = shown.cloned().filter(is_wanted).or_else(|| created().filter(is_wanted)) else {
                return Ok(None);
            };
            whole.view = Some(view);
        }
        Ok(missing.is_empty().then_some(whole))
    }
}
