//! Limits of tokens, sessions and the audit log.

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
