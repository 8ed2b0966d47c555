//! The rows of several shards, read as if they were one: a feed in the order of the versions, and heads in the order of their keys.

use std::collections::VecDeque;

use skerry_model::ids::shard_of;
use skerry_model::{CollectionId, CollectionName, DocumentKey, Scn, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use crate::consensus::state_machine::Progress;
use crate::documents::limits::SCAN_STEP;
use crate::shard::keys::feed::{self, Entry};
use crate::shard::keys::head::Head;
use crate::shard::keys::horizon;
use crate::shard::read::{self, Error};

/// All shards of the cluster, or one of them. Each comes with the progress that it had before its rows were taken.
#[derive(Clone, Copy)]
pub(crate) struct Cut<'a>(pub(crate) &'a [(Progress, &'a dyn OrderedStore)]);

impl<'a> Cut<'a> {
    pub(crate) fn rows(self) -> impl Iterator<Item = &'a dyn OrderedStore> {
        self.0.iter().map(|(_, rows)| *rows)
    }

    pub(crate) fn rows_of(self, collection: &CollectionName, key: &DocumentKey) -> &'a dyn OrderedStore {
        let shards = u16::try_from(self.0.len()).expect("a cluster has few shards");
        self.0[usize::from(shard_of(collection, key, shards).get())].1
    }

    /// The position in the feed up to which all shards are complete.
    pub(crate) fn end(self) -> VersionId {
        match self.0 {
            [(only, _)] => only.feed_end(),
            all => VersionId::last_of(all.iter().map(|(progress, _)| progress.resolved).min().unwrap_or(Scn::ZERO)),
        }
    }

    /// Versions that were replaced up to this SCN may be deleted, with their feed entries.
    pub(crate) fn horizon(self) -> Result<Scn, Error> {
        self.rows().try_fold(Scn::ZERO, |highest, rows| Ok(highest.max(horizon::read::<Error>(rows)?.deleted)))
    }

    /// All feed entries up to this SCN may be deleted.
    pub(crate) fn floor(self) -> Result<Scn, Error> {
        self.rows().try_fold(Scn::ZERO, |highest, rows| Ok(highest.max(feed::floor::<Error>(rows)?)))
    }

    /// Whether the feed still names every document that has changed after a position.
    pub(crate) fn reaches_back_to(self, after: VersionId) -> Result<bool, Error> {
        self.floor().map(|floor| floor == Scn::ZERO || after.scn > floor)
    }

    /// The first heads in a range, also those of deleted documents. Empty only at the end of the range.
    pub(crate) fn heads(self, range: &KeyRange) -> Result<Vec<(CollectionId, DocumentKey, Head)>, Error> {
        let (step, mut all, mut ends) = (SCAN_STEP.div_ceil(self.0.len()).max(2), Vec::new(), Vec::new());
        for rows in self.rows() {
            let heads = read::heads(rows, range, step)?;
            ends.extend(heads.get(step - 1).map(|(id, key, _)| (*id, key.clone())));
            all.extend(heads);
        }
        let end = ends.into_iter().min();
        all.retain(|(id, key, _)| end.as_ref().is_none_or(|end| (id, key) <= (&end.0, &end.1)));
        all.sort_by(|one, other| (one.0, &one.1).cmp(&(other.0, &other.1)));
        Ok(all)
    }

    /// The feed entries after a position.
    pub(crate) fn entries(self, after: VersionId) -> ByScn<'a, (VersionId, Entry)> {
        self.entries_after(&vec![after; self.0.len()])
    }

    /// The same with one position for each shard.
    pub(crate) fn entries_after(self, after: &[VersionId]) -> ByScn<'a, (VersionId, Entry)> {
        self.merged(after.iter().copied().map(feed::after), |key, row| {
            let version = feed::decode_key(key)?;
            Ok((version.scn, (version, feed::decode(row)?)))
        })
    }

    /// The rows of a range whose keys are in the order of their SCNs.
    pub(crate) fn by_scn<T>(self, range: &KeyRange, decode: Decode<T>) -> ByScn<'a, T> {
        self.merged(std::iter::repeat(range.clone()), decode)
    }

    fn merged<T>(self, ranges: impl Iterator<Item = KeyRange>, decode: Decode<T>) -> ByScn<'a, T> {
        let scan = |(rows, range)| ShardScan { rows, rest: Some(range), ahead: VecDeque::new() };
        ByScn { scans: self.rows().zip(ranges).map(scan).collect(), decode, step: SCAN_STEP.div_ceil(self.0.len()) }
    }
}

type Decode<T> = fn(&[u8], &[u8]) -> Result<(Scn, T), Error>;
/// All rows with one SCN, each with the index of its shard.
type SameScn<T> = (Scn, Vec<(usize, T)>);

/// A k-way merge of the rows of all shards.
pub(crate) struct ByScn<'a, T> {
    scans: Vec<ShardScan<'a, T>>,
    decode: Decode<T>,
    step: usize,
}

struct ShardScan<'a, T> {
    rows: &'a dyn OrderedStore,
    rest: Option<KeyRange>,
    ahead: VecDeque<(Scn, T)>,
}

impl<T> ShardScan<'_, T> {
    fn peek(&mut self, decode: Decode<T>, step: usize) -> Result<Option<Scn>, Error> {
        if let Some(range) = self.rest.take_if(|_| self.ahead.is_empty()).filter(|range| !range.is_empty()) {
            let found = self.rows.scan(&range, Limit::rows(step), Direction::Forward)?;
            self.rest = found.get(step - 1).map(|(last, _)| range.behind(last.clone(), Direction::Forward));
            self.ahead = found.iter().map(|(key, row)| decode(key, row)).collect::<Result<_, _>>()?;
        }
        Ok(self.ahead.front().map(|(scn, _)| *scn))
    }
}

impl<T> ByScn<'_, T> {
    /// The next SCN. Reads at most one step of each shard.
    pub(crate) fn peek(&mut self) -> Result<Option<Scn>, Error> {
        self.scans.iter_mut().try_fold(None, |first: Option<Scn>, scan| {
            Ok(first.into_iter().chain(scan.peek(self.decode, self.step)?).min())
        })
    }

    /// The rows with the next SCN.
    pub(crate) fn next(&mut self) -> Result<Option<SameScn<T>>, Error> {
        let (Some(scn), mut rows) = (self.peek()?, Vec::new()) else { return Ok(None) };
        for (shard, scan) in self.scans.iter_mut().enumerate() {
            while scan.peek(self.decode, self.step)? == Some(scn) {
                rows.extend(scan.ahead.pop_front().map(|(_, row)| (shard, row)));
            }
        }
        assert!(self.peek()?.is_none_or(|next| next > scn), "the rows of all shards come in the order of their SCNs");
        Ok(Some((scn, rows)))
    }
}
