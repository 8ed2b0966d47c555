//! Runtime profiles: everything except the input that can change a plugin's result.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use wasmtime::{OperatorCost, VariableOperatorCost, WasmFeatures};

use crate::error::Error;

/// The major version of wasmtime in this build, as in Cargo.toml.
pub(crate) const WASMTIME_MAJOR: u32 = 48;

/// The profiles of this build by name, oldest first. A file has only the settings that differ from the previous profile.
///
/// None is ever removed, because deployed plugins name them. A new one needs a new format of the cluster.
const KNOWN: [(&str, &str); 2] = [("1", include_str!("../profiles/1.toml")), ("2", include_str!("../profiles/2.toml"))];

/// The conditions under which a plugin runs. Replicas with equal profiles get equal results with equal fuel. So each
/// deployed version names its profile, and a changed profile gets a new name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RuntimeProfile {
    pub name: String,
    /// The oldest major version of wasmtime that runs it. The golden test holds later ones to the same results and fuel.
    pub wasmtime: u32,
    /// The WebAssembly proposals that a component may use.
    pub features: BTreeSet<Feature>,
    /// Fuel of one call.
    pub fuel: u64,
    /// Fuel of the instantiation before a call. With `None` it counts as fuel of the call, which then depends on the platform.
    pub instantiation_fuel: Option<u64>,
    /// All linear memories of one call together, in bytes.
    pub memory_bytes: usize,
    /// All tables of one call together, in elements.
    pub table_elements: usize,
    /// Stack of one call, in bytes. The calling thread must have as much and 512 KiB more, or the process aborts.
    pub stack_bytes: usize,
    /// Core modules that a component may instantiate.
    pub core_instances: usize,
    /// Text that a call may receive, in bytes.
    pub input_bytes: usize,
    /// Text that a call may return, in bytes.
    pub output_bytes: usize,
    /// One state of a merge policy, in bytes.
    pub state_bytes: usize,
    /// A component's size, in bytes.
    pub binary_bytes: usize,
    /// Real time of one call, in milliseconds. A call that takes longer fails because of the host, so it has no result.
    pub alarm_ms: u64,
    /// The fuel of every operator.
    pub operator_cost: Vec<OperatorCosts>,
    /// Additional fuel of operators whose work depends on a size that is known only at run time.
    pub variable_cost: VariableOperatorCost,
}

/// Operators with the same cost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OperatorCosts {
    /// The fuel of each operator.
    pub fuel: u8,
    /// Their names, as wasmparser spells them.
    pub operators: Vec<String>,
}

/// A deterministic WebAssembly proposal that became part of the standard after its first version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Feature {
    /// Copying and filling whole ranges.
    BulkMemory,
    /// Sums and products in constant expressions.
    ExtendedConst,
    /// Conversions from floats to integers that saturate instead of trapping.
    FloatToInt,
    /// Several linear memories in a module. A component needs two to pass data between its own modules.
    MultiMemory,
    /// Functions and blocks with several results.
    MultiValue,
    /// Mutable globals that are shared between modules.
    MutableGlobals,
    /// References to functions in tables.
    ReferenceTypes,
    /// Sign extension within an integer.
    SignExtension,
    /// 128-bit vectors, without the relaxed operators.
    Simd,
}

impl RuntimeProfile {
    /// The newest profile.
    ///
    /// # Panics
    /// Never: a test reads every profile that is built in.
    #[must_use]
    pub fn newest() -> Self {
        let (name, _) = KNOWN[KNOWN.len() - 1];
        Self::named(name).expect("the newest profile is a known one")
    }

