//! Adds the operations of one change to the registers. A reference to something that the change has not seen counts as
//! none, so the result does not depend on the order of arrival.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{Automerge, ObjId, ObjType, Prop, ReadDoc, Value as Found};

use super::digests::{self, Digest, Written, digest};
use super::registers::{Container, DOCUMENT, Operation, Placement, Position, Register, RegisterWrite, Site};
use super::{ChangeNode, ENTRY_MEMORY_BYTES, Graph};
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::provenance::Provenance;
use crate::engine::json::replay::annotation::WriteKind;
use crate::engine::json::replay::plan::{Link, Role};

pub(crate) fn id(OpId(counter, actor): &OpId) -> ObjId {
    ObjId::Id(*counter, actor.clone(), 0)
}

/// Works on the last change of the graph.
struct Indexer<'a> {
    graph: &'a mut Graph,
    document: &'a Automerge,
    change: usize,
    /// The counter of the first operation.
    start: u64,
    operations: &'a [Op],
    provenance: &'a Provenance,
    digests: OnceCell<Vec<Written>>,
    /// How far each entry of [`Graph::twins`] was searched.
    searched: BTreeMap<(usize, Digest), usize>,
    written: BTreeSet<usize>,
    /// The items that Automerge has in each list after the change.
    visible: BTreeMap<usize, BTreeSet<String>>,
}

impl Graph {
    pub(super) fn add_operations(
        &mut self,
        start: u64,
        operations: &[Op],
        provenance: &Provenance,
        document: &Automerge,
    ) {
        let (change, digests, searched, written) =
            (self.changes.len() - 1, OnceCell::new(), BTreeMap::new(), BTreeSet::new());
        let mut indexer = Indexer {
            graph: self,
            document,
            change,
            start,
            operations,
            provenance,
            digests,
            searched,
            written,
            visible: BTreeMap::new(),
        };
        let mut container = None;
        for (at, operation) in operations.iter().enumerate() {
            if at == 0 || operations[at - 1].obj != operation.obj {
                container = match &operation.obj {
                    ObjectId::Root => Some(DOCUMENT),
                    ObjectId::Id(object) => indexer.known(&id(object)).and_then(|made| made.object),
                };
            }
            container.into_iter().for_each(|container| indexer.add(at, Site { change, container }));
        }
        indexer.add_losers();
        indexer.add_returns();
        let written = indexer.written;
        self.link_registers(&written);
    }

    /// Completes the writes of the last change, once all their operations are known.
    fn link_registers(&mut self, written: &BTreeSet<usize>) {
        let node = self.changes.last().expect("the change was added first");
        let named = node.annotation.iter().flat_map(|annotation| &annotation.fields).filter_map(|field| {
            let operation = self.operations.get(&field.operation())?;
            Some((operation.register, (operation.site.change, &field.base)))
        });
        let named: BTreeMap<_, _> = named.collect();
        for number in written {
            let (register, named) = (&mut self.registers[*number], named.get(number));
            let mut write = Arc::unwrap_or_clone(register.writes.pop().expect("the change has written the register"));
            let roles = || write.replaced.iter().map(|change| register.write(*change).link.role);
            let is_contested = named.is_some() || write.replaced.len() > 1 || roles().any(|role| role == Role::Blind);
            let role = match node.kind() {
                WriteKind::Settlement if named.is_none() => Role::settlement(roles()),
                WriteKind::Blind | WriteKind::Late if is_contested && node.mark != ChangeMark::Begins => Role::Blind,
                _ => Role::Edit,
            };
            let order = |change: &usize| {
                let time = if node.is_of_client() { 0 } else { self.changes[*change].time };
                (time, &register.write(*change).operation)
            };
            let shown = write.replaced.iter().copied().filter(|change| named.is_none_or(|(by, _)| by == change));
            let shown = shown.max_by_key(order);
            let continues = shown.is_some() && roles().eq([role]);
            write.link = Link { role, shown, continues, ..write.link };
            write.base = named.map(|(_, base)| (*base).clone());
            // Automerge may not have had the object that a resolver has shown to the writer.
            if let (Some(object), Some(Some(base))) = (write.object, &write.base) {
                let object = &mut self.containers[object];
                object.is_fresh &= !(base.is_object() || base.is_array() || object.kind == ObjType::Text);
            }
            register.writes.push(Arc::new(write));
            register.is_irregular |= role != Role::Edit;
        }
    }
}

