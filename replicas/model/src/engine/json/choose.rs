//! Computes what readers see of a document: decides its conflicts by a built-in order or with a resolver. If the
//! resolver fails, the built-in order decides instead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use automerge::ChangeHash;
use serde_json::{Map, Value};

use super::JsonDocument;
use super::graph::Graph;
use super::graph::registers::DOCUMENT;
use super::limits::ANCESTORS_OF_MAX;
use super::questions::Questions;
use super::replay::fields::{Field, History, Replayed, ask};
use super::replay::three_way::{into_fields, same};
use super::replay::whole::Whole;
use super::replay::{Fallback, Undecided};
use super::sites::{ConflictSite, Walked};
use super::tree::{Merger, Rules};
use crate::document::{self, View};
use crate::engine::{AssessedConflicts, AssessedView, Error, Open, OpenConflicts, Viewed};
use crate::ids::PluginDigest;
use crate::limits::CONFLICTS_MAX;
use crate::policy::{Candidate, Choice, Chooser, Conflict, ConflictSet, Resolver};

/// What a caller needs of a [`Decision`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    View,
    /// Also the ancestors of conflicts, and the candidates for the whole document.
    Conflicts,
}

/// A document that was read, with the decisions about its conflicts.
#[derive(Default)]
pub(super) struct Decision {
    pub(super) walked: Walked,
    /// One entry for each of [`Walked::places`]. A place with fewer than two candidates is no conflict, but Automerge
    /// has an outdated settlement there.
    pub(super) places: Vec<Open>,
    /// The indexes of the places that readers see as open conflicts.
    pub(super) open: Vec<usize>,
    /// The conflict of the whole document, if the conflicts of fields do not explain the view.
    pub(super) whole: Option<Open>,
    /// The shown document and its former lives; empty if it has none.
    pub(super) lives: Vec<Candidate>,
    pub(super) notes: BTreeMap<String, Value>,
    /// Notes that outdated settlements have written. The view leaves them out.
    pub(super) outdated_notes: BTreeSet<String>,
    /// `None` if the document is deleted.
    pub(super) view: Option<View>,
    pub(super) fallback: Option<Fallback>,
    /// The number of blind writes or computed bases in the replay. A settlement saves later views this work.
    pub(super) blind: usize,
    /// Whether the resolver needs more than the candidates and one ancestor of each conflict.
    pub(super) needs_history: bool,
    /// Whether a document resolver has decided all places.
    pub(super) is_merged_whole: bool,
    /// Whether it was called for that.
    pub(super) is_replayed: bool,
    pub(super) questions: Questions,
}

impl JsonDocument {
    /// The index of the history, if a view needs it.
    pub(super) fn graph_for(&self, rules: Rules<'_>) -> Option<Arc<Graph>> {
        if self.needs_tree() {
            return Some(self.graph.of(&self.document));
        }
        rules.has_resolver.then(|| self.graph.for_replay(&self.document))?
    }

    pub(super) fn needs_tree(&self) -> bool {
        self.shape.needs_tree || !self.overruled.is_empty()
    }

