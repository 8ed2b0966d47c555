//! `skerry-edge stranded`: shows the changes that the core refused, and carries out what a person decides about them.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::pin::pin;

use clap::{Args, Subcommand};
use futures::stream::{self, Stream, TryStreamExt};
use serde::Serialize;
use skerry_api::bodies::{StrandedAction, StrandedEntry, StrandedOutcome, StrandedWork, Wanted};
use skerry_api::cli::attachments::exported_name;
use skerry_api::cli::{Output, Table, patiently, plain, utc};
use skerry_api::client::{self, Client};

use super::Error;
use crate::keys::OutboxSlot;
use crate::limits::STRANDED_PAGE_MAX;
use crate::replica::StrandedId;
use crate::{Address, Attachment};

/// Changes that the core refused. They wait at the edge until a person decides.
#[derive(Debug, Subcommand)]
pub(super) enum Stranded {
    /// List the stranded changes and why the core refused them
    #[command(after_help = "Example:\n  skerry-edge stranded list")]
    List,
    /// Show one stranded change or transaction in full
    #[command(after_help = "Example:\n  skerry-edge stranded show 0.17")]
    Show {
        /// Id of the change, from `list`
        id: String,
    },
    /// Export all stranded changes, one line of JSON for each
    #[command(after_help = "Example:\n  skerry-edge stranded export --out stranded.ndjson")]
    Export {
        /// New file to write to. Attachments go into the folder FILE.attachments [default: standard output]
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Write changes again, to the documents as they are now. A transaction is retried whole
    #[command(after_help = "Example:\n  skerry-edge stranded retry 0.17")]
    Retry(Which),
    /// Delete changes for good. A transaction is deleted whole
    #[command(after_help = "Example:\n  skerry-edge stranded discard --all --dry-run")]
    Discard {
        #[command(flatten)]
        which: Which,
        /// Delete nothing: name the changes and their documents
        #[arg(long)]
        dry_run: bool,
    },
}

#[derive(Debug, Args)]
pub(super) struct Which {
    /// Ids of the changes, from `list`
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    ids: Vec<String>,
    /// All stranded changes
    #[arg(long)]
    all: bool,
}

/// The result for one change.
#[derive(Serialize)]
struct Done {
    id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<StrandedOutcome>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refused: Option<String>,
}

impl Stranded {
    pub(super) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        match self {
            Self::List => list(client, output).await,
            Self::Show { id } => {
                let work = client.stranded_entry(id).await?;
                Ok(output.show(&work, show)?)
            }
            Self::Export { out: None } => {
                let mut stdout = BufWriter::new(output);
                export(client, &mut stdout, None, output).await?;
                Ok(stdout.flush()?)
            }
            Self::Export { out: Some(path) } => {
                let file = File::create_new(path).map_err(|source| Error::Export { path: path.clone(), source })?;
                let mut file = BufWriter::new(file);
                let written =
                    export(client, &mut file, Some(&path.with_added_extension("attachments")), output).await?;
                file.into_inner().map_err(io::IntoInnerError::into_error)?.sync_all()?;
                output.note(&format!("stranded changes in {}: {written}", path.display()));
                Ok(())
            }
            Self::Retry(which) => which.each(client, output, StrandedAction::Retry).await,
            Self::Discard { which, dry_run: true } => {
                for id in which.ids(client).await? {
                    output
                        .would(&format!("discard {id} for {}", document(&client.stranded_entry(&id).await?.change)))?;
                }
                Ok(())
            }
            Self::Discard { which, dry_run: false } => which.each(client, output, StrandedAction::Discard).await,
        }
    }
}

/// Reads all stranded changes, page by page. `doing` is shown while a page takes long.
fn pages<'a>(
    client: &'a Client,
    doing: &'static str,
) -> impl Stream<Item = Result<Vec<StrandedEntry>, client::Error>> + 'a {
    stream::try_unfold(Some(None::<String>), move |at| async move {
        let Some(after) = at else { return Ok(None) };
        let page = patiently(doing, client.stranded_entries(after.as_deref(), STRANDED_PAGE_MAX)).await?;
        Ok(Some((page.stranded, page.after.map(Some))))
    })
}

async fn list(client: &Client, output: Output) -> Result<(), Error> {
    let mut pages = pin!(pages(client, "reading"));
    let mut found = 0;
    while let Some(page) = pages.try_next().await? {
        found += page.len();
        if output.is_json() {
            page.iter().try_for_each(|work| output.show(work, |_| String::new()))?;
        } else if !page.is_empty() {
            let mut table = Table::new(&["ID", "DOCUMENT", "WRITTEN", "WANTED", "REFUSED"]);
            for StrandedEntry { change: work, transaction } in &page {
                let wanted = match transaction.len() {
                    0 => wanted(&work.wanted).0.to_owned(),
                    size => format!("transaction of {size}"),
                };
                table.row([&work.id, &document(work), &utc(work.time), &wanted, &plain(&work.detail)]);
            }
            output.line(&table.to_string())?;
        }
    }
    if found == 0 {
        output.note("there are no stranded changes");
    }
    Ok(())
}

