//! `cargo xtask load`: runs the measurements in `tests/load`, most of them beside another system. It prints the results
//! and checks no limits.

use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The etcd binary [default: etcd on the PATH]
    #[arg(long, value_name = "FILE")]
    etcd: Option<PathBuf>,
    /// An earlier build of skerry, with its skerry-edge in the same folder. The table of speed measures it too
    #[arg(long, value_name = "FILE")]
    before: Option<PathBuf>,
    /// The profile that Skerry is built with
    #[arg(long, default_value = "dist")]
    profile: String,
    /// Run only the measurements whose names contain this: clusters, failover, fusion, growth,
    /// idle, speed, tills, time, tokens, transactions or waiting
    #[arg(default_value = "measure")]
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
    let Arguments { etcd, before, profile, only } = arguments;
    let cargo = |arguments: &[&str], variables: &[(&str, &Path)]| {
        let mut cargo = crate::cargo();
        cargo.args(arguments).envs(variables.iter().copied()).status().map_err(Error::Cargo)
    };
    if !cargo(&["build", "--profile", profile], &[])?.success() {
        return Err(Error::Build);
    }
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the crate lies two folders deep");
    let target = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from);
    let binary = target.join(if profile == "dev" { "debug" } else { profile }).join("skerry");
    let mut variables = vec![("SKERRY_BINARY", binary.as_path())];
    variables.extend(etcd.as_deref().map(|etcd| ("SKERRY_ETCD", etcd)));
    // Tests run in another working directory.
    let before = before.as_deref().map(std::path::absolute).transpose().map_err(Error::Cargo)?;
    variables.extend(before.as_deref().map(|before| ("SKERRY_BEFORE", before)));
    let tests = ["test", "--workspace", "--test", "load", "--", "--ignored", "--nocapture", "--test-threads=1", only];
    let measured = cargo(&tests, &variables)?;
    if measured.success() { Ok("all measurements are done".to_owned()) } else { Err(Error::Failed) }
}
