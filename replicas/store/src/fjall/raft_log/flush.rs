//! Writes full memtables of the log to files, on a thread. fjall's worker would do that without syncing the names of the blob
//! files. So this thread holds the flush lock from before a memtable is sealed, and the worker finds nothing left to write. The
//! worker still replaces journals and compacts.

use std::sync::mpsc;
use std::thread::{self, JoinHandle};

use ::fjall::{AbstractTree as _, Database, Keyspace, PersistMode};

use crate::fjall::blobs;

/// At most one flush runs at a time.
#[derive(Default)]
pub(super) struct Flusher(Option<JoinHandle<::fjall::Result<()>>>);

impl Flusher {
    /// Seals the memtable, and begins to write it. As back-pressure, it first waits for the previous flush.
    pub(super) fn begin(&mut self, database: &Database, keyspace: &Keyspace) -> ::fjall::Result<()> {
        self.finish()?;
        let (database, keyspace, (unsealed, sealing)) = (database.clone(), keyspace.clone(), mpsc::channel::<()>());
        let flush = move || flush(&database, &keyspace, || drop(unsealed));
        self.0 = Some(thread::Builder::new().name("skerry-flush".to_owned()).spawn(flush)?);
        sealing.recv().expect_err("the sender is only dropped");
        Ok(())
    }

    /// Waits until the sealed memtable is in synced files.
    pub(super) fn finish(&mut self) -> ::fjall::Result<()> {
        self.0.take().map_or(Ok(()), |thread| thread.join().unwrap_or(Err(::fjall::Error::Poisoned)))
    }
}

impl Drop for Flusher {
    /// The thread holds the folder's lock. After an error, the journal still has the rows.
    fn drop(&mut self) {
        drop(self.finish());
    }
}

fn flush(database: &Database, keyspace: &Keyspace, on_sealed: impl FnOnce()) -> ::fjall::Result<()> {
    let tree = &keyspace.tree;
    let lock = tree.get_flush_lock();
    let memtable = tree.active_memtable();
    let is_sealed = keyspace.rotate_memtable()?;
    on_sealed();
    database.persist(PersistMode::SyncData)?;
    if !is_sealed || tree.sealed_memtable_count() > 1 {
        // It was empty, or fjall has sealed a memtable itself, as after a commit of over 64 MiB. Only fjall can list those.
        tree.flush(&lock, 0)?;
        return Ok(blobs::sync_names(keyspace)?);
    }
    // The newest version of a key comes first, and the log has no snapshots.
    let mut last_key = None;
    let rows =
        memtable.iter().filter(|row| last_key.replace(row.key.user_key.clone()).as_ref() != Some(&row.key.user_key));
    let (tables, blob_files) = tree.flush_to_tables(rows.map(Ok))?.unwrap_or_default();
    blobs::sync_names(keyspace)?;
    let oldest_reader = database.supervisor.snapshot_tracker.get_seqno_safe_to_gc();
    Ok(tree.register_tables(&tables, blob_files.as_deref(), None, &[memtable.id()], oldest_reader)?)
}
