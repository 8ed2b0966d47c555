//! Tells JSON from tables, and both from the formats that are not read. The content counts more than the file's name.

use crate::input::{Pass, Source};
use crate::limits::{READ_BYTES, SAMPLE_ROWS_MAX};
use crate::scanner::is_line_end;
use crate::table::KEY_COLUMN;
use crate::{Error, Format};

const SAVE: &str = "save it as CSV";
const EXPORT: &str = "export its data as CSV or JSON";
const UNPACK: &str = "unpack it first; only gzip is unpacked by the import";

/// The offset and the bytes by which a binary format is known, its name, and advice.
const SIGNATURES: [(usize, &[u8], &str, &str); 15] = [
    (0, b"PK\x03\x04", "a workbook or a ZIP archive", "save it as CSV, or unpack it"),
    (0, b"\xd0\xcf\x11\xe0", "an Excel workbook", SAVE),
    (0, b"%PDF-", "a PDF file", EXPORT),
    (0, b"PAR1\x15", "a Parquet file", EXPORT),
    (0, b"SQLite format 3\0", "an SQLite database", EXPORT),
    (0, b"{\\rtf", "rich text", "save it as plain text"),
    (0, b"\x6d\xe2\x99\x81", "an archive of mongodump", "use mongoexport"),
    (0, b"\x28\xb5\x2f\xfd", "compressed with zstd", UNPACK),
    (0, b"\xfd7zXZ", "compressed with xz", UNPACK),
    (0, b"7z\xbc\xaf", "a 7z archive", UNPACK),
    (0, b"\x1f\x8b", "compressed twice", "unpack it once"),
    (4, b"1AY&SY", "compressed with bzip2", UNPACK),
    (256, b"\0ustar", "a tar archive", UNPACK),
    (0, b"\xff\xfe\0\0", "text in UTF-32", "save it as UTF-8"),
    (0, b"\0\0\xfe\xff", "text in UTF-32", "save it as UTF-8"),
];

/// Reads no further than the first line if the text begins like JSON.
pub(crate) fn recognize(source: &mut Source<'_>, given: Option<Format>) -> Result<Format, Error> {
    let mut text = source.text(Pass::Early)?;
    let first = text.skip_space()?;
    let second = text.find(1, |byte| !byte.is_ascii_whitespace())?;
    if let (Some(b'{'), Some(b'"' | b'}')) | (Some(b'['), Some(b'{' | b'[' | b']' | b'"')) = (first, text.peek(second)?)
    {
        return Ok(given.unwrap_or(Format::Json));
    }
    text.peek(READ_BYTES)?;
    let sample = text.ahead()[..text.ahead().len().min(READ_BYTES)].to_vec();
    drop(text);
    let head = source.head(512)?;
    for (offset, signature, kind, advice) in SIGNATURES {
        if head.get(offset..).is_some_and(|rest| rest.starts_with(signature)) {
            return Err(Error::OtherFormat { kind, advice });
        }
    }
    given.map_or_else(|| of_text(&sample, source.extension()), Ok)
}

fn of_text(sample: &[u8], extension: &str) -> Result<Format, Error> {
    let lines = sample.split(|byte| is_line_end(*byte)).filter(|line| !line.is_empty());
    let lines: Vec<_> = lines.take(SAMPLE_ROWS_MAX).collect();
    let begins = |starts: &[&str]| starts.iter().any(|start| sample.starts_with(start.as_bytes()));
    let is_rule =
        |line: &&[u8]| line.len() > 4 && line.contains(&b'-') && line.iter().all(|byte| b"-+|: ".contains(byte));
    let controls = sample.iter().filter(|byte| matches!(byte, 0..=8 | 14..=25)).count();
    // A quote in a cell is doubled.
    let objects = lines.iter().filter(|line| matches!(line, [b'{', b'"', next, ..] if *next != b'"')).count();
    let (kind, advice) = match extension {
        _ if begins(&[KEY_COLUMN]) => return Ok(Format::Csv),
        // Such as a log message above JSON lines.
        _ if objects > 0 && objects * 2 >= lines.len() => return Ok(Format::Json),
        "bson" => ("a file of mongodump", "convert it with bsondump, or use mongoexport"),
        _ if controls > 3 && controls * 25 > sample.len() => ("not text", EXPORT),
        _ if begins(&["```"]) => ("in a code fence of Markdown", "remove the lines with ```"),
        _ if begins(&["<"]) && lines[0].trim_ascii_end().ends_with(b">") && !lines[0].contains(&b',') => {
            ("XML or HTML", SAVE)
        }
        _ if begins(&["<?xml", "<!", "<html", "<table"]) => ("XML or HTML", SAVE),
        "csv" | "tsv" => return Ok(Format::Csv),
        "sql" => ("an SQL dump", EXPORT),
        "yaml" | "yml" | "toml" => ("YAML or TOML", "convert it to JSON"),
        "json" | "ndjson" | "jsonl" => return Ok(Format::Json),
        _ if begins(&["{", "[", "//", "/*"]) => return Ok(Format::Json),
        _ if lines.iter().take(2).any(is_rule) => ("a table that is drawn with lines", EXPORT),
        _ => return Ok(Format::Csv),
    };
    Err(Error::OtherFormat { kind, advice })
}
