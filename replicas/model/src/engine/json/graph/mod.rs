//! An index of a document's changes, and of the writes to each field. Automerge could answer the same questions only by
//! reading the whole history for each. A document without concurrent changes gets no index.
//!
//! Changes are numbered in the order of their arrival. That order differs between replicas, so no result may depend on
//! it: see [`Graph::rank`].

pub(super) mod clock;
mod digests;
pub(super) mod lives;
pub(super) mod operations;
pub(super) mod registers;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::{ActorId, Automerge, Change, ChangeHash, ObjId, ReadDoc};
use parking_lot::Mutex;

use self::clock::Clock;
use self::digests::Digest;
use self::registers::{Container, Operation, Position, Register};
use super::actor::ActorKind;
use super::limits::{CONTENDED_WITHIN_CHANGES, RECENT_CHANGE_BYTES_MAX, RECENT_CHANGES_MAX};
use super::marks::ChangeMark;
use super::provenance::{Ends, LoserId, Provenance};
use super::questions::QuestionRecord;
use super::replay::annotation::{Annotation, WriteKind};
use super::replay::plan::{Link, Role};
use super::walk::milliseconds;
use super::within;
use crate::engine::Error;

/// A set of lives or of creations, sorted.
pub(crate) type Members = Arc<[usize]>;

/// Whether two sets share a member. The template has no life, and counts in all.
pub(crate) fn overlap(one: &[usize], other: &[usize]) -> bool {
    let (few, many) = if one.len() < other.len() { (one, other) } else { (other, one) };
    few.is_empty() || few.iter().any(|member| many.binary_search(member).is_ok())
}

/// The memory of a change or an operation in the index without its values, in bytes.
const ENTRY_MEMORY_BYTES: usize = 400;

/// The index of one document. Its clones share it, since usually only one of them is used further.
#[derive(Debug, Clone, Default)]
pub(crate) struct GraphCache(Arc<Mutex<Cached>>);

#[derive(Debug, Clone, Default)]
struct Cached {
    heads: Vec<ChangeHash>,
    /// The number of changes up to the heads.
    changes: usize,
    graph: Option<Arc<Graph>>,
    /// The changes that the document has got since. Automerge would have to rebuild each from all its operations.
    recent: Vec<Change>,
}

impl Cached {
    /// The changes that the document has beyond the heads, each after its dependencies.
    fn take_new(&mut self, document: &Automerge, graph: Option<&Graph>) -> Vec<Change> {
        let mut known: BTreeSet<_> = self.heads.iter().copied().collect();
        let mut recent = std::mem::take(&mut self.recent);
        // A clone may have added changes that this document lacks, or has had before. Without an index, only the heads are known.
        recent.retain(|change| {
            let is_known =
                |hash: &ChangeHash| known.contains(hash) || graph.is_some_and(|graph| graph.numbers.contains_key(hash));
            let follows = !change.deps().is_empty() && change.deps().iter().all(is_known) && !is_known(&change.hash());
            follows && document.get_change_meta_by_hash(&change.hash()).is_some() && known.insert(change.hash())
        });
        let is_complete = u64::try_from(self.changes + recent.len()) == Ok(document.stats().num_changes);
        if is_complete { recent } else { document.get_changes(&self.heads) }
    }
}

impl GraphCache {
    /// The index of all changes.
    pub(crate) fn of(&self, document: &Automerge) -> Arc<Graph> {
        self.within(document, usize::MAX).expect("no index is larger than the memory")
    }

    /// The same, but gives up as soon as the index takes more than `bytes_max`.
    ///
    /// # Errors
    /// [`Error::Limit`].
    pub(crate) fn within(&self, document: &Automerge, bytes_max: usize) -> Result<Arc<Graph>, Error> {
        let mut cached = self.take(document);
        if cached.graph.is_none() {
            cached = Cached::default();
        }
        let (mut graph, heads) = (cached.graph.take().unwrap_or_else(|| Arc::new(Graph::new())), document.get_heads());
        if cached.heads != heads {
            for change in cached.take_new(document, Some(&graph)) {
                Arc::make_mut(&mut graph).add(&change, document);
                within("the bytes of the index of a document with concurrent changes", graph.memory_bytes, bytes_max)?;
            }
        }
        let changes = graph.changes.len();
        *self.0.lock() = Cached { heads, changes, graph: Some(Arc::clone(&graph)), recent: Vec::new() };
        Ok(graph)
    }

