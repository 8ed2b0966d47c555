//! The rows of an edge's database, one file for each kind. The first byte of a key is the row's kind. Numbers in keys
//! are big-endian, so that they sort. The key of a document's history contains its epoch. A value is a format byte
//! followed by an [`Encoding`], or by plain bytes if the row is a blob.

pub(crate) mod attachment;
pub(crate) mod catalog;
pub(crate) mod change;
pub(crate) mod change_log;
pub(crate) mod copies;
pub(crate) mod cursor;
pub(crate) mod deltas;
pub(crate) mod departed;
pub(crate) mod document;
pub(crate) mod erased;
pub(crate) mod head;
pub(crate) mod heard;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod index;
pub(crate) mod kept;
pub(crate) mod legacy;
pub(crate) mod offer;
pub(crate) mod outbox;
pub(crate) mod pending;
pub(crate) mod plugin;
pub(crate) mod provisional;
pub(crate) mod recreation;
pub(crate) mod response;
pub(crate) mod stranded;
pub(crate) mod subscription;
pub(crate) mod tally;
pub(crate) mod time;
pub(crate) mod tombstone;
pub(crate) mod transaction;
pub(crate) mod unsettled;
pub(crate) mod withheld;

use std::borrow::Borrow;
use std::convert::Infallible;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use skerry_model::{CollectionId, DocumentKey, Epoch, Nonce, PluginDigest, ShardId};
use skerry_store::{KeyRange, value};

/// A stored row cannot be read: the database is damaged, or another version has written the row.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a stored row of kind {row} cannot be read: {reason}")]
pub struct Error {
    row: &'static str,
    reason: String,
}

/// The first byte of a key. Edges in the field have stored these values, so they never change. [`copies`] says which kinds hold the
/// content of documents.
#[derive(Debug, Clone, Copy)]
#[cfg_attr(test, derive(strum::FromRepr))]
#[repr(u8)]
enum RowKind {
    Identity = 0x01,
    Time = 0x02,
    Catalog = 0x03,
    Tally = 0x04,
    Subscription = 0x05,
    Rules = 0x06,
    Nodes = 0x07,
    Plugin = 0x10,
    Cursor = 0x20,
    Heard = 0x21,
    Joining = 0x22,
    LegacyHead = 0x30,
    History = 0x31,
    LegacyProvisional = 0x32,
    Deltas = 0x33,
    Withheld = 0x34,
    Document = 0x35,
    Unsettled = 0x36,
    Tombstone = 0x37,
    Recreation = 0x38,
    Erased = 0x39,
    Departed = 0x3a,
    LegacyWaiting = 0x40,
    LegacyAccepted = 0x41,
    Stranded = 0x42,
    LegacyKept = 0x43,
    Change = 0x44,
    Pending = 0x45,
    Kept = 0x46,
    Transaction = 0x47,
    Response = 0x48,
    ResponseAge = 0x49,
    Offer = 0x4a,
    ResponseView = 0x4b,
    Indexes = 0x50,
    IndexEntry = 0x51,
    ChangeLog = 0x52,
    Attachment = 0x60,
    CopyRequest = 0x61,
}

#[derive(Clone, Copy)]
enum Encoding {
    /// With field names, so that a field with a default can be added.
    Cbor,
    /// The same, but the first byte is [`FOLDER_FORMAT`] or an earlier one.
    CborWithFolderFormat,
    /// Postcard, for the rows that exist in large numbers. It has no field names, so a new field needs a new format.
    Compact,
}

/// The first byte of a value in CBOR, and of a blob.
const FORMAT: u8 = 1;
/// The first byte of a compact value.
const COMPACT_FORMAT: u8 = 2;
/// The first byte of the identity. Every release reads that row first, and refuses a format that it does not know.
const FOLDER_FORMAT: u8 = 3;
/// The initial size of the buffer for a key.
const USUAL_KEY_BYTES: usize = 32;
/// The initial size of the buffer for encoding a value. Most values fit.
const USUAL_ROW_BYTES: usize = 1 << 10;

/// A document. It has the id of its collection and not the name, because a later collection may have the same name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct DocumentId {
    pub(crate) collection: CollectionId,
    pub(crate) key: DocumentKey,
}

