//! `skerry plugin simulate`. The replicas run inside this process, so it needs no node.

use std::path::{Path, PathBuf};

use clap::Args;
use skerry_api::cli::{Output, Table};
use skerry_author::simulation::{self, Simulation, SimulationReport};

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
        let simulation = Simulation::read(self.file.as_ref().unwrap_or(&folder.join(simulation::FILE)))?;
        let plugin = runtime()?.compile(&component(&self.plugin)?)?;
        let outcome = simulation.run(&plugin, self.seed, self.rounds);
        if let Err(simulation::Error::Found(found)) = &outcome
            && output.is_json()
        {
            output.show(found, ToString::to_string)?;
        }
        let text = |report: &SimulationReport| {
            let mut table = Table::default();
            add_rows(&mut table, report);
            table.to_string()
        };
        Ok(output.show(&outcome?, text)?)
    }
}

pub(super) fn add_rows(table: &mut Table, report: &SimulationReport) {
    let SimulationReport { rounds, steps, edits, plugin_calls, fallbacks, fallback } = report;
    let held =
        format!("the invariants hold in {rounds} rounds, with {steps} steps and {plugin_calls} calls to the plugin");
    table.row([&"simulation", &held]);
    let made: Vec<_> = edits.iter().map(|(name, count)| format!("{name}: {count}")).collect();
    table.row([&"edits", &made.join(", ")]);
    let reason = fallback.as_ref().map(|reason| format!(", the first: {reason}")).unwrap_or_default();
    table.row([&"fallbacks", &format!("{fallbacks}{reason}")]);
    for (name, _) in edits.iter().filter(|(_, count)| **count == 0) {
        table.row([&"worth knowing", &format!("the edit {name:?} never changed the document")]);
    }
    if *plugin_calls == 0 {
        table.row([&"worth knowing", &"the edits caused no conflict that the plugin decided"]);
    }
}
