//! The state engine. It keeps each document as a state, a byte string that only the collection's merge policy
//! understands. States are state-based CRDTs (Shapiro et al. 2011): any two can be merged, in any order and any number
//! of times.
//!
//! A replica applies an operation to its own state and sends what it has added, or the whole new state, to the others,
//! which merge it into theirs. Next to the state, the engine stores which operations it contains: the number of the last
//! one of each replica, a `VersionVector`. Documents with equal version vectors have equal states.
//!
//! A delete is an operation too. The document is deleted while all its operations are ones that a delete has seen. An
//! operation of a replica that did not know of the delete brings the document back, and an operation after the delete
//! starts from an empty state.

mod counter;
mod delta;
mod renumber;
mod seen;
mod set;
#[cfg(test)]
mod tests;
mod unavailable;

use std::cmp::Ordering;
use std::sync::Arc;

use bytes::Bytes;

use self::delta::{CausalState, LastOperation, OperationDelta, Sent, StateDelta};
use self::seen::{Dot, VersionVector};
use super::{Author, Delta, Engine, Error, MergeDocument, Renewed, Repeated, Version, Viewed, Write, WriteContext};
use serde_json::Value;

use crate::document::{self, View};
use crate::ids::{PluginDigest, Writer};
use crate::limits::STATE_BYTES_MAX;
use crate::policy::{Chooser, ConflictSet, MergePolicy, OperationContext, PluginError, Policy};

pub use self::counter::Counter;
pub use self::renumber::Renumbering;
pub use self::set::Set;
pub use self::unavailable::Unavailable;

/// The merge policy for a built-in policy of the state engine; `None` for all other policies.
#[must_use]
pub fn built_in(policy: &Policy) -> Option<Arc<dyn MergePolicy>> {
    match policy {
        Policy::Counter => Some(Arc::new(Counter)),
        Policy::Set => Some(Arc::new(Set)),
        Policy::Strict | Policy::Lww | Policy::Json | Policy::Plugin { .. } => None,
    }
}

/// The version of a document whose whole state is in this delta.
///
/// # Errors
/// [`Error::Malformed`] when the delta is damaged or has only one operation.
pub fn version_in(delta: &Delta) -> Result<Version, Error> {
    Ok(StateDelta::decode(delta)?.held.seen.version())
}

/// Creates and loads the documents of one merge policy.
#[derive(Clone)]
pub struct StateEngine {
    policy: Arc<dyn MergePolicy>,
}

impl StateEngine {
    /// The engine for this merge policy.
    #[must_use]
    pub fn new(policy: Arc<dyn MergePolicy>) -> Self {
        Self { policy }
    }

    fn document(&self, held: Option<CausalState>) -> Box<dyn MergeDocument> {
        Box::new(StateDocument { policy: Arc::clone(&self.policy), held })
    }
}

impl Engine for StateEngine {
    fn empty(&self) -> Box<dyn MergeDocument> {
        self.document(None)
    }

    fn load(&self, saved: &Bytes) -> Result<Box<dyn MergeDocument>, Error> {
        let held = CausalState::decode("the document's state", saved)?;
        Ok(self.document(Some(held)))
    }

    fn plugin(&self) -> Option<PluginDigest> {
        self.policy.digest()
    }

    fn version_with(&self, _: &Delta, writer: &Writer, (incarnation, sequence): (u32, u64)) -> Option<Version> {
        let mut seen = VersionVector::default();
        seen.add(writer, Dot { incarnation, sequence });
        Some(seen.version())
    }

    fn delta_is_everything(&self) -> bool {
        true
    }
}

struct StateDocument {
    policy: Arc<dyn MergePolicy>,
    /// `None` until the first write.
    held: Option<CausalState>,
}

impl StateDocument {
    fn seen(&self) -> VersionVector {
        self.held.as_ref().map(|held| held.seen.clone()).unwrap_or_default()
    }

    fn covered(&self) -> VersionVector {
        self.held.as_ref().map(|held| held.covered.clone()).unwrap_or_default()
    }

    fn behind(&self) -> VersionVector {
        self.held.as_ref().map(|held| held.behind.clone()).unwrap_or_default()
    }

