//! The lives of a document. The engine keeps the state of each creation apart, as a *life*, for as long as a delete may
//! hit one and not the other.
//!
//! - An edit joins all lives that its writer saw into one. If the writer saw no document, it begins a new life.
//! - A life is *deleted* while deletes have seen all its operations. Readers see the merged states of the other lives.
//! - An edit *ends* the lives that were deleted for its writer. Their states are dropped, so nothing can revive them.
//! - A *late edit* builds on a life that another writer has ended. The ended operations are subtracted from its state.
//!   All late edits form one life, the *late life*, because nothing records how the ended operations were joined.
//!
//! These rules depend on the set of operations, and not on their order. The last rule needs an [`Offset`], which plugins
//! and older releases do not have. Without one, the core refuses a change that would drop an edit that no delete has seen.
//!
//! A writer's edit joins or ends all its earlier operations. So a writer is in at most one life, and identifies it.
//!
//! Concurrent creations are kept apart because a merge policy cannot subtract states.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::delta::{CausalState, Life, SeparateLives};
use super::migrated;
use super::offset::Offset;
use super::seen::{Dot, VersionVector};
use crate::engine::Error;
use crate::ids::Writer;
use crate::limits::{LIVES_MAX, STATE_BYTES_MAX};
use crate::policy::MergePolicy;

/// Merges a state that has arrived, the second argument, into a known one. It may check the state first.
pub(super) type Merge<'a> = &'a dyn Fn(&Bytes, &Bytes) -> Result<Bytes, Error>;

/// What a merge does about a late edit of either side, if it cannot subtract the ended operations.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LateEdits {
    Refuse,
    Drop,
}

/// A document during a merge. All states are in the policy's current encoding.
pub(super) struct Lives<'a> {
    policy: &'a dyn MergePolicy,
    seen: VersionVector,
    covered: VersionVector,
    /// The operations of the lives that have ended.
    ended: VersionVector,
    offset: Option<Offset>,
    lives: Vec<Life>,
}

impl<'a> Lives<'a> {
    pub(super) fn of(policy: &'a dyn MergePolicy, held: Option<&CausalState>) -> Result<Self, Error> {
        let Some(held) = held else {
            let (seen, covered, ended, offset, lives) = Default::default();
            return Ok(Self { policy, seen, covered, ended, offset, lives });
        };
        let mut lives = held.lives();
        for life in &mut lives {
            life.state = migrated(policy, held.state_version, &life.state)?;
        }
        Ok(Self {
            policy,
            seen: held.seen.clone(),
            covered: held.covered.clone(),
            ended: held.ended().clone(),
            offset: held.offset.clone(),
            lives,
        })
    }

    /// Adds an edit whose author knew of no delete. `saw` is [`LastOperation::saw`](super::delta::LastOperation::saw).
    pub(super) fn edit(
        &mut self,
        (author, dot): (&Writer, Dot),
        saw: Option<&BTreeSet<Writer>>,
        mut state: Bytes,
        merge: Merge<'_>,
    ) -> Result<(), Error> {
        let seen = self.seen.replicas().filter(|writer| saw.is_none_or(|saw| saw.contains(writer)));
        // The author saw no reset. So of a writer with ended operations, it saw only these and late ones.
        let (ended, mut writers): (BTreeSet<_>, BTreeSet<_>) =
            seen.chain([author]).cloned().partition(|writer| self.ended.of(writer).is_some());
        let is_late = !ended.is_empty();
        if !self.ended.is_empty() {
            let (empty, to) = (self.policy.empty()?, self.offset.as_ref().filter(|offset| offset.since.is_empty()));
            match to.and_then(|to| self.policy.subtraction()?.subtract(&state, &empty, &to.state)) {
                Some(rest) => state = rest,
                // `saw` does not name every writer. A change to the part of another writer may mean an ended operation.
                None if is_late || self.policy.check_pushed(&empty, &state, author).is_err() => {
                    return Err(Error::CreatedAgain);
                }
                None => {}
            }
        }
        writers.insert(author.clone());
        self.seen.add(author, dot);
        self.absorb(Life { writers, state, is_late }, merge)
    }

    pub(super) fn delete(&mut self, author: &Writer, dot: Dot) {
        self.seen.add(author, dot);
        self.covered = self.seen.clone();
        // Each operation belongs to a life. A delete has no state, so any life will do.
        if !self.lives.iter().any(|life| life.writers.contains(author))
            && let Some(first) = self.lives.first_mut()
        {
            first.writers.insert(author.clone());
        }
    }

    pub(super) fn join(&mut self, mut other: Self, late: LateEdits, merge: Merge<'_>) -> Result<(), Error> {
        let (covered, ended) = (self.covered.join(&other.covered), self.ended.join(&other.ended));
        if let Some(aligned) = self.aligned(&other, &ended, merge) {
            [*self, other] = aligned;
        }
        let (mut dropped, mut is_late) = (ended.clone(), false);
        // A dropped life can share operations with further lives of the other side, which then end too.
        while let Some(operations) =
            [&mut *self, &mut other].into_iter().find_map(|side| side.drop_one(&ended, &dropped, &covered))
        {
            is_late |= !operations.is_in(&covered);
            dropped = dropped.join(&operations);
        }
        // One side may have joined an ended life with another life, which continues on the other side. That life is kept.
        is_late |= [&*self, &other].iter().any(|side| side.lives.iter().any(|life| side.overlaps(life, &dropped)));
        if is_late && late == LateEdits::Refuse {
            return Err(Error::CreatedAgain);
        }
        other.lives.into_iter().try_for_each(|life| self.absorb(life, merge))?;
        let has_no_life = |writer: &&Writer| self.lives.iter().all(|life| !life.writers.contains(writer));
        let ended = ended.join(&dropped.only(dropped.writers().filter(has_no_life)));
        // An offset is only right for the ended operations of its side.
        self.offset =
            self.offset.take().filter(|_| self.ended == ended).or(other.offset.filter(|_| other.ended == ended));
        self.ended = ended;
        (self.seen, self.covered) = (self.seen.join(&other.seen), covered.join(&self.ended));
        Ok(())
    }

