//! The log record: the outcome of an evaluation, with its preconditions. A replica that applies it only checks the
//! preconditions and installs the outcome.

use bytes::Bytes;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize, Serializer};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_channel::change::ChainMark;
use skerry_channel::message::{Pushed, SequenceRuns};
use skerry_channel::push::reapplied::Span;
use skerry_channel::push::receiver::Watermark;
use skerry_channel::token::TokenId;
use skerry_channel::user::User;
use skerry_model::automerge_id::AutomergeId;
use skerry_model::engine::lineage::Lineage;
use skerry_model::engine::{Delta, Version as Seen};
use skerry_model::problem::Problem;
use skerry_model::{
    CatalogVersion, ClusterId, CollectionId, DocumentKey, Epoch, Incarnation, Nonce, Origin, PluginDigest, Scn, Secret,
    Timeline, VersionId, cbor,
};

use super::DocumentId;
use super::ancestry::Ancestry;
use super::catalog::CatalogStep;
use super::catalog::indexes::IndexId;
use super::claims::Claims;
use super::compat::log::EffectAddition;
use super::finished::FinishedChanges;
use super::format::Format;
use super::keys::archived::ArchivedLog;
use super::keys::audit::AuditEntry;
use super::keys::change::StoredChanges;
use super::keys::compact;
use super::keys::edge::StoredEdge;
use super::keys::feed::Received;
use super::keys::head::StoredSize;
use super::keys::horizon::Horizon;
use super::keys::issuers::Issuers;
use super::keys::link::PullEffect;
use super::keys::reissued::{Originals, Reissued};
use super::keys::stranded::StrandedDocument;
use super::keys::token::StoredToken;
use super::keys::version::StoredView;
use super::log_effect::{Invalidation, Purpose};
use super::migration::record::{OldRecord, is_old};
use super::raft::Command;
use super::transaction::{Answer, Attempt, RequestKey, ShardChange};

/// A record cannot be read: the log is damaged or was written by another version of the program.
#[derive(Debug, thiserror::Error)]
#[error("a log record of {bytes} bytes cannot be read: {reason}")]
pub struct Unreadable {
    bytes: usize,
    reason: String,
}

#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Record {
    pub(super) format: Format,
    /// The SCN that the leader proposes. The record gets max(proposed, last + 1).
    pub proposed: Scn,
    pub effect: Effect,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) addition: Option<EffectAddition>,
}

/// What a record changes.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Effect {
    /// A timeline begins: the first record of a shard, and the first record after a recovery.
    Found { cluster: ClusterId, timeline: Timeline },
    /// Changes to documents that share this record. Each one is installed only if its own preconditions hold, and if no
    /// change that was installed before it in this record touches the same document or edge.
    Documents(Vec<Documents>),
    /// The same if at least one change is a step of a transaction.
    Changes(Vec<ShardChange>),
    /// Replaces [`Self::Documents`] in the log from [`Format::LIGHT`] on.
    Finished(FinishedChanges),
    /// The decisions on these attempts are deleted. All their participants have settled.
    ForgetDecisions(Vec<Attempt>),
    /// The oldest answers to repeatable requests are deleted, if they were stored before this SCN.
    ForgetAnswers { before: Scn },
    /// The catalog changes by one step.
    Catalog {
        /// The version that the step leads to. The step applies only to the version before it.
        version: CatalogVersion,
        step: CatalogStep,
    },
    /// The horizon rises. Versions that were replaced up to the SCN [`Horizon::deleted`] are deleted.
    Forget(Horizon),
    /// Rows of the first documents of a deleted collection are deleted.
    ForgetCollection(CollectionId),
    /// The same, from this key on. The search then need not skip the documents that earlier records have deleted.
    ForgetCollectionFrom(CollectionId, DocumentKey),
    /// Changes of the epoch that ended with this version are deleted.
    ForgetEpoch(VersionId),
    /// Feed entries up to this SCN are deleted. An edge that has read less of the feed compares all its documents with
    /// the shard.
    ForgetFeed { up_to: Scn },
    /// The next documents are added to the index of conflicts, which is built after an upgrade.
    IndexConflicts,
    /// The next documents of a collection get rows for their new Automerge ids. Linking two clusters can change these ids.
    IndexAutomergeIds,
    /// A new secondary index gets its next entries, or a dropped one loses them.
    AdvanceIndex(CollectionId, IndexId),
    /// This cluster has pulled more of a linked one.
    Pulled(Box<PullEffect>),
    /// A chunk of a plugin's component.
    PluginChunk {
        digest: PluginDigest,
        /// The number of this chunk, counted from 0.
        chunk: u32,
        /// How many chunks the component has.
        chunks: u32,
        bytes: Bytes,
    },
    /// A token is created, or revoked if it is `None`.
    Token { id: TokenId, token: Option<Box<StoredToken>> },
    /// An edge is enrolled, blocked or unblocked.
    Edge {
        name: Origin,
        /// What was stored of it. The effect applies only if this is still so.
        before: Option<Box<StoredEdge>>,
        after: Box<StoredEdge>,
        /// The token that enrolled it.
        with: Option<TokenUse>,
    },
    /// The next revision of the issuers. Since format 14.
    Issuers(Issuers),
    /// Somebody has changed the cluster.
    Audit {
        entry: Box<AuditEntry>,
        /// The oldest entries, which are deleted.
        forget: Vec<Scn>,
    },
    /// Sets the secret that signs receipts. Receipts signed with an earlier secret are refused.
    ReceiptSecret(Secret),
    /// The archive has more of this shard's log.
    Archived {
        /// The last entry that the archive had before. The effect applies only if this is still so. `None` if nothing was
        /// archived on this timeline.
        from: Option<u64>,
        to: ArchivedLog,
    },
    /// Nothing changes, but the record gets an SCN like every other. So an idle shard can answer for a past moment: no
    /// later record gets an earlier SCN.
    Nothing,
}

