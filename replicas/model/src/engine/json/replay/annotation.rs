//! What a change says about its base. The change writes the annotation to a reserved field and deletes it again. So no
//! reader sees it, and every release and every Automerge client stores and forwards it like any other operation.
//!
//! The message of the change cannot carry it, because older cores refuse an edge's change with another message. A
//! separate merge change would end open conflicts.

use automerge::legacy::Op;
use automerge::transaction::Transaction;
use automerge::{AutomergeError, Change, ObjId};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::document;
use crate::engine::json::provenance::{OperationId, is_default, split_hidden, write_hidden};
use crate::engine::json::questions::QuestionRecord;
use crate::engine::json::reliance::Deciders;
use crate::limits::DOCUMENT_DEPTH_MAX;
use crate::policy::present;

/// No document has a field with this name, see [`crate::document::is_reserved`].
const FIELD: &str = "$serde_json::private::base";

/// The names are short, because a contended document has an annotation in each change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Annotation {
    #[serde(rename = "k", skip_serializing_if = "is_default")]
    pub(crate) kind: WriteKind,
    /// Whether the change deletes the document.
    #[serde(rename = "x", skip_serializing_if = "is_default")]
    pub(crate) deletes: bool,
    /// The bases of the contested fields that the change writes. A settlement lists only those to which it gives
    /// another value.
    #[serde(rename = "f", skip_serializing_if = "is_default")]
    pub(crate) fields: Vec<FieldBase>,
    /// The document that the writer saw, if it is short. It saves reading Automerge at past heads.
    #[serde(rename = "s", skip_serializing_if = "is_default")]
    pub(crate) seen: Option<Map<String, Value>>,
    /// How the writer's document differs from `seen`, or else from Automerge's content before and after the change.
    #[serde(rename = "d", skip_serializing_if = "is_default")]
    pub(crate) differences: Vec<Difference>,
    /// The names of the resolver's notes that a settlement writes.
    #[serde(rename = "n", skip_serializing_if = "is_default")]
    pub(crate) notes: Vec<String>,
    /// The decisions of resolvers that the change builds on.
    #[serde(rename = "v", skip_serializing_if = "is_default")]
    pub(crate) deciders: Deciders,
    /// Present if the writer has run a document resolver on the past of the change.
    #[serde(rename = "q", skip_serializing_if = "is_default")]
    pub(crate) questions: Option<QuestionRecord>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WriteKind {
    /// The writer saw the decision about all changes that this one builds on.
    #[default]
    Edit,
    /// The writer saw the built-in order.
    Blind,
    /// The writer saw a version that the document no longer has.
    Late,
    /// The writer has ended conflicts that were decided.
    Settlement,
}

/// The value that the writer saw in one field.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct FieldBase {
    /// Counter and actor of the replaced operation that the built-in order shows. A late write names its own operation.
    #[serde(rename = "o")]
    operation: OperationId,
    #[serde(rename = "b", default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub(crate) base: Option<Value>,
}

/// A field or item as the writer saw it before and after the write.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Difference {
    #[serde(rename = "p")]
    pub(crate) path: Vec<String>,
    #[serde(rename = "b", default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub(crate) before: Option<Value>,
    #[serde(rename = "a", default, deserialize_with = "present", skip_serializing_if = "Option::is_none")]
    pub(crate) after: Option<Value>,
}

impl FieldBase {
    pub(crate) fn new(operation: &ObjId, base: Option<Value>) -> Option<Self> {
        Some(Self { operation: OperationId::new(operation)?, base })
    }

    pub(crate) fn operation(&self) -> ObjId {
        self.operation.get()
    }
}

impl Annotation {
    /// Adds the annotation as the last operations of a change. Returns its length in bytes.
    pub(crate) fn write(&self, transaction: &mut Transaction<'_>) -> Result<usize, AutomergeError> {
        write_hidden(transaction, FIELD, self)
    }

    /// A quick test that decodes nothing. A string with the name of the field passes it too.
    pub(crate) fn may_be_in(change: &Change) -> bool {
        memchr::memmem::find(change.raw_bytes(), FIELD.as_bytes()).is_some()
    }

    /// The annotation of a change and its other operations. An annotation that cannot be read counts as none.
    pub(crate) fn split(operations: &[Op]) -> (Option<Self>, &[Op]) {
        let (annotation, others) = split_hidden(operations, FIELD);
        (annotation.filter(Self::is_valid), others)
    }

    /// Whether all values could be in a document.
    fn is_valid(&self) -> bool {
        let differences = self.differences.iter().flat_map(|field| [&field.before, &field.after]);
        let values = differences.chain(self.fields.iter().map(|field| &field.base)).flatten();
        let asked = self.questions.iter().flat_map(QuestionRecord::values);
        let mut values = values.chain(self.seen.iter().flat_map(Map::values)).chain(asked);
        self.differences.iter().all(|field| field.path.len() <= DOCUMENT_DEPTH_MAX)
            && values.all(|value| document::check_value(value, &mut Vec::new()).is_ok())
    }

    /// Whether it says more than which decisions the change builds on.
    pub(crate) fn names_values(&self) -> bool {
        let Self { kind, deletes, fields, seen, differences, notes, deciders: _, questions: _ } = self;
        *kind != WriteKind::Edit || *deletes || seen.is_some() || fields.len() + differences.len() + notes.len() > 0
    }

    /// Whether the view after the change may differ from Automerge's content, although the history has no branches. A late write leaves its
    /// merge to the replay. A new epoch names a resolver's decision without writing it, where a conflict stays open.
    pub(crate) fn may_differ_from_content(&self) -> bool {
        let is_unwritten = |field: &Difference| field.before == field.after;
        let names_decision =
            self.seen.is_none() && !self.differences.is_empty() && self.differences.iter().all(is_unwritten);
        self.kind == WriteKind::Late || (names_decision && !self.deletes)
    }

    /// Whether a change deletes the document.
    pub(crate) fn is_delete(change: &Change) -> bool {
        change.len() == 2 && Self::split(&change.decode().operations).0.is_some_and(|found| found.deletes)
    }
}
