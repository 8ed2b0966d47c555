//! `cargo xtask dist`: builds all packages of a release. The archive for Linux has both programs, their manual pages, completions,
//! systemd units and licences. The programs are linked statically. Two runs with the same sources and the same compiler give
//! the same archive.
//!
//! The C library is musl. A static glibc would still load modules of the system to resolve host names, and can crash in them.

mod compile;

use std::collections::BTreeSet;
use std::env::consts::ARCH;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::{Compression, GzBuilder};
use sha2::{Digest, Sha256};
use skerry_toolchain::program::{self, execute};
use tar::{Builder, HeaderMode};

use crate::programs::{self, EDGE, PROGRAMS};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Where each shell looks for the completions of PROGRAM, below /usr/share.
const SHELLS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/PROGRAM"),
    ("zsh", "zsh/site-functions/_PROGRAM"),
    ("fish", "fish/vendor_completions.d/PROGRAM.fish"),
];
/// Files of the repository, and where they go in the archive.
const FILES: [(&str, &str); 12] = [
    ("README.md", "share/doc/skerry/README.md"),
    ("CHANGELOG.md", "share/doc/skerry/CHANGELOG.md"),
    ("ARCHITECTURE.md", "share/doc/skerry/ARCHITECTURE.md"),
    ("CONTRIBUTING.md", "share/doc/skerry/CONTRIBUTING.md"),
    ("LICENSE-APACHE", "share/doc/skerry/LICENSE-APACHE"),
    ("LICENSE-MIT", "share/doc/skerry/LICENSE-MIT"),
    ("deploy/skerry.toml", "share/doc/skerry/skerry.toml"),
    ("deploy/edge.toml", "share/doc/skerry/edge.toml"),
    ("deploy/alerts.yml", "share/doc/skerry/alerts.yml"),
    ("deploy/dashboard.json", "share/doc/skerry/dashboard.json"),
    ("deploy/skerry.service", "lib/systemd/system/skerry.service"),
    ("deploy/skerry-edge.service", "lib/systemd/system/skerry-edge.service"),
];

/// The packages with `publish = false`, which `cargo package` would pack too.
const UNPUBLISHED: [&str; 9] = [
    "xtask",
    "skerry-ffi",
    "skerry-test*",
    "skerry-bounded-counter",
    "skerry-calendar-booking",
    "skerry-max-register",
    "skerry-multi-value",
    "skerry-ordered-list",
    "skerry-stock",
];
/// The endings of the files that a release publishes.
const ENDINGS: [&str; 4] = [".tar.gz", ".tgz", ".crate", ".debug"];

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Build only these packages
    #[arg(long, value_enum, value_delimiter = ',', default_value = "programs,edge,crates")]
    only: Vec<Part>,
    /// Pack the programs in this folder, instead of building them with musl
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
    /// The target of the programs. Only one with musl gives programs that run on every Linux
    #[arg(long, value_name = "TUPLE", default_value_t = format!("{ARCH}-unknown-linux-musl"))]
    target: String,
    /// Compile `skerry` with profile-guided optimization. Needs `rustup component add llvm-tools`, or LLVM_PROFDATA
    #[arg(long, conflicts_with = "programs")]
    pgo: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// The archive, and the npm packages with the programs
    Programs,
    /// The npm package @skerry/edge
    Edge,
    Crates,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot run {program}")]
    Run { program: String, source: io::Error },
    #[error("{program} failed: {output}")]
    Failed { program: String, output: String },
    #[error(transparent)]
    Program(#[from] program::Error),
    #[error(transparent)]
    Build(#[from] programs::Error),
    #[error(
        "Rust lacks the target {0}: use `rustup target add {0}`. One with musl also needs musl-gcc (Debian: musl-tools)"
    )]
    NoTarget(String),
    #[error("cannot train the program")]
    Training(#[from] crate::load::Error),
    #[error("{} does not run: use `rustup component add llvm-tools`, or name llvm-profdata in LLVM_PROFDATA", .0.display())]
    NoProfileTool(PathBuf),
    #[error("cannot read or write {}", path.display())]
    File { path: PathBuf, source: io::Error },
}

