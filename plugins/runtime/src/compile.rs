//! Compiles a component, and refuses what may not run here.

use skerry_model::PluginDigest;
use skerry_model::rule::Exports;
use wasmparser::{Parser, Payload};
use wasmtime::component::Component;
use wasmtime::component::types::ComponentItem;

use crate::component::{CompiledPlugin, OF_A_DOCUMENT_RESOLVER, OF_A_POLICY, OF_A_RESOLVER, OF_A_RULE};
use crate::engine::Runtime;
use crate::error::Error;
use crate::policy::CompiledPolicy;
use crate::resolver::CompiledResolver;
use crate::weight;

impl Runtime {
    /// Compiles a component and finds out which world it exports. Takes tens of milliseconds for a plugin in Rust, and
    /// seconds for one that contains a JavaScript engine.
    ///
    /// # Errors
    /// [`Error`], for example if the component is too large, imports a function, or exports none of the worlds.
    pub fn compile(&self, component: &[u8]) -> Result<CompiledPlugin, Error> {
        self.plugin_of(PluginDigest::of(component), &self.compile_component(component)?)
    }

    /// Compiles a resolver and calls its `describe()`. Takes tens of milliseconds for a plugin in Rust, and seconds for
    /// one that contains a JavaScript engine.
    ///
    /// # Errors
    /// [`Error`], for example if the component is not a resolver, or if describe() failed.
    pub fn compile_resolver(&self, component: &[u8]) -> Result<CompiledResolver, Error> {
        self.resolver_of(PluginDigest::of(component), &self.compile_component(component)?)
    }

    /// Compiles a merge policy and asks for the version of its state encoding.
    ///
    /// # Errors
    /// [`Error`], for example if the component is not a merge policy, or if state-version() failed.
    pub fn compile_policy(&self, component: &[u8]) -> Result<CompiledPolicy, Error> {
        self.policy_of(PluginDigest::of(component), &self.compile_component(component)?)
    }

    /// Refuses a component that would be too costly to compile.
    pub(crate) fn check_size(&self, component: &[u8]) -> Result<(), Error> {
        let max = self.profile.binary_bytes;
        if component.len() > max {
            return Err(Error::TooLarge { bytes: component.len(), max });
        }
        if component.starts_with(CORE_MODULE) {
            let reason =
                "it is a core module: make a component of it with `skerry plugin build` or `wasm-tools component new`";
            return Err(Error::Invalid { reason: reason.to_owned() });
        }
        weight::check(component, self.profile.wasm_features(), self.profile.core_instances)
    }

    pub(crate) fn compile_component(&self, component: &[u8]) -> Result<Component, Error> {
        self.check_size(component)?;
        let compiled = Component::from_binary(&self.engine, component);
        let compiled = compiled.map_err(|error| Error::Invalid { reason: format!("{error:#}") })?;
        refuse_imports(&compiled)?;
        Ok(compiled)
    }
}

/// What a valid component can be used for. This compiles nothing.
#[must_use]
pub fn exports(component: &[u8]) -> Exports {
    let (mut found, mut depth) = (Exports::default(), 0);
    for payload in Parser::new(0).parse_all(component).flatten() {
        match payload {
            Payload::Version { .. } => depth += 1,
            Payload::End(_) => depth -= 1,
            Payload::ComponentExportSection(section) if depth == 1 => {
                for export in section.into_iter().flatten() {
                    found.policy |= [OF_A_RESOLVER, OF_A_DOCUMENT_RESOLVER, OF_A_POLICY].contains(&export.name.name);
                    found.rule |= export.name.name == OF_A_RULE;
                }
            }
            _ => {}
        }
    }
    found
}

/// The first bytes of a core module, which is not a component (WebAssembly Core Specification, 5.5.16).
const CORE_MODULE: &[u8] = b"\0asm\x01\0\0\0";

/// If a world has `use` of an interface, the component imports an instance that exports only types. All other imports
/// are refused.
fn refuse_imports(component: &Component) -> Result<(), Error> {
    let engine = component.engine();
    for (name, import) in component.component_type().imports(engine) {
        match import.ty {
            ComponentItem::Type(_) => {}
            #[cfg(feature = "noise")]
            ComponentItem::ComponentInstance(_) if cfg!(debug_assertions) && name == crate::noise::INTERFACE => {}
            ComponentItem::ComponentInstance(instance) => {
                let beyond_types =
                    instance.exports(engine).find(|(_, item)| !matches!(item.ty, ComponentItem::Type(_)));
                if let Some((item, _)) = beyond_types {
                    return Err(Error::Import { import: format!("`{item}` of `{name}`") });
                }
            }
            _ => return Err(Error::Import { import: format!("`{name}`") }),
        }
    }
    Ok(())
}
