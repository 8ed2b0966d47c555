//! The commands for authors of plugins. They run on the author's machine and need no node.

use std::fmt::Write;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use clap::{Args, ValueEnum};
use serde::Serialize;
use skerry_api::cli::{Output, Table};
use skerry_author::examples::{self, ExampleResult};
use skerry_author::simulation::{self, Coverage, Simulation};
use skerry_author::{Language, PluginKind, Project};
use skerry_guest::laws::Effort;
use skerry_model::limits::PLUGIN_BYTES_MAX;
use skerry_model::policy::Question;
use skerry_model::{PluginDigest, PluginName};
use skerry_runtime::{CheckedPlugin, CompiledPlugin, EmbeddedExamples, LawChecker, Runtime, RuntimeProfile, Samples};

use super::{Error, component, show, simulate};
use crate::evaluator::limits::LAW_CASES_MIN;

/// Time between two checks for changed files in `try --watch`.
const WATCH_PAUSE: Duration = Duration::from_millis(300);
const LAWS_TIME_MAX: Duration = Duration::from_secs(300);
/// Default number of cases of the law check.
const CASES: u32 = 500;
/// Rounds of the short simulation in `test`.
const TEST_ROUNDS: u32 = 20;

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Lang {
    /// Rust
    Rust,
    /// JavaScript
    Js,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Made {
    /// Merges concurrent writes as whole documents
    DocumentResolver,
    /// Decides the fields that several writers have changed concurrently
    Resolver,
    /// Defines a type of document by a function that merges two states
    MergePolicy,
    /// Says which writes are allowed
    WriteRule,
}

#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct New {
    /// Name of the plugin and of its new folder
    name: PluginName,
    /// Programming language
    #[arg(long, default_value = "rust")]
    lang: Lang,
    /// Kind of plugin
    #[arg(long, default_value = "resolver")]
    kind: Made,
}

#[derive(Serialize)]
struct Folder<'a> {
    folder: &'a Path,
}

impl New {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        let language = match self.lang {
            Lang::Rust => Language::Rust,
            Lang::Js => Language::JavaScript,
        };
        let folder = PathBuf::from(self.name.as_str());
        let new = |kind| skerry_author::new(&folder, &self.name, language, kind);
        match self.kind {
            Made::DocumentResolver => new(PluginKind::DocumentResolver),
            Made::Resolver => new(PluginKind::Resolver),
            Made::MergePolicy => new(PluginKind::MergePolicy),
            Made::WriteRule => skerry_author::new_write_rule(&folder, &self.name, language),
        }?;
        let name = &self.name;
        let file = if language == Language::Rust { "src/lib.rs" } else { "plugin.js" };
        let text = |_: &Folder<'_>| {
            format!(
                "{name}/{file} is your plugin. Next:\n  cd {name}\n  skerry plugin test\n  skerry plugin build\n  skerry plugin deploy {name} {name}.wasm --dry-run"
            )
        };
        Ok(output.show(&Folder { folder: &folder }, text)?)
    }
}

#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Build {
    /// Folder of the plugin
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// File for the component [default: FOLDER/NAME.wasm]
    #[arg(long, short)]
    out: Option<PathBuf>,
}

#[derive(Serialize)]
struct Built<'a> {
    component: &'a Path,
    bytes: usize,
    digest: PluginDigest,
}

impl Build {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        let project = Project::open(&self.folder)?;
        let component = project.build()?;
        let name = project.folder().file_name().unwrap_or_default().display();
        let out = self.out.clone().unwrap_or_else(|| self.folder.join(format!("{name}.wasm")));
        std::fs::write(&out, &component)?;
        let built = Built { component: &out, bytes: component.len(), digest: PluginDigest::of(&component) };
        let text = |built: &Built<'_>| format!("{}  {} bytes  {}", out.display(), built.bytes, built.digest);
        Ok(output.show(&built, text)?)
    }
}

#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Test {
    /// Folder of the plugin
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// Number of cases of the law check
    #[arg(long, default_value_t = CASES)]
    cases: u32,
}

#[derive(Serialize)]
struct Tested {
    examples: usize,
    /// `None` if the plugin has no simulation file.
    simulation: Option<Coverage>,
    #[serde(flatten)]
    checked: CheckedPlugin,
}

impl Test {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        let project = Project::open(&self.folder)?;
        output.note("running the plugin's own tests");
        project.test()?;
        output.note("building the component and running the examples");
        let component = project.build()?;
        let plugin = runtime()?.compile(&component)?;
        let files = project.example_files()?;
        for file in &files {
            show_log(&project, &plugin, file, output)?;
            examples::try_on(&plugin, file)?;
        }
        output.note("checking the laws");
        // The component has room for only some of very large examples.
        let (embedded, mut samples) = (EmbeddedExamples::of(&component), Samples::default());
        (samples.conflicts, samples.documents) = (examples::conflicts(&files)?, examples::documents(&files)?);
        samples.conflicts.retain(|set| !set.conflicts.is_empty() && !embedded.conflicts.contains(set));
        samples.documents.retain(|conflict| !embedded.documents.contains(conflict));
        let checked = LawChecker::new(&RuntimeProfile::newest())?.check(&component, &samples, effort(self.cases))?;
        let file = self.folder.join(simulation::FILE);
        let simulation = if file.exists() {
            output.note(&format!("playing the edits of {}", simulation::FILE));
            Some(Simulation::read(&file)?.cover(&plugin, simulate::SEED, TEST_ROUNDS)?)
        } else {
            None
        };
        let tested = Tested { examples: files.len(), simulation, checked };
        let text = |tested: &Tested| {
            let mut table = checked_table(&tested.checked, &component);
            table.row([&"examples", &format!("{} files give the expected result", tested.examples)]);
            if let Some(report) = &tested.simulation {
                simulate::add_rows(&mut table, report);
            } else {
                table.row([&"simulation", &simulate::HINT]);
            }
            table.to_string()
        };
        Ok(output.show(&tested, text)?)
    }
}

