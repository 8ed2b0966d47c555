//! The commands `get`, `put`, `delete` and `scan`, the same for core and edge, and the list of collections.

use std::path::PathBuf;
use std::pin::pin;

use clap::Args;
use futures::{StreamExt, TryStreamExt};
use serde::Serialize;
use serde_json::{Map, Value};
use skerry_model::request::{
    Address, Conditions, Consistency, DocumentChange, ETag, Listed, Match, Moment, SCAN_LIMIT_DEFAULT, SCAN_LIMIT_MAX,
    Written,
};
use skerry_model::{CollectionName, DocumentKey, document};

use super::output::{Output, Table, patiently, plain, policy, short};
use super::{Error, Source, complete};
use crate::bodies::Collections;
use crate::client::Client;
use crate::limits::DOCUMENT_BODY_BYTES_MAX;
use crate::wire::WrittenBody;

/// The part of each document that a scan shows as text, in characters.
const EXCERPT_CHARS_MAX: usize = 100;

#[derive(Debug, Clone, Args)]
pub(super) struct At {
    /// The collection of the document
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// The key of the document
    #[arg(add = complete::keys())]
    key: DocumentKey,
}

impl At {
    pub(super) fn address(&self) -> Address {
        Address { collection: self.collection.clone(), key: self.key.clone() }
    }
}

/// Which state of the documents a command reads.
#[derive(Debug, Clone, Args)]
pub(super) struct State {
    /// Read what the node itself has, which may be out of date
    #[arg(long, conflicts_with = "as_of")]
    local: bool,
    #[command(flatten)]
    past: Past,
}

/// The moment that a command reads.
#[derive(Debug, Clone, Args)]
pub struct Past {
    /// Read what was there at this moment: a time such as 14:03, "2h ago" or 2026-03-29T14:03:00Z, an SCN or an ETag
    #[arg(long, value_name = "MOMENT", value_parser = super::values::moment)]
    pub(super) as_of: Option<String>,
}

impl Past {
    /// The moment; the newest state without one.
    #[must_use]
    pub fn consistency(&self) -> Consistency {
        self.as_of.clone().map_or(Consistency::Linearizable, |moment| Consistency::AsOf(Moment(moment)))
    }
}

impl State {
    pub(super) fn consistency(&self) -> Consistency {
        if self.local { Consistency::Local } else { self.past.consistency() }
    }
}

/// Print a document
#[derive(Debug, Clone, Args)]
pub struct Get {
    #[command(flatten)]
    at: At,
    #[command(flatten)]
    state: State,
    /// Print the ETag of the version instead of the document
    #[arg(long)]
    etag: bool,
    /// Print the URL for Automerge clients instead of the document
    #[arg(long, conflicts_with = "etag")]
    automerge_url: bool,
}

impl Get {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let read = patiently("reading", client.get(&self.at.address(), self.state.consistency())).await?;
        if self.etag {
            return Ok(output.line(&read.stamp.etag.0)?);
        }
        if self.automerge_url {
            let id = read.stamp.automerge.ok_or_else(|| Error::NotAutomerge { policy: plain(&read.stamp.policy) })?;
            return Ok(output.line(&id.url())?);
        }
        output.show(&read.view.object()?, pretty)?;
        if read.conflicts > 0 {
            output.note(&format!("open conflicts: {} (policy {})", read.conflicts, policy(&read.stamp.policy)));
        }
        if let Some(reason) = read.fallback {
            output.note(&format!("the policy's plugin did not decide: {}", plain(&reason)));
        }
        Ok(())
    }
}

/// Write a document
#[derive(Debug, Clone, Args)]
pub struct Put {
    #[command(flatten)]
    at: At,
    /// The document as JSON, @FILE for a file, or - for standard input
    #[arg(value_name = "JSON", required_unless_present = "file", conflicts_with = "file")]
    document: Option<Source>,
    /// Read the document from this file
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Change only the given fields; null removes a field (JSON merge patch, RFC 7396)
    #[arg(long)]
    patch: bool,
    /// Write only if the document is at this version; * means any version
    #[arg(long, value_name = "ETAG")]
    if_match: Option<String>,
    /// Write only if the document is not at this version; * means that it must not exist yet
    #[arg(long, value_name = "ETAG")]
    if_none_match: Option<String>,
    /// Print only the ETag of the new version
    #[arg(long)]
    etag: bool,
    #[command(flatten)]
    wait: Wait,
}

/// The option `--wait` of commands that write.
#[derive(Debug, Clone, Copy, Args)]
pub struct Wait {
    /// Succeed only once these have the write, too
    #[arg(long, value_name = "WHOM")]
    wait: Option<Awaited>,
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Awaited {
    /// A majority of the linked clusters
    Clusters,
    /// The core, for a write at an edge
    Core,
}

impl Wait {
    /// A client whose writes wait as the option says.
    #[must_use]
    pub fn apply(self, client: &Client) -> Client {
        match self.wait {
            Some(Awaited::Clusters) => client.clone().waiting_for_clusters(),
            Some(Awaited::Core) => client.clone().waiting_for_core(),
            None => client.clone(),
        }
    }

    pub(super) fn is_for_core(self) -> bool {
        matches!(self.wait, Some(Awaited::Core))
    }
}

impl Put {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let file = self.file.clone().map(Source::File);
        let source = self.document.clone().or(file).expect("the command line requires one of the two");
        let document = document::parse(&source.read_json(DOCUMENT_BODY_BYTES_MAX)?)?;
        let conditions = Conditions {
            if_match: self.if_match.as_deref().map(versions),
            if_none_match: self.if_none_match.as_deref().map(versions),
        };
        let (at, client) = (self.at.address(), self.wait.apply(client));
        let written = if self.patch {
            patiently("writing", client.patch(&at, &document, &conditions)).await?
        } else {
            patiently("writing", client.put(&at, &document, &conditions)).await?
        };
        match &written.stamp {
            Some(stamp) if self.etag => Ok(output.line(&stamp.etag.0)?),
            _ => show_written(&written, &at, output),
        }
    }
}