    pub(super) fn merger<'a>(
        &'a self,
        heads: Option<&'a [ChangeHash]>,
        graph: &'a Graph,
        rules: Rules<'a>,
    ) -> Merger<'a> {
        let is_current = heads.is_none_or(|heads| heads == self.document.get_heads());
        Merger::new(
            self.reader(heads),
            graph,
            rules,
            &self.settings.text,
            if is_current { &self.overruled } else { &[] },
        )
    }

    /// Reads the document, with its tree if it needs one.
    pub(super) fn read<T>(
        &self,
        heads: Option<&[ChangeHash]>,
        rules: Rules<'_>,
        then: impl FnOnce(Walked, Option<&Merger<'_>>) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let graph = self.graph_for(rules);
        if graph.is_none()
            && let Some(plain) = self.reader(heads).plain()?
        {
            return then(plain.into(), None);
        }
        let graph = graph.unwrap_or_else(|| self.graph.of(&self.document));
        let merger = self.merger(heads, &graph, rules);
        then(merger.walk()?, Some(&merger))
    }

    pub(super) fn walk(&self, heads: Option<&[ChangeHash]>, rules: Rules<'_>) -> Result<Walked, Error> {
        self.read(heads, rules, |walked, _| Ok(walked))
    }

    /// The path of an object that one writer has replaced while another one has edited it.
    pub(crate) fn replaced_object(&self) -> Result<Option<String>, Error> {
        let mut sites = self.walk(None, Chooser::Lww.into())?.places.into_iter();
        Ok(sites
            .find(|site| !site.agrees() && site.cell.entries.iter().any(|entry| entry.revival.is_some()))
            .map(|site| site.path))
    }

    /// The first [`CONFLICTS_MAX`] conflicts as the tree has them, with their ancestors.
    pub(super) fn all_conflicts(&self) -> Result<ConflictSet, Error> {
        self.read(None, Chooser::Lww.into(), |walked, merger| {
            let conflict = |site: &ConflictSite| Conflict {
                path: site.path.clone(),
                ancestor: merger.and_then(|merger| ancestor(merger, site)),
                candidates: [&site.candidates[..], &site.losers].concat(),
            };
            let sites = walked.places.iter().filter(|site| site.candidates.len() + site.losers.len() > 1);
            let mut conflicts: Vec<_> = sites.take(CONFLICTS_MAX).map(conflict).collect();
            conflicts.sort_by(|one, other| one.path.cmp(&other.path));
            Ok(ConflictSet { conflicts })
        })
    }

    /// Reads a document that has been written to, at past or at the current heads.
    ///
    /// # Errors
    /// [`Error::Document`] when the document is too large or too deep. [`Error::Unavailable`] when the resolver cannot
    /// run at the moment.
    pub(super) fn decide(
        &self,
        heads: Option<&[ChangeHash]>,
        chooser: Chooser<'_>,
        detail: Detail,
    ) -> Result<Decision, Error> {
        self.decide_under(heads, (chooser, chooser.into()), detail)
    }

    /// The decision about the present version. A deleted document has only the question whether it should stay deleted.
    pub(super) fn decide_now(&self, chooser: Chooser<'_>, detail: Detail) -> Result<Decision, Error> {
        if self.exists() {
            return self.decide(None, chooser, detail);
        }
        if !self.deleted || !self.may_have_questions(chooser) {
            return Ok(Decision::default());
        }
        match self.decide(None, chooser, Detail::View) {
            Ok(decision) => Ok(Decision { questions: decision.questions.of_deleted(), ..Decision::default() }),
            Err(error @ Error::Unavailable { .. }) => Err(error),
            // A document that is too large to read can still be deleted.
            Err(_) => Ok(Decision::default()),
        }
    }

    pub(super) fn decide_under(
        &self,
        heads: Option<&[ChangeHash]>,
        (chooser, rules): (Chooser<'_>, Rules<'_>),
        detail: Detail,
    ) -> Result<Decision, Error> {
        self.read(heads, rules, |walked, merger| {
            let mut decision = Decision::by_order(&walked);
            match merger {
                Some(merger) if merger.lives.is_deleted => decision.open.clear(),
                Some(merger) if merger.replays() => {
                    self.replay(&mut decision, &walked, &History::new(merger), chooser, detail)?
                }
                _ => {
                    for &at in decision.open.iter().take(CONFLICTS_MAX).filter(|_| detail == Detail::Conflicts) {
                        decision.places[at].conflict.ancestor =
                            merger.and_then(|merger| ancestor(merger, &walked.places[at]));
                    }
                    decision.view = Some(to_view(walked.settle(&|_| None))?);
                }
            }
            if let (Some(merger), Chooser::Document(resolver, key)) = (merger, chooser) {
                let computed = decision.questions.complete(merger, &self.settings, (resolver, key))?;
                decision.blind = decision.blind.max(computed);
                match &decision.view {
                    None => decision.questions = decision.questions.of_deleted(),
                    Some(_) if !decision.questions.paths().contains("") => {}
                    Some(view) => {
                        let present = view.object()?.into();
                        decision.questions.present = merger.last_edit().map(|edit| merger.candidate(edit, present));
                    }
                }
            }
            if let Some((merger, view)) = merger.zip(decision.view.as_ref()) {
                decision.lives = merger.former_lives()?;
                if let Some(edit) = decision.lives.first().and_then(|_| merger.last_edit()) {
                    decision.lives.insert(0, merger.candidate(edit, view.object()?.into()));
                }
            }
            Ok(Decision { walked, ..decision })
        })
    }

    fn replay<'a>(
        &'a self,
        decision: &mut Decision,
        walked: &'a Walked,
        history: &'a History<'a>,
        chooser: Chooser<'a>,
        detail: Detail,
    ) -> Result<(), Error> {
        let resolver_at = |path: &str| match chooser {
            Chooser::Resolver(resolver) if resolver.wants().covers(path) => Some(resolver),
            _ => None,
        };
        let sites = walked.places.iter().enumerate();
        let fields: BTreeMap<_, _> =
            sites.map(|(at, site)| (at, Field::new(history, site, resolver_at(&site.path)))).collect();
        for (at, field) in &fields {
            let place = &mut decision.places[*at];
            place.conflict.candidates = field.candidates(history.scope)?;
            place.shown = field.built_in(history.scope)?.map(|shown| shown.value);
            decision.outdated_notes.extend(outdated_notes(history, field));
        }
        decision.list_open(walked, |place| resolver_at(&place.conflict.path).is_some());
        let decided = match chooser {
            Chooser::Lww | Chooser::Json => None,
            Chooser::Resolver(resolver) => Some(decision.by_fields(walked, history, &fields, resolver)),
            Chooser::Document(resolver, key) => {
                let whole = Whole::new(history, &self.settings, resolver, key);
                let decided = decision.by_document(walked, history, &whole, resolver.version());
                if let (Some(open), Detail::Conflicts) = (&mut decision.whole, detail) {
                    open.conflict = whole.conflict();
                }
                Some(decided)
            }
        };
        decision.blind = decision.blind.max(history.budget.computed.get());
        if !matches!(decided, Some(Ok(()))) {
            decision.fallback = decided.and_then(Result::err).map(Undecided::into_fallback).transpose()?;
            decision.view = Some(to_view(decision.content(walked, &BTreeMap::new()))?);
        }
        for at in decision.open.iter().take(CONFLICTS_MAX).filter(|_| detail == Detail::Conflicts) {
            decision.places[*at].conflict.ancestor = fields.get(at).and_then(Field::ancestor);
        }
        Ok(())
    }
}

