//! Makes writes that say what their writers saw.

use automerge::transaction::{Transactable, Transaction};
use automerge::{AutomergeError, ChangeHash, ObjId, ObjType, Prop, ROOT, ReadDoc};
use serde_json::{Map, Value};

use super::annotation::{Annotation, Difference, FieldBase, WriteKind};
use super::fields::History;
use super::graph::Graph;
use super::three_way::{are_aligned, before_decision, differing, lookup, same, share_path};
use crate::document;
use crate::engine::json::bytes::Changes;
use crate::engine::json::limits::{ANNOTATED_DOCUMENT_BYTES_MAX, CONTENDED_WITHIN_CHANGES};
use crate::engine::json::marks::ChangeMark;
use crate::engine::json::walk::{Order, Walked};
use crate::engine::json::write::{ConflictEnd, Task, WriteMode};
use crate::engine::json::{JsonDocument, JsonEngine, local};
use crate::engine::rebase::{self, LateWrite};
use crate::engine::{Basis, Delta, Error, Write, WriteContext};
use crate::policy::{Chooser, Resolver};

/// What a change contains besides the operations of its [`Task`].
#[derive(Default)]
pub(crate) struct Extras<'a> {
    /// Comes before the task, to give Automerge the content that the task expects.
    pub(crate) first: Option<Task<'a>>,
    /// Fields that the change must write as a whole, even if the task sees no need.
    pub(crate) rewrites: Vec<Rewrite>,
    pub(crate) annotation: Option<Annotation>,
    pub(crate) mark: Option<ChangeMark>,
    /// Whether the change is made even if the task writes nothing.
    pub(crate) is_needed: bool,
}

pub(crate) struct Rewrite {
    path: Vec<String>,
    value: Value,
    /// What a late writer saw there, if others have written the field since.
    late_base: Option<Option<Value>>,
}

impl Extras<'_> {
    /// Adds all operations of the change. `counter` is the highest one before them. Returns `false` if the write has no
    /// effect, and must be rolled back.
    pub(crate) fn write(
        &self,
        task: &Task<'_>,
        transaction: &mut Transaction<'_>,
        counter: u64,
    ) -> Result<bool, AutomergeError> {
        self.first.iter().try_for_each(|first| first.write(transaction))?;
        let before = transaction.pending_ops();
        task.write(transaction)?;
        let mut annotation = self.annotation.clone();
        for Rewrite { path, value, late_base } in &self.rewrites {
            let Some((container, property)) = locate(transaction, path) else { continue };
            let own = |transaction: &Transaction<'_>| {
                let (_, id) = transaction.get(&container, property.clone()).ok()??;
                matches!(id, ObjId::Id(made, ..) if made > counter).then_some(id)
            };
            if own(transaction).is_none() {
                let (container, property, value) = (container.clone(), property.clone(), Some(value.clone()));
                Task::ending(&[ConflictEnd { container, property, path: path.clone(), value }], task.text)
                    .write(transaction)?;
            }
            if let (Some(annotation), Some(base), Some(id)) = (&mut annotation, late_base, own(transaction)) {
                annotation.fields.extend(FieldBase::new(&id, base.clone()));
            }
        }
        let has_effect = self.is_needed || transaction.pending_ops() > before;
        annotation.iter().filter(|_| has_effect).try_for_each(|annotation| annotation.write(transaction))?;
        Ok(has_effect)
    }

    /// About how many bytes they add to the change.
    pub(crate) fn length(&self) -> usize {
        self.annotation.as_ref().map_or(0, |annotation| annotation.encode().len())
    }
}

