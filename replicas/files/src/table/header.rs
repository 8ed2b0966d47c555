//! Recognizes the separator and the header of a table from its first rows.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use super::escape::KEY_COLUMN;
use super::rows::{Dialect, Row};
use crate::error::listed;
use crate::input::{Pass, Source};
use crate::limits::{SAMPLE_BYTES_MAX, SAMPLE_ROWS_MAX, TITLE_ROWS_MAX};
use crate::scanner::is_line_end;
use crate::{Error, Options, RecordError, Separator};

pub(super) struct Header {
    pub(super) dialect: Dialect,
    /// `None` if the user names the columns of a table without a header.
    pub(super) row: Option<Row>,
    /// The line of the header, or else of the first row.
    pub(super) line: u64,
    /// The first line above the header that is not empty.
    pub(super) title: Option<Row>,
    /// The most common number of cells below the header, if several rows have it.
    pub(super) usual_width: Option<usize>,
}

/// The first rows, as one separator splits them.
struct Sample {
    separator: Separator,
    rows: Vec<Row>,
    /// The first line that cannot be split.
    damage: Option<Error>,
}

impl Header {
    pub(super) fn recognize(source: &mut Source<'_>, options: &Options) -> Result<Self, Error> {
        let (table, declared) = (&options.table, declared_separator(source)?);
        let line = table.header_line.unwrap_or(if declared.is_some() { 2 } else { 1 });
        let Sample { separator, rows, damage } = match table.separator.or(declared) {
            Some(separator) => Sample::take(source, separator, line, options)?,
            None => best_sample(source, line, options)?,
        };
        damage.map_or(Ok(()), Err)?;
        let at = match table.header_line {
            Some(line) if rows.first().is_none_or(|row| row.line != line) => return Err(Error::NoHeader { line }),
            Some(_) => Some(0),
            None if rows.is_empty() || !table.columns.is_empty() => None,
            None => Some(find_header(&rows, options)?),
        };
        let row = at.map(|at| rows[at].clone());
        if let Some(Row { line, invalid_in: Some(encoding), .. }) = row {
            return Err(Error::Broken { line, source: RecordError::Encoding(encoding) });
        }
        let later_cells = rows.get(at.unwrap_or(0)).map_or(&[][..], |row| &row.cells[1..]);
        let is_padded = !later_cells.is_empty() && later_cells.iter().all(|cell| cell.starts_with(' '));
        let (count, width) = usual_width(&rows[at.map_or(0, |at| at + 1)..]);
        Ok(Self {
            dialect: Dialect { separator, is_padded },
            line: row.as_ref().map_or(line, |row| row.line),
            row,
            title: at.filter(|at| *at > 0).map(|_| rows[0].clone()),
            usual_width: (count > 1).then_some(width),
        })
    }
}

/// Excel takes the separator from a first line such as `sep=;`.
fn declared_separator(source: &mut Source<'_>) -> Result<Option<Separator>, Error> {
    let mut text = source.text(Pass::Early)?;
    text.skip(|byte| byte == b'"')?;
    let end = text.find(0, |byte| is_line_end(byte) || byte == b'"')?;
    let line = String::from_utf8_lossy(&text.ahead()[..end]).to_lowercase();
    Ok(line.strip_prefix("sep=").and_then(|separator| separator.parse().ok()))
}

impl Sample {
    fn take(source: &mut Source<'_>, separator: Separator, line: u64, options: &Options) -> Result<Self, Error> {
        let (mut text, dialect) = (source.text(Pass::Early)?, Dialect { separator, is_padded: false });
        text.skip_to_line(line)?;
        let (mut sample, mut bytes) = (Self { separator, rows: Vec::new(), damage: None }, 0);
        while sample.rows.len() < SAMPLE_ROWS_MAX && bytes < SAMPLE_BYTES_MAX && sample.damage.is_none() {
            match dialect.next_row(&mut text) {
                Ok(Some(row)) if options.table.skipped_lines.contains(&row.line) => {}
                Ok(Some(row)) => {
                    bytes += row.bytes;
                    sample.rows.push(row);
                }
                Ok(None) => break,
                Err(error @ Error::Broken { .. }) => sample.damage = Some(error),
                Err(error) => return Err(error),
            }
        }
        Ok(sample)
    }

    /// Higher is better: it splits off the key column, it splits the first rows alike, into many cells.
    fn score(&self, options: &Options) -> (bool, bool, usize, usize) {
        let has_key = self.rows.iter().take(TITLE_ROWS_MAX).any(|row| names_key(row, options));
        let (count, width) = usual_width(&self.rows);
        (has_key, self.rows.first().is_some_and(|row| row.cells.len() == width) && count > 1, count, width)
    }
}

