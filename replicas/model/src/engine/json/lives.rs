//! Deletes, and documents that are created again. The rules are in [`super::graph::lives`].

use std::collections::BTreeSet;

use automerge::{Change, ChangeHash, ChangeMetadata, ROOT, ReadDoc};
use serde_json::{Map, Value};

use super::actor::ActorKind;
use super::bytes::Changes;
use super::graph::ChangeNode;
use super::marks::ChangeMark;
use super::repair::Fix;
use super::replay::annotate::Extras;
use super::replay::annotation::Annotation;
use super::write::{Task, WriteMode};
use super::{JsonDocument, chunk};
use crate::engine::{Basis, Delta, Error, WriteContext};
use crate::limits::TEMPLATE_BYTES_MAX;
use crate::policy::Chooser;

fn mark(change: &ChangeMetadata<'_>) -> ChangeMark {
    ChangeMark::of(&change.actor, change.message.as_deref())
}

impl JsonDocument {
    /// Makes the first write of a document. After a delete, the change first removes the old content and copies the
    /// template.
    pub(super) fn create(
        &mut self,
        wanted: &Map<String, Value>,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
        kind: ActorKind,
    ) -> Result<Option<Changes>, Error> {
        let (mut length, settings) = (super::local::valid(wanted)?, self.settings.clone());
        // The write creates the document even if it has no field.
        let mut extras = Extras { kind: basis.writer(kind), is_needed: true, ..Extras::default() };
        if !self.is_unwritten(heads.unwrap_or(&self.document.get_heads())) {
            let old = self.reader(heads).fields(&ROOT).map(|field| Fix::Delete(ROOT, (&*field.key).into()));
            let template = settings.originals.iter().map(|(name, value)| Fix::Put(ROOT, name.into(), value.clone()));
            extras.fixes = old.chain(template).collect();
            if basis.has_resolver() {
                extras.annotation = Some(self.with_decisions(Annotation::default(), heads, basis)?);
            }
            extras.mark = ChangeMark::Begins;
            length += TEMPLATE_BYTES_MAX;
        }
        let task = Task { kind: WriteMode::Begin, ..Task::replacing(&settings.template, wanted, &settings.text) };
        self.commit_with(&task, &extras, length, heads, context)
    }

    /// Whether a delta begins with the first write of a document, also of one that follows a delete.
    #[doc(hidden)]
    #[must_use]
    pub fn is_creation(&self, delta: &Delta) -> bool {
        self.creation_in(delta).is_some()
    }

    pub(super) fn creation_in(&self, delta: &Delta) -> Option<Change> {
        let first = chunk::decode(Changes::decode(delta).ok()?.chunks.first()?).ok()?;
        let follows_delete = ChangeMark::of(first.actor_id(), first.message()) == ChangeMark::Begins;
        (follows_delete || self.is_unwritten(first.deps())).then_some(first)
    }

    /// Decides whether the document is deleted, now that deletes have `seen` these changes.
    pub(super) fn count_deletes(&mut self, mut seen: BTreeSet<ChangeHash>) {
        seen.extend(self.overruled.drain(..));
        let heads = self.document.get_heads();
        self.deleted = !self.is_unwritten(&heads) && heads.iter().all(|head| seen.contains(head));
        // In a linear history, a later edit simply overrules a delete. No index is needed to see that.
        let may_matter = self.shape.has_repairs || (!seen.is_empty() && (self.shape.needs_tree || heads.len() > 1));
        if self.deleted || !may_matter {
            return;
        }
        let graph = self.graph.of(&self.document);
        let (all, seen) = (graph.past(graph.numbers(&heads)), graph.numbers(&Vec::from_iter(seen)));
        self.deleted = graph.lives(&all, &seen).is_deleted;
        if !self.deleted && !seen.is_empty() {
            let (recorded, seen) = (graph.ended(&all, &[]), graph.past(seen));
            self.overruled =
                graph.hashes(&graph.latest(graph.edits(&seen).filter(|edit| !graph.is_in(*edit, &recorded))));
            self.overruled.sort_unstable();
        }
    }

    /// Whether this document was created after the `earlier` one was deleted. They may belong to different epochs.
    #[must_use]
    pub fn replaces(&self, earlier: &Self) -> bool {
        self.recreated_ms().is_some_and(|time| earlier.beginnings().into_iter().all(|other| other < Some(time)))
    }

    /// Whether any of the shown creations has followed a delete. [`Self::recreated_ms`] needs all of them to.
    #[doc(hidden)]
    #[must_use]
    pub fn was_created_again(&self) -> bool {
        self.beginnings().iter().any(Option::is_some)
    }

    /// When the document was created again after a delete. Of concurrent creations, the earliest counts.
    pub(super) fn recreated_ms(&self) -> Option<i64> {
        self.beginnings().into_iter().min().flatten()
    }

