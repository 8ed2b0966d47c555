//! Checks change chunks from untrusted senders before Automerge decodes them. The columns of a chunk are run-length
//! encoded, so a few bytes can contain more operations than fit in memory. Only uncompressed chunks are accepted.
//!
//! The format is Automerge's binary format (automerge.org/automerge-binary-format-spec): magic bytes, checksum, chunk
//! type, length; then dependencies, actor, sequence, start operation, time, message, other actors, columns.

use automerge::{Change, ChangeHash};
use sha2::{Digest, Sha256};

use super::limits::{
    ACTOR_BYTES_MAX, CHANGE_NAME_BYTES_MAX, CHANGE_OPERATIONS_MAX, CLIENT_CHANGES_MAX, CLIENT_HASHES_MAX,
    CLIENT_SUMMARIES_MAX, DECODED_MAX, DEPENDENCIES_MAX, FREE_OPERATIONS_MAX,
};
use super::within;
use crate::engine::Error;

const MAGIC: [u8; 4] = [0x85, 0x6f, 0x4a, 0x83];
const TYPE_CHANGE: u8 = 1;
const TYPE_COMPRESSED: u8 = 2;
/// Bits and probes for each entry in the Bloom filters of Automerge's sync protocol.
const BLOOM_BITS: u64 = 10;
const BLOOM_PROBES: u64 = 7;
const HASH_BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;

/// Column specifications: `id << 4 | deflated << 3 | type`.
const KEY_STRING: u64 = 0x15;
const ACTION: u64 = 0x42;
const VALUES: u64 = 0x57;
const PREDECESSORS: u64 = 0x70;
const MARK_NAME: u64 = 0xa5;
const DEFLATED: u64 = 1 << 3;
/// The action code of a delete.
const DELETE: u64 = 3;
/// The action code of a mark, which starts or ends the formatting of a text.
const MARK: u64 = 7;

/// Decodes the changes of one message or delta from an untrusted sender, and limits the work for all of them together.
#[derive(Default)]
pub(super) struct Decoder {
    /// Operations and predecessors so far.
    decoded: usize,
}

impl Decoder {
    /// # Errors
    /// [`Error::Malformed`] when the change is damaged or invalid. [`Error::Limit`] when it would become too large.
    pub(super) fn decode(&mut self, chunk: &[u8]) -> Result<Change, Error> {
        self.decoded = self.decoded.saturating_add(look_through(chunk)?);
        within("the operations and predecessors of changes that arrive together", self.decoded, DECODED_MAX)?;
        let change = read(chunk)?;
        if has_marks(chunk)? {
            check_marks(chunk, change.len())?;
        }
        Ok(change)
    }
}

/// Decodes a single change from an untrusted sender.
///
/// # Errors
/// The same as [`Decoder::decode`].
pub(super) fn decode(chunk: &[u8]) -> Result<Change, Error> {
    Decoder::default().decode(chunk)
}

/// Checks that each end of a text's formatting comes right after its beginning. Automerge relies on it.
///
/// Reads only two columns, because Automerge would take 500 bytes to decode each operation.
fn check_marks(chunk: &[u8], operations: usize) -> Result<(), Error> {
    let are_marks = column(chunk, ACTION)?.flags(operations, |input| Ok(input.unsigned()? == MARK))?;
    // Only the beginning has a name.
    let are_named = column(chunk, MARK_NAME)?.flags(operations, |input| input.text().map(|_| true))?;
    let mut follows_beginning = false;
    for (is_mark, is_named) in are_marks.into_iter().zip(are_named) {
        if is_mark && !is_named && !follows_beginning {
            return Err(malformed("it ends the formatting of a text without its beginning"));
        }
        follows_beginning = is_mark && is_named;
    }
    Ok(())
}

/// Decodes a change without checking its size, for changes that another replica has accepted.
///
/// # Errors
/// [`Error::Malformed`] when the change is damaged or invalid.
pub(super) fn read(chunk: &[u8]) -> Result<Change, Error> {
    let decoded = super::merge::guarded("a change", || Change::try_from(chunk))?;
    let change = decoded.map_err(|error| malformed(error.to_string()))?;
    // Automerge itself checks the checksum only when it loads a whole document.
    if chunk[MAGIC.len()..][..CHECKSUM_BYTES] != change.hash().0[..CHECKSUM_BYTES] {
        return Err(malformed("its checksum does not match"));
    }
    if change.author().is_some() && change.seq() != 1 {
        return Err(malformed("it names its author, which only an actor's first change may"));
    }
    Ok(change)
}

