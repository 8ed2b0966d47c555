//! A compiled merge policy. Each call runs in a new instance, and the size of each result is checked.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use bytes::Bytes;
use serde_json::{Map, Value};
use skerry_model::document;
use skerry_model::policy::{MergePolicy, OperationContext, PluginError};
use skerry_model::{PluginDigest, Writer};
use wasmtime::Store;
use wasmtime::component::Component;

use crate::bindings;
use crate::calls::Calls;
use crate::engine::Runtime;
use crate::error::{Error, Failure, beginning};
use crate::instance::{Limiter, call, too_much};
use crate::limits::{EXAMPLES_MAX, REASON_BYTES_MAX};

/// The function that a merge policy may export since version 1.1 of the contract.
const DELTA: &str = "delta";
/// The function that a merge policy may export since version 1.2, together with `reclaim`.
const SHARES: &str = "shares";

/// A merge policy that any number of threads may call at the same time.
pub struct CompiledPolicy {
    digest: PluginDigest,
    state_version: u32,
    runtime: Runtime,
    instance: bindings::MergePolicyPre<Limiter>,
    /// The same component, if it exports `delta`.
    with_delta: Option<bindings::MergePolicyWithDeltaPre<Limiter>>,
    /// The same component, if it exports `shares`.
    with_shares: Option<bindings::MergePolicyWithSharesPre<Limiter>>,
    /// Whether the empty state has shares. The SDK exports `shares` for every policy, and most need no further call.
    has_shares: OnceLock<bool>,
    calls: Calls,
}

impl Runtime {
    pub(crate) fn policy_of(&self, digest: PluginDigest, compiled: &Component) -> Result<CompiledPolicy, Error> {
        let unlike = |error: wasmtime::Error| Error::World { reason: format!("{error:#}") };
        let instance = self.linker().instantiate_pre(compiled).map_err(unlike)?;
        let exports = |name| compiled.component_type().get_export(compiled.engine(), name).is_some();
        let with_delta = exports(DELTA).then(|| bindings::MergePolicyWithDeltaPre::new(instance.clone()));
        let with_delta = with_delta.transpose().map_err(unlike)?;
        let with_shares = exports(SHARES).then(|| bindings::MergePolicyWithSharesPre::new(instance.clone()));
        let with_shares = with_shares.transpose().map_err(unlike)?;
        let instance = bindings::MergePolicyPre::new(instance).map_err(unlike)?;
        let output_bytes = self.profile.output_bytes;
        let version = call(
            self,
            output_bytes,
            |store| instance.instantiate(store),
            |policy, store| policy.call_state_version(store),
        );
        let (state_version, _) = version.map_err(|failure| failure.of("state-version"))?;
        if state_version == 0 {
            return Err(Error::StateVersion);
        }
        let (runtime, calls) = (self.clone(), Calls::default());
        Ok(CompiledPolicy {
            digest,
            state_version,
            runtime,
            instance,
            with_delta,
            with_shares,
            has_shares: OnceLock::new(),
            calls,
        })
    }
}

impl CompiledPolicy {
    #[must_use]
    pub fn plugin(&self) -> PluginDigest {
        self.digest
    }

    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    /// Operations that the policy accepts, on the empty state and one after another.
    ///
    /// # Errors
    /// [`PluginError`].
    pub fn examples(&self) -> Result<Vec<Value>, PluginError> {
        let examples = self.run(0, self.runtime.profile.output_bytes, |policy, store| policy.call_examples(store))?;
        if examples.is_empty() || examples.len() > EXAMPLES_MAX {
            let found = examples.len();
            return Err(self.breach(format!("examples() gives {found} operations, it must give 1 to {EXAMPLES_MAX}")));
        }
        let value = |text: &String| {
            serde_json::from_str(text).map_err(|error| self.breach(format!("an example is not JSON: {error}")))
        };
        examples.iter().map(value).collect()
    }

    /// Makes a call with `input_bytes` bytes of arguments, which may return `output_bytes` bytes.
    fn run<T>(
        &self,
        input_bytes: usize,
        output_bytes: usize,
        work: impl FnOnce(&bindings::MergePolicy, &mut Store<Limiter>) -> wasmtime::Result<T>,
    ) -> Result<T, PluginError> {
        self.run_in(input_bytes, output_bytes, |store| self.instance.instantiate(store), work, |_| None)
    }

    /// Makes a call that returns a state or the policy's error.
    fn run_fallible(
        &self,
        input_bytes: usize,
        work: impl FnOnce(&bindings::MergePolicy, &mut Store<Limiter>) -> wasmtime::Result<Result<Vec<u8>, String>>,
    ) -> Result<Bytes, PluginError> {
        let instantiate = |store: &mut Store<Limiter>| self.instance.instantiate(store);
        let reported = |answer: &Result<Vec<u8>, String>| Failure::reported(answer.as_ref().err()?);
        let answer = self.run_in(input_bytes, self.state_bytes(), instantiate, work, reported)?;
        self.state(answer.map_err(|words| self.refused(&words))?)
    }

