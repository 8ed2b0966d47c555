//! The programs and the shared library of a release, and the Cargo profile of each.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use skerry_toolchain::program::{self, execute};

#[derive(Clone, Copy)]
pub(crate) struct Program<'a> {
    /// The name of the built file.
    pub(crate) name: &'a str,
    pub(crate) package: &'a str,
    /// In addition to the default ones.
    pub(crate) features: &'a str,
    pub(crate) profile: &'a str,
}

pub(crate) const CORE: Program = Program { name: "skerry", package: "skerry-host", features: "", profile: "dist" };
pub(crate) const EDGE: Program =
    Program { name: "skerry-edge", package: "skerry-edge", features: "", profile: "device" };
pub(crate) const LIBRARY: Program = Program { name: "libskerry_ffi.so", package: "skerry-ffi", ..EDGE };
pub(crate) const PROGRAMS: [Program; 2] = [CORE, EDGE];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot build {name}")]
    Cargo { name: String, source: program::Error },
    #[error("cannot copy {} to {}", built.display(), folder.display())]
    Copy { built: PathBuf, folder: PathBuf, source: io::Error },
}

impl Program<'_> {
    /// Builds the program for a target or for this machine, and copies it into a folder.
    pub(crate) fn build(&self, mut cargo: Command, target: Option<&str>, folder: &Path) -> Result<(), Error> {
        cargo.args(["build", "--locked", "--profile", self.profile, "--package", self.package]);
        cargo.args(["--features", self.features]);
        if self.name == LIBRARY.name {
            cargo.arg("--lib");
        } else {
            cargo.args(["--bin", self.name]);
        }
        cargo.args(target.into_iter().flat_map(|target| ["--target", target]));
        execute(&mut cargo).map_err(|source| Error::Cargo { name: self.name.to_owned(), source })?;
        let of_profile = if self.profile == "dev" { "debug" } else { self.profile };
        let built = target_folder().join(target.unwrap_or_default()).join(of_profile).join(self.name);
        let copied = fs::create_dir_all(folder).and_then(|()| fs::copy(&built, folder.join(self.name)));
        copied.map(drop).map_err(|source| Error::Copy { built, folder: folder.to_owned(), source })
    }
}

/// Where Cargo builds.
pub(crate) fn target_folder() -> PathBuf {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("the crate lies two folders deep");
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root.join("target"), PathBuf::from)
}
