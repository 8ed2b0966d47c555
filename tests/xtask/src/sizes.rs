//! `cargo xtask sizes`: checks the size of each program and of the shared library, without symbols.
//! `replicas/js/test/package.test.js` checks the download of the npm package.

use std::path::PathBuf;
use std::process::Command;
use std::{fs, io};

use skerry_toolchain::program::{self, execute};

use crate::programs::{self, CORE, EDGE, LIBRARY, Program};

/// In bytes.
const BUDGETS: [(Program, u64); 3] = [(LIBRARY, 15_000_000), (EDGE, 22_000_000), (CORE, 80_000_000)];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Build(#[from] programs::Error),
    #[error(transparent)]
    Strip(#[from] program::Error),
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("over budget: {0}")]
    TooLarge(String),
}

pub(crate) fn run() -> Result<String, Error> {
    let folder = programs::target_folder().join("sizes");
    let mut too_large = Vec::new();
    for (program, budget) in BUDGETS {
        program.build(crate::cargo(), None, &folder)?;
        let path = folder.join(program.name);
        execute(Command::new("deploy/split-symbols").arg(&path).arg(path.with_extension("debug")))?;
        let bytes = fs::metadata(&path).map_err(|source| Error::Read { path, source })?.len();
        println!("{} has {bytes} bytes, and may have {budget}", program.name);
        if bytes > budget {
            too_large.push(program.name);
        }
    }
    if too_large.is_empty() {
        Ok("each file is within its budget".to_owned())
    } else {
        Err(Error::TooLarge(too_large.join(", ")))
    }
}
