//! Compiles plugins to byte code for edges in JavaScript. A node does so on the first request, and keeps the result.

use std::sync::Arc;

use bytes::Bytes;
use quick_cache::sync::Cache;
use skerry_model::PluginDigest;
use skerry_model::bytecode::TARGET;
use skerry_model::problem::{Problem, ProblemKind};
use tokio::sync::Semaphore;

use super::PluginService;
use super::limits::BYTECODES_KEPT_MAX;
use crate::env::executor::compute_apart;

pub(super) struct Bytecodes {
    /// By runtime profile and digest.
    compiled: Cache<(String, PluginDigest), Result<Bytes, Problem>>,
    /// A node compiles one plugin at a time.
    turn: Arc<Semaphore>,
}

impl Default for Bytecodes {
    fn default() -> Self {
        Self { compiled: Cache::new(BYTECODES_KEPT_MAX), turn: Arc::new(Semaphore::new(1)) }
    }
}

impl PluginService {
    /// The encoded [byte code](skerry_model::bytecode) of a deployed version.
    pub async fn bytecode(&self, digest: PluginDigest, component: Bytes, target: &str) -> Result<Bytes, Problem> {
        if target != TARGET {
            let detail =
                format!("this core compiles plugins for {TARGET}, not for {target:.32}: use a package of its release");
            return Err(Problem::new(ProblemKind::Refused, detail));
        }
        let plugins = Arc::clone(self.documents.evaluator().plugins());
        let (kept, key) = (Arc::clone(&self.bytecodes), (plugins.profile(digest), digest));
        if let Some(compiled) = kept.compiled.get(&key) {
            return compiled;
        }
        let turn = Arc::clone(&kept.turn).acquire_owned().await;
        // The thread stores the result, so the work is not lost if the edge gives up waiting.
        let compile = move || {
            let _turn = turn;
            let compiled = kept.compiled.get(&key).unwrap_or_else(|| plugins.compile_bytecode(&key.0, &component));
            kept.compiled.insert(key, compiled.clone());
            compiled
        };
        let failed = || Problem::new(ProblemKind::Internal, "the plugin could not be compiled to byte code");
        compute_apart(self.node.executor(), compile).await.ok_or_else(failed)?
    }
}
