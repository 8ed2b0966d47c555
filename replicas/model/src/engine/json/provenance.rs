//! What the operations of a change stand for. Automerge can neither move an item nor restore an object, so a replica
//! writes a copy, and names the original here. Stored like an [annotation](super::replay::annotation), and before it.

use std::collections::BTreeMap;

use automerge::legacy::{Key, ObjectId, Op, OpType};
use automerge::transaction::{Transactable, Transaction};
use automerge::{ActorId, AutomergeError, ObjId, ROOT, ScalarValue};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};

use crate::ids::hash_field;
use crate::policy::Candidate;
use crate::{cbor, document};

/// No document has a field with this name, see [`crate::document::is_reserved`].
const FIELD: &str = "$serde_json::private::from";

/// Operations are counted from the start of the change.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Provenance {
    /// The start and the end of each run of operations that are no edits.
    #[serde(rename = "r", skip_serializing_if = "is_default")]
    pub(crate) restated: Vec<(usize, usize)>,
    /// The objects that a new object stands for.
    #[serde(rename = "o", skip_serializing_if = "is_default")]
    pub(crate) objects: BTreeMap<usize, Vec<OperationId>>,
    /// The item that a new item stands for, and whether it has moved.
    #[serde(rename = "i", skip_serializing_if = "is_default")]
    pub(crate) items: BTreeMap<usize, (OperationId, bool)>,
    /// Each with an operation of its field or item; `None` for the whole document.
    #[serde(rename = "l", skip_serializing_if = "is_default")]
    pub(crate) losers: Vec<(Option<OperationId>, Loser)>,
    /// The losers in texts whose conflicts this change ends.
    #[serde(rename = "s", skip_serializing_if = "is_default")]
    pub(crate) settled: Vec<LoserId>,
    #[serde(rename = "e", skip_serializing_if = "is_default")]
    pub(crate) ends: Option<Ends>,
    /// Whether the change is an [undelete](super::undelete), which has an effect although it changes no field.
    #[serde(rename = "u", skip_serializing_if = "is_default")]
    pub(crate) undeletes: bool,
    /// The operations of this writer that only bring back a value of others. A late write had won over that value, and was taken back.
    #[serde(rename = "b", skip_serializing_if = "is_default")]
    pub(crate) returns: Vec<OperationId>,
}

/// The [lives](super::graph::lives) that a change ends, as far as it has seen them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ends {
    All,
    /// Those that readers do not see.
    Former,
}

/// A candidate of a conflict that no operation holds.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Loser {
    pub(crate) candidate: Candidate,
    /// In a text, the candidate has only some lines.
    pub(crate) lines: Option<ContestedLines>,
    /// Whether it is the value of the late write that lists it. Then the next write of that author to the field ends it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_own: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct ContestedLines {
    pub(crate) ancestor: String,
    pub(crate) winner: Candidate,
}

pub(crate) type LoserId = ByteArray<32>;

impl Loser {
    pub(crate) const fn whole(candidate: Candidate) -> Self {
        Self { candidate, lines: None, is_own: false }
    }

    pub(crate) fn id(&self) -> LoserId {
        let mut hasher = blake3::Hasher::new();
        hash_field(&mut hasher, self.candidate.value.to_string().as_bytes());
        hash_field(&mut hasher, self.candidate.origin.as_bytes());
        ByteArray::new(*hasher.update(&self.candidate.time.to_le_bytes()).finalize().as_bytes())
    }
}

/// The counter and the actor of an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct OperationId(u64, ByteBuf);

impl OperationId {
    /// `None` for the root.
    pub(crate) fn new(operation: &ObjId) -> Option<Self> {
        let ObjId::Id(counter, actor, _) = operation else { return None };
        Some(Self(*counter, ByteBuf::from(actor.to_bytes())))
    }

    pub(crate) fn get(&self) -> ObjId {
        ObjId::Id(self.0, ActorId::from(&self.1[..]), 0)
    }
}

impl Provenance {
    pub(crate) fn restate(&mut self, start: usize, end: usize) {
        match self.restated.last_mut() {
            Some((_, last)) if *last == start => *last = end,
            _ if start < end => self.restated.push((start, end)),
            _ => {}
        }
    }

    pub(crate) fn is_restated(&self, operation: usize) -> bool {
        let later = self.restated.partition_point(|(start, _)| *start <= operation);
        self.restated[..later].last().is_some_and(|(_, end)| operation < *end)
    }

    /// Returns the number of bytes written.
    pub(crate) fn write(&self, transaction: &mut Transaction<'_>) -> Result<usize, AutomergeError> {
        write_hidden(transaction, FIELD, self)
    }

    /// The provenance of a change and its other operations. One that cannot be read counts as none.
    pub(crate) fn split(operations: &[Op]) -> (Self, &[Op]) {
        let (found, others) = split_hidden::<Self>(operations, FIELD);
        let mut found = found.unwrap_or_default();
        found.restated.sort_unstable();
        found.losers.retain(|(_, loser)| document::check_value(&loser.candidate.value, &mut Vec::new()).is_ok());
        (found, others)
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(field: &T) -> bool {
    *field == T::default()
}

/// Writes a field of the root and deletes it again. Returns the number of bytes written.
pub(crate) fn write_hidden(
    transaction: &mut Transaction<'_>,
    field: &str,
    content: &impl Serialize,
) -> Result<usize, AutomergeError> {
    let bytes = cbor::encode(content);
    let length = bytes.len();
    transaction.put(ROOT, field, ScalarValue::Bytes(bytes))?;
    transaction.delete(ROOT, field)?;
    Ok(length)
}

/// Reads what [`write_hidden`] has written last. Also returns the operations before it.
pub(crate) fn split_hidden<'o, T: DeserializeOwned>(operations: &'o [Op], field: &str) -> (Option<T>, &'o [Op]) {
    match operations {
        [others @ .., Op { obj: ObjectId::Root, key: Key::Map(name), action, .. }, _] if name == field => {
            let OpType::Put(ScalarValue::Bytes(bytes)) = action else { return (None, others) };
            (cbor::decode(bytes).ok(), others)
        }
        _ => (None, operations),
    }
}
