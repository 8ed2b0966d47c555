//! The folder of one plugin.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use encoding_rs_io::DecodeReaderBytesBuilder;
use include_dir::{Dir, DirEntry, include_dir};
use skerry_model::PluginName;
use skerry_toolchain::program::{self, execute};
use skerry_toolchain::{Crate, cargo, toolchains};

use crate::{examples, javascript};

static TEMPLATES: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/templates");
// Links, which `cargo package` replaces by the files.
static WIT: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/sdk/wit");
static GUEST_SDK: Dir<'_> = include_dir!("$CARGO_MANIFEST_DIR/sdk/src");

/// The subfolder for the SDK and the contract. Each build writes it again, so that it fits this version of Skerry.
const SDK: &str = ".skerry";
/// Placeholder for the plugin's name in a template.
const NAME: &str = "{{name}}";

/// Why a command for authors failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{} already exists: choose another name or folder", .0.display())]
    Exists(PathBuf),
    #[error(
        "there is no plugin in {}: it has neither a Cargo.toml nor a package.json; skerry plugin new creates a plugin",
        .0.display()
    )]
    NoPlugin(PathBuf),
    /// The folder has the manifest of some other project.
    #[error("there is no plugin in {}: {reason}; skerry plugin new creates a plugin", folder.display())]
    OtherProject { folder: PathBuf, reason: &'static str },
    #[error("{} names no kind of plugin: set `skerry.world` to document-resolver, resolver, merge-policy, write-rule, document-resolver-with-rule or resolver-with-rule", .0.display())]
    NoWorld(PathBuf),
    #[error("{} does not name a package", .0.display())]
    NoPackage(PathBuf),
    #[error("npm was not found: to build a plugin in JavaScript, install Node.js from nodejs.org or your distribution")]
    NoNode,
    #[error("cannot read {}: {source}", path.display())]
    Read { path: PathBuf, source: io::Error },
    #[error("cannot write {}: {source}", path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Rust(#[from] skerry_toolchain::Error),
    #[error(transparent)]
    Program(#[from] program::Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Language {
    Rust,
    JavaScript,
}

/// The world of the contract that the plugin exports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PluginKind {
    /// Decides conflicts in JSON documents.
    Resolver,
    /// Defines a kind of document.
    MergePolicy,
    /// Merges concurrent writes as whole documents.
    DocumentResolver,
}

/// The folder of one plugin.
#[derive(Debug, Clone)]
pub struct Project {
    folder: PathBuf,
    language: Language,
}

/// Creates a folder with a working plugin, which the author then changes.
///
/// # Errors
/// [`Error::Exists`], or [`Error::Write`].
pub fn new(folder: &Path, name: &PluginName, language: Language, kind: PluginKind) -> Result<Project, Error> {
    let kind = match kind {
        PluginKind::Resolver => "resolver",
        PluginKind::MergePolicy => "merge-policy",
        PluginKind::DocumentResolver => "document-resolver",
    };
    from_template(folder, name, language, kind)
}

/// Like [`new`], for a write rule.
///
/// # Errors
/// The errors of [`new`].
pub fn new_write_rule(folder: &Path, name: &PluginName, language: Language) -> Result<Project, Error> {
    from_template(folder, name, language, "write-rule")
}

fn from_template(folder: &Path, name: &PluginName, language: Language, kind: &str) -> Result<Project, Error> {
    if folder.exists() {
        return Err(Error::Exists(folder.to_owned()));
    }
    let prefix = if language == Language::Rust { "rust" } else { "js" };
    copy(template_folder(&format!("{prefix}-{kind}")), folder, Some(name))?;
    let project = Project { folder: folder.to_owned(), language };
    project.write_sdk()?;
    Ok(project)
}

impl Project {
    /// Finds the plugin in a folder.
    ///
    /// # Errors
    /// [`Error::NoPlugin`] or [`Error::OtherProject`].
    pub fn open(folder: &Path) -> Result<Self, Error> {
        let canonical = folder.canonicalize().map_err(|source| Error::Read { path: folder.to_owned(), source })?;
        let manifest = |name| Some(canonical.join(name)).filter(|path| path.is_file()).map(|path| read_text(&path));
        let other = |reason| Error::OtherProject { folder: folder.to_owned(), reason };
        // The manifests are only searched, so that cargo and npm can report mistakes in their syntax.
        let is_guest =
            |text: &str| text.contains("cdylib") && (text.contains("skerry") || text.contains("wit-bindgen"));
        let language = match (manifest("Cargo.toml").transpose()?, manifest("package.json").transpose()?) {
            (Some(cargo), _) if is_guest(&cargo) => Language::Rust,
            (_, Some(npm)) if npm.contains("\"skerry\"") && canonical.join("plugin.js").is_file() => {
                Language::JavaScript
            }
            (Some(_), _) => return Err(other("its Cargo.toml describes no cdylib that depends on skerry-guest")),
            (None, Some(_)) => return Err(other("it needs a plugin.js, and `skerry.world` in its package.json")),
            (None, None) => return Err(Error::NoPlugin(folder.to_owned())),
        };
        Ok(Self { folder: canonical, language })
    }

