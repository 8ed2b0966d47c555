//! A type of its own for each kind of id. Names and keys are checked when they are created, so a value of such a type
//! is always valid.

use std::fmt;
use std::hash::Hasher;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use siphasher::sip::SipHasher24;

use crate::limits;

/// Why a name, key or id was rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The value is empty or too long.
    #[error("{field} is {length} {unit} long, the limit is 1 to {max}")]
    Length {
        /// The name of the value, such as `key`.
        field: &'static str,
        /// The length of the value.
        length: usize,
        /// The largest length allowed.
        max: usize,
        /// The unit of the length: bytes or characters.
        unit: &'static str,
    },
    /// The value contains a character that is not allowed.
    #[error("{field} has the character {found:?}, allowed are {allowed}")]
    Character {
        /// The name of the value, such as `key`.
        field: &'static str,
        /// The first character that is not allowed.
        found: char,
        /// The allowed characters.
        allowed: &'static str,
    },
    /// The key is `.` or `..`. Clients remove these from the path of a URL, even when they are escaped (WHATWG URL
    /// Standard).
    #[error("the key {found:?} cannot be written in a URL: choose another")]
    NotInUrls {
        /// The rejected key.
        found: String,
    },
    /// The value is not hexadecimal, or has the wrong number of digits.
    #[error("{field} must be {digits} hexadecimal digits")]
    Hex {
        /// The name of the value, such as `key`.
        field: &'static str,
        /// The required number of digits.
        digits: usize,
    },
    /// The value does not have the required form.
    #[error("{field} {found:?} is not of the form {form}")]
    Form {
        /// The name of the value, such as `key`.
        field: &'static str,
        /// The value, shortened.
        found: String,
        /// The required form.
        form: &'static str,
    },
}

/// A shard has used its last SCN and must reject all further writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the shard's system change number has reached 2^64 - 1: the shard accepts no more writes")]
pub struct ScnExhausted;

/// System change number: milliseconds since 1970 in the high 48 bits, a counter in the low 16. Strictly increasing
/// within a shard.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Scn(u64);

impl Scn {
    /// The SCN before all others.
    pub const ZERO: Self = Self(0);

    /// The SCN with these 64 bits.
    #[must_use]
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The first SCN of a millisecond. A time that needs more than 48 bits gives the first SCN of the last millisecond.
    #[must_use]
    pub const fn at_millis(millis: u64) -> Self {
        const LAST_MILLISECOND: u64 = (1 << 48) - 1;
        Self((if millis > LAST_MILLISECOND { LAST_MILLISECOND } else { millis }) << 16)
    }

    /// The last SCN of a millisecond.
    #[must_use]
    pub const fn end_of_millis(millis: u64) -> Self {
        Self(Self::at_millis(millis).0 | 0xffff)
    }

    /// The SCN as a number of 64 bits.
    #[must_use]
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// The SCN's time, in milliseconds since 1970.
    #[must_use]
    pub const fn millis(self) -> u64 {
        self.0 >> 16
    }

    /// [`Self::millis`] in the type of other times. It has only 48 bits.
    #[doc(hidden)]
    #[must_use]
    pub const fn time_ms(self) -> i64 {
        self.millis().cast_signed()
    }

    /// The SCN after `last`: max(proposed, last + 1).
    ///
    /// # Errors
    /// [`ScnExhausted`] when `last` is 2^64 - 1.
    pub fn assign(last: Self, proposed: Self) -> Result<Self, ScnExhausted> {
        let next = last.0.checked_add(1).ok_or(ScnExhausted)?;
        Ok(Self(next.max(proposed.0)))
    }
}

impl fmt::Display for Scn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl FromStr for Scn {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let form = || Error::Form { field: "scn", found: shorten(text), form: "a whole number below 2^64" };
        text.parse().map(Self).map_err(|_| form())
    }
}

