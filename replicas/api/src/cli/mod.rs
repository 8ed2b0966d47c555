//! The shared part of the command lines of core and edge: how to find a node, how to print, and the commands for
//! documents and conflicts.

#[doc(hidden)]
pub mod attachments;
pub mod complete;
pub mod config;
mod conflicts;
mod documents;
mod find;
#[doc(hidden)]
pub mod help;
mod http;
mod index;
pub mod logs;
pub mod memory;
mod output;
#[doc(hidden)]
pub mod sample;
mod secrets;
mod tokens;
pub mod transfer;
mod txn;
#[doc(hidden)]
pub mod values;
mod watch;

use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use skerry_model::document;
use skerry_model::problem::Problem;

pub use self::conflicts::Conflicts;
pub use self::documents::{Delete, Get, Past, Put, Scan, Wait, list_collections};
pub use self::find::Find;
pub use self::http::{HttpArguments, OriginArguments};
pub use self::index::Index;
#[doc(hidden)]
pub use self::output::shell_word;
pub use self::output::{Output, Table, fail, patiently, plain, remark, short, utc};
pub use self::tokens::list_tokens;
pub use self::txn::{Error as TxnError, Txn};
pub use self::watch::Watch;
use crate::client::{self, Client};

/// The node that a command talks to, and the format of its output.
#[derive(Debug, Clone, Args)]
pub struct Remote {
    /// URL of the node. Several URLs, separated by commas, are tried in order
    #[arg(long, env = "SKERRY_URL", global = true, help_heading = help::GLOBAL, value_delimiter = ',', value_name = "URL")]
    pub url: Vec<String>,
    /// File with the token of a guarded node. Without the option, the token is taken from SKERRY_TOKEN
    #[arg(long, global = true, help_heading = help::GLOBAL, value_name = "@FILE")]
    pub token: Option<TokenFile>,
    /// PEM file of the authority that signs the nodes' certificates [default: the public ones that the system trusts]
    #[arg(long, env = "SKERRY_CA", global = true, help_heading = help::GLOBAL, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Wait at most this long for an answer, such as 30 or 5m
    #[arg(long, global = true, help_heading = help::GLOBAL, value_name = "SECONDS", value_parser = values::seconds::<u64>(1..=u64::MAX))]
    pub timeout: Option<u64>,
    /// Print JSON instead of text
    #[arg(long, global = true, help_heading = help::GLOBAL)]
    pub json: bool,
}

impl Remote {
    /// Whether `--url` names an admin socket.
    #[must_use]
    pub fn is_socket(&self) -> bool {
        self.url.iter().any(|url| url.starts_with("unix:"))
    }

    /// Creates a client of the given nodes, or of the nodes at `default_urls` if none are given. It repeats a request when
    /// a node was busy and provably did not carry it out.
    ///
    /// # Errors
    /// [`Error::Client`], and [`Error::Read`] for the file with the token.
    pub fn client(&self, default_urls: &[&str]) -> Result<Client, Error> {
        let default_urls = || default_urls.iter().map(|&url| url.to_owned()).collect();
        let urls = if self.url.is_empty() { default_urls() } else { self.url.clone() };
        let token = self.token()?;
        let client = Client::trusting(&urls, token.as_deref(), self.ca.as_deref())?.with_retries();
        let client = if self.json { client } else { client.with_notices(remark) };
        Ok(match self.timeout {
            Some(seconds) => client.with_timeout(Duration::from_secs(seconds)),
            None => client,
        })
    }

    /// The token for guarded nodes, if one is given.
    ///
    /// # Errors
    /// [`Error::Read`].
    pub fn token(&self) -> Result<Option<String>, Error> {
        let Some(TokenFile(path)) = &self.token else {
            let token = std::env::var("SKERRY_TOKEN").ok().map(|token| token.trim_end().to_owned());
            return Ok(token.filter(|token| !token.is_empty()));
        };
        text_in(path).map(Some)
    }

    /// The certificates in the file `--ca`, as PEM text.
    ///
    /// # Errors
    /// [`Error::Read`].
    pub fn authority(&self) -> Result<Option<String>, Error> {
        self.ca.as_deref().map(text_in).transpose()
    }

    /// The output in the chosen format.
    #[must_use]
    pub fn output(&self) -> Output {
        Output::new(self.json)
    }
}

/// The text in a file, without the line break at its end.
///
/// # Errors
/// [`Error::Read`].
pub fn text_in(path: &Path) -> Result<String, Error> {
    let text = std::fs::read_to_string(path);
    let text = text.map_err(|source| Error::Read { what: path.display().to_string(), source })?;
    Ok(text.trim_end().to_owned())
}

/// A file that contains a token. Other users of the machine could read the token itself in the list of processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TokenFile(PathBuf);

impl TokenFile {
    /// The path of the file.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.0.clone()
    }

    /// The token.
    ///
    /// # Errors
    /// [`Error::Read`].
    pub fn read(&self) -> Result<String, Error> {
        text_in(&self.0)
    }
}

impl FromStr for TokenFile {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let path =
            text.strip_prefix('@').ok_or("write @ before the name of a file, or put the token into SKERRY_TOKEN")?;
        Ok(Self(path.into()))
    }
}

/// Leaves options out of the help of a command on which they have no effect. The command has been built already.
#[must_use]
pub fn without_options(command: clap::Command, options: &[&str]) -> clap::Command {
    // `mut_arg` would change the order of the arguments, which a built command relies on.
    command.mut_args(|option| if options.contains(&option.get_id().as_str()) { option.hide(true) } else { option })
}

