//! `cargo xtask check`: checks formatting, lints, documentation, the public interface, the bundled plugins, and the tidiness of
//! files. It changes no file.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use crate::{api, features, prebuilt, rooms};

/// Words that mark unfinished work. They are composed here, so that this file does not contain them.
const MARKERS: [&str; 4] = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("XX", "X:"), concat!("todo", "!(")];
/// A longer file has more than one subject.
const FILE_LINES_MAX: usize = 1_000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot run {program}")]
    Run { program: &'static str, source: io::Error },
    #[error("{what} failed")]
    Failed { what: &'static str },
    #[error(transparent)]
    Api(#[from] api::Error),
    #[error(transparent)]
    Prebuilt(#[from] prebuilt::Error),
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("files that need tidying:\n  {}", .0.join("\n  "))]
    Untidy(Vec<String>),
    #[error(
        "these dependencies are compiled twice, because their features differ; see replicas/edge/Cargo.toml \
         and tests/features:\n  {}",
        .0.join("\n  ")
    )]
    CompiledTwice(Vec<String>),
}

/// Runs all checks, cheapest first.
///
/// # Errors
/// The first check that fails.
pub(crate) fn run() -> Result<String, Error> {
    tidy()?;
    let differences = features::differences().map_err(|source| Error::Run { program: "cargo", source })?;
    if !differences.is_empty() {
        return Err(Error::CompiledTwice(differences));
    }
    prebuilt::run(&prebuilt::Arguments { check: true })?;
    cargo("formatting (run `cargo fmt`)", &["fmt", "--check"])?;
    let clippy = ["clippy", "--workspace", "--all-targets", "--quiet", "--", "-D", "warnings"];
    cargo("clippy", &clippy)?;
    // `--all-targets` leaves out the test programs with `test = false`.
    let clippy = ["clippy", "--workspace", "--test", "*", "--quiet", "--", "-D", "warnings"];
    cargo("clippy on all test programs", &clippy)?;
    api::run(&api::Arguments { record: false })?;
    Ok("all checks pass".to_owned())
}

fn cargo(what: &'static str, arguments: &[&str]) -> Result<(), Error> {
    let status = crate::cargo().args(arguments).status().map_err(|source| Error::Run { program: "cargo", source })?;
    if status.success() { Ok(()) } else { Err(Error::Failed { what }) }
}

/// Checks all files that git tracks: no marks of unfinished work, no file that is too long, and no import in host/
/// from a folder above.
fn tidy() -> Result<(), Error> {
    let listed = Command::new("git")
        .args(["ls-files", "*.rs", "*.md", "*.toml", "*.wit"])
        .output()
        .map_err(|source| Error::Run { program: "git", source })?;
    let mut untidy = Vec::new();
    for name in String::from_utf8_lossy(&listed.stdout).lines().filter(|name| Path::new(name).exists()) {
        let text = fs::read_to_string(name).map_err(|source| Error::Read { path: name.into(), source })?;
        for (number, line) in text.lines().enumerate() {
            if let Some(marker) = MARKERS.iter().find(|marker| line.contains(**marker)) {
                untidy.push(format!("{name}:{}: {marker}", number + 1));
            }
        }
        if let Some(file) = rooms::within_crate(name) {
            let upward = rooms::upward_imports(file, &text);
            untidy.extend(upward.into_iter().map(|(line, wrong)| format!("{name}:{line}: {wrong}")));
        }
        let lines = text.lines().count();
        if name.ends_with(".rs") && lines > FILE_LINES_MAX {
            untidy.push(format!("{name}: {lines} lines, the limit is {FILE_LINES_MAX}; split the file by subject"));
        }
    }
    if untidy.is_empty() { Ok(()) } else { Err(Error::Untidy(untidy)) }
}