/// One use of an enrolment token. It counts only if the token is still as it was.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenUse {
    pub id: TokenId,
    pub before: Box<StoredToken>,
    pub after: Box<StoredToken>,
}

impl Effect {
    /// The effect of changes that share a record. Without a transaction it has the form that older releases read.
    #[must_use]
    pub fn of_changes(changes: Vec<ShardChange>) -> Self {
        if !changes.iter().all(|change| matches!(change, ShardChange::Documents(_))) {
            return Self::Changes(changes);
        }
        let documents = |change| if let ShardChange::Documents(documents) = change { Some(documents) } else { None };
        Self::Documents(changes.into_iter().filter_map(documents).collect())
    }

    /// Whether applying this can change the answer to a read of the present.
    #[must_use]
    pub const fn changes_answers(&self) -> bool {
        !matches!(self.traits().invalidates, Invalidation::Nothing)
    }

    /// Whether this is what somebody wants to restore, and not a record that the cluster writes for itself.
    #[must_use]
    pub const fn is_content(&self) -> bool {
        matches!(self.traits().purpose, Purpose::Content)
    }
}

/// Documents that change together, all or none.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct Documents {
    /// The catalog version under which the change was evaluated. It applies only under the same version.
    pub catalog: CatalogVersion,
    /// Each document at most once.
    pub documents: Vec<DocumentEffect>,
    /// Set if the change came with a push of an edge.
    pub push: Option<PushEffect>,
    /// Since format 15.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<LinkNote>,
}

/// What a linked cluster stores together with the new versions of a change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum LinkNote {
    /// The versions have the mark [`Tie::Piece`](super::keys::feed::Tie::Piece).
    Piece,
    /// The answer of another cluster under an idempotency key. It replaces only an announcement.
    Key(RequestKey, Answer),
    /// The writes of these keys may arrive before their answers. Until then each key has this problem, of the kind `unavailable`.
    Announce(Vec<RequestKey>, Problem),
    Strand(StrandedDocument),
    Discard(Nonce),
    Reissue(DocumentId, Reissued),
    /// Without duplicates, it deletes their row.
    Originals(DocumentId, Originals),
    /// Stores or deletes a [suspect](super::keys::suspect) document, under its claimant.
    Suspect(ClusterId, DocumentId, Option<StrandedDocument>),
    /// The claimant was removed, and its suspect has become a stranded document.
    SuspectListed(ClusterId, DocumentId),
}

