//! Problems as HTTP responses: problem documents (RFC 9457). Each kind of problem has one status and one title.

mod body;
#[cfg(feature = "http")]
mod response;

use skerry_model::problem::ProblemKind;
// Programs for release 0.1.0 import these from here.
#[doc(hidden)]
pub use skerry_model::problem::{Outcome, Problem};

#[cfg(feature = "http")]
pub(crate) use self::body::ProblemBody;
pub use self::body::{from_json, to_json};
#[cfg(feature = "http")]
pub use self::response::ProblemResponse;

/// The earlier name of [`ProblemKind`].
#[deprecated(note = "use `ProblemKind`")]
pub type Kind = ProblemKind;

/// The HTTP status for a kind of problem.
#[must_use]
pub const fn status(kind: ProblemKind) -> u16 {
    match kind {
        ProblemKind::Malformed => 400,
        ProblemKind::Unauthenticated => 401,
        ProblemKind::Forbidden | ProblemKind::NotAllowed | ProblemKind::Proxied | ProblemKind::WrongReplica => 403,
        ProblemKind::CollectionNotFound
        | ProblemKind::DocumentNotFound
        | ProblemKind::IndexNotFound
        | ProblemKind::PluginNotFound
        | ProblemKind::StrandedNotFound
        | ProblemKind::ReplicaNotFound
        | ProblemKind::TransactionNotFound
        | ProblemKind::RouteNotFound => 404,
        ProblemKind::MethodNotAllowed => 405,
        ProblemKind::CollectionExists
        | ProblemKind::IndexExists
        | ProblemKind::NotWritableHere
        | ProblemKind::Changed
        | ProblemKind::Stranded
        | ProblemKind::Deadlock => 409,
        ProblemKind::CursorGone | ProblemKind::PastHorizon => 410,
        ProblemKind::PreconditionFailed | ProblemKind::UnknownBase => 412,
        ProblemKind::TooLarge | ProblemKind::HistoryFull => 413,
        ProblemKind::UnsupportedMediaType => 415,
        ProblemKind::Refused | ProblemKind::KeyReused | ProblemKind::QueryTooCostly => 422,
        ProblemKind::Overloaded | ProblemKind::Locked => 429,
        ProblemKind::Internal => 500,
        ProblemKind::Unavailable | ProblemKind::Paused => 503,
        ProblemKind::DiskFull => 507,
    }
}

/// The title for a kind of problem: a short text for people.
#[must_use]
pub const fn title(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::Malformed => "The request is not well-formed",
        ProblemKind::Forbidden => "The host or origin of the request is not allowed",
        ProblemKind::Unauthenticated => "A valid token is needed",
        ProblemKind::NotAllowed => "The sender lacks a right",
        ProblemKind::Proxied => "The server does not expect a proxy",
        ProblemKind::WrongReplica => "The request is signed by another edge",
        ProblemKind::CollectionNotFound => "No such collection",
        ProblemKind::DocumentNotFound => "No such document",
        ProblemKind::PluginNotFound => "No such plugin",
        ProblemKind::StrandedNotFound => "No such stranded change",
        ProblemKind::ReplicaNotFound => "No such replica",
        ProblemKind::RouteNotFound => "No such route",
        ProblemKind::MethodNotAllowed => "The route does not support this method",
        ProblemKind::CollectionExists => "The collection already exists with other settings",
        ProblemKind::NotWritableHere => "This replica may not write this collection",
        ProblemKind::TransactionNotFound => "No such transaction",
        ProblemKind::Changed => "A document that the transaction has read has changed",
        ProblemKind::Deadlock => "Transactions waited for each other",
        ProblemKind::Locked => "A transaction has locked the document",
        ProblemKind::Stranded => "The core has not accepted the write",
        ProblemKind::KeyReused => "The key was used for another request",
        ProblemKind::CursorGone => "The cursor is no longer valid",
        ProblemKind::PastHorizon => "That moment can no longer be read",
        ProblemKind::PreconditionFailed => "A condition is not met",
        ProblemKind::UnknownBase => "This replica does not know that version",
        ProblemKind::TooLarge => "Too large",
        ProblemKind::HistoryFull => "The document's history has reached its limit",
        ProblemKind::UnsupportedMediaType => "The route does not accept this format",
        ProblemKind::Refused => "Refused",
        ProblemKind::Overloaded => "Too many requests",
        ProblemKind::Internal => "A bug in Skerry",
        ProblemKind::Unavailable => "Currently not possible",
        ProblemKind::Paused => "The replication is paused",
        ProblemKind::DiskFull => "The disk is full",
        ProblemKind::IndexNotFound => "No such index",
        ProblemKind::IndexExists => "The index already exists with other fields",
        ProblemKind::QueryTooCostly => "The query would examine too much data",
    }
}
