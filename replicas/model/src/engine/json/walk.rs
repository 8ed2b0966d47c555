//! Reads an Automerge document, at its current heads or at past ones. The result is the document as JSON and a list of
//! its conflicts. Conflicts inside a candidate are not listed: the given [`Order`] decides them.

use std::borrow::Cow;
use std::collections::BTreeSet;

use automerge::iter::{Keys, ListRange, MapRange};
use automerge::{Automerge, ChangeHash, ObjId, ObjType, Prop, ROOT, ReadDoc, Value as Found};
use serde_json::{Map, Value};

use super::ancestor::Common;
use super::bytes::Corrections;
use super::limits::{CANDIDATE_BYTES_MAX, CANDIDATES_MAX};
use super::{REPLICA_ACTOR_BYTES, marks, table};
use crate::document;
use crate::engine::Error;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, INTEGER_MAX};
use crate::policy::{Candidate, Choice, Chooser};

/// The built-in rule that picks the candidate to show when no resolver decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Order {
    /// The latest effective time. Of several with that time, the highest operation id. Operation ids are unique within
    /// a document, so there is always one winner.
    Lww,
    /// The highest operation id, as in Automerge itself.
    Automerge,
}

impl From<Chooser<'_>> for Order {
    fn from(chooser: Chooser<'_>) -> Self {
        if matches!(chooser, Chooser::Json) { Self::Automerge } else { Self::Lww }
    }
}

impl Order {
    /// The index of the value to show. The values are ordered by operation id.
    fn winner(self, writers: &[ValueSource]) -> Option<usize> {
        (0..writers.len()).max_by_key(|at| (if self == Self::Lww { writers[*at].time } else { 0 }, *at))
    }
}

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
    /// The map or list that contains it.
    pub(super) container: ObjId,
    /// The name of the field, or the index of the item.
    pub(super) property: Prop,
    /// The values, ordered by operation id, lowest first.
    pub(super) candidates: Vec<Candidate>,
    /// For each candidate, the change that wrote it.
    pub(super) changes: Vec<ChangeHash>,
    /// For each candidate, the operation that wrote it.
    pub(super) operations: Vec<ObjId>,
    /// The index of the candidate that the walk's order picks.
    pub(super) winner: usize,
}

impl ConflictSite {
    /// Whether all candidates have the same value.
    pub(super) fn agrees(&self) -> bool {
        self.candidates.iter().all(|candidate| candidate.value == self.candidates[0].value)
    }
}

/// The result of reading a document.
#[derive(Debug, Default)]
pub(crate) struct Walked {
    fields: Vec<(String, ViewNode)>,
    /// The conflicts, in the order in which they were found.
    pub(super) places: Vec<ConflictSite>,
}

impl Walked {
    /// The document with every conflict decided. `choose` gets the index of a conflict. When it returns `None`, the
    /// walk's order decides. If it chooses a candidate that does not exist, the field is left out.
    pub(super) fn settle(&self, choose: &dyn Fn(usize) -> Option<Choice>) -> Map<String, Value> {
        let chosen = |at: usize| self.chosen(at, choose(at));
        self.fields.iter().filter_map(|(name, node)| Some((name.clone(), node.settle(&chosen)?))).collect()
    }
}

