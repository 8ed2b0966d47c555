//! Tasks and timers for the code that also runs in JavaScript: those of tokio, or else those of the event loop.

#[cfg(target_family = "wasm")]
pub use n0_future::{
    task::{AbortOnDropHandle, JoinError, spawn},
    time::{Instant, sleep, sleep_until, timeout},
};
#[cfg(not(target_family = "wasm"))]
pub use {
    tokio::task::{JoinError, spawn},
    tokio::time::{Instant, sleep, sleep_until, timeout},
    tokio_util::task::AbortOnDropHandle,
};
