//! Errors for users: a stable kind for programs, and a sentence for people.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::compat::reason::{self, Reason, without_reason};
use crate::{document, engine, ids};

/// The kind of a problem. Clients can rely on its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// The request is not well-formed.
    Malformed,
    /// The `Host` or `Origin` header names another server.
    Forbidden,
    /// The request has no token, or one that is unknown, revoked or expired.
    Unauthenticated,
    /// The sender lacks the right for this request.
    NotAllowed,
    /// An edge has signed the request, but sends it for another one.
    WrongReplica,
    /// The request came through a proxy, but the server trusts everybody who reaches it.
    Proxied,
    /// The collection does not exist.
    CollectionNotFound,
    /// The document does not exist.
    DocumentNotFound,
    /// The plugin does not exist.
    PluginNotFound,
    /// The core knows no node, edge or linked cluster with this name.
    ReplicaNotFound,
    /// The route does not exist.
    RouteNotFound,
    /// No stranded change or document has that id.
    StrandedNotFound,
    /// The transaction has ended, or its node has lost it.
    TransactionNotFound,
    /// The route does not accept this HTTP method.
    MethodNotAllowed,
    /// A collection with this name exists, with another policy, template or text fields.
    CollectionExists,
    /// This replica may not write to this collection.
    NotWritableHere,
    /// A document that the transaction has read has changed. The transaction has ended without an effect.
    Changed,
    /// Transactions waited for each other's locks. This one has ended without an effect.
    Deadlock,
    /// A transaction has kept its lock on the document for too long. Try again later.
    Locked,
    /// The idempotency key was used for another request.
    KeyReused,
    /// The cursor belongs to another timeline, or is older than the data that is kept.
    CursorGone,
    /// The moment is older than the history that is kept, or of another timeline.
    PastHorizon,
    /// The document's version does not meet the conditions of the request.
    PreconditionFailed,
    /// This replica does not know the version that the request names as its base.
    UnknownBase,
    /// The request exceeds a size limit.
    TooLarge,
    /// The document's history has reached its limit.
    HistoryFull,
    /// The route does not accept bodies in this format.
    UnsupportedMediaType,
    /// The collection's policy, or its plugin, rejects the request.
    Refused,
    /// Too many requests are waiting. Try again later.
    Overloaded,
    /// A bug. The log has the details.
    Internal,
    /// The request cannot be carried out at the moment, for example because no leader is reachable. Try again later.
    Unavailable,
    /// An operator has paused the replication with the sender.
    Paused,
    /// The disk is full.
    DiskFull,
    /// The collection has no index with this name.
    IndexNotFound,
    /// An index with this name exists, with other fields.
    IndexExists,
    /// The query would examine too much data.
    QueryTooCostly,
    /// An edge had stored the write, but the core has not accepted it.
    Stranded,
}

/// The error for a write that names a base version in a collection whose documents cannot merge with past versions.
pub const NO_BASE: &str =
    "this collection's policy does not support a base: leave it out, or use If-Match to require the newest version";

/// The finer name of [`Problem::erased`], and the kind of such a refusal at an edge.
pub const ERASED: &str = "erased";

impl ProblemKind {
    /// The kind's name in answers. It never changes.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Malformed => "malformed",
            Self::Forbidden => "forbidden",
            Self::Unauthenticated => "unauthenticated",
            Self::NotAllowed => "not-allowed",
            Self::WrongReplica => "wrong-replica",
            Self::Proxied => "proxied",
            Self::CollectionNotFound => "collection-not-found",
            Self::DocumentNotFound => "document-not-found",
            Self::PluginNotFound => "plugin-not-found",
            Self::StrandedNotFound => "stranded-not-found",
            Self::ReplicaNotFound => "replica-not-found",
            Self::RouteNotFound => "route-not-found",
            Self::MethodNotAllowed => "method-not-allowed",
            Self::CollectionExists => "collection-exists",
            Self::NotWritableHere => "not-writable-here",
            Self::TransactionNotFound => "transaction-not-found",
            Self::Changed => "changed",
            Self::Deadlock => "deadlock",
            Self::Locked => "locked",
            Self::KeyReused => "key-reused",
            Self::CursorGone => "cursor-gone",
            Self::PastHorizon => "past-horizon",
            Self::PreconditionFailed => "precondition-failed",
            Self::UnknownBase => "unknown-base",
            Self::TooLarge => "too-large",
            Self::HistoryFull => "history-full",
            Self::UnsupportedMediaType => "unsupported-media-type",
            Self::Refused => "refused",
            Self::Overloaded => "overloaded",
            Self::Internal => "internal",
            Self::Unavailable => "unavailable",
            Self::Paused => "paused",
            Self::DiskFull => "disk-full",
            Self::IndexNotFound => "index-not-found",
            Self::IndexExists => "index-exists",
            Self::Stranded => "stranded",
            Self::QueryTooCostly => "query-too-costly",
        }
    }
}

