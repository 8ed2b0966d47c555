//! The writes to each field and item. A *register* belongs to a name, not to an Automerge object: the field `city` has one
//! register for all objects that were ever written to `address`. An item keeps its register when it moves.

use std::collections::BTreeMap;
use std::sync::Arc;

use automerge::{ObjId, ObjType, ROOT, Value as Found};
use serde_json::Value;

use super::digests::Digest;
use super::{Graph, Members, overlap};
use crate::engine::json::provenance::Loser;
use crate::engine::json::replay::plan::Link;

/// The number of the document's own register, and of its container.
pub(crate) const DOCUMENT: usize = 0;

#[derive(Debug, Clone, Default)]
pub(crate) struct Register {
    /// At most one for each change, in the order of the changes.
    pub(super) writes: Vec<Arc<RegisterWrite>>,
    /// For an item, where it was inserted and moved to.
    pub(crate) positions: Vec<usize>,
    /// The number of lists around it. A move keeps that number, so no item can get inside itself.
    pub(super) lists: usize,
    /// Whether it can be contested with only one value: it has a settlement or a blind write.
    pub(crate) is_irregular: bool,
    details: Option<Box<Details>>,
}

/// The parts of a register that a plain field does not have.
#[derive(Debug, Clone, Default)]
pub(crate) struct Details {
    /// The registers inside its maps.
    pub(crate) fields: BTreeMap<Arc<str>, usize>,
    /// The positions in its lists.
    pub(crate) positions: Vec<usize>,
    /// For an item, the insertions that copy it without a move.
    pub(super) copies: Vec<ObjId>,
    /// The creations and edits of its Texts.
    pub(crate) text_edits: Vec<Site>,
    pub(crate) increments: Vec<(Site, i64)>,
    /// A change of a client, and the write that it has deleted in favour of another value without making an edit.
    pub(crate) hidden: Vec<(usize, usize)>,
    pub(crate) losers: Vec<(Site, Loser)>,
    /// A change, and the write that it names in [`Provenance::returns`](crate::engine::json::provenance::Provenance::returns).
    pub(crate) returns: Vec<(usize, usize)>,
}

static NO_DETAILS: Details = Details {
    fields: BTreeMap::new(),
    positions: Vec::new(),
    copies: Vec::new(),
    text_edits: Vec::new(),
    increments: Vec::new(),
    hidden: Vec::new(),
    losers: Vec::new(),
    returns: Vec::new(),
};

/// A change, and the container in which it has done something.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Site {
    pub(crate) change: usize,
    pub(crate) container: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct RegisterWrite {
    pub(crate) link: Link,
    pub(crate) operation: ObjId,
    pub(crate) container: usize,
    /// `None` removes the field or item.
    pub(crate) value: Option<Found<'static>>,
    /// The container that is its value.
    pub(crate) object: Option<usize>,
    /// Set for the first value of an item, and for a field that was created with its object.
    pub(crate) initial: Option<Digest>,
    /// The changes of the writes that it replaces.
    pub(crate) replaced: Vec<usize>,
    /// The base, if the change names it.
    pub(crate) base: Option<Option<Value>>,
}

/// An Automerge object: a *creation*, or a copy that stands for creations.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    pub(crate) operation: ObjId,
    pub(crate) kind: ObjType,
    pub(crate) register: usize,
    pub(crate) made: Site,
    /// A creation names itself.
    pub(crate) creations: Members,
    pub(crate) copies: Vec<usize>,
    /// Whether its writer found no object there.
    pub(crate) is_fresh: bool,
    /// What makes it this record and no other: the plain fields at its creation, by their registers. For a list of
    /// numbers, all of them, by their count.
    pub(crate) traits: BTreeMap<usize, Digest>,
    /// The containers in its fields at its creation, by their registers.
    pub(crate) parts: BTreeMap<usize, usize>,
    /// The changes that have edited something inside it, at any depth.
    pub(crate) edits: Vec<usize>,
    /// Whether an item has come from another list. The edits that it got there are not in `edits`.
    pub(crate) has_arrivals: bool,
    /// For a Text, the changes with operations that are no edits.
    pub(crate) repairs: Vec<usize>,
}

