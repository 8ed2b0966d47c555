//! What the nodes of a cluster ask each other about its links, and the documents that linked clusters send each other.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::document::View;
use skerry_model::engine::lineage::{EpochId, Lineage};
use skerry_model::engine::{Delta, Version};
use skerry_model::ids::document_hash;
use skerry_model::request::Address;
use skerry_model::{
    ClusterId, CollectionName, DocumentKey, Epoch, NodeId, Origin, PluginDigest, Scn, ShardId, Timeline, VersionId,
};

use super::transaction::Role;
use crate::shard::ancestry::Ancestry;
use crate::shard::catalog::shared::Birth;
use crate::shard::claims::Claims;
use crate::shard::keys::link::PullEffect;
use crate::shard::keys::reissued::Reissued;
use crate::shard::mistake::Mistake;
use crate::shard::record::LinkNote;
use crate::shard::transaction::Attempt;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LinkRequest {
    /// Documents of another cluster, for the leader of their shard. It may merge only the first ones.
    Merge {
        /// The timeline of that cluster.
        from: Timeline,
        /// Its id, which older nodes leave out.
        #[serde(default)]
        cluster: Option<ClusterId>,
        documents: Vec<(Birth, LinkedDocument)>,
        /// Whether they belong to a backlog that arrives in pieces.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_piece: bool,
    },
    /// One shard's part of a two-phase commit. Since format 15, like the next three requests.
    MergePart {
        part: Arc<LinkedPart>,
        role: Role,
        /// The record must get a higher SCN than this.
        after: Scn,
        /// From the first intent to the deadline.
        time: Duration,
    },
    /// Notes that belong to no new version.
    Note(Vec<LinkNote>),
    /// Lets a document begin a new epoch, if it is still in this one.
    Renew(Address, Epoch),
    /// Asks which of an edge's changes a document contains, and notes the others.
    Reissue(Address, Reissued),
    /// A cursor and holds, for the leader of the shard that stores them.
    Pulled(Box<PullEffect>),
    /// A part of a component of another cluster, for the leader of shard 0.
    Chunk(PluginDigest, Chunk),
    /// What a node has heard of the linked clusters, for all other nodes.
    Reports(NodeId, LinkReports),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum LinkReply {
    Merged(Vec<MergeOutcome>),
    /// The log has the effect up to this index, unless it was stale.
    Logged(u64),
    Noted,
    /// A part has left intents with this SCN.
    Prepared(Attempt, Scn, Vec<MergeOutcome>),
    /// A part was not logged, because of other writers or its deadline. The shard has reached this SCN.
    Late(Scn),
    Contained(Vec<bool>),
}

/// Documents of another cluster in one shard. They are logged only if all of them are merged.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct LinkedPart {
    pub cluster: ClusterId,
    /// The timeline of that cluster.
    pub from: Timeline,
    pub documents: Vec<(Birth, LinkedDocument)>,
    pub notes: Vec<LinkNote>,
}

/// A document of a linked cluster. Without `changes` it is only named, and the reader asks for them if it lacks them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct LinkedDocument {
    pub collection: CollectionName,
    pub key: DocumentKey,
    pub epoch: Epoch,
    /// The changes that the document contains, as its engine encodes them. For a strict one, see [`strict_version`].
    pub version: Version,
    /// `None` in a comparison, and if equal versions need not have equal views.
    pub view: Option<ViewHash>,
    /// The timeline of a third cluster from which the sender has got changes that it leaves out.
    pub via: Option<Timeline>,
    pub changes: Option<LinkedChanges>,
    /// `None` unless both clusters have format 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub facts: Option<Box<LinkedFacts>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize_tuple, Deserialize_tuple)]
pub struct LinkedFacts {
    /// The documents of an answer with the same group must appear together, because transactions connect them.
    pub group: Option<u32>,
    pub epoch: EpochId,
    /// Set if the changes begin with the start of the epoch.
    pub lineage: Option<Lineage>,
    pub ancestry: Ancestry,
    #[serde(default, skip_serializing_if = "Claims::is_empty")]
    pub claims: Claims,
}

impl LinkedDocument {
    #[must_use]
    pub fn address(&self) -> Address {
        Address { collection: self.collection.clone(), key: self.key.clone() }
    }

    #[must_use]
    pub fn group(&self) -> Option<u32> {
        self.facts.as_ref()?.group
    }

    #[must_use]
    pub fn lineage(&self) -> Option<&Lineage> {
        self.facts.as_ref()?.lineage.as_ref()
    }

    #[must_use]
    pub fn claims(&self) -> Option<&Claims> {
        Some(&self.facts.as_ref()?.claims)
    }

