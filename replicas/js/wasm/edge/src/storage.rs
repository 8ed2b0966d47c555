//! The edge's rows in redb, a copy-on-write B-tree in one file. fjall needs threads and folders.
//!
//! Even deleting a row needs free pages. So the file has a *reserve*, which is given up when the file cannot grow.
//!
//! IndexedDB is asynchronous, whereas `LogDb` is not. So with IndexedDB, all rows would have to be in memory.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use redb::{
    BackendError, CompactionMode, ReadOnlyTable, ReadableDatabase as _, ReadableTable as _, ReadableTableMetadata as _,
    StorageBackend, TableDefinition, WriteTransaction,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_store::disk::{DiskProbe, DiskSpace};
use skerry_store::{Batch, Direction, Durability, Error, KeyRange, Limit, LogDb, OrderedStore, Row};
use wasm_bindgen::JsValue;

use crate::host::{SharedHost, message};
use crate::limits::{CACHE_BYTES, RESERVE_BYTES};

type Table = TableDefinition<'static, &'static [u8], &'static [u8]>;

const ROWS: Table = Table::new("rows");
const SETTINGS: Table = Table::new("settings");
const RESERVE: Table = Table::new("reserve");
/// Has rows only during a scrub.
const SPARE: Table = Table::new("spare");
/// A value that takes one page of 4 KiB for itself.
const FILLER: [u8; 3 << 10] = [0; 3 << 10];
const NAME: &str = "the edge's database";

/// A value that a native edge has in a file or in its options. The numbers are stored.
#[derive(Clone, Copy)]
pub(crate) enum Setting {
    Replica = 1,
    Account = 2,
    HasPlugins = 3,
    UnfinishedScrubs = 4,
}

pub(crate) struct Storage {
    /// `None` once it is closed.
    database: Mutex<Option<redb::Database>>,
    /// The rows of the last commit, if they have been read. Opening them for each read would take longer than the read.
    committed: Mutex<Option<Snapshot>>,
    /// Each snapshot has a clone.
    readers: Arc<()>,
    file: File,
    pub(crate) is_full: bool,
    has_weak_flush: bool,
}

impl Storage {
    pub(crate) fn open(host: SharedHost, is_full: bool, has_weak_flush: bool) -> Result<Self, Error> {
        let file = File(host);
        file.clear_if_unfinished().map_err(unreadable)?;
        let database =
            redb::Builder::new().set_cache_size(CACHE_BYTES).create_with_backend(file.clone()).map_err(unreadable)?;
        let opened = Self {
            database: Mutex::new(Some(database)),
            committed: Mutex::default(),
            readers: Arc::default(),
            file,
            is_full,
            has_weak_flush,
        };
        opened.write(0, 0, |transaction| {
            drop((transaction.open_table(ROWS)?, transaction.open_table(SETTINGS)?));
            let mut reserve = transaction.open_table(RESERVE)?;
            if is_full {
                reserve.pop_first()?;
            } else if reserve.is_empty()? {
                reserve.insert(&[][..], &vec![0; RESERVE_BYTES][..])?;
            }
            Ok(())
        })?;
        Ok(opened)
    }

    pub(crate) fn close(&self) {
        self.committed.lock().take();
        self.database.lock().take();
    }

    pub(crate) fn setting<T: DeserializeOwned>(&self, setting: Setting) -> Result<Option<T>, Error> {
        let value = self.read_table(SETTINGS)?.get(&[setting as u8])?;
        let value = value.map(|value| serde_json::from_slice(&value)).transpose();
        value.map_err(|error| unreadable(io::Error::from(error)))
    }

    pub(crate) fn set(&self, setting: Setting, value: &impl Serialize) -> Result<(), Error> {
        let value = serde_json::to_vec(value).expect("plain data serializes");
        self.write(1, value.len(), |transaction| {
            transaction.open_table(SETTINGS)?.insert(&[setting as u8][..], &value[..])?;
            Ok(())
        })
    }