fn push_once<T: PartialEq>(list: &mut Vec<T>, last: T) -> bool {
    let is_new = list.last() != Some(&last);
    list.extend(is_new.then_some(last));
    is_new
}

impl Indexer<'_> {
    fn node(&self) -> &ChangeNode {
        &self.graph.changes[self.change]
    }

    fn own(&self, at: usize) -> ObjId {
        ObjId::Id(self.start + at as u64, self.node().actor.clone(), 0)
    }

    fn known(&self, operation: &ObjId) -> Option<Operation> {
        self.graph.operations.get(operation).copied().filter(|known| self.graph.saw(self.change, known.site.change))
    }

    fn value(&self, at: usize) -> Written {
        self.digests.get_or_init(|| digests::written(self.operations, &self.node().actor, self.start))[at]
    }

    /// Whether this change has created a container.
    fn creates(&self, container: usize) -> bool {
        let Container { made, creations, .. } = &self.graph.containers[container];
        container != DOCUMENT && made.change == self.change && creations[..] == [container]
    }

    fn add(&mut self, at: usize, site: Site) {
        let (operation, is_restated) = (&self.operations[at], self.provenance.is_restated(at));
        if self.node().is_edit {
            let mut outer = site.container;
            while outer != DOCUMENT && push_once(&mut self.graph.containers[outer].edits, self.change) {
                outer = self.graph.containers[outer].made.container;
            }
        }
        if self.graph.containers[site.container].kind == ObjType::Text {
            return self.add_to_text(site, is_restated);
        }
        let Some((register, position)) = self.register(at, site) else { return };
        let mut indexed = Operation { site, register, position, object: None, is_restated };
        let value = match &operation.action {
            OpType::Make(kind) => {
                indexed.object = Some(self.add_container(at, indexed, *kind));
                Some(Found::Object(*kind))
            }
            OpType::Put(scalar) => Some(Found::from(scalar.clone())),
            OpType::Increment(by) => return self.graph.registers[register].details_mut().increments.push((site, *by)),
            OpType::Delete | OpType::MarkBegin(_) | OpType::MarkEnd(_) => None,
        };
        let may_see_twice = value.is_none() && position.is_some() && !self.node().writer.reads_tree();
        if may_see_twice && let Some(moved) = self.other_place(at, register) {
            self.graph.operations.insert(self.own(at).into(), moved);
        } else if is_restated || self.add_write(at, indexed, value) {
            self.graph.operations.insert(self.own(at).into(), indexed);
        }
        self.graph.memory_bytes += ENTRY_MEMORY_BYTES;
    }

    fn add_to_text(&mut self, site: Site, is_restated: bool) {
        let text = &mut self.graph.containers[site.container];
        if is_restated {
            push_once(&mut text.repairs, self.change);
        } else {
            let edits = &mut self.graph.registers[text.register].details_mut().text_edits;
            edits.pop_if(|last| last.change == site.change);
            edits.push(site);
        }
    }

    /// The register of an operation, and its position if it is in a list.
    fn register(&mut self, at: usize, site: Site) -> Option<(usize, Option<usize>)> {
        let (operation, outer) = (&self.operations[at], self.graph.containers[site.container].register);
        let element = match &operation.key {
            Key::Map(name) => {
                let known = self.graph.registers[outer].details().fields.get(name.as_str()).copied();
                let field = known.unwrap_or_else(|| {
                    let field = self.new_register(self.graph.registers[outer].lists);
                    self.graph.registers[outer].details_mut().fields.insert(name.as_str().into(), field);
                    field
                });
                return Some((field, None));
            }
            Key::Seq(ElementId::Head) => None,
            Key::Seq(ElementId::Id(element)) => self.known(&id(element)),
        };
        let element = element.filter(|element| element.site.container == site.container);
        let position = element.and_then(|element| element.position);
        let position = if operation.insert { self.add_position(at, site, position) } else { position? };
        Some((self.graph.positions[position].item, Some(position)))
    }

    fn new_register(&mut self, lists: usize) -> usize {
        let mut register = Register::default();
        register.lists = lists;
        self.graph.registers.push(register);
        self.graph.registers.len() - 1
    }

    fn add_position(&mut self, at: usize, made: Site, after: Option<usize>) -> usize {
        let list = self.graph.containers[made.container].register;
        let lists = self.graph.registers[list].lists + 1;
        let original = self.provenance.items.get(&at).and_then(|(item, is_move)| {
            let known = self.known(&item.get()).filter(|known| self.graph.registers[known.register].lists == lists)?;
            let is_here = self.graph.containers[known.site.container].register == list;
            Some((known.register, known.position?, is_here, *is_move))
        });
        let (item, cause) = match original {
            Some((item, position, true, false)) => {
                let copy = self.own(at);
                self.graph.registers[item].details_mut().copies.push(copy);
                return position;
            }
            Some((item, _, true, true)) => (item, Placement::Move),
            Some((item, _, false, _)) => (item, Placement::Arrival),
            None => (self.item(at, made, lists), Placement::Insertion),
        };
        self.place(Position { operation: self.own(at), made, item, after, cause })
    }

    /// A client or a legacy replica sees an item twice until a repair arrives. If it removes one of the two, the item stays
    /// where the other one is.
    fn other_place(&mut self, at: usize, item: usize) -> Option<Operation> {
        let (graph, heads) = (&*self.graph, [self.node().hash]);
        let register = &graph.registers[item];
        let elements = register.positions.iter().map(|position| &graph.positions[*position].operation);
        let elements =
            elements.chain(&register.details().copies).filter_map(|element| Some((element, self.known(element)?)));
        let elements: BTreeMap<_, _> = elements.collect();
        let is_visible = |(element, known): &(&ObjId, Operation)| {
            let list = &graph.containers[known.site.container].operation;
            let visible = self.visible.entry(known.site.container).or_insert_with(|| {
                let is_shown = self.document.parents_at(list, &heads).is_ok_and(|outer| outer.visible_path().is_some());
                self.document.keys_at(list, &heads).filter(|_| is_shown).collect()
            });
            visible.contains(&element.to_string())
        };
        let (_, other) = (elements.len() > 1).then(|| elements.into_iter().find(is_visible))??;
        let site = Site { change: self.change, ..other.site };
        let position =
            Position { operation: self.own(at), made: site, item, after: other.position, cause: Placement::Move };
        Some(Operation { site, position: Some(self.place(position)), object: None, is_restated: true, ..other })
    }

    fn place(&mut self, new: Position) -> usize {
        let Position { made, item, cause, .. } = new;
        let (list, mut outer) = (self.graph.containers[made.container].register, made.container);
        while cause == Placement::Arrival && !std::mem::replace(&mut self.graph.containers[outer].has_arrivals, true) {
            outer = self.graph.containers[outer].made.container;
        }
        let position = self.graph.positions.len();
        self.graph.positions.push(new);
        self.graph.registers[item].positions.push(position);
        self.graph.registers[list].details_mut().positions.push(position);
        self.graph.memory_bytes += ENTRY_MEMORY_BYTES;
        position
    }

    /// The register of a new item. *Twins* share one: equal items that were inserted concurrently, and that have an id, or
    /// were created with their lists, or come from one write that was sent twice with the same base.
    fn item(&mut self, at: usize, made: Site, lists: usize) -> usize {
        let (node, graph) = (self.node(), &*self.graph);
        let value = self.value(at);
        let is_nameless = node.follows_tree && !value.has_id && self.creates(made.container);
        let key = if is_nameless || (node.follows_tree && value.has_id) {
            value.digest
        } else if node.writer.reads_tree() {
            let repair = if let [parent] = node.parents[..] { Some(&*graph.changes[parent]) } else { None };
            let base = &repair.filter(|parent| parent.mark == ChangeMark::Repairs).unwrap_or(node).parents;
            let base = base.iter().map(|parent| graph.changes[*parent].hash.0).max().unwrap_or_default();
            digest(&[&value.digest, &self.value(self.operations.len()).digest, &base, &node.actor.to_bytes()[..16]])
        } else {
            return self.new_register(lists);
        };
        let key = (graph.containers[made.container].register, key);
        // An object can leave its list, and must not take a twin from a removed list along.
        let can_leave = self.operations[at].action == OpType::Make(ObjType::Map);
        let is_seen = |item: &&usize| {
            let earlier = graph.registers[**item].positions.iter().map(|position| graph.positions[*position].made);
            let mut earlier =
                earlier.map(|site| if can_leave { Site { container: made.container, ..site } } else { site });
            earlier.any(|site| site.change == made.change || graph.sees(made, site, **item))
        };
        let twins = graph.twins.get(&key).map_or(&[][..], Vec::as_slice);
        let searched = self.searched.entry(key).or_default();
        *searched += twins[*searched..].iter().take_while(is_seen).count();
        let twin = twins.get(*searched).copied();
        self.graph.nameless_twins.extend(twin.filter(|_| is_nameless && can_leave));
        twin.unwrap_or_else(|| {
            let item = self.new_register(lists);
            self.graph.twins.entry(key).or_default().push(item);
            item
        })
    }

    fn add_container(&mut self, at: usize, made: Operation, kind: ObjType) -> usize {
        let (operation, number) = (&self.operations[at], self.graph.containers.len());
        let kind = if kind == ObjType::Table { ObjType::Map } else { kind };
        let named = self.provenance.objects.get(&at).into_iter().flatten();
        let originals = named.filter_map(|object| Some(&self.graph.containers[self.known(&object.get())?.object?]));
        let originals = originals.filter(|original| original.register == made.register && original.kind == kind);
        let creations: BTreeSet<_> = originals.flat_map(|original| original.creations.iter().copied()).collect();
        creations.iter().for_each(|creation| self.graph.containers[*creation].copies.push(number));
        let is_plain = |replaced: &OpId| self.known(&id(replaced)).is_some_and(|replaced| replaced.object.is_none());
        let is_new_field = made.position.is_none() && operation.pred.len() < 2 && operation.pred.iter().all(is_plain);
        let list = (kind == ObjType::List).then(|| self.value(at));
        let tuple = list.filter(|list| list.items > 1 && list.numbers > 0);
        self.graph.containers.push(Container {
            operation: self.own(at),
            kind,
            register: made.register,
            made: made.site,
            creations: if creations.is_empty() { [number].into() } else { creations.iter().copied().collect() },
            is_fresh: (operation.insert || is_new_field) && self.node().kind() != WriteKind::Settlement,
            traits: tuple.map(|tuple| (tuple.items, tuple.digest)).into_iter().collect(),
            ..Container::root()
        });
        if kind == ObjType::Text {
            self.add_to_text(Site { change: self.change, container: number }, !creations.is_empty());
        }
        self.graph.memory_bytes += 2 * ENTRY_MEMORY_BYTES + 2 * creations.len() * size_of::<usize>();
        number
    }

    /// Returns `false` if the operation is no write.
    fn add_write(&mut self, at: usize, indexed: Operation, value: Option<Found<'static>>) -> bool {
        let Operation { site, register, object, position, .. } = indexed;
        let (operation, change) = (&self.operations[at], self.change);
        let named = operation.pred.iter().filter_map(|replaced| self.known(&id(replaced)));
        let named: Vec<_> = named.filter(|replaced| replaced.register == register).collect();
        let edits = named.iter().filter(|named| !named.is_restated && named.site.change != change);
        let mut replaced: Vec<_> = edits.map(|named| named.site.change).collect();
        let names_copy = named.iter().any(|named| named.is_restated);
        if value.is_none() && self.node().is_of_client() && self.keeps_value(operation, indexed, names_copy) {
            let register = &mut self.graph.registers[register];
            register.details_mut().hidden.extend(replaced.into_iter().map(|write| (change, write)));
            register.is_irregular = true;
            return false;
        }
        // Automerge's operation names only the values in its own object.
        let may_miss = self.graph.containers[site.container].creations[..] != [site.container]
            || self.graph.registers[register].positions.len() > 1
            || !self.graph.registers[register].details().hidden.is_empty();
        if names_copy || (may_miss && !matches!(replaced[..], [last] if self.graph.are_in_a_row(last, change))) {
            replaced = self.seen_values(indexed);
        }
        let is_first = (operation.insert || self.creates(site.container)) && !self.provenance.items.contains_key(&at);
        let initial = is_first.then(|| self.value(at).digest);
        // JavaScript writes each string as a Text.
        let is_string = self.node().is_of_client() && value == Some(Found::Object(ObjType::Text));
        if position.is_none()
            && (is_string || value.as_ref().is_some_and(|value| value.is_scalar() && !value.is_null()))
        {
            self.graph.containers[site.container].traits.extend(initial.map(|digest| (register, digest)));
        }
        if position.is_none() && is_first {
            self.graph.containers[site.container].parts.extend(object.map(|part| (register, part)));
        }
        let own = &mut self.graph.registers[register];
        while own.details().increments.last().is_some_and(|(last, _)| last.change == change) {
            own.details_mut().increments.pop();
        }
        let (operation, writes) = (self.own(at), &mut self.graph.registers[register].writes);
        replaced.extend(writes.pop_if(|write| write.link.change == change).iter().flat_map(|own| &own.replaced));
        replaced.sort_unstable();
        replaced.dedup();
        // Most registers have one write for ever.
        writes.reserve_exact(usize::from(writes.is_empty()));
        let (link, container) = (Link { change, role: Role::Edit, shown: None, continues: false }, site.container);
        writes.push(RegisterWrite { link, operation, container, value, object, initial, replaced, base: None }.into());
        self.written.insert(register);
        true
    }

    /// The changes of the values that the register had before this change.
    fn seen_values(&self, Operation { site, register, .. }: Operation) -> Vec<usize> {
        let graph = &*self.graph;
        let writes = graph.registers[register].writes();
        let front = graph.front(writes.filter(|write| graph.sees(site, write.site(), register)));
        let stands =
            |write: &RegisterWrite| !front.iter().any(|later| graph.sees(later.site(), write.site(), register));
        front.iter().filter(|write| write.value.is_some() && stands(write)).map(|write| write.link.change).collect()
    }

    /// If a client assigns the value that it sees, Automerge deletes the other values of a conflict. That is no edit.
    fn keeps_value(&self, delete: &Op, indexed: Operation, names_copy: bool) -> bool {
        let (container, heads) = (&self.graph.containers[indexed.site.container].operation, [self.node().hash]);
        let kept = || {
            let property = match &delete.key {
                Key::Map(name) => Prop::from(name.as_str()),
                Key::Seq(ElementId::Head) => return None,
                Key::Seq(ElementId::Id(item)) => {
                    let item = id(item).to_string();
                    Prop::Seq(self.document.keys_at(container, &heads).position(|other| other == item)?)
                }
            };
            self.known(&self.document.get_at(container, property, &heads).ok()??.1)
        };
        (names_copy || self.seen_values(indexed).len() > 1)
            && kept().is_some_and(|kept| kept.site.change != self.change)
    }

    fn add_returns(&mut self) {
        for operation in &self.provenance.returns {
            let writer = |change: usize| self.graph.changes[change].actor.to_bytes().get(..16);
            let is_own_write =
                |known: &Operation| !known.is_restated && writer(known.site.change) == writer(self.change);
            if let Some(Operation { site, register, .. }) = self.known(&operation.get()).filter(is_own_write) {
                self.graph.registers[register].details_mut().returns.push((self.change, site.change));
            }
        }
    }

    fn add_losers(&mut self) {
        for (operation, loser) in &self.provenance.losers {
            let (register, container) = match operation.as_ref().map(|operation| self.known(&operation.get())) {
                None => (DOCUMENT, DOCUMENT),
                Some(Some(Operation { register, object: Some(text), .. })) if loser.lines.is_some() => (register, text),
                Some(Some(known)) => (known.register, known.site.container),
                Some(None) => continue,
            };
            let site = Site { change: self.change, container };
            self.graph.registers[register].details_mut().losers.push((site, loser.clone()));
        }
        self.graph.settled.extend(self.provenance.settled.iter().map(|loser| (*loser, self.change)));
    }
}
