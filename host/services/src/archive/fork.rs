//! Notices that a store has a later state of this timeline than the cluster. The cluster then runs on older folders, and gives the
//! same log indexes to other entries. A restore would mix both logs, so nothing more is stored there. The store keeps the lost writes.

use skerry_model::Scn;

use super::store::Store;
use super::{ArchiveService, Error, base, segments};
use crate::node::Shard;
use crate::shard::keys::archived;
use crate::shard::read;

/// A log entry, with the SCN of its shard after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Position {
    index: u64,
    scn: Scn,
}

impl ArchiveService {
    /// Like [`Self::fork_in`]. Folders become older only while their node is stopped, so a node checks its archive once.
    pub(super) async fn fork_in_archive(&self, store: &Store, url: &str) -> Result<Option<String>, Error> {
        if self.0.checked.lock().as_deref() == Some(url) {
            return Ok(None);
        }
        let fork = self.fork_in(store).await?;
        *self.0.checked.lock() = fork.is_none().then(|| url.to_owned());
        Ok(fork)
    }

    /// Says why nothing may be stored. It checks all shards, so that none of them passes the moment at which the others end.
    pub(super) async fn fork_in(&self, store: &Store) -> Result<Option<String>, Error> {
        let bases = base::all(store, self.line()).await?;
        for shard in self.0.node.shards() {
            let (log, _) = segments(store, self.line(), shard.id).await?;
            let of_log = log.iter().map(|segment| Position { index: segment.last, scn: segment.scn });
            let of_bases = bases.iter().filter_map(|base| base.shards.get(usize::from(shard.id.get())));
            let of_bases = of_bases.map(|base| Position { index: base.index, scn: base.scn });
            if let Some(last) = of_log.chain(of_bases).max()
                && self.has_lost(shard, last).await?
            {
                return Ok(Some(format!(
                    "the store has the log of shard {} up to SCN {}, and the cluster lacks a part of it, so it runs on older folders: \
                     restore it from that store, or run skerry recover, or use another URL",
                    shard.id, last.scn
                )));
            }
        }
        Ok(None)
    }

    /// Whether the shard lacks an entry, or has another one at its index. An entry that this node has purged counts as equal.
    async fn has_lost(&self, shard: &Shard, stored: Position) -> Result<bool, Error> {
        if stored.index > shard.state.progress().index {
            self.0.node.read_index(shard).await?;
            if stored.index > shard.state.progress().index {
                return Ok(true);
            }
        }
        let Some(mut own) = archived::read::<read::Error>(&shard.state.store())? else { return Ok(false) };
        while own.index < stored.index {
            let Some(segment) = self.make_segment_up_to(shard, own, stored.index).await? else { return Ok(false) };
            own = segment.to;
        }
        Ok(own.index == stored.index && own.scn != stored.scn)
    }
}