    /// The stored form. Beyond the limits, or `for_older_nodes`, the lives are joined and ended as by an edit.
    pub(super) fn stored(&self, for_older_nodes: bool) -> Result<CausalState, Error> {
        // A deleted document keeps all its states, because an edit may revive it.
        let is_deleted = self.seen.is_in(&self.covered);
        let (hidden, shown): (Vec<_>, Vec<_>) =
            self.lives.iter().partition(|life| !is_deleted && self.is_deleted(life, &self.covered));
        let is_late = !for_older_nodes && shown.iter().any(|life| life.is_late);
        let state = self.merged(shown)?;
        let behind = self.ended.join(&self.seen.only(hidden.iter().flat_map(|life| &life.writers)));
        let bytes = state.len() + self.lives.iter().map(|life| life.state.len()).sum::<usize>();
        let is_separate = !for_older_nodes && (2..=LIVES_MAX).contains(&self.lives.len()) && bytes <= STATE_BYTES_MAX;
        let separate = is_separate.then(|| SeparateLives { ended: self.ended.clone(), lives: self.lives.clone() });
        let offset = if is_separate || hidden.is_empty() { self.offset.clone() } else { self.offset_after(hidden) };
        let offset = offset.filter(|_| !for_older_nodes);
        let (state_version, seen, covered) = (self.policy.state_version(), self.seen.clone(), self.covered.clone());
        CausalState { state_version, state, seen, covered, behind, separate, offset, is_late }.bounded()
    }

    fn offset_after<'b>(&self, lives: impl IntoIterator<Item = &'b Life>) -> Option<Offset> {
        Offset::of(self.policy, self.offset.as_ref(), &self.ended)?.after(self.policy, lives)
    }

    /// Both sides without the `ended` operations. `None` if there is nothing to subtract, or the offsets do not fit.
    fn aligned(&self, other: &Self, ended: &VersionVector, merge: Merge<'_>) -> Option<[Self; 2]> {
        let (own, theirs) = (self.offset_after([])?, other.offset_after([])?);
        if self.ended == other.ended || own.since != theirs.since {
            return None;
        }
        // An edge must not take back more than the others have written.
        merge(&self.offset_after(&self.lives)?.state, &theirs.state).ok()?;
        let joined = Offset { state: self.policy.merge(&own.state, &theirs.state).ok()?, since: own.since };
        Some([self.without(ended, &own.state, &joined)?, other.without(ended, &theirs.state, &joined)?])
    }

    fn without(&self, ended: &VersionVector, from: &Bytes, to: &Offset) -> Option<Self> {
        let (seen, covered, offset) = (self.seen.clone(), self.covered.clone(), Some(to.clone()));
        let mut rest = Self { policy: self.policy, seen, covered, ended: ended.clone(), offset, lives: Vec::new() };
        for mut life in self.lives.iter().cloned() {
            life.is_late |= self.overlaps(&life, ended);
            life.writers.retain(|writer| self.seen.of(writer) > ended.of(writer));
            if !life.writers.is_empty() {
                life.state = self.policy.subtraction()?.subtract(&life.state, from, &to.state)?;
                rest.absorb(life, &|known, new| Ok(self.policy.merge(known, new)?)).ok()?;
            }
        }
        Some(rest)
    }

    /// Drops a life that has an `ended` operation, or that is deleted and has a `dropped` one. Returns its operations.
    fn drop_one(
        &mut self,
        ended: &VersionVector,
        dropped: &VersionVector,
        covered: &VersionVector,
    ) -> Option<VersionVector> {
        let ends = |life| self.overlaps(life, if self.is_deleted(life, covered) { dropped } else { ended });
        let at = self.lives.iter().position(ends)?;
        Some(self.seen.only(&self.lives.remove(at).writers))
    }

    fn overlaps(&self, life: &Life, operations: &VersionVector) -> bool {
        life.writers.iter().any(|writer| operations.of(writer) > self.ended.of(writer))
    }

    fn is_deleted(&self, life: &Life, covered: &VersionVector) -> bool {
        life.writers.iter().all(|writer| self.seen.of(writer) <= covered.of(writer))
    }

    /// Joins a life with all lives that share a writer with it, and a late life with the other late one.
    fn absorb(&mut self, mut new: Life, merge: Merge<'_>) -> Result<(), Error> {
        let is_same = |life: &mut Life| (life.is_late && new.is_late) || !life.writers.is_disjoint(&new.writers);
        let same: Vec<_> = self.lives.extract_if(.., is_same).collect();
        new.is_late |= same.iter().any(|life| life.is_late);
        // A new life is merged too, into an empty state, so that the policy checks every state before it is stored.
        new.state = merge(&self.merged(&same)?, &new.state)?;
        same.into_iter().for_each(|mut life| new.writers.append(&mut life.writers));
        self.lives.push(new);
        self.lives.sort();
        Ok(())
    }

    fn merged<'b>(&self, lives: impl IntoIterator<Item = &'b Life>) -> Result<Bytes, Error> {
        let mut states = lives.into_iter().map(|life| &life.state);
        let Some(first) = states.next() else { return Ok(self.policy.empty()?) };
        Ok(states.try_fold(first.clone(), |merged, state| self.policy.merge(&merged, state))?)
    }
}