macro_rules! number_id {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
        #[serde(transparent)]
        pub struct $name($inner);

        impl $name {
            /// The id with this number.
            #[must_use]
            pub const fn new(number: $inner) -> Self {
                Self(number)
            }

            /// The id as a number.
            #[must_use]
            pub const fn get(self) -> $inner {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

number_id! {
    /// A shard. Each shard is one Raft group; [`shard_of`] says to which one a document belongs.
    ShardId(u16)
}
number_id! {
    /// A Raft term.
    Term(u64)
}
number_id! {
    /// A core node. The id of a removed node is never given to another node.
    NodeId(u64)
}
number_id! {
    /// A collection. A collection that is deleted and created again under the same name gets a new id.
    CollectionId(u32)
}
number_id! {
    /// How often a document has begun a new history. When a document's history has become much longer than its content,
    /// the core replaces it with a short one that has the same content. Changes of two epochs cannot be merged.
    Epoch(u32)
}

impl Epoch {
    /// The last epoch: the document is deleted, has no history, and takes no write again. A core node uses the two higher
    /// numbers in the keys of other rows.
    pub const ERASED: Self = Self(u32::MAX - 2);

    /// The epoch after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

number_id! {
    /// A version of the catalog: the number of steps that have been applied to it.
    CatalogVersion(u64)
}

impl CatalogVersion {
    /// The version after this one.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The place of a version in its shard's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Ordinal {
    /// Index of the record in the shard's log.
    pub index: u64,
    /// Position of the version within that record.
    pub position: u32,
}

/// The id of a version of a document. Versions of a shard are ordered by commit SCN, then by their place in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct VersionId {
    /// The commit SCN.
    pub scn: Scn,
    /// The place in the log.
    pub ordinal: Ordinal,
}

impl VersionId {
    /// The id before all versions.
    pub const ZERO: Self = Self { scn: Scn::ZERO, ordinal: Ordinal { index: 0, position: 0 } };

    /// The highest id that a version with this SCN can have.
    #[must_use]
    pub const fn last_of(scn: Scn) -> Self {
        Self { scn, ordinal: Ordinal { index: u64::MAX, position: u32::MAX } }
    }
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.scn, self.ordinal.index, self.ordinal.position)
    }
}

impl FromStr for VersionId {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let form = || Error::Form { field: "version", found: shorten(text), form: "SCN.INDEX.POSITION" };
        let mut parts = text.split('.');
        let mut next = || parts.next().ok_or_else(form);
        let scn = next()?.parse()?;
        let index = next()?.parse().map_err(|_| form())?;
        let position = next()?.parse().map_err(|_| form())?;
        if parts.next().is_some() {
            return Err(form());
        }
        Ok(Self { scn, ordinal: Ordinal { index, position } })
    }
}

macro_rules! bytes_id {
    ($(#[$doc:meta])* $name:ident[$size:literal], $field:literal) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, JsonSchema)]
        #[schemars(extend("pattern" = format!("^[0-9a-fA-F]{{{}}}$", 2 * $size)))]
        pub struct $name(#[schemars(with = "String")] [u8; $size]);

        impl $name {
            /// The id with these bytes.
            #[must_use]
            pub const fn from_bytes(bytes: [u8; $size]) -> Self {
                Self(bytes)
            }

            /// The id as bytes.
            #[must_use]
            pub const fn as_bytes(&self) -> &[u8; $size] {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                // A precision shortens it: {:.12} prints the first 12 digits.
                let mut digits = [0; 2 * $size];
                hex::encode_to_slice(self.0, &mut digits).map_err(|_| fmt::Error)?;
                f.pad(str::from_utf8(&digits).map_err(|_| fmt::Error)?)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({})", stringify!($name), hex::encode(self.0))
            }
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self, Error> {
                let mut bytes = [0; $size];
                hex::decode_to_slice(text, &mut bytes)
                    .map_err(|_| Error::Hex { field: $field, digits: 2 * $size })?;
                Ok(Self(bytes))
            }
        }

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                if serializer.is_human_readable() {
                    serializer.collect_str(self)
                } else {
                    serializer.serialize_bytes(&self.0)
                }
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                if deserializer.is_human_readable() {
                    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
                } else {
                    serde_bytes::ByteArray::<$size>::deserialize(deserializer).map(|bytes| Self(bytes.into_array()))
                }
            }
        }
    };
}

