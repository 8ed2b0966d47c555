//! Shell completion. The shell starts the program again for each completion (`clap_complete::env`), and the program
//! asks the running node for the names of collections, keys and plugins.

use std::ffi::OsStr;
use std::path::Path;
use std::sync::OnceLock;
use std::time::Duration;

use clap::Command;
use clap_complete::CompleteEnv;
use clap_complete::engine::{ArgValueCompleter, CompletionCandidate};
use clap_complete::env::Shells;
use skerry_model::request::{Consistency, Scan};

use super::Error;
use crate::client::{self, Client};

/// How long a completion waits for the node.
const PATIENCE: Duration = Duration::from_secs(1);
/// The most keys that are offered.
const KEYS_MAX: u32 = 200;
/// The environment variable in which the shell names itself when it asks for completions.
const SHELL: &str = "COMPLETE";

/// Where to find the node.
#[derive(Debug)]
struct Target {
    variable: &'static str,
    default_urls: &'static [&'static str],
}

static TARGET: OnceLock<Target> = OnceLock::new();

/// Answers if a shell has started the program to complete a command line, and then ends the process. The node is found
/// through `--url`, the environment variable `variable`, or `default_urls`.
pub fn answer_shell(command: fn() -> Command, variable: &'static str, default_urls: &'static [&'static str]) {
    TARGET.get_or_init(|| Target { variable, default_urls });
    CompleteEnv::with_factory(command).var(SHELL).complete();
}

/// The script that switches completion on in a shell, such as `bash`. `program` is the name of the program.
///
/// # Errors
/// When the shell is not supported.
pub fn script(shell: &str, program: &str) -> Result<Vec<u8>, Error> {
    let shells = Shells::builtins();
    let known = shells.completer(shell).ok_or_else(|| {
        let names = shells.names().collect::<Vec<_>>().join(", ");
        Error::Shell { found: shell.to_owned(), names }
    })?;
    let mut script = Vec::new();
    known.write_registration(SHELL, program, program, program, &mut script)?;
    Ok(script)
}

/// Writes a manual page for each command of a program to a folder.
///
/// # Errors
/// When a file cannot be written.
pub fn write_manual(command: Command, folder: &Path) -> Result<(), Error> {
    clap_mangen::generate_to(without_help(command), folder)
        .map_err(|source| Error::Write { path: folder.to_owned(), source })
}

/// Hides the subcommands `help`, which would get a page for each command that they explain.
fn without_help(command: Command) -> Command {
    if command.get_name() == "help" { command.hide(true) } else { command.mut_subcommands(without_help) }
}

/// Completes the name of a collection.
#[must_use]
pub fn collections() -> ArgValueCompleter {
    ArgValueCompleter::new(|begin: &OsStr| {
        let names = ask(async |client, _| {
            Ok(client.collections().await?.collections.into_iter().map(|found| found.name.to_string()).collect())
        });
        beginning_with(begin, names)
    })
}

/// Completes the key of a document. The collection is the word before it.
#[must_use]
pub fn keys() -> ArgValueCompleter {
    ArgValueCompleter::new(|begin: &OsStr| {
        let prefix = begin.to_string_lossy().into_owned();
        let names = ask(async |client, words| {
            let Some(Ok(collection)) = words.iter().rev().nth(1).map(|word| word.parse()) else {
                return Ok(Vec::new());
            };
            let scan = Scan { prefix, limit: KEYS_MAX, cursor: None, consistency: Consistency::Local };
            let page = client.page(&collection, &scan).await?;
            Ok(page.documents.into_iter().map(|listed| listed.key.to_string()).collect())
        });
        beginning_with(begin, names)
    })
}

/// Completes the name of a plugin.
#[must_use]
pub fn plugins() -> ArgValueCompleter {
    ArgValueCompleter::new(|begin: &OsStr| {
        let names = ask(async |client, _| {
            Ok(client.plugins().await?.plugins.into_iter().map(|found| found.name.to_string()).collect())
        });
        beginning_with(begin, names)
    })
}

fn beginning_with(begin: &OsStr, names: Vec<String>) -> Vec<CompletionCandidate> {
    let begin = begin.to_string_lossy();
    names.into_iter().filter(|name| name.starts_with(&*begin)).map(CompletionCandidate::new).collect()
}

/// Asks the node, with the words of the command line. Without an answer there are no completions, since a shell has no
/// place for an error.
fn ask(question: impl AsyncFnOnce(&Client, &[String]) -> Result<Vec<String>, client::Error>) -> Vec<String> {
    let words: Vec<String> = std::env::args().skip_while(|word| word != "--").skip(1).collect();
    let Some(target) = TARGET.get() else { return Vec::new() };
    let given = words.iter().skip_while(|word| *word != "--url").nth(1).cloned();
    let given = given.or_else(|| std::env::var(target.variable).ok());
    let urls: Vec<String> = match given {
        Some(urls) => urls.split(',').map(str::to_owned).collect(),
        None => target.default_urls.iter().map(|&url| url.to_owned()).collect(),
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else { return Vec::new() };
    let asked = async {
        let client = Client::new(&urls, std::env::var("SKERRY_TOKEN").ok().as_deref())?.with_timeout(PATIENCE);
        question(&client, &words).await
    };
    runtime.block_on(asked).unwrap_or_default()
}
