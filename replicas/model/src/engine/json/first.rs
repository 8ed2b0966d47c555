//! Reads a document directly from its first change. Nothing can conflict with that change, so it need not be merged into
//! an Automerge document, which takes several times as long.
//!
//! Only *plain* changes are read in this way: each operation adds a new field to a map, or appends an item to a list or
//! Text. Replicas create their documents with such changes. All others are merged as usual, and accepted or refused there.

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpType};
use automerge::{Change, ObjType, ScalarValue};
use serde_json::{Map, Value};

use super::bytes::{Changes, SeenHeads};
use super::limits::PLAIN_OPERATIONS_MAX;
use super::merge::{ChangeSource, guarded, limited};
use super::{JsonDocument, choose, chunk, table};
use crate::engine::{Delta, FirstVersion};
use crate::limits::DOCUMENT_DEPTH_MAX;

impl JsonDocument {
    /// The result of merging a delta of an edge or a linked cluster into this empty document. `None` unless the delta is one plain change
    /// that passes all checks.
    pub(super) fn first_version(mut self, delta: &Delta, source: ChangeSource<'_>) -> Option<FirstVersion> {
        let changes = Changes::decode(delta).ok()?;
        let [chunk] = &changes.chunks[..] else { return None };
        let needs_merge =
            self.settings.genesis.is_some() || !changes.deletes.is_empty() || !changes.corrections.is_empty();
        if needs_merge || chunk::look_through(chunk).ok()? > PLAIN_OPERATIONS_MAX {
            return None;
        }
        let admitted = self.admit(&changes.chunks, source).ok()?;
        if let ChangeSource::Untrusted(sender) = source
            && !limited(&admitted.changes, &changes.corrections, sender.now_ms).is_empty()
        {
            return None;
        }
        let change = admitted.changes.first()?;
        let view = choose::to_view(guarded("a change", || content(change)).ok()??).ok()?;
        let seen = SeenHeads { heads: vec![change.hash()], ..SeenHeads::default() }.encode();
        Some(FirstVersion { view, seen, delta: changes.encode() })
    }
}

/// The document that a change writes; `None` if the change is not plain.
fn content(change: &Change) -> Option<Map<String, Value>> {
    if change.start_op().get() != 1 || !change.other_actor_ids().is_empty() || !change.extra_bytes().is_empty() {
        return None;
    }
    let decoded = change.decode();
    let content = assemble(&decoded.operations)?;
    // A saved document has only the operations, and loading encodes them again. If that gave other bytes, the change
    // would get another hash, and the document could not be loaded.
    (Change::from(decoded).hash() == change.hash()).then_some(content)
}

/// The value that an operation writes, while its content is collected. Items and characters are in reverse order.
enum PartialValue {
    Scalar(Value),
    Map(Map<String, Value>),
    List(Vec<Value>),
    Text(Vec<char>),
}

struct ValueNode {
    content: PartialValue,
    /// The number of containers around it.
    depth: usize,
    /// The counter of the operation that has appended its last item.
    last_item: Option<u64>,
}

/// Puts the values of all operations together. Node 0 is the root, and node n belongs to the operation with counter n.
fn assemble(operations: &[Op]) -> Option<Map<String, Value>> {
    let mut nodes = Vec::with_capacity(operations.len() + 1);
    nodes.push(ValueNode { content: PartialValue::Map(Map::new()), depth: 0, last_item: None });
    for (counter, operation) in (1..).zip(operations) {
        let container = nodes.get_mut(container_of(operation)?)?;
        let is_new = match (&container.content, &operation.key) {
            (PartialValue::Map(_), Key::Map(_)) => !operation.insert,
            (PartialValue::List(_) | PartialValue::Text(_), Key::Seq(after)) => {
                let after = match after {
                    ElementId::Head => None,
                    ElementId::Id(id) => Some(id.counter()),
                };
                operation.insert && after == container.last_item.replace(counter)
            }
            _ => false,
        };
        let depth = container.depth + 1;
        if !is_new || !operation.pred.is_empty() || depth > DOCUMENT_DEPTH_MAX {
            return None;
        }
        nodes.push(ValueNode { content: written(operation)?, depth, last_item: None });
    }
    // An operation comes after the one that creates its container. So, from the end, each value is complete in its turn.
    for operation in operations.iter().rev() {
        let value = nodes.pop()?.content.into_value();
        match (&mut nodes.get_mut(container_of(operation)?)?.content, &operation.key) {
            (PartialValue::Map(fields), Key::Map(name)) if !fields.contains_key(name.as_str()) => {
                fields.insert(name.to_string(), value);
            }
            (PartialValue::List(items), _) => items.push(value),
            (PartialValue::Text(characters), _) => characters.push(character(operation)?),
            _ => return None,
        }
    }
    match nodes.pop()?.content {
        PartialValue::Map(fields) if !operations.is_empty() => Some(fields),
        _ => None,
    }
}

/// The node that an operation writes into.
fn container_of(operation: &Op) -> Option<usize> {
    match &operation.obj {
        ObjectId::Root => Some(0),
        ObjectId::Id(id) => usize::try_from(id.counter()).ok().filter(|counter| *counter > 0),
    }
}

/// The value that an operation writes, if JSON has its type.
fn written(operation: &Op) -> Option<PartialValue> {
    use ScalarValue::{Boolean, F64, Int, Null, Str};
    match &operation.action {
        OpType::Make(ObjType::Map) => Some(PartialValue::Map(Map::new())),
        OpType::Make(ObjType::List) => Some(PartialValue::List(Vec::new())),
        OpType::Make(ObjType::Text) => Some(PartialValue::Text(Vec::new())),
        OpType::Put(scalar @ (Null | Boolean(_) | Int(_) | F64(_) | Str(_))) => {
            Some(PartialValue::Scalar(table::from_scalar(scalar)))
        }
        _ => None,
    }
}

/// The character that an operation writes, if it writes exactly one.
fn character(operation: &Op) -> Option<char> {
    match &operation.action {
        OpType::Put(ScalarValue::Str(text)) => text.parse().ok(),
        _ => None,
    }
}

impl PartialValue {
    fn into_value(self) -> Value {
        match self {
            Self::Scalar(value) => value,
            Self::Map(fields) => Value::Object(fields),
            Self::List(items) => items.into_iter().rev().collect(),
            Self::Text(characters) => Value::String(characters.into_iter().rev().collect()),
        }
    }
}
