//! Makes writes that say what their writers saw.

use std::collections::BTreeMap;

use automerge::transaction::{Transactable, Transaction};
use automerge::{ActorId, AutomergeError, ChangeHash, ObjId};
use serde_json::Value;

use super::annotation::{Annotation, Difference, FieldBase, WriteKind};
use super::three_way::{are_aligned, before_decision, differing, into_fields, lookup, same, set, share_path};
use crate::document;
use crate::engine::json::actor::ActorKind;
use crate::engine::json::bytes::Changes;
use crate::engine::json::items::new_indices;
use crate::engine::json::limits::{ANNOTATED_DOCUMENT_BYTES_MAX, CONTENDED_WITHIN_CHANGES};
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::provenance::Provenance;
use crate::engine::json::repair::{Fix, Repaired};
use crate::engine::json::sites::Walked;
use crate::engine::json::write::{Action, Draft, Guide, PathWrite, Task, WriteMode};
use crate::engine::json::{JsonDocument, JsonEngine, local};
use crate::engine::rebase::LateWrite;
use crate::engine::{Basis, Delta, Error, Write, WriteContext};
use crate::ids::PluginDigest;
use crate::policy::{Chooser, Conflict, Resolver};

/// What a change contains besides the operations of its [`Task`].
#[derive(Default)]
pub(crate) struct Extras<'a> {
    pub(crate) kind: ActorKind,
    pub(crate) guide: Guide,
    /// Come first, and are no edits.
    pub(crate) fixes: Vec<Fix>,
    pub(crate) provenance: Provenance,
    /// Comes before the task, to give Automerge the content that the task expects.
    pub(crate) first: Option<Task<'a>>,
    /// Fields that the change must write as a whole, even if the task sees no need.
    pub(crate) rewrites: Vec<Rewrite>,
    pub(crate) annotation: Option<Annotation>,
    pub(crate) mark: ChangeMark,
    /// Whether the change is made even if the task writes nothing.
    pub(crate) is_needed: bool,
}

pub(crate) struct Rewrite {
    /// Before and after the write, which may move items.
    paths: [Vec<String>; 2],
    value: Value,
    /// What a late writer saw there, if others have written the field since.
    late_base: Option<Option<Value>>,
}

impl Extras<'_> {
    /// Adds all operations of the change. `counter` is the highest one before them. Returns the bytes of the provenance and
    /// the annotation, or `None` if the write has no effect and must be rolled back.
    pub(crate) fn write(
        &self,
        task: &Task<'_>,
        transaction: &mut Transaction<'_>,
        actor: &ActorId,
        counter: u64,
    ) -> Result<Option<usize>, AutomergeError> {
        let mut draft = Draft { transaction, provenance: self.provenance.clone(), guide: &self.guide, actor };
        draft.restate(0, |copier| self.fixes.iter().try_for_each(|fix| fix.write(copier)))?;
        self.first.iter().try_for_each(|first| draft.write(first))?;
        let before = draft.transaction.pending_ops();
        draft.write(task)?;
        let mut annotation = self.annotation.clone();
        for Rewrite { paths: [_, path], value, late_base } in &self.rewrites {
            let Some((container, property)) = draft.locate(path) else { continue };
            let own = |draft: &Draft<'_, '_>| {
                let is_copy =
                    |at: u64| draft.provenance.restated.iter().any(|run| (run.0 as u64..run.1 as u64).contains(&at));
                let id = draft.shown(&container, property.clone())?;
                matches!(id, ObjId::Id(made, ..) if made > counter && !is_copy(made - counter - 1)).then_some(id)
            };
            if own(&draft).is_none() {
                let write = PathWrite { path: path.clone(), action: Action::Write(value.clone()) };
                draft.write(&Task::at_paths(&[write], task.text))?;
            }
            if let (Some(annotation), Some(base), Some(id)) = (&mut annotation, late_base, own(&draft)) {
                annotation.fields.extend(FieldBase::new(&id, base.clone()));
            }
        }
        let Draft { transaction, provenance, .. } = draft;
        if !self.is_needed && transaction.pending_ops() == before && provenance.settled.is_empty() {
            return Ok(None);
        }
        // Automerge makes a change without operations only on the current heads.
        let is_empty = transaction.pending_ops() == 0 && annotation.is_none() && counter > 0;
        let bytes = if self.kind.reads_tree() && (is_empty || provenance != Provenance::default()) {
            provenance.write(transaction)?
        } else {
            0
        };
        Ok(Some(bytes + annotation.map_or(Ok(0), |annotation| annotation.write(transaction))?))
    }
}