    /// The state in the policy's current encoding. An empty state if nobody has written to the document.
    fn state_or_empty(&self) -> Result<Bytes, Error> {
        match &self.held {
            Some(held) => self.present(held),
            None => Ok(self.policy.empty()?),
        }
    }

    fn present(&self, held: &CausalState) -> Result<Bytes, Error> {
        self.migrated(held.state_version, &held.state)
    }

    /// A state in the policy's current encoding. `found` is the version of the encoding that it has.
    fn migrated(&self, found: u32, state: &Bytes) -> Result<Bytes, Error> {
        let known = self.policy.state_version();
        match found.cmp(&known) {
            Ordering::Equal => Ok(state.clone()),
            Ordering::Less => Ok(self.policy.migrate(found, state)?),
            // Versions of the encoding only increase, so the newer plugin will arrive here soon.
            Ordering::Greater => Err(Error::Unavailable {
                reason: format!("the state has version {found}, but the plugin here supports versions up to {known}"),
            }),
        }
    }

    /// The two states to merge: that of this document and that of `other`. If one document was created after the other
    /// was deleted, the deleted one counts as empty. The merge is refused if the deleted one was also changed by a
    /// replica that did not know of the delete.
    fn to_merge(&self, other: &CausalState) -> Result<(Bytes, Bytes), Error> {
        let behind = self.behind();
        if behind == other.behind {
            Ok((self.state_or_empty()?, self.present(other)?))
        } else if self.seen().is_in(&other.behind) {
            Ok((self.policy.empty()?, self.present(other)?))
        } else if other.seen.is_in(&behind) {
            Ok((self.state_or_empty()?, self.policy.empty()?))
        } else {
            Err(Error::CreatedAgain)
        }
    }

    /// The document after merging `other`. `own` and `theirs` are the two states as [`Self::to_merge`] returned them.
    fn joined(&self, own: &Bytes, theirs: &Bytes, other: &CausalState) -> Result<CausalState, Error> {
        // This also happens when the document was empty, so that the policy checks every state before it is stored.
        let state = self.policy.merge(own, theirs)?;
        let (seen, covered) = (self.seen().join(&other.seen), self.covered().join(&other.covered));
        self.bounded(state, seen, covered, self.behind().join(&other.behind))
    }

    /// The document after merging the state of a linked cluster. If one side has deleted the document and created it again,
    /// its state replaces the other one, as if all operations on the old document had come before the delete.
    fn joined_with_linked(&self, other: &CausalState) -> Result<CausalState, Error> {
        let (own, behind) = (self.state_or_empty()?, self.behind());
        let (own, theirs, behind) = match behind.rank().cmp(&other.behind.rank()) {
            Ordering::Equal => (own, self.present(other)?, behind),
            Ordering::Less => (self.policy.empty()?, self.present(other)?, other.behind.clone()),
            Ordering::Greater => (own, self.policy.empty()?, behind),
        };
        Ok(CausalState { behind, ..self.joined(&own, &theirs, other)? })
    }

    /// Merges one operation. `check` compares the state here with what the operation adds. Returns whether the operation
    /// is new.
    fn add(
        &mut self,
        operation: &OperationDelta,
        check: impl FnOnce(&Bytes, &Bytes) -> Result<(), Error>,
    ) -> Result<bool, Error> {
        let OperationDelta { made, dot, state_version, change } = operation;
        let mut seen = self.seen();
        if seen.has(&made.author, *dot) {
            return Ok(false);
        }
        builds_on_what_is_here(made, &seen)?;
        if !self.behind().is_empty() {
            return Err(Error::CreatedAgain);
        }
        let (own, change) = (self.state_or_empty()?, self.migrated(*state_version, change)?);
        check(&own, &change)?;
        seen.add(&made.author, *dot);
        self.held = Some(self.bounded(self.policy.merge(&own, &change)?, seen, self.covered(), self.behind())?);
        Ok(true)
    }

