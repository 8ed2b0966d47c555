//! The users and edges that an administrator has blocked: one row for each on shard 0, since format 17. The row of an enrolled
//! [edge](super::edge) says itself whether its key is blocked.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::user::User;
use skerry_model::Origin;
use skerry_store::{Batch, Direction, KeyRange, Limit, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::read::Error;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subject {
    User(User),
    /// The name of an edge that sends a token, and has no key.
    Edge(Origin),
}

/// The row stays after an unblock, so that a delayed copy of an earlier record changes nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Block {
    pub subject: Subject,
    /// Counts the changes of this row.
    pub revision: u64,
    /// When the subject was blocked, in milliseconds since 1970. `None` after an unblock.
    pub since_ms: Option<u64>,
}

impl Block {
    #[must_use]
    pub const fn is_in_force(&self) -> bool {
        self.since_ms.is_some()
    }

    /// The revision that follows the `known` row.
    #[must_use]
    pub fn next_revision(known: Option<&Self>) -> u64 {
        known.map_or(1, |known| known.revision + 1)
    }

    #[must_use]
    pub fn replaces(&self, known: Option<&Self>) -> bool {
        self.revision >= Self::next_revision(known)
    }
}

#[must_use]
pub fn key(subject: &Subject) -> Bytes {
    let (tag, name) = match subject {
        Subject::User(user) => (0, user.as_str()),
        Subject::Edge(edge) => (1, edge.as_str()),
    };
    [&[RowKind::Block as u8, tag], name.as_bytes()].concat().into()
}

#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Block as u8]))
}

/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<Block, Unreadable> {
    super::decode("block", value)
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn read(rows: &dyn OrderedStore, subject: &Subject) -> Result<Option<Block>, Error> {
    Ok(rows.get_hot(&key(subject))?.map(|row| decode(&row)).transpose()?)
}

/// All blocks that are in force: the users first, in the order of their names.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn in_force(rows: &dyn OrderedStore) -> Result<Vec<Block>, Error> {
    let mut blocks = Vec::new();
    for (_, row) in rows.scan(&all(), Limit::rows(usize::MAX), Direction::Forward)? {
        blocks.extend(Some(decode(&row)?).filter(Block::is_in_force));
    }
    Ok(blocks)
}

pub(in crate::shard) fn apply(batch: &mut Batch, rows: &dyn OrderedStore, block: &Block) -> Result<(), Error> {
    if block.replaces(read(rows, &block.subject)?.as_ref()) {
        batch.put(key(&block.subject), super::encode(block));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_keep_their_bytes() {
        let user = Subject::User(User::new(&"app".parse().unwrap(), "ann"));
        assert_eq!(key(&user), b"\x0e\x00app:ann"[..]);
        assert_eq!(key(&Subject::Edge("van".parse().unwrap())), b"\x0e\x01van"[..]);
    }

    #[test]
    fn a_delayed_unblock_does_not_end_a_later_block() {
        let at = |revision, since_ms| Block { subject: Subject::Edge("van".parse().unwrap()), revision, since_ms };
        let unblock = at(2, None);
        assert!(unblock.replaces(Some(&at(1, Some(10)))));
        assert!(!unblock.replaces(Some(&at(2, Some(20)))));
        assert!(!unblock.replaces(Some(&at(3, Some(30)))));
    }
}
