//! The messages between linked clusters. Each request and each reply is one frame of `POST /v1/link`. `mod.rs` explains the
//! protocol.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_channel::clock::ClockOffset;
use skerry_channel::limits::PULL_DOCUMENTS_MAX;
use skerry_model::limits::COLLECTIONS_MAX;
use skerry_model::problem::Problem;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, ClusterId, CollectionName, DocumentKey, PluginDigest, Scn, ShardId, VersionId};

use super::malformed;
use crate::links::limits::{HELD_LISTED_MAX, LINK_KEYS_MAX, RELAYED_BYTES_MAX};
use crate::messages::link::{Chunk, HeldPart, LinkedDocument};
use crate::shard::catalog::links::MovingEdge;
use crate::shard::catalog::shared::{Birth, Introduction, Members, SharedCatalog};
use crate::shard::keys::link::{LinkCursor, Round};
use crate::shard::limits::{ARRIVING_EDGES_MAX, LISTED_CLUSTERS_MAX};
use crate::shard::transaction::{self, RequestKey};

/// The version of this protocol. Two clusters must speak the same one.
pub const PROTOCOL: u16 = 1;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Request {
    pub protocol: u16,
    pub from: ClusterId,
    pub call: Call,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Call {
    /// Asks for an [`Introduction`], and changes nothing.
    Introduce,
    /// Links the sender. `members` are the sender and the clusters that are linked with it.
    Join { to: ClusterId, members: Members },
    /// All calls of a cluster that is linked.
    Linked {
        to: ClusterId,
        /// How far the receiver's clock was ahead of the sender's at the last call, in milliseconds.
        clock_ahead_ms: Option<i64>,
        exchange: Exchange,
    },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Exchange {
    /// A question of the sender, and about how many bytes of documents the answer may have.
    Pull(Box<Question>, u32),
    /// The receiver's last question about a shard of the sender, with the answer. `None` asks for its first question.
    Bring(ShardId, Option<Box<(Question, Answer)>>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Reply {
    /// When the request arrived, in milliseconds since 1970.
    pub received_ms: u64,
    /// When the reply was complete.
    pub sent_ms: u64,
    pub body: ReplyBody,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReplyBody {
    /// Answers `Introduce` and `Join`.
    Introduction(Box<Introduction>),
    /// Answers `Pull`.
    Answer(Box<Answer>),
    /// Answers `Bring`.
    Question(Box<Question>),
}

impl Reply {
    /// How far the clock of the replying cluster is ahead at least, in milliseconds, or behind if it is negative. The request
    /// was sent and answered at these times of the caller's clock. A slow connection never looks like a wrong clock.
    #[must_use]
    pub fn clock_ahead_ms(&self, asked_ms: u64, answered_ms: u64) -> i64 {
        let round_trip_ms = answered_ms.saturating_sub(asked_ms);
        ClockOffset::estimate(self.received_ms, self.sent_ms, answered_ms, round_trip_ms).correction_ms(0)
    }
}

/// What a reader wants to know about one shard of the source.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Question {
    pub shard: ShardId,
    pub reader: Round,
    /// The step of the reader's row. It takes the answer only if no other answer has changed the row meanwhile.
    pub step: u64,
    /// The cursor that the reader has committed.
    pub cursor: Option<LinkCursor>,
    /// What it holds back of everything before that cursor.
    pub held: BTreeMap<CollectionName, HeldPart>,
    /// The version of the source's catalog that it has followed. `None` asks shard 0 for the catalog in any case.
    pub catalog: Option<CatalogVersion>,
    /// Edges of the source that move to the reader. The source closes their chains before it answers [`Urgency::CatchUp`].
    pub arriving: BTreeSet<MovingEdge>,
    /// Removed clusters whose edges may move to the reader. The source ends no [`Urgency::CatchUp`] while it is still linked
    /// with one of them. An older source ignores them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub removed: BTreeSet<ClusterId>,
    pub wish: Wish,
    /// Asks for the batch after this cursor instead, which the reader has not committed yet. An older source ignores it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ahead: Option<LinkCursor>,
    /// Asks for the merged feed of all shards. Only with this, an answer has what format 15 has added.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_merged: bool,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Wish {
    /// The batch after the cursor.
    Batch(Urgency),
    /// The changes of these documents. `then` is what the reader does once it has them all.
    Documents { wanted: Vec<Want>, then: Then },
    /// A part of a plugin's component.
    Chunk(PluginDigest, u32),
    /// The names of the documents in a range, unless the source has the same digest.
    Verify(RangeDigest),
}

/// A hash over the versions and views of the documents in a range of keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeDigest {
    pub collection: CollectionName,
    pub after: Option<DocumentKey>,
    /// `None` up to the end of the collection.
    pub last: Option<DocumentKey>,
    pub digest: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Urgency {
    /// The source may wait for news.
    Patient,
    AtOnce,
    /// The source answers at once, but first makes sure that its node has everything that its cluster has committed. The
    /// reader's catalog had this version when it asked.
    CatchUp(CatalogVersion),
    /// The same, but the source has `more` as long as it gets pieces from a third cluster.
    Whole,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct Want {
    pub collection: CollectionName,
    pub key: DocumentKey,
    /// The reader wants the changes after this version of the source.
    pub after: VersionId,
    /// Whether the reader has asked for all changes before that version too.
    pub is_whole: bool,
    /// Whether it needs as many changes as fit into one version. The first ones alone have made the document too long.
    pub is_at_once: bool,
    /// The documents of a group follow each other, and must come in one answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<u32>,
}

impl Want {
    #[must_use]
    pub fn new(Address { collection, key }: Address, after: VersionId) -> Self {
        Self { collection, key, after, is_whole: after == VersionId::ZERO, is_at_once: false, group: None }
    }

    #[must_use]
    pub fn address(&self) -> Address {
        Address { collection: self.collection.clone(), key: self.key.clone() }
    }
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Then {
    /// The reader moves its cursor from `after` to `to`. With `caught_up`, that completes an [`Urgency::CatchUp`].
    Advance {
        after: VersionId,
        to: LinkCursor,
        caught_up: Option<CatalogVersion>,
        /// See [`Answer::is_piece`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_piece: bool,
        /// Whether that completes an [`Urgency::Whole`].
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_whole: bool,
    },
    /// The reader has tried its held documents again: all of them, or those up to `last`.
    Retried { last: Option<Address> },
    /// The reader has compared the documents of a collection: all of them, or those up to `last`.
    Verified { collection: CollectionName, last: Option<DocumentKey> },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Answer {
    /// The version of the source's catalog.
    pub version: CatalogVersion,
    /// Only from shard 0, if the reader has not followed this version.
    pub catalog: Option<SharedCatalog>,
    /// The collections of the documents, and the shared ones among those that the reader holds back.
    pub births: BTreeMap<CollectionName, Birth>,
    pub documents: Vec<LinkedDocument>,
    pub reach: Reach,
    /// Whether the source has followed [`Question::ahead`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ahead: bool,
    /// Whether the documents may have parts of transactions. A batch only names such documents.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_piece: bool,
    /// The idempotency keys of the batch.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<LinkedKey>,
    /// Keys whose writes may be among the pieces, although their answers come later.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub announced: Vec<AnnouncedKey>,
}

/// An idempotency key, and the answer that its request has got.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct LinkedKey {
    pub key: RequestKey,
    pub answer: transaction::Answer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnnouncedKey {
    pub key: RequestKey,
    /// The SCN of its commit, which tells two runs of one request apart.
    pub commit: Option<Scn>,
}

/// How much of a [`Wish`] an answer covers.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Reach {
    Batch {
        /// The position in the feed at which the batch begins. Zero in a comparison.
        after: VersionId,
        to: LinkCursor,
        /// Whether the source has more already, or cannot confirm a move yet.
        more: bool,
    },
    /// The first so many of the wanted documents. Those that the source does not have are left out.
    Documents(usize),
    /// `None` if the source does not have that part.
    Chunk(Option<Chunk>),
    /// The source has compared so many documents, up to this key or to the end of the collection.
    Verified(usize, Option<DocumentKey>),
}

impl Question {
    /// Checks the limits of a question from another cluster.
    ///
    /// # Errors
    /// A problem of the kind `malformed`.
    pub fn check(&self) -> Result<(), Problem> {
        let listed = |part: &HeldPart| if let HeldPart::Documents(hashes) = part { hashes.len() } else { 0 };
        within("held collections", self.held.len(), 2 * COLLECTIONS_MAX)?;
        within("held documents", self.held.values().map(listed).sum(), HELD_LISTED_MAX)?;
        within("arriving edges", self.arriving.len(), ARRIVING_EDGES_MAX)?;
        within("removed clusters", self.removed.len(), LISTED_CLUSTERS_MAX)?;
        let wanted = if let Wish::Documents { wanted, .. } = &self.wish { wanted.len() } else { 0 };
        within("wanted documents", wanted, PULL_DOCUMENTS_MAX)
    }
}

impl Answer {
    /// Checks the limits of an answer from another cluster.
    ///
    /// # Errors
    /// A problem of the kind `malformed`.
    pub fn check(&self) -> Result<(), Problem> {
        within("documents", self.documents.len(), PULL_DOCUMENTS_MAX)?;
        within("idempotency keys", self.keys.len() + self.announced.len(), LINK_KEYS_MAX)?;
        within("collections", self.births.len(), COLLECTIONS_MAX)?;
        let mut named = BTreeSet::new();
        let is_wrong = |it: &&LinkedDocument| !self.births.contains_key(&it.collection) || !named.insert(it.address());
        match self.documents.iter().find(is_wrong) {
            Some(wrong) => Err(malformed(format!("the answer has {} twice, or lacks its collection", wrong.address()))),
            None => Ok(()),
        }
    }

    /// About how many bytes of its budget the source has spent on the documents. It reserves some for each one, however short.
    #[must_use]
    pub fn document_bytes(&self) -> usize {
        self.documents.iter().map(|document| document.approximate_bytes().max(RELAYED_BYTES_MAX)).sum()
    }
}

fn within(what: &str, found: usize, max: usize) -> Result<(), Problem> {
    if found > max { Err(malformed(format!("the message has {found} {what}, the limit is {max}"))) } else { Ok(()) }
}
