//! A core and its edges, each with a copy of one document.

use std::collections::VecDeque;
use std::sync::LazyLock;

use automerge::{AutoSerde, Automerge};
use serde_json::{Map, Value};
use skerry_model::engine::json::{JsonEngine, JsonSettings};
use skerry_model::engine::{Author, Basis, Delta, Engine as _, MergeDocument, Write, WriteContext};
use skerry_model::policy::{
    Choice, Chooser, Conflict, ConflictSet, DocumentConflict, DocumentResolver, PluginError, Resolution, Resolver,
    Wants,
};
use skerry_model::{Incarnation, Nonce, PluginDigest};

use crate::ledger::{Edits, Reading};

pub(crate) const CORE: usize = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Policy {
    Lww,
    Json,
    /// The earliest candidate wins.
    FieldResolver,
    /// It accepts the merge that it is offered.
    DocumentResolver,
}

pub(crate) const POLICIES: [Policy; 5] =
    [Policy::Lww, Policy::Lww, Policy::Json, Policy::FieldResolver, Policy::DocumentResolver];

impl Policy {
    fn chooser(self) -> Chooser<'static> {
        match self {
            Self::Lww => Chooser::Lww,
            Self::Json => Chooser::Json,
            Self::FieldResolver => Chooser::Resolver(&Plugin),
            Self::DocumentResolver => Chooser::Document(&Plugin, "key"),
        }
    }
}

struct Plugin;

impl Resolver for Plugin {
    fn digest(&self) -> PluginDigest {
        PluginDigest::of(b"plugin")
    }

    fn wants(&self) -> &Wants {
        static ALL: LazyLock<Wants> = LazyLock::new(Wants::default);
        &ALL
    }

    fn resolve(&self, asked: &ConflictSet) -> Result<Resolution, PluginError> {
        let earliest =
            |conflict: &Conflict| conflict.candidates.iter().min_by_key(|one| one.time).unwrap().value.clone();
        Ok(Resolution { choices: asked.conflicts.iter().map(earliest).map(Choice::Value).collect(), notes: Vec::new() })
    }
}

impl DocumentResolver for Plugin {
    fn version(&self) -> PluginDigest {
        self.digest()
    }

    fn merge(&self, conflict: &DocumentConflict) -> Result<Option<Map<String, Value>>, PluginError> {
        Ok(conflict.merged.clone())
    }
}

struct Replica {
    document: Box<dyn MergeDocument>,
    author: Author,
    known: Edits,
    outbox: VecDeque<(Option<Delta>, Edits)>,
    /// How much of the core's log it has.
    cursor: usize,
}

impl Clone for Replica {
    fn clone(&self) -> Self {
        Self { document: self.document.scratch(), author: self.author.clone(), outbox: self.outbox.clone(), ..*self }
    }
}

#[derive(Clone)]
pub(crate) struct Replicas {
    policy: Policy,
    pub(crate) template: Value,
    all: Vec<Replica>,
    log: Vec<Delta>,
    now_ms: i64,
}

impl Replicas {
    pub(crate) fn new(count: u8, policy: Policy, template: Value) -> Self {
        let text = ["/text", "/map/text"].map(str::to_owned).into();
        let engine = JsonEngine::new(JsonSettings { template: template.as_object().cloned(), text }).unwrap();
        let replica = |number| {
            let incarnation = Incarnation { number: 1, nonce: Nonce::from_bytes([number; 16]) };
            let author = Author::new(format!("replica-{number}").parse().unwrap(), &incarnation);
            Replica { document: engine.empty(), author, known: 0, outbox: VecDeque::new(), cursor: 0 }
        };
        Self { policy, template, all: (0..count).map(replica).collect(), log: Vec::new(), now_ms: 1_700_000_000_000 }
    }

    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn read(&self, replica: usize) -> Reading {
        let Replica { document, known, .. } = &self.all[replica];
        let viewed = document.view(self.policy.chooser()).unwrap();
        assert_eq!(viewed.fallback, None);
        let open = (viewed.conflicts > 0).then(|| document.open(self.policy.chooser()).unwrap().conflicts);
        let values = |Conflict { path, candidates, .. }| (path, candidates.into_iter().map(|one| one.value).collect());
        Reading {
            document: viewed.view.map_or(Value::Null, |view| view.object().unwrap().into()),
            decided: open
                .iter()
                .flatten()
                .filter(|open| open.by_plugin)
                .map(|open| open.conflict.path.clone())
                .collect(),
            conflicts: open.into_iter().flatten().map(|open| values(open.conflict)).collect(),
            known: *known,
        }
    }

    /// Returns whether the write has changed anything.
    pub(crate) fn write(&mut self, replica: usize, write: &Write, edit: Edits) -> bool {
        let Replica { document, author, known, outbox, .. } = &mut self.all[replica];
        let seen = document.view(self.policy.chooser()).unwrap().view.map(|view| view.object().unwrap());
        self.now_ms += 1_000;
        let context = WriteContext { author, time_ms: self.now_ms, number: None, base: None, seen: seen.as_ref() };
        let delta = document.apply_seen(write, &context, Basis::new(self.policy.chooser(), true)).unwrap();
        *known |= edit;
        match replica {
            CORE => self.log.extend(delta.clone()),
            _ => outbox.push_back((delta.clone(), edit)),
        }
        delta.is_some()
    }

    pub(crate) fn push(&mut self, edge: usize, count: usize) {
        let [core, edge] = self.all.get_disjoint_mut([CORE, edge]).unwrap();
        let before = core.document.version();
        for (delta, edit) in edge.outbox.drain(..count.min(edge.outbox.len())) {
            self.log.extend(delta.map(|delta| core.document.merge_from(&delta, &edge.author, self.now_ms).unwrap()));
            core.known |= edit;
        }
        if core.document.version() != before || core.document.has_overruled_delete() {
            self.log.extend(core.document.repair(&before, &core.author, self.policy.chooser()).unwrap());
            self.log.extend(core.document.conclude(&core.author, self.policy.chooser(), false).unwrap().1);
        }
    }

    pub(crate) fn pull(&mut self, edge: usize) {
        let [core, edge] = self.all.get_disjoint_mut([CORE, edge]).unwrap();
        edge.document.merge_all(&self.log[edge.cursor..]).unwrap();
        (edge.cursor, edge.known) = (self.log.len(), edge.known | core.known);
    }

    /// Under `json`, Automerge clients see the same document.
    pub(crate) fn check_automerge(&self, document: &Value) {
        if self.policy == Policy::Json && !document.is_null() {
            let saved: Vec<ciborium::Value> = ciborium::from_reader(&self.all[CORE].document.save()[..]).unwrap();
            let client = Automerge::load(saved[2].as_bytes().unwrap()).unwrap();
            assert_eq!(serde_json::to_value(AutoSerde::from(&client)).unwrap(), *document, "a client's document");
        }
    }
}
