//! The command `import`. A thread reads the records, [`Batcher`] groups them, and [`BatchWriter`] sends a few batches at
//! a time. Their results are reported in the order of the lines.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use skerry_files::{Document, ExistingFields, Input, Record, RecordError};
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::policy::EngineKind;
use skerry_query::Found;
use skerry_schema::Schema;
use tokio::time::Instant;

use super::Error;
use super::arguments::FileArguments;
use super::attachments::{Attachments, FolderArguments};
use super::batches::Batcher;
use super::bulk::{begin_journal, finish_journal};
use super::field_types::field_types;
use super::input::{Chunks, read_records};
use super::journal::{Journal, JournalPlace};
use super::limits::{PREVIEW_CHARS_MAX, PREVIEW_DOCUMENTS};
use super::matches::Matches;
use super::plan::{self, PlannedWrite, Seen};
use super::tally::{Tally, documents};
use super::writer::BatchWriter;
use crate::cli::output::SPINNER_TICK;
use crate::cli::{Output, complete, patiently, plain};
use crate::client::{self, Client};
use crate::sample::Sample;

/// Import documents from a CSV or JSON file
///
/// It recognizes tables from spreadsheets, JSON lines and arrays, and exports of Skerry, MongoDB and CouchDB, also in gzip.
/// A document replaces the one with the same key, so an interrupted import can be repeated.
#[derive(Debug, Clone, Args)]
pub struct Import {
    /// Name of the collection
    #[arg(add = complete::collections())]
    collection: CollectionName,
    /// File to read, or - for standard input
    file: PathBuf,
    /// Write nothing: check the whole file, also against the schema of the collection, and show the first documents
    #[arg(long)]
    dry_run: bool,
    /// Change only the fields that the file has, and keep the others (JSON merge patch, RFC 7396)
    #[arg(long)]
    patch: bool,
    #[command(flatten)]
    reading: FileArguments,
    #[command(flatten)]
    folder: FolderArguments,
}