    /// Finds the plugin in a folder or in one of its parents.
    ///
    /// # Errors
    /// Why `folder` itself is no plugin.
    pub fn around(folder: &Path) -> Result<Self, Error> {
        let in_parent = || folder.ancestors().skip(1).find_map(|parent| Self::open(parent).ok());
        Self::open(folder).or_else(|error| in_parent().ok_or(error))
    }

    #[must_use]
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    #[must_use]
    pub fn language(&self) -> Language {
        self.language
    }

    /// Builds the component. It contains the inputs of the example files, for the law check of a deployment.
    ///
    /// # Errors
    /// [`Error`]. Compilers print their own errors to the terminal.
    pub fn build(&self) -> Result<Vec<u8>, Error> {
        let mut component = self.compile()?;
        examples::embedded(&self.example_files()?).append_to(&mut component);
        Ok(component)
    }

    fn compile(&self) -> Result<Vec<u8>, Error> {
        self.write_sdk()?;
        match self.language {
            Language::JavaScript => javascript::build(&self.folder, &self.javascript_world()?),
            Language::Rust => {
                let package = self.package()?;
                let target = self.folder.join("target/skerry");
                let krate = Crate {
                    folder: &self.folder,
                    folder_name: "/plugin",
                    package: &package,
                    target: &target,
                    locked: false,
                };
                let toolchains = toolchains()?;
                let toolchain = toolchains.first().ok_or(skerry_toolchain::Error::Toolchain)?;
                Ok(skerry_toolchain::build(krate, toolchain)?)
            }
        }
    }

    /// Runs the author's tests natively, not in WebAssembly.
    ///
    /// # Errors
    /// [`Error`]. Failed tests print their own errors to the terminal.
    pub fn test(&self) -> Result<(), Error> {
        self.write_sdk()?;
        match self.language {
            Language::JavaScript => javascript::test(&self.folder),
            Language::Rust => Ok(execute(Command::new(cargo()).args(["test", "--quiet"]).current_dir(&self.folder))?),
        }
    }

    /// The `.json` files in the folders `conflicts` and `writes`, sorted by name.
    ///
    /// # Errors
    /// A folder cannot be read.
    pub fn example_files(&self) -> Result<Vec<PathBuf>, Error> {
        let mut paths = Vec::new();
        for folder in ["conflicts", "writes"].map(|name| self.folder.join(name)) {
            let Ok(entries) = fs::read_dir(&folder) else { continue };
            let found = entries.map(|entry| entry.map(|entry| entry.path())).collect::<io::Result<Vec<_>>>();
            paths.extend(found.map_err(|source| Error::Read { path: folder, source })?);
        }
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
        paths.sort();
        Ok(paths)
    }

    /// The source files of the component, without the SDK and without the output of builds.
    ///
    /// # Errors
    /// The folder cannot be read.
    pub fn sources(&self) -> Result<Vec<PathBuf>, Error> {
        let mut found = Vec::new();
        let mut folders = vec![self.folder.clone()];
        while let Some(folder) = folders.pop() {
            let failed = |source| Error::Read { path: folder.clone(), source };
            for entry in fs::read_dir(&folder).map_err(failed)? {
                let path = entry.map_err(failed)?.path();
                let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
                let is_left_by_builds = ["target", "node_modules"].contains(&&*name) || name.starts_with('.');
                if path.is_dir() && !is_left_by_builds {
                    folders.push(path);
                } else if ["rs", "js", "json", "toml"].iter().any(|kind| name.ends_with(&format!(".{kind}"))) {
                    found.push(path);
                }
            }
        }
        Ok(found)
    }

    fn write_sdk(&self) -> Result<(), Error> {
        let sdk = self.folder.join(SDK);
        match self.language {
            Language::JavaScript => copy(template_folder("js-sdk"), &sdk, None)?,
            Language::Rust => {
                // Like the standard plugins, a crate can take the SDK from another place.
                let manifest = read_text(&self.folder.join("Cargo.toml"))?;
                if manifest.contains("skerry-guest") && !manifest.contains(SDK) && !sdk.exists() {
                    return Ok(());
                }
                copy(&GUEST_SDK, &sdk.join("guest-sdk/src"), None)?;
                copy(&WIT, &sdk.join("guest-sdk/wit"), None)?;
                copy(template_folder("rust-sdk"), &sdk.join("guest-sdk"), None)?;
            }
        }
        copy(&WIT, &sdk.join("plugins/wit"), None)
    }

    /// The name of the package that cargo builds.
    fn package(&self) -> Result<String, Error> {
        let manifest = self.folder.join("Cargo.toml");
        let mut metadata = Command::new(cargo());
        metadata.current_dir(&self.folder).args(["metadata", "--no-deps", "--format-version", "1"]);
        let metadata = program::output(&mut metadata)?;
        let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap_or_default();
        let packages = metadata["packages"].as_array().into_iter().flatten();
        let is_own = |package: &&serde_json::Value| {
            package["manifest_path"].as_str().is_some_and(|path| Path::new(path) == manifest)
        };
        let own = packages.into_iter().find(is_own).and_then(|package| package["name"].as_str());
        own.map(str::to_owned).ok_or(Error::NoPackage(manifest))
    }

