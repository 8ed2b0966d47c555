//! Writes documents as a table from which the import gets the same documents.
//!
//! The header needs the fields of all documents, so these wait in a temporary file. A name in the header has a type, as in
//! `floor:text`, only if the import would choose another one.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};

use serde_json::Value;
use tempfile::SpooledTempFile;

use super::columns::is_json;
use super::escape::{KEY_COLUMN, escape, guarded};
use super::types::{Profile, readings};
use crate::error::of_temporary_file;
use crate::limits::{COLUMNS_MAX, READ_BYTES, RECORD_BYTES_MAX, SPOOL_MEMORY_BYTES_MAX};
use crate::{ColumnType, DecimalMark, Document};

/// Collects documents, and writes them as CSV in which no cell is a formula.
pub struct CsvWriter {
    documents: BufWriter<SpooledTempFile>,
    columns: BTreeMap<String, (ColumnType, Profile)>,
    header_bytes: usize,
}

impl Default for CsvWriter {
    fn default() -> Self {
        let documents = BufWriter::new(SpooledTempFile::new(SPOOL_MEMORY_BYTES_MAX));
        Self { documents, columns: BTreeMap::new(), header_bytes: 0 }
    }
}

impl CsvWriter {
    /// Adds the next row.
    ///
    /// # Errors
    /// If the table gets too many columns, or the temporary file cannot be written.
    pub fn add(&mut self, key: &str, document: &Document) -> io::Result<()> {
        for (name, value) in document {
            let own = match value {
                Value::String(_) => ColumnType::Text,
                Value::Number(_) => ColumnType::Number,
                Value::Bool(_) => ColumnType::Boolean,
                Value::Null | Value::Array(_) | Value::Object(_) => ColumnType::Json,
            };
            let (kind, profile) = self.columns.entry(name.clone()).or_insert_with(|| {
                self.header_bytes += name.len();
                (own, Profile::default())
            });
            if *kind != own {
                *kind = ColumnType::Json;
            } else if own != ColumnType::Json {
                let cell = cell(value, own);
                profile.add(0, cell.trim(), readings(cell.trim()));
            }
        }
        if self.columns.len() >= COLUMNS_MAX || self.header_bytes > RECORD_BYTES_MAX / 4 {
            return Err(io::Error::other(
                "the documents have too many different fields for a table: export them as JSON",
            ));
        }
        let written = serde_json::to_writer(&mut self.documents, &(key, document)).map_err(io::Error::from);
        written.and_then(|()| self.documents.write_all(b"\n")).map_err(of_temporary_file)
    }

    /// Passes the table to `write`, in parts of whole rows.
    ///
    /// # Errors
    /// Those of `write`, and if the temporary file cannot be read.
    pub fn finish(mut self, write: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        // Without a byte order mark, Excel assumes a code page.
        let mut text = "\u{feff}".to_owned();
        let headings = self.columns.iter().map(|(name, (kind, profile))| {
            let is_evident = profile.choose(name, Some(DecimalMark::Point)).0 == *kind && !name.contains(':');
            if is_evident { escape(name) } else { format!("{}:{}", escape(name), kind.name()) }
        });
        push_row(&mut text, KEY_COLUMN.to_owned(), headings);
        self.documents.rewind().map_err(of_temporary_file)?;
        for line in BufReader::new(self.documents.get_mut()).lines() {
            let (key, document): (String, Document) = serde_json::from_str(&line?)?;
            let cells = self.columns.iter().map(|(name, (kind, _))| Some(cell(document.get(name)?, *kind)));
            // The row must not look like a repeated header.
            let key = if key.trim() == KEY_COLUMN { guarded(escape(&key)) } else { escape(&key) };
            push_row(&mut text, key, cells.map(Option::unwrap_or_default));
            if text.len() >= READ_BYTES {
                write(text.as_bytes())?;
                text.clear();
            }
        }
        write(text.as_bytes())
    }
}

fn cell(value: &Value, kind: ColumnType) -> String {
    match value {
        Value::String(text) if kind == ColumnType::Json && is_json(text) => guarded(escape(text)),
        Value::String(text) => escape(text),
        Value::Number(number) => number.to_string(),
        _ => escape(&value.to_string()),
    }
}

fn push_row(text: &mut String, key: String, cells: impl Iterator<Item = String>) {
    for cell in [key].into_iter().chain(cells) {
        if cell.contains([',', ';', '\t', '"', '\r', '\n']) {
            text.extend(["\"", &cell.replace('"', "\"\""), "\""]);
        } else {
            text.push_str(&cell);
        }
        text.push(',');
    }
    text.pop();
    text.push_str("\r\n");
}
