//! The state engine. It keeps each document as a state, a byte string that only the collection's merge policy
//! understands. States are state-based CRDTs (Shapiro et al. 2011): any two can be merged, in any order and any number
//! of times.
//!
//! A replica applies an operation to its own state and sends what it has added, or the whole new state, to the others,
//! which merge it into theirs. Next to the state, the engine stores which operations it contains: the number of the last
//! one of each replica, a `VersionVector`. Documents with equal version vectors have equal states.
//!
//! A delete is an operation too. The document is deleted while all its operations are ones that a delete has seen. An
//! operation of a replica that saw the document, but not the delete, brings it back. Any other operation starts from an
//! empty state, and merges with concurrent creations and late edits; `lives.rs` has the rules.

mod cancel;
mod counter;
mod delta;
mod late;
mod lives;
mod offset;
mod renumber;
mod seen;
mod set;
mod shares;
#[cfg(test)]
mod tests;
mod unavailable;

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use self::delta::{CausalState, LastOperation, OperationDelta, Sent, StateDelta};
use self::lives::{LateEdits, Lives, Merge};
use self::offset::Offset;
use self::seen::{Dot, VersionVector};
use super::lineage::SharedDocument;
use super::{
    Author, Basis, Delta, Engine, Error, MergeDocument, Renewed, Repeated, Version, Viewed, Write, WriteContext,
};
use serde_json::Value;

use crate::document::{self, View};
use crate::ids::{PluginDigest, Writer};
use crate::policy::{Chooser, ConflictSet, MergePolicy, OperationContext, PluginError, Policy};

pub use self::counter::Counter;
pub use self::late::is_purged;
pub use self::renumber::Renumbering;
pub use self::set::{Addition, Set};
pub use self::shares::Roster;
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

const ARBITER: &str = "core@link";

/// The writer of operations that change only a document's version. Linked clusters drop a late edit that they cannot
/// merge, so their results can depend on the order of their merges. Such an operation gives different results different
/// versions. The clusters exchange these, and all take the highest one.
#[must_use]
pub fn arbiter() -> Writer {
    ARBITER.parse().expect("it is a valid id")
}

/// What a document needs to know about the cluster that stores it.
#[derive(Clone, Default)]
pub struct ClusterFacts {
    /// Weak, because a cached document outlives the evaluation. Without a roster, shares are not checked or reclaimed.
    pub roster: Option<Weak<dyn Roster>>,
    /// Whether some node may run a release that stores only one state for each document.
    pub has_older_nodes: bool,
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
        Box::new(StateDocument { policy: Arc::clone(&self.policy), cluster: ClusterFacts::default(), held })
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

    fn version_of(&self, before: Option<&Version>, deltas: &[Delta]) -> Option<Version> {
        let (None, [delta]) = (before, deltas) else { return None };
        let sent = Sent::decode(delta).ok().filter(Sent::is_first)?;
        let (made, dot) = sent.operation()?;
        self.version_with(delta, &made.author, (dot.incarnation, dot.sequence))
    }

    fn version_with(&self, _: &Delta, writer: &Writer, (incarnation, sequence): (u32, u64)) -> Option<Version> {
        Some(Dot { incarnation, sequence }.version_of(writer))
    }

    fn delta_is_everything(&self) -> bool {
        true
    }
}

#[derive(Clone)]
struct StateDocument {
    policy: Arc<dyn MergePolicy>,
    cluster: ClusterFacts,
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

    fn roster(&self) -> Option<Arc<dyn Roster>> {
        self.cluster.roster.as_ref()?.upgrade()
    }

    fn present(&self, held: &CausalState) -> Result<Bytes, Error> {
        migrated(&*self.policy, held.state_version, &held.state)
    }

