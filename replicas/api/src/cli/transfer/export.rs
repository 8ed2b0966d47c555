//! The command `export`.

use std::fs::{self, File, Metadata};
use std::io::{self, IsTerminal, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::pin::pin;

use clap::Args;
use futures::{StreamExt, TryStreamExt};
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::Value;
use skerry_channel::echo;
use skerry_files::CsvWriter;
use skerry_model::CollectionName;
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Consistency, Listed};
use skerry_query::{Answer, Find, Query};

use super::Error;
use super::attachments::FolderArguments;
use super::tally::documents;
use crate::cli::output::SPINNER_TICK;
use crate::cli::{Output, Past};
use crate::client::Client;

/// Documents that are written to the file at once.
const CHUNK: usize = 256;

/// Extensions that promise a format which the command does not write.
const OTHER_FORMATS: [&str; 6] = ["gz", "ods", "tsv", "xls", "xlsx", "zip"];

/// Export a collection as JSON lines or as CSV
#[derive(Debug, Clone, Args)]
pub struct Export {
    /// Name of the collection
    collection: CollectionName,
    /// File to write, or - for standard output [default: standard output]
    file: Option<PathBuf>,
    /// Export only documents whose key begins with this
    #[arg(long, default_value = "")]
    prefix: String,
    /// Format of the file [default: csv if its name ends with .csv, else ndjson]
    #[arg(long)]
    format: Option<ExportFormat>,
    #[command(flatten)]
    past: Past,
    #[command(flatten)]
    folder: FolderArguments,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum ExportFormat {
    /// One line of JSON per document: {"key":…,"value":{…}}
    #[value(aliases = ["json", "jsonl"])]
    Ndjson,
    /// A table for spreadsheets, in which no cell is a formula
    Csv,
}

/// What the pages of an export promise.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Pages {
    OneMoment,
    /// At an edge.
    EachItsMoment,
    Incomplete,
}

#[derive(Default, PartialEq, Eq)]
struct Tally {
    count: u64,
    digest: u64,
}

impl Tally {
    fn with(self, Listed { key, view, .. }: &Listed) -> Self {
        let digest = echo::digest(&[key.as_str().as_bytes(), b"\0", view.bytes()].concat());
        Self { count: self.count + 1, digest: self.digest.wrapping_add(digest) }
    }
}

