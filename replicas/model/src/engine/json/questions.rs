//! The questions of a document resolver. A replay raises them, but only until a write has seen both sides. So that write records
//! them in its annotation, and a question is open until a change answers it. A set of changes has these questions:
//!
//! - Those that its replay raises. A settlement stands for its replay only while it has seen all edits.
//! - Those that its edits have recorded.
//! - Those of the merges that an edit saw without recording anything, as the edges of earlier releases do. They are computed from
//!   the past of that edit, until a later change has recorded them.
//! - Those about [different answers](super::answers) to one question.
//!
//! Invariant: only an answer takes a question out of that set.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use automerge::ChangeHash;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteArray;
use serde_json::Value;

use super::actor::ActorKind;
use super::answers::Rivals;
use super::choose::Detail;
use super::graph::Graph;
use super::graph::registers::DOCUMENT;
use super::limits::{PAIRED_EDITS_MAX, WHOLE_CANDIDATES_MAX};
use super::provenance::is_default;
use super::replay::Undecided;
use super::replay::annotation::{Annotation, WriteKind};
use super::replay::fields::History;
use super::replay::plan::{Link, Role};
use super::replay::whole::Whole;
use super::tree::Merger;
use super::{JsonDocument, Settings};
use crate::document;
use crate::engine::lineage::hash;
use crate::engine::{Basis, Error, Open, Settled};
use crate::limits::CONFLICTS_MAX;
use crate::policy::{Candidate, Chooser, Conflict, DocumentResolver};

/// A hash of the path and of the two writes that disagree there. All replays of these writes give the same one.
type QuestionId = ByteArray<12>;

fn question_id(mut causes: Vec<ChangeHash>, path: &str) -> QuestionId {
    causes.sort_unstable();
    let parts: Vec<_> = causes.iter().map(|cause| &cause.0[..]).chain([path.as_bytes()]).collect();
    ByteArray::new(hash(&parts))
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct OpenQuestion {
    #[serde(rename = "i")]
    id: QuestionId,
    #[serde(rename = "r")]
    reason: String,
    /// A side that lacks the field, or has deleted the document, has the value null.
    #[serde(rename = "c")]
    pub(crate) conflict: Conflict,
    /// Whether the resolver has deleted the document. Then only the candidates have the edit, even if the key is created again.
    #[serde(rename = "x", default, skip_serializing_if = "is_default")]
    pub(super) deletes: bool,
}

impl OpenQuestion {
    pub(super) fn new(causes: Vec<ChangeHash>, reason: String, mut conflict: Conflict) -> Self {
        let id = question_id(causes, &conflict.path);
        sort_by_time(&mut conflict.candidates);
        Self { id, reason, conflict, deletes: false }
    }

    /// The delete has ended these documents, so no later replay can offer them again.
    fn has_former_documents(&self) -> bool {
        self.deletes && self.conflict.candidates.len() > 2
    }

    /// Adds the candidates of further writes. The id then covers all values, so that an answer closes no question with edits that it
    /// has not seen.
    pub(super) fn widen(&mut self, more: &[Candidate]) {
        let candidates = &mut self.conflict.candidates;
        add_candidates(candidates, more);
        sort_by_time(candidates);
        let values = crate::cbor::encode(&Vec::from_iter(candidates.iter().map(|candidate| &candidate.value)));
        self.id = ByteArray::new(hash(&[&self.id[..], &values]));
    }
}

/// The part of an annotation that is about questions.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct QuestionRecord {
    /// The questions in the past of the change that no earlier record keeps open.
    #[serde(rename = "c", skip_serializing_if = "is_default")]
    pub(super) carried: Vec<OpenQuestion>,
    /// Those of the replay whose result the writer saw.
    #[serde(rename = "r", skip_serializing_if = "is_default")]
    pub(super) raised: Vec<OpenQuestion>,
    /// Each with its path, by which a copy of the change answers in another epoch.
    #[serde(rename = "a", skip_serializing_if = "is_default")]
    pub(super) answered: Vec<(String, QuestionId)>,
    /// The values of the answers, by their paths. Null stands for a removal or a delete. Earlier releases record none.
    #[serde(rename = "v", skip_serializing_if = "is_default")]
    pub(super) chosen: BTreeMap<String, Value>,
}

