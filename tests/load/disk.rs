//! The disk space of data folders.

use std::path::Path;
use std::time::Duration;

use super::processor::pause;

/// The space that files take. Journals are longer, because their end is reserved but not written.
pub(super) fn disk_bytes(path: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().map(|entry| disk_bytes(&entry.path())).sum(),
        // A compaction may have deleted the file meanwhile.
        Err(_) => path.metadata().map_or(0, |file| file.blocks() * 512),
    }
}

/// Waits until the files in a folder have kept their size for two seconds.
pub(super) fn await_compactions(folder: &Path) {
    // Heartbeats and timers keep writing a few rows.
    const UNCHANGED_BYTES_MAX: u64 = 1 << 16;
    loop {
        let before = disk_bytes(folder);
        pause(Duration::from_secs(2));
        if disk_bytes(folder).abs_diff(before) <= UNCHANGED_BYTES_MAX {
            return;
        }
    }
}
