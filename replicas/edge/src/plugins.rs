//! Compiles the plugins for the replica, from components that the edge has fetched and stored.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use parking_lot::Mutex;
use skerry_model::PluginDigest;
use skerry_model::policy::{MergePolicy, Resolver};
use skerry_runtime::{Backend, CompiledPlugin, Error, Plugins, Runtime, RuntimeProfile};

use crate::builder::PluginBackend;
use crate::limits::PLUGIN_FAILURES_MAX;
use crate::replica::Resolvers;

/// The compiled plugins of this process. Also remembers why a plugin cannot be compiled, since each attempt takes up to
/// seconds.
#[derive(Debug, Clone)]
struct CompiledPlugins {
    /// Started for the first plugin, so that an edge without plugins spends no memory on it.
    plugins: Arc<OnceLock<Plugins>>,
    backend: Backend,
    profile: String,
    failures: Arc<Mutex<BTreeMap<(String, PluginDigest), String>>>,
}

/// Prepares the runtime for plugins.
pub(crate) fn start(backend: PluginBackend) -> Arc<dyn Resolvers> {
    let backend = match backend {
        PluginBackend::Native => Backend::Native,
        PluginBackend::Pulley => Backend::Pulley,
    };
    let profile = RuntimeProfile::newest().name;
    Arc::new(CompiledPlugins { plugins: Arc::default(), backend, profile, failures: Arc::default() })
}

impl Resolvers for CompiledPlugins {
    fn resolver(
        &self,
        digest: PluginDigest,
        component: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn Resolver>, String> {
        self.compiled(digest, component)?.resolver()
    }

    fn merge_policy(
        &self,
        digest: PluginDigest,
        component: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String> {
        self.compiled(digest, component)?.merge_policy()
    }

    fn for_profile(&self, profile: &str) -> Option<Arc<dyn Resolvers>> {
        Some(Arc::new(Self { profile: profile.to_owned(), ..self.clone() }))
    }
}

impl CompiledPlugins {
    fn plugins(&self) -> Result<&Plugins, Error> {
        if let Some(plugins) = self.plugins.get() {
            return Ok(plugins);
        }
        let runtime = Runtime::with_backend(RuntimeProfile::newest(), self.backend)?;
        Ok(self.plugins.get_or_init(|| Plugins::new(runtime)))
    }

    fn compiled(&self, digest: PluginDigest, component: &dyn Fn() -> Option<Bytes>) -> Result<CompiledPlugin, String> {
        let key = (self.profile.clone(), digest);
        if let Some(reason) = self.failures.lock().get(&key) {
            return Err(reason.clone());
        }
        match self.plugins().and_then(|plugins| plugins.get_under(&self.profile, digest, component)) {
            Ok(plugin) => Ok(plugin),
            Err(Error::NotStored { .. }) => Err("has not been fetched yet".to_owned()),
            Err(Error::Host { reason }) => Err(format!("cannot run here now: {reason}")),
            Err(error @ (Error::UnknownProfile { .. } | Error::Thread(_))) => Err(format!("cannot run here: {error}")),
            Err(error) => {
                let reason = format!("does not compile here: {error}");
                let mut failures = self.failures.lock();
                if failures.len() >= PLUGIN_FAILURES_MAX {
                    failures.pop_first();
                }
                failures.insert(key, reason.clone());
                Err(reason)
            }
        }
    }
}