impl Walked {
    /// The value of one conflict under a choice; `None` leaves the field or item out. Without a choice, the walk's
    /// order decides.
    pub(super) fn chosen(&self, at: usize, choice: Option<Choice>) -> Option<Value> {
        let place = &self.places[at];
        let candidate = |index: usize| place.candidates.get(index).map(|candidate| candidate.value.clone());
        match choice {
            None => candidate(place.winner),
            Some(Choice::Candidate(index)) => candidate(index as usize),
            Some(Choice::Value(value)) => Some(value),
            Some(Choice::Remove) => None,
        }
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

/// The time of a change in milliseconds. JavaScript clients write seconds, which stay below 10^11 until the year 5138.
pub(super) fn milliseconds(time: i64) -> i64 {
    const SECONDS_MAX: u64 = 100_000_000_000;
    if time.unsigned_abs() < SECONDS_MAX { time * 1_000 } else { within_json(time) }
}

/// The nearest integer that JSON represents exactly.
pub(super) fn within_json(number: i64) -> i64 {
    number.clamp(-INTEGER_MAX.cast_signed(), INTEGER_MAX.cast_signed())
}

/// Reads a document at certain heads.
#[derive(Clone, Copy)]
pub(crate) struct Reader<'a> {
    pub(super) document: &'a Automerge,
    /// `None` for the current heads.
    pub(super) heads: Option<&'a [ChangeHash]>,
    pub(super) corrections: &'a Corrections,
    pub(super) common: &'a Common,
}

impl<'a> Reader<'a> {
    /// Reads the whole document.
    ///
    /// # Errors
    /// [`Error::Document`] when it is too deep or too large.
    pub(super) fn walk(self, order: Order) -> Result<Walked, Error> {
        self.walk_with(order, &BTreeSet::new())
    }

    /// The same, but a value that is `hiding` other writes is listed as a conflict even if it is the only one.
    pub(super) fn walk_with(self, order: Order, hiding: &BTreeSet<ObjId>) -> Result<Walked, Error> {
        let mut walk = Walk {
            reader: self,
            order,
            hiding,
            path: Vec::new(),
            bytes: 0,
            candidate_bytes: 0,
            places: Some(Vec::new()),
        };
        let fields = walk.fields(&ROOT)?;
        Ok(Walked { fields, places: walk.places.unwrap_or_default() })
    }

    /// Reads one value of a field or item. `order` decides the conflicts inside.
    ///
    /// # Errors
    /// The same as [`Reader::walk`].
    pub(super) fn value(self, found: &Found<'_>, id: &ObjId, order: Order) -> Result<Value, Error> {
        let hiding = &BTreeSet::new();
        let mut walk =
            Walk { reader: self, order, hiding, path: Vec::new(), bytes: 0, candidate_bytes: 0, places: None };
        walk.candidate(found, id)
    }

    /// The fields of a map, each with the value that Automerge itself chooses.
    pub(super) fn fields(self, map: &ObjId) -> MapRange<'a> {
        match self.heads {
            None => self.document.map_range(map, ..),
            Some(heads) => self.document.map_range_at(map, .., heads),
        }
    }

    /// The same for the items of a list.
    pub(super) fn items(self, list: &ObjId) -> ListRange<'a> {
        match self.heads {
            None => self.document.list_range(list, ..),
            Some(heads) => self.document.list_range_at(list, .., heads),
        }
    }

    /// All values of a field or item, ordered by operation id, lowest first.
    pub(super) fn all(self, container: &ObjId, property: &Prop) -> Vec<(Found<'a>, ObjId)> {
        let property = property.clone();
        let found = match self.heads {
            None => self.document.get_all(container, property),
            Some(heads) => self.document.get_all_at(container, property, heads),
        };
        found.unwrap_or_default()
    }

    /// The value that an order picks for a field or item.
    pub(super) fn picked(self, container: &ObjId, property: &Prop, order: Order) -> Option<(Found<'a>, ObjId)> {
        let mut found = self.all(container, property);
        if found.len() < 2 {
            return found.pop();
        }
        let writers: Vec<_> = found.iter().map(|(_, id)| self.writer(id)).collect();
        Some(found.swap_remove(order.winner(&writers)?))
    }

    /// The ids of a list's items, in the order of the list. An item keeps its id when its value changes, or when items
    /// before it are inserted or removed.
    pub(super) fn item_ids(self, list: &ObjId) -> Keys<'a> {
        match self.heads {
            None => self.document.keys(list),
            Some(heads) => self.document.keys_at(list, heads),
        }
    }

    fn text(self, id: &ObjId) -> String {
        let found = match self.heads {
            None => self.document.text(id),
            Some(heads) => self.document.text_at(id, heads),
        };
        found.unwrap_or_default()
    }

    /// The author and the time of the change that wrote a value.
    fn writer(self, id: &ObjId) -> ValueSource {
        let written = self.document.hash_for_opid(id);
        self.source(&written.expect("every value that Automerge shows comes from one of its changes"))
    }

    /// The author and the time of a change.
    pub(super) fn source(self, change: &ChangeHash) -> ValueSource {
        let change = self.document.get_change_meta_by_hash(change).expect("the change is one of this document's");
        let corrected = self.corrections.get(&change.hash).copied();
        ValueSource {
            hash: change.hash,
            origin: match change.message.as_deref() {
                // Only messages of replicas name the writer. Automerge clients can write anything into theirs.
                Some(replica) if REPLICA_ACTOR_BYTES.contains(&change.actor.to_bytes().len()) => {
                    let writer = marks::author(replica);
                    writer.split('@').next().unwrap_or(writer).to_owned()
                }
                _ => change.actor.to_hex_string(),
            },
            sequence: change.seq,
            time: corrected.unwrap_or_else(|| milliseconds(change.timestamp)),
        }
    }
}

