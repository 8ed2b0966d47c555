//! The register of the places that hold the content of documents. Erasure, its status and the garbage collection of files all follow
//! it. Its tables name every variant, so a new kind of row compiles only once it says what it holds.

use bytes::Bytes;
use skerry_model::request::Address;
use skerry_model::{ClusterId, Nonce, Scn};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};
use strum::VariantArray;

use super::answer::StoredAnswer;
use super::refused::ListedWork;
use super::stranded::StrandedDocument;
use super::{RowKind, answer, decision, suspect};
use crate::shard::DocumentId;
use crate::shard::limits::{COPIES_STEP, COPIES_STEP_BYTES};
use crate::shard::read::Error;
use crate::shard::transaction::Answer;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, VariantArray)]
pub enum CopyKind {
    /// The present and the earlier versions of a document, with its changes.
    Version,
    IndexEntry,
    Intent,
    /// A coordinator's decision has the documents that its transaction has read.
    Decision,
    /// So has the response under an idempotency key.
    Response,
    RefusedWork,
    /// It comes after the refused work, so that an erasure also finds an entry that is discarded meanwhile.
    DiscardedWork,
    Stranded,
    Suspect,
    /// The row names the objects of an attachment.
    File,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyTraits {
    /// Whether the copy lies apart from its document. Then only a [scan](page) finds it.
    pub is_detached: bool,
    pub on_erasure: Removal,
    pub on_history_erasure: Removal,
    pub on_collection_deleted: Removal,
    /// Whether an attachment stays while the copy names it.
    pub keeps_files: bool,
}

/// When a copy loses its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Removal {
    /// No row has it once the record is applied.
    InApply,
    /// Before the erasure is acknowledged.
    AtOnce,
    /// No read shows it any more, and no node scrubs its files before the rows have lost it.
    BeforeScrub,
    /// The garbage collection of attachments deletes it from their store.
    InStore,
    /// It waits for a person. The status of erasures gives this reason.
    Stays(&'static str),
}

/// Why a copy has content that its document no longer has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    Erased,
    HistoryErased,
    CollectionDeleted,
}

impl RowKind {
    /// Keys, hashes and the sentences of refusals do not count as content.
    const fn holds(self) -> Option<CopyKind> {
        match self {
            Self::Head | Self::Version | Self::Change | Self::Fold | Self::Tombstone => Some(CopyKind::Version),
            Self::IndexEntry => Some(CopyKind::IndexEntry),
            Self::Intent => Some(CopyKind::Intent),
            Self::Decision => Some(CopyKind::Decision),
            Self::Answer => Some(CopyKind::Response),
            Self::RefusedWork => Some(CopyKind::RefusedWork),
            Self::DiscardedWork => Some(CopyKind::DiscardedWork),
            Self::Stranded => Some(CopyKind::Stranded),
            Self::Suspect => Some(CopyKind::Suspect),
            Self::Attachment => Some(CopyKind::File),
            Self::Header
            | Self::Catalog
            | Self::CatalogStep
            | Self::Plugin
            | Self::PluginChunk
            | Self::Membership
            | Self::Received
            | Self::Token
            | Self::Edge
            | Self::ReceiptSecret
            | Self::Audit
            | Self::EdgeControl
            | Self::Issuers
            | Self::Block
            | Self::Landmark
            | Self::Automerge
            | Self::Conflict
            | Self::ConflictSince
            | Self::ConflictsIndexed
            | Self::AutomergeIndexed
            | Self::ErasureFloor
            | Self::Feed
            | Self::FeedFloor
            | Self::Horizon
            | Self::Archived
            | Self::Ended
            | Self::Erasure
            | Self::Scrubbed
            | Self::Watermark
            | Self::Reapplied
            | Self::AnswerAge
            | Self::AnswerTally
            | Self::LinkProgress
            | Self::Hold
            | Self::StrandedTally
            | Self::ListedSuspect
            | Self::RefusedByOwner
            | Self::ConsumedWork
            | Self::RefusedWithFiles
            | Self::DecidedWork
            | Self::DiscardedByOwner
            | Self::IndexStates
            | Self::AttachmentFeed
            | Self::AttachmentCursor
            | Self::AttachmentSource
            | Self::UploadedBytes
            | Self::FileNote
            | Self::RetentionClock => None,
        }
    }
}

impl CopyKind {
    pub const ALL: &[Self] = Self::VARIANTS;

    #[must_use]
    pub const fn traits(self) -> CopyTraits {
        use Removal::{AtOnce, BeforeScrub, InApply, InStore, Stays};
        const WORK: Removal = Stays("in refused work, until you apply or discard it: see `skerry stranded list`");
        const STRANDED: Removal = Stays("in a stranded document, until you discard it: see `skerry stranded list`");
        const SUSPECT: Removal =
            Stays("in the note of a duplicate write, until a linked cluster has cancelled that write");
        let (is_detached, on_erasure, on_history_erasure, on_collection_deleted, keeps_files) = match self {
            Self::Version => (false, BeforeScrub, BeforeScrub, BeforeScrub, true),
            Self::IndexEntry => (false, InApply, InApply, BeforeScrub, false),
            // An erasure waits for the intents on its document.
            Self::Intent => (false, InApply, InApply, BeforeScrub, false),
            Self::Decision | Self::Response => (true, BeforeScrub, BeforeScrub, BeforeScrub, false),
            Self::RefusedWork => (true, AtOnce, WORK, WORK, true),
            Self::DiscardedWork => (true, AtOnce, AtOnce, BeforeScrub, false),
            Self::Stranded => (true, AtOnce, STRANDED, STRANDED, true),
            Self::Suspect => (true, AtOnce, SUSPECT, BeforeScrub, true),
            Self::File => (false, InStore, InStore, InStore, false),
        };
        CopyTraits { is_detached, on_erasure, on_history_erasure, on_collection_deleted, keeps_files }
    }

