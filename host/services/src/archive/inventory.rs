//! Compares the objects in the store with what the cluster has archived. A store can lose objects: a rule deletes old ones, or
//! somebody puts back an older copy. This reads only names and sizes. `skerry backup verify` reads the contents.

use std::collections::BTreeMap;

use skerry_model::Scn;
use skerry_model::problem::Problem;

use super::base::{self, Manifest};
use super::names::SegmentName;
use super::store::Store;
use super::{ArchiveService, Error, route, segments};

/// The objects of this timeline in a store.
pub(super) struct Inventory {
    /// The base backups that have a manifest, oldest first.
    pub(super) bases: Vec<Manifest>,
    /// The size of each object of these backups, by its name.
    chunks: BTreeMap<String, u64>,
    /// The segments of each shard.
    pub(super) logs: Vec<Vec<SegmentName>>,
}

impl Inventory {
    /// Whether the store has all objects of a base backup, and the log after it up to an SCN.
    pub(super) fn leads_to(&self, base: &Manifest, scn: Scn) -> bool {
        let mut chunks = base.shards.iter().flat_map(|shard| {
            shard.chunks.iter().enumerate().map(move |(number, chunk)| (base.chunk(shard, number), chunk.bytes))
        });
        chunks.all(|(name, bytes)| self.chunks.get(&name) == Some(&bytes))
            && route::find(std::slice::from_ref(base), &self.logs, Some(scn.max(base.scn))).is_ok()
    }
}

/// What can be restored from the archive.
#[derive(Default)]
pub struct Restorable {
    /// The base backups, oldest first.
    pub bases: Vec<Manifest>,
    /// Every moment from this one on can be restored. `None` if the archive needs a new base backup.
    pub since: Option<Scn>,
    /// Whether the store has lost objects that the newest base backup needs.
    has_loss: bool,
}

impl ArchiveService {
    pub(super) async fn inventory(&self, store: &Store) -> Result<Inventory, Error> {
        let line = self.line();
        let bases = base::all(store, line).await?;
        let chunks = store.list(&line.bases()).await?.into_iter().map(|object| (object.name, object.bytes)).collect();
        let mut logs = Vec::new();
        for shard in self.0.node.shards() {
            logs.push(segments(store, line, shard.id).await?.0);
        }
        Ok(Inventory { bases, chunks, logs })
    }

    /// Lists the store.
    pub async fn restorable(&self) -> Result<Restorable, Problem> {
        Ok(self.restorable_in(&self.store().await?).await?)
    }

    async fn restorable_in(&self, store: &Store) -> Result<Restorable, Error> {
        // Read before the listing, so that the listing must have every segment up to this position.
        let archived = self.archived()?;
        let inventory = self.inventory(store).await?;
        let Some(archived) = archived else {
            return Ok(Restorable { bases: inventory.bases, since: None, has_loss: false });
        };
        let end = archived.iter().map(|archived| archived.scn).min().unwrap_or(Scn::ZERO);
        // The cluster knows the gaps before these backups already.
        let continued = || inventory.bases.iter().filter(|base| base.is_continued(&archived));
        let has_loss = continued().next_back().is_some_and(|newest| !inventory.leads_to(newest, end));
        let first = continued().find(|base| inventory.leads_to(base, end)).filter(|_| !has_loss);
        let since = first.map(|base| base.scn);
        Ok(Restorable { bases: inventory.bases, since, has_loss })
    }

    /// If the store has lost objects that a restore of the present needs, notes that in the store. The leader of shard 0
    /// finds the note, and makes a new base backup.
    pub(super) async fn note_loss(&self, store: &Store) -> Result<(), Error> {
        let Restorable { bases, has_loss, .. } = self.restorable_in(store).await?;
        if let Some(newest) = bases.last().filter(|_| has_loss) {
            let note = format!("the store has lost objects of the base backup {}, or of the log after it", newest.job);
            store.put(&self.line().refusal(), note.into()).await?;
        }
        Ok(())
    }
}
