//! Every effect that a log can have, with its obligations towards the other features. The tables here name each variant, so a new
//! effect compiles only once it has stated them. [`compat::log`](super::compat::log) has the stored form.

use bytes::Bytes;
use skerry_model::{CatalogVersion, ClusterId, NodeId, Nonce, Scn, Timeline, VersionId};

use super::DocumentId;
use super::catalog::change::{CatalogChange, ChangeTraits, SettingStep};
use super::format::Format;
use super::keys::answer::ErasedViews;
use super::keys::attachment::FileChange;
use super::keys::block::Block;
use super::keys::clock::ClockEvent;
use super::keys::decided::Decider;
use super::keys::erasure::Erasure;
use super::keys::file_notes::FileNote;
use super::keys::refused::ListedWork;
use super::keys::stranded::TornDocuments;
use super::raft::Command;
use super::record::{Effect, LinkNote, Record, Unreadable};

/// A decoded [`Record`].
#[derive(Debug, Clone, PartialEq)]
pub struct LogRecord {
    pub format: Format,
    /// The record gets the SCN max(proposed, last + 1).
    pub proposed: Scn,
    pub effect: LogEffect,
}

#[derive(Debug, Clone, PartialEq)]
pub enum LogEffect {
    Base(Effect),
    /// Leads to this version of the catalog, and applies only to the version before it.
    Setting(CatalogVersion, SettingStep),
    Repeatable(RepeatableEffect),
}

/// An effect that needs no evaluation, and that does no harm if it is logged twice. So any node may ask the leader to log it.
#[derive(Debug, Clone, PartialEq)]
pub enum RepeatableEffect {
    /// Lists refused work of one writer, as far as it is new and there is room.
    ListWork(Vec<ListedWork>),
    /// Deletes the content of refused work, and consumes those of the ids that are listed. It records nobody as the decider.
    DiscardWork(Vec<Nonce>),
    /// Consumes those of the ids that are listed, and records who has decided.
    DecideWork(Vec<(Nonce, Decider)>),
    /// Hides the versions of documents before these, which have the whole content.
    HideHistory(Vec<Erasure>),
    /// Removes erased content from the answers under idempotency keys.
    RemoveViews(Vec<ErasedViews>),
    /// The files of a node have no trace of this shard's erasures up to a version.
    Scrubbed {
        node: NodeId,
        timeline: Timeline,
        up_to: VersionId,
    },
    File(Box<FileChange>),
    /// How far the files of a link are copied.
    FileCursor {
        cluster: ClusterId,
        /// Whether the files come from that cluster, or go to it.
        is_pull: bool,
        position: Bytes,
    },
    NoteFiles(FileNote),
    Clock(ClockEvent),
    /// Lists documents of a transaction that a recovery has kept in part, each with its present content.
    ListTorn(TornDocuments),
    /// Blocks or unblocks a user or an edge, unless its row has reached this revision.
    Block(Block),
}

/// A decoded [`LinkNote`].
pub(super) enum Note<'a> {
    Base(&'a LinkNote),
    /// The change applies refused work. It is installed only if this id is not consumed yet.
    ConsumeWork(Nonce, Option<Decider>),
}

/// What the rest of a node must do about an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EffectTraits<'a> {
    /// The first format that has the effect. An older node would stop at its record.
    pub since: Format,
    pub invalidates: Invalidation<'a>,
    pub purpose: Purpose,
    pub on_low_disk: Admission,
    pub credentials: CredentialChange,
}

/// The read leases that the leader invalidates before it proposes an effect. Rows that an effect changes without an invalidation
/// may be read linearizably only with the read index.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalidation<'a> {
    Nothing,
    Document(&'a DocumentId),
    All,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Somebody wants to restore the effect, so the archive must take it soon.
    Content,
    /// The cluster writes the effect for itself.
    Upkeep,
}

/// Whether something happens while the disk is nearly full.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Admission {
    Refuse,
    /// It frees space, takes almost none, or is needed to repair the cluster.
    Allow,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialChange {
    Unchanged,
    /// Nobody loses access. A restore follows the effect.
    Added,
    /// Open connections also check their credentials again.
    Changed,
}

const fn row(
    since: Format,
    invalidates: Invalidation<'_>,
    purpose: Purpose,
    on_low_disk: Admission,
) -> EffectTraits<'_> {
    EffectTraits { since, invalidates, purpose, on_low_disk, credentials: CredentialChange::Unchanged }
}

/// Credentials are checked against rows that take the read index. A stolen token must be revocable on a full disk too.
const fn row_of_credentials(since: Format, credentials: CredentialChange) -> EffectTraits<'static> {
    EffectTraits {
        since,
        invalidates: Invalidation::Nothing,
        purpose: Purpose::Content,
        on_low_disk: Admission::Allow,
        credentials,
    }
}

const fn row_of_catalog(change: ChangeTraits) -> EffectTraits<'static> {
    row(change.since, Invalidation::All, Purpose::Content, change.on_low_disk)
}

