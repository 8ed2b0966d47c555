//! Reads the records of an import on a thread of its own, because files and standard input block.

use std::cell::RefCell;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use indicatif::ProgressBar;
use skerry_files::{Error, Event, ExistingFields, Input, Options, Record};
use tokio::sync::mpsc;

use super::dates::DateColumns;
use super::limits::{CHUNK_BYTES, CHUNKS_AHEAD};
use crate::cli::{Output, plain};

pub(super) enum Chunk {
    Records(Vec<Record>),
    /// The name in the generated keys.
    KeyName(String),
    /// Nothing follows it.
    Failed(Error),
}

pub(super) type Chunks = mpsc::Receiver<Chunk>;

/// The thread ends when the receiver is dropped.
pub(super) fn read_records(
    input: Input,
    options: Options,
    existing: Arc<ExistingFields>,
    dates: DateColumns,
    bar: ProgressBar,
    output: Output,
) -> Chunks {
    let (chunks, receiver) = mpsc::channel(CHUNKS_AHEAD);
    std::thread::spawn(move || {
        let sender = RefCell::new(ChunkSender { chunks, records: Vec::new(), bytes: 0, dates, bar, output });
        let read = || skerry_files::read_into(input, &options, &existing, &|event| sender.borrow_mut().take(event));
        // A panic must not look like the end of the file.
        let ended = catch_unwind(AssertUnwindSafe(read));
        let ended = ended.unwrap_or_else(|_| Err(io::Error::other("the reader has failed").into()));
        let mut sender = sender.into_inner();
        sender.flush()?;
        ended.or_else(|mut error| {
            if let Error::NoColumn { name, option, .. } = &mut error
                && sender.dates.spellings.iter().any(|(date, _)| date == name)
            {
                *option = "--date";
            }
            sender.send(Chunk::Failed(error))
        })
    });
    receiver
}

struct ChunkSender {
    chunks: mpsc::Sender<Chunk>,
    records: Vec<Record>,
    bytes: usize,
    dates: DateColumns,
    bar: ProgressBar,
    output: Output,
}

impl ChunkSender {
    fn take(&mut self, event: Event) -> io::Result<()> {
        match event {
            Event::Reading(position) => {
                self.bar.set_position(position);
                self.flush()?;
            }
            Event::Note(text) => self.bar.suspend(|| self.output.note(&plain(&text))),
            Event::Warning(text) => self.bar.suspend(|| self.output.warn(&plain(&text))),
            Event::KeyName(name) => self.send(Chunk::KeyName(name))?,
            Event::Record(mut record) => {
                if let Ok((_, document)) = &mut record.content
                    && let Err(error) = self.dates.convert(document)
                {
                    record.content = Err(error);
                }
                self.bytes += record.bytes.max(size_of::<Record>());
                self.records.push(record);
                if self.bytes >= CHUNK_BYTES {
                    self.flush()?;
                }
            }
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.bytes = 0;
        let records = std::mem::take(&mut self.records);
        if records.is_empty() { Ok(()) } else { self.send(Chunk::Records(records)) }
    }

    fn send(&self, chunk: Chunk) -> io::Result<()> {
        self.chunks.blocking_send(chunk).map_err(|_| io::ErrorKind::BrokenPipe.into())
    }
}