/// The notes of a field's outdated settlements that nobody has written since.
fn outdated_notes(history: &History<'_>, field: &Field<'_>) -> Vec<String> {
    let (graph, mut names) = (history.pasts.graph, Vec::new());
    for settlement in field.outdated_settlements() {
        let is_unchanged = |name: &&String| {
            let register = graph.registers[DOCUMENT].details().fields.get(name.as_str());
            let writes = register.into_iter().flat_map(|register| graph.registers[*register].writes());
            let latest = graph.front(writes.filter(|write| history.merger.counts(write.link.change)));
            latest.iter().all(|write| write.value.is_none() || graph.saw(settlement, write.link.change))
        };
        let written = graph.changes[settlement].annotation.iter().flat_map(|written| &written.notes);
        names.extend(written.filter(is_unchanged).cloned());
    }
    names
}

/// The ancestor of a conflict under a built-in order.
pub(super) fn ancestor(merger: &Merger<'_>, site: &ConflictSite) -> Option<Value> {
    match site.text() {
        Some(text) => Some(text.ancestor().into()),
        None => (2..=ANCESTORS_OF_MAX).contains(&site.candidates.len()).then(|| merger.ancestor(&site.cell))?,
    }
}

fn agrees(place: &Open) -> bool {
    place.conflict.candidates.windows(2).all(|pair| pair[0].value == pair[1].value)
}

impl Decision {
    fn by_order(walked: &Walked) -> Self {
        let places = walked.places.iter().map(|site| Open {
            conflict: Conflict { path: site.path.clone(), ancestor: None, candidates: site.candidates.clone() },
            shown: Some(site.content().clone()),
            by_plugin: false,
        });
        let mut decision = Self { places: places.collect(), ..Self::default() };
        decision.list_open(walked, |_| false);
        decision
    }

