//! The passes over a file, and the keys of its documents.

use std::cell::Cell;
use std::io;

use serde_json::{Map, Value};
use skerry_model::DocumentKey;

use crate::input::{Input, Pass, Source};
use crate::json::JsonReader;
use crate::limits::{KEY_DIGEST_DIGITS, KEY_NUMBER_DIGITS, LINE_WARNINGS_MAX};
use crate::scanner::Scanner;
use crate::table::{ExistingFields, TableReader};
use crate::{Error, Format, Keys, Options, RecordError, TableOptions, encoding, format};

/// The fields of a document.
pub type Document = Map<String, Value>;

/// Takes the events of [`read()`]. An error ends the reading.
pub type Sink<'a> = &'a dyn Fn(Event) -> io::Result<()>;

/// A step of [`read()`].
#[derive(Debug)]
pub enum Event {
    /// The input is about to be read at this offset, which may block. Each pass begins at 0.
    Reading(u64),
    /// Tells the user how the file is read.
    Note(String),
    /// Tells the user of a guess, or of lines that are left out on purpose.
    Warning(String),
    /// The name in the generated keys.
    KeyName(String),
    /// The next record.
    Record(Record),
}

/// A row of a table, or a JSON value.
#[derive(Debug)]
pub struct Record {
    /// The line in which it begins, or which has its syntax error.
    pub line: u64,
    /// Its approximate size as JSON.
    pub bytes: usize,
    /// Its key and document.
    pub content: Result<(DocumentKey, Document), RecordError>,
}

/// A document, with its key unless that is generated.
pub(crate) type Content = Result<(Option<String>, Document), RecordError>;

/// Completes the keys of records, and passes them on.
pub(crate) struct Emitter<'a> {
    sink: Sink<'a>,
    prefix: &'a str,
    records: u64,
    /// The lines with each kind of [`Loss`].
    losses: [u64; 2],
}

/// What a document lacks of its line.
pub(crate) enum Loss<'a> {
    DigitsOf(&'a str),
    Attachments,
}

impl Emitter<'_> {
    pub(crate) fn record(&mut self, line: u64, bytes: usize, content: Content) -> Result<(), Error> {
        self.records += 1;
        let content = content.and_then(|(key, document)| {
            let mut key = key.unwrap_or_else(|| format!("{:0KEY_NUMBER_DIGITS$}", self.records));
            key.insert_str(0, self.prefix);
            Ok((key.parse()?, document))
        });
        Ok((self.sink)(Event::Record(Record { line, bytes: bytes + self.prefix.len(), content }))?)
    }

    pub(crate) fn warn(&mut self, line: u64, loss: &Loss<'_>) -> Result<(), Error> {
        let (count, text) = match loss {
            Loss::DigitsOf(number) => (&mut self.losses[0], skerry_model::document::rounding_notice(number)),
            Loss::Attachments => {
                (&mut self.losses[1], "the export names attachments, but lacks their files".to_owned())
            }
        };
        *count += 1;
        let rest = match count.saturating_sub(LINE_WARNINGS_MAX) {
            0 => "",
            1 => "; further such lines are not listed",
            _ => return Ok(()),
        };
        Ok((self.sink)(Event::Warning(format!("line {line}: {text}{rest}")))?)
    }

    pub(crate) fn skip(&self, line: u64, what: &str) -> Result<(), Error> {
        Ok((self.sink)(Event::Warning(format!("line {line}: skipped {what}")))?)
    }
}

/// The reader of one format, which has recognized the layout of a file.
pub(crate) trait Reader {
    /// The name of the layout, and further lines about it.
    fn describe(&self) -> (String, Vec<Event>);
    fn read(&self, text: Scanner<'_>, emitter: &mut Emitter<'_>) -> Result<(), Error>;
}

