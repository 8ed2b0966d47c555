//! A plugin in the other module, behind the traits of the merge engines.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use skerry_js_calls::{Call, Request, Response};
use skerry_model::PluginDigest;
use skerry_model::policy::{
    ConflictSet, DocumentConflict, DocumentDecision, DocumentResolver, MergePolicy, OperationContext, PluginError,
    Resolution, Resolver, Wants,
};
use skerry_model::rule::{JudgedWrite, WriteRule};

use super::returned;
use crate::host::SharedHost;

pub(super) struct Plugin {
    pub(super) host: SharedHost,
    pub(super) profile: Arc<str>,
    pub(super) digest: PluginDigest,
}

impl Plugin {
    fn call<T: DeserializeOwned>(&self, call: Call<'_>) -> Result<T, PluginError> {
        let request = Request { profile: Cow::Borrowed(&self.profile), digest: self.digest, call };
        let request = serde_json::to_string(&request).expect("plain data serializes");
        returned::<Response<T>>(self.host.call_plugin(&request)).result
    }
}

pub(super) struct ResolverPlugin {
    pub(super) plugin: Plugin,
    pub(super) wants: Wants,
    pub(super) has_documents: bool,
    pub(super) asks: bool,
    pub(super) has_rule: bool,
}

impl Resolver for ResolverPlugin {
    fn digest(&self) -> PluginDigest {
        self.plugin.digest
    }

    fn wants(&self) -> &Wants {
        &self.wants
    }

    fn resolve(&self, conflicts: &ConflictSet) -> Result<Resolution, PluginError> {
        self.plugin.call(Call::Resolve(Cow::Borrowed(conflicts)))
    }

    fn documents(&self) -> Option<&dyn DocumentResolver> {
        self.has_documents.then_some(self)
    }

    fn rule(&self) -> Option<&dyn WriteRule> {
        self.has_rule.then_some(self)
    }
}

impl WriteRule for ResolverPlugin {
    fn check(&self, write: &JudgedWrite) -> Result<(), PluginError> {
        let mut write = Box::new(write.clone());
        let documents = [write.before.take(), write.after.take()].map(|view| view.map(|view| view.to_string()));
        self.plugin.call(Call::CheckWrite(write, documents))
    }
}

impl DocumentResolver for ResolverPlugin {
    fn version(&self) -> PluginDigest {
        self.plugin.digest
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        self.asks
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        self.plugin.call(Call::ResolveDocument(Box::new(conflict.clone())))
    }
}

pub(super) struct PolicyPlugin {
    pub(super) plugin: Plugin,
    pub(super) state_version: u32,
}

/// Only the core reclaims shares.
impl MergePolicy for PolicyPlugin {
    fn digest(&self) -> Option<PluginDigest> {
        Some(self.plugin.digest)
    }

    fn state_version(&self) -> u32 {
        self.state_version
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        self.plugin.call(Call::Empty)
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let OperationContext { origin, incarnation, sequence, time_ms } = *context;
        let (state, operation, origin) = (state.clone(), Cow::Borrowed(operation), origin.clone());
        self.plugin.call(Call::Apply { state, operation, origin, incarnation, sequence, time_ms })
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        self.plugin.call(Call::Merge(a.clone(), b.clone()))
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        self.plugin.call(Call::View(state.clone()))
    }

    fn migrate(&self, from: u32, state: &Bytes) -> Result<Bytes, PluginError> {
        self.plugin.call(Call::Migrate(from, state.clone()))
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        self.plugin.call(Call::Delta(before.clone(), after.clone()))
    }

    fn shares(&self, state: &Bytes) -> Result<Option<BTreeMap<String, u64>>, PluginError> {
        self.plugin.call(Call::Shares(state.clone()))
    }
}
