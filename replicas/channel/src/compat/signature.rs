//! A [`Signature`] travels and is stored in the released fields that carry a [`User`]: its name and each role, with U+001F after each.

use crate::authority::{Authority, Scope, Signature};
use crate::user::User;

/// Neither a name nor a role can contain it.
const SEPARATOR: char = '\u{1f}';

pub(crate) fn encode<'a>(name: &'a str, roles: impl IntoIterator<Item = &'a str>) -> User {
    let mut text = String::new();
    for part in [name].into_iter().chain(roles) {
        text.push_str(part);
        text.push(SEPARATOR);
    }
    User(text.into())
}

pub(crate) fn name(writer: &User) -> &str {
    writer.0.split_once(SEPARATOR).map_or(&writer.0, |(name, _)| name)
}

/// `None` if the writer is no signature.
pub(crate) fn roles(writer: &User) -> Option<impl Iterator<Item = &str>> {
    Some(writer.0.split_once(SEPARATOR)?.1.split_terminator(SEPARATOR))
}

impl Authority {
    /// The authority of a client whose request another node has forwarded.
    #[must_use]
    pub fn decode(writer: Option<User>, scope: Scope) -> Self {
        match writer.as_ref().and_then(Signature::decode) {
            Some(signature) => Self::Client { signature, scope },
            None => Self::UnsignedClient { user: writer, scope },
        }
    }

    /// The writer, as messages and versions have it.
    #[must_use]
    pub const fn encoded_writer(&self) -> Option<&User> {
        match self {
            Self::Client { signature, .. } | Self::Restore { signature, .. } => Some(signature.encoded()),
            Self::UnsignedClient { user, .. } => user.as_ref(),
            Self::Expiry => None,
        }
    }

    /// Replaces the signature by its user, because nodes before format 16 know only users.
    #[must_use]
    pub fn without_signature(self) -> Self {
        match self {
            Self::Client { signature, scope } => Self::UnsignedClient { user: signature.encoded().signed_in(), scope },
            Self::Restore { .. } => self.without_restore().without_signature(),
            Self::UnsignedClient { .. } | Self::Expiry => self,
        }
    }

    /// Before format 17, a restore writes like any client.
    #[must_use]
    pub fn without_restore(self) -> Self {
        match self {
            Self::Restore { signature, id: _ } => Self::Client { signature, scope: Scope::KeyChecked },
            Self::Client { .. } | Self::UnsignedClient { .. } | Self::Expiry => self,
        }
    }
}