impl Export {
    /// Runs the command.
    ///
    /// # Errors
    /// [`Error`].
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let before = self.pages(client).await?;
        let bar = ProgressBar::new_spinner()
            .with_style(ProgressStyle::with_template("{spinner} {pos} documents, {elapsed}").expect("it parses"));
        bar.enable_steady_tick(SPINNER_TICK);
        let exported = match self.file.as_deref().filter(|file| *file != "-" && *file != "/dev/stdout") {
            Some(file) => self.to_file(client, file, &bar).await,
            None => {
                let mut print = |lines: &[u8]| {
                    let text = String::from_utf8_lossy(lines);
                    // A terminal would show the CR as an escape.
                    if io::stdout().is_terminal() {
                        output.text(&text.replace("\r\n", "\n"))
                    } else {
                        output.text(&text)
                    }
                };
                self.stream(client, &bar, &mut print, &Error::Output).await
            }
        };
        bar.finish_and_clear();
        let exported = exported?;
        output.note(&format!("exported {} of {}", documents(exported.count), self.collection));
        match if before == Pages::Incomplete { before } else { self.pages(client).await? } {
            Pages::Incomplete => output.warn(
                "the export may be only a part: this server does not hold all these documents, or is still copying. Export at a \
                 core node that has caught up to get all",
            ),
            Pages::EachItsMoment if self.has_changed(client, &exported).await? => output.warn(
                "documents have changed meanwhile, so the export may have a part of a transaction. Export at a core node, or \
                 after `skerry-edge offline`",
            ),
            Pages::OneMoment | Pages::EachItsMoment => {}
        }
        if let Some(other) = OTHER_FORMATS.into_iter().find(|other| self.has_extension(other)) {
            let written = if self.is_csv() { "CSV" } else { "JSON lines" };
            output
                .warn(&format!("the file has plain {written}, not {other}; for a spreadsheet, export to a .csv file"));
        }
        Ok(())
    }

    /// Finds out by a query whether the server has all documents, and shows them at one moment. That can change during an export.
    /// A server that is too old for queries counts as showing each page at its own moment.
    async fn pages(&self, client: &Client) -> Result<Pages, Error> {
        // Only a core node knows the past.
        if self.past.consistency() != Consistency::Linearizable {
            return Ok(Pages::OneMoment);
        }
        let mut find = Find::matching(Value::Null).limit(1);
        find.prefix.clone_from(&self.prefix);
        match client.find(&self.collection, &find, Consistency::Linearizable).await {
            Ok(Answer::Page(page)) if !page.complete => Ok(Pages::Incomplete),
            Ok(Answer::Page(page)) => {
                find.cursor = page.cursor;
                let has_moment = Query::new(&self.collection, &find).is_ok_and(|next| next.moment().is_some());
                Ok(if has_moment || find.cursor.is_none() { Pages::OneMoment } else { Pages::EachItsMoment })
            }
            Err(error) if error.problem().is_none_or(|it| it.kind != ProblemKind::RouteNotFound) => Err(error.into()),
            Ok(_) | Err(_) => Ok(Pages::EachItsMoment),
        }
    }

    /// If a second pass finds the same documents, they all were so between the two passes.
    async fn has_changed(&self, client: &Client, exported: &Tally) -> Result<bool, Error> {
        let all = client.scan_all(&self.collection, &self.prefix, Consistency::Linearizable);
        let again = all.try_fold(Tally::default(), |tally, listed| async move { Ok(tally.with(&listed)) }).await?;
        Ok(again != *exported)
    }

    /// Writes to a temporary file and renames it at the end, so that an incomplete export never has the final name. A pipe
    /// or a device is written directly.
    async fn to_file(&self, client: &Client, path: &Path, bar: &ProgressBar) -> Result<Tally, Error> {
        let failed = |source| Error::Write { path: path.to_owned(), source };
        let named = fs::symlink_metadata(path).ok();
        let link_owner = named.as_ref().filter(|named| named.is_symlink()).map(Metadata::uid);
        // Another user could point a link at any file that this user may replace.
        if link_owner.is_some_and(|owner| owner != 0 && owner != rustix::process::geteuid().as_raw()) {
            return Err(Error::ForeignLink { path: path.to_owned() });
        }
        let existing = if link_owner.is_some() { fs::metadata(path).ok() } else { named };
        // /dev/fd may lead to a file that the shell has opened for appending.
        if path.starts_with("/dev/fd") || existing.as_ref().is_some_and(|existing| !existing.is_file()) {
            let mut pipe = File::options().append(true).open(path).map_err(failed)?;
            return self.stream(client, bar, &mut |lines| pipe.write_all(lines), &failed).await;
        }
        // The file behind a link is replaced. A link that appears after the check above is not followed.
        let follows_link = link_owner.is_some() && existing.is_some();
        let target = if follows_link { fs::canonicalize(path).map_err(failed)? } else { path.to_owned() };
        let unfinished = target.with_added_extension("unfinished");
        let mut file = create_anew(&unfinished, existing.as_ref()).map_err(failed)?;
        let exported = self.stream(client, bar, &mut |lines| file.write_all(lines), &failed).await?;
        file.sync_all().and_then(|()| fs::rename(&unfinished, &target)).map_err(failed)?;
        Ok(exported)
    }

    async fn stream(
        &self,
        client: &Client,
        bar: &ProgressBar,
        write: &mut dyn FnMut(&[u8]) -> io::Result<()>,
        failed: &dyn Fn(io::Error) -> Error,
    ) -> Result<Tally, Error> {
        let all = client.scan_all(&self.collection, &self.prefix, self.past.consistency());
        let attachments = self.folder.beside(self.file.as_deref(), client, &self.collection);
        let mut chunks = pin!(all.try_chunks(CHUNK));
        let (mut exported, mut table) = (Tally::default(), self.is_csv().then(CsvWriter::default));
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| match exported.count {
                0 => Error::Client(error.1),
                exported => Error::Incomplete { exported, source: error.1 },
            })?;
            for listed in &chunk {
                attachments
                    .export(listed, self.past.as_of.as_deref())
                    .await
                    .map_err(|source| Error::Incomplete { exported: exported.count, source })?;
            }
            let written = match &mut table {
                Some(table) => chunk.iter().try_for_each(|Listed { key, view, .. }| {
                    table.add(key.as_str(), &view.object().map_err(io::Error::other)?)
                }),
                None => write(&lines(&chunk)),
            };
            written.map_err(failed)?;
            exported = chunk.iter().fold(exported, Tally::with);
            bar.set_position(exported.count);
        }
        table.map_or(Ok(()), |table| table.finish(write)).map_err(failed)?;
        bar.suspend(|| attachments.report(Output::new(false)));
        Ok(exported)
    }

    fn is_csv(&self) -> bool {
        self.format.map_or_else(|| self.has_extension("csv"), |format| format == ExportFormat::Csv)
    }

    fn has_extension(&self, wanted: &str) -> bool {
        self.file.as_deref().and_then(Path::extension).is_some_and(|found| found.eq_ignore_ascii_case(wanted))
    }
}

/// Creates a file with the mode of the file that it will replace. Never follows a symbolic link at `path`, because
/// another user may have put it there.
fn create_anew(path: &Path, replaced: Option<&Metadata>) -> io::Result<File> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    let mut options = File::options();
    if let Some(replaced) = replaced {
        options.mode(replaced.mode() & 0o777);
    }
    options.write(true).create_new(true).open(path)
}

fn lines(documents: &[Listed]) -> Vec<u8> {
    let mut lines = Vec::new();
    for Listed { key, view, .. } in documents {
        lines.extend_from_slice(b"{\"key\":");
        serde_json::to_writer(&mut lines, key).expect("a vector takes every byte, and a key is text");
        lines.extend_from_slice(b",\"value\":");
        lines.extend_from_slice(view.bytes());
        lines.extend_from_slice(b"}\n");
    }
    lines
}
