//! Messages about the deployment of plugins.

use serde::{Deserialize, Serialize};
use skerry_model::plugin::Laws;
use skerry_model::{CatalogVersion, NodeId, PluginDigest};

/// The result of a successful deployment of a plugin.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Deployment {
    /// The version that is now active.
    pub digest: PluginDigest,
    /// The version that was active before.
    pub replaced: Option<PluginDigest>,
    /// Nodes that have stored and compiled the new version.
    pub staged_on: Vec<NodeId>,
    pub laws: Laws,
    /// The catalog version that contains the deployment.
    pub catalog: CatalogVersion,
}