/// Delete a document
#[derive(Debug, Clone, Args)]
pub struct Delete {
    #[command(flatten)]
    at: At,
    /// Delete only if the document is at this version; * means any version
    #[arg(long, value_name = "ETAG")]
    if_match: Option<String>,
    /// Delete nothing: show the document
    #[arg(long, conflicts_with = "if_match")]
    dry_run: bool,
    #[command(flatten)]
    wait: Wait,
}

impl Delete {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let conditions = Conditions { if_match: self.if_match.as_deref().map(versions), if_none_match: None };
        let at = self.at.address();
        if self.dry_run {
            let read = patiently("reading", client.get(&at, Consistency::Linearizable)).await?;
            return Ok(output.would(&format!("delete {at}: {}", excerpt(&read.view.to_string())))?);
        }
        let written = patiently("deleting", self.wait.apply(client).delete(&at, &conditions)).await?;
        show_written(&written, &at, output)
    }
}

/// List the documents of a collection, in the order of their keys
///
/// Without a collection, it lists the collections.
#[derive(Debug, Clone, Args)]
pub struct Scan {
    /// The collection to list
    #[arg(add = complete::collections())]
    collection: Option<CollectionName>,
    /// List only documents whose keys begin with this text
    #[arg(long, default_value = "")]
    prefix: String,
    /// List at most this many documents
    #[arg(long, default_value_t = SCAN_LIMIT_DEFAULT, value_name = "N")]
    limit: u32,
    /// List all documents
    #[arg(long, conflicts_with = "limit")]
    all: bool,
    #[command(flatten)]
    state: State,
}

#[derive(Serialize)]
struct Line<'a> {
    key: &'a DocumentKey,
    etag: &'a ETag,
    conflicts: u32,
    value: &'a Map<String, Value>,
}

impl Scan {
    /// Runs the command. Each page is printed as soon as it has arrived, so only one is in memory.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let Some(collection) = &self.collection else { return list_collections(client, output).await };
        let found = client.scan_all(collection, &self.prefix, self.state.consistency());
        let limit = if self.all { usize::MAX } else { self.limit as usize };
        let mut pages = pin!(found.take(limit.saturating_add(1)).try_chunks(SCAN_LIMIT_MAX as usize));
        let mut shown = 0;
        while let Some(page) = patiently("listing", pages.next()).await {
            let page = page.map_err(|error| error.1)?;
            let listed = &page[..page.len().min(limit - shown)];
            self.show(listed, shown == 0, output)?;
            shown += listed.len();
            if listed.len() < page.len() {
                output.note(&format!("there are more than {limit} documents: list more with --limit or --all"));
            }
        }
        Ok(())
    }

    fn show(&self, page: &[Listed], first: bool, output: Output) -> Result<(), Error> {
        let mut table = if first { Table::new(&["KEY", "CONFLICTS", "DOCUMENT"]) } else { Table::default() };
        for Listed { key, etag, conflicts, view } in page {
            if output.is_json() {
                output.show(&Line { key, etag, conflicts: *conflicts, value: &view.object()? }, |_| String::new())?;
            } else {
                table.row([key, &open(*conflicts), &excerpt(&String::from_utf8_lossy(view.bytes()))]);
            }
        }
        if !output.is_json() && !page.is_empty() {
            output.line(&table.to_string())?;
        }
        Ok(())
    }
}

/// Parses a version in a condition: `*`, or an ETag with or without quotes.
fn versions(text: &str) -> Match {
    match text {
        "*" => Match::Any,
        tag => Match::Tags(vec![ETag(tag.trim_matches('"').to_owned())]),
    }
}

fn show_written(written: &Written, at: &Address, output: Output) -> Result<(), Error> {
    let change = match written.change {
        DocumentChange::Created => "created",
        DocumentChange::Updated => "updated",
        DocumentChange::Unchanged => "unchanged",
        DocumentChange::Deleted => "deleted",
    };
    Ok(output
        .show(&WrittenBody::from(written), |_| format!("{change} {}/{}", at.collection, plain(at.key.as_str())))?)
}

/// Prints the collections with their policies.
///
/// # Errors
/// [`Error`].
pub async fn list_collections(client: &Client, output: Output) -> Result<(), Error> {
    let found = patiently("listing", client.collections()).await?;
    let table = |found: &Collections| {
        let is_linked = found.collections.iter().any(|collection| collection.home.is_some());
        let mut table = Table::new(&["COLLECTION", "POLICY", "PLUGIN", if is_linked { "HOME" } else { "" }]);
        for collection in &found.collections {
            let digest = collection.plugin.map(|digest| short(&digest)).unwrap_or_default();
            let home = collection.home.as_ref().map(ToString::to_string).unwrap_or_default();
            table.row([&collection.name, &collection.spec.policy, &digest, &home]);
        }
        table.to_string()
    };
    Ok(output.show(&found, table)?)
}

fn pretty(document: &Map<String, Value>) -> String {
    serde_json::to_string_pretty(document).expect("JSON that was read can be written")
}

pub(super) fn open(conflicts: u32) -> String {
    if conflicts == 0 { String::new() } else { conflicts.to_string() }
}

pub(super) fn excerpt(text: &str) -> String {
    match text.char_indices().nth(EXCERPT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
