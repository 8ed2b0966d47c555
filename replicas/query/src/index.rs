//! The entries of a document in an index. They are stored, so their bytes must never change.
//!
//! A regular entry is the byte 1, the encoded value of each field, and the encoded key. A document that such entries cannot
//! describe gets one overflow entry instead: the byte 0 and the encoded key. Every query that uses the index examines the
//! overflow documents, so an index never has to refuse a write.
//!
//! All `$words` fields together are one column, with an entry for each [tagged word](crate::search).

use std::collections::BTreeSet;
use std::sync::Arc;

use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::index::IndexDefinition;
use skerry_model::problem::Problem;

use crate::json::Json;
use crate::limits::{self, ENTRIES_BYTES_MAX, ENTRIES_MAX, WORD_ENTRIES_GROWTH_MAX, WORD_ENTRIES_MAX};
use crate::order::{self, SortField};
use crate::path::{self, Path};
use crate::search::WordRules;
use crate::{KeyRange, malformed, quoted, search};

const OVERFLOW: u8 = 0;
pub(crate) const REGULAR: u8 = 1;

/// A checked index definition. Clones are cheap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Index {
    definition: Arc<IndexDefinition>,
    /// The fields, and the key as the last column.
    pub(crate) columns: Arc<[SortField]>,
    /// The column that is written with `[]`, or that has the words.
    pub(crate) multikey: Option<usize>,
    pub(crate) words: Arc<[Path]>,
    word_rules: WordRules,
}

impl Index {
    /// Checks a definition.
    ///
    /// # Errors
    /// When it has no fields or too many, a field twice, an invalid path, or more than one field with `[]`.
    pub fn new(definition: &IndexDefinition) -> Result<Self, Problem> {
        if definition.fields.is_empty() {
            return Err(malformed("an index needs at least one field"));
        }
        limits::check("the index", definition.fields.len(), limits::INDEX_FIELDS_MAX, "fields")?;
        let (mut columns, mut multikey) = (Vec::<SortField>::new(), None);
        let mut words = Vec::new();
        for text in &definition.fields {
            let of_words = path::argument(text, "$words").map(Path::parse).transpose()?;
            if of_words.as_ref().map_or(!words.is_empty(), |path| multikey.is_some() || words.contains(path)) {
                return Err(malformed(
                    "a word index has each field with $words once and at its end, and no field with []",
                ));
            }
            if let Some(path) = of_words {
                words.push(path);
                continue;
            }
            let array = text.strip_suffix("[]");
            if array.is_some() && multikey.replace(columns.len()).is_some() {
                return Err(malformed("only one field of an index can have []"));
            }
            let column = SortField::parse(array.unwrap_or(text))?;
            if column.path == Path::Key {
                return Err(malformed("every index ends with the key: leave $key out"));
            }
            if array.is_some() && matches!(column.path, Path::Folded(_)) {
                return Err(malformed("a field cannot have both $folded and []"));
            }
            if columns.iter().any(|earlier| earlier.path == column.path) {
                return Err(malformed(format!("the index has the field {} twice", quoted(text))));
            }
            columns.push(column);
        }
        if !words.is_empty() {
            multikey = Some(columns.len());
            columns.push(SortField { path: Path::ROOT, descending: false });
        }
        columns.push(SortField::key_after(&columns));
        Ok(Self {
            definition: Arc::new(definition.clone()),
            columns: columns.into(),
            multikey,
            words: words.into(),
            word_rules: WordRules::Current,
        })
    }

    /// Gives a word index the entries that release 0.4 stores. Any other index stays as it is.
    #[doc(hidden)]
    #[must_use]
    pub fn with_outdated_words(self) -> Self {
        if self.words.is_empty() { self } else { Self { word_rules: WordRules::Outdated, ..self } }
    }

    /// Whether this word index has the entries of release 0.4. It must then be built again, and no query may use it.
    #[doc(hidden)]
    #[must_use]
    pub fn has_outdated_words(&self) -> bool {
        self.word_rules == WordRules::Outdated
    }

