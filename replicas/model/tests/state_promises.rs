//! Counters and sets keep what their writers meant, while replicas edit, delete and create them again.
//!
//! Each edit writes a unique token. A ledger notes what each writer knew and saw, and computes the right document from a
//! set of writes, so the order of syncs cannot matter to it. `SKERRY_HISTORIES` sets the number of random histories.

#![cfg(test)]

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::{Map, Value, json};
use skerry_model::engine::state::{Counter, Set, StateEngine};
use skerry_model::engine::{Author, Basis, Delta, Engine as _, MergeDocument, Version, Write, WriteContext};
use skerry_model::policy::{Chooser, MergePolicy, OperationContext, PluginError};
use skerry_model::{Incarnation, Nonce, PluginDigest};

use Action::{Add, Delete, Remove};

const CORE: usize = 0;
const PLUGIN_SEED: u64 = 4;
const STEPS: usize = 30;

/// Positions in the ledger. The position of an addition is also its token.
type Writes = BTreeSet<usize>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Add,
    /// Removes a token from a set.
    Remove(usize),
    Delete,
}

struct Entry {
    action: Action,
    /// All writes that had reached the writer.
    knew: Writes,
    /// The edits in the document that the writer saw.
    saw: Writes,
}

#[derive(Default)]
struct Ledger(Vec<Entry>);

impl Ledger {
    /// The edits in the document after these writes. Also tells whether one is late: it builds on content that another
    /// writer has replaced with a new document.
    fn content(&self, writes: &Writes) -> (Writes, bool) {
        let (deletes, edits): (Writes, Writes) = writes.iter().partition(|at| self.0[**at].action == Delete);
        let is_deleted = |edit: &usize| deletes.iter().any(|delete| self.0[*delete].knew.contains(edit));
        let mut content: Writes = edits.iter().copied().filter(|edit| !is_deleted(edit)).collect();
        let replaced: Writes =
            edits.iter().flat_map(|edit| &(&self.0[*edit].knew - &self.0[*edit].saw) & &edits).collect();
        // An edit that stands revives the whole document to which it belongs. All late edits belong to one document.
        loop {
            let before = content.len();
            for &edit in &edits {
                if content.contains(&edit) || !content.is_disjoint(&self.0[edit].saw) {
                    content.extend(self.0[edit].saw.iter().chain([&edit]));
                }
            }
            let has_late_edit = !content.is_disjoint(&replaced);
            if has_late_edit {
                content.extend(&replaced);
            }
            if content.len() == before {
                return (&content - &replaced, has_late_edit);
            }
        }
    }

    fn tokens(&self, content: &Writes) -> Writes {
        let is_removed = |token| content.iter().any(|edit| self.0[*edit].action == Remove(token));
        content.iter().copied().filter(|edit| self.0[*edit].action == Add && !is_removed(*edit)).collect()
    }
}

/// A built-in policy with only the functions that a plugin has.
struct Plugin(Arc<dyn MergePolicy>);

impl MergePolicy for Plugin {
    fn digest(&self) -> Option<PluginDigest> {
        self.0.digest()
    }

    fn state_version(&self) -> u32 {
        self.0.state_version()
    }

    fn empty(&self) -> Result<Bytes, PluginError> {
        self.0.empty()
    }

    fn apply(&self, state: &Bytes, operation: &Value, context: &OperationContext<'_>) -> Result<Bytes, PluginError> {
        self.0.apply(state, operation, context)
    }

    fn merge(&self, a: &Bytes, b: &Bytes) -> Result<Bytes, PluginError> {
        self.0.merge(a, b)
    }

    fn view(&self, state: &Bytes) -> Result<Map<String, Value>, PluginError> {
        self.0.view(state)
    }

    fn migrate(&self, from: u32, state: &Bytes) -> Result<Bytes, PluginError> {
        self.0.migrate(from, state)
    }

    fn delta(&self, before: &Bytes, after: &Bytes) -> Result<Option<Bytes>, PluginError> {
        self.0.delta(before, after)
    }
}

struct Replica {
    author: Author,
    document: Box<dyn MergeDocument>,
    knows: Writes,
    unsent: Vec<(usize, Delta)>,
}

struct History {
    seed: u64,
    is_plugin: bool,
    random: u64,
    ledger: Ledger,
    replicas: Vec<Replica>,
    stranded: Writes,
}

