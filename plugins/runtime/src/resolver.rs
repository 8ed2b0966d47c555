//! A compiled resolver. It receives values as canonical JSON text, and everything that it returns is checked.

mod documents;
mod rule;

use std::collections::BTreeSet;

use serde_json::Value;
use skerry_model::PluginDigest;
use skerry_model::document;
use skerry_model::limits::CONFLICTS_MAX;
use skerry_model::policy::{
    Candidate, Choice, Conflict, ConflictSet, DocumentResolver, PluginError, Resolution, Resolver, Wants,
};
use skerry_model::rule::WriteRule;
use wasmtime::component::Component;

pub use self::documents::DocumentOutcome;
use crate::bindings;
use crate::calls::Calls;
use crate::component::{OF_A_DOCUMENT_RESOLVER, OF_A_RESOLVER, OF_A_RULE, OF_AN_ASKING_RESOLVER};
use crate::engine::Runtime;
use crate::error::{Error, Failure, beginning};
use crate::instance::{Limiter, call, too_much};
use crate::limits::{NOTE_NAME_BYTES_MAX, NOTES_MAX, PATH_BYTES_MAX, PATHS_MAX, REASON_BYTES_MAX};

/// A resolver that any number of threads may call at the same time. Its component exports at least one of the worlds
/// `resolver`, `document-resolver` and `write-rule`.
pub struct CompiledResolver {
    digest: PluginDigest,
    wants: Wants,
    runtime: Runtime,
    fields: Option<bindings::ResolverPre<Limiter>>,
    documents: Option<bindings::DocumentResolverPre<Limiter>>,
    questions: Option<bindings::QuestionsPre<Limiter>>,
    rule: Option<bindings::WriteRulePre<Limiter>>,
    calls: Calls,
}

/// The result of a call.
#[derive(Debug, Clone, PartialEq)]
pub struct ResolverOutcome {
    pub resolution: Resolution,
    /// The fuel of the call. It is the same on every replica with the same profile.
    pub fuel: u64,
}

impl Runtime {
    pub(crate) fn resolver_of(&self, digest: PluginDigest, compiled: &Component) -> Result<CompiledResolver, Error> {
        let unlike = |error: wasmtime::Error| Error::World { reason: format!("{error:#}") };
        let instance = self.linker().instantiate_pre(compiled).map_err(unlike)?;
        let exports = |name| compiled.component_type().get_export(compiled.engine(), name).is_some();
        let documents = exports(OF_A_DOCUMENT_RESOLVER).then(|| bindings::DocumentResolverPre::new(instance.clone()));
        let documents = documents.transpose().map_err(unlike)?;
        let questions = exports(OF_AN_ASKING_RESOLVER).then(|| bindings::QuestionsPre::new(instance.clone()));
        let questions = questions.transpose().map_err(unlike)?;
        if questions.is_some() && documents.is_none() {
            return Err(Error::World {
                reason: format!("it exports `{OF_AN_ASKING_RESOLVER}` without `{OF_A_DOCUMENT_RESOLVER}`"),
            });
        }
        let rule = exports(OF_A_RULE).then(|| bindings::WriteRulePre::new(instance.clone()));
        let rule = rule.transpose().map_err(unlike)?;
        let needs_fields = documents.is_none() && rule.is_none();
        let fields = (needs_fields || exports(OF_A_RESOLVER)).then(|| bindings::ResolverPre::new(instance));
        let fields = fields.transpose().map_err(unlike)?;
        let wants = fields.as_ref().map(|instance| self.describe(instance)).transpose()?.unwrap_or_default();
        Ok(CompiledResolver {
            digest,
            wants,
            runtime: self.clone(),
            fields,
            documents,
            questions,
            rule,
            calls: Calls::default(),
        })
    }

    fn describe(&self, instance: &bindings::ResolverPre<Limiter>) -> Result<Wants, Error> {
        let output_bytes = self.profile.output_bytes;
        let described = call(
            self,
            output_bytes,
            |store| instance.instantiate(store),
            |resolver, store| resolver.call_describe(store),
        );
        checked_wants(described.map_err(|failure| failure.of("describe"))?.0)
    }
}

