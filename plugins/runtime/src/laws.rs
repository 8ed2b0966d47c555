//! The law check of a component. Every call runs on both back ends, Cranelift and Pulley. They must return the same
//! result and use the same fuel. Fuel also decides whether a plugin is too slow, so a busy machine comes to the same
//! verdict as an idle one.

use std::cell::Cell;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skerry_guest::laws::{
    DocumentSubject, Effort, Failed, Finding, PolicyExamples, PolicySubject, Report, ResolverSubject, RuleSubject,
    Stopped, check_document_resolver, check_policy, check_resolver, check_write_rule,
};
use skerry_guest::{self as guest, Context};
use skerry_model::document::View;
use skerry_model::policy::{
    self, ConflictSet, DocumentConflict, DocumentResolver, MergePolicy, OperationContext, PluginError, Resolver, World,
};
use skerry_model::rule::{JudgedWrite, WriteRule as _};
use skerry_model::{PluginDigest, Writer};

use crate::calls::Calls;
use crate::component::CompiledPlugin;
use crate::engine::Runtime;
use crate::error::Error;
use crate::examples::EmbeddedExamples;
use crate::limits::{LAW_FUEL_CALLS, LAW_FUEL_CASES, LAW_OVERTIME_MS_MAX};
use crate::policy::CompiledPolicy;
use crate::profile::RuntimeProfile;
use crate::resolver::CompiledResolver;

/// Why a component must not be deployed.
#[derive(Debug, thiserror::Error)]
pub enum Refused {
    /// It does not compile under the profile, or a function that describes it failed.
    #[error(transparent)]
    Component(#[from] Error),
    #[error("{0}")]
    Law(Box<Finding>),
    #[error("the law check used up its fuel after only {cases} cases ({seconds} s): the plugin is too slow")]
    TooSlow { cases: u32, seconds: u64 },
    /// This host could not run the check. The component itself may be fine.
    #[error("the law check cannot run here now: {0}")]
    Host(String),
}

/// The result of a law check that found no fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CheckedPlugin {
    pub digest: PluginDigest,
    pub world: World,
    /// The version of a merge policy's state encoding; `None` for a resolver.
    pub state_version: Option<u32>,
    /// The name of the runtime profile.
    pub profile: String,
    #[serde(flatten)]
    pub report: Report,
    /// Fuel of the most expensive call that returned a result or an error.
    pub fuel_most: u64,
    pub fuel_limit: u64,
}

/// Live data for generating cases, in addition to the plugin's own examples.
#[derive(Debug, Default)]
pub struct Samples {
    /// Conflicts of live documents, for a resolver.
    pub conflicts: Vec<ConflictSet>,
    /// Conflicts of live documents, for a document resolver.
    pub documents: Vec<DocumentConflict>,
    /// States of live documents, for a merge policy. They are in the encoding of `before`, if that is set.
    pub states: Vec<Bytes>,
    /// The active component of a merge policy, if its states have another encoding.
    pub before: Option<Bytes>,
}

/// A component, compiled for both back ends.
#[derive(Debug, Clone)]
pub struct Candidate {
    native: CompiledPlugin,
    pulley: CompiledPlugin,
    examples: EmbeddedExamples,
}

impl Candidate {
    /// The plugin as compiled by Cranelift.
    #[must_use]
    pub fn plugin(&self) -> &CompiledPlugin {
        &self.native
    }
}

/// Checks components under one profile.
#[derive(Debug, Clone)]
pub struct LawChecker {
    native: Runtime,
    pulley: Runtime,
}

impl LawChecker {
    /// # Errors
    /// The profile does not fit this build, or the system cannot start a thread.
    pub fn new(profile: &RuntimeProfile) -> Result<Self, Error> {
        let native = Runtime::new(profile.clone())?;
        Ok(Self { native, pulley: Runtime::for_comparison(profile.clone())? })
    }

    /// Compiles a component for both back ends in parallel. A component with a JavaScript engine takes more than a
    /// second on each.
    ///
    /// # Errors
    /// [`Error`].
    pub fn compile(&self, component: &[u8]) -> Result<Candidate, Error> {
        std::thread::scope(|scope| {
            let pulley = scope.spawn(|| self.pulley.compile(component));
            let native = self.native.compile(component)?;
            let panicked = |_| Error::Invalid { reason: "compiling it for Pulley panicked".to_owned() };
            Ok(Candidate {
                native,
                pulley: pulley.join().map_err(panicked)??,
                examples: EmbeddedExamples::of(component),
            })
        })
    }

