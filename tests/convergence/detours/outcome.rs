//! What a route has led to, in forms that two routes can compare.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::order::{self, Action};

pub(super) struct Outcome {
    /// Null if it is deleted.
    pub(super) order: Value,
    /// The order, with the candidates in place of each contested value.
    contested: Value,
    pub(super) has_conflicts: bool,
    pub(super) hours: Option<Value>,
}

impl Outcome {
    pub(super) fn new(order: Value, conflicts: &[Value], hours: Option<Value>) -> Self {
        let mut contested = order.clone();
        for conflict in conflicts {
            let candidates = conflict["candidates"].as_array().unwrap().iter();
            let values = BTreeSet::from_iter(candidates.map(|candidate| candidate["value"].to_string()));
            let path = conflict["path"].as_str().unwrap();
            if let Some(value) = contested.pointer_mut(path).filter(|_| values.len() > 1 && !path.is_empty()) {
                *value = json!({ "candidates": values });
            }
        }
        Self { order, contested, has_conflicts: !conflicts.is_empty(), hours }
    }

    pub(super) fn shown(&self) -> Value {
        order::sorted(self.order.clone())
    }

    pub(super) fn with_candidates(&self) -> Value {
        order::sorted(self.contested.clone())
    }

    /// The candidates of each contested value, by its path in [`Self::with_candidates`].
    pub(super) fn candidates(&self) -> BTreeMap<String, BTreeSet<String>> {
        fn collect(value: &Value, path: &str, found: &mut BTreeMap<String, BTreeSet<String>>) {
            if let Some(values) = value.get("candidates") {
                found.insert(path.to_owned(), serde_json::from_value(values.clone()).unwrap());
            }
            for (name, inner) in value.as_object().into_iter().flatten() {
                collect(inner, &format!("{path}/{name}"), found);
            }
            for (at, inner) in value.as_array().into_iter().flatten().enumerate() {
                collect(inner, &format!("{path}/{at}"), found);
            }
        }
        let mut found = BTreeMap::new();
        collect(&self.with_candidates(), "", &mut found);
        found
    }

    /// Which fields and lines exist.
    pub(super) fn outline(&self) -> Value {
        let order = self.shown();
        let lines = Vec::from_iter(order["lines"].as_array().unwrap().iter().map(|line| &line["id"]));
        json!([Vec::from_iter(order.as_object().unwrap().keys()), lines])
    }

    /// Leaves the fields and lines that these actions write out of all further comparisons.
    pub(super) fn leave_out(&mut self, actions: &[Action]) {
        for action in actions {
            self.order = order::without(self.order.take(), *action);
            self.contested = order::without(self.contested.take(), *action);
        }
    }
}
