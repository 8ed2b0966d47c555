//! Finds the candidates and the steps of a replay, for one field or for a whole document. Knows no values.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use fixedbitset::FixedBitSet;

use crate::engine::json::graph::Graph;
use crate::engine::json::marks::ChangeMark;

/// Changes, by their numbers in the [`Graph`].
pub(crate) type ChangeSet = FixedBitSet;

/// The part of a write in a replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// Its value contains all edits in its past.
    Edit,
    /// Its value may lack edits of its past, so only the difference to its base counts.
    Blind,
    /// It repeats a decision. A replay leaves it out.
    Settlement,
    /// A settlement of blind writes. A replay may start with it, since it would otherwise grow for ever.
    Checkpoint,
}

impl Role {
    pub(crate) fn settlement(mut replaced: impl Iterator<Item = Self>) -> Self {
        if replaced.any(|role| role == Self::Blind) { Self::Checkpoint } else { Self::Settlement }
    }

    pub(crate) fn is_edit(self) -> bool {
        matches!(self, Self::Edit | Self::Blind)
    }
}

/// How a write relates to those before it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Link {
    pub(crate) change: usize,
    pub(crate) role: Role,
    /// The earlier write that the built-in order showed. A blind write replaces no other.
    pub(crate) shown: Option<usize>,
    /// Whether its base is the value of `shown`, so that both can be one step.
    pub(crate) continues: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Base {
    /// The base of this write.
    Before(usize),
    /// The value of this write.
    After(usize),
}

/// Merges the difference from `base` to the value of the write `last` into the result so far.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ReplayStep {
    pub(crate) base: Base,
    pub(crate) last: usize,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The write with the first value; `None` starts without a value.
    pub(crate) start: Option<usize>,
    pub(crate) steps: Vec<ReplayStep>,
    /// The value from which all candidates have left, if they have not met since.
    pub(crate) ancestor: Option<Base>,
    /// The number of steps that a checkpoint would save.
    pub(crate) blind: usize,
}

/// The past of each change, computed once for a view.
pub(crate) struct Pasts<'a> {
    pub(crate) graph: &'a Graph,
    /// See [`Rules::reopens`](crate::engine::json::tree::Rules::reopens).
    reopens: bool,
    known: RefCell<BTreeMap<usize, Rc<ChangeSet>>>,
}

impl<'a> Pasts<'a> {
    pub(crate) fn new(graph: &'a Graph, reopens: bool) -> Self {
        Self { graph, reopens, known: RefCell::default() }
    }

    pub(crate) fn none(&self) -> ChangeSet {
        ChangeSet::with_capacity(self.graph.changes.len())
    }

    /// These changes and all that they build on.
    pub(crate) fn of_all(&self, heads: &[usize]) -> ChangeSet {
        let mut past = self.none();
        past.extend(heads.iter().copied());
        for change in (0..heads.iter().max().map_or(0, |last| last + 1)).rev() {
            if past.contains(change) {
                self.graph.changes[change].parents.iter().for_each(|parent| past.insert(*parent));
            }
        }
        past
    }

    pub(crate) fn of(&self, change: usize) -> Rc<ChangeSet> {
        self.known.borrow_mut().entry(change).or_insert_with(|| Rc::new(self.of_all(&[change]))).clone()
    }

    pub(crate) fn before(&self, change: usize) -> ChangeSet {
        let mut past = (*self.of(change)).clone();
        past.remove(change);
        past
    }

    /// The changes of a set that no other one of them builds on, highest rank first.
    pub(crate) fn latest(&self, mut changes: ChangeSet) -> Vec<usize> {
        let mut latest = Vec::new();
        while let Some(last) = changes.maximum() {
            latest.push(last);
            changes.difference_with(&self.of(last));
        }
        latest.sort_by_key(|change| std::cmp::Reverse(self.graph.rank(*change)));
        latest
    }
}

/// The writes to one field, or to the document. Its methods look only at the changes in their `scope`.
pub(crate) struct Lineage<'a> {
    pasts: &'a Pasts<'a>,
    /// Ordered by change.
    links: Vec<Link>,
    all: ChangeSet,
    edits: ChangeSet,
    /// The writes with which a replay may start.
    starts: ChangeSet,
}

impl<'a> Lineage<'a> {
    pub(crate) fn new(pasts: &'a Pasts<'a>, links: impl Iterator<Item = Link>) -> Self {
        let links: Vec<_> = links.collect();
        let (mut all, mut edits, mut starts) = (pasts.none(), pasts.none(), pasts.none());
        for Link { change, role, .. } in &links {
            all.insert(*change);
            edits.set(*change, role.is_edit());
            starts.set(*change, matches!(role, Role::Edit | Role::Checkpoint));
        }
        Self { pasts, links, all, edits, starts }
    }

    pub(crate) fn link(&self, change: usize) -> Option<Link> {
        Some(self.links[self.links.binary_search_by_key(&change, |link| link.change).ok()?])
    }

    /// The writes that no other one builds on, settlements included.
    pub(crate) fn latest(&self, scope: &ChangeSet) -> Vec<usize> {
        self.pasts.latest(&self.all & scope)
    }

