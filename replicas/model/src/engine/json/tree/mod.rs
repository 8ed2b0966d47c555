//! Merges concurrent changes into a tree of values, so that the result keeps what the writers meant. Automerge alone
//! would double a moved item, drop an edit inside a removed object, and mix the letters of two words.
//!
//! The tree is a function of the set of changes. So it is the same on all replicas, in any order of syncs.
//!
//! - A field or item has the values that no writer has seen and replaced (cells.rs).
//! - A removed object is revived while it contains an edit that the removers did not see. Objects that were created
//!   concurrently under one name are one object, unless they are different records (objects.rs).
//! - An item has one position, that of its last move (lists.rs).
//! - Texts that were saved whole merge by lines and words (texts.rs).
//! - Only the changes of the shown [lives](super::graph::lives) count.
//!
//! [Repairs](super::repair) then give Automerge the same content. They are no edits, and do not change the tree.
//!
//! Legacy replicas showed Automerge's content. Their merges stay as they are: see [`Merger::is_legacy_merge`].

mod cells;
mod lists;
mod objects;
pub(super) mod texts;

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use automerge::{ChangeHash, ObjId, ObjType, ScalarValue};
use serde_json::Value;

use self::texts::MergedText;
use super::graph::clock::Past;
use super::graph::lives::Lives;
use super::graph::registers::{DOCUMENT, Site};
use super::graph::{Graph, Members, overlap};
use super::limits::TREE_STEPS_MAX;
use super::original::{Original, Parts};
use super::replay::plan::{ChangeSet, Pasts};
use super::table::from_scalar;
use super::walk::{Order, Reader};
use super::within;
use crate::document;
use crate::engine::{Basis, Error};
use crate::limits::DOCUMENT_DEPTH_MAX;
use crate::policy::{Candidate, Chooser, Wants};

/// The part of a policy that the tree depends on.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Rules<'a> {
    pub(crate) order: Order,
    pub(crate) creations: Creations<'a>,
    pub(crate) has_resolver: bool,
    /// Whether objects that the core has settled count as contested. For a resolver, an edit inside one of them is then
    /// the same write as it would be without `settle`.
    pub(crate) contests_settled: bool,
    /// Whether the edits behind automatic settlements are decided again, as after the rollback of a resolver.
    pub(crate) reopens: bool,
}

/// Which concurrent creations merge.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Creations<'a> {
    All,
    /// A resolver that names its fields, or that counts with ancestors, gets each created value as a whole.
    Outside(&'a Wants),
    /// Those that the core has merged. For a replica that lacks the resolver.
    Repaired,
}

impl<'a> From<Chooser<'a>> for Rules<'a> {
    fn from(chooser: Chooser<'a>) -> Self {
        let creations = match chooser {
            Chooser::Resolver(resolver) if *resolver.wants() != Wants::default() => {
                Creations::Outside(resolver.wants())
            }
            _ => Creations::All,
        };
        let has_resolver = !matches!(chooser, Chooser::Lww | Chooser::Json);
        Self { order: chooser.into(), creations, has_resolver, contests_settled: false, reopens: false }
    }
}

impl<'a> From<Basis<'a>> for Rules<'a> {
    fn from(basis: Basis<'a>) -> Self {
        match basis.chooser {
            Some(chooser) => Self { contests_settled: matches!(chooser, Chooser::Resolver(_)), ..chooser.into() },
            None if basis.is_decided => {
                Self { creations: Creations::Repaired, has_resolver: true, ..Chooser::Lww.into() }
            }
            None => Self { has_resolver: true, ..Chooser::Lww.into() },
        }
    }
}

#[derive(Debug, Clone)]
pub(crate) enum Content {
    Scalar(ScalarValue),
    /// With the creations that it consists of.
    Object(Members, Rc<Object>),
}

