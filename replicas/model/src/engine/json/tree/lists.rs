//! The order of a list. Positions are ordered as in Automerge (RGA: Roh et al. 2011). Each item is at one of its positions,
//! after Kleppmann, "Moving elements in list CRDTs" (2020).

use std::collections::BTreeMap;

use super::{Cell, Merger, PathStep};
use crate::engine::Error;
use crate::engine::json::graph::Members;
use crate::engine::json::graph::registers::{Placement, Position};

/// Where an item is.
struct Place {
    /// The first insertion of its twins, which stands for all of them.
    insertion: Option<usize>,
    last_move: Option<usize>,
    /// See [`Cell::within`].
    within: Members,
}

impl Merger<'_> {
    pub(super) fn items(
        &self,
        register: usize,
        creations: &Members,
        path: &mut Vec<PathStep>,
    ) -> Result<Vec<(usize, Cell)>, Error> {
        let (all, own) = (&self.graph.positions, &self.graph.registers[register].details().positions);
        self.spend(own.len())?;
        let is_here = |position: usize| self.counts_in(all[position].made, creations);
        let mut places = BTreeMap::new();
        for item in own.iter().filter(|position| is_here(**position)).map(|position| all[*position].item) {
            places.entry(item).or_insert_with(|| self.place(item, creations));
        }
        let first_twin = |position: usize| {
            let is_twin = all[position].cause == Placement::Insertion && is_here(position);
            is_twin.then(|| places[&all[position].item].insertion).flatten().unwrap_or(position)
        };
        // Positions that do not count still hold the places of those after them.
        let mut links: Vec<_> = own.iter().map(|position| (all[*position].after.map(first_twin), *position)).collect();
        links.sort_by_key(|(after, position)| (*after, &all[*position].operation));
        let following = |after: Option<usize>| {
            let rest = links[links.partition_point(|link| link.0 < after)..].iter();
            rest.take_while(move |link| link.0 == after).map(|link| link.1)
        };
        let (mut items, mut next) = (Vec::new(), following(None).collect::<Vec<_>>());
        while let Some(position) = next.pop() {
            next.extend(following(Some(position)));
            let item = all[position].item;
            let place = places.get(&item).filter(|place| place.last_move.or(place.insertion) == Some(position));
            if let Some(Place { within, .. }) = place.filter(|_| is_here(position)) {
                path.push(PathStep::Item(items.len()));
                items.extend(self.cell(item, within, path)?.map(|cell| (position, cell)));
                path.pop();
            }
        }
        Ok(items)
    }

    fn place(&self, item: usize, creations: &Members) -> Place {
        let all = &self.graph.positions;
        let own = || self.graph.registers[item].positions.iter().map(|position| (*position, &all[*position]));
        let has_left = own().any(|(_, own)| own.cause == Placement::Arrival && self.counts(own.made.change));
        let within = if has_left { Members::default() } else { creations.clone() };
        let insertions =
            own().filter(|(_, own)| own.cause == Placement::Insertion && self.counts_in(own.made, creations));
        let moves = || own().filter(|(_, own)| own.cause != Placement::Insertion && self.counts_in(own.made, &within));
        let last = |counts: &dyn Fn(&Position) -> bool| {
            let latest = self.graph.latest(moves().filter(|(_, own)| counts(own)).map(|(_, own)| own.made.change));
            latest.into_iter().max_by_key(|change| self.time(*change))
        };
        // Sorting the old list does not bring an item back from another one.
        let arrival = last(&|own| own.cause == Placement::Arrival);
        let latest = last(&|own| arrival.is_none_or(|arrival| self.graph.saw(own.made.change, arrival)));
        Place {
            insertion: insertions.min_by_key(|(_, own)| &own.operation).map(|(position, _)| position),
            last_move: moves().rfind(|(_, own)| Some(own.made.change) == latest).map(|(position, _)| position),
            within,
        }
    }
}
