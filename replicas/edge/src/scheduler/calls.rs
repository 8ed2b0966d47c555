//! Memoizes the calls that a step makes to plugins, so that the same step can run again without them. Plugins are
//! deterministic, so a memoized result is the result of a new call.
//!
//! Engines and cached documents keep their plugin, and threads share them. So the results belong to the thread that runs
//! the step, and not to the plugin.

use std::any::Any;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Map, Value};
use skerry_model::document::View;
use skerry_model::policy::{
    ConflictSet, DocumentConflict, DocumentDecision, DocumentResolver, MergePolicy, OperationContext, PluginError,
    Resolution, Resolver, Subtraction, Wants,
};
use skerry_model::rule::{JudgedWrite, WriteRule};
use skerry_model::{PluginDigest, Writer, cbor};

use crate::limits::MEMOIZED_BYTES_MAX;
use crate::replica::{Answer, Resolvers};

thread_local! {
    static RESULTS: RefCell<Option<CallResults>> = const { RefCell::new(None) };
}

#[derive(Default)]
pub(super) struct CallResults {
    /// By a hash of the plugin, the function and the arguments.
    results: BTreeMap<[u8; 32], Box<dyn Any + Send>>,
    bytes: usize,
    /// The results of [`evaluate_once`], and their memory. They must not take the room of the calls.
    evaluations: BTreeMap<[u8; 32], Box<dyn Any + Send>>,
    evaluation_bytes: usize,
    is_dry_run: bool,
    /// How often a plugin has really run.
    pub(super) calls: u64,
    /// For each shard, the first sequence number of the step in its dry run, and now. Other documents have used the
    /// numbers between them. A plugin only needs numbers that rise for each document, so the earlier result is valid.
    pub(super) renumbered: Vec<(u64, u64)>,
}

impl CallResults {
    pub(super) fn during_dry_run<T>(&mut self, step: impl FnOnce() -> T) -> T {
        self.is_dry_run = true;
        let outcome = self.during(step);
        self.is_dry_run = false;
        outcome
    }

    /// Runs `step`. Its calls are answered from these results, or added to them.
    pub(super) fn during<T>(&mut self, step: impl FnOnce() -> T) -> T {
        struct TakeBack<'a>(&'a mut CallResults);
        impl Drop for TakeBack<'_> {
            fn drop(&mut self) {
                *self.0 = RESULTS.take().unwrap_or_default();
            }
        }
        RESULTS.set(Some(std::mem::take(self)));
        let _also_after_a_panic = TakeBack(self);
        step()
    }
}

#[cfg(test)]
pub(crate) fn is_dry_run() -> bool {
    RESULTS.with_borrow(|known| known.as_ref().is_some_and(|known| known.is_dry_run))
}

/// Runs `evaluate`, unless a dry run of this step has done so with the same `input`, which must determine the result.
pub(crate) fn evaluate_once<T: Clone + Send + 'static, E>(
    input: &impl Serialize,
    memory_bytes: impl FnOnce(&T) -> usize,
    evaluate: impl FnOnce() -> Result<T, E>,
) -> Result<T, E> {
    if RESULTS.with_borrow(|known| known.as_ref().is_none_or(|known| !known.is_dry_run && known.evaluations.is_empty()))
    {
        return evaluate();
    }
    let key: [u8; 32] = blake3::hash(&cbor::encode(input)).into();
    if let Some(result) = RESULTS.with_borrow(|known| known.as_ref()?.evaluations.get(&key)?.downcast_ref().cloned()) {
        return Ok(result);
    }
    let result = evaluate()?;
    RESULTS.with_borrow_mut(|known| {
        if let Some(known) =
            known.as_mut().filter(|known| known.is_dry_run && known.evaluation_bytes < MEMOIZED_BYTES_MAX)
        {
            known.evaluation_bytes += memory_bytes(&result);
            known.evaluations.insert(key, Box::new(result.clone()));
        }
    });
    Ok(result)
}

/// A plugin, or a provider of plugins, that uses the [`CallResults`] of the calling thread.
pub(crate) struct Memoized<P: ?Sized> {
    inner: Arc<P>,
    /// The runtime profile, on which results depend too.
    profile: Arc<str>,
}

impl Memoized<dyn Resolvers> {
    pub(crate) fn new(inner: Arc<dyn Resolvers>) -> Self {
        Self { inner, profile: Arc::default() }
    }
}

impl<P: ?Sized> Memoized<P> {
    fn key(&self, input: &impl Serialize) -> [u8; 32] {
        blake3::hash(&cbor::encode(&(&*self.profile, input))).into()
    }

    fn find<T: Clone + 'static>(key: &[u8; 32]) -> Option<Result<T, PluginError>> {
        RESULTS.with_borrow(|known| known.as_ref()?.results.get(key)?.downcast_ref().cloned())
    }

    fn call<T: Clone + Serialize + Send + 'static>(
        &self,
        input: &impl Serialize,
        call: impl FnOnce() -> Result<T, PluginError>,
    ) -> Result<T, PluginError> {
        let key = self.key(input);
        if let Some(result) = Self::find(&key) {
            return result;
        }
        let result = call();
        RESULTS.with_borrow_mut(|known| {
            let Some(known) = known else { return };
            known.calls += 1;
            if known.bytes < MEMOIZED_BYTES_MAX {
                known.bytes += key.len() + size_of_val(&result) + cbor::encode(&result.as_ref().ok()).len();
                known.results.insert(key, Box::new(result.clone()));
            }
        });
        result
    }
}

