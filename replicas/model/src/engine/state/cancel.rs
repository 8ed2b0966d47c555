//! Cancels the second of an operation and its [reissue](crate::engine::reissue).

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::delta::{CausalState, Life};
use super::late::{INDIVISIBLE, content};
use super::seen::VersionVector;
use super::{Addition, Counter, Set, StateDocument, counter, set};
use crate::engine::lineage::{Copies, EpochId, SharedDocument as _, Stream, StreamEnd};
use crate::engine::reissue::{ChangeName, Duplicate, REMOVED_ONCE};
use crate::engine::{Delta, Error, MergeDocument as _, Write, WriteContext};

fn unknown_effect() -> Error {
    Error::Refused { reason: "their amount is not known".to_owned() }
}

impl StateDocument {
    /// See [`SharedDocument::duplicate`](crate::engine::lineage::SharedDocument::duplicate).
    pub(super) fn effect_since(&self, before: &CausalState, name: ChangeName) -> Result<Duplicate, Error> {
        let Some(after) = self.held.as_ref().filter(|_| self.has_built_in(&Counter) || self.has_built_in(&Set)) else {
            return Ok(name.into());
        };
        let writer =
            after.seen.replicas().find(|it| after.seen.of(it) > before.seen.of(it)).ok_or_else(unknown_effect)?;
        // The operation continues its writer's life, also a deleted one, unless it has ended that.
        let continues =
            |life: &Life| life.writers.contains(writer) && after.ended().of(writer) < before.seen.of(writer);
        let old =
            before.lives().into_iter().find(continues).map_or_else(|| self.policy.empty(), |life| Ok(life.state))?;
        if self.has_built_in(&Counter) {
            let net = |[added, taken]: [u64; 2]| i128::from(added) - i128::from(taken);
            let [old, new] =
                [&old, &after.state].map(|state| counter::sums(state).map(|mut all| all.remove(writer).map_or(0, net)));
            return Ok(Duplicate { increment: (new? - old?).try_into().map_err(|_| unknown_effect())?, ..name.into() });
        }
        let old = set::standing(&old)?;
        let addition = set::standing(&after.state)?.into_iter().find_map(|(item, all)| {
            let by =
                all.into_iter().find(|by| by.0 == *writer && !old.get(&item).is_some_and(|old| old.contains(by)))?;
            Some(Addition { item, by })
        });
        Ok(Duplicate { addition, ..name.into() })
    }

    /// See [`SharedDocument::cancel`](crate::engine::lineage::SharedDocument::cancel).
    pub(super) fn cancel_since(
        &mut self,
        before: &CausalState,
        duplicates: &[Duplicate],
        context: &WriteContext<'_>,
    ) -> Result<Copies, Error> {
        let join = |all: VersionVector, it: &Duplicate| {
            Ok::<_, Error>(all.join(&VersionVector::in_version(&it.name.version)?))
        };
        let (named, seen, covered) =
            (duplicates.iter().try_fold(VersionVector::default(), join)?, self.seen(), self.covered());
        let stays_deleted = before.is_deleted() && seen.only(seen.replicas()).is_in(&before.seen.join(&named));
        let mut cancelled = if self.has_built_in(&Counter) {
            Copies { deltas: self.subtract(before, duplicates)?, refusal: None }
        } else if !self.has_built_in(&Set) {
            return Err(Error::Refused { reason: INDIVISIBLE.to_owned() });
        } else if seen.is_in(&covered) || stays_deleted {
            Copies::default()
        } else if before.is_deleted() || !covered.only(covered.replicas()).is_in(&before.covered) {
            Copies::refused(REMOVED_ONCE)
        } else {
            self.remove_revived(duplicates, &named, context)?
        };
        if stays_deleted {
            cancelled.deltas.extend(self.apply(&Write::Delete, context)?);
        }
        Ok(cancelled)
    }

    /// The inverse increments have the numbers of the duplicates, so a restored cluster does not make them again.
    fn subtract(&mut self, before: &CausalState, duplicates: &[Duplicate]) -> Result<Vec<Delta>, Error> {
        let id = EpochId::default();
        let (merged, mut inverse) = (self.content(id)?, BTreeMap::new());
        if merged.deletes != content(before, id, true)?.deletes {
            return Err(unknown_effect());
        }
        for Duplicate { name, increment, .. } in duplicates {
            let (writer, position) = name.writer().zip(name.position()).ok_or_else(unknown_effect)?;
            let stream = Stream::cancelling(writer.as_str().as_bytes());
            if !merged.has(stream, position) {
                let earlier = merged.streams.get(&stream).copied().unwrap_or(StreamEnd(position, [0; 2]));
                let StreamEnd(end, [added, taken]) = inverse.entry(stream).or_insert(earlier);
                let sum = if *increment < 0 { added } else { taken };
                (*end, *sum) =
                    (position.max(*end), sum.checked_add(increment.unsigned_abs()).ok_or_else(unknown_effect)?);
            }
        }
        let (deltas, cancelled) = (self.merge_streams(&inverse)?, self.content(id)?);
        // A reset between two cancellations shifts their sums.
        let is_exact = inverse.iter().all(|(stream, end)| cancelled.streams.get(stream) == Some(end));
        if is_exact { Ok(deltas) } else { Err(unknown_effect()) }
    }

    /// A set has an item once, however often it is added. But a removal that has seen only one of the two additions means both.
    fn remove_revived(
        &mut self,
        originals: &[Duplicate],
        named: &VersionVector,
        context: &WriteContext<'_>,
    ) -> Result<Copies, Error> {
        let (standing, seen) = (set::standing(&self.state()?.unwrap_or_default())?, self.seen());
        let mut added: Vec<_> = originals.iter().filter_map(|it| Some((it.addition.as_ref()?, &it.name))).collect();
        added.sort_by_key(|(_, name)| name.position());
        let last: BTreeMap<_, _> = added.into_iter().map(|(it, name)| (&it.item, (&it.by, name.writer()))).collect();
        let mut removed = Copies::default();
        for (item, (reissue, original)) in last {
            let Some(left) = standing.get(item).filter(|all| all.len() == 1).and_then(|all| all.first()) else {
                continue;
            };
            let is_original = Some(&left.0) == original;
            if is_original && seen.of(&left.0) != named.of(&left.0) {
                // A later operation, which has no reissue yet, may have added the item again.
                removed.refusal = Some(REMOVED_ONCE.to_owned());
            } else if is_original || left == reissue {
                let item: Value = serde_json::from_str(item).map_err(|_| unknown_effect())?;
                // The last state contains all earlier ones.
                removed.deltas = Vec::from_iter(self.apply(&Write::Operation(json!({ "remove": item })), context)?);
            }
        }
        Ok(removed)
    }
}