/// The place of a change in the order in which this edge wrote its changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OutboxSlot {
    pub(crate) shard: ShardId,
    /// Counts the changes of all shards, so it is unique.
    pub(crate) position: u64,
}

/// 64 consecutive slots of a shard, named by the first one. A set of its slots is one `u64`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SlotPage(OutboxSlot);

impl OutboxSlot {
    pub(crate) fn page(self) -> SlotPage {
        SlotPage(Self { position: self.position - self.position % u64::from(u64::BITS), ..self })
    }

    pub(crate) fn bit(self) -> u64 {
        1 << (self.position % u64::from(u64::BITS))
    }
}

impl SlotPage {
    pub(crate) fn slots(self, bits: u64) -> impl Iterator<Item = OutboxSlot> {
        let offsets = (bits.trailing_zeros()..u64::BITS).filter(move |offset| bits & (1 << offset) != 0);
        offsets.map(move |offset| OutboxSlot { position: self.0.position + u64::from(offset), ..self.0 })
    }
}

impl DocumentId {
    pub(crate) fn at_epoch(&self, epoch: Epoch) -> DocumentEpoch {
        DocumentEpoch { collection: self.collection, epoch, key: self.key.clone() }
    }
}

/// A document together with its epoch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct DocumentEpoch {
    collection: CollectionId,
    epoch: Epoch,
    key: DocumentKey,
}

/// A part of a key, in bytes that sort like the value.
pub(crate) trait KeyPart: Sized {
    fn write(&self, key: &mut Vec<u8>);

    /// Takes the part from the beginning of `rest`.
    fn read(rest: &mut &[u8]) -> Result<Self, String>;
}

/// All rows of one kind: `K` is the rest of the key behind the kind's byte, `V` is the value.
pub(crate) struct Rows<K, V> {
    kind: RowKind,
    /// For messages.
    pub(crate) name: &'static str,
    encoding: Encoding,
    types: PhantomData<fn(K) -> V>,
}

impl<K: KeyPart, V: Serialize + DeserializeOwned> Rows<K, V> {
    const fn new(kind: RowKind, name: &'static str) -> Self {
        Self { kind, name, encoding: Encoding::Cbor, types: PhantomData }
    }

    const fn compact(kind: RowKind, name: &'static str) -> Self {
        Self { kind, name, encoding: Encoding::Compact, types: PhantomData }
    }

    pub(crate) fn all(&self) -> KeyRange {
        self.within(&())
    }

    /// The rows whose keys start with this part.
    pub(crate) fn within(&self, part: &impl KeyPart) -> KeyRange {
        KeyRange::prefix(self.prefix(part))
    }

    /// The beginning of all keys that start with this part.
    pub(crate) fn prefix(&self, part: &impl KeyPart) -> Bytes {
        let mut key = Vec::with_capacity(USUAL_KEY_BYTES);
        key.push(self.kind as u8);
        part.write(&mut key);
        key.into()
    }

    pub(crate) fn key(&self, key: impl Borrow<K>) -> Bytes {
        self.prefix(key.borrow())
    }

    pub(crate) fn decode_key(&self, key: &[u8]) -> Result<K, Error> {
        let mut rest = match key.split_first() {
            Some((&kind, rest)) if kind == self.kind as u8 => rest,
            _ => return Err(self.error(format!("its key {} is of another kind", hex::encode(key)))),
        };
        let decoded = K::read(&mut rest).map_err(|reason| self.error(reason))?;
        if rest.is_empty() { Ok(decoded) } else { Err(self.error("its key is too long".to_owned())) }
    }

    pub(crate) fn encode(&self, value: &V) -> Bytes {
        match self.encoding {
            Encoding::Cbor => value::encode(FORMAT, value, USUAL_ROW_BYTES),
            Encoding::CborWithFolderFormat => value::encode(FOLDER_FORMAT, value, USUAL_ROW_BYTES),
            Encoding::Compact => encode_compact(value).expect("rows have only lists of known length"),
        }
    }

