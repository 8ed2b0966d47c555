//! The released encodings of a shard, and the released functions that take them. This code converts, and decides nothing.

pub mod log;
mod stranded;
#[doc(hidden)]
pub mod unproven;

use skerry_store::Batch;

use super::effects::EffectHash;
use super::log_effect::LogRecord;
use super::record::Record;

impl EffectHash {
    /// The hash after a log entry. `record` is `None` for an entry of Raft itself.
    #[must_use]
    pub fn after_entry(self, index: u64, record: Option<&Record>, batch: &Batch) -> Self {
        self.after_record(index, record.cloned().map(LogRecord::from).as_ref(), batch)
    }
}
