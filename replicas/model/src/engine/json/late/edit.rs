//! Reads the effect of changes in one epoch, and writes it to a version of another one.

use std::cell::LazyCell;

use automerge::{ChangeHash, ChangeMetadata, ReadDoc};
use serde_json::{Map, Value};

use super::{COPY_NUMBER, OriginalId, version_of};
use crate::document;
use crate::engine::json::actor::ActorKind;
use crate::engine::json::bytes::Changes;
use crate::engine::json::marks::{self, ChangeMark};
use crate::engine::json::reliance::Deciders;
use crate::engine::json::replay::annotation::Annotation;
use crate::engine::json::replay::three_way::{into_fields, set};
use crate::engine::json::walk::milliseconds;
use crate::engine::json::{
    JsonDocument, JsonEngine, OpenQuestion, TypedEdits, merged_by_character, merged_by_context, splices_between,
};
use crate::engine::rebase::{LateWrite, Mode, Present, Rebased, rebase};
use crate::engine::{Author, Basis, Error, MergeDocument as _, Write, WriteContext};
use crate::ids::{Origin, Writer};
use crate::policy::Chooser;

type Fields = Map<String, Value>;

/// The effect of some changes on the view, to be written to another version.
pub(super) struct Edit {
    before: Fields,
    /// `None` for a delete.
    pub(super) after: Option<Fields>,
    author: Author,
    time_ms: i64,
    /// Whether texts merge by character.
    is_typed: bool,
    undeletes: bool,
    /// The questions that the changes have answered.
    pub(super) answered: Vec<OpenQuestion>,
    /// The questions that they have added.
    pub(super) questions: Vec<OpenQuestion>,
    deciders: Deciders,
}

/// Which value wins if both an [`Edit`] and others have written a field, and no resolver decides.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Precedence {
    /// The later one. An epoch of an earlier release has no times, and then the edit wins, as it does in the copies of that release.
    ByTime,
    Edit,
}

impl Edit {
    /// Whether this is a delete, and the document has the content that its writer saw.
    pub(super) fn deletes_all_of(&self, document: &JsonDocument, chooser: Chooser<'_>) -> Result<bool, Error> {
        if self.after.is_some() {
            return Ok(false);
        }
        let present = document.view(chooser)?.view.map(|view| view.object()).transpose()?;
        Ok(present.as_ref() == Some(&self.before))
    }

    /// An answer has seen all candidates, and the new epoch may show another one of them than the old one did.
    fn seen_beside(&self, present: &Fields) -> Fields {
        let mut seen = Value::Object(self.before.clone());
        for OpenQuestion { conflict, .. } in self.answered.iter().filter(|it| !it.conflict.path.is_empty()) {
            let shown = Value::Object(present.clone()).pointer_mut(&conflict.path).map(Value::take);
            if conflict.candidates.iter().any(|candidate| candidate.value == *shown.as_ref().unwrap_or(&Value::Null)) {
                set(&mut seen, &document::steps(&conflict.path), shown);
            }
        }
        into_fields(seen).expect("only fields were set")
    }
}