/// The change that wrote a value.
pub(super) struct ValueSource {
    hash: ChangeHash,
    origin: String,
    sequence: u64,
    pub(super) time: i64,
}

impl ValueSource {
    pub(super) fn candidate(self, value: Value) -> Candidate {
        Candidate { value, origin: self.origin, sequence: self.sequence, time: self.time }
    }
}

enum PathStep<'a> {
    Field(Cow<'a, str>),
    Item(usize),
}

struct Walk<'a> {
    reader: Reader<'a>,
    order: Order,
    hiding: &'a BTreeSet<ObjId>,
    path: Vec<PathStep<'a>>,
    /// A lower bound for the length of the document as JSON, as far as it was read. Inside a candidate it counts only
    /// the candidate.
    bytes: usize,
    candidate_bytes: usize,
    /// `None` while conflicts are decided at once and not listed.
    places: Option<Vec<ConflictSite>>,
}

impl<'a> Walk<'a> {
    fn is_hiding(&self, value: &dyn Fn() -> ObjId) -> bool {
        !self.hiding.is_empty() && self.hiding.contains(&value())
    }

    fn pointer(&self) -> String {
        let steps = self.path.iter().map(|step| match step {
            PathStep::Field(name) => name.to_string(),
            PathStep::Item(index) => index.to_string(),
        });
        document::pointer(&steps.collect::<Vec<_>>())
    }

