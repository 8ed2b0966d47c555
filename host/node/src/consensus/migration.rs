//! Migrates the data folder of a node of release 0.1.0. [`crate::shard::migration`] converts the contents.
//!
//! 1. The rows of each shard are converted into its next generation, without the header row. Release 0.1.0 can still
//!    start on the folder, and would delete such a generation as incomplete.
//! 2. One synced batch converts the node's identity. From now on, release 0.1.0 refuses the folder.
//! 3. The header rows complete the new generations. Once they are synced, the old generations are deleted.
//!
//! No progress is stored. After a crash, each shard whose current generation is an old one is converted again.

use std::sync::Arc;

use openraft::EntryPayload;
use skerry_model::env::Random;
use skerry_model::{NodeId, Nonce, Secret, ShardId};
use skerry_store::{Batch, Direction, Durability, Keyspace, Limit, LogDb, StateDb};
use tokio_util::sync::CancellationToken;

use super::identity::{Identity, own_key, peer_keys};
use super::limits::MIGRATION_REPORT_BYTES;
use super::{log_store, snapshot};
use crate::shard::keys::header::{self, Header};
use crate::shard::migration::{decode, is_old, rows};
use crate::shard::record::{self, Record};
use crate::shard::{keys, read};

/// Why a folder was not migrated. It still has all its data.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Store(#[from] skerry_store::Error),
    #[error(transparent)]
    Row(#[from] keys::Unreadable),
    #[error(transparent)]
    Rows(#[from] read::Error),
    #[error(transparent)]
    Log(#[from] log_store::Error),
    #[error(transparent)]
    Record(#[from] record::Unreadable),
    #[error(transparent)]
    Generation(#[from] snapshot::Error),
    #[error("the node was stopped")]
    Stopped,
}

/// Whether the folder with this log still belongs to release 0.1.0.
pub fn is_needed(log: &dyn LogDb) -> Result<bool, skerry_store::Error> {
    Ok(log.get(&own_key())?.is_some_and(|row| is_old(&row)))
}

/// Does nothing to a folder of a later release. Blocks on the disk. Nobody else may write to the databases meanwhile.
pub fn migrate(
    log: &dyn LogDb,
    state: &dyn StateDb,
    random: &dyn Random,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let Some(row) = log.get(&own_key())? else { return Ok(()) };
    let identity: Identity = if is_old(&row) {
        decode("identity", &row)?
    } else {
        // The start of the node reports an identity that cannot be read.
        let Ok(identity) = keys::decode("identity", &row) else { return Ok(()) };
        identity
    };
    let mut converted = Vec::new();
    for shard in (0..identity.founding.as_ref().map_or(0, |founding| founding.shards)).map(ShardId::new) {
        if is_old(&row) {
            check_log(log, shard)?;
        }
        converted.extend(convert(state, shard, stop)?);
    }
    if is_old(&row) {
        state.sync()?;
        log.commit(identity_rows(log, identity, random)?, Durability::Synced)?;
    }
    for ConvertedShard { shard, old_name, new, header } in converted {
        let mut batch = Batch::new();
        batch.put(header::key(), header::encode(&header));
        new.commit(batch)?;
        state.sync()?;
        state.delete_keyspace(&old_name)?;
        tracing::info!(%shard, "the shard is migrated from release 0.1.0");
    }
    Ok(())
}

struct ConvertedShard {
    shard: ShardId,
    old_name: String,
    new: Arc<dyn Keyspace>,
    header: Header,
}

/// Finds an unreadable record while the operator can still go back.
fn check_log(log: &dyn LogDb, shard: ShardId) -> Result<(), Error> {
    tracing::info!(%shard, "migrating from release 0.1.0: checking the log");
    let first = log_store::inspect(log, shard, u64::MAX)?.purged.map_or(0, |purged| purged.index + 1);
    log_store::follow(log, shard, first, |entry| match entry.payload {
        EntryPayload::Normal(command) => Ok(Record::decode(&command).map(drop)?),
        EntryPayload::Blank | EntryPayload::Membership(_) => Ok(()),
    })
}

/// `None` if the shard has no old rows.
fn convert(state: &dyn StateDb, shard: ShardId, stop: &CancellationToken) -> Result<Option<ConvertedShard>, Error> {
    let Some(old) = snapshot::current_rows(state, shard)? else { return Ok(None) };
    let Some(header) = old.get(&header::key())?.filter(|row| is_old(row)) else { return Ok(None) };
    let (header, [old_name, new_name]) = (rows::header(&header)?, snapshot::current_and_next(state, shard)?);
    state.delete_keyspace(&new_name)?;
    let (new, mut bytes, mut report_at) = (state.keyspace(&new_name)?, 0, 0);
    if header.applied.is_some() {
        rows::convert(&*old, |batch| {
            bytes += batch.bytes() as u64;
            if bytes >= report_at {
                tracing::info!(%shard, written_mib = bytes >> 20, "migrating from release 0.1.0: converting the rows");
                report_at += MIGRATION_REPORT_BYTES;
            }
            if stop.is_cancelled() { Err(Error::Stopped) } else { Ok(new.commit(batch)?) }
        })?;
    }
    Ok(Some(ConvertedShard { shard, old_name, new, header }))
}

fn identity_rows(log: &dyn LogDb, mut identity: Identity, random: &dyn Random) -> Result<Batch, Error> {
    let mut batch = Batch::new();
    for (key, row) in log.scan(&peer_keys(), Limit::rows(usize::MAX), Direction::Forward)? {
        batch.put(key, keys::encode(&decode::<(NodeId, Nonce)>("peer", &row)?));
    }
    // Several nodes would each choose another secret.
    let is_alone = batch.is_empty() && identity.members.keys().eq([&identity.node]);
    if let Some(founding) = identity.founding.as_mut().filter(|_| is_alone) {
        founding.secret = Some(Secret::new(Nonce::from_bytes(random.id())));
    }
    batch.put(own_key(), keys::encode(&identity));
    Ok(batch)
}
