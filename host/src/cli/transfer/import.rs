//! `skerry import`.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::PathBuf;

use clap::Args;
use encoding_rs_io::DecodeReaderBytesBuilder;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::{Map, Value, json};
use skerry_api::cli::{Output, plain};
use skerry_api::client::{self, Client};
use skerry_model::problem::ProblemKind;
use skerry_model::request::{Address, Conditions};
use skerry_model::{CollectionName, DocumentKey};
use tokio::sync::mpsc;

use super::Error;
use super::line::{self, LINE_BYTES_MAX};

/// Requests that wait for an answer at the same time.
const IN_FLIGHT_MAX: usize = 64;
/// No further request is sent while the lines in flight total this many bytes. A parsed line can take a hundred
/// times as much memory.
const IN_FLIGHT_BYTES_MAX: usize = 2 << 20;
const LINES_AHEAD: usize = 64;
/// Number of invalid lines at which the import stops.
const REFUSED_MAX: u64 = 20;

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

/// A line of the input, without the line break.
struct Line {
    number: u64,
    bytes: Vec<u8>,
    /// Whether the conversion from UTF-16 may have replaced a part of the line.
    is_damaged: bool,
}

struct Sent {
    number: u64,
    key: DocumentKey,
    result: Result<(), client::Error>,
}

impl Import {
    /// Reports and skips a line that the node refuses because of its content. Any other error would hit every line, so
    /// it stops the import.
    pub(in crate::cli) async fn run(&self, client: &Client, output: Output) -> Result<(), Error> {
        let (lines, bar) = self.open()?;
        let imported =
            Importer { import: self, client, output, bar: &bar, seen: 0, imported: 0, refused: 0 }.run(lines);
        let imported = imported.await;
        bar.finish_and_clear();
        let imported = imported?;
        let collection = &self.collection;
        let report = json!({ "imported": imported });
        output.show(&report, |_| format!("imported {imported} documents into {collection}")).map_err(Error::Output)
    }

    fn open(&self) -> Result<(mpsc::Receiver<io::Result<Line>>, ProgressBar), Error> {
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

struct Importer<'a> {
    import: &'a Import,
    client: &'a Client,
    output: Output,
    bar: &'a ProgressBar,
    seen: u64,
    imported: u64,
    refused: u64,
}

impl Importer<'_> {
    /// Writes two lines with the same key one after the other, so that the last one wins.
    async fn run(mut self, mut lines: mpsc::Receiver<io::Result<Line>>) -> Result<u64, Error> {
        let mut in_flight = FuturesUnordered::new();
        // The length of each line in flight, by its key.
        let mut lengths = BTreeMap::new();
        loop {
            // Requests must proceed while the input pauses, or else they would time out.
            let line = tokio::select! {
                biased;
                Some(sent) = in_flight.next() => {
                    self.take(sent, &mut lengths)?;
                    continue;
                }
                line = lines.recv() => line,
            };
            let Some(line) = line else { break };
            let Line { number, bytes, is_damaged } =
                line.map_err(|source| Error::Read { from: self.import.from(), source })?;
            if bytes.len() <= LINE_BYTES_MAX && bytes.trim_ascii().is_empty() {
                continue;
            }
            self.seen += 1;
            let parsed = if is_damaged {
                Err(line::Error::Utf16)
            } else {
                line::parse(&bytes, self.import.key_field.as_deref())
            };
            let (key, document) = match parsed {
                Ok(parsed) => parsed,
                Err(error) => {
                    self.refuse(number, &error.to_string())?;
                    continue;
                }
            };
            while lengths.len() >= IN_FLIGHT_MAX
                || lengths.values().sum::<usize>() >= IN_FLIGHT_BYTES_MAX
                || lengths.contains_key(&key)
            {
                self.take(in_flight.next().await.expect("a request is in flight"), &mut lengths)?;
            }
            lengths.insert(key.clone(), bytes.len());
            in_flight.push(send(self.client, &self.import.collection, number, key, document));
        }
        while let Some(sent) = in_flight.next().await {
            self.take(sent, &mut lengths)?;
        }
        match self.refused {
            0 => Ok(self.imported),
            refused => Err(Error::Refused { refused, lines: self.seen }),
        }
    }