fn locate(transaction: &Transaction<'_>, path: &[String]) -> Option<(ObjId, Prop)> {
    let property = |container: &ObjId, step: &String| match transaction.object_type(container).ok()? {
        ObjType::Map | ObjType::Table => Some(Prop::from(step.as_str())),
        ObjType::List => step.parse().ok().filter(|at| *at < transaction.length(container)).map(Prop::Seq),
        ObjType::Text => None,
    };
    let (last, outer) = path.split_last()?;
    let inner = |container: ObjId, step| Some(transaction.get(&container, property(&container, step)?).ok()??.1);
    let container = outer.iter().try_fold(ROOT, inner)?;
    property(&container, last).map(|property| (container, property))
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
        let (mut bases, mut rewrites) = (Vec::new(), Vec::new());
        for site in &walked.places {
            let path = document::steps(&site.path);
            let [content, seen, wanted] = [&self.content, &self.seen, &self.wanted].map(|whole| lookup(whole, &path));
            let is_written = !same(seen, wanted) || patch.is_some_and(|patch| lookup(patch, &path).is_some());
            if !is_written || !share_path([&self.content, &self.seen], &path) {
                continue;
            }
            bases.extend(FieldBase::new(&site.operations[site.winner], seen.cloned()));
            let is_whole = !same(content, seen) || resolver.is_some_and(|resolver| resolver.wants().covers(&site.path));
            if is_whole && !same(seen, wanted) && share_path([&self.content, &self.wanted], &path) {
                rewrites.extend(wanted.map(|value| Rewrite { path, value: value.clone(), late_base: None }));
            }
        }
        (bases, rewrites)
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
        let graph = basis.chooser.map_or_else(|| self.graph.of(&self.document), |chooser| self.graph_for(chooser));
        let Some(graph) = graph.filter(|_| task.kind != WriteMode::Begin) else {
            return self.commit(task, length, heads, context);
        };
        if task.kind == WriteMode::Again {
            let annotation = basis.has_resolver().then(Annotation::default);
            let begins = heads.is_none() && graph.changes.iter().any(|change| change.deletes());
            let mark = begins.then_some(ChangeMark::Begins);
            let extras = Extras { is_needed: annotation.is_some(), annotation, mark, ..Extras::default() };
            return self.commit_with(task, &extras, length, heads, context);
        }
        let resolver = if let Some(Chooser::Resolver(resolver)) = basis.chooser { Some(resolver) } else { None };
        let patch = (task.kind == WriteMode::Patch).then(|| Value::Object(task.wanted.clone()));
        let wanted = if patch.is_some() { local::merged(task.seen, task.wanted)? } else { task.wanted.clone() };
        let Ok(walked) = self.walk_contested(heads, Some(&graph), resolver.is_some()) else {
            // A merge has made the document too large to read, and this write may repair it.
            return self.commit(task, length, heads, context);
        };
        let edit =
            Edit { content: walked.settle(&|_| None).into(), seen: task.seen.clone().into(), wanted: wanted.into() };
        let (fields, rewrites) = edit.contested(&walked, patch.as_ref(), resolver);
        let annotation = || Annotation { fields, ..edit.annotation(basis.kind(), self.is_contended(&graph)) };
        // The decision of a resolver for whole documents can differ from Automerge's content anywhere.
        let content = matches!(basis.chooser, Some(Chooser::Document(..)))
            .then(|| before_decision(edit.content.clone(), &edit.seen, &walked.places));
        let extras = Extras {
            first: content.as_ref().map(|content| Task::replacing(content, task.seen, task.text)),
            rewrites,
            annotation: basis.has_resolver().then(annotation),
            mark: None,
            is_needed: basis.may_merge_documents() && !same(Some(&edit.seen), Some(&edit.wanted)),
        };
        self.commit_with(task, &extras, length, heads, context)
    }

    /// Makes a change that stands for a delete, so that a resolver learns of it even if an edit is concurrent.
    pub(crate) fn commit_delete(
        &mut self,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let Some(seen) = context.seen.cloned().map(Value::Object) else { return Ok(None) };
        let edit = Edit { content: self.present(heads).into(), wanted: seen.clone(), seen };
        let annotation = Some(Annotation { deletes: true, ..edit.annotation(basis.kind(), false) });
        let extras = Extras { annotation, mark: Some(ChangeMark::None), is_needed: true, ..Extras::default() };
        let settings = self.settings.clone();
        self.commit_with(&Task::ending(&[], &settings.text), &extras, 0, heads, context)
    }

    /// Makes a write whose writer saw a version that the document no longer has, without a resolver. Replicas that have
    /// the resolver replay the change with its original base.
    ///
    /// # Errors
    /// The same as [`LateWrite::merged_with`]; the document is unchanged.
    pub fn apply_late(&mut self, write: &Write, context: &WriteContext<'_>) -> Result<Option<Delta>, Error> {
        let seen = context.seen.ok_or(Error::UnknownBase)?;
        let late = LateWrite { write, seen, writer: &context.author.origin, time_ms: context.time_ms };
        let engine = JsonEngine { empty: self.unwritten()? };
        let walked = self.walk_contested(None, self.graph.of(&self.document).as_deref(), false)?;
        let content = walked.settle(&|_| None);
        let merged_with = |present: &Map<String, Value>| {
            rebase::decided(&late.merged_with(present, &engine, Chooser::Lww)?).map(Option::unwrap_or_default)
        };
        let (wanted, merged) = (merged_with(seen)?, merged_with(&content)?);
        let edit = Edit { content: content.clone().into(), seen: seen.clone().into(), wanted: wanted.into() };
        let written = Value::Object(merged.clone());
        let rewrites = late.concurrent_with(&content, &engine)?.1.conflicts.into_iter().filter_map(|conflict| {
            let value = written.pointer(&conflict.path)?.clone();
            Some(Rewrite { path: document::steps(&conflict.path), value, late_base: Some(conflict.ancestor) })
        });
        let annotation =
            Annotation { fields: edit.contested(&walked, None, None).0, ..edit.annotation(WriteKind::Late, true) };
        let is_needed = !same(Some(&edit.seen), Some(&edit.wanted));
        let extras =
            Extras { rewrites: rewrites.collect(), annotation: Some(annotation), is_needed, ..Extras::default() };
        let settings = self.settings.clone();
        let task = Task::replacing(&content, &merged, &settings.text);
        Ok(self.commit_with(&task, &extras, local::valid(&merged)?, None, context)?.map(Changes::encode))
    }

    /// Reads the document for a write. With `settled`, objects that the core has settled count as contested. An edit
    /// inside one of them is then the same write as it would be without `settle`.
    fn walk_contested(
        &self,
        heads: Option<&[ChangeHash]>,
        graph: Option<&Graph>,
        settled: bool,
    ) -> Result<Walked, Error> {
        let reader = self.reader(heads);
        let mut hiding = graph.map(|graph| History::new(reader, graph).hiding_values()).unwrap_or_default();
        hiding.extend(graph.filter(|_| settled).into_iter().flat_map(Graph::settled_objects));
        reader.walk_with(Order::Lww, &hiding)
    }

    /// Whether writes were concurrent lately, so that the next one will probably be replayed too.
    fn is_contended(&self, graph: &Graph) -> bool {
        let mut recent = graph.changes.iter().rev().take(CONTENDED_WITHIN_CHANGES);
        self.document.get_heads().len() > 1 || recent.any(|change| change.parents.len() > 1)
    }
}