    fn javascript_world(&self) -> Result<String, Error> {
        let manifest = self.folder.join("package.json");
        let package: serde_json::Value = serde_json::from_slice(&read(&manifest)?).unwrap_or_default();
        let world = package["skerry"]["world"].as_str().filter(|world| javascript::WORLDS.contains(world));
        world.map(str::to_owned).ok_or(Error::NoWorld(manifest))
    }
}

fn template_folder(name: &str) -> &'static Dir<'static> {
    TEMPLATES.get_dir(name).expect("a test opens every template")
}

/// Writes only files that are missing or different, so that cargo does not build again without need.
fn copy(from: &Dir<'_>, to: &Path, name: Option<&PluginName>) -> Result<(), Error> {
    let write = |path: PathBuf, content: &[u8]| {
        if fs::read(&path).is_ok_and(|known| known == content) {
            return Ok(());
        }
        fs::write(&path, content).map_err(|source| Error::Write { path, source })
    };
    fs::create_dir_all(to).map_err(|source| Error::Write { path: to.to_owned(), source })?;
    for entry in from.entries() {
        let file_name = entry.path().file_name().expect("an entry has a name");
        // `.template` hides a file from cargo and git in this repository.
        let file_name = file_name.to_string_lossy();
        let to = to.join(file_name.strip_suffix(".template").unwrap_or(&file_name));
        match (entry, name) {
            (DirEntry::Dir(folder), name) => copy(folder, &to, name)?,
            (DirEntry::File(file), None) => write(to, file.contents())?,
            (DirEntry::File(file), Some(name)) => {
                let text = String::from_utf8_lossy(file.contents());
                let text = text.replace(NAME, &package_name(name));
                write(to, text.as_bytes())?;
            }
        }
    }
    Ok(())
}

/// The plugin's name in a form that cargo and npm accept: without dots, and beginning with a letter.
fn package_name(name: &PluginName) -> String {
    let name = name.as_str().replace('.', "-");
    if name.starts_with(|first: char| first.is_ascii_alphabetic()) { name } else { format!("plugin-{name}") }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>, Error> {
    fs::read(path).map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// Reads UTF-8, or UTF-16 with a byte order mark, as Windows writes it.
pub(crate) fn read_text(path: &Path) -> Result<String, Error> {
    let (bytes, mut text) = (read(path)?, String::new());
    let mut decoder = DecodeReaderBytesBuilder::new().strip_bom(true).utf8_passthru(true).build(&bytes[..]);
    decoder.read_to_string(&mut text).map_err(|source| Error::Read { path: path.to_owned(), source })?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::{self, Simulation};

    #[test]
    fn every_template_becomes_a_plugin_of_its_language() {
        let scratch = tempfile::tempdir().unwrap();
        for language in [Language::Rust, Language::JavaScript] {
            for kind in ["resolver", "document-resolver", "merge-policy", "write-rule"] {
                let folder = scratch.path().join(format!("{language:?}-{kind}"));
                let name = PluginName::new("my-stock").unwrap();
                from_template(&folder, &name, language, kind).unwrap();
                let project = Project::open(&folder).unwrap();
                assert_eq!(project.language(), language);
                let all: String =
                    project.sources().unwrap().iter().map(|path| fs::read_to_string(path).unwrap()).collect();
                assert!(all.contains("my-stock") && !all.contains("{{"), "{all}");
                assert!(folder.join(".skerry/plugins/wit/world.wit").is_file());
                assert!(!project.example_files().unwrap().is_empty());
                Simulation::read(&folder.join(simulation::FILE)).unwrap();
                assert!(matches!(from_template(&folder, &name, language, kind), Err(Error::Exists(_))));
            }
        }
        assert!(matches!(Project::open(scratch.path()), Err(Error::NoPlugin(_))));
    }

    #[test]
    fn every_plugin_name_becomes_a_package_name() {
        let package = |name: &str| package_name(&PluginName::new(name).unwrap());
        assert_eq!([package("my-stock"), package("2fa"), package("my.shop")], ["my-stock", "plugin-2fa", "my-shop"]);
    }

    /// An author's crate gets the same versions of dependencies as this workspace.
    #[test]
    fn the_sdk_has_the_same_dependencies_as_this_workspace() {
        let ours: toml::Table = toml::from_str(include_str!("../../../Cargo.toml")).unwrap();
        let theirs = TEMPLATES.get_file("rust-sdk/Cargo.toml.template").unwrap().contents_utf8().unwrap();
        let theirs: toml::Table = toml::from_str(theirs).unwrap();
        let mut dependencies = theirs["dependencies"].as_table().unwrap().clone();
        dependencies
            .extend(theirs["target"]["cfg(not(target_arch = \"wasm32\"))"]["dependencies"].as_table().unwrap().clone());
        assert_eq!(dependencies.len(), 4);
        for (name, asked) in dependencies {
            assert_eq!(asked, ours["workspace"]["dependencies"][&name], "{name}");
        }
    }
}
