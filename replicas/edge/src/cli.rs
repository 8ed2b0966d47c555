//! The command line of `skerry-edge`.

mod deprecated;
mod stranded;
mod subscription;
mod token;

#[expect(deprecated, reason = "kept for programs that use them")]
pub use self::deprecated::{Cli, run};

use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use skerry_api::access::Access;
use skerry_api::bodies::SyncStatus;
use skerry_api::cli::config::{self, Parsed};
use skerry_api::cli::help::{self, Group};
use skerry_api::cli::memory::{self, MemoryArguments};
use skerry_api::cli::{self, HttpArguments, OriginArguments, Output, Remote, complete, patiently, shell_word};
use skerry_api::guard::Allowed;
use skerry_api::listen::{ListenError, Listener};
use skerry_api::{client, open_files};
use skerry_channel::enrolment::{EdgeNames, EnrolmentToken};
use skerry_channel::selection::{BadSelection, Scope, Selection};
use skerry_model::memory::ServerKind;
use skerry_model::{CollectionName, Origin, ids};
use skerry_tls::PemFile;
use tokio_util::sync::CancellationToken;

use self::stranded::Stranded;
use self::subscription::Holding;
use self::token::Token;
use crate::edge::folder::{self, CoreTrust, EdgeOptions};
use crate::edge::{Edge, OpenError};
use crate::enrolment::{self, Enrolment};
use crate::http::{self, TokenStore};
use crate::owner::Stopped;
use crate::replica;
use crate::{AttachmentStatus, EdgeBuilder, limits};

/// The edges that a command talks to without `--url`: the first one that answers. `skerry-edge serve` listens on port
/// 7500, and the first edge of `skerry dev` on 7501.
const DEFAULT_URLS: [&str; 2] = ["http://127.0.0.1:7500", "http://127.0.0.1:7501"];
/// The environment variable for `--url`.
const URL_VARIABLE: &str = "SKERRY_EDGE_URL";
/// The environment variable with an enrolment token for the first start.
const ENROLMENT_VARIABLE: &str = "SKERRY_ENROL";

/// The socket in the data folder through which the operator of the machine can do everything.
const ADMIN_SOCKET: &str = "admin.sock";

/// The default of `--http`.
const HTTP_DEFAULT: &str = "127.0.0.1:7500";

/// The log filter when `RUST_LOG` is not set. It leaves out the messages of the database.
const LOGS_DEFAULT: &str = "info,fjall=warn,lsm_tree=warn";

const GROUPS: [Group; 5] = [
    (
        "documents",
        &["get", "put", "delete", "txn", "scan", "find", "watch", "attach", "attachment", "import", "export", "index"],
    ),
    ("the sync", &["status", "sync", "offline", "online", "subscription", "attachments"]),
    ("conflicts and refused work", &["conflicts", "stranded"]),
    ("running an edge", &["serve", "enrol", "token"]),
    ("the shell", &["completions", "manual"]),
];