    fn run_in<I, T>(
        &self,
        input_bytes: usize,
        output_bytes: usize,
        instantiate: impl FnOnce(&mut Store<Limiter>) -> wasmtime::Result<I>,
        work: impl FnOnce(&I, &mut Store<Limiter>) -> wasmtime::Result<T>,
        reported: impl FnOnce(&T) -> Option<Failure>,
    ) -> Result<T, PluginError> {
        let max = self.runtime.profile.input_bytes.max(2 * self.runtime.profile.state_bytes);
        let outcome = if input_bytes > max {
            Err(Failure::Plugin(format!("its input is {input_bytes} bytes, the limit is {max}")))
        } else {
            call(&self.runtime, output_bytes, instantiate, work)
        };
        let outcome = outcome.and_then(|(answer, fuel)| reported(&answer).map_or(Ok((answer, fuel)), Err));
        let fuel = outcome.as_ref().map(|(_, fuel)| *fuel);
        [&self.calls, &*self.runtime.calls].into_iter().for_each(|calls| calls.count(fuel));
        outcome.map(|(answer, _)| answer).map_err(|failure| failure.by(self.digest))
    }

    fn breach(&self, reason: String) -> PluginError {
        PluginError::Plugin { digest: self.digest, reason }
    }

    /// Checks the size of a state that the policy returned.
    fn state(&self, bytes: Vec<u8>) -> Result<Bytes, PluginError> {
        let max = self.runtime.profile.state_bytes;
        if bytes.len() > max { Err(self.breach(too_much(max))) } else { Ok(bytes.into()) }
    }

    /// An error that the policy returned, for the client that sent the operation.
    fn refused(&self, words: &str) -> PluginError {
        PluginError::Refused { reason: beginning(words, REASON_BYTES_MAX).to_owned() }
    }

    fn state_bytes(&self) -> usize {
        self.runtime.profile.state_bytes
    }
}

impl MergePolicy for CompiledPolicy {
    fn digest(&self) -> Option<PluginDigest> {
        Some(self.digest)
    }

    fn state_version(&self) -> u32 {
        self.state_version
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        self.run(0, self.state_bytes(), |policy, store| policy.call_empty(store)).and_then(|state| self.state(state))
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        let text = serde_json_canonicalizer::to_string(operation);
        let text = text.map_err(|error| self.refused(&format!("the operation has no canonical JSON: {error}")))?;
        let context = bindings::Context {
            origin: context.origin.to_string(),
            incarnation: context.incarnation,
            sequence: context.sequence,
            time: context.time_ms,
        };
        self.run_fallible(state.len() + text.len(), |policy, store| policy.call_apply(store, state, &text, &context))
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        let merged = self.run(a.len() + b.len(), self.state_bytes(), |policy, store| policy.call_merge(store, a, b))?;
        self.state(merged)
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        let Some(instance) = &self.with_delta else { return Ok(None) };
        let input_bytes = before.len() + after.len();
        let instantiate = |store: &mut Store<Limiter>| instance.instantiate(store);
        let delta = self.run_in(
            input_bytes,
            self.state_bytes(),
            instantiate,
            |policy, store| policy.call_delta(store, before, after),
            |_| None,
        )?;
        delta.map(|delta| self.state(delta)).transpose()
    }

    fn shares(&self, state: &Bytes) -> Result<Option<BTreeMap<String, u64>>, PluginError> {
        let Some(instance) = &self.with_shares else { return Ok(None) };
        let shares = |state: &Bytes| {
            let instantiate = |store: &mut Store<Limiter>| instance.instantiate(store);
            self.run_in(
                state.len(),
                self.state_bytes(),
                instantiate,
                |policy, store| policy.call_shares(store, state),
                |_| None,
            )
        };
        if self.has_shares.get().is_none() {
            let found = shares(&self.empty()?)?.is_some();
            self.has_shares.get_or_init(|| found);
        }
        if self.has_shares.get() == Some(&false) {
            return Ok(None);
        }
        Ok(Some(shares(state)?.into_iter().flatten().collect()))
    }

    fn reclaim(&self, state: &Bytes, removed: &Writer, core: &Writer) -> Result<Bytes, PluginError> {
        let Some(instance) = &self.with_shares else { return Ok(state.clone()) };
        self.state(self.run_in(
            state.len(),
            self.state_bytes(),
            |store| instance.instantiate(store),
            |policy, store| policy.call_reclaim(store, state, removed.as_str(), core.as_str()),
            |_| None,
        )?)
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        let max = self.runtime.profile.output_bytes;
        let text = self.run(state.len(), max, |policy, store| policy.call_view(store, state))?;
        if text.len() > max {
            return Err(self.breach(too_much(max)));
        }
        document::parse(text.as_bytes()).map_err(|error| self.breach(format!("its view is no document: {error}")))
    }

    fn migrate(&self, from: u32, state: &Bytes) -> Result<Bytes, PluginError> {
        self.run_fallible(state.len(), |policy, store| policy.call_migrate(store, from, state))
    }
}

impl std::fmt::Debug for CompiledPolicy {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompiledPolicy")
            .field("digest", &self.digest)
            .field("state_version", &self.state_version)
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}
