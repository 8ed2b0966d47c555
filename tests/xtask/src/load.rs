//! `cargo xtask load`: runs the measurements in `tests/load`, most of them beside another system. It prints the results
//! and checks no limits.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use crate::programs::{self, CORE, EDGE, Program};

/// The measurements that need a further program, which embeds an edge as the shared library does.
const EMBEDDED: [(&str, Program); 2] = [
    ("measure_languages", Program { name: "skerry-ffi-baseline", package: "skerry-ffi", ..EDGE }),
    (
        "measure_beside_sqlite",
        Program { name: "skerry-ffi-sqlite", package: "skerry-ffi", features: "sqlite-bench", ..EDGE },
    ),
];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The etcd binary [default: etcd on the PATH]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// The start script of CouchDB [default: couchdb on the PATH]
    #[arg(long, value_name = "FILE")]
    couchdb: Option<PathBuf>,
    /// The server of MongoDB [default: mongod on the PATH]
    #[arg(long, value_name = "FILE")]
    mongod: Option<PathBuf>,
    /// An earlier build of skerry, with its skerry-edge in the same folder. `speed` measures it too
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// Build all programs with this profile [default: each with that of its package]
    #[arg(long)]
    profile: Option<String>,
    /// Measure the programs in this folder, instead of building them
    #[arg(long, value_name = "FOLDER", conflicts_with = "profile")]
    programs: Option<PathBuf>,
    /// Measure only this part of the main table: beside CouchDB, beside etcd, with many documents, queries beside
    /// MongoDB and CouchDB, or puts with indexes and live queries
    #[arg(long, value_parser = ["edge", "requests", "size", "queries", "indexes"])]
    part: Option<String>,
    /// The documents for the main table. `queries` also uses ten times as many, `size` a hundred times [default: 100000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    documents: Option<u32>,
    /// Run the measurements whose names contain this: attachments, clusters, failover, fleet, fusion, goals, growth, idle, languages,
    /// life, removals, rights, search, speed, sqlite, tenants, tills, time, tokens, transactions or waiting. `measure` runs all
    #[arg(default_value = "goals")]
    only: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot run cargo")]
    Cargo(#[source] std::io::Error),
    #[error(transparent)]
    Build(#[from] programs::Error),
    #[error("the load has failed: see the output above")]
    Failed,
}

pub(crate) fn run(arguments: &Arguments) -> Result<String, Error> {
    let Arguments { etcd, couchdb, mongod, before, profile, programs, part, documents, only } = arguments;
    let folder = programs.clone().map_or_else(|| build(profile.as_deref(), only), Ok)?;
    let mut variables = Vec::from_iter(etcd.as_ref().map(|etcd| ("SKERRY_ETCD", OsString::from(etcd))));
    variables.extend(part.as_ref().map(|part| ("SKERRY_PART", OsString::from(part))));
    variables.extend(documents.map(|count| ("SKERRY_DOCUMENTS", OsString::from(count.to_string()))));
    for (name, path) in [("SKERRY_BEFORE", before), ("SKERRY_COUCHDB", couchdb), ("SKERRY_MONGOD", mongod)] {
        // Tests run in another working directory.
        let path = path.as_deref().map(std::path::absolute).transpose().map_err(Error::Cargo)?;
        variables.extend(path.map(|path| (name, path.into_os_string())));
    }
    measure(&folder, only, variables)?;
    Ok("all measurements are done".to_owned())
}

/// Builds the programs that the measurements need, and returns their folder.
fn build(profile: Option<&str>, only: &str) -> Result<PathBuf, programs::Error> {
    let folder = programs::target_folder().join("measured");
    let embedded = EMBEDDED.into_iter().filter(|(measurement, _)| measurement.contains(only));
    for program in [CORE, EDGE].into_iter().chain(embedded.map(|(_, program)| program)) {
        Program { profile: profile.unwrap_or(program.profile), ..program }.build(crate::cargo(), None, &folder)?;
    }
    Ok(folder)
}

/// Runs the measurements whose names contain `only`, with the programs in a folder.
pub(crate) fn measure(programs: &Path, only: &str, variables: Vec<(&str, OsString)>) -> Result<(), Error> {
    let core = std::path::absolute(programs.join(CORE.name)).map_err(Error::Cargo)?;
    let mut cargo = crate::cargo();
    cargo.args(["test", "--workspace", "--test", "load", "--", "--ignored", "--nocapture", "--test-threads=1", only]);
    let measured = cargo.env("SKERRY_BINARY", core).envs(variables).status().map_err(Error::Cargo)?;
    if measured.success() { Ok(()) } else { Err(Error::Failed) }
}
