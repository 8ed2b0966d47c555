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

use std::collections::BTreeMap;
use std::sync::Arc;

use automerge::marks::UpdateSpansConfig;
use automerge::transaction::{CommitOptions, Transactable, Transaction};
use automerge::{Automerge, AutomergeError, ChangeHash, ObjId, ObjType, Prop, ROOT, ReadDoc, Value as Found};
use serde_json::Value;

use super::ancestor::Ancestors;
use super::bytes::{Corrections, SeenHeads};
use super::choose::Detail;
use super::limits::{CARRIED_CANDIDATES_MAX, CHANGE_OPERATIONS_MAX, CONTENDED_WRITES_MAX, HISTORY_OPERATIONS_MAX};
use super::marks::ChangeMark;
use super::replay::annotate::{Edit, Extras};
use super::replay::annotation::WriteKind;
use super::replay::three_way::before_decision;
use super::walk::{ConflictSite, Order, Reader};
use super::write::{ConflictEnd, Task, put_anew};
use super::{CHANGE_OVERHEAD_BYTES, JsonDocument, REPLICA_ACTOR_BYTES, marks, table};
use crate::document;
use crate::engine::{Author, Delta, Error, MergeDocument as _, WriteContext};
use crate::ids::Writer;
use crate::limits::{DOCUMENT_DEPTH_MAX, HISTORY_BYTES_MIN, HISTORY_GROWTH};
use crate::policy::Chooser;

