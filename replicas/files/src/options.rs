//! The choices of the user. Each `None` is recognized from the file.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use crate::Encoding;

/// How a file is read.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The source of the keys.
    pub keys: Keys,
    /// Text before each key.
    pub key_prefix: String,
    /// Overrides the recognized format.
    pub format: Option<Format>,
    /// The encoding of a file without a byte order mark.
    pub encoding: Option<Encoding>,
    /// The field with the list of documents in each JSON object, such as `data.items`.
    pub list: Option<String>,
    /// The types that the collection expects. They apply to the columns of a table that get none from an option or an export.
    pub field_types: BTreeMap<String, ColumnType>,
    /// Options that only tables have.
    pub table: TableOptions,
}

/// How a table is read. Lines count from 1.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TableOptions {
    /// Overrides the recognized separator.
    pub separator: Option<Separator>,
    /// Overrides the recognized decimal mark.
    pub decimal: Option<DecimalMark>,
    /// The line with the names of the columns.
    pub header_line: Option<u64>,
    /// The names of the columns. Unless `header_line` is set, the table then has no header.
    pub columns: Vec<String>,
    /// Overrides the types of the named columns.
    pub types: Vec<(String, ColumnType)>,
    /// Texts that count as an empty cell.
    pub missing: Vec<String>,
    /// Lines whose rows are left out.
    pub skipped_lines: Vec<u64>,
    /// Whether rows that look like totals, units, footnotes or a repeated header are data.
    pub all_rows: bool,
}

/// Where the keys of the documents come from.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Keys {
    /// The file is an export of Skerry or CouchDB, which has the key beside each document.
    #[default]
    Exported,
    /// A field or column.
    Field(String),
    /// A name and the number of the record. Without a name, the digest of the file is the name.
    Generated(Option<String>),
}

impl Keys {
    pub(crate) fn field(&self) -> Option<&str> {
        if let Self::Field(name) = self { Some(name) } else { None }
    }
}

/// The format of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A table, with any separator.
    Csv,
    /// JSON in any layout.
    Json,
    /// JSON objects, one after another. None is a wrapper, and the forms of other databases are not converted.
    Ndjson,
}

impl FromStr for Format {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "csv" | "tsv" => Ok(Self::Csv),
            "json" => Ok(Self::Json),
            "ndjson" | "jsonl" => Ok(Self::Ndjson),
            _ => Err("the formats are csv, json and ndjson"),
        }
    }
}

/// The ASCII character between the cells of a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Separator(pub(crate) u8);

impl Separator {
    pub(crate) const COMMA: Self = Self(b',');
    pub(crate) const TAB: Self = Self(b'\t');
    pub(crate) const USUAL: [(Self, &str); 4] =
        [(Self::COMMA, "comma"), (Self(b';'), "semicolon"), (Self::TAB, "tab"), (Self(b'|'), "pipe")];
}

impl FromStr for Separator {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match (Self::USUAL.iter().find(|(_, name)| *name == text), text.as_bytes()) {
            (Some((separator, _)), _) => Ok(*separator),
            (None, br"\t") => Ok(Self::TAB),
            (None, [byte]) if !b"\"\r\n".contains(byte) => Ok(Self(*byte)),
            _ => Err("give comma, semicolon, tab, pipe, or one ASCII character"),
        }
    }
}

impl fmt::Display for Separator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match Self::USUAL.iter().find(|(separator, _)| separator == self) {
            Some((_, name)) => f.write_str(name),
            None => write!(f, "{:?}", char::from(self.0)),
        }
    }
}

/// The mark before the fraction of a number. The other mark may group thousands.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DecimalMark {
    /// `1,234.5`
    Point,
    /// `1.234,5`
    Comma,
}

impl FromStr for DecimalMark {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "point" | "." => Ok(Self::Point),
            "comma" | "," => Ok(Self::Comma),
            _ => Err("give point or comma"),
        }
    }
}

/// The type of all values in a column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ColumnType {
    /// Each cell as it is.
    Text,
    /// Integers and fractions.
    Number,
    /// `true` and `false`, in any case.
    Boolean,
    /// Any JSON value. A text needs no quotes.
    Json,
}

impl ColumnType {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Number => "number",
            Self::Boolean => "boolean",
            Self::Json => "json",
        }
    }
}

impl FromStr for ColumnType {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut all = [Self::Text, Self::Number, Self::Boolean, Self::Json].into_iter();
        all.find(|kind| kind.name() == text).ok_or("the types are text, number, boolean and json")
    }
}
