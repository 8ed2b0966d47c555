//! Audits plugins: computes a sample of the core's published views again. A difference raises an alarm, but readers
//! keep the view that the core has published.

use skerry_channel::message::Collection;
use skerry_model::engine::MergeDocument;

use super::Replica;
use crate::keys::DocumentId;
use crate::keys::head::Head;
use crate::limits::AUDIT_ONE_IN;

/// The results of the audits since the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Audit {
    met: u64,
    /// How many published views came out differently here.
    pub(super) divergences: u64,
}

impl Replica {
    /// Whether to audit a published view: one in [`AUDIT_ONE_IN`] views that a plugin has decided.
    pub(super) fn audit_is_due(&mut self, collection: &Collection, head: &Head) -> bool {
        let plugin = head.plugin.filter(|digest| collection.plugin == Some(*digest));
        if head.view.is_none() || plugin.is_none_or(|digest| !self.components.contains(&digest)) {
            return false;
        }
        self.audit.met += 1;
        self.audit.met.is_multiple_of(AUDIT_ONE_IN)
    }

    /// Computes a published view again, and reports a difference.
    pub(super) fn audit(
        &mut self,
        collection: &Collection,
        place: &DocumentId,
        head: &Head,
        document: &dyn MergeDocument,
    ) {
        let Some(digest) = head.plugin else { return };
        // A view that cannot be computed here now proves nothing.
        let Ok(outcome) = self.outcome(collection, &place.key, document) else { return };
        let viewed = outcome.viewed;
        let agrees =
            viewed.view == head.view && viewed.fallback == head.fallback && viewed.conflicts == head.conflicts.open();
        if agrees || outcome.plugin != Some(digest) {
            return;
        }
        self.audit.divergences += 1;
        let input = document.conflicts().ok().map(|set| serde_json::json!({ "conflicts": set.conflicts }).to_string());
        let collection = &collection.name;
        tracing::error!(
            %collection, key = %place.key, %digest, input,
            "a plugin computed another view at this edge than in the core"
        );
    }
}