bytes_id! {
    /// A random id for one history of a cluster. Creating a cluster starts a timeline, and each restore starts a new
    /// one. Cursors, ETags and acknowledgements are valid in one timeline only.
    Timeline[16], "timeline"
}
bytes_id! {
    /// The random id of a cluster, chosen when it is created.
    ClusterId[16], "cluster id"
}
bytes_id! {
    /// The BLAKE3 hash of a plugin's component. It identifies one version of the plugin.
    PluginDigest[32], "plugin digest"
}
bytes_id! {
    /// The public key with which others check the signatures of an edge (Ed25519, RFC 8032).
    PublicKey[32], "public key"
}
bytes_id! {
    /// The random half of an [`Incarnation`]. Two incarnations with the same number and different nonces are a fork:
    /// two copies of one folder have both been in use.
    Nonce[16], "nonce"
}

impl PluginDigest {
    /// The digest of a component's bytes.
    #[must_use]
    pub fn of(component: &[u8]) -> Self {
        Self(*blake3::hash(component).as_bytes())
    }
}

/// One series of sequence numbers of a replica, which starts at 1. A replica starts a new incarnation when its next
/// number may already be in use for another change, for example after its folder was restored from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Incarnation {
    /// 1 for the replica's first incarnation, and higher for each later one.
    pub number: u32,
    /// Distinguishes two copies of one folder that start an incarnation with the same number.
    pub nonce: Nonce,
}

impl Incarnation {
    /// The first 16 bytes of every Automerge actor that the replica uses in this incarnation: BLAKE3(replica,
    /// incarnation)[..16].
    #[must_use]
    pub fn actor(&self, replica: &Writer) -> [u8; 16] {
        let mut hasher = blake3::Hasher::new();
        hash_field(&mut hasher, replica.as_str().as_bytes());
        hasher.update(&self.number.to_le_bytes());
        hasher.update(self.nonce.as_bytes());
        let mut actor = [0; 16];
        hasher.finalize_xof().fill(&mut actor);
        actor
    }
}

/// Random bytes with which a node or an edge proves its identity. They are never logged: `Debug` does not show them.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Secret(Nonce);

impl Secret {
    /// The secret with these random bytes.
    #[must_use]
    pub const fn new(random: Nonce) -> Self {
        Self(random)
    }