/// A write as its writer saw it, beside Automerge's content in the built-in order.
pub(crate) struct Edit {
    pub(crate) content: Value,
    pub(crate) seen: Value,
    pub(crate) wanted: Value,
}

impl Edit {
    /// An annotation from which a replay can restore the whole document before and after the write.
    pub(crate) fn annotation(&self, kind: WriteKind, is_contended: bool) -> Annotation {
        let Self { content, seen, wanted } = self;
        let is_short = |document: &Value| document.to_string().len() <= ANNOTATED_DOCUMENT_BYTES_MAX;
        let whole = seen.as_object().filter(|_| is_contended && is_short(seen) && is_short(wanted));
        let descends =
            |path: &[String], [one, other]: [Option<&Value>; 2]| are_aligned(&[one, other, lookup(wanted, path)]);
        let paths = differing([Some(seen), Some(if whole.is_some() { wanted } else { content })], &descends);
        let difference = |path: Vec<String>| {
            let [before, after] = [seen, wanted].map(|document| lookup(document, &path).cloned());
            Difference { path, before, after }
        };
        let differences = paths.into_iter().map(difference).collect();
        Annotation { kind, seen: whole.cloned(), differences, ..Annotation::default() }
    }

    /// The bases of the contested fields that the write changes or a patch names. Also the fields that must be written
    /// as a whole: the resolver has decided them, or Automerge has another value there than the writer saw.
    fn contested(
        &self,
        walked: &Walked,
        patch: Option<&Value>,
        resolver: Option<&dyn Resolver>,
    ) -> (Vec<FieldBase>, Vec<Rewrite>) {
        let (mut bases, mut rewrites, mut lists) = (Vec::new(), Vec::new(), BTreeMap::new());
        for site in &walked.places {
            let path = document::steps(&site.path);
            let moved = self.follow(&path, &mut lists);
            let [content, seen] = [&self.content, &self.seen].map(|whole| lookup(whole, &path));
            let wanted = moved.as_ref().and_then(|moved| lookup(&self.wanted, moved));
            let is_written = !same(seen, wanted) || patch.is_some_and(|patch| lookup(patch, &path).is_some());
            if !is_written || !share_path([&self.content, &self.seen], &path) {
                continue;
            }
            bases.extend(FieldBase::new(&site.operations[site.cell.winner], seen.cloned()));
            let is_resolved = resolver.is_some_and(|resolver| resolver.wants().covers(&site.path));
            let edits_text = site.text().is_some() && wanted.is_some_and(Value::is_string);
            if (is_resolved || !same(content, seen)) && !same(seen, wanted) && !edits_text {
                let rewrite = |(moved, value)| Rewrite { paths: [path, moved], value, late_base: None };
                rewrites.extend(moved.zip(wanted.cloned()).map(rewrite));
            }
        }
        (bases, rewrites)
    }

    /// The path that a field or item has after the write. `lists` remembers the new indices in each list.
    fn follow(
        &self,
        path: &[String],
        lists: &mut BTreeMap<Vec<String>, BTreeMap<usize, usize>>,
    ) -> Option<Vec<String>> {
        let mut moved = Vec::new();
        for (depth, step) in path.iter().enumerate() {
            moved.push(match (lookup(&self.seen, &path[..depth])?, lookup(&self.wanted, &moved)?) {
                (Value::Object(_), Value::Object(_)) => step.clone(),
                (Value::Array(seen), Value::Array(wanted)) => {
                    let indices = lists.entry(path[..depth].to_vec()).or_insert_with(|| new_indices(seen, wanted));
                    indices.get(&step.parse().ok()?)?.to_string()
                }
                _ => return None,
            });
        }
        Some(moved)
    }
}

