//! `cargo xtask dist`: an archive for Linux with both programs, their manual pages, completions, systemd units and
//! licences. The programs are linked statically. Two runs with the same sources and the same compiler give the same bytes.
//!
//! The C library is musl. A static glibc would still load modules of the system to resolve host names, and can crash in them.

use std::collections::{BTreeMap, BTreeSet};
use std::env::consts::ARCH;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::{Compression, GzBuilder};
use serde::Deserialize;
use sha2::{Digest, Sha256};
use tar::{Builder, HeaderMode};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const PROGRAMS: [&str; 2] = ["skerry", "skerry-edge"];
/// Where each shell looks for the completions of PROGRAM, below /usr/share.
const SHELLS: [(&str, &str); 3] = [
    ("bash", "bash-completion/completions/PROGRAM"),
    ("zsh", "zsh/site-functions/_PROGRAM"),
    ("fish", "fish/vendor_completions.d/PROGRAM.fish"),
];
/// Files of the repository and of Debian's package musl, and where they go in the archive.
const FILES: [(&str, &str); 17] = [
    ("README.md", "share/doc/skerry/README.md"),
    ("CHANGELOG.md", "share/doc/skerry/CHANGELOG.md"),
    ("LICENSE-APACHE", "share/doc/skerry/LICENSE-APACHE"),
    ("LICENSE-MIT", "share/doc/skerry/LICENSE-MIT"),
    ("/usr/share/doc/musl/copyright", "share/doc/skerry/LICENSE-musl"),
    ("deploy/skerry.toml", "share/doc/skerry/skerry.toml"),
    ("deploy/edge.toml", "share/doc/skerry/edge.toml"),
    ("deploy/alerts.yml", "share/doc/skerry/alerts.yml"),
    ("deploy/dashboard.json", "share/doc/skerry/dashboard.json"),
    ("docs/concepts/guarantees.md", "share/doc/skerry/docs/concepts/guarantees.md"),
    ("docs/operate/deploy.md", "share/doc/skerry/docs/operate/deploy.md"),
    ("docs/operate/monitoring.md", "share/doc/skerry/docs/operate/monitoring.md"),
    ("docs/operate/recovery.md", "share/doc/skerry/docs/operate/recovery.md"),
    ("docs/operate/security.md", "share/doc/skerry/docs/operate/security.md"),
    ("docs/reference/limits.md", "share/doc/skerry/docs/reference/limits.md"),
    ("deploy/skerry.service", "lib/systemd/system/skerry.service"),
    ("deploy/skerry-edge.service", "lib/systemd/system/skerry-edge.service"),
];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot run {program}")]
    Run { program: String, source: io::Error },
    #[error("{program} failed: {output}")]
    Failed { program: String, output: String },
    #[error("cannot read or write {}", path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("cannot parse the output of `cargo metadata`")]
    Metadata(#[from] serde_json::Error),
}