/// Reads all documents of a file. An invalid record is an event, and the reading continues after it.
///
/// # Errors
/// [`Error`] if the file as a whole is damaged or doubtful.
pub fn read(input: Input, options: &Options, sink: Sink<'_>) -> Result<(), Error> {
    read_into(input, options, &ExistingFields::default(), sink)
}

/// Like [`read()`], for a collection whose fields keep their names and types.
#[doc(hidden)]
pub fn read_into(input: Input, options: &Options, existing: &ExistingFields, sink: Sink<'_>) -> Result<(), Error> {
    let mut source = Source::new(input, options.encoding, sink)?;
    if source.text(Pass::Early)?.skip_space()?.is_none() {
        return Ok(sink(Event::Warning("the input is empty".to_owned()))?);
    }
    let format = format::recognize(&mut source, options.format)?;
    // The checksum of gzip is at its end, and damaged bytes must not become documents.
    let needs_digest = options.keys == Keys::Generated(None);
    let digest = if needs_digest || source.is_gzip { digest(&mut source, options)? } else { String::new() };
    let reader = reader(&mut source, format, options, existing)?;
    let ((layout, details), encoding) = (reader.describe(), source.encoding.unwrap_or_default().name());
    sink(Event::Note(format!("reading {layout}, {encoding}{}", if source.is_gzip { ", gzip" } else { "" })))?;
    details.into_iter().try_for_each(sink)?;

    let mut prefix = options.key_prefix.clone();
    if let Keys::Generated(name) = &options.keys {
        let name = name.clone().unwrap_or(digest);
        prefix += &format!("{name}-");
        if needs_digest {
            check_records(&mut source, &*reader, &prefix)?;
        }
        sink(Event::KeyName(name))?;
    }
    reader.read(source.text(Pass::Last)?, &mut Emitter { sink, prefix: &prefix, records: 0, losses: [0; 2] })
}

fn reader<'a>(
    source: &mut Source<'_>,
    format: Format,
    options: &'a Options,
    existing: &ExistingFields,
) -> Result<Box<dyn Reader + 'a>, Error> {
    if format != Format::Csv {
        if options.table != TableOptions::default() {
            return Err(Error::NeedlessOptions { format: "JSON", options: "the options for tables" });
        }
        return Ok(Box::new(JsonReader::recognize(source, options)?));
    }
    if options.list.is_some() {
        return Err(Error::NeedlessOptions { format: "a table", options: "--list" });
    }
    let guessed = if source.encoding.is_none() { encoding::guess(source.text(Pass::Early)?)? } else { None };
    if let Some((encoding, word)) = guessed {
        source.encoding = Some(encoding);
        let text = format!("the file is not UTF-8; {} gives {word}. If that is wrong, add --encoding", encoding.name());
        (source.sink)(Event::Warning(text))?;
    }
    Ok(Box::new(TableReader::recognize(source, options, existing)?))
}

/// The same content gets the same keys, so an import can be repeated. Another list of the same file gets other keys.
fn digest(source: &mut Source<'_>, options: &Options) -> io::Result<String> {
    let mut hasher = blake3::Hasher::new();
    hasher.update_reader(source.bytes(Pass::Early)?)?.update(options.list.as_deref().unwrap_or_default().as_bytes());
    Ok(hasher.finalize().to_hex()[..KEY_DIGEST_DIGITS].to_owned())
}

/// Reports only the invalid records. The corrected file has another digest, so it would add the valid ones again.
fn check_records(source: &mut Source<'_>, reader: &dyn Reader, prefix: &str) -> Result<(), Error> {
    let (sink, is_valid) = (source.sink, Cell::new(true));
    let only_invalid = |event| match event {
        Event::Record(Record { content: Err(_), .. }) => {
            is_valid.set(false);
            sink(event)
        }
        _ => Ok(()),
    };
    reader.read(source.text(Pass::Early)?, &mut Emitter { sink: &only_invalid, prefix, records: 0, losses: [0; 2] })?;
    if is_valid.get() { Ok(()) } else { Err(Error::InvalidRecords) }
}