impl QuestionRecord {
    pub(super) fn has_questions(&self) -> bool {
        !self.carried.is_empty() || !self.raised.is_empty() || !self.chosen.is_empty()
    }

    pub(super) fn close(&mut self, questions: &[OpenQuestion]) {
        self.answered.extend(questions.iter().map(|question| (question.conflict.path.clone(), question.id)));
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &Value> {
        let conflicts = self.carried.iter().chain(&self.raised).map(|question| &question.conflict);
        conflicts
            .flat_map(|conflict| conflict.candidates.iter().map(|candidate| &candidate.value).chain(&conflict.ancestor))
            .chain(self.chosen.values())
    }
}

/// The open questions of a version, by where they come from.
#[derive(Debug, Clone, Default)]
pub(crate) struct Questions {
    recorded: Vec<OpenQuestion>,
    computed: Vec<OpenQuestion>,
    pub(super) raised: Vec<OpenQuestion>,
    /// Where three writes disagree, a replica that has only two of them may record a question about another pair. An answer has seen
    /// all three, so it also closes these ids.
    other_pairs: Vec<(String, QuestionId)>,
    /// The document with its latest edit, if a question is about all of it.
    pub(super) present: Option<Candidate>,
}

impl Questions {
    pub(super) fn all(&self) -> impl Iterator<Item = &OpenQuestion> {
        self.recorded.iter().chain(&self.computed).chain(&self.raised)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all().next().is_none()
    }

    pub(super) fn paths(&self) -> BTreeSet<&str> {
        self.all().map(|question| question.conflict.path.as_str()).collect()
    }

    fn retain(&mut self, mut keeps: impl FnMut(&OpenQuestion) -> bool) {
        [&mut self.recorded, &mut self.computed, &mut self.raised].into_iter().for_each(|part| part.retain(&mut keeps));
    }

    /// A deleted document has no fields to ask about.
    pub(super) fn of_deleted(mut self) -> Self {
        self.retain(|question| question.conflict.path.is_empty());
        self
    }

    /// Adds the questions of earlier merges to those that the replay has raised, and drops the answered ones. Returns the number
    /// of merges that it had to replay for that.
    pub(super) fn complete(
        &mut self,
        merger: &Merger<'_>,
        settings: &Settings,
        (resolver, key): (&dyn DocumentResolver, &str),
    ) -> Result<usize, Error> {
        let graph = merger.graph;
        if !resolver.asks() && !graph.has_questions {
            return Ok(0);
        }
        let records = merger.scope().ones().filter_map(|change| Some((change, graph.changes[change].record()?)));
        let (mut closed, mut recorders) = (BTreeSet::new(), Vec::new());
        for (change, record) in records {
            let role = graph.writes.get(&change).map(|link| link.role);
            let raised = if role.is_none_or(|role| role == Role::Settlement) { &[][..] } else { &record.raised };
            if role.is_none() && !record.raised.is_empty() {
                let stands = deletion_stands(merger, change);
                self.raised.extend(record.raised.iter().filter(|it| stands || it.has_former_documents()).cloned());
            }
            let lasts = |question: &&OpenQuestion| question.conflict.path.is_empty() || merger.counts(change);
            self.recorded.extend(record.carried.iter().chain(raised).filter(lasts).cloned());
            closed.extend(record.answered.iter().map(|(_, id)| *id));
            recorders.extend(role.filter(|role| *role != Role::Blind).map(|_| change));
        }
        let mut unrecorded = merger.scope().clone();
        unrecorded.difference_with(&merger.pasts.of_all(&recorders));
        let links = unrecorded.ones().filter_map(|change| graph.writes.get(&change));
        let edits: Vec<_> = links.filter(|link| resolver.asks() && saw_decided_merge(graph, link)).collect();
        for Link { change, .. } in &edits {
            let heads = graph.hashes(&graph.changes[*change].parents);
            let past = merger.at(&heads);
            let history = History::new(&past);
            match Whole::new(&history, settings, resolver, key).replay(history.scope) {
                Ok(merged) => {
                    self.computed.extend(merged.questions.into_iter().filter(|it| {
                        it.conflict.path.is_empty() || (merged.document.is_some() && merger.counts(*change))
                    }))
                }
                Err(Undecided::Error(error @ Error::Unavailable { .. })) => return Err(error),
                // The writer saw a fallback.
                Err(_) => {}
            }
        }
        self.recorded.extend(Rivals::all(merger).iter().filter_map(|rivals| rivals.question(merger)));
        // The numbers of the changes follow the order of their arrival.
        self.recorded.sort_by_cached_key(|question| (question.id, crate::cbor::encode(question)));
        self.computed.sort_by_cached_key(|question| (question.id, crate::cbor::encode(question)));
        self.share_deleted_edits();
        self.retain(|question| closed.insert(question.id));
        let pairs_at = |path: &str| {
            let ids = concurrent_edits(merger, path).into_iter().map(|pair| question_id(graph.hashes(&pair), path));
            Vec::from_iter(ids.filter(|id| !closed.contains(id)).map(|id| (path.to_owned(), id)))
        };
        self.other_pairs = self.paths().into_iter().flat_map(pairs_at).collect();
        Ok(edits.len())
    }

