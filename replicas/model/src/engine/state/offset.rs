//! The record of a document's ended operations, with which a [`Subtraction`](crate::policy::Subtraction) takes them out of
//! the state of a late edit. This is an observed reset (Younes et al. 2017, "Compact resettable counters through causal
//! stability").
//!
//! The offset is kept beside the state, so older releases read the same document. They drop the offset when they write.
//! After a reset by such a release, the record begins again.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::delta::Life;
use super::seen::VersionVector;
use crate::policy::MergePolicy;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Offset {
    /// The operations that had ended before the record began. Two offsets can be compared only if these are equal.
    pub(super) since: VersionVector,
    pub(super) state: Bytes,
}

impl Offset {
    /// The `recorded` offset, or a new record that begins after `ended`. `None` if the policy cannot subtract.
    pub(super) fn of(policy: &dyn MergePolicy, recorded: Option<&Self>, ended: &VersionVector) -> Option<Self> {
        policy.subtraction()?;
        recorded.cloned().or_else(|| Some(Self { since: ended.clone(), state: policy.empty().ok()? }))
    }

    /// The offset after these lives have ended too.
    pub(super) fn after<'a>(
        mut self,
        policy: &dyn MergePolicy,
        lives: impl IntoIterator<Item = &'a Life>,
    ) -> Option<Self> {
        for life in lives {
            self.state = policy.subtraction()?.advance(&self.state, &life.state)?;
        }
        Some(self)
    }
}