/// Writes all stranded changes to `out`, and returns how many there were.
async fn export(client: &Client, out: &mut impl Write, folder: Option<&Path>, output: Output) -> Result<usize, Error> {
    let mut pages = pin!(pages(client, "exporting"));
    let mut written = 0;
    while let Some(page) = pages.try_next().await? {
        for work in &page {
            serde_json::to_writer(&mut *out, work).map_err(io::Error::from)?;
            writeln!(out)?;
            for change in
                if work.transaction.is_empty() { std::slice::from_ref(&work.change) } else { &work.transaction }
            {
                export_files(client, change, folder, output).await?;
            }
        }
        written += page.len();
    }
    Ok(written)
}

async fn export_files(
    client: &Client,
    work: &StrandedWork,
    folder: Option<&Path>,
    output: Output,
) -> Result<(), Error> {
    let Some(collection) = work.collection.clone() else { return Ok(()) };
    let at = Address { collection, key: work.key.clone() };
    for name in Attachment::named_in(in_full(work).as_bytes()) {
        folder.map(std::fs::create_dir_all).transpose()?;
        let saved = match folder {
            Some(folder) => client
                .attachment(&at, name, &folder.join(exported_name(&name, at.key.as_str())), drop)
                .await
                .map_err(|problem| problem.detail),
            None => Err("add --out".to_owned()),
        };
        saved.unwrap_or_else(|reason| output.warn(&plain(&format!("an attachment of {at} is left out: {reason}"))));
    }
    Ok(())
}

impl Which {
    async fn ids(&self, client: &Client) -> Result<Vec<String>, Error> {
        if self.all { all(client).await } else { Ok(self.ids.clone()) }
    }

    async fn each(&self, client: &Client, output: Output, action: fn(String) -> StrandedAction) -> Result<(), Error> {
        let mut refused = 0;
        // A change that is retried may be refused again at once, under another id. That one is not tried again.
        for id in self.ids(client).await? {
            refused += usize::from(!decide(client, output, action(id.clone()), &id).await?);
        }
        if refused > 0 { Err(Error::Stranded { refused }) } else { Ok(()) }
    }
}

/// The ids of all stranded changes, in the order of writing. A transaction can build on a change in any shard.
async fn all(client: &Client) -> Result<Vec<String>, Error> {
    let ids = pages(client, "reading").map_ok(|page| page.into_iter().map(|entry| entry.change.id).collect::<Vec<_>>());
    let mut ids = ids.try_concat().await?;
    ids.sort_by_cached_key(|id| id.parse::<StrandedId>().ok().map(|id| OutboxSlot::from(id).position));
    Ok(ids)
}

/// Carries out the decision about one change and prints the result. `false` when the edge refused.
async fn decide(client: &Client, output: Output, action: StrandedAction, id: &str) -> Result<bool, Error> {
    let done = match patiently("deciding", client.decide_stranded(&action)).await {
        Ok(done) => Done { id: done.id, outcome: Some(done.outcome), refused: None },
        Err(error) => match error.problem() {
            Some(problem) => Done { id: id.to_owned(), outcome: None, refused: Some(problem.detail.clone()) },
            None => return Err(error.into()),
        },
    };
    output.show(&done, |done| {
        let became = match (&done.refused, done.outcome) {
            (Some(reason), _) => format!("stays stranded: {}", plain(reason)),
            (None, Some(StrandedOutcome::MadeAgain)) => "written again, and waits for the core".to_owned(),
            (None, Some(StrandedOutcome::Moot)) => "not needed: the document already reads like this".to_owned(),
            (None, Some(StrandedOutcome::Discarded) | None) => "discarded".to_owned(),
        };
        format!("{}  {became}", done.id)
    })?;
    Ok(done.refused.is_none())
}

fn document(work: &StrandedWork) -> String {
    match &work.collection {
        Some(collection) => format!("{collection}/{}", work.key),
        None => format!("(unknown)/{}", work.key),
    }
}

fn wanted(wanted: &Wanted) -> (&'static str, Option<&serde_json::Value>) {
    match wanted {
        Wanted::Put(document) => ("put", Some(document)),
        Wanted::Patch(patch) => ("patch", Some(patch)),
        Wanted::Delete => ("delete", None),
        Wanted::Operation(operation) => ("operation", Some(operation)),
        Wanted::Settle(settlement) => ("settle", Some(settlement)),
    }
}

fn in_full(work: &StrandedWork) -> String {
    let (verb, value) = wanted(&work.wanted);
    value.map_or_else(|| verb.to_owned(), |value| format!("{verb} {value}"))
}

fn show(StrandedEntry { change: work, transaction }: &StrandedEntry) -> String {
    let mut table = Table::default();
    table.row([&"id", &work.id]);
    table.row([&"document", &document(work)]);
    table.row([&"written", &utc(work.time)]);
    table.row([&"wanted", &in_full(work)]);
    table.row([&"refused", &format!("{} ({})", plain(&work.detail), plain(&work.kind))]);
    for other in transaction.iter().filter(|other| other.id != work.id) {
        table.row([&"with", &format!("{}: {}", document(other), in_full(other))]);
    }
    table.to_string()
}
