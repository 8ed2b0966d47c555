//! Reads the lines of an import.

use std::io::{self, BufRead, BufReader, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;
use indicatif::ProgressBar;
use tokio::sync::mpsc;

use super::limits::{CHUNK_BYTES, CHUNKS_AHEAD};
use super::line::LINE_BYTES_MAX;

/// A line of the input, without the line break.
pub(super) struct Line {
    pub(super) number: u64,
    pub(super) bytes: Vec<u8>,
    /// Whether the conversion from UTF-16 may have replaced a part of the line.
    pub(super) is_damaged: bool,
}

/// All lines that are not blank, several at a time. Nothing follows an error.
pub(super) type Chunks = mpsc::Receiver<io::Result<Vec<Line>>>;

/// Reads text as UTF-8: removes a byte order mark, and converts UTF-16 that begins with one. Also returns whether
/// the text is converted. The conversion replaces whatever is invalid with U+FFFD.
fn unicode(from: impl Read) -> io::Result<(BufReader<impl Read>, bool)> {
    let mut from = BufReader::new(from);
    // UTF-8 never contains these bytes.
    let is_converted = matches!(from.fill_buf()?, [0xfe | 0xff, ..]);
    let text = DecodeReaderBytesBuilder::new().bom_sniffing(true).strip_bom(true).utf8_passthru(true).build(from);
    Ok((BufReader::with_capacity(CHUNK_BYTES, text), is_converted))
}

/// Reads lines on their own thread, because files and standard input block. The thread ends when the receiver is
/// dropped.
pub(super) fn read_lines(from: impl Read + Send + 'static, bar: ProgressBar) -> Chunks {
    let (chunks, receiver) = mpsc::channel(CHUNKS_AHEAD);
    std::thread::spawn(move || {
        if let Err(error) = send_chunks(from, &bar, &chunks) {
            drop(chunks.blocking_send(Err(error)));
        }
    });
    receiver
}

fn send_chunks(from: impl Read, bar: &ProgressBar, chunks: &mpsc::Sender<io::Result<Vec<Line>>>) -> io::Result<()> {
    let (mut reader, is_converted) = unicode(from)?;
    let (mut chunk, mut number, mut position) = (Vec::new(), 0, 0);
    while let Some((bytes, read)) = read_line(&mut reader)? {
        number += 1;
        position += read;
        if bytes.len() > LINE_BYTES_MAX || !bytes.trim_ascii().is_empty() {
            let is_damaged = is_converted && String::from_utf8_lossy(&bytes).contains(char::REPLACEMENT_CHARACTER);
            chunk.push(Line { number, bytes, is_damaged });
        }
        // The next line needs another read, which may block or find the end.
        if !reader.buffer().contains(&b'\n') {
            bar.set_position(position);
            if chunks.blocking_send(Ok(std::mem::take(&mut chunk))).is_err() {
                break;
            }
        }
    }
    Ok(())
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