impl LinkNote {
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        match self {
            Self::Piece | Self::Discard(_) => 0,
            Self::Announce(keys, _) => FRAME + keys.len() * FRAME / 8,
            Self::Key(_, answer) => answer.approximate_bytes(),
            Self::Suspect(.., None) | Self::SuspectListed(..) => FRAME,
            Self::Strand(stranded) | Self::Suspect(.., Some(stranded)) => FRAME + stranded.approximate_bytes(),
            Self::Originals(_, originals) => FRAME + super::keys::encode(originals).len(),
            Self::Reissue(_, reissued) => FRAME + reissued.changes.iter().map(|change| change.0.len()).sum::<usize>(),
        }
    }
}

/// The new versions of one document.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct DocumentEffect {
    pub collection: CollectionId,
    pub key: DocumentKey,
    /// The epoch of the document before these versions.
    pub epoch: Epoch,
    /// The version from which the effect was computed. It applies only if this is still the newest one. `None` if the
    /// document did not exist.
    #[serde(with = "compact::optional")]
    pub expected: Option<VersionId>,
    /// The id under which Automerge clients find the document. Only stored with the first version, and when an epoch begins.
    pub automerge: Option<AutomergeId>,
    /// In order, at least one.
    pub versions: Vec<VersionEffect>,
    /// The user who wrote each version. Empty if there is none. Since format 14.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub users: Vec<Option<User>>,
}

/// A new version of a document.
#[derive(Debug, Clone, PartialEq, Deserialize_tuple)]
pub struct VersionEffect {
    /// The writer.
    pub origin: Origin,
    /// The time of the write, in milliseconds since 1970.
    pub time_ms: i64,
    /// The view.
    pub body: StoredView,
    /// The size of the view, and of the splices since the last whole view.
    pub stored: StoredSize,
    /// The plugin version that computed the view.
    pub plugin: Option<PluginDigest>,
    /// The number of open conflicts.
    pub conflicts: u32,
    /// Why the plugin did not decide the conflicts although it should have.
    pub fallback: Option<String>,
    /// The merged changes. `None` in a strict collection.
    pub merge: Option<MergeEffect>,
    #[serde(default)]
    pub shared: SharedVersion,
    /// Set together with a revision in `shared`, or for the marks of the conflicts.
    #[serde(default)]
    pub ancestry: Ancestry,
}

/// Leaves out the unused fields at the end, so that the records of older formats keep their bytes.
impl Serialize for VersionEffect {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { origin, time_ms, body, stored, plugin, conflicts, fallback, merge, shared, ancestry } = self;
        if !ancestry.is_empty() {
            (origin, time_ms, body, stored, plugin, conflicts, fallback, merge, shared, ancestry).serialize(serializer)
        } else if !shared.is_unused() {
            (origin, time_ms, body, stored, plugin, conflicts, fallback, merge, shared).serialize(serializer)
        } else {
            (origin, time_ms, body, stored, plugin, conflicts, fallback, merge).serialize(serializer)
        }
    }
}

/// What linked clusters need to know of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize_tuple, Deserialize_tuple)]
pub struct SharedVersion {
    /// Set if all its changes came from a linked cluster.
    pub received: Option<Received>,
    /// See [`Head::revision`](super::keys::head::Head::revision).
    pub revision: u64,
}

impl SharedVersion {
    fn is_unused(&self) -> bool {
        *self == Self::default()
    }
}

/// The changes that a merge document took, and its version after them.
#[derive(Debug, Clone, PartialEq, Deserialize_tuple)]
pub struct MergeEffect {
    pub changes: StoredChanges,
    /// The document's version as the merge engine encodes it. Empty in the state engine, because thousands of replicas may
    /// have written, and the state says it anyway.
    pub seen: Seen,
    /// The size of the document's state. `None` if its engine is not the state engine. Early records lack it.
    #[serde(default)]
    pub state: Option<StoredSize>,
    /// The delta that creates the same content in the next epoch. With it, this version begins that epoch, and `seen` belongs
    /// to it. `None` for almost all versions.
    #[serde(default)]
    pub renewed: Option<Delta>,
    /// The epoch that a shared document has from this version on, with its past. It need not be the next one. Since format 15.
    #[serde(default)]
    pub lineage: Option<Box<(Epoch, Lineage)>>,
    /// Since format 15.
    #[serde(default)]
    pub claims: Claims,
}

