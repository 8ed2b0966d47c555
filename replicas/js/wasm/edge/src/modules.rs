//! Plugins and schemas. Each runs in a module of its own, which the host loads when the catalog needs it.

mod plugin;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use skerry_api::tasks::{spawn, timeout};
use skerry_channel::message::FIRST_PROFILE;
use skerry_edge::replica::{Answer, Resolvers};
use skerry_edge::{Edge, View};
use skerry_js_calls::{Description, Loaded};
use skerry_model::PluginDigest;
use skerry_model::bytecode::Bytecode;
use skerry_model::policy::{MergePolicy, Resolver};
use wasm_bindgen::JsValue;

use self::plugin::{Plugin, PolicyPlugin, ResolverPlugin};
use crate::host::{SharedHost, message};
use crate::limits::{LOAD_WAIT_AT_START_MAX, LOAD_WAIT_MAX};
use crate::storage::{Setting, Storage};
use crate::unusable;

#[derive(Clone)]
pub(crate) struct Modules {
    shared: Arc<Shared>,
    profile: Arc<str>,
}

struct Shared {
    host: SharedHost,
    storage: Arc<Storage>,
    has_sandbox: AtomicBool,
    has_validator: AtomicBool,
    /// Whether writes have waited for the validator in vain. Later ones do not wait.
    lacks_validator: AtomicBool,
    /// Writes that wait for the validator keep their order.
    waiting: futures::lock::Mutex<()>,
    loaded: Mutex<BTreeMap<(Arc<str>, PluginDigest), Loaded>>,
}

impl Modules {
    /// Loads the sandbox if the database has plugins. Without it, they count as missing, and the next sync tries again.
    pub(crate) async fn open(host: SharedHost, storage: Arc<Storage>) -> Answer<Self> {
        let has_plugins = storage.setting::<bool>(Setting::HasPlugins).map_err(unusable)?.is_some();
        let shared = Shared {
            host,
            storage,
            has_sandbox: AtomicBool::new(false),
            has_validator: AtomicBool::new(false),
            lacks_validator: AtomicBool::new(false),
            waiting: Default::default(),
            loaded: Mutex::default(),
        };
        let modules = Self { shared: Arc::new(shared), profile: FIRST_PROFILE.into() };
        if has_plugins && !matches!(timeout(LOAD_WAIT_AT_START_MAX, modules.load_sandbox()).await, Ok(Ok(()))) {
            tracing::warn!("the module for plugins cannot be loaded: views do without them until the next sync");
        }
        Ok(modules)
    }

    pub(crate) async fn load_sandbox(&self) -> Result<(), String> {
        let Shared { host, storage, has_sandbox, .. } = &*self.shared;
        if has_sandbox.load(Ordering::Relaxed) {
            return Ok(());
        }
        let failed = |thrown| format!("the module for plugins cannot be loaded: {}", message(thrown));
        host.load("plugins").await.map_err(failed)?;
        if storage.setting::<bool>(Setting::HasPlugins).map_err(|error| error.to_string())?.is_none() {
            storage.set(Setting::HasPlugins, &true).map_err(|error| error.to_string())?;
        }
        has_sandbox.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Loads the validator as soon as a collection has a schema, so that the host has it before the edge goes offline.
    pub(crate) fn load_validator_when_needed(&self, edge: Edge) {
        let modules = self.clone();
        spawn(async move {
            let mut changes = futures::stream::select(edge.watch_status().map(drop), edge.watch_catalog());
            while changes.next().await.is_some() {
                modules.load_validator(&edge).await;
            }
        });
    }

    /// Called before a write. If the validator does not come in time, only the core checks.
    pub(crate) async fn wait_for_validator(&self, edge: &Edge) {
        let _turn = self.shared.waiting.lock().await;
        if !self.shared.lacks_validator.load(Ordering::Relaxed) {
            let is_ready = timeout(LOAD_WAIT_MAX, self.load_validator(edge)).await;
            self.shared.lacks_validator.store(!matches!(is_ready, Ok(true)), Ordering::Relaxed);
        }
    }

    /// Returns `false` if it is needed and cannot be loaded.
    async fn load_validator(&self, edge: &Edge) -> bool {
        let Shared { host, has_validator, .. } = &*self.shared;
        if has_validator.load(Ordering::Relaxed) || !edge.has_schemas() {
            return true;
        }
        let is_loaded = host.load("schemas").await.is_ok();
        has_validator.fetch_or(is_loaded, Ordering::Relaxed);
        is_loaded
    }

    fn load(
        &self,
        digest: PluginDigest,
        bytecode: &dyn Fn() -> Option<Bytes>,
    ) -> Result<(Plugin, Description), String> {
        let (host, key) = (&self.shared.host, (Arc::clone(&self.profile), digest));
        let known = self.shared.loaded.lock().get(&key).cloned();
        let loaded = match known {
            Some(loaded) => loaded,
            None => {
                let bytecode = bytecode().filter(|bytecode| self.accepts(digest, bytecode));
                let bytecode = bytecode.ok_or("has not been fetched yet")?;
                let loaded: Loaded = returned(host.load_plugin(&self.profile, &bytecode));
                self.shared.loaded.lock().insert(key, loaded.clone());
                loaded
            }
        };
        Ok((Plugin { host: host.clone(), profile: Arc::clone(&self.profile), digest }, loaded?))
    }
}

impl Resolvers for Modules {
    fn resolver(
        &self,
        digest: PluginDigest,
        bytecode: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn Resolver>, String> {
        match self.load(digest, bytecode)? {
            (plugin, Description::Resolver { wants, has_documents, asks, has_rule }) => {
                Ok(Arc::new(ResolverPlugin { plugin, wants, has_documents, asks, has_rule }))
            }
            (_, Description::MergePolicy { .. }) => Err("is a merge policy, not a resolver".to_owned()),
        }
    }

    fn merge_policy(
        &self,
        digest: PluginDigest,
        bytecode: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String> {
        match self.load(digest, bytecode)? {
            (plugin, Description::MergePolicy { state_version }) => {
                Ok(Arc::new(PolicyPlugin { plugin, state_version }))
            }
            (_, Description::Resolver { .. }) => Err("is a resolver, not a merge policy".to_owned()),
        }
    }

    fn for_profile(&self, profile: &str) -> Option<Arc<dyn Resolvers>> {
        Some(Arc::new(Self { profile: profile.into(), ..self.clone() }))
    }

    /// After an update of the package, the stored byte code may be for another wasmtime.
    fn accepts(&self, digest: PluginDigest, bytecode: &[u8]) -> bool {
        self.shared.has_sandbox.load(Ordering::Relaxed)
            && Bytecode::decode(bytecode).is_some_and(|bytecode| bytecode.digest == digest)
    }

    fn check_write(&self, schema: &View, before: Option<&View>, after: Option<&View>) -> Answer<bool> {
        if !self.shared.has_validator.load(Ordering::Relaxed) {
            return Ok(false);
        }
        let (before, after) = (before.map(View::to_string), after.map(View::to_string));
        returned(self.shared.host.check_write(&schema.to_string(), before, after))
    }
}

/// The result of a call to another module. A module that has trapped is unusable, so this one panics, and the worker restarts.
fn returned<T: DeserializeOwned>(json: Result<String, JsValue>) -> T {
    let json = json.map_err(message).expect("the other module does not trap");
    serde_json::from_str(&json).expect("both modules are of one build")
}
