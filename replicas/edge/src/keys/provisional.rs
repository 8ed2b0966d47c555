//! The provisional view of a document with pending changes. Readers see it instead of the head. It is a part of the row
//! in `document.rs`, until no pending change adds anything to the head.

use serde::{Deserialize, Serialize};
use skerry_model::document::View;
use skerry_model::engine::Version;
use skerry_model::policy::ConflictCount;
use skerry_model::{PluginDigest, VersionId};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Provisional {
    /// The version of the head below; `None` if the core has not published the document.
    pub(crate) base: Option<VersionId>,
    /// `None` if the document is deleted.
    pub(crate) view: Option<View>,
    /// The plugin that computed the view.
    pub(crate) plugin: Option<PluginDigest>,
    pub(crate) conflicts: ConflictCount,
    /// Why the plugin did not decide, although it should have.
    pub(crate) fallback: Option<String>,
    /// The version of the merge document, pending changes included.
    pub(crate) seen: Version,
    /// Whether the plugin was missing or could not run, so that the view must be computed again.
    pub(crate) unsettled: bool,
}
