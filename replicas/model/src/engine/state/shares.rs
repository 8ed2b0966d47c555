//! Shares: the parts of a state that only one replica may use, such as the rights of a bounded counter. The policy knows
//! the shares, and the core knows the replicas. Together they keep three rules:
//!
//! - An operation cannot increase the share of a replica that could not use it.
//! - Before each of its operations, the core takes over the shares of removed replicas.
//! - So the core accepts no further operation of a removed replica, not even one that was already on its way.

use bytes::Bytes;

use crate::engine::Error;
use crate::ids::Writer;
use crate::policy::MergePolicy;

/// What the core knows about the replicas.
pub trait Roster: Send + Sync {
    /// Whether this is an edge of this cluster that will never write again.
    ///
    /// # Errors
    /// [`Error::Unavailable`] when the core cannot tell now.
    fn is_removed(&self, replica: &Writer) -> Result<bool, Error>;

    /// Checks that a replica could use a share.
    ///
    /// # Errors
    /// [`Error::Refused`] with the reason, or [`Error::Unavailable`] when the core cannot tell now.
    fn check_recipient(&self, replica: &Writer) -> Result<(), Error>;
}

/// The state after the core has taken over the shares of all removed replicas.
pub(super) fn reclaim(
    policy: &dyn MergePolicy,
    roster: &dyn Roster,
    mut state: Bytes,
    core: &Writer,
) -> Result<Bytes, Error> {
    let holders = policy.shares(&state)?.unwrap_or_default().into_keys();
    for holder in holders.filter_map(|holder| holder.parse().ok()) {
        if roster.is_removed(&holder)? {
            // The law check does not call `reclaim`. The merge makes sure that the state only grows.
            state = policy.merge(&state, &policy.reclaim(&state, &holder, core)?)?;
        }
    }
    Ok(state)
}

/// Checks the step from one state to the next that `author` has made.
pub(super) fn check(
    policy: &dyn MergePolicy,
    roster: &dyn Roster,
    (before, after): (&Bytes, &Bytes),
    author: &Writer,
) -> Result<(), Error> {
    let Some((before, after)) = policy.shares(before)?.zip(policy.shares(after)?) else { return Ok(()) };
    if roster.is_removed(author)? {
        return Err(Error::Refused { reason: format!("{} was removed, and has lost its share", author.name()) });
    }
    for (holder, amount) in after {
        if amount > before.get(&holder).copied().unwrap_or_default() && holder != author.as_str() {
            let invalid = |_| Error::Refused { reason: format!("{holder:.80} is no replica's id") };
            roster.check_recipient(&holder.parse().map_err(invalid)?)?;
        }
    }
    Ok(())
}