/// The hash of a change, and the hashes of the changes that it builds on.
pub(super) struct Named {
    pub(super) hash: ChangeHash,
    pub(super) dependencies: Vec<ChangeHash>,
}

/// Reads only the hash and the dependencies of a change.
///
/// # Errors
/// [`Error::Malformed`] when the chunk is damaged. [`Error::Limit`] when it has too many dependencies.
pub(super) fn named(chunk: &[u8]) -> Result<Named, Error> {
    let mut input = Input(chunk);
    let checksum = input.opened()?;
    // The hash covers everything after the checksum: type, length and content.
    let hash: [u8; HASH_BYTES] = Sha256::digest(&chunk[MAGIC.len() + checksum.len()..]).into();
    if hash[..checksum.len()] != *checksum {
        return Err(malformed("its checksum does not match"));
    }
    let count = input.length()?;
    within("a change's direct dependencies", count, DEPENDENCIES_MAX)?;
    let hashes = input.take(count * HASH_BYTES)?.as_chunks::<HASH_BYTES>().0;
    Ok(Named { hash: ChangeHash(hash), dependencies: hashes.iter().map(|hash| ChangeHash(*hash)).collect() })
}

/// A change chunk that Automerge has compressed.
pub(super) struct Compressed<'a> {
    /// Magic bytes and checksum. The checksum is that of the uncompressed chunk.
    head: &'a [u8],
    /// A raw DEFLATE stream.
    pub(super) body: &'a [u8],
}

/// Splits a compressed change chunk into its parts. `None` for a chunk of another type.
///
/// # Errors
/// [`Error::Malformed`] when the chunk is damaged.
pub(super) fn compressed(chunk: &[u8]) -> Result<Option<Compressed<'_>>, Error> {
    let mut input = Input(chunk);
    let head = input.take(MAGIC.len() + CHECKSUM_BYTES)?;
    if !head.starts_with(&MAGIC) || input.take(1)? != [TYPE_COMPRESSED] {
        return Ok(None);
    }
    if input.length()? != input.0.len() {
        return Err(malformed("its length does not match its header"));
    }
    Ok(Some(Compressed { head, body: input.0 }))
}

impl Compressed<'_> {
    /// The uncompressed chunk, with the inflated body.
    pub(super) fn with(&self, inflated: &[u8]) -> Vec<u8> {
        chunk(self.head, TYPE_CHANGE, inflated)
    }
}

fn chunk(head: &[u8], kind: u8, body: &[u8]) -> Vec<u8> {
    let mut chunk = head.to_vec();
    chunk.push(kind);
    leb128::write::unsigned(&mut chunk, body.len() as u64).expect("memory takes every write");
    chunk.extend_from_slice(body);
    chunk
}

/// Checks everything that determines how much memory a message of Automerge's sync protocol uses once it is decoded. A
/// message has a version, its sender's heads, the hashes of requested changes, summaries of the sender's changes (Bloom
/// filters), and changes.
///
/// # Errors
/// [`Error::Malformed`] when the message is damaged. [`Error::Limit`] when it would become too large.
pub(super) fn look_through_message(message: &[u8]) -> Result<(), Error> {
    let what = "a sync message";
    let renamed = |error| match error {
        Error::Malformed { reason, .. } => Error::Malformed { what, reason },
        other => other,
    };
    let look = || {
        let mut input = Input(message);
        input.take(1)?;
        for _ in ["heads", "need"] {
            input.hashes("the hashes in a sync message", CLIENT_HASHES_MAX)?;
        }
        let summaries = input.length()?;
        within("the summaries in a sync message", summaries, CLIENT_SUMMARIES_MAX)?;
        for _ in 0..summaries {
            input.hashes("the hashes in a sync message", CLIENT_HASHES_MAX)?;
            let length = input.length()?;
            check_bloom(input.take(length)?)?;
        }
        let changes = input.length()?;
        within("the changes in a sync message", changes, CLIENT_CHANGES_MAX)?;
        for _ in 0..changes {
            let length = input.length()?;
            input.take(length)?;
        }
        Ok(())
    };
    look().map_err(renamed)
}

