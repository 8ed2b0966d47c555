//! `skerry erase`.

use std::collections::BTreeSet;
use std::pin::pin;

use clap::{ArgGroup, Args, Subcommand};
use futures::TryStreamExt as _;
use serde_json::{Value, json};
use skerry_api::cli::transfer;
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
        let matches = Matches { client, collection };
        let filter = match &self.filter {
            Some(filter) => read_filter(filter)?,
            None => json!({ "$key": self.key }),
        };
        let mut keys = self.keys(matches, &filter, output).await?;
        if self.dry_run {
            let sentence = format!("would erase {}", self.name(keys.len()));
            return Ok(output.show(&json!({ "would_erase": keys.len() }), |_| sentence)?);
        }
        let counted = keys.len();
        if counted > 0 && !self.yes {
            if !is_confirmed(&format!("Erase {} of {collection} for good?", self.name(counted)))? {
                return Err(Error::NotConfirmed);
            }
            if self.filter.is_some() {
                keys = still_matching(keys, matches, &filter, output).await?;
            }
        }
        let bar = counter();
        // A request without keys finishes an interrupted erasure, whose documents no filter finds any more.
        for keys in keys.chunks(skerry_api::limits::BULK_WRITES_MAX).chain(keys.is_empty().then_some(&[][..])) {
            client.erase(collection, keys.to_vec(), self.history).await?;
            bar.inc(keys.len() as u64);
        }
        bar.finish_and_clear();
        output.show(&json!({ "erased": keys.len() }), |_| match keys.len() {
            0 => "no document matches the filter, so nothing was erased".to_owned(),
            count => format!("erased {}: `skerry erase status` says where copies may remain", self.name(count)),
        })?;
        match counted - keys.len() {
            0 => Ok(()),
            count => Err(transfer::Error::LeftOut { count: count as u64 }.into()),
        }
    }

    /// What is erased of so many documents.
    fn name(&self, count: usize) -> String {
        let part = if self.history { "the history of " } else { "" };
        format!("{part}{count} document{}", if count == 1 { "" } else { "s" })
    }

    async fn keys(&self, matches: Matches<'_>, filter: &Value, output: Output) -> Result<Vec<DocumentKey>, Error> {
        let mut pages = pin!(matches.pages(filter, Some(&[])));
        let bar = counter();
        let mut keys = Vec::new();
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

/// A question can wait for hours. Only the documents that it has counted are erased, and only if they still match.
async fn still_matching(
    counted: Vec<DocumentKey>,
    matches: Matches<'_>,
    filter: &Value,
    output: Output,
) -> Result<Vec<DocumentKey>, Error> {
    let found = matches.pages(filter, Some(&[])).try_concat().await?;
    let matching = BTreeSet::from_iter(found.into_iter().map(|found| found.key));
    let (kept, changed): (Vec<_>, Vec<_>) = counted.into_iter().partition(|key| matching.contains(key));
    changed.iter().for_each(|key| output.warn(&format!("{:?} no longer matches, and is not erased", key.as_str())));
    Ok(kept)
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
