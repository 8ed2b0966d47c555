//! `skerry erase`.

use std::pin::pin;

use clap::{ArgGroup, Args, Subcommand};
use futures::TryStreamExt as _;
use serde_json::json;
use skerry_api::cli::transfer::bulk::{count_example, counter};
use skerry_api::cli::transfer::matches::Matches;
use skerry_api::cli::{Output, Source, Table, complete, patiently, utc};
use skerry_api::client::Client;
use skerry_api::lifecycle::ErasureStatus;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey};

use super::bulk::{Error, read_filter};
use super::collection::is_confirmed;

const OUT_OF_REACH: &str = "out of reach: exports, copied collections and folders, other archives, Automerge clients, \
    edges that this cluster does not know, and the files of edges that had dropped the document";

/// Erase documents for good, from history, edges, linked clusters and files. Asks first
///
/// No undo and no restore brings them back, and their keys take no write again.
#[derive(Debug, Clone, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
#[command(override_usage = "skerry erase [OPTIONS] <COLLECTION> <KEY|--where <FILTER>>\n       skerry erase <COMMAND>")]
#[command(group(ArgGroup::new("documents").required(true).args(["key", "filter"])))]
pub(super) struct Erase {
    #[command(subcommand)]
    command: Option<Command>,
    /// Name of the collection
    #[arg(required = true, add = complete::collections())]
    collection: Option<CollectionName>,
    /// Key of the document, which may be deleted already
    #[arg(add = complete::keys())]
    key: Option<DocumentKey>,
    /// Erase the documents that match a filter, as for `find`. No filter finds deleted documents
    #[arg(long = "where", value_name = "FILTER")]
    filter: Option<Source>,
    /// Erase only the old values. An offline edit or a restore can bring one back
    #[arg(long)]
    history: bool,
    /// Erase nothing: count the documents, and show the first keys
    #[arg(long)]
    dry_run: bool,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Clone, Subcommand)]
enum Command {
    /// Say where copies may remain, of one erased document or of all
    #[command(after_help = "Example:\n  skerry erase status customers 17")]
    Status {
        /// Name of the collection
        #[arg(requires = "key", add = complete::collections())]
        collection: Option<CollectionName>,
        /// Key of the document
        key: Option<DocumentKey>,
    },
}

impl Erase {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        if let Some(Command::Status { collection, key }) = self.command.clone() {
            let at = collection.zip(key).map(|(collection, key)| Address { collection, key });
            return Ok(output.show(&patiently("asking", client.erasure_status(at.as_ref())).await?, describe)?);
        }
        let collection = self.collection.as_ref().expect("the command line requires it");
        // Exactly the documents that the question counts are erased.
        let keys = self.keys(Matches { client, collection }, output).await?;
        let count = keys.len();
        let what = format!(
            "{}{count} document{}",
            if self.history { "the history of " } else { "" },
            if count == 1 { "" } else { "s" }
        );
        if self.dry_run {
            return Ok(output.show(&json!({ "would_erase": count }), |_| format!("would erase {what}"))?);
        }
        if count > 0 && !self.yes && !is_confirmed(&format!("Erase {what} of {collection} for good?"))? {
            return Err(Error::NotConfirmed);
        }
        let bar = counter();
        // A request without keys finishes an interrupted erasure, whose documents no filter finds any more.
        for keys in keys.chunks(skerry_api::limits::BULK_WRITES_MAX).chain(keys.is_empty().then_some(&[][..])) {
            client.erase(collection, keys.to_vec(), self.history).await?;
            bar.inc(keys.len() as u64);
        }
        bar.finish_and_clear();
        Ok(output.show(&json!({ "erased": count }), |_| {
            format!("erased {what}: `skerry erase status` says where copies may remain")
        })?)
    }

    async fn keys(&self, matches: Matches<'_>, output: Output) -> Result<Vec<DocumentKey>, Error> {
        let filter = match &self.filter {
            Some(filter) => read_filter(filter)?,
            None => json!({ "$key": self.key }),
        };
        let (mut pages, bar, mut keys) = (pin!(matches.pages(&filter, Some(&[]))), counter(), Vec::new());
        while let Some(page) = pages.try_next().await? {
            for found in page {
                if self.yes && !self.dry_run {
                    bar.inc(1)
                } else {
                    count_example(&bar, output, || found.key.to_string())
                }
                keys.push(found.key);
            }
        }
        bar.finish_and_clear();
        if let Some(key) = self.key.as_ref().filter(|_| keys.is_empty()) {
            let absent =
                format!("there is no document {:?} now: it is deleted or erased, or never existed", key.as_str());
            if self.history {
                return Err(
                    Problem::new(ProblemKind::DocumentNotFound, absent + ", so it can only be erased whole").into()
                );
            }
            output.warn(&absent);
            keys.push(key.clone());
        }
        Ok(keys)
    }
}

fn describe(ErasureStatus { erased, copies, further_edges }: &ErasureStatus) -> String {
    if erased.is_empty() {
        return "nothing was erased".to_owned();
    }
    let (mut last, mut places) =
        (Table::new(&["TIME", "COLLECTION", "KEY", "ERASED"]), Table::new(&["KIND", "NAME", "A COPY MAY REMAIN"]));
    for it in erased {
        last.row([&utc(it.time), &it.collection, &it.key, &if it.history_only { "history" } else { "document" }]);
    }
    for copy in copies {
        places.row([&format!("{:?}", copy.kind).to_lowercase(), &copy.name, &copy.reason]);
    }
    let places = match further_edges {
        _ if copies.is_empty() => "no node, archive or known edge has a copy".to_owned(),
        0 => places.to_string(),
        more => format!("{places}\nand {more} further edges"),
    };
    format!("{last}\n\n{places}\n{OUT_OF_REACH}")
}
