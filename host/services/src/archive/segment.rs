//! A segment: consecutive entries of a shard's log, in one object of the archive.
//!
//! An object is one format byte and zstd-compressed CBOR: a header, the entries, and a hash over the rows after the last
//! one. Each entry has the SCN of the entry before it and the hash over all entries so far. So no entry can be missing,
//! repeated, in the wrong place or changed without being noticed.
//!
//! Whatever was archived must stay readable. So a new format gets a new number, and this program reads all of them.

use std::fmt;
use std::io::{Read, Write as _};

use bytes::Bytes;
use openraft::EntryPayload;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::ids::ScnExhausted;
use skerry_model::{ClusterId, Scn, ShardId, Timeline, cbor};

use super::names::{Line, SegmentName};
use crate::archive::limits::SEGMENT_CONTENT_BYTES_MAX;
use crate::shard::effects::EffectHash;
use crate::shard::keys::archived::{ArchivedLog, EntryChain};
use crate::shard::raft::Entry;
use crate::shard::record::{Record, Unreadable};

/// The format that this program writes.
const FORMAT: u8 = 1;
/// A higher level costs more processor time than it saves space.
const COMPRESSION_LEVEL: i32 = 1;

/// Why the entries of a log cannot be archived. The log is damaged.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error(transparent)]
    Record(#[from] Unreadable),
    #[error(transparent)]
    Exhausted(#[from] ScnExhausted),
}

/// Why a segment is refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("segment {segment} has the format {format}: use a newer version of skerry")]
    Format { segment: SegmentName, format: u8 },
    #[error("segment {segment} belongs to another place: {found}")]
    Misplaced { segment: SegmentName, found: String },
    #[error("segment {segment} is damaged at entry {entry}: it must follow SCN {expected}, but {fault}")]
    Damaged { segment: SegmentName, entry: u64, expected: Scn, fault: Fault },
}

/// What is wrong with an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// It is missing or cannot be decoded.
    Unreadable,
    /// Another entry is in its place, which follows this SCN.
    Other { entry: u64, follows: Scn },
    /// Its content does not match the hash.
    Changed { scn: Scn },
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable => f.write_str("it cannot be read"),
            Self::Other { entry, follows } => write!(f, "there is entry {entry}, which follows SCN {follows}"),
            Self::Changed { scn } => write!(f, "the content of SCN {scn} was changed"),
        }
    }
}

#[derive(Debug, Serialize_tuple, Deserialize_tuple)]
struct Header {
    cluster: ClusterId,
    timeline: Timeline,
    shard: ShardId,
    /// What the archive had before this segment.
    from: ArchivedLog,
}

/// An entry of a shard's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct ArchivedEntry {
    pub index: u64,
    /// The Raft term in which the entry was written.
    pub term: u64,
    /// The SCN of the shard after this entry.
    pub scn: Scn,
    /// The SCN of the shard before this entry.
    pub previous: Scn,
    /// The record. `None` for an entry of Raft itself, which means nothing in a restored cluster.
    pub record: Option<Bytes>,
    /// The hash over this entry and all before it.
    pub chain: EntryChain,
}

/// The content of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Segment {
    /// In the order of their indexes, at least one.
    pub entries: Vec<ArchivedEntry>,
    /// The hash over the changes of all rows up to the last entry, if the writer knew it.
    pub effects: Option<EffectHash>,
}

/// A segment that can be stored.
pub struct Finished {
    pub name: SegmentName,
    /// What the archive has with this segment.
    pub to: ArchivedLog,
    pub object: Bytes,
}

/// Collects the entries of a segment.
pub struct SegmentWriter {
    from: ArchivedLog,
    to: ArchivedLog,
    content: Vec<u8>,
}

impl SegmentWriter {
    /// Begins the segment that follows `from`.
    #[must_use]
    pub fn new(Line { cluster, timeline }: Line, shard: ShardId, from: ArchivedLog) -> Self {
        let mut content = Vec::new();
        cbor::append(&mut content, &Header { cluster, timeline, shard, from });
        Self { from, to: from, content }
    }

