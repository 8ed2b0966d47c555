//! Two writers create the same list with an equal object in it. That may be one migration that has run on two devices, or two payments
//! of the same amount. Without an id in the object, nothing tells them apart. So readers see the item once, and the list with one item
//! for each writer is the other candidate of a conflict.

use std::collections::BTreeMap;

use automerge::ChangeHash;
use serde_json::Value;

use super::JsonDocument;
use super::doubles::visit;
use super::graph::Graph;
use super::graph::registers::Placement;
use super::replay::three_way::lookup;
use super::tree::{Merger, PathStep, steps};
use crate::document;
use crate::engine::json::bytes::Changes;
use crate::engine::{Author, Basis, Delta, Error, Version, WriteContext};
use crate::policy::{Candidate, Chooser, Conflict};

impl JsonDocument {
    /// Lists the conflicts about equal items that have arisen since the version `before`.
    ///
    /// # Errors
    /// The errors of a view and of a write. The document is unchanged.
    #[doc(hidden)]
    pub fn list_twins(
        &mut self,
        before: &Version,
        author: &Author,
        chooser: Chooser<'_>,
    ) -> Result<Option<Delta>, Error> {
        let conflicts = self.twin_conflicts(&self.at(before)?.heads, chooser)?;
        if conflicts.is_empty() {
            return Ok(None);
        }
        let context = WriteContext { author, time_ms: 0, number: None, base: None, seen: None };
        self.list_losers(Changes::default().encode(), conflicts, &context, Basis::new(chooser, true)).map(Some)
    }

    /// Each conflict has only the candidate with the repeated items. A document resolver gets both lists, and decides itself.
    pub(crate) fn twin_conflicts(&self, before: &[ChangeHash], chooser: Chooser<'_>) -> Result<Vec<Conflict>, Error> {
        let may_have_twins = self.needs_tree() && self.exists() && !matches!(chooser, Chooser::Document(..));
        let Some(graph) = may_have_twins.then(|| self.graph.of(&self.document)) else { return Ok(Vec::new()) };
        let known = graph.past(graph.numbers(before));
        let is_new = |item: &usize| inserters(&graph, *item).any(|change| !graph.is_in(change, &known));
        if !graph.nameless_twins.iter().any(is_new) {
            return Ok(Vec::new());
        }
        let merger = self.merger(None, &graph, chooser.into());
        let tree = merger.document()?;
        let mut by_list = BTreeMap::<_, Vec<_>>::new();
        visit(&tree, &mut Vec::new(), &mut |path, cell| {
            // The items inside a twin are no claims of their own.
            if let [list @ .., PathStep::Item(index)] = path
                && list.iter().all(|step| matches!(step, PathStep::Field(_)))
                && graph.nameless_twins.contains(&cell.register)
                && is_new(&cell.register)
            {
                by_list.entry(steps(list)).or_default().push((*index, cell.register));
            }
        });
        let content = merger.value(&tree)?;
        let mut conflicts = Vec::new();
        for (path, twins) in by_list {
            let Some(Value::Array(items)) = lookup(&content, &path) else { continue };
            let mut repeated = items.clone();
            let mut last = None;
            for (index, item) in twins {
                let writes = different_writes(&merger, item)?;
                repeated.extend(writes.iter().skip(1).map(|_| items[index].clone()));
                last = last.into_iter().chain(writes).max_by_key(|change| merger.time(*change));
            }
            if let Some(last) = last.filter(|_| repeated.len() > items.len()) {
                let candidates = vec![merger.candidate(last, repeated.into())];
                conflicts.push(Conflict { path: document::pointer(&path), ancestor: None, candidates });
            }
        }
        Ok(conflicts)
    }
}

fn inserters(graph: &Graph, item: usize) -> impl Iterator<Item = usize> {
    let positions = graph.registers[item].positions.iter().map(|position| &graph.positions[*position]);
    positions.filter(|position| position.cause == Placement::Insertion).map(|position| position.made.change)
}

/// The changes that have inserted an item, without the repeats: a write that was sent twice, and equal creations of the whole document.
fn different_writes(merger: &Merger<'_>, item: usize) -> Result<Vec<usize>, Error> {
    let mut by_identity = BTreeMap::new();
    for change in inserters(merger.graph, item).filter(|change| merger.counts(*change)) {
        let node = &merger.graph.changes[change];
        let identity = if *node.lives == [change] {
            Value::Object(merger.at(&[node.hash]).walk()?.settle(&|_| None)).to_string()
        } else {
            let Candidate { origin, time, .. } = merger.candidate(change, Value::Null);
            format!("{origin} {time}")
        };
        by_identity.insert(identity, change);
    }
    Ok(by_identity.into_values().collect())
}
