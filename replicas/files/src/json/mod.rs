//! Reads JSON: objects one after another, arrays of them, and a list inside a wrapper.
//!
//! Invariant: an object inside a document never becomes a document, also if the text around it is damaged.

mod exports;
mod frame;
mod wrapper;

pub use self::frame::json_text;
use self::frame::{Frame, Parsed, each_item, unexpected};
use crate::input::{Pass, Source};
use crate::read::{Emitter, Loss, Reader};
use crate::scanner::{Scanner, is_line_end};
use crate::{Error, Event, Format, Options, RecordError};

pub(crate) struct JsonReader<'a> {
    options: &'a Options,
    layout: Layout,
}

enum Layout {
    /// JSON lines, also indented or without line breaks.
    Objects,
    Arrays,
    /// The path of the list.
    Wrapped(String),
}

impl<'a> JsonReader<'a> {
    pub(crate) fn recognize(source: &mut Source<'_>, options: &'a Options) -> Result<Self, Error> {
        let mut text = source.text(Pass::Early)?;
        let layout = match (&options.list, text.skip_space()?) {
            (Some(list), _) => Layout::Wrapped(list.clone()),
            _ if options.format == Some(Format::Ndjson) => Layout::Objects,
            (None, Some(b'{')) => {
                wrapper::find_list(&mut text, &options.keys)?.map_or(Layout::Objects, Layout::Wrapped)
            }
            (None, Some(b'[')) => {
                let second = text.find(1, |byte| !byte.is_ascii_whitespace())?;
                // Such as the log message `[INFO] …` above JSON lines.
                let is_message =
                    text.peek(second)?.is_some_and(|byte| byte.is_ascii_uppercase() || byte.is_ascii_digit());
                if is_message { Layout::Objects } else { Layout::Arrays }
            }
            (None, _) => Layout::Objects,
        };
        drop(text);
        let reader = Self { options, layout };
        // A damaged list has no place at which the reading could continue, so it is refused before its first document.
        if !matches!(reader.layout, Layout::Objects) {
            reader.each_listed(&mut source.text(Pass::Early)?, &mut frame::skip_value)?;
        }
        Ok(reader)
    }

    fn each_listed(&self, text: &mut Scanner<'_>, visit: frame::Visit<'_>) -> Result<(), Error> {
        while text.skip_space()?.is_some() {
            match &self.layout {
                Layout::Wrapped(list) => wrapper::each_listed(text, list, visit)?,
                Layout::Arrays | Layout::Objects => each_item(text, *b"[]", visit)?,
            }
        }
        Ok(())
    }

    fn emit(&self, Parsed { line, bytes, value, rounded }: Parsed, emitter: &mut Emitter<'_>) -> Result<(), Error> {
        match value.map(|value| exports::interpret(value, self.options)) {
            Ok(exports::Meaning::Document(content)) => {
                if let Ok((_, document)) = &content {
                    let stubs = exports::lacks_attachments(document).then_some(Loss::Attachments);
                    rounded
                        .as_deref()
                        .map(Loss::DigitsOf)
                        .iter()
                        .chain(&stubs)
                        .try_for_each(|loss| emitter.warn(line, loss))?;
                }
                emitter.record(line, bytes, content)
            }
            Ok(exports::Meaning::Skipped(what)) => emitter.skip(line, &what),
            Ok(exports::Meaning::RowWithoutDocument) => Err(Error::NoCouchDocument { line }),
            Err(error) => emitter.record(line, bytes, Err(error)),
        }
    }
}

impl Reader for JsonReader<'_> {
    fn describe(&self) -> (String, Vec<Event>) {
        let layout = match &self.layout {
            Layout::Objects => "JSON objects".to_owned(),
            Layout::Arrays => "a JSON array".to_owned(),
            Layout::Wrapped(list) => format!("the list {list:?} of a JSON object"),
        };
        (layout, Vec::new())
    }

    fn read(&self, mut text: Scanner<'_>, emitter: &mut Emitter<'_>) -> Result<(), Error> {
        if !matches!(self.layout, Layout::Objects) {
            return self.each_listed(&mut text, &mut |text| self.emit(frame::take_value(text)?, emitter));
        }
        let (mut line, mut indentation) = (0, 0);
        while text.skip(|byte| byte.is_ascii_whitespace() || byte == b',')?.is_some() {
            if text.line > line {
                (line, indentation) = (text.line, text.column);
            }
            self.emit(next_object(&mut text, indentation)?, emitter)?;
        }
        Ok(())
    }
}

/// Reads a value at the top level. If its end is uncertain, the reading continues at the next line that begins an object.
fn next_object(text: &mut Scanner<'_>, indentation: usize) -> Result<Parsed, Error> {
    let mut frame = Frame::find(text)?;
    let first = frame.line;
    if frame.is_complete {
        // A stray brace ends an object too early, and then the rest of the object follows.
        let is_one_line = !text.ahead()[..frame.length].contains(&b'\n');
        let is_space = |byte| matches!(byte, b' ' | b'\t' | b',') || (!is_one_line && is_line_end(byte));
        let next = text.find(frame.length, |byte| !is_space(byte))?;
        let (is_object, follower) = (text.ahead().first() == Some(&b'{'), text.peek(next)?);
        if follower.is_none_or(|byte| is_line_end(byte) || (is_object && matches!(byte, b'{' | 0xef))) {
            let parsed = frame.parse(text);
            text.advance(frame.length);
            return Ok(parsed);
        }
        frame.length = next + 1;
    }
    let whole = frame.parse(text);
    frame.length = text.find(0, is_line_end)?.min(frame.length);
    let first_line = frame.parse(text);
    let last = skip_damage(text, indentation)?;
    let Parsed { line, bytes, value, .. } = if last == first { first_line } else { whole };
    let source = value.err().unwrap_or_else(|| unexpected(text, "the end of the object"));
    let error = if last == first { source } else { RecordError::Lines { first, last, source: Box::new(source) } };
    Ok(Parsed { line, bytes, value: Err(error), rounded: None })
}

/// Skips to the next line that begins an object, and is neither indented further nor an item of a list. Returns the last
/// line that was skipped.
fn skip_damage(text: &mut Scanner<'_>, indentation: usize) -> Result<u64, Error> {
    let (mut last, mut ending) = (text.line, [0; 2]);
    while let Some(byte) = text.skip_space()? {
        let is_item = matches!(ending, [_, b'['] | [b'}', b',']);
        if byte == b'{' && text.line > last && text.column <= indentation && !is_item {
            break;
        }
        (last, ending) = (text.line, [ending[1], byte]);
        text.advance(1);
    }
    Ok(last)
}
