//! The values of one field or item: a multi-value register.

use automerge::{ScalarValue, Value as Found};

use super::{Cell, Content, Entry, Merger, PathStep};
use crate::engine::Error;
use crate::engine::json::graph::registers::{RegisterWrite, Site};
use crate::engine::json::graph::{Members, overlap};
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::provenance::Loser;
use crate::engine::json::replay::plan::{Lineage, Role};
use crate::engine::json::walk::Order;

/// The writes to a register that count in a cell.
pub(super) struct Writes<'m, 'a> {
    pub(super) merger: &'m Merger<'a>,
    pub(super) register: usize,
    pub(super) all: Vec<&'a RegisterWrite>,
    front: Vec<&'a RegisterWrite>,
    increments: Vec<(Site, i64)>,
}

impl<'a> Merger<'a> {
    /// `None` if the field or item is removed.
    pub(super) fn cell(
        &self,
        register: usize,
        within: &Members,
        path: &mut Vec<PathStep>,
    ) -> Result<Option<Cell>, Error> {
        let (graph, own) = (self.graph, &self.graph.registers[register]);
        let all: Vec<_> = own.writes().filter(|write| self.counts_in(write.site(), within)).collect();
        let front = graph.front(all.iter().copied());
        self.spend(own.writes().len() + all.len() * front.len())?;
        let increments = own.details().increments.iter().copied().filter(|(site, _)| self.counts_in(*site, within));
        let writes = Writes { merger: self, register, all, front, increments: increments.collect() };
        let mut entries = writes.objects(path)?;
        entries.extend(writes.front.iter().filter_map(|write| writes.scalar(write)));
        entries.sort_by_key(|entry| &own.write(entry.change).operation);
        let time = |at: usize| if self.rules.order == Order::Lww { self.time(entries[at].author).0 } else { 0 };
        let Some(winner) = (0..entries.len()).max_by_key(|at| (time(*at), *at)) else { return Ok(None) };
        let is_absorbed = |write: &&&RegisterWrite| {
            write.value.is_some()
                && entries.iter().all(|entry| entry.change != write.link.change)
                && !writes.is_replaced(write.site())
                && writes.hiders(write).next().is_none()
        };
        let absorbed = writes.front.iter().filter(is_absorbed).map(|write| write.link.change).collect();
        let listed =
            own.details().losers.iter().filter(|(site, loser)| loser.lines.is_none() && self.counts_in(*site, within));
        let is_outdated = |site: Site, loser: &Loser| {
            let replaces = |(later, other): &(Site, Loser)| {
                other.is_own
                    && other.candidate.origin == loser.candidate.origin
                    && later.change != site.change
                    && graph.saw(later.change, site.change)
            };
            loser.is_own && listed.clone().any(replaces)
        };
        let losers =
            listed.clone().filter(|(site, loser)| !writes.end_loser(*site, loser) && !is_outdated(*site, loser));
        let mut losers: Vec<_> = losers.map(|(_, loser)| loser).collect();
        losers.sort_by_cached_key(|loser| (loser.candidate.time, loser.id()));
        losers.dedup();
        let losers = losers.into_iter().map(|loser| loser.candidate.clone()).collect();
        let is_hiding = own.is_irregular && self.replays() && writes.are_hiding();
        Ok(Some(Cell { register, within: within.clone(), entries, winner, absorbed, is_hiding, losers }))
    }

    /// The change that has first written the shown value, which a later one may only have brought back.
    pub(crate) fn first_author(&self, cell: &Cell) -> usize {
        let entry = &cell.entries[cell.winner];
        let originals = self.originals(cell.register, self.graph.registers[cell.register].write(entry.change));
        originals.first().map_or(entry.author, |original| original.link.change)
    }

    /// The earlier writes whose scalar a write only brings back. Empty for an ordinary write.
    pub(super) fn originals(&self, register: usize, write: &RegisterWrite) -> Vec<&'a RegisterWrite> {
        let own = &self.graph.registers[register];
        let returns = |(by, change): &(usize, usize)| *change == write.link.change && self.counts(*by);
        if write.value.as_ref().is_none_or(Found::is_object) || !own.details().returns.iter().any(returns) {
            return Vec::new();
        }
        let is_seen = |earlier: &RegisterWrite| self.graph.sees(write.site(), earlier.site(), register);
        own.writes().filter(|earlier| earlier.value == write.value && is_seen(earlier)).collect()
    }

    /// The present value of a scalar that these writes have made. Increments change a counter without replacing it.
    pub(crate) fn incremented(&self, scalar: &ScalarValue, register: usize, writes: &[Site]) -> ScalarValue {
        let ScalarValue::Counter(start) = scalar else { return scalar.clone() };
        let is_own = |site: Site| writes.iter().any(|write| site == *write || self.graph.sees(site, *write, register));
        let increments = self.graph.registers[register].details().increments.iter();
        let increments = increments.filter(|(site, _)| self.counts(site.change) && is_own(*site));
        ScalarValue::counter(increments.fold(i64::from(start), |sum, (_, by)| sum.wrapping_add(*by)))
    }
}