/// One value of an open conflict.
struct OpenValue<'a> {
    /// The index of the conflict.
    site: usize,
    value: (Found<'a>, ObjId),
    /// The id of the operation that wrote the value: its counter and its actor.
    operation: (u64, Vec<u8>),
    author: Author,
    time_ms: i64,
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
            let heads = self.settings.genesis.into_iter().collect();
            let created = next.delta(&SeenHeads { heads, ..SeenHeads::default() }.encode())?;
            return Ok(Some((next, created)));
        }
        Ok(None)
    }

    /// The size of the history, in bytes before compression. Each change takes some bytes of its own where it is stored.
    fn history_bytes(&mut self) -> usize {
        let changes = usize::try_from(self.document.stats().num_changes).unwrap_or(usize::MAX);
        self.extent().bytes.max(changes.saturating_mul(CHANGE_OVERHEAD_BYTES))
    }

    /// The rewritten document, with the decisions of the resolver.
    pub(super) fn carried_over(&self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Self>, Error> {
        let decision = self.decide(None, chooser, Detail::View)?;
        let differs = |at: usize| decision.places[at].conflict.candidates != decision.walked.places[at].candidates;
        if decision.fallback.is_some() {
            // A working resolver must still find all writes.
            let is_lossy = decision.needs_history || (0..decision.places.len()).any(differs);
            return if is_lossy { Ok(None) } else { self.rewritten(context, chooser) };
        }
        let (Some(view), Some(mut next)) = (&decision.view, self.rewritten(context, chooser)?) else { return Ok(None) };
        if let Chooser::Document(..) = chooser {
            // The carried candidates are single fields, and no versions of the document that a resolver could merge.
            let (content, view) = (next.present(None), view.object()?);
            let edit = Edit { content: content.into(), seen: view.clone().into(), wanted: view.clone().into() };
            let content =
                before_decision(edit.content.clone(), &edit.seen, &next.reader(None).walk(Order::Lww)?.places);
            let is_needed = next.graph_for(chooser).is_some();
            let annotation = is_needed.then(|| edit.annotation(WriteKind::Edit, false));
            let extras = Extras { annotation, is_needed, ..Extras::default() };
            next.commit_with(&Task::replacing(&content, &view, &self.settings.text), &extras, 0, None, context)?;
            return Ok(Some(next));
        }
        if next.view(chooser)? == decision.viewed() {
            return Ok(Some(next));
        }
        let is_replayed = |at: &usize| decision.places[*at].by_plugin || differs(*at);
        let places: Vec<_> = (0..decision.places.len()).filter(is_replayed).collect();
        let mut settled = self.clone();
        settled.accept(&decision, &places, context.author, chooser)?;
        settled.rewritten(context, chooser)
    }

    pub(super) fn rewritten(&self, context: &WriteContext<'_>, chooser: Chooser<'_>) -> Result<Option<Self>, Error> {
        let source = Source { reader: self.reader(None), order: chooser.into() };
        let mut sites = source.reader.walk(source.order)?.places;
        let are_too_many = |sites: &[ConflictSite]| {
            sites.iter().map(|site| site.candidates.len()).sum::<usize>() > CARRIED_CANDIDATES_MAX
        };
        if are_too_many(&sites) {
            // Nobody sees a conflict between equal values, so nobody would settle it.
            sites.retain(|site| !site.agrees());
        }
        if are_too_many(&sites) {
            return Ok(None);
        }
        let mut next = self.unwritten()?;
        if next.change(None, context, |target| source.copy(&ROOT, target, &ROOT))?.is_none() {
            return Ok(None);
        }
        if sites.is_empty() {
            return Ok(Some(next));
        }
        let (Some(open), Some(ends)) = (self.open_values(&sites), next.ancestors(source.reader, &sites)) else {
            return Ok(None);
        };
        let task = Task::ending(&ends, &self.settings.text);
        let Some(start) = next.change(None, context, |target| task.write(target))? else { return Ok(None) };
        let mut last = BTreeMap::new();
        for OpenValue { site, value: (value, id), operation: (_, actor), author, time_ms } in open {
            let ConflictEnd { container, property, .. } = &ends[site];
            let write = |target: &mut Transaction<'_>| match value {
                Found::Scalar(scalar) => put_anew(target, container, property, scalar.into_owned()),
                Found::Object(kind) => {
                    let made = target.put_object(container, property.clone(), kind)?;
                    source.copy(&id, target, &made)
                }
            };
            let context = WriteContext { author: &author, time_ms, number: None, base: None, seen: None };
            // Each change of an actor builds on the one before it.
            let head = last.get(&actor).copied().unwrap_or(start);
            let Some(hash) = next.change(Some(&[head]), &context, write)? else { return Ok(None) };
            last.insert(actor, hash);
        }
        next.join(context.author, context.time_ms);
        Ok(Some(next))
    }

    /// Makes one change, even an empty one, and returns its hash. `None` if it would be too long.
    fn change(
        &mut self,
        heads: Option<&[ChangeHash]>,
        context: &WriteContext<'_>,
        write: impl FnOnce(&mut Transaction<'_>) -> Result<(), AutomergeError>,
    ) -> Result<Option<ChangeHash>, Error> {
        let actor = self.actor(context, heads);
        let message = ChangeMark::None.message(context.author.origin.as_str());
        let options = || CommitOptions::default().with_message(message.clone()).with_time(context.time_ms);
        let mut transaction = self.transaction(&actor, heads);
        write(&mut transaction).map_err(|error| Error::Malformed { what: "a document", reason: error.to_string() })?;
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

    /// For each conflict of `source`, the same field or item in this copy, with the ancestor of the conflict. An item
    /// without an ancestor gets null, since it must keep its place in the list.
    fn ancestors(&self, source: Reader<'_>, sites: &[ConflictSite]) -> Option<Vec<ConflictEnd>> {
        let mut ancestors = Ancestors::new(source);
        let end = |site: &ConflictSite| {
            let path = document::steps(&site.path);
            let container = self.container(path.split_last()?.1)?;
            let value = ancestors.of(site).or(matches!(site.property, Prop::Seq(_)).then_some(Value::Null));
            Some(ConflictEnd { container, property: site.property.clone(), path, value })
        };
        sites.iter().map(end).collect()
    }

    /// All values of the open conflicts, in the order in which they were written. `None` if not all are known.
    fn open_values(&self, sites: &[ConflictSite]) -> Option<Vec<OpenValue<'_>>> {
        let mut open = Vec::new();
        for (index, site) in sites.iter().enumerate() {
            let found = self.reader(None).all(&site.container, &site.property);
            if found.len() != site.candidates.len() {
                return None;
            }
            for ((value, candidate), hash) in found.into_iter().zip(&site.candidates).zip(&site.changes) {
                let ObjId::Id(counter, actor, _) = &value.1 else { return None };
                let (counter, actor) = (*counter, actor.to_bytes().to_vec());
                let change = self.document.get_change_meta_by_hash(hash)?;
                // The name of an Automerge client is its actor. The new change has the actor of a replica, and this name.
                let origin = match REPLICA_ACTOR_BYTES.contains(&actor.len()) {
                    true => marks::author(change.message.as_deref()?),
                    false => &candidate.origin,
                };
                let author = Author { origin: Writer::new(origin).ok()?, incarnation: 0, actor: *actor.first_chunk()? };
                open.push(OpenValue {
                    site: index,
                    value,
                    operation: (counter, actor),
                    author,
                    time_ms: candidate.time,
                });
            }
        }
        open.sort_by(|one, other| one.operation.cmp(&other.operation));
        Some(open)
    }

    /// A document of the same collection that nobody has written to.
    pub(super) fn unwritten(&self) -> Result<Self, Error> {
        let mut document = Automerge::new_with_encoding(table::TEXT_ENCODING);
        let template = self.settings.genesis.and_then(|genesis| self.document.get_change_by_hash(&genesis));
        let applied = document.apply_changes(template);
        applied.map_err(|error| Error::Malformed { what: "a template", reason: error.to_string() })?;
        Ok(Self::new(self.settings.clone(), Arc::new(document), false, Corrections::new(), 0))
    }

    /// The map or list at a path.
    fn container(&self, path: &[String]) -> Option<ObjId> {
        path.iter().try_fold(ROOT, |container, step| {
            let found = match self.document.object_type(&container).ok()?.is_sequence() {
                true => self.document.get(&container, step.parse::<usize>().ok()?),
                false => self.document.get(&container, step.as_str()),
            };
            found.ok()?.map(|(_, id)| id)
        })
    }
}