/// The number of rows with the most common number of cells above 1, and that number.
fn usual_width(rows: &[Row]) -> (usize, usize) {
    let mut counts = BTreeMap::new();
    for row in rows.iter().filter(|row| row.cells.len() > 1) {
        *counts.entry(row.cells.len()).or_insert(0) += 1;
    }
    counts.into_iter().map(|(width, count)| (count, width)).max().unwrap_or_default()
}

fn best_sample(source: &mut Source<'_>, line: u64, options: &Options) -> Result<Sample, Error> {
    let samples = Separator::USUAL.iter().map(|(separator, _)| Sample::take(source, *separator, line, options));
    let mut samples = samples.collect::<Result<Vec<_>, _>>()?;
    if let Some(export) = samples.iter().position(|sample| sample.rows.first().is_some_and(is_of_export)) {
        return Ok(samples.swap_remove(export));
    }
    samples.sort_by_cached_key(|sample| Reverse(sample.score(options)));
    let score @ (has_key, _, count, _) = samples[0].score(options);
    let is_table = has_key || options.format.is_some() || matches!(source.extension(), "csv" | "tsv");
    if count * 2 < samples[0].rows.len() && !is_table {
        return Err(Error::UnknownFormat);
    }
    if count > 0 && samples[1].score(options) == score {
        return Err(Error::UncertainSeparator(samples[0].separator, samples[1].separator));
    }
    Ok(samples.swap_remove(0))
}

pub(super) fn is_of_export(header: &Row) -> bool {
    header.cells[0] == KEY_COLUMN
}

fn names_key(row: &Row, options: &Options) -> bool {
    options.keys.field().is_some_and(|key| row.filled().any(|cell| cell.eq_ignore_ascii_case(key)))
}

/// Whether no cell is a number, a date or a time.
pub(super) fn has_only_words(row: &Row) -> bool {
    !row.filled().any(|cell| cell.contains(|c: char| c.is_ascii_digit()) && !cell.contains(char::is_alphabetic))
}

/// The index of the header among rows, of which there is at least one.
fn find_header(rows: &[Row], options: &Options) -> Result<usize, Error> {
    let filled: Vec<_> = rows.iter().map(|row| row.filled().count()).collect();
    let mut sorted = filled.clone();
    sorted.sort_unstable();
    let (usual, top) = (sorted[rows.len() / 2], 0..rows.len().min(TITLE_ROWS_MAX));
    let uncertain = |at: usize| Err(Error::UncertainHeader { line: rows[at].line, cells: listed(rows[at].filled()) });
    let is_above_values = |at: usize| rows.get(at + 1).is_some_and(|row| !has_only_words(row));
    if is_of_export(&rows[0]) {
        return Ok(0);
    }
    // A row of details or of data may also have the name of the key column as a value.
    let can_be_header = |at: usize| match has_only_words(&rows[at]) {
        true => rows[at].is_after_empty_row || filled[..at].iter().all(|above| *above < filled[at]),
        false => filled[..at].iter().all(|above| above * 2 < filled[at]),
    };
    let naming = top.clone().filter(|at| names_key(&rows[*at], options) && can_be_header(*at));
    if let Some(at) = naming.min_by_key(|at| Reverse(filled[*at])) {
        return Ok(at);
    }
    // A block of details, an empty row, and the table.
    for at in top.clone().skip(1).filter(|at| rows[*at].is_after_empty_row && has_only_words(&rows[*at])) {
        let widest_above = filled[..at].iter().copied().max().unwrap_or_default();
        if filled[at] > widest_above && filled[at] >= usual && (widest_above == 1 || is_above_values(at)) {
            return Ok(at);
        }
        if filled[at] == widest_above && widest_above > 1 && is_above_values(at) && rows[at].cells != rows[0].cells {
            return uncertain(at);
        }
    }
    // A column of row numbers often has no name.
    let is_wide = |at: &usize| filled[*at] + usize::from(rows[*at].cells[0].is_empty() && filled[*at] > 1) >= usual;
    let Some(mut at) = top.into_iter().find(is_wide) else { return uncertain(0) };
    // So may other columns. Then the first wide row has values already.
    if at > 0 && !has_only_words(&rows[at]) && (filled[at - 1] > 1 || rows[at - 1].cells[0].is_empty()) {
        at -= 1;
    }
    let is_title = |above: usize| rows[above].cells[0].starts_with('#') || (filled[above] == 1 && usual > 2);
    let is_below_title = (0..at).all(is_title) || rows[at].is_after_empty_row || is_above_values(at);
    if has_only_words(&rows[at]) && is_below_title { Ok(at) } else { uncertain(at) }
}
