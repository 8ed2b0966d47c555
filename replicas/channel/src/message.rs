//! The messages between edge and core. The edge sends a [`Request`] in an HTTP POST, and the core replies with an
//! [`Answer`].

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use skerry_model::automerge_id::Inbox;
use skerry_model::document::View;
use skerry_model::engine::{Delta, Version};
use skerry_model::index::IndexDefinition;
use skerry_model::limits::{COLLECTIONS_MAX, TEXT_FIELDS_MAX};
use skerry_model::policy::{Policy, World};
use skerry_model::problem::ProblemKind;
use skerry_model::request::Address;
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, CollectionName, DocumentKey, Epoch, Incarnation, Nonce, Origin,
    PluginDigest, Secret, ShardId, Timeline, VersionId,
};

use crate::bounded;
use crate::change::{Chain, ChainMark};
use crate::echo::Echo;
use crate::limits::{
    DELTAS_MAX, LOOKUP_CHANGES_MAX, MANIFEST_ENTRIES_MAX, PULL_BYTES_MIN, PULL_BYTES_TARGET, PUSH_CHANGES_MAX,
    RUNS_MAX, SENT_RANGES_MAX, SHARDS_MAX, STATE_PATCHES_MAX,
};
use crate::patch::Patch;
use crate::pull::{Cursor, Position};
use crate::push::joint::JointPush;
use crate::push::reapplied::Reapplied;
use crate::push::sender::Confirmed;
use crate::push::verdicts::{VerdictRange, refused_earlier};
use crate::rights::Rights;
use crate::subscription::Subscription;

/// The oldest version of the protocol that this program speaks.
pub const OLDEST_PROTOCOL: u16 = 1;
/// From this version on, the core's views are merged trees, and not Automerge's own merges.
pub const TREE_PROTOCOL: u16 = 2;

static NEXT_RELEASE: AtomicBool = AtomicBool::new(false);

/// The newest version of the protocol that this program speaks. Edge and core use the newest one that both speak.
#[must_use]
pub fn newest_protocol() -> u16 {
    crate::envelope::ANSWERS_PROTOCOL + u16::from(cfg!(debug_assertions) && NEXT_RELEASE.load(Ordering::Relaxed))
}

/// Lets this process speak one more version of the protocol, for tests of upgrades. Has no effect in a release build.
pub fn imitate_next_release() {
    NEXT_RELEASE.store(true, Ordering::Relaxed);
}

/// A message from an edge to the core.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    Hello(Hello),
    Push(Push),
    Pull(Pull),
    Lookup(Lookup),
    /// Since [`TREE_PROTOCOL`].
    JointPush(JointPush),
}

/// A message from the core to an edge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Welcome(Welcome),
    Pushed(Pushed),
    Pulled(Pulled),
    /// For each change of a [`Lookup`], whether its document contains it.
    Contained(#[serde(deserialize_with = "bounded::list::<LOOKUP_CHANGES_MAX, _, _>")] Vec<bool>),
    /// The core rejects the request and has changed nothing. The text says what to do.
    Refused(Refusal),
    /// The answer to each part of a [`JointPush`]. `None` if the edge must send the part again.
    JointPushed(#[serde(deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")] Vec<Option<Pushed>>),
}

/// The first message of a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The newest version of the protocol that the edge speaks.
    pub protocol: u16,
    pub replica: Origin,
    /// The incarnation that the edge writes under now.
    pub incarnation: Incarnation,
    /// The cluster's timeline that the edge knows. `None` before the first welcome.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
    /// Proves that the replica id belongs to this edge: see [`owner`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// The cluster of the edge. A cluster that is linked with that one lets the edge move there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
}

/// The kind of [`Refusal`] for an edge whose replica id belongs to another edge. It must take another id.
pub const NAME_TAKEN: &str = "name-taken";

/// The proof that the core keeps of a replica's secret, from the first push under that replica id. An edge with another
/// secret may not write under the id.
#[must_use]
pub fn owner(secret: &Secret) -> Nonce {
    secret.prove("skerry sync, owner of a replica id", &[])
}

/// The answer to [`Hello`]: what an edge needs to know of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The version of the protocol to use.
    #[serde(default = "oldest_protocol", skip_serializing_if = "is_oldest")]
    pub protocol: u16,
    pub cluster: ClusterId,
    pub timeline: Timeline,
    /// The number of shards. It never changes.
    pub shards: u16,
    /// The core's clock, in milliseconds since 1970. The edge corrects its own clock by it.
    pub now_ms: u64,
    pub catalog: Catalog,
    /// Only for an edge that knows another timeline: the core was restored, or the edge moves to a linked cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<Restored>,
    /// What the core lets this edge do.
    #[serde(default = "Rights::all", skip_serializing_if = "Rights::are_all")]
    pub may: Rights,
}