    /// Keeps the document's new changes for the next look at its index.
    pub(crate) fn note<'c>(&self, changes: impl IntoIterator<Item = &'c Change>) {
        let mut cached = self.0.lock();
        if !cached.heads.is_empty() {
            let room = RECENT_CHANGES_MAX.saturating_sub(cached.recent.len());
            let short = changes.into_iter().take_while(|change| change.raw_bytes().len() <= RECENT_CHANGE_BYTES_MAX);
            cached.recent.extend(short.take(room).cloned());
        }
    }

    /// The index, unless the changes follow one another and have no annotations.
    pub(crate) fn for_replay(&self, document: &Automerge) -> Option<Arc<Graph>> {
        if document.stats().num_changes < 2 {
            return None;
        }
        let (mut cached, heads) = (self.take(document), document.get_heads());
        let is_linear = cached.graph.is_none()
            && (cached.heads == heads || is_chain(&cached.take_new(document, None), cached.heads.first().copied()));
        let changes = usize::try_from(document.stats().num_changes).unwrap_or(usize::MAX);
        *self.0.lock() = if is_linear { Cached { heads, changes, ..Cached::default() } } else { cached };
        (!is_linear).then(|| self.of(document))
    }

    /// Empties the cache, so that a panic leaves no half of an index. Drops an index that has the changes of a clone.
    fn take(&self, document: &Automerge) -> Cached {
        let cached = std::mem::take(&mut *self.0.lock());
        let is_own = cached.heads.iter().all(|head| document.get_change_meta_by_hash(head).is_some());
        if is_own { cached } else { Cached::default() }
    }

    pub(crate) fn detached(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().clone())))
    }

    /// The index as the last view has left it.
    pub(crate) fn last(&self) -> Option<Arc<Graph>> {
        self.0.lock().graph.clone()
    }
}

fn is_chain(changes: &[Change], mut last: Option<ChangeHash>) -> bool {
    changes.iter().all(|change| {
        last.replace(change.hash()).is_none_or(|last| change.deps().contains(&last)) && !Annotation::may_be_in(change)
    })
}

#[derive(Debug, Clone)]
pub(crate) struct ChangeNode {
    pub(crate) hash: ChangeHash,
    /// The latest changes that it builds on.
    pub(crate) parents: Vec<usize>,
    pub(super) actor: ActorId,
    pub(crate) writer: ActorKind,
    clock: Clock,
    sequence: u64,
    /// The time that the writer claims. The effective time may be corrected later.
    pub(crate) time: i64,
    /// The number of edits in the longest chain that ends here.
    depth: usize,
    pub(crate) mark: ChangeMark,
    pub(crate) annotation: Option<Annotation>,
    /// Whether Automerge's content is the view here, because nothing in the past of the change needed a decision.
    pub(crate) is_plain: bool,
    /// Whether the change or one in its past has an annotation.
    pub(crate) follows_annotation: bool,
    /// Whether the change or one in its past is by a replica that reads the tree.
    follows_tree: bool,
    /// Whether it restores the document after a concurrent delete.
    pub(crate) is_edit: bool,
    pub(crate) lives: Members,
}

impl ChangeNode {
    pub(crate) fn is_of_client(&self) -> bool {
        self.writer == ActorKind::Client
    }

    /// Whether this is an edit by the same author at an earlier time.
    pub(crate) fn predates(&self, other: &Self) -> bool {
        self.is_edit && self.time < other.time && self.actor.to_bytes().get(..16) == other.actor.to_bytes().get(..16)
    }

    /// A legacy replica creates a document again by editing the deleted one.
    fn begins_anew(&self) -> bool {
        self.mark == ChangeMark::Begins && self.writer.reads_tree()
    }

    pub(crate) fn deletes(&self) -> bool {
        self.annotation.as_ref().is_some_and(|annotation| annotation.deletes)
    }

    pub(crate) fn record(&self) -> Option<&QuestionRecord> {
        self.annotation.as_ref()?.questions.as_ref()
    }

    fn kind(&self) -> WriteKind {
        match &self.annotation {
            Some(annotation) => annotation.kind,
            None if self.is_of_client() => WriteKind::Blind,
            None => WriteKind::Edit,
        }
    }
}

