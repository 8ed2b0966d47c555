//! Refused work: the stranded changes and transactions that an edge offers to the core, where others can apply or discard them.
//!
//! An edge offers a [`WorkReport`], and gets a [`WorkFate`] for each entry. All of the work is its
//! claim: the core proves only who has sent it.
//!
//! Work counts once. Applying it, discarding it and the edge's own retry each consume its id in their commit, which fails if
//! the id is consumed already. A retry names the id in the field `retries` of its change frames.
//!
//! 1. `Replica::next_offers` (`replicas/edge/src/replica/offers.rs`) stores a ticket for each stranded change or transaction, and the edge
//!    offers the work.
//! 2. `SyncService::take_report` logs it in the shard of the document that caused the refusal. `apply` counts it against its writer.
//! 3. The core shows an entry to those who may write all its documents now (`host/services/src/documents/refused.rs`).
//! 4. `TransactionService::apply_work` merges each write with its present document (`host/shard/src/evaluate/refused.rs`), and commits the
//!    results as one transaction of the applier.
//! 5. An apply and a retry consume the id in each shard that they write. A consumed id keeps a small row for good, because its edge may
//!    return at any time.
//! 6. The edge asks about its tickets now and then, and drops the work that was applied or discarded.
//!
//! The core does not keep what it refuses, because a change can build on others that the core lacks, and an edge strands some changes by
//! itself.

use std::collections::BTreeSet;

use bytes::Bytes;
use ciborium::Value;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use skerry_model::document::{self, View};
use skerry_model::limits::TRANSACTION_DOCUMENTS_MAX;
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{ClusterId, Nonce, Scn, ShardId, Timeline, cbor};

use crate::bounded;
use crate::change::{self, Original, with_field};
use crate::limits::{OFFERS_MAX, REFUSAL_CHARS_MAX, REPORTED_TICKETS_MAX};
use crate::message::Refusal;

/// The kind of refusal for a retry of work that somebody has applied or discarded.
pub const ALREADY_DECIDED: &str = "already-decided";
/// The kind of refusal for a retry of work that another cluster lists, unless that is retired. Only that cluster can consume its id.
pub const LISTED_ELSEWHERE: &str = "listed-elsewhere";

const FIELD: &str = "retries";
/// The field is the last one of a frame, and is shorter than this.
const FIELD_BYTES_MAX: usize = 128;
/// More than the encoding adds to a write or to an entry.
const FRAME_BYTES: usize = 256;

/// Proves that an edge owns an entry. Others know only the [id](Self::id).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The cluster and the shard to which the work was offered.
    pub home: Option<(ClusterId, ShardId)>,
    /// The timeline of that cluster at the first offer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeline: Option<Timeline>,
    order: u64,
    secret: Nonce,
}

impl Ticket {
    /// The ticket for work that begins with this change. All copies of a folder find the same one.
    #[must_use]
    pub fn new(first: &Original, position: u64, time_ms: i64) -> Self {
        let hash = blake3::hash(&cbor::encode(&(FIELD, first.incarnation, first.sequence, position)));
        let secret = Nonce::from_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"));
        Self {
            home: None,
            timeline: None,
            order: (u64::try_from(time_ms).unwrap_or(0) << 16) | (position & 0xffff),
            secret,
        }
    }

    #[must_use]
    pub fn offered_to(self, cluster: ClusterId, shard: ShardId, timeline: Option<Timeline>) -> Self {
        Self { home: Some((cluster, shard)), timeline: self.timeline.or(timeline), ..self }
    }

    /// The ids of one edge sort in the order of its writes.
    #[must_use]
    pub fn id(&self) -> Nonce {
        let mut id = [0; 16];
        id[..8].copy_from_slice(&self.order.to_be_bytes());
        id[8..].copy_from_slice(&blake3::hash(&cbor::encode(&(self.order, self.secret))).as_bytes()[..8]);
        Nonce::from_bytes(id)
    }

    /// Whether an edge has written the work with this id before the `other` one. Unlike the order of the ids, that needs no right clock.
    #[doc(hidden)]
    #[must_use]
    pub fn precedes(id: Nonce, other: Nonce) -> bool {
        let position = |id: Nonce| i16::from_be_bytes([id.as_bytes()[6], id.as_bytes()[7]]);
        position(other).wrapping_sub(position(id)) > 0
    }

    /// `None` if the change is no retry.
    #[must_use]
    pub fn in_frame(frame: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Retry {
            retries: Ticket,
        }
        let end = &frame[frame.len().saturating_sub(FIELD_BYTES_MAX)..];
        end.windows(FIELD.len()).find(|bytes| *bytes == FIELD.as_bytes())?;
        cbor::decode(frame).ok().map(|Retry { retries }| retries)
    }
}