    pub(crate) fn decode(&self, stored: &Bytes) -> Result<V, Error> {
        let format = match self.encoding {
            Encoding::Cbor => FORMAT,
            Encoding::CborWithFolderFormat => stored.first().map_or(FORMAT, |found| FOLDER_FORMAT.min(*found)),
            Encoding::Compact => return decode_compact(stored).map_err(|reason| self.error(reason)),
        };
        value::decode(format, stored).map_err(|error| self.error(error.to_string()))
    }

    fn error(&self, reason: String) -> Error {
        Error { row: self.name, reason }
    }
}

/// Measures the value first. The database holds the buffer for a while, so it must have no unused memory.
fn encode_compact(value: &impl Serialize) -> Result<Bytes, postcard::SerializerError<Infallible, Infallible>> {
    let row = (COMPACT_FORMAT, value);
    let mut buffer = Vec::with_capacity(postcard::serialized_size(&row)?);
    postcard::to_extend(&row, &mut buffer)?;
    Ok(buffer.into())
}

fn decode_compact<V: DeserializeOwned>(stored: &[u8]) -> Result<V, String> {
    match take_compact(strip_compact_format(stored)?)? {
        (value, []) => Ok(value),
        (_, rest) => Err(value::Error::Trailing { bytes: rest.len() }.to_string()),
    }
}

fn strip_compact_format(stored: &[u8]) -> Result<&[u8], String> {
    value::strip_format(COMPACT_FORMAT, stored).map_err(|error| error.to_string())
}

/// Also returns the bytes behind the value.
fn take_compact<'r, V: Deserialize<'r>>(encoded: &'r [u8]) -> Result<(V, &'r [u8]), String> {
    postcard::take_from_bytes(encoded).map_err(|error| format!("it cannot be decoded: {error:?}"))
}

/// Replaces the collection in a key that begins with one.
pub(crate) fn in_other_collection(key: &[u8], other: impl Fn(CollectionId) -> CollectionId) -> Result<Bytes, Error> {
    let (kind, mut rest) = key.split_at(key.len().min(1));
    let collection = CollectionId::read(&mut rest).map_err(|reason| Error { row: "document", reason })?;
    let mut replaced = kind.to_vec();
    other(collection).write(&mut replaced);
    replaced.extend_from_slice(rest);
    Ok(replaced.into())
}

fn number<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], String> {
    let (number, left) = rest.split_first_chunk::<N>().ok_or("its key is too short")?;
    *rest = left;
    Ok(*number)
}

/// The only row of its kind has no further part.
impl KeyPart for () {
    fn write(&self, _: &mut Vec<u8>) {}

    fn read(_: &mut &[u8]) -> Result<Self, String> {
        Ok(())
    }
}

impl KeyPart for u64 {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.to_be_bytes());
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        number(rest).map(Self::from_be_bytes)
    }
}

impl KeyPart for ShardId {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.get().to_be_bytes());
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        number(rest).map(|number| Self::new(u16::from_be_bytes(number)))
    }
}

impl KeyPart for CollectionId {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(&self.get().to_be_bytes());
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        number(rest).map(|number| Self::new(u32::from_be_bytes(number)))
    }
}

/// The rest of the key.
impl KeyPart for DocumentKey {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self.as_str().as_bytes());
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        let text = std::str::from_utf8(std::mem::take(rest)).map_err(|error| error.to_string())?;
        Self::new(text).map_err(|error| error.to_string())
    }
}

impl KeyPart for PluginDigest {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self.as_bytes());
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        number(rest).map(Self::from_bytes)
    }
}

impl KeyPart for Nonce {
    fn write(&self, key: &mut Vec<u8>) {
        key.extend_from_slice(self.as_bytes());
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        number(rest).map(Self::from_bytes)
    }
}

impl<A: KeyPart, B: KeyPart> KeyPart for (A, B) {
    fn write(&self, key: &mut Vec<u8>) {
        self.0.write(key);
        self.1.write(key);
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        Ok((A::read(rest)?, B::read(rest)?))
    }
}

impl KeyPart for DocumentId {
    fn write(&self, key: &mut Vec<u8>) {
        self.collection.write(key);
        self.key.write(key);
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        Ok(Self { collection: CollectionId::read(rest)?, key: DocumentKey::read(rest)? })
    }
}

