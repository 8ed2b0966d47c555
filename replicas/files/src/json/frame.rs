//! Finds where JSON values end, by their brackets and quotes. serde_json then parses one value at a time, so that its
//! size is limited, and an invalid value does not end the file.

use std::io;

use serde_json::Value;
use skerry_model::document;

use crate::limits::{INLINE_BYTES_MAX, RECORD_BYTES_MAX};
use crate::scanner::{Scanner, is_line_end};
use crate::{Error, RecordError, unicode_text};

/// Reads the value at the position of the scanner.
pub(super) type Visit<'a> = &'a mut dyn FnMut(&mut Scanner<'_>) -> Result<(), Error>;

const CUT_OFF: &str = "the text ends too early";

/// Words of other languages that people take for JSON.
const MISTAKES: [(&[&str], &str); 7] = [
    (&["NaN", "nan"], "JSON has no NaN: write null or a text"),
    (&["Infinity", "inf"], "JSON has no Infinity: write null or a text"),
    (&["//", "/*", "#"], "JSON has no comments"),
    (&["```"], "remove the code fence of Markdown"),
    (&["'", "“", "„"], "JSON needs straight double quotes"),
    (&["None", "True", "False", "undefined"], "JSON has only the words null, true and false"),
    (&["ObjectId(", "ISODate(", "NumberLong("], "this is output of the MongoDB shell: use mongoexport"),
];

/// The extent of the value at the position of a scanner.
pub(super) struct Frame {
    pub(super) line: u64,
    pub(super) length: usize,
    /// If not, the frame ends where the damage shows.
    pub(super) is_complete: bool,
    /// If so, the scanner has passed the beginning of the value.
    is_too_long: bool,
}

pub(super) struct Parsed {
    pub(super) line: u64,
    pub(super) bytes: usize,
    pub(super) value: Result<Value, RecordError>,
    /// The first number that has lost digits.
    pub(super) rounded: Option<String>,
}

impl Frame {
    pub(super) fn find(text: &mut Scanner<'_>) -> io::Result<Self> {
        let mut frame = Self { line: text.line, length: 0, is_complete: false, is_too_long: false };
        if !matches!(text.peek(0)?, Some(b'{' | b'[' | b'"')) {
            let length = text.find(0, |byte| byte.is_ascii_whitespace() || b",]}".contains(&byte))?;
            let is_complete = length > 0 && !matches!(text.ahead()[0], b'/' | b'#');
            return Ok(Self { length: length.max(text.ahead().len().min(1)), is_complete, ..frame });
        }
        let (mut depth, mut is_in_string, mut previous) = (0_u64, false, b',');
        // The bytes of the texts after the name `_attachments`.
        let mut inline = None;
        while let Some(byte) = text.peek(frame.length)? {
            if frame.length >= RECORD_BYTES_MAX + inline.unwrap_or(0) {
                text.advance(frame.length);
                (frame.length, frame.is_too_long) = (0, true);
            }
            frame.length += 1;
            match (is_in_string, byte) {
                (_, b'"') => {
                    is_in_string = !is_in_string;
                    inline = inline.or(text.ahead()[..frame.length].ends_with(b"\"_attachments\"").then_some(0));
                }
                (true, b'\r' | b'\n') => break,
                (true, b'\\') => frame.length += usize::from(matches!(text.peek(frame.length)?, Some(b'"' | b'\\'))),
                (true, _) => {
                    let end = text.find(frame.length, |byte| matches!(byte, b'"' | b'\\' | b'\r' | b'\n'))?;
                    (inline, frame.length) =
                        (inline.map(|bytes| INLINE_BYTES_MAX.min(bytes + end - frame.length)), end);
                }
                (false, b'{' | b'[') if !matches!(previous, b',' | b':' | b'[') => break,
                (false, b'{' | b'[') => depth += 1,
                (false, b'}' | b']') => depth -= 1,
                (false, b' ' | b'\t' | b'\r' | b'\n') => continue,
                (false, _) => {}
            }
            previous = byte;
            if depth == 0 && !is_in_string {
                frame.is_complete = true;
                break;
            }
        }
        Ok(frame)
    }

    pub(super) fn parse(&self, text: &Scanner<'_>) -> Parsed {
        let (bytes, mut line) = (&text.ahead()[..self.length], self.line);
        if self.is_too_long {
            return Parsed { line, bytes: 0, value: Err(RecordError::TooLong), rounded: None };
        }
        let value = document::parse_value(bytes).map_err(|error| {
            let document::Error::Syntax(error) = error else { return error.into() };
            let invalid = str::from_utf8(bytes).err().filter(|invalid| invalid.error_len().is_some());
            let above = bytes.split_inclusive(|byte| *byte == b'\n').take(error.line().saturating_sub(1));
            let offset = (above.map(<[u8]>::len).sum::<usize>() + error.column()).saturating_sub(1);
            let before = &bytes[..invalid.map_or(offset, |invalid| invalid.valid_up_to()).min(bytes.len())];
            let breaks = before.iter().filter(|byte| is_line_end(**byte)).count();
            line += (breaks - before.windows(2).filter(|two| *two == b"\r\n").count()) as u64;
            if invalid.is_some() {
                return RecordError::Encoding(text.encoding);
            }
            let column = before.iter().rev().position(|byte| is_line_end(*byte)).unwrap_or(text.column + before.len());
            let word = before.len() - before.iter().rev().take_while(|byte| byte.is_ascii_alphabetic()).count();
            let general = document::syntax(&error);
            let reason = mistake(&bytes[word..]).filter(|_| !error.is_eof());
            let reason = reason.or(general.split_once(": ").map(|(_, reason)| reason)).unwrap_or(&general);
            RecordError::Syntax { column: column + 1, reason: reason.to_owned() }
        });
        Parsed { line, bytes: self.length, value, rounded: document::rounded_fraction(bytes).map(str::to_owned) }
    }

    fn find_complete(text: &mut Scanner<'_>) -> Result<Self, Error> {
        let frame = Self::find(text)?;
        if frame.is_complete {
            return Ok(frame);
        }
        let Parsed { line, value, .. } = frame.parse(text);
        Err(Error::Broken { line, source: value.err().unwrap_or_else(|| unexpected(text, "a value")) })
    }
}

/// The text of a small file with one JSON value, in UTF-8 or UTF-16.
///
/// # Errors
/// Names the line and the cause if it has another encoding or is not JSON.
pub fn json_text(bytes: &[u8]) -> io::Result<String> {
    let whole = unicode_text(bytes)?;
    let mut text = Scanner::new(Box::new(whole.as_bytes()), "UTF-8");
    text.peek(whole.len())?;
    let parsed = Frame { line: 1, length: whole.len(), is_complete: true, is_too_long: false }.parse(&text);
    drop(text);
    match parsed.value {
        Err(source @ RecordError::Syntax { .. }) => Err(io::Error::other(Error::Broken { line: parsed.line, source })),
        _ => Ok(whole),
    }
}

fn mistake(text: &[u8]) -> Option<&'static str> {
    let found = MISTAKES.iter().find(|(words, _)| words.iter().any(|word| text.starts_with(word.as_bytes())));
    found.map(|(_, reason)| *reason)
}

