//! An upper bound for the work of a check, as if every branch of the schema were taken.
//!
//! A recursive schema can reach one value in exponentially many ways. The validator remembers whether a value is valid, so
//! a subschema counts once for that. For errors, and under `unevaluated…` keywords, each way counts.

use serde_json::Value;

use crate::graph::{Graph, Subschema};
use crate::limits::{CHECK_DEPTH_MAX, CHECK_STEPS_MAX};

/// The bytes of a string that count as one value.
const STEP_BYTES: u64 = 32;
/// The bytes of a name that take about the memory of one error.
const STEP_NAME_BYTES: u64 = 64;
/// Copies of this many values take about the memory of one error.
const COPIES_PER_STEP: u64 = 8;

/// The steps of reporting the violations of a value.
#[derive(Default)]
pub(crate) struct ReportCost {
    pub(crate) all: u64,
    pub(crate) first: u64,
}

/// A subschema, and the number of ways in which it reaches a value.
type Reach = (usize, u64);

/// `None` if even the check whether the document is valid exceeds a limit.
pub(crate) fn estimate(graph: &Graph, document: &Value) -> Option<ReportCost> {
    Estimator { graph, steps_left: CHECK_STEPS_MAX }.visit(document, vec![(0, 1)], 0, false)
}

struct Estimator<'a> {
    graph: &'a Graph,
    steps_left: u64,
}

impl<'a> Estimator<'a> {
    fn visit(&mut self, value: &Value, mut reached: Vec<Reach>, depth: usize, in_branch: bool) -> Option<ReportCost> {
        let mut cost = ReportCost::default();
        if reached.is_empty() {
            return Some(cost);
        }
        self.spend(reached.len() as u64)?;
        reached.sort_unstable();
        let (mut applied, mut deepest) = (Vec::new(), depth);
        for same in reached.chunk_by(|one, other| one.0 == other.0) {
            let ways = same.iter().fold(0, |sum: u64, (_, ways)| sum.saturating_add(*ways));
            deepest = deepest.max(depth + self.expand((same[0].0, ways), &mut applied));
        }
        if deepest > CHECK_DEPTH_MAX {
            return None;
        }
        let in_branch = in_branch || applied.iter().any(|(subschema, _)| subschema.has_alternatives);
        let needs_size = in_branch || applied.iter().any(|(subschema, _)| subschema.reads_all);
        let (breadth, size) = (breadth(value), if needs_size { size(value) } else { 0 });
        let copied = if in_branch { size / COPIES_PER_STEP } else { 0 };
        for (subschema, ways) in &applied {
            let steps = subschema.steps + if subschema.reads_all { size } else { breadth };
            self.spend(if self.graph.has_repeats { steps.saturating_mul(*ways) } else { steps })?;
            cost.all = cost.all.saturating_add((steps + subschema.steps * copied).saturating_mul(*ways));
        }
        let mut descend = |name: &str, part: &Value, select: &dyn Fn(&'a Subschema) -> [&'a [usize]; 2]| {
            let reached = applied.iter().flat_map(|&(subschema, ways)| {
                select(subschema).into_iter().flatten().map(move |number| (*number, ways))
            });
            let inner = self.visit(part, reached.collect(), deepest, in_branch)?;
            // Each error has a copy of its path.
            let [all, first] =
                [inner.all, inner.first].map(|steps| steps.saturating_mul(1 + name.len() as u64 / STEP_NAME_BYTES));
            cost = ReportCost { all: cost.all.saturating_add(all), first: cost.first.max(first) };
            Some(())
        };
        for item in value.as_array().into_iter().flatten() {
            descend("", item, &|subschema| [&subschema.items, &[]])?;
        }
        let checks_names = applied.iter().any(|(subschema, _)| !subschema.names.is_empty());
        for (name, field) in value.as_object().into_iter().flatten() {
            descend(name, field, &|subschema| {
                let own = subschema.fields.get(name).map_or(&subschema.other_fields[..], std::slice::from_ref);
                [own, &subschema.all_fields]
            })?;
            if checks_names {
                descend(name, &Value::from(name.as_str()), &|subschema| [&subschema.names, &[]])?;
            }
        }
        Some(if in_branch { ReportCost { first: cost.all, ..cost } } else { cost })
    }

    /// Adds a subschema and all that it applies to the same value. Returns the number of their levels.
    fn expand(&self, (number, ways): Reach, applied: &mut Vec<(&'a Subschema, u64)>) -> usize {
        let subschema = &self.graph.subschemas[number];
        let ways = if subschema.repeats && !subschema.same_value.is_empty() { ways.saturating_mul(2) } else { ways };
        applied.push((subschema, ways));
        1 + subschema.same_value.iter().map(|next| self.expand((*next, ways), applied)).max().unwrap_or(0)
    }

    fn spend(&mut self, steps: u64) -> Option<()> {
        self.steps_left = self.steps_left.checked_sub(steps)?;
        Some(())
    }
}

/// The steps of reading a value without its parts.
fn breadth(value: &Value) -> u64 {
    match value {
        Value::String(text) => text.len() as u64 / STEP_BYTES,
        Value::Array(items) => items.len() as u64,
        Value::Object(fields) => fields.keys().map(|name| 1 + name.len() as u64 / STEP_BYTES).sum(),
        Value::Null | Value::Bool(_) | Value::Number(_) => 0,
    }
}

fn size(value: &Value) -> u64 {
    let fields = value.as_object().into_iter().flat_map(|fields| fields.values());
    breadth(value) + fields.chain(value.as_array().into_iter().flatten()).map(size).sum::<u64>()
}