/// A place in a list, made by an insertion or a move.
#[derive(Debug, Clone)]
pub(crate) struct Position {
    pub(crate) operation: ObjId,
    pub(crate) made: Site,
    pub(crate) item: usize,
    /// `None` for the start of the list.
    pub(crate) after: Option<usize>,
    pub(crate) cause: Placement,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Insertion,
    Move,
    /// A move from another list.
    Arrival,
}

/// What an operation outside of Texts refers to.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Operation {
    pub(crate) site: Site,
    pub(crate) register: usize,
    pub(crate) position: Option<usize>,
    pub(crate) object: Option<usize>,
    pub(super) is_restated: bool,
}

impl Register {
    pub(crate) fn writes(&self) -> impl DoubleEndedIterator<Item = &RegisterWrite> + ExactSizeIterator + Clone {
        self.writes.iter().map(Arc::as_ref)
    }

    pub(crate) fn write(&self, change: usize) -> &RegisterWrite {
        let found = self.writes.binary_search_by_key(&change, |write| write.link.change);
        &self.writes[found.expect("only changes of this register's writes are looked up")]
    }

    pub(crate) fn details(&self) -> &Details {
        self.details.as_deref().unwrap_or(&NO_DETAILS)
    }

    pub(super) fn details_mut(&mut self) -> &mut Details {
        self.details.get_or_insert_default()
    }
}

impl RegisterWrite {
    pub(crate) fn site(&self) -> Site {
        Site { change: self.link.change, container: self.container }
    }
}

impl Container {
    pub(super) fn root() -> Self {
        Self {
            operation: ROOT,
            kind: ObjType::Map,
            register: DOCUMENT,
            made: Site { change: 0, container: DOCUMENT },
            creations: [DOCUMENT].into(),
            copies: Vec::new(),
            is_fresh: false,
            traits: BTreeMap::new(),
            parts: BTreeMap::new(),
            edits: Vec::new(),
            has_arrivals: false,
            repairs: Vec::new(),
        }
    }
}

impl Graph {
    /// Whether a writer had an earlier write of the same register before its eyes. It is not enough to build on it, since
    /// the write may have been in a deleted document, or in another candidate of a conflict.
    pub(crate) fn sees(&self, later: Site, earlier: Site, register: usize) -> bool {
        let creations = |site: Site| &self.containers[site.container].creations;
        let has_arrived = |position: &usize| {
            let Position { cause, made, .. } = &self.positions[*position];
            *cause == Placement::Arrival && self.saw(later.change, made.change)
        };
        later.change != earlier.change
            && self.saw(later.change, earlier.change)
            && overlap(&self.changes[later.change].lives, &self.changes[earlier.change].lives)
            && (overlap(creations(later), creations(earlier))
                || self.registers[register].positions.iter().any(has_arrived))
    }

    /// Whether two writers saw the same lives and creations.
    pub(crate) fn are_alike(&self, one: Site, other: Site) -> bool {
        self.changes[one.change].lives == self.changes[other.change].lives
            && self.containers[one.container].creations == self.containers[other.container].creations
    }

    /// The writes that no [alike](Self::are_alike) one builds on. If any write sees another one, then one of these does.
    pub(crate) fn front<'w>(
        &self,
        writes: impl DoubleEndedIterator<Item = &'w RegisterWrite>,
    ) -> Vec<&'w RegisterWrite> {
        let mut front = Vec::<&RegisterWrite>::new();
        for write in writes.rev() {
            let follows =
                |later: Site| self.saw(later.change, write.link.change) && self.are_alike(later, write.site());
            if !front.iter().any(|later| follows(later.site())) {
                front.push(write);
            }
        }
        front
    }
}
