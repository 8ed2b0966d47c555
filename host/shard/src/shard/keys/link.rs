//! How far this cluster has pulled each shard of each linked cluster, and which of their documents it holds back. The rows
//! for the other cluster's shard S are in the shard S modulo the number of shards here.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::pull::Position;
use skerry_model::request::Address;
use skerry_model::{CatalogVersion, ClusterId, CollectionName, DocumentKey, Scn, ShardId, Timeline, VersionId};
use skerry_store::{Direction, KeyRange, Limit, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::format::is_default;
use crate::shard::read::Error;

/// One shard of a linked cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RemoteShard {
    pub cluster: ClusterId,
    pub shard: ShardId,
}

impl RemoteShard {
    /// The first `feeds` shards of a cluster: one for each feed that this cluster pulls from it.
    pub fn all(cluster: ClusterId, feeds: u16) -> impl Iterator<Item = Self> {
        (0..feeds).map(move |shard| Self { cluster, shard: ShardId::new(shard) })
    }

    /// The index of the shard here that has its rows.
    #[must_use]
    pub fn local(self, shards: usize) -> usize {
        usize::from(self.shard.get()) % shards
    }

    fn prefix(self, kind: RowKind) -> Vec<u8> {
        [&[kind as u8][..], self.cluster.as_bytes(), &self.shard.get().to_be_bytes()].concat()
    }
}

/// One side of a link, between two comparisons. A restore and `skerry replica recopy` begin a new round.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    pub timeline: Timeline,
    pub number: u32,
}

/// A position in the shard of another cluster. It is valid until one of the two clusters begins a new round.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkCursor {
    pub source: Round,
    pub reader: Round,
    /// The version of the source's catalog. After a batch of shard 0, the reader has followed it.
    pub catalog: CatalogVersion,
    pub position: Position,
    /// Set if the position is in the merged feed of all shards. Since format 15.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub merged: Option<MergedCursor>,
}

impl LinkCursor {
    /// The version up to which the reader has the feed. `None` during a comparison.
    #[must_use]
    pub const fn in_feed(&self) -> Option<VersionId> {
        if let Position::Feed { after } = self.position { Some(after) } else { None }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MergedCursor {
    /// The reader has the idempotency keys that were stored up to this SCN.
    pub keys: Scn,
    /// The keys up to this SCN were announced to it.
    pub announced: Scn,
    /// How far each shard of the source had applied its log.
    pub indexes: Vec<u64>,
    /// A hash of their [landmarks](super::landmark) there. A source on an older copy of its folders has others.
    pub landmarks: u64,
}

/// How far this cluster has compared its digests with those of the source.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Verification {
    /// When the last step ended, in milliseconds since 1970.
    pub at_ms: u64,
    /// The collection of the next step, and the last key that was compared in it. `None` between two passes.
    pub next: Option<(CollectionName, Option<DocumentKey>)>,
    /// A document of this pass whose view differs at the same version.
    pub differing: Option<Address>,
    /// The same for the last complete pass.
    pub differed: Option<Address>,
}

/// Everything that this cluster stores about a [`RemoteShard`], except its holds.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LinkProgress {
    /// Counts the records that have changed this row or the holds.
    pub step: u64,
    /// This cluster has everything up to here, except the documents that it holds back.
    pub cursor: Option<LinkCursor>,
    /// This cluster has everything that the shard had when the catalog here reached this version.
    pub caught_up: CatalogVersion,
    /// The number of holds. `apply` counts them.
    pub held: u64,
    /// Why entries of the other cluster's catalog cannot be taken. Only for its shard 0.
    pub clashes: Vec<String>,
    pub retry: Retry,
    #[serde(default, skip_serializing_if = "is_default")]
    pub verification: Verification,
}

/// When the holds and clashes were last tried again.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Retry {
    /// In milliseconds since 1970.
    pub at_ms: u64,
    /// The version of the catalog here at that time.
    pub catalog: CatalogVersion,
    /// The last document that was tried, if more are to come.
    pub after: Option<Address>,
}

/// A held document. Without a key, the whole collection is held.
pub type HoldKey = (CollectionName, Option<DocumentKey>);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    /// Why it cannot be merged, in one sentence.
    pub reason: String,
    /// This cluster has the document's changes up to this version of the other cluster.
    pub after: VersionId,
    /// Whether it belongs to a held transaction. All such documents are merged together.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_tied: bool,
}

/// Changes the rows of a [`RemoteShard`], if no other record has changed them meanwhile.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullEffect {
    pub remote: RemoteShard,
    /// Its `step` is one more than that of the row which it replaces.
    pub progress: LinkProgress,
    /// Holds to store, or to delete if they are `None`.
    pub holds: BTreeMap<HoldKey, Option<Hold>>,
}

#[must_use]
pub fn progress_key(remote: RemoteShard) -> Bytes {
    remote.prefix(RowKind::LinkProgress).into()
}

/// Reads the progress. It is the default before the first pull.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn progress(rows: &dyn OrderedStore, remote: RemoteShard) -> Result<LinkProgress, Error> {
    let row = rows.get(&progress_key(remote))?;
    Ok(row.map(|row| super::decode("link progress", &row)).transpose()?.unwrap_or_default())
}

/// The key of a hold. That of a whole collection comes before those of its documents.
#[must_use]
pub fn hold_key(remote: RemoteShard, collection: &CollectionName, key: Option<&DocumentKey>) -> Bytes {
    let key = key.map_or("", DocumentKey::as_str);
    [&remote.prefix(RowKind::Hold)[..], collection.as_str().as_bytes(), &[0], key.as_bytes()].concat().into()
}

/// Reads a hold.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn hold(
    rows: &dyn OrderedStore,
    remote: RemoteShard,
    collection: &CollectionName,
    key: Option<&DocumentKey>,
) -> Result<Option<Hold>, Error> {
    Ok(rows.get(&hold_key(remote, collection, key))?.map(|row| super::decode("hold", &row)).transpose()?)
}

/// The keys of all holds.
#[must_use]
pub fn all_holds(remote: RemoteShard) -> KeyRange {
    KeyRange::prefix(remote.prefix(RowKind::Hold))
}

/// The keys of the holds in collections with later names.
#[must_use]
pub fn holds_after(remote: RemoteShard, collection: &CollectionName) -> KeyRange {
    all_holds(remote)
        .starting_at([&remote.prefix(RowKind::Hold)[..], collection.as_str().as_bytes(), &[1]].concat().into())
}

/// Reads the first holds in a range.
///
/// # Errors
/// When a row cannot be read, or decoded.
pub fn holds(rows: &dyn OrderedStore, range: &KeyRange, most: usize) -> Result<Vec<(HoldKey, Hold)>, Error> {
    let found = rows.scan(range, Limit::rows(most), Direction::Forward)?;
    found.iter().map(|(key, row)| Ok((decode_hold_key(key)?, super::decode("hold", row)?))).collect()
}

fn decode_hold_key(key: &[u8]) -> Result<HoldKey, Unreadable> {
    const PREFIX_BYTES: usize = 1 + size_of::<ClusterId>() + size_of::<ShardId>();
    let decode = || {
        let (collection, document) = str::from_utf8(key.get(PREFIX_BYTES..)?).ok()?.split_once('\0')?;
        let document = (!document.is_empty()).then(|| document.parse()).transpose().ok()?;
        Some((collection.parse().ok()?, document))
    };
    decode().ok_or_else(|| super::malformed("hold", key))
}