impl Welcome {
    /// Whether the edge comes from a linked cluster, and may move to this one now.
    #[must_use]
    pub fn is_move(&self) -> bool {
        self.restored.as_ref().and_then(|restored| restored.linked).is_some_and(|linked| linked.is_move)
    }
}

const fn oldest_protocol() -> u16 {
    OLDEST_PROTOCOL
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
const fn is_oldest(protocol: &u16) -> bool {
    *protocol == OLDEST_PROTOCOL
}

/// What an edge needs to know to follow a core that was restored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Restored {
    /// What the edge does with changes that the core had acknowledged and now lacks: if `true`, it sends them again; if
    /// `false`, it strands them.
    pub replay: bool,
    /// How far the core has come with this edge, one entry for each shard in their order. `None` where the core has no
    /// changes of it.
    #[serde(deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")]
    pub confirmed: Vec<Option<ChainProgress>>,
    /// Set if the core is linked with other clusters. They may have brought changes back that `confirmed` lacks, so the edge
    /// must send a [`Lookup`] first. `replay` is `false` then, so that an older edge does not apply such a change twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub linked: Option<LinkedRestore>,
}

/// What an edge does after its [`Lookup`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedRestore {
    /// Replaces [`Restored::replay`].
    pub replay: bool,
    /// Whether the edge comes from a linked cluster, and may move to this one now.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_move: bool,
    /// Whether the name of the moving edge was removed from this cluster. Then the edge must take another one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_name_removed: bool,
    /// Whether the core can find the changes of ended epochs, and reads [`Lookup::ended`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_lineages: bool,
    /// Whether a linked cluster is away. Then the changes that the edge writes again are [reissues](crate::reissue).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancels_originals: bool,
}

/// Asks a restored core which of an edge's changes its documents contain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lookup {
    pub replica: Origin,
    /// The timeline of the restored core.
    pub timeline: Timeline,
    /// Each change as its document, and a version that the document includes exactly if it contains the change.
    #[serde(deserialize_with = "bounded::list::<LOOKUP_CHANGES_MAX, _, _>")]
    pub changes: Vec<(Address, Version)>,
    /// The positions in `changes` of acknowledged changes whose epochs may have ended, with these epochs. Such a change counts as
    /// contained if its shared document is in a later epoch, and has no record of that one.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<LOOKUP_CHANGES_MAX, _, _>"
    )]
    pub ended: Vec<(usize, Epoch)>,
    /// Whether the edge names each missing change in its reissue. If not, the core lists the document when such a change arrives.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub names_originals: bool,
}

/// How far the core has come with an edge's chain in one shard. It repeats the verdicts on the last batch, because the
/// edge may not have received them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainProgress {
    pub confirmed: Confirmed,
    /// Sequence number of the first change in the last batch.
    pub batch_first: u64,
    /// The verdicts on the last batch.
    #[serde(deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>")]
    pub verdicts: Vec<Verdict>,
}

impl ChainProgress {
    /// The verdict on a change of the last batch. `None` for any other change.
    #[must_use]
    pub fn verdict(&self, incarnation: &Incarnation, sequence: u64) -> Option<&Verdict> {
        let at = sequence.checked_sub(self.batch_first)?;
        self.verdicts.get(usize::try_from(at).ok()?).filter(|_| *incarnation == self.confirmed.incarnation)
    }
}

/// A batch of changes to one shard, without gaps and in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    pub replica: Origin,
    /// The incarnation of the changes. It is older than the edge's present one if the changes were written before a
    /// restart.
    pub incarnation: Incarnation,
    /// The cluster's timeline that the edge knows.
    pub timeline: Timeline,
    pub shard: ShardId,
    /// Sequence number of the first change.
    pub first: u64,
    /// The chain before the first change.
    pub before: Chain,
    /// Only if `first` is 1: the latest mark that the edge knows the core to have for this replica. If another copy of
    /// the edge's folder has written since, the mark is outdated, and the core does not take the batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<Confirmed>,
    /// As in [`Hello`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<Secret>,
    /// Whether the edge sends the batch before it has the verdicts on the previous one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ahead: bool,
    /// 1 to [`PUSH_CHANGES_MAX`] change frames.
    #[serde(deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>")]
    pub changes: Vec<Bytes>,
}

