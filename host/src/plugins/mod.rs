//! Plugins of a cluster: deployment, updates of views after a change of version, and the audit of their results.

pub mod audit;
mod deploy;
mod review;
mod trial;

use std::sync::Arc;

use tokio::sync::Semaphore;

use crate::documents::DocumentService;
use crate::node::Node;
use audit::{Audit, AuditOptions};

/// Manages the plugins of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct PluginService {
    node: Node,
    documents: DocumentService,
    audit: Arc<Audit>,
    /// Held while a plugin is checked, so that a node checks one at a time.
    trials: Arc<Semaphore>,
}

impl PluginService {
    pub(crate) fn new(node: Node, documents: DocumentService, audit: AuditOptions) -> Self {
        Self { node, documents, audit: Arc::new(Audit::new(audit)), trials: Arc::new(Semaphore::new(1)) }
    }
}
