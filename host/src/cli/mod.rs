//! The `skerry` command line. Data goes to standard output, everything else to standard error. A command that fails
//! prints one sentence and exits with 1; wrong arguments exit with 2.

mod attachments;
mod backup;
mod bench;
mod bulk;
mod certificates;
mod cluster;
mod collection;
mod console;
mod dev;
mod digest;
mod dry_run;
mod erase;
mod expiry;
mod history;
mod index;
mod issuer;
mod plugin;
mod recover;
mod replica;
mod restore;
mod schema;
mod serve;
mod stranded;
mod token;
mod user;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use skerry_api::bodies::Audit;
use skerry_api::cli::help::{self, Group};
use skerry_api::cli::{
    Conflicts, Delete, Find, Get, Put, Remote, Scan, Table, Watch, complete, config, fail, patiently, transfer, utc,
    without_options,
};
use skerry_model::problem::Problem;

#[doc(hidden)]
pub use self::restore::collection as collection_restore;
use crate::server::limits::STOP_TIMEOUT;

/// The nodes that a command talks to without `--url`: the first one that answers. `skerry serve` listens on port 7400,
/// and the nodes of `skerry dev` on the others.
const DEFAULT_URLS: [&str; 4] =
    ["http://127.0.0.1:7400", "http://127.0.0.1:7401", "http://127.0.0.1:7402", "http://127.0.0.1:7403"];

const GROUPS: [Group; 7] = [
    ("documents", &["get", "put", "delete", "txn", "scan", "find", "watch", "history", "attach", "attachment"]),
    ("many documents at once", &["import", "export", "bulk", "undo", "erase"]),
    ("collections and conflicts", &["collection", "schema", "index", "plugin", "conflicts", "stranded"]),
    ("clusters", &["dev", "serve", "status", "console", "cluster", "replica", "attachments", "bench"]),
    ("backups and recovery", &["backup", "restore-point", "restore", "recover"]),
    ("access", &["token", "issuer", "user", "audit"]),
    ("the shell", &["completions", "manual"]),
];

