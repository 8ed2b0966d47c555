//! The rows of a shard: one file for each kind. The first byte of a key is the kind. A value is one format byte,
//! followed by CBOR. Only [heads](head) have another encoding too.
//!
//! Frequent rows and log records are CBOR arrays without field names, because every replica encodes and decodes them.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::{Nonce, Scn};
use skerry_store::{KeyRange, value};

pub mod answer;
pub mod archived;
#[doc(hidden)]
pub mod attachment;
pub mod audit;
pub mod automerge;
#[doc(hidden)]
pub mod block;
pub mod catalog;
pub mod change;
#[doc(hidden)]
pub mod clock;
pub(crate) mod compact;
pub mod conflict;
#[doc(hidden)]
pub mod copies;
#[doc(hidden)]
pub mod decided;
pub mod decision;
pub mod edge;
pub mod edge_control;
pub mod ended;
#[doc(hidden)]
pub mod erasure;
pub mod feed;
#[doc(hidden)]
pub mod file_notes;
pub mod fold;
pub mod head;
pub mod header;
pub mod horizon;
pub mod index;
pub mod intent;
pub mod issuers;
pub mod landmark;
pub mod lineage;
pub mod link;
pub mod plugin;
pub mod reapplied;
#[doc(hidden)]
pub mod refused;
pub mod reissued;
pub mod stranded;
pub mod suspect;
pub mod token;
pub mod tombstone;
#[doc(hidden)]
pub mod uploaded;
pub mod version;
pub mod watermark;

/// The first byte of each kind's keys. [`copies`] says which kinds hold the content of documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::FromRepr, strum::VariantArray)]
#[repr(u8)]
pub(super) enum RowKind {
    Header = 0x00,
    Catalog = 0x01,
    CatalogStep = 0x02,
    Plugin = 0x03,
    PluginChunk = 0x04,
    Membership = 0x05,
    Received = 0x06,
    Token = 0x07,
    Edge = 0x08,
    ReceiptSecret = 0x09,
    Audit = 0x0a,
    EdgeControl = 0x0b,
    Issuers = 0x0c,
    RetentionClock = 0x0d,
    Block = 0x0e,
    Landmark = 0x0f,
    Head = 0x10,
    Version = 0x11,
    Change = 0x12,
    Fold = 0x13,
    Automerge = 0x14,
    Conflict = 0x15,
    ConflictSince = 0x16,
    ConflictsIndexed = 0x17,
    AutomergeIndexed = 0x18,
    Tombstone = 0x19,
    ErasureFloor = 0x1b,
    Feed = 0x20,
    FeedFloor = 0x21,
    Horizon = 0x22,
    Archived = 0x23,
    Ended = 0x24,
    Erasure = 0x25,
    Scrubbed = 0x26,
    Watermark = 0x30,
    Reapplied = 0x31,
    Intent = 0x40,
    Decision = 0x41,
    Answer = 0x42,
    AnswerAge = 0x43,
    AnswerTally = 0x44,
    LinkProgress = 0x50,
    Hold = 0x51,
    Stranded = 0x52,
    StrandedTally = 0x53,
    Suspect = 0x54,
    ListedSuspect = 0x55,
    RefusedWork = 0x56,
    RefusedByOwner = 0x57,
    ConsumedWork = 0x58,
    RefusedWithFiles = 0x59,
    DecidedWork = 0x5a,
    DiscardedWork = 0x5b,
    DiscardedByOwner = 0x5c,
    IndexStates = 0x60,
    IndexEntry = 0x61,
    Attachment = 0x70,
    AttachmentFeed = 0x71,
    AttachmentCursor = 0x72,
    FileNote = 0x73,
    AttachmentSource = 0x74,
    UploadedBytes = 0x75,
}

/// Whether a row belongs to this node only. Other nodes at the same log id have another value for it, or no such row.
#[must_use]
pub fn is_local(key: &[u8]) -> bool {
    fold::is_fold(key) || *key == *header::received_key()
}

const FORMAT: u8 = 4;
/// Bytes that are reserved to encode a row. Most rows are shorter.
const ROW_BYTES: usize = 128;

/// A row that cannot be read: the state database is damaged or was written by another version.
#[derive(Debug, thiserror::Error)]
#[error("the row {key} cannot be read: {reason}")]
pub struct Unreadable {
    /// The key in hexadecimal, or the kind of row.
    pub key: String,
    pub reason: String,
}

pub fn encode<T: Serialize>(value: &T) -> Bytes {
    value::encode(FORMAT, value, ROW_BYTES)
}

pub fn decode<T: DeserializeOwned>(kind: &'static str, bytes: &[u8]) -> Result<T, Unreadable> {
    let unreadable = |error: value::Error| Unreadable { key: kind.to_owned(), reason: error.to_string() };
    value::decode(FORMAT, bytes).map_err(unreadable)
}

/// The error for a key that does not have the form of its kind.
fn malformed(kind: &'static str, key: &[u8]) -> Unreadable {
    Unreadable { key: hex::encode(key), reason: format!("not a key of kind {kind}") }
}

/// A key that consists of a kind, an SCN and a random name. Later SCNs have higher keys.
fn timed_key(kind: RowKind, scn: Scn, name: Nonce) -> Bytes {
    [&[kind as u8][..], &scn.bits().to_be_bytes(), name.as_bytes()].concat().into()
}

/// Such keys whose SCNs are at least `from` and below `before`.
fn timed_keys(kind: RowKind, from: Scn, before: Scn) -> KeyRange {
    let first_of = |scn| timed_key(kind, scn, Nonce::from_bytes([0; 16]));
    KeyRange::new(first_of(from)..first_of(before.max(from)))
}

fn decode_timed_key(kind: RowKind, key: &[u8]) -> Result<(Scn, Nonce), Unreadable> {
    let decode =
        |mut rest| Some((Scn::from_bits(u64::from_be_bytes(take(&mut rest)?)), Nonce::from_bytes(take(&mut rest)?)));
    key.strip_prefix(&[kind as u8]).and_then(decode).ok_or_else(|| malformed("transaction", key))
}

/// Takes the next `N` bytes of a key.
fn take<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    let (taken, left) = rest.split_first_chunk::<N>()?;
    *rest = left;
    Some(*taken)
}
