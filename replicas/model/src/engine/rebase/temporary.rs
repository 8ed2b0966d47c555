//! The temporary document in which a late write and the writes of others are concurrent. Its view is their merge.

use serde_json::{Map, Value};

use crate::document::View;
use crate::engine::json::{Deciders, OpenQuestion};
use crate::engine::{
    Author, Basis, Engine, Error, MergeDocument, Open, OpenConflicts, Version, Viewed, Write, WriteContext,
};
use crate::ids::{Origin, Writer};
use crate::policy::{Chooser, Conflict};

/// A write to a version that the document no longer has.
#[derive(Debug, Clone, Copy)]
pub struct LateWrite<'a> {
    /// Any write but a settlement or the changes of an Automerge client.
    pub write: &'a Write,
    /// The content that the writer saw.
    pub seen: &'a Map<String, Value>,
    /// A resolver gets this name with the write's candidates. The other candidates have the name of the core.
    pub writer: &'a Writer,
    /// The time of the write, in milliseconds since 1970. The other candidates are one millisecond older.
    pub time_ms: i64,
}

/// What the merge of a late write leaves beside the new content. The write of that content records it.
#[doc(hidden)]
#[derive(Debug, Clone, Default)]
pub struct LateMerge {
    /// The values that have lost without a resolver's decision.
    pub losers: Vec<Conflict>,
    /// The resolver, if it has decided, and those on whose decisions the write was built.
    pub(in crate::engine) deciders: Deciders,
    pub(in crate::engine) questions: Vec<OpenQuestion>,
    /// The paths of the values of others that return, because the write takes back an earlier one that had won over them.
    pub(in crate::engine) returned: Vec<Vec<String>>,
}

/// A write of others in the temporary document.
pub(super) struct OtherWrite {
    pub(super) write: Write,
    pub(super) writer: Writer,
    pub(super) time_ms: i64,
}

impl LateMerge {
    /// Whether a write is needed even if the content stays the same.
    #[must_use]
    pub fn has_questions(&self) -> bool {
        !self.questions.is_empty()
    }

    /// The paths of the resolver's questions.
    pub fn asked(&self) -> impl Iterator<Item = &str> {
        self.questions.iter().map(|question| question.conflict.path.as_str())
    }
}

impl LateWrite<'_> {
    /// The view of the `present` content with this write. If both sides have written the same field, a resolver decides.
    /// Without a resolver the write wins.
    ///
    /// # Errors
    /// [`Error::Refused`] when the result would lose the work of one side: one side has replaced a whole object, list or
    /// text in which the other side has changed something, or a field hides a note of the resolver. Otherwise the same as
    /// [`MergeDocument::apply`] and [`MergeDocument::view`].
    pub fn merged_with(
        &self,
        present: &Map<String, Value>,
        engine: &dyn Engine,
        chooser: Chooser<'_>,
    ) -> Result<Viewed, Error> {
        Ok(self.merged_with_losers(present, engine, chooser)?.0)
    }

    /// Like [`Self::merged_with`]. Also returns the values that have lost without a resolver's decision, for
    /// [`JsonDocument::list_losers`](crate::engine::json::JsonDocument::list_losers).
    ///
    /// # Errors
    /// The same as [`Self::merged_with`].
    pub fn merged_with_losers(
        &self,
        present: &Map<String, Value>,
        engine: &dyn Engine,
        chooser: Chooser<'_>,
    ) -> Result<(Viewed, Vec<Conflict>), Error> {
        self.merge(Some(present), engine, chooser).map(|(viewed, late)| (viewed, late.losers))
    }

    /// Like [`Self::merged_with`]. A write to a deleted document brings it back, unless a document resolver decides otherwise.
    ///
    /// # Errors
    /// The same as [`Self::merged_with`].
    #[doc(hidden)]
    pub fn merge(
        &self,
        present: Option<&Map<String, Value>>,
        engine: &dyn Engine,
        chooser: Chooser<'_>,
    ) -> Result<(Viewed, LateMerge), Error> {
        let content = present.or((!matches!(chooser, Chooser::Document(..))).then_some(self.seen));
        let branch = Branch::of(self, engine, chooser)?;
        branch.merge_after(&[branch.just_before(content)], content, chooser)
    }

    /// The view that a resolver of whole documents makes of this write and the `present` document, which may be deleted.
    ///
    /// # Errors
    /// The same as [`MergeDocument::apply`] and [`MergeDocument::view`].
    pub fn resolved_with(
        &self,
        present: Option<&Map<String, Value>>,
        engine: &dyn Engine,
        chooser: Chooser<'_>,
    ) -> Result<Viewed, Error> {
        let branch = Branch::of(self, engine, chooser)?;
        branch.beside(&[branch.just_before(present)], chooser)?.view(chooser)
    }

    /// The view of the `present` content with this write, which wins wherever both sides have written.
    ///
    /// # Errors
    /// The same as [`MergeDocument::apply`] and [`MergeDocument::view`].
    pub fn forced_on(&self, present: &Map<String, Value>, engine: &dyn Engine) -> Result<Viewed, Error> {
        self.concurrent_with(present, engine)?.view(Chooser::Lww)
    }

    /// The temporary document.
    pub(in crate::engine) fn concurrent_with(
        &self,
        present: &Map<String, Value>,
        engine: &dyn Engine,
    ) -> Result<Box<dyn MergeDocument>, Error> {
        Branch::of(self, engine, Chooser::Lww)?.concurrent_with(present)
    }
}

