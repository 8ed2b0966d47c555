//! `skerry dev`: a cluster of three nodes and two edges on this machine, or several linked clusters.

mod cities;
mod machine;
mod story;

use std::path::PathBuf;

use clap::Args;
use skerry_api::cli::memory::{self, MemoryArguments};
use skerry_api::cli::{OriginArguments, Output};
use skerry_model::memory::ServerKind;

use super::serve::stop_at_signal;
use crate::telemetry::logs;
use machine::{DevOptions, Machine};

/// Try Skerry on this machine: runs three core nodes and two edges on loopback, with example data and one conflict
#[derive(Debug, Clone, Args)]
pub(super) struct Dev {
    /// Data folder of all nodes and edges
    #[arg(long, default_value = "./skerry-data", value_name = "FOLDER")]
    data: PathBuf,
    /// Run this many linked clusters instead, each with one node and a shop
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u16).range(2..=cities::NAMES.len() as i64))]
    clusters: Option<u16>,
    /// Memory budget of each core node, such as 256MiB [default: as for `serve`, with the machine divided among the nodes]
    #[arg(long, env = "SKERRY_MEMORY", value_name = "SIZE", value_parser = memory::size)]
    memory: Option<u64>,
    #[command(flatten)]
    pages: OriginArguments,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error("cannot wait for SIGINT and SIGTERM: {0}")]
    Signals(#[source] std::io::Error),
    #[error(transparent)]
    Memory(#[from] memory::Error),
    #[error(transparent)]
    Dev(#[from] machine::Error),
}

impl Dev {
    pub(super) async fn run(&self, output: Output) -> Result<(), Error> {
        // Only warnings and errors: more log lines would interrupt the text that the command prints for people.
        logs::begin("warn,skerry_edge=error,skerry_host::links=error,openraft=error", false);
        let nodes = self.clusters.map_or(story::CORE_PORTS.len(), usize::from);
        memory::adopt(MemoryArguments { memory: self.memory }.budget_of_each(ServerKind::Core, nodes)?);
        let stop = stop_at_signal().map_err(Error::Signals)?;
        let options = DevOptions { data: self.data.clone(), origins: self.pages.origins.clone(), output };
        let play = async |machine: &mut Machine| match self.clusters {
            Some(count) => cities::play(machine, count).await,
            None => story::play(machine).await,
        };
        Ok(Box::pin(Machine::run(options, stop, play)).await?)
    }
}