    /// A new epoch joins questions under the id of the first. So of two records with one id, either may have edits that the other lacks.
    fn share_deleted_edits(&mut self) {
        let mut candidates = BTreeMap::<_, Vec<_>>::new();
        for question in self.all().filter(|question| question.deletes) {
            add_candidates(candidates.entry(question.id).or_default(), &question.conflict.candidates);
        }
        for question in self.recorded.iter_mut().chain(&mut self.computed).chain(&mut self.raised) {
            add_candidates(&mut question.conflict.candidates, candidates.get(&question.id).map_or(&[], Vec::as_slice));
        }
    }

    /// One question for each path, with the reasons and the latest candidates of all.
    pub(super) fn joined(&self) -> Vec<OpenQuestion> {
        let mut all: Vec<_> = self.all().collect();
        all.sort_by_key(|question| (question.conflict.candidates.last().map(|latest| latest.time), question.id));
        let mut by_path = BTreeMap::<&str, OpenQuestion>::new();
        for question in all {
            let joined = by_path.entry(&question.conflict.path).or_insert_with(|| question.clone());
            if !joined.reason.contains(&question.reason) && joined.conflict.candidates.len() < WHOLE_CANDIDATES_MAX {
                joined.reason = format!("{} {}", joined.reason, question.reason);
            }
            joined.deletes |= question.deletes;
            let candidates = &mut joined.conflict.candidates;
            add_candidates(candidates, &question.conflict.candidates);
            candidates.drain(..candidates.len().saturating_sub(WHOLE_CANDIDATES_MAX));
        }
        by_path.into_values().take(CONFLICTS_MAX).collect()
    }

    /// Makes each question a conflict of the document that readers see as `shown`. Returns their reasons by path.
    pub(super) fn list_in(&self, conflicts: &mut Vec<Open>, shown: Option<&Value>) -> BTreeMap<String, String> {
        let mut reasons = BTreeMap::new();
        for OpenQuestion { reason, mut conflict, deletes, .. } in self.joined() {
            let shown = shown.and_then(|document| document.pointer(&conflict.path)).cloned();
            let is_about_delete = conflict.path.is_empty() && conflict.candidates.iter().any(|it| it.value.is_null());
            if let Some(present) = shown.as_ref().filter(|_| is_about_delete && !deletes) {
                // Keeping the document must keep the writes that it has got since.
                let edits = conflict.candidates.iter_mut().filter(|candidate| !candidate.value.is_null());
                edits.for_each(|candidate| candidate.value = present.clone());
            }
            reasons.insert(conflict.path.clone(), reason);
            let known = conflicts.iter_mut().find(|open| open.conflict.path == conflict.path);
            known.iter().for_each(|open| add_candidates(&mut conflict.candidates, &open.conflict.candidates));
            // The answer replaces the document, so one candidate must have the writes that it has got since the question.
            let is_new = |present: &&Candidate| conflict.candidates.iter().all(|other| other.value != present.value);
            let present = self.present.as_ref().filter(|_| conflict.path.is_empty()).filter(is_new).cloned();
            conflict.candidates.extend(present);
            let listed = Open { conflict, shown, by_plugin: false };
            match known {
                Some(open) => *open = listed,
                None => conflicts.push(listed),
            }
        }
        reasons
    }

