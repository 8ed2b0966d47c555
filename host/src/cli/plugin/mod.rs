//! `skerry plugin`: WebAssembly components that resolve conflicts between concurrent writes, define how states merge, or judge
//! writes.

mod affected;
mod author;
mod show;
mod simulate;

use std::path::{Path, PathBuf};

use clap::Subcommand;
use skerry_api::bodies::Rollback;
use skerry_api::cli::{Error as CliError, Output, Remote, Source, complete, patiently};
use skerry_api::client;
use skerry_author::Project;
use skerry_model::PluginName;
use skerry_model::limits::PLUGIN_BYTES_MAX;
use skerry_runtime::standard::{self, Bundled};

use super::DEFAULT_URLS;
use super::digest::{self, Digits};

/// Plugins
#[derive(Debug, Clone, Subcommand)]
pub(super) enum Plugin {
    /// Create a folder with a working plugin as a template for your own
    #[command(after_help = "Example:\n  skerry plugin new my-stock --lang rust")]
    New(author::New),
    /// Build the WebAssembly component of a plugin
    #[command(after_help = "Example:\n  skerry plugin build my-stock")]
    Build(author::Build),
    /// Test a plugin: runs its own tests, then its examples, the law check and a short simulation on the component
    #[command(after_help = "Example:\n  skerry plugin test my-stock")]
    Test(author::Test),
    /// Run a plugin on the example in a file and print the result
    #[command(after_help = "Example:\n  skerry plugin try conflicts/two-sales.json --watch")]
    Try(author::Try),
    /// Play your edits on several replicas with random syncs, and print the shortest history that breaks an invariant
    #[command(after_help = "Example:\n  skerry plugin simulate --rounds 1000")]
    Simulate(simulate::Simulate),
    /// Check a component without a cluster, as a deployment does: its exports and the laws
    #[command(after_help = "Example:\n  skerry plugin check my-stock.wasm")]
    Check(author::Check),
    /// Deploy a component. Nodes store and compile it; then all collections with the policy plugin:NAME or this write rule use it
    #[command(after_help = "Example:\n  skerry plugin deploy stock stock.wasm --dry-run")]
    Deploy {
        /// Name of the plugin
        #[arg(add = complete::plugins())]
        name: PluginName,
        /// File with the component, or folder of the plugin, which is built first [default: the plugin in the current
        /// folder, or else the standard plugin NAME]
        from: Option<PathBuf>,
        /// Deploy nothing, only show which documents would change, and which recent writes its rule would have refused
        #[arg(long)]
        dry_run: bool,
    },
    /// Return to the version that was deployed before the active one
    #[command(after_help = "Example:\n  skerry plugin rollback stock")]
    Rollback {
        /// Name of the plugin
        #[arg(add = complete::plugins())]
        name: PluginName,
        /// Digest of the version to return to, or its first digits [default: the previous version]
        #[arg(long, value_name = "DIGEST")]
        to: Option<Digits>,
    },
    /// List the documents in which a write, a delete or an epoch has built on a decision of a version. A rollback cannot repair them
    #[command(after_help = "Example:\n  skerry plugin affected stock")]
    Affected {
        /// Name of the plugin
        #[arg(add = complete::plugins())]
        name: PluginName,
        /// Digest of the version, or its first digits [default: the last version that was rolled back]
        #[arg(long, value_name = "DIGEST")]
        by: Option<Digits>,
    },
    /// List the plugins
    #[command(alias = "ls", after_help = "Example:\n  skerry plugin list")]
    List,
    /// Show the versions of a plugin with their successful and failed calls, and the collections that use it
    #[command(after_help = "Example:\n  skerry plugin show stock")]
    Show {
        /// Name of the plugin
        #[arg(add = complete::plugins())]
        name: PluginName,
    },
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Cli(#[from] CliError),
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Digest(#[from] digest::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] std::io::Error),
    #[error(transparent)]
    Project(#[from] skerry_author::Error),
    #[error(transparent)]
    Example(#[from] skerry_author::examples::Error),
    #[error(transparent)]
    Simulation(#[from] skerry_author::simulation::Error),
    #[error("{reason}. To deploy a standard plugin, use its name: {}", standard::ALL.map(|plugin| plugin.name).join(", "))]
    NothingToDeploy { reason: skerry_author::Error },
    #[error(transparent)]
    Runtime(#[from] skerry_runtime::Error),
    #[error("the plugin cannot be deployed: {0}")]
    Unfit(#[from] skerry_runtime::Refused),
}

impl Error {
    /// The problem that the node answered with, if the request reached one.
    pub(super) fn problem(&self) -> Option<&skerry_model::problem::Problem> {
        match self {
            Self::Cli(error) => error.problem(),
            Self::Client(error) => error.problem(),
            _ => None,
        }
    }
}

impl Plugin {
    pub(super) async fn run(&self, remote: &Remote, output: Output) -> Result<(), Error> {
        let client = || remote.client(&DEFAULT_URLS);
        match self {
            Self::New(new) => new.run(output),
            Self::Build(build) => build.run(output),
            Self::Test(test) => test.run(output),
            Self::Try(tried) => tried.run(output),
            Self::Simulate(simulate) => simulate.run(output),
            Self::Check(check) => check.run(output),
            Self::Deploy { name, from, dry_run: true } => {
                let component = to_deploy(name, from.as_deref(), output)?;
                let found = patiently("trying", client()?.try_deploy_with_rule(name, component.into())).await?;
                Ok(output.show(&found, show::dry_run)?)
            }
            Self::Deploy { name, from, dry_run: false } => {
                let component = to_deploy(name, from.as_deref(), output)?;
                let deployed = patiently("deploying", client()?.deploy(name, component.into())).await?;
                Ok(output.show(&deployed, show::deployed)?)
            }
            Self::Rollback { name, to } => {
                let client = client()?;
                let to = match to {
                    Some(digits) => Some(digits.resolve(&client, name).await?),
                    None => None,
                };
                let done = patiently("rolling back", client.roll_back(name, &Rollback { to })).await?;
                output.show(&done, show::rolled_back)?;
                affected::after_rollback(&client, &done, output).await;
                Ok(())
            }
            Self::Affected { name, by } => {
                let client = client()?;
                let by = match by {
                    Some(digits) => Some(digits.resolve(&client, name).await?),
                    None => None,
                };
                affected::list(&client, name, by, output).await
            }
            Self::List => {
                let found = patiently("listing", client()?.all_plugins()).await?;
                Ok(output.show(&found, |found| show::list(&found.plugins))?)
            }
            Self::Show { name } => {
                let found = patiently("reading", client()?.plugin_with_exports(name)).await?;
                Ok(output.show(&found, show::versions)?)
            }
        }
    }
}

/// Without `from`, takes the plugin whose folder the user is in, or else the standard plugin `name`, and says which.
fn to_deploy(name: &PluginName, from: Option<&Path>, output: Output) -> Result<Vec<u8>, Error> {
    if let Some(from) = from {
        return component(from);
    }
    let here = std::env::current_dir().unwrap_or_else(|_| PathBuf::from("."));
    match (Project::around(&here), bundled(Path::new(name.as_str()))) {
        (Ok(project), _) => {
            output.note(&format!("using the plugin in {}", project.folder().display()));
            Ok(project.build()?)
        }
        (Err(_), Some(plugin)) => {
            output.note(&format!("using the standard plugin {name}"));
            Ok(plugin.component.to_vec())
        }
        (Err(reason), None) => Err(Error::NothingToDeploy { reason }),
    }
}

/// Reads a component from a file, or builds the plugin in a folder. If neither exists, `from` can name a standard plugin.
fn component(from: &Path) -> Result<Vec<u8>, Error> {
    if from.is_dir() {
        return Ok(Project::open(from)?.build()?);
    }
    match bundled(from) {
        Some(plugin) if !from.exists() => Ok(plugin.component.to_vec()),
        _ => Ok(Source::File(from.to_owned()).read(PLUGIN_BYTES_MAX)?),
    }
}

fn bundled(name: &Path) -> Option<Bundled> {
    standard::ALL.into_iter().find(|plugin| name.as_os_str() == plugin.name)
}
