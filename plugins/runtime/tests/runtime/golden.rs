//! The decisions and the fuel of the standard plugins for a fixed set of cases. They are the same on every machine and
//! must change only on purpose. `SKERRY_GOLDEN=write` rewrites the file.

use std::collections::BTreeMap;
use std::path::Path;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use skerry_guest::laws::decision;
use skerry_model::policy::{ConflictSet, MergePolicy, OperationContext};
use skerry_runtime::{Backend, CompiledPlugin, Runtime, RuntimeProfile, guest_conflicts, guest_resolution, standard};

/// The result of one case, and the fuel of all its calls.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Golden {
    result: Value,
    fuel: u64,
}

/// The cases of a plugin, by name. The npm package runs them too.
fn corpus(plugin: &str) -> BTreeMap<String, Value> {
    let all: Value = serde_json::from_str(include_str!("../corpus.json")).unwrap();
    serde_json::from_value(all[plugin].clone()).unwrap()
}

fn outcome(plugin: &CompiledPlugin, case: &Value) -> Golden {
    let before = plugin.calls().fuel();
    let result = match plugin {
        CompiledPlugin::Resolver(resolver) => {
            let set: ConflictSet = serde_json::from_value(case.clone()).unwrap();
            match resolver.call(&set) {
                Ok(outcome) => json!(decision(&guest_conflicts(&set), &guest_resolution(outcome.resolution)).unwrap()),
                Err(refused) => json!(refused.to_string()),
            }
        }
        CompiledPlugin::MergePolicy(policy) => {
            let mut state: Bytes = policy.empty().unwrap();
            let mut refused = Vec::new();
            for (at, step) in case.as_array().unwrap().iter().enumerate() {
                let origin = step[0].as_str().unwrap().parse().unwrap();
                let context =
                    OperationContext { origin: &origin, incarnation: 1, sequence: at as u64 + 1, time_ms: 1_000 };
                match policy.apply(&state, &step[1], &context) {
                    Ok(applied) => state = policy.merge(&state, &applied).unwrap(),
                    Err(error) => refused.push(error.to_string()),
                }
            }
            json!({ "view": policy.view(&state).unwrap(), "refused": refused })
        }
    };
    Golden { result, fuel: plugin.calls().fuel() - before }
}

/// A new wasmtime must pass this under every profile, because deployed plugins keep theirs.
#[test]
fn results_and_fuel_are_the_golden_ones() {
    // The fuel of profile 1 is that of Linux.
    RuntimeProfile::names().filter(|name| cfg!(target_os = "linux") || *name != "1").for_each(check);
}

fn check(profile: &str) {
    let mut found = [BTreeMap::new(), BTreeMap::new()];
    for (found, backend) in found.iter_mut().zip([Backend::Native, Backend::Pulley]) {
        let runtime = Runtime::with_backend(RuntimeProfile::named(profile).unwrap(), backend).unwrap();
        for plugin in standard::ALL {
            let compiled = runtime.compile(plugin.component).unwrap();
            for (name, case) in corpus(plugin.name) {
                found.insert(format!("{}: {name}", plugin.name), outcome(&compiled, &case));
            }
        }
    }
    let [native, pulley] = found;
    assert_eq!(native, pulley);
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden.json");
    if std::env::var_os("SKERRY_GOLDEN").is_some() {
        std::fs::write(&path, format!("{:#}\n", json!(native))).unwrap();
    }
    let golden: BTreeMap<String, Golden> = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
    assert_eq!(native, golden, "profile {profile}");
}
