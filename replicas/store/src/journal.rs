//! Reads the bytes of a fjall journal, and tells a torn end from damage. Knows nothing of files.
//!
//! Until a sync returns, the pages of all unsynced batches can reach the disk in any order. So after a power cut, whole
//! batches may follow a torn one. None of them was acknowledged, and all can be dropped, also by a member of a Raft group.
//!
//! A batch that is written behind an unsynced batch says so: it deletes the key [`BEHIND_UNSYNCED`]. So a whole batch
//! without this mark proves that all bytes before it were synced. If these are unreadable, the journal is damaged.
//!
//! The layout is private to fjall, whose version is pinned. All numbers are little-endian:
//!
//! ```text
//! start  1, rows: u32, sequence number: u64
//! row    2, is deleted: u8, compression: u8, keyspace: u64, key: u16, value: u32, stored value: u32, key, stored value
//! end    3, XXH3 of the rows: u64, "FJL" 3
//! ```

use xxhash_rust::xxh3::xxh3_64;

use crate::Batch;

/// No row has this key, so neither readers nor earlier releases notice its deletion.
pub(crate) const BEHIND_UNSYNCED: &[u8] = b"\xff\xffunsynced";
/// Ends each batch, and is the content of a database's file `version`.
pub(crate) const MAGIC: [u8; 4] = *b"FJL\x03";

const START: u8 = 1;
const ROW: u8 = 2;
const END: u8 = 3;

/// What follows the readable batches of a journal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tail {
    /// Nothing, or the zeros with which the file was created.
    Empty,
    /// Bytes that a power cut can have left.
    Torn,
    /// An unreadable batch that had been synced.
    Damaged,
}

/// The length of the whole batches at the beginning of `bytes`.
pub(crate) fn readable(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    while let Some(batch) = first_batch(rest) {
        rest = batch.rest;
    }
    bytes.len() - rest.len()
}

/// The length of the whole batches at the beginning of a journal, and what follows them.
pub(crate) fn inspect(journal: &[u8]) -> (usize, Tail) {
    let readable = readable(journal);
    let mut tail = &journal[readable..];
    if tail.iter().all(|byte| *byte == 0) {
        return (readable, Tail::Empty);
    }
    while !tail.is_empty() {
        tail = match first_batch(tail) {
            Some(batch) if batch.is_behind_unsynced => batch.rest,
            Some(_) => return (readable, Tail::Damaged),
            None => &tail[1..],
        };
    }
    (readable, Tail::Torn)
}

struct WholeBatch<'a> {
    is_behind_unsynced: bool,
    rest: &'a [u8],
}

fn first_batch(bytes: &[u8]) -> Option<WholeBatch<'_>> {
    let mut rest = bytes.strip_prefix(&[START])?;
    let count = u32::from_le_bytes(take(&mut rest)?);
    let _sequence_number: [u8; 8] = take(&mut rest)?;
    let (rows, mut is_behind_unsynced) = (rest, false);
    for _ in 0..count {
        rest = rest.strip_prefix(&[ROW])?;
        let _flags_and_keyspace: [u8; 10] = take(&mut rest)?;
        let key_bytes = u16::from_le_bytes(take(&mut rest)?);
        let _value_bytes: [u8; 4] = take(&mut rest)?;
        let stored_bytes = u32::from_le_bytes(take(&mut rest)?);
        is_behind_unsynced |= rest.split_off(..usize::from(key_bytes))? == BEHIND_UNSYNCED;
        rest = rest.get(stored_bytes as usize..)?;
    }
    let rows = &rows[..rows.len() - rest.len()];
    rest = rest.strip_prefix(&[END])?;
    let checksum = u64::from_le_bytes(take(&mut rest)?);
    rest = rest.strip_prefix(&MAGIC)?;
    (xxh3_64(rows) == checksum).then_some(WholeBatch { is_behind_unsynced, rest })
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

/// Appends a batch to the journal of a simulated disk. Keyspace and sequence number are 0.
pub(crate) fn append(journal: &mut Vec<u8>, batch: &Batch) {
    let number = |length: usize| u32::try_from(length).expect("a batch is smaller than 4 GiB").to_le_bytes();
    journal.push(START);
    journal.extend(number(batch.len()));
    journal.extend([0; 8]);
    let first_row = journal.len();
    for (key, value) in batch.rows() {
        journal.extend([ROW, u8::from(value.is_none())]);
        journal.extend([0; 9]);
        journal.extend(u16::try_from(key.len()).expect("a batch refuses longer keys").to_le_bytes());
        let value = value.map_or(&[][..], |value| value);
        journal.extend(number(value.len()).repeat(2));
        journal.extend_from_slice(key);
        journal.extend_from_slice(value);
    }
    let checksum = xxh3_64(&journal[first_row..]);
    journal.push(END);
    journal.extend(checksum.to_le_bytes());
    journal.extend(MAGIC);
}
