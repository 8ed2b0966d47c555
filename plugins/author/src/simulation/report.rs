//! What a simulation has found.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::Value;
use skerry_model::engine;

/// A simulation in which every invariant held.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct SimulationReport {
    pub rounds: u32,
    /// Edits, pushes and pulls that had an effect.
    pub steps: usize,
    /// How often each edit was made.
    pub edits: BTreeMap<String, usize>,
    pub plugin_calls: u64,
    /// Views that the built-in order decided because the resolver refused.
    pub fallbacks: usize,
    /// The reason of the first fallback.
    pub fallback: Option<String>,
}

/// A [`SimulationReport`] that also tells whether the invariants have checked anything.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    #[serde(flatten)]
    pub report: SimulationReport,
    /// How often each invariant had a result.
    pub invariants: BTreeMap<String, usize>,
    /// Steps after which a replica had an open question.
    pub questions: usize,
}

impl Coverage {
    /// One sentence for each edit and invariant that never applied.
    #[must_use]
    pub fn gaps(&self) -> Vec<String> {
        let never = |(name, count): (&String, &usize)| (*count == 0).then(|| format!("{name:?}"));
        let edits = self
            .report
            .edits
            .iter()
            .filter_map(never)
            .map(|name| format!("the edit {name} never changed the document"));
        edits
            .chain(self.invariants.iter().filter_map(never).map(|name| format!("the invariant {name} never applied")))
            .collect()
    }
}

/// The shortest history that was found to end in a fault.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Counterexample {
    pub fault: Fault,
    /// The seed whose first round finds this history again.
    pub seed: u64,
    pub settle: bool,
    pub first: Value,
    pub timeline: Vec<Event>,
}

/// One step of a timeline.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Event {
    pub replica: &'static str,
    pub action: String,
    /// The replica whose document the step changes: after a push, the core.
    pub reader: &'static str,
    /// The view of `reader` after the step; null if the document is deleted.
    pub shown: Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fallback: Option<String>,
}

/// What is wrong after the last step of a history.
#[derive(Debug, Clone, PartialEq, Serialize, thiserror::Error)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Fault {
    #[error("the invariant {name:?} does not hold: {reason}")]
    Invariant { name: String, reason: String },
    #[error("the invariant {name:?} cannot be evaluated: {reason}")]
    Evaluation { name: String, reason: String },
    #[error("the edit {name:?} cannot be made: {reason}")]
    Edit { name: String, reason: String },
    #[error("the plugin failed: {reason}")]
    Plugin { reason: String },
    #[error("an edge and the core have the same changes, but the core shows {core}")]
    Divergence { core: Value },
    #[error("a replica cannot take the last step: {reason}")]
    Engine { reason: String },
}

impl Fault {
    /// Whether a shorter history still shows the same fault, possibly with other values.
    pub(super) fn is_like(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Invariant { name, .. }, Self::Invariant { name: other, .. }) => name == other,
            _ => std::mem::discriminant(self) == std::mem::discriminant(other),
        }
    }
}

impl From<engine::Error> for Fault {
    fn from(error: engine::Error) -> Self {
        match error {
            engine::Error::PluginFailed { reason } => Self::Plugin { reason },
            other => Self::Engine { reason: other.to_string() },
        }
    }
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = |view: &Value| if view.is_null() { "no document".to_owned() } else { view.to_string() };
        let settle = if self.settle { ", in a collection with --settle" } else { "" };
        writeln!(f, "{}\n\nAll replicas start with {}{settle}.", self.fault, text(&self.first))?;
        let width = self.timeline.iter().map(|event| event.action.chars().count()).max().unwrap_or_default();
        for (number, Event { replica, action, reader, shown, fallback }) in (1..).zip(&self.timeline) {
            writeln!(f, "{number:>3}  {replica:6}  {action:width$}  {reader:6} shows {}", text(shown))?;
            if let Some(reason) = fallback {
                writeln!(f, "     fallback: {reason}")?;
            }
        }
        write!(f, "\nTo repeat this history, simulate with --seed {} --rounds 1", self.seed)
    }
}
