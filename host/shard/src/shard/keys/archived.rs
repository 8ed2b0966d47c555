//! How far the archive has the log of a shard.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::Scn;
use skerry_store::OrderedStore;

use super::{RowKind, Unreadable};

/// The entries of a shard's log that the archive has, without a gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct ArchivedLog {
    /// The archive has every entry after this index. So a base backup is of use only if it contains this entry.
    pub since: u64,
    /// The last entry that the archive has.
    pub index: u64,
    /// The SCN of the shard after that entry.
    pub scn: Scn,
    /// The hash over all these entries.
    pub chain: EntryChain,
    /// The size of all these entries in the archive.
    pub bytes: u64,
}

/// A hash over consecutive log entries: BLAKE3 of the hash before, index, SCN, previous SCN and record of each entry.
#[derive(Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EntryChain(#[serde(with = "serde_bytes")] [u8; 32]);

impl EntryChain {
    /// The hash after the next entry. `record` is `None` for an entry of Raft itself.
    #[must_use]
    pub fn after(self, index: u64, scn: Scn, previous: Scn, record: Option<&[u8]>) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&self.0);
        for number in [index, scn.bits(), previous.bits()] {
            hasher.update(&number.to_le_bytes());
        }
        if let Some(record) = record {
            hasher.update(&[1]).update(record);
        }
        Self(*hasher.finalize().as_bytes())
    }

    /// The first eight bytes, as the names of segments contain them.
    #[must_use]
    pub fn short(&self) -> u64 {
        let (first, _) = self.0.split_first_chunk().expect("a hash has 32 bytes");
        u64::from_be_bytes(*first)
    }
}

impl std::fmt::Debug for EntryChain {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.short())
    }
}

#[must_use]
pub const fn key() -> Bytes {
    Bytes::from_static(&[RowKind::Archived as u8])
}

#[must_use]
pub fn encode(archived: &ArchivedLog) -> Bytes {
    super::encode(archived)
}

/// Reads how far the archive has the log. `None` as long as nothing is archived on this timeline.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn read<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<Option<ArchivedLog>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&key())?.map(|row| super::decode("archived log", &row)).transpose()?)
}