/// An edge replica of Skerry: reads and writes documents offline, and syncs them with its core.
#[derive(Debug, Parser)]
#[command(name = "skerry-edge", version, after_help = "Example:\n  skerry-edge get items lantern")]
struct Arguments {
    #[command(flatten)]
    remote: Remote,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run an edge replica
    #[command(
        after_help = "Example:\n  skerry-edge serve --replica shop-1 --core http://127.0.0.1:7400 --data ./shop-1"
    )]
    Serve(Serve),
    /// Enrol an edge at its core, or rename a copy of an edge's data folder
    ///
    /// A core that other machines can reach only accepts edges that were enrolled. `skerry token create --enrol` prints the
    /// token.
    ///
    /// When two edges run on copies of one folder, one of them soon takes a new name by itself. This command gives a
    /// stopped copy the name that you choose. Changes that it has not sent yet go to the core under the new name.
    #[command(after_help = "Examples:\n  skerry-edge enrol --data ./shop-1 skerry_enrol_…\n  \
                            skerry-edge enrol --data ./copy --replica shop-2 --core http://127.0.0.1:7400")]
    Enrol(Enrol),
    /// Print a document
    #[command(after_help = "Example:\n  skerry-edge get items lantern")]
    Get(cli::Get),
    /// Write a document
    #[command(after_help = "Example:\n  skerry-edge put items lantern '{\"stock\": 3}'")]
    Put(cli::Put),
    /// Delete a document
    #[command(after_help = "Example:\n  skerry-edge delete items lantern")]
    Delete(cli::Delete),
    #[command(after_help = "Example:\n  skerry-edge attach orders 17 /photo roof.jpg")]
    Attach(cli::attachments::Attach),
    #[command(after_help = "Example:\n  skerry-edge attachment orders 17 /photo --out roof.jpg")]
    Attachment(cli::attachments::ReadAttachment),
    /// Show the progress of uploads, and of eager downloads
    #[command(after_help = "Example:\n  skerry-edge attachments")]
    Attachments,
    #[command(after_help = "Example:\n  skerry-edge txn order.json --key order-17")]
    Txn(cli::Txn),
    /// List the documents of a collection, or the collections
    #[command(visible_aliases = ["ls", "list"])]
    #[command(after_help = "Example:\n  skerry-edge scan items --prefix lan")]
    Scan(cli::Scan),
    #[command(after_help = "Example:\n  skerry-edge import items items.csv --key-field sku")]
    Import(cli::transfer::Import),
    #[command(after_help = "Example:\n  skerry-edge export items items.ndjson")]
    Export(cli::transfer::Export),
    /// Find, sort or count the documents that match a filter
    #[command(after_help = "Example:\n  skerry-edge find orders --search pump --in title")]
    Find(cli::Find),
    /// Print documents as they change
    #[command(after_help = "Example:\n  skerry-edge watch items")]
    Watch(cli::Watch),
    /// List the indexes of a collection. `skerry index` creates them at the core
    #[command(subcommand)]
    #[command(after_help = "Example:\n  skerry-edge index list orders")]
    Index(cli::Index),
    /// List, show and settle conflicts between concurrent writes
    #[command(subcommand)]
    #[command(after_help = "Example:\n  skerry-edge conflicts list")]
    Conflicts(cli::Conflicts),
    /// Show the state of the sync with the core
    #[command(after_help = "Example:\n  skerry-edge status")]
    Status,
    /// Send all changes to the core and fetch everything new
    #[command(after_help = "Example:\n  skerry-edge sync")]
    Sync,
    /// Stop syncing with the core, until `online` or a restart of the edge
    #[command(after_help = "Example:\n  skerry-edge offline")]
    Offline,
    /// Sync with the core again
    #[command(after_help = "Example:\n  skerry-edge online")]
    Online,
    /// Show or change which documents the edge holds
    #[command(subcommand)]
    #[command(after_help = "Example:\n  skerry-edge subscription show")]
    Subscription(Holding),
    /// Show, export, retry or discard the changes that the core refused
    #[command(subcommand)]
    #[command(after_help = "Example:\n  skerry-edge stranded list")]
    Stranded(Stranded),
    /// Create, list and revoke tokens, with which people and programs use this edge from other machines
    #[command(subcommand)]
    #[command(after_help = "Example:\n  skerry-edge token list")]
    Token(Token),
    /// Print the script that completes commands, collections and keys in a shell
    #[command(after_help = "Example:\n  skerry-edge completions bash")]
    Completions {
        /// The shell: bash, zsh, fish, elvish or powershell
        shell: String,
    },
    /// Write the manual pages of all commands to a folder
    #[command(after_help = "Example:\n  skerry-edge manual /usr/local/share/man/man1")]
    Manual {
        /// The folder, which must exist
        folder: PathBuf,
    },
}