/// Checks that a Bloom filter has the parameters that all clients use. With others, a search in it could take any
/// amount of time.
fn check_bloom(bytes: &[u8]) -> Result<(), Error> {
    if bytes.is_empty() {
        return Ok(());
    }
    let mut input = Input(bytes);
    let (entries, bits, probes) = (input.length()?, input.unsigned()?, input.unsigned()?);
    within("the entries of a Bloom filter", entries, CLIENT_CHANGES_MAX)?;
    if (bits, probes) != (BLOOM_BITS, BLOOM_PROBES) || input.0.is_empty() {
        let expected = format!("not {BLOOM_BITS} and {BLOOM_PROBES}");
        return Err(malformed(format!("its Bloom filter has {bits} bits and {probes} probes an entry, {expected}")));
    }
    Ok(())
}

pub(super) fn malformed(reason: impl Into<String>) -> Error {
    Error::Malformed { what: "a change", reason: reason.into() }
}

/// Whether the change contains formatting of texts.
///
/// # Errors
/// [`Error::Malformed`] when the chunk is damaged.
pub(super) fn has_marks(chunk: &[u8]) -> Result<bool, Error> {
    Ok(column(chunk, ACTION)?.total(Input::mark)? > 0)
}

/// The column with this specification, or an empty one. Automerge refuses a change that has a column twice.
fn column(chunk: &[u8], wanted: u64) -> Result<Input<'_>, Error> {
    let found = columns(chunk)?.into_iter().find(|(specification, _)| *specification == wanted);
    Ok(found.map_or(Input(&[]), |(_, column)| column))
}

/// The columns of a change, each with its specification.
fn columns(chunk: &[u8]) -> Result<Vec<(u64, Input<'_>)>, Error> {
    let mut input = Input(chunk);
    input.opened()?;
    let dependencies = input.length()?;
    within("a change's direct dependencies", dependencies, DEPENDENCIES_MAX)?;
    input.take(dependencies * HASH_BYTES)?;
    input.actor()?;
    let (_sequence, _start, _time) = (input.unsigned()?, input.unsigned()?, input.signed()?);
    let message = input.length()?;
    input.take(message)?;
    for _ in 0..input.length()? {
        input.actor()?;
    }
    let mut columns = Vec::new();
    for _ in 0..input.length()? {
        columns.push((input.unsigned()?, input.length()?));
    }
    columns.into_iter().map(|(specification, length)| Ok((specification, Input(input.take(length)?)))).collect()
}

/// Checks everything that determines how much memory a change uses once it is decoded. Returns the number of its
/// operations and predecessors.
///
/// # Errors
/// The same as [`Decoder::decode`].
pub(super) fn look_through(chunk: &[u8]) -> Result<usize, Error> {
    let (mut names, mut operations, mut values, mut entries) = (0_usize, 0_usize, 0_usize, 0_usize);
    let mut count = |what, found| {
        entries = entries.saturating_add(found);
        within(what, found, CHANGE_OPERATIONS_MAX)
    };
    for (specification, column) in columns(chunk)? {
        match specification {
            deflated if deflated & DEFLATED != 0 => return Err(malformed("it has a compressed column")),
            ACTION => {
                count("a change's operations", column.total(Input::one)?)?;
                operations = column.total(Input::addition)?;
            }
            VALUES => values = column.0.len(),
            PREDECESSORS => count("a change's predecessors", column.total(Input::length)?)?,
            KEY_STRING | MARK_NAME => names = names.saturating_add(column.total(Input::text)?),
            _ => {}
        }
    }
    within("a change's operations without a value", operations.saturating_sub(values), FREE_OPERATIONS_MAX)?;
    within("the names of a change's fields", names, CHANGE_NAME_BYTES_MAX)?;
    Ok(entries)
}

/// The number of operations in a change.
///
/// # Errors
/// [`Error::Malformed`] when the chunk is damaged.
pub(super) fn operations(chunk: &[u8]) -> Result<usize, Error> {
    column(chunk, ACTION)?.total(Input::one)
}

