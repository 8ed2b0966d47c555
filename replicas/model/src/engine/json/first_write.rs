//! Encodes the first change of a document directly from its content. An Automerge transaction gives the same bytes, but
//! takes several times as long.

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroU64;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, Change, ExpandedChange, ObjType, ScalarValue};
use serde_json::{Map, Value};

use super::actor::ActorKind;
use super::bytes::{Changes, SeenHeads};
use super::limits::PLAIN_OPERATIONS_MAX;
use super::marks::ChangeMark;
use super::walk::{milliseconds, within_json};
use super::{JsonDocument, local, table};
use crate::document::View;
use crate::engine::{Basis, FirstVersion, WriteContext};

impl JsonDocument {
    /// The result of a PUT to this empty document. `None` if the write needs a transaction, or is refused.
    pub(super) fn first_put(
        &self,
        fields: &Map<String, Value>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Option<FirstVersion> {
        let needs_correction = milliseconds(context.time_ms) != within_json(context.time_ms);
        if self.settings.genesis.is_some() || context.base.is_some() || needs_correction || fields.is_empty() {
            return None;
        }
        local::check_fields(fields).ok()?;
        let view = View::of(fields).ok()?;
        let actor = self.actor(context, None, basis.writer(ActorKind::Put));
        let change = Change::from(ExpandedChange {
            operations: operations(fields, &actor, &self.settings.text)?,
            actor_id: actor,
            author: None,
            hash: None,
            seq: 1,
            start_op: NonZeroU64::MIN,
            time: context.time_ms,
            message: Some(ChangeMark::None.message(context.author.origin.as_str())),
            deps: Vec::new(),
            extra_bytes: Vec::new(),
        });
        let seen = SeenHeads { heads: vec![change.hash()], ..SeenHeads::default() }.encode();
        let delta = Changes { chunks: vec![change.raw_bytes().to_vec()], ..Changes::default() }.encode();
        Some(FirstVersion { view, seen, delta })
    }
}

/// The operations in the order of a transaction: one field after the other, and each of them breadth first. `None` if they are
/// more than [`PLAIN_OPERATIONS_MAX`].
fn operations(fields: &Map<String, Value>, actor: &ActorId, text: &BTreeSet<String>) -> Option<Vec<Op>> {
    let mut encoder = Encoder { actor, text, operations: Vec::with_capacity(fields.len()), unfilled: VecDeque::new() };
    let root = (!text.is_empty()).then_some(&[][..]);
    for (name, field) in by_name(fields) {
        encoder.field(&ObjectId::Root, root, name, field)?;
        while let Some(container) = encoder.unfilled.pop_front() {
            encoder.fill(container)?;
        }
    }
    Some(encoder.operations)
}

/// serde_json keeps the order of insertion if the embedding program has that feature.
fn by_name(fields: &Map<String, Value>) -> Vec<(&String, &Value)> {
    let mut sorted = Vec::from_iter(fields);
    sorted.sort_unstable_by_key(|(name, _)| *name);
    sorted
}

/// A map, list or Text that an operation has created.
struct Container<'a> {
    id: ObjectId,
    content: &'a Value,
    /// `None` where no text field can be.
    path: Option<Vec<String>>,
}

struct Encoder<'a> {
    actor: &'a ActorId,
    text: &'a BTreeSet<String>,
    operations: Vec<Op>,
    unfilled: VecDeque<Container<'a>>,
}

impl<'a> Encoder<'a> {
    fn fill(&mut self, Container { id, content, path }: Container<'a>) -> Option<()> {
        let mut after = Key::head();
        for (name, field) in content.as_object().into_iter().flat_map(by_name) {
            self.field(&id, path.as_deref(), name, field)?;
        }
        for item in content.as_array().into_iter().flatten() {
            self.value(&id, after, item, None)?;
            after = Key::Seq(ElementId::Id(self.last()));
        }
        for character in content.as_str().unwrap_or_default().chars() {
            self.push(&id, after, OpType::Put(ScalarValue::from(character)))?;
            after = Key::Seq(ElementId::Id(self.last()));
        }
        Some(())
    }

    fn field(&mut self, map: &ObjectId, path: Option<&[String]>, name: &str, field: &'a Value) -> Option<()> {
        self.value(map, Key::Map(name.into()), field, path.map(|path| [path, &[name.to_owned()]].concat()))
    }

    fn value(&mut self, container: &ObjectId, key: Key, content: &'a Value, path: Option<Vec<String>>) -> Option<()> {
        let kind = match content {
            Value::Object(_) => ObjType::Map,
            Value::Array(_) => ObjType::List,
            Value::String(_) if path.as_ref().is_some_and(|path| table::is_text_field(self.text, path)) => {
                ObjType::Text
            }
            scalar => return self.push(container, key, OpType::Put(table::to_scalar(scalar)?)),
        };
        self.push(container, key, OpType::Make(kind))?;
        self.unfilled.push_back(Container { id: ObjectId::Id(self.last()), content, path });
        Some(())
    }

    fn push(&mut self, container: &ObjectId, key: Key, action: OpType) -> Option<()> {
        let insert = matches!(key, Key::Seq(_));
        self.operations.push(Op { action, obj: container.clone(), key, pred: Vec::new().into(), insert });
        (self.operations.len() <= PLAIN_OPERATIONS_MAX).then_some(())
    }

    fn last(&self) -> OpId {
        OpId::new(self.operations.len() as u64, self.actor)
    }
}
