//! Reads tables. The first rows show the separator and the header. One pass over all rows then checks the quotes, finds
//! the totals, and chooses the types of the columns.

mod columns;
mod escape;
mod existing;
mod header;
mod rows;
mod totals;
mod types;
pub(crate) mod writer;

use std::collections::BTreeSet;

use serde_json::Value;
use skerry_model::document;

use self::columns::Column;
pub(crate) use self::escape::KEY_COLUMN;
use self::existing::FieldType;
pub use self::existing::{ExistingFields, spelling_among};
use self::header::Header;
use self::rows::Row;
use self::totals::{RowKind, Totals};
use self::types::Profile;
use crate::error::{listed, shown};
use crate::input::{Pass, Source};
use crate::limits::TOTALS_MAX;
use crate::number::is_shortened;
use crate::read::{Content, Emitter, Loss, Reader};
use crate::scanner::Scanner;
use crate::{ColumnType, DecimalMark, Document, Error, Event, Keys, Options, RecordError, Separator, TableOptions};

const SHORTENED: &str =
    "of a code: a spreadsheet has dropped its last digits. Export the column as text, or accept the cell with --type";

pub(crate) struct TableReader<'a> {
    options: &'a TableOptions,
    header: Header,
    columns: Vec<Column>,
    /// `None` if the keys are generated.
    key_column: Option<usize>,
    /// 1 if the first column has only the keys.
    first_field: usize,
    /// Whether [`writer::CsvWriter`] has written the table.
    is_export: bool,
    /// Whether the cells of a column without a given type stay texts.
    defers_types: bool,
    total_lines: BTreeSet<u64>,
    /// The columns that have values, with their types.
    summary: Vec<String>,
    warnings: Vec<String>,
}

impl<'a> TableReader<'a> {
    pub(crate) fn recognize(
        source: &mut Source<'_>,
        all: &'a Options,
        existing: &ExistingFields,
    ) -> Result<Self, Error> {
        let (header, options) = (Header::recognize(source, all)?, &all.table);
        let is_export = header.row.as_ref().is_some_and(header::is_of_export);
        let first_field = usize::from(is_export && all.keys == Keys::Exported);
        let headings = header.row.as_ref().filter(|_| options.columns.is_empty());
        let mut columns = columns::named(headings.map_or(&options.columns, |row| &row.cells), is_export, first_field);
        for (name, kind) in &options.types {
            let at = columns::find(&columns, name, "--type")?;
            columns[at].kind = Some(*kind);
        }
        let key_column = match &all.keys {
            Keys::Generated(_) => None,
            Keys::Exported if is_export => Some(0),
            Keys::Exported => return Err(Error::NoKeyColumn { columns: columns::names(&columns) }),
            Keys::Field(name) if columns.iter().filter(|column| column.heading == *name).count() > 1 => {
                return Err(Error::RepeatedKeyColumn { name: name.clone() });
            }
            Keys::Field(name) => Some(columns::find(&columns, name, "--key-field")?),
        };
        for (at, column) in columns.iter_mut().enumerate().filter(|_| !is_export) {
            let is_typed = options.types.iter().any(|(name, _)| name.eq_ignore_ascii_case(&column.name));
            column.has_codes = !is_typed && (key_column == Some(at) || types::names_codes(&column.name));
        }
        let mut warnings = Vec::new();
        if !is_export {
            warnings =
                columns::adopt_names(&mut columns, &Vec::from_iter(existing.names().chain(all.field_types.keys())));
            for column in &mut columns {
                column.kind = column.kind.or(all.field_types.get(&column.name).copied());
                column.is_given = column.kind.is_some();
                let known = existing.type_of(&column.name);
                column.existing = known.filter(|_| !column.is_given);
                if let Some((given, known)) = column.kind.zip(known.map(FieldType::column_type))
                    && ![known, ColumnType::Json].contains(&given)
                {
                    let name = shown(&column.name);
                    warnings.push(format!(
                        "the field {name} changes its type from {} to {}",
                        known.name(),
                        given.name()
                    ));
                }
            }
        }
        warnings.extend(header.title.iter().map(|title| {
            format!("skipped the title above the header in line {}: {}", header.line, listed(title.filled()))
        }));
        let mut table = Self {
            options,
            header,
            columns,
            key_column,
            first_field,
            is_export,
            defers_types: existing.is_for_patches(),
            total_lines: BTreeSet::new(),
            summary: Vec::new(),
            warnings,
        };
        let profiles = table.survey(source.text(Pass::Early)?)?;
        table.choose_types(&profiles);
        existing.defer(table.columns.iter().filter(|column| !column.is_given).cloned());
        Ok(table)
    }

