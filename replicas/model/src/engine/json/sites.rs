//! A document as JSON, with a list of its conflicts.

use std::borrow::Cow;

use automerge::ObjId;
use serde_json::{Map, Value};

use super::doubles::Double;
use super::limits::{CANDIDATE_BYTES_MAX, CANDIDATES_MAX, VARIANTS_MAX};
use super::table;
use super::tree::texts::MergedText;
use super::tree::{Cell, Content, Merger, Object};
use super::walk::{Gauge, GaugeStep};
use crate::document;
use crate::engine::Error;
use crate::policy::{Candidate, Choice};

/// A value of the document, in which conflicts are not decided yet.
#[derive(Debug)]
enum ViewNode {
    Value(Value),
    Fields(Vec<(String, Self)>),
    Items(Vec<Self>),
    /// The conflict with this index in [`Walked::places`].
    Open(usize),
}

/// A conflict: a field or list item with more than one value.
#[derive(Debug)]
pub(crate) struct ConflictSite {
    /// The JSON Pointer of the field or item.
    pub(super) path: String,
    /// Has one entry for each candidate.
    pub(super) cell: Cell,
    pub(super) candidates: Vec<Candidate>,
    /// For each candidate, the operation that wrote it.
    pub(super) operations: Vec<ObjId>,
    /// Further candidates, which no built-in order picks: values with the losers of conflicts inside them, and values that
    /// a reapplied write has replaced.
    pub(super) losers: Vec<Candidate>,
}

impl ConflictSite {
    /// Whether all candidates have the same value.
    pub(super) fn agrees(&self) -> bool {
        self.losers.is_empty() && self.candidates.iter().all(|candidate| candidate.value == self.candidates[0].value)
    }

    /// The value that the built-in order picks.
    pub(super) fn content(&self) -> &Value {
        &self.candidates[self.cell.winner].value
    }

    /// The text, if the only conflict is about words in it.
    pub(super) fn text(&self) -> Option<&MergedText> {
        self.cell.shown().text().filter(|_| !is_contested(&self.cell))
    }
}

fn is_contested(cell: &Cell) -> bool {
    cell.entries.len() > 1 || cell.is_hiding || !cell.losers.is_empty()
}

/// The result of reading a document.
#[derive(Debug, Default)]
pub(crate) struct Walked {
    fields: Vec<(String, ViewNode)>,
    /// The conflicts, in the order of the document.
    pub(super) places: Vec<ConflictSite>,
    pub(super) doubles: Vec<Double>,
}

impl From<Map<String, Value>> for Walked {
    fn from(fields: Map<String, Value>) -> Self {
        Self {
            fields: fields.into_iter().map(|(name, value)| (name, ViewNode::Value(value))).collect(),
            ..Self::default()
        }
    }
}

impl Walked {
    /// The document with every conflict decided. `choose` gets the index of a conflict. When it returns `None`, the
    /// built-in order decides. If it chooses a candidate that does not exist, the field is left out.
    pub(super) fn settle(&self, choose: &dyn Fn(usize) -> Option<Choice>) -> Map<String, Value> {
        let chosen = |at: usize| match choose(at) {
            None => Some(self.places[at].content().clone()),
            Some(Choice::Candidate(index)) => Some(self.places[at].candidates.get(index as usize)?.value.clone()),
            Some(Choice::Value(value)) => Some(value),
            Some(Choice::Remove) => None,
        };
        self.fields.iter().filter_map(|(name, node)| Some((name.clone(), node.settle(&chosen)?))).collect()
    }
}

impl ViewNode {
    fn settle(&self, chosen: &dyn Fn(usize) -> Option<Value>) -> Option<Value> {
        match self {
            Self::Value(value) => Some(value.clone()),
            Self::Fields(fields) => {
                let settled = |(name, node): &(String, Self)| Some((name.clone(), node.settle(chosen)?));
                Some(Value::Object(fields.iter().filter_map(settled).collect()))
            }
            Self::Items(items) => Some(Value::Array(items.iter().filter_map(|item| item.settle(chosen)).collect())),
            Self::Open(at) => chosen(*at),
        }
    }
}

impl Merger<'_> {
    /// # Errors
    /// [`Error::Document`] when the document is too deep or too large.
    pub(crate) fn walk(&self) -> Result<Walked, Error> {
        let document = self.document()?;
        let mut walk = Walk::new(self);
        let fields = if let ViewNode::Fields(fields) = walk.object(&document)? { fields } else { Vec::new() };
        Ok(Walked { fields, places: walk.places, doubles: self.doubles(&document) })
    }

    /// An object in the built-in order.
    pub(crate) fn value(&self, object: &Object) -> Result<Value, Error> {
        Walk::new(self).candidate(|walk| walk.object(object), &mut Vec::new())
    }

    /// The deleted documents under this key that have edits which no delete has seen.
    pub(crate) fn former_lives(&self) -> Result<Vec<Candidate>, Error> {
        let mut candidates: Vec<_> = self.carried_lives().cloned().collect();
        for former in self.former_documents().take(VARIANTS_MAX) {
            let (document, mut variants) = (former.document()?, Vec::new());
            let value = Walk::new(&former).candidate(|walk| walk.object(&document), &mut variants)?;
            candidates.extend(former.last_edit().map(|edit| self.candidate(edit, value)).into_iter().chain(variants));
        }
        Ok(candidates)
    }
}

