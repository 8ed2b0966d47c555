//! The migration of a node's databases, on a simulated disk.

use std::collections::BTreeMap;
use std::path::Path;

use openraft::EntryPayload;
use skerry_host::consensus::snapshot::current_rows;
use skerry_host::consensus::{log_store, migration};
use skerry_host::shard::apply::{ShardView, apply};
use skerry_host::shard::intents::Intents;
use skerry_host::shard::keys::{catalog, feed, header};
use skerry_host::shard::read;
use skerry_host::shard::record::Record;
use skerry_model::env::SystemRandom;
use skerry_model::{Scn, ShardId};
use skerry_store::fjall::{FjallRaftLog, FjallState};
use skerry_store::simulated::{Disk, Operation};
use skerry_store::{
    Batch, Direction, Durability, KeyRange, Keyspace, Limit, LogDb as _, OrderedStore, Row, StateDb as _,
};
use tokio_util::sync::CancellationToken;

use super::{SHARDS, folders};

/// So nodes that have stopped at different entries end with the same rows.
#[test]
fn converted_rows_equal_those_that_the_old_log_gives() {
    let (folder, mut unapplied, mut floor) = (folders(3), 0, Scn::ZERO);
    for node in ["core-1", "core-2", "core-3"] {
        let disk = load(&folder.path().join(node));
        migrate(&disk).unwrap();
        for shard in (0..SHARDS).map(ShardId::new) {
            let converted = current_rows(&disk.state(), shard).unwrap().unwrap();
            let applied = header::decode(&converted.get(&header::key()).unwrap().unwrap()).unwrap().applied.unwrap();
            let replayed = Disk::new(0).state().keyspace("replayed").unwrap();
            unapplied += replay(&disk, shard, applied.index, &*replayed);
            let mut expected = rows(&*converted);
            expected.retain(|(key, _)| *key != header::membership_key());
            assert_eq!(rows(&*replayed).len(), expected.len());
            rows(&*replayed).iter().zip(&expected).for_each(|(replayed, converted)| assert_eq!(replayed, converted));
            floor = floor.max(feed::floor::<read::Error>(&*converted).unwrap());
        }
    }
    assert!(unapplied > 0 && floor > Scn::ZERO, "a log is ahead of its state, and a feed was cut");
}

/// Applies a log up to an index. Returns the number of later entries.
fn replay(disk: &Disk, shard: ShardId, last: u64, rows: &dyn Keyspace) -> usize {
    let (mut header, intents, mut later) = (header::Header::default(), Intents::default(), 0);
    let followed = log_store::follow(&disk.log(), shard, 0, |entry| {
        let (index, mut batch, mut logged) = (entry.log_id.index, Batch::new(), None);
        if index > last {
            later += 1;
            return Ok::<_, log_store::Error>(());
        }
        if let EntryPayload::Normal(command) = entry.payload {
            let (record, catalog) =
                (logged.insert(Record::decode(&command).unwrap()), catalog::read::<read::Error>(rows).unwrap());
            let done = apply(ShardView { header: &header, catalog: &catalog, intents: &intents, rows }, index, record)
                .unwrap();
            (batch, header.scn, header.cluster) = (done.batch, done.scn, done.founded.or(header.cluster));
        }
        header.applied = Some(entry.log_id);
        header.effects = header.effects.after_entry(index, logged.as_ref(), &batch);
        batch.put(header::key(), header::encode(&header));
        Ok(rows.commit(batch)?)
    });
    followed.unwrap();
    later
}

#[test]
fn a_power_cut_at_any_write_leaves_the_old_folder_or_one_that_is_finished_later() {
    let old = load(&folders(3).path().join("core-1"));
    let new = old.copy();
    migrate(&new).unwrap();
    let mut cuts = BTreeMap::new();
    for operation in [Operation::LogWrite, Operation::LogSync, Operation::StateWrite, Operation::StateSync] {
        for done in 0.. {
            let disk = old.copy();
            disk.break_after(operation, done);
            if migrate(&disk).is_ok() {
                break;
            }
            disk.crash();
            let is_old = migration::is_needed(&disk.log()).unwrap();
            assert!(!is_old || contents(&disk) == contents(&old), "{operation:?} {done}");
            migrate(&disk).unwrap();
            assert!(contents(&disk) == contents(&new), "{operation:?} {done}");
            *cuts.entry(is_old).or_insert(0) += 1;
        }
    }
    assert!(cuts[&true] >= SHARDS && cuts[&false] >= SHARDS, "{cuts:?}");
}

#[test]
fn a_damaged_row_is_reported_and_the_old_folder_stays() {
    let disk = load(&folders(1).path().join("core-1"));
    let shard = current_rows(&disk.state(), ShardId::new(SHARDS - 1)).unwrap().unwrap();
    let (key, row) = shard.last(&skerry_host::shard::keys::head::all()).unwrap().unwrap();
    shard.commit(batch(vec![(key, row.slice(..3))])).unwrap();
    let before = contents(&disk);
    assert!(migrate(&disk).unwrap_err().to_string().contains("the row head cannot be read"));
    assert!(contents(&disk) == before);
}

fn migrate(disk: &Disk) -> Result<(), migration::Error> {
    migration::migrate(&disk.log(), &disk.state(), &SystemRandom, &CancellationToken::new())
}

fn load(folder: &Path) -> Disk {
    let (disk, state) = (Disk::new(0), FjallState::open(&folder.join("state")).unwrap());
    disk.log().commit(batch(rows(&FjallRaftLog::open(&folder.join("log")).unwrap())), Durability::Synced).unwrap();
    for name in state.keyspaces() {
        disk.state().keyspace(&name).unwrap().commit(batch(rows(&*state.keyspace(&name).unwrap()))).unwrap();
    }
    disk.state().sync().unwrap();
    disk
}

/// The rows that a node reads when it starts.
fn contents(disk: &Disk) -> Vec<Vec<Row>> {
    let of_shard = |shard| rows(&*current_rows(&disk.state(), ShardId::new(shard)).unwrap().unwrap());
    (0..SHARDS).map(of_shard).chain([rows(&disk.log())]).collect()
}

fn rows(store: &dyn OrderedStore) -> Vec<Row> {
    store.scan(&KeyRange::all(), Limit::rows(usize::MAX), Direction::Forward).unwrap()
}

fn batch(rows: Vec<Row>) -> Batch {
    let mut batch = Batch::new();
    rows.into_iter().for_each(|(key, value)| batch.put(key, value));
    batch
}