impl Push {
    /// The mark before the first change.
    #[must_use]
    pub fn start(&self) -> ChainMark {
        ChainMark { sequence: self.first.saturating_sub(1), chain: self.before }
    }

    /// A batch that continues no chain. The core takes nothing, and responds with its [`SequenceRuns`] for the replica.
    #[must_use]
    pub fn probe(replica: Origin, timeline: Timeline, shard: ShardId) -> Self {
        let incarnation = Incarnation { number: 0, nonce: Nonce::from_bytes([0; 16]) };
        let (before, changes) = (Chain::start(&replica, &incarnation, shard), vec![Bytes::new()]);
        Self {
            replica,
            incarnation,
            timeline,
            shard,
            first: 2,
            before,
            after: None,
            secret: None,
            is_ahead: false,
            changes,
        }
    }
}

/// The core's decision on one change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// The change is committed.
    Accepted,
    /// The document already had the change.
    Repeated,
    /// The core will never take the change. The watermark moves past it, and the edge strands it.
    Refused(Refusal),
}

/// Why the core refuses a change or a request: a kind for programs, and a sentence for people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Stable, like the `type` of an HTTP problem: `collection-gone`, `document-too-large`, …
    pub kind: String,
    /// One sentence.
    pub detail: String,
}

impl Refusal {
    /// The refusal of a change to an erased document.
    #[must_use]
    pub fn erased() -> Self {
        Self { kind: skerry_model::problem::ERASED.to_owned(), detail: skerry_model::problem::Problem::erased().detail }
    }

    /// The refusal of a [create-only](crate::change::Change::encode_create_only) change.
    #[must_use]
    pub fn already_exists() -> Self {
        let detail = "the write had If-None-Match: *, but another document with this key exists already";
        Self { kind: ProblemKind::PreconditionFailed.name().to_owned(), detail: detail.to_owned() }
    }
}

/// How far the core has taken the changes of one incarnation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceRun {
    pub incarnation: Incarnation,
    /// The last change that the core has judged.
    pub mark: ChainMark,
    /// The refused changes of the incarnation's last batch, by sequence number. The edge may have lost that answer.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>"
    )]
    pub refused: Vec<(u64, Refusal)>,
    /// The latest verdicts. Cores before [`TREE_PROTOCOL`] send none.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<SENT_RANGES_MAX, _, _>"
    )]
    pub ranges: Vec<VerdictRange>,
}

/// Which changes of a replica the core has in one shard. After a fork, the edge finds out from this which of its unsent
/// changes have already arrived.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SequenceRuns {
    /// The latest incarnations, the newest last.
    #[serde(default, deserialize_with = "bounded::list::<RUNS_MAX, _, _>")]
    pub taken: Vec<SequenceRun>,
    /// Incarnations whose changes arrived as reapplied ones, under another incarnation or replica id.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded::list::<RUNS_MAX, _, _>")]
    pub reapplied: Vec<Reapplied>,
    /// The last version that the shard has published. The edge reads the feed up to it before it reapplies its other
    /// changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub published: Option<VersionId>,
}

impl SequenceRuns {
    /// Why the core refused a change. `None` if it did not, or if the change is not in its incarnation's last batch.
    #[must_use]
    pub fn refusal(&self, incarnation: &Incarnation, sequence: u64) -> Option<&Refusal> {
        let run = self.taken.iter().find(|run| run.incarnation == *incarnation)?;
        run.refused.iter().find(|(refused, _)| *refused == sequence).map(|(_, refusal)| refusal)
    }

    /// The verdict on a change, which may have arrived as a reapplied one. `None` if the core knows of none.
    #[must_use]
    pub fn verdict(&self, incarnation: &Incarnation, sequence: u64) -> Option<Verdict> {
        if let Some(refusal) = self.refusal(incarnation, sequence) {
            let is_latest = self.taken.last().is_some_and(|run| run.incarnation == *incarnation);
            return Some(if is_latest { Verdict::Refused(refusal.clone()) } else { refused_earlier(&refusal.kind) });
        }
        let taken = self.taken.iter().filter(|run| run.incarnation == *incarnation).flat_map(|run| &run.ranges);
        let reapplied = self.reapplied.iter().filter(|run| run.incarnation == *incarnation).flat_map(|run| &run.ranges);
        taken.chain(reapplied).find_map(|range| range.verdict(sequence))
    }

