//! The command `import`. A thread reads the records, [`Batcher`] groups them, and [`BatchWriter`] sends a few batches at
//! a time. Their results are reported in the order of the lines.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Value, json};
use skerry_files::{Input, Record};
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::policy::EngineKind;
use skerry_schema::Schema;
use tokio::time::Instant;

use super::Error;
use super::arguments::FileArguments;
use super::batches::Batcher;
use super::field_types::field_types;
use super::input::{Chunks, read_records};
use super::limits::{PREVIEW_CHARS_MAX, PREVIEW_DOCUMENTS};
use super::tally::{Tally, documents};
use super::writer::BatchWriter;
use crate::cli::output::SPINNER_TICK;
use crate::cli::{Output, complete, patiently, plain};
use crate::client::Client;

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
    #[command(flatten)]
    reading: FileArguments,
}

impl Import {
    /// Reports and skips a line that the node refuses because of its content. Any other error would hit every line, so
    /// it stops the import.
    ///
    /// # Errors
    /// [`Error`], also if only some lines were refused.
    pub async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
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
        let bar = progress_bar(input.bytes());
        let chunks = read_records(input, self.reading.clone().options(types.unwrap_or_default()), bar.clone(), output);
        let mut tally = Tally::new(output, bar);
        if self.dry_run {
            check(chunks, schema.as_deref(), &mut tally).await;
        } else {
            self.write(chunks, client, &mut tally).await;
        }
        let count = tally.finish(from, self.dry_run)?;
        let (report, verb) = match self.dry_run {
            true => (json!({ "imported": 0, "would_import": count }), "would import"),
            false => (json!({ "imported": count }), "imported"),
        };
        output.show(&report, |_| format!("{verb} {} into {}", documents(count), self.collection)).map_err(Error::Output)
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
    async fn write(&self, mut chunks: Chunks, client: &Client, tally: &mut Tally) {
        let writer = &BatchWriter::new(client, &self.collection);
        let (mut batcher, mut in_flight) = (Batcher::new(), FuturesOrdered::new());
        loop {
            // Lines that are at hand join the batch. It does not wait for others, because the input may pause.
            while batcher.wants_lines()
                && let Ok(chunk) = chunks.try_recv()
            {
                batcher.add(tally.open(chunk));
            }
            if !tally.has_stopped()
                && let Some(batch) = batcher.take()
            {
                in_flight.push_back(async move {
                    let began = Instant::now();
                    let results = writer.write(&batch.writes).await;
                    (batch, results, began.elapsed())
                });
                continue;
            }
            tokio::select! {
                biased;
                Some((batch, results, took)) = in_flight.next() => {
                    batcher.finish(&batch, took);
                    tally.add(batch, results);
                }
                Some(chunk) = chunks.recv(), if !tally.has_stopped() && batcher.wants_lines() => {
                    batcher.add(tally.open(chunk));
                }
                else => break,
            }
        }
    }
}

/// The dry run.
async fn check(mut chunks: Chunks, schema: Option<&Schema>, tally: &mut Tally) {
    while let Some(chunk) = chunks.recv().await {
        for Record { line, content, .. } in tally.open(chunk) {
            let checked = content.map_err(|error| error.to_string()).and_then(|(key, document)| {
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
                return;
            }
        }
        tally.show_progress();
    }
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