/// A distributed document database with a strong core and forgiving edges
#[derive(Debug, Parser)]
#[command(name = "skerry", version, propagate_version = true)]
#[command(after_help = "Example:\n  skerry get items lantern")]
struct Cli {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    #[command(after_help = "Example:\n  skerry dev")]
    Dev(dev::Dev),
    /// Run a core node
    #[command(after_help = "Example:\n  skerry serve --bootstrap --data ./skerry-data")]
    Serve(serve::Serve),
    #[command(after_help = "Example:\n  skerry recover --data ./skerry-data")]
    Recover(recover::Recover),
    #[command(after_help = "Example:\n  skerry console --url https://core-1.example:7400 --token @admin.token")]
    Console(console::Console),
    #[command(after_help = "Example:\n  skerry get items lantern")]
    Get(Get),
    #[command(after_help = "Example:\n  skerry put items lantern '{\"name\": \"Lantern\", \"stock\": 3}'")]
    Put(Put),
    #[command(after_help = "Example:\n  skerry delete items lantern")]
    Delete(Delete),
    #[command(after_help = "Example:\n  skerry attach orders 17 /photo roof.jpg")]
    Attach(skerry_api::cli::attachments::Attach),
    #[command(after_help = "Example:\n  skerry attachment orders 17 /photo --out roof.jpg")]
    Attachment(skerry_api::cli::attachments::ReadAttachment),
    /// Set, show and verify the store of attached files
    #[command(subcommand, after_help = "Example:\n  skerry attachments status")]
    Attachments(attachments::Attachments),
    #[command(after_help = "Example:\n  skerry txn transfer.json --key 17")]
    Txn(skerry_api::cli::Txn),
    #[command(visible_aliases = ["ls", "list"], after_help = "Example:\n  skerry scan items --prefix lan")]
    Scan(Scan),
    #[command(after_help = "Example:\n  skerry find orders '{\"shop\": \"north\"}' --sort=-total --limit 10")]
    Find(Find),
    #[command(after_help = "Example:\n  skerry watch items --since start")]
    Watch(Watch),
    #[command(after_help = "Example:\n  skerry history items lantern --values")]
    History(history::History),
    #[command(after_help = "Example:\n  skerry import items items.csv --key-field sku")]
    Import(transfer::Import),
    #[command(after_help = "Example:\n  skerry export items items.ndjson")]
    Export(transfer::Export),
    /// Delete or patch all documents that match a filter
    #[command(subcommand, after_help = "Example:\n  skerry bulk delete orders '{\"status\": \"draft\"}' --dry-run")]
    Bulk(bulk::Bulk),
    #[command(after_help = "Example:\n  skerry undo orders-20270101-140200-4711")]
    Undo(transfer::undo::Undo),
    #[command(after_help = "Example:\n  skerry erase customers 17")]
    Erase(erase::Erase),
    /// Create, change and list collections
    #[command(subcommand, after_help = "Example:\n  skerry collection list")]
    Collection(collection::Collection),
    /// Set, show and remove the JSON Schema that checks the writes to a collection
    #[command(subcommand, after_help = "Example:\n  skerry schema show stock")]
    Schema(schema::Schema),
    #[command(subcommand, after_help = "Example:\n  skerry index list orders")]
    Index(index::IndexCommand),
    /// Write, test, deploy and list plugins, which resolve conflicts or judge writes
    #[command(subcommand, after_help = "Example:\n  skerry plugin list")]
    Plugin(plugin::Plugin),
    /// List, show and settle conflicts between concurrent writes
    #[command(subcommand, after_help = "Example:\n  skerry conflicts list stock")]
    Conflicts(Conflicts),
    /// Archive the cluster, list its backups, and prove that they can be restored
    #[command(subcommand, after_help = "Example:\n  skerry backup archive file:///var/backups/skerry")]
    Backup(backup::Backup),
    /// Name a moment to which the cluster can return
    #[command(subcommand, after_help = "Example:\n  skerry restore-point create before-import")]
    RestorePoint(backup::RestorePointCommand),
    #[command(after_help = "Example:\n  skerry restore --collection items --at 14:02 --dry-run")]
    Restore(restore::Restore),
    /// Show the state of the cluster, like `cluster status`
    #[command(after_help = "Example:\n  skerry status")]
    Status,
    /// Show the state of the cluster; add, replace, drain and remove nodes
    #[command(subcommand, after_help = "Example:\n  skerry cluster status")]
    Cluster(cluster::Cluster),
    /// List all nodes, edges and linked clusters; link, pause, compare and remove them; block an edge
    #[command(subcommand, after_help = "Example:\n  skerry replica list")]
    Replica(replica::Replica),
    /// Apply or discard the refused work of edges, and what linked clusters could not merge. An edge has `skerry-edge stranded`
    #[command(subcommand, after_help = "Example:\n  skerry stranded list")]
    Stranded(stranded::Stranded),
    /// Create, list and revoke tokens, with which people and programs use guarded nodes
    #[command(subcommand, after_help = "Example:\n  skerry token list")]
    Token(token::Token),
    /// Add, list and remove identity providers, with whose tokens users sign in
    #[command(subcommand, after_help = "Example:\n  skerry issuer list")]
    Issuer(issuer::Issuer),
    /// Block and unblock a user who signs in at an identity provider
    #[command(subcommand, after_help = "Example:\n  skerry user block app:ann")]
    User(user::User),
    /// Show who has changed the cluster, its collections, plugins, tokens or edges
    #[command(after_help = "Example:\n  skerry audit --limit 20")]
    Audit {
        /// Number of entries, the newest first
        #[arg(long, default_value_t = 100, value_name = "COUNT")]
        limit: usize,
    },
    #[command(after_help = "Example:\n  skerry bench --connections 64 --seconds 10 --read-share 0.5")]
    Bench(bench::Bench),
    /// Print the script that completes commands, collections, keys and plugins in a shell
    #[command(after_help = "Example:\n  skerry completions bash > /etc/bash_completion.d/skerry")]
    Completions {
        /// The shell: bash, zsh, fish, elvish or powershell
        shell: String,
    },
    /// Write the manual pages of all commands to a folder
    #[command(after_help = "Example:\n  skerry manual /usr/local/share/man/man1")]
    Manual {
        /// The folder, which must exist
        folder: PathBuf,
    },
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Command(#[from] skerry_api::cli::Error),
    #[error(transparent)]
    Client(#[from] skerry_api::client::Error),
    #[error(transparent)]
    Bulk(#[from] bulk::Error),
    #[error(transparent)]
    Cluster(#[from] cluster::Error),
    #[error(transparent)]
    Collection(#[from] collection::Error),
    #[error(transparent)]
    Schema(#[from] schema::Error),
    #[error(transparent)]
    Plugin(#[from] plugin::Error),
    #[error(transparent)]
    Transfer(#[from] transfer::Error),
    #[error(transparent)]
    Txn(#[from] skerry_api::cli::TxnError),
    #[error(transparent)]
    Bench(#[from] bench::Error),
    #[error(transparent)]
    Serve(#[from] serve::Error),
    #[error(transparent)]
    Recover(#[from] recover::Error),
    #[error(transparent)]
    Backup(#[from] backup::Error),
    #[error(transparent)]
    Restore(#[from] restore::Error),
    #[error(transparent)]
    Dev(#[from] Box<dev::Error>),
    #[error("nothing was removed")]
    Declined,
    #[error("there is no {0}")]
    Missing(String),
    #[error("cannot get threads or sockets from the operating system: {0}")]
    Runtime(#[source] std::io::Error),
    #[error("cannot write the output: {0}")]
    Output(#[source] std::io::Error),
}

impl Error {
    /// The problem that the node answered with, if the request reached one.
    fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Command(error) => error.problem(),
            Self::Schema(schema::Error::Client(error)) => error.problem(),
            Self::Plugin(error) => error.problem(),
            Self::Txn(error) => error.problem(),
            Self::Client(error) | Self::Cluster(cluster::Error::Client(error)) => error.problem(),
            _ => None,
        }
    }
}

/// The command line. Options that have no effect on a command are left out of its help.
fn command_line() -> clap::Command {
    let mut all = dry_run::with_options(help::arranged(Cli::command(), &GROUPS));
    all.build();
    let of_requests = ["url", "token", "ca", "timeout"];
    for local in ["dev", "serve", "recover"] {
        all = all.mut_subcommand(local, |command| without_options(command, &of_requests));
    }
    for silent in ["completions", "manual"] {
        all =
            all.mut_subcommand(silent, |command| without_options(command, &["url", "token", "ca", "timeout", "json"]));
    }
    all = all.mut_subcommand("cluster", |command| {
        command.mut_subcommand("cert", |command| without_options(command, &of_requests))
    });
    ["new", "build", "test", "try", "simulate", "check"].into_iter().fold(all, |all, author| {
        all.mut_subcommand("plugin", |command| {
            command.mut_subcommand(author, |command| without_options(command, &of_requests))
        })
    })
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    complete::answer_shell(command_line, "SKERRY_URL", &DEFAULT_URLS);
    let settings = config::parse(command_line(), "SKERRY_");
    let parsed = Cli::from_arg_matches(&settings.matches);
    let Cli { remote, command } = parsed.unwrap_or_else(|error| error.exit());
    if let Command::Serve(serve) = &command {
        serve.restart_if_small();
    }
    let done = match &command {
        Command::Serve(serve) if serve.check => serve.check(&settings, remote.output()).map_err(Error::from),
        _ => run(command, dry_run::is_asked(&settings.matches), &remote),
    };
    skerry_api::cli::logs::flush();
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error, error.problem(), remote.output().is_json()),
    }
}

fn run(command: Command, is_dry_run: bool, remote: &Remote) -> Result<(), Error> {
    let mut runtime = match command {
        Command::Serve(_) | Command::Dev(_) => {
            let mut runtime = tokio::runtime::Builder::new_multi_thread();
            runtime.worker_threads(node_workers());
            runtime
        }
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    if let Command::Serve(serve) = &command
        && let Ok(budget) = serve.budget()
    {
        runtime.max_blocking_threads(skerry_api::cli::memory::blocking_threads(budget));
    }
    let runtime = runtime.enable_all().build().map_err(Error::Runtime)?;
    let done = match is_dry_run {
        true => runtime.block_on(Box::pin(dry_run::run(command, remote))),
        false => runtime.block_on(Box::pin(dispatch(command, remote))),
    };
    // An evaluation that is still running cannot propose anything now, so a longer wait has no use.
    runtime.shutdown_timeout(STOP_TIMEOUT);
    done
}

/// Half of the processor cores. The threads that write the log and the state and that evaluate writes need the others,
/// and handing work from one busy core to another costs more than it gains.
fn node_workers() -> usize {
    std::thread::available_parallelism().map_or(1, |cores| (cores.get() / 2).max(1))
}

async fn dispatch(command: Command, remote: &Remote) -> Result<(), Error> {
    let output = remote.output();
    let client = || remote.client(&DEFAULT_URLS);
    match command {
        Command::Dev(dev) => dev.run(output).await.map_err(Box::new)?,
        Command::Serve(serve) => serve.run(output).await?,
        Command::Recover(recover) => recover.run(output).await?,
        Command::Console(console) => console.run(remote, &client()?, output).await?,
        Command::Get(get) => get.run(&client()?, output).await?,
        Command::Put(put) => put.run(&client()?, output).await?,
        Command::Delete(delete) => delete.run(&client()?, output).await?,
        Command::Attach(attach) => attach.run(&client()?, output).await?,
        Command::Attachment(read) => read.run(&client()?, output).await?,
        Command::Attachments(command) => command.run(&client()?, output).await?,
        Command::Txn(txn) => txn.run(&client()?, output).await?,
        Command::Scan(scan) => scan.run(&client()?, output).await?,
        Command::Watch(watch) => watch.run(&client()?, output).await?,
        Command::Find(find) => find.run(&client()?, output).await?,
        Command::Index(command) => command.0.run(&client()?, output).await?,
        Command::History(history) => history.run(&client()?, output).await?,
        Command::Import(import) => import.run_undoable(&client()?, output).await?,
        Command::Bulk(command) => command.run(&client()?, output).await?,
        Command::Undo(undo) => {
            let urls = undo.urls();
            let client = if urls.is_empty() {
                client()
            } else {
                remote.client(&Vec::from_iter(urls.iter().map(String::as_str)))
            };
            undo.run(&client?, output).await?
        }
        Command::Erase(erase) => erase.run(&client()?, output).await?,
        Command::Export(export) => export.run(&client()?, output).await?,
        Command::Collection(command) => command.run(&client()?, output).await?,
        Command::Schema(command) => command.run(&client()?, output).await?,
        Command::Plugin(command) => command.run(remote, output).await?,
        Command::Conflicts(command) => command.run(&client()?, output).await?,
        Command::Cluster(command) => command.run(&client()?, output).await?,
        Command::Backup(command) => command.run(&client()?, output).await?,
        Command::RestorePoint(command) => command.run(&client()?, output).await?,
        Command::Restore(restore) => restore.run(&client()?, output).await?,
        Command::Issuer(command) => command.run(&client()?, output).await?,
        Command::User(command) => command.run(&client()?, output).await?,
        Command::Token(command) => command.run(remote, &client()?, output).await?,
        Command::Audit { limit } => {
            let text = |audit: &Audit| {
                let mut table = Table::new(&["TIME", "WHO", "FROM", "REQUEST"]);
                for entry in &audit.entries {
                    let request = format!("{} {}", entry.method, entry.path);
                    table.row([&utc(entry.time), &entry.principal, &entry.from, &request]);
                }
                table.to_string()
            };
            output.show(&patiently("asking", client()?.audit(limit)).await?, text).map_err(Error::Output)?;
        }
        Command::Replica(command) => command.run(&client()?, output).await?,
        Command::Stranded(command) => command.run(&client()?, output).await?,
        Command::Status => cluster::Cluster::Status.run(&client()?, output).await?,
        Command::Bench(bench) => bench.run(remote, output).await?,
        Command::Completions { shell } => {
            output.bytes(&complete::script(&shell, "skerry")?).map_err(Error::Output)?;
        }
        Command::Manual { folder } => complete::write_manual(command_line(), &folder)?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_well_formed() {
        command_line().debug_assert();
    }

    /// Each example is also a command line that parses.
    #[test]
    fn every_command_has_an_example_that_parses() {
        fn visit(command: &clap::Command) -> usize {
            let help = command.get_after_help().unwrap_or_else(|| panic!("{} has no example", command.get_name()));
            let help = help.to_string();
            let example = help.strip_prefix("Example:\n  ").unwrap_or_else(|| panic!("{help}"));
            let words: Vec<_> = example.split('>').next().unwrap().split('\'').enumerate().collect();
            // Text between single quotes is one word.
            let words = words.iter().flat_map(|(at, part)| match at % 2 {
                1 => vec![*part],
                _ => part.split_whitespace().collect(),
            });
            Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{example}: {error}"));
            1 + command.get_subcommands().map(visit).sum::<usize>()
        }
        assert!(visit(&Cli::command()) > 20);
    }

    #[test]
    fn options_without_effect_are_not_shown() {
        let help = |path: &[&str]| {
            let mut all = command_line();
            let command = path.iter().fold(&mut all, |command, name| command.find_subcommand_mut(name).unwrap());
            command.render_long_help().to_string()
        };
        assert!(help(&["get"]).contains("--url"));
        let serve = command_line().try_get_matches_from(["skerry", "serve", "--help"]).unwrap_err();
        assert_eq!(serve.kind(), clap::error::ErrorKind::DisplayHelp, "{serve}");
        assert!(help(&["plugin", "deploy"]).contains("--timeout"));
        for path in [&["serve"][..], &["completions"], &["cluster", "cert"], &["plugin", "build"]] {
            assert!(!help(path).contains("--url"), "{path:?}");
        }
    }

    #[test]
    fn every_option_reads_each_spelling_of_its_kind() {
        let options = help::check_spellings(&command_line());
        assert!(options > 20, "{options}");
    }

    #[test]
    fn a_command_is_also_found_by_its_synonyms() {
        for line in ["skerry index remove a b", "skerry collection drop a", "skerry rm a b", "skerry issuer ls"] {
            command_line().try_get_matches_from(line.split(' ')).unwrap_or_else(|error| panic!("{line}: {error}"));
        }
    }

    #[track_caller]
    fn check_refused(line: &str, expected: &str) {
        let error = Cli::try_parse_from(line.split(' ')).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }

    #[test]
    fn errors_name_the_wrong_argument() {
        check_refused("skerry get Items lantern", "collection has the character 'I'");
        check_refused("skerry scan items --all --limit 3", "cannot be used with");
        check_refused("skerry restore --from file:///a --at end --data b --dry-run", "cannot be used with");
        check_refused("skerry bench --read-share 1.5", "0.0 to 1.0");
        check_refused("skerry bench --unique --keys 3", "cannot be used with");
        check_refused("skerry serve --member 1", "ID=HOST:PORT");
        check_refused("skerry recover --data core-1 --make-sole-member", "--confirm <CLUSTER_ID>");
        check_refused("skerry collection set-policy items crdt", "strict, lww, json");
    }
}
