//! The text by which a document names a file, and the verification of the file's parts.
//!
//! A part is a subtree of the file's BLAKE3 hash. So the name proves the list of parts, and the list proves each part.

use std::fmt;
use std::ops::Range;
use std::str::FromStr;

use blake3::hazmat::{HasherExt as _, Mode, merge_subtrees_non_root, merge_subtrees_root};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::engine::Write;
use crate::problem::{Problem, ProblemKind};

/// The largest file.
pub const ATTACHMENT_BYTES_MAX: u64 = 1 << 30;
/// The size of all parts of a file but the last.
#[doc(hidden)]
pub const PART_BYTES: usize = 1 << 20;

const PREFIX: &str = "skerry-file:";
const DIGEST_BYTES: usize = 32;

type Digest = [u8; DIGEST_BYTES];

/// The name of a file: `skerry-file:HASH:SIZE`. A document that has this text anywhere keeps the file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Attachment {
    hash: Digest,
    bytes: usize,
}

impl Attachment {
    /// In bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.bytes as u64
    }

    /// The BLAKE3 hash in hexadecimal.
    #[must_use]
    pub fn hash(&self) -> String {
        hex::encode(self.hash)
    }

    /// All names in a JSON text, also repeated ones.
    pub fn named_in(json: &[u8]) -> impl Iterator<Item = Self> {
        // An import asks for each text, and most are too short.
        (json.len() > 2 * DIGEST_BYTES)
            .then(|| memchr::memmem::find_iter(json, PREFIX))
            .into_iter()
            .flatten()
            .filter_map(|at| Self::at_start(&json[at..]))
    }

    /// The hexadecimal digits behind each prefix of a name, in any bytes.
    pub(crate) fn hashes_in(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
        memchr::memmem::find_iter(bytes, PREFIX).filter_map(|at| bytes[at + PREFIX.len()..].get(..2 * DIGEST_BYTES))
    }

    fn at_start(text: &[u8]) -> Option<Self> {
        let (digits, rest) = text.strip_prefix(PREFIX.as_bytes())?.split_at_checked(2 * DIGEST_BYTES)?;
        let mut hash = Digest::default();
        hex::decode_to_slice(digits, &mut hash).ok()?;
        let size = rest.strip_prefix(b":")?.split(|byte| !byte.is_ascii_digit()).next()?;
        Some(Self { hash, bytes: str::from_utf8(size).ok()?.parse().ok()? })
            .filter(|it| it.size() <= ATTACHMENT_BYTES_MAX)
    }
}

#[doc(hidden)]
impl Attachment {
    pub const LOWEST: Self = Self { hash: [0; DIGEST_BYTES], bytes: 0 };

    #[must_use]
    pub fn is_in(&self, json: &[u8]) -> bool {
        Self::named_in(json).any(|named| named == *self)
    }

    /// All names in the strings and the keys of a value.
    #[must_use]
    pub fn named_in_value(value: &Value) -> Vec<Self> {
        let mut names = Vec::new();
        collect_names(value, &mut names);
        names
    }

    /// All names that a write contains.
    #[must_use]
    pub fn named_in_write(write: &Write) -> Vec<Self> {
        let mut names = Vec::new();
        match write {
            Write::Put(fields) => collect_names_in_fields(fields, &mut names),
            Write::Patch(value) | Write::Operation(value) => collect_names(value, &mut names),
            Write::Settle(settlement) => {
                names.extend(Self::named_in(&serde_json::to_vec(settlement).expect("a settlement is JSON")));
            }
            Write::Delete | Write::Merge { .. } => {}
        }
        names
    }

    #[must_use]
    pub const fn whole(&self) -> Range<usize> {
        0..self.bytes
    }

    /// An empty file has one part.
    #[must_use]
    pub fn parts(&self) -> Range<usize> {
        0..self.bytes.div_ceil(PART_BYTES).max(1)
    }

