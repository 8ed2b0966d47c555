//! Finds the live queries that a document can match. Each query is filed under one of its constraints, so a change costs one
//! look at each distinct path instead of one match for each query.

use std::collections::{BTreeMap, BTreeSet};

use super::LiveId;
use crate::constraint::{Constraints, Equality};
use crate::json::Json;
use crate::path::Path;
use crate::{KeyRange, order};

#[derive(Debug, Default)]
pub(super) struct Candidates {
    /// By path and canonical value.
    by_value: BTreeMap<Path, BTreeMap<Vec<u8>, Vec<LiveId>>>,
    /// By path, with the range of encoded values.
    by_range: BTreeMap<Path, Vec<(LiveId, KeyRange)>>,
    unconstrained: BTreeSet<LiveId>,
}

impl Candidates {
    pub(super) fn add(&mut self, id: LiveId, constraints: &Constraints) {
        // A constraint that many queries share, such as `"type": "order"`, does not tell them apart.
        let equalities = constraints.equalities.iter().map(|equality| (self.sharing_value(equality), equality));
        let equality = equalities.min_by_key(|(sharing, _)| *sharing);
        let paths: BTreeSet<_> = constraints.bounds.iter().map(|(path, _)| path).collect();
        let ranges = paths.into_iter().filter_map(|path| {
            let range = constraints.range(path, false)?;
            let sharing = self.by_range.get(path).into_iter().flatten().filter(|(_, other)| *other == range).count();
            Some((sharing, path, range))
        });
        match (equality, ranges.min_by_key(|(sharing, ..)| *sharing)) {
            (_, Some((sharing, path, range))) if equality.is_none_or(|(others, _)| sharing < others) => {
                self.by_range.entry(path.clone()).or_default().push((id, range));
            }
            (Some((_, Equality { path, values })), _) => {
                let by_value = self.by_value.entry(path.clone()).or_default();
                for value in values {
                    by_value.entry(value.clone()).or_default().push(id);
                }
            }
            (None, _) => {
                self.unconstrained.insert(id);
            }
        }
    }

    fn sharing_value(&self, equality: &Equality) -> usize {
        let by_value = self.by_value.get(&equality.path);
        equality.values.iter().filter_map(|value| by_value?.get(value)).map(Vec::len).sum()
    }

    pub(super) fn remove(&mut self, id: LiveId, constraints: &Constraints) {
        for Equality { path, values } in &constraints.equalities {
            let Some(by_value) = self.by_value.get_mut(path) else { continue };
            for value in values {
                let Some(ids) = by_value.get_mut(value) else { continue };
                ids.retain(|other| *other != id);
                if ids.is_empty() {
                    by_value.remove(value);
                }
            }
        }
        self.by_value.retain(|_, by_value| !by_value.is_empty());
        self.by_range.retain(|_, ranges| {
            ranges.retain(|(other, _)| *other != id);
            !ranges.is_empty()
        });
        self.unconstrained.remove(&id);
    }

    pub(super) fn of(&self, key: &str, root: Json<'_>) -> BTreeSet<LiveId> {
        let mut ids = self.unconstrained.clone();
        for (path, by_value) in &self.by_value {
            let mut seen = BTreeSet::new();
            path.for_each(key, root, &mut |value| {
                if let Some((value, filed)) = by_value.get_key_value(value.0)
                    && seen.insert(value)
                {
                    ids.extend(filed);
                }
            });
        }
        for (path, ranges) in &self.by_range {
            // One element of an array can meet the lower bound, and another the upper bound.
            let (mut least, mut greatest) = (vec![u8::MAX], Vec::new());
            path.for_each(key, root, &mut |value| {
                if value.is_scalar() {
                    let encoded = order::encode(value, false);
                    if encoded < least {
                        least.clone_from(&encoded);
                    }
                    if encoded > greatest {
                        greatest = encoded;
                    }
                }
            });
            ids.extend(
                ranges.iter().filter(|(_, range)| range.start <= greatest && least < range.end).map(|(id, _)| *id),
            );
        }
        ids
    }
}
