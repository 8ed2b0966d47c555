//! The answers to requests that may be sent again. Each has two rows: the answer under its key, and an entry in an index
//! by age. One more row counts them.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_model::problem::{Problem, ProblemKind};
use skerry_model::request::Address;
use skerry_model::{Nonce, Scn};
use skerry_store::{KeyRange, OrderedStore};

use super::{RowKind, Unreadable};
use crate::shard::transaction::Answer;

#[derive(Debug, Clone, PartialEq, Serialize_tuple, Deserialize_tuple)]
pub struct StoredAnswer {
    /// A hash of the request.
    pub request: Nonce,
    pub result: Result<Answer, Problem>,
}

impl StoredAnswer {
    /// See [`LinkNote::Announce`](crate::shard::record::LinkNote::Announce). No other temporary problem is ever stored.
    #[must_use]
    pub fn is_announcement(&self) -> bool {
        self.result.as_ref().is_err_and(|problem| problem.kind == ProblemKind::Unavailable)
    }
}

/// The documents whose content a stored answer must lose.
#[doc(hidden)]
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct ErasedViews {
    pub answer: Nonce,
    pub documents: BTreeSet<Address>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize_tuple, Deserialize_tuple)]
pub struct AnswerTally {
    /// How much all answers count towards [`KEYS_MAX`](crate::shard::limits::KEYS_MAX).
    pub counted: u64,
    /// All answers below this SCN are deleted.
    pub oldest: Scn,
}

#[must_use]
pub fn key(name: Nonce) -> Bytes {
    [&[RowKind::Answer as u8][..], name.as_bytes()].concat().into()
}

pub(super) fn decode_key(key: &[u8]) -> Result<Nonce, Unreadable> {
    let name = key.get(1..).and_then(|name| name.try_into().ok());
    name.map(Nonce::from_bytes).ok_or_else(|| super::malformed("answer", key))
}

#[must_use]
pub fn encode(answer: &StoredAnswer) -> Bytes {
    super::encode(answer)
}

/// Reads the answer under a key.
///
/// # Errors
/// When the row cannot be read, or decoded.
pub fn read<E>(rows: &(impl OrderedStore + ?Sized), name: Nonce) -> Result<Option<StoredAnswer>, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&key(name))?.map(|row| super::decode("answer", &row)).transpose()?)
}

/// The key of an answer's entry in the index. `scn` is that of the record that stored the answer.
#[must_use]
pub fn age_key(scn: Scn, name: Nonce) -> Bytes {
    super::timed_key(RowKind::AnswerAge, scn, name)
}

/// The entries of the index that are at least `from` and below `before`.
#[must_use]
pub fn stored_between(from: Scn, before: Scn) -> KeyRange {
    super::timed_keys(RowKind::AnswerAge, from, before)
}

#[must_use]
pub fn encode_age(counted: u64) -> Bytes {
    super::encode(&counted)
}

/// Decodes an entry of the index: its SCN, the name of its key, and how much the answer counts.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_age(key: &[u8], value: &[u8]) -> Result<(Scn, Nonce, u64), Unreadable> {
    let (scn, name) = super::decode_timed_key(RowKind::AnswerAge, key)?;
    Ok((scn, name, super::decode("age of an answer", value)?))
}

#[must_use]
pub const fn tally_key() -> Bytes {
    Bytes::from_static(&[RowKind::AnswerTally as u8])
}

#[must_use]
pub fn encode_tally(tally: &AnswerTally) -> Bytes {
    super::encode(tally)
}

/// # Errors
/// When the row cannot be read, or decoded.
pub fn tally<E>(rows: &(impl OrderedStore + ?Sized)) -> Result<AnswerTally, E>
where
    E: From<skerry_store::Error> + From<Unreadable>,
{
    Ok(rows.get(&tally_key())?.map(|row| super::decode("tally of answers", &row)).transpose()?.unwrap_or_default())
}
