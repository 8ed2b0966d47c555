//! The user to whom an edge's data belongs.

use serde::{Deserialize, Serialize};
use skerry_channel::user::UserJwt;

use crate::core_client::Error;

/// A user at an identity provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    issuer: String,
    subject: String,
}

impl Account {
    /// The user whom a token names, without a check of its signature. `None` for a token of Skerry.
    #[must_use]
    pub fn of(token: &str) -> Option<Self> {
        let jwt = UserJwt::decode(token.trim())?;
        Some(Self { subject: jwt.claims["sub"].as_str()?.to_owned(), issuer: jwt.issuer })
    }

    /// Checks that the user of a token is this owner of an edge.
    ///
    /// # Errors
    /// [`Error::OtherUser`].
    pub fn check_is(&self, other: &Self) -> Result<(), Error> {
        let name = |Self { issuer, subject }: &Self| format!("{subject:?} of {issuer}");
        if self == other { Ok(()) } else { Err(Error::OtherUser { own: name(self), other: name(other) }) }
    }
}