/// Leaves out the unused fields at the end, so that the records of older formats keep their bytes.
impl Serialize for MergeEffect {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Self { changes, seen, state, renewed, lineage, claims } = self;
        if lineage.is_none() && claims.is_empty() {
            (changes, seen, state, renewed).serialize(serializer)
        } else {
            (changes, seen, state, renewed, lineage, claims).serialize(serializer)
        }
    }
}

/// The watermark of an edge after a push. It contains the verdicts, so that a repeated push gets the same ones.
#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct PushEffect {
    pub replica: Origin,
    /// How far the shard had taken the edge's change chain when the push was judged. The change applies only if that is
    /// still so.
    pub expected: Option<(Incarnation, ChainMark)>,
    pub watermark: Watermark,
    /// Where the reapplied changes of the batch were first written.
    pub reapplied: Vec<Span>,
}

impl PushEffect {
    /// The replicas whose changes are in the batch, including those that first wrote its reapplied changes.
    pub fn replicas(&self) -> impl Iterator<Item = &Origin> {
        self.reapplied.iter().map(|span| &span.replica).chain([&self.replica])
    }

    /// The answer to a batch with changes that the shard already has.
    #[must_use]
    pub fn fork(&self, runs: SequenceRuns) -> Pushed {
        let incarnation = self.expected.map_or(self.watermark.incarnation, |(known, _)| known);
        Pushed::Fork { incarnation, runs }
    }
}

/// The result of applying a record. It is the same on every replica.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Applied {
    Installed {
        scn: Scn,
    },
    /// The record had changes to documents, and each has its own result.
    Documents {
        /// The record's SCN. Version `n` of the record has the ordinal (index of the record, n).
        scn: Scn,
        /// For each change, the position of its first version in the record. `None` if a precondition no longer held.
        first: Vec<Option<u32>>,
    },
    /// A precondition no longer held. Nothing changed, and the leader evaluates the request again.
    Stale,
    /// The log entry was one of Raft itself and contained no record.
    Nothing,
}

/// More bytes than the encoding adds to any part of a record.
pub(super) const FRAME: usize = 512;

impl VersionEffect {
    /// About how many bytes this takes in a record. The estimate is seldom too low.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        let carried = |merge: &MergeEffect| {
            let renewed = merge.renewed.as_ref().map_or(0, |delta| delta.0.len());
            let lineage = merge.lineage.as_ref().map_or(0, |it| it.1.bytes());
            merge.changes.carried_bytes() + renewed + lineage + merge.claims.bytes() + FRAME
        };
        let changes = self.merge.as_ref().map_or(0, carried);
        FRAME + self.body.carried_bytes() + changes + self.fallback.as_ref().map_or(0, String::len)
    }
}

impl DocumentEffect {
    /// Names the writer of all versions.
    #[must_use]
    pub fn by(self, user: Option<&User>) -> Self {
        Self {
            users: user
                .and_then(User::stored)
                .map_or_else(Vec::new, |user| vec![Some(user.clone()); self.versions.len()]),
            ..self
        }
    }

    /// About how many bytes this takes in a record. The estimate is seldom too low.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        let users: usize = self.users.iter().flatten().map(|user| user.as_str().len()).sum();
        FRAME
            + self.key.as_str().len()
            + users
            + self.versions.iter().map(VersionEffect::approximate_bytes).sum::<usize>()
    }
}

impl Documents {
    /// About how many bytes this takes in a record. The estimate is seldom too low.
    #[must_use]
    pub fn approximate_bytes(&self) -> usize {
        let verdicts = self.push.iter().map(|push| FRAME + push.watermark.verdicts.len() * FRAME);
        let notes = self.notes.iter().map(LinkNote::approximate_bytes);
        FRAME + self.documents.iter().map(DocumentEffect::approximate_bytes).chain(verdicts).chain(notes).sum::<usize>()
    }

