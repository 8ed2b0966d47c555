//! Splits a table into rows and cells (RFC 4180).
//!
//! The crate `csv` accepts any quoting and any length: after an unclosed quote it reads the following rows as one cell.

use crate::limits::{COLUMNS_MAX, RECORD_BYTES_MAX};
use crate::scanner::{Scanner, is_line_end};
use crate::{Error, RecordError, Separator};

/// DOS ends a text file with this byte.
const END_OF_FILE: u8 = 0x1a;

#[derive(Clone, Copy)]
pub(super) struct Dialect {
    pub(super) separator: Separator,
    /// Whether spaces around cells are layout. Otherwise they are data.
    pub(super) is_padded: bool,
}

#[derive(Clone, Default)]
pub(super) struct Row {
    pub(super) line: u64,
    pub(super) bytes: usize,
    pub(super) cells: Vec<String>,
    pub(super) is_after_empty_row: bool,
    /// The encoding, if the row is not valid in it.
    pub(super) invalid_in: Option<&'static str>,
    /// Whether it has several lines, each of which would be a whole row without the quotes.
    pub(super) may_hide_rows: bool,
}

impl Row {
    /// The cells that are not blank, trimmed.
    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(|cell| cell.trim()).filter(|cell| !cell.is_empty())
    }
}

impl Dialect {
    /// The next row that is not empty. The scanner stays at the end of its last line.
    pub(super) fn next_row(self, text: &mut Scanner<'_>) -> Result<Option<Row>, Error> {
        let previous = text.line;
        while text.skip(|byte| is_line_end(byte) || byte == END_OF_FILE)?.is_some() {
            let mut row = Row { line: text.line, is_after_empty_row: text.line > previous + 1, ..Row::default() };
            loop {
                let cell;
                (cell, row.bytes) = self.cell(text, row.bytes)?;
                row.cells.push(String::from_utf8(cell).unwrap_or_else(|error| {
                    row.invalid_in = Some(text.encoding);
                    String::from_utf8_lossy(error.as_bytes()).into_owned()
                }));
                if row.bytes > RECORD_BYTES_MAX || row.cells.len() > COLUMNS_MAX {
                    let source = if row.bytes > RECORD_BYTES_MAX { RecordError::TooLong } else { RecordError::TooWide };
                    return Err(Error::Broken { line: row.line, source });
                }
                if text.peek(row.bytes)? != Some(self.separator.0) {
                    break;
                }
                row.bytes += 1;
            }
            row.may_hide_rows = self.are_whole_rows(&text.ahead()[..row.bytes], row.cells.len());
            text.advance(row.bytes);
            if row.filled().next().is_some() {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn are_whole_rows(self, bytes: &[u8], width: usize) -> bool {
        let is_whole = |line: &[u8]| line.split(|byte| *byte == self.separator.0).count() == width;
        width > 1 && bytes.contains(&b'\n') && bytes.split(|byte| *byte == b'\n').all(is_whole)
    }

    /// The cell at an offset, and the offset of its end.
    fn cell(self, text: &mut Scanner<'_>, start: usize) -> Result<(Vec<u8>, usize), Error> {
        let ends_cell = |byte| byte == self.separator.0 || is_line_end(byte);
        let ends_space = |byte| byte != b' ' || ends_cell(byte);
        let opening = text.find(start, ends_space)?;
        if text.peek(opening)? == Some(b'"') {
            let (mut cell, mut from) = (Vec::new(), opening + 1);
            let closing = loop {
                let quote = text.find(from, |byte| byte == b'"')?;
                if quote > RECORD_BYTES_MAX || text.peek(quote)?.is_none() {
                    return Err(unclosed(text, opening));
                }
                cell.extend_from_slice(&text.ahead()[from..quote]);
                if text.peek(quote + 1)? != Some(b'"') {
                    break quote;
                }
                cell.push(b'"');
                from = quote + 2;
            };
            let end = text.find(closing + 1, ends_space)?;
            if text.peek(end)?.is_none_or(ends_cell) {
                return Ok((cell, end));
            }
            // Many programs write tabs without any quoting, so `"Big" box` is a text there.
            if self.separator != Separator::TAB || cell.iter().any(|byte| ends_cell(*byte)) {
                return Err(unclosed(text, opening));
            }
        }
        let end = text.find(start, ends_cell)?;
        let cell = &text.ahead()[start..end];
        Ok((if self.is_padded { cell.trim_ascii() } else { cell }.to_vec(), end))
    }
}

fn unclosed(text: &mut Scanner<'_>, opening: usize) -> Error {
    text.advance(opening);
    Error::Broken { line: text.line, source: RecordError::Quote }
}
