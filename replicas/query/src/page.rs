//! Keeps the best page of the matching documents seen so far. Their order of arrival and repetitions make no difference.

use std::collections::BTreeMap;

use skerry_model::DocumentKey;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::Problem;

use crate::cursor::Cursor;
use crate::json::Json;
use crate::query::Compiled;
use crate::{Candidate, Found, FoundPage, order};

#[derive(Debug, Default)]
pub(crate) struct PageBuilder {
    /// By position.
    documents: BTreeMap<Vec<u8>, Found>,
    bytes: usize,
    /// The position and key of the first document that did not fit.
    next: Option<(Vec<u8>, DocumentKey)>,
    /// A buffer for the position of the next document.
    position: Vec<u8>,
}

impl PageBuilder {
    /// Whether documents from this position on cannot change the page.
    pub(crate) fn ends_before(&self, position: &[u8]) -> bool {
        self.next.as_ref().is_some_and(|(next, _)| next.as_slice() <= position)
    }

    /// Whether a matching document at this position would change the page.
    pub(crate) fn wants(&self, query: &Compiled, position: &[u8]) -> bool {
        query.cursor.as_ref().is_none_or(|cursor| cursor.position.as_slice() < position)
            && !self.ends_before(position)
            && !self.documents.contains_key(position)
    }

    pub(crate) fn add(&mut self, query: &Compiled, candidate: Candidate) -> Result<(), Problem> {
        order::write_position(&mut self.position, &query.order, candidate.key(), Json(candidate.view().bytes()));
        if !self.wants(query, &self.position) {
            return Ok(());
        }
        let position = self.position.clone();
        let mut found = candidate.decode()?;
        found.conflicts = ConflictCount(found.conflicts).open();
        if let Some(projection) = &query.projection {
            found.view = projection.apply(&found.view);
        }
        self.bytes += position.len() + found.view.bytes().len();
        self.documents.insert(position, found);
        // As in a list, the document that reaches the target size is the last one.
        while let (count, Some(last)) = (self.documents.len(), self.documents.last_entry()) {
            let bytes_before = self.bytes - last.key().len() - last.get().view.bytes().len();
            if count <= query.limit && bytes_before < query.page_bytes {
                break;
            }
            let (position, found) = last.remove_entry();
            (self.bytes, self.next) = (bytes_before, Some((position, found.key)));
        }
        Ok(())
    }

    pub(crate) fn finish(self, query: &Compiled, complete: bool, moment: Option<&str>) -> FoundPage {
        let cursor = self.next.zip(self.documents.last_key_value()).map(|((_, next), (position, _))| {
            let moment = moment.unwrap_or_default().to_owned();
            Cursor { fingerprint: query.fingerprint, moment, position: position.clone(), next }.encode()
        });
        FoundPage { documents: self.documents.into_values().collect(), cursor, complete }
    }
}
