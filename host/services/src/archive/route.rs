//! Finds the way to a moment: a base backup, and the segments to apply after it. Reads only names, so the same code
//! proves that a restore point can be reached.

use skerry_model::{Scn, ShardId};

use super::base::Manifest;
use super::names::SegmentName;

/// Why a moment cannot be restored.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error(
        "the archive has no complete base backup: check that the URL ends before the folder with the cluster's id. A new \
         archive gets its first backup within minutes"
    )]
    NoBase,
    #[error("the archive begins later, at SCN {first}")]
    TooEarly { first: Scn },
    #[error("the archive reaches only to SCN {last}")]
    TooLate { last: Scn },
    /// Segments are missing, or were never written.
    #[error("the archive lacks the log entries {from} to {to} of shard {shard}: it reaches SCN {last}")]
    Gap { shard: ShardId, from: u64, to: u64, last: Scn },
}

/// The objects that a restore needs.
#[derive(Debug, Clone, PartialEq)]
pub struct Route<'a> {
    /// The SCN up to which the segments of all shards lead.
    pub last: Scn,
    pub base: &'a Manifest,
    /// For each shard, the segments in the order of their entries. They can overlap.
    pub logs: Vec<Vec<SegmentName>>,
}

/// Finds the objects for the moment `to`, or for the end of the archive. `bases` are in the order of their SCNs, and
/// `logs` has the segments of each shard.
///
/// # Errors
/// [`Error`], with the nearest moment that can be restored.
pub fn find<'a>(bases: &'a [Manifest], logs: &[Vec<SegmentName>], to: Option<Scn>) -> Result<Route<'a>, Error> {
    let first = bases.first().ok_or(Error::NoBase)?.scn;
    let base = bases.iter().rfind(|base| to.is_none_or(|to| base.scn <= to)).ok_or(Error::TooEarly { first })?;
    let paths: Vec<Path> =
        base.shards.iter().zip(logs).map(|(shard, log)| follow(shard.index, shard.scn, log, to)).collect();
    let last = paths.iter().map(|path| path.scn).min().unwrap_or(base.scn);
    // Even the end of the archive is not before the moment of the base backup.
    let is_short = |path: &Path| path.gap_end.is_some() || path.scn < to.unwrap_or(base.scn);
    let short = base.shards.iter().zip(&paths).find(|(_, path)| is_short(path));
    match short {
        None => Ok(Route { base, last, logs: paths.into_iter().map(|path| path.segments).collect() }),
        Some((shard, Path { next, gap_end: Some(end), .. })) => {
            Err(Error::Gap { shard: shard.shard, from: *next, to: *end, last })
        }
        Some(_) => Err(Error::TooLate { last }),
    }
}

/// How far the segments of one shard lead.
struct Path {
    segments: Vec<SegmentName>,
    /// The SCN that is reached.
    scn: Scn,
    /// The first entry after the segments.
    next: u64,
    /// The last missing entry, if there are segments behind a gap.
    gap_end: Option<u64>,
}

/// Follows the segments of a shard, which are in the order of their first entries.
fn follow(index: u64, scn: Scn, log: &[SegmentName], to: Option<Scn>) -> Path {
    let mut path = Path { segments: Vec::new(), scn, next: index + 1, gap_end: None };
    let mut rest = log.iter().peekable();
    let mut longest: Option<&SegmentName> = None;
    while to.is_none_or(|to| path.scn < to) {
        while let Some(segment) = rest.next_if(|segment| segment.first <= path.next) {
            longest = longest.filter(|known| known.last >= segment.last).or(Some(segment));
        }
        let Some(segment) = longest.filter(|segment| segment.last >= path.next) else {
            path.gap_end = rest.peek().map(|behind| behind.first - 1);
            return path;
        };
        (path.scn, path.next) = (segment.scn, segment.last + 1);
        path.segments.push(*segment);
    }
    path
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use skerry_model::{ClusterId, Timeline};

    use super::*;
    use crate::archive::base::ShardBase;

    fn base(scn: u64, indexes: &[u64]) -> Manifest {
        let shard = |(number, index): (u16, &u64)| ShardBase {
            shard: ShardId::new(number),
            index: *index,
            scn: Scn::from_bits(scn),
            header: Vec::new(),
            chunks: Vec::new(),
            log_bytes: 0,
        };
        Manifest::new(
            (ClusterId::from_bytes([1; 16]), Timeline::from_bytes([2; 16])),
            scn.to_string(),
            0,
            BTreeMap::new(),
            (0..).zip(indexes).map(shard).collect(),
        )
    }

    /// Segments whose SCNs are ten times their last index.
    fn log(ranges: &[(u64, u64)]) -> Vec<SegmentName> {
        let name = |&(first, last): &(u64, u64)| SegmentName {
            first,
            last,
            scn: Scn::from_bits(last * 10),
            before: 0,
            bytes: 0,
            after: 0,
        };
        ranges.iter().map(name).collect()
    }

    #[track_caller]
    fn check(ranges: &[(u64, u64)], to: Option<u64>, expected: Result<&[(u64, u64)], Error>) {
        let bases = [base(50, &[5]), base(200, &[20])];
        let found = find(&bases, &[log(ranges)], to.map(Scn::from_bits));
        let pairs = |route: Route<'_>| route.logs[0].iter().map(|name| (name.first, name.last)).collect::<Vec<_>>();
        assert_eq!(found.map(pairs), expected.map(<[_]>::to_vec));
    }

    #[test]
    fn the_newest_base_before_the_moment_is_used() {
        let all = [(1, 8), (9, 12), (13, 25), (26, 30)];
        check(&all, Some(50), Ok(&[]));
        check(&all, Some(51), Ok(&[(1, 8)]));
        check(&all, Some(199), Ok(&[(1, 8), (9, 12), (13, 25)]));
        check(&all, Some(200), Ok(&[]));
        check(&all, Some(300), Ok(&[(13, 25), (26, 30)]));
        check(&all, None, Ok(&[(13, 25), (26, 30)]));
    }

    #[test]
    fn overlapping_and_repeated_segments_are_of_no_harm() {
        check(&[(1, 8), (1, 10), (3, 9), (9, 9), (9, 12), (11, 14)], Some(130), Ok(&[(1, 10), (11, 14)]));
    }

    #[test]
    fn a_moment_behind_a_gap_is_refused_with_its_bounds() {
        let gap = |from, to, last| Error::Gap { shard: ShardId::new(0), from, to, last: Scn::from_bits(last) };
        check(&[(1, 8), (11, 14)], Some(120), Err(gap(9, 10, 80)));
        check(&[(1, 22), (24, 30)], None, Err(gap(23, 23, 220)));
        check(&[(1, 8), (11, 14)], Some(80), Ok(&[(1, 8)]));
    }

    #[test]
    fn a_moment_outside_the_archive_is_refused_with_the_nearest_one() {
        check(&[(1, 8)], Some(49), Err(Error::TooEarly { first: Scn::from_bits(50) }));
        check(&[(1, 25)], Some(251), Err(Error::TooLate { last: Scn::from_bits(250) }));
        assert_eq!(find(&[], &[], None), Err(Error::NoBase));
    }

    #[test]
    fn the_slowest_shard_decides_how_far_the_archive_reaches() {
        let bases = [base(50, &[5, 5])];
        let logs = [log(&[(6, 30)]), log(&[(6, 20)])];
        assert_eq!(find(&bases, &logs, Some(Scn::from_bits(250))), Err(Error::TooLate { last: Scn::from_bits(200) }));
        assert!(find(&bases, &logs, Some(Scn::from_bits(200))).is_ok());
    }
}
