//! Lets a caller that blocks do its own reads and writes. A read from the cache takes a few microseconds, and waking another thread and
//! being woken by it takes ten times as long. An asynchronous caller never does them itself, because the disk could hold up its runtime.

use tokio::runtime::Runtime;

use crate::limits::{CALLER_STACK_BYTES_MIN, SPARE_STACK_BYTES};

tokio::task_local! {
    /// Set only while [`block_on`] polls its work. Tasks that the work spawns do not inherit it.
    static MAY_BLOCK: ();
}

/// Runs work of an edge on the calling thread. If that has too little stack left for a deep document, it borrows another stack.
pub fn block_on<T>(runtime: &Runtime, work: impl Future<Output = T>) -> T {
    stacker::maybe_grow(CALLER_STACK_BYTES_MIN, SPARE_STACK_BYTES, || runtime.block_on(MAY_BLOCK.scope((), work)))
}

pub(super) fn may_block() -> bool {
    MAY_BLOCK.try_with(|()| ()).is_ok()
}

/// A write may need the whole stack of the owner's thread. Borrowing so large a stack would cost more than waking the owner.
pub(super) fn may_write() -> bool {
    may_block() && stacker::remaining_stack().is_some_and(|bytes| bytes >= SPARE_STACK_BYTES)
}
