//! How tables are written. fjall stores these options when it creates a keyspace, and has no call to change them. So
//! [`update`] edits its list of keyspaces while the database is closed. Each table describes itself, and stays readable.
//!
//! The list is a tree, whose layout is private to fjall:
//!
//! ```text
//! "c", keyspace: u64, name of the option  ->  levels: u8, one byte for each level
//! ```

use std::path::Path;

use ::fjall::config::{
    BlockSizePolicy, BloomConstructionPolicy, CompressionPolicy, FilterPolicy, FilterPolicyEntry, PartitioningPolicy,
};
use ::fjall::{CompressionType, KeyspaceCreateOptions, KvSeparationOptions};
use lsm_tree::{AbstractTree as _, Guard as _, SeqNo, SequenceNumberCounter};

use crate::limits;

/// For each level, and the last value for all further ones. Level 0 keeps its filters and indexes in memory. The others
/// split them into blocks, so that a miss in the cache reads 4 KiB and not the filter of a whole table.
const IS_PARTITIONED: [bool; 2] = [false, true];

/// Releases up to 0.2.0 refuse a database with any compression.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Compression {
    Off,
    /// Not levels 0 and 1, which are small and soon rewritten.
    LargeLevels,
    AllLevels,
}

impl Compression {
    fn by_level(self) -> &'static [bool] {
        match self {
            Self::Off => &[false],
            Self::LargeLevels => &[false, false, true],
            Self::AllLevels => &[true],
        }
    }
}

pub(super) fn of_log(compression: Compression) -> KeyspaceCreateOptions {
    common(compression).data_block_size_policy(BlockSizePolicy::all(limits::EDGE_BLOCK_BYTES))
}

/// Large values are stored in blob files, so that a compaction moves keys and not documents.
pub(super) fn of_state(compression: Compression) -> KeyspaceCreateOptions {
    let blobs = KvSeparationOptions::default()
        .separation_threshold(limits::BLOB_BYTES_MIN)
        // Every blob file may be rewritten once enough of it is deleted. By default only the oldest ones may.
        .age_cutoff(1.0)
        // This must never change: fjall copies blobs between files without recoding them.
        .compression(lz4_if(compression != Compression::Off));
    common(compression).with_kv_separation(Some(blobs))
}

fn common(compression: Compression) -> KeyspaceCreateOptions {
    let levels: Vec<_> = compression.by_level().iter().copied().map(lz4_if).collect();
    let filter = BloomConstructionPolicy::BitsPerKey(limits::FILTER_BITS_PER_KEY);
    KeyspaceCreateOptions::default()
        .data_block_compression_policy(CompressionPolicy::new(levels))
        .filter_policy(FilterPolicy::all(FilterPolicyEntry::Bloom(filter)))
        .filter_block_partitioning_policy(PartitioningPolicy::new(IS_PARTITIONED))
        .index_block_partitioning_policy(PartitioningPolicy::new(IS_PARTITIONED))
}

fn lz4_if(is_compressed: bool) -> CompressionType {
    if is_compressed { CompressionType::Lz4 } else { CompressionType::None }
}

/// Sets the partitioning of all keyspaces, and their compression unless it is `Off`, in one atomic step. The caller holds
/// the folder's lock. Returns a sequence number above all those in the list.
pub(super) fn update(database: &Path, compression: Compression) -> lsm_tree::Result<SeqNo> {
    let (folder, next) = (database.join("keyspaces/0"), SequenceNumberCounter::default());
    if !folder.join("current").try_exists()? {
        return Ok(0);
    }
    let list = lsm_tree::Config::new(folder, next.clone(), SequenceNumberCounter::default())
        .data_block_compression_policy(CompressionPolicy::disabled())
        .open()?;
    next.set(list.get_highest_seqno().map_or(0, |highest| highest + 1));
    let seqno = next.next();
    for row in list.prefix("c", seqno, None) {
        let (key, stored) = row.into_inner()?;
        let levels = match key.get(1 + size_of::<u64>()..) {
            Some(b"filter_block_partitioning_policy" | b"index_block_partitioning_policy") => &IS_PARTITIONED,
            Some(b"data_block_compression_policy") if compression != Compression::Off => compression.by_level(),
            _ => continue,
        };
        let mut wanted = vec![u8::try_from(levels.len()).expect("a tree has seven levels")];
        wanted.extend(levels.iter().copied().map(u8::from));
        if *stored != *wanted {
            list.insert(key, wanted, seqno);
        }
    }
    list.flush_active_memtable(0)?;
    Ok(next.get())
}
