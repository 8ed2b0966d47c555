//! Users, who sign in at the application's identity provider and send its JWTs (RFC 7519).

use std::fmt;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use skerry_model::TokenName;

use crate::rights::Rights;

const OWNER_PREFIX: &str = "user ";
/// Follows the name in a signature, and each of its roles. Neither can contain it.
const SEPARATOR: char = '\u{1f}';
const OPERATOR: &str = "operator";

/// The name of an issuer and the claim `sub`, such as `app:alice`.
///
/// From format 16 on, each write travels with a *signature* in this type: the name of its writer, who need not be a user, and the
/// roles that a write rule sees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct User(Arc<str>);

impl User {
    #[must_use]
    pub fn new(issuer: &TokenName, subject: &str) -> Self {
        Self(format!("{issuer}:{subject}").into())
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.split_once(SEPARATOR).map_or(&self.0, |(name, _)| name)
    }

    /// `name` is that of a user, or a kind of sender and its name, such as `token backend`.
    #[doc(hidden)]
    #[must_use]
    pub fn signature(name: &str, rights: &Rights) -> Self {
        let mut text = String::new();
        for part in [name].into_iter().chain(rights.roles()) {
            text.push_str(part);
            text.push(SEPARATOR);
        }
        Self(text.into())
    }

    /// The signature of somebody on the node's own machine.
    #[doc(hidden)]
    #[must_use]
    pub fn operator() -> Self {
        static SIGNATURE: LazyLock<User> = LazyLock::new(|| User::signature(OPERATOR, &Rights::all()));
        SIGNATURE.clone()
    }

    /// `None` if this is no signature.
    #[doc(hidden)]
    #[must_use]
    pub fn roles(&self) -> Option<Vec<String>> {
        Some(self.0.split_once(SEPARATOR)?.1.split_terminator(SEPARATOR).map(str::to_owned).collect())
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signature_has_the_name_and_the_roles_of_its_writer() {
        let rights = Rights::of(["role:a b", "admin", "role:x:y"].map(|right| right.parse().unwrap()).into()).unwrap();
        let (ann, token) = (User::signature("app:ann lee", &rights), User::signature("token a:b", &Rights::none()));
        assert_eq!(
            (ann.as_str(), ann.roles().unwrap()),
            ("app:ann lee", ["a b", "admin", "x:y"].map(str::to_owned).into())
        );
        assert_eq!(ann.signed_in(), Some(User::new(&"app".parse().unwrap(), "ann lee")));
        assert_eq!(ann.signed_in().unwrap().roles(), None);
        assert_eq!((token.signed_in(), token.roles()), (None, Some(Vec::new())));
        assert_eq!((User::operator().signed_in(), User::operator().stored()), (None, None));
    }
}
