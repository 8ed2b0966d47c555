//! `skerry txn`: runs a transaction from a file.

use std::path::PathBuf;

use clap::Args;
use skerry_api::cli::{Output, Source, Table, Wait, patiently, plain};
use skerry_api::client::Client;
use skerry_api::transactions::{CommittedBody, TransactionBody};
use skerry_model::Nonce;
use skerry_model::env::{Random as _, SystemRandom};
use skerry_model::limits::TRANSACTION_BYTES_MAX;
use skerry_model::problem::Problem;
use skerry_model::request::DocumentChange;
use skerry_model::transaction::IdempotencyKey;

/// Read and write several documents together: all writes take effect, or none
///
/// The file has the body of POST /v1/transactions, such as {"read": ["accounts/ann"], "write": [{"patch":
/// "accounts/bob", "value": {"balance": 70}, "if_match": "ETAG"}]}. A write is a put, patch, delete, operate or check.
#[derive(Debug, Clone, Args)]
pub(super) struct Txn {
    /// The file with the transaction as JSON, or - for standard input
    file: PathBuf,
    /// A name for this transaction. For 24 hours, the same command gets the same answer and changes nothing
    #[arg(long, value_name = "KEY")]
    key: Option<IdempotencyKey>,
    #[command(flatten)]
    wait: Wait,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Error {
    #[error(transparent)]
    Command(#[from] skerry_api::cli::Error),
    #[error("{file} is not a transaction: {reason}")]
    Malformed { file: String, reason: String },
    #[error("{source}; with --key {}, the same command has no second effect", key.as_str())]
    Uncertain { source: skerry_api::client::Error, key: IdempotencyKey },
}

impl Error {
    pub(super) fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Command(error) => error.problem(),
            Self::Malformed { .. } | Self::Uncertain { .. } => None,
        }
    }
}

impl Txn {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let (transaction, client) = (self.read()?, self.wait.apply(client));
        // With a key of its own, the command can send the transaction again if an answer is lost.
        let key = self.key.clone().unwrap_or_else(|| Nonce::from_bytes(SystemRandom.id()).into());
        let committed = match patiently("committing", client.run_marked(&transaction, Some(&key))).await {
            Err(source @ skerry_api::client::Error::Uncertain { .. }) => return Err(Error::Uncertain { source, key }),
            committed => committed.map_err(skerry_api::cli::Error::from)?,
        };
        if committed.is_repeated && self.key.is_some() {
            output.warn("repeated: an earlier request with this key has committed, and this is its answer");
        }
        Ok(output.show(&committed.result, table).map_err(skerry_api::cli::Error::from)?)
    }

    fn read(&self) -> Result<TransactionBody, Error> {
        let (source, file) = match self.file.to_str() {
            Some("-") => (Source::Stdin, "standard input".to_owned()),
            _ => (Source::File(self.file.clone()), self.file.display().to_string()),
        };
        let parsed = TransactionBody::from_json(&source.read(TRANSACTION_BYTES_MAX)?);
        parsed.map_err(|problem| Error::Malformed { file, reason: problem.detail })
    }
}

fn table(CommittedBody { scn, documents }: &CommittedBody) -> String {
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
    format!("{table}\n{} {}", if has_writes { "committed at" } else { "as of" }, plain(scn))
}
