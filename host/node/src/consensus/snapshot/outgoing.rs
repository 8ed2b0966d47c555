//! The rows of a shard at one log id, cut into chunks.
//!
//! Invariant: where a chunk ends depends only on the rows in it, never on rows that are local to the node.

use bytes::Bytes;
use skerry_store::{Direction, KeyRange, Limit, OrderedStore, Row, blocking};

use super::chunk::{self, Chain};
use super::{Error, Snapshot, SnapshotHandle, stays_behind};
use crate::shard::keys::header;
use crate::shard::raft::{LogId, SnapshotMeta};

/// A snapshot to be sent. Until it is dropped, the store keeps all rows that it contains, also those deleted meanwhile.
pub struct Outgoing {
    id: LogId,
    header: Bytes,
    rows: Box<dyn OrderedStore>,
    chunk_bytes: usize,
    /// The last chunk read.
    held: Option<Chunk>,
    /// Number of the chunk to read next.
    next: u64,
    /// The last key read. The next chunk begins after it.
    after: Option<Bytes>,
    /// The digest over the chunks read so far.
    chain: Chain,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Chunk {
    pub(super) number: u64,
    pub(super) digest: [u8; 32],
    pub(super) rows: Bytes,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Next {
    Chunk(Chunk),
    /// There are no more chunks. The digest covers all chunks and the header row.
    End {
        digest: [u8; 32],
        header: Bytes,
    },
}

/// The snapshot that consists of `rows`, or `None` if no log entry has been applied to them.
pub fn stored(rows: Box<dyn OrderedStore>, chunk_bytes: usize) -> Result<Option<Snapshot>, Error> {
    let Some(header) = blocking(|| rows.get(&header::key()))? else { return Ok(None) };
    let Some(id) = header::decode(&header)?.applied else { return Ok(None) };
    let meta =
        SnapshotMeta { last_log_id: Some(id), last_membership: blocking(|| header::membership::<Error>(&*rows))? };
    let (held, after, chain) = (None, None, Chain::default());
    let outgoing = Outgoing { id, header, rows, chunk_bytes, held, next: 0, after, chain };
    Ok(Some(Snapshot { meta, snapshot: SnapshotHandle::Outgoing(outgoing) }))
}

impl Outgoing {
    /// The id of the last log entry that the snapshot contains; also its name.
    #[must_use]
    pub fn id(&self) -> LogId {
        self.id
    }

    /// The value of the header row.
    #[must_use]
    pub fn header(&self) -> &Bytes {
        &self.header
    }

    /// The rows of the next chunk, or `None` after the last one. Blocks on the disk.
    pub fn next_chunk(&mut self) -> Result<Option<Bytes>, skerry_store::Error> {
        let rows = self.read()?;
        Ok((!rows.is_empty()).then(|| chunk::encode(&rows)))
    }

    /// The chunk with this number, or [`Next::End`] if there is none. Also reads all chunks before it that were not
    /// read yet, because the final digest covers them. Blocks on the disk.
    pub(super) fn chunk(&mut self, number: u64) -> Result<Next, skerry_store::Error> {
        if let Some(held) = self.held.as_ref().filter(|held| held.number == number) {
            return Ok(Next::Chunk(held.clone()));
        }
        if number < self.next {
            (self.held, self.next, self.after, self.chain) = (None, 0, None, Chain::default());
        }
        loop {
            let rows = self.read()?;
            if rows.is_empty() {
                return Ok(Next::End { digest: self.chain.end(&self.header), header: self.header.clone() });
            }
            let rows = chunk::encode(&rows);
            let read = Chunk { number: self.next, digest: *blake3::hash(&rows).as_bytes(), rows };
            self.chain = self.chain.with(&read.digest);
            self.next += 1;
            self.held = Some(read.clone());
            if read.number == number {
                return Ok(Next::Chunk(read));
            }
        }
    }

    /// The rows of the next chunk. Empty after the last chunk.
    fn read(&mut self) -> Result<Vec<Row>, skerry_store::Error> {
        let mut rows = Vec::new();
        let mut bytes = 0;
        while bytes < self.chunk_bytes {
            let range = match &self.after {
                Some(after) => KeyRange::all().behind(after.clone(), Direction::Forward),
                None => KeyRange::all(),
            };
            let found = self.rows.scan(&range, Limit::bytes(self.chunk_bytes - bytes), Direction::Forward)?;
            let Some((last, _)) = found.last() else { break };
            self.after = Some(last.clone());
            let carried = found.into_iter().filter(|(key, _)| !stays_behind(key));
            rows.extend(carried.inspect(|(key, value)| bytes += key.len() + value.len()));
        }
        Ok(rows)
    }
}