/// Each step of an edge advances a copy, so copies share the entries that never change.
#[derive(Debug, Clone, Default)]
pub(crate) struct Graph {
    pub(crate) changes: Vec<Arc<ChangeNode>>,
    numbers: BTreeMap<ChangeHash, usize>,
    /// The writes to the document as a whole. Changes with which the core repairs or joins a history are none.
    pub(crate) writes: BTreeMap<usize, Link>,
    /// The length of each chain.
    chains: Vec<u32>,
    /// The changes that begin and end lives.
    beginnings: Vec<usize>,
    endings: Vec<usize>,
    /// The first changes by replicas that read the tree. Their pasts stay as Automerge has merged them.
    pub(crate) upgrades: Vec<usize>,
    pub(crate) registers: Vec<Register>,
    pub(crate) containers: Vec<Container>,
    pub(crate) positions: Vec<Position>,
    pub(crate) operations: BTreeMap<Arc<ObjId>, Operation>,
    /// The registers of the items that can have twins, by the register of their list and a digest.
    twins: BTreeMap<(usize, Digest), Vec<usize>>,
    /// The registers of the objects without an id that several writers have created with their list.
    pub(crate) nameless_twins: BTreeSet<usize>,
    /// The losers in texts, with the changes that have ended their conflicts.
    pub(crate) settled: BTreeSet<(LoserId, usize)>,
    /// Whether it has automatic settlements.
    pub(crate) has_settlements: bool,
    /// Whether a change records a question.
    pub(crate) has_questions: bool,
    pub(crate) memory_bytes: usize,
}

impl Graph {
    fn new() -> Self {
        Self { registers: vec![Register::default()], containers: vec![Container::root()], ..Self::default() }
    }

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
        let writer = ActorKind::of(change.actor_id());
        let (provenance, operations) =
            if writer.reads_tree() { Provenance::split(operations) } else { (Provenance::default(), operations) };
        let annotation = annotation.filter(|_| writer.is_replica());
        let parents = self.parents(change);
        let before = || parents.iter().map(|parent| &self.changes[*parent]);
        let needs_decision = annotation.as_ref().is_some_and(Annotation::may_differ_from_content);
        let mut node = ChangeNode {
            hash: change.hash(),
            actor: change.actor_id().clone(),
            sequence: change.seq(),
            time: milliseconds(change.timestamp()),
            depth: before().map(|parent| parent.depth).max().unwrap_or_default(),
            mark: ChangeMark::of(change.actor_id(), change.message()),
            is_plain: parents.len() < 2 && before().all(|parent| parent.is_plain) && !needs_decision,
            follows_annotation: annotation.is_some() || before().any(|parent| parent.follows_annotation),
            follows_tree: before().any(|parent| parent.follows_tree),
            writer,
            clock: Clock::default(),
            is_edit: false,
            lives: Members::default(),
            annotation,
            parents,
        };
        let number = self.changes.len();
        if let Some(link) = self.document_link(&node, change.is_empty()) {
            node.depth += usize::from(link.role.is_edit());
            node.is_edit = link.role.is_edit() && !node.deletes();
            self.writes.insert(number, link);
        }
        node.is_edit |= provenance.ends == Some(Ends::Former);
        node.lives = self.join_lives(&node);
        node.clock = self.tick(&node.parents);
        if node.deletes() || node.begins_anew() || provenance.ends.is_some() {
            self.endings.push(number);
        }
        if writer.reads_tree() && !std::mem::replace(&mut node.follows_tree, true) {
            self.upgrades.push(number);
        }
        self.has_settlements |= node.mark == ChangeMark::Settles;
        self.has_questions |= node.record().is_some_and(QuestionRecord::has_questions);
        self.numbers.insert(node.hash, number);
        self.changes.push(Arc::new(node));
        self.memory_bytes += ENTRY_MEMORY_BYTES + 2 * change.raw_bytes().len();
        self.add_operations(change.start_op().get(), operations, &provenance, document);
    }

    /// Automerge lets a change name its actor's previous one, even if another dependency builds on that.
    fn parents(&self, change: &Change) -> Vec<usize> {
        let mut parents = self.numbers(change.deps());
        let own = parents.iter().copied().filter(|parent| self.changes[*parent].actor == *change.actor_id()).min();
        let implied = own.filter(|own| parents.iter().any(|other| other != own && self.saw(*other, *own)));
        parents.retain(|parent| Some(*parent) != implied);
        parents
    }

    fn document_link(&self, node: &ChangeNode, is_empty: bool) -> Option<Link> {
        let sole = if let [parent] = node.parents[..] { Some(parent) } else { None };
        let is_repair = match node.mark {
            ChangeMark::Repairs => true,
            ChangeMark::None if is_empty => node.depth > 0,
            // A legacy core removes deleted content for a writer who creates the document independently.
            ChangeMark::None => {
                node.annotation.is_none()
                    && node.writer == ActorKind::Legacy
                    && sole.is_some_and(|parent| self.changes[parent].deletes())
            }
            ChangeMark::Begins | ChangeMark::Settles => false,
        };
        if is_repair || node.writer == ActorKind::Genesis {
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
}
