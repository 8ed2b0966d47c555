//! Ends conflicts: writes one value over all candidates. Under a resolver, and for the core under `lww`, a settlement
//! that accepts the shown value is no edit (replay/mod.rs).

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;

use super::actor::ActorKind;
use super::bytes::Changes;
use super::choose::{Decision, Detail};
use super::limits::BLIND_STEPS_MAX;
use super::marks::ChangeMark;
use super::provenance::{Ends, Loser, Provenance};
use super::repair::Repaired;
use super::replay::annotate::{Edit, Extras};
use super::replay::annotation::{Annotation, FieldBase, WriteKind};
use super::replay::three_way::{before_decision, same, set};
use super::tree::Rules;
use super::write::{Action, Guide, PathWrite, Task};
use super::{JsonDocument, local};
use crate::document::{self, View};
use crate::engine::{
    AssessedView, Author, Basis, Delta, Error, MergeDocument as _, Open, Settled, Settlement, Settling, Write,
    WriteContext,
};
use crate::limits::CONFLICTS_MAX;
use crate::policy::{Choice, Chooser};

/// What a settlement writes.
#[derive(Default)]
struct Ending {
    /// The new values of places, by their indexes in the [`Decision`].
    places: BTreeMap<usize, Option<Value>>,
    /// A document that a person has chosen instead of the shown one.
    whole: Option<Value>,
    notes: BTreeMap<String, Value>,
    is_automatic: bool,
    /// Whether it ends the conflict with former lives of the document.
    ends_former: bool,
    /// The values for the resolver's questions, by their paths.
    answers: BTreeMap<String, Option<Value>>,
}

impl JsonDocument {
    /// Makes the settlement of a person.
    pub(super) fn settle(
        &mut self,
        settlement: &Settlement,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let decision = self.decide_now(basis.chooser.unwrap_or(Chooser::Lww), Detail::View)?;
        let asked = decision.questions.paths();
        let answers: Vec<_> =
            settlement.conflicts.keys().filter(|path| asked.contains(path.as_str())).cloned().collect();
        let basis = Basis { answers: &answers, settlement: Some(settlement), ..basis };
        let shown = decision.view.as_ref().map(View::object).transpose()?.map(Value::Object);
        let has_whole = decision.whole.is_some() || !decision.lives.is_empty() || asked.contains("");
        let mut ending = Ending { notes: settlement.notes.clone(), ..Ending::default() };
        for (pointer, settled) in &settlement.conflicts {
            let value = match settled {
                Settled::Value(value) => Some(value.clone()),
                Settled::Removed => None,
            };
            match decision.places.iter().position(|place| place.conflict.path == *pointer) {
                _ if pointer.is_empty() && has_whole => {
                    let basis = Basis { is_decided: true, ..basis };
                    match value.filter(|value| !value.is_null()) {
                        None => return self.write(&Write::Delete, context, basis),
                        Some(chosen) if shown.is_none() => {
                            return self.create(&document::check(chosen)?, None, context, basis, ActorKind::Put);
                        }
                        chosen => ending.whole = chosen.filter(|chosen| !same(Some(chosen), shown.as_ref())),
                    }
                    ending.ends_former = !decision.lives.is_empty();
                }
                _ if answers.contains(pointer) => drop(ending.answers.insert(pointer.clone(), value)),
                Some(at) => drop(ending.places.insert(at, value)),
                None => return Err(Error::Refused { reason: format!("there is no open conflict at {pointer}") }),
            }
        }
        ending.end_answered_places(&decision)?;
        match ending.whole.take_if(|_| ending.ends_former) {
            // Concurrent edits of the shown document must not land in the chosen one.
            Some(chosen) => self.create(&document::check(chosen)?, None, context, basis, ActorKind::Put),
            None => self.end(&decision, ending, context, basis),
        }
    }

