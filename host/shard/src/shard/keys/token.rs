//! The tokens of people and programs, on shard 0.

use bytes::Bytes;
use serde_tuple::{Deserialize_tuple, Serialize_tuple};
use skerry_channel::enrolment::EdgeNames;
use skerry_channel::rights::Rights;
use skerry_channel::token::{TokenHash, TokenId};
use skerry_model::TokenName;
use skerry_store::KeyRange;

use super::{RowKind, Unreadable};

/// What is stored of a token. Its secret is not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct StoredToken {
    /// No two tokens have the same name.
    pub name: TokenName,
    pub hash: TokenHash,
    pub rights: Rights,
    /// In milliseconds since 1970.
    pub created_ms: u64,
    /// In milliseconds since 1970. `None` if the token does not expire.
    pub expires_ms: Option<u64>,
    /// Only for a token that does nothing but give new edges their names.
    pub enrols: Option<Enrols>,
}

/// Which edges a token can enrol. They get the rights of the token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize_tuple, Deserialize_tuple)]
pub struct Enrols {
    pub names: EdgeNames,
    /// How many more edges can use the token.
    pub left: u32,
    /// Whether an edge may take a name that belongs to another key.
    pub replaces_key: bool,
}

impl StoredToken {
    /// Whether the token has not expired at this time, in milliseconds since 1970.
    #[must_use]
    pub fn is_valid_at(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|expires| now_ms < expires)
    }
}

#[must_use]
pub fn key(id: TokenId) -> Bytes {
    [&[RowKind::Token as u8][..], id.as_bytes()].concat().into()
}

/// All tokens.
#[must_use]
pub fn all() -> KeyRange {
    KeyRange::prefix(Bytes::from_static(&[RowKind::Token as u8]))
}

/// Decodes the id in a key.
///
/// # Errors
/// [`Unreadable`].
pub fn decode_key(key: &[u8]) -> Result<TokenId, Unreadable> {
    let id = key.strip_prefix(&[RowKind::Token as u8]).and_then(|id| id.try_into().ok());
    id.map(TokenId::from_bytes).ok_or_else(|| super::malformed("token", key))
}

#[must_use]
pub fn encode(token: &StoredToken) -> Bytes {
    super::encode(token)
}

/// Decodes a token.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: &[u8]) -> Result<StoredToken, Unreadable> {
    super::decode("token", value)
}
