//! Keys and values in the log database.
//!
//! A key is the shard (u16), the kind of row (u8), and for an entry its index (u64). All are big-endian, so the entries
//! of a shard are next to each other and in order. A value is a format version (u8) and CBOR.

use std::ops::Range;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::ids::ShardId;
use skerry_store::{KeyRange, value};

use super::Error;

/// The format version that this code writes, and the only one that it reads.
const FORMAT: u8 = 1;

/// The kinds of rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LogRow {
    /// The last vote.
    Vote = 1,
    /// Id of the last entry that the node knows to be committed.
    Committed = 2,
    /// Id of the last purged entry.
    Purged = 3,
    Entry = 4,
}

/// The key of a kind that has only one row per shard.
pub(super) fn key(shard: ShardId, kind: LogRow) -> Bytes {
    let [high, low] = shard.get().to_be_bytes();
    Bytes::copy_from_slice(&[high, low, kind as u8])
}

pub(super) fn entry_key(shard: ShardId, index: u64) -> Bytes {
    let mut key = [0; 11];
    key[..2].copy_from_slice(&shard.get().to_be_bytes());
    key[2] = LogRow::Entry as u8;
    key[3..].copy_from_slice(&index.to_be_bytes());
    Bytes::copy_from_slice(&key)
}

/// The index in an entry's key.
pub(super) fn index_of(key: &Bytes) -> Result<u64, Error> {
    let index = key.get(3..).and_then(|index| index.try_into().ok());
    Ok(u64::from_be_bytes(index.ok_or_else(|| Error::Key { key: hex::encode(key) })?))
}

/// The keys of the entries from `start` up to, but not including, `end`.
pub(super) fn entry_range(shard: ShardId, start: u64, end: u64) -> KeyRange {
    KeyRange::new(entry_key(shard, start)..entry_key(shard, end))
}

pub(super) fn entries_below(shard: ShardId, end: u64) -> Range<Bytes> {
    entry_key(shard, 0)..entry_key(shard, end)
}

pub(super) fn all_entries(shard: ShardId) -> KeyRange {
    KeyRange::prefix(key(shard, LogRow::Entry))
}

/// Appends an encoded value to `buffer`.
pub(super) fn encode_into(buffer: &mut Vec<u8>, value: &impl Serialize) {
    value::encode_into(FORMAT, value, buffer);
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    value::encode(FORMAT, value, 0)
}

/// Decodes the value of a row. The key is only for the error.
pub(super) fn decode<T: DeserializeOwned>(key: &Bytes, value: &Bytes) -> Result<T, Error> {
    value::decode(FORMAT, value).map_err(|source| Error::Value { key: hex::encode(key), source })
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use skerry_model::ids::NodeId;

    use super::*;
    use crate::shard::raft::{Command, Entry, LogId, TypeConfig, Vote};

    const SHARD: ShardId = ShardId::new(0x0102);

    #[track_caller]
    fn check<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: &T, golden: &str) {
        let encoded = encode(value);
        assert_eq!(hex::encode(&encoded), golden);
        assert_eq!(&decode::<T>(&key(SHARD, LogRow::Vote), &encoded).unwrap(), value);
    }

    #[test]
    fn keys_keep_their_encoding() {
        assert_eq!(hex::encode(key(SHARD, LogRow::Vote)), "010201");
        assert_eq!(hex::encode(key(SHARD, LogRow::Committed)), "010202");
        assert_eq!(hex::encode(key(SHARD, LogRow::Purged)), "010203");
        assert_eq!(hex::encode(entry_key(SHARD, 0x0a)), "010204000000000000000a");
        assert_eq!(index_of(&entry_key(SHARD, 77)).unwrap(), 77);
        assert!(index_of(&key(SHARD, LogRow::Entry)).is_err());
    }

    fn log_id() -> LogId {
        openraft::testing::log_id::<TypeConfig>(3, NodeId::new(5), 9)
    }

    #[test]
    fn rows_keep_their_encoding() {
        check(
            &Vote::new(2, NodeId::new(5)),
            "01a2696c65616465725f6964a2647465726d0269766f7465645f666f720569636f6d6d6974746564f4",
        );
        check(&log_id(), "01a2696c65616465725f69640365696e64657809");
        check(
            &Entry { log_id: log_id(), payload: EntryPayload::Blank },
            "01a2666c6f675f6964a2696c65616465725f69640365696e64657809677061796c6f616465426c616e6b",
        );
        check(
            &Entry { log_id: log_id(), payload: EntryPayload::Normal(Command::new(vec![7, 8])) },
            "01a2666c6f675f6964a2696c65616465725f69640365696e64657809677061796c6f6164a1664e6f726d616c420708",
        );
    }

    #[test]
    fn unreadable_rows_are_reported_with_their_key() {
        let key = key(SHARD, LogRow::Purged);
        let error = decode::<LogId>(&key, &Bytes::from_static(&[9, 1])).unwrap_err().to_string();
        assert_eq!(error, "cannot read row 010203 of the log: it has format 9, this version reads format 1");
        let error = decode::<LogId>(&key, &Bytes::new()).unwrap_err().to_string();
        assert_eq!(error, "cannot read row 010203 of the log: it is empty");
        let error = decode::<LogId>(&key, &Bytes::from_static(&[FORMAT, 0xff])).unwrap_err().to_string();
        assert!(error.starts_with("cannot read row 010203 of the log: it cannot be decoded: "), "{error}");
    }
}