pub(super) fn unexpected(text: &Scanner<'_>, expected: &str) -> RecordError {
    let known = if text.ahead().is_empty() { Some(CUT_OFF) } else { mistake(text.ahead()) };
    let reason = known.map_or_else(|| format!("expected {expected}"), str::to_owned);
    RecordError::Syntax { column: text.column + 1, reason }
}

pub(super) fn skip_value(text: &mut Scanner<'_>) -> Result<(), Error> {
    let frame = Frame::find_complete(text)?;
    text.advance(frame.length);
    Ok(())
}

pub(super) fn take_value(text: &mut Scanner<'_>) -> Result<Parsed, Error> {
    let frame = Frame::find_complete(text)?;
    let parsed = frame.parse(text);
    text.advance(frame.length);
    Ok(parsed)
}

pub(super) fn expect(text: &mut Scanner<'_>, byte: u8) -> Result<(), Error> {
    if text.skip_space()? != Some(byte) {
        text.find(0, is_line_end)?;
        return Err(Error::Broken { line: text.line, source: unexpected(text, &format!("`{}`", char::from(byte))) });
    }
    text.advance(1);
    Ok(())
}

/// Visits the items of an array or the fields of an object. A comma may follow the last one.
pub(super) fn each_item(text: &mut Scanner<'_>, [open, close]: [u8; 2], visit: Visit<'_>) -> Result<(), Error> {
    expect(text, open)?;
    while text.skip_space()? != Some(close) {
        visit(text)?;
        if text.skip_space()? != Some(close) {
            expect(text, b',')?;
        }
    }
    expect(text, close)
}