#[derive(Debug, Args)]
struct Serve {
    /// Name of this edge, different from all other edges of the cluster [default: the name that it was enrolled with]
    #[arg(long, value_parser = edge_name)]
    replica: Option<Origin>,
    /// Base URL of a core node. Repeat the option for more nodes: when one is down, the next is tried [default: those in
    /// the enrolment token]
    #[arg(long, value_name = "URL")]
    core: Vec<String>,
    /// Folder for the data of this edge, created if it does not exist
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    #[command(flatten)]
    http: HttpArguments,
    #[command(flatten)]
    pages: OriginArguments,
    /// Collection to hold, or a part of it: orders/eu- by keys, orders:status=open by fields. Repeat the option for more. This replaces
    /// what the folder held before [default: no change; a new folder holds everything]
    #[arg(long, value_name = "COLLECTION[/PREFIX]")]
    subscribe: Vec<Scope>,
    /// Disk space for changes that the core has accepted, in bytes. The edge keeps them for a day in case the core is
    /// restored. Beyond this limit, the oldest are deleted earlier
    #[arg(long, default_value_t = limits::KEPT_BYTES_MAX, value_name = "BYTES")]
    #[arg(value_parser = clap::value_parser!(u64).range(..=limits::KEPT_BYTES_MAX))]
    kept_bytes: u64,
    /// Download the attachments of this collection before they are read. Repeat the option for more
    #[arg(long, value_name = "COLLECTION")]
    eager_attachments: Vec<CollectionName>,
    /// Disk space for downloaded attachments, such as 500MB [default: 1GiB]
    #[arg(long, value_name = "SIZE", value_parser = memory::size)]
    attachment_cache: Option<u64>,
    #[command(flatten)]
    memory: MemoryArguments,
    /// Start although the disk has damaged the journal. The file is kept as a copy, and unsent changes behind the damage are
    /// lost. A power cut never needs this
    #[arg(long)]
    cut_damaged_journal: bool,
    /// Name and version of the application, which `skerry replica list` shows
    #[arg(long, value_name = "TEXT")]
    app: Option<String>,
    /// TOML file with options under their long names, such as `data = "shop-1"`. Environment variables such as
    /// SKERRY_EDGE_DATA override it, and the command line overrides both
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Start nothing: print all options and where they come from, and fail if the edge would not start with them
    #[arg(long)]
    check: bool,
}

#[derive(Debug, Args)]
struct Enrol {
    /// Enrolment token of the core
    #[arg(value_name = "TOKEN", required_unless_present = "core", conflicts_with = "core")]
    enrolment_token: Option<String>,
    /// New name of the edge, different from all other edges of the cluster [default: the name in the enrolment token]
    #[arg(long, value_parser = edge_name, required_unless_present = "enrolment_token")]
    replica: Option<Origin>,
    /// Base URL of a core node that asks for no credentials
    #[arg(long, value_name = "URL")]
    core: Vec<String>,
    /// Data folder of a stopped edge, or a new folder for an edge with an enrolment token
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
}

/// Parses the name of an edge. The name of the core is reserved.
fn edge_name(text: &str) -> Result<Origin, String> {
    let name: Origin = text.parse().map_err(|error: ids::Error| error.to_string())?;
    if name == Origin::core() { Err("it is reserved for the core: choose another".to_owned()) } else { Ok(name) }
}

fn has_documents(data: &Path) -> bool {
    data.join("edge").exists()
}

impl Enrol {
    async fn run(&self, output: Output) -> Result<(), Error> {
        let data = self.data.display();
        let before = Enrolment::of(&self.data)?.map(|known| known.replica);
        let (replica, cores) = match &self.enrolment_token {
            Some(token) => {
                let EnrolmentToken { names, replaces_key, .. } =
                    token.trim().parse().map_err(enrolment::Error::from)?;
                let wanted = self.replica.clone().map_or(names, EdgeNames::One);
                // A running edge would go on with its old name and key.
                let is_changed = replaces_key || before.as_ref().is_some_and(|name| !wanted.include(name));
                if is_changed && std::os::unix::net::UnixStream::connect(self.data.join(ADMIN_SOCKET)).is_ok() {
                    return Err(Error::Running);
                }
                let enrolling = Enrolment::request(&self.data, token, self.replica.clone());
                let Enrolment { replica, cores, .. } = patiently("enrolling", enrolling).await?;
                output.note(&format!(
                    "{data} now belongs to edge {replica}: start it with `skerry-edge serve --data {}`",
                    shell_word(&data)
                ));
                (replica, cores)
            }
            None => (self.replica.clone().ok_or(Error::Nameless)?, self.core.clone()),
        };
        if self.enrolment_token.is_some() && !has_documents(&self.data) {
            return Ok(());
        }
        let (subscription, trust, new_name) = (None, CoreTrust::default(), replica.clone());
        let options = EdgeOptions { replica: replica.clone(), cores, data: self.data.clone(), subscription, trust };
        let renaming = tokio::task::spawn_blocking(move || folder::enrol(options));
        match patiently("renaming", renaming).await.map_err(|_| OpenError::Stopping)? {
            // The edge had this name before it got a key.
            Err(OpenError::Replica(replica::Error::SameReplica { .. })) if self.enrolment_token.is_some() => {}
            // It gets other rights while it runs.
            Err(OpenError::Store(skerry_store::Error::Locked { .. })) if before.as_ref() == Some(&new_name) => {}
            renamed => renamed?,
        }
        if self.enrolment_token.is_none() {
            output.note(&format!("{data} now belongs to edge {replica}: start it with --replica {replica}"));
        }
        Ok(())
    }
}

