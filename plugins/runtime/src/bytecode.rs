//! Plugins inside WebAssembly: the core compiles [byte code](skerry_model::bytecode), and the edge interprets it. Both must use
//! the same settings, or wasmtime refuses the code.

use wasmtime::Config;

use crate::engine::{Runtime, configure, refused};
use crate::error::Error;
use crate::limits::BYTECODE_GROWTH_BYTES;
use crate::profile::RuntimeProfile;

/// WebAssembly has no virtual memory, signals or threads.
fn config(profile: &RuntimeProfile) -> Result<Config, Error> {
    let mut config = Config::new();
    config.target("pulley32").map_err(|error| refused(profile, &error))?;
    configure(&mut config, profile)?;
    config.memory_reservation(0).memory_guard_size(0).memory_reservation_for_growth(BYTECODE_GROWTH_BYTES);
    config.memory_init_cow(false).signals_based_traps(false).generate_address_map(false);
    Ok(config)
}

#[cfg(not(target_family = "wasm"))]
impl Runtime {
    /// Compiles a component that this runtime has accepted before to encoded byte code. Takes as long as [`Self::compile`].
    ///
    /// # Errors
    /// [`Error`].
    pub fn compile_bytecode(&self, component: &[u8]) -> Result<Vec<u8>, Error> {
        self.check_size(component)?;
        let engine = wasmtime::Engine::new(&config(&self.profile)?).map_err(|error| refused(&self.profile, &error))?;
        let code = engine.precompile_component(component);
        let code = code.map_err(|error| Error::Invalid { reason: format!("{error:#}") })?;
        Ok(skerry_model::bytecode::Bytecode { digest: skerry_model::PluginDigest::of(component), code: &code }.encode())
    }
}

#[cfg(target_family = "wasm")]
impl Runtime {
    /// A runtime that interprets byte code.
    ///
    /// # Errors
    /// The profile does not fit this build.
    pub fn for_bytecode(profile: RuntimeProfile) -> Result<Self, Error> {
        let config = config(&profile)?;
        Self::with_config(profile, &config)
    }

    /// The engine that deserializes the components for [`Self::plugin_of`].
    #[must_use]
    pub fn engine(&self) -> &wasmtime::Engine {
        &self.engine
    }
}

#[cfg(test)]
mod tests {
    use crate::profile::WASMTIME_MAJOR;

    #[test]
    fn the_target_names_the_wasmtime_of_this_build() {
        assert_eq!(skerry_model::bytecode::TARGET, format!("pulley32-{WASMTIME_MAJOR}"));
    }
}