impl Import {
    /// Reports and skips a line that the node refuses because of its content. Any other error would hit every line, so
    /// it stops the import.
    ///
    /// # Errors
    /// [`Error`], also if only some lines were refused.
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        self.run_with(client, output, None).await
    }

    /// Like [`Self::run`], and prints the command that undoes the import.
    #[doc(hidden)]
    pub async fn run_undoable(&self, client: &Client, output: Output) -> Result<(), Error> {
        // An edge has no history.
        if self.dry_run || client.sync_status().await.is_ok() {
            return self.run(client, output).await;
        }
        let journal = begin_journal(client, &self.collection, &JournalPlace::of_user());
        self.run_with(
            client,
            output,
            journal.inspect_err(|error| output.warn(&format!("no undo is possible: {error}"))).ok(),
        )
        .await
    }

    async fn run_with(&self, client: &Client, output: Output, journal: Option<Journal>) -> Result<(), Error> {
        let writer = BatchWriter::new(client, &self.collection, journal);
        let count = self.import(client, &writer, output).await;
        let undo = finish_journal(&writer, output);
        let count = count?;
        let (mut report, verb) = match self.dry_run {
            true => (json!({ "imported": 0, "would_import": count }), "would import"),
            false => (json!({ "imported": count }), "imported"),
        };
        if let Some(undo) = undo {
            report["undo"] = undo.into();
        }
        output.show(&report, |_| format!("{verb} {} into {}", documents(count), self.collection)).map_err(Error::Output)
    }

    async fn import(&self, client: &Client, writer: &BatchWriter<'_>, output: Output) -> Result<u64, Error> {
        let (from, input) = match self.file.to_str() {
            Some("-") => ("standard input".to_owned(), Ok(Input::pipe(io::stdin()))),
            _ => (self.file.display().to_string(), Input::open(&self.file)),
        };
        let input = input.map_err(|source| Error::Read { from: from.clone(), source })?;
        let (schema, types) = match self.schema(client).await {
            Ok(schema) => {
                if self.dry_run {
                    self.check_policy(client).await?;
                }
                schema.map(|(schema, root)| (schema, field_types(&root))).unzip()
            }
            // An older server has no schemas. The writes report any other cause.
            Err(_) if !self.dry_run => (None, None),
            Err(reason) => {
                output.warn(&format!("only the file is checked, without a schema or policy: {}", plain(&reason)));
                (None, None)
            }
        };
        // The writes report why it cannot be read.
        let template =
            client.collection(&self.collection).await.ok().and_then(|known| known.spec.template).unwrap_or_default();
        let attachments = self.folder.beside(Some(&self.file), client, &self.collection);
        let existing = ExistingFields::of(&Sample::take(client, &self.collection).await.documents);
        for column in self.reading.dates().without_times().filter(|column| existing.has_times(column)) {
            output.warn(&format!(
                "the times in {column:?} become dates, which no expiry reads; --time-zone keeps them times"
            ));
        }
        let planner = Planner {
            unmatched: AtomicU64::new(0),
            existing: Arc::new(if self.patch { existing.for_patches() } else { existing }),
            template,
            attachments,
            is_dry_run: self.dry_run,
            key_prefix: self.reading.key_prefix.as_deref().unwrap_or_default(),
            patched: self.patch.then_some(Matches { client, collection: &self.collection }),
        };
        let bar = progress_bar(input.bytes());
        let options = self.reading.clone().options(types.unwrap_or_default());
        let chunks =
            read_records(input, options, Arc::clone(&planner.existing), self.reading.dates(), bar.clone(), output);
        let mut tally = Tally::new(output, bar);
        if self.dry_run {
            check(chunks, &planner, schema.as_deref(), &mut tally).await?;
        } else {
            Self::write(chunks, (&planner, writer), &mut tally).await?;
        }
        if let unmatched @ 1.. = planner.unmatched.load(Ordering::Relaxed) {
            let verb = if self.dry_run { "would create" } else { "create" };
            tally.note(&format!("lines without a document to patch, which {verb} one: {unmatched}"));
        }
        planner.attachments.report(output);
        tally.finish(from, self.dry_run, if self.patch { "patches" } else { "replaces" })
    }

    async fn schema(&self, client: &Client) -> Result<Option<(Arc<Schema>, Value)>, String> {
        let root = patiently("asking", client.schema(&self.collection)).await.map_err(|error| error.to_string())?;
        let Some(root) = root else { return Ok(None) };
        let text = View::of(&root).map_err(|error| error.to_string())?;
        Ok(Some((Schema::compiled(&text).map_err(|error| error.to_string())?, Value::Object(root))))
    }

    /// Fails if the collection would refuse every put.
    async fn check_policy(&self, client: &Client) -> Result<(), Error> {
        let collection = patiently("asking", client.collection(&self.collection)).await?;
        let reason = match collection.spec.policy.engine(collection.world) {
            EngineKind::State => "its policy changes documents only by operations",
            // Only an edge has a sync status.
            EngineKind::Strict if client.sync_status().await.is_ok() => "an edge can only read a strict collection",
            EngineKind::Strict | EngineKind::Json => return Ok(()),
        };
        Err(Error::Policy { collection: collection.name, reason })
    }

    /// After an error it still waits for the batches in flight, so that it can tell how many documents were imported.
    async fn write(
        mut chunks: Chunks,
        (planner, writer): (&Planner<'_>, &BatchWriter<'_>),
        tally: &mut Tally,
    ) -> Result<(), Error> {
        let (mut batcher, mut in_flight) = (Batcher::new(), FuturesOrdered::new());
        loop {
            // Lines that are at hand join the batch. It does not wait for others, because the input may pause.
            while batcher.wants_lines()
                && let Ok(chunk) = chunks.try_recv()
            {
                batcher.add(tally.open(chunk));
            }
            if !tally.has_stopped()
                && let Some(mut batch) = batcher.take()
            {
                in_flight.push_back(async move {
                    let began = Instant::now();
                    let results = match planner.plan(std::mem::take(&mut batch.writes)).await {
                        Ok(planned) => writer.write(batch.accept(planned)).await,
                        Err(error) => Err(error.into()),
                    };
                    (batch, results, began.elapsed())
                });
                continue;
            }
            tokio::select! {
                biased;
                Some((batch, results, took)) = in_flight.next() => {
                    batcher.finish(&batch, took);
                    tally.add(batch, results?);
                }
                Some(chunk) = chunks.recv(), if !tally.has_stopped() && batcher.wants_lines() => {
                    batcher.add(tally.open(chunk));
                }
                else => return Ok(()),
            }
        }
    }
}

