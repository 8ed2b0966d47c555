//! The encoding of versions, deltas and saved documents. Each is a CBOR array that starts with 0 and the format.
//! tests/bytes.rs has golden bytes.

use std::collections::BTreeMap;

use automerge::ChangeHash;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteArray, ByteBuf};

use crate::cbor;
use crate::engine::{self, Error};

const RESERVED: u32 = 0;
const FORMAT: u8 = 1;

type Hash = ByteArray<32>;

/// The effective times of changes whose own time was corrected, in milliseconds since 1970.
pub(super) type Corrections = BTreeMap<ChangeHash, i64>;

/// The content of a [`Version`](engine::Version).
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct SeenHeads {
    /// The document's heads, sorted.
    pub(super) heads: Vec<ChangeHash>,
    /// Whether the document is deleted: a delete saw all of these heads.
    pub(super) deleted: bool,
    /// A digest of all corrected times, since they influence which candidate of a conflict wins. `None` if there are
    /// none.
    pub(super) corrections: Option<[u8; 16]>,
}

/// The content of a [`Delta`](engine::Delta).
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Changes {
    /// Uncompressed Automerge change chunks. Each comes after the changes that it builds on.
    pub(super) chunks: Vec<Vec<u8>>,
    /// For each delete, the heads that it saw.
    pub(super) deletes: Vec<Vec<ChangeHash>>,
    /// Corrected times.
    pub(super) corrections: Corrections,
}

/// A whole document, for storage.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Saved {
    /// The document as Automerge saves it.
    pub(super) document: Vec<u8>,
    /// Whether the document is deleted.
    pub(super) deleted: bool,
    /// Corrected times.
    pub(super) corrections: Corrections,
}

#[derive(Serialize, Deserialize)]
struct VersionForm(u32, u8, Vec<Hash>, bool, Option<ByteArray<16>>);

#[derive(Serialize, Deserialize)]
struct DeltaForm(u32, u8, Vec<ByteBuf>, Vec<Vec<Hash>>, Vec<(Hash, i64)>);

#[derive(Serialize, Deserialize)]
struct SavedForm(u32, u8, ByteBuf, bool, Vec<(Hash, i64)>);

impl SeenHeads {
    pub(super) fn encode(&self) -> engine::Version {
        if *self == Self::default() {
            return engine::Version::default();
        }
        let form =
            VersionForm(RESERVED, FORMAT, forms(&self.heads), self.deleted, self.corrections.map(ByteArray::new));
        engine::Version(to_bytes(&form))
    }

    pub(super) fn decode(version: &engine::Version) -> Result<Self, Error> {
        if version.0.is_empty() {
            return Ok(Self::default());
        }
        let VersionForm(reserved, format, heads, deleted, corrections) = from_bytes("a version", &version.0)?;
        expect("a version", reserved, format)?;
        let mut heads = hashes(heads);
        heads.sort_unstable();
        heads.dedup();
        Ok(Self { heads, deleted, corrections: corrections.map(ByteArray::into_array) })
    }
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) fn last(&self) -> Option<ChangeHash> {
        Some(super::chunk::named(self.chunks.last()?).ok()?.hash)
    }

    /// `None` if there are none.
    pub(super) fn into_delta(self) -> Option<engine::Delta> {
        (!self.is_empty()).then(|| self.encode())
    }

    /// Appends later changes to these.
    pub(super) fn add(&mut self, later: Self) {
        self.chunks.extend(later.chunks);
        self.deletes.extend(later.deletes);
        for (hash, time) in later.corrections {
            // The earlier of two corrections counts.
            self.corrections.entry(hash).and_modify(|known| *known = time.min(*known)).or_insert(time);
        }
    }

    pub(super) fn encode(self) -> engine::Delta {
        let chunks = self.chunks.into_iter().map(ByteBuf::from).collect();
        let deletes = self.deletes.iter().map(|heads| forms(heads)).collect();
        engine::Delta(to_bytes(&DeltaForm(RESERVED, FORMAT, chunks, deletes, times(&self.corrections))))
    }

    pub(super) fn decode(delta: &engine::Delta) -> Result<Self, Error> {
        if delta.0.is_empty() {
            return Ok(Self::default());
        }
        let DeltaForm(reserved, format, chunks, deletes, corrections) = from_bytes("a delta", &delta.0)?;
        expect("a delta", reserved, format)?;
        Ok(Self {
            chunks: chunks.into_iter().map(ByteBuf::into_vec).collect(),
            deletes: deletes.into_iter().map(hashes).collect(),
            corrections: from_times(corrections),
        })
    }

    /// The changes of several deltas, in their order.
    pub(super) fn decode_all<'a>(deltas: impl IntoIterator<Item = &'a engine::Delta>) -> Result<Self, Error> {
        let mut all = Self::default();
        for delta in deltas {
            all.add(Self::decode(delta)?);
        }
        Ok(all)
    }
}

impl Saved {
    pub(super) fn encode(self) -> Bytes {
        let document = ByteBuf::from(self.document);
        to_bytes(&SavedForm(RESERVED, FORMAT, document, self.deleted, times(&self.corrections)))
    }

    pub(super) fn decode(bytes: &Bytes) -> Result<Self, Error> {
        let SavedForm(reserved, format, document, deleted, corrections) = from_bytes("a saved document", bytes)?;
        expect("a saved document", reserved, format)?;
        Ok(Self { document: document.into_vec(), deleted, corrections: from_times(corrections) })
    }
}

/// A digest of corrected times; `None` if there are none.
pub(super) fn digest(corrections: &Corrections) -> Option<[u8; 16]> {
    if corrections.is_empty() {
        return None;
    }
    let mut hasher = blake3::Hasher::new();
    for (hash, time) in corrections {
        hasher.update(&hash.0).update(&time.to_le_bytes());
    }
    let mut digest = [0; 16];
    hasher.finalize_xof().fill(&mut digest);
    Some(digest)
}

fn forms(hashes: &[ChangeHash]) -> Vec<Hash> {
    hashes.iter().map(|hash| ByteArray::new(hash.0)).collect()
}

fn hashes(forms: Vec<Hash>) -> Vec<ChangeHash> {
    forms.into_iter().map(|hash| ChangeHash(hash.into_array())).collect()
}

fn times(corrections: &Corrections) -> Vec<(Hash, i64)> {
    corrections.iter().map(|(hash, time)| (ByteArray::new(hash.0), *time)).collect()
}

fn from_times(times: Vec<(Hash, i64)>) -> Corrections {
    times.into_iter().map(|(hash, time)| (ChangeHash(hash.into_array()), time)).collect()
}

fn to_bytes<T: Serialize>(form: &T) -> Bytes {
    cbor::encode(form).into()
}

fn from_bytes<T: DeserializeOwned>(what: &'static str, bytes: &[u8]) -> Result<T, Error> {
    let mut rest = bytes;
    let form = cbor::take(&mut rest).map_err(|error| Error::Malformed { what, reason: error.to_string() })?;
    if rest.is_empty() {
        Ok(form)
    } else {
        Err(Error::Malformed { what, reason: "there are more bytes after its end".to_owned() })
    }
}

fn expect(what: &'static str, reserved: u32, format: u8) -> Result<(), Error> {
    if (reserved, format) == (RESERVED, FORMAT) {
        return Ok(());
    }
    let reason = format!("it begins with {reserved} and {format}; this version reads {RESERVED} and {FORMAT}");
    Err(Error::Malformed { what, reason })
}
