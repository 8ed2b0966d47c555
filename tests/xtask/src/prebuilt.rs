//! `cargo xtask prebuilt`: builds the bundled plugins into plugins/prebuilt, so that nobody needs a WebAssembly
//! compiler to run Skerry. `digests.toml` in that folder records the sources and the compiler of each plugin. The same
//! sources and compiler give the same bytes in any folder of any machine, because the compiler sees renamed paths. A
//! component that still contains a real path is refused.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use skerry_toolchain::{Crate, Toolchain, Versions, toolchains};

/// The bundled plugins, and those of the tests. The package of plugin NAME is `skerry-NAME`.
const NAMES: [&str; 8] = [
    "bounded-counter",
    "calendar-booking",
    "max-register",
    "multi-value",
    "ordered-list",
    "stock",
    "test-resolver",
    "test-rule",
];

/// Copies of plugins/wit. A published crate has only its own folder, and links would fail on Windows.
const CONTRACT_COPIES: [&str; 2] = ["guest-sdk/wit", "plugins/runtime/wit"];
const DIGESTS: &str = "plugins/prebuilt/digests.toml";

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// Change nothing. Check the binaries against their digests, and the sources against those that the binaries were
    /// built from. If the recorded compiler is installed, also check that a fresh build gives the same binaries
    #[arg(long)]
    pub(crate) check: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error("cannot read {}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error("{DIGESTS} is damaged: run `cargo xtask prebuilt` to write it again")]
    Record { source: toml::de::Error },
    #[error("{DIGESTS} cannot be written as TOML")]
    Encode { source: toml::ser::Error },
    #[error("{DIGESTS} does not list {name}: run `cargo xtask prebuilt`")]
    Missing { name: &'static str },
    #[error("{name}.wasm has the digest {found}, but {DIGESTS} says {expected}")]
    Digest { name: &'static str, expected: String, found: String },
    #[error("the sources of {name} have changed since {name}.wasm was built: run `cargo xtask prebuilt`")]
    Sources { name: &'static str },
    #[error("a fresh build of {name} has the digest {found}, {DIGESTS} says {expected}: run `cargo xtask prebuilt`")]
    Rebuilt { name: &'static str, expected: String, found: String },
    #[error("{copy} differs from plugins/wit: run `cargo xtask prebuilt`")]
    Contract { copy: &'static str },
    #[error(transparent)]
    Build(#[from] skerry_toolchain::Error),
}

/// The contents of `digests.toml`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Record {
    toolchain: Versions,
    plugins: BTreeMap<String, Plugin>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Plugin {
    /// BLAKE3 of the component. Clusters identify the plugin by it.
    digest: String,
    bytes: usize,
    /// BLAKE3 of everything that the component was built from: contract, SDK and the plugin's own package.
    sources: String,
}

pub(crate) fn run(arguments: &Arguments) -> Result<String, Error> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let root = root.canonicalize().map_err(|source| Error::Read { path: root, source })?;
    if arguments.check { check(&root) } else { build_all(&root) }
}

fn build_all(root: &Path) -> Result<String, Error> {
    for (name, content) in contents(&root.join("plugins/wit"))? {
        CONTRACT_COPIES.iter().try_for_each(|copy| write(&root.join(copy).join(&name), &content))?;
    }
    let recorded = read(&root.join(DIGESTS)).ok().and_then(|bytes| toml::from_slice::<Record>(&bytes).ok());
    let mut found = toolchains()?;
    let preferred =
        found.iter().position(|toolchain| recorded.as_ref().is_some_and(|r| r.toolchain == toolchain.versions));
    let toolchain = found.swap_remove(preferred.unwrap_or(0));
    let mut plugins = BTreeMap::new();
    for name in NAMES {
        let component = build(root, name, &toolchain)?;
        write(&paths(root, name).1, &component)?;
        let plugin = Plugin { digest: digest(&component), bytes: component.len(), sources: sources(root, name)? };
        plugins.insert(name.to_owned(), plugin);
    }
    let record = Record { toolchain: toolchain.versions, plugins };
    let text = toml::to_string(&record).map_err(|source| Error::Encode { source })?;
    write(&root.join(DIGESTS), format!("# Written by `cargo xtask prebuilt`.\n{text}").as_bytes())?;
    Ok(format!("built {} with {}", NAMES.join(", "), record.toolchain.rustc))
}

fn check(root: &Path) -> Result<String, Error> {
    for copy in CONTRACT_COPIES {
        if contents(&root.join(copy))? != contents(&root.join("plugins/wit"))? {
            return Err(Error::Contract { copy });
        }
    }
    let record: Record = toml::from_slice(&read(&root.join(DIGESTS))?).map_err(|source| Error::Record { source })?;
    for name in NAMES {
        let plugin = record.plugins.get(name).ok_or(Error::Missing { name })?;
        let found = digest(&read(&paths(root, name).1)?);
        if found != plugin.digest {
            return Err(Error::Digest { name, expected: plugin.digest.clone(), found });
        }
        if sources(root, name)? != plugin.sources {
            return Err(Error::Sources { name });
        }
    }
    let installed = toolchains().unwrap_or_default();
    let Some(toolchain) = installed.iter().find(|toolchain| toolchain.versions == record.toolchain) else {
        return Ok(
            "digests and sources agree; the recorded toolchain is not installed, so nothing was built".to_owned()
        );
    };
    for name in NAMES {
        let (found, expected) = (digest(&build(root, name, toolchain)?), &record.plugins[name].digest);
        if found != *expected {
            return Err(Error::Rebuilt { name, expected: expected.clone(), found });
        }
    }
    Ok("digests and sources agree, and a fresh build gives the same bytes".to_owned())
}

fn build(root: &Path, name: &'static str, toolchain: &Toolchain) -> Result<Vec<u8>, Error> {
    let (package, target) = (format!("skerry-{name}"), root.join("target/guests"));
    let krate = Crate { folder: root, folder_name: "/skerry", package: &package, target: &target, locked: true };
    Ok(skerry_toolchain::build(krate, toolchain)?)
}

/// The folder of a plugin's package, and the file of its component.
fn paths(root: &Path, name: &str) -> (PathBuf, PathBuf) {
    let (package, folder) = match name.strip_prefix("test-") {
        Some(kind) => (root.join("tests").join(kind), root.join("tests").join(kind)),
        None => (root.join("plugins/standard").join(name), root.join("plugins/prebuilt")),
    };
    (package, folder.join(format!("{name}.wasm")))
}

/// BLAKE3 over the paths and contents of all files that a plugin is built from.
fn sources(root: &Path, name: &str) -> Result<String, Error> {
    let (mut files, (package, component)) = (vec![root.join("guest-sdk/Cargo.toml")], paths(root, name));
    for folder in [root.join("guest-sdk/src"), root.join("guest-sdk/wit"), package] {
        collect(&folder, &mut files)?;
    }
    files.retain(|file| *file != component);
    files.sort();
    let mut hasher = blake3::Hasher::new();
    for file in files {
        let relative = file.strip_prefix(root).unwrap_or(&file).display().to_string();
        let content = read(&file)?;
        for field in [relative.as_bytes(), &content] {
            hasher.update(&(field.len() as u64).to_le_bytes()).update(field);
        }
    }
    Ok(hex::encode(hasher.finalize().as_bytes()))
}

/// The files of a folder, by their names.
fn contents(folder: &Path) -> Result<BTreeMap<OsString, Vec<u8>>, Error> {
    entries(folder)?.iter().map(|file| Ok((file.file_name().unwrap_or_default().to_owned(), read(file)?))).collect()
}

fn collect(folder: &Path, files: &mut Vec<PathBuf>) -> Result<(), Error> {
    for entry in entries(folder)? {
        if entry.is_dir() {
            collect(&entry, files)?;
        } else {
            files.push(entry);
        }
    }
    Ok(())
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>, Error> {
    let failed = |source| Error::Read { path: folder.to_owned(), source };
    let paths = fs::read_dir(folder).map_err(failed)?.map(|entry| entry.map(|entry| entry.path()));
    paths.collect::<io::Result<_>>().map_err(failed)
}

fn digest(bytes: &[u8]) -> String {
    hex::encode(blake3::hash(bytes).as_bytes())
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}

fn write(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    fs::write(path, bytes).map_err(|source| Error::Write { path: path.to_owned(), source })
}
