//! `cargo xtask load`: runs the measurements in `tests/load`, most of them beside another system. It prints the results
//! and checks no limits.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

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
    /// The profile that Skerry is built with
    #[arg(long, default_value = "dist")]
    profile: String,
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
    #[error("the build failed")]
    Build,
    #[error("a measurement failed: see the output above")]
    Failed,
}

pub(crate) fn run(arguments: &Arguments) -> Result<String, Error> {
    let Arguments { etcd, couchdb, mongod, before, profile, part, documents, only } = arguments;
    let cargo = |arguments: &[&str], variables: &[(&str, OsString)]| {
        let mut cargo = crate::cargo();
        cargo.args(arguments).envs(variables.iter().cloned()).status().map_err(Error::Cargo)
    };
    if !cargo(&["build", "--profile", profile, "--package", "skerry-host", "--package", "skerry-edge"], &[])?.success()
    {
        return Err(Error::Build);
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the crate lies two folders deep");
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    let binary = target.join(if profile == "dev" { "debug" } else { profile }).join("skerry");
    let mut variables = vec![("SKERRY_BINARY", binary.into_os_string())];
    variables.extend(etcd.as_ref().map(|etcd| ("SKERRY_ETCD", OsString::from(etcd))));
    variables.extend(part.as_ref().map(|part| ("SKERRY_PART", OsString::from(part))));
    variables.extend(documents.map(|count| ("SKERRY_DOCUMENTS", OsString::from(count.to_string()))));
    for (name, path) in [("SKERRY_BEFORE", before), ("SKERRY_COUCHDB", couchdb), ("SKERRY_MONGOD", mongod)] {
        // Tests run in another working directory.
        let path = path.as_deref().map(std::path::absolute).transpose().map_err(Error::Cargo)?;
        variables.extend(path.map(|path| (name, path.into_os_string())));
    }
    let tests = ["test", "--workspace", "--test", "load", "--", "--ignored", "--nocapture", "--test-threads=1", only];
    let measured = cargo(&tests, &variables)?;
    if measured.success() { Ok("all measurements are done".to_owned()) } else { Err(Error::Failed) }
}
