//! A value that is copied with its Automerge types and its identity: for a move, a repair, a template or a new epoch.

use std::collections::BTreeSet;

use automerge::iter::Span;
use automerge::marks::UpdateSpansConfig;
use automerge::transaction::{Transactable, Transaction};
use automerge::{AutomergeError, ObjId, ObjType, Prop, ReadDoc, ScalarValue, Value as Found};

use super::provenance::{OperationId, Provenance};
use super::write::put_anew;
use crate::limits::DOCUMENT_DEPTH_MAX;

/// Stands in a Text for a block, such as the start of a paragraph.
const BLOCK: char = '\u{fffc}';

#[derive(Debug, Clone)]
pub(crate) enum Original {
    Scalar(ScalarValue),
    /// With the objects that a copy stands for.
    Object(Vec<ObjId>, Parts),
}

#[derive(Debug, Clone)]
pub(crate) enum Parts {
    Fields(Vec<(String, Original)>),
    /// Each with an operation on the item at its present position.
    Items(Vec<(ObjId, Original)>),
    Text(String),
    Formatted(Vec<Span>),
}

/// The value of a field or item that readers see, and whether it is known to be that one. Otherwise it is the one that
/// Automerge shows.
pub(super) fn shown_value(
    document: &impl ReadDoc,
    container: &ObjId,
    property: Prop,
    shown: &BTreeSet<ObjId>,
) -> Option<(Found<'static>, ObjId, bool)> {
    let found = document.get_all(container, property).ok()?;
    let known = found.iter().find(|(_, id)| found.len() == 1 || shown.contains(id));
    known.or(found.last()).map(|(value, id)| (value.to_owned(), id.clone(), known.is_some()))
}

/// Reads originals from Automerge's content.
pub(super) struct Source<'a, D> {
    pub(super) document: &'a D,
    /// The values of conflicts that readers see.
    pub(super) shown: &'a BTreeSet<ObjId>,
}

impl<D: ReadDoc> Source<'_, D> {
    /// A field or item, and the operation that has written it.
    pub(super) fn read(&self, container: &ObjId, property: Prop, depth: usize) -> Option<(ObjId, Original)> {
        let (value, id, _) = shown_value(self.document, container, property, self.shown)?;
        let original = match value {
            Found::Scalar(scalar) => Original::Scalar(scalar.into_owned()),
            Found::Object(_) if depth > DOCUMENT_DEPTH_MAX => return None,
            Found::Object(kind) => Original::Object(vec![id.clone()], self.parts(&id, kind, depth + 1)),
        };
        Some((id, original))
    }

    pub(super) fn parts(&self, object: &ObjId, kind: ObjType, depth: usize) -> Parts {
        let read = |property: Prop| self.read(object, property, depth);
        match kind {
            ObjType::Text => Parts::text(self.document, object, self.document.text(object).unwrap_or_default()),
            ObjType::List => Parts::Items((0..self.document.length(object)).map(Prop::Seq).filter_map(read).collect()),
            ObjType::Map | ObjType::Table => {
                let field = |name: String| read(name.as_str().into()).map(|(_, value)| (name, value));
                Parts::Fields(self.document.keys(object).filter_map(field).collect())
            }
        }
    }
}

impl Parts {
    /// A text, with the formatting of `source` if that has the same characters.
    pub(super) fn text(document: &impl ReadDoc, source: &ObjId, text: String) -> Self {
        let is_formatted = text.contains(BLOCK) || document.marks(source).is_ok_and(|marks| !marks.is_empty());
        // The view does not show what is inside a block, so nothing has limited its depth. Automerge copies blocks
        // recursively, which could overflow the stack.
        let can_copy = || {
            document.text(source).is_ok_and(|own| own == text) && !nests_deeper(document, source, DOCUMENT_DEPTH_MAX)
        };
        match (is_formatted && can_copy()).then(|| document.spans(source)) {
            Some(Ok(spans)) => Self::Formatted(spans.collect()),
            _ => Self::Text(text),
        }
    }

    pub(super) fn kind(&self) -> ObjType {
        match self {
            Self::Fields(_) => ObjType::Map,
            Self::Items(_) => ObjType::List,
            Self::Text(_) | Self::Formatted(_) => ObjType::Text,
        }
    }
}

/// Whether an object contains more than this many levels of other objects.
fn nests_deeper(document: &impl ReadDoc, object: &ObjId, levels: usize) -> bool {
    let mut inner = document.values(object).filter(|(value, _)| value.is_object());
    inner.any(|(_, id)| levels == 0 || nests_deeper(document, &id, levels - 1))
}

/// Writes copies, and names their originals. The caller says which of the operations are no edits.
pub(crate) struct Copier<'a, 'd> {
    pub(super) transaction: &'a mut Transaction<'d>,
    pub(super) provenance: &'a mut Provenance,
}

impl Copier<'_, '_> {
    pub(super) fn put(&mut self, container: &ObjId, property: Prop, value: &Original) -> Result<(), AutomergeError> {
        match value {
            Original::Scalar(scalar) => put_anew(self.transaction, container, &property, scalar.clone()),
            Original::Object(objects, parts) => {
                let copy = self.transaction.put_object(container, property, parts.kind())?;
                self.complete(&copy, objects, parts)
            }
        }
    }

    pub(super) fn insert(
        &mut self,
        list: &ObjId,
        at: usize,
        (item, value): &(ObjId, Original),
        is_move: bool,
    ) -> Result<(), AutomergeError> {
        let named = OperationId::new(item).map(|item| (self.transaction.pending_ops(), (item, is_move)));
        self.provenance.items.extend(named);
        match value {
            Original::Scalar(scalar) => self.transaction.insert(list, at, scalar.clone()),
            Original::Object(objects, parts) => {
                let copy = self.transaction.insert_object(list, at, parts.kind())?;
                self.complete(&copy, objects, parts)
            }
        }
    }

    /// Fills the object that the last operation has made.
    fn complete(&mut self, copy: &ObjId, objects: &[ObjId], parts: &Parts) -> Result<(), AutomergeError> {
        let objects = objects.iter().filter_map(OperationId::new).collect();
        self.provenance.objects.insert(self.transaction.pending_ops() - 1, objects);
        self.fill(copy, parts)
    }

    /// Fills an empty object.
    pub(super) fn fill(&mut self, copy: &ObjId, parts: &Parts) -> Result<(), AutomergeError> {
        match parts {
            Parts::Fields(fields) => fields.iter().try_for_each(|(name, value)| self.put(copy, name.into(), value)),
            Parts::Items(items) => {
                items.iter().enumerate().try_for_each(|(at, item)| self.insert(copy, at, item, false))
            }
            Parts::Text(text) => self.transaction.splice_text(copy, 0, 0, text),
            Parts::Formatted(spans) => self.transaction.update_spans(copy, UpdateSpansConfig::default(), spans.clone()),
        }
    }
}