/// The writer's side of a temporary document.
pub(super) struct Branch {
    /// The content from which both sides start.
    pub(super) seen: Map<String, Value>,
    base: Box<dyn MergeDocument>,
    /// The base with the late writes.
    own: Box<dyn MergeDocument>,
    pub(super) writes: usize,
    /// Just before the earliest late write, in milliseconds since 1970.
    earlier_ms: i64,
}

impl Branch {
    pub(super) fn of(late: &LateWrite<'_>, engine: &dyn Engine, chooser: Chooser<'_>) -> Result<Self, Error> {
        let earlier_ms = late.time_ms.saturating_sub(1);
        let mut base = engine.empty();
        // The first write keeps fields of the template that the document does not have. The second one removes them.
        for _ in 0..2 {
            apply(&mut *base, &Write::Put(late.seen.clone()), (&core(0), earlier_ms), chooser)?;
        }
        let mut branch = Self { seen: late.seen.clone(), own: base.scratch(), base, writes: 0, earlier_ms };
        branch.add(late, chooser)?;
        Ok(branch)
    }

    /// The writer of this write has seen [`Self::content`].
    pub(super) fn add(&mut self, late: &LateWrite<'_>, chooser: Chooser<'_>) -> Result<(), Error> {
        self.writes += 1;
        // The writer's clock may have gone back.
        self.earlier_ms = self.earlier_ms.min(late.time_ms.saturating_sub(1));
        apply(&mut *self.own, late.write, (&Author { origin: late.writer.clone(), ..core(2) }, late.time_ms), chooser)
    }

    /// The document after the late writes alone.
    pub(super) fn content(&self) -> Result<Map<String, Value>, Error> {
        Ok(decided(&self.own.view(Chooser::Lww)?)?.unwrap_or_default())
    }

    /// A write of the core that leaves this content, and loses against the late writes.
    pub(super) fn just_before(&self, content: Option<&Map<String, Value>>) -> OtherWrite {
        let write = content.cloned().map_or(Write::Delete, Write::Put);
        OtherWrite { write, writer: Origin::core().into(), time_ms: self.earlier_ms }
    }

    pub(super) fn concurrent_with(&self, present: &Map<String, Value>) -> Result<Box<dyn MergeDocument>, Error> {
        self.beside(&[self.just_before(Some(present))], Chooser::Lww)
    }

    /// Merges the late writes with those of `others`, which have left the `present` content.
    pub(super) fn merge_after(
        &self,
        others: &[OtherWrite],
        present: Option<&Map<String, Value>>,
        chooser: Chooser<'_>,
    ) -> Result<(Viewed, LateMerge), Error> {
        let losers =
            |conflicts: Vec<Open>| conflicts.into_iter().filter(|open| !open.by_plugin).filter_map(lost).collect();
        let mut document = self.beside(others, chooser)?;
        if let Chooser::Document(..) = chooser {
            let questions = document.json().map(|json| json.open_questions(chooser)).transpose()?.unwrap_or_default();
            let mut open = if present.is_some() { document.open(chooser)?.conflicts } else { Vec::new() };
            open.retain(|open| questions.iter().all(|question| question.conflict.path != open.conflict.path));
            return Ok((
                document.view(chooser)?,
                LateMerge {
                    losers: losers(open),
                    deciders: chooser.version().into(),
                    questions,
                    ..LateMerge::default()
                },
            ));
        }
        let chooser = if matches!(chooser, Chooser::Json) { Chooser::Lww } else { chooser };
        let OpenConflicts { conflicts, notes } = document.open(chooser)?;
        let replaced = document.as_json().map(|json| json.replaced_object()).transpose()?.flatten();
        let hidden = notes.into_keys().find(|name| present.is_some_and(|present| present.contains_key(name)));
        let reason = match (replaced, hidden) {
            (Some(path), _) => format!("others have changed {path} too"),
            (None, Some(name)) => format!("the resolver has a new value for its note {name}"),
            (None, None) => {
                let resolver = chooser.version().filter(|_| conflicts.iter().any(|open| open.by_plugin));
                return Ok((
                    document.view(chooser)?,
                    LateMerge { losers: losers(conflicts), deciders: resolver.into(), ..LateMerge::default() },
                ));
            }
        };
        Err(refused(&reason))
    }