    /// About how many bytes it takes in a message.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        const NUMBERS_BYTES: usize = 32;
        let content = self.changes.as_ref().map_or(0, |changes| match &changes.content {
            LinkedContent::Strict { view, .. } => view.as_ref().map_or(0, |view| view.bytes().len()),
            LinkedContent::Deltas(deltas) => deltas.iter().map(|delta| delta.0.len()).sum(),
        });
        NUMBERS_BYTES
            + self.key.as_str().len()
            + self.version.0.len()
            + content
            + self.lineage().map_or(0, Lineage::bytes)
            + self.claims().map_or(0, Claims::bytes)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct LinkedChanges {
    /// The last writer: an edge or a cluster.
    pub origin: Origin,
    /// The time of the last write, in milliseconds since 1970.
    pub time_ms: i64,
    pub content: LinkedContent,
    /// Set if more changes follow after this version of the sender. They did not fit into the message.
    pub rest: Option<VersionId>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkedContent {
    /// The newest version of a strict document. It has no view if it is deleted.
    Strict { revision: u64, view: Option<View> },
    /// In their order. In the state engine there is one, with the whole state.
    Deltas(Vec<Delta>),
}

/// The version of a strict document among linked clusters: its revision, and a hash of its view for the rare case that two
/// homes have used the same revision. The later version has the greater bytes.
#[must_use]
pub fn strict_version(revision: u64, view: Option<&View>) -> Version {
    Version([revision.to_be_bytes(), hash_of(view).to_be_bytes()].concat().into())
}

fn hash_of(view: Option<&View>) -> u64 {
    let first = |hash: blake3::Hash| *hash.as_bytes().first_chunk().expect("a hash has 32 bytes");
    view.map_or(0, |view| u64::from_be_bytes(first(blake3::hash(view.bytes()))))
}

/// A hash of a view, and the plugin version that computed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct ViewHash {
    plugin: Option<PluginDigest>,
    hash: u64,
}

impl ViewHash {
    /// `None` if a built-in policy has decided conflicts, because a version does not say which one.
    #[must_use]
    pub fn of(view: Option<&View>, plugin: Option<PluginDigest>, conflicts: u32) -> Option<Self> {
        (plugin.is_some() || conflicts == 0).then(|| Self { plugin, hash: hash_of(view) })
    }

    /// Whether two views of the same version differ although they must not.
    #[must_use]
    pub fn differ(one: Option<Self>, other: Option<Self>) -> bool {
        one.zip(other).is_some_and(|(one, other)| one.plugin == other.plugin && one.hash != other.hash)
    }
}

/// What became of a [`LinkedDocument`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MergeOutcome {
    /// This cluster has everything that the document contains.
    Complete,
    /// The same, but its view here differs from the sender's. This is an alarm.
    OtherView,
    /// The changes that came with it are merged, but it contains more.
    Incomplete,
    /// Its changes build on others that this cluster lacks.
    Unfounded(String),
    /// It cannot be merged here at the moment, for this reason.
    Held(String),
    /// It is in another epoch here, so its whole history is needed.
    OtherEpoch,
    /// It cannot be merged with this epoch here, but with the next one.
    Forked(Epoch),
    /// It waits for another document of its group.
    Deferred,
}

impl MergeOutcome {
    #[must_use]
    pub const fn is_merged(&self) -> bool {
        matches!(self, Self::Complete | Self::OtherView)
    }
}

/// One part of a plugin's component, as shard 0 stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chunk {
    /// Counted from 0.
    pub number: u32,
    /// How many parts the component has.
    pub count: u32,
    pub bytes: Bytes,
}

/// What a cluster holds back of a collection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HeldPart {
    /// It does not have this collection.
    Collection,
    /// Too many documents to list them.
    Many,
    /// The documents with these results of [`document_hash`].
    Documents(Vec<u64>),
}

/// What one node has heard of each linked cluster.
pub type LinkReports = BTreeMap<ClusterId, LinkReport>;

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkReport {
    /// When the clocks were last compared, and how far that of the other cluster was ahead, in milliseconds.
    pub clock: Option<(u64, i64)>,
    /// When an exchange last failed, and why.
    pub failure: Option<(u64, String)>,
    /// Its last question about each shard of this cluster.
    pub shards: BTreeMap<ShardId, ShardReport>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardReport {
    /// In milliseconds since 1970.
    pub heard_ms: u64,
    /// The timeline of the other cluster.
    pub timeline: Timeline,
    /// The cursor that it has committed. `None` while it compares the shard.
    pub read: Option<VersionId>,
    pub held: BTreeMap<CollectionName, HeldPart>,
}

impl ShardReport {
    /// Whether the other cluster has committed this version of a document.
    #[must_use]
    pub fn has(&self, at: &Address, version: VersionId) -> bool {
        let is_held = self.held.get(&at.collection).is_some_and(|part| match part {
            HeldPart::Collection | HeldPart::Many => true,
            HeldPart::Documents(hashes) => hashes.contains(&document_hash(&at.collection, &at.key)),
        });
        self.read.is_some_and(|read| read >= version) && (!is_held || Mistake::HeldCounted.is_made())
    }
}