impl History {
    /// Even seeds write a counter, odd seeds a set. Every fifth seed runs its policy as a plugin.
    fn new(seed: u64) -> Self {
        let policy: Arc<dyn MergePolicy> = if seed.is_multiple_of(2) { Arc::new(Counter) } else { Arc::new(Set) };
        let is_plugin = seed % 5 == PLUGIN_SEED;
        let engine = StateEngine::new(if is_plugin { Arc::new(Plugin(policy)) } else { policy });
        let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([7; 16]) };
        let replicas = ["core", "ann", "bo", "dee"].map(|name| Replica {
            author: Author::new(name.parse().unwrap(), &incarnation),
            document: engine.empty(),
            knows: Writes::new(),
            unsent: Vec::new(),
        });
        Self {
            seed,
            is_plugin,
            random: seed,
            ledger: Ledger::default(),
            replicas: replicas.into(),
            stranded: Writes::new(),
        }
    }

    fn is_counter(&self) -> bool {
        self.seed.is_multiple_of(2)
    }

    /// `None` if an edit would vanish, because a plugin cannot keep a late edit.
    fn content(&self, writes: &Writes) -> Option<Writes> {
        let (content, has_late_edit) = self.ledger.content(writes);
        (!(self.is_plugin && has_late_edit)).then_some(content)
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.random >> 33).unwrap() % bound
    }

    /// The tokens that readers see. `None` if there is no document.
    fn read(&self, who: usize) -> Option<Writes> {
        let view = self.replicas[who].document.view(Chooser::Lww).unwrap().view?.object().unwrap();
        Some(match view.get("value").and_then(Value::as_u64) {
            Some(sum) => (0..64).filter(|bit| sum >> bit & 1 == 1).collect(),
            None => serde_json::from_value(view["items"].clone()).unwrap(),
        })
    }

    #[track_caller]
    fn check(&self, who: usize) {
        let content = self.content(&self.replicas[who].knows);
        let content = content.unwrap_or_else(|| panic!("seed {}: an edit has vanished", self.seed));
        assert!(content.is_disjoint(&self.stranded), "seed {}: a stranded edit counts", self.seed);
        assert_eq!(self.read(who), (!content.is_empty()).then(|| self.ledger.tokens(&content)), "seed {}", self.seed);
    }

    fn write(&mut self, who: usize, action: Action) {
        let token = self.ledger.0.len();
        let write = match action {
            Add if self.is_counter() => Write::Operation(json!({ "inc": 1_u64 << token })),
            Add => Write::Operation(json!({ "add": token })),
            Remove(token) => Write::Operation(json!({ "remove": token })),
            Delete => Write::Delete,
        };
        let Replica { author, document, knows, unsent } = &mut self.replicas[who];
        let number = (who != CORE).then_some(token as u64 + 1);
        let context = WriteContext { author, time_ms: 0, number, base: None, seen: None };
        let Some(delta) = document.apply_seen(&write, &context, Basis::new(Chooser::Lww, true)).unwrap() else {
            return;
        };
        let saw = self.ledger.content(knows).0;
        self.ledger.0.push(Entry { action, knew: knows.clone(), saw });
        knows.insert(token);
        unsent.extend(number.map(|_| (token, delta)));
    }

    fn write_at_random(&mut self, who: usize) {
        if self.below(5) == 0 && self.replicas[who].unsent.is_empty() {
            self.replicas[who].author.incarnation += 1;
        }
        let action = match (self.below(6), self.read(who).and_then(|tokens| tokens.first().copied())) {
            (0 | 1, _) => Delete,
            (2, Some(token)) if !self.is_counter() => Remove(token),
            _ => Add,
        };
        self.write(who, action);
    }

    /// The core refuses a change only if an edit would vanish otherwise, or after it has refused an earlier one.
    fn push(&mut self, who: usize) {
        let (author, stranded) = (self.replicas[who].author.clone(), self.stranded.len());
        for (token, delta) in std::mem::take(&mut self.replicas[who].unsent) {
            let core = &mut self.replicas[CORE];
            let with_it = core.knows.iter().chain(&self.ledger.0[token].knew).copied().chain([token]).collect();
            if let Err(error) = core.document.merge_from(&delta, &author, 0) {
                let has_reason = self.stranded.len() > stranded || self.content(&with_it).is_none();
                assert!(has_reason, "seed {}: write {token} is refused: {error}", self.seed);
                self.stranded.insert(token);
            } else {
                core.knows = with_it;
                let once = core.document.save();
                core.document.merge_from(&delta, &author, 0).unwrap();
                assert_eq!(core.document.save(), once, "seed {}: a repeated write has an effect", self.seed);
            }
            self.check(CORE);
        }
        if self.stranded.len() > stranded {
            self.pull(who);
        }
    }

    fn pull(&mut self, who: usize) {
        let (mut document, knows) = (self.replicas[CORE].document.scratch(), self.replicas[CORE].knows.clone());
        let edge = &mut self.replicas[who];
        if edge.unsent.iter().any(|(_, delta)| document.merge(delta).is_err()) {
            assert!(self.is_plugin, "seed {}: an unsent write does not merge", self.seed);
            return self.push(who);
        }
        edge.knows = knows.into_iter().chain(edge.unsent.iter().map(|(token, _)| *token)).collect();
        edge.document = document;
    }

    /// What a replica would send as a linked cluster.
    fn state(&self, who: usize) -> (Vec<Delta>, Writes) {
        let Replica { document, knows, .. } = &self.replicas[who];
        (knows.first().map(|_| document.delta(&Version::default()).unwrap()).into_iter().collect(), knows.clone())
    }

    fn receive(&mut self, who: usize, (deltas, knows): &(Vec<Delta>, Writes)) {
        self.replicas[who].document.merge_linked(deltas).unwrap();
        self.replicas[who].knows.extend(knows);
    }
}