    fn take(&mut self, sent: Sent, lengths: &mut BTreeMap<DocumentKey, usize>) -> Result<(), Error> {
        lengths.remove(&sent.key);
        match sent.result {
            Ok(()) => {
                self.imported += 1;
                self.bar.set_message(self.imported.to_string());
                Ok(())
            }
            Err(error) if is_about_the_document(&error) => self.refuse(sent.number, &error.to_string()),
            Err(source) => Err(Error::Stopped { line: sent.number, imported: self.imported, source }),
        }
    }

    fn refuse(&mut self, number: u64, reason: &str) -> Result<(), Error> {
        self.refused += 1;
        self.bar.suspend(|| self.output.warn(&format!("line {number}: {}", plain(reason))));
        if self.refused < REFUSED_MAX {
            return Ok(());
        }
        Err(Error::TooManyRefused { line: number, refused: self.refused, imported: self.imported })
    }
}

async fn send(
    client: &Client,
    collection: &CollectionName,
    number: u64,
    key: DocumentKey,
    document: Map<String, Value>,
) -> Sent {
    let at = Address { collection: collection.clone(), key };
    let result = client.put(&at, &document, &Conditions::default()).await.map(|_| ());
    Sent { number, key: at.key, result }
}

/// Whether the node refused this document only, so that others may succeed.
fn is_about_the_document(error: &client::Error) -> bool {
    matches!(
        error.problem().map(|problem| problem.kind),
        Some(
            ProblemKind::Malformed
                | ProblemKind::TooLarge
                | ProblemKind::HistoryFull
                | ProblemKind::Refused
                | ProblemKind::PreconditionFailed
        )
    )
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the template is a constant that parses")
}

/// Reads text as UTF-8: removes a byte order mark, and converts UTF-16 that begins with one. Also returns whether
/// the text is converted. The conversion replaces whatever is invalid with U+FFFD.
fn unicode(from: impl Read) -> io::Result<(impl BufRead, bool)> {
    let mut from = BufReader::new(from);
    // UTF-8 never contains these bytes.
    let is_converted = matches!(from.fill_buf()?, [0xfe | 0xff, ..]);
    let text = DecodeReaderBytesBuilder::new().bom_sniffing(true).strip_bom(true).utf8_passthru(true).build(from);
    Ok((BufReader::new(text), is_converted))
}

/// Reads lines on their own thread, because files and standard input block. The thread ends when the receiver is
/// dropped.
fn read_lines(from: impl Read + Send + 'static, bar: ProgressBar) -> mpsc::Receiver<io::Result<Line>> {
    let (lines, receiver) = mpsc::channel(LINES_AHEAD);
    std::thread::spawn(move || {
        let (mut reader, is_converted) = match unicode(from) {
            Ok(text) => text,
            Err(error) => return drop(lines.blocking_send(Err(error))),
        };
        for number in 1.. {
            let line = match read_line(&mut reader) {
                Ok(None) => return,
                Ok(Some((bytes, read))) => {
                    bar.inc(read);
                    let is_damaged =
                        is_converted && String::from_utf8_lossy(&bytes).contains(char::REPLACEMENT_CHARACTER);
                    Ok(Line { number, bytes, is_damaged })
                }
                Err(error) => Err(error),
            };
            let ends = line.is_err();
            if lines.blocking_send(line).is_err() || ends {
                return;
            }
        }
    });
    receiver
}

/// Returns the next line and the number of bytes read. A line above the limit is cut one byte after the limit, so that
/// the caller notices, and the rest of it is skipped.
fn read_line(reader: &mut impl BufRead) -> io::Result<Option<(Vec<u8>, u64)>> {
    let mut bytes = Vec::new();
    let mut read = reader.by_ref().take(LINE_BYTES_MAX as u64 + 1).read_until(b'\n', &mut bytes)? as u64;
    if read == 0 {
        return Ok(None);
    }
    if bytes.last() == Some(&b'\n') {
        bytes.pop();
    } else if bytes.len() > LINE_BYTES_MAX {
        read += reader.skip_until(b'\n')? as u64;
    }
    Ok(Some((bytes, read)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_read_within_the_limit() {
        let long = "x".repeat(LINE_BYTES_MAX + 10);
        let text = format!("a\n\n{long}\nb");
        let mut reader = text.as_bytes();
        let mut lengths = Vec::new();
        let mut total = 0;
        while let Some((line, read)) = read_line(&mut reader).unwrap() {
            lengths.push(line.len());
            total += read;
        }
        assert_eq!(lengths, [1, 0, LINE_BYTES_MAX + 1, 1]);
        assert_eq!(total, text.len() as u64);
    }
}