/// Turns the documents of a file into writes.
struct Planner<'a> {
    existing: Arc<ExistingFields>,
    /// A second import must not remove what the first one got from here.
    template: Document,
    attachments: Attachments<'a>,
    key_prefix: &'a str,
    is_dry_run: bool,
    /// With `--patch`: the present documents.
    patched: Option<Matches<'a>>,
    /// The patches that have found no document. A spreadsheet may have changed their keys.
    unmatched: AtomicU64,
}

impl Planner<'_> {
    /// A line is refused if a cell does not fit the document that it patches.
    async fn plan(
        &self,
        mut writes: Vec<PlannedWrite>,
    ) -> Result<Vec<Result<PlannedWrite, RecordError>>, client::Error> {
        for PlannedWrite { key, result, .. } in &mut writes {
            if let Some(document) = result {
                self.attachments.import((key, self.key_prefix), document, self.is_dry_run).await?;
            }
        }
        let mut planned: Vec<_> = match self.patched {
            Some(matches) => {
                let mut found = matches.look_up(&Vec::from_iter(writes.iter().map(|write| &write.key))).await?;
                writes.into_iter().map(|write| self.patch(found.get_mut(&write.key), write)).collect()
            }
            None => writes.into_iter().map(Ok).collect(),
        };
        let creating = planned.iter_mut().flatten().filter(|it| !matches!(it.seen, Seen::Version(_)));
        for document in creating.flat_map(|it| &mut it.result) {
            plan::complete(document, &self.template);
        }
        Ok(planned)
    }

    fn patch(&self, found: Option<&mut Found>, line: PlannedWrite) -> Result<PlannedWrite, RecordError> {
        let mut patch = line.result.unwrap_or_default();
        self.existing.convert(&mut patch, found.as_deref().map(plan::content).as_ref())?;
        let write = PlannedWrite::patching(line.key, found.as_deref(), patch);
        self.unmatched.fetch_add(found.is_none().into(), Ordering::Relaxed);
        // In a dry run, a later line may have the same key.
        if let (Some(found), Some(Ok(view))) = (found, write.result.as_ref().map(View::of)) {
            found.view = view;
        }
        Ok(write)
    }
}

/// The dry run.
async fn check(
    mut chunks: Chunks,
    planner: &Planner<'_>,
    schema: Option<&Schema>,
    tally: &mut Tally,
) -> Result<(), Error> {
    while let Some(chunk) = chunks.recv().await {
        let mut records = tally.open(chunk);
        let valid = records.iter_mut().flat_map(|record| &mut record.content);
        let writes =
            valid.map(|(key, document)| PlannedWrite::new(key.clone(), Seen::Anything, Some(std::mem::take(document))));
        let writes = planner.plan(writes.collect()).await?;
        let mut writes = writes.into_iter();
        for Record { line, content, .. } in records {
            let checked = content.map_err(|error| error.to_string()).and_then(|(key, _)| {
                let write = writes.next().expect("each valid record has a write").map_err(|error| error.to_string())?;
                let document = write.result.unwrap_or_default();
                let view = View::of(&document).map_err(|error| error.to_string())?;
                schema
                    .map_or(Ok(()), |schema| schema.check_write(None, Some(&view)))
                    .map_err(|problem| problem.detail)?;
                if tally.accepted < PREVIEW_DOCUMENTS {
                    let text = view.to_string();
                    tally.note(&format!("  {key}: {text:.PREVIEW_CHARS_MAX$}"));
                }
                Ok(key)
            });
            match checked {
                Ok(key) => tally.accept(line, &key),
                Err(reason) => tally.refuse(line, &reason),
            }
            if tally.has_stopped() {
                return Ok(());
            }
        }
        tally.show_progress();
    }
    Ok(())
}

fn progress_bar(bytes: Option<u64>) -> ProgressBar {
    let (bar, template) = match bytes {
        Some(bytes) => (ProgressBar::new(bytes), "{bar:30} {msg}, {bytes} of {total_bytes}, {eta}"),
        None => (ProgressBar::new_spinner(), "{spinner} {msg}, {bytes}, {elapsed}"),
    };
    bar.set_style(ProgressStyle::with_template(template).expect("the template is a constant that parses"));
    bar.set_message("checking");
    bar.enable_steady_tick(SPINNER_TICK);
    bar
}
