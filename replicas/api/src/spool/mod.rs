//! Keeps the bytes of slow clients on the disk, so that they occupy no memory. A body that is not sent or read within
//! `SLOW_CLIENT_AFTER` moves to a [`Spool`], of which at most one block stays in memory.
//!
//! All spools of a process are blocks of one file, because each open file costs the server a connection. The file has no name, so
//! it ends with the process. It is emptied whenever no spool uses it. Without that file, or without room in it, bodies stay in memory.

pub(crate) mod incoming;
pub(crate) mod outgoing;

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use parking_lot::Mutex;
use skerry_model::memory::ServerKind;
use skerry_model::problem::{Outcome, Problem};
use skerry_pool::{Claim, Pool, PoolName, Size};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::limits::{EDGE_SPOOL_BYTES_MAX, SPOOL_BLOCK_BYTES, SPOOL_BYTES_MAX};

static SPACE: OnceLock<Space> = OnceLock::new();

struct Space {
    folder: PathBuf,
    bytes: Pool,
    /// Opened at the first use, when the server has created its folder.
    file: Mutex<Option<BlockFile>>,
}

struct BlockFile {
    file: File,
    blocks: u64,
    free: Vec<u64>,
}

/// Bytes that grow at their end. Dropping them frees their blocks.
pub struct Spool {
    space: &'static Space,
    /// The positions of the full blocks in the file.
    blocks: Vec<u64>,
    /// The bytes behind them.
    tail: Vec<u8>,
    _room: Claim,
}

/// Lets the servers of this process spool into a folder. Only the first call has an effect.
pub fn use_folder(folder: &Path, kind: ServerKind) {
    let limit = if kind == ServerKind::Edge { EDGE_SPOOL_BYTES_MAX } else { SPOOL_BYTES_MAX };
    let bytes = Pool::new(PoolName::Spool, Size::of(limit));
    SPACE.get_or_init(|| Space { folder: folder.to_owned(), bytes, file: Mutex::default() });
}

fn is_in_use() -> bool {
    SPACE.get().is_some()
}

impl Spool {
    /// `None` if the current tenant has no room for `bytes_max`.
    #[must_use]
    pub fn new(bytes_max: usize) -> Option<Self> {
        let space = SPACE.get()?;
        let Some(room) = space.bytes.try_take(bytes_max) else {
            drop(space.bytes.refusal("the spool is full"));
            return None;
        };
        Some(Self { space, blocks: Vec::new(), tail: Vec::new(), _room: room })
    }

    /// A spool that begins with these bytes. `None` also if the disk does not take them.
    #[must_use]
    pub fn beginning_with(bytes: &[u8], bytes_max: usize) -> Option<Self> {
        let mut spool = Self::new(bytes_max)?;
        spool.append(bytes).ok().map(|()| spool)
    }

    #[must_use]
    pub const fn length(&self) -> usize {
        self.blocks.len() * SPOOL_BLOCK_BYTES + self.tail.len()
    }

    /// # Errors
    /// A problem if the disk fails. A beginning of the bytes may have been added.
    pub fn append(&mut self, mut bytes: &[u8]) -> Result<(), Problem> {
        if self.tail.len() + bytes.len() < SPOOL_BLOCK_BYTES {
            self.tail.extend_from_slice(bytes);
            return Ok(());
        }
        self.space.with_file(|file| {
            while let Some((first, rest)) = bytes.split_at_checked(SPOOL_BLOCK_BYTES - self.tail.len()) {
                self.blocks.push(file.write(&[&self.tail[..], first].concat())?);
                self.tail.clear();
                bytes = rest;
            }
            self.tail.extend_from_slice(bytes);
            Ok(())
        })
    }

