//! Plugins of a cluster: deployment, updates of views after a change of version, and the audit of their results.
//!
//! # The path of a plugin
//!
//! 1. `PluginService::deploy` runs `LawChecker` (`plugins/runtime/src/laws.rs`) on the leader of shard 0, with cases made from live
//!    documents and from the examples inside the component.
//! 2. Shard 0 logs the component in chunks. Once a quorum has compiled it, one catalog step activates it.
//! 3. `review_views` (`review.rs`) writes a new version of each document whose view changes. `watch_plugins` rolls back a plugin that
//!    fails on too many documents, unless it is a write rule: bad input must not restore a laxer one.
//! 4. On followers, `audit.rs` recomputes a sample of the views, and reports differences.
//! 5. A replay raises the resolver's questions. The first write that has seen both sides records them in its annotation, and only an answer
//!    closes one (`replicas/model/src/engine/json/questions.rs`).
//! 6. Annotations also name the versions whose decisions a change builds on (`replicas/model/src/engine/json/reliance.rs`). After a
//!    rollback, the review decides automatic settlements again, and `affected.rs` lists the documents that it cannot repair.

mod affected;
pub mod audit;
mod bytecode;
mod deploy;
pub mod limits;
mod recorder;
mod review;
mod rules;
mod trial;

use std::sync::Arc;

use skerry_model::Scn;
use tokio::sync::Semaphore;

use crate::documents::DocumentService;
use crate::node::{Node, Shard};
use crate::shard::format::Format;
use crate::shard::keys::catalog::format_reached_at;
use crate::shard::read;
use audit::{Audit, AuditOptions};
use bytecode::Bytecodes;

/// Manages the plugins of a cluster. Cheap to clone.
#[derive(Clone)]
pub struct PluginService {
    node: Node,
    documents: DocumentService,
    audit: Arc<Audit>,
    /// Held while a plugin is checked, so that a node checks one at a time.
    trials: Arc<Semaphore>,
    bytecodes: Arc<Bytecodes>,
}

impl PluginService {
    pub fn new(node: Node, documents: DocumentService, audit: AuditOptions) -> Self {
        Self {
            node,
            documents,
            audit: Arc::new(Audit::new(audit)),
            trials: Arc::new(Semaphore::new(1)),
            bytecodes: Arc::default(),
        }
    }
}

/// The SCN after which all views of a shard are computed by replay. `None` while an older release can still lead the shard.
/// Such a release gives a resolver other inputs, so its views can differ.
fn replays_since(shard: &Shard) -> Option<Scn> {
    if shard.state.catalog().format < Format::RESOLVERS {
        return None;
    }
    let found = format_reached_at::<read::Error>(&shard.state.store(), Format::RESOLVERS);
    found.inspect_err(|error| tracing::error!(%error, "the steps of the catalog cannot be read")).ok()?
}
