//! `skerry erase`.

use std::collections::BTreeSet;
use std::pin::pin;

use clap::{ArgGroup, Args, Subcommand};
use futures::TryStreamExt as _;
use serde_json::{Map, Value, json};
use skerry_api::claims::StrandedWithClaim;
use skerry_api::cli::transfer;
use skerry_api::cli::transfer::bulk::{count_example, counter};
use skerry_api::cli::transfer::matches::Matches;
use skerry_api::cli::{Output, Source, Table, complete, patiently, utc};
use skerry_api::client::Client;
use skerry_api::lifecycle::ErasureStatus;
use skerry_model::document::View;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{CollectionName, DocumentKey};
use skerry_query::{Find, Query};

use super::bulk::{Error, read_filter};
use super::collection::is_confirmed;
use crate::api::limits::STRANDED_LIMIT_MAX;

const OUT_OF_REACH: &str = "out of reach: exports, copied collections and folders, Automerge clients, \
    backups and edges that this cluster does not know, and the files of edges that had dropped the document";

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
        let mut keys = match (self.keys(matches, &filter, output).await, &self.key) {
            // The old versions of a deleted collection can still be read, and restored.
            (Err(Error::Client(error)), Some(key)) if is_deleted(&error) && !self.history => vec![key.clone()],
            (keys, _) => keys?,
        };
        let work_filter = match self.filter.is_some() && !self.history {
            true => {
                Some(WorkFilter { client, collection, query: Query::new(collection, &Find::matching(filter.clone()))? })
            }
            false => None,
        };
        let work = match &work_filter {
            Some(work) => work.listed().await?,
            None => Vec::new(),
        };
        // Only the question and a dry run mention discarded work.
        let discarded = match work_filter.as_ref().filter(|_| self.dry_run || !self.yes) {
            Some(work) => work.discarded().await?,
            None => Vec::new(),
        };
        let entries = format!(
            "{} of refused work",
            if work.len() == 1 { "1 entry".to_owned() } else { format!("{} entries", work.len()) }
        );
        let mut and_work = if work.is_empty() { String::new() } else { format!(", and discard {entries}") };
        if !discarded.is_empty() {
            and_work += ", and delete the matching content of discarded work";
        }
        if self.dry_run {
            let sentence = format!("would erase {}{and_work}", self.name(keys.len()));
            return Ok(output.show(&json!({ "would_erase": keys.len() }), |_| sentence)?);
        }
        let counted = keys.len();
        if counted + work.len() + discarded.len() > 0 && !self.yes {
            if !is_confirmed(&format!("Erase {} of {collection} for good{and_work}?", self.name(counted)))? {
                return Err(Error::NotConfirmed);
            }
            if self.filter.is_some() {
                keys = still_matching(keys, matches, &filter, output).await?;
            }
        }
        for id in &work {
            match client.discard_stranded_document(id).await {
                Err(error) if error.problem().is_some_and(|it| it.kind == ProblemKind::StrandedNotFound) => {}
                discarded => discarded?,
            }
        }
        if !work.is_empty() {
            output.note(&format!("discarded {entries}"));
        }
        // The core keeps the content of discarded work, including the entries that this command has just discarded.
        if let Some(work) = &work_filter {
            for id in work.discarded().await? {
                client.delete_decided_content(&id).await?;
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

fn is_deleted(error: &skerry_api::client::Error) -> bool {
    error.problem().is_some_and(|problem| problem.kind == ProblemKind::CollectionNotFound)
}

/// Finds the entries that would match a filter. Their keys may belong to other documents, or to none.
struct WorkFilter<'a> {
    client: &'a Client,
    collection: &'a CollectionName,
    query: Query,
}

impl WorkFilter<'_> {
    fn matches(&self, StrandedWithClaim { document, claim }: &StrandedWithClaim) -> bool {
        let matches = |name: &CollectionName, key: &DocumentKey, value: &Option<Map<String, Value>>| {
            let view = value.as_ref().and_then(|value| View::of(value).ok());
            name == self.collection && view.is_some_and(|view| self.query.matches(key, &view))
        };
        let mut writes = claim.iter().flat_map(|claim| &claim.writes);
        matches(&document.collection, &document.key, &document.value)
            || writes.any(|write| {
                [&write.value, &write.base].into_iter().any(|it| matches(&write.collection, &write.key, it))
            })
    }

    /// The ids of the entries that wait for a person.
    async fn listed(&self) -> Result<Vec<String>, Error> {
        let mut ids = Vec::new();
        let mut after = None;
        loop {
            let page = self.client.all_stranded(after.as_deref(), STRANDED_LIMIT_MAX).await?;
            ids.extend(page.stranded.iter().filter(|entry| self.matches(entry)).map(|entry| entry.document.id.clone()));
            after = page.after;
            if after.is_none() {
                return Ok(ids);
            }
        }
    }

    /// The ids of the discarded entries whose content is still kept.
    async fn discarded(&self) -> Result<Vec<String>, Error> {
        let mut ids = Vec::new();
        let add = |entry: &StrandedWithClaim| ids.extend(self.matches(entry).then(|| entry.document.id.clone()));
        self.client.for_each_discarded(STRANDED_LIMIT_MAX, add).await?;
        Ok(ids)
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