struct Walk<'t> {
    merger: &'t Merger<'t>,
    /// Inside a candidate it counts only the candidate.
    gauge: Gauge<'t>,
    candidate_bytes: usize,
    places: Vec<ConflictSite>,
}

impl<'t> Walk<'t> {
    fn new(merger: &'t Merger<'t>) -> Self {
        Self { merger, gauge: Gauge::default(), candidate_bytes: 0, places: Vec::new() }
    }

    /// Counts bytes that the list of conflicts takes.
    fn count_listed(&mut self, bytes: usize) -> Result<(), Error> {
        self.candidate_bytes += bytes;
        if self.candidate_bytes > CANDIDATE_BYTES_MAX {
            return Err(document::Error::TooLarge { bytes: self.candidate_bytes, max: CANDIDATE_BYTES_MAX }.into());
        }
        Ok(())
    }

    fn content(&mut self, content: &'t Content) -> Result<ViewNode, Error> {
        match content {
            Content::Scalar(scalar) => Ok(ViewNode::Value(self.gauge.value(table::from_scalar(scalar))?)),
            Content::Object(_, object) => self.object(object),
        }
    }

    fn object(&mut self, object: &'t Object) -> Result<ViewNode, Error> {
        Ok(match object {
            Object::Text(text) => ViewNode::Value(self.gauge.value(text.text.as_str().into())?),
            Object::Map(fields) => {
                let mut nodes = Vec::new();
                for (name, cell) in fields {
                    nodes.push((name.to_string(), self.cell(GaugeStep::Field(Cow::Borrowed(name)), cell)?));
                }
                ViewNode::Fields(nodes)
            }
            Object::List(items) => {
                let nodes = items.iter().enumerate().map(|(at, (_, cell))| self.cell(GaugeStep::Item(at), cell));
                ViewNode::Items(nodes.collect::<Result<_, _>>()?)
            }
        })
    }

    fn cell(&mut self, step: GaugeStep<'t>, cell: &'t Cell) -> Result<ViewNode, Error> {
        self.gauge.enter(step)?;
        let is_open = is_contested(cell) || cell.shown().text().is_some_and(|text| !text.losers.is_empty());
        let node = if is_open { self.conflict(cell)? } else { self.content(cell.shown())? };
        self.gauge.leave();
        Ok(node)
    }

    fn conflict(&mut self, cell: &'t Cell) -> Result<ViewNode, Error> {
        // If there are very many candidates, only the last ones and the winner are listed.
        let is_listed = |at: &usize| at + CANDIDATES_MAX >= cell.entries.len() || *at == cell.winner;
        let mut site = ConflictSite {
            path: self.gauge.pointer(),
            cell: Cell { entries: Vec::new(), winner: (0..cell.winner).filter(is_listed).count(), ..cell.clone() },
            candidates: Vec::new(),
            operations: Vec::new(),
            losers: cell.losers.clone(),
        };
        // A long name above many conflicts is in the path of each one.
        self.count_listed(site.path.len())?;
        for entry in (0..cell.entries.len()).filter(is_listed).map(|at| &cell.entries[at]) {
            let value = self.candidate(|walk| walk.content(&entry.content), &mut site.losers)?;
            let text = entry.content.text();
            let winner = text.filter(|_| !is_contested(cell)).and_then(MergedText::winner);
            site.losers.extend(text.into_iter().flat_map(MergedText::candidates));
            site.candidates.push(winner.unwrap_or_else(|| self.merger.candidate(entry.author, value)));
            site.operations.push(self.merger.operation(cell, entry).clone());
            site.cell.entries.push(entry.clone());
        }
        self.places.push(site);
        Ok(ViewNode::Open(self.places.len() - 1))
    }

    /// Reads one candidate. The limit on the document's size applies to each candidate alone, since the view shows at most
    /// one of them. A conflict inside it has no path in the view, so its losers appear in `variants` of the candidate.
    fn candidate(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<ViewNode, Error>,
        variants: &mut Vec<Candidate>,
    ) -> Result<Value, Error> {
        let outer = (std::mem::take(&mut self.gauge.bytes), std::mem::take(&mut self.places));
        let node = read(self)?;
        let (bytes, inner) =
            (std::mem::replace(&mut self.gauge.bytes, outer.0), std::mem::replace(&mut self.places, outer.1));
        self.count_listed(bytes)?;
        let loser = |at: usize, number: usize| {
            let all = inner[at].candidates.iter().chain(&inner[at].losers);
            all.filter(|other| other.value != *inner[at].content()).nth(number)
        };
        for number in 0..VARIANTS_MAX {
            let Some(first) = (0..inner.len()).find_map(|at| loser(at, number)) else { break };
            let value =
                node.settle(&|at| Some(loser(at, number).map_or(inner[at].content(), |lost| &lost.value).clone()));
            self.count_listed(value.as_ref().map_or(0, |value| value.to_string().len()))?;
            variants.extend(value.map(|value| Candidate { value, ..first.clone() }));
        }
        Ok(node.settle(&|at| Some(inner[at].content().clone())).unwrap_or_default())
    }
}