#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Check {
    /// File with the component, or folder of the plugin, which is built first
    #[arg(default_value = ".")]
    from: PathBuf,
    /// Number of cases of the law check
    #[arg(long, default_value_t = CASES)]
    cases: u32,
}

impl Check {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        let component = component(&self.from)?;
        let checker = LawChecker::new(&RuntimeProfile::newest())?;
        let checked = checker.check(&component, &Samples::default(), effort(self.cases))?;
        let text = |checked: &CheckedPlugin| {
            let mut table = checked_table(checked, &component);
            table.row([&"bytes", &format!("{}, the limit is {PLUGIN_BYTES_MAX}", component.len())]);
            table.to_string()
        };
        Ok(output.show(&checked, text)?)
    }
}

fn checked_table(checked: &CheckedPlugin, component: &[u8]) -> Table {
    let CheckedPlugin { digest, world, report, fuel_most, fuel_limit, profile, .. } = checked;
    let mut table = Table::default();
    table.row([&"digest", digest]);
    table.row([&"kind", &show::kind(*world, skerry_runtime::exports(component))]);
    table.row([&"profile", profile]);
    table.row([&"laws", &format!("hold in {} cases, {} of them decided", report.cases, report.answered)]);
    table.row([&"fuel", &format!("{fuel_most} at most, the limit is {fuel_limit}")]);
    for advice in report.advice() {
        table.row([&"worth knowing", &advice]);
    }
    table
}

#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Try {
    /// JSON file with documents or conflicts for a resolver, with operations for a merge policy, or with a write for a rule
    file: PathBuf,
    /// File with the component, or folder of the plugin, which is built first
    #[arg(long, default_value = ".")]
    plugin: PathBuf,
    /// Run again after each change of the file or the plugin, until you press Ctrl-C
    #[arg(long)]
    watch: bool,
}

impl Try {
    pub(super) fn run(&self, output: Output) -> Result<(), Error> {
        if !self.watch {
            return self.once(output);
        }
        let mut seen = None;
        loop {
            let changed = self.changed()?;
            if seen != Some(changed) {
                seen = Some(changed);
                if let Err(error) = self.once(output) {
                    output.warn(&format!("error: {error}"));
                }
            }
            #[expect(clippy::disallowed_methods, reason = "nothing else runs in this process")]
            std::thread::sleep(WATCH_PAUSE);
        }
    }

    fn once(&self, output: Output) -> Result<(), Error> {
        let component = component(&self.plugin)?;
        let plugin: CompiledPlugin = runtime()?.compile(&component)?;
        if self.plugin.is_dir() {
            show_log(&Project::open(&self.plugin)?, &plugin, &self.file, output)?;
        }
        // The first call includes one-time setup, so the second one is measured.
        examples::try_on(&plugin, &self.file)?;
        let (tried, questions) = examples::try_with_questions(&plugin, &self.file)?;
        Ok(output.show(&Tried { tried, questions }, tried_text)?)
    }

    /// Time of the newest change of the example file or of a file of the plugin.
    fn changed(&self) -> Result<SystemTime, Error> {
        let mut files =
            if self.plugin.is_dir() { Project::open(&self.plugin)?.sources()? } else { vec![self.plugin.clone()] };
        files.push(self.file.clone());
        let times = files.iter().filter_map(|file| file.metadata().and_then(|found| found.modified()).ok());
        Ok(times.max().unwrap_or(SystemTime::UNIX_EPOCH))
    }
}

/// Prints what the plugin writes to `console` for an example.
fn show_log(project: &Project, plugin: &CompiledPlugin, file: &Path, output: Output) -> Result<(), Error> {
    let name = file.file_name().unwrap_or_default().display();
    examples::log(project, plugin, file)?.lines().for_each(|line| output.warn(&format!("{name}: {line}")));
    Ok(())
}

#[derive(Serialize)]
struct Tried {
    #[serde(flatten)]
    tried: ExampleResult,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    questions: Vec<Question>,
}

fn tried_text(Tried { tried, questions }: &Tried) -> String {
    let mut text = String::new();
    let value = |value: &serde_json::Value| serde_json::to_string_pretty(value).expect("a value has a JSON form");
    for (origin, view) in &tried.apart {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "{origin} alone: {view}");
    }
    for Question { path, reason, .. } in questions {
        let _ = writeln!(text, "asks about {path:?}: {reason}");
    }
    let expected = if tried.expected { ", as expected" } else { "" };
    let _ = write!(text, "{}\n{} fuel, {} µs{expected}", value(&tried.result), tried.fuel, tried.microseconds);
    text
}

pub(super) fn runtime() -> Result<Runtime, Error> {
    Ok(Runtime::new(RuntimeProfile::newest())?)
}

fn effort(cases: u32) -> Effort {
    Effort { cases, time: LAWS_TIME_MAX, cases_min: LAW_CASES_MIN }
}
