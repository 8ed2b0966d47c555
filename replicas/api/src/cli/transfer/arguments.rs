//! The options that say how a file is read.

use std::collections::BTreeMap;

use clap::Args;
use jiff::tz::TimeZone;
use skerry_files::{ColumnType, DecimalMark, Encoding, Format, Keys, Options, Separator, TableOptions};

use super::dates::{DateColumns, check_spelling};

const TABLES: &str = "Options for tables";

#[derive(Debug, Clone, Args)]
pub(super) struct FileArguments {
    /// The field or column that has the keys. An export of Skerry or CouchDB needs none
    #[arg(long, value_name = "NAME")]
    key_field: Option<String>,
    /// Number the documents in the order of the file. Their keys begin with NAME [default: a digest of the file, so
    /// that the same file gets the same keys again, and another file gets other keys]
    #[arg(long, value_name = "NAME", require_equals = true, conflicts_with = "key_field")]
    generate_keys: Option<Option<String>>,
    /// Put this text before each key
    #[arg(long, value_name = "TEXT")]
    pub(super) key_prefix: Option<String>,
    /// csv (with any separator), json, or ndjson (each object is a document as it is) [default: recognized]
    #[arg(long)]
    format: Option<Format>,
    /// Encoding of a file without a byte order mark, such as windows-1252 [default: recognized]
    #[arg(long, value_name = "NAME")]
    encoding: Option<Encoding>,
    /// The field of a JSON object that has the list of documents, such as data.items [default: recognized]
    #[arg(long, value_name = "PATH")]
    list: Option<String>,
    /// comma, semicolon, tab, pipe, or a character [default: recognized]
    #[arg(long, help_heading = TABLES)]
    separator: Option<Separator>,
    /// The decimal mark: point or comma [default: recognized]
    #[arg(long, value_name = "MARK", help_heading = TABLES)]
    decimal: Option<DecimalMark>,
    /// The line with the names of the columns [default: recognized]
    #[arg(long, value_name = "N", help_heading = TABLES)]
    header_line: Option<u64>,
    /// Names for a table without a header, separated by commas. With --header-line they replace the header
    #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = TABLES)]
    columns: Vec<String>,
    /// The type of a column: text, number, boolean or json. Repeat the option for more [default: recognized]
    #[arg(long = "type", value_name = "COLUMN=TYPE", value_parser = typed_column, help_heading = TABLES)]
    types: Vec<(String, ColumnType)>,
    /// A column of dates and their spelling, such as sold=%d.%m.%Y or 'at=%m/%d/%y %H:%M'. Repeat the option for more
    #[arg(long = "date", value_name = "COLUMN=SPELLING", value_parser = date_column, help_heading = TABLES)]
    dates: Vec<(String, String)>,
    /// The zone of those dates, such as Europe/Berlin or UTC. They become times in UTC
    #[arg(long, value_name = "NAME", value_parser = skerry_query::time_zone, requires = "dates", help_heading = TABLES)]
    time_zone: Option<TimeZone>,
    /// A text that counts as an empty cell, such as n/a. Repeat the option for more
    #[arg(long, value_name = "TEXT", help_heading = TABLES)]
    missing: Vec<String>,
    /// Leave out the rows in these lines, separated by commas
    #[arg(long, value_name = "N", value_delimiter = ',', help_heading = TABLES)]
    skip_line: Vec<u64>,
    /// Also import rows that look like totals, units, footnotes or a repeated header
    #[arg(long, help_heading = TABLES)]
    all_rows: bool,
}

fn typed_column(text: &str) -> Result<(String, ColumnType), &'static str> {
    let (name, kind) = text.rsplit_once('=').ok_or("write the column and its type, such as floor=text")?;
    Ok((name.to_owned(), kind.parse()?))
}

fn date_column(text: &str) -> Result<(String, String), String> {
    let parts = text.rsplit_once('=').filter(|(_, spelling)| spelling.contains('%'));
    let (name, spelling) = parts.ok_or("write the column and its spelling, such as sold=%d.%m.%Y")?;
    check_spelling(spelling)?;
    Ok((name.to_owned(), spelling.to_owned()))
}

impl FileArguments {
    pub(super) fn dates(&self) -> DateColumns {
        DateColumns { spellings: self.dates.clone(), zone: self.time_zone.clone() }
    }

    pub(super) fn options(self, field_types: BTreeMap<String, ColumnType>) -> Options {
        let Self {
            format, encoding, list, separator, decimal, header_line, columns, mut types, missing, all_rows, ..
        } = self;
        let keys = self.key_field.map(Keys::Field).or(self.generate_keys.map(Keys::Generated)).unwrap_or_default();
        types.extend(self.dates.into_iter().map(|(name, _)| (name, ColumnType::Text)));
        let skipped_lines = self.skip_line;
        let table = TableOptions { separator, decimal, header_line, columns, types, missing, skipped_lines, all_rows };
        Options { keys, key_prefix: self.key_prefix.unwrap_or_default(), format, encoding, list, field_types, table }
    }
}
