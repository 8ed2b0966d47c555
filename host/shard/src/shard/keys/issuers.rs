//! The trusted identity providers and their keys: one row on shard 0, since format 14.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skerry_channel::rights::Rights;
use skerry_model::{Nonce, TokenName};

use super::{RowKind, Unreadable};

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Issuers {
    /// Counts the changes. A record replaces only the revision before its own.
    pub revision: u64,
    pub by_name: BTreeMap<TokenName, StoredIssuer>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredIssuer {
    /// Changes with the settings, which ends streams and tickets.
    pub id: Nonce,
    pub settings: IssuerSettings,
    pub keys: Vec<IssuerKey>,
    /// Why the last fetch failed.
    pub error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuerSettings {
    pub issuer: String,
    /// `None` for OpenID discovery.
    pub jwks: Option<String>,
    pub audience: String,
    /// With placeholders for claims. Since format 16 also with the required claims, and then `audience` may be empty.
    pub may: Rights,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct IssuerKey {
    pub id: Option<String>,
    pub public: KeyMaterial,
}

/// A token can only choose among the algorithms for the kind of its key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum KeyMaterial {
    Rsa {
        modulus: Bytes,
        exponent: Bytes,
    },
    /// An uncompressed point. With 97 bytes, it is on the curve P-384.
    P256(Bytes),
    Ed25519(Bytes),
}

#[must_use]
pub const fn key() -> Bytes {
    Bytes::from_static(&[RowKind::Issuers as u8])
}

#[must_use]
pub fn encode(issuers: &Issuers) -> Bytes {
    super::encode(issuers)
}

/// Decodes the row. A cluster without it has no issuers.
///
/// # Errors
/// [`Unreadable`].
pub fn decode(value: Option<&[u8]>) -> Result<Issuers, Unreadable> {
    value.map_or_else(|| Ok(Issuers::default()), |value| super::decode("issuers", value))
}