    /// The edits that no other one builds on. The built-in order chooses among them.
    pub(crate) fn latest_edits(&self, scope: &ChangeSet) -> Vec<usize> {
        self.pasts.latest(&self.edits & scope)
    }

    /// A write whose value contains all edits, so that nothing has to be decided.
    pub(crate) fn conclusive(&self, scope: &ChangeSet) -> Option<usize> {
        let edits = &self.edits & scope;
        let is_blind = |change: usize| self.edits.contains(change) && !self.starts.contains(change);
        let mut writes = &self.all & scope;
        self.reopened().for_each(|settlement| writes.remove(settlement));
        self.pasts
            .latest(writes)
            .into_iter()
            .find(|change| !is_blind(*change) && edits.is_subset(&self.pasts.of(*change)))
    }

    /// The automatic settlements that are decided again. An edit that has seen one keeps it as its base.
    fn reopened(&self) -> impl Iterator<Item = usize> {
        let graph = self.pasts.graph;
        let links = if self.pasts.reopens { &self.links[..] } else { &[] };
        let automatic = links.iter().filter(|link| link.role == Role::Settlement).map(|link| link.change);
        automatic.filter(move |change| {
            graph.changes[*change].mark == ChangeMark::Settles
                && !self.edits.ones().any(|edit| graph.saw(edit, *change))
        })
    }

    /// The edits that nobody who saw them has replaced, lowest rank first.
    pub(crate) fn candidates(&self, scope: &ChangeSet) -> Vec<usize> {
        let mut standing = &self.edits & scope;
        let (mut known, mut replaced) = (Vec::new(), Vec::new());
        for link in self.links.iter().rev().filter(|link| standing.contains(link.change)) {
            match (link.role, link.shown) {
                (Role::Edit, _) => known.extend(&self.pasts.graph.changes[link.change].parents),
                (_, Some(shown)) if self.edits.contains(shown) => replaced.push(shown),
                (_, settlement) => known.extend(settlement),
            }
        }
        standing.difference_with(&self.pasts.of_all(&known));
        replaced.into_iter().for_each(|change| standing.remove(change));
        self.ranked(&standing)
    }

    pub(crate) fn plan(&self, scope: &ChangeSet) -> Plan {
        let heads = self.pasts.latest(&self.starts & scope);
        let edits = &self.edits & scope;
        let mut plan = Plan { start: heads.first().copied(), ..Plan::default() };
        let mut merged = plan.start.map_or_else(|| self.pasts.none(), |start| &*self.pasts.of(start) & &edits);
        let mut has_ancestor = heads.iter().all(|head| edits.contains(*head));
        let mut first_common = None;
        for &head in heads.iter().skip(1) {
            let past = &*self.pasts.of(head) & &edits;
            let common = &past & &merged;
            let branch = &past ^ &common;
            let base = self.common_base(&branch, &common);
            match base {
                Some(base) => plan.steps.push(ReplayStep { base, last: head }),
                None => plan.steps.extend(self.runs(&branch)),
            }
            has_ancestor &= base.is_some() && *first_common.get_or_insert_with(|| common.clone()) == common;
            merged.union_with(&past);
        }
        let blind = self.runs(&(&edits ^ &merged));
        plan.ancestor = plan.steps.first().map(|step| step.base).filter(|_| has_ancestor && blind.is_empty());
        plan.blind = blind.len();
        plan.steps.extend(blind);
        plan
    }

    /// A known value that contains exactly the edits which a branch has in `common` with the rest.
    fn common_base(&self, branch: &ChangeSet, common: &ChangeSet) -> Option<Base> {
        let first = branch.ones().min_by_key(|change| self.pasts.graph.rank(*change))?;
        if self.starts.contains(first) && &self.pasts.before(first) & &self.edits == *common {
            return Some(Base::Before(first));
        }
        self.containing(common).map(Base::After)
    }

    /// The one of these edits whose value contains all others.
    fn containing(&self, edits: &ChangeSet) -> Option<usize> {
        edits.maximum().filter(|last| self.starts.contains(*last) && edits.is_subset(&self.pasts.of(*last)))
    }

    /// The edit whose value is the base of this one.
    fn continued(&self, link: Link) -> Option<usize> {
        match link.role {
            _ if link.continues => link.shown,
            // Its writer may have seen nothing else but settlements.
            Role::Edit => self.containing(&(&self.pasts.before(link.change) & &self.edits)),
            _ => None,
        }
    }

    /// One step for each unbranched run of edits.
    fn runs(&self, edits: &ChangeSet) -> Vec<ReplayStep> {
        let (mut steps, mut by_last) = (Vec::<ReplayStep>::new(), BTreeMap::new());
        for link in self.ranked(edits).into_iter().filter_map(|change| self.link(change)) {
            let run = self.continued(link).and_then(|before| by_last.remove(&before));
            let run = run.unwrap_or_else(|| {
                steps.push(ReplayStep { base: Base::Before(link.change), last: link.change });
                steps.len() - 1
            });
            steps[run].last = link.change;
            by_last.insert(link.change, run);
        }
        steps
    }

    fn ranked(&self, changes: &ChangeSet) -> Vec<usize> {
        let mut changes: Vec<_> = changes.ones().collect();
        changes.sort_by_key(|change| self.pasts.graph.rank(*change));
        changes
    }
}