impl<'a> Writes<'_, 'a> {
    fn is_replaced(&self, site: Site) -> bool {
        self.front.iter().any(|later| self.merger.graph.sees(later.site(), site, self.register))
    }

    /// A write that was reapplied after the listing of a loser has not seen that loser, unless it is the writer's own.
    fn end_loser(&self, listing: Site, loser: &Loser) -> bool {
        let graph = self.merger.graph;
        let mut later = self.all.iter().filter(|later| graph.sees(later.site(), listing, self.register));
        later.any(|later| loser.is_own || !graph.changes[later.link.change].predates(&graph.changes[listing.change]))
    }

    /// Other writers' creations of the same first value.
    fn twins(&self, write: &'a RegisterWrite) -> impl Iterator<Item = &'a RegisterWrite> {
        let others = if write.initial.is_some() { &self.all[..] } else { &[] };
        others.iter().copied().filter(|other| other.initial == write.initial && other.link.change != write.link.change)
    }

    /// The changes with which clients have ended a conflict in favour of another value.
    fn hiders(&self, write: &'a RegisterWrite) -> impl Iterator<Item = usize> {
        let hidden = self.merger.graph.registers[self.register].details().hidden.iter();
        hidden.filter(|(by, hidden)| *hidden == write.link.change && self.merger.counts(*by)).map(|(by, _)| *by)
    }

    /// The latest changes that have replaced or removed a value. Whoever replaces a first value replaces its twins too.
    /// Otherwise the same migration at a second edge would bring a default back. But an addition wins over a removal.
    /// A value that was only brought back is replaced together with its [original](Merger::originals).
    pub(super) fn removers(&self, write: &'a RegisterWrite) -> Vec<usize> {
        let graph = self.merger.graph;
        let sees =
            |later: &RegisterWrite, earlier: &RegisterWrite| graph.sees(later.site(), earlier.site(), self.register);
        let keeps = |later: &RegisterWrite, earlier: &RegisterWrite| {
            let creations = |write: &RegisterWrite| Some(&graph.containers[write.object?].creations);
            creations(later).zip(creations(earlier)).is_some_and(|(later, earlier)| overlap(later, earlier))
        };
        let originals = self.merger.originals(self.register, write);
        let replaces_original = |later: &RegisterWrite| {
            originals.iter().any(|original| sees(later, original))
                && !sees(write, later)
                && self.merger.originals(self.register, later).is_empty()
        };
        let removes = |later: &&&RegisterWrite| {
            sees(later, write)
                || replaces_original(later)
                || (later.initial.is_none()
                    && later.value.is_some()
                    && self.twins(write).any(|twin| sees(later, twin) && !keeps(later, twin)))
        };
        // An increment replaces the other values of a conflict.
        let increments = self.increments.iter().filter(|(site, _)| {
            graph.sees(*site, write.site(), self.register) && !write.value.as_ref().is_some_and(Found::is_counter)
        });
        let writes = self.front.iter().filter(removes).map(|later| later.link.change);
        writes.chain(self.hiders(write)).chain(increments.map(|(site, _)| site.change)).collect()
    }

    fn scalar(&self, write: &'a RegisterWrite) -> Option<Entry> {
        let scalar = match write.value.as_ref()? {
            Found::Scalar(scalar) if self.removers(write).is_empty() => scalar.as_ref(),
            _ => return None,
        };
        if self.twins(write).any(|twin| twin.operation > write.operation && !self.is_replaced(twin.site())) {
            return None;
        }
        let twins: Vec<_> =
            self.twins(write).chain([write]).filter(|_| scalar.is_counter()).map(RegisterWrite::site).collect();
        let scalar = self.merger.incremented(scalar, self.register, &twins);
        let change = write.link.change;
        Some(Entry { change, author: change, revival: None, content: Content::Scalar(scalar) })
    }

    /// See [`Cell::is_hiding`].
    fn are_hiding(&self) -> bool {
        let (merger, register) = (self.merger, &self.merger.graph.registers[self.register]);
        let is_settled_object = |write: &&RegisterWrite| {
            write.object.is_some() && merger.graph.changes[write.link.change].mark == ChangeMark::Settles
        };
        if merger.rules.contests_settled && self.front.iter().any(is_settled_object) {
            return true;
        }
        let is_reopened = merger.rules.reopens && self.all.iter().filter(|write| write.link.role.is_edit()).count() > 1;
        if !is_reopened && matches!(self.front[..], [last] if last.link.role != Role::Blind) {
            return false;
        }
        let lineage = Lineage::new(&merger.pasts, self.all.iter().map(|write| write.link));
        let latest = lineage.latest(merger.scope()).into_iter().map(|change| register.write(change));
        let latest: Vec<_> = latest.filter(|write| write.value.is_some() || write.link.role != Role::Edit).collect();
        lineage.conclusive(merger.scope()).is_none()
            && latest.iter().any(|write| write.link.role != Role::Edit || self.hiders(write).next().is_some())
    }
}