    /// The next row below the header that the user has not left out.
    fn next_row(&self, text: &mut Scanner<'_>) -> Result<Option<Row>, Error> {
        text.skip_to_line(self.header.line)?;
        while let Some(row) = self.header.dialect.next_row(text)? {
            let is_header = self.header.row.is_some() && row.line == self.header.line;
            if !is_header && !self.options.skipped_lines.contains(&row.line) {
                return Ok(Some(row));
            }
        }
        Ok(None)
    }

    fn is_empty(&self, cell: &str) -> bool {
        let cell = cell.trim();
        cell.is_empty() || self.options.missing.iter().any(|missing| missing == cell)
    }

    /// Joined files repeat their header.
    fn is_header(&self, row: &Row) -> bool {
        !self.options.all_rows && self.header.row.as_ref().is_some_and(|header| header.filled().eq(row.filled()))
    }

    /// Whether a row has the header's names in another order, or follows an empty row with words below numbers.
    fn begins_table(&self, row: &Row, profiles: &[Profile]) -> bool {
        let is_heading = |cell: &str| self.columns.iter().any(|column| column.heading == cell);
        let mut cells = profiles.iter().zip(&row.cells);
        let ends_numbers = row.is_after_empty_row
            && header::has_only_words(row)
            && cells.any(|(profile, cell)| profile.has_only_numbers() && !self.is_empty(cell));
        (ends_numbers || row.filled().all(is_heading)) && row.filled().collect::<BTreeSet<_>>().len() > 1
    }

    /// Checks all that does not depend on the types.
    fn check(&self, row: &Row) -> Result<(), RecordError> {
        row.invalid_in.map_or(Ok(()), |encoding| Err(RecordError::Encoding(encoding)))?;
        let (found, expected) = (row.cells.len(), self.columns.len());
        // One row with an extra empty cell may have shifted cells. If it is usual, rows just end with a separator.
        let fits = match row.cells.get(expected..) {
            Some([]) => true,
            Some(extra) => self.header.usual_width == Some(found) && extra.iter().all(|cell| cell.trim().is_empty()),
            None => self.columns[found..].iter().all(|column| column.heading.is_empty()),
        };
        let damaged =
            self.columns.iter().zip(&row.cells).find(|(column, cell)| column.has_codes && is_shortened(cell.trim()));
        match self.key_column {
            _ if !fits => Err(RecordError::Width { found, expected }),
            _ if let Some((column, cell)) = damaged => {
                Err(RecordError::Cell { column: shown(&column.name), cell: shown(cell), expected: SHORTENED })
            }
            Some(at) if row.cells.get(at).is_none_or(|cell| self.is_empty(cell)) => {
                Err(RecordError::EmptyKey { column: shown(&self.columns[at].name) })
            }
            _ => Ok(()),
        }
    }

    /// Finds the totals, and summarizes the cells of the other rows.
    fn survey(&mut self, mut text: Scanner<'_>) -> Result<Vec<Profile>, Error> {
        let (mut profiles, mut totals) =
            (vec![Profile::default(); self.columns.len()], Totals::new(self.columns.len()));
        let (mut first, mut suspect, mut hiding_line) = (None, None, None);
        let has_only_data = self.options.all_rows || self.is_export;
        while let Some(row) = self.next_row(&mut text)? {
            if self.is_header(&row) {
                continue;
            }
            if !has_only_data && self.begins_table(&row, &profiles) {
                return Err(Error::SecondTable { line: row.line });
            }
            let values: Vec<_> = row.cells.iter().map(|cell| types::readings(cell.trim())).collect();
            match if has_only_data { RowKind::Data } else { totals.add(&row, &values) } {
                RowKind::Total if self.total_lines.len() == TOTALS_MAX => return Err(Error::TooManyTotals),
                RowKind::Total => {
                    self.total_lines.insert(row.line);
                    continue;
                }
                _ if self.check(&row).is_err() => continue,
                RowKind::Suspect(kind) => suspect = suspect.or(Some(Error::UncertainRow { line: row.line, kind })),
                // A footnote may have several lines.
                RowKind::Data => suspect = suspect.filter(|_| row.filled().count() == 1),
            }
            for ((profile, cell), value) in profiles.iter_mut().zip(&row.cells).zip(values) {
                if !self.is_empty(cell) {
                    profile.add(row.line, cell.trim(), value);
                }
            }
            hiding_line = hiding_line.or((row.may_hide_rows && !self.is_export).then_some(row.line));
            first.get_or_insert(row);
        }
        if let Some(Row { line, .. }) = first.filter(|row| !has_only_data && header::has_only_words(row))
            && profiles.iter().filter(|profile| profile.has_text_only_in(line)).count() > 1
        {
            return Err(Error::UncertainRow { line, kind: "a row of units or a second header" });
        }
        self.warnings.extend(hiding_line.map(|line| {
            format!(
                "line {line}: a cell in quotes has several lines that look like rows: check that its quote is meant"
            )
        }));
        suspect.map_or(Ok(profiles), Err)
    }

