//! Compiles the programs of a release, with or without profile-guided optimization (PGO).
//!
//! For PGO, a first build of `skerry` counts how often each branch runs under the load of `tests/load/training.rs`. The second build
//! uses these counts. They differ between runs, so two such builds are not equal.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use skerry_toolchain::program::execute;

use super::{Error, at, output};
use crate::programs::{CORE, EDGE, target_folder};

const TRAINING: &str = "measure_which_code_is_hot";

/// Builds both programs, and returns the folder that contains them.
pub(super) fn programs(target: &str, with_pgo: bool) -> Result<PathBuf, Error> {
    check_target(target)?;
    let profile_tool = with_pgo.then(find_profile_tool).transpose()?;
    let folder = std::path::absolute(target_folder().join("programs")).map_err(at(Path::new(".")))?;
    EDGE.build(cargo(None)?, Some(target), &folder)?;
    let counts = profile_tool.map(|tool| train(&tool, target, &folder)).transpose()?;
    let flag = counts.map(|counts| format!("-Cprofile-use={}", counts.display()));
    CORE.build(cargo(flag)?, Some(target), &folder)?;
    Ok(folder)
}

/// Runs the training with a build that counts, and returns the file with the counts.
fn train(profile_tool: &Path, target: &str, folder: &Path) -> Result<PathBuf, Error> {
    let raw = folder.join("raw-counts");
    if raw.exists() {
        fs::remove_dir_all(&raw).map_err(at(&raw))?;
    }
    CORE.build(cargo(Some(format!("-Cprofile-generate={}", raw.display())))?, Some(target), folder)?;
    crate::load::measure(folder, TRAINING, Vec::new())?;
    let merged = folder.join("counts.profdata");
    execute(Command::new(profile_tool).args(["merge", "--output"]).arg(&merged).arg(&raw))?;
    Ok(merged)
}

/// Cargo, with the flags of a release and perhaps a further one.
fn cargo(further: Option<String>) -> Result<Command, Error> {
    let home = std::env::home_dir().unwrap_or_default();
    let cargo_home = std::env::var_os("CARGO_HOME").map_or_else(|| home.join(".cargo"), PathBuf::from);
    let here = std::env::current_dir().map_err(at(Path::new(".")))?;
    let mut flags = vec![
        "--cfg=tokio_unstable".to_owned(),
        // Error messages of the programs name source files. They must not depend on where the sources are.
        format!("--remap-path-prefix={}=/cargo", cargo_home.display()),
        format!("--remap-path-prefix={}=/skerry", here.display()),
    ];
    flags.extend(further);
    let mut cargo = crate::cargo();
    cargo.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    // The C compiler writes this time into mimalloc, instead of the time of the build.
    cargo.env("SOURCE_DATE_EPOCH", std::env::var_os("SOURCE_DATE_EPOCH").unwrap_or_else(|| "0".into()));
    Ok(cargo)
}

fn check_target(target: &str) -> Result<(), Error> {
    if standard_library(&["--target", target])?.is_dir() { Ok(()) } else { Err(Error::NoTarget(target.to_owned())) }
}

/// The llvm-profdata of the compiler's own LLVM. Other versions cannot read the counts.
fn find_profile_tool() -> Result<PathBuf, Error> {
    let installed = standard_library(&[])?.with_file_name("bin").join("llvm-profdata");
    let tool = std::env::var_os("LLVM_PROFDATA").map_or(installed, PathBuf::from);
    let runs = output(Command::new(&tool).arg("--version")).is_ok();
    if runs { Ok(tool) } else { Err(Error::NoProfileTool(tool)) }
}

/// The folder in which rustc with these options looks for the standard library.
fn standard_library(options: &[&str]) -> Result<PathBuf, Error> {
    Ok(output(Command::new("rustc").args(["--print", "target-libdir"]).args(options))?.trim_end().into())
}
