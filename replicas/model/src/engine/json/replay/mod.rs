//! Decides concurrent writes by a replay, so that a resolver counts each write once.
//!
//! One common ancestor is not enough for that. If two writers have seen each other's sales and sell again, their common
//! past has two values. If two of three writers share a sale, the ancestor of all three lies before it. So:
//!
//! 1. **Each write has a base**: the value that its writer saw. Where that is not what Automerge has, the change says
//!    so in an annotation. The base of a change without one is the view of its past.
//! 2. **A settlement is no edit.** It accepts a decision, and is never a candidate. If another write arrives, the edits
//!    behind the settlement are decided again.
//! 3. **The view is a replay.** It starts with one of the latest edits, whose value contains all that its writer saw.
//!    Each edit that this writer did not see is merged into it, with its own base.
//! 4. **A branch is one step** if it shares just one value with the rest. So a week offline costs one call.
//! 5. **A blind write costs nobody a write.** Its writer saw the built-in order instead of the decision: it is an
//!    Automerge client, or the resolver was missing or had failed. A replay never starts with such a write.
//!
//! The result depends only on the set of changes, and not on the order of their arrival.
//!
//! | file | |
//! |---|---|
//! | annotation.rs | what a change says about its base |
//! | annotate.rs | makes writes with annotations |
//! | plan.rs | the steps of a replay; knows no values |
//! | fields.rs | the replay of one field |
//! | whole.rs | the replay of a whole document |
//! | three_way.rs | differences between JSON values, and their merge in the built-in order |
//!
//! Recursive merge bases, as in git, would be exact too, but their cost grows with the history.

pub(super) mod annotate;
pub(super) mod annotation;
pub(super) mod fields;
pub(super) mod plan;
pub(super) mod three_way;
pub(super) mod whole;

use std::cell::Cell;

use super::limits::{REPLAY_DEPTH_MAX, REPLAY_STEPS_MAX};
use crate::engine::Error;
use crate::ids::PluginDigest;
use crate::policy::PluginError;

/// Why the built-in order decides instead of the resolver.
#[derive(Debug, Clone)]
pub(crate) struct Fallback {
    pub(super) reason: String,
    /// Whether it is the resolver's own fault.
    pub(super) failed: bool,
}

/// Why a replay has no result.
pub(crate) enum Undecided {
    /// The resolver has refused or failed.
    Plugin(Fallback),
    /// The replay is too long.
    Limit(String),
    Error(Error),
}

impl From<Error> for Undecided {
    fn from(error: Error) -> Self {
        Self::Error(error)
    }
}

impl Undecided {
    pub(super) fn of(plugin: PluginDigest, error: PluginError) -> Self {
        match error {
            PluginError::Refused { reason } => {
                Self::Plugin(Fallback { reason: format!("plugin {plugin}: {reason}"), failed: false })
            }
            PluginError::Plugin { reason, .. } => Self::failure(plugin, &reason),
            PluginError::Host { .. } => Self::Error(Error::Unavailable { reason: error.to_string() }),
        }
    }

    pub(super) fn failure(plugin: PluginDigest, reason: &str) -> Self {
        Self::Plugin(Fallback { reason: format!("plugin {plugin}: {reason}"), failed: true })
    }

    pub(super) fn into_fallback(self) -> Result<Fallback, Error> {
        match self {
            Self::Plugin(fallback) => Ok(fallback),
            Self::Limit(reason) => Ok(Fallback { reason, failed: false }),
            Self::Error(error) => Err(error),
        }
    }
}

/// Bounds the work for one view. No result is kept between views, so all replicas reach a limit at the same step.
#[derive(Default)]
pub(crate) struct Budget {
    steps: Cell<usize>,
    depth: Cell<usize>,
    /// The number of bases that had to be computed.
    pub(super) computed: Cell<usize>,
}

impl Budget {
    fn spend(&self, steps: usize) -> Result<(), Undecided> {
        self.steps.set(self.steps.get() + steps);
        if self.steps.get() > REPLAY_STEPS_MAX {
            return Err(Undecided::Limit(format!("a resolver merges at most {REPLAY_STEPS_MAX} concurrent writes")));
        }
        Ok(())
    }

    /// Computes the base of a change without an annotation, which may need further such bases.
    fn nested<T>(&self, base: impl FnOnce() -> Result<T, Undecided>) -> Result<T, Undecided> {
        let depth = self.depth.get();
        if depth == REPLAY_DEPTH_MAX {
            let reason = format!("over {depth} merges in a row do not name their bases: upgrade the edges, and settle");
            return Err(Undecided::Limit(reason));
        }
        self.computed.set(self.computed.get() + 1);
        self.depth.set(depth + 1);
        let base = base();
        self.depth.set(depth);
        base
    }
}