    /// Returns the bytes in a range, as far as there are any.
    ///
    /// # Errors
    /// A problem if the disk fails.
    pub fn read(&self, range: Range<usize>) -> Result<Vec<u8>, Problem> {
        let mut bytes = vec![0; range.end.min(self.length()).saturating_sub(range.start)];
        let mut done = 0;
        self.space.with_file(|file| {
            while done < bytes.len() {
                let offset = (range.start + done) % SPOOL_BLOCK_BYTES;
                let end = bytes.len().min(done + SPOOL_BLOCK_BYTES - offset);
                let piece = &mut bytes[done..end];
                match self.blocks.get((range.start + done) / SPOOL_BLOCK_BYTES) {
                    Some(block) => file.read(*block, offset, piece)?,
                    None => piece.copy_from_slice(&self.tail[offset..offset + piece.len()]),
                }
                done = end;
            }
            Ok(())
        })?;
        Ok(bytes)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if !self.blocks.is_empty() {
            // A file that cannot be emptied is used again.
            drop(self.space.with_file(|file| file.release(&self.blocks)));
        }
    }
}

impl Space {
    /// The disk may be slow, so a tokio worker first hands its other tasks to another thread.
    fn with_file<T>(&self, work: impl FnOnce(&mut BlockFile) -> io::Result<T>) -> Result<T, Problem> {
        let work = || {
            let mut opened = self.file.lock();
            let file = match opened.take() {
                Some(file) => file,
                None => BlockFile { file: tempfile::tempfile_in(&self.folder)?, blocks: 0, free: Vec::new() },
            };
            work(opened.insert(file))
        };
        let has_workers =
            Handle::try_current().is_ok_and(|handle| handle.runtime_flavor() == RuntimeFlavor::MultiThread);
        let done = if has_workers { tokio::task::block_in_place(work) } else { work() };
        done.map_err(|error| {
            let detail = format!("the server cannot keep a slow transfer on its disk ({error}): try again");
            Problem::unavailable(Outcome::NotProposed, detail)
        })
    }
}

impl BlockFile {
    fn write(&mut self, block: &[u8]) -> io::Result<u64> {
        let position = self.free.last().copied().unwrap_or(self.blocks);
        self.seek(position, 0)?;
        self.file.write_all(block)?;
        if self.free.pop().is_none() {
            self.blocks += 1;
        }
        Ok(position)
    }

    fn read(&mut self, position: u64, offset: usize, piece: &mut [u8]) -> io::Result<()> {
        self.seek(position, offset)?;
        self.file.read_exact(piece)
    }

    fn seek(&mut self, position: u64, offset: usize) -> io::Result<()> {
        self.file.seek(SeekFrom::Start(position * SPOOL_BLOCK_BYTES as u64 + offset as u64)).map(drop)
    }

    fn release(&mut self, positions: &[u64]) -> io::Result<()> {
        self.free.extend(positions);
        if self.free.len() as u64 == self.blocks {
            self.file.set_len(0)?;
            self.free.clear();
            self.blocks = 0;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    pub(super) fn enable() {
        use_folder(&std::env::temp_dir(), ServerKind::Core);
    }

    pub(super) fn content(length: usize) -> Vec<u8> {
        (0..=250).cycle().take(length).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        fn spools_that_share_the_file_keep_their_own_bytes(
            appends in prop::collection::vec((0..3_usize, 0..3 * SPOOL_BLOCK_BYTES, any::<bool>()), 1..12),
            start in 0..4 * SPOOL_BLOCK_BYTES,
            length in 0..4 * SPOOL_BLOCK_BYTES,
        ) {
            enable();
            let new = || (Spool::new(1).unwrap(), Vec::new());
            let mut spools = [new(), new(), new()];
            for (number, length, begins_again) in appends {
                if begins_again {
                    spools[number] = new();
                }
                let (spool, model) = &mut spools[number];
                spool.append(&content(length + number)[number..]).unwrap();
                model.extend_from_slice(&content(length + number)[number..]);
            }
            for (spool, model) in &spools {
                prop_assert!(spool.read(0..usize::MAX).unwrap() == *model);
                let expected = &model[start.min(model.len())..(start + length).min(model.len())];
                prop_assert!(spool.read(start..start + length).unwrap() == expected);
            }
        }
    }
}