    /// See [`MergeDocument::conclude`](crate::engine::MergeDocument::conclude).
    pub(super) fn conclude(
        &mut self,
        author: &Author,
        chooser: Chooser<'_>,
        settling: Settling<'_>,
    ) -> Result<(AssessedView, Vec<Delta>), Error> {
        let again = self.exists() && self.is_settled_by(settling.revoked, chooser);
        let again =
            again.then(|| self.decide_under(None, (chooser, Rules { reopens: true, ..chooser.into() }), Detail::View));
        // If the resolver cannot decide either, the old settlement stays.
        let again = again.transpose()?.filter(|decision| decision.fallback.is_none());
        let (is_again, settle) = (again.is_some(), settling.is_on || again.is_some());
        let decision = again.map_or_else(|| self.decide_now(chooser, Detail::View), Ok)?;
        let Some(view) = &decision.view else {
            // Replicas without the resolver must know of the delete too.
            return Ok((
                decision.assessed(),
                self.delete_by(&decision, author, chooser).into_delta().into_iter().collect(),
            ));
        };
        let is_outdated = |at: &usize| decision.places[*at].conflict.candidates.len() < 2;
        let places = decision.open.iter().copied().chain((0..decision.places.len()).filter(is_outdated));
        let places: Vec<_> = places.filter(|at| settle || decision.places[*at].by_plugin).take(CONFLICTS_MAX).collect();
        let differs = || {
            matches!(chooser, Chooser::Document(..))
                && View::of(&decision.walked.settle(&|_| None)).is_ok_and(|content| content != *view)
        };
        let is_due = is_again
            || decision.blind > BLIND_STEPS_MAX
            || (settle && (!places.is_empty() || decision.whole.is_some() || differs()));
        if !is_due || decision.fallback.is_some() {
            return Ok((decision.assessed(), Vec::new()));
        }
        match self.accept(&decision, &places, author, chooser) {
            Ok(Some(changes)) => Ok((self.assess(chooser)?, vec![changes.encode()])),
            // If the history is full, the conflicts stay open.
            Ok(None) | Err(_) if is_again => Ok((self.assess(chooser)?, Vec::new())),
            Ok(None) | Err(_) => Ok((decision.assessed(), Vec::new())),
        }
    }

    /// Deletes a document as its resolver has decided. No later version of the resolver is asked again, so a change records the
    /// questions and the version.
    fn delete_by(&mut self, decision: &Decision, author: &Author, chooser: Chooser<'_>) -> Changes {
        let mut changes = Changes::default();
        if self.exists() && decision.is_merged_whole {
            let mut annotation =
                Annotation { questions: Some(decision.questions.clone().record()), ..Annotation::default() };
            annotation.deciders.add(chooser.version());
            let context = WriteContext { author, time_ms: 0, number: None, base: None, seen: None };
            // A document with a full history takes no change, but can still be deleted.
            changes.add(self.commit_record(annotation, &context).unwrap_or_default());
        }
        changes.add(self.delete().unwrap_or_default());
        changes
    }

    /// Settles places with the values that the view shows.
    pub(super) fn accept(
        &mut self,
        decision: &Decision,
        places: &[usize],
        author: &Author,
        chooser: Chooser<'_>,
    ) -> Result<Option<Changes>, Error> {
        // Not the present time: replicas of earlier releases take a settlement for a write, and a write that is still
        // on its way must not look older to them.
        let times = places.iter().flat_map(|at| &decision.walked.places[*at].candidates).map(|written| written.time);
        let of_heads =
            || self.document.get_heads().iter().map(|head| self.reader(None).candidate(head, Value::Null).time).max();
        let time_ms = times.max().or_else(of_heads).unwrap_or_default();
        let places = places.iter().map(|at| (*at, decision.places[*at].shown.clone())).collect();
        let ending = Ending { places, notes: decision.notes.clone(), is_automatic: true, ..Ending::default() };
        let context = WriteContext { author, time_ms, number: None, base: None, seen: None };
        self.end(decision, ending, &context, Basis::new(chooser, true))
    }

    fn end(
        &mut self,
        decision: &Decision,
        ending: Ending,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let rules = basis.chooser.unwrap_or(Chooser::Lww).into();
        self.write_repaired(None, context, rules, ActorKind::Put, |document, Repaired { guide, .. }| {
            document.commit_ending(decision, ending, guide, context, basis)
        })
    }

