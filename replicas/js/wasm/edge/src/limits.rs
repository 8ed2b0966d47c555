//! The limits of the edge in JavaScript, besides those of every edge.

use std::time::Duration;

/// The pages of the database that stay in memory, in bytes.
pub(crate) const CACHE_BYTES: usize = 16 << 20;
/// The room in the file that is freed when the storage is full, so that the edge can still store the verdicts on its pushes.
/// With the header of its page it takes 2 MiB.
pub(crate) const RESERVE_BYTES: usize = (2 << 20) - 4_096;
/// How long the first write waits for the validator of schemas.
pub(crate) const LOAD_WAIT_MAX: Duration = Duration::from_secs(5);
/// How long a database with plugins waits for their sandbox before it opens without.
pub(crate) const LOAD_WAIT_AT_START_MAX: Duration = Duration::from_secs(8);
