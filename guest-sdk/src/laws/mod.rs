//! The law check. It searches for a case in which a plugin breaks a law. The same code runs in the author's
//! `cargo test` ([`crate::laws!`]), in `skerry plugin test` on the component, and in the core before a deployment.
//!
//! The check generates cases by changing examples at random, but the same examples always give the same cases. When a
//! case breaks a law, the check makes it smaller for as long as it still breaks this law.

mod cases;
mod document;
mod found;
mod policy;
mod resolver;
mod rule;
mod shrink;
mod subject;
#[cfg(test)]
mod tests;

use std::fmt;
use std::time::{Duration, Instant};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use document::check_document_resolver;
pub use policy::{PolicyCase, PolicyExamples, check_policy};
pub use resolver::{Decision, check_resolver, decision};
#[doc(hidden)]
pub use rule::check_write_rule;
#[doc(hidden)]
pub use subject::RuleSubject;
pub use subject::{DocumentSubject, Failed, NativePolicy, NativeResolver, PolicySubject, ResolverSubject};

/// The limits of a law check.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    /// The largest number of cases.
    pub cases: u32,
    /// No case beyond `cases_min` starts after this time. Making a failing case smaller may take a tenth of it in addition.
    pub time: Duration,
    /// This many cases are tried however busy the machine is. A component is too slow if the check runs out of fuel sooner.
    pub cases_min: u32,
}

impl Effort {
    /// The limits for a native test.
    pub const TEST: Self = Self { cases: 500, time: Duration::from_secs(60), cases_min: 1 };

    fn end(self) -> Instant {
        Instant::now() + self.time
    }

    /// Whether the check ends after this number of cases.
    fn is_spent(self, cases: u32, end: Instant) -> bool {
        cases >= self.cases_min && Instant::now() >= end
    }

    fn end_of_shrinking(self) -> Instant {
        Instant::now() + self.time / 10
    }
}

/// A rule that every plugin must keep. Replicas rely on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Law {
    /// Every call returns a result or an error. It does not trap, exceed a limit or break the contract.
    Total,
    /// Equal arguments give equal results.
    Deterministic,
    /// The order of the candidates does not change the decision of a resolver.
    Order,
    /// Replaying three candidates one by one gives the same result as deciding them at once. This law is only advice.
    Stable,
    /// `apply` accepts the policy's own examples one after another.
    Examples,
    /// Merging the state before an operation into the state after it changes nothing.
    Grows,
    /// Merging the delta of an operation into the state before it gives the state after it.
    Delta,
    /// Merging a state with itself changes nothing.
    Idempotent,
    /// Merging a state with the empty state changes nothing.
    Neutral,
    /// `merge(a, b)` and `merge(b, a)` are the same bytes.
    Commutative,
    /// `merge(merge(a, b), c)` and `merge(a, merge(b, c))` are the same bytes.
    Associative,
    /// After two concurrent operations are merged, readers see the effect of both.
    Concurrent,
    /// `migrate(merge(a, b))` and `merge(migrate(a), migrate(b))` are the same bytes.
    Migrates,
    /// Swapping `current` and `incoming` does not change the result of a document resolver. This law is only advice.
    Symmetric,
}

impl fmt::Display for Law {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Total => "a call gave no answer",
            Self::Deterministic => "equal arguments gave different answers",
            Self::Order => "the decision depends on the order of the candidates",
            Self::Stable => {
                "a resolution that meets a third candidate ends differently than if all three had met at once"
            }
            Self::Examples => "apply does not take the examples one after another",
            Self::Grows => "apply does not grow the state: merging the state before into the one after changes it",
            Self::Delta => "delta does not contain the whole effect of an operation",
            Self::Idempotent => "merge is not idempotent: merging a state with itself changes it",
            Self::Neutral => "merging a state with the empty one changes it",
            Self::Commutative => "merge is not commutative",
            Self::Associative => "merge is not associative",
            Self::Concurrent => "an operation vanishes where two concurrent ones meet",
            Self::Migrates => "migrate does not respect merge",
            Self::Symmetric => "the result depends on which side is current and which is incoming",
        })
    }
}

/// A case that breaks a law, made as small as possible.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// The broken law.
    pub law: Law,
    /// The case as JSON: the conflicts, or the operations of each replica.
    pub case: Value,
    /// What `one` and `other` are, for example `merge(a, b) and merge(b, a)`.
    pub compared: String,
    /// The first value. If a call returned no valid result, this is the reason.
    pub one: Value,
    /// The second value, which should be equal to the first one.
    pub other: Value,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { law, case, compared, one, other } = self;
        match (law, one) {
            // These findings contain a reason instead of two values.
            (Law::Total | Law::Deterministic, Value::String(reason)) => write!(f, "{law}: {reason}")?,
            _ => write!(f, "{law}; {compared}: {one} and {other}")?,
        }
        match law {
            // The case may have values of types that the author did not think of.
            Law::Total => f.write_str(
                "; for values that it does not expect, a plugin may return an error, or throw an Error in JavaScript",
            )?,
            Law::Order => {
                f.write_str("; if candidates are equally good, choose by their values, not by their order")?
            }
            _ => {}
        }
        write!(f, "; the case: {case}")
    }
}

/// The result of a law check that found no broken law.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct Report {
    /// The number of cases.
    pub cases: u32,
    /// The number of cases that the plugin decided or accepted. It may refuse the others with an error.
    pub answered: u32,
    /// The plugin's error for the first case that it refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refusal: Option<String>,
    /// Findings that are only advice, at most one for each law.
    pub advice: Vec<Finding>,
}

