//! `skerry plugin simulate`: finds timings under which a plugin gives a wrong result.
//!
//! Replicas can agree on a wrong value, so the author states what is right: edits and invariants (`file`), written in jq
//! (`filter`). Each round draws a random `history` of edits, pushes and pulls from its seed, and plays it on `replicas` of
//! the real engine. After each step, the changed view must satisfy the invariants for the edits that its replica has
//! received. A failing history is made shorter as long as it still fails (Zeller & Hildebrandt 2002, delta debugging).

mod file;
mod filter;
mod history;
mod replicas;
mod report;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use fastrand::Rng;
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::state::StateEngine;
use skerry_model::policy::{Chooser, Resolver};
use skerry_model::rule::WriteRule;
use skerry_runtime::CompiledPlugin;

pub use self::file::Simulation;
use self::file::Verb;
use self::history::{Action, History};
use self::replicas::{Playback, Setup};
#[doc(hidden)]
pub use self::report::Coverage;
pub use self::report::{Counterexample, Event, Fault, SimulationReport};
use crate::limits::SHRINK_PLAYS_MAX;
use crate::project;

/// The name of the simulation file in the folder of a plugin.
pub const FILE: &str = "simulation.toml";

/// Why a simulation could not be run, or the fault that it has found.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Read(#[from] project::Error),
    #[error("{}: {reason}", path.display())]
    Form { path: PathBuf, reason: String },
    #[error("the simulation's `template` is refused: {0}")]
    Template(skerry_model::engine::Error),
    #[error("the plugin is a resolver, so its simulation cannot have an `operation`")]
    NotForResolver,
    #[error("the plugin is a merge policy, so each edit must be an `operation`, and there is no `first` or `template`")]
    NotForMergePolicy,
    #[error("no edit of the simulation changed the document: check `first` and the edits")]
    NoEdit,
    #[error("{0}")]
    Found(Box<Counterexample>),
}

impl Simulation {
    /// Reads a simulation file.
    ///
    /// # Errors
    /// [`Error::Read`] or [`Error::Form`].
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::parse(&project::read_text(path)?).map_err(|reason| Error::Form { path: path.to_owned(), reason })
    }

    /// Plays one history for each of `rounds` seeds, from `seed` on. With an even seed, the collection has `settle`.
    ///
    /// # Errors
    /// [`Error::Found`], or the file does not fit the plugin.
    pub fn run(&self, plugin: &CompiledPlugin, seed: u64, rounds: u32) -> Result<SimulationReport, Error> {
        Ok(self.cover(plugin, seed, rounds)?.report)
    }

    /// Like [`Self::run`], and also returns the counts of the invariants.
    ///
    /// # Errors
    /// [`Error::Found`], or the file does not fit the plugin.
    #[doc(hidden)]
    pub fn cover(&self, plugin: &CompiledPlugin, seed: u64, rounds: u32) -> Result<Coverage, Error> {
        let calls_before = plugin.calls().answered();
        let mut coverage = match plugin {
            CompiledPlugin::Resolver(rule) if !rule.resolves_fields() && rule.documents().is_none() => {
                self.run_json(Chooser::Lww, rule.rule(), seed, rounds)?
            }
            CompiledPlugin::Resolver(resolver) => self.run_resolver(&**resolver, seed, rounds)?,
            CompiledPlugin::MergePolicy(policy) => {
                let has_document = !self.first.is_null() || self.template.is_some();
                if has_document || self.edits.iter().any(|edit| edit.verb != Verb::Operation) {
                    return Err(Error::NotForMergePolicy);
                }
                let engine = StateEngine::new(policy.clone());
                search(Setup { simulation: self, engine: &engine, chooser: Chooser::Lww, rule: None }, seed, rounds)?
            }
        };
        coverage.report.plugin_calls = plugin.calls().answered() - calls_before;
        Ok(coverage)
    }

    fn run_resolver(&self, resolver: &dyn Resolver, seed: u64, rounds: u32) -> Result<Coverage, Error> {
        self.run_json(Chooser::Resolver(resolver).for_key(&self.key), resolver.rule(), seed, rounds)
    }

    fn run_json(
        &self,
        chooser: Chooser<'_>,
        rule: Option<&dyn WriteRule>,
        seed: u64,
        rounds: u32,
    ) -> Result<Coverage, Error> {
        if self.edits.iter().any(|edit| edit.verb == Verb::Operation) {
            return Err(Error::NotForResolver);
        }
        let settings = JsonSettings { template: self.template.clone(), ..JsonSettings::default() };
        let engine = JsonEngine::new(settings).map_err(Error::Template)?;
        search(Setup { simulation: self, engine: &engine, chooser, rule }, seed, rounds)
    }
}

fn search(setup: Setup<'_>, seed: u64, rounds: u32) -> Result<Coverage, Error> {
    let edits = &setup.simulation.edits;
    let mut report = SimulationReport { rounds, ..SimulationReport::default() };
    let (mut counts, mut checks, mut questions) = (vec![0; edits.len()], vec![0; setup.simulation.invariants.len()], 0);
    for seed in (0..rounds).map(|round| seed.wrapping_add(round.into())) {
        let played = setup.play(&History::random(&mut Rng::with_seed(seed), edits, seed.is_multiple_of(2)));
        if let Some(fault) = played.fault.clone() {
            let Playback { history, timeline, fault: last, .. } = shrink(setup, played, &fault);
            let (fault, first) = (last.unwrap_or(fault), setup.simulation.first.clone());
            return Err(Error::Found(Box::new(Counterexample {
                fault,
                seed,
                settle: history.settle,
                first,
                timeline,
            })));
        }
        checks.iter_mut().zip(played.checks).for_each(|(sum, count)| *sum += count);
        questions += played.asking_steps;
        for (step, event) in played.history.steps.iter().zip(played.timeline) {
            if let Action::Edit { index, .. } = step.action {
                counts[index] += 1;
            }
            report.steps += 1;
            report.fallbacks += usize::from(event.fallback.is_some());
            report.fallback = report.fallback.or(event.fallback);
        }
    }
    report.edits = edits.iter().map(|edit| edit.name.clone()).zip(counts).collect();
    let invariants = setup.simulation.invariants.keys().cloned().zip(checks).collect();
    if report.steps == 0 { Err(Error::NoEdit) } else { Ok(Coverage { report, invariants, questions }) }
}

fn shrink(setup: Setup<'_>, mut shortest: Playback, fault: &Fault) -> Playback {
    let mut plays = 0..SHRINK_PLAYS_MAX;
    loop {
        let variants = shortest.history.simpler();
        let mut played = variants.iter().zip(&mut plays).map(|(history, _)| setup.play(history));
        match played.find(|played| played.fault.as_ref().is_some_and(|found| found.is_like(fault))) {
            Some(simpler) => shortest = simpler,
            None => return shortest,
        }
    }
}
