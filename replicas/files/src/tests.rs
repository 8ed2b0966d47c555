//! Whole files, and the documents or messages that they give.

mod json;
mod losses;
mod streams;
mod tables;
mod writing;

use std::cell::RefCell;
use std::io::Cursor;

use serde_json::{Value, json};

use super::*;

#[derive(Debug, Default)]
struct Outcome {
    documents: Vec<(String, Value)>,
    /// Those of records, and that of the file.
    errors: String,
    remarks: String,
}

fn outcome(input: Input, options: &Options) -> Outcome {
    let outcome = RefCell::new(Outcome::default());
    let ended = read(input, options, &|event| {
        let mut outcome = outcome.borrow_mut();
        match event {
            Event::Record(Record { content: Ok((key, document)), .. }) => {
                outcome.documents.push((key.as_str().to_owned(), document.into()));
            }
            Event::Record(Record { line, content: Err(error), .. }) => {
                outcome.errors += &format!("line {line}: {error}\n")
            }
            Event::Note(text) | Event::Warning(text) => outcome.remarks += &text,
            Event::Reading(_) | Event::KeyName(_) => {}
        }
        Ok(())
    });
    let mut outcome = outcome.into_inner();
    outcome.errors.extend(ended.err().map(|error| error.to_string()));
    outcome
}

fn imported(file: impl AsRef<[u8]>, options: &Options) -> Outcome {
    outcome(Input::pipe(Cursor::new(file.as_ref().to_vec())), options)
}

fn by(field: &str) -> Options {
    Options { keys: Keys::Field(field.to_owned()), ..Options::default() }
}

fn generated() -> Options {
    Options { keys: Keys::Generated(None), ..Options::default() }
}

/// The documents that most files here have.
fn two() -> Value {
    json!([{"id": "x", "town": "Münster", "n": 1}, {"id": "y", "town": "Oslo", "n": 2}])
}

/// Checks the documents of a valid file.
#[track_caller]
fn check(file: impl AsRef<[u8]>, options: &Options, expected: &Value) -> Outcome {
    let outcome = imported(&file, options);
    let found: Value = outcome.documents.iter().map(|(_, document)| document.clone()).collect();
    assert_eq!((&found, &*outcome.errors), (expected, ""), "{:.300}", String::from_utf8_lossy(file.as_ref()));
    outcome
}

/// Checks the message for a file, and which keys it yields nevertheless.
#[track_caller]
fn check_refused(file: impl AsRef<[u8]>, options: &Options, message: &str, keys: &[&str]) {
    let outcome = imported(file, options);
    assert!(outcome.errors.contains(message) && outcome.keys() == keys, "{outcome:?}");
}

impl Outcome {
    fn keys(&self) -> Vec<&str> {
        self.documents.iter().map(|(key, _)| &**key).collect()
    }
}
