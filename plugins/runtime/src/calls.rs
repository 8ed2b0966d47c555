//! Counts the results of calls, for metrics.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::error::Failure;

/// Counters that only increase. They are read one by one, so two values may be from different moments.
#[derive(Debug, Default)]
pub struct Calls {
    answered: AtomicU64,
    failed: AtomicU64,
    not_run: AtomicU64,
    fuel: AtomicU64,
    error_fuel: AtomicU64,
}

impl Calls {
    /// Calls that returned a result or an error of the plugin's own.
    #[must_use]
    pub fn answered(&self) -> u64 {
        self.answered.load(Ordering::Relaxed)
    }

    /// Calls that failed because of the plugin: it trapped, passed a limit or broke the contract.
    #[must_use]
    pub fn failed(&self) -> u64 {
        self.failed.load(Ordering::Relaxed)
    }

    /// Calls that this host could not run, for example for lack of memory.
    #[must_use]
    pub fn not_run(&self) -> u64 {
        self.not_run.load(Ordering::Relaxed)
    }

    /// Fuel of the calls that returned a result. The fuel of other calls is not exact, and is not counted.
    #[must_use]
    pub fn fuel(&self) -> u64 {
        self.fuel.load(Ordering::Relaxed)
    }

    /// Like [`Self::fuel`], but with the calls in which a resolver returned an error.
    #[cfg(not(target_family = "wasm"))]
    pub(crate) fn fuel_with_errors(&self) -> u64 {
        self.fuel() + self.error_fuel.load(Ordering::Relaxed)
    }

    pub(crate) fn count_error_fuel(&self, fuel: u64) {
        self.error_fuel.fetch_add(fuel, Ordering::Relaxed);
    }

    /// Counts a call by its fuel, or by its failure.
    pub(crate) fn count(&self, fuel: Result<u64, &Failure>) {
        let called = match fuel {
            Ok(fuel) => {
                self.fuel.fetch_add(fuel, Ordering::Relaxed);
                &self.answered
            }
            Err(Failure::Refused(_)) => &self.answered,
            Err(Failure::Plugin(_)) => &self.failed,
            Err(Failure::Host(_)) => &self.not_run,
        };
        called.fetch_add(1, Ordering::Relaxed);
    }
}