    /// Whether the core has passed a change, by the incarnation and the number under which it was first written.
    #[must_use]
    pub fn has(&self, incarnation: &Incarnation, sequence: u64) -> bool {
        let mut taken = self.taken.iter();
        taken.any(|run| run.incarnation == *incarnation && sequence <= run.mark.sequence)
            || self.reapplied.iter().any(|run| run.has(incarnation, sequence))
    }

    /// Whether the core still knows how far it has taken the changes of an incarnation. It forgets the oldest ones.
    #[must_use]
    pub fn remembers(&self, incarnation: &Incarnation) -> bool {
        self.taken.len() < RUNS_MAX || self.taken.iter().any(|run| run.incarnation.number <= incarnation.number)
    }

    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The answer to a [`Push`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Pushed {
    /// The core has judged the batch, now or when it first arrived.
    Judged {
        /// The last change that was judged.
        mark: ChainMark,
        /// For the first changes of the batch, in order. If the batch was a longer repeat, the last changes have no
        /// verdict yet.
        #[serde(deserialize_with = "bounded::list::<PUSH_CHANGES_MAX, _, _>")]
        verdicts: Vec<Verdict>,
        /// The last version that the shard has published. Once the edge's feed has reached it, the edge has all its
        /// accepted changes back, unless their documents were deleted since.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        published: Option<VersionId>,
        /// Whether the edge may send its next batches [ahead](Push::is_ahead).
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        takes_ahead: bool,
    },
    /// The batch does not begin where the core's chain ends. The edge looks for the core's mark on its own chain.
    Elsewhere {
        /// The latest incarnation that the core knows. `None` before the first push.
        incarnation: Option<Incarnation>,
        /// The mark that the core has reached in it.
        mark: Option<ChainMark>,
        #[serde(default, skip_serializing_if = "SequenceRuns::is_empty")]
        runs: SequenceRuns,
    },
    /// Another copy of this edge's folder has written to the core. The edge must take a new incarnation.
    Fork {
        /// The latest incarnation that the core knows.
        incarnation: Incarnation,
        #[serde(default, skip_serializing_if = "SequenceRuns::is_empty")]
        runs: SequenceRuns,
    },
    /// The first change of the batch belongs to an epoch of its document that has ended, or to a chain that was closed for a
    /// move to a linked cluster. The core has judged nothing. The edge takes a new incarnation, and reapplies its unsent
    /// changes to the documents that the core has published.
    EpochEnded {
        /// The last version that the shard has published. The edge's feed must reach it first.
        published: Option<VersionId>,
    },
    /// The core was restored and is on another timeline now.
    OtherTimeline { timeline: Timeline },
}

impl Pushed {
    /// The core's latest mark for the replica, if the core did not take the batch.
    #[must_use]
    pub fn last(&self) -> Option<Confirmed> {
        match self {
            Self::Elsewhere { incarnation, mark, .. } => {
                incarnation.zip(*mark).map(|(incarnation, mark)| Confirmed { incarnation, mark })
            }
            Self::Fork { incarnation, runs } => {
                let last = runs.taken.iter().find(|run| run.incarnation == *incarnation)?;
                Some(Confirmed { incarnation: *incarnation, mark: last.mark })
            }
            Self::Judged { .. } | Self::EpochEnded { .. } | Self::OtherTimeline { .. } => None,
        }
    }
}

/// A request for everything that is new after these cursors.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pull {
    pub replica: Origin,
    pub subscription: Subscription,
    /// The version of the catalog that the edge has.
    pub catalog: CatalogVersion,
    /// One for each shard, in their order.
    #[serde(deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")]
    pub cursors: Vec<Cursor>,
    /// For shards that are copied by comparison: the documents that the edge holds after its cursor.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")]
    pub manifests: Vec<Manifest>,
    /// How long the core may wait for news, in milliseconds. With 0, the node first catches up with the leaders.
    pub wait_ms: u32,
    /// How much document content the edge wants in the answer, in bytes. A single document may be larger. An edge on a
    /// slow line asks for less.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u32>,
    /// Whether the edge can read a document as its engine saved it, see [`MergeState::saved`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_saved: bool,
    /// Whether the edge can read [`MergeState::patches`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_patches: bool,
    /// Whether the edge can read [`Document::echo`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_echoes: bool,
    /// Whether the edge can read a [compact](Batch::is_compact) batch.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub takes_compact: bool,
    /// The state of the edge, for the operators of the core.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub report: Option<Report>,
}

/// What an edge says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Report {
    /// Changes on which the core has not decided yet.
    pub unsent: u64,
    /// Changes that the core has refused, and that wait for a person.
    pub stranded: u64,
    /// Documents that the edge holds.
    pub documents: u64,
    /// The version of the program.
    pub version: String,
}