/// Builds the packages in `target/packages`, and deletes older ones. Cargo uses `target/dist` for the profile of that name.
///
/// # Errors
/// [`Error`] if a package cannot be built, or a file not be written.
pub(crate) fn run(arguments: &Arguments) -> Result<String, Error> {
    let dist = std::path::absolute("target/packages").map_err(at(Path::new(".")))?;
    if dist.exists() {
        fs::remove_dir_all(&dist).map_err(at(&dist))?;
    }
    fs::create_dir_all(&dist).map_err(at(&dist))?;
    for part in &arguments.only {
        match part {
            Part::Programs => pack_programs(&dist, arguments)?,
            Part::Edge => pack_edge(&dist)?,
            Part::Crates => pack_crates(&dist)?,
        }
    }
    let (mut sums, mut report) = (String::new(), format!("in {}:", dist.display()));
    for file in files_in(&dist)? {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        if ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            let bytes = fs::read(&file).map_err(at(&file))?;
            sums += &format!("{}  {name}\n", hex::encode(Sha256::digest(&bytes)));
            report += &format!("\n  {name}: {:.1} MiB", bytes.len() as f64 / f64::from(1 << 20));
        }
    }
    write(&dist.join("SHA256SUMS"), sums.as_bytes())?;
    Ok(report)
}

fn pack_edge(dist: &Path) -> Result<(), Error> {
    let npm = |arguments: &[&str]| execute(Command::new("npm").args(arguments).current_dir("replicas/js"));
    npm(&["ci", "--no-audit", "--no-fund"])?;
    npm(&["run", "build:wasm", "--", "--small"])?;
    npm(&["run", "build"])?;
    Ok(npm(&["pack", "--pack-destination", &dist.to_string_lossy()])?)
}

/// Cargo verifies each crate: it builds the packed files alone.
fn pack_crates(dist: &Path) -> Result<(), Error> {
    let built = dist.with_file_name("crates");
    let packed = built.join("package");
    if packed.exists() {
        fs::remove_dir_all(&packed).map_err(at(&packed))?;
    }
    let mut cargo = crate::cargo();
    cargo.args(["package", "--workspace", "--locked", "--target-dir"]).arg(&built);
    cargo.args(UNPUBLISHED.iter().flat_map(|package| ["--exclude", package]));
    execute(cargo.env("CARGO_PROFILE_DEV_DEBUG", "false").env("CARGO_INCREMENTAL", "0"))?;
    let mut crates =
        files_in(&packed)?.into_iter().filter(|file| file.extension().is_some_and(|ending| ending == "crate"));
    crates.try_for_each(|file| copy(&file, &dist.join(file.file_name().unwrap_or_default())))
}