    fn enter(&mut self, step: PathStep<'a>) -> Result<(), Error> {
        let is_reserved = matches!(&step, PathStep::Field(name) if document::is_reserved(name));
        self.path.push(step);
        if is_reserved {
            return Err(document::Error::ReservedName { path: self.pointer() }.into());
        }
        if self.path.len() > DOCUMENT_DEPTH_MAX {
            return Err(document::Error::TooDeep { path: self.pointer(), max: DOCUMENT_DEPTH_MAX }.into());
        }
        Ok(())
    }

    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > DOCUMENT_BYTES_MAX {
            return Err(document::Error::TooLarge { bytes: self.bytes, max: DOCUMENT_BYTES_MAX }.into());
        }
        Ok(())
    }

    /// Counts bytes that the list of conflicts takes.
    fn count_listed(&mut self, bytes: usize) -> Result<(), Error> {
        self.candidate_bytes += bytes;
        if self.candidate_bytes > CANDIDATE_BYTES_MAX {
            return Err(document::Error::TooLarge { bytes: self.candidate_bytes, max: CANDIDATE_BYTES_MAX }.into());
        }
        Ok(())
    }

    fn fields(&mut self, id: &ObjId) -> Result<Vec<(String, ViewNode)>, Error> {
        let mut fields = Vec::new();
        for field in self.reader.fields(id) {
            let name = field.key.to_string();
            self.count(name.len() + 4)?;
            self.enter(PathStep::Field(field.key.clone()))?;
            let node = if field.conflict || self.is_hiding(&|| field.id()) {
                self.several(id, Prop::Map(name.clone()))?
            } else {
                self.node(&field.value.clone().into_value(), &|| field.id())?
            };
            self.path.pop();
            fields.push((name, node));
        }
        Ok(fields)
    }

    fn items(&mut self, id: &ObjId) -> Result<Vec<ViewNode>, Error> {
        let mut items = Vec::new();
        for item in self.reader.items(id) {
            self.count(1)?;
            self.enter(PathStep::Item(item.index))?;
            let node = if item.conflict || self.is_hiding(&|| item.id()) {
                self.several(id, Prop::Seq(item.index))?
            } else {
                self.node(&item.value.clone().into_value(), &|| item.id())?
            };
            self.path.pop();
            items.push(node);
        }
        Ok(items)
    }

    fn node(&mut self, found: &Found<'_>, id: &dyn Fn() -> ObjId) -> Result<ViewNode, Error> {
        Ok(match found {
            Found::Object(ObjType::Map | ObjType::Table) => ViewNode::Fields(self.fields(&id())?),
            Found::Object(ObjType::List) => ViewNode::Items(self.items(&id())?),
            Found::Object(ObjType::Text) => {
                let text = self.reader.text(&id());
                self.count(text.len() + 2)?;
                ViewNode::Value(Value::String(text))
            }
            Found::Scalar(scalar) => {
                let value = table::from_scalar(scalar);
                self.count(value.as_str().map_or(1, |text| text.len() + 2))?;
                ViewNode::Value(value)
            }
        })
    }

    /// Reads a field or item with more than one value.
    fn several(&mut self, container: &ObjId, property: Prop) -> Result<ViewNode, Error> {
        let found = self.reader.all(container, &property);
        let writers: Vec<_> = found.iter().map(|(_, id)| self.reader.writer(id)).collect();
        // Automerge reports a conflict without values only if it has accepted invalid input before.
        let Some(winner) = self.order.winner(&writers) else {
            let reason = format!("it marks a conflict at {} and has no value there", self.pointer());
            return Err(Error::Malformed { what: "the document", reason });
        };
        if self.places.is_none() {
            let (value, id) = &found[winner];
            return self.node(value, &|| id.clone());
        }
        // If there are very many candidates, only the last ones and the winner are listed.
        let first = found.len().saturating_sub(CANDIDATES_MAX);
        let listed = |at: &usize| *at >= first || *at == winner;
        let winner = (0..winner).filter(listed).count();
        let (mut candidates, mut changes, mut operations) = (Vec::new(), Vec::new(), Vec::new());
        for (_, ((value, id), writer)) in found.iter().zip(writers).enumerate().filter(|(at, _)| listed(at)) {
            changes.push(writer.hash);
            operations.push(id.clone());
            candidates.push(writer.candidate(self.candidate(value, id)?));
        }
        // A long name above many conflicts is in the path of each one.
        let path = self.pointer();
        self.count_listed(path.len())?;
        let place =
            ConflictSite { path, container: container.clone(), property, candidates, changes, operations, winner };
        let places = self.places.get_or_insert_default();
        places.push(place);
        Ok(ViewNode::Open(places.len() - 1))
    }

    /// Reads one candidate and decides the conflicts inside it. The limit on the document's size applies to each
    /// candidate alone, since the view shows at most one of them.
    fn candidate(&mut self, found: &Found<'_>, id: &ObjId) -> Result<Value, Error> {
        let (outer, places) = (std::mem::take(&mut self.bytes), self.places.take());
        let node = self.node(found, &|| id.clone())?;
        let bytes = std::mem::replace(&mut self.bytes, outer);
        self.places = places;
        self.count_listed(bytes)?;
        Ok(node.settle(&|_| None).expect("nothing is left open inside a candidate"))
    }
}