    /// The positions of a part in the file.
    #[must_use]
    pub fn span(&self, part: usize) -> Range<usize> {
        let start = part.saturating_mul(PART_BYTES).min(self.bytes);
        start..self.bytes.min(start + PART_BYTES)
    }
}

fn collect_names(value: &Value, names: &mut Vec<Attachment>) {
    match value {
        Value::String(text) => collect_names_in_text(text, names),
        Value::Array(items) => items.iter().for_each(|item| collect_names(item, names)),
        Value::Object(fields) => collect_names_in_fields(fields, names),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
}

fn collect_names_in_fields(fields: &Map<String, Value>, names: &mut Vec<Attachment>) {
    for (key, value) in fields {
        collect_names_in_text(key, names);
        collect_names(value, names);
    }
}

/// Each write passes here, and few texts have a name. A search for the prefix costs more to set up than one for its colon.
fn collect_names_in_text(text: &str, names: &mut Vec<Attachment>) {
    if text.len() > 2 * DIGEST_BYTES && memchr::memchr(b':', text.as_bytes()).is_some() {
        names.extend(Attachment::named_in(text.as_bytes()));
    }
}

impl fmt::Display for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}:{}", self.hash(), self.bytes)
    }
}

impl fmt::Debug for Attachment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl Attachment {
    /// Whether the whole text is the name of a file.
    #[doc(hidden)]
    #[must_use]
    pub fn is_name(text: &str) -> bool {
        Self::named(text).is_some()
    }

    fn named(text: &str) -> Option<Self> {
        Self::at_start(text.as_bytes()).filter(|parsed| parsed.to_string() == text)
    }
}

impl FromStr for Attachment {
    type Err = Problem;

    fn from_str(text: &str) -> Result<Self, Problem> {
        Self::named(text)
            .ok_or_else(|| malformed(format!("the name of a file is like {PREFIX}HASH:SIZE, found \"{text:.100}\"")))
    }
}

impl TryFrom<String> for Attachment {
    type Error = Problem;

    fn try_from(text: String) -> Result<Self, Problem> {
        text.parse()
    }
}

impl From<Attachment> for String {
    fn from(attachment: Attachment) -> Self {
        attachment.to_string()
    }
}

/// The digests of a file's parts: their chaining values, or the hash if there is only one part.
#[doc(hidden)]
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartList(pub Bytes);

#[doc(hidden)]
impl PartList {
    /// The name of a file with this list and size.
    pub fn name(&self, size: u64) -> Result<Attachment, Problem> {
        let mut name = Attachment { hash: Digest::default(), bytes: check_size(size)? };
        if self.0.len() != name.parts().len() * DIGEST_BYTES {
            return Err(malformed(format!("the list of parts does not fit a file of {size} bytes")));
        }
        name.hash = merge(self.0.as_chunks().0, true);
        Ok(name)
    }

    pub fn verify(&self, name: &Attachment) -> Result<(), Problem> {
        let matches = self.name(name.size())? == *name;
        matches
            .then_some(())
            .ok_or_else(|| malformed("the list of parts does not match the hash of the file".to_owned()))
    }

    /// The list itself must be verified.
    pub fn verify_part(&self, name: &Attachment, part: usize, bytes: &[u8]) -> Result<(), Problem> {
        let expected = self.0.as_chunks().0.get(part).filter(|_| bytes.len() == name.span(part).len());
        let matches = expected.is_some_and(|expected| *expected == part_digest(name.size(), part, bytes));
        matches.then_some(()).ok_or_else(|| malformed(format!("part {part} does not match the hash of the file")))
    }
}

/// The entry in a [`PartList`]. The bytes must have the length of that part in a file of this size.
#[doc(hidden)]
#[must_use]
pub fn part_digest(size: u64, part: usize, bytes: &[u8]) -> Digest {
    let mut hasher = blake3::Hasher::new();
    hasher.set_input_offset((part * PART_BYTES) as u64).update(bytes);
    if size <= PART_BYTES as u64 { hasher.finalize().into() } else { hasher.finalize_non_root() }
}

