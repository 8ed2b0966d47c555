//! Checks and other tasks for contributors. `cargo xtask help` lists them.

use std::process::{Command as Process, ExitCode};

use clap::{Parser, Subcommand};

mod api;
mod check;
mod dist;
mod features;
mod flaws;
mod load;
mod prebuilt;
mod programs;
mod rooms;
mod sim;
mod sizes;
#[cfg(test)]
mod tiers;

#[derive(Parser)]
#[command(name = "cargo xtask", about = "Checks and other tasks for contributors")]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Compare the public interface of the libraries with that of the releases
    Api(api::Arguments),
    /// Check formatting, lints, documentation, the public interface, bundled plugins and tidiness; changes nothing
    Check,
    /// Build all packages of a release: an archive for Linux, the npm packages and the crates
    Dist(dist::Arguments),
    /// Build the bundled plugins into plugins/prebuilt and write down their digests
    Prebuilt(prebuilt::Arguments),
    /// List fifteen known flaws of databases, and the tests which show that Skerry does not have them
    Flaws,
    /// Compare Skerry with CouchDB and etcd on this machine
    Load(load::Arguments),
    /// Run simulated clusters: many seeds, or a single one again
    Sim(sim::Arguments),
    /// Build the programs and the shared library as for a release, and compare their sizes with the budgets
    Sizes,
}

fn main() -> ExitCode {
    let outcome = match Arguments::parse().command {
        Command::Api(arguments) => api::run(&arguments).map_err(|error| sentence(&error)),
        Command::Check => check::run().map_err(|error| sentence(&error)),
        Command::Dist(arguments) => dist::run(&arguments).map_err(|error| sentence(&error)),
        Command::Prebuilt(arguments) => prebuilt::run(&arguments).map_err(|error| sentence(&error)),
        Command::Flaws => flaws::run().map_err(|error| sentence(&error)),
        Command::Load(arguments) => load::run(&arguments).map_err(|error| sentence(&error)),
        Command::Sim(arguments) => sim::run(&arguments).map_err(|error| sentence(&error)),
        Command::Sizes => sizes::run().map_err(|error| sentence(&error)),
    };
    match outcome {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Cargo, as a shell would start it. Cargo describes the package xtask to this program in environment variables. If they
/// were passed on, the build script of ring would run again, and everything that depends on ring would be compiled again.
fn cargo() -> Process {
    let mut cargo = Process::new(env!("CARGO"));
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    for name in names.filter(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
        cargo.env_remove(name);
    }
    cargo
}

fn sentence(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |sentence, cause| format!("{sentence}: {cause}"))
}