#[derive(Debug)]
pub(crate) enum Object {
    Map(Vec<(Arc<str>, Cell)>),
    /// Each item with its position.
    List(Vec<(usize, Cell)>),
    Text(MergedText),
}

/// A field or item that has at least one value.
#[derive(Debug, Clone)]
pub(crate) struct Cell {
    pub(crate) register: usize,
    /// The creations whose writes count; none for all.
    pub(crate) within: Members,
    /// Ordered by operation id.
    pub(crate) entries: Vec<Entry>,
    /// The index of the entry that the built-in order picks.
    pub(crate) winner: usize,
    /// The changes of writes that are part of another write's entry.
    pub(crate) absorbed: Vec<usize>,
    /// Whether an entry hides edits: it is a blind write, or a settlement that has not seen all edits.
    pub(crate) is_hiding: bool,
    pub(crate) losers: Vec<Candidate>,
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// The change of the write.
    pub(crate) change: usize,
    /// The change that gives the value its writer and its time.
    pub(crate) author: usize,
    /// The first edit that has revived the value.
    pub(crate) revival: Option<usize>,
    pub(crate) content: Content,
}

impl Cell {
    pub(crate) fn shown(&self) -> &Content {
        &self.entries[self.winner].content
    }
}

impl Content {
    pub(crate) fn object(&self) -> Option<&Object> {
        if let Self::Object(_, object) = self { Some(object) } else { None }
    }

    pub(crate) fn text(&self) -> Option<&MergedText> {
        if let Object::Text(text) = self.object()? { Some(text) } else { None }
    }
}

impl Object {
    pub(crate) fn cells(&self) -> impl Iterator<Item = &Cell> {
        let fields = if let Self::Map(fields) = self { &fields[..] } else { &[] };
        let items = if let Self::List(items) = self { &items[..] } else { &[] };
        fields.iter().map(|(_, cell)| cell).chain(items.iter().map(|(_, cell)| cell))
    }
}

/// Computes the tree of one version.
pub(crate) struct Merger<'a> {
    pub(crate) reader: Reader<'a>,
    pub(crate) graph: &'a Graph,
    pub(crate) rules: Rules<'a>,
    /// JSON Pointers of the text fields.
    text: &'a BTreeSet<String>,
    heads: Vec<usize>,
    past: Past,
    pub(crate) lives: Lives,
    pub(crate) pasts: Pasts<'a>,
    scope: OnceCell<ChangeSet>,
    /// Deciding whether an object is revived needs its content too.
    objects: RefCell<BTreeMap<Members, Rc<Object>>>,
    steps: Rc<std::cell::Cell<usize>>,
}

/// A step of a path. Cheap to copy, since few paths are ever read.
#[derive(Clone)]
pub(crate) enum PathStep {
    Field(Arc<str>),
    Item(usize),
}

pub(crate) fn steps(path: &[PathStep]) -> Vec<String> {
    let step = |step: &PathStep| match step {
        PathStep::Field(name) => name.to_string(),
        PathStep::Item(index) => index.to_string(),
    };
    path.iter().map(step).collect()
}

impl<'a> Merger<'a> {
    /// `deleted` has the changes that deletes have seen, as far as the graph does not know that.
    pub(crate) fn new(
        reader: Reader<'a>,
        graph: &'a Graph,
        rules: Rules<'a>,
        text: &'a BTreeSet<String>,
        deleted: &[ChangeHash],
    ) -> Self {
        let heads = graph.numbers(&reader.heads.map_or_else(|| reader.document.get_heads(), <[_]>::to_vec));
        let past = graph.past(heads.iter().copied());
        let lives = graph.lives(&past, &graph.numbers(if graph.upgrades.is_empty() { &[] } else { deleted }));
        let (pasts, scope, objects, steps) =
            (Pasts::new(graph, rules.reopens), OnceCell::new(), RefCell::default(), Rc::default());
        Self { reader, graph, rules, text, heads, past, lives, pasts, scope, objects, steps }
    }