    fn choose_types(&mut self, profiles: &[Profile]) {
        let has_commas = self.header.dialect.separator == Separator::COMMA;
        let is_used = |mark| profiles.iter().any(|profile| profile.mark() == Some(mark));
        let of_table = match types::MARKS.map(is_used) {
            [true, false] => Some(DecimalMark::Point),
            [false, true] => Some(DecimalMark::Comma),
            _ => None,
        };
        let given = self.options.decimal.or((self.is_export && has_commas).then_some(DecimalMark::Point));
        for (column, profile) in self.columns.iter_mut().zip(profiles).skip(self.first_field) {
            column.mark = given.or(match profile.mark().or(of_table) {
                // Between commas, "1,2" may be a list.
                Some(DecimalMark::Comma) if has_commas => None,
                None if has_commas && !profile.has_comma => Some(DecimalMark::Point),
                mark => mark,
            });
            let kind = *column.kind.get_or_insert_with(|| {
                let (kind, warning) = profile.choose(&column.name, column.mark);
                let Some(existing) = column.existing.map(FieldType::column_type) else {
                    self.warnings.extend(warning.filter(|_| !self.is_export));
                    return kind;
                };
                if existing == ColumnType::Text && kind != existing {
                    let name = shown(&column.name);
                    self.warnings
                        .push(format!("the column {name} stays text, as in the collection; --type changes that"));
                }
                existing
            });
            if !profile.is_empty() {
                let has_comma =
                    kind == ColumnType::Number && column.mark == Some(DecimalMark::Comma) && profile.has_comma;
                let mark = if has_comma { " with a decimal comma" } else { "" };
                self.summary.push(format!("{} ({}{mark})", column.name, kind.name()));
                let is_path =
                    column.name.split_once('.').is_some_and(|(_, inner)| inner.starts_with(char::is_alphanumeric))
                        && !column.name.contains(' ');
                if is_path && !self.is_export {
                    self.warnings.push(format!(
                        "the column {} becomes one field with a dot in its name, and no nested field",
                        shown(&column.name)
                    ));
                }
                if column.is_numbered {
                    self.warnings
                        .push(format!("a column with an empty or repeated name becomes {}", shown(&column.name)));
                }
            }
        }
    }

    fn content(&self, row: Row) -> Content {
        self.check(&row)?;
        let key = self.key_column.map(|at| &row.cells[at]);
        let key = key.map(|cell| {
            if self.is_export {
                escape::unescape(cell)
            } else {
                columns::object_id(cell).unwrap_or(cell.trim()).to_owned()
            }
        });
        let mut fields = Document::new();
        for (column, cell) in self.columns.iter().zip(row.cells).skip(self.first_field) {
            if !self.is_empty(&cell) {
                let value = match column.is_given {
                    true => column.value(cell, self.is_export)?,
                    false if self.defers_types => cell.into(),
                    false => column.value_like(cell, column.existing)?,
                };
                fields.insert(column.name.clone(), value);
            }
        }
        Ok((key, document::check(Value::Object(fields))?))
    }
}

impl Reader for TableReader<'_> {
    fn describe(&self) -> (String, Vec<Event>) {
        let columns = match self.summary.is_empty() {
            true => Event::Warning("the table has no values below its header".to_owned()),
            false => Event::Note(format!("columns: {}", self.summary.join(", "))),
        };
        let details = [columns].into_iter().chain(self.warnings.iter().cloned().map(Event::Warning));
        (format!("a table, separated by {}", self.header.dialect.separator), details.collect())
    }

    fn read(&self, mut text: Scanner<'_>, emitter: &mut Emitter<'_>) -> Result<(), Error> {
        let names_bytes: usize = self.columns.iter().map(|column| column.name.len() + r#""":"""#.len()).sum();
        while let Some(row) = self.next_row(&mut text)? {
            if self.total_lines.contains(&row.line) {
                emitter.skip(row.line, "a totals row; --all-rows imports it")?;
            } else if self.is_header(&row) {
                emitter.skip(row.line, "a repeated header")?;
            } else {
                if let Some(number) =
                    self.columns.iter().zip(&row.cells).find_map(|(column, cell)| column.rounded(cell))
                {
                    emitter.warn(row.line, &Loss::DigitsOf(&shown(number)))?;
                }
                emitter.record(row.line, row.bytes + names_bytes, self.content(row))?;
            }
        }
        Ok(())
    }
}