    /// The times at which the shown lives began; `None` for those that did not follow a delete.
    fn beginnings(&self) -> Vec<Option<i64>> {
        if self.document.get_changes_meta(&[]).iter().all(|change| mark(change) != ChangeMark::Begins) {
            return vec![None];
        }
        let graph = self.graph.of(&self.document);
        let lives = self.merger(None, &graph, Chooser::Lww.into()).lives.shown;
        let firsts = lives.iter().map(|life| &graph.changes[*life]);
        firsts.map(|first| self.beginning(first)).collect()
    }

    fn beginning(&self, first: &ChangeNode) -> Option<i64> {
        (first.mark == ChangeMark::Begins).then(|| self.corrections.get(&first.hash).copied().unwrap_or(first.time))
    }

    /// The changes that belong to the document of a newer epoch. `continues` says whether that is the life with this beginning. A `late`
    /// creation merges with that document, unless its writer has deleted it.
    pub(super) fn continued_changes(
        &self,
        late: &BTreeSet<ChangeHash>,
        continues: impl Fn(Option<i64>) -> bool,
    ) -> BTreeSet<ChangeHash> {
        let graph = self.graph.of(&self.document);
        let mut continued = BTreeSet::new();
        let mut has_seen = Vec::with_capacity(graph.changes.len());
        for (number, node) in graph.changes.iter().enumerate() {
            let follows = node.parents.iter().any(|parent| has_seen[*parent]);
            let belongs = match *node.lives {
                [first] if first == number && late.contains(&node.hash) => !follows,
                [first] if first == number => continues(self.beginning(node)),
                _ => node.lives.iter().any(|first| continued.contains(&graph.changes[*first].hash)),
            };
            has_seen.push(follows || belongs);
            continued.extend(belongs.then_some(node.hash));
        }
        continued
    }

    /// Whether one of these changes belongs to the document that readers see, or saw last.
    pub(super) fn shows_any(&self, changes: &[ChangeHash]) -> bool {
        let graph = self.graph.of(&self.document);
        let merger = self.merger(None, &graph, Chooser::Lww.into());
        graph.numbers(changes).into_iter().any(|change| merger.counts(change))
    }

    pub(crate) fn has_former_lives(&self) -> bool {
        let graph = self.graph.of(&self.document);
        let merger = self.merger(None, &graph, Chooser::Lww.into());
        self.exists() && (!merger.lives.former.is_empty() || merger.carried_lives().next().is_some())
    }

    /// For each of these merged deltas, whether it edits a document that another one with the same key has replaced.
    #[doc(hidden)]
    #[must_use]
    pub fn edit_former_documents(&self, deltas: &[Delta]) -> Vec<bool> {
        let graph = self.graph.of(&self.document);
        let merger = self.merger(None, &graph, Chooser::Lww.into());
        let formers = Vec::from_iter(merger.former_documents());
        let is_former = |edit: usize| !merger.counts(edit) && formers.iter().any(|former| former.counts(edit));
        let last = |delta| graph.numbers(Changes::decode(delta).ok()?.last().as_slice()).pop();
        deltas.iter().map(|delta| last(delta).is_some_and(is_former)).collect()
    }

    /// The former documents that have one of these edits.
    pub(super) fn former_documents_with(&self, edits: &[ChangeHash]) -> Result<Vec<Value>, Error> {
        let graph = self.graph.of(&self.document);
        let merger = self.merger(None, &graph, Chooser::Lww.into());
        let mut edits = graph.numbers(edits);
        edits.retain(|edit| graph.changes[*edit].is_edit);
        let edited = merger.former_documents().filter(|former| edits.iter().any(|edit| former.counts(*edit)));
        edited.map(|former| former.value(&*former.document()?)).collect()
    }

    /// A legacy replica creates a document again inside the objects of the deleted one. A concurrent edit would mix the two
    /// documents, so the later of the two changes is refused, with this reason.
    pub(super) fn other_life(&self, change: &Change) -> Option<&'static str> {
        // A change that builds on others in the same delta belongs to their life, and they are checked themselves.
        if self.is_unwritten(change.deps()) || !change.deps().iter().all(|hash| self.knows(hash)) {
            return None;
        }
        let (begins, reads_tree) = (
            ChangeMark::of(change.actor_id(), change.message()) == ChangeMark::Begins,
            ActorKind::of(change.actor_id()).reads_tree(),
        );
        if Annotation::is_delete(change) || (begins && reads_tree) {
            return None;
        }
        let unheard_of = self.document.get_changes_meta(change.deps());
        let mut legacy = unheard_of.iter().filter(|change| ActorKind::of(&change.actor) == ActorKind::Legacy);
        if legacy.any(|change| mark(change) == ChangeMark::Begins) {
            return Some("the document was deleted and created again before this change to the old document arrived");
        }
        let is_old_alive = begins && unheard_of.iter().any(|unheard| self.is_edit(unheard));
        is_old_alive.then_some("the document was changed meanwhile, so this change cannot replace it with a new one")
    }

    fn is_edit(&self, change: &ChangeMetadata<'_>) -> bool {
        !matches!(mark(change), ChangeMark::Settles | ChangeMark::Repairs)
            && !self.document.get_change_by_hash(&change.hash).is_some_and(|change| Annotation::is_delete(&change))
    }
}