/// Builds the archive in `target/packages`. Cargo uses `target/dist` for the profile of that name.
///
/// # Errors
/// [`Error`] if a program cannot be built, or a file not be written.
pub(crate) fn run() -> Result<String, Error> {
    let target = format!("{ARCH}-unknown-linux-musl");
    let built = build(&target)?;
    let dist = PathBuf::from("target/packages");
    // The Containerfile takes the programs from here.
    let folder = dist.join("skerry");
    if folder.exists() {
        fs::remove_dir_all(&folder).map_err(at(&folder))?;
    }
    for program in PROGRAMS {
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
    // The Containerfile copies this folder, because an image without a shell cannot create folders.
    write(&dist.join("empty/.keep"), &[])?;
    for (from, to) in FILES {
        copy(Path::new(from), &folder.join(to))?;
    }
    write(&folder.join("share/doc/skerry/THIRD-PARTY-LICENSES"), licences(&target)?.as_bytes())?;
    let toolchain = PathBuf::from(output(Command::new("rustc").args(["--print", "sysroot"]))?.trim_end());
    let licence = toolchain.join("share/doc/rust/COPYRIGHT-library.html");
    copy(&licence, &folder.join("share/doc/skerry/LICENSE-rust-std.html"))?;

    let name = format!("skerry-{VERSION}-{ARCH}-linux");
    let archive = dist.join(format!("{name}.tar.gz"));
    pack(&folder, &name, &archive)?;
    let bytes = fs::read(&archive).map_err(at(&archive))?;
    let sum = hex::encode(Sha256::digest(&bytes));
    write(&dist.join("SHA256SUMS"), format!("{sum}  {name}.tar.gz\n").as_bytes())?;
    Ok(format!("{}: {:.1} MiB, SHA-256 {sum}", archive.display(), bytes.len() as f64 / f64::from(1 << 20)))
}

/// Builds both programs, and returns the folder that contains them.
fn build(target: &str) -> Result<PathBuf, Error> {
    let home = std::env::home_dir().unwrap_or_default();
    let cargo_home = std::env::var_os("CARGO_HOME").map_or_else(|| home.join(".cargo"), PathBuf::from);
    let here = std::env::current_dir().map_err(at(Path::new(".")))?;
    // Error messages of the programs name source files. They must not depend on where the sources are.
    let flags = format!(
        "--cfg tokio_unstable --remap-path-prefix={}=/cargo --remap-path-prefix={}=/skerry",
        cargo_home.display(),
        here.display()
    );
    let mut cargo = crate::cargo();
    cargo.args(["build", "--profile", "dist", "--locked", "--target", target]);
    cargo.args(["--package", "skerry-host", "--package", "skerry-edge", "--bins"]);
    // The C compiler writes this time into mimalloc, instead of the time of the build.
    cargo.env("SOURCE_DATE_EPOCH", std::env::var_os("SOURCE_DATE_EPOCH").unwrap_or_else(|| "0".into()));
    let status = cargo.env("RUSTFLAGS", flags).status();
    let status = status.map_err(|source| Error::Run { program: "cargo".to_owned(), source })?;
    if !status.success() {
        let output = format!("see above; it needs `rustup target add {target}` and musl-gcc (Debian: musl-tools)");
        return Err(Error::Failed { program: "cargo build".to_owned(), output });
    }
    let built = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| PathBuf::from("target"), PathBuf::from);
    Ok(built.join(target).join("dist"))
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
    let mut files = BTreeSet::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(next) = folders.pop() {
        for entry in fs::read_dir(&next).map_err(at(&next))? {
            let path = entry.map_err(at(&next))?.path();
            if path.is_dir() { folders.push(path) } else { _ = files.insert(path) }
        }
    }
    for path in files {
        let inside = path.strip_prefix(folder).expect("the file was found in this folder");
        tar.append_path_with_name(&path, Path::new(name).join(inside)).map_err(at(&path))?;
    }
    tar.into_inner().and_then(flate2::write::GzEncoder::finish).map_err(at(archive))?;
    Ok(())
}

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    manifest_path: PathBuf,
    source: Option<String>,
}

/// The licences of all crates in the programs. Each text appears once, below the names of its crates.
fn licences(target: &str) -> Result<String, Error> {
    let tree = ["tree", "--locked", "--edges", "normal", "--prefix", "none", "--format", "{p}", "--target", target];
    let tree = output(crate::cargo().args(tree).args(["--package", "skerry-host", "--package", "skerry-edge"]))?;
    let name_and_version = |line: &str| line.split(' ').take(2).collect::<Vec<_>>().join(" ");
    let used: BTreeSet<_> = tree.lines().map(name_and_version).collect();
    let metadata = output(crate::cargo().args(["metadata", "--locked", "--format-version", "1"]))?;
    let Metadata { packages } = serde_json::from_str(&metadata)?;
    let mut texts: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for Package { name, version, license, manifest_path, source } in packages {
        // Crates of Skerry have no source.
        if source.is_none() || !used.contains(&format!("{name} v{version}")) {
            continue;
        }
        let license = license.unwrap_or_else(|| "see its licence file".to_owned());
        let package = format!("{name} {version} ({license})");
        let folder = manifest_path.parent().unwrap_or(Path::new("."));
        let mut found = false;
        for entry in fs::read_dir(folder).map_err(at(folder))? {
            let path = entry.map_err(at(folder))?.path();
            let file = path.file_name().unwrap_or_default().to_string_lossy().to_uppercase();
            let is_licence =
                ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"].iter().any(|one| file.starts_with(one));
            if is_licence && path.is_file() {
                let text = String::from_utf8_lossy(&fs::read(&path).map_err(at(&path))?).trim().replace("\r\n", "\n");
                texts.entry(text).or_default().insert(package.clone());
                found = true;
            }
        }
        if !found {
            texts.entry("The crate contains no text of its licence.".to_owned()).or_default().insert(package);
        }
    }
    let parts = texts.into_iter().map(|(text, packages)| {
        let packages: Vec<_> = packages.into_iter().collect();
        format!("{}\n\n{text}\n", packages.join("\n"))
    });
    Ok(parts.collect::<Vec<_>>().join(&format!("\n{}\n\n", "-".repeat(80))))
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
