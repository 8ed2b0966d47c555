//! An index of a document's changes, and of the writes to each field. Automerge could answer the same questions only by
//! reading the whole history for each. A document without concurrent changes gets no index.
//!
//! Changes are numbered in the order of their arrival. That order differs between replicas, so no result may depend on
//! it: see [`Graph::rank`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::legacy::{ElementId, Key, ObjectId, Op, OpId, OpType};
use automerge::{ActorId, Automerge, Change, ChangeHash, ObjId, ObjType, Prop, ROOT, ReadDoc, Value as Found};
use parking_lot::Mutex;
use serde_json::Value;

use super::annotation::{Annotation, WriteKind};
use super::plan::{ChangeSet, Link, Role};
use crate::engine::json::limits::CONTENDED_WITHIN_CHANGES;
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::walk::milliseconds;
use crate::engine::json::{GENESIS_ACTOR, REPLICA_ACTOR_BYTES};

/// The memory of a change or an operation in the index without its values, in bytes.
const ENTRY_MEMORY_BYTES: usize = 400;

/// The index of one document. Its clones share it, since usually only one of them is used further.
#[derive(Debug, Clone, Default)]
pub(crate) struct GraphCache(Arc<Mutex<Cached>>);

#[derive(Debug, Default)]
struct Cached {
    heads: Vec<ChangeHash>,
    graph: Option<Arc<Graph>>,
}

impl GraphCache {
    /// The index of all changes; `None` if they follow one another and have no annotations.
    pub(crate) fn of(&self, document: &Automerge) -> Option<Arc<Graph>> {
        let mut cached = std::mem::take(&mut *self.0.lock());
        let heads = document.get_heads();
        if cached.heads != heads && document.stats().num_changes > 1 {
            if cached.heads.iter().any(|head| document.get_change_meta_by_hash(head).is_none()) {
                cached = Cached::default();
            }
            let mut changes = document.get_changes(&cached.heads);
            if cached.graph.is_some() || !is_chain(&cached.heads, &changes) {
                if cached.graph.is_none() && !cached.heads.is_empty() {
                    changes = document.get_changes(&[]);
                }
                let graph = Arc::make_mut(cached.graph.get_or_insert_default());
                changes.iter().for_each(|change| graph.add(change, document));
            }
            cached.heads.clone_from(&heads);
        }
        let graph = cached.graph.clone().filter(|_| cached.heads == heads);
        *self.0.lock() = cached;
        graph
    }

    /// The index as the last view has left it.
    pub(crate) fn last(&self) -> Option<Arc<Graph>> {
        self.0.lock().graph.clone()
    }
}

fn is_chain(heads: &[ChangeHash], changes: &[Change]) -> bool {
    let mut last = heads.first().copied();
    changes.iter().all(|change| {
        last.replace(change.hash()).is_none_or(|last| change.deps().contains(&last)) && !Annotation::may_be_in(change)
    })
}

#[derive(Debug, Clone)]
pub(crate) struct ChangeNode {
    pub(crate) hash: ChangeHash,
    /// The latest changes that it builds on.
    pub(crate) parents: Vec<usize>,
    actor: ActorId,
    sequence: u64,
    /// The time that the writer claims. The effective time may be corrected later.
    time: i64,
    /// The number of edits in the longest chain that ends here.
    depth: usize,
    pub(crate) mark: ChangeMark,
    pub(crate) annotation: Option<Annotation>,
    /// Whether Automerge's content is the view here, because nothing in the past of the change needed a decision.
    pub(crate) is_plain: bool,
    /// Whether the change or one in its past has an annotation.
    pub(crate) follows_annotation: bool,
}

impl ChangeNode {
    pub(crate) fn is_of_client(&self) -> bool {
        !REPLICA_ACTOR_BYTES.contains(&self.actor.to_bytes().len()) && self.actor.to_bytes() != GENESIS_ACTOR
    }

    pub(crate) fn deletes(&self) -> bool {
        self.annotation.as_ref().is_some_and(|annotation| annotation.deletes)
    }

    fn kind(&self) -> WriteKind {
        match &self.annotation {
            Some(annotation) => annotation.kind,
            None if self.is_of_client() => WriteKind::Blind,
            None => WriteKind::Edit,
        }
    }
}

/// A field of a map, or an item of a list.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Slot {
    Field(ObjId, String),
    /// The operation that has inserted the item.
    Item(ObjId),
}

/// All writes to one field or item, in the order of their changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct Register {
    pub(crate) writes: Vec<RegisterWrite>,
    /// The changes of the writes that no operation replaces.
    tips: Vec<usize>,
}