    /// Compiles a component and runs the law check.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn check(&self, component: &[u8], samples: &Samples, effort: Effort) -> Result<CheckedPlugin, Refused> {
        self.try_on(self.compile(component)?, samples, effort)
    }

    /// Runs the law check on the samples and on the examples inside the component. It takes one or more seconds.
    ///
    /// # Errors
    /// [`Refused`].
    pub fn try_on(&self, candidate: Candidate, samples: &Samples, effort: Effort) -> Result<CheckedPlugin, Refused> {
        let Candidate { native, pulley, mut examples } = candidate;
        examples.conflicts.extend(samples.conflicts.iter().cloned());
        examples.documents.extend(samples.documents.iter().cloned());
        let began = Instant::now();
        let calls = LAW_FUEL_CALLS * u64::from(effort.cases.div_ceil(LAW_FUEL_CASES).max(1));
        let budget = Budget {
            fuel: self.native.profile().fuel.saturating_mul(calls),
            alarm: began + effort.time + Duration::from_millis(LAW_OVERTIME_MS_MAX),
        };
        let (digest, world, state_version) = (native.digest(), native.world(), native.state_version());
        let (report, fuel_most) = match (native, pulley) {
            (CompiledPlugin::Resolver(native), CompiledPlugin::Resolver(pulley)) => {
                let both = BothBackends::new(native, pulley, budget);
                (both.check_worlds(&examples, effort), both.fuel_most.get())
            }
            (CompiledPlugin::MergePolicy(native), CompiledPlugin::MergePolicy(pulley)) => {
                let both = BothBackends::new(native, pulley, budget);
                let before = samples.before.as_deref().map(|component| self.before(component, budget)).transpose()?;
                let examples = PolicyExamples {
                    states: samples.states.iter().map(|state| state.to_vec()).collect(),
                    before: before.as_ref().map(|before| before as &dyn PolicySubject),
                };
                (check_policy(&both, &examples, effort), both.fuel_most.get())
            }
            _ => return Err(Error::World { reason: "the back ends see different worlds".to_owned() }.into()),
        };
        let report = report.map_err(|stopped| match stopped {
            Stopped::Broken(finding) => Refused::Law(finding),
            Stopped::Unavailable(reason) => Refused::Host(reason),
            Stopped::TooSlow(cases) => Refused::TooSlow { cases, seconds: began.elapsed().as_secs() },
        })?;
        let (profile, fuel_limit) = (self.native.profile().name.clone(), self.native.profile().fuel);
        Ok(CheckedPlugin { digest, world, state_version, profile, report, fuel_most, fuel_limit })
    }

    fn before(&self, component: &[u8], budget: Budget) -> Result<BothBackends<CompiledPolicy>, Error> {
        let policy = |runtime: &Runtime| runtime.compile_policy(component).map(Arc::new);
        Ok(BothBackends::new(policy(&self.native)?, policy(&self.pulley)?, budget))
    }
}

/// The limits for all calls of a check.
#[derive(Clone, Copy)]
struct Budget {
    fuel: u64,
    /// Some work costs almost no fuel, so the host needs a time at which it gives up.
    alarm: Instant,
}

/// One plugin on both back ends.
struct BothBackends<P> {
    native: Arc<P>,
    pulley: Arc<P>,
    fuel_most: Cell<u64>,
    fuel_spent: Cell<u64>,
    budget: Budget,
}

trait Counted {
    fn counters(&self) -> &Calls;

    /// The fuel of all calls so far that returned a result or an error.
    fn fuel(&self) -> u64 {
        self.counters().fuel_with_errors()
    }
}

impl Counted for CompiledResolver {
    fn counters(&self) -> &Calls {
        self.calls()
    }
}

impl Counted for CompiledPolicy {
    fn counters(&self) -> &Calls {
        self.calls()
    }
}

impl<P: Counted> BothBackends<P> {
    fn new(native: Arc<P>, pulley: Arc<P>, budget: Budget) -> Self {
        Self { native, pulley, fuel_most: Cell::new(0), fuel_spent: Cell::new(0), budget }
    }

    /// Makes a call on both back ends and returns the result if both agree.
    fn ask<T: PartialEq>(&self, call: impl Fn(&P) -> Result<T, PluginError>) -> Result<T, Failed> {
        if Instant::now() > self.budget.alarm {
            return Err(Failed::Unavailable("this machine did not finish it in time: try again".to_owned()));
        }
        if self.fuel_spent.get() > self.budget.fuel {
            return Err(Failed::OutOfTime);
        }
        let before = (self.native.fuel(), self.pulley.fuel());
        let answers = (call(&self.native), call(&self.pulley));
        let fuel = (self.native.fuel() - before.0, self.pulley.fuel() - before.1);
        self.fuel_spent.set(self.fuel_spent.get() + fuel.0);
        match answers {
            (Err(error @ PluginError::Host { .. }), _) | (_, Err(error @ PluginError::Host { .. })) => {
                Err(failed(error))
            }
            (native, pulley) if native != pulley => {
                Err(Failed::Different("Cranelift and Pulley gave different answers".to_owned()))
            }
            _ if fuel.0 != fuel.1 => {
                let (native, pulley) = fuel;
                Err(Failed::Different(format!("the call took {native} fuel on Cranelift and {pulley} on Pulley")))
            }
            (answer, _) => {
                self.fuel_most.set(self.fuel_most.get().max(fuel.0));
                answer.map_err(failed)
            }
        }
    }
}