/// Bytes that are still to be read.
#[derive(Clone, Copy)]
struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, length: usize) -> Result<&'a [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or_else(|| malformed("it ends too early"))?;
        self.0 = rest;
        Ok(taken)
    }

    /// Reads the header of an uncompressed change chunk. Returns its checksum.
    fn opened(&mut self) -> Result<&'a [u8], Error> {
        if self.take(MAGIC.len())? != MAGIC {
            return Err(malformed("it does not start as an Automerge chunk"));
        }
        let checksum = self.take(CHECKSUM_BYTES)?;
        let kind = self.take(1)?[0];
        if kind != TYPE_CHANGE {
            return Err(malformed(format!("chunk type {kind}, only uncompressed changes (1) are taken")));
        }
        if self.length()? != self.0.len() {
            return Err(malformed("its length does not match its header"));
        }
        Ok(checksum)
    }

    /// Reads a LEB128 number. Returns its bits, how many they are, and whether it is negative if it is signed.
    fn groups(&mut self) -> Result<(u128, u32, bool), Error> {
        let (mut value, mut bits) = (0_u128, 0);
        loop {
            let byte = self.take(1)?[0];
            value |= u128::from(byte & 0x7f) << bits;
            bits += 7;
            if byte & 0x80 == 0 {
                return Ok((value, bits, byte & 0x40 != 0));
            }
            if bits >= 70 {
                return Err(malformed("it has a number of more than 64 bits"));
            }
        }
    }

    fn unsigned(&mut self) -> Result<u64, Error> {
        let (value, _, _) = self.groups()?;
        u64::try_from(value).map_err(|_| malformed("it has a number of more than 64 bits"))
    }

    fn signed(&mut self) -> Result<i64, Error> {
        let (value, bits, negative) = self.groups()?;
        let value = value.cast_signed() - if negative { 1_i128 << bits } else { 0 };
        i64::try_from(value).map_err(|_| malformed("it has a number of more than 64 bits"))
    }

    fn length(&mut self) -> Result<usize, Error> {
        usize::try_from(self.unsigned()?).map_err(|_| malformed("it contains a length that is too large"))
    }

    /// Skips a list of hashes.
    fn hashes(&mut self, what: &'static str, max: usize) -> Result<(), Error> {
        let count = self.length()?;
        within(what, count, max)?;
        self.take(count * HASH_BYTES).map(|_| ())
    }

    fn actor(&mut self) -> Result<(), Error> {
        let length = self.length()?;
        within("the bytes of an actor's id", length, ACTOR_BYTES_MAX)?;
        self.take(length).map(|_| ())
    }

    /// For [`Self::total`]: counts each value as one.
    fn one(&mut self) -> Result<usize, Error> {
        self.unsigned().map(|_| 1)
    }

    /// For [`Self::total`]: counts all actions except deletes.
    fn addition(&mut self) -> Result<usize, Error> {
        self.unsigned().map(|action| (action != DELETE).into())
    }

    /// For [`Self::total`]: counts only marks.
    fn mark(&mut self) -> Result<usize, Error> {
        self.unsigned().map(|action| (action == MARK).into())
    }

    /// For [`Self::total`]: counts the bytes of each text.
    fn text(&mut self) -> Result<usize, Error> {
        let length = self.length()?;
        self.take(length).map(<[u8]>::len)
    }

    /// Adds up `value` over a run-length encoded column. A null counts as one.
    fn total(self, value: fn(&mut Self) -> Result<usize, Error>) -> Result<usize, Error> {
        let mut total = 0_usize;
        self.runs(value, |value, times| total = total.saturating_add(value.unwrap_or(1).saturating_mul(times)))?;
        Ok(total)
    }

    /// The first `count` values of a run-length encoded column. Nulls and missing values are false.
    fn flags(self, count: usize, value: fn(&mut Self) -> Result<bool, Error>) -> Result<Vec<bool>, Error> {
        let mut flags = Vec::with_capacity(count);
        self.runs(value, |flag, times| flags.resize(flags.len().saturating_add(times).min(count), flag == Some(true)))?;
        flags.resize(count, false);
        Ok(flags)
    }

    /// Calls `visit` with each value of a run-length encoded column and how often it is repeated. A run is a positive
    /// count and one repeated value, a negative count and as many different values, or 0 and a number of nulls.
    fn runs<T>(
        mut self,
        value: fn(&mut Self) -> Result<T, Error>,
        mut visit: impl FnMut(Option<T>, usize),
    ) -> Result<(), Error> {
        while !self.0.is_empty() {
            let count = self.signed()?;
            let times = usize::try_from(count.unsigned_abs())
                .map_err(|_| malformed("it contains a length that is too large"))?;
            match count {
                1.. => visit(Some(value(&mut self)?), times),
                0 => visit(None, self.length()?),
                _ => {
                    for _ in 0..times {
                        visit(Some(value(&mut self)?), 1);
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
pub(super) mod tests {
    use automerge::transaction::Transactable;
    use automerge::{Automerge, ROOT};

    use super::*;

    /// A chunk with this type and body.
    pub(in super::super) fn chunk_of(kind: u8, body: &[u8]) -> Vec<u8> {
        chunk(&[&MAGIC[..], &[0; 4]].concat(), kind, body)
    }

    fn written() -> Vec<u8> {
        let mut document = Automerge::new();
        let mut transaction = document.transaction();
        for at in 0..40 {
            transaction.put(ROOT, format!("field {at}"), at).unwrap();
        }
        transaction.commit();
        document.get_changes(&[])[0].raw_bytes().to_vec()
    }

    #[test]
    fn changes_written_by_automerge_are_accepted() {
        assert_eq!(decode(&written()).unwrap().len(), 40);
    }

    #[test]
    fn the_changes_of_one_message_share_a_limit() {
        let mut decoder = Decoder { decoded: DECODED_MAX - 79 };
        decoder.decode(&written()).unwrap();
        let refused = decoder.decode(&written()).unwrap_err().to_string();
        assert!(refused.contains("changes that arrive together"), "{refused}");
    }

    #[test]
    fn hash_and_dependencies_are_read_without_decoding_the_change() {
        let chunk = written();
        let (named, change) = (named(&chunk).unwrap(), decode(&chunk).unwrap());
        assert_eq!((named.hash, named.dependencies), (change.hash(), change.deps().to_vec()));
    }

    #[test]
    fn damaged_chunks_are_rejected() {
        let chunk = written();
        for length in 0..chunk.len() {
            assert!(decode(&chunk[..length]).is_err(), "{length} bytes");
        }
        for at in 0..chunk.len() {
            let mut damaged = chunk.clone();
            damaged[at] ^= 1;
            assert!(decode(&damaged).is_err() && named(&damaged).is_err(), "byte {at}");
        }
    }

    #[track_caller]
    fn check_refused(column: u64, data: &[u8], expected: &str) {
        let byte = |number: usize| u8::try_from(number).unwrap();
        // No dependencies, actor 07, sequence, start, time, no message, no other actors, one column.
        let mut body = vec![0, 1, 7, 1, 1, 0, 0, 0, 1];
        let (low, high) = (byte(usize::try_from(column).unwrap() & 0xff), column >> 7);
        body.extend(if high == 0 { vec![low] } else { vec![low | 0x80, 1] });
        body.push(byte(data.len()));
        body.extend(data);
        let mut chunk = [&MAGIC[..], &[0; 4], &[TYPE_CHANGE, byte(body.len())]].concat();
        chunk.extend(body);
        assert_eq!(look_through(&chunk).unwrap_err().to_string(), expected);
    }

    #[test]
    fn runs_with_too_many_values_are_rejected() {
        let billion = [0x80, 0x94, 0xeb, 0xdc, 0x03];
        let run = |value: &[u8]| [&billion[..], value].concat();
        let change = |what: &str, max: usize| format!("{what} would be 1000000000, the limit is {max}");
        check_refused(ACTION, &run(&[1]), &change("a change's operations", CHANGE_OPERATIONS_MAX));
        check_refused(ACTION, &[&[0][..], &billion].concat(), &change("a change's operations", CHANGE_OPERATIONS_MAX));
        check_refused(PREDECESSORS, &run(&[1]), &change("a change's predecessors", CHANGE_OPERATIONS_MAX));
        check_refused(KEY_STRING, &run(&[1, b'a']), &change("the names of a change's fields", CHANGE_NAME_BYTES_MAX));
        check_refused(MARK_NAME, &run(&[1, b'a']), &change("the names of a change's fields", CHANGE_NAME_BYTES_MAX));
        check_refused(ACTION | DEFLATED, &[], "a change cannot be read: it has a compressed column");
    }

    #[test]
    fn compressed_and_document_chunks_are_rejected() {
        let mut document = Automerge::new();
        let mut transaction = document.transaction();
        transaction.put(ROOT, "long", "x".repeat(2_000)).unwrap();
        transaction.commit();
        let compressed = document.get_changes(&[])[0].bytes().into_owned();
        for (chunk, kind) in [(document.save(), 0), (compressed, 2)] {
            let expected =
                format!("a change cannot be read: chunk type {kind}, only uncompressed changes (1) are taken");
            assert_eq!(decode(&chunk).unwrap_err().to_string(), expected);
        }
    }
}