impl Basis<'_> {
    pub(crate) fn has_resolver(&self) -> bool {
        !matches!(self.chooser, Some(Chooser::Lww | Chooser::Json))
    }

    /// Whether the resolver merges whole documents. A replica without the plugin must assume so.
    #[must_use]
    pub fn may_merge_documents(&self) -> bool {
        matches!(self.chooser, None | Some(Chooser::Document(..)))
    }

    /// Whether the write asks or answers a question, and so makes a change even if the view stays the same.
    pub(crate) fn has_questions(&self) -> bool {
        !self.answers.is_empty() || self.late.is_some_and(|late| !late.questions.is_empty())
    }

    /// The version of the resolver whose decision the writer saw.
    pub(crate) fn decider(&self) -> Option<PluginDigest> {
        self.decided_by.or_else(|| self.chooser?.version()).filter(|_| self.is_decided)
    }

    fn kind(&self) -> WriteKind {
        if self.is_decided { WriteKind::Edit } else { WriteKind::Blind }
    }
}

impl JsonDocument {
    /// Makes an edit of the document that the writer saw at `heads`.
    pub(crate) fn commit_edit(
        &mut self,
        task: &Task<'_>,
        length: usize,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let kind = match task.kind {
            WriteMode::Patch => ActorKind::Patch,
            WriteMode::Splice => ActorKind::Splice,
            WriteMode::Replace | WriteMode::Begin | WriteMode::AtPaths => ActorKind::Put,
        };
        let decisions =
            self.with_decisions(Annotation { kind: basis.kind(), ..Annotation::default() }, heads, basis)?;
        self.write_repaired(heads, context, basis.into(), kind, |document, Repaired { heads, guide, walked }| {
            // A resolver that drops a late write has decided too, and a rollback must find that.
            let is_needed = basis.is_needed || basis.has_questions() || basis.late.is_some();
            let extras = Extras { kind: basis.writer(kind), guide, is_needed, ..Extras::default() };
            let Some(walked) = walked.filter(|walked| basis.has_resolver() || !walked.places.is_empty()) else {
                let extras = Extras { annotation: basis.late.map(|_| decisions), ..extras };
                return document.commit_with(task, &extras, length, heads, context);
            };
            let resolver = if let Some(Chooser::Resolver(resolver)) = basis.chooser { Some(resolver) } else { None };
            let patch = (task.kind == WriteMode::Patch).then(|| Value::Object(task.wanted.clone()));
            let wanted = if patch.is_some() { local::merged(task.seen, task.wanted)? } else { task.wanted.clone() };
            let edit = Edit {
                content: walked.settle(&|_| None).into(),
                seen: task.seen.clone().into(),
                wanted: wanted.into(),
            };
            let (fields, rewrites) = edit.contested(&walked, patch.as_ref(), resolver);
            // The task must not edit inside a value that is rewritten.
            let mut seen = edit.seen.clone();
            rewrites.iter().for_each(|rewrite| set(&mut seen, &rewrite.paths[0], Some(rewrite.value.clone())));
            let annotation = || {
                let Annotation { mut deciders, questions, .. } = decisions;
                deciders.add(basis.decider().filter(|_| !fields.is_empty()));
                Annotation { fields, deciders, questions, ..edit.annotation(basis.kind(), document.is_contended()) }
            };
            // The decision of a resolver for whole documents can differ from Automerge's content anywhere.
            let content = matches!(basis.chooser, Some(Chooser::Document(..)))
                .then(|| before_decision(edit.content.clone(), &edit.seen, &walked.places));
            let extras = Extras {
                first: content.as_ref().map(|content| Task::replacing(content, task.seen, task.text)),
                rewrites,
                annotation: basis.has_resolver().then(annotation),
                is_needed: extras.is_needed
                    || (basis.may_merge_documents() && !same(Some(&edit.seen), Some(&edit.wanted))),
                ..extras
            };
            document.commit_with(
                &Task { seen: &into_fields(seen).unwrap_or_default(), ..*task },
                &extras,
                length,
                heads,
                context,
            )
        })
    }