    /// If all candidates are equal, the conflict counts only if a resolver decides it.
    fn list_open(&mut self, walked: &Walked, is_for_resolver: impl Fn(&Open) -> bool) {
        let is_open = |place: &Open| place.conflict.candidates.len() > 1 && (is_for_resolver(place) || !agrees(place));
        self.open = (0..self.places.len())
            .filter(|at| is_open(&self.places[*at]) || !walked.places[*at].losers.is_empty())
            .collect();
    }

    /// The document with the shown value of each place, except for those that are `decided` otherwise.
    fn content(&self, walked: &Walked, decided: &BTreeMap<usize, Option<Value>>) -> Map<String, Value> {
        let shown = |at: usize| decided.get(&at).unwrap_or(&self.places[at].shown).clone();
        let mut fields = walked.settle(&|at| Some(shown(at).map_or(Choice::Remove, Choice::Value)));
        fields.retain(|name, _| !self.outdated_notes.contains(name));
        fields
    }

    fn by_fields(
        &mut self,
        walked: &Walked,
        history: &History<'_>,
        fields: &BTreeMap<usize, Field<'_>>,
        resolver: &dyn Resolver,
    ) -> Result<(), Undecided> {
        let open = self.open.iter().filter_map(|at| Some((&walked.places[*at].path, (*at, fields.get(at)?))));
        let covered: BTreeMap<_, _> = open.filter(|(path, _)| resolver.wants().covers(path)).collect();
        for plan in covered.values().map(|(_, field)| field.plan(history.scope)) {
            self.blind = self.blind.max(plan.blind);
            self.needs_history |= plan.blind > 0 || (resolver.wants().ancestor && plan.ancestor.is_none());
        }
        if covered.len() > CONFLICTS_MAX {
            let reason =
                format!("there are {} conflicts, and a resolver decides at most {CONFLICTS_MAX}", covered.len());
            return Err(Undecided::Limit(reason));
        }
        let (mut decided, mut asked, mut conflicts) = (BTreeMap::new(), Vec::new(), Vec::new());
        for (at, field) in covered.into_values() {
            match field.replay(history.scope)? {
                Replayed::Value(value) => drop(decided.insert(at, value.map(|chosen| chosen.value))),
                Replayed::Ask(conflict) => {
                    asked.push(at);
                    conflicts.push(conflict);
                }
            }
        }
        let chosen = ask(resolver, conflicts)?;
        decided.extend(asked.into_iter().zip(chosen.values.into_iter().map(|value| Some(value?.value))));
        let mut content = self.content(walked, &decided);
        for (name, note) in &chosen.notes {
            content.entry(name).or_insert_with(|| note.clone());
        }
        self.view = Some(resolved_view(content, resolver.digest())?);
        self.notes = chosen.notes.into_iter().collect();
        for (at, shown) in decided {
            (self.places[at].shown, self.places[at].by_plugin) = (shown, true);
        }
        Ok(())
    }

    fn by_document(
        &mut self,
        walked: &Walked,
        history: &History<'_>,
        whole: &Whole<'_>,
        plugin: PluginDigest,
    ) -> Result<(), Undecided> {
        let conflict = Conflict { path: String::new(), ancestor: None, candidates: Vec::new() };
        self.needs_history = true;
        self.list_open(walked, |_| true);
        let replayed = whole.replay(history.scope).and_then(|merged| {
            let fields = merged.document.clone().and_then(into_fields);
            Ok((fields.map(|fields| resolved_view(fields, plugin)).transpose()?, merged))
        });
        if replayed.is_err() {
            let shown = Some(Value::Object(self.content(walked, &BTreeMap::new())));
            self.whole = self.open.is_empty().then(|| Open { conflict: conflict.clone(), shown, by_plugin: false });
        }
        let (view, merged) = replayed?;
        (self.view, self.blind, self.is_merged_whole) = (view, merged.blind, true);
        (self.is_replayed, self.questions.raised) = (merged.calls > 0, merged.questions);
        let Some(document) = merged.document else {
            self.open.clear();
            return Ok(());
        };
        for place in &mut self.places {
            let shown = document.pointer(&place.conflict.path);
            place.by_plugin = !same(shown, place.shown.as_ref()) || (merged.departs && agrees(place));
            place.shown = shown.cloned();
        }
        if merged.departs || merged.has_delete {
            let mut explained = self.content(walked, &BTreeMap::new());
            let added = document.as_object().into_iter().flatten().filter(|(name, _)| !explained.contains_key(*name));
            let notes: BTreeMap<_, _> = added.map(|(name, note)| (name.clone(), note.clone())).collect();
            explained.extend(notes.clone());
            if merged.has_delete || self.open.is_empty() || !same(Some(&explained.into()), Some(&document)) {
                self.whole = Some(Open { conflict, shown: Some(document), by_plugin: true });
            } else {
                self.notes = notes;
            }
        }
        Ok(())
    }

