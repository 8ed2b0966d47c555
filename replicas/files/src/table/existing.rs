//! Lets a table keep the names and the types of the fields that a collection has already.
//!
//! A sample of the documents gives each column its name and its type. A patch also follows the document that it changes, so its cells
//! stay texts until [`ExistingFields::convert`] knows that document.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use serde_json::Value;
use skerry_query::WrittenTime;

use super::columns::Column;
use crate::error::shown;
use crate::{ColumnType, Document, RecordError};

const LOST_ZEROS: &str =
    "of a code: a spreadsheet has dropped its leading zeros. Export the column as text, or accept the cell with --type";

/// What is known about the collection into which a file is read.
#[derive(Default)]
pub struct ExistingFields {
    /// `None` for a field that has several types, or only nulls.
    types: BTreeMap<String, Option<FieldType>>,
    /// For a patch: the columns whose cells stay texts, once the reader knows them.
    deferred: Option<OnceLock<Vec<Column>>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum FieldType {
    Text,
    /// A text with a date in ISO 8601, perhaps with a time.
    Date,
    /// A text with a time and its offset. An expiry needs that.
    Time,
    Number,
    Boolean,
    List,
    Object,
}

impl FieldType {
    pub(super) fn of(value: &Value) -> Option<Self> {
        Some(match value {
            Value::Null => return None,
            Value::String(text) => match WrittenTime::parse(text).map(WrittenTime::instant) {
                None => Self::Text,
                Some(None) => Self::Date,
                Some(Some(_)) => Self::Time,
            },
            Value::Number(_) => Self::Number,
            Value::Bool(_) => Self::Boolean,
            Value::Array(_) => Self::List,
            Value::Object(_) => Self::Object,
        })
    }

    /// The narrowest type that includes both.
    pub(super) fn union(self, other: Self) -> Option<Self> {
        match (self, other) {
            _ if self == other => Some(self),
            (Self::Date | Self::Time, Self::Date | Self::Time) => Some(Self::Date),
            _ => [self, other].iter().all(|it| it.column_type() == ColumnType::Text).then_some(Self::Text),
        }
    }

    pub(super) fn column_type(self) -> ColumnType {
        match self {
            Self::Text | Self::Date | Self::Time => ColumnType::Text,
            Self::Number => ColumnType::Number,
            Self::Boolean => ColumnType::Boolean,
            Self::List | Self::Object => ColumnType::Json,
        }
    }

    /// Completes "does not have the type".
    pub(super) fn expected(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Date => {
                "date in the form 2026-04-03, which the field has: give its spelling with --date, or add --type"
            }
            Self::Time => {
                "time in the form 2026-04-03T14:00:00Z, which the field has: add --date and --time-zone, or --type"
            }
            Self::Number => "number, which the field has: correct it, or add --decimal, --missing or --type",
            Self::Boolean => "boolean, which the field has: write true or false, or add --missing or --type",
            Self::List => "list, which the field has: write it as JSON, or add --type",
            Self::Object => "object, which the field has: write it as JSON, or add --type",
        }
    }
}

impl ExistingFields {
    /// The fields of some documents of the collection.
    #[must_use]
    pub fn of(sample: &[Document]) -> Self {
        let mut seen = BTreeMap::<_, Vec<_>>::new();
        for (name, value) in sample.iter().flatten() {
            seen.entry(name.clone()).or_default().extend(FieldType::of(value));
        }
        let common = |all: Vec<FieldType>| all.iter().copied().try_fold(*all.first()?, FieldType::union);
        Self { types: seen.into_iter().map(|(name, all)| (name, common(all))).collect(), deferred: None }
    }

    /// Each document of the file must then pass through [`Self::convert`].
    #[must_use]
    pub fn for_patches(self) -> Self {
        Self { deferred: Some(OnceLock::new()), ..self }
    }

    /// Gives the cells of a patch the names and the types that the fields of the present document have.
    ///
    /// # Errors
    /// When a cell cannot have the type of its field.
    pub fn convert(&self, patch: &mut Document, present: Option<&Document>) -> Result<(), RecordError> {
        for column in self.deferred.iter().filter_map(OnceLock::get).flatten() {
            let Some(Value::String(cell)) = patch.remove(&column.name) else { continue };
            let name = spelling_among(&column.name, present.into_iter().flat_map(Document::keys));
            let name = name.filter(|name| !patch.contains_key(*name)).unwrap_or(&column.name);
            let old = present.and_then(|present| present.get(name));
            if old.and_then(Value::as_str).is_some_and(|old| has_lost_zeros(old, &cell)) {
                return Err(RecordError::Cell { column: shown(name), cell: shown(&cell), expected: LOST_ZEROS });
            }
            // A note that happens to be a date is a text like the other notes.
            let field_type =
                old.and_then(FieldType::of).map(|own| column.existing.and_then(|it| it.union(own)).unwrap_or(own));
            patch.insert(name.clone(), column.value_like(cell, field_type.or(column.existing))?);
        }
        Ok(())
    }

    /// Whether the field for a column has times with their offsets.
    #[must_use]
    pub fn has_times(&self, column: &str) -> bool {
        spelling_among(column, self.names()).and_then(|name| self.type_of(name)) == Some(FieldType::Time)
    }

    pub(super) fn names(&self) -> impl Iterator<Item = &String> {
        self.types.keys()
    }

    pub(super) fn type_of(&self, name: &str) -> Option<FieldType> {
        *self.types.get(name)?
    }

    pub(super) fn is_for_patches(&self) -> bool {
        self.deferred.is_some()
    }

    pub(super) fn defer(&self, columns: impl Iterator<Item = Column>) {
        if let Some(deferred) = &self.deferred {
            deferred.get_or_init(|| columns.collect());
        }
    }
}

fn has_lost_zeros(old: &str, cell: &str) -> bool {
    old != cell && old.trim_start_matches('0') == cell && cell.bytes().all(|byte| byte.is_ascii_digit())
}

/// The name itself, or else the only one that differs just in case, spaces, hyphens and underscores.
pub fn spelling_among<'a>(name: &str, names: impl Iterator<Item = &'a String>) -> Option<&'a String> {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        name.chars()
            .filter(|character| !character.is_whitespace() && !"-_".contains(*character))
            .flat_map(char::to_lowercase)
    }
    // A leading underscore tells _id from id.
    let is_alike =
        |other: &&String| other.starts_with('_') == name.starts_with('_') && letters(other).eq(letters(name));
    let alike = Vec::from_iter(names.filter(is_alike));
    let first = *alike.first()?;
    alike.iter().copied().find(|other| *other == name).or(alike.iter().all(|other| *other == first).then_some(first))
}