/// Whether a write that was answered with [`ProblemKind::Unavailable`] may have happened.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The write did not happen and never will. It is safe to send it again.
    NotProposed,
    /// The write may have happened, or may still happen. Read the document before you send the write again.
    Unknown,
    /// This cluster has committed the write, but a majority of the linked clusters has not confirmed it yet. Or this edge
    /// has stored it, and has no verdict of the core yet. Do not send it again.
    Here,
}

/// Why a request was not carried out. Over HTTP it is sent as a problem document (RFC 9457).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{detail}")]
pub struct Problem {
    /// The kind of the problem.
    pub kind: ProblemKind,
    /// One sentence that says what is wrong, with the field and the limit if there is one, and what to do.
    pub detail: String,
    /// For a write that failed with [`ProblemKind::Unavailable`]: whether it may have happened.
    pub outcome: Option<Outcome>,
}

impl Problem {
    /// The refusal of a write to an erased document.
    #[must_use]
    pub fn erased() -> Self {
        Self::new(ProblemKind::Refused, reason::ERASED)
    }

    /// Whether this is [`Self::erased`], perhaps with a subject.
    #[must_use]
    pub fn is_erased(&self) -> bool {
        Reason::of(self) == Some(Reason::Erased)
    }

    /// A file is named, but has not arrived.
    #[doc(hidden)]
    #[must_use]
    pub fn attachment_pending() -> Self {
        Self::new(ProblemKind::Changed, reason::FILE_PENDING)
    }

    /// Whether a file was read before its upload was complete.
    #[must_use]
    pub fn is_attachment_pending(&self) -> bool {
        Reason::of(self) == Some(Reason::FilePending)
    }

    /// A problem of this kind, without an outcome.
    #[must_use]
    pub fn new(kind: ProblemKind, detail: impl Into<String>) -> Self {
        Self { kind, detail: detail.into(), outcome: None }
    }

    /// A problem of the kind [`ProblemKind::Unavailable`], for a write with this outcome.
    #[must_use]
    pub fn unavailable(outcome: Outcome, detail: impl Into<String>) -> Self {
        Self { kind: ProblemKind::Unavailable, detail: detail.into(), outcome: Some(outcome) }
    }

    /// The same problem, with the name of the document or field that it concerns before its sentence.
    #[must_use]
    pub fn about(self, subject: impl std::fmt::Display) -> Self {
        Self { detail: format!("{subject}: {}", self.detail), ..self }
    }
}

impl From<ids::Error> for Problem {
    fn from(error: ids::Error) -> Self {
        Self::new(ProblemKind::Malformed, error.to_string())
    }
}

impl From<document::Error> for Problem {
    fn from(error: document::Error) -> Self {
        let kind = match error {
            document::Error::TooLarge { .. } => ProblemKind::TooLarge,
            document::Error::Syntax(_)
            | document::Error::NotAnObject { .. }
            | document::Error::TooDeep { .. }
            | document::Error::ReservedName { .. }
            | document::Error::Integer { .. } => ProblemKind::Malformed,
        };
        Self::new(kind, error.to_string())
    }
}

impl From<engine::Error> for Problem {
    fn from(error: engine::Error) -> Self {
        let kind = match error {
            engine::Error::Document(error) => return error.into(),
            engine::Error::Malformed { .. } => ProblemKind::Malformed,
            engine::Error::Limit { .. } => ProblemKind::HistoryFull,
            engine::Error::UnknownBase => ProblemKind::UnknownBase,
            engine::Error::Unavailable { .. } => return Self::unavailable(Outcome::NotProposed, error.to_string()),
            engine::Error::MissingDependency { .. }
            | engine::Error::WrongActor { .. }
            | engine::Error::CreatedAgain
            | engine::Error::Refused { .. }
            | engine::Error::PluginFailed { .. }
            | engine::Error::SequenceReused { .. } => ProblemKind::Refused,
        };
        // The sentence may be that of a plugin.
        Self::new(kind, without_reason(error.to_string()))
    }
}
