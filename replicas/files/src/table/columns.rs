//! The columns of a table: their names, and the values of their cells.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;
use skerry_model::document;

use super::escape::{GUARD, unescape};
use super::existing::{FieldType, spelling_among};
use super::types::{MARKS, any_boolean};
use crate::error::{listed, shown};
use crate::limits::INTEGER_DIGITS_MAX;
use crate::number::Numeral;
use crate::{ColumnType, DecimalMark, Error, RecordError};

#[derive(Clone)]
pub(super) struct Column {
    /// The name in the header, which may be empty or repeated.
    pub(super) heading: String,
    /// The name of the field.
    pub(super) name: String,
    /// `None` until it is given or chosen.
    pub(super) kind: Option<ColumnType>,
    /// `None` if it is uncertain.
    pub(super) mark: Option<DecimalMark>,
    /// Whether a cell like `4.00638E+12` is a damaged code.
    pub(super) has_codes: bool,
    /// Whether its heading is empty or repeated, so that its name has a number.
    pub(super) is_numbered: bool,
    /// Whether an option, a schema or an export has given the type.
    pub(super) is_given: bool,
    /// The type that the documents of the collection have there, unless one is given.
    pub(super) existing: Option<FieldType>,
}

/// Gives each column from `first_field` on a name of its own.
pub(super) fn named(headings: &[String], is_export: bool, first_field: usize) -> Vec<Column> {
    let column = |heading: &String| {
        let typed = heading.rsplit_once(':').and_then(|(name, kind)| Some((name, kind.parse().ok()?)));
        let (heading, kind) = match typed {
            _ if !is_export => (heading.trim().to_owned(), None),
            Some((name, kind)) => (unescape(name), Some(kind)),
            None => (unescape(heading), None),
        };
        Column {
            name: heading.clone(),
            heading,
            kind,
            mark: None,
            has_codes: false,
            is_numbered: false,
            is_given: is_export,
            existing: None,
        }
    };
    let mut columns: Vec<_> = headings.iter().map(column).collect();
    let mut taken: BTreeSet<_> = columns.iter().map(|column| column.name.clone()).collect();
    let mut uses = BTreeMap::<_, usize>::new();
    for (at, column) in columns.iter_mut().enumerate().skip(first_field) {
        let count = uses.entry(column.heading.clone()).or_default();
        *count += 1;
        column.name = match *count {
            _ if headings[at].trim().is_empty() => format!("column_{}", at + 1),
            1 => continue,
            count => format!("{}_{count}", column.heading),
        };
        column.is_numbered = true;
        while !taken.insert(column.name.clone()) {
            column.name.push('_');
        }
    }
    columns
}

/// Gives columns the names of the known fields that they mean. Returns a sentence about each.
pub(super) fn adopt_names(columns: &mut [Column], known: &[&String]) -> Vec<String> {
    let mut taken: BTreeSet<_> = columns.iter().map(|column| column.name.clone()).collect();
    let adopt = |column: &mut Column| {
        let name = spelling_among(&column.name, known.iter().copied()).filter(|name| taken.insert((*name).clone()))?;
        let sentence = format!(
            "the column {} is read as the field {}, which the collection has",
            shown(&column.name),
            shown(name)
        );
        column.name.clone_from(name);
        Some(sentence)
    };
    columns.iter_mut().filter_map(adopt).collect()
}

/// The index of the column that an option names, perhaps in another case.
pub(super) fn find(columns: &[Column], name: &str, option: &'static str) -> Result<usize, Error> {
    let exact = columns.iter().position(|column| column.name == name);
    let found = exact.or_else(|| columns.iter().position(|column| column.name.eq_ignore_ascii_case(name)));
    let alike = spelling_among(name, columns.iter().map(|column| &column.name));
    let found = found.or_else(|| columns.iter().position(|column| Some(&column.name) == alike));
    found.ok_or_else(|| Error::NoColumn { name: name.to_owned(), option, columns: names(columns) })
}

pub(super) fn names(columns: &[Column]) -> String {
    listed(columns.iter().map(|column| &column.name))
}

/// Whether a cell in a column of the type `json` is more than a text without quotes.
pub(super) fn is_json(cell: &str) -> bool {
    cell.starts_with(['{', '[', '"']) || serde_json::from_str::<Value>(cell).is_ok()
}

/// The digits of an id that `mongoexport` has written as `ObjectId(…)`.
pub(super) fn object_id(cell: &str) -> Option<&str> {
    let digits = cell.strip_prefix("ObjectId(")?.strip_suffix(')')?;
    (digits.len() == 24 && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(digits)
}

impl Column {
    /// The number in a cell that loses digits.
    pub(super) fn rounded<'a>(&self, cell: &'a str) -> Option<&'a str> {
        let is_rounded = |mark| {
            self.mark.is_none_or(|own| own == mark) && Numeral::parse(cell.trim(), mark).is_some_and(|it| !it.is_exact)
        };
        match self.kind? {
            // Most cells are too short for that.
            ColumnType::Number if cell.len() > INTEGER_DIGITS_MAX || cell.contains(['e', 'E']) => {
                MARKS.into_iter().any(is_rounded).then(|| cell.trim())
            }
            ColumnType::Json => document::rounded_fraction(cell.as_bytes()).filter(|_| is_json(cell)),
            _ => None,
        }
    }

    /// The value of a cell for a field that has a type already, or for a new one.
    pub(super) fn value_like(&self, cell: String, field: Option<FieldType>) -> Result<Value, RecordError> {
        let Some(field) = field else { return self.value(cell, false) };
        let refusal = RecordError::Cell { column: shown(&self.name), cell: shown(&cell), expected: field.expected() };
        self.value_as(field.column_type(), cell, false)
            .ok()
            .filter(|value| FieldType::of(value).and_then(|own| own.union(field)) == Some(field))
            .ok_or(refusal)
    }

    pub(super) fn value(&self, cell: String, is_export: bool) -> Result<Value, RecordError> {
        self.value_as(self.kind.unwrap_or(ColumnType::Text), cell, is_export)
    }

    fn value_as(&self, kind: ColumnType, cell: String, is_export: bool) -> Result<Value, RecordError> {
        let is_guarded = is_export && cell.starts_with(GUARD);
        let cell = if is_export { unescape(&cell) } else { cell };
        let number = |mark| Numeral::parse(cell.trim(), mark).map(|number| number.to_json());
        if let Some(id) = object_id(&cell).filter(|_| !is_export && kind == ColumnType::Text) {
            return Ok(id.into());
        }
        let mut expected = kind.name();
        let value = match (kind, self.mark) {
            (ColumnType::Json, _) if !is_guarded && is_json(&cell) => document::parse_value(cell.as_bytes()).ok(),
            (ColumnType::Text | ColumnType::Json, _) => return Ok(cell.into()),
            (ColumnType::Boolean, _) => any_boolean(cell.trim()).map(Value::Bool),
            (ColumnType::Number, Some(mark)) => number(mark),
            (ColumnType::Number, None) => match (number(DecimalMark::Point), number(DecimalMark::Comma)) {
                (Some(one), Some(other)) if one != other => {
                    expected = "number, unless --decimal gives its decimal mark";
                    None
                }
                (one, other) => one.or(other),
            },
        };
        value.ok_or_else(|| RecordError::Cell { column: shown(&self.name), cell: shown(&cell), expected })
    }
}
