//! Gives a document a new epoch: the same content, with a short history. Automerge keeps every change for ever, so a
//! document that is written for years would otherwise reach the limit of its history.
//!
//! The new history has one change with the content, as Automerge has it: counters, times and formatting stay. If there are
//! open conflicts, a second change writes their ancestors, and each of their values gets a change of its own. So they stay
//! open, and their candidates keep their types, their writers, their times and their order.
//!
//! A replay of several steps needs more than one ancestor, so its result is settled first.
//!
//! A new epoch does not wait for a person to settle conflicts, or one forgotten conflict would fill the history.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::transaction::{CommitOptions, Transactable};
use automerge::{Automerge, AutomergeError, ChangeHash, ObjId, ObjType, ROOT, ReadDoc, Value as Found};
use serde_json::Value;

use super::actor::ActorKind;
use super::bytes::{Corrections, SeenHeads};
use super::choose::{Decision, Detail, ancestor};
use super::limits::{
    CANDIDATES_MAX, CARRIED_CANDIDATES_MAX, CHANGE_OPERATIONS_MAX, CONTENDED_WRITES_MAX, HISTORY_OPERATIONS_MAX,
};
use super::marks::ChangeMark;
use super::original::{Copier, Original, Parts, Source};
use super::provenance::{Loser, Provenance};
use super::questions::QuestionRecord;
use super::repair::Repaired;
use super::replay::annotate::{Edit, Extras};
use super::replay::annotation::{Annotation, WriteKind};
use super::replay::three_way::before_decision;
use super::sites::ConflictSite;
use super::times::RecordedTimes;
use super::tree::Merger;
use super::write::{Action, Draft, Guide, PathWrite, Task};
use super::{CHANGE_OVERHEAD_BYTES, JsonDocument, marks, table};
use crate::document;
use crate::engine::{Author, Delta, Error, MergeDocument as _, WriteContext};
use crate::ids::Writer;
use crate::limits::{HISTORY_BYTES_MIN, HISTORY_GROWTH};
use crate::policy::Chooser;

/// One value of an open conflict.
struct OpenValue<'a> {
    site: &'a ConflictSite,
    value: Original,
    operation: &'a ObjId,
    author: Author,
    time_ms: i64,
}

/// What the first change of an epoch keeps beside the content.
struct EpochStart {
    /// The time of a re-creation, by which an edge can tell whether its unsent edits belong to the deleted document.
    recreated_ms: Option<i64>,
    /// See [`JsonDocument::is_restored`].
    is_restored: bool,
    times: RecordedTimes,
}

impl JsonDocument {
    /// Whether the history is so much longer than the content that a new epoch is worth its cost. `content` is the length
    /// of the document as JSON, `least` the size of a history that is never too long, both in bytes.
    pub fn is_overgrown(&mut self, content: usize, least: usize) -> bool {
        let bytes = self.history_bytes();
        let is_contended = self.graph.last().is_some_and(|graph| graph.contended_writes() > CONTENDED_WRITES_MAX);
        let least = if is_contended { 0 } else { least };
        // Each character of a Text is an operation, so a long text reaches that limit first.
        let is_long = bytes > least.saturating_add(HISTORY_GROWTH * content)
            || self.extent().operations > HISTORY_OPERATIONS_MAX / 2;
        is_long && bytes > self.renewed_from && self.exists()
    }

    /// Like [`Self::is_overgrown`], for a new epoch that should wait as long as it can.
    pub fn is_far_overgrown(&mut self, content: usize, least: usize) -> bool {
        let is_long = self.history_bytes() > HISTORY_GROWTH.saturating_mul(least.saturating_add(content))
            || self.extent().operations > HISTORY_OPERATIONS_MAX / 2;
        is_long && self.is_overgrown(content, least)
    }