    /// Makes a change that stands for a delete, so that a resolver learns of it even if an edit is concurrent.
    pub(crate) fn commit_delete(
        &mut self,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let annotation = match context.seen.cloned().map(Value::Object) {
            Some(seen) => {
                Edit { content: self.present(heads).into(), wanted: seen.clone(), seen }.annotation(basis.kind(), false)
            }
            None if basis.has_questions() => Annotation::default(),
            None => return Ok(None),
        };
        let annotation = Some(self.with_decisions(Annotation { deletes: true, ..annotation }, heads, basis)?);
        let extras = Extras { kind: basis.writer(ActorKind::Put), annotation, is_needed: true, ..Extras::default() };
        let settings = self.settings.clone();
        self.commit_with(&Task::at_paths(&[], &settings.text), &extras, 0, heads, context)
    }

    /// Makes a write whose writer saw a version that the document no longer has, without a resolver. Replicas that have
    /// the resolver replay the change with its original base.
    ///
    /// # Errors
    /// The same as [`LateWrite::merged_with`]; the document is unchanged.
    pub fn apply_late(&mut self, write: &Write, context: &WriteContext<'_>) -> Result<Option<Delta>, Error> {
        Ok(self.apply_undecided(write, context)?.map(|(delta, _)| delta))
    }

    /// Like [`Self::apply_late`]. Also returns the values of others that the write contests, for [`Self::list_losers`]. The replay does not
    /// know their times, and finds no conflict in a history without branches.
    #[doc(hidden)]
    pub fn apply_undecided(
        &mut self,
        write: &Write,
        context: &WriteContext<'_>,
    ) -> Result<Option<(Delta, Vec<Conflict>)>, Error> {
        let seen = context.seen.ok_or(Error::UnknownBase)?;
        let late = LateWrite { write, seen, writer: &context.author.origin, time_ms: context.time_ms };
        let engine = JsonEngine { empty: self.unwritten()? };
        let rules = Basis::without_resolver(true).into();
        let walked = self.walk(None, rules)?;
        let content = walked.settle(&|_| None);
        let text = Vec::from_iter(self.settings.text.iter().cloned());
        let wanted = late.rebased_on(seen, &engine, &text)?;
        let merged = late.rebased_on(&content, &engine, &text)?;
        let edit = Edit { content: content.clone().into(), seen: seen.clone().into(), wanted: wanted.into() };
        let written = Value::Object(merged.clone());
        let mut contested = late.concurrent_with(&content, &engine)?.conflicts()?.conflicts;
        let mut rewrites = Vec::new();
        contested.retain_mut(|Conflict { path, ancestor, candidates }| {
            let Some(value) = written.pointer(path).cloned() else { return false };
            candidates.retain(|candidate| candidate.value != value);
            rewrites.push(Rewrite {
                paths: [Vec::new(), document::steps(path)],
                value,
                late_base: Some(ancestor.clone()),
            });
            !candidates.is_empty() && !self.settings.text.contains(path)
        });
        let annotation =
            Annotation { fields: edit.contested(&walked, None, None).0, ..edit.annotation(WriteKind::Late, true) };
        let is_needed = !same(Some(&edit.seen), Some(&edit.wanted));
        let reads_tree = self.actors.keys().any(|actor| ActorKind::of(actor).reads_tree());
        let kind = if reads_tree { ActorKind::Put } else { ActorKind::Legacy };
        let extras = Extras { kind, rewrites, annotation: Some(annotation), is_needed, ..Extras::default() };
        let settings = self.settings.clone();
        let task = Task::replacing(&content, &merged, &settings.text);
        let changes = self.write_repaired(None, context, rules, ActorKind::Put, |document, Repaired { guide, .. }| {
            document.commit_with(&task, &Extras { guide, ..extras }, local::valid(&merged)?, None, context)
        });
        Ok(changes?.map(|changes| (changes.encode(), contested)))
    }

    /// Whether writes were concurrent lately, so that the next one will probably be replayed too.
    fn is_contended(&self) -> bool {
        let graph = self.graph.for_replay(&self.document);
        let mut recent = graph.iter().flat_map(|graph| graph.changes.iter().rev().take(CONTENDED_WITHIN_CHANGES));
        self.document.get_heads().len() > 1 || recent.any(|change| change.parents.len() > 1)
    }
}
