//! The storage that a query reads.

use skerry_model::DocumentKey;
use skerry_model::problem::Problem;

use crate::{Candidate, Candidates, Found};

/// The documents and index entries of one collection at the moment of a query. Shards count from 0, and an index is
/// named by its position in the list given to [`crate::Execution::new`].
pub trait Source {
    /// The first `limit` entries in a range. It returns fewer only if the range has no more.
    ///
    /// # Errors
    /// When the storage cannot be read.
    fn entries(&mut self, shard: usize, index: usize, range: &KeyRange, limit: usize) -> Result<Vec<Vec<u8>>, Problem>;

    /// The document that an entry names. It may leave out a document that [`crate::Execution::offer`] gets later.
    ///
    /// # Errors
    /// When the storage cannot be read.
    fn document(&mut self, shard: usize, key: &DocumentKey) -> Result<Option<Found>, Problem>;

    /// The first documents whose keys are in a range. It looks at `limit` keys at most, and may stop earlier.
    ///
    /// # Errors
    /// When the storage cannot be read.
    fn scan(&mut self, shard: usize, range: &KeyRange, limit: usize) -> Result<Scanned, Problem>;

    /// Like [`Self::scan`], but it may leave the documents in their stored form. Most of them never reach the answer.
    #[doc(hidden)]
    fn candidates(&mut self, shard: usize, range: &KeyRange, limit: usize) -> Result<Candidates, Problem> {
        let Scanned { documents, last } = self.scan(shard, range, limit)?;
        Ok(Candidates { documents: documents.into_iter().map(Candidate::Decoded).collect(), last })
    }

    /// Whether the index can have overflow entries. `false` saves a seek.
    fn may_overflow(&mut self, _shard: usize, _index: usize) -> bool {
        true
    }
}

/// The result of [`Source::scan`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Scanned {
    /// In the direction of the range.
    pub documents: Vec<Found>,
    /// The last key that the scan looked at, also that of a deleted document. `None` if the range has no more keys.
    pub last: Option<DocumentKey>,
}

/// A range of document keys or index entries. Its bounds need not be UTF-8. A [`Source`] never gets an empty range.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyRange {
    /// Inclusive.
    pub start: Vec<u8>,
    /// Exclusive.
    pub end: Vec<u8>,
    /// Whether the range is read from its end.
    pub reverse: bool,
}

impl KeyRange {
    pub(crate) fn with_prefix(prefix: &[u8]) -> Self {
        let end = match prefix.iter().rposition(|byte| *byte < u8::MAX) {
            Some(at) => [&prefix[..at], &[prefix[at] + 1]].concat(),
            // No key and no entry begins with this byte.
            None => vec![u8::MAX],
        };
        Self { start: prefix.to_vec(), end, reverse: false }
    }

    pub(crate) fn only(key: &[u8]) -> Self {
        Self { start: key.to_vec(), end: [key, &[0]].concat(), reverse: false }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    pub(crate) fn intersection(self, other: Self) -> Self {
        Self { start: self.start.max(other.start), end: self.end.min(other.end), reverse: self.reverse }
    }

    /// Keeps the part above or below `at`, with or without `at` itself.
    pub(crate) fn cut(&mut self, at: Self, keeps_above: bool, inclusive: bool) {
        let bound = if keeps_above == inclusive { at.start } else { at.end };
        if keeps_above && bound > self.start {
            self.start = bound;
        } else if !keeps_above && bound < self.end {
            self.end = bound;
        }
    }

    /// Keeps the part that is read after `key`.
    pub(crate) fn resume_after(&mut self, key: &[u8]) {
        self.cut(Self::only(key), !self.reverse, false);
    }

    /// The same range for keys of up to `bytes_max`, with bounds that a store accepts. `None` if it is empty.
    pub(crate) fn shortened(mut self, bytes_max: usize) -> Option<Self> {
        for bound in [&mut self.start, &mut self.end] {
            bound.truncate(bytes_max + 1);
            bound.shrink_to(bytes_max + 1);
        }
        (!self.is_empty()).then_some(self)
    }
}