fn merge(digests: &[Digest], is_root: bool) -> Digest {
    if let [only] = digests {
        return *only;
    }
    let (left, right) = digests.split_at(digests.len().next_power_of_two() / 2);
    let (left, right) = (merge(left, false), merge(right, false));
    if is_root {
        merge_subtrees_root(&left, &right, Mode::Hash).into()
    } else {
        merge_subtrees_non_root(&left, &right, Mode::Hash)
    }
}

#[doc(hidden)]
pub fn check_size(size: u64) -> Result<usize, Problem> {
    let too_large = || {
        Problem::new(ProblemKind::TooLarge, format!("the file has more than {ATTACHMENT_BYTES_MAX} bytes, the limit"))
    };
    usize::try_from(size).ok().filter(|_| size <= ATTACHMENT_BYTES_MAX).ok_or_else(too_large)
}

/// Names a file whose size is not known in advance.
#[doc(hidden)]
#[derive(Default)]
pub struct FileHasher {
    earlier: Vec<u8>,
    last: Box<blake3::Hasher>,
    bytes: usize,
}

#[doc(hidden)]
impl FileHasher {
    /// Adds the next part, and returns its number. Only the first one may be empty, and only the last one short.
    pub fn add(&mut self, bytes: &[u8]) -> Result<usize, Problem> {
        assert!(self.bytes.is_multiple_of(PART_BYTES) && bytes.len() <= PART_BYTES);
        let (start, end) = (self.bytes, check_size((self.bytes + bytes.len()) as u64)?);
        if start > 0 {
            self.earlier.extend(self.last.finalize_non_root());
        }
        *self.last = blake3::Hasher::new();
        self.last.set_input_offset(start as u64).update(bytes);
        self.bytes = end;
        Ok(start / PART_BYTES)
    }

    #[must_use]
    pub fn finish(self) -> (Attachment, PartList) {
        let Self { earlier: mut all, last, bytes } = self;
        let last: Digest = if all.is_empty() { last.finalize().into() } else { last.finalize_non_root() };
        all.extend(last);
        (Attachment { hash: merge(all.as_chunks().0, true), bytes }, PartList(all.into()))
    }
}

fn malformed(detail: String) -> Problem {
    Problem::new(ProblemKind::Malformed, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashed(content: &[u8]) -> (Attachment, PartList) {
        let mut hasher = FileHasher::default();
        content.chunks(PART_BYTES).for_each(|part| _ = hasher.add(part).unwrap());
        hasher.finish()
    }

    #[test]
    fn the_name_has_the_plain_hash_and_proves_each_part() {
        for size in [0, 1, PART_BYTES, PART_BYTES + 1, 2 * PART_BYTES, 3 * PART_BYTES - 7, 5 * PART_BYTES] {
            let content = vec![7; size];
            let (name, list) = hashed(&content);
            assert_eq!(name.to_string(), format!("skerry-file:{}:{size}", blake3::hash(&content)));
            list.verify(&name).unwrap();
            for part in name.parts() {
                let mut bytes = content[name.span(part)].to_vec();
                list.verify_part(&name, part, &bytes).unwrap();
                bytes.pop();
                bytes.push(8);
                list.verify_part(&name, part, &bytes).unwrap_err();
            }
            list.verify_part(&name, name.parts().end, &[]).unwrap_err();
            hashed(&vec![8; size.max(1)]).1.verify(&name).unwrap_err();
        }
    }

    #[test]
    fn names_are_found_in_any_text() {
        let (name, _) = hashed(b"roof");
        let json = format!(r#"{{"a":["{name}"],"b":"![]({name})","c":"skerry-file:00:4","d":"{name}000000000"}}"#);
        assert_eq!(Vec::from_iter(Attachment::named_in(json.as_bytes())), [name; 2]);
        assert_eq!(name.to_string().parse(), Ok(name));
        format!("{name} ").parse::<Attachment>().unwrap_err();
    }
}
