//! Undeletes a document. Unlike a creation, that continues its life: conflicts and questions stay open, and the edits of writers who
//! never heard of the delete merge as before.
//!
//! An undelete is an edit that writes no field, so every release that reads the tree computes the same view.

use automerge::{ChangeHash, ReadDoc as _};
use serde_json::Value;

use super::bytes::Changes;
use super::choose::Detail;
use super::graph::clock::Past;
use super::graph::{Graph, overlap};
use super::late::version_of;
use super::provenance::Provenance;
use super::replay::annotate::{Edit, Extras};
use super::replay::annotation::{Annotation, WriteKind};
use super::write::Task;
use super::{JsonDocument, OpenQuestion};
use crate::document::View;
use crate::engine::Version;
use crate::engine::{Delta, Error, WriteContext};
use crate::policy::{Candidate, Chooser};

impl JsonDocument {
    /// Takes back all deletes. The caller must [repair](crate::engine::MergeDocument::repair) the document afterwards.
    ///
    /// # Errors
    /// [`Error::Refused`] if the document is not deleted, or has no content left. The document is unchanged.
    #[doc(hidden)]
    pub fn undelete(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Delta, Error> {
        self.undelete_closing(&[], context, chooser).map(|changes| changes.encode())
    }

    /// Takes back the copy of a late delete, which is the last change. Unlike a direct delete, it records the questions that it raises.
    pub(super) fn undelete_copy(&mut self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Changes, Error> {
        let heads = self.document.get_heads();
        let last = heads.iter().filter_map(|head| self.document.get_change_meta_by_hash(head));
        let before = Vec::from_iter(last.flat_map(|change| change.deps));
        let earlier = self.questions(Some(&before), chooser)?;
        let open = self.questions(None, chooser)?;
        let raised = Vec::from_iter(open.all().filter(|it| earlier.all().all(|old| old != *it)).cloned());
        self.deleted = true;
        self.undelete_closing(&raised, context, chooser)
    }

    fn undelete_closing(
        &mut self,
        questions: &[OpenQuestion],
        context: &WriteContext<'_>,
        chooser: Chooser<'_>,
    ) -> Result<Changes, Error> {
        let refused = || Error::Refused { reason: "the document has no deleted content to bring back".to_owned() };
        let deleted = self.document.get_heads();
        let graph = self.detached().graph.of(&self.document);
        let written = latest_writes(&graph, &deleted);
        if !self.deleted || written.is_empty() {
            return Err(refused());
        }
        let mut next = self.clone();
        let mut changes = Changes::default();
        let mut annotation = None;
        if let Chooser::Document(..) = chooser {
            let mut seen = self.seen_before_deletes(&graph.hashes(&written), chooser)?.ok_or_else(refused)?;
            seen.questions.get_or_insert_default().close(questions);
            annotation = Some(seen);
            // A replay takes an annotated change right after a delete for a creation.
            changes.add(next.commit_repair(Extras::default(), &[], None, context)?);
        }
        changes.add(next.commit_undelete(annotation, None, context)?);
        // The deletes have also ended the former lives, which are candidates of a conflict.
        let past = graph.past(written);
        for lives in graph.lives(&past, &[]).former {
            let edits = graph.edits(&past).filter(|edit| overlap(&graph.changes[*edit].lives, &lives));
            changes.add(next.commit_undelete(None, Some(&graph.hashes(&graph.latest(edits))), context)?);
        }
        let carried = self.ended_carried_lives(&graph, &past);
        if !carried.is_empty() {
            changes.add(next.commit_former_lives(carried, &[], context)?);
        }
        next.count_deletes(deleted.into_iter().collect());
        *self = next;
        Ok(changes)
    }

    /// The former lives from earlier epochs that the deletes after the `written` changes have ended.
    fn ended_carried_lives(&self, graph: &Graph, written: &Past) -> Vec<Candidate> {
        let changes = || 0..graph.changes.len();
        let deletes = Vec::from_iter(changes().filter(|it| graph.changes[*it].deletes() && !graph.is_in(*it, written)));
        let is_earlier = |change: &usize| deletes.iter().all(|delete| change != delete && !graph.saw(*change, *delete));
        let before = graph.hashes(&graph.latest(changes().filter(is_earlier)));
        // A delete without a change of its own ends the past of the edits that it has seen.
        let ended = graph.ended(&graph.past(changes()), &graph.latest(graph.edits(written)));
        let merger = self.merger(Some(&before), graph, Chooser::Lww.into());
        merger
            .listed_lives()
            .filter(|(listing, _)| graph.is_in(*listing, &ended))
            .map(|(_, life)| life.clone())
            .collect()
    }

    /// The last version before the deletes, with its view. `None` if the document is not deleted, or has no content left.
    #[doc(hidden)]
    #[must_use]
    pub fn before_deletes(&self, chooser: Chooser<'_>) -> Option<(Version, View)> {
        let graph = self.deleted.then(|| self.detached().graph.of(&self.document))?;
        let written = Some(latest_writes(&graph, &self.document.get_heads())).filter(|written| !written.is_empty())?;
        let heads = graph.hashes(&written);
        let view = self.decide(Some(&heads), chooser, Detail::View).ok()?.view?;
        Some((version_of(heads), view))
    }

    pub(super) fn is_undelete(&self, hash: &ChangeHash) -> bool {
        let operations = self.document.get_change_by_hash(hash).map(|change| change.decode().operations);
        operations.is_some_and(|operations| Provenance::split(Annotation::split(&operations).1).0.undeletes)
    }

    /// Says that the writer saw the resolver's decision at these heads, and has left it as it was.
    fn seen_before_deletes(&self, heads: &[ChangeHash], chooser: Chooser<'_>) -> Result<Option<Annotation>, Error> {
        let decision = self.decide(Some(heads), chooser, Detail::View)?;
        let Some(view) = decision.view else { return Ok(None) };
        let seen = Value::Object(view.object()?);
        let edit = Edit { content: self.present(None).into(), wanted: seen.clone(), seen };
        let kind = if decision.fallback.is_some() { WriteKind::Blind } else { WriteKind::Edit };
        let mut annotation =
            Annotation { questions: Some(decision.questions.record()), ..edit.annotation(kind, false) };
        annotation.deciders.add(chooser.version().filter(|_| decision.is_replayed));
        Ok(Some(annotation))
    }

    fn commit_undelete(
        &mut self,
        annotation: Option<Annotation>,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
    ) -> Result<Changes, Error> {
        let provenance = Provenance { undeletes: true, ..Provenance::default() };
        let extras = Extras { provenance, annotation, is_needed: true, ..Extras::default() };
        let settings = self.settings.clone();
        Ok(self.commit_with(&Task::at_paths(&[], &settings.text), &extras, 0, heads, context)?.unwrap_or_default())
    }
}

/// The latest edits and settlements before these heads.
fn latest_writes(graph: &Graph, heads: &[ChangeHash]) -> Vec<usize> {
    let past = graph.past(graph.numbers(heads));
    let writes = graph.writes.keys().copied();
    graph.latest(writes.filter(|change| graph.is_in(*change, &past) && !graph.changes[*change].deletes()))
}
