//! The content of a document along a chain of changes. Automerge reads a past version in a time that grows with the whole history,
//! so reading the version after each of many changes would take quadratic time.
//!
//! A chain follows only changes that write scalars to fields, and that name exactly the values which they replace. Such a change
//! causes no conflict, and moves no object.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use automerge::legacy::{Key, ObjectId, Op, OpType};
use automerge::{Change, ChangeHash, ObjId, Prop, ROOT, ReadDoc as _};
use serde_json::Value;

use super::JsonDocument;
use super::choose::to_view;
use super::graph::operations::id;
use super::limits::CHAIN_OPERATIONS_MAX;
use super::replay::three_way::into_fields;
use super::table::from_scalar;
use crate::document::{self, View};

pub(super) struct Chain<'a> {
    document: &'a JsonDocument,
    head: ChangeHash,
    content: Value,
    /// The fields that the chain has written, by their maps and names.
    fields: BTreeMap<(ObjId, String), WrittenField>,
}

struct WrittenField {
    /// The JSON Pointer of its map.
    map: String,
    /// The operation of its value; `None` if it has no value.
    operation: Option<ObjId>,
}

impl<'a> Chain<'a> {
    /// `None` if Automerge has a conflict after the change `head`, or the document is beyond its limits there.
    pub(super) fn at(document: &'a JsonDocument, head: ChangeHash) -> Option<Self> {
        let content = document.reader(Some(&[head])).plain().ok()??.into();
        Some(Self { document, head, content, fields: BTreeMap::new() })
    }

    /// `None` if the chain cannot follow this change, which the document must contain.
    pub(super) fn follow(mut self, change: &Change) -> Option<Self> {
        if change.deps() != [self.head] || change.len() > CHAIN_OPERATIONS_MAX {
            return None;
        }
        for (counter, operation) in (change.start_op().get()..).zip(change.decode().operations) {
            self.write(ObjId::Id(counter, change.actor_id().clone(), 0), operation)?;
        }
        Some(Self { head: change.hash(), ..self })
    }

    /// `None` if the content is no valid document.
    pub(super) fn view(&self) -> Option<View> {
        to_view(into_fields(self.content.clone())?).ok()
    }

    fn write(&mut self, own: ObjId, Op { action, obj, key, pred, insert }: Op) -> Option<()> {
        let (Key::Map(name), false) = (key, insert) else { return None };
        let value = match action {
            OpType::Put(scalar) => Some(from_scalar(&scalar)),
            OpType::Delete => None,
            _ => return None,
        };
        let map = if let ObjectId::Id(map) = &obj { id(map) } else { ROOT };
        let field = match self.fields.entry((map.clone(), name.to_string())) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(WrittenField::read(self.document, self.head, &map, &name)?),
        };
        if !pred.iter().map(id).eq(std::mem::replace(&mut field.operation, value.is_some().then_some(own))) {
            return None;
        }
        let fields = self.content.pointer_mut(&field.map)?.as_object_mut()?;
        match value {
            Some(value) => fields.insert(name.to_string(), value),
            None => fields.remove(name.as_str()),
        };
        Some(())
    }
}

impl WrittenField {
    /// `None` if the field holds an object, or its map is no part of the document.
    fn read(document: &JsonDocument, head: ChangeHash, map: &ObjId, name: &str) -> Option<Self> {
        let heads = [head];
        let (reader, mut path, mut inner) = (document.reader(Some(&heads)), Vec::new(), map.clone());
        for parent in document.document.parents_at(map, &heads).ok()? {
            if !matches!(&reader.all(&parent.obj, &parent.prop)[..], [(_, shown)] if *shown == inner) {
                return None;
            }
            path.insert(0, parent.prop.to_string());
            inner = parent.obj;
        }
        let operation = match &reader.all(map, &Prop::from(name))[..] {
            [] => None,
            [(value, operation)] if value.is_scalar() => Some(operation.clone()),
            _ => return None,
        };
        (inner == ROOT).then(|| Self { map: document::pointer(&path), operation })
    }
}
