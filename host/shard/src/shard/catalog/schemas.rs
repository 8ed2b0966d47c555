//! The JSON Schemas of collections. A schema has a revision of its own, so a linked cluster that is upgraded later still
//! takes it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skerry_model::CollectionName;
use skerry_model::document::View;
use skerry_model::limits::CATALOG_BYTES_MAX;

use super::shared::Birth;
use super::{Catalog, Error};
use crate::shard::format::Format;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SchemaEntry {
    /// Counts the changes. Linked clusters take the highest revision.
    pub revision: u64,
    /// `None` if the schema was removed.
    pub text: Option<View>,
}

impl SchemaEntry {
    pub(super) fn bytes(&self) -> usize {
        self.text.as_ref().map_or(0, |text| text.bytes().len())
    }

    /// Whether joining two collections would replace or remove the schema of one.
    pub(super) fn clashes_with(&self, other: &Self) -> bool {
        let older = if self.rank() < other.rank() { self } else { other };
        self.text != other.text && older.text.is_some()
    }

    /// The text breaks ties, so that all clusters choose the same entry.
    fn rank(&self) -> (u64, Option<&[u8]>) {
        (self.revision, self.text.as_ref().map(|text| &text.bytes()[..]))
    }
}

/// A schema, as one cluster tells it to another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedSchema {
    pub birth: Birth,
    pub entry: SchemaEntry,
}

impl Catalog {
    pub(super) fn check_schema(&self, name: &CollectionName, text: Option<&View>) -> Result<bool, Error> {
        let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
        if known.schema.text.as_ref() == text {
            return Ok(false);
        }
        self.links.check_home(name, known)?;
        self.check_replacement(name, &known.schema, text).map(|()| true)
    }

    pub(super) fn set_schema(&mut self, name: &CollectionName, text: Option<&View>) {
        if let Some(known) = self.collections.get_mut(name) {
            known.schema = SchemaEntry { revision: known.schema.revision.saturating_add(1), text: text.cloned() };
        }
    }

    pub(super) fn shared_schemas(&self) -> BTreeMap<CollectionName, SharedSchema> {
        let changed = self.collections.iter().filter(|(_, known)| known.schema.revision > 0);
        let shared = changed.filter_map(|(name, known)| {
            Some((name.clone(), SharedSchema { birth: known.shared()?.birth, entry: known.schema.clone() }))
        });
        shared.collect()
    }

    pub(super) fn check_shared_schema(&self, name: &CollectionName, theirs: &SharedSchema) -> Result<bool, Error> {
        let same =
            self.collections.get(name).filter(|known| known.shared().is_some_and(|own| own.birth == theirs.birth));
        let Some(known) = same.filter(|known| known.schema.rank() < theirs.entry.rank()) else { return Ok(false) };
        self.check_replacement(name, &known.schema, theirs.entry.text.as_ref()).map(|()| true)
    }

    pub(super) fn take_shared_schema(&mut self, name: &CollectionName, theirs: SharedSchema) {
        if let Some(known) = self.collections.get_mut(name) {
            known.schema = theirs.entry;
        }
    }

    fn check_replacement(&self, name: &CollectionName, old: &SchemaEntry, new: Option<&View>) -> Result<(), Error> {
        if self.format < Format::QUERIES {
            return Err(Error::SchemaNeedsUpgrade(name.clone()));
        }
        match new.map(|new| self.bytes() - old.bytes() + new.bytes().len()) {
            Some(bytes) if bytes > CATALOG_BYTES_MAX => Err(Error::CatalogTooLarge { bytes }),
            _ => Ok(()),
        }
    }
}
