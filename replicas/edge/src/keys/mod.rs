//! The rows of an edge's database, one file for each kind. The first byte of a key is the row's kind. Numbers in keys
//! are big-endian, so that they sort. The key of a document's history contains its epoch. A value is a format byte
//! followed by CBOR, or by plain bytes if the row is a blob.

pub(crate) mod accepted;
pub(crate) mod catalog;
pub(crate) mod cursor;
pub(crate) mod deltas;
pub(crate) mod head;
pub(crate) mod heard;
pub(crate) mod history;
pub(crate) mod identity;
pub(crate) mod kept;
pub(crate) mod outbox;
pub(crate) mod plugin;
pub(crate) mod provisional;
pub(crate) mod stranded;
pub(crate) mod subscription;
pub(crate) mod tally;
pub(crate) mod time;
pub(crate) mod withheld;

use std::borrow::Borrow;
use std::marker::PhantomData;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use skerry_model::{CollectionId, DocumentKey, Epoch, PluginDigest, ShardId};
use skerry_store::{KeyRange, value};

/// A stored row cannot be read: the database is damaged, or another version has written the row.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("a stored row of kind {row} cannot be read: {reason}")]
pub struct Error {
    row: &'static str,
    reason: String,
}

/// The first byte of a key. Edges in the field have stored these values, so they never change.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
enum RowKind {
    Identity = 0x01,
    Time = 0x02,
    Catalog = 0x03,
    Tally = 0x04,
    Subscription = 0x05,
    Plugin = 0x10,
    Cursor = 0x20,
    Heard = 0x21,
    Joining = 0x22,
    Head = 0x30,
    History = 0x31,
    Provisional = 0x32,
    Deltas = 0x33,
    Withheld = 0x34,
    Outbox = 0x40,
    Accepted = 0x41,
    Stranded = 0x42,
    Kept = 0x43,
}

/// The first byte of every value.
const FORMAT: u8 = 1;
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
    /// For errors.
    name: &'static str,
    types: PhantomData<fn(K) -> V>,
}

impl<K: KeyPart, V: Serialize + DeserializeOwned> Rows<K, V> {
    const fn new(kind: RowKind, name: &'static str) -> Self {
        Self { kind, name, types: PhantomData }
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
        let mut key = vec![self.kind as u8];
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

    #[expect(clippy::unused_self, reason = "the rows say which type the value has")]
    pub(crate) fn encode(&self, value: &V) -> Bytes {
        value::encode(FORMAT, value, USUAL_ROW_BYTES)
    }

    pub(crate) fn decode(&self, stored: &Bytes) -> Result<V, Error> {
        value::decode(FORMAT, stored).map_err(|error| self.error(error.to_string()))
    }

    fn error(&self, reason: String) -> Error {
        Error { row: self.name, reason }
    }
}

/// Replaces the collection in a key that begins with a [`DocumentId`] or a [`DocumentEpoch`].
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

#[cfg(test)]
mod testing {
    use skerry_model::{Incarnation, Nonce};

    use super::outbox::{Operation, OutboxEntry};
    use super::*;

    pub(crate) fn entry() -> OutboxEntry {
        OutboxEntry::new(incarnation(), "frame".into(), Operation::Delete)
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

    const WORDS: Rows<(), String> = Rows::new(RowKind::Time, "word");

    #[test]
    fn damaged_rows_are_refused() {
        let value = WORDS.encode(&"tide".to_owned());
        assert_eq!(WORDS.decode(&value).unwrap(), "tide");
        let longer = Bytes::from([&*value, &[0]].concat());
        let error = WORDS.decode(&longer).unwrap_err().to_string();
        assert_eq!(error, "a stored row of kind word cannot be read: 1 bytes follow the value");
        assert!(WORDS.decode(&Bytes::new()).is_err());
    }

    #[test]
    fn keys_of_another_kind_are_refused() {
        let key = head::ROWS.key(testing::place());
        assert_eq!(head::ROWS.decode_key(&key).unwrap(), testing::place());
        assert!(provisional::ROWS.decode_key(&key).is_err());
        assert!(outbox::ROWS.decode_key(&outbox::ROWS.prefix(&ShardId::new(1))).is_err());
        assert!(outbox::ROWS.decode_key(&[&*outbox::ROWS.key(testing::slot()), &[0]].concat()).is_err());
    }
}