    /// Whether a change that an `earlier` copy lacks has removed or replaced a value, other than one of the template.
    #[doc(hidden)]
    #[must_use]
    pub fn has_removals_since(&self, earlier: &Self) -> bool {
        let removes = |operation: &automerge::legacy::Op| {
            let is_hidden = matches!(&operation.key, automerge::legacy::Key::Map(name) if name.starts_with(document::RESERVED_PREFIX));
            !is_hidden && operation.pred.iter().any(|replaced| ActorKind::of(replaced.actor()) != ActorKind::Genesis)
        };
        let changes = self.document.get_changes(&earlier.document.get_heads());
        changes.iter().any(|change| change.decode().operations.iter().any(removes))
    }

    /// Whether an Automerge client has written in this epoch.
    #[doc(hidden)]
    #[must_use]
    pub fn has_client_changes(&self) -> bool {
        self.document.get_changes_meta(&[]).iter().any(|change| ActorKind::of(&change.actor) == ActorKind::Client)
    }

    /// The document in a new epoch, and the delta that creates it there. `None` if its history would not be much shorter,
    /// or if its conflicts have too many candidates.
    ///
    /// # Errors
    /// [`Error::Document`] when the document is too large or too deep.
    pub fn renewed(
        &mut self,
        context: &WriteContext<'_>,
        chooser: Chooser<'_>,
    ) -> Result<Option<(Self, Delta)>, Error> {
        let bytes = self.history_bytes();
        // If this attempt is in vain, the next one is made when there is more history.
        self.renewed_from = bytes + bytes.min(HISTORY_BYTES_MIN);
        if let Some(mut next) = self.carried_over(context, chooser)?
            && next.history_bytes() < bytes / 2
            && next.extent().check().is_ok()
        {
            let created = next.creation()?;
            return Ok(Some((next, created)));
        }
        Ok(None)
    }

    /// The delta that creates this document, with its whole history.
    ///
    /// # Errors
    /// The same as [`MergeDocument::delta`](crate::engine::MergeDocument::delta).
    pub fn creation(&self) -> Result<Delta, Error> {
        let heads = self.settings.genesis.into_iter().collect();
        self.delta(&SeenHeads { heads, ..SeenHeads::default() }.encode())
    }

    /// The size of the history, in bytes before compression. Each change takes some bytes of its own where it is stored.
    pub fn history_bytes(&mut self) -> usize {
        let changes = usize::try_from(self.document.stats().num_changes).unwrap_or(usize::MAX);
        self.extent().bytes.max(changes.saturating_mul(CHANGE_OVERHEAD_BYTES))
    }

