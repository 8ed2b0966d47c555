//! One module for each fuzz target. Its function `check` takes the input and panics if a guarantee does not hold.
//! fuzz_targets/ calls it with libFuzzer's inputs, tests/seeds.rs with the files in corpus/.

pub mod answers;
pub mod attachments;
pub mod clients;
pub mod component;
pub mod conflicts;
mod contract;
pub mod credentials;
pub mod files;
pub mod frames;
pub mod ingress;
pub mod links;
pub mod options;
pub mod queries;
pub mod schemas;

use std::alloc::System;

use cap::Cap;

/// Counts the memory that Rust code allocates, so that a target can limit it. An allocation beyond the limit aborts the
/// process.
#[global_allocator]
static MEMORY: Cap<System> = Cap::new(System, usize::MAX);

/// Runs `work`, which may allocate `bytes` more bytes. No other thread may allocate memory at the same time.
fn within_memory<T>(bytes: usize, work: impl FnOnce() -> T) -> T {
    let limit = MEMORY.allocated().saturating_add(bytes);
    MEMORY.set_limit(limit).expect("the limit is above what is taken");
    let done = work();
    MEMORY.set_limit(usize::MAX).expect("no limit is below what is taken");
    done
}
