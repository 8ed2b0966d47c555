//! Finds the names of attached files in the history of a document, whether or not a view has ever shown them.

use std::collections::BTreeSet;

use automerge::Change;

use super::{JsonDocument, marks};
use crate::Writer;
use crate::attachment::Attachment;
use crate::engine::{Error, Version};

/// The changes that one writer has made.
#[doc(hidden)]
#[derive(Debug, Clone, Copy)]
pub enum OwnChanges<'a> {
    /// All changes of an edge.
    Of(&'a Writer),
    /// The changes after a version. The earlier changes of a core are those of its other clients.
    After(&'a Version),
}

impl JsonDocument {
    /// The names among `wanted` that the changes of other writers contain.
    #[doc(hidden)]
    pub fn files_named_by_others(
        &self,
        own: OwnChanges<'_>,
        wanted: &BTreeSet<Attachment>,
    ) -> Result<BTreeSet<Attachment>, Error> {
        let mut changes = self.document.get_changes(&[]);
        match own {
            OwnChanges::Of(writer) => changes.retain(|change| !is_by(change, writer)),
            OwnChanges::After(version) => {
                let later = self.document.get_changes_meta(&self.at(version)?.heads);
                let later = BTreeSet::from_iter(later.iter().map(|change| change.hash));
                changes.retain(|change| !later.contains(&change.hash()));
            }
        }
        // A change has no delimiter after a value, so the next value could pass for further digits of the size.
        let hashes = BTreeSet::from_iter(changes.iter().flat_map(|change| Attachment::hashes_in(change.raw_bytes())));
        Ok(wanted.iter().filter(|name| hashes.contains(name.hash().as_bytes())).copied().collect())
    }
}

fn is_by(change: &Change, writer: &Writer) -> bool {
    change.message().is_some_and(|message| marks::author(message) == writer.as_str())
}
