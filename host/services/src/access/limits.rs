//! Limits of tokens, sessions, issuers and the audit log.

use std::time::Duration;

pub use skerry_api::limits::{TICKET_LIFETIME, TICKET_SECONDS_MAX};

/// Tokens and JWTs that a node remembers between requests.
pub const RECENT_TOKENS_MAX: usize = 50_000;
/// Entries of the audit log. Older ones are deleted.
pub const AUDIT_ENTRIES_MAX: usize = 10_000;
/// How many entries are deleted with a new one.
pub const AUDIT_FORGET_STEP: usize = 100;
/// Tokens of a cluster.
pub const TOKENS_MAX: usize = 10_000;
/// How long the link that `skerry console` prints can be used.
pub const SIGN_IN_LIFETIME: Duration = Duration::from_secs(2 * 60);
/// How long a browser stays signed in to the console.
pub const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);
/// Issuers of a cluster.
pub const ISSUERS_MAX: usize = 16;
/// Signing keys of an issuer.
pub const ISSUER_KEYS_MAX: usize = 32;
/// An issuer's URLs, its audience, and the id of a key.
pub const ISSUER_TEXT_BYTES_MAX: usize = 512;
/// The claim `sub`, and each claim in a right.
pub const CLAIM_BYTES_MAX: usize = 255;
/// A key set or a discovery document.
pub const KEYS_ANSWER_BYTES_MAX: usize = 256 << 10;
/// For discovery and the key set together.
pub const KEYS_FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest time between two fetches that unknown keys cause.
pub const KEYS_FETCH_PAUSE: Duration = Duration::from_secs(5);
/// The shortest time between two requests of a node for such a fetch.
pub const KEYS_ASK_PAUSE: Duration = Duration::from_secs(1);
/// How often keys are fetched anyway.
pub const KEYS_REFRESH: Duration = Duration::from_secs(5 * 60);
/// How soon a failed fetch is repeated.
pub const KEYS_RETRY: Duration = Duration::from_secs(30);
