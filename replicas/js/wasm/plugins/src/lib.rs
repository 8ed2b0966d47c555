//! The sandbox for plugins: `skerry-runtime` with the interpreter Pulley and no compiler. So results, fuel, limits and error
//! texts come from the same code as at the core. This module has its own memory, and reaches neither storage nor network.
//!
//! The browser's own engine has neither fuel nor canonical NaNs, and another sandbox would have to be kept equal. The price of Pulley is
//! speed, and the only handwritten `unsafe` code of Skerry (`unchecked.rs`).

#[allow(unsafe_code, reason = "wasmtime needs hooks on this platform, and cannot validate byte code")]
mod unchecked;

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::Serialize;
use skerry_js_calls::{Call, Description, Loaded, Request, Response};
use skerry_model::PluginDigest;
use skerry_model::bytecode::Bytecode;
use skerry_model::document::View;
use skerry_model::policy::{DocumentResolver as _, MergePolicy as _, OperationContext, PluginError, Resolver as _};
use skerry_model::rule::{JudgedWrite, WriteRule as _};
use skerry_runtime::{CompiledPlugin, Error, Runtime, RuntimeProfile};
use wasm_bindgen::prelude::wasm_bindgen;

thread_local! {
    /// By runtime profile and digest. A worker sees only the versions that are deployed while it runs.
    static LOADED: RefCell<BTreeMap<(String, PluginDigest), CompiledPlugin>> = RefCell::default();
}

/// Loads byte code that a core has compiled. Returns the JSON of [`Loaded`].
#[wasm_bindgen(js_name = loadPlugin)]
#[must_use]
pub fn load_plugin(profile: &str, bytecode: &[u8]) -> String {
    let loaded: Loaded = load(profile, bytecode).map_err(|error| format!("cannot run here: {error}"));
    json(&loaded)
}

fn load(profile: &str, bytecode: &[u8]) -> Result<Description, Error> {
    let invalid = |reason| Error::Invalid { reason };
    let bytecode = Bytecode::decode(bytecode).ok_or_else(|| invalid("its byte code is damaged".to_owned()))?;
    let known = RuntimeProfile::named(profile).ok_or_else(|| Error::UnknownProfile { profile: profile.to_owned() })?;
    let runtime = Runtime::for_bytecode(known)?;
    let component =
        unchecked::deserialize(runtime.engine(), bytecode).map_err(|error| invalid(format!("{error:#}")))?;
    let plugin = runtime.plugin_of(bytecode.digest, &component)?;
    let description = match &plugin {
        CompiledPlugin::Resolver(it) => Description::Resolver {
            wants: it.wants().clone(),
            has_documents: it.documents().is_some(),
            asks: it.asks(),
            has_rule: it.rule().is_some(),
        },
        CompiledPlugin::MergePolicy(it) => Description::MergePolicy { state_version: it.state_version() },
    };
    LOADED.with_borrow_mut(|loaded| loaded.insert((profile.to_owned(), bytecode.digest), plugin));
    Ok(description)
}

/// Takes the JSON of a [`Request`], and returns that of a [`Response`].
///
/// # Panics
/// If the request does not fit a loaded plugin, which is a bug of the edge module.
#[wasm_bindgen(js_name = callPlugin)]
#[must_use]
pub fn call_plugin(request: &str) -> String {
    let Request { profile, digest, call } = serde_json::from_str(request).expect("the edge module sends requests");
    let plugin = LOADED.with_borrow(|loaded| loaded[&(profile.into_owned(), digest)].clone());
    let meter = Meter { plugin: &plugin, fuel_before: plugin.calls().fuel() };
    match (&plugin, call) {
        (CompiledPlugin::Resolver(it), Call::Resolve(conflicts)) => meter.respond(it.resolve(&conflicts)),
        (CompiledPlugin::Resolver(it), Call::ResolveDocument(conflict)) => meter.respond(it.decide(&conflict)),
        (CompiledPlugin::Resolver(it), Call::CheckWrite(write, documents)) => {
            let [before, after] = documents.map(|text| text.map(|text| View::from_canonical(text.into())));
            meter.respond(it.check(&JudgedWrite { before, after, ..*write }))
        }
        (CompiledPlugin::MergePolicy(it), Call::Empty) => meter.respond(it.empty()),
        (CompiledPlugin::MergePolicy(it), Call::Apply { state, operation, origin, incarnation, sequence, time_ms }) => {
            let context = OperationContext { origin: &origin, incarnation, sequence, time_ms };
            meter.respond(it.apply(&state, &operation, &context))
        }
        (CompiledPlugin::MergePolicy(it), Call::Merge(a, b)) => meter.respond(it.merge(&a, &b)),
        (CompiledPlugin::MergePolicy(it), Call::View(state)) => meter.respond(it.view(&state)),
        (CompiledPlugin::MergePolicy(it), Call::Migrate(from, state)) => meter.respond(it.migrate(from, &state)),
        (CompiledPlugin::MergePolicy(it), Call::Delta(before, after)) => meter.respond(it.delta(&before, &after)),
        (CompiledPlugin::MergePolicy(it), Call::Shares(state)) => meter.respond(it.shares(&state)),
        _ => unreachable!("the edge module knows the world of a plugin"),
    }
}

struct Meter<'a> {
    plugin: &'a CompiledPlugin,
    fuel_before: u64,
}

impl Meter<'_> {
    fn respond(&self, result: Result<impl Serialize, PluginError>) -> String {
        json(&Response { result, fuel: self.plugin.calls().fuel() - self.fuel_before })
    }
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data serializes")
}
