//! Finds the objects that no restore needs any more.
//!
//! Restore points are always made for the present moment, and base backups have later names than the ones before. So what is
//! unneeded now stays unneeded, and nobody has to be asked before it is deleted.

use skerry_model::Scn;

use super::base::Manifest;
use super::files::references;
use super::names::SegmentName;

/// What an archive has of one timeline.
pub struct Content<'a> {
    /// The names of all objects.
    pub objects: &'a [String],
    /// All complete base backups, oldest first.
    pub bases: &'a [Manifest],
    /// The SCNs of the restore points.
    pub points: Vec<Scn>,
    /// The first moment that can be restored on the next timeline. `None` if this one may still be in use.
    pub next: Option<Scn>,
}

/// The objects that are not needed to restore a moment since `since`, or a restore point. Manifests come first, and must
/// be deleted first, so that no backup loses a part before its manifest.
#[must_use]
pub fn unneeded(content: &Content<'_>, since: Scn) -> Vec<String> {
    let is_needed = content.next.is_none_or(|next| next > since);
    let lowest = content.points.iter().copied().chain(is_needed.then_some(since)).min();
    let mut unneeded: Vec<&String> = match (content.bases.first(), lowest) {
        // The first base backup may be in the making.
        (None, _) => Vec::new(),
        (Some(_), None) => content.objects.iter().collect(),
        (Some(oldest), Some(lowest)) => {
            let base = content.bases.iter().rfind(|base| base.scn <= lowest).unwrap_or(oldest);
            content.objects.iter().filter(|object| is_before(object, base)).collect()
        }
    };
    unneeded.sort_by_key(|object| !is_manifest(object));
    unneeded.into_iter().cloned().collect()
}

pub(super) fn is_manifest(object: &str) -> bool {
    object.ends_with("/manifest")
}

/// Whether an object belongs to an earlier backup, or has only log entries that the backup contains.
fn is_before(object: &str, base: &Manifest) -> bool {
    let mut parts = object.split('/').skip(2);
    match (parts.next(), parts.next(), parts.next()) {
        (Some("base"), Some(job), _) => job < base.job.as_str(),
        (Some("log"), Some(shard), Some(name)) => {
            let of_shard = base.shards.iter().find(|known| format!("{:05}", known.shard.get()) == shard);
            let last = name.parse::<SegmentName>().ok().map(|name| name.last);
            of_shard.zip(last).is_some_and(|(shard, last)| last <= shard.index)
        }
        (Some("files"), Some(shard), Some(name)) => references::is_before(shard, name, base),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use skerry_model::{ClusterId, ShardId, Timeline};

    use super::*;
    use crate::archive::base::ShardBase;

    fn base(scn: u64) -> Manifest {
        let shard = ShardBase {
            shard: ShardId::new(0),
            index: scn / 10,
            scn: Scn::from_bits(scn),
            header: Vec::new(),
            chunks: Vec::new(),
            log_bytes: 0,
        };
        let line = (ClusterId::from_bytes([1; 16]), Timeline::from_bytes([2; 16]));
        Manifest::new(line, format!("{scn:03}-1"), 0, BTreeMap::new(), vec![shard])
    }

    fn segment(first: u64, last: u64) -> String {
        let name = SegmentName { first, last, scn: Scn::from_bits(last * 10), before: 0, after: 0, bytes: 0 };
        format!("c/t/log/00000/{name}")
    }

    /// Checks which objects are deleted, by their numbers.
    #[track_caller]
    fn check(since: u64, points: &[u64], next: Option<u64>, expected: &[usize]) {
        let objects = [
            "c/t/base/100-1/00000/00000000-ab".to_owned(),
            "c/t/base/100-1/manifest".to_owned(),
            "c/t/base/150-1/00000/00000000-ab".to_owned(),
            "c/t/base/200-1/manifest".to_owned(),
            segment(9, 12),
            segment(13, 20),
            segment(19, 24),
            "c/t/restore-points/one".to_owned(),
        ];
        let points = points.iter().map(|scn| Scn::from_bits(*scn)).collect();
        let bases = [base(100), base(200)];
        let content = Content { objects: &objects, bases: &bases, points, next: next.map(Scn::from_bits) };
        let found = unneeded(&content, Scn::from_bits(since));
        let numbers: Vec<_> =
            found.iter().map(|name| objects.iter().position(|known| known == name).unwrap()).collect();
        assert_eq!(numbers, expected);
    }

    #[test]
    fn everything_before_the_oldest_needed_backup_is_deleted() {
        check(199, &[], None, &[]);
        check(200, &[], None, &[1, 0, 2, 4, 5]);
        check(200, &[120], None, &[]);
        check(50, &[], None, &[]);
    }

    #[test]
    fn an_old_timeline_is_deleted_unless_a_restore_point_needs_it() {
        check(300, &[], Some(250), &[1, 3, 0, 2, 4, 5, 6, 7]);
        check(300, &[210], Some(250), &[1, 0, 2, 4, 5]);
        check(240, &[], Some(250), &[1, 0, 2, 4, 5]);
    }
}
