//! A document that a query examines. Filters, sorts and groups need only its key and its view, which they read in the stored row.
//! So a document gets an ETag and memory of its own only when it enters a page.

use std::fmt::Debug;
use std::panic::RefUnwindSafe;
use std::sync::Arc;

use bytes::Bytes;
use bytestring::ByteString;
use skerry_model::DocumentKey;
use skerry_model::document::View;
use skerry_model::policy::ConflictCount;
use skerry_model::problem::Problem;

use crate::{Found, Scanned};

#[doc(hidden)]
#[derive(Debug)]
pub enum Candidate {
    Stored(StoredDocument),
    /// Its number of conflicts is a [`ConflictCount`].
    Decoded(Found),
}

/// Its key, view and row are slices of the storage's buffers.
#[derive(Debug)]
pub struct StoredDocument {
    pub key: ByteString,
    pub view: View,
    pub conflicts: ConflictCount,
    /// Only the decoder reads it.
    pub row: Bytes,
    pub decoder: Arc<dyn RowDecoder>,
}

/// Knows the rows of one source.
pub trait RowDecoder: Debug + Send + Sync + RefUnwindSafe {
    /// The result must not keep the storage's buffers in memory. Its number of conflicts is a [`ConflictCount`].
    ///
    /// # Errors
    /// When the row is damaged.
    fn decode(&self, key: DocumentKey, row: &Bytes) -> Result<Found, Problem>;
}

/// The fields are those of [`Scanned`].
#[derive(Debug)]
pub struct Candidates {
    pub documents: Vec<Candidate>,
    pub last: Option<DocumentKey>,
}

impl Candidate {
    #[must_use]
    pub fn key(&self) -> &str {
        match self {
            Self::Stored(stored) => &stored.key,
            Self::Decoded(found) => found.key.as_str(),
        }
    }

    #[must_use]
    pub fn view(&self) -> &View {
        match self {
            Self::Stored(stored) => &stored.view,
            Self::Decoded(found) => &found.view,
        }
    }

    pub(crate) fn conflicts(&self) -> ConflictCount {
        match self {
            Self::Stored(stored) => stored.conflicts,
            Self::Decoded(found) => ConflictCount(found.conflicts),
        }
    }

    pub(crate) fn decode(self) -> Result<Found, Problem> {
        match self {
            Self::Stored(stored) => stored.decoder.decode(stored.key.parse()?, &stored.row),
            Self::Decoded(found) => Ok(found),
        }
    }
}

impl Candidates {
    /// # Errors
    /// When a row is damaged.
    pub fn decode(self) -> Result<Scanned, Problem> {
        let documents = self.documents.into_iter().map(Candidate::decode).collect::<Result<_, _>>()?;
        Ok(Scanned { documents, last: self.last })
    }
}