#[derive(Debug, thiserror::Error)]
enum Error {
    #[error(transparent)]
    Documents(#[from] cli::Error),
    #[error(transparent)]
    Transfer(#[from] cli::transfer::Error),
    #[error(transparent)]
    Client(#[from] client::Error),
    #[error(transparent)]
    Txn(#[from] cli::TxnError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("{0}: check the disk; to start without the unsent changes behind the damage, add --cut-damaged-journal")]
    DamagedJournal(#[source] OpenError),
    #[error(transparent)]
    Memory(#[from] memory::Error),
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error(transparent)]
    Stopped(#[from] Stopped),
    #[error(transparent)]
    Subscription(#[from] BadSelection),
    #[error("the edge holds everything: choose what it should hold with `skerry-edge subscription set`")]
    HoldsAll,
    #[error("there is no token {0}")]
    NoToken(String),
    #[error("the subscription of the edge ({held}) does not contain {entry}")]
    NotHeld { entry: String, held: String },
    #[error(transparent)]
    Enrolment(#[from] enrolment::Error),
    #[error(transparent)]
    Tls(#[from] skerry_tls::Error),
    #[error("name the edge with --replica and a core node with --core, or enrol it with `skerry-edge enrol`")]
    Nameless,
    #[error("the edge is running: stop it before you give it another name or key")]
    Running,
    #[error("cannot start the async runtime: {0}")]
    Runtime(#[source] io::Error),
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
    #[error("cannot create {}: {source}; name a file that does not exist yet", path.display())]
    Export { path: PathBuf, source: io::Error },
    #[error("changes that are still stranded, for the reasons above: {refused}")]
    Stranded { refused: usize },
}

/// The command line. It shares commands and options with `skerry`; only the name of the program and the environment
/// variable for the URL differ. Options that have no effect on a command are left out of its help.
fn command_line() -> clap::Command {
    let with_own_name = |command: clap::Command| {
        let help = command.get_after_help().map(|help| help.to_string().replace("skerry ", "skerry-edge "));
        command.after_help(help.unwrap_or_default())
    };
    let all = help::arranged(Arguments::command(), &GROUPS).mut_arg("url", |url| url.env(URL_VARIABLE));
    let all = all.mut_subcommand("serve", |serve| serve.mut_arg("http", |http| http.default_value(HTTP_DEFAULT)));
    let listing = |command: clap::Command| match command.get_name() {
        "list" => with_own_name(command),
        _ => command.about("Refused at an edge: run it at the core, with `skerry index`"),
    };
    let all = all.mut_subcommand("index", |index| index.mut_subcommands(listing));
    let mut all = all.mut_subcommand("conflicts", |conflicts| conflicts.mut_subcommands(with_own_name));
    all.build();
    // An edge keeps only the newest versions.
    let all = ["get", "attachment", "scan", "export", "find"]
        .into_iter()
        .fold(all, |all, read| all.mut_subcommand(read, |command| cli::without_options(command, &["as_of"])));
    // With `serve`, token and authority are those for the core.
    let all = all.mut_subcommand("serve", |command| cli::without_options(command, &["url", "timeout"]));
    ["enrol", "completions", "manual"].into_iter().fold(all, |all, local| {
        all.mut_subcommand(local, |command| cli::without_options(command, &["url", "token", "ca", "timeout"]))
    })
}

/// Runs the command that the process was started with.
pub fn main() -> ExitCode {
    complete::answer_shell(command_line, URL_VARIABLE, &DEFAULT_URLS);
    let settings = config::parse(command_line(), "SKERRY_EDGE_");
    match Arguments::from_arg_matches(&settings.matches) {
        Ok(cli) => {
            if let Command::Serve(serve) = &cli.command
                && let Ok(budget) = serve.memory.budget(ServerKind::Edge)
            {
                memory::restart_if_small(budget, serve.config.as_deref());
            }
            execute(&cli, Some(&settings))
        }
        Err(error) => error.exit(),
    }
}

fn execute(cli: &Arguments, settings: Option<&Parsed>) -> ExitCode {
    let workers = std::thread::available_parallelism().map_or(1, usize::from).min(limits::WORKER_THREADS_MAX);
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    if let Command::Serve(serve) = &cli.command
        && let Ok(budget) = serve.memory.budget(ServerKind::Edge)
    {
        runtime.max_blocking_threads(memory::blocking_threads(budget));
    }
    let runtime = runtime.worker_threads(workers).enable_all().build();
    let outcome = match (&cli.command, settings) {
        (Command::Serve(serve), Some(settings)) if serve.check => serve.check(settings, &cli.remote),
        _ => runtime.map_err(Error::Runtime).and_then(|runtime| runtime.block_on(run_command(cli))),
    };
    cli::logs::flush();
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            let problem = match &error {
                Error::Documents(error) => error.problem(),
                Error::Client(error) => error.problem(),
                Error::Txn(error) => error.problem(),
                _ => None,
            };
            cli::fail(&error, problem, cli.remote.output().is_json())
        }
    }
}

async fn run_command(cli: &Arguments) -> Result<(), Error> {
    let output = cli.remote.output();
    let client = || cli.remote.client(&DEFAULT_URLS);
    match &cli.command {
        Command::Serve(serve) => Box::pin(serve.run(&cli.remote, output)).await,
        Command::Enrol(enrol) => enrol.run(output).await,
        Command::Get(get) => Ok(get.run(&client()?, output).await?),
        Command::Put(put) => Ok(put.run(&client()?, output).await?),
        Command::Txn(txn) => Ok(txn.run(&client()?, output).await?),
        Command::Delete(delete) => Ok(delete.run(&client()?, output).await?),
        Command::Attach(attach) => Ok(attach.run(&client()?, output).await?),
        Command::Attachment(read) => Ok(read.run(&client()?, output).await?),
        Command::Attachments => Ok(output.show(&client()?.attachment_status().await?, transfers)?),
        Command::Scan(scan) => Ok(scan.run(&client()?, output).await?),
        Command::Find(find) => Ok(find.run(&client()?, output).await?),
        Command::Watch(watch) => Ok(watch.run(&client()?, output).await?),
        Command::Index(index) => Ok(index.run(&client()?, output).await?),
        Command::Import(import) => Ok(import.run(&client()?, output).await?),
        Command::Export(export) => Ok(export.run(&client()?, output).await?),
        Command::Status => {
            output.show(&client()?.sync_status().await?, people)?;
            // An older edge has no attachments.
            if let Ok(AttachmentStatus { unsent: unsent @ 1.., .. }) = client()?.attachment_status().await {
                output.note(&format!("unsent attachments: {unsent}, see `skerry-edge attachments`"));
            }
            Ok(())
        }
        Command::Conflicts(conflicts) => Ok(conflicts.run(&client()?, output).await?),
        Command::Sync => Ok(output.show(&patiently("syncing", client()?.sync_now()).await?, people)?),
        Command::Offline => {
            let status = client()?.set_online(false).await?;
            Ok(output.show(&status, |status| format!("{} is offline, until `skerry-edge online`", status.replica))?)
        }
        Command::Online => {
            let status = client()?.set_online(true).await?;
            Ok(output.show(&status, |status| format!("{} syncs with its core again", status.replica))?)
        }
        Command::Subscription(holding) => holding.run(&client()?, output).await,
        Command::Stranded(stranded) => stranded.run(&client()?, output).await,
        Command::Token(token) => token.run(&client()?, output).await,
        Command::Completions { shell } => Ok(output.bytes(&complete::script(shell, "skerry-edge")?)?),
        Command::Manual { folder } => Ok(complete::write_manual(command_line(), folder)?),
    }
}

impl Serve {
    /// The subscription in the arguments, if there is one. An edge that has run before starts in spite of a mistake, with a warning.
    fn selection(&self) -> Result<Option<Selection>, Error> {
        if self.subscribe.is_empty() {
            return Ok(None);
        }
        let selection = Selection::only(self.subscribe.iter().cloned().collect())?;
        if !has_documents(&self.data) {
            selection.check_after(None)?;
        }
        Ok(Some(selection))
    }

    /// Checks the options, and prints them.
    fn check(&self, settings: &Parsed, remote: &Remote) -> Result<(), Error> {
        self.http.options(None, "")?.check()?;
        self.memory.budget(ServerKind::Edge)?;
        folder::check_folder(&self.data)?;
        if let Some(url) = self.core.iter().find(|url| client::base_url(url).is_err()) {
            return Err(OpenError::Core(crate::core_client::Error::Url { url: url.clone() }).into());
        }
        match (Enrolment::of(&self.data)?, std::env::var(ENROLMENT_VARIABLE)) {
            (None, Ok(token)) => drop(token.trim().parse::<EnrolmentToken>().map_err(enrolment::Error::from)?),
            (None, Err(_)) if self.replica.is_none() || self.core.is_empty() => return Err(Error::Nameless),
            _ => {}
        }
        remote.token()?;
        if let Some(authority) = &remote.ca {
            PemFile::read(authority)?.authorities()?;
        }
        self.selection()?;
        TokenStore::of(&self.data)?;
        Ok(remote.output().line(&settings.settings())?)
    }

    async fn run(&self, remote: &Remote, output: Output) -> Result<(), Error> {
        cli::logs::begin("RUST_LOG", LOGS_DEFAULT, false);
        let budget = self.memory.budget(ServerKind::Edge)?;
        memory::adopt(budget);
        open_files::raise();
        skerry_api::spool::use_folder(&self.data, ServerKind::Edge);
        skerry_tls::survive_hangup().map_err(Error::Runtime)?;
        let selection = self.selection()?;
        let options = self.http.options(None, "")?;
        let listener = Listener::open(&options).await?;
        let address = listener.address()?;
        let enrolment = match std::env::var(ENROLMENT_VARIABLE) {
            Ok(token) if !token.is_empty() && Enrolment::of(&self.data)?.is_none() => {
                Some(Enrolment::request(&self.data, &token, self.replica.clone()).await?)
            }
            _ => Enrolment::of(&self.data)?,
        };
        let replica = self.replica.clone().or_else(|| enrolment.as_ref().map(|known| known.replica.clone()));
        let cores = match enrolment {
            Some(known) if self.core.is_empty() => known.cores,
            None if self.core.is_empty() => return Err(Error::Nameless),
            _ => self.core.clone(),
        };
        let tokens = TokenStore::of(&self.data)?;
        let builder = Edge::builder(EdgeOptions {
            replica: replica.ok_or(Error::Nameless)?,
            cores,
            data: self.data.clone(),
            subscription: None,
            trust: CoreTrust { token: remote.token()?, authority: remote.ca.clone() },
        });
        let builder = builder.memory(budget.bytes()).map_err(memory::Error::Given)?;
        let builder = match selection {
            Some(selection) => builder.selection(selection),
            None => builder,
        };
        let builder = self.eager_attachments.iter().cloned().fold(builder, EdgeBuilder::eager_attachments);
        let builder = self.attachment_cache.into_iter().fold(builder, EdgeBuilder::attachment_cache);
        let builder = match &remote.token {
            Some(file) => builder.token_file(file.path()),
            None => builder,
        };
        let builder = self.app.iter().fold(builder, |builder, app| builder.app(app));
        let edge = match builder.cut_damaged_journal(self.cut_damaged_journal).open().await {
            Err(error) if error.is_damaged_journal() => return Err(Error::DamagedJournal(error)),
            opened => opened?,
        };
        edge.limit_kept(self.kept_bytes).await?;
        output.note(&format!("replica {} listens on {}://{address}", edge.status().replica, options.scheme()));
        let access = options.access(Arc::new(tokens.clone()));
        let asked = async {
            tokio::select! {
                stopped = edge.stopped() => Some(stopped),
                () = asked_to_stop() => None,
            }
        };
        let end = CancellationToken::new();
        // Without the socket, everything else still works.
        match Listener::unix(&self.data.join(ADMIN_SOCKET)) {
            Ok(socket) => {
                let serving =
                    http::serve(edge.clone(), tokens.clone(), (socket, Access::Open), end.clone().cancelled_owned());
                drop(tokio::spawn(serving));
            }
            Err(error) => tracing::warn!(%error, "commands cannot use the admin socket"),
        }
        let (allowed, ended) = (Allowed::new([], self.pages.origins.clone()), end.clone().cancelled_owned());
        let serving = tokio::spawn(http::serve_allowing(edge.clone(), tokens, (listener, access), allowed, ended));
        let failed = asked.await;
        end.cancel();
        // Requests in progress get a moment to finish, but an answer that nobody reads must not delay the stop.
        let served = tokio::time::timeout(limits::SHUTDOWN_TIMEOUT, serving).await;
        edge.close().await?;
        if let Some(stopped) = failed {
            return Err(stopped.into());
        }
        if served.is_err() {
            tracing::info!("some requests were not answered before the edge stopped");
        }
        Ok(())
    }
}

/// Waits until the process gets SIGINT or SIGTERM.
async fn asked_to_stop() {
    let interrupted = tokio::signal::ctrl_c();
    let mut terminated = match tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) {
        Ok(terminated) => terminated,
        Err(error) => {
            tracing::warn!(%error, "the process cannot react to SIGTERM");
            drop(interrupted.await);
            return;
        }
    };
    tokio::select! {
        _ = interrupted => {}
        _ = terminated.recv() => {}
    }
}

fn people(status: &SyncStatus) -> String {
    let SyncStatus { replica, incarnation, core, connected, error, documents, unsent, stranded, divergences, .. } =
        status;
    let copy = match (status.copied, status.to_copy) {
        (true, _) => String::new(),
        (false, 0) => ", the first copy is not complete".to_owned(),
        (false, left) => format!(", about {left} more to copy"),
    };
    let mut lines = vec![
        format!("replica      {replica} (incarnation {incarnation})"),
        format!("core         {core}, {}", if *connected { "connected" } else { "not connected" }),
        format!("documents    {documents}{copy}"),
        format!("unsent       {unsent}"),
        match stranded {
            0 => "stranded     0".to_owned(),
            _ => format!("stranded     {stranded}: see `skerry-edge stranded list`"),
        },
    ];
    if *divergences > 0 {
        lines.push(format!(
            "divergences  {divergences}: views that the plugins of this edge compute differently; see its log"
        ));
    }
    if status.withheld > 0 {
        lines.push(format!(
            "withheld     {}: documents that can only be written at the core; the log of the edge names them",
            status.withheld
        ));
    }
    lines.extend(error.iter().map(|error| format!("error        {}", cli::plain(error))));
    lines.join("\n")
}

fn transfers(AttachmentStatus { unsent, unsent_bytes, missing, stored_bytes, error, .. }: &AttachmentStatus) -> String {
    let error = error.as_ref().map(|error| format!("\nerror    {}", cli::plain(error))).unwrap_or_default();
    format!("unsent   {unsent}, {unsent_bytes} bytes to go\nmissing  {missing}\nstored   {stored_bytes} bytes{error}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_valid() {
        command_line().debug_assert();
    }

    #[test]
    fn every_option_reads_each_spelling_of_its_kind() {
        assert!(help::check_spellings(&command_line()) > 20);
    }

    #[test]
    fn every_command_has_an_example() {
        fn check(command: &clap::Command) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.starts_with("Example"), "{} has no example", command.get_name());
            command.get_subcommands().filter(|it| it.get_name() != "help").for_each(check);
        }
        check(&command_line());
    }

    #[test]
    fn edges_have_a_variable_and_examples_of_their_own() {
        let mut all = command_line();
        assert!(all.render_long_help().to_string().contains("SKERRY_EDGE_URL"));
        let serve = command_line().try_get_matches_from(["skerry-edge", "serve", "--help"]).unwrap_err();
        assert_eq!(serve.kind(), clap::error::ErrorKind::DisplayHelp, "{serve}");
        let conflicts = all.find_subcommand_mut("conflicts").unwrap();
        let help = conflicts.find_subcommand_mut("show").unwrap().render_long_help().to_string();
        assert!(help.contains("skerry-edge conflicts show"), "{help}");
    }
}