    /// A document in which the late writes are concurrent with a sequence of others.
    fn beside(&self, others: &[OtherWrite], chooser: Chooser<'_>) -> Result<Box<dyn MergeDocument>, Error> {
        let mut theirs = self.base.scratch();
        for OtherWrite { write, writer, time_ms } in others {
            apply(&mut *theirs, write, (&Author { origin: writer.clone(), ..core(1) }, *time_ms), chooser)?;
        }
        let mut both = self.own.scratch();
        both.merge(&theirs.delta(&Version::default())?)?;
        // An item that one write cuts and another one pastes must get the edits of others, as it does at the core.
        if self.writes > 1 {
            both.repair(&theirs.version(), &core(3), chooser)?;
        }
        Ok(both)
    }
}

fn apply(
    document: &mut dyn MergeDocument,
    write: &Write,
    (author, time_ms): (&Author, i64),
    chooser: Chooser<'_>,
) -> Result<(), Error> {
    // Only a resolver of whole documents needs the annotations of a replay.
    let chooser = if let Chooser::Document(..) = chooser { chooser } else { Chooser::Lww };
    let seen = document.view(Chooser::Lww)?.view.map(|view| view.object()).transpose()?;
    let context = WriteContext { author, time_ms, number: None, base: None, seen: seen.as_ref() };
    document.apply_seen(write, &context, Basis::new(chooser, true)).map(drop)
}

/// A conflict with only the candidates that readers do not see. `None` if all are equal.
pub(super) fn lost(Open { mut conflict, shown, .. }: Open) -> Option<Conflict> {
    conflict.candidates.retain(|candidate| Some(&candidate.value) != shown.as_ref());
    (!conflict.candidates.is_empty()).then_some(conflict)
}

/// Adds the candidates that the `document` has beside the values that a late write is about to replace. Its writer has not
/// seen them either.
///
/// # Errors
/// The same as [`MergeDocument::view`].
pub fn add_hidden_candidates(
    losers: &mut [Conflict],
    document: &dyn MergeDocument,
    chooser: Chooser<'_>,
) -> Result<(), Error> {
    let open = if losers.is_empty() { Vec::new() } else { document.open(chooser)?.conflicts };
    for Open { conflict, shown, .. } in open {
        let is_same = |lost: &&mut Conflict| {
            lost.path == conflict.path
                && lost.candidates.iter().any(|candidate| Some(&candidate.value) == shown.as_ref())
        };
        losers.iter_mut().find(is_same).into_iter().for_each(|lost| lost.candidates.clone_from(&conflict.candidates));
    }
    Ok(())
}

/// The content of a new document after its first write.
///
/// # Errors
/// The errors of a write and of a view.
#[doc(hidden)]
pub fn created_by(write: &Write, engine: &dyn Engine) -> Result<Map<String, Value>, Error> {
    let mut document = engine.empty();
    document.apply(write, &WriteContext { author: &core(0), time_ms: 0, number: None, base: None, seen: None })?;
    Ok(decided(&document.view(Chooser::Lww)?)?.unwrap_or_default())
}

/// An author in the temporary document.
fn core(actor: u8) -> Author {
    Author { origin: Origin::core().into(), incarnation: 1, actor: [actor; 16] }
}

/// The content of a merged view; `None` if the document is deleted.
///
/// # Errors
/// [`Error::Refused`] when the resolver has not decided, since the built-in order would lose the work of one side.
pub fn decided(merged: &Viewed) -> Result<Option<Map<String, Value>>, Error> {
    match &merged.fallback {
        Some(reason) => Err(refused(&format!("others have written too, and the resolver cannot decide ({reason})"))),
        None => Ok(merged.view.as_ref().map(View::object).transpose()?),
    }
}

pub(super) fn refused(reason: &str) -> Error {
    Error::Refused { reason: format!("{reason}: read the document, and repeat the edit if it is still wanted") }
}
