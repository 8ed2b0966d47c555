//! The errors of a client.

use std::fmt;
use std::io;
use std::time::Duration;

use axum::http::Method;
use skerry_model::problem::{Outcome, Problem, ProblemKind};

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node answered with a problem.
    #[error("{problem}{}", outcome(.problem))]
    Problem {
        /// The problem.
        problem: Problem,
    },
    /// The node cannot be reached; nothing was sent.
    #[error("cannot reach {url}: {}", advice(.source))]
    Unreachable {
        /// The URL of the node.
        url: String,
        /// The cause.
        source: reqwest::Error,
    },
    /// The connection broke after the request was sent.
    #[error("the connection to {url} broke before the answer was complete{effect}{}", tls_hint(.url, .source))]
    Interrupted {
        /// The URL of the node.
        url: String,
        /// What the request may have done.
        effect: Effect,
        /// The cause.
        source: reqwest::Error,
    },
    /// The node did not answer in time.
    #[error("{url} did not answer within {} s{effect}", .after.as_secs_f64().round())]
    TimedOut {
        /// The URL of the node.
        url: String,
        /// How long the client waited.
        after: Duration,
        /// What the request may have done.
        effect: Effect,
    },
    /// A transaction was sent several times, and no answer says whether it has committed.
    #[error("it is unknown whether the transaction has committed: send the same request again later ({reason})")]
    Uncertain {
        /// What went wrong with a request that may have had its effect.
        reason: String,
    },
    /// The answer does not follow the HTTP contract of Skerry.
    #[error("{url} did not answer like a Skerry node: {reason}")]
    NotUnderstood {
        /// The URL of the node.
        url: String,
        /// What is wrong with the answer.
        reason: String,
    },
    /// The answer is longer than the client accepts.
    #[error("the answer of {url} is longer than {max} bytes, the limit of this client")]
    TooLarge {
        /// The URL of the node.
        url: String,
        /// The limit.
        max: usize,
    },
    /// The text is not the URL of a node.
    #[error("{found:?} is not the URL of a node, such as http://127.0.0.1:7400, or unix:PATH for its admin socket")]
    Url {
        /// The text.
        found: String,
    },
    /// The token has characters that a header cannot carry.
    #[error("the token has characters that an HTTP header cannot carry")]
    Token,
    /// The ETag has characters that a header cannot carry.
    #[error("the ETag has characters that an HTTP header cannot carry")]
    ETag,
    /// The certificates of authorities cannot be used.
    #[error(transparent)]
    Tls(#[from] skerry_tls::Error),
    /// The HTTP client cannot start.
    #[error("the HTTP client cannot start")]
    Start {
        /// The cause.
        source: reqwest::Error,
    },
}

/// What a request without an answer may have done. Its text continues the sentence of the error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Nothing: the request only reads.
    None,
    /// A write that may or may not have happened.
    Unknown,
}

impl Effect {
    pub(crate) fn of(method: &Method) -> Self {
        if method.is_safe() { Self::None } else { Self::Unknown }
    }
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => Ok(()),
            Self::Unknown => f.write_str(": the write may or may not have happened"),
        }
    }
}

fn outcome(problem: &Problem) -> &'static str {
    match problem.outcome {
        Some(Outcome::Unknown) => ": the write may or may not have happened",
        Some(Outcome::NotProposed | Outcome::Here) | None => "",
    }
}

/// A node with TLS answers plain HTTP with bytes that are no HTTP.
fn tls_hint(url: &str, error: &reqwest::Error) -> &'static str {
    let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let is_no_http = causes.any(|cause| cause.downcast_ref::<hyper::Error>().is_some_and(hyper::Error::is_parse));
    if is_no_http && url.starts_with("http://") { "; if the node has a certificate, use https://" } else { "" }
}

/// What to do about a connection that was not opened.
fn advice(error: &reqwest::Error) -> String {
    let causes: Vec<_> = std::iter::successors(std::error::Error::source(error), |cause| cause.source()).collect();
    let refusal = causes.iter().map(ToString::to_string).rfind(|text| text.contains("certificate"));
    if let Some(refusal) = refusal {
        return format!(
            "name the authority of its certificate with --ca, and a host that the certificate names ({refusal})"
        );
    }
    let kind = causes.iter().find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind);
    let advice = match kind {
        // Only sockets have a path.
        Some(io::ErrorKind::NotFound) => {
            "there is no socket with this path: a node opens it once a majority of its cluster runs"
        }
        Some(io::ErrorKind::PermissionDenied) => "only the user who runs the node can open this socket",
        _ => "start it, or name another node with --url",
    };
    advice.to_owned()
}

impl Error {
    /// The problem that the node answered with, if it answered with one.
    #[must_use]
    pub fn problem(&self) -> Option<&Problem> {
        match self {
            Self::Problem { problem } => Some(problem),
            _ => None,
        }
    }

    /// Whether a write with this error has certainly not happened, and may succeed later.
    #[must_use]
    pub fn allows_retry(&self) -> bool {
        self.may_be_repeated(false)
    }

    /// Whether a read with this error may succeed later.
    #[must_use]
    pub fn is_temporary(&self) -> bool {
        matches!(self, Self::Unreachable { .. } | Self::Interrupted { .. } | Self::TimedOut { .. })
            || self.may_be_repeated(true)
    }

    /// Whether the request may be sent to another node: it cannot happen twice.
    pub(super) fn is_of_this_node(&self, only_reads: bool) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Problem { problem } => problem.kind == ProblemKind::Unavailable && self.may_be_repeated(only_reads),
            _ => false,
        }
    }

    /// Whether the request may be sent again: it cannot happen twice, and it may succeed later.
    pub(super) fn may_be_repeated(&self, only_reads: bool) -> bool {
        let Self::Problem { problem } = self else { return false };
        match problem.kind {
            ProblemKind::Overloaded | ProblemKind::Locked => true,
            ProblemKind::Unavailable => only_reads || problem.outcome == Some(Outcome::NotProposed),
            _ => false,
        }
    }
}
