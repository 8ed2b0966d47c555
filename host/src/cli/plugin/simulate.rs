//! `skerry plugin simulate`. The replicas run inside this process, so it needs no node.

use std::path::{Path, PathBuf};

use clap::Args;
use skerry_api::cli::{Output, Table};
use skerry_author::simulation::{self, Coverage, Simulation, SimulationReport};

use super::author::runtime;
use super::{Error, component};

/// The default seed is fixed, so that a test has the same result each time.
pub(super) const SEED: u64 = 1;
const ROUNDS: u32 = 200;
/// For a plugin without a simulation file.
pub(super) const HINT: &str =
    "none: add a simulation.toml to try the plugin on several replicas (skerry plugin new shows one)";

#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Simulate {
    /// TOML file with the first document, the edits and the invariants [default: simulation.toml of the plugin]
    file: Option<PathBuf>,
    /// File with the component, name of a standard plugin, or folder of the plugin, which is built first
    #[arg(long, default_value = ".")]
    plugin: PathBuf,
    /// Number of random histories
    #[arg(long, default_value_t = ROUNDS, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Seed of the first history. Each further history has the next seed
    #[arg(long, default_value_t = SEED)]
    seed: u64,
}

impl Simulate {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        let folder = if self.plugin.is_dir() { &self.plugin } else { Path::new(".") };
        let file = self.file.clone().unwrap_or_else(|| folder.join(simulation::FILE));
        let simulation = Simulation::read(&file)?;
        let plugin = runtime()?.compile(&component(&self.plugin)?)?;
        let outcome = simulation.cover(&plugin, self.seed, self.rounds);
        if let Err(simulation::Error::Found(found)) = &outcome
            && output.is_json()
        {
            output.show(found, ToString::to_string)?;
        }
        let text = |report: &Coverage| {
            let mut table = Table::default();
            add_rows(&mut table, report);
            table.to_string()
        };
        let coverage = outcome?;
        output.show(&coverage, text)?;
        match coverage.gaps() {
            // One round only repeats a history.
            gaps if gaps.is_empty() || self.rounds == 1 => Ok(()),
            gaps => {
                let reason =
                    format!("in {} rounds, {}: change the file, or raise --rounds", self.rounds, gaps.join(", and "));
                Err(simulation::Error::Form { path: file, reason }.into())
            }
        }
    }
}

pub(super) fn add_rows(table: &mut Table, coverage: &Coverage) {
    let SimulationReport { rounds, steps, edits, plugin_calls, fallbacks, fallback } = &coverage.report;
    let held =
        format!("the invariants hold in {rounds} rounds, with {steps} steps and {plugin_calls} calls to the plugin");
    table.row([&"simulation", &held]);
    for (name, counts) in [("edits", edits), ("invariants", &coverage.invariants)] {
        let counts: Vec<_> = counts.iter().map(|(name, count)| format!("{name}: {count}")).collect();
        table.row([&name, &counts.join(", ")]);
    }
    if coverage.questions > 0 {
        table.row([&"questions", &format!("open after {} steps", coverage.questions)]);
    }
    let reason = fallback.as_ref().map(|reason| format!(", the first: {reason}")).unwrap_or_default();
    table.row([&"fallbacks", &format!("{fallbacks}{reason}")]);
    for gap in coverage.gaps() {
        table.row([&"worth knowing", &gap]);
    }
    if *plugin_calls == 0 {
        table.row([&"worth knowing", &"the edits caused no conflict that the plugin decided"]);
    }
}