    /// What the row with this key holds. `None` if it has no content.
    #[must_use]
    pub fn of_row(key: &[u8]) -> Option<Self> {
        RowKind::from_repr(*key.first()?)?.holds()
    }

    /// The rows of a detached kind. Other kinds have none to scan.
    pub fn detached_rows(self) -> impl Iterator<Item = KeyRange> {
        let kinds = RowKind::VARIANTS.iter().filter(move |row| row.holds() == Some(self) && self.traits().is_detached);
        kinds.map(|row| KeyRange::prefix(Bytes::from(vec![*row as u8])))
    }
}

impl CopyTraits {
    #[must_use]
    pub const fn on(self, cause: Cause) -> Removal {
        match cause {
            Cause::Erased => self.on_erasure,
            Cause::HistoryErased => self.on_history_erasure,
            Cause::CollectionDeleted => self.on_collection_deleted,
        }
    }
}

/// A row with content that lies apart from its documents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DetachedCopy {
    pub id: CopyId,
    /// The moment that it shows, or at which it was listed.
    pub as_of: Scn,
    pub contents: Vec<Content>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Content {
    pub at: Address,
    /// Empty for a delete.
    pub json: Bytes,
}

/// Names a copy for the effect that removes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyId {
    /// Only garbage collection deletes a decision, a few seconds after its transaction.
    Decision,
    Response(Nonce),
    RefusedWork(Nonce),
    Stranded(Nonce),
    Suspect {
        claimant: ClusterId,
        document: DocumentId,
    },
}

pub struct CopyPage {
    pub copies: Vec<DetachedCopy>,
    /// `None` after the last page.
    pub rest: Option<KeyRange>,
}

/// The first copies in a range of [`CopyKind::detached_rows`].
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn page(rows: &dyn OrderedStore, range: KeyRange) -> Result<CopyPage, Error> {
    let limit = Limit { rows: COPIES_STEP, bytes: COPIES_STEP_BYTES };
    let found = rows.scan(&range, limit, Direction::Forward)?;
    let copies = found.iter().filter_map(|(key, row)| decode(key, row).transpose()).collect::<Result<_, _>>()?;
    let last = found.last().filter(|_| limit.is_reached_by(&found));
    Ok(CopyPage { copies, rest: last.map(|(key, _)| range.behind(key.clone(), Direction::Forward)) })
}

fn decode(key: &[u8], row: &[u8]) -> Result<Option<DetachedCopy>, Error> {
    let Some(kind) = CopyKind::of_row(key) else { return Ok(None) };
    Ok(match kind {
        CopyKind::Version | CopyKind::IndexEntry | CopyKind::Intent | CopyKind::File => None,
        CopyKind::Decision => Some(of_answer(CopyId::Decision, decision::decode(row)?.answer)),
        CopyKind::Response => {
            let stored: StoredAnswer = super::decode("answer", row)?;
            let id = CopyId::Response(answer::decode_key(key)?);
            stored.result.ok().map(|answer| of_answer(id, answer))
        }
        CopyKind::RefusedWork | CopyKind::DiscardedWork => Some(of_work(super::decode("refused work", row)?)),
        CopyKind::Stranded => {
            let listed: StrandedDocument = super::decode("stranded document", row)?;
            Some(of_stranded(CopyId::Stranded(listed.id()), listed))
        }
        CopyKind::Suspect => {
            let (claimant, document) = suspect::decode_key(key)?;
            Some(of_stranded(CopyId::Suspect { claimant, document }, suspect::decode(row)?.1))
        }
    })
}

fn of_answer(id: CopyId, Answer { scn, documents, timeline: _ }: Answer) -> DetachedCopy {
    let shown = documents.into_iter().filter_map(|it| Some(Content { json: it.view?.bytes().clone(), at: it.at }));
    DetachedCopy { id, as_of: scn, contents: shown.collect() }
}

fn of_work(ListedWork { id, time_ms, work, .. }: ListedWork) -> DetachedCopy {
    let writes = work.writes.into_iter().map(|it| Content { json: Bytes::copy_from_slice(it.edit.json()), at: it.at });
    DetachedCopy { id: CopyId::RefusedWork(id), as_of: listed_at(time_ms), contents: writes.collect() }
}

fn of_stranded(id: CopyId, StrandedDocument { at, time_ms, content, .. }: StrandedDocument) -> DetachedCopy {
    let json = content.map(|view| view.bytes().clone()).unwrap_or_default();
    DetachedCopy { id, as_of: listed_at(time_ms), contents: vec![Content { at, json }] }
}

#[must_use]
pub fn listed_at(time_ms: i64) -> Scn {
    Scn::at_millis(u64::try_from(time_ms).unwrap_or_default())
}
