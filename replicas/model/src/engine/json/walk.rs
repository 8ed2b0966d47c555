//! Reads Automerge's content, at the current heads or at past ones.

use std::borrow::Cow;

use automerge::iter::{ListRange, MapRange};
use automerge::{Automerge, ChangeHash, ObjId, ObjType, Prop, ROOT, ReadDoc, Value as Found};
use serde_json::{Map, Value};

use super::actor::ActorKind;
use super::bytes::Corrections;
use super::{marks, table};
use crate::document;
use crate::engine::Error;
use crate::limits::{DOCUMENT_BYTES_MAX, DOCUMENT_DEPTH_MAX, INTEGER_MAX};
use crate::policy::{Candidate, Chooser};

/// The built-in rule that picks the candidate to show when no resolver decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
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
}

impl<'a> Reader<'a> {
    /// Reads the whole document. `None` if it has a conflict.
    ///
    /// # Errors
    /// [`Error::Document`] when it is too deep or too large.
    pub(super) fn plain(self) -> Result<Option<Map<String, Value>>, Error> {
        let mut walk = Walk { reader: self, gauge: Gauge::default(), has_conflict: false };
        let fields = walk.fields(&ROOT)?;
        Ok((!walk.has_conflict).then_some(fields))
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

    pub(super) fn text(self, id: &ObjId) -> String {
        let found = match self.heads {
            None => self.document.text(id),
            Some(heads) => self.document.text_at(id, heads),
        };
        found.unwrap_or_default()
    }

    /// A value with the author and the time of a change.
    pub(super) fn candidate(self, change: &ChangeHash, value: Value) -> Candidate {
        let change = self.document.get_change_meta_by_hash(change).expect("the change is one of this document's");
        let corrected = self.corrections.get(&change.hash).copied();
        Candidate {
            value,
            origin: match change.message.as_deref() {
                // Only messages of replicas name the writer. Automerge clients can write anything into theirs.
                Some(replica) if ActorKind::of(&change.actor).is_replica() => {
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

pub(super) enum GaugeStep<'a> {
    Field(Cow<'a, str>),
    Item(usize),
}

/// Checks the limits of a document while it is read.
#[derive(Default)]
pub(super) struct Gauge<'a> {
    path: Vec<GaugeStep<'a>>,
    /// A lower bound for the length as JSON of what was read.
    pub(super) bytes: usize,
}

impl<'a> Gauge<'a> {
    fn steps(&self) -> Vec<String> {
        let steps = self.path.iter().map(|step| match step {
            GaugeStep::Field(name) => name.to_string(),
            GaugeStep::Item(index) => index.to_string(),
        });
        steps.collect()
    }

    pub(super) fn pointer(&self) -> String {
        document::pointer(&self.steps())
    }

    pub(super) fn enter(&mut self, step: GaugeStep<'a>) -> Result<(), Error> {
        self.count(if let GaugeStep::Field(name) = &step { name.len() + 4 } else { 1 })?;
        let is_reserved = matches!(&step, GaugeStep::Field(name) if document::is_reserved(name));
        self.path.push(step);
        if is_reserved {
            return Err(document::Error::ReservedName { path: self.pointer() }.into());
        }
        if self.path.len() > DOCUMENT_DEPTH_MAX {
            return Err(document::Error::TooDeep { path: self.pointer(), max: DOCUMENT_DEPTH_MAX }.into());
        }
        Ok(())
    }

    pub(super) fn leave(&mut self) {
        self.path.pop();
    }

    /// Counts a scalar or a text.
    pub(super) fn value(&mut self, value: Value) -> Result<Value, Error> {
        self.count(value.as_str().map_or(1, |text| text.len() + 2)).map(|()| value)
    }

    fn count(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes += bytes;
        if self.bytes > DOCUMENT_BYTES_MAX {
            return Err(document::Error::TooLarge { bytes: self.bytes, max: DOCUMENT_BYTES_MAX }.into());
        }
        Ok(())
    }
}

struct Walk<'a> {
    reader: Reader<'a>,
    gauge: Gauge<'a>,
    has_conflict: bool,
}

impl<'a> Walk<'a> {
    fn fields(&mut self, id: &ObjId) -> Result<Map<String, Value>, Error> {
        let mut fields = Map::new();
        for field in self.reader.fields(id) {
            self.has_conflict |= field.conflict;
            let value =
                self.value(GaugeStep::Field(field.key.clone()), &field.value.clone().into_value(), &|| field.id())?;
            fields.insert(field.key.to_string(), value);
        }
        Ok(fields)
    }

    fn items(&mut self, id: &ObjId) -> Result<Vec<Value>, Error> {
        let mut items = Vec::new();
        for item in self.reader.items(id) {
            self.has_conflict |= item.conflict;
            items.push(self.value(GaugeStep::Item(item.index), &item.value.clone().into_value(), &|| item.id())?);
        }
        Ok(items)
    }

    fn value(&mut self, step: GaugeStep<'a>, found: &Found<'_>, id: &dyn Fn() -> ObjId) -> Result<Value, Error> {
        self.gauge.enter(step)?;
        let value = match found {
            Found::Object(ObjType::Map | ObjType::Table) => self.fields(&id())?.into(),
            Found::Object(ObjType::List) => self.items(&id())?.into(),
            Found::Object(ObjType::Text) => self.gauge.value(self.reader.text(&id()).into())?,
            Found::Scalar(scalar) => self.gauge.value(table::from_scalar(scalar))?,
        };
        self.gauge.leave();
        Ok(value)
    }
}
