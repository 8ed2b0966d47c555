//! The databases on disk, with fjall. Log and state have a fjall database each, because fjall locks a database's
//! journal during a sync, and all other writes to this database wait.
//!
//! Invariants:
//! - A log commit is one fjall batch, synced with fdatasync if requested.
//! - A state commit stays within one keyspace. fjall batches over several keyspaces are not atomic after a crash.
//!
//! After a write or sync error, fjall fails all later writes to the database, and the process must stop.

use std::path::Path;
use std::sync::Arc;

use ::fjall::Database;

pub use self::log::FjallLog;
pub use self::state::FjallState;
use crate::Error;

#[cfg(test)]
mod crashes;
mod keyspace;
mod log;
mod repair;
mod state;
#[cfg(test)]
mod tests;

fn open_database(
    path: &Path,
    configure: impl FnOnce(::fjall::DatabaseBuilder<Database>) -> ::fjall::DatabaseBuilder<Database>,
) -> Result<Database, Error> {
    configure(Database::builder(path)).open().map_err(|error| match error {
        ::fjall::Error::Locked => Error::Locked { path: path.to_owned() },
        source => Error::Open { path: path.to_owned(), source: Arc::new(source) },
    })
}
