//! The rows of attached files, and what their documents say about them.

use std::collections::BTreeSet;

use skerry_api::attachments::FileId;
use skerry_model::Nonce;
use skerry_model::attachment::Attachment;
use skerry_model::document::View;

use super::{Error, Replica};
use crate::keys::attachment::{COPY_REQUESTS, CopyRequest, ROWS, StoredFile, request_key};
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

    pub(super) fn request_copy(&mut self, file: FileId) {
        self.table.put(request_key(&file), COPY_REQUESTS.encode(&CopyRequest { file, sent_on: None, ran_ms: 0 }));
        self.copy_requests_made += 1;
    }

    /// Counts the requests for copies since the replica was opened.
    pub(crate) const fn copy_requests_made(&self) -> u64 {
        self.copy_requests_made
    }

    pub(crate) fn has_copy_request(&self, file: &FileId) -> Result<bool, Error> {
        Ok(self.table.get(&request_key(file))?.is_some())
    }

    pub(crate) fn copy_requests(&self) -> Result<Vec<CopyRequest>, Error> {
        let mut all = Vec::new();
        self.table.for_each(COPY_REQUESTS.all(), |_, row| {
            all.push(COPY_REQUESTS.decode(&row)?);
            Ok::<_, Error>(())
        })?;
        Ok(all)
    }

    pub(crate) fn store_copy_request(&mut self, file: &FileId, request: Option<&CopyRequest>) {
        match request {
            Some(request) => self.table.put(request_key(file), COPY_REQUESTS.encode(request)),
            None => self.table.delete(request_key(file)),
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

/// The files that a write adds to a view.
pub(super) fn added_files(before: Option<&View>, after: Option<&View>) -> Vec<Attachment> {
    let mut added = Vec::from_iter(after.into_iter().flat_map(|view| Attachment::named_in(view.bytes())));
    if let Some(before) = before.filter(|_| !added.is_empty()) {
        let mut known = BTreeSet::new();
        known.extend(Attachment::named_in(before.bytes()));
        added.retain(|name| !known.contains(name));
    }
    added
}