fn pack_programs(dist: &Path, Arguments { programs, target, pgo, .. }: &Arguments) -> Result<(), Error> {
    // The Containerfile takes the programs from here.
    let folder = dist.join("skerry");
    let built = programs.clone().map_or_else(|| compile::programs(target, *pgo), Ok)?;
    if programs.is_none() && target.ends_with("-musl") {
        copy(Path::new("/usr/share/doc/musl/copyright"), &folder.join("share/doc/skerry/LICENSE-musl"))?;
    }
    for program in PROGRAMS.map(|program| program.name) {
        check_no_test_switches(&built.join(program))?;
        copy(&built.join(program), &folder.join("bin").join(program))?;
        let manual = folder.join("share/man/man1");
        fs::create_dir_all(&manual).map_err(at(&manual))?;
        output(Command::new(built.join(program)).arg("manual").arg(&manual))?;
        for (shell, place) in SHELLS {
            let script = output(Command::new(built.join(program)).args(["completions", shell]))?;
            write(&folder.join("share").join(place.replace("PROGRAM", program)), script.as_bytes())?;
        }
    }
    let symbols = dist.join(format!("{}-{VERSION}-{ARCH}-linux.debug", EDGE.name));
    execute(Command::new("deploy/split-symbols").arg(folder.join("bin").join(EDGE.name)).arg(symbols))?;
    // The Containerfile copies this folder, because an image without a shell cannot create folders.
    write(&dist.join("empty/.keep"), &[])?;
    for (from, to) in FILES {
        copy(Path::new(from), &folder.join(to))?;
    }
    for page in files_below(Path::new("docs"))? {
        copy(&page, &folder.join("share/doc/skerry").join(&page))?;
    }
    let licences = output(Command::new("node").args(["deploy/npm/licences.js", target, "skerry-host", "skerry-edge"]))?;
    write(&folder.join("share/doc/skerry/THIRD-PARTY-LICENSES"), licences.as_bytes())?;
    let toolchain = PathBuf::from(output(Command::new("rustc").args(["--print", "sysroot"]))?.trim_end());
    let licence = toolchain.join("share/doc/rust/COPYRIGHT-library.html");
    copy(&licence, &folder.join("share/doc/skerry/LICENSE-rust-std.html"))?;

    let name = format!("skerry-{VERSION}-{ARCH}-linux");
    pack(&folder, &name, &dist.join(format!("{name}.tar.gz")))?;
    Ok(execute(Command::new("node").arg("deploy/npm/pack.js").arg(&folder).arg(VERSION).arg(dist))?)
}

/// Fails if a program has the variables with which tests disable protocol rules or imitate the next release.
fn check_no_test_switches(program: &Path) -> Result<(), Error> {
    let symbols = output(Command::new("nm").arg("--demangle").arg(program))?;
    match symbols.lines().find(|symbol| symbol.contains("::mistake::MADE") || symbol.contains("::NEXT_RELEASE")) {
        Some(symbol) => {
            Err(Error::Failed { program: "the check for test switches".to_owned(), output: symbol.to_owned() })
        }
        None => Ok(()),
    }
}

/// Writes a folder to a compressed tar archive, without the times and owners of its files.
fn pack(folder: &Path, name: &str, archive: &Path) -> Result<(), Error> {
    let file = File::create(archive).map_err(at(archive))?;
    let mut tar = Builder::new(GzBuilder::new().mtime(0).write(file, Compression::best()));
    tar.mode(HeaderMode::Deterministic);
    for path in files_below(folder)? {
        let inside = path.strip_prefix(folder).expect("the file was found in this folder");
        tar.append_path_with_name(&path, Path::new(name).join(inside)).map_err(at(&path))?;
    }
    tar.into_inner().and_then(flate2::write::GzEncoder::finish).map_err(at(archive))?;
    Ok(())
}

fn files_below(folder: &Path) -> Result<BTreeSet<PathBuf>, Error> {
    let (mut files, mut folders) = (BTreeSet::new(), vec![folder.to_owned()]);
    while let Some(next) = folders.pop() {
        for path in files_in(&next)? {
            if path.is_dir() { folders.push(path) } else { _ = files.insert(path) }
        }
    }
    Ok(files)
}

fn files_in(folder: &Path) -> Result<BTreeSet<PathBuf>, Error> {
    let entries = fs::read_dir(folder).map_err(at(folder))?;
    entries.map(|entry| entry.map(|entry| entry.path()).map_err(at(folder))).collect()
}

fn output(command: &mut Command) -> Result<String, Error> {
    let program = command.get_program().to_string_lossy().into_owned();
    let output = command.output().map_err(|source| Error::Run { program: program.clone(), source })?;
    if !output.status.success() {
        return Err(Error::Failed { program, output: String::from_utf8_lossy(&output.stderr).into_owned() });
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    create_folder_of(to)?;
    fs::copy(from, to).map(|_| ()).map_err(at(from))
}

fn write(path: &Path, content: &[u8]) -> Result<(), Error> {
    create_folder_of(path)?;
    fs::write(path, content).map_err(at(path))
}

fn create_folder_of(path: &Path) -> Result<(), Error> {
    let folder = path.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(folder).map_err(at(folder))
}

fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |source| Error::File { path: path.to_owned(), source }
}