    /// The profile of this name, if this build knows it.
    ///
    /// # Panics
    /// Never: a test reads every profile that is built in.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let last = Self::names().position(|known| known == name)?;
        let mut settings = toml::Table::new();
        for (_, text) in &KNOWN[..=last] {
            settings.extend(text.parse::<toml::Table>().expect("the profiles in this crate are read by its tests"));
        }
        Some(settings.try_into().expect("the profiles in this crate are read by its tests"))
    }

    /// The names of the profiles that this build knows, oldest first.
    pub fn names() -> impl Iterator<Item = &'static str> {
        KNOWN.into_iter().map(|(name, _)| name)
    }

    /// The features as wasmtime's flags, together with those that every component needs.
    pub(crate) fn wasm_features(&self) -> WasmFeatures {
        let always = WasmFeatures::COMPONENT_MODEL | WasmFeatures::FLOATS;
        self.features.iter().fold(always, |flags, feature| flags | feature.flag())
    }

    /// The cost table in wasmtime's type.
    ///
    /// # Errors
    /// [`Error::OperatorCosts`] unless the table has exactly the operators of this wasmtime, each once. The table for an
    /// older wasmtime may lack operators: they belong to later proposals, which its profile does not allow.
    pub(crate) fn operator_cost(&self) -> Result<OperatorCost, Error> {
        let mut costs = BTreeMap::new();
        let mut wrong = Vec::new();
        for group in &self.operator_cost {
            for operator in &group.operators {
                if costs.insert(operator.as_str(), group.fuel).is_some() {
                    wrong.push(operator.clone());
                }
            }
        }
        let mut table = serde_json::to_value(OperatorCost::new()).expect("a struct of numbers is JSON");
        let fields = table.as_object_mut().expect("a struct is an object");
        for (operator, cost) in fields.iter_mut().filter(|(name, _)| *name != "variable") {
            match costs.remove(operator.as_str()) {
                Some(fuel) => *cost = fuel.into(),
                None if self.wasmtime < WASMTIME_MAJOR => {}
                None => wrong.push(operator.clone()),
            }
        }
        wrong.extend(costs.into_keys().map(str::to_owned));
        if !wrong.is_empty() {
            return Err(Error::OperatorCosts { profile: self.name.clone(), operators: wrong.join(", ") });
        }
        let mut table: OperatorCost = serde_json::from_value(table).expect("every field is there and is a u8");
        table.variable = self.variable_cost.clone();
        Ok(table)
    }
}

impl Feature {
    fn flag(self) -> WasmFeatures {
        match self {
            Self::BulkMemory => WasmFeatures::BULK_MEMORY,
            Self::ExtendedConst => WasmFeatures::EXTENDED_CONST,
            Self::FloatToInt => WasmFeatures::SATURATING_FLOAT_TO_INT,
            Self::MultiMemory => WasmFeatures::MULTI_MEMORY,
            Self::MultiValue => WasmFeatures::MULTI_VALUE,
            Self::MutableGlobals => WasmFeatures::MUTABLE_GLOBAL,
            Self::ReferenceTypes => WasmFeatures::REFERENCE_TYPES,
            Self::SignExtension => WasmFeatures::SIGN_EXTENSION,
            Self::Simd => WasmFeatures::SIMD,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_profiles_are_complete_and_have_their_names() {
        for (name, _) in KNOWN {
            let profile = RuntimeProfile::named(name).unwrap();
            assert_eq!(profile.name, name);
            profile.operator_cost().unwrap();
            assert!(profile.instantiation_fuel.is_none_or(|fuel| fuel / 2 > profile.memory_bytes as u64));
            assert_eq!(
                serde_json::from_str::<RuntimeProfile>(&serde_json::to_string(&profile).unwrap()).unwrap(),
                profile
            );
        }
        assert_eq!(RuntimeProfile::named("0"), None);
        assert_eq!(RuntimeProfile::newest().wasmtime, WASMTIME_MAJOR);
    }

    /// Cargo.lock has the version for the whole workspace.
    #[test]
    fn the_profile_names_the_wasmtime_of_this_build() {
        let lock: toml::Table = toml::from_str(include_str!("../../../Cargo.lock")).unwrap();
        let packages = lock["package"].as_array().unwrap();
        let versions = packages.iter().filter(|package| package["name"].as_str() == Some("wasmtime"));
        let versions: Vec<_> = versions.map(|package| package["version"].as_str().unwrap()).collect();
        assert!(matches!(versions[..], [only] if only.starts_with("48.")), "{versions:?}");
    }

    #[track_caller]
    fn check_refused(change: impl FnOnce(&mut RuntimeProfile), expected: &str) {
        let mut profile = RuntimeProfile::newest();
        change(&mut profile);
        let found = profile.operator_cost().unwrap_err().to_string();
        assert!(found.ends_with(&format!(": {expected}")), "{found}");
    }

    #[test]
    fn a_cost_table_with_gaps_is_refused() {
        check_refused(|profile| profile.operator_cost[0].operators.retain(|name| name != "Nop"), "Nop");
        check_refused(|profile| profile.operator_cost[1].operators.push("Nop".to_owned()), "Nop");
        check_refused(|profile| profile.operator_cost[1].operators.push("F8Add".to_owned()), "F8Add");
    }

    #[test]
    fn wasmtime_gets_the_costs_of_the_profile() {
        let mut profile = RuntimeProfile::newest();
        profile.operator_cost[0].fuel = 3;
        profile.variable_cost.memory_grow_per_page = 7;
        let table = profile.operator_cost().unwrap();
        assert_eq!((table.Nop, table.I32Add, table.variable.memory_grow_per_page), (3, 1, 7));
    }
}
