//! Derives index entries and the change log from the documents of a commit. It compares the staged rows with the committed
//! ones, so no step that changes a document has to know of either. An edge that uses neither reads and writes nothing here.

use std::collections::BTreeSet;

use super::shown::Shown;
use super::{Error, Replica};
use crate::keys::document;

impl Replica {
    pub(super) fn stage_derived_rows(&mut self, has_other_ids: bool) -> Result<(), Error> {
        let is_logged = self.change_log.is_some();
        if !is_logged && self.indexes.is_empty() {
            return Ok(());
        }
        let mut staged = BTreeSet::new();
        for key in self.table.staged_keys(&document::ROWS.all()) {
            let place = document::decode_key(key)?;
            if is_logged || self.indexes.has_any(place.collection) {
                staged.insert(place);
            }
        }
        let mut changed = Vec::new();
        for place in staged {
            let before = Shown::find(&place, |key| self.table.database().get(key))?;
            let after = Shown::find(&place, |key| self.table.get(key))?;
            if !Shown::look_alike(before.as_ref(), after.as_ref()) {
                let views = [&before, &after].map(|shown| shown.as_ref()?.view.as_ref());
                self.indexes.update(&mut self.table, &place, views);
                changed.push(place);
            }
        }
        self.log_changes(&changed, has_other_ids)
    }
}
