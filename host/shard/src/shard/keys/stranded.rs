//! Documents with acknowledged writes that linked clusters could not merge, or that a recovery has torn. They wait for a person. One more row counts them.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_model::Nonce;
use skerry_model::document::View;
use skerry_model::request::Address;
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::RowKind;
use crate::shard::read::Error;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct StrandedDocument {
    pub at: Address,
    pub cause: Cause,
    /// What has happened, in one sentence.
    pub reason: String,
    /// When it was listed, in milliseconds since 1970.
    pub time_ms: i64,
    /// The document with the writes. `None` if it was deleted.
    pub content: Option<View>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// The writes do not fit the document that the other clusters have.
    NotMerged,
    /// Two homes have written a strict document.
    Overwritten,
    /// The home has deleted the collection before it had the writes.
    CollectionDeleted,
    /// Two clusters have made the same write.
    Repeated,
}

/// The documents that a torn transaction has written, or should have written, in one shard.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TornDocuments {
    pub documents: BTreeSet<Address>,
    /// Describes the whole transaction.
    pub description: String,
    /// When it was found, in milliseconds since 1970.
    pub time_ms: i64,
}

impl Cause {
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::NotMerged => "not-merged",
            Self::Overwritten => "overwritten",
            Self::CollectionDeleted => "collection-deleted",
            Self::Repeated => "repeated",
        }
    }
}

impl StrandedDocument {
    /// Follows from the finding, so that a batch which is pulled twice lists it once.
    #[must_use]
    pub fn id(&self) -> Nonce {
        // The content of a repeated write is only the document as it happened to be.
        let content = self.content.as_ref().filter(|_| self.cause != Cause::Repeated);
        let hash = blake3::hash(&super::encode(&(&self.at, &self.reason, content)));
        Nonce::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
    }

    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        self.at.key.as_str().len() + self.reason.len() + self.content.as_ref().map_or(0, |view| view.bytes().len())
    }
}

#[must_use]
pub fn key(id: Nonce) -> Bytes {
    [&[RowKind::Stranded as u8][..], id.as_bytes()].concat().into()
}

#[must_use]
pub const fn tally_key() -> Bytes {
    Bytes::from_static(&[RowKind::StrandedTally as u8])
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn tally(rows: &dyn OrderedStore) -> Result<u64, Error> {
    Ok(rows.get(&tally_key())?.map(|row| super::decode("tally of stranded documents", &row)).transpose()?.unwrap_or(0))
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, id: Nonce) -> Result<Option<StrandedDocument>, Error> {
    Ok(rows.get(&key(id))?.map(|row| super::decode("stranded document", &row)).transpose()?)
}

/// The first document after an id.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn next(rows: &dyn OrderedStore, after: Option<Nonce>) -> Result<Option<StrandedDocument>, Error> {
    let all = KeyRange::prefix(Bytes::from_static(&[RowKind::Stranded as u8]));
    let range = after.into_iter().fold(all, |all, id| all.behind(key(id), Direction::Forward));
    let first = rows.scan(&range, Limit::rows(1), Direction::Forward)?.pop();
    Ok(first.map(|(_, row)| super::decode("stranded document", &row)).transpose()?)
}
