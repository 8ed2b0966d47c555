//! A wasmtime engine, configured by a runtime profile.

use std::sync::Arc;

use wasmtime::{Config, Engine, WasmFeatures};

use crate::alarm::Alarm;
use crate::calls::Calls;
use crate::error::Error;
use crate::profile::{RuntimeProfile, WASMTIME_MAJOR};

/// Compiles and runs plugins under one profile. Clones share everything.
#[derive(Debug, Clone)]
pub struct Runtime {
    pub(crate) engine: Engine,
    pub(crate) profile: Arc<RuntimeProfile>,
    pub(crate) alarm: Arc<Alarm>,
    pub(crate) calls: Arc<Calls>,
}

impl Runtime {
    #[must_use]
    pub fn profile(&self) -> &RuntimeProfile {
        &self.profile
    }

    /// Counts the calls to all plugins of this runtime.
    #[must_use]
    pub fn calls(&self) -> &Calls {
        &self.calls
    }

    pub(crate) fn with_config(profile: RuntimeProfile, config: &Config) -> Result<Self, Error> {
        let engine = Engine::new(config).map_err(|error| refused(&profile, &error))?;
        let alarm = Alarm::start(&engine).map_err(Error::Thread)?;
        Ok(Self { engine, profile: Arc::new(profile), alarm: Arc::new(alarm), calls: Arc::default() })
    }
}

/// The settings on which results and fuel depend.
pub(crate) fn configure(config: &mut Config, profile: &RuntimeProfile) -> Result<(), Error> {
    if profile.wasmtime > WASMTIME_MAJOR {
        return Err(Error::Wasmtime {
            profile: profile.name.clone(),
            expected: profile.wasmtime,
            found: WASMTIME_MAJOR,
        });
    }
    #[cfg(not(target_family = "wasm"))]
    config.cranelift_nan_canonicalization(true);
    config
        .wasm_features(WasmFeatures::all(), false)
        .wasm_features(profile.wasm_features(), true)
        .consume_fuel(true)
        .operator_cost(profile.operator_cost()?)
        .max_wasm_stack(profile.stack_bytes)
        .wasm_backtrace_max_frames(None)
        // The text of a panic is read from the dumped memory.
        .coredump_on_trap(true);
    Ok(())
}

pub(crate) fn refused(profile: &RuntimeProfile, error: &wasmtime::Error) -> Error {
    Error::Profile { profile: profile.name.clone(), reason: format!("{error:#}") }
}
