//! Reads what an archive knows about tokens, edges, issuers and blocks after the moment of a restore. They are all in shard 0.

use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use skerry_model::{Scn, ShardId};

use super::{Archive, Error};
use crate::archive::base::{self, Manifest};
use crate::archive::limits::RESTORE_READS;
use crate::consensus::snapshot;
use crate::lost_quorum::{Credentials, LaterAccess};
use crate::shard::log_effect::LogRecord;
use crate::shard::raft::Command;

const SHARD: ShardId = ShardId::new(0);

impl Archive {
    /// For this timeline, and for those that began later. Damage after the moment must not prevent its restore, so it is only
    /// reported.
    pub(super) async fn later_access(&self, moment: Scn) -> Vec<LaterAccess> {
        let warn = |error: &Error| {
            tracing::warn!(%error, "a later part of the archive cannot be read: check whether revoked access has returned");
        };
        let mut others = Self::all(&self.store, Some(self.line.cluster)).await.inspect_err(warn).unwrap_or_default();
        others.retain(|other| other.line != self.line && other.bases.first().is_some_and(|first| first.scn > moment));
        let mut timelines = Vec::new();
        for archive in [self].into_iter().chain(&others) {
            let mut later = LaterAccess::default();
            drop(archive.read_access(moment, archive.line != self.line, &mut later).await.inspect_err(warn));
            timelines.extend((later.base.is_some() || !later.effects.is_empty()).then_some(later));
        }
        timelines
    }

    /// After an error, `later` has what was read before.
    async fn read_access(&self, moment: Scn, is_other: bool, later: &mut LaterAccess) -> Result<(), Error> {
        let (Some(first), Some(newest)) = (self.bases.first(), self.bases.last()) else { return Ok(()) };
        if is_other {
            later.first = Some(self.credentials(first).await?);
        }
        let mut reached = moment;
        if newest.scn > moment {
            (later.base, reached) = (Some(self.credentials(newest).await?), newest.shards[0].scn);
        }
        let names: Vec<_> = self.logs[0].iter().filter(|name| name.scn > reached).copied().collect();
        let read = stream::iter(names).map(|name| self.read(SHARD, name)).buffered(RESTORE_READS);
        let mut read = std::pin::pin!(read);
        while let Some((_, segment)) = read.try_next().await? {
            // Segments can overlap.
            for entry in segment.entries {
                if let Some(record) = entry.record.filter(|_| entry.scn > reached) {
                    let record = LogRecord::decode(&Command::new(record));
                    let record =
                        record.map_err(|error| Error::Apply { shard: SHARD, source: std::io::Error::other(error) })?;
                    later.effects.extend(Some(record.effect).filter(Credentials::depend_on));
                    reached = entry.scn;
                }
            }
        }
        Ok(())
    }

    async fn credentials(&self, base: &Manifest) -> Result<Credentials, Error> {
        let (shard, mut credentials) = (&base.shards[0], Credentials::default());
        for number in 0..shard.chunks.len() {
            let chunk = base::read_chunk(&self.store, base, shard, number).await?;
            credentials.add_rows(&snapshot::rows_of(number as u64, chunk)?)?;
        }
        Ok(credentials)
    }
}
