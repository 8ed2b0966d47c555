//! The blobs of a simulated edge. A flush writes a blob to the edge's disk, and a crash loses the others.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::{fmt, io};

use bytes::Bytes;
use skerry_edge::attachments::blobs::{Blobs, Done};
use skerry_model::Nonce;
use skerry_store::simulated::SimulatedLog;
use skerry_store::{Batch, Direction, Durability, Error, KeyRange, Limit, LogDb as _, OrderedStore as _};

/// No row of an edge begins with it.
const PREFIX: &[u8] = &[0xfe];

pub(super) struct DiskBlobs(Mutex<State>);

struct State {
    log: SimulatedLog,
    written: BTreeMap<Nonce, Vec<u8>>,
}

impl State {
    fn content(&mut self, blob: Nonce) -> Result<&mut Vec<u8>, Error> {
        let stored = self.log.get(&[PREFIX, blob.as_bytes()].concat())?;
        Ok(self.written.entry(blob).or_insert_with(|| stored.unwrap_or_default().into()))
    }

    fn commit(&mut self, blob: Nonce, content: Option<Bytes>) -> Result<(), Error> {
        let mut batch = Batch::new();
        batch.push([PREFIX, blob.as_bytes()].concat().into(), content);
        self.written.remove(&blob);
        self.log.commit(batch, Durability::Synced)
    }
}

impl DiskBlobs {
    pub(super) fn new(log: SimulatedLog) -> Self {
        Self(Mutex::new(State { log, written: BTreeMap::new() }))
    }

    fn run<T: Send + 'static>(&self, work: impl FnOnce(&mut State) -> Result<T, Error>) -> Done<T> {
        Box::pin(std::future::ready(
            work(&mut self.0.lock().expect("a panic ends the world")).map_err(io::Error::other),
        ))
    }
}

impl Blobs for DiskBlobs {
    fn names(&self) -> Done<Vec<Nonce>> {
        self.run(|state| {
            let rows = state.log.scan(&KeyRange::prefix(PREFIX), Limit::rows(usize::MAX), Direction::Forward)?;
            Ok(rows.iter().filter_map(|(key, _)| key.last_chunk().copied().map(Nonce::from_bytes)).collect())
        })
    }

    fn read(&self, blob: Nonce, at: usize, bytes: usize) -> Done<Bytes> {
        self.run(|state| Ok(state.content(blob)?.iter().skip(at).take(bytes).copied().collect()))
    }

    fn write(&self, blob: Nonce, at: usize, bytes: Bytes) -> Done<()> {
        self.run(|state| {
            let content = state.content(blob)?;
            content.resize(content.len().max(at + bytes.len()), 0);
            content[at..at + bytes.len()].copy_from_slice(&bytes);
            Ok(())
        })
    }

    fn flush(&self, blob: Nonce) -> Done<()> {
        self.run(|state| state.content(blob).cloned().and_then(|content| state.commit(blob, Some(content.into()))))
    }

    fn remove(&self, blob: Nonce) -> Done<()> {
        self.run(|state| state.commit(blob, None))
    }
}

impl fmt::Debug for DiskBlobs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DiskBlobs")
    }
}
