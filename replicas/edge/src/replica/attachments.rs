//! The rows of attached files, and what their documents say about them.

use skerry_api::attachments::FileId;
use skerry_model::Nonce;

use super::{Error, Replica};
use crate::keys::attachment::{ROWS, StoredFile};
use crate::keys::outbox::Operation;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Standing {
    /// The document has pending changes, which may name the file, or a stranded one does.
    Changing,
    /// The view names the file, or a conflict may.
    Named,
    Unnamed,
    Erased,
}

impl Replica {
    pub(crate) fn stored_files(&self) -> Result<Vec<(Nonce, StoredFile)>, Error> {
        let mut all = Vec::new();
        self.table.for_each(ROWS.all(), |key, row| {
            all.push((ROWS.decode_key(&key)?, ROWS.decode(&row)?));
            Ok::<_, Error>(())
        })?;
        Ok(all)
    }

    pub(crate) fn store_file(&mut self, blob: Nonce, row: Option<&StoredFile>) {
        match row {
            Some(row) => self.table.put(ROWS.key(blob), ROWS.encode(row)),
            None => self.table.delete(ROWS.key(blob)),
        }
    }

    pub(crate) fn standing(&self, FileId { at, name }: &FileId) -> Result<Standing, Error> {
        let Some(place) = self.place_of(at) else {
            // The changes to a deleted collection are stranded.
            return Ok(if self.stranded_places.is_empty() { Standing::Unnamed } else { Standing::Changing });
        };
        let is_stranded = self.stranded_with_content(&place)?.iter().any(|(_, row)| match &row.entry.operation {
            Operation::Put { document, .. } => name.is_in(document.bytes()),
            Operation::Patch { patch: json, .. }
            | Operation::Operate { operation: json, .. }
            | Operation::Settle { settlement: json, .. } => name.is_in(json),
            Operation::Delete | Operation::Nothing => false,
        });
        let stored = self.stored(&place)?;
        Ok(if stored.is_erased() {
            Standing::Erased
        } else if is_stranded || self.outbox.last_of(&place).is_some() {
            Standing::Changing
        } else if stored
            .shown()
            .is_some_and(|it| it.conflicts.open() > 0 || it.view.is_some_and(|view| name.is_in(view.bytes())))
        {
            Standing::Named
        } else {
            Standing::Unnamed
        })
    }
}