impl Resolvers for Memoized<dyn Resolvers> {
    fn resolver(
        &self,
        digest: PluginDigest,
        component: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn Resolver>, String> {
        Ok(Arc::new(Memoized { inner: self.inner.resolver(digest, component)?, profile: Arc::clone(&self.profile) }))
    }

    fn merge_policy(
        &self,
        digest: PluginDigest,
        component: &dyn Fn() -> Option<Bytes>,
    ) -> Result<Arc<dyn MergePolicy>, String> {
        Ok(Arc::new(Memoized {
            inner: self.inner.merge_policy(digest, component)?,
            profile: Arc::clone(&self.profile),
        }))
    }

    fn for_profile(&self, profile: &str) -> Option<Arc<dyn Resolvers>> {
        Some(Arc::new(Self { inner: self.inner.for_profile(profile)?, profile: profile.into() }))
    }

    fn accepts(&self, digest: PluginDigest, component: &[u8]) -> bool {
        self.inner.accepts(digest, component)
    }

    fn check_write(&self, schema: &View, before: Option<&View>, after: Option<&View>) -> Answer<bool> {
        self.inner.check_write(schema, before, after)
    }
}

impl Resolver for Memoized<dyn Resolver> {
    fn digest(&self) -> PluginDigest {
        self.inner.digest()
    }

    fn wants(&self) -> &Wants {
        self.inner.wants()
    }

    fn resolve(&self, conflicts: &ConflictSet) -> Result<Resolution, PluginError> {
        self.call(&(self.inner.digest(), "resolve", conflicts), || self.inner.resolve(conflicts))
    }

    fn documents(&self) -> Option<&dyn DocumentResolver> {
        self.inner.documents()?;
        Some(self)
    }

    fn rule(&self) -> Option<&dyn WriteRule> {
        self.inner.rule()?;
        Some(self)
    }
}

impl WriteRule for Memoized<dyn Resolver> {
    fn check(&self, write: &JudgedWrite) -> Result<(), PluginError> {
        let rule = self.inner.rule().expect("`rule` has checked it");
        self.call(&(self.inner.digest(), "check-write", write), || rule.check(write))
    }
}

impl DocumentResolver for Memoized<dyn Resolver> {
    fn version(&self) -> PluginDigest {
        self.inner.digest()
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(self.decide(conflict)?.document)
    }

    fn asks(&self) -> bool {
        self.inner.documents().is_some_and(DocumentResolver::asks)
    }

    fn decide(&self, conflict: &DocumentConflict) -> Result<DocumentDecision, PluginError> {
        let resolver = self.inner.documents().expect("`documents` has checked it");
        self.call(&(self.inner.digest(), "merge-documents", conflict), || resolver.decide(conflict))
    }
}

impl MergePolicy for Memoized<dyn MergePolicy> {
    fn digest(&self) -> Option<PluginDigest> {
        self.inner.digest()
    }

    fn state_version(&self) -> u32 {
        self.inner.state_version()
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        self.call(&(self.inner.digest(), "empty"), || self.inner.empty())
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let OperationContext { origin, incarnation, sequence, time_ms } = *context;
        let input =
            |sequence: u64| (self.inner.digest(), "apply", state, operation, origin, incarnation, sequence, time_ms);
        let renumbered = RESULTS.with_borrow(|known| Some(known.as_ref()?.renumbered.clone())).unwrap_or_default();
        renumbered
            .into_iter()
            .find_map(|(earlier, now)| Self::find(&self.key(&input(earlier + sequence.checked_sub(now)?))))
            .unwrap_or_else(|| self.call(&input(sequence), || self.inner.apply(state, operation, context)))
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        self.call(&(self.inner.digest(), "merge", a, b), || self.inner.merge(a, b))
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        self.call(&(self.inner.digest(), "view", state), || self.inner.view(state))
    }

    fn migrate(&self, from: u32, state: &Bytes) -> Result<Bytes, PluginError> {
        self.call(&(self.inner.digest(), "migrate", from, state), || self.inner.migrate(from, state))
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        self.call(&(self.inner.digest(), "delta", before, after), || self.inner.delta(before, after))
    }

    fn shares(&self, state: &Bytes) -> Result<Option<BTreeMap<String, u64>>, PluginError> {
        self.call(&(self.inner.digest(), "shares", state), || self.inner.shares(state))
    }

    // The others run no WebAssembly at an edge.

    fn renewed(&self, state: &Bytes, core: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        self.inner.renewed(state, core)
    }

    fn reclaim(&self, state: &Bytes, removed: &Writer, core: &Writer) -> Result<Bytes, PluginError> {
        self.inner.reclaim(state, removed, core)
    }

    fn check_pushed(&self, known: &Bytes, pushed: &Bytes, origin: &Writer) -> Result<(), String> {
        self.inner.check_pushed(known, pushed, origin)
    }

    fn subtraction(&self) -> Option<&dyn Subtraction> {
        self.inner.subtraction()
    }
}