fn failed(error: PluginError) -> Failed {
    match error {
        PluginError::Refused { reason } => Failed::Refused(reason),
        PluginError::Plugin { reason, .. } => Failed::Broken(reason),
        PluginError::Host { reason, .. } => Failed::Unavailable(reason),
    }
}

impl BothBackends<CompiledResolver> {
    /// Checks each world that the component exports. If it has a resolver, the report is about that.
    fn check_worlds(&self, samples: &EmbeddedExamples, mut effort: Effort) -> Result<Report, Stopped> {
        if self.native.rule().is_some() {
            let examples: Vec<_> = samples.writes.iter().map(guest_write).collect();
            if !self.native.resolves_fields() && self.native.documents().is_none() {
                return check_write_rule(self, &examples, effort);
            }
            effort.time /= 2;
            check_write_rule(self, &examples, effort)?;
            self.fuel_spent.set(0);
        }
        self.check_resolvers(samples, effort)
    }

    /// The report is about the world that this release calls.
    fn check_resolvers(&self, samples: &EmbeddedExamples, effort: Effort) -> Result<Report, Stopped> {
        let check_fields = |effort| {
            let examples: Vec<_> = samples.conflicts.iter().map(|set| handed(self.native.wants(), set)).collect();
            check_resolver(self, &examples, effort)
        };
        if self.native.documents().is_none() {
            return check_fields(effort);
        }
        let mut effort = effort;
        if self.native.resolves_fields() {
            effort.time /= 2;
            check_fields(effort)?;
            self.fuel_spent.set(0);
        }
        let examples: Vec<_> = samples.documents.iter().cloned().map(guest_document_conflict).collect();
        check_document_resolver(self, &examples, effort)
    }
}

impl DocumentSubject for BothBackends<CompiledResolver> {
    fn merge(&self, conflict: &guest::DocumentConflict) -> Result<Option<guest::Document>, Failed> {
        let conflict = model_document_conflict(conflict.clone());
        Ok(self.ask(|resolver| resolver.decide(&conflict))?.document)
    }
}

impl RuleSubject for BothBackends<CompiledResolver> {
    fn check(&self, write: &guest::Write) -> Result<(), Failed> {
        let guest::Write { key, before, after, writer, roles, is_merge, .. } = write.clone();
        let view = |document: Option<_>| {
            document.as_ref().map(View::of).transpose().map_err(|error| Failed::Refused(error.to_string()))
        };
        let write = JudgedWrite { key, before: view(before)?, after: view(after)?, writer, roles, is_merge };
        self.ask(|rule| rule.check(&write))
    }
}

impl ResolverSubject for BothBackends<CompiledResolver> {
    fn wants(&self) -> guest::Wants {
        let policy::Wants { ancestor, paths } = self.native.wants().clone();
        guest::Wants { ancestor, paths }
    }

    fn resolve(&self, conflicts: &[guest::Conflict]) -> Result<guest::Resolution, Failed> {
        let conflicts = model_conflicts(conflicts);
        self.ask(|resolver| resolver.resolve(&conflicts)).map(guest_resolution)
    }
}

impl PolicySubject for BothBackends<CompiledPolicy> {
    fn state_version(&self) -> u32 {
        self.native.state_version()
    }

    fn empty(&self) -> Result<Vec<u8>, Failed> {
        self.ask(|policy| policy.empty()).map(Into::into)
    }

    fn apply(&self, state: &[u8], operation: &Value, context: &Context) -> Result<Vec<u8>, Failed> {
        let origin: Writer = context.origin.parse().map_err(|error| Failed::Broken(format!("{error}")))?;
        let Context { incarnation, sequence, time, .. } = *context;
        let context = OperationContext { origin: &origin, incarnation, sequence, time_ms: time };
        let state = Bytes::copy_from_slice(state);
        self.ask(|policy| policy.apply(&state, operation, &context)).map(Into::into)
    }

    fn merge(&self, a: &[u8], b: &[u8]) -> Result<Vec<u8>, Failed> {
        let (a, b) = (Bytes::copy_from_slice(a), Bytes::copy_from_slice(b));
        self.ask(|policy| policy.merge(&a, &b)).map(Into::into)
    }