impl JsonDocument {
    /// The difference between the views at two versions, as an edit by the writer of `change`. `None` if there is none.
    pub(super) fn edit(
        &self,
        from: &[ChangeHash],
        to: &[ChangeHash],
        (change, id): (&ChangeMetadata<'_>, OriginalId),
        chooser: Chooser<'_>,
    ) -> Result<Option<Edit>, Error> {
        let undeletes = from == change.deps && to == [change.hash] && self.is_undelete(&change.hash);
        let from = if undeletes { to } else { from };
        let view = |heads: &[ChangeHash], chooser| self.view_at(&version_of(heads.to_vec()), chooser).map(|it| it.view);
        let before = view(from, chooser)?;
        let after = view(to, chooser)?;
        let answered = self.closed_between(from, to, chooser)?;
        let questions = self.closed_between(to, from, chooser)?;
        let deciders = self.deciders_of(change.hash, chooser);
        // A write on a decision that was rolled back can seem to have no effect. A rollback must still find it.
        let is_recorded = !answered.is_empty() || !questions.is_empty() || !deciders.is_empty();
        let is_delete = || self.document.get_change_by_hash(&change.hash).is_some_and(|it| Annotation::is_delete(&it));
        let has_effect = before != after || is_recorded || undeletes;
        if !has_effect || (after.is_none() && !is_delete()) {
            return Ok(None);
        }
        // A resolver may have deleted the document. A new one replaces that content.
        let before = if before.is_some() { before } else { view(from, Chooser::Lww)? };
        let kind = ActorKind::of(&change.actor);
        let writer = match change.message.as_deref().filter(|_| kind.is_replica()) {
            Some(message) => Writer::new(marks::author(message)),
            None => Writer::new(change.actor.to_hex_string()),
        };
        Ok(Some(Edit {
            before: before.map_or_else(|| Ok(self.settings.template.clone()), |view| view.object())?,
            after: after.map(|view| view.object()).transpose()?,
            author: Author {
                origin: writer.unwrap_or_else(|_| Origin::core().into()),
                incarnation: 0,
                actor: id.actor(),
            },
            time_ms: self.corrections.get(&change.hash).copied().unwrap_or_else(|| milliseconds(change.timestamp)),
            is_typed: matches!(kind, ActorKind::Splice | ActorKind::Client),
            undeletes,
            answered,
            questions,
            deciders,
        }))
    }

    /// Writes an edit to the present version. It leaves a change even if it has no effect, as the proof that it has arrived.
    pub(super) fn rewrite(
        &mut self,
        edit: &Edit,
        precedence: Precedence,
        chooser: Chooser<'_>,
    ) -> Result<Changes, Error> {
        let viewed = self.view(chooser)?;
        let number = Some(COPY_NUMBER + 1);
        let context = WriteContext { author: &edit.author, time_ms: edit.time_ms, number, base: None, seen: None };
        if edit.undeletes && viewed.view.is_none() {
            return self.undelete_copy(&context, chooser);
        }
        let present = viewed.view.map(|it| it.object()).transpose()?;
        let basis = Basis::new(chooser, viewed.fallback.is_none());
        let mut rebased = self.restated(edit, present.as_ref(), precedence, chooser)?;
        rebased.late.deciders.join(&edit.deciders, edit.time_ms);
        rebased.late.questions.extend(edit.questions.iter().cloned());
        let answers = Vec::from_iter(edit.answered.iter().map(|it| it.conflict.path.clone()));
        let basis = Basis { answers: &answers, is_needed: edit.undeletes, ..basis };
        let context = WriteContext { seen: present.as_ref(), ..context };
        let before = self.version();
        let written = match self.apply_rebased(&rebased, &context, basis, 0)? {
            Some(written) => written,
            None => self.change(None, ChangeMark::None, &context, |_| Ok(())).and_then(|_| self.delta(&before))?,
        };
        self.view(chooser).and_then(|_| Changes::decode(&written))
    }

    /// The write that an edit means for the `present` content.
    fn restated(
        &self,
        edit: &Edit,
        present: Option<&Fields>,
        precedence: Precedence,
        chooser: Chooser<'_>,
    ) -> Result<Rebased, Error> {
        let Edit { before, after, .. } = edit;
        let text = Vec::from_iter(self.settings.text.iter().cloned());
        let edits = TypedEdits { operation: None, revives: true };
        let has_times = LazyCell::new(|| self.has_recorded_times());
        // In an epoch of an earlier release, the copies must equal those of that release.
        let typed_on = |fields: &Fields| match *has_times {
            true => merged_by_context([before, after.as_ref()?], edits, fields.clone(), &text),
            false => merged_by_character([before, after.as_ref()?], fields.clone(), &text),
        };
        let write = after.clone().map_or(Write::Delete, Write::Put);
        let Some(present) = present else { return Ok(write.into()) };
        if edit.is_typed
            && typed_on(before) == *after
            && let Some(splices) = typed_on(present).and_then(|typed| splices_between(present, &typed, &text))
        {
            return Ok(Write::Operation(splices).into());
        }
        let seen = &edit.seen_beside(present);
        let late = LateWrite { write: &write, seen, writer: &edit.author.origin, time_ms: edit.time_ms };
        let is_contested = present != seen || self.has_listed_losers();
        let present = Present {
            content: Some(present),
            deleted: None,
            history: (precedence == Precedence::ByTime && is_contested && *has_times).then_some(self),
            engine: &JsonEngine { empty: self.unwritten()? },
            chooser,
            text: &text,
            has_had_base: true,
        };
        Ok(rebase(&late, &present, Mode::Automatic)?.expect("a PUT or a delete of a document has an effect"))
    }
}