fn seeds() -> Range<u64> {
    0..std::env::var("SKERRY_HISTORIES").map_or(500, |count| count.parse().unwrap())
}

#[test]
fn core_and_edges_show_what_the_ledger_says() {
    for mut history in seeds().map(History::new) {
        let replicas = 2 + history.below(3);
        for _ in 0..STEPS {
            let who = history.below(replicas);
            match history.below(4) {
                0 => history.push(who),
                1 => history.pull(who),
                _ => history.write_at_random(who),
            }
            history.check(who);
        }
        (0..replicas).for_each(|who| history.push(who));
    }
}

/// A cluster cannot refuse a late edit, so for a plugin the ledger applies until there is one. Clusters always agree.
#[test]
fn linked_clusters_show_what_the_ledger_says_and_agree() {
    for mut history in seeds().map(History::new) {
        let (clusters, mut sent, mut has_late_edit) = (2 + history.below(3), vec![history.state(CORE)], false);
        for _ in 0..STEPS {
            let who = history.below(clusters);
            if history.below(2) == 0 {
                history.write_at_random(who);
            } else {
                let delay = history.below(sent.len().min(6));
                history.receive(who, &sent[sent.len() - 1 - delay]);
            }
            sent.push(history.state(who));
            has_late_edit |= history.content(&history.replicas[who].knows).is_none();
            if !has_late_edit {
                history.check(who);
            }
        }
        // A merge can give its result a new version, which the other clusters then need.
        for _ in 0..2 {
            let last: Vec<_> = (0..clusters).map(|who| history.state(who)).collect();
            (0..clusters).for_each(|who| last.iter().for_each(|state| history.receive(who, state)));
        }
        for who in 0..clusters {
            assert_eq!(history.read(who), history.read(CORE), "seed {}", history.seed);
        }
    }
}

/// The core writes token 0, and the `informed` edges get it. Then edges 1 and 2 write offline, and sync in either order.
#[track_caller]
fn check(informed: &[usize], writes: [&[Action]; 2], expected: Option<&[usize]>) {
    for (seed, order) in [(0, [1, 2]), (0, [2, 1]), (1, [1, 2]), (1, [2, 1])] {
        let mut history = History::new(seed);
        history.write(CORE, Add);
        informed.iter().for_each(|who| history.pull(*who));
        for (who, actions) in (1..).zip(writes) {
            actions.iter().for_each(|action| history.write(who, *action));
        }
        order.into_iter().for_each(|who| history.push(who));
        assert_eq!(history.read(CORE).map(Vec::from_iter).as_deref(), expected, "in the order {order:?}");
    }
}

#[test]
fn two_edges_reset_a_document_and_both_count_on() {
    check(&[1, 2], [&[Delete, Add], &[Delete, Add]], Some(&[2, 4]));
    check(&[1, 2], [&[Add, Delete, Add], &[Add, Delete, Add]], Some(&[3, 6]));
}

#[test]
fn a_new_edge_does_not_revive_a_document_that_it_never_knew() {
    check(&[1], [&[Delete], &[Add, Add]], Some(&[2, 3]));
    check(&[1], [&[Add, Delete, Add], &[Add]], Some(&[3, 4]));
}

#[test]
fn only_an_edit_that_stands_revives_a_document() {
    check(&[1, 2], [&[Add, Delete], &[Add, Delete]], None);
    check(&[1, 2], [&[Add, Delete], &[Add]], Some(&[0, 1, 3]));
}

#[test]
fn a_late_edit_counts_in_the_new_document() {
    check(&[1, 2], [&[Delete, Add], &[Add]], Some(&[2, 3]));
    check(&[1, 2], [&[Delete, Add, Delete, Add], &[Add, Add]], Some(&[4, 5, 6]));
    check(&[1, 2], [&[Delete, Add, Delete], &[Add]], Some(&[4]));
}

#[test]
fn a_plugin_accepts_a_batch_with_a_late_edit_if_it_also_deletes_the_edit() {
    let mut history = History::new(PLUGIN_SEED);
    history.write(CORE, Add);
    history.pull(1);
    for who in [CORE, 1] {
        [Add, Delete, Add].into_iter().for_each(|action| history.write(who, action));
    }
    let [core, edge, ..] = &mut history.replicas[..] else { panic!() };
    let batch: Vec<_> = edge.unsent.iter().map(|(_, delta)| delta).collect();
    assert!(core.document.merge_all_from(&batch[..1], &edge.author, 0).is_none());
    assert!(core.document.merge_all_from(&batch, &edge.author, 0).is_some());
    assert_eq!(history.read(CORE), Some([3, 6].into()));
}