    /// What other replicas get of an operation of this edge: only what it has changed, if the policy can tell.
    fn sent(&self, made: LastOperation, dot: Dot, before: Option<&Bytes>, held: &CausalState) -> Delta {
        // A receiver cannot tell from a single operation which deletes its author knew of.
        let before = before.filter(|_| held.covered.is_empty());
        let change = before.and_then(|before| self.checked_delta(before, &held.state));
        let state_version = held.state_version;
        match change {
            Some(change) => OperationDelta { made, dot, state_version, change }.encode(),
            None => StateDelta { made: Some(made), held: held.clone() }.encode(),
        }
    }

    /// The policy's delta, unless the policy fails, or the delta is larger than `after` or does not lead to it. The law check
    /// can miss a wrong delta, and the operation would then be lost.
    fn checked_delta(&self, before: &Bytes, after: &Bytes) -> Option<Bytes> {
        let delta = self.policy.delta(before, after).ok()??;
        (delta.len() <= after.len() && self.policy.merge(before, &delta).ok()? == after).then_some(delta)
    }

    fn bounded(
        &self,
        state: Bytes,
        seen: VersionVector,
        covered: VersionVector,
        behind: VersionVector,
    ) -> Result<CausalState, Error> {
        let (found, max) = (state.len(), STATE_BYTES_MAX);
        if found > max {
            return Err(Error::Limit { what: "the document's state in bytes", found, max });
        }
        seen.check()?;
        Ok(CausalState { state_version: self.policy.state_version(), state, seen, covered, behind })
    }
}

impl MergeDocument for StateDocument {
    fn state(&self) -> Result<Option<Bytes>, Error> {
        self.held.as_ref().map(|held| self.present(held)).transpose()
    }

    fn version(&self) -> Version {
        self.seen().version()
    }

    fn last_operation(&self, replica: &Writer) -> Option<(u32, u64)> {
        self.held.as_ref()?.seen.of(replica).map(|dot| (dot.incarnation, dot.sequence))
    }

    fn plugin(&self) -> Option<PluginDigest> {
        self.policy.digest()
    }

    fn apply(&mut self, write: &Write, context: &WriteContext<'_>) -> Result<Option<Delta>, Error> {
        let author = context.author;
        let mut seen = self.seen();
        let previous = seen.of(&author.origin);
        let next = match context.number {
            Some(sequence) => Dot { incarnation: author.incarnation, sequence },
            None => Dot::after(previous, author.incarnation),
        };
        if !next.follows(previous) {
            let found = previous.map(|dot| dot.to_string()).unwrap_or_default();
            let reason = format!("operation {next} of {} cannot follow operation {found}", author.origin.name());
            return Err(Error::Refused { reason });
        }
        seen.add(&author.origin, next);
        let deleted = self.held.as_ref().is_none_or(CausalState::is_deleted);
        let covered = self.covered();
        let (held, before) = match write {
            Write::Operation(operation) => {
                let (before, behind) = match deleted {
                    true => (self.policy.empty()?, covered.clone()),
                    false => (self.state_or_empty()?, self.behind()),
                };
                let context = OperationContext {
                    origin: &author.origin,
                    incarnation: next.incarnation,
                    sequence: next.sequence,
                    time_ms: context.time_ms,
                };
                let state = self.policy.apply(&before, operation, &context)?;
                if state == before && !deleted {
                    return Ok(None);
                }
                (self.bounded(state, seen, covered, behind)?, Some(before))
            }
            Write::Delete if deleted => return Ok(None),
            Write::Delete => (self.bounded(self.state_or_empty()?, seen.clone(), seen, self.behind())?, None),
            Write::Put(_) | Write::Patch(_) | Write::Settle(_) | Write::Merge { .. } => {
                let reason = "documents of this policy take operations, such as {\"inc\": 1} for a counter, and no whole \
                              documents or patches: POST …/operations";
                return Err(Error::Refused { reason: reason.to_owned() });
            }
        };
        // `made` lets the receiver check that it has the author's previous operation. The core's operations have none,
        // since other replicas may skip some of its versions.
        let made = LastOperation { author: author.origin.clone(), previous };
        let delta = match context.number {
            Some(_) => self.sent(made, next, before.as_ref(), &held),
            None => StateDelta { made: None, held: held.clone() }.encode(),
        };
        self.held = Some(held);
        Ok(Some(delta))
    }

