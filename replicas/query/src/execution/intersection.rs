//! Finds the rarest term of a search, and rules out its documents that lack another term. An entry costs much less than a document.
//!
//! It reads the entries of all terms in turns. Once one term has ended, the others go on only while that is cheaper than its
//! documents. Keys are kept as hashes: a collision only causes a needless read.

use siphasher::sip::SipHasher13;
use skerry_model::problem::Problem;

use crate::limits::{BATCH_ROWS_MAX, ENTRIES_PER_DOCUMENT, INTERSECTED_ENTRIES_MAX};
use crate::{Index, KeyRange, Source, order};

#[derive(Debug)]
pub(super) struct Intersection {
    index: usize,
    terms: Vec<TermEntries>,
}

#[derive(Debug)]
struct TermEntries {
    ranges: Vec<KeyRange>,
    /// Each with its shard.
    unread: Vec<(usize, KeyRange)>,
    /// Sorted once nothing is unread.
    keys: Vec<u32>,
}

impl Intersection {
    pub(super) fn new(index: usize, terms: Vec<Vec<KeyRange>>, shards: usize) -> Self {
        let term = |ranges: Vec<KeyRange>| {
            let unread = (0..shards).flat_map(|shard| ranges.iter().map(move |range| (shard, range.clone()))).collect();
            TermEntries { ranges, unread, keys: Vec::new() }
        };
        Self { index, terms: terms.into_iter().map(term).collect() }
    }

    /// Reads from the source once, and returns the number of entries. `None` once reading documents is cheaper.
    pub(super) fn read(&mut self, source: &mut dyn Source) -> Result<Option<usize>, Problem> {
        let worth =
            self.ended().map(|term| term.keys.len() * ENTRIES_PER_DOCUMENT).fold(INTERSECTED_ENTRIES_MAX, usize::min);
        let open = self.terms.iter_mut().filter(|term| !term.unread.is_empty() && term.keys.len() < worth);
        let Some(term) = open.min_by_key(|term| term.keys.len()) else { return Ok(None) };
        let (shard, mut range) = term.unread.pop().expect("the term is open");
        let limit = term.keys.len().clamp(BATCH_ROWS_MAX / 4, 4 * BATCH_ROWS_MAX);
        let entries = source.entries(shard, self.index, &range, limit)?;
        term.keys.extend(entries.iter().map(|entry| hash(entry)));
        if let Some(last) = entries.get(limit - 1) {
            range.resume_after(last);
            term.unread.extend((!range.is_empty()).then_some((shard, range)));
        }
        if term.unread.is_empty() {
            term.keys.sort_unstable();
        }
        Ok(Some(entries.len()))
    }

    /// The ranges of the rarest term.
    pub(super) fn take_rarest(&mut self) -> Vec<KeyRange> {
        self.terms.sort_by_key(|term| (!term.unread.is_empty(), term.keys.len()));
        self.terms.remove(0).ranges
    }

    pub(super) fn rules_out(&self, entry: &[u8]) -> bool {
        let key = hash(entry);
        !Index::is_overflow(entry) && self.ended().any(|term| term.keys.binary_search(&key).is_err())
    }

    fn ended(&self) -> impl Iterator<Item = &TermEntries> {
        self.terms.iter().filter(|term| term.unread.is_empty())
    }
}

#[expect(clippy::cast_possible_truncation, reason = "any bits of a hash will do")]
fn hash(entry: &[u8]) -> u32 {
    SipHasher13::new().hash(order::split(entry.get(1..).unwrap_or_default()).last().unwrap_or_default()) as u32
}
