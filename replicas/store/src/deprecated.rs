//! Functions and limits of earlier releases, which programs may still name.

use std::path::Path;
use std::time::Duration;

use crate::Error;
use crate::fjall::FjallLog;
use crate::limits::{BLOB_BYTES_MIN, OVERLAY_BYTES_MAX};

impl FjallLog {
    /// # Errors
    /// As [`Self::open`].
    #[deprecated = "use `open_within`"]
    pub fn open_lasting(path: &Path) -> Result<Self, Error> {
        Self::open(path)
    }

    #[deprecated = "every database frees the space of deleted rows"]
    #[must_use]
    pub fn with_compaction(self, _path: &Path, _garbage: u64) -> Self {
        self
    }
}

#[deprecated = "no longer a limit"]
pub const OVERLAY_URGENT_BYTES: usize = OVERLAY_BYTES_MAX / 2;
#[deprecated = "no longer a limit"]
pub const SYNC_INTERVAL: Duration = Duration::from_secs(1);
#[deprecated = "no longer a limit"]
pub const STATE_MEMTABLE_BYTES: u64 = 16 << 20;
#[deprecated = "no longer a limit"]
pub const MEMTABLE_FLUSHED_BYTES_MIN: usize = 2 << 20;
#[deprecated = "no longer a limit"]
pub const OVERFULL_COMMITS_MAX: usize = 4;
#[deprecated = "no longer a limit"]
pub const STATE_TABLES_UNMERGED: u8 = 2;
#[deprecated = "no longer a limit"]
pub const LOG_MEMTABLE_BYTES: u64 = 64 << 20;
#[deprecated = "no longer a limit"]
pub const LOG_TABLE_BYTES: u64 = 16 << 20;
#[deprecated = "no longer a limit"]
pub const LOG_TABLES_UNMERGED: u8 = 2;
#[deprecated = "no longer a limit"]
pub const LOG_GARBAGE_BYTES_MIN: u64 = 64 << 20;
#[deprecated = "no longer a limit"]
pub const LOG_MERGED_BYTES_MAX: u64 = 1 << 30;
#[deprecated = "no longer a limit"]
pub const COPIED_BYTES_MAX: usize = BLOB_BYTES_MIN as usize;
#[deprecated = "no longer a limit"]
pub const STATE_JOURNAL_BYTES_MAX: u64 = 512 << 20;
#[deprecated = "no longer a limit"]
pub const LOG_JOURNAL_BYTES_MAX: u64 = 512 << 20;
#[deprecated = "no longer a limit"]
pub const STATE_CACHE_BYTES: u64 = 128 << 20;
#[deprecated = "no longer a limit"]
pub const LOG_FILES_CACHED: usize = 32;
#[deprecated = "no longer a limit"]
pub const LOG_CACHE_BYTES: u64 = 8 << 20;
