//! The difference between two results of a live query.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::problem::Problem;

use crate::{Found, FoundPage, answer, json, malformed};

/// A new result of a live query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LiveUpdate {
    /// The keys of the whole result, in its order.
    pub keys: Vec<DocumentKey>,
    /// The documents that are new or changed since the previous result.
    pub documents: Vec<Found>,
    /// Whether more documents match than fit on the page.
    pub more: bool,
    /// False if an edge may lack matching documents.
    pub complete: bool,
}

impl LiveUpdate {
    /// The same JSON that serde writes, but without parsing the views. It is one line.
    #[must_use]
    pub fn to_json(&self) -> Vec<u8> {
        let mut out = Vec::new();
        json::push(&mut out, "{\"keys\":", &self.keys);
        answer::push_documents(&mut out, ",\"documents\":", &self.documents);
        json::push(&mut out, ",\"more\":", &self.more);
        json::push(&mut out, ",\"complete\":", &self.complete);
        out.push(b'}');
        out
    }
}

/// The result that the reader of a live query has. Sender and reader each keep one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LiveResult {
    documents: Vec<Found>,
    /// `more` and `complete`; `None` before the first result.
    flags: Option<(bool, bool)>,
}

impl LiveResult {
    /// Takes a fresh page at the sender. Returns the update for the reader, unless the reader has this result.
    pub fn update(&mut self, page: &FoundPage) -> Option<LiveUpdate> {
        let (more, complete) = (page.cursor.is_some(), page.complete);
        if self.flags == Some((more, complete)) && self.documents == page.documents {
            return None;
        }
        let known: BTreeMap<_, _> = self.documents.iter().map(|found| (&found.key, found)).collect();
        let documents = page.documents.iter().filter(|found| known.get(&found.key) != Some(found)).cloned().collect();
        let keys = page.documents.iter().map(|found| found.key.clone()).collect();
        // A view can be a slice of a storage block, and would keep all of the block in memory.
        let copy =
            |found: &Found| Found { view: View::from_canonical(found.view.bytes().to_vec().into()), ..found.clone() };
        *self = Self { documents: page.documents.iter().map(copy).collect(), flags: Some((more, complete)) };
        Some(LiveUpdate { keys, documents, more, complete })
    }

    /// Takes an update at the reader.
    ///
    /// # Errors
    /// When an earlier update was left out. The result is then unchanged.
    pub fn apply(&mut self, update: LiveUpdate) -> Result<(), Problem> {
        let mut known = BTreeMap::new();
        known.extend(self.documents.iter().chain(&update.documents).map(|found| (&found.key, found)));
        let documents = update.keys.iter().map(|key| {
            known
                .get(key)
                .copied()
                .cloned()
                .ok_or_else(|| malformed("the live query has not sent this document").about(key))
        });
        *self = Self { documents: documents.collect::<Result<_, _>>()?, flags: Some((update.more, update.complete)) };
        Ok(())
    }

    /// The documents in the order of the query.
    #[must_use]
    pub fn documents(&self) -> &[Found] {
        &self.documents
    }
}
