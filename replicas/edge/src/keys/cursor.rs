//! The position of an edge in the feed of a shard. It is written together with the documents that the feed has brought.

use serde::{Deserialize, Serialize};
use skerry_channel::pull::{Cursor, Position};
use skerry_model::{ShardId, VersionId};

use super::{RowKind, Rows};

/// The position of this edge in the feed of a shard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeedPosition {
    pub(crate) cursor: Cursor,
    /// What the copy in progress finds here. Without a copy in progress it means nothing.
    pub(crate) copying: CopyMode,
    /// Whether the edge copies a restored core. Unsent changes are reapplied after the copy, and not sent before.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) returning: bool,
    /// The version that the feed must reach before unsent changes are reapplied after a fork. They are not sent before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) reapply_after: Option<VersionId>,
    /// The last version that the shard had published when the core answered this edge's last push. Once the feed has
    /// reached it, every change that the core had accepted by then has arrived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) accepted: Option<VersionId>,
    /// Whether the core had more changes behind the last batch. The feed brings a document only at its last change. So until
    /// this edge has caught up, it may lack documents that changed before its cursor and again after it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_behind: bool,
    /// Set while the feed has brought pieces that no cut has followed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) tear: Option<Tear>,
    /// The outbox position of the last unsent change whose view is only a guess. The core's verdict ends the doubt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) guessed_up_to: Option<u64>,
}

/// Why the documents of an edge may be of several moments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Tear {
    Backlog,
    /// A copy ends only with the next cut.
    Copy,
}

impl FeedPosition {
    /// A position without any work that waits for the feed.
    pub(crate) fn new(cursor: Cursor, copying: CopyMode) -> Self {
        let (returning, is_behind) = (false, false);
        Self {
            cursor,
            copying,
            returning,
            reapply_after: None,
            accepted: None,
            is_behind,
            tear: None,
            guessed_up_to: None,
        }
    }

    /// Whether the feed has brought everything up to this version.
    pub(crate) fn has_come_to(&self, change: Option<VersionId>) -> bool {
        match (&self.cursor.position, change) {
            (_, None) => true,
            (Position::Feed { after }, Some(change)) => *after >= change && !self.is_behind,
            (Position::Start | Position::Copy { .. }, Some(_)) => false,
        }
    }
}

/// What a copy finds at this edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum CopyMode {
    /// Nothing: it is the first copy.
    First,
    /// Documents that may be damaged. The core sends all documents again, and others are deleted.
    Anew,
    /// Documents that may be outdated. The core sends only those that differ.
    Compared,
}

/// The feeds of an edge.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CursorRole {
    /// The feed of the subscription.
    Main,
    /// The feed of documents that join the subscription, while they are copied.
    Joining,
}

const MAIN: Rows<ShardId, FeedPosition> = Rows::new(RowKind::Cursor, "cursor");
const JOINING: Rows<ShardId, FeedPosition> = Rows::new(RowKind::Joining, "joining cursor");

impl CursorRole {
    pub(crate) fn rows(self) -> Rows<ShardId, FeedPosition> {
        match self {
            Self::Main => MAIN,
            Self::Joining => JOINING,
        }
    }
}

#[cfg(test)]
mod tests {
    use skerry_channel::pull::Position;
    use skerry_channel::subscription::Subscription;
    use skerry_model::{CollectionId, Ordinal, Scn, Timeline, VersionId};

    use super::*;
    use crate::keys::testing::check_golden;

    #[test]
    fn golden() {
        let shard = ShardId::new(2);
        let version = VersionId { scn: Scn::from_bits(77), ordinal: Ordinal { index: 3, position: 1 } };
        let after = (CollectionId::new(7), "a".parse().unwrap());
        let cursor = Cursor {
            timeline: Timeline::from_bytes([2; 16]),
            shard,
            subscription: Subscription::All.digest(),
            position: Position::Copy { feed_after: version, after },
        };
        let standing = FeedPosition::new(cursor, CopyMode::Anew);
        check_golden(&MAIN.key(shard), "200002");
        check_golden(&JOINING.key(shard), "220002");
        check_golden(
            &MAIN.encode(&standing),
            "01a266637572736f72a46874696d656c696e655002020202020202020202020202020202657368617264026c737562736372697074696f6e502f8bdc4303b3efffb9461170282c8f9868706f736974696f6ea164436f7079a26a666565645f6166746572a26373636e184d676f7264696e616ca265696e6465780368706f736974696f6e016561667465728207616167636f7079696e6764416e6577",
        );
        assert_eq!(MAIN.decode_key(&MAIN.key(shard)).unwrap(), shard);
        assert_eq!(MAIN.decode(&MAIN.encode(&standing)).unwrap(), standing);
    }
}
