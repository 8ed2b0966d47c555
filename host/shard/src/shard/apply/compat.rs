//! The released entry point, which takes a record in its stored form.

use super::{Application, Error, ShardView, apply_record};
use crate::shard::record::Record;

/// Computes what the record at `index` changes in a shard.
///
/// # Errors
/// [`Error`]: the node must stop.
pub fn apply(shard: ShardView<'_>, index: u64, record: &Record) -> Result<Application, Error> {
    apply_record(shard, index, &record.clone().into())
}