    /// Whether it is a word index with other entries than release 0.4 stores.
    #[doc(hidden)]
    #[must_use]
    pub fn has_current_words(&self) -> bool {
        !self.words.is_empty() && !self.has_outdated_words()
    }

    /// The definition as it was given.
    #[must_use]
    pub fn definition(&self) -> &IndexDefinition {
        &self.definition
    }

    /// Whether it has `$words` or `$folded`, which releases before 0.4 do not know.
    #[doc(hidden)]
    #[must_use]
    pub fn folds_text(&self) -> bool {
        !self.words.is_empty() || self.columns.iter().any(|column| matches!(column.path, Path::Folded(_)))
    }

    /// The entries of a document, sorted and distinct. Each includes the key. An empty array at a field with `[]` gives none.
    #[must_use]
    pub fn entries(&self, key: &DocumentKey, view: &View) -> Vec<Vec<u8>> {
        self.regular_entries(key.as_str(), Json(view.bytes())).unwrap_or_else(|| {
            let mut entry = vec![OVERFLOW];
            order::push_text(&mut entry, key.as_str(), false);
            vec![entry]
        })
    }

    /// Whether this is an overflow entry.
    #[must_use]
    pub fn is_overflow(entry: &[u8]) -> bool {
        entry.first() == Some(&OVERFLOW)
    }

    /// The range of all overflow entries.
    #[must_use]
    pub fn overflow_range() -> KeyRange {
        KeyRange::with_prefix(&[OVERFLOW])
    }

    /// The column that holds the sort value of a path.
    pub(crate) fn column_of(&self, path: &Path) -> Option<usize> {
        self.columns.iter().position(|column| column.path == *path).filter(|at| self.multikey != Some(*at))
    }

    fn word_entries(&self, key: &str, root: Json<'_>, (before, behind): (&[u8], &[u8])) -> Option<Vec<Vec<u8>>> {
        let (mut entries, mut entry) = (BTreeSet::new(), before.to_vec());
        let mut room = Some(ENTRIES_BYTES_MAX + WORD_ENTRIES_GROWTH_MAX * root.0.len());
        for (number, field) in self.words.iter().enumerate() {
            self.word_rules.for_each_word(field, key, root, &mut |word| {
                let Some(left) = room else { return };
                entry.truncate(before.len());
                order::push_text(&mut entry, &search::tagged(number, word), false);
                entry.extend_from_slice(behind);
                if entries.insert(entry.clone()) {
                    room = left
                        .checked_sub(entry.len())
                        .filter(|_| entry.len() <= ENTRIES_BYTES_MAX && entries.len() <= WORD_ENTRIES_MAX);
                }
            });
        }
        room.map(|_| entries.into_iter().collect())
    }

    fn regular_entries(&self, key: &str, root: Json<'_>) -> Option<Vec<Vec<u8>>> {
        let mut entry = Vec::with_capacity(16 * self.columns.len() + key.len());
        entry.push(REGULAR);
        let mut gap = None;
        for (at, column) in self.columns.iter().enumerate() {
            match &column.path {
                _ if self.multikey == Some(at) => gap = Some((entry.len(), column)),
                Path::Key => order::push_text(&mut entry, key, column.descending),
                path => {
                    let value = path.value(key, root);
                    if Json(&value).is_container() {
                        return None;
                    }
                    order::push(&mut entry, Json(&value), column.descending);
                }
            }
        }
        let Some((offset, column)) = gap else { return (entry.len() <= ENTRIES_BYTES_MAX).then(|| vec![entry]) };
        if !self.words.is_empty() {
            return self.word_entries(key, root, entry.split_at(offset));
        }
        let mut values = BTreeSet::new();
        column.path.for_each(key, root, &mut |value| {
            if value.is_scalar() && values.len() <= ENTRIES_MAX {
                values.insert(order::encode(value, column.descending));
            }
        });
        let bytes: usize = values.iter().map(|value| entry.len() + value.len()).sum();
        let (before, behind) = entry.split_at(offset);
        (values.len() <= ENTRIES_MAX && bytes <= ENTRIES_BYTES_MAX)
            .then(|| values.iter().map(|value| [before, value.as_slice(), behind].concat()).collect())
    }
}
