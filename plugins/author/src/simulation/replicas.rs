//! Plays one history on a core and its edges, with the calls to the engine that these make in a cluster. A ledger outside
//! the engine records the edits, and which of them each replica has received.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use skerry_model::compat::reason::Reason;
use skerry_model::document::View;
use skerry_model::engine::{self, Author, Basis, Delta, Engine, MergeDocument, Viewed, Write, WriteContext};
use skerry_model::policy::Chooser;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::rule::{RuleCheck, WriteRule};
use skerry_model::{Incarnation, Nonce};

use super::file::{Edit, Simulation};
use super::history::{Action, CORE, History, HistoryStep, REPLICAS};
use super::report::{Event, Fault};

/// The time of the first document, in milliseconds since 1970.
const START_MS: i64 = 1_800_000_000_000;
/// The time between two steps.
const STEP_MS: i64 = 1_000;

/// A collection with the plugin under test.
#[derive(Clone, Copy)]
pub(super) struct Setup<'a> {
    pub(super) simulation: &'a Simulation,
    pub(super) engine: &'a dyn Engine,
    pub(super) chooser: Chooser<'a>,
    pub(super) rule: Option<&'a dyn WriteRule>,
}

/// What happened in one history, up to its first fault.
pub(super) struct Playback {
    /// The steps that had an effect. The timeline has an event for each.
    pub(super) history: History,
    pub(super) timeline: Vec<Event>,
    pub(super) fault: Option<Fault>,
    /// How often each invariant had a result.
    pub(super) checks: Vec<usize>,
    /// Steps after which their reader had an open question.
    pub(super) asking_steps: usize,
}

struct Replicas<'a> {
    setup: Setup<'a>,
    settle: bool,
    now_ms: i64,
    replicas: Vec<Replica>,
    /// The deltas that the core has accepted or made, which edges pull.
    log: Vec<Delta>,
    ledger: Vec<LedgerEntry>,
    checks: Vec<usize>,
}

struct Replica {
    author: Author,
    document: Box<dyn MergeDocument>,
    /// The view, or null.
    shown: Value,
    fallback: Option<String>,
    /// The reasons of the open questions, by their paths.
    questions: BTreeMap<String, String>,
    /// Indexes into the ledger.
    received: BTreeSet<usize>,
    unsent: Vec<(usize, Delta)>,
    /// The length of the log at the last pull.
    pulled: usize,
}

struct LedgerEntry {
    /// The edit as invariants see it.
    record: Map<String, Value>,
    /// The edits that its writer had received.
    seen: BTreeSet<usize>,
}

impl Setup<'_> {
    pub(super) fn play(self, history: &History) -> Playback {
        let settle = history.settle;
        let replicas = REPLICAS.iter().map(|name| Replica::new(name, self.engine)).collect();
        let mut replicas = Replicas {
            setup: self,
            settle,
            now_ms: START_MS,
            replicas,
            log: Vec::new(),
            ledger: Vec::new(),
            checks: vec![0; self.simulation.invariants.len()],
        };
        let mut fault = replicas.start().err();
        let (mut steps, mut timeline, mut asking_steps) = (Vec::new(), Vec::new(), 0);
        for step in &history.steps {
            if fault.is_some() {
                break;
            }
            let reader = if matches!(step.action, Action::Push | Action::PushOne) { CORE } else { step.replica };
            fault = match replicas.take(step) {
                Ok(false) => continue,
                Ok(true) => replicas.check(reader).err(),
                Err(fault) => Some(fault),
            };
            replicas.now_ms += STEP_MS;
            steps.push(step.clone());
            let Replica { shown, fallback, questions, .. } = &replicas.replicas[reader];
            asking_steps += usize::from(!questions.is_empty());
            let asked: String = questions.keys().map(|path| format!(" (asks {path:?})")).collect();
            timeline.push(Event {
                replica: REPLICAS[step.replica],
                action: self.describe(&step.action) + &asked,
                reader: REPLICAS[reader],
                shown: shown.clone(),
                fallback: fallback.clone(),
            });
        }
        Playback { history: History { settle, steps }, timeline, fault, checks: replicas.checks, asking_steps }
    }

    /// The rule for the writes of a replica.
    fn check(&self, at: usize) -> Option<RuleCheck<'_>> {
        let Simulation { key, roles, .. } = self.simulation;
        let roles = roles.get(REPLICAS[at]).cloned().unwrap_or_default();
        Some(RuleCheck { rule: self.rule?, key, writer: REPLICAS[at], roles, template: None })
    }

    fn describe(self, action: &Action) -> String {
        match action {
            Action::Edit { index, choices } => {
                let edit = &self.simulation.edits[*index];
                arguments(edit, choices).fold(edit.name.clone(), |text, (name, value)| format!("{text} {name}={value}"))
            }
            Action::PushOne => "pushes one edit".to_owned(),
            Action::Push => "pushes".to_owned(),
            Action::Pull => "pulls".to_owned(),
        }
    }
}