    fn view(&self, state: &[u8]) -> Result<Value, Failed> {
        let state = Bytes::copy_from_slice(state);
        self.ask(|policy| policy.view(&state)).map(Value::Object)
    }

    fn migrate(&self, from: u32, state: &[u8]) -> Result<Vec<u8>, Failed> {
        let state = Bytes::copy_from_slice(state);
        self.ask(|policy| policy.migrate(from, &state)).map(Into::into)
    }

    fn delta(&self, before: &[u8], after: &[u8]) -> Result<Option<Vec<u8>>, Failed> {
        let (before, after) = (Bytes::copy_from_slice(before), Bytes::copy_from_slice(after));
        Ok(self.ask(|policy| policy.delta(&before, &after))?.map(Into::into))
    }

    fn examples(&self) -> Result<Vec<Value>, Failed> {
        self.ask(CompiledPolicy::examples)
    }
}

/// Those conflicts of a document that a resolver has asked for, with or without their ancestors.
#[must_use]
pub fn handed(wants: &policy::Wants, set: &ConflictSet) -> Vec<guest::Conflict> {
    let mut conflicts = guest_conflicts(set);
    conflicts.retain(|conflict| wants.covers(&conflict.path));
    if !wants.ancestor {
        conflicts.iter_mut().for_each(|conflict| conflict.ancestor = None);
    }
    conflicts
}

/// Converts conflicts into the types of the guest SDK.
#[must_use]
pub fn guest_conflicts(set: &ConflictSet) -> Vec<guest::Conflict> {
    let candidate = |candidate: &policy::Candidate| {
        let policy::Candidate { value, origin, sequence, time } = candidate.clone();
        guest::Candidate { value, origin, sequence, time }
    };
    let conflict = |conflict: &policy::Conflict| guest::Conflict {
        path: conflict.path.clone(),
        ancestor: conflict.ancestor.clone(),
        candidates: conflict.candidates.iter().map(candidate).collect(),
    };
    set.conflicts.iter().map(conflict).collect()
}

/// Converts conflicts into the types of `skerry-model`.
#[must_use]
pub fn model_conflicts(conflicts: &[guest::Conflict]) -> ConflictSet {
    let candidate = |candidate: &guest::Candidate| {
        let guest::Candidate { value, origin, sequence, time } = candidate.clone();
        policy::Candidate { value, origin, sequence, time }
    };
    let conflict = |conflict: &guest::Conflict| policy::Conflict {
        path: conflict.path.clone(),
        ancestor: conflict.ancestor.clone(),
        candidates: conflict.candidates.iter().map(candidate).collect(),
    };
    ConflictSet { conflicts: conflicts.iter().map(conflict).collect() }
}

/// Converts a resolution into the types of the guest SDK.
#[must_use]
pub fn guest_resolution(resolution: policy::Resolution) -> guest::Resolution {
    let choice = |choice| match choice {
        policy::Choice::Candidate(at) => guest::Choice::Candidate(at),
        policy::Choice::Value(value) => guest::Choice::Value(value),
        policy::Choice::Remove => guest::Choice::Remove,
    };
    let note = |(name, value)| guest::Note { name, value };
    guest::Resolution {
        choices: resolution.choices.into_iter().map(choice).collect(),
        notes: resolution.notes.into_iter().map(note).collect(),
    }
}

fn guest_write(write: &JudgedWrite) -> guest::Write {
    let [before, after] = [&write.before, &write.after].map(|view| view.as_ref().and_then(|view| view.object().ok()));
    let mut handed = guest::Write::new(&write.key, before.into(), after.into()).by(&write.writer, &write.roles);
    handed.is_merge = write.is_merge;
    handed
}

fn guest_document_conflict(conflict: DocumentConflict) -> guest::DocumentConflict {
    let write = |policy::FieldWrite { path, origin, time }| guest::FieldWrite { path, origin, time };
    let side = |policy::Side { value, origin, time, fields }| {
        let fields = fields.into_iter().map(write).collect();
        guest::Side { value, origin, time, fields }
    };
    let DocumentConflict { key, base, current, incoming, merged } = conflict;
    guest::DocumentConflict { key, base, current: side(current), incoming: side(incoming), merged }
}

fn model_document_conflict(conflict: guest::DocumentConflict) -> DocumentConflict {
    let write = |guest::FieldWrite { path, origin, time }| policy::FieldWrite { path, origin, time };
    let side = |guest::Side { value, origin, time, fields }| {
        let fields = fields.into_iter().map(write).collect();
        policy::Side { value, origin, time, fields }
    };
    let guest::DocumentConflict { key, base, current, incoming, merged } = conflict;
    DocumentConflict { key, base, current: side(current), incoming: side(incoming), merged }
}