/// Adds the ticket, if there is one, as the last field of a new change frame.
///
/// # Errors
/// If the frame is no change, or becomes too large.
pub fn with_ticket(frame: Bytes, ticket: Option<Ticket>) -> Result<Bytes, change::Error> {
    let Some(ticket) = ticket else { return Ok(frame) };
    with_field(&frame, FIELD, Value::serialized(&ticket).expect("a ticket has only plain values"))
}

/// One write, or all writes of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedWork {
    /// When it was written, in milliseconds since 1970.
    pub time_ms: i64,
    pub refusal: Refusal,
    /// The first one has caused the refusal. Its shard lists the work.
    #[serde(deserialize_with = "bounded::list::<TRANSACTION_DOCUMENTS_MAX, _, _>")]
    pub writes: Vec<RefusedWrite>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedWrite {
    pub at: Address,
    pub base: Base,
    pub edit: Edit,
    /// Whether the write had `If-None-Match: *`.
    pub is_create_only: bool,
    /// The [cursor](crate::creation::SelectedCreation::cursor) of an edge with a selector that saw no document, or only its own creation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cursor: Option<Scn>,
}

/// What the writer saw.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Base {
    /// No document, or the edge has not kept it.
    None,
    Whole(View),
    /// The fields that the patch names.
    Named(View),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Edit {
    Put(View),
    /// A merge patch, as JSON.
    Patch(Bytes),
    Delete,
    /// An operation as JSON. An edit of texts also has a digest of the texts that its writer saw.
    Operation(Bytes, Option<ByteArray<32>>),
}

impl Edit {
    #[must_use]
    pub fn json(&self) -> &[u8] {
        match self {
            Self::Put(document) => document.bytes(),
            Self::Patch(json) | Self::Operation(json, _) => json,
            Self::Delete => &[],
        }
    }
}

impl Base {
    #[must_use]
    pub const fn view(&self) -> Option<&View> {
        match self {
            Self::None => None,
            Self::Whole(view) | Self::Named(view) => Some(view),
        }
    }
}

impl RefusedWrite {
    /// The base with the edit. `None` for a delete and for an operation.
    ///
    /// # Errors
    /// If the write is not valid.
    pub fn result(&self) -> Result<Option<View>, document::Error> {
        Ok(match &self.edit {
            Edit::Put(document) => Some(document.clone()),
            Edit::Patch(patch) => {
                let mut value = self.base.view().map(View::object).transpose()?.unwrap_or_default().into();
                json_patch::merge(&mut value, &document::parse(patch)?.into());
                Some(View::of(&document::check(value)?)?)
            }
            Edit::Delete | Edit::Operation(..) => None,
        })
    }

    fn check(&self) -> Result<(), Problem> {
        let put = if let Edit::Put(document) = &self.edit { Some(document) } else { None };
        for view in self.base.view().into_iter().chain(put) {
            if View::of(&document::parse(view.bytes())?)? != *view {
                return Err(malformed("a document of the work is not canonical"));
            }
        }
        if let Edit::Operation(operation, _) = &self.edit {
            document::parse(operation)?;
        }
        Ok(self.result().map(drop)?)
    }
}