    fn lives(&self) -> Result<Lives<'_>, Error> {
        Lives::of(&*self.policy, self.held.as_ref())
    }

    fn stored(&self, lives: &Lives<'_>) -> Result<CausalState, Error> {
        lives.stored(self.cluster.has_older_nodes)
    }

    /// The offset after an edit that ends these operations.
    fn offset_up_to(&self, ended: &VersionVector) -> Option<Offset> {
        let held = self.held.as_ref().filter(|_| !self.cluster.has_older_nodes)?;
        if held.ended() == ended {
            return held.offset.clone();
        }
        let offset = Offset::of(&*self.policy, held.offset.as_ref(), held.ended())?;
        offset.after(&*self.policy, held.lives().iter().filter(|life| held.seen.only(&life.writers).is_in(ended)))
    }

    fn merge_trusted(&self, known: &Bytes, new: &Bytes) -> Result<Bytes, Error> {
        Ok(self.policy.merge(known, new)?)
    }

    fn merge_pushed(&self, known: &Bytes, pushed: &Bytes, author: &Writer) -> Result<Bytes, Error> {
        self.policy.check_pushed(known, pushed, author).map_err(|reason| Error::Refused { reason })?;
        let merged = self.policy.merge(known, pushed)?;
        if let Some(roster) = self.roster() {
            shares::check(&*self.policy, &*roster, (known, &merged), author)?;
        }
        Ok(merged)
    }

    fn contains(&self, sent: &Sent) -> bool {
        match sent {
            Sent::Operation(operation) => self.seen().has(&operation.made.author, operation.dot),
            Sent::State(state) => state.held.seen.is_in(&self.seen()),
        }
    }

    /// The document with one more operation of an edge.
    fn with_operation(&self, operation: &OperationDelta, merge: Merge<'_>) -> Result<CausalState, Error> {
        let OperationDelta { made, dot, state_version, change } = operation;
        builds_on_what_is_here(made, &self.seen())?;
        let (mut lives, change) = (self.lives()?, migrated(&*self.policy, *state_version, change)?);
        lives.edit((&made.author, *dot), made.saw.as_ref(), change, merge)?;
        self.stored(&lives)
    }

    /// The document after merging a whole state. Fails if an edit of either side would be lost.
    fn with_state(&self, other: &CausalState, merge: Merge<'_>) -> Result<CausalState, Error> {
        let mut lives = self.lives()?;
        lives.join(Lives::of(&*self.policy, Some(other))?, LateEdits::Refuse, merge)?;
        self.stored(&lives)
    }

    /// Returns `merged` if the operation follows the last one of its author. Refused operations may lie between the two,
    /// if all of them are in lives that have ended, and so have no effect.
    fn in_order(&self, made: Option<&LastOperation>, merged: Result<CausalState, Error>) -> Result<CausalState, Error> {
        let Some(made @ LastOperation { author, previous, .. }) = made else { return merged };
        let seen = self.seen();
        let is_harmless_gap = seen.of(author) < *previous
            && self.held.as_ref().is_some_and(|held| held.ended().of(author) == seen.of(author))
            && merged.as_ref().is_ok_and(|merged| merged.ended().of(author) >= *previous);
        if !is_harmless_gap && !matches!(merged, Err(Error::Unavailable { .. })) {
            builds_on_what_is_here(made, &seen)?;
        }
        merged
    }

    /// Makes a write of this replica. `saw` becomes [`LastOperation::saw`].
    fn write(
        &mut self,
        write: &Write,
        context: &WriteContext<'_>,
        saw: Option<BTreeSet<Writer>>,
    ) -> Result<Option<Delta>, Error> {
        let author = context.author;
        let previous = self.seen().of(&author.origin);
        let next = match context.number {
            Some(sequence) => Dot { incarnation: author.incarnation, sequence },
            None => Dot::after(previous, author.incarnation),
        };
        if !next.follows(previous) {
            let found = previous.map(|dot| dot.to_string()).unwrap_or_default();
            let reason = format!("operation {next} of {} cannot follow operation {found}", author.origin.name());
            return Err(Error::Refused { reason });
        }
        let existing = self.held.as_ref().filter(|held| !held.is_deleted());
        let (held, before) = match write {
            Write::Operation(operation) => {
                let (before, behind) = match existing {
                    Some(held) => (self.present(held)?, held.behind.clone()),
                    None => (self.policy.empty()?, self.covered()),
                };
                let Dot { incarnation, sequence } = next;
                let context =
                    OperationContext { origin: &author.origin, incarnation, sequence, time_ms: context.time_ms };
                let state = self.operate(&before, operation, &context)?;
                if state == before && existing.is_some() {
                    return Ok(None);
                }
                let (state_version, mut seen, covered) = (self.policy.state_version(), self.seen(), self.covered());
                seen.add(&author.origin, next);
                let (offset, is_late) = (self.offset_up_to(&behind), existing.is_some_and(|held| held.is_late));
                let held = CausalState { state_version, state, seen, covered, behind, separate: None, offset, is_late };
                (held.bounded()?, Some(before))
            }
            Write::Delete if existing.is_none() => return Ok(None),
            Write::Delete => {
                let mut lives = self.lives()?;
                lives.delete(&author.origin, next);
                (self.stored(&lives)?, None)
            }
            Write::Put(_) | Write::Patch(_) | Write::Settle(_) | Write::Merge { .. } => {
                let reason = "documents of this policy take operations, such as {\"inc\": 1} for a counter, and no whole \
                              documents or patches: POST …/operations";
                return Err(Error::Refused { reason: reason.to_owned() });
            }
        };
        // `made` lets the receiver check that it has the author's previous operation. The core's operations have none,
        // since other replicas may skip some of its versions.
        let made = LastOperation { author: author.origin.clone(), previous, saw };
        let delta = match context.number {
            Some(_) => self.sent(made, next, before.as_ref(), &held),
            None => StateDelta { made: None, held: held.clone() }.encode(),
        };
        self.held = Some(held);
        Ok(Some(delta))
    }

    fn operate(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, Error> {
        let Some(roster) = self.roster() else { return Ok(self.policy.apply(state, operation, context)?) };
        let before = shares::reclaim(&*self.policy, &*roster, state.clone(), context.origin)?;
        let after = self.policy.apply(&before, operation, context)?;
        shares::check(&*self.policy, &*roster, (&before, &after), context.origin)?;
        Ok(after)
    }

    /// What other replicas get of an operation of this edge: only what it has changed, if the policy can tell.
    fn sent(&self, made: LastOperation, dot: Dot, before: Option<&Bytes>, held: &CausalState) -> Delta {
        // A receiver cannot tell from a single operation which deletes its author knew of.
        let before = before.filter(|_| held.covered.is_empty());
        let change = before.and_then(|before| self.checked_delta(before, &held.state));
        let state_version = held.state_version;
        match change {
            Some(change) => OperationDelta { made, dot, state_version, change }.encode(),
            None => StateDelta { made: Some(LastOperation { saw: None, ..made }), held: held.clone() }.encode(),
        }
    }

    /// The policy's delta, unless the policy fails, or the delta is larger than `after` or does not lead to it. The law check
    /// can miss a wrong delta, and the operation would then be lost.
    fn checked_delta(&self, before: &Bytes, after: &Bytes) -> Option<Bytes> {
        let delta = self.policy.delta(before, after).ok()??;
        (delta.len() <= after.len() && self.policy.merge(before, &delta).ok()? == after).then_some(delta)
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

    fn set_cluster(&mut self, cluster: ClusterFacts) {
        self.cluster = cluster;
    }

    fn apply(&mut self, write: &Write, context: &WriteContext<'_>) -> Result<Option<Delta>, Error> {
        self.write(write, context, None)
    }

    fn apply_seen(&mut self, write: &Write, context: &WriteContext<'_>, _: Basis<'_>) -> Result<Option<Delta>, Error> {
        let lives = self.held.iter().flat_map(CausalState::lives);
        let others = lives.filter(|life| !life.writers.contains(&context.author.origin));
        let saw = context.number.map(|_| others.filter_map(|mut life| life.writers.pop_first()).collect());
        self.write(write, context, saw)
    }

    fn merge(&mut self, delta: &Delta) -> Result<bool, Error> {
        let sent = Sent::decode(delta)?;
        if self.contains(&sent) {
            return Ok(false);
        }
        let merge: Merge<'_> = &|known, new| self.merge_trusted(known, new);
        self.held = Some(match sent {
            Sent::Operation(operation) => self.with_operation(&operation, merge)?,
            Sent::State(StateDelta { made, held }) => {
                // If the other document contains all our operations, its state is already the merged one.
                let merged = if self.seen().is_in(&held.seen) { Ok(held) } else { self.with_state(&held, merge) };
                self.in_order(made.as_ref(), merged)?
            }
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
        other.check()?;
        // If the other cluster has all our operations, it has already decided which of them count.
        let concurrent = self.held.as_ref().filter(|held| !held.seen.is_in(&other.seen));
        let mut lives = Lives::of(&*self.policy, concurrent)?;
        // The other cluster has acknowledged its operations, so late edits cannot be refused.
        let other = Lives::of(&*self.policy, Some(&other))?;
        lives.join(other, LateEdits::Drop, &|known, new| self.merge_trusted(known, new))?;
        let mut merged = self.stored(&lives)?;
        if concurrent.is_some() && !merged.covered.is_empty() {
            merged.mark();
        }
        self.held = Some(merged.bounded()?);
        self.delta(&Version::default()).map(Some)
    }

    fn includes(&self, version: &Version) -> bool {
        VersionVector::in_version(version).is_ok_and(|theirs| theirs.is_in(&self.seen()))
    }

    fn merge_from(&mut self, delta: &Delta, author: &Author, _now_ms: i64) -> Result<Delta, Error> {
        let refused = |reason: String| Error::Refused { reason };
        let sent = Sent::decode(delta)?;
        let Some((made, own)) = sent.operation().filter(|(made, _)| made.author == author.origin) else {
            return Err(refused("the operation does not name its sender as its author".to_owned()));
        };
        if own.incarnation != author.incarnation || !own.follows(made.previous) {
            return Err(refused("the operation does not follow the previous operation that it names".to_owned()));
        }
        // Numbers are never used twice, so they tell whether the document has this operation already.
        if !self.contains(&sent) {
            let merge: Merge<'_> = &|known, pushed| self.merge_pushed(known, pushed, &author.origin);
            self.held = Some(match &sent {
                Sent::Operation(operation) => self.with_operation(operation, merge)?,
                Sent::State(StateDelta { held, .. }) => {
                    held.check()?;
                    if let Some(origin) = held.seen.unknown_to(&self.seen(), &author.origin) {
                        return Err(Error::MissingDependency { change: format!("an operation of {}", origin.name()) });
                    }
                    self.in_order(Some(made), self.with_state(held, merge))?
                }
            });
        }
        self.delta(&Version::default())
    }

    /// Accepts refused late edits if their author goes on to delete them. Nobody needs to decide about those.
    fn merge_all_from(&mut self, deltas: &[&Delta], author: &Author, now_ms: i64) -> Option<Vec<Delta>> {
        let sent: Vec<_> = deltas.iter().map(|delta| Sent::decode(delta).ok()).collect::<Option<_>>()?;
        sent.iter().find(|sent| matches!(sent, Sent::State(state) if state.held.is_deleted()))?;
        let (mut merged, mut refused) = (self.clone(), None);
        for (delta, sent) in deltas.iter().zip(&sent) {
            if merged.merge_from(delta, author, now_ms).is_err() {
                refused = refused.max(Some(sent.operation()?.1));
            }
        }
        if merged.version() == self.version() || refused > merged.held.as_ref()?.ended().of(&author.origin) {
            return None;
        }
        let whole = merged.delta(&Version::default()).ok()?;
        *self = merged;
        Some(vec![whole])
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
            let merged = self.merge_from(&delta, author, context.time_ms);
            earlier.is_late =
                merged.as_ref().is_err_and(|error| earlier.is_late || matches!(error, Error::CreatedAgain));
            // The core judges a late edit as if it had been sent at once. A later change may delete it and start afresh.
            if merged.is_ok() || earlier.is_late {
                return Ok(Repeated::Made(delta));
            }
        }
        if earlier.is_late {
            return Err(Error::CreatedAgain);
        }
        earlier.end();
        Ok(if is_late_delete { Repeated::Moot } else { Repeated::Impossible })
    }

    fn is_known_deleted_to(&self, delta: &Delta) -> bool {
        match Sent::decode(delta) {
            Ok(sent) if sent.is_first() => true,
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
        let state_version = self.policy.state_version();
        let held = CausalState { state_version, state, seen, ..CausalState::default() }.bounded()?;
        let created = StateDelta { made: None, held: held.clone() }.encode();
        Ok(Some((Box::new(Self { held: Some(held), ..self.clone() }), created)))
    }

    fn as_shared(&mut self) -> Option<&mut dyn SharedDocument> {
        Some(self)
    }

    fn save(&self) -> Bytes {
        self.held.as_ref().map(CausalState::encode).unwrap_or_default()
    }

    fn memory_bytes(&self) -> usize {
        self.held.as_ref().map_or(0, CausalState::memory_bytes)
    }

    fn scratch(&self) -> Box<dyn MergeDocument> {
        Box::new(self.clone())
    }
}

/// A state in the policy's current encoding. `found` is the version of the encoding that it has.
fn migrated(policy: &dyn MergePolicy, found: u32, state: &Bytes) -> Result<Bytes, Error> {
    let known = policy.state_version();
    match found.cmp(&known) {
        Ordering::Equal => Ok(state.clone()),
        Ordering::Less => Ok(policy.migrate(found, state)?),
        // Versions of the encoding only increase, so the newer plugin will arrive here soon.
        Ordering::Greater => Err(Error::Unavailable {
            reason: format!("the state has version {found}, but the plugin here supports versions up to {known}"),
        }),
    }
}

/// Checks that an operation follows the last operation of its author in this document.
fn builds_on_what_is_here(made: &LastOperation, seen: &VersionVector) -> Result<(), Error> {
    let LastOperation { author, previous, .. } = made;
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