impl Pull {
    /// How much document content to answer with, in bytes.
    #[must_use]
    pub fn bytes_target(&self) -> usize {
        let wanted = self.bytes.and_then(|bytes| usize::try_from(bytes).ok());
        wanted.unwrap_or(PULL_BYTES_TARGET).clamp(PULL_BYTES_MIN, PULL_BYTES_TARGET)
    }
}

/// The documents of a shard that an edge holds after its cursor, in the order of collections and keys. The core then
/// sends only documents that differ.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    pub shard: ShardId,
    /// Each document with the published version that the edge has.
    #[serde(deserialize_with = "bounded::list::<MANIFEST_ENTRIES_MAX, _, _>")]
    pub held: Vec<(CollectionId, DocumentKey, VersionId)>,
    /// Whether the edge holds more documents after the last one listed.
    pub more: bool,
}

/// The answer to a [`Pull`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pulled {
    /// At most one for each shard, and none for a shard without news.
    #[serde(deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")]
    pub batches: Vec<Batch>,
    /// Cursors from before the feed begins. The edge copies these shards again, by comparison.
    #[serde(default, skip_serializing_if = "Vec::is_empty", deserialize_with = "bounded::list::<SHARDS_MAX, _, _>")]
    pub too_old: Vec<Cursor>,
    /// Only if the edge's catalog is older. Never older than the batches.
    pub catalog: Option<Catalog>,
    /// The cluster's timeline. If the edge's cursors are of another one, there are no batches.
    pub timeline: Timeline,
    /// The core lacks versions that the edge's cursors have passed, so it runs on an older copy of its data folder.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub went_back: bool,
}

impl Pulled {
    /// An answer without news.
    #[must_use]
    pub fn nothing(timeline: Timeline) -> Self {
        Self { batches: Vec::new(), too_old: Vec::new(), catalog: None, timeline, went_back: false }
    }
}

impl Manifest {
    /// Whether the manifest belongs to one of these cursors, and lists only documents after it, in order.
    #[must_use]
    pub fn fits(&self, cursors: &[Cursor]) -> bool {
        let Some(cursor) = cursors.iter().find(|cursor| cursor.shard == self.shard) else { return false };
        let place = |(collection, key, _): &(CollectionId, DocumentKey, VersionId)| (*collection, key.clone());
        let after = match &cursor.position {
            Position::Copy { after, .. } => Some(after.clone()),
            Position::Start => None,
            Position::Feed { .. } => return false,
        };
        let places = after.into_iter().chain(self.held.iter().map(place));
        places.is_sorted_by(|one, next| one < next) && (!self.more || !self.held.is_empty())
    }
}

/// A part of a shard's feed. The edge installs it whole, together with the cursor `to`, and only if its own cursor is
/// `from`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Batch {
    pub from: Cursor,
    pub to: Cursor,
    /// The documents that changed, each of them once.
    #[serde(deserialize_with = "crate::compact::documents")]
    pub documents: Vec<Document>,
    /// Documents that the manifest listed and that no longer exist. All other documents that it listed between `from`
    /// and `to`, and that are not in `documents`, are unchanged. `None` if there was no manifest. A copy is complete
    /// then: documents that it does not bring no longer exist. In the feed: documents that have left the selection.
    #[serde(default, deserialize_with = "bounded::optional::<MANIFEST_ENTRIES_MAX, _, _>")]
    pub gone: Option<Vec<(CollectionId, DocumentKey)>>,
    /// Whether the next batch is ready.
    pub more: bool,
    /// Only in the first batch of a copy: how many documents the copy will have, to show progress. The core stops
    /// counting at a limit.
    #[serde(default)]
    pub counted: Option<u64>,
    /// Whether to encode ordinary documents as arrays, without the names of their fields. This field itself is not sent.
    #[serde(skip)]
    pub is_compact: bool,
}

/// A document as the core has published it, in its newest version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Document {
    pub collection: CollectionId,
    pub key: DocumentKey,
    /// The genesis that the document's history begins with.
    pub epoch: Epoch,
    pub version: VersionId,
    /// `None` if the document is deleted.
    pub view: Option<View>,
    /// The plugin version that computed the view.
    pub plugin: Option<PluginDigest>,
    /// The number of open conflicts in the document.
    pub conflicts: u32,
    /// Why the view was computed without the plugin, if the plugin failed.
    pub fallback: Option<String>,
    /// The document's history for the merge engine. `None` for a strict document.
    pub merge: Option<MergeState>,
    /// Why `merge` is missing, if the history cannot be sent. The edge then shows the document but refuses writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<String>,
    /// The content that is left out because the receiver has written it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub echo: Option<Echo>,
}

