//! Deletes what no retained moment needs.

use skerry_model::{Scn, Timeline};

use super::{Archive, Error};
use crate::archive::files::{FileFolder, references};
use crate::archive::{self, prune, refusal};

/// Whose objects may be deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PruneScope {
    /// No cluster is known to run, so no timeline is deleted completely.
    Archive,
    /// This timeline runs, and no other one does.
    Beside(Timeline),
    /// Another timeline may run too.
    Only(Timeline),
}

/// Whether pruning deletes the old objects, or only counts them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PruneMode {
    Delete,
    /// A dry run. The count leaves out attached files, because unused files are known only after the old lists are deleted.
    Count,
}

#[derive(Debug, Default)]
pub struct Pruned {
    /// A file counts as one object.
    pub objects: u64,
    /// Why no files were deleted.
    pub damaged_list: Option<String>,
}

impl Archive {
    /// Deletes everything that is not needed to restore a moment since `since` or a restore point. `all` are the
    /// timelines of one cluster, as [`Self::all`] returns them. Returns how many objects were deleted. If this is
    /// interrupted, the archive is whole, and the next call deletes the rest.
    ///
    /// `running` is the timeline of the running cluster. It is never deleted completely. If it is `None`, no timeline
    /// is. The archive alone cannot tell an idle cluster from one that has ended.
    ///
    /// # Errors
    /// [`Error::Store`]. [`Error::Damaged`] after all other timelines are pruned.
    pub async fn prune(all: &[Self], since: Scn, running: Option<Timeline>) -> Result<u64, Error> {
        let scope = running.map_or(PruneScope::Archive, PruneScope::Beside);
        Ok(Self::prune_within(all, "the archive", since, scope, PruneMode::Delete).await?.objects)
    }

    /// Like [`Self::prune`]. `url` names the archive in errors.
    #[doc(hidden)]
    pub async fn prune_within(
        all: &[Self],
        url: &str,
        since: Scn,
        scope: PruneScope,
        mode: PruneMode,
    ) -> Result<Pruned, Error> {
        let only = if let PruneScope::Only(timeline) = scope { Some(timeline) } else { None };
        let mut deleted = 0;
        let mut damaged = None;
        for (at, archive) in all.iter().enumerate().filter(|(_, it)| only.is_none_or(|only| only == it.timeline())) {
            // If the next timeline began while this one went on, it belongs to another cluster that was restored.
            let next = all.get(at + 1).and_then(|next| next.bases.first()).map(|base| base.scn);
            let next = next.filter(|next| archive.last().is_some_and(|last| last < *next));
            let next = next.filter(|_| matches!(scope, PruneScope::Beside(running) if running != archive.timeline()));
            if next.is_none_or(|next| next > since) && refusal(&archive.store, archive.line).await?.is_some() {
                damaged = Some(archive.timeline());
                continue;
            }
            deleted += archive.prune_timeline(since, next, mode).await?;
        }
        if let Some(timeline) = damaged {
            return Err(Error::Damaged(timeline));
        }
        if mode == PruneMode::Count {
            return Ok(Pruned { objects: deleted, damaged_list: None });
        }
        let Some(any) = all.iter().find(|archive| !archive.logs.is_empty()) else { return Ok(Pruned::default()) };
        let folder = FileFolder::of_backups(any.store.clone(), url, any.cluster());
        let shards = u16::try_from(any.logs.len()).expect("a cluster has at most a few shards");
        let files = references::prune(&folder, any.cluster(), shards, only).await.map_err(archive::Error::from)?;
        Ok(Pruned { objects: deleted + files.uploads, damaged_list: files.damaged_list })
    }

    /// `next` is the first moment of the timeline that has replaced this one.
    async fn prune_timeline(&self, since: Scn, next: Option<Scn>, mode: PruneMode) -> Result<u64, Error> {
        let objects =
            Vec::from_iter(self.store.list(&self.line.to_string()).await?.into_iter().map(|object| object.name));
        let points = self.points.iter().map(|point| point.scn).collect();
        let unneeded = prune::unneeded(&prune::Content { objects: &objects, bases: &self.bases, points, next }, since);
        let (manifests, rest) = unneeded.split_at(unneeded.partition_point(|object| prune::is_manifest(object)));
        if mode == PruneMode::Delete {
            self.store.delete_all(manifests).await?;
            self.store.delete_all(rest).await?;
        }
        Ok(unneeded.len() as u64)
    }
}