impl RefusedWork {
    /// About how many bytes it takes. The estimate is never too low.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let of_write = |RefusedWrite { at, base, edit, .. }: &RefusedWrite| {
            FRAME_BYTES + at.key.as_str().len() + base.view().map_or(0, |view| view.bytes().len()) + edit.json().len()
        };
        2 * FRAME_BYTES
            + self.refusal.kind.len()
            + self.refusal.detail.len()
            + self.writes.iter().map(of_write).sum::<usize>()
    }

    /// Checks work that an edge has sent. Afterwards all its JSON can be read.
    ///
    /// # Errors
    /// A problem that says what is wrong.
    pub fn check(&self) -> Result<(), Problem> {
        let documents: BTreeSet<_> = self.writes.iter().map(|write| &write.at).collect();
        if documents.is_empty() || documents.len() != self.writes.len() {
            return Err(malformed("the work must have at least one write, and at most one to each document"));
        }
        if [&self.refusal.kind, &self.refusal.detail].iter().any(|text| text.chars().count() > REFUSAL_CHARS_MAX) {
            return Err(malformed("the refusal of the work is too long"));
        }
        self.writes.iter().try_for_each(RefusedWrite::check)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WorkReport {
    #[serde(deserialize_with = "bounded::list::<OFFERS_MAX, _, _>")]
    pub offers: Vec<(Ticket, RefusedWork)>,
    /// Earlier offers, of which the edge wants to know the fate.
    #[serde(deserialize_with = "bounded::list::<REPORTED_TICKETS_MAX, _, _>")]
    pub listed: Vec<Ticket>,
    /// Earlier offers that were discarded at the edge.
    #[serde(deserialize_with = "bounded::list::<REPORTED_TICKETS_MAX, _, _>")]
    pub discarded: Vec<Ticket>,
}

impl WorkReport {
    /// In the order of their fates in the answer.
    pub fn tickets(&self) -> impl Iterator<Item = &Ticket> {
        self.offers.iter().map(|(ticket, _)| ticket).chain(&self.listed).chain(&self.discarded)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkFate {
    /// The core does not list it: it has declined the offer, or was restored since.
    Absent,
    Listed,
    /// By somebody at the core, or by a retry.
    Applied,
    Discarded,
}

fn malformed(detail: &str) -> Problem {
    Problem::new(ProblemKind::Malformed, detail)
}

#[cfg(test)]
mod tests {
    use skerry_model::engine::Delta;
    use skerry_model::{CollectionId, Epoch, Incarnation};

    use super::*;
    use crate::change::Change;

    fn ticket(position: u64, time_ms: i64) -> Ticket {
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([1; 16]) };
        Ticket::new(&Original { replica: "van".parse().unwrap(), incarnation, sequence: 1 }, position, time_ms)
    }

    #[test]
    fn ids_sort_in_the_order_of_the_writes_and_do_not_depend_on_the_home() {
        let ids = [ticket(7, 1_000), ticket(8, 1_000), ticket(9, 1_001)].map(|ticket| ticket.id());
        assert!(ids.is_sorted_by(|one, next| one < next));
        assert_eq!(ticket(7, 1_000).offered_to(ClusterId::from_bytes([2; 16]), ShardId::new(3), None).id(), ids[0]);
    }

    #[test]
    fn the_order_of_two_writes_does_not_depend_on_their_times() {
        for position in [7, 0x7fff, 0xffff] {
            let [first, second] = [ticket(position, 9_000), ticket(position + 1, 1_000)].map(|ticket| ticket.id());
            assert!(
                Ticket::precedes(first, second) && !Ticket::precedes(second, first) && !Ticket::precedes(first, first)
            );
        }
    }

    #[test]
    fn a_frame_keeps_its_change_and_the_largest_ticket() {
        let (collection, key, delta) = (CollectionId::new(1), "k".parse().unwrap(), Delta(b"retries"[..].into()));
        let change =
            Change { sequence: 1, collection, key, epoch: Epoch::default(), time_ms: 0, delta, original: None };
        let largest = ticket(u64::MAX, i64::MAX).offered_to(
            ClusterId::from_bytes([255; 16]),
            ShardId::new(u16::MAX),
            Some(Timeline::from_bytes([255; 16])),
        );
        let (plain, frame) = (change.encode().unwrap(), with_ticket(change.encode().unwrap(), Some(largest)).unwrap());
        assert_eq!((Ticket::in_frame(&plain), Ticket::in_frame(&frame)), (None, Some(largest)));
        assert_eq!(Change::decode(&frame).unwrap(), change);
    }

    #[test]
    fn work_with_damaged_json_or_one_document_twice_is_refused() {
        let at = Address { collection: "orders".parse().unwrap(), key: "1".parse().unwrap() };
        let is_valid = |edits: &[Edit]| {
            let write = |edit: &Edit| RefusedWrite {
                at: at.clone(),
                base: Base::None,
                edit: edit.clone(),
                is_create_only: false,
                cursor: None,
            };
            RefusedWork { time_ms: 0, refusal: Refusal::already_exists(), writes: edits.iter().map(write).collect() }
                .check()
                .is_ok()
        };
        let put = |json: &'static str| Edit::Put(View::from_canonical(json.into()));
        assert!(is_valid(&[put(r#"{"a":1,"b":2}"#)]) && is_valid(&[Edit::Patch(r#"{"a":null}"#.into())]));
        for wrong in [put(r#"{"b":2,"a":1}"#), put("{"), Edit::Patch("1".into()), Edit::Operation("{".into(), None)] {
            assert!(!is_valid(&[wrong]));
        }
        assert!(!is_valid(&[]) && !is_valid(&[Edit::Delete, Edit::Delete]));
    }
}