/// The sum of [`Document::content_bytes`] over the batches of an answer.
pub fn content_bytes<'a>(batches: impl IntoIterator<Item = &'a Batch>) -> usize {
    batches.into_iter().flat_map(|batch| &batch.documents).map(Document::content_bytes).sum()
}

impl Document {
    /// The size of deltas, saved document and view, in bytes. Includes those that an echo leaves out.
    #[must_use]
    pub fn content_bytes(&self) -> usize {
        let deltas = self.merge.iter().flat_map(|merge| &merge.deltas).map(|delta| delta.0.len()).sum::<usize>();
        let saved = self.merge.iter().filter_map(|merge| merge.saved.as_ref()).map(|saved| saved.document.len());
        let patches = self.merge.iter().flat_map(|merge| &merge.patches).map(|patch| patch.difference.bytes());
        let echoed = self.echo.as_ref().map_or(0, |echo| echo.bytes as usize);
        echoed
            + deltas
            + patches.sum::<usize>()
            + saved.sum::<usize>()
            + self.view.as_ref().map_or(0, |view| view.bytes().len())
    }
}

/// A merge document in its engine's own format, with its whole history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SavedDocument {
    pub document: Bytes,
    /// The merge engine's version of the document after this history.
    pub seen: Version,
}

/// How a document in the state engine got from one version to the next.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatePatch {
    /// The version before.
    pub base: VersionId,
    /// The difference between the deltas that have the whole state of each version.
    pub difference: Patch,
}

/// The history of a merge document, as far as the edge lacks it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergeState {
    /// The document before the deltas. Only where this is shorter than all the deltas that the edge lacks.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub saved: Option<SavedDocument>,
    /// In the state engine, instead of a delta with the whole state: what has changed since a version that the edge has,
    /// oldest first.
    #[serde(
        default,
        skip_serializing_if = "Vec::is_empty",
        deserialize_with = "bounded::list::<STATE_PATCHES_MAX, _, _>"
    )]
    pub patches: Vec<StatePatch>,
    /// The deltas since the cursor, or all of them.
    #[serde(deserialize_with = "bounded::list::<DELTAS_MAX, _, _>")]
    pub deltas: Vec<Delta>,
    /// What the document has seen after these deltas. Left out if the deltas are the whole history and their hashes
    /// tell it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Version>,
}

/// The collections, and the plugins that apply to them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    pub version: CatalogVersion,
    /// In the order of their names.
    #[serde(deserialize_with = "bounded::list::<COLLECTIONS_MAX, _, _>")]
    pub collections: Vec<Collection>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Collection {
    /// Never used again, not even for a later collection of the same name.
    pub id: CollectionId,
    pub name: CollectionName,
    pub policy: Policy,
    /// The version of the policy's plugin that applies now.
    pub plugin: Option<PluginDigest>,
    /// Whether that plugin is a resolver or a merge policy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub world: Option<World>,
    /// Canonical JSON.
    pub template: Option<View>,
    /// JSON Pointers of the text fields.
    #[serde(deserialize_with = "bounded::list::<TEXT_FIELDS_MAX, _, _>")]
    pub text: Vec<String>,
    /// Whether the core writes the values that the policy chose back into the document, which ends the conflicts.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub settle: bool,
    /// The key prefix for documents that Automerge clients create.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inbox: Option<Inbox>,
    /// Identifies the collection among linked clusters, which give it different ids. `None` if it is not shared.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub birth: Option<Nonce>,
    /// Whether the collection was created with `--local`, so that it is never shared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_local: bool,
    /// Whether replicas write under their names alone, without their cluster, as they did in release 0.1.0.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain_writers: bool,
    /// The JSON Schema for writes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub schema: Option<View>,
    /// The runtime profile of the plugin. `None` for [`FIRST_PROFILE`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// In the order of their names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub indexes: Vec<IndexDefinition>,
}

/// The only runtime profile of the releases before format 12.
pub const FIRST_PROFILE: &str = "1";

impl Collection {
    /// The name of the runtime profile under which the plugin runs.
    #[must_use]
    pub fn profile(&self) -> &str {
        self.profile.as_deref().unwrap_or(FIRST_PROFILE)
    }
}
