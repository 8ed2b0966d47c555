//! Counts and reports the results of an import. A key counts once, however many lines have it.

use std::io;

use indicatif::ProgressBar;
use skerry_files::{Record, Repeat, RepeatFinder, Repeats};
use skerry_model::DocumentKey;

use super::Error;
use super::batches::Batch;
use super::input::Chunk;
use super::limits::REFUSED_MAX;
use super::writer::{WriteResult, is_about_the_document};
use crate::cli::{Output, plain};
use crate::client;

pub(super) struct Tally {
    output: Output,
    bar: ProgressBar,
    pub(super) accepted: u64,
    refused: u64,
    /// After an error the import continues, because only its count needs the keys.
    keys: io::Result<RepeatFinder>,
    /// The name in the generated keys, which never repeat.
    key_name: Option<String>,
    unreadable: Option<skerry_files::Error>,
    stop: Option<Stop>,
}

/// The first reason to send no more lines.
enum Stop {
    TooManyRefused { line: u64 },
    Failed { line: u64, source: client::Error },
}

impl Tally {
    pub(super) fn new(output: Output, bar: ProgressBar) -> Self {
        let keys = Ok(RepeatFinder::default());
        Self { output, bar, accepted: 0, refused: 0, keys, key_name: None, unreadable: None, stop: None }
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.stop.is_some()
    }

    /// Returns the records of a chunk, and keeps its other news for the result.
    pub(super) fn open(&mut self, chunk: Chunk) -> Vec<Record> {
        match chunk {
            Chunk::Records(records) => return records,
            Chunk::KeyName(name) => self.key_name = Some(name),
            Chunk::Failed(error) => self.unreadable = Some(error),
        }
        Vec::new()
    }

    pub(super) fn add(&mut self, batch: Batch, results: Vec<WriteResult>) {
        let mut results = results.into_iter();
        for (line, key) in batch.lines {
            match key.map(|key| (key, results.next().flatten())) {
                Ok((key, Some(Ok(_)))) => self.accept(line, &key),
                _ if self.has_stopped() => {}
                Err(error) => self.refuse(line, &error.to_string()),
                Ok((_, Some(Err(error)))) if is_about_the_document(&error) => self.refuse(line, &error.to_string()),
                Ok((_, Some(Err(source)))) => self.stop = Some(Stop::Failed { line, source }),
                // Another line of the batch has the error.
                Ok((_, None)) => {}
            }
        }
        self.show_progress();
    }

    pub(super) fn show_progress(&self) {
        self.bar.set_message(documents(self.accepted));
    }

    pub(super) fn note(&self, text: &str) {
        self.bar.suspend(|| self.output.note(&plain(text)));
    }

    pub(super) fn accept(&mut self, line: u64, key: &DocumentKey) {
        self.accepted += 1;
        if self.key_name.is_none()
            && let Ok(keys) = &mut self.keys
            && let Err(error) = keys.add(key.as_str(), line)
        {
            self.keys = Err(error);
        }
    }

    pub(super) fn refuse(&mut self, line: u64, reason: &str) {
        self.refused += 1;
        self.bar.suspend(|| self.output.warn(&format!("line {line}: {}", plain(reason))));
        if self.refused == REFUSED_MAX {
            self.stop = Some(Stop::TooManyRefused { line });
        }
    }

    /// Returns the number of documents. `effect` is what a line does to the document of its key.
    pub(super) fn finish(self, from: String, is_dry_run: bool, effect: &str) -> Result<u64, Error> {
        let Self { output, bar, accepted, refused, keys, key_name, unreadable, stop } = self;
        bar.set_message("looking for repeated keys");
        let repeats = keys.and_then(RepeatFinder::finish);
        bar.finish_and_clear();
        let imported = accepted - report_repeats(repeats, effect, output);
        if let Some(name) = key_name.filter(|_| refused > 0 && imported > 0 && !is_dry_run) {
            output
                .warn(&format!("import the corrected file with --generate-keys={name}, so that no row is added twice"));
        }
        let verb = match imported {
            _ if is_dry_run => "would be",
            1 => "was",
            _ => "were",
        };
        let outcome = format!("{} {verb} imported", documents(imported));
        match (stop, unreadable) {
            (Some(Stop::Failed { line, source }), _) => Err(Error::Stopped { line, outcome, source }),
            (Some(Stop::TooManyRefused { line }), _) => Err(Error::TooManyRefused { line, refused, outcome }),
            (None, Some(source)) => Err(Error::File { from, outcome, source }),
            (None, None) if refused > 0 => Err(Error::Refused { refused, lines: accepted + refused, outcome }),
            (None, None) => Ok(imported),
        }
    }
}

/// Returns the number of lines that have replaced an earlier one.
fn report_repeats(repeats: io::Result<Repeats>, effect: &str, output: Output) -> u64 {
    let Repeats { count, first } = repeats.unwrap_or_else(|error| {
        output.warn(&format!("the count includes any lines with a repeated key: {error}"));
        Repeats::default()
    });
    for Repeat { line, earlier_line, key } in first {
        output
            .warn(&format!("line {line}: repeats the key {key:?} of line {earlier_line}, and {effect} that document"));
    }
    if count > 0 {
        output.warn(&format!("lines with a repeated key: {count}. --generate-keys keeps each line as a document"));
    }
    count
}

pub(super) fn documents(count: u64) -> String {
    format!("{count} document{}", if count == 1 { "" } else { "s" })
}