    /// The rewritten document, with the decisions and the open questions of the resolver.
    pub(super) fn carried_over(&self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Self>, Error> {
        let decision = self.decide(None, chooser, Detail::View)?;
        let mut record = self.epoch_record(&decision, chooser);
        let differs = |at: usize| decision.places[at].conflict.candidates != decision.walked.places[at].candidates;
        if decision.fallback.is_some() {
            // A working resolver must still find all writes.
            let is_lossy = decision.needs_history || (0..decision.places.len()).any(differs);
            return if is_lossy { Ok(None) } else { with_record(self.rewritten(context, chooser)?, record, context) };
        }
        let (Some(view), Some(mut next)) = (&decision.view, self.rewritten(context, chooser)?) else { return Ok(None) };
        if let Chooser::Document(..) = chooser {
            // The carried candidates are single fields, and no versions of the document that a resolver could merge.
            let (content, view) = (next.present(None), view.object()?);
            let edit = Edit { content: content.into(), seen: view.clone().into(), wanted: view.clone().into() };
            let content = before_decision(edit.content.clone(), &edit.seen, &next.walk(None, chooser.into())?.places);
            let is_needed = record != Annotation::default() || next.graph_for(chooser.into()).is_some();
            let (deciders, questions) = (record.deciders, Some(record.questions.unwrap_or_default()));
            let annotation =
                is_needed.then(|| Annotation { deciders, questions, ..edit.annotation(WriteKind::Edit, false) });
            next.write_repaired(None, context, chooser.into(), ActorKind::Put, |next, Repaired { guide, .. }| {
                let extras = Extras { guide, annotation, is_needed, ..Extras::default() };
                next.commit_with(&Task::replacing(&content, &view, &self.settings.text), &extras, 0, None, context)
            })?;
            return Ok(Some(next));
        }
        if next.view(chooser)? == decision.viewed() {
            return with_record(Some(next), record, context);
        }
        let is_replayed = |at: &usize| decision.places[*at].by_plugin || differs(*at);
        let places: Vec<_> = (0..decision.places.len()).filter(is_replayed).collect();
        let mut settled = self.clone();
        settled.accept(&decision, &places, context.author, chooser)?;
        record.deciders.add(chooser.version());
        with_record(settled.rewritten(context, chooser)?, record, context)
    }

    /// What a new epoch must remember of the resolver's work in this one.
    pub(super) fn epoch_record(&self, decision: &Decision, chooser: Chooser<'_>) -> Annotation {
        let mut deciders = self.lasting_deciders(chooser, true);
        deciders.add(chooser.version().filter(|_| decision.is_replayed));
        let carried = decision.questions.joined();
        let questions = (!carried.is_empty()).then(|| QuestionRecord { carried, ..QuestionRecord::default() });
        Annotation { deciders, questions, ..Annotation::default() }
    }

    pub(super) fn rewritten(&self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Self>, Error> {
        self.read(None, chooser.into(), |walked, merger| {
            let mut next = self.unwritten()?;
            let start = EpochStart {
                recreated_ms: self.recreated_ms(),
                is_restored: self.is_restored(),
                times: self.last_writes(chooser).record(),
            };
            let is_complete = match merger {
                Some(merger) => next.copy_tree(merger, &walked.places, &start, context)?,
                None => {
                    let content =
                        Source { document: &*self.document, shown: &BTreeSet::new() }.parts(&ROOT, ObjType::Map, 0);
                    next.first_change(&start, context, |draft| copy(&mut draft.copier(), &ROOT, &content))?.is_some()
                }
            };
            Ok(is_complete.then_some(next))
        })
    }

    /// Returns `false` if not all of it can be copied.
    fn copy_tree(
        &mut self,
        merger: &Merger<'_>,
        sites: &[ConflictSite],
        start: &EpochStart,
        context: &WriteContext<'_>,
    ) -> Result<bool, Error> {
        let mut contested: Vec<_> = sites.iter().filter(|site| site.candidates.len() > 1).collect();
        let are_too_many = |sites: &[&ConflictSite]| {
            sites.iter().map(|site| site.candidates.len()).sum::<usize>() > CARRIED_CANDIDATES_MAX
        };
        if are_too_many(&contested) {
            // Nobody sees a conflict between equal values, so nobody would settle it.
            contested.retain(|site| !site.agrees());
        }
        if are_too_many(&contested) || contested.iter().any(|site| site.candidates.len() >= CANDIDATES_MAX) {
            return Ok(false);
        }
        let (mut lines, mut losers) = (Vec::new(), Vec::new());
        for site in sites {
            let listed = |loser| PathWrite { path: document::steps(&site.path), action: Action::List(loser) };
            match site.text() {
                Some(text) => lines.extend(text.losers.iter().cloned().map(listed)),
                None => losers.extend(site.losers.iter().cloned().map(Loser::whole).map(listed)),
            }
        }
        let (content, settings) = (merger.parts(&*merger.document()?), self.settings.clone());
        let first = self.first_change(start, context, |draft| {
            copy(&mut draft.copier(), &ROOT, &content)?;
            draft.write(&Task::at_paths(&lines, &settings.text))
        })?;
        if first.is_none() || !(contested.is_empty() || self.copy_conflicts(merger, &contested, context)?) {
            return Ok(false);
        }
        let lives = merger.former_lives()?;
        if lines.len() + losers.len() + lives.len() > 0 {
            self.commit_former_lives(lives, &losers, context)?;
        }
        Ok(true)
    }

    fn copy_conflicts(
        &mut self,
        merger: &Merger<'_>,
        sites: &[&ConflictSite],
        context: &WriteContext<'_>,
    ) -> Result<bool, Error> {
        // An item without an ancestor gets null, since it must keep its place in the list.
        let before = |site: &&ConflictSite| {
            let is_item = !merger.graph.registers[site.cell.register].positions.is_empty();
            let value = ancestor(merger, site).or(is_item.then_some(Value::Null));
            PathWrite { path: document::steps(&site.path), action: value.into() }
        };
        let (ancestors, settings): (Vec<_>, _) = (sites.iter().map(before).collect(), self.settings.clone());
        let start = self.change(None, ChangeMark::None, context, |draft| {
            draft.write(&Task::at_paths(&ancestors, &settings.text))
        })?;
        let (Some(start), Some(open)) = (start, open_values(merger, sites)) else { return Ok(false) };
        let (mut last, mut written) = (BTreeMap::new(), BTreeMap::<_, usize>::new());
        for OpenValue { site, value, author, time_ms, .. } in open {
            let write = |draft: &mut Draft<'_, '_>| {
                let (container, property) = draft.locate(&document::steps(&site.path)).ok_or(AutomergeError::Fail)?;
                if let Original::Object(..) = value {
                    // An object that replaces another one never merges with the other candidates.
                    draft.transaction.put_object(&container, property.clone(), ObjType::Map)?;
                }
                draft.copier().put(&container, property, &value)
            };
            let context = WriteContext { author: &author, time_ms, number: None, base: None, seen: None };
            // The changes of an author form one branch, or several if it has several candidates in one conflict.
            let branch = *written.entry((author.actor, &site.path)).and_modify(|count| *count += 1).or_default();
            let head = last.entry((author.actor, branch)).or_insert(start);
            let Some(hash) = self.change(Some(&[*head]), ChangeMark::None, &context, write)? else { return Ok(false) };
            *head = hash;
        }
        self.join(context.author, context.time_ms);
        Ok(true)
    }

    fn first_change(
        &mut self,
        start: &EpochStart,
        context: &WriteContext<'_>,
        write: impl FnOnce(&mut Draft<'_, '_>) -> Result<(), AutomergeError>,
    ) -> Result<Option<ChangeHash>, Error> {
        let write = |draft: &mut Draft<'_, '_>| write(draft).and_then(|()| start.times.write(draft.transaction));
        let restorer = start.is_restored.then(|| context.author.clone().restoring());
        let author = restorer.as_ref().unwrap_or(context.author);
        let time_ms = start.recreated_ms.unwrap_or(context.time_ms);
        let mark = if start.recreated_ms.is_some() { ChangeMark::Begins } else { ChangeMark::None };
        self.change(None, mark, &WriteContext { author, time_ms, ..*context }, write)
    }

    /// Makes one change, even an empty one, and returns its hash. `None` if it would be too long.
    pub(super) fn change(
        &mut self,
        heads: Option<&[ChangeHash]>,
        mark: ChangeMark,
        context: &WriteContext<'_>,
        write: impl FnOnce(&mut Draft<'_, '_>) -> Result<(), AutomergeError>,
    ) -> Result<Option<ChangeHash>, Error> {
        let actor = self.actor(context, heads, ActorKind::Put);
        let message = mark.message(context.author.origin.as_str());
        let options = || CommitOptions::default().with_message(message.clone()).with_time(context.time_ms);
        let malformed = |error: AutomergeError| Error::Malformed { what: "a document", reason: error.to_string() };
        let (mut transaction, guide) = (self.transaction(&actor, heads), Guide::default());
        let mut draft =
            Draft { transaction: &mut transaction, provenance: Provenance::default(), guide: &guide, actor: &actor };
        write(&mut draft).map_err(malformed)?;
        // The originals of the copies belong to the old epoch.
        let provenance = Provenance { losers: draft.provenance.losers, ..Provenance::default() };
        if !provenance.losers.is_empty() {
            provenance.write(&mut transaction).map_err(malformed)?;
        }
        if transaction.pending_ops() > CHANGE_OPERATIONS_MAX {
            return Ok(None);
        }
        let (made, _) = transaction.commit_with(options());
        let hash = made.unwrap_or_else(|| {
            self.document_mut().set_actor(actor);
            self.document_mut().empty_commit(options())
        });
        self.committed(hash, context.time_ms);
        Ok(Some(hash))
    }

    /// A document of the same collection that nobody has written to.
    pub(super) fn unwritten(&self) -> Result<Self, Error> {
        let mut document = Automerge::new_with_encoding(table::TEXT_ENCODING);
        let template = self.settings.genesis.and_then(|genesis| self.document.get_change_by_hash(&genesis));
        let applied = document.apply_changes(template);
        applied.map_err(|error| Error::Malformed { what: "a template", reason: error.to_string() })?;
        Ok(Self::new(self.settings.clone(), Arc::new(document), false, Corrections::new(), 0))
    }
}

pub(super) fn with_record(
    mut next: Option<JsonDocument>,
    record: Annotation,
    context: &WriteContext<'_>,
) -> Result<Option<JsonDocument>, Error> {
    if let Some(next) = next.as_mut().filter(|_| record != Annotation::default()) {
        next.commit_record(record, context)?;
    }
    Ok(next)
}

/// All values of the open conflicts, in the order in which they were written. `None` if not all writers are known.
fn open_values<'a>(merger: &Merger<'_>, sites: &[&'a ConflictSite]) -> Option<Vec<OpenValue<'a>>> {
    let mut open = Vec::new();
    for &site in sites {
        for ((entry, candidate), operation) in site.cell.entries.iter().zip(&site.candidates).zip(&site.operations) {
            let change = merger.reader.document.get_change_meta_by_hash(&merger.graph.changes[entry.author].hash)?;
            let actor = change.actor.to_bytes();
            // The name of an Automerge client is its actor. The new change has the actor of a replica, and this name.
            let origin = match ActorKind::of(&change.actor).is_replica() {
                true => marks::author(change.message.as_deref()?),
                false => &candidate.origin,
            };
            let author = Author { origin: Writer::new(origin).ok()?, incarnation: 0, actor: *actor.first_chunk()? };
            open.push(OpenValue {
                site,
                value: merger.original(&entry.content),
                operation,
                author,
                time_ms: candidate.time,
            });
        }
    }
    open.sort_by_key(|value| value.operation);
    Some(open)
}

/// Gives an object of the template its content. These objects stay, because other replicas may write into them without
/// knowing the document.
fn copy(copier: &mut Copier<'_, '_>, into: &ObjId, content: &Parts) -> Result<(), AutomergeError> {
    let Parts::Fields(fields) = content else {
        (0..copier.transaction.length(into)).rev().try_for_each(|at| copier.transaction.delete(into, at))?;
        return copier.fill(into, content);
    };
    let mut removed: BTreeSet<_> = copier.transaction.keys(into).collect();
    for (name, value) in fields {
        removed.remove(name);
        match (copier.transaction.get(into, name)?, value) {
            (Some((Found::Object(kind), inner)), Original::Object(_, parts)) if kind == parts.kind() => {
                copy(copier, &inner, parts)?
            }
            (_, Original::Scalar(scalar)) => copier.transaction.put(into, name, scalar.clone())?,
            _ => copier.put(into, name.into(), value)?,
        }
    }
    removed.into_iter().try_for_each(|name| copier.transaction.delete(into, name))
}
