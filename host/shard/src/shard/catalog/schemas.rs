//! The JSON Schemas of collections. A schema has a revision of its own, so a linked cluster that is upgraded later still
//! takes it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use skerry_model::document::View;
use skerry_model::limits::CATALOG_BYTES_MAX;
use skerry_model::{CollectionId, CollectionName};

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
    #[must_use]
    pub fn schema(&self, collection: CollectionId) -> Option<&View> {
        self.schemas.get(&collection)?.text.as_ref()
    }

    pub(super) fn check_schema(&self, name: &CollectionName, text: Option<&View>) -> Result<bool, Error> {
        let known = self.collections.get(name).ok_or_else(|| Error::NoCollection(name.clone()))?;
        if self.schema(known.id) == text {
            return Ok(false);
        }
        self.links.check_home(name, known)?;
        self.check_room_for_schema(name, known.id, text).map(|()| true)
    }

    pub(super) fn set_schema(&mut self, name: &CollectionName, text: Option<&View>) {
        if let Some(known) = self.collections.get(name) {
            let entry = self.schemas.entry(known.id).or_default();
            *entry = SchemaEntry { revision: entry.revision.saturating_add(1), text: text.cloned() };
        }
    }

    pub(super) fn shared_schemas(&self) -> BTreeMap<CollectionName, SharedSchema> {
        let shared = self.collections.iter().filter_map(|(name, known)| {
            let (birth, entry) = (known.shared()?.birth, self.schemas.get(&known.id)?.clone());
            Some((name.clone(), SharedSchema { birth, entry }))
        });
        shared.collect()
    }

    pub(super) fn check_shared_schema(&self, name: &CollectionName, theirs: &SharedSchema) -> Result<bool, Error> {
        let Some(id) = self.with_older_schema(name, theirs) else { return Ok(false) };
        self.check_room_for_schema(name, id, theirs.entry.text.as_ref()).map(|()| true)
    }

    pub(super) fn take_shared_schema(&mut self, name: &CollectionName, theirs: &SharedSchema) {
        if let Some(id) = self.with_older_schema(name, theirs) {
            self.schemas.insert(id, theirs.entry.clone());
        }
    }

    /// Whether joining two collections would replace or remove the schema of one.
    pub(super) fn loses_schema(&self, id: CollectionId, theirs: Option<&SharedSchema>) -> bool {
        self.schemas.get(&id).zip(theirs).is_some_and(|(own, SharedSchema { entry: theirs, .. })| {
            let older = if own.rank() < theirs.rank() { own } else { theirs };
            own.text != theirs.text && older.text.is_some()
        })
    }

    fn with_older_schema(&self, name: &CollectionName, theirs: &SharedSchema) -> Option<CollectionId> {
        let known = self.collections.get(name)?;
        let is_older = self.schemas.get(&known.id).is_none_or(|own| own.rank() < theirs.entry.rank());
        (known.shared()?.birth == theirs.birth && is_older).then_some(known.id)
    }

    fn check_room_for_schema(&self, name: &CollectionName, id: CollectionId, text: Option<&View>) -> Result<(), Error> {
        if self.format < Format::QUERIES {
            return Err(Error::SchemaNeedsUpgrade(name.clone()));
        }
        let bytes = self.bytes() - length(self.schema(id)) + length(text);
        if text.is_some() && bytes > CATALOG_BYTES_MAX { Err(Error::CatalogTooLarge { bytes }) } else { Ok(()) }
    }

    pub(super) fn schema_bytes(&self) -> usize {
        self.schemas.values().map(|entry| length(entry.text.as_ref())).sum()
    }
}

fn length(text: Option<&View>) -> usize {
    text.map_or(0, |text| text.bytes().len())
}