    fn read_table(&self, table: Table) -> Result<Snapshot, Error> {
        let transaction = self.database.lock().as_ref().ok_or_else(closed)?.begin_read().map_err(unreadable)?;
        Ok(Snapshot {
            rows: Arc::new(transaction.open_table(table).map_err(unreadable)?),
            _reader: Arc::clone(&self.readers),
        })
    }

    fn rows(&self) -> Result<Snapshot, Error> {
        let mut committed = self.committed.lock();
        let rows = committed.take().map_or_else(|| self.read_table(ROWS), Ok)?;
        Ok(committed.insert(rows).clone())
    }

    fn write(
        &self,
        rows: usize,
        bytes: usize,
        change: impl FnOnce(&WriteTransaction) -> Result<(), redb::Error>,
    ) -> Result<(), Error> {
        self.committed.lock().take();
        let begun = self.database.lock().as_ref().ok_or_else(closed)?.begin_write();
        let written = begun.map_err(redb::Error::from).and_then(|mut transaction| {
            // Tabs rarely close cleanly. Without quick repair, the next start reads the whole file. But with it, redb trusts
            // the flush, and never falls back to the previous commit if a checksum is wrong.
            transaction.set_quick_repair(!self.has_weak_flush);
            change(&transaction)?;
            Ok(transaction.commit()?)
        });
        written.map_err(|error| Error::Write { keyspace: NAME.to_owned(), rows, bytes, source: cause(error) })
    }

    /// Moves the pages in use to the start of the file, and cuts off the rest. There must be no snapshot.
    fn shrink(&self) -> Result<(), Error> {
        let compacted = self.database.lock().as_mut().ok_or_else(closed)?.compact(CompactionMode::Balanced);
        compacted.map(drop).map_err(|error| Error::Write {
            keyspace: NAME.to_owned(),
            rows: 0,
            bytes: 0,
            source: cause(error),
        })
    }
}

impl OrderedStore for Storage {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        self.rows()?.get(key)
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        self.rows()?.scan(range, limit, direction)
    }
}

impl LogDb for Storage {
    /// Every commit is synced.
    fn commit(&self, batch: Batch, _: Durability) -> Result<(), Error> {
        self.write(batch.len(), batch.bytes(), |transaction| {
            let mut table = transaction.open_table(ROWS)?;
            for (key, value) in batch.rows() {
                match value {
                    Some(value) => table.insert(&key[..], &value[..])?,
                    None => table.remove(&key[..])?,
                };
            }
            Ok(())
        })
    }

    /// A page keeps the bytes of deleted rows, whether it is free or in use. So this moves all rows to new pages, and then fills
    /// the free ones with zeros. Only the growth of the file shows that none is left, so the file must shrink again.
    fn scrub(&self) -> Result<bool, Error> {
        self.committed.lock().take();
        if self.is_full || Arc::strong_count(&self.readers) > 1 {
            return Ok(false);
        }
        // A scrub that exceeds the quota stops the edge, which must not happen at each start.
        let unfinished: u32 = self.setting(Setting::UnfinishedScrubs)?.unwrap_or(0) + 1;
        self.set(Setting::UnfinishedScrubs, &unfinished)?;
        if !unfinished.is_power_of_two() {
            return Ok(false);
        }
        let step = |change: &dyn Fn(&WriteTransaction) -> Result<(), redb::Error>| self.write(0, 0, change);
        step(&|all| {
            [(SPARE, None), (ROWS, Some(SPARE)), (SPARE, Some(ROWS))].into_iter().try_for_each(|it| drain(all, it))
        })?;
        // The old pages are free after two further commits.
        step(&|_| Ok(())).and_then(|()| step(&|_| Ok(())))?;
        step(&|transaction| {
            let (mut spare, size) = (transaction.open_table(SPARE)?, self.file.len().ok());
            for number in (0..u32::MAX).take_while(|_| size.is_some() && self.file.len().ok() == size) {
                spare.insert(&number.to_be_bytes()[..], &FILLER[..])?;
            }
            Ok(())
        })?;
        step(&|transaction| drain(transaction, (SPARE, None)))?;
        self.shrink()?;
        self.set(Setting::UnfinishedScrubs, &0_u32).map(|()| true)
    }