/// The document in the old epoch.
#[derive(Clone, Copy)]
struct Source<'a> {
    reader: Reader<'a>,
    /// Picks one value of each conflict.
    order: Order,
}

impl Source<'_> {
    /// Copies everything in an object into an object of the new epoch. Objects of the template stay, because other replicas
    /// may write into them without knowing the document.
    fn copy(self, from: &ObjId, target: &mut Transaction<'_>, into: &ObjId) -> Result<(), AutomergeError> {
        let source = self.reader.document;
        let kind = source.object_type(from)?;
        if kind == ObjType::Text {
            // The view does not show what is inside a block of a Text, so nothing has limited its depth. Automerge copies
            // blocks recursively, which could overflow the stack.
            if nests_deeper(source, from, DOCUMENT_DEPTH_MAX) {
                return target.update_text(into, source.text(from)?);
            }
            return target.update_spans(into, UpdateSpansConfig::default(), source.spans(from)?);
        }
        let is_list = kind == ObjType::List;
        let properties: Vec<Prop> = match is_list {
            true => (0..source.length(from)).map(Prop::Seq).collect(),
            false => source.keys(from).map(Prop::Map).collect(),
        };
        // The template may have fields that were removed since.
        if is_list {
            (0..target.length(into)).rev().try_for_each(|at| target.delete(into, at))?;
        } else {
            let removed: Vec<_> = target.keys(into).filter(|name| !has(source, from, name)).collect();
            removed.into_iter().try_for_each(|name| target.delete(into, name))?;
        }
        for property in properties {
            let Some((value, inner)) = self.reader.picked(from, &property, self.order) else { continue };
            match (value, property) {
                (Found::Scalar(scalar), Prop::Seq(at)) => target.insert(into, at, scalar.into_owned())?,
                (Found::Scalar(scalar), name) => target.put(into, name, scalar.into_owned())?,
                (Found::Object(kind), property) => {
                    let present = if is_list { None } else { target.get(into, property.clone())? };
                    let made = match (present, property) {
                        (Some((Found::Object(known), id)), _) if known == kind => id,
                        (_, Prop::Seq(at)) => target.insert_object(into, at, kind)?,
                        (_, name) => target.put_object(into, name, kind)?,
                    };
                    self.copy(&inner, target, &made)?;
                }
            }
        }
        Ok(())
    }
}

/// Whether an object contains more than this many levels of other objects.
fn nests_deeper(document: &Automerge, object: &ObjId, levels: usize) -> bool {
    let mut inner = document.values(object).filter(|(value, _)| value.is_object());
    inner.any(|(_, id)| levels == 0 || nests_deeper(document, &id, levels - 1))
}

fn has(document: &Automerge, object: &ObjId, name: &str) -> bool {
    document.get(object, name).is_ok_and(|found| found.is_some())
}