    /// The paths of the open conflicts without the questions, and whether each waits for a person. A note is how a resolver of
    /// fields tells a person.
    fn open_paths(&self) -> impl Iterator<Item = (&str, bool)> {
        let waits = |open: &Open| !self.is_merged_whole && (!open.by_plugin || !self.notes.is_empty());
        let whole = (self.whole.is_some() || !self.lives.is_empty())
            .then(|| ("", !self.lives.is_empty() || self.whole.as_ref().is_some_and(waits)));
        let places = self.open.iter().map(|at| &self.places[*at]);
        places.map(move |open| (open.conflict.path.as_str(), waits(open))).chain(whole)
    }

    pub(super) fn assessed(&self) -> AssessedView {
        let (viewed, others) = (self.viewed(), u32::try_from(self.open_paths().count()).unwrap_or(u32::MAX));
        AssessedView {
            questions: viewed.conflicts - others,
            viewed,
            waits: !self.questions.is_empty() || self.open_paths().any(|(_, waits)| waits),
        }
    }

    pub(super) fn viewed(&self) -> Viewed {
        let mut only_asked = self.questions.paths();
        let open = self.open_paths().inspect(|(path, _)| _ = only_asked.remove(path)).count();
        Viewed {
            view: self.view.clone(),
            conflicts: u32::try_from(open + only_asked.len()).unwrap_or(u32::MAX),
            fallback: self.fallback.as_ref().map(|fallback| fallback.reason.clone()),
            failed: self.fallback.as_ref().is_some_and(|fallback| fallback.failed),
        }
    }

    /// The first [`CONFLICTS_MAX`] open conflicts, and what the view shows for them.
    pub(super) fn into_conflicts(self) -> AssessedConflicts {
        let undecided = self.open_paths().filter(|(_, waits)| *waits).map(|(path, _)| path);
        let waiting = undecided.chain(self.questions.paths()).map(str::to_owned).collect();
        let of_fields = self.open.iter().map(|at| {
            let mut open = self.places[*at].clone();
            open.conflict.candidates.extend_from_slice(&self.walked.places[*at].losers);
            open
        });
        let mut whole = self.whole;
        if let Some((shown, former)) = self.lives.split_first() {
            let conflict = Conflict { path: String::new(), ancestor: None, candidates: vec![shown.clone()] };
            let open = whole.get_or_insert(Open { conflict, shown: Some(shown.value.clone()), by_plugin: false });
            open.conflict.candidates.extend_from_slice(former);
        }
        let mut conflicts: Vec<_> = whole.into_iter().chain(of_fields).take(CONFLICTS_MAX).collect();
        let shown =
            self.view.filter(|_| !self.questions.is_empty()).and_then(|view| view.object().ok()).map(Value::Object);
        let questions = self.questions.list_in(&mut conflicts, shown.as_ref());
        conflicts.sort_by(|one, other| one.conflict.path.cmp(&other.conflict.path));
        let open = OpenConflicts { conflicts, notes: self.notes };
        AssessedConflicts { open, questions, waiting, notes_are_fields: self.is_merged_whole }
    }
}

/// If the decisions of a resolver give no valid document, that is its own fault.
fn resolved_view(fields: Map<String, Value>, plugin: PluginDigest) -> Result<View, Undecided> {
    to_view(fields).map_err(|error| Undecided::failure(plugin, &error.to_string()))
}

/// # Errors
/// [`Error::Document`] when the fields are not a valid document.
pub(super) fn to_view(fields: Map<String, Value>) -> Result<View, Error> {
    let fields = document::check(Value::Object(fields))?;
    Ok(View::of(&fields)?)
}