    /// The same for a past version.
    pub(crate) fn at<'h>(&'h self, heads: &'h [ChangeHash]) -> Merger<'h> {
        Merger::new(Reader { heads: Some(heads), ..self.reader }, self.graph, self.rules, self.text, &[])
    }

    /// The same for other lives.
    pub(crate) fn of_lives(&self, shown: &Members) -> Self {
        let (lives, steps) = (Lives { shown: shown.clone(), ..Lives::default() }, Rc::clone(&self.steps));
        Self { lives, steps, ..Self::new(self.reader, self.graph, self.rules, self.text, &[]) }
    }

    /// A merger for each document that the shown one has replaced.
    pub(crate) fn former_documents(&self) -> impl Iterator<Item = Self> {
        self.lives.former.iter().map(|lives| self.of_lives(lives))
    }

    /// Whether the edits behind a settlement or a blind write are decided again. Under `json`, readers see what Automerge
    /// clients see.
    pub(crate) fn replays(&self) -> bool {
        self.rules.has_resolver || (self.rules.order == Order::Lww && self.graph.has_settlements)
    }

    /// The changes of this version.
    pub(crate) fn scope(&self) -> &ChangeSet {
        self.scope.get_or_init(|| self.pasts.of_all(&self.heads))
    }

    /// Whether a change is in this version, and in a life that is shown.
    pub(crate) fn counts(&self, change: usize) -> bool {
        self.graph.is_in(change, &self.past) && overlap(&self.graph.changes[change].lives, &self.lives.shown)
    }

    /// The same for a write that must be in one of these creations.
    pub(crate) fn counts_in(&self, site: Site, within: &[usize]) -> bool {
        self.counts(site.change) && overlap(&self.graph.containers[site.container].creations, within)
    }

    /// Whether two changes met before any replica read the tree of this document.
    fn is_legacy_merge(&self, one: usize, other: usize) -> bool {
        let graph = self.graph;
        if graph.changes[one].writer.reads_tree() || graph.changes[other].writer.reads_tree() {
            return false;
        }
        let mut upgrades = graph.upgrades.iter().filter(|upgrade| graph.is_in(**upgrade, &self.past)).peekable();
        upgrades.peek().is_none() || upgrades.any(|upgrade| graph.saw(*upgrade, one) && graph.saw(*upgrade, other))
    }

    fn spend(&self, steps: usize) -> Result<(), Error> {
        self.steps.set(self.steps.get().saturating_add(steps));
        within("the steps to merge a document", self.steps.get(), TREE_STEPS_MAX)
    }

    /// Orders concurrent changes by their effective times.
    pub(crate) fn time(&self, change: usize) -> (i64, impl Ord + use<'a>) {
        let node = &self.graph.changes[change];
        (self.reader.corrections.get(&node.hash).copied().unwrap_or(node.time), self.graph.rank(change))
    }

    /// A value with the writer and the time of a change.
    pub(crate) fn candidate(&self, change: usize, value: Value) -> Candidate {
        self.reader.candidate(&self.graph.changes[change].hash, value)
    }

    /// The value of a field or item in the past that all its candidates share. `None` if that was a conflict too.
    pub(crate) fn ancestor(&self, cell: &Cell) -> Option<Value> {
        let (graph, writes) = (self.graph, || cell.entries.iter().map(|entry| entry.revival.unwrap_or(entry.change)));
        let is_common = |change: &usize| writes().all(|write| write != *change && graph.saw(write, *change));
        let heads = graph.hashes(&graph.latest((0..writes().min()?).filter(is_common)));
        let past = self.at(&heads).of_lives(&self.lives.shown);
        match &past.cell(cell.register, &cell.within, &mut Vec::new()).ok()??.entries[..] {
            [Entry { content: Content::Scalar(scalar), .. }] => Some(from_scalar(scalar)),
            [Entry { content: Content::Object(_, object), .. }] => past.value(object).ok(),
            _ => None,
        }
    }