impl Effect {
    /// Group commit knows the documents of its changes, and invalidates only those.
    #[doc(hidden)]
    #[must_use]
    pub const fn traits(&self) -> EffectTraits<'static> {
        use Admission::{Allow, Refuse};
        use Invalidation::{All, Nothing};
        use Purpose::{Content, Upkeep};
        match self {
            Self::Found { .. } => row(Format::OLDEST, All, Content, Allow),
            Self::Documents(_) => row(Format::OLDEST, All, Content, Refuse),
            Self::Changes(_) => row(Format::TRANSACTIONS, All, Content, Refuse),
            Self::Finished(_) => row(Format::LIGHT, All, Content, Refuse),
            Self::Catalog { step, .. } => row_of_catalog(step.traits()),
            Self::Forget(_) | Self::ForgetCollection(_) | Self::ForgetEpoch(_) | Self::ForgetFeed { .. } => {
                row(Format::OLDEST, Nothing, Upkeep, Allow)
            }
            Self::ForgetCollectionFrom(..) | Self::ForgetDecisions(_) | Self::ForgetAnswers { .. } => {
                row(Format::TRANSACTIONS, Nothing, Upkeep, Allow)
            }
            Self::IndexConflicts => row(Format::CONSOLE, Nothing, Upkeep, Allow),
            Self::IndexAutomergeIds => row(Format::LINKS, Nothing, Upkeep, Allow),
            // It also deletes the entries of a dropped index. The backfill checks the disk itself.
            Self::AdvanceIndex(..) => row(Format::QUERIES, Nothing, Upkeep, Allow),
            Self::Pulled(_) => row(Format::LINKS, Nothing, Upkeep, Refuse),
            Self::PluginChunk { .. } => row(Format::OLDEST, Nothing, Content, Refuse),
            Self::Edge { before: None, .. } => row_of_credentials(Format::OLDEST, CredentialChange::Added),
            Self::Token { .. } | Self::Edge { before: Some(_), .. } => {
                row_of_credentials(Format::OLDEST, CredentialChange::Changed)
            }
            Self::Issuers(_) => row_of_credentials(Format::QUERIES, CredentialChange::Changed),
            Self::Audit { .. } | Self::ReceiptSecret(_) => row(Format::OLDEST, Nothing, Content, Allow),
            Self::Archived { .. } | Self::Nothing => row(Format::OLDEST, Nothing, Upkeep, Allow),
        }
    }
}

impl RepeatableEffect {
    fn traits(&self) -> EffectTraits<'_> {
        use Admission::{Allow, Refuse};
        use Invalidation::{All, Document, Nothing};
        use Purpose::{Content, Upkeep};
        match self {
            // A discard names no document, so the lists of refused work take the read index.
            Self::ListWork(_) => row(Format::SELECTORS, Nothing, Content, Refuse),
            Self::DiscardWork(_) => row(Format::SELECTORS, Nothing, Content, Allow),
            Self::DecideWork(_) => row(Format::CUSTODY, Nothing, Content, Allow),
            Self::HideHistory(_) => row(Format::SELECTORS, All, Content, Allow),
            // No read has shown these views since their erasure.
            Self::RemoveViews(_) => row(Format::CUSTODY, Nothing, Upkeep, Allow),
            Self::Scrubbed { .. } => row(Format::SELECTORS, Nothing, Upkeep, Allow),
            Self::File(change) => {
                // Garbage collection changes only existing rows.
                let on_low_disk = if change.file().revision == Scn::ZERO { Refuse } else { Allow };
                row(Format::SELECTORS, Document(&change.file().document), Content, on_low_disk)
            }
            Self::FileCursor { .. } => row(Format::SELECTORS, Nothing, Upkeep, Refuse),
            // Garbage collection waits for both.
            Self::NoteFiles(_) | Self::Clock(_) => row(Format::CUSTODY, Nothing, Upkeep, Allow),
            // The list of stranded documents takes the read index.
            Self::ListTorn(_) => row(Format::CUSTODY, Nothing, Content, Allow),
            Self::Block(_) => row_of_credentials(Format::CUSTODY, CredentialChange::Changed),
        }
    }
}

impl LogEffect {
    #[must_use]
    pub fn traits(&self) -> EffectTraits<'_> {
        match self {
            Self::Base(effect) => effect.traits(),
            Self::Setting(_, step) => row_of_catalog(step.traits()),
            Self::Repeatable(effect) => effect.traits(),
        }
    }

    /// The change of the catalog in this effect, and the version that it leads to.
    #[must_use]
    pub fn catalog_change(&self) -> Option<(CatalogVersion, CatalogChange)> {
        match self {
            Self::Base(Effect::Catalog { version, step }) => Some((*version, step.clone().into())),
            Self::Setting(version, step) => Some((*version, step.clone().into())),
            Self::Base(_) | Self::Repeatable(_) => None,
        }
    }
}

impl From<Effect> for LogEffect {
    fn from(effect: Effect) -> Self {
        Self::Base(effect)
    }
}

impl From<RepeatableEffect> for LogEffect {
    fn from(effect: RepeatableEffect) -> Self {
        Self::Repeatable(effect)
    }
}

impl LogRecord {
    #[must_use]
    pub fn encode(self) -> Command {
        Record::from(self).encode()
    }

    /// # Errors
    /// [`Unreadable`]: the node must stop, since all others have installed the record.
    pub fn decode(command: &Command) -> Result<Self, Unreadable> {
        Record::decode(command).map(Self::from)
    }

    /// Whether release 0.1.0 has logged this record.
    pub(super) fn is_migrated(&self) -> bool {
        self.format == Format::FIRST_RELEASE
    }
}
