//! Pull: how an edge gets documents and their changes from the core.
//!
//! Each shard has a *feed*: a list of all published versions of its documents, in their order. An edge asks with one
//! *cursor* for each shard, which says how far it has come. The core answers with at most one [`Batch`] for each
//! shard.
//!
//! A cursor has one of three positions:
//!
//! ```text
//! Start --> Copy { feed_after, after } --> … --> Feed { after } --> Feed { after } --> …
//! ```
//!
//! - `Start`: the edge has nothing yet, or begins again.
//! - `Copy`: the first copy is in progress. The core sends documents in the order of their collections and keys, each
//!   in its newest version. `after` is the last document that the copy has passed.
//! - `Feed`: the copy is complete. The core sends each document that changed after the version `after`, in its newest
//!   version.
//!
//! A document may change while the copy is in progress. So the copy notes in `feed_after` where the feed ended when
//! the copy began, and the edge reads the feed from there afterwards. It may get a document twice, but it misses
//! none.
//!
//! A batch names the cursor before it (`from`) and the cursor after it (`to`). The edge installs it only if its own
//! cursor is `from`, and stores the documents and `to` in one atomic write. So a batch that arrives late or twice
//! does no harm, and after a crash the edge continues where its documents end.
//!
//! The core keeps the feed for a limited time. If a cursor is older, the core returns it in `too_old`, and the edge
//! goes back to `Start`. To avoid a second full copy it sends a [`Manifest`](crate::message::Manifest), the list of
//! the documents and versions that it holds. The core then sends only documents that differ, and names those that no
//! longer exist (`gone`).
//!
//! A cursor is valid only for one timeline and one subscription.
//!
//! With a [selection](crate::selection), a batch of the feed also names documents in `gone`: they have left it. A document that
//! enters it comes with its whole history.
//!
//! The newest versions of several documents may divide a transaction. So an edge asks for the documents as of a *cut*: an SCN up
//! to which the node has all versions of all shards. It installs all batches of such an answer in one write, or none. A copy or a
//! large transaction arrives in *pieces* instead, and the edge shows one moment again after the next whole answer.

use serde::{Deserialize, Serialize};
use skerry_model::{CollectionId, DocumentKey, ShardId, Timeline, VersionId};

use crate::message::{Batch, Pull, Pulled, content_bytes};
use crate::subscription::Digest;

/// How far an edge has come in one shard's feed. Valid for one timeline and one subscription.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    pub timeline: Timeline,
    pub shard: ShardId,
    pub subscription: Digest,
    pub position: Position,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Position {
    /// The edge has nothing yet, or copies the shard again.
    Start,
    /// The first copy is in progress. It goes through the documents in the order of collections and keys.
    Copy {
        /// The last version in the feed when the copy began. After the copy, the edge reads the feed from here.
        feed_after: VersionId,
        /// The last document that the copy has passed.
        after: (CollectionId, DocumentKey),
    },
    /// The edge has everything up to and with the version `after`.
    Feed { after: VersionId },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BatchDecision {
    /// Write the documents and the batch's cursor `to` in one atomic write.
    Install,
    /// The edge's cursor is not the batch's `from`: the batch arrived late or twice, or is for another subscription.
    Ignore,
}

/// Whether an edge at `cursor` may install this batch.
#[must_use]
pub fn step(cursor: &Cursor, batch: &Batch) -> BatchDecision {
    if batch.from == *cursor && cursor.is_of_same_feed(&batch.to) {
        BatchDecision::Install
    } else {
        BatchDecision::Ignore
    }
}

/// The cursors of an edge that has installed this answer. `None` if they are not known yet: the answer brings a
/// catalog, belongs to a comparison, or has a batch that fits no cursor.
#[must_use]
pub fn cursors_after(pull: &Pull, pulled: &Pulled) -> Option<Vec<Cursor>> {
    if !pull.manifests.is_empty() || !pulled.too_old.is_empty() || pulled.catalog.is_some() {
        return None;
    }
    let mut cursors = pull.cursors.clone();
    for batch in &pulled.batches {
        *cursors.iter_mut().find(|cursor| **cursor == batch.from)? = batch.to.clone();
    }
    Some(cursors)
}

/// Where the feeds of all shards ended when the core gave this answer. `None` if the answer may lack changes.
#[must_use]
pub fn feed_ends(pull: &Pull, pulled: &Pulled) -> Option<Vec<Cursor>> {
    // Once an answer is full, the core does not read the remaining shards.
    let is_full = content_bytes(&pulled.batches) >= pull.bytes_target();
    let is_copying = pull.cursors.iter().any(|cursor| !matches!(cursor.position, Position::Feed { .. }));
    let has_more = pulled.batches.iter().any(|batch| batch.more);
    cursors_after(pull, pulled).filter(|_| !is_full && !is_copying && !has_more)
}

impl Cursor {
    /// The version up to which the edge has the feed. `None` during a copy.
    #[doc(hidden)]
    #[must_use]
    pub const fn in_feed(&self) -> Option<VersionId> {
        if let Position::Feed { after } = self.position { Some(after) } else { None }
    }

    /// Whether this cursor is at or past `other` in the same feed. `false` while one of them is in a copy.
    #[must_use]
    pub fn has_reached(&self, other: &Self) -> bool {
        let (Position::Feed { after }, Position::Feed { after: goal }) = (&self.position, &other.position) else {
            return false;
        };
        self.is_of_same_feed(other) && after >= goal
    }

    /// Whether both cursors have the same timeline, shard and subscription.
    #[must_use]
    pub fn is_of_same_feed(&self, other: &Self) -> bool {
        (self.timeline, self.shard, self.subscription) == (other.timeline, other.shard, other.subscription)
    }
}
