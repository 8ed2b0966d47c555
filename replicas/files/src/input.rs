//! An input that can be read several times. A pipe is copied as far as the passes before the last one read it.

use std::fs::File;
use std::io::{self, BufReader, Read, Seek, Write};
use std::path::Path;

use flate2::bufread::MultiGzDecoder;
use tempfile::SpooledTempFile;

use crate::encoding::{self, Encoding};
use crate::error::of_temporary_file;
use crate::limits::{READ_BYTES, SPOOL_MEMORY_BYTES_MAX};
use crate::scanner::Scanner;
use crate::{Event, Sink};

/// A file or a pipe.
pub struct Input {
    storage: Storage,
    /// In lower case, without `.gz`.
    extension: String,
}

enum Storage {
    File(File),
    Pipe { copy: SpooledTempFile, rest: Option<Box<dyn Read + Send>> },
}

impl Input {
    /// Opens a file, which may be a named pipe.
    ///
    /// # Errors
    /// Those of the operating system.
    pub fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let storage = if file.metadata()?.is_file() { Storage::File(file) } else { Self::pipe(file).storage };
        let name = path.file_name().unwrap_or_default().to_string_lossy().to_lowercase();
        let (_, extension) = name.trim_end_matches(".gz").rsplit_once('.').unwrap_or_default();
        Ok(Self { storage, extension: extension.to_owned() })
    }

    /// An input that can be read only once.
    pub fn pipe(from: impl Read + Send + 'static) -> Self {
        let storage = Storage::Pipe { copy: SpooledTempFile::new(SPOOL_MEMORY_BYTES_MAX), rest: Some(Box::new(from)) };
        Self { storage, extension: String::new() }
    }

    /// The size of a file. `None` for a pipe.
    #[must_use]
    pub fn bytes(&self) -> Option<u64> {
        let Storage::File(file) = &self.storage else { return None };
        file.metadata().ok().map(|metadata| metadata.len())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pass {
    Early,
    Last,
}

/// An input with its compression and encoding.
pub(crate) struct Source<'a> {
    input: Input,
    pub(crate) sink: Sink<'a>,
    pub(crate) is_gzip: bool,
    /// `None` while UTF-8 is only assumed.
    pub(crate) encoding: Option<Encoding>,
}

impl<'a> Source<'a> {
    pub(crate) fn new(input: Input, encoding: Option<Encoding>, sink: Sink<'a>) -> io::Result<Self> {
        let mut source = Self { input, sink, is_gzip: false, encoding };
        source.is_gzip = source.head(2)? == [0x1f, 0x8b];
        source.encoding = encoding::of_start(&source.head(4)?).or(encoding);
        Ok(source)
    }

    pub(crate) fn extension(&self) -> &str {
        &self.input.extension
    }

    pub(crate) fn head(&mut self, bytes: u64) -> io::Result<Vec<u8>> {
        let mut head = Vec::new();
        self.bytes(Pass::Early)?.take(bytes).read_to_end(&mut head)?;
        Ok(head)
    }

    /// Begins a pass over the uncompressed bytes.
    pub(crate) fn bytes(&mut self, pass: Pass) -> io::Result<Box<dyn Read + '_>> {
        match &mut self.input.storage {
            Storage::File(file) => file.rewind()?,
            Storage::Pipe { copy, .. } => copy.rewind()?,
        }
        let stored = PassReader { storage: &mut self.input.storage, pass, position: 0, sink: self.sink };
        if self.is_gzip {
            return Ok(Box::new(Gzip(MultiGzDecoder::new(BufReader::with_capacity(READ_BYTES, stored)))));
        }
        Ok(Box::new(stored))
    }

    /// Begins a pass over the text.
    pub(crate) fn text(&mut self, pass: Pass) -> io::Result<Scanner<'_>> {
        let encoding = self.encoding.unwrap_or_default();
        Ok(Scanner::new(encoding.decoding(self.bytes(pass)?), encoding.name()))
    }
}

struct PassReader<'a> {
    storage: &'a mut Storage,
    pass: Pass,
    position: u64,
    sink: Sink<'a>,
}

impl Read for PassReader<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        (self.sink)(Event::Reading(self.position))?;
        let read = match self.storage {
            Storage::File(file) => file.read(buffer)?,
            Storage::Pipe { copy, rest } => match (copy.read(buffer)?, rest.as_mut()) {
                (0, Some(pipe)) if !buffer.is_empty() => {
                    let read = pipe.read(buffer)?;
                    if read == 0 {
                        // A terminal would wait again.
                        *rest = None;
                    } else if self.pass == Pass::Early {
                        copy.write_all(&buffer[..read]).map_err(of_temporary_file)?;
                    }
                    read
                }
                (read, _) => read,
            },
        };
        self.position += read as u64;
        Ok(read)
    }
}

/// Says in its errors that they are about gzip.
struct Gzip<'a>(MultiGzDecoder<BufReader<PassReader<'a>>>);

impl Read for Gzip<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).map_err(|error| match error.kind() {
            kind @ (io::ErrorKind::UnexpectedEof | io::ErrorKind::InvalidInput | io::ErrorKind::InvalidData) => {
                io::Error::new(kind, format!("the gzip archive is cut off or damaged ({error})"))
            }
            _ => error,
        })
    }
}