/// Why a document command failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The URLs or the file of `--ca` cannot go into an enrolment token.
    #[error("{0}: check --ca and --core")]
    Authority(#[from] skerry_channel::enrolment::BadAuthority),
    /// The request failed.
    #[error(transparent)]
    Client(#[from] client::Error),
    /// The input cannot be read.
    #[error("cannot read {what}: {source}")]
    Read {
        /// Where the input comes from, such as the name of a file.
        what: String,
        /// The cause.
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("cannot write to {}: {source}", path.display())]
    Write {
        /// The file or its folder.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// The input is too long.
    #[error("{what} is longer than {max} bytes, the limit")]
    TooLarge {
        /// Where the input comes from, such as the name of a file.
        what: String,
        /// The limit.
        max: usize,
    },
    /// The input is not a document.
    #[error(transparent)]
    Document(#[from] document::Error),
    /// The filter of a query is not JSON.
    #[error("the filter is not valid JSON: {reason}; write it like '{{\"shop\": \"north\"}}', in single quotes")]
    Filter {
        /// What is wrong, and where.
        reason: String,
    },
    /// An index was dropped while the command waited for it.
    #[error("somebody dropped the index {name} before it was built")]
    IndexDropped {
        /// The name of the index.
        name: skerry_model::IndexName,
    },
    /// The document has no URL for Automerge clients.
    #[error(
        "this document has no Automerge URL: only core nodes give one, and only for the policies lww and json and for \
         resolvers; the policy here is {policy}"
    )]
    NotAutomerge {
        /// The policy of the collection.
        policy: String,
    },
    /// There is no completion for this shell.
    #[error("there is no completion for {found}, only for {names}")]
    Shell {
        /// The name of the shell.
        found: String,
        /// The shells that have completions.
        names: String,
    },
    /// Other machines can reach the address, but there is no certificate.
    #[error(
        "other machines can reach {address}, so it needs a certificate. Use one of these:\n{how}\n  --http-cert FILE --http-key FILE           from certbot, lego or cert-manager; read again when they change\n  --http-plain                               if a proxy in front terminates TLS"
    )]
    NoCertificate {
        /// The address.
        address: SocketAddr,
        /// Other ways to get a certificate, one line each.
        how: String,
    },
    /// A token is given for a server that asks for none.
    #[error(
        "{address} is on loopback, where no token is asked for: leave out --admin-token-file, or add \
         --http-plain to ask for tokens"
    )]
    NeedlessToken {
        /// The address.
        address: SocketAddr,
    },
    /// The secret in a file is too short.
    #[error("the secret in {what} has {found} characters, but must have at least {min}")]
    ShortSecret {
        /// The name of the file.
        what: String,
        /// The number of characters.
        found: usize,
        /// The limit.
        min: usize,
    },
    /// Standard output or a file cannot be written.
    #[error("cannot write the output: {0}")]
    Output(#[from] io::Error),
}

impl Error {
    /// The problem that the node answered with, if it answered with one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Client(error) => error.problem(),
            _ => None,
        }
    }
}

/// A document on the command line: `@FILE`, `-` for standard input, or the JSON text itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The text.
    Text(String),
    /// A file.
    File(PathBuf),
    /// Standard input.
    Stdin,
}

impl From<String> for Source {
    fn from(argument: String) -> Self {
        match argument.strip_prefix('@') {
            Some(file) => Self::File(file.into()),
            None if argument == "-" => Self::Stdin,
            None => Self::Text(argument),
        }
    }
}

impl Source {
    /// Reads the document, which may have at most `max` bytes.
    ///
    /// # Errors
    /// [`Error::Read`] and [`Error::TooLarge`].
    pub fn read(&self, max: usize) -> Result<Vec<u8>, Error> {
        let bytes = match self {
            Self::Text(text) => Ok(text.clone().into_bytes()),
            Self::File(path) => std::fs::File::open(path).and_then(|file| read_up_to(file, max)),
            Self::Stdin => read_up_to(io::stdin().lock(), max),
        };
        let what = self.name();
        match bytes {
            Ok(bytes) if bytes.len() > max => Err(Error::TooLarge { what, max }),
            Ok(bytes) => Ok(bytes),
            Err(source) => Err(Error::Read { what, source }),
        }
    }

    /// Like [`Self::read`], for JSON as editors save it: in UTF-8 or UTF-16, perhaps with a byte order mark. Returns UTF-8.
    ///
    /// # Errors
    /// [`Error::Read`] also for another encoding, and for a file that is not JSON.
    pub fn read_json(&self, max: usize) -> Result<Vec<u8>, Error> {
        let bytes = self.read(max)?;
        if let Some(number) = document::rounded_fraction(&bytes) {
            remark(&format!("warning: {}", document::rounding_notice(number)));
        }
        if let Self::Text(text) = self {
            if Path::new(text).is_file() && document::parse_value(&bytes).is_err() {
                let source = io::Error::other(format!("it is not JSON; to read the file, write @{text}"));
                return Err(Error::Read { what: self.name(), source });
            }
            return Ok(bytes);
        }
        let text = skerry_files::json_text(&bytes);
        text.map(String::into_bytes).map_err(|source| Error::Read { what: self.name(), source })
    }

    fn name(&self) -> String {
        match self {
            Self::Text(_) => "the argument".to_owned(),
            Self::File(path) => path.display().to_string(),
            Self::Stdin => "standard input".to_owned(),
        }
    }
}

/// Reads up to `max + 1` bytes. The last one shows that the input is too long.
fn read_up_to(reader: impl io::Read, max: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    io::Read::read_to_end(&mut io::Read::take(reader, max as u64 + 1), &mut bytes)?;
    Ok(bytes)
}
