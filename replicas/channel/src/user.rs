//! Users, who sign in at the application's identity provider and send its JWTs (RFC 7519).

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skerry_model::TokenName;

use crate::authority::OPERATOR;
use crate::compat::signature;

const OWNER_PREFIX: &str = "user ";

/// The name of an issuer and the claim `sub`, such as `app:alice`.
///
/// From format 16 on, the writer of a message or a version can also be another kind of sender, and carries its roles.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct User(pub(crate) Arc<str>);

impl User {
    #[must_use]
    pub fn new(issuer: &TokenName, subject: &str) -> Self {
        Self(format!("{issuer}:{subject}").into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        signature::name(self)
    }

    /// The user without roles. `None` for the signature of another kind of sender.
    #[doc(hidden)]
    #[must_use]
    pub fn signed_in(&self) -> Option<Self> {
        let (issuer, _) = self.as_str().split_once(':')?;
        (!issuer.contains(' ')).then(|| Self(self.as_str().into()))
    }

    /// What a version stores of its writer. The operator needs no bytes.
    #[doc(hidden)]
    #[must_use]
    pub fn stored(&self) -> Option<&Self> {
        Some(self).filter(|writer| writer.as_str() != OPERATOR)
    }

    /// The name under which transactions and idempotency keys belong to this user.
    #[must_use]
    pub fn owner_name(&self) -> Arc<str> {
        format!("{OWNER_PREFIX}{self}").into()
    }

    /// `None` if the owner is no user.
    #[must_use]
    pub fn of_owner(name: &str) -> Option<Self> {
        name.strip_prefix(OWNER_PREFIX).map(|user| Self(user.into()))
    }
}

impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A decoded JWT that names an issuer. Nothing in it is proved.
pub struct UserJwt<'a> {
    pub issuer: String,
    pub header: Value,
    pub claims: Value,
    /// The text that the signature covers.
    pub message: &'a str,
    pub signature: Vec<u8>,
}

impl<'a> UserJwt<'a> {
    /// Also decodes unknown algorithms, so that an error can name them.
    #[must_use]
    pub fn decode(text: &'a str) -> Option<Self> {
        let bytes = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).ok();
        let json = |part: &str| serde_json::from_slice::<Value>(&bytes(part)?).ok();
        let (message, signature) = text.rsplit_once('.')?;
        let (header, claims) = message.split_once('.')?;
        let (header, claims, signature) = (json(header)?, json(claims)?, bytes(signature)?);
        Some(Self { issuer: claims["iss"].as_str()?.to_owned(), header, claims, message, signature })
    }

    /// A claim such as `exp`, in milliseconds since 1970.
    #[must_use]
    pub fn time_ms(&self, claim: &str) -> Option<u64> {
        let time = Duration::try_from_secs_f64(self.claims[claim].as_f64()?).ok()?;
        time.as_millis().try_into().ok()
    }
}