    fn merge(&mut self, delta: &Delta) -> Result<bool, Error> {
        let StateDelta { made, held: other } = match Sent::decode(delta)? {
            Sent::State(state) => state,
            Sent::Operation(operation) => return self.add(&operation, |_, _| Ok(())),
        };
        let seen = self.seen();
        if other.seen.is_in(&seen) {
            return Ok(false);
        }
        if let Some(made) = made {
            builds_on_what_is_here(&made, &seen)?;
        }
        // If the other document contains all our operations, its state is already the merged one.
        let whole = seen.is_in(&other.seen);
        self.held = Some(if whole {
            other
        } else {
            let (own, theirs) = self.to_merge(&other)?;
            self.joined(&own, &theirs, &other)?
        });
        Ok(true)
    }

    fn merge_linked(&mut self, deltas: &[Delta]) -> Result<Option<Delta>, Error> {
        // The last state contains all earlier ones.
        let Some(last) = deltas.last() else { return Ok(None) };
        let other = StateDelta::decode(last)?.held;
        if other.seen.is_in(&self.seen()) {
            return Ok(None);
        }
        other.check_deletes()?;
        self.held = Some(self.joined_with_linked(&other)?);
        self.delta(&Version::default()).map(Some)
    }

    fn includes(&self, version: &Version) -> bool {
        VersionVector::in_version(version).is_ok_and(|theirs| theirs.is_in(&self.seen()))
    }

    fn merge_from(&mut self, delta: &Delta, author: &Author, _now_ms: i64) -> Result<Delta, Error> {
        let refused = |reason: String| Error::Refused { reason };
        let sent = Sent::decode(delta)?;
        let (made, own) = match &sent {
            Sent::State(state) => (state.made.as_ref(), state.held.seen.of(&author.origin)),
            Sent::Operation(operation) => (Some(&operation.made), Some(operation.dot)),
        };
        let Some(made) = made.filter(|made| made.author == author.origin) else {
            return Err(refused("the operation does not name its sender as its author".to_owned()));
        };
        if own.is_none_or(|own| own.incarnation != author.incarnation || !own.follows(made.previous)) {
            return Err(refused("the operation does not follow the previous operation that it names".to_owned()));
        }
        let policy = Arc::clone(&self.policy);
        let check = |own: &Bytes, theirs: &Bytes| policy.check_pushed(own, theirs, &author.origin).map_err(refused);
        let pushed = match &sent {
            Sent::State(state) => &state.held,
            Sent::Operation(operation) => {
                self.add(operation, check)?;
                return self.delta(&Version::default());
            }
        };
        let seen = self.seen();
        // Numbers are never used twice, so the document has this operation already.
        if pushed.seen.is_in(&seen) {
            return Ok(delta.clone());
        }
        builds_on_what_is_here(made, &seen)?;
        pushed.check_deletes()?;
        if let Some(origin) = pushed.seen.unknown_to(&seen, &author.origin) {
            return Err(Error::MissingDependency { change: format!("an operation of {}", origin.name()) });
        }
        // The policy must check the state before it merges it, since the sender is not trusted.
        let (own, theirs) = self.to_merge(pushed)?;
        check(&own, &theirs)?;
        let joined = self.joined(&own, &theirs, pushed)?;
        self.held = Some(joined.clone());
        Ok(StateDelta { made: None, held: joined }.encode())
    }

    fn repeat(
        &mut self,
        delta: &Delta,
        context: &WriteContext<'_>,
        earlier: &mut Renumbering,
    ) -> Result<Repeated, Error> {
        let author = context.author;
        let (Ok(sent), Some(sequence)) = (Sent::decode(delta), context.number) else { return Ok(Repeated::Impossible) };
        let is_late_delete = matches!(&sent, Sent::State(StateDelta { held, .. })
            if held.is_deleted() && self.seen().unknown_to(&held.seen, &author.origin).is_some());
        if let Some(delta) = earlier.renumber(sent, Dot { incarnation: author.incarnation, sequence }) {
            // These are the checks of the core. They fail if the replica has another name now, if another copy of its
            // folder has written to the document, or if a restored core has lost what the writer saw.
            match self.merge_from(&delta, author, context.time_ms) {
                Ok(_) => return Ok(Repeated::Made(delta)),
                Err(Error::CreatedAgain) => return Err(Error::CreatedAgain),
                Err(_) => {}
            }
        }
        earlier.end();
        Ok(if is_late_delete { Repeated::Moot } else { Repeated::Impossible })
    }

