//! The newest version of a document that the core has published here. Readers see its view as long as no pending change
//! adds anything to it. It is a part of the row in `document.rs`.

use serde::{Deserialize, Serialize};
use skerry_model::document::View;
use skerry_model::engine::Version;
use skerry_model::policy::ConflictCount;
use skerry_model::{Epoch, PluginDigest, VersionId};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) epoch: Epoch,
    pub(crate) version: VersionId,
    /// `None` if the document is deleted.
    pub(crate) view: Option<View>,
    /// The plugin that computed the view.
    pub(crate) plugin: Option<PluginDigest>,
    pub(crate) conflicts: ConflictCount,
    /// Why the plugin did not decide, although it should have.
    pub(crate) fallback: Option<String>,
    /// The version of the merge document; `None` if the document is strict.
    pub(crate) seen: Option<Version>,
}