    fn commit_ending(
        &mut self,
        decision: &Decision,
        mut ending: Ending,
        guide: Guide,
        context: &WriteContext<'_>,
        basis: Basis<'_>,
    ) -> Result<Option<Changes>, Error> {
        let merges_documents = matches!(basis.chooser, Some(Chooser::Document(..)));
        if merges_documents {
            // Its notes are fields of the view like all others.
            ending.notes.clear();
        }
        let mut ends = ending.ends(decision);
        if !merges_documents {
            let outdated = decision.outdated_notes.iter().filter(|name| !ending.notes.contains_key(*name));
            ends.extend(outdated.map(|name| note(name, None)));
        }
        let mut length = 0;
        let chosen = ending
            .places
            .iter()
            .map(|(at, value)| (document::steps(&decision.places[*at].conflict.path), value.as_ref()));
        let chosen = chosen.chain(ending.answers.iter().map(|(path, value)| (document::steps(path), value.as_ref())));
        for (path, value) in chosen.chain(ending.notes.iter().map(|(name, note)| (vec![name.clone()], Some(note)))) {
            let Some(value) = value else { continue };
            document::check_value(value, &mut path.iter().map(Cow::from).collect())?;
            length += value.to_string().len();
        }
        let edit = ending.edit(decision)?;
        let annotation = ending.annotation(decision, &edit, basis);
        let mark = if ending.is_automatic && annotation.is_some() { ChangeMark::Settles } else { ChangeMark::None };
        let texts = ending.places.keys().filter_map(|at| decision.walked.places[*at].text());
        let settled = texts.flat_map(|text| &text.losers).map(Loser::id).collect();
        let provenance =
            Provenance { settled, ends: ending.ends_former.then_some(Ends::Former), ..Provenance::default() };
        let (is_needed, settings) = (provenance != Provenance::default(), self.settings.clone());
        let kind = if is_needed { ActorKind::Put } else { basis.writer(ActorKind::Put) };
        let extras = Extras { kind, guide, provenance, annotation, mark, is_needed, ..Extras::default() };
        let task = Task::at_paths(&ends, &settings.text);
        if !merges_documents {
            return self.commit_with(&task, &extras, length, None, context);
        }
        let ended = |at| Some(ending.places.get(&at)?.clone().map_or(Choice::Remove, Choice::Value));
        let sites = decision.walked.places.iter().enumerate();
        let open = sites.filter(|(at, _)| ending.whole.is_none() && !ending.places.contains_key(at));
        let content = before_decision(decision.walked.settle(&ended).into(), &edit.wanted, open.map(|(_, site)| site));
        let wanted = document::check(edit.wanted)?;
        let rest = Task::replacing(&content, &wanted, &settings.text);
        let extras = Extras { first: Some(task), is_needed: true, ..extras };
        self.commit_with(&rest, &extras, length + local::valid(&wanted)?, None, context)
    }
}

fn note(name: &str, value: Option<Value>) -> PathWrite {
    PathWrite { path: vec![name.to_owned()], action: value.into() }
}

impl Ending {
    fn ends(&self, decision: &Decision) -> Vec<PathWrite> {
        // Removing an item changes the indices of the items after it, so the last place comes first.
        let places = self.places.iter().rev().map(|(at, value)| {
            let site = &decision.walked.places[*at];
            // Later edits inside an object or a text must still merge.
            let action = match (value, site.cell.shown().object()) {
                (Some(wanted), _) if site.text().is_some() => {
                    Action::Edit { seen: site.content().clone(), wanted: wanted.clone() }
                }
                (Some(wanted), Some(_)) if wanted == site.content() && site.losers == site.cell.losers => Action::Keep,
                _ => value.clone().into(),
            };
            PathWrite { path: document::steps(&site.path), action }
        });
        places.chain(self.notes.iter().map(|(name, value)| note(name, Some(value.clone())))).collect()
    }

    /// Whether a place gets another value than the view shows.
    fn changes(&self, decision: &Decision, at: usize) -> bool {
        !same(self.places[&at].as_ref(), decision.places[at].shown.as_ref())
    }

