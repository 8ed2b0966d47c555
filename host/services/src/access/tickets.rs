//! Tickets: signed texts with which a web page acts for a token for a limited time. Every node accepts a ticket, because all
//! know the secret that signs it. Nothing is stored, so the console also works while the cluster has no quorum.

use skerry_channel::token::TokenId;
use skerry_model::{Nonce, Secret};

use crate::access::limits::{SESSION_LIFETIME, SIGN_IN_LIFETIME, TICKET_LIFETIME};

const ID_BYTES: usize = 8;
const EXPIRY_BYTES: usize = 8;

/// What a ticket is for. It is refused everywhere else.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Opens a WebSocket or an event stream, with which a web page cannot send a token.
    WebSocket,
    /// Stands in a link to the console, and is exchanged for a session.
    SignIn,
    /// Takes the place of a token in the console.
    Session,
    /// Opens a WebSocket at a node that asks for no tokens, and gives no rights.
    OpenNode,
}

impl Purpose {
    /// See [`Secret::prove`].
    const fn context(self) -> &'static str {
        match self {
            Self::WebSocket => "skerry sync, ticket for a web page",
            Self::SignIn => "skerry console, ticket in a link",
            Self::Session => "skerry console, session",
            Self::OpenNode => "skerry sync, ticket for a node without tokens",
        }
    }

    pub fn lifetime_ms(self) -> u64 {
        let lifetime = match self {
            Self::WebSocket | Self::OpenNode => TICKET_LIFETIME,
            Self::SignIn => SIGN_IN_LIFETIME,
            Self::Session => SESSION_LIFETIME,
        };
        u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX)
    }
}

/// For whom a ticket is, and until when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Ticket {
    pub(super) purpose: Purpose,
    /// The token that asked for the ticket. `None` for a node that trusts everybody who reaches it.
    pub(super) token: Option<TokenId>,
    /// In milliseconds since 1970.
    pub(super) expires_ms: u64,
}

impl Ticket {
    fn signature(self, secret: &Secret) -> Nonce {
        let token = self.token.map_or([0; ID_BYTES], |token| *token.as_bytes());
        secret
            .prove(self.purpose.context(), &[&[u8::from(self.token.is_some())], &token, &self.expires_ms.to_be_bytes()])
    }

    /// The ticket as text.
    pub(super) fn sign(self, secret: &Secret) -> String {
        let token = self.token.map(|token| hex::encode(token.as_bytes())).unwrap_or_default();
        format!(
            "{}.{}.{token}",
            hex::encode(self.signature(secret).as_bytes()),
            hex::encode(self.expires_ms.to_be_bytes())
        )
    }

    /// Reads a ticket. `None` if nobody who knows the secret has signed it.
    pub(super) fn read(purpose: Purpose, text: &str, secret: &Secret) -> Option<Self> {
        let mut parts = text.split('.');
        let (signature, expiry, token) = (parts.next()?, parts.next()?, parts.next()?);
        let mut expires = [0; EXPIRY_BYTES];
        hex::decode_to_slice(expiry, &mut expires).ok()?;
        let token = match token {
            "" => None,
            token => {
                let mut id = [0; ID_BYTES];
                hex::decode_to_slice(token, &mut id).ok()?;
                Some(TokenId::from_bytes(id))
            }
        };
        let ticket = Self { purpose, token, expires_ms: u64::from_be_bytes(expires) };
        let mut signed = [0; 16];
        hex::decode_to_slice(signature, &mut signed).ok()?;
        // Hashes are compared in the same time wherever they differ.
        let hash = |nonce: Nonce| blake3::hash(nonce.as_bytes());
        (hash(Nonce::from_bytes(signed)) == hash(ticket.signature(secret))).then_some(ticket)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_secret_makes_a_ticket() {
        let secret = |byte| Secret::new(Nonce::from_bytes([byte; 16]));
        let purpose = Purpose::SignIn;
        for token in [None, Some(TokenId::from_bytes([3; 8]))] {
            let ticket = Ticket { purpose, token, expires_ms: 5 };
            let text = ticket.sign(&secret(1));
            assert_eq!(Ticket::read(purpose, &text, &secret(1)), Some(ticket));
            assert_eq!(Ticket::read(purpose, &text, &secret(2)), None);
            assert_eq!(Ticket::read(Purpose::Session, &text, &secret(1)), None);
            assert_eq!(
                Ticket::read(purpose, &text.replace(".0000000000000005", ".0000000000000006"), &secret(1)),
                None
            );
        }
        let of_token = Ticket { purpose, token: Some(TokenId::from_bytes([3; 8])), expires_ms: 5 }.sign(&secret(1));
        assert_eq!(Ticket::read(purpose, of_token.trim_end_matches("0303030303030303"), &secret(1)), None);
        assert_eq!(Ticket::read(purpose, "", &secret(1)), None);
    }
}