    /// Adds the next entry.
    ///
    /// # Errors
    /// [`WriteError`]: the entry cannot be read.
    pub fn push(&mut self, entry: &Entry) -> Result<(), WriteError> {
        let (index, previous) = (entry.log_id.index, self.to.scn);
        assert_eq!(index, self.to.index + 1, "the log has no gaps");
        let (scn, record) = match &entry.payload {
            EntryPayload::Blank | EntryPayload::Membership(_) => (previous, None),
            EntryPayload::Normal(command) => {
                (Scn::assign(previous, Record::proposed(command)?)?, Some(command.bytes().clone()))
            }
        };
        let chain = self.to.chain.after(index, scn, previous, record.as_deref());
        let term = entry.log_id.leader_id.term;
        cbor::append(&mut self.content, &ArchivedEntry { index, term, scn, previous, record, chain });
        self.to = ArchivedLog { index, scn, chain, ..self.to };
        Ok(())
    }

    /// The size before compression, in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.content.len()
    }

    /// Log index of the last entry.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.to.index
    }

    /// Returns what the archive has with this segment, and the object. `effects` is the hash after the last entry.
    ///
    /// # Errors
    /// zstd has no memory.
    pub fn finish(mut self, effects: Option<EffectHash>) -> std::io::Result<Finished> {
        cbor::append(&mut self.content, &effects);
        let mut encoder = zstd::Encoder::new(vec![FORMAT], COMPRESSION_LEVEL)?;
        encoder.include_checksum(true)?;
        encoder.write_all(&self.content)?;
        let object: Bytes = encoder.finish()?.into();
        let (from, to) = (self.from, self.to);
        let name = SegmentName {
            first: from.index + 1,
            last: to.index,
            scn: to.scn,
            before: from.chain.short(),
            after: to.chain.short(),
            bytes: object.len() as u64,
        };
        let to = ArchivedLog { bytes: from.bytes + object.len() as u64, ..to };
        Ok(Finished { name, to, object })
    }
}

/// Decodes a segment and checks every entry.
///
/// # Errors
/// [`Error`] names the first wrong entry.
pub fn decode(line: Line, shard: ShardId, segment: SegmentName, object: &[u8]) -> Result<Segment, Error> {
    let unreadable = |entry, expected| Error::Damaged { segment, entry, expected, fault: Fault::Unreadable };
    let (format, compressed) = object.split_first().ok_or_else(|| unreadable(segment.first, Scn::ZERO))?;
    if *format != FORMAT {
        return Err(Error::Format { segment, format: *format });
    }
    let (content, is_whole) = decompress(compressed);
    let mut rest = &content[..];
    let header: Header = cbor::take(&mut rest).map_err(|_| unreadable(segment.first, Scn::ZERO))?;
    let mut last = header.from;
    let is_here = (header.cluster, header.timeline, header.shard) == (line.cluster, line.timeline, shard);
    if !is_here || last.index + 1 != segment.first || last.chain.short() != segment.before {
        let found = format!("{}/{}, shard {}, entry {}", header.cluster, header.timeline, header.shard, last.index + 1);
        return Err(Error::Misplaced { segment, found });
    }
    let mut entries = Vec::new();
    for index in segment.first..=segment.last {
        let damaged = |fault| Error::Damaged { segment, entry: index, expected: last.scn, fault };
        let entry: ArchivedEntry = cbor::take(&mut rest).map_err(|_| damaged(Fault::Unreadable))?;
        if (entry.index, entry.previous) != (index, last.scn) {
            return Err(damaged(Fault::Other { entry: entry.index, follows: entry.previous }));
        }
        let chain = last.chain.after(index, entry.scn, entry.previous, entry.record.as_deref());
        if chain != entry.chain {
            return Err(damaged(Fault::Changed { scn: entry.scn }));
        }
        last = ArchivedLog { index, scn: entry.scn, chain, ..last };
        entries.push(entry);
    }
    if (last.scn, last.chain.short()) != (segment.scn, segment.after) {
        let fault = Fault::Changed { scn: last.scn };
        return Err(Error::Damaged { segment, entry: segment.last, expected: segment.scn, fault });
    }
    match cbor::take(&mut rest) {
        Ok(effects) if is_whole => Ok(Segment { entries, effects }),
        _ => Err(unreadable(segment.last, last.scn)),
    }
}