    fn edit(&self, decision: &Decision) -> Result<Edit, Error> {
        let seen = Value::Object(decision.view.as_ref().map(View::object).transpose()?.unwrap_or_default());
        let mut wanted = self.whole.clone().unwrap_or_else(|| seen.clone());
        let is_changed = |at: usize| self.changes(decision, at) && !self.is_answered(&decision.places[at]);
        for (at, value) in self.places.iter().rev().filter(|(at, _)| is_changed(**at)) {
            set(&mut wanted, &document::steps(&decision.places[*at].conflict.path), value.clone());
            // The notes belong to the decision that the person overrules.
            for name in decision.notes.keys().filter(|_| decision.places[*at].by_plugin) {
                set(&mut wanted, std::slice::from_ref(name), None);
            }
        }
        for (pointer, value) in self.answers.iter().rev() {
            set(&mut wanted, &document::steps(pointer), value.clone());
            if value.is_some() && wanted.pointer(pointer).is_none() {
                let reason = format!(
                    "the document no longer has the object or list around {pointer}: answer by removing the field"
                );
                return Err(Error::Refused { reason });
            }
        }
        Ok(Edit { content: decision.walked.settle(&|_| None).into(), seen, wanted })
    }

    /// An answer also ends the conflicts at its path, inside its value and around it. They would hide the chosen value.
    fn end_answered_places(&mut self, decision: &Decision) -> Result<(), Error> {
        if self.answers.is_empty() {
            return Ok(());
        }
        let wanted = self.edit(decision)?.wanted;
        for (at, place) in decision.places.iter().enumerate() {
            if self.is_answered(place) {
                let value = self.answers.get(&place.conflict.path).cloned();
                self.places.insert(at, value.unwrap_or_else(|| wanted.pointer(&place.conflict.path).cloned()));
            }
        }
        Ok(())
    }

    fn is_answered(&self, place: &Open) -> bool {
        let is_within = |inner: &str, outer: &str| {
            inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.answers.keys().any(|path| is_within(path, &place.conflict.path) || is_within(&place.conflict.path, path))
    }

    fn annotation(&self, decision: &Decision, edit: &Edit, basis: Basis<'_>) -> Option<Annotation> {
        let kind = match basis.chooser {
            Some(Chooser::Lww) if self.is_automatic => {
                return Some(Annotation { kind: WriteKind::Settlement, ..Annotation::default() });
            }
            Some(Chooser::Lww | Chooser::Json) => return None,
            None => WriteKind::Blind,
            // An edit would have seen all writes, and so end the fallback while its other conflicts are open.
            Some(Chooser::Document(..)) if decision.fallback.is_some() && self.leaves_open(decision) => {
                WriteKind::Blind
            }
            // The person decides in place of the resolver.
            Some(_) if decision.fallback.is_some() || self.whole.is_some() || !basis.answers.is_empty() => {
                WriteKind::Edit
            }
            Some(_) => WriteKind::Settlement,
        };
        let edits = self.places.keys().filter(|at| kind != WriteKind::Settlement || self.changes(decision, **at));
        let base = |at: &usize| {
            let site = &decision.walked.places[*at];
            FieldBase::new(&site.operations[site.cell.winner], decision.places[*at].shown.clone())
        };
        let (fields, notes) = (edits.filter_map(base).collect(), self.notes.keys().cloned().collect());
        let mut annotation = Annotation { fields, notes, ..edit.annotation(kind, false) };
        let is_decided = |at: &usize| decision.places[*at].by_plugin;
        annotation.deciders.add(
            basis
                .decider()
                .filter(|_| self.is_automatic || decision.is_merged_whole || self.places.keys().any(is_decided)),
        );
        if let Some(Chooser::Document(..)) = basis.chooser {
            annotation.questions = Some(decision.questions.clone().record_answers(basis));
        }
        Some(annotation)
    }

    fn leaves_open(&self, decision: &Decision) -> bool {
        self.whole.is_none() && decision.open.iter().any(|at| !self.places.contains_key(at))
    }
}