    /// Whether [`Effect::Finished`] has room for all of it.
    fn can_be_finished(&self) -> bool {
        let mut merges = self.documents.iter().flat_map(|it| &it.versions).filter_map(|version| version.merge.as_ref());
        self.notes.is_empty() && merges.all(|merge| merge.lineage.is_none())
    }
}

/// The beginning of a record, without the effect.
#[derive(Deserialize_tuple)]
struct Beginning {
    format: Format,
    proposed: Scn,
    #[expect(dead_code, reason = "it is skipped")]
    effect: IgnoredAny,
    #[expect(dead_code, reason = "it is skipped")]
    #[serde(default)]
    addition: Option<IgnoredAny>,
}

impl Record {
    /// A record with the effect in the form of this format.
    #[must_use]
    pub fn new(format: Format, proposed: Scn, effect: Effect) -> Self {
        let effect = match effect {
            Effect::Documents(changes) if format >= Format::LIGHT && changes.iter().all(Documents::can_be_finished) => {
                Effect::Finished(changes.into())
            }
            effect => effect,
        };
        Self { format, proposed, effect, addition: None }
    }

    /// Whether release 0.1.0 has logged this record.
    #[must_use]
    pub fn is_migrated(&self) -> bool {
        self.format == Format::FIRST_RELEASE
    }

    fn approximate_bytes(&self) -> usize {
        match &self.effect {
            Effect::Documents(changes) => changes.iter().map(Documents::approximate_bytes).sum(),
            Effect::Changes(changes) => changes.iter().map(ShardChange::approximate_bytes).sum(),
            Effect::Finished(changes) => changes.approximate_bytes(),
            Effect::PluginChunk { bytes, .. } => bytes.len(),
            Effect::Found { .. }
            | Effect::Catalog { .. }
            | Effect::Forget(_)
            | Effect::ForgetCollection(_)
            | Effect::ForgetCollectionFrom(..)
            | Effect::ForgetEpoch(_)
            | Effect::ForgetDecisions(_)
            | Effect::ForgetAnswers { .. }
            | Effect::IndexConflicts
            | Effect::IndexAutomergeIds
            | Effect::AdvanceIndex(..)
            | Effect::Pulled(_)
            | Effect::ForgetFeed { .. }
            | Effect::Token { .. }
            | Effect::Edge { .. }
            | Effect::Issuers(_)
            | Effect::Audit { .. }
            | Effect::ReceiptSecret(_)
            | Effect::Archived { .. }
            | Effect::Nothing => 0,
        }
    }

    /// Encodes the record for the log.
    ///
    /// # Panics
    /// Never: writing to memory does not fail.
    #[must_use]
    pub fn encode(&self) -> Command {
        let mut bytes = Vec::with_capacity(self.approximate_bytes());
        cbor::append(&mut bytes, self);
        // The log keeps recent records in memory.
        bytes.shrink_to_fit();
        Command::new(bytes)
    }

    /// Reads only the SCN that the leader proposed.
    ///
    /// # Errors
    /// [`Unreadable`].
    pub fn proposed(command: &Command) -> Result<Scn, Unreadable> {
        let Beginning { format, proposed, .. } = read(command)?;
        check_format(command, format)?;
        Ok(proposed)
    }

    /// Decodes a record from the log.
    ///
    /// # Errors
    /// [`Unreadable`]: the node must stop, since all others have installed it.
    pub fn decode(command: &Command) -> Result<Self, Unreadable> {
        if is_old(command) {
            return read(command).map(OldRecord::convert);
        }
        let record: Self = read(command)?;
        check_format(command, record.format)?;
        Ok(record)
    }
}

fn read<T: DeserializeOwned>(command: &Command) -> Result<T, Unreadable> {
    let bytes = command.bytes();
    cbor::decode(bytes).map_err(|error| Unreadable { bytes: bytes.len(), reason: error.to_string() })
}

fn check_format(command: &Command, format: Format) -> Result<(), Unreadable> {
    if format.is_readable() || is_old(command) {
        return Ok(());
    }
    let (oldest, newest) = (Format::OLDEST, Format::newest());
    let reason = format!("it has format {format}, but this release reads {oldest} to {newest}: start a newer release");
    Err(Unreadable { bytes: command.bytes().len(), reason })
}