/// Decompresses as much as possible, so that an error can name the first entry that is damaged. Also returns whether
/// this is everything.
fn decompress(compressed: &[u8]) -> (Vec<u8>, bool) {
    let mut content = Vec::new();
    let decoder = zstd::Decoder::with_buffer(compressed);
    let read = decoder.and_then(|decoder| decoder.take(SEGMENT_CONTENT_BYTES_MAX as u64).read_to_end(&mut content));
    (content, read.is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::shard::format::Format;
    use crate::shard::raft::{Command, LogId, Membership};
    use crate::shard::record::Effect;

    const LINE: Line = Line { cluster: ClusterId::from_bytes([1; 16]), timeline: Timeline::from_bytes([2; 16]) };
    const SHARD: ShardId = ShardId::new(3);

    fn entry(index: u64, payload: EntryPayload<Command, Membership>) -> Entry {
        Entry { log_id: LogId::new_term_index(4, index), payload }
    }

    fn segment() -> (SegmentName, Bytes) {
        let from =
            ArchivedLog { since: 5, index: 8, scn: Scn::at_millis(1_000), chain: EntryChain::default(), bytes: 7 };
        let mut writer = SegmentWriter::new(LINE, SHARD, from);
        writer.push(&entry(9, EntryPayload::Blank)).unwrap();
        for index in 10..13 {
            let record = Record::new(Format::OLDEST, Scn::at_millis(index), Effect::Nothing);
            writer.push(&entry(index, EntryPayload::Normal(record.encode()))).unwrap();
        }
        let Finished { name, object, .. } = writer.finish(Some(EffectHash::default())).unwrap();
        (name, object)
    }

    /// The object that [`segment`] made when this format was new.
    const GOLDEN: &str = "0128b52ffd0448a50700d40d8450015002038505081a03e80000582000078609041a03e800001a03e80000f65820cb7e\
             905a6b67381354a40c8e05aeaf8ceda1a23f4f15236b4f7fcb7c7fb0fb24860a041a03e800011a03e800004f83081a00\
             0a0000674e6f7468696e67582079cd41116a4815ebfc87cb40708d34cda31fdd4ea4bdc2048df7712607aa77fe860b04\
             1a03e800021a03e800014f83081a000b5294935e76423005d75ae238a07d6fba2e0c5904ab2d2308e287b6e8a3925b8c\
             860c031a03e800020cf35f6554a85eb575ba1c7fa50f443dd1f8a050bce98444ef5f110e4a87a455a708009858ce03be\
             a01581f00642e0246812e8700786ecbb63ce";

    /// Archives must stay readable for ever: this test may get more objects, but never another one.
    #[test]
    fn the_first_format_stays_readable() {
        let (name, object) = segment();
        let golden = hex::decode(GOLDEN).unwrap();
        let read = decode(LINE, SHARD, name, &golden).unwrap();
        // Versions of zstd compress differently, so only the contents are compared.
        assert_eq!(read, decode(LINE, SHARD, name, &object).unwrap());
        let scns: Vec<_> =
            read.entries.iter().map(|entry| (entry.index, entry.scn.bits(), entry.record.is_some())).collect();
        let first = Scn::at_millis(1_000).bits();
        assert_eq!(scns, [(9, first, false), (10, first + 1, true), (11, first + 2, true), (12, first + 3, true)]);
    }

    #[test]
    fn objects_in_the_wrong_place_are_refused() {
        let (name, object) = segment();
        let elsewhere = |line, shard| matches!(decode(line, shard, name, &object), Err(Error::Misplaced { .. }));
        assert!(elsewhere(LINE, ShardId::new(4)));
        assert!(elsewhere(Line { timeline: Timeline::from_bytes([3; 16]), ..LINE }, SHARD));
        let renamed = SegmentName { first: name.first + 1, ..name };
        assert!(matches!(decode(LINE, SHARD, renamed, &object), Err(Error::Misplaced { .. })));
        let newer = [&[FORMAT + 1], &object[1..]].concat();
        assert!(matches!(decode(LINE, SHARD, name, &newer), Err(Error::Format { .. })));
    }

    #[test]
    fn every_changed_bit_is_noticed() {
        let (name, object) = segment();
        let whole = decode(LINE, SHARD, name, &object).unwrap();
        for bit in 0..object.len() * 8 {
            let mut changed = object.to_vec();
            changed[bit / 8] ^= 1 << (bit % 8);
            if let Ok(read) = decode(LINE, SHARD, name, &changed) {
                assert_eq!(read, whole, "bit {bit}");
            }
        }
        for end in 0..object.len() {
            assert!(decode(LINE, SHARD, name, &object[..end]).is_err(), "{end}");
        }
    }
}