    fn snapshot(&self) -> Option<Box<dyn OrderedStore>> {
        Some(Box::new(self.rows().ok()?))
    }
}

/// Takes all rows out of a table, and perhaps puts them into another one.
fn drain(transaction: &WriteTransaction, (from, into): (Table, Option<Table>)) -> Result<(), redb::Error> {
    let (mut from, mut into) =
        (transaction.open_table(from)?, into.map(|into| transaction.open_table(into)).transpose()?);
    while let Some((key, value)) = from.pop_first()? {
        if let Some(into) = &mut into {
            into.insert(key.value(), value.value())?;
        }
    }
    Ok(())
}

impl DiskProbe for Storage {
    /// Browsers tell no exact numbers, so only a failed write shows that the storage is full.
    fn space(&self) -> io::Result<DiskSpace> {
        Ok(DiskSpace { free: if self.is_full { 0 } else { u64::MAX }, total: u64::MAX })
    }
}

#[derive(Clone)]
struct Snapshot {
    rows: Arc<ReadOnlyTable<&'static [u8], &'static [u8]>>,
    _reader: Arc<()>,
}

impl OrderedStore for Snapshot {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, Error> {
        Ok(self.rows.get(key).map_err(unreadable)?.map(|value| Bytes::copy_from_slice(value.value())))
    }

    fn scan(&self, range: &KeyRange, limit: Limit, direction: Direction) -> Result<Vec<Row>, Error> {
        let (mut rows, mut bytes) = (Vec::new(), 0);
        if range.is_empty() {
            return Ok(rows);
        }
        let mut found = self.rows.range(range.bounds()).map_err(unreadable)?;
        while rows.len() < limit.rows && bytes < limit.bytes {
            let next = if direction == Direction::Forward { found.next() } else { found.next_back() };
            let Some((key, value)) = next.transpose().map_err(unreadable)? else { break };
            bytes += key.value().len() + value.value().len();
            rows.push((Bytes::copy_from_slice(key.value()), Bytes::copy_from_slice(value.value())));
        }
        Ok(rows)
    }
}

#[derive(Debug, Clone)]
struct File(SharedHost);

impl File {
    /// redb writes the magic number of a new file last. If a tab was closed before that, redb would refuse the file for ever.
    fn clear_if_unfinished(&self) -> io::Result<()> {
        let size = self.0.size().map_err(failed)?;
        // A finished file has the reserve or has had it. A damaged one must be kept.
        if size == 0.0 || size > RESERVE_BYTES as f64 {
            return Ok(());
        }
        let mut magic = [0; 8];
        self.0.read(0.0, &mut magic).map_err(failed)?;
        if magic == [0; 8] { self.0.truncate(0.0).map_err(failed) } else { Ok(()) }
    }
}

impl StorageBackend for File {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.size().map_err(failed)? as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        Ok(self.0.read(offset as f64, out).map_err(failed)?)
    }

    fn set_len(&self, len: u64) -> Result<(), BackendError> {
        Ok(self.0.truncate(len as f64).map_err(failed)?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(self.0.flush().map_err(failed)?)
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        Ok(self.0.write(offset as f64, data).map_err(failed)?)
    }
}

fn failed(thrown: JsValue) -> io::Error {
    io::Error::other(message(thrown))
}

fn cause(error: impl Into<redb::Error>) -> Arc<io::Error> {
    Arc::new(io::Error::other(error.into().to_string()))
}

fn unreadable(error: impl Into<redb::Error>) -> Error {
    Error::Read { keyspace: NAME.to_owned(), source: cause(error) }
}

fn closed() -> Error {
    Error::Closed { writer: NAME.to_owned() }
}
