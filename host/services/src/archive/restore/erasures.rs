//! Repeats the erasures that came after the moment of a restore.

use skerry_model::request::Address;
use skerry_model::{ShardId, Timeline, VersionId};

use super::{Archive, Error};
use crate::archive::erasures::objects::MarkerFolder;
use crate::archive::erasures::{erase_again, unerased};
use crate::archive::roll_call::Notes;
use crate::archive::{self, base};
use crate::consensus::state_machine::{ShardState, StateMachine};

/// The source of an [`Error::Apply`].
#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "the markers of erased documents in {folder} are damaged or lost after version {after}, so erased documents could return"
)]
pub struct IncompleteErasures {
    pub(super) shard: ShardId,
    folder: String,
    after: VersionId,
}

/// Documents that are restored, although a fork has erased them.
#[derive(Debug, Clone)]
pub struct SkippedErasures {
    pub fork: Timeline,
    pub documents: Vec<Address>,
}

/// What a restore could not repeat, or must not.
#[derive(Debug, Default)]
pub(super) struct Unrepeated {
    pub(super) incomplete: Vec<IncompleteErasures>,
    pub(super) skipped: Vec<SkippedErasures>,
}

impl Archive {
    /// Whether an older timeline has run beside this one, which has not taken over since.
    #[doc(hidden)]
    pub async fn is_practice(&self) -> Result<bool, Error> {
        Ok(Notes::in_backups(&self.store, self.line.cluster).is_fork(self.line.timeline).await?)
    }

    pub(super) async fn repeat_erasures(
        &self,
        machine: &mut StateMachine,
        replica: &ShardState,
        unrepeated: &mut Unrepeated,
    ) -> Result<(), Error> {
        let shard = replica.id;
        let notes = Notes::in_backups(&self.store, self.line.cluster);
        let mut folders = MarkerFolder::all(&self.store, self.line.cluster, shard).await?;
        if folders.iter().all(|folder| folder.line != self.line) {
            folders.push(MarkerFolder { store: &self.store, line: self.line, shard });
        }
        let custody = replica.catalog().custody().clone();
        let mut forks = Vec::new();
        for folder in folders {
            let timeline = folder.line.timeline;
            if timeline != self.line.timeline && !custody.descends_from(timeline) && notes.is_fork(timeline).await? {
                forks.push(folder);
                continue;
            }
            let mut reader = folder.reader().await?;
            while let Some(markers) = reader.next().await? {
                erase_again(machine, replica, &markers).await.map_err(|source| Error::Apply { shard, source })?;
            }
            let bases = base::all(&self.store, folder.line).await?;
            let promised = bases.iter().map(|base| base.erased_up_to(shard)).max().unwrap_or(VersionId::ZERO);
            let lost = reader.lost_after(promised).map(|after| IncompleteErasures {
                shard,
                folder: folder.first_path(),
                after,
            });
            unrepeated.incomplete.extend(lost);
        }
        for fork in forks {
            let documents = unerased_in(replica, fork).await?;
            unrepeated
                .skipped
                .extend((!documents.is_empty()).then_some(SkippedErasures { fork: fork.line.timeline, documents }));
        }
        Ok(())
    }
}

async fn unerased_in(replica: &ShardState, folder: MarkerFolder<'_>) -> Result<Vec<Address>, archive::Error> {
    let lives = replica.lives()?;
    let mut documents = Vec::new();
    let mut reader = folder.reader().await?;
    while let Some(markers) = reader.next().await? {
        for (collection, key) in unerased(replica, &markers)? {
            documents.extend(lives.by_id(collection).map(|(name, _)| Address { collection: name.clone(), key }));
        }
    }
    documents.sort_unstable();
    documents.dedup();
    Ok(documents)
}
