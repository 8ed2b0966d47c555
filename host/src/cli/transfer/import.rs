//! `skerry import`. A thread reads the lines, [`Batcher`] groups them, and [`BatchWriter`] sends a few batches at a time.
//! Their results are reported in the order of the lines.

use std::fs::File;
use std::io;
use std::path::PathBuf;

use clap::Args;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;
use skerry_api::cli::{Output, plain};
use skerry_api::client::{self, Client};
use skerry_model::CollectionName;
use tokio::time::Instant;

use super::Error;
use super::batches::{Batch, Batcher};
use super::input::{Chunks, read_lines};
use super::limits::REFUSED_MAX;
use super::writer::{BatchWriter, WriteResult, is_about_the_document};

/// Import documents from a file with one line of JSON per document: {"key":…,"value":{…}}
#[derive(Debug, Clone, Args)]
pub(in crate::cli) struct Import {
    /// Name of the collection
    collection: CollectionName,
    /// File to read, or - for standard input
    file: PathBuf,
    /// Read each line as a document that has its key in the field NAME
    #[arg(long, value_name = "NAME")]
    key_field: Option<String>,
}

impl Import {
    /// Reports and skips a line that the node refuses because of its content. Any other error would hit every line, so
    /// it stops the import.
    pub(in crate::cli) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let (lines, bar) = self.open()?;
        let imported =
            self.write(lines, client, Tally { output, bar: &bar, imported: 0, refused: 0, stop: None }).await;
        bar.finish_and_clear();
        let imported = imported?;
        let collection = &self.collection;
        let report = json!({ "imported": imported });
        output.show(&report, |_| format!("imported {imported} documents into {collection}")).map_err(Error::Output)
    }

    /// After an error it still waits for the batches in flight, so that it can tell how many documents were imported.
    async fn write(&self, mut chunks: Chunks, client: &Client, mut tally: Tally<'_>) -> Result<u64, Error> {
        let writer = &BatchWriter::new(client, &self.collection);
        let (mut batcher, mut in_flight) = (Batcher::new(self.key_field.clone()), FuturesOrdered::new());
        let mut unreadable = None;
        let mut accept = |batcher: &mut Batcher, chunk| match chunk {
            Ok(lines) => batcher.add(lines),
            Err(source) => unreadable = Some(Error::Read { from: self.from(), source }),
        };
        loop {
            // Lines that are at hand join the batch. It does not wait for others, because the input may pause.
            while batcher.wants_lines()
                && let Ok(chunk) = chunks.try_recv()
            {
                accept(&mut batcher, chunk);
            }
            if tally.stop.is_none()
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
                Some(chunk) = chunks.recv(), if tally.stop.is_none() && batcher.wants_lines() => {
                    accept(&mut batcher, chunk);
                }
                else => break,
            }
        }
        unreadable.map_or_else(|| tally.result(), Err)
    }

    fn open(&self) -> Result<(Chunks, ProgressBar), Error> {
        if self.file.as_os_str() == "-" {
            let bar = ProgressBar::new_spinner().with_style(style("{spinner} {msg} documents, {elapsed}"));
            return Ok((read_lines(io::stdin(), bar.clone()), bar));
        }
        let read = |source| Error::Read { from: self.from(), source };
        let file = File::open(&self.file).map_err(read)?;
        let bytes = file.metadata().map_err(read)?.len();
        let bar =
            ProgressBar::new(bytes).with_style(style("{bar:30} {msg} documents, {bytes} of {total_bytes}, {eta}"));
        Ok((read_lines(file, bar.clone()), bar))
    }

    fn from(&self) -> String {
        if self.file.as_os_str() == "-" { "standard input".to_owned() } else { self.file.display().to_string() }
    }
}

/// Counts and reports the results of the lines.
struct Tally<'a> {
    output: Output,
    bar: &'a ProgressBar,
    imported: u64,
    refused: u64,
    stop: Option<Stop>,
}

/// The first reason to send no more lines.
enum Stop {
    TooManyRefused { line: u64 },
    Failed { line: u64, source: client::Error },
}

impl Tally<'_> {
    fn add(&mut self, batch: Batch, results: Vec<WriteResult>) {
        let mut results = results.into_iter();
        for (line, parsed) in batch.lines {
            match parsed.map(|()| results.next().flatten()) {
                Ok(Some(Ok(()))) => self.imported += 1,
                _ if self.stop.is_some() => {}
                Err(error) => self.refuse(line, &error.to_string()),
                Ok(Some(Err(error))) if is_about_the_document(&error) => self.refuse(line, &error.to_string()),
                Ok(Some(Err(source))) => self.stop = Some(Stop::Failed { line, source }),
                // Another line of the batch has the error.
                Ok(None) => {}
            }
        }
        self.bar.set_message(self.imported.to_string());
    }

    fn refuse(&mut self, line: u64, reason: &str) {
        self.refused += 1;
        self.bar.suspend(|| self.output.warn(&format!("line {line}: {}", plain(reason))));
        if self.refused == REFUSED_MAX {
            self.stop = Some(Stop::TooManyRefused { line });
        }
    }

    fn result(self) -> Result<u64, Error> {
        let Self { imported, refused, stop, .. } = self;
        match stop {
            Some(Stop::Failed { line, source }) => Err(Error::Stopped { line, imported, source }),
            Some(Stop::TooManyRefused { line }) => Err(Error::TooManyRefused { line, refused, imported }),
            None if refused > 0 => Err(Error::Refused { refused, lines: imported + refused }),
            None => Ok(imported),
        }
    }
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is a constant that parses")
}