impl Replicas<'_> {
    /// Gives every replica the first document.
    fn start(&mut self) -> Result<(), Fault> {
        if let Value::Object(first) = &self.setup.simulation.first {
            let delta = self.write(CORE, &Write::Put(first.clone()))?;
            self.log.extend(delta);
            self.refresh(CORE)?;
            for edge in CORE + 1..REPLICAS.len() {
                self.pull(edge)?;
            }
        }
        self.now_ms += STEP_MS;
        self.check(CORE)
    }

    /// Returns whether the step had an effect.
    fn take(&mut self, step: &HistoryStep) -> Result<bool, Fault> {
        let simulation = self.setup.simulation;
        match &step.action {
            Action::Edit { index, choices } => self.edit(step.replica, &simulation.edits[*index], choices),
            _ if step.replica == CORE => Ok(false),
            Action::PushOne => self.push(step.replica, 1),
            Action::Push => self.push(step.replica, usize::MAX),
            Action::Pull => self.pull(step.replica),
        }
    }

    fn edit(&mut self, at: usize, edit: &Edit, choices: &[usize]) -> Result<bool, Fault> {
        let (before, replica, time) = (self.replicas[at].shown.clone(), json!(REPLICAS[at]), json!(self.now_ms));
        let mut variables = vec![&self.setup.simulation.first, &replica, &time];
        variables.extend(arguments(edit, choices).map(|(_, value)| value));
        let wrong = |reason| Fault::Edit { name: edit.name.clone(), reason };
        let Some(write) = edit.write(&before, &self.received(at), &variables).map_err(wrong)? else { return Ok(false) };
        let unwritten = self.replicas[at].document.scratch();
        let delta = match self.write(at, &write) {
            Ok(Some(delta)) => delta,
            // A merge policy may refuse an operation, such as taking more than there is.
            Ok(None) | Err(engine::Error::Refused { .. }) => return Ok(false),
            Err(engine::Error::Document(error)) => return Err(wrong(error.to_string())),
            Err(error) => return Err(error.into()),
        };
        if let Some(rule) = self.setup.check(at) {
            let [before, after] = [&unwritten, &self.replicas[at].document].map(|it| it.view(self.setup.chooser));
            if !is_allowed(rule.check(before?.view.as_ref(), after?.view.as_ref()))? {
                self.replicas[at].document = unwritten;
                return Ok(false);
            }
        }
        let index = self.ledger.len();
        if at == CORE {
            self.log.push(delta);
        } else {
            self.replicas[at].unsent.push((index, delta));
        }
        self.refresh(at)?;

        let writer = &mut self.replicas[at];
        let (name, after) = (json!(edit.name), writer.shown.clone());
        let fields = [("name", name), ("replica", replica), ("time", time), ("before", before), ("after", after)];
        let fields = fields.into_iter().chain(arguments(edit, choices).map(|(name, value)| (name, value.clone())));
        let record = fields.map(|(name, value)| (name.to_owned(), value)).collect();
        self.ledger.push(LedgerEntry { record, seen: writer.received.clone() });
        writer.received.insert(index);
        Ok(true)
    }

    fn write(&mut self, at: usize, write: &Write) -> Result<Option<Delta>, engine::Error> {
        let Replica { author, document, shown, fallback, .. } = &mut self.replicas[at];
        // Edges number their own changes, and may skip numbers.
        let number = (at != CORE).then_some(self.ledger.len() as u64 + 1);
        let context = WriteContext { author, time_ms: self.now_ms, number, base: None, seen: shown.as_object() };
        document.apply_seen(write, &context, Basis::new(self.setup.chooser, fallback.is_none()))
    }

    fn push(&mut self, at: usize, count_max: usize) -> Result<bool, Fault> {
        let [core, edge] = self.replicas.get_disjoint_mut([CORE, at]).expect("only edges push");
        if edge.unsent.is_empty() {
            return Ok(false);
        }
        let before = core.document.version();
        let mut is_refused = false;
        for (index, delta) in edge.unsent.drain(..count_max.min(edge.unsent.len())) {
            let unmerged = core.document.scratch();
            let accepted = core.document.merge_from(&delta, &edge.author, self.now_ms)?;
            if let Some(rule) = self.setup.check(at).filter(|_| !accepted.0.is_empty()) {
                let chooser = self.setup.chooser;
                let (present, merged) = (unmerged.view(chooser)?.view, core.document.view(chooser)?.view);
                let document = core.document.as_json().expect("only resolvers have rules");
                let views = (present.as_ref(), merged.as_ref());
                if !is_allowed(rule.check_merged(document, std::slice::from_ref(&accepted), chooser, views))? {
                    (core.document, is_refused) = (unmerged, true);
                    break;
                }
            }
            self.log.extend((!accepted.0.is_empty()).then_some(accepted));
            core.received.insert(index);
        }
        self.log.extend(core.document.repair(&before, &core.author, self.setup.chooser)?);
        self.refresh(CORE)?;
        if is_refused {
            self.strand(at)?;
        }
        Ok(true)
    }

    /// After a refusal, an edge drops its unsent edits, because they build on the refused one. It shows the core's document.
    fn strand(&mut self, at: usize) -> Result<(), Fault> {
        let [core, edge] = self.replicas.get_disjoint_mut([CORE, at]).expect("only edges push");
        (edge.document, edge.received, edge.pulled) = (core.document.scratch(), core.received.clone(), self.log.len());
        edge.unsent.clear();
        self.refresh(at)
    }

    fn pull(&mut self, at: usize) -> Result<bool, Fault> {
        let [core, edge] = self.replicas.get_disjoint_mut([CORE, at]).expect("only edges pull");
        if edge.pulled == self.log.len() {
            return Ok(false);
        }
        edge.document.merge_all(&self.log[edge.pulled..])?;
        edge.pulled = self.log.len();
        edge.received.extend(&core.received);
        self.refresh(at)?;
        Ok(true)
    }

    /// Computes the view of a replica whose document has changed.
    fn refresh(&mut self, at: usize) -> Result<(), Fault> {
        let replica = &mut self.replicas[at];
        let Viewed { view, fallback, failed, .. } = if at == CORE {
            let (viewed, deltas) = replica.document.conclude(&replica.author, self.setup.chooser, self.settle)?;
            self.log.extend(deltas);
            viewed
        } else {
            replica.document.view(self.setup.chooser)?
        };
        replica.shown = view.as_ref().map(View::object).transpose().map_err(engine::Error::from)?.into();
        replica.fallback.clone_from(&fallback);
        if matches!(self.setup.chooser, Chooser::Document(resolver, _) if resolver.asks()) {
            replica.questions = replica.document.assess_conflicts(self.setup.chooser)?.questions;
        }
        if failed { Err(Fault::Plugin { reason: fallback.unwrap_or_default() }) } else { Ok(()) }
    }

    fn check(&mut self, at: usize) -> Result<(), Fault> {
        let (replica, core) = (&self.replicas[at], &self.replicas[CORE]);
        let (simulation, received) = (self.setup.simulation, self.received(at));
        for ((name, filter), checks) in simulation.invariants.iter().zip(&mut self.checks) {
            let results = filter.run(&replica.shown, &received, &[&simulation.first]);
            let results = results.map_err(|reason| Fault::Evaluation { name: name.clone(), reason })?;
            *checks += usize::from(!results.is_empty());
            let reason = match results.into_iter().find(|result| *result != Value::Bool(true)) {
                None => continue,
                Some(Value::String(reason)) => reason,
                Some(other) => format!("its result is {other}"),
            };
            return Err(Fault::Invariant { name: name.clone(), reason });
        }
        if replica.document.version() != core.document.version() {
            Ok(())
        } else if replica.shown != core.shown {
            Err(Fault::Divergence { core: core.shown.clone() })
        } else if replica.questions != core.questions {
            Err(Fault::Divergence { core: json!({ "questions": core.questions }) })
        } else {
            Ok(())
        }
    }

    /// What the jq functions read: the edits that a replica has received, oldest first, and its open questions.
    fn received(&self, at: usize) -> Value {
        let received = &self.replicas[at].received;
        let record = |index: &usize| {
            let mut record = self.ledger[*index].record.clone();
            let is_latest = !received.iter().any(|other| self.ledger[*other].seen.contains(index));
            record.insert("latest".to_owned(), is_latest.into());
            record
        };
        let names = self.setup.simulation.edits.iter().map(|edit| edit.name.as_str()).collect();
        let questions =
            self.replicas[at].questions.iter().map(|(path, reason)| json!({ "path": path, "reason": reason }));
        Value::from_iter([
            ("names", names),
            ("edits", received.iter().map(record).collect::<Value>()),
            ("questions", questions.collect()),
        ])
    }
}

impl Replica {
    fn new(name: &str, engine: &dyn Engine) -> Self {
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([0; 16]) };
        Self {
            author: Author::new(name.parse().expect("the names of the replicas are valid"), &incarnation),
            document: engine.empty(),
            shown: Value::Null,
            fallback: None,
            questions: BTreeMap::new(),
            received: BTreeSet::new(),
            unsent: Vec::new(),
            pulled: 0,
        }
    }
}

/// A rule that fails is a fault, although it refuses the write too.
fn is_allowed(verdict: Result<(), Problem>) -> Result<bool, Fault> {
    match verdict {
        Ok(()) => Ok(true),
        Err(problem) if problem.kind == ProblemKind::Refused && Reason::of(&problem) != Some(Reason::RuleFailed) => {
            Ok(false)
        }
        Err(problem) => Err(Fault::Plugin { reason: problem.detail }),
    }
}

/// The chosen value of each parameter of an edit.
fn arguments<'a>(edit: &'a Edit, choices: &'a [usize]) -> impl Iterator<Item = (&'a str, &'a Value)> {
    edit.parameters.iter().zip(choices).map(|((name, values), choice)| (name.as_str(), &values[*choice]))
}