    /// The record of a change that has seen these questions.
    pub(super) fn record(self) -> QuestionRecord {
        QuestionRecord { carried: self.computed, raised: self.raised, ..QuestionRecord::default() }
    }

    /// The record of a change that has seen these questions, and gives the answers of its `basis`. It answers no question that it carries.
    pub(super) fn record_answers(mut self, basis: Basis<'_>) -> QuestionRecord {
        let is_carried = |id| basis.late.is_some_and(|late| late.questions.iter().any(|carried| carried.id == id));
        let is_answered =
            |question: &OpenQuestion| basis.answers.contains(&question.conflict.path) && !is_carried(question.id);
        let mut answered =
            Vec::from_iter(self.all().filter(|it| is_answered(it)).map(|it| (it.conflict.path.clone(), it.id)));
        if basis.compares_answers {
            answered.extend(self.other_pairs.drain(..).filter(|(path, _)| basis.answers.contains(path)));
        }
        self.retain(|question| !is_answered(question));
        let settled = basis.settlement.filter(|_| basis.compares_answers).into_iter().flat_map(|it| &it.conflicts);
        let chosen = settled.filter(|(path, _)| basis.answers.contains(path)).map(|(path, settled)| match settled {
            Settled::Value(value) => (path.clone(), value.clone()),
            Settled::Removed => (path.clone(), Value::Null),
        });
        QuestionRecord { answered, chosen: chosen.collect(), ..self.record() }
    }
}

/// The concurrent pairs among the last edits of a field.
fn concurrent_edits(merger: &Merger<'_>, path: &str) -> Vec<[usize; 2]> {
    let graph = merger.graph;
    let inner = |register: usize, name: &String| graph.registers[register].details().fields.get(name.as_str()).copied();
    let register = document::steps(path).iter().try_fold(DOCUMENT, inner).filter(|_| !path.is_empty());
    let links = register.into_iter().flat_map(|register| graph.registers[register].writes()).map(|write| &write.link);
    let mut edits =
        Vec::from_iter(links.filter(|it| it.role.is_edit() && merger.scope().contains(it.change)).map(|it| it.change));
    edits.sort_unstable_by_key(|edit| Reverse(graph.rank(*edit)));
    edits.truncate(PAIRED_EDITS_MAX);
    let pairs = edits.iter().enumerate().flat_map(|(at, one)| edits[..at].iter().map(move |other| [*one, *other]));
    pairs.filter(|[one, other]| !graph.saw(*one, *other) && !graph.saw(*other, *one)).collect()
}

/// Whether the questions still hold with which the core has recorded that its resolver has deleted the document. They end once a replay
/// with a later edit has taken their place, or once a writer has recorded them anew.
fn deletion_stands(merger: &Merger<'_>, record: usize) -> bool {
    let graph = merger.graph;
    let is_known = |link: &Link| {
        !merger.scope().contains(link.change) || graph.saw(record, link.change) || graph.changes[link.change].deletes()
    };
    let is_replayed = merger.counts(record) && !merger.lives.is_deleted;
    let has_recorded =
        |later: usize| later != record && graph.changes[later].record().is_some() && graph.saw(later, record);
    graph.writes.values().all(is_known) || !(is_replayed || merger.scope().ones().any(has_recorded))
}

fn sort_by_time(candidates: &mut [Candidate]) {
    candidates.sort_by(|one, other| (one.time, &one.origin).cmp(&(other.time, &other.origin)));
}

fn add_candidates(known: &mut Vec<Candidate>, more: &[Candidate]) {
    for candidate in more {
        if !known.iter().any(|other| other.value == candidate.value && other.origin == candidate.origin) {
            known.push(candidate.clone());
        }
    }
}

/// Whether an edit may be the first to have seen the decision about concurrent writes. Without an annotation, a replica that reads
/// the tree has written under another policy.
pub(super) fn saw_decided_merge(graph: &Graph, link: &Link) -> bool {
    let node = &graph.changes[link.change];
    link.role == Role::Edit
        && (node.annotation.is_some() || node.writer == ActorKind::Legacy)
        && is_merge(graph, &node.parents)
}

/// Whether the view at these heads may be a decision, and not just the value of one edit.
fn is_merge<'a>(graph: &'a Graph, mut heads: &'a [usize]) -> bool {
    while let [head] = heads {
        match graph.writes.get(head) {
            _ if graph.changes[*head].is_plain => return false,
            Some(link) => return link.role != Role::Edit,
            None => heads = &graph.changes[*head].parents,
        }
    }
    !heads.is_empty()
}

