//! The names of the objects in an archive. They say what an object contains, so a listing is enough to find a gap, and a
//! late or repeated upload changes nothing.

use std::fmt;
use std::str::FromStr;

use skerry_model::{ClusterId, Scn, ShardId, Timeline};

/// One timeline of a cluster. Everything that is archived of it is in a folder of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Line {
    pub cluster: ClusterId,
    pub timeline: Timeline,
}

impl Line {
    /// A text that explains the cluster's folder. If it is missing, this is not the archive that the cluster has begun.
    #[must_use]
    pub fn about(&self, is_encrypted: bool) -> String {
        about(self.cluster, is_encrypted)
    }

    /// The folder with the segments of a shard's log.
    #[must_use]
    pub fn log(&self, shard: ShardId) -> String {
        format!("{self}/log/{:05}", shard.get())
    }

    /// The folder with the base backups.
    #[must_use]
    pub fn bases(&self) -> String {
        format!("{self}/base")
    }

    /// The note that the archive was proven. See [`Proof`](super::Proof).
    #[must_use]
    pub fn proof(&self) -> String {
        format!("{self}/proven")
    }

    /// The note that an object is damaged or lost. A successful `skerry backup verify` deletes it.
    #[must_use]
    pub fn refusal(&self) -> String {
        format!("{self}/refused")
    }

    /// The folder with the restore points.
    #[must_use]
    pub fn points(&self) -> String {
        format!("{self}/restore-points")
    }
}

pub(super) fn about(cluster: ClusterId, is_encrypted: bool) -> String {
    format!("{cluster}/about{}", if is_encrypted { "-encrypted" } else { "" })
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.cluster, self.timeline)
    }
}

/// The name of a segment: `FIRST-LAST-SCN-BEFORE-AFTER-BYTES`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentName {
    /// Log index of the first entry.
    pub first: u64,
    /// Log index of the last entry.
    pub last: u64,
    /// The SCN of the shard after the last entry.
    pub scn: Scn,
    /// The beginning of the hash over all entries before this segment.
    pub before: u64,
    /// The same with the entries of this segment.
    pub after: u64,
    /// The size of the object. A store may confirm an upload of which it has only a part.
    pub bytes: u64,
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first, last, scn, before, after, bytes } = self;
        write!(f, "{first:020}-{last:020}-{:020}-{before:016x}-{after:016x}-{bytes}", scn.bits())
    }
}

/// The text is not the name of a segment.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not the name of a segment")]
pub struct NoSegment(String);

impl FromStr for SegmentName {
    type Err = NoSegment;

    fn from_str(text: &str) -> Result<Self, NoSegment> {
        let parse = || {
            let mut parts = text.split('-');
            let mut number = |radix| u64::from_str_radix(parts.next()?, radix).ok();
            let (first, last, scn) = (number(10)?, number(10)?, Scn::from_bits(number(10)?));
            let (before, after, bytes) = (number(16)?, number(16)?, number(10)?);
            let name = Self { first, last, scn, before, after, bytes };
            // Only the name that this program would write. Readers compute the index after the last entry.
            (name.to_string() == text && first <= last && last < u64::MAX).then_some(name)
        };
        parse().ok_or_else(|| NoSegment(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_golden_and_round_trip() {
        let name =
            SegmentName { first: 7, last: 12, scn: Scn::from_bits(99), before: 0xab, after: u64::MAX, bytes: 77 };
        let text =
            "00000000000000000007-00000000000000000012-00000000000000000099-00000000000000ab-ffffffffffffffff-77";
        assert_eq!(name.to_string(), text);
        assert_eq!(text.parse(), Ok(name));
        for wrong in ["", "7-12-99-ab-ff-77", &text[1..], &format!("{text}-1"), &text.replace("-ffff", "-FFFF")] {
            assert!(wrong.parse::<SegmentName>().is_err(), "{wrong}");
        }
    }
}