    /// The latest edit in the shown lives.
    pub(crate) fn last_edit(&self) -> Option<usize> {
        self.graph.edits(&self.past).filter(|edit| self.counts(*edit)).max_by_key(|edit| self.time(*edit))
    }

    /// The former lives that a new epoch has kept as candidates.
    pub(crate) fn carried_lives(&self) -> impl Iterator<Item = &Candidate> {
        self.listed_lives().map(|(_, life)| life)
    }

    /// The [carried lives](Self::carried_lives), each with the change that lists it.
    pub(crate) fn listed_lives(&self) -> impl Iterator<Item = (usize, &Candidate)> {
        let ended = self.graph.ended(&self.past, &[]);
        let losers = self.graph.registers[DOCUMENT].details().losers.iter();
        let open = losers.filter(move |(site, _)| self.counts(site.change) && !self.graph.is_in(site.change, &ended));
        open.map(|(site, loser)| (site.change, &loser.candidate))
    }

    pub(crate) fn operation(&self, cell: &Cell, entry: &Entry) -> &'a ObjId {
        &self.graph.registers[cell.register].write(entry.change).operation
    }

    /// # Errors
    /// [`Error::Document`] when the document is too deep. [`Error::Limit`] when merging it takes too many steps.
    pub(crate) fn document(&self) -> Result<Rc<Object>, Error> {
        self.object(&self.graph.containers[DOCUMENT].creations, &mut Vec::new())
    }

    /// The merged content of creations of one kind in one register.
    pub(crate) fn object(&self, creations: &Members, path: &mut Vec<PathStep>) -> Result<Rc<Object>, Error> {
        if let Some(known) = self.objects.borrow().get(creations) {
            return Ok(Rc::clone(known));
        }
        if path.len() > DOCUMENT_DEPTH_MAX {
            let path = document::pointer(&steps(path));
            return Err(document::Error::TooDeep { path, max: DOCUMENT_DEPTH_MAX }.into());
        }
        let first = &self.graph.containers[creations[0]];
        let object = Rc::new(match first.kind {
            ObjType::Text => Object::Text(self.text(first.register, creations)?),
            ObjType::List => Object::List(self.items(first.register, creations, path)?),
            ObjType::Map | ObjType::Table => {
                let mut fields = Vec::new();
                for (name, register) in &self.graph.registers[first.register].details().fields {
                    path.push(PathStep::Field(Arc::clone(name)));
                    fields.extend(self.cell(*register, creations, path)?.map(|cell| (Arc::clone(name), cell)));
                    path.pop();
                }
                Object::Map(fields)
            }
        });
        self.objects.borrow_mut().insert(creations.clone(), Rc::clone(&object));
        Ok(object)
    }

    pub(crate) fn original(&self, content: &Content) -> Original {
        match content {
            Content::Scalar(scalar) => Original::Scalar(scalar.clone()),
            Content::Object(creations, object) => {
                let objects = creations.iter().map(|creation| self.graph.containers[*creation].operation.clone());
                Original::Object(objects.collect(), self.parts(object))
            }
        }
    }

    pub(crate) fn original_item(&self, (position, cell): &(usize, Cell)) -> (ObjId, Original) {
        (self.graph.positions[*position].operation.clone(), self.original(cell.shown()))
    }

    pub(crate) fn parts(&self, object: &Object) -> Parts {
        match object {
            Object::Map(fields) => Parts::Fields(
                fields.iter().map(|(name, cell)| (name.to_string(), self.original(cell.shown()))).collect(),
            ),
            Object::List(items) => Parts::Items(items.iter().map(|item| self.original_item(item)).collect()),
            Object::Text(MergedText { text, latest, .. }) => {
                Parts::text(self.reader.document, &self.graph.containers[latest.container].operation, text.clone())
            }
        }
    }
}