impl JsonDocument {
    pub(super) fn may_have_questions(&self, chooser: Chooser<'_>) -> bool {
        let Chooser::Document(resolver, _) = chooser else { return false };
        self.graph_for(chooser.into()).is_some_and(|graph| resolver.asks() || graph.has_questions)
    }

    /// The open questions at past or at the current heads. Those of a deleted document are included.
    pub(super) fn questions(&self, heads: Option<&[ChangeHash]>, chooser: Chooser<'_>) -> Result<Questions, Error> {
        match heads {
            _ if !self.may_have_questions(chooser) => Ok(Questions::default()),
            Some(heads) if self.is_unwritten(heads) => Ok(Questions::default()),
            Some(_) => Ok(self.decide(heads, chooser, Detail::View)?.questions),
            None => Ok(self.decide_now(chooser, Detail::View)?.questions),
        }
    }

    /// One question for each path.
    pub(in crate::engine) fn open_questions(&self, chooser: Chooser<'_>) -> Result<Vec<OpenQuestion>, Error> {
        Ok(self.questions(None, chooser)?.joined())
    }

    /// The questions that are open at the heads `from`, and no longer at `to`.
    pub(super) fn closed_between(
        &self,
        from: &[ChangeHash],
        to: &[ChangeHash],
        chooser: Chooser<'_>,
    ) -> Result<Vec<OpenQuestion>, Error> {
        let mut answered = self.questions(Some(from), chooser)?;
        if !answered.is_empty() {
            let open: BTreeSet<_> = self.questions(Some(to), chooser)?.all().map(|question| question.id).collect();
            answered.retain(|question| !open.contains(&question.id));
        }
        Ok(answered.joined())
    }

    /// Completes the annotation of a write to these heads: the questions that it has seen, and whose decision it builds on.
    pub(super) fn with_decisions(
        &self,
        mut annotation: Annotation,
        heads: Option<&[ChangeHash]>,
        basis: Basis<'_>,
    ) -> Result<Annotation, Error> {
        if let Some(late) = basis.late {
            annotation.deciders = late.deciders.clone();
        }
        let follows_merge =
            basis.may_merge_documents() && annotation.kind != WriteKind::Blind && self.follows_merge(heads, basis);
        annotation.deciders.add(basis.decider().filter(|_| follows_merge));
        if let Some(chooser @ Chooser::Document(..)) = basis.chooser.filter(|_| follows_merge || basis.has_questions())
        {
            let open = match self.questions(heads, chooser) {
                Err(Error::Document(_) | Error::Limit { .. }) => Questions::default(),
                open => open?,
            };
            let record = annotation.questions.insert(open.record_answers(basis));
            record.carried.extend(basis.late.iter().flat_map(|late| late.questions.iter().cloned()));
        }
        Ok(annotation)
    }

    fn follows_merge(&self, heads: Option<&[ChangeHash]>, basis: Basis<'_>) -> bool {
        let heads = || heads.map_or_else(|| self.document.get_heads(), <[_]>::to_vec);
        self.graph_for(basis.into()).is_some_and(|graph| is_merge(&graph, &graph.numbers(&heads())))
    }
}