impl CompiledResolver {
    /// Decides the conflicts of one document.
    ///
    /// # Errors
    /// [`PluginError`].
    pub fn call(&self, conflicts: &ConflictSet) -> Result<ResolverOutcome, PluginError> {
        if conflicts.conflicts.is_empty() {
            return Ok(ResolverOutcome { resolution: Resolution { choices: Vec::new(), notes: Vec::new() }, fuel: 0 });
        }
        let Some(instance) = &self.fields else {
            let reason = match self.documents {
                Some(_) => "it is a document resolver: it merges whole documents, not conflicts of single fields",
                None => "it is a write rule: it decides no conflicts",
            };
            return Err(PluginError::Refused { reason: reason.to_owned() });
        };
        self.counted(self.call_unchecked(instance, conflicts), |outcome| outcome.fuel)
    }

    /// Whether the component exports the world `resolver`. Without it, releases that do not know document resolvers
    /// cannot run the component.
    #[must_use]
    pub fn resolves_fields(&self) -> bool {
        self.fields.is_some()
    }

    /// The meaning of an error that the resolver returned after it had used this fuel.
    fn undecided(&self, words: &str, fuel: u64) -> Failure {
        self.calls.count_error_fuel(fuel);
        let refused = || Failure::Refused(format!("it decides nothing: {}", beginning(words, REASON_BYTES_MAX)));
        Failure::reported(words).unwrap_or_else(refused)
    }

    fn counted<T>(&self, outcome: Result<T, Failure>, fuel: impl FnOnce(&T) -> u64) -> Result<T, PluginError> {
        let fuel = outcome.as_ref().map(fuel);
        [&self.calls, &*self.runtime.calls].into_iter().for_each(|calls| calls.count(fuel));
        outcome.map_err(|failure| failure.by(self.digest))
    }

    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    fn call_unchecked(
        &self,
        instance: &bindings::ResolverPre<Limiter>,
        conflicts: &ConflictSet,
    ) -> Result<ResolverOutcome, Failure> {
        let profile = self.runtime.profile();
        let found = conflicts.conflicts.len();
        if found > CONFLICTS_MAX {
            return Err(Failure::Plugin(format!("the document has {found} conflicts, the limit is {CONFLICTS_MAX}")));
        }
        let input = conflicts.conflicts.iter().map(handed_conflict).collect::<Result<Vec<_>, _>>()?;
        let (bytes, max) = (input.iter().map(conflict_bytes).sum::<usize>(), profile.input_bytes);
        if bytes > max {
            return Err(Failure::Plugin(format!("the conflicts are {bytes} bytes, the limit is {max}")));
        }
        let (answer, fuel) = call(
            &self.runtime,
            profile.output_bytes,
            |store| instance.instantiate(store),
            |resolver, store| resolver.call_resolve(store, &input),
        )?;
        let answer = answer.map_err(|words| self.undecided(&words, fuel))?;
        if answer_bytes(&answer) > profile.output_bytes {
            return Err(Failure::Plugin(too_much(profile.output_bytes)));
        }
        let resolution = checked_resolution(answer, &conflicts.conflicts).map_err(Failure::Plugin)?;
        Ok(ResolverOutcome { resolution, fuel })
    }
}

impl Resolver for CompiledResolver {
    fn digest(&self) -> PluginDigest {
        self.digest
    }

    fn wants(&self) -> &Wants {
        &self.wants
    }

    fn resolve(&self, conflicts: &ConflictSet) -> Result<Resolution, PluginError> {
        self.call(conflicts).map(|outcome| outcome.resolution)
    }

    fn documents(&self) -> Option<&dyn DocumentResolver> {
        self.documents.is_some().then_some(self)
    }

    fn rule(&self) -> Option<&dyn WriteRule> {
        self.rule.is_some().then_some(self)
    }
}

impl std::fmt::Debug for CompiledResolver {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CompiledResolver")
            .field("digest", &self.digest)
            .field("wants", &self.wants)
            .field("calls", &self.calls)
            .finish_non_exhaustive()
    }
}

fn checked_wants(wants: bindings::Wants) -> Result<Wants, Error> {
    let bindings::Wants { ancestor, paths } = wants;
    if paths.len() > PATHS_MAX {
        return Err(Error::Paths { found: paths.len(), max: PATHS_MAX });
    }
    match paths.iter().find(|path| !is_pointer(path)) {
        Some(path) => Err(Error::Path { path: beginning(path, 80).to_owned(), max: PATH_BYTES_MAX }),
        None => Ok(Wants { ancestor, paths }),
    }
}