/// Writes to a register that a change has deleted in favour of another value, without making an edit. The next write
/// replaces them, although its operation does not name them.
#[derive(Debug, Clone)]
struct Hidden {
    writes: Vec<usize>,
    /// That change and all that build on it.
    known_to: ChangeSet,
}

#[derive(Debug, Clone)]
pub(crate) struct RegisterWrite {
    pub(crate) link: Link,
    pub(crate) operation: ObjId,
    /// `None` removes the field or item.
    pub(crate) value: Option<Found<'static>>,
    /// The changes of the writes that it replaces in Automerge.
    pub(crate) replaced: Vec<usize>,
    /// The base, if the change names it.
    pub(crate) base: Option<Option<Value>>,
}

impl Register {
    pub(crate) fn write(&self, change: usize) -> &RegisterWrite {
        let found = self.writes.binary_search_by_key(&change, |write| write.link.change);
        &self.writes[found.expect("only changes of this register's writes are looked up")]
    }

    /// Whether one write has replaced all others, and its value contains them.
    pub(crate) fn is_decided(&self) -> bool {
        matches!(self.tips[..], [last] if self.write(last).link.role != Role::Blind)
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct Graph {
    pub(crate) changes: Vec<ChangeNode>,
    numbers: BTreeMap<ChangeHash, usize>,
    /// The writes to the document as a whole. Changes with which the core repairs or joins a history are none.
    pub(crate) writes: BTreeMap<usize, Link>,
    registers: Vec<Register>,
    slots: BTreeMap<Slot, usize>,
    /// The register and the change of each operation outside of Texts.
    operations: BTreeMap<ObjId, (usize, usize)>,
    texts: BTreeSet<ObjId>,
    /// The registers with a settlement or a blind write. They can be contested although Automerge has one value.
    irregular: BTreeSet<usize>,
    hidden: BTreeMap<usize, Vec<Hidden>>,
    pub(crate) memory_bytes: usize,
}

fn id(OpId(counter, actor): &OpId) -> ObjId {
    ObjId::Id(*counter, actor.clone(), 0)
}

/// The operation whose value Automerge shows after a change.
fn visible(document: &Automerge, container: &ObjId, slot: &Slot, change: ChangeHash) -> Option<ObjId> {
    let property = match slot {
        Slot::Field(_, name) => Prop::from(name.as_str()),
        Slot::Item(item) => {
            let item = item.to_string();
            Prop::Seq(document.keys_at(container, &[change]).position(|other| other == item)?)
        }
    };
    Some(document.get_at(container, property, &[change]).ok()??.1)
}

impl Graph {
    pub(crate) fn numbers(&self, hashes: &[ChangeHash]) -> Vec<usize> {
        hashes.iter().filter_map(|hash| self.numbers.get(hash).copied()).collect()
    }

    pub(crate) fn hashes(&self, changes: &[usize]) -> Vec<ChangeHash> {
        changes.iter().map(|change| self.changes[*change].hash).collect()
    }

    /// Orders edits alike on all replicas, each after those that it builds on. Operation ids would do that too, but
    /// settlements change them.
    pub(crate) fn rank(&self, change: usize) -> impl Ord + use<'_> {
        let node = &self.changes[change];
        (node.depth, node.time, &node.actor, node.sequence)
    }

    pub(crate) fn register(&self, slot: &Slot) -> Option<&Register> {
        Some(&self.registers[*self.slots.get(slot)?])
    }

    pub(crate) fn register_of(&self, operation: &ObjId) -> Option<&Register> {
        Some(&self.registers[self.operations.get(operation)?.0])
    }

    pub(crate) fn irregular(&self) -> impl Iterator<Item = &Register> {
        self.irregular.iter().map(|register| &self.registers[*register])
    }

    /// The objects that automatic settlements have written.
    pub(crate) fn settled_objects(&self) -> impl Iterator<Item = ObjId> {
        let writes = self.irregular().flat_map(|register| &register.writes);
        let objects = writes.filter(|write| write.value.as_ref().is_some_and(Found::is_object));
        let settled = objects.filter(|write| self.changes[write.link.change].mark == ChangeMark::Settles);
        settled.map(|write| write.operation.clone())
    }

    /// The number of edits under a resolver that were made soon after concurrent ones. 0 if Automerge clients write too,
    /// since a new epoch makes them open another URL.
    pub(crate) fn contended_writes(&self) -> usize {
        let (mut count, mut until) = (0, 0);
        for (number, node) in self.changes.iter().enumerate() {
            if node.is_of_client() {
                return 0;
            }
            if node.parents.len() > 1 {
                until = number + CONTENDED_WITHIN_CHANGES;
            }
            count += usize::from(number < until && node.annotation.is_some() && node.kind() != WriteKind::Settlement);
        }
        count
    }

    fn add(&mut self, change: &Change, document: &Automerge) {
        let decoded = change.decode();
        let (annotation, operations) = Annotation::split(&decoded.operations);
        let is_of_replica = REPLICA_ACTOR_BYTES.contains(&change.actor_id().to_bytes().len());
        let annotation = annotation.filter(|_| is_of_replica);
        let parents = self.parents(change);
        let before = || parents.iter().map(|parent| &self.changes[*parent]);
        let is_late = annotation.as_ref().is_some_and(|annotation| annotation.kind == WriteKind::Late);
        let mut node = ChangeNode {
            hash: change.hash(),
            actor: change.actor_id().clone(),
            sequence: change.seq(),
            time: milliseconds(change.timestamp()),
            depth: before().map(|parent| parent.depth).max().unwrap_or_default(),
            mark: ChangeMark::of(change.message().filter(|_| is_of_replica)),
            is_plain: parents.len() < 2 && before().all(|parent| parent.is_plain) && !is_late,
            follows_annotation: annotation.is_some() || before().any(|parent| parent.follows_annotation),
            annotation,
            parents,
        };
        let number = self.changes.len();
        if let Some(link) = self.document_link(&node, change.is_empty()) {
            node.depth += usize::from(link.role.is_edit());
            self.writes.insert(number, link);
        }
        for Hidden { known_to, .. } in self.hidden.values_mut().flatten() {
            if node.parents.iter().any(|parent| known_to.contains(*parent)) {
                known_to.grow_and_insert(number);
            }
        }
        self.numbers.insert(node.hash, number);
        self.changes.push(node);
        self.memory_bytes += ENTRY_MEMORY_BYTES + 2 * change.raw_bytes().len();
        let mut written = BTreeSet::new();
        for (counter, operation) in (change.start_op().get()..).zip(operations) {
            written.extend(self.add_operation(ObjId::Id(counter, change.actor_id().clone(), 0), operation, document));
        }
        self.link_registers(&written);
    }

    /// Automerge lets a change name its actor's previous one, even if another dependency builds on that.
    fn parents(&self, change: &Change) -> Vec<usize> {
        let mut parents = self.numbers(change.deps());
        let own = parents.iter().copied().filter(|parent| self.changes[*parent].actor == *change.actor_id()).min();
        let implied = own.filter(|own| self.builds_on(&parents, *own));
        parents.retain(|parent| Some(*parent) != implied);
        parents
    }

    /// Whether one of these changes builds on an `earlier` one.
    fn builds_on(&self, changes: &[usize], earlier: usize) -> bool {
        let mut later: BTreeSet<_> = changes.iter().copied().filter(|change| *change > earlier).collect();
        while let Some(next) = later.pop_last() {
            if self.changes[next].parents.contains(&earlier) {
                return true;
            }
            later.extend(self.changes[next].parents.iter().filter(|parent| **parent > earlier));
        }
        false
    }

    fn document_link(&self, node: &ChangeNode, is_empty: bool) -> Option<Link> {
        let sole = if let [parent] = node.parents[..] { Some(parent) } else { None };
        let is_repair = match node.mark {
            ChangeMark::BringsBack => true,
            ChangeMark::None if is_empty => node.depth > 0,
            // After a delete, the core removes the old content for a writer who creates the document independently.
            ChangeMark::None => {
                node.annotation.is_none()
                    && !node.is_of_client()
                    && sole.is_some_and(|parent| self.changes[parent].deletes())
            }
            ChangeMark::Begins | ChangeMark::Settles => false,
        };
        if is_repair || node.actor.to_bytes() == GENESIS_ACTOR {
            return None;
        }
        let role_of = |parent: usize| self.writes.get(&parent).map(|link| link.role);
        let chooses = |annotation: &Annotation| {
            annotation.deletes
                || !annotation.fields.is_empty()
                || annotation.differences.iter().any(|field| field.before != field.after)
        };
        let role = match node.kind() {
            WriteKind::Settlement if !node.annotation.as_ref().is_some_and(chooses) => {
                Role::settlement(node.parents.iter().filter_map(|parent| role_of(*parent)))
            }
            WriteKind::Blind | WriteKind::Late if !node.is_plain && node.mark != ChangeMark::Begins => Role::Blind,
            _ => Role::Edit,
        };
        let saw_alike = |parent: &ChangeNode| {
            role == Role::Edit
                || ([node.kind(), parent.kind()] == [WriteKind::Blind; 2]
                    && node.is_of_client() == parent.is_of_client())
        };
        let own = || node.parents.iter().copied().find(|parent| self.changes[*parent].actor == node.actor);
        Some(Link {
            change: self.changes.len(),
            role,
            shown: sole.filter(|_| node.kind() != WriteKind::Late).or_else(own),
            continues: sole.is_some_and(|parent| role_of(parent) == Some(role) && saw_alike(&self.changes[parent])),
        })
    }

    /// Adds an operation of the last change. Returns the register that it writes.
    fn add_operation(&mut self, own: ObjId, operation: &Op, document: &Automerge) -> Option<usize> {
        let change = self.changes.len() - 1;
        let container = match &operation.obj {
            ObjectId::Root => ROOT,
            ObjectId::Id(object) => id(object),
        };
        let value = match &operation.action {
            _ if self.texts.contains(&container) => return None,
            OpType::Make(kind) => Some(Found::Object(*kind)),
            OpType::Put(scalar) => Some(Found::from(scalar.clone())),
            OpType::Delete => None,
            OpType::Increment(_) | OpType::MarkBegin(_) | OpType::MarkEnd(_) => return None,
        };
        if value == Some(Found::Object(ObjType::Text)) {
            self.texts.insert(own.clone());
        }
        let slot = match &operation.key {
            Key::Map(name) => Slot::Field(container.clone(), name.to_string()),
            Key::Seq(ElementId::Id(item)) if !operation.insert => Slot::Item(id(item)),
            Key::Seq(_) => Slot::Item(own.clone()),
        };
        let register = *self.slots.entry(slot.clone()).or_insert(self.registers.len());
        if register == self.registers.len() {
            self.registers.push(Register::default());
        }
        let replaced = operation.pred.iter().filter_map(|replaced| self.operations.get(&id(replaced)));
        let mut replaced: Vec<_> =
            replaced.filter(|(of, by)| *of == register && *by != change).map(|(_, by)| *by).collect();
        // If a client assigns the value that it sees, Automerge deletes the other values of a conflict. That is no edit.
        let may_keep =
            value.is_none() && self.changes[change].is_of_client() && self.registers[register].writes.len() > 1;
        if may_keep
            && let Some(kept) = visible(document, &container, &slot, self.changes[change].hash)
            && self.operations.get(&kept).is_some_and(|(_, by)| *by != change)
        {
            let hidden = Hidden { writes: replaced, known_to: ChangeSet::from_iter([change]) };
            self.hidden.entry(register).or_default().push(hidden);
            self.irregular.insert(register);
            return None;
        }
        let is_next = |Hidden { known_to, .. }: &&Hidden| {
            known_to.contains(change) && !replaced.is_empty() && !replaced.iter().any(|write| known_to.contains(*write))
        };
        let hidden: Vec<_> = self.hidden.get(&register).into_iter().flatten().filter(is_next).collect();
        replaced.extend(hidden.into_iter().flat_map(|hidden| &hidden.writes));
        let writes = &mut self.registers[register].writes;
        replaced.extend(writes.pop_if(|write| write.link.change == change).into_iter().flat_map(|own| own.replaced));
        // Most registers have one write for ever.
        writes.reserve_exact(usize::from(writes.is_empty()));
        let link = Link { change, role: Role::Edit, shown: None, continues: false };
        writes.push(RegisterWrite { link, operation: own.clone(), value, replaced, base: None });
        self.operations.insert(own, (register, change));
        self.memory_bytes += ENTRY_MEMORY_BYTES;
        Some(register)
    }

    /// Completes the writes of the last change, once all their operations are known.
    fn link_registers(&mut self, written: &BTreeSet<usize>) {
        let node = self.changes.last().expect("the change was added first");
        let named = node.annotation.iter().flat_map(|annotation| &annotation.fields).filter_map(|field| {
            let (register, by) = self.operations.get(&field.operation())?;
            Some((*register, (*by, &field.base)))
        });
        let named: BTreeMap<_, _> = named.collect();
        for number in written {
            let (register, named) = (&mut self.registers[*number], named.get(number));
            let mut write = register.writes.pop().expect("the change has written the register");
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
            register.tips.retain(|tip| !write.replaced.contains(tip));
            register.tips.push(write.link.change);
            register.writes.push(write);
            if role != Role::Edit {
                self.irregular.insert(*number);
            }
        }
    }
}