/// Why a law check ended early.
#[derive(Debug, Clone, PartialEq)]
pub enum Stopped {
    /// The plugin breaks a law.
    Broken(Box<Finding>),
    /// The plugin could not be run. It may still keep all laws.
    Unavailable(String),
    /// Only this number of cases was tried before the check ran out of fuel.
    TooSlow(u32),
}

/// Limit for each JSON value in a finding, in bytes. The start of a long value shows well enough where to look.
const SHOWN_BYTES_MAX: usize = 2_000;

/// Returns the value. If it is too long, returns the start of its text instead.
fn cut(value: Value) -> Value {
    let text = value.to_string();
    if text.len() <= SHOWN_BYTES_MAX {
        return value;
    }
    Value::from(format!("{} … and {} bytes more", &text[..text.floor_char_boundary(SHOWN_BYTES_MAX)], text.len()))
}

impl Report {
    /// The advice for the author, in sentences.
    #[must_use]
    pub fn advice(&self) -> Vec<String> {
        let silent = self.refusal.as_ref().filter(|_| self.answered == 0);
        let silent = silent.map(|words| format!("it decided none of the cases; of the first it says: {words}"));
        silent.into_iter().chain(self.advice.iter().map(ToString::to_string)).collect()
    }

    /// Counts a case. `refused` is the plugin's error, if it refused the case.
    fn count(&mut self, refused: Option<String>) {
        match refused {
            None => self.answered += 1,
            Some(words) => {
                self.refusal.get_or_insert(words);
            }
        }
    }

    /// Returns the report, if enough cases were tried.
    fn complete(self, effort: Effort) -> Result<Self, Stopped> {
        let enough = effort.cases.min(effort.cases_min);
        if self.cases < enough { Err(Stopped::TooSlow(self.cases)) } else { Ok(self) }
    }
}

/// Fails the test if the law check ended early. [`crate::laws!`] calls this function.
///
/// # Panics
/// If the check ended early. For a broken law, the message contains the smallest failing case.
#[allow(clippy::panic, clippy::print_stderr, reason = "it is the body of a test")]
pub fn assert_kept(checked: Result<Report, Stopped>) {
    match checked {
        Ok(report) => report.advice().iter().for_each(|sentence| eprintln!("worth knowing: {sentence}")),
        Err(Stopped::Broken(finding)) => panic!("{finding}"),
        Err(Stopped::Unavailable(reason)) => panic!("the plugin cannot be run: {reason}"),
        Err(Stopped::TooSlow(cases)) => panic!("it is too slow: only {cases} cases were tried"),
    }
}

/// The conflicts in each `.json` file of a folder, as `{"conflicts": […]}`. Empty if there is no such folder. Examples
/// for a document resolver are left out.
///
/// # Panics
/// If a file cannot be read or has another form.
#[must_use]
pub fn conflicts_in(folder: &str) -> Vec<Vec<crate::Conflict>> {
    #[derive(Deserialize)]
    struct File {
        conflicts: Vec<crate::Conflict>,
    }
    examples_in::<File>(folder, |file| file.get("incoming").is_none() && !is_write(file))
        .into_iter()
        .map(|file| file.conflicts)
        .collect()
}

/// The document conflict in each `.json` file of a folder. Empty if there is no such folder. Examples for a field
/// resolver are left out.
///
/// # Panics
/// If a file cannot be read or has another form.
#[must_use]
pub fn document_conflicts_in(folder: &str) -> Vec<crate::DocumentConflict> {
    examples_in(folder, |file| file.get("conflicts").is_none() && !is_write(file))
}

/// The write in each `.json` file of a folder that has one.
#[doc(hidden)]
#[must_use]
pub fn writes_in(folder: &str) -> Vec<crate::Write> {
    examples_in(folder, is_write)
}

/// Whether the content of an example file is for a write rule.
#[doc(hidden)]
#[must_use]
pub fn is_write(file: &Value) -> bool {
    file.get("before").or(file.get("after")).is_some()
}

/// Reads the wanted `.json` files of a folder.
fn examples_in<T: DeserializeOwned>(folder: &str, is_wanted: fn(&Value) -> bool) -> Vec<T> {
    let Ok(entries) = std::fs::read_dir(folder) else { return Vec::new() };
    let mut paths: Vec<_> = entries.filter_map(|entry| entry.ok().map(|entry| entry.path())).collect();
    paths.sort();
    let files = paths.iter().filter(|path| path.extension().is_some_and(|extension| extension == "json"));
    let read = |path: &std::path::PathBuf| {
        let text = std::fs::read(path).expect("a file that is listed can be read");
        let file: Value = serde_json::from_slice(&text).unwrap_or_else(|error| unreadable(path, &error));
        is_wanted(&file).then(|| serde_json::from_value(file).unwrap_or_else(|error| unreadable(path, &error)))
    };
    files.filter_map(read).collect()
}

#[allow(clippy::panic, reason = "it is part of a test")]
fn unreadable(path: &std::path::Path, error: &serde_json::Error) -> ! {
    panic!("{} holds no example: {error}", path.display())
}

/// Generates the conflicts of a case without examples. The same number always gives the same conflicts. This is for
/// tests that compare two ways to run a plugin.
#[must_use]
pub fn made_up_conflicts(case: u32, wants: &crate::Wants) -> Vec<crate::Conflict> {
    cases::conflicts(&mut cases::rng(case), wants, &[])
}

/// Generates an operation that is similar to one of the examples. The same number always gives the same operation.
///
/// # Panics
/// If there are no examples.
#[must_use]
pub fn made_up_operation(case: u32, examples: &[Value]) -> Value {
    let mut rng = cases::rng(case);
    let example = rng.choice(examples).expect("there is an example");
    if rng.bool() { example.clone() } else { cases::mutated(&mut rng, example) }
}