/// RFC 6901, section 3: every step begins with `/`, and `~` occurs only in `~0` and `~1`.
fn is_pointer(path: &str) -> bool {
    let escaped = path.split('~').skip(1).all(|rest| rest.starts_with(['0', '1']));
    path.len() <= PATH_BYTES_MAX && escaped && (path.is_empty() || path.starts_with('/'))
}

fn handed_conflict(conflict: &Conflict) -> Result<bindings::Conflict, Failure> {
    let text = |value: &Value| {
        let error = |error| Failure::Plugin(format!("a value at {} has no canonical JSON: {error}", conflict.path));
        serde_json_canonicalizer::to_string(value).map_err(error)
    };
    let candidate = |candidate: &Candidate| {
        let Candidate { value, origin, sequence, time } = candidate;
        Ok(bindings::Candidate { value: text(value)?, origin: origin.clone(), sequence: *sequence, time: *time })
    };
    Ok(bindings::Conflict {
        path: conflict.path.clone(),
        ancestor: conflict.ancestor.as_ref().map(text).transpose()?,
        candidates: conflict.candidates.iter().map(candidate).collect::<Result<_, _>>()?,
    })
}

fn conflict_bytes(conflict: &bindings::Conflict) -> usize {
    let candidates = conflict.candidates.iter().map(|candidate| candidate.value.len() + candidate.origin.len());
    conflict.path.len() + conflict.ancestor.as_ref().map_or(0, String::len) + candidates.sum::<usize>()
}

fn answer_bytes(answer: &bindings::Resolution) -> usize {
    let choices = answer.choices.iter().map(|choice| match choice {
        bindings::Choice::Value(text) => text.len(),
        bindings::Choice::Candidate(_) | bindings::Choice::Remove => 0,
    });
    let notes = answer.notes.iter().map(|note| note.name.len() + note.value.len());
    choices.chain(notes).sum()
}

fn checked_resolution(answer: bindings::Resolution, conflicts: &[Conflict]) -> Result<Resolution, String> {
    let (made, asked) = (answer.choices.len(), conflicts.len());
    if made != asked {
        return Err(format!("it made {made} choices, and {asked} conflicts were handed to it"));
    }
    if answer.notes.len() > NOTES_MAX {
        return Err(format!("it made {} notes, the limit is {NOTES_MAX}", answer.notes.len()));
    }
    let choices = answer.choices.into_iter().zip(conflicts).map(|(choice, conflict)| checked_choice(choice, conflict));
    let choices = choices.collect::<Result<Vec<_>, _>>()?;
    let mut names = BTreeSet::new();
    let notes = answer.notes.into_iter().map(|note| {
        let bindings::Note { name, value } = note;
        if name.is_empty() || name.len() > NOTE_NAME_BYTES_MAX || name.contains('/') {
            let name = beginning(&name, NOTE_NAME_BYTES_MAX);
            return Err(format!("its note {name:?} needs a name of 1 to {NOTE_NAME_BYTES_MAX} bytes without a slash"));
        }
        let value = checked_value(&value, || format!("its note {name:?}"))?;
        if !names.insert(name.clone()) {
            return Err(format!("it made the note {name:?} twice"));
        }
        Ok((name, value))
    });
    Ok(Resolution { choices, notes: notes.collect::<Result<_, _>>()? })
}

fn checked_choice(choice: bindings::Choice, conflict: &Conflict) -> Result<Choice, String> {
    match choice {
        bindings::Choice::Remove => Ok(Choice::Remove),
        bindings::Choice::Value(text) => {
            checked_value(&text, || format!("its value for {}", conflict.path)).map(Choice::Value)
        }
        bindings::Choice::Candidate(at) => {
            let there = conflict.candidates.len();
            let exists = usize::try_from(at).is_ok_and(|at| at < there);
            let path = &conflict.path;
            exists
                .then_some(Choice::Candidate(at))
                .ok_or_else(|| format!("it chose candidate {at} for {path}, of only {there}, counted from 0"))
        }
    }
}

/// Parses a value that the plugin returned, and checks that a document can hold it.
fn checked_value(text: &str, subject: impl Fn() -> String) -> Result<Value, String> {
    let value = serde_json::from_str(text).map_err(|error| format!("{} is not JSON: {error}", subject()))?;
    let checked = document::check_value(&value, &mut Vec::new());
    checked.map_err(|error| format!("{} cannot be in a document: {error}", subject()))?;
    Ok(value)
}