    /// A proof that the caller knows the secret: the BLAKE3 hash of `data`, keyed with the secret. Each use must have
    /// its own `purpose`, so that a proof for one use is not valid for another. The parts of `data` must have fixed
    /// lengths, since the hash does not separate them.
    #[must_use]
    pub fn prove(&self, purpose: &'static str, data: &[&[u8]]) -> Nonce {
        let mut hasher = blake3::Hasher::new_keyed(&blake3::derive_key(purpose, self.0.as_bytes()));
        for part in data {
            hasher.update(part);
        }
        let mut proof = [0; 16];
        hasher.finalize_xof().fill(&mut proof);
        Nonce::from_bytes(proof)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Hashes the length of a field, then the field. Without the lengths, two different lists of fields could have the same
/// hash.
pub fn hash_field(hasher: &mut blake3::Hasher, field: &[u8]) {
    hasher.update(&(field.len() as u64).to_le_bytes());
    hasher.update(field);
}

macro_rules! text_id {
    ($(#[$doc:meta])* $name:ident, $pattern:expr, $check:expr) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema)]
        #[serde(try_from = "String", into = "String")]
        #[schemars(extend("pattern" = $pattern))]
        pub struct $name(String);

        impl $name {
            /// Checks the text and creates the id.
            ///
            /// # Errors
            /// [`Error`] when the text is empty, too long or not allowed.
            pub fn new(text: impl Into<String>) -> Result<Self, Error> {
                let text = text.into();
                let check: fn(&str) -> Result<(), Error> = $check;
                check(&text)?;
                Ok(Self(text))
            }

            /// The id as text.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl FromStr for $name {
            type Err = Error;

            fn from_str(text: &str) -> Result<Self, Error> {
                Self::new(text)
            }
        }

        impl TryFrom<String> for $name {
            type Error = Error;

            fn try_from(text: String) -> Result<Self, Error> {
                Self::new(text)
            }
        }

        impl From<$name> for String {
            fn from(id: $name) -> Self {
                id.0
            }
        }
    };
}

/// The form of a name, for JSON Schema.
const NAME: &str = "^[a-z0-9][a-z0-9._-]{0,63}$";

text_id! {
    /// A collection's name.
    CollectionName, NAME, |text| check_name("collection", text, limits::NAME_CHARS_MAX)
}
text_id! {
    /// The name of an index within its collection.
    IndexName, NAME, |text| check_name("index", text, limits::NAME_CHARS_MAX)
}
text_id! {
    /// A plugin's name.
    PluginName, NAME, |text| check_name("plugin", text, limits::NAME_CHARS_MAX)
}
text_id! {
    /// The name of a restore point. It begins with a letter, so that no number or time is one, and is not `end`.
    RestorePointName, "^[a-z][a-z0-9._-]{0,63}$", check_point
}
text_id! {
    /// The name of a token, for people.
    TokenName, NAME, |text| check_name("token", text, limits::NAME_CHARS_MAX)
}
text_id! {
    /// The name of the replica that made a change. The whole core cluster counts as one replica, [`Origin::core`].
    Origin, NAME, |text| check_name("replica", text, limits::ORIGIN_CHARS_MAX)
}
text_id! {
    /// A document's key within its collection: 1 to 512 bytes of UTF-8, but not `.` or `..`.
    DocumentKey, r"^[\s\S]{1,512}$", check_key
}
text_id! {
    /// A replica, named in a way that is unique among all clusters: `shop-1@2f6bd1c0`. Behind the name is the place where
    /// the name is unique. So two clusters that each have an edge `shop-1` can be linked, and no state takes the two for
    /// one. A name alone is valid too.
    Writer, "^[a-z0-9._-]+(@[a-z0-9._-]+)?$", check_writer
}

impl From<Origin> for Writer {
    fn from(name: Origin) -> Self {
        Self(name.0)
    }
}

impl Writer {
    /// An edge of a cluster.
    #[must_use]
    pub fn edge(name: &Origin, cluster: ClusterId) -> Self {
        Self(format!("{name}@{cluster:.8}"))
    }

    /// The core of a cluster. It is another writer on each timeline, because a restored core may count again what others
    /// have heard already.
    #[must_use]
    pub fn core(cluster: ClusterId, timeline: Timeline) -> Self {
        Self(format!("{}@{cluster:.8}.{timeline:.8}", Origin::core()))
    }

    /// The name that people read.
    #[must_use]
    pub fn name(&self) -> Origin {
        Origin(self.0.split('@').next().unwrap_or_default().to_owned())
    }
}

const TRANSIENT_PREFIX: &str = "web-";
const TRANSIENT_DIGITS: usize = 24;

impl Origin {
    /// The core cluster.
    #[must_use]
    pub fn core() -> Self {
        Self("core".to_owned())
    }

    /// The name of a *transient* edge: one of many that come and go, such as the database of a browser.
    #[must_use]
    pub fn transient(random: Nonce) -> Self {
        Self(format!("{TRANSIENT_PREFIX}{random:.TRANSIENT_DIGITS$}"))
    }

    /// Whether this is a name of [`Self::transient`], or that of its copy. Nobody expects such an edge to return.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        let digits = self.0.strip_prefix(TRANSIENT_PREFIX).and_then(|rest| rest.split('.').next());
        digits.is_some_and(|digits| digits.len() == TRANSIENT_DIGITS && digits.bytes().all(|it| it.is_ascii_hexdigit()))
    }

    /// This name without the dot and the four hexadecimal digits that the copy of an edge adds. `None` if it has none.
    #[must_use]
    pub fn copied_from(&self) -> Option<Self> {
        let (base, digits) = self.0.rsplit_once('.')?;
        let is_suffix = digits.len() == 4 && digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        base.parse().ok().filter(|_| is_suffix)
    }

    /// Whether a copy of the edge `original` can have taken this name. A copy shortens the name if its digits would not fit.
    #[must_use]
    pub fn is_copy_of(&self, original: &Self) -> bool {
        let is_full = self.0.len() == limits::ORIGIN_CHARS_MAX;
        self.copied_from().is_some_and(|base| base == *original || (is_full && original.0.starts_with(&base.0)))
    }
}

fn check_writer(text: &str) -> Result<(), Error> {
    let (name, place) = text.split_once('@').unwrap_or((text, "0"));
    check_name("replica", name, limits::ORIGIN_CHARS_MAX)?;
    check_name("the cluster of the replica", place, limits::ORIGIN_CHARS_MAX)
}

fn check_point(text: &str) -> Result<(), Error> {
    let (field, allowed) = ("restore point", "a-z, and after the first character also 0-9 . _ -");
    check_name(field, text, limits::NAME_CHARS_MAX)?;
    match text.chars().next().filter(char::is_ascii_digit) {
        Some(found) => Err(Error::Character { field, found, allowed }),
        None if text == "end" => {
            Err(Error::Form { field, found: text.to_owned(), form: "NAME, where end is the end of the archive" })
        }
        None => Ok(()),
    }
}

fn check_key(text: &str) -> Result<(), Error> {
    check_length("key", text.len(), limits::KEY_BYTES_MAX, "bytes")?;
    if matches!(text, "." | "..") { Err(Error::NotInUrls { found: text.to_owned() }) } else { Ok(()) }
}

fn check_length(field: &'static str, length: usize, max: usize, unit: &'static str) -> Result<(), Error> {
    if length == 0 || length > max {
        return Err(Error::Length { field, length, max, unit });
    }
    Ok(())
}

/// Names appear in URLs, file names and metrics, so only characters are allowed that need no escaping in any of them.
fn check_name(field: &'static str, text: &str, max: usize) -> Result<(), Error> {
    let plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let allowed = "a-z, 0-9, and after the first character also . _ -";
    check_length(field, text.chars().count(), max, "characters")?;
    let refused = text.chars().enumerate().find(|&(at, c)| !(plain(c) || (at > 0 && matches!(c, '.' | '_' | '-'))));
    match refused {
        Some((_, found)) => Err(Error::Character { field, found, allowed }),
        None => Ok(()),
    }
}

/// The start of a rejected value, so that an error does not repeat a megabyte.
pub(crate) fn shorten(text: &str) -> String {
    text.chars().take(80).collect()
}

/// The shard of a document: SipHash-2-4, with the key bytes 00 to 0f, over the length of the collection's name (u32,
/// little-endian), the name and the document's key, modulo the number of shards. A cluster's number of shards never
/// changes.
///
/// # Panics
/// When `shards` is 0. Every cluster has at least one shard.
#[must_use]
pub fn shard_of(collection: &CollectionName, key: &DocumentKey, shards: u16) -> ShardId {
    assert!(shards > 0, "a cluster has at least one shard");
    let shard = document_hash(collection, key) % u64::from(shards);
    ShardId(u16::try_from(shard).expect("a remainder of a u16 fits in one"))
}

/// A hash of a document's place. It is the same in every version of the program.
#[must_use]
pub fn document_hash(collection: &CollectionName, key: &DocumentKey) -> u64 {
    let mut hasher = SipHasher24::new_with_key(&std::array::from_fn(|at| u8::try_from(at).expect("16 fits in a byte")));
    let name_length = u32::try_from(collection.as_str().len()).expect("a name has at most 64 characters");
    hasher.write(&name_length.to_le_bytes());
    hasher.write(collection.as_str().as_bytes());
    hasher.write(key.as_str().as_bytes());
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scn_is_strictly_increasing() {
        let last = Scn::from_bits(100);
        assert_eq!(Scn::assign(last, Scn::from_bits(5)), Ok(Scn::from_bits(101)));
        assert_eq!(Scn::assign(last, Scn::from_bits(500)), Ok(Scn::from_bits(500)));
        assert_eq!(Scn::assign(Scn::from_bits(u64::MAX), Scn::ZERO), Err(ScnExhausted));
        assert_eq!(Scn::at_millis(7).millis(), 7);
    }

    #[track_caller]
    fn check_shard(collection: &str, key: &str, expected: u16) {
        let found = shard_of(&collection.parse().unwrap(), &key.parse().unwrap(), 8);
        assert_eq!(found.get(), expected, "{collection}/{key}");
    }

    /// Golden values from another SipHash-2-4 implementation. Clients outside this repository compute the same numbers.
    #[test]
    fn shards_are_golden() {
        check_shard("items", "lantern", 5);
        check_shard("items", "rope", 3);
        check_shard("stock", "tide-table", 5);
        check_shard("a", "b", 3);
        check_shard("regions", "FR-75", 6);
        check_shard("items", "ü", 3);
    }

    #[test]
    fn names_and_keys_are_bounded() {
        assert!(CollectionName::new("a".repeat(64)).is_ok());
        assert!(CollectionName::new("a".repeat(65)).is_err());
        assert!(CollectionName::new("").is_err());
        assert!(CollectionName::new(".hidden").is_err());
        assert!(CollectionName::new("Stock").is_err());
        assert!(DocumentKey::new("é".repeat(256)).is_ok());
        assert!(DocumentKey::new("...").is_ok());
        assert_eq!(
            DocumentKey::new("..").unwrap_err().to_string(),
            r#"the key ".." cannot be written in a URL: choose another"#
        );
        let error = DocumentKey::new("é".repeat(257)).unwrap_err().to_string();
        assert_eq!(error, "key is 514 bytes long, the limit is 1 to 512");
    }

    #[test]
    fn version_ids_round_trip() {
        let version = VersionId { scn: Scn::from_bits(77), ordinal: Ordinal { index: 3, position: 1 } };
        assert_eq!(version.to_string().parse::<VersionId>(), Ok(version));
        assert!("77.3".parse::<VersionId>().is_err());
        assert!("77.3.1.9".parse::<VersionId>().is_err());
    }

    #[test]
    fn actors_differ_by_replica_number_and_nonce() {
        let shop = Writer::new("shop").unwrap();
        let first = Incarnation { number: 1, nonce: Nonce::from_bytes([0; 16]) };
        let again = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        assert_ne!(first.actor(&shop), again.actor(&shop));
        assert_ne!(first.actor(&shop), first.actor(&Writer::new("core").unwrap()));
    }

    #[test]
    fn only_random_names_are_transient() {
        let name = Origin::transient(Nonce::from_bytes([0xab; 16]));
        assert_eq!(name.as_str(), "web-abababababababababababab");
        assert!(name.is_transient() && Origin::new(format!("{name}.0c1f")).unwrap().is_transient());
        assert!(
            ["web-1", "web-shop-in-the-old-harbours"].iter().all(|name| !Origin::new(*name).unwrap().is_transient())
        );
    }

    #[test]
    fn writers_of_two_clusters_differ_although_people_read_one_name() {
        let (shop, clusters) = (Origin::new("shop-1").unwrap(), [1, 2].map(|byte| ClusterId::from_bytes([byte; 16])));
        let [one, other] = clusters.map(|cluster| Writer::edge(&shop, cluster));
        assert_eq!((one.as_str(), one.name(), other.name()), ("shop-1@01010101", shop.clone(), shop));
        assert_ne!(one, other);
        let cores = [3, 4].map(|byte| Writer::core(clusters[0], Timeline::from_bytes([byte; 16])));
        assert_eq!((cores[0].as_str(), cores[1].name()), ("core@01010101.03030303", Origin::core()));
        for writer in cores.iter().chain([&one]) {
            assert_eq!(writer.as_str().parse().as_ref(), Ok(writer));
        }
        assert!(Writer::new("shop-1@").is_err() && Writer::new("@01010101").is_err() && Writer::new("a@b@c").is_err());
    }
}
