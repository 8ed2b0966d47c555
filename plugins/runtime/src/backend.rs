//! Starts a runtime that compiles plugins for the machine that it runs on.

use std::sync::{Arc, LazyLock};

use wasmtime::{Config, Enabled, Engine, Memory, MemoryType, OptLevel, PoolingAllocationConfig, Store};

use crate::engine::{Runtime, configure, refused};
use crate::error::Error;
use crate::limits::{AMPLE_ADDRESS_SPACE_BYTES, POOL_RESIDENT_BYTES, POOL_SLOTS, POOL_WARM_SLOTS, SMALL_GUARD_BYTES};
use crate::profile::RuntimeProfile;

/// How plugins are executed. Results and fuel are the same under both.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Backend {
    /// Cranelift compiles them to machine code.
    Native,
    /// They are compiled to Pulley's byte code and interpreted. For processors that Cranelift does not support, and to
    /// compare results.
    Pulley,
}

impl Runtime {
    /// A runtime with machine code if Cranelift supports the processor, otherwise with Pulley.
    ///
    /// # Errors
    /// The profile does not fit this build, or the system cannot start a thread.
    pub fn new(profile: RuntimeProfile) -> Result<Self, Error> {
        Self::with_backend(profile, Backend::Native)
    }

    /// # Errors
    /// As [`Runtime::new`].
    pub fn with_backend(profile: RuntimeProfile, backend: Backend) -> Result<Self, Error> {
        Self::start(profile, backend, &mut Config::new())
    }

    /// Like [`Runtime::new`], but calls reuse the memory of earlier ones where the system allows it. That reserves a terabyte of
    /// address space, so a process should have only one such runtime.
    ///
    /// # Errors
    /// As [`Runtime::new`].
    #[doc(hidden)]
    pub fn pooled(profile: RuntimeProfile) -> Result<Self, Error> {
        // A pool is only faster if Linux tells which pages a call has written.
        if *HAS_AMPLE_ADDRESS_SPACE
            && PoolingAllocationConfig::is_pagemap_scan_available()
            && let Ok(runtime) =
                Self::start(profile.clone(), Backend::Native, Config::new().allocation_strategy(pool(&profile)))
        {
            return Ok(runtime);
        }
        Self::new(profile)
    }

    /// A runtime for another profile, with the back end and the counters of this one.
    pub(crate) fn under(&self, profile: RuntimeProfile) -> Result<Self, Error> {
        let backend = if self.engine.is_pulley() { Backend::Pulley } else { Backend::Native };
        Ok(Self { calls: Arc::clone(&self.calls), ..Self::with_backend(profile, backend)? })
    }

    /// A runtime with Pulley and without optimization, to compare results with those of another runtime. It compiles
    /// quickly and differs from an optimized native runtime as much as possible.
    ///
    /// # Errors
    /// As [`Runtime::new`].
    pub(crate) fn for_comparison(mut profile: RuntimeProfile) -> Result<Self, Error> {
        // A plugin that passes here has enough fuel left to fill its memory on any platform.
        profile.instantiation_fuel = profile.instantiation_fuel.map(|fuel| fuel / 2);
        Self::start(profile, Backend::Pulley, Config::new().cranelift_opt_level(OptLevel::None))
    }

    fn start(profile: RuntimeProfile, backend: Backend, config: &mut Config) -> Result<Self, Error> {
        if backend == Backend::Pulley {
            let target = if cfg!(target_pointer_width = "64") { "pulley64" } else { "pulley32" };
            config.target(target).map_err(|error| refused(&profile, &error))?;
        }
        // Pulley checks bounds anyway. On 32 bits, wasmtime reserves little by itself.
        if cfg!(target_pointer_width = "64") && (backend == Backend::Pulley || !*HAS_AMPLE_ADDRESS_SPACE) {
            config.memory_reservation(profile.memory_bytes as u64).memory_guard_size(SMALL_GUARD_BYTES);
        }
        configure(config, &profile)?;
        Self::with_config(profile, config.epoch_interruption(true))
    }
}

/// Its limits for one call are above those of the profile, which alone may decide a result.
fn pool(profile: &RuntimeProfile) -> PoolingAllocationConfig {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_memories(POOL_SLOTS)
        .total_tables(POOL_SLOTS)
        .max_memories_per_module(POOL_SLOTS)
        .max_tables_per_module(POOL_SLOTS)
        .table_elements(profile.table_elements + 1)
        .max_core_instance_size(1 << 30)
        .max_component_instance_size(1 << 30)
        .max_unused_warm_slots(POOL_WARM_SLOTS)
        .linear_memory_keep_resident(POOL_RESIDENT_BYTES)
        .table_keep_resident(POOL_RESIDENT_BYTES)
        .pagemap_scan(Enabled::Yes);
    pool
}

/// Found by trying, because each system limits the address space in its own way.
static HAS_AMPLE_ADDRESS_SPACE: LazyLock<bool> = LazyLock::new(|| {
    let engine = Engine::new(Config::new().memory_reservation(AMPLE_ADDRESS_SPACE_BYTES));
    engine.and_then(|engine| Memory::new(Store::new(&engine, ()), MemoryType::new(1, None))).is_ok()
});

#[cfg(test)]
mod tests {
    use skerry_model::policy::MergePolicy as _;

    use super::*;
    use crate::standard::MAX_REGISTER;

    fn fuel(profile: &str, copy_on_write: bool) -> u64 {
        let profile = RuntimeProfile::named(profile).unwrap();
        let runtime = Runtime::start(profile, Backend::Native, Config::new().memory_init_cow(copy_on_write)).unwrap();
        let policy = runtime.compile_policy(MAX_REGISTER.component).unwrap();
        policy.view(&policy.empty().unwrap()).unwrap();
        policy.calls().fuel()
    }

    #[test]
    fn since_profile_2_fuel_does_not_depend_on_copy_on_write() {
        let expected = fuel("2", true);
        assert_eq!(fuel("2", false), expected);
        assert!(fuel("1", false) > expected);
    }
}
