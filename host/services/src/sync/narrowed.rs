//! The feed of a shard without the entries of other subscriptions. If each of many edges writes documents of its own, their pulls
//! would otherwise take quadratic time, because each passes the entries of all others.
//!
//! Each entry names the previous one of its document. So the heads of a small subscription lead to all its entries.

use std::collections::BTreeMap;

use bytes::Bytes;
use skerry_channel::selection::Coverage;
use skerry_channel::subscription::Subscription;
use skerry_model::{Scn, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row};

use super::feed::Feed;
use super::limits::{BACKLOG_SAMPLE, PULL_STEPS_MAX};
use crate::shard::keys::feed;
use crate::shard::limits::FEED_STEP;
use crate::shard::read::{self, Deleted, Error};

/// A backlog is narrowed if at most one of this many entries concerns the subscription.
const CONCERNING_ONE_IN: usize = 4;

pub(super) struct NarrowedRows<'a> {
    rows: &'a dyn OrderedStore,
    /// Takes the place of the feed up to its last entry. That one is always kept, so that a cursor gets there.
    entries: BTreeMap<Bytes, Bytes>,
}

impl<'a> NarrowedRows<'a> {
    /// For a reader that begins `after` a position. Only entries up to the `cut` are left out, and only if that saves time.
    pub(super) fn new(
        whole: &Feed<'a>,
        subscription: &Subscription,
        after: Option<VersionId>,
        cut: Scn,
    ) -> Result<Self, Error> {
        let entries = match (subscription, after) {
            (Subscription::Only(_), Some(after)) => entries_of(whole, subscription, after, VersionId::last_of(cut))?,
            _ => None,
        };
        Ok(Self { rows: whole.rows, entries: entries.unwrap_or_default() })
    }
}

fn entries_of(
    whole: &Feed<'_>,
    subscription: &Subscription,
    after: VersionId,
    end: VersionId,
) -> Result<Option<BTreeMap<Bytes, Bytes>>, Error> {
    let (rows, backlog) = (whole.rows, feed::after(after).behind(feed::key(end), Direction::Backward));
    let sample = if backlog.is_empty() {
        Vec::new()
    } else {
        rows.scan(&backlog, Limit::rows(BACKLOG_SAMPLE), Direction::Forward)?
    };
    let Some((sampled, _)) = sample.get(BACKLOG_SAMPLE - 1) else { return Ok(None) };
    if concerning(whole, subscription, &sample)?.len() * CONCERNING_ONE_IN > BACKLOG_SAMPLE {
        return Ok(None);
    }
    // The rows to read at most: about as many as the backlog has.
    let records = |up_to: u64| usize::try_from(up_to.saturating_sub(after.ordinal.index) + 1).unwrap_or(usize::MAX);
    let length = BACKLOG_SAMPLE.saturating_mul(records(whole.progress.index))
        / records(feed::decode_key(sampled)?.ordinal.index);
    let (mut left, mut unvisited) = (length.min(PULL_STEPS_MAX * FEED_STEP), Vec::new());
    for (_, range) in whole.ranges(subscription) {
        let heads = read::documents(rows, &range, Deleted::After(after), left + 1)?;
        let Some(rest) = left.checked_sub(heads.len()) else { return Ok(None) };
        left = rest;
        unvisited.extend(heads.iter().map(|stored| stored.head.version));
    }
    // The scan of the heads can miss a document that is revived meanwhile.
    let later = rows.scan(&feed::after(end), Limit::rows(FEED_STEP), Direction::Forward)?;
    if later.len() == FEED_STEP {
        return Ok(None);
    }
    unvisited.extend(concerning(whole, subscription, &later)?);
    let mut entries = BTreeMap::new();
    while let Some(version) = unvisited.pop() {
        let key = feed::key(version);
        // Garbage collection deletes the entries of a document from the oldest on.
        if version > after
            && !entries.contains_key(&key)
            && let Some(row) = rows.get(&key)?
        {
            unvisited.extend(feed::decode(&row)?.previous);
            entries.insert(key, row);
        }
        if entries.len() > left {
            return Ok(None);
        }
    }
    entries.split_off(&feed::key(end));
    entries.extend(rows.scan(&backlog, Limit::rows(1), Direction::Backward)?);
    Ok(Some(entries))
}

fn concerning(whole: &Feed<'_>, subscription: &Subscription, entries: &[Row]) -> Result<Vec<VersionId>, Error> {
    let mut versions = Vec::new();
    for (key, row) in entries {
        let entry = feed::decode(row)?;
        if whole.coverage(subscription, entry.collection, &entry.key) != Coverage::Outside {
            versions.push(feed::decode_key(key)?);
        }
    }
    Ok(versions)
}

impl OrderedStore for NarrowedRows<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, skerry_store::Error> {
        self.rows.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, skerry_store::Error> {
        // Only `ReadAhead` limits a scan in bytes. It answers point reads from the result, so no entry may be left out.
        let last = self.entries.keys().next_back().filter(|_| limit == Limit::rows(limit.rows));
        let Some(last) = last.filter(|last| std::ops::RangeBounds::<[u8]>::contains(&range.bounds(), &last[..])) else {
            return self.rows.scan(range, limit, direction);
        };
        assert!(direction == Direction::Forward, "pulls read the feed forwards");
        let kept = self.entries.range::<[u8], _>(range.bounds()).take(limit.rows);
        let mut found: Vec<_> = kept.map(|(key, row)| (key.clone(), row.clone())).collect();
        if found.len() < limit.rows {
            found.extend(self.rows.scan(
                &range.clone().behind(last.clone(), direction),
                Limit::rows(limit.rows - found.len()),
                direction,
            )?);
        }
        Ok(found)
    }
}