    fn is_known_deleted_to(&self, delta: &Delta) -> bool {
        match Sent::decode(delta) {
            Ok(Sent::State(delta)) => self.covered().is_in(&delta.held.covered),
            Ok(Sent::Operation(_)) => self.covered().is_empty(),
            Err(_) => true,
        }
    }

    fn delta(&self, since: &Version) -> Result<Delta, Error> {
        let held = self.held.clone().filter(|held| held.seen.version() != *since);
        Ok(held.map_or_else(Delta::default, |held| StateDelta { made: None, held }.encode()))
    }

    fn view(&self, _chooser: Chooser<'_>) -> Result<Viewed, Error> {
        let view = match &self.held {
            Some(held) if !held.is_deleted() => {
                let shown = self.policy.view(&self.present(held)?)?;
                Some(View::of(&document::check(Value::Object(shown))?)?)
            }
            _ => None,
        };
        Ok(Viewed { view, conflicts: 0, fallback: None, failed: false })
    }

    fn view_at(&self, version: &Version, chooser: Chooser<'_>) -> Result<Viewed, Error> {
        if *version == self.version() { self.view(chooser) } else { Err(Error::UnknownBase) }
    }

    fn conflicts(&self) -> Result<ConflictSet, Error> {
        Ok(ConflictSet::default())
    }

    fn writers(&self) -> Vec<Writer> {
        self.held.iter().flat_map(|held| held.seen.writers().cloned()).collect()
    }

    fn renewed(&mut self, context: &WriteContext<'_>, _: Chooser<'_>) -> Result<Option<Renewed>, Error> {
        let Some(held) = self.held.as_ref().filter(|held| !held.is_deleted()) else { return Ok(None) };
        let Author { origin, incarnation, .. } = context.author;
        // A policy that keeps its state may have used the earlier numbers in it.
        let first = Dot::after(held.seen.of(origin), *incarnation);
        let core = OperationContext {
            origin,
            incarnation: first.incarnation,
            sequence: first.sequence,
            time_ms: context.time_ms,
        };
        let state = self.policy.renewed(&self.present(held)?, &core)?;
        let mut seen = VersionVector::default();
        seen.add(origin, first);
        let held = self.bounded(state, seen, VersionVector::default(), VersionVector::default())?;
        let created = StateDelta { made: None, held: held.clone() }.encode();
        Ok(Some((Box::new(Self { policy: Arc::clone(&self.policy), held: Some(held) }), created)))
    }

    fn save(&self) -> Bytes {
        self.held.as_ref().map(CausalState::encode).unwrap_or_default()
    }

    fn memory_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, |held| held.state.len() + held.seen.memory_bytes())
    }

    fn scratch(&self) -> Box<dyn MergeDocument> {
        Box::new(Self { policy: Arc::clone(&self.policy), held: self.held.clone() })
    }
}

/// Checks that an operation follows the last operation of its author in this document.
fn builds_on_what_is_here(made: &LastOperation, seen: &VersionVector) -> Result<(), Error> {
    let LastOperation { author, previous } = made;
    let here = seen.of(author);
    if *previous == here {
        return Ok(());
    }
    let author = author.name();
    if let (Some(previous), None) = (previous, here) {
        return Err(Error::MissingDependency { change: format!("operation {previous} of {author}") });
    }
    let named = previous.map_or_else(|| "no operation".to_owned(), |dot| format!("operation {dot}"));
    Err(Error::Refused {
        reason: format!("it builds on {named} of {author}, which was refused or is not the last one here"),
    })
}

impl From<PluginError> for Error {
    fn from(error: PluginError) -> Self {
        let reason = error.to_string();
        match error {
            PluginError::Refused { .. } => Self::Refused { reason },
            PluginError::Plugin { .. } => Self::PluginFailed { reason },
            PluginError::Host { .. } => Self::Unavailable { reason },
        }
    }
}
