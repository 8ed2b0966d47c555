//! A position in a stream of text, with lookahead. CR, LF and CRLF each end a line.
//!
//! It reads only when a byte is asked for that it does not have, so a pause in a pipe delays no complete record.

use std::io::{self, Read};

use crate::limits::{READ_BYTES, RECORD_BYTES_MAX};

pub(crate) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

pub(crate) struct Scanner<'a> {
    from: Box<dyn Read + 'a>,
    buffer: Vec<u8>,
    start: usize,
    end: usize,
    is_after_cr: bool,
    /// Counts from 1.
    pub(crate) line: u64,
    /// Bytes since the start of the line.
    pub(crate) column: usize,
    /// The encoding of the file. Its invalid bytes are invalid UTF-8 here.
    pub(crate) encoding: &'static str,
}

pub(crate) fn is_line_end(byte: u8) -> bool {
    matches!(byte, b'\r' | b'\n')
}

impl<'a> Scanner<'a> {
    pub(crate) fn new(from: Box<dyn Read + 'a>, encoding: &'static str) -> Self {
        Self { from, buffer: vec![0; READ_BYTES], start: 0, end: 0, is_after_cr: false, line: 1, column: 0, encoding }
    }

    /// The bytes after the position that have been read.
    pub(crate) fn ahead(&self) -> &[u8] {
        &self.buffer[self.start..self.end]
    }

    #[inline]
    pub(crate) fn peek(&mut self, offset: usize) -> io::Result<Option<u8>> {
        while self.start + offset >= self.end {
            if !self.fill()? {
                return Ok(None);
            }
        }
        Ok(Some(self.buffer[self.start + offset]))
    }

    fn fill(&mut self) -> io::Result<bool> {
        if self.end == self.buffer.len() {
            self.buffer.copy_within(self.start.., 0);
            (self.start, self.end) = (0, self.end - self.start);
            self.buffer.resize(self.end + READ_BYTES, 0);
        }
        let read = self.from.read(&mut self.buffer[self.end..])?;
        self.end += read;
        Ok(read > 0)
    }

    /// The offset of the first wanted byte from `offset` on. Also stops at the end, and after [`RECORD_BYTES_MAX`] more.
    pub(crate) fn find(&mut self, mut offset: usize, is_wanted: impl Fn(u8) -> bool) -> io::Result<usize> {
        let last = offset + RECORD_BYTES_MAX;
        while offset <= last && self.peek(offset)?.is_some() {
            match self.ahead()[offset..].iter().position(|byte| is_wanted(*byte)) {
                Some(found) => return Ok(offset + found),
                None => offset = self.end - self.start,
            }
        }
        Ok(offset)
    }

    /// Passes bytes that have been read.
    pub(crate) fn advance(&mut self, bytes: usize) {
        for &byte in &self.buffer[self.start..self.start + bytes] {
            self.column += 1;
            if byte == b'\r' || byte == b'\n' {
                self.line += u64::from(byte == b'\r' || !self.is_after_cr);
                self.column = 0;
            }
            self.is_after_cr = byte == b'\r';
        }
        self.start += bytes;
    }

    /// Passes byte order marks, which joined files have in the middle, and the given bytes. Returns the next byte.
    pub(crate) fn skip(&mut self, is_skipped: impl Fn(u8) -> bool) -> io::Result<Option<u8>> {
        loop {
            match self.peek(0)? {
                Some(byte) if is_skipped(byte) => self.advance(1),
                Some(0xef) if self.peek(2)?.is_some() && self.ahead().starts_with(BYTE_ORDER_MARK) => {
                    self.start += BYTE_ORDER_MARK.len();
                }
                next => return Ok(next),
            }
        }
    }

    pub(crate) fn skip_space(&mut self) -> io::Result<Option<u8>> {
        self.skip(|byte| byte.is_ascii_whitespace())
    }

    pub(crate) fn skip_to_line(&mut self, line: u64) -> io::Result<()> {
        while self.line < line && self.peek(0)?.is_some() {
            self.advance(1);
        }
        Ok(())
    }
}