impl KeyPart for DocumentEpoch {
    fn write(&self, key: &mut Vec<u8>) {
        self.collection.write(key);
        key.extend_from_slice(&self.epoch.get().to_be_bytes());
        self.key.write(key);
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        let collection = CollectionId::read(rest)?;
        let epoch = Epoch::new(u32::from_be_bytes(number(rest)?));
        Ok(Self { collection, epoch, key: DocumentKey::read(rest)? })
    }
}

impl KeyPart for OutboxSlot {
    fn write(&self, key: &mut Vec<u8>) {
        self.shard.write(key);
        self.position.write(key);
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        Ok(Self { shard: ShardId::read(rest)?, position: u64::read(rest)? })
    }
}

impl KeyPart for SlotPage {
    fn write(&self, key: &mut Vec<u8>) {
        self.0.write(key);
    }

    fn read(rest: &mut &[u8]) -> Result<Self, String> {
        OutboxSlot::read(rest).map(OutboxSlot::page)
    }
}

#[cfg(test)]
pub(crate) mod testing {
    use skerry_model::document::View;
    use skerry_model::engine::Version;
    use skerry_model::{Incarnation, Ordinal, Scn, VersionId};

    use super::head::Head;
    use super::outbox::{Operation, OutboxEntry};
    use super::provisional::Provisional;
    use super::*;

    pub(crate) fn entry() -> OutboxEntry {
        OutboxEntry::new(incarnation(), "frame".into(), Operation::Delete)
    }

    pub(crate) fn head() -> Head {
        Head {
            epoch: Epoch::new(0),
            version: VersionId { scn: Scn::from_bits(77), ordinal: Ordinal { index: 3, position: 1 } },
            view: Some(View::from_canonical(r#"{"a":1}"#.into())),
            plugin: Some(PluginDigest::from_bytes([0xab; 32])),
            conflicts: skerry_model::policy::ConflictCount(1),
            fallback: None,
            seen: Some(Version("seen".into())),
        }
    }

    pub(crate) fn provisional() -> Provisional {
        Provisional {
            base: Some(VersionId::ZERO),
            view: Some(View::from_canonical(r#"{"a":1}"#.into())),
            plugin: None,
            conflicts: skerry_model::policy::ConflictCount(0),
            fallback: None,
            seen: Version("seen".into()),
            unsettled: false,
        }
    }

    pub(crate) fn place() -> DocumentId {
        DocumentId { collection: CollectionId::new(7), key: "ü".parse().unwrap() }
    }

    pub(crate) fn slot() -> OutboxSlot {
        OutboxSlot { shard: ShardId::new(2), position: 258 }
    }

    pub(crate) fn incarnation() -> Incarnation {
        Incarnation { number: 3, nonce: Nonce::from_bytes([9; 16]) }
    }

    /// Edges in the field have stored rows with these bytes, so the encoding must never change.
    #[track_caller]
    pub(crate) fn check_golden(bytes: &Bytes, expected: &str) {
        assert_eq!(hex::encode(bytes), expected);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_rows_are_refused() {
        for words in [Rows::<(), String>::new(RowKind::Time, "word"), Rows::compact(RowKind::Time, "word")] {
            let value = words.encode(&"tide".to_owned());
            assert_eq!(words.decode(&value).unwrap(), "tide");
            let longer = Bytes::from([&*value, &[0]].concat());
            let error = words.decode(&longer).unwrap_err().to_string();
            assert_eq!(error, "a stored row of kind word cannot be read: 1 bytes follow the value");
            assert!(words.decode(&Bytes::new()).is_err());
            assert!(words.decode(&value.slice(..3)).is_err());
        }
    }

    #[test]
    fn keys_of_another_kind_are_refused() {
        let key = withheld::ROWS.key(testing::place());
        assert_eq!(withheld::ROWS.decode_key(&key).unwrap(), testing::place());
        assert!(unsettled::ROWS.decode_key(&key).is_err());
        assert!(change::ROWS.decode_key(&change::ROWS.prefix(&ShardId::new(1))).is_err());
        assert!(change::ROWS.decode_key(&[&*change::ROWS.key(testing::slot()), &[0]].concat()).is_err());
    }
}
