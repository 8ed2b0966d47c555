//! Digests of the values that a change writes. They show that two writers have created the same thing.

use std::hash::Hasher as _;

use automerge::legacy::{Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, ObjType};
use siphasher::sip128::{Hasher128 as _, SipHasher13};

use crate::engine::json::items::UNIQUE_IDS;
use crate::engine::json::table;

pub(crate) type Digest = [u8; 16];

pub(super) fn digest(parts: &[&[u8]]) -> Digest {
    let mut hasher = SipHasher13::new();
    parts.iter().for_each(|part| hasher.write(part));
    hasher.finish128().as_bytes()
}

/// The value of an operation, with all that the same change writes into it.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Written {
    pub(super) digest: Digest,
    /// Whether it has one of the fields [`UNIQUE_IDS`].
    pub(super) has_id: bool,
    pub(super) items: usize,
    /// How many of the items are numbers, booleans, null, empty strings or lists.
    pub(super) numbers: usize,
}

/// One entry for each operation, and a last one for the whole change. `start` is the counter of the first operation.
pub(super) fn written(operations: &[Op], actor: &ActorId, start: u64) -> Vec<Written> {
    let mut written = vec![Written::default(); operations.len() + 1];
    // An operation comes after the one that makes its container.
    for (at, operation) in operations.iter().enumerate().rev() {
        let scalar = if let OpType::Put(scalar) = &operation.action { Some(table::from_scalar(scalar)) } else { None };
        let own = match (&scalar, &operation.action) {
            (Some(scalar), _) => digest(&[scalar.to_string().as_bytes()]),
            (_, OpType::Make(ObjType::List)) => digest(&[b"[", &written[at].digest]),
            (_, OpType::Make(ObjType::Text)) => digest(&[b"'", &written[at].digest]),
            _ => digest(&[b"{", &written[at].digest]),
        };
        written[at].digest = own;
        let made = match &operation.obj {
            ObjectId::Id(OpId(counter, by)) if by == actor => counter.checked_sub(start),
            _ => None,
        };
        let made = made.and_then(|made| usize::try_from(made).ok()).filter(|made| *made < at);
        let container = &mut written[made.unwrap_or(operations.len())];
        match &operation.key {
            Key::Map(name) => {
                // A sum, because the order of fields means nothing.
                let [sum, field] = [container.digest, digest(&[&own, name.as_bytes()])].map(u128::from_le_bytes);
                container.digest = sum.wrapping_add(field).to_le_bytes();
                container.has_id |= UNIQUE_IDS.contains(&name.as_str()) && !scalar.is_some_and(|id| id.is_null());
            }
            Key::Seq(_) => {
                container.digest = digest(&[&own, &container.digest]);
                container.items += 1;
                container.numbers +=
                    usize::from(scalar.map_or(operation.action == OpType::Make(ObjType::List), |item| {
                        item.as_str().is_none_or(str::is_empty)
                    }));
            }
        }
    }
    written
}
