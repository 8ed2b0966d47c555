//! How much free space a disk has, and whether this is too little to take writes.
//! A disk that was too full must free a little more than the limit before writes are taken again. Otherwise a node
//! whose disk is close to the limit would give up its leadership again and again.

use std::fmt;
use std::io;
#[cfg(not(target_family = "wasm"))]
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::limits::{DISK_FREE_BYTES_ENOUGH, DISK_FREE_BYTES_MIN, DISK_FREE_PERCENT_MIN, DISK_SPARE_PERCENT};

/// In bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskSpace {
    pub free: u64,
    pub total: u64,
}

impl DiskSpace {
    /// The space that must be free, in bytes: 5 % of the disk, but at least 1 GiB and at most 4 GiB.
    /// Without the upper bound, much of a large disk would lie idle.
    #[must_use]
    pub fn free_min(self) -> u64 {
        (self.total / 100 * DISK_FREE_PERCENT_MIN).clamp(DISK_FREE_BYTES_MIN, DISK_FREE_BYTES_ENOUGH)
    }

    /// `was_low` is the result of the last check.
    fn is_low(self, was_low: bool) -> bool {
        let spare = if was_low { self.free_min() / 100 * DISK_SPARE_PERCENT } else { 0 };
        self.free < self.free_min() + spare
    }
}

/// Reads how much space a disk has.
pub trait DiskProbe: Send + Sync + 'static {
    /// May block on the disk, so do not call it on a tokio worker.
    ///
    /// # Errors
    /// The error of the operating system.
    fn space(&self) -> io::Result<DiskSpace>;
}

/// The file system of a folder.
#[cfg(not(target_family = "wasm"))]
#[derive(Debug, Clone)]
pub struct FolderDisk(PathBuf);

#[cfg(not(target_family = "wasm"))]
impl FolderDisk {
    /// The folder must exist when its space is read.
    #[must_use]
    pub fn new(path: PathBuf) -> Self {
        Self(path)
    }
}

#[cfg(not(target_family = "wasm"))]
impl DiskProbe for FolderDisk {
    fn space(&self) -> io::Result<DiskSpace> {
        let found = fs4::statvfs(&self.0)?;
        Ok(DiskSpace { free: found.available_space(), total: found.total_space() })
    }
}

/// The disk has too little free space for more writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("its disk has {} free and must keep {}: free some space, and writes are taken again", Mebibytes(.0.free), Mebibytes(.0.free_min()))]
pub struct Shortage(pub DiskSpace);

struct Mebibytes(u64);

impl fmt::Display for Mebibytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} MiB", self.0 >> 20)
    }
}

/// Remembers how much space a disk had at the last check.
pub struct DiskMonitor {
    probe: Arc<dyn DiskProbe>,
    last: Mutex<LastLook>,
}

#[derive(Clone, Copy, Default)]
struct LastLook {
    /// `None` before the first check.
    space: Option<DiskSpace>,
    is_low: bool,
    /// Whether the last check failed.
    has_failed: bool,
}

impl DiskMonitor {
    /// Writes are taken until the first check.
    #[must_use]
    pub fn new(probe: Arc<dyn DiskProbe>) -> Self {
        Self { probe, last: Mutex::default() }
    }

    /// Checks the disk's space, and logs when writes are refused or taken again. If the space cannot be read, the last
    /// result stays valid. May block on the disk, so do not call it on a tokio worker.
    pub fn look(&self) {
        let found = self.probe.space();
        let mut last = self.last.lock();
        let before = *last;
        match found {
            Ok(space) => {
                *last = LastLook { space: Some(space), is_low: space.is_low(before.is_low), has_failed: false }
            }
            Err(error) => {
                last.has_failed = true;
                if !before.has_failed {
                    tracing::warn!(%error, "cannot read how much space the disk has");
                }
            }
        }
        let LastLook { space: Some(DiskSpace { free, total }), is_low, .. } = *last else { return };
        match (before.is_low, is_low) {
            (false, true) => tracing::warn!(free, total, "the disk is nearly full: writes are refused"),
            (true, false) => tracing::info!(free, total, "the disk has space again: writes are taken"),
            (true, true) | (false, false) => {}
        }
    }

    /// Whether there was too little free space at the last check.
    #[must_use]
    pub fn is_low(&self) -> bool {
        self.last.lock().is_low
    }

    /// The space at the last check. `None` before the first one.
    #[must_use]
    pub fn space(&self) -> Option<DiskSpace> {
        self.last.lock().space
    }

    /// # Errors
    /// [`Shortage`] if there was too little free space at the last check.
    pub fn check(&self) -> Result<(), Shortage> {
        let last = *self.last.lock();
        match last.space {
            Some(space) if last.is_low => Err(Shortage(space)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulated::Disk;

    const GIB: u64 = 1 << 30;

    #[test]
    fn five_percent_must_be_free_from_one_to_four_gibibytes() {
        let check = |total: u64, free: u64, was_low: bool, expected: bool| {
            assert_eq!(DiskSpace { free, total }.is_low(was_low), expected, "{free} of {total}, {was_low}");
        };
        check(10 * GIB, GIB, false, false);
        check(10 * GIB, GIB - 1, false, true);
        check(40 * GIB, 2 * GIB - 1024, false, true);
        check(40 * GIB, 2 * GIB, false, false);
        check(1000 * GIB, 4 * GIB - 1, false, true);
        check(1000 * GIB, 4 * GIB, false, false);
        // A disk that was low needs a little more.
        check(10 * GIB, GIB, true, true);
        check(10 * GIB, GIB + GIB / 10, true, false);
        check(u64::MAX, u64::MAX, true, false);
    }

    #[test]
    fn the_result_stays_the_same_until_the_next_check() {
        let disk = Disk::new(0);
        let monitor = DiskMonitor::new(Arc::new(disk.clone()));
        assert!(!monitor.is_low() && monitor.check().is_ok());
        disk.set_space(DiskSpace { free: 3 << 20, total: 10 * GIB });
        monitor.look();
        let shortage = monitor.check().unwrap_err().to_string();
        assert_eq!(
            shortage,
            "its disk has 3 MiB free and must keep 1024 MiB: free some space, and writes are taken again"
        );
        disk.set_space(DiskSpace { free: 9 * GIB, total: 10 * GIB });
        assert!(monitor.is_low());
        monitor.look();
        assert!(!monitor.is_low());
        assert_eq!(monitor.space().unwrap().free, 9 * GIB);
    }

    #[test]
    fn a_folder_has_disk_space_and_a_missing_folder_is_an_error() {
        let folder = tempfile::tempdir().unwrap();
        let room = FolderDisk::new(folder.path().to_owned()).space().unwrap();
        assert!(room.free <= room.total && room.total > 0);
        FolderDisk::new(folder.path().join("missing")).space().unwrap_err();
    }
}
