//! The command `txn`: runs a transaction from a file.

use std::path::PathBuf;

use clap::Args;
use skerry_model::Nonce;
use skerry_model::env::{Random as _, SystemRandom};
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::{Outcome, Problem};
use skerry_model::request::DocumentChange;
use skerry_model::transaction::IdempotencyKey;

use super::{Output, Source, Table, Wait, patiently, plain};
use crate::client::{self, Client};
use crate::transactions::{CommittedBody, TransactionBody};

/// Read and write several documents together: all writes take effect, or none
///
/// The file has the body of POST /v1/transactions, such as {"read": ["accounts/ann"], "write": [{"patch":
/// "accounts/bob", "value": {"balance": 70}, "if_match": "ETAG"}]}. A write is a put, patch, delete, operate or check.
#[derive(Debug, Clone, Args)]
pub struct Txn {
    /// The file with the transaction as JSON: FILE, @FILE, or - for standard input
    file: PathBuf,
    /// A name for this transaction. For 24 hours, the same command gets the same answer and changes nothing
    #[arg(long, value_name = "KEY")]
    key: Option<IdempotencyKey>,
    #[command(flatten)]
    wait: Wait,
}

/// Why `txn` has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The file cannot be read, or the request has failed.
    #[error(transparent)]
    Command(#[from] super::Error),
    /// The file has no transaction.
    #[error("{file} is not a transaction: {reason}")]
    Malformed {
        /// The name of the file.
        file: String,
        /// The cause.
        reason: String,
    },
    /// The transaction may have committed.
    #[error("{source}; with --key {}, the same command has no second effect", key.as_str())]
    Uncertain {
        /// The cause.
        source: client::Error,
        /// The key with which it was sent.
        key: IdempotencyKey,
    },
}

impl Error {
    /// The problem that the server has responded with.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Command(error) => error.problem(),
            Self::Uncertain { source, .. } => source.problem(),
            Self::Malformed { .. } => None,
        }
    }
}

impl Txn {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let (transaction, client) = (self.read()?, self.wait.apply(client));
        // With a key of its own, the command can send the transaction again if an answer is lost.
        let key = self.key.clone().unwrap_or_else(|| Nonce::from_bytes(SystemRandom.id()).into());
        let committed = match patiently("committing", client.run_marked(&transaction, Some(&key))).await {
            Err(source) if may_be_stored(&source) => return Err(Error::Uncertain { source, key }),
            committed => committed.map_err(super::Error::from)?,
        };
        if committed.is_repeated && self.key.is_some() {
            // An edge repeats its answer even if the transaction is stranded by now.
            output.warn(if committed.result.scn.is_empty() && !self.wait.is_for_core() {
                "repeated: this is the answer to an earlier request; --wait core tells whether the core has accepted it"
            } else {
                "repeated: an earlier request with this key has committed, and this is its answer"
            });
        }
        Ok(output.show(&committed.result, |body| table(body, self.wait)).map_err(super::Error::from)?)
    }

    fn read(&self) -> Result<TransactionBody, Error> {
        let (source, file) = match self.file.to_str() {
            Some("-") => (Source::Stdin, "standard input".to_owned()),
            Some(name) if name.starts_with('@') && !self.file.exists() => {
                (Source::File(PathBuf::from(&name[1..])), name[1..].to_owned())
            }
            _ => (Source::File(self.file.clone()), self.file.display().to_string()),
        };
        let parsed = TransactionBody::from_json(&source.read_json(TRANSACTION_BYTES_MAX)?);
        parsed.map_err(|problem| Error::Malformed { file, reason: problem.detail })
    }
}

/// Whether the command could take effect twice if it were repeated under another key.
fn may_be_stored(error: &client::Error) -> bool {
    use client::Error::{Interrupted, NotUnderstood, TimedOut, Uncertain};
    matches!(error, Uncertain { .. } | TimedOut { .. } | Interrupted { .. } | NotUnderstood { .. })
        || error.problem().is_some_and(|problem| matches!(problem.outcome, Some(Outcome::Here | Outcome::Unknown)))
}

fn table(CommittedBody { scn, documents }: &CommittedBody, wait: Wait) -> String {
    let mut table = Table::new(&["DOCUMENT", "RESULT"]);
    for (name, document) in documents {
        let result = match (document.change, &document.value) {
            (Some(DocumentChange::Created), _) => "created".to_owned(),
            (Some(DocumentChange::Updated), _) => "updated".to_owned(),
            (Some(DocumentChange::Deleted), _) => "deleted".to_owned(),
            (None, Some(value)) => serde_json::to_string(value).expect("JSON that was read can be written"),
            (None, None) if document.etag.is_none() => "does not exist".to_owned(),
            (Some(DocumentChange::Unchanged) | None, _) => "unchanged".to_owned(),
        };
        table.row([name, &result]);
    }
    let has_writes = documents.values().any(|document| document.change.is_some());
    match (scn.is_empty(), has_writes) {
        (false, true) => format!("{table}\ncommitted at {}", plain(scn)),
        (false, false) => format!("{table}\nas of {}", plain(scn)),
        (true, true) if wait.is_for_core() => format!("{table}\naccepted by the core"),
        (true, true) => format!("{table}\nstored at this edge"),
        (true, false) => table.to_string(),
    }
}
